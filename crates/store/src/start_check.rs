//! The check before a start. It only reads, so a refused start leaves every file as it was.
//!
//! Recovery makes all files agree with the commit log, and that cannot be undone. So a store does
//! not open if it has state that Skua cannot read (`start_check/foreign.rs`), if a part of it is
//! out of reach (`start_check/missing.rs`), or if its files do not have the configured sizes.

mod foreign;
mod missing;

use crate::commit_log::{CommitLogFolders, check_log_files, log_file_size};
use crate::consume_queue::{FileSizes, found_file_size};
use crate::disk::Disk;
use crate::error::{OpenError, StartupBlocker};
use crate::file_names::{IMPORT_MARKER_FILE, base_of};
use crate::options::StoreOptions;

/// Returns an error if the store must not be opened with these options. Changes nothing.
///
/// [`Store::open`](crate::Store::open) calls this. A caller that writes into the store's folder
/// earlier must call it first.
pub fn check_start(options: &StoreOptions, disk: &dyn Disk) -> Result<(), OpenError> {
    options.check()?;
    if options.continues_import {
        return Ok(());
    }
    let unfinished = options.root.join(IMPORT_MARKER_FILE);
    if disk.read_whole(&unfinished)?.is_some() {
        return Err(OpenError::Unfinished(unfinished));
    }
    let folders = CommitLogFolders::new(options);
    if folders.is_empty() {
        return Err(OpenError::NoWritableFolder);
    }
    let foreign = foreign::find(options, disk)?;
    if !foreign.is_empty() {
        return Err(OpenError::Refused(foreign));
    }
    let log = missing::CommitLogListing::examine(options, disk, &folders)?;
    if let Some(missing) = log.find_missing()? {
        return Err(OpenError::Refused(vec![missing]));
    }
    if !log.can_heal {
        let file_size = log_file_size(options, disk, &log.listed)?;
        match check_log_files(&log.listed, file_size) {
            // A member of a group answers this with a new store.
            Err(OpenError::MissingFile { .. }) if log.is_of_member => {}
            checked => drop(checked?),
        }
    }
    FileSizes::find(options, disk)?;
    check_timer_log(options, disk)
}

/// Returns an error if a store with messages has no file under `config/`. This is for brokers that
/// get their tables from nobody else. Changes nothing.
pub fn check_tables(options: &StoreOptions, disk: &dyn Disk) -> Result<(), OpenError> {
    let (path, queues) = (options.root.join("config"), options.root.join("consumequeue"));
    if disk.list(&path)?.iter().any(|entry| !entry.is_dir)
        || found_file_size(disk, &queues, 1)?.is_none()
    {
        return Ok(());
    }
    let what = format!(
        "there are no topics and offsets in this folder, but {} has queues. Mount the disk, or \
         restore the folder. If it is lost, create the empty file {}. Tables that the commit log has come back then",
        queues.display(),
        path.join("topics.json").display()
    );
    Err(OpenError::Refused(vec![StartupBlocker { path, what }]))
}

fn check_timer_log(options: &StoreOptions, disk: &dyn Disk) -> Result<(), OpenError> {
    let Some(timer) = &options.timer else { return Ok(()) };
    let dir = options.root.join("timerlog");
    let mut files = disk.list(&dir)?.into_iter();
    let Some(file) = files.find(|file| file.len > 0 && base_of(&file.name).is_some()) else {
        return Ok(());
    };
    let (found, expected) = (file.len, timer.log_file_size.resolve(Some(file.len)));
    if found == expected {
        return Ok(());
    }
    let (path, key) = (dir.join(file.name), "mappedFileSizeTimerLog");
    Err(OpenError::FileSize { path, found, expected, key })
}
