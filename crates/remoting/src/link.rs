//! The handle to one connection: a [`Peer`] for handlers, and the sending side for
//! [`Client`](crate::Client).
//!
//! A link owns the state that handlers and the connection's task share: the queue of outgoing
//! requests and the table of calls that wait for an answer. One lock protects both.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;
use std::time::SystemTime;

use futures_util::task::AtomicWaker;
use skua_protocol::Millis;
use skua_protocol::command::Command;
use skua_protocol::pushes::{EvictableConnection, Outbox};
use skua_protocol::quota::{QuotaOwner, QuotaPermit};
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, PeerError};
use skua_protocol::shrink::Shrink;
use skua_protocol::sync::lock;
use skua_protocol::unclaimed::Unclaimed;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Bytes that a queued frame costs in addition to its texts and body.
const FRAME_OVERHEAD: usize = 128;

pub(crate) struct ConnectionHandle {
    id: ConnectionId,
    remote_addr: SocketAddr,
    local_addr: SocketAddr,
    /// The client's address according to a PROXY preamble.
    proxied_addr: OnceLock<Box<SocketAddr>>,
    user: OnceLock<Arc<str>>,
    /// The bytes of [`Peer::count_for_request`], until the connection gives them to that request.
    pub extra_bytes: AtomicU32,
    pub certified_user: OnceLock<Arc<str>>,
    /// See [`Peer::count_in`].
    counter: OnceLock<Arc<()>>,
    /// The [time](crate::shared::TransportState::clock) when the TLS handshake began; 0 if there is none.
    pub handshake: AtomicU64,
    outgoing_bytes_max: usize,
    calls_max: usize,
    /// Counts the bytes that wait here for a client. A connection to another server has none, because
    /// this side decides what it sends there.
    outbox: Option<Outbox>,
    /// Wakes the connection's task.
    waker: AtomicWaker,
    state: Mutex<ConnectionState>,
}

#[derive(Default)]
struct ConnectionState {
    outgoing: VecDeque<Command>,
    outgoing_bytes: usize,
    calls: HashMap<i32, PendingCall>,
    /// Never later than the earliest `due` of `calls`.
    calls_due: Option<Instant>,
    opaque_next: i32,
    /// Counts the answers that have come.
    answers: u64,
    /// When the first call began that has timed out since the last answer.
    silent_since: Option<Instant>,
    close_asked: bool,
    retired: bool,
    ended: Option<Arc<str>>,
}

struct PendingCall {
    answer: oneshot::Sender<Result<Unclaimed<Command>, PeerError>>,
    due: Instant,
    timeout_ms: u64,
    /// [`ConnectionState::answers`] when the call began.
    answers: u64,
    _permit: Option<QuotaPermit>,
}

/// A call that waits for its answer.
pub(crate) struct PendingCallGuard(oneshot::Receiver<Result<Unclaimed<Command>, PeerError>>);

impl PendingCallGuard {
    pub(crate) async fn answer(self) -> Result<Command, PeerError> {
        self.0.await.unwrap_or(Err(PeerError::Closed))?.claim()
    }
}

/// Work for the connection's task.
pub(crate) struct OutgoingWork {
    pub requests: VecDeque<Command>,
    /// More requests wait, because there was no room for them.
    pub are_more: bool,
    pub close_asked: bool,
    pub calls_due: Option<Instant>,
}

impl ConnectionHandle {
    pub(crate) fn has_user(&self) -> bool {
        self.user.get().is_some()
    }

    pub(crate) fn new(
        id: ConnectionId,
        remote_addr: SocketAddr,
        local_addr: SocketAddr,
        limits: &crate::TransportLimits,
        outbox: Option<Outbox>,
    ) -> Self {
        Self {
            id,
            remote_addr: canonical(remote_addr),
            local_addr: canonical(local_addr),
            proxied_addr: OnceLock::new(),
            user: OnceLock::new(),
            extra_bytes: AtomicU32::new(0),
            certified_user: OnceLock::new(),
            counter: OnceLock::new(),
            handshake: AtomicU64::new(0),
            outgoing_bytes_max: limits.outgoing_bytes_queued_max,
            calls_max: limits.calls_max,
            outbox,
            waker: AtomicWaker::new(),
            state: Mutex::default(),
        }
    }

    /// Sends `request` with a new opaque and returns the waiting call.
    pub(crate) fn start_call(
        &self,
        mut request: Command,
        timeout_ms: u64,
    ) -> Result<PendingCallGuard, PeerError> {
        let _permit = self.outbox.as_ref().map(|it| it.begin_call(self.holder())).transpose()?;
        let (answer, waiting) = oneshot::channel();
        let due = Instant::now() + Duration::from_millis(timeout_ms);
        let (calls_max, bytes_max) = (self.calls_max, self.outgoing_bytes_max);
        let bytes = len_of(&request);
        let (was_idle, sooner) = self.queue(bytes, move |state| {
            if state.calls.len() >= calls_max {
                return Err(PeerError::Full {
                    what: "calls to one client",
                    limit: calls_max as u64,
                });
            }
            let opaque = state.free_opaque();
            request.opaque = opaque;
            let was_idle = state.push(request, bytes, bytes_max)?;
            let answers = state.answers;
            state.calls.insert(opaque, PendingCall { answer, due, timeout_ms, answers, _permit });
            let sooner = state.calls_due.is_none_or(|earliest| due < earliest);
            if sooner {
                state.calls_due = Some(due);
            }
            Ok((was_idle, sooner))
        })?;
        if was_idle || sooner {
            self.waker.wake();
        }
        Ok(PendingCallGuard(waiting))
    }

    /// Sends a one-way request.
    pub(crate) fn send(&self, request: Command) -> Result<(), PeerError> {
        let bytes = len_of(&request);
        let was_idle = self.queue(bytes, |state| {
            let opaque = state.free_opaque();
            let request = Command { opaque, ..request.one_way() };
            state.push(request, bytes, self.outgoing_bytes_max)
        })?;
        if was_idle {
            self.waker.wake();
        }
        Ok(())
    }

    /// Queues a request of `bytes` bytes, if there is room for it over all clients.
    fn queue<T>(
        &self,
        bytes: usize,
        push: impl FnOnce(&mut ConnectionState) -> Result<T, PeerError>,
    ) -> Result<T, PeerError> {
        let Some(outbox) = &self.outbox else { return push(&mut self.lock()) };
        let gone = outbox.add(self.holder(), bytes as u64, wall_clock())?;
        if let Some(first) = gone.first() {
            let (closed, holder) = (gone.len(), first.owner());
            skua_coverage::warn!(
                closed,
                %holder,
                "connections closed, because their clients do not read what the server sends them"
            );
            gone.iter().for_each(|client| client.evict());
        }
        let pushed = push(&mut self.lock());
        if pushed.is_err() {
            outbox.sent(bytes as u64, wall_clock());
        }
        pushed
    }

    /// Returns true if new requests may use this connection.
    pub(crate) fn is_open(&self) -> bool {
        let state = self.lock();
        state.ended.is_none() && !state.close_asked && !state.retired
    }

    /// Stops new requests from using this connection. Open calls continue.
    pub(crate) fn retire(&self) {
        self.lock().retired = true;
    }

    /// True if calls have timed out, and no answer at all has come for `limit`.
    pub(crate) fn is_silent_for(&self, limit: Duration) -> bool {
        self.lock().silent_since.is_some_and(|since| since.elapsed() >= limit)
    }

    /// Returns why the connection ended; `None` while it is open.
    pub(crate) fn ended(&self) -> Option<Arc<str>> {
        self.lock().ended.clone()
    }

    // Only the connection's task uses the methods below.

    pub(crate) fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }

    /// Returns when somebody wants to close the connection.
    pub(crate) fn close_asked(&self) -> impl Future<Output = ()> + Unpin {
        std::future::poll_fn(|cx| {
            self.register(cx.waker());
            if self.lock().close_asked { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    pub(crate) fn set_proxied_addr(&self, addr: SocketAddr) {
        // A connection has at most one preamble, so the address is set at most once.
        let _ = self.proxied_addr.set(Box::new(canonical(addr)));
    }

    /// Takes requests until they have `room` bytes. The others stay where their queue is bounded.
    pub(crate) fn take_outgoing(&self, room: usize) -> OutgoingWork {
        let mut state = self.lock();
        let (requests, bytes) = state.take(room);
        let are_more = !state.outgoing.is_empty();
        let (close_asked, calls_due) = (state.close_asked, state.calls_due);
        drop(state);
        if let Some(outbox) = self.outbox.as_ref().filter(|_| bytes > 0) {
            outbox.sent(bytes as u64, wall_clock());
        }
        OutgoingWork { requests, are_more, close_asked, calls_due }
    }

    pub(crate) fn has_calls(&self) -> bool {
        let state = self.lock();
        !state.calls.is_empty() || !state.outgoing.is_empty()
    }

    /// Passes an answer to its call. Returns false if no call waits for it.
    pub(crate) fn answer(&self, opaque: i32, response: Unclaimed<Command>) -> bool {
        let mut state = self.lock();
        (state.answers, state.silent_since) = (state.answers + 1, None);
        let call = state.calls.remove(&opaque);
        state.calls.shrink_if_sparse();
        drop(state);
        call.is_some_and(|call| call.answer.send(Ok(response)).is_ok())
    }

    /// Fails the calls that are due. Returns the time when the next call is due.
    pub(crate) fn expire_calls(&self, now: Instant) -> Option<Instant> {
        let mut expired = Vec::new();
        let mut state = self.lock();
        expired.extend(state.calls.extract_if(|_, call| call.due <= now).map(|(_, call)| call));
        state.calls.shrink_if_sparse();
        let unheard = expired.iter().filter(|call| call.answers == state.answers);
        let began = unheard.map(|call| call.due - Duration::from_millis(call.timeout_ms));
        state.silent_since = began.chain(state.silent_since).min();
        state.calls_due = state.calls.values().map(|call| call.due).min();
        let next = state.calls_due;
        drop(state);
        for call in expired {
            // The caller may have stopped waiting.
            let _ = call.answer.send(Err(PeerError::Timeout(call.timeout_ms)));
        }
        next
    }

    /// Marks the connection as ended. Open calls fail.
    pub(crate) fn end(&self, cause: Arc<str>) {
        let mut state = self.lock();
        state.ended.get_or_insert(cause);
        state.outgoing = VecDeque::new();
        let calls = std::mem::take(&mut state.calls);
        drop(state);
        if let Some(outbox) = &self.outbox {
            outbox.clear();
        }
        // A waker keeps the memory of its task, and handlers may keep a peer for a long time.
        drop(self.waker.take());
        // Dropping the senders may run the callers at once, so the lock must be free.
        drop(calls);
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionState> {
        lock(&self.state)
    }
}

impl ConnectionState {
    fn free_opaque(&mut self) -> i32 {
        loop {
            let opaque = self.opaque_next;
            self.opaque_next = opaque.wrapping_add(1);
            if !self.calls.contains_key(&opaque) {
                return opaque;
            }
        }
    }

    /// Queues `request`. Returns true if the connection's task must be woken.
    fn push(
        &mut self,
        request: Command,
        bytes: usize,
        bytes_max: usize,
    ) -> Result<bool, PeerError> {
        if self.ended.is_some() || self.close_asked {
            return Err(PeerError::Closed);
        }
        if self.outgoing_bytes > 0 && self.outgoing_bytes + bytes > bytes_max {
            return Err(PeerError::Full { what: "bytes for one client", limit: bytes_max as u64 });
        }
        self.outgoing_bytes += bytes;
        self.outgoing.push_back(request);
        Ok(self.outgoing.len() == 1)
    }

    /// Takes the first requests with `room` bytes, of which the last may have more. Also returns how
    /// many bytes they have.
    fn take(&mut self, room: usize) -> (VecDeque<Command>, usize) {
        let before = self.outgoing_bytes;
        if before <= room {
            self.outgoing_bytes = 0;
            return (std::mem::take(&mut self.outgoing), before);
        }
        let mut taken = VecDeque::new();
        while before - self.outgoing_bytes < room
            && let Some(request) = self.outgoing.pop_front()
        {
            self.outgoing_bytes -= len_of(&request);
            taken.push_back(request);
        }
        (taken, before - self.outgoing_bytes)
    }
}

/// The memory that a request needs in the queue.
fn len_of(request: &Command) -> usize {
    let texts = request.fields.iter().map(|(name, value)| name.len() + value.len() + 6);
    FRAME_OVERHEAD + texts.sum::<usize>() + request.body.len()
}

impl EvictableConnection for ConnectionHandle {
    fn owner(&self) -> QuotaOwner {
        self.holder()
    }

    fn evict(&self) {
        self.close();
    }
}

impl Peer for ConnectionHandle {
    fn id(&self) -> ConnectionId {
        self.id
    }

    fn remote_addr(&self) -> SocketAddr {
        self.proxied_addr.get().map_or(self.remote_addr, |addr| **addr)
    }

    fn holder(&self) -> QuotaOwner {
        match self.user.get() {
            Some(user) => QuotaOwner::User(Arc::clone(user)),
            None => QuotaOwner::at(self.remote_addr().ip()),
        }
    }

    fn signed_by(&self, user: &str) {
        if self.user.get().is_none() {
            // Another thread may have set the user first. It has checked a signature, too.
            let _ = self.user.set(user.into());
        }
    }

    fn count_for_request(&self, bytes: u32) {
        self.extra_bytes.store(bytes, Relaxed);
    }

    fn has_ended(&self) -> bool {
        self.ended().is_some()
    }

    fn certified_user(&self) -> Option<&str> {
        self.certified_user.get().map(|user| &**user)
    }

    fn count_in(&self, counter: &Arc<()>) {
        self.counter.get_or_init(|| counter.clone());
    }

    fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    fn notify(&self, request: Command) -> bool {
        self.send(request.compacted()).is_ok()
    }

    fn call(&self, request: Command, timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>> {
        let started = self.start_call(request.compacted(), timeout_ms);
        Box::pin(async move { started?.answer().await })
    }

    fn close(&self) {
        self.lock().close_asked = true;
        self.waker.wake();
    }
}

/// Returns an IPv4 address for a client that a dual-stack socket shows as a mapped IPv6 address,
/// because stored hosts and client lists must show the IPv4 address.
pub fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// The time of the wall clock, for the ports of a server.
pub fn wall_clock() -> Millis {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Millis(since_epoch.map_or(0, |since| since.as_millis() as i64))
}
