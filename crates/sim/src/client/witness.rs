//! Clients that ask each broker directly, whatever the route says.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use skua_protocol::body::{LockBatch, LockBatchResponse, MessageQueue};
use skua_protocol::request::{LockBatchMq, SendMessage, SendMessageV2};
use skua_protocol::{Command, json};

use super::Client;
use crate::history::EventKind;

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
            let brokers = granting.iter().map(ToString::to_string).collect();
            client.history.note(EventKind::LockShared { brokers });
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

/// Sends to all brokers in turn, and returns when one of them has acknowledged a message.
pub(crate) async fn until_served(client: &Client, brokers: &[SocketAddr]) {
    let header = SendMessage {
        producer_group: "probes".into(),
        topic: PROBE_TOPIC.into(),
        default_topic: "TBW102".into(),
        default_topic_queue_nums: 1,
        born_timestamp: client.world.now().0,
        ..SendMessage::default()
    };
    let request = Command::request(&SendMessageV2::from(header)).with_body("probe");
    for broker in brokers.iter().cycle() {
        let answer = client.link.call_at(*broker, request.clone(), TIMEOUT_MS / 2).await;
        if answer.is_ok_and(|answer| answer.code == 0) {
            return;
        }
        client.world.sleep(20).await;
    }
}
