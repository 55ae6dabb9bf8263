//! Clients that ask each broker directly, whatever the route says.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;

use skua_checker::{Anomaly, EventKind};
use skua_protocol::body::{LockBatch, LockBatchResponse, MessageQueue};
use skua_protocol::request::{LockBatchMq, SendMessage, SendMessageV2};
use skua_protocol::{Command, json};

use super::Client;
use crate::cluster::Cluster;
use crate::scenario::message;

/// A short time limit, so that a silent broker does not delay the questions to the others.
const TIMEOUT_MS: i64 = 300;
/// The topic of [`until_served`]. Nobody consumes it.
pub(crate) const PROBE_TOPIC: &str = "Probe";

/// Asks each broker for the lock of one queue, each for another client, until `stops` is true. Every
/// round has a new queue.
///
/// An election may undo a lock, so two brokers can grant it one after the other. But if both renew
/// it afterwards, they are masters at the same time.
pub(crate) async fn ask_for_locks(
    client: Rc<Client>,
    brokers: impl Fn() -> Vec<SocketAddr>,
    stops: Rc<Cell<bool>>,
) {
    for queue_id in (0..).take_while(|_| !stops.get()) {
        client.world.sleep(client.world.between(500, 3000)).await;
        let mut granting = brokers();
        for _ in 0..3 {
            let mut again = Vec::new();
            for broker in granting {
                if grants(&client, broker, queue_id).await {
                    again.push(broker);
                }
            }
            granting = if again.len() > 1 { again } else { Vec::new() };
        }
        if !granting.is_empty() {
            client.history.report(Anomaly::TwoMasters, format!("{granting:?} grant the same lock"));
        }
    }
}

async fn grants(client: &Client, broker: SocketAddr, queue_id: i32) -> bool {
    let queue =
        MessageQueue { broker_name: "broker-a".into(), queue_id, topic: PROBE_TOPIC.into() };
    let asked = LockBatch {
        client_id: format!("witness at {broker}"),
        consumer_group: "GWitness".into(),
        mq_set: [queue].into(),
        only_this_broker: true,
    };
    let request = Command::request(&LockBatchMq {}).with_body(json::to_vec(&asked));
    let Ok(answer) = client.link.call_at(broker, request, TIMEOUT_MS).await else { return false };
    json::from_slice::<LockBatchResponse>(&answer.body).is_ok_and(|got| !got.locked.is_empty())
}

/// Sends to each broker in turn. Brokers that store messages in each of three rounds are masters at the
/// same time.
pub(crate) async fn send_to_each(cluster: Rc<Cluster>) {
    let client = Client::new(&cluster.route);
    while !cluster.sending_ends.get() {
        client.world.sleep(client.world.between(500, 3000)).await;
        cluster.numbers.until_resumed(&client.world).await;
        let mut rounds = 0;
        while rounds < 3 && count_storing_brokers(&client, &cluster).await > 1 {
            rounds += 1;
        }
        if rounds == 3 {
            client.history.report(Anomaly::TwoMasters, "two brokers acknowledge sends");
        }
    }
}

async fn count_storing_brokers(client: &Client, cluster: &Cluster) -> usize {
    let mut hosts = BTreeSet::new();
    for broker in cluster.broker_addrs() {
        let answer =
            client.link.call_at(broker, message(PROBE_TOPIC, 0, "probe", ""), TIMEOUT_MS).await;
        // A slave may forward the send, but the id begins with the address of the store.
        let answer = answer.ok().filter(|answer| answer.code == 0);
        hosts.extend(answer.and_then(|it| Some(it.fields.get("msgId")?.get(..8)?.to_owned())));
    }
    hosts.len()
}

/// Records each time in which no broker acknowledges a send.
pub(crate) async fn measure_outages(cluster: Rc<Cluster>) {
    /// The time for one attempt at each broker.
    const ROUND_MS: i64 = 1000;
    let client = Client::new(&cluster.route);
    while !cluster.sending_ends.get() {
        cluster.numbers.until_resumed(&client.world).await;
        let since = client.history.now() + ROUND_MS;
        until_served(&client, &cluster).await;
        if client.history.now() > since {
            client.history.note(EventKind::Outage { since });
        }
        client.world.sleep(ROUND_MS).await;
    }
}

/// Sends to all brokers in turn, and returns when one of them has acknowledged a message.
pub(crate) async fn until_served(client: &Client, cluster: &Cluster) {
    let header = SendMessage {
        producer_group: "probes".into(),
        topic: PROBE_TOPIC.into(),
        default_topic: "TBW102".into(),
        default_topic_queue_nums: 1,
        born_timestamp: client.world.now().0,
        ..SendMessage::default()
    };
    let request = Command::request(&SendMessageV2::from(header)).with_body("probe");
    for nth in 0.. {
        let brokers = cluster.broker_addrs();
        let answer = client
            .link
            .call_at(brokers[nth % brokers.len()], request.clone(), TIMEOUT_MS / 2)
            .await;
        if answer.is_ok_and(|answer| answer.code == 0) {
            return;
        }
        client.world.sleep(100).await;
    }
}
