//! Forwards the log lines of the library `raft` to `tracing`.

use slog::{Drain, Level, Logger, Never, OwnedKVList, Record, o};

struct TracingDrain;

impl Drain for TracingDrain {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        match record.level() {
            Level::Critical | Level::Error => {
                tracing::event!(target: "raft", tracing::Level::ERROR, "{}", record.msg())
            }
            Level::Warning => {
                tracing::event!(target: "raft", tracing::Level::WARN, "{}", record.msg())
            }
            Level::Info => tracing::debug!(target: "raft", "{}", record.msg()),
            Level::Debug | Level::Trace => tracing::trace!(target: "raft", "{}", record.msg()),
        }
        Ok(())
    }

    fn is_enabled(&self, level: Level) -> bool {
        level.is_at_least(Level::Info)
    }
}

pub(crate) fn logger() -> Logger {
    Logger::root(TracingDrain, o!())
}
