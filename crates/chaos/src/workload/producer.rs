//! Producers of plain messages, delayed messages, timers and transactions.

use serde_json::json;
use skua_checker::{EventKind, MessageId, MessageKind, SendOutcome};
use skua_protocol::record::FLAG_TRANSACTION_PREPARED;
use skua_protocol::request::{
    CheckTransactionState, EndTransaction, TRANSACTION_COMMIT, TRANSACTION_ROLLBACK,
};
use skua_protocol::{Command, RequestCode};
use skua_seeds::Random;

use super::{
    LARGE_BODY_LEN, PRODUCER_GROUP, Queue, TENANT, TOPIC, Workload, body_of, send_request,
};
use crate::client::{Client, number, refusal, request};
use crate::plan::{Feature, Profile};
use crate::system::lock;

const PRODUCERS: usize = 2;
/// The time of the first delay level.
const DELAY_MS: i64 = 1000;

pub(super) fn start(workload: &'static Workload, replica_set: usize) {
    let (cluster, plan) = (workload.cluster, &workload.cluster.plan);
    let mut kinds = vec![MessageKind::Plain; 4];
    if plan.has(Feature::Delays) {
        kinds.extend([MessageKind::Delayed(DELAY_MS), MessageKind::Timer(2500)]);
    }
    if plan.has(Feature::Transactions) {
        kinds.extend([MessageKind::Transaction; 2]);
        let mut client = cluster.client(TENANT);
        cluster.repeat(500, move |_| answer_checks(workload, &mut client, replica_set));
    }
    let pause_ms = if plan.profile == Profile::Long { 100 } else { 250 };
    for _ in 0..PRODUCERS {
        let (mut client, kinds) = (cluster.client(TENANT), kinds.clone());
        workload.repeat_writing(pause_ms, move |random| {
            let burst = if random.one_in(16) { 10 } else { 1 };
            for _ in 0..burst {
                let (queue, kind) = (Queue::random(replica_set, random), *random.pick(&kinds));
                if !send(workload, &mut client, queue, kind, random) {
                    break;
                }
            }
        });
    }
}

fn unique_id(message: MessageId) -> String {
    format!("{:032X}", message.0)
}

/// Returns true if the message is acknowledged.
fn send(
    workload: &Workload,
    client: &mut Client,
    queue: Queue,
    kind: MessageKind,
    random: &mut Random,
) -> bool {
    let (cluster, history) = (workload.cluster, workload.cluster.history);
    let message = workload.begin_send(Some(queue.key()), kind);
    let (sys_flag, properties) = match kind {
        MessageKind::Plain => (0, String::new()),
        MessageKind::Delayed(_) => (0, "DELAY:1".to_owned()),
        MessageKind::Timer(ms) => (0, format!("TIMER_DELAY_MS:{ms}")),
        MessageKind::Transaction => {
            (FLAG_TRANSACTION_PREPARED, format!("TRAN_MSG:true PGROUP:{PRODUCER_GROUP}"))
        }
    };
    let properties = format!("UNIQ_KEY:{} KEYS:{message} {properties}", unique_id(message));
    let is_large = cluster.plan.has(Feature::SmallMemory) && random.one_in(40);
    let repeats_max =
        if is_large { LARGE_BODY_LEN as u64 / 14 } else { *random.pick(&[10, 100, 1000]) };
    let body = body_of(message, 1 + random.below(repeats_max) as usize);
    let master = cluster.master(queue.replica_set).addr();
    let (outcome, why) = match client
        .call(master, send_request(TOPIC, queue.id, sys_flag, &properties, body))
    {
        Ok(answer) if answer.code == 0 => {
            let offset = number(&answer, "queueOffset").expect("an acknowledgement has an offset");
            let position = (kind == MessageKind::Plain).then(|| queue.at(offset));
            history.record(EventKind::Acknowledged { message, position });
            if kind == MessageKind::Transaction {
                let commits = !random.one_in(4);
                decide(workload, message, commits);
                // An offset id ends with the physical offset.
                let physical = answer
                    .fields
                    .get("msgId")
                    .and_then(|id| i64::from_str_radix(id.get(16..)?, 16).ok());
                // Sometimes the broker must ask for the result.
                if !random.one_in(4) {
                    let end =
                        end_transaction(message, commits, offset, physical.expect("an offset id"));
                    let _ = client.call(master, Command::request(&end).one_way());
                }
            }
            return true;
        }
        Ok(answer) => (SendOutcome::of_code(answer.code), refusal(&answer)),
        Err(why) => (SendOutcome::Unknown, why),
    };
    history.record(EventKind::NotAcknowledged { message, outcome, why });
    if kind == MessageKind::Transaction {
        decide(workload, message, false);
    }
    false
}

fn decide(workload: &Workload, message: MessageId, commits: bool) {
    workload.cluster.history.record(EventKind::Decided { message, commits });
    lock(&workload.decisions).insert(message, commits);
}

fn end_transaction(
    message: MessageId,
    commits: bool,
    queue_offset: i64,
    physical_offset: i64,
) -> EndTransaction {
    EndTransaction {
        topic: Some(TOPIC.into()),
        producer_group: PRODUCER_GROUP.into(),
        tran_state_table_offset: queue_offset,
        commit_log_offset: physical_offset,
        commit_or_rollback: if commits { TRANSACTION_COMMIT } else { TRANSACTION_ROLLBACK },
        from_transaction_check: Some(false),
        msg_id: Some(unique_id(message).into()),
        transaction_id: Some(unique_id(message).into()),
    }
}

/// Sends a heartbeat, and answers the questions about transactions that have come since the last one.
fn answer_checks(workload: &Workload, client: &mut Client, replica_set: usize) {
    let master = workload.cluster.master(replica_set).addr();
    let heartbeat =
        json!({ "clientID": "producer", "producerDataSet": [{ "groupName": PRODUCER_GROUP }] });
    let _ =
        client.call(master, request(RequestCode::HeartBeat, "").with_body(heartbeat.to_string()));
    let answer = |notice: &Command| {
        let asked = notice.header::<CheckTransactionState>().ok()?;
        let message = MessageId(u32::from_str_radix(asked.msg_id.as_deref()?, 16).ok()?);
        let commits = *lock(&workload.decisions).get(&message)?;
        let end = end_transaction(
            message,
            commits,
            asked.tran_state_table_offset,
            asked.commit_log_offset,
        );
        Some(Command::request(&EndTransaction { from_transaction_check: Some(true), ..end }))
    };
    for end in std::mem::take(&mut client.notices).iter().filter_map(answer) {
        if client.call(master, end.one_way()).is_err() {
            return;
        }
    }
}
