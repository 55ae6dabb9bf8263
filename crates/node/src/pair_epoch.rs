//! Keeps a replaced master from serving, where no election does that.
//!
//! Each promotion begins an epoch, which is the state version of the topics in the log. A restart
//! does not. A master asks the other masters of its name at its start, and when a name server prefers
//! one of them. If one has a later epoch, this broker records that, and no longer starts as master.

use std::path::Path;
use std::sync::Arc;

use futures_util::future::join_all;
use skua_protocol::names::MASTER_ID;

use crate::last_run::Verdict;
use crate::replica_set::ReplicaSet;
use crate::role::RoleChanger;
use crate::runtime::RpcClient;

/// The time limit of one answer.
const RPC_TIMEOUT_MS: u64 = 1_000;

/// The latest epochs of the other brokers of this replica set that answer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerEpochs {
    pub of_master: Option<i64>,
    pub of_any: Option<i64>,
}

impl PeerEpochs {
    /// `brokers` has the ids and addresses that the name servers list.
    pub(crate) async fn ask(
        client: &RpcClient,
        set: &ReplicaSet,
        brokers: &[(i64, String)],
    ) -> Self {
        let questions = brokers.iter().map(|(_, addr)| set.epoch_at(client, addr, RPC_TIMEOUT_MS));
        let mut latest = Self::default();
        for ((id, _), answer) in brokers.iter().zip(join_all(questions).await) {
            let epoch = answer.ok().flatten();
            latest.of_any = latest.of_any.max(epoch);
            if *id == MASTER_ID {
                latest.of_master = latest.of_master.max(epoch);
            }
        }
        latest
    }

    /// The epoch that a starting master begins; `None` if it goes on in its `own`.
    pub(crate) fn next(self, own: i64, verdict: Verdict) -> Result<Option<i64>, OtherMaster> {
        match verdict {
            // The running master may have acknowledged messages which this slave lacks.
            Verdict::Slave if self.of_master >= Some(own) => Err(OtherMaster::Runs),
            // This skips the epoch of a handover whose first record has not reached this slave.
            Verdict::Slave => Ok(Some(own.max(self.of_any.unwrap_or(0)).saturating_add(2))),
            Verdict::Replaced => Err(OtherMaster::IsLater),
            _ if self.of_master > Some(own) => Err(OtherMaster::IsLater),
            _ => Ok(None),
        }
    }
}

/// The reasons why a broker does not start as master.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum OtherMaster {
    Runs,
    IsLater,
}

impl OtherMaster {
    pub(crate) fn refusal(self, root: &Path) -> anyhow::Error {
        let cause = match self {
Self::Runs => "it was a slave, and its master still runs. Set brokerRole=SLAVE and its old brokerId \
                 again, and use `skua cluster switch`. Or stop that master first".to_owned(),
Self::IsLater => format!(
                "this master was replaced by another broker of its name. Set brokerRole=SLAVE and a \
                 free brokerId here. If the other broker is lost for good with its messages, run \
                 `echo restored > {}`", root.join(skua_store::LAST_RUN_FILE).display()),
};
        anyhow::anyhow!("this broker cannot start as master: {cause}")
    }
}

/// Handles a name server that has ignored a registration of `epoch`, because `holder` has a later one.
pub(crate) async fn check_holder(
    role: &Arc<RoleChanger>,
    client: &RpcClient,
    holder: &str,
    epoch: i64,
) {
    let Some(set) = role.pair() else { return };
    // Anybody can register with this name, so only the holder's own answer counts.
    let is_later =
        set.epoch_at(client, holder, RPC_TIMEOUT_MS).await.is_ok_and(|it| it > Some(epoch));
    if is_later && role.broker.is_master() && role.broker.logged_epoch() == epoch {
        skua_coverage::error!(
            holder,
            epoch,
            "this master stops, because another one has a later epoch"
        );
        role.retire().await;
    }
}
