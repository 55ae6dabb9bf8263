#![expect(clippy::disallowed_methods, reason = "the tests take the steps of a role themselves")]

use std::io;
use std::net::SocketAddr;

use futures_util::FutureExt;
use skua_broker::{
    BrokerOptions, BrokerRuntime, LogCompleteness, ReplicaSetOptions, RpcError, ScheduledTaskKind,
};
use skua_config::{Environment, Properties, ServerRole};
use skua_ha::{Replica, ReplicaProgress};
use skua_protocol::body::RouteData;
use skua_protocol::request::SendMessage;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, PeerError, Service, ServiceOutcome};
use skua_protocol::{Millis, QueueId, ResponseCode};
use skua_store::disk::SimDisk;
use skua_store::{FileSize, Store, StoreOptions};

use super::*;

/// Each broker has this topic from its start.
const TOPIC: &str = "TBW102";

fn done<T: Send + 'static>(value: T) -> BoxFuture<T> {
    Box::pin(std::future::ready(value))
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
        done(Err(PeerError::Timeout(timeout_ms)))
    }

    fn close(&self) {}
}

/// A machine without other brokers.
struct Alone;

impl BrokerRuntime for Alone {
    fn now(&self) -> Millis {
        Millis(0)
    }

    fn register(&self) -> BoxFuture<()> {
        done(())
    }

    fn route(&self, _: &str) -> BoxFuture<Option<RouteData>> {
        done(None)
    }

    fn wake(&self, _: ScheduledTaskKind, _: Millis) {}

    fn call(&self, addr: &str, _: Command, _: u64) -> BoxFuture<Result<Command, RpcError>> {
        done(Err(RpcError::NotSent(format!("nobody is at {addr}"))))
    }

    fn change_roles(&self, _: skua_broker::RoleRequest) -> BoxFuture<Result<Command, String>> {
        done(Err("no group".to_owned()))
    }

    fn local_text(&self, at: Millis) -> String {
        at.to_string()
    }

    fn save_settings(&self, _: &Settings) -> io::Result<()> {
        Ok(())
    }
}

/// A master whose slaves are rows that the test updates.
struct TestMaster {
    broker: Arc<Broker>,
    store: StoreControl,
    replicas: Arc<Replicas>,
    disk: SimDisk,
    now: Millis,
}

impl TestMaster {
    fn with(conf: &str) -> Self {
        let (disk, now) = (SimDisk::new(1), Millis(1_795_465_219_000));
        let conf = format!("brokerName=broker-a\nbrokerIP1=10.0.0.2\n{conf}");
        let properties = Properties::parse(conf.as_bytes(), "broker.conf");
        let (settings, _) =
            Settings::load(ServerRole::Broker, &properties, &[], &Environment::default())
                .expect("valid keys");
        let options = StoreOptions {
            window_bytes: 1 << 17,
            shows_unflushed: true,
            commit_log_file_size: FileSize::Exactly(1 << 18),
            consume_queue_file_size: FileSize::Exactly(20 * 1000),
            index: None,
            timer: None,
            ..StoreOptions::new("/store")
        };
        let store = StoreControl::new(
            Store::open(options, Arc::new(disk.clone()), now).expect("an empty disk"),
        );
        let replicas = Replicas::new(settings.store.ha_max_gap_not_in_sync as u64);
        let options = BrokerOptions {
            replica_set: ReplicaSetOptions::of(&settings),
            takes_files: false,
            cluster_keys: <_>::default(),
            settings: Arc::new(settings),
            store: store.shared(),
            tiered: None,
            runtime: Arc::new(Alone),
            replication: crate::elector::replication(store.clone(), replicas.clone(), None),
            address: ([10, 0, 0, 2], 10_911).into(),
            broker_addr: "10.0.0.2:10911".to_owned(),
            ha_address: "10.0.0.2:10912".to_owned(),
            process_id: 7,
            salt: 9,
        };
        let broker = Broker::new(options, now).expect("an empty disk");
        assert!(!broker.is_master(), "only a promotion makes a master");
        drop(broker.lead(None, LogCompleteness::Clean, now).expect("the disk works"));
        Self { broker, store, replicas, disk, now }
    }

    fn run_after(&mut self, ms: i64) {
        self.now = self.now.plus(ms);
        self.broker.run_due(ScheduledTaskKind::Timeouts, self.now);
    }
}

/// The answer, or a future if the send waits.
fn send(test: &TestMaster) -> Result<Command, BoxFuture<Command>> {
    let request = Command::request(&SendMessage { topic: TOPIC.into(), ..SendMessage::default() });
    let peer: Arc<dyn Peer> = Arc::new(Client(ConnectionId::next()));
    let mut outcome = test.broker.clone().serve(&peer, request.with_body(vec![1; 100]), test.now);
    loop {
        match outcome {
            ServiceOutcome::Reply(answer) => return Ok(answer),
            ServiceOutcome::Blocking(work) => outcome = work(),
            ServiceOutcome::Later(mut later) => return (&mut later).now_or_never().ok_or(later),
        }
    }
}

fn ready(waiting: BoxFuture<Command>) -> Command {
    waiting.now_or_never().expect("the wait has ended")
}

fn code(answer: Result<Command, BoxFuture<Command>>) -> i32 {
    answer.unwrap_or_else(|_| panic!("answered at once")).code
}

/// A slave that has the log before `held`.
fn slave(test: &TestMaster, held: u64) -> Replica {
    let replica = test.replicas.connected(([10, 0, 0, 2], 4000).into());
    holds(&replica, held);
    replica
}

fn holds(replica: &Replica, held: u64) {
    let held = Some(held);
    let progress = ReplicaProgress {
        acked: held,
        reported: held,
        requested: Some(0),
        ..ReplicaProgress::default()
    };
    replica.update(progress);
}

fn end(test: &TestMaster) -> u64 {
    test.store.appended().0
}

#[test]
fn a_sync_master_answers_when_a_slave_has_the_message() {
    let mut test = TestMaster::with("brokerRole=SYNC_MASTER\n");
    assert_eq!(code(send(&test)), ResponseCode::SlaveNotAvailable as i32);
    let replica = slave(&test, end(&test));
    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    holds(&replica, end(&test));
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32);

    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    test.run_after(3000);
    assert_eq!(ready(waiting).code, ResponseCode::FlushSlaveTimeout as i32);
    let shown = || {
        test.broker.slaves_changed();
        while test.store.dispatch() > 0 {}
        test.store.max_offset(TOPIC, QueueId(0)).map_or(0, |end| end.0)
    };
    assert_eq!(shown(), 2, "consumers get it only when the slave has it");
    holds(&replica, end(&test));
    assert_eq!(shown(), 3, "it is kept");
    drop(replica);
    assert_eq!(code(send(&test)), ResponseCode::SlaveNotAvailable as i32);
}

#[test]
fn a_given_number_of_copies_is_obeyed() {
    let test = TestMaster::with("brokerRole=SYNC_MASTER\ninSyncReplicas=1\n");
    assert_eq!(code(send(&test)), ResponseCode::Success as i32, "as in RocketMQ 5");

    // RocketMQ 5 waits for missing slaves.
    let mut test = TestMaster::with("brokerRole=SYNC_MASTER\ninSyncReplicas=3\nslaveTimeout=100\n");
    let replica = slave(&test, 0);
    let Err(waiting) = send(&test) else { panic!("two copies are missing") };
    holds(&replica, end(&test));
    test.run_after(100);
    assert_eq!(ready(waiting).code, ResponseCode::FlushSlaveTimeout as i32);

    let conf = "brokerRole=SYNC_MASTER\ninSyncReplicas=3\nenableAutoInSyncReplicas=true\n";
    let test = TestMaster::with(conf);
    assert_eq!(code(send(&test)), ResponseCode::Success as i32, "as many as there are");
}

#[test]
fn every_slave_in_sync_is_waited_for_if_that_is_asked_for() {
    let conf = "brokerRole=SYNC_MASTER\nallAckInSyncStateSet=true\nslaveTimeout=100\n";
    let mut test = TestMaster::with(conf);
    let [one, other] = [2, 3].map(|host| test.replicas.connected(([10, 0, 0, host], 4000).into()));
    [&one, &other].into_iter().for_each(|slave| holds(slave, 0));
    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    holds(&one, end(&test));
    test.run_after(100);
    assert_eq!(ready(waiting).code, ResponseCode::FlushSlaveTimeout as i32, "one is late");

    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    [&one, &other].into_iter().for_each(|slave| holds(slave, end(&test)));
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32);

    // A slave that has disconnected is no longer in sync.
    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    holds(&one, end(&test));
    drop(other);
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32);

    // A slave that is far behind is not in sync.
    let mut test = TestMaster::with(&format!("{conf}haMaxGapNotInSync=100\n"));
    let Err(waiting) = send(&test) else { panic!("there is none") };
    test.run_after(100);
    assert_eq!(ready(waiting).code, ResponseCode::FlushSlaveTimeout as i32);
    let [one, behind] = [2, 3].map(|host| test.replicas.connected(([10, 0, 0, host], 4000).into()));
    holds(&one, end(&test));
    holds(&behind, 0);
    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    holds(&one, end(&test));
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32);
}

#[test]
fn with_automatic_copies_the_least_number_stays() {
    let conf = "brokerRole=SYNC_MASTER\ninSyncReplicas=3\nminInSyncReplicas=2\n\
                enableAutoInSyncReplicas=true\nslaveTimeout=100\n";
    let mut test = TestMaster::with(conf);
    let before = end(&test);
    assert_eq!(code(send(&test)), ResponseCode::SystemError as i32, "alone");
    assert_eq!(end(&test), before, "nothing is stored");
    let one = slave(&test, before);
    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    holds(&one, end(&test));
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32, "two of the three are there");
    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    test.run_after(100);
    assert_eq!(ready(waiting).code, ResponseCode::FlushSlaveTimeout as i32, "one is too few");
}

#[test]
fn with_too_few_copies_nothing_is_stored() {
    let test = TestMaster::with("brokerRole=SYNC_MASTER\nminInSyncReplicas=2\n");
    let before = end(&test);
    let answer = send(&test).unwrap_or_else(|_| panic!("answered at once"));
    assert_eq!(answer.code, ResponseCode::SystemError as i32);
    let remark = answer.remark.unwrap_or_default();
    assert!(remark.contains("in-sync replicas not enough: 1 copies, minInSyncReplicas=2"));
    assert_eq!(end(&test), before);
}

/// The process ends before the slave's link has called `slaves_changed`.
#[test]
fn the_high_watermark_is_saved_before_a_send_is_acknowledged() {
    let test = TestMaster::with("brokerRole=SYNC_MASTER\n");
    let replica = slave(&test, end(&test));
    test.broker.slaves_changed();
    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    holds(&replica, end(&test));
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32);
    // `docs/inside/disk.md` has the layout.
    let files = skua_store::Disk::read_whole(&test.disk, "/store/checkpoint".as_ref());
    let checkpoint = files.expect("the disk works").expect("a checkpoint");
    assert_eq!(checkpoint[512..520], end(&test).to_be_bytes());
}

#[test]
fn a_send_that_waits_for_a_slave_is_not_safe_when_the_master_loses_its_role() {
    let test = TestMaster::with("brokerRole=SYNC_MASTER\n");
    let replica = slave(&test, end(&test));
    let Err(waiting) = send(&test) else { panic!("no copy yet") };
    test.broker.demote(1);
    holds(&replica, end(&test));
    assert_eq!(ready(waiting).code, ResponseCode::FlushSlaveTimeout as i32);
}

#[test]
fn with_sync_flush_a_send_waits_for_the_disk() {
    let mut test = TestMaster::with("flushDiskType=SYNC_FLUSH\nsyncFlushTimeout=100\n");
    let Err(waiting) = send(&test) else { panic!("not flushed yet") };
    test.store.flush_now().expect("the disk works");
    assert_eq!(ready(waiting).code, ResponseCode::Success as i32);
    let Err(waiting) = send(&test) else { panic!("not flushed yet") };
    test.run_after(100);
    assert_eq!(ready(waiting).code, ResponseCode::FlushDiskTimeout as i32);
}

#[test]
fn a_host_has_a_slave_only_while_that_copies_the_log() {
    let (replicas, host) = (Replicas::new(0), [10, 0, 0, 2].into());
    let replica = replicas.connected(SocketAddr::new(host, 4000));
    assert!(!replicas.has_slave_at(host), "it has only opened a connection");
    holds(&replica, 0);
    assert!(replicas.has_slave_at(host) && !replicas.has_slave_at([10, 0, 0, 3].into()));
    drop(replica);
    assert!(!replicas.has_slave_at(host));
}
