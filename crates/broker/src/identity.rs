//! The broker's names and addresses, and the message ids that are made from them.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU16, Ordering};

use skua_protocol::Millis;
use skua_protocol::body::MessageQueue;
use skua_protocol::message_id::{MessageId, UniqueIdSource};

pub(crate) struct BrokerIdentity {
    pub name: String,
    pub cluster_name: String,
    /// `brokerIP1`, the broker's name in remarks.
    pub ip: String,
    /// The address for clients, as name servers give it: `host:port`.
    pub address: String,
    /// The address for clients, as in message ids.
    pub store_host: SocketAddr,
    /// The address for slaves.
    pub ha_server_addr: String,
    pub region: String,
    pub unique_ids: UniqueIdSource,
    pub unique_counter: AtomicU16,
}

impl BrokerIdentity {
    /// A queue of this broker, as clients name it.
    pub(crate) fn queue(&self, topic: &str, queue_id: i32) -> MessageQueue {
        MessageQueue { broker_name: self.name.clone(), queue_id, topic: topic.to_owned() }
    }

    /// An id for a message whose sender gave none. Like Java, this counts from the start of the
    /// month, so that mqadmin can tell the day. The month is that of UTC.
    pub(crate) fn unique_id(&self, now: Millis) -> MessageId {
        let counter = self.unique_counter.fetch_add(1, Ordering::Relaxed);
        self.unique_ids.id(since_month_start(now), counter)
    }
}

/// Milliseconds since the start of the month, in UTC. A `u32` holds 31 days.
pub(crate) fn since_month_start(now: Millis) -> u32 {
    const DAY_MS: i64 = 24 * 60 * 60 * 1000;
    (i64::from(now.utc().day() - 1) * DAY_MS + now.0.rem_euclid(DAY_MS)) as u32
}
