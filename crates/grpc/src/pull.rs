//! PullMessage, UpdateOffset, GetOffset and QueryOffset, which Java's proxy does not serve: reading a
//! queue by offsets that the client keeps or commits.

use std::sync::Arc;

use skua_protocol::record::Message as Stored;
use skua_protocol::request::{
    GetMaxOffset, GetMinOffset, PULL_SUBSCRIPTION, PULL_SUSPEND, PullMessage, PullMessageResponse,
    QueryConsumerOffset, SearchOffsetByTimestamp, UpdateConsumerOffset,
};
use skua_protocol::service::Peer;
use skua_protocol::{Command, ResponseCode, TopicQueue};

use crate::brokers::Destination;
use crate::client::Caller;
use crate::decompress::MessageStream;
use crate::endpoint::Endpoint;
use crate::error::{GrpcError, ok};
use crate::message::{duration_ms, millis};
use crate::proto::pull_message_response::Content;
use crate::proto::{
    Code, GetOffsetRequest, GetOffsetResponse, MessageQueue, PullMessageRequest,
    PullMessageResponse as Pulled, QueryOffsetPolicy, QueryOffsetRequest, QueryOffsetResponse,
    UpdateOffsetRequest, UpdateOffsetResponse,
};
use crate::subscriptions::filter;

const LONG_POLL_TIMEOUT_MS: i64 = 20_000;
const BATCH_SIZE_MAX: i32 = 32;

impl Endpoint {
    /// The topic and id of a queue, and its broker.
    fn queue<'a>(
        &'a self,
        queue: Option<&'a MessageQueue>,
    ) -> Result<(TopicQueue<String, i32>, Destination<'a>), GrpcError> {
        let id = queue.map_or(-1, |queue| queue.id);
        let topic = self.topic_name(queue.and_then(|queue| queue.topic.as_ref()))?;
        match id {
            0.. => {
                Ok((TopicQueue { topic, queue: id }, Destination::Named(self.broker_of(queue)?)))
            }
            _ => {
                let text = format!("queue id {id} of topic {topic}: accepted is a number from 0");
                Err(GrpcError::new(Code::BadRequest, text))
            }
        }
    }

    /// Messages from an offset on: status, messages, and the offset to go on from. Also returns how many
    /// bytes they have, and the code of the status.
    pub(crate) async fn pull(
        self: &Arc<Self>,
        caller: &Caller,
        request: PullMessageRequest,
    ) -> Result<(MessageStream<Pulled>, usize, i32), GrpcError> {
        let client = self.client(caller)?;
        let (TopicQueue { topic, queue: queue_id }, to) =
            self.queue(request.message_queue.as_ref())?;
        let group = self.group_name(request.group.as_ref())?;
        let (kind, expression) = filter(request.filter_expression.as_ref());
        let poll = request.long_polling_timeout.as_ref().map_or(0, duration_ms);
        let poll = poll.clamp(0, LONG_POLL_TIMEOUT_MS);
        let now = self.runtime.now();
        let pull = PullMessage {
            consumer_group: group.into(),
            topic: topic.into(),
            queue_id,
            queue_offset: request.offset,
            max_msg_nums: request.batch_size.clamp(1, BATCH_SIZE_MAX),
            sys_flag: PULL_SUBSCRIPTION | if poll > 0 { PULL_SUSPEND } else { 0 },
            suspend_timeout_millis: poll,
            sub_version: now.0,
            subscription: Some(expression.into()),
            expression_type: Some(kind.into()),
            ..PullMessage::default()
        };
        let answer = self.call(caller, &client, to, Command::request(&pull)).await?;
        self.check_after_wait(caller, &pull.topic, &pull.consumer_group)?;
        let code = ResponseCode::from_i32(answer.code);
        let status = match (GrpcError::check(&answer), code) {
            (Ok(()), _) => ok(),
            (
                Err(no_messages),
                Some(
                    ResponseCode::PullNotFound
                    | ResponseCode::PullRetryImmediately
                    | ResponseCode::PullOffsetMoved,
                ),
            ) => no_messages.into(),
            (Err(refusal), _) => return Err(refusal),
        };
        let header: PullMessageResponse = answer.header().map_err(GrpcError::internal)?;
        if code == Some(ResponseCode::PullRetryImmediately)
            && header.next_begin_offset == request.offset
        {
            // The broker cannot serve this offset yet, so "message not found" would be wrong.
            return Err(GrpcError::internal(status.message));
        }
        let resource = request.message_queue.and_then(|queue| queue.topic).unwrap_or_default();
        let stored = Stored::decode_all(&answer.body).map_err(GrpcError::internal)?;
        let messages = stored.into_iter().map(|message| (message, None)).collect();
        let pulled = |content| Pulled { content: Some(content) };
        let code = status.code;
        let next = Content::NextOffset(header.next_begin_offset);
        let ends = [Content::Status(status), next].map(pulled);
        let contents = self.open_each(client.holder(), ends, messages, resource, |message| {
            Pulled { content: Some(Content::Message(message)) }
        });
        Ok((contents, answer.body.len(), code))
    }

    pub(crate) async fn update_offset(
        &self,
        caller: &Caller,
        request: UpdateOffsetRequest,
    ) -> Result<UpdateOffsetResponse, GrpcError> {
        let client = self.client(caller)?;
        let (TopicQueue { topic, queue: queue_id }, to) =
            self.queue(request.message_queue.as_ref())?;
        if request.offset < 0 {
            let text = format!("offset {}: accepted is a number from 0", request.offset);
            return Err(GrpcError::new(Code::IllegalOffset, text));
        }
        let update = UpdateConsumerOffset {
            consumer_group: self.group_name(request.group.as_ref())?.into(),
            topic: topic.into(),
            queue_id,
            commit_offset: request.offset,
        };
        self.answer_to(caller, &client, to, &update).await?;
        Ok(UpdateOffsetResponse { status: Some(ok()) })
    }

    pub(crate) async fn get_offset(
        &self,
        caller: &Caller,
        request: GetOffsetRequest,
    ) -> Result<GetOffsetResponse, GrpcError> {
        let client = self.client(caller)?;
        let (TopicQueue { topic, queue: queue_id }, to) =
            self.queue(request.message_queue.as_ref())?;
        let query = QueryConsumerOffset {
            consumer_group: self.group_name(request.group.as_ref())?.into(),
            topic: topic.into(),
            queue_id,
            set_zero_if_not_found: Some(false),
        };
        let offset = self.answer_to(caller, &client, to, &query).await?.offset;
        Ok(GetOffsetResponse { status: Some(ok()), offset })
    }

    pub(crate) async fn query_offset(
        &self,
        caller: &Caller,
        request: QueryOffsetRequest,
    ) -> Result<QueryOffsetResponse, GrpcError> {
        let client = self.client(caller)?;
        let (TopicQueue { topic, queue: queue_id }, to) =
            self.queue(request.message_queue.as_ref())?;
        let topic = topic.into();
        let offset = match QueryOffsetPolicy::try_from(request.query_offset_policy) {
            Ok(QueryOffsetPolicy::Beginning) => {
                self.answer_to(caller, &client, to, &GetMinOffset { topic, queue_id }).await?.offset
            }
            Ok(QueryOffsetPolicy::End) => {
                let end = GetMaxOffset { topic, queue_id, committed: None };
                self.answer_to(caller, &client, to, &end).await?.offset
            }
            Ok(QueryOffsetPolicy::Timestamp) => {
                let at = request.timestamp.as_ref().ok_or_else(|| {
                    GrpcError::new(Code::BadRequest, "the policy TIMESTAMP needs a timestamp")
                })?;
                let search = SearchOffsetByTimestamp {
                    topic,
                    queue_id,
                    timestamp: millis(at).0,
                    ..SearchOffsetByTimestamp::default()
                };
                self.answer_to(caller, &client, to, &search).await?.offset
            }
            Err(_) => {
                let given = request.query_offset_policy;
                let text = format!("policy {given}: accepted are BEGINNING, END, TIMESTAMP");
                return Err(GrpcError::new(Code::BadRequest, text));
            }
        };
        Ok(QueryOffsetResponse { status: Some(ok()), offset })
    }
}
