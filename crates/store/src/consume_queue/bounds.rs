//! `checksums/queues`: where each queue began and ended at the last checkpoint.
//!
//! A queue that has lost its first or its last entries looks intact. Consumers would skip messages,
//! and a master would use queue offsets twice. With this file, such a queue is rebuilt from the log
//! when it is loaded.
//!
//! ```text
//! part:  | 4 CRC-32 of the rest | 4 n | n topics |
//! topic: | 4 n | n name | 4 number of queues | queues |
//! queue: | 4 id | 8 min | 8 max | 8 start | 8 end |
//! ```
//! All numbers are big-endian. Each checkpoint appends such a part with the queues that have
//! changed. A topic without queues is deleted. The file is written again when it has grown to
//! several times its content.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut};
use skua_protocol::sync::{lock, read_lock};
use skua_protocol::{QueueId, by_name};
use smol_str::SmolStr;

use super::{ConsumeQueue, ConsumeQueues};
use crate::disk::{Disk, DiskResult};
use crate::file_names::CHECKSUMS_FOLDER;

const QUEUE_BOUNDS_FILE: &str = "queues";
/// The file is written again if it has this many rows for each queue.
const ROWS_PER_QUEUE_MAX: usize = 3;
const ROW_LEN: usize = 36;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueBounds {
    id: u32,
    /// The first queue offset, and the one after the last.
    pub min: u64,
    pub max: u64,
    /// No record of the queue begins before this physical offset.
    pub start: u64,
    /// The physical offset after the queue's last record.
    pub end: u64,
}

/// Bounds by topic, sorted by queue id.
#[derive(Debug, Default)]
struct BoundsByTopic {
    topics: HashMap<SmolStr, Vec<QueueBounds>>,
    queues: usize,
}

/// One part of the file.
type BoundsFileSection = Vec<(SmolStr, Vec<QueueBounds>)>;

impl BoundsByTopic {
    fn get(&self, topic: &str, id: u32) -> Option<QueueBounds> {
        let queues = self.topics.get(topic)?;
        Some(queues[queues.binary_search_by_key(&id, |it| it.id).ok()?])
    }

    fn apply(&mut self, part: BoundsFileSection) {
        for (topic, changed) in part {
            if changed.is_empty() {
                self.queues -= self.topics.remove(&topic).map_or(0, |queues| queues.len());
                continue;
            }
            let queues = self.topics.entry(topic).or_default();
            for bounds in changed {
                match queues.binary_search_by_key(&bounds.id, |it| it.id) {
                    Ok(at) => queues[at] = bounds,
                    Err(at) => {
                        queues.insert(at, bounds);
                        self.queues += 1;
                    }
                }
            }
        }
    }

    /// Forgets the queues whose records are all before `log_min`, and encodes the others.
    fn encode_from(&mut self, log_min: u64) -> Vec<u8> {
        self.topics.retain(|_, queues| {
            queues.retain(|bounds| bounds.end > log_min);
            !queues.is_empty()
        });
        self.queues = self.topics.values().map(Vec::len).sum();
        let mut topics: Vec<_> = self.topics.iter().collect();
        topics.sort_unstable_by_key(|(topic, _)| *topic);
        encode(topics)
    }
}

fn encode<'a>(part: impl IntoIterator<Item = (&'a SmolStr, &'a Vec<QueueBounds>)>) -> Vec<u8> {
    let mut topics = Vec::new();
    for (topic, queues) in part {
        topics.put_u32(topic.len() as u32);
        topics.put_slice(topic.as_bytes());
        topics.put_u32(queues.len() as u32);
        for QueueBounds { id, min, max, start, end } in queues {
            topics.put_u32(*id);
            [min, max, start, end].into_iter().for_each(|number| topics.put_u64(*number));
        }
    }
    [&checksum(&topics).to_be_bytes()[..], &(topics.len() as u32).to_be_bytes(), &topics].concat()
}

/// It includes the length, because zeros would otherwise be a valid part.
fn checksum(topics: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(topics.len() as u32).to_be_bytes());
    hasher.update(topics);
    hasher.finalize()
}

/// Takes a number, and that many items of `item_len` bytes.
fn take_items<'a>(bytes: &mut &'a [u8], item_len: usize) -> Option<&'a [u8]> {
    let count = bytes.try_get_u32().ok()? as usize;
    bytes.split_off(..count.checked_mul(item_len)?)
}

/// Returns the first part and the bytes after it; `None` if the part is damaged.
fn decode(mut bytes: &[u8]) -> Option<(BoundsFileSection, &[u8])> {
    let crc = bytes.try_get_u32().ok()?;
    let mut topics = take_items(&mut bytes, 1).filter(|topics| crc == checksum(topics))?;
    let mut part = BoundsFileSection::new();
    while !topics.is_empty() {
        let topic = std::str::from_utf8(take_items(&mut topics, 1)?).ok()?;
        let queues = take_items(&mut topics, ROW_LEN)?.chunks_exact(ROW_LEN).map(|mut row| {
            let id = row.get_u32();
            let [min, max, start, end] = std::array::from_fn(|_| row.get_u64());
            QueueBounds { id, min, max, start, end }
        });
        part.push((topic.into(), queues.collect()));
    }
    Some((part, bytes))
}

fn rows(part: &BoundsFileSection) -> usize {
    part.iter().map(|(_, queues)| queues.len().max(1)).sum()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BoundsFileState {
    Missing,
    /// The file may differ from the table, so nothing may be appended.
    Unknown,
    Intact {
        len: u64,
        rows: usize,
    },
}

#[derive(Debug)]
pub(super) struct QueueBoundsCache {
    dir: PathBuf,
    /// Locked while the file is written, and before `table`.
    file: Mutex<BoundsFileState>,
    table: Mutex<BoundsByTopic>,
}

impl QueueBoundsCache {
    /// Reads the file. A damaged file counts as empty, because the lost parts may have deletions.
    pub(crate) fn read(disk: &dyn Disk, root: &Path) -> DiskResult<Self> {
        let dir = root.join(CHECKSUMS_FOLDER);
        let (mut file, mut table) = (BoundsFileState::Missing, BoundsByTopic::default());
        if let Some(content) = disk.read_whole(&dir.join(QUEUE_BOUNDS_FILE))? {
            let (mut rest, mut count) = (&content[..], 0);
            while let Some((part, after)) = decode(rest) {
                (rest, count) = (after, count + rows(&part));
                table.apply(part);
            }
            file = BoundsFileState::Intact { len: content.len() as u64, rows: count };
            if !rest.is_empty() {
                (file, table) = (BoundsFileState::Unknown, BoundsByTopic::default());
            }
        }
        let (file, table) = (Mutex::new(file), Mutex::new(table));
        Ok(Self { dir, file, table })
    }

    pub(crate) fn of(&self, queue: &ConsumeQueue) -> Option<QueueBounds> {
        lock(&self.table).get(&queue.topic, queue.id.0)
    }

    /// Adds a part to the table, and durably to the file. Returns false if the file does not have
    /// it, because the file is missing, damaged or too long.
    fn append(&self, disk: &dyn Disk, file: &mut BoundsFileState, part: BoundsFileSection) -> bool {
        let (bytes, new_rows) =
            (encode(part.iter().map(|(topic, queues)| (topic, queues))), rows(&part));
        let rows_max = {
            let mut table = lock(&self.table);
            table.apply(part);
            ROWS_PER_QUEUE_MAX * table.queues
        };
        let BoundsFileState::Intact { len, rows } =
            std::mem::replace(file, BoundsFileState::Unknown)
        else {
            return false;
        };
        let write = || {
            let file = disk.open(&self.dir.join(QUEUE_BOUNDS_FILE))?;
            file.write_at(&bytes, len).and_then(|()| file.sync())
        };
        let is_written = rows + new_rows <= rows_max && write().is_ok();
        if is_written {
            *file =
                BoundsFileState::Intact { len: len + bytes.len() as u64, rows: rows + new_rows };
        }
        is_written
    }

    /// Writes the whole table, without the queues that end before `log_min`.
    fn write(&self, disk: &dyn Disk, file: &mut BoundsFileState, log_min: u64) -> DiskResult<()> {
        let (bytes, rows) = {
            let mut table = lock(&self.table);
            (table.encode_from(log_min), table.queues)
        };
        // This overwrites the file, because a full disk has no room for a second one.
        disk.write_whole(&self.dir.join(QUEUE_BOUNDS_FILE), &bytes)?;
        disk.sync_dir(&self.dir)?;
        *file = BoundsFileState::Intact { len: bytes.len() as u64, rows };
        Ok(())
    }

    fn remove(&self, disk: &dyn Disk, file: &mut BoundsFileState) -> DiskResult<()> {
        if *file != BoundsFileState::Missing {
            *file = BoundsFileState::Unknown;
            disk.remove(&self.dir.join(QUEUE_BOUNDS_FILE))?;
            disk.sync_deletions(&self.dir)?;
            *file = BoundsFileState::Missing;
        }
        Ok(())
    }
}

impl ConsumeQueues {
    /// True if the file was missing or damaged at the start, and has not been written since.
    pub(crate) fn lacks_bounds(&self) -> bool {
        !matches!(*lock(&self.bounds.file), BoundsFileState::Intact { .. })
    }

    /// The saved bounds of a queue that nothing has used since the start, not even recovery.
    pub(crate) fn unused_bounds(&self, topic: &str, id: QueueId) -> Option<QueueBounds> {
        if self.is_known(topic, id) {
            return None;
        }
        lock(&self.bounds.table).get(topic, id.0).filter(|saved| saved.end <= self.log.appended())
    }

    /// Whether the queue is not loaded, and is known to have files or entries.
    pub(crate) fn is_cold(&self, topic: &str, id: QueueId) -> bool {
        self.get_loaded(topic, id).is_none()
            && (self.is_known(topic, id) || lock(&self.bounds.table).get(topic, id.0).is_some())
    }

    /// See [`Store::queue_ids`](crate::Store::queue_ids).
    pub(crate) fn ids(&self, topic: &str) -> Vec<QueueId> {
        let mut ids = Vec::new();
        if let Some(queues) = by_name::find(&read_lock(self.shard(topic)), topic) {
            ids.extend(queues.iter().map(|queue| queue.id));
        }
        if let Some(saved) = lock(&self.bounds.table).topics.get(topic) {
            ids.extend(saved.iter().map(|bounds| QueueId(bounds.id)));
        }
        ids.sort_unstable_by_key(|id| id.0);
        ids.dedup();
        ids
    }

    /// Saves the bounds of the `changed` queues.
    pub(super) fn save_bounds(&self, changed: Vec<Arc<ConsumeQueue>>) -> DiskResult<()> {
        let known = &self.bounds;
        let bounds = |queue: &ConsumeQueue| {
            let state = queue.state();
            let (id, start, end) = (queue.id.0, queue.physical_start(), state.physical_end);
            QueueBounds { id, min: queue.min(), max: queue.max(), start, end }
        };
        let queues = changed.iter().filter(|queue| self.can_heal(queue) && !queue.is_batch());
        let new: Vec<_> = queues.map(|queue| (bounds(queue), queue)).collect();
        let mut file = lock(&known.file);
        let mut part = BTreeMap::<_, Vec<_>>::new();
        for (bounds, queue) in new.into_iter().filter(|(_, queue)| !queue.is_deleted()) {
            if known.of(queue).map_or(bounds.end > 0, |old| old != bounds) {
                part.entry(queue.topic.clone()).or_default().push(bounds);
            }
        }
        // A store with queues has this file, even without a row, so that a start notices its loss.
        let is_saved = match *file {
            BoundsFileState::Missing => changed.is_empty(),
            BoundsFileState::Unknown => false,
            BoundsFileState::Intact { .. } => part.is_empty(),
        };
        if is_saved || known.append(&*self.disk, &mut file, part.into_iter().collect()) {
            return Ok(());
        }
        known.write(&*self.disk, &mut file, self.log.min())
    }

    /// Must be called before the entries of a topic are deleted, so that they are not rebuilt.
    pub(super) fn forget_bounds(&self, topic: &str) -> DiskResult<()> {
        let (known, disk) = (&self.bounds, &*self.disk);
        let mut file = lock(&known.file);
        if lock(&known.table).topics.contains_key(topic) {
            if known.append(disk, &mut file, vec![(topic.into(), Vec::new())]) {
                return Ok(());
            }
            // Delete it first, because that also works on a full disk.
            known.remove(disk, &mut file)?;
            if known.write(disk, &mut file, self.log.min()).is_err() {
                *file = BoundsFileState::Unknown;
            }
        } else if *file == BoundsFileState::Unknown {
            known.remove(disk, &mut file)?;
        }
        Ok(())
    }

    /// Like [`forget_bounds`](Self::forget_bounds), for all topics.
    pub(super) fn forget_all_bounds(&self) -> DiskResult<()> {
        let mut file = lock(&self.bounds.file);
        *lock(&self.bounds.table) = BoundsByTopic::default();
        self.bounds.remove(&*self.disk, &mut file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_read_only_if_it_is_whole() {
        let bounds = QueueBounds { id: 1, min: 2, max: 3, start: 4, end: 5 };
        let part: BoundsFileSection =
            vec![("T".into(), vec![bounds]), ("deleted".into(), Vec::new())];
        let bytes = encode(part.iter().map(|(topic, queues)| (topic, queues)));
        assert_eq!(decode(&bytes), Some((part, &[][..])));
        assert!((0..bytes.len()).all(|len| decode(&bytes[..len]).is_none()));
        assert_eq!(decode(&vec![0; bytes.len()]), None);
    }
}
