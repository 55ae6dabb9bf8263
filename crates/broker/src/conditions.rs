//! The facts from which tools and alerts tell whether a broker and its consumer groups are healthy.
//! Answers, `/ready` and the metrics all take them from here.

use skua_protocol::attributes::IDLE_TIME_ATTRIBUTE;
use skua_protocol::body::{
    BrokerStatus, ConsumeType, DeadLetters, GroupSummary, MessageModel, TieredState,
};
use skua_protocol::record::Record;
use skua_protocol::tolerated::UsersInLog;
use skua_protocol::{Millis, QueueId, names};
use skua_store::LogHealth;

use crate::broker::Broker;
use crate::broker::expiry::ExpiryTracker;
use crate::broker::messages::MessageReader;
use crate::broker::stuck::{allowed_ms, shared_queues};
use crate::client::ConsumerGroup;
use crate::error::RequestError;
use crate::held::HoldReason;
use crate::role::Role;
use crate::topic_table::Topic;
use crate::topic_table::attributes::{
    HANDLED_OFFSET_ATTRIBUTE, HANDLED_RESENT_ATTRIBUTE, HANDLED_TIME_ATTRIBUTE, MESSAGE_TYPE,
};

/// RocketMQ's name for the version that Skua announces.
const ROCKETMQ_VERSION: &str = "V5_5_0";
/// Maximum number of stuck queues, and most topics without order, that a group lists.
const LISTED_QUEUES_MAX: usize = 16;
/// An ordered consumer has locked its queues after this time, if `queueStuckMillis` gives no time.
const QUEUE_LOCK_GRACE_MS: i64 = 60_000;

impl Broker {
    /// All facts but those that need records of the log, the timer or the gRPC port.
    pub fn status(&self, now: Millis) -> BrokerStatus {
        let (store, expiry) = (&self.store, ExpiryTracker::from(self));
        let (dispatched, end) = (store.dispatched().0 as i64, store.appended().0 as i64);
        let health = Some(store.log_health()).filter(|it| *it != LogHealth::default());
        BrokerStatus {
            rocketmq_version: Some(ROCKETMQ_VERSION.to_owned()),
            is_master: Some(self.role() == Role::Master),
            started_at: Some(self.clock.started.0),
            log_start: Some(if end == 0 { -1 } else { store.min_physical_offset().0 as i64 }),
            log_end: Some(end),
            dispatch_lag_bytes: Some((end - dispatched).max(0)),
            skua_version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            clock: Some(now.0),
            permission: Some(self.permission()),
            not_ready: self.why_not_ready(),
            not_following: self.not_following(),
            slaves_needed: self.slaves_needed(),
            held_for_slave: self.held_messages(HoldReason::Slave).unwrap_or(0),
            held_for_pause: self.held_messages(HoldReason::Pause),
            log_damaged: health.map(|it| it.damaged),
            log_healed_bytes: health.map(|it| it.healed_bytes),
            retention: Some(expiry.state(now)),
            tiered: self.tiered_state(),
            offset_table_percent: Some(self.tables.offsets.percent_taken()).filter(|it| *it >= 50),
            certificate_end: self.runtime.certificate_end().map(|end| end.0),
            rules_not_enforced: self.rules_not_enforced(),
            users_in_log: self.users_in_log().filter(|it| match it {
                UsersInLog::Missing => {
                    self.has_copies() && self.tables.users.cluster_keys().is_empty()
                }
                UsersInLog::ByPasswords | UsersInLog::Unreadable(_) => true,
                UsersInLog::ByKeys(_) => false,
            }),
            access_report_only: self.authorizer.only_reports(),
            failed_deletions: self.deletions.failed().filter(|_| self.is_master()),
            tables_percent: Some(self.tables.quota.percent_taken(store)).filter(|it| *it >= 50),
            undeleted_topics: self.tables.unemptied.len(),
            ..BrokerStatus::default()
        }
    }

    /// Why the broker cannot do its work now. Empty if it can.
    pub fn why_not_ready(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        reasons.extend(self.store.failure().map(|failure| failure.to_string()));
        reasons.extend(self.store.disk_use().full.map(|it| format!("messages are refused: {it}")));
        if let Some(link) = self.link_to_master()
            && let (true, Some(error)) = (link.diverged, link.error)
        {
            reasons.push(format!("replication stands still: {error}"));
        }
        reasons.extend(self.tables.unknown_format().map(|it| it.to_string()));
        reasons.extend(self.check_lease().err().filter(|_| self.is_master()).map(
            |error| match error {
                RequestError::NoLease(_) => {
                    "messages are refused: no controller answers".to_owned()
                }
                error => format!("messages are refused: {error}"),
            },
        ));
        reasons
    }

    /// Whether this broker is master, and its lease from the controllers has not ended. The lease of an
    /// object store does not count, because consumers go on without it.
    pub fn is_valid_master(&self) -> bool {
        self.is_master() && self.replication.admit(self, crate::Admission::Change).is_ok()
    }

    /// The age of the oldest record that is not flushed. A slave does not know it, because its records
    /// have the times of its master. Reads the disk.
    pub(crate) fn unflushed_ms(&self, now: Millis) -> Option<i64> {
        let (store, first) = (&self.store, self.store.flushed_offset());
        if !self.is_master() || first >= store.appended() {
            return None;
        }
        let bytes = store.record_at(first, None).ok()??.for_broker();
        Some(now.since(Record::parse(&bytes).ok()?.store_timestamp()).max(0))
    }

    /// Why this slave does not follow its master. A Raft group has its own status.
    pub fn not_following(&self) -> Option<String> {
        let link = self.link_to_master().filter(|link| !link.connected)?;
        let cause = link.error.unwrap_or_else(|| match link.master_ha {
            Some(address) => format!("the master at {address} has not answered yet"),
            None => "the address of the master is not known yet".to_owned(),
        });
        self.runtime.group_status().is_none().then_some(cause)
    }

    /// The state of the object store, if the broker has one.
    pub fn tiered_state(&self) -> Option<TieredState> {
        self.tiered.as_ref().map(|tiered| tiered.state())
    }

    /// The slaves that must be in sync, so that a send gets `SEND_OK`.
    pub fn slaves_needed(&self) -> usize {
        if self.is_master() { self.runtime.slaves_needed(&self.settings()) } else { 0 }
    }

    /// The number of clients at this broker's own gRPC port. They know no other broker.
    pub(crate) fn grpc_clients(&self) -> usize {
        let port = self.settings().broker.grpc_server_port;
        let producers = self.producers.all().into_iter().flat_map(|(_, group)| group.all());
        let consumers = self.consumers.all().into_iter().flat_map(|group| group.members.all());
        let own =
            producers.chain(consumers).filter(|it| i32::from(it.peer.local_addr().port()) == port);
        own.map(|member| member.client_id.clone()).collect::<std::collections::BTreeSet<_>>().len()
    }

    /// `None` if the broker checks no users.
    pub(crate) fn users_in_log(&self) -> Option<UsersInLog> {
        self.settings().auth.authentication_enabled.then(|| self.tables.users.in_log())
    }

    /// Whether another broker takes over from this master's log, by an election or by a restore.
    fn has_copies(&self) -> bool {
        self.is_master() && (self.replica_set.has_elections || self.tiered.is_some())
    }

    /// The number of users whose rules have no effect, because authorization is off.
    pub fn rules_not_enforced(&self) -> usize {
        let is_enforced = self.settings().auth.authorization_enabled;
        if is_enforced { 0 } else { self.acl_table().load().count_with_rules() }
    }

    /// Gives `visit` the facts of each connected group, without its dead letters.
    pub fn visit_connected_groups(&self, now: Millis, mut visit: impl FnMut(&GroupSummary)) {
        for group in self.consumers.all() {
            let mut sums =
                GroupSummary { group: group.name.to_string(), ..GroupSummary::default() };
            self.add_consumer_conditions(&group, &mut sums, now);
            visit(&sums);
        }
    }

    /// Gives `visit` each group that has an idle time, with that time in milliseconds.
    pub fn visit_idle_times(&self, mut visit: impl FnMut(&str, i64)) {
        self.tables.groups.for_each(|group| {
            if let Some(ms) = group.attribute_ms(IDLE_TIME_ATTRIBUTE) {
                visit(&group.group_name, ms);
            }
        });
    }

    /// Gives `visit` each group that has a dead letter topic.
    pub fn visit_dead_letters(&self, mut visit: impl FnMut(&str, DeadLetters)) {
        for topic in self.tables.topics.after(Some(names::DLQ_PREFIX)) {
            let Some(group) = topic.name.strip_prefix(names::DLQ_PREFIX) else { return };
            visit(group, self.dead_letters(&topic));
        }
    }

    /// Adds the facts about the consumers and the dead letters of a group.
    pub(crate) fn add_group_conditions(&self, sums: &mut GroupSummary, now: Millis) {
        if let Some(group) = self.consumers.get(&sums.group) {
            self.add_consumer_conditions(&group, sums, now);
        }
        if self.is_master() {
            let topic = self.tables.topics.get(&names::dlq_topic(&sums.group));
            sums.dead_letters = topic.map(|topic| self.dead_letters(&topic));
        }
    }

    fn add_consumer_conditions(&self, group: &ConsumerGroup, sums: &mut GroupSummary, now: Millis) {
        let name = &*group.name;
        (sums.mixed, sums.pops) = (group.members.is_mixed(), group.members.has_popping());
        sums.connected_millis = group.members.first().map(|first| now.since(first.joined));
        sums.chooses_queues = group.is_pull_consumer();
        if sums.mixed {
            let popping = group.members.all().into_iter().filter(|member| member.pops);
            sums.popping_clients = popping.map(|member| member.client_id.to_string()).collect();
        }
        sums.subscriptions = group.members.differing_subscriptions();
        if !self.settings.merges_connections() {
            sums.shared_client_ids = group.members.shared_client_ids();
        }
        sums.is_changing = group.members.has_changed_since(now.plus(-self.lasting_ms()));
        if !self.is_master() {
            return;
        }
        let (limit_ms, at) = (self.settings().broker.queue_stuck_millis, self.clock.monotonic(now));
        if let Some(config) = self.tables.groups.get(name).filter(|_| limit_ms > 0) {
            let of = (group, &*self.identity.name);
            let all = self.stuck_queues.of_group(&self.tables, of, limit_ms, (now, at)).into_iter();
            (sums.stuck, sums.slow) =
                all.partition(|it| it.millis >= allowed_ms(it, &config, limit_ms));
        }
        let shared = shared_queues(&self.tables, group, self.lasting_ms(), now);
        sums.shared_queues = shared.take(LISTED_QUEUES_MAX).collect();
        sums.stuck_count = sums.stuck.len();
        sums.stuck.truncate(LISTED_QUEUES_MAX);
        sums.slow.truncate(LISTED_QUEUES_MAX);
        sums.in_order = self.consumes_in_order(group, now);
        if sums.in_order == Some(false) {
            let is_ordered = |topic: &Topic| {
                let kind = topic.config.attributes.get(MESSAGE_TYPE);
                !names::is_of_group(&topic.name)
                    && (topic.config.order || kind.is_some_and(|kind| kind == "FIFO"))
            };
            let topics = group.subscriptions.keys().filter_map(|it| self.tables.topics.get(it));
            let ordered = topics.filter(|topic| is_ordered(topic)).take(LISTED_QUEUES_MAX);
            sums.unordered_topics = ordered.map(|topic| topic.name.to_string()).collect();
        }
    }

    /// gRPC consumers obey the group's setting. Other consumers decide themselves, and only their
    /// locks show it.
    fn consumes_in_order(&self, group: &ConsumerGroup, now: Millis) -> Option<bool> {
        let name = &*group.name;
        if group.members.is_mixed() || group.message_model == MessageModel::Broadcasting {
            return None;
        }
        if group.members.has_popping() {
            return Some(self.tables.groups.get(name)?.consume_message_orderly);
        }
        if self.tables.locks.any_live(name, self.clock.monotonic(now)) {
            return Some(true);
        }
        let limit_ms = self.settings().broker.queue_stuck_millis;
        let limit_ms = if limit_ms > 0 { limit_ms } else { QUEUE_LOCK_GRACE_MS };
        let has_had_time = now.since(group.members.first()?.joined) >= limit_ms;
        // A consumer that an operator has set to pop takes no locks, with or without order.
        let topics = || group.subscriptions.keys();
        let may_pop = topics().any(|topic| self.tables.modes.get(topic, name).is_some());
        let has_read = topics()
            .filter_map(|topic| self.tables.topics.get(topic))
            .any(|topic| topic.stats.find_group(name).is_some());
        (group.consume_type == ConsumeType::Passively && has_had_time && has_read && !may_pop)
            .then_some(false)
    }

    /// Brokers write dead letters only to the first queue of the topic.
    pub(crate) fn dead_letters(&self, topic: &Topic) -> DeadLetters {
        let (store, queue) = (&self.store, QueueId(0));
        let end =
            store.ends_for_statistics(&topic.name, [queue].into_iter()).next().unwrap_or(0) as i64;
        let start =
            (MessageReader::from(self).start_for_statistics(&topic.name, queue) as i64).min(end);
        // A mark after the end is from other messages, for example from a copied configuration.
        let handled =
            topic.number(HANDLED_OFFSET_ATTRIBUTE).filter(|offset| *offset <= end).unwrap_or(0);
        DeadLetters {
            end,
            handled_at: topic.number(HANDLED_TIME_ATTRIBUTE).unwrap_or(0),
            kept: end - start,
            new: end - start.max(handled),
            resent: topic.number(HANDLED_RESENT_ATTRIBUTE).unwrap_or(0),
        }
    }
}
