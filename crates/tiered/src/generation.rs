//! Finds the logs in a folder without listing its history. The search begins at each tip and at the
//! beginning of the folder, and lists only the objects that follow there.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use skua_protocol::{Millis, PhysicalOffset};

use crate::cache::ObjectCache;
use crate::chain::IndexChain;
use crate::error::{Result, TieredError, intact};
use crate::name::{COVERED_BYTES_MAX, LogPosition, ObjectKind, ObjectName, ObjectsByEnd};
use crate::objects::ObjectListing;

/// The most indexes that cannot be read before the search stops to look for earlier ones.
const UNREADABLE_INDEXES_MAX: usize = 16;

/// One log in the object store. A new generation begins when a master goes on from an earlier point: after
/// a restore, after a loss, or beside another master. Generations share the objects before that point.
#[derive(Clone, Debug)]
pub struct BackupGeneration {
    /// The address of the broker that wrote the last object.
    pub writer: String,
    /// The number of restores and claims before its last object. A higher one replaces a lower one.
    pub epoch: u16,
    /// The physical offset at which that epoch starts.
    pub(crate) epoch_from: u64,
    pub(crate) indexes: IndexChain,
    /// The chain of segments and tails after the last index. It is not empty if there is no index.
    pub(crate) unindexed: Vec<ObjectName>,
    /// When the last object was stored, by the clock of the object store.
    pub(crate) modified: Millis,
    /// When its start object was stored.
    pub(crate) expired_at: Option<Millis>,
    /// Why the log is known to have had records after the end of this chain.
    pub(crate) lost_end: Option<TieredError>,
}

impl BackupGeneration {
    pub(crate) fn first(&self) -> LogPosition {
        self.indexes.start().or(self.unindexed.first().map(|it| it.from)).unwrap_or_default()
    }

    pub(crate) fn last_object(&self) -> ObjectName {
        self.unindexed.last().copied().or(self.indexes.last()).expect("a generation is not empty")
    }

    pub fn from(&self) -> PhysicalOffset {
        PhysicalOffset(self.first().offset)
    }

    pub fn to(&self) -> PhysicalOffset {
        PhysicalOffset(self.last_object().to.offset)
    }

    /// The ranges of physical offsets whose loss an operator has accepted.
    pub fn accepted_losses(&self) -> &[Range<u64>] {
        self.indexes.lost()
    }

    /// The store time of the last record.
    pub fn last_stored(&self) -> Millis {
        let last = self.unindexed.iter().copied().rfind(|it| it.has_records());
        last.or(self.indexes.last()).map_or(Millis(0), |last| last.time)
    }
}

/// The ends of all chains in a folder. Some of them may lie within another one.
#[derive(Default)]
pub(crate) struct FolderScan {
    pub generations: Vec<BackupGeneration>,
    /// The objects of the wrong length, and the indexes that cannot be read.
    pub faults: BTreeMap<ObjectName, TieredError>,
    starts: ObjectListing,
    /// The chains that end at a tip, or at an index that no tip leads to.
    chains: Vec<(IndexChain, Millis)>,
}

impl FolderScan {
    pub(crate) async fn run(cache: &Arc<ObjectCache>) -> Result<Self> {
        let tips = cache.objects.tips().await?;
        let mut scan = Self { starts: cache.objects.starts().await?, ..Self::default() };
        let tips = if tips.is_empty() { last_indexes(cache, 0..u64::MAX).await? } else { tips };
        scan.add_chains(cache, tips).await?;
        scan.find_ends(cache, (IndexChain::default(), Millis(0))).await?;
        let mut done = 0;
        while let Some(base) = scan.chains.get(done).cloned() {
            scan.find_ends(cache, base).await?;
            done += 1;
        }
        Ok(scan)
    }

    /// Takes the indexes before one that cannot be read.
    async fn add_chains(
        &mut self,
        cache: &Arc<ObjectCache>,
        mut lasts: ObjectListing,
    ) -> Result<()> {
        let (reader, starts) = (cache.reader(), Vec::from_iter(self.starts.keys().copied()));
        // The newest first, because a master may have made an index again.
        while let Some((&last, &modified)) = lasts.iter().max_by_key(|(_, modified)| **modified) {
            lasts.remove(&last);
            if self.faults.contains_key(&last)
                || self.chains.iter().any(|it| it.0.end() == Some(last.to))
            {
                continue;
            }
            match reader.head(last).await {
                Ok(head) => {
                    let mut chain = IndexChain::new(last, &head.links);
                    chain.read_start_folder(&reader, &starts).await?;
                    self.chains.push((chain, modified));
                }
                Err(error) if error.is_of_object() => {
                    self.faults.insert(last, error);
                    if self.faults.len() < UNREADABLE_INDEXES_MAX {
                        lasts.append(&mut indexes_before(cache, last.from.offset).await?);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The indexes of all known chains that have a physical offset.
    async fn known_at(&self, cache: &Arc<ObjectCache>, offset: u64) -> Result<Vec<ObjectName>> {
        let mut known = Vec::new();
        for (chain, _) in &self.chains {
            known.extend(intact(chain.containing(&cache.reader(), offset).await)?.flatten());
        }
        Ok(known)
    }

    /// The ends of the indexes that follow `base`, or that begin a chain. Adds their chains if they are new.
    async fn next_ends(
        &mut self,
        cache: &Arc<ObjectCache>,
        base: Option<LogPosition>,
    ) -> Result<BTreeSet<LogPosition>> {
        let follows = |it: &ObjectName| base.map_or(it.from.is_root(), |base| it.from == base);
        let offsets = base.map_or(0..u64::MAX, |base| base.offset..base.offset + 1);
        let mut listed = cache.objects.listing(ObjectKind::Index, offsets);
        let mut next = listed.next_page().await?.unwrap_or_default();
        next.retain(|it, _| follows(it));
        let known = match base {
            Some(base) => self.known_at(cache, base.offset).await?,
            None => self.chains.iter().filter_map(|(chain, _)| chain.root()).collect(),
        };
        let mut ends = BTreeSet::from_iter(known.into_iter().filter(follows).map(|it| it.to));
        let count = self.chains.len();
        next.retain(|it, _| !ends.contains(&it.to));
        self.add_chains(cache, next).await?;
        let added = self.chains[count..].iter().filter_map(|(chain, _)| chain.last());
        ends.extend(added.filter(follows).map(|it| it.to));
        Ok(ends)
    }

    /// Makes a generation of each chain of objects that begins at the last index of `indexes`, and that
    /// reaches no further index. Without an index, the chains begin at a root.
    async fn find_ends(
        &mut self,
        cache: &Arc<ObjectCache>,
        (indexes, modified): (IndexChain, Millis),
    ) -> Result<()> {
        let (objects, base) = (&cache.objects, indexes.end());
        let mut indexed = self.next_ends(cache, base).await?;
        // The objects of the last index show that those of other generations beside them have no hole.
        let from = indexes.last().map_or(0, |last| last.from.offset);
        let mut listing = objects.listing(ObjectKind::Segment, from..u64::MAX);
        let (mut listed, mut links) = (ObjectListing::new(), ObjectsByEnd::default());
        let mut ends = BTreeSet::from_iter(base.filter(|_| indexed.is_empty()));
        let mut reached = BTreeSet::from_iter(base);
        while let Some(page) = listing.next_page().await? {
            for &name in page.keys() {
                let is_root = base.is_none() && name.from.is_root();
                if is_root || reached.contains(&name.from) && !indexed.contains(&name.from) {
                    links.add(name);
                    ends.remove(&name.from);
                    if reached.insert(name.to) && !indexed.contains(&name.to) {
                        ends.insert(name.to);
                    }
                }
            }
            listed.extend(page);
            let at = listed.last_key_value().map_or(0, |(last, _)| last.from.offset);
            if reached.last().is_none_or(|last| last.offset < at) || !listing.has_more() {
                break;
            }
            // Two masters may have divided the same records differently, so a chain can pass an index.
            let passed = self.known_at(cache, at).await?.into_iter().map(|it| it.to);
            indexed.extend(passed.filter(|end| Some(*end) != base));
        }
        let damaged = |it: &ObjectName| (*it, TieredError::Damaged(objects.path(*it)));
        self.faults.extend(listing.cut.iter().map(damaged));
        let expired_at = indexes.expired().and_then(|start| self.starts.get(&start).copied());
        let mut found = Vec::new();
        for end in ends.into_iter().filter(|end| !indexed.contains(end)) {
            let unindexed = links.chain_to(end);
            let cut = listing.cut.iter().find(|it| it.offsets().contains(&end.offset));
            found.push(BackupGeneration {
                writer: String::new(),
                epoch: 0,
                epoch_from: 0,
                indexes: indexes.clone(),
                modified: unindexed.last().map_or(modified, |last| listed[last]),
                expired_at,
                lost_end: cut.map(|it| damaged(it).1),
                unindexed,
            });
        }
        let is_passed = |it: &BackupGeneration| {
            let mut lasts = self.chains.iter().filter_map(|(chain, _)| chain.last());
            lasts.any(|last| last.to.offset > it.to().0 && last.time >= it.last_stored())
        };
        if let Some(newest) = found.iter_mut().max_by_key(|it| it.last_stored())
            && !is_passed(newest)
        {
            let hole = hole_after(cache, newest, &listed).await?;
            newest.lost_end = newest.lost_end.take().or(hole);
        }
        self.generations.append(&mut found);
        Ok(())
    }
}

/// The indexes in a range of physical offsets that no other one there follows.
async fn last_indexes(cache: &ObjectCache, offsets: Range<u64>) -> Result<ObjectListing> {
    let mut listed = cache.objects.list(ObjectKind::Index, offsets).await?;
    let continued = BTreeSet::from_iter(listed.keys().map(|it| it.from));
    listed.retain(|it, _| !continued.contains(&it.to));
    Ok(listed)
}

/// The last indexes before a physical offset. The listing goes further back until it has one.
async fn indexes_before(cache: &ObjectCache, end: u64) -> Result<ObjectListing> {
    let mut len = COVERED_BYTES_MAX;
    loop {
        let found = last_indexes(cache, end.saturating_sub(len)..end).await?;
        if !found.is_empty() || len >= end {
            return Ok(found);
        }
        len = len.saturating_mul(16);
    }
}

/// Looks for later objects that follow no other one, and whose master had stored all before them.
async fn hole_after(
    cache: &ObjectCache,
    generation: &BackupGeneration,
    listed: &ObjectListing,
) -> Result<Option<TieredError>> {
    let is_later = |it: &&ObjectName| {
        it.from.offset > generation.to().0
            && it.has_records()
            && it.time >= generation.last_stored()
    };
    let Some(&last) = listed.keys().rfind(is_later) else { return Ok(None) };
    let first = ObjectsByEnd::of(listed.keys().copied()).chain_to(last.to)[0];
    let is_lost = first.from.offset > generation.to().0
        && intact(cache.objects.head(last).await)?.is_some_and(|it| it.copied > generation.to().0);
    Ok(is_lost.then_some(TieredError::Gap(first.from.offset)))
}
