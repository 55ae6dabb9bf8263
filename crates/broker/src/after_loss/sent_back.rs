//! Remembers which commits may be from before a loss. A [`Doubt`] is the range of such offsets.
//!
//! A pull consumer that was sent back pulls from the new offset. But it commits its old offset
//! until the application takes a new message (Java: `DefaultLitePullConsumerImpl`). The old offset
//! looks valid, so the broker accepts commits between the two offsets only after [`DOUBT_MS`].

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, QueueId, json};

use crate::files::{ConfigFile, LoadError};
use crate::group_queue::GroupQueue;

/// Name of the file under `config/`. The consumer keeps its old offset when the broker restarts.
pub const FILE: &str = "sentBack.json";
/// How long an application may need to take the messages that its client has pulled.
pub const DOUBT_MS: i64 = 120_000;
/// The largest number of doubts. The oldest ones are dropped, because some groups never commit.
const DOUBTS_MAX: usize = 10_000;

/// The commits after `from` and up to `to` may be from before the loss.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Doubt {
    from: i64,
    to: i64,
    began: i64,
    /// Since when the group has committed only messages that it has got from this broker.
    #[serde(skip)]
    plausible_since: Option<Millis>,
}

/// The doubts by group, topic and queue.
pub struct SentBack {
    file: ConfigFile,
    doubts: Mutex<BTreeMap<String, Doubt>>,
    is_changed: AtomicBool,
}

fn name(GroupQueue { topic, group, queue }: GroupQueue<&str, QueueId>) -> String {
    format!("{topic}@{group}@{}", queue.0)
}

impl SentBack {
    pub fn open(file: ConfigFile) -> Result<Self, LoadError> {
        let doubts = Mutex::new(file.load(json::from_trusted)?.unwrap_or_default());
        Ok(Self { file, doubts, is_changed: AtomicBool::new(false) })
    }

    /// Notes that a consumer came with the offset `to`, although only those up to `from` are valid.
    pub fn add(&self, queue: GroupQueue<&str, QueueId>, from: i64, to: i64, now: Millis) {
        let (key, mut doubts) = (name(queue), lock(&self.doubts));
        let new = Doubt { from, to, began: now.0, plausible_since: None };
        let doubt = match doubts.get(&key) {
            // The wait does not restart, because some consumers connect again for each batch.
            Some(before) if before.from <= from && to <= before.to => return,
            Some(before) => Doubt { from: before.from.min(from), to: before.to.max(to), ..new },
            None => new,
        };
        if doubts.len() >= DOUBTS_MAX {
            let oldest = doubts.values().map(|doubt| doubt.began).min();
            doubts.retain(|_, doubt| Some(doubt.began) != oldest);
        }
        doubts.insert(key, doubt);
        self.is_changed.store(true, Ordering::SeqCst);
    }

    /// If the commit of `offset` is in doubt, returns the smaller offset that is safe, and when the
    /// doubt began. `pulled` gives the offset up to which the group has got messages.
    pub fn safe_instead_of(
        &self,
        queue: GroupQueue<&str, QueueId>,
        offset: i64,
        pulled: impl FnOnce() -> Option<i64>,
        now: Millis,
    ) -> Option<(i64, Millis)> {
        let mut doubts = lock(&self.doubts);
        if doubts.is_empty() {
            return None;
        }
        let key = name(queue);
        let doubt = doubts.get_mut(&key).filter(|doubt| offset > doubt.from)?;
        let since = doubt.plausible_since.unwrap_or(now);
        doubt.plausible_since = (Some(offset) <= pulled()).then_some(since);
        let has_waited = doubt.plausible_since.is_some_and(|since| now.since(since) >= DOUBT_MS);
        if offset <= doubt.to && !has_waited {
            return Some((doubt.from, Millis(doubt.began)));
        }
        doubts.remove(&key);
        self.is_changed.store(true, Ordering::SeqCst);
        None
    }

    pub fn remove_topic(&self, topic: &str) {
        let (mut doubts, prefix) = (lock(&self.doubts), format!("{topic}@"));
        let before = doubts.len();
        doubts.retain(|key, _| !key.starts_with(&prefix));
        self.is_changed.fetch_or(doubts.len() < before, Ordering::SeqCst);
    }

    pub fn is_changed(&self) -> bool {
        self.is_changed.load(Ordering::SeqCst)
    }

    /// Writes the file if its content has changed. If the write fails, the next call tries again.
    pub fn save(&self) {
        let _turn = self.file.take_turn();
        if self.is_changed.swap(false, Ordering::SeqCst)
            && let Err(error) = self.file.save(|| json::to_vec(&*lock(&self.doubts)))
        {
            tracing::error!(%error, "the old offsets of consumers are not saved yet");
            self.is_changed.store(true, Ordering::SeqCst);
        }
    }
}
