//! How many messages this broker has deleted before a group had read them. The file keeps the
//! report after a restart, and after the group's consumers have jumped forward.
//!
//! This is no table in the log, because each broker deletes its own files.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use skua_protocol::body::ExpiredUnread;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, json};

use crate::files::ConfigFile;

/// Name of the file under `config/`.
pub(crate) const EXPIRED_UNREAD_FILE: &str = "expiredUnread.json";
/// A loss that nobody acknowledges is reported for this long.
const LOSS_REPORT_TTL_MS: i64 = 72 * 3_600_000;
/// Maximum number of lines in the log for one deletion.
const LOG_LINES_MAX: usize = 20;

/// Stands for the group of deleted messages that waited for their delivery. No group has this name.
pub(crate) const UNDELIVERED_PSEUDO_GROUP: &str = "(waiting)";

/// Messages of a topic that a group has not read.
pub(crate) struct UnreadCounts {
    pub group: String,
    pub topic: String,
    pub messages: u64,
}

/// How new numbers relate to those that are reported already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CountMergeMode {
    /// Messages that no report has yet.
    Anew,
    /// All deleted messages after the group's offsets. Some of them may be reported already.
    FromOffsets,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ExpiredUnreadFile {
    /// The deleted messages before this physical offset are counted.
    counted_until: u64,
    /// By group, then by topic.
    groups: BTreeMap<String, BTreeMap<String, MessageLoss>>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct MessageLoss {
    at: i64,
    messages: u64,
}

/// Only the losses after this time are reported.
#[derive(Clone, Copy)]
pub(crate) struct LossReportCutoff(i64);

impl LossReportCutoff {
    pub(crate) fn new(acknowledged_until: i64, now: Millis) -> Self {
        Self(acknowledged_until.max(now.plus(-LOSS_REPORT_TTL_MS).0))
    }
}

pub(crate) struct ExpiredUnreadTable {
    content: Mutex<ExpiredUnreadFile>,
    /// The messages that were counted since the start.
    total: AtomicU64,
    deleting: AtomicU64,
    file: ConfigFile,
}

impl ExpiredUnreadTable {
    /// A broken file does not stop the start, because it is only a report.
    pub(crate) fn open(file: ConfigFile) -> Self {
        let content = file.load(json::from_trusted::<ExpiredUnreadFile>).unwrap_or_else(|error| {
            skua_coverage::warn!(%error, "earlier losses of unread messages are not reported");
            None
        });
        let content = Mutex::new(content.unwrap_or_default());
        Self { content, total: AtomicU64::new(0), deleting: AtomicU64::new(0), file }
    }

    pub(crate) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    pub(crate) fn counted_until(&self) -> PhysicalOffset {
        PhysicalOffset(lock(&self.content).counted_until.max(self.deleting.load(Ordering::SeqCst)))
    }

    /// The messages before `end` are counted, and will be added when their file is deleted.
    pub(crate) fn begin_deletion(&self, end: PhysicalOffset) {
        self.deleting.store(end.0, Ordering::SeqCst);
    }

    /// Adds deleted messages, and names them in the log. All before `until` are counted then.
    pub(crate) fn add(
        &self,
        mut unread: Vec<UnreadCounts>,
        counted: CountMergeMode,
        until: Option<PhysicalOffset>,
        after: LossReportCutoff,
        now: Millis,
    ) {
        {
            let mut content = lock(&self.content);
            content.counted_until = until.map_or(content.counted_until, |until| until.0);
            content.groups.retain(|_, topics| {
                topics.retain(|_, loss| loss.at > after.0);
                !topics.is_empty()
            });
            for UnreadCounts { group, topic, messages } in &mut unread {
                let topics = content.groups.entry(group.clone()).or_default();
                let loss = topics.entry(topic.clone()).or_default();
                if counted == CountMergeMode::FromOffsets {
                    *messages = messages.saturating_sub(loss.messages);
                }
                if *messages > 0 {
                    *loss = MessageLoss { at: now.0, messages: loss.messages + *messages };
                }
            }
        }
        self.file.note_change();
        unread.retain(|it| it.messages > 0);
        unread.sort_by_key(|it| std::cmp::Reverse(it.messages));
        let sum = |some: &[UnreadCounts]| some.iter().map(|it| it.messages).sum::<u64>();
        self.total.fetch_add(sum(&unread), Ordering::Relaxed);
        let (named, rest) = unread.split_at(unread.len().min(LOG_LINES_MAX));
        for UnreadCounts { group, topic, messages } in named {
            skua_coverage::warn!(group, topic, messages, "unread messages were deleted");
        }
        if !rest.is_empty() {
            skua_coverage::warn!(
                groups_and_topics = rest.len(),
                messages = sum(rest),
                "unread messages of further groups were deleted; skua doctor names them"
            );
        }
    }

    pub(crate) fn of_group(&self, group: &str, after: LossReportCutoff) -> Vec<ExpiredUnread> {
        let content = lock(&self.content);
        reported(content.groups.get(group).into_iter().flatten(), after).collect()
    }

    /// All losses, each with its group.
    pub(crate) fn all(&self, after: LossReportCutoff) -> Vec<(String, ExpiredUnread)> {
        let content = lock(&self.content);
        let groups = content.groups.iter();
        let losses = groups.flat_map(|(group, topics)| {
            reported(topics.iter(), after).map(move |loss| (group.clone(), loss))
        });
        losses.collect()
    }

    pub(crate) fn forget_group(&self, group: &str) {
        if lock(&self.content).groups.remove(group).is_some() {
            self.file.note_change();
        }
    }

    /// Call this while the topic's offsets still exist. `groups` have offsets in it.
    pub(crate) fn forget_topic(&self, topic: &str, groups: impl IntoIterator<Item = String>) {
        let mut content = lock(&self.content);
        for group in groups {
            if content.groups.get_mut(&group).and_then(|topics| topics.remove(topic)).is_some() {
                self.file.note_change();
            }
        }
    }

    /// Writes the file if it lacks a change. After an error, the next call tries again.
    pub(crate) fn save(&self) {
        if let Err(error) = self.file.export(|| json::to_vec(&*lock(&self.content))) {
            skua_coverage::debug!(%error, "the report of deleted unread messages is saved later");
        }
    }
}

fn reported<'a>(
    topics: impl Iterator<Item = (&'a String, &'a MessageLoss)>,
    after: LossReportCutoff,
) -> impl Iterator<Item = ExpiredUnread> {
    let topics = topics.filter(move |(_, loss)| loss.at > after.0);
    topics.map(|(topic, &MessageLoss { at, messages })| ExpiredUnread {
        at,
        messages,
        topic: topic.clone(),
    })
}
