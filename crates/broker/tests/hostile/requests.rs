//! Whole brokers in memory that get requests with extreme values: numbers and names at the ends of
//! their ranges.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Waker};

use skua_broker::{Broker, BrokerOptions, BrokerRuntime, CallFailed};
use skua_config::{Environment, Properties, Role, Settings};
use skua_protocol::body::RouteData;
use skua_protocol::header::Fields;
use skua_protocol::request::{HandOver, HandOverResponse, RaftControl, TakeOver, TakeOverResponse};
use skua_protocol::service::{BoxFuture, ConnectionId, Outcome, Peer, PeerError, Service};
use skua_protocol::{Command, Millis, RequestCode};
use skua_store::disk::SimDisk;
use skua_store::{FileSize, IndexOptions, Store, StoreOptions, TimerOptions};

const NOW: Millis = Millis(1_795_465_219_000);
/// Most requests in one sequence.
const REQUESTS_MAX: usize = 40;

/// The values for `#`.
const NUMBERS: [&str; 10] = [
    "0",
    "1",
    "-1",
    "7",
    "4096",
    "65535",
    "2147483647",
    "-2147483648",
    "9223372036854775807",
    "-9223372036854775808",
];
/// The values for `?`.
const NAMES: [&str; 8] = ["T", "G", "Wide", "%RETRY%G", "%DLQ%G", "", "T;G;Wide", "%LMQ%x"];

/// The code, the fields and the body of each request.
const REQUESTS: &[(i32, &str, &str)] = &[
    (
        17,
        "topic=?&readQueueNums=#&writeQueueNums=#&perm=6&topicFilterType=SINGLE_TAG&order=false",
        "",
    ),
    (
        18,
        "",
        r#"{"topicConfigList":[{"topicName":"?","readQueueNums":#,"writeQueueNums":#,"perm":6}]}"#,
    ),
    (200, "", r#"{"groupName":"?","retryQueueNums":#,"retryMaxTimes":#}"#),
    (225, "", r#"{"groupConfigList":[{"groupName":"?","retryQueueNums":#}]}"#),
    (
        513,
        "topic=?&defaultTopic=TBW102&readQueueNums=#&writeQueueNums=#&perm=6&topicFilterType=SINGLE_TAG&order=false&force=true",
        r##"{"topic":"?","bname":"broker-a","totalQueues":#,"epoch":#,"hostedQueues":{"#":[{"bname":"broker-a","queueId":#,"gen":#,"logicOffset":#,"startOffset":0}]}}"##,
    ),
    (310, "a=P&b=?&c=TBW102&d=#&e=#&f=0&g=#&h=#&i=&j=#&l=#&m=false", "x"),
    (
        310,
        "a=P&b=T&c=TBW102&d=4&e=0&f=#&g=0&h=0&i=DELAY\u{1}#\u{2}TIMER_DELIVER_MS\u{1}#\u{2}&j=0&m=false",
        "x",
    ),
    (
        400,
        "",
        r#"{"topic":"?","consumerGroup":"G","clientId":"c","strategyName":"AVG","messageModel":"CLUSTERING"}"#,
    ),
    (401, "", r#"{"topic":"?","consumerGroup":"G","mode":"POP","popShareQueueNum":#}"#),
    (
        34,
        "",
        r#"{"clientID":"c","consumerDataSet":[{"groupName":"?","consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING","consumeFromWhere":"CONSUME_FROM_LAST_OFFSET","subscriptionDataSet":[{"topic":"?","subString":"*","subVersion":#}]}]}"#,
    ),
    (
        41,
        "",
        r#"{"consumerGroup":"?","clientId":"c","mqSet":[{"topic":"?","brokerName":"broker-a","queueId":#}]}"#,
    ),
    (
        11,
        "consumerGroup=?&topic=?&queueId=#&queueOffset=#&maxMsgNums=#&sysFlag=#&commitOffset=#&suspendTimeoutMillis=#&subscription=*&subVersion=#",
        "",
    ),
    (12, "topic=?&key=k&maxNum=#&beginTimestamp=#&endTimestamp=#", ""),
    (15, "consumerGroup=?&topic=?&queueId=#&commitOffset=#", ""),
    (29, "topic=?&queueId=#&timestamp=#", ""),
    (30, "topic=?&queueId=#", ""),
    (33, "topic=?&offset=#", ""),
    (36, "group=?&originMsgId=&originTopic=?&delayLevel=#&maxReconsumeTimes=#&offset=#", ""),
    (202, "topic=?", ""),
    (208, "consumerGroup=?&topic=?", ""),
    (222, "group=?&topic=?&isForce=true&queueId=#&timestamp=#&offset=#", ""),
    (222, "group=?&topic=?&isForce=true&timestamp=#", ""),
    (303, "topic=?&group=?", ""),
    (317, "isOrder=false", ""),
    (321, "topic=?&consumerGroup=?&queueId=#&count=#&index=#", ""),
    (354, "topic=?&checkStoreTime=#", ""),
    (
        200050,
        "consumerGroup=?&topic=?&queueId=#&maxMsgNums=#&invisibleTime=#&pollTime=#&bornTime=0&initMode=#",
        "",
    ),
    (200052, "consumerGroup=?&topic=?&queueId=#&maxMsgNums=#", ""),
    (
        200053,
        "consumerGroup=?&topic=?&extraInfo=# 0 # 0 0 broker-a 0 #&queueId=#&offset=#&invisibleTime=#",
        "",
    ),
    (200054, "consumerGroup=?&topic=?&queueId=#&bornTime=0&pollTime=#", ""),
    (
        200151,
        "",
        r#"{"brokerName":"broker-a","acks":[{"c":"?","t":"?","r":"0","so":#,"q":#,"rq":#,"pt":#,"it":#,"b":"/////w=="}]}"#,
    ),
];

struct Client;

impl Peer for Client {
    fn id(&self) -> ConnectionId {
        ConnectionId(1)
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
        now(Err(PeerError::Timeout(timeout_ms)))
    }

    fn close(&self) {}
}

fn now<T: Send + 'static>(value: T) -> BoxFuture<T> {
    Box::pin(std::future::ready(value))
}

/// A machine without other brokers.
struct Alone;

impl BrokerRuntime for Alone {
    fn now(&self) -> Millis {
        Millis(0)
    }

    fn register(&self) -> BoxFuture<()> {
        now(())
    }

    fn route(&self, _: &str) -> BoxFuture<Option<RouteData>> {
        now(None)
    }

    fn wake(&self, _: skua_broker::TimedWork, _: Millis) {}

    fn master_is_at(&self, _: &str, _: Option<&str>) {}

    fn call_broker(&self, name: &str, _: Command, _: u64) -> BoxFuture<Result<Command, String>> {
        now(Err(format!("no broker {name}")))
    }

    fn call(&self, addr: &str, _: Command, _: u64) -> BoxFuture<Result<Command, CallFailed>> {
        now(Err(CallFailed::NotSent(format!("nobody is at {addr}"))))
    }

    fn raft_control(&self, _: RaftControl) -> BoxFuture<Result<Vec<u8>, String>> {
        now(Err("no group".to_owned()))
    }

    fn hand_over(&self, _: HandOver) -> BoxFuture<Result<HandOverResponse, String>> {
        now(Err("no slave".to_owned()))
    }

    fn take_over(&self, _: TakeOver) -> BoxFuture<Result<TakeOverResponse, String>> {
        now(Err("no master".to_owned()))
    }

    fn local_text(&self, at: Millis) -> String {
        at.to_string()
    }

    fn save_settings(&self, _: &Settings) -> io::Result<()> {
        Ok(())
    }
}

fn start(disk: &SimDisk) -> (Arc<Broker>, Arc<Store>) {
    let properties = Properties::parse(b"brokerName=broker-a\nbrokerIP1=10.0.0.2\n", "broker.conf");
    let (settings, _) =
        Settings::load(Role::Broker, &properties, &[], &Environment::default()).expect("accepted");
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
    let arrivals: Arc<OnceLock<Arc<Broker>>> = Arc::default();
    let listener = arrivals.clone();
    let store = Store::open(options, Arc::new(disk.clone()), NOW).expect("the store opens");
    store.on_arrival(Box::new(move |arrivals| {
        if let Some(broker) = listener.get() {
            broker.on_arrival(arrivals);
        }
    }));
    let store = Arc::new(store);
    let options = BrokerOptions {
        replica_set: skua_broker::ReplicaSetRules::of(&settings),
        takes_files: false,
        founds_group: false,
        succession: skua_broker::Succession::Clean,
        settings: Arc::new(settings),
        store: store.clone(),
        runtime: Arc::new(Alone),
        replicas: skua_ha::Replicas::new(1 << 28),
        address: ([10, 0, 0, 2], 10_911).into(),
        broker_addr: "10.0.0.2:10911".to_owned(),
        ha_address: "10.0.0.2:10912".to_owned(),
        process_id: 7,
        salt: 9,
    };
    let broker = Broker::new(options, NOW).expect("the tables are readable");
    assert!(arrivals.set(broker.clone()).is_ok());
    (broker, store)
}

/// Replaces `#` and `?` by the values that the next bytes choose.
fn filled(template: &str, bytes: &mut impl Iterator<Item = u8>) -> String {
    let mut text = String::new();
    for char in template.chars() {
        match char {
            '#' => text.push_str(NUMBERS[usize::from(bytes.next().unwrap_or(0)) % NUMBERS.len()]),
            '?' => text.push_str(NAMES[usize::from(bytes.next().unwrap_or(0)) % NAMES.len()]),
            other => text.push(other),
        }
    }
    text
}

fn ask(broker: &Arc<Broker>, peer: &Arc<dyn Peer>, request: Command) {
    let mut outcome = broker.clone().serve(peer, request, NOW);
    loop {
        outcome = match outcome {
            Outcome::Reply(_) => return,
            Outcome::Blocking(work) => work(),
            Outcome::Later(mut answer) => {
                // A waiting caller leaves when its connection closes.
                let _ = answer.as_mut().poll(&mut Context::from_waker(Waker::noop()));
                return;
            }
        };
    }
}

/// The first byte of each request chooses its type, and the next bytes its numbers and names. After
/// the last request the broker stops, and starts again with its stored data.
pub fn requests(data: &[u8]) {
    let disk = SimDisk::new(1);
    let (broker, store) = start(&disk);
    let peer: Arc<dyn Peer> = Arc::new(Client);
    let mut bytes = data.iter().copied();
    for _ in 0..REQUESTS_MAX {
        let Some(which) = bytes.next() else { break };
        let (code, fields, body) = REQUESTS[usize::from(which) % REQUESTS.len()];
        let fields = filled(fields, &mut bytes);
        let fields: Fields = fields.split('&').filter_map(|field| field.split_once('=')).collect();
        let request = Command::raw_request(RequestCode::HeartBeat, fields);
        let request = Command { code, ..request.with_body(filled(body, &mut bytes)) };
        ask(&broker, &peer, request);
        while store.dispatch() > 0 {}
    }
    for work in skua_broker::TimedWork::ALL {
        broker.run_due(work, NOW.plus(1_000));
    }
    broker.closed(peer.id(), NOW);
    broker.shutdown(NOW);
    drop(broker);
    store.close().expect("nothing fails on this disk");
    drop(store);
    let (broker, _store) = start(&disk);
    broker.registration();
}
