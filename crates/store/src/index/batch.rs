//! Writes index entries to their file, many at a time.
//!
//! New entries change random slots of a table of 20 MB. Sorted by position, tens of thousands of
//! changes need only a few large reads and writes.

use super::layout::{ENTRY_LEN, HEADER_LEN, IndexEntry, IndexFileHeader, IndexLayout, SLOT_LEN};
use crate::disk::{DiskFile, DiskResult};

/// Slots that are less than this many bytes apart are read and written together.
const COALESCE_GAP_MAX: u64 = 1024;
/// Bytes of the slot table handled at a time.
const SLOT_CHUNK_BYTES: u64 = 256 * 1024;
/// Entries read at a time when a slot table is built.
const ENTRIES_PER_READ: u32 = 64 * 1024;

/// The newest entries, which are not in their file yet.
#[derive(Debug, Default)]
pub(super) struct IndexBatch {
    pub entries: Vec<IndexEntry>,
    /// Slot and position in `entries` of each entry, sorted. Filled when each entry knows its older
    /// one. From then on the slots in the file may be overwritten, so they must not be read again
    /// for that purpose.
    order: Vec<(u32, u32)>,
}

impl IndexBatch {
    /// Returns true if the slots in the file may already point to entries of this batch.
    pub(super) fn is_linked(&self) -> bool {
        !self.order.is_empty()
    }

    /// Writes the entries to the end of the file and clears the batch. `header` counts them
    /// already; it is not written. A retry after an error writes the same links.
    pub(super) fn write(
        &mut self,
        file: &dyn DiskFile,
        layout: IndexLayout,
        header: &mut IndexFileHeader,
    ) -> DiskResult<()> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let first = header.count - self.entries.len() as u32;
        if !self.is_linked() {
            self.link(file, layout, header, first)?;
        }
        let mut bytes = Vec::with_capacity(self.entries.len() * ENTRY_LEN);
        self.entries.iter().for_each(|entry| bytes.extend_from_slice(&entry.encode()));
        file.write_at(&bytes, layout.entry_at(first))?;
        drop(bytes);

        // The last entry of each slot is the newest.
        let newest = self.order.chunk_by(|a, b| a.0 == b.0);
        let newest: Vec<_> =
            newest.map(|slot| slot[slot.len() - 1]).map(|(slot, at)| (slot, first + at)).collect();
        let mut buffer = Vec::new();
        for run in runs(&newest, |entry| entry.0) {
            let start = layout.slot_at(run[0].0);
            buffer.resize(run_len(run[0].0, run[run.len() - 1].0), 0);
            if run.len() > 1 {
                file.read_at(&mut buffer, start)?;
            }
            for (slot, number) in run {
                let at = ((slot - run[0].0) as u64 * SLOT_LEN) as usize;
                buffer[at..at + SLOT_LEN as usize].copy_from_slice(&number.to_be_bytes());
            }
            file.write_at(&buffer, start)?;
        }
        self.entries.clear();
        self.order.clear();
        Ok(())
    }

    /// Finds the next older entry of each entry, from the slots in the file.
    fn link(
        &mut self,
        file: &dyn DiskFile,
        layout: IndexLayout,
        header: &mut IndexFileHeader,
        first: u32,
    ) -> DiskResult<()> {
        let slots = self.entries.iter().map(|entry| layout.slot_of(entry.hash));
        let mut order: Vec<_> = slots.zip(0..).collect();
        // One comparison of 64 bits is faster than two of 32.
        order.sort_unstable_by_key(|(slot, at): &(u32, u32)| {
            u64::from(*slot) << 32 | u64::from(*at)
        });
        let mut used_slots = header.used_slots;
        let mut buffer = Vec::new();
        for run in runs(&order, |entry| entry.0) {
            buffer.resize(run_len(run[0].0, run[run.len() - 1].0), 0);
            file.read_at(&mut buffer, layout.slot_at(run[0].0))?;
            let (values, _) = buffer.as_chunks::<{ SLOT_LEN as usize }>();
            for slot in run.chunk_by(|a, b| a.0 == b.0) {
                let value = u32::from_be_bytes(values[(slot[0].0 - run[0].0) as usize]);
                // As in Java, an invalid entry number counts as none.
                let mut older = if value < first { value } else { 0 };
                used_slots += u32::from(older == 0);
                for (_, at) in slot {
                    self.entries[*at as usize].older = older;
                    older = first + at;
                }
            }
        }
        header.used_slots = used_slots;
        self.order = order;
        Ok(())
    }
}

fn run_len(first: u32, last: u32) -> usize {
    ((u64::from(last - first) + 1) * SLOT_LEN) as usize
}

/// Splits `items`, which are sorted by slot, into runs that are read and written together. All
/// items of a slot are in the same run.
fn runs<T>(items: &[T], slot: impl Fn(&T) -> u32 + Copy) -> impl Iterator<Item = &[T]> {
    let mut rest = items;
    std::iter::from_fn(move || {
        let first = slot(rest.first()?);
        let mut last = first;
        let end = rest.iter().position(|item| {
            let at = slot(item);
            let is_far = u64::from(at - last) * SLOT_LEN > COALESCE_GAP_MAX
                || u64::from(at - first) * SLOT_LEN >= SLOT_CHUNK_BYTES;
            last = at;
            is_far && at != first
        });
        let (run, after) = rest.split_at(end.unwrap_or(rest.len()));
        rest = after;
        Some(run)
    })
}

/// Rebuilds the slot table from the first `header.count` entries. After a crash, slots may be torn
/// or point to entries that were written after the last checkpoint. The counted entries were
/// durable before it.
pub(super) fn rebuild_slots(
    file: &dyn DiskFile,
    layout: IndexLayout,
    header: &mut IndexFileHeader,
) -> DiskResult<()> {
    skua_coverage::mark!("the slots of an index file are rebuilt");
    let mut table = vec![0_u32; layout.slots as usize];
    let mut bytes = Vec::new();
    let mut number = 1;
    while number < header.count {
        let count = ENTRIES_PER_READ.min(header.count - number);
        bytes.resize(count as usize * ENTRY_LEN, 0);
        file.read_at(&mut bytes, layout.entry_at(number))?;
        let (entries, _) = bytes.as_chunks::<ENTRY_LEN>();
        for entry in entries {
            let slot = layout.slot_of(IndexEntry::decode(entry).hash);
            table[slot as usize] = number;
            number += 1;
        }
    }
    header.used_slots = table.iter().filter(|number| **number != 0).count() as u32;
    let mut at = HEADER_LEN as u64;
    for part in table.chunks((SLOT_CHUNK_BYTES / SLOT_LEN) as usize) {
        let wanted: Vec<u8> = part.iter().flat_map(|number| number.to_be_bytes()).collect();
        bytes.resize(wanted.len(), 0);
        file.read_at(&mut bytes, at)?;
        if bytes != wanted {
            file.write_at(&wanted, at)?;
        }
        at += wanted.len() as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_slots_share_a_run() {
        let found: Vec<_> = runs(&[1, 1, 2, 1_000_000, 1_000_001], |slot| *slot).collect();
        assert_eq!(found, [&[1, 1, 2][..], &[1_000_000, 1_000_001]]);
    }
}
