//! Reads the commit log: its files and everything in them.

use std::ops::ControlFlow;

use skua_protocol::Millis;
use skua_protocol::record::Record;

use super::StoreDirectory;
use crate::disk::DiskResult;
use crate::file_walk::{LogChunkReader, LogFile, LogScanItem, record_in, walk_log};

impl StoreDirectory {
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
        visit: &mut dyn FnMut(u64, LogScanItem<'_>) -> ControlFlow<()>,
    ) -> DiskResult<()> {
        walk_log(&*self.disk, &self.log, from, visit)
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
    directory: &'a StoreDirectory,
    open_file: Option<(u64, LogChunkReader)>,
}

impl<'a> LogReader<'a> {
    pub fn new(directory: &'a StoreDirectory) -> Self {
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
            self.open_file =
                Some((base, LogChunkReader::new(self.directory.disk.open_read(&file.path)?)));
        }
        match &mut self.open_file {
            Some((_, pieces)) => record_in(pieces, base, offset - base, with),
            None => Ok(None),
        }
    }
}
