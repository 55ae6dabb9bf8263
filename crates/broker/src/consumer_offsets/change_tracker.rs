//! Changes of consumer offsets that must be written to the group's log, and changes that were read
//! from it. See [`crate::tables`].

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use skua_protocol::PhysicalOffset;
use skua_protocol::names::split_topic_and_group;
use skua_protocol::sync::lock;

use super::{ConsumerOffsets, LocalCommit, QueueOffsetEntry, TOPIC_GROUP_SEPARATOR};
use crate::group_queue::GroupQueue;
use crate::table_change::{
    CONFIGS_PER_RECORD_MAX, MetadataRecord, OFFSETS_PER_RECORD_MAX, OffsetChanges, ReplicatedTable,
};

/// A record gets no further offset after this many bytes of names.
const NAMES_LEN_MAX: usize = 64 << 10;

/// The changes since the last [`ReplicatedTable::take_changes`]. Has no values,
/// because only the newest value counts.
#[derive(Default)]
pub(super) struct OffsetChangeTracker {
    /// Only a leader notes changes. A follower sends its commits to the leader.
    is_kept: AtomicBool,
    changes: Mutex<DirtyOffsets>,
}

#[derive(Default)]
struct DirtyOffsets {
    keys: VecDeque<GroupQueue<Box<str>>>,
    topics: Vec<String>,
    groups: Vec<String>,
    /// A key has another cause than a commit that moves an offset forward.
    is_urgent: bool,
}

impl OffsetChangeTracker {
    pub(crate) fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::Acquire)
    }

    pub(crate) fn push(&self, key: GroupQueue<&str>) {
        self.push_commit(key);
        self.mark_urgent();
    }

    pub(crate) fn mark_urgent(&self) {
        lock(&self.changes).is_urgent = true;
    }

    pub(crate) fn push_commit(&self, GroupQueue { topic, group, queue }: GroupQueue<&str>) {
        lock(&self.changes).keys.push_back(GroupQueue {
            topic: topic.into(),
            group: group.into(),
            queue,
        });
    }

    pub(crate) fn removed_topic(&self, topic: &str) {
        if self.is_kept() {
            lock(&self.changes).topics.push(topic.to_owned());
        }
    }

    pub(crate) fn removed_group(&self, group: &str) {
        if self.is_kept() {
            lock(&self.changes).groups.push(group.to_owned());
        }
    }
}

impl ConsumerOffsets {
    /// Changes the offsets of a queue. The committed offset waits for the log if `change` returns true.
    pub(super) fn log_if(
        &self,
        key: GroupQueue<&str>,
        change: impl FnOnce(&mut QueueOffsetEntry) -> bool,
    ) {
        match self.with_marks(key, |marks| change(marks).then(|| marks.is_for_log())).flatten() {
            Some(true) => self.journal.push(key),
            Some(false) => self.journal.mark_urgent(),
            None => {}
        }
    }

    /// Writes the committed offset of a queue to the log if it is not there, because an answer has
    /// it.
    pub(crate) fn log_committed(&self, key: GroupQueue<&str>) {
        if self.journal.is_kept() && self.committed(key).is_some() {
            self.log_if(key, |marks| marks.committed.is_some() && !marks.logged);
        }
    }

    /// This broker leads. Its commits go to the log, including those that it got as a follower.
    pub(crate) fn lead(&self) {
        self.journal.is_kept.store(true, Ordering::Release);
        for LocalCommit { topic, group, queue, .. } in self.local_commits() {
            self.log_committed(GroupQueue { topic: &topic, group: &group, queue });
        }
    }

    /// Another broker leads. The group has agreed on the log up to `confirmed`.
    pub(crate) fn follow(&self, confirmed: PhysicalOffset) {
        self.undo_pops_after(confirmed);
        if !self.journal.is_kept.swap(false, Ordering::AcqRel) {
            return;
        }
        self.become_slave();
        self.for_each(|_, _, progress| {
            for marks in &mut progress.queues {
                (marks.logged, marks.pending, marks.back) = (false, false, false);
                marks.unchecked = false;
            }
        });
        *lock(&self.journal.changes) = DirtyOffsets::default();
    }

    /// Forgets the offsets that `whole` does not have, unless they were committed at this follower.
    fn drop_unknown(&self, whole: &OffsetChanges) {
        self.for_each(|topic, group, progress| {
            let logged = whole.offset_table.get(&format!("{topic}{TOPIC_GROUP_SEPARATOR}{group}"));
            for marks in &mut progress.queues {
                marks.reset = None;
                if !marks.local && logged.is_none_or(|it| !it.contains_key(&marks.queue)) {
                    (marks.committed, marks.logged) = (None, false);
                }
            }
        });
    }
}

impl ReplicatedTable for ConsumerOffsets {
    fn entry_names(&self) -> Vec<String> {
        let pairs = self.committed_pairs().into_iter();
        let mut names: Vec<_> =
            pairs.map(|(topic, group)| format!("{topic}{TOPIC_GROUP_SEPARATOR}{group}")).collect();
        names.sort();
        names
    }

    fn note_entry(&self, name: &str) {
        let Some((topic, group)) = split_topic_and_group(name) else { return };
        for (queue, _) in self.committed_queues(group, topic) {
            // Also if the offset is marked already, because its commit may not have noted it yet.
            self.journal.push(GroupQueue { topic, group, queue });
        }
    }

    fn has_changes(&self) -> bool {
        let changes = lock(&self.journal.changes);
        !(changes.keys.is_empty() && changes.topics.is_empty() && changes.groups.is_empty())
    }

    fn has_urgent_changes(&self) -> bool {
        let changes = lock(&self.journal.changes);
        changes.is_urgent || !(changes.topics.is_empty() && changes.groups.is_empty())
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let (keys, removed_topics, removed_groups) = {
            let DirtyOffsets { keys, topics, groups, is_urgent } =
                &mut *lock(&self.journal.changes);
            // A record that is too long for the log would block all later changes.
            let some = |names: &mut Vec<_>| {
                names.split_off(names.len().saturating_sub(CONFIGS_PER_RECORD_MAX))
            };
            let (removed_topics, removed_groups) = (some(topics), some(groups));
            // Offsets wait for the removals, because a later removal would drop them.
            let most =
                if topics.is_empty() && groups.is_empty() { OFFSETS_PER_RECORD_MAX } else { 0 };
            let mut len = 0;
            let fitting = keys.iter().take(most).take_while(|key| {
                let has_room = len < NAMES_LEN_MAX;
                len += key.topic.len() + key.group.len();
                has_room
            });
            let count = fitting.count();
            *is_urgent &= count < keys.len();
            (Vec::from_iter(keys.drain(..count)), removed_topics, removed_groups)
        };
        let mut taken = OffsetChanges { removed_topics, removed_groups, ..Default::default() };
        for GroupQueue { topic, group, queue } in keys {
            let changed =
                self.with_marks(GroupQueue { topic: &topic, group: &group, queue }, |marks| {
                    (marks.logged, marks.pending) = (true, false);
                    (marks.committed, std::mem::take(&mut marks.back))
                });
            if let Some((Some(offset), is_back)) = changed {
                let key = format!("{topic}{TOPIC_GROUP_SEPARATOR}{group}");
                if is_back {
                    taken.set_back.entry(key.clone()).or_default().insert(queue);
                }
                taken.offset_table.entry(key).or_default().insert(queue, offset);
            }
        }
        change.offsets = taken;
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        let taken = std::mem::take(&mut change.offsets);
        if !self.journal.is_kept() {
            return;
        }
        {
            let mut changes = lock(&self.journal.changes);
            changes.topics.extend(taken.removed_topics);
            changes.groups.extend(taken.removed_groups);
        }
        for (key, queues) in taken.offset_table {
            let Some((topic, group)) = split_topic_and_group(&key) else { continue };
            let set_back = taken.set_back.get(&key);
            for queue in queues.into_keys() {
                let is_back = set_back.is_some_and(|queues| queues.contains(&queue));
                self.log_if(GroupQueue { topic, group, queue }, |marks| {
                    marks.back |= is_back;
                    true
                });
            }
        }
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let changes = std::mem::take(&mut change.offsets);
        if changes.is_whole {
            self.drop_unknown(&changes);
        } else if changes.is_empty() {
            return;
        }
        changes.removed_topics.iter().for_each(|topic| self.drop_topic(topic));
        changes.removed_groups.iter().for_each(|group| self.drop_group(group));
        for (key, queues) in changes.offset_table {
            let Some((topic, group)) = split_topic_and_group(&key) else { continue };
            let set_back = changes.set_back.get(&key);
            self.with_added(group, topic, |progress| {
                for (queue, offset) in queues {
                    let is_back = set_back.is_some_and(|queues| queues.contains(&queue));
                    let marks = progress.marks_mut(queue);
                    let is_further = marks.committed.is_some_and(|committed| committed > offset);
                    if is_back || !(marks.local && is_further) {
                        marks.committed = Some(offset);
                        (marks.local, marks.logged) = (false, true);
                    }
                }
            });
        }
        self.note_change();
    }
}
