//! A service with one request code for each behaviour, and a client that is only a socket.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use skua_protocol::command::Command;
use skua_protocol::frame;
use skua_protocol::header::ExtFields;
use skua_protocol::service::{ConnectionId, Peer, Prefetch, Service, ServiceOutcome};
use skua_protocol::{Millis, RequestCode, ResponseCode};
use skua_remoting::{
    BindOptions, Listener, RemotingMetrics, Server, ServerOptions, TransportLimits,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

/// Answers with the request's body.
pub(crate) const ECHO: i32 = 10_001;
/// Answers when the test releases the request's opaque.
pub(crate) const PARK: i32 = 10_002;
/// Like [`PARK`], but the server does not take it for a long poll.
pub(crate) const PARK_SEND: i32 = RequestCode::SendBatchMessage as i32;
/// Answers with as many bytes as the body says.
pub(crate) const BIG: i32 = 10_003;
/// Blocking work that ends when the test releases the opaque, then answers later.
pub(crate) const BLOCK: i32 = 10_007;
/// Calls the client with `CALL_BACK` and answers with the result. Body: timeout in ms.
pub(crate) const CALL_ME: i32 = 10_008;
/// Notifies the client with `CALL_BACK` and answers whether the notice was queued.
pub(crate) const NOTIFY_ME: i32 = 10_009;
/// Answers with the client's address.
pub(crate) const WHO: i32 = 10_010;
/// Closes the connection.
pub(crate) const CLOSE_ME: i32 = 10_011;
/// Sent by the server.
pub(crate) const CALL_BACK: i32 = 10_012;
/// Blocks the connection's thread until the test releases it.
pub(crate) const HOLD: i32 = 10_013;
/// Like [`BIG`], but as blocking work.
pub(crate) const BIG_BLOCKING: i32 = 10_014;

/// Like [`ECHO`], after a prefetch that blocks until the test releases it.
pub(crate) const COLD: i32 = 10_015;

/// Holds its thread for two milliseconds.
pub(crate) const COSTLY: i32 = 10_016;
/// Like [`COSTLY`], with the code of a send.
pub(crate) const COSTLY_SEND: i32 = RequestCode::SendReplyMessage as i32;
/// Like [`COSTLY`], but in the future of its answer, which never ends.
pub(crate) const COSTLY_LATER: i32 = 10_017;

const HOLD_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct TestService {
    pub one_way: AtomicU64,
    /// The costly requests that have held a thread.
    pub costly: AtomicU64,
    /// The opaques of [`COSTLY_LATER`], in the order of their work.
    pub first_polls: Mutex<Vec<i32>>,
    /// Requests since the end of the last round.
    pub in_round: AtomicU64,
    pub closed: Mutex<Vec<ConnectionId>>,
    pub peers: Mutex<Vec<Arc<dyn Peer>>>,
    parked: Mutex<HashMap<i32, oneshot::Sender<()>>>,
    let_go: (Mutex<bool>, Condvar),
}

impl TestService {
    pub(crate) fn parked(&self) -> usize {
        self.parked.lock().expect("no test panics with it").len()
    }

    pub(crate) fn release(&self, opaque: i32) {
        let parked = self.parked.lock().expect("no test panics with it").remove(&opaque);
        let _ = parked.expect("a parked request").send(());
    }

    pub(crate) fn release_all(&self) {
        self.parked.lock().expect("no test panics with it").clear();
    }

    pub(crate) fn let_go(&self) {
        *self.let_go.0.lock().expect("no test panics with it") = true;
        self.let_go.1.notify_all();
    }

    fn hold(&self) {
        let held = self.let_go.0.lock().expect("no test panics with it");
        // A failed test must not keep its runtime for ever.
        let waited = self.let_go.1.wait_timeout_while(held, HOLD_MAX, |let_go| !*let_go);
        let (held, time) = waited.expect("no test panics with it");
        drop(held);
        assert!(!time.timed_out(), "the test never let go");
    }

    fn do_costly_work(&self) {
        std::thread::sleep(Duration::from_millis(2));
        self.costly.fetch_add(1, SeqCst);
    }

    fn park(&self, opaque: i32) -> oneshot::Receiver<()> {
        let (release, released) = oneshot::channel();
        self.parked.lock().expect("no test panics with it").insert(opaque, release);
        released
    }
}

impl Service for TestService {
    fn prefetch(self: Arc<Self>, request: &Command) -> Option<Prefetch> {
        (request.code == COLD).then(|| Box::new(move || self.hold()) as _)
    }

    fn serve(self: Arc<Self>, peer: &Arc<dyn Peer>, request: Command, _: Millis) -> ServiceOutcome {
        self.in_round.fetch_add(1, SeqCst);
        if request.is_one_way() {
            self.one_way.fetch_add(1, SeqCst);
        }
        let body = request.body.clone();
        let number = || std::str::from_utf8(&body).expect("text").parse().expect("a number");
        match request.code {
            ECHO | COLD => ServiceOutcome::Reply(Command::success().with_body(body)),
            COSTLY | COSTLY_SEND => {
                self.do_costly_work();
                ServiceOutcome::Reply(Command::success())
            }
            COSTLY_LATER => ServiceOutcome::Later(Box::pin(async move {
                self.do_costly_work();
                self.first_polls.lock().expect("no test panics with it").push(request.opaque);
                std::future::pending().await
            })),
            PARK | PARK_SEND => {
                let released = self.park(request.opaque);
                ServiceOutcome::Later(Box::pin(async move {
                    let _ = released.await;
                    Command::success().with_body(body)
                }))
            }
            BIG => ServiceOutcome::Reply(Command::success().with_body(vec![7; number()])),
            BIG_BLOCKING => {
                let len = number();
                ServiceOutcome::Blocking(Box::new(move || {
                    ServiceOutcome::Reply(Command::success().with_body(vec![7; len]))
                }))
            }
            HOLD => {
                self.hold();
                ServiceOutcome::Reply(Command::success())
            }
            BLOCK => {
                let released = self.park(request.opaque);
                ServiceOutcome::Blocking(Box::new(move || {
                    let _ = released.blocking_recv();
                    ServiceOutcome::Later(Box::pin(
                        async move { Command::success().with_body(body) },
                    ))
                }))
            }
            CALL_ME => {
                let answer = peer.call(raw(CALL_BACK, "from the server"), number() as u64);
                ServiceOutcome::Later(Box::pin(async move {
                    match answer.await {
                        Ok(answer) => Command::success().with_body(answer.body),
                        Err(error) => Command::error(ResponseCode::SystemError, error.to_string()),
                    }
                }))
            }
            NOTIFY_ME => {
                let taken = peer.notify(raw(CALL_BACK, "notice"));
                ServiceOutcome::Reply(Command::success().with_body(taken.to_string()))
            }
            WHO => {
                self.peers.lock().expect("no test panics with it").push(Arc::clone(peer));
                ServiceOutcome::Reply(Command::success().with_body(peer.remote_addr().to_string()))
            }
            CLOSE_ME => {
                peer.close();
                ServiceOutcome::Reply(Command::success())
            }
            code => ServiceOutcome::Reply(Command::error(
                ResponseCode::RequestCodeNotSupported,
                format!(" request type {code} not supported"),
            )),
        }
    }

    fn round_ended(&self) {
        self.in_round.store(0, SeqCst);
    }

    fn closed(&self, peer: ConnectionId, _: Millis) {
        self.closed.lock().expect("no test panics with it").push(peer);
    }
}

/// A request with any code.
pub(crate) fn raw(code: i32, body: impl Into<Bytes>) -> Command {
    let mut request =
        Command::raw_request(RequestCode::SendMessage, ExtFields::new()).with_body(body);
    request.code = code;
    request
}

pub(crate) struct Running {
    pub service: Arc<TestService>,
    pub server: Server,
}

pub(crate) fn start(limits: TransportLimits) -> Running {
    start_with(ServerOptions { limits, ..Default::default() })
}

pub(crate) fn start_with(options: ServerOptions) -> Running {
    let listener = Listener::bind("127.0.0.1", 0, &BindOptions::default()).expect("a free port");
    let service = Arc::new(TestService::default());
    let server = Server::start(listener, service.clone(), options).expect("a bound socket");
    Running { service, server }
}

/// Runs a test whose server has its own threads. [`HOLD`] blocks one of them, perhaps the one that
/// polls all sockets of its runtime.
pub(crate) fn with_server_apart(test: impl AsyncFnOnce(&Running)) {
    let of_server = Runtime::new().expect("threads");
    let running = of_server.block_on(async { start(TransportLimits::default()) });
    let own = Builder::new_current_thread().enable_all().build().expect("a runtime");
    own.block_on(test(&running));
}

impl Running {
    pub(crate) fn addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    pub(crate) fn metrics(&self) -> Arc<RemotingMetrics> {
        Arc::clone(self.server.metrics())
    }

    pub(crate) async fn client(&self) -> Raw {
        Raw::connect(self.addr()).await
    }
}

pub(crate) struct Raw {
    pub socket: TcpStream,
    buffer: BytesMut,
}

impl Raw {
    pub(crate) async fn connect(addr: SocketAddr) -> Self {
        let socket = TcpStream::connect(addr).await.expect("a listening server");
        Self { socket, buffer: BytesMut::new() }
    }

    pub(crate) async fn send(&mut self, opaque: i32, request: Command) {
        let mut bytes = BytesMut::new();
        frame::encode(&Command { opaque, ..request }, &mut bytes);
        self.send_bytes(&bytes).await;
    }

    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).await.expect("an open connection");
    }

    /// Returns the next frame; `None` if the server closed or reset the connection.
    pub(crate) async fn receive(&mut self) -> Option<Command> {
        within("a frame or the end", async {
            loop {
                if let Some(command) = frame::decode(&mut self.buffer).expect("a good frame") {
                    return Some(command);
                }
                match self.socket.read_buf(&mut self.buffer).await {
                    Ok(0) => return None,
                    Ok(_) => {}
                    Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return None,
                    Err(error) => panic!("{error}"),
                }
            }
        })
        .await
    }

    pub(crate) async fn answer(&mut self) -> Command {
        self.receive().await.expect("an answer, not the end")
    }

    pub(crate) async fn ask(&mut self, opaque: i32, request: Command) -> Command {
        self.send(opaque, request).await;
        let answer = self.answer().await;
        assert_eq!(answer.opaque, opaque);
        answer
    }
}

const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("waited for {what} for {PATIENCE:?}"),
    }
}

/// Waits until `condition` holds.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < PATIENCE, "waited for {what} for {PATIENCE:?}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
