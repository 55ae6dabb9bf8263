//! A connection that behaves like that of an official client. Its buffers are small, because a load
//! has thousands of them.

use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use skua_protocol::body::{ConsumerData, HeartbeatData, ProducerData, SubscriptionData};
use skua_protocol::command::FLAG_RESPONSE;
use skua_protocol::header::ExtFields;
use skua_protocol::{Command, RequestCode, frame, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::RPC_TIMEOUT;
use super::shape::WorkloadShape;
use crate::frames::{OPAQUE_BASE, ReadBuffer, ResponseFrame};

/// The default of `heartbeatBrokerInterval`.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
pub(crate) const PRODUCER_GROUP: &str = "skua_bench";
/// The slot of requests whose answer does not matter.
pub(crate) const IGNORED_RESPONSE_SLOT: u32 = 1_000_000_000;
/// The slot of [`Client::call`].
const SYNC_CALL_SLOT: u32 = IGNORED_RESPONSE_SLOT + 1;
const READ_CHUNK_BYTES: usize = 4096;
const RUNNING_INFO: &[u8] =
    br#"{"mqTable":{},"properties":{},"statusTable":{},"subscriptionSet":[]}"#;

pub(crate) struct Client {
    stream: TcpStream,
    input: ReadBuffer,
    /// Frames that [`Client::flush`] writes.
    pub output: Vec<u8>,
    /// The arrivals of notices that the members of the client's group have changed.
    pub notices: Vec<Instant>,
}

impl Client {
    pub(crate) async fn open(addr: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            input: ReadBuffer::new(READ_CHUNK_BYTES),
            output: Vec::new(),
            notices: Vec::new(),
        })
    }

    /// Adds a request to the output. Its answer has this [`ResponseFrame::slot`].
    pub(crate) fn push(&mut self, slot: u32, request: Command) {
        encode(Command { opaque: OPAQUE_BASE + slot as i32, ..request }, &mut self.output);
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.output).await?;
        self.output.clear();
        Ok(())
    }

    /// Reads once, gives the answers to `take`, and adds the answers to the broker's requests to the
    /// output. The future may be dropped without a loss.
    pub(crate) async fn receive(
        &mut self,
        mut take: impl FnMut(&ResponseFrame<'_>),
    ) -> io::Result<()> {
        let count = self.stream.read(self.input.room()).await?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.input.received(count);
        let frames = self.input.frames(|frame| {
            if frame.is_response {
                take(frame);
            } else if frame.code == RequestCode::NotifyConsumerIdsChanged as i32 {
                self.notices.push(Instant::now());
            } else if frame.code == RequestCode::GetConsumerRunningInfo as i32 {
                let answer = Command::success().with_body(RUNNING_INFO);
                let answer = Command { opaque: frame.opaque, flag: FLAG_RESPONSE, ..answer };
                encode(answer, &mut self.output);
            }
        });
        frames.map_err(io::Error::other)
    }

    /// Sends a request, and returns what `read` makes of its answer. Other answers are dropped.
    pub(crate) async fn call<T>(
        &mut self,
        request: Command,
        read: impl Fn(&ResponseFrame<'_>) -> T,
    ) -> io::Result<T> {
        self.push(SYNC_CALL_SLOT, request);
        let answer = async {
            let mut result = None;
            loop {
                self.flush().await?;
                if let Some(result) = result {
                    return Ok(result);
                }
                let take = |answer: &ResponseFrame<'_>| {
                    if answer.slot() == SYNC_CALL_SLOT as usize {
                        result = Some(read(answer));
                    }
                };
                self.receive(take).await?;
            }
        };
        tokio::time::timeout(RPC_TIMEOUT, answer).await?
    }

    /// Like [`Client::call`], but a refusal is an error.
    pub(crate) async fn require(&mut self, request: Command) -> io::Result<()> {
        let code = request.code;
        self.call(request, |answer| match answer.code {
            0 => Ok(()),
            other => {
                Err(io::Error::other(format!("request {code}: code {other}: {}", answer.remark())))
            }
        })
        .await?
    }
}

fn encode(command: Command, output: &mut Vec<u8>) {
    let mut encoded = BytesMut::new();
    frame::encode(&command, &mut encoded);
    output.extend_from_slice(&encoded);
}

pub(crate) fn request(code: RequestCode, fields: &[(&str, &dyn Display)]) -> Command {
    let mut all = ExtFields::new();
    for (name, value) in fields {
        all.push(name, value.to_string());
    }
    Command::raw_request(code, all)
}

/// The id of the consumer of a group.
pub(crate) fn consumer_id(group: u32) -> String {
    format!("127.0.0.1@consumer-{group}")
}

/// The heartbeat of a consumer of `group`, or of a producer.
pub(crate) fn heartbeat(shape: WorkloadShape, client_id: String, group: Option<u32>) -> Command {
    let subscription = |topic| SubscriptionData {
        topic,
        sub_string: "*".to_owned(),
        sub_version: 1,
        ..Default::default()
    };
    let consumer = |group| {
        let topics = shape
            .topics_of(group)
            .map(WorkloadShape::topic)
            .chain([WorkloadShape::retry_topic(group)]);
        ConsumerData {
            group_name: WorkloadShape::group(group),
            subscription_data_set: topics.map(subscription).collect(),
            ..Default::default()
        }
    };
    let producer = group.is_none().then(|| ProducerData { group_name: PRODUCER_GROUP.to_owned() });
    let data = HeartbeatData {
        client_id,
        producer_data_set: producer.into_iter().collect(),
        consumer_data_set: group.map(consumer).into_iter().collect(),
        ..Default::default()
    };
    request(RequestCode::HeartBeat, &[]).with_body(json::to_vec(&data))
}
