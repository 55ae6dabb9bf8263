//! The topics of the broker (Java: `TopicConfigManager`). The file is `topics.json`.
//!
//! Readers take no lock. A change is in the log before its request is answered, because a topic
//! with acknowledged messages must exist after a crash.

pub(crate) use skua_protocol::attributes;
mod system;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use prefetch_index::prefetch_index;
use skua_config::Settings;
use skua_protocol::blocking::block_in_place;
use skua_protocol::body::{
    DataVersion, PERM_INHERIT, PERM_READ, PERM_WRITE, TopicConfig, TopicConfigSerializeWrapper,
};
use skua_protocol::names::{AUTO_CREATE_TOPIC, MESSAGE_TYPE};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, QueueCount, QueueId, TooManyQueues, json};
use skua_store::{can_have_queues, is_lmq};
use smol_str::SmolStr;

use crate::copy_on_write_map::CopyOnWriteMap;
use crate::files::{ConfigFile, LoadError, SaveError};
use crate::stats::TopicStats;
use crate::table_change::{CONFIGS_PER_RECORD_MAX, DirtyKeys, MetadataRecord, ReplicatedTable};
use crate::tables::locking::lock_in_place;
use crate::tables::quota::{TableEntry, TableQuotaError, TableWriter};
use attributes::{AttributeError, Attributes};

/// Light queues exist without being created, so this is the only check of their names.
fn can_be_light_queue(topic: &str) -> bool {
    is_lmq(topic) && can_have_queues(topic)
}

/// Name servers keep at most one route of a deleted topic for this many topics.
const DEAD_ROUTE_SHARE: usize = 8;
/// `topic_sys_flag`: the topic belongs to a unit.
pub(crate) const SYS_FLAG_UNIT: i32 = 1;
/// `topic_sys_flag`: some unit subscribes to the topic.
pub(crate) const SYS_FLAG_UNIT_SUB: i32 = 2;

/// The configuration and the counters of a topic.
pub(crate) struct Topic {
    pub config: TopicConfig,
    /// The name again, because a short one needs no further access to memory here.
    pub name: SmolStr,
    /// Stays when the configuration changes.
    pub stats: Arc<TopicStats>,
    /// Number of the topic's last change; 0 if it has not changed since the start.
    pub change: u64,
}

impl Topic {
    /// The value of an attribute that is a number.
    pub(crate) fn number<T: std::str::FromStr>(&self, attribute: &str) -> Option<T> {
        self.config.attributes.get(attribute)?.parse().ok()
    }

    /// Asks the processor for the memory that the metrics of this topic need. With many topics,
    /// waiting for it would be most of their cost.
    pub(crate) fn prefetch_metrics(&self) {
        prefetch_index(std::slice::from_ref(&self.config.attributes), 0);
        prefetch_index(std::slice::from_ref(&self.name), 0);
        self.stats.prefetch();
    }
}

thread_local! {
    /// Whether this thread has used a new topic since [`note_new_topics`] began.
    static USES_NEW_TOPIC: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`. Returns whether it created, changed or used a topic on this thread that the name
/// servers may not know yet. If calls are nested, only the innermost call notices a topic.
pub fn note_new_topics<T>(work: impl FnOnce() -> T) -> (T, bool) {
    let before = USES_NEW_TOPIC.replace(false);
    let result = work();
    (result, USES_NEW_TOPIC.replace(before))
}

pub(crate) struct TopicTable {
    topics: CopyOnWriteMap<Topic>,
    /// The changed topics that are or were compacted or have batch queues, until the store is told.
    changed_kinds: Mutex<BTreeSet<String>>,
    /// Held while they are visited, which may wait for the disk.
    visiting_kinds: Mutex<()>,
    changes: Mutex<TopicChangeState>,
    /// Some changes are not in the group's log yet.
    has_changes: AtomicBool,
    /// The name servers know all changes up to this number.
    known: AtomicU64,
    file: ConfigFile,
    /// A topic with batch queues has changed. The store's recovery reads these from the file.
    must_save: AtomicBool,
    /// The topics that follow from the configuration.
    system: BTreeSet<String>,
    /// The counters of all light queues together. Nobody creates their topics.
    light: Option<Arc<TopicStats>>,
}

#[derive(Default)]
struct TopicChangeState {
    version: DataVersion,
    /// Number of changes since the start.
    count: u64,
    /// Topics that changed since the last registration.
    unregistered: BTreeSet<String>,
    /// The next registration must have all topics.
    are_all_unregistered: bool,
    /// Topics that were deleted since the last registration with all topics.
    deleted: usize,
    /// Changes for the log.
    journal: DirtyKeys,
    /// System topics that the log does not have, because the configuration has changed.
    unlogged: Vec<String>,
}

/// The topic that the first message to it asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AutoCreateTopic<'a> {
    pub topic: &'a str,
    /// The topic whose configuration the new topic gets.
    pub template: &'a str,
    pub queues: i32,
    pub sys_flag: i32,
    /// The value of the attribute `message.type`.
    pub message_type: Option<&'a str>,
}

impl TopicTable {
    /// A table with the system's topics.
    pub(crate) fn new(
        file: ConfigFile,
        settings: &Settings,
        trace_topic: Option<&str>,
        now: Millis,
    ) -> Self {
        let system = system::system_topics(settings, trace_topic);
        let table = Self {
            topics: CopyOnWriteMap::default(),
            changed_kinds: Mutex::default(),
            visiting_kinds: Mutex::default(),
            changes: Mutex::new(TopicChangeState {
                version: DataVersion::new(now),
                ..TopicChangeState::default()
            }),
            has_changes: AtomicBool::new(false),
            known: AtomicU64::new(0),
            file,
            must_save: AtomicBool::new(false),
            system: system.iter().map(|config| config.topic_name.clone()).collect(),
            light: settings.store.enable_lmq.then(Arc::default),
        };
        for config in system {
            table.put(config);
        }
        table
    }

    /// Adds the topics in the file. They may replace the system's.
    pub(crate) fn load(&self) -> Result<(), LoadError> {
        if let Some(file) = self.file.load(json::from_trusted::<TopicConfigSerializeWrapper>)? {
            for (name, config) in file.topic_config_table {
                self.put(TopicConfig { topic_name: name, ..config });
            }
            // The file has these topics already.
            self.must_save.store(false, Ordering::SeqCst);
            lock_in_place(&self.changes).version = file.data_version;
        }
        Ok(())
    }

    pub(crate) fn get(&self, topic: &str) -> Option<Arc<Topic>> {
        match &self.light {
            // Java: `LmqTopicConfigManager`.
            Some(stats) if can_be_light_queue(topic) => {
                let config = TopicConfig::new(topic, 1, PERM_READ | PERM_WRITE);
                Some(Arc::new(Topic {
                    config,
                    name: topic.into(),
                    stats: stats.clone(),
                    change: 0,
                }))
            }
            _ => self.topics.get(topic),
        }
    }

    pub(crate) fn contains(&self, topic: &str) -> bool {
        (self.light.is_some() && can_be_light_queue(topic)) || self.topics.contains(topic)
    }

    /// Like [`contains`](Self::contains), but false for light queues.
    pub(crate) fn has_entry(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }

    pub(crate) fn count(&self) -> usize {
        self.topics.len()
    }

    pub(crate) fn has_only_system_topics(&self) -> bool {
        self.count() <= self.system.len()
    }

    /// Notes the system topics that the log does not have. For a broker that becomes master.
    pub(crate) fn note_new_system_topics(&self) {
        let mut changes = lock_in_place(&self.changes);
        for name in std::mem::take(&mut changes.unlogged) {
            self.note(&mut changes, &name);
        }
    }

    pub(crate) fn is_ordered(&self, topic: &str) -> bool {
        self.get(topic).is_some_and(|topic| topic.config.order)
    }

    /// A request that has waited for messages asks this, because the permission may have changed.
    pub(crate) fn is_unreadable(&self, topic: &str) -> bool {
        self.get(topic).is_some_and(|topic| !topic.config.is_readable())
    }

    pub(crate) fn version(&self) -> DataVersion {
        lock_in_place(&self.changes).version
    }

    /// All topics, sorted by name.
    pub(crate) fn all(&self) -> Vec<Arc<Topic>> {
        self.topics.values()
    }

    /// The topics whose names are greater than `after`, sorted by name.
    pub(crate) fn after(&self, after: Option<&str>) -> impl Iterator<Item = Arc<Topic>> {
        self.topics.values_after(after)
    }

    /// Visits the topics that have changed since the last call, and are or were compacted or have batch
    /// queues. `None` is a deleted topic.
    pub(crate) fn take_changed_kinds(&self, mut visit: impl FnMut(&str, Option<&TopicConfig>)) {
        // The lock makes a second caller wait until its topics are visited.
        let _visiting = lock(&self.visiting_kinds);
        let names = std::mem::take(&mut *lock(&self.changed_kinds));
        for name in names {
            visit(&name, self.topics.get(&name).as_ref().map(|topic| &topic.config));
        }
    }

    /// Notes the old or the new configuration of a changed topic.
    fn note_kind(&self, config: &TopicConfig) {
        if config.has_batch_queues() {
            self.must_save.store(true, Ordering::SeqCst);
        }
        if config.has_batch_queues() || config.is_compacted() {
            lock(&self.changed_kinds).insert(config.topic_name.clone());
        }
    }

    /// The number of changes of entries since the start, also of those that keep the version.
    pub(crate) fn entry_changes(&self) -> u64 {
        self.topics.changes()
    }

    /// Notes that the answer depends on this topic. The answer then waits until the name servers
    /// know the topic, so that clients find its route at once.
    pub(crate) fn note_use(&self, topic: &Topic) {
        if topic.change > self.known.load(Ordering::Relaxed) {
            USES_NEW_TOPIC.set(true);
        }
    }

    /// Number of the last change.
    pub(crate) fn last_change(&self) -> u64 {
        lock_in_place(&self.changes).count
    }

    /// Notes that the name servers know all changes up to this one, or that they took too long.
    pub(crate) fn set_known(&self, change: u64) {
        self.known.fetch_max(change, Ordering::Relaxed);
    }

    /// Replaces a topic's configuration, without noting a change.
    fn put(&self, config: TopicConfig) -> Arc<Topic> {
        let change = self.topics.get(&config.topic_name).map_or(0, |topic| topic.change);
        self.put_changed(config, change)
    }

    fn put_changed(&self, config: TopicConfig, change: u64) -> Arc<Topic> {
        let stats = self.get(&config.topic_name).map(|topic| topic.stats.clone());
        let name = SmolStr::from(&config.topic_name);
        let topic = Arc::new(Topic { config, name, stats: stats.unwrap_or_default(), change });
        let old = self.topics.insert(&topic.name, topic.clone());
        old.iter().chain([&topic]).for_each(|topic| self.note_kind(&topic.config));
        topic
    }

    /// Removes a topic without noting a change. Returns false if it does not exist.
    fn drop_topic(&self, name: &str) -> bool {
        let Some(old) = self.topics.remove(name) else { return false };
        self.note_kind(&old.config);
        true
    }

    /// Creates a topic for its first message, if the template permits that; else returns `None`.
    /// The second value is true if the topic is new.
    pub(crate) fn auto_create(
        &self,
        asked: AutoCreateTopic<'_>,
        auto_create_enabled: bool,
        by: &TableWriter<'_>,
        now: Millis,
    ) -> Result<Option<(Arc<Topic>, bool)>, UpdateError> {
        let created = {
            let mut changes = lock_in_place(&self.changes);
            if let Some(there) = self.get(asked.topic) {
                self.note_use(&there);
                return Ok(Some((there, false)));
            }
            let Some(template) = self.get(asked.template) else { return Ok(None) };
            let closed = asked.template == AUTO_CREATE_TOPIC && !auto_create_enabled;
            let template = &template.config;
            if closed || template.perm & PERM_INHERIT == 0 {
                return Ok(None);
            }
            let queues = asked.queues.min(template.write_queue_nums.get()).max(0);
            let attribute = asked.message_type.map(|kind| (MESSAGE_TYPE.into(), kind.into()));
            let config = TopicConfig {
                attributes: attribute.into_iter().collect(),
                perm: template.perm & !PERM_INHERIT,
                topic_sys_flag: asked.sys_flag,
                topic_filter_type: template.topic_filter_type,
                ..TopicConfig::new(asked.topic, queues, 0)
            };
            by.admit(&[TableEntry::topic(&config)])?;
            self.change(&mut changes, config, now)
        };
        self.changed()?;
        Ok(Some((created, true)))
    }

    /// Makes sure that a topic exists which the broker itself needs, for retries or dead letters.
    /// Returns true if the topic is new, or if its order flag changed.
    pub(crate) fn ensure(
        &self,
        config: TopicConfig,
        by: &TableWriter<'_>,
        now: Millis,
    ) -> Result<(Arc<Topic>, bool), UpdateError> {
        let mut changes = lock_in_place(&self.changes);
        let config = match self.get(&config.topic_name) {
            Some(there) if there.config.order == config.order => {
                self.note_use(&there);
                return Ok((there, false));
            }
            Some(there) => TopicConfig { order: config.order, ..there.config.clone() },
            None => config,
        };
        by.admit(&[TableEntry::topic(&config)])?;
        let topic = self.change(&mut changes, config, now);
        drop(changes);
        self.changed()?;
        Ok((topic, true))
    }

    /// Sets configurations. Their attributes are changes with signs. If one is wrong, none is set.
    pub(crate) fn update(
        &self,
        configs: Vec<TopicConfig>,
        by: &TableWriter<'_>,
        now: Millis,
    ) -> Result<(), UpdateError> {
        self.update_some(configs, false, by, now)
    }

    /// Like [`update`](Self::update). With `only_existing`, it creates no topic.
    pub(crate) fn update_some(
        &self,
        configs: Vec<TopicConfig>,
        only_existing: bool,
        by: &TableWriter<'_>,
        now: Millis,
    ) -> Result<(), UpdateError> {
        {
            let mut changes = lock_in_place(&self.changes);
            let mut altered = Vec::with_capacity(configs.len());
            let is_light = |name: &str| self.light.is_some() && is_lmq(name);
            for config in configs.into_iter().filter(|config| !is_light(&config.topic_name)) {
                config.read_queue_nums.check("readQueueNums")?;
                config.write_queue_nums.check("writeQueueNums")?;
                let current = self.get(&config.topic_name);
                if only_existing && current.is_none() {
                    continue;
                }
                let current: Option<&Attributes> =
                    current.as_ref().map(|topic| &topic.config.attributes);
                let attributes =
                    attributes::alter(&attributes::TOPIC_ATTRIBUTES, current, &config.attributes)?;
                altered.push(TopicConfig { attributes, ..config });
            }
            by.admit(&Vec::from_iter(altered.iter().map(TableEntry::topic)))?;
            for config in altered {
                self.change(&mut changes, config, now);
            }
        }
        Ok(self.changed()?)
    }

    /// Sets attributes of a topic, if it exists.
    pub(crate) fn set_numbers(
        &self,
        topic: &str,
        numbers: &[(&str, i64)],
        now: Millis,
    ) -> Result<(), SaveError> {
        {
            let mut changes = lock_in_place(&self.changes);
            let Some(mut config) = self.get(topic).map(|it| it.config.clone()) else {
                return Ok(());
            };
            let texts = numbers.iter().map(|(name, value)| ((*name).to_owned(), value.to_string()));
            config.attributes.extend(texts);
            self.change(&mut changes, config, now);
        }
        self.changed()
    }

    /// Deletes a topic, if it exists.
    pub(crate) fn remove(&self, topic: &str, now: Millis) -> Result<(), SaveError> {
        {
            let mut changes = lock_in_place(&self.changes);
            // The group may not know yet that the topic does not exist.
            self.note(&mut changes, topic);
            if !self.drop_topic(topic) {
                return Ok(());
            }
            changes.unregistered.remove(topic);
            changes.deleted += 1;
            // Only a complete registration frees routes. It costs much, so several deletions share one.
            changes.are_all_unregistered |= changes.deleted > self.count() / DEAD_ROUTE_SHARE;
            changes.version.bump(now);
        }
        self.changed()
    }

    /// Marks the topics as ordered that the name server's configuration names.
    pub(crate) fn mark_ordered<'a>(
        &self,
        topics: impl Iterator<Item = &'a str>,
        now: Millis,
    ) -> Result<(), SaveError> {
        let mut changes = lock_in_place(&self.changes);
        let mut changed = false;
        for topic in topics.filter_map(|topic| self.get(topic)) {
            if !topic.config.order {
                self.put(TopicConfig { order: true, ..topic.config.clone() });
                self.note(&mut changes, &topic.config.topic_name);
                changed = true;
            }
        }
        if !changed {
            return Ok(());
        }
        changes.version.bump(now);
        drop(changes);
        self.changed()
    }

    /// Makes this table equal to the master's. Returns false if it was.
    pub(crate) fn copy_from_master(
        &self,
        table: TopicConfigSerializeWrapper,
    ) -> Result<bool, SaveError> {
        {
            let mut changes = lock_in_place(&self.changes);
            let mut changed = changes.version != table.data_version;
            for (name, _) in self.topics.entries() {
                if !table.topic_config_table.contains_key(&*name) {
                    changed = true;
                    self.drop_topic(&name);
                }
            }
            for (name, config) in table.topic_config_table {
                let config = TopicConfig { topic_name: name, ..config };
                if self.get(&config.topic_name).is_none_or(|there| there.config != config) {
                    changed = true;
                    changes.unregistered.insert(config.topic_name.clone());
                    self.put(config);
                }
            }
            if !changed {
                return Ok(false);
            }
            changes.version = table.data_version;
        }
        self.changed()?;
        Ok(true)
    }

    /// This broker became master. `state` must be higher than the state version of earlier masters.
    /// Without `is_logged`, the version gets no record of its own.
    pub(crate) fn begin_state(
        &self,
        state: i64,
        is_logged: bool,
        now: Millis,
    ) -> Result<(), SaveError> {
        {
            let mut changes = lock_in_place(&self.changes);
            changes.version.state_version = state;
            if is_logged {
                changes.journal.touch();
            }
            self.has_changes.store(!changes.journal.is_empty(), Ordering::Release);
            changes.version.bump(now);
        }
        self.changed()
    }

    /// The permission of the whole broker has changed, which changes how name servers see every
    /// topic. With `is_logged`, slaves get the new version, and register it too.
    pub(crate) fn note_new_permission(&self, is_logged: bool, now: Millis) {
        USES_NEW_TOPIC.set(true);
        let mut changes = lock_in_place(&self.changes);
        changes.version.bump(now);
        changes.are_all_unregistered = true;
        if is_logged {
            changes.journal.touch();
            self.has_changes.store(!changes.journal.is_empty(), Ordering::Release);
        }
    }

    /// Makes the next registration include all topics.
    pub(crate) fn mark_all_unregistered(&self) {
        USES_NEW_TOPIC.set(true);
        lock_in_place(&self.changes).are_all_unregistered = true;
    }

    /// Whether name servers may have routes of topics that were deleted here.
    pub(crate) fn has_dead_routes(&self) -> bool {
        lock_in_place(&self.changes).deleted > 0
    }

    /// The next registration has all topics, so that name servers free the routes of the others.
    pub(crate) fn free_dead_routes(&self) {
        lock_in_place(&self.changes).are_all_unregistered = true;
    }

    /// The version of the table, and the topics that changed since the last call. `None` stands for
    /// all topics.
    pub(crate) fn take_unregistered(&self) -> (DataVersion, Option<Vec<Arc<Topic>>>) {
        let mut changes = lock_in_place(&self.changes);
        let (version, names) = (changes.version, std::mem::take(&mut changes.unregistered));
        let are_all = std::mem::take(&mut changes.are_all_unregistered);
        if are_all {
            changes.deleted = 0;
        }
        drop(changes);
        (version, (!are_all).then(|| names.iter().filter_map(|name| self.get(name)).collect()))
    }

    fn change(
        &self,
        changes: &mut TopicChangeState,
        config: TopicConfig,
        now: Millis,
    ) -> Arc<Topic> {
        tracing::info!(topic = %config.topic_name, config = %String::from_utf8_lossy(&skua_protocol::json::to_vec(&config)), "topic created or changed");
        changes.version.bump(now);
        changes.count += 1;
        changes.unregistered.insert(config.topic_name.clone());
        self.note(changes, &config.topic_name);
        USES_NEW_TOPIC.set(true);
        self.put_changed(config, changes.count)
    }

    fn note(&self, changes: &mut TopicChangeState, topic: &str) {
        changes.journal.note(topic);
        self.has_changes.store(true, Ordering::Release);
    }

    #[cfg(test)]
    pub(crate) fn snapshot(&self) -> TopicConfigSerializeWrapper {
        self.page(self.version(), 0..usize::MAX)
    }

    /// The topics at these positions in the order of the names, for the answer to request 21.
    pub(crate) fn page(
        &self,
        data_version: DataVersion,
        range: Range<usize>,
    ) -> TopicConfigSerializeWrapper {
        let topics = self.topics.page(range).into_iter();
        let topics = topics.map(|(name, topic)| (name.to_string(), topic.config.clone()));
        TopicConfigSerializeWrapper {
            data_version,
            topic_config_table: topics.collect(),
            ..TopicConfigSerializeWrapper::default()
        }
    }

    pub(crate) fn save(&self) -> Result<(), SaveError> {
        self.file.save(|| self.encode())
    }

    /// Leaves the file to the next export, unless a topic with batch queues has changed.
    pub(crate) fn changed(&self) -> Result<(), SaveError> {
        if self.must_save.swap(false, Ordering::SeqCst) {
            return block_in_place(|| self.save());
        }
        self.file.note_change();
        Ok(())
    }

    /// See [`ConfigFile::export`].
    pub(crate) fn export(&self) -> Result<(), SaveError> {
        self.file.export(|| self.encode())
    }

    fn encode(&self) -> Vec<u8> {
        // Read the version first. A change meanwhile makes the version too old for the table, never
        // too new.
        let (data_version, topics) = (self.version(), self.topics.entries());
        let topic_config_table = topics.iter().map(|(name, it)| (&**name, &it.config)).collect();
        json::to_vec(&TopicsFile { data_version, topic_config_table })
    }
}

/// The topics with batch queues in a `topics.json`. The store needs them before there is a broker.
/// Empty for a broken file. If that hides such a topic, the broker does not start.
pub(crate) fn batch_topics(content: &[u8]) -> Vec<String> {
    // Few tables have such a topic, and this search takes far less time than the parser.
    if !std::str::from_utf8(content).is_ok_and(|text| text.contains("queue.type")) {
        return Vec::new();
    }
    let table = json::from_trusted::<TopicConfigSerializeWrapper>(content).unwrap_or_default();
    let topics = table.topic_config_table.into_iter();
    topics.filter(|(_, config)| config.has_batch_queues()).map(|(name, _)| name).collect()
}

/// `topics.json`, as Java writes it.
#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct TopicsFile<'a> {
    data_version: DataVersion,
    topic_config_table: BTreeMap<&'a str, &'a TopicConfig>,
}

/// Why topics were not changed.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    #[error(transparent)]
    Table(#[from] TableQuotaError),
    #[error(transparent)]
    Queues(#[from] TooManyQueues),
    #[error(transparent)]
    Attribute(#[from] AttributeError),
    #[error(transparent)]
    Save(#[from] SaveError),
}

/// A group's retry topic.
pub(crate) fn retry_topic_config(
    group: &str,
    queues: impl Into<QueueCount>,
    unit: bool,
) -> TopicConfig {
    TopicConfig {
        topic_sys_flag: if unit { SYS_FLAG_UNIT_SUB } else { 0 },
        ..TopicConfig::new(skua_protocol::names::retry_topic(group), queues, PERM_READ | PERM_WRITE)
    }
}

/// A group's dead letter topic.
pub(crate) fn dlq_topic_config(group: &str) -> TopicConfig {
    TopicConfig::new(skua_protocol::names::dlq_topic(group), DLQ_QUEUES, PERM_READ | PERM_WRITE)
}

/// Queues of a dead letter topic.
pub(crate) const DLQ_QUEUES: i32 = 1;

/// Converts a queue id that was checked, or chosen by the topic.
pub(crate) fn queue_id(queue: i32) -> QueueId {
    QueueId(u32::try_from(queue).unwrap_or(0))
}

impl ReplicatedTable for TopicTable {
    fn entry_names(&self) -> Vec<String> {
        self.topics.names()
    }

    fn note_entry(&self, name: &str) {
        let mut changes = lock_in_place(&self.changes);
        if self.topics.contains(name) {
            self.note(&mut changes, name);
        }
    }

    fn has_changes(&self) -> bool {
        self.has_changes.load(Ordering::Acquire)
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let TopicChangeState { version, journal, .. } = &mut *lock_in_place(&self.changes);
        let config = |name: &str| self.topics.get(name).map(|topic| topic.config.clone());
        change.topics = journal.take(*version, CONFIGS_PER_RECORD_MAX, config);
        self.has_changes.store(!journal.is_empty(), Ordering::Release);
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        let journal = &mut lock_in_place(&self.changes).journal;
        journal.put_back(change.topics.take());
        self.has_changes.store(!journal.is_empty(), Ordering::Release);
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.topics.take() else { return };
        let mut changes = lock_in_place(&self.changes);
        changes.journal.replaced_by(&logged);
        self.has_changes.store(!changes.journal.is_empty(), Ordering::Release);
        // Their queues stay, because only a record of the log deletes messages.
        let mut unknown = logged.unknown(|| self.topics.names());
        let unlogged = unknown.extract_if(.., |name| self.system.contains(name)).collect();
        if logged.is_whole {
            changes.unlogged = unlogged;
        }
        let mut is_changed = changes.version != logged.version;
        let mut deleted = Vec::new();
        for (name, config) in logged.entries {
            let Some(config) = config else {
                deleted.push(name);
                continue;
            };
            let config = TopicConfig { topic_name: name, ..config };
            let there = self.topics.get(&config.topic_name);
            if there.as_ref().is_none_or(|there| there.config != config) {
                if logged.is_whole {
                    changes.are_all_unregistered = true;
                } else {
                    changes.unregistered.insert(config.topic_name.clone());
                }
                self.put_changed(config, there.map_or(0, |topic| topic.change));
                is_changed = true;
            }
        }
        for name in deleted.iter().chain(&unknown) {
            changes.unregistered.remove(name);
            self.drop_topic(name);
            is_changed = true;
        }
        changes.version = logged.version;
        change.has_changed_topics = is_changed;
    }
}

#[cfg(test)]
mod tests;
