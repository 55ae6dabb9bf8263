//! Pull requests: 11 and 361.

pub(crate) mod filter;

use std::sync::Arc;

use skua_config::Settings;
use skua_protocol::body::{ConsumeType, EXPRESSION_TAG, MessageModel, ReadAnswer};
use skua_protocol::names::{self, MASTER_ID};
use skua_protocol::properties::Properties;
use skua_protocol::quota::QuotaPermit;
use skua_protocol::record::Record;
use skua_protocol::request::{
    PULL_COMMIT_OFFSET, PULL_SUBSCRIPTION, PULL_SUSPEND, PullMessage, PullMessageResponse,
};
use skua_protocol::service::{ConnectionId, Peer, ServiceOutcome};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, QueueId, RequestCode, ResponseCode};
use skua_store::{ConsumeQueueEntry, ExtraFilters, ReadLimits, ReadResult, ReadStatus, is_lmq};
use skua_tiered::PendingRead;
use tokio::sync::oneshot;

use super::bounds::{
    READ_RETRY_DELAY_MS, check_read, end_of, first_paused, high_watermark_of, min_of,
};
use super::context::RequestContext;
use super::retries::RetryUser;
use super::waiting::{PullGroup, drop_long_attributes};
use super::{fetching, forward};
use crate::broker::Broker;
use crate::broker::messages::MessageReader;
use crate::broker::metadata_log::COMMIT_TIMEOUT_MS;
use crate::client::sender;
use crate::consumer_offsets::{PullOffsets, QueueRead};
use crate::error::{QueueUnavailable, RequestError};
use crate::filter::{MessageFilter, SubscriptionTooLong};
use crate::group_queue::GroupQueue;
use crate::held::HoldReason;
use crate::long_poll::{PollOwner, PullPosition, SuspendedRequest, WakeReason};
use crate::replication::Wait;
use crate::runtime::ScheduledTaskKind;
use crate::stats::Traffic;
use crate::topic_table::Topic;
use filter::{admit_filter, filter_of_group, filter_of_request};

/// A checked pull. It may wait for a long time, so it keeps no part of the request's frame.
struct PullRequest {
    group: PullGroup,
    topic: Arc<Topic>,
    queue: QueueId,
    from: i64,
    max_messages: u32,
    connection: ConnectionId,
    /// When the request arrived.
    began: Millis,
    /// The offset to commit with the first attempt.
    commit: Option<i64>,
    /// How long to wait for a message; `None`: answer at once.
    suspend_ms: Option<i64>,
    retry_user: Option<Box<RetryUser>>,
    filter: MessageFilter,
    /// Counts the memory of the group's filter, also if a heartbeat replaces it while this pull waits.
    filter_permit: Option<Arc<QuotaPermit>>,
}

impl PullRequest {
    fn group_queue(&self) -> GroupQueue<&str, QueueId> {
        GroupQueue {
            topic: &self.topic.config.topic_name,
            group: &self.group.group_name,
            queue: self.queue,
        }
    }

    fn needs_records(&self) -> bool {
        self.filter.needs_records() || self.retry_user.is_some()
    }
}

pub(crate) fn pull(call: &RequestContext<'_>, request: Command) -> ServiceOutcome {
    let RequestContext { broker, peer, now, code, .. } = *call;
    let header: PullMessage = match request.header() {
        Ok(header) => header,
        Err(error) => return refuse(&RequestError::from(error)),
    };
    if leaves_way_back_to_master(broker, &header.topic)
        && first_paused(broker, &header.topic, header.queue_id)
            .is_some_and(|first| header.queue_offset > first)
    {
        return forward::serve(call, request);
    }
    let user = RetryUser::of(broker, &request, &header.topic, || sender(&**peer, &request));
    if broker.would_create_group(&header.consumer_group) {
        let (broker, peer) = (broker.clone(), peer.clone());
        return ServiceOutcome::Blocking(Box::new(move || {
            start(&broker, &peer, code, &header, user, now, true)
        }));
    }
    start(broker, peer, code, &header, user, now, false)
}

fn start(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    code: RequestCode,
    header: &PullMessage,
    retry_user: Option<RetryUser>,
    now: Millis,
    may_block: bool,
) -> ServiceOutcome {
    let mut pull = match check(broker, peer, code, header, now) {
        Ok(pull) => PullRequest { retry_user: retry_user.map(Box::new), ..pull },
        Err(error) => return refuse(&error),
    };
    if header.sys_flag & PULL_SUBSCRIPTION == 0 {
        (pull.filter, pull.filter_permit) =
            match filter_of_group(broker, peer, &pull.group, header, now) {
                Ok(filter) => filter,
                // The heartbeat with the subscription may come only after the pause.
                Err(error) => match way_back(broker, &pull) {
                    Some(to) => return ServiceOutcome::Reply(sent_to(broker, &pull, to, now)),
                    None => return refuse(&error),
                },
            };
    }
    let most = broker.settings().broker.max_messages_per_second_of_group;
    if let Err(exceeded) = broker.limits.may_get(&pull.group.group_name, most, now) {
        return refuse(&RequestError::PullRateLimited(exceeded));
    }
    let is_long = !may_block && is_long(broker, &pull);
    if broker.slave().has_old_queues()
        || broker.loss_guard().may_miss_pause()
        || broker.lacks_deletion_of(&header.topic)
    {
        return unavailable(broker, &pull, QueueUnavailable::Stale, now);
    }
    if may_block {
        let found = read(broker, &pull);
        return after_fetch(broker, peer, pull, found, now);
    }
    if let Some(found) = (!is_long).then(|| read_cached(broker, &pull)).flatten() {
        return first_attempt(broker, peer, pull, found, now);
    }
    let (broker, peer) = (broker.clone(), peer.clone());
    ServiceOutcome::Blocking(Box::new(move || {
        match is_long.then(|| read_cached(&broker, &pull)).flatten() {
            Some(found) => first_attempt(&broker, &peer, pull, found, now),
            None => read_from_disk(&broker, &peer, pull, now),
        }
    }))
}

/// Maximum number of records that a pull may filter on the connection's thread. A longer pull moves to the
/// blocking pool, because it would delay the other requests of its connection.
const FILTERED_IN_PLACE_MAX: i64 = 64;

/// Whether a pull may have to read many records before it finds its messages.
fn is_long(broker: &Broker, pull: &PullRequest) -> bool {
    pull.needs_records()
        && high_watermark_of(broker, &pull.topic.config.topic_name, pull.queue.0 as i32)
            .saturating_sub(pull.from)
            > FILTERED_IN_PLACE_MAX
}

/// Reads messages that are not in memory. Groups that read many such messages are slowed down, if
/// the configuration says so.
fn read_from_disk(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    mut pull: PullRequest,
    now: Millis,
) -> ServiceOutcome {
    let rules = broker.settings.cold_rules();
    let group = pull.group.group_name.clone();
    if !rules.enabled || names::is_system_group(&group) {
        let found = read(broker, &pull);
        return after_fetch(broker, peer, pull, found, now);
    }
    let slowed = lock(&broker.cold_data).is_slowed(&group, &rules);
    let connected = broker.consumers.get(&group).map(|group| group.consume_type);
    if slowed && connected == Some(ConsumeType::Passively) {
        return refuse(&RequestError::ColdData);
    }
    let is_throttled = slowed && connected == Some(ConsumeType::Actively);
    if is_throttled {
        pull.max_messages = 1;
    }
    let found = read(broker, &pull);
    let len = found.as_ref().map_or(0, |found| found.body.len() as u64);
    let ends = lock(&broker.cold_data).add(&group, len, now);
    broker.clock.wake_at(ScheduledTaskKind::Upkeep, ends);
    match after_fetch(broker, peer, pull, found, now) {
        ServiceOutcome::Reply(answer) if is_throttled => {
            delayed(broker, COLD_READ_DELAY_MS, answer)
        }
        outcome => outcome,
    }
}

/// Delay of the answer to a pull consumer whose group has read too much cold data.
const COLD_READ_DELAY_MS: i64 = 3_000;

fn refuse(error: &RequestError) -> ServiceOutcome {
    let mut answer = error.answer();
    if let Some(by) = error.forbidden_by() {
        answer.fields.push("forbiddenType", (by as i32).to_string());
    }
    ServiceOutcome::Reply(answer)
}

/// The result has no filter yet, unless the request brings its subscription.
fn check(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    code: RequestCode,
    header: &PullMessage,
    now: Millis,
) -> Result<PullRequest, RequestError> {
    let settings = broker.settings();
    // Java: a slave serves consumers only with `slaveReadEnable`.
    if broker.role.is_slave()
        && !settings.broker.slave_read_enable
        && !broker.role.forwards_to_master()
        && !broker.is_acting(now)
    {
        return Err(RequestError::Slave);
    }
    if !broker.may_read() {
        return Err(RequestError::BrokerNotReadable { ip: broker.identity.ip.clone() });
    }
    if code == RequestCode::LitePullMessage && !settings.broker.lite_pull_message_enable {
        return Err(RequestError::LitePullForbidden { ip: broker.identity.ip.clone() });
    }
    let name = &*header.consumer_group;
    let group = broker
        .find_group(name, &**peer, now)?
        .ok_or_else(|| RequestError::NoGroupToPull(names::shown(name)))?;
    if !group.consume_enable {
        return Err(RequestError::GroupNotReadable(name.to_owned()));
    }
    let topic = broker.consumed_topic(&header.topic)?;
    if !topic.config.is_readable() {
        return Err(RequestError::TopicNotReadable(header.topic.to_string()));
    }
    let queues = topic.config.read_queue_nums.get();
    let queue = match u32::try_from(header.queue_id) {
        Ok(queue) if header.queue_id < queues => QueueId(queue),
        _ => {
            return Err(RequestError::PullQueue {
                queue: header.queue_id,
                topic: header.topic.to_string(),
                queues,
                peer: peer.remote_addr(),
            });
        }
    };
    let filter = if header.sys_flag & PULL_SUBSCRIPTION != 0 {
        SubscriptionTooLong::check(header.subscription.as_deref().unwrap_or_default())?;
        let filter = filter_of_request(broker, header)?;
        let wants = (
            header.expression_type.as_deref().unwrap_or(EXPRESSION_TAG),
            header.subscription.as_deref().unwrap_or_default(),
        );
        broker.pulled_subscriptions.note((name, &header.topic), wants, now);
        filter
    } else {
        MessageFilter::All
    };
    if settings.broker.reject_pull_consumer_enable {
        check_not_pull_consumer(broker, peer, name)?;
    }
    Ok(PullRequest {
        queue,
        from: header.queue_offset,
        connection: peer.id(),
        began: now,
        retry_user: None,
        max_messages: u32::try_from(header.max_msg_nums).unwrap_or(0).max(1),
        commit: (header.sys_flag & PULL_COMMIT_OFFSET != 0).then_some(header.commit_offset),
        suspend_ms: (header.sys_flag & PULL_SUSPEND != 0 && !broker.is_stopping())
            .then(|| suspend_ms(&settings, header.suspend_timeout_millis)),
        filter_permit: admit_filter(broker, &**peer, &filter)?.map(Arc::new),
        filter,
        group: PullGroup::of(&group),
        topic,
    })
}

/// Java: `rejectPullConsumerEnable` refuses pull consumers whose connection is not a member of the
/// group.
fn check_not_pull_consumer(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    group: &str,
) -> Result<(), RequestError> {
    let connected = broker.consumers.get(group);
    let by_itself = connected.as_ref().is_none_or(|g| g.consume_type == ConsumeType::Actively);
    let known = connected.is_some_and(|g| g.members.get(peer.id()).is_some());
    if by_itself && !known && !names::is_system_group(group) {
        return Err(RequestError::PullConsumerRejected);
    }
    Ok(())
}

fn suspend_ms(settings: &Settings, asked: i64) -> i64 {
    if settings.broker.long_polling_enable {
        asked
    } else {
        settings.broker.short_polling_time_mills
    }
}

/// Goes on with [`first_attempt`] when the messages are in memory.
fn after_fetch(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    pull: PullRequest,
    found: Result<ReadResult, PendingRead>,
    now: Millis,
) -> ServiceOutcome {
    let pending = match found {
        Ok(found) => return first_attempt(broker, peer, pull, found, now),
        Err(pending) => pending,
    };
    // A reset is the way past an object that is lost.
    if let Some(answer) = sent_elsewhere(broker, &pull, now) {
        return ServiceOutcome::Reply(answer);
    }
    let (broker, peer) = (broker.clone(), peer.clone());
    ServiceOutcome::Later(Box::pin(async move {
        match fetching::until_fetched(&broker, pending, || read(&broker, &pull)).await {
            Ok(found) => {
                fetching::answer_of(first_attempt(&broker, &peer, pull, found, broker.clock.now()))
                    .await
            }
            Err(error) => error.answer(),
        }
    }))
}

/// The answer if the consumer must go on at another offset, after a reset or a loss.
fn sent_elsewhere(broker: &Broker, pull: &PullRequest, now: Millis) -> Option<Command> {
    let reset = broker.tables.offsets.take_reset(pull.group_queue().into());
    let to =
        reset.map(|offset| (offset, ReadStatus::OffsetReset)).or_else(|| way_back(broker, pull))?;
    Some(sent_to(broker, pull, to, now))
}

/// Answers the pull, or parks it if there is no message and the pull may wait.
fn first_attempt(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    mut pull: PullRequest,
    read: ReadResult,
    now: Millis,
) -> ServiceOutcome {
    if let Some(answer) = sent_elsewhere(broker, &pull, now) {
        return ServiceOutcome::Reply(answer);
    }
    let topic = &pull.topic.config.topic_name;
    let group = &pull.group.group_name;
    let queue = pull.queue.0 as i32;
    let key = GroupQueue { topic: topic.as_str(), group: group.as_str(), queue };
    // Consumers may pull from any light queue. An entry for an empty one is needed only for a commit.
    let needs_entry = pull.commit.is_some() || read.max_offset > 0 || !is_lmq(topic);
    let queues = std::iter::once(queue);
    let room = needs_entry
        .then(|| broker.tables.offsets.make_room(group, topic, queues, || peer.holder()));
    if let (Some(Err(full)), Some(_)) = (&room, pull.commit) {
        broker.tables.offsets.note_dropped(group, topic, full);
    }
    let is_ahead = pull.from > read.max_offset;
    let guard = broker.loss_guard();
    if let Some(offset) = pull.commit.take()
        && room == Some(Ok(()))
        && !guard.is_behind(topic, pull.queue, offset)
        && guard.paused_end(topic, pull.queue).is_none_or(|end| offset <= end)
    {
        broker.tables.offsets.commit(key, offset, now);
        broker.scheduler().wake_to_save_offsets(now);
    }
    let answer = without_held(broker, &pull, read).map(|read| answer_of(broker, &pull, read, now));
    let awaits_arrival = match &answer {
        Ok(answer) => answer.code == ResponseCode::PullNotFound as i32,
        Err(cause) => *cause == QueueUnavailable::Held(HoldReason::Slave),
    };
    match (pull.suspend_ms, answer) {
        (Some(suspend_ms), _) if awaits_arrival => {
            let deadline = broker.clock.monotonic(now).plus(suspend_ms.max(0));
            park(broker, peer, pull, deadline, is_ahead, now)
        }
        (_, Ok(answer)) if is_ahead && answer.code == ResponseCode::PullOffsetMoved as i32 => {
            if_still_master(broker, pull, answer, now)
        }
        (_, Ok(answer)) => ServiceOutcome::Reply(answer),
        (_, Err(cause)) => unavailable(broker, &pull, cause, now),
    }
}

/// Sends a consumer back only if no newer master exists, because the consumer may have read there.
fn if_still_master(
    broker: &Arc<Broker>,
    pull: PullRequest,
    moved: Command,
    now: Millis,
) -> ServiceOutcome {
    let leads = match broker.confirm_master() {
        Wait::Ready(true) => return ServiceOutcome::Reply(moved),
        Wait::Ready(false) => return unavailable(broker, &pull, QueueUnavailable::Stale, now),
        Wait::Later(leads) => leads,
    };
    let broker = broker.clone();
    ServiceOutcome::Later(Box::pin(async move {
        match broker.clock.sleep(COMMIT_TIMEOUT_MS).limit(leads).await {
            Some(true) => moved,
            _ => ask_again(&broker, &pull, QueueUnavailable::Stale, broker.clock.now()),
        }
    }))
}

/// A replica may not know yet that a pause is over. Only a pair can be without a master for long.
/// A pull of a static topic has its physical offsets here, and the master would map them once more.
fn leaves_way_back_to_master(broker: &Broker, topic: &str) -> bool {
    broker.replica_set.has_elections
        && !broker.is_master()
        && broker.tables.static_topics.get(topic).is_none()
}

/// If the pull asks for an offset from before a loss, returns where the consumer must go back to, and
/// the status for the answer.
fn way_back(broker: &Broker, pull: &PullRequest) -> Option<(i64, ReadStatus)> {
    let GroupQueue { topic, group, queue } = pull.group_queue();
    let end = broker.loss_guard().paused_end(topic, queue).filter(|end| pull.from > *end)?;
    if leaves_way_back_to_master(broker, topic) {
        return None;
    }
    let (is_broadcast, is_push) = broker.consumers.get(group).map_or((false, false), |it| {
        let is_broadcast = it.message_model == MessageModel::Broadcasting;
        (is_broadcast, !is_broadcast && it.consume_type == ConsumeType::Passively)
    });
    let committed = broker.tables.offsets.committed(pull.group_queue().into());
    let consumed = pull.commit.max(committed.filter(|_| !is_broadcast));
    // A push consumer whose offset is moved drops the messages that it has not consumed yet.
    let first = || min_of(broker, topic, queue.0 as i32);
    let (next, how) = match consumed.or_else(|| is_push.then(first)) {
        Some(consumed) => (consumed.clamp(0, end), ReadStatus::OffsetReset),
        // The consumer's progress is unknown, so the answer must not make it drop messages.
        None if pull.suspend_ms.is_some() => (end, ReadStatus::NoMatchedMessage),
        None => (end, ReadStatus::OffsetReset),
    };
    skua_coverage::warn!(
        group,
        topic,
        queue = queue.0,
        offset = pull.from,
        next,
        "a consumer comes back with an offset of a message that was lost; it goes on at an earlier offset"
    );
    Some((next, how))
}

/// Removes the messages that consumers must not pull yet. Fails if the pull begins with those.
fn without_held(
    broker: &Broker,
    pull: &PullRequest,
    mut read: ReadResult,
) -> Result<ReadResult, QueueUnavailable> {
    let (topic, queue) = (&*pull.topic.config.topic_name, pull.queue.0 as i32);
    check_read(broker, (topic, queue), pull.from, &read)?;
    if broker.store.held_for_slave().is_some() {
        read.max_offset = end_of(broker, topic, queue)?;
    }
    let guard = broker.loss_guard();
    let Some(held_from) = guard.held_from() else { return Ok(read) };
    let end =
        guard.end_at(topic, pull.queue, held_from).ok_or(QueueUnavailable::Unreadable)?.0 as i64;
    if read.next_offset.min(read.max_offset) <= end {
        return Ok(read);
    }
    if pull.from >= end {
        broker.tables.pause.note_pull();
        let pause = broker.held_from(HoldReason::Pause);
        return Err(
            pause.map_or(QueueUnavailable::Changed, |_| QueueUnavailable::Held(HoldReason::Pause))
        );
    }
    let (mut len, mut count) = (0, 0);
    while let Ok(record) = Record::parse_with(&read.body[len..], false)
        && (record.physical_offset() as u64) < held_from.0
    {
        (len, count) = (len + record.size(), count + 1);
    }
    read.body.truncate(len);
    let status = if count > 0 { ReadStatus::Found } else { ReadStatus::NoMatchedMessage };
    Ok(ReadResult { status, next_offset: end, count, ..read })
}

/// `is_ahead`: the pull starts after the end of this broker's queue.
fn park(
    broker: &Arc<Broker>,
    peer: &Arc<dyn Peer>,
    mut pull: PullRequest,
    deadline: Millis,
    is_ahead: bool,
    now: Millis,
) -> ServiceOutcome {
    drop_long_attributes(&mut pull.topic);
    let most = broker.settings().broker.max_waiting_pulls_of_group;
    let slot_of_group = match broker.limits.wait(&pull.group.group_name, most, now) {
        Ok(slot) => slot,
        Err(exceeded) => return refuse(&RequestError::PullRateLimited(exceeded)),
    };
    let (sender, woken) = oneshot::channel();
    let topic = &pull.topic.config.topic_name;
    let position = PullPosition { topic, queue: pull.queue, from: pull.from };
    let parked = SuspendedRequest { filter: pull.filter.clone(), sender, misses: <_>::default() };
    let polls = &broker.waiting.pulls;
    let Some(ticket) = polls.park(position, PollOwner::of(&**peer), deadline, parked) else {
        let (parked, limit) = (polls.parked(), polls.parked_max());
        return refuse(&RequestError::TooManySuspended { parked, limit });
    };
    // A message may have arrived since the attempt, or the broker may have begun to stop.
    let arrived =
        broker.is_stopping() || high_watermark_of(broker, topic, pull.queue.0 as i32) > pull.from;
    if let Some(parked) = arrived.then(|| polls.take(ticket)).flatten() {
        parked.wake(WakeReason::Arrival);
    }
    broker.clock.wake_for_timeout(deadline);
    let broker = broker.clone();
    ServiceOutcome::Later(Box::pin(async move {
        let why = woken.await.unwrap_or(WakeReason::Closed);
        drop(slot_of_group);
        match why {
            // Nobody reads this answer.
            WakeReason::Closed => Command::response(ResponseCode::PullNotFound),
            WakeReason::Evicted => {
                let limit = broker.waiting.pulls.parked_max();
                RequestError::TooManySuspended { parked: limit, limit }.answer()
            }
            // The offset may be from before a loss. The consumer's next pull is checked for that.
            _ if is_ahead => {
                ask_again(&broker, &pull, QueueUnavailable::Changed, broker.clock.now())
            }
            _ if broker.tables.topics.is_unreadable(&pull.topic.name) => {
                RequestError::TopicNotReadable(pull.topic.name.to_string()).answer()
            }
            // The next pull filters these messages on the blocking pool, where users take turns.
            _ if is_long(&broker, &pull) => {
                ask_again(&broker, &pull, QueueUnavailable::Changed, broker.clock.now())
            }
            // The message that woke the pull is new, so it is still in memory.
            WakeReason::Arrival | WakeReason::Timeout | WakeReason::Shutdown => {
                let read = read(&broker, &pull).map_err(|_| QueueUnavailable::Changed);
                match read.and_then(|read| without_held(&broker, &pull, read)) {
                    Ok(read) => answer_of(&broker, &pull, read, broker.clock.now()),
                    Err(cause) => ask_again(&broker, &pull, cause, broker.clock.now()),
                }
            }
        }
    }))
}

/// How long a pull waits before its consumer asks again for held messages.
const HELD_RETRY_DELAY_MS: i64 = 500;
/// The same for a pull without long polling, so that its consumer does not spin.
const SHORT_PULL_DELAY_MS: i64 = 100;
/// The same while a replica applies a record of tables.
const METADATA_APPLY_RETRY_DELAY_MS: i64 = 10;

/// The answer to a pull that cannot be served yet. Clients repeat a pull at once after
/// `PULL_RETRY_IMMEDIATELY`. A pull that may not wait gets an error if the disk fails.
fn ask_again(broker: &Broker, pull: &PullRequest, cause: QueueUnavailable, now: Millis) -> Command {
    if pull.suspend_ms.is_none() && cause == QueueUnavailable::Unreadable {
        return RequestError::from(cause).answer();
    }
    let end = match cause {
        // The end of a stale queue may be that of a deleted topic.
        QueueUnavailable::Stale => Ok(pull.from),
        _ => end_of(broker, &pull.topic.config.topic_name, pull.queue.0 as i32),
    };
    let Ok(end) = end else { return RequestError::from(QueueUnavailable::Unreadable).answer() };
    let again = ReadResult {
        status: ReadStatus::NoMatchedMessage,
        next_offset: pull.from,
        max_offset: end.max(pull.from),
        ..ReadResult::default()
    };
    let code = ResponseCode::PullRetryImmediately;
    answer(broker, pull, code, again, now).with_remark(cause.to_string())
}

/// Like [`ask_again`], after a delay if the pull may wait or asks for held messages.
fn unavailable(
    broker: &Broker,
    pull: &PullRequest,
    cause: QueueUnavailable,
    now: Millis,
) -> ServiceOutcome {
    let answer = ask_again(broker, pull, cause, now);
    let suspend_ms = match (pull.suspend_ms, cause) {
        (Some(ms), _) => ms,
        (None, QueueUnavailable::Held(_)) => SHORT_PULL_DELAY_MS,
        (None, _) => return ServiceOutcome::Reply(answer),
    };
    let delay_ms = match cause {
        QueueUnavailable::Held(_) => HELD_RETRY_DELAY_MS,
        QueueUnavailable::Unreadable | QueueUnavailable::Stale => READ_RETRY_DELAY_MS,
        QueueUnavailable::Changed => METADATA_APPLY_RETRY_DELAY_MS,
    };
    delayed(broker, delay_ms.min(suspend_ms), answer)
}

fn delayed(broker: &Broker, ms: i64, answer: Command) -> ServiceOutcome {
    let sleep = broker.clock.sleep(ms);
    ServiceOutcome::Later(Box::pin(async move {
        sleep.await;
        answer
    }))
}

/// Tells the consumer to go on at `offset`.
fn sent_to(
    broker: &Broker,
    pull: &PullRequest,
    (offset, how): (i64, ReadStatus),
    now: Millis,
) -> Command {
    let topic = &pull.topic.config.topic_name;
    let queue = pull.queue.0 as i32;
    let moved = ReadResult {
        status: how,
        next_offset: offset,
        min_offset: min_of(broker, topic, queue),
        max_offset: end_of(broker, topic, queue).unwrap_or(offset),
        ..ReadResult::default()
    };
    answer(broker, pull, code_of(how, pull.from), moved, now)
}

fn read(broker: &Broker, pull: &PullRequest) -> Result<ReadResult, PendingRead> {
    read_by(pull, |topic, limits, keep, more| {
        MessageReader::from(broker).read((&topic.name, pull.queue), pull.from, limits, keep, more)
    })
}

/// Like [`read`], but returns `None` if that would wait for the disk.
fn read_cached(broker: &Broker, pull: &PullRequest) -> Option<ReadResult> {
    read_by(pull, |topic, limits, keep, more| {
        MessageReader::from(broker).read_cached((topic, pull.queue), pull.from, limits, keep, more)
    })
}

/// Calls `read` with the topic, limits and filters of the pull.
fn read_by<T>(
    pull: &PullRequest,
    read: impl FnOnce(
        &Topic,
        ReadLimits,
        &mut dyn FnMut(&ConsumeQueueEntry) -> bool,
        ExtraFilters<'_>,
    ) -> T,
) -> T {
    let limits = ReadLimits { max_messages: pull.max_messages };
    let filter = &pull.filter;
    let keep = &mut |entry: &ConsumeQueueEntry| filter.takes(entry.tags_code);
    let mut record = |properties: Properties<'_>| {
        pull.retry_user.as_ref().is_none_or(|user| user.may_read(properties))
            && filter.takes_record(properties)
    };
    let mut bits = |time: Millis, map: &[u8]| filter.takes_bits(time, map);
    let more = ExtraFilters {
        bits: if filter.needs_bit_map() { Some(&mut bits) } else { None },
        record: if pull.needs_records() { Some(&mut record) } else { None },
    };
    read(&pull.topic, limits, keep, more)
}

fn answer_of(broker: &Broker, pull: &PullRequest, read: ReadResult, now: Millis) -> Command {
    // The consumer may have read messages at another broker that are not in this queue yet. Only a
    // master may correct such an offset, and only if its log lacks these messages, too.
    let is_beyond = matches!(
        read.status,
        ReadStatus::OffsetOverflowBadly
            | ReadStatus::NoMatchedLogicQueue
            | ReadStatus::NoMessageInQueue
    );
    let is_in_log = || {
        let end = broker.store.assigned_end_of_queue(&pull.topic.config.topic_name, pull.queue);
        end.is_ok_and(|end| pull.from as u64 <= end.0)
    };
    let is_ahead = is_beyond && pull.from > 0 && (broker.role.is_slave() || is_in_log());
    let code = if is_ahead { ResponseCode::PullNotFound } else { code_of(read.status, pull.from) };
    let next_offset = if is_ahead { pull.from } else { read.next_offset };
    answer(broker, pull, code, ReadResult { next_offset, ..read }, now)
}

fn answer(
    broker: &Broker,
    pull: &PullRequest,
    code: ResponseCode,
    found: ReadResult,
    now: Millis,
) -> Command {
    let group = &pull.group;
    let topic = &pull.topic.config;
    let queue = pull.queue.0 as i32;
    let kind = match code {
        ResponseCode::Success => ReadAnswer::Messages,
        ResponseCode::PullRetryImmediately => ReadAnswer::AskAgain,
        ResponseCode::PullOffsetMoved => ReadAnswer::OffsetMoved,
        _ => ReadAnswer::NoMessage,
    };
    let read = QueueRead::new(pull.connection, kind, now);
    let offsets = PullOffsets {
        from: pull.from,
        next: found.next_offset,
        stored: found.min_offset..found.max_offset,
        is_reset: found.status == ReadStatus::OffsetReset,
    };
    broker.tables.offsets.note_pull(pull.group_queue().into(), offsets, read);
    let got = Traffic { queue, messages: u64::from(found.count), bytes: found.body.len() as u64 };
    broker.count_consumed(&pull.topic, &group.group_name, got, pull.began, now);

    // A broker that forwards requests to the master serves consumers itself. A consumer with an old
    // route takes this broker for the master and would come straight back.
    let sent_back = broker.role.is_slave()
        && !broker.role.forwards_to_master()
        && !found.suggest_slave
        && broker.slave().sees_master();
    let code = match code {
        ResponseCode::PullNotFound if sent_back => ResponseCode::PullRetryImmediately,
        code => code,
    };
    let suggested = match (broker.settings().broker.slave_read_enable, found.suggest_slave) {
        (false, _) => MASTER_ID,
        // Java: a slave sends consumers that are not far behind back to the master, as long as
        // there is one.
        (true, false) if sent_back => MASTER_ID,
        (true, true) => group.which_broker_when_consume_slowly,
        (true, false) => group.broker_id,
    };
    let header = PullMessageResponse {
        suggest_which_broker_id: suggested,
        next_begin_offset: found.next_offset,
        min_offset: found.min_offset,
        max_offset: found.max_offset,
        offset_delta: None,
        topic_sys_flag: Some(topic.topic_sys_flag),
        group_sys_flag: Some(group.group_sys_flag),
        forbidden_type: None,
    };
    if code == ResponseCode::PullOffsetMoved {
        skua_coverage::info!(
            group = %group.group_name,
            topic = %topic.topic_name,
            queue = pull.queue.0,
            asked = pull.from,
            next = found.next_offset,
            status = found.status.name(),
            "a pull goes on at another offset"
        );
    }
    let answer = Command::response(code).with_header(&header).with_remark(found.status.name());
    answer.with_body(found.body)
}

fn code_of(status: ReadStatus, from: i64) -> ResponseCode {
    match status {
        ReadStatus::Found => ResponseCode::Success,
        ReadStatus::NoMatchedMessage
        | ReadStatus::MessageWasRemoving
        | ReadStatus::OffsetFoundNull => ResponseCode::PullRetryImmediately,
        ReadStatus::NoMatchedLogicQueue | ReadStatus::NoMessageInQueue if from == 0 => {
            ResponseCode::PullNotFound
        }
        ReadStatus::OffsetOverflowOne => ResponseCode::PullNotFound,
        ReadStatus::NoMatchedLogicQueue
        | ReadStatus::NoMessageInQueue
        | ReadStatus::OffsetOverflowBadly
        | ReadStatus::OffsetTooSmall
        | ReadStatus::OffsetReset => ResponseCode::PullOffsetMoved,
    }
}

#[cfg(test)]
mod tests;
