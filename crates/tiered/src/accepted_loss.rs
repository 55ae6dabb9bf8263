//! Gives up the objects that are gone for good. Consumers then go on after them, and no tool reports them.
//! Nothing is deleted for that: an empty object says which range is lost.

use std::ops::{Range, RangeInclusive};

use futures_util::{StreamExt, TryStreamExt, stream};
use skua_protocol::Millis;

use crate::backup::Backup;
use crate::chain::IndexChain;
use crate::error::{Result, TieredError, intact};
use crate::name::{LogPosition, ObjectKind, ObjectName};
use crate::object::VerifiedObject;

/// The most ranges that one search returns.
const LOST_RANGES_MAX: usize = 1000;

/// A part of the log whose objects are missing or damaged, or cannot be found without those that are.
#[derive(Clone, Copy, Debug)]
pub struct LostRange {
    from: LogPosition,
    to: LogPosition,
    /// Its records were stored after the first time, and not after the second one. The first time is 0 if it
    /// is not known.
    pub times: (Millis, Millis),
    /// The start object for the indexes of this range, if the log begins with it.
    start: Option<ObjectName>,
}

impl LostRange {
    /// The physical offsets.
    pub fn offsets(&self) -> Range<u64> {
        self.from.offset..self.to.offset
    }
}

/// Goes along a chain, and joins the lost objects that follow each other.
#[derive(Default)]
struct LostRanges {
    ranges: Vec<LostRange>,
    /// The store time of the last record so far.
    time: Millis,
    /// The last object was a segment, so its index is intact.
    has_index: bool,
}

impl LostRanges {
    fn pass(&mut self, name: ObjectName, is_lost: bool) {
        let time = self.time.max(name.time);
        // A loss of indexes gets a range of its own, because brokers find the index before it by that point.
        let had_index = std::mem::replace(&mut self.has_index, name.kind == ObjectKind::Segment);
        let may_join = self.has_index || !had_index;
        match self.ranges.last_mut().filter(|last| may_join && last.to == name.from) {
            _ if !is_lost => {}
            Some(last) => (last.to, last.times.1) = (name.to, time),
            None => {
                let ObjectName { from, to, .. } = name;
                self.ranges.push(LostRange { from, to, times: (self.time, time), start: None });
            }
        }
        self.time = time;
    }
}

impl Backup {
    /// Reads the indexes of the current generation that have records of these store times, and their
    /// segments. Returns the losses that are not accepted yet. `progress` is as for [`verify`](Self::verify).
    pub async fn find_losses(
        &self,
        times: RangeInclusive<Millis>,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Vec<LostRange>> {
        let nth = self.current_generation().await?;
        let generation = &self.generations()[nth];
        let (mut chain, mut found) = (generation.indexes.clone(), LostRanges::default());
        let Range { start, end } = self.offsets_of(generation, &times).await?;
        let end = end.min(chain.end().unwrap_or_default().offset);
        let mut at = match start.checked_sub(1).filter(|_| start > generation.from().0) {
            Some(last) => chain.containing(&self.reader(), last).await?.map(|it| it.to),
            None => chain.start(),
        }
        .unwrap_or_default();
        while at.offset < end && found.ranges.len() < LOST_RANGES_MAX {
            let index = self.index_from(nth, &mut chain, at).await?;
            let is_new = |it: &ObjectName| !chain.without_lost(it.offsets()).is_empty();
            let whole = match index.kind {
                ObjectKind::Index if is_new(&index) => self.whole_unless_lost(index).await?,
                _ => None,
            };
            let segments = whole.map_or_else(Vec::new, |it| it.head.segments);
            if segments.is_empty() {
                found.pass(index, is_new(&index));
            }
            let check = async |name: ObjectName| {
                let is_lost = is_new(&name) && self.whole_unless_lost(name).await?.is_none();
                Ok::<_, TieredError>((name, is_lost))
            };
            let checked = stream::iter(segments).map(check).buffered(self.parallel);
            let checked: Vec<_> = checked.try_collect().await?;
            checked.into_iter().for_each(|(name, is_lost)| found.pass(name, is_lost));
            at = index.to;
            progress(at.offset.min(end) - start, end - start);
        }
        if let Some(first) = found.ranges.first_mut().filter(|it| Some(it.from) == chain.start()) {
            first.start = self.start_before(&chain, first.to).await?;
        }
        Ok(found.ranges)
    }

    /// Lets the brokers go on after a lost range. They notice that within `tieredStoreCopyMillis`.
    pub async fn accept_loss(
        &self,
        &LostRange { from, to, times, start }: &LostRange,
    ) -> Result<()> {
        self.objects.put_name(ObjectName::new(ObjectKind::Lost, from, to, times.1)).await?;
        match start {
            Some(start) => self.objects.put_name(start).await,
            None => Ok(()),
        }
    }

    /// An archived object is an error, because it is not lost.
    async fn whole_unless_lost(&self, name: ObjectName) -> Result<Option<VerifiedObject>> {
        match self.objects.whole(name).await {
            Err(TieredError::Missing(_) | TieredError::Damaged(_)) => Ok(None),
            whole => whole.map(Some),
        }
    }

    /// The index that begins at a point. If it cannot be found, returns a name for the range up to the next
    /// one that can.
    async fn index_from(
        &self,
        nth: usize,
        chain: &mut IndexChain,
        point: LogPosition,
    ) -> Result<ObjectName> {
        let reader = self.reader();
        if let Some(index) = intact(chain.containing(&reader, point.offset).await)?.flatten() {
            return Ok(index);
        }
        let next = chain.next_known(&reader, point.offset).await?;
        // A listing also shows the hidden indexes, unless another generation branches off here.
        let mut may_branch = false;
        for (_, other) in self.generations().iter().enumerate().filter(|(other, _)| *other != nth) {
            may_branch |= other.to().0 > point.offset
                && intact(other.indexes.has_point(&reader, next.from).await)? != Some(true);
        }
        let mut listing = self.objects.listing(ObjectKind::Index, point.offset..next.from.offset);
        let listed = listing.next_page().await?.unwrap_or_default().into_keys();
        let fits = |it: &ObjectName| {
            (it.from == point || it.from.offset > point.offset) && it.to.offset <= next.from.offset
        };
        let first = listed.filter(|_| !may_branch).find(fits).unwrap_or(next);
        if first.from == point {
            chain.add_before_lost(first);
            return Ok(first);
        }
        Ok(ObjectName::new(ObjectKind::Lost, point, first.from, first.time))
    }

    /// The start object for the index that has a point. With it, queues begin at their first messages.
    async fn start_before(
        &self,
        chain: &IndexChain,
        point: LogPosition,
    ) -> Result<Option<ObjectName>> {
        let reader = self.reader();
        let index = intact(chain.containing(&reader, point.offset).await)?.flatten();
        let Some(index) = index.filter(|it| Some(it.from) != chain.start()) else {
            return Ok(None);
        };
        let head = intact(reader.head(index).await)?;
        let before = head.and_then(|head| head.links.last().map(|link| link.name));
        Ok(before.map(|it| ObjectName::new(ObjectKind::Start, index.from, index.from, it.time)))
    }
}
