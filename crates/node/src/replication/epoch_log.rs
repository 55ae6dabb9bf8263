//! The state of the log in controller mode: its epochs, and how far it is confirmed. The links to
//! other brokers and the task that talks to the controller share this state.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use skua_config::Settings;
use skua_ha::{EpochLinkOptions, Epochs, MasterLink, SlaveLink, SyncStateTracker};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::StoreControl;
use tokio::sync::{Notify, watch};

use crate::runtime::Runtime;

/// How long an answer waits for the controller. Clients give up after 3 s.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(2_500);

pub(crate) struct EpochLog {
    runtime: Runtime,
    store: StoreControl,
    path: PathBuf,
    epochs: Mutex<Epochs>,
    /// Held while the log is cut or its epochs change. The link that began this may be gone.
    pub changing: Arc<tokio::sync::Mutex<()>>,
    leading: Mutex<Option<MasterEpochState>>,
    /// Whether this slave's master is a Java broker.
    master_is_java: AtomicBool,
    /// True once the log is known to have every confirmed record. After a start it may not.
    is_complete: AtomicBool,
    /// Notified when there is a reason to ask the controller at once.
    pub ask_controller: Notify,
    /// Notified when the confirm offset has grown, or the master's epoch has ended.
    pub(super) advanced: Notify,
    links: AtomicU64,
    /// When the lease of the last epoch that this broker has led ends, on the monotonic clock.
    lease_ends: AtomicI64,
    /// The size of the sync-state set, which sends read without a lock.
    pub members: AtomicUsize,
    /// Counts the calls of [`confirm_master`](Self::confirm_master).
    questions: AtomicU64,
}

/// The state of a master.
struct MasterEpochState {
    epoch: i32,
    set: SyncStateTracker,
    /// The number of the newest link, by broker id.
    links: BTreeMap<i64, u64>,
    /// The controller has named this master after this many questions.
    answered: watch::Sender<u64>,
}

impl EpochLog {
    pub(crate) fn path(settings: &Settings) -> PathBuf {
        let default = Path::new(&settings.store.store_path_root_dir).join("epochFileCheckpoint");
        settings.store.store_path_epoch_file.as_ref().map_or(default, PathBuf::from)
    }

    pub(crate) fn open(
        runtime: &Runtime,
        store: StoreControl,
        settings: &Settings,
    ) -> anyhow::Result<Arc<Self>> {
        let path = Self::path(settings);
        let read = |path: &Path| Epochs::from_text(&runtime.disk().read_text(path).ok()??);
        let saved = read(&path).or_else(|| read(&backup(&path)));
        if saved.is_none() && runtime.disk().exists(&path) {
            skua_coverage::warn!(file = %path.display(), "the epoch file is damaged and will be replaced");
        }
        let log = Self {
            runtime: runtime.clone(),
            store,
            path,
            epochs: Mutex::new(saved.unwrap_or_default()),
            changing: Arc::default(),
            leading: Mutex::default(),
            master_is_java: AtomicBool::new(false),
            is_complete: AtomicBool::new(false),
            ask_controller: Notify::new(),
            advanced: Notify::new(),
            links: AtomicU64::new(0),
            lease_ends: AtomicI64::new(0),
            questions: AtomicU64::new(0),
            members: AtomicUsize::new(0),
        };
        log.save(log.epochs()).with_context(|| log.path.display().to_string())?;
        Ok(Arc::new(log))
    }

    /// The epochs that have started at the end of the log or before.
    pub(crate) fn epochs(&self) -> Epochs {
        let mut epochs = lock(&self.epochs).clone();
        epochs.truncate(self.store.appended().0);
        epochs
    }

    /// Writes the epoch file if its content changes.
    pub(crate) fn save(&self, epochs: Epochs) -> io::Result<()> {
        let runtime = &self.runtime;
        if *lock(&self.epochs) != epochs {
            runtime
                .disk()
                .replace(&self.path, epochs.to_text().as_bytes())
                .map_err(io::Error::other)?;
            // Java's second copy is out of date now.
            let _ = runtime.disk().remove(&backup(&self.path));
            *lock(&self.epochs) = epochs;
        }
        Ok(())
    }

    /// Reads the clock, because a process that was frozen must not trust an earlier result.
    pub(crate) fn has_lease(&self) -> bool {
        self.runtime.monotonic().0 < self.lease_ends.load(Ordering::Relaxed)
    }

    /// True if the operator wants a master that goes on without a controller (`enableMasterLease=false`).
    pub(crate) fn has_endless_lease(&self) -> bool {
        lock(&self.leading).as_ref().is_some_and(|leading| leading.set.rules.lease_ms == i64::MAX)
    }

    /// True if the controller names this master in its answer to a request that is sent from now on.
    pub(crate) fn confirm_master(self: Arc<Self>) -> impl Future<Output = bool> {
        let question = self.questions.fetch_add(1, Ordering::SeqCst) + 1;
        let answered = lock(&self.leading).as_ref().map(|leading| leading.answered.subscribe());
        self.ask_controller.notify_one();
        async move {
            let Some(mut answered) = answered else { return false };
            let named = async { answered.wait_for(|answered| *answered >= question).await.is_ok() };
            self.runtime.timeout(CONFIRM_TIMEOUT, named).await.unwrap_or(false)
        }
    }

    pub(crate) fn questions(&self) -> u64 {
        self.questions.load(Ordering::SeqCst)
    }

    /// The controller names this master. `questions` was read before the request was sent.
    pub(crate) fn answer(&self, questions: u64) {
        if let Some(leading) = &*lock(&self.leading) {
            leading.answered.send_replace(questions);
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Relaxed)
    }

    /// Notes that a master may have confirmed records that this log lacks.
    pub(crate) fn note_incomplete(&self) {
        self.is_complete.store(false, Ordering::Relaxed);
    }

    /// From now on, `set` decides which records are confirmed.
    pub(crate) fn lead(&self, epoch: i32, set: SyncStateTracker) {
        self.is_complete.store(true, Ordering::Relaxed);
        *lock(&self.leading) = Some(MasterEpochState {
            epoch,
            set,
            links: BTreeMap::new(),
            answered: watch::Sender::new(0),
        });
    }

    /// Confirms no more records as master, and ends the links to slaves.
    pub(crate) fn stop_leading(&self) {
        *lock(&self.leading) = None;
        self.advanced.notify_waiters();
    }

    /// Reads or changes the sync-state set, and shows readers the records that are confirmed by
    /// that. `None` if this broker is not the master.
    pub(crate) fn with_set<T>(
        &self,
        work: impl FnOnce(&mut SyncStateTracker, Millis) -> T,
    ) -> Option<T> {
        let result = self.confirm_after(|leading, now| work(&mut leading.set, now))?;
        self.store.dispatch_inline();
        Some(result)
    }

    /// Handles appended records. A master without slaves confirms them at once.
    pub(super) fn grew(&self) {
        self.confirm_after(|_, _| ());
    }

    fn confirm_after<T>(&self, work: impl FnOnce(&mut MasterEpochState, Millis) -> T) -> Option<T> {
        let mut leading = lock(&self.leading);
        let (leading, now) = (leading.as_mut()?, self.runtime.monotonic());
        let result = work(leading, now);
        self.lease_ends.store(leading.set.lease_ends().0, Ordering::Relaxed);
        let confirmed = leading.set.confirm(self.store.copyable().0, now);
        if self.store.confirm_records(PhysicalOffset(confirmed)) {
            self.advanced.notify_waiters();
        }
        if leading.set.wants_change(now) {
            self.ask_controller.notify_one();
        }
        Some(result)
    }

    /// Starts to count the reports of a new link. Fails if this broker is not the master.
    pub(super) fn reports(&self) -> io::Result<SlaveReports<'_>> {
        let epoch = lock(&self.leading).as_ref().ok_or_else(epoch_ended)?.epoch;
        let link = self.links.fetch_add(1, Ordering::Relaxed);
        Ok(SlaveReports { log: self, epoch, link })
    }

    /// Sets the kind of master for this slave's next link.
    pub(crate) fn follow(&self, is_java: bool) {
        self.master_is_java.store(is_java, Ordering::SeqCst);
    }

    pub(super) fn slave_rules(&self, settings: &Settings, master_epoch: i64) -> EpochLinkOptions {
        let master_epoch = i32::try_from(master_epoch).unwrap_or(i32::MAX);
        let master_is_java = self.master_is_java.load(Ordering::SeqCst);
        let own = self.epochs();
        EpochLinkOptions {
            master_epoch: own.last().map_or(master_epoch, |last| last.max(master_epoch)),
            own,
            master_is_java,
            is_learner: settings.store.async_learner,
            from_last_file: settings.store.sync_from_last_file,
        }
    }

    /// Saves the master's epochs that a log needs which ends at `end`.
    pub(super) async fn copy_epochs(
        self: &Arc<Self>,
        link: &SlaveLink,
        end: u64,
    ) -> io::Result<()> {
        let runtime = &self.runtime;
        let needed = link.master_epochs().map(|epochs| epochs.until(end));
        let Some(needed) = needed.filter(|needed| *needed != lock(&self.epochs).entries()) else {
            return Ok(());
        };
        let (log, epochs) = (self.clone(), needed.iter().copied().collect());
        let changing = self.changing.clone().lock_owned().await;
        runtime
            .spawn_blocking(move |_| {
                let _changing = changing;
                log.save(epochs)
            })
            .await?
    }

    /// Shows readers the records that this slave's master has confirmed.
    pub(super) fn copy_confirmed(&self, link: &SlaveLink) {
        let Some(confirmed) = link.confirmed().map(PhysicalOffset) else { return };
        self.is_complete.fetch_or(self.store.appended() >= confirmed, Ordering::Relaxed);
        if self.store.confirm_records(confirmed) {
            self.store.wake_dispatch();
        }
    }
}

/// The file in which Java keeps the content before its last change.
fn backup(path: &Path) -> PathBuf {
    format!("{}.bak", path.display()).into()
}

fn epoch_ended() -> io::Error {
    io::Error::other("the epoch of this master has ended")
}

/// Passes the reports of one link to the sync-state set. The slave leaves when this is dropped.
pub(super) struct SlaveReports<'a> {
    log: &'a EpochLog,
    epoch: i32,
    link: u64,
}

impl SlaveReports<'_> {
    /// Takes the slave's offset from `link`, and gives it the confirm offset. Fails if the link must
    /// end.
    pub(crate) fn exchange(&self, link: &mut MasterLink) -> io::Result<()> {
        let store = &self.log.store;
        let report = link.broker_id().zip(link.acked()).filter(|_| link.counts_as_copy());
        let counted = self.log.confirm_after(|leading, now| {
            if leading.epoch != self.epoch {
                return Err(epoch_ended());
            }
            let Some((id, acked)) = report else { return Ok(()) };
            if leading.links.get(&id) > Some(&self.link) {
                return Err(io::Error::other(format!("a newer connection has broker id {id}")));
            }
            leading.links.insert(id, self.link);
            leading.set.acked(id, acked, store.copyable().0, now);
            Ok(())
        });
        store.dispatch_inline();
        link.confirm(store.confirmed().0);
        counted.ok_or_else(epoch_ended)?
    }
}

impl Drop for SlaveReports<'_> {
    fn drop(&mut self) {
        self.log.confirm_after(|MasterEpochState { set, links, .. }, _| {
            if let Some((&id, _)) = links.iter().find(|(_, link)| **link == self.link) {
                links.remove(&id);
                set.disconnected(id);
            }
        });
        self.log.store.wake_dispatch();
    }
}
