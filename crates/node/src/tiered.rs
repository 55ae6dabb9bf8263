//! Connects a broker to its object store.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::FutureExt;
use skua_broker::{Broker, TieredSource, snapshot_position, topic_changes};
use skua_config::Settings;
use skua_protocol::Millis;
use skua_protocol::service::BoxFuture;
use skua_store::Store;
use skua_tiered::{
    Backup, ObjectSizes, RestoreTarget, TieredOptions, TieredRuntime, TieredStore, ToolOptions,
    UploadWorker, check_switched_off,
};
use tokio::sync::oneshot;

use crate::runtime::{Runtime, Task};

/// How long a stop waits for the copy of the rest of the log.
const FINAL_UPLOAD_TIMEOUT: Duration = Duration::from_secs(5);

struct TieredRuntimeAdapter(Runtime);

impl TieredRuntime for TieredRuntimeAdapter {
    fn now(&self) -> Millis {
        self.0.now()
    }

    fn monotonic(&self) -> Millis {
        self.0.monotonic()
    }

    fn sleep(&self, ms: i64) -> BoxFuture<()> {
        let runtime = self.0.clone();
        Box::pin(async move {
            match u64::try_from(ms) {
                Ok(ms @ 1..) => runtime.sleep(Duration::from_millis(ms)).await,
                _ => runtime.yield_now().await,
            }
        })
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.0.detach(task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        drop(self.0.spawn_blocking(move |_| work()));
    }
}

/// The folder of a broker name below `tieredStoreUrl`.
fn folder(settings: &Settings) -> String {
    format!("{}/{}", settings.broker.broker_cluster_name, settings.broker.broker_name)
}

fn cannot_use(settings: &Settings) -> String {
    format!("cannot use the object store (tieredStoreUrl={})", settings.store.tiered_store_url)
}

/// Returns a warning if the broker has users that are not in its log.
pub fn missing_in_backup(settings: &Settings) -> Option<&'static str> {
    (settings.auth.authentication_enabled && settings.cluster_key_file().is_none()).then_some(
        "the users and rules are in the backup only with clusterKeyFile (docs/run/security.md)",
    )
}

/// Finds the generations of the broker name in `settings`, for a tool.
pub async fn open_backup(
    runtime: &Runtime,
    settings: &Settings,
    options: ToolOptions,
) -> anyhow::Result<Backup> {
    let url = &settings.store.tiered_store_url;
    anyhow::ensure!(!url.is_empty(), "the configuration has no tieredStoreUrl");
    let bucket = runtime.network().bucket(url).with_context(|| cannot_use(settings))?;
    let host = Arc::new(TieredRuntimeAdapter(runtime.clone()));
    let backup =
        Backup::open((bucket, host), (url, &folder(settings)), snapshot_position, options).await;
    backup.with_context(|| cannot_use(settings))
}

/// The store that a restore makes for the broker in `settings`.
pub fn restore_target(runtime: &Runtime, settings: &Settings) -> anyhow::Result<RestoreTarget> {
    let (options, disk) = (runtime.store_options(settings)?, runtime.disk().clone());
    let lease_ms = settings.store.site_max_behind_millis.into();
    Ok(RestoreTarget { options, disk, topic_changes, is_read_only: false, lease_ms })
}

/// Opens the object store of a broker, if it has one. The store's threads must not run yet.
pub(crate) async fn open(
    runtime: &Runtime,
    settings: &Settings,
    store: &Arc<Store>,
    address: &str,
) -> anyhow::Result<Option<Arc<TieredStore>>> {
    let (keys, disk) = (&settings.store, runtime.disk());
    let root = Path::new(&keys.store_path_root_dir);
    let (behind_ms, copy_ms) =
        (i64::from(keys.site_max_behind_millis), keys.tiered_store_copy_millis.into());
    anyhow::ensure!(
        behind_ms == 0 || !keys.tiered_store_url.is_empty() && behind_ms >= 2 * copy_ms,
        "siteMaxBehindMillis={behind_ms} needs a tieredStoreUrl, and must be at least twice \
         tieredStoreCopyMillis={copy_ms}"
    );
    if keys.tiered_store_url.is_empty() {
        check_switched_off(disk, root, store)?;
        return Ok(None);
    }
    let hours = i64::from(keys.tiered_store_file_reserved_time);
    anyhow::ensure!(
        hours == 0 || !keys.protect_unconsumed_data,
        "protectUnconsumedData does not hold objects back that expire by \
         tieredStoreFileReservedTime={hours}. Remove one of the two keys"
    );
    // Such a replica finds its objects only after a part of its own log is copied.
    anyhow::ensure!(
        !keys.sync_from_last_file,
        "with syncFromLastFile=true, consumers could skip the messages in the object store \
         (tieredStoreUrl) after a change of the master. Remove syncFromLastFile. A new replica copies \
         only the files on its master's disk anyway"
    );
    if let Some(warning) = missing_in_backup(settings) {
        skua_coverage::warn!("{warning}");
    }
    let cache = usize::try_from(keys.tiered_store_cache_bytes).unwrap_or(0);
    let options = TieredOptions {
        url: keys.tiered_store_url.clone(),
        folder: folder(settings),
        writer: address.to_owned(),
        copy_ms,
        behind_ms_max: Some(behind_ms).filter(|ms| *ms > 0),
        keep_ms: (hours > 0).then_some(hours * 3_600_000),
        sizes: runtime.system().size_objects(ObjectSizes { cache, ..ObjectSizes::default() }),
        topic_changes,
    };
    let bucket =
        runtime.network().bucket(&keys.tiered_store_url).with_context(|| cannot_use(settings))?;
    let host = Arc::new(TieredRuntimeAdapter(runtime.clone()));
    let opened = TieredStore::open(options, (bucket, host), store.clone(), (disk, root)).await;
    Ok(Some(opened.with_context(|| cannot_use(settings))?))
}

/// For a broker that starts as master. Fails if the folder in the object store is not this store's.
pub(crate) fn check_folder(tiered: &TieredStore, settings: &Settings) -> anyhow::Result<()> {
    let checked = tiered.check_folder();
    if checked.is_err() {
        skua_coverage::error!(
            "this master does not start, so that it cannot harm the backup of another store"
        );
    }
    checked.with_context(|| cannot_use(settings))
}

/// The running [`UploadWorker`].
pub(crate) struct UploadTask {
    tiered: Arc<TieredStore>,
    task: Task,
    stop: oneshot::Sender<u64>,
}

impl UploadTask {
    pub(crate) fn start(runtime: &Runtime, tiered: Arc<TieredStore>, broker: &Arc<Broker>) -> Self {
        let (stop, stopped) = oneshot::channel();
        let copier = UploadWorker::new(tiered.clone(), Arc::new(TieredSource(broker.clone())));
        let task = runtime.spawn(copier.run(stopped.map(|end| end.unwrap_or(0))));
        Self { tiered, task, stop }
    }

    /// See [`TieredStore::fenced`].
    pub(crate) async fn fenced(&self) {
        self.tiered.fenced().await;
    }

    /// Copies the rest of the log. Fails if the object store does not have it in time.
    pub(crate) async fn finish(self, runtime: &Runtime, store: &Arc<Store>) -> anyhow::Result<()> {
        let own = store.clone();
        let dispatch = move |_: &Runtime| {
            // With `SYNC_FLUSH`, only records on the disk are dispatched.
            let _ = own.flush_now();
            while own.dispatch() > 0 {}
        };
        let _ = runtime.spawn_blocking(dispatch).await;
        let end = store.dispatched().0;
        let _ = self.stop.send(end);
        let _ = runtime.timeout(FINAL_UPLOAD_TIMEOUT, self.task.join()).await;
        self.tiered.check_copied(end).context(
            "the broker has stopped, but its backup is not complete. Keep its store, and start it again \
             or let another master copy the rest",
        )?;
        let tiered = self.tiered;
        if let Ok(Err(error)) = runtime.spawn_blocking(move |_| tiered.note_final_copy()).await {
            skua_coverage::warn!(%error, "`skua backup seal` will refuse this store");
        }
        Ok(())
    }
}
