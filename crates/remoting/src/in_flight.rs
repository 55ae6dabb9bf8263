//! Requests that are answered later.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use skua_protocol::command::Command;
use skua_protocol::quota::QuotaPermit;
use skua_protocol::request_code::{RequestEffect, RequestFlag, ServerKind};
use skua_protocol::service::{BoxFuture, ServiceOutcome};
use skua_protocol::{RequestCode, ResponseCode};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::pool::MemoryLease;
use crate::read_buffer::ReadBatch;
use crate::worker_time::TimeSlice;

thread_local! {
    /// Set during [`InFlightRequests::poll_next`], because the library polls many requests in one call.
    static SLICE: Cell<Option<TimeSlice>> = const { Cell::new(None) };
    /// The requests that this call has had no time for. If each woke itself, the library would put the first ones
    /// behind the others, and a replica would forward sends in the wrong order.
    static POSTPONED: RefCell<Vec<Waker>> = const { RefCell::new(Vec::new()) };
}

/// Requests of one connection. An empty set needs no memory until its first use, because many
/// connections never wait for anything.
#[derive(Default)]
pub(crate) struct InFlightRequests(Option<FuturesUnordered<InFlightRequest>>);

impl InFlightRequests {
    pub(crate) fn push(&mut self, request: InFlightRequest) {
        self.0.get_or_insert_default().push(request);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, FuturesUnordered::len)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Ends all requests without an answer.
    pub(crate) fn cancel_all(&mut self) -> impl Iterator<Item = ResponseContext> + use<> {
        self.0.take().into_iter().flatten().filter_map(|request| request.ticket)
    }

    /// Whether a request must go on after the end of its connection.
    pub(crate) fn has_outliving(&self) -> bool {
        self.0.iter().flatten().any(InFlightRequest::outlives_connection)
    }

    /// Ends the requests that need no thread, also those that would outlive the connection.
    pub(crate) fn keep_only_jobs(&mut self) {
        self.0 =
            Some(self.0.take().into_iter().flatten().filter(InFlightRequest::is_job).collect());
    }

    /// Lets the jobs and the requests that outlive the connection go on in a task, for example until a
    /// replica has forwarded them. Calls `ended` after the last one.
    pub(crate) fn detach(&mut self, ended: impl FnOnce() + Send + 'static) {
        let requests = self.0.take().into_iter().flatten();
        let lasting = requests.filter(|it| it.is_job() || it.outlives_connection());
        let rests = FuturesUnordered::from_iter(lasting.map(async |request| {
            let outlives = request.outlives_connection();
            // A job that asks for a second thread is rare, and it ends here.
            if let ServiceOutcome::Later(rest) = request.await.outcome
                && outlives
            {
                rest.await;
            }
        }));
        tokio::spawn(async move {
            rests.count().await;
            ended();
        });
    }

    /// Polls requests only while `slice` has time.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
        slice: &mut TimeSlice,
    ) -> Poll<Option<FinishedRequest>> {
        let Some(requests) = &mut self.0 else { return Poll::Ready(None) };
        SLICE.set(Some(*slice));
        let next = requests.poll_next_unpin(cx);
        *slice = SLICE.take().unwrap_or(*slice);
        if slice.was_cut {
            POSTPONED.take().into_iter().for_each(Waker::wake);
        }
        next
    }
}

/// The data of a request that its answer needs.
pub(crate) struct ResponseContext {
    pub code: i32,
    pub opaque: i32,
    pub one_way: bool,
    pub bytes: usize,
    pub field_count: usize,
    pub header_len: usize,
    /// See [`Peer::count_for_request`](skua_protocol::service::Peer::count_for_request).
    pub extra_bytes: u32,
    /// The request waits for a thread or runs on one.
    pub is_job: bool,
    /// Set if the request keeps the bytes of other frames in memory.
    pub batch: Option<ReadBatch>,
    /// See [`MemoryPools::large_polls`](crate::pool::MemoryPools::large_polls).
    pub permit: Option<Box<QuotaPermit>>,
    pub read_at: Instant,
    pub has_waited: bool,
    /// The sender has [overrun](crate::pool::MemoryPool::is_overrun_by) the pool of answers.
    pub is_over_limit: bool,
}

impl ResponseContext {
    pub(crate) fn new(request: &Command, bytes: usize, read_at: Instant) -> Self {
        let Command { code, opaque, .. } = *request;
        let one_way = request.is_one_way();
        let field_count = request.fields.len();
        let (permit, has_waited, is_over_limit) = (None, false, false);
        Self {
            code,
            opaque,
            one_way,
            bytes,
            field_count,
            header_len: bytes - request.body.len(),
            extra_bytes: 0,
            is_job: false,
            batch: None,
            permit,
            read_at,
            has_waited,
            is_over_limit,
        }
    }

    /// True if the request is served only when the pool of answers has room for its sender.
    pub(crate) fn waits_for_turn(&self) -> bool {
        self.needs_turn() || self.is_over_limit && !self.one_way
    }

    /// True if the request hides messages from other consumers, also if nobody reads its answer.
    pub(crate) fn is_pop(&self) -> bool {
        [RequestCode::PopMessage, RequestCode::PopLiteMessage]
            .iter()
            .any(|pop| *pop as i32 == self.code)
    }

    /// True for the reads of a broker whose answers may grow with its tables.
    pub(crate) fn is_report(&self) -> bool {
        RequestCode::from_i32(self.code).is_some_and(|code| {
            code.server() == ServerKind::Broker
                && code.effect() == RequestEffect::Reads
                && !code.has(RequestFlag::BoundedAnswer)
        })
    }

    /// False for the requests without a long answer. They pass while others wait for memory, so
    /// consumers that read slowly do not delay producers, commits and elections.
    pub(crate) fn needs_turn(&self) -> bool {
        !self.has(RequestFlag::ShortAnswer) && !self.one_way
    }

    fn has(&self, flag: RequestFlag) -> bool {
        RequestCode::from_i32(self.code).is_some_and(|code| code.has(flag))
    }
}

/// The result of a blocking job. The lease counts its answer until the connection has queued it.
pub(crate) type BlockingJobResult = (ServiceOutcome, Option<MemoryLease>);

pub(crate) enum PendingResponse {
    Later(BoxFuture<Command>),
    Blocking(oneshot::Receiver<BlockingJobResult>),
}

/// A request that is not answered yet.
pub(crate) struct InFlightRequest {
    pub ticket: Option<ResponseContext>,
    pub work: PendingResponse,
}

pub(crate) struct FinishedRequest {
    pub ticket: ResponseContext,
    pub was_blocking: bool,
    pub outcome: ServiceOutcome,
    pub lease: Option<MemoryLease>,
}

impl InFlightRequest {
    fn is_job(&self) -> bool {
        matches!(self.work, PendingResponse::Blocking(_))
    }

    /// Clients often close their connection right after a one-way send or commit.
    fn outlives_connection(&self) -> bool {
        self.ticket.as_ref().is_some_and(|it| it.one_way && it.has(RequestFlag::ShortAnswer))
    }
}

impl Future for InFlightRequest {
    type Output = FinishedRequest;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<FinishedRequest> {
        if let Some(mut slice) = SLICE.get() {
            let has_time = slice.has_time();
            SLICE.set(Some(TimeSlice { is_used: true, ..slice }));
            if !has_time {
                POSTPONED.with_borrow_mut(|all| all.push(cx.waker().clone()));
                return Poll::Pending;
            }
        }
        let mut lease = None;
        let (was_blocking, outcome) = match &mut self.work {
            PendingResponse::Later(future) => {
                (false, ServiceOutcome::Reply(ready!(future.as_mut().poll(cx))))
            }
            PendingResponse::Blocking(result) => match ready!(Pin::new(result).poll(cx)) {
                Ok((outcome, of_answer)) => {
                    lease = of_answer;
                    (true, outcome)
                }
                Err(_) => {
                    let why = "the server is stopping";
                    (true, ServiceOutcome::Reply(Command::error(ResponseCode::SystemError, why)))
                }
            },
        };
        let ticket = self.ticket.take().expect("a finished future is not polled again");
        Poll::Ready(FinishedRequest { ticket, was_blocking, outcome, lease })
    }
}

pub(crate) type BlockingJob = Box<dyn FnOnce() -> ServiceOutcome + Send>;
