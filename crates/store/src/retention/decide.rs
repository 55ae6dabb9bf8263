//! Decides which files may be deleted, from the disk usage and the time of day.

use std::fmt;

use skua_protocol::Millis;

use crate::error::DiskFull;

/// How long files are kept. Percentages are the used part of the disk, and a rule applies when
/// usage is above its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// Hours of the day, local time, at which expired files are deleted (`deleteWhen`).
    pub delete_hours: Vec<u8>,
    /// A file expires this many milliseconds after its last change (`fileReservedTime`).
    pub reserved_ms: i64,
    /// Above this usage, expired files are deleted at any hour (`diskMaxUsedSpaceRatio`).
    pub max_used_percent: u8,
    /// Above this usage, files are deleted before they expire (`diskSpaceCleanForciblyRatio`).
    pub forcible_percent: u8,
    /// Above this usage, appends are refused (`diskSpaceWarningLevelRatio`).
    pub refuse_percent: u8,
    /// Whether files may be deleted before they expire at all (`cleanFileForciblyEnable`).
    pub forcible: bool,
    /// Milliseconds between two rounds (`cleanResourceInterval`).
    pub round_ms: u64,
    /// Files of the log deleted in one round (`deleteFileBatchMax`).
    pub round_files: u32,
    /// Milliseconds between the deletion of two log files (`deleteCommitLogFilesInterval`).
    pub log_pause_ms: u64,
    /// Milliseconds between the deletion of two consume queue files
    /// (`deleteConsumeQueueFilesInterval`).
    pub queue_pause_ms: u64,
    /// Keep files with messages that a consumer group still needs until disk usage is above
    /// `forcible_percent` (`protectUnconsumedData`).
    pub protect_unconsumed: bool,
    /// Keep files with waiting messages even if the store lacks space (`protectWaitingMessages`).
    pub protect_waiting: bool,
}

impl Default for RetentionPolicy {
    /// Returns RocketMQ's defaults.
    fn default() -> Self {
        Self {
            delete_hours: vec![4],
            reserved_ms: 72 * 3_600_000,
            max_used_percent: 75,
            forcible_percent: 85,
            refuse_percent: 90,
            forcible: true,
            round_ms: 10_000,
            round_files: 10,
            log_pause_ms: 100,
            queue_pause_ms: 100,
            protect_unconsumed: false,
            protect_waiting: true,
        }
    }
}

impl RetentionPolicy {
    /// Above this usage, files are deleted before they expire; `None` if that is off.
    pub(crate) fn early_percent(&self) -> Option<u8> {
        self.forcible.then(|| self.forcible_percent.min(self.refuse_percent))
    }

    /// Above this usage, expired files are deleted at any hour.
    pub(crate) fn any_hour_percent(&self) -> u8 {
        self.max_used_percent.min(self.forcible_percent).min(self.refuse_percent)
    }
}

/// Why a round deletes files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeletionReason {
    Manual,
    Scheduled,
    DiskUsage,
}

impl fmt::Display for DeletionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Manual => "asked for",
            Self::Scheduled => "at the configured hour",
            Self::DiskUsage => "because the disk fills up",
        })
    }
}

/// The facts on which the decision depends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetentionInputs {
    /// Hour of the day, local time.
    pub hour: u8,
    /// `None` if the disk usage is unknown.
    pub used_percent: Option<u8>,
    /// An operator asked for a deletion.
    pub asked: bool,
}

/// The decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RetentionDecision {
    pub full: Option<DiskFull>,
    pub reason: Option<DeletionReason>,
    /// Files may be deleted before they expire.
    pub any_age: bool,
    /// Files that a consumer group still needs are kept.
    pub protects: bool,
}

/// The facts about the oldest log file that matter here.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldestFile {
    /// Offset after the last byte of the file.
    pub end: u64,
    pub modified: Millis,
    /// Everything before this offset is dispatched. Only files that end before it may be deleted.
    pub deletable_below: u64,
    /// The smallest physical offset that a consumer group still needs.
    pub needed_from: Option<u64>,
}

pub(crate) fn judge(rules: &RetentionPolicy, situation: RetentionInputs) -> RetentionDecision {
    let used = situation.used_percent.unwrap_or(0);
    let is_over = |limit: u8| used > limit;
    // The lower of the two limits applies.
    let is_tight = is_over(rules.forcible_percent) || is_over(rules.refuse_percent);
    let reason = if situation.asked {
        Some(DeletionReason::Manual)
    } else if is_tight || is_over(rules.max_used_percent) {
        Some(DeletionReason::DiskUsage)
    } else if rules.delete_hours.contains(&situation.hour) {
        Some(DeletionReason::Scheduled)
    } else {
        None
    };
    let limit_percent = rules.refuse_percent;
    RetentionDecision {
        full: is_over(limit_percent).then_some(DiskFull { used_percent: used, limit_percent }),
        reason,
        any_age: is_tight && rules.forcible,
        protects: rules.protect_unconsumed && !is_tight,
    }
}

/// Returns true if the oldest file must be deleted now.
pub(crate) fn deletes(
    rules: &RetentionPolicy,
    verdict: RetentionDecision,
    file: OldestFile,
    now: Millis,
) -> bool {
    let has_expired = now.since(file.modified) >= rules.reserved_ms;
    let is_needed = file.needed_from.is_some_and(|from| from < file.end);
    verdict.reason.is_some()
        && file.end < file.deletable_below
        && (has_expired || verdict.any_age)
        && !(verdict.protects && is_needed)
}
