//! Pop requests (200050).

mod attempt;

use std::sync::Arc;

use bytestring::ByteString;
use skua_protocol::body::{
    EXPRESSION_TAG, PopSettings, ReadAnswer, SUBSCRIBE_ALL, SubscriptionGroupConfig,
};
use skua_protocol::quota::{QuotaOwner, QuotaPermit};
use skua_protocol::request::{PopMessage, PopMessageResponse};
use skua_protocol::service::{Peer, ServiceOutcome};
use skua_protocol::{Command, Millis, names};
use smol_str::SmolStr;
use tokio::sync::oneshot::{self, Receiver};

use super::bounds::{READ_RETRY_DELAY_MS, high_watermark_of};
use super::context::{HandlerOutcome, HandlerResult, RequestContext, check_kept};
use super::fetching;
use super::pull::filter::{admit_filter, filter_of_tags, may_filter_by};
use crate::broker::Broker;
use crate::consumer_offsets::QueueRead;
use crate::error::{QueueUnavailable, RequestError};
use crate::filter::{MessageFilter, SubscriptionTooLong};
use crate::group_queue::GroupQueue;
use crate::long_poll::{MissCounter, PollOwner, SuspendedRequest, WakeReason};
use crate::pop::INVISIBLE_MS_MAX;
use crate::pop::polls::{ANY_QUEUE_ID, PollLimits, PopLongPolls, PopPollId};
use crate::pop::receipt::{retry_topic_v1, retry_topic_v2};
use crate::pop::record::CHECK_POINT_MESSAGES_MAX;
use crate::sql92::consumer_filters;
use crate::topic_table::Topic;
use crate::topic_table::attributes::PRIORITY_FACTOR_ATTRIBUTE;
use attempt::{PopAttempt, attempt};

pub(crate) use attempt::{first_offset, has_messages};

/// A request is refused if it is older than its poll time plus this.
const REQUEST_EXPIRY_GRACE_MS: i64 = 500;
/// A waiting pop is answered this long before its client gives up.
const POLL_TIMEOUT_MARGIN_MS: i64 = 50;
/// Pause before the next attempt when other pops use all queues.
pub(super) const BUSY_RETRY_DELAY_MS: i64 = 2;
/// Attempts between two pauses.
const ATTEMPTS_BEFORE_BACKOFF: u32 = 8;
/// Attempts of a pop that does not wait.
const BUSY_ATTEMPTS_MAX: u32 = 5;

/// A checked pop. It may wait for a long time, so it keeps no part of the request's frame.
struct PopRequest {
    holder: QuotaOwner,
    group: SmolStr,
    /// The percentage of the group's pops that read the highest priority first.
    priority_factor: i32,
    topic: Arc<Topic>,
    /// `None`: all queues.
    queue: Option<i32>,
    max_messages: usize,
    invisible_time: i64,
    init_mode: i32,
    ordered: bool,
    attempt_id: Option<ByteString>,
    filter: MessageFilter,
    _filter_permit: Option<QuotaPermit>,
    /// When to answer at the latest, on the monotonic clock; `None`: at once.
    deadline: Option<Millis>,
}

impl PopRequest {
    fn topic_name(&self) -> &str {
        &self.topic.config.topic_name
    }

    fn group_name(&self) -> &str {
        &self.group
    }

    fn group_queue(&self) -> GroupQueue<&str> {
        GroupQueue {
            topic: self.topic_name(),
            group: self.group_name(),
            queue: self.queue.unwrap_or(ANY_QUEUE_ID),
        }
    }
}

/// Java: moves the pop records from RocksDB to the log. Skua always keeps them in the log.
pub(crate) fn rollback(_: &RequestContext<'_>, _: Command) -> HandlerResult {
    Ok(Command::success())
}

pub(crate) fn pop(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let RequestContext { broker, peer, now, .. } = *call;
    let header: PopMessage = request.header()?;
    if let Err(error) = call.check_master() {
        return Ok(refuse(&error));
    }
    if broker.would_create_group(&header.consumer_group) {
        let (broker, peer) = (broker.clone(), peer.clone());
        return Ok(ServiceOutcome::Blocking(Box::new(move || {
            start(&broker, &peer, &header, now, true)
        })));
    }
    Ok(start(broker, peer, &header, now, false))
}

fn start(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    header: &PopMessage,
    now: Millis,
    may_block: bool,
) -> ServiceOutcome {
    let pop = match check(broker, peer, header, now) {
        Ok(pop) => pop,
        Err(error) => return refuse(&error),
    };
    let most = broker.settings().broker.max_messages_per_second_of_group;
    if let Err(exceeded) = broker.limits.may_get(pop.group_name(), most, now) {
        return refuse(&RequestError::PullRateLimited(exceeded));
    }
    // The invisible time must not include the wait for a thread.
    let now = if may_block { broker.clock.catch_up().max(now) } else { now };
    let attempt = attempt(broker, &pop, may_block, now);
    if attempt.is_final() || !attempt.needs_disk {
        return first_attempt(broker, peer, pop, attempt, now);
    }
    let (broker, peer) = (broker.clone(), peer.clone());
    ServiceOutcome::Blocking(Box::new(move || {
        let now = broker.clock.catch_up().max(now);
        let attempt = self::attempt(&broker, &pop, true, now);
        first_attempt(&broker, &peer, pop, attempt, now)
    }))
}

/// Java: refusals carry the header, too.
fn refuse(error: &RequestError) -> ServiceOutcome {
    ServiceOutcome::Reply(error.answer().with_header(&PopMessageResponse::default()))
}

/// Refuses a request for a new check point if its sender has its share of them.
pub(crate) fn check_room(
    broker: &Broker,
    holder: &QuotaOwner,
    group: &str,
) -> Result<(), RequestError> {
    if broker.pop.has_room(holder, group) {
        return Ok(());
    }
    let (pending, limit) = broker.pop.usage();
    Err(RequestError::TooManyCheckPoints { pending, limit })
}

/// Refuses a time after which nobody would see the message again.
pub(crate) fn check_invisible_time(ms: i64) -> Result<(), RequestError> {
    if ms > INVISIBLE_MS_MAX { Err(RequestError::InvisibleTime { ms }) } else { Ok(()) }
}

fn born_at(born_time: i64, now: Millis) -> Millis {
    if born_time == 0 { now } else { Millis(born_time) }
}

/// The latest time for the answer to a long poll, on the monotonic clock.
pub(super) fn poll_deadline(broker: &Broker, born_time: i64, poll_ms: i64, now: Millis) -> Millis {
    let end = broker.clock.monotonic(now).plus(poll_ms);
    end.plus(born_at(born_time, now).since(now).min(0)).plus(-POLL_TIMEOUT_MARGIN_MS)
}

/// Refuses a pop that comes too late, or to a broker that must not be read.
pub(super) fn check_broker(
    broker: &Broker,
    born_time: i64,
    poll_ms: i64,
    now: Millis,
) -> Result<(), RequestError> {
    if now.since(born_at(born_time, now)).saturating_sub(poll_ms) > REQUEST_EXPIRY_GRACE_MS {
        return Err(RequestError::PopTooLate { ip: broker.identity.ip.clone() });
    }
    if !broker.may_read() {
        return Err(RequestError::PopForbidden { ip: broker.identity.ip.clone(), what: "pop" });
    }
    Ok(())
}

/// The checks that pops, peeks and notifications share.
pub(crate) fn check_topic_and_group(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    GroupQueue { topic, group, queue }: GroupQueue<&str>,
    now: Millis,
) -> Result<(Arc<Topic>, Arc<SubscriptionGroupConfig>), RequestError> {
    let found = broker.consumed_topic(topic)?;
    if !found.config.is_readable() {
        return Err(RequestError::TopicNotPeekable(topic.to_owned()));
    }
    let queues = found.config.read_queue_nums.get();
    if queue >= queues {
        let (topic, peer) = (topic.to_owned(), peer.remote_addr());
        return Err(RequestError::PullQueue { queue, topic, queues, peer });
    }
    let config = broker
        .find_group(group, &**peer, now)?
        .ok_or_else(|| RequestError::NoGroupToPull(names::shown(group)))?;
    if !config.consume_enable {
        return Err(RequestError::GroupNotReadable(group.to_owned()));
    }
    Ok((found, config))
}

fn check(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    header: &PopMessage,
    now: Millis,
) -> Result<PopRequest, RequestError> {
    let settings = broker.settings();
    check_broker(broker, header.born_time, header.poll_time, now)?;
    if header.max_msg_nums > CHECK_POINT_MESSAGES_MAX as i32 {
        return Err(RequestError::PopTooMany { ip: broker.identity.ip.clone() });
    }
    if !settings.store.timer_wheel_enable {
        return Err(RequestError::PopWithoutTimer { ip: broker.identity.ip.clone() });
    }
    check_invisible_time(header.invisible_time)?;
    check_kept("attemptId", header.attempt_id.as_deref().unwrap_or_default())?;
    let key = GroupQueue {
        topic: &*header.topic,
        group: &*header.consumer_group,
        queue: header.queue_id,
    };
    let (topic, group) = check_topic_and_group(broker, peer, key, now)?;
    let queues = match header.queue_id {
        queue @ 0.. => queue..queue + 1,
        _ => 0..topic.config.read_queue_nums.get(),
    };
    let (of_group, of_topic) = (&header.consumer_group, &header.topic);
    broker.tables.offsets.make_room(of_group, of_topic, queues.clone(), || peer.holder())?;
    let filter = filter(broker, header)?;
    let wants = match header.exp.as_deref() {
        Some(expression) if !expression.is_empty() => {
            (header.exp_type.as_deref().unwrap_or(EXPRESSION_TAG), expression)
        }
        _ => (EXPRESSION_TAG, SUBSCRIBE_ALL),
    };
    broker.pulled_subscriptions.note((&header.consumer_group, &header.topic), wants, now);
    check_room(broker, &peer.holder(), &header.consumer_group)?;
    // A queue that stays behind has given this pop no message.
    let read = QueueRead::new(peer.id(), ReadAnswer::NoMessage, now);
    let asked = PopSettings {
        invisible_seconds: u32::try_from(header.invisible_time / 1000).unwrap_or(0),
        max_messages: u8::try_from(header.max_msg_nums).unwrap_or(0),
        ordered: header.order == Some(true),
    };
    broker.tables.offsets.note_pop_request(of_group, of_topic, queues, (read, asked));
    let deadline = poll_deadline(broker, header.born_time, header.poll_time, now);
    Ok(PopRequest {
        holder: peer.holder(),
        queue: (header.queue_id >= 0).then_some(header.queue_id),
        max_messages: usize::try_from(header.max_msg_nums).unwrap_or(0),
        invisible_time: header.invisible_time,
        init_mode: header.init_mode,
        ordered: header.order == Some(true),
        attempt_id: header.attempt_id.clone().filter(|_| header.order == Some(true)),
        _filter_permit: admit_filter(broker, &**peer, &filter)?,
        filter,
        deadline: (header.poll_time > 0 && header.max_msg_nums > 0 && !broker.is_stopping())
            .then_some(deadline),
        group: group.group_name.as_str().into(),
        priority_factor: (group.attributes.get(PRIORITY_FACTOR_ATTRIBUTE))
            .and_then(|percent| percent.parse().ok())
            .unwrap_or(100),
        topic,
    })
}

fn filter(broker: &Broker, header: &PopMessage) -> Result<MessageFilter, RequestError> {
    let Some(expression) = header.exp.as_deref().filter(|text| !text.is_empty()) else {
        return Ok(MessageFilter::All);
    };
    SubscriptionTooLong::check(expression)?;
    let kind = header.exp_type.as_deref().unwrap_or(EXPRESSION_TAG);
    if kind.is_empty() || kind == EXPRESSION_TAG {
        return filter_of_tags(expression);
    }
    // Java: pops are filtered without `enablePropertyFilter`, too. But a broker whose operator has
    // not allowed filters must not spend time on them.
    if may_filter_by(broker, kind).is_err() {
        return Err(RequestError::FilterOff(names::shown(kind)));
    }
    match consumer_filters::compile(kind, expression) {
        Ok(compiled) => Ok(MessageFilter::Sql(Arc::new(compiled), None)),
        Err(error) => {
            tracing::debug!(%error, expression, "a pop's filter does not parse");
            Err(RequestError::BadSubscription)
        }
    }
}

/// The retry topics that a pop of the group reads. The topic that is in use now comes first.
pub(crate) fn retry_topics(broker: &Broker, topic: &str, group: &str) -> Vec<Arc<Topic>> {
    let settings = broker.settings();
    let v1 = || retry_topic_v1(topic, group);
    let names = match settings.broker.enable_retry_topic_v2 {
        false => vec![v1()],
        true if settings.broker.retrieve_message_from_pop_retry_topic_v1 => {
            vec![retry_topic_v2(topic, group), v1()]
        }
        true => vec![retry_topic_v2(topic, group)],
    };
    names.iter().filter_map(|name| broker.tables.topics.get(name)).collect()
}

fn first_attempt(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    mut pop: PopRequest,
    attempt: PopAttempt,
    now: Millis,
) -> ServiceOutcome {
    let parked = match pop.deadline {
        _ if attempt.is_final() => return ServiceOutcome::Reply(attempt.answer()),
        _ if attempt.fetch.is_some() => None,
        None if attempt.busy => None,
        // Park before this function returns, so that the pop does not miss a message.
        Some(at) if at >= broker.clock.monotonic(now) => match park(broker, peer, &pop, 0) {
            None => return ServiceOutcome::Reply(attempt.full()),
            parked => parked,
        },
        _ => return ServiceOutcome::Reply(attempt.answer()),
    };
    super::waiting::drop_long_attributes(&mut pop.topic);
    ServiceOutcome::Later(Box::pin(wait(broker.clone(), peer.clone(), pop, attempt, parked)))
}

fn limits(broker: &Broker) -> PollLimits {
    let settings = broker.settings();
    PollLimits {
        all: usize::try_from(settings.broker.max_pop_polling_size).unwrap_or(usize::MAX),
        queue: usize::try_from(settings.broker.pop_polling_size).unwrap_or(usize::MAX),
    }
}

/// Parks a pop or notification in `polls`. Wakes it at once if `has_more` then returns true. `attempts`
/// is the number of times that it was woken before.
pub(crate) fn park_in(
    broker: &Broker,
    polls: &PopLongPolls,
    peer: &Arc<dyn Peer>,
    key: GroupQueue<&str>,
    (deadline, filter, attempts): (Millis, MessageFilter, u32),
    has_more: impl FnOnce() -> bool,
) -> Option<(PopPollId, Receiver<WakeReason>)> {
    let (sender, woken) = oneshot::channel();
    let waiter = SuspendedRequest { filter, sender, misses: MissCounter::after(attempts) };
    let ticket = polls.park(key, PollOwner::of(&**peer), deadline, waiter, limits(broker))?;
    // A message may have arrived since the last attempt, or the broker may have begun to stop.
    if (broker.is_stopping() || has_more())
        && let Some(waiter) = polls.take(ticket)
    {
        waiter.wake(if broker.is_stopping() { WakeReason::Shutdown } else { WakeReason::Arrival });
    }
    broker.clock.wake_for_timeout(deadline);
    Some((ticket, woken))
}

/// Returns `None` if the limit of waiting pops is reached.
fn park(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    pop: &PopRequest,
    attempts: u32,
) -> Option<(PopPollId, Receiver<WakeReason>)> {
    let deadline = pop.deadline.unwrap_or_default();
    let wanted = (deadline, pop.filter.clone(), attempts);
    let ordered = pop.ordered.then_some(&pop.attempt_id);
    let has_more = || {
        broker.pop.is_recovered()
            && has_messages(broker, pop.group_queue(), ordered, high_watermark_of)
    };
    park_in(broker, &broker.waiting.pops, peer, pop.group_queue(), wanted, has_more)
}

/// A waiting pop. If its client gives up after the pop was woken, another pop is woken for the
/// message.
struct SuspendedPopGuard<'a> {
    broker: &'a Broker,
    pop: &'a PopRequest,
    ticket: PopPollId,
    is_over: bool,
}

impl Drop for SuspendedPopGuard<'_> {
    fn drop(&mut self) {
        let polls = &self.broker.waiting.pops;
        if !self.is_over && polls.take(self.ticket).is_none() {
            polls.more(self.pop.group_queue());
        }
    }
}

/// Tries again whenever the pop is woken, until there is a message or the time is over.
async fn wait(
    broker: Arc<Broker>,
    peer: Arc<dyn Peer>,
    pop: PopRequest,
    first: PopAttempt,
    parked: Option<(PopPollId, Receiver<WakeReason>)>,
) -> Command {
    let (mut last, mut parked, mut tries) = (first, parked, 0);
    loop {
        let mut pins = None;
        let is_unreadable = last.unavailable == Some(QueueUnavailable::Unreadable);
        let why = match (last.fetch.take(), parked.take()) {
            (Some(fetch), _) => match fetching::for_poll(&broker, fetch, pop.deadline).await {
                Ok(fetched) => {
                    pins = Some(fetched);
                    WakeReason::Arrival
                }
                Err(error) => return error.answer().with_header(&PopMessageResponse::default()),
            },
            // There may be a message that this pop cannot have. Pause from time to time, so that it
            // does not try without end.
            (None, Some((ticket, woken)))
                if !last.busy
                    && !is_unreadable
                    && tries % ATTEMPTS_BEFORE_BACKOFF != ATTEMPTS_BEFORE_BACKOFF - 1 =>
            {
                let mut parking =
                    SuspendedPopGuard { broker: &broker, pop: &pop, ticket, is_over: false };
                let why = woken.await.unwrap_or(WakeReason::Closed);
                parking.is_over = true;
                why
            }
            (None, parked) => {
                let now = broker.clock.monotonic(broker.clock.now());
                let left_ms = pop.deadline.filter(|_| is_unreadable).map_or(0, |at| at.since(now));
                broker.clock.sleep(left_ms.clamp(BUSY_RETRY_DELAY_MS, READ_RETRY_DELAY_MS)).await;
                if let Some((ticket, _)) = parked {
                    // Remove the pop, because it must not use up a wake-up that another pop waits
                    // for.
                    drop(broker.waiting.pops.take(ticket));
                }
                WakeReason::Arrival
            }
        };
        // A former master takes no message. The client's next pop finds the new master.
        let in_flight = broker.role.begin_request();
        if in_flight.is_none()
            || why == WakeReason::Closed
            || broker.tables.topics.is_unreadable(pop.topic_name())
            || !broker.tables.groups.contains(pop.group_name())
        {
            return last.answer();
        }
        let now = broker.clock.now();
        // The message that woke the pop is new, so it is still in memory.
        last = attempt(&broker, &pop, true, now);
        drop((pins, in_flight));
        tries += 1;
        if last.is_final() {
            return last.answer();
        }
        if why == WakeReason::Evicted {
            return last.full();
        }
        let over = match pop.deadline {
            Some(deadline) => {
                matches!(why, WakeReason::Timeout | WakeReason::Shutdown)
                    || deadline <= broker.clock.monotonic(now)
            }
            None => tries >= BUSY_ATTEMPTS_MAX,
        };
        if over {
            return last.answer();
        }
        if pop.deadline.is_some() && last.fetch.is_none() {
            parked = park(&broker, &peer, &pop, tries);
            if parked.is_none() {
                return last.full();
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
