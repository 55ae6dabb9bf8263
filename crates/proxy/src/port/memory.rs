//! The part of the [`MemoryPools`] that the gRPC port holds: calls, long requests, and answers that clients
//! have not read.

use std::collections::HashMap;
use std::error::Error;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::{HeaderMap, Response};
use http_body::{Body, Frame};
use skua_acl::AuthThrottle;
use skua_grpc::{CallMemory, MemoryReservation, Reply, RetainedBytes};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::quota::{FairQuota, QuotaOwner, QuotaPermit, QuotaUsage, evict, room};
use skua_protocol::service::{BoxFuture, ConnectionId};
use skua_protocol::sync::lock;
use skua_remoting::connection_memory::{ConnectionPermit, Evictable, HTTP2_CONNECTION_BYTES};
use skua_remoting::pool::{
    BlockedOn, ConnectionStalled, MemoryLease, MemoryPool, MemoryPools, SMALL_REQUEST_LEN_MAX,
    StallDetector,
};
use skua_remoting::{WorkerTime, descriptors};
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;

/// Answers that a client has not read. Above it, further calls on its connection wait.
const UNREAD_BYTES_MAX: u64 = 1 << 20;
/// A connection is closed if its client has read nothing of them for this long.
const SLOW_READER_TIMEOUT_MS: u64 = 30_000;
/// The least that a call needs, with short lists in its request.
const CALL_OVERHEAD_BYTES: u64 = 8 << 10;
/// Twice what a header needs, because one thread cannot use the memory that another has freed.
const HEADER_OVERHEAD_BYTES: u64 = 256;
/// The least buffer that the gRPC library keeps for an answer with several parts.
const STREAM_BUFFER_BYTES_MIN: usize = 8 << 10;
/// Bytes that the handles and the other new fields of 32 messages add to their answer, at most.
const MESSAGE_OVERHEAD_BYTES_MAX: u64 = 64 << 10;
/// The part after the last message is not longer.
const LAST_CHUNK_LEN_MAX: usize = 64;
/// A request ends if less than [`PROGRESS_BYTES_MIN`] bytes of it come in this time.
const REQUEST_STALL_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRESS_BYTES_MIN: usize = 4096;
/// How soon connections are looked through again after none gave way.
const EVICTION_SCAN_INTERVAL_MS: u64 = 100;

/// All connections of the port.
pub(crate) struct ConnectionTable {
    open: Mutex<HashMap<u64, Arc<Connection>>>,
    /// The connections whose TLS handshake has not ended.
    handshakes: Mutex<HashMap<u64, Arc<Connection>>>,
    next: AtomicU64,
    /// Calls that have not ended.
    calls: AtomicU64,
    budget: MemoryBudget,
    pub(crate) pools: MemoryPools,
    started: Instant,
    /// The holder of the most connections when there was no place, and until when this counts.
    refused: Mutex<Option<(u64, QuotaOwner)>>,
    trials: AuthThrottle,
    /// The bytes of [`WorkReservation`]. They count by user, because they may stay after their connection is closed.
    work: FairQuota,
    pub(crate) worker_time: WorkerTime,
}

pub(crate) struct Connection {
    id: u64,
    holder: Mutex<QuotaOwner>,
    /// It keeps this connection alive, so [`OpenConnection`] takes it out.
    permit: Mutex<Option<ConnectionPermit>>,
    /// Bytes of its calls and their buffers.
    calls: Mutex<MemoryLease>,
    /// Bytes that are reserved for long requests.
    reserved: AtomicU64,
    /// Bytes that the client has to read.
    unread: AtomicU64,
    /// Bytes of long requests that came or were answered, and of answers that went, since the last
    /// check of the paces.
    received: AtomicU64,
    sent: AtomicU64,
    paces: Mutex<[StallDetector; 2]>,
    /// Each request that waits for its reservation has a clone.
    waiting: Arc<()>,
    /// Each reserved request that has not come in full has a clone.
    unfinished: Arc<()>,
    /// Each part of an answer that the socket has not taken has a clone.
    unwritten: Arc<()>,
    /// Whether bytes came or went since the last look. A flag is cheaper than the clock.
    has_moved: AtomicBool,
    /// The time of the last look that saw the flag.
    moved: AtomicU64,
    was_read: Notify,
    closing: Notify,
    idle: Notify,
    all: Arc<ConnectionTable>,
}

impl ConnectionTable {
    pub(crate) fn new(budget: MemoryBudget, pools: MemoryPools) -> Arc<Self> {
        Arc::new(Self {
            open: Mutex::default(),
            handshakes: Mutex::default(),
            next: AtomicU64::new(1),
            calls: AtomicU64::new(0),
            budget,
            pools,
            started: Instant::now(),
            refused: Mutex::default(),
            trials: AuthThrottle::default(),
            work: FairQuota::default(),
            worker_time: WorkerTime::default(),
        })
    }

    /// Milliseconds from 1 on.
    fn clock(&self) -> u64 {
        1 + self.started.elapsed().as_millis() as u64
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.open).len()
    }

    /// The number of calls that have not ended, and the bytes that are held for clients.
    pub(crate) fn in_use(&self) -> (u64, u64) {
        (self.calls.load(Relaxed), lock(&self.open).values().map(|one| one.bytes()).sum())
    }

    /// A new connection. `None` if there is no place and nobody has more connections than this client.
    pub(crate) fn enter(self: &Arc<Self>, holder: QuotaOwner) -> Option<OpenConnection> {
        let now = self.clock();
        let mut open = lock(&self.open);
        // Half the descriptors are for the other ports and for files.
        let most = self
            .budget
            .connections()
            .min(usize::try_from(descriptors::max() / 2).unwrap_or(usize::MAX));
        if open.len() >= most {
            let mut refused = lock(&self.refused);
            if refused.as_ref().is_some_and(|(until, most)| now < *until && *most == holder) {
                return None;
            }
            let parts = open.values().map(|one| one.part(1, one.id));
            let gone = evict(parts, room(open.len() as u64));
            if gone.first().is_none_or(|first| first.holder == holder) {
                *refused = Some((now + EVICTION_SCAN_INTERVAL_MS, holder));
                return None;
            }
            skua_coverage::warn!(closed = gone.len(), holder = %gone[0].holder, "gRPC connections closed for others");
            for part in gone {
                open.remove(&part.id.id);
                part.id.close();
            }
        }
        let connection = Arc::new(Connection {
            id: self.next.fetch_add(1, Relaxed),
            holder: Mutex::new(holder),
            permit: Mutex::default(),
            calls: Mutex::new(self.pools.short_requests.lease()),
            reserved: AtomicU64::new(0),
            unread: AtomicU64::new(0),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            paces: Mutex::default(),
            waiting: Arc::default(),
            unfinished: Arc::default(),
            unwritten: Arc::default(),
            has_moved: AtomicBool::new(false),
            moved: AtomicU64::new(now),
            was_read: Notify::new(),
            closing: Notify::new(),
            idle: Notify::new(),
            all: self.clone(),
        });
        open.insert(connection.id, connection.clone());
        let permit = self.pools.connections.add(connection.clone(), HTTP2_CONNECTION_BYTES);
        *lock(&connection.permit) = Some(permit);
        Some(OpenConnection(connection))
    }

    /// If the calls of this port fill their pool, closes connections of the client that has most. A
    /// stream may stay open for ever, so waiting would not free its memory.
    fn make_room_for_calls(&self, open: &HashMap<u64, Arc<Connection>>) {
        let pool = &self.pools.short_requests;
        let (limit, step) = (pool.limit(), room(pool.limit()));
        let missing = (pool.held() + step).saturating_sub(limit);
        if missing == 0 {
            return;
        }
        let parts: Vec<_> = open.values().map(|one| one.part(one.call_bytes(), one.id)).collect();
        if parts.iter().map(|part| part.amount).sum::<u64>() < limit / 2 {
            return;
        }
        let gone = evict(parts.into_iter().filter(|part| part.amount > 0), missing.max(step));
        if let Some(first) = gone.first() {
            skua_coverage::warn!(closed = gone.len(), holder = %first.holder, limit, "gRPC connections closed, because their open calls fill the memory for short_requests");
        }
        gone.iter().for_each(|part| part.id.close());
    }

    pub(crate) fn close_all(&self) {
        lock(&self.open).values().for_each(|one| one.close());
    }

    /// Closes connections whose clients do not read, keep memory from others, or have had no call for
    /// `idle_ms_max`. To be called each second.
    pub(crate) fn close_unused(&self, idle_ms_max: u64) {
        let (now, instant) = (self.clock(), Instant::now());
        let open = lock(&self.open);
        self.make_room_for_calls(&open);
        for one in open.values() {
            if let Err(cause) = one.check_paces(instant) {
                skua_coverage::warn!(holder = %one.holder(), %cause, "gRPC connection closed");
                one.close();
            }
            let still_ms = one.still_ms(now);
            if !one.has_calls() && still_ms >= idle_ms_max {
                one.idle.notify_one();
            }
            if one.unread.load(Relaxed) > 0 && still_ms >= SLOW_READER_TIMEOUT_MS {
                tracing::info!(holder = %one.holder(), bytes = one.unread.load(Relaxed), "gRPC connection closed, because its client does not read answers");
                one.close();
            }
        }
    }
}

/// The place of an open connection.
pub(crate) struct OpenConnection(pub Arc<Connection>);

impl Evictable for Connection {
    fn owner(&self) -> QuotaOwner {
        self.holder()
    }

    fn evict(&self) {
        self.close();
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        lock(&self.0.all.open).remove(&self.0.id);
        self.0.end_handshake();
        lock(&self.0.permit).take();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let (trials, id) = self.trials();
        trials.closed(id);
    }
}

impl Connection {
    /// The wrong signatures at this port, and the id that this connection has there.
    pub(crate) fn trials(&self) -> (&AuthThrottle, ConnectionId) {
        (&self.all.trials, ConnectionId(self.id))
    }

    /// At the limit of TLS handshakes, closes the oldest ones of the client that has most.
    pub(crate) fn begin_handshake(self: &Arc<Self>) {
        let (mut all, limit) = (lock(&self.all.handshakes), self.all.budget.tls_handshakes());
        if all.len() >= limit {
            for part in evict(all.values().map(|one| one.part(1, one.id)), room(limit as u64)) {
                all.remove(&part.id.id);
                part.id.close();
            }
        }
        all.insert(self.id, self.clone());
    }

    pub(crate) fn end_handshake(&self) {
        lock(&self.all.handshakes).remove(&self.id);
    }

    pub(super) fn holder(&self) -> QuotaOwner {
        lock(&self.holder).clone()
    }

    /// The HTTP/2 library may keep this many bytes for data that no call has read.
    pub(crate) fn set_buffered(&self, bytes: u64) {
        if let Some(permit) = &*lock(&self.permit) {
            permit.resize(HTTP2_CONNECTION_BYTES + bytes);
        }
    }

    /// The client is known better than by the other end of the socket.
    pub(crate) fn is_of(&self, holder: QuotaOwner) {
        *lock(&self.holder) = holder;
    }

    fn part(self: &Arc<Self>, amount: u64, since: u64) -> QuotaUsage<QuotaOwner, Arc<Self>> {
        QuotaUsage { holder: self.holder(), amount, since, id: self.clone() }
    }

    fn call_bytes(&self) -> u64 {
        lock(&self.calls).bytes()
    }

    fn bytes(&self) -> u64 {
        self.call_bytes() + self.reserved.load(Relaxed) + self.unread.load(Relaxed)
    }

    fn hold(&self, len: u64) {
        let mut calls = lock(&self.calls);
        let bytes = calls.bytes() + len;
        calls.set_for(bytes, || self.holder());
    }

    fn free(&self, len: u64) {
        let mut calls = lock(&self.calls);
        let bytes = calls.bytes() - len;
        calls.set_for(bytes, || self.holder());
    }

    /// Fails if the connection is too slow while others wait for its memory.
    fn check_paces(&self, now: Instant) -> Result<(), ConnectionStalled> {
        let [requests, answers] = &mut *lock(&self.paces);
        let [sends, reads] = [&self.unfinished, &self.unwritten].map(|parts| {
            if Arc::strong_count(parts) > 1 { BlockedOn::Client } else { BlockedOn::Server }
        });
        requests.note(self.reserved.load(Relaxed), self.received.swap(0, Relaxed), sends, now);
        answers.note(self.unread.load(Relaxed), self.sent.swap(0, Relaxed), reads, now);
        requests.check(&self.all.pools.long_requests, now)?;
        answers.check(&self.all.pools.answers, now)
    }

    /// Polls `work` only while there is memory for its answer. `work` must count that answer.
    pub(crate) async fn in_turns<T>(&self, mut work: Pin<&mut impl Future<Output = T>>) -> T {
        let mut turn = self.all.pools.answers.lease();
        poll_fn(|context| {
            ready!(turn.poll_turn(context, || self.holder()));
            let polled = work.as_mut().poll(context);
            turn.set(0);
            polled
        })
        .await
    }

    fn move_on(&self) {
        self.has_moved.store(true, Relaxed);
    }

    fn still_ms(&self, now: u64) -> u64 {
        if self.has_moved.load(Acquire) {
            // The time comes first, because another task may look at the same moment.
            self.moved.store(now, Relaxed);
            self.has_moved.store(false, Release);
        }
        now.saturating_sub(self.moved.load(Relaxed))
    }

    /// The time since the last look that found that bytes of calls had come or gone.
    pub(crate) fn stalled_for(&self) -> Duration {
        Duration::from_millis(self.still_ms(self.all.clock()))
    }

    fn close(&self) {
        self.closing.notify_one();
    }

    pub(crate) fn has_calls(&self) -> bool {
        self.bytes() > 0
    }

    /// Returns when the connection has to be closed.
    pub(crate) async fn closed(&self) {
        self.closing.notified().await;
    }

    /// Returns when the connection has had no call for too long.
    pub(crate) async fn idle(&self) {
        self.idle.notified().await;
    }

    /// Returns when the client has read most of its answers.
    pub(crate) async fn caught_up(&self) {
        while self.unread.load(Relaxed) > UNREAD_BYTES_MAX {
            let mut read = pin!(self.was_read.notified());
            read.as_mut().enable();
            if self.unread.load(Relaxed) > UNREAD_BYTES_MAX {
                read.await;
            }
        }
    }

    /// A call with these headers begins, if there is memory for it.
    pub(crate) fn call(
        self: &Arc<Self>,
        headers: &HeaderMap,
    ) -> Result<Arc<CallReservation>, Status> {
        let len = CALL_OVERHEAD_BYTES
            + headers.values().map(|value| HEADER_OVERHEAD_BYTES + value.len() as u64).sum::<u64>();
        let pool = &self.all.pools.short_requests;
        // If the pool is full, a connection gets an equal share, and always its first call.
        if self.call_bytes() > pool.share(|| self.all.count() as u64, || self.holder()) {
            return Err(refuse(pool, len as usize));
        }
        self.hold(len);
        self.all.calls.fetch_add(1, Relaxed);
        let (len, buffers) = (AtomicU64::new(len), AtomicU64::new(0));
        Ok(Arc::new(CallReservation { of: self.clone(), len, buffers, request: Mutex::default() }))
    }
}

/// The memory that a call uses until its answer is written.
pub(crate) struct CallReservation {
    of: Arc<Connection>,
    len: AtomicU64,
    buffers: AtomicU64,
    request: Mutex<Option<Arc<LargeRequestReservation>>>,
}

impl CallReservation {
    pub(crate) fn connection(&self) -> &Connection {
        &self.of
    }

    fn set_request(&self, lease: Option<MemoryLease>) {
        let request = lease.map(|lease| {
            self.of.reserved.fetch_add(lease.bytes(), Relaxed);
            Arc::new(LargeRequestReservation { of: self.of.clone(), lease })
        });
        *lock(&self.request) = request;
    }

    /// Its messages were worked on.
    pub(crate) fn is_done(&self) {
        self.set_request(None);
        self.of
            .free(self.len.swap(CALL_OVERHEAD_BYTES, Relaxed).saturating_sub(CALL_OVERHEAD_BYTES));
    }
}

impl Drop for CallReservation {
    fn drop(&mut self) {
        self.of.all.calls.fetch_sub(1, Relaxed);
        self.of.free(*self.len.get_mut() + *self.buffers.get_mut());
    }
}

impl CallMemory for CallReservation {
    fn reserve(&self, bytes: usize) -> Result<MemoryReservation, String> {
        let ConnectionTable { work, pools, .. } = &*self.of.all;
        let (len, holder) = (bytes as u64, self.of.holder());
        if !work.has_room(pools.short_requests.limit(), &holder, len) {
            return Err(why_refused(&pools.short_requests, len));
        }
        self.of.hold(len);
        Ok(Box::new(WorkReservation { of: self.of.clone(), len, _share: work.take(holder, len) }))
    }

    fn of_request(&self) -> MemoryReservation {
        Box::new(lock(&self.request).clone())
    }

    fn with_time_of(self: Arc<Self>, mut task: BoxFuture<()>) -> BoxFuture<()> {
        let of = self.of.clone();
        Box::pin(async move { of.all.worker_time.share(|| of.holder(), Pin::new(&mut task)).await })
    }
}

/// The reservation for a long message of a request.
struct LargeRequestReservation {
    of: Arc<Connection>,
    lease: MemoryLease,
}

impl Drop for LargeRequestReservation {
    fn drop(&mut self) {
        self.of.reserved.fetch_sub(self.lease.bytes(), Relaxed);
        self.of.received.fetch_add(self.lease.bytes(), Relaxed);
    }
}

/// Bytes of work that a call has caused.
struct WorkReservation {
    of: Arc<Connection>,
    len: u64,
    _share: QuotaPermit,
}

impl Drop for WorkReservation {
    fn drop(&mut self) {
        self.of.free(self.len);
    }
}

/// The buffer of a stream that stays open. The gRPC library never makes it shorter than the longest message.
#[derive(Default)]
struct BufferReservation {
    longest: usize,
    counted: usize,
}

impl BufferReservation {
    /// Counts the buffer until the call ends.
    fn count(&mut self, call: &CallReservation) {
        if self.longest > self.counted {
            let more = (self.longest - self.counted) as u64;
            call.of.hold(more);
            call.buffers.fetch_add(more, Relaxed);
            self.counted = self.longest;
        }
    }
}

fn why_refused(pool: &MemoryPool, wanted: u64) -> String {
    pool.count_wait();
    let (limit, name) = (pool.limit(), pool.name());
    format!(
        "the server's {limit} bytes of memory for {name} have no room for {wanted} more; try again \
         later or with less, or give the server more memory"
    )
}

fn refuse(pool: &MemoryPool, wanted: usize) -> Status {
    Status::resource_exhausted(why_refused(pool, wanted as u64))
}

/// Finds the messages in the body of a request: `| 1 flag | 4 length | message |`…
#[derive(Default)]
struct MessageFramer {
    head: [u8; 5],
    head_len: usize,
    left: usize,
}

impl MessageFramer {
    /// Returns the lengths of the messages that begin here: of all, and of the longest.
    fn read(&mut self, mut data: &[u8]) -> (usize, usize) {
        let (mut all, mut longest) = (0, 0);
        while !data.is_empty() {
            if self.left > 0 {
                let len = self.left.min(data.len());
                data = &data[len..];
                self.left -= len;
                continue;
            }
            self.head[self.head_len] = data[0];
            self.head_len += 1;
            data = &data[1..];
            if self.head_len == self.head.len() {
                let [_, len @ ..] = self.head;
                self.left = u32::from_be_bytes(len) as usize;
                self.head_len = 0;
                (all, longest) = (all + self.left, longest.max(self.left));
            }
        }
        (all, longest)
    }

    fn is_between(&self) -> bool {
        self.left == 0 && self.head_len == 0
    }
}

/// The first data of a long message, which waits for the reservation of the whole message.
struct PendingReservation {
    frame: Frame<Bytes>,
    len: u64,
    lease: MemoryLease,
    /// A clone of [`Connection::waiting`].
    place: Option<Arc<()>>,
}

/// The body of a request. A long message is reserved with its whole length as soon as it begins.
pub(crate) struct MeteredRequestBody<B> {
    inner: B,
    call: Arc<CallReservation>,
    messages: MessageFramer,
    buffer: BufferReservation,
    message_max: usize,
    is_long_lived: bool,
    /// Bytes since the pause was last measured from the beginning.
    came: usize,
    pause: Option<Pin<Box<Sleep>>>,
    reserving: Option<Box<PendingReservation>>,
    /// A clone of [`Connection::unfinished`].
    unfinished: Option<Arc<()>>,
}

impl<B> MeteredRequestBody<B> {
    pub(crate) fn new(
        inner: B,
        call: Arc<CallReservation>,
        message_max: usize,
        is_long_lived: bool,
    ) -> Self {
        let (messages, buffer) = <_>::default();
        let (pause, reserving, unfinished) = (None, None, None);
        let message_max = message_max.min(call.of.all.budget.long_requests());
        Self {
            inner,
            call,
            messages,
            buffer,
            message_max,
            is_long_lived,
            came: 0,
            pause,
            reserving,
            unfinished,
        }
    }

    /// Returns the data that has waited for its reservation.
    fn poll_reserved(
        &mut self,
        context: &Context<'_>,
    ) -> Poll<Result<Option<Frame<Bytes>>, Status>> {
        let Some(mut reserving) = self.reserving.take() else { return Poll::Ready(Ok(None)) };
        let of = &self.call.of;
        if reserving.lease.poll_reserve(context, reserving.len, || of.holder()).is_pending() {
            // The unread data of waiting calls must not fill the window of the connection, because
            // calls with a reservation could then never end.
            let budget = of.all.budget;
            let places = budget.grpc_connection_window() / budget.grpc_call_window() - 1;
            if reserving.place.is_none() && Arc::strong_count(&of.waiting) > places {
                return Poll::Ready(Err(refuse(
                    &of.all.pools.long_requests,
                    reserving.len as usize,
                )));
            }
            reserving.place = Some(of.waiting.clone());
            self.reserving = Some(reserving);
            return Poll::Pending;
        }
        self.unfinished = (!self.messages.is_between()).then(|| of.unfinished.clone());
        self.call.set_request(Some(reserving.lease));
        Poll::Ready(Ok(Some(reserving.frame)))
    }

    /// Returns the length of the messages that begin in `data`.
    fn read(&mut self, data: &[u8]) -> Result<usize, Status> {
        self.came += data.len();
        let (all, longest) = self.messages.read(data);
        if self.came >= PROGRESS_BYTES_MIN || self.messages.is_between() {
            self.came = 0;
            self.pause = None;
            self.call.of.move_on();
        }
        if longest > self.message_max {
            return Err(Status::out_of_range(format!(
                "a message of {longest} bytes: accepted are {}",
                self.message_max
            )));
        }
        if self.unfinished.is_some() {
            self.call.of.received.fetch_add(data.len() as u64, Relaxed);
            self.unfinished.take_if(|_| self.messages.is_between());
        }
        // The buffer of a stream stays as long as its longest message.
        let buffers = &self.call.of.all.pools.short_requests;
        if self.is_long_lived
            && longest > self.buffer.longest.max(STREAM_BUFFER_BYTES_MIN)
            && buffers.is_full()
        {
            return Err(refuse(buffers, longest));
        }
        self.buffer.longest = self.buffer.longest.max(longest);
        Ok(all)
    }
}

impl<B> Body for MeteredRequestBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(frame) = ready!(self.poll_reserved(context))? {
            return Poll::Ready(Some(Ok(frame)));
        }
        let rests = self.is_long_lived && self.messages.is_between();
        if rests {
            let Self { call, buffer, .. } = &mut *self;
            call.is_done();
            buffer.count(call);
        }
        match Pin::new(&mut self.inner).poll_frame(context) {
            Poll::Pending if rests => Poll::Pending,
            Poll::Pending => {
                let pause =
                    self.pause.get_or_insert_with(|| Box::pin(sleep(REQUEST_STALL_TIMEOUT)));
                ready!(pause.as_mut().poll(context));
                let text = format!(
                    "the request did not end, and nothing came for {REQUEST_STALL_TIMEOUT:?}"
                );
                Poll::Ready(Some(Err(Status::deadline_exceeded(text).into())))
            }
            Poll::Ready(Some(Ok(frame))) => {
                let len = frame.data_ref().map_or(Ok(0), |data| self.read(data))?;
                if len <= SMALL_REQUEST_LEN_MAX {
                    return Poll::Ready(Some(Ok(frame)));
                }
                // A call that waits must hold nothing, or calls could block each other.
                self.call.set_request(None);
                (self.pause, self.unfinished) = (None, None);
                let lease = self.call.of.all.pools.long_requests.lease();
                let reserving = PendingReservation { frame, len: len as u64, lease, place: None };
                self.reserving = Some(Box::new(reserving));
                Poll::Ready(ready!(self.poll_reserved(context))?.map(Ok))
            }
            Poll::Ready(end) => Poll::Ready(end.map(|end| end.map_err(Into::into))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.reserving.is_none() && self.inner.is_end_stream()
    }
}

/// Bytes that the client has to read.
struct UnreadBytes {
    of: Arc<Connection>,
    lease: MemoryLease,
}

impl UnreadBytes {
    fn new(of: &Arc<Connection>, len: usize) -> Self {
        let (len, mut lease) = (len as u64, of.all.pools.answers.lease());
        lease.set_for(len, || of.holder());
        if of.unread.fetch_add(len, Relaxed) == 0 {
            of.move_on();
        }
        Self { of: of.clone(), lease }
    }
}

impl Drop for UnreadBytes {
    fn drop(&mut self) {
        let len = self.lease.bytes();
        let before = self.of.unread.fetch_sub(len, Relaxed);
        if before > UNREAD_BYTES_MAX && before - len <= UNREAD_BYTES_MAX {
            self.of.was_read.notify_waiters();
        }
    }
}

/// A part of an answer, until it is written to the socket.
pub(crate) struct ResponseChunk {
    data: Bytes,
    _unread: UnreadBytes,
    /// A clone of [`Connection::unwritten`].
    _unwritten: Arc<()>,
    /// The library keeps the state of the stream until its parts are written.
    call: Arc<CallReservation>,
}

impl ResponseChunk {
    /// Counts `data`. If it `is_new`, nothing has counted it before, so it is refused when the pool is
    /// far too full.
    fn new(data: Bytes, call: &Arc<CallReservation>, is_new: bool) -> Result<Self, Status> {
        let pool = &call.of.all.pools.answers;
        if is_new && pool.held() > 2 * pool.limit() {
            return Err(refuse(pool, data.len()));
        }
        let (_unread, _unwritten) =
            (UnreadBytes::new(&call.of, data.len()), call.of.unwritten.clone());
        Ok(Self { data, _unread, _unwritten, call: call.clone() })
    }
}

impl Buf for ResponseChunk {
    fn remaining(&self) -> usize {
        self.data.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.data.chunk()
    }

    fn advance(&mut self, len: usize) {
        self.data.advance(len);
        self.call.of.sent.fetch_add(len as u64, Relaxed);
        self.call.of.move_on();
    }
}

/// A [`Reply`] whose memory counts until it is written.
pub(crate) enum MeteredReply {
    One(ResponseChunk),
    Stream(Box<Response<StreamingResponseBody<tonic::body::Body>>>),
}

impl MeteredReply {
    pub(crate) fn new(reply: Reply, call: &Arc<CallReservation>, has_messages: bool) -> Self {
        match reply {
            Reply::One(data) => {
                let is_new = data.len() > SMALL_REQUEST_LEN_MAX;
                let refused = |status: Status| Self::new(status.into(), call, false);
                ResponseChunk::new(data, call, is_new).map_or_else(refused, Self::One)
            }
            Reply::Stream(answer) => {
                let kept = answer.extensions().get().map_or(0, |RetainedBytes(bytes)| *bytes);
                let count = |body| {
                    StreamingResponseBody::new(body, call.clone(), kept).with_messages(has_messages)
                };
                Self::Stream(Box::new(answer.map(count)))
            }
        }
    }
}

/// The body of an answer with several parts.
pub(crate) struct StreamingResponseBody<B> {
    inner: B,
    call: Arc<CallReservation>,
    /// Bytes that the answer keeps besides its next part.
    kept: Option<UnreadBytes>,
    buffer: BufferReservation,
    /// Bytes of its parts so far.
    len: u64,
    has_messages: bool,
}

impl<B> StreamingResponseBody<B> {
    pub(crate) fn new(inner: B, call: Arc<CallReservation>, kept: usize) -> Self {
        let kept = (kept > 0).then(|| UnreadBytes::new(&call.of, kept));
        let buffer = BufferReservation {
            longest: if kept.is_some() { STREAM_BUFFER_BYTES_MIN } else { 0 },
            counted: 0,
        };
        Self { inner, call, kept, buffer, len: 0, has_messages: false }
    }

    /// An answer with messages keeps them until its end, also while it waits for the next one.
    pub(crate) fn with_messages(self, has_messages: bool) -> Self {
        Self { has_messages, ..self }
    }
}

impl<B> Body for StreamingResponseBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Data = ResponseChunk;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<ResponseChunk>, Self::Error>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) else {
            // The client has read all that there is.
            if self.len > 0 && !self.has_messages {
                let Self { call, buffer, kept, .. } = &mut *self;
                *kept = None;
                buffer.count(call);
            }
            return Poll::Pending;
        };
        let Some(Ok(frame)) = frame else {
            return Poll::Ready(frame.map(|end| end.map(|_| unreachable!()).map_err(Into::into)));
        };
        let data = match frame.into_data() {
            Ok(data) => data,
            Err(trailers) => return Poll::Ready(Some(Ok(trailers.map_data(|_| unreachable!())))),
        };
        // Stored messages are counted already. Other parts and decompressed bodies are new.
        let kept = self.kept.as_ref().map_or(0, |kept| kept.lease.bytes());
        self.len += data.len() as u64;
        let is_new = if self.has_messages {
            self.len > MESSAGE_OVERHEAD_BYTES_MAX + 2 * kept && data.len() > LAST_CHUNK_LEN_MAX
        } else {
            data.len() > SMALL_REQUEST_LEN_MAX
        };
        let chunk = ResponseChunk::new(data, &self.call, is_new)?;
        self.buffer.longest = self.buffer.longest.max(chunk.data.len());
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests;
