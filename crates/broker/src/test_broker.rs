//! A broker on a simulated disk, for tests. The test sends the requests and sets the time.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use skua_acl::ClusterKeys;
use skua_config::{BrokerRole, Environment, FlushDiskType, Properties, ServerRole, Settings};
use skua_protocol::blocking::as_deadline_thread;
use skua_protocol::body::{
    ConsumerData, HeartbeatData, ProducerData, RouteData, SubscriptionData, TopicConfig,
};
use skua_protocol::header::ExtFields;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::record::{Message, NewRecord};
use skua_protocol::request::{Request, SendMessage};
use skua_protocol::service::{BoxFuture, Peer, Service, ServiceOutcome};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};
use skua_store::disk::{CrashKind, SimDisk};
use skua_store::{Store, StoreControl, StoreOptions};
use tokio::sync::oneshot::{self, Sender};

use crate::broker::{Broker, BrokerOptions};
use crate::delay;
use crate::replication::scripted::ScriptedReplication;
use crate::runtime::{BrokerRuntime, RpcError, ScheduledTaskKind};
use crate::store_options::found_deletions;
use crate::tables::quota::TableWriter;
use crate::test_peer::TestPeer;

pub(crate) const START_TIME: Millis = Millis(1_795_465_219_000);

/// Another broker, and the connection to it.
pub(crate) type PeerBroker = (Arc<Broker>, Arc<TestPeer>);

/// Stands for the process around the broker, and counts its calls.
pub(crate) struct TestRuntime {
    pub registrations: AtomicU64,
    /// If set, name servers do not answer. The calls that wait are answered when it is removed.
    pub hanging: Mutex<Option<Vec<Sender<()>>>>,
    pub wake: AtomicI64,
    pub has_replica: AtomicBool,
    now: AtomicI64,
    memory: MemoryBudget,
    /// Changed keys in the configuration file. The value [`DISK_FULL`] cannot be written.
    pub saved: Mutex<Vec<(String, String)>>,
    /// Other brokers of the cluster, by name or address.
    pub others: Arc<Mutex<HashMap<String, PeerBroker>>>,
    /// The routes at the name servers, by topic.
    pub routes: Mutex<HashMap<String, RouteData>>,
    /// Requests that this broker has sent to others with its own account.
    pub in_own_name: Mutex<Vec<Command>>,
    /// Tasks of the broker. Nothing runs them.
    pub detached: Mutex<Vec<BoxFuture<()>>>,
}

/// The keys with these numbers, such as `1,2`. Tests write them in place of the name of the file.
pub(crate) fn cluster_keys(numbers: &str) -> ClusterKeys {
    let lines = numbers.split(',').map(|number| format!("{number} {number:A<43}=\n"));
    ClusterKeys::parse(&String::from_iter(lines)).expect("valid")
}

/// A region that cannot be written to the test's configuration file.
pub(crate) const DISK_FULL: &str = "disk-full";

impl TestRuntime {
    /// From now on name servers do not answer.
    pub(crate) fn hang_name_servers(&self) {
        *lock(&self.hanging) = Some(Vec::new());
    }

    /// From now on name servers answer again, and so are the waiting calls.
    pub(crate) fn revive_name_servers(&self) {
        let waiting = lock(&self.hanging).take();
        waiting.into_iter().flatten().for_each(|sender| _ = sender.send(()));
    }
}

impl TestRuntime {
    fn call_broker(&self, name: &str, request: Command) -> BoxFuture<Result<Command, String>> {
        lock(&self.in_own_name).push(request.clone());
        let other = lock(&self.others).get(name).cloned();
        let Some((broker, peer)) = other else {
            return Box::pin(std::future::ready(Err(format!("no broker {name}"))));
        };
        let peer: Arc<dyn Peer> = peer;
        let now = broker.clock.now();
        let mut outcome = broker.serve(&peer, request, now);
        Box::pin(async move {
            loop {
                match outcome {
                    ServiceOutcome::Reply(answer) => return Ok(answer),
                    ServiceOutcome::Blocking(work) => outcome = work(),
                    ServiceOutcome::Later(answer) => return Ok(answer.await),
                }
            }
        })
    }
}

impl BrokerRuntime for TestRuntime {
    fn memory(&self) -> MemoryBudget {
        self.memory
    }

    fn has_replica_at(&self, _: std::net::IpAddr) -> bool {
        self.has_replica.load(Ordering::SeqCst)
    }

    fn now(&self) -> Millis {
        Millis(self.now.load(Ordering::SeqCst))
    }

    fn local_text(&self, at: Millis) -> String {
        format!("at {at}")
    }

    fn register(&self) -> BoxFuture<()> {
        self.registrations.fetch_add(1, Ordering::SeqCst);
        match &mut *lock(&self.hanging) {
            Some(waiting) => {
                let (sender, receiver) = oneshot::channel();
                waiting.push(sender);
                Box::pin(async { _ = receiver.await })
            }
            None => Box::pin(std::future::ready(())),
        }
    }

    fn route(&self, topic: &str) -> BoxFuture<Option<RouteData>> {
        Box::pin(std::future::ready(lock(&self.routes).get(topic).cloned()))
    }

    fn wake(&self, _: ScheduledTaskKind, at: Millis) {
        self.wake.fetch_min(at.0, Ordering::SeqCst);
    }

    fn call(&self, addr: &str, request: Command, _: u64) -> BoxFuture<Result<Command, RpcError>> {
        let (others, addr) = (self.others.clone(), addr.to_owned());
        let called = lock(&others).get(&addr).map(|(broker, _)| Arc::downgrade(broker));
        let mut answer = self.call_broker(&addr, request);
        // A broker that ends meanwhile does not answer.
        Box::pin(std::future::poll_fn(move |context| {
            let there = lock(&others).get(&addr).map(|(broker, _)| Arc::downgrade(broker));
            let is_there = match (&called, &there) {
                (Some(called), Some(there)) => Weak::ptr_eq(called, there),
                (called, _) => called.is_none(),
            };
            if !is_there {
                return Poll::Ready(Err(RpcError::NoAnswer("it has ended".to_owned())));
            }
            answer.as_mut().poll(context).map(|answer| answer.map_err(RpcError::NotSent))
        }))
    }

    fn detach(&self, work: BoxFuture<()>) {
        lock(&self.detached).push(work);
    }

    fn change_roles(&self, _: crate::RoleRequest) -> BoxFuture<Result<Command, String>> {
        Box::pin(std::future::ready(Err("not here".to_owned())))
    }

    fn save_settings(&self, settings: &Settings) -> io::Result<()> {
        let changes: Vec<_> =
            settings.changes().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        if changes.iter().any(|(_, value)| value == DISK_FULL) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        *lock(&self.saved) = changes;
        Ok(())
    }
}

pub(crate) struct TestBroker {
    pub broker: Arc<Broker>,
    pub store: StoreControl,
    pub disk: SimDisk,
    pub peer: Arc<TestPeer>,
    pub asked: Arc<TestRuntime>,
    pub replication: Arc<ScriptedReplication>,
    pub now: Millis,
    pub conf: String,
}

/// An answer that has not arrived yet.
pub(crate) type PendingResponse = BoxFuture<Command>;

impl TestBroker {
    pub(crate) fn new() -> Self {
        Self::with("")
    }

    /// A broker with these lines in its configuration, in addition to its name and address.
    pub(crate) fn with(conf: &str) -> Self {
        Self::on(SimDisk::new(1), conf, START_TIME)
    }

    pub(crate) fn on(disk: SimDisk, conf: &str, now: Millis) -> Self {
        let text = format!("brokerName=broker-a\nbrokerIP1=127.0.0.1\n{conf}");
        let properties = Properties::parse(text.as_bytes(), "broker.conf");
        let environment = Environment::default();
        let (mut settings, _) = Settings::load(ServerRole::Broker, &properties, &[], &environment)
            .expect("tests give what is accepted");
        let mut options = StoreOptions::new("/store");
        options.deleted_topics = found_deletions(&disk, "/store").unwrap_or_default();
        options.window_bytes = 1 << 17;
        options.queue_tail_entries = 256;
        // Tests play the next release, so that they can try a change of the format.
        settings.format_version_max += 1;
        options.multi_dispatch.lmq = settings.store.enable_lmq;
        options.multi_dispatch.dispatch = settings.store.enable_multi_dispatch;
        let is_member = settings.store.enable_dleger_commit_log;
        options.is_controlled = settings.broker.enable_controller_mode;
        options.confirmed = (is_member || options.is_controlled).then_some(0);
        options.shows_unflushed = settings.store.flush_disk_type == FlushDiskType::AsyncFlush
            || settings.store.read_un_committed;
        if settings.store.flush_disk_type == FlushDiskType::SyncFlush {
            options.write_by = skua_store::WriteMethod::Call;
        }
        options.is_copy = settings.store.broker_role == BrokerRole::Slave;
        options.commit_log_file_size = skua_store::FileSize::Exactly(1 << 18);
        options.consume_queue_file_size = skua_store::FileSize::Exactly(20 * 1000);
        options.index = Some(skua_store::IndexOptions { hash_slots: 100, entries: 1000 });
        options.timer = Some(skua_store::TimerOptions {
            log_file_size: skua_store::FileSize::Exactly(52 * 20 + 16),
            precision_ms: i64::from(settings.store.timer_precision_ms),
            slots: 3600,
            roll_window: 1800,
            delivers: settings.store.broker_role != BrokerRole::Slave,
            ..skua_store::TimerOptions::default()
        });
        options.delay_levels =
            delay::parse_levels(&settings.store.message_delay_level).expect("well-formed");
        let arrivals: Arc<OnceLock<Arc<Broker>>> = Arc::default();
        let listener = arrivals.clone();
        let store =
            Store::open(options, Arc::new(disk.clone()), now).expect("nothing fails on this disk");
        store.on_arrival(Box::new(move |arrivals| {
            if let Some(broker) = listener.get() {
                broker.on_arrival(arrivals);
            }
        }));
        let store = StoreControl::new(store);
        let asked = Arc::new(TestRuntime {
            registrations: AtomicU64::new(0),
            has_replica: AtomicBool::new(false),
            hanging: Mutex::default(),
            wake: AtomicI64::new(i64::MAX),
            now: AtomicI64::new(now.0),
            memory: match settings.server.memory_limit_mib {
                0 => MemoryBudget::UNLIMITED,
                mib => MemoryBudget(u64::from(mib) << 20),
            },
            saved: Mutex::default(),
            detached: Mutex::default(),
            others: Arc::default(),
            routes: Mutex::default(),
            in_own_name: Mutex::default(),
        });
        let cluster_keys =
            settings.auth.cluster_key_file.as_deref().map(cluster_keys).unwrap_or_default();
        let replication = ScriptedReplication::new(store.clone(), &settings);
        let broker = Broker::new(
            BrokerOptions {
                replica_set: crate::ReplicaSetOptions::of(&settings),
                takes_files: false,
                cluster_keys,
                settings: Arc::new(settings),
                store: store.shared(),
                tiered: None,
                runtime: asked.clone(),
                replication: replication.clone(),
                address: ([127, 0, 0, 1], 12_911).into(),
                broker_addr: "127.0.0.1:12911".to_owned(),
                ha_address: "127.0.0.1:12912".to_owned(),
                process_id: 7,
                salt: 9,
            },
            now,
        )
        .expect("the tables are readable");
        if !broker.replica_set.has_elections && !store.is_copy() {
            drop(broker.lead(None, crate::LogCompleteness::Clean, now).expect("the disk works"));
            let next_run = broker.clock.next_runs.iter().filter_map(|alarm| alarm.at()).min();
            asked.wake.store(next_run.map_or(i64::MAX, |at| at.0), Ordering::SeqCst);
        }
        assert!(arrivals.set(broker.clone()).is_ok());
        broker.follow_store();
        Self {
            broker,
            store,
            disk,
            peer: TestPeer::new(1),
            asked,
            replication,
            now,
            conf: conf.to_owned(),
        }
    }

    /// Stops the broker like SIGTERM does, and starts it again.
    pub(crate) fn restart(self) -> Self {
        self.restart_after(|| ())
    }

    /// Like [`restart`](Self::restart). Calls `change` after the tables are written.
    pub(crate) fn restart_after(self, change: impl FnOnce()) -> Self {
        self.broker.shutdown(self.now);
        change();
        let Self { broker, store, disk, now, conf, .. } = self;
        drop(broker);
        store.close().expect("nothing fails on this disk");
        Self::on(disk, &conf, now)
    }

    /// Ends the broker like `kill -9` does, and starts it again. The content of the files stays.
    pub(crate) fn crash(self) -> Self {
        self.end_by(CrashKind::Process)
    }

    /// Ends the broker by a power cut, and starts it again. Only synced content is sure to stay.
    pub(crate) fn cut_power(self) -> Self {
        self.end_by(CrashKind::Power)
    }

    fn end_by(self, crash: CrashKind) -> Self {
        let Self { broker, store, disk, now, conf, .. } = self;
        drop((broker, store));
        disk.reboot(crash);
        Self::on(disk, &conf, now)
    }

    /// Makes the broker refuse the answers of clients, or take them again.
    pub(crate) fn refuse(&mut self, cause: Refusal, is_on: bool) {
        match cause {
            Refusal::NoLease => self.replication.lacks_lease.store(is_on, Ordering::SeqCst),
            Refusal::FullDisk => {
                let available = is_on.then_some(1 << 30);
                self.disk
                    .set_faults(skua_store::disk::DiskFaults { available, ..Default::default() });
                self.pass(10_000);
                self.store.files_due(self.now);
                assert_eq!(self.store.check_space().is_err(), is_on);
            }
        }
    }

    /// Lets time pass, without any timed work.
    pub(crate) fn pass(&mut self, ms: i64) {
        self.now = self.now.plus(ms);
        self.asked.now.store(self.now.0, Ordering::SeqCst);
    }

    /// Lets time pass, and does the work that is due.
    pub(crate) fn run_after(&mut self, ms: i64) -> Option<Millis> {
        self.pass(ms);
        let next = run_all(&self.broker, self.now);
        self.asked.wake.store(i64::MAX, Ordering::SeqCst);
        next
    }

    /// Does the timer's work. Returns when to call this again.
    pub(crate) fn run_timer(&self) -> Option<Millis> {
        self.dispatch();
        self.store.timer_due(self.now)
    }

    /// Dispatches all stored messages to their queues.
    pub(crate) fn dispatch(&self) {
        while self.store.dispatch() > 0 {}
    }

    /// The answer to a request that does not wait.
    pub(crate) fn call(&self, request: Command) -> Command {
        match self.start(&self.peer, request) {
            Ok(answer) => answer,
            Err(_) => panic!("there is no answer yet"),
        }
    }

    pub(crate) fn request<H: Request>(&self, header: &H) -> Command {
        self.call(Command::request(header))
    }

    pub(crate) fn with_body<H: Request>(&self, header: &H, body: impl Into<Bytes>) -> Command {
        self.call(Command::request(header).with_body(body))
    }

    /// Sends a request with any code and fields.
    pub(crate) fn raw(&self, code: i32, fields: ExtFields, body: impl Into<Bytes>) -> Command {
        let request = Command::raw_request(RequestCode::HeartBeat, fields).with_body(body);
        self.call(Command { code, ..request })
    }

    /// The answer, or a future if the request waits.
    pub(crate) fn start(
        &self,
        peer: &Arc<TestPeer>,
        request: Command,
    ) -> Result<Command, PendingResponse> {
        let peer: Arc<dyn Peer> = peer.clone();
        let serve = || self.broker.clone().serve(&peer, request, self.now);
        let mut outcome = as_deadline_thread(Some("worker"), serve);
        loop {
            match outcome {
                ServiceOutcome::Reply(answer) => return Ok(answer),
                ServiceOutcome::Blocking(work) => outcome = work(),
                ServiceOutcome::Later(mut future) => {
                    return match poll(&mut future) {
                        Poll::Ready(answer) => Ok(answer),
                        Poll::Pending => Err(future),
                    };
                }
            }
        }
    }

    pub(crate) fn create_topic(&self, config: TopicConfig) {
        self.broker
            .tables
            .topics
            .update(vec![config], &TableWriter::BROKER, self.now)
            .expect("saved");
        if !self.broker.replica_set.has_elections {
            self.settle_tables();
        }
    }

    /// Does all work that follows a change of the tables, so that it does not disturb a test later.
    pub(crate) fn settle_tables(&self) {
        let Broker { clock, tables, role, .. } = &*self.broker;
        for _ in 0..2 {
            clock.log_tables.set(self.now);
            self.broker.metadata_log().run_tables(false, self.now);
            self.store.flush_now().expect("nothing fails on this disk");
            self.dispatch();
        }
        tables.save_consumed(&self.store, role, self.now).expect("saved");
        let alarms = [&clock.log_tables, &clock.export_tables, &clock.save_offsets];
        alarms.into_iter().chain(&clock.next_runs).for_each(|alarm| alarm.clear());
        self.asked.wake.store(i64::MAX, Ordering::SeqCst);
    }

    /// Sends a message to a queue, and dispatches it.
    pub(crate) fn send(&self, topic: &str, queue: i32, properties: &str, body: &str) -> Command {
        let answer =
            self.with_body(&self.message(topic, queue, properties), body.as_bytes().to_vec());
        self.dispatch();
        answer
    }

    pub(crate) fn message(&self, topic: &str, queue: i32, properties: &str) -> SendMessage {
        SendMessage {
            producer_group: "PG".into(),
            topic: topic.into(),
            default_topic: "TBW102".into(),
            default_topic_queue_nums: 4,
            queue_id: queue,
            born_timestamp: self.now.0,
            properties: Some(properties.into()),
            ..SendMessage::default()
        }
    }

    /// A push consumer's heartbeat.
    pub(crate) fn beat(
        &self,
        peer: &Arc<TestPeer>,
        group: &str,
        subscriptions: Vec<SubscriptionData>,
    ) {
        self.beat_as(<_>::default(), peer, group, subscriptions);
    }

    pub(crate) fn beat_as(
        &self,
        consume_type: skua_protocol::body::ConsumeType,
        peer: &Arc<TestPeer>,
        group: &str,
        subscriptions: Vec<SubscriptionData>,
    ) {
        let heartbeat = HeartbeatData {
            client_id: format!("client-{}", peer.id().0),
            consumer_data_set: vec![ConsumerData {
                group_name: group.to_owned(),
                consume_type,
                subscription_data_set: subscriptions,
                ..ConsumerData::default()
            }],
            producer_data_set: vec![ProducerData { group_name: "PG".to_owned() }],
            ..HeartbeatData::default()
        };
        let request = Command::raw_request(RequestCode::HeartBeat, ExtFields::new());
        let answer = self.start(peer, request.with_body(json::to_vec(&heartbeat)));
        let answer = answer.unwrap_or_else(|_| panic!("heartbeats are answered at once"));
        assert_eq!(answer.code, ResponseCode::Success as i32);
    }

    /// All messages of a queue, read from the store.
    pub(crate) fn stored(&self, topic: &str, queue: u32) -> Vec<Message> {
        let limits = skua_store::ReadLimits { max_messages: 32 };
        let queue = skua_protocol::QueueId(queue);
        let mut messages = Vec::new();
        let mut from = 0;
        loop {
            let read = self.store.read(topic, queue, from, limits, &mut |_| true);
            if read.count == 0 {
                return messages;
            }
            from = read.next_offset;
            messages.extend(Message::decode_all(&read.body).expect("own records"));
        }
    }

    /// Lets this broker reach `other` at `addr`.
    pub(crate) fn reach(&self, addr: &str, other: &Self) {
        other.broker.clock.set(other.now);
        lock(&self.asked.others)
            .insert(addr.to_owned(), (other.broker.clone(), other.peer.clone()));
    }

    /// Copies the rest of the master's log to this slave, with all changes of tables.
    pub(crate) fn copy_log(&self, master: &Self) {
        master.broker.tables.progress.sample(&master.broker.delay, &master.store);
        master.broker.metadata_log().log_tables(master.now);
        let (end, file) = (master.store.appended(), master.store.commit_log_file_size());
        while self.store.appended() < end {
            let at = self.store.appended();
            let len = (end.0 - at.0).min(file - at.0 % file);
            let bytes = master.store.log_bytes(at, len as usize).expect("its log");
            self.store.append_copy(at, &bytes).expect("nothing fails on this disk");
        }
        self.dispatch();
        self.broker.metadata_log().follow_to_end();
    }

    /// Stores a record that no client may send.
    pub(crate) fn append(&self, record: &NewRecord<'_>) {
        self.store.append(record, self.now).expect("stored");
        self.dispatch();
    }
}

/// Polls a waiting answer once.
pub(crate) fn poll<F: Future + ?Sized>(future: &mut Pin<Box<F>>) -> Poll<F::Output> {
    future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

/// Does each kind of timed work once. Returns the earliest time at which one wants to run again.
pub(crate) fn run_all(broker: &Broker, now: Millis) -> Option<Millis> {
    let run = |work: ScheduledTaskKind| {
        let thread = work.has_deadlines().then(|| work.thread_name());
        as_deadline_thread(thread, || broker.run_due(work, now))
    };
    for work in ScheduledTaskKind::ALL {
        run(work);
    }
    broker.clock.next_runs.iter().filter_map(|alarm| alarm.at()).min()
}

/// The answer of a request that has stopped waiting.
pub(crate) fn ready<T>(waiting: impl Future<Output = T>) -> T {
    match poll(&mut Box::pin(waiting)) {
        Poll::Ready(answer) => answer,
        Poll::Pending => panic!("there is no answer yet"),
    }
}

/// Why a master refuses the answers of clients.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Refusal {
    NoLease,
    FullDisk,
}
