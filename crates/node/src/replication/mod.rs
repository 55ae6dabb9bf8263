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
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::Context;
use bytes::BytesMut;
use skua_broker::{Broker, Role, SlaveLinkStatus};
use skua_config::Settings;
use skua_ha::{Replicas, ReplicationKey, wire};
use skua_remoting::canonical;
use skua_store::Store;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, watch};

use crate::java_slaves::JavaSlaves;
use crate::peer_auth::PeerAuth;
use crate::repair_peers::RepairPeers;
use crate::replica_set::ReplicaSet;
use crate::role::RoleChanger;
use crate::runtime::{Runtime, Task};
use crate::start_plan::EpochClaim;
pub(crate) use epoch_log::EpochLog;
use from_slaves::{MissingLog, SlaveDiscovery};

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
    role: Arc<RoleChanger>,
    broker: Arc<Broker>,
    store: Arc<Store>,
    settings: Arc<Settings>,
    replicas: Arc<Replicas>,
    group: u64,
    replica_set: Arc<ReplicaSet>,
    grown: AppendNotifier,
    auth: PeerAuth,
    runtime: Runtime,
    /// Notified when the store must be replaced or truncated, which only a start can do. Also
    /// notified when this master was replaced.
    restart: Notify,
    slaves: SlaveDiscovery,
    peers: Arc<RepairPeers>,
    /// Notified when the master of this slave has asked for the end of the slave's log. A master
    /// does that when it starts.
    master_asked: Notify,
    /// Notified at each connection to the replication port.
    connected: Notify,
    java_slaves: Arc<JavaSlaves>,
    /// `None` outside of controller mode.
    epoch_log: Option<Arc<EpochLog>>,
    /// This slave was empty, and does not know yet where the queues continue whose messages have all
    /// expired. It reports no progress meanwhile, so that nobody takes it for a copy or makes it master.
    lacks_ended_queues: AtomicBool,
}

/// The key by which a slave proves to the master at `to` that it has the brokers' account. `None` if
/// this broker has no account. A server at another address cannot use the proof at the master.
fn entry_key(shared: &ReplicationState, to: SocketAddr) -> Option<ReplicationKey> {
    let account = shared.auth.account.as_ref()?;
    Some(ReplicationKey(account.prove("replication", &[canonical(to).to_string().as_bytes()])))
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

/// How a master starts. If its log misses nothing, it serves at once.
pub(crate) struct MasterStart {
    pub auth: PeerAuth,
    pub slaves: SlaveDiscovery,
    pub peers: Arc<RepairPeers>,
    pub lacks: Option<(MissingLog, EpochClaim)>,
    /// Set to true when the broker serves in its role.
    pub serves: Arc<watch::Sender<bool>>,
    pub java_slaves: Arc<JavaSlaves>,
    pub epoch_log: Option<Arc<EpochLog>>,
    pub replica_set: Arc<ReplicaSet>,
}

/// The replication tasks of a broker. They end when this is dropped.
pub(crate) struct Replication {
    _tasks: Vec<Task>,
    shared: Arc<ReplicationState>,
}

impl Replication {
    /// Starts a listener, which serves slaves while the broker is a master, and a link to the
    /// master for the time when the broker is a slave.
    pub(crate) fn start(
        runtime: &Runtime,
        role: Arc<RoleChanger>,
        store: Arc<Store>,
        settings: Arc<Settings>,
        replicas: Arc<Replicas>,
        start: MasterStart,
    ) -> anyhow::Result<Self> {
        let names = &settings.broker;
        let group = wire::group_number(&names.broker_cluster_name, &names.broker_name);
        let grown = AppendNotifier::default();
        let shared = Arc::new(ReplicationState {
            broker: role.broker.clone(),
            role,
            store: store.clone(),
            settings,
            replicas,
            group,
            replica_set: start.replica_set,
            grown,
            auth: start.auth,
            runtime: runtime.clone(),
            restart: Notify::new(),
            slaves: start.slaves,
            peers: start.peers,
            master_asked: Notify::new(),
            connected: Notify::new(),
            java_slaves: start.java_slaves,
            epoch_log: start.epoch_log,
            lacks_ended_queues: AtomicBool::new(false),
        });
        let (host, port) =
            (&shared.settings.server.bind_address, shared.settings.store.ha_listen_port);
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
        match start.lacks {
            Some((lacks, claim)) => {
                let completion = from_slaves::run(shared.clone(), lacks, claim, start.serves);
                tasks.push(runtime.spawn(completion));
            }
            None if shared.epoch_log.is_some() => {}
            None => drop(start.serves.send_replace(true)),
        }
        Ok(Self { _tasks: tasks, shared })
    }

    pub(crate) async fn wants_restart(&self) {
        self.shared.restart.notified().await;
    }
}

async fn follow_while_slave(shared: Arc<ReplicationState>) {
    let (broker, follows) = (&shared.broker, &shared.role.is_following);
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
