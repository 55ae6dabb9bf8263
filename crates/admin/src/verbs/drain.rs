//! `skua cluster drain`: the options and the output of a [`BrokerDrain`].

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::json;
use skua_cluster::client::RouteRefreshArgs;
use skua_cluster::drain::{
    BlockerKind, BrokerDrain, DrainBlocker, DrainOptions, DrainStatus, IgnoredBacklog,
};
use skua_cluster::failure::AdminError;
use skua_cluster::table::{counted, one_line, span};
use skua_cluster::time;
use skua_protocol::Millis;

use super::arguments::duration;
use super::{CliContext, ConfirmArgs, ConfirmationKind, LeafCommand};

/// Maximum number of waits of one kind in one report, as text and as JSON.
const REPORT_LINES_MAX: usize = 5;
const JSON_ITEMS_MAX: usize = 100;
/// The time between two reports, if the numbers change and if they do not.
const REPORT_INTERVALS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(60)];

#[derive(Debug, clap::Args)]
pub struct DrainArgs {
    /// The name of the broker
    broker: String,
    /// The broker that gets all topics; without it, the other masters of the cluster
    #[arg(long, value_name = "BROKER", conflicts_with = "undo")]
    to: Option<String>,
    /// Open the broker again
    #[arg(long)]
    undo: bool,
    /// Keep the order of these topics, too
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', conflicts_with = "undo")]
    ordered: Vec<String>,
    /// Go on if the order of a topic cannot be kept
    #[arg(long)]
    accept_reordering: bool,
    #[command(flatten)]
    limits: DrainLimitArgs,
    #[command(flatten)]
    consent: ConfirmArgs,
}

// The options that `skua cluster scale` has, too.
#[derive(Debug, clap::Args)]
pub(super) struct DrainLimitArgs {
    /// Do not wait for these: group:NAME, topic:NAME, dead-letters, unread, delayed, timers,
    /// transactions, pops, users or grpc-clients
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    leave: Vec<IgnoredBacklog>,
    /// Stop with exit status 1 after this time, for example 30m
    #[arg(long, value_name = "TIME", value_parser = duration)]
    max_wait: Option<Duration>,
    #[command(flatten)]
    client_refresh: RouteRefreshArgs,
}

impl DrainLimitArgs {
    pub(crate) fn options(&self) -> DrainOptions {
        DrainOptions {
            client_refresh_ms: millis(self.client_refresh.duration()),
            leave: self.leave.clone(),
            limit_ms: self.max_wait.map(millis),
            ..DrainOptions::default()
        }
    }
}

/// Prints what a drain waits for, but not after each round.
pub(super) struct ProgressReporter<'a> {
    tool: &'a CliContext,
    last: Option<(Instant, DrainStatus)>,
}

impl<'a> ProgressReporter<'a> {
    pub(crate) fn new(tool: &'a CliContext) -> Self {
        Self { tool, last: None }
    }

    pub(crate) fn report(&mut self, name: &str, status: &DrainStatus) {
        let is_due = self.last.as_ref().is_none_or(|(at, shown)| {
            shown.stage != status.stage
                || at.elapsed() >= REPORT_INTERVALS[usize::from(shown == status)]
        });
        if is_due {
            let (now, stage) = (time::to_second(time::now()), status.stage.text());
            let title = format!("{now} {name}, {stage}, waits for:");
            self.tool.print(&value(name, status), &list(&title, &status.waits));
            self.last = Some((Instant::now(), status.clone()));
        }
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

pub fn run(given: &LeafCommand<DrainArgs>) -> ExitCode {
    given.run("cluster drain", drain)
}

async fn drain(tool: &CliContext, args: &DrainArgs) -> Result<(), AdminError> {
    tool.cluster.name_servers()?;
    let name = &*args.broker;
    let options = DrainOptions {
        broker: args.broker.clone(),
        to: args.to.clone(),
        is_undo: args.undo,
        ordered: args.ordered.clone(),
        accepts_reordering: args.accept_reordering,
        ..args.limits.options()
    };
    let mut drain = BrokerDrain::new(&tool.cluster, &options);
    let preview = drain.preview().await.map_err(AdminError::unchanged)?;
    let effect = notes(&preview)
        + &list("The drain waits for:", &preview.waits)
        + &list("It leaves behind:", &preview.left);
    let goes = args.consent.ask(
        tool,
        &effect,
        if preview.done { ConfirmationKind::Nothing } else { ConfirmationKind::Yes },
    )?;
    let goes_on = if goes {
        "You can interrupt this command. Repeat it to go on.\n"
    } else {
        "Nothing was changed.\n"
    };
    tool.print(&value(name, &preview), if preview.done { "" } else { goes_on });
    if !goes || preview.done {
        return Ok(());
    }

    let mut reporter = ProgressReporter::new(tool);
    let status = drain.run(|status| reporter.report(name, status)).await?;
    let end = if args.undo {
        format!("The drain is undone. {name} takes messages again.\n")
    } else {
        format!("{name} is drained and can be switched off.\n")
    };
    let text = notes(&status) + &list("These stay behind:", &status.left) + &end;
    tool.print(&value(name, &status), &text);
    Ok(())
}

fn notes(status: &DrainStatus) -> String {
    status.notes.iter().map(|note| one_line(note) + "\n").collect()
}

/// The waits of each kind.
fn by_kind(waits: &[DrainBlocker]) -> impl Iterator<Item = Vec<&DrainBlocker>> {
    let mut kinds = std::collections::BTreeMap::<BlockerKind, Vec<&DrainBlocker>>::new();
    waits.iter().for_each(|wait| kinds.entry(wait.kind).or_default().push(wait));
    kinds.into_values().map(|mut waits| {
        waits.sort_by_key(|wait| (!wait.needs_action, std::cmp::Reverse(wait.count)));
        waits
    })
}

fn list(title: &str, waits: &[DrainBlocker]) -> String {
    let mut text = if waits.is_empty() { String::new() } else { format!("{title}\n") };
    for waits in by_kind(waits) {
        for wait in waits.iter().take(REPORT_LINES_MAX) {
            let rest_ms = wait.last_due.map(|due| Millis(due).since(time::now()));
            let due = wait.last_due.zip(rest_ms.filter(|ms| *ms > 0)).map(|(due, ms)| {
                format!("; the last is due at {} (in {})", time::to_second(Millis(due)), span(ms))
            });
            let is_long = wait.needs_action || rest_ms.is_some_and(|ms| ms > 600_000);
            let way_out = wait.way_out().filter(|_| is_long).map(|it| format!(" (--leave {it})"));
            let line =
                String::from_iter([Some(wait.text.clone()), due, way_out].into_iter().flatten());
            text += &format!("  {}\n", one_line(&line));
        }
        if let Some(rest @ 1..) = waits.len().checked_sub(REPORT_LINES_MAX) {
            text += &format!("  {} of that kind\n", counted(rest as i64, "more item"));
        }
    }
    text
}

fn value(broker: &str, status: &DrainStatus) -> serde_json::Value {
    let items = |waits: &[DrainBlocker]| {
        let first = by_kind(waits).flat_map(|waits| waits.into_iter().take(JSON_ITEMS_MAX));
        let item = |wait: &DrainBlocker| {
            let mut item = json!(wait);
            item["leave"] = json!(wait.way_out().map(|it| it.to_string()));
            item
        };
        Vec::from_iter(first.map(item))
    };
    json!({
        "broker": broker,
        "stage": status.stage,
        "done": status.done,
        "waits": items(&status.waits),
        "waitCount": status.waits.len(),
        "left": items(&status.left),
        "leftCount": status.left.len(),
        "notes": status.notes,
    })
}
