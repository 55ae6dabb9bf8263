//! Lets old objects expire, and looks for missing ones. This runs beside the copier, so that no
//! deletion delays a copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use skua_protocol::Millis;
use skua_protocol::sync::lock;

use crate::backup::intact;
use crate::catalog::ObjectCatalog;
use crate::error::Result;
use crate::name::{LogPosition, ObjectKind, ObjectName, ObjectsByEnd, leading_to};
use crate::object::EncodedObject;
use crate::options::UploadSource;
use crate::retention::UNLIMITED_RETENTION_MS;
use crate::tiered_store::TieredStore;

/// The most deletions at a time.
const CONCURRENT_DELETIONS_MAX: usize = 8;

pub(crate) struct ObjectCleaner {
    tiered: Arc<TieredStore>,
    source: Arc<dyn UploadSource>,
    /// The segments before this physical offset were looked for in this pass.
    checked_until: u64,
    /// The expired objects before this physical offset are deleted.
    swept_until: u64,
    /// For each other generation, the time of its last index and its longest `reserve.time` in
    /// milliseconds. A master looks once, because a new generation needs another master.
    other_generations: Option<Vec<(Millis, i64)>>,
    rounds: usize,
}

impl ObjectCleaner {
    pub(crate) fn new(tiered: Arc<TieredStore>, source: Arc<dyn UploadSource>) -> Self {
        Self {
            tiered,
            source,
            checked_until: 0,
            swept_until: 0,
            other_generations: None,
            rounds: 0,
        }
    }

    /// Never ends.
    pub(crate) async fn run(mut self) {
        let mut last_error = None;
        loop {
            self.tiered.objects.host.sleep(self.tiered.options.copy_ms).await;
            let Some(catalog) = self.tiered.catalog() else { continue };
            let error = self.round(&catalog).await.err();
            if let (Some(error), None) = (&error, &last_error) {
                skua_coverage::warn!(%error, "old objects are not checked or deleted now");
            }
            last_error = error;
        }
    }

    async fn round(&mut self, catalog: &ObjectCatalog) -> Result<()> {
        self.rounds += 1;
        self.check_damaged(catalog).await;
        if !self.source.is_master() {
            self.other_generations = None;
            return Ok(());
        }
        if !self.tiered.ownership.is_proven() {
            return Ok(());
        }
        let keep_ms = self.tiered.agree_on_retention(&self.source).await?;
        // The other master may need these objects.
        if keep_ms != UNLIMITED_RETENTION_MS && lock(&self.tiered.status).other_writer.is_none() {
            self.expire(catalog, keep_ms).await?;
        }
        self.check_next_index(catalog).await
    }

    /// Looks at one damaged object again, because an operator may have put it back.
    async fn check_damaged(&self, catalog: &ObjectCatalog) {
        let objects = &self.tiered.objects;
        let damaged: Vec<_> = objects.damaged().into_keys().collect();
        let Some(&name) = damaged.get(self.rounds % damaged.len().max(1)) else { return };
        let covers = |it: &&ObjectName| (it.from.offset..it.to.offset).contains(&name.from.offset);
        let is_used = match catalog.indexes.iter().find(covers) {
            Some(&index) if name.kind == ObjectKind::Index => index == name,
            Some(&index) => {
                objects.head(index).await.ok().is_none_or(|it| it.segments.contains(&name))
            }
            None => false,
        };
        if let Err(error) = objects.whole(name).await
            && error.is_of_object()
            && !is_used
        {
            objects.forget_damage(name);
        }
    }

    /// Looks for the segments of one index.
    async fn check_next_index(&mut self, catalog: &ObjectCatalog) -> Result<()> {
        let next = catalog.indexes.iter().find(|index| index.from.offset >= self.checked_until);
        let Some(&index) = next.or(catalog.indexes.first()) else { return Ok(()) };
        self.checked_until = index.to.offset;
        let objects = &self.tiered.objects;
        let head = objects.head(index).await?;
        let listed = objects.list(ObjectKind::Segment, index.from.offset..index.to.offset).await?;
        for segment in head.segments.into_iter().filter(|it| !listed.contains_key(it)) {
            objects.note_missing(segment);
        }
        Ok(())
    }

    /// First an object says where the chain starts now. A later round deletes the objects before it,
    /// when this broker and its replicas have seen that start.
    async fn expire(&mut self, catalog: &ObjectCatalog, keep_ms: i64) -> Result<()> {
        let tiered = self.tiered.clone();
        let Some(start) = catalog.start() else { return Ok(()) };
        let (objects, log_start) = (&tiered.objects, tiered.store.min_physical_offset().0);
        let needed_from = lock(&tiered.status).needed_from;
        let until = log_start.min(needed_from - needed_from % tiered.store.commit_log_file_size());
        let last_expired = |now: Millis, keep_ms: i64| {
            let has_expired =
                |it: &&ObjectName| it.to.offset <= until && now.since(it.time) > keep_ms;
            let expired = catalog.indexes.iter().take_while(has_expired);
            // A start needs a time, because tools compare it with the objects of other generations.
            expired.filter(|it| it.has_records()).last().copied()
        };
        let must_sweep = !start.is_root() && self.swept_until < start.offset;
        if !must_sweep && last_expired(objects.host.now(), keep_ms).is_none() {
            return Ok(());
        }
        let others = match &self.other_generations {
            Some(others) => others,
            None => self.other_generations.insert(self.find_other_generations(catalog).await?),
        };
        // This log may lack the topics of another generation, and a restore of that one needs them.
        let keep_at = |now: Millis| {
            let unexpired = others.iter().filter(|(last, ms)| now.since(*last) <= *ms);
            unexpired.map(|(_, ms)| *ms).fold(keep_ms, i64::max)
        };
        let now = objects.host.now();
        if !must_sweep && last_expired(now, keep_at(now)).is_none() {
            return Ok(());
        }
        // Both clocks must agree, so that one wrong clock cannot delete months of messages.
        let now = objects.probe(&tiered.options.writer).await?.min(objects.host.now());
        let keep_ms = keep_at(now);
        if let Some(ObjectName { to, time, .. }) = last_expired(now, keep_ms) {
            let name = ObjectName::new(ObjectKind::Start, to, to, time);
            objects.put(EncodedObject { name, content: Vec::new() }).await?;
            skua_coverage::info!(before = to.offset, "messages in the object store have expired");
        }
        if must_sweep {
            self.sweep(start, now.plus(-keep_ms)).await?;
            self.swept_until = start.offset;
        }
        Ok(())
    }

    async fn find_other_generations(&self, catalog: &ObjectCatalog) -> Result<Vec<(Millis, i64)>> {
        let objects = &self.tiered.objects;
        let listed = objects.list(ObjectKind::Index, 0..u64::MAX).await?;
        let continued: BTreeSet<_> = listed.keys().map(|it| it.from).chain(catalog.end()).collect();
        let mut others = Vec::new();
        for (&last, &modified) in listed.iter().filter(|(it, _)| !continued.contains(&it.to)) {
            let head = intact(objects.head(last).await)?;
            others.extend(head.map(|head| (last.time.max(modified), head.reserve_ms)));
        }
        Ok(others)
    }

    /// Deletes the objects of this log that end before `start` and before `time`. The checksums in the
    /// names lead from `start` only to them, so other generations and other logs stay.
    async fn sweep(&self, start: LogPosition, time: Millis) -> Result<()> {
        let objects = &self.tiered.objects;
        let listed = objects.list_indexes(0..start.offset).await?;
        if !ObjectsByEnd::of(listed.keys().copied()).has_expired_before(start) {
            return Ok(());
        }
        let (starts, indexes): (Vec<_>, Vec<_>) =
            listed.into_keys().partition(|it| it.kind == ObjectKind::Start);
        for index in leading_to([start], indexes).into_iter().take_while(|it| it.time < time) {
            // One index at a time, because a listing of all segments could take minutes.
            let listed =
                objects.list(ObjectKind::Segment, index.from.offset..index.to.offset).await?;
            let named = intact(objects.head(index).await)?.unwrap_or_default().segments;
            let ends = named.iter().map(|it| it.to).chain([index.to]);
            let mut old = leading_to(ends, listed.into_keys().collect());
            old.extend(starts.iter().filter(|it| it.to == index.from));
            for some in old.chunks(CONCURRENT_DELETIONS_MAX) {
                let deletions: Vec<_> = some.iter().map(|it| objects.delete(*it)).collect();
                join_all(deletions).await.into_iter().collect::<Result<()>>()?;
            }
            objects.delete(index).await?;
        }
        Ok(())
    }
}
