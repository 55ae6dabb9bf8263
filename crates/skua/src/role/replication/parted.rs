//! Cuts the log of a slave in controller mode where the epochs say that it parts from the master's.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use skua_config::SlaveRefill;
use skua_protocol::PhysicalOffset;

use super::slave::End;
use super::truncation::{self, Cut};
use super::{EpochLog, Shared};

pub(super) async fn cut(shared: &Arc<Shared>, log: &Arc<EpochLog>, at: u64) -> Cut {
    let changing = log.changing.clone().lock_owned().await;
    let (shared, log) = (shared.clone(), log.clone());
    // A task of its own finishes the cut even if the broker's role changes meanwhile.
    let cutting = tokio::spawn(async move {
        let cut = match at >= shared.store.confirmed().0 {
            true => cut_unconfirmed(&shared, log, at).await?,
            false => cut_confirmed(&shared, at).await?,
        };
        if matches!(cut, Cut::Asked) {
            // The broker must not become master before its restart.
            std::mem::forget(changing);
            shared.restart.notify_one();
        }
        Ok::<_, End>(cut)
    });
    let cut = cutting.await.unwrap_or_else(|error| Err(io::Error::other(error).into()));
    cut.unwrap_or_else(|cause| Cut::Failed(cause.to_string()))
}

/// Removes records that no queue or table knows, so the broker needs no restart.
async fn cut_unconfirmed(shared: &Shared, log: Arc<EpochLog>, at: u64) -> Result<Cut, End> {
    let root = PathBuf::from(&shared.settings.store.store_path_root_dir);
    truncation::blocking(shared, move |store| {
        let end = store.appended().0;
        let kept = truncation::keep(store, &root, at, end)?;
        store.truncate_to(PhysicalOffset(at))?;
        log.save(log.epochs())?;
        tracing::warn!(
            from = at,
            to = end,
            kept = %kept.display(),
            "unconfirmed records that the new master does not have were moved to a folder"
        );
        Ok(Cut::Later)
    })
    .await
}

/// Removes records that consumers may have seen, if `slaveRefill` allows it. A master that has lost
/// its log must not make its slaves lose theirs.
async fn cut_confirmed(shared: &Arc<Shared>, at: u64) -> Result<Cut, End> {
    let is_allowed = match shared.settings.store.slave_refill {
        SlaveRefill::Never => false,
        SlaveRefill::Behind => at > shared.store.min_physical_offset().0,
        SlaveRefill::Diverged => true,
    };
    if !is_allowed {
        let why = "these records were confirmed, and this may be their only copy; \
                   slaveRefill=DIVERGED moves them to a folder";
        return Ok(Cut::Refused(Some(why.to_owned())));
    }
    truncation::cut_at(shared, at, format!("the master's epochs part from this log at {at}"))
        .await?;
    Ok(Cut::Asked)
}
