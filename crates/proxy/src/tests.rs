//! A proxy in front of servers that accept connections and do not answer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use skua_grpc::proto::{MessageQueue, ReceiveMessageRequest, Resource, SERVICE_NAME};
use skua_grpc::{Brokers, Front, MessageLimits, Options, Queues, STORED_BY, To};
use skua_protocol::body::{BrokerData, ClusterInfo, PERM_READ, PERM_WRITE, QueueData, RouteData};
use skua_protocol::header::Fields;
use skua_protocol::request::PopMessage;
use skua_protocol::service::{ConnectionId, Outcome, Peer, Service};
use skua_protocol::units::QueueCount;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};
use skua_remoting::tls::{Mode, ServerTls, ServerTlsOptions};
use skua_remoting::{BindOptions, ClientOptions, Listener, Proxies, Server, ServerOptions};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::cluster::Cluster;
use crate::port::{Port, Transport};
use crate::runtime::Runtime;

/// The time that clients wait unless told otherwise.
const CLIENT_WAIT: Duration = Duration::from_secs(3);
/// Shorter than every time limit of the proxy.
const QUICK: Duration = Duration::from_millis(900);

/// A name server that knows `brokers`, or a broker without messages.
struct Fake {
    is_silent: AtomicBool,
    brokers: Vec<(&'static str, SocketAddr)>,
}

impl Fake {
    fn cluster_info(&self) -> ClusterInfo {
        let mut info = ClusterInfo::default();
        for (name, addr) in &self.brokers {
            let broker_addrs = [(0, addr.to_string())].into();
            let data = BrokerData { broker_addrs, ..BrokerData::default() };
            info.broker_addr_table.insert((*name).into(), data);
            info.cluster_addr_table.entry("C".into()).or_default().insert((*name).into());
        }
        info
    }

    fn route(&self) -> RouteData {
        let queues = self.brokers.iter().map(|(name, _)| QueueData {
            broker_name: (*name).into(),
            perm: PERM_READ | PERM_WRITE,
            read_queue_nums: QueueCount::new(1),
            write_queue_nums: QueueCount::new(1),
            topic_sys_flag: 0,
        });
        RouteData { queue_datas: queues.collect(), ..RouteData::default() }
    }
}

impl Service for Fake {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, request: Command, _: Millis) -> Outcome {
        if self.is_silent.load(Relaxed) {
            return Outcome::Later(Box::pin(std::future::pending()));
        }
        let answer = Command::success();
        Outcome::Reply(match RequestCode::from_i32(request.code) {
            Some(RequestCode::GetBrokerClusterInfo) => {
                answer.with_body(json::to_vec(&self.cluster_info()))
            }
            Some(RequestCode::GetRouteInfoByTopic) => answer.with_body(json::to_vec(&self.route())),
            Some(RequestCode::PopMessage) => {
                let pop: PopMessage = request.header().expect("well-formed");
                return Outcome::Later(Box::pin(async move {
                    sleep(Duration::from_millis(pop.poll_time.unsigned_abs())).await;
                    Command::error(ResponseCode::PollingTimeout, "")
                }));
            }
            _ => answer.with_body("{}"),
        })
    }

    fn closed(&self, _: ConnectionId, _: Millis) {}
}

fn listen() -> Listener {
    Listener::bind("127.0.0.1", 0, &BindOptions::default()).expect("a free port")
}

/// Two name servers, the brokers `a` and `b`, and a proxy.
struct World {
    cluster: Cluster,
    port: Port,
    first_name_server: Arc<Fake>,
    a: Arc<Fake>,
    _servers: [Server; 4],
}

impl World {
    async fn start() -> Self {
        let start = |brokers| {
            let fake = Arc::new(Fake { is_silent: AtomicBool::new(false), brokers });
            let server = Server::start(listen(), fake.clone(), ServerOptions::default());
            (fake, server.expect("it starts"))
        };
        let [(a, at_a), (_, at_b)] = [Vec::new(), Vec::new()].map(start);
        let brokers = vec![("a", at_a.local_addr()), ("b", at_b.local_addr())];
        let [(first_name_server, first), (_, second)] = [brokers.clone(), brokers].map(start);
        let addrs = [&first, &second].map(|server| server.local_addr().to_string());
        let name_servers = Box::new(move || addrs.to_vec());
        let calls = ClientOptions::default();
        let cluster = Cluster::new(Some(name_servers), "C".into(), None, None, calls.clone());
        cluster.directory().refresh().await;
        let options = Options {
            cluster: "C".into(),
            endpoints: None,
            message: MessageLimits::default(),
            pushes: Arc::default(),
        };
        let front = Front::new(Arc::new(cluster.clone()), Arc::new(Runtime::new()), None, options);
        let plain = ServerTlsOptions { mode: Mode::Disabled, ..ServerTlsOptions::default() };
        let server_tls = ServerTls::new(plain).expect("it needs no keys");
        let transport = Transport { server_tls, proxies: Proxies::Anyone, calls };
        let port = Port::serve(listen().into_socket(), front, &transport, 60_000).await;
        let port = port.expect("it starts");
        Self { cluster, port, first_name_server, a, _servers: [at_a, at_b, first, second] }
    }

    /// The broker that has answered within `wait`.
    async fn ask(&self, to: To<'_>, request: Command, wait: Duration) -> Option<String> {
        let Outcome::Later(answer) = self.cluster.ask(to, request, clock::now()) else {
            unreachable!("brokers are other processes")
        };
        Some(timeout(wait, answer).await.ok()?.fields.get(STORED_BY)?.to_owned())
    }

    async fn send(&self, wait: Duration) -> Option<String> {
        let queues = ["a", "b"].map(|name| Queues::new(name.into(), (1, 1), PERM_WRITE));
        let request = Command::raw_request(RequestCode::SendMessageV2, Fields::new());
        self.ask(To::WriterOf(&queues), request, wait).await
    }

    /// A simple consumer asks `a` for messages, without a long poll. Returns the gRPC status of a call
    /// that has failed.
    async fn receive(&self, grpc_timeout: &str) -> Option<String> {
        let named = |name: &str| Some(Resource { name: name.into(), ..Resource::default() });
        let broker = skua_grpc::proto::Broker { name: "a".into(), ..<_>::default() };
        let queue = MessageQueue { topic: named("T"), broker: Some(broker), ..<_>::default() };
        let mut request = ReceiveMessageRequest {
            group: named("G"),
            message_queue: Some(queue),
            batch_size: 1,
            long_polling_timeout: Some(<_>::default()),
            ..ReceiveMessageRequest::default()
        };
        request.invisible_duration.get_or_insert_default().seconds = 10;
        let message = request.encode_to_vec();
        let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();

        let socket = TcpStream::connect(self.port.addr()).await.expect("it listens");
        let (mut client, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
        tokio::spawn(connection);
        let call = hyper::Request::post(format!("http://proxy/{SERVICE_NAME}/ReceiveMessage"))
            .header("content-type", "application/grpc")
            .header("x-mq-client-id", "client")
            .header("grpc-timeout", grpc_timeout);
        let call = call.body(()).expect("well-formed");
        let (answer, mut stream) = client.send_request(call, false).expect("it is connected");
        stream.send_data(Bytes::from(body), true).expect("it is connected");
        let answer = answer.await.expect("an answer");
        Some(answer.headers().get("grpc-status")?.to_str().ok()?.to_owned())
    }
}

#[tokio::test]
async fn a_silent_broker_costs_one_slow_send_and_is_used_again_when_it_answers() {
    let world = World::start().await;
    world.a.is_silent.store(true, Relaxed);
    assert_eq!(world.send(CLIENT_WAIT).await, None);
    // This takes longer than a broker stays the last choice after an error.
    for _ in 0..12 {
        assert_eq!(world.send(QUICK).await.as_deref(), Some("b"));
        sleep(Duration::from_millis(450)).await;
    }
    world.a.is_silent.store(false, Relaxed);
    let is_used = async {
        while world.send(QUICK).await.as_deref() != Some("a") {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(2 * CLIENT_WAIT, is_used).await.expect("the broker gets messages again");
}

#[tokio::test]
async fn clients_that_give_up_early_also_find_a_silent_broker() {
    let world = World::start().await;
    world.a.is_silent.store(true, Relaxed);
    assert_eq!(world.send(Duration::from_millis(300)).await, None);
    sleep(Duration::from_secs(2)).await;
    for _ in 0..2 {
        assert_eq!(world.send(QUICK).await.as_deref(), Some("b"));
    }
}

#[tokio::test]
async fn a_simple_consumer_does_not_wait_for_a_broker_that_is_known_to_be_silent() {
    let world = World::start().await;
    world.a.is_silent.store(true, Relaxed);
    assert_eq!(world.send(CLIENT_WAIT).await, None);
    assert_eq!(timeout(QUICK, world.receive("3S")).await, Ok(None));
}

#[tokio::test]
async fn a_call_ends_when_its_time_is_over() {
    const DEADLINE_EXCEEDED: &str = "4";
    let world = World::start().await;
    world.a.is_silent.store(true, Relaxed);
    let status = timeout(CLIENT_WAIT, world.receive("200m")).await.expect("the proxy answers");
    assert_eq!(status.as_deref(), Some(DEADLINE_EXCEEDED));
}

#[tokio::test]
async fn a_silent_name_server_costs_one_slow_call() {
    let world = World::start().await;
    let directory = world.cluster.directory();
    world.first_name_server.is_silent.store(true, Relaxed);
    assert!(directory.route("T").await.is_ok_and(|route| route.is_some()));
    let route = timeout(QUICK, directory.route("T")).await.expect("the second one is asked");
    assert!(route.is_ok_and(|route| route.is_some()));
    timeout(QUICK, directory.refresh()).await.expect("the first one is left out");
}

#[tokio::test]
async fn a_long_poll_is_no_failure() {
    let world = World::start().await;
    let pop = Command::request(&PopMessage { poll_time: 2_500, ..PopMessage::default() });
    // The first client gives up, and the second one waits.
    assert_eq!(world.ask(To::Named("a"), pop.clone(), QUICK).await, None);
    assert_eq!(world.ask(To::Named("a"), pop, 2 * CLIENT_WAIT).await.as_deref(), Some("a"));
    assert_eq!(world.send(QUICK).await.as_deref(), Some("a"));
}
