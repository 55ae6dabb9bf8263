//! The rules that find problems in [`Facts`]. They use neither sockets nor clocks.
//!
//! Each file has the rules of one subject. A finding has a code that never changes, names the
//! server or topic concerned, and says what the problem is and how to solve it.

mod access;
mod config;
mod controller;
mod groups;
mod names;
mod raft;
mod reach;
mod replication;
mod storage;

use std::fmt;

use serde::Serialize;

use super::facts::Facts;
pub use storage::seconds_left;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Messages are refused or lost now, or will be soon.
    Critical,
    /// Something does not work as it should.
    Warning,
    /// Information only.
    Note,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Critical => "CRITICAL",
            Self::Warning => "WARNING",
            Self::Note => "NOTE",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    pub level: Level,
    pub code: &'static str,
    /// The server, topic, group or file concerned.
    pub of: String,
    pub what: String,
    pub advice: String,
}

/// Limits that the command line can change.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub lag_messages: i64,
    pub clock_ms: i64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { lag_messages: 10_000, clock_ms: 3_000 }
    }
}

/// All findings, the worst first.
pub fn examine(facts: &Facts, bounds: &Bounds) -> Vec<Finding> {
    let mut findings = Vec::new();
    names::examine(facts, &mut findings);
    reach::examine(facts, bounds, &mut findings);
    replication::examine(facts, &mut findings);
    raft::examine(facts, &mut findings);
    controller::examine(facts, &mut findings);
    storage::examine(facts, &mut findings);
    groups::examine(facts, bounds, &mut findings);
    config::examine(facts, &mut findings);
    access::examine(facts, &mut findings);
    findings.sort();
    findings.dedup();
    findings
}

/// Joins the findings that say the same about several servers.
pub fn merged(findings: &[Finding]) -> Vec<Finding> {
    let mut merged = Vec::<Finding>::new();
    for new in findings {
        let is_same = |old: &&mut Finding| {
            (old.level, old.code, &old.what, &old.advice)
                == (new.level, new.code, &new.what, &new.advice)
        };
        match merged.iter_mut().find(is_same) {
            Some(old) => old.of.extend([", ", &new.of]),
            None => merged.push(new.clone()),
        }
    }
    merged
}

trait Tell {
    fn tell(
        &mut self,
        level: Level,
        code: &'static str,
        of: impl fmt::Display,
        what: impl Into<String>,
        advice: impl Into<String>,
    );
}

impl Tell for Vec<Finding> {
    fn tell(
        &mut self,
        level: Level,
        code: &'static str,
        of: impl fmt::Display,
        what: impl Into<String>,
        advice: impl Into<String>,
    ) {
        let (what, advice) = (what.into(), advice.into());
        self.push(Finding { level, code, of: of.to_string(), what, advice });
    }
}

/// Seconds as text such as `3 h 20 min`.
fn duration(seconds: f64) -> String {
    let minutes = (seconds / 60.0).max(0.0);
    if minutes < 1.0 {
        return format!("{seconds:.0} s");
    }
    let minutes = minutes as u64;
    let (days, hours) = (minutes / 1440, minutes / 60 % 24);
    match (days, hours) {
        (0, 0) => format!("{minutes} min"),
        (0, _) => format!("{hours} h {} min", minutes % 60),
        _ => format!("{days} d {hours} h"),
    }
}

fn mebibytes(bytes: f64) -> String {
    format!("{:.1} MiB", bytes / (1024.0 * 1024.0))
}

#[cfg(test)]
mod tests;
