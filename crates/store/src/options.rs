//! The store's options, and their checks.

use std::path::PathBuf;
use std::sync::Arc;

use skua_protocol::Millis;
use skua_protocol::memory::MemoryBudget;

use crate::disk::{WINDOW_ALIGNMENT, WriteMethod};
use crate::error::OpenError;
use crate::multi_dispatch::MultiDispatch;
use crate::record_check::CrcChecks;
use crate::repair_source::RepairSource;
use crate::retention::RetentionPolicy;

/// Number of slots of half a turn: the seconds of a week (Java: `TIMER_WHEEL_TTL_DAY`).
const WEEK_SLOTS: u32 = 7 * 24 * 3600;

/// Length of all files of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSize {
    /// The store does not open if a file has another length.
    Exactly(u64),
    /// The length of the existing files, or `otherwise` if there are none.
    AsFound { otherwise: u64 },
}

impl FileSize {
    pub(crate) fn resolve(self, found: Option<u64>) -> u64 {
        match self {
            Self::Exactly(size) => size,
            Self::AsFound { otherwise } => found.filter(|size| *size > 0).unwrap_or(otherwise),
        }
    }
}

/// The timer's options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerOptions {
    /// Milliseconds of a slot (`timerPrecisionMs`).
    pub precision_ms: i64,
    /// Slots of half a turn of the wheel.
    pub slots: u32,
    /// Maximum number of slots ahead into which a message is put (`timerRollWindowSlot`).
    pub roll_window: u32,
    /// Bytes of a timer log file (`mappedFileSizeTimerLog`).
    pub log_file_size: FileSize,
    /// Milliseconds between two flushes (`timerFlushIntervalMs`).
    pub flush_interval_ms: i64,
    /// Deliver due messages. False on a slave, because its master does this.
    pub delivers: bool,
}

impl Default for TimerOptions {
    fn default() -> Self {
        Self {
            precision_ms: 1000,
            slots: WEEK_SLOTS,
            roll_window: 2 * 24 * 3600,
            log_file_size: FileSize::AsFound { otherwise: 100 << 20 },
            flush_interval_ms: 1000,
            delivers: true,
        }
    }
}

/// When written bytes are flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushOptions {
    /// Milliseconds between two checks of the commit log (`flushIntervalCommitLog`).
    pub log_interval_ms: u64,
    /// Dirty pages of 4 KiB that cause a flush (`flushCommitLogLeastPages`).
    pub log_least_pages: u64,
    /// Milliseconds after which a single dirty byte causes a flush
    /// (`flushCommitLogThoroughInterval`).
    pub log_thorough_ms: u64,
    /// Check after each append as well (`flushCommitLogTimed`, `wakeFlushWhenPutMessage`).
    pub log_on_append: bool,
    /// Milliseconds between two checks of the consume queues (`flushIntervalConsumeQueue`).
    pub queue_interval_ms: u64,
    /// Dirty pages of a queue that cause a flush of that queue (`flushConsumeQueueLeastPages`).
    pub queue_least_pages: u64,
    /// Milliseconds after which all queues are flushed and the checkpoint written
    /// (`flushConsumeQueueThoroughInterval`).
    pub queue_thorough_ms: u64,
    /// Bytes of log after which all queues are flushed and the checkpoint is written as well. This
    /// limits how much a start after a crash reads. It grows with thousands of busy queues.
    pub checkpoint_bytes: u64,
    /// The number of new queue entries that cause a checkpoint. This limits their memory.
    pub checkpoint_entries: usize,
    /// The limit of bytes while only a few queues have something to flush.
    pub checkpoint_few_bytes: u64,
    /// Up to this number, queues count as few. Only few queues are written between checkpoints, or
    /// loaded by recovery.
    pub few_queues: usize,
}

impl Default for FlushOptions {
    fn default() -> Self {
        Self {
            log_interval_ms: 500,
            log_least_pages: 4,
            log_thorough_ms: 10_000,
            log_on_append: false,
            queue_interval_ms: 1000,
            queue_least_pages: 2,
            queue_thorough_ms: 60_000,
            checkpoint_bytes: 512 << 20,
            checkpoint_entries: MemoryBudget::UNLIMITED.queue_entries(),
            checkpoint_few_bytes: 64 << 20,
            few_queues: 256,
        }
    }
}

/// Limits of one read. The defaults are those of RocketMQ's `MessageStoreConfig`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferLimits {
    pub count_in_memory: u32,
    pub bytes_in_memory: u64,
    pub count_on_disk: u32,
    pub bytes_on_disk: u64,
    /// Percent of physical memory: this many bytes before the end of the log are assumed to be in
    /// the page cache.
    pub memory_percent: u32,
    /// Bytes of physical memory.
    pub physical_memory: u64,
    /// Bytes of consume queue that one read may check (`maxFilterMessageSize`).
    pub scan_bytes: u64,
}

impl Default for TransferLimits {
    fn default() -> Self {
        Self {
            count_in_memory: 32,
            bytes_in_memory: 256 * 1024,
            count_on_disk: 8,
            bytes_on_disk: 64 * 1024,
            memory_percent: 40,
            physical_memory: 8 << 30,
            scan_bytes: 16_000,
        }
    }
}

/// Size of the index files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexOptions {
    /// Slots of the hash table (`maxHashSlotNum`).
    pub hash_slots: u32,
    /// Entries; the first is never used (`maxIndexNum`).
    pub entries: u32,
}

impl Default for IndexOptions {
    fn default() -> Self {
        Self { hash_slots: 5_000_000, entries: 20_000_000 }
    }
}

impl IndexOptions {
    pub(crate) fn check(self) -> Result<(), OpenError> {
        let (slots, entries) = (u64::from(self.hash_slots), u64::from(self.entries));
        if slots == 0 {
            return Err(OpenError::Option { key: "maxHashSlotNum", value: 0, must: "more than 0" });
        }
        if !(2..=i32::MAX as u64).contains(&entries) {
            let must = "between 2 and 2147483647";
            return Err(OpenError::Option { key: "maxIndexNum", value: entries, must });
        }
        Ok(())
    }
}

/// The reaction of a start to damage inside the commit log. A torn end is cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CorruptionPolicy {
    /// The store does not open, and no file is changed.
    #[default]
    Stop,
    /// The log is cut at the damage; everything after it is deleted.
    Cut,
    /// The damaged bytes are replaced by a record that is in no queue, and everything after them is
    /// kept. Only the messages in the damaged bytes are lost. The log is cut only if no whole record
    /// follows, even if the bytes look like a torn end.
    Bridge,
}

/// All options of the store.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Root of the store (`storePathRootDir`).
    pub root: PathBuf,
    /// Commit log files (`storePathCommitLog`).
    pub commit_log: PathBuf,
    /// More folders if that key lists several. New files are spread over all.
    pub commit_log_more: Vec<PathBuf>,
    /// Folders whose files are used but in which no new file is created
    /// (`readOnlyCommitLogStorePaths`). They need not be among the others.
    pub commit_log_read_only: Vec<PathBuf>,
    /// Folders in which DLedger had its data (`storePathDLedgerCommitLog`). Only the check before a
    /// start reads them.
    pub dledger_data: Vec<PathBuf>,
    /// Bytes of a commit log file (`mappedFileSizeCommitLog`).
    pub commit_log_file_size: FileSize,
    /// Bytes of a consume queue file (`mappedFileSizeConsumeQueue`), rounded to whole entries.
    pub consume_queue_file_size: FileSize,
    /// Store tags code, store time and filter bit map beside each queue entry
    /// (`enableConsumeQueueExt`).
    pub consume_queue_ext: bool,
    /// Bytes of a file with this extra data (`mappedFileSizeConsumeQueueExt`).
    pub extension_file_size: FileSize,
    /// Milliseconds between two rounds of compaction (`compactionScheduleInternal`).
    pub compaction_interval_ms: i64,
    /// Topics with batch queues, in addition to those that already have such files.
    pub batch_topics: Vec<String>,
    /// By topic, the end of the log at its last deletion. Recovery gives earlier records of the topic
    /// no queue entries.
    pub deleted_topics: std::collections::BTreeMap<String, u64>,
    /// Bytes of a batch queue file (`mapperFileSizeBatchConsumeQueue`), rounded to whole entries.
    pub batch_queue_file_size: FileSize,
    /// Size of the index files; `None` for a store without an index (`messageIndexEnable`).
    pub index: Option<IndexOptions>,
    /// The log is a copy of another broker's log. The store accepts only copies of its records,
    /// until [`StoreControl::become_primary`](crate::StoreControl::become_primary).
    pub is_copy: bool,
    /// Options of the timer; `None` for a tool that only writes the log. Its expiry would ignore timer messages.
    pub timer: Option<TimerOptions>,
    pub flush: FlushOptions,
    /// Readers see messages as soon as they are written, although a power cut may remove them
    /// (`readUnCommitted`, and always with `ASYNC_FLUSH`).
    pub shows_unflushed: bool,
    pub retention: RetentionPolicy,
    /// Returns the hour of the day, 0 to 23, in the operator's time zone.
    pub local_hour: fn(Millis) -> u8,
    pub transfer: TransferLimits,
    /// Delay of each level from 1 on, in milliseconds (`messageDelayLevel`).
    pub delay_levels: Vec<i64>,
    /// Check the body's checksum of every record that recovery reads (`checkCRCOnRecover`).
    pub check_crc_on_recover: bool,
    /// Each record gets a checksum of the whole record as its last property
    /// (`enabledAppendPropCRC`).
    pub append_prop_crc: bool,
    /// Recovery accepts only records with such a checksum (`forceVerifyPropCRC`).
    pub force_verify_prop_crc: bool,
    pub multi_dispatch: MultiDispatch,
    pub on_damage: CorruptionPolicy,
    /// Fetches intact records from other brokers if the log is damaged. Tried before `on_damage`
    /// applies.
    pub other_copies: Option<Arc<dyn RepairSource>>,
    /// Open the directory although an import into it is not finished. Otherwise this is refused.
    pub continues_import: bool,
    /// For a member of a group that elects its master: the members have agreed on the log at least
    /// up to this offset. Readers see nothing after the confirmed offset. A value after the end of
    /// the log means that end. `None` outside of a group.
    pub confirmed: Option<u64>,
    /// True in controller mode. The store then has a confirmed offset, but is in no group.
    pub is_controlled: bool,
    /// `storePathBrokerIdentity`. This file stays when the store is set aside.
    pub broker_identity: Option<PathBuf>,
    /// If the log is damaged at or after this offset, it is cut there instead of reporting damage.
    pub void_from: Option<u64>,
    /// The last run has lost no write, for example because only its process has crashed. Zeros between
    /// whole records are then damage, and not sectors that a power cut has lost.
    pub has_all_writes: bool,
    /// The start cuts the log here, at the start of a record, with all later entries in queues,
    /// index and timer. For a slave whose last records its master does not have.
    pub ends_at: Option<u64>,
    /// Read the whole log, whatever the checkpoint says, and compare every queue entry with it. Any
    /// invalid bytes before a whole record then count as damage.
    pub read_whole_log: bool,
    /// Bytes of a mapped window at the end of the log.
    pub window_bytes: u64,
    /// How records are written to the log's files.
    pub write_by: WriteMethod,
    /// Number of windows that stay mapped before the active one, for consumers that keep up.
    pub hot_windows: usize,
    /// Bytes of the cache for the log before these windows. 256 queues that are read in parallel, 32
    /// messages of 1 KiB at a time, use about 10 MiB of log.
    pub block_cache_bytes: usize,
    /// Maximum number of open files, without those of the mapped windows.
    pub open_files: usize,
    /// Newest entries of each queue that stay in memory until the next checkpoint.
    pub queue_tail_entries: usize,
    /// A checkpoint with at least this many queues to flush syncs the whole file system instead of
    /// each file.
    pub sync_at_once_from: usize,
}

impl StoreOptions {
    /// Returns RocketMQ's defaults for a store in `root`, but without index and timer.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        let root = root.into();
        Self {
            commit_log: root.join("commitlog"),
            commit_log_more: Vec::new(),
            commit_log_read_only: Vec::new(),
            dledger_data: Vec::new(),
            root,
            commit_log_file_size: FileSize::AsFound { otherwise: 1 << 30 },
            consume_queue_file_size: FileSize::AsFound { otherwise: 300_000 * 20 },
            consume_queue_ext: false,
            extension_file_size: FileSize::AsFound { otherwise: 48 << 20 },
            compaction_interval_ms: 900_000,
            batch_topics: Vec::new(),
            deleted_topics: Default::default(),
            batch_queue_file_size: FileSize::AsFound { otherwise: 300_000 * 46 },
            index: None,
            is_copy: false,
            timer: None,
            flush: FlushOptions::default(),
            shows_unflushed: true,
            retention: RetentionPolicy::default(),
            local_hour: utc_hour,
            transfer: TransferLimits::default(),
            delay_levels: default_delay_levels(),
            check_crc_on_recover: true,
            append_prop_crc: false,
            force_verify_prop_crc: false,
            multi_dispatch: MultiDispatch::default(),
            on_damage: CorruptionPolicy::Stop,
            other_copies: None,
            continues_import: false,
            confirmed: None,
            is_controlled: false,
            broker_identity: None,
            void_from: None,
            has_all_writes: false,
            ends_at: None,
            read_whole_log: false,
            window_bytes: 8 << 20,
            write_by: WriteMethod::Mapping,
            hot_windows: 2,
            block_cache_bytes: MemoryBudget::UNLIMITED.block_cache(),
            open_files: 1024,
            queue_tail_entries: 2048,
            sync_at_once_from: 256,
        }
    }

    pub(crate) fn checks(&self) -> CrcChecks {
        CrcChecks {
            crc: self.check_crc_on_recover,
            seal: self.append_prop_crc || self.force_verify_prop_crc,
            seal_is_there: self.force_verify_prop_crc,
        }
    }

    pub(crate) fn check(&self) -> Result<(), OpenError> {
        if self.window_bytes == 0 || !self.window_bytes.is_multiple_of(WINDOW_ALIGNMENT) {
            return Err(OpenError::Option {
                key: "window_bytes",
                value: self.window_bytes,
                must: "a multiple of 65536",
            });
        }
        Ok(())
    }
}

/// Returns the delivery time of a message with delay level `level` that was stored at `stored`.
/// Higher levels count as the last one; `None` for 0 and less (Java:
/// `CommitLog.checkMessageAndReturnSize`).
pub(crate) fn deliver_time(levels: &[i64], level: i64, stored: Millis) -> Option<Millis> {
    let level = usize::try_from(level).ok()?.min(levels.len());
    let delay = levels.get(level.checked_sub(1)?)?;
    Some(stored.plus(*delay))
}

fn utc_hour(now: Millis) -> u8 {
    now.0.div_euclid(3_600_000).rem_euclid(24) as u8
}

fn default_delay_levels() -> Vec<i64> {
    const SECOND_MS: i64 = 1000;
    const MINUTE_MS: i64 = 60 * SECOND_MS;
    let mut levels = vec![SECOND_MS, 5 * SECOND_MS, 10 * SECOND_MS, 30 * SECOND_MS];
    levels.extend((1..=10).map(|minutes| minutes * MINUTE_MS));
    levels.extend([20 * MINUTE_MS, 30 * MINUTE_MS, 60 * MINUTE_MS, 120 * MINUTE_MS]);
    levels
}
