//! The master's sockets, with one task per slave. A slave also listens here, because its master may
//! ask it for lost records at the end of the log (`from_slaves.rs`).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::OptionFuture;
use skua_broker::Role;
use skua_ha::{
    AdmissionPolicy, DuplicateBrokerId, LinkError, LogRange, MasterAction, MasterLink,
    MasterLinkOptions, ReplicaProgress, checksum,
};
use skua_protocol::refusals::ConnectionFault;
use skua_protocol::{Millis, PhysicalOffset};
use skua_remoting::canonical;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{ReplicationState, accepted_keys, reverse_group, write_or_flush};
use crate::parts::NodeParts;
use crate::peer_connections::{PeerConnections, PeerPermit};
use crate::repair_peers::note_copy;
use crate::runtime::{AcceptedConnection, CertifiedStream, Listener, Task};

/// The time limit of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes that are written at a time.
const WRITE_BYTES_MAX: usize = 256 << 10;

pub(super) async fn listen(shared: Arc<ReplicationState>, listener: Box<dyn Listener>) {
    let NodeParts { runtime, broker, replicas, java_slaves, .. } = &*shared.parts;
    // All connections end with this task.
    let mut links = Vec::new();
    let permits = Arc::<PeerConnections>::default();
    let mut serves = AllowedPeer::Slaves;
    loop {
        links.retain_mut(Task::is_running);
        let changed = broker.role_changed();
        let role = broker.role();
        let to = match role {
            Role::Master => Some(AllowedPeer::Slaves),
            Role::Slave(_) => Some(AllowedPeer::Master),
            // A master that hands its role over serves its slaves until the end.
            Role::Neither(_) => None,
        };
        if let Some(to) = to.filter(|to| *to != serves) {
            serves = to;
            links.clear();
        }
        let accepted = tokio::select! {
            biased;
            () = changed => continue,
            accepted = listener.accept() => accepted,
        };
        if accepted.is_ok() {
            shared.connected.notify_one();
        }
        match accepted {
            Ok(_) if to.is_none() => {}
            Ok(accepted) => {
                let addr = canonical(accepted.remote);
                let is_known = replicas.trusted(addr.ip()) > 0
                    || java_slaves.contain(addr.ip(), runtime.now());
                let Some(permit) = permits.enter(addr.ip(), is_known) else {
                    skua_coverage::warn!(%addr, "a replication connection was refused, because slaves have all places");
                    continue;
                };
                let shared = shared.clone();
                links.push(runtime.spawn(async move {
                    permit.serve(serve(shared, serves, accepted, &permit)).await;
                }));
            }
            Err(error) => {
                skua_coverage::warn!(%error, "a replication connection was not accepted");
                runtime.sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Who may connect here at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AllowedPeer {
    Slaves,
    /// The master of this slave, which may ask for records that it has lost.
    Master,
}

/// Decides if the slave at `addr` must prove that it has the brokers' account. `local` is the address
/// of this broker that the connection came in at.
async fn admits(
    shared: &ReplicationState,
    addr: SocketAddr,
    local: SocketAddr,
    certified: Option<&str>,
) -> anyhow::Result<AdmissionPolicy> {
    let NodeParts { runtime, broker, auth, java_slaves, .. } = &*shared.parts;
    let is_known = || {
        let from = addr.ip();
        java_slaves.contain(from, runtime.now()) || broker.authorizer().is_white(from)
    };
    if !auth.guarded || is_known() {
        return Ok(AdmissionPolicy::Anyone);
    }
    // Behind port forwarding, slaves connect to the address that name servers give them.
    let named = runtime.network().lookup(&broker.ha_address()).await.into_iter().flatten();
    let further = broker.authorizer().own_addresses().iter().map(|own| own.ip());
    let further = further.map(|ip| SocketAddr::new(ip, local.port()));
    let own: BTreeSet<SocketAddr> = named.chain(further).chain([local]).map(canonical).collect();
    let Some(account) = &auth.account else { return Ok(AdmissionPolicy::Nobody) };
    let keys = own.into_iter().flat_map(|to| accepted_keys(account, to, certified)).collect();
    let nonce = runtime.system().random()?;
    let (words, _) = nonce.as_chunks::<8>();
    Ok(AdmissionPolicy::Authenticated(keys, [0, 1, 2, 3].map(|nth| u64::from_be_bytes(words[nth]))))
}

fn rules(shared: &ReplicationState, to: AllowedPeer, admits: AdmissionPolicy) -> MasterLinkOptions {
    let settings = shared.parts.broker.current_settings();
    let store = &settings.store;
    let flow = store.ha_flow_control_enable.then_some(store.max_ha_transfer_byte_in_second);
    MasterLinkOptions {
        batch: u64::try_from(store.ha_transfer_batch_size).unwrap_or(32 << 10),
        heartbeat_ms: i64::from(store.ha_send_heartbeat_interval),
        housekeeping_ms: i64::from(store.ha_housekeeping_interval),
        bytes_per_second: flow.and_then(|bytes| u64::try_from(bytes).ok()),
        group: match to {
            AllowedPeer::Slaves => shared.group,
            // A slave that takes this broker for the master must not follow it.
            AllowedPeer::Master => reverse_group(shared.group),
        },
        file_size: shared.parts.store.commit_log_file_size(),
        admits,
    }
}

async fn serve(
    shared: Arc<ReplicationState>,
    to: AllowedPeer,
    accepted: AcceptedConnection,
    permit: &PeerPermit,
) {
    let NodeParts { runtime, broker, store, replicas, auth, .. } = &*shared.parts;
    let (addr, local) = (canonical(accepted.remote), accepted.local);
    let record_refusal = |fault, why: &dyn std::fmt::Display| {
        auth.record_refusal(addr.ip(), fault, &format_args!("the port for replication: {why}"));
    };
    let stream = match runtime.timeout(HANDSHAKE_TIMEOUT, accepted.stream).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            skua_coverage::warn!(%addr, %error, "a replication connection was refused");
            record_refusal(ConnectionFault::Tls, &error);
            return;
        }
        Err(_) => {
            skua_coverage::warn!(%addr, "a replication connection was refused because it sent no TLS handshake");
            return;
        }
    };
    let ended = run(&shared, to, stream, (addr, local), permit).await;
    broker.slaves_changed();
    // After a power cut, this slave may not be there to give its records back.
    let flushed = store.flushed(store.appended());
    runtime.detach(async move { drop(flushed.await) });
    if to == AllowedPeer::Master {
        shared.master_asked.notify_waiters();
    }
    let link_error = match ended {
        Ok(link_error) => link_error,
        Err(error) if to == AllowedPeer::Master => {
            tracing::debug!(%addr, %error, "a replication connection to this slave ended");
            return;
        }
        Err(error) => {
            tracing::info!(%addr, %error, "a slave's connection ended");
            return;
        }
    };
    if link_error == LinkError::Unauthenticated {
        record_refusal(ConnectionFault::Account, &link_error);
    }
    if let LinkError::MustAdopt(id) = link_error {
        tracing::info!(%addr, %id, "a broker gets the replica set id");
    } else if to == AllowedPeer::Master {
        skua_coverage::info!(%addr, trouble = %link_error, "the master cannot use the log of this slave");
    } else if link_error.is_divergence() {
        // Logged once, not at each attempt of the slave.
        if replicas.note_diverged(addr.ip(), &link_error.to_string()) {
            skua_coverage::error!(%addr, trouble = %link_error, "a slave was refused because its log differs; it has no valid copy");
        }
    } else {
        skua_coverage::warn!(%addr, trouble = %link_error, "a replication connection was closed");
    }
}

/// Runs until the connection ends or must be closed.
async fn run(
    shared: &Arc<ReplicationState>,
    to: AllowedPeer,
    (stream, certified): CertifiedStream,
    (addr, local): (SocketAddr, SocketAddr),
    permit: &PeerPermit,
) -> std::io::Result<LinkError> {
    let NodeParts { runtime, broker, store, settings, replicas, slaves, .. } = &*shared.parts;
    // After a start nothing counts as flushed yet. Without this wait the other broker would seem to
    // have the longer log.
    let end = store.appended();
    store.flushed(end).await.map_err(std::io::Error::other)?;
    let trusted = replicas.trusted(addr.ip());
    let replica = (to == AllowedPeer::Slaves).then(|| replicas.connected(addr));
    let mut holder = None;
    let is_white = || broker.authorizer().is_white(addr.ip());
    let was_white = is_white();
    let admits =
        admits(shared, addr, local, certified.as_deref()).await.map_err(std::io::Error::other)?;
    let mut link = MasterLink::new(rules(shared, to, admits), trusted, runtime.monotonic())
        .in_replica_set(shared.replica_set.id());
    let epoch_log = shared.epoch_log.as_ref().filter(|_| to == AllowedPeer::Slaves);
    let reports = epoch_log.map(|log| log.reports()).transpose()?;
    if let Some(log) = epoch_log {
        link = link.with_epochs(log.epochs());
    }
    let (mut reader, mut writer) = tokio::io::split(stream);
    let (mut input, mut pending) = (vec![0; 16 << 10], BytesMut::new());
    let mut unflushed = false;
    let mut rate = ByteRate::default();
    let mut was_told = false;
    loop {
        let grown = shared.grown.notify.notified();
        tokio::pin!(grown);
        grown.as_mut().enable();
        let _asleep = SleepGuard::new(shared);
        if was_white && !is_white() {
            return Err(std::io::Error::other("its address is no longer in the white list"));
        }
        if to == AllowedPeer::Master && link.requested().is_some() && link.broker_id().is_none() {
            // This is a slave of RocketMQ that takes this broker for the master.
            return Err(std::io::ErrorKind::ConnectionRefused.into());
        }
        let advanced = OptionFuture::from(epoch_log.map(|log| log.advanced.notified()));
        if let Some(reports) = &reports {
            reports.exchange(&mut link)?;
        }
        let mut wait = None;
        while wait.is_none() && pending.len() < WRITE_BYTES_MAX {
            let now = runtime.monotonic();
            link.accept();
            match link.act(span(shared), now) {
                MasterAction::Write(bytes) => pending.extend_from_slice(&bytes),
                MasterAction::Transfer { header, offset, len } => {
                    if replica.is_some() && epoch_log.is_none() && holder.is_none() {
                        let settings = settings.clone();
                        let noted = runtime.spawn_blocking(move |it| note_copy(it, &settings));
                        noted.await?.map_err(std::io::Error::other)?;
                        holder = Some(runtime.spawn(slaves.clone().keep_had_slaves()));
                    }
                    let bytes = log_bytes(shared, offset, len).await?;
                    pending.extend_from_slice(&header);
                    pending.extend_from_slice(&bytes);
                    rate.add(len as u64, now);
                }
                MasterAction::Tail { from, to } => {
                    let len = (to - from) as usize;
                    link.tail(log_bytes(shared, from, len).await.ok().map(|tail| checksum(&tail)));
                }
                MasterAction::Wait(until) => wait = Some(until),
                MasterAction::Close(link_error, farewell) => {
                    if let Some(farewell) = farewell {
                        writer.write_all(&farewell).await?;
                        writer.flush().await?;
                    }
                    return Ok(link_error);
                }
            }
        }
        let now = runtime.monotonic();
        let progress = ReplicaProgress {
            acked: link.acked().filter(|_| link.counts_as_copy()),
            reported: link.reported(),
            sent: link.sent(),
            requested: link.requested(),
            broker_id: link.broker_id(),
            lag_ms: link.lag_ms(now),
            bytes_per_second: rate.last(now),
        };
        let twins = replica.as_ref().and_then(|replica| replica.update(progress));
        broker.slaves_changed();
        if let Some(DuplicateBrokerId { broker_id, one, other }) = twins {
            skua_coverage::error!(
                broker_id,
                %one,
                %other,
                "two slaves have the same broker id and count as one slave; change the id of one of them"
            );
        }
        if link.requested().is_some() && !was_told {
            was_told = true;
            permit.prove();
            // An empty slave may begin after the newest snapshot of the tables.
            if let Some(start) = link.requested().filter(|_| link.reported() == Some(0))
                && link.broker_id().is_some()
            {
                broker.slave_begins_at(PhysicalOffset(start));
            }
            tracing::info!(%addr, from = link.sent(), broker_id = link.broker_id(), "a slave follows");
        }
        let until = wait.unwrap_or_else(|| now.plus(1000));
        let writes = !pending.is_empty();
        tokio::select! {
            biased;
            // Reports come first, because a write is always ready while a fast slave catches up.
            read = reader.read(&mut input) => match read? {
                0 => return Err(std::io::ErrorKind::ConnectionReset.into()),
                len => link.received(&input[..len], span(shared), runtime.monotonic()),
            },
            written = write_or_flush(&mut writer, &mut pending), if writes || unflushed => {
                written?;
                unflushed = writes;
            }
            Some(()) = advanced => {}
            () = &mut grown, if wait.is_some() => {}
            () = runtime.sleep(runtime.until(until)), if wait.is_some() => {}
        }
    }
}

/// While this value exists, appends wake the task.
struct SleepGuard<'a>(&'a ReplicationState);

impl<'a> SleepGuard<'a> {
    fn new(shared: &'a ReplicationState) -> Self {
        shared.grown.asleep.fetch_add(1, Ordering::SeqCst);
        Self(shared)
    }
}

impl Drop for SleepGuard<'_> {
    fn drop(&mut self) {
        self.0.grown.asleep.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The part of the log that slaves may have. With `SYNC_FLUSH` that is only what is on the disk.
fn span(shared: &ReplicationState) -> LogRange {
    let store = &shared.parts.store;
    LogRange { min: store.min_physical_offset().0, end: store.copyable().0 }
}

async fn log_bytes(shared: &ReplicationState, offset: u64, len: usize) -> std::io::Result<Bytes> {
    let (store, offset) = (&shared.parts.store, PhysicalOffset(offset));
    if let Some(bytes) = store.log_bytes_now(offset, len).map_err(std::io::Error::other)? {
        return Ok(bytes);
    }
    let store = store.clone();
    let read = shared.parts.runtime.spawn_blocking(move |_| store.log_bytes(offset, len));
    read.await?.map_err(std::io::Error::other)
}

/// Counts bytes per second.
#[derive(Default)]
pub(super) struct ByteRate {
    second: i64,
    bytes: u64,
    before: u64,
}

impl ByteRate {
    pub(crate) fn add(&mut self, bytes: u64, now: Millis) {
        self.turn(now);
        self.bytes += bytes;
    }

    pub(crate) fn last(&mut self, now: Millis) -> u64 {
        self.turn(now);
        self.before
    }

    fn turn(&mut self, now: Millis) {
        let second = now.0 / 1000;
        if second != self.second {
            self.before = if second == self.second + 1 { self.bytes } else { 0 };
            (self.second, self.bytes) = (second, 0);
        }
    }
}
