//! The steps that move a RocketMQ cluster to Skua.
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

use serde::Serialize;

use crate::client::RouteRefreshArgs;
use crate::table::one_line;
use findings::{Compatibility, MigrationFinding};
pub use inventory::ClusterInventory;
use steps::MigrationStep;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MigrationReport {
    /// False if something would not work, or is not known.
    pub works: bool,
    findings: Vec<MigrationFinding>,
    steps: Vec<MigrationStep>,
}

impl MigrationReport {
    pub fn of(facts: &ClusterInventory, refresh: RouteRefreshArgs) -> Self {
        let findings = findings::of(facts);
        let works = findings.iter().all(|it| it.verdict < Compatibility::WouldNotWork);
        Self { works, findings, steps: steps::of(facts, refresh) }
    }

    pub fn text(&self) -> String {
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
