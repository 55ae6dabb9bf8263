//! Locks, and a list of waiting futures that needs no runtime.
//!
//! The functions ignore the poisoning of locks. A server never sees a poisoned lock, because a panic
//! ends its process while the lock is still held (`crates/skua/src/panics.rs`).

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{
    Condvar, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
    TryLockError, TryLockResult,
};
use std::task::Waker;

thread_local! {
    static THREAD_SWITCH_HOOK: Cell<Option<fn()>> = const { Cell::new(None) };
}

/// For a simulation that runs many threads on this one: instead of waiting, the functions of this
/// module call `switch`, which lets the other simulated threads run.
pub fn simulate_threads(switch: fn()) {
    THREAD_SWITCH_HOOK.set(Some(switch));
}

/// Lets other threads run, real or simulated ones.
pub fn yield_thread() {
    THREAD_SWITCH_HOOK.get().unwrap_or(std::thread::yield_now)();
}

#[inline]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    try_lock(mutex).unwrap_or_else(|| {
        yield_until(&|| try_lock(mutex).is_some());
        mutex.lock().unwrap_or_else(PoisonError::into_inner)
    })
}

/// `None` if another thread holds the lock.
#[inline]
pub fn try_lock<T>(mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    guard_of(mutex.try_lock())
}

#[inline]
pub fn read_lock<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    guard_of(lock.try_read()).unwrap_or_else(|| {
        yield_until(&|| guard_of(lock.try_read()).is_some());
        lock.read().unwrap_or_else(PoisonError::into_inner)
    })
}

pub fn write_lock<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    yield_until(&|| guard_of(lock.try_write()).is_some());
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

/// Takes the lock when `is_ready` holds. Whoever makes it hold must notify `changed`.
pub fn lock_when<'a, T>(
    mutex: &'a Mutex<T>,
    changed: &Condvar,
    is_ready: impl Fn(&T) -> bool,
) -> MutexGuard<'a, T> {
    yield_until(&|| try_lock(mutex).is_some_and(|value| is_ready(&value)));
    let ready = changed.wait_while(lock(mutex), |value| !is_ready(value));
    ready.unwrap_or_else(PoisonError::into_inner)
}

#[inline]
fn guard_of<G>(tried: TryLockResult<G>) -> Option<G> {
    match tried {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}

/// A simulated thread must not block, because the thread that it waits for could then never run.
/// Does nothing on a real thread.
#[cold]
fn yield_until(is_free: &dyn Fn() -> bool) {
    if let Some(switch) = THREAD_SWITCH_HOOK.get() {
        while !is_free() {
            switch();
        }
    }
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
pub struct WakerKey<M> {
    pub mark: M,
    /// 0 until the future is registered.
    number: u64,
}

impl<M> WakerKey<M> {
    pub fn until(mark: M) -> Self {
        Self { mark, number: 0 }
    }

    pub fn was_registered(&self) -> bool {
        self.number != 0
    }
}

impl<M: Copy + Ord> Wakers<M> {
    /// Adds the future, or replaces its waker.
    pub fn register(&mut self, wait: &mut WakerKey<M>, waker: &Waker) {
        if !wait.was_registered() {
            self.last_number += 1;
            wait.number = self.last_number;
        }
        self.waiting.insert((wait.mark, wait.number), waker.clone());
    }

    pub fn remove(&mut self, wait: &WakerKey<M>) {
        self.waiting.remove(&(wait.mark, wait.number));
    }

    /// Whether the future was registered and its waker was taken since.
    pub fn has_taken(&self, wait: &WakerKey<M>) -> bool {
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
