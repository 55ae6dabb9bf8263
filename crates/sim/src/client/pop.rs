//! Consumers that pop messages. The broker tracks each message, and delivers it again if it is not
//! acknowledged in time.

use std::collections::BTreeMap;
use std::rc::Rc;

use skua_checker::{Anomaly, EventKind, MessageId};
use skua_protocol::body::{ConsumeType, QueryAssignmentBody};
use skua_protocol::properties::POP_CK;
use skua_protocol::record::Message;
use skua_protocol::request::{
    AckMessage, ChangeMessageInvisibleTime, ChangeMessageInvisibleTimeResponse, PopMessage,
    PopMessageResponse, QueryAssignment,
};
use skua_protocol::{Command, ResponseCode, json};

use super::push::CONSUME_FAILURES_MAX;
use super::{Client, HEARTBEAT_INTERVAL_MS, TIMEOUT_MS, invisible_time};
use crate::cluster::Cluster;
use crate::planted::InjectedBug;

const LONG_POLL_TIMEOUT_MS: i64 = 15_000;

#[derive(Clone, Debug)]
pub(crate) struct PopConsumerOptions {
    pub group: String,
    pub topics: Vec<(String, i32)>,
    pub invisible_ms: i64,
    pub is_ordered: bool,
    /// One in this many messages is not acknowledged; 0 means none.
    pub forgets_one_in: u64,
    /// The longest time that the application needs for a message.
    pub work_ms: i64,
}

struct PopConsumer {
    client: Rc<Client>,
    habits: PopConsumerOptions,
}

pub(crate) fn start(client: &Rc<Client>, habits: &PopConsumerOptions) {
    let consumer = Rc::new(PopConsumer { client: client.clone(), habits: habits.clone() });
    let world = client.world.clone();
    world.spawn(client.owner, async move {
        let topics: Vec<String> =
            consumer.habits.topics.iter().map(|(topic, _)| topic.clone()).collect();
        let heartbeat = consumer.client.heartbeat_of_consumer(
            &consumer.habits.group,
            ConsumeType::Pop,
            &topics,
            consumer.client.world.now(),
        );
        let mut has_begun = false;
        loop {
            let taken = consumer.client.beat(&heartbeat).await;
            if taken && !std::mem::replace(&mut has_begun, true) {
                for topic in &topics {
                    let (group, topic) = (consumer.habits.group.clone(), topic.clone());
                    consumer
                        .client
                        .history
                        .note(EventKind::GroupBegins { group, topic: topic.clone() });
                    let popping = pop(consumer.clone(), topic);
                    consumer.client.world.spawn(consumer.client.owner, popping);
                }
            }
            let pause = if has_begun { HEARTBEAT_INTERVAL_MS } else { 1000 };
            consumer.client.world.pause(pause).await;
        }
    });
}

async fn pop(consumer: Rc<PopConsumer>, topic: String) {
    let PopConsumer { client, habits } = &*consumer;
    loop {
        let request = Command::request(&PopMessage {
            consumer_group: habits.group.as_str().into(),
            topic: topic.as_str().into(),
            queue_id: -1,
            max_msg_nums: 1 + client.world.below(32) as i32,
            invisible_time: habits.invisible_ms,
            poll_time: LONG_POLL_TIMEOUT_MS,
            born_time: client.world.now().0,
            init_mode: 0,
            exp_type: Some("TAG".into()),
            exp: Some("*".into()),
            order: Some(habits.is_ordered),
            attempt_id: None,
        });
        match client.link.call(request, LONG_POLL_TIMEOUT_MS + 10_000).await {
            Ok(answer) if answer.code == ResponseCode::Success as i32 => {
                let Ok(header) = answer.header::<PopMessageResponse>() else { continue };
                let messages = Message::decode_all(&answer.body).unwrap_or_default();
                let consumer = consumer.clone();
                client.world.spawn(client.owner, async move {
                    consumer.consume(&header, messages).await;
                });
            }
            // There was no message.
            Ok(answer) if matches!(answer.code, 209 | 210 | 19) => {}
            _ => client.world.pause(3000).await,
        }
    }
}

/// The first offset of the check point, by kind of topic and queue id.
fn start_offsets(text: &str) -> BTreeMap<(String, i32), String> {
    let items = text.split(';').filter_map(|item| {
        let mut parts = item.split(' ');
        let (kind, queue, start) = (parts.next()?, parts.next()?, parts.next()?);
        Some(((kind.to_owned(), queue.parse().ok()?), start.to_owned()))
    });
    items.collect()
}

impl PopConsumer {
    async fn consume(&self, header: &PopMessageResponse, messages: Vec<Message>) {
        let Self { client, habits } = self;
        let starts = start_offsets(header.start_offset_info.as_deref().unwrap_or_default());
        let invisible = invisible_time(header.pop_time, habits.invisible_ms);
        let ids: Vec<Option<MessageId>> = messages
            .iter()
            .map(|message| client.note_delivery(&habits.group, message, Some(invisible)))
            .collect();
        for (message, id) in messages.iter().zip(ids) {
            client.world.sleep(client.world.between(0, habits.work_ms)).await;
            let Some(id) = id else { continue };
            let mut invisible = invisible;
            let Some(mut receipt) = Receipt::of(message, header, &starts) else {
                let text = format!("{id} without a place in the receipt of its pop");
                client.history.report(Anomaly::CorruptMessage, text);
                continue;
            };
            let may_fail =
                habits.forgets_one_in > 0 && message.reconsume_times < CONSUME_FAILURES_MAX;
            if may_fail && client.world.one_in(habits.forgets_one_in) {
                if habits.is_ordered {
                    return;
                }
                if client.world.one_in(2) {
                    if client.link.route.site.planted == Some(InjectedBug::PopsCountAsAcknowledged)
                    {
                        self.acknowledge(message, &receipt).await;
                    }
                    continue;
                }
                // The application needs more time.
                let request = Command::request(&ChangeMessageInvisibleTime {
                    consumer_group: habits.group.as_str().into(),
                    topic: receipt.topic(message, &habits.group).into(),
                    queue_id: message.queue_id,
                    extra_info: receipt.text(message).into(),
                    offset: message.queue_offset,
                    invisible_time: habits.invisible_ms,
                    lite_topic: None,
                    suspend: None,
                    only_in_flight: None,
                    keep_receipt: None,
                });
                let answer = client.link.call(request, TIMEOUT_MS).await;
                if !answer.as_ref().is_ok_and(|it| it.code == 0)
                    || client.history.now() >= invisible.1
                {
                    client.history.note(EventKind::RenewalInDoubt {
                        message: id,
                        group: habits.group.clone(),
                    });
                }
                let Ok(answer) = answer else { continue };
                let changed = answer.header::<ChangeMessageInvisibleTimeResponse>();
                let Ok(changed) = changed else { continue };
                if answer.code != 0 || client.world.one_in(2) {
                    continue;
                }
                invisible = invisible_time(changed.pop_time, habits.invisible_ms);
                receipt.start = message.queue_offset.to_string();
                receipt.pop = (changed.pop_time, changed.invisible_time, changed.revive_qid);
            }
            // The application has finished, even if the acknowledgement fails.
            client.history.note(EventKind::Consumed { message: id, group: habits.group.clone() });
            let is_master = client.has_route_to_master();
            if self.acknowledge(message, &receipt).await && is_master {
                client.note_ack(&habits.group, id, invisible);
            } else if habits.is_ordered {
                return;
            }
        }
    }

    async fn acknowledge(&self, message: &Message, receipt: &Receipt) -> bool {
        let request = Command::request(&AckMessage {
            consumer_group: self.habits.group.as_str().into(),
            topic: receipt.topic(message, &self.habits.group).into(),
            queue_id: message.queue_id,
            extra_info: receipt.text(message).into(),
            offset: message.queue_offset,
            lite_topic: None,
        });
        self.client.link.call(request, TIMEOUT_MS).await.is_ok_and(|answer| answer.code == 0)
    }
}

/// The data for acknowledging a popped message.
struct Receipt {
    /// The first offset of the check point.
    start: String,
    /// When the message was popped, for how long, and the revive queue.
    pop: (i64, i64, i32),
    /// `0` if the message is from its topic; `1` or `2` if it is from the group's retry topic,
    /// whose name has two forms.
    kind: String,
}

impl Receipt {
    /// The broker sends the receipt with a message from a retry topic, because such a message is
    /// shown with its first topic. For other messages, clients make the receipt from texts in the
    /// answer.
    fn of(
        message: &Message,
        header: &PopMessageResponse,
        starts: &BTreeMap<(String, i32), String>,
    ) -> Option<Self> {
        if let Some(given) = message.property(POP_CK) {
            let parts: Vec<&str> = given.split(' ').collect();
            let [start, time, invisible, revive, kind, ..] = parts[..] else { return None };
            let pop = (time.parse().ok()?, invisible.parse().ok()?, revive.parse().ok()?);
            return Some(Self { start: start.to_owned(), pop, kind: kind.to_owned() });
        }
        let kind = "0".to_owned();
        let start = starts.get(&(kind.clone(), message.queue_id))?.clone();
        let pop = (header.pop_time, header.invisible_time, header.revive_qid);
        Some(Self { start, pop, kind })
    }

    fn text(&self, message: &Message) -> String {
        let Self { start, pop: (time, invisible, revive), kind } = self;
        let (queue, offset) = (message.queue_id, message.queue_offset);
        format!("{start} {time} {invisible} {revive} {kind} broker-a {queue} {offset}")
    }

    /// The topic that the message was popped from.
    fn topic(&self, message: &Message, group: &str) -> String {
        match &*self.kind {
            "1" => format!("%RETRY%{group}_{}", message.topic),
            "2" => format!("%RETRY%{group}+{}", message.topic),
            _ => message.topic.to_string(),
        }
    }
}

/// Asks for a group's queues again and again, as a consumer does that lets the broker assign them.
pub(crate) async fn ask_for_assignments(cluster: Rc<Cluster>) {
    let (client, plan) = (Client::new(&cluster.route), &cluster.plan);
    while !cluster.sending_ends.get() {
        let asked = QueryAssignmentBody {
            client_id: client.id(),
            consumer_group: client.world.pick(&plan.groups).name,
            strategy_name: "AVG".to_owned(),
            topic: client.world.pick(&plan.topics).0,
            ..QueryAssignmentBody::default()
        };
        let request = Command::request(&QueryAssignment {}).with_body(json::to_vec(&asked));
        let _ = client.link.call(request, TIMEOUT_MS).await;
        client.world.pause(5000).await;
    }
}
