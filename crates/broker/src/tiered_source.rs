//! The facts that the copy in the object store needs from its broker.

use std::sync::Arc;

use skua_protocol::body::TopicConfig;
use skua_protocol::json;
use skua_protocol::record::Record;
use skua_tiered::{TopicChange, UploadSource};

use crate::broker::Broker;
use crate::broker::deletion::{DELETION_QUEUE_ID, started_topics};
use crate::broker::expiry::ExpiryTracker;
use crate::broker::messages::reserve_ms;
use crate::table_change::MetadataRecord;
use crate::tables::METADATA_QUEUE_ID;

pub struct TieredSource(pub Arc<Broker>);

impl UploadSource for TieredSource {
    fn is_master(&self) -> bool {
        self.0.is_master()
    }

    fn needed_from(&self) -> u64 {
        let of_store = self.0.store.needed_from();
        ExpiryTracker::from(&*self.0)
            .first_waiting()
            .map_or(of_store, |first| first.min(of_store))
            .0
    }

    fn longest_reserve_ms(&self) -> i64 {
        self.0.tables.topics.after(None).filter_map(|topic| reserve_ms(&topic)).max().unwrap_or(0)
    }
}

/// The physical offset of the snapshot that a record of the tables names.
pub fn snapshot_position(record: &Record<'_>) -> Option<u64> {
    let change = json::from_trusted::<MetadataRecord>(record.body()).ok()?;
    let counts = record.queue_id() == METADATA_QUEUE_ID.0 as i32
        && change.at as i64 == record.queue_offset();
    change.snapshot.filter(|_| counts).map(|snapshot| snapshot.position)
}

/// The changes of topics in a record of the tables.
pub fn topic_changes(record: &Record<'_>) -> Vec<(String, TopicChange)> {
    if record.queue_id() == DELETION_QUEUE_ID.0 as i32 {
        return started_topics(record)
            .into_iter()
            .map(|it| (it, TopicChange::DeletionStarted))
            .collect();
    }
    // Most records have only offsets, and are not worth parsing.
    if record.queue_id() != METADATA_QUEUE_ID.0 as i32
        || memchr::memmem::find(record.body(), b"\"topics\"").is_none()
    {
        return Vec::new();
    }
    let change = json::from_trusted::<MetadataRecord>(record.body()).ok();
    let topics = change.filter(|it| it.at as i64 == record.queue_offset()).and_then(|it| it.topics);
    let entries = topics.into_iter().flat_map(|topics| topics.entries);
    let exists =
        |config: TopicConfig| TopicChange::Exists { has_batch_queues: config.has_batch_queues() };
    entries.map(|(topic, config)| (topic, config.map_or(TopicChange::Deleted, exists))).collect()
}
