//! `skua bench … --grpc`: the calls and headers of RocketMQ 5's clients, over plain HTTP/2.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::TryStreamExt;
use futures_util::stream::FuturesUnordered;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use skua_grpc::proto::settings::PubSub;
use skua_grpc::proto::{self, ClientType, Code, Resource, SERVICE_NAME, Status, telemetry_command};
use skua_protocol::body::SubscriptionGroupConfig;
use skua_protocol::json;
use skua_protocol::request::{UpdateAndCreateSubscriptionGroup, UpdateConsumerOffset};
use tokio::io::{copy_bidirectional_with_sizes, duplex};
use tokio::net::TcpStream;

use crate::args::{CommonArgs, ConnectArgs, ConsumeArgs, ProduceArgs};
use crate::connect::ConnectReport;
use crate::drive::RunClock;
use crate::report::{BenchReport, CpuMeter, RunCounters, RunSettings};
use crate::target::TargetTopic;
use crate::{BenchError, timestamp};

/// Bytes that the server may send ahead.
const HTTP2_WINDOW_BYTES: u32 = 16 << 20;
/// A flag and a length stand before each gRPC message.
pub(crate) const MESSAGE_PREFIX_LEN: usize = 5;
/// Bytes of one read or write of a socket.
const BUFFER_LEN: usize = 64 << 10;
const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static("x-mq-request-id");
const INVISIBLE_TIME: Duration = Duration::from_secs(60);
/// The shortest wait for messages that Java's proxy grants.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);

fn failed(cause: impl std::fmt::Display) -> BenchError {
    BenchError::Grpc(cause.to_string())
}

/// A connection with its own client id.
pub(crate) struct Client {
    calls: SendRequest<Bytes>,
    endpoint: String,
    /// By method.
    uris: RefCell<Vec<(&'static str, Uri)>>,
    headers: HeaderMap,
    timeout: Duration,
    last_id: Cell<i128>,
    /// Servers forget a client whose telemetry stream ends.
    _telemetry: Option<(SendStream<Bytes>, RecvStream)>,
}

impl Client {
    /// Connects, sends the client's settings and waits for the server's.
    async fn open(endpoint: &str, role: PubSub, timeout: Duration) -> Result<Self, BenchError> {
        let opened = tokio::time::timeout(timeout, async {
            let socket = TcpStream::connect(endpoint).await;
            let mut socket = socket.map_err(|cause| failed(format!("{endpoint}: {cause}")))?;
            socket.set_nodelay(true).map_err(failed)?;
            // The library writes each message alone. The pipe joins the frames that are ready, as
            // Java's client and the load by the remoting protocol do.
            let (frames, mut pipe) = duplex(BUFFER_LEN);
            tokio::task::spawn_local(async move {
                copy_bidirectional_with_sizes(&mut pipe, &mut socket, BUFFER_LEN, BUFFER_LEN).await
            });
            let mut http = h2::client::Builder::new();
            http.initial_window_size(HTTP2_WINDOW_BYTES)
                .initial_connection_window_size(HTTP2_WINDOW_BYTES);
            let (calls, connection) = http.handshake(frames).await.map_err(failed)?;
            tokio::task::spawn_local(connection);
            let client = Self {
                calls,
                endpoint: endpoint.to_owned(),
                uris: RefCell::default(),
                headers: headers()?,
                timeout: timeout + LONG_POLL_TIMEOUT,
                last_id: Cell::new(timestamp::now() << 32),
                _telemetry: None,
            };
            let (answer, mut out) = client.begin("Telemetry", Some("31535999M")).await?;
            out.send_data(framed(&settings(role)), false).map_err(failed)?;
            let mut commands = answer.await.map_err(failed)?.into_body();
            let first = commands.data().await;
            first.ok_or_else(|| failed("the server refused the settings"))?.map_err(failed)?;
            Ok(Self { _telemetry: Some((out, commands)), ..client })
        });
        opened.await.map_err(|_| failed(format!("no settings from {endpoint} in {timeout:?}")))?
    }

    fn unique_id(&self) -> String {
        self.last_id.set(self.last_id.get() + 1);
        format!("{:034X}", self.last_id.get())
    }

    fn uri(&self, method: &'static str) -> Result<Uri, BenchError> {
        let mut uris = self.uris.borrow_mut();
        if let Some((_, uri)) = uris.iter().find(|(known, _)| *known == method) {
            return Ok(uri.clone());
        }
        let uri: Uri =
            format!("http://{}/{SERVICE_NAME}/{method}", self.endpoint).parse().map_err(failed)?;
        uris.push((method, uri.clone()));
        Ok(uri)
    }

    /// `deadline` replaces the usual one.
    async fn begin(
        &self,
        method: &'static str,
        deadline: Option<&'static str>,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), BenchError> {
        let mut request = http::Request::new(());
        (*request.method_mut(), *request.uri_mut()) = (http::Method::POST, self.uri(method)?);
        let headers = request.headers_mut();
        *headers = self.headers.clone();
        headers.insert(REQUEST_ID_HEADER, self.unique_id().try_into().map_err(failed)?);
        if let Some(deadline) = deadline {
            headers.insert("grpc-timeout", HeaderValue::from_static(deadline));
        }
        let mut calls = self.calls.clone().ready().await.map_err(failed)?;
        calls.send_request(request, false).map_err(failed)
    }

    /// Returns the parts of the answer; there is at least one.
    async fn call<A: prost::Message + Default>(
        &self,
        method: &'static str,
        request: &impl prost::Message,
    ) -> Result<Vec<A>, BenchError> {
        let read = tokio::time::timeout(self.timeout, async {
            let (answer, mut out) = self.begin(method, None).await?;
            out.send_data(framed(request), true).map_err(failed)?;
            let (head, mut body) = answer.await.map_err(failed)?.into_parts();
            let mut all = BytesMut::new();
            while let Some(data) = body.data().await.transpose().map_err(failed)? {
                body.flow_control().release_capacity(data.len()).map_err(failed)?;
                all.put(data);
            }
            let end = body.trailers().await.map_err(failed)?.unwrap_or(head.headers);
            match all.len() {
                MESSAGE_PREFIX_LEN.. => Ok(all.freeze()),
                _ => Err(failed(format!("{method} ended with {end:?}"))),
            }
        });
        let late = |_| failed(format!("no answer to {method} in {:?}", self.timeout));
        let mut all = read.await.map_err(late)??;
        let mut parts = Vec::new();
        while all.len() >= MESSAGE_PREFIX_LEN {
            all.advance(1);
            let len = (all.get_u32() as usize).min(all.len());
            parts.push(A::decode(all.split_to(len)).map_err(failed)?);
        }
        Ok(parts)
    }
}

/// The headers that are the same in all calls of a client.
fn headers() -> Result<HeaderMap, BenchError> {
    let id = format!("skua-bench@{}@{}", std::process::id(), timestamp::now());
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("content-type", "application/grpc"),
        ("te", "trailers"),
        ("grpc-timeout", "60S"),
        ("x-mq-client-id", &id),
        ("x-mq-client-version", "5.2.0"),
        ("x-mq-date-time", &time),
        ("x-mq-language", "RUST"),
        ("x-mq-protocol", "v2"),
        ("x-mq-request-id", ""),
    ] {
        headers.insert(name, value.parse().map_err(failed)?);
    }
    Ok(headers)
}

pub(crate) fn framed(message: &impl prost::Message) -> Bytes {
    let len = message.encoded_len();
    let mut frame = Vec::with_capacity(MESSAGE_PREFIX_LEN + len);
    frame.put_u8(0);
    frame.put_u32(len as u32);
    message.encode(&mut frame).expect("a vector grows");
    frame.into()
}

fn named(name: &str) -> Resource {
    Resource { name: name.to_owned(), ..Resource::default() }
}

fn publishing(topic: &str) -> PubSub {
    PubSub::Publishing(proto::Publishing { topics: vec![named(topic)], ..Default::default() })
}

fn settings(role: PubSub) -> proto::TelemetryCommand {
    let kind = match role {
        PubSub::Publishing(_) => ClientType::Producer,
        PubSub::Subscription(_) => ClientType::SimpleConsumer,
    };
    let (client_type, pub_sub) = (Some(kind as i32), Some(role));
    let settings = proto::Settings { client_type, pub_sub, ..Default::default() };
    let command = Some(telemetry_command::Command::Settings(settings));
    proto::TelemetryCommand { status: None, command }
}

/// Runs all works at the same time. Unlike `try_join_all`, it polls only those that can go on.
async fn all_of<T>(
    works: impl Iterator<Item = impl Future<Output = Result<T, BenchError>>>,
) -> Result<Vec<T>, BenchError> {
    works.collect::<FuturesUnordered<_>>().try_collect().await
}

/// Any answer, as far as its status. These types skip the fields that the load does not use, because the
/// load shares the processors with the server.
#[derive(prost::Message)]
struct StatusResponse {
    #[prost(message, tag = "1")]
    status: Option<Status>,
}

/// A part of `ReceiveMessageResponse`.
#[derive(prost::Message)]
struct ReceiveResponse {
    #[prost(message, tag = "1")]
    status: Option<Status>,
    #[prost(message, tag = "2")]
    message: Option<ReceivedMessage>,
}

#[derive(prost::Message)]
struct ReceivedMessage {
    #[prost(message, tag = "3")]
    receipt: Option<Receipt>,
    #[prost(bytes = "bytes", tag = "4")]
    body: Bytes,
}

/// A part of `SystemProperties`.
#[derive(prost::Message)]
struct Receipt {
    #[prost(string, tag = "3")]
    message_id: String,
    #[prost(string, tag = "12")]
    receipt_handle: String,
}

/// The result of one send, or of one receive with its acknowledgements.
struct OperationResult {
    status: Status,
    messages: u64,
    bytes: u64,
}

/// Repeats `job` in each slot until the run is over or there are no more messages.
async fn drive(
    endpoint: &str,
    common: &CommonArgs,
    (what, role): (&'static str, PubSub),
    job: impl AsyncFn(&Client) -> Result<OperationResult, BenchError>,
) -> Result<BenchReport, BenchError> {
    let mut slots = Vec::new();
    for count in common.slots() {
        let client = Client::open(endpoint, role.clone(), common.timeout()).await?;
        slots.extend(std::iter::repeat_n(Rc::new(client), count));
    }
    let watch = CpuMeter::start(&common.cpu_of);
    let (clock, tally) = (RunClock::start(&common.pace()), RefCell::new(RunCounters::new()));
    let last = Cell::new(Instant::now());
    let repeat = async |client: &Rc<Client>| {
        while !clock.is_over(Instant::now()) {
            let began = Instant::now();
            let OperationResult { status, messages, bytes } = job(client).await?;
            if status.code() == Code::MessageNotFound {
                break;
            }
            let (now, mut tally) = (Instant::now(), tally.borrow_mut());
            if clock.counts(began, now) {
                last.set(now);
                clock.take(messages.max(1));
                match status.code() {
                    Code::Ok => tally.done(messages, bytes, now - began),
                    _ => tally.errors.entry(status.code).or_insert((0, status.message)).0 += 1,
                }
            }
        }
        Ok::<_, BenchError>(())
    };
    all_of(slots.iter().map(repeat)).await?;
    let setting = RunSettings {
        what,
        topic: common.topic.clone(),
        brokers: vec![endpoint.to_owned()],
        in_flight: slots.len(),
        connections: common.connections(),
        watch,
        last: last.get(),
    };
    let measured = last.get().saturating_duration_since(clock.measure_from);
    Ok(BenchReport::new(setting, &tally.into_inner(), measured, 0))
}

pub(crate) async fn produce(endpoint: &str, args: &ProduceArgs) -> Result<BenchReport, BenchError> {
    let topic = &args.common.topic;
    let body = Bytes::from(vec![b'x'; args.size as usize]);
    let send = async |client: &Client| {
        let system = proto::SystemProperties {
            tag: args.tag.clone(),
            message_id: client.unique_id(),
            message_type: proto::MessageType::Normal as i32,
            body_encoding: proto::Encoding::Identity as i32,
            born_timestamp: Some(SystemTime::now().into()),
            born_host: "skua-bench".to_owned(),
            ..Default::default()
        };
        let messages = vec![proto::Message {
            topic: Some(named(topic)),
            user_properties: args.properties.iter().cloned().collect(),
            system_properties: Some(system),
            body: body.clone(),
        }];
        let request = proto::SendMessageRequest { messages };
        let sent: StatusResponse = client.call("SendMessage", &request).await?.remove(0);
        Ok(OperationResult {
            status: sent.status.unwrap_or_default(),
            messages: 1,
            bytes: args.size.into(),
        })
    };
    drive(endpoint, &args.common, ("gRPC send", publishing(topic)), send).await
}

/// Creates a group that starts at the first message, which a gRPC client cannot ask for.
async fn new_group(common: &CommonArgs, target: &TargetTopic) -> Result<String, BenchError> {
    let (cluster, name) = (common.cluster()?, format!("skua_bench_grpc_{}", timestamp::now()));
    let config = SubscriptionGroupConfig { group_name: name.clone(), ..Default::default() };
    for addr in &target.brokers {
        let create = UpdateAndCreateSubscriptionGroup {};
        cluster.broker_with(addr, &create, json::to_vec(&config)).await?;
    }
    for queue in &target.queues {
        let start = UpdateConsumerOffset {
            consumer_group: name.as_str().into(),
            topic: target.topic.as_str().into(),
            queue_id: queue.id,
            commit_offset: 0,
        };
        cluster.broker(&queue.addr, &start).await?;
    }
    Ok(name)
}

/// Receives as a simple consumer, and acknowledges each message with a call of its own.
pub(crate) async fn consume(
    endpoint: &str,
    args: &ConsumeArgs,
    target: &TargetTopic,
) -> Result<BenchReport, BenchError> {
    let group = Some(named(&new_group(&args.common, target).await?));
    let topic = Some(named(&target.topic));
    let filter = Some(proto::FilterExpression {
        r#type: proto::FilterType::Tag as i32,
        expression: args.tag.clone(),
    });
    let turn = Cell::new(0);
    let receive = async |client: &Client| {
        let queue = &target.queues[turn.replace(turn.get() + 1) % target.queues.len()];
        let broker = Some(proto::Broker { name: queue.broker_name.clone(), ..Default::default() });
        let any =
            proto::MessageQueue { topic: topic.clone(), id: -1, broker, ..Default::default() };
        let request = proto::ReceiveMessageRequest {
            group: group.clone(),
            message_queue: Some(any),
            filter_expression: filter.clone(),
            batch_size: args.batch,
            invisible_duration: INVISIBLE_TIME.try_into().ok(),
            long_polling_timeout: LONG_POLL_TIMEOUT.try_into().ok(),
            ..Default::default()
        };
        let parts = client.call::<ReceiveResponse>("ReceiveMessage", &request).await?;
        let (mut status, mut bytes, mut acks) = (Status::default(), 0, Vec::new());
        for part in parts {
            status = part.status.unwrap_or(status);
            let Some(ReceivedMessage { receipt, body }) = part.message else { continue };
            bytes += body.len() as u64;
            let Receipt { message_id, receipt_handle } = receipt.unwrap_or_default();
            let entries =
                vec![proto::AckMessageEntry { message_id, receipt_handle, lite_topic: None }];
            acks.push(proto::AckMessageRequest {
                group: group.clone(),
                topic: topic.clone(),
                entries,
            });
        }
        let acknowledge = |ack| client.call::<StatusResponse>("AckMessage", ack);
        let answers = all_of(acks.iter().map(acknowledge)).await?.into_iter().flatten();
        let refused = answers.filter_map(|one| one.status).find(|one| one.code() != Code::Ok);
        Ok(OperationResult {
            status: refused.unwrap_or(status),
            messages: acks.len() as u64,
            bytes,
        })
    };
    let entry = proto::SubscriptionEntry { topic: topic.clone(), expression: filter.clone() };
    let role = PubSub::Subscription(proto::Subscription {
        group: group.clone(),
        subscriptions: vec![entry],
        ..Default::default()
    });
    drive(endpoint, &args.common, ("gRPC receive", role), receive).await
}

/// Starts idle producers, each with a telemetry stream and one heartbeat.
pub(crate) async fn connect(
    args: &ConnectArgs,
) -> Result<(ConnectReport, Vec<Client>), BenchError> {
    let beat = proto::HeartbeatRequest { group: None, client_type: ClientType::Producer as i32 };
    let (mut clients, mut refused) = (Vec::new(), 0);
    for _ in 0..args.count {
        let timeout = crate::seconds(args.timeout);
        let client = Client::open(&args.broker, publishing(&args.topic), timeout).await?;
        let answer: proto::HeartbeatResponse = client.call("Heartbeat", &beat).await?.remove(0);
        refused += u32::from(answer.status.unwrap_or_default().code() != Code::Ok);
        clients.push(client);
    }
    Ok((ConnectReport { connections: args.count, groups: 0, refused }, clients))
}
