//! A cache of recently read 64 KiB blocks of the log, for consumers that catch up. The messages of
//! one queue lie between those of other queues, and one system call for each would be most of the
//! cost of a pull. Several queues share the blocks.
//!
//! If a queue's messages are far apart, a whole block is read only after several readers needed
//! records in it. This happens when consumers of many queues read the same part of the log.
//!
//! Only blocks before the mapped windows are cached. Their content changes only when the log is cut
//! or repaired, and then the cache is cleared.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;

use super::CommitLog;
use super::properties::PropertyCache;
use crate::clock_cache::ClockCache;
use crate::disk::{BlockingMode, DiskResult};
use crate::error::ReadError;

/// Bytes of a block. Each begins at a multiple of this in its file.
const BLOCK_LEN: u64 = 64 * 1024;
/// A block is cached when this many single records were read from it.
const READS_BEFORE_CACHING: u64 = 3;
/// Number of counters for such reads. A block uses the counter at its number modulo this.
const READ_COUNTER_SLOTS: usize = 1024;
/// Longer records are always read alone.
const CACHED_RECORD_LEN_MAX: usize = BLOCK_LEN as usize / 4;
/// If the records of an answer are farther apart than this, each is read alone, because most of a
/// block would be read for nothing.
const COALESCE_GAP_MAX: u64 = BLOCK_LEN / 4;
/// Fewer pieces than this are read one by one.
const COALESCED_READS_MIN: usize = 4;

/// Returns true if reading whole blocks is cheaper for `runs` pieces between the offsets `first`
/// and `last`.
pub(crate) fn should_read_blocks(first: u64, last: u64, runs: usize) -> bool {
    runs >= COALESCED_READS_MIN && last.saturating_sub(first) / runs as u64 <= COALESCE_GAP_MAX
}

/// A block of the log and its first offset.
#[derive(Clone, Debug)]
pub(crate) struct CachedBlock {
    start: u64,
    bytes: Arc<Vec<u8>>,
}

#[derive(Debug)]
pub(super) struct BlockCache {
    kept: Mutex<BlockCacheState>,
    /// Counts how often the cache was cleared. A block whose read began before that is not cached.
    cuts: AtomicU64,
    /// Read counters: the block number and, in the low byte, its reads. If two blocks share a
    /// counter, the later one takes it over.
    visited: Box<[AtomicU64]>,
    pub(super) properties: PropertyCache,
}

impl BlockCache {
    /// A cache of at most this many bytes, and half as many for properties.
    pub(super) fn new(bytes: usize) -> Self {
        let blocks = ClockCache::new(bytes / BLOCK_LEN as usize);
        let kept = Mutex::new(BlockCacheState { blocks, spare: Vec::new() });
        let visited = std::iter::repeat_with(AtomicU64::default).take(READ_COUNTER_SLOTS).collect();
        let properties = PropertyCache::new(bytes / 2);
        Self { kept, cuts: AtomicU64::default(), visited, properties }
    }
}

#[derive(Debug)]
struct BlockCacheState {
    /// By their first offset.
    blocks: ClockCache<u64, CachedBlock>,
    /// Memory of an evicted block, reused for the next one so that it need not be filled with zeros
    /// again.
    spare: Vec<u8>,
}

impl BlockCache {
    /// Empties the cache after the log was cut, repaired or restarted.
    pub(super) fn clear(&self) {
        self.properties.clear();
        let mut kept = lock(&self.kept);
        self.cuts.fetch_add(1, Ordering::Relaxed);
        kept.blocks.remove_if(|_| true);
    }

    fn get(&self, start: u64) -> Option<CachedBlock> {
        lock(&self.kept).blocks.get(start).cloned()
    }

    /// Returns memory for a block; its content is undefined.
    fn memory(&self, len: usize) -> Vec<u8> {
        let mut spare = std::mem::take(&mut lock(&self.kept).spare);
        spare.resize(len, 0);
        spare
    }

    /// Caches a block, unless the cache was cleared since its read began, when the counter was
    /// `cuts`.
    fn keep(&self, block: CachedBlock, cuts: u64) {
        let mut kept = lock(&self.kept);
        if self.cuts.load(Ordering::Relaxed) != cuts {
            return;
        }
        // Two readers may have read the same block at the same time.
        if !kept.blocks.contains(block.start)
            && let Some(gone) = kept.blocks.insert(block.start, block)
            && let Ok(bytes) = Arc::try_unwrap(gone.bytes)
        {
            kept.spare = bytes;
        }
    }

    /// Counts a read of one record in a block. Returns true if the block is worth reading as a
    /// whole.
    fn visit(&self, start: u64) -> bool {
        let number = start / BLOCK_LEN;
        let counter = &self.visited[number as usize % READ_COUNTER_SLOTS];
        let before = counter.load(Ordering::Relaxed);
        let visits = if before >> 8 == number { (before & 0xff) + 1 } else { 1 };
        // If two readers count at the same time, one read is lost. The block is then cached a
        // little later.
        counter.store(number << 8 | visits.min(READS_BEFORE_CACHING), Ordering::Relaxed);
        visits >= READS_BEFORE_CACHING
    }
}

impl CommitLog {
    /// Like [`read_into`](Self::read_into), but reads and caches whole blocks. `last` is the block
    /// that this reader used last.
    pub(crate) fn read_by_blocks(
        &self,
        from: u64,
        len: usize,
        wait: BlockingMode,
        last: &mut Option<CachedBlock>,
        out: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        let to = from + len as u64;
        self.check_range(from, to)?;
        let cold_end = self.cold_end();
        let filled = out.len();
        let mut at = from;
        while at < to {
            let (base, Range { start, end }) =
                self.block_range(at).ok_or_else(|| self.not_there(from, to))?;
            if end > cold_end {
                let rest = (to - at) as usize;
                return self.read_into(at, rest, wait, out).inspect_err(|_| out.truncate(filled));
            }
            if last.as_ref().is_none_or(|block| block.start != start) {
                let block = self.block(base, start, end, wait);
                if block.as_ref().is_err_and(|cause| cause.waits_for_copy()) {
                    // The damage may be in another part of the block.
                    out.truncate(filled);
                    return self.read_into(from, len, wait, out);
                }
                let block = block.map_err(|cause| {
                    out.truncate(filled);
                    // The file may have been deleted since the range was checked.
                    if cause.is_not_found() && base < self.min() {
                        self.not_there(from, to)
                    } else {
                        cause.into()
                    }
                })?;
                *last = Some(block);
            }
            let stop = to.min(end);
            if let Some(block) = last {
                let range = (at - start) as usize..(stop - start) as usize;
                out.extend_from_slice(&block.bytes[range]);
            }
            at = stop;
        }
        Ok(())
    }

    /// Like [`read_into`](Self::read_into), for one of several records that are far apart. Uses the
    /// record's block if it is cached or if several readers have needed it.
    pub(crate) fn read_scattered(
        &self,
        from: u64,
        len: usize,
        wait: BlockingMode,
        out: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        match self.block_worth_reading(from, len, wait) {
            Some((block, range)) => {
                self.check_range(from, from + len as u64)?;
                out.extend_from_slice(&block.bytes[range]);
                Ok(())
            }
            None => self.read_into(from, len, wait, out),
        }
    }

    fn block_worth_reading(
        &self,
        from: u64,
        len: usize,
        wait: BlockingMode,
    ) -> Option<(CachedBlock, Range<usize>)> {
        let (base, Range { start, end }) = self.block_range(from)?;
        let in_block = (from - start) as usize..(from - start) as usize + len;
        if len > CACHED_RECORD_LEN_MAX || from + len as u64 > end || end > self.cold_end() {
            return None;
        }
        if let Some(block) = self.blocks.get(start) {
            return Some((block, in_block));
        }
        if !self.blocks.visit(start) {
            return None;
        }
        // If the block cannot be read, the record alone may still be readable.
        let block = self.read_block(base, start, end, wait).ok()?;
        Some((block, in_block))
    }

    /// Returns the first offset of the file that contains `offset`, and the range of the block that
    /// does.
    fn block_range(&self, offset: u64) -> Option<(u64, Range<u64>)> {
        let base = self.file_of(offset)?;
        let start = offset - (offset - base) % BLOCK_LEN;
        Some((base, start..(start + BLOCK_LEN).min(base + self.file_size)))
    }

    /// Returns where the mapped windows begin.
    pub(super) fn cold_end(&self) -> u64 {
        match self.hot.load().first() {
            Some(window) => window.range.start,
            None => self.appended(),
        }
    }

    fn block(
        &self,
        base: u64,
        start: u64,
        end: u64,
        wait: BlockingMode,
    ) -> DiskResult<CachedBlock> {
        match self.blocks.get(start) {
            Some(block) => Ok(block),
            None => self.read_block(base, start, end, wait),
        }
    }

    fn read_block(
        &self,
        base: u64,
        start: u64,
        end: u64,
        wait: BlockingMode,
    ) -> DiskResult<CachedBlock> {
        let cuts = self.blocks.cuts.load(Ordering::Relaxed);
        let mut bytes = self.blocks.memory((end - start) as usize);
        self.read_file(base, start, &mut bytes, wait)?;
        let block = CachedBlock { start, bytes: Arc::new(bytes) };
        self.blocks.keep(block.clone(), cuts);
        Ok(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCKS: usize = 256;

    fn block(start: u64) -> CachedBlock {
        CachedBlock { start, bytes: Arc::new(vec![start as u8]) }
    }

    #[test]
    fn what_was_read_before_a_cut_is_not_kept_after_it() {
        let blocks = BlockCache::new(BLOCKS * BLOCK_LEN as usize);
        let cuts = blocks.cuts.load(Ordering::Relaxed);
        blocks.keep(block(0), cuts);
        assert!(blocks.get(0).is_some());
        blocks.clear();
        assert!(blocks.get(0).is_none());
        blocks.keep(block(0), cuts);
        assert!(blocks.get(0).is_none());
    }

    #[test]
    fn the_least_used_go_first_and_no_more_than_the_bound_are_kept() {
        let blocks = BlockCache::new(BLOCKS * BLOCK_LEN as usize);
        for start in 0..BLOCKS as u64 {
            blocks.keep(block(start), 0);
        }
        // The first round of the hand clears all marks.
        blocks.keep(block(1000), 0);
        assert!(blocks.get(0).is_none());
        assert!(blocks.get(1).is_some());
        blocks.keep(block(1001), 0);
        assert!(blocks.get(1).is_some(), "used since");
        assert!(blocks.get(2).is_none());
        assert_eq!(lock(&blocks.kept).blocks.len(), BLOCKS);
    }

    #[test]
    fn a_block_is_worth_reading_once_others_have_been_there() {
        let blocks = BlockCache::new(BLOCKS * BLOCK_LEN as usize);
        let visits =
            |start| (0..READS_BEFORE_CACHING).map(|_| blocks.visit(start)).collect::<Vec<_>>();
        assert_eq!(visits(BLOCK_LEN), [false, false, true]);
        assert!(blocks.visit(BLOCK_LEN));
        // A block that shares the counter.
        assert!(!blocks.visit(BLOCK_LEN * (1 + READ_COUNTER_SLOTS as u64)));
        assert!(!blocks.visit(BLOCK_LEN), "counted again");
    }

    #[test]
    fn a_block_that_two_have_read_is_kept_once() {
        let blocks = BlockCache::new(BLOCKS * BLOCK_LEN as usize);
        blocks.keep(block(7), 0);
        blocks.keep(block(7), 0);
        assert_eq!(lock(&blocks.kept).blocks.len(), 1);
    }

    #[test]
    fn sparse_records_are_not_worth_blocks() {
        assert!(should_read_blocks(0, 32 * 9_600, 32));
        assert!(!should_read_blocks(0, 32 * 100_000, 32));
        assert!(!should_read_blocks(0, 2000, 2));
    }
}
