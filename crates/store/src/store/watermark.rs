//! The store as an elected broker uses it: it confirms records, opens and closes the log for
//! appends, and removes records that were never confirmed.

use skua_protocol::sync::lock;
use skua_protocol::{PhysicalOffset, QueueId, QueueOffset};

use super::Store;
use crate::disk::{BlockingMode, DiskError, DiskResult};
use crate::error::{FatalStoreError, LeadershipLost, ReplicateError};
use crate::file_names::is_storable_topic;
use crate::watermark::{ConfirmFuture, Epoch, LeadershipCheck};

/// A queue whose messages have all expired, and the queue offset of its next message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredQueue {
    pub topic: String,
    pub queue_id: QueueId,
    pub next: QueueOffset,
}

/// Turns a disk error into a temporary one if the disk is full. Any other disk error stops all
/// writes.
fn no_space_or(
    failed: &dyn Fn(DiskError) -> FatalStoreError,
) -> impl Fn(DiskError) -> ReplicateError {
    |cause| if cause.is_temporary() { ReplicateError::NoSpace(cause) } else { failed(cause).into() }
}

impl Store {
    /// Returns the queues of a topic that have had messages, if all of these are before `min`.
    pub fn ended_queues(&self, topic: &str, min: PhysicalOffset) -> DiskResult<Vec<ExpiredQueue>> {
        let queues = self.queues.of_topic(topic)?.into_iter();
        let ended = queues.filter(|queue| queue.max() > 0 && queue.physical_end() <= min.0);
        Ok(ended
            .map(|queue| ExpiredQueue {
                topic: topic.to_owned(),
                queue_id: queue.id(),
                next: QueueOffset(queue.max()),
            })
            .collect())
    }

    /// Returns true in a group that elects its master.
    pub fn is_raft(&self) -> bool {
        self.watermark.is_raft()
    }

    /// Returns true in controller mode.
    pub fn is_controlled(&self) -> bool {
        self.watermark.is_controlled()
    }

    /// Like [`confirm`](Self::confirm), for an offset that may lie inside a record or after the end of
    /// the log, as the offsets of Java's brokers do. The confirmed offset stops at an end that the log
    /// had during one of these calls. Returns true if it has advanced.
    pub fn confirm_records(&self, until: PhysicalOffset) -> bool {
        self.watermark.confirm_records(until.0, || self.end.copyable())
    }

    /// The high watermark of a master without elections. Readers see no further records than those
    /// before `held`, which may lie inside a record. With `None` they see all. The caller must call
    /// [`dispatch_inline`](Self::dispatch_inline) soon if this returns true.
    pub fn show_until(&self, held: Option<PhysicalOffset>) -> bool {
        let before = self.watermark.confirmed();
        let Some(PhysicalOffset(held)) = held else {
            if before != u64::MAX {
                self.watermark.hold(None);
            }
            return before != u64::MAX;
        };
        let end = self.log.appended();
        if before == u64::MAX {
            self.watermark.hold(Some(end));
            return false;
        }
        let until = if held >= end { end } else { self.last_record_end(before, held) };
        if until > before {
            self.raise_saved_watermark(PhysicalOffset(until));
            self.watermark.confirm(until);
        }
        until > before
    }

    /// The end of the last record from `from` on that ends at `limit` or earlier.
    fn last_record_end(&self, mut from: u64, limit: u64) -> u64 {
        const READ_CHUNK_BYTES: u64 = 256 << 10;
        const SIZE_FIELD_LEN: usize = 4;
        let file_size = self.log.file_size();
        while from < limit {
            let len =
                (limit - from).min(file_size - from % file_size).min(READ_CHUNK_BYTES) as usize;
            let Ok(bytes) = self.log.bytes(from, len, BlockingMode::OnlyForDisk) else { break };
            let mut at = 0;
            while let Some(size) = bytes.get(at..).and_then(<[u8]>::first_chunk::<SIZE_FIELD_LEN>) {
                let size = u32::from_be_bytes(*size) as usize;
                if size == 0 || from + (at + size) as u64 > limit {
                    return from + at as u64;
                }
                at += size;
            }
            if at == 0 {
                break;
            }
            from += at as u64;
        }
        from
    }

    /// Makes the dispatch thread look for confirmed records.
    pub fn wake_dispatch(&self) {
        self.end.dispatch_wanted.wake_if_asleep();
    }

    /// Returns the confirmed offset; the end of the log if there is no watermark.
    pub fn confirmed(&self) -> PhysicalOffset {
        PhysicalOffset(self.watermark.confirmed().min(self.log.appended()))
    }

    /// Waits until the group has agreed on the records before `end` that were appended in `epoch`
    /// ([`AppendReceipt::epoch`](crate::AppendReceipt::epoch)). Without a watermark the future is ready at once.
    /// Returns an error if this broker stops being leader first; the messages may then be kept or
    /// lost.
    pub fn confirmed_when(&self, end: PhysicalOffset, epoch: Epoch) -> ConfirmFuture {
        self.watermark.confirmed_when(end.0, epoch)
    }

    /// Like [`confirmed_when`](Self::confirmed_when), but does not wait: `None` if it is not
    /// decided yet. `epoch` is what [`epoch`](Self::epoch) returned before the append.
    ///
    /// For records that the broker writes on its own. Their work is done only when they are
    /// confirmed, because a leader that loses its leadership also loses records that no other
    /// member has.
    pub fn is_confirmed(
        &self,
        end: PhysicalOffset,
        epoch: Option<Epoch>,
    ) -> Option<Result<(), LeadershipLost>> {
        self.watermark.is_confirmed(end.0, epoch)
    }

    /// Advances the confirmed offset to `end`: the group has agreed on everything before it. The
    /// caller must call [`dispatch_inline`](Self::dispatch_inline) soon, because this wakes no other
    /// thread.
    pub fn confirm(&self, end: PhysicalOffset) {
        if !self.watermark.is_on() || end.0 <= self.watermark.confirmed() {
            return;
        }
        self.watermark.confirm(end.0);
    }

    /// Opens the log for appends as leader. Returns the new epoch and the offset of the first
    /// append. Returns `None` if some records are not confirmed or not dispatched yet, because new
    /// queue offsets follow those in the queues.
    pub fn open_appends(&self) -> Option<(Epoch, PhysicalOffset)> {
        let dispatcher = lock(&self.dispatcher);
        let end = self.log.appended();
        if dispatcher.position < end || self.watermark.confirmed() < end {
            return None;
        }
        let open = || {
            for queue in self.queues.loaded() {
                queue.reset_next();
            }
            self.watermark.begin()
        };
        Some((self.log.open_appends(end, open)?, PhysicalOffset(end)))
    }

    /// Refuses appends from now on. When this returns, no append is running and everyone who waited
    /// for confirmation has an answer.
    pub fn close_appends(&self) {
        if self.watermark.is_on() {
            self.log.close_appends();
            self.watermark.end();
        }
    }

    /// Refuses appends for a while. Everyone who waits for confirmation continues to wait.
    pub fn pause_appends(&self) {
        if self.watermark.is_on() {
            self.log.close_appends();
        }
    }

    /// Accepts appends again after [`pause_appends`](Self::pause_appends), in the same epoch.
    pub fn resume_appends(&self) {
        self.watermark.in_open_epoch(|epoch| self.log.resume_appends(epoch));
    }

    /// Returns the current epoch; `None` if appends are closed or there is no watermark.
    pub fn epoch(&self) -> Option<Epoch> {
        self.watermark.epoch()
    }

    /// Returns true unless the watermark is closed for appends. Another reason, such as a full disk, may
    /// still refuse them.
    pub fn takes_appends(&self) -> bool {
        !self.watermark.is_on() || self.epoch().is_some()
    }

    /// Deletes the whole log, which then begins empty at `at`, the start of a file. `at` must be
    /// after the end of the old log, unless nothing in the old log is confirmed. `ended` are queues
    /// whose messages are all before `at`: they continue with their old queue offsets.
    pub fn restart_log(
        &self,
        at: PhysicalOffset,
        ended: &[ExpiredQueue],
    ) -> Result<(), ReplicateError> {
        if !at.0.is_multiple_of(self.log.file_size()) {
            return Err(ReplicateError::NoFileStart(at.0));
        }
        let _flushing_queues = lock(&self.flushing_queues);
        let mut dispatcher = lock(&self.dispatcher);
        let mut checkpoint = lock(&self.checkpoint);
        let end = self.log.appended();
        let nothing_seen = self.watermark.confirmed() <= self.log.min();
        if !self.watermark.is_on() || (at.0 < end && !nothing_seen) {
            return Err(ReplicateError::NotTheEnd { at: at.0, end });
        }
        let failed = |cause| self.failed(cause);
        if at.0 < end {
            // The old queue entries would be mistaken for those of the messages that are stored
            // again.
            self.queues.delete_all().map_err(failed)?;
            self.disk.sync_dir(&self.options.root).map_err(failed)?;
        }
        // These entries are only in the log so far.
        self.queues.load_deferred().map_err(no_space_or(&failed))?;
        if let Some(own) = &mut checkpoint.own {
            // Otherwise the next start would report the missing records as damage.
            (own.flushed, own.dispatched) = (0, 0);
            self.checkpoint_file.write(&*self.disk, &checkpoint).map_err(failed)?;
            self.disk.sync_dir(&self.options.root).map_err(failed)?;
        }
        let _flushing = self.end.pause_flushing();
        self.log.restart_log(at.0).map_err(failed)?;
        self.end.mark.retract(at.0);
        self.end.mark.advance(at.0);
        dispatcher.position = at.0;
        lock(&self.dispatched).0 = at.0;
        self.watermark.restart(at.0);
        self.log.make_first(at.0)?;
        // Do this last. If it fails, the log is still empty, and the code that fills it asks for
        // the ended queues again.
        for ExpiredQueue { topic, queue_id, next } in ended {
            if !is_storable_topic(topic) {
                continue;
            }
            let queue = self.queues.get(topic, *queue_id).map_err(no_space_or(&failed))?;
            self.queues.continue_queue_at(&queue, next.0).map_err(no_space_or(&failed))?;
        }
        self.queues.flush_all().map_err(failed)?;
        Ok(())
    }

    /// Stops all writes after a disk error, and notes the error for the next start.
    fn failed(&self, cause: DiskError) -> FatalStoreError {
        self.fail(cause.clone());
        self.log.fail(cause)
    }

    /// Removes all records from `to` on, durably.
    ///
    /// # Panics
    /// If one of them is confirmed or dispatched, because somebody may have read it.
    pub fn truncate_to(&self, to: PhysicalOffset) -> Result<(), ReplicateError> {
        let to = to.0;
        if to >= self.log.appended() {
            return Ok(());
        }
        // The locks keep dispatch, the end of a checkpoint and flushes from running in the meantime.
        let dispatcher = lock(&self.dispatcher);
        let mut checkpoint = lock(&self.checkpoint);
        assert!(
            self.watermark.is_on() && to >= self.watermark.confirmed() && to >= dispatcher.position,
            "truncation to {to}, but confirmed are {} and dispatched {}",
            self.watermark.confirmed(),
            dispatcher.position
        );
        let failed = |cause| self.failed(cause);
        if let Some(own) = &mut checkpoint.own
            && own.flushed > to
        {
            // Otherwise the next start would report the missing records as damage.
            own.flushed = to;
            self.checkpoint_file.write(&*self.disk, &checkpoint).map_err(failed)?;
            self.disk.sync_dir(&self.options.root).map_err(failed)?;
        }
        let _flushing = self.end.pause_flushing();
        self.end.mark.retract(to);
        self.watermark.forget_ends();
        self.queues.cut_deleted(to);
        self.log.truncate(to).map_err(failed)?;
        let (flushed, end) = (self.end.mark.get(), self.log.appended());
        assert!(flushed <= end, "the truncated log ends at {end}, but {flushed} counts as flushed");
        Ok(())
    }

    /// Asks the group whether this broker is still its leader in `epoch`. Success means that no
    /// later leader has answered a request before this call. Returns an error if this broker is no
    /// longer leader or loses its leadership first. Without a watermark the future is ready at once.
    pub fn confirm_leadership(&self, epoch: Epoch) -> LeadershipCheck {
        let check = self.watermark.request_check(epoch);
        if self.watermark.is_on()
            && let Some(tell) = self.end.on_round.get()
        {
            tell();
        }
        check
    }

    /// Returns how many checks were requested, for the code that asks the group.
    pub fn leadership_checks(&self) -> u64 {
        self.watermark.leadership_checks()
    }

    /// Completes the first `number` checks: this broker was leader after they were requested. Does
    /// nothing if the epoch has ended.
    pub fn complete_leadership_checks(&self, number: u64) {
        self.watermark.complete_checks(number);
    }
}
