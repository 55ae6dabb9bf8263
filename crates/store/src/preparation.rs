//! `config/prepared.json`: the state that `skua migrate prepare` has taken from a running RocketMQ
//! broker, because that broker keeps it in RocksDB.
//!
//! The file also describes each RocksDB as it was then. So the start can tell whether it is out of
//! date. A start takes it in steps that the next start can repeat after a crash:
//!
//! 1. It writes the tables and users into their files.
//! 2. It renames the folders of RocksDB. Those of users and rules stay, for the way back.
//! 3. Recovery builds the queues from the commit log. Then the queues of deleted topics are emptied,
//!    and queues without messages get their ends.
//! 4. It marks the file as taken, which removes the copied state from it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use serde::{Deserialize, Serialize};
use skua_protocol::body::{
    DataVersion, PERM_READ, PERM_WRITE, TopicConfig, TopicConfigSerializeWrapper,
};
use skua_protocol::names::{
    LMQ_PREFIX, SCHEDULE_TOPIC, SYSTEM_TOPIC_PREFIX, SYSTEM_TOPIC_PREFIX_UPPER, is_of_group,
};
use skua_protocol::properties::{REAL_TOPIC, UNIQ_KEY};
use skua_protocol::{Millis, QueueId, json};

use crate::disk::{Disk, DiskResult};
use crate::error::{OpenError, StartupBlocker};
use crate::file_walk::{LogScanItem, log_files, walk_log};
use crate::options::StoreOptions;
use crate::rocksdb::{
    ACL_DB_PATHS, CONFIG_V2_DB_PATH, CONSUME_QUEUE_DB_PATHS, DB_FOLDERS, DEFAULT_COLUMN_FAMILY,
    GROUPS_DB_PATH, METADATA_DB_PATH, OFFSETS_DB_PATH, POP_DB_PATH, RocksDb, SHARED_DB_PATH,
    TOPICS_DB_PATH,
};

/// The path of the file in the root folder.
pub const PREPARED_FILE: &str = "config/prepared.json";
pub(crate) const PREPARE_ADVICE: &str = "Start RocketMQ with its old keys, run `skua migrate prepare -c \
                                  FILE` with its file, and stop it. See docs/help/rocksdb.md";
const TOPICS_FILE: &str = "topics.json";
/// The queues of a topic that a send creates, unless the producer asks for another number.
const QUEUES_OF_NEW_TOPIC: i32 = 4;

/// The RocksDB in which a broker has its topics, groups and offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TableLayout {
    /// `storeType=defaultRocksDB`
    Separate,
    /// The same with `useSingleRocksDBForAllConfigs=true`.
    Single,
    /// `configManagerVersion=v2`
    V2,
}

/// The counters of the data versions of the copied tables. Offsets are left out, because older
/// offsets only repeat messages.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TableVersions {
    pub layout: TableLayout,
    pub topics: i64,
    pub groups: i64,
}

/// The kinds of state that a running broker keeps in RocksDB, by its keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct RocksDbContents {
    pub tables: Option<TableLayout>,
    pub pops: bool,
    pub users: bool,
    pub rules: bool,
    /// Timers, transactions or the index.
    pub shared: bool,
}

impl RocksDbContents {
    /// Finds rows that the broker cannot hand over, because it was started without their keys.
    pub fn find_unread(self, disk: &dyn Disk, root: &Path) -> DiskResult<Option<StartupBlocker>> {
        for (folder, content) in DB_FOLDERS {
            let is_read = match folder {
                POP_DB_PATH => self.pops,
                SHARED_DB_PATH => self.shared,
                CONFIG_V2_DB_PATH => self.tables == Some(TableLayout::V2),
                METADATA_DB_PATH => self.tables == Some(TableLayout::Single),
                // RocketMQ copies the separate tables into the single RocksDB.
                TOPICS_DB_PATH | GROUPS_DB_PATH | OFFSETS_DB_PATH => {
                    self.tables.is_some_and(|it| it != TableLayout::V2)
                }
                _ if folder == ACL_DB_PATHS[0] => self.users,
                _ if folder == ACL_DB_PATHS[1] => self.rules,
                _ => CONSUME_QUEUE_DB_PATHS.contains(&folder),
            };
            if let Some(db) = RocksDb::find(disk, root, folder)?.filter(|_| !is_read)
                && db.has_rows()?
            {
                let what = format!(
                    "this RocksDB has {content}, but RocketMQ runs without the keys that read it. \
                     Start RocketMQ with its old keys. If nobody needs this state, stop RocketMQ, \
                     move the folder out of the store, and start it again"
                );
                return Ok(Some(StartupBlocker { path: db.path, what }));
            }
        }
        Ok(None)
    }
}

/// A popped message without an acknowledgement, as the RocksDB of pops has it.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnackedPop {
    pub group_id: String,
    pub topic_id: String,
    pub queue_id: i32,
    pub offset: i64,
    pop_time: i64,
    invisible_time: i64,
}

impl UnackedPop {
    pub fn all(disk: &dyn Disk, root: &Path) -> DiskResult<Vec<Self>> {
        let Some(db) = RocksDb::find(disk, root, POP_DB_PATH)? else { return Ok(Vec::new()) };
        let rows = db.rows("popState", |_| true)?.into_values();
        rows.map(|row| json::from_slice(&row).map_err(|_| db.unknown_format())).collect()
    }

    /// RocketMQ delivers the message again from this time on, and then deletes the row.
    pub fn visible_at(&self) -> Millis {
        Millis(self.pop_time.saturating_add(self.invisible_time))
    }

    /// Returns the pops that have no checkpoint in the log from the offset `from` on.
    pub fn missing_in(
        disk: &dyn Disk,
        options: &StoreOptions,
        from: u64,
        pops: Vec<Self>,
    ) -> DiskResult<Vec<Self>> {
        let mut missing = BTreeMap::from_iter(pops.into_iter().map(|pop| (pop.id(), pop)));
        walk_log(disk, &log_files(disk, options)?, from, &mut |_, piece| {
            if let LogScanItem::Message(record) = piece
                && let Some(id) = record.properties().get(UNIQ_KEY)
                && let Some((id, _broker)) =
                    id.strip_suffix("@ck").and_then(|it| it.rsplit_once('@'))
            {
                missing.remove(id);
            }
            if missing.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(missing.into_values().collect())
    }

    /// The message id of the checkpoint, without the broker's name and the tag.
    fn id(&self) -> String {
        let Self { topic_id, queue_id, offset, group_id, pop_time, .. } = self;
        format!("{topic_id}@{queue_id}@{offset}@{group_id}@{pop_time}")
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct RocksDbFingerprint {
    identity: String,
    manifest: String,
    /// Only for users, rules and pops, where each write is a change that matters.
    sequence: Option<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MigrationSnapshot {
    made_at: i64,
    is_taken: bool,
    /// By folder.
    databases: BTreeMap<String, RocksDbFingerprint>,
    pub versions: Option<TableVersions>,
    /// The content of files in `config/`, by name.
    pub files: BTreeMap<String, String>,
    /// The end of the commit log before the broker was asked for its tables and queues.
    pub log_end: Option<u64>,
    /// The next queue offsets, by topic and queue id. Empty queues have 0.
    pub queue_ends: BTreeMap<String, BTreeMap<u32, u64>>,
    /// Whether a topic that is not in `queue_ends` is known to be deleted.
    #[serde(default)]
    pub has_all_topics: bool,
}

impl MigrationSnapshot {
    /// Notes each RocksDB of a store as it is now. Ask the broker for its state after this call.
    pub fn begin(disk: &dyn Disk, root: &Path, now: Millis) -> DiskResult<Self> {
        let mut databases = BTreeMap::new();
        for (folder, _) in DB_FOLDERS {
            if let Some(db) = RocksDb::find(disk, root, folder)? {
                let is_watched = folder == POP_DB_PATH || ACL_DB_PATHS.contains(&folder);
                let sequence = is_watched.then(|| db.last_sequence()).transpose()?;
                let database = RocksDbFingerprint {
                    identity: db.identity()?,
                    manifest: db.manifest,
                    sequence,
                };
                databases.insert(folder.to_owned(), database);
            }
        }
        Ok(Self { made_at: now.0, databases, ..Self::default() })
    }

    /// Returns false if the store has no RocksDB, or only the empty one that each start makes.
    pub fn is_needed(&self, disk: &dyn Disk, root: &Path) -> DiskResult<bool> {
        let shared = RocksDb::find(disk, root, SHARED_DB_PATH)?;
        Ok(self.databases.keys().any(|folder| folder != SHARED_DB_PATH)
            || shared.map_or(Ok(false), |db| db.has_rows())?)
    }

    /// Whether the start builds the consume queues again, and so needs `queue_ends`.
    pub fn rebuilds_queues(&self) -> bool {
        CONSUME_QUEUE_DB_PATHS.iter().any(|folder| self.databases.contains_key(*folder))
    }

    /// Whether RocketMQ's queue had none of the records before `log_end`.
    pub(crate) fn was_empty(&self, topic: &str, queue: QueueId) -> bool {
        let ends = self.queue_ends.get(topic);
        !is_internal(topic)
            && ends.map_or(self.has_all_topics, |ends| ends.get(&queue.0) == Some(&0))
    }

    pub fn to_json(&self) -> Vec<u8> {
        json::to_vec(self)
    }

    pub(crate) fn read(disk: &dyn Disk, root: &Path) -> Result<Option<Self>, OpenError> {
        let path = root.join(PREPARED_FILE);
        let Some(content) = disk.read_whole(&path)? else { return Ok(None) };
        // The parser's own text is left out, because it may quote a password.
        let what =
            format!("this file is damaged, or is of another release. Delete it. {PREPARE_ADVICE}");
        serde_json::from_slice(&content)
            .map_err(|_| OpenError::Refused(vec![StartupBlocker { path, what }]))
    }

    pub(crate) fn is_taken(&self) -> bool {
        self.is_taken
    }

    pub(crate) fn knows(&self, folder: &str) -> bool {
        self.databases.contains_key(folder)
    }

    /// Whether nothing was written into this RocksDB since the preparation.
    pub(crate) fn has_all_of(&self, folder: &str, db: &RocksDb<'_>) -> DiskResult<bool> {
        let Some(known) = self.databases.get(folder) else { return Ok(false) };
        Ok(known.identity == db.identity()? && known.sequence == Some(db.last_sequence()?))
    }

    /// Returns the first reason why this preparation is out of date.
    pub fn find_change(&self, disk: &dyn Disk, root: &Path) -> DiskResult<Option<String>> {
        for (folder, content) in DB_FOLDERS {
            let found = (RocksDb::find(disk, root, folder)?, self.databases.get(folder));
            let change = match found {
                (None, None) => continue,
                (None, Some(_)) if disk.exists(&root.join(self.aside(folder))) => continue,
                (None, Some(_)) => format!("it is of another store, or {folder} was removed"),
                (Some(db), Some(known)) if known.identity != db.identity()? => {
                    format!("it is of another store, or RocketMQ has created {folder} again")
                }
                (Some(db), Some(known)) if known.manifest == db.manifest => {
                    if known.sequence.is_none() || self.has_all_of(folder, &db)? {
                        continue;
                    }
                    format!("RocketMQ has changed {content} since then")
                }
                (Some(_), _) => "RocketMQ was started again since then".to_owned(),
            };
            return Ok(Some(change));
        }
        let Some(versions) = self.versions else { return Ok(None) };
        let (topics, groups) = (versions.layout.topics(), versions.layout.groups());
        // Each change raises the counter. So nothing else has changed if new topics explain it.
        let explained = self.new_group_topics(disk, root)?.len() as i64 * topics.steps;
        for (table, copied, name) in [
            (topics, versions.topics.saturating_add(explained), "topic"),
            (groups, versions.groups, "group"),
        ] {
            let Some(db) = self.find(disk, root, table.folder)? else { continue };
            // Java does not save each step of a version, so the saved one may be the older one.
            if table.counter(&db)? > copied {
                return Ok(Some(format!("a {name} was created, changed or deleted since then")));
            }
        }
        Ok(None)
    }

    /// A RocksDB, also if a start has renamed it already.
    fn find<'a>(
        &self,
        disk: &'a dyn Disk,
        root: &Path,
        folder: &str,
    ) -> DiskResult<Option<RocksDb<'a>>> {
        match RocksDb::find(disk, root, folder)? {
            None => RocksDb::find(disk, root, &self.aside(folder)),
            in_place => Ok(in_place),
        }
    }

    /// The topics for retries and dead letters that RocketMQ has created since the preparation. It
    /// does that by itself, also while it stops, so they must not make the preparation out of date.
    fn new_group_topics(&self, disk: &dyn Disk, root: &Path) -> DiskResult<Vec<TopicConfig>> {
        let Some(table) = self.versions.map(|it| it.layout.topics()) else { return Ok(Vec::new()) };
        let (Some(db), Some(copied)) = (self.find(disk, root, table.folder)?, self.topics()) else {
            return Ok(Vec::new());
        };
        let is_new = |key: &[u8]| {
            let name = table.name_in(key).unwrap_or_default();
            is_of_group(name) && !copied.topic_config_table.contains_key(name)
        };
        let rows = db.rows(table.family, is_new)?.into_values();
        // With `v2`, the first byte names the format.
        Ok(rows
            .filter_map(|row| json::from_slice(row.strip_prefix(&[1]).unwrap_or(&row)).ok())
            .collect())
    }

    /// With `v2`, RocketMQ does not save a topic that a send creates. So only the log names it.
    fn unsaved_topics(
        &self,
        disk: &dyn Disk,
        options: &StoreOptions,
    ) -> DiskResult<Vec<TopicConfig>> {
        let is_v2 = self.versions.is_some_and(|it| it.layout == TableLayout::V2);
        let (Some(from), Some(copied)) = (self.log_end.filter(|_| is_v2), self.topics()) else {
            return Ok(Vec::new());
        };
        let mut queues = BTreeMap::<String, i32>::new();
        let mut note = |topic: &str, queue_id: i32| {
            if !is_internal(topic) && !copied.topic_config_table.contains_key(topic) {
                let least = if is_of_group(topic) { 1 } else { QUEUES_OF_NEW_TOPIC };
                let count = queues.entry(topic.to_owned()).or_insert(least);
                *count = queue_id.saturating_add(1).max(*count);
            }
        };
        walk_log(disk, &log_files(disk, options)?, from, &mut |_, piece| {
            if let LogScanItem::Message(record) = piece {
                note(record.topic(), record.queue_id());
                // A retry waits in another topic first.
                let real = record.properties().get(REAL_TOPIC);
                real.into_iter().filter(|it| is_of_group(it)).for_each(|it| note(it, 0));
            }
            ControlFlow::Continue(())
        })?;
        let topic =
            |(name, count): (String, i32)| TopicConfig::new(name, count, PERM_READ | PERM_WRITE);
        Ok(queues.into_iter().map(topic).collect())
    }

    fn topics(&self) -> Option<TopicConfigSerializeWrapper> {
        json::from_trusted(self.files.get(TOPICS_FILE)?.as_bytes()).ok()
    }

    pub(crate) fn find_obstacle(
        &self,
        disk: &dyn Disk,
        root: &Path,
    ) -> DiskResult<Option<StartupBlocker>> {
        let Some(change) = self.find_change(disk, root)? else { return Ok(None) };
        Ok(Some(self.find_renamed(disk, root).unwrap_or_else(|| StartupBlocker {
            path: root.join(PREPARED_FILE),
            what: format!("the preparation is out of date, because {change}. {PREPARE_ADVICE}"),
        })))
    }

    /// Finds a start that has failed after step 2. A RocketMQ that runs on such a store lacks the
    /// state in the renamed folders, so a new preparation would lose that state.
    pub fn find_unfinished(
        disk: &dyn Disk,
        root: &Path,
    ) -> Result<Option<StartupBlocker>, OpenError> {
        let prepared = Self::read(disk, root)?.filter(|it| !it.is_taken);
        Ok(prepared.and_then(|it| it.find_renamed(disk, root)))
    }

    fn find_renamed(&self, disk: &dyn Disk, root: &Path) -> Option<StartupBlocker> {
        let renamed = self.databases.keys().map(|folder| self.aside(folder));
        let renamed = Vec::from_iter(renamed.filter(|it| disk.exists(&root.join(it))));
        let what = format!(
            "a start of Skua has renamed folders and has not finished, so RocketMQ does not find the \
             state in {}. Stop RocketMQ. Give each folder whose name ends with {} its old name, and \
             move any new folder of that name out of the store first. {PREPARE_ADVICE}",
            renamed.join(", "),
            self.aside("")
        );
        (!renamed.is_empty()).then(|| StartupBlocker { path: root.join(PREPARED_FILE), what })
    }

    fn aside(&self, folder: &str) -> String {
        format!("{folder}.rocketmq-{}", self.made_at)
    }

    /// Does steps 1 and 2 if the store has a new preparation. The store must be locked.
    pub(crate) fn take(disk: &dyn Disk, options: &StoreOptions) -> Result<Option<Self>, OpenError> {
        let root = options.root.as_path();
        let Some(mut prepared) = Self::read(disk, root)?.filter(|it| !it.is_taken) else {
            return Ok(None);
        };
        // RocketMQ may have held the lock during the check before the start.
        if let Some(obstacle) = prepared.find_obstacle(disk, root)? {
            return Err(OpenError::Refused(vec![obstacle]));
        }
        // The saved topics come last, so that they replace those from the log.
        let mut new = prepared.unsaved_topics(disk, options)?;
        new.extend(prepared.new_group_topics(disk, root)?);
        if let Some(mut topics) = prepared.topics().filter(|_| !new.is_empty()) {
            topics.topic_config_table.extend(new.into_iter().map(|it| (it.topic_name.clone(), it)));
            prepared.files.insert(TOPICS_FILE.to_owned(), json::to_string(&topics));
        }
        let config = root.join("config");
        for (name, content) in &prepared.files {
            replace_private(disk, &config.join(name), content.as_bytes())?;
        }
        let mut in_place = Vec::new();
        for (folder, _) in DB_FOLDERS.iter().filter(|(folder, _)| !ACL_DB_PATHS.contains(folder)) {
            in_place.extend(RocksDb::find(disk, root, folder)?.map(|_| *folder));
        }
        // Queues in files may be older than those in RocksDB. They go first, because a later
        // start could not tell them from the queues that recovery has built.
        let has_queues = in_place.iter().any(|folder| CONSUME_QUEUE_DB_PATHS.contains(folder));
        let files =
            [CONSUME_QUEUE_DB_PATHS[0], "consumequeue_ext", "batchconsumequeue"].into_iter();
        let files = Vec::from_iter(files.filter(|it| has_queues && !in_place.contains(it)));
        for folder in files.iter().chain(&in_place).filter(|it| disk.exists(&root.join(it))) {
            disk.rename(&root.join(folder), &root.join(prepared.aside(folder)))?;
            disk.sync_dir(if folder.starts_with("config/") { &config } else { root })?;
        }
        tracing::info!(
            files = ?Vec::from_iter(prepared.files.keys()),
            renamed = ?in_place,
            suffix = format!(".rocketmq-{}", prepared.made_at),
            "the state from `skua migrate prepare` is taken; you can delete the renamed folders"
        );
        Ok(Some(prepared))
    }

    /// Does step 4. Later starts still notice it if RocketMQ changes users or rules.
    pub(crate) fn finish(mut self, disk: &dyn Disk, root: &Path) -> DiskResult<()> {
        self.databases.retain(|folder, _| ACL_DB_PATHS.contains(&folder.as_str()));
        let Self { made_at, databases, .. } = self;
        let taken = Self { made_at, databases, is_taken: true, ..Self::default() };
        replace_private(disk, &root.join(PREPARED_FILE), &taken.to_json())
    }
}

/// The rows of topics or of groups in a RocksDB.
struct RocksDbTable {
    folder: &'static str,
    family: &'static str,
    version_family: &'static str,
    /// With `v2`, all tables share one column family, and their keys begin with these bytes.
    prefix: Option<[u8; 3]>,
    /// A new row raises the counter of the data version by at least this.
    steps: i64,
}

impl TableLayout {
    fn topics(self) -> RocksDbTable {
        self.table(TOPICS_DB_PATH, ["topic", "topicVersion"], 3)
    }

    fn groups(self) -> RocksDbTable {
        self.table(GROUPS_DB_PATH, ["subscriptionGroup", "subscriptionGroupVersion"], 4)
    }

    fn table(self, own_folder: &'static str, families: [&'static str; 2], id: u8) -> RocksDbTable {
        let (folder, [family, version_family], prefix, steps) = match self {
            Self::Separate => (own_folder, [DEFAULT_COLUMN_FAMILY, "kvDataVersion"], None, 1),
            Self::Single => (METADATA_DB_PATH, families, None, 1),
            Self::V2 => (CONFIG_V2_DB_PATH, [DEFAULT_COLUMN_FAMILY; 2], Some([1, 0, id]), 2),
        };
        RocksDbTable { folder, family, version_family, prefix, steps }
    }
}

impl RocksDbTable {
    /// The name of the topic or group that a key stands for.
    fn name_in<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        let name = match self.prefix {
            // The name follows the kind of the row, and its own length.
            Some(prefix) => key.strip_prefix(&prefix)?.strip_prefix(&[2])?.get(2..)?,
            None => key,
        };
        std::str::from_utf8(name).ok()
    }

    /// The counter of the saved data version. One that cannot be read counts as the newest.
    fn counter(&self, db: &RocksDb<'_>) -> DiskResult<i64> {
        let v2 = self.prefix.map(|prefix| [&prefix[..], b"\x01data_version"].concat());
        let key = v2.as_deref().unwrap_or(b"kvDataVersionKey");
        let rows = db.rows(self.version_family, |found| found == key)?;
        let Some(value) = rows.get(key) else { return Ok(0) };
        let counter = match self.prefix {
            Some(_) => value.last_chunk().copied().map(i64::from_be_bytes),
            None => json::from_slice::<DataVersion>(value).ok().map(|version| version.counter),
        };
        Ok(counter.unwrap_or(i64::MAX))
    }
}

/// Nobody creates or deletes these topics, and they need no row in the table of topics.
fn is_internal(topic: &str) -> bool {
    [LMQ_PREFIX, SYSTEM_TOPIC_PREFIX, SYSTEM_TOPIC_PREFIX_UPPER, SCHEDULE_TOPIC]
        .iter()
        .any(|prefix| topic.starts_with(prefix))
}

/// Like [`Disk::replace`], for a file that only its owner may read.
fn replace_private(disk: &dyn Disk, path: &Path, content: &[u8]) -> DiskResult<()> {
    let new = path.with_extension("json.tmp");
    disk.write_private(&new, content)?;
    disk.rename(&new, path)?;
    disk.sync_dir(path.parent().unwrap_or(path))
}

#[cfg(test)]
mod tests;
