//! The objects of a broker name, as tools see them: which logs they hold, and whether they are intact.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use skua_protocol::{Millis, PhysicalOffset};

use crate::bucket::{Bucket, TieredRuntime};
use crate::error::{Result, TieredError};
use crate::name::{LogPosition, ObjectKind, ObjectName, ObjectsByEnd, leading_to};
use crate::objects::{ObjectClient, ObjectListing};
use crate::options::SnapshotPosition;
use crate::segment::point_at;

/// The time limit of a listing of all objects.
const LIST_TIMEOUT_MS: i64 = 3_600_000;
/// The most objects that a tool fetches at a time.
pub(crate) const CONCURRENT_FETCHES_MAX: usize = 3;

/// One log in the object store. A new generation begins when a master goes on from an earlier point: after
/// a restore, after a loss, or beside another master. Generations share the objects before that point.
#[derive(Clone, Debug)]
pub struct BackupGeneration {
    /// The address of the broker that wrote the last object.
    pub writer: String,
    /// A chain of segments and tails, which is never empty.
    pub(crate) log: Vec<ObjectName>,
    /// The indexes that end at a point of that chain, and the indexes before them.
    pub(crate) indexes: Vec<ObjectName>,
    /// When the last object was stored, by the clock of the object store.
    pub(crate) modified: Millis,
    pub(crate) has_gap: bool,
    /// The segments of the chain that only an index names.
    pub(crate) missing: Vec<ObjectName>,
    /// The start object before the chain, and when it was stored.
    pub(crate) start: Option<(ObjectName, Millis)>,
}

impl BackupGeneration {
    pub(crate) fn first(&self) -> LogPosition {
        self.log[0].from
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.log[self.log.len() - 1].to
    }

    pub fn from(&self) -> PhysicalOffset {
        PhysicalOffset(self.first().offset)
    }

    pub fn to(&self) -> PhysicalOffset {
        PhysicalOffset(self.last().offset)
    }

    /// Whether the objects that it has shared with another generation have expired there.
    pub(crate) fn is_orphaned(&self) -> bool {
        !self.first().is_root() && self.start.is_none() && !self.has_gap
    }

    /// The physical offsets before which objects are missing.
    pub(crate) fn gaps(&self) -> Vec<u64> {
        let first = self.first().offset;
        let ends: BTreeSet<_> = self.indexes.iter().map(|it| it.to).collect();
        let lacks_earlier = |it: &&ObjectName| it.from.offset > first && !ends.contains(&it.from);
        let gaps = self.indexes.iter().filter(lacks_earlier).map(|it| it.from.offset);
        self.has_gap.then_some(first).into_iter().chain(gaps).collect()
    }

    /// The store time of the last record.
    pub fn last_stored(&self) -> Millis {
        self.log.iter().rfind(|it| it.has_records()).map_or(Millis(0), |last| last.time)
    }

    pub fn objects(&self) -> usize {
        self.log.len() + self.indexes.len()
    }

    /// The bytes of all its objects, including those that it shares.
    pub fn bytes(&self) -> u64 {
        self.log.iter().chain(&self.indexes).map(|name| name.len).sum()
    }
}

/// A listing of all objects of a broker name.
pub struct Backup {
    pub(crate) objects: ObjectClient,
    pub(crate) snapshot_position: SnapshotPosition,
    generations: Vec<BackupGeneration>,
    /// The objects of the wrong length. They belong to no generation.
    pub(crate) cut: Vec<ObjectName>,
}

impl Backup {
    /// `folder` is `CLUSTER/BROKER`. This only reads, so a broker may be running.
    pub async fn open(
        bucket: Arc<dyn Bucket>,
        host: Arc<dyn TieredRuntime>,
        folder: &str,
        snapshot_position: SnapshotPosition,
    ) -> Result<Self> {
        let objects = ObjectClient::new(bucket, host, folder, LIST_TIMEOUT_MS);
        // The indexes first, because their segments are older than they are.
        let (mut cut, all) = (Vec::new(), 0..u64::MAX);
        let mut indexes = objects.list_with_cut(ObjectKind::Index, all.clone(), &mut cut).await?;
        let log = objects.list_with_cut(ObjectKind::Segment, all.clone(), &mut cut).await?;
        indexes.append(&mut objects.list(ObjectKind::Start, all).await?);
        let mut backup = Self { objects, snapshot_position, generations: Vec::new(), cut };
        let mut all = backup.find_generations(&indexes, &log).await?;
        all.sort_by_key(|it| it.to());
        while let Some(mut next) = all.pop() {
            if !backup.has_all_of(&next).await? {
                let head = intact(backup.objects.head(next.log[next.log.len() - 1]).await)?;
                next.writer = head.map(|head| head.writer).unwrap_or_default();
                backup.generations.push(next);
            }
        }
        backup.generations.sort_by_key(|it| (it.last_stored(), it.modified));
        Ok(backup)
    }

    /// The generations, sorted by the time of their last record.
    pub fn generations(&self) -> &[BackupGeneration] {
        &self.generations
    }

    /// Makes a generation of each end of a chain.
    async fn find_generations(
        &self,
        indexes: &ObjectListing,
        log: &ObjectListing,
    ) -> Result<Vec<BackupGeneration>> {
        let starts = indexes.iter().filter(|(it, _)| it.kind == ObjectKind::Start);
        let starts: Vec<_> = starts.map(|(name, modified)| (*name, *modified)).collect();
        let mut links = ObjectsByEnd::of(log.keys().copied().chain(starts.iter().map(|it| it.0)));
        let mut continued: BTreeSet<LogPosition> = log.keys().map(|it| it.from).collect();
        let indexes: Vec<_> =
            indexes.keys().copied().filter(|it| it.kind == ObjectKind::Index).collect();
        // An index knows the names of its missing segments, so these do not divide a generation.
        for &index in &indexes {
            let back = std::iter::successors(links.before(index.to), |it| links.before(it.from));
            let reached = back.map(|it| it.from).find(|it| it.offset <= index.from.offset);
            if reached != Some(index.from) && !links.is_expired(index) {
                let head = intact(self.objects.head(index).await)?;
                for segment in head.into_iter().flat_map(|head| head.segments) {
                    links.add(segment);
                    continued.insert(segment.from);
                }
            }
        }
        let mut generations = Vec::new();
        for end in links.ends().filter(|end| !continued.contains(end)) {
            let chain = links.chain_to(end);
            let (Some(first), Some(last)) = (chain.first(), chain.last()) else { continue };
            // Two masters may have divided the same records differently, so the end of an index can lie on
            // another path to the same point.
            let ends = || chain.iter().map(|it| it.to);
            let paths = leading_to(ends(), log.keys().copied().collect());
            let mut own = leading_to(ends().chain(paths.iter().map(|it| it.to)), indexes.clone());
            own.sort_by_key(|index| index.to);
            generations.push(BackupGeneration {
                writer: String::new(),
                indexes: own,
                modified: log.get(last).copied().unwrap_or_default(),
                has_gap: links.is_gap(*first),
                missing: chain.iter().copied().filter(|it| !log.contains_key(it)).collect(),
                start: starts.iter().copied().find(|(it, _)| it.to == first.from),
                log: chain,
            });
        }
        Ok(generations)
    }

    /// Whether a known generation has the whole log of `other`. Masters leave such ends behind when
    /// they stop between two steps.
    async fn has_all_of(&self, other: &BackupGeneration) -> Result<bool> {
        let end = other.last();
        for BackupGeneration { log, .. } in &self.generations {
            let covering = log.get(log.partition_point(|it| it.to.offset < end.offset));
            if let Some(&name) = covering.filter(|it| it.from.offset < end.offset)
                && let Some(segment) = intact(self.objects.whole(name).await)?
                && point_at(&segment, end.offset) == Some(end)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads every object of every generation, and plans restores. Returns the missing and damaged objects,
    /// and the generations that cannot be restored. `progress` gets the bytes that are checked, and the
    /// bytes of all objects.
    pub async fn verify(&self, mut progress: impl FnMut(u64, u64)) -> Result<Vec<TieredError>> {
        let damaged = |name: &ObjectName| TieredError::Damaged(self.objects.path(*name));
        let (mut names, mut faults) =
            (BTreeSet::<ObjectName>::new(), Vec::from_iter(self.cut.iter().map(damaged)));
        let mut refusals = Vec::new();
        for (nth, generation) in self.generations.iter().enumerate() {
            // Now, because a running master soon replaces the tails.
            let refusal =
                self.oldest_moment(nth).await?.err().filter(|_| !generation.is_orphaned());
            refusals.extend(refusal);
            // Another generation has let the objects before this offset expire.
            let last_missing = generation.missing.last().filter(|_| generation.is_orphaned());
            let kept_from = last_missing.map_or(generation.first(), |last| last.to).offset;
            let all = generation.log.iter().chain(&generation.indexes);
            names.extend(all.filter(|it| generation.has_gap || it.from.offset >= kept_from));
            faults.extend(generation.gaps().into_iter().map(TieredError::Gap));
            // Only a newer generation may have let the beginning of this one expire.
            if generation.is_orphaned() && nth + 1 == self.generations.len() {
                faults.push(TieredError::Gap(generation.first().offset));
            }
        }
        faults.dedup();
        let (mut done, all) = (0, names.iter().map(|name| name.len).sum());
        let mut unchecked: Vec<_> = names.iter().rev().copied().collect();
        while !unchecked.is_empty() {
            let fetch = |name| async move { (name, self.objects.whole(name).await) };
            let mut fetched = stream::iter(std::mem::take(&mut unchecked))
                .map(fetch)
                .buffered(CONCURRENT_FETCHES_MAX);
            while let Some((name, object)) = fetched.next().await {
                match object {
                    // An index may name another copy of a segment than the chain does.
                    Ok(object) => {
                        unchecked.extend(
                            object.head.segments.into_iter().filter(|it| names.insert(*it)),
                        );
                    }
                    // A running master has replaced it since the listing.
                    Err(TieredError::Missing(_)) if name.kind == ObjectKind::Tail => {}
                    Err(_) if self.cut.contains(&name) => {}
                    Err(error) if error.is_of_object() => faults.push(error),
                    Err(error) => return Err(error),
                }
                done += name.len;
                progress(done.min(all), all);
            }
        }
        faults.append(&mut refusals);
        Ok(faults)
    }
}

/// Turns a missing or damaged object into `None`.
pub(crate) fn intact<T>(fetched: Result<T>) -> Result<Option<T>> {
    match fetched {
        Err(error) if error.is_of_object() => Ok(None),
        fetched => fetched.map(Some),
    }
}
