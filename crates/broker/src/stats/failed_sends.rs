//! The sends whose answer was not `SEND_OK`, by reason.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use skua_protocol::Millis;

/// A failure is recent for this time.
const FAILURE_WINDOW_MS: i64 = 60_000;

macro_rules! reasons {
    ($($reason:ident $name:literal,)*) => {
        /// Why the answer to a send was not `SEND_OK`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum SendFailure {
            $($reason),*
        }

        impl SendFailure {
            pub(crate) const ALL: &[Self] = &[$(Self::$reason),*];

            /// The value of the metric's label.
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$reason => $name),*
                }
            }
        }
    };
}

reasons! {
    DiskFull "disk_full",
    StoreFailed "store_failed",
    RateLimit "rate_limit",
    NoTopic "no_topic",
    NoPermission "no_permission",
    AccessDenied "access_denied",
    IllegalMessage "illegal_message",
    NotMaster "not_master",
    TooFewReplicas "too_few_replicas",
    SlaveNotAvailable "slave_not_available",
    FlushDiskTimeout "flush_disk_timeout",
    FlushSlaveTimeout "flush_slave_timeout",
    Other "other",
}

/// The number of failures of each reason, and the time of the last one on the monotonic clock.
#[derive(Default)]
pub(crate) struct FailedSends([(AtomicU64, AtomicI64); SendFailure::ALL.len()]);

impl FailedSends {
    pub(crate) fn count(&self, reason: SendFailure, now: Millis) {
        let (count, last) = &self.0[reason as usize];
        last.store(now.0, Ordering::Relaxed);
        count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn of(&self, reason: SendFailure) -> u64 {
        self.0[reason as usize].0.load(Ordering::Relaxed)
    }

    /// The milliseconds since the last failure of each reason, if that is recent.
    pub(crate) fn recent(&self, now: Millis) -> BTreeMap<&'static str, i64> {
        let ago = |&reason: &SendFailure| {
            let ago = now.since(Millis(self.0[reason as usize].1.load(Ordering::Relaxed)));
            (self.of(reason) > 0 && ago < FAILURE_WINDOW_MS).then_some((reason.name(), ago.max(0)))
        };
        SendFailure::ALL.iter().filter_map(ago).collect()
    }
}
