//! Tells whether a RocksDB of RocketMQ has changed: by the number of its last write, or by a few
//! rows of its tables. A flush or a compaction changes neither of them.
//!
//! This is not a reader of RocksDB. It knows only uncompressed files, and another format is an error.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Buf;

use crate::disk::{DirectoryEntry, Disk, DiskError, DiskResult};

pub(crate) const TOPICS_DB_PATH: &str = "config/topics";
pub(crate) const GROUPS_DB_PATH: &str = "config/subscriptionGroups";
pub(crate) const OFFSETS_DB_PATH: &str = "config/consumerOffsets";
pub(crate) const METADATA_DB_PATH: &str = "config/metadata";
pub(crate) const CONFIG_V2_DB_PATH: &str = "config/rdb";
pub(crate) const POP_DB_PATH: &str = "kvStore";
/// Timers, transactions and the index share this RocksDB. RocketMQ 5.5.0 makes it at every start.
pub(crate) const SHARED_DB_PATH: &str = "rocksdbstore";
pub(crate) const ACL_DB_PATHS: [&str; 2] = ["config/users", "config/acls"];
pub(crate) const CONSUME_QUEUE_DB_PATHS: [&str; 3] =
    ["consumequeue", "consumequeue_r", "consumequeue_rocksdb"];

const CONSUME_QUEUE_DB_LABEL: &str = "consume queues (storeType, rocksdbCQDoubleWriteEnable)";

/// The folder of each RocksDB, and its content.
pub(crate) const DB_FOLDERS: [(&str, &str); 12] = [
    (TOPICS_DB_PATH, "topics (storeType)"),
    (GROUPS_DB_PATH, "subscription groups (storeType)"),
    (OFFSETS_DB_PATH, "consumer offsets (storeType)"),
    (METADATA_DB_PATH, "topics, groups and offsets (useSingleRocksDBForAllConfigs)"),
    (CONFIG_V2_DB_PATH, "topics, groups and offsets (configManagerVersion)"),
    (CONSUME_QUEUE_DB_PATHS[0], CONSUME_QUEUE_DB_LABEL),
    (CONSUME_QUEUE_DB_PATHS[1], CONSUME_QUEUE_DB_LABEL),
    (CONSUME_QUEUE_DB_PATHS[2], CONSUME_QUEUE_DB_LABEL),
    (POP_DB_PATH, "popped messages (popConsumerKVServiceEnable)"),
    (
        SHARED_DB_PATH,
        "timers, transactions or the index (timerRocksDBEnable, transRocksDBEnable, \
         indexRocksDBEnable)",
    ),
    (ACL_DB_PATHS[0], "users"),
    (ACL_DB_PATHS[1], "access rules"),
];

/// The column family that has the id 0.
pub(crate) const DEFAULT_COLUMN_FAMILY: &str = "default";

/// RocksDB writes one empty batch into a new write-ahead log: a header of at most 11 bytes, and 12
/// bytes.
const EMPTY_WAL_LEN_MAX: u64 = 23;
/// Write-ahead logs and manifests consist of blocks of this length.
const LOG_BLOCK_LEN: usize = 32 << 10;
const LOG_HEADER_LEN: usize = 7;
/// The kind of a write that sets a value.
const WRITE_TYPE_PUT: u8 = 1;
/// A bit in the last number of a block. The RocksDB of pops has such blocks.
const HAS_HASH_INDEX: u32 = 1 << 31;
const FOOTER_LEN: usize = 53;
const TABLE_MAGIC: u64 = 0x88e2_41b7_85f4_cff7;

pub(crate) struct RocksDb<'a> {
    disk: &'a dyn Disk,
    pub path: PathBuf,
    /// The name of the manifest. Each start of RocketMQ begins a new one.
    pub manifest: String,
}

/// The facts of a manifest.
#[derive(Default)]
struct Manifest {
    last_sequence: u64,
    families: Vec<(u64, Vec<u8>)>,
}

impl<'a> RocksDb<'a> {
    /// Returns `None` if the folder is not a RocksDB.
    pub(crate) fn find(disk: &'a dyn Disk, root: &Path, folder: &str) -> DiskResult<Option<Self>> {
        let path = root.join(folder);
        if !disk.exists(&path.join("CURRENT")) {
            return Ok(None);
        }
        let current = match disk.read_text(&path.join("CURRENT")) {
            // A topic may have this name.
            Err(error) if error.cause.kind() == std::io::ErrorKind::IsADirectory => None,
            current => current?,
        };
        Ok(current.map(|name| Self { disk, path, manifest: name.trim().to_owned() }))
    }

    /// A random text that RocksDB chooses when it creates the folder.
    pub(crate) fn identity(&self) -> DiskResult<String> {
        Ok(self.disk.read_text(&self.path.join("IDENTITY"))?.unwrap_or_default())
    }

    /// After a kill, the rows may be in the write-ahead log only.
    pub(crate) fn has_rows(&self) -> DiskResult<bool> {
        let has_rows = |file: &DirectoryEntry| {
            file.name.ends_with(".sst")
                || (file.name.ends_with(".log") && file.len > EMPTY_WAL_LEN_MAX)
        };
        Ok(self.disk.list(&self.path)?.iter().any(has_rows))
    }

    /// The number of the last write. Each added, changed or deleted row raises it.
    pub(crate) fn last_sequence(&self) -> DiskResult<u64> {
        let mut last = 0;
        // The logs come first, because a flush moves writes from a log to the manifest.
        self.each_file(".log", &mut |bytes| {
            for batch in log_records(bytes)? {
                let (first, count, _) = batch_head(&batch)?;
                if count > 0 {
                    last = last.max(first.checked_add(count - 1)?);
                }
            }
            Some(())
        })?;
        Ok(last.max(self.read_manifest()?.last_sequence))
    }

    /// The values of the `wanted` keys. These must not be in a deleted range.
    pub(crate) fn rows(
        &self,
        family: &str,
        wanted: impl Fn(&[u8]) -> bool,
    ) -> DiskResult<BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut families = self.read_manifest()?.families.into_iter();
        let named = families.find(|(_, name)| name == family.as_bytes()).map(|(id, _)| id);
        let id = named.or((family == DEFAULT_COLUMN_FAMILY).then_some(0));
        let mut newest = BTreeMap::<Vec<u8>, (u64, Option<Vec<u8>>)>::new();
        let mut found = |key: &[u8], sequence: u64, value: Option<&[u8]>| {
            if wanted(key) && newest.get(key).is_none_or(|(known, _)| *known <= sequence) {
                newest.insert(key.to_vec(), (sequence, value.map(<[u8]>::to_vec)));
            }
        };
        self.each_file(".log", &mut |bytes| {
            log_records(bytes)?.iter().try_for_each(|batch| each_write(batch, id, &mut found))
        })?;
        self.each_file(".sst", &mut |bytes| each_in_table(bytes, family, &mut found))?;
        Ok(newest.into_iter().filter_map(|(key, (_, value))| Some((key, value?))).collect())
    }

    pub(crate) fn unknown_format(&self) -> DiskError {
        unknown_format(&self.path)
    }

    fn read_manifest(&self) -> DiskResult<Manifest> {
        let path = self.path.join(&self.manifest);
        let bytes = self.disk.read_whole(&path)?;
        bytes.and_then(|bytes| manifest(&bytes)).ok_or_else(|| unknown_format(&path))
    }

    fn each_file(&self, suffix: &str, read: &mut dyn FnMut(&[u8]) -> Option<()>) -> DiskResult<()> {
        for file in self.disk.list(&self.path)?.iter().filter(|it| it.name.ends_with(suffix)) {
            let path = self.path.join(&file.name);
            // A running RocksDB deletes files.
            if let Some(bytes) = self.disk.read_whole(&path)? {
                read(&bytes).ok_or_else(|| unknown_format(&path))?;
            }
        }
        Ok(())
    }
}

fn unknown_format(path: &Path) -> DiskError {
    let cause = "the file is damaged, or its format is unknown. So Skua cannot tell whether \
                 RocketMQ has changed this RocksDB. See docs/help/rocksdb.md";
    DiskError::new("read", path, std::io::Error::other(cause))
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = bytes.try_get_u8().ok()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take<'a>(bytes: &mut &'a [u8], len: u64) -> Option<&'a [u8]> {
    bytes.split_off(..usize::try_from(len).ok()?)
}

/// Takes a length, and that many bytes.
fn counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = varint(bytes)?;
    take(bytes, len)
}

/// The whole records of a write-ahead log or a manifest. A record may have parts in several blocks.
///
/// ```text
/// part: | 4 CRC | 2 n | 1 whole, first, middle or last | n bytes |
/// ```
fn log_records(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut records, mut record) = (Vec::new(), Vec::new());
    for mut block in bytes.chunks(LOG_BLOCK_LEN) {
        while let Some(&[.., low, high, kind]) = block.split_off(..LOG_HEADER_LEN) {
            // A kill may cut the last part.
            let Some(part) = take(&mut block, u16::from_le_bytes([low, high]).into()) else {
                break;
            };
            match kind {
                0 => break,
                1 => records.push(part.to_vec()),
                2 => record = part.to_vec(),
                3 => record.extend(part),
                4 => records.push([&std::mem::take(&mut record)[..], part].concat()),
                _ => return None,
            }
        }
    }
    Some(records)
}

/// Each record of a manifest is a list of tagged fields. The wanted ones come before its files.
fn manifest(bytes: &[u8]) -> Option<Manifest> {
    const TAG_COMPARATOR: u64 = 1;
    const TAG_LAST_SEQUENCE: u64 = 4;
    const TAG_COLUMN_FAMILY: u64 = 200;
    const TAG_COLUMN_FAMILY_ADD: u64 = 201;
    const OTHER_NUMERIC_TAGS: [u64; 5] = [2, 3, 9, 10, 203];
    /// Fields with this bit have a length.
    const TAG_SKIPPABLE_BIT: u64 = 1 << 13;
    let (mut manifest, mut has_sequence) = (Manifest::default(), false);
    for record in log_records(bytes)? {
        let (fields, mut family) = (&mut &record[..], 0);
        while let Some(tag) = varint(fields) {
            match tag {
                TAG_LAST_SEQUENCE => {
                    manifest.last_sequence = manifest.last_sequence.max(varint(fields)?);
                    has_sequence = true;
                }
                TAG_COLUMN_FAMILY => family = varint(fields)?,
                TAG_COLUMN_FAMILY_ADD => {
                    manifest.families.push((family, counted(fields)?.to_vec()))
                }
                _ if OTHER_NUMERIC_TAGS.contains(&tag) => _ = varint(fields)?,
                _ if tag == TAG_COMPARATOR || tag & TAG_SKIPPABLE_BIT != 0 => _ = counted(fields)?,
                _ => break,
            }
        }
    }
    has_sequence.then_some(manifest)
}

/// The number of a batch's first write, the count of its writes, and their bytes.
fn batch_head(mut batch: &[u8]) -> Option<(u64, u64, &[u8])> {
    Some((batch.try_get_u64_le().ok()?, batch.try_get_u32_le().ok()?.into(), batch))
}

/// Gets a key, the number of its write, and its value unless it was deleted.
type EntryVisitor<'a> = dyn FnMut(&[u8], u64, Option<&[u8]>) + 'a;

/// Calls `found` for each write of a batch into this column family.
fn each_write(batch: &[u8], family: Option<u64>, found: &mut EntryVisitor<'_>) -> Option<()> {
    const WRITE_TYPE_COLUMN_FAMILY_PUT: u8 = 5;
    let (sequence, _, mut rest) = batch_head(batch)?;
    while let Ok(kind) = rest.try_get_u8() {
        // The other kinds delete a key or a range, or merge values.
        let (has_family, has_value) = match kind {
            0 | 7 => (false, false),
            WRITE_TYPE_PUT | 2 | 15 => (false, true),
            4 | 8 => (true, false),
            WRITE_TYPE_COLUMN_FAMILY_PUT | 6 | 14 => (true, true),
            _ => return None,
        };
        let written_family = if has_family { varint(&mut rest)? } else { 0 };
        let key = counted(&mut rest)?;
        let value = if has_value { Some(counted(&mut rest)?) } else { None };
        if Some(written_family) == family
            && (!has_value || matches!(kind, WRITE_TYPE_PUT | WRITE_TYPE_COLUMN_FAMILY_PUT))
        {
            found(key, sequence, value);
        }
    }
    Some(())
}

/// Calls `found` for each row of an uncompressed table file of format 4 or 5.
fn each_in_table(file: &[u8], family: &str, found: &mut EntryVisitor<'_>) -> Option<()> {
    let footer = file.last_chunk::<FOOTER_LEN>();
    let Some(footer) = footer.filter(|footer| footer.ends_with(&TABLE_MAGIC.to_le_bytes())) else {
        // RocksDB has not finished this file, so its rows are still in other files.
        return Some(());
    };
    let (mut handles, mut format) = footer[1..].split_at(40);
    matches!(format.get_u32_le(), 4 | 5).then_some(())?;
    let (names, mut index) = (block(file, &mut handles)?, block(file, &mut handles)?);
    let properties = block(file, &mut value_of(names, b"rocksdb.properties")?)?;
    if value_of(properties, b"rocksdb.column.family.name")? != family.as_bytes() {
        return Some(());
    }
    while !index.is_empty() {
        // An entry of the index has a whole key, and the position of a block.
        (varint(&mut index)? == 0).then_some(())?;
        counted(&mut index)?;
        each_row(block(file, &mut index)?, &mut |row, value| {
            // A row's key ends with its kind and its sequence number.
            if let Some((key, end)) = row.split_last_chunk::<8>() {
                found(
                    key,
                    u64::from_le_bytes(*end) >> 8,
                    (end[0] == WRITE_TYPE_PUT).then_some(value),
                );
            }
        })?;
    }
    Some(())
}

/// Takes the position of a block from `handle`, and returns the block's entries.
fn block<'a>(file: &'a [u8], handle: &mut &[u8]) -> Option<&'a [u8]> {
    let (start, len) = (varint(handle)?, varint(handle)?);
    let mut rest = file.get(usize::try_from(start).ok()?..)?;
    let (mut entries, restarts) = take(&mut rest, len)?.split_last_chunk()?;
    let (restarts, is_compressed) = (u32::from_le_bytes(*restarts), *rest.first()? != 0);
    if restarts & HAS_HASH_INDEX != 0 {
        // The index has one byte for each bucket, and then their count.
        let (before, buckets) = entries.split_last_chunk()?;
        entries = before.get(..before.len().checked_sub(u16::from_le_bytes(*buckets).into())?)?;
    }
    let restarts_len = ((restarts & !HAS_HASH_INDEX) as usize).checked_mul(4)?;
    entries.get(..entries.len().checked_sub(restarts_len)?).filter(|_| !is_compressed)
}

/// A key has only the bytes that differ from the key before it.
fn each_row<'a>(mut entries: &'a [u8], show: &mut dyn FnMut(&[u8], &'a [u8])) -> Option<()> {
    let (rest, mut key) = (&mut entries, Vec::new());
    while !rest.is_empty() {
        let (shared, own, value_len) = (varint(rest)?, varint(rest)?, varint(rest)?);
        key.truncate(usize::try_from(shared).ok()?);
        key.extend(take(rest, own)?);
        show(&key, take(rest, value_len)?);
    }
    Some(())
}

fn value_of<'a>(entries: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    let mut found = None;
    each_row(entries, &mut |row, value| found = found.or((row == key).then_some(value)))?;
    found
}
