//! The replica set id of a store, for masters with slaves and in controller mode. A Raft group keeps
//! its id, the origin, in its own files.
//!
//! A broker draws the id when it becomes master without one. Its slaves save that id before they copy
//! anything. The id belongs to the log, so it stays in every change of the role.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use anyhow::Context;
use skua_acl::Credentials;
use skua_broker::GROUP_ORIGIN_FIELD;
use skua_protocol::request::GetBrokerHaStatus;
use skua_protocol::sync::lock;
use skua_protocol::{Command, ReplicaSetId};
use skua_remoting::{CallError, ServerCheck};
use skua_store::Store;

use crate::peer_auth::PeerAuth;
use crate::replication::from_slaves::SlaveDiscovery;
use crate::replication::pair_epoch::PeerEpochs;
use crate::runtime::{RpcClient, Runtime};

/// The file in the store's root. It has the id, the word `drawn` or `adopted`, and a CRC of both.
pub(crate) const REPLICA_SET_ID_FILE: &str = "replicaSetId";

/// The replica set that a store belongs to.
pub(crate) struct ReplicaSet {
    runtime: Runtime,
    path: PathBuf,
    /// See [`ReplicaSetId::to_word`]. Readers must not wait for the disk.
    id: AtomicU64,
    /// This broker has drawn the id itself.
    is_drawn: AtomicBool,
    writing: Mutex<()>,
}

impl ReplicaSet {
    /// Reads the id. A new store has none, and neither has a store of RocketMQ or Skua 0.2.0.
    pub(crate) fn open(runtime: &Runtime, root: &Path) -> anyhow::Result<Arc<Self>> {
        let path = root.join(REPLICA_SET_ID_FILE);
        let damaged = || {
            format!(
                "{} is damaged. Delete this file and start again. The broker then agrees on the id \
                 with the brokers that have the same log",
                path.display()
            )
        };
        let text = runtime.disk().read_text(&path)?;
        let saved = text.map(|text| decode(&text).with_context(damaged)).transpose()?;
        Ok(Arc::new(Self {
            runtime: runtime.clone(),
            id: ReplicaSetId::to_word(saved.map(|(id, _)| id)).into(),
            is_drawn: saved.is_some_and(|(_, is_drawn)| is_drawn).into(),
            path,
            writing: Mutex::default(),
        }))
    }

    /// The id that this broker gives to its slaves.
    pub(crate) fn id(&self) -> Option<ReplicaSetId> {
        ReplicaSetId::from_word(self.id.load(Ordering::SeqCst))
    }

    /// The id that this broker demands of its master and its controller. A drawn id counts only from
    /// the first record on, so that a broker which was started as a master by mistake can still join.
    pub(crate) fn settled_id(&self, store: &Store) -> Option<ReplicaSetId> {
        self.id().filter(|_| !self.is_drawn.load(Ordering::SeqCst) || store.appended().0 > 0)
    }

    /// Draws an id if the store has none. May wait for the disk. After a failure the broker goes on
    /// without an id, because consumers must be served from a full disk, too.
    pub(crate) fn ensure_id(&self) {
        let _writing = lock(&self.writing);
        if self.id().is_some() {
            return;
        }
        let drawn = self.runtime.system().random().map(ReplicaSetId::from_random);
        if let Err(error) = drawn.and_then(|id| self.save(id, true)) {
            skua_coverage::warn!(%error, "this master has no replica set id until its next start");
        }
    }

    /// Saves the id of another broker or of the controller.
    pub(crate) async fn adopt(self: &Arc<Self>, id: ReplicaSetId) -> io::Result<()> {
        let (own, before) = (self.clone(), self.id());
        let adopt = move |_: &Runtime| {
            let _writing = lock(&own.writing);
            // The caller may be gone by now, and this broker may be a master.
            if own.id() != before {
                return Err(io::Error::other("the replica set id has changed meanwhile"));
            }
            own.save(id, false)
        };
        self.runtime.spawn_blocking(adopt).await?
    }

    fn save(&self, id: ReplicaSetId, is_drawn: bool) -> io::Result<()> {
        let saved = self.runtime.disk().replace(&self.path, encode(id, is_drawn).as_bytes());
        saved.map_err(io::Error::other)?;
        self.is_drawn.store(is_drawn, Ordering::SeqCst);
        self.id.store(ReplicaSetId::to_word(Some(id)), Ordering::SeqCst);
        tracing::info!(%id, is_drawn, "this store belongs to a replica set now");
        Ok(())
    }

    /// The epoch in the log of the broker at `addr`, if that broker has this name and this replica set.
    pub(crate) async fn epochs_at(
        &self,
        slaves: &SlaveDiscovery,
        addr: &str,
    ) -> Result<PeerEpochs, CallError> {
        const TIMEOUT_MS: u64 = 1_000;
        let answer = slaves.client.call(addr, question(), TIMEOUT_MS).await?;
        let is_replica = self.id().is_some()
            && id_in(&answer) == self.id()
            && answer.fields.get("brokerName") == Some(&slaves.own.settings.broker.broker_name);
        let epoch = answer.fields.get(skua_broker::EPOCH_FIELD).filter(|_| is_replica);
        let of_any = epoch.and_then(|it| it.parse().ok());
        let of_master = of_any.filter(|_| answer.fields.get("isMaster") == Some("true"));
        Ok(PeerEpochs { of_master, of_any, listed: None })
    }

    /// Keeps forwarded requests and copies of tables away from a broker of another replica set.
    pub(crate) fn check(
        self: &Arc<Self>,
        store: &Arc<Store>,
        auth: &PeerAuth,
    ) -> Option<Arc<dyn ServerCheck>> {
        let (set, store) = (self.clone(), store.clone());
        origin_check(&self.runtime, auth, move |answer| {
            match ReplicaSetId::conflict(set.settled_id(&store), id_in(answer)) {
                Some((own, other)) => Err(format!(
                    "this broker belongs to replica set {other}, not to {own}; check namesrvAddr, \
                     brokerIP1 and DNS"
                )),
                None => Ok(()),
            }
        })
    }
}

fn encode(id: ReplicaSetId, is_drawn: bool) -> String {
    let content = format!("{id} {}", if is_drawn { "drawn" } else { "adopted" });
    format!("{content} {:08x}\n", skua_ha::checksum(content.as_bytes()))
}

fn decode(text: &str) -> Option<(ReplicaSetId, bool)> {
    let mut words = text.split(' ');
    let (id, is_drawn) = (words.next()?.parse().ok()?, words.next()? == "drawn");
    (encode(id, is_drawn).trim_end() == text.trim_end()).then_some((id, is_drawn))
}

/// Asks a broker for the id of its replica set or the origin of its Raft group.
fn question() -> Command {
    let mut request = Command::request(&GetBrokerHaStatus {});
    request.fields.push(GROUP_ORIGIN_FIELD, "true");
    request
}

fn id_in(answer: &Command) -> Option<ReplicaSetId> {
    answer.fields.get(GROUP_ORIGIN_FIELD)?.parse().ok()
}

/// The replica set id of the broker at `addr`; `None` if it names none, as a Java broker does.
pub(crate) async fn id_at(
    client: &RpcClient,
    addr: &str,
    limit_ms: u64,
) -> Result<Option<ReplicaSetId>, CallError> {
    Ok(id_in(&client.call(addr, question(), limit_ms).await?))
}

/// The origin of the Raft member at `addr`; `None` if the broker there names none.
pub(crate) async fn origin_at(
    client: &RpcClient,
    addr: &str,
    limit_ms: u64,
) -> anyhow::Result<Option<u64>> {
    let answer = client.call(addr, question(), limit_ms).await?;
    let remark = answer.remark.as_deref().unwrap_or_default();
    anyhow::ensure!(answer.code == 0, "{addr} does not name its group: {remark}");
    Ok(answer
        .fields
        .get(GROUP_ORIGIN_FIELD)
        .and_then(|origin| u64::from_str_radix(origin, 16).ok()))
}

/// A check that asks each broker for its replica set or Raft group. `None` with access control but
/// without an account for brokers, because the question would be refused.
pub(crate) fn origin_check(
    runtime: &Runtime,
    auth: &PeerAuth,
    judge: impl Fn(&Command) -> Result<(), String> + Send + Sync + 'static,
) -> Option<Arc<dyn ServerCheck>> {
    let check = OriginCheck { runtime: runtime.clone(), account: auth.account.clone(), judge };
    auth.may_ask().then(|| Arc::new(check) as _)
}

struct OriginCheck<F> {
    runtime: Runtime,
    account: Option<Credentials>,
    judge: F,
}

impl<F> fmt::Debug for OriginCheck<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OriginCheck")
    }
}

impl<F: Fn(&Command) -> Result<(), String> + Send + Sync + 'static> ServerCheck for OriginCheck<F> {
    fn request(&self, to: SocketAddr) -> Command {
        let mut request = question();
        if let Some(account) = &self.account {
            account.sign_for(&mut request, to, self.runtime.now());
        }
        request
    }

    fn judge(&self, answer: &Command) -> Result<(), String> {
        (self.judge)(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_gives_another_id() {
        let id = ReplicaSetId::from_random([0xa7; 32]);
        for is_drawn in [true, false] {
            let right = encode(id, is_drawn).into_bytes();
            let read = |bytes: &[u8]| decode(&String::from_utf8_lossy(bytes));
            assert_eq!(read(&right), Some((id, is_drawn)));
            for bit in 0..right.len() * 8 {
                let mut bytes = right.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(read(&bytes).is_none_or(|read| read == (id, is_drawn)), "bit {bit}");
            }
        }
    }
}
