//! Replaces or truncates the store of a slave or member whose log cannot be continued. A file in
//! the store's root requests this, and the next start does it. So a crash in between does no harm.

use std::fs;
use std::io;
use std::path::Path;

use anyhow::Context;
use skua_store::{Disk, RealDisk, StoreOptions};
use skua_storetool::{aside_name, is_of_member, move_aside};

/// The file that requests a new store. It has the folder for the old store, and the cause.
use skua_storetool::REFILL_MARK as MARK;

/// The file that requests a truncation. It has the new end of the log, the folder with the removed
/// records, and the cause.
const CUT_MARK: &str = "cut";

/// Requests that the next start sets the store aside and begins with an empty one.
pub fn request_new_store(root: &Path, why: &str) -> io::Result<()> {
    write_mark(root, MARK, &format!("{}\n{why}\n", aside_name()))
}

/// Requests that the next start truncates the log to `offset`.
pub fn request_truncation(root: &Path, offset: u64, kept: &Path, why: &str) -> io::Result<()> {
    write_mark(root, CUT_MARK, &format!("{offset}\n{}\n{why}\n", kept.display()))
}

fn write_mark(root: &Path, name: &str, content: &str) -> io::Result<()> {
    let (mark, new) = (root.join(name), root.join(format!("{name}.new")));
    fs::write(&new, content)?;
    fs::File::open(&new)?.sync_all()?;
    fs::rename(&new, &mark)?;
    sync(root)
}

fn sync(root: &Path) -> io::Result<()> {
    RealDisk.sync_dir(root).map_err(|error| io::Error::other(error.to_string()))
}

/// The offset to which a slave's log must be truncated; `None` if that was not requested.
pub fn truncation_at_start(root: &Path, is_slave: bool) -> anyhow::Result<Option<u64>> {
    let mark = root.join(CUT_MARK);
    let asked = match fs::read_to_string(&mark) {
        Ok(asked) => asked,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| mark.display().to_string()),
    };
    if !is_slave {
        // The broker's role has changed since, and its log is the valid one now.
        tracing::warn!(file = %mark.display(), "this broker is no longer a slave, so its log is not truncated");
        truncation_done(root)?;
        return Ok(None);
    }
    let mut lines = asked.lines();
    let offset = lines.next().and_then(|line| line.parse().ok());
    let offset = offset.with_context(|| format!("{} has no offset", mark.display()))?;
    let (kept, why) = (lines.next().unwrap_or(""), lines.next().unwrap_or(""));
    tracing::warn!(offset, kept, why, "the commit log is truncated");
    Ok(Some(offset))
}

/// Removes the request, because the log was truncated and synced.
pub fn truncation_done(root: &Path) -> anyhow::Result<()> {
    let mark = root.join(CUT_MARK);
    match fs::remove_file(&mark) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| mark.display().to_string())
        }
        _ => Ok(sync(root)?),
    }
}

/// Sets the store of a slave or member aside if that was requested.
pub fn set_aside_at_start(
    options: &StoreOptions,
    is_slave: bool,
    is_member: bool,
) -> anyhow::Result<()> {
    let root = &options.root;
    let mark = root.join(MARK);
    let asked = match fs::read_to_string(&mark) {
        Ok(asked) => asked,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).with_context(|| mark.display().to_string()),
    };
    let (name, why) = asked.trim_end().split_once('\n').unwrap_or((asked.trim_end(), ""));
    if !(is_slave || is_member && is_of_member(root, name)) {
        // The broker's role has changed since, and its log is the valid one now.
        tracing::warn!(file = %mark.display(), "this broker is no longer a slave, so its store is kept");
        return fs::remove_file(&mark).with_context(|| mark.display().to_string());
    }
    let aside = move_aside(options, name, &mut |_, _| Ok(()))
        .with_context(|| format!("setting the store aside, as {} asks for", mark.display()))?;
    tracing::warn!(kept = %aside.display(), why, "the store was set aside, and the new one copies the master's log");
    Ok(())
}
