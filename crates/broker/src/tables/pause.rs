//! The pause after a possible loss of messages, as an entry in the log.
//!
//! New messages get the queue offsets of lost ones, so a consumer with an old offset would skip
//! them. For `pauseAfterLossMillis`, no broker gives a queue offset of a new message to a consumer
//! that pulls. So each such offset that a consumer brings in this time is certainly old.
//!
//! The master ends the pause with another record. So replicas and later masters know of the pause
//! without comparing clocks.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use skua_protocol::body::DataVersion;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset};

use crate::table_change::{DirtyKeys, MetadataRecord, ReplicatedTable};

/// The name of the only entry. Its value is the end of the log after the loss.
const LOG_END_KEY: &str = "logEnd";
const NO_PAUSE: u64 = u64::MAX;

pub(crate) struct ConsumePause {
    /// A copy of the entry for pulls, or [`NO_PAUSE`].
    log_end: AtomicU64,
    state: Mutex<PauseState>,
}

#[derive(Default)]
struct PauseState {
    entry: Option<u64>,
    /// Since when this broker counts the time of the pause, on the monotonic clock.
    counted_since: Option<Millis>,
    journal: DirtyKeys,
}

impl Default for ConsumePause {
    fn default() -> Self {
        Self { log_end: AtomicU64::new(NO_PAUSE), state: Mutex::default() }
    }
}

impl ConsumePause {
    /// The records from here on are new. `None` outside of a pause.
    #[inline]
    pub(crate) fn log_end(&self) -> Option<PhysicalOffset> {
        Some(self.log_end.load(Ordering::SeqCst)).filter(|end| *end != NO_PAUSE).map(PhysicalOffset)
    }

    /// This broker becomes master. `loss` is the end of its log if that may lack records. A pause
    /// that has not ended gets its whole time again.
    pub(crate) fn lead(&self, loss: Option<PhysicalOffset>) {
        let mut state = lock(&self.state);
        let entry = loss.into_iter().chain(self.log_end()).min().map(|end| end.0);
        if entry != state.entry {
            state.journal.note(LOG_END_KEY);
        }
        self.set(&mut state, entry);
    }

    fn set(&self, state: &mut PauseState, entry: Option<u64>) {
        (state.entry, state.counted_since) = (entry, None);
        self.log_end.store(entry.unwrap_or(NO_PAUSE), Ordering::SeqCst);
    }

    /// Ends the pause when it has been counted for `pause_ms`. A slave counts only while it has no
    /// master that could end the pause. Returns when to call this again. Both times are monotonic.
    pub(crate) fn run_due(
        &self,
        counter: PauseTimerOwner,
        pause_ms: i64,
        now: Millis,
    ) -> Option<Millis> {
        self.log_end()?;
        let mut state = lock(&self.state);
        if counter == PauseTimerOwner::Nobody {
            state.counted_since = None;
            return None;
        }
        let ends = state.counted_since.get_or_insert(now).plus(pause_ms);
        if now < ends {
            return Some(ends);
        }
        tracing::info!("the pause after a possible loss is over, so consumers get new messages");
        self.log_end.store(NO_PAUSE, Ordering::SeqCst);
        if counter == PauseTimerOwner::Master {
            state.entry = None;
            state.journal.note(LOG_END_KEY);
        }
        None
    }
}

/// Who counts the time of a pause at this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseTimerOwner {
    Master,
    /// A slave that will get no record from a Skua master.
    Slave,
    Nobody,
}

impl ReplicatedTable for ConsumePause {
    fn begin_journal(&self) {
        lock(&self.state).journal.begin();
    }

    fn entry_names(&self) -> Vec<String> {
        lock(&self.state).entry.iter().map(|_| LOG_END_KEY.to_owned()).collect()
    }

    fn note_entry(&self, name: &str) {
        lock(&self.state).journal.note(name);
    }

    fn has_changes(&self) -> bool {
        !lock(&self.state).journal.is_empty()
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let PauseState { entry, journal, .. } = &mut *lock(&self.state);
        change.pause = journal.take(DataVersion::default(), 1, |_| *entry);
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.state).journal.put_back(change.pause.take());
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.pause.take() else { return };
        let mut state = lock(&self.state);
        state.journal.replaced_by(&logged);
        let entry = logged.entries.get(LOG_END_KEY).copied().flatten();
        if entry != state.entry {
            self.set(&mut state, entry);
        }
    }
}
