//! One connection: reads frames, passes requests to the service, and writes answers in the order in
//! which they are ready.
//!
//! One task owns the socket and all state of the connection except its [`ConnectionHandle`]. Each round of the
//! task queues outgoing requests, serves the frames that have arrived, polls the requests in
//! progress, writes the answers (large ones early), and reads. When a limit is reached, the task
//! skips the steps that would add to it. So the server stops reading from a client that does not
//! read its answers. It also stops while the connection waits for [memory](crate::pool).

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Buf;
use futures_util::future::select;
use skua_protocol::command::{Command, FLAG_RESPONSE, HeaderCodec};
use skua_protocol::frame::{self, REQUEST_HEADER_LEN_MAX};
use skua_protocol::pushes::Outbox;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, ServiceOutcome};
use skua_protocol::{Millis, RequestCode, ResponseCode};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep_until, timeout};

use crate::blocking::JobAdmission;
use crate::connection_memory::TLS_CONNECTION_BYTES;
use crate::in_flight::{
    BlockingJob, FinishedRequest, InFlightRequest, InFlightRequests, PendingResponse,
    ResponseContext,
};
use crate::link::{ConnectionHandle, wall_clock};
use crate::other_protocol::HandoffConnection;
use crate::proxy_protocol::{self, ProxyHeader};
use crate::read_buffer::ReadBuffer;
use crate::shared::{ConnectionRegistration, ShutdownStage, TransportState};
use crate::tls::{self, MaybeTlsStream, TlsMode};
use crate::worker_time::{TIME_SLICE, WorkerTurn};
use crate::write_queue::WriteQueue;
use crate::wrong_port::Protocol;
use crate::{RemotingMetrics, TransportLimits};
use accounting::LocalCounters;
use close_reason::CloseReason;
use memory::ConnectionMemory;

mod accounting;
mod close_reason;
mod memory;

/// Rounds, and so reads, of one wake-up before other connections get their turn.
const ROUNDS_PER_POLL: usize = 2;
/// A request may keep this many bytes of other frames in memory without counting them.
const SHARED_BYTES_MAX: usize = 1024;
/// Calls time out in steps of this length, so that the table of calls is searched rarely.
const CALL_TIMEOUT_GRANULARITY: Duration = Duration::from_millis(5);
/// A connection to another server takes no turns, because that server sends few requests.
const UNLIMITED_TIME_SLICE: Duration = Duration::from_secs(3600);
/// Time for the client to close first after the last answer before a stop. Closing a socket with
/// unread bytes would reset the connection, and the client might lose that answer.
const CLOSE_LINGER: Duration = Duration::from_millis(500);

/// Fields are dropped in this order: the socket and the futures of handlers before the
/// registration, because dropping the registration tells the service and `TransportState::stop` that the
/// connection has ended.
struct Connection {
    socket: MaybeTlsStream,
    read: ReadBuffer,
    write: WriteQueue,
    /// Blocking jobs, and requests with short answers. Their results need no further memory.
    under_way: InFlightRequests,
    /// Requests that may make a long answer when they are polled.
    long_answers: InFlightRequests,
    deferred: Option<Box<DeferredRequest>>,
    /// Nothing is read or served until this ends, so that other connections run first.
    worker_turn: Option<WorkerTurn>,
    /// Jobs above `TransportLimits::blocking_per_connection_max`.
    blocking_waiting: VecDeque<(ResponseContext, BlockingJob)>,
    blocking_started: usize,
    memory: ConnectionMemory,
    /// True until the first bytes are recognized: a PROXY preamble, a TLS handshake or a frame.
    opening: bool,
    preamble_expected: bool,
    /// True while the next bytes may be the start of another protocol.
    other_expected: bool,
    /// The time by which the TLS handshake must be complete.
    handshake_due: Option<Instant>,
    /// True if the socket has accepted bytes that it has not sent yet. TLS does that.
    unflushed: bool,
    /// True if the client is gone and takes no answers. The one-way requests that have arrived are still served.
    is_reset: bool,
    last_progress: Instant,
    /// Bytes of the unfinished frame read since `last_progress`.
    dripped: usize,
    calls_due: Option<Instant>,
    paused: bool,
    /// True if the pool for the answers of all connections is full.
    lacks_answer_room: bool,
    /// Requests of this side wait, because there was no room for them.
    has_outgoing: bool,
    served_in_round: bool,
    tally: LocalCounters,
    peer: Arc<dyn Peer>,
    registration: ConnectionRegistration,
}

// An idle connection costs little more than this.
const _: () = assert!(size_of::<Connection>() <= 664);

/// A request that waits for memory for its answer, for files from the disk, or because its sender is too fast.
/// The connection serves no later request meanwhile.
struct DeferredRequest {
    ticket: ResponseContext,
    request: Command,
    prefetch: Option<oneshot::Receiver<JobAdmission>>,
    backpressure: Option<BoxFuture<()>>,
}

/// Counts a job in the metrics while it waits for a thread.
struct QueuedRequest(Arc<RemotingMetrics>);

impl QueuedRequest {
    fn new(metrics: &Arc<RemotingMetrics>) -> Self {
        metrics.requests_queued_now.fetch_add(1, Relaxed);
        Self(metrics.clone())
    }
}

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        self.0.requests_queued_now.fetch_sub(1, Relaxed);
    }
}

/// The value of a name server's entry is a field of the header too, but nobody splits it.
fn is_long_by_its_value(request: &Command) -> bool {
    let others = request.fields.iter().filter(|(name, _)| *name != "value");
    request.code == RequestCode::PutKvConfig as i32
        && others.map(|(name, text)| name.len() + text.len()).sum::<usize>()
            <= REQUEST_HEADER_LEN_MAX
}

/// Result of serving the frames in the read buffer.
enum ServeBufferResult {
    /// At most an unfinished frame is left.
    Served,
    /// A limit was reached before all frames were served.
    LimitReached,
}

/// Starts the task of a connection and returns the handle to it.
pub(crate) fn spawn(
    shared: &Arc<TransportState>,
    socket: MaybeTlsStream,
    remote_addr: SocketAddr,
) -> io::Result<Arc<ConnectionHandle>> {
    let id = ConnectionId::next();
    let (local_addr, has_tls) = (socket.local_addr()?, socket.has_tls());
    let link = Arc::new_cyclic(|link: &Weak<ConnectionHandle>| {
        let outbox = shared.pushes.as_ref().map(|all| Outbox::new(all, link.clone()));
        ConnectionHandle::new(id, remote_addr, local_addr, &shared.limits, outbox)
    });
    let connection = Connection {
        socket,
        read: ReadBuffer::default(),
        write: WriteQueue::default(),
        under_way: InFlightRequests::default(),
        long_answers: InFlightRequests::default(),
        deferred: None,
        worker_turn: None,
        blocking_waiting: VecDeque::new(),
        blocking_started: 0,
        memory: ConnectionMemory::default(),
        opening: shared.is_server,
        preamble_expected: shared.is_server,
        other_expected: shared.other_protocol.is_some(),
        handshake_due: None,
        unflushed: false,
        is_reset: false,
        last_progress: Instant::now(),
        dripped: 0,
        calls_due: None,
        paused: false,
        lacks_answer_room: false,
        has_outgoing: false,
        served_in_round: false,
        tally: LocalCounters::default(),
        peer: Arc::clone(&link) as Arc<dyn Peer>,
        registration: ConnectionRegistration::new(shared, &link, has_tls),
    };
    tokio::spawn(run(connection));
    Ok(link)
}

#[expect(clippy::manual_async_fn, reason = "it would keep room for the connection twice")]
fn run(mut connection: Connection) -> impl Future<Output = ()> {
    async move {
        let end = {
            let idle_at = connection.last_progress + connection.idle_max();
            let mut timer = pin!(sleep_until(idle_at));
            poll_fn(|cx| connection.poll(cx, timer.as_mut())).await
        };
        let end = match (end, Protocol::of(&connection.read.bytes)) {
            (CloseReason::Frame(frame::FrameError::TooLong { .. }), Some(other))
                if other != Protocol::Remoting && connection.shared().is_server =>
            {
                CloseReason::WrongPort(other)
            }
            (end, _) => end,
        };
        connection.finish(&end);
        match end {
            CloseReason::Stopped => {
                // An error means that the client is gone, which is what this waits for. The box
                // keeps the task of each connection small.
                let _ = Box::pin(timeout(CLOSE_LINGER, linger(&mut connection.socket))).await;
            }
            CloseReason::WrongPort(other) => {
                let client = connection.peer.remote_addr();
                let refusal = Box::pin(other.refuse(&mut connection.socket, client));
                select(refusal, connection.registration.link.close_asked()).await;
            }
            CloseReason::OtherProtocol => connection.hand_over(),
            _ => {}
        }
    }
}

async fn linger(socket: &mut MaybeTlsStream) -> io::Result<()> {
    socket.shutdown().await?;
    poll_fn(|cx| {
        let mut rest = [0; 1024];
        loop {
            let mut rest = ReadBuf::new(&mut rest);
            ready!(Pin::new(&mut *socket).poll_read(cx, &mut rest))?;
            if rest.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    })
    .await
}

impl Connection {
    fn poll(&mut self, cx: &mut Context<'_>, timer: Pin<&mut Sleep>) -> Poll<CloseReason> {
        let now = Instant::now();
        self.link().register(cx.waker());
        self.begin_time_slice(cx, now);
        let mut end = match self.go_rounds(cx, now) {
            Ok(true) => {
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Ok(false) => Poll::Pending,
            Err(end) => Poll::Ready(end),
        };
        self.account(now);
        if end.is_pending() {
            end = self.poll_timer(cx, timer, now);
        }
        end
    }

    /// Returns true if there is more work to do at once.
    fn go_rounds(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<bool, CloseReason> {
        let pools = &self.registration.shared.limits.pools;
        let share = pools
            .short_requests
            .share(|| self.metrics().connections_now.load(Relaxed), || self.registration.holder());
        self.lacks_answer_room = pools.answers.is_full();
        self.memory.begin(cx, &self.registration, share);
        for _ in 0..ROUNDS_PER_POLL {
            self.cancel_if_peer_closed();
            let close_asked = self.send_outgoing();
            let stage = self.shared().stage();
            let before = self.tally.bytes_out;
            let served = if close_asked || stage == ShutdownStage::Closing {
                Err(CloseReason::Closed)
            } else {
                // An earlier time could be before the request was sent, so its delay would end early.
                self.serve_buffered(cx, wall_clock(), now)
            };
            // After serving, because a future must be polled once before it can wake the task.
            self.drive_under_way(cx);
            self.end_time_slice_if_cut(cx);
            let (was_full, are_left) =
                (self.answers_full(), matches!(served, Ok(ServeBufferResult::LimitReached)));
            let wrote = self.poll_write(cx);
            if std::mem::take(&mut self.served_in_round) {
                self.shared().service.round_ended();
            }
            if self.tally.bytes_out > before {
                self.last_progress = now;
            }
            served?;
            self.unflushed = match wrote {
                Poll::Ready(Ok(())) => self.poll_flush(cx)?,
                Poll::Ready(Err(error)) => return Err(error.into()),
                Poll::Pending => false,
            };
            // A connection with full answers has not asked for its turn, so nothing else would wake it.
            let has_more = self.has_outgoing || was_full || are_left && !self.requests_full();
            if has_more && !self.answers_full() {
                continue;
            }
            // A read can take long, because it runs the TLS handshake.
            if !self.tally.frames.has_time() {
                self.end_time_slice_if_cut(cx);
            }
            let reserved = if self.answers_full() || self.requests_full() {
                Poll::Pending
            } else {
                let (len, read) = (self.frame_len(), self.read.bytes.len());
                self.memory.poll_frame(cx, &self.registration, len, read)
            };
            self.set_paused(reserved.is_pending());
            let Poll::Ready(reserved) = reserved else {
                self.read.release();
                return Ok(false);
            };
            match self.poll_read(cx, reserved)? {
                Poll::Ready(()) => {}
                Poll::Pending => {
                    let idle = self.requests_in_flight() == 0
                        && self.write.is_empty()
                        && !self.unflushed
                        && !self.link().has_calls();
                    if stage == ShutdownStage::Draining && idle {
                        return Err(CloseReason::Stopped);
                    }
                    self.read.release();
                    self.write.release();
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// A pop of a dead client must not take messages, because they would be invisible for minutes. The
    /// read at the end of the round would notice the closed connection too late.
    fn cancel_if_peer_closed(&mut self) {
        if !self.long_answers.is_empty() && self.socket.has_peer_closed() {
            self.long_answers.cancel_all().for_each(|ticket| self.memory.release(&ticket));
        }
    }

    /// Queues requests that handlers or callers send. Returns true if one of them wants to close
    /// the connection.
    fn send_outgoing(&mut self) -> bool {
        let room = if self.answers_full() {
            0
        } else {
            self.limits().answer_bytes_queued_max - self.write.held()
        };
        let outgoing = self.link().take_outgoing(room);
        for request in &outgoing.requests {
            self.write.push(request);
        }
        self.has_outgoing = outgoing.are_more;
        self.calls_due = outgoing.calls_due;
        outgoing.close_asked
    }

    /// Gives the socket to whoever serves the other protocol.
    fn hand_over(self) {
        let Self { socket, read, peer, registration, .. } = self;
        if let (Some(other), Ok(local_addr)) =
            (&registration.shared.other_protocol, socket.local_addr())
        {
            let (read, remote_addr) = (read.bytes.freeze(), peer.remote_addr());
            (other.serve)(HandoffConnection { stream: socket, read, remote_addr, local_addr });
        }
    }

    fn drive_under_way(&mut self, cx: &mut Context<'_>) {
        while self.worker_turn.is_none() {
            self.start_blocking(cx);
            let mut next = self.under_way.poll_next(cx, &mut self.tally.futures);
            if !matches!(next, Poll::Ready(Some(_)))
                && !self.long_answers.is_empty()
                && self.has_turn(cx)
            {
                next = self.long_answers.poll_next(cx, &mut self.tally.futures);
            }
            let Poll::Ready(Some(finished)) = next else { return };
            let FinishedRequest { ticket, was_blocking, outcome, lease } = finished;
            self.blocking_started -= usize::from(was_blocking);
            self.memory.release(&ticket);
            self.settle(ticket, outcome);
            if lease.is_some() {
                self.memory.count_answers(&self.registration, self.write.held());
            }
        }
    }

    /// Returns true if the connection may make a long answer now.
    fn has_turn(&mut self, cx: &Context<'_>) -> bool {
        !self.answers_full() && self.memory.has_turn(cx, &self.registration)
    }

    fn serve_buffered(
        &mut self,
        cx: &mut Context<'_>,
        wall_now: Millis,
        now: Instant,
    ) -> Result<ServeBufferResult, CloseReason> {
        if self.opening && !self.open(now)? {
            self.count_drip(now);
            return Ok(ServeBufferResult::Served);
        }
        if self.other_expected
            && let Some(start) = self.read.bytes.first_chunk()
        {
            if self
                .registration
                .shared
                .other_protocol
                .as_ref()
                .is_some_and(|other| other.start == *start)
            {
                return Err(CloseReason::OtherProtocol);
            }
            self.other_expected = false;
        }
        if let Some(deferred) = self.deferred.take() {
            self.resume(cx, deferred, wall_now);
        }
        let frame_len_max = self.limits().frame_len_max;
        let half = self.read.buffered_early_answers();
        let mut served = 0;
        // Writes ahead at most as many bytes as may be queued, then other connections get their
        // turn.
        let ahead_max = self.tally.bytes_out + self.limits().answer_bytes_queued_max as u64;
        while !self.answers_full() && !self.requests_full() && self.tally.bytes_out < ahead_max {
            let has_frame = (1..=self.read.bytes.len()).contains(&self.frame_len());
            if has_frame && !self.tally.frames.has_time() {
                break;
            }
            let before = self.read.bytes.len();
            let Some(mut command) = frame::decode_up_to(&mut self.read.bytes, frame_len_max)?
            else {
                self.count_drip(now);
                return Ok(ServeBufferResult::Served);
            };
            self.tally.frames.is_used = true;
            self.read.shared = true;
            self.last_progress = now;
            self.dripped = 0;
            let bytes = before - self.read.bytes.len();
            if command.is_response() {
                let opaque = command.opaque;
                let answer = ConnectionMemory::count_answer(&self.registration, command, bytes);
                let late = !self.link().answer(opaque, answer);
                RemotingMetrics::add(&self.metrics().late_answers, late.into());
                self.memory.frame_served();
                continue;
            }
            let mut ticket = ResponseContext::new(&command, bytes, now);
            let header_len = ticket.header_len;
            ticket.is_over_limit = self.lacks_answer_room
                && self.limits().pools.answers.is_overrun_by(&self.peer.holder());
            if self.read.batch.len as usize > bytes + SHARED_BYTES_MAX {
                // A long poll must not keep the requests that came with it. A copy would slow sends down.
                if ticket.needs_turn() {
                    (command, _) = command.without_frame();
                } else {
                    ticket.batch = Some(self.read.batch);
                }
            }
            if self.is_reset && !ticket.one_way {
                // Nobody would read the answer.
            } else if header_len > REQUEST_HEADER_LEN_MAX && !is_long_by_its_value(&command) {
                let why = format!(
                    "the request has a header of {header_len} bytes: accepted are {REQUEST_HEADER_LEN_MAX}"
                );
                self.answer(&ticket, Command::error(ResponseCode::SystemError, why));
            } else if let Err(why) = ConnectionMemory::admit(&self.registration, &mut ticket) {
                self.answer(&ticket, Command::error(ResponseCode::SystemBusy, why));
            } else {
                let prefetch = self.start_prefetch(&command);
                let backpressure = self.shared().service.backpressure(&*self.peer, &command);
                if prefetch.is_some()
                    || backpressure.is_some()
                    || ticket.waits_for_turn() && !self.has_turn(cx)
                {
                    self.memory.hold(&ticket);
                    let deferred =
                        DeferredRequest { ticket, request: command, prefetch, backpressure };
                    self.resume(cx, Box::new(deferred), wall_now);
                } else {
                    self.serve(ticket, command, wall_now);
                }
                self.start_blocking(cx);
            }
            self.memory.frame_served();
            served += 1;
            if served == half || self.write.is_worth_writing() {
                self.write_ahead(cx)?;
            }
        }
        Ok(ServeBufferResult::LimitReached)
    }

    fn begin_time_slice(&mut self, cx: &mut Context<'_>, now: Instant) {
        self.worker_turn.take_if(|turn| turn.as_mut().poll(cx).is_ready());
        let shared = self.shared();
        let len = if shared.is_server { TIME_SLICE } else { UNLIMITED_TIME_SLICE };
        let may_run = !shared.worker_time.needs_turn(|| self.link().holder(), now);
        self.tally.frames.end = may_run.then(|| now + len);
        self.tally.futures.end = may_run.then(|| now + 2 * len);
        self.tally.was_anonymous = !self.link().has_user();
    }

    fn end_time_slice_if_cut(&mut self, cx: &mut Context<'_>) {
        if self.worker_turn.is_none() && (self.tally.frames.was_cut || self.tally.futures.was_cut) {
            let mut turn = self.shared().worker_time.turn(self.link().holder());
            let first_poll = turn.as_mut().poll(cx);
            debug_assert!(first_poll.is_pending(), "a turn yields at least once");
            self.worker_turn = Some(turn);
        }
    }

    fn start_prefetch(&self, request: &Command) -> Option<oneshot::Receiver<JobAdmission>> {
        let prefetch = Arc::clone(&self.shared().service).prefetch(request)?;
        let (done, result) = oneshot::channel();
        let job = Box::new(move |admission| {
            if matches!(admission, JobAdmission::Runs) {
                prefetch();
            }
            // The receiver is gone if the connection has ended meanwhile.
            let _ = done.send(admission);
        });
        self.shared().blocking.submit(self.link().id(), self.link().holder(), job);
        Some(result)
    }

    /// Serves the deferred request, or lets it wait further.
    fn resume(&mut self, cx: &mut Context<'_>, mut next: Box<DeferredRequest>, wall_now: Millis) {
        if self.is_reset && !next.ticket.one_way {
            return self.memory.release(&next.ticket);
        }
        let prefetched = next.prefetch.as_mut().map(|done| Pin::new(done).poll(cx));
        if let Some(Poll::Ready(Ok(JobAdmission::Refused(overloaded)))) = prefetched {
            self.memory.release(&next.ticket);
            return self.answer(&next.ticket, overloaded.refusal(&self.shared().metrics));
        }
        next.prefetch.take_if(|_| prefetched.is_some_and(|it| it.is_ready()));
        next.backpressure.take_if(|wait| wait.as_mut().poll(cx).is_ready());
        if next.prefetch.is_some()
            || next.backpressure.is_some()
            || !self.tally.frames.has_time()
            || next.ticket.waits_for_turn() && !self.has_turn(cx)
        {
            self.deferred = Some(next);
        } else {
            self.memory.release(&next.ticket);
            self.serve(next.ticket, next.request, wall_now);
        }
    }

    /// Writes as much as the socket accepts before the next frame is served, so that the client can
    /// process answers meanwhile.
    fn write_ahead(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.poll_write(cx) {
            Poll::Ready(Err(error)) => Err(error),
            Poll::Ready(Ok(())) | Poll::Pending => Ok(()),
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let wrote = self.write.poll_write(cx, &mut self.socket, &mut self.tally.bytes_out);
        wrote.map(|wrote| self.unless_reset(wrote))
    }

    /// A client resets its connection if it closes it with unread answers. That is no error yet, because the
    /// read ends the connection after the last request.
    fn unless_reset(&mut self, wrote: io::Result<()>) -> io::Result<()> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset};
        let is_reset = |error: &io::Error| matches!(error.kind(), BrokenPipe | ConnectionReset);
        if !self.shared().is_server || !wrote.as_ref().is_err_and(is_reset) {
            return wrote;
        }
        (self.is_reset, self.write) = (true, WriteQueue::default());
        Ok(())
    }

    /// Handles the first bytes: a PROXY preamble, a TLS handshake or a frame. Returns false if more
    /// bytes are needed.
    fn open(&mut self, now: Instant) -> Result<bool, CloseReason> {
        if self.preamble_expected && !self.take_preamble()? {
            return Ok(false);
        }
        let Some(first) = self.read.bytes.first() else { return Ok(false) };
        let is_tls = *first == tls::TLS_HANDSHAKE_BYTE;
        let mode = self.shared().tls.as_ref().map_or(TlsMode::Disabled, |tls| tls.mode());
        match (is_tls, mode) {
            (true, TlsMode::Disabled) => return Err(CloseReason::TlsRefused),
            (false, TlsMode::Enforcing) => return Err(CloseReason::PlainRefused),
            (false, _) => self.admit()?,
            (true, _) => {
                if let Some(tls) = &self.shared().tls {
                    let config = tls.config()?;
                    self.shared().begin_handshake(self.link());
                    if let Some(permit) = &self.registration.permit {
                        permit.resize(TLS_CONNECTION_BYTES);
                    }
                    let before = std::mem::take(&mut self.read).bytes.freeze();
                    self.socket.start_tls(before, config);
                    let time = Duration::from_millis(self.limits().tls_handshake_ms_max);
                    self.handshake_due = Some(now + time);
                }
            }
        }
        self.opening = false;
        Ok(true)
    }

    /// Notes whether the client has TLS and a certificate.
    fn admit(&mut self) -> io::Result<()> {
        let Some(tls) = self.shared().tls.clone() else { return Ok(()) };
        let client = self.link().remote_addr().ip();
        tls.admit(&mut self.socket, client)?;
        if let Some(user) = self.socket.certified_user() {
            self.link().certified_user.get_or_init(|| user);
        }
        Ok(())
    }

    /// Returns true if the socket still holds bytes that it has not sent, which happens with TLS.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        match Pin::new(&mut self.socket).poll_flush(cx) {
            Poll::Ready(flushed) => self.unless_reset(flushed).map(|()| false),
            Poll::Pending => Ok(true),
        }
    }

    /// Skips a PROXY preamble if there is one. Returns false if more bytes are needed.
    fn take_preamble(&mut self) -> Result<bool, CloseReason> {
        match proxy_protocol::parse(&self.read.bytes)? {
            ProxyHeader::Incomplete => return Ok(false),
            ProxyHeader::Absent => {}
            ProxyHeader::Present { len, source } => {
                self.read.bytes.advance(len);
                if let Some(source) = source {
                    self.take_source(source);
                }
            }
        }
        self.preamble_expected = false;
        Ok(true)
    }

    /// Uses the client address from a PROXY preamble, if the sender is a known proxy. Anybody can
    /// send a preamble, and access rules may name addresses.
    fn take_source(&self, source: SocketAddr) {
        let from = self.link().remote_addr();
        if self.shared().proxies.include(from.ip()) {
            self.link().set_proxied_addr(source);
        } else if !self.shared().preamble_warned.swap(true, Relaxed) {
            skua_coverage::warn!(%from, "a PROXY preamble is ignored; if a proxy sends it, name its address in proxyProtocolFrom");
        }
    }

    fn serve(&mut self, ticket: ResponseContext, request: Command, wall_now: Millis) {
        self.served_in_round = true;
        self.tally.requests += 1;
        self.tally.frames.is_used = true;
        if ticket.is_pop() && self.socket.has_peer_closed() {
            let why = "this pop takes no messages, because its client has closed the connection";
            return self.answer(&ticket, Command::error(ResponseCode::SystemError, why));
        }
        let outcome = Arc::clone(&self.shared().service).serve(&self.peer, request, wall_now);
        self.settle(ticket, outcome);
    }

    fn settle(&mut self, mut ticket: ResponseContext, outcome: ServiceOutcome) {
        ticket.is_job = matches!(outcome, ServiceOutcome::Blocking(_));
        match outcome {
            ServiceOutcome::Reply(answer) => self.answer(&ticket, answer),
            ServiceOutcome::Later(future) => {
                self.put_under_way(ticket, PendingResponse::Later(future))
            }
            ServiceOutcome::Blocking(job) => {
                self.memory.hold(&ticket);
                self.blocking_waiting.push_back((ticket, job));
            }
        }
    }

    fn put_under_way(&mut self, mut ticket: ResponseContext, work: PendingResponse) {
        ticket.has_waited = true;
        ticket.extra_bytes = self.link().extra_bytes.swap(0, Relaxed);
        self.memory.hold(&ticket);
        let requests =
            if ticket.needs_turn() { &mut self.long_answers } else { &mut self.under_way };
        requests.push(InFlightRequest { ticket: Some(ticket), work });
    }

    fn start_blocking(&mut self, cx: &Context<'_>) {
        while self.blocking_started < self.limits().blocking_per_connection_max
            && let Some(needs_turn) = self.blocking_waiting.front().map(|next| next.0.needs_turn())
            && (!needs_turn || self.has_turn(cx))
            && let Some((ticket, job)) = self.blocking_waiting.pop_front()
        {
            self.submit(ticket, job);
        }
    }

    fn submit(&mut self, ticket: ResponseContext, job: BlockingJob) {
        let answers = ticket.needs_turn().then(|| Arc::clone(&self.limits().pools.answers));
        let (done, result) = oneshot::channel();
        let metrics = Arc::clone(&self.shared().metrics);
        let queued = QueuedRequest::new(&metrics);
        let request_lease = self.memory.share_lease(&self.registration);
        let job = Box::new(move |turn: JobAdmission| {
            drop(queued);
            let _request_lease = request_lease;
            let outcome = match turn {
                // The pool has filled while the job waited. The job goes back for another turn.
                JobAdmission::Runs
                    if answers.as_ref().is_some_and(|all| all.held() > all.limit()) =>
                {
                    ServiceOutcome::Blocking(job)
                }
                JobAdmission::Runs => job(),
                JobAdmission::Refused(overloaded) => {
                    ServiceOutcome::Reply(overloaded.refusal(&metrics))
                }
            };
            let mut lease = answers.map(|all| all.lease());
            if let (Some(lease), ServiceOutcome::Reply(answer)) = (&mut lease, &outcome) {
                lease.set(answer.body.len() as u64);
            }
            // The receiver is gone if the connection has ended meanwhile.
            let _ = done.send((outcome, lease));
        });
        let (link, shared) = (self.link(), self.shared());
        let pool = if ticket.is_report() { &shared.reports } else { &shared.blocking };
        pool.submit(link.id(), link.holder(), job);
        self.blocking_started += 1;
        self.under_way.push(InFlightRequest {
            ticket: Some(ticket),
            work: PendingResponse::Blocking(result),
        });
    }

    fn answer(&mut self, ticket: &ResponseContext, mut answer: Command) {
        self.count_answer(ticket, answer.code);
        if ticket.one_way {
            return;
        }
        answer.opaque = ticket.opaque;
        answer.flag |= FLAG_RESPONSE;
        // Java's servers also answer a binary header in JSON. Every client reads both encodings.
        answer.codec = HeaderCodec::Json;
        self.tally.answers += 1;
        self.write.push(&answer);
    }

    /// `reserved` is the length of the unfinished frame if it has a reservation, or else 0.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        reserved: usize,
    ) -> Result<Poll<()>, CloseReason> {
        let is_short = self.limits().pools.all().iter().any(|pool| pool.is_full());
        let read = self.read.poll_fill(cx, &mut self.socket, reserved, is_short);
        if self.handshake_due.is_some() {
            if let Poll::Ready(Err(error)) = read {
                return Err(CloseReason::Handshake(error));
            }
            if !self.socket.is_accepting() {
                self.handshake_due = None;
                self.shared().end_handshake(self.link());
                self.last_progress = Instant::now();
                RemotingMetrics::add(&self.metrics().tls_handshakes, 1);
                self.admit()?;
            }
        }
        let Poll::Ready(n) = read? else {
            return Ok(Poll::Pending);
        };
        if n == 0 {
            return Err(match self.read.bytes.len() {
                0 => CloseReason::PeerClosed,
                some => CloseReason::InsideFrame(some),
            });
        }
        self.tally.bytes_in += n as u64;
        self.dripped += n;
        self.memory.count_read(n);
        Ok(Poll::Ready(()))
    }

    /// Announced length of the frame at the start of the read buffer; 0 if unknown. Call this after
    /// decoding, which refuses impossible lengths.
    fn frame_len(&self) -> usize {
        match self.read.bytes.first_chunk::<4>() {
            Some(length) if !self.opening => {
                self.limits().frame_len_max.min(4 + u32::from_be_bytes(*length) as usize)
            }
            _ => 0,
        }
    }

    /// Ready if the connection was idle, its TLS handshake took, or it held memory for too long.
    fn poll_timer(
        &mut self,
        cx: &mut Context<'_>,
        mut timer: Pin<&mut Sleep>,
        now: Instant,
    ) -> Poll<CloseReason> {
        let memory_due = self.memory.due(&self.limits().pools, now);
        let due = [self.calls_due, self.handshake_due, memory_due].into_iter().flatten().min();
        if let Some(due) = due.filter(|due| *due < timer.deadline()) {
            timer.as_mut().reset(due);
        }
        while timer.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            let mut idle_at = self.last_progress + self.idle_max();
            if now >= idle_at {
                return Poll::Ready(CloseReason::Idle(self.limits().idle_ms_max));
            }
            if let Some(due) = self.handshake_due {
                if now >= due {
                    return Poll::Ready(CloseReason::HandshakeTime(
                        self.limits().tls_handshake_ms_max,
                    ));
                }
                idle_at = idle_at.min(due);
            }
            let pools = &self.registration.shared.limits.pools;
            if let Err(stalled) = self.memory.check(pools, now) {
                return Poll::Ready(stalled.into());
            }
            idle_at = self.memory.due(pools, now).map_or(idle_at, |due| due.min(idle_at));
            let calls_due =
                self.link().expire_calls(now).map(|due| due.max(now + CALL_TIMEOUT_GRANULARITY));
            timer.as_mut().reset(calls_due.map_or(idle_at, |due| due.min(idle_at)));
        }
        Poll::Pending
    }

    fn shared(&self) -> &TransportState {
        &self.registration.shared
    }

    fn link(&self) -> &ConnectionHandle {
        &self.registration.link
    }

    fn limits(&self) -> &TransportLimits {
        &self.shared().limits
    }

    fn metrics(&self) -> &RemotingMetrics {
        &self.shared().metrics
    }

    fn idle_max(&self) -> Duration {
        Duration::from_millis(self.limits().idle_ms_max)
    }
}
