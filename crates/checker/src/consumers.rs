//! Checks that each group gets all messages, in the right order and without needless repeats.

use std::collections::{BTreeMap, BTreeSet};

use crate::Impairment::{FlushStall, OtherStall};
use crate::faults::{FaultKind, Faults};
use crate::guarantees::{Effect, Failure};
use crate::messages::{Message, Messages};
use crate::{
    Anomaly, DamagedData, Delivery, Event, EventKind, Interval, MessageId, MessageKind, Position,
    Queue, Violation,
};

/// A pull that waits during a reset of offsets can still return new messages for this long.
const LONG_POLL_MS_MAX: i64 = 30_000;

/// The progress of a message in one group.
#[derive(Default)]
struct Progress<'a> {
    deliveries: Vec<(i64, &'a Delivery)>,
    consumed: Option<i64>,
    /// The times at which consumers have sent the message back.
    send_backs: Vec<i64>,
    /// The last of these requests that a broker has confirmed.
    sent_back: Option<Interval>,
    confirmed_acks: Vec<i64>,
    renewals_in_doubt: usize,
}

impl Progress<'_> {
    /// True if this message came before `other` in the same pop, and has come again by the time `at`.
    fn is_repeated_before(&self, other: &Delivery, at: i64) -> bool {
        self.deliveries.windows(2).any(|pair| {
            let (own, again_at) = (pair[0].1, pair[1].0);
            let is_before = own.position.zip(other.position).is_some_and(|(own, other)| {
                own < other && Position { offset: other.offset, ..own } == other
            });
            is_before && own.invisible == other.invisible && again_at <= at
        })
    }
}

/// A reset of a group's offsets.
struct Reset<'a> {
    topic: &'a str,
    /// When it can have had its effect.
    time: Interval,
    /// The group may skip the messages that were sent up to this time.
    skips_until: i64,
}

#[derive(Default)]
struct Group<'a> {
    /// Since when the group must get the messages of each topic.
    begins: BTreeMap<&'a str, i64>,
    resets: Vec<Reset<'a>>,
    progress: BTreeMap<MessageId, Progress<'a>>,
    /// In the order in which they came.
    first_deliveries: Vec<(i64, &'a Delivery)>,
    /// When which offset was sent.
    commits: BTreeMap<&'a Queue, Vec<(i64, i64)>>,
    confirmed_commits: BTreeMap<&'a Queue, Vec<(Interval, i64)>>,
    /// When the broker has told a consumer to continue at which offset.
    starts: BTreeMap<&'a Queue, Vec<(i64, i64)>>,
}

impl Group<'_> {
    fn is_reset(&self, topic: &str, time: Interval) -> bool {
        self.resets.iter().any(|reset| reset.topic == topic && reset.time.overlaps(time))
    }

    fn must_get(&self, message: &Message<'_>) -> bool {
        let skips = |reset: &Reset<'_>| {
            reset.topic == message.topic
                && message.first_sent <= reset.skips_until.min(reset.time.1)
        };
        self.begins.get(message.topic).is_some_and(|&begins| message.first_sent >= begins)
            && !self.resets.iter().any(skips)
    }
}

pub(crate) struct Consumers<'a> {
    faults: &'a Faults<'a>,
    messages: &'a Messages<'a>,
    groups: BTreeMap<&'a str, Group<'a>>,
}

impl<'a> Consumers<'a> {
    pub(crate) fn new(events: &'a [Event], messages: &'a Messages<'a>) -> Self {
        let mut consumers = Self { faults: messages.faults, messages, groups: BTreeMap::new() };
        events.iter().for_each(|event| consumers.read(event));
        consumers
    }

    fn group(&mut self, name: &'a str) -> &mut Group<'a> {
        self.groups.entry(name).or_default()
    }

    fn progress(&mut self, group: &'a str, message: MessageId) -> &mut Progress<'a> {
        self.group(group).progress.entry(message).or_default()
    }

    fn read(&mut self, &Event { at, ref what }: &'a Event) {
        match what {
            EventKind::GroupBegins { group, topic } => {
                self.group(group).begins.entry(topic).or_insert(at);
            }
            // After the topic is created again, all groups are new.
            EventKind::TopicDeletion { topic, is_done: true } => {
                self.groups.values_mut().for_each(|group| _ = group.begins.remove(&**topic));
            }
            EventKind::Delivered(delivery)
                if self.messages.by_id.contains_key(&delivery.message) =>
            {
                let deliveries = &mut self.progress(&delivery.group, delivery.message).deliveries;
                deliveries.push((at, delivery));
                if deliveries.len() == 1 {
                    self.group(&delivery.group).first_deliveries.push((at, delivery));
                }
            }
            EventKind::Consumed { message, group } => {
                self.progress(group, *message).consumed.get_or_insert(at);
            }
            EventKind::SendsBack { message, group } => {
                self.progress(group, *message).send_backs.push(at);
            }
            EventKind::SentBack { message, group, sent } => {
                self.progress(group, *message).sent_back = Some(Interval(*sent, at));
            }
            EventKind::AckConfirmed { message, group } => {
                self.progress(group, *message).confirmed_acks.push(at);
            }
            EventKind::RenewalInDoubt { message, group } => {
                self.progress(group, *message).renewals_in_doubt += 1;
            }
            EventKind::Commits { group, queue, offset } => {
                self.group(group).commits.entry(queue).or_default().push((at, *offset));
            }
            EventKind::CommitConfirmed { group, queue, offset, sent } => {
                let commits = self.group(group).confirmed_commits.entry(queue).or_default();
                commits.push((Interval(*sent, at), *offset));
            }
            EventKind::OffsetRead { group, queue, offset, .. }
            | EventKind::OffsetMoved { group, queue, to: offset, .. } => {
                self.group(group).starts.entry(queue).or_default().push((at, *offset));
            }
            EventKind::OffsetsReset { group, topic, to, is_done: false } => {
                let time = Interval(at, self.faults.in_flight_until(at));
                // The broker finds the offset by the times that its clock has given to the messages.
                let skew_ms = self.faults.clock_skew_ms(Interval(0, time.1));
                let skips_until = to.map_or(Interval::OPEN_END, |to| to + skew_ms);
                self.group(group).resets.push(Reset { topic, time, skips_until });
            }
            EventKind::OffsetsReset { group, topic, is_done: true, .. } => {
                if let Some(Reset { time, .. }) =
                    self.group(group).resets.iter_mut().rfind(|it| it.topic == topic)
                {
                    time.1 = time.1.max(at);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn unconsumed(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for (name, group) in &self.groups {
            for (&id, message) in &self.messages.by_id {
                let progress = group.progress.get(&id);
                if progress.is_some_and(|it| it.consumed.is_some()) || !group.must_get(message) {
                    continue;
                }
                // A retry is a write of its own, and a wrong clock can give it a late time.
                let may_lack_retry = progress.and_then(|it| it.sent_back).is_some_and(|write| {
                    self.faults.may_lose(write) || self.messages.may_still_wait(write, 0)
                });
                if !may_lack_retry && self.messages.must_exist(message) {
                    let details = format!("({:?}) is not consumed by {name}", message.kind);
                    found.push(Anomaly::SkippedMessage.of(id, message.first_sent, details));
                }
            }
        }
        found
    }

    pub(crate) fn check(&self, events: &[Event]) -> Vec<Violation> {
        let mut found = self.unconsumed();
        for (name, group) in &self.groups {
            found.extend(group.progress.values().filter_map(|it| self.repeated_pop(group, it)));
            found.extend(group.progress.values().filter_map(|it| self.repeated_pull(group, it)));
            found.extend(group.progress.values().filter_map(|it| self.needless_retry(it)));
            if self.faults.config.ordered_groups.contains(*name) {
                found.extend(self.out_of_order(group));
            }
        }
        for &Event { at, ref what } in events {
            match what {
                EventKind::OffsetRead { group, queue, offset, sent, at_slave } => {
                    let read = Interval(*sent, at);
                    found.extend(self.stale_offset(group, queue, *offset, read, *at_slave));
                }
                EventKind::OffsetMoved { group, queue, from, to } if to < from => {
                    // After a loss, a consumer goes back to its committed offset.
                    let is_allowed = self.may_move_back(&self.groups[&**group], queue, *from, at)
                        && self.stale_offset(group, queue, *to, Interval(at, at), false).is_none();
                    let details = format!("{group} is sent from {from} to {to} in {queue:?}");
                    found.extend((!is_allowed).then(|| Anomaly::OffsetRewind.at(at, details)));
                }
                _ => {}
            }
        }
        found
    }

    /// True if a reset can take a group back from this offset. A reset takes effect with the next pull,
    /// however late that comes. So only a message from after the reset shows that it is over.
    fn may_be_reset(&self, group: &Group<'_>, queue: &Queue, offset: i64, at: i64) -> bool {
        let sent = self.messages.writes_at(queue, offset - 1).map(|write| write.0).min();
        group.is_reset(&queue.0, Interval(sent.map_or(0, |sent| sent - LONG_POLL_MS_MAX), at))
    }

    /// True if the broker may tell a consumer to go back from this offset.
    fn may_move_back(&self, group: &Group<'_>, queue: &Queue, from: i64, at: i64) -> bool {
        let before = Interval(0, at);
        let mut last = self.messages.writes_at(queue, from - 1).peekable();
        let unknown = last.peek().is_none().then_some(before);
        last.chain(unknown).any(|write| self.faults.may_have_forgotten(write, at))
            || self.faults.may_miss_end_of_pause(at)
            || self.messages.is_deleted(&queue.0, before)
            || self.may_be_reset(group, queue, from, at)
    }

    /// True if the broker may have forgotten or cut short the invisible time of this pop.
    fn may_forget_pop(
        &self,
        group: &Group<'_>,
        message: &Message<'_>,
        pop: Interval,
        until: i64,
    ) -> bool {
        // After a clock was set back, the broker has times that lie in the future.
        let since = pop.0 - self.faults.clock_skew_ms(Interval(0, until));
        // A later send that is acknowledged shows that the slave has the pop.
        let sends = || self.messages.by_id.values().filter_map(|it| it.acknowledged);
        let is_unshared = |loss| !sends().any(|send| pop.1 < send.0 && send.1 <= loss);
        self.faults.may_have_forgotten(pop, until)
            || self.faults.unshared_losses(pop, until).any(is_unshared)
            // A reset takes effect with the next pop, however late that comes.
            || group.is_reset(message.topic, Interval(message.first_sent, until))
            || self.faults.causes_of(Effect::Invisible, Interval(since, until)) > 0
    }

    /// Finds a pop while all copies of the message are invisible or acknowledged.
    fn repeated_pop(&self, group: &Group<'_>, progress: &Progress<'_>) -> Option<Violation> {
        let Progress { deliveries, confirmed_acks, renewals_in_doubt, .. } = progress;
        (1..deliveries.len()).find_map(|nth| {
            let (earlier, (at, delivery)) = (&deliveries[..nth], deliveries[nth]);
            let ((first_at, first), (last_at, last)) = (earlier[0], earlier[nth - 1]);
            let (old, new) = (last.invisible?, delivery.invisible?);
            let message = &self.messages.by_id[&delivery.message];
            let is_same_copy = delivery.position.is_some()
                && earlier.iter().all(|(_, it)| it.position == delivery.position);
            let stored =
                if is_same_copy { 1 } else { message.writes.max(message.positions.len()).max(1) };
            let copies = stored + renewals_in_doubt;
            let holders = earlier.iter().filter_map(|(_, it)| it.invisible);
            // A pop keeps the time of its request while it waits for the disk.
            let has_waited =
                |how| self.faults.has(FaultKind::Impaired(how), Interval(new.0, new.0));
            let taken = if has_waited(FlushStall) || has_waited(OtherStall) { at } else { new.0 };
            let holders = holders.filter(|held| taken < held.1 && held.0 < new.1).count();
            let (anomaly, written) = match confirmed_acks.get(copies - 1) {
                Some(&confirmed) if confirmed < new.0 => (Anomaly::Redelivery, confirmed),
                _ if holders >= copies => (Anomaly::TwoHolders, last_at),
                _ => return None,
            };
            let popped = first.invisible?.0.min(first_at);
            let retries = deliveries.iter().filter(|(_, it)| it.position.is_none()).count();
            let is_due_work = message.kind != MessageKind::Plain || retries > 1;
            let may_be_copy = !is_same_copy
                && is_due_work
                && self.faults.may_repeat_work(Interval(message.nearly_due(), last_at), at);
            // As in RocketMQ, an ordered pop goes back to the first message that is not acknowledged.
            let follows_repeat = self.faults.config.ordered_groups.contains(&last.group)
                && group.progress.values().any(|other| other.is_repeated_before(last, at));
            let details = format!("is popped by {} at {} and at {}", last.group, old.0, new.0);
            (!may_be_copy
                && !follows_repeat
                && !self.may_forget_pop(group, message, Interval(popped, written), at))
            .then(|| anomaly.of(last.message, at, details))
        })
    }

    /// Finds a committed message that a consumer pulls again, although nobody has sent it back there.
    fn repeated_pull(&self, group: &Group<'_>, progress: &Progress<'_>) -> Option<Violation> {
        let mut pairs = progress.deliveries.iter().zip(progress.deliveries.get(1..)?);
        pairs.find_map(|(&(first_at, first), &(at, second))| {
            if first != second || first.invisible.is_some() {
                return None;
            }
            let (queue, offset) = match first.position {
                Some(Position { queue, offset, .. }) => {
                    ((self.messages.by_id[&first.message].topic.to_owned(), queue), offset)
                }
                None => ((format!("%RETRY%{}", first.group), 0), first.retry_offset?),
            };
            let mut starts = group.starts.get(&queue).into_iter().flatten();
            if starts.any(|&(told, start)| (first_at..=at).contains(&told) && start <= offset) {
                return None;
            }
            let stale = self.stale_offset(&first.group, &queue, offset, Interval(at, at), false)?;
            Some(Anomaly::Redelivery.of(
                first.message,
                at,
                format!("comes again: {}", stale.details),
            ))
        })
    }

    /// Finds more copies in the retry topic of a group that pulls than its consumers have asked for.
    fn needless_retry(&self, progress: &Progress<'_>) -> Option<Violation> {
        let mut offsets = BTreeSet::new();
        progress.deliveries.iter().find_map(|&(at, delivery)| {
            offsets.insert(delivery.retry_offset?);
            let asked = progress.send_backs.partition_point(|sent| *sent <= at);
            let copies = offsets.len();
            if copies <= asked {
                return None;
            }
            let life = Interval(*progress.send_backs.first().unwrap_or(&at), at);
            let details = format!("was sent back {asked} times, but has {copies} retries");
            let has_damaged_time =
                self.faults.has(FaultKind::Damaged(DamagedData::DeliveryTimes), life)
                    && self.faults.config.allows(Failure::DamagedTimes, Effect::Due);
            (copies > asked.saturating_mul(self.faults.due_copies_max(life, life))
                && !has_damaged_time)
                .then(|| Anomaly::DuplicateWrite.of(delivery.message, at, details))
        })
    }

    /// First deliveries must have the order of their sends. A pop must wait for the pop before it.
    fn out_of_order(&self, group: &Group<'_>) -> Vec<Violation> {
        // For each topic and key, the delivered message that was sent last.
        let mut newest = BTreeMap::new();
        let mut found = Vec::new();
        for &(at, delivery) in &group.first_deliveries {
            let (id, message) = (delivery.message, &self.messages.by_id[&delivery.message]);
            let (MessageKind::Plain, Some(write), Some(key)) =
                (message.kind, message.acknowledged, message.order_key)
            else {
                continue;
            };
            if !group.must_get(message) || !self.messages.must_exist(message) {
                continue;
            }
            // An earlier attempt may have stored a copy anywhere, so such a message may come early.
            let is_single = message.writes == 1;
            // It may also come late, if the acknowledged copy is lost.
            if !is_single
                && (!newest.contains_key(&(message.topic, key)) || self.faults.may_lose(write))
            {
                continue;
            }
            let newest = newest.entry((message.topic, key)).or_insert((write.0, at, delivery));
            let (other_sent, other_at, other) = *newest;
            let details = |how| format!("reached {} {how} {}", other.group, other.message);
            if other_sent > write.1 {
                found.push(Anomaly::OutOfOrder.of(id, at, details("after")));
            } else if let (Some(old), Some(new)) = (other.invisible, delivery.invisible)
                && is_single
                && old.0 < new.0
                && group.progress[&other.message].consumed.is_none_or(|consumed| consumed > at)
                && new.0 < old.1
                && !self.may_forget_pop(
                    group,
                    &self.messages.by_id[&other.message],
                    Interval(old.0, other_at),
                    at,
                )
            {
                found.push(Anomaly::TwoHolders.of(id, at, details("while a consumer had")));
            }
            if is_single && write.0 >= other_sent {
                *newest = (write.0, at, delivery);
            }
        }
        found
    }

    /// Finds an answer that is behind a confirmed commit. A new consumer would get messages again.
    fn stale_offset(
        &self,
        name: &str,
        queue: &Queue,
        offset: i64,
        read: Interval,
        at_slave: bool,
    ) -> Option<Violation> {
        let group = self.groups.get(name)?;
        let mut commits = group.confirmed_commits.get(queue)?.iter();
        let &(write, confirmed) = commits.rfind(|(write, _)| {
            write.1 < read.0
                && !self.faults.may_have_forgotten(*write, read.1)
                && !(at_slave && self.faults.slave_may_lack(*write))
        })?;
        // A former owner of the queue may still commit its own, older offset.
        let overwrites = |&(sent, other): &(i64, i64)| {
            other <= offset && sent <= read.1 && self.faults.in_flight_until(sent) >= write.0
        };
        let is_allowed = offset >= confirmed
            || group.commits.get(queue).into_iter().flatten().any(overwrites)
            || self.may_be_reset(group, queue, confirmed, read.1)
            || self.messages.has_lost_all_at(queue, confirmed - 1, write.1)
            || self.messages.is_deleted(&queue.0, Interval(write.0, read.1));
        let details =
            || format!("{name} has committed {confirmed} in {queue:?}, but reads {offset}");
        (!is_allowed).then(|| Anomaly::OffsetRewind.at(read.1, details()))
    }
}
