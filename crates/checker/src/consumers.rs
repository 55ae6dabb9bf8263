//! Checks that each group gets all messages, in the right order and without needless repeats.

use std::collections::BTreeMap;

use crate::faults::{FaultKind, Faults};
use crate::messages::{Message, Messages};
use crate::{
    Anomaly, Delivery, Event, EventKind, Impairment, Interval, MessageId, MessageKind, Queue,
    Violation,
};

/// The progress of a message in one group.
#[derive(Default)]
struct Progress<'a> {
    deliveries: Vec<(i64, &'a Delivery)>,
    consumed: Option<i64>,
    sent_back: Option<Interval>,
    ack_confirmed: Option<i64>,
    has_renewal_in_doubt: bool,
}

#[derive(Default)]
struct Group<'a> {
    /// Since when the group must get the messages of each topic.
    begins: BTreeMap<&'a str, i64>,
    /// The topic of each reset of offsets, and when that can have had its effect.
    resets: Vec<(&'a str, Interval)>,
    progress: BTreeMap<MessageId, Progress<'a>>,
    /// In the order in which they came.
    first_deliveries: Vec<(i64, &'a Delivery)>,
    /// When which offset was sent.
    commits: BTreeMap<&'a Queue, Vec<(i64, i64)>>,
    confirmed_commits: BTreeMap<&'a Queue, Vec<(Interval, i64)>>,
}

impl Group<'_> {
    fn is_reset(&self, topic: &str, time: Interval) -> bool {
        self.resets.iter().any(|(own, reset)| *own == topic && reset.overlaps(time))
    }

    fn must_get(&self, message: &Message<'_>) -> bool {
        self.begins.get(message.topic).is_some_and(|&begins| message.first_sent >= begins)
            && !self.is_reset(message.topic, Interval(message.first_sent, Interval::OPEN_END))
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
            EventKind::SentBack { message, group, sent } => {
                self.progress(group, *message).sent_back = Some(Interval(*sent, at));
            }
            EventKind::AckConfirmed { message, group } => {
                self.progress(group, *message).ack_confirmed.get_or_insert(at);
            }
            EventKind::RenewalInDoubt { message, group } => {
                self.progress(group, *message).has_renewal_in_doubt = true;
            }
            EventKind::Commits { group, queue, offset } => {
                self.group(group).commits.entry(queue).or_default().push((at, *offset));
            }
            EventKind::CommitConfirmed { group, queue, offset, sent } => {
                let commits = self.group(group).confirmed_commits.entry(queue).or_default();
                commits.push((Interval(*sent, at), *offset));
            }
            EventKind::OffsetsReset { group, topic, is_done: false } => {
                let time = Interval(at, self.faults.in_flight_until(at));
                self.group(group).resets.push((topic, time));
            }
            EventKind::OffsetsReset { group, topic, is_done: true } => {
                if let Some((_, time)) =
                    self.group(group).resets.iter_mut().rfind(|it| it.0 == topic)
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
                    self.faults.may_lose(write) || self.faults.clock_skew_ms(write) > 0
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
            if self.faults.config.ordered_groups.contains(*name) {
                found.extend(self.out_of_order(group));
            }
        }
        for &Event { at, ref what } in events {
            match what {
                EventKind::OffsetRead { group, queue, offset, sent } => {
                    found.extend(self.stale_offset(group, queue, *offset, Interval(*sent, at)));
                }
                EventKind::OffsetMoved { group, queue, from, to } if to < from => {
                    let before = Interval(0, at);
                    let is_allowed = self.faults.may_lose(before)
                        || self.messages.is_deleted(&queue.0, before)
                        || self
                            .groups
                            .get(&**group)
                            .is_some_and(|it| it.is_reset(&queue.0, before));
                    let details = format!("{group} is sent from {from} to {to} in {queue:?}");
                    found.extend((!is_allowed).then(|| Anomaly::OffsetRewind.at(at, details)));
                }
                _ => {}
            }
        }
        found
    }

    /// True if the broker may have forgotten or cut short the invisible time of this pop.
    fn may_forget_pop(&self, group: &Group<'_>, topic: &str, pop: Interval, until: i64) -> bool {
        let time = Interval(pop.0, until);
        self.faults.may_lose(pop)
            // A reset takes effect with the next pop, however late that comes.
            || group.is_reset(topic, Interval(0, until))
            || self.faults.clock_skew_ms(Interval(0, until)) > 0
            || self.faults.has(FaultKind::Impaired(Impairment::DiskFull), time)
    }

    /// Finds a pop during the message's invisible time, or after its acknowledgement.
    fn repeated_pop(&self, group: &Group<'_>, progress: &Progress<'_>) -> Option<Violation> {
        let mut pairs = progress.deliveries.iter().zip(progress.deliveries.get(1..)?);
        pairs.find_map(|(&(first_at, first), &(at, second))| {
            let (old, new) = (first.invisible?, second.invisible?);
            let (anomaly, written) = match progress.ack_confirmed {
                Some(confirmed) if confirmed < new.0 => (Anomaly::Redelivery, confirmed),
                _ if new.0 < old.1 && old.0 < new.1 => (Anomaly::TwoHolders, first_at),
                _ => return None,
            };
            let message = &self.messages.by_id[&first.message];
            let is_due_work = message.kind != MessageKind::Plain
                || progress.deliveries.iter().filter(|(_, it)| it.position.is_none()).count() > 1;
            let has_copies = message.writes > 1
                || message.positions.len() > 1
                || progress.has_renewal_in_doubt
                || is_due_work
                    && self.messages.may_repeat_work(Interval(message.first_sent, first_at));
            let pops = Interval(message.first_sent, written);
            let details = format!("is popped by {} at {} and at {}", first.group, old.0, new.0);
            (!has_copies && !self.may_forget_pop(group, message.topic, pops, at))
                .then(|| anomaly.of(first.message, at, details))
        })
    }

    /// First deliveries must have the order of their sends. A pop must wait for the pop before it.
    fn out_of_order(&self, group: &Group<'_>) -> Vec<Violation> {
        // For each topic and key, the delivered message that was sent last.
        let mut newest = BTreeMap::new();
        let mut found = Vec::new();
        for &(at, delivery) in &group.first_deliveries {
            let (id, message) = (delivery.message, &self.messages.by_id[&delivery.message]);
            let (MessageKind::Plain, Some(write), Some(key), 1) =
                (message.kind, message.acknowledged, message.order_key, message.writes)
            else {
                continue;
            };
            if !group.must_get(message) || !self.messages.must_exist(message) {
                continue;
            }
            let newest = newest.entry((message.topic, key)).or_insert((write.0, at, delivery));
            let (other_sent, other_at, other) = *newest;
            let details = |how| format!("reached {} {how} {}", other.group, other.message);
            if other_sent > write.1 {
                found.push(Anomaly::OutOfOrder.of(id, at, details("after")));
            } else if let (Some(old), Some(new)) = (other.invisible, delivery.invisible)
                && old.0 < new.0
                && group.progress[&other.message].consumed.is_none_or(|consumed| consumed > at)
                && new.0 < old.1
                && !self.may_forget_pop(group, message.topic, Interval(old.0, other_at), at)
            {
                found.push(Anomaly::TwoHolders.of(id, at, details("while a consumer had")));
            }
            if write.0 >= other_sent {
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
    ) -> Option<Violation> {
        let group = self.groups.get(name)?;
        let mut commits = group.confirmed_commits.get(queue)?.iter();
        let &(write, confirmed) =
            commits.rfind(|(write, _)| write.1 < read.0 && !self.faults.may_lose(*write))?;
        // A former owner of the queue may still commit its own, older offset.
        let overwrites = |&(sent, other): &(i64, i64)| {
            other <= offset && sent <= read.1 && self.faults.in_flight_until(sent) >= write.0
        };
        let is_allowed = offset >= confirmed
            || group.commits.get(queue)?.iter().any(overwrites)
            || group.is_reset(&queue.0, Interval(0, read.1))
            || self.messages.is_deleted(&queue.0, Interval(write.0, read.1));
        let details =
            || format!("{name} has committed {confirmed} in {queue:?}, but reads {offset}");
        (!is_allowed).then(|| Anomaly::OffsetRewind.at(read.1, details()))
    }
}
