//! Moves a master's role to its slave while clients send (`skua cluster switch`). Each of the two
//! brokers does its part of the command.
//!
//! The master closes its log, and waits until the slave has all of it. Then it tells the slave to
//! take over, becomes a slave itself, and forwards the waiting requests to the new master. The old
//! master saves its new role before the other one does, and takes it back only if it knows that the
//! other one has done nothing. So there are never two masters, whichever process fails.
//!
//! In controller mode, an election replaces these last steps. For a master of RocketMQ, see
//! [`java_takeover`].

mod java_takeover;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use skua_broker::{LogCompleteness, MasterAddresses, Role};
use skua_config::BrokerRole;
use skua_protocol::Command;
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::{HandOver, HandOverResponse, TakeOver, TakeOverResponse};
use skua_protocol::service::BoxFuture;
use tokio::sync::{Mutex, watch};

use crate::elector::controller::ManualElections;
use crate::parts::NodeParts;
use crate::role::{ClosedLog, HandoverError, Promotion};
use crate::text::with_causes;
use java_takeover::JavaTakeover;

/// The slave may lag by this many bytes when requests begin to wait.
const LAG_BYTES_MAX: u64 = 1 << 20;
/// How long the slave may take to catch up, unless the operator gives another limit.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for a slave that is not connected.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest wait for one answer of the slave, and how long the question is repeated if there is
/// none.
const RESPONSE_TIMEOUT_MS: u64 = 2_000;
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the name servers may take to learn of the new master before the old one gets its
/// answer.
const REGISTRATION_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a new master with SYNC_MASTER waits for the old one to connect as its slave.
const SLAVE_CONNECT_TIMEOUT_MS: i64 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The pause before a question or the saving of a role is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct MasterSwitch {
    parts: Arc<NodeParts>,
    /// Set in controller mode.
    elections: Option<ManualElections>,
    /// Held while a role is moved.
    busy: Mutex<()>,
    /// True when this broker stops.
    stops: watch::Sender<bool>,
}

impl MasterSwitch {
    pub(crate) fn new(parts: Arc<NodeParts>, elections: Option<ManualElections>) -> Arc<Self> {
        Arc::new(Self { parts, elections, busy: Mutex::default(), stops: Default::default() })
    }

    /// For a broker that stops. A slave that takes over from RocketMQ gives the routes back, and
    /// forwards until clients have them.
    pub(crate) async fn stop(&self) {
        self.stops.send_replace(true);
        if self.parts.broker.leadership().takeover.is_some() {
            drop(self.busy.lock().await);
        }
    }

    /// Does the master's part. If the master is RocketMQ, its slave does both parts.
    pub(crate) async fn hand_over(&self, asked: HandOver) -> anyhow::Result<HandOverResponse> {
        let _busy = self.busy.try_lock().ok().context("another change of roles is running")?;
        let millis = |ms: Option<i64>| Some(Duration::from_millis(u64::try_from(ms?).ok()?));
        let catch_up = millis(asked.timeout_millis).unwrap_or(CATCH_UP_TIMEOUT);
        let NodeParts { runtime, role, broker, store, .. } = &*self.parts;
        if let Some(refresh) = millis(asked.client_refresh_millis)
            && let Some(master) = broker.master_address()
            && broker.role() == Role::Slave(asked.broker_id)
        {
            let takeover =
                JavaTakeover { switch: self, parts: &self.parts, id: asked.broker_id, master };
            return takeover.run(catch_up, refresh).await;
        }
        ensure!(broker.is_master(), "this broker is not the master");
        if let Some(elections) = &self.elections {
            let log = elections.hand_over(asked.broker_id).await?;
            role.wait_until(RETRY_TIMEOUT, || broker.master_address().is_some()).await;
            return Ok(HandOverResponse {
                master_address: asked.slave_address,
                offset: log.end.0 as i64,
                waited_millis: runtime.elapsed(log.since).as_millis() as i64,
            });
        }
        let (id, slave) = (asked.broker_id, asked.slave_address);
        self.wait_held(id, catch_up, || store.appended().0.saturating_sub(LAG_BYTES_MAX)).await?;

        tracing::info!(slave = id, "requests wait while the role of master moves to the slave");
        match role.hand_over(|log| self.appoint((id, &slave), log)).await {
            Ok((taken, log)) => {
                let (ha, address) = (Some(taken.ha_address.to_string()), Some(slave.to_string()));
                role.set_master(None, MasterAddresses { ha, address });
                role.follow(id).await;
                let waited_millis = runtime.elapsed(log.since).as_millis() as i64;
                tracing::info!(master = %slave, waited_millis, "the role was moved");
                Ok(HandOverResponse {
                    master_address: slave,
                    offset: log.end.0 as i64,
                    waited_millis,
                })
            }
            Err(HandoverError::NothingDone(cause)) => Err(cause),
            Err(HandoverError::Unknown(cause)) => {
                role.follow(id).await;
                Err(anyhow!(
                    "it is not known whether {slave} has become master: {cause}. This broker is a \
                     slave now. If the other one stays a slave, too, it may still become master later. \
                     Stop both. If both files then say brokerRole=SLAVE, set brokerRole and \
                     brokerId=0 for this broker, or for the other one if its log is longer. Start both"
                ))
            }
        }
    }

    /// Waits until the slave has the closed log, saves this broker's new role, and tells the slave to
    /// take over.
    async fn appoint(
        &self,
        (id, addr): (i64, &str),
        log: ClosedLog,
    ) -> Result<(TakeOverResponse, ClosedLog), HandoverError> {
        if !log.was_idle {
            return Err(HandoverError::NothingDone(anyhow!("earlier requests do not end")));
        }
        let held = self.wait_held(id, log.time_left(&self.parts.runtime), || log.end.0).await;
        held.map_err(HandoverError::NothingDone)?;
        let kind = self.parts.broker.current_settings().store.broker_role;
        let take_over = TakeOver {
            master_address: self.parts.broker.unregistration().broker_addr,
            offset: log.end.0 as i64,
            broker_role: kind.name().into(),
        };
        let taken = match self.save(BrokerRole::Slave, id).await {
            Ok(()) => self.ask(addr, Command::request(&take_over)).await.and_then(|answer| {
                answer.header().map_err(|error| HandoverError::Unknown(error.into()))
            }),
            Err(cause) => Err(HandoverError::NothingDone(cause)),
        };
        if matches!(taken, Err(HandoverError::NothingDone(_)))
            && let Err(error) = self.save(kind, MASTER_ID).await
        {
            skua_coverage::error!(%error, "the role for the next start cannot be saved");
        }
        taken.map(|taken| (taken, log))
    }

    /// Waits until the slave with this id has the log up to the result of `wanted`.
    async fn wait_held(
        &self,
        id: i64,
        limit: Duration,
        wanted: impl Fn() -> u64,
    ) -> anyhow::Result<()> {
        let NodeParts { runtime, store, replicas, .. } = &*self.parts;
        let began = runtime.instant();
        loop {
            let views = replicas.views(store.appended().0);
            let slave = views.iter().find(|view| view.progress.broker_id == Some(id));
            let held = slave.and_then(|slave| slave.progress.acked);
            let wanted = wanted();
            match held {
                Some(held) if held >= wanted => return Ok(()),
                Some(_) if runtime.elapsed(began) < limit => runtime.sleep(POLL_INTERVAL).await,
                // Its connection may have ended a moment ago.
                None if runtime.elapsed(began) < limit.min(RECONNECT_TIMEOUT) => {
                    runtime.sleep(POLL_INTERVAL).await
                }
                None => {
                    let known: Vec<_> =
                        views.iter().filter_map(|view| view.progress.broker_id).collect();
                    bail!(
                        "no Skua slave with broker id {id} follows this master (those that do: \
                         {known:?}); a slave of RocketMQ is made master by hand"
                    );
                }
                Some(held) => bail!(
                    "the slave has the log up to {held}, not up to {wanted}, within {} ms",
                    limit.as_millis()
                ),
            }
        }
    }

    /// Does the slave's part. If the question is repeated, the answer is the same.
    pub(crate) async fn take_over(&self, asked: TakeOver) -> anyhow::Result<TakeOverResponse> {
        let NodeParts { runtime, role, broker, store, .. } = &*self.parts;
        let answer = TakeOverResponse { ha_address: broker.ha_address().into() };
        if let Some(elections) = &self.elections {
            // The master is about to ask the controller to elect this broker. This needs no lock,
            // and a handover of this broker may have the lock while it waits for that master.
            return elections.expect_election(asked.offset).await.map(|()| answer);
        }
        let _busy = self.busy.lock().await;
        let id = match broker.role() {
            // This broker took over before, and the answer was lost. It may have restarted since.
            Role::Master => return Ok(answer),
            Role::Neither(id) => bail!("this broker is not a slave; its brokerId is {id}"),
            Role::Slave(id) => id,
        };
        let (held, end) = (store.appended().0, asked.offset as u64);
        ensure!(held == end, "the slave's log ends at {held}, the master's at {end}");
        role.stop_following().await;
        let kind = match &*asked.broker_role {
            "SYNC_MASTER" => BrokerRole::SyncMaster,
            _ => BrokerRole::AsyncMaster,
        };
        match self.become_master(kind, id).await {
            // Without this wait, clients might find no master for a moment.
            Ok(registered) => drop(runtime.timeout(REGISTRATION_TIMEOUT, registered).await),
            Err(cause) => {
                role.follow(id).await;
                return Err(cause);
            }
        }
        Ok(answer)
    }

    /// Asks the other broker to change its role, again and again while the result is not known.
    async fn ask(&self, addr: &str, request: Command) -> Result<Command, HandoverError> {
        let NodeParts { runtime, client, .. } = &*self.parts;
        let began = runtime.instant();
        // A refusal says nothing about an earlier attempt that had no answer.
        let mut has_open_attempt = false;
        loop {
            let cause = match client.call(addr, request.clone(), RESPONSE_TIMEOUT_MS).await {
                Ok(answer) if answer.code == 0 => return Ok(answer),
                Ok(answer) => anyhow!("{addr}: {}", answer.remark.unwrap_or_default()),
                Err(error) => {
                    has_open_attempt |= !error.is_not_sent();
                    error.into()
                }
            };
            if !has_open_attempt {
                return Err(HandoverError::NothingDone(cause));
            }
            if runtime.elapsed(began) > RETRY_TIMEOUT {
                return Err(HandoverError::Unknown(cause));
            }
            runtime.sleep(RETRY_DELAY).await;
        }
    }

    /// After an error, the configuration file has the role of the slave `id`.
    async fn become_master(&self, kind: BrokerRole, id: i64) -> anyhow::Result<BoxFuture<()>> {
        let promotion = Promotion {
            // The log gets the epoch after its last one, if that is later.
            epoch: Some(self.parts.broker.leadership().epoch.saturating_add(1)),
            succession: LogCompleteness::Clean,
            slaves_come_ms: Some(SLAVE_CONNECT_TIMEOUT_MS),
        };
        // After a power cut, a master with a shorter log would make the other broker truncate its own.
        let role = self.parts.role.clone();
        self.parts.runtime.spawn_blocking(move |_| role.mark_log_complete()).await??;
        if let Err(cause) = self.save(kind, MASTER_ID).await {
            // The write may have failed only at its last sync.
            let _ = self.save(BrokerRole::Slave, id).await;
            return Err(cause);
        }
        let error = match self.parts.role.promote(promotion, || Ok(())).await {
            Ok(registered) => return Ok(registered),
            Err(error) => error,
        };
        // The old master must not get a refusal while this broker's file says "master".
        let mut has_failed = false;
        while let Err(error) = self.save(BrokerRole::Slave, id).await {
            if !std::mem::replace(&mut has_failed, true) {
                skua_coverage::error!(%error, "the role of slave cannot be saved again");
            }
            self.parts.runtime.sleep(RETRY_DELAY).await;
        }
        bail!(with_causes(&error))
    }

    /// Saves the role for the next start.
    async fn save(&self, kind: BrokerRole, id: i64) -> anyhow::Result<()> {
        let broker = self.parts.broker.clone();
        Ok(self.parts.runtime.spawn_blocking(move |_| broker.note_role(kind, id)).await??)
    }
}
