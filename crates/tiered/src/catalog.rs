//! The indexes of a broker's own log, and the queues that they have.

use std::ops::Range;

use skua_protocol::{Millis, QueueId};
use smol_str::SmolStr;

use crate::cache::ObjectReader;
use crate::chain::IndexChain;
use crate::error::{Result, TieredError, intact};
use crate::index::{QueueState, rows};
use crate::name::ObjectName;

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
    pub indexes: IndexChain,
    /// The starts and accepted losses of all generations, when the chain's own ones were looked for.
    pub starts: Vec<ObjectName>,
    /// The rows of the last index.
    pub queues: Vec<TieredQueue>,
    /// Why the last index cannot be read. Then only the copy of new records goes on.
    pub fault: Option<TieredError>,
    /// The catalog has all that a log lacks which begins here or earlier.
    pub valid_until: u64,
}

impl ObjectCatalog {
    /// The catalog of a log of which nothing is in an index yet.
    pub(crate) fn empty(log_start: u64) -> Self {
        Self { valid_until: log_start, ..Self::default() }
    }

    pub(crate) fn unreadable(last: ObjectName, fault: TieredError) -> Self {
        let (indexes, valid_until) = (IndexChain::new(last, &[]), last.to.offset);
        Self { indexes, fault: Some(fault), valid_until, ..Self::default() }
    }

    /// Fetches the rows of the last and the first index. Only the last one must be intact. `known` is
    /// the former catalog of this log.
    pub(crate) async fn load(
        reader: &ObjectReader,
        last: ObjectName,
        starts: Vec<ObjectName>,
        known: &Self,
    ) -> Result<Self> {
        let objects = &reader.cache.objects;
        let ((head, pages), mut queues) = (objects.rows(last).await?, Vec::new());
        queues.extend(pages.iter().flat_map(|page| rows(page)).map(|row| TieredQueue {
            topic: row.topic.into(),
            queue: row.queue,
            state: row.state,
            kept_from: row.state.first,
        }));
        let mut indexes = IndexChain::new(last, &head.links).continuing(&known.indexes);
        indexes.read_start_folder(reader, &starts).await?;
        let valid_until = last.to.offset;
        let mut catalog = Self { indexes, starts, queues, fault: None, valid_until };
        let Some(start) = catalog.indexes.expired() else { return Ok(catalog) };
        let oldest = async {
            match catalog.indexes.containing(reader, start.to.offset).await? {
                Some(oldest) => Ok(objects.rows(oldest).await?.1),
                None => Ok(Vec::new()),
            }
        };
        // Without these rows, the reads of the first messages name the object.
        let pages = intact(oldest.await)?.unwrap_or_default();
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
}
