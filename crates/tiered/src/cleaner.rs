//! Lets old objects expire, and looks for missing ones. This runs beside the copier, so that no
//! deletion delays a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use skua_protocol::Millis;
use skua_protocol::body::ShorterRetention;
use skua_protocol::sync::lock;

use crate::chain::IndexChain;
use crate::error::{Result, intact};
use crate::name::{LogPosition, ObjectKind, ObjectName, leading_to};
use crate::objects::ObjectListing;
use crate::options::UploadSource;
use crate::retention::{AgreedRetention, UNLIMITED_RETENTION_MS};
use crate::tiered_store::TieredStore;

/// The most deletions at a time.
const CONCURRENT_DELETIONS_MAX: usize = 8;
/// The most indexes that expire in one round.
const EXPIRED_INDEXES_MAX: usize = 256;
/// The log files whose indexes fill about one page of a listing.
const FILES_PER_LISTING: u64 = 500;

pub(crate) struct ObjectCleaner {
    tiered: Arc<TieredStore>,
    source: Arc<dyn UploadSource>,
    /// The segments before this physical offset were looked for in this pass.
    checked_until: u64,
    /// The expired objects before this physical offset are deleted.
    swept_until: u64,
    /// The number of rounds that have seen each tip before the end of the chain.
    tip_rounds: BTreeMap<ObjectName, usize>,
    rounds: usize,
}

impl ObjectCleaner {
    pub(crate) fn new(tiered: Arc<TieredStore>, source: Arc<dyn UploadSource>) -> Self {
        let (checked_until, swept_until, tip_rounds, rounds) = Default::default();
        Self { tiered, source, checked_until, swept_until, tip_rounds, rounds }
    }

    /// Never ends.
    pub(crate) async fn run(mut self) {
        let mut last_error = None;
        loop {
            self.tiered.objects.host.sleep(self.tiered.options.copy_ms).await;
            let Some(catalog) = self.tiered.catalog().filter(|it| it.fault.is_none()) else {
                continue;
            };
            let error = self.round(&catalog.indexes).await.err();
            if let (Some(error), None) = (&error, &last_error) {
                skua_coverage::warn!(%error, "old objects are not checked or deleted now");
            }
            last_error = error;
        }
    }

    async fn round(&mut self, chain: &IndexChain) -> Result<()> {
        self.rounds += 1;
        self.check_damaged(chain).await;
        let TieredStore { objects, ownership, claim, store, .. } = &*self.tiered;
        if !self.source.is_master() || !ownership.is_proven() || !claim.may_write() {
            return Ok(());
        }
        // A broker that was frozen may have been replaced meanwhile.
        claim.check(objects, Some(store.appended().0), true).await?;
        let retention = self.tiered.agree_on_retention(&self.source).await?;
        let (keep_ms, shorter) = (retention.keep_ms, self.forecast(chain, retention).await?);
        lock(&self.tiered.status).shorter_retention = shorter;
        let tips = self.tiered.objects.tips().await?;
        self.prune_tips(chain, &tips).await?;
        // The other master may need these objects.
        if keep_ms != UNLIMITED_RETENTION_MS && lock(&self.tiered.status).other_writer.is_none() {
            self.expire(chain, &tips, keep_ms).await?;
        }
        self.check_next_index(chain).await
    }

    /// Returns the time and the size of the deletion at the end of the grace period, if there is one.
    async fn forecast(
        &self,
        chain: &IndexChain,
        AgreedRetention { wanted_ms, grace_end, .. }: AgreedRetention,
    ) -> Result<Option<ShorterRetention>> {
        let Some(end) = grace_end else { return Ok(None) };
        let reader = self.tiered.cache.reader();
        let last = intact(chain.last_where(&reader, |it| end.since(it.time) > wanted_ms).await)?;
        let start = chain.start().unwrap_or_default().offset;
        let bytes = last.flatten().map_or(0, |last| last.to.offset.saturating_sub(start));
        Ok(Some(ShorterRetention { at: end.0, bytes, keep_millis: wanted_ms }))
    }

    /// Looks at one damaged object again, because an operator may have put it back.
    async fn check_damaged(&self, chain: &IndexChain) {
        let (objects, reader) = (&self.tiered.objects, self.tiered.cache.reader());
        let damaged: Vec<_> = objects.damaged().into_keys().collect();
        let Some(&name) = damaged.get(self.rounds % damaged.len().max(1)) else { return };
        let is_used = match chain.containing(&reader, name.from.offset).await {
            Ok(Some(index)) if name.kind == ObjectKind::Index => index == name,
            Ok(Some(index)) => {
                objects.head(index).await.ok().is_none_or(|it| it.segments.contains(&name))
            }
            Ok(None) => false,
            Err(_) => true,
        };
        if let Err(error) = objects.whole(name).await
            && error.is_of_object()
            && !is_used
        {
            objects.forget_damage(name);
        }
    }

    /// Looks for the segments of one index.
    async fn check_next_index(&mut self, chain: &IndexChain) -> Result<()> {
        let (Some(start), Some(end)) = (chain.start(), chain.end()) else { return Ok(()) };
        let (objects, reader) = (&self.tiered.objects, self.tiered.cache.reader());
        let from = Some(self.checked_until).filter(|it| (start.offset..end.offset).contains(it));
        let from = from.unwrap_or(start.offset);
        let from = chain.lost_at(from).map_or(from, |lost| lost.end);
        // Lost indexes must not stop the pass.
        self.checked_until = from + self.tiered.store.commit_log_file_size();
        let Some(index) = chain.containing(&reader, from).await? else { return Ok(()) };
        self.checked_until = index.to.offset;
        let head = objects.head(index).await?;
        let listed = objects.list(ObjectKind::Segment, index.offsets()).await?;
        for segment in head.segments.into_iter().filter(|it| !listed.contains_key(it)) {
            objects.note_missing(segment);
        }
        Ok(())
    }

    /// Deletes the earlier tips of this chain, except those after which another generation branches off.
    async fn prune_tips(&mut self, chain: &IndexChain, tips: &ObjectListing) -> Result<()> {
        let Some(last) = chain.last().filter(|last| tips.contains_key(last)) else { return Ok(()) };
        self.tip_rounds.retain(|tip, _| tips.contains_key(tip));
        for &tip in tips.keys().filter(|tip| tip.to.offset < last.to.offset) {
            let rounds = self.tip_rounds.entry(tip).or_default();
            *rounds += 1;
            // A replaced tail looks like a branch until it is deleted, so a tip is looked at again.
            if rounds.is_power_of_two() && intact(self.is_needless(chain, tip).await)? == Some(true)
            {
                self.tiered.objects.delete_tip(tip).await?;
            }
        }
        Ok(())
    }

    /// Whether a tip lies on this chain, and only this chain goes on from there.
    async fn is_needless(&self, chain: &IndexChain, tip: ObjectName) -> Result<bool> {
        let next = chain.containing(&self.tiered.cache.reader(), tip.to.offset).await?;
        let Some(next) = next.filter(|next| next.from == tip.to) else { return Ok(false) };
        let listed = self.tiered.objects.list(ObjectKind::Segment, next.offsets()).await?;
        let own = BTreeSet::from_iter(leading_to([next.to], listed.keys().copied().collect()));
        let points = BTreeSet::from_iter(own.iter().map(|it| it.from).chain([tip.to]));
        Ok(listed.keys().all(|it| own.contains(it) || !points.contains(&it.from)))
    }

    /// First an object says where the chain starts now. A later round deletes the objects before it,
    /// when this broker and its replicas have seen that start.
    async fn expire(
        &mut self,
        chain: &IndexChain,
        tips: &ObjectListing,
        keep_ms: i64,
    ) -> Result<()> {
        let tiered = self.tiered.clone();
        let objects = &tiered.objects;
        let unswept = chain.expired().filter(|start| self.swept_until < start.to.offset);
        if unswept.is_none()
            && self.last_expired(chain, objects.host.now(), keep_ms).await?.is_none()
        {
            return Ok(());
        }
        // Both clocks must agree, so that one wrong clock cannot delete months of messages.
        let now = objects.probe(&tiered.options.writer).await?.min(objects.host.now());
        let keep_ms = keep_ms.max(self.kept_by_other_generations(chain, tips, now).await?);
        if let Some(index) = self.last_expired(chain, now, keep_ms).await? {
            self.put_start(index).await?;
            let before = index.to.offset;
            skua_coverage::info!(before, "messages in the object store have expired");
        }
        if let Some(start) = unswept {
            self.sweep(start.to, tips, now.plus(-keep_ms)).await?;
            self.swept_until = start.to.offset;
        }
        Ok(())
    }

    async fn put_start(&self, ObjectName { to, time, .. }: ObjectName) -> Result<()> {
        self.tiered.objects.put_name(ObjectName::new(ObjectKind::Start, to, to, time)).await
    }

    /// Goes through the indexes in their order, because a bisection would trust one wrong time.
    async fn last_expired(
        &self,
        chain: &IndexChain,
        now: Millis,
        keep_ms: i64,
    ) -> Result<Option<ObjectName>> {
        let (store, reader) = (&self.tiered.store, self.tiered.cache.reader());
        let is_old = |it: ObjectName| now.since(it.time) > keep_ms;
        let (mut at, mut old) = (chain.start().unwrap_or_default().offset, Vec::new());
        while old.len() < EXPIRED_INDEXES_MAX {
            at = chain.lost_at(at).map_or(at, |lost| lost.end);
            let next = intact(chain.containing(&reader, at).await)?.flatten();
            let Some(index) = next.filter(|it| is_old(*it)) else { break };
            at = index.to.offset;
            old.push(index);
        }
        let log_start = store.min_physical_offset().0;
        let Some(mut last) = old.last().copied().filter(|_| old[0].to.offset <= log_start) else {
            return Ok(None);
        };
        if old.len() == EXPIRED_INDEXES_MAX {
            last = intact(chain.last_where(&reader, is_old).await)?.flatten().unwrap_or(last);
        }
        let needed_from = self.needed_from(last, is_old).await?;
        let until = log_start.min(needed_from - needed_from % store.commit_log_file_size());
        // A start needs a time, because tools compare it with the objects of other generations.
        Ok(old.into_iter().rfind(|it| it.to.offset <= until).filter(|it| it.has_records()))
    }

    /// The physical offset from which the moments within the retention time need the log. The oldest of them has
    /// the state of the last old segment or tail, which ends the index `last_old` or follows it.
    async fn needed_from(
        &self,
        last_old: ObjectName,
        is_old: impl Fn(ObjectName) -> bool,
    ) -> Result<u64> {
        let TieredStore { objects, store, status, cache, .. } = &*self.tiered;
        let (newest, copied) = {
            let status = lock(status);
            (status.needed_from, status.copied)
        };
        let offsets = last_old.from.offset..last_old.to.offset + store.commit_log_file_size();
        let listed = Vec::from_iter(objects.list(ObjectKind::Segment, offsets).await?.into_keys());
        let after = |before: &ObjectName| {
            let next = listed.iter().filter(|it| it.from == before.to && is_old(**it));
            next.filter(|it| it.to.offset > it.from.offset).max_by_key(|it| it.to.offset).copied()
        };
        let first = listed.iter().copied().find(|it| it.to == last_old.to);
        let Some(last) = std::iter::successors(first, after).last() else { return Ok(0) };
        if Some(last.to.offset) == copied {
            return Ok(newest);
        }
        let needs = intact(cache.reader().head(last).await)?.and_then(|head| head.needs);
        // A restore of such a moment also needs its last record.
        Ok(needs.map_or(0, |it| it.from).min(last.from.offset).min(newest))
    }

    /// The longest `reserve.time` in milliseconds that still counts in another generation. This log may lack
    /// the topics of that one, and a restore of it needs them.
    async fn kept_by_other_generations(
        &self,
        chain: &IndexChain,
        tips: &ObjectListing,
        now: Millis,
    ) -> Result<i64> {
        let (reader, mut longest_ms) = (self.tiered.cache.reader(), 0);
        for (&tip, &modified) in tips {
            if intact(chain.has_point(&reader, tip.to).await)? != Some(true)
                && let Some(head) = intact(reader.head(tip).await)?
                && now.since(tip.time.max(modified)) <= head.reserve_ms
            {
                longest_ms = longest_ms.max(head.reserve_ms);
            }
        }
        Ok(longest_ms)
    }

    /// The indexes before `start` that are not deleted yet, with those of other generations beside them.
    async fn list_unswept(&self, start: LogPosition) -> Result<Vec<ObjectName>> {
        let (file_size, mut listed) = (self.tiered.store.commit_log_file_size(), Vec::new());
        let mut end = start.offset;
        loop {
            let from = end.saturating_sub(FILES_PER_LISTING * file_size);
            listed.splice(
                ..0,
                self.tiered.objects.list(ObjectKind::Index, from..end).await?.into_keys(),
            );
            let first = leading_to([start], listed.clone()).first().copied();
            if from == 0 || first.is_none_or(|first| first.from.offset > from + file_size) {
                return Ok(listed);
            }
            end = from;
        }
    }

    /// Deletes the objects of this log that end before `start` and before `time`. The checksums in the
    /// names lead from `start` only to them, so other generations and other logs stay.
    async fn sweep(&self, start: LogPosition, tips: &ObjectListing, time: Millis) -> Result<()> {
        let objects = &self.tiered.objects;
        let (listed, starts) = (self.list_unswept(start).await?, objects.starts().await?);
        if starts.keys().all(|it| (it.from, it.to) != (start, start)) {
            return Ok(());
        }
        let own = leading_to([start], listed.clone());
        let expired = &own[..own.iter().take_while(|it| it.time < time).count()];
        // First the other generations learn that their beginning is gone, so that it counts as no loss.
        for index in expired {
            for &branch in listed.iter().filter(|it| it.from == index.from && !own.contains(it)) {
                self.put_start(branch).await?;
            }
            for &tip in tips.keys().filter(|tip| tip.to == index.to) {
                objects.delete_tip(tip).await?;
            }
        }
        for &index in expired {
            // A restore may have replaced this broker during a long sweep.
            self.tiered.claim.check(objects, Some(self.tiered.store.appended().0), true).await?;
            // One index at a time, because a listing of all segments could take minutes.
            let listed = objects.list(ObjectKind::Segment, index.offsets()).await?;
            let named = intact(objects.head(index).await)?.unwrap_or_default().segments;
            let ends = named.iter().map(|it| it.to).chain([index.to]);
            let mut old = leading_to(ends, listed.into_keys().collect());
            old.extend(starts.keys().filter(|it| it.to == index.from));
            for some in old.chunks(CONCURRENT_DELETIONS_MAX) {
                let deletions: Vec<_> = some.iter().map(|it| objects.delete(*it)).collect();
                join_all(deletions).await.into_iter().collect::<Result<()>>()?;
            }
            objects.delete(index).await?;
        }
        Ok(())
    }
}
