//! The indexes of one log. Their number grows with the log, so nobody lists or keeps them all.
//!
//! They form a skip list: each index links to the 16 before it, to every 16th of the 256 before it, and so
//! on. So a reader reaches any of 15 million indexes by five heads.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::cache::ObjectReader;
use crate::error::{Result, TieredError, intact};
use crate::name::{COVERED_BYTES_MAX, LogPosition, ObjectKind, ObjectName};
use crate::object::IndexLink;

/// Each level of links has `1 << LEVEL_BITS` of them.
const LEVEL_BITS: u32 = 4;
/// The most indexes that [`IndexChain::some_in`] returns.
const SAMPLE_LEN_MAX: usize = 16;
/// The most heads that are read to find one index, and the most of them that may be lost.
const HEAD_READS_MAX: usize = 32;
const LOST_HEADS_MAX: usize = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct IndexChain {
    /// The links of the last index, and that index. The first one is the root, even if it has expired.
    known: Vec<IndexLink>,
    /// The start object before which the chain has expired.
    expired: Option<ObjectName>,
    /// The ranges of physical offsets whose loss an operator has accepted. They ascend, and do not touch.
    lost: Vec<Range<u64>>,
    /// The indexes before these ranges. The lost indexes may have had the only links to them.
    before_lost: Vec<ObjectName>,
}

impl IndexChain {
    /// `links` are those in the head of `last`.
    pub(crate) fn new(last: ObjectName, links: &[IndexLink]) -> Self {
        let number = links.last().map_or(0, |before| before.number.saturating_add(1));
        let known = links.iter().copied().chain([IndexLink { number, name: last }]).collect();
        Self { known, ..Self::default() }
    }

    /// The links for the index that follows the last one.
    pub(crate) fn next_links(&self) -> Vec<IndexLink> {
        let next = self.known.last().map_or(0, |last| u64::from(last.number) + 1);
        let is_kept = |link: &IndexLink| {
            let level = link.number.trailing_zeros() / LEVEL_BITS;
            next - u64::from(link.number) <= 1 << ((level + 1) * LEVEL_BITS)
        };
        self.known.iter().copied().filter(is_kept).collect()
    }

    pub(crate) fn root(&self) -> Option<ObjectName> {
        self.known.first().map(|link| link.name)
    }

    pub(crate) fn last(&self) -> Option<ObjectName> {
        self.known.last().map(|link| link.name)
    }

    /// Whether this is the last index or one of its links.
    pub(crate) fn links_to(&self, index: ObjectName) -> bool {
        self.known.iter().any(|link| link.name == index)
    }

    pub(crate) fn expired(&self) -> Option<ObjectName> {
        self.expired
    }

    /// The beginning of the part that has not expired.
    pub(crate) fn start(&self) -> Option<LogPosition> {
        self.expired.or(self.root()).map(|it| it.from)
    }

    pub(crate) fn end(&self) -> Option<LogPosition> {
        self.last().map(|last| last.to)
    }

    pub(crate) fn lost(&self) -> &[Range<u64>] {
        &self.lost
    }

    /// The accepted loss that has a physical offset.
    pub(crate) fn lost_at(&self, offset: u64) -> Option<Range<u64>> {
        let next = self.lost.partition_point(|it| it.end <= offset);
        self.lost.get(next).filter(|it| it.contains(&offset)).cloned()
    }

    /// The parts of a range of physical offsets that are outside of all accepted losses.
    pub(crate) fn without_lost(&self, offsets: Range<u64>) -> Vec<Range<u64>> {
        let starts = [0].into_iter().chain(self.lost.iter().map(|it| it.end));
        let ends = self.lost.iter().map(|it| it.start).chain([u64::MAX]);
        let parts = starts.zip(ends).map(|(from, to)| from.max(offsets.start)..to.min(offsets.end));
        parts.filter(|it| !it.is_empty()).collect()
    }

    /// Makes an index of this chain reachable without the links of later ones.
    pub(crate) fn add_before_lost(&mut self, index: ObjectName) {
        self.before_lost.push(index);
    }

    /// Takes over what an earlier chain of the same log has [found](Self::read_start_folder).
    pub(crate) fn continuing(self, earlier: &Self) -> Self {
        Self { known: self.known, ..earlier.clone() }
    }

    /// Takes the last start and all accepted losses that lie on this chain. `listed` is sorted.
    pub(crate) async fn read_start_folder(
        &mut self,
        reader: &ObjectReader,
        listed: &[ObjectName],
    ) -> Result<()> {
        // The later objects first, because they make earlier indexes reachable.
        for &name in listed.iter().rev() {
            let expired_until = self.expired.map_or(0, |start| start.to.offset);
            if name.to.offset <= expired_until {
                continue;
            }
            if name.kind == ObjectKind::Lost {
                self.add_lost(reader, name).await?;
            } else if intact(self.has_point(reader, name.to).await)? == Some(true) {
                self.expired = Some(name);
            }
        }
        Ok(())
    }

    async fn add_lost(&mut self, reader: &ObjectReader, name: ObjectName) -> Result<()> {
        let Range { start, end } = name.offsets();
        let is_known = self.lost_at(start).is_some_and(|it| it.end >= end);
        // The objects after a loss can be lost, too. Then only the later loss shows the chain.
        if is_known || self.lost_at(end).is_none() && !self.has_boundary(reader, name.to).await? {
            return Ok(());
        }
        let near = start.saturating_sub(COVERED_BYTES_MAX)..start;
        let listed = reader.cache.objects.list(ObjectKind::Index, near).await?;
        self.before_lost.extend(listed.into_keys().filter(|it| it.to == name.from));
        let touching = self.lost.extract_if(.., |it| it.start <= end && start <= it.end);
        let joined = touching.fold(start..end, |a, b| a.start.min(b.start)..a.end.max(b.end));
        self.lost.insert(self.lost.partition_point(|it| it.start < start), joined);
        Ok(())
    }

    /// Whether a segment is known to begin or end at a point.
    async fn has_boundary(&self, reader: &ObjectReader, point: LogPosition) -> Result<bool> {
        let has_boundary = async {
            Ok(match self.containing(reader, point.offset).await? {
                Some(index) if index.from.offset == point.offset => index.from == point,
                Some(index) => reader.head(index).await?.segments.iter().any(|it| it.to == point),
                None => self.end() == Some(point),
            })
        };
        Ok(intact(has_boundary.await)? == Some(true))
    }

    /// Whether an index begins or ends at a point. Such a point must not have expired.
    pub(crate) async fn has_point(
        &self,
        reader: &ObjectReader,
        point: LogPosition,
    ) -> Result<bool> {
        let next = self.containing(reader, point.offset).await?;
        Ok(next.map(|next| next.from).or(self.end()) == Some(point))
    }

    /// Some indexes that overlap a range of physical offsets, oldest first. Returns none only if the chain
    /// has none there that has not expired.
    pub(crate) async fn some_in(
        &self,
        reader: &ObjectReader,
        offsets: Range<u64>,
    ) -> Result<Vec<ObjectName>> {
        let (Some(start), Some(end)) = (self.start(), self.end()) else { return Ok(Vec::new()) };
        let offsets = offsets.start.max(start.offset)..offsets.end.min(end.offset);
        if offsets.is_empty() {
            return Ok(Vec::new());
        }
        let known = self.known.iter().map(|it| it.name).chain(self.before_lost.iter().copied());
        let (mut links, mut later) = (BTreeSet::from_iter(known), BTreeSet::new());
        let (mut asked, mut faults) = (Vec::new(), Vec::new());
        while asked.len() < HEAD_READS_MAX && faults.len() < LOST_HEADS_MAX {
            let names = std::mem::take(&mut links).into_iter();
            let names = names.filter(|it| it.to.offset > offsets.start);
            let (inside, after): (Vec<_>, Vec<_>) =
                names.partition(|it| it.from.offset < offsets.end);
            if !inside.is_empty() {
                let step = inside.len().div_ceil(SAMPLE_LEN_MAX);
                return Ok(inside.into_iter().step_by(step).collect());
            }
            // The nearest later index has the finest links. The one after it has nearly the same, so a lost
            // index hides no other.
            later.extend(after.into_iter().filter(|it| !asked.contains(it)));
            let Some(next) = later.pop_first() else { break };
            asked.push(next);
            match reader.head(next).await {
                Ok(head) => links.extend(head.links.iter().map(|it| it.name)),
                Err(error) if error.is_of_object() => faults.push(error),
                Err(error) => return Err(error),
            }
        }
        Err(faults.into_iter().next().unwrap_or(TieredError::Gap(offsets.end)))
    }

    /// The index that has a physical offset.
    pub(crate) async fn containing(
        &self,
        reader: &ObjectReader,
        offset: u64,
    ) -> Result<Option<ObjectName>> {
        Ok(self.some_in(reader, offset..offset.saturating_add(1)).await?.pop())
    }

    /// All indexes that overlap a range of physical offsets, oldest first.
    pub(crate) async fn all_in(
        &self,
        reader: &ObjectReader,
        offsets: Range<u64>,
    ) -> Result<Vec<ObjectName>> {
        let (mut all, mut at) =
            (Vec::new(), offsets.start.max(self.start().unwrap_or_default().offset));
        while at < offsets.end
            && let Some(index) = self.containing(&reader.cache.reader(), at).await?
        {
            all.push(index);
            at = index.to.offset;
        }
        Ok(all)
    }

    /// The first index after a physical offset that no lost indexes hide. The chain must not be empty.
    pub(crate) async fn next_known(
        &self,
        reader: &ObjectReader,
        offset: u64,
    ) -> Result<ObjectName> {
        let mut next = self.last().ok_or(TieredError::Gap(offset))?;
        while let Some(some) = intact(self.some_in(reader, offset..next.from.offset).await)?
            && let Some(&first) = some.first().filter(|first| first.from.offset > offset)
        {
            next = first;
        }
        Ok(next)
    }

    /// Like [`some_in`](Self::some_in), but does not fail for the indexes of accepted losses.
    async fn some_around_lost(
        &self,
        reader: &ObjectReader,
        offsets: Range<u64>,
    ) -> Result<Vec<ObjectName>> {
        match self.some_in(reader, offsets.clone()).await {
            Err(error) if error.is_of_object() && !self.lost.is_empty() => {}
            some => return some,
        }
        for part in self.without_lost(offsets) {
            let some = self.some_in(reader, part).await?;
            if !some.is_empty() {
                return Ok(some);
            }
        }
        Ok(Vec::new())
    }

    /// Bisects the chain. Returns the last index for which `is_before` holds.
    pub(crate) async fn last_where(
        &self,
        reader: &ObjectReader,
        is_before: impl Fn(ObjectName) -> bool,
    ) -> Result<Option<ObjectName>> {
        if let Some(last) = self.last().filter(|last| is_before(*last)) {
            return Ok(Some(last));
        }
        let (mut offsets, mut found) = (0..u64::MAX, None);
        while let some = self.some_around_lost(reader, offsets.clone()).await?
            && let Some(&middle) = some.get(some.len() / 2)
        {
            if is_before(middle) {
                (offsets.start, found) = (middle.to.offset, Some(middle));
            } else {
                offsets.end = middle.from.offset;
            }
        }
        Ok(found)
    }
}
