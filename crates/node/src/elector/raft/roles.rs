//! Applies the group's decisions to the broker's role.

use std::sync::Arc;
use std::time::Duration;

use skua_broker::{LogCompleteness, MasterAddresses, MasterClient, SlaveLinkStatus};
use skua_raft::{PeerId, RaftRole};
use tokio::sync::watch;

use super::member::RaftHandle;
use super::net::PeerNetwork;
use crate::last_run::Verdict;
use crate::role::{Promotion, RoleChanger};
use crate::runtime::{Runtime, Task};

/// How often a follower sends the commits that it has got to the leader.
const OFFSET_SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a leader's failed attempt to become master.
const RETRY_DELAY: Duration = Duration::from_millis(20);

pub(crate) fn follow_group(
    runtime: &Runtime,
    id: PeerId,
    role: &Arc<RoleChanger>,
    net: &Arc<PeerNetwork>,
    member: RaftHandle,
    changes: watch::Receiver<RaftRole>,
) -> Vec<Task> {
    let applier = RoleApplier {
        id,
        role: role.clone(),
        runtime: runtime.clone(),
        net: net.clone(),
        member: member.clone(),
        last_error: None,
    };
    vec![
        runtime.spawn(applier.run(changes)),
        runtime.spawn(as_follower(runtime.clone(), role.clone(), member)),
    ]
}

struct RoleApplier {
    id: PeerId,
    role: Arc<RoleChanger>,
    runtime: Runtime,
    net: Arc<PeerNetwork>,
    member: RaftHandle,
    /// Why the last promotion has failed, so that the log has each cause once.
    last_error: Option<String>,
}

impl RoleApplier {
    async fn run(mut self, mut changes: watch::Receiver<RaftRole>) {
        let runtime = self.runtime.clone();
        loop {
            let role = *changes.borrow_and_update();
            let done = self.apply(role).await;
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return },
                // The leader may have named its address for clients in the meantime.
                () = runtime.sleep(RETRY_DELAY), if !done => {}
            }
        }
    }

    /// Returns false if the change must be tried again.
    async fn apply(&mut self, elected: RaftRole) -> bool {
        let (role, id) = (&self.role, self.id.0 as i64);
        let (epoch, leader) = match elected {
            RaftRole::Leader { term } => (Some(i64::try_from(term).unwrap_or(i64::MAX)), None),
            RaftRole::Follower { leader } => (None, leader),
            RaftRole::Candidate => (None, None),
        };
        // A later term counts as well, because another member may have led in between.
        if role.led_epoch().is_some_and(|led| Some(led) != epoch) {
            role.demote(id).await;
        }
        let address = leader.and_then(|leader| self.net.client_address(leader));
        let is_known = leader.is_none() || address.is_some();
        let (connected, heard) = (address.is_some(), self.runtime.now());
        role.broker.set_slave_view(SlaveLinkStatus {
            connected,
            heard,
            ..SlaveLinkStatus::default()
        });
        role.set_master(None, MasterAddresses { ha: None, address });
        if let RaftRole::Follower { .. } = elected {
            role.follow(id).await;
        }
        if let Some(epoch) = epoch.filter(|_| role.led_epoch().is_none()) {
            let succession = if self.member.status().doubtful_term == epoch as u64 {
                LogCompleteness::MayLackRecords
            } else {
                role.last_run.succession()
            };
            let promotion = Promotion { epoch: Some(epoch), succession, slaves_come_ms: None };
            if let Err(error) = role.promote(promotion, || Ok(())).await {
                if self.last_error.replace(error.to_string()) != self.last_error {
                    skua_coverage::warn!(%error, "this broker cannot become master yet");
                }
                return false;
            }
            self.last_error = None;
            self.member.mark_log_complete();
        }
        is_known
    }
}

/// Sends commits to the leader. Notes when this member is ready, and when it has what it may have lost.
async fn as_follower(runtime: Runtime, role: Arc<RoleChanger>, member: RaftHandle) {
    let broker = &role.broker;
    loop {
        runtime.sleep(OFFSET_SYNC_INTERVAL).await;
        let Some(leader) = broker.master_address().filter(|_| !broker.is_master()) else {
            continue;
        };
        let status = member.status();
        if status.has_caught_up && status.peers.iter().any(|it| it.id == status.id && it.votes) {
            role.note_ready();
        }
        if role.last_run.verdict() != Verdict::Complete {
            // The leader's first record begins the pause, if one is needed.
            if status.whole && broker.logged_epoch() >= status.term as i64 {
                role.note_caught_up().await;
                member.mark_log_complete();
            }
        }
        if let Err(error) = MasterClient::new(broker.clone(), &leader).send_commits().await {
            skua_coverage::debug!(leader, %error, "commits are sent to the leader later");
        }
    }
}
