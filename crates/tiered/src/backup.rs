//! The objects of a broker name, as tools see them: which logs they hold, and whether they are intact.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use skua_protocol::Millis;
use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::record::Record;
use skua_store::Disk;

use crate::bucket::{Bucket, TieredRuntime};
use crate::cache::{ObjectCache, ObjectReader};
use crate::claim::{Claim, ClaimFile, ClaimState, FolderClaims};
use crate::error::{Result, TieredError, intact};
use crate::generation::{BackupGeneration, FolderScan};
use crate::name::{ObjectKind, ObjectName, ObjectsByEnd};
use crate::objects::ObjectClient;
use crate::options::{ObjectSizes, SnapshotPosition, ToolOptions};
use crate::restore_plan::refuse;
use crate::segment::{entries, point_at};
use crate::tiered_store::MarkerFile;

/// The most heads that a tool fetches at a time.
pub(crate) const CONCURRENT_HEADS_MAX: usize = 16;
/// `verify` checks the objects of so many indexes in one go.
const INDEXES_PER_BATCH: usize = 16;
/// `verify` ends after so many faults.
const FAULTS_MAX: usize = 1000;

/// The generations of a broker name.
pub struct Backup {
    pub(crate) objects: Arc<ObjectClient>,
    /// The URL and the folder below it.
    location: (String, String),
    cache: Arc<ObjectCache>,
    pub(crate) snapshot_position: SnapshotPosition,
    pub(crate) parallel: usize,
    generations: Vec<BackupGeneration>,
    /// Bad objects that belong to no generation.
    faults: BTreeMap<ObjectName, TieredError>,
}

impl Backup {
    /// `folder` is `CLUSTER/BROKER` below `url`. This only reads, so a broker may be running.
    pub async fn open(
        (bucket, host): (Arc<dyn Bucket>, Arc<dyn TieredRuntime>),
        (url, folder): (&str, &str),
        snapshot_position: SnapshotPosition,
        options: ToolOptions,
    ) -> Result<Self> {
        let objects = Arc::new(ObjectClient::new(bucket, host, folder, Some(options)));
        let cache = Arc::new(ObjectCache::new(objects.clone(), ObjectSizes::default().cache));
        let FolderScan { generations: mut all, faults, .. } = FolderScan::run(&cache).await?;
        let (parallel, generations) = (options.parallel.max(1), Vec::new());
        let location = (url.to_owned(), folder.to_owned());
        let mut backup =
            Self { objects, location, cache, snapshot_position, parallel, generations, faults };
        all.sort_by_key(|it| (it.to(), it.indexes.end()));
        while let Some(mut next) = all.pop() {
            if !backup.has_all_of(&next).await? {
                if let Some(head) = intact(backup.reader().head(next.last_object()).await)? {
                    next.writer.clone_from(&head.writer);
                    (next.epoch, next.epoch_from) = (head.epoch, head.epoch_from);
                }
                backup.generations.push(next);
            }
        }
        backup.generations.sort_by_key(|it| (it.last_stored(), it.modified));
        // A master has made these indexes again.
        let indexed = backup.generations.iter().filter_map(|it| it.indexes.end()).max();
        backup.faults.retain(|name, error| {
            !matches!(error, TieredError::Missing(_))
                || indexed.is_none_or(|it| it.offset < name.to.offset)
        });
        // A tip proves that the log went on up to the end of its index.
        if let Some(newest) = backup.generations.last_mut() {
            let is_later =
                |it: &ObjectName| it.to.offset > newest.to().0 && it.time >= newest.last_stored();
            let lost = backup.faults.iter().find(|(name, _)| is_later(name)).map(|it| it.1.clone());
            newest.lost_end = newest.lost_end.take().or(lost);
        }
        Ok(backup)
    }

    /// The generations, sorted by the time of their last record.
    pub fn generations(&self) -> &[BackupGeneration] {
        &self.generations
    }

    pub(crate) fn reader(&self) -> ObjectReader {
        self.cache.reader()
    }

    /// Whether a master has copied more records since this backup was opened. They can have earlier times,
    /// if its clock was set back.
    pub(crate) async fn has_grown(&self) -> Result<bool> {
        for found in FolderScan::run(&self.cache).await?.generations {
            // An object without records makes a log longer, but leaves its last time as it is.
            if self.generations.iter().all(|known| known.last_stored() != found.last_stored())
                && !self.has_all_of(&found).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) fn claim_file(&self, disk: &Arc<dyn Disk>, root: &Path) -> ClaimFile {
        ClaimFile::new(disk, root, &self.location.0, &self.location.1)
    }

    /// The claim of a new epoch for a log that ends at `offset`.
    pub(crate) async fn next_claim(&self, offset: u64) -> Result<Claim> {
        // The claims may be lost.
        let known = self.generations.iter().map(|it| it.epoch).max().unwrap_or(0);
        Ok(FolderClaims::list(&self.objects).await?.next(known, offset, self.objects.host.now()))
    }

    /// Ends the epoch of a master that has stopped with its whole log copied. No store of that epoch starts
    /// again, so a restore knows that it lacks nothing.
    pub async fn seal(&self, disk: &Arc<dyn Disk>, root: &Path) -> Result<()> {
        let end = MarkerFile::new(disk, root).final_copy()?;
        let (Some(end), Some(_lock)) = (end, disk.lock(&root.join("lock")).ok().flatten()) else {
            return refuse(format!(
                "{} is not the store of a master that has stopped with a complete backup. Stop all brokers \
                 of this name, check that each exits with 0, and run this at the last master",
                root.display()
            ));
        };
        let file = self.claim_file(disk, root);
        let claim = match FolderClaims::list(&self.objects).await?.judge(file.read()?) {
            ClaimState::Holds(claim) | ClaimState::Sealed(claim) => claim,
            _ => return refuse("the backup belongs to another store".to_owned()),
        };
        let Some(newest) = self
            .generations
            .iter()
            .rfind(|it| it.epoch == claim.epoch)
            .filter(|it| it.to().0 == end)
        else {
            return refuse(format!(
                "this broker has stopped at physical offset {end}, but the backup does not end there. Run \
                 this at the last master"
            ));
        };
        // First the file, because this store must not start beside a seal, even without the object store.
        file.write(ClaimState::Sealed(claim))?;
        claim.put_seal(&self.objects, newest.last_object().to).await
    }

    /// Whether a known generation has the whole log of `other`. Masters leave such ends behind when
    /// they stop between two steps.
    async fn has_all_of(&self, other: &BackupGeneration) -> Result<bool> {
        let end = other.last_object().to;
        for known in &self.generations {
            if let Some(name) = intact(self.segment_at(known, end.offset - 1).await)?.flatten()
                && (name.to == end
                    || intact(self.objects.whole(name).await)?
                        .is_some_and(|segment| point_at(&segment, end.offset) == Some(end)))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The segments of an index. A listing also has them, so a restore can do without the index.
    pub(crate) async fn segments_of(&self, index: ObjectName) -> Result<Vec<ObjectName>> {
        let error = match self.reader().head(index).await {
            Ok(head) => return Ok(head.segments.clone()),
            Err(error) if error.is_of_object() => error,
            Err(error) => return Err(error),
        };
        let listed = self.objects.list(ObjectKind::Segment, index.offsets()).await?;
        let chain = ObjectsByEnd::of(listed.into_keys()).chain_to(index.to);
        if chain.first().is_some_and(|first| first.from == index.from) {
            Ok(chain)
        } else {
            Err(error)
        }
    }

    /// The segments and tails of a generation that overlap a range of physical offsets.
    pub(crate) async fn segments_in(
        &self,
        generation: &BackupGeneration,
        offsets: Range<u64>,
    ) -> Result<Vec<ObjectName>> {
        let indexes = generation.indexes.all_in(&self.reader(), offsets.clone()).await?;
        let heads = stream::iter(indexes).map(|index| self.segments_of(index));
        let mut all: Vec<_> = heads.buffered(CONCURRENT_HEADS_MAX).try_concat().await?;
        all.extend(&generation.unindexed);
        all.retain(|it| it.to.offset > offsets.start && it.from.offset < offsets.end);
        Ok(all)
    }

    pub(crate) async fn segment_at(
        &self,
        generation: &BackupGeneration,
        offset: u64,
    ) -> Result<Option<ObjectName>> {
        Ok(self.segments_in(generation, offset..offset + 1).await?.pop())
    }

    /// Gives the records of the tables in a segment to `visit`, the newest first, until that returns a value.
    pub(crate) async fn find_table_change<T>(
        &self,
        segment: ObjectName,
        mut visit: impl FnMut(&Record<'_>) -> Option<T>,
    ) -> Result<Option<T>> {
        let pages =
            self.objects.head(segment).await?.pages_of_topics(METADATA_TOPIC..=METADATA_TOPIC);
        let pages = self.objects.pages(segment, &pages).await?;
        let all = pages.iter().flat_map(|page| entries(segment, page));
        let own = Vec::from_iter(all.filter(|it| it.topic == METADATA_TOPIC));
        Ok(own.iter().rev().filter_map(|it| Record::parse(it.bytes).ok()).find_map(|it| visit(&it)))
    }

    /// Reads the objects of every generation that have records of these store times, and plans restores.
    /// Returns the missing and damaged objects, and the generations that cannot be restored. `progress` gets
    /// the bytes of the logs that are checked, and the bytes of all.
    pub async fn verify(
        &self,
        times: RangeInclusive<Millis>,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Vec<TieredError>> {
        let (mut faults, mut refusals) =
            (Vec::from_iter(self.faults.values().cloned()), Vec::new());
        let mut ranges = Vec::new();
        for (nth, generation) in self.generations.iter().enumerate() {
            // A newer generation lets the objects expire that it shares with this one.
            let may_have_expired =
                generation.expired_at.is_some() && nth + 1 < self.generations.len();
            // Now, because a running master soon replaces the tails.
            refusals.extend(self.oldest_moment(nth).await?.err().filter(|_| !may_have_expired));
            faults.extend(generation.lost_end.clone());
            ranges.push((generation, self.offsets_of(generation, &times).await?));
        }
        let (mut done, all) = (0, ranges.iter().map(|(_, it)| it.end - it.start).sum());
        for (nth, (generation, offsets)) in ranges.iter().enumerate().rev() {
            let (mut at, newer) = (offsets.start, &self.generations[nth + 1..]);
            if generation.indexes.end().is_none_or(|end| end.offset < offsets.end) {
                self.check(generation.unindexed.clone(), &mut faults).await?;
            }
            while at < offsets.end && faults.len() < FAULTS_MAX {
                let batch =
                    self.next_batch(generation, newer, &mut at, offsets.end, &mut faults).await?;
                self.check(batch, &mut faults).await?;
                progress(done + at.min(offsets.end) - offsets.start, all);
            }
            done += offsets.end - offsets.start;
        }
        faults.sort_by_cached_key(ToString::to_string);
        faults.dedup();
        faults.append(&mut refusals);
        Ok(faults)
    }

    /// The physical offsets of the indexes and later objects that have records of these store times.
    pub(crate) async fn offsets_of(
        &self,
        generation: &BackupGeneration,
        times: &RangeInclusive<Millis>,
    ) -> Result<Range<u64>> {
        let (indexes, reader) = (&generation.indexes, self.reader());
        let before = intact(indexes.last_where(&reader, |it| it.time < *times.start()).await)?;
        let within = intact(indexes.last_where(&reader, |it| it.time <= *times.end()).await)?;
        let from = before.flatten().map_or(generation.from().0, |it| it.to.offset);
        // The index after those also has records of the last time.
        let last = within.map_or(u64::MAX, |it| it.map_or(from, |it| it.to.offset));
        Ok(from..last.saturating_add(1).min(generation.to().0).max(from))
    }

    /// The next indexes from `at` on with their segments, without those that a newer generation has.
    async fn next_batch(
        &self,
        generation: &BackupGeneration,
        newer: &[BackupGeneration],
        at: &mut u64,
        end: u64,
        faults: &mut Vec<TieredError>,
    ) -> Result<Vec<ObjectName>> {
        let (reader, mut batch) = (self.reader(), Vec::new());
        'indexes: for _ in 0..INDEXES_PER_BATCH {
            *at = generation.indexes.lost_at(*at).map_or(*at, |lost| lost.end);
            let index = match generation.indexes.containing(&reader, *at).await {
                Ok(Some(index)) if *at < end => index,
                Ok(_) => {
                    *at = end;
                    break;
                }
                // Several lost indexes hide those before them. The check goes on at one that is known.
                Err(error) if error.is_of_object() => {
                    faults.push(error);
                    *at = generation.indexes.next_known(&reader, *at).await?.from.offset;
                    continue;
                }
                Err(error) => return Err(error),
            };
            *at = index.to.offset;
            for other in newer {
                let same = intact(other.indexes.containing(&reader, index.from.offset).await)?;
                if same.flatten() == Some(index) {
                    continue 'indexes;
                }
            }
            batch.push(index);
            let segments = intact(self.segments_of(index).await)?.unwrap_or_default().into_iter();
            batch
                .extend(segments.filter(|it| generation.indexes.lost_at(it.from.offset).is_none()));
        }
        Ok(batch)
    }

    async fn check(&self, names: Vec<ObjectName>, faults: &mut Vec<TieredError>) -> Result<()> {
        let fetch = |name| async move { (name, self.objects.whole(name).await.map(drop)) };
        let mut fetched = stream::iter(names).map(fetch).buffered(self.parallel);
        while let Some((name, result)) = fetched.next().await {
            match result {
                // A running master has replaced it since the listing.
                Err(TieredError::Missing(_)) if name.kind == ObjectKind::Tail => {}
                Err(error) if error.is_of_object() => faults.push(error),
                result => result?,
            }
        }
        Ok(())
    }
}
