//! ReceiveMessage: pops messages. Messages that the client does not get become visible again.

mod any_broker;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};

use futures_util::{Stream, stream};
use skua_protocol::header::DecodeFieldsError;
use skua_protocol::names::{attempts_before, pop_topic_kind};
use skua_protocol::properties::{
    INNER_MULTI_DISPATCH, INNER_MULTI_QUEUE_OFFSET, LITE_TOPIC, POP_CK, PropertyFinder,
};
use skua_protocol::record::Message as Stored;
use skua_protocol::request::{
    PopLiteMessage, PopLiteMessageResponse, PopMessage, PopMessageResponse,
};
use skua_protocol::service::{Peer, ServiceOutcome};
use skua_protocol::{Command, Millis, ResponseCode};
use tokio::sync::oneshot;

use crate::brokers::Destination;
use crate::client::{Caller, Client, InFlightMessage, ReceiveResponse, RequestedQueue};
use crate::decompress::MessageStream;
use crate::endpoint::Endpoint;
use crate::error::{GrpcError, ok};
use crate::handle::ReceiptHandle;
use crate::message::{duration_ms, timestamp};
use crate::proto::receive_message_response::Content;
use crate::proto::{Code, ReceiveMessageRequest, ReceiveMessageResponse, Resource, Status};
use crate::route::ANY_QUEUE_ID;
use crate::runtime::{LimitedWork, too_busy};
use crate::subscriptions::{assumed, filter};

const BATCH_SIZE_MAX: i32 = 32;
const LONG_POLL_TIMEOUT_MS: i64 = 20_000;
/// An answer is sent this much before the client gives up.
const POLL_TIMEOUT_MARGIN_MS: i64 = 300;
/// Brokers end a pop 50 ms before its poll time, but gRPC clients expect to wait for the whole time.
const POLL_EXTENSION_MS: i64 = 60;
const INVISIBLE_MS_MIN: i64 = 10_000;
const INVISIBLE_MS_MAX: i64 = 12 * 60 * 60 * 1000;
/// A message that its consumer works on is kept from others for this long.
const PROCESSING_MS_MAX: i64 = 3 * 60 * 60 * 1000;
/// The first invisible time for push consumers of ordered messages. It is short, because the whole
/// queue waits for this long if a crash loses the answer or the acknowledgement.
const FIFO_INVISIBLE_MS: i64 = 60_000;
/// A longer `attempt_id` is not kept. Clients send a UUID.
const ATTEMPT_ID_LEN_MAX: usize = 64;
/// A new group starts after the last message.
const CONSUME_INIT_MODE_MAX: i32 = 1;

static RECEIPT_PROPERTY_FINDER: LazyLock<PropertyFinder> =
    LazyLock::new(|| PropertyFinder::new(POP_CK));

/// A checked call.
#[derive(Clone)]
struct PopRequest {
    resource: Resource,
    topic: String,
    group: String,
    /// The broker that has the messages.
    broker: String,
    is_lite: bool,
    /// Set for a push consumer, which keeps the messages until it acknowledges them.
    answer: Option<Arc<ReceiveResponse>>,
    max_attempts: i32,
    /// Accepted tags as `A || B`; `None`: all messages. The broker compares their hashes only.
    tags: Option<Arc<str>>,
}

impl Endpoint {
    pub(crate) async fn receive(
        self: &Arc<Self>,
        caller: &Caller,
        request: ReceiveMessageRequest,
    ) -> Result<ReceiveStream, GrpcError> {
        let client = self.client(caller)?;
        let _open = client.open_receive();
        let broker = self.broker_of(request.message_queue.as_ref())?.to_owned();
        let queue = request.message_queue.clone().unwrap_or_default();
        let topic = self.topic_name(queue.topic.as_ref())?;
        let name = self.group_name(request.group.as_ref())?;
        self.check_consumer(caller, &topic, &name)?;
        let is_push = request.auto_renew;
        let answer = is_push.then(|| {
            let is_kept = |id: &&str| (1..=ATTEMPT_ID_LEN_MAX).contains(&id.len());
            let queue =
                RequestedQueue { topic: topic.clone(), broker: broker.clone(), id: queue.id };
            ReceiveResponse::new(caller, queue, request.attempt_id.as_deref().filter(is_kept))
        });
        // Before any wait, because the client's next call can overtake this one.
        if let Some(answer) = &answer {
            self.give_back_soon(&client, client.asks(answer, self.runtime.now()), true);
        }
        let group = self.group(&client, &name).await?;
        client.assume(|| assumed(&request));
        let invisible_ms = match request.auto_renew {
            true if group.fifo => group.consume_timeout_ms.min(FIFO_INVISIBLE_MS),
            true => group.consume_timeout_ms,
            false => invisible(request.invisible_duration.as_ref().map_or(0, duration_ms))?,
        };
        let now = self.runtime.now();
        // Old clients, such as Java's 5.0.3, name the time in their settings alone.
        let asked = request.long_polling_timeout.or_else(|| client.long_poll());
        let asked = asked.as_ref().map_or(LONG_POLL_TIMEOUT_MS, duration_ms);
        let left = caller.deadline.map_or(i64::MAX, |at| at.since(now) - POLL_TIMEOUT_MARGIN_MS);
        let wait = if asked > 0 { asked.min(LONG_POLL_TIMEOUT_MS) + POLL_EXTENSION_MS } else { 0 };
        let poll_time = wait.min(left).max(0);
        let (kind, expression) = filter(request.filter_expression.as_ref());
        let tags = (kind == "TAG" && expression != "*").then(|| expression.into());
        let max = request.batch_size.clamp(0, BATCH_SIZE_MAX);
        let attempt_id = request.attempt_id.as_deref().map(Into::into);
        let answer = answer.map(|mut answer| {
            // The broker itself repeats the answer to an ordered pop.
            answer.attempt.take_if(|_| group.fifo || group.lite_of.is_some());
            Arc::new(answer)
        });
        let pop = PopRequest {
            answer,
            resource: queue.topic.unwrap_or_default(),
            broker,
            is_lite: group.lite_of.is_some(),
            max_attempts: group.max_attempts,
            tags,
            topic,
            group: name,
        };
        // No limit would count the group's retry delays while this call waits.
        let is_fifo = group.fifo;
        drop(group);
        if pop.is_lite {
            let request = Command::request(&PopLiteMessage {
                client_id: (&*caller.client_id).into(),
                consumer_group: pop.group.as_str().into(),
                topic: pop.topic.as_str().into(),
                max_msg_num: max,
                invisible_time: invisible_ms,
                poll_time,
                born_time: now.0,
                attempt_id,
            });
            return self.receive_at(caller, client, pop, request).await;
        }
        let header = PopMessage {
            consumer_group: pop.group.as_str().into(),
            topic: pop.topic.as_str().into(),
            // A FIFO push consumer polls each queue apart. Others poll one queue after the other,
            // and would wait at an empty one while messages lie in the next.
            queue_id: if is_fifo && is_push { queue.id } else { ANY_QUEUE_ID },
            max_msg_nums: max,
            invisible_time: invisible_ms,
            poll_time,
            born_time: now.0,
            init_mode: CONSUME_INIT_MODE_MAX,
            exp_type: Some(kind.into()),
            exp: Some(expression.into()),
            order: Some(is_fifo),
            attempt_id,
        };
        if self.brokers.only().is_none() && !is_push && !is_fifo {
            let brokers = self.readers(&client, &pop).await?;
            if brokers.len() > 1 {
                let wanted = (&header, now.plus(poll_time));
                let (pop, answer) =
                    self.pop_anywhere(caller, &client, pop, &brokers, wanted).await?;
                let messages = self.messages(&pop, &answer)?;
                return Ok(self.delivery(client, &pop, messages, answer.body.len()).await);
            }
        }
        self.receive_at(caller, client, pop, Command::request(&header)).await
    }

    /// Receives from the broker that the client has chosen.
    async fn receive_at(
        self: &Arc<Self>,
        caller: &Caller,
        client: Arc<Client>,
        pop: PopRequest,
        request: Command,
    ) -> Result<ReceiveStream, GrpcError> {
        let outcome = self.start(caller, &client, Destination::Named(&pop.broker), request)?;
        let pop = Arc::new(pop);
        let answer = self.popped(&client, &pop, outcome).await;
        let messages = self.messages(&pop, &answer)?;
        if !messages.is_empty()
            && let Err(refusal) = self.check_after_wait(caller, &pop.topic, &pop.group)
        {
            self.give_back_unseen(&client, &pop, messages);
            return Err(refusal);
        }
        Ok(self.delivery(client, &pop, messages, answer.body.len()).await)
    }

    fn give_back_unseen(
        self: &Arc<Self>,
        client: &Arc<Client>,
        pop: &PopRequest,
        messages: Vec<(Stored, ReceiptHandle)>,
    ) {
        let unseen = messages.into_iter().map(|(it, handle)| pop.in_flight(&it, handle, Millis(0)));
        self.give_back_soon(client, unseen.collect(), true);
    }

    /// The answer to a pop. If the client is gone before it is there, its messages are given back.
    async fn popped(
        self: &Arc<Self>,
        client: &Arc<Client>,
        pop: &Arc<PopRequest>,
        outcome: ServiceOutcome,
    ) -> Command {
        let is_elsewhere = self.brokers.is_remote();
        if !is_elsewhere && !matches!(outcome, ServiceOutcome::Blocking(_)) {
            return self.finish(client, outcome).await;
        }
        let permit = if is_elsewhere {
            None
        } else {
            Some(self.runtime.permit(LimitedWork::Read, client.holder()).await)
        };
        // Dropping the call ends neither the work of a thread nor the request at another server, so it goes
        // on apart.
        let (send, receive) = oneshot::channel();
        let (endpoint, receiver, pop) = (self.clone(), client.clone(), pop.clone());
        self.runtime.spawn(Box::pin(async move {
            let mut outcome = outcome;
            let outcome = loop {
                outcome = match outcome {
                    ServiceOutcome::Blocking(work) => {
                        match endpoint.runtime.blocking(receiver.holder(), work).await {
                            Some(outcome) => outcome,
                            None => break ServiceOutcome::Reply(too_busy()),
                        }
                    }
                    ServiceOutcome::Later(answer) if is_elsewhere => {
                        ServiceOutcome::Reply(answer.await)
                    }
                    done => break done,
                };
            };
            if let Err(ServiceOutcome::Reply(answer)) = send.send(outcome)
                && let Ok(messages) = endpoint.messages(&pop, &answer)
            {
                endpoint.give_back_unseen(&receiver, &pop, messages);
            }
        }));
        let received = receive.await;
        drop(permit);
        match received {
            Ok(outcome) => self.finish(client, outcome).await,
            Err(_) => Command::error(ResponseCode::SystemError, "this server is stopping"),
        }
    }

    /// The messages of an answer with their receipts; none if there were none.
    fn messages(
        &self,
        pop: &PopRequest,
        answer: &Command,
    ) -> Result<Vec<(Stored, ReceiptHandle)>, GrpcError> {
        if answer.code == ResponseCode::PollingTimeout as i32 {
            return Ok(Vec::new());
        }
        GrpcError::check(answer)?;
        let header = pop.header(answer).map_err(GrpcError::internal)?;
        let stored = Stored::decode_all(&answer.body).map_err(GrpcError::internal)?;
        let starts = starts(header.start_offset_info.as_deref().unwrap_or_default());
        let counts = DeliveryCounts::of(header.order_count_info.as_deref().unwrap_or_default());
        let mut messages = Vec::with_capacity(stored.len());
        for (nth, mut message) in stored.into_iter().enumerate() {
            let given = RECEIPT_PROPERTY_FINDER
                .get(message.properties())
                .and_then(|text| ReceiptHandle::parse(text).ok());
            let mut handle =
                given.filter(|it| it.pop_time == header.pop_time).unwrap_or_else(|| {
                    let (queue, offset) = if pop.is_lite {
                        (0, lite_offset(&message))
                    } else {
                        (message.queue_id, message.queue_offset)
                    };
                    // A topic and its retry topic both have a queue 0.
                    let kind = pop_topic_kind(&message.topic);
                    let start = starts.get(&(kind, queue)).copied().unwrap_or(offset);
                    ReceiptHandle {
                        start,
                        pop_time: header.pop_time,
                        invisible_ms: header.invisible_time,
                        revive_queue: header.revive_qid,
                        kind,
                        broker: pop.broker.clone(),
                        queue,
                        offset,
                        physical_offset: None,
                    }
                });
            handle.physical_offset = Some(message.physical_offset);
            if let Some(count) = counts.get(nth, handle.queue, handle.offset) {
                message.reconsume_times = count;
            } else if handle.kind == '0' {
                message.reconsume_times = attempts_before(&pop.topic, message.reconsume_times);
            }
            messages.push((message, handle));
        }
        Ok(messages)
    }

    async fn delivery(
        self: &Arc<Self>,
        client: Arc<Client>,
        pop: &Arc<PopRequest>,
        messages: Vec<(Stored, ReceiptHandle)>,
        len: usize,
    ) -> ReceiveStream {
        let now = self.runtime.now();
        let mut wanted = Vec::with_capacity(messages.len());
        let mut delivery = ReceiveStream {
            endpoint: self.clone(),
            client,
            answers: Box::pin(stream::empty()),
            unseen: Vec::with_capacity(messages.len()),
            len,
            code: Code::Ok,
        };
        // The delivery gets its messages before anything is awaited, because the call may end then.
        let mut others = Vec::new();
        for (stored, handle) in messages {
            let in_flight = pop.in_flight(&stored, handle, now.plus(PROCESSING_MS_MAX));
            let is_wanted = pop.tags.as_ref().is_none_or(|tags| {
                stored.tags().is_some_and(|tag| tags.split("||").any(|wanted| wanted.trim() == tag))
            });
            if is_wanted && stored.reconsume_times < pop.max_attempts {
                wanted.push((stored, Some(in_flight.handle.clone())));
                delivery.unseen.push(in_flight);
            } else {
                others.push((stored, in_flight, is_wanted));
            }
        }
        for (stored, in_flight, is_wanted) in others {
            if !is_wanted {
                // Its tag has the hash of another.
                self.acknowledge_filtered(&delivery.client, &in_flight).await;
                continue;
            }
            let id = stored.unique_id().map_or_else(|| stored.offset_id(), str::to_owned);
            if let Err(cause) = self.move_to_dead_letters(&delivery.client, &in_flight, id).await {
                skua_coverage::warn!(%cause, handle = %in_flight.handle, "not moved to the dead letters");
            }
        }
        if let Some(answer) = pop.answer.as_ref().filter(|_| !delivery.unseen.is_empty())
            && !delivery.client.hold(answer, &delivery.unseen)
        {
            wanted.clear();
            self.give_back_soon(&delivery.client, std::mem::take(&mut delivery.unseen), true);
        }
        let mut status = ok();
        if delivery.unseen.is_empty() {
            delivery.code = Code::MessageNotFound;
            status = Status { code: delivery.code as i32, message: "no new message".into() };
        }
        let ends = [Content::Status(status), Content::DeliveryTimestamp(timestamp(now))];
        let ends = ends.map(|content| ReceiveMessageResponse { content: Some(content) });
        let resource = pop.resource.clone();
        delivery.answers =
            self.open_each(delivery.client.holder(), ends, wanted, resource, |message| {
                ReceiveMessageResponse { content: Some(Content::Message(message)) }
            });
        delivery
    }
}

impl PopRequest {
    /// The header of an answer. Pops of lite topics have one of their own, with the same fields.
    fn header(&self, answer: &Command) -> Result<PopMessageResponse, DecodeFieldsError> {
        if !self.is_lite {
            return answer.header();
        }
        let lite: PopLiteMessageResponse = answer.header()?;
        Ok(PopMessageResponse {
            pop_time: lite.pop_time,
            invisible_time: lite.invisible_time,
            revive_qid: lite.revive_qid,
            rest_num: 0,
            start_offset_info: lite.start_offset_info,
            msg_offset_info: lite.msg_offset_info,
            order_count_info: lite.order_count_info,
        })
    }

    fn in_flight(&self, stored: &Stored, handle: ReceiptHandle, until: Millis) -> InFlightMessage {
        let lite_topic =
            self.is_lite.then(|| stored.property(LITE_TOPIC).map(str::to_owned)).flatten();
        InFlightMessage {
            group: self.group.clone(),
            topic: self.topic.clone(),
            handle,
            lite_topic,
            until,
            has_result: false,
            answer: self.answer.clone(),
        }
    }
}

/// The answer to ReceiveMessage. Its messages come back at once if the call ends before the
/// connection has taken them. The connection takes up to 32 KiB before it writes anything.
pub(crate) struct ReceiveStream {
    endpoint: Arc<Endpoint>,
    client: Arc<Client>,
    answers: MessageStream<ReceiveMessageResponse>,
    unseen: Vec<InFlightMessage>,
    /// Bytes of the stored messages.
    pub len: usize,
    /// The code of its status.
    pub code: Code,
}

impl Stream for ReceiveStream {
    type Item = Result<ReceiveMessageResponse, tonic::Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let answer = ready!(self.answers.as_mut().poll_next(context));
        if answer.is_none() {
            self.unseen.clear();
        }
        Poll::Ready(answer)
    }
}

impl Drop for ReceiveStream {
    fn drop(&mut self) {
        let unseen = std::mem::take(&mut self.unseen);
        for in_flight in unseen.iter().filter(|in_flight| in_flight.answer.is_some()) {
            self.client.release(&in_flight.handle.to_string());
        }
        self.endpoint.give_back_soon(&self.client, unseen, true);
    }
}

fn invisible(ms: i64) -> Result<i64, GrpcError> {
    let refuse = |text| Err(GrpcError::new(Code::IllegalInvisibleTime, text));
    if ms < INVISIBLE_MS_MIN {
        return refuse(format!(
            "the invisibleTime is too small. min is {INVISIBLE_MS_MIN}, it is {ms}"
        ));
    }
    if ms > INVISIBLE_MS_MAX {
        return refuse(format!(
            "the invisibleTime is too large. max is {INVISIBLE_MS_MAX}, it is {ms}"
        ));
    }
    Ok(ms)
}

/// The first offset of each queue, by the kind of its topic and its id: `kind queue start;…`.
fn starts(text: &str) -> BTreeMap<(char, i32), i64> {
    let item = |item: &str| {
        let mut parts = item.split(' ');
        let kind = parts.next()?.chars().next()?;
        Some(((kind, parts.next()?.parse().ok()?), parts.next()?.parse().ok()?))
    };
    text.split(';').filter_map(item).collect()
}

/// How often messages of ordered queues were delivered before.
struct DeliveryCounts<'a>(Vec<&'a str>);

impl<'a> DeliveryCounts<'a> {
    fn of(text: &'a str) -> Self {
        Self(text.split(';').filter(|item| !item.is_empty()).collect())
    }

    /// By the message's own item, `kind qoQUEUE%OFFSET count`, else by its queue's. Answers with lite
    /// topics have one number for each message.
    fn get(&self, nth: usize, queue: i32, offset: i64) -> Option<i32> {
        if self.0.is_empty() {
            return None;
        }
        let of = |key: &str| {
            let mut items = self.0.iter().map(|item| item.split(' '));
            let mut found = items.find(|parts| parts.clone().nth(1) == Some(key))?;
            found.nth(2)?.parse().ok()
        };
        let own = of(&format!("qo{queue}%{offset}")).or_else(|| of(&queue.to_string()));
        own.or_else(|| self.0.get(nth)?.parse().ok())
    }
}

/// The offset of a message in its lite topic.
fn lite_offset(message: &Stored) -> i64 {
    let lite = message.property(LITE_TOPIC).unwrap_or_default();
    let queues = message.property(INNER_MULTI_DISPATCH).unwrap_or_default().split(',');
    let offsets = message.property(INNER_MULTI_QUEUE_OFFSET).unwrap_or_default().split(',');
    let mut pairs = queues.zip(offsets).filter(|(queue, _)| queue.rsplit('$').next() == Some(lite));
    pairs.next().and_then(|(_, offset)| offset.parse().ok()).unwrap_or(message.queue_offset)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures_util::FutureExt;
    use skua_protocol::body::SubscriptionGroupConfig;
    use skua_protocol::service::{ConnectionId, Peer, Service};
    use skua_protocol::{RequestCode, json};

    use super::*;
    use crate::brokers::LocalBroker;
    use crate::endpoint::tests::{Still, caller, options};
    use crate::message::duration;
    use crate::proto::telemetry_command::Command as TelemetryPayload;
    use crate::proto::{
        ClientType, MessageQueue, Settings, Subscription, TelemetryCommand, settings,
    };

    /// A broker that has every group and no message. It keeps the pops.
    #[derive(Default)]
    struct Empty(Mutex<Vec<Command>>);

    impl Service for Empty {
        fn serve(
            self: Arc<Self>,
            _: &Arc<dyn Peer>,
            request: Command,
            _: Millis,
        ) -> ServiceOutcome {
            ServiceOutcome::Reply(match RequestCode::from_i32(request.code) {
                Some(RequestCode::PopMessage) => {
                    self.0.lock().expect("no test thread panicked").push(request);
                    Command::error(ResponseCode::PollingTimeout, "")
                }
                _ => {
                    Command::success().with_body(json::to_vec(&SubscriptionGroupConfig::default()))
                }
            })
        }

        fn closed(&self, _: ConnectionId, _: Millis) {}
    }

    #[test]
    fn a_receive_waits_as_long_as_the_call_or_else_the_settings_say() {
        let broker = Arc::new(Empty::default());
        let one = LocalBroker::new("broker-a", broker.clone(), Arc::new(Still), None);
        let endpoint = Endpoint::new(Arc::new(one), Arc::new(Still), None, options());
        let caller = caller(None);
        let named = |name: &str| {
            Some(Resource { resource_namespace: String::new(), name: name.to_owned() })
        };
        let subscription = Subscription {
            group: named("G"),
            long_polling_timeout: Some(duration(10_000)),
            ..Subscription::default()
        };
        let settings = Settings {
            client_type: Some(ClientType::SimpleConsumer as i32),
            pub_sub: Some(settings::PubSub::Subscription(subscription)),
            ..Settings::default()
        };
        let told =
            TelemetryCommand { status: None, command: Some(TelemetryPayload::Settings(settings)) };
        let client = endpoint.client(&caller).expect("there is room");
        endpoint.told(&client, &told).now_or_never().expect("at once").expect("good settings");

        for asked in [None, Some(3_000), Some(0)] {
            let request = ReceiveMessageRequest {
                group: named("G"),
                message_queue: Some(MessageQueue { topic: named("T"), ..MessageQueue::default() }),
                batch_size: 1,
                invisible_duration: Some(duration(10_000)),
                long_polling_timeout: asked.map(duration),
                ..ReceiveMessageRequest::default()
            };
            let received = endpoint.receive(&caller, request).now_or_never().expect("at once");
            assert!(received.is_ok());
        }
        let pops = broker.0.lock().expect("no test thread panicked");
        let header = |pop: &Command| pop.header::<PopMessage>().expect("well-formed");
        let waits: Vec<_> = pops.iter().map(|pop| header(pop).poll_time).collect();
        assert_eq!(waits, [10_060, 3_060, 0]);
    }

    #[test]
    fn the_texts_of_a_pops_answer_are_read() {
        assert_eq!(starts("0 0 4;2 0 7"), [(('0', 0), 4), (('2', 0), 7)].into());
        let counts = DeliveryCounts::of("0 qo1%4 2;0 1 0");
        assert_eq!(
            [counts.get(0, 1, 4), counts.get(1, 1, 5), counts.get(2, 3, 5)],
            [Some(2), Some(0), None]
        );
        assert_eq!(DeliveryCounts::of("3;4").get(1, 0, 9), Some(4));
    }
}
