//! The calls for epochs, leadership and the high watermark, which only the owner of a store gets.

use std::ops::Deref;
use std::sync::Arc;

use skua_protocol::PhysicalOffset;
use skua_protocol::sync::lock;

use super::Store;
use crate::disk::BlockingMode;
use crate::watermark::{ConfirmFuture, Epoch};

/// A store, with the right to open and close its log and to confirm records. A shared [`Store`] cannot
/// be turned into this, so the broker cannot decide by itself that it leads.
#[derive(Clone)]
pub struct StoreControl(Arc<Store>);

impl Deref for StoreControl {
    type Target = Arc<Store>;

    #[inline]
    fn deref(&self) -> &Arc<Store> {
        &self.0
    }
}

impl StoreControl {
    pub fn new(store: Store) -> Self {
        Self(Arc::new(store))
    }

    /// The store without this right.
    pub fn shared(&self) -> Arc<Store> {
        self.0.clone()
    }

    /// Returns the current epoch; `None` if appends are closed or there is no watermark.
    pub fn epoch(&self) -> Option<Epoch> {
        self.watermark.epoch()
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

    /// Makes the log a copy of another broker's log: from now on the store refuses own messages and
    /// accepts copies. Returns the end of the log, after which no own message can be appended any
    /// more. Has no effect in a group that elects its master, because the group decides this.
    pub fn become_replica(&self) -> PhysicalOffset {
        if self.is_controlled() {
            self.close_appends();
        }
        if self.is_raft() { self.appended() } else { PhysicalOffset(self.log.set_copy(true)) }
    }

    /// Makes the log this broker's own: from now on the store accepts messages and refuses copies.
    /// Everything in the log must have been dispatched, because queues continue after their last
    /// entry. Like [`become_replica`](Self::become_replica), has no effect in a group that elects its
    /// master.
    pub fn become_primary(&self) {
        if self.is_controlled() {
            self.open_appends();
        } else if !self.is_raft() {
            let dispatcher = lock(&self.dispatcher);
            if self.log.is_copy() && dispatcher.position >= self.log.appended() {
                // A queue that has started again at 0 still has the next offset of the deleted topic.
                self.queues.loaded().iter().for_each(|queue| queue.reset_next());
            }
            self.log.set_copy(false);
        }
    }

    /// Undoes [`become_replica`](Self::become_replica) for a log that nobody has changed since then. Records
    /// need not be confirmed or dispatched, because the queues still have their next offsets.
    pub fn stay_primary(&self) {
        if self.is_controlled() {
            self.log.open_appends(self.log.appended(), || self.watermark.begin());
        } else {
            self.become_primary();
        }
    }

    /// Advances the confirmed offset to `end`: the group has agreed on everything before it. The
    /// caller must call [`dispatch_inline`](Store::dispatch_inline) soon, because this wakes no other
    /// thread.
    pub fn confirm(&self, end: PhysicalOffset) {
        if !self.watermark.is_on() || end.0 <= self.watermark.confirmed() {
            return;
        }
        self.watermark.confirm(end.0);
    }

    /// Like [`confirm`](Self::confirm), for an offset that may lie inside a record or after the end of
    /// the log, as the offsets of Java's brokers do. The confirmed offset stops at an end that the log
    /// had during one of these calls. Returns true if it has advanced.
    pub fn confirm_records(&self, until: PhysicalOffset) -> bool {
        self.watermark.confirm_records(until.0, || self.end.copyable())
    }

    /// The high watermark of a master without elections. Readers see no further records than those
    /// before `held`, which may lie inside a record. With `None` they see all. The caller must call
    /// [`dispatch_inline`](Store::dispatch_inline) soon if this returns true.
    pub fn show_until(&self, held: Option<PhysicalOffset>) -> bool {
        let before = self.watermark.confirmed();
        let Some(PhysicalOffset(held)) = held else {
            if before != u64::MAX {
                self.watermark.hold(None);
            }
            return before != u64::MAX;
        };
        let end = self.log.appended();
        self.note_copies(held);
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

    /// Asks the group whether this broker is still its leader in `epoch`. Success means that no
    /// later leader has answered a request before this call. Returns an error if this broker is no
    /// longer leader or loses its leadership first. Without a watermark the future is ready at once.
    pub fn confirm_leadership(&self, epoch: Epoch) -> ConfirmFuture {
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
