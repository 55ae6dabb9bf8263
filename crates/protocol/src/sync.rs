//! Locks, and a list of waiting futures that needs no runtime.
//!
//! The functions take a lock even if a thread panicked while it held the lock. Code restores its
//! invariants before a call that could panic, so one failed request does not stop all others.

use std::collections::BTreeMap;
use std::sync::{
    Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError,
};
use std::task::Waker;

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// `None` if another thread holds the lock.
pub fn try_lock<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    match mutex.try_lock() {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}

pub fn read_lock<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

pub fn write_lock<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

/// Futures that each wait for a mark, such as an offset or a time. The owner takes their wakers
/// under its lock, and wakes them after it has released the lock.
#[derive(Debug, Default)]
pub struct Wakers<M> {
    waiting: BTreeMap<(M, u64), Waker>,
    last_number: u64,
}

/// One future's key in [`Wakers`].
#[derive(Debug)]
pub struct Wait<M> {
    pub mark: M,
    /// 0 until the future is registered.
    number: u64,
}

impl<M> Wait<M> {
    pub fn until(mark: M) -> Self {
        Self { mark, number: 0 }
    }

    pub fn was_registered(&self) -> bool {
        self.number != 0
    }
}

impl<M: Copy + Ord> Wakers<M> {
    /// Adds the future, or replaces its waker.
    pub fn register(&mut self, wait: &mut Wait<M>, waker: &Waker) {
        if !wait.was_registered() {
            self.last_number += 1;
            wait.number = self.last_number;
        }
        self.waiting.insert((wait.mark, wait.number), waker.clone());
    }

    pub fn remove(&mut self, wait: &Wait<M>) {
        self.waiting.remove(&(wait.mark, wait.number));
    }

    /// Whether the future was registered and its waker was taken since.
    pub fn has_taken(&self, wait: &Wait<M>) -> bool {
        wait.was_registered() && !self.waiting.contains_key(&(wait.mark, wait.number))
    }

    pub fn first_mark(&self) -> Option<M> {
        self.waiting.first_key_value().map(|((mark, _), _)| *mark)
    }

    /// Takes the wakers for `mark` and all earlier marks.
    pub fn take_until(&mut self, mark: M) -> impl Iterator<Item = Waker> + use<M> {
        let later = self.waiting.split_off(&(mark, u64::MAX));
        std::mem::replace(&mut self.waiting, later).into_values()
    }

    pub fn take_all(&mut self) -> impl Iterator<Item = Waker> + use<M> {
        std::mem::take(&mut self.waiting).into_values()
    }
}
