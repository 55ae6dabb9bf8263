//! `skua doctor`: examines a cluster from outside, and prints problems and how to solve them.

pub mod support;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use serde::Serialize;
use skua_cluster::client::{ClusterClient, NameServerArgs};
use skua_cluster::findings::{self, Finding, Severity, Thresholds};
use skua_cluster::survey::{ClusterSnapshot, ConfigFile, SnapshotCollector, SnapshotScope};
use skua_cluster::table::counted;

/// Examine a cluster from outside: print problems and how to solve them.
///
/// Exit status: 0 if there is no problem (notes may be printed), 1 if there is one, 2 for wrong
/// usage.
#[derive(Debug, Parser)]
pub struct DoctorArgs {
    #[command(flatten)]
    namesrv: NameServerArgs,
    /// A broker.conf to check, as the broker checks it at its start; may be given several times.
    #[arg(short = 'c', long = "configFile", value_name = "FILE")]
    config: Vec<PathBuf>,
    /// Print findings as one line of JSON.
    #[arg(long)]
    json: bool,
    /// Longest wait for one answer, in seconds.
    #[arg(long, default_value = "3", value_parser = crate::mqadmin::defaults::seconds_or_why)]
    timeout: Duration,
    /// Lag in messages above which a consumer group is reported.
    #[arg(long, value_name = "MESSAGES", default_value_t = Thresholds::default().lag_messages)]
    lag_max: i64,
    /// Largest allowed difference between a broker's clock and this machine's, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = Thresholds::default().clock_ms)]
    clock_max: i64,
    /// Check only the files of -c; connect to no server.
    #[arg(long, requires = "config")]
    offline: bool,
}

/// The JSON answer.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DoctorReport<'a> {
    healthy: bool,
    /// False if a part of the cluster could not be checked.
    complete: bool,
    name_servers: usize,
    brokers: usize,
    findings: &'a [Finding],
}

pub fn run(args: &DoctorArgs) -> ExitCode {
    let asked = if args.offline { Vec::new() } else { args.namesrv.list() };
    if asked.is_empty() && !args.offline {
        return crate::fail("doctor", "no name server address: give -n HOST:PORT", 2);
    }
    let cluster = || ClusterClient::new(asked, args.timeout);
    let taken = if args.offline {
        Ok(ClusterSnapshot::default())
    } else {
        crate::block_on(async {
            SnapshotCollector::default().take(&cluster(), SnapshotScope::Findings).await
        })
    };
    let mut snapshot = match taken {
        Ok(snapshot) => snapshot,
        Err(failure) => return crate::fail("doctor", &failure.to_string(), 1),
    };
    snapshot.files.extend(args.config.iter().map(|path| ConfigFile {
        path: path.display().to_string(),
        content: std::fs::read(path).map_err(|cause| cause.to_string()),
    }));
    let bounds = Thresholds { lag_messages: args.lag_max, clock_ms: args.clock_max };
    let findings = findings::examine(&snapshot, &bounds);
    let report = DoctorReport {
        healthy: findings.iter().all(|finding| finding.level == Severity::Note),
        complete: !findings::is_partial(&findings),
        name_servers: snapshot.name_servers.len(),
        brokers: snapshot.brokers.len(),
        findings: &findings,
    };
    if args.json {
        crate::say(&(skua_protocol::json::to_string(&report) + "\n"));
    } else {
        let servers = counted(report.name_servers as i64, "name server");
        let (brokers, verdict) =
            (counted(report.brokers as i64, "broker"), findings::verdict(&findings));
        let text = format!(
            "{}\n{servers} and {brokers} looked at: {verdict}.\n",
            findings::text(&findings)
        );
        crate::say(text.trim_start());
    }
    ExitCode::from(u8::from(!report.healthy))
}
