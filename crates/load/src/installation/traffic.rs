//! Producers, consumers and the exporter together, at a fixed rate.
//!
//! Every time counts from when the message was due. The thread of the clients also sends each
//! message to the floor, so a pause of the generator or of the machine shows in the floor's times.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use hdrhistogram::Histogram;
use serde::Serialize;
use skua_protocol::{RequestCode, ResponseCode};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::spawn_local;
use tokio::time::{Interval, interval, interval_at, sleep, timeout};

use super::RPC_TIMEOUT;
use super::client::{Client, HEARTBEAT_INTERVAL, IGNORED_RESPONSE_SLOT, heartbeat};
use super::consumer::Consumer;
use super::exporter::Exporter;
use super::sends::SendTemplates;
use super::shape::WorkloadShape;
use crate::frames::ResponseFrame;
use crate::meter::Latency;
use crate::numbers::{parse_seconds, seconds};
use crate::report::CpuMeter;
use crate::schedule::RequestSchedule;
use crate::usage::prefer_thread;
use crate::{BenchError, timestamp};

/// Clients that connect at the same time.
const CONCURRENT_CONNECTS_MAX: usize = 64;
/// The pause before a refused message is sent again, or a lost connection is opened again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The longest wait for the last messages.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// For each thousand connections, one further consumer comes in each second and stays this long.
const TRANSIENT_CONSUMER_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct TrafficArgs {
    /// Messages a second.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Measured seconds, after the warm-up.
    #[arg(short, long, value_parser = parse_seconds)]
    duration: f64,
    /// Seconds of load before the measurement.
    #[arg(short, long, value_parser = parse_seconds)]
    warm_up: f64,
    /// The address of `skua bench echo`.
    #[arg(long)]
    floor: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TrafficReport {
    /// A message that never arrived counts with the time until the end of the run.
    end_to_end_ms: Option<Latency>,
    floor_ms: Option<Latency>,
    /// Measured messages for topics with a consumer, and those of them that never arrived.
    messages: u64,
    missing: usize,
    /// Sends that were refused and sent again.
    refused: u64,
    /// Connections that failed or were given up for a new master.
    reconnections: u64,
    /// Consumers that came and went.
    visits: u64,
    /// The share of the exporter's work that was done.
    exporter_done: f64,
    /// The share of one core that the generator used, with the exporter.
    generator_busy: f64,
    /// False if busy servers could keep the clients from running.
    has_priority: bool,
}

#[derive(Clone, Copy)]
struct Message {
    topic: u32,
    turn: u32,
    /// Nanoseconds since 1970. No two messages have the same.
    due: i128,
}

/// The measured messages that are under way, and the times of those that have arrived.
struct DeliveryTracker {
    awaited: RefCell<HashSet<i128>>,
    times: RefCell<Histogram<u64>>,
}

impl DeliveryTracker {
    fn new() -> Self {
        // This histogram grows, so that it cuts off no time.
        let times = Histogram::new(3).expect("it supports three digits");
        Self { awaited: RefCell::default(), times: times.into() }
    }

    fn arrived(&self, due: i128, now: i128) {
        if self.awaited.borrow_mut().remove(&due) {
            *self.times.borrow_mut() += (now - due).max(1) as u64;
        }
    }

    fn finish(&self, now: i128) -> Option<Latency> {
        let missing = self.awaited.borrow().clone();
        missing.into_iter().for_each(|due| self.arrived(due, now));
        Latency::of(&self.times.borrow())
    }
}

/// The state that all clients share.
struct SharedClientState {
    shape: WorkloadShape,
    master: watch::Sender<String>,
    messages: SendTemplates,
    /// One moment on both clocks, so that a step of the wall clock changes no time.
    epoch: (Instant, i128),
    connecting: Semaphore,
    connected: Cell<u32>,
    last_error: RefCell<String>,
    at_consumers: DeliveryTracker,
    at_floor: DeliveryTracker,
    refused: Cell<u64>,
    reconnections: Cell<u64>,
    visits: Cell<u64>,
}

impl SharedClientState {
    fn new(master: String, shape: WorkloadShape) -> Result<Rc<Self>, BenchError> {
        Ok(Rc::new(Self {
            shape,
            master: watch::Sender::new(master),
            messages: SendTemplates::new()?,
            epoch: (Instant::now(), timestamp::now()),
            connecting: Semaphore::new(CONCURRENT_CONNECTS_MAX),
            connected: Cell::new(0),
            last_error: RefCell::default(),
            at_consumers: DeliveryTracker::new(),
            at_floor: DeliveryTracker::new(),
            refused: Cell::new(0),
            reconnections: Cell::new(0),
            visits: Cell::new(0),
        }))
    }

    fn nanos(&self, time: Instant) -> i128 {
        self.epoch.1 + (time - self.epoch.0).as_nanos() as i128
    }

    fn now(&self) -> i128 {
        self.nanos(Instant::now())
    }

    /// The heartbeats of the clients are spread over their interval.
    fn heartbeats(&self, client: u32) -> Interval {
        let first = Instant::now() + HEARTBEAT_INTERVAL * (client + 1) / self.shape.connections;
        interval_at(first.into(), HEARTBEAT_INTERVAL)
    }

    /// Runs `session` with the master, and again after each failure or change of the master.
    async fn with_master(&self, mut session: impl AsyncFnMut(&str) -> io::Result<Infallible>) {
        let mut master = self.master.subscribe();
        loop {
            let addr = master.borrow_and_update().clone();
            tokio::select! {
                Err(cause) = session(&addr) => *self.last_error.borrow_mut() = cause.to_string(),
                _ = master.changed() => {}
            }
            self.reconnections.update(|count| count + 1);
            sleep(RETRY_DELAY).await;
        }
    }

    /// Waits for a turn to connect. A client counts as connected after its first success.
    async fn connect(
        &self,
        is_first: &mut bool,
        open: impl Future<Output = io::Result<Client>>,
    ) -> io::Result<Client> {
        let _turn = self.connecting.acquire().await;
        let client = open.await?;
        self.connected.update(|count| count + u32::from(std::mem::take(is_first)));
        Ok(client)
    }

    /// Waits for all clients as long as their number grows.
    async fn all_connected(&self) -> io::Result<()> {
        let mut last = (0, Instant::now());
        while last.0 < self.shape.connections {
            sleep(RETRY_DELAY).await;
            if self.connected.get() > last.0 {
                last = (self.connected.get(), Instant::now());
            } else if last.1.elapsed() > RPC_TIMEOUT {
                let cause = self.last_error.borrow();
                return Err(io::Error::other(format!(
                    "only {} clients connected: {cause}",
                    last.0
                )));
            }
        }
        Ok(())
    }

    /// The consumer of a group. It begins at the end of its queues.
    async fn consume(self: Rc<Self>, group: u32) {
        let (mut consumer, mut is_first) = (Consumer::new(self.shape, group), true);
        self.with_master(async |addr| {
            let join = consumer.join(addr, RequestCode::GetMaxOffset);
            let mut client = self.connect(&mut is_first, join).await?;
            let arrived = |due| self.at_consumers.arrived(due, self.now());
            consumer.follow(&mut client, &mut self.heartbeats(group), arrived).await
        })
        .await;
    }

    /// A consumer that reads from the committed offsets for a while, and leaves.
    async fn visit(&self, group: u32) -> io::Result<()> {
        let (mut consumer, addr) = (Consumer::new(self.shape, group), self.master.borrow().clone());
        let mut client = consumer.join(&addr, RequestCode::QueryConsumerOffset).await?;
        let heartbeats = &mut self.heartbeats(self.shape.connections);
        if let Ok(Err(cause)) =
            timeout(TRANSIENT_CONSUMER_LIFETIME, consumer.follow(&mut client, heartbeats, drop))
                .await
        {
            return Err(cause);
        }
        consumer.leave(client).await
    }

    /// Sends visitors to the groups that have no consumer.
    async fn send_visitors(self: Rc<Self>) {
        let mut arrivals = interval(Duration::from_secs(1000) / self.shape.connections);
        for group in (self.shape.consumers()..self.shape.readers()).cycle() {
            arrivals.tick().await;
            let clients = Rc::clone(&self);
            spawn_local(async move {
                let visited = clients.visit(group).await.is_ok();
                let counter = if visited { &clients.visits } else { &clients.reconnections };
                counter.update(|count| count + 1);
            });
        }
    }

    /// Starts a client that sends the messages of the returned channel until they are stored. With
    /// a `group`, its heartbeats are those of a consumer.
    fn start_producer(self: &Rc<Self>, number: u32, group: Option<u32>) -> Outbox {
        let (outbox, mut due) = mpsc::unbounded_channel();
        let (clients, again) = (Rc::clone(self), outbox.clone());
        spawn_local(async move {
            let id = format!("127.0.0.1@client-{number}");
            let heartbeat = heartbeat(clients.shape, id, group);
            let (mut unanswered, mut is_first) = (HashMap::<usize, Message>::new(), true);
            let session = async |addr: &str| {
                unanswered.drain().for_each(|(_, message)| send_later(&again, message));
                let open = async {
                    let mut client = Client::open(addr).await?;
                    client.require(heartbeat.clone()).await.map(|()| client)
                };
                let mut client = clients.connect(&mut is_first, open).await?;
                let mut heartbeats = clients.heartbeats(number);
                loop {
                    client.flush().await?;
                    let take = |answer: &ResponseFrame<'_>| {
                        let Some(message) = unanswered.remove(&answer.slot()) else { return };
                        if answer.code != ResponseCode::Success as i32 {
                            clients.refused.update(|count| count + 1);
                            send_later(&again, message);
                        }
                    };
                    tokio::select! {
                        received = client.receive(take) => received?,
                        Some(message) = due.recv() => {
                            unanswered.insert(clients.write(message, &mut client), message);
                        }
                        _ = heartbeats.tick() => client.push(IGNORED_RESPONSE_SLOT, heartbeat.clone()),
                    }
                }
            };
            clients.with_master(session).await;
        });
        outbox
    }

    /// Starts the client of the floor. If the floor ends, its messages count as missing.
    async fn start_floor(self: &Rc<Self>, addr: &str) -> io::Result<Outbox> {
        let (outbox, mut due) = mpsc::unbounded_channel();
        let (clients, mut client) = (Rc::clone(self), Client::open(addr).await?);
        spawn_local(async move {
            let mut unanswered = HashMap::<usize, Message>::new();
            while client.flush().await.is_ok() {
                let take = |answer: &ResponseFrame<'_>| {
                    if let Some(message) = unanswered.remove(&answer.slot()) {
                        clients.at_floor.arrived(message.due, clients.now());
                    }
                };
                tokio::select! {
                    received = client.receive(take) => if received.is_err() { break },
                    Some(message) = due.recv() => {
                        unanswered.insert(clients.write(message, &mut client), message);
                    }
                }
            }
        });
        Ok(outbox)
    }

    /// Returns the slot of the send.
    fn write(&self, Message { topic, turn, due }: Message, client: &mut Client) -> usize {
        self.messages.write(turn % IGNORED_RESPONSE_SLOT, topic, turn, due, &mut client.output);
        (turn % IGNORED_RESPONSE_SLOT) as usize
    }
}

type Outbox = mpsc::UnboundedSender<Message>;

fn send_later(outbox: &Outbox, message: Message) {
    let outbox = outbox.clone();
    spawn_local(async move {
        sleep(RETRY_DELAY).await;
        outbox.send(message).ok()
    });
}

/// Connects all clients. They send only heartbeats, until the runtime ends.
pub(crate) async fn connect(master: String, shape: WorkloadShape) -> Result<(), BenchError> {
    let clients = SharedClientState::new(master, shape)?;
    for number in 0..shape.connections {
        clients.start_producer(number, (number < shape.consumers()).then_some(number));
    }
    Ok(clients.all_connected().await?)
}

/// `find_master` asks the name server for the current master.
pub(crate) async fn run(
    master: String,
    find_master: impl AsyncFn() -> Option<String>,
    shape: WorkloadShape,
    args: &TrafficArgs,
) -> Result<TrafficReport, BenchError> {
    let clients = SharedClientState::new(master, shape)?;
    let follow_master = async {
        loop {
            sleep(Duration::from_secs(1)).await;
            if let Some(addr) = find_master().await.filter(|it| *it != *clients.master.borrow()) {
                clients.master.send_replace(addr);
            }
        }
    };
    tokio::select! {
        report = measure(&clients, args) => report,
        never = follow_master => never,
    }
}

async fn measure(
    clients: &Rc<SharedClientState>,
    args: &TrafficArgs,
) -> Result<TrafficReport, BenchError> {
    let shape = clients.shape;
    for group in 0..shape.consumers() {
        spawn_local(Rc::clone(clients).consume(group));
    }
    let producer = |number| clients.start_producer(number, None);
    let producers: Vec<Outbox> = (shape.consumers()..shape.connections).map(producer).collect();
    let floor = clients.start_floor(&args.floor).await?;
    clients.all_connected().await?;
    spawn_local(Rc::clone(clients).send_visitors());
    let exporter = start_exporter(shape, clients.master.subscribe());
    // This comes after the start of the exporter, because a new thread inherits the priority.
    let has_priority = prefer_thread(0);

    let (watch, start) = (CpuMeter::start(&[]), Instant::now());
    let measure_from = start + seconds(args.warm_up);
    let end = measure_from + seconds(args.duration);
    let mut schedule = RequestSchedule::new(start, args.rate, 0, 1).map_err(BenchError::Timer)?;
    let (mut state, mut messages) = (clients.epoch.1 as u64, 0);
    for turn in 0.. {
        schedule.wait().await.map_err(BenchError::Timer)?;
        let Some(due) = schedule.take(Instant::now()).filter(|due| *due < end) else { break };
        let topic = shape.popular_topic(&mut state);
        let message = Message { topic, turn, due: clients.nanos(due) };
        if due >= measure_from && WorkloadShape::group_of(topic) < shape.consumers() {
            clients.at_consumers.awaited.borrow_mut().insert(message.due);
            clients.at_floor.awaited.borrow_mut().insert(message.due);
            messages += 1;
        }
        // A message for a client that has ended counts as missing.
        producers[(topic % shape.producers()) as usize].send(message).ok();
        floor.send(message).ok();
    }
    let (exporter_done, generator_busy) = (exporter.share_done(), watch.busy());
    let missing = || clients.at_consumers.awaited.borrow().len();
    while missing() + clients.at_floor.awaited.borrow().len() > 0 && end.elapsed() < DRAIN_TIMEOUT {
        sleep(RETRY_DELAY).await;
    }
    Ok(TrafficReport {
        messages,
        missing: missing(),
        end_to_end_ms: clients.at_consumers.finish(clients.now()),
        floor_ms: clients.at_floor.finish(clients.now()),
        refused: clients.refused.get(),
        reconnections: clients.reconnections.get(),
        visits: clients.visits.get(),
        exporter_done,
        generator_busy,
        has_priority,
    })
}

/// The exporter has its own thread, so that no message waits while it reads a long answer. The
/// thread ends with the process.
fn start_exporter(shape: WorkloadShape, master: watch::Receiver<String>) -> Arc<Exporter> {
    let exporter = Arc::new(Exporter::new(shape));
    let running = Arc::clone(&exporter);
    thread::spawn(move || {
        skua_admin::block_on(async {
            running.run(&master).await;
            Ok::<_, BenchError>(())
        })
    });
    exporter
}
