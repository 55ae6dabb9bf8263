//! A whole broker in memory, for the targets that send requests to it.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, Waker};

use skua_broker::{
    Admission, Broker, BrokerOptions, BrokerRuntime, Commit, LogTransition, Replication,
    ReplicationError, RpcError, ScheduledTaskKind, Wait,
};
use skua_config::{Environment, Properties, ServerRole, Settings};
use skua_protocol::body::RouteData;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, PeerError, Service, ServiceOutcome};
use skua_protocol::{Command, Millis};
use skua_store::disk::SimDisk;
use skua_store::{Epoch, FileSize, IndexOptions, Store, StoreOptions, TimerOptions};

pub const NAME: &str = "broker-a";
/// The time at which the broker starts.
pub const START: Millis = Millis(1_795_465_219_000);

/// A broker with its store and its disk, and one connection of a remoting client.
pub struct Server {
    pub broker: Arc<Broker>,
    pub store: Arc<Store>,
    disk: SimDisk,
    keys: &'static str,
    peer: Arc<dyn Peer>,
}

impl Server {
    /// Starts a broker on an empty disk. `keys` are further lines of `broker.conf`.
    pub fn start(keys: &'static str) -> Self {
        let disk = SimDisk::new(1);
        let (broker, store) = open(&disk, keys, START);
        Self { broker, store, disk, keys, peer: Arc::new(Client(ConnectionId::next())) }
    }

    /// Sends a remoting request. Returns the answer unless the broker makes the client wait for it.
    pub fn ask(&self, request: Command, now: Millis) -> Option<Command> {
        let mut outcome = self.broker.clone().serve(&self.peer, request, now);
        let answer = loop {
            outcome = match outcome {
                ServiceOutcome::Reply(answer) => break Some(answer),
                ServiceOutcome::Blocking(work) => work(),
                ServiceOutcome::Later(mut answer) => {
                    match answer.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                        Poll::Ready(answer) => break Some(answer),
                        // A waiting caller leaves when its connection closes.
                        Poll::Pending => break None,
                    }
                }
            };
        };
        self.dispatch();
        answer
    }

    /// Puts all stored messages into their queues.
    pub fn dispatch(&self) {
        while self.store.dispatch() > 0 {}
    }

    /// Does the work that the threads of a broker would do at `now`.
    pub fn run_due(&self, now: Millis) {
        self.store.timer_due(now);
        for work in ScheduledTaskKind::ALL {
            self.broker.run_due(work, now);
            self.dispatch();
        }
    }

    /// Stops the broker, and starts it again with its stored data.
    pub fn restart(self, now: Millis) {
        let Self { broker, store, disk, keys, peer } = self;
        broker.closed(peer.id(), now);
        broker.shutdown(now);
        drop(broker);
        store.close().expect("nothing fails on this disk");
        drop(store);
        let (broker, _store) = open(&disk, keys, now);
        broker.registration();
    }
}

struct Client(ConnectionId);

impl Peer for Client {
    fn id(&self) -> ConnectionId {
        self.0
    }

    fn remote_addr(&self) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], 1))
    }

    fn local_addr(&self) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 2], 10_911))
    }

    fn notify(&self, _: Command) -> bool {
        true
    }

    fn call(&self, _: Command, timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>> {
        ready(Err(PeerError::Timeout(timeout_ms)))
    }

    fn close(&self) {}
}

pub fn ready<T: Send + 'static>(value: T) -> BoxFuture<T> {
    Box::pin(std::future::ready(value))
}

/// A machine without other brokers.
struct Alone;

impl Replication for Alone {
    fn epoch(&self) -> Option<Epoch> {
        Some(Epoch::default())
    }

    fn admit(&self, _: &Broker, _: Admission<'_>) -> Result<(), ReplicationError> {
        Ok(())
    }

    fn commit(&self, broker: &Arc<Broker>, commit: Commit, response: Command) -> Wait<Command> {
        Wait::Ready(commit.log_tables(broker, false).map_or_else(|it| it.response(), |_| response))
    }

    fn confirm(&self, _: Epoch) -> Wait<bool> {
        Wait::Ready(true)
    }

    fn transition(&self, _: LogTransition) -> Option<Epoch> {
        None
    }
}

impl BrokerRuntime for Alone {
    fn now(&self) -> Millis {
        Millis(0)
    }

    fn register(&self) -> BoxFuture<()> {
        ready(())
    }

    fn route(&self, _: &str) -> BoxFuture<Option<RouteData>> {
        ready(None)
    }

    fn wake(&self, _: ScheduledTaskKind, _: Millis) {}

    fn call(&self, addr: &str, _: Command, _: u64) -> BoxFuture<Result<Command, RpcError>> {
        ready(Err(RpcError::NotSent(format!("nobody is at {addr}"))))
    }

    fn change_roles(&self, _: skua_broker::RoleRequest) -> BoxFuture<Result<Command, String>> {
        ready(Err("no group".to_owned()))
    }

    fn local_text(&self, at: Millis) -> String {
        at.to_string()
    }

    fn save_settings(&self, _: &Settings) -> io::Result<()> {
        Ok(())
    }
}

fn open(disk: &SimDisk, keys: &str, now: Millis) -> (Arc<Broker>, Arc<Store>) {
    let file = format!("brokerName={NAME}\nbrokerIP1=10.0.0.2\n{keys}");
    let properties = Properties::parse(file.as_bytes(), "broker.conf");
    let (settings, _) =
        Settings::load(ServerRole::Broker, &properties, &[], &Environment::default())
            .expect("accepted");
    let mut options = StoreOptions::new("/store");
    options.window_bytes = 1 << 17;
    options.shows_unflushed = true;
    options.commit_log_file_size = FileSize::Exactly(1 << 18);
    options.consume_queue_file_size = FileSize::Exactly(20 * 1000);
    options.index = Some(IndexOptions { hash_slots: 100, entries: 1000 });
    options.timer = Some(TimerOptions {
        log_file_size: FileSize::Exactly(52 * 20 + 16),
        slots: 3600,
        roll_window: 1800,
        ..TimerOptions::default()
    });
    // The broker owns the store, so a strong reference would keep both in memory for ever.
    let arrivals: Arc<OnceLock<Weak<Broker>>> = Arc::default();
    let listener = arrivals.clone();
    let store = Store::open(options, Arc::new(disk.clone()), now).expect("the store opens");
    store.on_arrival(Box::new(move |arrivals| {
        if let Some(broker) = listener.get().and_then(Weak::upgrade) {
            broker.on_arrival(arrivals);
        }
    }));
    let store = Arc::new(store);
    let options = BrokerOptions {
        replica_set: skua_broker::ReplicaSetOptions::of(&settings),
        takes_files: false,
        cluster_keys: <_>::default(),
        settings: Arc::new(settings),
        store: store.clone(),
        tiered: None,
        runtime: Arc::new(Alone),
        replication: Arc::new(Alone),
        address: ([10, 0, 0, 2], 10_911).into(),
        broker_addr: "10.0.0.2:10911".to_owned(),
        ha_address: "10.0.0.2:10912".to_owned(),
        process_id: 7,
        salt: 9,
    };
    let broker = Broker::new(options, now).expect("the tables are readable");
    drop(broker.lead(None, skua_broker::LogCompleteness::Clean, now).expect("the disk works"));
    assert!(arrivals.set(Arc::downgrade(&broker)).is_ok());
    (broker, store)
}
