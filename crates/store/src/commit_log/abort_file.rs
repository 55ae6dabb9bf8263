//! The file `abort`, which exists from a start until a clean end. Java only checks that it exists.
//!
//! Its first line is the process id. A second line names a cut that is not durable yet. If the
//! process is killed then, or the sync fails, the next start sees the zeros in the page cache and
//! finds nothing to cut. So it must be told to save them, or a power cut brings the old bytes back.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;

use super::dirty_bytes_in;
use crate::disk::{Disk, DiskError, DiskFile, DiskResult, FileAllocation};

const ABORT_FILE: &str = "abort";

#[derive(Debug)]
pub(crate) struct AbortFile {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// Held during a cut. After a failed cut no other may replace its line.
    failed_cut: Mutex<Option<DiskError>>,
}

impl AbortFile {
    pub(crate) fn new(disk: Arc<dyn Disk>, root: &Path) -> Self {
        Self { disk, root: root.to_owned(), failed_cut: Mutex::default() }
    }

    fn path(&self) -> PathBuf {
        self.root.join(ABORT_FILE)
    }

    /// Finishes a cut of the last run, and creates the file. Returns true if it was there.
    pub(crate) fn create(&self) -> DiskResult<bool> {
        let found = self.disk.read_text(&self.path())?;
        if let Some((path, range, how)) = found.as_deref().and_then(|text| self.decode(text)) {
            match self.disk.open(path) {
                Err(cause) if cause.is_not_found() => {}
                file => save_zeros(&*file?, range, how)?,
            }
        }
        self.disk.write_whole(&self.path(), std::process::id().to_string().as_bytes())?;
        self.disk.sync_dir(&self.root)?;
        Ok(found.is_some())
    }

    pub(crate) fn remove(&self) -> DiskResult<()> {
        self.disk.remove(&self.path())?;
        self.disk.sync_dir(&self.root)
    }

    /// Fills `range` of `file` with zeros, durably. Calls `stop` if only the next start can finish the
    /// cut, because the store must stop then. After other errors the cut may be tried again.
    pub(crate) fn cut(
        &self,
        file: &dyn DiskFile,
        range: Range<u64>,
        how: FileAllocation,
        stop: impl FnOnce(&DiskError),
    ) -> DiskResult<()> {
        let mut failed = lock(&self.failed_cut);
        if let Some(cause) = &*failed {
            return Err(cause.clone());
        }
        let noted = match self.note(&self.encode(file.path(), &range, how)) {
            // A tool has no such file, and a cut must also work on a full disk.
            Err(cause) if cause.is_not_found() || cause.is_temporary() => Ok(()),
            noted => noted,
        };
        let cut = match noted.and_then(|()| file.zero(range, how)) {
            Err(cause) if cause.is_temporary() => return Err(cause),
            zeroed => zeroed.and_then(|()| file.sync()),
        };
        cut.inspect_err(|cause| *failed = Some(cause.clone())).inspect_err(stop)?;
        // A line that stays does no harm, because saving zeros changes no byte.
        let _ = self.note("");
        Ok(())
    }

    /// Replaces what follows the process id. No sync, because a power cut also ends the page cache.
    fn note(&self, line: &str) -> DiskResult<()> {
        let (file, at) = (self.disk.open(&self.path())?, std::process::id().to_string().len());
        file.set_len((at + line.len()) as u64)?;
        if line.is_empty() { Ok(()) } else { file.write_at(line.as_bytes(), at as u64) }
    }

    fn encode(&self, path: &Path, range: &Range<u64>, how: FileAllocation) -> String {
        let cut = format!("{} {} {how:?} {}", range.start, range.end, path.display());
        // With the root in the checksum, a copy of the store never touches the original's files.
        let sum = crc32fast::hash(format!("{} {cut}", self.root.display()).as_bytes());
        format!("\n{sum:08x} {cut}")
    }

    fn decode<'a>(&self, text: &'a str) -> Option<(&'a Path, Range<u64>, FileAllocation)> {
        let line = &text[text.find('\n')?..];
        let mut words = line.splitn(5, ' ').skip(1);
        let range = words.next()?.parse().ok()?..words.next()?.parse().ok()?;
        let how = if words.next()? == "Sparse" {
            FileAllocation::Sparse
        } else {
            FileAllocation::Reserved
        };
        let path = Path::new(words.next()?);
        (self.encode(path, &range, how) == line).then_some((path, range, how))
    }
}

/// Writes the zeros at the end of `range` again, because a failed sync may have lost them.
fn save_zeros(file: &dyn DiskFile, range: Range<u64>, how: FileAllocation) -> DiskResult<()> {
    let end = range.end.min(file.len());
    if range.start < end {
        file.zero(range.start + dirty_bytes_in(file, range.start..end)?..end, how)?;
    }
    file.sync()
}
