//! Runs a broker as a member of a group that elects its master (RocketMQ's DLedger keys). This
//! module has the connections, the threads, and the changes of the broker's role. The rules are in
//! `skua_raft`.

mod combiner;
mod control;
mod diverged;
mod entry;
mod member;
mod net;
mod peer_queue;
pub mod peers;
mod roles;

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use skua_broker::Broker;
use skua_config::Settings;
use skua_raft::{Group, GroupOptions, Role};
use skua_remoting::{BindOptions, Listener};
use skua_store::{RealDisk, Store};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::outside::OutboundCalls;
use crate::clock;
use crate::security::Tls;
pub use control::Control;
pub use diverged::replace_if_broken;
use member::{Handle, Member};
use net::PeerNetwork;

pub struct Raft {
    handle: Handle,
    control: Arc<Control>,
    restart: Arc<Notify>,
    tasks: Vec<JoinHandle<()>>,
    thread: thread::JoinHandle<()>,
}

impl Raft {
    /// Starts taking part in the group. The store was opened for the group, and its threads do not
    /// run yet.
    pub async fn start(
        options: GroupOptions,
        broker: &Arc<Broker>,
        store: &Arc<Store>,
        outbound: &Arc<OutboundCalls>,
        settings: &Settings,
        tls: &Tls,
    ) -> anyhow::Result<Self> {
        let preferred = peers::preferred(settings)?;
        let (host, port) = (&settings.server.bind_address, peers::own_port(&options)?);
        let listener = Listener::bind(host, port, &BindOptions::default())
            .context("dLegerPeers")?
            .into_socket();
        let address = broker.registration().header.broker_addr.to_string();
        let own = options.peers.iter().find(|peer| peer.id == options.id);
        let own = own.context("a member of its own group")?.address.clone();
        let net = PeerNetwork::new(options.id, address, own, tls.clone(), options.group_hash());
        let tick = Duration::from_millis(options.tick_ms);
        let known = options.peers.iter().map(|peer| (peer.id, peer.address.clone())).collect();
        let (id, syncs) = (options.id, options.sync);
        let disk = Arc::new(RealDisk);
        let opened = store.clone();
        let group =
            tokio::task::spawn_blocking(move || Group::open(options, disk, opened, clock::now()));
        let group = group.await?.context("the group's files")?;
        peers::warn_of_members(settings, &group.status());
        net.set_peers(&known);
        let roles = watch::Sender::new(Role::Candidate);
        let changes = roles.subscribe();
        let member = Member::new(group, store.clone(), net.clone(), roles, tick)?;
        let handle = member.handle();
        let grown = handle.clone();
        store.on_round(Box::new(move || grown.grew()));
        broker.forward_to_master();
        let mut tasks = vec![tokio::spawn(net.clone().listen(listener, handle.clone()))];
        tasks.extend(roles::follow_group(id, broker, outbound, &net, changes));
        let control = Arc::new(Control::new(broker, handle.clone(), preferred));
        tasks.push(tokio::spawn(control.clone().move_to_preferred()));
        tasks.push(tokio::spawn(control.clone().hand_over_without_space()));
        let restart = Arc::<Notify>::default();
        let replacing = diverged::replace_store(
            handle.clone(),
            store.clone(),
            settings,
            syncs,
            restart.clone(),
        );
        tasks.push(tokio::spawn(replacing));
        let thread = thread::Builder::new().name("raft".into()).spawn(move || member.run())?;
        Ok(Self { handle, control, restart, tasks, thread })
    }

    /// Returns when the process must restart, because the store must be replaced.
    pub async fn wants_restart(&self) {
        self.restart.notified().await;
    }

    pub fn control(&self) -> Arc<Control> {
        self.control.clone()
    }

    /// Hands the leadership to another member if possible. Then forwards requests that clients
    /// still send here, until they use the new route.
    pub async fn leave(&self) {
        self.control.leave().await;
        self.control.forward_late_requests().await;
    }

    /// Stops in order. Must be called before the store is closed.
    pub fn stop(self) {
        for task in &self.tasks {
            task.abort();
        }
        self.handle.stop();
        if self.thread.join().is_err() {
            tracing::error!("the group's thread had panicked");
        }
    }
}
