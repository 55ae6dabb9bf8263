//! Distinguishes a torn end of the log from damage inside it.
//!
//! An offset without a valid record may simply be the end of the log. A crash tears the last
//! record. A power cut may keep some of the sectors after the last flush and lose others. Cutting
//! such an end loses nothing that was promised.
//!
//! It is damage if the bytes were durable before, or if whole records follow and no lost sector
//! explains the invalid bytes. Cutting would then delete messages. The start stops, unless an
//! option says otherwise.

use std::ops::Range;

use skua_protocol::{Millis, PhysicalOffset};

use crate::checkpoint::Checkpoint;
use crate::checkpoint::LastShutdown;
use crate::commit_log::{CommitLog, MAGIC_LEN, MAGIC_POSITION, NextRecord};
use crate::disk::{BlockingMode, DiskResult};
use crate::error::{LogCorruption, is_found};

/// A disk writes a sector as a whole or not at all.
const SECTOR_SIZE: u64 = 512;
/// This many zeros at the end of a sector count as a sign that the sector was lost. Fewer are
/// enough if they are all bytes of the sector in the checked range.
const LOST_SECTOR_ZEROS_MIN: u64 = 8;
/// The first two bytes of a record are zero unless it is very long, so they are no sign of a lost
/// sector.
const LEADING_ZEROS: u64 = 2;
/// In a short record the first three bytes may be zero, so they are no sign that the sector was
/// saved.
const LEADING_ZEROS_MAX: u64 = 3;
/// Bytes read at a time.
const READ_CHUNK_BYTES: u64 = 1 << 20;

/// An offset of the log where no valid record begins.
#[derive(Debug)]
pub(crate) struct InvalidOffset<'a> {
    pub end: u64,
    /// The store time that the log has reached before it.
    pub last_timestamp: Millis,
    /// Why the record is invalid; empty if the bytes are zero.
    pub reason: &'a str,
    /// The last run has lost no sector.
    pub has_all_writes: bool,
    /// An operator wants to keep every whole record (`skua store repair --bridge`).
    pub keeps_all: bool,
}

/// The decision about an invalid offset.
#[derive(Debug)]
pub(crate) enum DamageVerdict {
    /// The log ends there. `lost_sectors` is true if whole records follow after sectors that a
    /// power cut has lost.
    Tail {
        lost_sectors: bool,
    },
    Damage(LogCorruption),
}

/// Decides whether the log ends at `at` or is damaged there. The log must be readable up to the end
/// of its files.
pub(crate) fn judge(
    log: &CommitLog,
    at: &InvalidOffset<'_>,
    checkpoint: &Checkpoint,
    last_run: LastShutdown,
) -> DiskResult<DamageVerdict> {
    let was_flushed = checkpoint.own.is_some_and(|marks| at.end < marks.flushed);
    // Skua's log has no remains. An older record in it is from a clock that was set back.
    let has_remains = !was_flushed && (!at.keeps_all || checkpoint.is_javas());
    let since = if has_remains { at.last_timestamp } else { Millis(0) };
    let next = log.next_record(at.end, since)?;
    let damage = |next: Option<&NextRecord>| {
        let base = log.file_of(at.end).unwrap_or(at.end);
        let reason = if at.reason.is_empty() { "no record begins there" } else { at.reason };
        DamageVerdict::Damage(LogCorruption {
            path: log.path(base),
            offset: PhysicalOffset(at.end),
            position: at.end - base,
            reason: reason.to_owned(),
            next: next.map(|next| PhysicalOffset(next.offset)),
        })
    };
    if was_flushed {
        return Ok(damage(next.as_ref()));
    }
    let Some(next) = next else { return Ok(DamageVerdict::Tail { lost_sectors: false }) };
    // Java's checkpoint contains only times. Subtract Java's margin, because they may be slightly
    // too late.
    let durable_time = checkpoint.physic_timestamp.saturating_sub(Checkpoint::SAFETY_MARGIN_MS);
    let was_durable = checkpoint.own.is_none() && next.timestamp.0 < durable_time as i64;
    if last_run == LastShutdown::Closed || was_durable || at.keeps_all {
        return Ok(damage(Some(&next)));
    }
    // A process finishes each file before it writes to the next one.
    let is_hole = at.has_all_writes && log.file_of(next.offset) != log.file_of(at.end);
    if !is_hole && is_unfinished(log, at.end)? {
        return Ok(DamageVerdict::Tail { lost_sectors: false });
    }
    if !at.has_all_writes && has_lost_sector(log, at.end..next.offset)? {
        return Ok(DamageVerdict::Tail { lost_sectors: true });
    }
    Ok(damage(Some(&next)))
}

/// Returns true if the process stopped during an append. The first bytes of a record are written
/// last, so whole records may follow them.
fn is_unfinished(log: &CommitLog, at: u64) -> DiskResult<bool> {
    let (last_of_head, mut byte) = (at + MAGIC_POSITION + MAGIC_LEN - 1, Vec::new());
    Ok(is_found(log.read_into(last_of_head, 1, BlockingMode::ForDisk, &mut byte))? && byte == [0])
}

/// Returns true if a sector in `range` looks as if it never reached the disk. A whole record
/// follows the range, so the sector in which it begins was saved.
fn has_lost_sector(log: &CommitLog, range: Range<u64>) -> DiskResult<bool> {
    // Every file begins at the start of a sector.
    let file_start = log.file_of(range.end).unwrap_or(0);
    let of_next = (range.end - file_start) % SECTOR_SIZE;
    let end =
        if of_next + LEADING_ZEROS_MAX >= SECTOR_SIZE { range.end } else { range.end - of_next };
    let mut at = range.start;
    let mut bytes = Vec::new();
    while at < end
        && let Some(base) = log.file_of(at)
    {
        let in_file = at - base;
        let to = (in_file + READ_CHUNK_BYTES)
            .next_multiple_of(SECTOR_SIZE)
            .min(log.file_size())
            .min(end - base);
        bytes.clear();
        if !is_found(log.read_into(at, (to - in_file) as usize, BlockingMode::ForDisk, &mut bytes))?
        {
            break;
        }
        let mut rest = &bytes[..];
        let mut position = in_file;
        while !rest.is_empty() {
            let share = (SECTOR_SIZE - position % SECTOR_SIZE).min(rest.len() as u64);
            let (sector, later) = rest.split_at(share as usize);
            let zeros = sector.iter().rev().take_while(|byte| **byte == 0).count() as u64;
            if zeros >= LOST_SECTOR_ZEROS_MIN || (zeros == share && share > LEADING_ZEROS) {
                return Ok(true);
            }
            (rest, position) = (later, position + share);
        }
        at = base + to;
    }
    Ok(false)
}
