//! `skua cluster scale`: the options and the output of a [`ClusterScaler`].

use std::cell::RefCell;
use std::process::ExitCode;

use serde_json::json;
use skua_cluster::drain::scale::{ClusterLayout, ClusterScaler, ScaleProgress};
use skua_cluster::failure::AdminError;
use skua_cluster::table::one_line;

use super::drain::{DrainLimitArgs, ProgressReporter};
use super::{CliContext, ConfirmArgs, ConfirmationKind, LeafCommand};

#[derive(Debug, clap::Args)]
pub struct ScaleArgs {
    /// Each broker name with the brokerIP1 of its members. In a Raft group, the first host is n0
    #[arg(required = true, value_name = "BROKER=HOST,HOST", value_parser = members)]
    brokers: Vec<(String, Vec<String>)>,
    /// Do the steps that come before brokers are stopped or started: drain, and change members
    #[arg(long)]
    prepare: bool,
    /// The cluster of these brokers
    #[arg(short, long, default_value = "DefaultCluster")]
    cluster: String,
    #[command(flatten)]
    limits: DrainLimitArgs,
    #[command(flatten)]
    consent: ConfirmArgs,
}

fn members(text: &str) -> Result<(String, Vec<String>), String> {
    let (name, hosts) = text.split_once('=').unwrap_or_default();
    let is_host = |host| skua_config::addresses::is_valid(&format!("{host}:1"));
    if name.is_empty() || !hosts.split(',').all(is_host) {
        return Err("accepted is a name and hosts, as in broker-a=10.0.0.1,10.0.0.2".to_owned());
    }
    Ok((name.to_owned(), hosts.split(',').map(str::to_owned).collect()))
}

pub fn run(given: &LeafCommand<ScaleArgs>) -> ExitCode {
    given.run("cluster scale", scale)
}

async fn scale(tool: &CliContext, args: &ScaleArgs) -> Result<(), AdminError> {
    let layout = ClusterLayout::from_iter(args.brokers.iter().cloned());
    if layout.len() < args.brokers.len() {
        return Err(AdminError::other("nothing was changed: a broker name is given twice"));
    }
    let effect = if args.prepare {
        "All other broker names of the cluster are drained, and all other members are removed.\n"
    } else {
        "New broker names get the topics, groups and users of the others.\n"
    };
    let goes = args.consent.ask(tool, effect, ConfirmationKind::Yes)?;
    if goes {
        tool.cluster.name_servers()?;
        let options = args.limits.options();
        let reporter = RefCell::new(ProgressReporter::new(tool));
        let report = |progress: ScaleProgress<'_>| match progress {
            ScaleProgress::Sentence(it) => {
                tool.print(&json!({ "note": it }), &(one_line(it) + "\n"))
            }
            ScaleProgress::Drain { broker, status } => reporter.borrow_mut().report(broker, status),
        };
        let scale = ClusterScaler::new(&tool.cluster, (&args.cluster, &layout), &options, &report);
        if args.prepare { scale.prepare().await? } else { scale.finish().await? }
    }
    let done = if args.prepare {
        "Start and stop the brokers now. Then repeat the command without --prepare."
    } else {
        "The cluster has these brokers."
    };
    tool.print_change(json!({ "brokers": layout }), goes, done);
    Ok(())
}
