//! Producers and simple consumers of the gRPC protocol. Their route leads to a proxy.

use std::cell::Cell;
use std::rc::Rc;

use skua_grpc::proto::receive_message_response::Content;
use skua_grpc::proto::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, Code, Message, MessageQueue,
    MessageType, QueryRouteRequest, QueryRouteResponse, ReceiveMessageRequest,
    ReceiveMessageResponse, Resource, SendMessageRequest, SendMessageResponse, Status,
    SystemProperties,
};

use super::push::CONSUME_FAILURES_MAX;
use super::{Client, TIMEOUT_MS, body_of, pop, producer};
use crate::grpc;
use crate::history::{EventKind, MessageId, MessageKind};

/// The default of `maxAttempts` in the official producers.
const SEND_ATTEMPTS: u32 = 3;
const LONG_POLL_SECONDS: i64 = 5;
/// The proxy accepts no shorter invisible time.
const INVISIBLE_SECONDS: i64 = 10;

pub fn named(name: &str) -> Option<Resource> {
    Some(Resource { name: name.to_owned(), ..Resource::default() })
}

fn is_ok(status: Option<&Status>) -> bool {
    status.is_some_and(|status| status.code == Code::Ok as i32)
}

/// The messages of the answer. There are none if the call has failed.
pub(crate) async fn call<A: prost::Message + Default>(
    client: &Client,
    method: &str,
    request: &impl prost::Message,
    timeout_ms: i64,
) -> Vec<A> {
    let call = grpc::call(method, request, &client.id(), timeout_ms);
    let answer = client.link.call(call, timeout_ms).await;
    answer.map(|answer| grpc::messages(&answer)).unwrap_or_default()
}

/// One attempt to send a message. Returns its queue offset, or why it is not acknowledged.
pub(crate) async fn send(
    client: &Client,
    topic: &str,
    id: MessageId,
    kind: MessageKind,
    timeout_ms: i64,
) -> Result<i64, String> {
    let mut system = SystemProperties {
        message_id: format!("{:032X}", id.0),
        message_type: MessageType::Normal as i32,
        ..SystemProperties::default()
    };
    if let MessageKind::Timer(ms) = kind {
        let (at, time) =
            (client.world.now().plus(ms).0, system.delivery_timestamp.insert(<_>::default()));
        (time.seconds, time.nanos) = (at / 1000, (at % 1000) as i32 * 1_000_000);
        system.message_type = MessageType::Delay as i32;
    }
    let (topic, body) = (named(topic), body_of(id).into());
    let message = Message { topic, body, system_properties: Some(system), ..Message::default() };
    let request = SendMessageRequest { messages: vec![message] };
    match call::<SendMessageResponse>(client, "SendMessage", &request, timeout_ms).await.pop() {
        Some(sent) if is_ok(sent.status.as_ref()) => Ok(sent.entries[0].offset),
        Some(refused) => Err(refused.status.unwrap_or_default().message),
        None => Err("no answer".to_owned()),
    }
}

/// Sends until `stops` is true.
pub(crate) async fn produce(
    client: Rc<Client>,
    habits: producer::ProducerOptions,
    numbers: producer::MessageIdGenerator,
    stops: Rc<Cell<bool>>,
) {
    let Client { world, history, .. } = &*client;
    while !stops.get() {
        let (message, (topic, _)) = (numbers.next(), world.pick(&habits.topics));
        let kind = world.pick(&habits.kinds);
        for _ in 0..SEND_ATTEMPTS {
            // The proxy chooses the queue.
            history.note(EventKind::Sends { message, topic: topic.clone(), queue: -1, kind });
            match send(&client, &topic, message, kind, TIMEOUT_MS).await {
                Ok(queue_offset) => {
                    history.note(EventKind::Acknowledged { message, queue_offset });
                    break;
                }
                Err(why) => history.note(EventKind::NotAcknowledged { message, why }),
            }
        }
        world.sleep(world.between(1, habits.pause_ms)).await;
    }
}

/// One queue of each broker that has the topic. Empty if the call has failed.
pub(crate) async fn route(client: &Client, topic: &str) -> Vec<MessageQueue> {
    let request = QueryRouteRequest { topic: named(topic), endpoints: None };
    let answer = call::<QueryRouteResponse>(client, "QueryRoute", &request, TIMEOUT_MS).await.pop();
    answer
        .into_iter()
        .flat_map(|route| route.message_queues)
        .filter(|queue| queue.id == 0)
        .collect()
}

/// The messages that a long poll of `poll_s` seconds gets; `None` if the call has failed.
pub(crate) async fn receive(
    client: &Client,
    group: &str,
    queue: &MessageQueue,
    poll_s: i64,
) -> Option<Vec<Message>> {
    let mut request = ReceiveMessageRequest {
        group: named(group),
        message_queue: Some(queue.clone()),
        batch_size: 1 + client.world.below(32) as i32,
        ..ReceiveMessageRequest::default()
    };
    request.invisible_duration.get_or_insert_default().seconds = INVISIBLE_SECONDS;
    request.long_polling_timeout.get_or_insert_default().seconds = poll_s;
    let timeout_ms = poll_s * 1000 + TIMEOUT_MS;
    let parts: Vec<ReceiveMessageResponse> =
        call(client, "ReceiveMessage", &request, timeout_ms).await;
    let (mut messages, mut is_served) = (Vec::new(), false);
    for content in parts.into_iter().filter_map(|part| part.content) {
        match content {
            Content::Message(message) => messages.push(message),
            Content::Status(status) => {
                is_served = is_ok(Some(&status)) || status.code == Code::MessageNotFound as i32;
            }
            Content::DeliveryTimestamp(_) => {}
        }
    }
    is_served.then_some(messages)
}

/// Receives from the brokers of a topic in turn, until the client ends.
pub(crate) async fn consume(
    client: Rc<Client>,
    habits: pop::PopConsumerOptions,
    topic: String,
    brokers: usize,
) {
    let (Client { world, history, .. }, group) = (&*client, &habits.group);
    let mut queues = Vec::new();
    while queues.len() < brokers {
        world.sleep(100).await;
        queues = route(&client, &topic).await;
    }
    // A new group starts at each broker with the first receive there.
    let mut served = 0;
    loop {
        let poll_s = if served < brokers { 0 } else { LONG_POLL_SECONDS };
        let nth = if served < brokers { served } else { world.below(brokers as u64) as usize };
        let Some(messages) = receive(&client, group, &queues[nth], poll_s).await else {
            world.pause(1000).await;
            continue;
        };
        served += 1;
        if served == brokers {
            history.note(EventKind::GroupBegins { group: group.clone(), topic: topic.clone() });
        }
        for message in messages {
            let system = message.system_properties.unwrap_or_default();
            let offset = system.queue_offset.unwrap_or_default();
            let (position, is_retry) =
                ((system.queue_id, offset), system.delivery_attempt > Some(1));
            let Some(id) = client.note_body(group, &message.body, position, is_retry) else {
                continue;
            };
            let may_fail =
                habits.forgets_one_in > 0 && system.delivery_attempt <= Some(CONSUME_FAILURES_MAX);
            if may_fail && world.one_in(habits.forgets_one_in) {
                continue;
            }
            history.note(EventKind::Consumed { message: id, group: group.clone() });
            let entry = AckMessageEntry {
                message_id: system.message_id,
                receipt_handle: system.receipt_handle.unwrap_or_default(),
                lite_topic: None,
            };
            let request = AckMessageRequest {
                group: named(group),
                topic: named(&topic),
                entries: vec![entry],
            };
            let client = client.clone();
            world.spawn(client.owner, async move {
                call::<AckMessageResponse>(&client, "AckMessage", &request, TIMEOUT_MS).await;
            });
        }
    }
}
