//! Completion in a shell. The script calls `skua` for every completion, so it can offer the names
//! of real topics and groups.

use std::ffi::OsString;

use anyhow::Context as _;
use clap::Command;
use clap_complete::env::Shells;
use clap_complete::{ArgValueCandidates, CompleteEnv, CompletionCandidate, Shell};
use skua_admin::verbs::{self, ResourceKind};

use crate::context::{self, ContextsFile, take_option};

/// The script sets this variable to the name of its shell.
const COMPLETION_ENV_VAR: &str = "SKUA_COMPLETE";

/// The script that completes `skua`, and a link named `mqadmin`.
pub(crate) fn script(shell: Shell) -> anyhow::Result<String> {
    let (shells, mut script) = (Shells::builtins(), Vec::new());
    let shell = shells.completer(&shell.to_string()).context("this shell is not supported")?;
    for program in ["skua", "mqadmin"] {
        shell.write_registration(COMPLETION_ENV_VAR, program, program, "skua", &mut script)?;
    }
    Ok(String::from_utf8(script)?)
}

/// If a shell asks for completions, prints them and ends the process. `cli` returns the command line
/// of `skua`.
pub(crate) fn answer(cli: fn() -> Command) {
    let index = std::env::var("_CLAP_COMPLETE_INDEX").ok().and_then(|at| at.parse::<usize>().ok());
    // The library would take the port of `-n host:port` for a further argument.
    if let Some(index) =
        index.filter(|_| std::env::var(COMPLETION_ENV_VAR).is_ok_and(|of| of == "bash"))
    {
        let (words, folder) = (typed(index.saturating_add(1)), std::env::current_dir().ok());
        let last = words.len() - 1;
        let found =
            clap_complete::engine::complete(&mut command(cli), words, last, folder.as_deref());
        let found = found.unwrap_or_default();
        let found: Vec<_> = found.iter().map(|one| one.get_value().to_string_lossy()).collect();
        skua_admin::say(&found.join(&std::env::var("_CLAP_IFS").unwrap_or("\n".to_owned())));
        std::process::exit(0);
    }
    CompleteEnv::with_factory(|| command(cli)).var(COMPLETION_ENV_VAR).complete();
}

/// The first `count` words that were typed, and at least one. Bash splits words at `:` and `=`, and
/// leaves quotes in them.
fn typed(count: usize) -> Vec<OsString> {
    let words = std::env::args_os().skip(2).take(count);
    let words: Vec<_> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let line = words.join("\n").replace("\n:\n", ":").replace("\n=\n", "\n");
    line.replace(['\'', '"', '\\'], "").split('\n').map(OsString::from).collect()
}

fn command(cli: fn() -> Command) -> Command {
    let mqadmin = skua_admin::completion::mqadmin();
    let is_link =
        typed(1).first().is_some_and(|program| std::path::Path::new(program).ends_with("mqadmin"));
    with_names(if is_link { mqadmin } else { cli().mut_subcommand("mqadmin", |_| mqadmin) })
}

/// Adds names to all arguments that take a topic, a group or a context.
fn with_names(command: Command) -> Command {
    command.mut_subcommands(with_names).mut_args(|arg| {
        let value = arg.get_value_names().and_then(|names| names.first());
        let names: fn() -> Option<Vec<String>> =
            match value.map(|name| name.as_str()).or(arg.get_long()).unwrap_or_default() {
                "TOPIC" | "topic" => || of_cluster(ResourceKind::Topic),
                "GROUP" | "group" | "groupName" | "consumerGroup" => {
                    || of_cluster(ResourceKind::Group)
                }
                "CONTEXT" => || Some(ContextsFile::read().ok()?.contexts.into_keys().collect()),
                _ => return arg,
            };
        let candidates =
            move || names().into_iter().flatten().map(CompletionCandidate::new).collect();
        arg.add(ArgValueCandidates::new(candidates))
    })
}

fn of_cluster(kind: ResourceKind) -> Option<Vec<String>> {
    let mut words = typed(usize::MAX);
    let addrs = take_option(&mut words, &["-n", "--namesrv", "--namesrvAddr"]);
    context::activate(take_option(&mut words, &["--context"]), addrs.clone()).ok()?;
    skua_cluster::client::connect_with(crate::security::tool_options().ok()?);
    let addrs = addrs.or(context::name_servers());
    Some(verbs::names(addrs.as_deref().unwrap_or(skua_cluster::client::LOCAL_NAMESRV_ADDR), kind))
}
