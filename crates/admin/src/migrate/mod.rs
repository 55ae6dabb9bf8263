//! `skua migrate check` and `skua migrate wait`: the steps that move a RocketMQ cluster to Skua.
//!
//! `inventory.rs` asks the servers, `findings.rs` judges the answers, and `steps.rs` makes the steps.
//! The last two only compute, so tests give them recorded facts.

mod findings;
mod inventory;
mod keys;
pub mod state;
mod steps;
#[cfg(test)]
mod tests;
pub mod wait;

use std::fmt::Write;
use std::process::ExitCode;
use std::time::Duration;

use serde::Serialize;

use crate::client::{ClusterClient, NameServerArgs, RouteRefreshArgs};
use crate::mqadmin::defaults::seconds_or_why;
use crate::table::one_line;
use findings::{Compatibility, MigrationFinding};
use inventory::ClusterInventory;
use steps::MigrationStep;

#[derive(Debug, clap::Args)]
pub struct MigrateCheckArgs {
    #[command(flatten)]
    namesrv: NameServerArgs,
    #[command(flatten)]
    client_refresh: RouteRefreshArgs,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
    /// Longest wait for one answer
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds_or_why)]
    timeout: Duration,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MigrationReport {
    /// False if something would not work, or is not known.
    works: bool,
    findings: Vec<MigrationFinding>,
    steps: Vec<MigrationStep>,
}

/// The exit status is 1 if something would not work, or is not known.
pub fn check(args: &MigrateCheckArgs) -> ExitCode {
    let facts = crate::block_on(async {
        ClusterInventory::gather(ClusterClient::new(args.namesrv.list(), args.timeout)).await
    });
    match facts.map(|facts| MigrationReport::of(&facts, args.client_refresh)) {
        Ok(report) => {
            let json = || skua_protocol::json::to_string(&report) + "\n";
            crate::say(&if args.json { json() } else { report.text() });
            ExitCode::from(u8::from(!report.works))
        }
        Err(failure) => crate::fail("migrate check", &failure.plain(), failure.exit_status()),
    }
}

impl MigrationReport {
    fn of(facts: &ClusterInventory, refresh: RouteRefreshArgs) -> Self {
        let findings = findings::of(facts);
        let works = findings.iter().all(|it| it.verdict < Compatibility::WouldNotWork);
        Self { works, findings, steps: steps::of(facts, refresh) }
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for of_verdict in self.findings.chunk_by(|a, b| a.verdict == b.verdict) {
            let _ = writeln!(text, "{}", of_verdict[0].verdict.title());
            for MigrationFinding { subject, text: sentence, .. } in of_verdict {
                let _ = writeln!(text, "  {}: {}", one_line(subject), one_line(sentence));
            }
            text.push('\n');
        }
        text += match (self.works, self.steps.is_empty()) {
            (true, true) => "No step is left.\n",
            (true, false) => "Steps. FILE is the server's configuration file.\n",
            (false, true) => "Solve the last points above, and check again.\n",
            (false, false) => {
                "Steps. They may be incomplete, so first solve the last points above, and check \
                 again. FILE is the server's configuration file.\n"
            }
        };
        self.steps.iter().for_each(|step| text += &step.to_string());
        text
    }
}
