//! Compares a history with what RocketMQ promises.
//!
//! The checker does not know how the server works. It uses only what clients and operators saw, and
//! the promises in `promises.rs`.

mod promises;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::history::{EventKind, HistoryEvent, MessageId, MessageKind, ShutdownKind};
pub use promises::{AckedCopies, Guarantees};

/// A promise that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A group never got a message, or never got it again after a failure.
    Missing { message: MessageId, group: String },
    /// A message came before its time.
    TooEarly { message: MessageId, group: String, early_ms: i64 },
    /// A message came although its producer had rolled it back.
    RolledBack { message: MessageId, group: String },
    /// Two messages of one queue came in the wrong order. The producer had the first one
    /// acknowledged before it sent the second one.
    OutOfOrder { first: MessageId, second: MessageId, group: String },
    /// A message came twice without a reason.
    Twice { message: MessageId, group: String },
    /// A consumer got a message that nobody has sent.
    Unknown { group: String, text: String },
    /// A message came again after its topic was deleted and created again.
    Resurrected { message: MessageId, group: String },
    /// A broker does not start.
    CannotStart { machine: String, why: String },
    /// A slave does not have the whole log, or other queues than its master, long after the last
    /// fault.
    NotCopied { slave: String },
    /// A name server does not know the master of a topic, long after the last fault.
    NoRoute { topic: String },
    /// The members of a group cannot be changed, long after the last fault.
    CommandHangs,
    /// No send succeeded after the last fault.
    NoService,
    /// A delayed message was stored in its queue again, long after its first delivery.
    StoredAgain { message: MessageId },
    /// A consumer was sent back, although no message was lost and nobody had reset its offsets.
    SentBackWithoutLoss { group: String },
    /// A change that a master had acknowledged is gone.
    Undone { change: String },
    /// Service came back too late after a partition.
    SlowReturn { ms: i64 },
    /// A proxy goes on sending to a master that is silent, although there is another one.
    SlowSends { count: u32 },
    /// Two brokers of one name are masters at the same time.
    TwoMasters { brokers: Vec<String> },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { message, group } => write!(f, "{group} has never consumed {message}"),
            Self::TooEarly { message, group, early_ms } => {
                write!(f, "{group} got {message} {early_ms} ms too early")
            }
            Self::RolledBack { message, group } => {
                write!(f, "{group} got {message}, which was rolled back")
            }
            Self::OutOfOrder { first, second, group } => {
                write!(f, "{group} got {second} before {first}")
            }
            Self::Twice { message, group } => {
                write!(f, "{group} got {message} twice, although nothing had failed")
            }
            Self::Unknown { group, text } => {
                write!(f, "{group} got something that nobody has sent: {text}")
            }
            Self::Resurrected { message, group } => {
                write!(f, "{group} got {message}, whose topic had been deleted")
            }
            Self::CannotStart { machine, why } => write!(f, "{machine} cannot start: {why}"),
            Self::NotCopied { slave } => {
                write!(f, "{slave} never gets the same log and queues as the others")
            }
            Self::NoRoute { topic } => write!(f, "clients never find the master of {topic}"),
            Self::StoredAgain { message } => write!(f, "{message} came due again much later"),
            Self::SentBackWithoutLoss { group } => {
                write!(f, "{group} was sent back without a loss")
            }
            Self::Undone { change } => write!(f, "an acknowledged change is gone: {change}"),
            Self::SlowReturn { ms } => write!(f, "service is back only {ms} ms after a partition"),
            Self::TwoMasters { brokers } => write!(f, "{brokers:?} are masters at the same time"),
            Self::SlowSends { count } => write!(f, "{count} sends have waited for a silent master"),
            Self::CommandHangs => f.write_str("a command of the operator never succeeds"),
            Self::NoService => f.write_str("no send succeeds after all faults have ended"),
        }
    }
}

/// A message as the checker knows it.
#[derive(Clone, Debug)]
struct TrackedMessage {
    topic: String,
    kind: MessageKind,
    first_sent: i64,
    /// How often the producer has sent the message.
    sends: u32,
    /// All queues that the message was sent to.
    queues: BTreeSet<i32>,
    acknowledged: Option<i64>,
    /// When the first consumer got the message.
    seen: Option<i64>,
    /// The producer's decision, if the message is a transaction.
    commits: Option<bool>,
}

/// The progress of a message in one group.
#[derive(Clone, Debug, Default)]
struct DeliveryState {
    deliveries: u32,
    consumed: bool,
    /// When a consumer last returned the message.
    sent_back: Option<i64>,
    /// When and at which queue offset the message first came.
    first: Option<(i64, i64)>,
}

/// A group as the checker knows it.
#[derive(Default)]
struct TrackedGroup {
    has_members: bool,
    /// When the group started to consume each topic.
    begins: BTreeMap<String, i64>,
    /// The resets of the group's offsets, by topic. The group may miss messages that were sent before.
    resets: BTreeMap<String, OffsetResetWindow>,
    progress: BTreeMap<MessageId, DeliveryState>,
    /// Messages in the order of their first delivery.
    first: Vec<MessageId>,
}

impl TrackedGroup {
    /// True if the group must get the message.
    fn wants(&self, message: &TrackedMessage) -> bool {
        let begins = self.begins.get(&message.topic);
        let reset = self.resets.get(&message.topic);
        begins.is_some_and(|&begins| message.first_sent >= begins)
            && reset.is_none_or(|reset| message.first_sent > reset.last_effect())
    }
}

/// The longest time from an answer to its arrival.
const RESPONSE_LATENCY_MS_MAX: i64 = 5;
/// Progress is saved and copied within this time, and no fault lasts longer than twice that.
const SETTLE_TIME_MS: i64 = 15_000;
/// The longest time until a request without an answer has its effect.
const IN_FLIGHT_MS_MAX: i64 = 40_000;

/// Until when resets of offsets may have had their effect.
#[derive(Default)]
struct OffsetResetWindow {
    done: i64,
    /// For the newest reset, while it has no answer.
    unanswered: i64,
}

impl OffsetResetWindow {
    fn last_effect(&self) -> i64 {
        self.done.max(self.unanswered)
    }
}

/// The last deletion of a topic.
#[derive(Default)]
struct TopicDeletion {
    begins: i64,
    ends: Option<i64>,
}

/// Collects the events of a history and finds broken promises.
#[derive(Default)]
pub(crate) struct HistoryChecker {
    messages: BTreeMap<MessageId, TrackedMessage>,
    groups: BTreeMap<String, TrackedGroup>,
    /// The last deletion of each topic.
    deletions: BTreeMap<String, TopicDeletion>,
    /// For each power cut: the machine, when its process had ended, and when the power failed.
    power_cuts: Vec<(String, i64, i64)>,
    /// When processes ended.
    ends: Vec<(String, i64)>,
    starts: Vec<(String, i64)>,
    /// When a machine had a fault.
    disruptions: Vec<(String, i64)>,
    /// The start and the end of each time when flushing waited.
    stalls: Vec<(i64, i64)>,
    /// When which configuration file began to say "master" or "slave".
    roles: Vec<(String, i64, bool)>,
    /// When which clock got which error.
    clocks: Vec<(String, i64, i64)>,
    /// The machines whose stores were emptied.
    emptied: BTreeSet<String>,
    /// From when to when an operator's action has removed records, and whether it was a promotion.
    removals: Vec<(i64, i64, bool)>,
    /// A file that nothing checks was damaged.
    has_unchecked_damage: bool,
    /// The machine with a flipped bit in its commit log.
    damaged_log: Option<String>,
    /// Checksums are not synced. If a power cut removes them, only an operator can tell the right copy.
    may_lack_checksums: bool,
    /// Acknowledged changes that are gone: what, and when it was acknowledged.
    undone: Vec<(String, i64)>,
    /// True after an event that allows messages to come twice.
    disturbed: bool,
    faults_end: Option<i64>,
    served_since: bool,
    found: Vec<Violation>,
    read: usize,
}

impl HistoryChecker {
    /// Reads the new events of a history.
    pub(crate) fn read(&mut self, events: &[HistoryEvent]) {
        for HistoryEvent { at, what } in &events[self.read..] {
            self.take(*at, what);
        }
        self.read = events.len();
    }

    /// True if a send was acknowledged after the faults had ended.
    pub(crate) fn has_served_since_faults(&self) -> bool {
        self.served_since
    }

    fn take(&mut self, at: i64, what: &EventKind) {
        match what {
            EventKind::Sends { message, topic, queue, kind } => {
                let known = self.messages.entry(*message).or_insert_with(|| TrackedMessage {
                    topic: topic.clone(),
                    kind: *kind,
                    first_sent: at,
                    sends: 0,
                    queues: BTreeSet::new(),
                    acknowledged: None,
                    seen: None,
                    commits: None,
                });
                known.sends += 1;
                known.queues.insert(*queue);
            }
            EventKind::Acknowledged { message, .. } => {
                self.served_since |= self.faults_end.is_some();
                if let Some(known) = self.messages.get_mut(message) {
                    known.acknowledged.get_or_insert(at);
                }
            }
            // A retry may store the message in two queues.
            EventKind::NotAcknowledged { .. } => self.disturbed = true,
            EventKind::Decided { message, commits } => {
                if let Some(known) = self.messages.get_mut(message) {
                    known.commits = Some(*commits);
                }
            }
            EventKind::Delivered { message, group, offset, is_retry, .. } => {
                self.delivered(at, *message, group);
                if !is_retry {
                    self.check_repeat(at, *message, group, *offset);
                }
            }
            EventKind::OffsetMoved { group, from, to, .. } => {
                let was_reset =
                    self.groups.get(group).is_some_and(|group| !group.resets.is_empty());
                self.disturbed |= to < from;
                if to < from && self.power_cuts.is_empty() && self.removals.is_empty() && !was_reset
                {
                    self.found.push(Violation::SentBackWithoutLoss { group: group.clone() });
                }
            }
            EventKind::ChangeUndone { change, acknowledged, .. } => {
                self.undone.push((change.clone(), *acknowledged));
            }
            EventKind::ByHand { lacks_since, is_promotion, .. } => {
                self.disturbed = true;
                self.removals.extend(lacks_since.map(|since| (since, at, *is_promotion)));
            }
            EventKind::BitFlips { machine, file, can_heal, .. } => {
                self.damaged_log = file.contains("/commitlog/").then(|| machine.clone());
                self.disturbed = true;
                self.has_unchecked_damage |= !can_heal;
                self.disruptions.push((machine.clone(), at));
            }
            EventKind::SlowSends { count: 0 } => {}
            EventKind::SlowSends { count } => {
                self.found.push(Violation::SlowSends { count: *count })
            }
            EventKind::StoreLost { machine } => drop(self.emptied.insert(machine.clone())),
            EventKind::Consumed { message, group } => {
                self.progress(group, *message).consumed = true
            }
            EventKind::SentBack { message, group } => {
                self.progress(group, *message).sent_back = Some(at);
            }
            EventKind::Unknown { group, text } => {
                let (group, text) = (group.clone(), text.clone());
                self.found.push(Violation::Unknown { group, text });
            }
            EventKind::GroupBegins { group, topic } => {
                let group = self.groups.entry(group.clone()).or_default();
                group.begins.entry(topic.clone()).or_insert(at);
            }
            EventKind::MemberStarts { group, .. } => {
                // The next member gets messages again that the last one has not committed.
                let group = self.groups.entry(group.clone()).or_default();
                self.disturbed |= std::mem::replace(&mut group.has_members, true);
            }
            EventKind::MemberEnds { .. } => self.disturbed = true,
            EventKind::LeadMoves { to, is_handover } => {
                self.disturbed = true;
                self.disruptions.extend((!is_handover).then(|| (to.clone(), at)));
            }
            EventKind::OfOtherServer(what) => {
                self.disturbed |= !matches!(**what, EventKind::Started { .. })
            }
            EventKind::Stops { machine } => {
                self.disturbed = true;
                self.disruptions.push((machine.clone(), at));
            }
            EventKind::RoleSaved { machine, is_master } => {
                self.roles.push((machine.clone(), at, *is_master));
                let brokers = self.masters_at(at);
                if brokers.len() > 1 {
                    self.found.push(Violation::TwoMasters { brokers });
                }
            }
            EventKind::LockShared { brokers } => {
                self.found.push(Violation::TwoMasters { brokers: brokers.clone() });
            }
            EventKind::ServiceBack { ms } if *ms > promises::RECOVERY_TIMEOUT_MS => {
                self.found.push(Violation::SlowReturn { ms: *ms });
            }
            EventKind::ClockSet { machine, error_ms } => {
                self.disturbed = true;
                self.clocks.push((machine.clone(), at, *error_ms));
            }
            EventKind::OffsetsReset { group, topic, is_done, .. } => {
                self.disturbed = true;
                let group = self.groups.entry(group.clone()).or_default();
                let reset = group.resets.entry(topic.clone()).or_default();
                if *is_done {
                    (reset.done, reset.unanswered) = (reset.done.max(at), 0);
                } else {
                    (reset.done, reset.unanswered) = (reset.last_effect(), at + IN_FLIGHT_MS_MAX);
                }
            }
            EventKind::TopicDeletion { topic, is_done: false } => {
                let deletion = TopicDeletion { begins: at, ends: None };
                self.deletions.insert(topic.clone(), deletion);
            }
            EventKind::TopicDeletion { topic, is_done: true } => {
                if let Some(deletion) = self.deletions.get_mut(topic) {
                    deletion.ends = Some(at);
                }
                // After the topic is created again, all groups are new.
                for group in self.groups.values_mut() {
                    group.begins.remove(topic);
                }
            }
            EventKind::WentDown { how, machine } => {
                self.disturbed = true;
                self.disruptions.push((machine.clone(), at));
                if *how == ShutdownKind::PowerCut {
                    self.may_lack_checksums |= self.damaged_log.as_ref() == Some(machine);
                    self.power_cuts.push((machine.clone(), self.flushing_end(machine, at), at));
                }
                self.ends.push((machine.clone(), at));
            }
            EventKind::CannotStart { machine, why } => {
                let (machine, why) = (machine.clone(), why.clone());
                self.found.push(Violation::CannotStart { machine, why });
            }
            EventKind::Hangs { ms, keeps_from_flushing, machine, .. } => {
                self.disturbed = true;
                self.disruptions.extend([(machine.clone(), at), (machine.clone(), at + ms)]);
                if *keeps_from_flushing {
                    self.stalls.push((at, at + ms));
                }
            }
            EventKind::DiskFull { machine, ms } | EventKind::CutOff { machine, ms } => {
                self.disturbed = true;
                self.disruptions.extend([(machine.clone(), at), (machine.clone(), at + ms)]);
            }
            // After a failed sync, the kernel drops the data that it could not write.
            EventKind::SyncFails { machine } => {
                self.disturbed = true;
                self.disruptions.push((machine.clone(), at));
                self.power_cuts.push((machine.clone(), at, at));
            }
            EventKind::CommandHangs => self.found.push(Violation::CommandHangs),
            EventKind::FaultsEnd => self.faults_end = Some(at),
            EventKind::Follows { slave, is_whole: false } if !self.may_lack_checksums => {
                self.found.push(Violation::NotCopied { slave: slave.clone() });
            }
            EventKind::NoRoute { topic } => {
                self.found.push(Violation::NoRoute { topic: topic.clone() })
            }
            EventKind::Started { machine } => {
                self.starts.push((machine.clone(), at));
                self.disruptions.push((machine.clone(), at));
            }
            EventKind::ServiceBack { .. } | EventKind::Follows { .. } => {}
            EventKind::TopicCreated { .. } | EventKind::Note(_) => {}
        }
    }

    /// When the last process of a machine ended that had run long enough to flush. `now` if it runs.
    fn flushing_end(&self, machine: &str, now: i64) -> i64 {
        let is_own = |(of, _): &&(String, i64)| of == machine;
        let mut end = now;
        for &(_, start) in self.starts.iter().filter(is_own).rev() {
            let mut ends = self.ends.iter().filter(is_own).map(|(_, end)| *end);
            end = ends.find(|ended| *ended >= start).unwrap_or(end);
            // A process flushes nothing while its disk stalls.
            let stalled = |&(from, to): &(i64, i64)| (to.min(end) - from.max(start)).max(0);
            if end - start - self.stalls.iter().map(stalled).sum::<i64>()
                > promises::FLUSH_DELAY_MS_MAX
            {
                break;
            }
        }
        end
    }

    /// The brokers whose files say "master" at `at`.
    fn masters_at(&self, at: i64) -> Vec<String> {
        let saved = self.roles.iter().filter(|(_, since, _)| *since <= at);
        let roles: BTreeMap<_, _> =
            saved.map(|(machine, _, is_master)| (machine, is_master)).collect();
        roles
            .into_iter()
            .filter(|(_, is_master)| **is_master)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The largest difference between the errors that clocks have had from `from` to `to`. A right
    /// clock has the error 0.
    fn clock_error_ms(&self, from: i64, to: i64) -> i64 {
        let (mut least, mut most) = (0, 0);
        for (nth, (machine, since, error_ms)) in self.clocks.iter().enumerate() {
            let next = self.clocks[nth + 1..].iter().find(|(other, ..)| other == machine);
            if *since <= to && next.is_none_or(|(_, until, _)| *until >= from) {
                (least, most) = (least.min(*error_ms), most.max(*error_ms));
            }
        }
        most - least
    }

    fn progress(&mut self, group: &str, message: MessageId) -> &mut DeliveryState {
        if !self.groups.contains_key(group) {
            self.groups.insert(group.to_owned(), TrackedGroup::default());
        }
        let group = self.groups.get_mut(group).expect("it is there now");
        group.progress.entry(message).or_default()
    }

    fn delivered(&mut self, at: i64, id: MessageId, group: &str) {
        let sent = self.messages.get(&id).map_or(at, |message| message.first_sent);
        let clock_error_ms = self.clock_error_ms(sent, at);
        let Some(message) = self.messages.get_mut(&id) else {
            let text = format!("{id}, before it was sent");
            return self.found.push(Violation::Unknown { group: group.to_owned(), text });
        };
        message.seen.get_or_insert(at);
        let own_group = || group.to_owned();
        if let MessageKind::Delayed(ms) | MessageKind::Timer(ms) = message.kind {
            let early_ms = message.first_sent + ms - at;
            if early_ms > clock_error_ms && !self.has_unchecked_damage {
                self.found.push(Violation::TooEarly { message: id, group: own_group(), early_ms });
            }
        }
        if message.commits == Some(false) {
            self.found.push(Violation::RolledBack { message: id, group: own_group() });
        }
        let deletion = self.deletions.get(&message.topic);
        if deletion.is_some_and(|TopicDeletion { begins, ends }| {
            // An operator who restores an older copy of the store asks for its topics.
            let undoes = |(since, until, is_promotion): &(i64, i64, bool)| {
                !is_promotion && (since..=until).contains(&begins)
            };
            // An attempt without an answer may arrive much later.
            message.acknowledged.is_some_and(|acked| acked < *begins)
                && !self.removals.iter().any(undoes)
                && ends.is_some()
                && message.sends == 1
        }) {
            self.found.push(Violation::Resurrected { message: id, group: own_group() });
        }
        let disturbed = self.disturbed;
        let progress = self.progress(group, id);
        progress.deliveries += 1;
        match progress.deliveries {
            1 => {
                if let Some(group) = self.groups.get_mut(group) {
                    group.first.push(id);
                }
            }
            _ if progress.consumed && !disturbed => {
                self.found.push(Violation::Twice { message: id, group: own_group() });
            }
            _ => {}
        }
    }

    /// A delayed message may be stored in its queue twice only if a fault was near its first delivery.
    fn check_repeat(&mut self, at: i64, id: MessageId, group: &str, offset: i64) {
        let progress = self.progress(group, id);
        let (first_at, first_offset) = *progress.first.get_or_insert((at, offset));
        let Some(message) = self.messages.get(&id).filter(|it| it.sends == 1) else { return };
        let (MessageKind::Delayed(ms) | MessageKind::Timer(ms)) = message.kind else { return };
        // The first delivery was between its time and the consumer's pull.
        let due = (message.first_sent + ms).min(first_at);
        let near = (due - 2 * SETTLE_TIME_MS).max(1)..first_at + SETTLE_TIME_MS;
        let is_near = |(_, disruption): &(String, i64)| near.contains(disruption);
        // A clock that is set back can make the timer rebuild its files (`wrong-clock.md`).
        let may_rebuild = matches!(message.kind, MessageKind::Timer(_))
            && self.clocks.iter().any(|(_, set, _)| (first_at..=at).contains(set));
        if offset != first_offset && !may_rebuild && !self.disruptions.iter().any(is_near) {
            self.found.push(Violation::StoredAgain { message: id });
        }
    }

    /// True if `other` still has what was safe at `at` and what `machine` lost in a power cut at
    /// `cut`. Both machines must have been without faults until `machine` had started again and had
    /// asked `other`.
    fn is_kept_by(&self, other: &str, (machine, cut): (&str, i64), at: i64) -> bool {
        let mut starts = self.starts.iter().filter(|(name, start)| name == machine && *start > cut);
        let Some(&(_, start)) = starts.next() else { return false };
        let until = start + promises::SLAVE_QUERY_TIMEOUT_MS;
        let is_well = |name: &str, from: i64| {
            let mut disruptions = self.disruptions.iter().filter(|(of, _)| of == name);
            !disruptions.any(|&(_, disruption)| disruption > from && disruption <= until)
        };
        is_well(other, at) && is_well(machine, start)
    }

    /// True if a later power cut, or an operator's action, may undo an event at `at`.
    fn may_be_lost(&self, at: i64, promises: &Guarantees) -> bool {
        let slave_has_all = promises.copies == AckedCopies::Pair { is_sync: true }
            && self.power_cuts.is_empty()
            && self.emptied.is_empty();
        let removes = |&(from, to, is_promotion): &(i64, i64, bool)| {
            (from..=to + RESPONSE_LATENCY_MS_MAX).contains(&at) && !(is_promotion && slave_has_all)
        };
        if self.removals.iter().any(removes) {
            return true;
        }
        let Some(window) = promises.lost_before_power_cut_ms else { return false };
        let takes = |&&(ref machine, ended, cut): &&(String, i64, i64)| {
            if let AckedCopies::Pair { is_sync } = promises.copies {
                let mut names = self.roles.iter().map(|(name, ..)| name);
                let other = names.find(|name| *name != machine).filter(|_| is_sync);
                // A slave flushes its log before it becomes master.
                let was_slave = self.masters_at(at).first().is_some_and(|name| name != machine);
                if was_slave
                    || other.is_some_and(|other| self.is_kept_by(other, (machine, cut), at))
                {
                    return false;
                }
            }
            // Nothing was flushed while flushing waited.
            let mut from = ended - window;
            for &(stalls, ends) in self.stalls.iter().rev() {
                if stalls < cut && ends > from {
                    from = from.min(stalls - window);
                }
            }
            from <= at && at <= cut + RESPONSE_LATENCY_MS_MAX
        };
        let machines: BTreeSet<_> =
            self.power_cuts.iter().filter(takes).map(|(machine, ..)| machine).collect();
        machines.len() >= if promises.copies == AckedCopies::Majority { 2 } else { 1 }
    }

    /// True if the broker must have the message and must show it to consumers.
    fn must_be_there(&self, message: &TrackedMessage, promises: &Guarantees) -> bool {
        let is_stored = match (message.acknowledged, message.seen) {
            (Some(at), _) if !self.may_be_lost(at, promises) => true,
            // A message that a consumer has seen is on the disk, even if its producer got no
            // answer.
            (_, Some(at)) => {
                promises.shows_only_durable
                    && self.removals.is_empty()
                    && !self.may_be_lost(at, promises)
            }
            _ => false,
        };
        let is_due = message.kind != MessageKind::Transaction || message.commits == Some(true);
        let deletion = self.deletions.get(&message.topic);
        let is_deleted = deletion
            .is_some_and(|deletion| deletion.ends.is_none_or(|ends| message.first_sent <= ends));
        is_stored && is_due && !is_deleted
    }

    /// All messages that groups must get and have not consumed.
    pub(crate) fn missing(&self, promises: &Guarantees) -> Vec<Violation> {
        let mut missing = Vec::new();
        for (&id, message) in &self.messages {
            for (name, group) in &self.groups {
                let progress = group.progress.get(&id);
                if progress.is_some_and(|progress| progress.consumed) || !group.wants(message) {
                    continue;
                }
                let sent_back = progress.and_then(|progress| progress.sent_back);
                let may_miss = sent_back.is_some_and(|at| self.may_be_lost(at, promises));
                // A time that was counted on a clock that was ahead may stay.
                let waits = matches!(message.kind, MessageKind::Delayed(_) | MessageKind::Timer(_));
                let sent = (message.first_sent, message.acknowledged.unwrap_or(i64::MAX));
                let counted = sent_back.map(|at| (at - 5000, at)).or(waits.then_some(sent));
                let is_late = counted.is_some_and(|(from, to)| self.clock_error_ms(from, to) > 0);
                let may_skip = self.has_unchecked_damage;
                if !may_miss && !is_late && !may_skip && self.must_be_there(message, promises) {
                    missing.push(Violation::Missing { message: id, group: name.clone() });
                }
            }
        }
        missing
    }

    /// All promises that were broken.
    pub(crate) fn finish(mut self, promises: &Guarantees) -> Vec<Violation> {
        let missing = self.missing(promises);
        self.found.extend(missing);
        for (change, acknowledged) in std::mem::take(&mut self.undone) {
            if !self.may_be_lost(acknowledged, promises) {
                self.found.push(Violation::Undone { change });
            }
        }
        for name in &promises.ordered_groups {
            if let Some(group) = self.groups.get(name) {
                let found = self.out_of_order(name, group);
                self.found.extend(found);
            }
        }
        if self.faults_end.is_some() && !self.served_since {
            self.found.push(Violation::NoService);
        }
        self.found
    }

    /// Checks that first deliveries have the order in which the messages were sent to a queue.
    fn out_of_order(&self, name: &str, group: &TrackedGroup) -> Vec<Violation> {
        // For each topic and queue, the message that was sent last.
        let mut latest: BTreeMap<(&str, i32), (i64, MessageId)> = BTreeMap::new();
        let mut found = Vec::new();
        for &id in &group.first {
            let message = &self.messages[&id];
            let (MessageKind::Plain, Some(acked), Some(&queue), 1) =
                (message.kind, message.acknowledged, message.queues.first(), message.sends)
            else {
                continue;
            };
            if !group.wants(message) {
                continue;
            }
            let latest = latest.entry((&message.topic, queue)).or_insert((0, id));
            if latest.0 > acked {
                let (first, second, group) = (id, latest.1, name.to_owned());
                found.push(Violation::OutOfOrder { first, second, group });
            }
            if message.first_sent >= latest.0 {
                *latest = (message.first_sent, id);
            }
        }
        found
    }
}
