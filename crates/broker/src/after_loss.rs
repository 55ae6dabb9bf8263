//! Handles offsets that are too large for the log, because a power cut or the loss of a master
//! removed the end of the log.
//!
//! New messages get the queue offsets of the lost ones, so a consumer with an old offset would skip
//! them. Old offsets are in two places: in the tables of the broker, which
//! `correct_offsets` corrects before the broker serves anybody, and in consumers, which
//! go on pulling where they were ([`OldOffsets`]) and committing what they had ([`sent_back`]).

pub mod sent_back;

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use skua_protocol::service::ConnectionId;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, TopicQueue, json};

use crate::files::{ConfigFile, LoadError};
use crate::group_queue::GroupQueue;
use crate::table_change::{Change, LoggedTable, Loss};

/// Most offsets that are remembered for connections. Beyond this, a consumer may get messages
/// twice.
const KNOWN_OFFSETS_MAX: usize = 100_000;

/// Says that nothing was lost.
const NO_LOSS: u64 = u64::MAX;

/// Name of the file under `config/` that holds the last [`Loss`].
pub const FILE: &str = "logLoss.json";
/// How long a consumer may be away and still have offsets from before a loss, however often the
/// broker restarts.
pub const KEPT_MS: i64 = 600_000;

/// Separates the offsets that a consumer knows from before the loss from those that the broker has
/// told it since.
pub struct OldOffsets {
    file: ConfigFile,
    last: Mutex<Option<Loss>>,
    /// True if the log of the group does not have the last loss yet.
    is_for_log: AtomicBool,
    /// End of the log when this broker began to serve after a loss, or [`NO_LOSS`].
    log_end: AtomicU64,
    began: AtomicI64,
    known: Mutex<KnownOffsets>,
}

#[derive(Default)]
struct KnownOffsets {
    count: usize,
    /// By connection, then by topic and queue.
    offsets: HashMap<ConnectionId, HashMap<TopicQueue<Box<str>, i32>, i64>>,
}

impl OldOffsets {
    pub fn open(file: ConfigFile) -> Result<Self, LoadError> {
        let last = file.load(json::from_trusted::<Loss>)?;
        Ok(Self {
            file,
            last: Mutex::new(last),
            is_for_log: AtomicBool::new(false),
            log_end: AtomicU64::new(NO_LOSS),
            began: AtomicI64::new(0),
            known: Mutex::default(),
        })
    }

    /// Call this after a possible loss. Consumers may have offsets after `log_end`, the end of the
    /// log.
    ///
    /// After several losses in a row the first one counts, because a consumer may have been away
    /// during all of them.
    pub fn begin(&self, log_end: PhysicalOffset, now: Millis) {
        let loss = self.add(Loss { log_end: log_end.0, began: now.0 });
        self.is_for_log.store(true, Ordering::SeqCst);
        self.serve_after(loss, now);
    }

    /// Remembers a loss. Recent losses become one, with the lowest end and the latest time.
    pub fn add(&self, loss: Loss) -> Loss {
        let mut last = lock(&self.last);
        let loss = match last.filter(|last| last.is_recent(Millis(loss.began))) {
            Some(last) => {
                Loss { log_end: last.log_end.min(loss.log_end), began: last.began.max(loss.began) }
            }
            None => loss,
        };
        if last.replace(loss) != Some(loss)
            && let Err(error) = self.file.save(|| json::to_vec(&loss))
        {
            tracing::error!(%error, "the end of the log after its loss is not saved");
        }
        loss
    }

    /// Call this after a start without a loss. An earlier loss may still matter.
    pub fn go_on(&self, now: Millis) {
        if let Some(loss) = self.recent_loss(now) {
            self.serve_after(loss, now);
        }
    }

    /// The master of this slave reports a loss. First pulls are checked from now on.
    pub fn follow_loss(&self, loss: Loss, now: Millis) {
        self.add(loss);
        self.go_on(now);
    }

    pub fn recent_loss(&self, now: Millis) -> Option<Loss> {
        lock(&self.last).filter(|last| last.is_recent(now))
    }

    fn serve_after(&self, loss: Loss, now: Millis) {
        *lock(&self.known) = KnownOffsets::default();
        self.began.store(now.0, Ordering::Relaxed);
        self.log_end.store(loss.log_end, Ordering::Release);
    }

    /// When this broker began to serve after the loss.
    pub fn began(&self) -> Millis {
        Millis(self.began.load(Ordering::Relaxed))
    }

    pub fn log_end(&self) -> Option<PhysicalOffset> {
        let end = self.log_end.load(Ordering::Acquire);
        (end != NO_LOSS).then_some(PhysicalOffset(end))
    }

    pub fn closed(&self, connection: ConnectionId) {
        if self.log_end().is_some() {
            let mut known = lock(&self.known);
            known.count -= known.offsets.remove(&connection).map_or(0, |offsets| offsets.len());
        }
    }

    pub fn remember(&self, connection: ConnectionId, topic: &str, queue: i32, offset: i64) {
        let mut known = lock(&self.known);
        if known.count < KNOWN_OFFSETS_MAX {
            let offsets = known.offsets.entry(connection).or_default();
            let is_new =
                offsets.insert(TopicQueue { topic: topic.into(), queue }, offset).is_none();
            known.count += usize::from(is_new);
        }
    }

    /// Notes that a connection pulls a queue that another connection has pulled last. If the
    /// table is full, no offset counts as old.
    pub fn note_pull(
        &self,
        connection: ConnectionId,
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
    ) {
        self.remember(connection, &format!("{group}@{topic}"), queue, i64::MAX);
    }

    pub fn has_pulled(
        &self,
        connection: ConnectionId,
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
    ) -> bool {
        self.knows(connection, &format!("{group}@{topic}"), queue, i64::MAX)
            || lock(&self.known).count >= KNOWN_OFFSETS_MAX
    }

    /// Notes that a connection has committed an offset from before the loss.
    pub fn note_old_commit(&self, by: ConnectionId, key: GroupQueue<&str>, offset: i64) {
        self.remember(by, &format!("{}@{}@old", key.group, key.topic), key.queue, offset);
    }

    /// Whether `offset` is no larger than the last old offset that the connection has committed.
    pub fn repeats_old_commit(&self, by: ConnectionId, key: GroupQueue<&str>, offset: i64) -> bool {
        self.knows(by, &format!("{}@{}@old", key.group, key.topic), key.queue, offset)
    }

    pub fn knows(&self, connection: ConnectionId, topic: &str, queue: i32, offset: i64) -> bool {
        let known = lock(&self.known);
        let key = TopicQueue { topic: topic.into(), queue };
        let known = known.offsets.get(&connection).and_then(|of| of.get(&key));
        known.is_some_and(|&known| offset <= known)
    }
}

impl Loss {
    fn is_recent(self, now: Millis) -> bool {
        // The time may be from another broker's clock.
        (-KEPT_MS..KEPT_MS).contains(&now.since(Millis(self.began)))
    }
}

impl LoggedTable for OldOffsets {
    fn begin_journal(&self) {}

    fn entry_names(&self) -> Vec<String> {
        Vec::new()
    }

    fn note_entry(&self, _: &str) {}

    fn has_changes(&self) -> bool {
        self.is_for_log.load(Ordering::SeqCst)
    }

    fn take_changes(&self, change: &mut Change) {
        if self.is_for_log.swap(false, Ordering::SeqCst) {
            change.loss = *lock(&self.last);
        }
    }

    fn put_back(&self, change: &mut Change) {
        self.is_for_log.fetch_or(change.loss.is_some(), Ordering::SeqCst);
    }

    /// [`follow_loss`](Self::follow_loss) does this, because it needs the time.
    fn apply_logged(&self, _: &mut Change) {}
}

#[cfg(test)]
mod tests;
