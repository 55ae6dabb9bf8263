//! Applies the group's decisions to the broker's role. Followers also copy the leader's tables that
//! are not in the log.

use std::sync::Arc;
use std::time::Duration;

use skua_broker::{Broker, MasterAddresses, SlaveView, Succession};
use skua_raft::{PeerId, Role};
use tokio::sync::watch;

use super::net::PeerNetwork;
use crate::known_master::KnownMaster;
use crate::replication::{MasterNews, tables};
use crate::role::{Promotion, RoleChanger};
use crate::runtime::{Runtime, Task};

/// How often followers are told about changed tables.
const VERSIONS: Duration = Duration::from_millis(100);
/// The pause after a leader's failed attempt to become master.
const AGAIN: Duration = Duration::from_millis(20);

pub fn follow_group(
    runtime: &Runtime,
    id: PeerId,
    role: &Arc<RoleChanger>,
    net: &Arc<PeerNetwork>,
    changes: watch::Receiver<Role>,
) -> Vec<Task> {
    let news = Arc::new(watch::Sender::new(MasterNews::default()));
    let applier = Applier {
        id,
        role: role.clone(),
        runtime: runtime.clone(),
        net: net.clone(),
        news: news.clone(),
    };
    let (copying, addresses) = (role.broker.clone(), KnownMaster::of(role.broker.clone()));
    let copy = tables::copy_while_slave(runtime.clone(), copying, addresses, news.subscribe());
    vec![
        runtime.spawn(applier.run(changes.clone())),
        runtime.spawn(hear(net.clone(), changes, news)),
        runtime.spawn(tell(runtime.clone(), role.broker.clone(), net.clone())),
        runtime.spawn(copy),
    ]
}

struct Applier {
    id: PeerId,
    role: Arc<RoleChanger>,
    runtime: Runtime,
    net: Arc<PeerNetwork>,
    news: Arc<watch::Sender<MasterNews>>,
}

impl Applier {
    async fn run(self, mut changes: watch::Receiver<Role>) {
        let runtime = &self.runtime;
        let mut heard = self.net.news.subscribe();
        let mut leader = None;
        loop {
            let role = *changes.borrow_and_update();
            heard.mark_unchanged();
            let done = self.apply(role).await;
            if let Role::Follower { leader: Some(of) } = role
                && leader != Some(of)
            {
                // All tables are copied from the new leader.
                self.news.send_modify(|news| {
                    let connection = news.connection + 1;
                    *news = MasterNews { connection, versions: None, follows: true };
                });
            }
            leader = match role {
                Role::Follower { leader } => leader,
                _ => None,
            };
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return },
                // The leader may have named its address for clients in the meantime.
                _ = heard.changed(), if !done => {}
                () = runtime.sleep(AGAIN), if !done => {}
            }
        }
    }

    /// Returns false if the change must be tried again.
    async fn apply(&self, elected: Role) -> bool {
        let (role, id) = (&self.role, self.id.0 as i64);
        let (epoch, leader) = match elected {
            Role::Leader { term } => (Some(i64::try_from(term).unwrap_or(i64::MAX)), None),
            Role::Follower { leader } => (None, leader),
            Role::Candidate => (None, None),
        };
        // A later term counts as well, because another member may have led in between.
        if role.led_epoch().is_some_and(|led| Some(led) != epoch) {
            role.demote(id).await;
        }
        let address = leader.and_then(|leader| self.net.client_address(leader));
        let is_known = leader.is_none() || address.is_some();
        let (connected, heard) = (address.is_some(), self.runtime.now());
        role.broker.set_slave_view(SlaveView { connected, heard, ..SlaveView::default() });
        role.set_master(None, MasterAddresses { ha: None, address });
        if let Role::Follower { .. } = elected {
            role.follow(id).await;
        }
        if let Some(epoch) = epoch.filter(|_| role.led_epoch().is_none()) {
            let succession = Succession::MayLackRecords;
            let promotion =
                Promotion { epoch, succession, slaves_come_ms: None, adopts_topics: false };
            if let Err(error) = role.promote(promotion, || Ok(())).await {
                tracing::warn!(%error, "this broker cannot become master yet");
                return false;
            }
        }
        is_known
    }
}

/// Receives the versions of the leader's tables.
async fn hear(
    net: Arc<PeerNetwork>,
    roles: watch::Receiver<Role>,
    news: Arc<watch::Sender<MasterNews>>,
) {
    let mut heard = net.news.subscribe();
    while heard.changed().await.is_ok() {
        let told = *heard.borrow_and_update();
        let Some((from, versions)) = told else { continue };
        if *roles.borrow() == (Role::Follower { leader: Some(from) }) {
            news.send_if_modified(|news| {
                let changes = news.versions != Some(versions);
                news.versions = Some(versions);
                changes
            });
        }
    }
}

async fn tell(runtime: Runtime, broker: Arc<Broker>, net: Arc<PeerNetwork>) {
    let mut told = None;
    let mut resend_at = runtime.instant();
    loop {
        runtime.sleep(VERSIONS).await;
        if !broker.is_master() {
            told = None;
            continue;
        }
        let versions = broker.table_versions();
        if told != Some(versions) || runtime.instant() >= resend_at {
            told = Some(versions);
            resend_at = runtime.instant() + Duration::from_secs(1);
            net.tell_versions(&versions);
        }
    }
}
