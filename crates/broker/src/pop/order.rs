//! Ordered pops (Java: `ConsumerOrderInfoManager`). The file is `consumerOrderInfo.json`. For each
//! queue it has the messages of the last pop, and which of them are acknowledged. The queue gives
//! no other messages until all are acknowledged, or until the time of the last unacknowledged
//! message is over. In a group that elects its master, the log has these entries, too (see
//! [`crate::tables`]).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Bound, RangeBounds};
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use skua_protocol::body::DataVersion;
use skua_protocol::names::split_topic_and_group;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, json};

use crate::files::{ConfigFile, LoadError, SaveError};
use crate::group_queue::GroupQueue;
use crate::table_change::{
    DirtyKeys, MetadataRecord, ORDER_INFOS_PER_RECORD_MAX, OrderInfo, ReplicatedTable,
};

/// Name of the file under `config/`.
pub(crate) const ORDER_INFO_FILE: &str = "consumerOrderInfo.json";
const TOPIC_GROUP_SEPARATOR: char = '@';
/// Entries without a pop for this long are removed.
const ORDER_INFO_TTL_MS: i64 = 24 * 60 * 60 * 1000;
/// Maximum number of messages in one pop, because the acknowledgements are a map of 64 bits.
const MESSAGES_PER_POP_MAX: usize = 64;
/// The group's log does not have longer attempt ids. Another leader takes such an attempt for a new
/// one.
const ATTEMPT_ID_LEN_MAX: usize = 128;
/// Work on the whole table releases its lock after this many pairs of topic and group.
const KEYS_PER_STEP: usize = 64;

impl OrderInfo {
    fn offset(&self, at: usize) -> Option<i64> {
        let first = *self.offsets.first()?;
        if at == 0 { Some(first) } else { Some(first.saturating_add(*self.offsets.get(at)?)) }
    }

    fn queue_offsets(&self) -> impl Iterator<Item = i64> {
        (0..self.offsets.len().min(MESSAGES_PER_POP_MAX)).filter_map(|at| self.offset(at))
    }

    fn open(&self) -> impl Iterator<Item = i64> {
        self.queue_offsets()
            .enumerate()
            .filter(|(at, _)| self.acked & (1 << at) == 0)
            .map(|(_, o)| o)
    }

    /// When the last unacknowledged message becomes visible again; `None` if all are acknowledged.
    fn blocked_until(&self, invisible_time: i64) -> Option<Millis> {
        let given = self.invisible_time.filter(|&time| time > 0).unwrap_or(invisible_time);
        let changed = self.visible_at.as_ref();
        let visible = |offset: i64| {
            let changed = changed.and_then(|visible| visible.get(&offset)).copied();
            changed.unwrap_or_else(|| self.pop_time.saturating_add(given))
        };
        self.open().map(visible).max().map(Millis)
    }

    /// The entry as the group's log has it.
    fn logged(&self) -> Self {
        let mut logged = self.clone();
        logged.attempt_id.take_if(|id| id.len() > ATTEMPT_ID_LEN_MAX);
        logged
    }
}

/// A pop from an ordered queue.
pub(crate) struct OrderedPop<'a> {
    pub attempt_id: Option<&'a str>,
    pub pop_time: Millis,
    pub invisible_time: i64,
    pub offsets: &'a [i64],
    /// An earlier pop has not failed, because its acknowledgement may have been refused until then.
    pub refused_until: Millis,
}

/// How often the messages of a pop were delivered before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeliveryCounts {
    /// By queue offset. Has only messages that were delivered before.
    pub each: Vec<(i64, i32)>,
    pub least: i32,
}

/// The effect of an acknowledgement of an ordered message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OrderedAckResult {
    /// The group's offset is now this.
    Commit(i64),
    /// None, because the acknowledgement belongs to an earlier pop.
    Stale,
    /// The message was not popped.
    Unknown,
}

type OrderInfoKey = GroupQueue<String>;

#[derive(Default)]
struct OrderInfoTable {
    /// By `topic@group`, then queue id.
    infos: BTreeMap<String, BTreeMap<i32, OrderInfo>>,
    /// When blocked queues may become free.
    releases: BTreeSet<(Millis, OrderInfoKey)>,
    /// The time of each queue in `releases`.
    planned: HashMap<OrderInfoKey, Millis>,
    /// The number of changes, and how many of them the file has.
    changes: u64,
    saved: u64,
    /// Changed queues for the group's log, by [`name`].
    journal: DirtyKeys,
    /// False for lite topics, whose entries are only in memory.
    is_logged: bool,
}

impl OrderInfoTable {
    /// The names of all entries in the log, sorted.
    fn names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (key, queues) in &self.infos {
            names.extend(queues.keys().map(|queue| name(key, *queue)));
        }
        names.sort();
        names
    }

    fn note(&mut self, GroupQueue { topic, group, queue }: GroupQueue<&str>) {
        self.changes += 1;
        if self.is_logged {
            self.journal.note(&name(&key(topic, group), queue));
        }
    }

    fn get_mut(&mut self, of: GroupQueue<&str>) -> Option<&mut OrderInfo> {
        self.infos.get_mut(&key(of.topic, of.group))?.get_mut(&of.queue)
    }

    fn at(&self, name: &str) -> Option<&OrderInfo> {
        let (key, queue) = parse(name)?;
        self.infos.get(key)?.get(&queue)
    }

    /// Sets an entry as another broker has it; `None`: no entry.
    fn set(&mut self, name: &str, info: Option<OrderInfo>) {
        let Some((key, queue)) = parse(name) else { return };
        match info {
            Some(info) => {
                self.infos.entry(key.to_owned()).or_default().insert(queue, info);
                if let Some((topic, group)) = split_topic_and_group(key) {
                    self.plan(GroupQueue { topic, group, queue });
                }
            }
            None => self.remove(key, queue),
        }
    }

    /// Each entry leaves the table here, because its release may be days away and counts for nobody.
    fn remove(&mut self, key: &str, queue: i32) {
        let Some(queues) = self.infos.get_mut(key) else { return };
        queues.remove(&queue);
        if queues.is_empty() {
            self.infos.remove(key);
        }
        let Some((topic, group)) = split_topic_and_group(key) else { return };
        let key = GroupQueue { topic: topic.to_owned(), group: group.to_owned(), queue };
        if let Some(at) = self.planned.remove(&key) {
            self.releases.remove(&(at, key));
        }
    }

    /// Removes entries whose keys are in `range`, and notes that for the group's log.
    fn retain(
        &mut self,
        range: impl RangeBounds<String>,
        mut stays: impl FnMut(&str, i32, &OrderInfo) -> bool,
    ) {
        let mut gone = Vec::new();
        for (key, queues) in self.infos.range(range) {
            let removed = queues.iter().filter(|(queue, info)| !stays(key, **queue, info));
            gone.extend(removed.map(|(queue, _)| (key.clone(), *queue)));
        }
        for (key, queue) in gone {
            self.remove(&key, queue);
            self.changes += 1;
            if self.is_logged {
                self.journal.note(&name(&key, queue));
            }
        }
    }

    fn plan(&mut self, GroupQueue { topic, group, queue }: GroupQueue<&str>) {
        let info = self.infos.get(&key(topic, group)).and_then(|queues| queues.get(&queue));
        if let Some(at) = info.and_then(|info| info.blocked_until(0)) {
            let key = GroupQueue { topic: topic.to_owned(), group: group.to_owned(), queue };
            if let Some(before) = self.planned.insert(key.clone(), at) {
                self.releases.remove(&(before, key.clone()));
            }
            self.releases.insert((at, key));
        }
    }
}

fn key(topic: &str, group: &str) -> String {
    format!("{topic}{TOPIC_GROUP_SEPARATOR}{group}")
}

fn name(key: &str, queue: i32) -> String {
    format!("{key}{TOPIC_GROUP_SEPARATOR}{queue}")
}

/// The name of a queue's entry in the log.
pub(crate) fn entry_name(GroupQueue { topic, group, queue }: GroupQueue<&str>) -> String {
    name(&key(topic, group), queue)
}

/// The key of topic and group, and the queue id.
fn parse(name: &str) -> Option<(&str, i32)> {
    let (key, queue) = name.rsplit_once(TOPIC_GROUP_SEPARATOR)?;
    Some((key, queue.parse().ok()?))
}

/// The file's content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OrderInfoFile {
    table: BTreeMap<String, BTreeMap<i32, OrderInfo>>,
}

#[cfg(test)]
impl OrderInfoFile {
    /// The entries by their names in the group's log.
    pub(crate) fn queues(self) -> BTreeMap<String, OrderInfo> {
        let queues = self.table.into_iter().flat_map(|(key, queues)| {
            queues.into_iter().map(move |(queue, info)| (name(&key, queue), info))
        });
        queues.collect()
    }
}

pub(crate) struct ConsumerOrderInfos {
    table: Mutex<OrderInfoTable>,
    /// `None`: the entries are only in memory.
    file: Option<ConfigFile>,
}

impl ConsumerOrderInfos {
    /// Entries that are only in memory (Java: `MemoryConsumerOrderInfoManager`).
    pub(crate) fn in_memory() -> Self {
        Self { table: Mutex::default(), file: None }
    }

    pub(crate) fn open(file: ConfigFile) -> Result<Self, LoadError> {
        let stored = file.load(json::from_trusted::<OrderInfoFile>)?.unwrap_or_default();
        let mut table = OrderInfoTable { is_logged: true, ..OrderInfoTable::default() };
        for (key, queues) in stored.table {
            queues.into_iter().for_each(|(queue, info)| table.set(&name(&key, queue), Some(info)));
        }
        Ok(Self { table: Mutex::new(table), file: Some(file) })
    }

    /// Notes a pop. Returns how often its messages were delivered before.
    pub(crate) fn popped(
        &self,
        group_queue: GroupQueue<&str>,
        pop: &OrderedPop<'_>,
    ) -> DeliveryCounts {
        let GroupQueue { topic, group, queue } = group_queue;
        let mut table = lock(&self.table);
        table.note(group_queue);
        let queues = table.infos.entry(key(topic, group)).or_default();
        let counts = queues.get(&queue).map_or_else(BTreeMap::new, |before| {
            let counted = before.counts.clone().unwrap_or_default();
            if before.attempt_id.is_some() && before.attempt_id.as_deref() == pop.attempt_id {
                return counted;
            }
            let again = before.queue_offsets().filter(|offset| pop.offsets.contains(offset));
            let failures = i32::from(before.pop_time >= pop.refused_until.0);
            again
                .map(|offset| (offset, counted.get(&offset).unwrap_or(&0).saturating_add(failures)))
                .filter(|(_, count)| *count > 0)
                .collect()
        });
        let first = pop.offsets.first().copied().unwrap_or(0);
        let distances = pop.offsets.iter().skip(1).map(|offset| offset - first);
        let all_again = counts.len() == pop.offsets.len();
        let answer = DeliveryCounts {
            least: if all_again { counts.values().copied().min().unwrap_or(0) } else { 0 },
            each: counts.iter().map(|(&offset, &count)| (offset, count)).collect(),
        };
        queues.insert(
            queue,
            OrderInfo {
                attempt_id: pop.attempt_id.map(str::to_owned),
                acked: 0,
                // With 0, each later pop would use its own time, and would wake itself while it waits.
                invisible_time: Some(pop.invisible_time.max(1)),
                last_popped: pop.pop_time.0,
                offsets: std::iter::once(first).chain(distances).collect(),
                counts: Some(counts),
                visible_at: None,
                pop_time: pop.pop_time.0,
            },
        );
        table.plan(group_queue);
        answer
    }

    /// Whether a pop has got the message at `offset`, and nobody has acknowledged it.
    pub(crate) fn is_in_flight(
        &self,
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
        offset: i64,
    ) -> bool {
        let table = lock(&self.table);
        let info = table.infos.get(&key(topic, group)).and_then(|queues| queues.get(&queue));
        info.is_some_and(|info| info.open().any(|open| open == offset))
    }

    /// Whether the queue gives no messages to this attempt now.
    pub(crate) fn blocks(
        &self,
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
        attempt_id: Option<&str>,
        invisible_time: i64,
        now: Millis,
    ) -> bool {
        let table = lock(&self.table);
        let queues = table.infos.get(&key(topic, group));
        let Some(info) = queues.and_then(|queues| queues.get(&queue)) else { return false };
        if info.attempt_id.is_some() && info.attempt_id.as_deref() == attempt_id {
            return false;
        }
        info.blocked_until(invisible_time).is_some_and(|until| now < until)
    }

    /// Notes an acknowledgement. `store_time` returns that of the message which has this offset now.
    pub(crate) fn ack(
        &self,
        group_queue: GroupQueue<&str>,
        offset: i64,
        pop_time: i64,
        store_time: impl FnOnce() -> Option<Millis>,
    ) -> OrderedAckResult {
        let mut table = lock(&self.table);
        let Some(info) = table.get_mut(group_queue) else {
            drop(table);
            // The popped message may have been lost with its pop, and a later one gets its offset.
            return match store_time() {
                Some(stored) if stored.0 <= pop_time => {
                    OrderedAckResult::Commit(offset.saturating_add(1))
                }
                _ => OrderedAckResult::Stale,
            };
        };
        if info.offsets.is_empty() {
            return OrderedAckResult::Unknown;
        }
        if info.pop_time != pop_time {
            return OrderedAckResult::Stale;
        }
        let Some(at) = info.queue_offsets().position(|popped| popped == offset) else {
            return OrderedAckResult::Unknown;
        };
        info.acked |= 1 << at;
        let last = info.queue_offsets().last().unwrap_or(offset);
        let next = info.open().next().unwrap_or(last.saturating_add(1));
        table.note(group_queue);
        table.plan(group_queue);
        OrderedAckResult::Commit(next)
    }

    /// Changes when a message becomes visible again. Does nothing if the message belongs to an
    /// earlier pop.
    pub(crate) fn change(
        &self,
        group_queue: GroupQueue<&str>,
        offset: i64,
        pop_time: i64,
        visible_at: Millis,
    ) {
        let mut table = lock(&self.table);
        let Some(info) = table.get_mut(group_queue) else { return };
        if info.pop_time == pop_time && info.queue_offsets().any(|popped| popped == offset) {
            info.visible_at.get_or_insert_default().insert(offset, visible_at.0);
            table.note(group_queue);
            table.plan(group_queue);
        }
    }

    /// Whether the pop at `pop_time` still blocks its queue, and this message of it is not acknowledged.
    pub(crate) fn hides(
        &self,
        of: GroupQueue<&str>,
        offset: i64,
        pop_time: i64,
        now: Millis,
    ) -> bool {
        let table = lock(&self.table);
        let info = table.infos.get(&key(of.topic, of.group)).and_then(|it| it.get(&of.queue));
        info.is_some_and(|info| {
            info.pop_time == pop_time
                && info.open().any(|open| open == offset)
                && info.blocked_until(0).is_some_and(|until| until > now)
        })
    }

    /// Hides all messages of a pop until `visible_at`. This does not count as a delivery.
    pub(crate) fn suspend(&self, group_queue: GroupQueue<&str>, pop_time: i64, visible_at: Millis) {
        let mut table = lock(&self.table);
        let Some(info) = table.get_mut(group_queue) else { return };
        if info.pop_time == pop_time {
            let counts = info.counts.iter_mut().flat_map(BTreeMap::values_mut);
            counts.filter(|count| **count > 0).for_each(|count| *count -= 1);
            info.visible_at = None;
            info.invisible_time = Some(visible_at.since(Millis(pop_time)).max(1));
            table.note(group_queue);
            table.plan(group_queue);
        }
    }

    /// The number of pairs of topic and group.
    pub(crate) fn count(&self) -> usize {
        lock(&self.table).infos.len()
    }

    /// Removes old entries.
    pub(crate) fn forget(&self, now: Millis) {
        self.remove_stale(|_, _| true, now);
    }

    /// Removes old entries, and entries of deleted topics and groups.
    pub(crate) fn remove_stale(&self, still_exists: impl Fn(&str, &str) -> bool, now: Millis) {
        self.in_parts(|table, range| {
            table.retain(range, |key, _, info| {
                now.since(Millis(info.last_popped)) <= ORDER_INFO_TTL_MS
                    && split_topic_and_group(key)
                        .is_some_and(|(topic, group)| still_exists(topic, group))
            });
        });
    }

    /// Calls `visit` for ranges of keys that cover the table. Pops go on between the calls.
    fn in_parts(&self, mut visit: impl FnMut(&mut OrderInfoTable, (Bound<String>, Bound<String>))) {
        let mut from = Some(String::new());
        while let Some(first) = from {
            let mut table = lock(&self.table);
            let mut rest = table.infos.range(first.clone()..);
            from = rest.nth(KEYS_PER_STEP).map(|(key, _)| key.clone());
            let end = from.clone().map_or(Bound::Unbounded, Bound::Excluded);
            visit(&mut table, (Bound::Included(first), end));
        }
    }

    /// Removes the entries of a deleted topic.
    pub(crate) fn remove_topic(&self, topic: &str) {
        // `A` follows `@` in the order of characters.
        lock(&self.table).retain(key(topic, "")..format!("{topic}A"), |_, _, _| false);
    }

    /// Removes pops of messages after the end of their queue, which `end_of` returns. Returns how
    /// many there were.
    pub(crate) fn forget_after<E>(
        &self,
        end_of: impl Fn(&str, i32) -> Result<i64, E>,
    ) -> Result<usize, E> {
        let mut gone = 0;
        // A copy, because `end_of` may wait for the disk.
        for (key, queues) in self.snapshot().table {
            let Some((topic, group)) = split_topic_and_group(&key) else { continue };
            for (queue, info) in queues {
                if let Some(last) = info.queue_offsets().max()
                    && last >= end_of(topic, queue)?
                {
                    self.clear(GroupQueue { topic, group, queue });
                    gone += 1;
                }
            }
        }
        Ok(gone)
    }

    /// Frees the queue, because an operator has set the group's offset.
    pub(crate) fn clear(&self, group_queue: GroupQueue<&str>) {
        let GroupQueue { topic, group, queue } = group_queue;
        let mut table = lock(&self.table);
        let name = name(&key(topic, group), queue);
        if table.at(&name).is_some() {
            table.set(&name, None);
            table.note(group_queue);
        }
    }

    /// Returns the queues that may be free now, and when to call this again.
    pub(crate) fn run_due(&self, now: Millis) -> (Vec<OrderInfoKey>, Option<Millis>) {
        let mut table = lock(&self.table);
        let mut free = Vec::new();
        while table.releases.first().is_some_and(|(at, _)| *at <= now) {
            free.extend(table.releases.pop_first().map(|(_, key)| key));
        }
        for key in &free {
            table.planned.remove(key);
        }
        (free, table.releases.first().map(|(at, _)| *at))
    }

    /// Whether the file must be written.
    pub(crate) fn is_changed(&self) -> bool {
        let table = lock(&self.table);
        table.changes != table.saved
    }

    /// The file's content.
    pub(crate) fn snapshot(&self) -> OrderInfoFile {
        let mut file = OrderInfoFile::default();
        self.in_parts(|table, range| {
            let part = table.infos.range(range);
            file.table.extend(part.map(|(key, queues)| (key.clone(), queues.clone())));
        });
        file
    }

    /// Writes the file if anything has changed.
    pub(crate) fn save(&self) -> Result<(), SaveError> {
        let Some(file) = self.file.as_ref().filter(|_| self.is_changed()) else { return Ok(()) };
        let changes = lock(&self.table).changes;
        file.save(|| json::to_vec(&self.snapshot()))?;
        lock(&self.table).saved = changes;
        Ok(())
    }
}

impl ReplicatedTable for ConsumerOrderInfos {
    fn entry_names(&self) -> Vec<String> {
        lock(&self.table).names()
    }

    fn note_entry(&self, name: &str) {
        lock(&self.table).journal.note(name);
    }

    fn has_changes(&self) -> bool {
        !lock(&self.table).journal.is_empty()
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let mut table = lock(&self.table);
        let mut journal = std::mem::take(&mut table.journal);
        let entry = |name: &str| table.at(name).map(OrderInfo::logged);
        change.orders = journal.take(DataVersion::default(), ORDER_INFOS_PER_RECORD_MAX, entry);
        table.journal = journal;
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.table).journal.put_back(change.orders.take());
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.orders.take() else { return };
        let mut table = lock(&self.table);
        table.journal.replaced_by(&logged);
        for name in logged.unknown(|| table.names()) {
            table.set(&name, None);
        }
        for (name, entry) in logged.entries {
            table.set(&name, entry);
        }
        table.changes += 1;
    }
}

#[cfg(test)]
mod tests;
