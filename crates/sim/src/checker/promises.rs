//! The promises of each configuration: which messages may be lost, doubled or late after a fault.

use std::collections::BTreeSet;

/// Milliseconds after a partition within which a send must be acknowledged.
pub(crate) const RECOVERY_TIMEOUT_MS: i64 = 5000;

/// Milliseconds for which a master that starts after a power cut asks its slave.
pub(crate) const SLAVE_QUERY_TIMEOUT_MS: i64 = 5000;

/// The machines that have an acknowledged message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckedCopies {
    /// Any one machine may be the only one.
    One,
    /// The master. With `is_sync` also its slave: while that has no fault, the master loses nothing.
    Pair { is_sync: bool },
    /// Two of three.
    Majority,
}

/// The promises of one configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guarantees {
    /// Messages that were acknowledged at most this many milliseconds before a power cut may be
    /// lost, and earlier ones if the disk waited in between. `None` means that no message is lost.
    pub lost_before_power_cut_ms: Option<i64>,
    pub copies: AckedCopies,
    /// True if consumers see only messages that a power cut cannot remove.
    pub shows_only_durable: bool,
    /// Groups that get the messages of a queue in order.
    pub ordered_groups: BTreeSet<String>,
}

impl Guarantees {
    /// The promises of `flushDiskType=ASYNC_FLUSH`. Messages that were not flushed yet may be lost.
    pub(crate) fn async_flush() -> Self {
        Self {
            lost_before_power_cut_ms: Some(FLUSH_DELAY_MS_MAX),
            copies: AckedCopies::One,
            shows_only_durable: false,
            ordered_groups: BTreeSet::new(),
        }
    }

    /// The promises of `flushDiskType=SYNC_FLUSH`. No acknowledged message is lost.
    pub(crate) fn sync_flush() -> Self {
        Self {
            lost_before_power_cut_ms: None,
            copies: AckedCopies::One,
            shows_only_durable: true,
            ordered_groups: BTreeSet::new(),
        }
    }
}

/// The value of `flushIntervalCommitLog`, and 50 ms because a thread may run a little late.
pub(crate) const FLUSH_DELAY_MS_MAX: i64 = 550;
