//! SendMessage and RecallMessage.

use std::sync::Arc;

use skua_protocol::header::ToFields;
use skua_protocol::message_group::{place_of_group, queue_of_group};
use skua_protocol::message_id::parse_offset_id;
use skua_protocol::names::NEW_TOPIC_TYPE;
use skua_protocol::record::{FLAG_COMPRESSED, FLAG_TRANSACTION_PREPARED};
use skua_protocol::request::{RecallMessage, SendMessageResponse, SendMessageV2};
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode};

use crate::brokers::{BROKER_NAME_FIELD, BrokerQueues, Destination, RequiredTopicInfo};
use crate::client::{Caller, Client};
use crate::endpoint::{Endpoint, InlineVec};
use crate::error::{GrpcError, of_all, ok};
use crate::handle::{TransactionId, broker_of_recall};
use crate::message::{encode, kind_of, millis, system};
use crate::metadata_cache::TopicMetadata;
use crate::proto::{
    Code, Encoding, Message, MessageType, RecallMessageRequest, RecallMessageResponse as Recalled,
    SendMessageRequest, SendMessageResponse as Sent, SendResultEntry,
};

/// Messages in one request.
const MESSAGES_MAX: usize = 1024;

impl Endpoint {
    pub(crate) async fn send(
        &self,
        caller: &Caller,
        request: SendMessageRequest,
    ) -> Result<Sent, GrpcError> {
        let sent = self.send_all(caller, request.messages).await;
        sent.inspect_err(|refusal| self.calls.count_unsent(refusal.code))
    }

    /// An error means that no broker has got a message.
    async fn send_all(
        &self,
        caller: &Caller,
        mut messages: Vec<Message>,
    ) -> Result<Sent, GrpcError> {
        let corrupted = |text| Err(GrpcError::new(Code::MessageCorrupted, text));
        let Some(first) = messages.first() else { return corrupted("no message to send") };
        if messages.len() > MESSAGES_MAX {
            let text = format!("{} messages in one request, max is {MESSAGES_MAX}", messages.len());
            return Err(GrpcError::new(Code::PayloadTooLarge, text));
        }
        if messages.iter().any(|message| message.topic != first.topic) {
            return corrupted("topic in message is not same");
        }
        let client = self.client(caller)?;
        let name = self.topic_name(first.topic.as_ref())?;
        let topic = self.topic(&client, &name, RequiredTopicInfo::Type, caller.called_at).await?;
        if topic.writable() == 0 {
            let text = format!("no writable queue: topic {name} is closed to producers");
            return Err(GrpcError::new(Code::Forbidden, text));
        }
        // All are checked before the first is stored.
        let mut requests = InlineVec::with_capacity(messages.len());
        for message in &mut messages {
            requests.push(self.request(message, &name, &topic, caller.called_at)?);
        }
        for (_, request) in &requests {
            if let Some(prefetch) = self.brokers.prefetch(request) {
                let work = Box::new(move || {
                    prefetch();
                    ServiceOutcome::Reply(Command::success())
                });
                GrpcError::check(&self.finish(&client, ServiceOutcome::Blocking(work)).await)?;
            }
        }
        if let Some(wait) =
            requests.first().and_then(|it| self.brokers.backpressure(&*client, &it.1))
        {
            wait.await;
        }
        // All are stored, in order, before any answer is waited for: one flush does for them.
        let mut started = InlineVec::with_capacity(requests.len());
        // Requests that create the topic or go to another server could overtake each other.
        let may_overtake = topic.is_to_come || self.brokers.is_remote();
        let mut unsent = None;
        for (to, request) in requests {
            let outcome = match self.start(caller, &client, to, request) {
                Ok(outcome) => outcome,
                Err(refusal) if started.is_empty() => return Err(refusal),
                Err(refusal) => {
                    unsent = Some(refusal);
                    break;
                }
            };
            let is_ordered = matches!(to, Destination::Named(_));
            started.push(if is_ordered && may_overtake {
                ServiceOutcome::Reply(self.finish(&client, outcome).await)
            } else {
                outcome
            });
        }
        let answers = self.finish_all(&client, started).await;
        let entry = |(nth, message): (usize, &mut Message)| {
            let answer = answers.get(nth).ok_or_else(|| unsent.clone().expect("it ended the loop"));
            let entry = answer.and_then(|answer| self.sent(message, answer, &name));
            let entry = entry.unwrap_or_else(|refusal| SendResultEntry {
                status: Some(refusal.into()),
                ..SendResultEntry::default()
            });
            let system = message.system_properties.as_mut();
            let message_id = system.map(|it| std::mem::take(&mut it.message_id));
            SendResultEntry { message_id: message_id.unwrap_or_default(), ..entry }
        };
        let entries: Vec<_> = messages.iter_mut().enumerate().map(entry).collect();
        Ok(Sent {
            status: Some(of_all(entries.iter().filter_map(|one| one.status.as_ref()))),
            entries,
        })
    }

    /// The request that a remoting client would send, and its receiver.
    fn request<'a>(
        &self,
        message: &mut Message,
        name: &str,
        topic: &'a TopicMetadata,
        now: Millis,
    ) -> Result<(Destination<'a>, Command), GrpcError> {
        let system = system(message);
        let properties = encode(message, name, &self.options.message, now)?;
        let kind = kind_of(system);
        if !topic.kinds.contains(&kind) && !self.options.message.allows_any_type {
            let expected: Vec<_> = topic.kinds.iter().map(|kind| kind.as_str_name()).collect();
            let text = format!(
                "TopicMessageType validate failed, the expected type is {}, but actual type is {} \
                 (topic {name}; `mqadmin updateTopic -a +message.type=…` changes it)",
                expected.join(" or "),
                kind.as_str_name()
            );
            return Err(GrpcError::new(Code::MessagePropertyConflictWithType, text));
        }
        let group = system.message_group.as_deref().or(system.lite_topic.as_deref());
        let chosen = group.and_then(|group| queue_in_topic(group, name, topic));
        let (to, queue_id) = match chosen {
            Some((broker, queue_id)) => (Destination::Named(broker), queue_id),
            // Java: the queue that the client names counts for nothing.
            None => (Destination::WriterOf(&topic.queues), -1),
        };
        let most_queues = topic.queues.iter().map(BrokerQueues::writable).max();
        let born = system.born_timestamp.as_ref().map_or(now, millis);
        let mut sys_flag = 0;
        if kind == MessageType::Transaction {
            sys_flag |= FLAG_TRANSACTION_PREPARED;
        }
        if system.body_encoding == Encoding::Gzip as i32 {
            sys_flag |= FLAG_COMPRESSED;
        }
        let header = SendMessageV2::<&str> {
            producer_group: name,
            topic: name,
            default_topic: skua_protocol::names::AUTO_CREATE_TOPIC,
            default_topic_queue_nums: most_queues.unwrap_or_default(),
            queue_id,
            sys_flag,
            born_timestamp: born.0,
            properties: Some(&properties),
            reconsume_times: Some(0),
            ..SendMessageV2::default()
        };
        let mut request = Command::raw_request(RequestCode::SendMessageV2, header.to_fields());
        // A known topic may have been deleted since, so that this message creates it again.
        if kind != MessageType::Normal && (topic.is_to_come || topic.kinds == [kind]) {
            request.fields.push(NEW_TOPIC_TYPE, kind.as_str_name());
        }
        // The body is a part of the connection's buffer, which a call that waits must not keep.
        Ok((to, request.with_body(std::mem::take(&mut message.body))))
    }

    /// The result of a message, without its id.
    fn sent(
        &self,
        message: &Message,
        answer: &Command,
        topic: &str,
    ) -> Result<SendResultEntry, GrpcError> {
        let system = system(message);
        if answer.code == ResponseCode::TopicNotExist as i32 {
            return Err(self.no_topic(topic));
        }
        if let Err(mut refusal) = GrpcError::check(answer) {
            if refusal.code == Code::BadRequest && system.delivery_timestamp.is_some() {
                refusal.code = Code::IllegalDeliveryTime;
            }
            return Err(refusal);
        }
        let header: SendMessageResponse<&str> =
            answer.header_in_place().map_err(GrpcError::internal)?;
        let is_half = kind_of(system) == MessageType::Transaction;
        let transaction_id = match is_half.then(|| parse_offset_id(header.msg_id)) {
            Some(Ok((_, at))) => TransactionId {
                message_id: system.message_id.clone(),
                broker: self.stored_by(answer),
                queue_offset: header.queue_offset,
                physical_offset: at.0 as i64,
            }
            .to_string(),
            _ => system.message_id.clone(),
        };
        Ok(SendResultEntry {
            status: Some(ok()),
            transaction_id,
            offset: header.queue_offset,
            recall_handle: header.recall_handle.map(Into::into).unwrap_or_default(),
            ..SendResultEntry::default()
        })
    }

    /// The name of the broker that has stored a message.
    fn stored_by(&self, answer: &Command) -> String {
        let told = answer.fields.get(BROKER_NAME_FIELD);
        told.or(self.brokers.only().map(|name| &**name)).unwrap_or_default().to_owned()
    }

    pub(crate) async fn recall(
        &self,
        caller: &Caller,
        request: RecallMessageRequest,
    ) -> Result<Recalled, GrpcError> {
        let client: Arc<Client> = self.client(caller)?;
        let topic = self.topic_name(request.topic.as_ref())?;
        let broker = broker_of_recall(&request.recall_handle);
        let to = broker.as_deref().map_or(Destination::Any, Destination::Named);
        let recall = RecallMessage {
            producer_group: Some(topic.as_str().into()),
            topic: topic.into(),
            recall_handle: request.recall_handle.into(),
        };
        let header = self.answer_to(caller, &client, to, &recall).await?;
        Ok(Recalled { status: Some(ok()), message_id: header.msg_id.into() })
    }
}

/// The broker and the queue id of a message group in the topic `name`.
///
/// A message creates its topic only on its own broker, and more brokers would move the groups. So all
/// groups of a new topic go to one broker, which every proxy chooses by the topic's name.
fn queue_in_topic<'a>(group: &str, name: &str, topic: &'a TopicMetadata) -> Option<(&'a str, i32)> {
    if !topic.is_to_come {
        let queues = topic.group_queues.iter().map(|(broker, count)| (&**broker, *count));
        return place_of_group(group, queues);
    }
    let brokers = i32::try_from(topic.queues.len()).ok()?;
    let queues = topic.queues.get(queue_of_group(name, brokers) as usize)?;
    Some((&queues.broker, queue_of_group(group, queues.writable())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_group_keeps_the_queue_of_the_message_that_creates_its_topic() {
        let topic = |brokers: &[&str], attributes| {
            let queues =
                brokers.iter().map(|name| BrokerQueues::new((*name).into(), (4, 4), 6)).collect();
            TopicMetadata::of(crate::TopicRoute::new(queues, attributes))
        };
        let new = topic(&["a", "b", "c"], None);
        for name in ["T", "Orders", "Payments", "Stock"] {
            let (broker, _) = queue_in_topic("first", name, &new).expect("there are queues");
            let created = topic(&[broker], Some(<_>::default()));
            for group in (0..50).map(|number| format!("order-{number}")) {
                let [before, after] = [&new, &created].map(|it| queue_in_topic(&group, name, it));
                assert_eq!(before, after, "{group} of {name}");
            }
        }
    }
}
