//! The indexes of a broker's own log, and the queues that they have.

use std::ops::Range;

use skua_protocol::{Millis, QueueId};
use smol_str::SmolStr;

use crate::error::Result;
use crate::index::{QueueState, rows};
use crate::name::{LogPosition, ObjectName};
use crate::objects::ObjectClient;

/// A queue that has had messages in the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TieredQueue {
    pub(crate) topic: SmolStr,
    pub(crate) queue: u32,
    pub(crate) state: QueueState,
    /// The messages before this queue offset have expired.
    kept_from: u64,
}

impl TieredQueue {
    /// The queue offsets of the messages that are there.
    pub fn offsets(&self) -> Range<u64> {
        self.kept_from..self.state.end
    }

    /// The store time of the last one.
    pub fn last_time(&self) -> Millis {
        self.state.time
    }
}

#[derive(Debug, Default)]
pub(crate) struct ObjectCatalog {
    /// A chain, oldest first.
    pub indexes: Vec<ObjectName>,
    /// Indexes are missing before the first one, and they have not expired.
    pub has_gap: bool,
    /// The rows of the last index.
    pub queues: Vec<TieredQueue>,
    /// The catalog has all that a log lacks which begins here or earlier.
    pub valid_until: u64,
}

impl ObjectCatalog {
    /// The catalog of a log of which nothing is in an index yet.
    pub(crate) fn empty(log_start: u64) -> Self {
        Self { valid_until: log_start, ..Self::default() }
    }

    /// Fetches the rows of the first and the last index. Only an error of the last one counts.
    pub(crate) async fn load(
        objects: &ObjectClient,
        indexes: Vec<ObjectName>,
        has_gap: bool,
    ) -> Result<Self> {
        let (Some(&oldest), Some(&newest)) = (indexes.first(), indexes.last()) else {
            return Ok(Self::default());
        };
        let mut queues = Vec::new();
        for page in objects.rows(newest).await? {
            queues.extend(rows(&page).map(|row| TieredQueue {
                topic: row.topic.into(),
                queue: row.queue,
                state: row.state,
                kept_from: row.state.first,
            }));
        }
        let mut catalog = Self { indexes, has_gap, queues, valid_until: newest.to.offset };
        if has_gap || oldest.from.is_root() {
            return Ok(catalog);
        }
        let pages = match objects.rows(oldest).await {
            // The reads of these messages name the object.
            Err(error) if error.is_of_object() => Vec::new(),
            pages => pages?,
        };
        for row in pages.iter().flat_map(|page| rows(page)) {
            let own = catalog.position(row.topic, row.queue).map(|at| &mut catalog.queues[at]);
            if let Some(own) = own.filter(|own| own.state.start == row.state.start) {
                own.kept_from = row.before;
            }
        }
        Ok(catalog)
    }

    fn position(&self, topic: &str, queue: u32) -> Option<usize> {
        self.queues.binary_search_by(|it| (it.topic.as_str(), it.queue).cmp(&(topic, queue))).ok()
    }

    pub(crate) fn queue(&self, topic: &str, QueueId(queue): QueueId) -> Option<&TieredQueue> {
        self.position(topic, queue).map(|at| &self.queues[at])
    }

    pub(crate) fn start(&self) -> Option<LogPosition> {
        self.indexes.first().map(|first| first.from)
    }

    pub(crate) fn end(&self) -> Option<LogPosition> {
        self.indexes.last().map(|last| last.to)
    }
}
