//! Pop consumption. A consumer gets messages for a limited time, without owning a queue, and
//! acknowledges each message.
//!
//! Each pop writes a check point to the revive topic before the consumer gets the messages.
//! Acknowledgements follow in the same topic ([`record`]). [`revive`] reads the topic and decides
//! which messages must be delivered again, and the broker delivers them. Ordered pops have no check
//! points, but block their queue ([`order`]). Pops that find nothing wait in [`polls`].

pub(crate) mod modes;
pub(crate) mod order;
pub(crate) mod polls;
pub(crate) mod receipt;
pub(crate) mod record;
pub(crate) mod resume;
pub(crate) mod revive;
#[cfg(test)]
mod simulation;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};

use skua_protocol::memory::MemoryBudget;
use skua_protocol::quota::{QuotaOwner, may_take, table_limit};
use skua_protocol::sync::{lock, try_lock};
use skua_protocol::{Millis, PhysicalOffset, QueueId};
use skua_store::{AppendReceipt, Epoch};
use smol_str::SmolStr;

use crate::clock::WakeupTime;
use crate::group_queue::GroupQueue;
use crate::group_users::GroupUsers;
use crate::pending_records::PendingRecords;
use resume::ResumeOffsets;
use revive::ReviveQueueState;

/// Longest time for which a popped message is invisible. RocketMQ's timer takes no longer delays
/// (the default of `timerMaxDelaySec`).
pub(crate) const INVISIBLE_MS_MAX: i64 = 3 * 24 * 60 * 60 * 1000;
/// Number of locks for queues. Two queues may share a lock.
const LOCK_STRIPES: usize = 1024;

/// The offsets of groups that were found so far in each revive queue. Empty if the committed offsets
/// are known to be as new as the check points.
pub(crate) type PopRecovery = Vec<ResumeOffsets>;

/// The state of pop consumption.
pub(crate) struct PopState {
    pub revive_topic: String,
    /// The state of each revive queue, by its id.
    pub revivals: Box<[Mutex<ReviveQueueState>]>,
    /// Check points that were pending in all queues after the last round. Those with long names count as several.
    pub pending: AtomicUsize,
    /// The check points that the reviver has not read yet, by their groups. They count too, because a client
    /// could else write any number of them while the reviver is behind.
    pub unread: Mutex<PendingRecords<SmolStr>>,
    /// When the revive topic is read next, if it has new entries.
    pub read_at: WakeupTime,
    /// The end of the log when check points were due, and that time. Acknowledgements before this
    /// end count.
    pub barrier: Mutex<Option<(PhysicalOffset, Millis)>>,
    /// Records that `revivals` counts as written, but that a master may still lose: the epoch of the
    /// first one, and the end of the last one.
    pub unconfirmed: Mutex<Option<(Epoch, PhysicalOffset)>>,
    /// Held while the revive topic is read after a start or a change of the role.
    pub recovery: Mutex<PopRecovery>,
    /// False until that work is done. Pops get no messages meanwhile.
    pub is_recovered: AtomicBool,
    /// When this broker last became master with a log that may lack records, and the end of that log.
    pub last_loss: Mutex<Option<(Millis, PhysicalOffset)>>,
    /// Counts check points, to choose the revive queue.
    turn: AtomicU32,
    /// The most pending check points. When few are left, pops of the users with the most are refused.
    pub pending_max: usize,
    /// The most acknowledgements that wait for their check points in one revive queue.
    pub early_acks_max: u64,
    users: GroupUsers,
    stripes: Box<[Mutex<()>]>,
    hasher: RandomState,
}

impl PopState {
    pub(crate) fn new(revive_topic: String, revive_queues: u32, budget: MemoryBudget) -> Self {
        let early_acks_max = (budget.pending_pops() as u64 / 32).min(10_000);
        let revival = |_| Mutex::new(ReviveQueueState::new(0, early_acks_max));
        Self {
            revive_topic,
            revivals: (0..revive_queues.max(1)).map(revival).collect(),
            early_acks_max,
            pending: AtomicUsize::new(0),
            unread: Mutex::default(),
            read_at: WakeupTime::default(),
            barrier: Mutex::new(None),
            unconfirmed: Mutex::new(None),
            recovery: Mutex::default(),
            is_recovered: AtomicBool::new(false),
            last_loss: Mutex::new(None),
            turn: AtomicU32::new(0),
            pending_max: budget.pending_pops(),
            users: GroupUsers::default(),
            stripes: (0..LOCK_STRIPES).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
        }
    }

    /// The revive queue for a new check point. Each queue gets its turn.
    pub(crate) fn next_revive_queue(&self, queues: i32) -> i32 {
        let queues = u32::try_from(queues).unwrap_or(1).clamp(1, self.revivals.len() as u32);
        (self.turn.fetch_add(1, Ordering::Relaxed) % queues) as i32
    }

    /// The revive queue with this id, if it exists.
    pub(crate) fn revive_queue(&self, queue: i32) -> Option<QueueId> {
        let queue = u32::try_from(queue).ok()?;
        ((queue as usize) < self.revivals.len()).then_some(QueueId(queue))
    }

    /// Call this before `revivals` counts the records of these receipts as written.
    pub(crate) fn note_unconfirmed(&self, receipts: &[AppendReceipt]) {
        let Some(last) = receipts.last() else { return };
        lock(&self.unconfirmed).get_or_insert((last.epoch, last.end)).1 = last.end;
    }

    pub(crate) fn is_recovered(&self) -> bool {
        self.is_recovered.load(Ordering::SeqCst)
    }

    pub(crate) fn pending(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
    }

    /// The check points that count against the limit, and that limit as it is now.
    pub(crate) fn usage(&self) -> (u64, u64) {
        // In this order, because a check point is pending before it is removed from the unread ones.
        let unread = lock(&self.unread).weight();
        let taken = (unread + self.pending()) as u64;
        (taken, table_limit(self.pending_max as u64, taken))
    }

    /// Whether a user may have one more check point for a group.
    pub(crate) fn has_room(&self, holder: &QuotaOwner, group: &str) -> bool {
        let (taken, whole) = self.usage();
        self.users.note(holder, group, whole, taken);
        // No user has more than all together, so usually there is no need to count.
        may_take(whole, taken, taken) || {
            let of_group = |group: &str| {
                let unread = lock(&self.unread).weight_of(group);
                unread + self.revivals.iter().map(|it| lock(it).weight_of(group)).sum::<usize>()
            };
            may_take(whole, taken, self.users.used_by(holder, taken, of_group))
        }
    }

    /// Messages of a queue that a group has popped and not acknowledged.
    pub(crate) fn in_flight(&self, key: GroupQueue<&str>) -> usize {
        self.revivals.iter().map(|revival| lock(revival).in_flight(key)).sum()
    }

    fn stripe_of(&self, key: GroupQueue<&str>) -> usize {
        self.hasher.hash_one(key) as usize % LOCK_STRIPES
    }

    fn stripe(&self, key: GroupQueue<&str>) -> &Mutex<()> {
        &self.stripes[self.stripe_of(key)]
    }

    /// Locks queues, so that no pop uses them. Waits for running pops.
    pub(crate) fn lock_queues(
        &self,
        topic: &str,
        group: &str,
        queues: impl Iterator<Item = i32>,
    ) -> Vec<MutexGuard<'_, ()>> {
        // Lock each stripe once and in the same order. Otherwise two threads could wait for each
        // other.
        let stripes: BTreeSet<usize> =
            queues.map(|queue| self.stripe_of(GroupQueue { topic, group, queue })).collect();
        stripes.into_iter().map(|stripe| lock(&self.stripes[stripe])).collect()
    }

    /// Returns when every pop has left the queue that it was reading at this call.
    pub(crate) fn wait_for_running_pops(&self) {
        self.stripes.iter().for_each(|stripe| drop(lock(stripe)));
    }

    /// Locks a queue, so that no other pop uses it; `None` if a pop is using it now.
    pub(crate) fn try_lock_queue(&self, key: GroupQueue<&str>) -> Option<MutexGuard<'_, ()>> {
        try_lock(self.stripe(key))
    }

    /// Like [`try_lock_queue`](Self::try_lock_queue), but waits.
    pub(crate) fn lock_queue(&self, key: GroupQueue<&str>) -> MutexGuard<'_, ()> {
        lock(self.stripe(key))
    }
}
