//! Push consumers that receive, acknowledge, refuse, fall silent, lose their streams and die, while the
//! endpoint restarts, and a model of the broker. The model knows who may get each message.
//!
//! `SEED=n` runs one seed, `SEEDS=n` runs that many.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};

use futures_util::{FutureExt, StreamExt};
use skua_protocol::body::{ConsumerListResponse, SubscriptionGroupConfig};
use skua_protocol::command::Language;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::record::{NewRecord, stamp};
use skua_protocol::request::{
    AckMessage, ChangeMessageInvisibleTime, ChangeMessageInvisibleTimeResponse, CheckReceipt,
    PopMessage, PopMessageResponse,
};
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::{
    Command, Millis, PhysicalOffset, QueueId, QueueOffset, RequestCode, ResponseCode, json,
};
use skua_seeds::Random;

use crate::brokers::LocalBroker;
use crate::client::{Caller, Client, TelemetryBuffer, TelemetrySender};
use crate::endpoint::Endpoint;
use crate::endpoint::tests::options;
use crate::handle::ReceiptHandle;
use crate::message::duration;
use crate::proto::receive_message_response::Content;
use crate::proto::telemetry_command::Command as TelemetryPayload;
use crate::proto::{
    AckMessageEntry, AckMessageRequest, ChangeInvisibleDurationRequest, ClientType, Code,
    HeartbeatRequest, MessageQueue, NotifyClientTerminationRequest, ReceiveMessageRequest,
    Resource, Settings, Subscription, TelemetryCommand, settings,
};
use crate::runtime::GrpcRuntime;

const SEED_COUNT: u64 = 20;
const STEPS_PER_RUN: usize = 150;
const MESSAGE_COUNT: usize = 6;
const CONSUMER_COUNT: usize = 3;
const START_TIME_MS: i64 = 1_800_000_000_000;
/// The endpoint looks for clients that are gone each second; a busy machine does it later. Longer times have
/// few looks, because each costs time here.
const CLIENT_SCAN_DELAY_MS: u64 = 3_000;
const CLIENT_SCAN_DELAY_MS_MAX: u64 = 20_000;

/// The clock and the tasks of the simulated process.
#[derive(Default)]
struct SimRuntime {
    now: AtomicI64,
    tasks: Mutex<VecDeque<BoxFuture<()>>>,
}

impl SimRuntime {
    /// Runs all tasks. None of them waits for another.
    fn run_tasks(&self) {
        loop {
            let task = self.tasks.lock().expect("no panic under it").pop_front();
            let Some(task) = task else { return };
            task.now_or_never().expect("the model answers at once");
        }
    }
}

impl GrpcRuntime for SimRuntime {
    fn now(&self) -> Millis {
        Millis(self.now.load(Relaxed))
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.tasks.lock().expect("no panic under it").push_back(task);
    }

    fn blocking(
        &self,
        _: QuotaOwner,
        work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
    ) -> BoxFuture<Option<ServiceOutcome>> {
        Box::pin(std::future::ready(Some(work())))
    }
}

/// A message in the model of the broker.
#[derive(Clone, Copy, Debug, Default)]
struct StoredMessage {
    /// Time of the latest pop or change, which the valid receipt names.
    popped_at: i64,
    visible_at: i64,
    is_done: bool,
    /// The answer of its latest pop did not reach the consumer.
    is_in_lost_answer: bool,
}

struct BrokerModel {
    messages: Mutex<[StoredMessage; MESSAGE_COUNT]>,
    /// Every pop has a time of its own.
    last_pop: AtomicI64,
    /// `consumeTimeoutMinute` of the group.
    minutes: i32,
}

impl BrokerModel {
    fn messages(&self) -> MutexGuard<'_, [StoredMessage; MESSAGE_COUNT]> {
        self.messages.lock().expect("no panic under it")
    }

    fn next_time(&self, now: Millis) -> i64 {
        let next = now.0.max(self.last_pop.load(Relaxed) + 1);
        self.last_pop.store(next, Relaxed);
        next
    }

    fn pop(&self, header: &PopMessage, now: Millis) -> Command {
        let pop_time = self.next_time(now);
        let (mut body, mut left) = (Vec::new(), header.max_msg_nums);
        for (offset, message) in self.messages().iter_mut().enumerate() {
            if message.is_done || message.visible_at > now.0 || left == 0 {
                continue;
            }
            left -= 1;
            message.is_in_lost_answer = false;
            (message.popped_at, message.visible_at) = (pop_time, pop_time + header.invisible_time);
            let host = ([127, 0, 0, 1], 10_911).into();
            let record = NewRecord {
                topic: "T",
                queue_id: QueueId(0),
                flag: 0,
                sys_flag: 0,
                born_timestamp: now,
                born_host: host,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: 0,
                body: b"x",
                properties: b"",
            };
            let mut bytes = Vec::new();
            record.encode(&mut bytes).expect("it is small");
            stamp(&mut bytes, QueueOffset(offset as u64), PhysicalOffset(offset as u64), now);
            body.extend(bytes);
        }
        if body.is_empty() {
            return Command::error(ResponseCode::PollingTimeout, "");
        }
        let header = PopMessageResponse {
            pop_time,
            invisible_time: header.invisible_time,
            start_offset_info: Some("0 0 0".into()),
            ..PopMessageResponse::default()
        };
        Command::success().with_header(&header).with_body(body)
    }

    /// The message of a receipt, if the receipt is the newest.
    fn of_receipt<'a>(
        messages: &'a mut [StoredMessage; MESSAGE_COUNT],
        receipt: &str,
    ) -> Option<&'a mut StoredMessage> {
        let handle = ReceiptHandle::parse(receipt).expect("the front sends what it got");
        let message = &mut messages[handle.offset as usize];
        (message.popped_at == handle.pop_time && !message.is_done).then_some(message)
    }
}

impl Service for BrokerModel {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, request: Command, now: Millis) -> ServiceOutcome {
        let answer = match RequestCode::from_i32(request.code) {
            Some(RequestCode::PopMessage) => {
                let header: PopMessage = request.header().expect("well-formed");
                // A pop that reads the disk goes on although its client has given up.
                return ServiceOutcome::Blocking(Box::new(move || {
                    ServiceOutcome::Reply(self.pop(&header, now))
                }));
            }
            Some(RequestCode::AckMessage) => {
                let header: AckMessage = request.header().expect("well-formed");
                let mut messages = self.messages();
                if let Some(message) = Self::of_receipt(&mut messages, &header.extra_info)
                    && message.visible_at > now.0
                {
                    message.is_done = true;
                }
                Command::success()
            }
            Some(RequestCode::ChangeMessageInvisibleTime) => {
                let header: ChangeMessageInvisibleTime = request.header().expect("well-formed");
                let mut messages = self.messages();
                let (mut pop_time, mut invisible_time) =
                    (self.next_time(now), header.invisible_time);
                if let Some(message) = Self::of_receipt(&mut messages, &header.extra_info) {
                    let is_kept = message.is_in_lost_answer && header.invisible_time > 0;
                    assert!(!is_kept, "nobody has {}, but it is prolonged", header.extra_info);
                    message.visible_at = pop_time + invisible_time;
                    if header.keep_receipt == Some(true) {
                        pop_time = message.popped_at;
                        invisible_time = message.visible_at - pop_time;
                    }
                    message.popped_at = pop_time;
                } else if header.only_in_flight == Some(true) {
                    return ServiceOutcome::Reply(Command::response(ResponseCode::NoMessage));
                } else {
                    let handle =
                        ReceiptHandle::parse(&header.extra_info).expect("a receipt of the model");
                    let is_acknowledged =
                        messages[handle.offset as usize].popped_at == handle.pop_time;
                    assert!(!is_acknowledged, "the broker would deliver {handle} again");
                }
                Command::success().with_header(&ChangeMessageInvisibleTimeResponse {
                    pop_time,
                    invisible_time,
                    revive_qid: 0,
                })
            }
            Some(RequestCode::CheckReceipt) => {
                let header: CheckReceipt = request.header().expect("well-formed");
                match Self::of_receipt(&mut self.messages(), &header.extra_info) {
                    Some(message) if message.visible_at > now.0 => Command::success(),
                    _ => Command::response(ResponseCode::NoMessage),
                }
            }
            Some(RequestCode::GetSubscriptionGroupConfig) => {
                let group = SubscriptionGroupConfig {
                    consume_timeout_minute: self.minutes,
                    ..SubscriptionGroupConfig::default()
                };
                Command::success().with_body(json::to_vec(&group))
            }
            Some(RequestCode::GetConsumerListByGroup) => {
                Command::success().with_body(json::to_vec(&ConsumerListResponse::default()))
            }
            _ => Command::success(),
        };
        ServiceOutcome::Reply(answer)
    }

    fn closed(&self, _: ConnectionId, _: Millis) {}
}

/// A message that a consumer works on.
#[derive(Default)]
struct MessageInProgress {
    message: usize,
    receipt: String,
    since: i64,
    /// Others may have the message, because the consumer was gone for too long.
    is_lost: bool,
    /// The consumer has started another receive since.
    is_confirmed: bool,
    /// Its stream has ended before that, so the message may come again after its first invisible time.
    is_doubted: bool,
}

struct Consumer {
    caller: Caller,
    /// Its telemetry stream at the endpoint that runs now: what the server sends there, and its number.
    stream: Option<(Arc<Client>, u64, Arc<TelemetryBuffer>)>,
    work: Vec<MessageInProgress>,
    /// When its stream ended.
    stream_gone: Option<i64>,
}

impl Consumer {
    fn stream_ends(&mut self) {
        self.work.iter_mut().for_each(|work| work.is_doubted |= !work.is_confirmed);
    }
}

struct SimulationRun {
    dice: Random,
    world: Arc<SimRuntime>,
    broker: Arc<BrokerModel>,
    endpoint: Arc<Endpoint>,
    restarted_at: i64,
    consumers: Vec<Consumer>,
    next_id: usize,
}

fn named(name: &str) -> Option<Resource> {
    Some(Resource { resource_namespace: String::new(), name: name.to_owned() })
}

fn endpoint(world: &Arc<SimRuntime>, broker: &Arc<BrokerModel>) -> Arc<Endpoint> {
    let one = LocalBroker::new("broker-a", broker.clone(), world.clone(), None);
    Endpoint::new(Arc::new(one), world.clone(), None, options())
}

impl SimulationRun {
    fn new(seed: u64) -> Self {
        let mut dice = Random(seed);
        let world = Arc::<SimRuntime>::default();
        world.now.store(START_TIME_MS, Relaxed);
        let broker = Arc::new(BrokerModel {
            messages: Mutex::default(),
            last_pop: AtomicI64::new(0),
            minutes: 1 + dice.below(4) as i32,
        });
        let endpoint = endpoint(&world, &broker);
        let consumers = Vec::new();
        let mut run =
            Self { dice, world, broker, endpoint, restarted_at: 0, consumers, next_id: 0 };
        for at in 0..CONSUMER_COUNT {
            let consumer = run.new_consumer();
            run.consumers.push(consumer);
            run.connect(at);
        }
        run
    }

    fn now(&self) -> i64 {
        self.world.now().0
    }

    fn new_consumer(&mut self) -> Consumer {
        self.next_id += 1;
        let addr = ([127, 0, 0, 1], 1).into();
        let caller = Caller {
            memory: <_>::default(),
            client_id: format!("consumer-{}", self.next_id).into(),
            namespace: "".into(),
            language: Language::JAVA,
            version: 0,
            addr,
            local_addr: addr,
            called_at: self.world.now(),
            deadline: None,
            signed: None,
        };
        Consumer { caller, stream: None, work: Vec::new(), stream_gone: None }
    }

    /// The consumer is about to make a call. If it was gone for too long, others have its messages.
    fn calls(&mut self, at: usize) {
        let now = self.now();
        let consumer = &mut self.consumers[at];
        let is_gone = consumer.stream_gone.is_some_and(|gone| now - gone > 10_000)
            || now - consumer.caller.called_at.0 > 120_000;
        consumer.work.iter_mut().for_each(|work| work.is_lost |= is_gone);
        (consumer.caller.called_at, consumer.stream_gone) = (Millis(now), None);
    }

    /// A consumer opens its telemetry stream and sends its settings.
    fn connect(&mut self, at: usize) {
        self.calls(at);
        self.consumers[at].stream_ends();
        let caller = &self.consumers[at].caller;
        let client = self.endpoint.client(caller).expect("there is room");
        let room = TelemetryBuffer::new(&self.endpoint.options.pushes, &client);
        let number = client.opened(TelemetrySender(room.clone()), caller);
        let subscription = Subscription { group: named("G"), ..Subscription::default() };
        let settings = Settings {
            client_type: Some(ClientType::PushConsumer as i32),
            pub_sub: Some(settings::PubSub::Subscription(subscription)),
            ..Settings::default()
        };
        let told =
            TelemetryCommand { status: None, command: Some(TelemetryPayload::Settings(settings)) };
        let answer = self.endpoint.told(&client, &told).now_or_never().expect("at once");
        assert!(answer.expect("good settings").is_some());
        self.consumers[at].stream = Some((client, number, room));
    }

    /// Consumers whose stream the endpoint has ended open a new one.
    fn reconnect(&mut self) {
        for at in 0..CONSUMER_COUNT {
            let stream = self.consumers[at].stream.as_mut();
            if stream.is_some_and(|(_, _, room)| {
                let next = std::future::poll_fn(|context| room.poll_next(context));
                matches!(next.now_or_never(), Some(None))
            }) {
                self.consumers[at].stream = None;
                self.connect(at);
            }
        }
    }

    fn disconnect(&mut self, at: usize) {
        let now = self.now();
        if let Some((client, number, _)) = self.consumers[at].stream.take() {
            client.stream_ended(number, Millis(now));
            self.consumers[at].stream_gone = Some(now);
            self.consumers[at].stream_ends();
        }
    }

    /// Time goes on. Consumers with a stream call each ten seconds, if `all_call`.
    fn pass(&mut self, ms: i64, all_call: bool) {
        let until = self.now() + ms;
        let look_ms = CLIENT_SCAN_DELAY_MS.max((ms as u64 / 100).min(CLIENT_SCAN_DELAY_MS_MAX));
        while self.now() < until {
            let step = 1 + self.dice.below(look_ms) as i64;
            self.world.now.fetch_add(step.min(until - self.now()), Relaxed);
            for at in (0..CONSUMER_COUNT).filter(|_| all_call) {
                self.reconnect();
                let consumer = &self.consumers[at];
                if consumer.stream.is_some() && consumer.caller.called_at.0 + 10_000 <= self.now() {
                    self.calls(at);
                    let (caller, beat) = (&self.consumers[at].caller, HeartbeatRequest::default());
                    let beat = self.endpoint.heartbeat(caller, beat).now_or_never();
                    assert!(beat.expect("at once").is_ok());
                }
            }
            self.endpoint.run_due();
            self.world.run_tasks();
        }
    }

    /// Whether others may get a message that a consumer has.
    fn may_lose(&self, at: usize, work: &MessageInProgress) -> bool {
        let (consumer, now) = (&self.consumers[at], self.now());
        let is_gone = consumer.stream_gone.is_some_and(|gone| now - gone > 10_000)
            || now - consumer.caller.called_at.0 > 120_000;
        // A new endpoint does not know which messages it has to keep from others.
        let is_forgotten = (work.is_doubted || work.since <= self.restarted_at)
            && now - work.since >= self.consume_timeout();
        is_gone || is_forgotten || work.is_lost || now - work.since >= 3 * 60 * 60 * 1000
    }

    fn consume_timeout(&self) -> i64 {
        i64::from(self.broker.minutes) * 60_000
    }

    fn receive(&mut self, at: usize) {
        self.calls(at);
        self.consumers[at].work.iter_mut().for_each(|work| work.is_confirmed = true);
        let request = ReceiveMessageRequest {
            group: named("G"),
            message_queue: Some(MessageQueue { topic: named("T"), ..MessageQueue::default() }),
            batch_size: 1 + self.dice.below(3) as i32,
            auto_renew: true,
            long_polling_timeout: Some(duration(0)),
            ..ReceiveMessageRequest::default()
        };
        let (endpoint, caller) = (self.endpoint.clone(), self.consumers[at].caller.clone());
        let mut receiving = Box::pin(endpoint.receive(&caller, request));
        let context = &mut Context::from_waker(Waker::noop());
        let gives_up = self.dice.one_in(8);
        let mut received = Pin::new(&mut receiving).poll(context);
        if received.is_pending() && gives_up {
            // The call is gone before the broker answers it.
            drop(receiving);
            return self.world.run_tasks();
        }
        self.world.run_tasks();
        if received.is_pending() {
            received = Pin::new(&mut receiving).poll(context);
        }
        let std::task::Poll::Ready(Ok(mut delivery)) = received else { panic!("no answer") };
        // The connection may break before everything is written.
        let mut parts = if self.dice.one_in(8) { self.dice.below(3) } else { u64::MAX };
        let mut got = Vec::new();
        let is_whole = loop {
            if parts == 0 {
                break false;
            }
            parts -= 1;
            match delivery.next().now_or_never().expect("short bodies are there") {
                Some(part) => got.push(part.expect("an answer")),
                None => break true,
            }
        };
        drop(delivery);
        self.world.run_tasks();
        if !is_whole {
            return;
        }
        // The connection may also break after everything is written.
        let is_reset = self.consumers[at].stream.is_some() && self.dice.one_in(8);
        for part in got {
            let Some(Content::Message(message)) = part.content else { continue };
            let system = message.system_properties.expect("all have them");
            let receipt = system.receipt_handle.expect("it was popped");
            let message = system.queue_offset.expect("it is stored") as usize;
            let now = self.now();
            for owner in 0..CONSUMER_COUNT {
                for work in self.consumers[owner].work.iter().filter(|one| one.message == message) {
                    let loses = self.may_lose(owner, work);
                    assert!(loses, "message {message} of consumer {owner} goes to {at} at {now}");
                }
                let work = self.consumers[owner].work.iter_mut();
                work.filter(|one| one.message == message).for_each(|one| one.is_lost = true);
            }
            if is_reset {
                self.broker.messages()[message].is_in_lost_answer = true;
            } else {
                self.consumers[at].work.push(MessageInProgress {
                    message,
                    receipt,
                    since: now,
                    ..<_>::default()
                });
            }
        }
        if is_reset {
            self.disconnect(at);
        }
    }

    fn settle(&mut self, at: usize) {
        if self.consumers[at].work.is_empty() {
            return;
        }
        self.calls(at);
        let picked = self.dice.below(self.consumers[at].work.len() as u64) as usize;
        let work = self.consumers[at].work.swap_remove(picked);
        let may_fail = self.may_lose(at, &work);
        let MessageInProgress { message, receipt, .. } = work;
        let (caller, now) = (self.consumers[at].caller.clone(), self.now());
        let (topic, group) = (named("T"), named("G"));
        let code = if self.dice.one_in(3) {
            let invisible = 1 + self.dice.below(60_000) as i64;
            let change = ChangeInvisibleDurationRequest {
                group,
                topic,
                receipt_handle: receipt,
                invisible_duration: Some(duration(invisible)),
                ..ChangeInvisibleDurationRequest::default()
            };
            let changed = self.endpoint.change_invisible(&caller, change).now_or_never();
            let changed = changed.expect("at once");
            if changed.is_ok() && !may_fail {
                let visible_at = self.broker.messages()[message].visible_at;
                assert!((0..=invisible + 1_000).contains(&(visible_at - now)), "{visible_at}");
            }
            changed.map_or_else(|refusal| refusal.code, |_| Code::Ok)
        } else {
            let entry = AckMessageEntry { receipt_handle: receipt, ..AckMessageEntry::default() };
            let ack = AckMessageRequest { group, topic, entries: vec![entry] };
            let acked = self.endpoint.acknowledge(&caller, ack).now_or_never().expect("at once");
            let code = acked.expect("an answer").status.map_or(0, |status| status.code);
            let is_done = self.broker.messages()[message].is_done;
            assert!(is_done || may_fail, "message {message} comes again after its end");
            Code::try_from(code).expect("of the protocol")
        };
        assert!(code == Code::Ok || may_fail, "{code:?} for message {message} at {now}");
    }

    /// A balancer leads an acknowledgement to another proxy.
    fn acknowledge_elsewhere(&mut self, at: usize) {
        let is_valid = |work: &MessageInProgress| !self.may_lose(at, work);
        let Some(picked) = self.consumers[at].work.iter().position(is_valid) else { return };
        let consumer = &mut self.consumers[at];
        let MessageInProgress { message, receipt, .. } = consumer.work.swap_remove(picked);
        let entries = vec![AckMessageEntry { receipt_handle: receipt, ..<_>::default() }];
        let ack = AckMessageRequest { group: named("G"), topic: named("T"), entries };
        let other = endpoint(&self.world, &self.broker);
        let acked = other.acknowledge(&consumer.caller, ack).now_or_never().expect("at once");
        assert!(acked.is_ok() && self.broker.messages()[message].is_done);
    }

    fn step(&mut self) {
        self.reconnect();
        let at = self.dice.below(CONSUMER_COUNT as u64) as usize;
        let is_connected = self.consumers[at].stream.is_some();
        match self.dice.below(40) {
            0..12 => self.receive(at),
            12..22 => self.settle(at),
            22..24 => self.disconnect(at),
            24 if is_connected => {
                // It ends, and another takes its place.
                let caller = self.consumers[at].caller.clone();
                let ended =
                    self.endpoint.terminate(&caller, NotifyClientTerminationRequest::default());
                let ended = ended.now_or_never().expect("at once");
                assert!(ended.is_ok());
                self.world.run_tasks();
                self.replace(at);
            }
            25 => {
                // The process of the endpoint is killed.
                self.endpoint = endpoint(&self.world, &self.broker);
                self.restarted_at = self.now();
                (0..CONSUMER_COUNT).for_each(|at| self.consumers[at].stream = None);
            }
            26 => {
                let silence = self.dice.below(200_000) as i64;
                self.pass(silence, false);
            }
            27 => {
                let long = self.dice.below(4 * 60 * 60 * 1000) as i64;
                self.pass(long, true);
            }
            28..32 if !is_connected => self.connect(at),
            32 => self.acknowledge_elsewhere(at),
            _ => {
                let short = self.dice.below(15_000) as i64;
                self.pass(short, true);
            }
        }
    }

    /// Another consumer takes the place of one that has ended.
    fn replace(&mut self, at: usize) {
        self.consumers[at] = self.new_consumer();
        self.connect(at);
    }

    /// In the end one consumer gets everything that the others had.
    fn finish(mut self) {
        for at in 1..CONSUMER_COUNT {
            self.disconnect(at);
        }
        self.connect(0);
        self.pass(15_000 + self.consume_timeout(), true);
        for _ in 0..100 * MESSAGE_COUNT {
            self.receive(0);
            self.settle(0);
            self.pass(5_000, true);
        }
        assert!(self.broker.messages().iter().all(|message| message.is_done), "a message is lost");
    }
}

#[test]
fn no_message_is_lost_or_taken_from_a_living_consumer() {
    skua_seeds::each(SEED_COUNT, |seed| {
        let mut run = SimulationRun::new(seed);
        (0..STEPS_PER_RUN).for_each(|_| run.step());
        run.finish();
    });
}

#[test]
fn a_repeated_attempt_frees_the_messages_of_its_lost_answer() {
    let run = SimulationRun::new(1);
    let receive = |attempt: &str| {
        let request = ReceiveMessageRequest {
            group: named("G"),
            message_queue: Some(MessageQueue { topic: named("T"), ..MessageQueue::default() }),
            batch_size: 4,
            auto_renew: true,
            attempt_id: Some(attempt.to_owned()),
            ..ReceiveMessageRequest::default()
        };
        let mut receiving = Box::pin(run.endpoint.receive(&run.consumers[0].caller, request));
        assert!(receiving.as_mut().now_or_never().is_none());
        run.world.run_tasks();
        let delivery = receiving.now_or_never().expect("answered").expect("accepted");
        run.world.now.fetch_add(5_000, Relaxed);
        // Two parts are the status and the time.
        delivery.count().now_or_never().expect("at once") - 2
    };
    assert_eq!(["lost", "", "", "other"].map(receive), [4, 2, 0, 0]);
    assert_eq!(receive("lost") + receive("next"), 4);
}

#[test]
fn one_call_acknowledges_a_limited_number_of_messages() {
    let run = SimulationRun::new(1);
    let refusal = |len| {
        let entries = vec![AckMessageEntry::default(); len];
        let ack = AckMessageRequest { group: named("G"), topic: named("T"), entries };
        let acked = run.endpoint.acknowledge(&run.consumers[0].caller, ack).now_or_never();
        acked.expect("at once").err().map(|refusal| refusal.code)
    };
    assert_eq!([1024, 1025].map(refusal), [None, Some(Code::PayloadTooLarge)]);
}
