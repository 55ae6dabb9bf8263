//! Completes a master's log from its slaves before the master takes requests.
//!
//! A master that starts after a crash may have lost the end of its log. A store that was restored
//! from an older copy lacks the end, too, and an empty store lacks the whole log.
//!
//! A slave sends its log from its replication port, and the master follows it as a slave would.
//! A master that may have lost writes waits for its slaves for `maxWaitForReplicasMillis`.
//! The time starts when a name server answers. Otherwise the master asks only the
//! slaves that are there. A master that never had a slave asks nobody, unless its store is empty.
//!
//! A master with an empty store does not serve if it finds a slave that has messages, because nobody
//! would get those messages any more. The master takes no requests until an operator decides: either
//! the slave becomes the master, which is quick, or this store is filled from the slave, which may
//! take long. The master learns of such a slave from the name servers, which also remember a slave
//! that is away. So an empty master serves only after a name server has answered.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use skua_broker::REGISTERED_EPOCH_BITS;
use skua_broker::SlaveLinkStatus;
use skua_protocol::blocking::block_in_place;
use skua_protocol::body::{ClusterInfo, DataVersion};
use skua_protocol::names::HAD_SLAVES_KEY;
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::{GetBrokerClusterInfo, QueryDataVersion};
use skua_protocol::{Command, ReplicaSetId, ResponseCode, json};
use skua_store::Store;

use super::link::DisconnectReason;
use super::pair_epoch::PeerEpochs;
use super::peer_log::survey;
use super::slave::SlaveReplicator;
use super::{ReplicationState, tables};
use crate::last_run::Verdict;
use crate::name_server_entry::NameServerEntry;
use crate::parts::NodeParts;
use crate::repair_peers::LocalBroker;
use crate::replica_set::{REPLICA_SET_ID_FILE, id_at};
use crate::role::Promotion;
use crate::runtime::{Instant, RpcClient};
use crate::start_plan::EpochClaim;

/// How long a master with a log waits for name servers, which know the slaves. Without name servers
/// no new client finds this broker anyway.
const NAMESRV_WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two attempts to find slaves.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time limit of one answer, in milliseconds.
const RPC_TIMEOUT_MS: u64 = 1_000;
/// The time limit for the answer of a slave that may have missing records, in milliseconds. Two
/// attempts fit into the default of `maxWaitForReplicasMillis`.
const LOG_QUERY_TIMEOUT_MS: u64 = 2_400;
/// How long to wait for further name servers after one has answered.
const NAMESRV_GRACE_PERIOD: Duration = Duration::from_millis(100);
/// How long a master that waits for copies waits for the slaves that it has asked, in milliseconds.
pub(crate) const SLAVE_CONNECT_TIMEOUT_MS: i64 = 5_000;
/// The pause after a failed promotion.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often a master that does not serve logs the reason.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// An operator creates this file in the store's root to have an empty store filled from a slave.
/// The file stays until the log is complete.
const FILL_MARKER_FILE: &str = "filling";

/// The part of its log that a starting master may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissingLog {
    /// The end of the log, which this many slaves may have.
    End { slaves: usize },
    /// The whole log: the store is empty and the name servers know slaves, or the store is being
    /// filled.
    Everything,
    /// The whole log or nothing: the store is empty and no name server answers.
    Unknown,
}

/// The facts that a starting master has about its slaves.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SlaveFacts {
    /// An operator has created the file `filling`.
    pub is_filling: bool,
    /// The number of brokers in the file `members`; `None` if this master never had a slave.
    pub noted: Option<usize>,
    /// For an empty store: whether the name servers know or remember a slave. `None` if none answers.
    pub are_known: Option<bool>,
    /// The slaves that have answered, and those of them with a longer log.
    pub answered: usize,
    pub ahead: usize,
}

impl SlaveFacts {
    pub(crate) fn missing_log(&self, is_empty: bool, verdict: Verdict) -> Option<MissingLog> {
        match (self.noted, self.are_known) {
            _ if self.is_filling => Some(MissingLog::Everything),
            (Some(slaves), _) if verdict == Verdict::MayHaveLost => {
                Some(MissingLog::End { slaves })
            }
            (_, None) if is_empty => Some(MissingLog::Unknown),
            (_, Some(true)) if is_empty => Some(MissingLog::Everything),
            _ => (self.ahead > 0).then_some(MissingLog::End { slaves: self.ahead }),
        }
    }
}

/// Finds the slaves of a starting master.
#[derive(Clone)]
pub(crate) struct SlaveDiscovery {
    pub own: Arc<LocalBroker>,
    pub client: RpcClient,
    /// Tells a master with an empty store that it has lost its disk. The value is the store's root, so
    /// that another installation with the same names does not count.
    had_slaves: NameServerEntry,
}

impl SlaveDiscovery {
    pub(crate) fn new(own: Arc<LocalBroker>, client: RpcClient) -> Self {
        let (namesrvs, names) = (own.name_servers.clone(), &own.settings.broker);
        let had_slaves = NameServerEntry::new(HAD_SLAVES_KEY, client.clone(), namesrvs, names);
        Self { own, client, had_slaves }
    }

    /// Keeps the entry `hadSlaves` at all name servers. Never ends.
    pub(super) async fn keep_had_slaves(self) {
        self.had_slaves.keep(&self.own.runtime, &self.own.root().to_string_lossy()).await;
    }

    fn is_filling(&self) -> bool {
        self.own.runtime.disk().exists(&self.own.root().join(FILL_MARKER_FILE))
    }

    /// Asks name servers only if the store is empty or may have slaves. The name servers get
    /// [`RPC_TIMEOUT_MS`] to answer, and the slaves the same time again.
    pub(crate) async fn read_facts(
        &self,
        store: &Store,
        noted: Option<usize>,
        may_have_slaves: bool,
    ) -> SlaveFacts {
        let mut facts =
            SlaveFacts { is_filling: self.is_filling(), noted, ..SlaveFacts::default() };
        if store.appended() == store.min_physical_offset() {
            let (addrs, has_lost) = tokio::join!(self.addresses(), self.has_lost_store());
            facts.are_known = addrs.zip(has_lost).map(|(addrs, lost)| !addrs.is_empty() || lost);
        } else if may_have_slaves {
            let addrs = self.addresses().await.unwrap_or_default();
            let surveys = addrs.iter().map(|addr| survey(&self.client, addr, RPC_TIMEOUT_MS));
            for slave in join_all(surveys).await.iter().flatten() {
                facts.answered += 1;
                facts.ahead += usize::from(slave.end > store.appended().0);
            }
        }
        facts
    }

    /// The addresses of this broker's slaves, as the name servers know them. `None` if no name
    /// server answers.
    async fn addresses(&self) -> Option<BTreeSet<String>> {
        let slaves = self.other_brokers().await?.into_iter().filter(|(id, _)| *id != MASTER_ID);
        Some(slaves.map(|(_, addr)| addr).collect())
    }

    /// Whether this store is new, although a master in its place has had a slave. `None` if no name
    /// server answers.
    async fn has_lost_store(&self) -> Option<bool> {
        if self.own.runtime.disk().exists(&self.own.root().join(REPLICA_SET_ID_FILE)) {
            return Some(false);
        }
        let found = self.had_slaves.read().await;
        let is_own = found.values.iter().any(|root| self.own.root() == Path::new(root));
        (is_own || !found.is_silent).then_some(is_own)
    }

    /// The latest epoch with which the master at `addr` has registered.
    pub(super) async fn listed_epoch(&self, addr: &str) -> Option<i64> {
        let names = &self.own.settings.broker;
        let query = &QueryDataVersion {
            broker_name: names.broker_name.as_str().into(),
            broker_addr: addr.into(),
            cluster_name: names.broker_cluster_name.as_str().into(),
            broker_id: MASTER_ID,
        };
        let ask = |namesrv: String| async move {
            let asked = self.client.request_with_body(&namesrv, query, "{}", RPC_TIMEOUT_MS);
            let version = json::from_slice::<DataVersion>(&asked.await.ok()?.1).ok()?;
            Some(version.state_version % (1 << REGISTERED_EPOCH_BITS))
        };
        join_all(self.own.name_servers.now().into_iter().map(ask)).await.into_iter().max()?
    }

    /// The ids and addresses of all other brokers of this name. `None` if no name server answers.
    pub(crate) async fn other_brokers(&self) -> Option<Vec<(i64, String)>> {
        let ask = |namesrv: String| async move {
            let asked = Command::request(&GetBrokerClusterInfo {});
            let answer = self.client.call(&namesrv, asked, RPC_TIMEOUT_MS).await.ok()?;
            // A name server that refuses the question will never name a slave.
            let is_busy = answer.code == ResponseCode::SystemBusy as i32;
            (!is_busy).then(|| json::from_trusted::<ClusterInfo>(&answer.body).unwrap_or_default())
        };
        let mut asking: FuturesUnordered<_> =
            self.own.name_servers.now().into_iter().map(ask).collect();
        let mut told = Vec::new();
        loop {
            let next = if told.is_empty() {
                asking.next().await
            } else {
                self.own.runtime.timeout(NAMESRV_GRACE_PERIOD, asking.next()).await.unwrap_or(None)
            };
            let Some(answer) = next else { break };
            told.extend(answer);
        }
        if told.is_empty() && self.own.name_servers.is_configured() {
            return None;
        }
        let names = &self.own.settings.broker;
        let groups =
            told.iter_mut().filter_map(|it| it.broker_addr_table.remove(&names.broker_name));
        let groups = groups.filter(|group| group.cluster == names.broker_cluster_name);
        let addrs = groups.flat_map(|group| group.broker_addrs);
        Some(addrs.filter(|(_, addr)| *addr != self.own.address).collect())
    }
}

/// Fetches the missing records and then lets the broker serve. Sets `serves` to true when it does.
pub(super) async fn run(shared: Arc<ReplicationState>, lacks: MissingLog, claim: EpochClaim) {
    let parts = &*shared.parts;
    let NodeParts { runtime, broker, store, role, slaves, serves, .. } = parts;
    let (before, asked, must) = (store.appended(), BTreeSet::new(), slaves.is_filling());
    let mut completion =
        LogRecoveryFromSlaves { shared: &shared, parts, lacks, claim, asked, must };
    completion.take_all().await;
    let promotion = Promotion {
        epoch: completion.check_epoch().await.or(Some(0)),
        succession: role.last_run.succession(),
        // The slaves that were asked will follow in a moment.
        slaves_come_ms: (!completion.asked.is_empty()).then_some(SLAVE_CONNECT_TIMEOUT_MS),
    };
    let mut said = String::new();
    // This broker registers with the name servers as soon as it serves.
    while let Err(error) = role.promote(promotion, || Ok(())).await.map(drop) {
        let error = crate::text::with_causes(&error);
        if std::mem::replace(&mut said, error.clone()) != error {
            skua_coverage::error!(error, "this master cannot serve yet");
        }
        runtime.sleep(RETRY_DELAY).await;
    }
    broker.set_slave_view(SlaveLinkStatus::default());
    serves.send_replace(true);
    tracing::info!(from = before.0, to = store.appended().0, "this master serves");
}

struct LogRecoveryFromSlaves<'a> {
    shared: &'a Arc<ReplicationState>,
    parts: &'a NodeParts,
    lacks: MissingLog,
    claim: EpochClaim,
    /// Slaves that have no more records to give.
    asked: BTreeSet<String>,
    /// True if a slave has messages while this store is empty or incomplete.
    must: bool,
}

impl LogRecoveryFromSlaves<'_> {
    async fn take_all(&mut self) {
        let runtime = &self.parts.runtime;
        if self.lacks == MissingLog::Unknown {
            let Some(lacks) = self.wait_for_name_server().await else { return };
            self.lacks = lacks;
        }
        let (part, needed, mut limit) = match self.lacks {
            MissingLog::End { slaves } => ("the end", slaves, NAMESRV_WAIT_TIMEOUT),
            MissingLog::Everything | MissingLog::Unknown => ("everything", 1, Duration::MAX),
        };
        skua_coverage::info!(part, "this master asks its slaves for what its log may lack");
        let mut began = runtime.instant();
        let mut said: Option<Instant> = None;
        let (mut has_lost, mut has_heard, mut warned) = (false, false, None);
        loop {
            let before = self.parts.store.appended();
            let addrs = self.parts.slaves.addresses().await;
            if addrs.is_some() && !std::mem::replace(&mut has_heard, true) {
                // If the name servers were lost together with the master, the slaves register again
                // within seconds.
                began = runtime.instant();
            }
            if has_heard {
                // An operator can lower the key during the wait.
                let ms = self.parts.broker.current_settings().broker.max_wait_for_replicas_ms;
                limit = Duration::from_millis(ms.unsigned_abs());
            }
            for addr in addrs.unwrap_or_default() {
                if self.asked.contains(&addr) {
                    continue;
                }
                let (is_empty, must) = (self.is_empty(), self.must);
                match self.take(&addr).await {
                    Ok(()) => drop(self.asked.insert(addr)),
                    Err(error)
                        if must != self.must
                            || said.is_none_or(|said| runtime.elapsed(said) > WARN_INTERVAL) =>
                    {
                        said = Some(runtime.instant());
                        let error = crate::text::with_causes(&error);
                        if self.must {
                            self.refuse(&addr, &error);
                        } else if !is_empty {
                            skua_coverage::info!(
                                slave = addr,
                                error,
                                "a slave does not send its log"
                            );
                        }
                    }
                    Err(_) => {}
                }
            }
            if self.parts.store.appended() > before {
                // A slave that sends its log is not late, even if its connection has ended.
                began = runtime.instant();
            }
            let is_done = self.asked.len() >= needed;
            let is_late = runtime.elapsed(began) > limit;
            if self.lacks == MissingLog::Everything && !self.must && !is_done {
                has_lost = self.parts.slaves.has_lost_store().await != Some(false);
                if has_lost
                    && is_late
                    && warned.is_none_or(|at| runtime.elapsed(at) > WARN_INTERVAL)
                {
                    warned = Some(runtime.instant());
                    self.wait_for_slave();
                }
            }
            if !self.must && (is_done || is_late && !has_lost) {
                if !is_done {
                    skua_coverage::warn!(
                        waited_ms = limit.as_millis() as u64,
                        "not every slave answered; records that only those slaves have are missing"
                    );
                }
                return;
            }
            runtime.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a name server says whether this empty master may lack messages.
    async fn wait_for_name_server(&self) -> Option<MissingLog> {
        let NodeParts { runtime, store, slaves, role, .. } = self.parts;
        let mut said: Option<Instant> = None;
        loop {
            if said.is_none_or(|said| runtime.elapsed(said) > WARN_INTERVAL) {
                said = Some(runtime.instant());
                skua_coverage::warn!(
                    namesrvAddr = self.parts.name_servers.now().join(";"),
                    "the store of this master is empty, and no name server answers. This broker takes \
                     no requests until one does, because the name servers know whether a slave has \
                     its messages. Start a name server, or correct namesrvAddr"
                );
            }
            runtime.sleep(POLL_INTERVAL).await;
            let facts = slaves.read_facts(store, None, false).await;
            let lacks = facts.missing_log(self.is_empty(), role.last_run.verdict());
            if lacks != Some(MissingLog::Unknown) {
                // A name server that has lost its disk may not know a slave that has connected here.
                let may_have_slave = self.shared.connected.notified().now_or_never();
                return lacks.or(may_have_slave.map(|()| MissingLog::Everything));
            }
        }
    }

    /// Decides about the epoch again, because further replicas may answer by now. Does not return if
    /// this broker must not be master.
    async fn check_epoch(&self) -> Option<i64> {
        let NodeParts { runtime, slaves, peers, .. } = self.parts;
        let epochs = PeerEpochs::ask(slaves, peers, &self.shared.replica_set, &[]).await;
        match self.claim.decide(epochs, runtime.now()) {
            Ok(epoch) => return epoch,
            Err(other) => other.give_way(self.shared).await,
        }
        std::future::pending().await
    }

    fn is_empty(&self) -> bool {
        self.parts.store.appended() == self.parts.store.min_physical_offset()
    }

    fn refuse(&self, addr: &str, error: &str) {
        let filling = self.parts.slaves.own.root().join(FILL_MARKER_FILE);
        let why = format!(
            "the store of this master is empty or incomplete, but its slave {addr} has messages. This \
             broker takes no requests, because nobody would get those messages any more: {error}. \
             Either make the slave the master: set brokerId=0 and brokerRole=ASYNC_MASTER or \
             SYNC_MASTER in its file and restart it, then set brokerId=1 and brokerRole=SLAVE here \
             and restart this broker. Or have this store filled from the slave first: `touch {}`. \
             Or, if the messages are not wanted, stop the slave, run `skua store set-aside` there, \
             and restart both",
            filling.display()
        );
        self.say(why);
    }

    fn wait_for_slave(&self) {
        self.say(format!(
            "the store of this master is empty, but the name servers know that it had a slave. This \
             broker takes no requests until that slave answers, because it may have messages. Start \
             the slave. If it is gone for good, run `{}`",
            self.parts.slaves.had_slaves.how_to_remove()
        ));
    }

    fn say(&self, why: String) {
        skua_coverage::error!("{why}");
        let mut view = SlaveLinkStatus::default();
        (view.error, view.diverged) = (Some(why), true);
        self.parts.broker.set_slave_view(view);
    }

    /// Fetches the records after the end of this log from the slave, if the logs are equal up to
    /// there.
    async fn take(&mut self, addr: &str) -> anyhow::Result<()> {
        let NodeParts { runtime, store, role, client, slaves, .. } = self.parts;
        let was_empty = self.is_empty();
        let survey = survey(client, addr, LOG_QUERY_TIMEOUT_MS).await?;
        let set = self.shared.replica_set.clone();
        let id =
            if survey.is_skua { id_at(client, addr, LOG_QUERY_TIMEOUT_MS).await? } else { None };
        // An operator decides whether an empty store is filled, whatever its id is.
        if !was_empty && let Some((own, other)) = ReplicaSetId::conflict(set.id(), id) {
            bail!("it belongs to replica set {other}, but this master to replica set {own}");
        }
        if survey.end <= store.appended().0 && !self.must {
            // The slave would refuse a new id, although neither broker has a message.
            if let Some(id) = id.filter(|_| was_empty && set.id().is_none()) {
                set.adopt(id).await?;
            }
            return Ok(());
        }
        if self.lacks == MissingLog::Everything {
            self.must = true;
            ensure!(slaves.is_filling(), "an operator must decide");
            block_in_place(|| runtime.disk().sync_dir(slaves.own.root()))?;
        }
        let last_file = survey.end - survey.end % store.commit_log_file_size();
        if was_empty && !survey.is_skua && survey.min < last_file {
            bail!("a slave of RocketMQ sends only its last commit log file");
        }
        if let Some(id) = id.filter(|_| was_empty && self.must) {
            set.adopt(id).await?;
        }
        // A copy of the successor's epoch would make this master its equal.
        self.check_epoch().await;
        // This store is old or lost, and the real one may have had more than this slave.
        let last_run = role.last_run.clone();
        runtime.spawn_blocking(move |_| last_run.note_behind()).await?;
        let from = if was_empty { survey.min } else { store.appended().0 };
        if self.must {
            let to = survey.end;
            skua_coverage::warn!(
                slave = addr,
                from,
                to,
                "the empty store of this master is being filled"
            );
        }
        let mut slave = SlaveReplicator::of_master(self.shared.clone(), addr);
        let end = tokio::select! {
            biased;
            _ = role.wait_until(Duration::MAX, || store.appended().0 >= survey.end) => None,
            (end, _) = slave.connection(&survey.ha) => Some(end),
        };
        match end {
            None => {}
            Some(DisconnectReason::Link(link_error))
                if link_error.is_divergence() && !self.must =>
            {
                skua_coverage::warn!(slave = addr, trouble = %link_error, "no records are taken from a slave, because its log differs");
                return Ok(());
            }
            Some(end) => return Err(anyhow!(end.to_string())),
        }
        let to = store.appended();
        if self.must {
            store.flushed(to).await?;
            role.wait_until(Duration::MAX, || store.dispatched() >= to).await;
            tables::complete_from(self.shared, addr, survey.is_skua).await?;
            block_in_place(|| runtime.disk().remove(&slaves.own.root().join(FILL_MARKER_FILE)))?;
            self.must = false;
        }
        skua_coverage::warn!(slave = addr, from, to = to.0, "the log was completed from a slave");
        Ok(())
    }
}
