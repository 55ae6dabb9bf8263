//! The pause after a possible loss of messages, as an entry in the log.
//!
//! New messages get the queue offsets of lost ones, so a consumer with an old offset would skip
//! them. For `pauseAfterLossMillis`, no broker gives a queue offset of a new message to a consumer
//! that pulls. So each such offset that a consumer brings in this time is certainly old.
//!
//! Only the time counts in which consumers can reach the broker. A master that hands over logs that
//! time, and it ends the pause with another record. So no two brokers compare their clocks. A restart
//! drops the counted time, because consumers must find the broker again.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use skua_protocol::PhysicalOffset;
use skua_protocol::body::DataVersion;
use skua_protocol::sync::lock;

use crate::table_change::{DirtyKeys, MetadataRecord, ReplicatedTable};

/// The entry with the end of the log after the loss.
const LOG_END_KEY: &str = "logEnd";
/// The milliseconds of the pause that are over. This goes only with the other entry.
const ELAPSED_KEY: &str = "elapsedMillis";
const NO_PAUSE: u64 = u64::MAX;

pub(crate) struct ConsumePause {
    /// A copy of the entry for pulls, or [`NO_PAUSE`].
    log_end: AtomicU64,
    /// A consumer has asked for held messages since time was last counted.
    was_pulled: AtomicBool,
    state: Mutex<PauseState>,
}

#[derive(Default)]
struct PauseState {
    entry: Option<u64>,
    /// The elapsed time that the log has, and the time that this broker has counted since.
    logged_ms: u64,
    counted_ms: u64,
    journal: DirtyKeys,
}

impl Default for ConsumePause {
    fn default() -> Self {
        Self {
            log_end: AtomicU64::new(NO_PAUSE),
            was_pulled: false.into(),
            state: Mutex::default(),
        }
    }
}

impl ConsumePause {
    /// The records from here on are new. `None` outside of a pause.
    #[inline]
    pub(crate) fn log_end(&self) -> Option<PhysicalOffset> {
        Some(self.log_end.load(Ordering::SeqCst)).filter(|end| *end != NO_PAUSE).map(PhysicalOffset)
    }

    /// This broker becomes master. `loss` is the end of its log if that may lack records. The
    /// pause then gets its whole time.
    pub(crate) fn lead(&self, loss: Option<PhysicalOffset>) {
        let mut state = lock(&self.state);
        let entry = loss.into_iter().chain(self.log_end()).min().map(|end| end.0);
        if loss.is_some() {
            state.logged_ms = 0;
        }
        if entry != state.entry || loss.is_some() {
            state.journal.note(LOG_END_KEY);
        }
        self.set(&mut state, entry);
    }

    fn set(&self, state: &mut PauseState, entry: Option<u64>) {
        (state.entry, state.counted_ms) = (entry, 0);
        self.log_end.store(entry.unwrap_or(NO_PAUSE), Ordering::SeqCst);
    }

    /// Shows that consumers reach this broker, also while no name server answers.
    pub(crate) fn note_pull(&self) {
        self.was_pulled.store(true, Ordering::Relaxed);
    }

    /// Counts the last `ms`, if a name server has answered or a consumer has pulled in that time. Returns
    /// the milliseconds of the pause that are over.
    pub(crate) fn count(&self, ms: u64, is_registered: bool) -> u64 {
        let mut state = lock(&self.state);
        if self.was_pulled.swap(false, Ordering::Relaxed) || is_registered {
            state.counted_ms += ms;
        }
        state.logged_ms.saturating_add(state.counted_ms)
    }

    /// Notes the elapsed time for the log, so that the next master goes on from there.
    pub(crate) fn save_elapsed(&self) {
        let mut state = lock(&self.state);
        if state.entry.is_some() && state.counted_ms > 0 {
            state.logged_ms = state.logged_ms.saturating_add(std::mem::take(&mut state.counted_ms));
            state.journal.note(LOG_END_KEY);
        }
    }

    /// Drops the time that a handover has logged before this start.
    pub(crate) fn forget_elapsed(&self) {
        lock(&self.state).logged_ms = 0;
    }

    /// Notes the end of the pause for the log. The messages are still held.
    pub(crate) fn note_end(&self) {
        let mut state = lock(&self.state);
        if state.entry.take().is_some() {
            state.journal.note(LOG_END_KEY);
        }
    }

    /// Gives the held messages to consumers, unless the table has a pause.
    pub(crate) fn release_if_ended(&self) {
        let state = lock(&self.state);
        if state.entry.is_none() {
            self.release();
        }
    }

    /// Gives the held messages to the consumers of this broker.
    pub(crate) fn release(&self) {
        if self.log_end.swap(NO_PAUSE, Ordering::SeqCst) != NO_PAUSE {
            tracing::info!(
                "the pause after a possible loss is over, so consumers get new messages"
            );
        }
    }

    /// Forgets the time that this slave has counted, because its master ends the pause.
    pub(crate) fn leave_to_master(&self) {
        lock(&self.state).counted_ms = 0;
    }
}

impl ReplicatedTable for ConsumePause {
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
        let PauseState { entry, journal, logged_ms, .. } = &mut *lock(&self.state);
        change.pause = journal.take(DataVersion::default(), 1, |_| *entry);
        if let Some(pause) = change.pause.as_mut().filter(|_| entry.is_some()) {
            pause.entries.insert(ELAPSED_KEY.to_owned(), Some(*logged_ms));
        }
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        if change.pause.take().is_some() {
            self.note_entry(LOG_END_KEY);
        }
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.pause.take() else { return };
        let mut state = lock(&self.state);
        state.journal.replaced_by(&logged);
        state.logged_ms = logged.entries.get(ELAPSED_KEY).copied().flatten().unwrap_or(0);
        let entry = logged.entries.get(LOG_END_KEY).copied().flatten();
        // A former master may have noted the end without a release.
        if entry != state.entry || entry.is_none() {
            self.set(&mut state, entry);
        }
    }
}
