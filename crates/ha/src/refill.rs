//! Decides when a slave that cannot continue from its own log may replace it.

use crate::{LinkError, LogRange};

/// The rule from the configuration (`slaveRefill`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlaveRefillPolicy {
    Never,
    /// Only if the slave's log ends before the master's first file.
    Behind,
    /// Also if the logs differ. Messages that only the slave has are then lost.
    Diverged,
}

impl SlaveRefillPolicy {
    /// True if the slave may search for the offset where the logs start to differ, and truncate its
    /// own log there. `master` is the log of a master of the same group. An empty master has
    /// no such offset.
    pub fn cuts(self, error: &LinkError, master: Option<LogRange>) -> bool {
        let has_log = master.is_some_and(|log| log.end > log.min);
        let is_parted =
            matches!(error, LinkError::SlaveAhead { .. } | LinkError::LogDiverged { .. });
        self != Self::Never && has_log && is_parted
    }

    /// Returns how many bytes the slave must copy if it replaces its log, or `None` if it must not
    /// do so. `master` is the log of a Skua master of the same group. If that log is empty, the
    /// slave keeps its own, which may be the only copy.
    pub fn allows(self, error: &LinkError, master: Option<LogRange>) -> Option<u64> {
        let is_allowed = match error {
            LinkError::TooFarBehind { .. } => self != Self::Never,
            LinkError::SlaveAhead { .. } | LinkError::LogDiverged { .. } => self == Self::Diverged,
            // All other errors are about the connection or single records, and do not prove that
            // the logs differ.
            _ => false,
        };
        let bytes = master.map(|log| log.end.saturating_sub(log.min)).filter(|bytes| *bytes > 0);
        bytes.filter(|_| is_allowed)
    }
}
