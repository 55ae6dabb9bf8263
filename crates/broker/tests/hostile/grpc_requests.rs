//! A whole broker in memory that gets gRPC calls with extreme values, while its clock advances.
//!
//! `grpc_calls.rs` makes the calls. This file gives them to the endpoint, and reads the answers.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::{Buf, Bytes, BytesMut};
use http_body::{Body, Frame};
use prost::Message;
use skua_grpc::proto::{self, MessageType, SERVICE_NAME, telemetry_command};
use skua_grpc::{ConnectionAddrs, Endpoint, EndpointOptions, GrpcRuntime, LocalBroker, Reply};
use skua_protocol::Millis;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::{BoxFuture, ServiceOutcome};
use skua_protocol::sync::lock;

use super::grpc_calls::{Calls, Handles, SUBJECTS};
use super::requests::{next_request, request};
use super::server::{NAME, START, Server, ready};

/// Maximum number of calls and steps of the clock in one sequence.
const STEPS_MAX: usize = 100;
/// Steps of the clock. They pass a long poll, an invisible time, and the life of a silent client.
const PAUSES_MS: [i64; 8] = [1, 1_000, 3_000, 11_000, 11_000, 21_000, 45_000, 130_000];
/// Tasks that wake each other more often than this after one step are in an endless loop.
const ROUNDS_MAX: usize = 100_000;
const KEYS: &str = "enablePropertyFilter=true\nrecallMessageEnable=true\nenableLmq=true\nenableMultiDispatch=true\n";

/// Makes the calls that the bytes choose. After the last call the broker stops, and starts again with
/// its stored data. Returns the names of the methods that succeeded, and of the events that clients saw.
pub fn run(data: &[u8]) -> BTreeSet<&'static str> {
    let mut port = Port::start();
    let mut calls = Calls::new(data, START);
    calls.change_subject();
    for _ in 0..STEPS_MAX {
        let Some(which) = calls.bytes.next() else { break };
        port.step(which, &mut calls);
        port.run_tasks();
    }
    port.stop()
}

/// The clock, and the tasks that the endpoint has started.
#[derive(Default)]
struct Runtime {
    elapsed_ms: AtomicI64,
    spawned: Mutex<Vec<BoxFuture<()>>>,
    is_woken: AtomicBool,
}

impl GrpcRuntime for Runtime {
    fn now(&self) -> Millis {
        START.plus(self.elapsed_ms.load(Relaxed))
    }

    fn spawn(&self, task: BoxFuture<()>) {
        lock(&self.spawned).push(task);
        self.is_woken.store(true, Relaxed);
    }

    fn blocking(
        &self,
        _: QuotaOwner,
        work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
    ) -> BoxFuture<Option<ServiceOutcome>> {
        ready(Some(work()))
    }
}

impl Wake for Runtime {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Relaxed);
    }
}

type Task = Pin<Box<dyn Future<Output = ()>>>;

/// The gRPC port of a broker, with the calls that are open.
struct Port {
    server: Server,
    endpoint: Arc<Endpoint>,
    runtime: Arc<Runtime>,
    calls: Vec<Task>,
    tasks: Vec<BoxFuture<()>>,
    seen: Rc<RefCell<Seen>>,
}

impl Port {
    fn start() -> Self {
        let server = Server::start(KEYS);
        for (topic, kind, group) in SUBJECTS {
            let fields = format!(
                "topic={topic}&readQueueNums=2&writeQueueNums=2&perm=6&topicFilterType=SINGLE_TAG\
                 &order=false&attributes=+message.type={}",
                kind.as_str_name()
            );
            let more = match kind {
                MessageType::Fifo => r#","consumeMessageOrderly":true"#,
                MessageType::Lite => r#","attributes":{"+lite.bind.topic":"Lite"}"#,
                _ => "",
            };
            let group = format!(r#"{{"groupName":"{group}","retryMaxTimes":1{more}}}"#);
            for request in [request(17, &fields, String::new()), request(200, "", group)] {
                let refused = server.ask(request, START).filter(|answer| answer.code != 0);
                assert!(refused.is_none(), "{refused:?}");
            }
        }
        let runtime = Arc::new(Runtime::default());
        let broker = LocalBroker::new(NAME, server.broker.clone(), runtime.clone(), Some(2));
        let options = EndpointOptions {
            cluster: "DefaultCluster".to_owned(),
            endpoints: None,
            message: <_>::default(),
            pushes: <_>::default(),
            client_bytes_max: 1 << 20,
        };
        let endpoint = Endpoint::new(Arc::new(broker), runtime.clone(), None, options);
        Self {
            server,
            endpoint,
            runtime,
            calls: Vec::new(),
            tasks: Vec::new(),
            seen: Rc::default(),
        }
    }

    fn step(&mut self, which: u8, calls: &mut Calls<'_>) {
        let seen = self.seen.clone();
        let handles = &seen.borrow().handles;
        let (method, body) = match which % 48 {
            0..=7 => ("SendMessage", framed(&[calls.send()])),
            8..=15 => ("ReceiveMessage", framed(&[calls.receive()])),
            16..=18 => ("AckMessage", framed(&[calls.acknowledge(handles)])),
            19..=21 => ("ChangeInvisibleDuration", framed(&[calls.change_invisible(handles)])),
            22 => ("ForwardMessageToDeadLetterQueue", framed(&[calls.forward(handles)])),
            23..=24 => ("EndTransaction", framed(&[calls.end_transaction(handles)])),
            25 => ("RecallMessage", framed(&[calls.recall(handles)])),
            26..=27 => ("Telemetry", framed(&calls.telemetry())),
            28..=29 => ("SyncLiteSubscription", framed(&[calls.sync_lite()])),
            30 => ("QueryRoute", framed(&[calls.query_route()])),
            31 => ("QueryAssignment", framed(&[calls.query_assignment()])),
            32 => ("Heartbeat", framed(&[calls.heartbeat()])),
            33 => ("NotifyClientTermination", framed(&[calls.terminate()])),
            34..=35 => ("PullMessage", framed(&[calls.pull()])),
            36 => ("UpdateOffset", framed(&[calls.update_offset()])),
            37 => ("GetOffset", framed(&[calls.get_offset()])),
            38 => ("QueryOffset", framed(&[calls.query_offset()])),
            39 => return calls.change_subject(),
            // A client cancels a call.
            40 if !self.calls.is_empty() => {
                let at = usize::from(calls.bytes.next().unwrap_or(0)) % self.calls.len();
                return drop(self.calls.remove(at));
            }
            // Operators and remoting clients use the same topics and groups.
            41 => {
                next_request(&mut calls.bytes).and_then(|other| self.server.ask(other, calls.now));
                return;
            }
            _ => {
                calls.now = self.advance(calls.pick(&PAUSES_MS));
                return;
            }
        };
        self.call(method, body, calls);
    }

    fn call(&mut self, method: &'static str, body: Bytes, calls: &mut Calls<'_>) {
        let mut request = http::Request::post(format!("/{SERVICE_NAME}/{method}"));
        for (name, value) in calls.headers() {
            if let Ok(value) = http::HeaderValue::from_str(&value) {
                request = request.header(name, value);
            }
        }
        let stays_open = method == "Telemetry" && !calls.is_extreme();
        let body = Sent { unread: Some(body), stays_open };
        let (mut head, body) = request.body(body).expect("it is well-formed").into_parts();
        let is_read = !calls.is_extreme();
        let (endpoint, seen) = (self.endpoint.clone(), self.seen.clone());
        self.calls.push(Box::pin(async move {
            let ends = ConnectionAddrs {
                remote: ([10, 0, 0, 1], 1).into(),
                local: ([10, 0, 0, 2], 8081).into(),
            };
            let admitted = endpoint.admit(&head, ends).await.expect("there is no access control");
            let read = |unread: &mut BytesMut| {
                while let Some(message) = next_message(unread) {
                    seen.borrow_mut().read(method, message).expect("the endpoint sends protobuf");
                }
            };
            match endpoint.answer(&mut head, body, admitted).await {
                Ok(Reply::One(message)) if is_read => read(&mut message.into()),
                Ok(Reply::Stream(answer)) if is_read => {
                    let (mut answer, mut unread) = (answer.into_body(), BytesMut::new());
                    while let Some(Ok(frame)) =
                        poll_fn(|cx| Pin::new(&mut answer).poll_frame(cx)).await
                    {
                        unread.extend_from_slice(&frame.into_data().unwrap_or_default());
                        read(&mut unread);
                    }
                }
                _ => {}
            }
        }));
    }

    /// Advances the clock, and does the work that is due. Returns the new time.
    fn advance(&mut self, ms: i64) -> Millis {
        self.runtime.elapsed_ms.fetch_add(ms, Relaxed);
        let now = self.runtime.now();
        self.server.run_due(now);
        self.endpoint.run_due();
        now
    }

    /// Polls all calls and tasks until each has ended or waits.
    fn run_tasks(&mut self) {
        let waker = Waker::from(self.runtime.clone());
        let mut context = Context::from_waker(&waker);
        for _ in 0..ROUNDS_MAX {
            self.calls.retain_mut(|call| call.as_mut().poll(&mut context).is_pending());
            self.tasks.append(&mut lock(&self.runtime.spawned));
            self.tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
            self.server.dispatch();
            if !self.runtime.is_woken.swap(false, Relaxed) {
                return;
            }
        }
        panic!("tasks wake each other without end");
    }

    /// All clients leave, and the broker restarts. Returns what [`run`] returns.
    fn stop(mut self) -> BTreeSet<&'static str> {
        self.calls.clear();
        self.run_tasks();
        let now = self.advance(130_000);
        self.endpoint.stop();
        self.run_tasks();
        let Self { server, endpoint, runtime, tasks, seen, .. } = self;
        // Tasks own the endpoint, which owns the runtime.
        drop(tasks);
        let spawned = std::mem::take(&mut *lock(&runtime.spawned));
        drop(spawned);
        let mut reached = seen.take().events;
        let succeeded = endpoint.calls.all().into_iter().filter(|(_, code, _)| *code == "OK");
        reached.extend(succeeded.map(|(method, ..)| method));
        drop(endpoint);
        server.restart(now);
        reached
    }
}

/// The values that the clients have read in their answers.
#[derive(Default)]
struct Seen {
    handles: Handles,
    events: BTreeSet<&'static str>,
}

impl Seen {
    fn read(&mut self, method: &str, answer: Bytes) -> Result<(), prost::DecodeError> {
        use proto::pull_message_response::Content as Pulled;
        use proto::receive_message_response::Content as Received;

        match method {
            "SendMessage" => {
                for entry in proto::SendMessageResponse::decode(answer)?.entries {
                    if entry.transaction_id.contains(':') {
                        self.handles.transactions.push((entry.transaction_id, entry.message_id));
                    }
                    if !entry.recall_handle.is_empty() {
                        self.handles.recalls.push(entry.recall_handle);
                    }
                }
            }
            "ReceiveMessage" => {
                let content = proto::ReceiveMessageResponse::decode(answer)?.content;
                if let Some(Received::Message(message)) = content {
                    self.received(message.system_properties.unwrap_or_default());
                }
            }
            "PullMessage" => {
                let content = proto::PullMessageResponse::decode(answer)?.content;
                if let Some(Pulled::Message(message)) = content
                    && message.topic.is_some_and(|topic| topic.name.starts_with("%DLQ%"))
                {
                    self.events.insert("dead letter");
                }
            }
            "ChangeInvisibleDuration" => {
                let handle = proto::ChangeInvisibleDurationResponse::decode(answer)?.receipt_handle;
                self.handles.receipts.extend(Some(handle).filter(|handle| !handle.is_empty()));
            }
            "Telemetry" => match proto::TelemetryCommand::decode(answer)?.command {
                Some(telemetry_command::Command::Settings(_)) => {
                    self.events.insert("Telemetry");
                }
                Some(telemetry_command::Command::RecoverOrphanedTransactionCommand(check)) => {
                    let system = check.message.and_then(|message| message.system_properties);
                    let message_id = system.unwrap_or_default().message_id;
                    self.handles.transactions.push((check.transaction_id, message_id));
                    self.events.insert("transaction check");
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    fn received(&mut self, system: proto::SystemProperties) {
        let events = [
            (system.delivery_attempt > Some(1), "retry"),
            (system.delivery_timestamp.is_some(), "delayed message"),
            (system.lite_topic.is_some(), "lite message"),
        ];
        self.events
            .extend(events.into_iter().filter_map(|(is_seen, name)| is_seen.then_some(name)));
        self.handles.receipts.extend(system.receipt_handle);
    }
}

/// The body of a call: each message is `| 1 flag | 4 length | protobuf |`.
fn framed(messages: &[impl Message]) -> Bytes {
    let mut body = Vec::new();
    for message in messages {
        body.push(0);
        body.extend((message.encoded_len() as u32).to_be_bytes());
        message.encode(&mut body).expect("a vector grows");
    }
    body.into()
}

/// Removes the first message from the body of an answer, if the message is complete.
fn next_message(unread: &mut BytesMut) -> Option<Bytes> {
    let len = unread.get(1..5)?.get_u32() as usize;
    (unread.len() >= 5 + len).then(|| unread.split_to(5 + len).split_off(5).freeze())
}

/// The body of a call, as the endpoint reads it.
struct Sent {
    unread: Option<Bytes>,
    /// True for a stream that its client does not end.
    stays_open: bool,
}

impl Body for Sent {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.unread.take() {
            None if self.stays_open => Poll::Pending,
            bytes => Poll::Ready(bytes.map(|bytes| Ok(Frame::data(bytes)))),
        }
    }
}
