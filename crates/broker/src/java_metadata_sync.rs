//! Copies the tables of a master that runs RocketMQ, because its log does not have them.
//!
//! Offsets, delay levels and timers depend on messages. If this slave became master with such a table
//! but without the messages, groups would skip new messages, and delayed messages would be lost. So
//! these tables wait as [`SyncedOffsets`] until the slave's log has everything that the master's log
//! had when it wrote them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use bytestring::ByteString;
use skua_protocol::body::{
    ConsumerOffsets, DataVersion, EpochCache, HaRuntimeInfo, KvTable, MessageRequestModes,
    SubscriptionGroupTable, TimerMetrics, TopicConfigSerializeWrapper,
};
use skua_protocol::header::ExtFields;
use skua_protocol::request::{GetAllSubscriptionGroupConfig, GetAllTopicConfig};
use skua_protocol::{Command, Millis, PhysicalOffset, RequestCode, ResponseCode, json};
use skua_store::TimerCheckpoint;

use crate::broker::Broker;
use crate::master_client::{MasterClient, MasterSyncError, with};

/// Topics or groups in one answer, like Java's slave.
const PAGE_SIZE: i32 = 2000;
const TOTAL_GROUPS_FIELD: &str = "totalGroupNum";

/// Copied tables that depend on messages.
pub struct SyncedOffsets {
    broker: Arc<Broker>,
    /// The end of the master's log after it had written the tables.
    pub log_end: PhysicalOffset,
    offsets: ConsumerOffsets,
    delays: Bytes,
    /// The timer's checkpoint and its counters. Masters of RocketMQ 4 have no timer.
    timer: Option<(Bytes, Bytes)>,
}

/// Asks a master for its tables, as a slave of RocketMQ does (Java: `SlaveSynchronize`).
impl MasterClient {
    /// Returns the end of the master's log. Fails if the log here is longer, because a Java master does
    /// not compare the logs.
    pub async fn check_log(&self) -> Result<PhysicalOffset, MasterSyncError> {
        let own = self.broker.store.dispatched().0;
        let end = self.end_of_log().await?;
        if own > end {
            Err(MasterSyncError::LogIsShorter { end, own })
        } else {
            Ok(PhysicalOffset(end))
        }
    }

    /// From now on the copied tables count, and not the records of earlier Skua masters before
    /// `log_end`. Writes to the disk.
    pub fn overrule_log(broker: &Broker, log_end: PhysicalOffset) -> Result<(), MasterSyncError> {
        broker.tables.follows_java.store(true, Ordering::SeqCst);
        let saved = broker.tables.overrule_log(&broker.store, log_end);
        broker.metadata_log().keep_snapshot(&broker.tables.log.lock());
        saved.map_err(with("the position of the tables"))
    }

    /// Copies the tables that do not depend on messages, and returns the others.
    pub async fn copy_tables(&self) -> Result<SyncedOffsets, MasterSyncError> {
        let broker = &self.broker;
        let known_until = broker.store.dispatched().0;
        if broker.tables.topics.copy_from_master(self.topics().await?).map_err(with("topics"))? {
            broker.queues().tell_store_topic_kinds();
            drop(broker.scheduler().register_topics());
        }
        broker.slave_state.topics_known_until.store(known_until, Ordering::SeqCst);
        let groups = self.groups().await?;
        broker.tables.groups.copy_from_master(groups);
        if let Some(body) = self.body_since_5(RequestCode::GetAllMessageRequestMode).await? {
            let modes = json::from_trusted::<MessageRequestModes>(&body);
            broker.tables.modes.copy_from_master(modes.map_err(with("request modes"))?);
        }
        broker.scheduler().wake_to_export(broker.clock.now());

        let offsets = json::from_trusted(&self.body(RequestCode::GetAllConsumerOffset).await?);
        let offsets = offsets.map_err(with("consumer offsets"))?;
        let delays = self.body(RequestCode::GetAllDelayOffset).await?;
        let timer = self.timer().await.ok();
        let log_end = PhysicalOffset(self.end_of_log().await?);
        Ok(SyncedOffsets { broker: broker.clone(), log_end, offsets, delays, timer })
    }

    async fn timer(&self) -> Result<(Bytes, Bytes), MasterSyncError> {
        let checkpoint = self.body(RequestCode::GetTimerCheckPoint).await?;
        Ok((checkpoint, self.body(RequestCode::GetTimerMetrics).await?))
    }

    async fn end_of_log(&self) -> Result<u64, MasterSyncError> {
        let of_log = "the end of the master's log";
        if self.broker.runtime.epochs().is_some() {
            // The master has epochs, too. They cost Java much less than its runtime information.
            let body = self.body(RequestCode::GetBrokerEpochCache).await?;
            let epochs: EpochCache = json::from_trusted(&body).map_err(with(of_log))?;
            return Ok(epochs.max_offset.max(0) as u64);
        }
        // For its runtime information, RocketMQ 5 reads its whole timer wheel.
        let status = self.body_since_5(RequestCode::GetBrokerHaStatus).await?;
        let status = status.and_then(|status| json::from_trusted(&status).ok());
        if let Some(HaRuntimeInfo { master: true, master_commit_log_max_offset: end, .. }) = status
        {
            return Ok(end.max(0) as u64);
        }
        let body = self.body(RequestCode::GetBrokerRuntimeInfo).await?;
        let KvTable { table } = json::from_trusted(&body).map_err(with(of_log))?;
        let end = table.get("commitLogMaxOffset").ok_or("it is missing").map_err(with(of_log))?;
        Ok(end.parse::<i64>().map_err(with(of_log))?.max(0) as u64)
    }

    /// Like [`body`](Self::body), for a request that RocketMQ 4 does not know.
    async fn body_since_5(&self, code: RequestCode) -> Result<Option<Bytes>, MasterSyncError> {
        const NOT_SUPPORTED_CODE: i32 = ResponseCode::RequestCodeNotSupported as i32;
        match self.body(code).await {
            Err(MasterSyncError::Refused { answer: NOT_SUPPORTED_CODE, .. }) => Ok(None),
            body => body.map(Some),
        }
    }

    /// The body of an answer to a request without fields.
    async fn body(&self, code: RequestCode) -> Result<Bytes, MasterSyncError> {
        self.call(Command::raw_request(code, ExtFields::new())).await.map(|answer| answer.body)
    }

    async fn topics(&self) -> Result<TopicConfigSerializeWrapper, MasterSyncError> {
        let (mut table, mut version) = (TopicConfigSerializeWrapper::default(), ByteString::new());
        loop {
            let header = GetAllTopicConfig {
                topic_seq: i32::try_from(table.topic_config_table.len()).ok(),
                max_topic_num: Some(PAGE_SIZE),
                data_version: Some(version),
            };
            let answer = self.call(Command::request(&header)).await?;
            let page = json::from_trusted::<TopicConfigSerializeWrapper>(&answer.body);
            let page = page.map_err(with("topics"))?;
            let given = page.topic_config_table.len();
            if table.data_version == page.data_version {
                table.topic_config_table.extend(page.topic_config_table);
            } else {
                // This is the first page, or the table has changed since the last page.
                table = page;
            }
            let total = total(&answer, "totalTopicNum");
            if given == 0 || total.is_none_or(|total| table.topic_config_table.len() >= total) {
                return Ok(table);
            }
            version = version_text(&table.data_version);
        }
    }

    async fn groups(&self) -> Result<SubscriptionGroupTable, MasterSyncError> {
        let (mut table, mut version) = (SubscriptionGroupTable::default(), ByteString::new());
        loop {
            let header = GetAllSubscriptionGroupConfig {
                group_seq: i32::try_from(table.subscription_group_table.len()).ok(),
                max_group_num: Some(PAGE_SIZE),
                data_version: Some(version),
            };
            let mut request = Command::request(&header);
            // Java: with access control, a master looks for this field of the answer in the request. It
            // logs an error each time if the field is missing.
            request.fields.push(TOTAL_GROUPS_FIELD, "0");
            let answer = self.call(request).await?;
            let page = json::from_trusted::<SubscriptionGroupTable>(&answer.body);
            let page = page.map_err(with("subscription groups"))?;
            let given = page.subscription_group_table.len();
            if table.data_version == page.data_version {
                table.subscription_group_table.extend(page.subscription_group_table);
                table.forbidden_table.extend(page.forbidden_table);
            } else {
                table = page;
            }
            let total = total(&answer, TOTAL_GROUPS_FIELD);
            if given == 0 || total.is_none_or(|total| table.subscription_group_table.len() >= total)
            {
                return Ok(table);
            }
            version = version_text(&table.data_version);
        }
    }
}

impl SyncedOffsets {
    /// Applies the master's progress to this broker. May write to the disk.
    pub fn apply(self, now: Millis) -> Result<(), MasterSyncError> {
        let broker = &self.broker;
        broker.tables.offsets.copy_from_master(self.offsets);
        broker.scheduler().wake_to_save_offsets(now);
        if !self.delays.is_empty() {
            let table = "progress of delayed messages";
            let delays = json::from_trusted(&self.delays).map_err(with(table))?;
            broker.delay.copy_from_master(delays).map_err(with(table))?;
        }
        if let Some((checkpoint, metrics)) = self.timer
            && let Ok(metrics) = json::from_slice::<TimerMetrics>(&metrics)
        {
            let followed = broker.store.follow_timer(TimerCheckpoint::decode(&checkpoint), now);
            followed.map_err(with("the timer's state"))?;
            broker.store.follow_timer_metrics(metrics);
        }
        Ok(())
    }
}

fn version_text(version: &DataVersion) -> ByteString {
    String::from_utf8(json::to_vec(version)).unwrap_or_default().into()
}

fn total(answer: &Command, field: &str) -> Option<usize> {
    answer.fields.get(field)?.parse().ok()
}
