//! Clients that only look: at the queues of each replica, at offsets, and at the sync-state set.

use std::collections::BTreeSet;
use std::rc::Rc;

use serde_json::Value;
use skua_checker::{EventKind, MessageId, Position};
use skua_protocol::record::Message;
use skua_protocol::{RequestCode, ResponseCode, json};

use super::{Client, TIMEOUT_MS, tenant};
use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::plan::{ConsumeMode, Feature};
use crate::scenario::{pull, request};

const SYNC_STATE_POLL_MS: i64 = 500;

/// Reads a queue at one broker from `position` to its end, and moves `position` there. Returns the
/// messages and the time of the last request; `None` after an error.
async fn read_queue(
    client: &Client,
    machine: &Machine,
    topic: &str,
    position: &mut Position,
) -> Option<(Vec<MessageId>, i64)> {
    let mut all = Vec::new();
    loop {
        let (asked, sent) =
            (pull(topic, position.queue, position.offset as usize), client.history.now());
        let answer = client.link.call_at(machine.addr(), asked, TIMEOUT_MS).await.ok()?;
        let next = match ResponseCode::from_i32(answer.code)? {
            ResponseCode::PullNotFound | ResponseCode::TopicNotExist => return Some((all, sent)),
            _ => answer.fields.get("nextBeginOffset")?.parse().ok()?,
        };
        let messages = Message::decode_all(&answer.body).ok()?;
        let messages = Vec::from_iter(messages.iter().filter_map(|message| {
            Some((
                client.identify(&message.body)?,
                Position { offset: message.queue_offset, ..*position },
            ))
        }));
        all.extend(messages.iter().map(|(id, _)| *id));
        client.history.note(EventKind::Read { machine: machine.name.clone(), messages });
        if std::mem::replace(&mut position.offset, next) >= next {
            return None;
        }
    }
}

/// Reads all queues at all brokers. Returns an [`EventKind::FinalRead`] for each topic; `None` if a
/// master has failed to answer.
pub(crate) async fn read_all(cluster: Rc<Cluster>) -> Option<Vec<EventKind>> {
    let mut reads = Vec::new();
    let master = cluster.master()?;
    let mut topics = cluster.plan.topics.clone();
    // No group protects the tenant's messages from expiry.
    if cluster.plan.has(Feature::Tenant) && !cluster.plan.has(Feature::FilesExpire) {
        topics.extend(tenant::CHECKED_TOPICS.map(|topic| (topic.to_owned(), 1)));
    }
    for (topic, queues) in &topics {
        let mut messages = Vec::new();
        for machine in cluster.servers.brokers() {
            for queue in 0..*queues {
                let mut position =
                    Position { replica_set: machine.replica_set(), queue, offset: 0 };
                let read = read_queue(&cluster.tools, &machine, topic, &mut position).await;
                if cluster.replicas().is_empty() || Rc::ptr_eq(&machine, &master) {
                    messages.extend(read?.0);
                }
            }
        }
        if cluster.plan.has(Feature::FilesExpire) {
            messages.extend(
                &finished_by_all_groups(&cluster, topic) - &BTreeSet::from_iter(messages.clone()),
            );
        }
        reads.push(EventKind::FinalRead { topic: topic.clone(), messages });
    }
    Some(reads)
}

/// These messages may have expired, so they count as present.
fn finished_by_all_groups(cluster: &Cluster, topic: &str) -> BTreeSet<MessageId> {
    let (events, mut sent, mut finished) =
        (cluster.history().events(), BTreeSet::new(), BTreeSet::new());
    for event in events.iter() {
        match &event.what {
            EventKind::Sends { message, topic: own, .. } if own == topic => {
                _ = sent.insert(*message)
            }
            EventKind::Consumed { message, group } | EventKind::SentBack { message, group, .. } => {
                _ = finished.insert((*message, group))
            }
            _ => {}
        }
    }
    sent.retain(|id| {
        cluster.plan.groups.iter().all(|group| finished.contains(&(*id, &group.name)))
    });
    sent
}

/// Reads the ends of random queues at random brokers, and the offsets of groups there.
pub(crate) async fn audit(cluster: Rc<Cluster>) {
    let (world, client) = (cluster.world(), Client::new(&cluster.route));
    let mut offset = 0;
    while !cluster.sending_ends.get() {
        world.pause(world.between(100, 2000.max(cluster.plan.pause_ms))).await;
        let (machine, (topic, queues)) =
            (world.pick(&cluster.servers.brokers()), world.pick(&cluster.plan.topics));
        let queue = world.below(queues as u64) as i32;
        let mut position = Position { replica_set: machine.replica_set(), queue, offset };
        let was_master = cluster.is_only_master(&machine);
        let read = read_queue(&client, &machine, &topic, &mut position).await;
        offset = (position.offset - 10).max(0);
        if let Some((_, sent)) = read.filter(|_| was_master && cluster.is_only_master(&machine)) {
            client.history.note(EventKind::EndOfQueue { topic: topic.clone(), position, sent });
        }

        let group = world.pick(&cluster.plan.groups);
        if !matches!(group.mode, ConsumeMode::Push | ConsumeMode::Pull) {
            continue;
        }
        let (group, sent) = (group.name, client.history.now());
        let fields =
            format!("consumerGroup={group} topic={topic} queueId={queue} setZeroIfNotFound=false");
        let (asked, at_slave) =
            (request(RequestCode::QueryConsumerOffset, &fields), client.has_route_to_slave());
        let answer =
            client.link.call(asked, TIMEOUT_MS).await.ok().filter(|answer| answer.code == 0);
        if let Some(offset) = answer.and_then(|it| it.fields.get("offset")?.parse().ok()) {
            client.history.note(EventKind::OffsetRead {
                group,
                queue: (topic, queue),
                offset,
                sent,
                at_slave,
            });
        }
    }
}

/// Records each change of the sync-state set, because the guarantees depend on it.
pub(crate) async fn watch_sync_state_set(cluster: Rc<Cluster>) {
    let (client, mut last) = (Client::new(&cluster.route), Vec::new());
    let asked = request(RequestCode::ControllerGetSyncStateData, "").with_body(r#"["broker-a"]"#);
    let controllers = &cluster.servers.controllers;
    let mut nth = 0;
    // In a drain, faults go on after the producers have left.
    let have_faults_ended =
        || client.history.events().iter().rev().any(|event| event.what == EventKind::FaultsEnd);
    while !(cluster.sending_ends.get() && have_faults_ended()) {
        // A set can last for only a few milliseconds.
        let decided = client.history.controller_decided.notified();
        cluster.world().within(SYNC_STATE_POLL_MS, decided).await;
        let answer =
            client.link.call_at(controllers[nth].addr(), asked.clone(), SYNC_STATE_POLL_MS).await;
        let table = answer.ok().and_then(|it| json::from_trusted::<Value>(&it.body).ok());
        nth = (nth + usize::from(table.is_none())) % controllers.len();
        // Without an answer the set counts as empty, so the checker relies on no replica.
        let in_sync = table.unwrap_or_default()["replicasInfoTable"]["broker-a"]["inSyncReplicas"]
            .to_string();
        let members = cluster
            .servers
            .brokers()
            .into_iter()
            .filter(|it| in_sync.contains(&it.addr().to_string()));
        let machines = Vec::from_iter(members.map(|machine| machine.name.clone()));
        if machines != last {
            last.clone_from(&machines);
            client.history.note(EventKind::SyncStateSet { machines });
        }
    }
}
