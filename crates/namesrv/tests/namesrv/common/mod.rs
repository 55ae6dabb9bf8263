//! A name server in memory, and brokers and clients that talk to it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use serde::de::DeserializeOwned;
use skua_config::{Environment, Properties, ServerRole, Settings};
use skua_namesrv::{BrokerNotifier, FileStorage, Namesrv, NamesrvOptions};
use skua_protocol::body::{
    ClusterInfo, DataVersion, RegisterBrokerBody, RouteData, TopicConfig,
    TopicConfigSerializeWrapper, TopicList,
};
use skua_protocol::header::{ExtFields, FromFields};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::request::{RegisterBroker, Request, UnregisterBroker};
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, PeerError, Service, ServiceOutcome};
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};

pub(crate) const CLUSTER: &str = "DefaultCluster";
pub(crate) const START: Millis = Millis(1_700_000_000_000);
pub(crate) const KV_PATH: &str = "/kv/kvConfig.json";
pub(crate) const CONFIG_PATH: &str = "/kv/namesrv.properties";

/// The client's end of a connection.
pub(crate) struct TestPeer {
    id: ConnectionId,
    port: u16,
    pub closed: AtomicBool,
}

impl TestPeer {
    pub(crate) fn new() -> Arc<Self> {
        Self::at(9876)
    }

    /// A connection to this port of the name server.
    pub(crate) fn at(port: u16) -> Arc<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let id = ConnectionId(NEXT.fetch_add(1, Ordering::Relaxed));
        Arc::new(Self { id, port, closed: AtomicBool::new(false) })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }
}

impl Peer for TestPeer {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn remote_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 40_000))
    }

    fn local_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    fn notify(&self, _request: Command) -> bool {
        false
    }

    fn call(&self, _request: Command, _timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>> {
        Box::pin(std::future::ready(Err(PeerError::Closed)))
    }

    fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
    }
}

/// Files by path. Writes fail while `broken` is true.
#[derive(Default)]
pub(crate) struct MemoryFiles {
    pub files: Mutex<BTreeMap<String, Vec<u8>>>,
    pub broken: AtomicBool,
}

impl MemoryFiles {
    pub(crate) fn text(&self, path: &str) -> Option<String> {
        let content = self.files.lock().unwrap().get(path).cloned()?;
        Some(String::from_utf8(content).unwrap())
    }
}

impl FileStorage for MemoryFiles {
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.files.lock().unwrap().get(path).cloned())
    }

    fn write(&self, path: &str, content: &[u8]) -> io::Result<()> {
        if self.broken.load(Ordering::Relaxed) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "disk full"));
        }
        self.files.lock().unwrap().insert(path.to_owned(), content.to_vec());
        Ok(())
    }
}

/// The requests that the name server has sent, with their addresses.
#[derive(Default)]
pub(crate) struct Sent(pub Mutex<Vec<(String, Command)>>);

impl Sent {
    pub(crate) fn take(&self) -> Vec<(String, Command)> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

impl BrokerNotifier for Sent {
    fn one_way(&self, addr: &str, request: Command) {
        self.0.lock().unwrap().push((addr.to_owned(), request));
    }
}

pub(crate) struct World {
    pub namesrv: Arc<Namesrv>,
    pub files: Arc<MemoryFiles>,
    pub sent: Arc<Sent>,
    pub now: Millis,
}

impl World {
    /// `keys` are lines of namesrv.conf.
    pub(crate) fn new(keys: &[(&str, &str)]) -> Self {
        Self::with_files(keys, Arc::default())
    }

    pub(crate) fn with_files(keys: &[(&str, &str)], files: Arc<MemoryFiles>) -> Self {
        Self::with_budget(keys, files, MemoryBudget::UNLIMITED)
    }

    pub(crate) fn with_budget(
        keys: &[(&str, &str)],
        files: Arc<MemoryFiles>,
        budget: MemoryBudget,
    ) -> Self {
        let sent = Arc::new(Sent::default());
        let options = NamesrvOptions {
            settings: settings(keys),
            budget,
            files: files.clone(),
            outbound: sent.clone(),
            now: START,
        };
        let namesrv = Arc::new(Namesrv::new(options).unwrap());
        Self { namesrv, files, sent, now: START }
    }

    pub(crate) fn pass(&mut self, ms: i64) {
        self.now = self.now.plus(ms);
    }

    /// Moves the clock forward and runs the work that is due.
    pub(crate) fn run(&mut self, ms: i64) {
        self.pass(ms);
        self.namesrv.run_due(self.now);
    }

    pub(crate) fn send_over(&self, peer: &Arc<TestPeer>, request: Command) -> Command {
        finish(self.start_over(peer, request))
    }

    /// Starts a request like a connection does. The caller runs work for the blocking pool.
    pub(crate) fn start_over(&self, peer: &Arc<TestPeer>, request: Command) -> ServiceOutcome {
        let peer: Arc<dyn Peer> = peer.clone();
        self.namesrv.clone().serve(&peer, request, self.now)
    }

    pub(crate) fn send(&self, request: Command) -> Command {
        self.send_over(&TestPeer::new(), request)
    }

    pub(crate) fn ask<H: Request>(&self, header: &H) -> Command {
        self.send(Command::request(header))
    }

    pub(crate) fn close(&self, peer: &Arc<TestPeer>) {
        self.namesrv.closed(peer.id(), self.now);
    }

    pub(crate) fn ask_code(&self, code: RequestCode) -> Command {
        self.send(Command::raw_request(code, ExtFields::new()))
    }

    /// Returns the route of a topic, as a client reads it.
    pub(crate) fn route(&self, topic: &str) -> Option<RouteData> {
        let mut request = Command::raw_request(RequestCode::GetRouteInfoByTopic, ExtFields::new());
        request.fields.push("topic", topic);
        let answer = self.send(request);
        if answer.code == ResponseCode::TopicNotExist as i32 {
            return None;
        }
        Some(body(&answer))
    }

    pub(crate) fn topics(&self) -> Vec<String> {
        let answer: TopicList = body(&self.ask_code(RequestCode::GetAllTopicListFromNameServer));
        answer.topic_list.into_iter().collect()
    }

    pub(crate) fn cluster_info(&self) -> ClusterInfo {
        body(&self.ask_code(RequestCode::GetBrokerClusterInfo))
    }

    /// Returns the addresses of a broker by id, as the cluster information shows them.
    pub(crate) fn members(&self, broker: &str) -> BTreeMap<i64, String> {
        let mut table = self.cluster_info().broker_addr_table;
        table.remove(broker).map(|data| data.broker_addrs).unwrap_or_default()
    }

    pub(crate) fn perm(&self, topic: &str, broker: &str) -> i32 {
        let route = self.route(topic).unwrap();
        route.queue_datas.iter().find(|queue| queue.broker_name == broker).unwrap().perm
    }
}

pub(crate) fn settings(keys: &[(&str, &str)]) -> Settings {
    let file = Properties::default();
    let loaded = Settings::load(ServerRole::NameServer, &file, keys, &Environment::default());
    loaded.unwrap().0
}

/// Runs the work that a server runs on another thread, and returns the answer.
pub(crate) fn finish(outcome: ServiceOutcome) -> Command {
    match outcome {
        ServiceOutcome::Reply(answer) => answer,
        ServiceOutcome::Blocking(work) => finish(work()),
        ServiceOutcome::Later(_) => panic!("the name server answers at once"),
    }
}

/// Returns the body of a successful answer.
pub(crate) fn body<T: DeserializeOwned>(answer: &Command) -> T {
    assert_success(answer);
    // Skua must write standard JSON, so this uses a strict reader.
    serde_json::from_slice(&answer.body).unwrap()
}

pub(crate) fn header<T: FromFields>(answer: &Command) -> T {
    assert_success(answer);
    answer.header().unwrap()
}

pub(crate) fn assert_success(answer: &Command) {
    assert_eq!(answer.code, ResponseCode::Success as i32, "{:?}", answer.remark);
}

pub(crate) fn assert_refused(answer: &Command, code: ResponseCode, remark: &str) {
    assert_eq!(answer.code, code as i32);
    assert_eq!(answer.remark.as_deref(), Some(remark));
}

pub(crate) fn version(counter: i64) -> DataVersion {
    DataVersion { counter, state_version: 0, timestamp: 1_700_000_000_000 }
}

pub(crate) fn topic(name: &str, queues: i32) -> TopicConfig {
    TopicConfig::new(name, queues, 6)
}

/// A broker process.
#[derive(Clone)]
pub(crate) struct TestBroker {
    pub header: RegisterBroker,
    pub body: RegisterBrokerBody,
    pub peer: Arc<TestPeer>,
}

impl TestBroker {
    /// Registers two topics of four queues.
    pub(crate) fn new(name: &str, id: i64, addr: &str) -> Self {
        let header = RegisterBroker {
            broker_name: name.to_owned().into(),
            broker_addr: addr.to_owned().into(),
            cluster_name: CLUSTER.into(),
            ha_server_addr: format!("ha-{addr}").into(),
            broker_id: id,
            enable_acting_master: Some(false),
            ..RegisterBroker::default()
        };
        let mut broker =
            Self { header, body: RegisterBrokerBody::default(), peer: TestPeer::new() };
        broker.set_topics(version(1), &[topic("TopicA", 4), topic("TopicB", 4)]);
        broker
    }

    pub(crate) fn table(&mut self) -> &mut TopicConfigSerializeWrapper {
        &mut self.body.topic_config_serialize_wrapper
    }

    pub(crate) fn set_topics(&mut self, version: DataVersion, topics: &[TopicConfig]) {
        let table = self.table();
        table.data_version = version;
        table.topic_config_table =
            topics.iter().map(|config| (config.topic_name.clone(), config.clone())).collect();
    }

    pub(crate) fn acting(mut self) -> Self {
        self.header.enable_acting_master = Some(true);
        self
    }

    pub(crate) fn request(&self) -> Command {
        Command::request(&self.header).with_body(json::to_vec(&self.body))
    }

    pub(crate) fn register(&self, world: &World) -> Command {
        world.send_over(&self.peer, self.request())
    }

    pub(crate) fn unregister(&self, world: &World) -> Command {
        world.send_over(
            &self.peer,
            Command::request(&UnregisterBroker {
                broker_name: self.header.broker_name.clone(),
                broker_addr: self.header.broker_addr.clone(),
                cluster_name: self.header.cluster_name.clone(),
                broker_id: self.header.broker_id,
            }),
        )
    }
}
