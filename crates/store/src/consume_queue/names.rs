//! The names of the topics that have queues, so that a search for some of them lists no folder.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;

use super::ConsumeQueues;
use crate::disk::DiskResult;

#[derive(Debug, Default)]
pub(super) struct TopicNames {
    /// True if `names` has the names of all folders. Locked while the folders are listed.
    is_complete: Mutex<bool>,
    names: Mutex<BTreeSet<Arc<str>>>,
}

impl TopicNames {
    pub(crate) fn insert(&self, topic: &str) {
        let mut names = lock(&self.names);
        if !names.contains(topic) {
            names.insert(topic.into());
        }
    }

    /// Call this after the topic's folder is deleted.
    pub(crate) fn remove(&self, topic: &str) {
        // A list that is being made may still have the folder.
        let _listing = lock(&self.is_complete);
        lock(&self.names).remove(topic);
    }

    pub(crate) fn clear(&self) {
        let mut is_complete = lock(&self.is_complete);
        *is_complete = false;
        lock(&self.names).clear();
    }
}

impl ConsumeQueues {
    /// Returns the topics that begin with `prefix` and have a folder or messages, sorted. Only the
    /// first call reads the disk.
    pub(crate) fn topics(&self, prefix: &str) -> DiskResult<Vec<Arc<str>>> {
        let mut is_complete = lock(&self.names.is_complete);
        if !*is_complete {
            for dir in [&self.dir, &self.batch_dir] {
                for folder in self.disk.list(dir)?.into_iter().filter(|entry| entry.is_dir) {
                    self.names.insert(&folder.name);
                }
            }
            *is_complete = true;
        }
        let names = lock(&self.names.names);
        let from = names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        Ok(from.take_while(|name| name.starts_with(prefix)).cloned().collect())
    }
}
