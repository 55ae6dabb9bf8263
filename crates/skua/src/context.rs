//! `skua context`: gives a name to the addresses, the user and the TLS settings of a cluster.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, Command, Parser, Subcommand};
use serde::{Deserialize, Serialize};
use skua_admin::mqadmin::defaults;
use skua_admin::say;
use skua_admin::verbs::read_password;
use skua_cluster::client::split_addresses;
use skua_cluster::table::{joined, table};
use skua_remoting::tls::{ClientTls, ClientTlsOptions, KeyFiles};

const NAMESRV_ENV_VAR: &str = "NAMESRV_ADDR";

#[derive(Subcommand)]
pub(crate) enum ContextCommand {
    /// Name a cluster. The first context is used at once
    Add {
        name: String,
        #[command(flatten)]
        context: Box<ClusterContext>,
        /// Read the user's password from standard input and store it. Without this, commands take
        /// it from SKUA_SECRET_KEY
        #[arg(long, requires = "user")]
        password_stdin: bool,
        /// Replace a context with this name
        #[arg(long)]
        replace: bool,
    },
    /// List the contexts; * marks the one in use
    #[command(visible_alias = "ls")]
    List {
        /// Print JSON for scripts
        #[arg(long)]
        json: bool,
    },
    /// Use this context from now on
    Use {
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
    /// Use no context from now on
    Leave,
    /// Forget a context
    #[command(visible_alias = "rm")]
    Delete {
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
}

#[derive(Args, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ClusterContext {
    /// Name servers, `host:port` separated by `;`
    #[arg(short, long)]
    pub namesrv: String,
    /// The user who signs the requests
    #[arg(short, long)]
    pub user: Option<String>,
    #[arg(skip)]
    pub password: Option<String>,
    /// Use TLS, and trust only servers with a certificate of this authority
    #[arg(long, value_name = "FILE", group = "tls")]
    tls_ca: Option<PathBuf>,
    /// A name that the certificates of the servers have, if they do not have their addresses
    #[arg(long, value_name = "NAME", requires = "tls_ca")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls_server_name: Option<String>,
    /// Use TLS, and trust every server
    #[arg(long, group = "tls")]
    #[serde(default)]
    tls_insecure: bool,
    /// The certificate for servers that ask for one
    #[arg(long, value_name = "FILE", requires = "tls", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
}

impl ClusterContext {
    pub(crate) fn tls(&self) -> Option<ClientTlsOptions> {
        (self.tls_insecure || self.tls_ca.is_some()).then(|| ClientTlsOptions {
            test: false,
            own: KeyFiles {
                key: self.tls_key.clone(),
                password: None,
                cert: self.tls_cert.clone(),
            },
            check_servers: self.tls_ca.is_some(),
            trust: self.tls_ca.clone(),
            server_name: self.tls_server_name.clone(),
        })
    }

    /// Checks a new context, and makes its paths valid in every folder.
    fn settle(&mut self) -> anyhow::Result<()> {
        let addrs = split_addresses(&self.namesrv);
        let is_address = |addr: &String| {
            let port = addr.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
            port.is_some() && !addr.contains([',', ' ', '/'])
        };
        let is_list = !addrs.is_empty() && addrs.iter().all(is_address);
        ensure!(is_list, "`{}` is not HOST:PORT or HOST:PORT;HOST:PORT", self.namesrv);
        for path in [&mut self.tls_ca, &mut self.tls_cert, &mut self.tls_key].into_iter().flatten()
        {
            *path = std::path::absolute(&*path)?;
        }
        self.tls().map(ClientTls::new).transpose()?;
        Ok(())
    }
}

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ContextsFile {
    current: Option<String>,
    pub contexts: BTreeMap<String, ClusterContext>,
}

impl ContextsFile {
    fn path() -> Option<PathBuf> {
        Some(defaults::folder()?.join("contexts.json"))
    }

    pub(crate) fn read() -> anyhow::Result<Self> {
        // Accounts of services often have a home that they cannot enter.
        let Some(path) = Self::path().filter(|path| path.exists()) else {
            return Ok(Self::default());
        };
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&path)?)?);
        read().with_context(|| format!("cannot read {}", path.display()))
    }

    /// Only the owner can read the file, because it may have passwords.
    fn write(&self) -> anyhow::Result<()> {
        let path = Self::path().context("neither HOME nor XDG_CONFIG_HOME is set")?;
        let new = path.with_extension(format!("{}.tmp", std::process::id()));
        let write = || {
            std::fs::create_dir_all(path.parent().ok_or(ErrorKind::NotFound)?)?;
            let mut file = create_private(&new)?;
            writeln!(file, "{}", serde_json::to_string_pretty(self)?)?;
            file.sync_all()?;
            std::fs::rename(&new, &path)
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    fn get(&self, name: &str) -> anyhow::Result<&ClusterContext> {
        self.contexts.get(name).with_context(|| match joined(self.contexts.keys()) {
            none if none.is_empty() => {
                format!("context {name} does not exist: `skua context add` makes one")
            }
            known => format!("context {name} does not exist; known: {known}"),
        })
    }

    fn list(&self, json: bool) -> String {
        let current = variable("SKUA_CONTEXT").or(self.current.clone());
        let rows = self.contexts.iter().map(|(name, of)| {
            let tls = of.tls().map(|tls| if tls.check_servers { "checked" } else { "insecure" });
            (name, current.as_ref() == Some(name), of, tls)
        });
        if json {
            let rows = rows.map(|(name, current, of, tls)| {
                serde_json::json!({"name": name, "current": current, "namesrv": of.namesrv,
                                   "user": of.user, "tls": tls})
            });
            return format!("{}\n", serde_json::Value::from_iter(rows));
        }
        let rows = rows.map(|(name, current, of, tls)| {
            let name = format!("{} {name}", if current { '*' } else { ' ' });
            [name, of.namesrv.clone(), joined(&of.user), joined(tls)]
        });
        table(["  CONTEXT", "NAME SERVERS", "USER", "TLS"], rows)
    }
}

/// Creates a new file that only its owner can read.
pub(crate) fn create_private(path: &std::path::Path) -> std::io::Result<std::fs::File> {
    std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

pub(crate) fn run(what: ContextCommand) -> anyhow::Result<()> {
    let mut all = ContextsFile::read()?;
    let done = match what {
        ContextCommand::List { json } => {
            say(&all.list(json));
            return Ok(());
        }
        ContextCommand::Add { name, mut context, password_stdin, replace } => {
            let is_plain = name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
            ensure!(
                is_plain && !name.is_empty(),
                "`{name}` is not a name of letters, digits, . _ and -"
            );
            let is_free = replace || !all.contexts.contains_key(&name);
            ensure!(is_free, "context {name} exists already; --replace replaces it");
            context.settle()?;
            context.password = password_stdin.then(read_password).transpose()?;
            if all.contexts.is_empty() {
                all.current = Some(name.clone());
            }
            all.contexts.insert(name.clone(), *context);
            format!("Saved context {name}. ")
        }
        ContextCommand::Use { name } => {
            all.get(&name)?;
            all.current = Some(name);
            String::new()
        }
        ContextCommand::Leave => {
            all.current = None;
            String::new()
        }
        ContextCommand::Delete { name } => {
            all.get(&name)?;
            all.contexts.remove(&name);
            all.current.take_if(|current| *current == name);
            format!("Deleted context {name}. ")
        }
    };
    all.write()?;
    let used = all.current.map_or("no context".to_owned(), |name| format!("context {name}"));
    say(&format!("{done}Commands use {used}.\n"));
    if let Some(set) =
        ["SKUA_CONTEXT", NAMESRV_ENV_VAR].iter().find(|name| variable(name).is_some())
    {
        eprintln!("{set} is set in this shell and takes precedence.");
    }
    Ok(())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

static ACTIVE_CONTEXT: OnceLock<(String, ClusterContext)> = OnceLock::new();

/// The context of this process, with its name.
pub(crate) fn active() -> Option<&'static (String, ClusterContext)> {
    ACTIVE_CONTEXT.get()
}

/// The name servers for a command without `-n`.
pub(crate) fn name_servers() -> Option<String> {
    active().map(|(_, context)| context.namesrv.clone()).or(variable(NAMESRV_ENV_VAR))
}

/// Chooses the context of this process. `named` and `addrs` come from the command line.
pub(crate) fn activate(named: Option<String>, addrs: Option<String>) -> anyhow::Result<()> {
    let all = ContextsFile::read()?;
    let (name, addrs) = match (named, variable("SKUA_CONTEXT"), &all.current) {
        (Some(name), ..) => (name, None),
        (_, Some(name), _) => (name, addrs),
        (.., Some(name)) => (name.clone(), addrs.or(variable(NAMESRV_ENV_VAR))),
        _ => return Ok(()),
    };
    let context = all.get(&name)?;
    // The account of one cluster must not sign requests to another one by accident.
    let own = split_addresses(&context.namesrv);
    if split_addresses(&addrs.unwrap_or_default()).iter().all(|addr| own.contains(addr)) {
        let _ = ACTIVE_CONTEXT.set((name, context.clone()));
    }
    Ok(())
}

/// Removes an option from `words` and returns its value.
pub(crate) fn take_option(words: &mut Vec<OsString>, names: &[&str]) -> Option<String> {
    let texts: Vec<_> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    texts.iter().take_while(|word| *word != "--").enumerate().find_map(|(at, word)| {
        let (name, value, len) = match word.split_once('=') {
            Some((name, value)) => (name, value, 1),
            None => (word.as_str(), texts.get(at + 1)?.as_str(), 2),
        };
        names.contains(&name).then(|| {
            words.drain(at..at + len);
            value.to_owned()
        })
    })
}

/// An option for the name servers of a tool. Servers read the variable in another way.
fn is_addresses(arg: &clap::Arg) -> bool {
    arg.get_env().is_some_and(|name| name == NAMESRV_ENV_VAR)
}

fn with_default(command: Command, addrs: &'static str) -> Command {
    command
        .mut_args(|arg| if is_addresses(&arg) { arg.env(None).default_value(addrs) } else { arg })
        .mut_subcommands(|inner| with_default(inner, addrs))
}

/// Reads the command line. Every command that takes its name servers from `NAMESRV_ADDR` gets those
/// of the context, so commands need no code for contexts.
pub(crate) fn parse<Cli: Parser>(mut words: Vec<OsString>) -> anyhow::Result<Cli> {
    // mqadmin reads its other options itself.
    let named = take_option(&mut words, &["--context"]);
    let all = Cli::command();
    let mut matches = all.clone().get_matches_from(&words);
    let (mut command, mut given, mut calls) = (&all, &matches, None);
    while let Some((name, inner)) = given.subcommand() {
        (command, given) = (command.find_subcommand(name).context("unknown command")?, inner);
        if name == "mqadmin" {
            let args: Vec<_> = given.get_many("args").unwrap_or_default().cloned().collect();
            calls = Some(skua_admin::mqadmin::given_name_servers(&args));
        } else if let Some(arg) = command.get_arguments().find(|arg| is_addresses(arg)) {
            let id = arg.get_id().as_str();
            let is_given = given.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
            calls = Some(given.get_one::<String>(id).filter(|_| is_given).cloned());
        }
    }
    match calls {
        Some(addrs) => activate(named, addrs)?,
        None if named.is_some() => bail!("--context is only for commands that call a cluster"),
        None => {}
    }
    if let Some((_, context)) = active() {
        matches = with_default(all, &context.namesrv).get_matches_from(words);
    }
    Ok(Cli::from_arg_matches(&matches)?)
}
