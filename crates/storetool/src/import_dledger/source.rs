//! Reads the directory of a Java broker that used DLedger: first its ordinary commit log, if it had
//! one before, then the entries.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skua_protocol::record::Record;
use skua_store::disk::{DiskLock, DiskResult};
use skua_store::inspect::{
    DLedger, DLedgerEntry, DLedgerError, LogScanItem, OffsetTranslation, StoreDirectory,
};
use skua_store::{Disk, DiskError, RealDisk, ReplicateError, StoreOptions};

use super::ImportDLedgerArgs;
use super::layout::LogLayout;
use crate::StoreToolError;

/// Why an import failed.
#[derive(Debug)]
pub(crate) enum ImportError {
    Source(DLedgerError),
    Other(StoreToolError),
}

impl From<DLedgerError> for ImportError {
    fn from(cause: DLedgerError) -> Self {
        Self::Source(cause)
    }
}

impl From<StoreToolError> for ImportError {
    fn from(cause: StoreToolError) -> Self {
        Self::Other(cause)
    }
}

impl From<DiskError> for ImportError {
    fn from(cause: DiskError) -> Self {
        Self::Other(cause.into())
    }
}

impl From<ReplicateError> for ImportError {
    fn from(cause: ReplicateError) -> Self {
        refuse(cause.to_string())
    }
}

impl From<std::io::Error> for ImportError {
    fn from(cause: std::io::Error) -> Self {
        Self::Other(cause.into())
    }
}

pub(crate) fn refuse(why: String) -> ImportError {
    ImportError::Other(StoreToolError::Usage(why))
}

/// An item of the source.
pub(crate) enum SourceItem<'a> {
    /// A message of the ordinary commit log, which keeps its offset.
    Plain(Record<'a>),
    /// The end of a file of the ordinary commit log.
    EndOfFile(u64),
    Entry(&'a DLedgerEntry<'a>, Record<'a>),
}

pub(crate) struct ImportSource {
    pub directory: StoreDirectory,
    pub dledger: DLedger,
    committed_only: bool,
    _lock: Option<Box<dyn DiskLock>>,
}

/// The size and the limits of the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceSummary {
    /// Bytes of one file of the new log.
    pub file_size: u64,
    /// The offsets where the new log starts and ends.
    pub start: u64,
    pub end: u64,
    /// The first offset of DLedger's log.
    pub divided: u64,
    pub plain_messages: u64,
    pub messages: u64,
    /// The first entry, and the last entry with its term.
    pub first: Option<u64>,
    pub last: Option<(u64, i64)>,
    /// The number of entries after the last one that the member knew to be committed, and how many
    /// of them are not imported.
    pub uncommitted: u64,
    pub left_out: u64,
    /// Bytes of an incomplete entry at the end.
    pub torn: u64,
}

impl ImportSource {
    pub(crate) fn open(args: &ImportDLedgerArgs) -> Result<Self, ImportError> {
        let root = &args.from;
        let mut options = StoreOptions::new(root);
        let mut folders = args.from_log.iter();
        if let Some(first) = folders.next() {
            options.commit_log.clone_from(first);
            options.commit_log_more = folders.cloned().collect();
        }
        let directory = StoreDirectory::open(options, Arc::new(RealDisk))?;
        let dledger = directory.dledger(args.member.as_deref(), &args.data)?;
        let lock = lock(root)?;
        Ok(Self { directory, dledger, committed_only: args.committed_only, _lock: lock })
    }

    /// Reads everything and changes nothing. `wanted` is the configured file size of the new store.
    pub(crate) fn summary(&self, wanted: Option<u64>) -> Result<SourceSummary, ImportError> {
        let plain_size = self.plain_file_size()?;
        let mut plain_end = None;
        let mut summary = SourceSummary::default();
        self.walk_plain(&mut |found| {
            match found {
                SourceItem::Plain(record) => {
                    summary.plain_messages += 1;
                    plain_end = Some(record.physical_offset() as u64 + record.size() as u64);
                }
                SourceItem::EndOfFile(at) => plain_end = Some((at / plain_size + 1) * plain_size),
                SourceItem::Entry(..) => {}
            }
            Ok(())
        })?;
        let has_plain = summary.plain_messages > 0;
        let own = if has_plain { plain_size } else { self.dledger.file_size() };
        summary.file_size = wanted.unwrap_or(own);
        if own == 0 {
            let root = self.directory.root().display();
            return Err(refuse(format!("there is no commit log in {root}")));
        }
        if has_plain && summary.file_size != own {
            return Err(refuse(format!(
                "mappedFileSizeCommitLog is {}; the files from before DLedger have {own} \
                 bytes and cannot change",
                summary.file_size
            )));
        }
        if summary.file_size < 1024 || summary.file_size > 1 << 40 {
            return Err(refuse(format!(
                "a commit log cannot have files of {} bytes",
                summary.file_size
            )));
        }
        let begins = self.dledger.start();
        summary.divided = begins.unwrap_or(u64::MAX);
        summary.start = match (has_plain, begins) {
            (true, _) => self.directory.log_start(),
            (false, begins) => begins.unwrap_or(0).next_multiple_of(summary.file_size),
        };
        let mut layout = LogLayout { file_size: summary.file_size, at: summary.start };
        if let Some(end) = plain_end.filter(|_| has_plain) {
            // DLedger starts after a full file, even if a crash has damaged the end of that file.
            let full = end.next_multiple_of(own);
            if let Some(begins) = begins.filter(|begins| *begins != full) {
                return Err(refuse(format!(
                    "the commit log from before DLedger ends at {end}, but DLedger's log starts at {begins}: files are missing"
                )));
            }
            layout.at = if begins.is_some() { full } else { end };
        }
        let committed = self.dledger.committed();
        let (mut summary, mut layout) = (summary, layout);
        let end = self.dledger.walk(&mut |entry: &DLedgerEntry<'_>| {
            summary.first = summary.first.or(Some(entry.index));
            let is_uncommitted = committed.is_none_or(|committed| entry.index > committed);
            summary.uncommitted += u64::from(is_uncommitted);
            if is_uncommitted && self.committed_only {
                summary.left_out += 1;
                return Ok(());
            }
            let Some(record) = &entry.record else { return Ok(()) };
            summary.messages += 1;
            layout.next(record.size() as u64).map(|_| ()).ok_or_else(|| {
                refuse(format!(
                    "the message of entry {} has {} bytes; mappedFileSizeCommitLog is {}",
                    entry.index,
                    record.size(),
                    layout.file_size
                ))
            })
        })?;
        (summary.last, summary.torn) = (end.last, end.torn);
        summary.end = layout.at;
        Ok(summary)
    }

    /// Bytes of one file of the ordinary commit log; 0 if there is none. Returns an error if a file
    /// is missing.
    fn plain_file_size(&self) -> Result<u64, ImportError> {
        let files = self.directory.log_files();
        let size = files.first().map(|file| file.len).unwrap_or_default();
        let mut wanted = None;
        for file in files {
            let base = file.base.filter(|base| i64::try_from(*base).is_ok());
            let reason = match base {
                None => "its name is not its first offset".to_owned(),
                Some(base) if file.len != size || base.checked_rem(size) != Some(0) => {
                    "its length or name does not fit the other files".to_owned()
                }
                Some(base) if wanted.is_some_and(|wanted| base != wanted) => {
                    "the file before it is missing".to_owned()
                }
                Some(base) => {
                    wanted = base.checked_add(size);
                    continue;
                }
            };
            return Err(DLedgerError::Files { path: file.path.clone(), reason }.into());
        }
        Ok(size)
    }

    /// Passes everything that is imported to `each`.
    pub(crate) fn walk(
        &self,
        each: &mut dyn FnMut(SourceItem<'_>) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        self.walk_plain(each)?;
        let committed = self.dledger.committed();
        self.dledger.walk(&mut |entry: &DLedgerEntry<'_>| {
            let is_uncommitted = committed.is_none_or(|committed| entry.index > committed);
            match &entry.record {
                Some(record) if !(is_uncommitted && self.committed_only) => {
                    each(SourceItem::Entry(entry, record.clone()))
                }
                _ => Ok(()),
            }
        })?;
        Ok(())
    }

    fn walk_plain(
        &self,
        each: &mut dyn FnMut(SourceItem<'_>) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let directory = &self.directory;
        let mut result = Ok(());
        directory.walk_log(directory.log_start(), &mut |offset, piece| {
            result = match piece {
                LogScanItem::Message(record) => each(SourceItem::Plain(record)),
                LogScanItem::EndOfFile => each(SourceItem::EndOfFile(offset)),
                LogScanItem::Damage { reason, .. } => {
                    let file = directory.log_file_of(offset);
                    let path = file.map(|file| file.path.clone()).unwrap_or_default();
                    let base = file.and_then(|file| file.base).unwrap_or_default();
                    Err(DLedgerError::Damaged { path, position: offset - base, reason }.into())
                }
                LogScanItem::End { .. } => Ok(()),
            };
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        result
    }
}

/// Takes Java's lock file. This prevents a broker from starting, and shows whether one is running.
fn lock(root: &Path) -> Result<Option<Box<dyn DiskLock>>, ImportError> {
    let path = root.join("lock");
    if !std::fs::metadata(&path).is_ok_and(|file| file.len() > 0) {
        return Ok(None);
    }
    match RealDisk.lock(&path) {
        Ok(Some(lock)) => Ok(Some(lock)),
        Ok(None) => Err(refuse(format!("a broker is running on {}; stop it", root.display()))),
        // The directory is a copy that cannot be written to, so no broker uses it.
        Err(_) => Ok(None),
    }
}

/// Finds the new offset of a record from its offset in the source.
pub(crate) struct OffsetMap {
    pub positions: OffsetTranslation,
    lookup: DLedger,
    divided: u64,
}

impl OffsetMap {
    pub(crate) fn new(
        args: &ImportDLedgerArgs,
        directory: &StoreDirectory,
        divided: u64,
    ) -> Result<Self, ImportError> {
        let lookup = directory.dledger(args.member.as_deref(), &args.data)?;
        Ok(Self { positions: OffsetTranslation::default(), lookup, divided })
    }

    /// Records before DLedger's log keep their offsets. `None` if the record has expired.
    pub(crate) fn new_of(&mut self, old: u64) -> DiskResult<Option<u64>> {
        if old < self.divided {
            return Ok(Some(old));
        }
        let index = self.lookup.index_at(old)?;
        Ok(index.and_then(|index| self.positions.new_of(index, old)))
    }
}

/// The path in the form in which it is shown.
pub(crate) fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
