//! The calls of a broker to its own process and to other servers.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use skua_broker::{CallFailed, Outside};
use skua_config::Settings;
use skua_protocol::body::RouteData;
use skua_protocol::request::{HandOver, HandOverResponse, RaftControl, TakeOver, TakeOverResponse};
use skua_protocol::service::BoxFuture;
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis};

use super::{Machine, Process};
use crate::wire::{Link, NoAnswer, Route};

/// Simulates what the broker needs from its process ([`Outside`]).
pub struct SimulatedOutside {
    clock: Arc<AtomicI64>,
    /// When the broker wants to do timed work, if that is earlier than it has said.
    wake: AtomicI64,
    /// The address of the group's master.
    master: Mutex<Option<String>>,
    calls: Arc<Slot<Vec<Call>>>,
    registrations: Arc<Slot<Vec<Told>>>,
}

impl SimulatedOutside {
    pub fn new(clock: Arc<AtomicI64>) -> Self {
        Self {
            clock,
            wake: AtomicI64::new(i64::MAX),
            master: Mutex::default(),
            calls: Arc::default(),
            registrations: Arc::default(),
        }
    }
}

/// A value on its way between the broker, which may have threads, and the simulation, which has
/// one.
struct Slot<T>(Mutex<(Option<T>, Option<Waker>)>);

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self(Mutex::new((None, None)))
    }
}

impl<T> Slot<T> {
    fn change(&self, change: impl FnOnce(&mut Option<T>)) {
        let waker = {
            let mut slot = lock(&self.0);
            change(&mut slot.0);
            slot.1.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Waits for the value of a slot.
struct Taking<T>(Arc<Slot<T>>);

impl<T> Future for Taking<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let mut slot = lock(&self.0.0);
        match slot.0.take() {
            Some(value) => Poll::Ready(value),
            None => {
                slot.1 = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// Ends the broker's wait for a registration when it is dropped.
pub struct Told(Arc<Slot<()>>);

impl Drop for Told {
    fn drop(&mut self) {
        self.0.change(|slot| *slot = Some(()));
    }
}

impl Process {
    /// Waits until the broker wants to register.
    pub async fn wants_to_register(&self) -> Vec<Told> {
        Taking(self.outside.registrations.clone()).await
    }
}

type Answer = Result<Command, CallFailed>;

/// A request to another broker.
struct Call {
    addr: String,
    request: Command,
    timeout_ms: u64,
    answer: Arc<Slot<Answer>>,
}

/// Sends the broker's requests to other brokers and returns their answers.
pub async fn carry(machine: Rc<Machine>, process: Rc<Process>) {
    let mut links: BTreeMap<String, Rc<Link>> = BTreeMap::new();
    loop {
        for Call { addr, request, timeout_ms, answer } in
            Taking(process.outside.calls.clone()).await
        {
            let Some(other) = machine.machine_at(&addr) else {
                let nobody = CallFailed::NotSent(format!("nobody is at {addr}"));
                answer.change(|slot| *slot = Some(Err(nobody)));
                continue;
            };
            let link = links.entry(addr).or_insert_with(|| Link::new(&Route::to(&other))).clone();
            machine.world.spawn(process.owner, async move {
                let answered = link.call(request, timeout_ms as i64).await;
                let answered = answered.map_err(|why| match why {
                    NoAnswer::Refused => CallFailed::NotSent(why.to_string()),
                    NoAnswer::Broken | NoAnswer::Timeout => CallFailed::NoAnswer(why.to_string()),
                });
                answer.change(|slot| *slot = Some(answered));
            });
        }
    }
}

impl SimulatedOutside {
    pub fn set_master(&self, addr: Option<String>) {
        *lock(&self.master) = addr;
    }

    pub fn has_wake(&self) -> bool {
        self.wake.load(Ordering::SeqCst) != i64::MAX
    }

    /// When the broker wants to do timed work; [`i64::MAX`] if it has not asked since the last
    /// call.
    pub fn take_wake(&self) -> Millis {
        Millis(self.wake.swap(i64::MAX, Ordering::SeqCst))
    }
}

fn now<T: Send + 'static>(value: T) -> BoxFuture<T> {
    Box::pin(std::future::ready(value))
}

impl Outside for SimulatedOutside {
    fn now(&self) -> Millis {
        Millis(self.clock.load(Ordering::Relaxed))
    }

    fn register(&self) -> BoxFuture<()> {
        let done = Arc::default();
        let told = Told(Arc::clone(&done));
        self.registrations.change(|all| all.get_or_insert_default().push(told));
        Box::pin(Taking(done))
    }

    fn route(&self, _: &str) -> BoxFuture<Option<RouteData>> {
        now(None)
    }

    fn wake(&self, at: Millis) {
        self.wake.fetch_min(at.0, Ordering::SeqCst);
    }

    fn master_is_at(&self, _: &str, _: Option<&str>) {}

    fn call_broker(&self, name: &str, _: Command, _: u64) -> BoxFuture<Result<Command, String>> {
        now(Err(format!("no broker {name}")))
    }

    fn master(&self) -> Option<String> {
        lock(&self.master).clone()
    }

    fn call(&self, addr: &str, request: Command, timeout_ms: u64) -> BoxFuture<Answer> {
        let answer = Arc::default();
        let call = Call { addr: addr.to_owned(), request, timeout_ms, answer: Arc::clone(&answer) };
        self.calls.change(|calls| calls.get_or_insert_default().push(call));
        Box::pin(Taking(answer))
    }

    fn raft_control(&self, _: RaftControl) -> BoxFuture<Result<Vec<u8>, String>> {
        now(Err("no group".to_owned()))
    }

    fn hand_over(&self, _: HandOver) -> BoxFuture<Result<HandOverResponse, String>> {
        now(Err("no slave".to_owned()))
    }

    fn take_over(&self, _: TakeOver) -> BoxFuture<Result<TakeOverResponse, String>> {
        now(Err("no master".to_owned()))
    }

    fn local_text(&self, at: Millis) -> String {
        at.to_string()
    }

    fn save_settings(&self, _: &Settings) -> io::Result<()> {
        Ok(())
    }
}
