//! Gives the broker the role that the controller names.
//!
//! A broker leads each epoch at most once. After a restart it may have lost records that its slaves
//! have, and new records of the same epoch would then differ from theirs unnoticed. So a broker sends
//! no heartbeats until the controller has ended its old epoch.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use skua_broker::{IS_SKUA_FIELD, MasterAddresses, Role};
use skua_protocol::body::ReplicaIdentity;
use skua_protocol::request::{ExchangeBrokerHaInfo, ExchangeBrokerHaInfoResponse, TakeOver};
use skua_protocol::{Command, PhysicalOffset, ResponseCode};

use super::controllers::{RPC_TIMEOUT_MS, has_no_effect, refusal, start_heartbeats};
use super::requests::{ElectionKind, ReplicaSetView};
use super::{ElectorState, POLL_INTERVAL_MIN, master};
use crate::parts::NodeParts;
use crate::role::{ClosedLog, HandoverError};
use crate::runtime::{Instant, Task};

/// The time limit for each step of a change of roles. Clients give up after 3 s.
const ROLE_CHANGE_STEP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a master that stops waits for the controllers, and then until its successor serves.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(5);
/// A disk stalls if sends wait this long for it. Clients give up then.
const FLUSH_STALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct RoleDriver {
    shared: Arc<ElectorState>,
    /// The broker id, once the broker is registered.
    id: Option<i64>,
    /// The newest master epoch, and when this broker learned of it.
    epoch: (i32, Instant),
    heartbeats: Option<Task>,
    /// The tasks of a master. Empty in all other roles.
    master_tasks: Vec<Task>,
    /// True once this broker has handed its role over, because it stops.
    is_leaving: bool,
    /// An end of the master's log, and since when it waits for the disk.
    unflushed: Option<(PhysicalOffset, Instant)>,
}

impl RoleDriver {
    pub(crate) fn new(shared: Arc<ElectorState>) -> Self {
        let epoch = (-1, shared.parts.runtime.instant());
        Self {
            shared,
            id: None,
            epoch,
            heartbeats: None,
            master_tasks: Vec::new(),
            is_leaving: false,
            unflushed: None,
        }
    }

    /// Asks the controller once, and does what follows from the answer. Returns false if the next
    /// step should come soon.
    pub(crate) async fn step(&mut self) -> anyhow::Result<bool> {
        let runtime = &self.shared.parts.runtime.clone();
        let shared = self.shared.clone();
        let id = match self.id {
            Some(id) => id,
            None => *self.id.insert(shared.identity.register(&shared.controllers).await?),
        };
        if shared.log.is_complete() && !shared.parts.broker.lacks_master() {
            shared.parts.role.note_caught_up().await;
        }
        let proposed = self.propose(id).await;
        let questions = shared.log.questions();
        let view = shared.view().await;
        let is_forgotten = match &view {
            Ok(view) => view.epoch == 0 && self.epoch.0 > 0,
            Err(error) => refusal(error) == Some(ResponseCode::ControllerBrokerMetadataNotExist),
        };
        if is_forgotten {
            self.resign(id).await;
            shared.parts.role.restart_epochs();
            *self = Self::new(shared);
            bail!("the controller has lost its data, so this broker registers again");
        }
        let view = view?;
        let (named, known) = (view.epoch, self.epoch.0);
        ensure!(named >= known, "the controller names master epoch {named} after {known}");
        if named > known {
            let master = view.master.as_ref().map_or("none", |(_, addr)| addr);
            tracing::info!(id, epoch = named, master, "the controller names a new epoch");
            self.end_role(id).await;
            shared.parts.role.set_master(Some(named.into()), MasterAddresses::default());
            self.epoch = (named, runtime.instant());
        }
        let is_elected = view.master.as_ref().is_some_and(|(master, _)| *master == id);
        if let Some((_, address)) = view.master.as_ref().filter(|_| is_elected)
            && *address != shared.identity.address
        {
            self.resign(id).await;
            bail!("{address} has broker id {id}, too; remove brokerIdentity from a copied store");
        }
        if shared.parts.store.failure().is_some() && self.heartbeats.is_some() {
            self.resign(id).await;
        }
        if is_elected && self.heartbeats.is_none() {
            return shared.elect(ElectionKind::EndEpoch(view.epoch)).await.map(|_| false);
        }
        if is_elected {
            shared.log.answer(questions);
            let is_settled = self.lead(id, view).await?;
            return proposed.map(|()| is_settled);
        }
        if self.heartbeats.is_none() && shared.parts.store.failure().is_none() {
            let (controllers, period) = (shared.controllers.clone(), shared.period());
            let heartbeat = move || shared.heartbeat(id);
            self.heartbeats = Some(start_heartbeats(controllers, period, heartbeat).await?);
        }
        self.follow(id, view).await
    }

    /// Asks for another sync-state set, if this master wants one.
    async fn propose(&self, id: i64) -> anyhow::Result<()> {
        let log = &self.shared.log;
        let Some((Some(wanted), asked_at)) = log.with_set(|set, now| (set.propose(now), now))
        else {
            return Ok(());
        };
        let answer = self.shared.alter(id, self.epoch.0, wanted).await;
        log.with_set(|set, now| match &answer {
            Ok(agreed) => set.heard(agreed.clone(), self.shared.lease_from(asked_at)),
            Err(error) if has_no_effect(error) => set.refused(now),
            Err(_) => set.unanswered(),
        });
        answer.map(drop)
    }

    /// Makes the broker neither master nor slave. Afterwards nothing is appended or confirmed.
    async fn end_role(&mut self, id: i64) {
        self.shared.log.stop_leading();
        self.master_tasks.clear();
        self.unflushed = None;
        self.shared.parts.role.demote(id).await;
    }

    /// Makes the controller end this broker's epoch.
    async fn resign(&mut self, id: i64) {
        self.end_role(id).await;
        self.heartbeats = None;
    }

    async fn lead(&mut self, id: i64, view: ReplicaSetView) -> anyhow::Result<bool> {
        let shared = self.shared.clone();
        let needs_election = shared.log.with_set(|set, now| {
            set.heard(view.set.clone(), view.lease_from);
            set.needs_election(now)
        });
        if let Some(needs_election) = needs_election {
            master::publish_state(&shared);
            if needs_election {
                skua_coverage::warn!(
                    "this master resigns, because a lost slave may be in the sync-state set"
                );
                self.resign(id).await;
            }
            return Ok(!needs_election && !self.hand_over_if_degraded(id).await?);
        }
        if let Some(last) = shared.log.epochs().last().filter(|last| *last >= view.epoch) {
            // Each resignation raises the controller's epoch.
            self.resign(id).await;
            bail!("the log has epoch {last} already, so this broker asks for a later one");
        }
        if let Some(better) = master::longer_log(&shared, self.epoch).await? {
            skua_coverage::warn!(
                better = better.broker_id,
                "this broker leaves the role of master to one with more records"
            );
            let mut set = view.set;
            // A candidate of this election has all confirmed records, unless its own verdict says otherwise.
            let needs_pause = view.is_unclean
                || shared.parts.role.last_run.verdict().needs_pause()
                    && !view.candidates.contains(&better.broker_id);
            if set.sync_state_set.insert(better.broker_id) && needs_pause {
                // Consumers may have seen records that only this broker had, so the other one must pause.
                let notice = Command::request(&self.take_over(master::LOST_LOG_END_OFFSET));
                let answer =
                    shared.client.call(&better.broker_address, notice, RPC_TIMEOUT_MS).await?;
                // A Java broker does not know the request.
                let is_java = answer.code == ResponseCode::RequestCodeNotSupported as i32;
                let remark = answer.remark.unwrap_or_default();
                ensure!(answer.code == 0 || is_java, "{}: {remark}", better.broker_address);
            }
            let altered = shared.alter(id, view.epoch, set).await;
            if !altered.as_ref().is_err_and(has_no_effect) {
                self.resign(id).await;
            }
            return altered.map(|_| false);
        }
        master::check_earlier_leases(&shared, self.epoch).await?;
        self.master_tasks = master::begin(&shared, id, view).await?;
        self.serve();
        Ok(true)
    }

    async fn follow(&self, id: i64, view: ReplicaSetView) -> anyhow::Result<bool> {
        let NodeParts { runtime, broker, role, settings, .. } = &*self.shared.parts;
        let log = &self.shared.log;
        // The controller gives the first epoch to any broker that asks.
        let may_lead = !settings.store.async_learner;
        if view.master.is_none() && may_lead && self.shared.elect(ElectionKind::AskedBy(id)).await?
        {
            return Ok(false);
        }
        if broker.role() != Role::Slave(id) {
            role.follow(id).await;
            self.serve();
        }
        let Some((_, address)) = view.master else { return Ok(false) };
        if !broker.lacks_master() {
            if log.is_complete() && (!may_lead || view.set.sync_state_set.contains(&id)) {
                role.note_ready();
            }
            return Ok(true);
        }
        let ask = Command::request(&ExchangeBrokerHaInfo::default());
        let answer = tokio::select! {
            biased;
            answer = self.shared.client.call(&address, ask, RPC_TIMEOUT_MS) => answer,
            // A frozen master must not delay the news of its successor.
            () = async { runtime.sleep(ROLE_CHANGE_STEP_TIMEOUT / 4).await; log.ask_controller.notified().await } => return Ok(false),
        };
        let Ok(answer) = answer else { return Ok(false) };
        let remark = answer.remark.as_deref().unwrap_or("");
        ensure!(answer.code == 0, "the master {address} refuses request 906: {remark}");
        // The address is missing until the other broker has become master.
        if let Some(ha) = answer.header::<ExchangeBrokerHaInfoResponse>()?.master_ha_address {
            let is_java = answer.fields.get(IS_SKUA_FIELD).is_none();
            log.follow(is_java);
            // A Java master waits for ever for a slave that stops while it joins the set.
            let ha = (!(is_java && self.is_leaving)).then(|| ha.into());
            role.set_master(
                Some(view.epoch.into()),
                MasterAddresses { ha, address: Some(address) },
            );
        }
        Ok(false)
    }

    fn serve(&self) {
        self.shared.parts.broker.show_role_in_settings();
        self.shared.parts.serves.send_replace(true);
    }

    /// Makes another member of the sync-state set the master, while new requests wait. Does nothing
    /// at a slave, or at a master that is alone.
    pub(crate) async fn hand_over(&mut self) -> anyhow::Result<()> {
        let shared = self.shared.clone();
        let NodeParts { runtime, broker, .. } = &*shared.parts;
        let has_slaves = shared.log.with_set(|set, _| set.members().len() > 1) == Some(true);
        let Some(id) = self.id.filter(|_| has_slaves) else { return Ok(()) };
        // The controllers may be restarting at the same time, for example in a Helm upgrade.
        let began = runtime.instant();
        let others = loop {
            match shared.others(self.epoch.0).await {
                Err(_) if runtime.elapsed(began) < SUCCESSOR_TIMEOUT => {
                    runtime.sleep(POLL_INTERVAL_MIN).await
                }
                others => break others?,
            }
            if self.step().await.is_ok() && !broker.is_master() {
                return Ok(());
            }
        };
        if let Err(error) = self.elect_successor(id, &others).await
            && broker.is_master()
        {
            return Err(error);
        }
        self.is_leaving = true;
        let began = runtime.instant();
        while broker.master_address().is_none() && runtime.elapsed(began) < SUCCESSOR_TIMEOUT {
            // An error only delays the news of the successor.
            let _ = self.step().await;
            runtime.sleep(POLL_INTERVAL_MIN).await;
        }
        Ok(())
    }

    /// Makes the member `successor` the master, while new requests wait. This broker stays its slave.
    pub(crate) async fn hand_over_to(&mut self, successor: i64) -> anyhow::Result<ClosedLog> {
        let shared = self.shared.clone();
        let is_member = shared.log.with_set(|set, _| set.members().contains(&successor));
        let Some((id, is_member)) = self.id.zip(is_member) else {
            bail!("this broker is not the master")
        };
        ensure!(is_member, "broker {successor} is not in the sync-state set");
        let mut others = shared.others(self.epoch.0).await?;
        others.retain(|other| other.broker_id == successor);
        let elected = self.elect_successor(id, &others).await;
        shared.log.ask_controller.notify_one();
        elected
    }

    /// With `SYNC_FLUSH`, slaves get only records that are on the disk, so all sends wait for it.
    fn is_flush_stalled(&mut self) -> bool {
        let NodeParts { runtime, store, .. } = &*self.shared.parts;
        self.unflushed.take_if(|(end, _)| store.copyable() >= *end);
        let (_, since) = *self.unflushed.get_or_insert((store.appended(), runtime.instant()));
        runtime.elapsed(since) >= FLUSH_STALL_TIMEOUT
    }

    /// Ends the role of a master whose disk is full, fails or stalls, if another member is healthy. Returns
    /// true then.
    async fn hand_over_if_degraded(&mut self, id: i64) -> anyhow::Result<bool> {
        let is_stalled = self.is_flush_stalled();
        if !is_stalled && !self.shared.parts.store.is_degraded() {
            return Ok(false);
        }
        let others = master::successors(&self.shared, self.epoch.0).await?;
        if others.is_empty() {
            return Ok(false);
        }
        skua_coverage::warn!(
            "this master gives its role up, because its disk is full, fails or stalls"
        );
        if is_stalled {
            // No member can get the end of this log.
            self.resign(id).await;
            return Ok(true);
        }
        let elected = self.elect_successor(id, &others).await;
        if self.shared.parts.broker.is_master() {
            self.resign(id).await;
        }
        elected.map(|_| true)
    }

    /// Hands the role to one of `others`. This broker stays master only if nobody can have been elected.
    async fn elect_successor(
        &mut self,
        id: i64,
        others: &[ReplicaIdentity],
    ) -> anyhow::Result<ClosedLog> {
        let elected = self.shared.parts.role.hand_over(|log| self.appoint(others, log)).await;
        match elected {
            Ok(_) => self.end_role(id).await,
            Err(_) if self.shared.parts.broker.is_master() => {}
            // The log is closed, and the election may still take effect.
            Err(_) => self.resign(id).await,
        }
        Ok(elected?)
    }

    /// Tells a successor where the log of this master has ended.
    fn take_over(&self, offset: i64) -> TakeOver {
        let master_address = self.shared.identity.address.as_str().into();
        TakeOver { master_address, offset, broker_role: "SYNC_MASTER".into() }
    }

    /// Has the controller elect a member of the sync-state set that has the closed log.
    async fn appoint(
        &self,
        others: &[ReplicaIdentity],
        closed: ClosedLog,
    ) -> Result<ClosedLog, HandoverError> {
        let shared = &self.shared;
        let (role, log) = (&shared.parts.role, &shared.log);
        let ready = || {
            let ids: Vec<i64> = log.with_set(|set, _| set.members_with(closed.end.0).collect())?;
            others.iter().find(|other| other.alive == Some(true) && ids.contains(&other.broker_id))
        };
        role.wait_until(ROLE_CHANGE_STEP_TIMEOUT, || ready().is_some()).await;
        let nobody = "no member of the sync-state set has the whole log";
        let successor = ready().context(nobody).map_err(HandoverError::NothingDone)?;
        // A Skua broker learns that it lacks nothing. A Java broker does not know the request.
        let notice = self.take_over(closed.end.0 as i64);
        let _ = shared
            .client
            .request(
                &successor.broker_address,
                &notice,
                ROLE_CHANGE_STEP_TIMEOUT.as_millis() as u64,
            )
            .await;
        shared.elect_member(successor.broker_id).await.map(|()| closed)
    }
}
