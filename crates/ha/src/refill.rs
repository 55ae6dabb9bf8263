//! Decides when a slave that cannot continue from its own log may replace it (`slaveRefill`).

use skua_config::SlaveRefill;

use crate::{LinkError, LogRange};

/// True if the slave may search for the offset where the logs start to differ, and truncate its own
/// log there. `master` is the log of a master of the same group. An empty master has no such offset.
pub fn may_truncate(rule: SlaveRefill, error: &LinkError, master: LogRange) -> bool {
    let is_parted = matches!(error, LinkError::SlaveAhead { .. } | LinkError::LogDiverged { .. });
    rule != SlaveRefill::Never && master.end > master.min && is_parted
}

/// Returns how many bytes the slave must copy if it replaces its log, or `None` if it must not do so.
/// `master` is the log of a Skua master of the same group. If that log is empty, the slave keeps its
/// own, which may be the only copy.
pub fn refill_bytes(rule: SlaveRefill, error: &LinkError, master: Option<LogRange>) -> Option<u64> {
    let is_allowed = match error {
        LinkError::TooFarBehind { .. } => rule != SlaveRefill::Never,
        LinkError::SlaveAhead { .. } | LinkError::LogDiverged { .. } => {
            rule == SlaveRefill::Diverged
        }
        // All other errors are about the connection or single records, and do not prove that the
        // logs differ.
        _ => false,
    };
    let bytes = master.map(|log| log.end.saturating_sub(log.min)).filter(|bytes| *bytes > 0);
    bytes.filter(|_| is_allowed)
}
