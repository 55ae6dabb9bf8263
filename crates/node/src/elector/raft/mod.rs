//! Runs a broker or a controller as a member of a Raft group (RocketMQ's DLedger keys). This module
//! has the connections, the threads, and the changes of a broker's role. The rules are in `skua_raft`.

mod auth;
mod combiner;
mod control;
mod diverged;
mod keepalive;
mod member;
mod net;
mod peer_queue;
pub(crate) mod peers;
pub(super) mod replication;
mod roles;
mod same_group;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use skua_config::Settings;
use skua_raft::{RaftNode, RaftOptions, RaftRole};
use skua_store::{StoreControl, StoreOptions};
use tokio::sync::{Notify, watch};

use crate::peer_auth::PeerAuth;
use crate::role::RoleChanger;
use crate::runtime::{AcceptedConnection, Runtime, Task, Thread};
pub use control::RaftAdmin;
pub(crate) use control::describe;
pub use diverged::RestartRequired;
pub(crate) use diverged::replace_if_broken;
use member::{RaftDriver, RaftHandle};
pub(crate) use net::PeerNetwork;
pub(crate) use same_group::leader_check;

/// Sets the options that a member's store needs.
pub(crate) fn prepare_store(
    runtime: &Runtime,
    group: &RaftOptions,
    options: &mut StoreOptions,
) -> anyhow::Result<()> {
    skua_raft::prepare_store(runtime.disk().clone(), group, options).context("the group's files")
}

/// Opens the group's files and connects to the members.
async fn open_member(
    runtime: &Runtime,
    options: RaftOptions,
    store: &StoreControl,
    settings: &Settings,
    net: &Arc<PeerNetwork>,
    may_lack_entries: bool,
) -> anyhow::Result<(RaftDriver, watch::Receiver<RaftRole>)> {
    let tick = Duration::from_millis(options.tick_ms);
    let disk = runtime.disk().clone();
    let opened = store.clone();
    let group =
        runtime.spawn_blocking(move |runtime| RaftNode::open(options, disk, opened, runtime.now()));
    let mut group = group.await?.context("the group's files")?;
    group.set_may_lack_entries(may_lack_entries);
    let roles = watch::Sender::new(RaftRole::Candidate);
    let changes = roles.subscribe();
    let member = RaftDriver::new(runtime, group, store.clone(), net.clone(), roles, tick)?;
    peers::warn_of_members(settings, &member.handle().status());
    store.on_round(member.handle().on_round());
    Ok((member, changes))
}

pub(crate) struct RaftElector {
    runtime: Runtime,
    net: Arc<PeerNetwork>,
    handle: RaftHandle,
    control: Arc<RaftAdmin>,
    restart: Arc<Notify>,
    tasks: Vec<Task>,
    thread: Thread,
}

impl RaftElector {
    /// Starts taking part in the group. The store was opened for the group, and its threads do not
    /// run yet.
    pub(crate) async fn start(
        runtime: &Runtime,
        options: RaftOptions,
        role: &Arc<RoleChanger>,
        store: &StoreControl,
        settings: &Settings,
        net: Arc<PeerNetwork>,
    ) -> anyhow::Result<Self> {
        let preferred = peers::preferred(settings)?;
        let (host, port) = (&settings.server.bind_address, peers::own_port(&options)?);
        let listener = runtime.network().listen(host, port).context("dLegerPeers")?;
        let (id, syncs) = (options.id, options.sync);
        let may_lack_entries = role.last_run.verdict().needs_pause();
        let (member, changes) =
            open_member(runtime, options, store, settings, &net, may_lack_entries).await?;
        // Only now do the group's files have all that follows from the last run.
        let last_run = role.last_run.clone();
        runtime.spawn_blocking(move |_| last_run.record()).await?;
        let handle = member.handle();
        role.broker.forward_to_master();
        let mut tasks = vec![runtime.spawn(net.clone().listen(listener, handle.clone()))];
        tasks.extend(roles::follow_group(runtime, id, role, &net, handle.clone(), changes));
        let mut own = Self::run(runtime, member, net, Some(role), tasks)?;
        let replacing = diverged::replace_store(
            runtime.clone(),
            handle,
            store.shared(),
            settings,
            syncs,
            own.restart.clone(),
        );
        own.tasks.push(runtime.spawn(own.control().move_to_preferred(preferred)));
        own.tasks.push(runtime.spawn(replacing));
        Ok(own)
    }

    /// Starts a controller's part in its group. The controller's port must pass the connections of
    /// members to [`acceptor`](Self::acceptor).
    pub(crate) async fn of_controller(
        runtime: &Runtime,
        options: RaftOptions,
        store: &StoreControl,
        settings: &Settings,
        auth: &PeerAuth,
    ) -> anyhow::Result<Self> {
        let net = PeerNetwork::new(runtime, &options, String::new(), auth);
        let (member, _) = open_member(runtime, options, store, settings, &net, false).await?;
        Self::run(runtime, member, net, None, Vec::new())
    }

    /// Starts the thread and the tasks that every member has.
    fn run(
        runtime: &Runtime,
        member: RaftDriver,
        net: Arc<PeerNetwork>,
        role: Option<&Arc<RoleChanger>>,
        mut tasks: Vec<Task>,
    ) -> anyhow::Result<Self> {
        let handle = member.handle();
        let control = Arc::new(RaftAdmin::new(runtime.clone(), role, handle.clone()));
        tasks.push(runtime.spawn(control.clone().hand_over_if_degraded()));
        tasks.push(runtime.spawn(control.clone().promote_learners()));
        let (runtime, thread) = (runtime.clone(), member.start()?);
        Ok(Self { runtime, net, handle, control, restart: Arc::default(), tasks, thread })
    }

    /// Takes the connections of members that came in at a port of another protocol.
    pub(crate) fn acceptor(&self) -> impl Fn(AcceptedConnection) + Send + Sync + use<> {
        let (runtime, net, member) = (self.runtime.clone(), self.net.clone(), self.handle.clone());
        move |accepted| {
            if let Some(serving) = net.clone().serve(accepted, member.clone()) {
                runtime.detach(serving);
            }
        }
    }

    /// Returns when the process must restart, because the store must be replaced.
    pub(crate) async fn wants_restart(&self) {
        self.restart.notified().await;
    }

    pub(crate) fn control(&self) -> Arc<RaftAdmin> {
        self.control.clone()
    }

    /// Hands the leadership to another member if possible.
    pub(crate) async fn leave(&self) {
        self.control.leave().await;
    }

    /// Stops in order. Must be called before the store is closed.
    pub(crate) async fn stop(self) {
        drop(self.tasks);
        self.handle.stop();
        self.thread.join().await;
    }
}
