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

use futures_util::future::join_all;
use skua_broker::{MasterClient, Role, TakeoverPhase};
use skua_config::{BrokerRole, Properties};
use skua_protocol::body::{ClusterInfo, KvTable};
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::{
    GetBrokerClusterInfo, GetBrokerConfig, GetBrokerRuntimeInfo, HandOverResponse,
    UpdateBrokerConfig,
};
use skua_protocol::{Command, PhysicalOffset, json};

use super::{LAG_BYTES_MAX, MasterSwitch, RESPONSE_TIMEOUT_MS, RETRY_DELAY, RETRY_TIMEOUT};
use crate::parts::NodeParts;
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
    ) -> Result<HandOverResponse, String> {
        let mut stops = self.switch.stops.subscribe();
        let prepared = tokio::select! {
            biased;
            () = async { drop(stops.wait_for(|stops| *stops).await) } => Err("this broker stops".to_owned()),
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
                skua_coverage::warn!(cause, "the role is not taken over");
                self.give_routes_back(refresh).await;
                Err(match self.check_roles() {
                    Ok(()) => format!("{cause}. {master} is still the master"),
                    Err(_) => format!("{cause}. `skua cluster status` shows the roles"),
                })
            }
            Err(HandoverError::Unknown(cause)) => {
                self.parts.broker.set_takeover(None).await;
                self.parts.role.follow(self.id).await;
                Err(format!(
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
        let own = self.parts.broker.unregistration().broker_addr;
        let has_left = || async {
            // A name server that does not answer may still name this broker.
            let names_other = |(_, members): (_, Result<BTreeMap<i64, String>, _>)| {
                members.is_ok_and(|it| it.get(&MASTER_ID).is_none_or(|master| own != *master))
            };
            self.routes().await.into_iter().all(names_other)
        };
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

    fn check_roles(&self) -> Result<(), String> {
        let leadership = self.parts.broker.leadership();
        let is_same = leadership.role == Role::Slave(self.id)
            && leadership.master.address.as_ref() == Some(&self.master);
        is_same.then_some(()).ok_or_else(|| "the roles have changed meanwhile".to_owned())
    }

    /// Moves the clients here, lets their requests wait, and copies the tables.
    async fn prepare(
        &self,
        catch_up: Duration,
        refresh: Duration,
    ) -> Result<PreparedTakeover, String> {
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
            cause = self.until_out_of_routes() => return Err(cause),
            () = runtime.sleep(refresh) => {}
        }
        self.repeat(catch_up, ROUTE_POLL_INTERVAL, || async {
            self.check_near().await?;
            let other_slaves = self.slaves_in_routes().await?;
            let (kind, has_buffer) = self.masters_keys().await?;
            // The promotion flushes the log while requests wait, so little must be left for it.
            let store = self.parts.store.clone();
            let flushed = runtime.spawn_blocking(move |_| store.flush_now()).await;
            flushed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
            let held_since = runtime.instant();
            drop(broker.set_takeover(Some(TakeoverPhase::Holding)));
            let copied = runtime.timeout(FINAL_SYNC_TIMEOUT, self.copy_tables(has_buffer)).await;
            let slow = |_| format!("the master's tables were not copied in {FINAL_SYNC_TIMEOUT:?}");
            if let Err(cause) = copied.map_err(slow).flatten() {
                drop(broker.set_takeover(Some(TakeoverPhase::Forwarding)));
                return Err(cause);
            }
            Ok(PreparedTakeover { held_since, other_slaves, kind })
        })
        .await
    }

    /// Repeats `attempt` until it succeeds or `limit` is over. Ends when the master changes.
    async fn repeat<T, Attempt: Future<Output = Result<T, String>>>(
        &self,
        limit: Duration,
        pause: Duration,
        attempt: impl Fn() -> Attempt,
    ) -> Result<T, String> {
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
    async fn check_near(&self) -> Result<(), String> {
        let end = self.tables().check_log().await.map_err(|error| error.to_string())?.0;
        let held = self.parts.store.appended().0;
        if !self.parts.broker.is_connected_to_java_master() {
            return Err("this slave does not follow a master of RocketMQ".to_owned());
        }
        if held.saturating_add(LAG_BYTES_MAX) < end {
            return Err(format!("the slave has the log up to {held}, not up to {end}"));
        }
        match &self.switch.elections {
            Some(elections) => elections.check_in_sync(self.id).await,
            None => Ok(()),
        }
    }

    /// The brokers of this name by id, at each name server.
    async fn routes(&self) -> Vec<(String, Result<BTreeMap<i64, String>, String>)> {
        let name = &self.parts.broker.unregistration().broker_name;
        let members = |addr: String| async move {
            let asked = GetBrokerClusterInfo {};
            let answer =
                self.parts.client.request_with_body(&addr, &asked, "", RESPONSE_TIMEOUT_MS).await;
            let info = answer.map_err(|error| error.to_string()).and_then(|((), body)| {
                json::from_trusted::<ClusterInfo>(&body).map_err(|error| error.to_string())
            });
            let data = info.map(|mut info| info.broker_addr_table.remove(&**name));
            (addr, data.map(|data| data.unwrap_or_default().broker_addrs))
        };
        join_all(self.parts.name_servers.now().into_iter().map(members)).await
    }

    /// Ends when a name server lacks this broker as the master, for example after a restart. Clients
    /// may then get the old route again.
    async fn until_out_of_routes(&self) -> String {
        let own = self.parts.broker.unregistration().broker_addr;
        loop {
            self.parts.runtime.sleep(ROUTE_POLL_INTERVAL).await;
            for (addr, members) in self.routes().await {
                if members.is_ok_and(|it| it.get(&MASTER_ID).is_none_or(|master| own != *master)) {
                    return format!("the name server {addr} no longer sends clients to the slave");
                }
            }
        }
    }

    /// Fails unless all name servers name this broker as the master. Returns the other slaves.
    async fn slaves_in_routes(&self) -> Result<BTreeSet<String>, String> {
        let (own, mut slaves) = (self.parts.broker.unregistration().broker_addr, BTreeSet::new());
        for (addr, members) in self.routes().await {
            let mut members = members?;
            if members.remove(&MASTER_ID).is_none_or(|master| own != master) {
                return Err(format!("the name server {addr} does not send clients to the slave"));
            }
            slaves.extend(members.into_values());
        }
        Ok(slaves)
    }

    /// The master's `brokerRole`, and its `transientStorePoolEnable`.
    async fn masters_keys(&self) -> Result<(BrokerRole, bool), String> {
        let (master, asked) = (&self.master, GetBrokerConfig {});
        let answer =
            self.parts.client.call(master, Command::request(&asked), RESPONSE_TIMEOUT_MS).await;
        let keys = Properties::parse(&answer.map_err(|error| error.to_string())?.body, master);
        let value = |key| keys.iter().find(|entry| entry.key == key).map(|entry| &*entry.value);
        let has_buffer = value("transientStorePoolEnable") == Some("true");
        match value("brokerRole") {
            Some("SYNC_MASTER") => Ok((BrokerRole::SyncMaster, has_buffer)),
            Some("ASYNC_MASTER") => Ok((BrokerRole::AsyncMaster, has_buffer)),
            _ => Err(format!("the configuration of {master} does not name a master's brokerRole")),
        }
    }

    /// The end of the master's log. Fails while acknowledged records may still be in a buffer after
    /// that end, which happens with `transientStorePoolEnable`.
    async fn final_end(&self) -> Result<u64, String> {
        let (asked, limit_ms) = (GetBrokerRuntimeInfo {}, RETRY_TIMEOUT.as_millis() as u64);
        let answer = self.parts.client.request_with_body(&self.master, &asked, "", limit_ms).await;
        let ((), body) = answer.map_err(|error| error.to_string())?;
        let KvTable { table } = json::from_trusted(&body).map_err(|error| error.to_string())?;
        if let Some(rest) = table.get("remainHowManyDataToCommit").filter(|rest| *rest != "0 B") {
            return Err(format!("the master has not written {rest} to its log"));
        }
        let end = table.get("commitLogMaxOffset").and_then(|end| end.parse::<i64>().ok());
        Ok(end.ok_or("the master does not say where its log ends")?.max(0) as u64)
    }

    /// Waits for the forwarded requests, and copies the tables and the log as they are then.
    async fn copy_tables(&self, has_buffer: bool) -> Result<(), String> {
        self.parts.role.wait_until(FINAL_SYNC_TIMEOUT, || self.parts.broker.is_idle()).await;
        let progress = self.tables().copy_tables().await.map_err(|error| error.to_string())?;
        let mut end = progress.log_end.0;
        if has_buffer {
            end = self.repeat(FINAL_SYNC_TIMEOUT, RETRY_DELAY, || self.final_end()).await?;
        }
        self.parts
            .role
            .wait_until(FINAL_SYNC_TIMEOUT, || self.parts.store.appended().0 >= end)
            .await;
        let applied =
            self.parts.runtime.spawn_blocking(move |runtime| progress.apply(runtime.now()));
        applied.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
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
                    (RETRY_TIMEOUT, "this broker is elected, but is not the master yet".to_owned())
                }
                Err(error) => (FINAL_SYNC_TIMEOUT, error.to_string()),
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
            let cause = format!("the slave's log ends at {held}, the master's at {end}");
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

/// The state just before the master loses its role.
struct PreparedTakeover {
    /// When requests began to wait.
    held_since: Instant,
    other_slaves: BTreeSet<String>,
    /// The `brokerRole` of the master.
    kind: BrokerRole,
}
