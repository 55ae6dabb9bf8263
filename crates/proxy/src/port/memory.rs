//! The memory that the gRPC port uses for its clients: unfinished requests, and answers that they have not
//! read. If there is no room for more, connections of the client that holds the most are closed.

use std::collections::HashMap;
use std::error::Error;
use std::pin::{Pin, pin};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};
use skua_acl::Trials;
use skua_protocol::service::ConnectionId;
use skua_protocol::share::{Holder, Part, give_way, room};
use skua_protocol::sync::lock;
use skua_remoting::descriptors;
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep};
use tonic::Status;

/// Connections at a time.
const CONNECTIONS_MAX: usize = 65_536;
/// Bytes that are held over all connections.
const BYTES_MAX: u64 = 512 << 20;
/// Answers that a client has not read. Above it, further calls on its connection wait.
const UNREAD_MAX: u64 = 1 << 20;
/// A connection is closed if its client has read nothing of them for so long.
const UNREAD_MS: u64 = 30_000;
/// The least that a call needs.
const CALL: u64 = 4 << 10;
/// Twice what a header needs, because one thread cannot use the memory that another has freed.
const HEADER: u64 = 256;
/// The least buffer that the gRPC library keeps for an answer with several parts.
const BUFFER: usize = 8 << 10;
/// A request ends if less than [`PROGRESS`] bytes of it come in this time.
const REQUEST_PAUSE: Duration = Duration::from_secs(30);
const PROGRESS: usize = 4096;
/// Connections give way first if they hold so much, and if it has not moved for so long.
const MUCH: u64 = 64 << 10;
const STILL_MS: u64 = 1_000;
/// How soon connections are looked through again after none gave way.
const LOOK_AGAIN_MS: u64 = 100;

/// All connections of the port.
pub struct Connections {
    open: Mutex<HashMap<u64, Arc<Connection>>>,
    next: AtomicU64,
    /// Calls that have not ended.
    calls: AtomicU64,
    bytes: AtomicU64,
    started: Instant,
    no_room_until: AtomicU64,
    /// The holder of the most connections when there was no place, and until when this counts.
    refused: Mutex<Option<(u64, Holder)>>,
    trials: Trials,
}

pub struct Connection {
    id: u64,
    holder: Mutex<Holder>,
    bytes: AtomicU64,
    /// The part of `bytes` that the client has to read.
    unread: AtomicU64,
    /// When bytes last came or went.
    moved: AtomicU64,
    was_read: Notify,
    closing: Notify,
    idle: Notify,
    all: Arc<Connections>,
}

impl Connections {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            open: Mutex::default(),
            next: AtomicU64::new(1),
            calls: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            started: Instant::now(),
            no_room_until: AtomicU64::new(0),
            refused: Mutex::default(),
            trials: Trials::default(),
        })
    }

    /// Milliseconds from 1 on.
    fn clock(&self) -> u64 {
        1 + self.started.elapsed().as_millis() as u64
    }

    pub fn count(&self) -> usize {
        lock(&self.open).len()
    }

    /// The number of calls that have not ended, and the bytes that are held for clients.
    pub fn in_use(&self) -> (u64, u64) {
        (self.calls.load(Relaxed), self.bytes.load(Relaxed))
    }

    /// A new connection. `None` if there is no place and nobody has more connections than this client.
    /// `is_short` means that the process has few descriptors left.
    pub fn enter(self: &Arc<Self>, holder: Holder, is_short: bool) -> Option<OpenConnection> {
        let now = self.clock();
        let mut open = lock(&self.open);
        // Half the descriptors are for the other ports and for files.
        let most =
            CONNECTIONS_MAX.min(usize::try_from(descriptors::max() / 2).unwrap_or(usize::MAX));
        if is_short || open.len() >= most {
            let mut refused = lock(&self.refused);
            if refused.as_ref().is_some_and(|(until, most)| now < *until && *most == holder) {
                return None;
            }
            let parts = open.values().map(|one| one.part(1, one.id));
            let gone = give_way(parts, room(open.len() as u64));
            if gone.first().is_none_or(|first| first.holder == holder) {
                *refused = Some((now + LOOK_AGAIN_MS, holder));
                return None;
            }
            tracing::warn!(closed = gone.len(), holder = %gone[0].holder, "gRPC connections closed for others");
            for part in gone {
                open.remove(&part.id.id);
                part.id.close();
            }
        }
        let connection = Arc::new(Connection {
            id: self.next.fetch_add(1, Relaxed),
            holder: Mutex::new(holder),
            bytes: AtomicU64::new(0),
            unread: AtomicU64::new(0),
            moved: AtomicU64::new(now),
            was_read: Notify::new(),
            closing: Notify::new(),
            idle: Notify::new(),
            all: self.clone(),
        });
        open.insert(connection.id, connection.clone());
        Some(OpenConnection(connection))
    }

    /// Whether `wanted` more bytes may be held for `of`. If not, connections have to go.
    fn has_room(&self, of: &Connection, wanted: u64) -> bool {
        let held = || self.bytes.load(Relaxed);
        if held() + wanted <= BYTES_MAX {
            return true;
        }
        let now = self.clock();
        if now < self.no_room_until.load(Relaxed) {
            return false;
        }
        let missing = (held() + wanted).saturating_sub(BYTES_MAX).max(room(BYTES_MAX));
        let gone = self.largest(missing, now, &of.holder());
        match gone.first() {
            Some(first) => {
                tracing::warn!(closed = gone.len(), holder = %first.holder, limit = BYTES_MAX, "gRPC connections closed for the bytes they hold");
            }
            None => self.no_room_until.store(now + LOOK_AGAIN_MS, Relaxed),
        }
        gone.iter().for_each(|part| part.id.close());
        held() + wanted <= BYTES_MAX
    }

    /// Connections that give way: first those whose bytes do not move, then those of another client.
    fn largest(&self, missing: u64, now: u64, by: &Holder) -> Vec<Part<Holder, Arc<Connection>>> {
        let open = lock(&self.open);
        let select = |much: u64, still_ms: u64| {
            let parts = open.values().filter_map(|one| {
                let (bytes, moved) = (one.bytes.load(Relaxed), one.moved.load(Relaxed));
                (bytes >= much && moved + still_ms <= now).then(|| one.part(bytes, moved))
            });
            give_way(parts, missing)
        };
        let mut gone = select(MUCH, STILL_MS);
        if gone.is_empty() {
            gone = select(1, STILL_MS);
        }
        if gone.is_empty() {
            gone = select(MUCH, 0);
            if gone.first().is_some_and(|first| first.holder == *by) {
                gone.clear();
            }
        }
        gone
    }

    /// Closes connections whose clients do not read, or have had no call for `idle_ms_max`.
    /// To be called each second.
    pub fn close_unused(&self, idle_ms_max: u64) {
        let now = self.clock();
        for one in lock(&self.open).values() {
            let still_ms = now.saturating_sub(one.moved.load(Relaxed));
            if !one.has_calls() && still_ms >= idle_ms_max {
                one.idle.notify_one();
            }
            if one.unread.load(Relaxed) > 0 && still_ms >= UNREAD_MS {
                tracing::info!(holder = %one.holder(), bytes = one.unread.load(Relaxed), "gRPC connection closed, because its client does not read answers");
                one.close();
            }
        }
    }
}

/// The place of an open connection.
pub struct OpenConnection(pub Arc<Connection>);

impl Drop for OpenConnection {
    fn drop(&mut self) {
        lock(&self.0.all.open).remove(&self.0.id);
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
    pub fn trials(&self) -> (&Trials, ConnectionId) {
        (&self.all.trials, ConnectionId(self.id))
    }

    fn holder(&self) -> Holder {
        lock(&self.holder).clone()
    }

    /// The client is known better than by the other end of the socket.
    pub fn is_of(&self, holder: Holder) {
        *lock(&self.holder) = holder;
    }

    fn part(self: &Arc<Self>, amount: u64, since: u64) -> Part<Holder, Arc<Self>> {
        Part { holder: self.holder(), amount, since, id: self.clone() }
    }

    fn hold(&self, len: u64) {
        self.bytes.fetch_add(len, Relaxed);
        self.all.bytes.fetch_add(len, Relaxed);
    }

    fn free(&self, len: u64) {
        // The bytes of a closed connection are free already.
        let free = |held: u64| Some(held.saturating_sub(len));
        let before = self.bytes.fetch_update(Relaxed, Relaxed, free).unwrap_or_default();
        self.all.bytes.fetch_sub(before.min(len), Relaxed);
    }

    fn move_on(&self) {
        self.moved.store(self.all.clock(), Relaxed);
    }

    fn close(&self) {
        self.all.bytes.fetch_sub(self.bytes.swap(0, Relaxed), Relaxed);
        self.closing.notify_one();
    }

    pub fn has_calls(&self) -> bool {
        self.bytes.load(Relaxed) > 0
    }

    /// Returns when the connection has to be closed.
    pub async fn closed(&self) {
        self.closing.notified().await;
    }

    /// Returns when the connection has had no call for too long.
    pub async fn idle(&self) {
        self.idle.notified().await;
    }

    /// Returns when the client has read most of its answers.
    pub async fn caught_up(&self) {
        while self.unread.load(Relaxed) > UNREAD_MAX {
            let mut read = pin!(self.was_read.notified());
            read.as_mut().enable();
            if self.unread.load(Relaxed) > UNREAD_MAX {
                read.await;
            }
        }
    }

    /// A call begins, with this number of headers.
    pub fn call(self: &Arc<Self>, headers: usize) -> Arc<Call> {
        let len = CALL + HEADER * headers as u64;
        self.hold(len);
        self.all.calls.fetch_add(1, Relaxed);
        Arc::new(Call { of: self.clone(), len: AtomicU64::new(len), buffers: AtomicU64::new(0) })
    }
}

/// The memory that a call uses until it ends.
pub struct Call {
    of: Arc<Connection>,
    len: AtomicU64,
    buffers: AtomicU64,
}

impl Call {
    /// Refuses the call if the server holds too much for its clients.
    pub fn check_room(&self) -> Result<(), Status> {
        if self.of.all.has_room(&self.of, 0) { Ok(()) } else { Err(no_room()) }
    }

    fn take(&self, len: u64) -> bool {
        if !self.of.all.has_room(&self.of, len) {
            return false;
        }
        self.of.hold(len);
        self.len.fetch_add(len, Relaxed);
        true
    }

    /// Its messages were worked on.
    pub fn is_done(&self) {
        self.of.free(self.len.swap(CALL, Relaxed).saturating_sub(CALL));
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.of.all.calls.fetch_sub(1, Relaxed);
        self.of.free(*self.len.get_mut() + *self.buffers.get_mut());
    }
}

/// The buffer of a stream that stays open. The gRPC library never makes it shorter than the longest message.
#[derive(Default)]
struct Buffer {
    longest: usize,
    counted: usize,
}

impl Buffer {
    /// Counts the buffer until the call ends.
    fn count(&mut self, call: &Call) {
        if self.longest > self.counted {
            let more = (self.longest - self.counted) as u64;
            call.of.hold(more);
            call.buffers.fetch_add(more, Relaxed);
            self.counted = self.longest;
        }
    }
}

fn no_room() -> Status {
    Status::resource_exhausted(format!(
        "the server holds {BYTES_MAX} bytes for its clients, no more may come"
    ))
}

/// Finds the messages in the body of a request: `| 1 flag | 4 length | message |`…
#[derive(Default)]
struct Messages {
    head: [u8; 5],
    head_len: usize,
    left: usize,
}

impl Messages {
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

/// The body of a request. Its messages count with their whole length as soon as they begin.
pub struct Request<B> {
    inner: B,
    call: Arc<Call>,
    messages: Messages,
    buffer: Buffer,
    message_max: usize,
    is_long_lived: bool,
    /// Bytes since the pause was last measured from the beginning.
    came: usize,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<B> Request<B> {
    pub fn new(inner: B, call: Arc<Call>, message_max: usize, is_long_lived: bool) -> Self {
        let (messages, buffer) = <_>::default();
        Self { inner, call, messages, buffer, message_max, is_long_lived, came: 0, pause: None }
    }

    fn read(&mut self, data: &[u8]) -> Result<(), Status> {
        self.came += data.len();
        let (all, longest) = self.messages.read(data);
        if self.came >= PROGRESS || self.messages.is_between() {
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
        if all > 0 && !self.call.take(all as u64) {
            return Err(no_room());
        }
        self.buffer.longest = self.buffer.longest.max(longest);
        Ok(())
    }
}

impl<B> Body for Request<B>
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
        let rests = self.is_long_lived && self.messages.is_between();
        if rests {
            let Self { call, buffer, .. } = &mut *self;
            call.is_done();
            buffer.count(call);
        }
        match Pin::new(&mut self.inner).poll_frame(context) {
            Poll::Pending if rests => Poll::Pending,
            Poll::Pending => {
                let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(REQUEST_PAUSE)));
                ready!(pause.as_mut().poll(context));
                let text =
                    format!("the request did not end, and nothing came for {REQUEST_PAUSE:?}");
                Poll::Ready(Some(Err(Status::deadline_exceeded(text).into())))
            }
            Poll::Ready(Some(Ok(frame))) => {
                let read = frame.data_ref().map_or(Ok(()), |data| self.read(data));
                Poll::Ready(Some(read.map(|()| frame).map_err(Into::into)))
            }
            Poll::Ready(end) => Poll::Ready(end.map(|end| end.map_err(Into::into))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Bytes that the client has to read.
struct Unread {
    of: Arc<Connection>,
    len: u64,
}

impl Unread {
    fn new(of: &Arc<Connection>, len: usize) -> Self {
        let len = len as u64;
        of.hold(len);
        if of.unread.fetch_add(len, Relaxed) == 0 {
            of.move_on();
        }
        Self { of: of.clone(), len }
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.of.free(self.len);
        let before = self.of.unread.fetch_sub(self.len, Relaxed);
        if before > UNREAD_MAX && before - self.len <= UNREAD_MAX {
            self.of.was_read.notify_waiters();
        }
    }
}

/// A part of an answer, until it is written to the socket.
pub struct Chunk {
    data: Bytes,
    unread: Option<Unread>,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.data.chunk()
    }

    fn advance(&mut self, len: usize) {
        self.data.advance(len);
        if let Some(unread) = &self.unread {
            unread.of.move_on();
        }
    }
}

/// The body of an answer.
pub struct Answer<B> {
    inner: B,
    call: Arc<Call>,
    /// Bytes that the answer keeps besides its next part.
    kept: Option<Unread>,
    buffer: Buffer,
    has_begun: bool,
}

impl<B> Answer<B> {
    pub fn new(inner: B, call: Arc<Call>, kept: usize) -> Self {
        let kept = (kept > 0).then(|| Unread::new(&call.of, kept));
        let buffer = Buffer { longest: if kept.is_some() { BUFFER } else { 0 }, counted: 0 };
        Self { inner, call, kept, buffer, has_begun: false }
    }
}

impl<B> Body for Answer<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Data = Chunk;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, Self::Error>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) else {
            // The client has read all that there is.
            if self.has_begun {
                let Self { call, buffer, kept, .. } = &mut *self;
                *kept = None;
                buffer.count(call);
            }
            return Poll::Pending;
        };
        let Some(Ok(frame)) = frame else {
            return Poll::Ready(frame.map(|end| end.map(|_| unreachable!()).map_err(Into::into)));
        };
        let mut unread = None;
        if let Some(data) = frame.data_ref() {
            let of = &self.call.of;
            if !of.all.has_room(of, data.len() as u64) {
                let text = format!("the server holds {BYTES_MAX} bytes for its clients");
                return Poll::Ready(Some(Err(Status::resource_exhausted(text).into())));
            }
            unread = Some(Unread::new(of, data.len()));
            self.has_begun = true;
            self.buffer.longest = self.buffer.longest.max(data.len());
        }
        Poll::Ready(Some(Ok(frame.map_data(|data| Chunk { data, unread }))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests;
