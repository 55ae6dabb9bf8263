//! Reads of the log's files that compare every block with its checksum (`checksums.rs`).
//!
//! All readers of the files come through here. So consumers, slaves, queues, the index and the
//! timer get healed bytes, and need no code for that.

use std::io;
use std::ops::Range;

use skua_protocol::blocking::has_deadlines;
use skua_protocol::sync::lock;

use super::checksums::{BlockChecksum, CHECKSUM_BLOCK_LEN};
use super::repair::FETCH_BYTES_MAX;
use super::{CommitLog, LOG_OWNER_ID, RepairResult};
use crate::disk::{BlockingMode, DiskError, DiskResult, FileAllocation};
use crate::handles::FileKey;
use crate::repair_source::ReplicaFetchResult;

/// The most damaged blocks that are remembered.
const DAMAGED_BLOCKS_MAX: usize = 1 << 20;

/// Whole blocks of one file, as the disk returned them.
struct ReadBlocks {
    start: u64,
    bytes: Vec<u8>,
    /// First offsets and checksums of the blocks that are unreadable or do not match.
    damaged: Vec<(u64, BlockChecksum)>,
}

impl CommitLog {
    /// Returns the offset from which on no byte has a checksum.
    pub(crate) fn checksummed_end(&self) -> u64 {
        self.checksums.end()
    }

    pub(crate) fn sync_checksums(&self) -> DiskResult<()> {
        self.checksums.sync()
    }

    /// Reads from the file at `base`. Damaged blocks are healed first. If no broker has a block any
    /// more, it is returned as it is, so that its intact records can be served.
    pub(super) fn read_file(
        &self,
        base: u64,
        at: u64,
        into: &mut [u8],
        wait: BlockingMode,
    ) -> DiskResult<()> {
        self.write_before(at + into.len() as u64)?;
        let mut was_healed = false;
        while at < self.checksummed_end() {
            let mut read = self.read_blocks(base, at..at + into.len() as u64, wait)?;
            if read.damaged.is_empty() {
                into.copy_from_slice(&read.bytes[(at - read.start) as usize..][..into.len()]);
                return Ok(());
            }
            read.damaged.retain(|(at, _)| lock(&self.damaged).get(at) != Some(&RepairResult::Lost));
            let Some((first, _)) = read.damaged.first().copied() else { break };
            if wait != BlockingMode::ForDisk {
                return Err(DiskError::new("read", &self.path(base), io::ErrorKind::WouldBlock));
            }
            if has_deadlines() {
                // Healing waits for another broker and for a sync, so the scrub does it.
                lock(&self.damaged).entry(first).or_insert_with(|| {
                    self.report_damage(base, first, read.damaged.len(), RepairResult::RetryLater);
                    RepairResult::RetryLater
                });
                return Err(self.no_copy_now(first));
            }
            match self.heal_blocks(base, read)? {
                RepairResult::Lost => break,
                // Healed blocks are checked again, because a failing disk may return other bytes each time.
                RepairResult::Repaired if !was_healed => was_healed = true,
                RepairResult::Repaired | RepairResult::RetryLater => {
                    return Err(self.no_copy_now(first));
                }
            }
        }
        self.file(base)?.read(into, at - base, wait)
    }

    fn read_blocks(
        &self,
        base: u64,
        range: Range<u64>,
        wait: BlockingMode,
    ) -> DiskResult<ReadBlocks> {
        self.write_before(range.end)?;
        let checksums = self.checksums.get(base, range.clone(), wait)?;
        let start = checksums.first().map_or(range.start, |(at, _)| *at);
        let end = (start + checksums.len() as u64 * CHECKSUM_BLOCK_LEN).min(base + self.file_size);
        let read = |at: u64, into: &mut [u8]| self.file(base)?.read(into, at - base, wait);
        let mut bytes = vec![0; (end - start) as usize];
        let is_read = match read(start, &mut bytes) {
            Err(cause) if cause.would_block() || cause.is_temporary() || base < self.min() => {
                return Err(cause);
            }
            result => result.is_ok(),
        };
        let mut damaged = Vec::new();
        for ((at, sum), block) in
            checksums.into_iter().zip(bytes.chunks_mut(CHECKSUM_BLOCK_LEN as usize))
        {
            let result = if is_read { Ok(()) } else { read(at, block) };
            match sum {
                Some(sum) if result.is_err() || !sum.matches(block) => damaged.push((at, sum)),
                _ => result?,
            }
        }
        Ok(ReadBlocks { start, bytes, damaged })
    }

    /// Returns the bytes of `range` before the first damaged block, and from one file only. Heals
    /// nothing, so that two brokers never wait for each other.
    pub(crate) fn undamaged(&self, range: Range<u64>) -> ReplicaFetchResult {
        let Some(base) = self.file_of(range.start) else { return ReplicaFetchResult::Missing };
        let end = range.end.min(base + self.file_size).min(range.start + FETCH_BYTES_MAX as u64);
        let read = match self.read_blocks(base, range.start..end, BlockingMode::ForDisk) {
            Ok(read) => read,
            Err(cause) if cause.is_temporary() => return ReplicaFetchResult::Unavailable,
            Err(_) => return ReplicaFetchResult::Missing,
        };
        let end = read.damaged.first().map_or(end, |(at, _)| *at);
        if end <= range.start {
            return ReplicaFetchResult::Missing;
        }
        let part = (range.start - read.start) as usize..(end - read.start) as usize;
        ReplicaFetchResult::Bytes(bytes::Bytes::from(read.bytes).slice(part))
    }

    /// Replaces the damaged blocks with bytes from other brokers that match their checksums.
    fn heal_blocks(&self, base: u64, mut read: ReadBlocks) -> DiskResult<RepairResult> {
        let mut otherwise = RepairResult::Lost;
        for member in self.members() {
            let Some(end) = read.damaged.last().map(|(at, sum)| at + sum.len as u64) else { break };
            let (mut piece_at, mut piece) = (0, bytes::Bytes::new());
            let mut healed = Vec::new();
            for (at, sum) in read.damaged.iter().copied() {
                if at >= piece_at + piece.len() as u64 {
                    (piece_at, piece) = match self.fetch(&member, at..end, true) {
                        ReplicaFetchResult::Bytes(bytes) => (at, bytes),
                        ReplicaFetchResult::Missing => continue,
                        ReplicaFetchResult::Unavailable => {
                            otherwise = RepairResult::RetryLater;
                            break;
                        }
                    };
                }
                // A member that lags has only the start of the block, which may be enough.
                let own = &read.bytes[(at - read.start) as usize..];
                let mut block = own[..sum.len.min(own.len())].to_vec();
                let theirs = &piece[(at - piece_at) as usize..];
                block.iter_mut().zip(theirs).for_each(|(own, theirs)| *own = *theirs);
                if sum.matches(&block) {
                    healed.push((at, block));
                }
            }
            self.write_blocks(base, &healed, &member)?;
            read.damaged.retain(|(at, _)| healed.binary_search_by_key(at, |(at, _)| *at).is_err());
        }
        self.note_damaged(base, &read.damaged, otherwise)
    }

    /// Remembers blocks that could not be healed. It reads them again, because they may have been healed
    /// or removed during the fetch.
    fn note_damaged(
        &self,
        base: u64,
        blocks: &[(u64, BlockChecksum)],
        otherwise: RepairResult,
    ) -> DiskResult<RepairResult> {
        let Some(((first, _), (last, _))) = blocks.first().zip(blocks.last()) else {
            return Ok(RepairResult::Repaired);
        };
        let _rewriting = lock(&self.rewriting);
        if self.file_of(base).is_none() {
            return Ok(RepairResult::Repaired);
        }
        let mut read = self.read_blocks(base, *first..last + 1, BlockingMode::ForDisk)?;
        read.damaged.retain(|(at, _)| blocks.binary_search_by_key(at, |(at, _)| *at).is_ok());
        let Some((offset, _)) = read.damaged.first().copied() else {
            return Ok(RepairResult::Repaired);
        };
        let mut noted = lock(&self.damaged);
        if noted.get(&offset).is_none_or(|before| ![otherwise, RepairResult::Lost].contains(before))
        {
            self.report_damage(base, offset, read.damaged.len(), otherwise);
        }
        for (at, _) in read.damaged {
            if noted.len() < DAMAGED_BLOCKS_MAX && noted.get(&at) != Some(&RepairResult::Lost) {
                noted.insert(at, otherwise);
            }
        }
        Ok(otherwise)
    }

    fn report_damage(&self, base: u64, offset: u64, blocks: usize, result: RepairResult) {
        let why = match result {
            RepairResult::Lost => "no other broker has these bytes; see `skua store verify`",
            _ => "readers wait until another broker that has these bytes can be reached",
        };
        let file = self.path(base);
        skua_coverage::error!(file = %file.display(), offset, blocks, "the commit log is damaged: {why}");
    }

    fn write_blocks(&self, base: u64, blocks: &[(u64, Vec<u8>)], member: &str) -> DiskResult<()> {
        let Some((first, _)) = blocks.first() else { return Ok(()) };
        let _rewriting = lock(&self.rewriting);
        if self.file_of(base).is_none() {
            return Ok(());
        }
        let file = match self.file(base) {
            // Appends would not reach a new file in the place of the active one.
            Err(cause)
                if cause.is_not_found() && base + self.file_size <= self.checksummed_end() =>
            {
                self.create_again(base)?;
                self.file(base)?
            }
            opened => opened?,
        };
        file.set_len(self.file_size)?;
        let mut bytes = 0;
        for (at, block) in blocks {
            // The log may have been truncated while the bytes were fetched.
            if self.sum_at(base, *at)?.is_some() {
                file.write_at(block, at - base)?;
                bytes += block.len();
            }
            lock(&self.damaged).remove(at);
        }
        // A failed sync may have lost other writes, and the next sync would not report that.
        file.sync().inspect_err(|cause| drop(self.fail(cause.clone())))?;
        self.note_healed(*first, bytes, member);
        Ok(())
    }

    fn sum_at(&self, base: u64, at: u64) -> DiskResult<Option<BlockChecksum>> {
        Ok(self
            .checksums
            .get(base, at..at + 1, BlockingMode::ForDisk)?
            .pop()
            .and_then(|(_, sum)| sum))
    }

    /// Tries again to heal the first blocks from `from` on that are known to be damaged. Returns
    /// the result and the offset for the next call; `None` if there are no such blocks.
    pub(crate) fn heal_known(&self, from: u64) -> DiskResult<Option<(RepairResult, u64)>> {
        let first = lock(&self.damaged).range(from..).next().map(|(at, _)| *at);
        let Some((at, base)) = first.and_then(|at| Some((at, self.file_of(at)?))) else {
            return Ok(None);
        };
        let end = (at + FETCH_BYTES_MAX as u64).min(base + self.file_size);
        let read = self.read_blocks(
            base,
            at..self.checksummed_end().clamp(at, end),
            BlockingMode::ForDisk,
        )?;
        let is_damaged = |block: &u64| read.damaged.iter().any(|(at, _)| at == block);
        lock(&self.damaged).retain(|block, _| !(at..end).contains(block) || is_damaged(block));
        Ok(Some((self.heal_blocks(base, read)?, end)))
    }

    /// Gives checksums to the bytes of `range` that have none. `settled` returns the offset before
    /// which the log is durable and will not be rolled back.
    pub(crate) fn add_checksums(
        &self,
        range: Range<u64>,
        settled: impl Fn() -> u64,
    ) -> DiskResult<()> {
        let mut from = range.start;
        let mut bytes = Vec::new();
        loop {
            let _rewriting = lock(&self.rewriting);
            let end = range.end.min(settled());
            let Some(base) = self.file_of(from).filter(|_| from < end) else { return Ok(()) };
            let to = end.min(base + self.file_size).min(from + FETCH_BYTES_MAX as u64);
            let old = self.checksums.get(base, from..to, BlockingMode::ForDisk)?;
            let old = old.into_iter().map(|(at, sum)| (at, sum.unwrap_or_default()));
            let is_whole = |(at, sum): &(u64, BlockChecksum)| {
                sum.len as u64 >= CHECKSUM_BLOCK_LEN.min(to - at)
            };
            let mut checksums: Vec<_> = old.skip_while(is_whole).collect();
            if let Some((start, _)) = checksums.first().copied() {
                bytes.resize((to - start) as usize, 0);
                self.file(base)?.read_at(&mut bytes, start - base)?;
                for ((_, sum), block) in
                    checksums.iter_mut().zip(bytes.chunks(CHECKSUM_BLOCK_LEN as usize))
                {
                    *sum = sum.extended(block);
                }
                self.checksums.put(base, &checksums)?;
            }
            from = to;
        }
    }

    /// Must be called before the bytes of `range` are changed or removed. While the store is open,
    /// the caller holds `rewriting`.
    pub(crate) fn forget_checksums(&self, range: Range<u64>) -> DiskResult<()> {
        let base = self.file_of(range.start).unwrap_or(range.start);
        let blocks = range.start - (range.start - base) % CHECKSUM_BLOCK_LEN..range.end;
        lock(&self.damaged).retain(|at, _| !blocks.contains(at));
        self.checksums.forget(range, |file, range| {
            self.cut_file(file, range, crate::disk::FileAllocation::Reserved)
        })
    }

    /// Closes a full file, so that the next read notices if it was deleted or replaced.
    pub(crate) fn reopen(&self, base: u64) {
        if base + self.file_size <= self.checksummed_end() {
            self.handles.forget(FileKey { owner: LOG_OWNER_ID, base });
        }
    }

    fn create_again(&self, base: u64) -> DiskResult<()> {
        self.disk.create(&self.path(base), self.file_size, FileAllocation::Reserved)?;
        self.disk.sync_dir(self.folders.of(base))
    }

    /// Creates missing files again at the start, and extends short ones. The checksums show
    /// which files there were. Their content is then healed like other damage.
    pub(super) fn restore_files(&self) -> DiskResult<()> {
        if self.other_copies.is_none() || self.checksummed_end() == 0 {
            return Ok(());
        }
        let mut found = Vec::new();
        for (path, listed) in self.folders.list(&*self.disk)? {
            let Some(base) = super::base_of(&listed.name) else { continue };
            found.push(base);
            if listed.len < self.file_size && (listed.len > 0 || base < self.checksummed_end()) {
                skua_coverage::warn!(file = %path.display(), bytes = listed.len, "a commit log file is too short");
                self.disk.open(&path)?.set_len(self.file_size)?;
                self.suspect(base, listed.len);
            }
        }
        for base in self.checksums.files().into_iter().rev() {
            if base >= self.checksummed_end() || found.contains(&base) {
                continue;
            }
            // An operator may have deleted the oldest files to gain space.
            let is_oldest = found.first().is_none_or(|first| base < *first);
            match if is_oldest { self.can_restore(base)? } else { RepairResult::Repaired } {
                RepairResult::Repaired => {}
                // The newest file never expires, so the whole log is missing by accident.
                RepairResult::RetryLater if found.is_empty() => return Err(self.no_copy_now(base)),
                RepairResult::RetryLater | RepairResult::Lost => {
                    let before = base + self.file_size;
                    skua_coverage::error!(
                        before,
                        "the oldest commit log files are missing and count as expired"
                    );
                    break;
                }
            }
            skua_coverage::warn!(file = %self.path(base).display(), "a commit log file is missing");
            self.create_again(base)?;
            self.suspect(base, 0);
        }
        Ok(())
    }

    /// Says if the disk has much space, and another broker has the file at `base`.
    fn can_restore(&self, base: u64) -> DiskResult<RepairResult> {
        const DISK_USED_PERCENT_MAX: u8 = 75;
        let space = self.disk.space(self.dir());
        let is_full = space.is_ok_and(|space| space.available_until(DISK_USED_PERCENT_MAX) == 0);
        let mut otherwise = RepairResult::Lost;
        let Some(sum) = self.sum_at(base, base)?.filter(|_| !is_full) else { return Ok(otherwise) };
        for member in self.members() {
            match self.fetch(&member, base..base + sum.len as u64, true) {
                ReplicaFetchResult::Bytes(bytes) if sum.matches(&bytes) => {
                    return Ok(RepairResult::Repaired);
                }
                ReplicaFetchResult::Bytes(_) | ReplicaFetchResult::Missing => {}
                ReplicaFetchResult::Unavailable => otherwise = RepairResult::RetryLater,
            }
        }
        Ok(otherwise)
    }

    /// Marks the file at `base` as damaged from byte `from` on, so that the scrub heals it.
    fn suspect(&self, base: u64, from: u64) {
        let rest = base + from - from % CHECKSUM_BLOCK_LEN
            ..self.checksummed_end().min(base + self.file_size);
        lock(&self.damaged)
            .extend(rest.step_by(FETCH_BYTES_MAX).map(|at| (at, RepairResult::RetryLater)));
    }
}
