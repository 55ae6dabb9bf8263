//! Threads with deadlines, and the few places where they may wait for the disk.
//!
//! The workers and the threads that deliver messages must not wait for a sync, nor for a lock whose
//! owner does. These threads have a mark, and the simulated disk checks it. Workers have it only in tests.

use std::cell::Cell;
use std::sync::OnceLock;

thread_local! {
    static DEADLINE_THREAD: Cell<Option<&'static str>> = const { Cell::new(None) };
    /// The calls of [`block_in_place`] that run. The simulation runs many threads on this one.
    static BLOCK_IN_PLACE_DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// Calls its argument once, and gives the other tasks of the thread to another thread meanwhile.
type BlockInPlaceHook = fn(&mut dyn FnMut());

static BLOCK_IN_PLACE_HOOK: OnceLock<BlockInPlaceHook> = OnceLock::new();

/// Sets the function of the process's runtime for [`block_in_place`]. Only the first call counts.
pub fn set_block_in_place(hand_over_tasks: BlockInPlaceHook) {
    let _ = BLOCK_IN_PLACE_HOOK.set(hand_over_tasks);
}

/// Runs `work`, which may wait for the disk although this thread may have deadlines. Other tasks go on
/// meanwhile. This is only for rare work that the caller cannot leave to another thread.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    BLOCK_IN_PLACE_DEPTH.set(BLOCK_IN_PLACE_DEPTH.get() + 1);
    let _count = OnDrop(|| BLOCK_IN_PLACE_DEPTH.set(BLOCK_IN_PLACE_DEPTH.get() - 1));
    let Some(hand_over_tasks) = BLOCK_IN_PLACE_HOOK.get() else {
        return as_deadline_thread(None, work);
    };
    let (mut work, mut result) = (Some(work), None);
    hand_over_tasks(&mut || result = work.take().map(|work| as_deadline_thread(None, work)));
    result.expect("the runtime calls the work once")
}

/// Runs `work` as the thread with deadlines that has this name, or with `None` as a thread that may
/// wait.
pub fn as_deadline_thread<T>(name: Option<&'static str>, work: impl FnOnce() -> T) -> T {
    let before = DEADLINE_THREAD.replace(name);
    let _restore = OnDrop(|| DEADLINE_THREAD.set(before));
    work()
}

/// True on a thread that has the mark of [`as_deadline_thread`].
pub fn has_deadlines() -> bool {
    DEADLINE_THREAD.get().is_some()
}

/// Panics on a thread with deadlines. A simulated disk calls this before it makes a thread wait.
pub fn assert_may_wait(what: impl std::fmt::Display) {
    if let Some(name) = DEADLINE_THREAD.get() {
        panic!("the thread `{name}` has deadlines, and waits for {what}");
    }
}

/// Like [`assert_may_wait`], for a lock. Its owner may be in [`block_in_place`].
pub fn assert_may_wait_for_lock() {
    if BLOCK_IN_PLACE_DEPTH.get() == 0 {
        assert_may_wait("a lock whose owner waits for the disk");
    }
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}
