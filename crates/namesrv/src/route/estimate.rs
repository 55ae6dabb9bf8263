//! Estimates of the memory for each part of the table, with the spare room of its collections.

use skua_protocol::body::TopicQueueMappingInfo;

use super::{Broker, BrokerReplica, QueueDataRow};
use crate::memory::text_bytes;

/// A row, and its entry in the broker's list of topics.
pub(crate) const ROW_OVERHEAD_BYTES: usize = 96;
/// A topic without its name and its rows.
const TOPIC_OVERHEAD_BYTES: usize = 192;
/// A broker name without its texts. The map of its members has room for eleven.
const BROKER_OVERHEAD_BYTES: usize = 2048;
const MEMBER_OVERHEAD_BYTES: usize = 384;
/// A string in a list, without its text.
pub(crate) const STRING_OVERHEAD_BYTES: usize = 48;
const MAPPING_OVERHEAD_BYTES: usize = 320;
const MAPPED_QUEUE_BYTES: usize = 32;
/// An entry of the cache without its name and its route.
pub(crate) const CACHE_ENTRY_OVERHEAD_BYTES: usize = 192;

pub(crate) fn of_topic(name: &str) -> usize {
    TOPIC_OVERHEAD_BYTES + text_bytes(name)
}

/// A broker name without its members and rows.
pub(crate) fn of_broker(name: &str, cluster: &str, zone: Option<&str>) -> usize {
    BROKER_OVERHEAD_BYTES + text_bytes(name) + text_bytes(cluster) + zone.map_or(0, text_bytes)
}

pub(crate) fn of_member(addr: &str, ha_addr: &str, filter_servers: &[String]) -> usize {
    let servers: usize =
        filter_servers.iter().map(|server| STRING_OVERHEAD_BYTES + text_bytes(server)).sum();
    MEMBER_OVERHEAD_BYTES + text_bytes(addr) + text_bytes(ha_addr) + servers
}

pub(crate) fn of_mapping(mapping: &TopicQueueMappingInfo) -> usize {
    let texts = [&*mapping.bname, &*mapping.topic, mapping.scope.as_deref().unwrap_or_default()];
    MAPPING_OVERHEAD_BYTES
        + texts.map(text_bytes).iter().sum::<usize>()
        + MAPPED_QUEUE_BYTES * mapping.curr_id_map.len()
}

/// Returns true if a hash table has more spare room than the estimates include.
pub(crate) fn is_sparse(len: usize, capacity: usize) -> bool {
    capacity > 3 * len
}

impl QueueDataRow {
    pub(super) fn bytes(&self) -> usize {
        ROW_OVERHEAD_BYTES + self.mapping.as_deref().map_or(0, of_mapping)
    }
}

impl Broker {
    /// Its members, and the displaced ones.
    pub(super) fn all_members(&self) -> impl Iterator<Item = &BrokerReplica> {
        self.members.values().chain(self.displaced.iter().map(|(_, member)| member))
    }

    /// This broker with its members, but without its rows.
    pub(super) fn bytes(&self, name: &str) -> usize {
        let members: usize = self.all_members().map(|member| member.bytes).sum();
        of_broker(name, &self.cluster, self.zone_name.as_deref()) + members
    }
}
