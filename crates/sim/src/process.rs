//! A process: its tasks, its clock, and its end.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Poll, ready};

use skua_protocol::Millis;
use skua_store::disk::SimDisk;

use crate::network::Endpoint;
use crate::world::channel::Signal;
use crate::world::{Owner, World};

/// What stays of a machine when its process ends.
pub struct Host {
    pub world: World,
    pub ip: IpAddr,
    pub disk: SimDisk,
    /// Milliseconds by which the wall clock is ahead.
    pub clock_error_ms: Cell<i64>,
}

impl Host {
    /// The wall clock.
    pub fn now(&self) -> Millis {
        self.world.now().plus(self.clock_error_ms.get())
    }
}

/// Why a process has ended by itself.
#[derive(Clone, Debug)]
pub enum Exit {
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
    pub owner: Owner,
    exit: RefCell<Option<Exit>>,
    exited: Signal,
    is_killed: Cell<bool>,
    /// Until this time no task runs, as after SIGSTOP.
    pub frozen_until: Cell<Millis>,
    /// Until when the threads with these names wait, as they do for a slow disk.
    hangs: RefCell<Vec<(&'static str, Millis)>>,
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
            hangs: RefCell::default(),
        })
    }

    pub fn world(&self) -> &World {
        &self.host.world
    }

    pub fn is_alive(&self) -> bool {
        if !self.is_killed.get() && self.host.disk.is_down() {
            self.exit(Exit::InCall);
        }
        !self.is_killed.get() && self.exit.borrow().is_none()
    }

    /// Ends the process. Its machine cleans up a moment later.
    pub fn exit(&self, exit: Exit) {
        let exit = if self.host.disk.is_down() { Exit::InCall } else { exit };
        self.exit.borrow_mut().get_or_insert(exit);
        self.exited.give();
    }

    /// Returns when the process has ended; `None` if it was killed.
    pub async fn exited(&self) -> Option<Exit> {
        self.exited.wait().await;
        self.exit.borrow().clone().filter(|_| !self.is_killed.get())
    }

    /// Ends all tasks and connections.
    pub fn kill(&self) {
        self.is_killed.set(true);
        self.world().kill(self.owner);
        self.exited.give();
    }

    pub fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let process = self.clone();
        self.world().spawn(self.owner, async move {
            let (mut task, mut frozen) = (pin!(task), None);
            let run = poll_fn(|context| {
                let Host { world, disk, .. } = &*process.host;
                if process.is_killed.get() || process.exit.borrow().is_some() {
                    return Poll::Pending;
                }
                if world.now() < process.frozen_until.get() {
                    let sleep = frozen.insert(world.sleep_until(process.frozen_until.get()));
                    ready!(Pin::new(sleep).poll(context));
                }
                disk.set_time(process.host.now());
                let polled = task.as_mut().poll(context);
                if process.is_alive() { polled } else { Poll::Pending }
            });
            run.await;
        });
    }

    pub fn endpoint(self: &Rc<Self>, silence_limit_ms: Option<i64>) -> Endpoint {
        let process = self.clone();
        let is_alive = Rc::new(move || process.is_alive());
        Endpoint {
            host: self.host.ip,
            is_alive,
            silence_limit_ms,
            keeps_alive: false,
            latency_ms: 2,
        }
    }

    pub fn hang(&self, thread: &'static str, ms: i64) {
        self.hangs.borrow_mut().push((thread, self.world().now().plus(ms)));
    }

    pub fn hangs_until(&self, thread: &str) -> Millis {
        // These threads flush the log, too.
        let flushes = matches!(thread, "checkpoint" | "raft-sync");
        let hangs = self.hangs.borrow();
        let own = hangs.iter().filter(|(name, _)| *name == thread || flushes && *name == "flush");
        own.map(|(_, until)| *until).max().unwrap_or(Millis(0))
    }

    /// Ends all waits that have not begun yet.
    pub fn heal(&self) {
        self.hangs.borrow_mut().clear();
        self.frozen_until.set(Millis(0));
    }
}
