//! Cuts the log of a slave in controller mode where the epochs say that it parts from the master's.

use std::path::PathBuf;
use std::sync::Arc;

use skua_config::SlaveRefill;
use skua_protocol::PhysicalOffset;

use super::link::{DisconnectReason, blocking};
use super::truncation::{self, TruncationPoint};
use super::{EpochLog, ReplicationState};

pub(super) async fn cut(
    shared: &Arc<ReplicationState>,
    log: &Arc<EpochLog>,
    at: u64,
    has_followed: bool,
) -> TruncationPoint {
    let is_visible = at < shared.parts.store.confirmed().0;
    // After a start, the broker does not know how far its log was confirmed.
    if (is_visible || !log.is_complete()) && !may_cut_confirmed(shared, at, has_followed) {
        let why = "this may be the only copy of acknowledged messages; slaveRefill=DIVERGED moves \
                   them to a folder";
        return TruncationPoint::Refused(Some(why.to_owned()));
    }
    let changing = log.changing.clone().lock_owned().await;
    let (runtime, shared, log) = (&shared.parts.runtime, shared.clone(), log.clone());
    // A task of its own finishes the cut even if the broker's role changes meanwhile.
    let cutting = async move {
        if !is_visible {
            return cut_invisible(&shared, log, at).await;
        }
        let why = format!("the master's epochs part from this log at {at}");
        truncation::cut_at(&shared, at, why).await?;
        // The broker must not become master before its restart.
        std::mem::forget(changing);
        shared.restart.notify_one();
        Ok(TruncationPoint::Asked)
    };
    let cut = runtime.run_to_end(cutting).await.unwrap_or_else(|error| Err(error.into()));
    cut.unwrap_or_else(|cause| TruncationPoint::Failed(cause.to_string()))
}

/// Removes records that no queue or table knows, so the broker needs no restart.
async fn cut_invisible(
    shared: &ReplicationState,
    log: Arc<EpochLog>,
    at: u64,
) -> Result<TruncationPoint, DisconnectReason> {
    let root = PathBuf::from(&shared.parts.settings.store.store_path_root_dir);
    let runtime = shared.parts.runtime.clone();
    blocking(shared, move |store| {
        let end = store.appended().0;
        let disk = &**runtime.disk();
        let kept = truncation::keep(disk, store, &root, at..end, runtime.now())?;
        store.truncate_to(PhysicalOffset(at))?;
        truncation::delete_oldest(disk, &root, &kept);
        log.save(log.epochs())?;
        skua_coverage::warn!(
            from = at,
            to = end,
            kept = %kept.display(),
            "records that the new master does not have were moved to a folder"
        );
        Ok(TruncationPoint::Later)
    })
    .await
}

/// True if `slaveRefill` allows the removal of confirmed records. A master that has lost its log must
/// not make its slaves lose theirs.
fn may_cut_confirmed(shared: &ReplicationState, at: u64, has_followed: bool) -> bool {
    match shared.parts.settings.store.slave_refill {
        SlaveRefill::Never => false,
        SlaveRefill::Behind => has_followed || at > shared.parts.store.min_physical_offset().0,
        SlaveRefill::Diverged => true,
    }
}
