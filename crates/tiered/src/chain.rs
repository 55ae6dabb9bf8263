//! The indexes of one log. Their number grows with the log, so nobody lists or keeps them all.
//!
//! They form a skip list: each index links to the 16 before it, to every 16th of the 256 before it, and so
//! on. So a reader reaches any of 15 million indexes by five heads.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::cache::ObjectReader;
use crate::error::{Result, TieredError, intact};
use crate::name::{LogPosition, ObjectName};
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
}

impl IndexChain {
    /// `links` are those in the head of `last`.
    pub(crate) fn new(last: ObjectName, links: &[IndexLink]) -> Self {
        let number = links.last().map_or(0, |before| before.number.saturating_add(1));
        let known = links.iter().copied().chain([IndexLink { number, name: last }]).collect();
        Self { known, expired: None }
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

    /// Takes the last one of the sorted `starts` that lies on this chain. `known` is one that does.
    pub(crate) async fn find_start(
        &mut self,
        reader: &ObjectReader,
        starts: &[ObjectName],
        known: Option<ObjectName>,
    ) -> Result<()> {
        self.expired = known;
        for &start in starts.iter().rev() {
            if known.is_some_and(|known| start.to.offset <= known.to.offset) {
                break;
            }
            if intact(self.has_point(reader, start.to).await)? == Some(true) {
                self.expired = Some(start);
                break;
            }
        }
        Ok(())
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
        let (mut links, mut later) = (self.known.clone(), BTreeSet::new());
        let (mut asked, mut faults) = (Vec::new(), Vec::new());
        while asked.len() < HEAD_READS_MAX && faults.len() < LOST_HEADS_MAX {
            let names = links.drain(..).map(|it| it.name).filter(|it| it.to.offset > offsets.start);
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
                Ok(head) => links.extend(&head.links),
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

    /// The start of the first index after a physical offset that no lost indexes hide.
    pub(crate) async fn next_known(&self, reader: &ObjectReader, offset: u64) -> Result<u64> {
        let mut end = self.end().unwrap_or_default().offset;
        while let Some(some) = intact(self.some_in(reader, offset..end).await)?
            && let Some(first) = some.first().filter(|first| first.from.offset > offset)
        {
            end = first.from.offset;
        }
        Ok(end)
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
        while let some = self.some_in(reader, offsets.clone()).await?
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
