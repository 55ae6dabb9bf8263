//! The work that a dead master has left in its slave's log. The log does not grow meanwhile.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use skua_protocol::names::{SCHEDULE_TOPIC, TIMER_TOPIC, normal_topic};
use skua_protocol::properties::{REAL_TOPIC, TIMER_DEL_UNIQKEY, TIMER_OUT_MS, UNIQ_KEY};
use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::UncheckedRecord;

use super::ActingMaster;
use super::escape::{DueMessage, EscapeKind, EscapingMessage};
use crate::broker::transactions::{self, EndTransactionResult, HalfMessage, TransactionOutcome};
use crate::clock::is_due;
use crate::delay;
use crate::escaped::{ESCAPED_MESSAGES_MAX, EscapeKey};
use crate::pop::revive::ReviveQueueState;
use crate::transaction::TransactionError;
use crate::transaction::half_queue::HalfMessageHash;

/// Messages of one kind that one call looks at, so that requests get their turn.
const SCANNED_MESSAGES_MAX: usize = 4096;
/// Maximum number of messages, and about the most bytes, that are on their way together.
const IN_FLIGHT_MESSAGES_MAX: usize = 128;
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// Pause for a topic after no master took its messages.
const RETRY_DELAY_MS: i64 = 1000;
/// A message that was due this long before the master's last record is left to the master. The master
/// has most likely delivered it, and this slave lacks the progress because it was still being filled.
const OVERDUE_THRESHOLD_MS: i64 = 60_000;

/// The due messages of one topic.
#[derive(Default)]
struct TopicBacklog {
    items: VecDeque<DueMessage>,
    next_turn: Millis,
}

#[derive(Default)]
pub(super) struct EscapeBacklog {
    pub log_end: PhysicalOffset,
    /// The popped messages that were not acknowledged.
    pub popped: HashSet<EscapeKey>,
    revivals: Vec<ReviveQueueState>,
    /// The next queue offset of each delay level.
    levels: Vec<(QueueId, i64)>,
    /// The next slot of the wheel, and the next timer message that is not in the wheel; `None`
    /// if timers are left to the master.
    timer_slot: i64,
    timer_next: Option<u64>,
    /// Timer messages by the time of their slot.
    timers: BTreeSet<(i64, PhysicalOffset)>,
    /// Delete requests for timer messages: the time of the slot, and `topic+id`.
    recalled: HashSet<(i64, String)>,
    /// The records of open transactions.
    halves: HashMap<HalfMessageHash, PhysicalOffset>,
    has_all_halves: bool,
    next_check: Millis,
    due: BTreeMap<String, TopicBacklog>,
}

impl EscapeBacklog {
    pub(crate) fn read(acting: &ActingMaster<'_>, now: Millis) -> Self {
        let levels = acting.delay.progress(acting.store).into_iter();
        let mut backlog = Self {
            log_end: acting.store.appended(),
            revivals: acting.pops.read_revivals(),
            levels: levels.map(|(level, next, _)| (QueueId(level as u32 - 1), next)).collect(),
            timer_next: acting.store.timer_queue_offset(),
            ..Self::default()
        };
        for due in backlog.revivals.iter().flat_map(|all| all.due(Millis(i64::MAX), usize::MAX)) {
            backlog.popped.extend(due.offsets.iter().map(|&offset| due.key(offset)));
        }
        let read = transactions::for_each_open(&acting.transactions, now, |half| {
            let identity = half.identity();
            if acting.escaped.has(|| EscapeKey::committed(identity)) {
                backlog.push_waiting(
                    &half.record(),
                    EscapeKey::ended(identity),
                    EscapeKind::Committed,
                );
            } else if !acting.escaped.has(|| EscapeKey::ended(identity)) {
                backlog.halves.insert(identity, physical_offset(&half.record()));
            }
        });
        if let Err(error) = &read {
            skua_coverage::error!(%error, "open transactions wait for the master");
        }
        Self { has_all_halves: read.is_ok(), ..backlog }
    }

    /// Asks about open transactions in every interval. Only the master gives a transaction up.
    pub(crate) fn check_transactions(&mut self, acting: &ActingMaster<'_>, now: Millis) {
        let interval_ms = acting.settings.load().broker.transaction_check_interval;
        if !is_due(self.next_check, interval_ms, now) {
            return;
        }
        self.next_check = now.plus(interval_ms);
        for at in self.halves.values() {
            if let Some(half) = record_at(acting, *at).and_then(HalfMessage::of) {
                transactions::check_in_place(&acting.transactions, &half, now);
            }
        }
    }

    /// Returns `None` if this slave cannot know whether the transaction is open.
    pub(crate) fn end(
        &mut self,
        acting: &ActingMaster<'_>,
        half: &HalfMessage,
        decision: TransactionOutcome,
    ) -> Option<EndTransactionResult> {
        let identity = half.identity();
        if self.halves.remove(&identity).is_none() {
            return self.has_all_halves.then_some(EndTransactionResult::AlreadyEnded);
        }
        if decision == TransactionOutcome::Commit {
            acting.escaped.add(EscapeKey::committed(identity), self.log_end);
            self.push_waiting(&half.record(), EscapeKey::ended(identity), EscapeKind::Committed);
        } else {
            acting.escaped.add(EscapeKey::ended(identity), self.log_end);
        }
        Some(EndTransactionResult::Ended)
    }

    /// The next messages to send. The topic that has waited longest for its turn comes first.
    pub(crate) fn take_due(
        &mut self,
        acting: &ActingMaster<'_>,
        now: Millis,
    ) -> Result<Vec<EscapingMessage>, TransactionError> {
        self.due.retain(|_, line| !line.items.is_empty());
        if self.due.values().map(|line| line.items.len()).sum::<usize>() < ESCAPED_MESSAGES_MAX {
            let oldest = acting.store.dispatched_time().plus(-OVERDUE_THRESHOLD_MS).0;
            self.find_delayed(acting, oldest, now)?;
            // A record that cannot be read may be a delete request.
            if self.timer_next.is_some()
                && let Err(error) = self.find_timers(acting, oldest, now)
            {
                skua_coverage::error!(%error, "further timer messages wait for the master");
                self.timer_next = None;
            }
            self.find_popped(acting, now);
        }
        let mut lines: Vec<_> = self.due.iter_mut().collect();
        lines.sort_by_key(|(_, line)| line.next_turn);
        let (mut taken, mut len) = (Vec::new(), 0);
        lines.retain(|(_, line)| is_due(line.next_turn, RETRY_DELAY_MS, now));
        for (topic, line) in lines {
            while taken.len() < IN_FLIGHT_MESSAGES_MAX
                && len < IN_FLIGHT_BYTES_MAX
                && let Some(item) = line.items.pop_front()
            {
                line.next_turn = now;
                if !acting.escaped.has(|| item.key)
                    && let Some(bytes) = record_at(acting, item.at)
                {
                    len += bytes.len();
                    taken.extend(EscapingMessage::new(acting, topic, item, &bytes));
                }
            }
        }
        Ok(taken)
    }

    /// Puts back the messages that no master accepted. They come last, so that a message which
    /// every master refuses does not hold up its topic.
    pub(crate) fn put_back(&mut self, sent: Vec<EscapingMessage>, now: Millis) {
        for EscapingMessage { topic, mut item, failure, .. } in sent {
            let Some(cause) = failure else { continue };
            item.failures += 1;
            let next_turn = now.plus(RETRY_DELAY_MS);
            let line = self.due.entry(topic.clone()).or_default();
            if line.next_turn < next_turn && item.failures.is_power_of_two() {
                skua_coverage::warn!(
                    topic,
                    cause,
                    "due messages wait, because no other master took them"
                );
            }
            line.next_turn = next_turn;
            line.items.push_back(item);
        }
    }

    fn push(&mut self, topic: &str, record: &Record<'_>, key: EscapeKey, kind: EscapeKind) {
        let item = DueMessage { key, at: physical_offset(record), kind, failures: 0 };
        self.due.entry(topic.to_owned()).or_default().items.push_back(item);
    }

    fn push_waiting(&mut self, record: &Record<'_>, key: EscapeKey, kind: EscapeKind) {
        if let Some(topic) = record.properties().get(REAL_TOPIC) {
            self.push(topic, record, key, kind);
        }
    }

    fn find_delayed(
        &mut self,
        acting: &ActingMaster<'_>,
        oldest: i64,
        now: Millis,
    ) -> Result<(), TransactionError> {
        let mut due = Vec::new();
        for (queue, next) in &mut self.levels {
            let end = acting.store.max_offset(SCHEDULE_TOPIC, *queue).map_or(0, |end| end.0 as i64);
            let end = end.min(next.saturating_add(SCANNED_MESSAGES_MAX as i64));
            while *next < end {
                let waiting = delay::waiting(acting.store, *queue, next).unwrap_or_default();
                let count = waiting.iter().take_while(|entry| entry.deliver_at <= now.0).count();
                let Some(last) = waiting[..count].last() else { break };
                *next = last.queue_offset + 1;
                let recent = waiting[..count].iter().filter(|entry| entry.deliver_at >= oldest);
                due.extend(recent.map(|entry| entry.physical_offset));
            }
        }
        for at in due {
            let Some(bytes) = record_at(acting, at) else { continue };
            let record = Record::parse(&bytes)?;
            self.push_waiting(&record, EscapeKey::delivered(&record), EscapeKind::Due);
        }
        Ok(())
    }

    fn find_timers(
        &mut self,
        acting: &ActingMaster<'_>,
        oldest: i64,
        now: Millis,
    ) -> Result<(), TransactionError> {
        // A message is delivered only after all delete requests for its slot were read.
        if !self.read_timers(acting, oldest, now)? {
            return Ok(());
        }
        let over = now.0 - acting.store.timer_precision_ms();
        for _ in 0..SCANNED_MESSAGES_MAX {
            let Some(&(slot, at)) = self.timers.first().filter(|(slot, _)| *slot <= over) else {
                break;
            };
            self.timers.pop_first();
            let Some(bytes) = record_at(acting, at) else { continue };
            let record = Record::parse(&bytes)?;
            let names = record.properties().get_each([REAL_TOPIC, UNIQ_KEY]);
            let [topic, id] = names.map(Option::unwrap_or_default);
            if !self.recalled.contains(&(slot, format!("{topic}+{id}"))) {
                self.push_waiting(&record, EscapeKey::delivered(&record), EscapeKind::Due);
            }
        }
        Ok(())
    }

    /// Reads the timer messages that are not in the wheel, and the slots that are over. Returns
    /// false if there are more.
    fn read_timers(
        &mut self,
        acting: &ActingMaster<'_>,
        oldest: i64,
        now: Millis,
    ) -> Result<bool, TransactionError> {
        let store = acting.store;
        let first = store.min_offset(TIMER_TOPIC, QueueId(0)).map_or(0, |first| first.0);
        let end = store.max_offset(TIMER_TOPIC, QueueId(0)).map_or(0, |end| end.0);
        let mut scanned = 0;
        while scanned < SCANNED_MESSAGES_MAX {
            scanned += 1;
            if let Some(next) = self.timer_next.map(|next| next.max(first)).filter(|at| *at < end) {
                if let Some(at) = store.physical_offset(TIMER_TOPIC, QueueId(0), QueueOffset(next))
                {
                    self.note_timer(acting, at, oldest)?;
                }
                self.timer_next = Some(next + 1);
            } else if let Some((slot, records)) = store.due_timer_slot(self.timer_slot, now)? {
                scanned += records.len();
                records.into_iter().try_for_each(|at| self.note_timer(acting, at, oldest))?;
                self.timer_slot = slot + 1;
            } else {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn note_timer(
        &mut self,
        acting: &ActingMaster<'_>,
        at: PhysicalOffset,
        oldest: i64,
    ) -> Result<(), TransactionError> {
        let Some(found) = acting.store.record_at(at, None)? else { return Ok(()) };
        let bytes = found.for_broker();
        let record = Record::parse(&bytes)?;
        let [slot, topic, deleted] =
            record.properties().get_each([TIMER_OUT_MS, REAL_TOPIC, TIMER_DEL_UNIQKEY]);
        let slot = slot.and_then(|slot| slot.parse::<i64>().ok()).filter(|slot| *slot >= oldest);
        let (TIMER_TOPIC, Some(slot), Some(topic)) = (record.topic(), slot, topic) else {
            return Ok(());
        };
        if let Some(id) = deleted {
            let id = id.strip_prefix(&format!("{topic}+")).unwrap_or(id);
            self.recalled.insert((slot, format!("{topic}+{id}")));
        } else if self.timers.len() < ESCAPED_MESSAGES_MAX {
            self.timers.insert((slot, at));
        }
        Ok(())
    }

    fn find_popped(&mut self, acting: &ActingMaster<'_>, now: Millis) {
        for queue in 0..self.revivals.len() {
            for due in
                self.revivals[queue].due(now, IN_FLIGHT_MESSAGES_MAX).into_iter().map(Arc::new)
            {
                self.revivals[queue].drop_check_point(due.revive_offset);
                for &offset in &due.offsets {
                    if acting.tables.groups.contains(&due.name.group)
                        && let Ok(bytes) = acting.pops.popped_record(&due, offset)
                        && let Ok(record) = Record::parse(&bytes)
                    {
                        let topic = normal_topic(&due.name.topic, &due.name.group);
                        self.push(topic, &record, due.key(offset), EscapeKind::Popped(due.clone()));
                    }
                }
            }
        }
    }
}

fn physical_offset(record: &Record<'_>) -> PhysicalOffset {
    PhysicalOffset(record.physical_offset().max(0) as u64)
}

/// Returns `None` if the record has expired or cannot be read. Its message is left to the master.
fn record_at(acting: &ActingMaster<'_>, at: PhysicalOffset) -> Option<Bytes> {
    let found = acting.store.record_at(at, None);
    let found =
        found.inspect_err(|error| skua_coverage::warn!(%error, "a message waits for the master"));
    found.ok()?.map(UncheckedRecord::for_broker)
}
