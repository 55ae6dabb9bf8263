//! Finds the offset where a slave's log starts to differ from its master's log, so that the slave
//! can truncate its log there.

use bytes::Bytes;
use skua_protocol::Millis;
use skua_protocol::record::{PeekedRecord, RecordError, next};

use crate::{
    COMPARED_TAIL_LEN, LinkError, LogChunk, LogRange, SlaveAction, SlaveLink, SlaveLinkOptions,
};

/// The search for the first record that the slave has and its master does not have.
///
/// The slave connects as if its log ended at the offset [`claimed_end`](Self::claimed_end). A Skua
/// master refuses if the logs differ before that offset; then the search continues [further
/// back](Self::further_back). A master that accepts sends the records that follow, and the slave
/// [compares](Self::compare) them with its own.
#[derive(Clone, Debug)]
pub struct DivergenceSearch {
    own: LogRange,
    /// Starts of records in the slave's log that were not tried yet, in ascending order.
    record_starts: Vec<u64>,
    claimed_end: u64,
    /// Both logs are equal from the claimed end up to this offset.
    same_to: u64,
    /// The number of bytes that the next step goes back.
    step: u64,
}

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Divergence {
    /// The slave's records from this offset on are not in the master's log.
    At(u64),
    /// The master has all records that the slave has.
    Nowhere,
}

impl DivergenceSearch {
    /// `record_starts` are starts of records in the slave's log `own`, or its end, in ascending
    /// order. Returns `None` if no start is after the first record, because a log that has nothing
    /// in common with the master's is never truncated.
    pub fn new(own: LogRange, mut record_starts: Vec<u64>) -> Option<Self> {
        record_starts.retain(|claimed_end| *claimed_end > own.min && *claimed_end <= own.end);
        let claimed_end = record_starts.pop()?;
        Some(Self {
            own,
            record_starts,
            claimed_end,
            same_to: claimed_end,
            step: COMPARED_TAIL_LEN,
        })
    }

    /// The end of the log that the slave claims in the next connection.
    pub fn claimed_end(&self) -> u64 {
        self.claimed_end
    }

    /// Moves the claimed end back, because the logs differ at it or before it. Returns false if
    /// there is no earlier record to try.
    pub fn further_back(&mut self) -> bool {
        let wanted = self.claimed_end.saturating_sub(self.step);
        self.step = self.step.saturating_mul(2);
        let Some(first) = self.record_starts.first().copied() else { return false };
        while self.record_starts.len() > 1
            && self.record_starts.last().is_some_and(|claimed_end| *claimed_end > wanted)
        {
            self.record_starts.pop();
        }
        self.claimed_end = self.record_starts.pop().unwrap_or(first);
        self.same_to = self.claimed_end;
        true
    }

    /// Compares whole records from the master with `own`, the slave's bytes from the same offset
    /// on. `None` if all records were equal and more can follow.
    pub fn compare(&mut self, master: &LogChunk, own: &[u8]) -> Option<Divergence> {
        let mut rest = &master.bytes[..];
        let mut own = own;
        while !rest.is_empty() && self.same_to < self.own.end {
            let size = match next(rest) {
                Ok(PeekedRecord::Message { size } | PeekedRecord::EndOfFile { size })
                | Err(RecordError::Truncated { size, .. }) => size.min(rest.len()),
                // Pieces hold only messages and fillers.
                Ok(PeekedRecord::Empty) | Err(_) => return Some(Divergence::At(self.same_to)),
            };
            let (record, later) = rest.split_at(size);
            if own.get(..size) != Some(record) {
                return Some(Divergence::At(self.same_to));
            }
            (rest, own) = (later, &own[size..]);
            self.same_to += size as u64;
        }
        (self.same_to >= self.own.end).then_some(Divergence::Nowhere)
    }

    /// The result if the master's log, which ends at `end`, has no more records to compare.
    pub fn ended(&self, end: u64) -> Option<Divergence> {
        if self.same_to >= self.own.end {
            return Some(Divergence::Nowhere);
        }
        (self.same_to >= end).then_some(Divergence::At(self.same_to))
    }

    /// True if a record from the master was equal to the slave's.
    pub(crate) fn has_common(&self) -> bool {
        self.same_to > self.claimed_end
    }
}

/// The result of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    Found(Divergence),
    /// The logs differ at the claimed end or before it.
    DiffersBefore,
    /// Both logs have the same message at this offset, with different bytes. One of them is damaged.
    Damaged(u64),
}

/// The next step of a [`DivergenceProbe`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeAction {
    Write(Bytes),
    /// Compute the [`checksum`](crate::checksum) of this range of the slave's log, and pass it to
    /// [`DivergenceProbe::tail`].
    Tail {
        from: u64,
        to: u64,
    },
    /// Read `len` bytes of the slave's log at `offset`, and pass them to [`DivergenceProbe::own`].
    Own {
        offset: u64,
        len: usize,
    },
    /// Wait until bytes come, or until this time.
    Wait(Millis),
    Done(ProbeResult),
    /// The connection has shown nothing.
    Close(LinkError),
}

/// One connection of the search. The slave connects as if its log ended at the claimed end, and
/// compares what the master sends.
#[derive(Debug)]
pub struct DivergenceProbe {
    search: DivergenceSearch,
    link: SlaveLink,
    master: LogRange,
    /// The master's records that wait to be compared with the slave's own bytes.
    piece: Option<LogChunk>,
    result: Option<ProbeResult>,
}

impl DivergenceProbe {
    /// `master` is the range of the master's log, because a Java master does not send it.
    pub fn new(
        rules: SlaveLinkOptions,
        search: DivergenceSearch,
        master: LogRange,
        now: Millis,
    ) -> Self {
        let own = LogRange { min: search.own.min, end: search.claimed_end };
        let link = SlaveLink::new(rules, own, now);
        Self { search, link, master, piece: None, result: None }
    }

    /// Takes bytes from the master.
    pub fn received(&mut self, bytes: &[u8], now: Millis) {
        self.link.received(bytes, now);
    }

    /// Takes the checksum that [`ProbeAction::Tail`] asked for.
    pub fn tail(&mut self, from: u64, crc: u32) {
        self.link.tail(from, crc);
    }

    /// Takes the bytes that [`ProbeAction::Own`] asked for.
    pub fn own(&mut self, own: &[u8]) {
        let Some(piece) = self.piece.take() else { return };
        let divergence = self.search.compare(&piece, own);
        let is_same_message = |at: u64| {
            // The born time, the born host and the store time of a record.
            let start = (at - piece.offset) as usize;
            let times = start + 40..start + 64;
            let is_message =
                matches!(next(&own[start.min(own.len())..]), Ok(PeekedRecord::Message { .. }));
            is_message && own.get(times.clone()) == piece.bytes.get(times)
        };
        self.result = divergence.map(|divergence| match divergence {
            Divergence::At(at) if is_same_message(at) => ProbeResult::Damaged(at),
            // A Java master does not compare the logs before it sends.
            Divergence::At(_) if !self.link.is_skua() && !self.search.has_common() => {
                ProbeResult::DiffersBefore
            }
            divergence => ProbeResult::Found(divergence),
        });
    }

    /// Returns the next step.
    pub fn act(&mut self, now: Millis) -> ProbeAction {
        if let Some(result) = self.result {
            return ProbeAction::Done(result);
        }
        if self.piece.is_none() {
            self.piece = self.link.take();
        }
        if let Some(piece) = &self.piece {
            let end = self.search.own.end.min(piece.offset + piece.bytes.len() as u64);
            let len = end.saturating_sub(piece.offset) as usize;
            return ProbeAction::Own { offset: piece.offset, len };
        }
        if self.link.is_accepted()
            && let Some(divergence) =
                self.link.master_log().and_then(|log| self.search.ended(log.end))
        {
            return ProbeAction::Done(ProbeResult::Found(divergence));
        }
        let act = self.link.act(self.search.claimed_end, now);
        if self.link.is_java()
            && let Some(divergence) = self.search.ended(self.master.end)
        {
            return ProbeAction::Done(if self.search.has_common() {
                ProbeResult::Found(divergence)
            } else {
                ProbeResult::DiffersBefore
            });
        }
        match act {
            SlaveAction::Write(bytes) => ProbeAction::Write(bytes),
            SlaveAction::Tail { from } => ProbeAction::Tail { from, to: self.search.claimed_end },
            SlaveAction::Wait(until) => ProbeAction::Wait(until),
            SlaveAction::Close(error) if error.is_divergence() => {
                ProbeAction::Done(ProbeResult::DiffersBefore)
            }
            SlaveAction::Close(error) => ProbeAction::Close(error),
        }
    }
}
