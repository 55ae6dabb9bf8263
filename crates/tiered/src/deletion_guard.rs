//! Looks for the copies of the oldest local files, because an object may have been lost since it was
//! verified. Every broker does this for its own files.

use std::sync::Arc;

use skua_protocol::Millis;
use skua_protocol::sync::lock;

use crate::backup::intact;
use crate::error::Result;
use crate::name::{ObjectKind, ObjectName};
use crate::tiered_store::TieredStore;

/// The indexes of one check. Their segments fill about one page of a listing.
const INDEXES_PER_CHECK_MAX: usize = 15;

pub(crate) struct DeletionGuard {
    tiered: Arc<TieredStore>,
}

impl DeletionGuard {
    pub(crate) fn new(tiered: Arc<TieredStore>) -> Self {
        Self { tiered }
    }

    /// Never ends. Checks when the oldest files change, and once in `tieredStoreCopyMillis`.
    pub(crate) async fn run(self, pause_ms: i64) {
        let tiered = self.tiered.clone();
        let (host, mut checked, mut next_check) =
            (&tiered.objects.host, Vec::new(), Millis(i64::MIN));
        let mut was_intact = false;
        loop {
            host.sleep(pause_ms).await;
            let (Some(catalog), start) = (tiered.catalog(), tiered.store.min_physical_offset().0)
            else {
                continue;
            };
            let local =
                &catalog.indexes[catalog.indexes.partition_point(|it| it.to.offset <= start)..];
            let oldest = &local[..local.len().min(INDEXES_PER_CHECK_MAX)];
            let Some(last) = oldest.last() else { continue };
            if oldest == checked && host.monotonic() < next_check {
                continue;
            }
            let until = match self.first_incomplete(oldest).await {
                Ok(incomplete) => {
                    (checked, was_intact) = (oldest.to_vec(), incomplete.is_none());
                    next_check = host.monotonic().plus(tiered.options.copy_ms);
                    // The file before it stays, too, because a new copy goes on from an index of the local log.
                    incomplete.map_or(last.to.offset, |index| index.from.offset.saturating_sub(1))
                }
                // Otherwise an outage of the object store would fill the disk with files that have a copy.
                Err(_) if was_intact => u64::MAX,
                Err(_) => continue,
            };
            lock(&tiered.status).present_until = until;
            tiered.allow_deletions();
        }
    }

    /// The first of some indexes that is lost or lacks a segment. They must follow each other.
    async fn first_incomplete(&self, indexes: &[ObjectName]) -> Result<Option<ObjectName>> {
        let objects = &self.tiered.objects;
        let offsets = indexes[0].from.offset..indexes[indexes.len() - 1].to.offset;
        let listed = objects.list(ObjectKind::Segment, offsets).await?;
        for &index in indexes {
            let Some(head) = intact(objects.head(index).await)? else { return Ok(Some(index)) };
            if let Some(&missing) = head.segments.iter().find(|it| !listed.contains_key(it)) {
                objects.note_missing(missing);
                return Ok(Some(index));
            }
        }
        Ok(None)
    }
}
