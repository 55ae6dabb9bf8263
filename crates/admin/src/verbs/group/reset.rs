//! `skua group reset-offset`.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::json;
use skua_protocol::body::{BrokerData, ConsumeStats};
use skua_protocol::request::{GetConsumeStats, InvokeBrokerToResetOffset, UpdateConsumerOffset};
use skua_protocol::{Millis, ResponseCode};

use crate::client::consumer::Consumer;
use crate::client::route::Queue;
use crate::failure::Failure;
use crate::time;
use crate::verbs::survey::{GroupSummary, addr, require_masters};
use crate::verbs::table::{number, table};
use crate::verbs::{Consent, Needs, Tool, group, moment, plain};

/// The times by which a request names the ends of a queue.
const BEGINNING: Millis = Millis(0);
const END: Millis = Millis(-1);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The name of the consumer group
    group: String,
    /// beginning, end, or a time: 15m (ago), 10:00 (today), 2026-01-31T10:00
    #[arg(long, value_name = "POSITION", value_parser = position)]
    to: Millis,
    /// Only this topic; can be repeated [default: all topics of the group, without its retries]
    #[arg(short, long)]
    topic: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

fn position(text: &str) -> Result<Millis, String> {
    match text {
        "beginning" => Ok(BEGINNING),
        "end" => Ok(END),
        _ => match moment(text).map_err(|why| format!("not beginning or end, and {why}"))? {
            at if at > time::now() => Err(format!("{} is in the future", time::to_second(at))),
            at => Ok(at),
        },
    }
}

/// The effect on one topic at one broker.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Move {
    topic: String,
    broker: String,
    skipped: i64,
    delivered_again: i64,
    new_lag: i64,
    #[serde(skip)]
    addr: String,
    /// The new offset of each queue.
    #[serde(skip)]
    offsets: Vec<(i32, i64)>,
}

async fn plan(tool: &Tool, args: &Args, topic: &str, at: &BrokerData) -> Result<Move, Failure> {
    let header = GetConsumeStats {
        consumer_group: args.group.as_str().into(),
        topic: Some(topic.into()),
        topic_list: Some(topic.into()),
    };
    let stats: ConsumeStats = tool.cluster.broker(addr(at), &header).await?.json()?;
    let consumer = Consumer::new(&tool.cluster, topic, "*");
    let (broker, addr) = (at.broker_name.clone(), addr(at).to_owned());
    let mut plan = Move { topic: topic.to_owned(), broker, addr, ..Move::default() };
    for (at, of) in stats.offset_table {
        let queue = Queue { broker_name: at.broker_name, id: at.queue_id, addr: plan.addr.clone() };
        // Messages that have expired are neither skipped nor delivered.
        let first = consumer.min_offset(&queue).await?;
        let old = of.consumer_offset.min(of.broker_offset).max(first);
        let new = match args.to {
            END => of.broker_offset,
            time => consumer.offset_at(&queue, time).await?.max(first),
        };
        plan.skipped += (new - old).max(0);
        plan.delivered_again += (old - new).max(0);
        plan.new_lag += (of.broker_offset - new).max(0);
        plan.offsets.push((queue.id, new));
    }
    Ok(plan)
}

async fn apply(tool: &Tool, args: &Args, plan: &Move) -> Result<(), Failure> {
    let header = InvokeBrokerToResetOffset {
        group: args.group.as_str().into(),
        topic: plan.topic.as_str().into(),
        timestamp: args.to.0,
        is_force: true,
        queue_id: Some(-1),
        offset: Some(-1),
    };
    match tool.cluster.broker(&plan.addr, &header).await {
        // Without `useServerSideResetOffset`, a broker only passes a reset on to consumers.
        Err(failure) if failure.is_code(ResponseCode::ConsumerNotOnline) => {}
        // Such a broker says this if the group lacks an offset for a queue.
        Err(Failure::Refused { remark, .. }) if remark.starts_with("THe consumer group") => {}
        answer => return answer.map(drop),
    }
    for &(queue_id, commit_offset) in &plan.offsets {
        let (consumer_group, topic) = (header.group.clone(), header.topic.clone());
        let commit = UpdateConsumerOffset { consumer_group, topic, queue_id, commit_offset };
        tool.cluster.broker(&plan.addr, &commit).await?;
    }
    Ok(())
}

pub(super) async fn run(tool: &Tool, brokers: &[BrokerData], args: &Args) -> Result<(), Failure> {
    let group = &args.group;
    tool.group_config(brokers, group).await?;
    let mut topics: BTreeSet<String> = args.topic.iter().cloned().collect();
    if topics.is_empty() {
        topics = GroupSummary::of(group, &group::progress(tool, brokers, group).await).topics;
    }
    tool.require_complete()?;
    if topics.is_empty() {
        return Err(Failure::other(format!("group {group} has no offsets yet; name a --topic")));
    }
    let mut moves = Vec::new();
    for topic in &topics {
        let brokers = tool.route(topic).await?.broker_datas;
        require_masters(&brokers)?;
        for broker in &brokers {
            moves.push(plan(tool, args, topic, broker).await?);
        }
    }
    let to = match args.to {
        BEGINNING => "the beginning".to_owned(),
        END => "the end".to_owned(),
        at => time::to_second(at),
    };
    let rows = moves.iter().map(|of| {
        let [skipped, again, lag] = [of.skipped, of.delivered_again, of.new_lag].map(number);
        [of.topic.clone(), of.broker.clone(), skipped, again, lag]
    });
    let rows = table(["TOPIC", "BROKER", ">SKIPPED", ">DELIVERED AGAIN", ">NEW LAG"], rows);
    let effect = format!("Group {group} will move to {to}.\n{rows}");
    let goes = args.consent.ask(tool, &effect, Needs::Yes)?;
    for (done, plan) in moves.iter().enumerate().filter(|_| goes) {
        apply(tool, args, plan).await.map_err(|failure| {
            let (all, cause) = (moves.len(), plain(&failure));
            Failure::other(format!("only the first {done} of {all} rows were done: {cause}"))
        })?;
    }
    let plan = json!({"group": group, "moves": moves});
    tool.print_change(plan, goes, &format!("Moved group {group} to {to}."));
    Ok(())
}
