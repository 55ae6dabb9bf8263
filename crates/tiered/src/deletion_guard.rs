//! Looks for the copies of the oldest local files, because an object may have been lost since it was
//! verified. Every broker does this for its own files.

use std::ops::Range;
use std::sync::Arc;

use skua_protocol::Millis;
use skua_protocol::sync::lock;

use crate::catalog::ObjectCatalog;
use crate::error::{Result, intact};
use crate::name::ObjectKind;
use crate::tiered_store::TieredStore;

/// The log files of one check. Their segments fill about one page of a listing.
const FILES_PER_CHECK: u64 = 15;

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
        let (host, mut checked, mut next_check) = (&tiered.objects.host, None, Millis(i64::MIN));
        let mut was_intact = false;
        loop {
            host.sleep(pause_ms).await;
            let (Some(catalog), start) = (tiered.catalog(), tiered.store.min_physical_offset().0)
            else {
                continue;
            };
            let Some(last) = catalog.indexes.last() else { continue };
            let offsets = start..start + FILES_PER_CHECK * tiered.store.commit_log_file_size();
            let subject = Some((start, Some(last).filter(|it| it.from.offset < offsets.end)));
            if subject == checked && host.monotonic() < next_check {
                continue;
            }
            let until = match self.first_incomplete(&catalog, offsets.clone()).await {
                Ok(incomplete) => {
                    (checked, was_intact) = (subject, incomplete.is_none());
                    next_check = host.monotonic().plus(tiered.options.copy_ms);
                    // The file before it stays, too, because a new copy goes on from an index of the local log.
                    incomplete.map_or(offsets.end.min(last.to.offset), |at| at.saturating_sub(1))
                }
                // Otherwise an outage of the object store would fill the disk with files that have a copy.
                Err(_) if was_intact => u64::MAX,
                Err(_) => continue,
            };
            lock(&tiered.status).present_until = until;
            tiered.allow_deletions();
        }
    }

    /// The physical offset of the first index in a range that is lost or lacks a segment.
    async fn first_incomplete(
        &self,
        catalog: &ObjectCatalog,
        offsets: Range<u64>,
    ) -> Result<Option<u64>> {
        let (objects, reader) = (&self.tiered.objects, self.tiered.cache.reader());
        // The index before them comes into the cache, too, because each query by key needs its time.
        intact(catalog.indexes.containing(&reader, offsets.start.saturating_sub(1)).await)?;
        let Some(indexes) = intact(catalog.indexes.all_in(&reader, offsets.clone()).await)? else {
            return Ok(Some(offsets.start));
        };
        let (Some(first), Some(last)) = (indexes.first(), indexes.last()) else { return Ok(None) };
        let listed = objects.list(ObjectKind::Segment, first.from.offset..last.to.offset).await?;
        for index in indexes {
            let incomplete = Ok(Some(index.from.offset));
            let Some(head) = intact(objects.head(index).await)? else { return incomplete };
            if let Some(&missing) = head.segments.iter().find(|it| !listed.contains_key(it)) {
                objects.note_missing(missing);
                return incomplete;
            }
        }
        Ok(None)
    }
}
