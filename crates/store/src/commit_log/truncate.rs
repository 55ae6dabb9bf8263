//! Rolling back the end of the log, and opening or closing it for appends.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_protocol::sync::lock;

use super::{AppendState, CommitLog};
use crate::disk::{DiskResult, FileAllocation};
use crate::error::ReplicateError;
use crate::watermark::Epoch;

impl CommitLog {
    /// Accepts appends from now on, if the log still ends at `end`. `begin` returns the new epoch.
    pub(crate) fn open_appends(&self, end: u64, begin: impl FnOnce() -> Epoch) -> Option<Epoch> {
        let mut tail = lock(&self.tail);
        if tail.end != end || tail.closed {
            return None;
        }
        let epoch = Some(begin());
        assert!(epoch > tail.epoch, "the new epoch {epoch:?} is not after {:?}", tail.epoch);
        tail.epoch = epoch;
        epoch
    }

    /// Refuses appends. No append is running when this returns.
    pub(crate) fn close_appends(&self) {
        lock(&self.tail).epoch = None;
    }

    pub(crate) fn resume_appends(&self, epoch: Epoch) {
        let mut tail = lock(&self.tail);
        assert!(Some(epoch) >= tail.epoch, "appends resume in {epoch:?}, before {:?}", tail.epoch);
        tail.epoch = Some(epoch);
    }

    /// Deletes all files. The empty log then begins at `at`.
    pub(crate) fn restart_log(&self, at: u64) -> DiskResult<()> {
        skua_coverage::mark!("the commit log begins again at another offset");
        let _rewriting = lock(&self.rewriting);
        self.forget_checksums(0..u64::MAX)?;
        let mut tail = self.written_tail()?;
        self.delete_all(&mut tail, at)
    }

    /// Like [`restart_log`](Self::restart_log), for a log without checksums. The caller holds the
    /// append lock.
    pub(super) fn delete_all(&self, tail: &mut AppendState, at: u64) -> DiskResult<()> {
        // Nobody may create a file or a window in the meantime.
        let _making = lock(&self.making);
        let mut prepared = lock(&self.prepared);
        prepared.take();
        tail.windows.clear();
        self.hot.store(Arc::default());
        self.save_empty_extent()?;
        for base in self.files().into_iter().rev() {
            self.remove_last(base)?;
        }
        tail.end = at;
        tail.wake_at = u64::MAX;
        self.appended.store(at, Ordering::SeqCst);
        self.blocks.clear();
        Ok(())
    }

    /// Creates the first file of a log that begins at `at`. Its name tells the next start where the
    /// log begins; otherwise the start would report the missing records as damage.
    pub(crate) fn make_first(&self, at: u64) -> Result<(), ReplicateError> {
        self.add_file(at).map_err(|cause| self.no_room_for_copy(cause))
    }

    /// Removes everything from `to` on. No reader may hold or have seen these bytes.
    pub(crate) fn truncate(&self, to: u64) -> DiskResult<()> {
        skua_coverage::mark!("the commit log of a running store is cut");
        let _rewriting = lock(&self.rewriting);
        self.forget_checksums(to..u64::MAX)?;
        let mut tail = self.written_tail()?;
        // Nobody may create a file or a window in the meantime.
        let _making = lock(&self.making);
        let mut prepared = lock(&self.prepared);
        let end = tail.end;
        if to >= end {
            return Ok(());
        }
        prepared.take();
        tail.windows.clear();
        // Readers keep the old windows, which nobody writes to any more.
        let hot = self.hot.load_full();
        for window in hot.iter().filter(|window| window.range.end > to) {
            window.reader.retire();
        }
        let kept = hot.iter().filter(|window| window.range.end <= to).cloned().collect();
        self.hot.store(Arc::new(kept));
        tail.end = to;
        tail.wake_at = u64::MAX;
        self.appended.store(to, Ordering::SeqCst);
        self.save_extent_before(to + 1)?;
        // Delete the last file first, so that a crash cannot leave a gap between two files.
        while let [.., last] = self.files()[..]
            && last > to
        {
            self.remove_last(last)?;
        }
        if let Some(base) = self.file_of(to) {
            let file = self.file(base)?;
            let end = end.min(base + self.file_size);
            self.cut_file(&*file, to - base..end - base, FileAllocation::Reserved)?;
        }
        // Clear the cache last, because a read that started earlier may have cached removed bytes.
        self.blocks.clear();
        Ok(())
    }
}
