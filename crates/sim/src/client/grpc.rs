//! Producers and simple consumers of the gRPC protocol. Their route leads to a proxy.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use skua_checker::{EventKind, Interval, MessageId, MessageKind, Position, SendOutcome};
use skua_grpc::proto::receive_message_response::Content;
use skua_grpc::proto::settings::PubSub;
use skua_grpc::proto::telemetry_command::Command as TelemetryPayload;
use skua_grpc::proto::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, ClientType, Code,
    EndTransactionRequest, EndTransactionResponse, HeartbeatRequest, HeartbeatResponse, Message,
    MessageQueue, MessageType, Publishing, QueryRouteRequest, QueryRouteResponse,
    ReceiveMessageRequest, ReceiveMessageResponse, Resource, SendMessageRequest,
    SendMessageResponse, Settings, Status, SystemProperties, TelemetryCommand,
    TransactionResolution, TransactionSource,
};

use super::push::CONSUME_FAILURES_MAX;
use super::{Client, TIMEOUT_MS, body_of, invisible_time, is_retry_receipt, pop, producer};
use crate::grpc;

/// The default of `maxAttempts` in the official producers.
const SEND_ATTEMPTS: u32 = 3;
pub(super) const LONG_POLL_SECONDS: i64 = 5;
const HEARTBEAT_INTERVAL_MS: i64 = 10_000;
/// A telemetry stream has no time limit, so this is longer than any history.
const STREAM_TIMEOUT_MS: i64 = 86_400_000;
/// The proxy accepts no shorter invisible time.
const INVISIBLE_SECONDS: i64 = 10;

pub fn named(name: &str) -> Option<Resource> {
    Some(Resource { name: name.to_owned(), ..Resource::default() })
}

pub(super) fn is_ok(status: Option<&Status>) -> bool {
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

/// Keeps a telemetry stream open, and sends heartbeats. The server's commands come as notices.
pub(super) async fn keep_session(client: Rc<Client>, kind: ClientType, pub_sub: PubSub) {
    let settings =
        Settings { client_type: Some(kind as i32), pub_sub: Some(pub_sub), ..Settings::default() };
    let opening =
        TelemetryCommand { status: None, command: Some(TelemetryPayload::Settings(settings)) };
    let heartbeat = HeartbeatRequest { group: None, client_type: kind as i32 };
    loop {
        let until_silent = async {
            client.world.sleep(200).await;
            // A real heartbeat shares its connection with the stream, so both end together.
            while call::<HeartbeatResponse>(&client, "Heartbeat", &heartbeat, TIMEOUT_MS)
                .await
                .iter()
                .any(|answer| is_ok(answer.status.as_ref()))
            {
                client.world.pause(HEARTBEAT_INTERVAL_MS).await;
            }
        };
        tokio::select! {
            biased;
            _ = call::<TelemetryCommand>(&client, "Telemetry", &opening, STREAM_TIMEOUT_MS) => {}
            () = until_silent => {}
        }
        client.world.pause(1000).await;
    }
}

/// One attempt to send a message. Returns the id of its transaction. The error says why it is not acknowledged.
pub(crate) async fn send(
    client: &Client,
    topic: &str,
    id: MessageId,
    kind: MessageKind,
    message_group: Option<i32>,
    timeout_ms: i64,
) -> Result<String, String> {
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
    if kind == MessageKind::Transaction {
        system.message_type = MessageType::Transaction as i32;
    }
    let (topic, body) = (named(topic), body_of(id).into());
    let message = Message { topic, body, system_properties: Some(system), ..Message::default() };
    let request = SendMessageRequest { messages: vec![message] };
    match call::<SendMessageResponse>(client, "SendMessage", &request, timeout_ms).await.pop() {
        Some(sent) if is_ok(sent.status.as_ref()) => {
            Ok(sent.entries.into_iter().map(|entry| entry.transaction_id).collect())
        }
        Some(refused) => Err(refused.status.unwrap_or_default().message),
        None => Err("no answer".to_owned()),
    }
}

/// The decisions of a producer's application about its transactions.
type Decisions = Rc<RefCell<BTreeMap<MessageId, bool>>>;

async fn end_transaction(
    client: &Client,
    message: MessageId,
    commits: bool,
    request: EndTransactionRequest,
) {
    let resolution =
        if commits { TransactionResolution::Commit } else { TransactionResolution::Rollback };
    let request = EndTransactionRequest {
        message_id: format!("{:032X}", message.0),
        resolution: resolution as i32,
        ..request
    };
    call::<EndTransactionResponse>(client, "EndTransaction", &request, TIMEOUT_MS).await;
}

async fn answer_checks(client: Rc<Client>, decisions: Decisions) {
    loop {
        for told in grpc::messages::<TelemetryCommand>(&client.link.notice().await) {
            if let Some(TelemetryPayload::RecoverOrphanedTransactionCommand(asked)) = told.command
                && let Some(Message { topic, body, .. }) = asked.message
                && let Some(message) = client.identify(&body)
            {
                let Some(commits) = decisions.borrow().get(&message).copied() else { continue };
                let (transaction_id, source) =
                    (asked.transaction_id, TransactionSource::SourceServerCheck as i32);
                let request =
                    EndTransactionRequest { topic, transaction_id, source, ..<_>::default() };
                end_transaction(&client, message, commits, request).await;
            }
        }
    }
}

/// Sends until `stops` is true. All producers share their decisions, because the broker may ask any.
pub(crate) async fn produce(
    client: Rc<Client>,
    habits: producer::ProducerOptions,
    numbers: producer::MessageIdGenerator,
    stops: Rc<Cell<bool>>,
    decisions: Decisions,
) {
    let Client { world, history, .. } = &*client;
    if habits.kinds.contains(&MessageKind::Transaction) {
        let topics = habits.topics.iter().filter_map(|(topic, _)| named(topic)).collect();
        let publishing = PubSub::Publishing(Publishing { topics, ..Publishing::default() });
        world.spawn(client.owner, keep_session(client.clone(), ClientType::Producer, publishing));
        world.spawn(client.owner, answer_checks(client.clone(), decisions.clone()));
    }
    while !stops.get() {
        let (message, (topic, _)) = (numbers.next(), world.pick(&habits.topics));
        let kind = world.pick(&habits.kinds);
        let is_ordered = habits.has_message_groups && kind == MessageKind::Plain;
        let order_key = is_ordered.then(|| world.below(4) as i32);
        for _ in 0..SEND_ATTEMPTS {
            history.note(EventKind::Sends { message, topic: topic.clone(), order_key, kind });
            match send(&client, &topic, message, kind, order_key, TIMEOUT_MS).await {
                Ok(transaction_id) => {
                    history.note(EventKind::Acknowledged { message, position: None });
                    if kind == MessageKind::Transaction {
                        let commits = !world.one_in(4);
                        decisions.borrow_mut().insert(message, commits);
                        history.note(EventKind::Decided { message, commits });
                        let request = EndTransactionRequest {
                            topic: named(&topic),
                            transaction_id,
                            ..<_>::default()
                        };
                        // Sometimes the broker must ask for the result.
                        if !world.one_in(4) {
                            end_transaction(&client, message, commits, request).await;
                        }
                    }
                    break;
                }
                Err(why) => history.note(EventKind::NotAcknowledged {
                    message,
                    outcome: SendOutcome::Unknown,
                    why,
                }),
            }
        }
        decisions.borrow_mut().entry(message).or_insert(false);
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
    poll(client, request, poll_s).await
}

pub(super) async fn poll(
    client: &Client,
    mut request: ReceiveMessageRequest,
    poll_s: i64,
) -> Option<Vec<Message>> {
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

/// Records a delivery. Returns the message's id, its properties, and its invisible time.
pub(super) fn note_delivery(
    client: &Client,
    group: &str,
    message: Message,
    invisible_ms: i64,
) -> Option<(MessageId, SystemProperties, Interval)> {
    let system = message.system_properties.unwrap_or_default();
    let receipt = system.receipt_handle.as_deref().unwrap_or_default();
    let pop_time = receipt.split(' ').nth(1).and_then(|time| time.parse().ok());
    let invisible = invisible_time(pop_time.expect("a receipt"), invisible_ms);
    let position = (!is_retry_receipt(receipt)).then(|| Position {
        replica_set: u8::from(!receipt.contains("broker-a")),
        queue: system.queue_id,
        offset: system.queue_offset.unwrap_or_default(),
    });
    Some((client.note_body(group, &message.body, position, Some(invisible))?, system, invisible))
}

/// Returns true if the acknowledgement is confirmed.
pub(super) async fn acknowledge(
    client: &Client,
    group: &str,
    topic: &str,
    system: SystemProperties,
) -> bool {
    let entry = AckMessageEntry {
        message_id: system.message_id,
        receipt_handle: system.receipt_handle.unwrap_or_default(),
        lite_topic: None,
    };
    let request =
        AckMessageRequest { group: named(group), topic: named(topic), entries: vec![entry] };
    let answer = call::<AckMessageResponse>(client, "AckMessage", &request, TIMEOUT_MS).await;
    answer.iter().any(|answer| is_ok(answer.status.as_ref()))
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
        let note = |message| note_delivery(&client, group, message, INVISIBLE_SECONDS * 1000);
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
            let (client, group, topic) = (client.clone(), group.clone(), topic.clone());
            world.spawn(client.owner, async move {
                if acknowledge(&client, &group, &topic, system).await {
                    client.note_ack(&group, id, invisible);
                }
            });
        }
    }
}
