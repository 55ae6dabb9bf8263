//! The `skua` binary, as a library so that tests can use its HTTP servers. Chooses the program,
//! reads the configuration and starts the roles.

/// Writes a line to standard output. The server goes on even if nobody reads it.
macro_rules! tell {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

mod cli;
mod clock;
mod context;
mod environment;
mod files;
pub mod http;
pub mod java_options;
mod logging;
mod memory;
mod object_store;
mod page_cache;
mod panics;
mod playground;
mod role;
mod runtime;
mod security;
mod server;
mod signals;
mod tools;

use std::os::unix::fs::MetadataExt;
use std::process::ExitCode;

use clap::CommandFactory;
use skua_node::with_causes;

use crate::cli::{Cli, CliCommand, ClusterCommand, MigrateCommand, RaftArgs, RaftSubcommand};
use crate::tools::{bundle, completion, generate};

/// Runs the program that the command line names.
pub fn main() -> ExitCode {
    completion::answer(Cli::command);
    let refuse = |why: String| {
        eprintln!("skua: {why}");
        ExitCode::from(2)
    };
    // A file that an upgrade has replaced has no name to compare with.
    let own = std::env::current_exe().ok().filter(|own| own.exists());
    let words = match cli::arguments(std::env::args_os(), own.as_deref()) {
        Ok(words) => words,
        Err(why) => return refuse(why),
    };
    let cli = match context::parse::<Cli>(words) {
        Ok(cli) => cli,
        Err(error) => return skua_admin::fail("context", &format!("{error:#}"), 2),
    };
    if let Err(why) = cli.program.check_words() {
        return refuse(why);
    }
    if let Some(zone) = clock::unknown_zone() {
        eprintln!(
            "skua: times are in UTC, because the time zone TZ={zone} is unknown: correct it, or install tzdata"
        );
    }
    // These programs call a cluster from outside.
    let calls = matches!(
        cli.program,
        CliCommand::Mqadmin { .. }
            | CliCommand::Verb(_)
            | CliCommand::SupportBundle(_)
            | CliCommand::Doctor(_)
            | CliCommand::Cluster(_)
            | CliCommand::Migrate(MigrateCommand::Check(_) | MigrateCommand::Wait(_))
            | CliCommand::Raft(RaftArgs { what: RaftSubcommand::Group(_) })
    );
    if calls {
        match security::tool_options() {
            Ok(options) => skua_cluster::client::connect_with(options),
            Err(error) => {
                eprintln!("skua: {}", with_causes(&error));
                return ExitCode::FAILURE;
            }
        }
    }
    let outcome = match cli.program {
        CliCommand::Standalone(args) => server::standalone(args),
        CliCommand::Playground(args) => server::playground(args),
        CliCommand::Namesrv(args) => server::namesrv(args),
        CliCommand::Broker(args) => server::broker(args),
        CliCommand::Controller(args) => server::controller(args),
        CliCommand::Proxy(args) => server::proxy(args),
        CliCommand::Console(args) => server::console(args),
        CliCommand::Mqadmin { args } => {
            return skua_admin::mqadmin::main(args, context::name_servers());
        }
        CliCommand::Verb(verb) => return skua_admin::verbs::run(&verb),
        CliCommand::Context(what) => context::run(what),
        CliCommand::SupportBundle(args) => bundle::run(&args),
        CliCommand::Generate(what) => {
            skua_admin::say(generate::text(&what));
            Ok(())
        }
        CliCommand::LoadBalancerHost { service } => tools::load_balancer::print_host(&service),
        CliCommand::Version { json } => {
            let version = env!("CARGO_PKG_VERSION");
            let value = serde_json::json!({ "version": version });
            skua_admin::say(&if json { format!("{value}\n") } else { format!("skua {version}\n") });
            Ok(())
        }
        CliCommand::Raft(raft) => match raft.what {
            RaftSubcommand::Group(what) => return skua_admin::raft::run(&what),
            RaftSubcommand::Restore(args) => server::restore_group(&args),
        },
        CliCommand::Cluster(cluster) => {
            return match cluster.what {
                ClusterCommand::Status(args) => skua_admin::verbs::cluster::status(&args),
                ClusterCommand::Drain(args) => skua_admin::verbs::drain::run(&args),
                ClusterCommand::Scale(args) => skua_admin::verbs::scale::run(&args),
                ClusterCommand::DropDeletions(args) => {
                    skua_admin::verbs::cluster::drop_deletions(&args)
                }
                ClusterCommand::Forget(args) => skua_admin::verbs::cluster::forget(&args),
                ClusterCommand::Switch(args) => skua_admin::switch::run(&args),
            };
        }
        CliCommand::Migrate(MigrateCommand::Check(args)) => {
            return skua_admin::migrate::check(&args);
        }
        CliCommand::Migrate(MigrateCommand::Wait(args)) => {
            return skua_admin::migrate::wait(&args);
        }
        CliCommand::Migrate(MigrateCommand::Prepare(args)) => server::broker_settings(&args.config)
            .and_then(|settings| tools::prepare::run(&args, settings)),
        CliCommand::Backup(what) => {
            return tools::backup::run(&what, server::broker_settings(what.config_file()));
        }
        CliCommand::Bench(args) => match security::tool_tls() {
            Ok(tls) => return skua_load::run(args, tls),
            Err(error) => Err(error),
        },
        CliCommand::Doctor(args) => return skua_admin::doctor::run(&args),
        CliCommand::Completion { shell } => {
            completion::script(shell).map(|text| skua_admin::say(&text))
        }
        CliCommand::Store(args) => {
            return skua_storetool::run(&args, &|place| {
                server::store_options(place).map_err(|error| with_causes(&error))
            });
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = with_causes(&error);
            eprintln!("skua: {text}{}", advice_on_rights(&text).unwrap_or_default());
            ExitCode::FAILURE
        }
    }
}

/// Names the user of this process if a file was denied, because in a container that user is not obvious.
fn advice_on_rights(error: &str) -> Option<String> {
    const EACCES: i32 = 13;
    let is_denied = error.ends_with(&std::io::Error::from_raw_os_error(EACCES).to_string());
    let user = std::fs::metadata("/proc/self").ok().filter(|_| is_denied)?.uid();
    Some(format!(". This process runs as user {user}; `chown -R {user} PATH` gives it the rights"))
}
