//! Tools use these methods to read a broker that they have restored into a scratch folder. It has no ports.

use std::ops::Range;

use bytes::Bytes;
use skua_protocol::QueueId;
use skua_protocol::blocking::block_in_place;
use skua_protocol::body::TopicConfig;
use skua_store::{ExtraFilters, ReadLimits, ReadStatus};
use skua_tiered::PendingRead;

use super::Broker;
use super::messages::MessageReader;
use crate::request::fetching::until_fetched;

/// The most messages of one read.
const MESSAGES_PER_READ: u32 = 32;

impl Broker {
    /// The queue offsets of the messages that consumers can get. Waits for the disk.
    pub async fn readable_offsets(
        &self,
        topic: &str,
        queue: QueueId,
    ) -> Result<Range<u64>, String> {
        let end = self.store.max_offset(topic, queue).map_or(0, |end| end.0);
        let start = self.fetched(|| MessageReader::from(self).min_offset(topic, queue)).await?;
        Ok(start..end)
    }

    /// Reads some records as a consumer would, and returns them with the queue offset after them. Waits for the
    /// disk.
    pub async fn read_records(
        &self,
        topic: &str,
        queue: QueueId,
        offset: u64,
    ) -> Result<(Bytes, u64), String> {
        let limits = ReadLimits { max_messages: MESSAGES_PER_READ };
        let read = || {
            let (messages, more) = (MessageReader::from(self), ExtraFilters::default());
            messages.read((topic, queue), offset as i64, limits, &mut |_| true, more)
        };
        let read = self.fetched(read).await?;
        // Messages may have expired, or their loss is accepted.
        let may_skip =
            [ReadStatus::Found, ReadStatus::NoMatchedMessage, ReadStatus::OffsetTooSmall];
        if may_skip.contains(&read.status) && read.next_offset > offset as i64 {
            Ok((read.body, read.next_offset as u64))
        } else {
            Err(format!("the read at offset {offset} ends with {:?}", read.status))
        }
    }

    async fn fetched<T>(&self, attempt: impl Fn() -> Result<T, PendingRead>) -> Result<T, String> {
        match block_in_place(&attempt) {
            Ok(result) => Ok(result),
            Err(pending) => {
                until_fetched(self, pending, attempt).await.map_err(|it| it.to_string())
            }
        }
    }

    pub fn topic_config(&self, topic: &str) -> Option<TopicConfig> {
        self.tables.topics.get(topic).map(|it| it.config.clone())
    }

    /// For each group and queue id of a topic, the first message that the group has not finished. That can be
    /// a popped message. Reads the disk.
    pub fn unfinished_offsets(&self, topic: &str) -> Result<Vec<(String, i32, i64)>, String> {
        let popped = self.pops().first_in_flight();
        let popped = popped.ok_or("the popped messages cannot be read")?;
        let mut offsets = Vec::new();
        for progress in self.tables.offsets.all_progress().filter(|it| it.topic == topic) {
            for queue in &progress.queues {
                let own = popped.iter().find(|(key, _)| {
                    (&*key.topic, &*key.group, key.queue) == (topic, &*progress.group, queue.queue)
                });
                let offset = own.map_or(queue.committed, |(_, first)| queue.committed.min(*first));
                offsets.push((progress.group.to_string(), queue.queue, offset));
            }
        }
        Ok(offsets)
    }
}
