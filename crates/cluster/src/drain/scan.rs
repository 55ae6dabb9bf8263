//! Reads the messages of a broker's own topics where its counters are not enough.
//!
//! The count of a timer subtracts each recall, also a repeated one, so it can be 0 while a message waits.
//! The count of a timer in RocksDB never falls, and transactions in RocksDB have none.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::ResponseCode;
use skua_protocol::body::{EXPRESSION_TAG, PERM_READ, SUBSCRIBE_ALL, TopicOffset};
use skua_protocol::names::{self, ROCKSDB_HALF_TOPIC, ROCKSDB_OP_HALF_TOPIC, TIMER_TOPIC};
use skua_protocol::properties::{REAL_TOPIC, TIMER_DEL_UNIQKEY, TIMER_OUT_MS};
use skua_protocol::record::Message;
use skua_protocol::request::{
    GetTimerCheckPoint, PULL_SUBSCRIPTION, PullMessage, PullMessageResponse,
};
use skua_protocol::{Command, Millis};

use super::readers;
use super::wait::{BlockerKind, DrainBlocker};
use crate::client::ClusterClient;
use crate::failure::{AdminError, ServerRole};
use crate::model::{BrokerMetadata, BrokerState};
use crate::table::counted;

/// Maximum number of pulls from one topic in one reading, so that the drain goes on showing its progress.
const PULLS_PER_SCAN_MAX: usize = 1000;
/// A timer with a wheel counts its messages, so only this many of the newest are read.
const SCANNED_TIMERS_MAX: i64 = 100_000;
/// RocketMQ does not tell how far its timer in RocksDB is, so it gets this time for a due message.
const ROCKSDB_TIMER_GRACE_MS: i64 = 10_000;
/// This many due timer messages are remembered, because some of them may turn out to be recalled.
const DUE_TIMERS_MAX: usize = 1000;

/// A position in the only queue of a topic.
#[derive(Default)]
struct QueueCursor {
    next: Option<i64>,
    starts_at_end: bool,
}

impl QueueCursor {
    fn from_end() -> Self {
        Self { next: None, starts_at_end: true }
    }

    /// Visits some of the new messages of `queue`. Returns the number of those that are left.
    async fn read(
        &mut self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
        (topic, queue): (&str, &TopicOffset),
        mut visit: impl FnMut(&Message),
    ) -> Result<i64, AdminError> {
        let next = self.next.get_or_insert(if self.starts_at_end { queue.max_offset } else { 0 });
        *next = queue.min_offset.max(*next);
        let is_readable = broker.state.permission() & PERM_READ != 0;
        for _ in 0..PULLS_PER_SCAN_MAX {
            if *next >= queue.max_offset || !is_readable {
                break;
            }
            let request = Command::request(&PullMessage {
                consumer_group: skua_protocol::names::TOOLS_GROUP.into(),
                topic: topic.into(),
                queue_offset: *next,
                max_msg_nums: 256,
                sys_flag: PULL_SUBSCRIPTION,
                subscription: Some(SUBSCRIBE_ALL.into()),
                expression_type: Some(EXPRESSION_TAG.into()),
                ..PullMessage::default()
            });
            let answer = servers.call(&broker.addr, request).await?;
            if answer.command.code == ResponseCode::ServiceNotAvailable as i32 {
                skua_coverage::mark!("held messages count as not scanned yet");
                break;
            }
            let Ok(header) = answer.header::<PullMessageResponse>() else {
                return Err(answer.refusal(ServerRole::Broker));
            };
            if answer.command.code == ResponseCode::Success as i32 {
                answer.messages()?.iter().for_each(&mut visit);
            }
            if header.next_begin_offset <= *next {
                break;
            }
            *next = header.next_begin_offset;
        }
        Ok((queue.max_offset - *next).max(0))
    }
}

async fn only_queue(
    servers: &ClusterClient,
    broker: &BrokerMetadata,
    topic: &str,
) -> Result<TopicOffset, AdminError> {
    Ok(readers::queues(servers, &broker.addr, topic, [0]).await?.remove(&0).unwrap_or_default())
}

/// The progress of a timer.
pub(crate) struct TimerState {
    /// The messages that were due before this time are delivered.
    delivered_until: Millis,
    /// The offset in the timer's topic after the last message that `waiting` covers.
    counted_until: i64,
    waiting: i64,
}

impl TimerState {
    /// `None` for a broker without a timer.
    pub(crate) async fn read(
        servers: &ClusterClient,
        broker: &BrokerMetadata,
    ) -> Result<Option<Self>, AdminError> {
        if !broker.state.is_skua() && !broker.state.is_on("timerWheelEnable") {
            return Ok(None);
        }
        let addr = &*broker.addr;
        let unknown = |what| AdminError::other(format!("{addr} does not tell {what}"));
        // The checkpoint has the time of the next slot, a position in a file, and the queue offset.
        let checkpoint = servers.broker(addr, &GetTimerCheckPoint {}).await?.command.body;
        let number = |at: usize| Some(i64::from_be_bytes(*checkpoint.get(at..)?.first_chunk()?));
        let (read_time, offset) =
            number(0).zip(number(16)).ok_or_else(|| unknown("the progress of its timer"))?;
        let told = BrokerState::of(servers.runtime(addr).await?);
        // A negative count shows more recalls than messages, and may hide a message.
        let waiting = told
            .status
            .timers_waiting
            .ok_or_else(|| unknown("the number of its timers"))?
            .saturating_abs();
        let mut state = Self { delivered_until: Millis(read_time), counted_until: offset, waiting };
        if broker.state.is_on("timerRocksDBEnable") {
            let now = told.wall_clock().ok_or_else(|| unknown("its time"))?;
            state.delivered_until =
                state.delivered_until.min(Millis(now).plus(-ROCKSDB_TIMER_GRACE_MS));
            state.counted_until = i64::MAX;
        }
        Ok(Some(state))
    }
}

#[derive(Default)]
pub(crate) struct TimerScan {
    cursor: QueueCursor,
    /// The topics of the messages that wait, and of the last due ones, by time and id.
    messages: BTreeMap<(Millis, String), String>,
}

impl TimerScan {
    pub(crate) fn from_end() -> Self {
        Self { cursor: QueueCursor::from_end(), ..Self::default() }
    }

    /// A timer in RocksDB delivers in the order of time. So it is up to date if the topic of the last due
    /// message has got a message since then.
    async fn is_late(
        &self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
        until: &(Millis, String),
    ) -> Result<bool, AdminError> {
        let Some(((due, _), topic)) = self.messages.range(..until).next_back() else {
            return Ok(false);
        };
        let queues = readers::queues(servers, &broker.addr, topic, []).await?;
        let precision =
            broker.state.config.get("timerPrecisionMs").and_then(|ms| ms.parse::<i64>().ok());
        let earliest = due.plus(-precision.unwrap_or(1000));
        let stored = queues.values().map(|queue| Millis(queue.last_update_timestamp)).max();
        Ok(stored.is_some_and(|stored| stored < earliest))
    }

    pub(crate) async fn read(
        &mut self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
        state: &TimerState,
    ) -> Result<Vec<DrainBlocker>, AdminError> {
        let mut queue = only_queue(servers, broker, TIMER_TOPIC).await?;
        let has_rocksdb = broker.state.is_on("timerRocksDBEnable");
        if !has_rocksdb {
            queue.min_offset = queue.min_offset.max(queue.max_offset - SCANNED_TIMERS_MAX);
        }
        let messages = &mut self.messages;
        let visit = |message: &Message| {
            let due = message.property(TIMER_OUT_MS).and_then(|due| due.parse().ok());
            let Some(due) = due.map(Millis) else { return };
            if let Some(key) = message.property(TIMER_DEL_UNIQKEY) {
                // The key is the id of the recalled message, or `TOPIC+ID`.
                messages.remove(&(due, key.rsplit('+').next().unwrap_or(key).to_owned()));
            } else {
                let id = message.unique_id().unwrap_or_default().to_owned();
                messages.insert((due, id), message.property(REAL_TOPIC).unwrap_or_default().into());
            }
        };
        let unread = self.cursor.read(servers, broker, (TIMER_TOPIC, &queue), visit).await?;
        let until = (state.delivered_until, String::new());
        if let Some((first, _)) = self.messages.range(..&until).nth_back(DUE_TIMERS_MAX) {
            self.messages = self.messages.split_off(&first.clone());
        }

        // RocketMQ also keeps the entries of pops in its timer.
        let revive_topic = names::revive_topic(&broker.cluster);
        let of = |is_pop: bool| {
            let all = self.messages.range(&until..).filter(|it| (*it.1 == revive_topic) == is_pop);
            all.fold((0_i64, None), |(count, _), ((due, _), _)| (count + 1, Some(due.0)))
        };
        let ((pops, last_pop), (timers, last_due)) = (of(true), of(false));
        let (timers, mut waits) = (timers.max(state.waiting - pops), Vec::new());
        if has_rocksdb && self.is_late(servers, broker, &until).await? {
            let wait = DrainBlocker::new(
                BlockerKind::Timers,
                "the timer has not delivered its last due message",
            );
            waits.push(DrainBlocker { needs_action: true, ..wait });
        }
        if timers > 0 {
            let text = counted(timers, "timer message");
            waits.push(DrainBlocker {
                last_due,
                ..DrainBlocker::counted(BlockerKind::Timers, timers, text)
            });
        }
        if pops > 0 {
            let text = "the invisible time of popped messages";
            waits.push(DrainBlocker {
                last_due: last_pop,
                ..DrainBlocker::new(BlockerKind::Pops, text)
            });
        }
        if unread > 0 {
            let text = format!("the drain still has to read {}", counted(unread, "timer message"));
            waits.push(DrainBlocker::new(BlockerKind::Timers, text));
        }
        if queue.max_offset > state.counted_until.max(queue.min_offset) {
            waits.push(DrainBlocker::new(
                BlockerKind::Unknown,
                "the timer has not counted its newest messages",
            ));
        }
        Ok(waits)
    }
}

/// The transactions of `transRocksDBEnable`. Each op message names the position of its half message.
#[derive(Default)]
pub(crate) struct RocksDbTransactions {
    halves: QueueCursor,
    ops: QueueCursor,
    open: BTreeSet<i64>,
    /// The position of the last half message that was read.
    last_half: Option<i64>,
    /// Ended transactions whose half messages are not read yet.
    ended: BTreeSet<i64>,
}

impl RocksDbTransactions {
    pub(crate) fn from_end() -> Self {
        Self { halves: QueueCursor::from_end(), ops: QueueCursor::from_end(), ..Self::default() }
    }

    /// Reads the op messages. They are the progress of the half messages.
    pub(crate) async fn read_ends(
        &mut self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
    ) -> Result<(), AdminError> {
        if !broker.state.is_on("transRocksDBEnable") {
            return Ok(());
        }
        let Self { ops, open, last_half, ended, .. } = self;
        let queue = only_queue(servers, broker, ROCKSDB_OP_HALF_TOPIC).await?;
        let end = |op: &Message| {
            let Some(half) = op.property("TRANS_OFFSET").and_then(|at| at.parse().ok()) else {
                return;
            };
            if !open.remove(&half) && Some(half) > *last_half {
                ended.insert(half);
            }
        };
        ops.read(servers, broker, (ROCKSDB_OP_HALF_TOPIC, &queue), end).await?;
        Ok(())
    }

    /// Reads the half messages, after [`read_ends`](Self::read_ends).
    pub(crate) async fn read_open(
        &mut self,
        servers: &ClusterClient,
        broker: &BrokerMetadata,
    ) -> Result<Option<DrainBlocker>, AdminError> {
        if !broker.state.is_on("transRocksDBEnable") {
            return Ok(None);
        }
        let Self { halves, open, last_half, ended, .. } = self;
        let queue = only_queue(servers, broker, ROCKSDB_HALF_TOPIC).await?;
        let begin = |half: &Message| {
            *last_half = Some(half.physical_offset);
            if !ended.remove(&half.physical_offset) {
                open.insert(half.physical_offset);
            }
        };
        let unread = halves.read(servers, broker, (ROCKSDB_HALF_TOPIC, &queue), begin).await?;
        let count = open.len() as i64;
        if count > 0 {
            let text = format!("{} in RocksDB, open or given up", counted(count, "transaction"));
            return Ok(Some(DrainBlocker::counted(BlockerKind::Transactions, count, text)));
        }
        let text = format!("the drain still has to read {}", counted(unread, "transaction"));
        Ok((unread > 0).then(|| DrainBlocker::new(BlockerKind::Transactions, text)))
    }
}
