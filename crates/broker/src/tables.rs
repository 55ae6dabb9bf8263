//! The tables that all brokers of one name share, and their files under `config/`. The log has every
//! change, so the files are only copies: for RocketMQ, and for a log without a snapshot.

pub(crate) mod locking;
pub(crate) mod log;
pub(crate) mod pause;
mod progress;
pub(crate) mod quota;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use skua_config::Settings;
use skua_protocol::body::DataVersion;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::names::{METADATA_TOPIC, RETRY_PREFIX};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueId, json};
use skua_store::Store;

use crate::consumer_offsets::{self, ConsumerOffsets};
use crate::copy_on_write_map::CopyOnWriteMap;
use crate::deleted_topics::{self, DeletedTopics};
use crate::files::{ConfigFile, LoadError, SaveError};
use crate::group_queue::GroupQueue;
use crate::group_table::GroupTable;
use crate::pop::modes::{self, RequestModeTable};
use crate::pop::order::{self, ConsumerOrderInfos};
use crate::queue_locks::QueueLocks;
use crate::role::{PromotionError, Role, RoleState};
use crate::static_topics::{self, StaticTopics};
use crate::table_change::{MetadataRecord, ReplicatedTable};
use crate::topic_table::TopicTable;
use crate::users::UserTable;
use locking::MetadataLogLock;
use log::{EntryName, MetadataLogState, MetadataSource};
use pause::ConsumePause;
use progress::DeliveryProgress;
use quota::{Table, TableQuota};

pub(crate) const TOPICS_FILE: &str = "topics.json";
pub(crate) const GROUPS_FILE: &str = "subscriptionGroup.json";
/// File under `config/` that says how many records the other table files include.
pub(crate) const METADATA_CHECKPOINT_FILE: &str = "groupTables.json";
/// A field with a number of records in the topic of table changes. In a leader's answer to a
/// forwarded change of users: the records that have the change. In a request that forwards a commit:
/// the records that the follower has read.
pub(crate) const METADATA_POSITION_FIELD: &str = "tablesAt";
/// A field in a leader's answer to a forwarded question for an offset: the records that the
/// follower must have read before it serves pulls. The offset may be of a topic that was deleted
/// and created again.
pub(crate) const REWIND_POSITION_FIELD: &str = "setBackAt";

/// A field of request 15 from slaves of Skua. The offset must not go back. Java ignores the field.
pub(crate) const ONLY_FORWARD_FIELD: &str = "onlyForward";

/// The queue of [`METADATA_TOPIC`] that has the changes.
pub(crate) const METADATA_QUEUE_ID: QueueId = QueueId(0);

/// The number of records that the group has agreed on, as far as this broker can read them.
pub(crate) fn records_in(store: &Store) -> u64 {
    store.max_offset(METADATA_TOPIC, METADATA_QUEUE_ID).map_or(0, |max| max.0)
}

/// The content of [`METADATA_CHECKPOINT_FILE`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct MetadataCheckpoint {
    next: u64,
    /// See [`MetadataTables::founded`].
    founded: u64,
    /// The log does not have it, and a start from the log does not read the file of offsets.
    offsets_version: Option<DataVersion>,
}

pub(crate) struct MetadataTables {
    pub topics: TopicTable,
    pub groups: GroupTable,
    pub offsets: ConsumerOffsets,
    pub orders: ConsumerOrderInfos,
    pub locks: QueueLocks,
    pub modes: RequestModeTable,
    pub static_topics: StaticTopics,
    pub users: UserTable,
    pub progress: DeliveryProgress,
    pub pause: ConsumePause,
    pub(crate) deleted_topics: DeletedTopics,
    pub quota: TableQuota,
    pub log: MetadataLogLock,
    /// The epoch in which this broker became master; 0 if it is not master.
    pub mastered: AtomicU64,
    /// A copy of [`MetadataLogState::next`] for the pulls at a follower, which must not wait for the lock.
    pub followed: AtomicU64,
    /// Since its start, this broker has led, or has taken its tables from a snapshot in the log.
    pub knows_pause: AtomicBool,
    /// The deleted topics whose queues the disk has refused to empty, each with its place in the log.
    pub(crate) unemptied: CopyOnWriteMap<u64>,
    /// The greatest [`REWIND_POSITION_FIELD`] that this follower was told.
    pub must_follow: AtomicU64,
    /// A copy of [`MetadataLogState::snapshot_due_at`] at a leader, for the dispatch.
    pub snapshot_due_at: AtomicU64,
    /// A new slave has no snapshot that begins before this physical offset.
    pub snapshot_wanted_from: AtomicU64,
    /// The number of records that the files included at the start.
    pub in_files: u64,
    /// The records before this physical offset do not count, because the files are newer.
    pub founded: AtomicU64,
    /// The newest format of the records that this broker has read or written.
    pub log_format: AtomicU32,
    /// The format of a record that this release cannot read; 0 if there was none.
    pub unknown_format: AtomicU32,
    /// This slave's master is a RocketMQ broker, so the tables come by requests.
    pub follows_java: AtomicBool,
    /// This broker has been master, or the slave of a Skua master, since its start.
    pub has_met_skua: AtomicBool,
    /// See [`note_files_taken`](Self::note_files_taken).
    has_taken_files: AtomicBool,
    file: ConfigFile,
    saved: Mutex<MetadataCheckpoint>,
    offsets_file: ConfigFile,
    /// A copy of `offsets_file` for brokers with light queues, so that `enableLmq` may be switched
    /// on and off.
    light_offsets_file: Option<ConfigFile>,
}

impl MetadataTables {
    /// Reads the files, except those of [`load_large_files`](Self::load_large_files).
    pub(crate) fn open(
        settings: &Settings,
        budget: MemoryBudget,
        trace_topic: Option<&str>,
        users: UserTable,
        file: impl Fn(&'static str) -> ConfigFile,
        log_end: PhysicalOffset,
        now: Millis,
    ) -> Result<Self, LoadError> {
        let (broker, stored) = (&settings.broker, &settings.store);
        let topics = TopicTable::new(file(TOPICS_FILE), settings, trace_topic, now);
        let groups = GroupTable::new(file(GROUPS_FILE), stored.enable_lmq, now);

        let step = u64::try_from(broker.consumer_offset_update_version_step).unwrap_or(1);
        let offsets = ConsumerOffsets::new(step, budget, now);
        let offsets_file = file(consumer_offsets::CONSUMER_OFFSET_FILE);
        let light_offsets_file = stored.enable_lmq.then(|| file(consumer_offsets::LMQ_OFFSET_FILE));
        if stored.enable_lmq {
            offsets.has_light_queues();
        }
        let saved = file(METADATA_CHECKPOINT_FILE)
            .load(json::from_trusted::<MetadataCheckpoint>)?
            .unwrap_or_default();
        if let Some(version) = saved.offsets_version {
            offsets.set_version(version);
        }
        Ok(Self {
            topics,
            groups,
            offsets,
            orders: ConsumerOrderInfos::open(file(order::ORDER_INFO_FILE))?,
            locks: QueueLocks::default(),
            modes: RequestModeTable::open(file(modes::REQUEST_MODE_FILE))?,
            static_topics: StaticTopics::open(
                &broker.broker_name,
                file(static_topics::QUEUE_MAPPING_FILE),
                now,
            )?,
            users,
            progress: DeliveryProgress::default(),
            pause: ConsumePause::default(),
            deleted_topics: DeletedTopics::open(
                file(deleted_topics::DELETED_TOPICS_FILE),
                log_end,
            )?,
            quota: TableQuota::new(budget),
            log: MetadataLogLock::new(MetadataLogState::from(saved.next)),
            mastered: AtomicU64::new(0),
            followed: AtomicU64::new(0),
            knows_pause: AtomicBool::new(false),
            unemptied: CopyOnWriteMap::default(),
            must_follow: AtomicU64::new(0),
            snapshot_due_at: AtomicU64::new(u64::MAX),
            in_files: saved.next,
            snapshot_wanted_from: AtomicU64::new(0),
            founded: saved.founded.into(),
            log_format: AtomicU32::new(0),
            unknown_format: AtomicU32::new(0),
            follows_java: AtomicBool::new(false),
            has_met_skua: AtomicBool::new(false),
            has_taken_files: AtomicBool::new(false),
            file: file(METADATA_CHECKPOINT_FILE),
            saved: Mutex::new(saved),
            offsets_file,
            light_offsets_file,
        })
    }

    /// Set if the log has a record that only a newer release can apply.
    pub(crate) fn unknown_format(&self) -> Option<PromotionError> {
        let format = self.unknown_format.load(Ordering::SeqCst);
        (format != 0).then_some(PromotionError::Format(format))
    }

    /// Reads the files of topics, groups and offsets. A start does not need them if the log has the tables.
    pub(crate) fn load_large_files(&self) -> Result<(), LoadError> {
        self.topics.load()?;
        self.groups.load()?;
        let light = self.light_offsets_file.as_ref();
        if !light.map_or(Ok(false), |light| self.offsets.load(light))? {
            self.offsets.load(&self.offsets_file)?;
        }
        Ok(())
    }

    /// From now on the tables in memory count, and not the records before `until`. Call this before
    /// the tables get entries that are in no record.
    pub(crate) fn overrule_log(
        &self,
        store: &Store,
        until: PhysicalOffset,
    ) -> Result<(), SaveError> {
        let next = records_in(store);
        {
            let mut log = self.log.lock();
            *log = MetadataLogState::from(next);
            log.source = MetadataSource::Files;
            self.followed.store(next, Ordering::SeqCst);
            self.founded.store(until.0, Ordering::SeqCst);
        }
        self.save_position(next)
    }

    /// The tables are from the files, and the records so far do not count. The broker also starts if it
    /// cannot write that down, because it must serve consumers and delete files on a full disk.
    pub(crate) fn take_files(&self, store: &Store) {
        self.has_taken_files.store(true, Ordering::SeqCst);
        let saved = self.overrule_log(store, store.appended());
        if let Err(error) = saved.and_then(|()| self.note_files_taken(store)) {
            skua_coverage::warn!(%error, "tables cannot be changed yet");
        }
    }

    /// Keeps the next start from taking the files again. This must succeed before the log gets a change.
    pub(crate) fn note_files_taken(&self, store: &Store) -> Result<(), SaveError> {
        if self.has_taken_files.load(Ordering::SeqCst) {
            self.save_position(records_in(store))?;
            store.sign().map_err(|cause| SaveError::new("../lock", cause))?;
            self.has_taken_files.store(false, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Whether the tables of this slave may not come from a log, because its master may be RocketMQ's.
    pub(crate) fn may_follow_java(&self) -> bool {
        self.follows_java.load(Ordering::SeqCst)
            || !self.has_met_skua.load(Ordering::SeqCst)
                && self.log.lock().source != MetadataSource::Log
    }

    /// Records from `end` on count, because the log may have been truncated since it was overruled.
    pub(crate) fn trust_log_from(&self, end: PhysicalOffset) -> Result<(), SaveError> {
        if self.founded.fetch_min(end.0, Ordering::SeqCst) <= end.0 {
            return Ok(());
        }
        let next = lock(&self.saved).next;
        self.save_position(next)
    }

    fn save_position(&self, next: u64) -> Result<(), SaveError> {
        let mut saved = lock(&self.saved);
        let founded = self.founded.load(Ordering::SeqCst);
        let content =
            MetadataCheckpoint { next, founded, offsets_version: Some(self.offsets.version()) };
        if *saved != content {
            self.file.save(|| json::to_vec(&content))?;
            *saved = content;
        }
        Ok(())
    }

    /// Changes groups at a master. The marker of a drain also changes the routes of all topics.
    pub(crate) fn change_groups<T>(&self, now: Millis, change: impl FnOnce(&GroupTable) -> T) -> T {
        let before = self.groups.withheld_permission();
        let result = change(&self.groups);
        if self.groups.withheld_permission() != before {
            self.topics.note_new_permission(true, now);
        }
        result
    }

    /// Whether the tables have only what follows from the configuration.
    pub(crate) fn are_blank(&self) -> bool {
        self.topics.has_only_system_topics()
            && self.groups.count() <= skua_protocol::names::SYSTEM_GROUPS.len()
            && self.users.are_only_configured()
    }

    /// The tables in the order in which a record is applied.
    fn logged(&self) -> [&dyn ReplicatedTable; 11] {
        [
            &self.offsets,
            &self.static_topics,
            &self.topics,
            &self.groups,
            &self.orders,
            &self.locks,
            &self.modes,
            &self.users,
            &self.progress,
            &self.pause,
            &self.deleted_topics,
        ]
    }

    /// All entries of all tables.
    pub(crate) fn entry_names(&self) -> Vec<EntryName> {
        let mut all = Vec::new();
        for (table, logged) in self.logged().iter().enumerate() {
            all.extend(logged.entry_names().into_iter().map(|name| EntryName { table, name }));
        }
        all
    }

    pub(crate) fn note_entry(&self, entry: EntryName) {
        self.logged()[entry.table].note_entry(&entry.name);
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.logged().iter().any(|table| table.has_changes())
    }

    /// See [`ReplicatedTable::has_urgent_changes`].
    pub(crate) fn has_urgent_changes(&self) -> bool {
        self.logged().iter().any(|table| table.has_urgent_changes())
    }

    /// Whether topics or subscription groups have changes that are not in the log yet.
    pub(crate) fn has_config_changes(&self) -> bool {
        self.topics.has_changes() || self.groups.has_changes()
    }

    /// The format for a new record. Only the key `formatVersion` raises it, so that the previous
    /// release can use the log until an operator decides otherwise. It never goes back.
    pub(crate) fn format(&self, settings: &Settings) -> u32 {
        let wanted = settings.broker.format_version;
        self.log_format.fetch_max(wanted, Ordering::SeqCst).max(wanted)
    }

    /// Takes the changes for the record with the queue offset `at`.
    pub(crate) fn take_changes(&self, at: u64, format: u32) -> MetadataRecord {
        let mut change = MetadataRecord { format, at, ..MetadataRecord::default() };
        self.logged().iter().for_each(|table| table.take_changes(&mut change));
        self.quota.count(&change);
        change
    }

    pub(crate) fn put_back(&self, mut change: MetadataRecord) {
        self.logged().iter().for_each(|table| table.put_back(&mut change));
    }

    /// Returns true if topics have changed.
    pub(crate) fn apply_logged(&self, mut change: MetadataRecord) -> bool {
        self.quota.count(&change);
        self.logged().iter().for_each(|table| table.apply_logged(&mut change));
        change.has_changed_topics
    }

    /// Saves the files that lack a change, and the position in the log that they are from.
    pub(crate) fn save_consumed(
        &self,
        store: &Store,
        role: &RoleState,
        now: Millis,
    ) -> Result<(), SaveError> {
        // Read the position first, so that the files are never older than it says.
        let next = self.log.lock().kept();
        self.save_offsets(store)?;
        // Only the master decides which entries are removed.
        if self.orders.is_changed() && role.get() == Role::Master {
            let still_exists = |topic: &str, group: &str| {
                self.topics.contains(topic) && self.groups.contains(group)
            };
            self.orders.remove_stale(still_exists, now);
        }
        self.orders.save()?;
        self.export_definitions(store)?;
        self.note_files_taken(store)?;
        self.save_position(next)
    }

    /// Saves the tables that RocketMQ writes at each change, if their files lack one.
    pub(crate) fn export_definitions(&self, store: &Store) -> Result<(), SaveError> {
        for topic in self.deleted_topics.expire(store.min_physical_offset()) {
            self.quota.release(Table::Deletions, &topic);
        }
        self.deleted_topics.export()?;
        self.topics.export()?;
        self.groups.export()?;
        self.modes.export()?;
        self.static_topics.export()?;
        self.users.export()
    }

    fn save_offsets(&self, store: &Store) -> Result<(), SaveError> {
        let _turn = self.offsets_file.take_turn();
        let confirmed = store.confirmed();
        let Some(content) = self.offsets.encode_if_changed(confirmed) else { return Ok(()) };
        let light = self.light_offsets_file.as_ref();
        let saved = light
            .map_or(Ok(()), |file| file.save(|| content.clone()))
            .and_then(|()| self.offsets_file.save(|| content));
        if saved.is_err() {
            self.offsets.note_change();
        }
        saved
    }

    /// How many records this follower has read.
    pub(crate) fn records_read(&self) -> u64 {
        self.followed.load(Ordering::SeqCst)
    }

    /// Whether this follower has not read all records that its leader has named in an answer.
    pub(crate) fn lacks_records(&self) -> bool {
        self.followed.load(Ordering::SeqCst) < self.must_follow.load(Ordering::SeqCst)
    }

    /// The groups whose popped messages come back through this retry topic.
    pub(crate) fn popping_groups<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a str> {
        let name = topic.strip_prefix(RETRY_PREFIX).filter(|_| self.topics.contains(topic));
        let name = name.unwrap_or_default();
        let groups = name.match_indices('_').map(|(end, _)| &name[..end]);
        groups.filter(move |group| {
            self.offsets.committed(GroupQueue { topic, group, queue: 0 }).is_some()
        })
    }
}
