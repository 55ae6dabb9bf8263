//! `mqadmin`: finds a command, reads its options and runs it. The exit status is 0 if the command
//! succeeded, 1 if it failed and 2 if the command line was wrong. A failure prints one line on the
//! error output.
//!
//! The commands are in `crate::commands`.

pub mod defaults;
pub mod docs;
pub(crate) mod help;

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use skua_cluster::client::{CALL_TIMEOUT, ClusterClient, LOCAL_NAMESRV_ADDR, split_addresses};
use skua_cluster::failure::AdminError;

use crate::command::{CommandContext, SubCommand};
use crate::commands::COMMANDS;
use crate::options::{CommandSyntax, ParsedOptions};
use crate::terminal::EscapingWriter;
use defaults::MqadminDefaults;

/// The environment and the output of a call of mqadmin. Tests pass their own values.
pub struct ProcessEnvironment<'a> {
    /// The name servers of the context, or the value of `NAMESRV_ADDR`.
    pub name_servers: Option<String>,
    /// The file with default options, if there is one.
    pub defaults: Option<PathBuf>,
    pub out: &'a mut dyn Write,
    pub err: &'a mut dyn Write,
}

/// Runs one command. `args` does not include the name of the program.
pub fn main(args: Vec<String>, name_servers: Option<String>) -> ExitCode {
    let (out, err) = (std::io::stdout().lock(), std::io::stderr().lock());
    // Programs that read the answer get the names as they are.
    let mut out: Box<dyn Write> =
        if out.is_terminal() { Box::new(EscapingWriter(out)) } else { Box::new(out) };
    let mut err = EscapingWriter(err);
    let status = run(
        &args,
        ProcessEnvironment {
            name_servers,
            defaults: defaults::path(),
            out: &mut *out,
            err: &mut err,
        },
    );
    ExitCode::from(status)
}

/// As [`main`], but with `surroundings` in place of those of the process. Returns the exit status.
pub fn run(args: &[String], surroundings: ProcessEnvironment<'_>) -> u8 {
    let ProcessEnvironment { name_servers, defaults, out, err } = surroundings;
    // Errors of these outputs are ignored, because there is no other place to report them.
    let name = match args {
        [] => {
            let _ = out.write_all(list().as_bytes());
            return 0;
        }
        [help] if help == "-h" || help == "--help" || help == "help" => {
            let _ = out.write_all(list().as_bytes());
            return 0;
        }
        [help, name, ..] if help == "help" => {
            return match find(name) {
                Some(command) => {
                    let _ = out.write_all(help::full(command).as_bytes());
                    0
                }
                None => unknown(name, err),
            };
        }
        [name, ..] => name,
    };
    let Some(command) = find(name) else { return unknown(name, err) };
    let syntax = CommandSyntax::new(command.options);
    let given = match syntax.parse(&args[1..]) {
        Ok(given) => given,
        Err(wrong) => {
            let _ = out.write_all(help::usage(command.name, &syntax).as_bytes());
            let _ = writeln!(err, "{wrong}");
            return 2;
        }
    };
    if given.has("h") {
        let _ = out.write_all(help::full(command).as_bytes());
        return 0;
    }
    let settings = match settings(&given, name_servers, defaults) {
        Ok(settings) => settings,
        Err(failure) => {
            let _ = writeln!(err, "mqadmin {}: {failure}", command.name);
            return failure.exit_status();
        }
    };
    let result = crate::block_on(async {
        let mut cluster =
            ClusterClient::new(split_addresses(&settings.name_servers), settings.timeout);
        if given.has("dry-run") {
            cluster.rehearse();
        }
        let context = CommandContext::new(given, settings.json, cluster.into(), out, err);
        let done = (command.run)(&context).await.and_then(|()| context.finish());
        let rehearsed = context.cluster.rehearsal().is_some_and(|rehearsal| !rehearsal.is_empty());
        context.print_rehearsal()?;
        match done {
            // A request that was not sent has no answer to read.
            Err(AdminError::Unreadable { .. }) if rehearsed => Ok(()),
            done => done.inspect(|()| context.warn_of_unread()),
        }
    });
    match result {
        Ok(()) => 0,
        // The reader has closed the pipe, as `head` does.
        Err(AdminError::Output(cause)) if cause.kind() == std::io::ErrorKind::BrokenPipe => 0,
        Err(failure) => {
            let _ = out.flush();
            let _ = writeln!(err, "mqadmin {}: {failure}", command.name);
            failure.exit_status()
        }
    }
}

fn parse(args: &[String]) -> Result<(&'static SubCommand, ParsedOptions), AdminError> {
    let (name, args) = args.split_first().ok_or_else(|| AdminError::other("no command"))?;
    let command = find(name).ok_or_else(|| AdminError::other(format!("no command {name}")))?;
    Ok((command, CommandSyntax::new(command.options).parse(args)?))
}

/// Reads a command line without running it.
pub fn check(args: &[String]) -> Result<(), AdminError> {
    parse(args).map(drop)
}

/// Runs one command on `cluster` and returns its answers as JSON. Nothing is printed.
pub(crate) fn answer(
    args: &[&str],
    cluster: ClusterClient,
) -> Result<Vec<serde_json::Value>, AdminError> {
    let (command, given) = parse(&Vec::from_iter(args.iter().map(|arg| (*arg).to_owned())))?;
    let name = command.name;
    let (mut out, mut err) = (Vec::new(), Vec::new());
    crate::block_on(async {
        let context = CommandContext::new(given, true, cluster.into(), &mut out, &mut err);
        (command.run)(&context).await.and_then(|()| context.finish())
    })
    .map_err(|failure| match String::from_utf8_lossy(&err).lines().next() {
        // The first complaint says more than the number of failed parts.
        Some(first) if matches!(failure, AdminError::Other(_)) => AdminError::other(first),
        _ => failure,
    })?;
    String::from_utf8_lossy(&out)
        .lines()
        .map(|line| {
            serde_json::from_str(line)
                .map_err(|cause| AdminError::other(format!("{name} answered no JSON: {cause}")))
        })
        .collect()
}

/// The settings of one run.
struct MqadminSettings {
    name_servers: String,
    timeout: Duration,
    json: bool,
}

/// The command line overrides `NAMESRV_ADDR`, which overrides the file with default options.
fn settings(
    given: &ParsedOptions,
    name_servers: Option<String>,
    file: Option<PathBuf>,
) -> Result<MqadminSettings, AdminError> {
    let defaults = match file {
        Some(path) => MqadminDefaults::read(&path)?,
        None => MqadminDefaults::default(),
    };
    let timeout = match given.get("timeout") {
        Some(text) => defaults::seconds(text).ok_or_else(|| {
            AdminError::bad_value("-timeout", text, "a number of seconds above 0 and up to 3600")
        })?,
        None => defaults.timeout.unwrap_or(CALL_TIMEOUT),
    };
    let list = given.get("n").map(str::to_owned);
    Ok(MqadminSettings {
        name_servers: list
            .or(name_servers)
            .or(defaults.name_servers)
            .unwrap_or(LOCAL_NAMESRV_ADDR.into()),
        timeout,
        json: given.has("json") || defaults.json,
    })
}

fn find(name: &str) -> Option<&'static SubCommand> {
    COMMANDS.iter().copied().find(|command| command.name.eq_ignore_ascii_case(name))
}

/// The value of `-n` in a command line.
pub fn given_name_servers(args: &[String]) -> Option<String> {
    let (name, args) = args.split_first()?;
    Some(CommandSyntax::new(find(name)?.options).parse(args).ok()?.get("n")?.to_owned())
}

fn unknown(name: &str, err: &mut dyn Write) -> u8 {
    let nearest = skua_config::nearest(name, COMMANDS.iter().map(|command| command.name));
    let hint = nearest.map(|name| format!(" Did you mean {name}?")).unwrap_or_default();
    let _ = writeln!(err, "The sub command {name} not exist.{hint}");
    2
}

/// The list of commands, which is printed if the command line names none.
fn list() -> String {
    let mut text = String::from("The most commonly used mqadmin commands are:\n");
    for command in COMMANDS {
        text.push_str(&format!("   {:<35} {}\n", command.name, command.about));
    }
    text.push_str("\nSee 'mqadmin help <command>' for more information on a specific command.\n");
    text
}
