//! The timer log: files under `timerlog/` with the units of all slots, one after the other.
//!
//! A unit is always in one file. A blank fills the rest of a file. All bytes after the end of the
//! log are zero.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skua_protocol::blocking::block_in_place;

use super::layout::{BLANK_LEN, BLANK_MAGIC, DecodedUnit, TIMER_UNIT_LEN, TimerUnit};
use crate::disk::{Disk, DiskFile, DiskResult, FileAllocation};
use crate::error::OpenError;
use crate::file_names::base_of;
use crate::options::FileSize;

/// Bytes read for a single unit, because chains lead backwards, often to the unit just before.
const PAGE_SIZE: u64 = 4096;
/// Bytes read at a time when a whole file is read.
const READ_CHUNK_BYTES: usize = 1024 * TIMER_UNIT_LEN;

#[derive(Debug)]
pub(super) struct TimerLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file_size: u64,
    /// First position of the first file, and the end of the last file.
    files: Range<u64>,
    /// Position after the last unit.
    end: u64,
    /// Everything before this position is durable, or handed over to a flush.
    synced: u64,
    /// The last used file, and its first position.
    open: Option<(u64, Arc<dyn DiskFile>)>,
    /// Cached bytes from position `page_at` on, for single units.
    page: Vec<u8>,
    page_at: u64,
    has_new_file: bool,
    /// Units at the end of the log that are not written yet.
    unwritten: Vec<u8>,
}

impl TimerLog {
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        size: FileSize,
    ) -> Result<Self, OpenError> {
        let mut bases = Vec::new();
        let mut found = None;
        for listed in disk.list(&dir)?.into_iter().filter(|listed| !listed.is_dir) {
            let path = dir.join(&listed.name);
            let base = base_of(&listed.name).ok_or_else(|| OpenError::FileName(path.clone()))?;
            if listed.len == 0 {
                // A crash while the file was created leaves it empty.
                disk.remove(&path)?;
                continue;
            }
            found.get_or_insert(listed.len);
            bases.push((base, listed.len, path));
        }
        let file_size = size.resolve(found);
        if file_size < (TIMER_UNIT_LEN + BLANK_LEN) as u64 {
            let (key, must) = ("mappedFileSizeTimerLog", "at least 68");
            return Err(OpenError::Option { key, value: file_size, must });
        }
        for (at, (base, len, path)) in bases.iter().enumerate() {
            if *len != file_size {
                let (found, expected) = (*len, file_size);
                let (path, key) = (path.clone(), "mappedFileSizeTimerLog");
                return Err(OpenError::FileSize { path, found, expected, key });
            }
            if *base != bases[0].0 + at as u64 * file_size || base % file_size != 0 {
                return Err(OpenError::FileName(path.clone()));
            }
        }
        let start = bases.first().map_or(0, |(base, ..)| *base);
        let files = start..start + bases.len() as u64 * file_size;
        let end = files.start;
        let (open, page) = (None, Vec::new());
        let (page_at, has_new_file) = (0, false);
        Ok(Self {
            disk,
            dir,
            file_size,
            files,
            end,
            synced: end,
            open,
            page,
            page_at,
            has_new_file,
            unwritten: Vec::new(),
        })
    }

    pub(crate) fn start(&self) -> u64 {
        self.files.start
    }

    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Returns true if there are no files.
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    fn path(dir: &Path, base: u64) -> PathBuf {
        dir.join(format!("{base:020}"))
    }

    fn file(&mut self, base: u64) -> DiskResult<Arc<dyn DiskFile>> {
        if let Some((open, file)) = &self.open
            && *open == base
        {
            return Ok(Arc::clone(file));
        }
        let file = self.disk.open(&Self::path(&self.dir, base))?;
        self.open = Some((base, Arc::clone(&file)));
        Ok(file)
    }

    fn base(&self, position: u64) -> u64 {
        position / self.file_size * self.file_size
    }

    /// Returns true if a unit may begin at `position`.
    pub(crate) fn is_unit_start(&self, position: u64) -> bool {
        self.files.contains(&position)
            && (position % self.file_size).is_multiple_of(TIMER_UNIT_LEN as u64)
    }

    /// Returns true if the last file ends at `position`, because the log may end there too.
    pub(crate) fn is_file_end(&self, position: u64) -> bool {
        position == self.files.end && !self.files.is_empty()
    }

    /// Finds the end of the log: after the last unit from `from` on that `keep` accepts. Deletes
    /// everything after it.
    pub(crate) fn recover(
        &mut self,
        from: u64,
        keep: &mut dyn FnMut(u64, &TimerUnit) -> DiskResult<bool>,
    ) -> DiskResult<()> {
        let end = self.walk(from, keep)?;
        self.cut(end)?;
        // Units and file names of a killed process may be in the page cache only, so sync them
        // again. A new store has no folder to sync.
        self.synced = self.base(from).clamp(self.files.start, self.synced);
        self.has_new_file |= !self.files.is_empty();
        Ok(())
    }

    /// Passes the units from `from` on to `keep`, as long as it accepts them. Returns the position
    /// where this ended.
    pub(crate) fn walk(
        &mut self,
        from: u64,
        keep: &mut dyn FnMut(u64, &TimerUnit) -> DiskResult<bool>,
    ) -> DiskResult<u64> {
        let mut at = from;
        let mut bytes = Vec::new();
        'files: while self.files.contains(&at) {
            let base = self.base(at);
            let file = self.file(base)?;
            while at + TIMER_UNIT_LEN as u64 <= base + self.file_size {
                let room = base + self.file_size - at;
                bytes.resize((READ_CHUNK_BYTES as u64).min(room) as usize, 0);
                file.read_at(&mut bytes, at - base)?;
                let (units, _) = bytes.as_chunks::<TIMER_UNIT_LEN>();
                for unit in units {
                    match DecodedUnit::decode(unit, at) {
                        DecodedUnit::Unit(unit) if keep(at, &unit)? => at += TIMER_UNIT_LEN as u64,
                        // The rest of the file is unused.
                        DecodedUnit::Blank => {
                            at = base + self.file_size;
                            continue 'files;
                        }
                        DecodedUnit::Unit(_) | DecodedUnit::Nothing => break 'files,
                    }
                }
            }
            let ends = at == base + self.file_size || self.is_end_filled(at - base, &*file)?;
            if !ends {
                break;
            }
            at = base + self.file_size;
        }
        Ok(at)
    }

    /// Returns true if a blank begins at `at` that is shorter than a unit.
    fn is_end_filled(&self, at: u64, file: &dyn DiskFile) -> DiskResult<bool> {
        let mut blank = [0; BLANK_LEN];
        if at + BLANK_LEN as u64 > self.file_size {
            return Ok(false);
        }
        file.read_at(&mut blank, at)?;
        Ok(blank[12..] == BLANK_MAGIC.to_be_bytes())
    }

    /// Deletes all files. The next unit has position 0.
    pub(crate) fn clear(&mut self, unsynced: &mut PendingSync) -> DiskResult<()> {
        unsynced.delete_expired()?;
        unsynced.files.clear();
        self.unwritten.clear();
        while !self.files.is_empty() {
            // Sync after each file, so that a power cut cannot leave a gap between two files.
            self.cut(self.files.end - self.file_size)?;
            self.disk.sync_dir(&self.dir)?;
        }
        (self.files, self.end, self.synced) = (0..0, 0, 0);
        Ok(())
    }

    /// Ends the log at `end`, and deletes everything after it.
    fn cut(&mut self, end: u64) -> DiskResult<()> {
        self.page.clear();
        while self.files.end > self.files.start && self.files.end - self.file_size >= end {
            let base = self.files.end - self.file_size;
            self.disk.remove(&Self::path(&self.dir, base))?;
            self.files.end = base;
            self.has_new_file = true;
            self.open = None;
        }
        if self.files.contains(&end) {
            let base = self.base(end);
            let range = end - base..self.file_size;
            self.file(base)?.zero(range, FileAllocation::Sparse)?;
        }
        self.end = end;
        // The next sync must also save the zeros.
        self.synced = self.base(end.saturating_sub(1)).max(self.files.start);
        Ok(())
    }

    /// Writes everything from `from` on again, because a failed sync may have lost it.
    pub(crate) fn rewrite(&mut self, from: u64) -> DiskResult<()> {
        let mut at = from.max(self.files.start);
        let mut bytes = Vec::new();
        while at < self.end {
            let base = self.base(at);
            let to = self.end.min(base + self.file_size).min(at + READ_CHUNK_BYTES as u64);
            bytes.resize((to - at) as usize, 0);
            let file = self.file(base)?;
            file.read_at(&mut bytes, at - base)?;
            file.write_at(&bytes, at - base)?;
            at = to;
        }
        self.synced = self.synced.min(self.base(from).max(self.files.start));
        Ok(())
    }

    /// Adds a unit and returns its position. The next [`write`](Self::write) writes it, or a full
    /// file does.
    pub(crate) fn push(&mut self, unit: &TimerUnit) -> DiskResult<u64> {
        let position = self.room()?;
        self.unwritten.extend_from_slice(&unit.encode());
        self.end += TIMER_UNIT_LEN as u64;
        Ok(position)
    }

    /// Returns the position of the next unit. Creates a file for it if necessary.
    fn room(&mut self) -> DiskResult<u64> {
        if self.files.contains(&self.end) {
            let base = self.base(self.end);
            let left = base + self.file_size - self.end;
            if left >= (TIMER_UNIT_LEN + BLANK_LEN) as u64 {
                return Ok(self.end);
            }
            self.write()?;
            let mut blank = [0; BLANK_LEN];
            blank[..4].copy_from_slice(&(left as u32).to_be_bytes());
            blank[12..].copy_from_slice(&BLANK_MAGIC.to_be_bytes());
            self.file(base)?.write_at(&blank[..BLANK_LEN.min(left as usize)], self.end - base)?;
            self.end = base + self.file_size;
        }
        if self.end >= self.files.end {
            self.write()?;
            let path = Self::path(&self.dir, self.end);
            let file =
                block_in_place(|| self.disk.create(&path, self.file_size, FileAllocation::Sparse))?;
            self.files.end = self.end + self.file_size;
            self.has_new_file = true;
            self.open = Some((self.end, file));
        }
        Ok(self.end)
    }

    /// Writes the added units. After an error, the next call tries them again.
    pub(crate) fn write(&mut self) -> DiskResult<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        // All of them belong to one file, because `room` writes them before it starts another.
        let at = self.end - self.unwritten.len() as u64;
        let base = self.base(at);
        let file = self.file(base)?;
        file.write_at(&self.unwritten, at - base)?;
        self.unwritten.clear();
        self.page.clear();
        Ok(())
    }

    /// Returns the unit at `position`; `None` if there is none or its file was deleted.
    pub(crate) fn unit(&mut self, position: i64) -> DiskResult<Option<TimerUnit>> {
        let Ok(at) = u64::try_from(position) else { return Ok(None) };
        let end = at + TIMER_UNIT_LEN as u64;
        if at < self.files.start || end > self.end {
            return Ok(None);
        }
        let base = self.base(at);
        let is_here =
            at >= self.page_at && end <= self.page_at + self.page.len() as u64 && end > base;
        if !is_here {
            self.page_at = end.saturating_sub(PAGE_SIZE).max(base);
            self.page.resize((end - self.page_at) as usize, 0);
            let (from, mut page) = (self.page_at - base, std::mem::take(&mut self.page));
            self.file(base)?.read_at(&mut page, from)?;
            self.page = page;
        }
        let start = (at - self.page_at) as usize;
        let Some(bytes) = self.page[start..].first_chunk() else { return Ok(None) };
        Ok(match DecodedUnit::decode(bytes, at) {
            DecodedUnit::Unit(unit) => Some(unit),
            DecodedUnit::Blank | DecodedUnit::Nothing => None,
        })
    }

    pub(crate) fn nothing_unsynced(&self) -> PendingSync {
        let (disk, dir) = (Arc::clone(&self.disk), self.dir.clone());
        PendingSync {
            disk,
            dir,
            files: BTreeMap::new(),
            has_new_file: false,
            expired: VecDeque::new(),
        }
    }

    /// Leaves all that is not durable to a flush. Also gives up the files whose messages are all before
    /// offset `min` of the commit log, except the last file (Java:
    /// `deleteExpiredFileByOffsetForTimerLog`).
    pub(crate) fn hand_over(&mut self, to: &mut PendingSync, min: u64) -> DiskResult<()> {
        self.write()?;
        to.has_new_file |= std::mem::take(&mut self.has_new_file);
        let mut base = self.base(self.synced).max(self.files.start);
        while base < self.end {
            to.files.insert(base, self.file(base)?);
            base += self.file_size;
        }
        self.synced = self.end;
        while self.files.start + self.file_size < self.files.end
            && self.files.start + self.file_size <= self.end
        {
            let units = (self.file_size as usize - BLANK_LEN) / TIMER_UNIT_LEN;
            let last = self.files.start + ((units - 1) * TIMER_UNIT_LEN) as u64;
            if self.unit(last as i64)?.is_none_or(|unit| unit.physical_offset >= min) {
                break;
            }
            to.expired.push_back(self.files.start);
            self.files.start += self.file_size;
            self.open = None;
            self.page.clear();
        }
        Ok(())
    }
}

/// The work on the timer log that waits for the disk. After an error, the rest stays for the next flush.
#[derive(Debug)]
pub(super) struct PendingSync {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// By their first position.
    files: BTreeMap<u64, Arc<dyn DiskFile>>,
    has_new_file: bool,
    /// The first positions of files to delete, ascending.
    expired: VecDeque<u64>,
}

impl PendingSync {
    pub(crate) fn sync(&mut self) -> DiskResult<()> {
        if self.has_new_file {
            self.disk.sync_dir(&self.dir)?;
            if let Some(root) = self.dir.parent() {
                self.disk.sync_dir(root)?;
            }
            self.has_new_file = false;
        }
        self.files.values().try_for_each(|file| file.sync())?;
        self.files.clear();
        Ok(())
    }

    pub(crate) fn delete_expired(&mut self) -> DiskResult<()> {
        while let Some(base) = self.expired.front() {
            self.disk.remove(&TimerLog::path(&self.dir, *base))?;
            tracing::info!(file = base, "timer log file deleted: its messages have expired");
            self.expired.pop_front();
        }
        Ok(())
    }
}
