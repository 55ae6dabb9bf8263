//! Decides which part of which generation a restore fetches, and what it will lack. A plan reads only a few
//! objects, however long the history is.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use skua_coverage::PastBug;
use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset};

use crate::backup::{Backup, CONCURRENT_HEADS_MAX};
use crate::claim::FolderClaims;
use crate::error::{Result, TieredError, intact};
use crate::generation::BackupGeneration;
use crate::index::rows;
use crate::name::{ObjectKind, ObjectName};
use crate::segment::{StoredEntry, in_log_order};

/// The most heads that a plan reads to learn what the broker needed. Without an answer, the restore
/// fetches the whole generation.
const HEADER_READS_MAX: usize = 128;
/// A plan looks for the objects of so many log files before the part that it fetches.
const CHECKED_FILES_MAX: u64 = 64;

/// The part of a generation that a restore fetches.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    /// The position in [`Backup::generations`].
    pub generation: usize,
    /// The new store has the log between these offsets.
    pub from: PhysicalOffset,
    pub to: PhysicalOffset,
    /// The store time of its last record.
    pub last_stored: Millis,
    /// No object shows that the restored log has all records up to the wanted moment.
    pub may_lack_end: bool,
    /// The log ends at a seal, so no broker has had a later record.
    pub is_sealed: bool,
    /// The messages up to this store time have expired.
    pub expired_until: Option<Millis>,
    /// Why the restored broker surely lacks messages of its moment.
    pub losses: Vec<TieredError>,
    /// The objects before this offset were not looked for, except the first ones.
    pub unchecked_until: Option<PhysicalOffset>,
    /// The topics whose messages of that moment were erased later. They have no content.
    pub erased_topics: Vec<String>,
    pub(crate) skips_damage: bool,
    /// The physical offset at which the first index of the generation begins, even if it has expired.
    pub(crate) root: u64,
    /// The new store must begin at or before this offset, because the broker finds its objects by it.
    latest_start: u64,
    pub(crate) file_size: u64,
    pub(crate) segments: Vec<ObjectName>,
    /// The pages with the rows of the last intact index before `to`, if there is one.
    pub(crate) rows: Option<Vec<Bytes>>,
    /// The topics that the restored part of the log deletes. The restore fills this.
    pub(crate) deleted_topics: BTreeSet<String>,
}

impl RestorePlan {
    /// By topic and queue id, the queue offset after the last message that an index has. Call this after the
    /// restore, because that finds the deleted topics.
    pub fn queue_ends(&self) -> BTreeMap<(&str, u32), u64> {
        let all = self.rows.iter().flatten().flat_map(|page| rows(page));
        let kept = all.filter(|row| !self.deleted_topics.contains(row.topic));
        kept.map(|row| ((row.topic, row.queue), row.state.end)).collect()
    }
}

/// The end of a generation at some time.
#[derive(Clone, Copy)]
pub(crate) struct RestorePoint {
    pub offset: u64,
    pub last_stored: Millis,
}

pub(crate) fn refuse<T>(text: String) -> Result<T> {
    Err(TieredError::Other(text))
}

impl Backup {
    /// The position of the generation that is in use now. Fails if two may be.
    pub(crate) async fn current_generation(&self) -> Result<usize> {
        Ok(self.choose_generation(None, None).await?.0)
    }

    async fn choose_generation(
        &self,
        generation: Option<usize>,
        time: Option<Millis>,
    ) -> Result<(usize, RestorePoint)> {
        let mut cuts = BTreeMap::new();
        for (nth, candidate) in self.generations().iter().enumerate() {
            if generation.is_none_or(|wanted| wanted == nth) {
                cuts.extend(self.cut(candidate, time).await?.map(|cut| (nth, cut)));
            }
        }
        // A broker that a restore has replaced can write some more objects before it notices that.
        let pairs = cuts.iter().map(|(nth, cut)| (&self.generations()[*nth], cut));
        let epoch =
            pairs.filter(|(it, cut)| cut.offset > it.epoch_from).map(|(it, _)| it.epoch).max();
        // A generation without a writer has lost its last head, so its epoch is not known.
        let may_be_newest = |it: &BackupGeneration| Some(it.epoch) >= epoch || it.writer.is_empty();
        cuts.retain(|nth, _| may_be_newest(&self.generations()[*nth]));
        let Some((&nth, &cut)) = cuts.iter().max_by_key(|(_, cut)| cut.last_stored) else {
            return refuse(
                "the object store has no record of this broker up to that moment".into(),
            );
        };
        let chosen = &self.generations()[nth];
        let mut others = Vec::new();
        for (&other_nth, other_cut) in cuts.iter().filter(|(other, _)| **other != nth) {
            let other = &self.generations()[other_nth];
            others.push((
                other_nth,
                other,
                other_cut,
                intact(self.fork(chosen, other).await)?.flatten(),
            ));
        }
        // The time of the first record that no other generation has.
        let began = others.iter().filter_map(|(.., fork)| fork.map(|(_, time)| time)).max();
        for (other_nth, other, other_cut, fork) in others {
            let is_replaced = match fork {
                Some((offset, _)) if other_cut.offset <= offset => true,
                // The second condition is for a broker whose clock was wrong.
                Some(_) => {
                    Some(other_cut.last_stored) <= began
                        && (time.is_some() || other.modified <= chosen.modified)
                }
                // Unless the shared part has expired, these are two logs, for example of two clusters.
                None => chosen.indexes.expired().is_some_and(|it| other_cut.last_stored <= it.time),
            };
            if !is_replaced {
                return refuse(format!(
                    "generation {} is the newest, but is not known to replace generation {}. `skua backup \
                     list` shows them; choose one with --generation",
                    nth + 1,
                    other_nth + 1
                ));
            }
        }
        Ok((nth, cut))
    }

    /// Plans to restore all records up to `time`, or all. Without a `generation`, takes the one that was
    /// in use at that time, and fails if two were. With `skips_damage`, the restore leaves out a part of the
    /// log if an object of it is missing or damaged.
    pub async fn plan(
        &self,
        generation: Option<usize>,
        time: Option<Millis>,
        skips_damage: bool,
    ) -> Result<RestorePlan> {
        let (nth, cut) = self.choose_generation(generation, time).await?;
        let (chosen, mut plan) = (&self.generations()[nth], self.plan_cut(nth, cut).await?);
        if !skips_damage {
            self.check_present(&plan).await?;
        }
        plan.skips_damage = skips_damage;
        let (is_end, seal) =
            (cut.offset == chosen.to().0, FolderClaims::list(&self.objects).await?.sealed_at());
        plan.is_sealed = is_end && seal == Some(chosen.last_object().to);
        plan.may_lack_end = is_end && !plan.is_sealed;
        plan.expired_until = chosen.indexes.expired().map(|start| start.time);
        let checked_from = plan.from.0.saturating_sub(CHECKED_FILES_MAX * plan.file_size);
        plan.unchecked_until = Some(PhysicalOffset(checked_from)).filter(|it| *it > chosen.from());
        if plan.unchecked_until.is_some() {
            // A rule of the bucket deletes the oldest objects first.
            if let Some(kept) = chosen.indexes.without_lost(chosen.from().0..checked_from).first() {
                plan.losses = self.missing(chosen, kept.start..kept.start + 1).await?;
            }
        }
        for part in chosen.indexes.without_lost(checked_from..plan.from.0) {
            plan.losses.extend(self.missing(chosen, part).await?);
        }
        plan.erased_topics = self.erased_after(cut.last_stored).await?;
        let wants_more = plan.may_lack_end && time.is_none_or(|time| time > cut.last_stored);
        plan.losses.extend(chosen.lost_end.clone().filter(|_| wants_more));
        let lost_seal =
            seal.filter(|it| wants_more && generation.is_none() && it.offset > cut.offset);
        plan.losses.extend(lost_seal.map(|seal| TieredError::Gap(seal.offset)));
        if let Some(time) = time {
            plan.losses.extend(self.expired_since(chosen, cut, time).await?);
        }
        Ok(plan)
    }

    /// The oldest moment of a generation that can be restored. The inner error says why not even its
    /// newest moment can.
    pub async fn oldest_moment(&self, nth: usize) -> Result<Result<Millis>> {
        let generation = &self.generations()[nth];
        let newest =
            RestorePoint { offset: generation.to().0, last_stored: generation.last_stored() };
        if let Some(error) = self.refusal(nth, newest).await? {
            return Ok(refuse(format!("generation {} cannot be restored: {error}", nth + 1)));
        }
        let Some(name) = self.first_restorable_segment(nth).await? else {
            return Ok(Ok(newest.last_stored));
        };
        let mut cuts = Vec::new();
        if let Some(segment) = intact(self.objects.whole(name).await)? {
            cuts.extend(in_log_order(&segment).into_iter().filter(|it| it.time.0 > 0).map(|it| {
                RestorePoint { offset: it.position + it.bytes.len() as u64, last_stored: it.time }
            }));
        }
        let first = self.first_restorable(nth, &cuts).await?;
        Ok(Ok(cuts.get(first).map_or(name.time, |cut| cut.last_stored)))
    }

    /// The first segment with records whose end can be restored. The steps grow from the beginning on,
    /// because it is usually near there.
    async fn first_restorable_segment(&self, nth: usize) -> Result<Option<ObjectName>> {
        let generation = &self.generations()[nth];
        let (first, mut found) = (generation.from().0, None);
        let (mut low, mut high) = (first, generation.to().0);
        while low < high {
            let middle = low + (low - first).min((high - low) / 2);
            let Some(name) = intact(self.segment_at(generation, middle).await)?.flatten() else {
                low = middle + 1;
                continue;
            };
            let cut = RestorePoint { offset: name.to.offset, last_stored: name.time };
            match self.refusal(nth, cut).await? {
                Some(_) => low = name.to.offset,
                None => (high, found) = (name.from.offset, Some(name)),
            }
        }
        while let Some(filler) = found.filter(|it| !it.has_records()) {
            found = intact(self.segment_at(generation, filler.to.offset).await)?.flatten();
        }
        Ok(found)
    }

    /// Bisects ascending cuts. Returns their number if none can be restored.
    async fn first_restorable(&self, nth: usize, cuts: &[RestorePoint]) -> Result<usize> {
        let (mut low, mut high) = (0, cuts.len());
        while low < high {
            let middle = low + (high - low) / 2;
            match self.refusal(nth, cuts[middle]).await? {
                Some(_) => low = middle + 1,
                None => high = middle,
            }
        }
        Ok(low)
    }

    /// Why a cut cannot be restored. A failure of the object store is an error instead.
    async fn refusal(&self, nth: usize, cut: RestorePoint) -> Result<Option<TieredError>> {
        match async { self.check_present(&self.plan_cut(nth, cut).await?).await }.await {
            Err(error @ (TieredError::Failed(_) | TieredError::Refused(_))) => Err(error),
            plan => Ok(plan.err()),
        }
    }

    /// The indexes and their segments in a range of physical offsets that cannot be read.
    async fn missing(
        &self,
        generation: &BackupGeneration,
        offsets: Range<u64>,
    ) -> Result<Vec<TieredError>> {
        let (reader, mut missing) = (self.reader(), Vec::new());
        let indexes = match generation.indexes.all_in(&reader, offsets).await {
            Err(error) if error.is_of_object() => return Ok(vec![error]),
            indexes => indexes?,
        };
        let (Some(first), Some(last)) = (indexes.first(), indexes.last()) else {
            return Ok(missing);
        };
        let listed =
            self.objects.list(ObjectKind::Segment, first.from.offset..last.to.offset).await?;
        let missing_of = async |index| {
            let head = reader.head(index).await?;
            let kept = head
                .segments
                .iter()
                .filter(|it| generation.indexes.lost_at(it.from.offset).is_none());
            let (present, lost) =
                kept.partition::<Vec<&ObjectName>, _>(|it| listed.contains_key(it));
            // A listing also has the objects that are archived, or whose key of encryption is gone.
            if let (Some(first), true) = (present.first(), lost.is_empty()) {
                self.objects.head(**first).await?;
            }
            Ok(Vec::from_iter(lost.iter().map(|it| TieredError::Missing(self.objects.path(**it)))))
        };
        let checks = stream::iter(indexes).map(missing_of).buffered(CONCURRENT_HEADS_MAX);
        for checked in checks.collect::<Vec<Result<_>>>().await {
            match checked {
                Ok(lost) => missing.extend(lost),
                Err(error) if error.is_of_object() => missing.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(missing)
    }

    /// Says if objects have expired since a moment, although its topics would still keep them.
    async fn expired_since(
        &self,
        generation: &BackupGeneration,
        cut: RestorePoint,
        time: Millis,
    ) -> Result<Option<TieredError>> {
        if let (Some(start), Some(expired_at)) =
            (generation.indexes.expired(), generation.expired_at)
            && time < expired_at
            && let Some(index) = intact(self.index_before(generation, cut.offset).await)?.flatten()
            && let Some(head) = intact(self.reader().head(index).await)?
            && expired_at.since(start.time) < head.reserve_ms
        {
            return Ok(Some(TieredError::Other(format!(
                "a topic had a reserve.time of {} hours at that moment, but the messages before \
                 physical offset {} have expired since",
                head.reserve_ms / 3_600_000,
                start.to.offset
            ))));
        }
        Ok(None)
    }

    /// The last index that ends at or before a physical offset.
    async fn index_before(
        &self,
        BackupGeneration { indexes, .. }: &BackupGeneration,
        offset: u64,
    ) -> Result<Option<ObjectName>> {
        let next = indexes.containing(&self.reader(), offset).await?;
        let end =
            next.map_or(offset.min(indexes.end().unwrap_or_default().offset), |it| it.from.offset);
        let Some(last) = end.checked_sub(1) else { return Ok(None) };
        indexes.containing(&self.reader(), last).await
    }

    /// The end of a late index of `one` that also lies on `other`, or else the beginning of `one`.
    async fn shared_point(&self, one: &BackupGeneration, other: &BackupGeneration) -> Result<u64> {
        let (reader, mut offsets) = (self.reader(), one.from().0..other.to().0);
        while let some = one.indexes.some_in(&reader, offsets.clone()).await?
            && let Some(middle) = some.get(some.len() / 2)
        {
            if other.indexes.has_point(&reader, middle.to).await? {
                offsets.start = middle.to.offset;
            } else {
                offsets.end = middle.from.offset;
            }
        }
        Ok(offsets.start)
    }

    /// The physical offset and the store time of the first record of `one` that `other` lacks. `None` if
    /// they share nothing.
    async fn fork(
        &self,
        one: &BackupGeneration,
        other: &BackupGeneration,
    ) -> Result<Option<(u64, Millis)>> {
        let from = self.shared_point(one, other).await?;
        let mut sides = [one, other].map(|generation| (generation, from, VecDeque::new()));
        loop {
            // Objects with the same end need no download.
            while sides.iter().all(|(.., records)| records.is_empty())
                && let Some(own) = self.segment_at(one, sides[0].1).await?
                && self.segment_at(other, sides[1].1).await?.is_some_and(|it| it.to == own.to)
            {
                (sides[0].1, sides[1].1) = (own.to.offset, own.to.offset);
            }
            for (generation, at, records) in &mut sides {
                while records.is_empty()
                    && let Some(name) = self.segment_at(generation, *at).await?
                {
                    let segment = self.objects.whole(name).await?;
                    let is_next = |it: &StoredEntry<'_>| it.time.0 > 0 && it.position >= *at;
                    let all = in_log_order(&segment).into_iter().filter(is_next);
                    records.extend(all.map(|it| (it.position, it.time, crc32fast::hash(it.bytes))));
                    *at = name.to.offset;
                }
            }
            let [own, others] = sides.each_mut().map(|(.., records)| records.pop_front());
            let Some((offset, time, _)) = own else { return Ok(None) };
            if own != others {
                let offset = others.map_or(offset, |others| others.0.min(offset));
                return Ok((offset > one.first().offset).then_some((offset, time)));
            }
        }
    }

    /// Returns `None` if the generation has no record up to `time`.
    async fn cut(
        &self,
        generation: &BackupGeneration,
        time: Option<Millis>,
    ) -> Result<Option<RestorePoint>> {
        let whole =
            RestorePoint { offset: generation.to().0, last_stored: generation.last_stored() };
        let Some(time) = time else { return Ok(Some(whole)) };
        let (indexes, reader) = (&generation.indexes, self.reader());
        let is_earlier = |it: &ObjectName| it.has_records() && it.time <= time;
        let (before, next) = if generation.unindexed.iter().any(is_earlier) {
            (indexes.last(), None)
        } else {
            let before = indexes.last_where(&reader, |it| it.time <= time).await?;
            let from = before.map_or(generation.from().0, |it| it.to.offset);
            (before, indexes.containing(&reader, from).await?)
        };
        let log = match next {
            Some(index) => self.segments_of(index).await?,
            None => generation.unindexed.clone(),
        };
        let last = log.iter().rposition(is_earlier);
        let mut last_stored =
            last.map(|last| log[last]).or(before.filter(is_earlier)).map(|it| it.time);
        let Some(&next) = log[last.map_or(0, |last| last + 1)..].iter().find(|it| it.has_records())
        else {
            let offset = log.last().map_or(whole.offset, |last| last.to.offset);
            return Ok(last_stored.map(|last_stored| RestorePoint { offset, last_stored }));
        };
        let segment = self.objects.whole(next).await?;
        let mut offset = next.to.offset;
        for entry in in_log_order(&segment) {
            if entry.time > time {
                offset = entry.position;
                break;
            }
            last_stored = Some(entry.time).filter(|it| it.0 > 0).or(last_stored);
        }
        Ok(last_stored.map(|last_stored| RestorePoint { offset, last_stored }))
    }

    async fn plan_cut(&self, nth: usize, cut: RestorePoint) -> Result<RestorePlan> {
        let generation = &self.generations()[nth];
        let (first, mut end) = (generation.first(), cut.offset);
        let (mut needed, mut file_size) = (None, None);
        for _ in 0..HEADER_READS_MAX {
            let Some(name) = self.segment_before(generation, end).await? else { break };
            end = name.from.offset;
            let head = match self.reader().head(name).await {
                // A running master has replaced it since the listing.
                Err(TieredError::Missing(_)) if name.kind == ObjectKind::Tail => continue,
                head => head?,
            };
            file_size = Some(head.file_size);
            if let Some(needs) = head.needs.filter(|needs| needs.as_of <= cut.offset) {
                // The first master of the chain had deleted the files before its root.
                needed = Some(needs.from.max(if first.is_root() { first.offset } else { 0 }));
                break;
            }
        }
        let Some(file_size) = file_size else {
            let cause = if end == cut.offset {
                "its objects have expired"
            } else {
                "a running master has replaced the objects. Try again"
            };
            return refuse(cause.into());
        };
        let oldest_file = first.offset.next_multiple_of(file_size);
        // A master lets nothing expire that its newest moment needs, so an idle one knew better than its last head.
        if generation.expired_at.is_some() && cut.offset == generation.to().0 {
            needed.take_if(|needed| *needed < oldest_file);
        }
        // No head says which messages still waited, so the restore takes all. The tables must be there.
        if needed.is_none()
            && (oldest_file == 0
                || !PastBug::SegmentsLackRestoreStart.is_planted()
                    && self.find_snapshot(generation, 0..cut.offset).await? >= Some(oldest_file))
        {
            skua_coverage::mark!("a restore takes all objects, because no head has its start");
            needed = Some(oldest_file);
        }
        let (mut latest, mut rows) = (first.is_root().then_some(first.offset), None);
        let mut end = cut.offset;
        for _ in 0..HEADER_READS_MAX {
            let Some(index) = self.index_before(generation, end).await? else { break };
            (rows, end) =
                (intact(self.objects.rows(index).await)?.map(|it| it.1), index.from.offset);
            if rows.is_some() {
                // The new broker finds its objects by the end of this index, so its log must have that end.
                latest = Some(index.to.offset - 1);
                break;
            }
        }
        let from =
            needed.zip(latest).map(|(needed, latest)| needed.min(latest) / file_size * file_size);
        let Some(from) = from.filter(|from| *from >= first.offset) else {
            return refuse(format!(
                "at that moment, the broker needed records from before physical offset {}, which the \
                 object store does not have. `skua backup list` shows the moments that can be restored",
                first.offset
            ));
        };
        let segments = self.segments_in(generation, from..cut.offset).await?;
        Ok(RestorePlan {
            generation: nth,
            from: PhysicalOffset(from),
            to: PhysicalOffset(cut.offset),
            last_stored: cut.last_stored,
            may_lack_end: false,
            is_sealed: false,
            expired_until: None,
            losses: Vec::new(),
            unchecked_until: None,
            erased_topics: Vec::new(),
            skips_damage: false,
            root: generation.indexes.root().map_or(first.offset, |root| root.from.offset),
            latest_start: latest.unwrap_or(from),
            file_size,
            segments,
            rows,
            deleted_topics: BTreeSet::new(),
        })
    }

    /// Fails if an object is missing that the restore would fetch.
    async fn check_present(&self, plan: &RestorePlan) -> Result<()> {
        let end = self.generations()[plan.generation].indexes.end().unwrap_or_default();
        let indexed = plan.from.0..plan.to.0.min(end.offset);
        let listed = self.objects.list(ObjectKind::Segment, indexed.clone()).await?;
        let is_missing =
            |it: &&ObjectName| indexed.contains(&it.from.offset) && !listed.contains_key(it);
        let missing = plan.segments.iter().find(is_missing);
        missing.map_or(Ok(()), |it| Err(TieredError::Missing(self.objects.path(*it))))
    }

    /// Changes a plan so that it does not need a lost segment. The log begins after the segment if the
    /// tables are there, and ends before it otherwise.
    pub(crate) async fn skip(
        &self,
        plan: &mut RestorePlan,
        (lost, error): (ObjectName, TieredError),
    ) -> Result<()> {
        let generation = &self.generations()[plan.generation];
        let next = lost.to.offset.next_multiple_of(plan.file_size);
        let snapshot = self.find_snapshot(generation, next..plan.to.0);
        let loss = if next <= plan.latest_start && intact(snapshot.await)?.flatten() >= Some(next) {
            plan.from = PhysicalOffset(next);
            plan.segments.retain(|it| it.from.offset >= next);
            format!(
                "{error}. So the new log begins at physical offset {next}. It lacks the timers, delayed \
                 messages, transactions and pops that waited before that offset"
            )
        } else {
            let Some(last) = self.segment_before(generation, lost.from.offset).await? else {
                return Err(error);
            };
            let cut = RestorePoint { offset: last.to.offset, last_stored: last.time };
            let to = plan.to;
            self.shorten(plan, cut).await?;
            format!(
                "{error}. So the new log ends at physical offset {}, and lacks the {} bytes after it",
                cut.offset,
                to.0 - cut.offset
            )
        };
        plan.losses.push(TieredError::Other(loss));
        Ok(())
    }

    /// Lets a plan end at an earlier point.
    pub(crate) async fn shorten(&self, plan: &mut RestorePlan, cut: RestorePoint) -> Result<()> {
        let RestorePlan {
            losses, expired_until, unchecked_until, erased_topics, skips_damage, ..
        } = plan.clone();
        let shorter = self.plan_cut(plan.generation, cut).await?;
        *plan = RestorePlan {
            losses,
            expired_until,
            unchecked_until,
            erased_topics,
            skips_damage,
            ..shorter
        };
        Ok(())
    }

    /// The last segment that begins before a physical offset.
    async fn segment_before(
        &self,
        generation: &BackupGeneration,
        end: u64,
    ) -> Result<Option<ObjectName>> {
        let Some(last) = end.checked_sub(1) else { return Ok(None) };
        self.segment_at(generation, last).await
    }

    /// The physical offset of the newest snapshot of the tables that a record in a range names.
    async fn find_snapshot(
        &self,
        generation: &BackupGeneration,
        Range { start, end }: Range<u64>,
    ) -> Result<Option<u64>> {
        let mut at = end;
        while at > start
            && let Some(name) = self.segment_before(generation, at).await?
        {
            at = name.from.offset;
            let snapshot = |record: &Record<'_>| {
                (self.snapshot_position)(record).filter(|_| (record.physical_offset() as u64) < end)
            };
            if let Some(position) = self.find_table_change(name, snapshot).await? {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }
}
