//! The changes of tables, as the log holds them. Each table implements [`ReplicatedTable`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use skua_protocol::body::{
    DataVersion, MessageRequestModeConfig, SubscriptionGroupConfig, TopicConfig,
    TopicQueueMappingDetail,
};
use skua_protocol::json;
use skua_protocol::names::split_topic_and_group;

/// Maximum number of entries in one record, for each table.
pub(crate) const OFFSETS_PER_RECORD_MAX: usize = 500;
pub(crate) const CONFIGS_PER_RECORD_MAX: usize = 50;
pub(crate) const ORDER_INFOS_PER_RECORD_MAX: usize = 200;
pub(crate) const LOCKS_PER_RECORD_MAX: usize = 500;
/// A table adds no further entry to a record after this many bytes, because a record must fit into a file.
const TABLE_LEN_MAX: usize = 16 << 10;

/// A table whose changes are records in the log. It reads and writes only its own part of a [`MetadataRecord`].
pub(crate) trait ReplicatedTable {
    /// The names of all entries, for a [`MetadataSnapshot`].
    fn entry_names(&self) -> Vec<String>;
    /// Notes an entry as changed, if it still exists.
    fn note_entry(&self, name: &str);
    fn has_changes(&self) -> bool;

    /// False if the loss of all changes would only make messages come again.
    fn has_urgent_changes(&self) -> bool {
        self.has_changes()
    }
    /// Moves as many noted changes to `change` as one record may have.
    fn take_changes(&self, change: &mut MetadataRecord);
    /// Notes changes again that could not be written to the log.
    fn put_back(&self, change: &mut MetadataRecord);
    /// Applies changes that the group has agreed on.
    fn apply_logged(&self, change: &mut MetadataRecord);
}

/// The body of a record.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct MetadataRecord {
    /// See [`skua_config::FORMAT_VERSION_MAX`]. Skua 0.2.0 wrote none, which counts as 0.
    pub format: u32,
    /// The queue offset that the writer expected for this record. If the record got another offset,
    /// it is ignored, because its writer did not know the records of a leader in between.
    pub at: u64,
    /// The newest snapshot that is complete with this record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<MetadataSnapshot>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<TableChanges<TopicConfig>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<TableChanges<SubscriptionGroupConfig>>,
    /// What is forbidden to the groups in `groups`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub forbidden: ForbiddenTable,
    #[serde(skip_serializing_if = "OffsetChanges::is_empty")]
    pub offsets: OffsetChanges,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub orders: Option<TableChanges<OrderInfo>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locks: Option<TableChanges<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub modes: Option<TableChanges<MessageRequestModeConfig>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mappings: Option<TableChanges<TopicQueueMappingDetail>>,
    /// Each user with its rules, encrypted and in Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<TableChanges<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<TableChanges<i64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<TableChanges<u64>>,
    /// By topic, the physical offset of the record of its last deletion. Only snapshots have this on
    /// the disk. See [`note_deletions`](Self::note_deletions).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletions: Option<TableChanges<u64>>,
    /// Not in the record. Applying `topics` sets it.
    #[serde(skip)]
    pub has_changed_topics: bool,
}

/// The part of a record that every format has.
#[derive(Deserialize)]
pub(crate) struct MetadataRecordHeader {
    #[serde(default)]
    pub format: u32,
}

/// A run of records that has every entry of every table. Other changes go on meanwhile, in the same
/// records. So the records from its start on give the whole state, without any file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MetadataSnapshot {
    /// The queue offset of the first record.
    pub from: u64,
    /// No record of the snapshot is before this physical offset.
    pub position: u64,
}

impl MetadataRecord {
    /// A change that empties all tables. Records are [added](Self::add) to it.
    pub(crate) fn whole() -> Self {
        Self {
            topics: Some(TableChanges::whole()),
            groups: Some(TableChanges::whole()),
            offsets: OffsetChanges { is_whole: true, ..OffsetChanges::default() },
            orders: Some(TableChanges::whole()),
            locks: Some(TableChanges::whole()),
            modes: Some(TableChanges::whole()),
            mappings: Some(TableChanges::whole()),
            users: Some(TableChanges::whole()),
            progress: Some(TableChanges::whole()),
            pause: Some(TableChanges::whole()),
            deletions: Some(TableChanges::whole()),
            ..Self::default()
        }
    }

    /// Adds the topics that this record deletes to `deletions`. A record cannot have its own physical
    /// offset in its body, so this follows the append and each read. Returns false if there are none.
    pub(crate) fn note_deletions(&mut self, position: u64) -> bool {
        let topics = self.topics.iter().flat_map(|topics| &topics.entries);
        let mut deleted = topics.filter(|(_, config)| config.is_none()).peekable();
        let has_any = deleted.peek().is_some();
        if has_any {
            let none = || TableChanges { is_whole: false, ..TableChanges::whole() };
            let entries = &mut self.deletions.get_or_insert_with(none).entries;
            entries.extend(deleted.map(|(topic, _)| (topic.clone(), Some(position))));
        }
        has_any
    }

    /// Whether this changes a table whose file RocketMQ writes at each change.
    pub(crate) fn has_definitions(&self) -> bool {
        self.topics.is_some()
            || self.groups.is_some()
            || self.modes.is_some()
            || self.mappings.is_some()
            || self.users.is_some()
    }

    pub(crate) fn has_batch_topics(&self) -> bool {
        let topics = self.topics.iter().flat_map(|topics| topics.entries.values());
        topics.flatten().any(TopicConfig::has_batch_queues)
    }

    /// Applies the next record to a [whole](Self::whole) state.
    pub(crate) fn add(&mut self, next: Self) {
        // Without `..`, so that a new table cannot be forgotten here.
        let Self {
            topics,
            groups,
            forbidden,
            offsets,
            orders,
            locks,
            modes,
            mappings,
            users,
            progress,
            pause,
            deletions,
            format: _,
            at: _,
            snapshot: _,
            has_changed_topics: _,
        } = next;
        for name in groups.iter().flat_map(|groups| groups.entries.keys()) {
            self.forbidden.remove(name);
        }
        self.forbidden.extend(forbidden);
        self.offsets.add(offsets);
        TableChanges::add(&mut self.topics, topics);
        TableChanges::add(&mut self.groups, groups);
        TableChanges::add(&mut self.orders, orders);
        TableChanges::add(&mut self.locks, locks);
        TableChanges::add(&mut self.modes, modes);
        TableChanges::add(&mut self.mappings, mappings);
        TableChanges::add(&mut self.users, users);
        TableChanges::add(&mut self.progress, progress);
        TableChanges::add(&mut self.pause, pause);
        TableChanges::add(&mut self.deletions, deletions);
    }
}

/// The forbidden operations as bits, by group and topic.
pub(crate) type ForbiddenTable = BTreeMap<String, BTreeMap<String, i32>>;

/// Changes in one record of the log. Topics and groups were removed before the offsets were
/// committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct OffsetChanges {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_topics: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_groups: Vec<String>,
    /// By `topic@group` and queue id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub offset_table: BTreeMap<String, BTreeMap<i32, i64>>,
    /// Entries of `offset_table` that are smaller than before. They replace larger offsets of
    /// followers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub set_back: BTreeMap<String, BTreeSet<i32>>,
    /// Not in a record. `offset_table` has all offsets.
    #[serde(skip)]
    pub is_whole: bool,
    /// Not in a record. The keys that `offset_table` has had for each group. Empty until a group is
    /// removed.
    #[serde(skip)]
    pub keys_by_group: BTreeMap<String, BTreeSet<String>>,
}

impl OffsetChanges {
    fn add(&mut self, next: Self) {
        for topic in next.removed_topics {
            // `A` follows `@` in the order of characters.
            let keys = self.offset_table.range(format!("{topic}@")..format!("{topic}A"));
            let is_own = |key: &&String| split_topic_and_group(key).is_some_and(|it| it.0 == topic);
            for key in keys.map(|(key, _)| key).filter(is_own).cloned().collect::<Vec<_>>() {
                self.offset_table.remove(&key);
            }
        }
        if self.keys_by_group.is_empty() && !next.removed_groups.is_empty() {
            self.offset_table.keys().for_each(|key| index_key(&mut self.keys_by_group, key));
        }
        for group in next.removed_groups {
            for key in self.keys_by_group.remove(&group).unwrap_or_default() {
                self.offset_table.remove(&key);
            }
        }
        let has_index = !self.keys_by_group.is_empty();
        for (key, queues) in next.offset_table {
            if has_index {
                index_key(&mut self.keys_by_group, &key);
            }
            self.offset_table.entry(key).or_default().extend(queues);
        }
    }

    pub(crate) fn sets_back(&self) -> bool {
        !self.set_back.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.removed_topics.is_empty()
            && self.removed_groups.is_empty()
            && self.offset_table.is_empty()
    }
}

fn index_key(keys_by_group: &mut BTreeMap<String, BTreeSet<String>>, key: &str) {
    if let Some((_, group)) = split_topic_and_group(key) {
        keys_by_group.entry(group.to_owned()).or_default().insert(key.to_owned());
    }
}

/// Java: `ConsumerOrderInfoManager.OrderInfo`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OrderInfo {
    /// The client's id of the attempt. The client may repeat the attempt and gets the same
    /// messages.
    #[serde(rename = "a", skip_serializing_if = "Option::is_none")]
    pub attempt_id: Option<String>,
    /// Bit `i`: message `i` is acknowledged.
    #[serde(rename = "cm")]
    pub acked: i64,
    #[serde(rename = "i", skip_serializing_if = "Option::is_none")]
    pub invisible_time: Option<i64>,
    #[serde(rename = "l")]
    pub last_popped: i64,
    /// The first queue offset, then the differences from it.
    #[serde(rename = "o")]
    pub offsets: Vec<i64>,
    /// How often each message was delivered before, by queue offset.
    #[serde(rename = "oc", skip_serializing_if = "Option::is_none")]
    pub counts: Option<BTreeMap<i64, i32>>,
    /// When each message becomes visible again, by queue offset. Only for messages whose time was
    /// changed.
    #[serde(rename = "ot", skip_serializing_if = "Option::is_none")]
    pub visible_at: Option<BTreeMap<i64, i64>>,
    #[serde(rename = "popTime")]
    pub pop_time: i64,
}

/// The names of the entries that have changed.
#[derive(Debug, Default)]
pub(crate) struct DirtyKeys {
    names: BTreeSet<String>,
    /// A record is wanted even if no entry has changed.
    is_touched: bool,
}

impl DirtyKeys {
    /// Asks for a record even if no entry changes.
    pub(crate) fn touch(&mut self) {
        self.is_touched = true;
    }

    pub(crate) fn note(&mut self, name: &str) {
        self.names.insert(name.to_owned());
    }

    /// Whether an entry whose name has this prefix, and for which `holds` returns true, may have
    /// changed.
    pub(crate) fn has_any(&self, prefix: &str, holds: impl Fn(&str) -> bool) -> bool {
        let from = self.names.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let mut here = from.take_while(|name| name.starts_with(prefix));
        here.any(|name| holds(name))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty() && !self.is_touched
    }

    /// Takes at most `most` of the changes. `entry` gives the present value of a name.
    pub(crate) fn take<C: Serialize>(
        &mut self,
        version: DataVersion,
        most: usize,
        entry: impl Fn(&str) -> Option<C>,
    ) -> Option<TableChanges<C>> {
        self.take_with(version, most, entry, |_| 0)
    }

    /// Like [`take`](Self::take). The record gets `further_len` more bytes with a name.
    pub(crate) fn take_with<C: Serialize>(
        &mut self,
        version: DataVersion,
        most: usize,
        entry: impl Fn(&str) -> Option<C>,
        further_len: impl Fn(&str) -> usize,
    ) -> Option<TableChanges<C>> {
        if self.is_empty() {
            return None;
        }
        self.is_touched = false;
        let (mut entries, mut len) = (BTreeMap::new(), 0);
        while entries.len() < most
            && len < TABLE_LEN_MAX
            && let Some(name) = self.names.pop_first()
        {
            let entry = entry(&name);
            len += name.len() + json::to_vec(&entry).len() + further_len(&name);
            entries.insert(name, entry);
        }
        Some(TableChanges { version, entries, is_whole: false })
    }

    /// Notes changes again that could not be written to the log.
    pub(crate) fn put_back<C>(&mut self, taken: Option<TableChanges<C>>) {
        if let Some(taken) = taken {
            self.touch();
            self.names.extend(taken.entries.into_keys());
        }
    }

    /// Forgets the changes that `logged` replaces.
    pub(crate) fn replaced_by<C>(&mut self, logged: &TableChanges<C>) {
        self.is_touched = false;
        if logged.is_whole {
            self.names.clear();
        }
        for name in logged.entries.keys() {
            self.names.remove(name);
        }
    }
}

/// Changed entries of a table, with the table's version; `None`: deleted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TableChanges<C> {
    /// The default for tables without versions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: DataVersion,
    pub entries: BTreeMap<String, Option<C>>,
    /// Not in a record. The table has no other entries, and none of these is `None`.
    #[serde(skip)]
    pub is_whole: bool,
}

fn is_default(version: &DataVersion) -> bool {
    *version == DataVersion::default()
}

impl<C> TableChanges<C> {
    fn whole() -> Self {
        Self { version: DataVersion::default(), entries: BTreeMap::new(), is_whole: true }
    }

    fn add(whole: &mut Option<Self>, next: Option<Self>) {
        let (Some(whole), Some(next)) = (whole, next) else { return };
        whole.version = next.version;
        for (name, entry) in next.entries {
            if entry.is_some() {
                whole.entries.insert(name, entry);
            } else {
                whole.entries.remove(&name);
            }
        }
    }

    /// The entries of a table that a whole state does not have. `names` lists the table.
    pub(crate) fn unknown(&self, names: impl FnOnce() -> Vec<String>) -> Vec<String> {
        let mut names = if self.is_whole { names() } else { Vec::new() };
        names.retain(|name| !self.entries.contains_key(name));
        names
    }
}
