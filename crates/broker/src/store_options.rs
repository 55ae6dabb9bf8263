//! Turns configuration keys into the store's options.

use std::path::PathBuf;

use skua_config::{BrokerRole, FlushDiskType, Settings};
use skua_protocol::Millis;
use skua_store::{
    Disk, FileSize, FlushOptions, IndexOptions, MultiDispatch, StoreOptions, TimerOptions,
    TransferLimits, WriteMethod,
};

use crate::delay::{DelayLevelError, parse_levels};
use crate::deleted_topics::{self, DeletionOffsets};
use crate::retention::retention_rules;
use crate::topic_table::batch_topics;

/// Facts about the machine that the store needs.
#[derive(Clone, Copy, Debug)]
pub struct MachineInfo {
    /// In bytes.
    pub physical_memory: u64,
    /// Returns the hour of the day, 0 to 23, in the machine's time zone.
    pub local_hour: fn(Millis) -> u8,
}

/// The folders in a list with commas.
fn folders(list: &str) -> impl Iterator<Item = PathBuf> + '_ {
    list.split(',').map(str::trim).filter(|folder| !folder.is_empty()).map(PathBuf::from)
}

/// The options of a store on `disk`, by the configuration.
pub fn store_options(
    settings: &Settings,
    disk: &dyn Disk,
    machine: MachineInfo,
) -> Result<StoreOptions, DelayLevelError> {
    let store = &settings.store;
    // If the key is not set, existing files keep their size. So the broker opens a store from
    // elsewhere.
    let file_size = |key: &str, bytes: u64| {
        if settings.is_given(key) {
            FileSize::Exactly(bytes)
        } else {
            FileSize::AsFound { otherwise: bytes }
        }
    };
    let index = IndexOptions {
        hash_slots: positive(store.max_hash_slot_num) as u32,
        entries: positive(store.max_index_num) as u32,
    };
    let timer = TimerOptions {
        precision_ms: i64::from(store.timer_precision_ms),
        roll_window: positive(store.timer_roll_window_slot) as u32,
        log_file_size: file_size(
            "mappedFileSizeTimerLog",
            positive(store.mapped_file_size_timer_log),
        ),
        flush_interval_ms: i64::from(store.timer_flush_interval_ms),
        delivers: store.broker_role != BrokerRole::Slave && !store.enable_dleger_commit_log,
        ..TimerOptions::default()
    };
    let defaults = StoreOptions::new(&store.store_path_root_dir);
    let mut folders = folders(&store.store_path_commit_log);
    let commit_log = folders.next().unwrap_or_default();
    let commit_log_more: Vec<_> = folders.collect();
    // Java: the key for read-only folders counts only if there are several folders.
    let commit_log_read_only = match commit_log_more[..] {
        [] => Vec::new(),
        [..] => {
            let read_only = store.read_only_commit_log_store_paths.as_deref();
            self::folders(read_only.unwrap_or_default()).collect()
        }
    };
    Ok(StoreOptions {
        broker_identity: store.store_path_broker_identity.as_ref().map(PathBuf::from),
        commit_log,
        commit_log_more,
        commit_log_read_only,
        dledger_data: self::folders(
            settings.given("storePathDLedgerCommitLog").unwrap_or_default(),
        )
        .collect(),
        commit_log_file_size: file_size(
            "mappedFileSizeCommitLog",
            positive(store.mapped_file_size_commit_log),
        ),
        consume_queue_file_size: file_size(
            "mappedFileSizeConsumeQueue",
            positive(store.mapped_file_size_consume_queue),
        ),
        consume_queue_ext: store.enable_consume_queue_ext,
        extension_file_size: file_size(
            "mappedFileSizeConsumeQueueExt",
            positive(store.mapped_file_size_consume_queue_ext),
        ),
        compaction_interval_ms: i64::from(store.compaction_schedule_internal),
        deleted_topics: found_deletions(disk, &store.store_path_root_dir).unwrap_or_default(),
        batch_topics: found_batch_topics(disk, &store.store_path_root_dir),
        batch_queue_file_size: file_size(
            "mapperFileSizeBatchConsumeQueue",
            positive(store.mapper_file_size_batch_consume_queue),
        ),
        is_copy: store.broker_role == BrokerRole::Slave,
        index: store.message_index_enable.then_some(index),
        // `timerWheelEnable=false` only refuses new timer messages, because those that wait were acknowledged.
        timer: Some(timer),
        flush: FlushOptions {
            log_interval_ms: positive(store.flush_interval_commit_log),
            // Java: messages that do not wait for the disk are also flushed at once.
            log_least_pages: match store.flush_disk_type {
                FlushDiskType::SyncFlush => 0,
                // Without this key, a power cut costs at most the messages of one interval.
                FlushDiskType::AsyncFlush if !settings.is_given("flushCommitLogLeastPages") => 0,
                FlushDiskType::AsyncFlush => positive(store.flush_commit_log_least_pages),
            },
            log_thorough_ms: positive(store.flush_commit_log_thorough_interval),
            log_on_append: match store.flush_disk_type {
                FlushDiskType::SyncFlush => true,
                FlushDiskType::AsyncFlush => {
                    store.wake_flush_when_put_message && !store.flush_commit_log_timed
                }
            },
            queue_interval_ms: positive(store.flush_interval_consume_queue),
            queue_least_pages: positive(store.flush_consume_queue_least_pages),
            queue_thorough_ms: positive(store.flush_consume_queue_thorough_interval),
            ..defaults.flush
        },
        // In a group, consumers see the messages that its members have agreed on.
        shows_unflushed: store.flush_disk_type == FlushDiskType::AsyncFlush
            || store.read_un_committed,
        write_by: match store.flush_disk_type {
            FlushDiskType::SyncFlush => WriteMethod::Call,
            FlushDiskType::AsyncFlush => WriteMethod::Mapping,
        },
        transfer: TransferLimits {
            count_in_memory: positive(store.max_transfer_count_on_message_in_memory) as u32,
            bytes_in_memory: positive(store.max_transfer_bytes_on_message_in_memory),
            count_on_disk: positive(store.max_transfer_count_on_message_in_disk) as u32,
            bytes_on_disk: positive(store.max_transfer_bytes_on_message_in_disk),
            memory_percent: positive(store.access_message_in_memory_max_ratio) as u32,
            physical_memory: machine.physical_memory,
            ..defaults.transfer
        },
        retention: retention_rules(store),
        local_hour: machine.local_hour,
        delay_levels: parse_levels(&store.message_delay_level)?,
        check_crc_on_recover: store.check_crc_on_recover,
        append_prop_crc: store.enabled_append_prop_crc,
        force_verify_prop_crc: store.force_verify_prop_crc,
        multi_dispatch: MultiDispatch {
            lmq: store.enable_lmq,
            dispatch: store.enable_multi_dispatch,
        },
        ..defaults
    })
}

/// The content of a file in `config/`, and then of its backup.
fn file_and_backup(disk: &dyn Disk, root: &str, name: &str) -> impl Iterator<Item = Vec<u8>> {
    let file = PathBuf::from(root).join("config").join(name);
    let backup = file.with_extension("json.bak");
    [file, backup].into_iter().filter_map(|path| disk.read_whole(&path).ok()?)
}

/// Topics with batch queues in the last run. Recovery needs to know them.
fn found_batch_topics(disk: &dyn Disk, root: &str) -> Vec<String> {
    file_and_backup(disk, root, "topics.json").flat_map(|content| batch_topics(&content)).collect()
}

/// Topics that were deleted. Recovery must not bring their messages back.
pub(crate) fn found_deletions(disk: &dyn Disk, root: &str) -> Option<DeletionOffsets> {
    let mut contents = file_and_backup(disk, root, deleted_topics::DELETED_TOPICS_FILE);
    contents.find_map(|content| skua_protocol::json::from_slice(&content).ok())
}

/// Java's counts and sizes are signed. Negative values mean 0.
fn positive(value: i32) -> u64 {
    u64::try_from(value).unwrap_or(0)
}
