//! The command line.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand};

use crate::context;
use crate::logging::LogArgs;
use crate::tools::{bundle, generate};

#[derive(Parser)]
#[command(name = "skua", version, about)]
// `context::parse` takes this option out of the command line. It is here for help and completion.
#[command(arg = clap::arg!(--context <CONTEXT> "The cluster for tools to call, as `skua context` names it [env: SKUA_CONTEXT]").global(true).display_order(900))]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub program: CliCommand,
}

#[derive(Subcommand)]
pub(crate) enum CliCommand {
    /// Start a name server and a broker in one process, without configuration
    Standalone(StandaloneArgs),
    /// Start a whole cluster on this machine, to try things out and to break them
    Playground(crate::playground::PlaygroundArgs),
    /// Start a name server (RocketMQ's mqnamesrv)
    #[command(alias = "mqnamesrv")]
    Namesrv(NameServerCommandArgs),
    /// Start a broker (RocketMQ's mqbroker)
    #[command(alias = "mqbroker")]
    Broker(BrokerArgs),
    /// Start a controller, which elects the masters of brokers (RocketMQ's mqcontroller)
    #[command(alias = "mqcontroller")]
    Controller(ServerArgs),
    /// Serve clients of RocketMQ 5 (gRPC) in front of a whole cluster (RocketMQ's mqproxy)
    #[command(alias = "mqproxy")]
    Proxy(ProxyArgs),
    /// RocketMQ's mqadmin: `skua mqadmin` lists its commands
    #[command(disable_help_flag = true)]
    Mqadmin {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    #[command(flatten)]
    Verb(skua_admin::verbs::AdminCommand),
    /// Name clusters once, with their addresses, user and TLS settings
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Show or change a group of brokers that elects its master
    Raft(RaftArgs),
    /// Show the brokers of a cluster, and move their roles
    Cluster(ClusterArgs),
    /// Move a RocketMQ cluster to Skua
    #[command(subcommand)]
    Migrate(MigrateCommand),
    /// List, verify, try, repair and restore the copy of a broker in its object store
    #[command(subcommand)]
    Backup(crate::tools::backup::BackupCommand),
    /// Measure a server, or the store on a disk
    Bench(skua_load::BenchArgs),
    /// Look for faults in a cluster, and say how to repair them
    Doctor(skua_admin::doctor::DoctorArgs),
    /// Serve the web console of a cluster
    Console(ConsoleArgs),
    /// Pack logs, settings without secrets, metrics and findings into one archive
    SupportBundle(bundle::SupportBundleArgs),
    /// Print files for Grafana, Prometheus and systemd
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Print a script that completes commands, options, topics and groups in a shell
    Completion {
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Show, check, repair and copy the directory of a store
    Store(skua_storetool::StoreToolArgs),
    /// Wait until a Service of Kubernetes has a load balancer, and print its host; for the Helm chart
    #[command(hide = true)]
    LoadBalancerHost { service: String },
    /// Print the version
    Version {
        /// Print JSON for scripts
        #[arg(long)]
        json: bool,
    },
}

#[derive(Args)]
pub(crate) struct RaftArgs {
    #[command(subcommand)]
    pub what: RaftSubcommand,
}

#[derive(Subcommand)]
pub(crate) enum RaftSubcommand {
    #[command(flatten)]
    Group(skua_admin::raft::RaftCommand),
    /// Make the member of this stopped broker a group of its own, because most other members are
    /// lost for good
    Restore(RaftRestoreArgs),
}

#[derive(Args)]
pub(crate) struct RaftRestoreArgs {
    /// The broker's configuration file
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    pub config: PathBuf,
    /// Do it, although entries are lost that only the other members have
    #[arg(long)]
    pub accept_loss: bool,
}

#[derive(Args)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    pub what: ClusterCommand,
}

#[derive(Subcommand)]
pub(crate) enum ClusterCommand {
    /// List the brokers with their roles, and the problems of the cluster
    Status(skua_admin::verbs::cluster::ClusterStatusArgs),
    /// Move the clients of a broker to the other brokers, and wait until it can be switched off
    Drain(skua_admin::verbs::LeafCommand<skua_admin::verbs::drain::DrainArgs>),
    /// Make the cluster have these brokers and members: drain, fill, add and remove
    Scale(skua_admin::verbs::LeafCommand<skua_admin::verbs::scale::ScaleArgs>),
    /// Stop waiting for a broker that will not return
    Forget(skua_admin::verbs::LeafCommand<skua_admin::verbs::cluster::ForgetBrokerArgs>),
    /// Give up the deletions of topics and groups that fail at a broker
    DropDeletions(skua_admin::verbs::LeafCommand<skua_admin::verbs::cluster::DropDeletionsArgs>),
    /// Move a master's role to its slave; no send fails meanwhile
    Switch(skua_admin::switch::SwitchArgs),
}

#[derive(Subcommand)]
pub(crate) enum MigrateCommand {
    /// Show what moves as it is and what would not work, and print the steps; changes nothing
    Check(skua_admin::migrate::MigrateCheckArgs),
    /// Take from a running RocketMQ broker what Skua cannot read from its store
    Prepare(crate::tools::prepare::MigratePrepareArgs),
    /// Wait until a server does its work again
    Wait(skua_admin::migrate::MigrateWaitArgs),
}

/// The address of the console, and the variable by which the image changes it.
pub(crate) const CONSOLE_LISTEN_ADDR: &str = "127.0.0.1:8088";
pub(crate) const CONSOLE_LISTEN_ENV_VAR: &str = "SKUA_CONSOLE_LISTEN";

#[derive(Args)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    pub namesrv: skua_cluster::client::NameServerArgs,
    /// Where to listen. On a network address, everybody who reaches it sees the console, unless the
    /// cluster checks users
    #[arg(long, value_name = "IP:PORT", env = CONSOLE_LISTEN_ENV_VAR, default_value = CONSOLE_LISTEN_ADDR)]
    pub listen: std::net::SocketAddr,
    /// Name under which browsers reach the console, if it is neither an address nor localhost; can
    /// be repeated
    #[arg(long = "name", value_name = "HOST")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub access: crate::http::console::ConsoleAccess,
    #[command(flatten)]
    pub log: LogArgs,
}

#[derive(Args)]
pub(crate) struct StandaloneArgs {
    /// Folder for all data; created if it does not exist
    #[arg(long, value_name = "DIR", default_value = "skua-data")]
    pub data: PathBuf,
    /// Port of the name server
    #[arg(long, value_name = "PORT", default_value_t = 9876)]
    pub namesrv_port: u16,
    /// Port of the broker; it also listens on PORT-2, as RocketMQ's does [default: the file's
    /// listenPort, or 10911]
    #[arg(long, value_name = "PORT")]
    pub listen_port: Option<u16>,
    /// Port for clients of RocketMQ 5's gRPC protocol; -1 for none [default: the file's
    /// grpcServerPort, or 8081]
    #[arg(long, value_name = "PORT", allow_negative_numbers = true)]
    pub grpc_port: Option<i32>,
    /// Also serve the web console, only for this machine unless an address is given here or in
    /// SKUA_CONSOLE_LISTEN
    #[arg(long, value_name = "IP:PORT")]
    pub console: Option<Option<std::net::SocketAddr>>,
    /// Name under which browsers reach the console, if it is neither an address nor localhost; can
    /// be repeated
    #[arg(long = "console-name", value_name = "HOST")]
    pub console_names: Vec<String>,
    /// Address for clients, if they cannot reach the address that Skua finds itself (brokerIP1)
    #[arg(long, value_name = "IP")]
    pub advertise: Option<IpAddr>,
    /// A second port of the name server, for clients in another network (externalListenPort)
    #[arg(long, value_name = "PORT")]
    pub external_port: Option<u16>,
    /// The broker's address for the clients of that port (externalAddr)
    #[arg(long, value_name = "HOST:PORT", requires = "external_port")]
    pub external_addr: Option<String>,
    /// A broker.conf with more keys
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Words are refused, but with better advice than that of the parser
    #[arg(hide = true)]
    pub words: Vec<String>,
    #[command(flatten)]
    pub log: LogArgs,
}

#[derive(Args)]
pub(crate) struct NameServerCommandArgs {
    #[command(flatten)]
    pub common: ServerArgs,
}

#[derive(Args)]
pub(crate) struct BrokerArgs {
    #[command(flatten)]
    pub common: ServerArgs,
    /// Print the important configuration items and exit
    #[arg(short = 'm', long = "printImportantConfig")]
    pub print_important: bool,
    /// Read rmq-proxy.json, too. The broker serves the gRPC protocol also without this flag
    #[arg(long)]
    pub enable_proxy: bool,
    /// With --enable-proxy: the file with the port and the limits for gRPC clients (-pc) [default:
    /// conf/rmq-proxy.json in RMQ_PROXY_HOME or ROCKETMQ_HOME, if it exists]
    #[arg(long = "proxyConfigPath", value_name = "FILE", requires = "enable_proxy")]
    pub proxy_config: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct ProxyArgs {
    /// Configuration file, a JSON object (-pc) [default: conf/rmq-proxy.json in RMQ_PROXY_HOME or
    /// ROCKETMQ_HOME, if it exists]
    #[arg(long = "proxyConfigPath", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name servers, as ADDR;ADDR
    #[arg(short = 'n', long = "namesrvAddr", value_name = "ADDRS")]
    pub namesrv_addr: Option<String>,
    /// cluster serves all brokers of a cluster; local starts a broker, which serves clients itself
    /// (-pm) [default: cluster]
    #[arg(long = "proxyMode", value_name = "MODE")]
    pub mode: Option<String>,
    /// The broker's configuration file, for the mode local (-bc)
    #[arg(long = "brokerConfigPath", value_name = "FILE")]
    pub broker_config: Option<String>,
    /// Further words, such as autoCreateTopicEnable=true, have no effect, as in RocketMQ
    #[arg(value_name = "KEY=VALUE")]
    pub words: Vec<String>,
    /// Print all configuration items and leave
    #[arg(short = 'p', long = "printConfigItem")]
    pub print_all: bool,
    #[command(flatten)]
    pub log: LogArgs,
}

/// Options of Java's mqproxy that are longer than a letter, with their long names.
const PROXY_OPTIONS: [(&str, &str); 3] =
    [("-pc", "--proxyConfigPath"), ("-pm", "--proxyMode"), ("-bc", "--brokerConfigPath")];

/// Options that Java's mqnamesrv, mqbroker and mqcontroller share.
#[derive(Args)]
pub(crate) struct ServerArgs {
    /// Configuration file with `key=value` lines
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name servers, as ADDR;ADDR
    #[arg(short = 'n', long = "namesrvAddr", value_name = "ADDRS")]
    pub namesrv_addr: Option<String>,
    /// Further words, such as autoCreateTopicEnable=true, have no effect, as in RocketMQ
    #[arg(value_name = "KEY=VALUE")]
    pub words: Vec<String>,
    /// Print all configuration items and exit
    #[arg(short = 'p', long = "printConfigItem")]
    pub print_all: bool,
    #[command(flatten)]
    pub log: LogArgs,
}

impl CliCommand {
    /// Fails if a server would start although a word asks for something else, as in `skua broker list`.
    pub(crate) fn check_words(&self) -> Result<(), String> {
        let (name, option, words) = match self {
            Self::Standalone(args) => ("standalone", "-c", &args.words),
            Self::Namesrv(args) => ("namesrv", "-c", &args.common.words),
            Self::Broker(args) => ("broker", "-c", &args.common.words),
            Self::Controller(args) => ("controller", "-c", &args.words),
            Self::Proxy(args) => ("proxy", "-pc", &args.words),
            _ => return Ok(()),
        };
        let is_key = |key: &str| {
            !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "._".contains(c))
        };
        // Command lines for RocketMQ have keys, empty variables, and in containers a final `&`.
        let is_usual = |word: &str| {
            matches!(word, "" | "&") || word.split_once('=').is_some_and(|(key, _)| is_key(key))
        };
        let mut stray = words.iter().filter(|word| name == "standalone" || !is_usual(word));
        let Some(word) = stray.next() else { return Ok(()) };
        // A value may be a password.
        let (word, value) = word.split_once('=').map_or((&**word, None), |(k, v)| (k, Some(v)));
        let advice = match word {
            _ if value.is_some() => format!("Write keys into a file, and name it with {option}"),
            "stop" | "shutdown" | "restart" | "kill" | "down" => STOP_HELP.to_owned(),
            "start" | "run" | "up" => format!("To start the server, leave `{word}` out"),
            "help" | "version" => format!("`skua {name} --help` lists its options"),
            _ if [".conf", ".properties", ".json"].iter().any(|end| word.ends_with(end))
                || Path::new(word).is_file() =>
            {
                format!("To read this file, run `skua {name} {option} {word}`")
            }
            _ => "To see the running brokers, run `skua cluster status`".to_owned(),
        };
        Err(format!(
            "nothing was started: `skua {name}` starts a server, and does not take `{word}`. {advice}"
        ))
    }
}

const STOP_HELP: &str = "To stop a server, send it SIGTERM with `kill PID` or `systemctl stop`. The script \
                    bin/mqshutdown of Skua's archive stops the servers that its other scripts started";

/// The arguments for `skua`. If it is called through a link named `mqnamesrv`, `mqbroker`, `mqproxy`,
/// `mqcontroller` or `mqadmin`, the name of the link is the program. Another name may mean anything, so
/// it starts no server. `own` is the path of this binary.
pub(crate) fn arguments(
    given: impl IntoIterator<Item = OsString>,
    own: Option<&Path>,
) -> Result<Vec<OsString>, String> {
    let mut given = given.into_iter().peekable();
    let called = PathBuf::from(given.next().unwrap_or_else(|| "skua".into()));
    let name = called.file_name().unwrap_or_default().to_string_lossy();
    let is_server = |word: &OsString| {
        let word = word.to_str().unwrap_or_default().trim_start_matches("mq");
        ["standalone", "playground", "namesrv", "broker", "controller", "proxy"].contains(&word)
    };
    let is_link = own.is_some_and(|own| own.file_name() != called.file_name());
    let is_of_rocketmq = name.starts_with("mq") || name.ends_with(".sh") || name.ends_with(".cmd");
    let program = match &*name {
        "mqnamesrv" => Some("namesrv"),
        "mqbroker" => Some("broker"),
        "mqcontroller" => Some("controller"),
        "mqproxy" => Some("proxy"),
        "mqadmin" => Some("mqadmin"),
        _ if name.starts_with("mqshutdown") => {
            return Err(format!(
                "nothing was stopped: a link named {name} cannot do it. {STOP_HELP}"
            ));
        }
        _ if name.to_ascii_lowercase().contains("skua") => None,
        _ if is_of_rocketmq || is_link && given.peek().is_some_and(is_server) => {
            return Err(format!(
                "nothing was started: Skua has no program named {name}. Call it as skua, mqnamesrv, \
                 mqbroker, mqproxy, mqcontroller or mqadmin"
            ));
        }
        _ => None,
    };
    let given = program.map(OsString::from).into_iter().chain(given);
    let mut arguments: Vec<_> = [OsString::from("skua")].into_iter().chain(given).collect();
    let program = arguments.get(1).and_then(|program| program.to_str());
    if matches!(program, Some("proxy" | "mqproxy" | "broker" | "mqbroker")) {
        for argument in &mut arguments {
            if let Some((_, long)) = PROXY_OPTIONS.iter().find(|(short, _)| argument == short) {
                *argument = long.into();
            }
        }
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> CliCommand {
        let words = arguments(line.split(' ').map(OsString::from), None).expect("a known name");
        Cli::try_parse_from(words).expect("these arguments are right").program
    }

    #[test]
    fn a_link_named_as_rocketmqs_program_is_that_program() {
        let CliCommand::Broker(broker) = parse("/usr/bin/mqbroker -c b.conf -n a:1;b:2") else {
            panic!("mqbroker is the broker")
        };
        assert_eq!(broker.common.namesrv_addr.as_deref(), Some("a:1;b:2"));
        assert!(matches!(parse("./mqnamesrv"), CliCommand::Namesrv(_)));
        let CliCommand::Proxy(proxy) = parse("./mqproxy -pc p.json -n a:1 -pm cluster") else {
            panic!("mqproxy is the proxy")
        };
        assert_eq!(proxy.config, Some(PathBuf::from("p.json")));
        assert_eq!(proxy.mode.as_deref(), Some("cluster"));
        let CliCommand::Mqadmin { args } = parse("mqadmin topicList -n a:1 -h") else {
            panic!("mqadmin is mqadmin")
        };
        assert_eq!(args, ["topicList", "-n", "a:1", "-h"]);
    }

    #[test]
    fn every_command_that_a_finding_prints_is_accepted() {
        let commands = skua_cluster::findings::example_commands();
        assert!(commands.len() > 40, "{commands:?}");
        for line in commands {
            let cli = Cli::try_parse_from(line.split(' '));
            let program = cli.unwrap_or_else(|error| panic!("{line}: {error}")).program;
            if let CliCommand::Mqadmin { args } = program {
                skua_admin::mqadmin::check(&args).unwrap_or_else(|why| panic!("{line}: {why}"));
            }
        }
    }

    #[test]
    fn all_options_fit_together() {
        <Cli as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn standalone_needs_no_argument() {
        let CliCommand::Standalone(standalone) = parse("skua standalone") else { panic!() };
        assert_eq!(standalone.data, PathBuf::from("skua-data"));
        assert_eq!(standalone.namesrv_port, 9876);
    }
}
