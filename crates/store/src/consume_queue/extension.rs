//! Extra data for queue entries: tags code, store time and the bit map of the filters that accepted
//! the message (`enableConsumeQueueExt`).
//!
//! ```text
//! | 2 length | 8 tags code | 8 store time | 2 bytes of bit map | n bit map |
//! ```
//! All numbers are big-endian. The files are in `consumequeue_ext/`. A length of -1 means that the
//! next unit is in the next file (Java: `ConsumeQueueExt`). The queue entry contains the unit's
//! address in place of its tags code: the position plus the smallest 64-bit number. A unit is made
//! durable before its entry. An invalid unit is ignored, because the record contains the same
//! facts.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::entry::{ENTRY_LEN, RawQueueEntry};
use super::queue::{ConsumeQueue, ConsumeQueueExt, QueueState};
use super::{ConsumeQueues, merge};
use crate::disk::{BlockingMode, DiskFile, DiskResult};
use crate::file_names::base_of;
use crate::handles::FileKey;

/// Bytes of a unit without a bit map.
const HEADER_LEN: usize = 20;
const UNIT_LEN_MAX: usize = i16::MAX as usize;
/// Bytes that stay free at the end of a file for the end mark (Java: `END_BLANK_DATA_LENGTH`).
const END_MARKER_LEN: u64 = 4;
const END_MARKER: [u8; 2] = (-1i16).to_be_bytes();
/// The last position whose address is below all hashes.
const POSITION_MAX: u64 = (i32::MIN as i64 - 1).wrapping_sub(i64::MIN) as u64;
/// Maximum number of entries searched for the last one with an address.
const LOOKBACK_ENTRIES_MAX: u64 = 4096;
/// This bit in the owner number of an open file marks the queue's extension files.
const EXTENSION_OWNER_BIT: u64 = 1 << 63;

/// The extra data of one queue entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExtensionUnit {
    pub tags_code: i64,
    pub store_time: i64,
    pub bits: Box<[u8]>,
}

impl ExtensionUnit {
    fn len(&self) -> usize {
        HEADER_LEN + self.bits.len()
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.len());
        bytes.extend_from_slice(&(self.len() as i16).to_be_bytes());
        bytes.extend_from_slice(&self.tags_code.to_be_bytes());
        bytes.extend_from_slice(&self.store_time.to_be_bytes());
        bytes.extend_from_slice(&(self.bits.len() as i16).to_be_bytes());
        bytes.extend_from_slice(&self.bits);
        bytes
    }
}

fn address(position: u64) -> i64 {
    (position as i64).wrapping_add(i64::MIN)
}

/// Returns the position for an address; `None` if the value is a tags code.
fn position_of(tags_code: i64) -> Option<u64> {
    (tags_code < i64::from(i32::MIN)).then(|| tags_code.wrapping_sub(i64::MIN) as u64)
}

impl ConsumeQueues {
    pub(super) fn extension_dir(&self, topic: &str) -> PathBuf {
        super::topic_folder(&self.extension_dir, topic)
    }

    fn extension_path(&self, queue: &ConsumeQueue, base: u64) -> PathBuf {
        self.extension_dir(&queue.topic).join(queue.id.to_string()).join(format!("{base:020}"))
    }

    pub(super) fn extension_owner(queue: &ConsumeQueue) -> u64 {
        queue.owner | EXTENSION_OWNER_BIT
    }

    fn extension_file(&self, queue: &ConsumeQueue, base: u64) -> DiskResult<Arc<dyn DiskFile>> {
        let key = FileKey { owner: Self::extension_owner(queue), base };
        self.handles.get(key, || self.extension_path(queue, base))
    }

    /// Returns the extra data of an entry, whose address is in `tags_code`; `None` if there is
    /// none.
    pub(crate) fn unit(
        &self,
        queue: &ConsumeQueue,
        tags_code: i64,
        wait: BlockingMode,
    ) -> DiskResult<Option<ExtensionUnit>> {
        let Some(position) = position_of(tags_code) else { return Ok(None) };
        let file_size = self.extension_file_size;
        let base = position / file_size * file_size;
        let at = position - base;
        if at + HEADER_LEN as u64 > file_size {
            return Ok(None);
        }
        let file = match self.extension_file(queue, base) {
            Ok(file) => file,
            Err(cause) if cause.is_not_found() => return Ok(None),
            Err(cause) => return Err(cause),
        };
        if file.len() < file_size {
            return Ok(None);
        }
        let mut head = [0; HEADER_LEN];
        file.read(&mut head, at, wait)?;
        let [l0, l1, t0, t1, t2, t3, t4, t5, t6, t7, s0, s1, s2, s3, s4, s5, s6, s7, b0, b1] = head;
        let (len, bits) = (i16::from_be_bytes([l0, l1]), i16::from_be_bytes([b0, b1]));
        let (Ok(len), Ok(bits)) = (usize::try_from(len), usize::try_from(bits)) else {
            return Ok(None);
        };
        if len != HEADER_LEN + bits || at + len as u64 > file_size {
            return Ok(None);
        }
        let mut map = vec![0; bits];
        if bits > 0 {
            file.read(&mut map, at + HEADER_LEN as u64, wait)?;
        }
        Ok(Some(ExtensionUnit {
            tags_code: i64::from_be_bytes([t0, t1, t2, t3, t4, t5, t6, t7]),
            store_time: i64::from_be_bytes([s0, s1, s2, s3, s4, s5, s6, s7]),
            bits: map.into(),
        }))
    }

    /// Writes the extra data of the entries from `first` on, and puts the addresses into `slots`.
    /// During recovery, units on disk that are equal except for the bit map are kept.
    pub(super) fn extend(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
        first: u64,
        slots: &mut [RawQueueEntry],
        units: &[ExtensionUnit],
    ) -> DiskResult<()> {
        if state.extension.is_none() {
            let found = self.find_extension(queue, state, first)?;
            state.extension = Some(Box::new(found));
        }
        let keeps =
            self.recovering.load(Ordering::Relaxed) && !self.rewriting.load(Ordering::Relaxed);
        for ((slot, unit), index) in slots.iter_mut().zip(units).zip(first..) {
            let at = index * ENTRY_LEN as u64;
            if keeps && state.files.contains(&at) {
                let old = self.slot(queue, index)?;
                let is_same = old.physical_offset == slot.physical_offset && old.size == slot.size;
                let found = match self.unit(queue, old.tags_code, BlockingMode::ForDisk)? {
                    Some(found) if is_same => found,
                    _ => ExtensionUnit { tags_code: 0, store_time: 0, bits: Box::default() },
                };
                let extension = state.extension.get_or_insert_default();
                if !extension.differs
                    && found.tags_code == unit.tags_code
                    && found.store_time == unit.store_time
                    && let Some(position) = position_of(old.tags_code)
                {
                    let end = position + found.len() as u64;
                    extension.end = extension.end.max(end);
                    merge(&mut extension.dirty, position..end);
                    slot.tags_code = old.tags_code;
                    continue;
                }
                extension.differs = true;
            }
            let extension = state.extension.get_or_insert_default();
            if let Some(position) = self.put_unit(queue, extension, unit)? {
                slot.tags_code = address(position);
            }
        }
        Ok(())
    }

    /// Writes a unit and returns its position. `None` if the unit is too long; its entry then keeps
    /// the tags code.
    fn put_unit(
        &self,
        queue: &ConsumeQueue,
        extension: &mut ConsumeQueueExt,
        unit: &ExtensionUnit,
    ) -> DiskResult<Option<u64>> {
        let file_size = self.extension_file_size;
        let len = unit.len() as u64;
        if unit.len() > UNIT_LEN_MAX
            || len + END_MARKER_LEN > file_size
            || extension.end > POSITION_MAX - len
        {
            return Ok(None);
        }
        let mut base = extension.end / file_size * file_size;
        if extension.end + len + END_MARKER_LEN > base + file_size {
            if extension.files.contains(&extension.end) {
                let position = extension.end;
                self.extension_file(queue, base)?.write_at(&END_MARKER, position - base)?;
                merge(&mut extension.dirty, position..position + END_MARKER.len() as u64);
            }
            base += file_size;
            extension.end = base;
        }
        if !extension.files.contains(&base) {
            let path = self.extension_path(queue, base);
            let file = self.create_file(&path, file_size)?;
            self.handles.insert(FileKey { owner: Self::extension_owner(queue), base }, file);
            if extension.files.is_empty() {
                extension.files.start = base;
            }
            extension.files.end = base + file_size;
        }
        let position = extension.end;
        self.extension_file(queue, base)?.write_at(&unit.encode(), position - base)?;
        merge(&mut extension.dirty, position..position + len);
        extension.end = position + len;
        Ok(Some(position))
    }

    /// Finds the files and the position of the next unit: after the unit of the last entry before
    /// `index`. If that cannot be determined, a new file is started.
    fn find_extension(
        &self,
        queue: &ConsumeQueue,
        state: &QueueState,
        index: u64,
    ) -> DiskResult<ConsumeQueueExt> {
        let file_size = self.extension_file_size;
        let bases = self.extension_bases(queue)?;
        let files = match bases.first().zip(bases.last()) {
            Some((first, last)) => *first..last + file_size,
            None => 0..0,
        };
        let mut end = files.end;
        let start = state.files.start / ENTRY_LEN as u64;
        for index in (start.max(index.saturating_sub(LOOKBACK_ENTRIES_MAX))..index).rev() {
            let tags_code = self.slot(queue, index)?.tags_code;
            let Some(position) = position_of(tags_code) else { continue };
            end = match self.unit(queue, tags_code, BlockingMode::ForDisk)? {
                Some(unit) => position + unit.len() as u64,
                // No other unit may get its address.
                None => end.max((position / file_size + 1) * file_size),
            };
            break;
        }
        Ok(ConsumeQueueExt { files, end, ..ConsumeQueueExt::default() })
    }

    fn extension_bases(&self, queue: &ConsumeQueue) -> DiskResult<Vec<u64>> {
        let dir = self.extension_dir(&queue.topic).join(queue.id.to_string());
        let listed = self.disk.list(&dir)?.into_iter().filter(|file| !file.is_dir);
        let bases = listed.filter_map(|file| base_of(&file.name));
        Ok(bases.filter(|base| base.is_multiple_of(self.extension_file_size)).collect())
    }

    /// Makes new units of the queue durable.
    pub(super) fn sync_extension(&self, queue: &ConsumeQueue) -> DiskResult<()> {
        let mut state = queue.state();
        let Some(range) = state.extension.as_mut().and_then(|found| found.dirty.take()) else {
            return Ok(());
        };
        drop(state);
        let file_size = self.extension_file_size;
        let mut base = range.start / file_size * file_size;
        let mut synced = Ok(());
        while base < range.end && synced.is_ok() {
            synced = match self.extension_file(queue, base).and_then(|file| file.sync()) {
                // The file was deleted in the meantime.
                Err(cause) if cause.is_not_found() => Ok(()),
                synced => synced,
            };
            base += file_size;
        }
        // The range contains the start of a new file, and its directories may be new as well.
        let is_new = range.start.is_multiple_of(file_size)
            || (range.end - 1) / file_size > range.start / file_size;
        if synced.is_ok() && is_new {
            let topic = self.extension_dir(&queue.topic);
            synced = self
                .disk
                .sync_dir(&topic.join(queue.id.to_string()))
                .and_then(|()| self.disk.sync_dir(&topic))
                .and_then(|()| self.disk.sync_dir(&self.extension_dir));
        }
        synced.inspect_err(|_| {
            if let Some(extension) = &mut queue.state().extension {
                merge(&mut extension.dirty, range);
            }
        })
    }

    /// Deletes extension files whose units all belong to entries before the start of the queue,
    /// except the last file (Java: `truncateByMinAddress`).
    pub(super) fn delete_expired_extension(
        &self,
        queue: &ConsumeQueue,
        state: &mut QueueState,
    ) -> DiskResult<()> {
        if self.disk.some_dirs(&self.extension_dir(&queue.topic), 1)?.is_empty() {
            return Ok(());
        }
        let (min, max) = (queue.min(), queue.max());
        let at = if min < max { min } else { max.saturating_sub(1) };
        if !state.files.contains(&(at * ENTRY_LEN as u64)) {
            return Ok(());
        }
        let Some(position) = position_of(self.slot(queue, at)?.tags_code) else { return Ok(()) };
        let bases = self.extension_bases(queue)?;
        for base in &bases[..bases.len().saturating_sub(1)] {
            let end = base + self.extension_file_size;
            if end > position {
                break;
            }
            self.handles.forget(FileKey { owner: Self::extension_owner(queue), base: *base });
            self.disk.remove(&self.extension_path(queue, *base))?;
            if let Some(extension) = &mut state.extension {
                extension.files.start = end;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_below_all_hashes_and_lead_back() {
        for position in [0, 20, POSITION_MAX] {
            assert!(address(position) < i64::from(i32::MIN));
            assert_eq!(position_of(address(position)), Some(position));
        }
        assert_eq!(position_of(i64::from(i32::MIN)), None);
        assert_eq!(position_of(1_700_000_000_000), None);
    }

    #[test]
    fn a_unit_has_the_bytes_of_a_java_broker() {
        let unit = ExtensionUnit { tags_code: 65, store_time: 1, bits: vec![4, 0].into() };
        let expected = [0, 22, 0, 0, 0, 0, 0, 0, 0, 65, 0, 0, 0, 0, 0, 0, 0, 1, 0, 2, 4, 0];
        assert_eq!(unit.encode(), expected);
    }
}
