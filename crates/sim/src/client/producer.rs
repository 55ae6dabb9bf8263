//! Producers: they send messages, repeat sends without an answer, and end their transactions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use skua_checker::{EventKind, MessageId, MessageKind, Position, SendOutcome};
use skua_protocol::properties::{
    DELAY, KEYS, PGROUP, PropertiesEditor, TIMER_DELAY_MS, TRAN_MSG, UNIQ_KEY,
};
use skua_protocol::record::FLAG_TRANSACTION_PREPARED;
use skua_protocol::request::{
    CheckTransactionState, EndTransaction, SendMessage, SendMessageResponse, SendMessageV2,
    TRANSACTION_COMMIT, TRANSACTION_ROLLBACK, TRANSACTION_UNKNOWN,
};
use skua_protocol::{Command, RequestCode, ResponseCode};

use super::{Client, HEARTBEAT_INTERVAL_MS, TIMEOUT_MS, body_of, light_queue_of};
use crate::plan::{ConsumeMode, DELAY_LEVELS, Feature, SimulationPlan};
use crate::scenario;
use crate::wire::SimCallError;
use crate::world::SimExecutor;

/// The most attempts to send a message, as `retryTimesWhenSendFailed` says.
const SEND_ATTEMPTS: u32 = 3;
/// The topic of [`send_bulk`].
pub(crate) const BULK_TOPIC: &str = "Bulk";

/// The messages that a producer sends, and how fast.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProducerOptions {
    pub topics: Vec<(String, i32)>,
    pub kinds: Vec<MessageKind>,
    /// The longest pause between two messages.
    pub pause_ms: i64,
    /// True if all pauses are nearly equal, and there are no bursts.
    pub is_steady: bool,
    pub has_light_queues: bool,
    pub has_message_groups: bool,
}

impl ProducerOptions {
    pub(crate) fn of(plan: &SimulationPlan) -> Self {
        Self {
            topics: plan.topics.clone(),
            kinds: plan.kinds.clone(),
            pause_ms: plan.pause_ms,
            is_steady: plan.has(Feature::SteadyTraffic),
            has_light_queues: plan.has_group(ConsumeMode::LightQueue),
            has_message_groups: plan.has_group(ConsumeMode::OrderedPop),
        }
    }
}

/// Gives each message of a history its number.
#[derive(Clone, Default)]
pub(crate) struct MessageIdGenerator {
    last: Rc<Cell<u32>>,
    /// Producers send to other brokers for now, because these are drained.
    pub is_paused: Rc<Cell<bool>>,
}

impl MessageIdGenerator {
    pub(crate) fn next(&self) -> MessageId {
        self.last.update(|last| last + 1);
        MessageId(self.last.get())
    }

    pub(crate) async fn until_resumed(&self, world: &SimExecutor) {
        while self.is_paused.get() {
            world.sleep(500).await;
        }
    }
}

/// Sends long messages that no group reads, spread over about `ms` milliseconds.
pub(crate) async fn send_bulk(client: &Client, count: i64, ms: i64) {
    for nth in 0..count {
        let body = vec![nth as u8; client.world.between(1, 40_000) as usize];
        let _ = client.link.call(scenario::message(BULK_TOPIC, 0, body, ""), TIMEOUT_MS).await;
        client.world.sleep(client.world.between(1, 2 * ms / count)).await;
    }
}

struct Producer {
    client: Rc<Client>,
    group: String,
    /// The application's decisions about transactions.
    decided: RefCell<BTreeMap<MessageId, bool>>,
    habits: ProducerOptions,
    numbers: MessageIdGenerator,
}

/// Starts a producer that sends until `stops` is true. After that it still answers questions about
/// transactions.
pub(crate) fn start(
    client: &Rc<Client>,
    habits: &ProducerOptions,
    numbers: &MessageIdGenerator,
    stops: &Rc<Cell<bool>>,
) {
    let producer = Rc::new(Producer {
        client: client.clone(),
        group: format!("producers-{}", client.number),
        decided: RefCell::default(),
        habits: habits.clone(),
        numbers: numbers.clone(),
    });
    let world = &client.world;
    let own = producer.clone();
    world.spawn(client.owner, async move {
        let heartbeat = own.client.heartbeat_of_producer(&own.group);
        loop {
            own.client.beat(&heartbeat).await;
            own.client.world.pause(HEARTBEAT_INTERVAL_MS).await;
        }
    });
    let (own, stops) = (producer.clone(), stops.clone());
    world.spawn(client.owner, async move {
        while !stops.get() {
            let world = &own.client.world;
            own.numbers.until_resumed(world).await;
            if own.habits.is_steady {
                own.send_next().await;
                world.sleep(own.habits.pause_ms / 2).await;
                continue;
            }
            // Sometimes many messages come at once.
            let burst =
                if world.one_in(16) { world.below(world.paced(20).max(4) as u64) } else { 0 };
            for _ in 0..=burst {
                own.send_next().await;
            }
            world.sleep(world.between(0, own.habits.pause_ms)).await;
        }
    });
    world.spawn(client.owner, async move {
        loop {
            let request = producer.client.link.notice().await;
            if request.code == RequestCode::CheckTransactionState as i32 {
                producer.answer_check(&request);
            }
        }
    });
}

impl Producer {
    async fn send_next(&self) {
        let world = &self.client.world;
        let message = self.numbers.next();
        let (topic, queues) = world.pick(&self.habits.topics);
        let kind = world.pick(&self.habits.kinds);
        let mut queue = world.below(queues as u64) as i32;
        for attempt in 1..=SEND_ATTEMPTS {
            let sends =
                EventKind::Sends { message, topic: topic.clone(), order_key: Some(queue), kind };
            self.client.history.note(sends);
            let request = self.request(message, &topic, queue, kind);
            let (code, why) = match self.client.link.call(request, TIMEOUT_MS).await {
                Ok(answer) if answer.code == 0 => {
                    let Ok(header) = answer.header::<SendMessageResponse>() else { return };
                    let position = Position {
                        replica_set: 0,
                        queue: header.queue_id,
                        offset: header.queue_offset,
                    };
                    let position = (kind == MessageKind::Plain).then_some(position);
                    self.client.history.note(EventKind::Acknowledged { message, position });
                    if kind == MessageKind::Transaction {
                        self.end_transaction(message, &topic, &header).await;
                    }
                    return;
                }
                Ok(answer) => (
                    Some(answer.code),
                    format!("code {} {}", answer.code, answer.remark.unwrap_or_default()),
                ),
                Err(why @ (SimCallError::Refused | SimCallError::Unreachable)) => {
                    (None, why.to_string())
                }
                Err(why) => (Some(ResponseCode::SystemError as i32), why.to_string()),
            };
            let outcome = code.map_or(SendOutcome::NotStored, SendOutcome::of_code);
            self.client.history.note(EventKind::NotAcknowledged { message, outcome, why });
            // The message has too few copies, or no flush. Clients do not repeat such a send.
            if matches!(code, Some(10..=12)) {
                break;
            }
            if attempt < SEND_ATTEMPTS {
                queue = (queue + 1) % queues;
            }
        }
        self.decided.borrow_mut().insert(message, false);
        // Applications wait for a while when nothing works.
        world.pause(world.between(100, 1000)).await;
    }

    fn request(&self, message: MessageId, topic: &str, queue: i32, kind: MessageKind) -> Command {
        let mut properties = PropertiesEditor::new();
        properties.set(UNIQ_KEY, format!("{:032X}", message.0));
        properties.set(KEYS, message.to_string());
        if self.habits.has_light_queues {
            properties.set("INNER_MULTI_DISPATCH", light_queue_of(topic));
        }
        let mut sys_flag = 0;
        match kind {
            MessageKind::Plain => {}
            MessageKind::Delayed(ms) => {
                let level = DELAY_LEVELS.iter().position(|level| *level == ms).unwrap_or(0) + 1;
                properties.set(DELAY, level.to_string());
            }
            MessageKind::Timer(ms) => properties.set(TIMER_DELAY_MS, ms.to_string()),
            MessageKind::Transaction => {
                properties.set(TRAN_MSG, "true");
                properties.set(PGROUP, self.group.as_str());
                sys_flag = FLAG_TRANSACTION_PREPARED;
            }
        }
        let header = SendMessage {
            producer_group: self.group.as_str().into(),
            topic: topic.into(),
            default_topic: "TBW102".into(),
            default_topic_queue_nums: 4,
            queue_id: queue,
            sys_flag,
            born_timestamp: self.client.world.now().0,
            properties: Some(properties.encode().into()),
            ..SendMessage::default()
        };
        Command::request(&SendMessageV2::from(header)).with_body(body_of(message))
    }

    async fn end_transaction(&self, message: MessageId, topic: &str, sent: &SendMessageResponse) {
        let world = &self.client.world;
        world.sleep(world.between(0, 200)).await;
        let commits = !world.one_in(4);
        self.decided.borrow_mut().insert(message, commits);
        self.client.history.note(EventKind::Decided { message, commits });
        // Sometimes the broker must ask for the result.
        if world.one_in(4) {
            return;
        }
        let physical = sent.msg_id.get(16..).and_then(|hex| i64::from_str_radix(hex, 16).ok());
        self.client.link.tell(Command::request(&EndTransaction {
            topic: Some(topic.into()),
            producer_group: self.group.as_str().into(),
            tran_state_table_offset: sent.queue_offset,
            commit_log_offset: physical.unwrap_or(0),
            commit_or_rollback: code_of(commits),
            from_transaction_check: Some(false),
            msg_id: Some(format!("{:032X}", message.0).into()),
            transaction_id: sent.transaction_id.clone(),
        }));
    }

    /// Answers the broker's question about a transaction.
    fn answer_check(&self, request: &Command) {
        let Ok(asked) = request.header::<CheckTransactionState>() else { return };
        let id = asked.msg_id.as_deref().and_then(|id| u32::from_str_radix(id, 16).ok());
        let Some(message) = id.map(MessageId) else { return };
        let decided = self.decided.borrow().get(&message).copied();
        self.client.link.tell(Command::request(&EndTransaction {
            topic: asked.topic,
            producer_group: self.group.as_str().into(),
            tran_state_table_offset: asked.tran_state_table_offset,
            commit_log_offset: asked.commit_log_offset,
            commit_or_rollback: decided.map_or(TRANSACTION_UNKNOWN, code_of),
            from_transaction_check: Some(true),
            msg_id: asked.msg_id,
            transaction_id: asked.transaction_id,
        }));
    }
}

fn code_of(commits: bool) -> i32 {
    if commits { TRANSACTION_COMMIT } else { TRANSACTION_ROLLBACK }
}
