//! A connection in memory, for tests.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use skua_protocol::Command;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, PeerError};
use skua_protocol::sync::lock;

pub(crate) struct TestPeer {
    id: u64,
    user: OnceLock<Arc<str>>,
    notified: Mutex<Vec<Command>>,
    closed: AtomicBool,
    /// The client's next answers. If there are none, the client does not answer.
    answers: Mutex<VecDeque<Command>>,
    called: Mutex<Vec<Command>>,
}

impl TestPeer {
    pub(crate) fn new(id: u64) -> Arc<Self> {
        Arc::new(Self {
            id,
            user: OnceLock::new(),
            notified: Mutex::default(),
            closed: AtomicBool::new(false),
            answers: Mutex::default(),
            called: Mutex::default(),
        })
    }

    /// Adds an answer for a later call.
    pub(crate) fn will_answer(&self, answer: Command) {
        lock(&self.answers).push_back(answer);
    }

    /// The requests since the last call that the client had to answer.
    pub(crate) fn take_called(&self) -> Vec<Command> {
        std::mem::take(&mut *lock(&self.called))
    }

    /// The one-way requests since the last call.
    pub(crate) fn take_notified(&self) -> Vec<Command> {
        std::mem::take(&mut *lock(&self.notified))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }
}

impl Peer for TestPeer {
    fn id(&self) -> ConnectionId {
        ConnectionId(self.id)
    }

    fn holder(&self) -> QuotaOwner {
        self.user.get().cloned().map_or(QuotaOwner::at(self.remote_addr().ip()), QuotaOwner::User)
    }

    fn signed_by(&self, user: &str) {
        self.user.get_or_init(|| user.into());
    }

    fn remote_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 50_000 + self.id as u16))
    }

    fn local_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 10_911))
    }

    fn notify(&self, request: Command) -> bool {
        lock(&self.notified).push(request);
        true
    }

    fn call(&self, request: Command, timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>> {
        lock(&self.called).push(request);
        let answer = lock(&self.answers).pop_front().ok_or(PeerError::Timeout(timeout_ms));
        Box::pin(std::future::ready(answer))
    }

    fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }
}
