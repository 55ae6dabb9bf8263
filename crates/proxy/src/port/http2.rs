//! Calls and answers as the streams of the library `h2`.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{FlowControl, Ping, PingPong, RecvStream, SendStream};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::{Body, Frame};
use skua_grpc::{delivers_messages, is_long_lived};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::quota::keeping;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

use super::authority::AuthorityRewriter;
use super::memory::{
    CallReservation, Connection, MeteredReply, ResponseChunk, StreamingResponseBody,
};
use super::scheduler::CallSource;

/// Calls of one connection at a time, waiting receives among them.
const STREAMS_MAX: u32 = 16_384;
/// Bytes of the headers of a call.
const HEADERS_LEN_MAX: u32 = 16 << 10;
/// A frame of 256 bytes can keep a whole buffer of 16 KiB, and the library refuses many shorter frames.
const UNREAD_DATA_FACTOR: u64 = 64;
/// The list of a connection's bodies does not shrink below this, so that most calls need no new memory.
const BODY_SLOTS_MIN: usize = 32;
/// A connection ends if its client does not read this many refusals, because no pool counts them.
const UNREAD_REJECTIONS_MAX: usize = 256;
/// Balancers cut connections that are silent for a minute or so.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// A call that is counted, but has not started.
pub(crate) struct AcceptedCall {
    pub head: Parts,
    pub body: Http2RequestBody,
    pub respond: SendResponse<ResponseChunk>,
    pub call: Arc<CallReservation>,
}

pub(crate) struct Http2Connection<S> {
    pub streams: h2::server::Connection<AuthorityRewriter<S>, ResponseChunk>,
    memory: Arc<Connection>,
    /// Each refusal of a call that is not written yet has a clone.
    refusals: Arc<()>,
    /// The bodies of the calls, until they are dropped.
    bodies: Vec<Weak<FlowControl>>,
    /// Their unread bytes at the last count.
    unread: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Http2Connection<S> {
    pub(crate) async fn open(
        stream: S,
        budget: MemoryBudget,
        memory: Arc<Connection>,
    ) -> Result<Self, h2::Error> {
        let streams = h2::server::Builder::new()
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEADERS_LEN_MAX)
            .initial_window_size(budget.grpc_call_window() as u32)
            .initial_connection_window_size(budget.grpc_connection_window() as u32)
            .handshake(AuthorityRewriter::new(stream))
            .await?;
        Ok(Self { streams, memory, refusals: Arc::default(), bodies: Vec::new(), unread: 0 })
    }

    /// Counts the data of calls that wait before they read it, for example after wrong passwords.
    fn count_unread(&mut self) {
        let mut unread = 0;
        self.bodies
            .retain(|body| body.upgrade().inspect(|it| unread += it.used_capacity()).is_some());
        self.bodies.shrink_to(2 * self.bodies.len() + BODY_SLOTS_MIN);
        if std::mem::replace(&mut self.unread, unread) != unread {
            self.memory.set_buffered(unread as u64 * UNREAD_DATA_FACTOR);
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> CallSource for Http2Connection<S> {
    type Call = AcceptedCall;
    type End = Result<(), h2::Error>;

    fn is_long(call: &AcceptedCall) -> bool {
        delivers_messages(call.head.uri.path())
    }

    fn poll_calls(
        &mut self,
        context: &mut Context<'_>,
        calls: &mut VecDeque<AcceptedCall>,
    ) -> Poll<Self::End> {
        while let Poll::Ready(accepted) = self.streams.poll_accept(context)? {
            let Some((request, mut respond)) = accepted else { return Poll::Ready(Ok(())) };
            let (head, mut body) = request.into_parts();
            match self.memory.call(&head.headers) {
                Ok(call) => {
                    let flow = Arc::new(body.flow_control().clone());
                    self.bodies.push(Arc::downgrade(&flow));
                    let is_long_lived = is_long_lived(head.uri.path());
                    let body = Http2RequestBody {
                        stream: body,
                        _flow: flow,
                        is_long_lived,
                        must_yield: false,
                    };
                    calls.push_back(AcceptedCall { head, body, respond, call });
                }
                Err(_) if Arc::strong_count(&self.refusals) > UNREAD_REJECTIONS_MAX => {
                    return Poll::Ready(Err(h2::Reason::ENHANCE_YOUR_CALM.into()));
                }
                Err(no_room) => {
                    let mut head = no_room.into_http();
                    keep_until_written(head.headers_mut(), self.refusals.clone());
                    // An error means that the client has given the call up.
                    drop(respond.send_response(head, true));
                }
            }
        }
        // New calls usually read their data at once, and this method is called again after them.
        if calls.is_empty() {
            self.count_unread();
        }
        Poll::Pending
    }
}

/// Sends pings while no bytes of calls move. Returns if the client does not answer one.
pub(crate) async fn keep_alive(mut pings: PingPong, connection: &Connection) -> anyhow::Error {
    loop {
        sleep(PING_INTERVAL.saturating_sub(connection.stalled_for())).await;
        if connection.stalled_for() < PING_INTERVAL {
            continue;
        }
        let answer = timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await;
        if let Err(cause) = answer.context("no answer to a ping").and_then(|pong| Ok(pong?)) {
            return cause;
        }
        sleep(PING_INTERVAL).await;
    }
}

/// The body of a call.
pub(crate) struct Http2RequestBody {
    stream: RecvStream,
    /// See [`Http2Connection::count_unread`].
    _flow: Arc<FlowControl>,
    /// Such a body has any number of messages, so its reader lets other tasks run after each frame.
    is_long_lived: bool,
    must_yield: bool,
}

impl Body for Http2RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        if std::mem::take(&mut self.must_yield) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let Some(data) = ready!(self.stream.poll_data(context)?) else { return Poll::Ready(None) };
        self.must_yield = self.is_long_lived;
        // It fails only if the stream has ended, and then the window does not matter.
        let _ = self.stream.flow_control().release_capacity(data.len());
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}

/// Sends an answer as fast as the client takes it. Ends early if the client gives the call up.
pub(crate) struct SendResponseFuture(Option<Box<ResponseTransfer>>);

struct ResponseTransfer {
    stream: SendStream<ResponseChunk>,
    body: StreamingResponseBody<tonic::body::Body>,
    /// A part that waits until the client has taken most of the parts before it.
    next: Option<ResponseChunk>,
    has_sent: bool,
}

impl SendResponseFuture {
    /// `reply` is `None` if the client has given the call up.
    pub(crate) fn new(
        mut respond: SendResponse<ResponseChunk>,
        reply: Option<MeteredReply>,
    ) -> Self {
        // An error means that the client has given the call up.
        Self(reply.and_then(|reply| Self::start(&mut respond, reply).ok()?))
    }

    /// Sends the headers. Returns the rest of the answer, if that may have to wait.
    fn start(
        respond: &mut SendResponse<ResponseChunk>,
        reply: MeteredReply,
    ) -> Result<Option<Box<ResponseTransfer>>, h2::Error> {
        match reply {
            MeteredReply::One(message) => {
                let mut head = Response::new(());
                *head.headers_mut() = one_header(CONTENT_TYPE, GRPC_CONTENT_TYPE);
                let mut stream = respond.send_response(head, false)?;
                stream.send_data(message, false)?;
                let success = one_header(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                stream.send_trailers(success).map(|()| None)
            }
            MeteredReply::Stream(answer) => {
                let (head, body) = answer.into_parts();
                let mut head = Response::from_parts(head, ());
                if body.is_end_stream() {
                    keep_until_written(head.headers_mut(), body);
                    return respond.send_response(head, true).map(|_| None);
                }
                let stream = respond.send_response(head, false)?;
                Ok(Some(Box::new(ResponseTransfer { stream, body, next: None, has_sent: false })))
            }
        }
    }
}

/// A new map would take memory for six headers, which is too much for the allocator's quick lists.
fn one_header(name: HeaderName, value: HeaderValue) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(1);
    headers.insert(name, value);
    headers
}

/// Lets the call of an answer without a body count until its headers are written, because a client may
/// read none of them.
fn keep_until_written(headers: &mut HeaderMap, call: impl Send + 'static) {
    let Some(status) = headers.get_mut(Status::GRPC_STATUS) else { return };
    let text = keeping(Bytes::copy_from_slice(status.as_bytes()), call);
    *status = HeaderValue::from_maybe_shared(text).expect("it was a header's value before");
    // The library would keep any other value in its table of headers.
    status.set_sensitive(true);
}

impl Future for SendResponseFuture {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // An error means that the stream or its connection has ended.
        self.0.as_mut().map_or(Poll::Ready(()), |transfer| transfer.poll(context).map(drop))
    }
}

impl ResponseTransfer {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        let Self { stream, body, next, has_sent } = self;
        loop {
            if next.is_some() && *has_sent {
                stream.reserve_capacity(1);
                while stream.capacity() == 0 {
                    if ready!(stream.poll_capacity(context)?).is_none() {
                        return Poll::Ready(Ok(()));
                    }
                }
            }
            if let Some(chunk) = next.take() {
                stream.send_data(chunk, false)?;
                *has_sent = true;
            }
            let mut trailers = HeaderMap::new();
            match Pin::new(&mut *body).poll_frame(context) {
                Poll::Pending => return stream.poll_reset(context).map_ok(drop),
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(chunk) => {
                        *next = Some(chunk);
                        continue;
                    }
                    Err(other) => trailers = other.into_trailers().unwrap_or_default(),
                },
                Poll::Ready(Some(Err(cause))) => {
                    drop(Status::from_error(cause).add_header(&mut trailers))
                }
                Poll::Ready(None) => {}
            }
            return Poll::Ready(stream.send_trailers(trailers));
        }
    }
}
