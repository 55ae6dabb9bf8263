//! Reads the commit log: its files and everything in them.

use std::ops::ControlFlow;
use std::path::PathBuf;

use skua_protocol::Millis;
use skua_protocol::record::Record;

use super::Directory;
use crate::commit_log::{Folders, dirty_bytes};
use crate::disk::{Disk, DiskResult};
use crate::file_names::base_of;
use crate::file_walk::{Piece, Pieces, record_in, walk_file};
use crate::options::StoreOptions;

/// One file of the commit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFile {
    pub path: PathBuf,
    /// The offset in its name; `None` if the name is not an offset.
    pub base: Option<u64>,
    pub len: u64,
}

pub(super) fn files(disk: &dyn Disk, options: &StoreOptions) -> DiskResult<Vec<LogFile>> {
    let listed = Folders::new(options).list(disk, base_of)?;
    let mut files: Vec<_> = listed
        .into_iter()
        .map(|(path, entry)| LogFile { path, base: base_of(&entry.name), len: entry.len })
        .collect();
    files.sort_by_key(|file| file.base);
    Ok(files)
}

impl Directory {
    /// Returns the files of the log, sorted by their first offset.
    pub fn log_files(&self) -> &[LogFile] {
        &self.log
    }

    /// Returns the first offset of the log; 0 if there are no files.
    pub fn log_start(&self) -> u64 {
        self.log.iter().find_map(|file| file.base).unwrap_or(0)
    }

    /// Returns the file that contains `offset`.
    pub fn log_file_of(&self, offset: u64) -> Option<&LogFile> {
        self.log
            .iter()
            .find(|file| file.base.is_some_and(|base| base <= offset && offset - base < file.len))
    }

    /// Passes everything from `from` on to `visit`. A record must begin at `from`.
    pub fn walk_log(
        &self,
        from: u64,
        visit: &mut dyn FnMut(u64, Piece<'_>) -> ControlFlow<()>,
    ) -> DiskResult<()> {
        let files: Vec<_> = self.log.iter().filter_map(|file| Some((file.base?, file))).collect();
        for (nth, (base, file)) in files.iter().enumerate() {
            if base + file.len <= from {
                continue;
            }
            let mut pieces = Pieces::new(self.disk.open_read(&file.path)?);
            // The file of a running broker may be longer than listed, but not shorter.
            let start = from.saturating_sub(*base);
            let more = || self.has_records(files.get(nth + 1..).unwrap_or_default());
            if walk_file(&mut pieces, *base, start, &more, visit)?.is_break() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Returns true if one of the files contains a byte that is not zero.
    fn has_records(&self, files: &[(u64, &LogFile)]) -> DiskResult<bool> {
        for (_, file) in files {
            if dirty_bytes(&*self.disk.open_read(&file.path)?, 0)? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns an offset from which a walk sees every record that was stored at `time` or later:
    /// the start of the last file whose first record is older.
    pub fn log_start_before(&self, time: Millis) -> DiskResult<u64> {
        let mut start = self.log_start();
        let mut reader = LogReader::new(self);
        for base in self.log.iter().filter_map(|file| file.base) {
            match reader.record_at(base, |record| record.store_timestamp())? {
                Some(first) if first < time => start = base,
                _ => break,
            }
        }
        Ok(start)
    }

    /// Passes the record at `offset` to `with`. Returns `None` if no whole record begins there.
    pub fn record_at<T>(
        &self,
        offset: u64,
        with: impl FnOnce(&Record<'_>) -> T,
    ) -> DiskResult<Option<T>> {
        LogReader::new(self).record_at(offset, with)
    }
}

/// Reads single records. This is fast if their offsets increase.
pub struct LogReader<'a> {
    directory: &'a Directory,
    open_file: Option<(u64, Pieces)>,
}

impl<'a> LogReader<'a> {
    pub fn new(directory: &'a Directory) -> Self {
        Self { directory, open_file: None }
    }

    /// Passes the record at `offset` to `with`. Returns `None` if no whole record begins there.
    pub fn record_at<T>(
        &mut self,
        offset: u64,
        with: impl FnOnce(&Record<'_>) -> T,
    ) -> DiskResult<Option<T>> {
        let Some(file) = self.directory.log_file_of(offset) else { return Ok(None) };
        let base = file.base.unwrap_or(0);
        if self.open_file.as_ref().is_none_or(|(open_file, _)| *open_file != base) {
            self.open_file = Some((base, Pieces::new(self.directory.disk.open_read(&file.path)?)));
        }
        match &mut self.open_file {
            Some((_, pieces)) => record_in(pieces, base, offset - base, with),
            None => Ok(None),
        }
    }
}
