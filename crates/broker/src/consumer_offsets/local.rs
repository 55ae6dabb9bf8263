//! The offsets of a slave: copies of the master's, and commits that the master does not know yet.

use std::sync::atomic::Ordering;

use skua_protocol::body::ConsumerOffsets as File;
use skua_protocol::names::SYSTEM_GROUP_PREFIX;
use skua_protocol::names::split_topic_and_group;
use skua_protocol::sync::lock;

use super::{ConsumerOffsets, LocalCommit};
use crate::group_queue::GroupQueue;

impl ConsumerOffsets {
    /// This broker is a slave. From now on commits are marked until the master has them.
    pub(crate) fn keep_local_commits(&self) {
        self.keeps_local.store(true, Ordering::Relaxed);
    }

    /// This broker is now the master, so it inherits the offsets. Pulls from its time as a slave say
    /// nothing about the master's messages.
    pub(crate) fn become_master(&self) {
        self.keeps_local.store(false, Ordering::Relaxed);
        self.for_each(|_, _, progress| {
            for marks in &mut progress.queues {
                (marks.local, marks.pulled, marks.inherited) = (false, None, true);
            }
        });
    }

    /// This broker was the master, and its successor may have older offsets. All offsets count as
    /// committed at this slave.
    pub(crate) fn become_slave(&self) {
        if !self.keeps_local.swap(true, Ordering::Relaxed) {
            self.mark_local(true);
        }
    }

    /// Offsets that were committed here may be older than the master's, so they no longer count as
    /// local.
    pub(crate) fn forget_local(&self) {
        self.mark_local(false);
    }

    fn mark_local(&self, local: bool) {
        self.for_each(|_, group, progress| {
            // The broker's own offsets follow from its log, which the new master has.
            let local = local && !group.starts_with(SYSTEM_GROUP_PREFIX);
            for marks in &mut progress.queues {
                marks.local = local && marks.committed.is_some();
            }
        });
        self.may_have_local.fetch_or(local, Ordering::SeqCst);
    }

    /// Offsets that were committed here and that the master does not have yet.
    pub(crate) fn local_commits(&self) -> Vec<LocalCommit> {
        let mut commits = Vec::new();
        let _turn = lock(&self.local_search);
        if !self.may_have_local.swap(false, Ordering::SeqCst) {
            return commits;
        }
        self.for_each(|topic, group, progress| {
            let local = progress.queues.iter().filter(|marks| marks.local);
            commits.extend(local.filter_map(|marks| {
                let (topic, group) = (topic.to_string(), group.to_string());
                Some(LocalCommit { topic, group, queue: marks.queue, offset: marks.committed? })
            }));
        });
        self.may_have_local.fetch_or(!commits.is_empty(), Ordering::SeqCst);
        commits.sort();
        commits
    }

    /// The master has the offset.
    pub(crate) fn mark_commit_known(&self, commit: &LocalCommit) {
        let key = GroupQueue { topic: &*commit.topic, group: &*commit.group, queue: commit.queue };
        self.with_marks(key, |marks| {
            if marks.committed == Some(commit.offset) {
                marks.local = false;
            }
        });
    }

    /// Copies the master's table. Larger offsets that were committed here stay. Java never deletes
    /// entries (`SlaveSynchronize.syncConsumerOffset`).
    pub(crate) fn copy_from_master(&self, file: File) {
        for (key, offsets) in file.offset_table {
            let Some((topic, group)) = split_topic_and_group(&key) else { continue };
            self.with_added(group, topic, |progress| {
                for (queue, offset) in offsets {
                    let marks = progress.marks_mut(queue);
                    if !marks.local || marks.committed.is_none_or(|committed| committed <= offset) {
                        let logged = marks.logged && marks.committed == Some(offset);
                        (marks.committed, marks.local, marks.logged) =
                            (Some(offset), false, logged);
                    }
                }
            });
        }
        self.set_version(file.data_version);
        self.note_change();
    }
}
