//! Truncates a slave's log where it starts to differ from the master's log.
//!
//! A slave has records that its master does not have if the master lost them in a power cut, or if
//! another broker was the master then. The slave finds the first such record and keeps these
//! records in a folder. Its next start truncates the log there.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use skua_config::SlaveRefill;
use skua_ha::{
    COMPARED_TAIL_LEN, Divergence, DivergenceProbe, DivergenceSearch, LogRange, ProbeAction,
    ProbeResult, SlaveLinkOptions,
};
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::disk::FileAllocation;
use skua_store::{Disk, Store, aside_name};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::ReplicationState;
use super::link::{DisconnectReason, blocking, connect, tail};
use crate::parts::NodeParts;
use crate::refill;

/// A crash loses at most the records of this many milliseconds.
const CRASH_LOSS_WINDOW_MS: i64 = 60_000;
/// This file marks a folder with truncated records. It has their range.
const TRUNCATED_RANGE_FILE: &str = "truncated";
/// The most folders with truncated records. The oldest ones are deleted.
const TRUNCATION_BACKUPS_MAX: usize = 16;
/// Bytes of the log that are copied at a time.
const COPY_CHUNK_BYTES: u64 = 1 << 20;
const NO_COMMON_RECORD_ERROR: &str = "the logs have no record in common. Decide which broker is \
    right. Stop the other one, run `skua store set-aside` there, and start it as a slave";

/// The result of the search.
pub(super) enum TruncationPoint {
    /// The next start truncates the log. The process must restart now.
    Asked,
    /// The log stays as it is. If the logs differ, an operator must decide which one is right.
    Refused(Option<String>),
    /// Nothing was found yet, because the connection ended, or the master has all records by now.
    Later,
    /// The log should be truncated, but a disk error prevented that.
    Failed(String),
}

/// Searches for the offset where the logs start to differ, and prepares the truncation. `master` is
/// the part of the log that the master has.
pub(super) async fn cut_back(
    shared: &Arc<ReplicationState>,
    addr: &str,
    rules: impl Fn(SocketAddr) -> SlaveLinkOptions,
    master: LogRange,
) -> Result<TruncationPoint, DisconnectReason> {
    skua_coverage::mark!("a slave searches the last byte that it shares with its master");
    let refused = |why: &str| Ok(TruncationPoint::Refused(Some(why.to_owned())));
    let NodeParts { broker, store, settings, slaves, .. } = &*shared.parts;
    let (min, end) = (store.min_physical_offset().0.max(master.min), store.appended().0);
    let starts =
        blocking(shared, move |store| record_starts(store, min, end.min(master.end))).await?;
    let Some(mut search) = DivergenceSearch::new(LogRange { min, end }, starts) else {
        return refused(NO_COMMON_RECORD_ERROR);
    };
    let at = loop {
        match probe(shared, addr, &rules, search.clone(), master).await {
            Ok(ProbeResult::Found(Divergence::At(at))) => break at,
            Ok(ProbeResult::Found(Divergence::Nowhere)) => return Ok(TruncationPoint::Later),
            Ok(ProbeResult::Damaged(at)) => {
                return refused(&format!(
                    "both logs have the message at offset {at}, and one copy is damaged"
                ));
            }
            Ok(ProbeResult::DiffersBefore) if search.further_back() => {}
            Ok(ProbeResult::DiffersBefore) => return refused(NO_COMMON_RECORD_ERROR),
            Err(cause) => {
                skua_coverage::info!(master = addr, %cause, "the offset where the logs start to differ is not found yet");
                return Ok(TruncationPoint::Later);
            }
        }
    };
    if settings.store.slave_refill != SlaveRefill::Diverged {
        // A replaced master stops when it hears of this slave's epoch.
        if let Some(master) = broker.master_address().filter(|_| shared.epoch_log.is_none())
            && let Ok(epochs) = shared.replica_set.epochs_at(slaves, &master).await
            && epochs.of_any.is_some_and(|epoch| epoch < broker.logged_epoch())
            && broker.has_tables_from_log()
        {
            return Ok(TruncationPoint::Failed("this slave has records of a later master".into()));
        }
        // A master that was restored from an old copy must not make its slave drop days of messages.
        let own = broker.store_host();
        if blocking(shared, move |it| copied_span_ms(it, at, own)).await? > CRASH_LOSS_WINDOW_MS {
            return refused(
                "the master lacks more than a minute of records that this slave has copied",
            );
        }
    }
    cut_at(shared, at, format!("the master's log has no records from {at} to {end}")).await?;
    Ok(TruncationPoint::Asked)
}

/// Keeps the records from `at` on in a folder, and has the next start remove them from the log.
/// Nothing may be appended any more, and the caller restarts the process.
pub(super) async fn cut_at(
    shared: &Arc<ReplicationState>,
    at: u64,
    why: String,
) -> Result<(), DisconnectReason> {
    let root = PathBuf::from(&shared.parts.settings.store.store_path_root_dir);
    let end = shared.parts.store.appended().0;
    let runtime = shared.parts.runtime.clone();
    let kept = blocking(shared, move |store| {
        keep_and_request(&**runtime.disk(), store, &root, at..end, &why, runtime.now())
    });
    let kept = kept.await?;
    skua_coverage::warn!(
        from = at,
        to = end,
        kept = %kept.display(),
        "the master does not have the last records of this slave: they are moved to a folder and removed \
         from the log; the process starts again"
    );
    Ok(())
}

/// Keeps the records in a folder, and requests that the next start removes them from the log.
fn keep_and_request(
    disk: &dyn Disk,
    store: &Store,
    root: &Path,
    range: Range<u64>,
    why: &str,
    now: Millis,
) -> Result<PathBuf, DisconnectReason> {
    let at = range.start;
    let kept = keep(disk, store, root, range, now)?;
    if let Err(error) = refill::request_truncation(disk, root, at, &kept, why) {
        // The request may be on the disk despite the error. Then the next start needs the folder.
        if refill::truncation_done(disk, root).is_ok() {
            discard(disk, &kept);
        }
        return Err(error.into());
    }
    delete_oldest(disk, root, &kept);
    Ok(kept)
}

/// Milliseconds between the first and the last record from `at` on that another broker has stored.
fn copied_span_ms(store: &Store, at: u64, own: SocketAddr) -> Result<i64, DisconnectReason> {
    let (mut first, mut span) = (None, 0);
    let is_intact = store.walk(PhysicalOffset(at), store.appended(), &mut |record| {
        if record.store_host() != own {
            let time = record.store_timestamp();
            span = time.since(*first.get_or_insert(time));
        }
    })?;
    // The skipped records may be of any age.
    is_intact
        .then_some(span)
        .ok_or(io::Error::other(format!("the log after {at} is damaged")).into())
}

/// Some offsets at which records begin, in order: the starts of files and, in the last file, an
/// offset about every [`COMPARED_TAIL_LEN`] bytes and the last one before `until`.
fn record_starts(store: &Store, min: u64, until: u64) -> Result<Vec<u64>, DisconnectReason> {
    let file_size = store.commit_log_file_size();
    let last_file = until.saturating_sub(1) / file_size * file_size;
    let first_file = min / file_size * file_size;
    let mut starts = Vec::from_iter((first_file..=last_file).step_by(file_size as usize));
    if first_file < last_file {
        // The logs may differ in the first file already.
        let size = store.log_bytes(PhysicalOffset(first_file), 4)?;
        let size = size.first_chunk().map_or(0, |size| u32::from_be_bytes(*size));
        starts[0] += u64::from(size) % file_size;
    }
    let (from, mut last) = (last_file.max(first_file), None);
    store.walk(PhysicalOffset(from), PhysicalOffset(until), &mut |record| {
        let end = (record.physical_offset() as u64).saturating_add(record.size() as u64);
        // The offset in a damaged record can be anything.
        if (last.unwrap_or(from)..=until).contains(&end) {
            last = Some(end);
            if starts.len() <= 1 || starts.last() <= Some(&end.saturating_sub(COMPARED_TAIL_LEN)) {
                starts.push(end);
            }
        }
    })?;
    starts.extend(last.filter(|last| starts.last() != Some(last)));
    Ok(starts)
}

/// Asks the master about one offset.
async fn probe(
    shared: &Arc<ReplicationState>,
    addr: &str,
    rules: &impl Fn(SocketAddr) -> SlaveLinkOptions,
    search: DivergenceSearch,
    master: LogRange,
) -> Result<ProbeResult, DisconnectReason> {
    let runtime = &shared.parts.runtime;
    let (stream, to) = connect(shared, addr).await?;
    let mut probe = DivergenceProbe::new(rules(to), search, master, runtime.monotonic());
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut input = BytesMut::with_capacity(256 << 10);
    loop {
        let until = match probe.act(runtime.monotonic()) {
            ProbeAction::Write(bytes) => {
                writer.write_all(&bytes).await?;
                writer.flush().await?;
                continue;
            }
            ProbeAction::Tail { from, to } => {
                probe.tail(from, tail(shared, from, to).await?);
                continue;
            }
            ProbeAction::Own { offset, len } => {
                let read = move |store: &Store| Ok(store.log_bytes(PhysicalOffset(offset), len)?);
                probe.own(&blocking(shared, read).await?);
                continue;
            }
            ProbeAction::Done(result) => return Ok(result),
            ProbeAction::Close(error) => return Err(error.into()),
            ProbeAction::Wait(until) => until,
        };
        input.clear();
        let Ok(read) = runtime.timeout(runtime.until(until), reader.read_buf(&mut input)).await
        else {
            continue;
        };
        if read? == 0 {
            return Err(io::Error::from(io::ErrorKind::ConnectionReset).into());
        }
        probe.received(&input, runtime.monotonic());
    }
}

/// Copies a range of the log to a folder that `skua store dump` and `export` can read. A failure
/// leaves no folder, because the slave tries again at each connection.
pub(super) fn keep(
    disk: &dyn Disk,
    store: &Store,
    root: &Path,
    range: Range<u64>,
    now: Millis,
) -> Result<PathBuf, DisconnectReason> {
    if let Some(failure) = store.failure() {
        return Err(io::Error::other(failure).into());
    }
    let needed = range.end - range.start;
    let free = store.space().map_err(io::Error::other)?.available;
    if free < needed {
        let why = format!(
            "{needed} bytes are needed to keep the removed records, but only {free} are free"
        );
        return Err(io::Error::other(why).into());
    }
    let folder = root.join(aside_name(now));
    if disk.exists(&folder) {
        return Err(io::Error::other(format!("{} exists already", folder.display())).into());
    }
    let copied = copy_records(disk, store, &folder, range).and_then(|()| Ok(disk.sync_dir(root)?));
    copied.inspect_err(|_| discard(disk, &folder))?;
    Ok(folder)
}

/// Deletes a folder that is no longer needed.
fn discard(disk: &dyn Disk, folder: &Path) {
    if let Err(error) = disk.remove_dir(folder) {
        skua_coverage::warn!(folder = %folder.display(), %error, "the folder cannot be deleted");
    }
}

fn copy_records(
    disk: &dyn Disk,
    store: &Store,
    folder: &Path,
    Range { start: from, end: to }: Range<u64>,
) -> Result<(), DisconnectReason> {
    let log = folder.join("commitlog");
    disk.create_dir(&log)?;
    let file_size = store.commit_log_file_size();
    for base in (from - from % file_size..to).step_by(file_size as usize) {
        let (start, end) = (base.max(from), to.min(base + file_size));
        let file = disk.create(&log.join(format!("{start:020}")), 0, FileAllocation::Sparse)?;
        for at in (start..end).step_by(COPY_CHUNK_BYTES as usize) {
            let bytes =
                store.log_bytes(PhysicalOffset(at), COPY_CHUNK_BYTES.min(end - at) as usize)?;
            file.write_at(&bytes, at - start)?;
        }
        file.sync()?;
    }
    disk.write_whole(&folder.join(TRUNCATED_RANGE_FILE), format!("{from}..{to}\n").as_bytes())?;
    disk.sync_dir(&log)?;
    Ok(disk.sync_dir(folder)?)
}

/// Limits the folders with truncated records to [`TRUNCATION_BACKUPS_MAX`], including `newest`. Stores that were
/// set aside as a whole stay. Call this only when the truncation is certain, so that failed tries
/// delete nothing.
pub(super) fn delete_oldest(disk: &dyn Disk, root: &Path, newest: &Path) {
    let paths = disk.list(root).unwrap_or_default().into_iter().map(|entry| root.join(entry.name));
    let older =
        paths.filter(|path| path != newest && disk.exists(&path.join(TRUNCATED_RANGE_FILE)));
    for folder in older.rev().skip(TRUNCATION_BACKUPS_MAX - 1) {
        skua_coverage::warn!(folder = %folder.display(), "the oldest folder with truncated records is deleted");
        discard(disk, &folder);
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::QueueId;
    use skua_protocol::record::NewRecord;
    use skua_store::StoreOptions;
    use skua_store::disk::SimDisk;

    use super::*;

    #[test]
    fn the_age_of_records_does_not_count_at_the_former_master_that_stored_them() {
        let mut options = StoreOptions::new("/store");
        options.commit_log_file_size = skua_store::FileSize::Exactly(4096);
        let store = Store::open(options, Arc::new(SimDisk::new(1)), Millis(1)).expect("it opens");
        let host = |port| SocketAddr::from(([127, 0, 0, 1], port));
        for now in [Millis(1), Millis(90_001)] {
            store.append(&NewRecord::own("T", QueueId(0), host(1), now), now).expect("stored");
        }
        assert_eq!(
            [1, 2].map(|own| copied_span_ms(&store, 0, host(own)).ok()),
            [Some(0), Some(90_000)]
        );
        assert!(copied_span_ms(&store, 5, host(2)).is_err(), "no record starts there");
    }

    #[test]
    fn a_failed_try_leaves_no_folder_and_deletes_none() {
        let (disk, root) = (Arc::new(SimDisk::new(1)), Path::new("/store"));
        let mut options = StoreOptions::new(root);
        options.commit_log_file_size = skua_store::FileSize::Exactly(4096);
        let store = Store::open(options, disk.clone(), Millis(1)).expect("it opens");
        let host = SocketAddr::from(([127, 0, 0, 1], 1));
        store.append(&NewRecord::own("T", QueueId(0), host, Millis(1)), Millis(1)).expect("stored");
        let end = store.appended().0;
        let cut = |to, now| keep_and_request(&*disk, &store, root, 0..to, "", Millis(now));
        let exists = |now| disk.exists(&root.join(aside_name(Millis(now))));

        assert!(cut(end + 1, 1).is_err(), "the log is shorter");
        assert!(!exists(1));
        cut(end, 2).expect("kept");
        assert!(cut(end, 2).is_err(), "the clock shows the same time again");
        assert!(exists(2));
    }

    #[test]
    fn only_the_oldest_folders_of_truncations_are_deleted() {
        let (disk, root) = (SimDisk::new(1), Path::new("/store"));
        let folder = |nth: usize| root.join(format!("aside-{nth:013}"));
        for nth in 0..20 {
            let name = if nth == 0 { "checkpoint" } else { TRUNCATED_RANGE_FILE };
            disk.write_whole(&folder(nth).join(name), b"").expect("written");
        }
        // The clock went back, so the newest folder has an old name.
        delete_oldest(&disk, root, &folder(1));
        assert!((0..20).filter(|nth| !disk.exists(&folder(*nth))).eq([2, 3, 4]));
    }
}
