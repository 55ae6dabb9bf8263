//! Topics that were deleted, and where the log ended then.
//!
//! The log still has their messages. Without this table, a broker that rebuilds its queues would
//! deliver these messages from a new topic of the same name. The table is filled from the log,
//! and its snapshots have it. The store reads the file before it can read the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use skua_protocol::body::DataVersion;
use skua_protocol::sync::lock;
use skua_protocol::{PhysicalOffset, json};
use skua_store::is_lmq;

use crate::files::{ConfigFile, LoadError, SaveError};
use crate::table_change::{DirtyKeys, MetadataRecord, OFFSETS_PER_RECORD_MAX, ReplicatedTable};

/// Name of the file under `config/`.
pub(crate) const DELETED_TOPICS_FILE: &str = "deletedTopics.json";

/// By topic, the physical offset of the record of its last deletion.
pub(crate) type DeletionOffsets = BTreeMap<String, u64>;

/// The format of [`RecentDeletions`] at the name servers.
const FORMAT_VERSION: u32 = 1;
/// The most topics that [`RecentDeletions`] names. A replica with consumers reads them twice a second.
const RECENT_DELETIONS_MAX: usize = 64;

/// The newest deletions of topics, with the physical offsets of their records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentDeletions {
    /// See [`FORMAT_VERSION`].
    format: u32,
    topics: DeletionOffsets,
    /// The newest deletion that `topics` has no room for. It counts for every topic. 0 if there is none.
    others: u64,
}

impl RecentDeletions {
    fn set(&mut self, topic: &str, position: u64) {
        // Lite topics expire all the time, and their consumers keep no offsets.
        if is_lmq(topic) || position <= self.others {
            return;
        }
        self.topics.insert(topic.to_owned(), position);
        if self.topics.len() > RECENT_DELETIONS_MAX {
            self.unname_until(self.topics.values().copied().min().unwrap_or(0));
        }
    }

    fn unname_until(&mut self, position: u64) {
        self.others = self.others.max(position);
        self.topics.retain(|_, own| *own > position);
    }

    fn position_of(&self, topic: &str) -> u64 {
        self.topics.get(topic).copied().unwrap_or(self.others)
    }

    /// Adds the deletions before the physical offset `end` from a result of [`encode`](Self::encode).
    /// Ignores any other text, and newer formats.
    pub fn merge(&mut self, text: &str, end: u64) {
        let Ok(other) = json::from_slice::<Self>(text.as_bytes()) else { return };
        if other.format > FORMAT_VERSION {
            return;
        }
        if other.others < end {
            self.unname_until(other.others);
        }
        for (topic, position) in other.topics.iter().filter(|(_, position)| **position < end) {
            self.set(topic, self.position_of(topic).max(*position));
        }
    }

    /// Returns one line of JSON.
    pub fn encode(&self) -> String {
        String::from_utf8_lossy(&json::to_vec(&Self { format: FORMAT_VERSION, ..self.clone() }))
            .into_owned()
    }

    /// Removes the deletions that a broker has: those in `own`, and all before `known_before`. The
    /// length of its log proves nothing, because a former master can have other records there.
    fn remove_known(&mut self, own: &DeletionOffsets, known_before: u64) {
        // A log that has one of these records has all earlier ones, too.
        let shared =
            self.topics.iter().filter(|(topic, position)| own.get(*topic) == Some(position));
        let end = shared.map(|(_, position)| position + 1).fold(known_before, u64::max);
        self.topics.retain(|topic, position| *position >= end && own.get(topic) < Some(position));
        // A broker can lack all named deletions, and still have the others.
        if self.others < end || self.others > 0 && own.values().any(|own| *own == self.others) {
            self.others = 0;
        }
    }

    /// The topics, as a text for operators. `None` if there is none.
    fn names(&self) -> Option<String> {
        if self.others > 0 {
            return Some(format!("all, because more than {RECENT_DELETIONS_MAX} were deleted"));
        }
        let names: Vec<_> = self.topics.keys().map(String::as_str).collect();
        (!names.is_empty()).then(|| names.join(" "))
    }
}

pub(crate) struct DeletedTopics {
    file: ConfigFile,
    /// The replicas may not have agreed on the newest ones yet.
    deletions: Mutex<DeletionOffsets>,
    /// The entries for a snapshot. Lock `deletions` first.
    journal: Mutex<DirtyKeys>,
    /// The newest of `deletions`.
    recent: Mutex<RecentDeletions>,
    /// The deletions that a master has announced, and that `deletions` lacks. Changed under its lock.
    missed: ArcSwap<RecentDeletions>,
}

impl DeletedTopics {
    /// Reads the table for a log that ends at `log_end`. Drops deletions after that end, because
    /// the log was truncated since, and new records may come in the place of the old ones.
    pub(crate) fn open(file: ConfigFile, log_end: PhysicalOffset) -> Result<Self, LoadError> {
        let mut deletions = file.load(json::from_trusted::<DeletionOffsets>)?.unwrap_or_default();
        let before = deletions.len();
        deletions.retain(|_, end| *end <= log_end.0);
        if deletions.len() < before
            && let Err(error) = file.save(|| json::to_vec(&deletions))
        {
            skua_coverage::error!(%error, "deletions of topics that are not in the log any more stay");
        }
        let mut recent = RecentDeletions::default();
        deletions.iter().for_each(|(topic, end)| recent.set(topic, *end));
        let (deletions, recent) = (Mutex::new(deletions), Mutex::new(recent));
        Ok(Self { file, deletions, journal: Mutex::default(), recent, missed: ArcSwap::default() })
    }

    /// The newest deletions at the physical offset `from` or later.
    pub(crate) fn recent_from(&self, from: u64) -> RecentDeletions {
        let mut recent = lock(&self.recent).clone();
        recent.remove_known(&DeletionOffsets::new(), from);
        recent
    }

    /// The deletions of `change` that this table does not have.
    pub(crate) fn new_in<'a>(&self, change: &'a MetadataRecord) -> Vec<(&'a str, u64)> {
        let own = lock(&self.deletions);
        let logged = change.deletions.iter().flat_map(|logged| &logged.entries);
        let logged = logged.filter_map(|(topic, position)| Some((topic.as_str(), (*position)?)));
        logged.filter(|(topic, position)| own.get(*topic) != Some(position)).collect()
    }

    /// The log has records with these deletions.
    pub(crate) fn add(&self, new: &[(&str, u64)]) {
        if new.is_empty() {
            return;
        }
        let mut deletions = lock(&self.deletions);
        for (topic, position) in new {
            deletions.insert((*topic).to_owned(), *position);
            lock(&self.recent).set(topic, *position);
        }
        let mut missed = RecentDeletions::clone(&self.missed.load());
        missed.remove_known(&deletions, 0);
        self.missed.store(Arc::new(missed));
        self.file.note_change();
    }

    /// Notes the deletions of the master. Those before `known_before` count as known.
    pub(crate) fn note_announced(&self, mut announced: RecentDeletions, known_before: u64) {
        let deletions = lock(&self.deletions);
        announced.remove_known(&deletions, known_before);
        self.missed.store(Arc::new(announced));
    }

    pub(crate) fn missed_names(&self) -> Option<String> {
        self.missed.load().names()
    }

    /// Whether the record at this physical offset is of a topic that was deleted since.
    pub(crate) fn covers(&self, topic: &str, offset: u64) -> bool {
        lock(&self.deletions).get(topic).is_some_and(|deletion| offset < *deletion)
    }

    /// Whether the master has announced a deletion of the topic that is missing here.
    pub(crate) fn is_missed(&self, topic: &str) -> bool {
        self.missed.load().position_of(topic) > 0
    }

    /// Forgets the deletions before `log_begin`, because the log has none of their messages. Returns
    /// their topics.
    pub(crate) fn expire(&self, log_begin: PhysicalOffset) -> Vec<String> {
        let mut expired = Vec::new();
        lock(&self.deletions).retain(|topic, position| {
            let stays = *position >= log_begin.0;
            expired.extend((!stays).then(|| topic.clone()));
            stays
        });
        expired
    }

    /// See [`ConfigFile::export`].
    pub(crate) fn export(&self) -> Result<(), SaveError> {
        self.file.export(|| json::to_vec(&*lock(&self.deletions)))
    }
}

impl ReplicatedTable for DeletedTopics {
    fn entry_names(&self) -> Vec<String> {
        lock(&self.deletions).keys().cloned().collect()
    }

    fn note_entry(&self, name: &str) {
        lock(&self.journal).note(name);
    }

    fn has_changes(&self) -> bool {
        !lock(&self.journal).is_empty()
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let deletions = lock(&self.deletions);
        let position = |topic: &str| deletions.get(topic).copied();
        change.deletions =
            lock(&self.journal).take(DataVersion::default(), OFFSETS_PER_RECORD_MAX, position);
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.journal).put_back(change.deletions.take());
    }

    /// Entries that the log lacks stay, because this broker's log may begin earlier than its master's.
    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = &change.deletions else { return };
        lock(&self.journal).replaced_by(logged);
        self.add(&self.new_in(change));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deleted(count: u64) -> RecentDeletions {
        let mut recent = RecentDeletions::default();
        (1..=count).for_each(|nth| recent.set(&format!("topic{nth}"), nth * 10));
        recent
    }

    fn missed(count: u64, own: &[(&str, u64)], known_before: u64) -> Option<String> {
        let own = own.iter().map(|(topic, position)| ((*topic).to_owned(), *position)).collect();
        let mut announced = deleted(count);
        announced.remove_known(&own, known_before);
        announced.names()
    }

    #[test]
    fn only_the_same_record_proves_that_a_replica_has_earlier_deletions() {
        assert_eq!(missed(3, &[("topic2", 20)], 0).as_deref(), Some("topic3"));
        assert_eq!(
            missed(3, &[("topic2", 25), ("other", 99)], 0).as_deref(),
            Some("topic1 topic3")
        );
        assert_eq!(missed(3, &[("topic2", 15)], 20).as_deref(), Some("topic2 topic3"));
        assert_eq!(missed(3, &[], 31), None);
    }

    #[test]
    fn a_deletion_in_the_first_record_of_the_log_is_not_forgotten() {
        let files = crate::files::tests::memory_files();
        let table =
            DeletedTopics::open(ConfigFile::new(files, DELETED_TOPICS_FILE), PhysicalOffset(0));
        let table = table.expect("there is no file");
        table.add(&[("topic1", 10)]);
        assert!(table.expire(PhysicalOffset(10)).is_empty());
        table.note_announced(deleted(1), 10);
        assert!(!table.is_missed("topic1"));
    }

    #[test]
    fn old_deletions_lose_their_names_and_count_for_every_topic() {
        assert!(deleted(10_000).encode().len() < 2000);
        assert_eq!(missed(100, &[("topic99", 990)], 0).as_deref(), Some("topic100"));
        assert!(
            missed(100, &[("topic36", 360)], 0).is_some_and(|names| names.starts_with("topic"))
        );
        assert!(missed(100, &[("topic7", 70)], 0).is_some_and(|names| names.starts_with("all")));
    }

    #[test]
    fn a_merge_takes_only_earlier_deletions_in_a_known_format() {
        let mut merged = RecentDeletions::default();
        for text in ["", "no JSON", r#"{"format":99,"others":5}"#, &deleted(3).encode()] {
            merged.merge(text, 30);
        }
        assert_eq!(merged, deleted(2));
    }
}
