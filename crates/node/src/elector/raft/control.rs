//! The requests of operators to a group: its status, another leader, and other members.

use std::sync::{Arc, Weak};
use std::time::Duration;

use skua_protocol::Command;
use skua_protocol::body::{RaftMember, RaftStatus};
use skua_protocol::request::RaftControl;
use skua_raft::{MembershipChange, Peer, PeerId, PeerStatus, RaftNodeStatus, RaftRole};
use skua_store::Epoch;

use super::member::RaftHandle;
use super::peers;
use crate::role::{HandoverError, RoleChanger};
use crate::runtime::Runtime;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time limit for a successor.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a leader checks whether a preferred member can lead.
const PREFERRED_LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How often a leader checks whether another member should lead, because this one has no disk
/// space.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A successor must have been heard within this many milliseconds, and must lag by fewer bytes than
/// this.
const LAST_CONTACT_MS_MAX: u64 = 3000;
const LAG_BYTES_MAX: u64 = 1 << 20;
/// How often a leader checks whether a new member has caught up.
const LEARNER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time limit for a new member to catch up. It gets its vote afterwards.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

pub struct RaftAdmin {
    runtime: Runtime,
    /// `None` in a controller.
    role: Option<Weak<RoleChanger>>,
    handle: RaftHandle,
    busy: tokio::sync::Mutex<()>,
}

impl RaftAdmin {
    pub(crate) fn new(
        runtime: Runtime,
        role: Option<&Arc<RoleChanger>>,
        handle: RaftHandle,
    ) -> Self {
        Self { runtime, role: role.map(Arc::downgrade), handle, busy: Default::default() }
    }

    pub fn status(&self) -> RaftNodeStatus {
        self.handle.status()
    }

    /// Runs `append` unless the store's `epoch` has ended. May wait for the disk.
    pub(crate) fn append_in<T>(&self, epoch: Epoch, append: impl FnOnce() -> T) -> Option<T> {
        self.handle.append_in(epoch, append)
    }

    pub(crate) async fn handle(&self, asked: RaftControl) -> Result<Command, String> {
        let id = || match asked.id {
            Some(id) if (0..1000).contains(&id) => Ok(PeerId(id as u64 + 1)),
            _ => Err("the member must be one of n0 to n999".to_owned()),
        };
        match &*asked.action {
            "status" => {}
            "transfer" => self.transfer(id()?).await?,
            action @ ("add" | "add-learner") => {
                let address = asked.address.as_deref().unwrap_or_default();
                if !skua_config::addresses::is_valid(address) {
                    return Err(format!("`{address}` is not host:port"));
                }
                self.add_learner(Peer { id: id()?, address: address.to_owned() }).await?;
                if action == "add" {
                    self.wait_for_vote(id()?).await?;
                }
            }
            "give-up" => {
                let voter = id()?;
                self.handle.ask(move |group| group.give_up(voter)).await?;
            }
            "remove" => {
                let _busy = self.busy.lock().await;
                self.change(MembershipChange::Remove(id()?)).await?;
                self.wait_member(id()?, |member| member.is_none()).await?;
            }
            other => {
                return Err(format!(
                    "`{other}` is not one of status, transfer, add, add-learner, remove, give-up"
                ));
            }
        }
        let body = serde_json::to_vec(&describe(&self.status())).map_err(|it| it.to_string())?;
        Ok(Command::success().with_body(body))
    }

    /// Hands the leadership to another member. Requests wait until then.
    async fn transfer(&self, to: PeerId) -> Result<(), String> {
        let _busy = self.busy.lock().await;
        let role = self.role.as_ref().map(|own| own.upgrade().ok_or("the broker is stopping"));
        let role = role.transpose()?;
        let status = self.status();
        if !role.as_ref().map_or(status.leader == Some(status.id), |own| own.broker.is_master()) {
            let leader = status.leader.unwrap_or_default();
            return Err(format!("this member does not lead; {leader} does"));
        }
        if to == status.id {
            return Ok(());
        }
        if votes(&status, to) != Some(true) {
            return Err(format!("{to} is not a voting member"));
        }
        let transfer = async {
            self.handle.ask(move |group| group.transfer(to)).await?;
            self.wait_transferred(to).await
        };
        let Some(role) = role else { return transfer.await };
        let appoint = async {
            transfer.await.map_err(anyhow::Error::msg).map_err(|cause| match self.status().role {
                RaftRole::Leader { .. } => HandoverError::NothingDone(cause),
                _ => HandoverError::Unknown(cause),
            })
        };
        role.hand_over(|_| appoint).await.map_err(|error| error.to_string())
    }

    async fn change(&self, change: MembershipChange) -> Result<(), String> {
        self.handle.ask(move |group| group.propose_change(&change)).await
    }

    /// Looks at the status until `result` finds one. `None` after `limit`.
    async fn watch<T>(
        &self,
        interval: Duration,
        limit: Duration,
        result: impl Fn(RaftNodeStatus) -> Option<T>,
    ) -> Option<T> {
        let began = self.runtime.instant();
        loop {
            match result(self.status()) {
                None if self.runtime.elapsed(began) <= limit => {}
                found => return found,
            }
            self.runtime.sleep(interval).await;
        }
    }

    async fn wait_transferred(&self, to: PeerId) -> Result<(), String> {
        let done = self.watch(POLL_INTERVAL, LEADER_TRANSFER_TIMEOUT, |status| match status.role {
            RaftRole::Leader { .. } if status.transferring.is_none() => {
                Some(Err(format!("{to} did not take the leadership over")))
            }
            role => (role == RaftRole::Follower { leader: Some(to) }).then_some(Ok(())),
        });
        done.await.ok_or_else(|| format!("{to} has not become the leader in time"))?
    }

    /// Adds a member without a vote. It need not run yet.
    async fn add_learner(&self, peer: Peer) -> Result<(), String> {
        let _busy = self.busy.lock().await;
        let id = peer.id;
        if votes(&self.status(), id) != Some(false) {
            self.change(MembershipChange::AddLearner(peer)).await?;
        }
        self.wait_member(id, |member| member.is_some()).await
    }

    async fn wait_for_vote(&self, id: PeerId) -> Result<(), String> {
        let result = |status| match votes(&status, id) {
            None => Some(Err(format!("{id} was removed meanwhile"))),
            Some(votes) => votes.then_some(Ok(())),
        };
        let done = self.watch(LEARNER_CHECK_INTERVAL, CATCH_UP_TIMEOUT, result).await;
        done.ok_or_else(|| format!("{id} has not caught up yet. It votes as soon as it has"))?
    }

    /// Gives the vote to each new member that has caught up, while this member leads. A member that
    /// voted earlier would weaken the group.
    pub(crate) async fn promote_learners(self: Arc<Self>) {
        loop {
            self.runtime.sleep(LEARNER_CHECK_INTERVAL).await;
            let status = self.status();
            let is_heard =
                |peer: &&PeerStatus| peer.heard_ms.is_some_and(|ms| ms < LAST_CONTACT_MS_MAX);
            let learners = status.peers.iter().filter(|peer| !peer.votes && peer.lag.is_some());
            for id in Vec::from_iter(learners.filter(is_heard).map(|peer| peer.id)) {
                let _busy = self.busy.lock().await;
                // The group refuses this while the member lags.
                if self.change(MembershipChange::Promote(id)).await.is_ok() {
                    let _ = self.wait_member(id, |member| member != Some(false)).await;
                }
            }
        }
    }

    /// Waits until `wanted` accepts the result of [`votes`].
    async fn wait_member(
        &self,
        id: PeerId,
        wanted: fn(Option<bool>) -> bool,
    ) -> Result<(), String> {
        let result = |status| wanted(votes(&status, id)).then_some(());
        let done = self.watch(POLL_INTERVAL, LEADER_TRANSFER_TIMEOUT, result).await;
        Ok(done.ok_or("the change was proposed, but a majority has not confirmed it yet")?)
    }

    /// The member that could take the leadership over now.
    fn successor(status: &RaftNodeStatus) -> Option<PeerId> {
        let others = status.peers.iter().filter(|peer| peer.id != status.id && can_lead(peer));
        // A member that stops or is degraded is still better than none.
        others.min_by_key(|peer| (peer.is_degraded, peer.is_leaving, peer.lag)).map(|peer| peer.id)
    }

    /// Hands the leadership over while this member leads and is degraded.
    pub(crate) async fn hand_over_if_degraded(self: Arc<Self>) {
        let runtime = &self.runtime;
        loop {
            runtime.sleep(DISK_CHECK_INTERVAL).await;
            if let Some(to) = self.status().successor {
                match self.transfer(to).await {
                    Ok(()) => {
                        skua_coverage::warn!(
                            %to,
                            "the disk of this member is full, fails or is slow, so another member leads now"
                        );
                    }
                    Err(cause) => {
                        skua_coverage::warn!(
                            %to,
                            cause,
                            "the disk of this member is full, fails or is slow, but no other member could take the leadership"
                        );
                        runtime.sleep(LEADER_TRANSFER_TIMEOUT).await;
                    }
                }
            }
        }
    }

    /// Tells the others that this member stops. Hands the leadership to one of them, if this member leads.
    pub(crate) async fn leave(&self) {
        self.handle.leave();
        let status = self.status();
        if let (RaftRole::Leader { .. }, Some(to)) = (status.role, Self::successor(&status))
            && let Err(cause) = self.transfer(to).await
        {
            skua_coverage::warn!(cause, "the leadership could not be handed over");
        }
    }

    /// Hands the leadership to a preferred member whenever it can lead.
    pub(crate) async fn move_to_preferred(self: Arc<Self>, preferred: Vec<PeerId>) {
        let runtime = &self.runtime;
        if preferred.is_empty() {
            return;
        }
        loop {
            runtime.sleep(PREFERRED_LEADER_CHECK_INTERVAL).await;
            let status = self.status();
            if !matches!(status.role, RaftRole::Leader { .. }) {
                continue;
            }
            let better = preferred.iter().take_while(|id| **id != status.id);
            let can = |id: &&PeerId| {
                let is_it = |peer: &PeerStatus| peer.id == **id && can_lead(peer);
                status.peers.iter().any(|peer| is_it(peer) && !peer.is_degraded && !peer.is_leaving)
            };
            if let Some(to) = better.copied().collect::<Vec<_>>().iter().find(can)
                && let Err(cause) = self.transfer(*to).await
            {
                skua_coverage::info!(
                    %to,
                    cause,
                    "the preferred member could not take the leadership"
                );
            }
        }
    }
}

/// True for a voter, false for a learner, and `None` if there is no such member.
fn votes(status: &RaftNodeStatus, id: PeerId) -> Option<bool> {
    status.peers.iter().find(|peer| peer.id == id).map(|peer| peer.votes)
}

/// True if the member could lead now: it votes, was heard lately and hardly lags.
fn can_lead(peer: &PeerStatus) -> bool {
    peer.votes
        && peer.heard_ms.is_some_and(|ms| ms < LAST_CONTACT_MS_MAX)
        && peer.lag.is_some_and(|lag| lag < LAG_BYTES_MAX)
}

pub(super) fn origin_text(origin: u64) -> String {
    format!("{origin:016x}")
}

pub(crate) fn describe(status: &RaftNodeStatus) -> RaftStatus {
    let voters = status.peers.iter().filter(|peer| peer.votes).count();
    let members = status.peers.iter().map(|peer| RaftMember {
        id: peer.id.to_string(),
        address: peer.address.clone(),
        votes: peer.votes,
        is_leader: status.leader == Some(peer.id),
        heard_millis: peer.heard_ms,
        silent_millis: peer.silent_ms,
        advanced_millis: peer.advanced_ms,
        stalled_millis: peer.stalled_ms,
        lag_bytes: peer.lag,
        is_copied_to: peer.copies,
        is_degraded: peer.is_degraded,
        error: status
            .peer_errors
            .iter()
            .find(|(id, _)| *id == peer.id)
            .map(|(_, error)| error.clone()),
    });
    RaftStatus {
        group: status.group.clone(),
        origin: Some(origin_text(status.origin)),
        id: status.id.to_string(),
        role: match status.role {
            RaftRole::Leader { .. } => "leader",
            RaftRole::Follower { .. } => "follower",
            RaftRole::Candidate => "candidate",
        }
        .to_owned(),
        term: status.term,
        leader: status.leader.map(|id| id.to_string()),
        first_entry: status.first,
        last_entry: status.last,
        committed_entry: status.committed,
        confirmed_offset: status.confirmed.0,
        begun: status.begun,
        suspect: status.suspect,
        waits_for_space: status.stalled,
        removed_says: status.removed_by.map(|id| id.to_string()),
        warning: peers::too_few(voters).map(str::to_owned),
        members: members.collect(),
    }
}
