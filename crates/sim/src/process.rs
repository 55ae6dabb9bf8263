//! A process: its tasks, its clock, and its end.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};

use skua_protocol::Millis;
use skua_protocol::blocking::as_deadline_thread;
use skua_store::disk::SimDisk;

use crate::disk::{CallErrors, PageCache};
use crate::network::Endpoint;
use crate::threads::{self, BlockedPoll, PollOutcome, Task};
use crate::world::channel::Signal;
use crate::world::{SimExecutor, TaskOwner};

thread_local! {
    /// The host whose task runs, or has run last. It is the source of a log line.
    pub static RUNNING_HOST: Cell<Option<IpAddr>> = const { Cell::new(None) };
}

/// What stays of a machine when its process ends.
pub struct Host {
    pub world: SimExecutor,
    pub ip: IpAddr,
    pub disk: SimDisk,
    pub(crate) cache: Arc<PageCache>,
    pub(crate) errors: Arc<CallErrors>,
    /// Milliseconds by which the wall clock is ahead.
    pub clock_error_ms: Cell<i64>,
    /// When the stall of the disk ends, if there is one.
    pub stall_ends: Cell<Option<Millis>>,
}

impl Host {
    /// The wall clock.
    pub fn now(&self) -> Millis {
        self.world.now().plus(self.clock_error_ms.get())
    }
}

/// Why a process has ended by itself.
#[derive(Clone, Debug)]
pub(crate) enum ExitReason {
    /// The disk has crashed the machine in the middle of a call.
    InCall,
    Error,
    CannotStart(String),
    Stopped {
        is_clean: bool,
        starts_again: bool,
    },
}

pub struct Process {
    pub host: Rc<Host>,
    pub owner: TaskOwner,
    exit: RefCell<Option<ExitReason>>,
    exited: Signal,
    is_killed: Cell<bool>,
    /// Until this time no task runs, as after SIGSTOP.
    frozen_until: Cell<Millis>,
    /// The tasks that wait for that time.
    frozen: RefCell<Vec<Waker>>,
    /// Until when the threads with these names do not get the processor.
    hangs: RefCell<Vec<(&'static str, Millis)>>,
    /// The tasks that wait inside a call, each by a number of its own.
    blocked: RefCell<BTreeMap<TaskOwner, BlockedPoll>>,
}

impl Process {
    pub fn new(host: &Rc<Host>) -> Rc<Self> {
        Rc::new(Self {
            host: host.clone(),
            owner: host.world.new_owner(),
            exit: RefCell::default(),
            exited: Signal::default(),
            is_killed: Cell::new(false),
            frozen_until: Cell::new(Millis(0)),
            frozen: RefCell::default(),
            hangs: RefCell::default(),
            blocked: RefCell::default(),
        })
    }

    pub fn world(&self) -> &SimExecutor {
        &self.host.world
    }

    pub(crate) fn is_alive(&self) -> bool {
        if !self.is_killed.get() && self.host.disk.is_down() {
            self.exit(ExitReason::InCall);
        }
        !self.is_killed.get() && self.exit.borrow().is_none()
    }

    /// Ends the process. Its machine cleans up a moment later.
    pub(crate) fn exit(&self, exit: ExitReason) {
        let exit = if self.host.disk.is_down() { ExitReason::InCall } else { exit };
        self.exit.borrow_mut().get_or_insert(exit);
        self.exited.give();
    }

    /// Returns when the process has ended; `None` if it was killed.
    pub(crate) async fn exited(&self) -> Option<ExitReason> {
        self.exited.wait().await;
        self.exit.borrow().clone().filter(|_| !self.is_killed.get())
    }

    /// Ends all tasks and connections.
    pub fn kill(&self) {
        self.is_killed.set(true);
        self.unblock();
        self.world().kill(self.owner);
        self.exited.give();
    }

    /// Lets the blocked calls of a killed process fail, so that they release their locks.
    fn unblock(&self) {
        let mut blocked: Vec<_> = self.blocked.take().into_values().collect();
        if !blocked.is_empty() {
            RUNNING_HOST.set(Some(self.host.ip));
            self.host.disk.go_down();
        }
        // A task that is dropped may need one of these locks.
        let mut returned = Vec::new();
        // A call can get one lock and then wait for the next, so not every round ends a call.
        for round in 0.. {
            let count = blocked.len();
            if count == 0 {
                break;
            }
            assert!(round < 1000, "{count} threads wait for each other's locks");
            for call in std::mem::take(&mut blocked) {
                match call.resume() {
                    PollOutcome::Blocked(call) => blocked.push(call),
                    PollOutcome::Returned(task, _) => returned.push(task),
                }
            }
        }
    }

    /// True if a call into the server may have to wait for the disk or for a lock.
    pub(crate) fn may_block(&self) -> bool {
        self.host.stall_ends.get().is_some() || !self.blocked.borrow().is_empty()
    }

    /// Starts a task of the workers. It fails the test if it waits for the disk.
    pub fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let mut task = Box::pin(task);
        self.spawn_thread(poll_fn(move |context| {
            as_deadline_thread(Some("worker"), || task.as_mut().poll(context))
        }));
    }

    /// Starts a task that stands for a thread of its own.
    pub(crate) fn spawn_thread(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let process = self.clone();
        // `Err` has the key of a task that is blocked.
        let mut state: Option<Result<Task, TaskOwner>> = Some(Ok(Box::pin(task)));
        let mut pause = None;
        let run = poll_fn(move |context| {
            let Host { world, disk, stall_ends, .. } = &*process.host;
            if process.is_killed.get() || process.exit.borrow().is_some() {
                return Poll::Pending;
            }
            if process.is_frozen() {
                process.frozen.borrow_mut().push(context.waker().clone());
                let sleep = pause.insert(world.sleep_until(process.frozen_until.get()));
                ready!(Pin::new(sleep).poll(context));
            }
            disk.set_time(process.host.now());
            RUNNING_HOST.set(Some(process.host.ip));
            let polled = match state.take().expect("a task that has ended is not polled") {
                Ok(task) if process.may_block() => {
                    threads::poll(task, context.waker().clone(), stall_ends.get().is_some())
                }
                Ok(mut task) => {
                    let polled = task.as_mut().poll(context);
                    PollOutcome::Returned(task, polled)
                }
                Err(key) => {
                    let call = process.blocked.borrow_mut().remove(&key).expect("it is blocked");
                    let polled = call.resume();
                    // The task may have been woken while it was blocked.
                    if matches!(polled, PollOutcome::Returned(..)) {
                        context.waker().wake_by_ref();
                    }
                    polled
                }
            };
            match polled {
                PollOutcome::Returned(task, polled) => {
                    state = Some(Ok(task));
                    if process.is_alive() { polled } else { Poll::Pending }
                }
                PollOutcome::Blocked(call) => {
                    let key = world.new_owner();
                    process.blocked.borrow_mut().insert(key, call);
                    state = Some(Err(key));
                    let again = world.now().plus(1).max(stall_ends.get().unwrap_or(Millis(0)));
                    Pin::new(pause.insert(world.sleep_until(again))).poll(context)
                }
            }
        });
        self.world().spawn(self.owner, run);
    }

    pub(crate) fn endpoint(self: &Rc<Self>, silence_limit_ms: Option<i64>) -> Endpoint {
        let process = self.clone();
        let is_alive = Rc::new(move || process.is_alive());
        Endpoint { host: self.host.ip, is_alive, silence_limit_ms, latency_ms: 2 }
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.world().now() < self.frozen_until.get()
    }

    /// All tasks go on together, also those that have waited for the end of an earlier freeze.
    pub(crate) fn freeze_until(&self, end: Millis) {
        self.frozen_until.set(end);
        self.frozen.take().into_iter().for_each(Waker::wake);
    }

    pub(crate) fn hang(&self, thread: &'static str, ms: i64) {
        self.hangs.borrow_mut().push((thread, self.world().now().plus(ms)));
    }

    pub(crate) fn hangs_until(&self, thread: &str) -> Millis {
        let hangs = self.hangs.borrow();
        let own = hangs.iter().filter(|(name, _)| *name == thread);
        own.map(|(_, until)| *until).max().unwrap_or(Millis(0))
    }

    /// Ends all waits that have not begun yet.
    pub(crate) fn heal(&self) {
        self.hangs.borrow_mut().clear();
        self.freeze_until(Millis(0));
    }
}
