//! The consumer offsets: how far each group has consumed each queue (Java:
//! `ConsumerOffsetManager`). The file is `consumerOffset.json`.
//!
//! A committed offset is the next offset that the group wants. Memory also has two other offsets
//! for each queue. The pulled offset says up to where messages were handed out. The reset offset
//! was set by an operator: the next pull goes back to it, and until then no commit may replace it.

mod change_tracker;
mod jumps;
mod local;
mod memory_limit;
mod uncommitted_pops;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use skua_protocol::body::{
    ConsumerOffsets as File, DataVersion, JumpCause, OffsetJump, PopSettings, ReadAnswer,
};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::names::split_topic_and_group;
use skua_protocol::quota::QuotaPermit;
use skua_protocol::service::ConnectionId;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, by_name, json};
use skua_store::is_lmq;
use smol_str::SmolStr;

use crate::files::{ConfigFile, LoadError};
use crate::group_queue::GroupQueue;
use change_tracker::OffsetChangeTracker;
use jumps::OffsetJumps;
use memory_limit::OffsetTableQuota;
use skua_protocol::shrink::Shrink;
use uncommitted_pops::UncommittedPop;

pub(crate) use memory_limit::OffsetTableFull;
pub(crate) use memory_limit::RESPONSE_LEN_MAX;

/// Name of the file under `config/`.
pub(crate) const CONSUMER_OFFSET_FILE: &str = "consumerOffset.json";
/// The file of a broker with light queues, under `config/` (Java: `LmqConsumerOffsetManager`).
pub(crate) const LMQ_OFFSET_FILE: &str = "lmqConsumerOffset.json";
const SHARD_COUNT: usize = 64;
/// A consumer that asks for a queue does so again within this time, also with long polling.
pub(crate) const POLL_MS_MAX: i64 = 35_000;
/// Stands between topic and group in the keys of the file.
const TOPIC_GROUP_SEPARATOR: char = '@';

/// The offsets of one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct QueueOffsetEntry {
    queue: i32,
    committed: Option<i64>,
    pulled: Option<i64>,
    reset: Option<i64>,
    last_read: Option<QueueRead>,
    /// The time of the last commit, if one has come since the first unfinished message was handed out.
    last_commit: Option<WallSecond>,
    /// Committed at this slave, and not known to the master.
    local: bool,
    /// The group's log has the committed offset.
    logged: bool,
    /// The offset waits to be written to the group's log.
    pending: bool,
    /// The offset was set back, and the group's log does not say so yet.
    back: bool,
    /// Nobody has committed the offset since this broker became master.
    inherited: bool,
    /// The offset is inherited, and may be after the end of its queue.
    unchecked: bool,
    /// A client has added this entry, and no consumer has read the queue since.
    new: bool,
}

/// The low bits of the seconds of the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WallSecond(NonZeroU32);

impl WallSecond {
    fn of(now: Millis) -> Self {
        Self(NonZeroU32::new((now.0 / 1000) as u32).unwrap_or(NonZeroU32::MIN))
    }

    fn millis(self) -> Millis {
        Millis(i64::from(self.0.get()) * 1000)
    }

    pub(crate) fn age_ms(self, now: Millis) -> i64 {
        i64::from((Self::of(now).0.get().wrapping_sub(self.0.get()) as i32).max(0)) * 1000
    }
}

/// A pull or a pop. It is small, because each queue of each group has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed)]
pub(crate) struct QueueRead {
    /// The low bits of the connection's id.
    connection: u32,
    second: WallSecond,
    pub answer: ReadAnswer,
}

impl QueueRead {
    pub(crate) fn new(connection: ConnectionId, answer: ReadAnswer, now: Millis) -> Self {
        Self { connection: connection.0 as u32, second: WallSecond::of(now), answer }
    }

    fn has_connection_of(self, other: Self) -> bool {
        self.connection == other.connection
    }

    pub(crate) fn is_of(self, connection: ConnectionId) -> bool {
        self.connection == connection.0 as u32
    }

    pub(crate) fn age_ms(self, now: Millis) -> i64 {
        self.second.age_ms(now)
    }
}

/// The queue offsets of a pull and its answer.
pub(crate) struct PullOffsets {
    pub from: i64,
    /// The first offset of the next pull.
    pub next: i64,
    /// The messages of the queue.
    pub stored: Range<i64>,
    /// The answer sends the consumer to the offset of a reset.
    pub is_reset: bool,
}

/// Two connections that pull one queue in turns.
#[derive(Clone, Copy)]
pub(crate) struct SharedRead {
    pub queue: i32,
    /// The last pull with which each connection has taken its turn, and the number of its turns.
    pub readers: [(QueueRead, u8); 2],
}

impl SharedRead {
    /// The time for which one of the two has not taken a turn.
    pub(crate) fn age_ms(&self, now: Millis) -> i64 {
        self.readers[0].0.age_ms(now).max(self.readers[1].0.age_ms(now))
    }
}

/// What the consumers of a group have done in a queue since the broker's start.
pub(crate) struct QueueActivity {
    /// The offset after the messages that pulls have got.
    pub pulled: Option<i64>,
    pub last_read: Option<QueueRead>,
    pub last_commit: Option<WallSecond>,
}

impl QueueOffsetEntry {
    /// Sets the committed offset and returns the old one.
    fn commit(&mut self, offset: i64, journals: bool) -> Option<i64> {
        let before = self.committed.replace(offset);
        (self.inherited, self.unchecked) = (false, false);
        self.back |= journals && before.is_some_and(|before| offset < before);
        before
    }

    /// Marks the committed offset as a change for the group's log. Returns true if it was not
    /// marked before.
    fn is_for_log(&mut self) -> bool {
        self.logged = false;
        !std::mem::replace(&mut self.pending, true)
    }
}

/// An offset that was committed at a slave.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocalCommit {
    pub topic: String,
    pub group: String,
    pub queue: i32,
    pub offset: i64,
}

/// The queues of a topic in which a group has committed an offset.
pub(crate) struct GroupProgress {
    pub topic: SmolStr,
    pub group: SmolStr,
    pub queues: Vec<QueueProgress>,
}

#[derive(Clone, Copy)]
pub(crate) struct QueueProgress {
    pub queue: i32,
    pub committed: i64,
    /// See [`ConsumerOffsets::pulled`].
    pub pulled: i64,
}

#[derive(Default)]
struct GroupOffsets {
    /// Sorted by queue id.
    queues: Vec<QueueOffsetEntry>,
    popped: Vec<UncommittedPop>,
    /// One queue is enough to show that the consumers disagree.
    shared_read: Option<Box<SharedRead>>,
    jumps: OffsetJumps,
    last_pop: Option<PopSettings>,
    /// Who has added the entry, and how long it is.
    /// `None`: the entry is from the file, from the master, or of the broker itself.
    charge: Option<QuotaPermit>,
}

impl GroupOffsets {
    /// `read` follows a pull of another connection.
    fn note_turn(&mut self, queue: i32, before: QueueRead, read: QueueRead) {
        let now = { read.second }.millis();
        let new = SharedRead { queue, readers: [(before, 0), (read, 0)] };
        let known = self.shared_read.get_or_insert_with(|| Box::new(new));
        if known.age_ms(now) > POLL_MS_MAX {
            **known = new;
        }
        let mut readers = known.readers.iter_mut().filter(|_| known.queue == queue);
        if let Some(own) = readers.find(|(it, _)| it.has_connection_of(read)) {
            *own = (read, own.1.saturating_add(1));
        }
    }

    fn find(&self, queue: i32) -> Result<usize, usize> {
        self.queues.binary_search_by_key(&queue, |marks| marks.queue)
    }

    fn has(&self, queue: i32) -> bool {
        self.find(queue).is_ok()
    }

    fn has_commits(&self) -> bool {
        self.queues.iter().any(|marks| marks.committed.is_some())
    }

    fn marks(&self, queue: i32) -> QueueOffsetEntry {
        match self.find(queue) {
            Ok(at) => self.queues[at],
            Err(_) => QueueOffsetEntry { queue, ..QueueOffsetEntry::default() },
        }
    }

    fn marks_mut(&mut self, queue: i32) -> &mut QueueOffsetEntry {
        let at = match self.find(queue) {
            Ok(at) => at,
            Err(at) => {
                self.queues.insert(at, QueueOffsetEntry { queue, ..QueueOffsetEntry::default() });
                at
            }
        };
        &mut self.queues[at]
    }
}

/// By topic, then by group, so that a look-up builds no key.
type OffsetShard = HashMap<SmolStr, HashMap<SmolStr, GroupOffsets>>;

pub(crate) struct ConsumerOffsets {
    shards: Box<[Mutex<OffsetShard>]>,
    /// The topics that the shards have for each group. Lock the shard first.
    topics_by_group: Mutex<HashMap<Box<str>, BTreeSet<Box<str>>>>,
    version: Mutex<DataVersion>,
    commits: AtomicU64,
    /// Commits between two changes of the data version (`consumerOffsetUpdateVersionStep`).
    version_step: u64,
    changed: AtomicBool,
    keeps_local: AtomicBool,
    /// Saves an idle slave the search for local commits.
    may_have_local: AtomicBool,
    /// Held during that search.
    local_search: Mutex<()>,
    /// Light queues are enabled.
    light: AtomicBool,
    journal: OffsetChangeTracker,
    room: OffsetTableQuota,
}

impl ConsumerOffsets {
    pub(crate) fn new(version_step: u64, budget: MemoryBudget, now: Millis) -> Self {
        Self {
            shards: (0..SHARD_COUNT).map(|_| Mutex::default()).collect(),
            topics_by_group: Mutex::default(),
            version: Mutex::new(DataVersion::new(now)),
            commits: AtomicU64::new(0),
            version_step: version_step.max(1),
            changed: AtomicBool::new(false),
            keeps_local: AtomicBool::new(false),
            may_have_local: AtomicBool::new(false),
            local_search: Mutex::default(),
            light: AtomicBool::new(false),
            journal: OffsetChangeTracker::default(),
            room: OffsetTableQuota::new(budget),
        }
    }

    /// Saves the offsets of groups that are named like light queues in a table of their own.
    pub(crate) fn has_light_queues(&self) {
        self.light.store(true, Ordering::Relaxed);
    }

    /// Adds the offsets in the file. Returns false if there is no file. Drops keys without topic
    /// and group.
    pub(crate) fn load(&self, file: &ConfigFile) -> Result<bool, LoadError> {
        let Some(file) = file.load(json::from_trusted::<File>)? else { return Ok(false) };
        for (key, offset) in file.lmq_offset_table {
            if let Some((topic, group)) = split_topic_and_group(&key) {
                self.with_added(group, topic, |it| it.marks_mut(0).committed = Some(offset));
            }
        }
        for (key, offsets) in file.offset_table {
            let Some((topic, group)) = split_topic_and_group(&key) else {
                skua_coverage::warn!(key, "consumer offsets without topic and group are dropped");
                continue;
            };
            self.with_added(group, topic, |progress| {
                for (queue, offset) in offsets {
                    progress.marks_mut(queue).committed = Some(offset);
                }
            });
        }
        self.set_version(file.data_version);
        Ok(true)
    }

    /// RocketMQ compares this to find the broker with the newer offsets (`BrokerPreOnlineService`).
    pub(crate) fn version(&self) -> DataVersion {
        *lock(&self.version)
    }

    pub(crate) fn set_version(&self, version: DataVersion) {
        *lock(&self.version) = version;
    }

    /// The answer to a slave: the file's content. If that does not fit into a frame, the answer has
    /// only the parts that slaves use.
    pub(crate) fn encode_for_slaves(&self) -> Vec<u8> {
        let file = self.file(PhysicalOffset(u64::MAX));
        let content = json::to_vec(&file);
        if content.len() <= RESPONSE_LEN_MAX {
            return content;
        }
        let File { data_version, offset_table, .. } = file;
        json::to_vec(&File { data_version, offset_table, ..File::default() })
    }

    /// The file's content, without pops whose check points end after `confirmed`.
    fn file(&self, confirmed: PhysicalOffset) -> File {
        let mut file = File { data_version: self.version(), ..File::default() };
        let light = self.light.load(Ordering::Relaxed);
        // Only the copy happens under the locks, because each pull needs one of them.
        let copies = self.find_all(|topic, group, progress| {
            let copy = |it: &QueueOffsetEntry| (it.queue, progress.sure(it, confirmed), it.pulled);
            let queues = Vec::from_iter(progress.queues.iter().map(copy));
            Some((SmolStr::new(topic), SmolStr::new(group), queues))
        });
        for (topic, group, queues) in copies {
            let committed = queues.iter().filter_map(|&(queue, offset, _)| Some((queue, offset?)));
            let pulled = queues.iter().filter_map(|&(queue, _, offset)| Some((queue, offset?)));
            let (committed, pulled) = (BTreeMap::from_iter(committed), BTreeMap::from_iter(pulled));
            let key = format!("{topic}{TOPIC_GROUP_SEPARATOR}{group}");
            if !pulled.is_empty() {
                file.pull_offset_table.insert(key.clone(), pulled);
            }
            if light && is_lmq(&group) {
                if let Some(offset) = committed.get(&0) {
                    file.lmq_offset_table.insert(key, *offset);
                }
            } else if !committed.is_empty() {
                file.offset_table.insert(key, committed);
                let topics = file.group_topic_map.entry(group.to_string()).or_default();
                topics.insert(topic.to_string());
            }
        }
        file
    }

    /// The file's content, if an offset was committed since the last call. Pops are left out if
    /// their check points end after `confirmed`.
    pub(crate) fn encode_if_changed(&self, confirmed: PhysicalOffset) -> Option<Vec<u8>> {
        self.changed.swap(false, Ordering::AcqRel).then(|| json::to_vec(&self.file(confirmed)))
    }

    /// Notes that the file must be written.
    pub(crate) fn note_change(&self) {
        self.changed.store(true, Ordering::Release);
    }

    /// Commits the offset if it is larger than the committed one.
    pub(crate) fn commit_forward(&self, key: GroupQueue<&str>, offset: i64, now: Millis) {
        let marks = self.marks(key);
        let is_further = marks.committed.is_none_or(|committed| committed < offset);
        // The offset was just set back, and that is newer.
        if is_further && !marks.back {
            self.commit(key, offset, now);
        }
        // Write the offset to the group's log, because the follower forgets it after this answer.
        self.log_committed(key);
    }

    fn shard(&self, topic: &str) -> &Mutex<OffsetShard> {
        &self.shards[by_name::mix(0, topic) as usize % SHARD_COUNT]
    }

    fn with<T>(&self, group: &str, topic: &str, f: impl FnOnce(&GroupOffsets) -> T) -> Option<T> {
        lock(self.shard(topic)).get(topic)?.get(group).map(f)
    }

    /// Only this function may add entries. They count for a client only if it has the pair's charge.
    fn with_added<T>(&self, group: &str, topic: &str, f: impl FnOnce(&mut GroupOffsets) -> T) -> T {
        let mut shard = lock(self.shard(topic));
        if !shard.contains_key(topic) {
            shard.insert(topic.into(), HashMap::new());
        }
        let groups = shard.get_mut(topic).expect("inserted just above");
        let before = groups.get(group).map(|progress| progress.queues.len());
        if before.is_none() {
            groups.insert(group.into(), GroupOffsets::default());
            lock(&self.topics_by_group).entry(group.into()).or_default().insert(topic.into());
        }
        let progress = groups.get_mut(group).expect("inserted just above");
        let result = f(progress);
        self.room.count((topic, group), before, progress);
        result
    }

    /// The offsets of a queue. All are missing if there is no entry.
    fn marks(&self, key: GroupQueue<&str>) -> QueueOffsetEntry {
        self.with(key.group, key.topic, |progress| progress.marks(key.queue)).unwrap_or_default()
    }

    /// Returns `None` if there is no entry.
    fn with_marks<T>(
        &self,
        key: GroupQueue<&str>,
        f: impl FnOnce(&mut QueueOffsetEntry) -> T,
    ) -> Option<T> {
        self.with_known(key.group, key.topic, |progress| {
            let at = progress.find(key.queue).ok()?;
            Some(f(&mut progress.queues[at]))
        })?
    }

    /// Adds an entry that counts for no client. Requests use [`make_room`](Self::make_room) instead.
    pub(crate) fn add_own(&self, key: GroupQueue<&str>) {
        self.with_added(key.group, key.topic, |progress| _ = progress.marks_mut(key.queue));
    }

    /// Commits an offset for the broker itself, see [`add_own`](Self::add_own).
    pub(crate) fn commit_own(&self, key: GroupQueue<&str>, offset: i64, now: Millis) {
        self.add_own(key);
        self.commit(key, offset, now);
    }

    /// Calls `visit` with the topic, the group and their offsets, while their shard is locked.
    fn for_each(&self, mut visit: impl FnMut(&str, &str, &mut GroupOffsets)) {
        for shard in &self.shards {
            for (topic, groups) in lock(shard).iter_mut() {
                groups.iter_mut().for_each(|(group, progress)| visit(topic, group, progress));
            }
        }
    }

    /// Commits an offset. It may be smaller than the one before. Does nothing without an entry, so a
    /// commit cannot bring back an entry that was deleted since [`make_room`](Self::make_room).
    pub(crate) fn commit(&self, key: GroupQueue<&str>, offset: i64, now: Millis) {
        self.commit_if(key, offset, |_| true, now);
    }

    /// Commits an offset if `is_wanted` holds for the queue, in one step. Returns whether it did.
    fn commit_if(
        &self,
        key: GroupQueue<&str>,
        offset: i64,
        is_wanted: impl FnOnce(&QueueOffsetEntry) -> bool,
        now: Millis,
    ) -> bool {
        let GroupQueue { topic, group, queue } = key;
        let local = self.keeps_local.load(Ordering::Relaxed);
        let journals = self.journal.is_kept();
        let committed = self.with_marks(key, |marks| {
            if !is_wanted(marks) {
                return None;
            }
            let before = marks.commit(offset, journals);
            marks.last_commit = Some(WallSecond::of(now));
            let has_it = marks.logged && before == Some(offset);
            // Consumers repeat their commits, and a returning master waits for each local one.
            marks.local = local && (marks.local || !has_it);
            marks.logged &= journals || local && has_it;
            Some((before, journals && !has_it && marks.is_for_log()))
        });
        let Some((before, is_new)) = committed.flatten() else { return false };
        if is_new {
            self.journal.push_commit(key);
        }
        if journals && before.is_none_or(|before| offset < before) {
            self.journal.mark_urgent();
        }
        if local {
            self.may_have_local.store(true, Ordering::SeqCst);
        }
        if before.is_some_and(|before| offset < before) {
            tracing::debug!(group, topic, queue, offset, before, "consumer offset goes back");
        }
        self.note_change();
        if (self.commits.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(self.version_step) {
            lock(&self.version).bump(now);
        }
        true
    }

    /// Moves an offset forward to `next`, because the log shows pops up to there. Does nothing if a
    /// client has committed since this broker became master, or if it is not master any more.
    pub(crate) fn resume_at(&self, key: GroupQueue<&str>, next: i64, now: Millis) -> bool {
        let is_older = |marks: &QueueOffsetEntry| {
            self.journal.is_kept()
                && marks.committed.is_none_or(|old| marks.inherited && old < next)
        };
        if self.journal.is_kept() {
            self.add_own(key);
        }
        let is_moved = self.commit_if(key, next, is_older, now);
        if is_moved {
            self.with_marks(key, |marks| {
                // Another revive queue may show later pops.
                marks.inherited = marks.committed == Some(next);
                marks.unchecked = marks.inherited;
            });
        }
        is_moved
    }

    /// The next offset that the group wants: the reset offset if there is one, else the committed
    /// offset.
    pub(crate) fn committed(&self, key: GroupQueue<&str>) -> Option<i64> {
        let marks = self.marks(key);
        marks.reset.or(marks.committed)
    }

    /// The offset up to which messages were handed out, else like [`committed`](Self::committed).
    pub(crate) fn pulled(&self, key: GroupQueue<&str>) -> Option<i64> {
        self.marks(key).pulled.or_else(|| self.committed(key))
    }

    /// Notes a pull, if there is an entry for the queue ([`make_room`](Self::make_room)).
    pub(crate) fn note_pull(
        &self,
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
        PullOffsets { from, next, stored, is_reset }: PullOffsets,
        read: QueueRead,
    ) {
        self.with_known(group, topic, |progress| {
            let Ok(at) = progress.find(queue) else { return };
            let marks = &mut progress.queues[at];
            if read.answer == ReadAnswer::Messages && marks.pulled <= marks.committed {
                marks.last_commit = None;
            }
            let (jumps, now) = (&mut progress.jumps, read.second);
            match (marks.pulled.replace(next), read.answer) {
                (_, ReadAnswer::OffsetMoved) => {
                    let cause = match from < next {
                        _ if is_reset => JumpCause::Reset,
                        true => JumpCause::BeforeQueue,
                        false => JumpCause::AfterQueue,
                    };
                    jumps.record(cause, queue, from..next, now);
                }
                // The broker may have held its last answer back, and the consumer then asks again.
                _ if marks.last_read.is_some_and(|it| it.answer == ReadAnswer::OffsetMoved) => {}
                (Some(last), _) if last != from => {
                    let cause = if last < from { JumpCause::Forward } else { JumpCause::Back };
                    jumps.record(cause, queue, last..from, now);
                }
                _ if marks.new => jumps.record_start(queue, from, stored, now),
                _ => {}
            }
            marks.new = false;
            let before = marks.last_read.replace(read);
            if let Some(before) = before.filter(|it| !it.has_connection_of(read)) {
                progress.note_turn(queue, before, read);
            }
        });
    }

    /// Notes the offset at which the pops of a new group begin.
    pub(crate) fn note_pop_start(
        &self,
        key: GroupQueue<&str>,
        at: i64,
        stored: Range<i64>,
        now: Millis,
    ) {
        self.with_known(key.group, key.topic, |progress| {
            let Ok(entry) = progress.find(key.queue) else { return };
            progress.queues[entry].new = false;
            progress.jumps.record_start(key.queue, at, stored, WallSecond::of(now));
        });
    }

    pub(crate) fn jumps(&self, group: &str, topic: &str, now: Millis) -> Vec<OffsetJump> {
        self.with(group, topic, |progress| progress.jumps.list(topic, now)).unwrap_or_default()
    }

    pub(crate) fn last_pop(&self, group: &str, topic: &str) -> Option<PopSettings> {
        self.with(group, topic, |progress| progress.last_pop)?
    }

    pub(crate) fn shared_read(&self, group: &str, topic: &str) -> Option<SharedRead> {
        self.with(group, topic, |progress| progress.shared_read.as_deref().copied())?
    }

    /// Like [`note_pull`](Self::note_pull), for a pop that may read these queues.
    pub(crate) fn note_pop_request(
        &self,
        group: &str,
        topic: &str,
        queues: Range<i32>,
        (read, settings): (QueueRead, PopSettings),
    ) {
        self.with_known(group, topic, |progress| {
            progress.last_pop = Some(settings);
            let first = progress.find(queues.start).unwrap_or_else(|at| at);
            let rest = progress.queues[first..].iter_mut();
            rest.take_while(|it| it.queue < queues.end).for_each(|it| it.last_read = Some(read));
        });
    }

    /// `change` must add no queue.
    fn with_known<T>(
        &self,
        group: &str,
        topic: &str,
        change: impl FnOnce(&mut GroupOffsets) -> T,
    ) -> Option<T> {
        lock(self.shard(topic)).get_mut(topic)?.get_mut(group).map(change)
    }

    pub(crate) fn activity(&self, key: GroupQueue<&str>) -> QueueActivity {
        let QueueOffsetEntry { pulled, last_read, last_commit, .. } = self.marks(key);
        QueueActivity { pulled, last_read, last_commit }
    }

    /// The time since the group's last pull or pop in any queue.
    pub(crate) fn last_read_ms(&self, group: &str, now: Millis) -> Option<i64> {
        let in_topic = |progress: &GroupOffsets| {
            progress.queues.iter().filter_map(|it| Some(it.last_read?.age_ms(now))).min()
        };
        self.known_topics(group).iter().filter_map(|topic| self.with(group, topic, in_topic)?).min()
    }

    /// Makes the group's next pull of the queue go back to `offset`.
    pub(crate) fn reset(&self, key: GroupQueue<&str>, offset: i64) {
        self.set(key, offset, true);
    }

    /// Sets an offset for an operator, if there is an entry.
    fn set(&self, key: GroupQueue<&str>, offset: i64, is_reset: bool) {
        let journals = self.journal.is_kept();
        self.log_if(key, |marks| {
            marks.reset = is_reset.then_some(offset).or(marks.reset);
            marks.commit(offset, journals);
            journals
        });
        self.note_change();
    }

    pub(crate) fn is_reset(&self, key: GroupQueue<&str>) -> bool {
        self.marks(key).reset.is_some()
    }

    /// Removes and returns the reset offset.
    pub(crate) fn take_reset(&self, key: GroupQueue<&str>) -> Option<i64> {
        self.with_marks(key, |marks| marks.reset.take())?
    }

    /// The group's committed offsets in the topic, by queue.
    pub(crate) fn committed_queues(&self, group: &str, topic: &str) -> Vec<(i32, i64)> {
        let committed = |marks: &QueueOffsetEntry| Some((marks.queue, marks.committed?));
        self.with(group, topic, |progress| progress.queues.iter().filter_map(committed).collect())
            .unwrap_or_default()
    }

    /// Copies the committed offsets of group `from` in `topic` to group `to`.
    pub(crate) fn clone_group(&self, from: &str, to: &str, topic: &str) {
        for (queue, offset) in self.committed_queues(from, topic) {
            self.set(GroupQueue { topic, group: to, queue }, offset, false);
        }
    }

    /// Deletes the offsets of a topic.
    pub(crate) fn remove_topic(&self, topic: &str) {
        self.drop_topic(topic);
        self.journal.removed_topic(topic);
    }

    fn drop_topic(&self, topic: &str) {
        let mut shard = lock(self.shard(topic));
        for (group, progress) in shard.remove(topic).into_iter().flatten() {
            self.forget_pair(topic, &group, &progress);
        }
        self.note_change();
    }

    /// Call this for each entry that leaves a shard, while the shard is locked.
    fn forget_pair(&self, topic: &str, group: &str, progress: &GroupOffsets) {
        self.room.remove(topic, group, progress);
        let mut topics_by_group = lock(&self.topics_by_group);
        let topics = topics_by_group.get_mut(group).expect("each entry is in the index");
        topics.remove(topic);
        if topics.is_empty() {
            topics_by_group.remove(group);
        }
    }

    /// Deletes the offsets of a group.
    pub(crate) fn remove_group(&self, group: &str) {
        self.drop_group(group);
        self.journal.removed_group(group);
    }

    fn drop_group(&self, group: &str) {
        for topic in self.known_topics(group) {
            let mut shard = lock(self.shard(&topic));
            let Some(groups) = shard.get_mut(&*topic) else { continue };
            if let Some(progress) = groups.remove(group) {
                self.forget_pair(&topic, group, &progress);
            }
            groups.shrink_if_sparse();
            if groups.is_empty() {
                shard.remove(&*topic);
            }
        }
        self.note_change();
    }

    /// The topics in which the group has an entry, with or without a committed offset.
    fn known_topics(&self, group: &str) -> Vec<String> {
        let topics_by_group = lock(&self.topics_by_group);
        topics_by_group.get(group).into_iter().flatten().map(|topic| topic.to_string()).collect()
    }

    /// Calls `map` for each group in each topic, and returns what it finds. No lock is held between two
    /// items.
    fn find_all<T>(
        &self,
        map: impl Fn(&str, &str, &mut GroupOffsets) -> Option<T> + Copy,
    ) -> impl Iterator<Item = T> {
        self.shards.iter().flat_map(move |shard| {
            let mut found = Vec::new();
            for (topic, groups) in lock(shard).iter_mut() {
                found.extend(groups.iter_mut().filter_map(|(group, it)| map(topic, group, it)));
            }
            found
        })
    }

    /// All pairs of topic and group that have a committed offset.
    pub(crate) fn committed_pairs(&self) -> Vec<(Box<str>, Box<str>)> {
        self.find_all(|topic, group, it| it.has_commits().then(|| (topic.into(), group.into())))
            .collect()
    }

    /// The same pairs, with their offsets.
    pub(crate) fn all_progress(&self) -> impl Iterator<Item = GroupProgress> {
        self.find_all(|topic, group, offsets| {
            let progress = |marks: &QueueOffsetEntry| {
                let (queue, committed) = (marks.queue, marks.committed?);
                let pulled = marks.pulled.or(marks.reset).unwrap_or(committed);
                Some(QueueProgress { queue, committed, pulled })
            };
            offsets.has_commits().then(|| GroupProgress {
                topic: topic.into(),
                group: group.into(),
                queues: offsets.queues.iter().filter_map(progress).collect(),
            })
        })
    }

    /// Marks all offsets above 0 as unchecked, and gives each of their queues to `visit`, with true if
    /// the offset is from the log. `visit` is called without a lock.
    pub(crate) fn begin_checks<E>(
        &self,
        mut visit: impl FnMut(GroupQueue<&str>, bool) -> Result<(), E>,
    ) -> Result<(), E> {
        let marked = self.find_all(|topic, group, progress| {
            let ahead = progress.queues.iter_mut().filter(|marks| marks.committed > Some(0));
            let mark = |marks: &mut QueueOffsetEntry| {
                marks.unchecked = true;
                (marks.queue, marks.logged)
            };
            let queues: Vec<_> = ahead.map(mark).collect();
            (!queues.is_empty()).then(|| (SmolStr::new(topic), SmolStr::new(group), queues))
        });
        for (topic, group, queues) in marked {
            for (queue, is_logged) in queues {
                visit(GroupQueue { topic: &topic, group: &group, queue }, is_logged)?;
            }
        }
        Ok(())
    }

    /// Sets an unchecked offset to `end` if it is greater. Returns true in that case.
    pub(crate) fn check(&self, key: GroupQueue<&str>, end: i64, now: Millis) -> bool {
        self.commit_if(key, end, |marks| marks.unchecked && marks.committed > Some(end), now)
    }

    /// Topics in which the group has a committed offset.
    pub(crate) fn topics_of(&self, group: &str) -> BTreeSet<String> {
        let has_commits =
            |topic: &String| self.with(group, topic, GroupOffsets::has_commits) == Some(true);
        self.known_topics(group).into_iter().filter(has_commits).collect()
    }

    /// Groups that have a committed offset in the topic.
    pub(crate) fn groups_of(&self, topic: &str) -> BTreeSet<String> {
        let shard = lock(self.shard(topic));
        let groups = shard.get(topic).into_iter().flatten();
        let groups = groups.filter(|(_, progress)| progress.has_commits());
        groups.map(|(group, _)| group.to_string()).collect()
    }
}

#[cfg(test)]
impl QueueRead {
    pub(crate) const ANY: Self =
        Self { connection: 0, second: WallSecond(NonZeroU32::MIN), answer: ReadAnswer::Messages };
}

#[cfg(test)]
impl PullOffsets {
    pub(crate) fn up_to(next: i64) -> Self {
        Self { from: 0, next, stored: 0..next, is_reset: false }
    }
}

#[cfg(test)]
mod tests;
