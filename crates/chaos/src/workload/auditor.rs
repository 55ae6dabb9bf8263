//! Clients that ask each broker directly, whatever the route says.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use skua_checker::{EventKind, MessageId, Position};
use skua_protocol::ResponseCode;

use super::{
    PROBE_TOPIC, QUEUES, Queue, READER_GROUP, TENANT, TOPIC, Workload, decode_messages,
    pull_request, send_request,
};
use crate::client::{Client, number, refusal};
use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::plan::Profile;

/// The longest time from one probe of a broker to the next one.
const PROBE_ROUND_MS: i64 = 1500;

/// Reads the newest messages at each replica again and again.
pub(super) fn start(cluster: &'static Cluster, replica_set: usize) {
    // Only a broker without replicas is master for certain. The check also needs a dispatch within a second.
    let checks_ends = cluster.plan.replicas == 1 && cluster.plan.profile == Profile::Long;
    for machine in cluster.replicas(replica_set) {
        let (mut client, mut offsets) = (cluster.client(TENANT), [0; QUEUES as usize]);
        cluster.repeat(500, move |random| {
            let (queue, sent) = (Queue::random(replica_set, random), cluster.history.now());
            let offset = &mut offsets[queue.id as usize];
            // The messages before the end are read twice, because a failure may have replaced them.
            *offset = (*offset - 2).max(0);
            if read_queue(cluster, &mut client, machine, queue, offset).is_ok() && checks_ends {
                let (topic, position) = (TOPIC.to_owned(), queue.at(*offset));
                cluster.history.record(EventKind::EndOfQueue { topic, position, sent });
            }
        });
    }
}

/// Reads a queue at one broker from `offset` to its end, and moves `offset` there.
fn read_queue(
    cluster: &Cluster,
    client: &mut Client,
    machine: &Machine,
    queue: Queue,
    offset: &mut i64,
) -> Result<Vec<(MessageId, Position)>, String> {
    let mut all = Vec::new();
    loop {
        let answer =
            client.call(machine.addr(), pull_request(READER_GROUP, TOPIC, queue.id, *offset, 0))?;
        // At the end of a queue, the slave of a pair sends its client back to the master.
        let is_sent_back = answer.code == ResponseCode::PullRetryImmediately as i32
            && number(&answer, "maxOffset") == Some(*offset);
        if is_sent_back || answer.code == ResponseCode::PullNotFound as i32 {
            return Ok(all);
        }
        *offset = number(&answer, "nextBeginOffset").unwrap_or(*offset);
        if answer.code != 0 {
            return Err(format!("{} cannot be read: {}", machine.name, refusal(&answer)));
        }
        let messages = decode_messages(cluster, &answer).into_iter();
        let messages =
            Vec::from_iter(messages.map(|(id, record)| (id, queue.at(record.queue_offset))));
        all.extend(&messages);
        cluster.history.record(EventKind::Read { machine: machine.name.clone(), messages });
    }
}

/// Reads all queues at all brokers. Fails if a queue has a gap, or if replicas differ.
pub(crate) fn read_all(cluster: &Cluster) -> Result<EventKind, String> {
    let (mut client, mut messages) = (cluster.client(TENANT), Vec::new());
    for queue in cluster.replica_sets().flat_map(Queue::all) {
        let read = |machine| read_queue(cluster, &mut client, machine, queue, &mut 0);
        let copies: Vec<_> =
            cluster.replicas(queue.replica_set).into_iter().map(read).collect::<Result<_, _>>()?;
        if copies.iter().any(|copy| *copy != copies[0]) {
            let ends = Vec::from_iter(copies.iter().map(|copy| copy.last()));
            return Err(format!("the replicas of a queue differ, and end with {ends:?}"));
        }
        for (offset, &(message, position)) in (0..).zip(&copies[0]) {
            if position.offset != offset {
                return Err(format!("a queue has a gap before {position:?}"));
            }
            messages.push(message);
        }
    }
    Ok(EventKind::FinalRead { topic: TOPIC.to_owned(), messages })
}

/// Records each time in which no broker acknowledges a send.
pub(super) fn measure_outages(workload: &'static Workload) {
    let (cluster, history) = (workload.cluster, workload.cluster.history);
    let last_success = Arc::new(AtomicI64::new(history.now()));
    for machine in cluster.brokers() {
        let (mut client, last_success) = (cluster.client(TENANT), last_success.clone());
        client.timeout = Duration::from_secs(1);
        workload.repeat_writing(300, move |_| {
            if client
                .call_ok(machine.addr(), send_request(PROBE_TOPIC, 1, 0, "", "probe".to_owned()))
                .is_ok()
            {
                let since =
                    last_success.fetch_max(history.now(), Ordering::Relaxed) + PROBE_ROUND_MS;
                if history.now() > since {
                    history.record(EventKind::Outage { since });
                }
            }
        });
    }
}
