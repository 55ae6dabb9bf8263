//! Batches (request 320). Each message becomes a record. A topic with batch queues stores the whole
//! batch as one record.

use skua_config::Settings;
use skua_protocol::Command;
use skua_protocol::body::TopicFilterType;
use skua_protocol::message_id::offset_id;
use skua_protocol::names::RETRY_PREFIX;
use skua_protocol::properties::{self, Properties, PropertiesEditor};
use skua_protocol::record::{
    BatchItem, BatchItems, FLAG_INNER_BATCH, FLAG_MULTI_TAGS, FLAG_NEED_UNWRAP, NewRecord,
};
use skua_protocol::request::{SendHeader, SendResponseHeader};
use skua_protocol::service::ServiceOutcome;

use super::{SendAbort, SendRequest, trace_text, waits};
use crate::error::RequestError;
use crate::stats::Traffic;
use crate::topic_table::Topic;

/// A queue entry counts its messages in 16 bits.
const INNER_MESSAGES_MAX: usize = i16::MAX as usize;

/// A message of an official client has more bytes in a batch, because it has an id.
const ITEM_LEN_MIN: usize = 64;

impl SendRequest<'_> {
    /// Stores the messages of one body as records that follow each other in the log.
    pub(super) fn send_batch(
        &self,
        settings: &Settings,
        header: &SendHeader<'_>,
        topic: &Topic,
        queue: i32,
    ) -> Result<ServiceOutcome, SendAbort> {
        if header.topic.len() > i8::MAX as usize {
            return Err(RequestError::BatchTopicLength(header.topic.len()).into());
        }
        if header.topic.starts_with(RETRY_PREFIX) {
            return Err(RequestError::BatchToRetry(header.topic.to_string()).into());
        }
        self.check_size(settings, self.request.body.len(), 0)?;
        let given = Properties::new(header.properties.unwrap_or_default());
        let [level, half, wait, unique_id, timed @ ..] = given.get_each([
            properties::DELAY,
            properties::TRAN_MSG,
            properties::WAIT,
            properties::UNIQ_KEY,
            properties::TIMER_DELAY_SEC,
            properties::TIMER_DELAY_MS,
            properties::TIMER_DELIVER_MS,
        ]);
        let level: i32 = level.and_then(|level| level.parse().ok()).unwrap_or(0);
        if level > 0 || timed.iter().any(Option::is_some) {
            return Err(RequestError::DelayedBatch.into());
        }
        if half.is_some_and(|half| half.eq_ignore_ascii_case("true")) {
            return Err(RequestError::HalfBatch.into());
        }
        let mut sys_flag = header.sys_flag & !FLAG_INNER_BATCH;
        if topic.config.topic_filter_type == TopicFilterType::MultiTag {
            sys_flag |= FLAG_MULTI_TAGS;
        }
        if topic.config.has_batch_queues()
            && let Some(unique_id) = unique_id
        {
            let sys_flag = sys_flag | FLAG_INNER_BATCH | FLAG_NEED_UNWRAP;
            return self.send_inner_batch(settings, header, topic, (queue, sys_flag), unique_id);
        }
        // The record of an empty message needs twenty times its bytes in the batch.
        let count_max = (self.request.body.len() / ITEM_LEN_MIN).max(INNER_MESSAGES_MAX);
        let mut records = Vec::new();
        for item in BatchItems::new(&self.request.body) {
            if records.len() == count_max {
                return Err(RequestError::BatchLength(count_max).into());
            }
            let BatchItem { flag, body, properties } = item.map_err(RequestError::Batch)?;
            self.check_further_queues(settings, properties)?;
            self.admit_light_queues(settings, topic, properties)?;
            records.push(NewRecord {
                flag,
                sys_flag,
                body,
                properties: properties.encoded(),
                ..self.record(header, queue)
            });
        }
        self.limit(settings, topic, records.len())?;
        let store = &self.broker.store;
        let append = || {
            if self.on_connection {
                store.append_batch_only(&records, self.now)
            } else {
                store.append_batch(&records, self.now)
            }
        };
        let receipts = if waits(wait) { append()? } else { store.unawaited(append)? };
        let Some(first) = receipts.first() else {
            return Err(RequestError::EmptyBody.into());
        };
        let bytes = receipts.iter().map(|receipt| u64::from(receipt.size)).sum();
        let put = Traffic { queue, messages: receipts.len() as u64, bytes };
        self.count(topic, &topic.config.topic_name, put);

        let host = self.broker.identity.store_host;
        let mut ids =
            String::with_capacity(receipts.len() * (offset_id(host, first.end).len() + 1));
        for receipt in &receipts {
            if !ids.is_empty() {
                ids.push(',');
            }
            ids.push_str(&offset_id(host, receipt.physical_offset));
        }
        let answer = SendResponseHeader {
            msg_id: &ids,
            queue_id: queue,
            queue_offset: first.queue_offset.0 as i64,
            transaction_id: unique_id,
            ..self.answer(settings)
        };
        Ok(ServiceOutcome::Reply(Command::success().with_header(&answer)))
    }

    /// Stores the messages as one record. The consumer's client splits the record.
    fn send_inner_batch(
        &self,
        settings: &Settings,
        header: &SendHeader<'_>,
        topic: &Topic,
        (queue, sys_flag): (i32, i32),
        unique_id: &str,
    ) -> Result<ServiceOutcome, SendAbort> {
        let mut messages = 0;
        for item in BatchItems::new(&self.request.body) {
            item.map_err(RequestError::Batch)?;
            messages += 1;
        }
        if messages > INNER_MESSAGES_MAX {
            return Err(RequestError::InnerBatchLength(messages).into());
        }
        let given = header.properties.unwrap_or_default();
        let mut editor = PropertiesEditor::from(Properties::new(given));
        editor.set(properties::MSG_REGION, self.broker.identity.region.as_str());
        editor.set(properties::TRACE_ON, trace_text(settings));
        editor.set(properties::CLUSTER, &settings.broker.broker_cluster_name);
        editor.set(properties::INNER_NUM, messages.to_string());
        let properties = editor.encode();
        self.check_size(settings, self.request.body.len(), properties.len())?;
        let record =
            NewRecord { sys_flag, properties: properties.as_bytes(), ..self.record(header, queue) };
        let wait = Properties::new(given).get(properties::WAIT);
        let receipt = self.append(settings, topic, (&record, messages), waits(wait))?;
        let bytes = u64::from(receipt.size);
        let put = Traffic { queue, messages: messages as u64, bytes };
        self.count(topic, &topic.config.topic_name, put);
        let answer = SendResponseHeader {
            msg_id: &offset_id(self.broker.identity.store_host, receipt.physical_offset),
            queue_id: queue,
            queue_offset: receipt.queue_offset.0 as i64,
            transaction_id: Some(unique_id),
            batch_uniq_id: Some(unique_id),
            ..self.answer(settings)
        };
        Ok(ServiceOutcome::Reply(Command::success().with_header(&answer)))
    }
}
