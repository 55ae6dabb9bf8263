//! `checksums/queues`: where each queue began and ended at the last checkpoint.
//!
//! A queue that has lost its first or its last entries looks intact. Consumers would skip messages,
//! and a master would use queue offsets twice. With this file, such a queue is rebuilt from the log
//! when it is loaded. The file has a CRC-32 of 4 bytes, then JSON.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use skua_protocol::sync::lock;

use super::{Queue, Queues};
use crate::disk::{Disk, DiskResult};
use crate::file_names::CHECKSUMS_FOLDER;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bounds {
    /// The first queue offset, and the one after the last.
    pub min: u64,
    pub max: u64,
    /// The first offset of the log at that time.
    pub log_min: u64,
    /// The physical offset after the queue's last record.
    pub end: u64,
}

#[derive(Debug)]
pub(super) struct KnownBounds {
    dir: PathBuf,
    /// By topic and queue id.
    topics: Mutex<BTreeMap<String, BTreeMap<u32, Bounds>>>,
}

const FILE: &str = "queues";

impl KnownBounds {
    /// Reads the file. A damaged file counts as empty.
    pub fn read(disk: &dyn Disk, root: &Path) -> DiskResult<Self> {
        let dir = root.join(CHECKSUMS_FOLDER);
        let content = disk.read_whole(&dir.join(FILE))?.unwrap_or_default();
        let parts = content.split_first_chunk();
        let parts = parts.filter(|(crc, json)| **crc == crc32fast::hash(json).to_be_bytes());
        let topics = parts.and_then(|(_, json)| serde_json::from_slice(json).ok());
        Ok(Self { dir, topics: Mutex::new(topics.unwrap_or_default()) })
    }

    pub fn of(&self, queue: &Queue) -> Option<Bounds> {
        lock(&self.topics).get(&*queue.topic)?.get(&queue.id.0).copied()
    }
}

impl Queues {
    /// Writes the file, if the log has checksums.
    pub(crate) fn save_bounds(&self) -> DiskResult<()> {
        if self.log.summed() == 0 {
            return Ok(());
        }
        let log_min = self.log.min();
        let bounds = |queue: &Queue| {
            let state = queue.state();
            Bounds { min: queue.min(), max: queue.max(), log_min, end: state.physical_end }
        };
        let queues = self.loaded().into_iter();
        let queues = queues.filter(|queue| self.can_heal(queue) && !queue.is_batch());
        let loaded: Vec<_> = queues.map(|queue| (bounds(&queue), queue)).collect();
        let mut topics = lock(&self.bounds.topics);
        for (bounds, queue) in loaded.into_iter().filter(|(_, queue)| !queue.is_deleted()) {
            topics.entry(queue.topic.to_string()).or_default().insert(queue.id.0, bounds);
        }
        topics.retain(|_, queues| {
            queues.retain(|_, bounds| bounds.end > log_min);
            !queues.is_empty()
        });
        let json = serde_json::to_vec(&*topics).expect("names and numbers are valid JSON");
        let content = [&crc32fast::hash(&json).to_be_bytes()[..], &json].concat();
        self.disk.write_whole(&self.bounds.dir.join(FILE), &content)
    }

    /// Must be called before the entries of topics are deleted, so that they are not rebuilt.
    pub(super) fn forget_bounds(&self, is_deleted: impl Fn(&str) -> bool) -> DiskResult<()> {
        let mut topics = lock(&self.bounds.topics);
        if topics.keys().any(|topic| is_deleted(topic)) {
            self.disk.remove(&self.bounds.dir.join(FILE))?;
            self.disk.sync_deletions(&self.bounds.dir)?;
            topics.retain(|topic, _| !is_deleted(topic));
        }
        Ok(())
    }
}
