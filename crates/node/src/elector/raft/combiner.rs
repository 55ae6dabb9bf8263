//! A value that only one thread works on at a time, without making the others wait. A thread that
//! finds the value in use leaves its work to the thread that uses it, which looks for new work
//! before it stops. This technique is called flat combining (Hendler, Incze, Shavit, Tzafrir, SPAA
//! 2010).

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Mutex, MutexGuard};

use skua_protocol::sync::{lock, try_lock};

/// The most turns that one caller takes for others.
const COMBINING_PASSES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct CombiningLock<T> {
    value: Mutex<T>,
    /// True if new work has come since the last turn started.
    is_wanted: AtomicBool,
}

impl<T> CombiningLock<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Mutex::new(value), is_wanted: AtomicBool::new(false) }
    }

    /// Makes sure that a turn is taken after the start of this call, either by this thread or by
    /// the thread that uses the value now. Returns false if there was too much work. Then another
    /// thread must call [`work_waiting`](Self::work_waiting).
    pub(crate) fn work(&self, mut turn: impl FnMut(&mut T)) -> bool {
        self.want();
        for _ in 0..COMBINING_PASSES_MAX {
            let Some(mut value) = try_lock(&self.value) else { return true };
            if self.is_wanted.swap(false, Ordering::SeqCst) {
                turn(&mut value);
            }
            drop(value);
            if !self.is_still_wanted() {
                return true;
            }
        }
        false
    }

    /// Like [`work`](Self::work), but waits until the value is free, and returns only when no work
    /// is left.
    pub(crate) fn work_waiting(&self, mut turn: impl FnMut(&mut T)) {
        loop {
            let mut value = self.lock();
            self.is_wanted.store(false, Ordering::SeqCst);
            turn(&mut value);
            drop(value);
            if !self.is_still_wanted() {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, T> {
        lock(&self.value)
    }

    // Because of the fences, a thread that finds the value in use has set `is_wanted` before the
    // user checks it. So no work is forgotten.

    fn want(&self) {
        self.is_wanted.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    fn is_still_wanted(&self) -> bool {
        fence(Ordering::SeqCst);
        self.is_wanted.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;
    use std::thread;

    use super::*;

    #[test]
    fn nothing_that_was_brought_is_left_lying() {
        const EACH: u64 = 100_000;
        let brought = AtomicU64::new(0);
        let shared = CombiningLock::new(0);
        let turn = |taken: &mut u64| *taken += brought.swap(0, Ordering::SeqCst);
        thread::scope(|scope| {
            for nth in 0..4 {
                let (brought, shared) = (&brought, &shared);
                scope.spawn(move || {
                    for _ in 0..EACH {
                        brought.fetch_add(1, Ordering::SeqCst);
                        if nth == 0 || !shared.work(turn) {
                            shared.work_waiting(turn);
                        }
                    }
                });
            }
        });
        assert_eq!((*shared.lock(), brought.load(Ordering::SeqCst)), (4 * EACH, 0));
    }

    #[test]
    fn who_finds_it_taken_does_not_wait() {
        let shared = CombiningLock::new(0);
        let mut turns = 0;
        let done = shared.work(|_| {
            turns += 1;
            // A turn may call `work` itself.
            if turns < 3 {
                assert!(shared.work(|_| unreachable!("it is taken")));
            }
        });
        assert_eq!((done, turns), (true, 3));
    }

    #[test]
    fn one_caller_does_not_work_for_others_without_end() {
        let shared = CombiningLock::new(0);
        let done = shared.work(|_| shared.want());
        assert!(!done);
    }
}
