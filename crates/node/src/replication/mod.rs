//! The sockets and tasks of replication. A master sends its log to its slaves. A slave follows its
//! master. The tasks follow the broker's role when it changes.

mod epoch_log;
mod epoch_truncation;
pub(super) mod from_slaves;
pub(super) mod java;
mod link;
mod master;
pub(super) mod pair_epoch;
pub(super) mod peer_log;
mod slave;
pub(super) mod tables;
mod truncation;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Context;
use bytes::BytesMut;
use skua_acl::Credentials;
use skua_broker::{Role, SlaveLinkStatus};
use skua_ha::{ReplicationKey, wire};
use skua_remoting::canonical;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, watch};

use crate::parts::NodeParts;
use crate::replica_set::ReplicaSet;
use crate::runtime::Task;
use crate::start_plan::EpochClaim;
pub(crate) use epoch_log::EpochLog;
use from_slaves::MissingLog;

/// News about the master from the link to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MasterLinkStatus {
    /// Counts the connections.
    pub connection: u64,
    /// The master is a RocketMQ broker, so its log does not have the tables.
    pub is_java: bool,
    /// True if this broker follows the master's log. Otherwise the master's tables do not fit this
    /// log. An empty master would remove all topics here, for example.
    pub follows: bool,
}

/// The state that all replication tasks share.
struct ReplicationState {
    parts: Arc<NodeParts>,
    group: u64,
    replica_set: Arc<ReplicaSet>,
    grown: AppendNotifier,
    /// Notified when the store must be replaced or truncated, which only a start can do. Also
    /// notified when this master was replaced.
    restart: Notify,
    /// Notified when the master of this slave has asked for the end of the slave's log. A master
    /// does that when it starts.
    master_asked: Notify,
    /// Notified at each connection to the replication port.
    connected: Notify,
    /// `None` outside of controller mode.
    epoch_log: Option<Arc<EpochLog>>,
}

/// The key by which a slave proves to the master at `to` that it has the brokers' account. `None` if
/// this broker has no account. A server at another address cannot use the proof at the master.
fn entry_key(shared: &ReplicationState, to: SocketAddr) -> Option<ReplicationKey> {
    let account = shared.parts.auth.account.as_ref()?;
    Some(ReplicationKey(account.prove("replication", &[canonical(to).to_string().as_bytes()])))
}

/// The right keys of a slave that connects to `to` with a certificate for `certified`.
fn accepted_keys(
    account: &Credentials,
    to: SocketAddr,
    certified: Option<&str>,
) -> Vec<ReplicationKey> {
    let proofs = account.accepted_proofs(certified, "replication", &[to.to_string().as_bytes()]);
    proofs.into_iter().map(ReplicationKey).collect()
}

/// The group number that a slave and its master use when the master fetches lost records from the
/// slave. It differs from the group's own number, so that no other broker follows the slave by
/// mistake.
fn reverse_group(group: u64) -> u64 {
    !group
}

/// Wakes tasks when the log has grown. An append costs only one load while no task sleeps.
#[derive(Default)]
struct AppendNotifier {
    asleep: AtomicUsize,
    notify: Notify,
}

impl AppendNotifier {
    fn tell(&self) {
        if self.asleep.load(Ordering::SeqCst) > 0 {
            self.notify.notify_waiters();
        }
    }
}

/// The replication tasks of a broker. They end when this is dropped.
pub(crate) struct Replication {
    _tasks: Vec<Task>,
    shared: Arc<ReplicationState>,
}

impl Replication {
    /// Starts a listener, which serves slaves while the broker is a master, and a link to the
    /// master for the time when the broker is a slave. A master whose log `lacks` nothing serves at
    /// once.
    pub(crate) fn start(
        parts: &Arc<NodeParts>,
        replica_set: &Arc<ReplicaSet>,
        epoch_log: Option<Arc<EpochLog>>,
        lacks: Option<(MissingLog, EpochClaim)>,
    ) -> anyhow::Result<Self> {
        let NodeParts { runtime, store, settings, serves, .. } = &**parts;
        let names = &settings.broker;
        let shared = Arc::new(ReplicationState {
            parts: parts.clone(),
            group: wire::group_number(&names.broker_cluster_name, &names.broker_name),
            replica_set: replica_set.clone(),
            grown: AppendNotifier::default(),
            restart: Notify::new(),
            master_asked: Notify::new(),
            connected: Notify::new(),
            epoch_log,
        });
        let (host, port) = (&settings.server.bind_address, settings.store.ha_listen_port);
        let listener = runtime.network().listen(host, port).context("haListenPort")?;
        let told = Arc::downgrade(&shared);
        store.on_round(Box::new(move || {
            if let Some(shared) = told.upgrade() {
                if let Some(log) = &shared.epoch_log {
                    log.grew();
                }
                shared.grown.tell();
            }
        }));
        let mut tasks = vec![
            runtime.spawn(master::listen(shared.clone(), listener)),
            runtime.spawn(follow_while_slave(shared.clone())),
        ];
        if shared.epoch_log.is_none() {
            tasks.push(runtime.spawn(pair_epoch::watch(shared.clone())));
        }
        match lacks {
            Some((lacks, claim)) => {
                tasks.push(runtime.spawn(from_slaves::run(shared.clone(), lacks, claim)));
            }
            None if shared.epoch_log.is_some() => {}
            None => drop(serves.send_replace(true)),
        }
        Ok(Self { _tasks: tasks, shared })
    }

    pub(crate) async fn wants_restart(&self) {
        self.shared.restart.notified().await;
    }
}

async fn follow_while_slave(shared: Arc<ReplicationState>) {
    let (broker, follows) = (&shared.parts.broker, &shared.parts.role.is_following);
    loop {
        broker.wait_for(|it| matches!(it.role, Role::Slave(_))).await;
        // The role is read again afterwards, so a promotion sees this or ends the link unused.
        follows.send_replace(true);
        let news = Arc::new(watch::Sender::new(MasterLinkStatus::default()));
        let follow = slave::follow(shared.clone(), news.clone());
        let copy = tables::sync_metadata(shared.clone(), news.subscribe());
        tokio::select! {
            biased;
            _ = broker.wait_for(|it| !matches!(it.role, Role::Slave(_))) => {}
            _ = async { tokio::join!(follow, copy) } => return,
        }
        broker.set_slave_view(SlaveLinkStatus::default());
        follows.send_replace(false);
    }
}

/// Writes the pending bytes. If there are none, flushes the stream, because TLS keeps bytes until
/// then.
async fn write_or_flush(
    writer: &mut (impl AsyncWrite + Unpin),
    pending: &mut BytesMut,
) -> std::io::Result<()> {
    if pending.is_empty() {
        writer.flush().await
    } else {
        writer.write_buf(pending).await.map(drop)
    }
}
