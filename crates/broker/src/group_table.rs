//! Subscription groups (Java: `SubscriptionGroupManager`). The file is `subscriptionGroup.json`.
//!
//! Readers take no lock. A change is in the log before its request is answered.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Mutex};

use skua_protocol::body::{DataVersion, SubscriptionGroupConfig, SubscriptionGroupTable};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, TooManyQueues, json, names};
use skua_store::is_lmq;

use crate::copy_on_write_map::CopyOnWriteMap;
use crate::files::{ConfigFile, LoadError, SaveError};
use crate::table_change::{
    CONFIGS_PER_RECORD_MAX, DirtyKeys, ForbiddenTable, MetadataRecord, ReplicatedTable,
};
use crate::tables::quota::{TableEntry, TableQuotaError, TableWriter};
use crate::topic_table::attributes::{self, AttributeError, GROUP_ATTRIBUTES};

/// Maximum number of groups that one heartbeat may create.
const AUTO_CREATED_GROUPS_MAX: usize = 100;

/// Bit in the forbidden table: the group may not read the topic (Java: `INDEX_PERM_READ`).
pub(crate) const FORBID_READ_BIT: i32 = 1 << 2;

pub(crate) struct GroupTable {
    groups: CopyOnWriteMap<SubscriptionGroupConfig>,
    /// For each group, the forbidden operations as bits by topic.
    forbidden: CopyOnWriteMap<BTreeMap<String, i32>>,
    /// Locked by every change of groups or forbidden topics.
    version: Mutex<DataVersion>,
    /// Changes for the log of the broker's group. Lock the version first.
    journal: Mutex<DirtyKeys>,
    file: ConfigFile,
    /// Light queues are enabled, so groups that are named like them need not be created
    /// (Java: `LmqSubscriptionGroupManager`).
    light: bool,
    /// See [`withheld_permission`](Self::withheld_permission). Each send and each pull reads it.
    withheld_permission: AtomicI32,
}

/// Which groups are created by their first use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AutoCreateGroups {
    pub users: bool,
    pub systems: bool,
}

/// Longest configuration of a group, as it is written to the file.
const CONFIG_LEN_MAX: usize = 64 << 10;

/// Why a group was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GroupError {
    #[error(transparent)]
    Name(#[from] names::NameError),
    #[error(transparent)]
    Queues(#[from] TooManyQueues),
    #[error("a heartbeat would create {0} groups, the limit is {AUTO_CREATED_GROUPS_MAX}")]
    TooManyNew(usize),
    #[error("the configuration of a group has {0} bytes, the limit is {CONFIG_LEN_MAX}")]
    TooLong(usize),
    #[error(transparent)]
    Attribute(#[from] AttributeError),
    #[error(transparent)]
    Table(#[from] TableQuotaError),
}

impl GroupTable {
    /// A table with the system's groups.
    pub(crate) fn new(file: ConfigFile, light: bool, now: Millis) -> Self {
        let table = Self {
            groups: CopyOnWriteMap::default(),
            forbidden: CopyOnWriteMap::default(),
            version: Mutex::new(DataVersion::new(now)),
            journal: Mutex::default(),
            file,
            light,
            withheld_permission: AtomicI32::new(0),
        };
        for group in names::SYSTEM_GROUPS {
            table.groups.insert(group, Arc::new(SubscriptionGroupConfig::new(group)));
        }
        table
    }

    /// Adds the groups in the file. They may replace the system's.
    pub(crate) fn load(&self) -> Result<(), LoadError> {
        if let Some(file) = self.file.load(json::from_trusted::<SubscriptionGroupTable>)? {
            for (name, config) in file.subscription_group_table {
                let config = SubscriptionGroupConfig { group_name: name.clone(), ..config };
                self.groups.insert(&name, Arc::new(config));
            }
            *lock(&self.version) = file.data_version;
            self.add_forbidden(file.forbidden_table);
            self.read_drain_markers();
        }
        Ok(())
    }

    /// The permissions that a drain takes away. See [`names::DRAIN_GROUP_PREFIX`].
    pub(crate) fn withheld_permission(&self) -> i32 {
        self.withheld_permission.load(Ordering::SeqCst)
    }

    /// Call this after a change of groups, before the version is unlocked.
    fn read_drain_markers(&self) {
        let groups = self.after(Some(names::DRAIN_GROUP_PREFIX));
        let markers = groups.take_while(|it| it.group_name.starts_with(names::DRAIN_GROUP_PREFIX));
        let bits = markers.fold(0, |bits, marker| bits | marker.broker_id as i32);
        self.withheld_permission.store(bits, Ordering::SeqCst);
    }

    pub(crate) fn is_light(&self, group: &str) -> bool {
        self.light && is_lmq(group) && group.len() <= names::NAME_LEN_MAX
    }

    pub(crate) fn get(&self, group: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        if self.is_light(group) {
            return Some(Arc::new(SubscriptionGroupConfig::new(group)));
        }
        self.groups.get(group)
    }

    /// Names of all groups, sorted.
    pub(crate) fn names(&self) -> Vec<Arc<str>> {
        self.groups.entries().into_iter().map(|(name, _)| name).collect()
    }

    /// The groups whose names are greater than `after`, sorted by name.
    pub(crate) fn after(
        &self,
        after: Option<&str>,
    ) -> impl Iterator<Item = Arc<SubscriptionGroupConfig>> {
        self.groups.values_after(after)
    }

    pub(crate) fn count(&self) -> usize {
        self.groups.len()
    }

    pub(crate) fn contains(&self, group: &str) -> bool {
        self.is_light(group) || self.groups.contains(group)
    }

    /// Whether [`find`](Self::find) would create the group.
    pub(crate) fn would_create(&self, group: &str, auto: AutoCreateGroups) -> bool {
        !self.contains(group) && may_create(group, auto)
    }

    /// The group. Creates it if it does not exist and its first use may create it.
    pub(crate) fn find(
        &self,
        group: &str,
        auto: AutoCreateGroups,
        by: &TableWriter<'_>,
        now: Millis,
    ) -> Result<Option<Arc<SubscriptionGroupConfig>>, GroupError> {
        self.make(std::iter::once(group), auto, by, now)?;
        Ok(self.get(group))
    }

    /// Creates the missing groups whose first use may create them, with one write.
    pub(crate) fn make<'a>(
        &self,
        groups: impl Iterator<Item = &'a str>,
        auto: AutoCreateGroups,
        by: &TableWriter<'_>,
        now: Millis,
    ) -> Result<(), GroupError> {
        let missing: BTreeSet<&str> = groups.filter(|g| self.would_create(g, auto)).collect();
        if missing.len() > AUTO_CREATED_GROUPS_MAX {
            return Err(GroupError::TooManyNew(missing.len()));
        }
        if missing.is_empty() {
            return Ok(());
        }
        let mut version = lock(&self.version);
        let configs = Vec::from_iter(missing.iter().map(|it| SubscriptionGroupConfig::new(*it)));
        by.admit(&Vec::from_iter(configs.iter().map(TableEntry::group)))?;
        for (group, config) in missing.into_iter().zip(configs) {
            if self.groups.get_or_insert_with(group, || config).1 {
                tracing::info!(group, "subscription group created by its first use");
                version.bump(now);
                self.note(group);
            }
        }
        self.file.note_change();
        Ok(())
    }

    /// Sets configurations. If one is wrong, none is set.
    pub(crate) fn update(
        &self,
        mut configs: Vec<SubscriptionGroupConfig>,
        by: &TableWriter<'_>,
        now: Millis,
    ) -> Result<(), GroupError> {
        for config in &mut configs {
            names::check_group(&config.group_name)?;
            config.retry_queue_nums.check("retryQueueNums")?;
            let there = self.groups.get(&config.group_name);
            let current = there.as_deref().map(|there| &there.attributes);
            config.attributes = attributes::alter(&GROUP_ATTRIBUTES, current, &config.attributes)?;
            let len = json::to_vec(config).len();
            if len > CONFIG_LEN_MAX {
                return Err(GroupError::TooLong(len));
            }
        }
        let mut version = lock(&self.version);
        configs.retain(|config| !self.is_light(&config.group_name));
        by.admit(&Vec::from_iter(configs.iter().map(TableEntry::group)))?;
        for config in configs {
            tracing::info!(group = %config.group_name, config = %String::from_utf8_lossy(&skua_protocol::json::to_vec(&config)), "subscription group changed");
            let name = config.group_name.clone();
            self.groups.insert(&name, Arc::new(config));
            version.bump(now);
            self.note(&name);
        }
        self.read_drain_markers();
        self.file.note_change();
        Ok(())
    }

    pub(crate) fn remove(&self, group: &str, now: Millis) {
        let mut version = lock(&self.version);
        self.forbidden.remove(group);
        // The other members may not know yet that the group does not exist.
        self.note(group);
        if self.groups.remove(group).is_none() {
            return;
        }
        version.bump(now);
        self.read_drain_markers();
        self.file.note_change();
    }

    pub(crate) fn may_read(&self, group: &str, topic: &str) -> bool {
        let bits = self.forbidden.get(group).and_then(|topics| topics.get(topic).copied());
        bits.is_none_or(|bits| bits & FORBID_READ_BIT == 0)
    }

    fn add_forbidden(&self, forbidden: ForbiddenTable) {
        for (group, topics) in forbidden {
            self.forbidden.insert(&group, Arc::new(topics));
        }
    }

    fn forbidden_to<'a>(&self, groups: impl IntoIterator<Item = &'a String>) -> ForbiddenTable {
        let topics = |group: &String| Some((group.clone(), (*self.forbidden.get(group)?).clone()));
        groups.into_iter().filter_map(topics).collect()
    }

    /// Removes the entries of all groups that `new` does not have, and sets the others.
    fn replace_forbidden(&self, new: ForbiddenTable) {
        for group in self.forbidden.names().iter().filter(|group| !new.contains_key(*group)) {
            self.forbidden.remove(group);
        }
        self.add_forbidden(new);
    }

    /// Allows or forbids a group to read a topic.
    pub(crate) fn set_readable(
        &self,
        group: &str,
        topic: &str,
        readable: bool,
        by: &TableWriter<'_>,
        now: Millis,
    ) -> Result<(), GroupError> {
        let mut version = lock(&self.version);
        let mut topics = self.forbidden.get(group).map(Arc::unwrap_or_clone).unwrap_or_default();
        if readable {
            topics.remove(topic);
        } else {
            topics.insert(topic.to_owned(), FORBID_READ_BIT);
        }
        by.admit(&[TableEntry::forbidden(group, topics.keys())])?;
        if topics.is_empty() {
            self.forbidden.remove(group);
        } else {
            self.forbidden.insert(group, Arc::new(topics));
        }
        version.bump(now);
        self.note(group);
        self.file.note_change();
        Ok(())
    }

    fn note(&self, group: &str) {
        lock(&self.journal).note(group);
    }

    /// Makes this table equal to the master's.
    pub(crate) fn copy_from_master(&self, mut table: SubscriptionGroupTable) {
        for (name, config) in &mut table.subscription_group_table {
            config.group_name.clone_from(name);
        }
        let mut version = lock(&self.version);
        if self.page(*version, None) == table {
            return;
        }
        for (name, _) in self.groups.entries() {
            if !table.subscription_group_table.contains_key(&*name) {
                self.groups.remove(&name);
            }
        }
        for (name, config) in table.subscription_group_table {
            self.groups.insert(&name, Arc::new(config));
        }
        *version = table.data_version;
        self.replace_forbidden(table.forbidden_table);
        self.read_drain_markers();
        self.file.note_change();
    }

    pub(crate) fn version(&self) -> DataVersion {
        *lock(&self.version)
    }

    /// The content of the file.
    pub(crate) fn snapshot(&self) -> SubscriptionGroupTable {
        self.page(self.version(), None)
    }

    /// The groups at these positions in the order of the names, for the answer to request 201.
    /// `None`: the whole table.
    pub(crate) fn page(
        &self,
        data_version: DataVersion,
        range: Option<Range<usize>>,
    ) -> SubscriptionGroupTable {
        let groups = self.groups.page(range.clone().unwrap_or(0..usize::MAX)).into_iter();
        let groups: BTreeMap<_, _> =
            groups.map(|(name, config)| (name.to_string(), (*config).clone())).collect();
        let forbidden_table = match range {
            Some(_) => self.forbidden_to(groups.keys()),
            None => self.forbidden_to(&self.forbidden.names()),
        };
        SubscriptionGroupTable { data_version, forbidden_table, subscription_group_table: groups }
    }

    /// Visits all groups, in any order.
    pub(crate) fn for_each(&self, visit: impl FnMut(&Arc<SubscriptionGroupConfig>)) {
        self.groups.for_each(visit);
    }

    /// See [`ConfigFile::export`].
    pub(crate) fn export(&self) -> Result<(), SaveError> {
        self.file.export(|| json::to_vec(&self.snapshot()))
    }

    pub(crate) fn save(&self) -> Result<(), SaveError> {
        self.file.save(|| json::to_vec(&self.snapshot()))
    }
}

fn may_create(group: &str, auto: AutoCreateGroups) -> bool {
    let wanted = auto.users || auto.systems && names::is_system_group(group);
    wanted && !group.starts_with(names::DRAIN_GROUP_PREFIX) && names::check_group(group).is_ok()
}

impl ReplicatedTable for GroupTable {
    fn entry_names(&self) -> Vec<String> {
        // Something can be forbidden to a group that does not exist.
        self.groups.names().into_iter().chain(self.forbidden.names()).collect()
    }

    fn note_entry(&self, name: &str) {
        self.note(name);
    }

    fn has_changes(&self) -> bool {
        !lock(&self.journal).is_empty()
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let version = lock(&self.version);
        let config = |name: &str| self.groups.get(name).map(|config| (*config).clone());
        let forbidden =
            |name: &str| self.forbidden.get(name).map_or(0, |it| json::to_vec(&*it).len());
        change.groups =
            lock(&self.journal).take_with(*version, CONFIGS_PER_RECORD_MAX, config, forbidden);
        change.forbidden = self.forbidden_to(change.groups.iter().flat_map(|it| it.entries.keys()));
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.journal).put_back(change.groups.take());
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.groups.take() else { return };
        let mut version = lock(&self.version);
        lock(&self.journal).replaced_by(&logged);
        for name in logged.unknown(|| self.groups.names()) {
            self.groups.remove(&name);
        }
        let forbidden = std::mem::take(&mut change.forbidden);
        if logged.is_whole {
            self.replace_forbidden(forbidden);
        } else {
            for group in logged.entries.keys().filter(|group| !forbidden.contains_key(*group)) {
                self.forbidden.remove(group);
            }
            self.add_forbidden(forbidden);
        }
        for (name, config) in logged.entries {
            let config =
                config.map(|it| SubscriptionGroupConfig { group_name: name.clone(), ..it });
            match config {
                Some(config) if self.groups.get(&name).as_deref() == Some(&config) => {}
                Some(config) => drop(self.groups.insert(&name, Arc::new(config))),
                None => drop(self.groups.remove(&name)),
            }
        }
        *version = logged.version;
        self.read_drain_markers();
        self.file.note_change();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::tests::memory_files;

    const ALL: AutoCreateGroups = AutoCreateGroups { users: true, systems: true };
    const SYSTEMS: AutoCreateGroups = AutoCreateGroups { users: false, systems: true };

    fn open(files: &skua_store::ConfigFiles) -> GroupTable {
        let file = ConfigFile::new(files.clone(), "subscriptionGroup.json");
        let table = GroupTable::new(file, false, Millis(0));
        table.load().expect("readable");
        table
    }

    #[test]
    fn groups_come_into_being_by_use_only_where_allowed() {
        let files = memory_files();
        let table = open(&files);
        assert!(table.find("g", SYSTEMS, &TableWriter::BROKER, Millis(1)).expect("room").is_none());
        assert!(
            table
                .find("CID_RMQ_SYS_X", SYSTEMS, &TableWriter::BROKER, Millis(1))
                .expect("room")
                .is_some()
        );
        assert!(
            table.find("bad name", ALL, &TableWriter::BROKER, Millis(1)).expect("room").is_none()
        );
        assert!(table.find("g", ALL, &TableWriter::BROKER, Millis(1)).expect("room").is_some());
        table.export().expect("memory");
        assert!(open(&files).contains("g"));
    }

    #[test]
    fn forbidden_topics_count_for_the_length_of_a_record() {
        let table = open(&memory_files());
        let topics = |group: &str| {
            (group.to_owned(), (0..200).map(|nth| (format!("{nth:0127}"), 4)).collect())
        };
        table.add_forbidden(["a", "b"].map(topics).into());
        ["a", "b"].into_iter().for_each(|group| table.note_entry(group));
        let mut logged = 0;
        while table.has_changes() {
            let mut change = MetadataRecord::default();
            table.take_changes(&mut change);
            assert!(change.forbidden.len() <= 1);
            logged += change.forbidden.len();
        }
        assert_eq!(logged, 2);
    }

    #[test]
    fn forbidden_topics_are_kept_per_group() {
        let files = memory_files();
        let table = open(&files);
        table
            .set_readable("g", "t", false, &TableWriter::BROKER, Millis(1))
            .expect("there is room");
        assert!(!table.may_read("g", "t"));
        assert!(table.may_read("g", "u"));
        table.export().expect("memory");
        assert!(!open(&files).may_read("g", "t"));
        table.set_readable("g", "t", true, &TableWriter::BROKER, Millis(1)).expect("there is room");
        assert!(table.may_read("g", "t"));
    }

    #[test]
    fn a_list_with_one_bad_group_changes_nothing() {
        let table = open(&memory_files());
        let configs = vec![SubscriptionGroupConfig::new("g"), SubscriptionGroupConfig::new("")];
        assert!(table.update(configs, &TableWriter::BROKER, Millis(0)).is_err());
        assert!(!table.contains("g"));
    }
}
