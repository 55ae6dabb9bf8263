//! Compares the blocks of a replicated log with their checksums.

use std::sync::Arc;

use super::StoreVerifier;
use crate::commit_log::{CHECKSUM_BLOCK_LEN, ChecksumFiles};
use crate::disk::{BlockingMode, DiskResult};
use crate::handles::FileHandleCache;

impl StoreVerifier<'_> {
    pub(super) fn checksums(&mut self) -> DiskResult<()> {
        let directory = self.directory;
        let file_size = directory.log.iter().map(|file| file.len).max();
        // Java may have changed the log since the checksums were made.
        let Some(file_size) = file_size.filter(|_| self.checkpoint.own.is_some()) else {
            return Ok(());
        };
        let handles = Arc::new(FileHandleCache::new(Arc::clone(&directory.disk), 1));
        let checksums =
            ChecksumFiles::open(Arc::clone(&directory.disk), handles, directory.root(), file_size)?;
        let mut block = [0; CHECKSUM_BLOCK_LEN as usize];
        for log in &directory.log {
            let Some(base) = log.base.filter(|base| *base < checksums.end()) else { continue };
            let file = directory.disk.open_read(&log.path)?;
            let mut damaged = Vec::new();
            for (at, sum) in checksums.get(base, base..base + file_size, BlockingMode::ForDisk)? {
                let Some(sum) = sum else { continue };
                if file.read_at(&mut block[..sum.len], at - base).is_err() || !sum.matches(&block) {
                    damaged.push(at - base);
                }
            }
            for run in damaged.chunk_by(|a, b| a + CHECKSUM_BLOCK_LEN == *b) {
                let bytes = run.len() as u64 * CHECKSUM_BLOCK_LEN;
                let what = format!("{bytes} bytes do not match their checksums");
                self.damage(log.path.clone(), run[0], what);
            }
        }
        Ok(())
    }
}
