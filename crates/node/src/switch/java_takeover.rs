//! Moves the role of a RocketMQ master to its Skua slave while clients send (`skua cluster switch`).
//!
//! RocketMQ cannot forward requests, so clients must move before the role does:
//!
//! 1. The slave registers as the master, with a higher state version. Name servers then ignore the
//!    real master (Java: `RouteInfoManager.registerBroker`). The slave forwards changes to it.
//! 2. When all clients have the new route, the slave lets requests wait, and copies the tables.
//! 3. The slave makes the master a slave: by its configuration in a pair, or else by an election.
//!    Then it takes the role.
//!
//! The tables are copied before step 3, because a RocketMQ broker that cannot append drops due timers
//! and pops, and still moves their progress. The new master delivers them from the older progress.
//! For the same reason, step 3 is never undone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use futures_util::future::join_all;
use skua_broker::{MasterClient, Role, TakeoverPhase};
use skua_config::BrokerRole;
use skua_protocol::body::{ClusterInfo, KvTable};
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::{
    GetBrokerClusterInfo, GetBrokerRuntimeInfo, HandOverResponse, UpdateBrokerConfig,
};
use skua_protocol::{Command, PhysicalOffset, json};

use super::{LAG_BYTES_MAX, MasterSwitch, RESPONSE_TIMEOUT_MS, RETRY_DELAY, RETRY_TIMEOUT};
use crate::parts::NodeParts;
use crate::replication::peer_log::config_of;
use crate::role::HandoverError;
use crate::runtime::Instant;

/// How long requests may wait before the master is made a slave. Clients give up after 3 s.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_millis(1_200);
/// The pause between two looks at the routes, and after a copy that was too slow.
const ROUTE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// RocketMQ's brokers register at least once a minute.
const JAVA_REGISTRATION_TIMEOUT: Duration = Duration::from_secs(65);

/// One takeover, at the slave.
pub(super) struct JavaTakeover<'a> {
    pub switch: &'a MasterSwitch,
    pub parts: &'a NodeParts,
    /// The broker id of this slave.
    pub id: i64,
    /// The master's address for requests.
    pub master: String,
}

impl JavaTakeover<'_> {
    /// An error says whether the master has kept its role.
    pub(crate) async fn run(
        &self,
        catch_up: Duration,
        refresh: Duration,
    ) -> anyhow::Result<HandOverResponse> {
        let mut stops = self.switch.stops.subscribe();
        let prepared = tokio::select! {
            biased;
            () = async { drop(stops.wait_for(|stops| *stops).await) } => Err(anyhow!("this broker stops")),
            prepared = self.prepare(catch_up, refresh) => prepared,
        };
        let moved = match prepared {
            Ok(prepared) => self.take_role(&prepared).await.map(|end| (prepared, end)),
            Err(cause) => Err(HandoverError::NothingDone(cause)),
        };
        let master = &self.master;
        match moved {
            Ok((prepared, end)) => {
                let waited_millis =
                    self.parts.runtime.elapsed(prepared.held_since).as_millis() as i64;
                tracing::info!(from = master, waited_millis, "the role was taken over");
                self.invite(&prepared.other_slaves).await;
                let master_address = self.parts.broker.unregistration().broker_addr;
                Ok(HandOverResponse { master_address, offset: end.0 as i64, waited_millis })
            }
            Err(HandoverError::NothingDone(cause)) => {
                skua_coverage::warn!(%cause, "the role is not taken over");
                self.give_routes_back(refresh).await;
                Err(match self.check_roles() {
                    Ok(()) => anyhow!("{cause}. {master} is still the master"),
                    Err(_) => anyhow!("{cause}. `skua cluster status` shows the roles"),
                })
            }
            Err(HandoverError::Unknown(cause)) => {
                self.parts.broker.set_takeover(None).await;
                self.parts.role.follow(self.id).await;
                Err(anyhow!(
                    "{cause}. Both brokers may be slaves now. Stop {master}. Then set brokerRole and \
                     brokerId=0 in its file, and start it"
                ))
            }
        }
    }

    /// Goes on forwarding until the master has registered again, so that routes never lack a master.
    async fn give_routes_back(&self, refresh: Duration) {
        if self.parts.broker.leadership().takeover.is_none() {
            return;
        }
        self.parts.broker.set_takeover(Some(TakeoverPhase::Reverting)).await;
        // A name server that does not answer may still name this broker.
        let names_other = |route: anyhow::Result<Route>| route.is_ok_and(|it| !it.is_own);
        let has_left = || async { self.routes().await.into_iter().all(names_other) };
        // A controller may have elected another broker, which must register too.
        let replaced = async {
            while !self.parts.broker.is_master() && !has_left().await {
                self.parts.runtime.sleep(RETRY_DELAY).await;
            }
        };
        let _ = self.parts.runtime.timeout(JAVA_REGISTRATION_TIMEOUT, replaced).await;
        self.parts.broker.set_takeover(None).await;
        // A broker that stops must forward until clients have these routes.
        if *self.switch.stops.borrow() {
            self.parts.runtime.sleep(refresh).await;
        }
    }

    fn tables(&self) -> MasterClient {
        MasterClient::new(self.parts.broker.clone(), &self.master)
    }

    fn check_roles(&self) -> anyhow::Result<()> {
        let leadership = self.parts.broker.leadership();
        let is_same = leadership.role == Role::Slave(self.id)
            && leadership.master.address.as_ref() == Some(&self.master);
        is_same.then_some(()).context("the roles have changed meanwhile")
    }

    /// Moves the clients here, lets their requests wait, and copies the tables.
    async fn prepare(
        &self,
        catch_up: Duration,
        refresh: Duration,
    ) -> anyhow::Result<PreparedTakeover> {
        let (runtime, broker) = (&self.parts.runtime, &self.parts.broker);
        self.repeat(catch_up, RETRY_DELAY, || self.check_near()).await?;
        broker.forward_to_master();
        broker.set_takeover(Some(TakeoverPhase::Forwarding)).await;
        self.slaves_in_routes().await?;
        tracing::info!(
            master = self.master,
            seconds = refresh.as_secs(),
            "routes name this broker now, and it forwards to the master until clients have them"
        );
        tokio::select! {
            biased;
            cause = self.until_out_of_routes() => bail!(cause),
            () = runtime.sleep(refresh) => {}
        }
        self.repeat(catch_up, ROUTE_POLL_INTERVAL, || async {
            self.check_near().await?;
            let other_slaves = self.slaves_in_routes().await?;
            let (kind, has_buffer) = self.masters_keys().await?;
            // The promotion flushes the log while requests wait, so little must be left for it.
            let store = self.parts.store.clone();
            runtime.spawn_blocking(move |_| store.flush_now()).await??;
            let held_since = runtime.instant();
            drop(broker.set_takeover(Some(TakeoverPhase::Holding)));
            let copied = runtime.timeout(FINAL_SYNC_TIMEOUT, self.copy_tables(has_buffer)).await;
            let slow = |_| anyhow!("the master's tables were not copied in {FINAL_SYNC_TIMEOUT:?}");
            if let Err(cause) = copied.map_err(slow).flatten() {
                drop(broker.set_takeover(Some(TakeoverPhase::Forwarding)));
                return Err(cause);
            }
            Ok(PreparedTakeover { held_since, other_slaves, kind })
        })
        .await
    }

    /// Repeats `attempt` until it succeeds or `limit` is over. Ends when the master changes.
    async fn repeat<T, Attempt: Future<Output = anyhow::Result<T>>>(
        &self,
        limit: Duration,
        pause: Duration,
        attempt: impl Fn() -> Attempt,
    ) -> anyhow::Result<T> {
        let began = self.parts.runtime.instant();
        loop {
            self.check_roles()?;
            match attempt().await {
                Err(_) if self.parts.runtime.elapsed(began) < limit => {
                    self.parts.runtime.sleep(pause).await
                }
                done => return done,
            }
        }
    }

    /// Fails unless this slave lacks only little of the log, and can be elected.
    async fn check_near(&self) -> anyhow::Result<()> {
        let end = self.tables().check_log().await?.0;
        let held = self.parts.store.appended().0;
        let follows = self.parts.broker.is_connected_to_java_master();
        ensure!(follows, "this slave does not follow a master of RocketMQ");
        let is_near = held.saturating_add(LAG_BYTES_MAX) >= end;
        ensure!(is_near, "the slave has the log up to {held}, not up to {end}");
        match &self.switch.elections {
            Some(elections) => elections.check_in_sync(self.id).await,
            None => Ok(()),
        }
    }

    /// The route of this broker name at each name server.
    async fn routes(&self) -> Vec<anyhow::Result<Route>> {
        let NodeParts { broker, client, name_servers, .. } = self.parts;
        let (own, asked) = (&broker.unregistration(), &GetBrokerClusterInfo {});
        let ask = |addr: String| async move {
            let ((), body) =
                client.request_with_body(&addr, asked, "", RESPONSE_TIMEOUT_MS).await?;
            let mut names = json::from_trusted::<ClusterInfo>(&body)?.broker_addr_table;
            let mut slaves = names.remove(&*own.broker_name).unwrap_or_default().broker_addrs;
            let is_own = slaves.remove(&MASTER_ID).is_some_and(|master| own.broker_addr == master);
            anyhow::Ok(Route { addr, is_own, slaves })
        };
        join_all(name_servers.now().into_iter().map(ask)).await
    }

    /// Ends when a name server lacks this broker as the master, for example after a restart. Clients
    /// may then get the old route again.
    async fn until_out_of_routes(&self) -> String {
        loop {
            self.parts.runtime.sleep(ROUTE_POLL_INTERVAL).await;
            let routes = self.routes().await;
            if let Some(Route { addr, .. }) = routes.into_iter().flatten().find(|it| !it.is_own) {
                return format!("the name server {addr} no longer sends clients to the slave");
            }
        }
    }

    /// Fails unless all name servers name this broker as the master. Returns the other slaves.
    async fn slaves_in_routes(&self) -> anyhow::Result<BTreeSet<String>> {
        let mut all = BTreeSet::new();
        for route in self.routes().await {
            let Route { addr, is_own, slaves } = route?;
            ensure!(is_own, "the name server {addr} does not send clients to the slave");
            all.extend(slaves.into_values());
        }
        Ok(all)
    }

    /// The master's `brokerRole`, and its `transientStorePoolEnable`.
    async fn masters_keys(&self) -> anyhow::Result<(BrokerRole, bool)> {
        let master = &self.master;
        let keys = config_of(&self.parts.client, master, RESPONSE_TIMEOUT_MS).await?;
        let has_buffer = keys.get("transientStorePoolEnable") == Some("true");
        match keys.get("brokerRole") {
            Some("SYNC_MASTER") => Ok((BrokerRole::SyncMaster, has_buffer)),
            Some("ASYNC_MASTER") => Ok((BrokerRole::AsyncMaster, has_buffer)),
            _ => bail!("the configuration of {master} does not name a master's brokerRole"),
        }
    }

    /// The end of the master's log. Fails while acknowledged records may still be in a buffer after
    /// that end, which happens with `transientStorePoolEnable`.
    async fn final_end(&self) -> anyhow::Result<u64> {
        let (asked, limit_ms) = (GetBrokerRuntimeInfo {}, RETRY_TIMEOUT.as_millis() as u64);
        let answer = self.parts.client.request_with_body(&self.master, &asked, "", limit_ms).await;
        let KvTable { table } = json::from_trusted(&answer?.1)?;
        if let Some(rest) = table.get("remainHowManyDataToCommit").filter(|rest| *rest != "0 B") {
            bail!("the master has not written {rest} to its log");
        }
        let end = table.get("commitLogMaxOffset").and_then(|end| end.parse::<i64>().ok());
        Ok(end.context("the master does not say where its log ends")?.max(0) as u64)
    }

    /// Waits for the forwarded requests, and copies the tables and the log as they are then.
    async fn copy_tables(&self, has_buffer: bool) -> anyhow::Result<()> {
        let NodeParts { runtime, role, broker, store, .. } = self.parts;
        role.wait_until(FINAL_SYNC_TIMEOUT, || broker.is_idle()).await;
        let progress = self.tables().copy_tables().await?;
        let mut end = progress.log_end.0;
        if has_buffer {
            end = self.repeat(FINAL_SYNC_TIMEOUT, RETRY_DELAY, || self.final_end()).await?;
        }
        role.wait_until(FINAL_SYNC_TIMEOUT, || store.appended().0 >= end).await;
        Ok(runtime.spawn_blocking(move |runtime| progress.apply(runtime.now())).await??)
    }

    /// Returns the end of the old master's log.
    async fn take_role(
        &self,
        prepared: &PreparedTakeover,
    ) -> Result<PhysicalOffset, HandoverError> {
        if let Some(elections) = &self.switch.elections {
            let end = self.parts.store.appended();
            // The election may have taken effect although its answer is lost.
            let (limit, cause) = match elections.elect(self.id).await {
                Ok(()) => {
                    (RETRY_TIMEOUT, anyhow!("this broker is elected, but is not the master yet"))
                }
                Err(error) => (FINAL_SYNC_TIMEOUT, error.into()),
            };
            // The controller decides the roles, so only the routes are this broker's to undo.
            let leads = self.parts.role.wait_until(limit, || self.parts.broker.is_master()).await;
            return leads.then_some(end).ok_or(HandoverError::NothingDone(cause));
        }
        self.demote_master().await?;
        let end = self.repeat(RETRY_TIMEOUT, RETRY_DELAY, || self.final_end()).await;
        let end = PhysicalOffset(end.map_err(HandoverError::Unknown)?);
        if !self.parts.role.wait_until(RETRY_TIMEOUT, || self.parts.store.appended() >= end).await {
            let (held, end) = (self.parts.store.appended().0, end.0);
            let cause = anyhow!("the slave's log ends at {held}, the master's at {end}");
            return Err(HandoverError::Unknown(cause));
        }
        self.parts.role.stop_following().await;
        let registered = self.switch.become_master(prepared.kind, self.id).await;
        drop(registered.map_err(HandoverError::Unknown)?);
        Ok(end)
    }

    /// Gives the master the role of this slave. RocketMQ then refuses appends, and saves its file.
    async fn demote_master(&self) -> Result<(), HandoverError> {
        let keys = format!("brokerRole=SLAVE\nbrokerId={}\n", self.id);
        let request = Command::request(&UpdateBrokerConfig {}).with_body(keys);
        self.switch.ask(&self.master, request).await.map(drop)
    }

    /// The other slaves are still connected to the old master, and would learn of the new one only
    /// with their next registration. In controller mode, the controller tells them.
    async fn invite(&self, slaves: &BTreeSet<String>) {
        let invitation = self.parts.invitation();
        let slaves = slaves.iter().filter(|_| self.switch.elections.is_none());
        join_all(slaves.map(|slave| async {
            if let Err(error) =
                self.parts.client.request(slave, &invitation, RESPONSE_TIMEOUT_MS).await
            {
                skua_coverage::warn!(%error, "a slave follows only after its next registration");
            }
        }))
        .await;
    }
}

/// The brokers of this name, as the name server at `addr` lists them.
struct Route {
    addr: String,
    /// This broker is listed as the master.
    is_own: bool,
    slaves: BTreeMap<i64, String>,
}

/// The state just before the master loses its role.
struct PreparedTakeover {
    /// When requests began to wait.
    held_since: Instant,
    other_slaves: BTreeSet<String>,
    /// The `brokerRole` of the master.
    kind: BrokerRole,
}
