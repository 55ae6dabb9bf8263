//! `skua group reset-offset`.

use std::collections::BTreeSet;

use serde_json::json;
use skua_cluster::client::consumer::StartPosition;
use skua_cluster::failure::AdminError;
use skua_cluster::offsets::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, OffsetReset};
use skua_cluster::survey::{SnapshotCollector, SnapshotScope};
use skua_cluster::table::{number, table};
use skua_cluster::time;
use skua_protocol::Millis;
use skua_protocol::body::BrokerData;

use crate::verbs::{CliContext, ConfirmArgs, ConfirmationKind, arguments, group};

#[derive(Debug, clap::Args)]
pub struct ResetOffsetsArgs {
    /// The name of the consumer group
    group: String,
    /// beginning, end, or a time: 15m (ago), 10:00 (today), 2026-01-31T10:00
    #[arg(long, value_name = "POSITION", value_parser = position)]
    to: Millis,
    /// Only this topic; can be repeated [default: all topics of the group, without its retries]
    #[arg(short, long)]
    topic: Vec<String>,
    #[command(flatten)]
    consent: ConfirmArgs,
}

fn position(text: &str) -> Result<Millis, String> {
    match arguments::position(text)? {
        StartPosition::Beginning => Ok(EARLIEST_TIMESTAMP),
        StartPosition::End => Ok(LATEST_TIMESTAMP),
        StartPosition::Time(at) if at > time::now() => {
            Err(format!("{} is in the future", time::to_second(at)))
        }
        StartPosition::Time(at) => Ok(at),
        StartPosition::Offset(_) => {
            Err("not beginning, end or a time. `skua group skip` takes an offset".to_owned())
        }
    }
}

pub(super) async fn run(
    tool: &CliContext,
    brokers: &[BrokerData],
    args: &ResetOffsetsArgs,
) -> Result<(), AdminError> {
    let group = &args.group;
    tool.group_config(brokers, group).await?;
    let mut topics: BTreeSet<String> = args.topic.iter().cloned().collect();
    if topics.is_empty() {
        let snapshot =
            tool.survey(&mut SnapshotCollector::default(), SnapshotScope::Group(group)).await?;
        topics.extend(snapshot.groups.values().flat_map(group::topics).map(str::to_owned));
    }
    tool.require_complete()?;
    if topics.is_empty() {
        return Err(AdminError::other(format!("group {group} has no offsets yet; name a --topic")));
    }
    let reset = OffsetReset { cluster: &tool.cluster, group, to: args.to };
    let mut moves = Vec::new();
    for topic in &topics {
        moves.extend(reset.plan(topic, &tool.route(topic).await?).await?);
    }
    let to = match args.to {
        EARLIEST_TIMESTAMP => "the beginning".to_owned(),
        LATEST_TIMESTAMP => "the end".to_owned(),
        at => time::to_second(at),
    };
    let rows = moves.iter().map(|of| {
        let [skipped, again, lag] = [of.skipped, of.delivered_again, of.new_lag].map(number);
        [of.topic.clone(), of.broker.clone(), skipped, again, lag]
    });
    let rows = table(["TOPIC", "BROKER", ">SKIPPED", ">DELIVERED AGAIN", ">NEW LAG"], rows);
    let effect = format!("Group {group} will move to {to}.\n{rows}");
    let goes = args.consent.ask(tool, &effect, ConfirmationKind::Yes)?;
    for (done, plan) in moves.iter().enumerate().filter(|_| goes) {
        reset.apply(plan).await.map_err(|failure| {
            let (all, cause) = (moves.len(), failure.plain());
            AdminError::other(format!("only the first {done} of {all} rows were done: {cause}"))
        })?;
    }
    let plan = json!({"group": group, "moves": moves});
    tool.print_change(plan, goes, &format!("Moved group {group} to {to}."));
    Ok(())
}
