//! The mapped windows at the end of the log. One is being written, the next is prepared, and a few
//! before serve consumers that keep up.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::blocking::block_in_place;
use skua_protocol::sync::lock;

use super::{AppendState, CommitLog};
use crate::disk::{DiskResult, WindowReader, WindowWriter, WriteMethod};

/// The writing side of the active window or of the prepared one.
#[derive(Debug)]
pub(super) struct ActiveWindow {
    pub range: Range<u64>,
    pub writer: WindowWriter,
}

/// The next window, after the active one.
#[derive(Debug)]
pub(super) enum PreallocatedWindow {
    /// Zeros are being written to the window that begins at this offset.
    Preparing(u64),
    Ready(ActiveWindow),
}

/// The reading side of a window.
#[derive(Clone, Debug)]
pub(super) struct ReadableWindow {
    pub range: Range<u64>,
    pub reader: WindowReader,
}

/// Zeros written per call. The kernel then uses one folio of this size, which needs few page faults
/// and does not slow down a flush that finds it half written.
const ZERO_FILL_CHUNK_BYTES: usize = 128 << 10;
/// With `SYNC_FLUSH`, this many zeros are synced at a time. Otherwise one flush of records would
/// have to wait for the zeros of a whole window.
const ZERO_SYNC_CHUNK_BYTES: u64 = 256 << 10;

/// Makes a range of the log durable.
type SyncRangeFn<'a> = &'a dyn Fn(Range<u64>) -> DiskResult<()>;

impl CommitLog {
    /// Returns the first offset of the file and the range of the window that contain `offset`.
    fn window_range(&self, offset: u64) -> Option<(u64, Range<u64>)> {
        let base = self.file_of(offset)?;
        let start = (offset - base) / self.window_size * self.window_size;
        let end = (start + self.window_size).min(self.file_size);
        Some((base, base + start..base + end))
    }

    /// Maps the window that contains `offset`. Its bytes before `offset` are already written.
    fn map_window(&self, offset: u64) -> DiskResult<ActiveWindow> {
        let (base, range) = match self.window_range(offset) {
            Some(found) => found,
            None => {
                // The thread `files` has had the time of half a file for this.
                block_in_place(|| self.add_file(offset))?;
                (offset, offset..offset + self.window_size.min(self.file_size))
            }
        };
        let file = self.file(base)?;
        let in_file = range.start - base..range.end - base;
        let writer = file.window(in_file, (offset - range.start) as usize, self.write_by)?;
        Ok(ActiveWindow { range, writer })
    }

    /// Maps windows for `from..to`, which must be within one file. Creates the file if it begins at
    /// `from`.
    pub(super) fn cover(&self, tail: &mut AppendState, from: u64, to: u64) -> DiskResult<()> {
        let mut at = from;
        while at < to {
            if let Some(window) = tail.windows.iter().find(|window| window.range.contains(&at)) {
                at = window.range.end;
                continue;
            }
            // Hold the lock while mapping, so that the files thread does not prepare the same
            // window.
            let mut prepared = lock(&self.prepared);
            let here = |made: &mut PreallocatedWindow| matches!(made, PreallocatedWindow::Ready(w) if w.range.start == at);
            let window = match prepared.take_if(here) {
                Some(PreallocatedWindow::Ready(window)) => window,
                _ => self.map_window(at)?,
            };
            at = window.range.end;
            self.show(&window);
            drop(prepared);
            tail.wake_at = window.range.start + (window.range.end - window.range.start) / 2;
            tail.windows.push_back(window);
        }
        Ok(())
    }

    /// Makes a window available to readers.
    fn show(&self, window: &ActiveWindow) {
        let mut hot = Vec::clone(&self.hot.load());
        // Unmapping is slow and should not happen under the append lock. The files thread does it,
        // unless it is far behind.
        let keep = 2 * self.hot_windows + 2;
        if hot.len() > keep {
            hot.drain(..hot.len() - keep);
        }
        hot.push(ReadableWindow {
            range: window.range.clone(),
            reader: Arc::clone(window.writer.reader()),
        });
        self.hot.store(Arc::new(hot));
    }

    /// Unmaps windows that are too old for consumers that keep up.
    pub(crate) fn forget_cold_windows(&self) {
        // The append lock prevents a lost update by a concurrent `show`. Unmapping happens after
        // the lock is released.
        let cold = {
            let _tail = lock(&self.tail);
            let hot = self.hot.load();
            let before = hot.partition_point(|window| window.range.end <= self.appended());
            let cold = before.saturating_sub(self.hot_windows);
            if cold == 0 {
                return;
            }
            self.hot.swap(Arc::new(hot[cold..].to_vec()))
        };
        drop(cold);
    }

    /// Prepares the next window if the active one is half full, and the next file if the active one
    /// is half full.
    pub(crate) fn prepare(&self, sync: SyncRangeFn<'_>) -> DiskResult<()> {
        self.window_wanted.store(false, Ordering::SeqCst);
        let end = self.appended();
        let Some((base, active)) = self.window_range(end) else {
            self.add_file(end)?;
            return Ok(());
        };
        if !self.has_read_window.swap(true, Ordering::Relaxed) && end > 0 {
            self.read_ahead_of_appends(base, end - base..active.end - base)?;
        }
        if end - base >= self.file_size / 2 {
            self.add_file(base + self.file_size)?;
        }
        if end - active.start < (active.end - active.start) / 2 {
            return Ok(());
        }
        let next = active.end;
        if !self.make_pages(next, sync)? {
            return Ok(());
        }
        let mut prepared = lock(&self.prepared);
        if !self.is_being_made(&prepared, next) {
            return Ok(());
        }
        *prepared = None;
        let window = self.map_window(next)?;
        let reader = Arc::clone(window.writer.reader());
        *prepared = Some(PreallocatedWindow::Ready(window));
        drop(prepared);
        if self.write_by == WriteMethod::Mapping {
            // This also needs no append lock.
            reader.populate();
        }
        Ok(())
    }

    /// Asks the kernel for the zeros that the last run has written after the end of the log. Each append
    /// would otherwise read its page from the disk, while it holds the append lock.
    fn read_ahead_of_appends(&self, base: u64, in_file: Range<u64>) -> DiskResult<()> {
        let file = self.file(base)?;
        // The kernel shortens a longer request to the read-ahead of the device.
        for at in in_file.clone().step_by(ZERO_FILL_CHUNK_BYTES) {
            file.will_need(at..in_file.end.min(at + ZERO_FILL_CHUNK_BYTES as u64));
        }
        Ok(())
    }

    /// Writes zeros to the window that begins at `next`, so that its pages exist. Returns false if
    /// its file does not exist yet, or if an append was faster.
    ///
    /// The first access to a mapped page would otherwise make the kernel read ahead (2 MiB and
    /// more), and a virtual machine then often has to request that memory from its host. Writing
    /// zeros costs a fifth (`docs/inside/performance.md`).
    ///
    /// With `SYNC_FLUSH` the zeros are also synced. The flush of a record then takes half the time,
    /// because the file system has no metadata to change.
    fn make_pages(&self, next: u64, sync: SyncRangeFn<'_>) -> DiskResult<bool> {
        let Some((base, range)) = self.window_range(next) else { return Ok(false) };
        {
            let mut prepared = lock(&self.prepared);
            let made = matches!(&*prepared, Some(PreallocatedWindow::Ready(window)) if window.range.start == next);
            if made || !self.is_untouched(next) {
                return Ok(false);
            }
            *prepared = Some(PreallocatedWindow::Preparing(next));
        }
        let zeros = vec![0; ZERO_FILL_CHUNK_BYTES];
        let (mut at, mut synced) = (next, next);
        while at < range.end {
            // Hold the lock for each write. An append then either finds the window finished, or
            // takes it over, which ends this loop.
            let mut prepared = lock(&self.prepared);
            if !self.is_being_made(&prepared, next) {
                return Ok(false);
            }
            let len = (range.end - at).min(ZERO_FILL_CHUNK_BYTES as u64);
            let written =
                self.file(base).and_then(|f| f.write_at(&zeros[..len as usize], at - base));
            if let Err(cause) = written {
                *prepared = None;
                return Err(cause);
            }
            drop(prepared);
            at += len;
            if self.write_by == WriteMethod::Call
                && (at - synced >= ZERO_SYNC_CHUNK_BYTES || at == range.end)
            {
                sync(std::mem::replace(&mut synced, at)..at)?;
            }
        }
        Ok(true)
    }

    fn is_being_made(&self, prepared: &Option<PreallocatedWindow>, next: u64) -> bool {
        matches!(*prepared, Some(PreallocatedWindow::Preparing(begun)) if begun == next)
            && self.is_untouched(next)
    }

    /// Returns true if no record and no mapped window reaches beyond `next`. This stays true while
    /// `prepared` is locked.
    fn is_untouched(&self, next: u64) -> bool {
        self.appended() <= next && self.hot.load().last().is_none_or(|last| last.range.end <= next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{CrashKind, Disk, SimDisk};
    use crate::handles::FileHandleCache;
    use crate::{FileSize, StoreOptions};

    #[test]
    fn the_next_window_is_prepared_when_the_active_one_is_half_full() {
        let mut options = StoreOptions::new("/store");
        (options.commit_log_file_size, options.window_bytes) =
            (FileSize::Exactly(1 << 20), 64 << 10);
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let handles = Arc::new(FileHandleCache::new(Arc::clone(&disk), 4));
        let log = CommitLog::open(&options, disk, handles).expect("nothing fails");
        log.add_file(0).expect("nothing fails");
        for (quarters, is_prepared) in [(1, false), (3, true)] {
            log.start_at(log.window_size / 4 * quarters, 0);
            log.prepare(&|_| Ok(())).expect("nothing fails");
            assert_eq!(lock(&log.prepared).is_some(), is_prepared);
        }
    }

    #[test]
    fn only_the_first_sync_of_a_mapped_file_or_of_a_run_saves_the_pages_after_the_log() {
        const END: usize = 513;
        const AFTER_END: usize = 64 << 10;
        let is_lost_after_end = |seed, has_synced: bool, from: u64| {
            let mut options = StoreOptions::new("/store");
            (options.commit_log_file_size, options.write_by) =
                (FileSize::Exactly(1 << 20), WriteMethod::Mapping);
            let sim = SimDisk::new(seed);
            let disk: Arc<dyn Disk> = Arc::new(sim.clone());
            let handles = Arc::new(FileHandleCache::new(Arc::clone(&disk), 4));
            let log = CommitLog::open(&options, disk, handles).expect("nothing fails");
            log.add_file(0).expect("nothing fails");
            if has_synced {
                log.sync(0, 1).expect("nothing fails");
            }
            let file = log.file(0).expect("added above");
            file.write_at(&[1; AFTER_END + 1], 0).expect("nothing fails");
            log.sync(from, END as u64).expect("nothing fails");
            sim.reboot(CrashKind::Power);
            let content = sim.read_whole(file.path()).expect("readable").expect("the file exists");
            assert_eq!(content[..END], [1; END]);
            content[AFTER_END] == 0
        };
        for (has_synced, from, can_be_lost) in
            [(false, 1, false), (true, 0, false), (true, 1, true)]
        {
            let is_lost = (0..20).any(|seed| is_lost_after_end(seed, has_synced, from));
            assert_eq!(is_lost, can_be_lost, "synced before: {has_synced}, from {from}");
        }
    }
}
