//! Copies the timer's files for a log whose records have new physical offsets. Units keep their
//! positions, so wheel and checkpoint stay valid.

use std::path::Path;

use super::layout::{DecodedUnit, TIMER_UNIT_LEN};
use crate::disk::{Disk, DiskResult, FileAllocation};
use crate::file_names::base_of;

const READ_CHUNK_BYTES: usize = 4096 * TIMER_UNIT_LEN;
/// A physical offset without a record.
pub(super) const INVALID_PHYSICAL_OFFSET: u64 = i64::MAX as u64;

/// Copies timer log and wheel from the store at `from` to the store at `to`. `new_of` returns the
/// new offset of a record; a unit whose record is missing then refers to no record. Returns the
/// number of copied units.
pub fn copy_timer(
    disk: &dyn Disk,
    from: &Path,
    to: &Path,
    new_of: &mut dyn FnMut(u64) -> DiskResult<Option<u64>>,
) -> DiskResult<u64> {
    let mut units = 0;
    let (source, target) = (from.join("timerlog"), to.join("timerlog"));
    let mut log: Vec<_> = disk.list(&source)?.into_iter().filter(|entry| !entry.is_dir).collect();
    log.retain(|entry| base_of(&entry.name).is_some());
    for entry in &log {
        let base = base_of(&entry.name).unwrap_or_default();
        let mut ended = false;
        copy(disk, &source.join(&entry.name), &target.join(&entry.name), &mut |at, bytes| {
            let (chunks, _) = bytes.as_chunks_mut::<TIMER_UNIT_LEN>();
            for (nth, chunk) in chunks.iter_mut().enumerate() {
                let position = base.saturating_add(at + (nth * TIMER_UNIT_LEN) as u64);
                if ended {
                    break;
                }
                let DecodedUnit::Unit(mut unit) = DecodedUnit::decode(chunk, position) else {
                    ended = true;
                    break;
                };
                unit.physical_offset =
                    new_of(unit.physical_offset)?.unwrap_or(INVALID_PHYSICAL_OFFSET);
                *chunk = unit.encode();
                units += 1;
            }
            Ok(())
        })?;
    }
    let wheels = disk.list(from)?.into_iter().filter(|entry| !entry.is_dir);
    for entry in wheels.filter(|entry| entry.name.starts_with("timerwheel")) {
        copy(disk, &from.join(&entry.name), &to.join(&entry.name), &mut |_, _| Ok(()))?;
    }
    if !log.is_empty() {
        disk.sync_dir(&target)?;
    }
    disk.sync_dir(to)?;
    Ok(units)
}

/// Copies a file without its zeros. `change` can modify each piece first.
fn copy(
    disk: &dyn Disk,
    from: &Path,
    to: &Path,
    change: &mut dyn FnMut(u64, &mut [u8]) -> DiskResult<()>,
) -> DiskResult<()> {
    let source = disk.open_read(from)?;
    disk.remove(to)?;
    let target = disk.create(to, source.len(), FileAllocation::Sparse)?;
    let mut at = 0;
    let mut bytes = Vec::new();
    while at < source.len() {
        bytes.resize((source.len() - at).min(READ_CHUNK_BYTES as u64) as usize, 0);
        source.read_at(&mut bytes, at)?;
        change(at, &mut bytes)?;
        if bytes.iter().any(|byte| *byte != 0) {
            target.write_at(&bytes, at)?;
        }
        at += bytes.len() as u64;
    }
    target.sync()
}
