//! The rules of the configuration for deleting old files.

use skua_config::StoreConfig;
use skua_store::RetentionPolicy;

/// The rules of the configuration. The limits of the percentages are Java's
/// (`CleanCommitLogService`, `MessageStoreConfig.getDiskMaxUsedSpaceRatio`).
pub(crate) fn retention_rules(store: &StoreConfig) -> RetentionPolicy {
    // The ranges in the table of keys exclude negative values.
    let ms = |value: i32| u64::try_from(value).unwrap_or(0);
    let percent = |value: i32, least: i32, most: i32| value.clamp(least, most) as u8;
    RetentionPolicy {
        delete_hours: store.delete_when.split(';').filter_map(|h| h.trim().parse().ok()).collect(),
        reserved_ms: i64::from(store.file_reserved_time) * 3_600_000,
        max_used_percent: percent(store.disk_max_used_space_ratio, 10, 95),
        forcible_percent: percent(store.disk_space_clean_forcibly_ratio, 30, 85),
        refuse_percent: percent(store.disk_space_warning_level_ratio, 35, 90),
        forcible: store.clean_file_forcibly_enable,
        round_ms: ms(store.clean_resource_interval),
        round_files: u32::try_from(store.delete_file_batch_max).unwrap_or(1),
        log_pause_ms: ms(store.delete_commit_log_files_interval),
        queue_pause_ms: ms(store.delete_consume_queue_files_interval),
        protect_unconsumed: store.protect_unconsumed_data,
        protect_waiting: store.protect_waiting_messages,
    }
}

#[cfg(test)]
mod tests;
