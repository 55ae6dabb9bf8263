//! The commands that wait on a client's telemetry stream.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use prost::Message as _;
use skua_protocol::pushes::{EvictableConnection, Outbox, PushBudget};
use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::{Peer, PeerError};
use skua_protocol::sync::lock;
use tokio::sync::Notify;

use super::Client;
use crate::proto::TelemetryCommand;

/// Commands that may wait for a client that does not read its stream; more are dropped, and the
/// broker asks again.
const QUEUED_COMMANDS_MAX: usize = 256;
/// Bytes of such commands; the first may have more. [`PushBudget`] has the limit for all clients.
const COMMAND_BYTES_MAX: usize = 8 << 20;

/// An item that the server sends on a telemetry stream. An error ends the stream.
pub(crate) type TelemetryItem = Result<TelemetryCommand, tonic::Status>;

/// The way to a client. If it is dropped, the stream ends after the commands that wait.
pub(crate) struct TelemetrySender(pub Arc<TelemetryBuffer>);

impl Drop for TelemetrySender {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// The commands that wait, and their bytes. A channel would take 1 KiB for each idle client.
pub(crate) struct TelemetryBuffer {
    queue: Mutex<CommandQueue>,
    reader: AtomicWaker,
    emptied: Notify,
    closing: Notify,
    holder: QuotaOwner,
    bytes: AtomicUsize,
    outbox: Outbox,
}

#[derive(Default)]
struct CommandQueue {
    commands: VecDeque<Box<TelemetryItem>>,
    has_ended: bool,
}

impl EvictableConnection for TelemetryBuffer {
    fn owner(&self) -> QuotaOwner {
        self.holder.clone()
    }

    fn evict(&self) {
        self.close();
    }
}

impl TelemetryBuffer {
    pub(crate) fn new(all: &Arc<PushBudget>, client: &Client) -> Arc<Self> {
        Arc::new_cyclic(|room: &Weak<Self>| Self {
            queue: Mutex::default(),
            reader: AtomicWaker::new(),
            emptied: Notify::new(),
            closing: Notify::new(),
            holder: client.holder(),
            bytes: AtomicUsize::new(0),
            outbox: Outbox::new(all, room.clone()),
        })
    }

    /// The next command for the client.
    pub(crate) fn poll_next(&self, context: &mut Context<'_>) -> Poll<Option<TelemetryItem>> {
        self.reader.register(context.waker());
        let mut queue = lock(&self.queue);
        if queue.has_ended || !queue.commands.is_empty() {
            return Poll::Ready(queue.commands.pop_front().map(|said| *said));
        }
        queue.commands.shrink_to_fit();
        drop(queue);
        self.clear();
        Poll::Pending
    }

    fn end(&self) {
        lock(&self.queue).has_ended = true;
        self.reader.wake();
    }

    /// Ends the stream and drops its commands. A client that lives opens a new stream.
    pub(crate) fn close(&self) {
        self.end();
        lock(&self.queue).commands = VecDeque::new();
        self.clear();
        self.closing.notify_one();
    }

    /// Returns after [`close`](Self::close). Only one task may wait for this.
    pub(crate) async fn closed(&self) {
        self.closing.notified().await;
    }

    /// Waits until at least half of the places for commands are free.
    pub(crate) async fn has_capacity(&self) {
        while lock(&self.queue).commands.len() > QUEUED_COMMANDS_MAX / 2 {
            self.emptied.notified().await;
        }
    }

    /// Adds a command for `client`. The caller holds no lock of a client, because others may have to give
    /// way.
    pub(crate) fn push(&self, client: &Client, said: TelemetryItem) -> Result<(), PeerError> {
        lock(&self.queue).check_capacity()?;
        if let Ok(command) = &said {
            self.count(client, command)?;
        }
        let mut queue = lock(&self.queue);
        queue.check_capacity()?;
        queue.commands.push_back(Box::new(said));
        drop(queue);
        self.reader.wake();
        Ok(())
    }

    fn count(&self, client: &Client, command: &TelemetryCommand) -> Result<(), PeerError> {
        let (len, waiting) = (command.encoded_len(), self.bytes.load(Relaxed));
        if waiting > 0 && waiting + len > COMMAND_BYTES_MAX {
            let limit = COMMAND_BYTES_MAX as u64;
            return Err(PeerError::Full { what: "bytes for one client", limit });
        }
        let gone = self.outbox.add(self.owner(), len as u64, client.runtime.now())?;
        if let Some(first) = gone.first() {
            skua_coverage::warn!(closed = gone.len(), holder = %first.owner(), "clients lose their connections, because they do not read what the server sends them");
            gone.iter().for_each(|client| client.evict());
        }
        self.bytes.fetch_add(len, Relaxed);
        Ok(())
    }

    /// The client has read everything, or its stream has ended.
    fn clear(&self) {
        self.emptied.notify_one();
        if self.bytes.swap(0, Relaxed) > 0 {
            self.outbox.clear();
        }
    }
}

impl CommandQueue {
    fn check_capacity(&self) -> Result<(), PeerError> {
        if self.has_ended {
            return Err(PeerError::Closed);
        }
        if self.commands.len() >= QUEUED_COMMANDS_MAX {
            return Err(PeerError::Full {
                what: "commands for one client",
                limit: QUEUED_COMMANDS_MAX as u64,
            });
        }
        Ok(())
    }
}
