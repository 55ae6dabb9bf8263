//! Push and pull consumers: they divide the queues among themselves, pull messages, and commit
//! offsets every five seconds.
//!
//! A consumer keeps the next offset of each of its queues in memory. A restart of the broker does
//! not change that offset, so the consumer continues there.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use skua_checker::{EventKind, MessageId, Queue};
use skua_protocol::body::{ConsumeType, ConsumerListResponse};
use skua_protocol::record::Message;
use skua_protocol::request::{
    ConsumerSendMsgBack, GetConsumerListByGroup, GetMaxOffset, GetMaxOffsetResponse,
    PULL_COMMIT_OFFSET, PULL_SUBSCRIPTION, PULL_SUSPEND, PullMessage, PullMessageResponse,
    QueryConsumerOffset, QueryConsumerOffsetResponse, UnregisterClient, UpdateConsumerOffset,
};
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};

use super::{Client, HEARTBEAT_INTERVAL_MS, TIMEOUT_MS, light_queue_of};

const REBALANCE_INTERVAL_MS: i64 = 20_000;
const COMMIT_INTERVAL_MS: i64 = 5000;
/// The most milliseconds for which the broker may delay its answer to a pull.
const SUSPEND_TIMEOUT_MS: i64 = 15_000;
const PULL_TIMEOUT_MS: i64 = 30_000;
/// A message that has failed this many times counts as consumed.
pub(crate) const CONSUME_FAILURES_MAX: i32 = 3;
/// The pause after a failed pull, in milliseconds.
const PULL_RETRY_DELAY_MS: i64 = 3000;

/// Response codes of the answers to pulls.
const PULL_FOUND: i32 = ResponseCode::Success as i32;
const PULL_NO_NEW_MESSAGE: i32 = ResponseCode::PullNotFound as i32;
const PULL_NO_MATCHED_MESSAGE: i32 = ResponseCode::PullRetryImmediately as i32;
const OFFSET_MOVED: i32 = ResponseCode::PullOffsetMoved as i32;

/// The behaviour of a consumer.
#[derive(Clone, Debug)]
pub(crate) struct PushConsumerOptions {
    pub group: String,
    /// Topics and their numbers of queues.
    pub topics: Vec<(String, i32)>,
    /// True for a pull consumer. It has no retry topic, and its pulls commit no offset.
    pub is_pull: bool,
    /// True for a consumer that commits nothing. Its connections end from time to time.
    pub keeps_offsets: bool,
    pub reads_light_queues: bool,
    /// One in this many messages fails; 0 means none.
    pub fails_one_in: u64,
    /// The longest time for which pulled messages wait for a free thread.
    pub waits_ms: i64,
    /// The longest time that the application needs for a message.
    pub work_ms: i64,
}

/// A queue of the consumer, until it is assigned to another consumer.
#[derive(Default)]
struct AssignedQueue {
    dropped: Cell<bool>,
    /// Offsets of messages that the application has not finished.
    in_work: RefCell<BTreeSet<i64>>,
    /// The offset after the last pulled message.
    pulled_to: Cell<i64>,
}

pub(crate) struct PushConsumer {
    client: Rc<Client>,
    habits: PushConsumerOptions,
    since: Millis,
    assigned: RefCell<BTreeMap<Queue, Rc<AssignedQueue>>>,
    /// Offsets that must be committed.
    offsets: RefCell<BTreeMap<Queue, i64>>,
    /// True after the first heartbeat was accepted.
    has_begun: Cell<bool>,
}

impl PushConsumerOptions {
    /// The topics that the consumer reads, with its retry topic.
    fn subscribed(&self) -> Vec<(String, i32)> {
        if self.reads_light_queues {
            return self.topics.iter().map(|(topic, _)| (light_queue_of(topic), 1)).collect();
        }
        let retry = (!self.is_pull).then(|| (format!("%RETRY%{}", self.group), 1));
        self.topics.iter().cloned().chain(retry).collect()
    }
}

impl PushConsumer {
    pub(crate) fn start(client: &Rc<Client>, habits: &PushConsumerOptions) -> Rc<Self> {
        let consumer = Rc::new(Self {
            client: client.clone(),
            habits: habits.clone(),
            since: client.world.now(),
            assigned: RefCell::default(),
            offsets: RefCell::default(),
            has_begun: Cell::new(false),
        });
        let (world, owner) = (&client.world, client.owner);
        let own = consumer.clone();
        world.spawn(owner, async move {
            let PushConsumerOptions { group, is_pull, .. } = &own.habits;
            let topics: Vec<_> = own.habits.subscribed().into_iter().map(|(it, _)| it).collect();
            let kind = if *is_pull { ConsumeType::Actively } else { ConsumeType::Passively };
            let heartbeat = own.client.heartbeat_of_consumer(group, kind, &topics, own.since);
            loop {
                let taken = own.client.beat(&heartbeat).await;
                if taken && !own.has_begun.replace(true) {
                    own.rebalance().await;
                    for (topic, _) in &own.habits.topics {
                        let (group, topic) = (own.habits.group.clone(), topic.clone());
                        own.client.history.note(EventKind::GroupBegins { group, topic });
                    }
                }
                // A client that cannot start is started again.
                let pause = if own.has_begun.get() { HEARTBEAT_INTERVAL_MS } else { 1000 };
                own.client.world.pause(pause).await;
            }
        });
        let own = consumer.clone();
        world.spawn(owner, async move {
            loop {
                own.client.world.pause(REBALANCE_INTERVAL_MS).await;
                own.rebalance().await;
            }
        });
        let own = consumer.clone();
        world.spawn(owner, async move {
            loop {
                own.client.world.pause(COMMIT_INTERVAL_MS).await;
                own.commit(own.client.world.one_in(2));
            }
        });
        let own = consumer.clone();
        world.spawn(owner, async move {
            loop {
                let request = own.client.link.notice().await;
                if request.code == RequestCode::NotifyConsumerIdsChanged as i32 {
                    own.rebalance().await;
                }
            }
        });
        consumer
    }

    /// Stops in order: commits offsets and unregisters.
    pub(crate) fn stop(&self) {
        self.commit(false);
        let (client_id, group) = (self.client.id(), self.habits.group.as_str());
        self.client.link.tell(Command::request(&UnregisterClient {
            client_id: client_id.into(),
            producer_group: None,
            consumer_group: Some(group.into()),
        }));
        self.client.world.kill(self.client.owner);
    }

    /// Commits all offsets. Clients wait for the answer only in some cases.
    fn commit(&self, waits: bool) {
        for (queue, &offset) in &*self.offsets.borrow() {
            let (request, client) = (self.commit_request(queue, offset), self.client.clone());
            if !waits {
                client.link.tell(request);
                continue;
            }
            let (group, queue, sent) =
                (self.habits.group.clone(), queue.clone(), client.history.now());
            self.client.world.spawn(client.owner, async move {
                let is_master = client.has_route_to_master();
                let answer = client.link.call(request, TIMEOUT_MS).await;
                if is_master && answer.is_ok_and(|answer| answer.code == 0) {
                    client.history.note(EventKind::CommitConfirmed { group, queue, offset, sent });
                }
            });
        }
    }

    fn note_commit(&self, queue: &Queue, offset: i64) {
        let (group, queue) = (self.habits.group.clone(), queue.clone());
        self.client.history.note(EventKind::Commits { group, queue, offset });
    }

    fn commit_request(&self, queue: &Queue, offset: i64) -> Command {
        self.note_commit(queue, offset);
        Command::request(&UpdateConsumerOffset {
            consumer_group: self.habits.group.as_str().into(),
            topic: queue.0.as_str().into(),
            queue_id: queue.1,
            commit_offset: offset,
        })
    }

    /// Takes this consumer's share of all queues.
    async fn rebalance(self: &Rc<Self>) {
        if !self.has_begun.get() {
            return;
        }
        let group = self.habits.group.as_str();
        let header = GetConsumerListByGroup { consumer_group: group.into(), with_popping: None };
        let request = Command::request(&header);
        let Ok(answer) = self.client.link.call(request, TIMEOUT_MS).await else { return };
        let Ok(list) = json::from_slice::<ConsumerListResponse>(&answer.body) else { return };
        let mut members = list.consumer_id_list;
        members.sort();
        // A consumer that has just connected again is in the list twice.
        members.dedup();
        let own_id = self.client.id();
        let Some(place) = members.iter().position(|member| *member == own_id) else { return };
        for (topic, queues) in self.habits.subscribed() {
            let mine = share(queues, members.len(), place);
            let (mut lost, mut new) = (Vec::new(), Vec::new());
            {
                let assigned = self.assigned.borrow();
                let had = assigned.keys().filter(|(other, _)| *other == topic);
                lost.extend(had.filter(|(_, queue)| !mine.contains(queue)).cloned());
                let wanted = mine.map(|queue| (topic.clone(), queue));
                new.extend(wanted.filter(|queue| !assigned.contains_key(queue)));
            }
            lost.iter().for_each(|queue| self.give_up(queue));
            for queue in new {
                self.take(queue).await;
            }
        }
    }

    /// Commits the last offset of a queue.
    fn give_up(&self, queue: &Queue) {
        let Some(assigned) = self.assigned.borrow_mut().remove(queue) else { return };
        assigned.dropped.set(true);
        if let Some(offset) = self.offsets.borrow_mut().remove(queue) {
            self.client.link.tell(self.commit_request(queue, offset));
        }
    }

    /// Starts to pull a queue at the group's offset. A new group starts at the end of the queue,
    /// but at the first message of its retry topic.
    async fn take(self: &Rc<Self>, queue: Queue) {
        let (group, sent) = (self.habits.group.clone(), self.client.history.now());
        let at_slave = self.client.has_route_to_slave();
        let Some(next) = self.first_offset(&queue).await else { return };
        self.client.history.note(EventKind::OffsetRead {
            group,
            queue: queue.clone(),
            offset: next,
            sent,
            at_slave,
        });
        if self.assigned.borrow().contains_key(&queue) {
            return;
        }
        let assigned = Rc::new(AssignedQueue::default());
        assigned.pulled_to.set(next);
        self.assigned.borrow_mut().insert(queue.clone(), assigned.clone());
        self.client.world.spawn(self.client.owner, pull(self.clone(), queue, assigned));
    }

    async fn first_offset(&self, (topic, queue): &Queue) -> Option<i64> {
        let link = &self.client.link;
        let committed = Command::request(&QueryConsumerOffset {
            consumer_group: self.habits.group.as_str().into(),
            topic: topic.as_str().into(),
            queue_id: *queue,
            set_zero_if_not_found: None,
        });
        let answer = link.call(committed.clone(), TIMEOUT_MS).await.ok()?;
        if answer.code == 0 {
            return Some(answer.header::<QueryConsumerOffsetResponse>().ok()?.offset);
        }
        if answer.code != ResponseCode::QueryNotFound as i32 {
            return None;
        }
        if topic.starts_with("%RETRY%") {
            return Some(0);
        }
        let request = Command::request(&GetMaxOffset {
            topic: topic.as_str().into(),
            queue_id: *queue,
            committed: None,
        });
        let answer = link.call(request, TIMEOUT_MS).await.ok()?;
        let end = answer.header::<GetMaxOffsetResponse>().ok()?.offset;
        if end == 0 {
            return Some(0);
        }
        // Java's consumer skips messages that came between the two questions. That is not the broker's
        // fault, so this one asks again.
        let answer = link.call(committed, TIMEOUT_MS).await.ok()?;
        Some(answer.header::<QueryConsumerOffsetResponse>().map_or(end, |known| known.offset))
    }

    /// Records that the application has finished some messages of a queue.
    fn note_progress(&self, queue: &Queue, assigned: &AssignedQueue) {
        if assigned.dropped.get() || self.habits.keeps_offsets {
            return;
        }
        let first = assigned.in_work.borrow().first().copied();
        let next = first.unwrap_or(assigned.pulled_to.get());
        let mut offsets = self.offsets.borrow_mut();
        let offset = offsets.entry(queue.clone()).or_insert(next);
        *offset = next.max(*offset);
    }
}

/// The queues of one of `members`. If the numbers do not divide evenly, the first members get one
/// more.
fn share(queues: i32, members: usize, place: usize) -> std::ops::Range<i32> {
    let (members, place) = (members as i32, place as i32);
    let (each, rest) = (queues / members, queues % members);
    let first = place * each + place.min(rest);
    first..first + each + i32::from(place < rest)
}

/// Pulls a queue until it is assigned to another consumer.
async fn pull(consumer: Rc<PushConsumer>, queue: Queue, assigned: Rc<AssignedQueue>) {
    let world = consumer.client.world.clone();
    while !assigned.dropped.get() {
        // Consumers wait while their applications have much to do.
        if assigned.in_work.borrow().len() > 100 {
            world.sleep(50).await;
            continue;
        }
        if consumer.habits.keeps_offsets && world.one_in(20) {
            consumer.client.link.pool.retire_all();
        }
        let from = assigned.pulled_to.get();
        let commit = consumer.offsets.borrow().get(&queue).copied().filter(|offset| *offset > 0);
        let is_pull = consumer.habits.is_pull;
        let commit =
            commit.filter(|_| !is_pull).inspect(|offset| consumer.note_commit(&queue, *offset));
        let kind = if is_pull { PULL_SUBSCRIPTION } else { 0 };
        let request = Command::request(&PullMessage {
            consumer_group: consumer.habits.group.as_str().into(),
            topic: queue.0.as_str().into(),
            queue_id: queue.1,
            queue_offset: from,
            max_msg_nums: 32,
            sys_flag: kind | PULL_SUSPEND | if commit.is_some() { PULL_COMMIT_OFFSET } else { 0 },
            subscription: is_pull.then(|| "*".into()),
            commit_offset: commit.unwrap_or(0),
            suspend_timeout_millis: SUSPEND_TIMEOUT_MS,
            sub_version: consumer.since.0,
            ..PullMessage::default()
        });
        let answer = consumer.client.link.call(request, PULL_TIMEOUT_MS).await;
        if assigned.dropped.get() {
            return;
        }
        let Ok(answer) = answer else {
            world.pause(PULL_RETRY_DELAY_MS).await;
            continue;
        };
        let Ok(header) = answer.header::<PullMessageResponse>() else {
            world.pause(PULL_RETRY_DELAY_MS).await;
            continue;
        };
        let next = header.next_begin_offset;
        if answer.code == OFFSET_MOVED || next < from {
            let (group, queue) = (consumer.habits.group.clone(), queue.clone());
            consumer.client.history.note(EventKind::OffsetMoved { group, queue, from, to: next });
        }
        match answer.code {
            PULL_FOUND => {
                let messages = Message::decode_all(&answer.body).unwrap_or_default();
                assigned.pulled_to.set(next);
                let group = &consumer.habits.group;
                let note =
                    |message| (consumer.client.note_delivery(group, &message, None), message);
                let mut delivered: Vec<_> = messages.into_iter().map(note).collect();
                for (offset, (_, message)) in (from..).zip(&mut delivered) {
                    // A record has only its offset in its own topic.
                    if consumer.habits.reads_light_queues {
                        message.queue_offset = offset;
                    }
                    assigned.in_work.borrow_mut().insert(message.queue_offset);
                }
                let work = consume(consumer.clone(), queue.clone(), assigned.clone(), delivered);
                world.spawn(consumer.client.owner, work);
            }
            PULL_NO_NEW_MESSAGE | PULL_NO_MATCHED_MESSAGE => {
                assigned.pulled_to.set(next);
                if assigned.in_work.borrow().is_empty() {
                    consumer.note_progress(&queue, &assigned);
                }
            }
            OFFSET_MOVED => {
                if consumer.habits.keeps_offsets {
                    assigned.pulled_to.set(next);
                    continue;
                }
                // The consumer drops the queue and takes it again at the offset that the broker has
                // named.
                assigned.dropped.set(true);
                world.pause(10_000).await;
                consumer.offsets.borrow_mut().insert(queue.clone(), next);
                consumer.give_up(&queue);
                consumer.rebalance().await;
                return;
            }
            _ => world.pause(PULL_RETRY_DELAY_MS).await,
        }
    }
}

/// Lets the application handle messages one after another. It gets no more messages of a queue
/// that was dropped (Java: `ConsumeRequest.run`).
async fn consume(
    consumer: Rc<PushConsumer>,
    queue: Queue,
    assigned: Rc<AssignedQueue>,
    delivered: Vec<(Option<MessageId>, Message)>,
) {
    let PushConsumer { client, habits, .. } = &*consumer;
    client.world.sleep(client.world.between(0, habits.waits_ms)).await;
    for (id, message) in delivered.iter().take_while(|_| !assigned.dropped.get()) {
        client.world.sleep(client.world.between(0, habits.work_ms)).await;
        let fails = !habits.is_pull
            && habits.fails_one_in > 0
            && message.reconsume_times < CONSUME_FAILURES_MAX
            && client.world.one_in(habits.fails_one_in);
        if let Some(id) = *id {
            if fails {
                give_back(&consumer, message, id).await;
            } else {
                client
                    .history
                    .note(EventKind::Consumed { message: id, group: habits.group.clone() });
            }
        }
        assigned.in_work.borrow_mut().remove(&message.queue_offset);
        consumer.note_progress(&queue, &assigned);
    }
}

/// Returns a message to the broker to get it again later.
async fn give_back(consumer: &PushConsumer, message: &Message, id: MessageId) {
    let PushConsumer { client, habits, .. } = consumer;
    loop {
        let request = Command::request(&ConsumerSendMsgBack {
            offset: message.physical_offset,
            group: habits.group.as_str().into(),
            delay_level: 0,
            origin_msg_id: message.unique_id().map(Into::into),
            origin_topic: Some(message.topic.clone()),
            unit_mode: Some(false),
            max_reconsume_times: Some(16),
        });
        let sent = client.history.now();
        client.history.note(EventKind::SendsBack { message: id, group: habits.group.clone() });
        let answer = client.link.call(request, 5000).await;
        if answer.is_ok_and(|answer| answer.code == 0) {
            client.history.note(EventKind::SentBack {
                message: id,
                group: habits.group.clone(),
                sent,
            });
            return;
        }
        // The client gives the message to the application again.
        client.world.pause(5000).await;
        if !client.world.one_in(3) {
            client.history.note(EventKind::Consumed { message: id, group: habits.group.clone() });
            return;
        }
    }
}
