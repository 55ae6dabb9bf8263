//! Replaces or truncates the store of a slave or member whose log cannot be continued. A file in
//! the store's root requests this, and the next start does it. So a crash in between does no harm.

use std::path::Path;

use anyhow::Context;
use skua_protocol::Millis;
use skua_store::disk::DiskResult;
use skua_store::{Disk, REFILL_MARKER_FILE, StoreOptions, aside_name, is_of_member, move_aside};

use crate::replica_set;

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

/// The offset to which a slave's log must be truncated; `None` if that was not requested.
pub(crate) fn truncation_at_start(
    disk: &dyn Disk,
    root: &Path,
    is_slave: bool,
) -> anyhow::Result<Option<u64>> {
    let mark = root.join(TRUNCATE_MARKER_FILE);
    let Some(asked) = disk.read_text(&mark)? else { return Ok(None) };
    if !is_slave {
        // The broker's role has changed since, and its log is the valid one now.
        skua_coverage::warn!(file = %mark.display(), "this broker is no longer a slave, so its log is not truncated");
        truncation_done(disk, root)?;
        return Ok(None);
    }
    let mut lines = asked.lines();
    let offset = lines.next().and_then(|line| line.parse().ok());
    let offset = offset.with_context(|| format!("{} has no offset", mark.display()))?;
    let (kept, why) = (lines.next().unwrap_or(""), lines.next().unwrap_or(""));
    skua_coverage::warn!(offset, kept, why, "the commit log is truncated");
    Ok(Some(offset))
}

/// Removes the request, because the log was truncated and synced, or because the request failed.
pub(crate) fn truncation_done(disk: &dyn Disk, root: &Path) -> DiskResult<()> {
    disk.remove(&root.join(TRUNCATE_MARKER_FILE))?;
    disk.sync_dir(root)
}

/// Sets the store of a slave or member aside if that was requested.
pub(crate) fn set_aside_at_start(
    disk: &dyn Disk,
    options: &StoreOptions,
    is_slave: bool,
    is_member: bool,
) -> anyhow::Result<()> {
    let root = &options.root;
    let mark = root.join(REFILL_MARKER_FILE);
    let Some(asked) = disk.read_text(&mark)? else { return Ok(()) };
    let (name, why) = asked.trim_end().split_once('\n').unwrap_or((asked.trim_end(), ""));
    if !(is_slave || is_member && is_of_member(disk, root, name)) {
        // The broker's role has changed since, and its log is the valid one now.
        skua_coverage::warn!(file = %mark.display(), "this broker is no longer a slave, so its store is kept");
        return Ok(disk.remove(&mark)?);
    }
    let aside = move_aside(disk, options, name, &mut |_, _| ())
        .with_context(|| format!("setting the store aside, as {} asks for", mark.display()))?;
    // The broker stays in its replica set, so that it is not filled from a stranger.
    if let Some(id) = disk.read_whole(&aside.join(replica_set::REPLICA_SET_ID_FILE))? {
        disk.replace(&root.join(replica_set::REPLICA_SET_ID_FILE), &id)?;
    }
    skua_coverage::warn!(kept = %aside.display(), why, "the store was set aside, and the new one copies the master's log");
    Ok(())
}
