//! Finds the point where the log of a slave starts to differ from its master's.

use skua_ha::{COMPARED_TAIL_LEN, Divergence, DivergenceSearch, LogRange, ProbeResult};
use skua_protocol::PhysicalOffset;
use skua_protocol::record::{MAGIC_END_OF_FILE, PeekedRecord, Record, RecordError, next};
use skua_store::{ReadError, Store};

const NO_COMMON_RECORD_ERROR: &str = "the logs have no record in common. Decide which broker is \
    right. Stop the other one, run `skua store set-aside` there, and start it as a slave";
/// Bytes of the log in one read.
const READ_CHUNK_BYTES: usize = 1 << 20;

/// A slave's search for the first record that its master does not have.
pub(super) struct TruncationSearch {
    divergence: DivergenceSearch,
    end: u64,
}

/// The next step of a search.
pub(super) enum SearchStep {
    /// Ask the master again, with a [`DivergenceProbe`](skua_ha::DivergenceProbe).
    Ask(TruncationSearch),
    /// Truncate the slave's log to `at`. It ends at `end` now.
    Truncate { at: u64, end: u64 },
    /// Keep the log. An operator must decide which log is right.
    Refused(String),
    /// The master has the whole log now.
    Nothing,
}

impl TruncationSearch {
    /// `master` is the range of the master's log. Reads the disk.
    pub(super) fn begin(store: &Store, master: LogRange) -> Result<SearchStep, ReadError> {
        let min = store.min_physical_offset().0.max(master.min);
        let own = LogRange { min, end: store.appended().0 };
        let record_starts = starts(store, own.min, own.end.min(master.end))?;
        Ok(match DivergenceSearch::new(own, record_starts) {
            Some(divergence) => SearchStep::Ask(Self { divergence, end: own.end }),
            None => SearchStep::Refused(NO_COMMON_RECORD_ERROR.into()),
        })
    }

    /// The offsets to ask the master about.
    pub(super) fn divergence(&self) -> DivergenceSearch {
        self.divergence.clone()
    }

    /// Continues with the master's answer.
    pub(super) fn answered(mut self, answer: ProbeResult) -> SearchStep {
        match answer {
            ProbeResult::Found(Divergence::Nowhere) => SearchStep::Nothing,
            ProbeResult::Found(Divergence::At(at)) => SearchStep::Truncate { at, end: self.end },
            ProbeResult::Damaged(at) => SearchStep::Refused(format!(
                "both logs have the message at offset {at}, and one copy is damaged"
            )),
            ProbeResult::DiffersBefore if self.divergence.further_back() => SearchStep::Ask(self),
            ProbeResult::DiffersBefore => SearchStep::Refused(NO_COMMON_RECORD_ERROR.into()),
        }
    }
}

/// Gets the offset and the bytes of a record.
type RecordVisitor<'a, E> = dyn FnMut(u64, &[u8]) -> Result<(), E> + 'a;

/// Calls `each` for every record from `from` to `until`. The filler at the end of a file has 8
/// bytes.
pub(super) fn walk_log<E: From<ReadError>>(
    store: &Store,
    from: u64,
    until: u64,
    each: &mut RecordVisitor<'_, E>,
) -> Result<(), E> {
    let file_size = store.commit_log_file_size();
    let (mut at, mut least) = (from, 8);
    while at < until {
        let file_end = (at / file_size + 1) * file_size;
        let len = (READ_CHUNK_BYTES.max(least) as u64).min(file_end.min(until) - at) as usize;
        let bytes = store.log_bytes(PhysicalOffset(at), len)?;
        let mut rest = &bytes[..];
        loop {
            let is_filler = rest.get(4..8) == Some(&MAGIC_END_OF_FILE.to_be_bytes());
            match next(rest) {
                Ok(PeekedRecord::EndOfFile { .. }) | Err(RecordError::Truncated { .. })
                    if is_filler =>
                {
                    each(at, &rest[..8])?;
                    (at, least) = (file_end, 8);
                    break;
                }
                Ok(PeekedRecord::Message { size }) => {
                    each(at, &rest[..size])?;
                    at += size as u64;
                    rest = &rest[size..];
                }
                Err(RecordError::Truncated { size, .. }) if at + size as u64 > until => {
                    return Ok(());
                }
                Err(RecordError::Truncated { size, .. }) if size > len => {
                    least = size;
                    break;
                }
                // The record begins in these bytes, and the next read has all of it.
                Err(RecordError::Truncated { .. }) | Ok(PeekedRecord::Empty)
                    if rest.len() < len =>
                {
                    break;
                }
                Ok(_) => return Err(no_record(at, RecordError::BadSize(0)).into()),
                Err(cause) => return Err(no_record(at, cause).into()),
            }
        }
    }
    Ok(())
}

fn no_record(at: u64, cause: RecordError) -> ReadError {
    ReadError::NoRecord { offset: PhysicalOffset(at), cause }
}

/// Some offsets at which records begin, in order: the starts of files and, in the last file, an
/// offset about every [`COMPARED_TAIL_LEN`] bytes and the last one before `until`.
fn starts(store: &Store, min: u64, until: u64) -> Result<Vec<u64>, ReadError> {
    let file_size = store.commit_log_file_size();
    let last_file = until.saturating_sub(1) / file_size * file_size;
    let first_file = min / file_size * file_size;
    let mut starts: Vec<u64> = (first_file..=last_file)
        .step_by(usize::try_from(file_size).unwrap_or(usize::MAX))
        .collect();
    if first_file < last_file {
        // The logs may differ in the first file already.
        let size = store.log_bytes(PhysicalOffset(first_file), 4)?;
        let size = size.first_chunk().map_or(0, |size| u32::from_be_bytes(*size));
        starts[0] += u64::from(size) % file_size;
    }
    let mut last = None;
    walk_log(store, last_file.max(first_file), until, &mut |at, record| {
        let end = match Record::parse_with(record, false) {
            Ok(_) => at + record.len() as u64,
            Err(_) => (at / file_size + 1) * file_size,
        };
        if end <= until {
            last = Some(end);
            let before = starts.last().copied().unwrap_or(0);
            if starts.len() <= 1 || end - before >= COMPARED_TAIL_LEN {
                starts.push(end);
            }
        }
        Ok::<(), ReadError>(())
    })?;
    starts.extend(last.filter(|last| starts.last() != Some(last)));
    Ok(starts)
}
