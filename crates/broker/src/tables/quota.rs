//! The one check for entries that requests add to tables.
//!
//! The log keeps an entry until somebody deletes it, and each replica has it in memory. So a table
//! takes an entry from a request only through a [`TableWriter`]. The writer checks the name, and counts
//! the bytes for the sender, against the memory and against the disk.
//!
//! The sizes follow the records of the log, so they are right on each replica. The log does not say
//! who has added an entry. After a restart or an election, the old entries count for nobody.
//! Offsets have a [limit of their own](crate::consumer_offsets), because each commit changes them.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use skua_acl::Authorizer;
use skua_protocol::body::{SubscriptionGroupConfig, TopicConfig};
use skua_protocol::frame::FRAME_LEN_MAX;
use skua_protocol::memory::{self, MemoryBudget};
use skua_protocol::quota::{QuotaOwner, may_take, table_limit};
use skua_protocol::sync::lock;
use skua_protocol::{json, names};
use skua_store::Store;

use super::MetadataTables;
use super::locking::lock_in_place;
use crate::broker::Broker;
use crate::static_topics::Mapping;
use crate::table_change::{MetadataRecord, TableChanges};

/// The longest name of an entry. A lock's name has a group, a topic and a broker.
const NAME_LEN_MAX: usize = 2048;
/// The longest entry, if the files of the log are long enough.
const ENTRY_LEN_MAX: u64 = 8 << 20;
/// A pool gets at most this part of the disk, because the log must have room for snapshots.
const DISK_SHARE: u64 = 8;
const POOL_BYTES_MIN: u64 = 4 << 20;
/// The files of 2,000 queues. Most queues of the system's own topics never get one.
const QUEUE_FILES_BYTES_MIN: u64 = 16 << 20;
/// The bytes that requests may write while the disk takes no messages. Consumers still need locks then.
const FULL_DISK_ALLOWANCE: u64 = 4 << 20;
/// The memory of a queue that is in use.
const QUEUE_BYTES: usize = 512;
/// A queue with one message takes a block of the disk for its folder, and one for its file.
const DISK_BLOCK_BYTES: u64 = 4096;
/// All topics must fit into one registration, even if their text cannot be compressed.
const REGISTRATION_LEN_MAX: u64 = (FRAME_LEN_MAX - (1 << 20)) as u64;
/// A name server needs at most this many bytes of memory for each byte that a registration is counted with.
const NAME_SERVER_MEMORY_FACTOR: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Table {
    Topics,
    Groups,
    Forbidden,
    Modes,
    Mappings,
    Users,
    Deletions,
    /// The light queues and lite topics that sends have loaded. They are in no record.
    LightQueues,
    Locks,
    Orders,
    /// The pops of lite topics. They are only in memory.
    LiteOrders,
}

impl Table {
    /// Consumers have a pool of their own, so that they go on if no further topic fits.
    fn is_of_consumers(self) -> bool {
        matches!(self, Self::Locks | Self::Orders | Self::LiteOrders)
    }
}

/// The name and the size of an entry.
pub(crate) struct TableEntry<'a> {
    table: Table,
    name: &'a str,
    /// About its bytes in a record.
    len: usize,
    /// About its bytes in memory, beside the copies of its text.
    overhead: usize,
    /// At most its bytes in a registration at a name server.
    registered: usize,
    /// The least disk space of its queues, once each has a message.
    of_queues: u64,
}

impl<'a> TableEntry<'a> {
    /// An entry whose value has `len` bytes of text.
    pub(crate) fn new(table: Table, name: &'a str, len: usize) -> Self {
        let overhead = match table {
            Table::Topics | Table::Groups | Table::Users | Table::LightQueues => 1024,
            Table::Orders | Table::LiteOrders => 2048,
            Table::Modes | Table::Mappings => 768,
            Table::Forbidden | Table::Deletions | Table::Locks => 384,
        };
        let of_queues = if table == Table::LightQueues { disk_space_of(1) } else { 0 };
        Self { table, name, len: json_len(name) + len, overhead, registered: 0, of_queues }
    }

    pub(crate) fn of_text(table: Table, name: &'a str, value: &str) -> Self {
        Self::new(table, name, json_len(value))
    }

    pub(crate) fn topic(config: &'a TopicConfig) -> Self {
        let text = |(name, value): (&String, &String)| name.len() + json_len(value) + 32;
        let texts = config.attributes.iter().map(text).sum::<usize>();
        let mut entry = Self::new(Table::Topics, &config.topic_name, 200 + texts);
        entry.registered = config.topic_name.len() + 48 + texts;
        let queues = config.read_queue_nums.get().max(config.write_queue_nums.get());
        entry.overhead += QUEUE_BYTES * usize::try_from(queues).unwrap_or(0);
        entry.of_queues = disk_space_of(u64::try_from(queues).unwrap_or(0));
        entry
    }

    pub(crate) fn group(config: &'a SubscriptionGroupConfig) -> Self {
        Self::with_lists(Table::Groups, &config.group_name, json::to_vec(config).len())
    }

    /// The topics that `group` may not read.
    pub(crate) fn forbidden<'b>(group: &'a str, topics: impl Iterator<Item = &'b String>) -> Self {
        Self::new(Table::Forbidden, group, topics.map(|topic| json_len(topic) + 32).sum())
    }

    pub(crate) fn mode(name: &'a str) -> Self {
        Self::new(Table::Modes, name, json_len(name) + 100)
    }

    pub(crate) fn mapping(mapping: &'a Mapping) -> Self {
        let entry = Self::with_lists(Table::Mappings, &mapping.topic, json::to_vec(mapping).len());
        Self { registered: entry.len, ..entry }
    }

    /// Only lists and maps make such an entry long. Their short items need much more memory than text.
    fn with_lists(table: Table, name: &'a str, len: usize) -> Self {
        let entry = Self::new(table, name, len);
        Self { overhead: entry.overhead + 10 * len.saturating_sub(1024), ..entry }
    }

    pub(crate) fn order(name: &'a str, attempt_id: Option<&str>) -> Self {
        Self::new(Table::Orders, name, attempt_id.map_or(0, json_len) + 100)
    }

    pub(crate) fn lite_order(name: &'a str, attempt_id: Option<&str>) -> Self {
        Self { table: Table::LiteOrders, ..Self::order(name, attempt_id) }
    }

    /// A snapshot and a start each have a further copy of the text.
    fn memory(&self) -> u64 {
        (self.overhead + 3 * self.len) as u64
    }

    /// Returns true if no work that is logged with this name can fail because of it.
    fn has_valid_name(&self) -> bool {
        match self.table {
            // A blank separates the fields of a topic in a compressed registration.
            Table::Topics | Table::Mappings => {
                skua_store::can_have_queues(self.name) && !self.name.contains(' ')
            }
            Table::Deletions => skua_store::can_have_queues(self.name),
            _ => self.name.len() <= NAME_LEN_MAX,
        }
    }
}

/// One record can have a longest topic, mapping, group, list of forbidden topics and user, and must fit
/// into a file. A tiny file still takes usual entries.
fn entry_len_max(file_size: u64) -> u64 {
    (file_size / 8).max(16 << 10).min(file_size / 2).min(ENTRY_LEN_MAX)
}

/// The least disk space of a topic with so many queues.
fn disk_space_of(queues: u64) -> u64 {
    (1 + 2 * queues) * DISK_BLOCK_BYTES
}

/// At least the bytes of a text in a record, where JSON escapes some characters.
fn json_len(text: &str) -> usize {
    text.len() + 5 * text.bytes().filter(|byte| matches!(byte, ..b' ' | b'"' | b'\\')).count()
}

/// Why a table does not take an entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableQuotaError {
    #[error("{0} is too long for a name, or has a character that a name must not have")]
    Name(String),
    #[error("{name} would need {len} bytes in the commit log, the limit for one entry is {limit}")]
    TooLong { name: String, len: usize, limit: u64 },
    #[error(
        "{what} take {taken} bytes of at most {limit}, and {own} of them are of {owner}, so {name} \
         gets no room. Delete those that are not used, or give the broker more {scarce}"
    )]
    Full {
        what: &'static str,
        name: String,
        owner: QuotaOwner,
        taken: u64,
        own: u64,
        limit: u64,
        scarce: &'static str,
    },
    #[error(
        "the registration of this broker at a name server has no room for {name}: its topics take {taken} \
         bytes of at most {limit}, and {own} of them are of {owner}. Delete topics, or {}",
        if *.limit < REGISTRATION_LEN_MAX { "give the name servers more memory" } else { "use another broker" }
    )]
    Registration { name: String, owner: QuotaOwner, taken: u64, own: u64, limit: u64 },
    #[error("the disk is full, and {0} has used up its share of the rest with changes of tables")]
    DiskFull(QuotaOwner),
}

/// Bytes by their owners.
#[derive(Default)]
struct Usage {
    taken: u64,
    by_owner: HashMap<QuotaOwner, u64>,
}

impl Usage {
    fn of(&self, owner: &QuotaOwner) -> u64 {
        self.by_owner.get(owner).copied().unwrap_or(0)
    }

    fn has_room(&self, limit: u64, owner: &QuotaOwner, more: u64) -> bool {
        may_take(limit, self.taken + more, self.of(owner) + more)
    }

    fn add(&mut self, bytes: u64, owner: Option<&QuotaOwner>) {
        self.taken += bytes;
        if let Some(owner) = owner.filter(|_| bytes > 0) {
            *self.by_owner.entry(owner.clone()).or_default() += bytes;
        }
    }

    fn remove(&mut self, bytes: u64, owner: Option<&QuotaOwner>) {
        self.taken -= bytes;
        let Some(owner) = owner else { return };
        match self.of(owner) - bytes {
            0 => self.by_owner.remove(owner),
            left => self.by_owner.insert(owner.clone(), left),
        };
    }
}

struct Charge {
    bytes: u64,
    registered: u64,
    of_queues: u64,
    owner: Option<QuotaOwner>,
}

#[derive(Default)]
struct Charges {
    /// By the hash of the name, because the names would double the memory.
    entries: HashMap<Table, HashMap<u64, Charge>>,
    hasher: RandomState,
    definitions: Usage,
    of_consumers: Usage,
    registration: Usage,
    /// The disk space of queues. Their files are written late, so the store cannot refuse a send for them.
    of_queues: Usage,
    /// The bytes that were written since the disk is full.
    on_full_disk: Usage,
}

impl Charges {
    fn get(&self, table: Table, name: &str) -> Option<&Charge> {
        self.entries.get(&table)?.get(&self.hasher.hash_one(name))
    }

    fn pool(&mut self, table: Table) -> &mut Usage {
        if table.is_of_consumers() { &mut self.of_consumers } else { &mut self.definitions }
    }

    /// Without a new `owner`, the entry keeps its owner.
    fn set(&mut self, entry: &TableEntry<'_>, owner: Option<&QuotaOwner>) {
        let old = self.remove(entry.table, entry.name);
        // The store keeps all queues of a topic that gets fewer.
        let kept = old.as_ref().filter(|_| entry.table == Table::Topics);
        let bytes = entry.memory().max(kept.map_or(0, |old| old.bytes));
        let of_queues = entry.of_queues.max(kept.map_or(0, |old| old.of_queues));
        let owner = owner.cloned().or(old.and_then(|old| old.owner));
        let registered = entry.registered as u64;
        self.pool(entry.table).add(bytes, owner.as_ref());
        self.registration.add(registered, owner.as_ref());
        self.of_queues.add(of_queues, owner.as_ref());
        let charge = Charge { bytes, registered, of_queues, owner };
        self.entries
            .entry(entry.table)
            .or_default()
            .insert(self.hasher.hash_one(entry.name), charge);
    }

    fn remove(&mut self, table: Table, name: &str) -> Option<Charge> {
        let old = self.entries.get_mut(&table)?.remove(&self.hasher.hash_one(name))?;
        self.refund(table, &old);
        Some(old)
    }

    fn refund(&mut self, table: Table, charge: &Charge) {
        self.pool(table).remove(charge.bytes, charge.owner.as_ref());
        self.registration.remove(charge.registered, charge.owner.as_ref());
        self.of_queues.remove(charge.of_queues, charge.owner.as_ref());
    }

    /// The log keeps the deletion of a topic or a light queue. It counts for the one who made them.
    fn replace_by_deletion(&mut self, topic: &str) {
        let old = [Table::Topics, Table::LightQueues].map(|table| self.remove(table, topic));
        let owner = old.into_iter().find_map(|old| old?.owner);
        self.set(&TableEntry::new(Table::Deletions, topic, 0), owner.as_ref());
    }

    /// Removes all entries of a table except those with these names.
    fn keep_only<'a>(&mut self, table: Table, names: impl Iterator<Item = &'a String>) {
        let mut old = self.entries.remove(&table).unwrap_or_default();
        let kept = names.filter_map(|name| old.remove_entry(&self.hasher.hash_one(name))).collect();
        self.entries.insert(table, kept);
        old.values().for_each(|charge| self.refund(table, charge));
    }

    fn count<C>(
        &mut self,
        table: Table,
        changes: &Option<TableChanges<C>>,
        entry: impl for<'a> Fn(&'a str, &'a C) -> TableEntry<'a>,
    ) {
        let Some(changes) = changes else { return };
        if changes.is_whole {
            self.keep_only(table, changes.entries.keys());
        }
        for (name, value) in &changes.entries {
            match value {
                Some(value) => self.set(&TableEntry { name, ..entry(name, value) }, None),
                None => drop(self.remove(table, name)),
            }
        }
    }
}

/// The sizes and the owners of all entries.
pub(crate) struct TableQuota {
    pub budget: MemoryBudget,
    /// No other lock is taken while this one is held.
    charges: Mutex<Charges>,
    /// The longest registration that all name servers can take.
    registration_len_max: AtomicU64,
}

impl TableQuota {
    pub(crate) fn new(budget: MemoryBudget) -> Self {
        let registration_len_max = AtomicU64::new(REGISTRATION_LEN_MAX);
        Self { budget, charges: Mutex::default(), registration_len_max }
    }

    pub(crate) fn registration_memory(&self) -> u64 {
        lock_in_place(&self.charges).registration.taken * NAME_SERVER_MEMORY_FACTOR
    }

    pub(crate) fn set_name_server_memory(&self, bytes: u64) {
        let len = (bytes / NAME_SERVER_MEMORY_FACTOR).clamp(1, REGISTRATION_LEN_MAX);
        self.registration_len_max.store(len, Ordering::Relaxed);
    }

    fn registration_len_max(&self) -> u64 {
        self.registration_len_max.load(Ordering::Relaxed)
    }

    /// Counts the changes of a record that this broker writes or applies.
    pub(super) fn count(&self, record: &MetadataRecord) {
        let text = |table| {
            move |charges: &mut Charges, changes: &Option<TableChanges<String>>| {
                charges.count(table, changes, |name, it| TableEntry::of_text(table, name, it));
            }
        };
        let charges = &mut *lock(&self.charges);
        charges.count(Table::Deletions, &record.deletions, |name, _| {
            TableEntry::new(Table::Deletions, name, 0)
        });
        let topics = record.topics.iter().flat_map(|topics| &topics.entries);
        topics.filter(|it| it.1.is_none()).for_each(|(name, _)| charges.replace_by_deletion(name));
        charges.count(Table::Topics, &record.topics, |_, it| TableEntry::topic(it));
        charges.count(Table::Groups, &record.groups, |_, it| TableEntry::group(it));
        charges.count(Table::Modes, &record.modes, |name, _| TableEntry::mode(name));
        charges.count(Table::Mappings, &record.mappings, |_, it| TableEntry::mapping(it));
        charges.count(Table::Orders, &record.orders, |name, it| {
            TableEntry::order(name, it.attempt_id.as_deref())
        });
        text(Table::Users)(charges, &record.users);
        text(Table::Locks)(charges, &record.locks);
        let Some(groups) = &record.groups else { return };
        if groups.is_whole {
            charges.keep_only(Table::Forbidden, record.forbidden.keys());
        }
        for group in groups.entries.keys().filter(|it| !record.forbidden.contains_key(*it)) {
            charges.remove(Table::Forbidden, group);
        }
        for (group, topics) in &record.forbidden {
            charges.set(&TableEntry::forbidden(group, topics.keys()), None);
        }
    }

    /// Forgets an entry that leaves its table without a record.
    pub(crate) fn release(&self, table: Table, name: &str) {
        lock(&self.charges).remove(table, name);
    }

    /// Forgets all entries of such a table except those with these names.
    pub(crate) fn keep_only(&self, table: Table, names: &[String]) {
        lock(&self.charges).keep_only(table, names.iter());
    }

    /// The limit of a table's pool, and the resource that decides it.
    fn limit(&self, table: Table, store: &Store) -> (u64, &'static str) {
        let budget = self.budget;
        let of_memory =
            if table.is_of_consumers() { budget.queue_locks() } else { budget.definitions() };
        let taken = lock(&self.charges).pool(table).taken;
        (table_limit(of_memory as u64, taken), "memory")
            .min((disk_share(store).max(POOL_BYTES_MIN), "disk space"))
    }

    /// How much of its limit the fullest pool takes. From 87 on, one user may get no more.
    pub(crate) fn percent_taken(&self, store: &Store) -> u64 {
        if memory::is_under_pressure() {
            return 100;
        }
        let percent = |table| {
            let (limit, _) = self.limit(table, store);
            lock(&self.charges).pool(table).taken * 100 / limit
        };
        let of_registration =
            lock(&self.charges).registration.taken * 100 / self.registration_len_max();
        let of_queues = lock(&self.charges).of_queues.taken * 100 / queue_files_limit(store);
        percent(Table::Topics).max(percent(Table::Locks)).max(of_registration).max(of_queues)
    }
}

fn disk_share(store: &Store) -> u64 {
    store.disk_use().total_bytes.map_or(u64::MAX, |bytes| bytes / DISK_SHARE)
}

fn queue_files_limit(store: &Store) -> u64 {
    disk_share(store).max(QUEUE_FILES_BYTES_MIN)
}

/// The sender of a request that may add entries.
pub(crate) struct TableWriter<'a>(Option<Sender<'a>>);

struct Sender<'a> {
    tables: &'a MetadataTables,
    store: &'a Store,
    authorizer: &'a Authorizer,
    owner: QuotaOwner,
}

impl<'a> TableWriter<'a> {
    /// For entries that the broker needs for its own work, or that another broker has accepted.
    pub(crate) const BROKER: TableWriter<'static> = TableWriter(None);

    pub(crate) fn of(broker: &'a Broker, owner: QuotaOwner) -> Self {
        let Broker { tables, store, authorizer, .. } = broker;
        Self(Some(Sender { tables, store, authorizer, owner }))
    }

    /// Counts all entries for the sender, or none. The caller then puts them into their table.
    pub(crate) fn admit(&self, entries: &[TableEntry<'_>]) -> Result<(), TableQuotaError> {
        self.check(entries)?;
        let Some(Sender { tables, store, owner, .. }) = &self.0 else { return Ok(()) };
        let is_full = store.lacks_space() && !self.is_super();
        let charges = &mut *lock(&tables.quota.charges);
        if is_full {
            let bytes = entries.iter().map(|entry| entry.len as u64 + 200).sum();
            if !charges.on_full_disk.has_room(FULL_DISK_ALLOWANCE, owner, bytes) {
                return Err(TableQuotaError::DiskFull(owner.clone()));
            }
            charges.on_full_disk.add(bytes, Some(owner));
        } else if !store.lacks_space() {
            charges.on_full_disk = Usage::default();
        }
        entries.iter().for_each(|entry| charges.set(entry, Some(owner)));
        Ok(())
    }

    /// Fails if the entries, which are all of one pool, do not fit. An entry that does not grow always
    /// fits, so that a full table stops no running work.
    pub(crate) fn check(&self, entries: &[TableEntry<'_>]) -> Result<(), TableQuotaError> {
        let (Some(Sender { tables, store, owner, .. }), Some(first)) = (&self.0, entries.first())
        else {
            return Ok(());
        };
        let len_max = entry_len_max(store.commit_log_file_size());
        let (limit, scarce) = tables.quota.limit(first.table, store);
        let (is_super, disk_limit) = (self.is_super(), queue_files_limit(store));
        let charges = &mut *lock(&tables.quota.charges);
        let (mut growth, mut registered, mut of_queues) = (0, 0, 0);
        for entry in entries {
            let old = charges.get(entry.table, entry.name);
            let name = || names::shown(entry.name);
            if old.is_none() && !entry.has_valid_name() {
                return Err(TableQuotaError::Name(name()));
            }
            if entry.len as u64 > len_max && old.is_none_or(|old| entry.memory() > old.bytes) {
                let len = entry.len;
                return Err(TableQuotaError::TooLong { name: name(), len, limit: len_max });
            }
            growth += entry.memory().saturating_sub(old.map_or(0, |old| old.bytes));
            registered +=
                (entry.registered as u64).saturating_sub(old.map_or(0, |old| old.registered));
            of_queues += entry.of_queues.saturating_sub(old.map_or(0, |old| old.of_queues));
        }
        // A longer registration would take all routes away, so super users have a limit, too. Only a
        // frame limits them, because a name server's estimate is careful.
        let all = &charges.registration;
        let len_max =
            if is_super { REGISTRATION_LEN_MAX } else { tables.quota.registration_len_max() };
        let fits = all.has_room(len_max, owner, registered)
            || is_super && all.taken + registered <= len_max;
        if registered > 0 && !fits {
            let (name, taken, own) = (names::shown(first.name), all.taken, all.of(owner));
            let owner = owner.clone();
            return Err(TableQuotaError::Registration { name, owner, taken, own, limit: len_max });
        }
        let check = |pool: &Usage, what, growth, limit, scarce| {
            if growth == 0 || is_super || pool.has_room(limit, owner, growth) {
                return Ok(());
            }
            let (name, taken, own) = (names::shown(first.name), pool.taken, pool.of(owner));
            Err(TableQuotaError::Full {
                what,
                name,
                owner: owner.clone(),
                taken,
                own,
                limit,
                scarce,
            })
        };
        let what = if first.table.is_of_consumers() {
            "the locks of queues and the ordered pops"
        } else {
            "topics, groups and users"
        };
        check(charges.pool(first.table), what, growth, limit, scarce)?;
        check(&charges.of_queues, "the files of queues", of_queues, disk_limit, "disk space")
    }

    /// Counts an entry that has passed [`check`](Self::check), or that frees more than it takes.
    pub(crate) fn charge(&self, entry: &TableEntry<'_>) {
        if let Some(Sender { tables, owner, .. }) = &self.0 {
            lock(&tables.quota.charges).set(entry, Some(owner));
        }
    }

    /// Super users have no limit, because they must be able to repair a broker that is full. The brokers'
    /// account has one, because it carries the requests of tenants from other brokers.
    fn is_super(&self) -> bool {
        let Some(Sender { authorizer, owner: QuotaOwner::User(name), .. }) = &self.0 else {
            return false;
        };
        authorizer.is_administrator(name)
    }
}
