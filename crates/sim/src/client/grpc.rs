//! Producers and simple consumers of the gRPC protocol. Their route leads to a proxy.

use std::cell::Cell;
use std::rc::Rc;

use skua_checker::{EventKind, MessageId, MessageKind, Position, SendOutcome};
use skua_grpc::proto::receive_message_response::Content;
use skua_grpc::proto::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, Code, Message, MessageQueue,
    MessageType, QueryRouteRequest, QueryRouteResponse, ReceiveMessageRequest,
    ReceiveMessageResponse, Resource, SendMessageRequest, SendMessageResponse, Status,
    SystemProperties,
};

use super::push::CONSUME_FAILURES_MAX;
use super::{Client, TIMEOUT_MS, body_of, invisible_time, is_retry_receipt, pop, producer};
use crate::grpc;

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

/// One attempt to send a message. The error says why it is not acknowledged.
pub(crate) async fn send(
    client: &Client,
    topic: &str,
    id: MessageId,
    kind: MessageKind,
    message_group: Option<i32>,
    timeout_ms: i64,
) -> Result<(), String> {
    let mut system = SystemProperties {
        message_id: format!("{:032X}", id.0),
        message_type: MessageType::Normal as i32,
        ..SystemProperties::default()
    };
    if let Some(number) = message_group {
        system.message_group = Some(format!("key{number}"));
        system.message_type = MessageType::Fifo as i32;
    }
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
        Some(sent) if is_ok(sent.status.as_ref()) => Ok(()),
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
        let is_ordered = habits.has_message_groups && kind == MessageKind::Plain;
        let order_key = is_ordered.then(|| world.below(4) as i32);
        for _ in 0..SEND_ATTEMPTS {
            history.note(EventKind::Sends { message, topic: topic.clone(), order_key, kind });
            match send(&client, &topic, message, kind, order_key, TIMEOUT_MS).await {
                Ok(()) => {
                    history.note(EventKind::Acknowledged { message, position: None });
                    break;
                }
                Err(why) => history.note(EventKind::NotAcknowledged {
                    message,
                    outcome: SendOutcome::Unknown,
                    why,
                }),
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
        let note = |message: Message| {
            let system = message.system_properties.unwrap_or_default();
            let receipt = system.receipt_handle.as_deref().unwrap_or_default();
            let pop_time = receipt.split(' ').nth(1).and_then(|time| time.parse().ok());
            let invisible = invisible_time(pop_time.expect("a receipt"), INVISIBLE_SECONDS * 1000);
            let position = (!is_retry_receipt(receipt)).then(|| Position {
                replica_set: u8::from(!receipt.contains("broker-a")),
                queue: system.queue_id,
                offset: system.queue_offset.unwrap_or_default(),
            });
            Some((
                client.note_body(group, &message.body, position, Some(invisible))?,
                system,
                invisible,
            ))
        };
        for (id, system, invisible) in Vec::from_iter(messages.into_iter().filter_map(note)) {
            let may_fail =
                habits.forgets_one_in > 0 && system.delivery_attempt <= Some(CONSUME_FAILURES_MAX);
            if may_fail && world.one_in(habits.forgets_one_in) {
                if habits.is_ordered {
                    break;
                }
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
            let (client, group) = (client.clone(), group.clone());
            world.spawn(client.owner, async move {
                let answer =
                    call::<AckMessageResponse>(&client, "AckMessage", &request, TIMEOUT_MS).await;
                if answer.iter().any(|answer| is_ok(answer.status.as_ref())) {
                    client.note_ack(&group, id, invisible);
                }
            });
        }
    }
}
