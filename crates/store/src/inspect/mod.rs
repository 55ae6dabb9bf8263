//! Reads the files of a store without opening it. Takes no lock and writes nothing, so it also
//! works on the directory of a running broker.
//!
//! [`StoreDirectory`] lists and reads the files. [`verify`](StoreDirectory::verify) checks every record,
//! queue entry and index entry against the others. The file formats are those of the store's own
//! modules.

mod dledger;
mod index;
mod log;
mod queue;
mod read_only;
mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use crate::checkpoint::Checkpoint;
pub use crate::file_walk::{LogFile, LogScanItem};
pub use crate::index::layout::IndexFileHeader;
pub use dledger::{DLedger, DLedgerEnd, DLedgerEntry, DLedgerError, OffsetTranslation};
pub use index::IndexFile;
pub use log::LogReader;
pub use queue::{QueueEntry, QueueFiles};
pub use verify::{Finding, Severity, VerifySummary};

use crate::checkpoint::CheckpointFile;
use crate::disk::{Disk, DiskResult};
use crate::file_walk::{LogChunkReader, log_files};
use crate::options::StoreOptions;
use read_only::ReadOnlyDisk;

/// The directory of a store, opened for reading only.
#[derive(Debug)]
pub struct StoreDirectory {
    disk: Arc<dyn Disk>,
    options: StoreOptions,
    log: Vec<LogFile>,
}

/// A file of `config/`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableFile {
    pub path: PathBuf,
    pub name: String,
    pub len: u64,
}

impl StoreDirectory {
    /// Opens the directory and lists the files of the log. Only reads from `disk`.
    pub fn open(options: StoreOptions, disk: Arc<dyn Disk>) -> DiskResult<Self> {
        let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk(disk));
        let log = log_files(&*disk, &options)?;
        Ok(Self { disk, options, log })
    }

    pub fn root(&self) -> &Path {
        &self.options.root
    }

    /// Returns true if the directory contains a store.
    pub fn exists(&self) -> DiskResult<bool> {
        Ok(!self.log.is_empty() || !self.disk.list(&self.options.root)?.is_empty())
    }

    /// Returns true if the last run did not end cleanly or a broker is running.
    pub fn is_in_use_or_killed(&self) -> DiskResult<bool> {
        Ok(self.disk.read_whole(&self.options.root.join("abort"))?.is_some())
    }

    pub fn checkpoint(&self) -> DiskResult<Checkpoint> {
        CheckpointFile::new(&self.options.root).read(&*self.disk)
    }

    /// Returns the JSON tables under `config/`.
    pub fn tables(&self) -> DiskResult<Vec<TableFile>> {
        let dir = self.options.root.join("config");
        let listed = self.disk.list(&dir)?.into_iter().filter(|entry| !entry.is_dir);
        Ok(listed
            .map(|entry| TableFile {
                path: dir.join(&entry.name),
                name: entry.name,
                len: entry.len,
            })
            .collect())
    }

    /// Returns the content of a table; `None` if the file does not exist.
    pub fn table(&self, name: &str) -> DiskResult<Option<Vec<u8>>> {
        self.disk.read_whole(&self.options.root.join("config").join(name))
    }
}
