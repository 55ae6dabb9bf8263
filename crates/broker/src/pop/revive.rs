//! One queue of the revive topic as a state machine. It gets check points and acknowledgements in
//! their order, and returns the messages that are due and not acknowledged.
//!
//! The state follows from the entries alone. A start reads the queue again from the first entry
//! that is still needed ([`ReviveQueueState::settled`]).

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use skua_protocol::quota::may_take;
use skua_protocol::{Millis, PhysicalOffset};

use super::INVISIBLE_MS_MAX;
use super::receipt::ReceiptHandle;
use super::record::{Ack, CHECK_POINT_MESSAGES_MAX, CheckPoint, ReviveEntry, StoredReviveEntry};
use super::resume::deleted_topic;
use crate::escaped;
use crate::group_queue::GroupQueue;

/// Acknowledgements from Java's timer may arrive this long after their check point is due.
const TIMER_GRACE_MS: i64 = 3000;
/// Check points from Java's timer may arrive this long after they are due.
const TIMER_LAG_MS_MAX: i64 = 60_000;
/// See [`weight`].
const NAME_BYTES_PER_WEIGHT: usize = 256;
/// The memory of a shared name besides its text.
const NAME_OVERHEAD_BYTES: usize = 64;
/// Unused names stay while all names have fewer bytes.
const SWEPT_NAME_BYTES_MIN: usize = 64 << 10;

/// The name of a check point. Acknowledgements have the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CheckPointKey {
    pub topic: Arc<str>,
    pub group: Arc<str>,
    broker: Arc<str>,
    pub queue: i32,
    start_offset: i64,
    pub pop_time: i64,
}

/// An entry counts as so many against the limits. That is 1 with usual names, but clients can invent receipts
/// with long ones.
pub(crate) fn weight(group: &str, broker: &str) -> usize {
    1 + (group.len() + broker.len()) / NAME_BYTES_PER_WEIGHT
}

impl CheckPointKey {
    fn weight(&self) -> usize {
        weight(&self.group, &self.broker)
    }

    /// An acknowledgement with this name. The caller sets its offsets.
    pub(crate) fn ack(&self) -> Ack {
        Ack {
            offset: -1,
            offsets: None,
            invisible_time: None,
            broker_name: self.broker.to_string(),
            group: self.group.to_string(),
            pop_time: self.pop_time,
            queue_id: self.queue,
            start_offset: self.start_offset,
            topic: self.topic.to_string(),
        }
    }
}

#[derive(Clone, Debug)]
struct PendingCheckPoint {
    key: CheckPointKey,
    invisible_time: i64,
    offsets: Box<[i64]>,
    /// Bit `i`: the message at `offsets[i]` is acknowledged.
    acked: u32,
    due: Millis,
    suspend: bool,
}

impl PendingCheckPoint {
    fn all(&self) -> u32 {
        u32::MAX
            .checked_shr(CHECK_POINT_MESSAGES_MAX as u32 - self.offsets.len() as u32)
            .unwrap_or(0)
    }

    fn is_done(&self) -> bool {
        self.acked & self.all() == self.all()
    }

    fn open(&self) -> impl Iterator<Item = i64> {
        let acked = self.acked;
        let open = move |at: usize| acked & (1 << at) == 0;
        self.offsets.iter().enumerate().filter(move |(at, _)| open(*at)).map(|(_, &o)| o)
    }
}

/// An acknowledgement whose check point still waits in Java's timer.
struct EarlyAck {
    key: CheckPointKey,
    offsets: Vec<i64>,
    invisible_time: i64,
    /// After this time the check point does not arrive any more.
    until: Millis,
}

/// The acknowledgements that wait for their check points. Clients can invent them, so no change visits
/// all of them.
#[derive(Default)]
struct EarlyAcks {
    /// By their offsets in the revive queue.
    all: BTreeMap<i64, EarlyAck>,
    /// These offsets, by the name of the check point and by the acknowledged messages.
    by_key: HashMap<CheckPointKey, BTreeMap<Vec<i64>, i64>>,
    by_end: BTreeSet<(Millis, i64)>,
    /// The [`weight`] of all, and that of each group.
    weight: u64,
    groups: HashMap<Arc<str>, u64>,
}

impl EarlyAcks {
    /// When few of `most` entries are left, it ignores those of the groups with the most. Their messages
    /// are delivered again.
    fn insert(&mut self, revive_offset: i64, early: EarlyAck, most: u64) {
        // The queue may have been cut. Or the same acknowledgement was written again, so that older
        // entries can be deleted.
        let before = self.by_key.get(&early.key).and_then(|it| it.get(&early.offsets)).copied();
        for old in before.into_iter().chain([revive_offset]) {
            self.remove(old);
        }
        let of_group = self.groups.get(&early.key.group).copied().unwrap_or(0);
        if !may_take(most, self.weight, of_group) {
            return;
        }
        let weight = early.key.weight() as u64;
        self.weight += weight;
        self.groups.insert(early.key.group.clone(), of_group + weight);
        let of_key = self.by_key.entry(early.key.clone()).or_default();
        of_key.insert(early.offsets.clone(), revive_offset);
        self.by_end.insert((early.until, revive_offset));
        self.all.insert(revive_offset, early);
    }

    fn remove(&mut self, revive_offset: i64) -> Option<EarlyAck> {
        let early = self.all.remove(&revive_offset)?;
        self.by_end.remove(&(early.until, revive_offset));
        if let Some(of_key) = self.by_key.get_mut(&early.key) {
            of_key.remove(&early.offsets);
            if of_key.is_empty() {
                self.by_key.remove(&early.key);
            }
        }
        let weight = early.key.weight() as u64;
        self.weight -= weight;
        if let Some(count) = self.groups.get_mut(&early.key.group) {
            *count -= weight;
            if *count == 0 {
                self.groups.remove(&early.key.group);
            }
        }
        Some(early)
    }

    /// Removes an acknowledgement of this check point.
    fn pop(&mut self, key: &CheckPointKey) -> Option<EarlyAck> {
        self.remove(*self.by_key.get(key)?.values().next()?)
    }
}

/// Messages that are due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DueMessages {
    /// The offset of the check point in the revive queue.
    pub revive_offset: i64,
    pub name: CheckPointKey,
    pub suspend: bool,
    /// The messages that are not acknowledged.
    pub offsets: Vec<i64>,
}

impl DueMessages {
    /// The name of one of these messages in the list of an acting slave.
    pub(crate) fn key(&self, offset: i64) -> escaped::EscapeKey {
        let name = &self.name;
        let key = GroupQueue { topic: &*name.topic, group: &*name.group, queue: name.queue };
        escaped::EscapeKey::popped(key, offset, name.pop_time)
    }

    /// An acknowledgement of all these messages.
    pub(crate) fn end(&self) -> ReviveEntry {
        ReviveEntry::Ack(Ack { offsets: Some(self.offsets.clone()), ..self.name.ack() })
    }
}

/// The topic, group and queue id of a pop.
pub(crate) type PoppedQueue = GroupQueue<Arc<str>>;

/// When the pending check points are due. Topics take turns, so that the many check points of one
/// topic do not delay those of another.
#[derive(Default)]
struct DueTimes {
    /// The times, each with the offset of its check point in the revive queue.
    by_topic: HashMap<Arc<str>, BTreeSet<(Millis, i64)>>,
    /// The first of these for each topic.
    firsts: BTreeMap<(Millis, i64), Arc<str>>,
}

impl DueTimes {
    fn insert(&mut self, revive_offset: i64, pending: &PendingCheckPoint) {
        self.change(&pending.key.topic, |times| times.insert((pending.due, revive_offset)));
    }

    fn remove(&mut self, revive_offset: i64, pending: &PendingCheckPoint) {
        self.change(&pending.key.topic, |times| times.remove(&(pending.due, revive_offset)));
    }

    fn change(
        &mut self,
        topic: &Arc<str>,
        change: impl FnOnce(&mut BTreeSet<(Millis, i64)>) -> bool,
    ) {
        let times = self.by_topic.entry(topic.clone()).or_default();
        let before = times.first().copied();
        assert!(change(times), "each pending check point has one time");
        let first = times.first().copied();
        if first.is_none() {
            self.by_topic.remove(topic);
        }
        if first != before {
            before.and_then(|before| self.firsts.remove(&before));
            self.firsts.extend(first.map(|first| (first, topic.clone())));
        }
    }

    /// The offsets of at most `most` due check points, the earliest first.
    fn due(&self, now: Millis, most: usize) -> Vec<i64> {
        let topics = self.firsts.iter().take_while(|((due, _), _)| *due <= now).take(most);
        let mut topics: VecDeque<_> =
            topics.map(|(_, topic)| self.by_topic[topic].iter()).collect();
        let mut found = BTreeSet::new();
        while found.len() < most
            && let Some(mut times) = topics.pop_front()
        {
            if let Some(time) = times.next().filter(|(due, _)| *due <= now) {
                found.insert(time);
                topics.push_back(times);
            }
        }
        found.into_iter().map(|(_, revive_offset)| *revive_offset).collect()
    }
}

#[derive(Default)]
pub(crate) struct ReviveQueueState {
    /// The next offset to read in the revive queue.
    next: i64,
    /// The last read has failed there, so further entries may follow.
    pub is_unreadable: bool,
    /// The physical offset of the last entry that was read.
    pub read_until: PhysicalOffset,
    /// Pending check points, by their offsets in the revive queue.
    pending: BTreeMap<i64, PendingCheckPoint>,
    by_key: HashMap<CheckPointKey, i64>,
    by_due: DueTimes,
    /// The latest pop time that [`follow_clock`](Self::follow_clock) has not dealt with.
    latest_pop_time: i64,
    /// The number of messages that were popped and neither acknowledged nor stored again.
    in_flight: HashMap<PoppedQueue, usize>,
    /// The [`weight`] of all pending check points, and that of each group.
    weight: usize,
    groups: HashMap<Arc<str>, usize>,
    early: EarlyAcks,
    /// The most entries of `early`.
    early_max: u64,
    names: HashSet<Arc<str>>,
    name_bytes: usize,
    /// The `name_bytes` at which unused names are removed.
    name_bytes_max: usize,
}

impl ReviveQueueState {
    pub(crate) fn new(next: i64, early_max: u64) -> Self {
        Self { next, early_max, ..Self::default() }
    }

    /// The next offset to read in the revive queue.
    pub(crate) fn next(&self) -> i64 {
        self.next
    }

    /// Goes on at `next`, because the entries before it are gone.
    pub(crate) fn skip_to(&mut self, next: i64) {
        self.next = next;
    }

    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// The [`weight`] of the pending check points.
    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    /// The part of that weight that a group has.
    pub(crate) fn weight_of(&self, group: &str) -> usize {
        self.groups.get(group).copied().unwrap_or(0)
    }

    /// The first offset that the next start must read again.
    pub(crate) fn settled(&self) -> i64 {
        let pending = self.pending.first_key_value().map_or(self.next, |(&first, _)| first);
        self.early.all.first_key_value().map_or(pending, |(&first, _)| first.min(pending))
    }

    pub(crate) fn in_flight(&self, GroupQueue { topic, group, queue }: GroupQueue<&str>) -> usize {
        let (Some(topic), Some(group)) = (self.names.get(topic), self.names.get(group)) else {
            return 0;
        };
        self.in_flight
            .get(&GroupQueue { topic: topic.clone(), group: group.clone(), queue })
            .copied()
            .unwrap_or(0)
    }

    /// The check point of a receipt, if it still waits for the acknowledgement of this message.
    pub(crate) fn awaiting_ack(
        &self,
        key: GroupQueue<&str>,
        offset: i64,
        receipt: &ReceiptHandle,
    ) -> Option<CheckPoint> {
        let key = CheckPointKey {
            topic: key.topic.into(),
            group: key.group.into(),
            broker: receipt.broker_name.as_str().into(),
            queue: key.queue,
            start_offset: receipt.start_offset,
            pop_time: receipt.pop_time,
        };
        let pending = self.pending.get(self.by_key.get(&key)?)?;
        pending.open().any(|open| open == offset).then(|| pending.check_point())
    }

    /// The queue of each pending check point, and its first message that is not acknowledged.
    pub(crate) fn first_open(&self) -> impl Iterator<Item = (PoppedQueue, i64)> {
        self.pending.values().filter_map(|it| Some((it.queue_key(), it.open().min()?)))
    }

    /// When the next check point is due.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        self.by_due.firsts.first_key_value().map(|((due, _), _)| *due)
    }

    fn name(&mut self, name: &str) -> Arc<str> {
        if let Some(known) = self.names.get(name) {
            return known.clone();
        }
        let bytes = |name: &str| name.len() + NAME_OVERHEAD_BYTES;
        if self.name_bytes >= self.name_bytes_max {
            self.names.retain(|name| Arc::strong_count(name) > 1);
            self.name_bytes = self.names.iter().map(|name| bytes(name)).sum();
            self.name_bytes_max = (self.name_bytes * 2).max(SWEPT_NAME_BYTES_MIN);
        }
        self.name_bytes += bytes(name);
        let name: Arc<str> = name.into();
        self.names.insert(name.clone());
        name
    }

    /// Adds the entry at `revive_offset`; `None` for a record that cannot be read.
    pub(crate) fn note(&mut self, revive_offset: i64, stored: Option<StoredReviveEntry>) {
        self.next = revive_offset + 1;
        // The queue may have been cut, so that another entry has got this offset.
        self.remove(revive_offset);
        match stored {
            Some(StoredReviveEntry { entry: ReviveEntry::CheckPoint(check_point), from_timer }) => {
                self.note_check_point(revive_offset, &check_point, from_timer);
            }
            Some(StoredReviveEntry { entry: ReviveEntry::Ack(ack), .. }) => {
                match deleted_topic(&ack) {
                    Some(topic) => {
                        for gone in self.of_topic(topic) {
                            self.remove(gone.revive_offset);
                        }
                    }
                    None => self.note_ack(revive_offset, &ack),
                }
            }
            None => {}
        }
    }

    fn note_check_point(&mut self, revive_offset: i64, ck: &CheckPoint, from_timer: bool) {
        let key = CheckPointKey {
            topic: self.name(&ck.topic),
            group: self.name(&ck.group),
            broker: self.name(&ck.broker_name),
            queue: ck.queue_id,
            start_offset: ck.start_offset,
            pop_time: ck.pop_time,
        };
        let grace = if from_timer { TIMER_GRACE_MS } else { 0 };
        let due = Millis(ck.pop_time).plus(ck.invisible_time).plus(grace);
        let mut pending = PendingCheckPoint {
            invisible_time: ck.invisible_time,
            offsets: ck.offsets().into(),
            acked: ck.bit_map as u32,
            due,
            suspend: ck.suspend,
            key,
        };
        // The same check point was written again, with a new time or so that older entries can be
        // deleted. Another check point with the same name stays pending, too.
        let before = self.by_key.get(&pending.key).copied();
        let is_same = |before: &i64| {
            self.pending.get(before).is_some_and(|old| old.offsets == pending.offsets)
        };
        if let Some(old) = before.filter(is_same).and_then(|before| self.remove(before)) {
            pending.acked |= old.acked;
        }
        while let Some(early) = self.early.pop(&pending.key) {
            let at = |offset: &i64| pending.offsets.iter().position(|o| o == offset);
            let bits = early.offsets.iter().filter_map(at).fold(0, |bits, at| bits | 1 << at);
            pending.acked |= bits;
        }
        if pending.is_done() {
            return;
        }
        *self.in_flight.entry(pending.queue_key()).or_default() += pending.open().count();
        self.weight += pending.key.weight();
        *self.groups.entry(pending.key.group.clone()).or_default() += pending.key.weight();
        self.latest_pop_time = self.latest_pop_time.max(pending.key.pop_time);
        self.by_key.insert(pending.key.clone(), revive_offset);
        self.by_due.insert(revive_offset, &pending);
        self.pending.insert(revive_offset, pending);
    }

    fn note_ack(&mut self, revive_offset: i64, ack: &Ack) {
        let known = |name: &str| self.names.contains(name);
        let all_known = known(&ack.topic) && known(&ack.group) && known(&ack.broker_name);
        if !all_known && ack.invisible_time.is_none() {
            return;
        }
        let key = CheckPointKey {
            topic: self.name(&ack.topic),
            group: self.name(&ack.group),
            broker: self.name(&ack.broker_name),
            queue: ack.queue_id,
            start_offset: ack.start_offset,
            pop_time: ack.pop_time,
        };
        if let Some(&check_point) = self.by_key.get(&key) {
            for &offset in ack.offsets() {
                self.finish(check_point, offset);
            }
        } else if let Some(invisible_time) = ack.invisible_time {
            self.note_early_ack(revive_offset, key, ack, invisible_time);
        }
    }

    fn note_early_ack(
        &mut self,
        revive_offset: i64,
        key: CheckPointKey,
        ack: &Ack,
        invisible_time: i64,
    ) {
        // No check point has so many messages.
        if ack.offsets().len() > CHECK_POINT_MESSAGES_MAX {
            return;
        }
        // Clients choose both times. Java's timer has no check point for longer.
        let invisible_time = invisible_time.min(INVISIBLE_MS_MAX);
        let until = Millis(ack.pop_time).plus(invisible_time).plus(TIMER_LAG_MS_MAX);
        let early = EarlyAck { key, offsets: ack.offsets().to_vec(), invisible_time, until };
        self.early.insert(revive_offset, early, self.early_max);
    }

    /// Removes acknowledgements whose check point will not arrive any more.
    pub(crate) fn forget_early_acks(&mut self, now: Millis) {
        while let Some(&(_, at)) = self.early.by_end.first().filter(|(until, _)| *until <= now) {
            self.early.remove(at);
        }
    }

    /// Marks one message of a check point as done.
    pub(crate) fn finish(&mut self, revive_offset: i64, offset: i64) {
        let Some(pending) = self.pending.get_mut(&revive_offset) else { return };
        let Some(at) = pending.offsets.iter().position(|&o| o == offset) else { return };
        if pending.acked & (1 << at) != 0 {
            return;
        }
        pending.acked |= 1 << at;
        let (done, queue) = (pending.is_done(), pending.queue_key());
        self.leave_flight(&queue, 1);
        if done {
            self.remove(revive_offset);
        }
    }

    /// Removes a check point.
    pub(crate) fn drop_check_point(&mut self, revive_offset: i64) {
        self.remove(revive_offset);
    }

    fn leave_flight(&mut self, queue: &PoppedQueue, messages: usize) {
        if let Some(count) = self.in_flight.get_mut(queue) {
            *count = count.saturating_sub(messages);
            if *count == 0 {
                self.in_flight.remove(queue);
            }
        }
    }

    fn remove(&mut self, revive_offset: i64) -> Option<PendingCheckPoint> {
        let pending = self.pending.remove(&revive_offset)?;
        self.by_due.remove(revive_offset, &pending);
        if self.by_key.get(&pending.key) == Some(&revive_offset) {
            self.by_key.remove(&pending.key);
        }
        self.leave_flight(&pending.queue_key(), pending.open().count());
        self.weight -= pending.key.weight();
        if let Some(count) = self.groups.get_mut(&pending.key.group) {
            *count -= pending.key.weight();
            if *count == 0 {
                self.groups.remove(&pending.key.group);
            }
        }
        Some(pending)
    }

    /// Some check points that are due, at most `most`. Each stays until
    /// [`finish`](Self::finish) was called for all its messages.
    pub(crate) fn due(&self, now: Millis, most: usize) -> Vec<DueMessages> {
        self.shown(self.by_due.due(now, most))
    }

    /// All pending check points of a topic.
    pub(crate) fn of_topic(&self, topic: &str) -> Vec<DueMessages> {
        let times = self.by_due.by_topic.get(topic).into_iter().flatten();
        self.shown(times.map(|(_, revive_offset)| *revive_offset))
    }

    fn shown(&self, revive_offsets: impl IntoIterator<Item = i64>) -> Vec<DueMessages> {
        revive_offsets.into_iter().map(|offset| self.pending[&offset].shown(offset)).collect()
    }

    /// Makes a check point due again at `at`, because its messages could not be stored.
    pub(crate) fn postpone(&mut self, revive_offset: i64, at: Millis) {
        if let Some(pending) = self.pending.get_mut(&revive_offset) {
            self.by_due.remove(revive_offset, pending);
            pending.due = at;
            self.by_due.insert(revive_offset, pending);
        }
    }

    /// Counts the invisible time from the present for pops that seem to be in the future, because
    /// the clock was set back. Returns the next deadline if that may have changed.
    ///
    /// `now` may be older than a pop, so `clock` decides.
    pub(crate) fn follow_clock(
        &mut self,
        now: Millis,
        clock: impl FnOnce() -> Millis,
    ) -> Option<Millis> {
        if self.latest_pop_time <= now.0 {
            return None;
        }
        let now = clock();
        if std::mem::replace(&mut self.latest_pop_time, now.0) <= now.0 {
            return None;
        }
        for (&offset, pending) in &mut self.pending {
            // A change of the invisible time within a millisecond raises the pop time by one.
            if pending.key.pop_time > now.0 + 1 && pending.invisible_time > 0 {
                self.by_due.remove(offset, pending);
                pending.due = pending.due.min(now.plus(pending.invisible_time));
                self.by_due.insert(offset, pending);
            }
        }
        self.next_deadline()
    }

    /// The number of entries that the next start needs.
    pub(crate) fn needed(&self) -> usize {
        self.pending.len() + self.early.all.len()
    }

    /// The oldest entry that the next start needs, if more than `entries` entries follow it. If it
    /// is written again, the next start can begin later in the queue.
    pub(crate) fn oldest_to_rewrite(&self, entries: i64) -> Option<ReviveEntry> {
        let oldest = self.settled();
        if self.next - oldest <= entries {
            return None;
        }
        if let Some(EarlyAck { key, offsets, invisible_time, .. }) = self.early.all.get(&oldest) {
            let (offsets, invisible_time) = (Some(offsets.clone()), Some(*invisible_time));
            return Some(ReviveEntry::Ack(Ack { offsets, invisible_time, ..key.ack() }));
        }
        Some(ReviveEntry::CheckPoint(self.pending.get(&oldest)?.check_point()))
    }
}

impl PendingCheckPoint {
    /// The record that replaces this check point if it is written.
    fn check_point(&self) -> CheckPoint {
        let key = &self.key;
        let difference = |&offset: &i64| i32::try_from(offset - key.start_offset).ok();
        CheckPoint {
            bit_map: self.acked as i32,
            broker_name: key.broker.to_string(),
            group: key.group.to_string(),
            differences: Some(self.offsets.iter().filter_map(difference).collect()),
            invisible_time: self.invisible_time,
            count: self.offsets.len() as u8,
            pop_time: key.pop_time,
            queue_id: key.queue,
            revive_offset: 0,
            written_again: None,
            start_offset: key.start_offset,
            suspend: self.suspend,
            topic: key.topic.to_string(),
            again: true,
        }
    }

    fn shown(&self, revive_offset: i64) -> DueMessages {
        DueMessages {
            revive_offset,
            name: self.key.clone(),
            suspend: self.suspend,
            offsets: self.open().collect(),
        }
    }

    fn queue_key(&self) -> PoppedQueue {
        GroupQueue {
            topic: self.key.topic.clone(),
            group: self.key.group.clone(),
            queue: self.key.queue,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_in_front_of_its_check_point_counts() {
        let key = GroupQueue { topic: "T", group: "g", queue: 0 };
        let check_point = CheckPoint::of("b", key, 5, &[5, 6], 1000, 500);
        let ack = Ack {
            offset: 6,
            broker_name: "b".to_owned(),
            group: "g".to_owned(),
            pop_time: 1000,
            start_offset: 5,
            topic: "T".to_owned(),
            ..Ack::default()
        };
        let stored = |entry, from_timer| Some(StoredReviveEntry { entry, from_timer });
        let mut revival = ReviveQueueState::new(0, 100);
        // If this broker had popped the message, the check point would come first.
        revival.note(0, stored(ReviveEntry::Ack(ack.clone()), false));
        assert_eq!(revival.settled(), 1);
        let ack = Ack { invisible_time: Some(500), ..ack };
        revival.note(1, stored(ReviveEntry::Ack(ack), false));
        assert_eq!(revival.settled(), 1, "a start has to read it again");
        revival.note(2, stored(ReviveEntry::CheckPoint(check_point), true));
        let due = revival.due(Millis(1500 + TIMER_GRACE_MS), 10);
        assert_eq!(due.iter().map(|due| &*due.offsets).collect::<Vec<_>>(), [[5]]);
        revival.finish(2, 5);
        assert_eq!((revival.pending(), revival.settled()), (0, 3));
        let late = Ack { invisible_time: Some(500), pop_time: 1, ..Ack::default() };
        revival.note(3, stored(ReviveEntry::Ack(late), false));
        assert_eq!(revival.settled(), 3);
        revival.forget_early_acks(Millis(501 + TIMER_LAG_MS_MAX));
        assert_eq!(revival.settled(), 4);
    }

    #[test]
    fn early_acknowledgements_are_limited_in_size_and_number() {
        let mut revival = ReviveQueueState::new(0, 100);
        let mut note = |at: i64, messages: i64| {
            let (offsets, invisible_time) = (Some((0..messages).collect()), Some(500));
            let ack = Ack { pop_time: at, offsets, invisible_time, ..Ack::default() };
            let entry = StoredReviveEntry { entry: ReviveEntry::Ack(ack), from_timer: false };
            revival.note(at, Some(entry));
            revival.early.all.len()
        };
        assert_eq!([note(0, 4096), note(1, 32)], [0, 1]);
        assert!((2..1000).all(|at| note(at, 1) <= 100));
    }

    #[test]
    fn long_invented_names_count_and_do_not_stay() {
        let mut revival = ReviveQueueState::new(0, 100);
        let stored = |entry| Some(StoredReviveEntry { entry, from_timer: false });
        for at in 0..4000 {
            let key = GroupQueue { topic: "T", group: "g", queue: 0 };
            let check_point = CheckPoint::of(&at.to_string(), key, 0, &[0], 1000, 500);
            revival.note(at, stored(ReviveEntry::CheckPoint(check_point)));
        }
        for at in 4000..8000 {
            let (broker_name, invisible_time) = (format!("{at:1024}"), Some(500));
            let ack = Ack { broker_name, invisible_time, ..Ack::default() };
            revival.note(at, stored(ReviveEntry::Ack(ack)));
            assert!(revival.names.len() < 5000 && revival.early.all.len() <= 20, "at {at}");
        }
        let key = GroupQueue { topic: "T", group: "h", queue: 0 };
        let check_point = CheckPoint::of(&"b".repeat(1024), key, 0, &[0], 1000, 500);
        revival.note(8000, stored(ReviveEntry::CheckPoint(check_point)));
        assert_eq!((revival.weight(), revival.weight_of("h")), (4005, 5));
        revival.finish(8000, 0);
        assert_eq!((revival.weight(), revival.weight_of("h")), (4000, 0));
    }

    #[test]
    fn an_acknowledgement_that_names_any_time_holds_up_nothing() {
        let ack = |pop_time: i64, invisible_time: i64| {
            let names = ["b", "g", "T"].map(str::to_owned);
            let [broker_name, group, topic] = names;
            let invisible_time = Some(invisible_time);
            let ack = Ack { broker_name, group, topic, pop_time, invisible_time, ..Ack::default() };
            Some(StoredReviveEntry { entry: ReviveEntry::Ack(ack), from_timer: false })
        };
        let now = Millis(1_800_000_000_000);
        let mut revival = ReviveQueueState::new(0, 100);
        revival.note(0, ack(1, i64::MAX));
        revival.forget_early_acks(now);
        assert_eq!(revival.settled(), 1);
        // Its check point may still come, so it is written again.
        revival.note(1, ack(now.0 - 1, i64::MAX));
        revival.forget_early_acks(now);
        (2..100).for_each(|entry| revival.note(entry, None));
        assert!(revival.oldest_to_rewrite(100).is_none());
        let again = revival.oldest_to_rewrite(50).expect("an old entry");
        revival.note(100, Some(StoredReviveEntry { entry: again, from_timer: false }));
        assert_eq!(revival.settled(), 100);
        revival.forget_early_acks(now.plus(INVISIBLE_MS_MAX + TIMER_LAG_MS_MAX));
        assert_eq!(revival.settled(), 101);
    }
}
