//! Makes a store from the objects. It gets only the part of the log that the broker's state needs. The
//! broker reads older messages in the object store.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use skua_coverage::PastBug;
use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset, QueueId, QueueOffset};
use skua_store::{Disk, FileSize, IMPORT_MARKER_FILE, Store, StoreOptions, note_possible_loss};

use crate::backup::{Backup, BackupGeneration, CONCURRENT_FETCHES_MAX, intact};
use crate::bucket::blocking;
use crate::error::{Result, TieredError};
use crate::index::rows;
use crate::name::{ObjectKind, ObjectName};
use crate::object::{PageKind, VerifiedObject};
use crate::options::{TopicChange, TopicChanges};
use crate::segment::{entries, in_log_order};
use crate::tiered_store::MarkerFile;

/// Bytes that are given to the store at a time.
const WRITE_CHUNK_BYTES: usize = 1 << 20;
/// The most heads that a plan reads to learn what the broker needed. Without an answer, the restore
/// fetches the whole generation.
const HEADER_READS_MAX: usize = 128;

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
    /// The messages up to this store time have expired.
    pub expired_until: Option<Millis>,
    /// Why the restored broker surely lacks messages of its moment.
    pub losses: Vec<TieredError>,
    file_size: u64,
    segments: Vec<ObjectName>,
    /// The pages with the rows of the last intact index before `to`, if there is one.
    rows: Option<Vec<Bytes>>,
}

/// The store that a restore makes.
pub struct RestoreTarget {
    pub options: StoreOptions,
    pub disk: Arc<dyn Disk>,
    pub topic_changes: TopicChanges,
}

/// The end of a generation at some time.
#[derive(Clone, Copy)]
struct RestorePoint {
    offset: u64,
    last_stored: Millis,
}

fn refuse<T>(text: String) -> Result<T> {
    Err(TieredError::Other(text))
}

impl Backup {
    /// Plans to restore all records up to `time`, or all. Without a `generation`, takes the one that was
    /// in use at that time, and fails if two were.
    pub async fn plan(
        &self,
        generation: Option<usize>,
        time: Option<Millis>,
    ) -> Result<RestorePlan> {
        let mut cuts = BTreeMap::new();
        for (nth, candidate) in self.generations().iter().enumerate() {
            if generation.is_none_or(|wanted| wanted == nth) {
                cuts.extend(self.cut(candidate, time).await?.map(|cut| (nth, cut)));
            }
        }
        let Some((&nth, &cut)) = cuts.iter().max_by_key(|(_, cut)| cut.last_stored) else {
            return refuse(
                "the object store has no record of this broker up to that moment".into(),
            );
        };
        let chosen = &self.generations()[nth];
        let mut others = Vec::new();
        for (&other_nth, other_cut) in cuts.iter().filter(|(other, _)| **other != nth) {
            let other = &self.generations()[other_nth];
            others.push((other_nth, other, other_cut, self.fork(chosen, other).await?));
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
                // Otherwise these are two logs, for example of two clusters.
                None => other.is_orphaned() && other_cut.last_stored <= chosen.log[0].time,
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
        let mut plan = self.plan_cut(nth, cut).await?;
        plan.may_lack_end = cut.offset == chosen.to().0;
        plan.expired_until = chosen.start.map(|(start, _)| start.time);
        plan.losses = self.losses(chosen, cut, time).await?;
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
        let log: Vec<_> = generation.log.iter().copied().filter(|it| it.has_records()).collect();
        let end_of =
            |name: &ObjectName| RestorePoint { offset: name.to.offset, last_stored: name.time };
        let first = self.first_restorable(nth, &Vec::from_iter(log.iter().map(end_of))).await?;
        let Some(&name) = log.get(first) else { return Ok(Ok(newest.last_stored)) };
        let mut cuts = Vec::new();
        if let Some(segment) = intact(self.objects.whole(name).await)? {
            cuts.extend(in_log_order(&segment).into_iter().filter(|it| it.time.0 > 0).map(|it| {
                RestorePoint { offset: it.position + it.bytes.len() as u64, last_stored: it.time }
            }));
        }
        let first = self.first_restorable(nth, &cuts).await?;
        Ok(Ok(cuts.get(first).map_or(name.time, |cut| cut.last_stored)))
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
        match self.plan_cut(nth, cut).await {
            Err(error @ (TieredError::Failed(_) | TieredError::Refused(_))) => Err(error),
            plan => Ok(plan.err()),
        }
    }

    /// The messages that a broker had at `cut`, and that a restored one cannot read.
    async fn losses(
        &self,
        generation: &BackupGeneration,
        cut: RestorePoint,
        time: Option<Millis>,
    ) -> Result<Vec<TieredError>> {
        let path = |name: &ObjectName| self.objects.path(*name);
        let (gaps, missing) = (generation.gaps().into_iter(), generation.missing.iter());
        let mut losses: Vec<_> = gaps.filter(|it| *it < cut.offset).map(TieredError::Gap).collect();
        losses.extend(generation.is_orphaned().then(|| TieredError::Gap(generation.from().0)));
        let missing = missing.filter(|it| it.from.offset < cut.offset);
        losses.extend(missing.map(|it| TieredError::Missing(path(it))));
        // An object of the wrong length ends the chain.
        let is_next = |it: &&ObjectName| {
            cut.offset == generation.to().0
                && (it.from.offset..it.to.offset).contains(&cut.offset)
                && time.is_none_or(|time| time > cut.last_stored)
        };
        losses.extend(self.cut.iter().filter(is_next).map(|it| TieredError::Damaged(path(it))));
        // Objects have expired since that moment, although its topics would still keep them.
        if let Some((start, expired_at)) = generation.start
            && time.is_some_and(|time| time < expired_at)
            && let Some(&index) = generation.indexes.iter().rfind(|it| it.to.offset <= cut.offset)
            && let Some(head) = intact(self.objects.head(index).await)?
            && expired_at.since(start.time) < head.reserve_ms
        {
            losses.push(TieredError::Other(format!(
                "a topic had a reserve.time of {} hours at that moment, but the messages before \
                 physical offset {} have expired since",
                head.reserve_ms / 3_600_000,
                start.to.offset
            )));
        }
        Ok(losses)
    }

    /// The physical offset and the store time of the first record of `one` that `other` lacks. `None` if
    /// they share nothing, or if that cannot be found out.
    async fn fork(
        &self,
        one: &BackupGeneration,
        other: &BackupGeneration,
    ) -> Result<Option<(u64, Millis)>> {
        let is_shared =
            |it: &&ObjectName| other.log.binary_search_by_key(&it.to, |it| it.to).is_ok();
        let from = one.log.iter().rfind(is_shared).map_or(one.first(), |shared| shared.to);
        let mut sides = [one, other]
            .map(|it| (it.log.iter().skip_while(move |name| name.from != from), VecDeque::new()));
        loop {
            for (names, records) in &mut sides {
                while records.is_empty()
                    && let Some(&name) = names.next()
                {
                    let Some(segment) = intact(self.objects.whole(name).await)? else {
                        return Ok(None);
                    };
                    let all = in_log_order(&segment).into_iter().filter(|it| it.time.0 > 0);
                    records.extend(all.map(|it| (it.position, it.time, crc32fast::hash(it.bytes))));
                }
            }
            let [own, others] = sides.each_mut().map(|(_, records)| records.pop_front());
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
        let (Some(time), log) = (time, &generation.log) else { return Ok(Some(whole)) };
        let last = log.iter().rposition(|it| it.has_records() && it.time <= time);
        let mut last_stored = last.map(|last| log[last].time);
        let Some(&next) = log[last.map_or(0, |last| last + 1)..].iter().find(|it| it.has_records())
        else {
            return Ok(Some(whole));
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
        let (first, log) = (generation.first(), &generation.log);
        let log = &log[..log.partition_point(|it| it.from.offset < cut.offset)];
        let (mut needed, mut file_size) = (None, None);
        for &name in log.iter().rev().take(HEADER_READS_MAX) {
            let head = match self.objects.head(name).await {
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
            return refuse("a running master has replaced the objects. Try again".into());
        };
        let oldest_file = first.offset.next_multiple_of(file_size);
        // A master lets nothing expire that its newest moment needs, so an idle one knew better than its last head.
        if generation.start.is_some() && cut.offset == generation.to().0 {
            needed.take_if(|needed| *needed < oldest_file);
        }
        // No head says which messages still waited, so the restore takes all. The tables must be there.
        if needed.is_none()
            && (oldest_file == 0
                || !PastBug::SegmentsLackRestoreStart.is_planted()
                    && self.find_snapshot(log, cut.offset).await? >= Some(oldest_file))
        {
            skua_coverage::mark!("a restore takes all objects, because no head has its start");
            needed = Some(oldest_file);
        }
        let (mut latest, mut rows) = (first.is_root().then_some(first.offset), None);
        for index in generation.indexes.iter().rev().filter(|it| it.to.offset <= cut.offset) {
            rows = intact(self.objects.rows(*index).await)?;
            if rows.is_some() {
                // The new broker finds its objects by the end of this index, so its log must have that end.
                latest = Some(index.to.offset - 1);
                break;
            }
        }
        let from =
            needed.zip(latest).map(|(needed, latest)| needed.min(latest) / file_size * file_size);
        let Some(from) = from.filter(|from| *from >= first.offset) else {
            if generation.has_gap {
                return Err(TieredError::Gap(first.offset));
            }
            return refuse(format!(
                "at that moment, the broker needed records from before physical offset {}, which the \
                 object store does not have. `skua backup list` shows the moments that can be restored",
                first.offset
            ));
        };
        let is_needed = |it: &&ObjectName| (from..cut.offset).contains(&it.from.offset);
        if let Some(missing) = generation.missing.iter().find(is_needed) {
            return Err(TieredError::Missing(self.objects.path(*missing)));
        }
        Ok(RestorePlan {
            generation: nth,
            from: PhysicalOffset(from),
            to: PhysicalOffset(cut.offset),
            last_stored: cut.last_stored,
            may_lack_end: false,
            expired_until: None,
            losses: Vec::new(),
            file_size,
            segments: log.iter().copied().filter(|it| it.from.offset >= from).collect(),
            rows,
        })
    }

    /// The physical offset of the newest snapshot of the tables before `end`.
    async fn find_snapshot(&self, log: &[ObjectName], end: u64) -> Result<Option<u64>> {
        for &name in log.iter().rev() {
            let head = self.objects.head(name).await?;
            let from = head.pages_from(PageKind::Records, |it| it.topic.as_str() < METADATA_TOPIC);
            let pages = &head.pages[from];
            let count = pages.iter().take_while(|it| it.last.topic == METADATA_TOPIC).count() + 1;
            let pages = self.objects.pages(name, &pages[..count.min(pages.len())]).await?;
            let all = pages.iter().flat_map(|page| entries(name, page));
            let own: Vec<_> =
                all.filter(|it| it.topic == METADATA_TOPIC && it.position < end).collect();
            let mut records = own.iter().rev().filter_map(|it| Record::parse(it.bytes).ok());
            if let Some(position) = records.find_map(|record| (self.snapshot_position)(&record)) {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    /// Writes a store into an empty folder. `progress` gets the bytes of the log that are written, and
    /// the bytes of the plan. After a failure, no broker starts on that folder.
    pub async fn restore(
        &self,
        plan: &RestorePlan,
        target: RestoreTarget,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<()> {
        let (host, objects, own_plan) = (&*self.objects.host, &self.objects, plan.clone());
        // The tails first, because a running master soon replaces them.
        let (tails, segments): (Vec<_>, Vec<_>) =
            plan.segments.iter().copied().partition(|it| it.kind == ObjectKind::Tail);
        let mut fetched_tails = BTreeMap::new();
        for tail in tails {
            fetched_tails.insert(tail, objects.whole(tail).await?);
        }
        let now = host.now();
        let mut writer =
            blocking(host, move || RestoreWriter::create(target, &own_plan, now)).await?;
        let mut fetched =
            stream::iter(segments).map(|it| objects.whole(it)).buffered(CONCURRENT_FETCHES_MAX);
        for name in &plan.segments {
            let segment = match fetched_tails.remove(name) {
                Some(tail) => tail,
                None => fetched.next().await.expect("each other object is a segment")?,
            };
            let to = plan.to.0;
            writer = blocking(host, move || writer.append(&segment, to).map(|()| writer)).await?;
            progress(name.to.offset.min(to) - plan.from.0, to - plan.from.0);
        }
        let plan = plan.clone();
        blocking(host, move || writer.finish(&plan)).await
    }
}

/// A store that is being restored.
struct RestoreWriter {
    store: Store,
    disk: Arc<dyn Disk>,
    root: PathBuf,
    topic_changes: TopicChanges,
    /// The last deletion of each topic in the restored part of the log.
    deletions: BTreeMap<String, u64>,
    batch_topics: BTreeSet<String>,
}

impl RestoreWriter {
    fn create(target: RestoreTarget, plan: &RestorePlan, now: Millis) -> Result<Self> {
        let RestoreTarget { mut options, disk, topic_changes } = target;
        let root = options.root.clone();
        for folder in [&root, &options.commit_log].into_iter().chain(&options.commit_log_more) {
            let is_in_use =
                |name: &str| name != "lost+found" && folder.join(name) != options.commit_log;
            if disk.list(folder)?.iter().any(|entry| is_in_use(&entry.name)) {
                let folder = folder.display();
                return refuse(format!("{folder} is not empty. Move its content away first"));
            }
        }
        if matches!(options.commit_log_file_size, FileSize::Exactly(size) if size != plan.file_size)
        {
            return refuse(format!("the backup needs mappedFileSizeCommitLog={}", plan.file_size));
        }
        disk.create_dir(&root)?;
        disk.replace(&root.join(IMPORT_MARKER_FILE), b"skua backup restore\n")?;
        options.commit_log_file_size = FileSize::Exactly(plan.file_size);
        // The first start makes the files of the timer, from the log and the progress in its tables.
        (options.is_copy, options.continues_import, options.timer) = (true, true, None);
        let store = Store::open(options, disk.clone(), now)?;
        store.begin_at(plan.from)?;
        let (deletions, batch_topics) = Default::default();
        Ok(Self { store, disk, root, topic_changes, deletions, batch_topics })
    }

    /// Appends the records of a segment that are before the physical offset `to`.
    fn append(&mut self, segment: &VerifiedObject, to: u64) -> Result<()> {
        let (mut at, mut piece) = (segment.name.from.offset, Vec::new());
        for entry in in_log_order(segment).into_iter().take_while(|entry| entry.position < to) {
            if piece.len() >= WRITE_CHUNK_BYTES {
                self.store.append_copy(PhysicalOffset(at), &piece)?;
                at = entry.position;
                piece.clear();
            }
            piece.extend_from_slice(entry.bytes);
            if entry.topic == METADATA_TOPIC
                && let Ok(record) = Record::parse(entry.bytes)
            {
                for (topic, change) in (self.topic_changes)(&record) {
                    self.batch_topics.remove(&topic);
                    if change == TopicChange::Deleted {
                        self.deletions.insert(topic, entry.position);
                    } else if change == (TopicChange::Exists { has_batch_queues: true }) {
                        self.batch_topics.insert(topic);
                    }
                }
            }
        }
        // Zeros follow a filler.
        piece.resize((segment.name.to.offset.min(to) - at) as usize, 0);
        self.store.append_copy(PhysicalOffset(at), &piece)?;
        Ok(self.store.flush_now()?)
    }

    fn finish(self, plan: &RestorePlan) -> Result<()> {
        let Self { store, disk, root, deletions, batch_topics, .. } = self;
        // Dispatch comes last, because the snapshot of the tables can follow the messages of a topic.
        batch_topics.iter().for_each(|topic| store.set_batch_topic(topic));
        while store.dispatch() > 0 {}
        if let Some(failure) = store.failure() {
            return refuse(failure.to_string());
        }
        if store.dispatched() != plan.to {
            let (at, to) = (store.dispatched().0, plan.to.0);
            return refuse(format!(
                "the restored log can be read only up to offset {at}, not {to}"
            ));
        }
        for row in plan.rows.iter().flatten().flat_map(|page| rows(page)) {
            let (topic, queue) = (row.topic, QueueId(row.queue));
            if !deletions.contains_key(topic) && store.end_of_queue(topic, queue)?.0 == 0 {
                store.continue_queue_at(topic, queue, QueueOffset(row.state.end))?;
            }
        }
        for (topic, position) in deletions {
            store.empty_deleted_topic(&topic, PhysicalOffset(position))?;
        }
        store.sign()?;
        store.close()?;
        if plan.rows.is_some() {
            MarkerFile::new(&disk, &root).note_copied()?;
        }
        // Consumers may have read further, so the broker must begin with a pause.
        note_possible_loss(&*disk, &root)?;
        // A start refuses a store without any file in this folder.
        let note = format!("up to physical offset {} and time {}\n", plan.to.0, plan.last_stored.0);
        disk.create_dir(&root.join("config"))?;
        disk.replace(&root.join("config/restored"), note.as_bytes())?;
        disk.remove(&root.join(IMPORT_MARKER_FILE))?;
        Ok(disk.sync_dir(&root)?)
    }
}
