//! Keeps a replaced master from serving, where no election does that.
//!
//! Each promotion begins an epoch, which is the state version of the topics in the log. A restart
//! does not. A master flushes its log before a slave follows, so a later epoch at any replica is
//! another master's. A master that hears of one records that, and no longer starts as master.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use skua_protocol::names::MASTER_ID;

use super::ReplicationState;
use super::from_slaves::SlaveDiscovery;
use crate::last_run::Verdict;
use crate::parts::NodeParts;
use crate::repair_peers::RepairPeers;
use crate::replica_set::ReplicaSet;

/// How often a master asks the replicas that do not follow it.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The latest epochs of the other brokers of this replica set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerEpochs {
    /// The epoch of a master that answers.
    pub of_master: Option<i64>,
    /// This includes slaves.
    pub of_any: Option<i64>,
    /// The epoch of a silent master that a name server lists. It proves nothing, because anybody can
    /// register with this name.
    pub listed: Option<i64>,
}

impl PeerEpochs {
    /// Asks the known and the listed brokers, except the `followers`, which may be reading old epochs.
    pub(crate) async fn ask(
        slaves: &SlaveDiscovery,
        peers: &RepairPeers,
        set: &ReplicaSet,
        followers: &[Option<i64>],
    ) -> Self {
        let mut brokers = BTreeMap::from_iter(peers.addresses().into_iter().map(|it| (it, false)));
        let listed = slaves.other_brokers().await.unwrap_or_default();
        for (id, addr) in &listed {
            *brokers.entry(addr.clone()).or_default() |= *id == MASTER_ID;
        }
        brokers.retain(|addr, is_master| {
            *is_master || !listed.iter().any(|it| it.1 == *addr && followers.contains(&Some(it.0)))
        });
        let ask = |(addr, is_master): (String, bool)| async move {
            match set.epochs_at(slaves, &addr).await {
                Err(_) if is_master && set.id().is_some() => {
                    Self { listed: slaves.listed_epoch(&addr).await, ..Self::default() }
                }
                answer => answer.unwrap_or_default(),
            }
        };
        let answers = join_all(brokers.into_iter().map(ask)).await;
        answers.into_iter().fold(Self::default(), |all, one| Self {
            of_master: all.of_master.max(one.of_master),
            of_any: all.of_any.max(one.of_any),
            listed: all.listed.max(one.listed),
        })
    }
}

/// The reasons why a broker does not start as master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherMaster {
    Runs,
    IsLater,
    /// See [`PeerEpochs::listed`]. The broker does not remember this reason.
    IsListed,
}

impl OtherMaster {
    pub(crate) fn refusal(self, root: &Path) -> anyhow::Error {
        const RUNS: &str = "it was a slave or is restored, and its master still runs. Set \
            brokerRole=SLAVE and a free brokerId, and use `skua cluster switch`. Or stop that master first";
        let replaced = format!(
            "this master was replaced by another broker of its name. Set brokerRole=SLAVE and a free \
             brokerId here. To give up the messages of that broker instead, stop it and run \
             `echo restored > {}`",
            root.join(skua_store::LAST_RUN_FILE).display()
        );
        let cause = match self {
            Self::Runs => RUNS,
            Self::IsLater => &replaced,
            Self::IsListed => {
                "a name server says that this master was replaced, but the broker that it \
                lists does not answer. Find that broker with `skua doctor`"
            }
        };
        anyhow::anyhow!("this broker cannot start as master: {cause}")
    }

    /// Ends the role of this master, and restarts the process. That start fails with the reason.
    pub(super) async fn give_way(self, shared: &ReplicationState) {
        skua_coverage::error!(other = ?self, "this master stops, because its pair has another one");
        let NodeParts { runtime, role, .. } = &*shared.parts;
        role.demote(MASTER_ID).await;
        if self == Self::IsLater {
            let last_run = role.last_run.clone();
            let _ = runtime.spawn_blocking(move |_| last_run.set(Verdict::Replaced)).await;
        }
        shared.restart.notify_one();
    }
}

/// Stops the running master when it hears of a later epoch. Name servers are asked only after a hint.
pub(super) async fn watch(shared: Arc<ReplicationState>) {
    let NodeParts { runtime, role, store, replicas, slaves, peers, .. } = &*shared.parts;
    let replica_set = &shared.replica_set;
    let is_later = |epoch| role.broker.is_master() && epoch > Some(role.broker.logged_epoch());
    loop {
        let mut has_hint = runtime.timeout(POLL_INTERVAL, role.outdated.notified()).await.is_ok();
        let links = replicas.views(store.appended().0);
        let followers = Vec::from_iter(links.iter().map(|it| it.progress.broker_id));
        let known = peers.addresses();
        if !has_hint && role.broker.is_master() && followers.len() < known.len() {
            let questions = known.iter().map(|addr| replica_set.epochs_at(slaves, addr));
            has_hint =
                join_all(questions).await.into_iter().flatten().any(|it| is_later(it.of_any));
        }
        if has_hint
            && peers.count().is_some()
            && is_later(PeerEpochs::ask(slaves, peers, replica_set, &followers).await.of_any)
        {
            return OtherMaster::IsLater.give_way(&shared).await;
        }
    }
}
