//! Replaces or truncates the store of a slave or member whose log cannot be continued. A file in
//! the store's root requests this, and the next start does it. So a crash in between does no harm.

use std::path::Path;

use anyhow::Context;
use skua_protocol::Millis;
use skua_store::disk::DiskResult;
use skua_store::{Disk, REFILL_MARKER_FILE, StoreOptions, aside_name, is_of_member, move_aside};

use crate::replica_set::REPLICA_SET_ID_FILE;
use crate::start_plan::StorePlan;

/// The file that requests a truncation. It has the new end of the log, the folder with the removed
/// records, and the cause.
const TRUNCATE_MARKER_FILE: &str = "cut";

/// Requests that the next start sets the store aside and begins with an empty one. The file has the
/// folder for the old store, and the cause.
pub(crate) fn request_new_store(
    disk: &dyn Disk,
    root: &Path,
    why: &str,
    now: Millis,
) -> DiskResult<()> {
    disk.replace(&root.join(REFILL_MARKER_FILE), format!("{}\n{why}\n", aside_name(now)).as_bytes())
}

/// Requests that the next start truncates the log to `offset`.
pub(crate) fn request_truncation(
    disk: &dyn Disk,
    root: &Path,
    offset: u64,
    kept: &Path,
    why: &str,
) -> DiskResult<()> {
    let content = format!("{offset}\n{}\n{why}\n", kept.display());
    disk.replace(&root.join(TRUNCATE_MARKER_FILE), content.as_bytes())
}

/// The requests of the last run.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreRequests {
    /// The contents of the files `refill` and `cut`.
    pub refill: Option<String>,
    pub cut: Option<String>,
    /// The store that is to be refilled has the files of a Raft group.
    pub is_of_member: bool,
}

impl StoreRequests {
    pub(crate) fn read(disk: &dyn Disk, root: &Path) -> DiskResult<Self> {
        let refill = disk.read_text(&root.join(REFILL_MARKER_FILE))?;
        let folder = refill.as_ref().and_then(|text| text.lines().next());
        let is_of_member = folder.is_some_and(|name| is_of_member(disk, root, name));
        Ok(Self { refill, cut: disk.read_text(&root.join(TRUNCATE_MARKER_FILE))?, is_of_member })
    }
}

/// Removes the request, because the log was truncated and synced, or because the request failed.
pub(crate) fn truncation_done(disk: &dyn Disk, root: &Path) -> DiskResult<()> {
    disk.remove(&root.join(TRUNCATE_MARKER_FILE))?;
    disk.sync_dir(root)
}

/// Sets the store aside, or makes the options truncate it.
pub(crate) fn apply(
    plan: StorePlan<'_>,
    disk: &dyn Disk,
    options: &mut StoreOptions,
) -> anyhow::Result<()> {
    let root = &options.root;
    match plan {
        StorePlan::Keep => {}
        StorePlan::DropRequests => {
            skua_coverage::warn!("this broker is no longer a slave, so its store is kept");
            disk.remove(&root.join(REFILL_MARKER_FILE))?;
            truncation_done(disk, root)?;
        }
        StorePlan::Truncate { offset, why } => {
            let damaged = || format!("{} has no offset", root.join(TRUNCATE_MARKER_FILE).display());
            options.ends_at = Some(offset.parse().with_context(damaged)?);
            skua_coverage::warn!(%offset, why, "the commit log is truncated");
        }
        StorePlan::SetAside { folder, why } => {
            let mark = root.join(REFILL_MARKER_FILE);
            let aside = move_aside(disk, options, folder, &mut |_, _| ()).with_context(|| {
                format!("setting the store aside, as {} asks for", mark.display())
            })?;
            // The broker stays in its replica set, so that it is not filled from a stranger.
            if let Some(id) = disk.read_whole(&aside.join(REPLICA_SET_ID_FILE))? {
                disk.replace(&root.join(REPLICA_SET_ID_FILE), &id)?;
            }
            skua_coverage::warn!(kept = %aside.display(), why, "the store was set aside, and the new one copies the master's log");
        }
    }
    Ok(())
}
