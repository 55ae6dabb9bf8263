//! The connections between the members: a listener, and one outgoing connection to each member,
//! which is restored when it ends.
//!
//! ```text
//! first, once, after the check in `auth.rs`:
//!               | 8 "SKUAPEER" | 8 member | 2 length | address for clients |
//!               | 2 length | address for members |
//! then frames:  of the group (`skua_raft::frame_len`)
//! ```
//! Frames go in one direction only. A frame that cannot be sent now is dropped, because the group
//! repeats it. `keepalive.rs` adds pings, and acknowledgements in the other direction.
//!
//! A member is known by its id and by the group's origin, so its address may change. The
//! configuration and the group's log can then have different addresses for it ([`choose_address`]).
//!
//! A broker that is not a known member may still be one: a member that was away, or is new, learns
//! the members from the log, which it gets from a member that it does not know yet. Such a broker
//! is answered at the address that it names, while it stays connected.
//!
//! DNS can keep the old address of a member that has moved. So a member that has shown the group's
//! origin is also called at the host from which it has connected.
//!
//! Another installation can have the same names. So nothing that a connection says is used before
//! the group has accepted a frame of it ([`PeerNetwork::note_sender`]).

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use skua_protocol::sync::lock;
use skua_raft::{
    FRAME_HEADER_LEN, OutgoingFrame, PeerId, RaftNodeStatus, RaftOptions, SenderKind, frame_len,
};
use skua_remoting::canonical;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufReader};

use super::auth::{self, HandshakeAcceptor};
use super::keepalive::{ACK_TIMEOUT, AckReader, PING_MAGIC};
use super::member::RaftHandle;
use super::peer_queue::{PeerQueue, send_all};
use crate::peer_auth::PeerAuth;
use crate::peer_connections::{PeerConnections, PeerPermit};
use crate::runtime::{AcceptedConnection, Listener, Runtime, Task};
use skua_protocol::refusals::ConnectionFault;

const MAGIC: &[u8; 8] = b"SKUAPEER";
const ADDRESS_LEN_MAX: usize = 255;
/// The most bytes of a frame. The entries of one message have 1 MiB, or a single longer record.
const FRAME_LEN_MAX: usize = 64 << 20;
/// The usual size of a connection's buffer.
const READ_BUFFER_LEN: usize = 256 << 10;
/// A buffer asks for at most this much room at a time, because a peer may not send what it announces.
const READ_AHEAD_LEN_MAX: usize = 1 << 20;
/// The most brokers that may be connected here.
const INBOUND_PEERS_MAX: usize = 32;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// An event on a peer's connection.
pub(crate) enum PeerEvent {
    Frame(IncomingFrame),
    /// The peer's connection has ended, and there is no newer one.
    Disconnected(PeerId),
}

/// A received frame.
pub(crate) struct IncomingFrame {
    pub connection: Arc<InboundConnection>,
    pub frame: Bytes,
    budget: Arc<AtomicUsize>,
}

impl Drop for IncomingFrame {
    fn drop(&mut self) {
        self.budget.fetch_sub(self.frame.len(), Ordering::Relaxed);
    }
}

struct OutboundConnection {
    address: String,
    queue: Arc<PeerQueue>,
    _task: Task,
}

/// A connection from another broker, and what that broker has said about itself.
pub(crate) struct InboundConnection {
    pub from: PeerId,
    host: IpAddr,
    address: String,
    client_address: String,
    has_ended: AtomicBool,
    /// The group has refused a frame of it.
    is_foreign_peer: AtomicBool,
    /// It has shown the group's origin.
    is_member: AtomicBool,
}

pub(crate) struct PeerNetwork {
    id: PeerId,
    client_address: String,
    /// The addresses in this member's configuration, including its own.
    configured: BTreeMap<PeerId, String>,
    auth: PeerAuth,
    runtime: Runtime,
    peers: Mutex<BTreeMap<PeerId, OutboundConnection>>,
    /// The member's last status, with the addresses that are used.
    status: Mutex<RaftNodeStatus>,
    /// The brokers that are connected here. They may be unknown as members.
    guests: Mutex<BTreeMap<PeerId, Arc<InboundConnection>>>,
    /// The addresses for clients that leaders have named.
    clients: Mutex<BTreeMap<PeerId, String>>,
    held: Arc<AtomicUsize>,
    permits: Arc<PeerConnections>,
    /// The hash of the group's name.
    group: u64,
}

impl PeerNetwork {
    pub(crate) fn new(
        runtime: &Runtime,
        options: &RaftOptions,
        client_address: String,
        auth: &PeerAuth,
    ) -> Arc<Self> {
        Arc::new(Self {
            id: options.id,
            client_address,
            configured: options.peers.iter().map(|peer| (peer.id, peer.address.clone())).collect(),
            auth: auth.clone(),
            runtime: runtime.clone(),
            peers: Mutex::default(),
            status: Mutex::default(),
            guests: Mutex::default(),
            clients: Mutex::default(),
            held: Arc::default(),
            permits: Arc::default(),
            group: options.group_hash(),
        })
    }

    pub(crate) fn client_address(&self, of: PeerId) -> Option<String> {
        lock(&self.clients).get(&of).cloned()
    }

    pub(crate) fn origin(&self) -> String {
        super::control::origin_text(lock(&self.status).origin)
    }

    pub(crate) fn status(&self) -> RaftNodeStatus {
        lock(&self.status).clone()
    }

    fn own_address(&self) -> &str {
        self.configured.get(&self.id).map_or("", String::as_str)
    }

    /// Connects to the members in `status`, and keeps it with the addresses that are used.
    /// Connections to other brokers end, unless those brokers are connected here.
    pub(crate) fn publish(self: &Arc<Self>, mut status: RaftNodeStatus) {
        let guests = lock(&self.guests);
        for peer in &mut status.peers {
            let configured = self.configured.get(&peer.id).map(String::as_str);
            let announced = guests.get(&peer.id).map(|guest| guest.address.as_str());
            peer.address = choose_address(&peer.address, configured, announced).to_owned();
        }
        drop(guests);
        *lock(&self.status) = status;
        self.connect_all();
    }

    fn connect_all(self: &Arc<Self>) {
        let mut wanted: BTreeMap<_, _> =
            lock(&self.status).peers.iter().map(|peer| (peer.id, peer.address.clone())).collect();
        for (id, guest) in &*lock(&self.guests) {
            wanted.entry(*id).or_insert_with(|| guest.address.clone());
        }
        // An old list may name another member at the address that this member has now.
        wanted.retain(|id, address| *id != self.id && address != self.own_address());
        let mut known = lock(&self.peers);
        known.retain(|id, peer| wanted.get(id) == Some(&peer.address));
        for (id, address) in wanted {
            known.entry(id).or_insert_with(|| {
                let queue = Arc::<PeerQueue>::default();
                let (greeting, auth) = (self.greeting(), self.auth.clone());
                let to = self.listening(id);
                let sending = send_all(
                    self.runtime.clone(),
                    to,
                    address.clone(),
                    auth,
                    greeting,
                    queue.clone(),
                );
                OutboundConnection { address, queue, _task: self.runtime.spawn(sending) }
            });
        }
    }

    fn listening(&self, id: PeerId) -> HandshakeAcceptor {
        HandshakeAcceptor { group: self.group, id }
    }

    fn greeting(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend(self.id.0.to_be_bytes());
        for address in [&*self.client_address, self.own_address()] {
            let address = &address.as_bytes()[..address.len().min(ADDRESS_LEN_MAX)];
            bytes.extend((address.len() as u16).to_be_bytes());
            bytes.extend(address);
        }
        bytes
    }

    /// Sends a frame, or drops it if it cannot be sent now.
    pub(crate) fn send(&self, to: PeerId, frame: OutgoingFrame) {
        if let Some(peer) = lock(&self.peers).get(&to) {
            peer.queue.send(frame);
        }
    }

    /// Accepts connections until the task ends. `member` gets the events.
    pub(crate) async fn listen(self: Arc<Self>, listener: Box<dyn Listener>, member: RaftHandle) {
        let runtime = &self.runtime;
        let mut connections = Vec::new();
        loop {
            connections.retain_mut(Task::is_running);
            match listener.accept().await {
                Ok(accepted) => {
                    let serving = self.clone().serve(accepted, member.clone());
                    connections.extend(serving.map(|serving| self.runtime.spawn(serving)));
                }
                Err(error) => {
                    skua_coverage::warn!(%error, "a member's connection was not accepted");
                    runtime.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn enter(&self, addr: SocketAddr) -> Option<PeerPermit> {
        let addr = canonical(addr);
        let permit = self.permits.enter(addr.ip(), self.is_member_at(addr.ip()));
        if permit.is_none() {
            skua_coverage::warn!(%addr, "a connection was refused, because members have all places");
        }
        permit
    }

    /// The task of a new connection; `None` if the connection is refused.
    pub(crate) fn serve(
        self: Arc<Self>,
        AcceptedConnection { remote, stream, .. }: AcceptedConnection,
        member: RaftHandle,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let (permit, addr) = (self.enter(remote)?, canonical(remote));
        Some(async move {
            let received = async {
                let opened = self.runtime.timeout(HANDSHAKE_TIMEOUT, stream).await?;
                let (stream, certified) = opened.inspect_err(|error| {
                    self.record_refusal(addr.ip(), ConnectionFault::Tls, error);
                })?;
                self.receive_all(stream, (addr.ip(), certified.as_deref()), &member, &permit).await
            };
            let received = async { received.await.unwrap_or_else(|error| log_end(addr, &error)) };
            permit.serve(received).await;
        })
    }

    fn record_refusal(&self, from: IpAddr, fault: ConnectionFault, error: &io::Error) {
        if is_refusal(error) {
            self.auth.record_refusal(from, fault, &format_args!("the port for members: {error}"));
        }
    }

    /// Whether a member's address names this one. Names of hosts are not looked up.
    fn is_member_at(&self, ip: IpAddr) -> bool {
        let members = &lock(&self.status).peers;
        let mut addresses = members.iter().filter_map(|peer| peer.address.parse().ok());
        addresses.any(|addr| canonical(addr).ip() == ip)
    }

    /// Returns true if a broker whose frames the group accepts is connected from this host.
    pub(crate) fn has_guest_at(&self, host: IpAddr) -> bool {
        lock(&self.guests).values().any(|guest| guest.host == host.to_canonical())
    }

    /// Uses what a connection has said, as far as the group trusts the sender of its last frame.
    pub(crate) fn note_sender(
        self: &Arc<Self>,
        connection: &Arc<InboundConnection>,
        sender: SenderKind,
    ) {
        let from = connection.from;
        if sender == SenderKind::Leader {
            let mut clients = lock(&self.clients);
            if clients.get(&from) != Some(&connection.client_address) {
                clients.insert(from, connection.client_address.clone());
            }
        }
        let mut guests = lock(&self.guests);
        let is_new = match guests.get(&from) {
            Some(guest) => !Arc::ptr_eq(guest, connection),
            None => guests.len() < INBOUND_PEERS_MAX,
        };
        let has_ended = connection.has_ended.load(Ordering::SeqCst);
        let enters = is_new && !has_ended && sender != SenderKind::ForeignPeer;
        if enters {
            guests.insert(from, connection.clone());
        }
        drop(guests);
        if enters {
            self.connect_all();
        }
        match sender {
            SenderKind::ForeignPeer => connection.is_foreign_peer.store(true, Ordering::Relaxed),
            SenderKind::Peer => {}
            SenderKind::Member | SenderKind::Leader => {
                if !connection.is_member.swap(true, Ordering::Relaxed)
                    && let Some(peer) = lock(&self.peers).get(&from)
                {
                    peer.queue.seen_at.send_replace(Some(connection.host));
                }
            }
        }
    }

    async fn receive_all(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        (host, certified): (IpAddr, Option<&str>),
        member: &RaftHandle,
        permit: &PeerPermit,
    ) -> io::Result<()> {
        let runtime = &self.runtime;
        let mut stream = BufReader::new(stream);
        let magic = runtime
            .timeout(
                HANDSHAKE_TIMEOUT,
                auth::first_word(
                    &mut stream,
                    self.listening(self.id),
                    (&self.auth, certified),
                    runtime.system().random()?,
                ),
            )
            .await?
            .inspect_err(|error| self.record_refusal(host, ConnectionFault::Account, error))?;
        if self.auth.guarded && self.auth.account.is_some() {
            // It has proved the brokers' account.
            permit.prove();
        }
        if magic != *MAGIC {
            return Err(io::Error::other("the other side is not a member of a Skua group"));
        }
        let connection =
            Arc::new(runtime.timeout(HANDSHAKE_TIMEOUT, self.greeted(&mut stream, host)).await??);
        permit.prove();
        let (stream, silence) = AckReader::new(runtime, stream);
        let stream = FrameReader { stream, buffer: BytesMut::new() };
        let received = tokio::select! {
            biased;
            received = self.receive(stream, &connection, member) => received,
            () = silence.join() => Err(io::ErrorKind::TimedOut.into()),
        };
        connection.has_ended.store(true, Ordering::SeqCst);
        let has_left = {
            let mut guests = lock(&self.guests);
            let before = guests.len();
            guests.retain(|_, guest| !Arc::ptr_eq(guest, &connection));
            guests.len() < before
        };
        if has_left {
            member.hear(PeerEvent::Disconnected(connection.from));
            self.connect_all();
        }
        received
    }

    async fn receive(
        &self,
        mut stream: FrameReader<impl AsyncRead + Unpin>,
        connection: &Arc<InboundConnection>,
        member: &RaftHandle,
    ) -> io::Result<()> {
        let runtime = &self.runtime;
        loop {
            let is_ping = stream.peek(PING_MAGIC.len()).await? == PING_MAGIC;
            if connection.is_foreign_peer.load(Ordering::Relaxed) {
                // Without acknowledgements, the sender gives up and looks its peer's name up again.
                runtime.sleep(ACK_TIMEOUT).await;
                return Ok(());
            }
            if is_ping {
                stream.buffer.advance(PING_MAGIC.len());
                continue;
            }
            let len = frame_len(stream.peek(FRAME_HEADER_LEN).await?).map_err(io::Error::other)?;
            if len > FRAME_LEN_MAX {
                return Err(io::Error::other(format!(
                    "a frame has {len} bytes, which is too long"
                )));
            }
            let frame = stream.take(len).await?;
            let Some(frame) = admit(frame, &self.held, runtime.system().memory().raft_received())
            else {
                // The group cannot keep up. The frame is dropped as if it were lost on the way.
                continue;
            };
            let (connection, budget) = (connection.clone(), self.held.clone());
            member.hear(PeerEvent::Frame(IncomingFrame { connection, frame, budget }));
            if member.is_dispatch_due() {
                // Tasks that wait for an answer run first.
                runtime.yield_now().await;
                member.dispatch();
            }
        }
    }

    async fn greeted(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        host: IpAddr,
    ) -> io::Result<InboundConnection> {
        let from = PeerId(stream.read_u64().await?);
        let client_address = read_address(stream).await?;
        let address = read_address(stream).await?;
        if from == self.id || from.0 == 0 {
            return Err(io::Error::other(format!("member {from} cannot connect to itself")));
        }
        let guests = lock(&self.guests);
        if guests.len() >= INBOUND_PEERS_MAX && !guests.contains_key(&from) {
            return Err(io::Error::other("too many brokers are connected"));
        }
        let [has_ended, is_foreign_peer, is_member] = Default::default();
        Ok(InboundConnection {
            from,
            host,
            address,
            client_address,
            has_ended,
            is_foreign_peer,
            is_member,
        })
    }
}

/// Counts a received frame in `held`. Returns `None` if the waiting frames would have more than `held_max`
/// bytes. A frame that must wait after others is copied, because it would keep a whole buffer alive.
fn admit(frame: Bytes, held: &AtomicUsize, held_max: usize) -> Option<Bytes> {
    let before = held.fetch_add(frame.len(), Ordering::Relaxed);
    if before == 0 {
        return Some(frame);
    }
    if before + frame.len() > held_max {
        held.fetch_sub(frame.len(), Ordering::Relaxed);
        return None;
    }
    Some(Bytes::copy_from_slice(&frame))
}

/// Reads from a connection into a buffer that the frames share, so that they need no copy.
struct FrameReader<S> {
    stream: S,
    buffer: BytesMut,
}

impl<S: AsyncRead + Unpin> FrameReader<S> {
    /// Returns the next `len` bytes, and leaves them in the buffer.
    async fn peek(&mut self, len: usize) -> io::Result<&[u8]> {
        while self.buffer.len() < len {
            let missing = (len - self.buffer.len()).min(READ_AHEAD_LEN_MAX);
            let wanted = missing.max(READ_BUFFER_LEN.saturating_sub(self.buffer.len()));
            // Waiting frames keep their buffer. Its rest is used up first, or each would keep a whole one.
            if !self.buffer.try_reclaim(wanted) && self.buffer.spare_capacity_mut().len() < missing
            {
                self.buffer.reserve(wanted);
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(&self.buffer[..len])
    }

    async fn take(&mut self, len: usize) -> io::Result<Bytes> {
        self.peek(len).await?;
        let frame = self.buffer.split_to(len).freeze();
        if len > READ_AHEAD_LEN_MAX {
            // The connection must not keep the memory of its longest frame.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Ok(frame)
    }
}

/// The address at which a member is called. `logged` is from the group's log, `configured` from this
/// member's configuration, and `announced` from the other member's connection.
///
/// The configuration wins, because no leader can change the log after all machines have moved. But a
/// member that was removed and added again may say that the log is right. An announced third address
/// is never used, because a stranger with an empty store could name it.
fn choose_address<'a>(
    logged: &'a str,
    configured: Option<&'a str>,
    announced: Option<&str>,
) -> &'a str {
    configured.filter(|_| announced != Some(logged)).unwrap_or(logged)
}

async fn read_address(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let len = usize::from(stream.read_u16().await?);
    if len > ADDRESS_LEN_MAX {
        return Err(io::Error::other(format!("an address has {len} bytes, which is too long")));
    }
    let mut address = vec![0; len];
    stream.read_exact(&mut address).await?;
    String::from_utf8(address).map_err(io::Error::other)
}

/// Logs the end of a connection: as a warning only if the other side breaks the members' protocol.
/// False if the connection has only ended.
fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Other | io::ErrorKind::InvalidData)
}

fn log_end(addr: std::net::SocketAddr, error: &io::Error) {
    if is_refusal(error) {
        skua_coverage::warn!(%addr, %error, "a connection to the peer port was refused");
    } else {
        tracing::debug!(%addr, %error, "a member's connection ended");
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_one_waiting_frame_keeps_its_buffer_alive() {
        let held = AtomicUsize::new(0);
        let admitted = [(); 3].map(|()| {
            let buffer = Bytes::from(vec![1; READ_BUFFER_LEN]);
            admit(buffer.slice(..100), &held, 250).map(|_frame| !buffer.is_unique())
        });
        assert_eq!(admitted, [Some(true), Some(false), None]);
        assert_eq!(held.load(Ordering::Relaxed), 200);
    }

    #[test]
    fn frames_keep_their_bytes_and_share_the_buffer() {
        /// Gives at most 1,000 bytes for each read.
        struct Trickle<'a>(&'a [u8]);
        impl AsyncRead for Trickle<'_> {
            fn poll_read(
                mut self: std::pin::Pin<&mut Self>,
                _: &mut std::task::Context<'_>,
                into: &mut tokio::io::ReadBuf<'_>,
            ) -> std::task::Poll<io::Result<()>> {
                let (now, later) = self.0.split_at(self.0.len().min(into.remaining()).min(1000));
                into.put_slice(now);
                self.0 = later;
                std::task::Poll::Ready(Ok(()))
            }
        }
        let lens = [1000, 1000, 7, READ_BUFFER_LEN, 3 * READ_AHEAD_LEN_MAX, 100];
        let sent = Vec::from_iter((0..lens.iter().sum()).map(|nth: usize| (nth % 251) as u8));
        let mut reader = FrameReader { stream: Trickle(&sent), buffer: BytesMut::new() };
        let mut take = |len| reader.take(len).now_or_never().expect("the stream never waits");
        let frames = lens.map(|len| take(len).expect("a whole frame"));
        assert_eq!(take(1).expect_err("no bytes").kind(), io::ErrorKind::UnexpectedEof);
        assert!(frames.concat() == sent);
        assert_eq!(frames[0].as_ptr_range().end, frames[1].as_ptr());
        assert!(reader.buffer.capacity() <= 2 * READ_BUFFER_LEN);
    }

    #[test]
    fn the_configured_address_wins_unless_the_member_announces_the_logged_one() {
        for announced in [None, Some("file"), Some("third")] {
            assert_eq!(choose_address("log", Some("file"), announced), "file");
            assert_eq!(choose_address("log", None, announced), "log");
        }
        assert_eq!(choose_address("log", Some("file"), Some("log")), "log");
    }
}
