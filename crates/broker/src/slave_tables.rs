//! Copies the master's tables to this slave, and sends back offsets that were committed here while
//! the master was away.
//!
//! Offsets, delay levels, timers and ordered pops depend on messages. If this slave became master
//! with such a table but without the messages, groups would skip new messages, and delayed messages
//! would be lost. So these tables wait as [`CopiedProgress`] until the slave's log has everything that
//! the master's log had when it wrote them.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use skua_ha::Versions;
use skua_protocol::body::{
    ConsumerOffsets, DataVersion, EpochCache, KvTable, MessageRequestModes, SubscriptionGroupTable,
    TopicConfigSerializeWrapper, TopicStats,
};
use skua_protocol::header::Fields;
use skua_protocol::request::{
    GetAllSubscriptionGroupConfig, GetAllTopicConfig, GetSealedUsers, GetTopicStatsInfo,
};
use skua_protocol::{Command, Millis, QueueId, QueueOffset, RequestCode, ResponseCode, json};
use skua_store::EndedQueue;

use crate::broker::Broker;
use crate::broker::queue_state::{ONLY_DELETIONS, deletions, ended_queues, loss};
use crate::broker::replication::{ENDED_QUEUES, LOG_END, log_end};
use crate::deleted_topics::Deletions;

/// Longest wait for one answer.
const CALL_MS: u64 = 3_000;
/// Topics or groups in one answer, like Java's slave.
const PAGE: i32 = 2000;
const TOTAL_GROUPS: &str = "totalGroupNum";
/// Most offsets that are sent back at once.
const COMMITS_MAX: usize = 1000;

/// Why the master's tables were not copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("no answer to request {code}: {cause}")]
    NoAnswer { code: i32, cause: String },
    #[error(
        "the master refused request {code}: {remark}; this broker needs the master's \
         innerClientAuthenticationCredentials"
    )]
    NoPermission { code: i32, remark: String },
    #[error("request {code} was answered {answer}: {remark}")]
    Refused { code: i32, answer: i32, remark: String },
    #[error("the master's log ends at {end}, before the end of the log here, {own}")]
    LogIsShorter { end: u64, own: u64 },
    #[error("{table}: {cause}")]
    Table { table: &'static str, cause: String },
}

/// Adds the name of the table to an error.
fn with<E: Display>(table: &'static str) -> impl Fn(E) -> CopyError {
    move |cause| CopyError::Table { table, cause: cause.to_string() }
}

/// Copies the tables of a master to this broker.
pub struct SlaveTables {
    broker: Arc<Broker>,
    /// The master's table versions at the last copy: for the tables that do not depend on messages,
    /// and for those that do. `None`: copy everything.
    configs: Option<Versions>,
    progress: Option<Versions>,
    /// Copied tables that wait for their messages.
    waiting: Option<CopiedProgress>,
    /// The master may have queues whose messages were all before the first message of this log.
    wants_ended: bool,
    /// The master has not said on this connection whether it has lost messages.
    wants_loss: bool,
    /// This broker is about to become master.
    is_for_takeover: bool,
    /// The last copy has no ordered pops and queue locks, because the master did not send them.
    lacks_queue_state: bool,
    /// Messages before this offset belong to known topics.
    topics_at: u64,
}

/// Copied tables that depend on messages.
pub struct CopiedProgress {
    broker: Arc<Broker>,
    /// The end of the master's log when it wrote the tables, or a later end.
    log_end: u64,
    tables: Vec<Table>,
    /// The tables include the queues whose messages have all expired.
    has_ended: bool,
}

/// An answer of the master.
enum Table {
    Offsets(ConsumerOffsets),
    Delays(Bytes),
    QueueState(Bytes),
    Timer {
        checkpoint: Bytes,
        metrics: Bytes,
    },
    /// Queues whose messages have all expired.
    Ended(Vec<EndedQueue>),
    Deleted(Deletions),
    Users(Bytes),
}

impl SlaveTables {
    pub fn new(broker: Arc<Broker>) -> Self {
        let topics_at = broker.store.dispatched().0;
        Self {
            broker,
            configs: None,
            progress: None,
            waiting: None,
            wants_ended: true,
            wants_loss: true,
            is_for_takeover: false,
            lacks_queue_state: false,
            topics_at,
        }
    }

    /// For a broker that is about to become master. It copies everything once more.
    pub fn for_takeover(broker: Arc<Broker>) -> Self {
        Self { is_for_takeover: true, ..Self::new(broker) }
    }

    /// Handles a new connection, perhaps to another master.
    pub fn connected(&mut self) {
        self.waiting = None;
        (self.wants_ended, self.wants_loss) = (true, true);
        self.forget();
        self.note_old_queues(true);
    }

    /// Notes whether the master may have deleted topics that it has not named. Java names none.
    fn note_old_queues(&self, are_old: bool) {
        self.broker.slave_state.set_old_queues(are_old);
    }

    /// Makes the next copy a copy of all tables.
    pub fn forget(&mut self) {
        (self.configs, self.progress) = (None, None);
    }

    /// Copies the changed tables from the master at `addr`. A Skua master has sent the `versions`
    /// of its tables. Tables that depend on messages wait until they are [`ready`](Self::ready).
    pub async fn copy(&mut self, addr: &str, versions: Option<Versions>) -> Result<(), CopyError> {
        let copied = self.copy_changed(addr, versions).await;
        if copied.is_err() {
            self.failed();
        }
        copied
    }

    async fn copy_changed(
        &mut self,
        addr: &str,
        versions: Option<Versions>,
    ) -> Result<(), CopyError> {
        let compares = versions.is_some() || self.is_for_takeover;
        if !compares {
            let own = self.broker.store.dispatched().0;
            // A Java master does not compare the logs.
            let end = self.end_of_log(addr).await?;
            if own > end {
                return Err(CopyError::LogIsShorter { end, own });
            }
        }
        let end = self.broker.store.dispatched().0;
        self.copy_configs(addr, versions).await?;
        (self.configs, self.topics_at) = (versions, end);
        // Newer tables would have to wait even longer.
        if self.waiting.is_none() {
            let (progress, missing) = self.ask_progress(addr, versions).await?;
            self.waiting = Some(progress);
            self.progress = versions.filter(|_| missing.is_none());
            if let Some(error) = missing.as_ref().filter(|_| !self.lacks_queue_state) {
                tracing::warn!(master = addr, %error, "ordered pops and queue locks are not copied");
            }
            self.lacks_queue_state = missing.is_some();
        }
        Ok(())
    }

    /// For a slave without a master: where to begin to look for messages of unknown topics
    /// ([`Broker::adopt_topics`]).
    pub fn adopt_from(&self) -> Option<u64> {
        let broker = &self.broker;
        let empties = !broker.deleted_topics.reached(broker.store.dispatched()).is_empty();
        (empties || broker.store.dispatched().0 > self.topics_at).then_some(self.topics_at)
    }

    /// The log was searched for unknown topics up to `end`.
    pub fn adopted(&mut self, end: u64) {
        self.topics_at = end;
    }

    /// The end that the log must reach for the waiting tables; `None` if no table waits.
    pub fn wait_for(&self) -> Option<u64> {
        self.waiting.as_ref().map(|waiting| waiting.log_end)
    }

    /// Returns the waiting tables if the log now has their messages. The caller must
    /// [apply](CopiedProgress::apply) them.
    pub fn ready(&mut self) -> Option<CopiedProgress> {
        let broker = &self.broker;
        self.waiting.take_if(|waiting| broker.store.dispatched().0 >= waiting.log_end)
    }

    /// The tables were applied. `has_ended` is the result of [`apply`](CopiedProgress::apply).
    pub fn applied(&mut self, has_ended: bool) {
        self.wants_ended &= !has_ended;
        self.note_old_queues(false);
    }

    /// An error occurred, so everything is copied again.
    pub fn failed(&mut self) {
        self.waiting = None;
        self.forget();
    }

    /// Copies the tables that do not depend on messages.
    async fn copy_configs(
        &mut self,
        addr: &str,
        versions: Option<Versions>,
    ) -> Result<(), CopyError> {
        let broker = &self.broker;
        let has_changed = |part| has_changed(self.configs, versions, part);
        if has_changed(|versions| versions.topics) {
            let end = broker.store.dispatched().0;
            let table = self.topics(addr).await?;
            // A topic in this table may be a new one with an old name. So its old messages are hidden
            // before consumers can find the topic here.
            if versions.is_some() {
                let mut request = Command::raw_request(RequestCode::GetAllHeld, Fields::new());
                request.fields.push(ONLY_DELETIONS, "true");
                let body = self.call(addr, request).await?.body;
                if std::mem::take(&mut self.wants_loss)
                    && let Some(loss) = loss(&body)
                {
                    broker.tables.old_offsets.follow_loss(loss, broker.clock.now());
                }
                let deleted = deletions(&body);
                broker.deleted_topics.announce(deleted.map_err(with("deleted topics"))?);
                self.note_old_queues(false);
            }
            broker.table_copier().take_topics(table).map_err(with("topics"))?;
            broker.controlled.note_topics_known(end);
        }
        if has_changed(|versions| versions.groups) {
            let table = self.groups(addr).await?;
            broker.tables.groups.copy_from_master(table).map_err(with("subscription groups"))?;
        }
        if has_changed(|versions| versions.others) {
            let body = self.body(addr, RequestCode::GetAllMessageRequestMode).await?;
            let modes = json::from_trusted::<MessageRequestModes>(&body);
            let modes = modes.map_err(with("request modes"))?;
            broker.tables.modes.copy_from_master(modes).map_err(with("request modes"))?;
        }
        Ok(())
    }

    /// Asks for the tables that depend on messages. Also returns why one is missing.
    async fn ask_progress(
        &self,
        addr: &str,
        versions: Option<Versions>,
    ) -> Result<(CopiedProgress, Option<CopyError>), CopyError> {
        let broker = &self.broker;
        let has_changed = |part| has_changed(self.progress, versions, part);
        let mut wants_ended = self.wants_ended && broker.store.min_physical_offset().0 > 0;
        let mut missing = None;
        let mut tables = Vec::new();
        // `None` if an answer does not have the end of the log.
        let mut end = Some(0);
        let mut told = |answer: &Command| {
            end = end.zip(log_end(answer)).map(|(one, other)| one.max(other));
        };
        // First, because a deletion removes the offsets of the topic's groups here. No master but
        // Skua's knows the request.
        let is_skua = versions.is_some() || self.is_for_takeover;
        if wants_ended || (is_skua && has_changed(|versions| versions.others)) {
            match self.queue_state(addr, wants_ended).await {
                // Clients can make this table long. The others must not wait for it.
                Err(error) if !self.is_for_takeover => {
                    (missing, wants_ended) = (Some(error), false);
                }
                Err(error) => return Err(error),
                Ok(Some(answer)) => {
                    told(&answer);
                    let deleted = deletions(&answer.body).map_err(with("deleted topics"))?;
                    tables.push(Table::Deleted(deleted));
                    let ended = ended_queues(&answer.body).map_err(with("ended queues"))?;
                    tables.push(Table::Ended(ended));
                    tables.push(Table::QueueState(answer.body));
                }
                Ok(None) if wants_ended => tables.push(Table::Ended(self.ended(addr).await?)),
                Ok(None) => {}
            }
        }
        if has_changed(|versions| versions.offsets)
            || !broker.tables.offsets.local_commits().is_empty()
        {
            let answer = self.table(addr, RequestCode::GetAllConsumerOffset).await?;
            let table = json::from_trusted::<ConsumerOffsets>(&answer.body);
            told(&answer);
            let table = table.map_err(with("consumer offsets"))?;
            tables.push(Table::Offsets(table));
        }
        if has_changed(|versions| versions.delays) {
            let answer = self.table(addr, RequestCode::GetAllDelayOffset).await?;
            told(&answer);
            tables.push(Table::Delays(answer.body));
        }
        if is_skua
            && has_changed(|versions| versions.others)
            && let Some(seal) = broker.tables.users.seal()
        {
            let asked = GetSealedUsers { version: broker.tables.users.version_to_beat(seal) };
            let sealed = self.ask(addr, Command::request(&asked)).await?.body;
            tables.extend((!sealed.is_empty()).then_some(Table::Users(sealed)));
        }
        if broker.store.has_timer() {
            // Masters of RocketMQ 4 have no timer.
            match self.timer(addr).await {
                Ok((checkpoint, metrics)) => {
                    told(&checkpoint);
                    let (checkpoint, metrics) = (checkpoint.body, metrics);
                    tables.push(Table::Timer { checkpoint, metrics });
                }
                Err(error) => {
                    tracing::debug!(master = addr, %error, "the timer's state cannot be copied");
                }
            }
        }
        let log_end = match end {
            Some(end) => end,
            None if tables.is_empty() => 0,
            // A Java master has the end of its log only in its runtime information. Ask for that
            // after the tables.
            None => self.end_of_log(addr).await?,
        };
        let has_ended = wants_ended;
        Ok((CopiedProgress { broker: broker.clone(), log_end, tables, has_ended }, missing))
    }

    async fn timer(&self, addr: &str) -> Result<(Command, Bytes), CopyError> {
        let checkpoint = self.table(addr, RequestCode::GetTimerCheckPoint).await?;
        Ok((checkpoint, self.body(addr, RequestCode::GetTimerMetrics).await?))
    }

    /// Ordered pops and queue locks and, with `with_ended`, the queues whose messages have all
    /// expired. `None` if the master is not Skua.
    async fn queue_state(
        &self,
        addr: &str,
        with_ended: bool,
    ) -> Result<Option<Command>, CopyError> {
        let mut fields = Fields::new();
        fields.push(LOG_END, "");
        if with_ended {
            fields.push(ENDED_QUEUES, "true");
        }
        let request = Command::raw_request(RequestCode::GetAllHeld, fields);
        let answer = self.ask(addr, request).await?;
        if answer.code == ResponseCode::RequestCodeNotSupported as i32 {
            return Ok(None);
        }
        accepted(RequestCode::GetAllHeld as i32, answer).map(Some)
    }

    /// The queues whose messages have all expired, from the statistics of a Java master.
    async fn ended(&self, addr: &str) -> Result<Vec<EndedQueue>, CopyError> {
        let mut ended = Vec::new();
        for topic in self.broker.topic_names() {
            let asked = GetTopicStatsInfo { topic: topic.as_str().into() };
            let answer = self.ask(addr, Command::request(&asked)).await?;
            if answer.code != ResponseCode::Success as i32 {
                continue;
            }
            let stats = json::from_trusted::<TopicStats>(&answer.body).map_err(with("figures"))?;
            for (queue, offsets) in stats.offset_table {
                let (min, max) = (offsets.min_offset, offsets.max_offset);
                let numbers = u32::try_from(queue.queue_id).ok().zip(u64::try_from(max).ok());
                if let Some((id, next)) = numbers.filter(|_| min == max && max > 0) {
                    let (topic, queue_id, next) = (topic.clone(), QueueId(id), QueueOffset(next));
                    ended.push(EndedQueue { topic, queue_id, next });
                }
            }
        }
        Ok(ended)
    }

    async fn end_of_log(&self, addr: &str) -> Result<u64, CopyError> {
        let of_log = "the end of the master's log";
        if self.broker.runtime.epochs().is_some() {
            // The master has epochs, too. They cost Java much less than its runtime information.
            let body = self.body(addr, RequestCode::GetBrokerEpochCache).await?;
            let epochs: EpochCache = json::from_trusted(&body).map_err(with(of_log))?;
            return Ok(epochs.max_offset.max(0) as u64);
        }
        let body = self.body(addr, RequestCode::GetBrokerRuntimeInfo).await?;
        let KvTable { table } = json::from_trusted(&body).map_err(with(of_log))?;
        let end = table.get("commitLogMaxOffset").ok_or("it is missing").map_err(with(of_log))?;
        Ok(end.parse::<i64>().map_err(with(of_log))?.max(0) as u64)
    }

    /// The answer to a request for a table that depends on messages.
    async fn table(&self, addr: &str, code: RequestCode) -> Result<Command, CopyError> {
        let mut fields = Fields::new();
        fields.push(LOG_END, "");
        self.call(addr, Command::raw_request(code, fields)).await
    }

    /// The body of an answer to a request without fields.
    async fn body(&self, addr: &str, code: RequestCode) -> Result<Bytes, CopyError> {
        self.call(addr, Command::raw_request(code, Fields::new())).await.map(|answer| answer.body)
    }

    async fn call(&self, addr: &str, request: Command) -> Result<Command, CopyError> {
        let code = request.code;
        accepted(code, self.ask(addr, request).await?)
    }

    async fn ask(&self, addr: &str, request: Command) -> Result<Command, CopyError> {
        let code = request.code;
        let answer = self.broker.runtime.call(addr, request, CALL_MS).await;
        answer.map_err(|cause| CopyError::NoAnswer { code, cause: cause.to_string() })
    }

    async fn topics(&self, addr: &str) -> Result<TopicConfigSerializeWrapper, CopyError> {
        let mut table: Option<TopicConfigSerializeWrapper> = None;
        loop {
            let (have, version) = match &table {
                Some(table) => (table.topic_config_table.len(), version_text(&table.data_version)),
                None => (0, ByteString::new()),
            };
            let header = GetAllTopicConfig {
                topic_seq: i32::try_from(have).ok(),
                max_topic_num: Some(PAGE),
                data_version: Some(version),
            };
            let answer = self.call(addr, Command::request(&header)).await?;
            let page = json::from_trusted::<TopicConfigSerializeWrapper>(&answer.body);
            let page = page.map_err(with("topics"))?;
            let given = page.topic_config_table.len();
            let table = match &mut table {
                Some(table) if table.data_version == page.data_version => {
                    table.topic_config_table.extend(page.topic_config_table);
                    table
                }
                // This is the first page, or the table has changed since the last page.
                table => table.insert(page),
            };
            let total = total(&answer, "totalTopicNum");
            if given == 0 || total.is_none_or(|total| table.topic_config_table.len() >= total) {
                return Ok(std::mem::take(table));
            }
        }
    }

    async fn groups(&self, addr: &str) -> Result<SubscriptionGroupTable, CopyError> {
        let mut table: Option<SubscriptionGroupTable> = None;
        loop {
            let (have, version) = match &table {
                Some(table) => {
                    (table.subscription_group_table.len(), version_text(&table.data_version))
                }
                None => (0, ByteString::new()),
            };
            let header = GetAllSubscriptionGroupConfig {
                group_seq: i32::try_from(have).ok(),
                max_group_num: Some(PAGE),
                data_version: Some(version),
            };
            let mut request = Command::request(&header);
            // Java: with access control, a master looks for this field of the answer in the request. It
            // logs an error each time if the field is missing.
            request.fields.push(TOTAL_GROUPS, "0");
            let answer = self.call(addr, request).await?;
            let page = json::from_trusted::<SubscriptionGroupTable>(&answer.body);
            let page = page.map_err(with("subscription groups"))?;
            let given = page.subscription_group_table.len();
            let table = match &mut table {
                Some(table) if table.data_version == page.data_version => {
                    table.subscription_group_table.extend(page.subscription_group_table);
                    table.forbidden_table.extend(page.forbidden_table);
                    table
                }
                table => table.insert(page),
            };
            let total = total(&answer, TOTAL_GROUPS);
            if given == 0 || total.is_none_or(|total| table.subscription_group_table.len() >= total)
            {
                return Ok(std::mem::take(table));
            }
        }
    }

    /// Sends offsets to the master that were committed here and are larger than its own.
    pub async fn send_back(&self, addr: &str) -> Result<(), CopyError> {
        for commit in self.broker.tables.offsets.local_commits().into_iter().take(COMMITS_MAX) {
            let answer = self.ask(addr, self.broker.table_copier().commit_request(&commit)).await?;
            self.broker.table_copier().commit_answered(&commit, &answer);
        }
        Ok(())
    }
}

impl CopiedProgress {
    /// Applies the master's progress to this broker. Returns whether the tables included the queues
    /// whose messages have all expired. May write to the disk.
    pub fn apply(self, now: Millis) -> Result<bool, CopyError> {
        let broker = &self.broker;
        for table in self.tables {
            match table {
                Table::Offsets(table) => broker.table_copier().take_offsets(table, now),
                Table::Delays(body) if body.is_empty() => {}
                Table::Delays(body) => {
                    broker
                        .delay
                        .copy_from_master(&body)
                        .map_err(with("progress of delayed messages"))?;
                }
                Table::QueueState(body) => {
                    let taken = broker.table_copier().take_queue_state(&body, now);
                    taken.map_err(with("ordered pops and queue locks"))?;
                }
                Table::Timer { checkpoint, metrics } => {
                    if let Err(error) = broker.table_copier().take_timer(&checkpoint, &metrics, now)
                    {
                        tracing::debug!(%error, "the timer's state cannot be applied");
                    }
                }
                Table::Users(sealed) => {
                    let Some(seal) = broker.tables.users.seal() else { continue };
                    broker
                        .tables
                        .users
                        .copy_from_master(seal, &sealed, now)
                        .map_err(with("users"))?;
                }
                Table::Deleted(deletions) => {
                    broker.queues().take_deletions(deletions).map_err(with("deleted topics"))?;
                }
                // This does no harm if the broker has become master meanwhile, because no queue
                // goes back.
                Table::Ended(queues) => {
                    broker.table_copier().take_ended(&queues).map_err(with("ended queues"))?;
                }
            }
        }
        broker.note_tables_current(now);
        Ok(self.has_ended)
    }
}

fn has_changed(have: Option<Versions>, now: Option<Versions>, part: fn(&Versions) -> u64) -> bool {
    have.zip(now).is_none_or(|(have, now)| part(&have) != part(&now))
}

fn accepted(code: i32, answer: Command) -> Result<Command, CopyError> {
    if answer.code == ResponseCode::Success as i32 {
        return Ok(answer);
    }
    let remark = answer.remark.as_deref().unwrap_or("").to_owned();
    Err(if answer.code == ResponseCode::NoPermission as i32 {
        CopyError::NoPermission { code, remark }
    } else {
        CopyError::Refused { code, answer: answer.code, remark }
    })
}

fn version_text(version: &DataVersion) -> ByteString {
    String::from_utf8(json::to_vec(version)).unwrap_or_default().into()
}

fn total(answer: &Command, field: &str) -> Option<usize> {
    answer.fields.get(field)?.parse().ok()
}

#[cfg(test)]
mod tests;
