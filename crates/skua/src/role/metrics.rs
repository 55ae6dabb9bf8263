//! The metrics of a broker and of a name server, for the HTTP port. Names and labels are those of
//! RocketMQ 5's exporter if it has the metric (Java: `BrokerMetricsConstant`,
//! `DefaultStoreMetricsConstant`). Skua's own metrics begin with `skua_`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use skua_broker::{
    Broker, BrokerMetrics, ConsumerLag, HoldReason, MessagesIn, MessagesOut, TopicMetric,
};
use skua_namesrv::Namesrv;
use skua_node::{RaftAdmin, Readiness, RegistrationStatus};
use skua_protocol::body::BrokerStatus;
use skua_protocol::latency::LatencyHistogram;
use skua_protocol::sync::lock;
use skua_protocol::tolerated::{AccessReport, Tolerance};
use skua_protocol::{Millis, QueueId, QueueOffset, RequestCode, ResponseCode, names};
use skua_raft::{RaftNodeStatus, RaftRole};
use skua_remoting::RemotingMetrics;
use skua_remoting::tls::ServerTls;
use skua_store::Store;

use super::grpc_metrics::GrpcMetricsSource;
use crate::clock;
use crate::http::metric::{self, Metric};
use crate::http::{MetricFamily, MetricsSource};

const REMOTING_LABEL: (&str, &str) = ("protocol_type", "remoting");
/// The ranges of the timer's snapshot end this many seconds from now (Java: `TimerMetrics`).
const TIMER_BUCKETS_SECONDS: [i64; 8] = [5, 60, 300, 900, 3600, 4 * 3600, 8 * 3600, 24 * 3600];

/// The metrics of each server, with the name of its port.
pub(crate) type MetricsByPort = Vec<(&'static str, Arc<RemotingMetrics>)>;

pub(crate) struct BrokerMetricsSource {
    pub broker: Arc<Broker>,
    pub store: Arc<Store>,
    pub cluster: String,
    pub name: String,
    pub address: String,
    pub tls: Arc<ServerTls>,
    pub ports: MetricsByPort,
    pub reached: Arc<RegistrationStatus>,
    pub readiness: Readiness,
    /// The group that elects its master, if there is one.
    pub group: Option<Arc<RaftAdmin>>,
    /// The port for gRPC clients, if it is open.
    pub grpc: Option<GrpcMetricsSource>,
}

impl MetricsSource for BrokerMetricsSource {
    fn why_not_ready(&self) -> Vec<String> {
        self.readiness.why_not_ready()
    }

    fn warnings(&self) -> Vec<String> {
        self.readiness.warnings()
    }

    fn is_master(&self) -> bool {
        self.broker.is_valid_master()
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        let mut of_topics = TopicMetricFamilies::new(self.storage());
        let metrics = self.broker.metrics(clock::now(), |metric| of_topics.add(metric));
        let status = &self.broker.status(clock::now());
        let mut families = self.of_tables(&metrics);
        families.extend(metric::ALL.iter().filter_map(|metric| {
            Some(MetricFamily::of(*metric).with(self.node(), metric.of_status?(status)))
        }));
        // The largest lags come first, because a full page keeps the first of several equal values.
        let mut of_largest = TopicMetricFamilies::new(self.storage());
        metrics.lags.iter().for_each(|lag| of_largest.add_lag(lag));
        families.extend(of_largest.into_families().into_iter().chain(of_topics.into_families()));
        families.extend(self.of_clients(&metrics));
        families.extend(self.of_conditions(status));
        families.extend(of_certificate("broker", &self.tls));
        families.extend(self.of_requests());
        families.extend(self.of_transactions(&metrics));
        families.extend(self.of_revivals(&metrics));
        families.extend(self.of_times(&metrics));
        families.extend(self.of_store(status));
        families.extend(self.of_object_store(status));
        families.extend(self.of_losses(&metrics, status));
        match &self.group {
            Some(group) => families.extend(self.of_group(&group.status())),
            None => families.extend(self.of_replication(status)),
        }
        families.extend(of_ports(&self.ports));
        let (registered, known) = self.reached.counts();
        let denials = &self.broker.authorizer().denials;
        families.push(
            MetricFamily::of(metric::DENIED_REQUESTS)
                .with([("check", "authentication")], denials.authentication.load(Relaxed))
                .with([("check", "authorization")], denials.authorization.load(Relaxed)),
        );
        families.push(
            MetricFamily::of(metric::NAME_SERVERS)
                .with([("registered", "true")], registered)
                .with([("registered", "false")], known - registered),
        );
        families.extend(self.grpc.iter().flat_map(GrpcMetricsSource::metrics));
        families
    }
}

/// The metrics that have a value for each topic, or for each group in a topic.
struct TopicMetricFamilies<'a> {
    /// The labels of the store's metrics. The first three are those of all metrics.
    storage: [(&'static str, &'a str); 5],
    lag: MetricFamily,
    age: MetricFamily,
    ready: MetricFamily,
    in_flight: MetricFamily,
    ready_age: MetricFamily,
    messages_in: MetricFamily,
    bytes_in: MetricFamily,
    sizes: MetricFamily,
    from_timer: MetricFamily,
    messages_out: MetricFamily,
    bytes_out: MetricFamily,
    dead_letters: MetricFamily,
    revived: MetricFamily,
    pops_written: MetricFamily,
    pops_read: MetricFamily,
}

impl<'a> TopicMetricFamilies<'a> {
    fn new(storage: [(&'static str, &'a str); 5]) -> Self {
        Self {
            storage,
            lag: MetricFamily::of(metric::CONSUMER_LAG_MESSAGES),
            age: MetricFamily::of(metric::CONSUMER_LAG_LATENCY),
            ready: MetricFamily::of(metric::CONSUMER_READY_MESSAGES),
            in_flight: MetricFamily::of(metric::CONSUMER_INFLIGHT_MESSAGES),
            ready_age: MetricFamily::of(metric::CONSUMER_QUEUEING_LATENCY),
            messages_in: MetricFamily::of(metric::MESSAGES_IN),
            bytes_in: MetricFamily::of(metric::THROUGHPUT_IN),
            sizes: MetricFamily::of(metric::MESSAGE_SIZE),
            from_timer: MetricFamily::of(metric::TIMER_DEQUEUE),
            messages_out: MetricFamily::of(metric::MESSAGES_OUT),
            bytes_out: MetricFamily::of(metric::THROUGHPUT_OUT),
            dead_letters: MetricFamily::of(metric::SEND_TO_DLQ_MESSAGES),
            revived: MetricFamily::of(metric::POP_REVIVE_RETRY_MESSAGES),
            pops_written: MetricFamily::of(metric::POP_REVIVE_IN),
            pops_read: MetricFamily::of(metric::POP_REVIVE_OUT),
        }
    }

    fn into_families(self) -> [MetricFamily; 15] {
        [
            self.lag,
            self.age,
            self.ready,
            self.in_flight,
            self.ready_age,
            self.messages_in,
            self.bytes_in,
            self.sizes,
            self.from_timer,
            self.messages_out,
            self.bytes_out,
            self.dead_letters,
            self.revived,
            self.pops_written,
            self.pops_read,
        ]
    }

    fn add(&mut self, metric: TopicMetric) {
        match metric {
            TopicMetric::Lag(of) => self.add_lag(&of),
            TopicMetric::Sent(of) => self.add_sent(of),
            TopicMetric::HandedOut(of) => self.add_handed_out(&of),
        }
    }

    fn add_lag(&mut self, of: &ConsumerLag) {
        let [cluster, node_type, node_id, ..] = self.storage;
        let labels = [
            cluster,
            node_type,
            node_id,
            ("consumer_group", of.group.as_str()),
            ("topic", of.topic.as_str()),
            ("is_retry", flag(of.is_retry)),
            // The groups of the system are left out.
            ("is_system", "false"),
        ];
        self.lag.add(labels, of.messages);
        self.ready.add(labels, of.ready);
        self.in_flight.add(labels, of.messages - of.ready);
        if let Some(age_ms) = of.ready_age_ms.or((of.ready == 0).then_some(0)) {
            self.ready_age.add(labels, age_ms);
        }
        if let Some(age_ms) = of.age_ms.or((of.messages == 0).then_some(0)) {
            self.age.add(labels, age_ms);
        }
    }

    fn add_sent(&mut self, of: MessagesIn) {
        let [cluster, node_type, node_id, kind, medium] = self.storage;
        let (topic, system) = (("topic", of.topic.as_str()), ("is_system", flag(of.is_system)));
        let message_type = ("message_type", of.message_type.as_str());
        let labels = [cluster, node_type, node_id, topic, message_type, system];
        self.messages_in.add(labels, of.messages);
        self.bytes_in.add(labels, of.bytes);
        self.sizes.add_distribution(labels, of.sizes);
        if of.from_timer > 0 {
            self.from_timer.add([cluster, node_type, node_id, kind, medium, topic], of.from_timer);
        }
    }

    fn add_handed_out(&mut self, of: &MessagesOut) {
        let [cluster, node_type, node_id, ..] = self.storage;
        let (group, topic) = (("consumer_group", &*of.group), ("topic", &*of.topic));
        let (retry, system) = (("is_retry", flag(of.is_retry)), ("is_system", flag(of.is_system)));
        let labels = [cluster, node_type, node_id, topic, group, retry, system];
        self.messages_out.add(labels, of.messages);
        self.bytes_out.add(labels, of.bytes);

        let labels = |last| [cluster, node_type, node_id, group, topic, last];
        // Zero is on the page, too, so that an alert sees the first dead letter as an increase.
        self.dead_letters.add(labels(system), of.dead_letters);
        let stored = ("put_status", "PUT_OK");
        if of.revived > 0 {
            self.revived.add(labels(stored), of.revived);
        }
        for (at, kind) in ["CK", "ACK"].into_iter().enumerate() {
            let (puts, gets) = (of.pop_entries_written[at], of.pop_entries_read[at]);
            if puts + gets > 0 {
                let kind = ("revive_message_type", kind);
                let written = [cluster, node_type, node_id, group, topic, kind, stored];
                self.pops_written.add(written, puts);
                self.pops_read.add(labels(kind), gets);
            }
        }
    }
}

impl BrokerMetricsSource {
    /// The labels of all metrics in RocketMQ's exporter.
    fn node(&self) -> [(&'static str, &str); 3] {
        [("cluster", &self.cluster), ("node_type", "broker"), ("node_id", &self.name)]
    }

    /// The labels of the store's metrics.
    fn storage(&self) -> [(&'static str, &str); 5] {
        let [cluster, node_type, node_id] = self.node();
        [cluster, node_type, node_id, ("storage_type", "local"), ("storage_medium", "disk")]
    }

    fn of_tables(&self, metrics: &BrokerMetrics) -> Vec<MetricFamily> {
        let node = self.node();
        vec![
            MetricFamily::of(metric::COMMITS_DROPPED).with(node, metrics.commits_dropped),
            MetricFamily::of(metric::SEND_LATENCY).with(node, metrics.send_latency_ms),
            MetricFamily::of(metric::TOPIC_NUMBER).with(node, metrics.topics),
            MetricFamily::of(metric::CONSUMER_GROUP_NUMBER).with(node, metrics.groups),
            MetricFamily::of(metric::PARKED_PULLS).with(node, metrics.parked_pulls),
            MetricFamily::of(metric::PARKED_PULLS_MAX).with(node, metrics.parked_pulls_max),
        ]
    }

    /// Only a master reports the faults of groups, so that each fault counts once.
    fn of_conditions(&self, status: &BrokerStatus) -> [MetricFamily; 6] {
        let [cluster, node_type, node_id] = self.node();
        let is_master = self.broker.is_master();
        let mut stuck = MetricFamily::of(metric::STUCK_QUEUES);
        let mut faults = MetricFamily::of(metric::GROUP_FAULTS);
        let mut dead_letters = MetricFamily::of(metric::NEW_DEAD_LETTERS);
        let mut idle = MetricFamily::of(metric::GROUP_IDLE_TIME);
        if is_master {
            self.broker.visit_idle_times(|group, ms| {
                idle.add([cluster, node_type, node_id, ("consumer_group", group)], ms);
            });
            self.broker.visit_connected_groups(clock::now(), |of| {
                let group = ("consumer_group", of.group.as_str());
                if of.stuck_count > 0 {
                    stuck.add([cluster, node_type, node_id, group], of.stuck_count);
                }
                let all = [
                    ("subscriptions_differ", !of.subscriptions.is_empty()),
                    ("unordered", !of.unordered_topics.is_empty()),
                    ("mixed", of.mixed),
                ];
                for (fault, _) in all.into_iter().filter(|(_, has)| *has) {
                    faults.add([cluster, node_type, node_id, group, ("fault", fault)], 1_u32);
                }
            });
            self.broker.visit_dead_letters(|group, of| {
                if of.new > 0 {
                    dead_letters
                        .add([cluster, node_type, node_id, ("consumer_group", group)], of.new);
                }
            });
        }
        let role = MetricFamily::of(metric::BROKER_IS_MASTER)
            .with([cluster, node_type, node_id, ("address", &self.address)], u32::from(is_master));
        let mut held = MetricFamily::of(metric::MESSAGES_HELD);
        for reason in HoldReason::ALL {
            let count = match reason {
                HoldReason::Slave => status.held_for_slave,
                HoldReason::Pause => status.held_for_pause.unwrap_or(0),
            };
            held.add([cluster, node_type, node_id, ("reason", reason.name())], count);
        }
        [role, stuck, faults, dead_letters, idle, held]
    }

    /// Failed sends, deleted unread messages, and transactions that were given up.
    fn of_losses(&self, metrics: &BrokerMetrics, status: &BrokerStatus) -> [MetricFamily; 8] {
        let node @ [cluster, node_type, node_id] = self.node();
        let mut failed = MetricFamily::of(metric::SENDS_FAILED);
        for &(reason, count) in &metrics.sends_failed {
            failed.add([cluster, node_type, node_id, ("reason", reason)], count);
        }
        let mut lost = MetricFamily::of(metric::EXPIRED_UNREAD_UNACKNOWLEDGED);
        for (group, loss) in &metrics.losses {
            let (group, topic) = (("consumer_group", &**group), ("topic", &*loss.topic));
            lost.add([cluster, node_type, node_id, group, topic], loss.messages);
        }
        let retention = status.retention.clone().unwrap_or_default();
        let mut first_loss = MetricFamily::of(metric::UNREAD_LOSS_IN_SECONDS);
        if let Some(first) = &retention.first_loss {
            let (group, topic) = (("consumer_group", &*first.group), ("topic", &*first.topic));
            let cause = ("cause", if first.is_early { "disk" } else { "age" });
            first_loss.add([cluster, node_type, node_id, group, topic, cause], first.in_seconds);
        }
        let mut given_up = MetricFamily::of(metric::TRANSACTIONS_GIVEN_UP_UNACKNOWLEDGED);
        if let Some(count) = metrics.given_up_unacknowledged {
            given_up.add(node, count);
        }
        let is_kept = retention.kept_for.is_some();
        [
            failed,
            lost,
            first_loss,
            given_up,
            MetricFamily::of(metric::EXPIRED_UNREAD).with(node, metrics.expired_unread),
            MetricFamily::of(metric::DISK_DELETES_EARLY)
                .with(node, u32::from(retention.deletes_early)),
            MetricFamily::of(metric::DISK_KEPT_FOR_WAITING).with(node, u32::from(is_kept)),
            MetricFamily::of(metric::TRANSACTIONS_GIVEN_UP)
                .with(node, metrics.transactions_given_up),
        ]
    }

    fn of_clients(&self, metrics: &BrokerMetrics) -> [MetricFamily; 2] {
        let [cluster, node_type, node_id] = self.node();
        let mut producers = MetricFamily::of(metric::PRODUCER_CONNECTIONS);
        let mut consumers = MetricFamily::of(metric::CONSUMER_CONNECTIONS);
        // Several numbers can have the same name of a version.
        let mut counts = BTreeMap::<_, usize>::new();
        for (kind, count) in &metrics.connections {
            let version = skua_cluster::model::version_name(kind.version).to_lowercase();
            *counts.entry((&kind.consumes, kind.language.to_lowercase(), version)).or_default() +=
                count;
        }
        for ((consumes, language, version), count) in counts {
            let (language, version) = (("language", &*language), ("version", &*version));
            let Some((group, mode)) = consumes else {
                producers
                    .add([cluster, node_type, node_id, language, version, REMOTING_LABEL], count);
                continue;
            };
            let system = ("is_system", flag(names::is_system_group(group)));
            let (group, mode) = (("consumer_group", &**group), ("consume_mode", *mode));
            consumers.add(
                [
                    cluster,
                    node_type,
                    node_id,
                    group,
                    language,
                    version,
                    mode,
                    REMOTING_LABEL,
                    system,
                ],
                count,
            );
        }
        [producers, consumers]
    }

    /// The times of requests on all ports of the remoting protocol.
    fn of_requests(&self) -> [MetricFamily; 4] {
        use RequestCode as Code;
        let [cluster, node_type, node_id] = self.node();
        let mut all = BTreeMap::<_, LatencyHistogram>::new();
        let (mut topics, mut groups) =
            ([LatencyHistogram::default(); 2], [LatencyHistogram::default(); 2]);
        for (of, times) in self.ports.iter().flat_map(|(_, port)| lock(&port.times).clone()) {
            let Some(code) = Code::from_i32(of.request_code) else { continue };
            let failed = usize::from(of.response_code != ResponseCode::Success as i32);
            let is_long_poll = of.has_waited && skua_broker::is_long_poll(code);
            match code {
                Code::UpdateAndCreateTopic | Code::UpdateAndCreateTopicList => {
                    topics[failed].merge(&times)
                }
                Code::UpdateAndCreateSubscriptionGroup
                | Code::UpdateAndCreateSubscriptionGroupList => groups[failed].merge(&times),
                _ => {}
            }
            let response =
                ResponseCode::from_i32(of.response_code).map_or("unknown", ResponseCode::name);
            all.entry((code.name(), response, is_long_poll, of.is_one_way))
                .or_default()
                .merge(&times);
        }
        let mut latency = MetricFamily::of(metric::RPC_LATENCY);
        for ((request, response, is_long_poll, is_one_way), times) in all {
            let (request, response) = (request.to_lowercase(), response.to_lowercase());
            let labels = [
                cluster,
                node_type,
                node_id,
                REMOTING_LABEL,
                ("request_code", &request),
                ("response_code", &response),
                ("is_long_polling", flag(is_long_poll)),
                ("result", if is_one_way { "oneway" } else { "success" }),
            ];
            latency.add_times(labels, &times);
        }
        let mut of_topics = MetricFamily::of(metric::TOPIC_CREATE_TIME);
        let mut of_groups = MetricFamily::of(metric::GROUP_CREATE_TIME);
        for (failed, status) in ["success", "failure"].into_iter().enumerate() {
            let (status, system) = (("invocation_status", status), ("is_system", "false"));
            of_topics.add_times([cluster, node_type, node_id, status, system], &topics[failed]);
            of_groups.add_times([cluster, node_type, node_id, status], &groups[failed]);
        }
        let queued = self.ports.iter().map(|(_, port)| port.requests_queued_now.load(Relaxed));
        let queued = MetricFamily::of(metric::PROCESSOR_WATERMARK)
            .with([cluster, node_type, node_id, ("processor", "disk")], queued.sum::<u64>());
        [latency, of_topics, of_groups, queued]
    }

    fn of_transactions(&self, metrics: &BrokerMetrics) -> [MetricFamily; 4] {
        let [cluster, node_type, node_id] = self.node();
        let mut open = MetricFamily::of(metric::HALF_MESSAGES);
        let mut commits = MetricFamily::of(metric::COMMIT_MESSAGES);
        let mut rollbacks = MetricFamily::of(metric::ROLLBACK_MESSAGES);
        let mut latency = MetricFamily::of(metric::FINISH_MESSAGE_LATENCY);
        for of in &metrics.transactions {
            let labels = [cluster, node_type, node_id, ("topic", of.topic.as_str())];
            open.add(labels, of.open);
            commits.add(labels, of.commits.count());
            rollbacks.add(labels, of.rollbacks);
            if of.commits.count() > 0 {
                latency.add_distribution(labels, of.commits.clone());
            }
        }
        [open, commits, rollbacks, latency]
    }

    /// Popped messages that may have to come back.
    fn of_revivals(&self, metrics: &BrokerMetrics) -> [MetricFamily; 3] {
        let [cluster, node_type, node_id] = self.node();
        let mut unread = MetricFamily::of(metric::POP_REVIVE_LAG);
        let mut late = MetricFamily::of(metric::POP_REVIVE_LATENCY);
        for (id, of) in metrics.revivals.iter().enumerate() {
            let id = id.to_string();
            let labels = [cluster, node_type, node_id, ("queue_id", id.as_str())];
            unread.add(labels, of.unread);
            late.add(labels, of.late_ms);
        }
        let pending: usize = metrics.revivals.iter().map(|of| of.pending).sum();
        let pending =
            MetricFamily::of(metric::POP_CHECKPOINT_BUFFER_SIZE).with(self.node(), pending);
        [unread, late, pending]
    }

    /// The timer, and the age of the log.
    fn of_times(&self, metrics: &BrokerMetrics) -> Vec<MetricFamily> {
        let labels @ [cluster, node_type, node_id, kind, medium] = self.storage();
        let mut waiting = MetricFamily::of(metric::TIMING_MESSAGES);
        for (topic, of) in self.store.timer_metrics().unwrap_or_default().timing_count {
            waiting.add([cluster, node_type, node_id, kind, medium, ("topic", &topic)], of.count);
        }
        let mut sent = MetricFamily::of(metric::TIMER_ENQUEUE);
        let mut delays = MetricFamily::of(metric::DELAY_MESSAGE_LATENCY);
        for (topic, of) in &metrics.delays {
            let labels = [cluster, node_type, node_id, kind, medium, ("topic", topic)];
            sent.add(labels, of.count());
            delays.add_distribution(labels, of.clone());
        }
        let mut families = vec![waiting, sent, delays];
        families.extend(self.of_timer(clock::now()).into_iter().flatten());
        if let Some(age_ms) = metrics.reserved_ms {
            families
                .push(MetricFamily::of(metric::STORAGE_MESSAGE_RESERVE_TIME).with(labels, age_ms));
        }
        families
    }

    /// `None` if there is no timer, or if its files cannot be read.
    fn of_timer(&self, now: Millis) -> Option<[MetricFamily; 5]> {
        let labels @ [cluster, node_type, node_id, kind, medium] = self.storage();
        let store = &self.store;
        let timer = store.timer_state(now).ok()??;
        let end = store.max_offset(names::TIMER_TOPIC, QueueId(0)).map_or(0, |end| end.0);
        let unread = QueueOffset(end.saturating_sub(timer.behind_messages));
        let stored = store.store_time(names::TIMER_TOPIC, QueueId(0), unread);
        let unread_ms = stored.map_or(0, |stored| now.since(stored).max(0));
        let due = store.timer_waiting_between(Millis(0), now).ok()?;
        let mut snapshot = MetricFamily::of(metric::TIMER_MESSAGE_SNAPSHOT);
        let mut from = now;
        for seconds in TIMER_BUCKETS_SECONDS {
            let (until, bound) = (now.plus(seconds * 1000), seconds.to_string());
            let labels = [cluster, node_type, node_id, kind, medium, ("timer_bound_s", &bound)];
            snapshot.add(labels, store.timer_waiting_between(from, until).ok()?);
            from = until;
        }
        Some([
            MetricFamily::of(metric::TIMER_ENQUEUE_LAG).with(labels, timer.behind_messages),
            MetricFamily::of(metric::TIMER_ENQUEUE_LATENCY).with(labels, unread_ms),
            MetricFamily::of(metric::TIMER_DEQUEUE_LAG).with(labels, due),
            MetricFamily::of(metric::TIMER_DEQUEUE_LATENCY).with(labels, timer.behind_ms),
            snapshot,
        ])
    }

    fn of_group(&self, status: &RaftNodeStatus) -> Vec<MetricFamily> {
        let node = self.node();
        let [cluster, node_type, node_id] = node;
        let leads = matches!(status.role, RaftRole::Leader { .. });
        let voters = status.peers.iter().filter(|peer| peer.votes).count();
        let mut lag = MetricFamily::of(metric::RAFT_LAG_BYTES);
        let mut silent = MetricFamily::of(metric::RAFT_MEMBER_SILENT_SECONDS);
        let mut stalled = MetricFamily::of(metric::RAFT_MEMBER_STALLED_SECONDS);
        let seconds = |ms: Option<u64>| ms.unwrap_or(0) as f64 / 1000.0;
        for peer in status.peers.iter().filter(|peer| peer.id != status.id) {
            // Only the leader knows the lag, and only the leader hears all members.
            if let Some(bytes) = peer.lag {
                let member = peer.id.to_string();
                let labels = [cluster, node_type, node_id, ("member", &member)];
                lag.add(labels, bytes);
                silent.add(labels, seconds(peer.silent_ms));
                stalled.add(labels, seconds(peer.stalled_ms));
            }
        }
        vec![
            MetricFamily::of(metric::RAFT_TERM).with(node, status.term),
            MetricFamily::of(metric::RAFT_LEADS).with(node, u32::from(leads)),
            MetricFamily::of(metric::RAFT_HAS_LEADER)
                .with(node, u32::from(status.leader.is_some())),
            MetricFamily::of(metric::RAFT_VOTERS).with(node, voters),
            lag,
            silent,
            stalled,
        ]
    }

    fn of_replication(&self, status: &BrokerStatus) -> Vec<MetricFamily> {
        let node = self.node();
        let [cluster, node_type, node_id] = node;
        if let Some(link) = self.broker.link_to_master() {
            return vec![
                MetricFamily::of(metric::REPLICATION_CONNECTED)
                    .with(node, u32::from(link.connected)),
                MetricFamily::of(metric::REPLICATION_DIVERGED).with(node, u32::from(link.diverged)),
            ];
        }
        let (slaves, diverged) = self.broker.slaves();
        let end = self.store.appended().0;
        let mut behind = MetricFamily::of(metric::REPLICATION_LAG_BYTES);
        let mut lag = MetricFamily::of(metric::REPLICATION_LAG_MILLISECONDS);
        let in_sync = slaves.iter().filter(|slave| slave.in_sync).count();
        for slave in &slaves {
            let addr = slave.addr.to_string();
            let labels = [cluster, node_type, node_id, ("slave", addr.as_str())];
            let held = slave.reported.unwrap_or(0);
            behind.add(labels, end.saturating_sub(held));
            lag.add(labels, slave.lag_ms);
        }
        vec![
            MetricFamily::of(metric::REPLICATION_SLAVES).with(node, slaves.len()),
            MetricFamily::of(metric::REPLICATION_SLAVES_IN_SYNC).with(node, in_sync),
            MetricFamily::of(metric::REPLICATION_SLAVES_NEEDED).with(node, status.slaves_needed),
            MetricFamily::of(metric::REPLICATION_DIVERGED).with(node, diverged.len()),
            behind,
            lag,
        ]
    }

    fn of_store(&self, status: &BrokerStatus) -> Vec<MetricFamily> {
        let (node, labels, store) = (self.node(), self.storage(), &self.store);
        // Read the smaller offsets first, so that appends meanwhile do not make them larger than
        // the end.
        let min = store.min_physical_offset().0;
        let (flushed, appended) = (store.flushed_offset().0, store.appended().0);
        let usage = store.disk_use();
        let mut families = vec![
            MetricFamily::of(metric::STORAGE_SIZE).with(labels, appended.saturating_sub(min)),
            MetricFamily::of(metric::STORAGE_FLUSH_BEHIND_BYTES)
                .with(labels, appended.saturating_sub(flushed)),
            MetricFamily::of(metric::STORAGE_DISPATCH_BEHIND_BYTES)
                .with(labels, status.dispatch_lag_bytes.unwrap_or(0)),
            MetricFamily::of(metric::STORAGE_APPENDED_BYTES).with(node, appended),
            MetricFamily::of(metric::STORAGE_OPEN_FILES).with(node, store.open_files()),
            MetricFamily::of(metric::STORAGE_FAILED)
                .with(node, u32::from(store.failure().is_some())),
            MetricFamily::of(metric::DISK_FULL).with(node, u32::from(usage.full.is_some())),
            MetricFamily::of(metric::STORAGE_GROWTH_BYTES_PER_SECOND)
                .with(node, usage.bytes_per_second),
        ];
        if let Some(used_percent) = usage.used_percent {
            families.push(
                MetricFamily::of(metric::DISK_USED_RATIO)
                    .with(node, f64::from(used_percent) / 100.0),
            );
        }
        if let Some(seconds) = usage.seconds_left {
            families.push(MetricFamily::of(metric::DISK_FULL_IN_SECONDS).with(node, seconds));
        }
        families
    }

    /// Empty if the broker has no object store.
    fn of_object_store(&self, status: &BrokerStatus) -> Vec<MetricFamily> {
        let Some(state) = &status.tiered else { return Vec::new() };
        let node @ [cluster, node_type, node_id] = self.node();
        let (counts, seconds) = (&state.requests, |ms: u64| ms as f64 / 1000.0);
        let labels = |operation| [cluster, node_type, node_id, ("operation", operation)];
        let mut families = vec![
            MetricFamily::of(metric::OBJECT_STORE_REQUESTS)
                .with(labels("put"), counts.puts)
                .with(labels("get"), counts.gets)
                .with(labels("list"), counts.lists)
                .with(labels("delete"), counts.deletes),
            MetricFamily::of(metric::OBJECT_STORE_FAILURES).with(node, counts.failures),
            MetricFamily::of(metric::OBJECT_STORE_UPLOADED_BYTES).with(node, counts.upload_bytes),
            MetricFamily::of(metric::OBJECT_STORE_DOWNLOADED_BYTES)
                .with(node, counts.download_bytes),
            MetricFamily::of(metric::OBJECT_STORE_STORED_BYTES).with(node, state.stored_bytes),
            MetricFamily::of(metric::OBJECT_STORE_DAMAGED).with(node, state.damaged.len()),
            MetricFamily::of(metric::OBJECT_STORE_BEHIND_LIMIT_SECONDS)
                .with(node, seconds(state.copy_millis)),
        ];
        if let Some(ms) = state.behind_millis {
            families.push(
                MetricFamily::of(metric::OBJECT_STORE_BEHIND_SECONDS).with(node, seconds(ms)),
            );
        }
        if let Some(bytes) = state.behind_bytes {
            families.push(MetricFamily::of(metric::OBJECT_STORE_BEHIND_BYTES).with(node, bytes));
        }
        families
    }
}

pub(crate) struct NamesrvMetricsSource {
    /// Until then, routes may lack brokers that have not registered again.
    pub ready_at: Instant,
    pub namesrv: Arc<Namesrv>,
    pub tls: Arc<ServerTls>,
    pub ports: MetricsByPort,
}

impl MetricsSource for NamesrvMetricsSource {
    fn why_not_ready(&self) -> Vec<String> {
        let left = self.ready_at.saturating_duration_since(Instant::now());
        let reason = || {
            format!(
                "brokers have {} s more to register (waitSecondsForService)",
                left.as_secs() + 1
            )
        };
        Vec::from_iter((!left.is_zero()).then(reason))
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        let mut used = MetricFamily::of(metric::NAME_SERVER_MEMORY_BYTES);
        let mut limits = MetricFamily::of(metric::NAME_SERVER_MEMORY_LIMIT_BYTES);
        let mut refusals = MetricFamily::of(metric::NAME_SERVER_MEMORY_REFUSALS);
        for account in self.namesrv.accounts() {
            let labels = [("part", account.name())];
            used.add(labels, account.used() as u64);
            limits.add(labels, account.limit() as u64);
            refusals.add(labels, account.refusals());
        }
        let mut families = of_ports(&self.ports);
        let mut brokers = MetricFamily::of(metric::NAME_SERVER_BROKERS);
        for ((cluster, name), counts) in self.namesrv.broker_counts(clock::now()) {
            for (state, count) in ["master", "slave", "duplicate", "lost"].into_iter().zip(counts) {
                brokers
                    .add([("cluster", &cluster), ("broker_name", &name), ("state", state)], count);
            }
        }
        families.extend([used, limits, refusals, brokers]);
        families.extend(of_certificate("namesrv", &self.tls));
        families
    }
}

fn flag(is: bool) -> &'static str {
    if is { "true" } else { "false" }
}

/// The family is empty without a certificate from a file.
pub(crate) fn of_certificate(server: &str, tls: &ServerTls) -> [MetricFamily; 2] {
    let (mut report, mut plain) =
        (AccessReport::default(), MetricFamily::of(metric::PLAIN_CONNECTIONS));
    tls.add_to(&mut report);
    let uses = report.uses.iter().filter(|it| it.kind == Tolerance::PlainText);
    let mut family = MetricFamily::of(metric::TLS_CERTIFICATE_END_SECONDS);
    if let Some(end) = tls.certificate_end() {
        family.add([("server", server)], end.0 / 1000);
        plain.add([("server", server)], uses.map(|it| it.connections).sum::<usize>());
    }
    [family, plain]
}

pub(crate) fn of_ports(ports: &MetricsByPort) -> Vec<MetricFamily> {
    type Get = fn(&RemotingMetrics) -> &AtomicU64;
    let rows: [(Metric, Get); 15] = [
        (metric::CONNECTIONS, |m| &m.connections_now),
        (metric::CONNECTIONS_PAUSED, |m| &m.connections_paused_now),
        (metric::REQUESTS_IN_FLIGHT, |m| &m.requests_in_flight_now),
        (metric::BUFFERED_BYTES, |m| &m.buffered_bytes_now),
        (metric::CONNECTIONS_ACCEPTED, |m| &m.connections_accepted),
        (metric::CONNECTIONS_REFUSED, |m| &m.connections_refused),
        (metric::REQUESTS, |m| &m.requests),
        (metric::ANSWERS, |m| &m.answers),
        (metric::RECEIVED_BYTES, |m| &m.bytes_in),
        (metric::SENT_BYTES, |m| &m.bytes_out),
        (metric::WORKER_WAITS, |m| &m.worker_waits),
        (metric::OVERLOADS, |m| &m.overloads),
        (metric::BAD_INPUT, |m| &m.bad_input),
        (metric::TLS_HANDSHAKES, |m| &m.tls_handshakes),
        (metric::TLS_FAILURES, |m| &m.tls_failures),
    ];
    let family = |mut family: MetricFamily, get: Get| {
        for (port, metrics) in ports {
            family.add([("port", port)], get(metrics).load(Relaxed));
        }
        family
    };
    rows.into_iter().map(|(metric, get)| family(MetricFamily::of(metric), get)).collect()
}
