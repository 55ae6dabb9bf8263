//! Reads the commit log without an open store, and finds its records and its damage.

use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::Arc;

use skua_protocol::record::{MAGIC_END_OF_FILE, MAGIC_V1, PeekedRecord, Record, RecordError, next};

use crate::commit_log::{CommitLogFolders, dirty_bytes};
use crate::disk::{Disk, DiskFile, DiskResult};
use crate::file_names::base_of;
use crate::options::StoreOptions;
use crate::record_check::RECORD_LEN_MAX;

/// Bytes read at a time.
pub(crate) const READ_CHUNK_BYTES: usize = 1 << 20;
/// Size and magic.
const HEADER_LEN: usize = 8;

/// One piece of the commit log.
#[derive(Debug)]
pub enum LogScanItem<'a> {
    /// A valid record at its own offset.
    Message(Record<'a>),
    /// The file has no more records.
    EndOfFile,
    /// Damaged bytes. The next whole record of this file begins at `next`, or the file ends there.
    Damage { reason: String, next: u64 },
    /// The end of the log. `bytes` is the number of bytes after it that are not zero; they contain
    /// no whole record.
    End { bytes: u64, reason: String },
}

/// Reads a file in large pieces, from its start to its end.
#[derive(Debug)]
pub(crate) struct LogChunkReader {
    pub file: Arc<dyn DiskFile>,
    buffer: Vec<u8>,
    buffered: Range<u64>,
}

impl LogChunkReader {
    pub(crate) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, buffer: Vec::new(), buffered: 0..0 }
    }

    pub(crate) fn len(&self) -> u64 {
        self.file.len()
    }

    /// Returns the bytes from `at` on: at least `least`, unless the file ends earlier.
    pub(crate) fn bytes(&mut self, at: u64, least: usize) -> DiskResult<&[u8]> {
        let end = self.len();
        let wanted = end.min(at.saturating_add(least as u64));
        if at < self.buffered.start || wanted > self.buffered.end || at > self.buffered.end {
            let to = end.min(at.saturating_add(least.max(READ_CHUNK_BYTES) as u64)).max(at);
            self.buffer.resize((to - at) as usize, 0);
            self.buffered = 0..0;
            if to > at {
                self.file.read_at(&mut self.buffer, at)?;
            }
            self.buffered = at..to;
        }
        Ok(&self.buffer[(at - self.buffered.start) as usize..])
    }
}

/// Passes the record at position `at` of a file to `with`. The file begins at offset `base`.
pub(crate) fn record_in<T>(
    pieces: &mut LogChunkReader,
    base: u64,
    at: u64,
    with: impl FnOnce(&Record<'_>) -> T,
) -> DiskResult<Option<T>> {
    let size = match next(pieces.bytes(at, HEADER_LEN)?) {
        Ok(PeekedRecord::Message { size }) | Err(RecordError::Truncated { size, .. })
            if size <= RECORD_LEN_MAX =>
        {
            size
        }
        _ => return Ok(None),
    };
    let bytes = pieces.bytes(at, size)?;
    Ok(whole(bytes, base + at).ok().map(|record| with(&record)))
}

/// Returns the record at the beginning of `bytes`, if it belongs at `offset`.
fn whole(bytes: &[u8], offset: u64) -> Result<Record<'_>, String> {
    let record = Record::parse_with(bytes, true).map_err(|why| why.to_string())?;
    if record.physical_offset() as u64 != offset {
        return Err(format!("the record here has physical offset {}", record.physical_offset()));
    }
    Ok(record)
}

fn walk_file(
    pieces: &mut LogChunkReader,
    base: u64,
    start: u64,
    more: &dyn Fn() -> DiskResult<bool>,
    visit: &mut dyn FnMut(u64, LogScanItem<'_>) -> ControlFlow<()>,
) -> DiskResult<ControlFlow<()>> {
    let len = pieces.len();
    let mut at = start;
    while at + HEADER_LEN as u64 <= len {
        let bytes = pieces.bytes(at, HEADER_LEN)?;
        let reason = match next(bytes) {
            Ok(PeekedRecord::EndOfFile { .. }) => {
                return Ok(visit(base + at, LogScanItem::EndOfFile));
            }
            Err(RecordError::Truncated { .. })
                if bytes[4..8] == MAGIC_END_OF_FILE.to_be_bytes() =>
            {
                return Ok(visit(base + at, LogScanItem::EndOfFile));
            }
            Ok(PeekedRecord::Empty) => "no record begins there".to_owned(),
            Ok(PeekedRecord::Message { size }) | Err(RecordError::Truncated { size, .. })
                if size <= RECORD_LEN_MAX && at + size as u64 <= len =>
            {
                let bytes = pieces.bytes(at, size)?;
                match whole(bytes, base + at) {
                    Ok(record) => {
                        if visit(base + at, LogScanItem::Message(record)).is_break() {
                            return Ok(ControlFlow::Break(()));
                        }
                        at += size as u64;
                        continue;
                    }
                    Err(reason) => reason,
                }
            }
            Ok(PeekedRecord::Message { size }) => {
                format!("a record of {size} bytes does not fit the file")
            }
            Err(why) => why.to_string(),
        };
        let found = next_whole(pieces, base, at)?;
        if found.is_none() && !more()? {
            let bytes = dirty_bytes(&*pieces.file, at)?;
            let _ = visit(base + at, LogScanItem::End { bytes, reason });
            return Ok(ControlFlow::Break(()));
        }
        let next = found.unwrap_or(len);
        if visit(base + at, LogScanItem::Damage { reason, next: base + next }).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        at = next;
    }
    Ok(ControlFlow::Continue(()))
}

/// Returns the position of the next whole record after `at` in the file.
fn next_whole(pieces: &mut LogChunkReader, base: u64, at: u64) -> DiskResult<Option<u64>> {
    const MAGIC_POSITION: u64 = 4;
    let magic = &MAGIC_V1.to_be_bytes()[..3];
    for stretch in pieces.file.data(at)? {
        let mut from = stretch.start.max(at);
        while from < stretch.end {
            let bytes = pieces.bytes(from, HEADER_LEN)?;
            let positions: Vec<_> = bytes
                .windows(magic.len())
                .enumerate()
                .filter(|(_, window)| *window == magic)
                .map(|(position, _)| from + position as u64)
                .collect();
            let step = (bytes.len().saturating_sub(magic.len() - 1)).max(1) as u64;
            for position in positions {
                let Some(start) = position.checked_sub(MAGIC_POSITION).filter(|start| *start > at)
                else {
                    continue;
                };
                if record_in(pieces, base, start, |_| ())?.is_some() {
                    return Ok(Some(start));
                }
            }
            from += step;
        }
    }
    Ok(None)
}

/// One file of the commit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFile {
    pub path: PathBuf,
    /// The offset in its name; `None` if the name is not an offset.
    pub base: Option<u64>,
    pub len: u64,
}

/// Lists the files of the log, sorted by their first offset.
pub(crate) fn log_files(disk: &dyn Disk, options: &StoreOptions) -> DiskResult<Vec<LogFile>> {
    let listed = CommitLogFolders::new(options).list(disk)?;
    let mut files: Vec<_> = listed
        .into_iter()
        .map(|(path, entry)| LogFile { path, base: base_of(&entry.name), len: entry.len })
        .collect();
    files.sort_by_key(|file| file.base);
    Ok(files)
}

/// Passes everything in `files` from the offset `from` on to `visit`. A record must begin at `from`.
pub(crate) fn walk_log(
    disk: &dyn Disk,
    files: &[LogFile],
    from: u64,
    visit: &mut dyn FnMut(u64, LogScanItem<'_>) -> ControlFlow<()>,
) -> DiskResult<()> {
    let files: Vec<_> = files.iter().filter_map(|file| Some((file.base?, file))).collect();
    for (nth, (base, file)) in files.iter().enumerate() {
        if base + file.len <= from {
            continue;
        }
        let mut pieces = LogChunkReader::new(disk.open_read(&file.path)?);
        // The file of a running broker may be longer than listed, but not shorter.
        let start = from.saturating_sub(*base);
        let more = || has_records(disk, files.get(nth + 1..).unwrap_or_default());
        if walk_file(&mut pieces, *base, start, &more, visit)?.is_break() {
            return Ok(());
        }
    }
    Ok(())
}

/// Returns true if one of the files contains a byte that is not zero.
fn has_records(disk: &dyn Disk, files: &[(u64, &LogFile)]) -> DiskResult<bool> {
    for (_, file) in files {
        if dirty_bytes(&*disk.open_read(&file.path)?, 0)? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}
