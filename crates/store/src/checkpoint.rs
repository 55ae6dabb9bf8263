//! The checkpoint file: what is known to be durable.
//!
//! ```text
//! | 8 time of the last durable record | 8 time of the last with durable entries |
//! | 8 time of the last indexed | 8 master's flushed offset | 8 confirm offset | zeros |
//! at 128: | 4 "SKUA" | 4 version | 8 first two fields again | 8 | 8 dispatched | 8 flushed |
//!         | 8 indexed | 8 header of the newest index file | 4 CRC |
//! at 512: | 8 high watermark | 4 CRC |
//! ```
//! All numbers are big-endian (Java: `StoreCheckpoint`). Java reads and writes only the first 40
//! bytes. Skua's own part is valid only if Java has not changed the first two fields since.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, DiskResult, FileAllocation};

const CHECKPOINT_FILE_LEN: usize = 4096;
const SKUA_SECTION_POSITION: usize = 128;
const SKUA_SECTION_MAGIC: [u8; 4] = *b"SKUA";
const SKUA_SECTION_VERSION: u32 = 2;
const SKUA_SECTION_LEN: usize = 4 + 4 + 6 * 8 + 4;
/// The second sector, because it is written apart from the first.
const WATERMARK_POSITION: usize = 512;

/// How the last run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastShutdown {
    Closed,
    Killed,
    /// A sync failed in the last run. The kernel treats such pages as clean although they are not
    /// on the disk. Everything that this start relies on is written again, because later syncs
    /// would not save it.
    DiskFailed,
}

/// Content of the checkpoint file. Times are milliseconds since 1970, 0 for never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    pub physic_timestamp: u64,
    pub logics_timestamp: u64,
    pub index_timestamp: u64,
    pub master_flushed_offset: u64,
    pub confirm_offset: u64,
    pub(crate) own: Option<DurableOffsets>,
}

/// Skua's own part: offsets of the log before which data is durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DurableOffsets {
    /// The queue entries of all records before this offset are durable.
    pub dispatched: u64,
    /// The log before this offset is durable.
    pub flushed: u64,
    pub index: IndexCheckpoint,
}

/// The durable state of the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexCheckpoint {
    /// The index entries of all records before this offset are durable.
    pub position: u64,
    /// Fingerprint of the newest index file's header.
    pub header: u64,
}

impl IndexCheckpoint {
    /// The fingerprint if there is no index file.
    pub(crate) const NO_FILE: u64 = 0;
}

impl Checkpoint {
    /// Java subtracts this from a time as a safety margin.
    pub(crate) const SAFETY_MARGIN_MS: u64 = 3000;

    /// Returns the time that decides where Java's recovery starts: at the newest file that begins
    /// before it (Java: `StoreCheckpoint.getMinTimestamp`).
    pub(crate) fn min_timestamp(&self) -> u64 {
        self.physic_timestamp.min(self.logics_timestamp).saturating_sub(Self::SAFETY_MARGIN_MS)
    }

    /// Returns true if Java wrote the checkpoint last. Damage to Skua's own part looks the same.
    pub(crate) fn is_javas(&self) -> bool {
        self.own.is_none() && self.physic_timestamp > 0
    }

    /// Deletes the checksums of the log and the bounds of the queues if Java has used the store since,
    /// because Java may have truncated the log.
    pub(crate) fn remove_stale_checksums(&self, disk: &dyn Disk, root: &Path) -> DiskResult<()> {
        let dir = root.join(crate::file_names::CHECKSUMS_FOLDER);
        // A missing or damaged checkpoint is no sign of Java.
        if !self.is_javas() || disk.list(&dir)?.is_empty() {
            return Ok(());
        }
        let bytes = disk.read_whole(&CheckpointFile::new(root).path)?.unwrap_or_default();
        if bytes.len() < CHECKPOINT_FILE_LEN || Self::broken_marks(&bytes).is_some() {
            return Ok(());
        }
        disk.remove_dir(&dir)?;
        disk.sync_dir(root)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; CHECKPOINT_FILE_LEN];
        let fields = [
            self.physic_timestamp,
            self.logics_timestamp,
            self.index_timestamp,
            self.master_flushed_offset,
            self.confirm_offset,
        ];
        put(&mut bytes, &fields);
        if let Some(own) = self.own {
            let part = &mut bytes[SKUA_SECTION_POSITION..SKUA_SECTION_POSITION + SKUA_SECTION_LEN];
            part[..4].copy_from_slice(&SKUA_SECTION_MAGIC);
            part[4..8].copy_from_slice(&SKUA_SECTION_VERSION.to_be_bytes());
            let fields = [
                self.physic_timestamp,
                self.logics_timestamp,
                own.dispatched,
                own.flushed,
                own.index.position,
                own.index.header,
            ];
            put(&mut part[8..], &fields);
            let crc = crc32fast::hash(&part[..SKUA_SECTION_LEN - 4]);
            part[SKUA_SECTION_LEN - 4..].copy_from_slice(&crc.to_be_bytes());
        }
        bytes
    }

    /// Returns the position of Skua's own part if its checksum is wrong. Used to search for damage.
    pub(crate) fn broken_marks(bytes: &[u8]) -> Option<u64> {
        let part = bytes.get(SKUA_SECTION_POSITION..SKUA_SECTION_POSITION + SKUA_SECTION_LEN)?;
        let (content, crc) = part.split_at(SKUA_SECTION_LEN - 4);
        let is_ours = content[..4] == SKUA_SECTION_MAGIC;
        (is_ours && crc != crc32fast::hash(content).to_be_bytes())
            .then_some(SKUA_SECTION_POSITION as u64)
    }

    /// Never fails: missing fields count as 0.
    pub(crate) fn decode(bytes: &[u8]) -> Self {
        let [
            physic_timestamp,
            logics_timestamp,
            index_timestamp,
            master_flushed_offset,
            confirm_offset,
        ] = get(bytes);
        let checkpoint = Self {
            physic_timestamp,
            logics_timestamp,
            index_timestamp,
            master_flushed_offset,
            confirm_offset,
            own: None,
        };
        Self { own: decode_own(bytes, &checkpoint), ..checkpoint }
    }
}

fn decode_own(bytes: &[u8], checkpoint: &Checkpoint) -> Option<DurableOffsets> {
    let part = bytes.get(SKUA_SECTION_POSITION..SKUA_SECTION_POSITION + SKUA_SECTION_LEN)?;
    let (content, crc) = part.split_at(SKUA_SECTION_LEN - 4);
    if content[..4] != SKUA_SECTION_MAGIC
        || content[4..8] != SKUA_SECTION_VERSION.to_be_bytes()
        || crc != crc32fast::hash(content).to_be_bytes()
    {
        return None;
    }
    let [physic_timestamp, logics_timestamp, dispatched, flushed, position, header] =
        get(&content[8..]);
    let unchanged = physic_timestamp == checkpoint.physic_timestamp
        && logics_timestamp == checkpoint.logics_timestamp;
    let index = IndexCheckpoint { position, header };
    unchanged.then_some(DurableOffsets { dispatched, flushed, index })
}

fn put(into: &mut [u8], fields: &[u64]) {
    for (chunk, field) in into.chunks_exact_mut(8).zip(fields) {
        chunk.copy_from_slice(&field.to_be_bytes());
    }
}

fn get<const N: usize>(from: &[u8]) -> [u64; N] {
    let (chunks, _) = from.as_chunks::<8>();
    std::array::from_fn(|nth| chunks.get(nth).map_or(0, |chunk| u64::from_be_bytes(*chunk)))
}

/// Writes the high watermark into the open checkpoint file, without a sync.
pub(crate) fn write_watermark(file: &dyn DiskFile, watermark: Option<u64>) -> DiskResult<()> {
    let mut bytes = [0; 12];
    if let Some(watermark) = watermark.map(u64::to_be_bytes) {
        bytes[..8].copy_from_slice(&watermark);
        bytes[8..].copy_from_slice(&crc32fast::hash(&watermark).to_be_bytes());
    }
    file.write_at(&bytes, WATERMARK_POSITION as u64)
}

/// The checkpoint file on disk.
#[derive(Debug)]
pub(crate) struct CheckpointFile {
    path: PathBuf,
}

impl CheckpointFile {
    pub(crate) fn new(root: &Path) -> Self {
        Self { path: root.join("checkpoint") }
    }

    pub(crate) fn read(&self, disk: &dyn Disk) -> DiskResult<Checkpoint> {
        Ok(Checkpoint::decode(&disk.read_whole(&self.path)?.unwrap_or_default()))
    }

    /// Returns `None` if the file has no high watermark, or a damaged one.
    pub(crate) fn read_watermark(&self, disk: &dyn Disk) -> DiskResult<Option<u64>> {
        let bytes = disk.read_whole(&self.path)?.unwrap_or_default();
        let part = bytes.get(WATERMARK_POSITION..).and_then(<[u8]>::split_first_chunk::<8>);
        let part = part.filter(|(it, rest)| rest.starts_with(&crc32fast::hash(*it).to_be_bytes()));
        Ok(part.map(|(watermark, _)| u64::from_be_bytes(*watermark)))
    }

    pub(crate) fn open(&self, disk: &dyn Disk) -> DiskResult<Arc<dyn DiskFile>> {
        disk.open(&self.path)
    }

    /// Creates the file if it does not exist. The disk may be full later, and the store must write
    /// a checkpoint before it deletes the oldest log file.
    pub(crate) fn make(&self, disk: &dyn Disk, checkpoint: &Checkpoint) -> DiskResult<()> {
        match disk.open(&self.path) {
            Err(error) if error.is_not_found() => self.write(disk, checkpoint),
            other => other.map(drop),
        }
    }

    /// Writes the checkpoint that was read once more, to make it durable. Does nothing if there is
    /// no file.
    pub(crate) fn save_again(&self, disk: &dyn Disk, checkpoint: &Checkpoint) -> DiskResult<()> {
        match disk.open(&self.path) {
            Ok(_) => self.write(disk, checkpoint),
            Err(error) if error.is_not_found() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Overwrites the file in place. All fields are in the first sector, which a disk writes as a
    /// whole or not at all.
    pub(crate) fn write(&self, disk: &dyn Disk, checkpoint: &Checkpoint) -> DiskResult<()> {
        let file = match disk.open(&self.path) {
            Ok(file) => file,
            Err(error) if error.is_not_found() => {
                let file =
                    disk.create(&self.path, CHECKPOINT_FILE_LEN as u64, FileAllocation::Reserved)?;
                if let Some(dir) = self.path.parent() {
                    disk.sync_dir(dir)?;
                }
                file
            }
            Err(error) => return Err(error),
        };
        let len = if file.len() < CHECKPOINT_FILE_LEN as u64 {
            CHECKPOINT_FILE_LEN
        } else {
            WATERMARK_POSITION
        };
        file.write_at(&checkpoint.encode()[..len], 0)?;
        file.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECKPOINT: Checkpoint = Checkpoint {
        physic_timestamp: 10_000,
        logics_timestamp: 9000,
        index_timestamp: 3,
        master_flushed_offset: 4,
        confirm_offset: 5,
        own: Some(DurableOffsets {
            dispatched: 6,
            flushed: 7,
            index: IndexCheckpoint { position: 8, header: 9 },
        }),
    };

    #[test]
    fn what_is_written_is_read() {
        let bytes = CHECKPOINT.encode();
        assert_eq!(bytes.len(), 4096);
        assert_eq!(Checkpoint::decode(&bytes), CHECKPOINT);
        assert_eq!(CHECKPOINT.min_timestamp(), 6000);
    }

    #[test]
    fn our_marks_do_not_count_when_java_has_written_since() {
        let mut bytes = CHECKPOINT.encode();
        bytes[7] += 1;
        let read = Checkpoint::decode(&bytes);
        assert_eq!((read.physic_timestamp, read.own), (10_001, None));
    }

    #[test]
    fn marks_with_a_flipped_bit_do_not_count() {
        for byte in SKUA_SECTION_POSITION..SKUA_SECTION_POSITION + SKUA_SECTION_LEN {
            let mut bytes = CHECKPOINT.encode();
            bytes[byte] ^= 4;
            assert_eq!(Checkpoint::decode(&bytes).own, None);
        }
    }

    #[test]
    fn short_or_empty_files_count_as_never() {
        assert_eq!(Checkpoint::decode(&[]), Checkpoint::default());
        assert_eq!(Checkpoint::decode(&CHECKPOINT.encode()[..17]).logics_timestamp, 9000);
    }
}
