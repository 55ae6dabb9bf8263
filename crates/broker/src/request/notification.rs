//! Shows what a pop would find: notification (200054), peek (200052), and the number of waiting
//! pops (200055).

use std::sync::Arc;

use bytes::BytesMut;
use skua_protocol::header::DecodeFieldsError;
use skua_protocol::memory::RESPONSE_LEN_SOFT_MAX;
use skua_protocol::properties::Properties;
use skua_protocol::request::{
    Notification, NotificationResponse, PeekMessage, PollingInfo, PollingInfoResponse,
    PopMessageResponse,
};
use skua_protocol::service::{Peer, ServiceOutcome};
use skua_protocol::{Command, Millis, ResponseCode};
use skua_store::{ExtraFilters, ReadLimits, ReadStatus};
use skua_tiered::PendingRead;
use tokio::sync::oneshot::Receiver;

use super::bounds::{check_read, held_end_of, high_watermark_of, holds_lite_messages, min_of};
use super::context::{HandlerOutcome, HandlerResult, RequestContext, check_kept};
use super::pop::{check_topic_and_group, has_messages, park_in, poll_deadline, retry_topics};
use super::retries::RetryUser;
use crate::broker::Broker;
use crate::broker::messages::MessageReader;
use crate::client::sender;
use crate::error::{QueueUnavailable, RequestError};
use crate::filter::MessageFilter;
use crate::group_queue::GroupQueue;
use crate::held::HoldReason;
use crate::lite::clients::BrokerView;
use crate::long_poll::{MissCounter, WakeReason};
use crate::pop::record::is_retried_for;
use crate::suspended::LITE_NOTIFICATION_QUEUE_ID;
use crate::topic_table::Topic;

/// Checks the broker, the topic, the queue and the group. Returns the topic.
fn check(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    key: GroupQueue<&str>,
    now: Millis,
) -> Result<Arc<Topic>, RequestError> {
    if !broker.may_read() {
        return Err(RequestError::PopForbidden { ip: broker.identity.ip.clone(), what: "peeking" });
    }
    Ok(check_topic_and_group(broker, peer, key, now)?.0)
}

pub(crate) fn notification(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let RequestContext { broker, peer, now, .. } = *call;
    let header: Notification = request.header()?;
    if header.is_lite_consumer == Some(true) {
        let client = header.client_id.as_deref().ok_or(DecodeFieldsError::Missing("clientId"))?;
        check_kept("clientId", client)?;
    }
    let (broker, peer) = (broker.clone(), peer.clone());
    // The request may create a group, which writes to the disk.
    Ok(ServiceOutcome::Blocking(Box::new(move || start(broker, peer, header, now))))
}

fn start(
    broker: Arc<Broker>,
    peer: Arc<dyn Peer>,
    header: Notification,
    now: Millis,
) -> ServiceOutcome {
    let deadline = poll_deadline(&broker, header.born_time, header.poll_time, now);
    let waiting = SuspendedNotification { broker, peer, header, deadline };
    let broker = &waiting.broker;
    if let Err(error) = check(broker, &waiting.peer, waiting.group_queue(), now) {
        let nothing = NotificationResponse { has_msg: false, polling_full: Some(false) };
        return ServiceOutcome::Reply(error.answer().with_header(&nothing));
    }
    if waiting.has_messages() {
        return ServiceOutcome::Reply(waiting.answer(true, false));
    }
    if waiting.header.poll_time <= 0
        || deadline < broker.clock.monotonic(now)
        || broker.is_stopping()
    {
        return ServiceOutcome::Reply(waiting.answer(false, false));
    }
    match waiting.park(0) {
        Some(woken) => ServiceOutcome::Later(Box::pin(waiting.wait(woken))),
        None => ServiceOutcome::Reply(waiting.answer(false, true)),
    }
}

/// A notification that waits for a message.
struct SuspendedNotification {
    broker: Arc<Broker>,
    peer: Arc<dyn Peer>,
    header: Notification,
    deadline: Millis,
}

impl SuspendedNotification {
    fn group_queue(&self) -> GroupQueue<&str> {
        let Notification { topic, consumer_group, queue_id, .. } = &self.header;
        GroupQueue { topic, group: consumer_group, queue: (*queue_id).max(-1) }
    }

    /// The client, if the request asks about its lite topics.
    fn lite_client(&self) -> Option<&str> {
        self.header.client_id.as_deref().filter(|_| self.header.is_lite_consumer == Some(true))
    }

    fn has_lite_messages(&self, client: &str) -> bool {
        let (broker, group) = (&*self.broker, &*self.header.consumer_group);
        if broker.settings().broker.enable_lite_event_mode {
            return broker.lite.read(|clients| clients.has_event(client, group));
        }
        let queues = broker.lite.read(|clients| clients.queues(client, group)).unwrap_or_default();
        queues.iter().any(|queue| {
            broker.lite_topics().committed(group, queue).max(0)
                < broker.lite_topics().max_offset(queue)
        })
    }

    fn has_messages(&self) -> bool {
        match self.lite_client() {
            Some(client) => self.has_lite_messages(client),
            None => self.has_messages_before(high_watermark_of),
        }
    }

    fn has_held_messages(&self) -> bool {
        match self.lite_client() {
            Some(client) => holds_lite_messages(&self.broker, client, &self.header.consumer_group),
            None => {
                self.broker.store.held_for_slave().is_some()
                    && self.has_messages_before(held_end_of)
            }
        }
    }

    fn has_messages_before(&self, end: fn(&Broker, &str, i32) -> i64) -> bool {
        let ordered = (self.header.order == Some(true)).then_some(&self.header.attempt_id);
        has_messages(&self.broker, self.group_queue(), ordered, end)
    }

    fn answer(&self, has_msg: bool, full: bool) -> Command {
        let answer = if !has_msg && self.has_held_messages() {
            RequestError::from(QueueUnavailable::Held(HoldReason::Slave)).answer()
        } else {
            Command::success()
        };
        answer.with_header(&NotificationResponse { has_msg, polling_full: Some(full) })
    }

    /// Returns `None` if too many requests wait.
    fn park(&self, attempts: u32) -> Option<Receiver<WakeReason>> {
        let (waiting, group) = (&self.broker.waiting, &*self.header.consumer_group);
        let (polls, key) = match self.lite_client() {
            Some(client) => (
                &waiting.lite_pops,
                GroupQueue { topic: client, group, queue: LITE_NOTIFICATION_QUEUE_ID },
            ),
            None => (&waiting.notifications, self.group_queue()),
        };
        let wanted = (self.deadline, MessageFilter::All, attempts);
        let has_more = || self.has_messages();
        Some(park_in(&self.broker, polls, &self.peer, key, wanted, has_more)?.1)
    }

    async fn wait(self, mut woken: Receiver<WakeReason>) -> Command {
        let mut attempts = 0;
        loop {
            let why = woken.await.unwrap_or(WakeReason::Closed);
            let found = self.has_messages();
            let now = self.broker.clock.monotonic(self.broker.clock.now());
            attempts += 1;
            let is_over = self.deadline <= now || attempts == MissCounter::ATTEMPTS_MAX;
            if found || why != WakeReason::Arrival || is_over {
                return self.answer(found, !found && why == WakeReason::Evicted);
            }
            let Some(again) = self.park(attempts) else { return self.answer(false, true) };
            woken = again;
        }
    }
}

/// The number of a group's pops that wait for a queue.
pub(crate) fn polling_info(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    let PollingInfo { topic, consumer_group, queue_id, .. } = request.header()?;
    let key = GroupQueue { topic: &*topic, group: &*consumer_group, queue: queue_id };
    if let Err(error) = check(broker, peer, key, now) {
        return Ok(error.answer().with_header(&PollingInfoResponse::default()));
    }
    let waiting = broker.waiting.pops.parked_at(key);
    let polling_num = i32::try_from(waiting).unwrap_or(i32::MAX);
    Ok(Command::success().with_header(&PollingInfoResponse { polling_num }))
}

/// Returns the messages that a pop would get, without taking them.
pub(crate) fn peek(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    let header: PeekMessage = request.header()?;
    let key = GroupQueue {
        topic: &*header.topic,
        group: &*header.consumer_group,
        queue: header.queue_id,
    };
    let topic = match check(broker, peer, key, now) {
        Ok(topic) => topic,
        Err(error) => return Ok(error.answer().with_header(&PopMessageResponse::default())),
    };
    let mut peeked = PeekContext {
        broker,
        group: &header.consumer_group,
        named: &header.topic,
        retry_user: RetryUser::of(broker, &request, &header.topic, || sender(&**peer, &request)),
        most: usize::try_from(header.max_msg_nums).unwrap_or(0),
        messages: 0,
        rest: 0,
        unavailable: None,
        body: BytesMut::new(),
    };
    match header.queue_id {
        0.. => peeked.queue(&topic, header.queue_id)?,
        _ => peeked.topic(&topic)?,
    }
    if let Some(retry) = retry_topics(broker, &header.topic, &header.consumer_group).first() {
        peeked.topic(retry)?;
    }
    if let Some(cause) = peeked.unavailable.filter(|_| peeked.messages == 0) {
        return Err(cause.into());
    }
    let (code, status) = match peeked.messages {
        0 => (ResponseCode::PullNotFound, ReadStatus::NoMessageInQueue),
        _ => (ResponseCode::Success, ReadStatus::Found),
    };
    let answer = PopMessageResponse { rest_num: peeked.rest, ..PopMessageResponse::default() };
    let answer = Command::response(code).with_header(&answer).with_remark(status.name());
    Ok(answer.with_body(peeked.body.freeze()))
}

struct PeekContext<'a> {
    broker: &'a Broker,
    group: &'a str,
    /// The topic in the request.
    named: &'a str,
    retry_user: Option<RetryUser>,
    most: usize,
    messages: usize,
    rest: i64,
    unavailable: Option<QueueUnavailable>,
    body: BytesMut,
}

impl PeekContext<'_> {
    fn topic(&mut self, topic: &Topic) -> Result<(), PendingRead> {
        let queues = topic.config.read_queue_nums.get();
        let turn = self.broker.round_robin.next_queue(queues);
        (0..queues).try_for_each(|queue| self.queue(topic, (turn + queue) % queues))
    }

    fn queue(&mut self, topic: &Topic, queue: i32) -> Result<(), PendingRead> {
        let (broker, name) = (self.broker, &*topic.config.topic_name);
        let Some(queue_id) = broker.queues().find(name, queue) else { return Ok(()) };
        let committed =
            broker.tables.offsets.committed(GroupQueue { topic: name, group: self.group, queue });
        let offset = committed.unwrap_or_else(|| min_of(broker, name, queue));
        self.rest =
            self.rest.saturating_add(high_watermark_of(broker, name, queue).saturating_sub(offset));
        if self.messages >= self.most || self.body.len() >= RESPONSE_LEN_SOFT_MAX {
            return Ok(());
        }
        let limits = ReadLimits { max_messages: (self.most - self.messages) as u32 };
        let read_at = |offset| {
            let mut is_own = |properties: Properties<'_>| {
                if name == self.named {
                    self.retry_user.as_ref().is_none_or(|user| user.may_read(properties))
                } else {
                    is_retried_for(self.group, properties)
                }
            };
            let more = ExtraFilters { record: Some(&mut is_own), bits: None };
            MessageReader::from(broker).read((name, queue_id), offset, limits, &mut |_| true, more)
        };
        let mut read = read_at(offset)?;
        if matches!(read.status, ReadStatus::OffsetTooSmall | ReadStatus::OffsetOverflowBadly) {
            read = read_at(read.next_offset)?;
        }
        self.unavailable =
            check_read(broker, (name, queue), offset, &read).err().or(self.unavailable);
        self.messages += read.count as usize;
        self.body.extend_from_slice(&read.body);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::request::{
        LiteSubscriptionCtl, UpdateAndCreateSubscriptionGroup, UpdateAndCreateTopicList,
    };

    use super::*;
    use crate::test_broker::{TestBroker, poll, ready};

    #[test]
    fn a_lite_consumer_is_notified_only_of_its_own_lite_topics() {
        for by_events in [true, false] {
            let test = TestBroker::with(&format!(
                "enableLmq=true\nenableMultiDispatch=true\nenableLiteEventMode={by_events}"
            ));
            let topics =
                r#"{"topicConfigList":[{"topicName":"P","attributes":{"+message.type":"LITE"}}]}"#;
            assert_eq!(test.with_body(&UpdateAndCreateTopicList::default(), topics).code, 0);
            let group = r#"{"groupName":"G","attributes":{"+lite.bind.topic":"P"}}"#;
            assert_eq!(test.with_body(&UpdateAndCreateSubscriptionGroup {}, group).code, 0);
            let wanted = r#"{"subscriptionSet":[{"action":"PARTIAL_ADD","clientId":"c",
                "group":"G","topic":"P","liteTopicSet":["own"]}]}"#;
            assert_eq!(test.with_body(&LiteSubscriptionCtl {}, wanted).code, 0);
            let mut header = Notification {
                consumer_group: "G".into(),
                topic: "P".into(),
                poll_time: 10_000,
                is_lite_consumer: Some(true),
                ..Notification::default()
            };
            assert!(test.request(&header).remark.expect("a refusal").contains("clientId"));
            header.client_id = Some("c".into());
            let mut waiting =
                test.start(&test.peer, Command::request(&header)).expect_err("no message");
            for name in ["other", "own"] {
                assert!(poll(&mut waiting).is_pending());
                test.send("P", 0, &format!("__LITE_TOPIC\u{1}{name}\u{2}"), "x");
                test.dispatch();
            }
            for answer in [ready(waiting), test.request(&header)] {
                assert!(answer.header::<NotificationResponse>().expect("its header").has_msg);
            }
        }
    }
}
