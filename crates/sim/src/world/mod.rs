//! Time, random numbers and tasks of a simulation, in one thread.
//!
//! Clients and the background work of brokers are futures. The world polls one of them at a time.
//! Time stands still while a task can run. Then it jumps to the next moment for which a task
//! sleeps. Random numbers choose which task runs next, so the seed decides the order of all events.

pub(crate) mod channel;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use skua_protocol::Millis;
use skua_protocol::sync::lock;
use skua_seeds::Random;

/// The time at the start of every history.
pub(crate) const START_TIME: Millis = Millis(1_795_465_219_000);

/// The most tasks that may run without progress of time. More mean an endless loop.
const POLLS_PER_INSTANT_MAX: u64 = 100_000;

/// The owner of a task. All tasks of an owner end together, like the threads of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskOwner(pub u64);

/// The owner of everything that is not part of a process.
pub const OPERATOR_TASK_OWNER: TaskOwner = TaskOwner(0);

struct Task {
    owner: TaskOwner,
    /// `None` while the task is being polled.
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
    waker: Waker,
}

/// Tasks that were woken and have not run since, sorted. They are few, so a list is faster than a set.
#[derive(Default)]
struct ReadyQueue(Mutex<Vec<u64>>);

struct TaskWaker {
    task: u64,
    ready: Arc<ReadyQueue>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut ready = lock(&self.ready.0);
        if let Err(place) = ready.binary_search(&self.task) {
            ready.insert(place, self.task);
        }
    }
}

/// A handle to the world. All clones are the same world.
#[derive(Clone)]
pub struct SimExecutor(Rc<ExecutorState>);

struct ExecutorState {
    now: Cell<i64>,
    pace: i64,
    dice: RefCell<Random>,
    tasks: RefCell<BTreeMap<u64, Task>>,
    /// Owners whose tasks were ended. The task that has ended them may still run, but it starts
    /// nothing more.
    dead: RefCell<BTreeSet<TaskOwner>>,
    next_id: Cell<u64>,
    ready: Arc<ReadyQueue>,
    /// Sleeping tasks by time, with a number that makes each key unique.
    sleeping: RefCell<BTreeMap<(i64, u64), Waker>>,
    polls: Cell<u64>,
}

impl SimExecutor {
    /// Clients and operators act `pace` times as fast as real ones.
    pub fn new(seed: u64, pace: i64) -> Self {
        Self(Rc::new(ExecutorState {
            now: Cell::new(START_TIME.0),
            pace,
            dice: RefCell::new(Random(seed)),
            tasks: RefCell::default(),
            dead: RefCell::default(),
            next_id: Cell::new(0),
            ready: Arc::default(),
            sleeping: RefCell::default(),
            polls: Cell::new(0),
        }))
    }

    pub fn now(&self) -> Millis {
        Millis(self.0.now.get())
    }

    /// The number of times that a task has run.
    pub(crate) fn polls(&self) -> u64 {
        self.0.polls.get()
    }

    /// A random number from 0 to `bound - 1`.
    pub fn below(&self, bound: u64) -> u64 {
        self.0.dice.borrow_mut().below(bound)
    }

    pub fn one_in(&self, chances: u64) -> bool {
        self.below(chances) == 0
    }

    /// A random number from `least` to `most`.
    pub fn between(&self, least: i64, most: i64) -> i64 {
        least + self.below((most - least + 1).max(1) as u64) as i64
    }

    pub fn pick<T: Clone>(&self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize].clone()
    }

    /// Gives `future` a random stream of its own, so that other tasks do not change its numbers.
    pub(crate) fn with_seed<F: Future>(
        &self,
        seed: u64,
        future: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let (world, dice, mut future) =
            (self.clone(), RefCell::new(Random(seed)), Box::pin(future));
        std::future::poll_fn(move |context| {
            world.0.dice.swap(&dice);
            let poll = future.as_mut().poll(context);
            world.0.dice.swap(&dice);
            poll
        })
    }

    /// Like [`with_seed`](Self::with_seed), with one number of the caller's stream as the seed.
    pub(crate) fn fork<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        self.with_seed(self.below(u64::MAX), future)
    }

    fn next_id(&self) -> u64 {
        self.0.next_id.set(self.0.next_id.get() + 1);
        self.0.next_id.get()
    }

    pub(crate) fn new_owner(&self) -> TaskOwner {
        TaskOwner(self.next_id())
    }

    /// Runs a future until it ends or its owner is ended.
    pub fn spawn(&self, owner: TaskOwner, future: impl Future<Output = ()> + 'static) {
        if self.is_dead(owner) {
            return;
        }
        let id = self.next_id();
        let waker = Waker::from(Arc::new(TaskWaker { task: id, ready: self.0.ready.clone() }));
        waker.wake_by_ref();
        let task = Task { owner, future: Some(Box::pin(future)), waker };
        self.0.tasks.borrow_mut().insert(id, task);
    }

    pub(crate) fn is_dead(&self, owner: TaskOwner) -> bool {
        self.0.dead.borrow().contains(&owner)
    }

    /// Ends all tasks of an owner at once.
    pub fn kill(&self, owner: TaskOwner) {
        self.0.dead.borrow_mut().insert(owner);
        let mut tasks = self.0.tasks.borrow_mut();
        let (killed, kept) =
            std::mem::take(&mut *tasks).into_iter().partition(|(_, task)| task.owner == owner);
        *tasks = kept;
        drop(tasks);
        // Nothing may be borrowed while the tasks are dropped, because that may wake other tasks.
        let killed: BTreeMap<u64, Task> = killed;
        drop(killed);
    }

    /// Ends all tasks. Tasks have a handle to the world, so without this the memory would never be
    /// freed.
    pub fn end(&self) {
        // A task that is dropped may start another one.
        while !self.0.tasks.borrow().is_empty() {
            drop(self.0.tasks.take());
        }
        drop(self.0.sleeping.take());
    }

    pub(crate) fn sleep_until(&self, at: Millis) -> Sleep {
        Sleep { world: self.clone(), at: at.0, key: None }
    }

    pub fn sleep(&self, ms: i64) -> Sleep {
        self.sleep_until(self.now().plus(ms))
    }

    /// Lets other tasks run first, if the seed wants that.
    pub(crate) fn yield_now(&self) -> impl Future<Output = ()> + use<> {
        let mut has_yielded = false;
        std::future::poll_fn(move |context| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }

    /// The milliseconds that a client or operator needs here if a real one needs `ms`.
    pub(crate) fn paced(&self, ms: i64) -> i64 {
        ms / self.0.pace
    }

    /// A pause of a client or operator. See [`paced`](Self::paced).
    pub(crate) fn pause(&self, ms: i64) -> Sleep {
        self.sleep(self.paced(ms))
    }

    /// The result of `future`; `None` if there is none after `ms` milliseconds.
    pub async fn within<F: Future>(&self, ms: i64, future: F) -> Option<F::Output> {
        let mut future = std::pin::pin!(future);
        let mut sleep = self.sleep(ms);
        std::future::poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            Pin::new(&mut sleep).poll(context).map(|()| None)
        })
        .await
    }

    /// Lets time pass until the future is ready. Returns `None` after `limit_ms`.
    pub fn finish<T: 'static>(
        &self,
        limit_ms: i64,
        future: impl Future<Output = T> + 'static,
    ) -> Option<T> {
        let result = Rc::new(RefCell::new(None));
        let own = result.clone();
        self.spawn(OPERATOR_TASK_OWNER, async move {
            let output = future.await;
            own.replace(Some(output));
        });
        self.run_until(self.now().plus(limit_ms), || result.borrow().is_some());
        result.take()
    }

    /// Runs until `end`, or until `is_over` returns true. `is_over` is called after every task.
    pub fn run_until(&self, end: Millis, mut is_over: impl FnMut() -> bool) {
        loop {
            let began = self.polls();
            while let Some(id) = self.take_ready() {
                self.poll(id);
                assert!(
                    self.polls() - began < POLLS_PER_INSTANT_MAX,
                    "time stands still for task {id}"
                );
                if is_over() {
                    return;
                }
            }
            let mut sleeping = self.0.sleeping.borrow_mut();
            let next = sleeping.first_key_value().map(|(&(at, _), _)| at);
            match next {
                Some(at) if at <= end.0 => {
                    self.0.now.set(self.0.now.get().max(at));
                    while let Some(due) = sleeping.first_entry().filter(|next| next.key().0 == at) {
                        due.remove().wake();
                    }
                }
                _ => {
                    self.0.now.set(self.0.now.get().max(end.0));
                    return;
                }
            }
        }
    }

    fn take_ready(&self) -> Option<u64> {
        let mut ready = lock(&self.0.ready.0);
        let place = match ready.len() {
            0 => return None,
            1 => 0,
            many => self.below(many as u64) as usize,
        };
        Some(ready.remove(place))
    }

    fn poll(&self, id: u64) {
        let (mut future, waker) = {
            let mut tasks = self.0.tasks.borrow_mut();
            let Some(task) = tasks.get_mut(&id) else { return };
            let Some(future) = task.future.take() else { return };
            (future, task.waker.clone())
        };
        self.0.polls.set(self.0.polls.get() + 1);
        let over = future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        let mut tasks = self.0.tasks.borrow_mut();
        if over {
            tasks.remove(&id);
        } else if let Some(task) = tasks.get_mut(&id) {
            task.future = Some(future);
            return;
        }
        drop(tasks);
        drop(future);
    }
}

/// A future that is ready at its time.
pub struct Sleep {
    world: SimExecutor,
    at: i64,
    key: Option<(i64, u64)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.world.now().0 >= self.at {
            return Poll::Ready(());
        }
        let key = self.key.unwrap_or_else(|| (self.at, self.world.next_id()));
        self.key = Some(key);
        self.world.0.sleeping.borrow_mut().insert(key, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.world.0.sleeping.borrow_mut().remove(&key);
        }
    }
}
