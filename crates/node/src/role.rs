//! The only sequences that change a broker's role, epoch and master: promotion, demotion and handover.
//!
//! Electors decide when one of them runs. `clippy.toml` keeps all other code from calling the
//! broker's steps.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, anyhow};
use skua_broker::{Broker, LogCompleteness, MasterAddresses, ReplicaSetOptions, Role};
use skua_config::Settings;
use skua_protocol::PhysicalOffset;
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use skua_store::Store;
use skua_store::disk::DiskResult;
use skua_tiered::TieredStore;
use tokio::sync::watch;

use crate::last_run::{LastRun, Verdict};
use crate::replica_set::ReplicaSet;
use crate::replication::from_slaves::SLAVE_CONNECT_TIMEOUT_MS;
use crate::runtime::{Instant, Runtime};
use crate::text::with_causes;

/// The longest time for which a handover lets requests wait before a successor is ready. Clients give
/// up after 3 s.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The part of that time in which earlier requests can end, and their answers can still succeed.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two looks at a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const FORWARD_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A broker that stops gives up forwarding after this time without a master. Clients wait for 3 s.
const NO_MASTER_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a role cannot be moved any more.
pub(crate) const BROKER_STOPPING_ERROR: &str = "the broker is stopping";

/// How a broker becomes master.
#[derive(Clone, Copy)]
pub(crate) struct Promotion {
    /// The Raft term, or the epoch of a controller or a pair. A master that goes on after its own restart
    /// has 0 if it has asked its slaves, and `None` if its log is as recovery has left it.
    pub epoch: Option<i64>,
    pub succession: LogCompleteness,
    /// For this many milliseconds, sends wait for slaves that are about to connect.
    pub slaves_come_ms: Option<i64>,
}

/// Why a handover has failed.
#[derive(Debug, thiserror::Error)]
#[error("{}", with_causes(.0))]
pub(crate) enum HandoverError {
    /// No other broker has become master, so this one goes on.
    NothingDone(anyhow::Error),
    /// Another broker may be master, so this one accepts no more requests.
    Unknown(anyhow::Error),
}

/// A log that a handover has closed.
#[derive(Clone, Copy)]
pub(crate) struct ClosedLog {
    pub end: PhysicalOffset,
    /// When requests began to wait.
    pub since: Instant,
    /// All earlier requests had ended before the log was closed.
    pub was_idle: bool,
}

impl ClosedLog {
    /// The time that a successor has for getting the whole log.
    pub(crate) fn time_left(&self, runtime: &Runtime) -> Duration {
        HANDOVER_TIMEOUT.saturating_sub(runtime.elapsed(self.since))
    }
}

/// Changes the role of one broker.
pub(crate) struct RoleChanger {
    runtime: Runtime,
    pub broker: Arc<Broker>,
    store: Arc<Store>,
    /// `None` in a Raft group.
    replica_set: Option<Arc<ReplicaSet>>,
    pub last_run: Arc<LastRun>,
    tiered: Option<Arc<TieredStore>>,
    /// The configuration has the master's replication address.
    has_fixed_ha: bool,
    /// An election decides who is master, so the name servers' answers do not count.
    is_elected: bool,
    /// Where an elected master has last closed its log for this broker; `u64::MAX` if none has.
    pub handed_over_at: AtomicU64,
    /// True while the link to a master may append to the log.
    pub is_following: watch::Sender<bool>,
    /// See [`has_been_ready`](Self::has_been_ready).
    has_been_ready: AtomicBool,
    /// When this broker was last demoted or has handed its role over.
    led_until: Mutex<Option<Instant>>,
    /// Notified when a name server prefers another master.
    pub outdated: tokio::sync::Notify,
    /// Held during the steps that an election must not come between.
    step: Mutex<()>,
}

#[expect(clippy::disallowed_methods, reason = "only these sequences take the broker's steps")]
impl RoleChanger {
    pub(crate) fn new(
        runtime: Runtime,
        broker: Arc<Broker>,
        store: Arc<Store>,
        settings: &Settings,
        replica_set: Option<Arc<ReplicaSet>>,
        last_run: Arc<LastRun>,
        tiered: Option<Arc<TieredStore>>,
    ) -> Arc<Self> {
        broker.set_master(None, |master| master.ha.clone_from(&settings.store.ha_master_address));
        Arc::new(Self {
            has_been_ready: AtomicBool::new(false),
            led_until: Mutex::default(),
            runtime,
            broker,
            store,
            replica_set,
            last_run,
            tiered,
            has_fixed_ha: settings.store.ha_master_address.is_some(),
            is_elected: ReplicaSetOptions::of(settings).has_elections,
            handed_over_at: AtomicU64::new(u64::MAX),
            is_following: Default::default(),
            outdated: Default::default(),
            step: Mutex::default(),
        })
    }

    /// The epoch in which this broker is master, or is handing that role over.
    pub(crate) fn led_epoch(&self) -> Option<i64> {
        self.broker.leadership().led_epoch()
    }

    /// True if this broker has been master since its start, or has caught up with one so far that it
    /// could take over.
    pub(crate) fn has_been_ready(&self) -> bool {
        self.has_been_ready.load(Ordering::Relaxed)
    }

    pub(crate) fn note_ready(&self) {
        self.has_been_ready.store(true, Ordering::Relaxed);
    }

    /// Ends the link to the master, so that the end of the log stays where it is.
    pub(crate) async fn stop_following(&self) {
        if let Role::Slave(_) = self.broker.role() {
            self.broker.stop_accepting();
        }
        let _ = self.is_following.subscribe().wait_for(|follows| !follows).await;
    }

    /// Makes the broker master. `prepare` runs when the log is on the disk, and may wait for the disk.
    /// The result ends when the name servers know the new master.
    ///
    /// After an error the broker is not master, and the call can be repeated.
    pub(crate) async fn promote(
        self: &Arc<Self>,
        promotion: Promotion,
        prepare: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
    ) -> anyhow::Result<BoxFuture<()>> {
        assert!(self.led_epoch().is_none(), "a master is demoted before it leads another epoch");
        self.stop_following().await;
        let is_restart = promotion.epoch.is_none();
        // The start has checked the object store already.
        if let Some(tiered) = self.tiered.as_ref().filter(|_| !is_restart) {
            tiered.check_promotion()?;
        }
        let own = self.clone();
        let lead = move |runtime: &Runtime| {
            let Self { broker, store, .. } = &*own;
            if !is_restart {
                // With `SYNC_FLUSH`, only records on the disk are dispatched.
                store.flush_now()?;
            }
            if let Some(set) = &own.replica_set {
                set.ensure_id();
            }
            prepare()?;
            while !is_restart && store.dispatch() > 0 {}
            if let Some(ms) = promotion.slaves_come_ms {
                broker.await_slaves(runtime.monotonic().plus(ms));
            }
            match promotion.succession {
                LogCompleteness::MayLackRecords => own.last_run.note_behind(),
                LogCompleteness::Clean => own.last_run.set(Verdict::Complete),
            };
            let step = lock(&own.step);
            let registered = broker.lead(promotion.epoch, promotion.succession, runtime.now())?;
            drop(step);
            if own.last_run.verdict() != Verdict::Complete {
                let _ = own.mark_log_complete();
            }
            own.note_ready();
            Ok(registered)
        };
        self.runtime.spawn_blocking(lead).await?
    }

    /// Flushes the log, and notes that it needs no further pause. Waits for the disk.
    pub(crate) fn mark_log_complete(&self) -> DiskResult<()> {
        self.store.flush_now().map(|()| _ = self.last_run.set(Verdict::Complete))
    }

    /// Notes that this slave has everything that its elected master has confirmed.
    pub(crate) async fn note_caught_up(self: &Arc<Self>) {
        if self.last_run.verdict() != Verdict::Complete {
            let own = self.clone();
            let _ = self.runtime.spawn_blocking(move |_| own.mark_log_complete()).await;
        }
    }

    /// Makes the broker neither master nor slave, with the broker id `id`. Afterwards nothing is
    /// appended, and answers that still wait do not say that their message is safe.
    pub(crate) async fn demote(&self, id: i64) {
        {
            let _step = lock(&self.step);
            if self.led_epoch().is_some() {
                self.broker.demote(id);
                *lock(&self.led_until) = Some(self.runtime.instant());
            }
        }
        self.stop_following().await;
        self.set_master(None, MasterAddresses::default());
        self.wait_until(CONFIRM_TIMEOUT, || self.broker.is_idle()).await;
    }

    /// Makes the broker a slave with this id.
    pub(crate) async fn follow(&self, id: i64) {
        if self.broker.role() == Role::Slave(id) {
            return;
        }
        if self.broker.is_master() {
            self.demote(id).await;
        }
        let (broker, is_elected, last_run) =
            (self.broker.clone(), self.is_elected, self.last_run.clone());
        let followed = self.runtime.spawn_blocking(move |runtime| {
            broker.follow(id, runtime.now());
            if !is_elected {
                last_run.set(Verdict::Slave);
            }
        });
        if let Err(error) = followed.await {
            skua_coverage::error!(%error, "this broker has not become a slave");
        }
    }

    /// Sets the master that a slave follows and forwards to, and its epoch if the elector names it.
    pub(crate) fn set_master(&self, epoch: Option<i64>, addresses: MasterAddresses) {
        self.broker.set_master(epoch, |master| *master = addresses);
    }

    /// Takes the master's addresses from a name server or from another broker. They are empty while
    /// there is no master.
    pub(crate) fn master_found(&self, ha: Option<&str>, address: Option<&str>) {
        if self.is_elected {
            return;
        }
        let given = |text: Option<&str>| text.filter(|text| !text.is_empty()).map(str::to_owned);
        let (ha, address) = (given(ha).filter(|_| !self.has_fixed_ha), given(address));
        self.broker.set_master(None, |master| {
            master.ha = ha.or(master.ha.take());
            master.address = address.or(master.address.take());
        });
    }

    /// Lets epochs begin again, because the elector has lost its data. Call this after `demote`.
    pub(crate) fn restart_epochs(&self) {
        self.broker.restart_epochs();
    }

    /// Lets new requests wait, closes the log, and awaits `appoint`, which makes another broker
    /// master. The elector then demotes this broker, or lets it follow.
    pub(crate) async fn hand_over<T, Appoint: Future<Output = Result<T, HandoverError>>>(
        self: &Arc<Self>,
        appoint: impl FnOnce(ClosedLog) -> Appoint,
    ) -> Result<T, HandoverError> {
        let since = self.runtime.instant();
        let epoch = {
            let _step = lock(&self.step);
            let Some(epoch) = self.led_epoch().filter(|_| self.broker.is_master()) else {
                return Err(HandoverError::NothingDone(anyhow!("this broker is not the master")));
            };
            self.broker.forward_to_master();
            self.broker.stop_accepting();
            epoch
        };
        let result = match self.close_log(epoch, since).await {
            Ok(log) => appoint(log).await,
            Err(cause) => Err(HandoverError::NothingDone(cause)),
        };
        *lock(&self.led_until) = Some(self.runtime.instant());
        let _step = lock(&self.step);
        // An election may have ended the epoch meanwhile.
        if matches!(result, Err(HandoverError::NothingDone(_))) && self.led_epoch() == Some(epoch) {
            if !self.is_elected {
                // The slave may have closed its link for the takeover.
                self.broker.await_slaves(self.runtime.monotonic().plus(SLAVE_CONNECT_TIMEOUT_MS));
            }
            self.broker.resume_accepting(self.runtime.now());
            skua_coverage::warn!("the role was not moved, so this broker accepts requests again");
        }
        result
    }

    /// Goes on after its time limits, because an operator may want to leave a slow disk.
    async fn close_log(self: &Arc<Self>, epoch: i64, since: Instant) -> anyhow::Result<ClosedLog> {
        let Self { runtime, broker, store, .. } = &**self;
        let left = |limit: Duration| limit.saturating_sub(runtime.elapsed(since));
        let was_idle = self.wait_until(CONFIRM_TIMEOUT, || broker.is_idle()).await;
        // Closing the log fails the answers that still wait for slaves.
        let answered = store.appended();
        let is_confirmed = || store.confirmed() >= answered && !store.is_timer_busy();
        self.wait_until(left(CONFIRM_TIMEOUT), is_confirmed).await;
        let own = self.clone();
        let closed = runtime.spawn_blocking(move |runtime| {
            let _step = lock(&own.step);
            (own.led_epoch() == Some(epoch)).then(|| own.broker.close_log(runtime.now()))
        });
        let end =
            closed.await?.context("an election has ended the role of this master meanwhile")?;
        // With `SYNC_FLUSH`, slaves get only records that are on the disk.
        if store.copyable() < end {
            let _ = runtime.timeout(left(HANDOVER_TIMEOUT), store.flushed(end)).await;
        }
        Ok(ClosedLog { end, since, was_idle })
    }

    /// Returns false if the condition is not true within `limit`.
    pub(crate) async fn wait_until(&self, limit: Duration, is_done: impl Fn() -> bool) -> bool {
        let began = self.runtime.instant();
        while !is_done() {
            if self.runtime.elapsed(began) >= limit {
                return false;
            }
            self.runtime.sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Whether this broker has been master, and knows no master now.
    pub(crate) fn lacks_successor(&self) -> bool {
        lock(&self.led_until).is_some() && self.broker.master_address().is_none()
    }

    pub(crate) fn skip_late_requests(&self) {
        *lock(&self.led_until) = None;
    }

    /// For a broker that stops. Returns when no connected client can have a route that names this
    /// broker as the master, or when there is no other master to forward to.
    pub(crate) async fn forward_late_requests(&self) {
        let Self { runtime, broker, .. } = self;
        let Some(led_until) = *lock(&self.led_until) else { return };
        let refresh_ms = broker.current_settings().broker.client_refresh_millis;
        let end = led_until + Duration::from_millis(refresh_ms.into());
        let (mut had_master, mut has_told) = (runtime.instant(), false);
        while broker.has_clients() && !broker.is_master() && runtime.instant() < end {
            if broker.master_address().is_some() {
                had_master = runtime.instant();
            } else if runtime.elapsed(had_master) >= NO_MASTER_TIMEOUT {
                return;
            }
            if !std::mem::replace(&mut has_told, true) {
                let seconds = end.0.saturating_sub(runtime.instant().0).as_secs();
                skua_coverage::info!(
                    seconds,
                    "requests are forwarded until clients know the new master"
                );
            }
            runtime.sleep(FORWARD_CHECK_INTERVAL).await;
        }
    }
}
