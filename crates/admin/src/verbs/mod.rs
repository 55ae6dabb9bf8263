//! The commands for daily work: `skua topic`, `group`, `message`, `top` and `changes`.
//!
//! All of them print tables for people and JSON for scripts. Only the answer goes to standard
//! output; questions, notes and errors go to the error output.

mod changes;
mod group;
mod message;
mod survey;
pub mod table;
mod top;
mod topic;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use skua_protocol::Millis;

use crate::client::{Cluster, split_addresses};
use crate::failure::Failure;
use crate::mqadmin::defaults::seconds_or_why;
use crate::time;
pub use survey::{Kind, names};
use table::one_line;

/// The name server of `skua standalone`.
pub const LOCAL: &str = "127.0.0.1:9876";

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List, describe, create, alter and delete topics
    Topic(Family<topic::What>),
    /// List and describe consumer groups, and move their offsets
    Group(Family<group::What>),
    /// Find messages, follow a topic, and send messages again
    Message(Family<message::What>),
    /// Watch brokers, rates and lag in the terminal
    Top(Single<top::Args>),
    /// Show who changed what: the audit log of all brokers
    Changes(Single<changes::Args>),
}

#[derive(Debug, Args)]
pub struct Family<T: Subcommand> {
    #[command(subcommand)]
    what: T,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub struct Single<T: Args> {
    #[command(flatten)]
    args: T,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
struct Common {
    /// Name servers, `host:port` separated by `;`
    #[arg(short, long, global = true, env = "NAMESRV_ADDR", default_value = LOCAL)]
    namesrv: String,
    /// Print JSON for scripts
    #[arg(long, global = true)]
    json: bool,
    /// Longest wait for one answer
    #[arg(long, global = true, value_name = "SECONDS", default_value = "5", value_parser = seconds_or_why)]
    timeout: Duration,
}

/// Runs a command. The exit status is 1 if it failed or its answer is incomplete.
pub fn run(verb: &Verb) -> ExitCode {
    let (name, common) = match verb {
        Verb::Topic(given) => ("topic", &given.common),
        Verb::Group(given) => ("group", &given.common),
        Verb::Message(given) => ("message", &given.common),
        Verb::Top(given) => ("top", &given.common),
        Verb::Changes(given) => ("changes", &given.common),
    };
    let mut failures = Vec::new();
    let done = crate::block_on(async {
        let tool = &Tool::new(&common.namesrv, common.timeout, common.json);
        let done = match verb {
            Verb::Topic(given) => topic::run(tool, &given.what).await,
            Verb::Group(given) => group::run(tool, &given.what).await,
            Verb::Message(given) => message::run(tool, &given.what).await,
            Verb::Top(given) => top::run(tool, &given.args).await,
            Verb::Changes(given) => changes::run(tool, &given.args).await,
        };
        let gaps = tool.gaps.take().into_iter();
        failures.extend(gaps.map(|gap| format!("the answer is incomplete: {gap}")));
        done
    });
    failures.extend(done.as_ref().err().map(plain));
    for failure in &failures {
        crate::fail(name, &one_line(failure), 1);
    }
    let status = done.err().map(|failure| failure.exit_status());
    ExitCode::from(status.unwrap_or(u8::from(!failures.is_empty())))
}

/// A failure without the form that mqadmin has to copy from Java.
fn plain(failure: &Failure) -> String {
    match failure {
        Failure::Refused { code, remark, addr, .. } => {
            format!("{addr} refuses: {} (code {code})", remark.lines().next().unwrap_or_default())
        }
        other => other.to_string(),
    }
}

/// The cluster and the output of one command.
struct Tool {
    cluster: Cluster,
    json: bool,
    /// The failures after which the command went on.
    gaps: RefCell<BTreeSet<String>>,
}

impl Tool {
    fn new(name_servers: &str, timeout: Duration, json: bool) -> Self {
        let cluster = Cluster::new(split_addresses(name_servers), timeout);
        Self { cluster, json, gaps: RefCell::default() }
    }

    /// Notes a failure and goes on, so that one broker does not hide the answers of the others.
    fn or_gap<T>(&self, result: Result<T, Failure>) -> Option<T> {
        const GAPS_MAX: usize = 10;
        let mut gaps = self.gaps.borrow_mut();
        result.map_err(|failure| gaps.len() < GAPS_MAX && gaps.insert(plain(&failure))).ok()
    }

    /// Fails after a gap, because nobody must confirm a change whose effect is known only in part.
    fn require_complete(&self) -> Result<(), Failure> {
        let gap = self.gaps.take().pop_first();
        gap.map_or(Ok(()), |gap| Err(Failure::other(format!("nothing was changed: {gap}"))))
    }

    fn print(&self, value: &impl Serialize, text: &str) {
        if self.json {
            crate::say(&(skua_protocol::json::to_string(value) + "\n"))
        } else {
            crate::say(text)
        }
    }

    /// Prints the end of a change. `plan` is a JSON object.
    fn print_change(&self, mut plan: serde_json::Value, is_done: bool, done: &str) {
        plan["done"] = is_done.into();
        self.print(&plan, &format!("{}\n", if is_done { done } else { "Nothing was changed." }));
    }
}

#[derive(Debug, Args)]
pub struct Consent {
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Show the effect and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The answer that a change needs.
#[derive(Clone, Copy)]
enum Needs<'a> {
    Nothing,
    Yes,
    Name(&'a str),
}

impl Consent {
    /// Shows the effect of a change and asks. Returns false in a dry run; "no" is an error.
    fn ask(&self, tool: &Tool, effect: &str, needs: Needs<'_>) -> Result<bool, Failure> {
        tool.require_complete()?;
        if self.yes || self.dry_run || matches!(needs, Needs::Nothing) {
            if !tool.json {
                crate::say(effect);
            }
            return Ok(!self.dry_run);
        }
        effect.lines().for_each(|line| eprintln!("{}", one_line(line)));
        if !std::io::stdin().is_terminal() {
            return Err(Failure::other("nothing was changed: add --yes to confirm in a script"));
        }
        match needs {
            Needs::Name(name) => eprint!("Type {name} to go on: "),
            _ => eprint!("Go on? [y/N] "),
        }
        let mut line = String::new();
        let agrees = std::io::stdin().read_line(&mut line).is_ok()
            && match needs {
                Needs::Name(name) => line.trim() == name,
                _ => ["y", "yes"].contains(&&*line.trim().to_lowercase()),
            };
        if agrees { Ok(true) } else { Err(Failure::other("nothing was changed")) }
    }
}

/// Reads a time for clap: `15m` (ago), `10:00` (today), or a form of [`time::parse`].
fn moment(text: &str) -> Result<Millis, String> {
    moment_at(text, time::now()).ok_or_else(|| {
        "not a time such as 15m, 2h or 3d (ago), 10:00 (today), 2026-01-31T10:00, or @ and \
         milliseconds since 1970"
            .to_owned()
    })
}

fn moment_at(text: &str, now: Millis) -> Option<Millis> {
    // A plain number may be meant as an offset, as minutes or as seconds since 1970.
    if text.trim().parse::<i64>().is_ok() {
        return None;
    }
    let ago = table::UNITS.iter().find_map(|(unit, ms)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        Some(Millis((now.0 - i64::from(count) * ms).max(0)))
    });
    let today = || time::parse(&format!("{} {text:0>5}", time::to_second(now).get(..10)?), now);
    let at = ago.or_else(|| time::parse(text.strip_prefix('@').unwrap_or(text), now));
    // Brokers take a negative time for the end of a queue.
    at.or_else(today).filter(|at| at.0 >= 0)
}

/// Whether `name` contains `search`, in either case.
fn is_found(name: &str, search: Option<&str>) -> bool {
    search.is_none_or(|search| name.to_lowercase().contains(&search.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_plain_numbers_are_refused() {
        let local = |text| time::parse(text, Millis(0));
        let now = local("2026-01-31 12:00:00").expect("a time");
        assert_eq!(moment_at("90m", now), local("2026-01-31 10:30:00"));
        assert_eq!(moment_at("9:05", now), local("2026-01-31 09:05:00"));
        assert_eq!(moment_at("2026-01-02T10:00", now), local("2026-01-02 10:00:00"));
        assert_eq!(moment_at("@5", now), Some(Millis(5)));
        assert_eq!(moment_at("4000000000d", now), Some(Millis(0)));
        for wrong in ["", "15", "@-1", "1960-01-01", "25:00", "soon"] {
            assert_eq!(moment_at(wrong, now), None, "{wrong}");
        }
    }
}
