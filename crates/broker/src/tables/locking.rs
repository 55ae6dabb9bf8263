//! Locks that a snapshot or a restore of the tables holds for long. A worker must not simply block on
//! them, because all its other connections would wait, too.

use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};

use skua_protocol::blocking::block_in_place;
use skua_protocol::sync::{lock, try_lock};
use skua_store::Epoch;
use tokio::sync::Notify;

use super::log::MetadataLogState;

/// Takes a lock that is nearly always free. If it is not, a worker gives its other tasks away first.
pub(crate) fn lock_in_place<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    try_lock(mutex).unwrap_or_else(|| block_in_place(|| lock(mutex)))
}

/// The lock of the [`MetadataLogState`].
pub(crate) struct MetadataLogLock {
    state: Mutex<MetadataLogState>,
    summary: Mutex<Summary>,
    released: Notify,
}

/// A copy of two facts of the state, from the last release of its lock.
#[derive(Clone, Copy)]
struct Summary {
    epoch: Option<Epoch>,
    has_draft: bool,
}

impl Summary {
    fn of(state: &MetadataLogState) -> Self {
        Self { epoch: state.epoch(), has_draft: state.draft.is_some() }
    }
}

impl MetadataLogLock {
    pub(crate) fn new(state: MetadataLogState) -> Self {
        Self { summary: Summary::of(&state).into(), state: state.into(), released: Notify::new() }
    }

    /// Like [`MetadataLogState::leads`], but does not wait for the present owner of the lock.
    pub(crate) fn leads(&self, epoch: Option<Epoch>) -> bool {
        epoch.is_some() && lock(&self.summary).epoch == epoch
    }

    /// Blocks this thread until the lock is free.
    pub(crate) fn lock(&self) -> MetadataLogGuard<'_> {
        let Summary { epoch, has_draft } = *lock(&self.summary);
        // Workers of a leader often meet here, and one record takes less time than giving tasks away.
        let is_short = epoch.is_some() && !has_draft;
        self.guard(if is_short { lock(&self.state) } else { lock_in_place(&self.state) })
    }

    /// Waits for the lock without a thread, because many answers can wait at the same time.
    pub(crate) async fn lock_async(&self) -> MetadataLogGuard<'_> {
        loop {
            // This comes first, so that no release after the try is missed.
            let released = pin!(self.released.notified());
            if let Some(state) = try_lock(&self.state) {
                return self.guard(state);
            }
            released.await;
        }
    }

    fn guard<'a>(&'a self, state: MutexGuard<'a, MetadataLogState>) -> MetadataLogGuard<'a> {
        MetadataLogGuard { state, summary: &self.summary, _released: NotifyOnDrop(&self.released) }
    }
}

/// Fields are dropped in this order, so the waiting tasks find the lock free.
pub(crate) struct MetadataLogGuard<'a> {
    state: MutexGuard<'a, MetadataLogState>,
    summary: &'a Mutex<Summary>,
    _released: NotifyOnDrop<'a>,
}

impl Deref for MetadataLogGuard<'_> {
    type Target = MetadataLogState;

    fn deref(&self) -> &MetadataLogState {
        &self.state
    }
}

impl DerefMut for MetadataLogGuard<'_> {
    fn deref_mut(&mut self) -> &mut MetadataLogState {
        &mut self.state
    }
}

impl Drop for MetadataLogGuard<'_> {
    fn drop(&mut self) {
        *lock(self.summary) = Summary::of(&self.state);
    }
}

struct NotifyOnDrop<'a>(&'a Notify);

impl Drop for NotifyOnDrop<'_> {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}
