//! Keeps a replica from serving a topic whose deletion it has not copied yet. The node carries the
//! [`RecentDeletions`] of the master to the other brokers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures_util::task::AtomicWaker;

use crate::broker::Broker;
use crate::deleted_topics::RecentDeletions;

/// Lets the node ask for deletions only while clients read at this replica.
#[derive(Default)]
pub struct ReplicaReads {
    has_read: AtomicBool,
    /// The node has stopped asking, so reads must wait for its next answer.
    must_wait: AtomicBool,
    node: AtomicWaker,
}

impl ReplicaReads {
    /// Notes a read, and returns false if it must wait.
    pub(crate) fn admit(&self) -> bool {
        if !self.has_read.swap(true, Ordering::SeqCst) {
            self.node.wake();
        }
        !self.must_wait.load(Ordering::SeqCst)
    }

    /// Whether a client has read since the last call.
    pub fn take(&self) -> bool {
        self.has_read.swap(false, Ordering::SeqCst)
    }

    /// Makes reads wait for [`Broker::note_announced_deletions`]. Ends when there is a read.
    pub async fn suspend(&self) {
        self.must_wait.store(true, Ordering::SeqCst);
        std::future::poll_fn(|context| {
            self.node.register(context.waker());
            if self.has_read.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Broker {
    /// Whether this broker is master, and knows of no successor.
    #[inline]
    pub fn leads(&self) -> bool {
        self.is_master() && !self.lacks_lease()
    }

    /// Like [`leads`](Self::leads), but asks the Raft group or the controller. May wait without a limit.
    pub async fn confirm_lead(&self) -> bool {
        self.confirm_master().resolve().await && self.leads()
    }

    /// The deletions in this broker's log. `None` unless this broker is the master.
    pub fn deletions_to_announce(&self) -> Option<RecentDeletions> {
        self.is_master().then(|| self.tables.deleted_topics.recent_from(self.founded()))
    }

    /// The log before this physical offset was written by another server, and may have no tables.
    fn founded(&self) -> u64 {
        self.tables.founded.load(Ordering::SeqCst)
    }

    /// Notes what the master has announced.
    pub fn note_announced_deletions(&self, announced: RecentDeletions) {
        let known_before = if self.slave().follows_java() {
            // RocketMQ announces nothing, so the deletions are from an earlier master.
            u64::MAX
        } else {
            self.founded().max(self.store.min_physical_offset().0)
        };
        self.tables.deleted_topics.note_announced(announced, known_before);
        self.replica_reads.must_wait.store(false, Ordering::SeqCst);
    }

    pub fn replica_reads(&self) -> &ReplicaReads {
        &self.replica_reads
    }

    /// The topics whose announced deletion this broker lacks, as a text for operators.
    pub fn missed_deletions(&self) -> Option<String> {
        self.tables.deleted_topics.missed_names()
    }

    /// Whether the master has deleted the topic, and this broker lacks the record or could not empty the
    /// queues.
    #[inline]
    pub(crate) fn lacks_deletion_of(&self, topic: &str) -> bool {
        let tables = &self.tables;
        !self.leads()
            && (tables.deleted_topics.is_missed(topic) || tables.unemptied.contains(topic))
    }
}
