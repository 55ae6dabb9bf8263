//! Checks that brokers store each acknowledged message once, and no refused message.

use std::collections::{BTreeMap, BTreeSet};

use crate::faults::{FaultKind, Faults};
use crate::guarantees::PROGRESS_DELAY_MS_MAX;
use crate::{
    Anomaly, DamagedData, Delivery, Event, EventKind, Interval, MessageId, MessageKind, Position,
    SendOutcome, Violation,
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
    /// The producer's decision, if the message is a transaction.
    commits: Option<bool>,
    /// Each place at which it was acknowledged or read, and when that first happened.
    pub positions: BTreeMap<Position, i64>,
    /// From its first read to its last one.
    read: Option<Interval>,
}

impl Message<'_> {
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
}

impl<'a> Messages<'a> {
    pub(crate) fn new(events: &'a [Event], faults: &'a Faults<'a>) -> Self {
        let (by_id, deletions, never_sent) = Default::default();
        let mut messages = Self { faults, by_id, deletions, never_sent };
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
                    commits: None,
                    positions: BTreeMap::new(),
                    read: None,
                });
                (known.order_key, known.last_sent) = (*order_key, at);
                known.writes += 1;
            }
            EventKind::Acknowledged { message, position } => self.update(*message, at, |known| {
                known.acknowledged = Some(Interval(known.last_sent, at));
                if let Some(position) = position {
                    known.positions.entry(*position).or_insert(at);
                }
            }),
            EventKind::NotAcknowledged { message, outcome: SendOutcome::NotStored, .. } => {
                self.update(*message, at, |known| known.writes -= 1);
            }
            EventKind::Decided { message, commits } => {
                self.update(*message, at, |known| known.commits = Some(*commits));
            }
            EventKind::Delivered(Delivery { message, position, .. }) => {
                self.record_read(*message, *position, at);
            }
            EventKind::Read { messages, .. } => {
                messages
                    .iter()
                    .for_each(|&(id, position)| self.record_read(id, Some(position), at));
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
                known.positions.entry(position).or_insert(at);
            }
        });
    }

    pub(crate) fn is_deleted(&self, topic: &str, time: Interval) -> bool {
        self.deletions.iter().any(|(own, deletion)| *own == topic && deletion.overlaps(time))
    }

    /// True if the message's delivery time is in a damaged file that has no checksums.
    fn has_damaged_time(&self, message: &Message<'_>) -> bool {
        let ever = Interval(0, Interval::OPEN_END);
        let (data, time) = match message.kind {
            // A damaged slot of the wheel also takes later timers.
            MessageKind::Timer(_) => (DamagedData::TimerFiles, ever),
            MessageKind::Delayed(_) => {
                (DamagedData::DeliveryTimes, Interval(message.first_sent, ever.1))
            }
            MessageKind::Plain | MessageKind::Transaction => return false,
        };
        self.faults.has(FaultKind::Damaged(data), time)
    }

    /// True if the message must be in its queue at the end.
    pub(crate) fn must_exist(&self, message: &Message<'_>) -> bool {
        // A message that somebody has read is as safe as an acknowledged one.
        let seen = message.read.map(|read| Interval(message.first_sent, read.0));
        let Some(write) = message.acknowledged.or(seen) else { return false };
        // A delivery time from a wrong clock can be after the end of the history.
        let may_wait = message.delay_ms() > 0 && self.faults.clock_skew_ms(write) > 0;
        (message.kind != MessageKind::Transaction || message.commits == Some(true))
            && !may_wait
            && !self.has_damaged_time(message)
            && !self.is_deleted(message.topic, Interval(message.first_sent, Interval::OPEN_END))
            && !self.faults.may_lose(write)
    }

    /// True if a broker may do work again that it has done at some moment of this interval.
    pub(crate) fn may_repeat_work(&self, work: Interval) -> bool {
        let mut faults = self.faults.during(Interval(work.0, work.1 + PROGRESS_DELAY_MS_MAX));
        faults.any(|fault| self.faults.may_change_master(fault)) || self.faults.may_lose(work)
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
                EventKind::ChangeUndone { change, made } if !self.faults.may_lose(*made) => {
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
                && !self.faults.may_lose(deletion)
        };
        let why = if message.writes == 0 {
            "was refused"
        } else if message.kind == MessageKind::Transaction && message.commits != Some(true) {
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
        let is_early = early_ms > self.faults.clock_skew_ms(Interval(message.first_sent, at));
        (is_early && !self.has_damaged_time(message))
            .then(|| Anomaly::EarlyDelivery.of(id, at, format!("came {early_ms} ms early")))
    }

    fn duplicate_write(&self, id: MessageId, message: &Message<'_>) -> Option<Violation> {
        let Message { positions, writes, kind, first_sent, .. } = message;
        if positions.len() <= (*writes).max(1) {
            return None;
        }
        let mut times = Vec::from_iter(positions.values().copied());
        times.sort_unstable();
        let (first, last) = (times[writes.saturating_sub(1)], *times.last()?);
        let is_allowed = *kind != MessageKind::Plain
            && (self.may_repeat_work(Interval(*first_sent, first))
                || self.faults.clock_skew_ms(Interval(*first_sent, last)) > 0
                || self.has_damaged_time(message));
        let details = format!("({kind:?}) was sent {writes} times, but is at {positions:?}");
        (!is_allowed).then(|| Anomaly::DuplicateWrite.of(id, last, details))
    }

    fn offset_conflicts(&self) -> Vec<Violation> {
        let mut by_position = BTreeMap::<_, Vec<_>>::new();
        for (&id, message) in &self.by_id {
            for (position, &at) in &message.positions {
                let write = Interval(message.first_sent, at);
                by_position.entry((message.topic, position)).or_default().push((id, write));
            }
        }
        let mut found = Vec::new();
        for ((topic, position), mut writes) in by_position {
            writes.sort_by_key(|(_, write)| write.1);
            for (&(old, first), &(new, second)) in writes.iter().zip(&writes[1..]) {
                // The earlier message must be the lost one, unless two masters can overlap.
                let is_allowed = self.faults.may_lose(first)
                    || second.0 <= first.1 && self.faults.may_lose(second)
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
            known.is_some_and(|&at| {
                self.faults.in_flight_until(at) < read.0
                    && !self.faults.may_lose(Interval(message.first_sent, at))
            })
        })?;
        Some(Anomaly::StaleRead.of(id, read.1, format!("is at {end:?}, but {topic} ends there")))
    }
}
