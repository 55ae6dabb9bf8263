//! The start of a master's epoch, and the tasks that run during it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use skua_broker::{
    IS_DEGRADED_FIELD, IS_LEARNER_FIELD, KNOWN_EPOCH_FIELD, LogCompleteness, TakeoverPhase,
};
use skua_ha::{EpochStart, Epochs, SyncStateOptions, SyncStateTracker};
use skua_protocol::body::{EpochCache, ReplicaIdentity};
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::GetBrokerEpochCache;
use skua_protocol::{Command, ReplicaSetId, json};

use super::ElectorState;
use super::controllers::RPC_TIMEOUT_MS;
use super::requests::ReplicaSetView;
use crate::last_run::Verdict;
use crate::parts::NodeParts;
use crate::replica_set::id_at;
use crate::role::Promotion;
use crate::runtime::{Instant, Task};

/// How often the lease and the lag of slaves are checked.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// How often replicas outside the sync-state set are told where the master is.
const MASTER_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// How long sends wait for slaves after an election, although `minInSyncReplicas` is not reached.
const SLAVE_CONNECT_TIMEOUT_MS: i64 = 2_000;
/// The offset of a handover by a master that has lost the end of its log.
pub(super) const LOST_LOG_END_OFFSET: i64 = i64::MAX;

/// Finds the replica with the most records, if it has more than this broker. The controller does not
/// know that a member has lost its disk or the end of its log, and may elect it. Fails while a
/// replica that is worth waiting for does not answer.
pub(super) async fn longer_log(
    shared: &ElectorState,
    (epoch, elected_at): (i32, Instant),
) -> anyhow::Result<Option<ReplicaIdentity>> {
    let NodeParts { runtime, broker, store, role, .. } = &*shared.parts;
    if shared.log.is_complete() {
        return Ok(None);
    }
    let end = store.appended().0;
    let may_have_lost = role.last_run.verdict().waits_for_replicas();
    let wait_ms = broker.current_settings().broker.max_wait_for_replicas_ms.unsigned_abs();
    let mut others = shared.others(epoch).await?;
    // A replica that has lost its store has an old id, too. Only its newest id counts.
    others.sort_by_key(|other| (other.broker_address.clone(), Reverse(other.broker_id)));
    others.dedup_by(|one, other| one.broker_address == other.broker_address);
    let logs = join_all(others.iter().map(|other| log_of(shared, other))).await;
    let own = shared.log.epochs().rank(end);
    let has_more = |other: &&PeerLogPosition| {
        other.rank > own && other.rank.1 > end && (!other.is_learner || end == 0)
    };
    let best = logs.iter().flatten().filter(has_more).max_by_key(|other| other.rank);
    let best = best.and_then(|best| others.into_iter().find(|other| other.broker_id == best.id));
    let silence = logs.into_iter().find_map(Result::err);
    let silence = silence.filter(|_| (may_have_lost || end == 0) && epoch > 1);
    // Without a loss, the further records of a replica were never confirmed, so no consumer has them.
    let is_loss = may_have_lost && best.is_some();
    if let Some(error) = silence {
        if runtime.elapsed(elected_at) < Duration::from_millis(wait_ms) {
            return Err(error.context(format!(
                "this broker is elected, but waits up to {wait_ms} ms (maxWaitForReplicasMillis) for a \
                 replica that may have more records")));
        }
        skua_coverage::mark!("an elected broker gives up a silent replica");
    }
    if is_loss {
        let last_run = role.last_run.clone();
        runtime.spawn_blocking(move |_| last_run.set(Verdict::MayHaveLost)).await?;
    }
    Ok(best)
}

/// Fails while the master of an earlier epoch may still acknowledge. A controller does not wait for its
/// lease after a closed connection or for an operator. With `allAckInSyncStateSet` that is safe,
/// because the old master needs this broker's confirmation.
pub(super) async fn check_earlier_leases(
    shared: &ElectorState,
    (epoch, elected_at): (i32, Instant),
) -> anyhow::Result<()> {
    let NodeParts { runtime, broker, store, role, .. } = &*shared.parts;
    let settings = broker.current_settings();
    if settings.store.all_ack_in_sync_state_set
        || !settings.broker.enable_master_lease
        || epoch <= 1
    {
        return Ok(());
    }
    let is_handover = role.handed_over_at.load(Ordering::SeqCst) == store.appended().0
        && shared.log.epochs().last() == Some(epoch - 1);
    let takes_over = broker.leadership().takeover == Some(TakeoverPhase::Holding);
    // Each earlier lease was renewed before the election.
    let lease = Duration::from_millis(settings.broker.controller_timeout_ms.unsigned_abs());
    if is_handover || takes_over || runtime.elapsed(elected_at) >= lease {
        return Ok(());
    }
    for other in shared.others(epoch).await? {
        let addr = &other.broker_address;
        let has_left =
            runtime.timeout(shared.period(), has_left_epochs_before(shared, addr, epoch));
        ensure!(
            matches!(has_left.await, Ok(Ok(true))),
            "this broker is elected, but waits up to {lease:?} (controllerHeartBeatTimeoutMills), \
             because {addr} may still have a lease and allAckInSyncStateSet is false"
        );
    }
    Ok(())
}

async fn has_left_epochs_before(
    shared: &ElectorState,
    addr: &str,
    epoch: i32,
) -> anyhow::Result<bool> {
    let ask = Command::request(&GetBrokerEpochCache {});
    let answer = shared.client.call(addr, ask, RPC_TIMEOUT_MS).await?;
    Ok(match answer.fields.get(KNOWN_EPOCH_FIELD) {
        Some(known) => known.parse::<i32>()? >= epoch,
        // RocketMQ and Skua 0.3.0 tell only their role.
        None => json::from_slice::<EpochCache>(&answer.body)?.broker_id != MASTER_ID,
    })
}

/// The members of the sync-state set that keep up with this master and are not degraded.
pub(super) async fn successors(
    shared: &ElectorState,
    epoch: i32,
) -> anyhow::Result<Vec<ReplicaIdentity>> {
    let NodeParts { runtime, store, .. } = &*shared.parts;
    let end = store.copyable().0;
    let mut others = shared.others(epoch).await?;
    // A silent replica must not delay the renewal of the lease.
    let logs = join_all(
        others.iter().map(|other| runtime.timeout(shared.period(), log_of(shared, other))),
    )
    .await;
    let is_healthy =
        |id: &i64| logs.iter().flatten().flatten().any(|log| log.id == *id && !log.is_degraded);
    let ids: Vec<_> = shared
        .log
        .with_set(|set, _| set.members_with(end).filter(is_healthy).collect())
        .unwrap_or_default();
    others.retain(|other| ids.contains(&other.broker_id));
    Ok(others)
}

struct PeerLogPosition {
    id: i64,
    rank: (Option<i32>, u64),
    is_learner: bool,
    is_degraded: bool,
}

async fn log_of(shared: &ElectorState, other: &ReplicaIdentity) -> anyhow::Result<PeerLogPosition> {
    let (addr, ask) = (&other.broker_address, Command::request(&GetBrokerEpochCache {}));
    let answer = shared.client.call(addr, ask, RPC_TIMEOUT_MS).await?;
    ensure!(other.alive == Some(true), "the controller does not hear {addr}");
    ensure!(answer.code == 0, "{addr} answers request 1007 with {}", answer.code);
    let cache: EpochCache = json::from_slice(&answer.body)?;
    let entries = cache.epoch_list.iter();
    let epochs: Epochs = entries
        .map(|entry| EpochStart { epoch: entry.epoch, start: entry.start_offset as u64 })
        .collect();
    let mut rank = epochs.rank(cache.max_offset.max(0) as u64);
    // Java's controllers also list brokers of another replica set. These have none of our records.
    let own = shared.replica_set.settled_id(&shared.parts.store);
    if own.is_some()
        && ReplicaSetId::conflict(own, id_at(&shared.client, addr, RPC_TIMEOUT_MS).await?).is_some()
    {
        rank = (None, 0);
    }
    let [is_learner, is_degraded] =
        [IS_LEARNER_FIELD, IS_DEGRADED_FIELD].map(|field| answer.fields.get(field).is_some());
    Ok(PeerLogPosition { id: other.broker_id, rank, is_learner, is_degraded })
}

/// Makes the broker the master of the epoch in `view`. Returns the tasks of that epoch.
pub(super) async fn begin(
    shared: &Arc<ElectorState>,
    id: i64,
    view: ReplicaSetView,
) -> anyhow::Result<Vec<Task>> {
    let runtime = &shared.parts.runtime;
    let _changing = shared.log.changing.try_lock().ok().context("the log is being changed")?;
    // The master of a new store, or of a store of RocketMQ, continues the replica set.
    if let Some(id) = view.replica_set_id.filter(|id| shared.replica_set.id() != Some(*id)) {
        shared.replica_set.adopt(id).await?;
    }
    let (leading, epoch) = (shared.clone(), view.epoch);
    let NodeParts { role, store, broker, .. } = &*shared.parts;
    let end = store.appended().0;
    // Without this key, consumers of the last master have seen records that no slave had.
    let may_lag = !broker.current_settings().store.all_ack_in_sync_state_set && epoch > 1;
    // During a takeover, consumers get their messages from this broker.
    let takes_over = broker.leadership().takeover == Some(TakeoverPhase::Holding);
    let handed_over_at = role.handed_over_at.swap(u64::MAX, Ordering::SeqCst);
    let succession = if handed_over_at == end || takes_over {
        LogCompleteness::Clean
    } else if view.is_unclean || may_lag {
        LogCompleteness::MayLackRecords
    } else {
        role.last_run.succession()
    };
    let promotion = Promotion {
        epoch: Some(epoch.into()),
        succession,
        slaves_come_ms: Some(SLAVE_CONNECT_TIMEOUT_MS),
    };
    let led = shared.parts.role.promote(promotion, move || begin_epoch(&leading, id, view)).await;
    drop(led.inspect_err(|_| shared.log.stop_leading())?);
    Ok(vec![runtime.spawn(invite(shared.clone(), epoch)), runtime.spawn(watch(shared.clone()))])
}

/// Needs a flushed log, because the epoch file must not name an offset that a power cut can remove.
fn begin_epoch(shared: &ElectorState, id: i64, view: ReplicaSetView) -> anyhow::Result<()> {
    let NodeParts { runtime, store, .. } = &*shared.parts;
    let (mut epochs, end) = (shared.log.epochs(), store.appended().0);
    if end == 0 && !shared.log.is_complete() {
        // The log may be lost. With a common epoch, the slaves would remove all their records too.
        epochs = Epochs::default();
    }
    epochs.expire(store.min_physical_offset().0);
    epochs.begin(view.epoch, end);
    shared.log.save(epochs).context("the epoch file")?;
    let set = SyncStateTracker::new(rules(shared), id, view.set, end, runtime.monotonic());
    shared.log.lead(view.epoch, set.with_lease_from(view.lease_from));
    publish_state(shared);
    Ok(())
}

/// Checks the lag of slaves, and logs the end of the lease.
async fn watch(shared: Arc<ElectorState>) {
    let mut had_lease = true;
    loop {
        shared.parts.runtime.sleep(TICK_INTERVAL).await;
        publish_state(&shared);
        if std::mem::replace(&mut had_lease, shared.log.has_lease()) && !had_lease {
            skua_coverage::error!(
                "sends and all other changes are refused, because no controller answers"
            );
        }
    }
}

fn rules(shared: &ElectorState) -> SyncStateOptions {
    let settings = shared.parts.broker.current_settings();
    let keys = &settings.broker;
    // The lease ends a little before the controller's time limit, because clocks differ in speed.
    let lease_ms = keys.controller_timeout_ms - keys.controller_timeout_ms / 10;
    SyncStateOptions {
        all_ack: settings.store.all_ack_in_sync_state_set,
        lag_max_ms: settings.store.ha_max_time_slave_not_catchup,
        lease_ms: if keys.enable_master_lease { lease_ms } else { i64::MAX },
    }
}

/// Applies changed keys, and publishes the size of the sync-state set.
pub(super) fn publish_state(shared: &ElectorState) {
    shared.log.with_set(|set, _| {
        set.rules = rules(shared);
        shared.log.members.store(set.members().len(), Ordering::Relaxed);
    });
}

/// Sends the replication address to living replicas outside the sync-state set. Java's slaves would
/// otherwise wait for their next registration at a name server.
async fn invite(shared: Arc<ElectorState>, epoch: i32) {
    let invitation = shared.parts.invitation();
    loop {
        if let Ok(mut others) = shared.others(epoch).await {
            others.retain(|other| other.alive == Some(true));
            shared.log.with_set(|set, _| {
                if others.is_empty() {
                    set.stop_waiting_for_slaves();
                }
                others.retain(|other| !set.members().contains(&other.broker_id));
            });
            let addrs = others.iter().map(|other| &other.broker_address);
            join_all(addrs.map(|addr| shared.client.request(addr, &invitation, RPC_TIMEOUT_MS)))
                .await;
        }
        shared.parts.runtime.sleep(MASTER_ANNOUNCE_INTERVAL).await;
    }
}
