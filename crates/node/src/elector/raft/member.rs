//! Runs a member of the group: calls `skua_raft` and carries out the effects.
//!
//! The thread that has an event also processes it, for example the connection that has appended a
//! message, or the task that has read a frame. So a message does not move between threads within
//! one process. The member's own thread does the ticks and everything that may wait for the disk.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use skua_protocol::blocking::block_in_place;
use skua_protocol::sync::lock;
use skua_raft::{
    ChangeError, GroupError, LogRead, RaftEffect, RaftNode, RaftNodeStatus, RaftRole,
    is_append_or_heartbeat,
};
use skua_store::{Epoch, StoreControl, WorkerStep};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};

use super::combiner::CombiningLock;
use super::net::{PeerEvent, PeerNetwork};
use crate::runtime::{Instant, Runtime, Thread};

/// The most frames that wait. Further frames are dropped.
const QUEUED_FRAMES_MAX: usize = 8192;
/// The number of ticks between two updates of the status.
const STATUS_INTERVAL_TICKS: u64 = 4;

type RaftCall = Box<dyn FnOnce(&mut RaftNode) -> Result<(), ChangeError> + Send>;

/// Few events wait at a time, because the group limits its syncs and reads, and operators take turns.
enum RaftEvent {
    Synced(u64),
    Read(LogRead),
    Call(RaftCall, oneshot::Sender<Result<(), ChangeError>>),
    EndDoubt,
    Leave,
    Stop,
}

/// The parts that only one thread may use at a time.
struct RaftCore {
    group: RaftNode,
    syncs: UnboundedSender<u64>,
    reads: UnboundedSender<LogRead>,
    roles: watch::Sender<RaftRole>,
    is_closed: bool,
}

struct SharedRaftState {
    runtime: Runtime,
    core: CombiningLock<RaftCore>,
    store: StoreControl,
    net: Arc<PeerNetwork>,
    events: UnboundedSender<RaftEvent>,
    /// Wakes the member's thread when a connection has more work than it should do for others.
    help: AtomicWaker,
    frames: Mutex<VecDeque<PeerEvent>>,
    has_grown: AtomicBool,
    is_dispatch_due: AtomicBool,
    /// The term after the last turn.
    term: AtomicU64,
}

/// A handle through which other tasks use the member.
#[derive(Clone)]
pub(crate) struct RaftHandle(Arc<SharedRaftState>);

impl RaftHandle {
    /// Tells the group after each round of appends. The store must not keep the member alive.
    pub(crate) fn on_round(&self) -> skua_store::LogProgressCallback {
        let member = Arc::downgrade(&self.0);
        Box::new(move || {
            if let Some(member) = member.upgrade() {
                Self(member).grew();
            }
        })
    }

    /// Tells the group that the log has grown. Does not wait.
    fn grew(&self) {
        self.0.has_grown.store(true, Ordering::SeqCst);
        self.work();
        // A group with one member commits at once. In a larger group a later frame brings the
        // commit.
        self.dispatch();
    }

    /// Runs `append` unless the store's `epoch` has ended. The leadership cannot change meanwhile. May
    /// wait for the disk.
    pub(crate) fn append_in<T>(&self, epoch: Epoch, append: impl FnOnce() -> T) -> Option<T> {
        let (mut append, mut result) = (Some(append), None);
        self.0.core.work_waiting(|core| {
            if let Some(append) = append.take().filter(|_| self.0.store.epoch() == Some(epoch)) {
                result = Some(append());
            }
            self.0.turn(core);
        });
        self.grew();
        result
    }

    fn work(&self) {
        if !self.0.core.work(|core| self.0.turn(core)) {
            self.0.help.wake();
        }
    }

    /// The member's status, which may be some milliseconds old.
    pub(crate) fn status(&self) -> RaftNodeStatus {
        self.0.net.status()
    }

    /// See [`RaftNode::set_may_lack_entries`].
    pub(crate) fn mark_log_complete(&self) {
        let _ = self.0.events.send(RaftEvent::EndDoubt);
    }

    /// See [`RaftNode::leave`].
    pub(crate) fn leave(&self) {
        let _ = self.0.events.send(RaftEvent::Leave);
    }

    /// Runs `call` on the member's thread. The status shows its effect when this returns.
    pub(crate) async fn ask(
        &self,
        call: impl FnOnce(&mut RaftNode) -> Result<(), ChangeError> + Send + 'static,
    ) -> Result<(), String> {
        let (done, answer) = oneshot::channel();
        let _ = self.0.events.send(RaftEvent::Call(Box::new(call), done));
        let answer = answer.await.map_err(|_| "the group's thread has ended")?;
        answer.map_err(|error| error.to_string())
    }

    pub(crate) fn stop(&self) {
        let _ = self.0.events.send(RaftEvent::Stop);
    }

    /// Processes an event from a peer. If that commits entries, they must be dispatched soon, but after the
    /// answers that wait for them.
    pub(super) fn hear(&self, heard: PeerEvent) {
        let is_quick = match &heard {
            PeerEvent::Frame(incoming) => {
                is_append_or_heartbeat(&incoming.frame, self.0.term.load(Ordering::Relaxed))
            }
            PeerEvent::Disconnected(_) => true,
        };
        {
            let mut frames = lock(&self.0.frames);
            if frames.len() >= QUEUED_FRAMES_MAX {
                return;
            }
            frames.push_back(heard);
        }
        if is_quick {
            self.work();
        } else {
            block_in_place(|| self.0.core.work_waiting(|core| self.0.turn(core)));
        }
    }

    /// Dispatches the entries that were committed since the last call.
    pub(super) fn dispatch(&self) {
        if self.is_dispatch_due() && self.0.is_dispatch_due.swap(false, Ordering::SeqCst) {
            self.0.store.dispatch_inline();
        }
    }

    pub(super) fn is_dispatch_due(&self) -> bool {
        self.0.is_dispatch_due.load(Ordering::SeqCst)
    }
}

/// The member's own thread, before it runs.
pub(crate) struct RaftDriver {
    handle: RaftHandle,
    events: UnboundedReceiver<RaftEvent>,
    tick: Duration,
    next_tick: Instant,
    ticks: u64,
}

impl RaftDriver {
    pub(crate) fn new(
        runtime: &Runtime,
        group: RaftNode,
        store: StoreControl,
        net: Arc<PeerNetwork>,
        roles: watch::Sender<RaftRole>,
        tick: Duration,
    ) -> std::io::Result<Self> {
        let (sender, events) = unbounded_channel();
        let (syncs, numbers) = unbounded_channel();
        let syncing = sync_all(runtime.clone(), store.clone(), numbers, sender.clone());
        runtime.spawn_thread("raft-sync", syncing)?;
        let (reads, wanted) = unbounded_channel();
        runtime.spawn_thread("raft-read", read_all(store.clone(), wanted, sender.clone()))?;
        net.publish(group.status());
        let inner = SharedRaftState {
            runtime: runtime.clone(),
            store,
            net,
            events: sender,
            help: AtomicWaker::new(),
            frames: Mutex::default(),
            has_grown: AtomicBool::default(),
            is_dispatch_due: AtomicBool::default(),
            term: AtomicU64::new(group.term()),
            core: CombiningLock::new(RaftCore { group, syncs, reads, roles, is_closed: false }),
        };
        let (handle, next_tick) = (RaftHandle(Arc::new(inner)), runtime.instant() + tick);
        Ok(Self { handle, events, tick, next_tick, ticks: 0 })
    }

    pub(crate) fn handle(&self) -> RaftHandle {
        self.handle.clone()
    }

    /// Runs the thread until the member is stopped.
    pub(crate) fn start(mut self) -> std::io::Result<Thread> {
        let runtime = self.handle.0.runtime.clone();
        runtime.spawn_thread("raft", Box::new(move |context| self.step(context)))
    }

    fn step(&mut self, context: &mut Context<'_>) -> Option<Duration> {
        let inner = &self.handle.0;
        inner.help.register(context.waker());
        let (mut given, mut is_stopped) = (Vec::new(), false);
        while !is_stopped && let Poll::Ready(Some(event)) = self.events.poll_recv(context) {
            is_stopped = matches!(event, RaftEvent::Stop);
            given.push(event);
        }
        let now = inner.runtime.instant();
        let mut is_tick = now >= self.next_tick;
        if is_tick {
            // After a pause of the process, missed ticks are not made up for.
            self.next_tick = now + self.tick;
            self.ticks += 1;
        }
        inner.core.work_waiting(|core| {
            for event in given.drain(..) {
                inner.or_exit(core, |core| inner.handle(core, event));
            }
            inner.turn(core);
            if std::mem::take(&mut is_tick) {
                inner.or_exit(core, |core| core.group.tick());
                inner.apply(core);
                if self.ticks % STATUS_INTERVAL_TICKS == 1 {
                    inner.net.publish(core.group.status());
                }
            }
        });
        self.handle.dispatch();
        if !is_stopped {
            return Some(self.next_tick.0.saturating_sub(inner.runtime.instant().0));
        }
        inner.core.work_waiting(|core| {
            if !std::mem::replace(&mut core.is_closed, true)
                && let Err(error) = core.group.close()
            {
                skua_coverage::error!(%error, "the group's files were not closed in order");
            }
        });
        None
    }
}

impl SharedRaftState {
    /// An error of `work` ends the process, because the member might otherwise forget votes or
    /// acknowledged entries.
    fn or_exit(
        &self,
        core: &mut RaftCore,
        work: impl FnOnce(&mut RaftCore) -> Result<(), GroupError>,
    ) {
        if !core.is_closed
            && let Err(cause) = work(core)
        {
            core.is_closed = true;
            exit(&self.runtime, &cause);
        }
    }

    /// Processes everything that waits.
    fn turn(&self, core: &mut RaftCore) {
        if core.is_closed {
            return;
        }
        let frames = std::mem::take(&mut *lock(&self.frames));
        let has_grown = self.has_grown.swap(false, Ordering::SeqCst);
        let take = |core: &mut RaftCore| {
            for heard in frames {
                match heard {
                    PeerEvent::Frame(incoming) => {
                        let sender =
                            core.group.receive(incoming.connection.from, &incoming.frame)?;
                        self.net.note_sender(&incoming.connection, sender);
                    }
                    PeerEvent::Disconnected(from) => core.group.peer_disconnected(from),
                }
            }
            if has_grown { core.group.log_grew() } else { Ok(()) }
        };
        self.or_exit(core, take);
        self.apply(core);
    }

    fn handle(&self, core: &mut RaftCore, event: RaftEvent) -> Result<(), GroupError> {
        match event {
            RaftEvent::Synced(number) => core.group.synced(number)?,
            RaftEvent::Read(read) => core.group.read_done(read)?,
            RaftEvent::Call(call, done) => {
                let result = call(&mut core.group);
                self.net.publish(core.group.status());
                let _ = done.send(result);
            }
            RaftEvent::EndDoubt => core.group.set_may_lack_entries(false),
            RaftEvent::Leave => core.group.leave(),
            RaftEvent::Stop => {}
        }
        Ok(())
    }

    fn apply(&self, core: &mut RaftCore) {
        if core.is_closed {
            return;
        }
        for effect in core.group.effects() {
            match effect {
                RaftEffect::Send { to, frame } => self.net.send(to, frame),
                RaftEffect::Sync { number } => {
                    let _ = core.syncs.send(number);
                }
                RaftEffect::Read(read) => {
                    let _ = core.reads.send(read);
                }
                RaftEffect::Role(role) => {
                    self.net.publish(core.group.status());
                    core.roles.send_replace(role);
                }
                RaftEffect::Committed(_) => self.is_dispatch_due.store(true, Ordering::SeqCst),
            }
        }
        self.term.store(core.group.term(), Ordering::Relaxed);
    }
}

/// The pause of a thread that only waits to be woken.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);

fn sync_all(
    runtime: Runtime,
    store: StoreControl,
    mut numbers: UnboundedReceiver<u64>,
    events: UnboundedSender<RaftEvent>,
) -> WorkerStep {
    Box::new(move |context| {
        let Poll::Ready(number) = numbers.poll_recv(context) else { return Some(IDLE_SLEEP) };
        let number = std::iter::from_fn(|| numbers.try_recv().ok()).last().or(number)?;
        if let Err(error) = store.flush_now() {
            exit(&runtime, &GroupError::Disk(error));
            return None;
        }
        events.send(RaftEvent::Synced(number)).ok().map(|()| Duration::ZERO)
    })
}

fn read_all(
    store: StoreControl,
    mut wanted: UnboundedReceiver<LogRead>,
    events: UnboundedSender<RaftEvent>,
) -> WorkerStep {
    Box::new(move |context| {
        let Poll::Ready(next) = wanted.poll_recv(context) else { return Some(IDLE_SLEEP) };
        let read = next?;
        read.run(&store);
        events.send(RaftEvent::Read(read)).ok().map(|()| Duration::ZERO)
    })
}

fn exit(runtime: &Runtime, cause: &GroupError) {
    skua_coverage::error!(%cause, "this member cannot continue, so the process ends");
    runtime.system().exit();
}
