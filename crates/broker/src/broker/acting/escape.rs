//! Sends due messages to masters of other broker names (`enableRemoteEscape`). These are ordinary
//! sends, so masters of RocketMQ take them too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::join_all;
use skua_protocol::body::{PERM_READ, PERM_WRITE, RouteData};
use skua_protocol::names::{MASTER_ID, RETRY_PREFIX};
use skua_protocol::properties::{self, Properties, PropertiesEditor};
use skua_protocol::record::{FLAG_TRANSACTION_MASK, Record};
use skua_protocol::request::{SendMessage, SendMessageV2};
use skua_protocol::{Command, PhysicalOffset, ResponseCode};

use super::ActingMaster;
use crate::escaped::EscapeKey;
use crate::pop::receipt::retry_topic_v1;
use crate::pop::record::revived_properties;
use crate::pop::revive::DueMessages;

/// A field of a send: the first broker has already decided that this retry is no dead letter. Java
/// ignores the field.
pub(crate) const ESCAPED_FIELD: &str = "escaped";
/// Longest wait for an answer. A master may wait 5 s for its disk.
const SEND_TIMEOUT_MS: u64 = 6_000;

pub(super) enum EscapeKind {
    /// A delayed or timer message.
    Due,
    Committed,
    Popped(Arc<DueMessages>),
}

/// A message that is due.
pub(super) struct DueMessage {
    pub key: EscapeKey,
    pub at: PhysicalOffset,
    pub kind: EscapeKind,
    pub failures: usize,
}

/// A message on its way to another master.
pub struct EscapingMessage {
    /// The topic that the other master must have.
    pub(super) topic: String,
    pub(super) item: DueMessage,
    /// Why the message must be sent again.
    pub(super) failure: Option<String>,
    header: SendMessage,
    body: Bytes,
}

impl EscapingMessage {
    /// Returns `None` if the message must wait for its own master, because its consumers would not
    /// look for it on another broker.
    pub(super) fn new(
        acting: &ActingMaster<'_>,
        topic: &str,
        item: DueMessage,
        bytes: &Bytes,
    ) -> Option<Self> {
        let record = Record::parse(bytes).ok()?;
        let mut message = PropertiesEditor::from(record.properties());
        if !acting.tables.topics.contains(topic)
            || acting.slave.has_old_queues()
            || topic == acting.pop.revive_topic
            || acting.static_topics.get(topic).is_some()
            || message.get(properties::INNER_MULTI_DISPATCH).is_some()
        {
            return None;
        }
        let (mut stored_topic, mut reconsume_times) = (topic.to_owned(), record.reconsume_times());
        let mut queue_id = message.get(properties::REAL_QID).and_then(|queue| queue.parse().ok());
        if let EscapeKind::Popped(due) = &item.kind {
            // No broker takes a send to a retry topic of the second form.
            let keys = &acting.settings.load().broker;
            if keys.enable_retry_topic_v2 && !keys.retrieve_message_from_pop_retry_topic_v1 {
                return None;
            }
            if !topic.starts_with(RETRY_PREFIX) {
                stored_topic = retry_topic_v1(topic, &due.name.group);
            }
            let revived = revived_properties(&record, due.name.pop_time, &due.name.group);
            (message, queue_id) = (PropertiesEditor::from(Properties::new(&revived)), None);
            reconsume_times = reconsume_times.saturating_add(i32::from(!due.suspend));
        }
        // The delay of a transaction's message starts at the commit. All other delays are over.
        if !matches!(item.kind, EscapeKind::Committed) {
            message.remove(properties::DELAY);
        }
        use properties::{CRC32, REAL_QID, REAL_TOPIC, TRAN_MSG, WAIT};
        for name in [CRC32, REAL_QID, REAL_TOPIC, TRAN_MSG, WAIT] {
            message.remove(name);
        }
        let header = SendMessage {
            producer_group: "CLIENT_INNER_PRODUCER".into(),
            topic: stored_topic.as_str().into(),
            // A missing topic is not created from itself, except a retry topic.
            default_topic: stored_topic.into(),
            default_topic_queue_nums: 1,
            queue_id: queue_id.unwrap_or(0),
            sys_flag: record.sys_flag() & !FLAG_TRANSACTION_MASK,
            born_timestamp: record.born_timestamp().0,
            flag: record.flag(),
            properties: Some(message.encode().into()),
            reconsume_times: Some(reconsume_times),
            max_reconsume_times: Some(i32::MAX),
            ..SendMessage::default()
        };
        let body = bytes.slice_ref(record.body());
        Some(Self { topic: topic.to_owned(), item, failure: None, header, body })
    }
}

impl ActingMaster<'_> {
    /// Sends the result of [`act`](Self::act), and returns it for the next call.
    pub async fn escape(&self, mut due: Vec<EscapingMessage>) -> Vec<EscapingMessage> {
        let mut masters = BTreeMap::new();
        for escape in &due {
            if !masters.contains_key(&escape.topic) {
                let route = self.runtime.route(&escape.topic).await.unwrap_or_default();
                masters.insert(escape.topic.clone(), self.other_masters(&route));
            }
        }
        join_all(due.iter_mut().map(|escape| async {
            escape.failure = self.escape_to(&masters[&escape.topic], escape).await.err();
        }))
        .await;
        self.acting.is_sending.store(false, Ordering::SeqCst);
        due
    }

    /// The other masters of this cluster in a route, each with the number of its queues that are
    /// both written and read.
    fn other_masters(&self, route: &RouteData) -> Vec<(String, i32)> {
        let (own, both) = (self.identity, PERM_READ | PERM_WRITE);
        let brokers = route.broker_datas.iter();
        brokers
            .filter(|other| other.cluster == own.cluster_name && other.broker_name != own.name)
            .filter_map(|other| {
                let data =
                    route.queue_datas.iter().find(|of| of.broker_name == other.broker_name)?;
                let queues = data.write_queue_nums.get().min(data.read_queue_nums.get());
                let addr = other.broker_addrs.get(&MASTER_ID)?;
                (data.perm & both == both && queues > 0).then(|| (addr.clone(), queues))
            })
            .collect()
    }

    async fn escape_to(
        &self,
        masters: &[(String, i32)],
        escape: &EscapingMessage,
    ) -> Result<(), String> {
        // The messages of one queue go to one queue, until a send fails.
        let queue = escape.header.queue_id.max(0);
        let nth = (queue as usize + escape.item.failures).checked_rem(masters.len());
        let (addr, queues) = &masters[nth.ok_or("no other master of the cluster has the topic")?];
        let header = SendMessage { queue_id: queue % queues, ..escape.header.clone() };
        let mut send =
            Command::request(&SendMessageV2::from(header)).with_body(escape.body.clone());
        send.fields.push(ESCAPED_FIELD, "true");
        let answer = self.runtime.call_other(addr, send, SEND_TIMEOUT_MS).await;
        let answer = answer.map_err(|cause| cause.to_string())?;
        use ResponseCode as C;
        match C::from_i32(answer.code) {
            Some(C::Success) => self.escaped.add(escape.item.key, self.store.appended()),
            // The message is stored, but not safe. Each retry would store one more copy, so only
            // the own master delivers it again.
            Some(C::FlushDiskTimeout | C::FlushSlaveTimeout | C::SlaveNotAvailable) => {}
            _ => {
                let remark = answer.remark.as_deref().unwrap_or_default();
                return Err(format!("{addr} answered {}: {remark}", answer.code));
            }
        }
        Ok(())
    }
}
