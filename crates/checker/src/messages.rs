//! Checks that brokers store each acknowledged message once, and no refused message.

use std::collections::{BTreeMap, BTreeSet};

use crate::faults::{Fault, FaultKind, Faults};
use crate::guarantees::{Effect, Failure, PROGRESS_DELAY_MS_MAX, SETTLE_MS};
use crate::{
    Anomaly, DamagedData, Delivery, Event, EventKind, Interval, MessageId, MessageKind, Position,
    Queue, SendOutcome, Violation,
};

pub(crate) struct Message<'a> {
    pub topic: &'a str,
    pub kind: MessageKind,
    pub order_key: Option<i32>,
    pub first_sent: i64,
    last_sent: i64,
    /// The number of sends that may have stored it.
    pub writes: usize,
    /// From the successful send to its answer.
    pub acknowledged: Option<Interval>,
    /// When the producer has decided to commit, if the message is a transaction.
    committed: Option<i64>,
    /// Each place at which it was acknowledged or read, from the first time to the last.
    pub positions: BTreeMap<Position, Interval>,
    /// From its first read to its last one.
    read: Option<Interval>,
    /// The last read at a place in its own topic.
    last_in_queue: Option<i64>,
    /// How often the masters have it at the end.
    final_copies: usize,
}

impl Message<'_> {
    fn record_position(&mut self, position: Position, at: i64) {
        self.positions.entry(position).or_insert(Interval(at, at)).1 = at;
    }

    /// The first time at which a fault can disturb the delivery of this message to its queue.
    pub(crate) fn nearly_due(&self) -> i64 {
        self.first_sent + (self.delay_ms() - SETTLE_MS).max(0)
    }

    pub(crate) fn delay_ms(&self) -> i64 {
        match self.kind {
            MessageKind::Delayed(ms) | MessageKind::Timer(ms) => ms,
            MessageKind::Plain | MessageKind::Transaction => 0,
        }
    }
}

pub(crate) struct Messages<'a> {
    pub faults: &'a Faults<'a>,
    pub by_id: BTreeMap<MessageId, Message<'a>>,
    /// The topic and the time of each deletion.
    deletions: Vec<(&'a str, Interval)>,
    never_sent: Vec<Violation>,
    /// The time of the last event.
    end: i64,
}

impl<'a> Messages<'a> {
    pub(crate) fn new(events: &'a [Event], faults: &'a Faults<'a>) -> Self {
        let (by_id, deletions, never_sent) = Default::default();
        let end = events.last().map_or(0, |event| event.at);
        let mut messages = Self { faults, by_id, deletions, never_sent, end };
        events.iter().for_each(|event| messages.read(event));
        messages
    }

    fn read(&mut self, &Event { at, ref what }: &'a Event) {
        match what {
            EventKind::Sends { message, topic, order_key, kind } => {
                let known = self.by_id.entry(*message).or_insert_with(|| Message {
                    topic,
                    kind: *kind,
                    order_key: None,
                    first_sent: at,
                    last_sent: at,
                    writes: 0,
                    acknowledged: None,
                    committed: None,
                    positions: BTreeMap::new(),
                    read: None,
                    last_in_queue: None,
                    final_copies: 0,
                });
                (known.order_key, known.last_sent) = (*order_key, at);
                known.writes += 1;
            }
            EventKind::Acknowledged { message, position } => self.update(*message, at, |known| {
                known.acknowledged = Some(Interval(known.last_sent, at));
                if let Some(position) = position {
                    known.record_position(*position, at);
                }
            }),
            EventKind::NotAcknowledged { message, outcome: SendOutcome::NotStored, .. } => {
                self.update(*message, at, |known| known.writes -= 1);
            }
            EventKind::Decided { message, commits } => {
                self.update(*message, at, |known| {
                    known.committed = commits.then_some(known.committed.unwrap_or(at));
                });
            }
            EventKind::Delivered(Delivery { message, position, .. }) => {
                self.record_read(*message, *position, at);
            }
            EventKind::Read { messages, .. } => {
                messages
                    .iter()
                    .for_each(|&(id, position)| self.record_read(id, Some(position), at));
            }
            EventKind::FinalRead { messages, .. } => {
                let mut copies = BTreeMap::new();
                messages.iter().for_each(|&id| *copies.entry(id).or_default() += 1);
                for (id, count) in copies {
                    self.update(id, at, |known| {
                        known.read.get_or_insert(Interval(at, at)).1 = at;
                        known.final_copies = count;
                    });
                }
            }
            EventKind::TopicDeletion { topic, is_done: false } => {
                self.deletions.push((topic, Interval(at, Interval::OPEN_END)));
            }
            EventKind::TopicDeletion { topic, is_done: true } => {
                if let Some((_, time)) = self.deletions.iter_mut().rfind(|it| it.0 == topic) {
                    time.1 = at;
                }
            }
            _ => {}
        }
    }

    fn update(&mut self, id: MessageId, at: i64, change: impl FnOnce(&mut Message<'a>)) {
        match self.by_id.get_mut(&id) {
            Some(message) => change(message),
            None => self.never_sent.push(Anomaly::CorruptMessage.of(id, at, "was never sent")),
        }
    }

    fn record_read(&mut self, id: MessageId, position: Option<Position>, at: i64) {
        self.update(id, at, |known| {
            known.read.get_or_insert(Interval(at, at)).1 = at;
            if let Some(position) = position {
                known.record_position(position, at);
                known.last_in_queue = Some(at);
            }
        });
    }

    pub(crate) fn is_deleted(&self, topic: &str, time: Interval) -> bool {
        self.deletions.iter().any(|(own, deletion)| *own == topic && deletion.overlaps(time))
    }

    /// True if the message's delivery time is in a file that was damaged by the time `until`.
    fn has_damaged_time(&self, message: &Message<'_>, until: i64) -> bool {
        let (data, time) = match message.kind {
            // A damaged slot of the wheel also takes later timers.
            MessageKind::Timer(_) => (DamagedData::TimerFiles, Interval(0, until)),
            MessageKind::Delayed(_) => {
                (DamagedData::DeliveryTimes, Interval(message.first_sent, until))
            }
            MessageKind::Plain | MessageKind::Transaction => return false,
        };
        self.faults.has(FaultKind::Damaged(data), time)
    }

    /// True if a wrong clock can have given this write a delivery time after the end of the history.
    pub(crate) fn may_still_wait(&self, write: Interval, delay_ms: i64) -> bool {
        let skew_ms = self.faults.mistiming_ms(Interval(write.0, self.end));
        self.faults.mistiming_ms(write) > 0
            && write.1 + delay_ms + skew_ms + PROGRESS_DELAY_MS_MAX > self.end
    }

    /// True if a read at this time shows a message that no fault, earlier or later, may remove.
    fn has_survived(&self, read: i64) -> bool {
        self.faults.is_settled(read) && !self.faults.may_lose(Interval(read, read))
    }

    /// True if the message must be in its queue at the end.
    pub(crate) fn must_exist(&self, message: &Message<'_>) -> bool {
        // A message that somebody has read is as safe as an acknowledged one.
        let seen = message.read.map(|read| Interval(message.first_sent, read.0));
        let Some(write) = message.acknowledged.or(seen) else { return false };
        let delay_ms = message.delay_ms();
        let may_wait = delay_ms > 0 && self.may_still_wait(write, delay_ms);
        let waits_until =
            seen.filter(|&seen| !self.faults.may_lose(seen)).map_or(self.end, |it| it.1);
        let may_be_lost = self.faults.may_lose(write)
            || self.has_damaged_time(message, waits_until)
                && self.faults.config.allows_loss(Failure::DamagedTimes);
        let has_survived = || {
            message.final_copies > 0
                || message.last_in_queue.is_some_and(|at| self.has_survived(at))
        };
        (message.kind != MessageKind::Transaction || message.committed.is_some())
            && !self.is_deleted(message.topic, Interval(write.0, Interval::OPEN_END))
            && (!(may_wait || may_be_lost) || has_survived())
    }

    /// For each message that was seen at this offset: from its send until it was first seen there.
    pub(crate) fn writes_at(
        &self,
        (topic, queue): &Queue,
        offset: i64,
    ) -> impl Iterator<Item = Interval> {
        let position = Position { replica_set: 0, queue: *queue, offset };
        let messages = self.by_id.values().filter(move |it| it.topic == topic);
        messages.filter_map(move |it| Some(Interval(it.first_sent, it.positions.get(&position)?.0)))
    }

    /// True if this offset has had messages by the time `at`, but faults have removed them all by then.
    /// A commit after them is then after the end of its queue, so the broker may correct it.
    pub(crate) fn has_lost_all_at(&self, (topic, queue): &Queue, offset: i64, at: i64) -> bool {
        let position = Position { replica_set: 0, queue: *queue, offset };
        let earlier = self.by_id.values().filter(|it| it.topic == topic && it.first_sent <= at);
        let is_lost = earlier.filter_map(|it| {
            let write = Interval(it.first_sent, it.positions.get(&position)?.0);
            Some(it.final_copies == 0 && self.faults.may_have_lost(write, at))
        });
        is_lost.reduce(|all, one| all && one).unwrap_or(false)
    }

    pub(crate) fn check(&self, events: &[Event]) -> Vec<Violation> {
        let mut found = self.never_sent.clone();
        for (&id, message) in &self.by_id {
            found.extend(self.aborted_read(id, message));
            found.extend(self.early_delivery(id, message));
            found.extend(self.duplicate_write(id, message));
        }
        found.extend(self.offset_conflicts());
        for &Event { at, ref what } in events {
            match what {
                EventKind::FinalRead { topic, messages } => {
                    found.extend(self.lost(topic, messages))
                }
                EventKind::EndOfQueue { topic, position, sent } => {
                    found.extend(self.stale_read(topic, *position, Interval(*sent, at)));
                }
                EventKind::ChangeUndone { change, made }
                    if !self.faults.may_have_lost(*made, at) =>
                {
                    found.push(Anomaly::LostChange.at(made.0, change));
                }
                _ => {}
            }
        }
        found
    }

    fn aborted_read(&self, id: MessageId, message: &Message<'_>) -> Option<Violation> {
        let read = message.read?;
        let removes_it = |&(topic, deletion): &(&str, Interval)| {
            topic == message.topic
                && message.acknowledged.is_some_and(|write| write.1 < deletion.0)
                && deletion.1 < read.1
                && !self.faults.may_have_lost(deletion, read.1)
        };
        let why = if message.writes == 0 {
            "was refused"
        } else if message.kind == MessageKind::Transaction
            && message.committed.is_none_or(|at| read.0 < at)
        {
            "was not committed"
        } else if message.writes == 1 && self.deletions.iter().any(removes_it) {
            "was deleted with its topic"
        } else {
            return None;
        };
        Some(Anomaly::AbortedRead.of(id, read.1, why))
    }

    fn early_delivery(&self, id: MessageId, message: &Message<'_>) -> Option<Violation> {
        let at = message.read?.0;
        let early_ms = message.first_sent + message.delay_ms() - at;
        let is_early = early_ms > self.faults.mistiming_ms(Interval(message.first_sent, at));
        let is_allowed = self.has_damaged_time(message, at)
            && self.faults.config.allows(Failure::DamagedTimes, Effect::Mistimed);
        (is_early && !is_allowed)
            .then(|| Anomaly::EarlyDelivery.of(id, at, format!("came {early_ms} ms early")))
    }

    fn duplicate_write(&self, id: MessageId, message: &Message<'_>) -> Option<Violation> {
        let Message { positions, writes, kind, first_sent, .. } = message;
        let copies = positions.len().max(message.final_copies);
        // A proxy repeats a send if a fault takes its answer, as a client does.
        let sending = Interval(*first_sent, message.acknowledged.map_or(self.end, |it| it.1));
        let may_take_answer = |fault: &&Fault<'_>| {
            !self.faults.config.proxies.is_empty()
                && (fault.time.0 >= sending.0 || !matches!(fault.kind, FaultKind::Down(_)))
        };
        let writes = writes + self.faults.during(sending).filter(may_take_answer).count();
        if copies <= writes.max(1) {
            return None;
        }
        let mut times = Vec::from_iter(positions.values().map(|seen| seen.0));
        times.sort_unstable();
        times.resize(copies, self.end);
        let (first, last) = (times[writes.saturating_sub(1)], *times.last()?);
        let (work, life) = (Interval(message.nearly_due(), first), Interval(*first_sent, last));
        let is_allowed = *kind != MessageKind::Plain
            && (copies <= writes.saturating_mul(self.faults.due_copies_max(work, life))
                || self.has_damaged_time(message, last)
                    && self.faults.config.allows(Failure::DamagedTimes, Effect::Due));
        let details =
            format!("({kind:?}) was sent {writes} times, but has {copies} copies: {positions:?}");
        (!is_allowed).then(|| Anomaly::DuplicateWrite.of(id, last, details))
    }

    fn offset_conflicts(&self) -> Vec<Violation> {
        let mut by_position = BTreeMap::<_, Vec<_>>::new();
        for (&id, message) in &self.by_id {
            for (position, seen) in &message.positions {
                let write = Interval(message.first_sent, seen.0);
                by_position.entry((message.topic, position)).or_default().push((id, write, seen.1));
            }
        }
        let mut found = Vec::new();
        for ((topic, position), mut writes) in by_position {
            writes.sort_by_key(|(_, write, _)| write.1);
            for (&(old, first, old_seen), &(new, second, _)) in writes.iter().zip(&writes[1..]) {
                // The earlier message must be the lost one, unless two masters can overlap.
                let is_allowed = self.faults.may_have_lost(first, second.1)
                    && (!self.has_survived(old_seen)
                        || self.faults.may_have_lost(second, old_seen))
                    || second.0 <= first.1 && self.faults.may_have_lost(second, second.1)
                    || self.is_deleted(topic, Interval(first.0.min(second.0), second.1));
                let details = || format!("and {new} are both at {position:?} of {topic}");
                found.extend(
                    (!is_allowed).then(|| Anomaly::OffsetConflict.of(old, first.0, details())),
                );
            }
        }
        found
    }

    fn lost(&self, topic: &str, present: &[MessageId]) -> Vec<Violation> {
        let present = BTreeSet::from_iter(present);
        let absent =
            self.by_id.iter().filter(|(id, it)| it.topic == topic && !present.contains(id));
        let lost = absent.filter(|(_, message)| self.must_exist(message));
        lost.map(|(&id, Message { first_sent, kind, acknowledged, .. })| {
            let how = if acknowledged.is_some() { "acknowledged" } else { "read" };
            Anomaly::LostMessage.of(id, *first_sent, format!("({kind:?}) was {how}"))
        })
        .collect()
    }

    fn stale_read(&self, topic: &str, end: Position, read: Interval) -> Option<Violation> {
        let (&id, _) = self.by_id.iter().find(|(_, message)| {
            let known = message.positions.get(&end).filter(|_| message.topic == topic);
            // With `ASYNC_FLUSH`, a send is answered a moment before its dispatch.
            known.is_some_and(|&Interval(at, _)| {
                self.faults.in_flight_until(at) < read.0
                    && !self.faults.may_have_lost(Interval(message.first_sent, at), read.1)
                    && !self.is_deleted(topic, Interval(message.first_sent, read.1))
            })
        })?;
        Some(Anomaly::StaleRead.of(id, read.1, format!("is at {end:?}, but {topic} ends there")))
    }
}
