//! All metrics with their names, types and meanings. The code can use only metrics of this table,
//! so that a test can check dashboards against `ALL`.

use prometheus_client::metrics::MetricType;
use skua_protocol::body::BrokerStatus;

/// A row of the table. On the page, the name of a counter ends with `_total`, and a histogram has three
/// names.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    pub name: &'static str,
    /// The second name on the page. RocketMQ 5.5 adds the unit to the name that its manual has.
    pub with_unit: Option<&'static str>,
    pub help: &'static str,
    pub kind: MetricType,
    /// The value, if it is one fact of a broker's status. Each broker then has the metric.
    pub of_status: Option<fn(&BrokerStatus) -> u64>,
}

macro_rules! kind {
    (gauge) => {
        MetricType::Gauge
    };
    (counter) => {
        MetricType::Counter
    };
    (histogram) => {
        MetricType::Histogram
    };
}

macro_rules! with_unit {
    ($name:literal) => {
        None
    };
    ($name:literal $unit:ident) => {
        Some(concat!($name, "_", stringify!($unit)))
    };
}

macro_rules! of_status {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

macro_rules! metrics {
    ($($constant:ident = $kind:ident $name:literal $(in $unit:ident)?, $help:literal $(, $value:expr)?;)*) => {
        $(pub const $constant: Metric = Metric {
            name: $name,
            with_unit: with_unit!($name $($unit)?),
            help: $help,
            kind: kind!($kind),
            of_status: of_status!($($value)?),
        };)*

        /// All metrics.
        pub const ALL: &[Metric] = &[$($constant),*];
    };
}

metrics! {
    FINDING = gauge "skua_finding", "1 for each finding of the console's last survey; at most 50 subjects for each level and code";
    FINDINGS = gauge "skua_findings", "Findings of the console's last survey, by level";
    SURVEY_TIME = gauge "skua_survey_timestamp_seconds", "When the console began its last survey of the cluster, as Unix time";
    SURVEY_SUCCESS = gauge "skua_survey_success", "1 if a name server answered the console's last survey, and the brokers did not refuse its account";
    DENIED_REQUESTS = counter "skua_denied_requests", "Requests refused by access control, by check";
    PROXY_UP = gauge "rocketmq_proxy_up", "1 while the port for gRPC clients is open";
    RPC_LATENCY = histogram "rocketmq_rpc_latency" in milliseconds, "Milliseconds until requests were answered, by request and code of the answer";
    PROCESSOR_WATERMARK = gauge "rocketmq_processor_watermark", "Requests that wait for a thread, because they need the disk";
    TOPIC_CREATE_TIME = histogram "rocketmq_topic_create_execution_time" in milliseconds, "Milliseconds to create or change topics";
    GROUP_CREATE_TIME = histogram "rocketmq_consumer_group_create_execution_time" in milliseconds, "Milliseconds to create or change subscription groups";
    GRPC_CLIENTS = gauge "skua_grpc_clients", "gRPC clients by whether they have a telemetry stream";
    GRPC_CONNECTIONS = gauge "skua_grpc_connections", "Connections of gRPC clients";
    GRPC_CALLS_IN_FLIGHT = gauge "skua_grpc_calls_in_flight", "gRPC calls that have not ended, with telemetry streams and waiting receives";
    GRPC_WORKER_WAITS = counter "skua_grpc_worker_waits", "Times that a gRPC call has let other calls run first, because its client uses much time of the threads";
    GRPC_BUFFERED_BYTES = gauge "skua_grpc_buffered_bytes", "Bytes of unfinished gRPC requests and of answers that clients have not read";
    NAME_SERVERS = gauge "skua_name_servers", "Name servers by whether the broker is registered";
    CONSUMER_CONNECTIONS = gauge "rocketmq_consumer_connections", "Consumer connections";
    CONSUMER_LAG_MESSAGES = gauge "rocketmq_consumer_lag_messages", "Messages not consumed yet";
    CONSUMER_LAG_LATENCY = gauge "rocketmq_consumer_lag_latency" in milliseconds, "Milliseconds since the oldest message not consumed yet was stored";
    CONSUMER_READY_MESSAGES = gauge "rocketmq_consumer_ready_messages", "Messages that no consumer of the group has got yet";
    CONSUMER_INFLIGHT_MESSAGES = gauge "rocketmq_consumer_inflight_messages", "Messages that consumers have got, but not committed or acknowledged";
    CONSUMER_QUEUEING_LATENCY = gauge "rocketmq_consumer_queueing_latency" in milliseconds, "Milliseconds since the oldest ready message was stored";
    SEND_TO_DLQ_MESSAGES = counter "rocketmq_send_to_dlq_messages", "Messages that became dead letters";
    MESSAGE_SIZE = histogram "rocketmq_message_size", "Bytes of stored messages; a batch counts once, with its average";
    HALF_MESSAGES = gauge "rocketmq_half_messages", "Open transactions";
    COMMIT_MESSAGES = counter "rocketmq_commit_messages", "Transactions that were committed";
    ROLLBACK_MESSAGES = counter "rocketmq_rollback_messages", "Transactions that were rolled back";
    FINISH_MESSAGE_LATENCY = histogram "rocketmq_finish_message_latency" in milliseconds, "Time from send to commit. As in RocketMQ, the values are seconds";
    TIMING_MESSAGES = gauge "rocketmq_timing_messages", "Messages that wait for their delivery time";
    TIMER_ENQUEUE_LAG = gauge "rocketmq_timer_enqueue_lag", "Messages with a delivery time that the timer has not read yet";
    TIMER_ENQUEUE_LATENCY = gauge "rocketmq_timer_enqueue_latency" in milliseconds, "Milliseconds since the oldest message that the timer has not read was stored";
    TIMER_ENQUEUE = counter "rocketmq_timer_enqueue", "Messages that were sent with a delivery time";
    DELAY_MESSAGE_LATENCY = histogram "rocketmq_delay_message_latency" in seconds, "Seconds from the send of a message to its delivery time";
    TIMER_MESSAGE_SNAPSHOT = gauge "rocketmq_timer_message_snapshot", "Messages that are due within timer_bound_s seconds, but not within the next smaller bound";
    TIMER_DEQUEUE_LAG = gauge "rocketmq_timer_dequeue_lag", "Messages that are due, but not delivered yet";
    TIMER_DEQUEUE_LATENCY = gauge "rocketmq_timer_dequeue_latency" in milliseconds, "Milliseconds by which the timer is late";
    TIMER_DEQUEUE = counter "rocketmq_timer_dequeue", "Messages that the timer has delivered";
    POP_CHECKPOINT_BUFFER_SIZE = gauge "rocketmq_pop_checkpoint_buffer_size", "Check points of pops that wait for acknowledgements";
    POP_REVIVE_LAG = gauge "rocketmq_pop_revive_lag" in milliseconds, "Unread entries of a revive queue. As in RocketMQ, the value is not a time";
    POP_REVIVE_LATENCY = gauge "rocketmq_pop_revive_latency" in milliseconds, "Milliseconds by which popped messages come back late";
    POP_REVIVE_IN = counter "rocketmq_pop_revive_in_message", "Check points and acknowledgements written to the revive topic";
    POP_REVIVE_OUT = counter "rocketmq_pop_revive_out_message", "Check points and acknowledgements read from the revive topic";
    POP_REVIVE_RETRY_MESSAGES = counter "rocketmq_pop_revive_retry_messages", "Popped messages that were not acknowledged in time";
    STORAGE_MESSAGE_RESERVE_TIME = gauge "rocketmq_storage_message_reserve_time" in milliseconds, "Milliseconds since the oldest message was stored";
    BROKER_PERMISSION = gauge "rocketmq_broker_permission", "brokerPermission: 2 write, 4 read",
        |it| it.permission.unwrap_or(0) as u64;
    TOPIC_NUMBER = gauge "rocketmq_topic_number", "Topics";
    CONSUMER_GROUP_NUMBER = gauge "rocketmq_consumer_group_number", "Subscription groups";
    BROKER_IS_MASTER = gauge "skua_broker_is_master", "1 while the broker at this address is the master of its name";
    STUCK_QUEUES = gauge "skua_stuck_queues", "Queues in which a message waits while the offset of a connected group does not move";
    GROUP_IDLE_TIME = gauge "skua_group_idle_time_milliseconds", "For how long a message may wait for a group that has an idle time";
    NEW_DEAD_LETTERS = gauge "skua_new_dead_letters", "Dead letters that nobody has sent again or dismissed";
    GROUP_FAULTS = gauge "skua_group_faults", "1 while the consumers of a group have this fault: subscriptions_differ, unordered or mixed";
    MESSAGES_HELD = gauge "skua_messages_held", "Stored messages that consumers do not get yet";
    CONSUMERS_PAUSED = gauge "skua_consumers_paused", "1 during the pause after a possible loss",
        |it| it.held_for_pause.is_some().into();
    ACCESS_RULES_NOT_ENFORCED = gauge "skua_access_rules_not_enforced", "Users whose rules have no effect, because authorizationEnabled is false",
        |it| it.rules_not_enforced as u64;
    UNDELETED_TOPICS = gauge "skua_undeleted_topics", "Deleted topics whose queues this replica cannot empty",
        |it| it.undeleted_topics as u64;
    FAILED_DELETIONS = gauge "skua_failed_deletions", "Topics and groups whose deletion fails at this master",
        |it| it.failed_deletions.as_ref().map_or(0, |failed| failed.count as u64);
    TABLES_PERCENT = gauge "skua_tables_percent", "How full the tables of topics, groups, users and locks are; 0 below 50",
        |it| it.tables_percent.unwrap_or(0);
    PRODUCER_CONNECTIONS = gauge "rocketmq_producer_connections", "Producer connections";
    PARKED_PULLS = gauge "skua_parked_pulls", "Pulls that wait for a message";
    PARKED_PULLS_MAX = gauge "skua_parked_pulls_max", "Limit of pulls that wait for a message";
    REPLICATION_CONNECTED = gauge "skua_replication_connected", "1 while the slave follows its master";
    REPLICATION_DIVERGED = gauge "skua_replication_diverged", "Slaves whose log differs from the master's; on a slave, 1 if its own log differs";
    REPLICATION_LAG_BYTES = gauge "skua_replication_lag_bytes", "Bytes of log that the slave lacks";
    REPLICATION_LAG_MILLISECONDS = gauge "skua_replication_lag_milliseconds", "Milliseconds from sending a record until the slave confirms it";
    REPLICATION_SLAVES = gauge "skua_replication_slaves", "Slaves that follow";
    REPLICATION_SLAVES_NEEDED = gauge "skua_replication_slaves_needed", "Slaves that must be in sync, so that a send gets SEND_OK";
    REPLICATION_SLAVES_IN_SYNC = gauge "skua_replication_slaves_in_sync", "Slaves that are in sync";
    RAFT_TERM = gauge "skua_raft_term", "Term of the group that elects its master";
    RAFT_LEADS = gauge "skua_raft_leads", "1 while this broker leads its group";
    RAFT_HAS_LEADER = gauge "skua_raft_has_leader", "1 while this broker knows a leader of its group";
    RAFT_VOTERS = gauge "skua_raft_voters", "Members of the group that vote; fewer than three survive no failure";
    RAFT_LAG_BYTES = gauge "skua_raft_lag_bytes", "Bytes of log that a member lacks, as the leader knows";
    RAFT_MEMBER_SILENT_SECONDS = gauge "skua_raft_member_silent_seconds", "Seconds since the leader has heard a member";
    RAFT_MEMBER_STALLED_SECONDS = gauge "skua_raft_member_stalled_seconds", "Seconds in which a member has lacked entries and got none, as the leader knows";
    CONTROLLER_ROLE = gauge "role", "Role of a controller: 1 candidate, 2 follower, 3 leader";
    CONTROLLER_BROKERS = gauge "active_broker_num", "Brokers that send heartbeats to the leading controller";
    CONTROLLER_REQUESTS = counter "request", "Requests to a controller";
    CONTROLLER_REQUEST_LATENCY = histogram "request_latency" in microseconds, "Microseconds until a controller has answered";
    CONTROLLER_ELECTIONS = counter "election", "Elections that this controller has decided";
    CONTROLLER_APPENDS = counter "dledger_op", "Changes that this controller has proposed";
    CONTROLLER_APPEND_LATENCY = histogram "dledger_op_latency" in microseconds, "Microseconds until the controllers have agreed on a change";
    CONTROLLER_DISK_USAGE = gauge "dledger_disk_usage" in bytes, "Bytes of a controller's log";
    CONTROLLER_HAS_LEADER = gauge "skua_controller_has_leader", "1 while this controller knows a leading controller";
    CONTROLLER_HAS_MASTER = gauge "skua_controller_has_master", "1 while the broker name has a master";
    CONTROLLER_IN_SYNC = gauge "skua_controller_in_sync_replicas", "Members of the sync-state set, with the master";
    STORAGE_SIZE = gauge "rocketmq_storage_size" in bytes, "Bytes of the commit log";
    STORAGE_FLUSH_BEHIND_BYTES = gauge "rocketmq_storage_flush_behind_bytes", "Bytes that are not durable yet";
    STORAGE_DISPATCH_BEHIND_BYTES = gauge "rocketmq_storage_dispatch_behind_bytes", "Bytes that are in no consume queue yet";
    STORAGE_APPENDED_BYTES = counter "skua_storage_appended_bytes", "End of the commit log";
    STORAGE_OPEN_FILES = gauge "skua_storage_open_files", "Open files of log and queues";
    COMMITS_DROPPED = counter "skua_commits_dropped", "Commits of offsets that were refused without an answer to the consumer";
    STORAGE_DAMAGED = gauge "skua_storage_damaged", "Damaged blocks or records of the commit log that are not healed yet",
        |it| it.log_damaged.unwrap_or(0) as u64;
    STORAGE_HEALED_BYTES = counter "skua_storage_healed_bytes", "Bytes of the commit log that were replaced from other brokers",
        |it| it.log_healed_bytes.unwrap_or(0);
    STORAGE_FAILED = gauge "skua_storage_failed", "1 if the store accepts no writes until the next start";
    DISK_FULL = gauge "skua_disk_full", "1 while sends are refused because the disk is full";
    STORAGE_GROWTH_BYTES_PER_SECOND = gauge "skua_storage_growth_bytes_per_second", "Growth of the commit log";
    DISK_USED_RATIO = gauge "skua_disk_used_ratio", "Part of the disk that is in use";
    DISK_FULL_IN_SECONDS = gauge "skua_disk_full_in_seconds", "Seconds until sends are refused, if the log keeps growing and nothing is deleted";
    OBJECT_STORE_BEHIND_SECONDS = gauge "skua_object_store_behind_seconds", "Age of the newest moment that can be restored from the object store; 0 if the whole log is copied";
    OBJECT_STORE_BEHIND_LIMIT_SECONDS = gauge "skua_object_store_behind_limit_seconds", "Seconds by which the copy in the object store may be behind: tieredStoreCopyMillis";
    OBJECT_STORE_BEHIND_BYTES = gauge "skua_object_store_behind_bytes", "Bytes of the commit log that are not copied to the object store yet";
    OBJECT_STORE_STORED_BYTES = gauge "skua_object_store_stored_bytes", "Bytes of the commit log that consumers can read from the object store";
    OBJECT_STORE_DAMAGED = gauge "skua_object_store_damaged", "Missing or damaged objects that the broker reports; there can be more";
    OBJECT_STORE_REQUESTS = counter "skua_object_store_requests", "Requests to the object store, by operation";
    OBJECT_STORE_FAILURES = counter "skua_object_store_failures", "Requests to the object store that have failed";
    OBJECT_STORE_UPLOADED_BYTES = counter "skua_object_store_uploaded_bytes", "Bytes written to the object store";
    OBJECT_STORE_DOWNLOADED_BYTES = counter "skua_object_store_downloaded_bytes", "Bytes read from the object store";
    CONNECTIONS = gauge "skua_connections", "Connections";
    CONNECTIONS_PAUSED = gauge "skua_connections_paused", "Connections that are not read because a limit is reached";
    REQUESTS_IN_FLIGHT = gauge "skua_requests_in_flight", "Requests not answered yet";
    BUFFERED_BYTES = gauge "skua_buffered_bytes", "Bytes of answers and half-read frames";
    CONNECTIONS_ACCEPTED = counter "skua_connections_accepted", "Connections accepted";
    CONNECTIONS_REFUSED = counter "skua_connections_refused", "Connections closed because there were too many";
    REQUESTS = counter "skua_requests", "Requests received";
    ANSWERS = counter "skua_answers", "Answers sent";
    RECEIVED_BYTES = counter "skua_received_bytes", "Bytes received";
    SENT_BYTES = counter "skua_sent_bytes", "Bytes sent";
    WORKER_WAITS = counter "skua_worker_waits", "Times that a request has let other connections run first, because its client uses much time of the threads";
    OVERLOADS = counter "skua_overloads", "Requests refused because too many wait for the disk";
    BAD_INPUT = counter "skua_bad_input", "Connections closed because they sent invalid data";
    TLS_HANDSHAKES = counter "skua_tls_handshakes", "TLS handshakes done with clients";
    TLS_FAILURES = counter "skua_tls_failures", "Connections closed because TLS failed or was missing";
    PLAIN_CONNECTIONS = gauge "skua_plain_connections", "Open connections without TLS at a server that has a certificate";
    TLS_CERTIFICATE_END_SECONDS = gauge "skua_tls_certificate_end_seconds", "Unix time at which the server's certificate expires";
    CLOCK_SECONDS = gauge "skua_clock_seconds", "Unix time on the server's clock";
    BUILD_INFO = gauge "skua_build_info", "Skua's version, as a label";
    PROCESS_CPU_SECONDS = counter "process_cpu_seconds", "CPU time used";
    PROCESS_RESIDENT_MEMORY_BYTES = gauge "process_resident_memory_bytes", "Resident memory, including pages of files";
    PRIVATE_MEMORY_BYTES = gauge "skua_private_memory_bytes", "Resident memory without pages of files";
    MEMORY_LIMIT_BYTES = gauge "skua_memory_limit_bytes", "Memory of the process, by its cgroup, the machine or memoryLimitMiB";
    NAME_SERVER_BROKERS = gauge "skua_name_server_brokers", "Brokers of a name by state: master, slave, duplicate (another broker has its id) or lost";
    NAME_SERVER_MEMORY_BYTES = gauge "skua_name_server_memory_bytes", "Estimated bytes that a name server keeps, by part";
    NAME_SERVER_MEMORY_LIMIT_BYTES = gauge "skua_name_server_memory_limit_bytes", "Bytes that a part of a name server may keep";
    NAME_SERVER_MEMORY_REFUSALS = counter "skua_name_server_memory_refusals", "Changes refused because a part of a name server was full";
    MEMORY_POOL_BYTES = gauge "skua_memory_pool_bytes", "Bytes that clients hold in a pool of memory";
    MEMORY_POOL_LIMIT_BYTES = gauge "skua_memory_pool_limit_bytes", "Bytes of a pool at which clients are slowed down";
    MEMORY_POOL_WAITS = counter "skua_memory_pool_waits", "Times that a client was slowed down or refused because a pool was full";
    MEMORY_POOL_STALLS = counter "skua_memory_pool_stalls", "Connections closed because they were too slow while others waited for their memory";
    PROCESS_OPEN_FDS = gauge "process_open_fds", "Open file descriptors";
    PROCESS_MAX_FDS = gauge "process_max_fds", "Limit of open file descriptors";
    MESSAGES_IN = counter "rocketmq_messages_in", "Messages sent to a topic";
    THROUGHPUT_IN = counter "rocketmq_throughput_in", "Bytes of messages sent to a topic";
    MESSAGES_OUT = counter "rocketmq_messages_out", "Messages handed to a group";
    THROUGHPUT_OUT = counter "rocketmq_throughput_out", "Bytes of messages handed to a group";
    SENDS_FAILED = counter "skua_sends_failed", "Sends whose answer was not SEND_OK, by reason";
    EXPIRED_UNREAD = counter "skua_expired_unread_messages", "Messages that were deleted before a group had read them, once for each group";
    EXPIRED_UNREAD_UNACKNOWLEDGED = gauge "skua_expired_unread_unacknowledged", "Unread messages that a group has lost in a topic, until an operator acknowledges the loss";
    UNREAD_LOSS_IN_SECONDS = gauge "skua_unread_loss_in_seconds", "Seconds until the oldest unread message is deleted, if its group reads no further and the load stays the same";
    DISK_DELETES_EARLY = gauge "skua_disk_deletes_early", "1 while files are deleted before they expire, because the disk is nearly full";
    DISK_KEPT_FOR_WAITING = gauge "skua_disk_kept_for_waiting", "1 while the oldest file is due for deletion, but has messages that wait for their delivery or for their copy in the object store";
    TRANSACTIONS_GIVEN_UP = counter "skua_transactions_given_up", "Transactions that were given up, because no producer decided them";
    TRANSACTIONS_GIVEN_UP_UNACKNOWLEDGED = gauge "skua_transactions_given_up_unacknowledged", "Transactions that were given up and are still kept, until an operator acknowledges them";
    SEND_LATENCY = gauge "skua_send_latency_p99_milliseconds", "Milliseconds in which 99 % of the sends of the last minute were appended, without the wait for a flush or for copies";
    METRICS_LEFT_OUT = gauge "skua_metrics_left_out", "Label sets that this page leaves out because the metric has too many";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const DASHBOARD: &str = include_str!("../../../../packaging/grafana/skua.json");
    const ALERTS: &str = include_str!("../../../../packaging/prometheus/alerts.yml");
    /// Metrics that Prometheus adds for each scrape.
    const PROMETHEUS: [&str; 1] = ["up"];
    /// Words in expressions that look like metrics.
    const WORDS: &[&str] = &[
        "abs",
        "histogram_quantile",
        "time",
        "timestamp",
        "by",
        "on",
        "and",
        "unless",
        "sum",
        "max",
        "min",
        "count",
        "rate",
        "increase",
        "topk",
        "label_values",
        "ignoring",
        "or",
        "unless",
    ];

    /// The names on the page.
    fn on_the_page() -> BTreeSet<String> {
        let names = |metric: &Metric| {
            let ends: &[&str] = match metric.kind {
                MetricType::Counter => &["_total"],
                MetricType::Histogram => &["_bucket", "_count", "_sum"],
                _ => &[""],
            };
            ends.iter().map(|end| format!("{}{end}", metric.name)).collect::<Vec<_>>()
        };
        ALL.iter().flat_map(names).collect()
    }

    /// The metrics in an expression: the words outside of braces, brackets and label lists.
    fn metrics(expr: &str) -> BTreeSet<String> {
        let mut bare = String::new();
        let mut depth = 0;
        for letter in expr.chars() {
            match letter {
                '{' | '[' => depth += 1,
                '}' | ']' => depth -= 1,
                letter if depth == 0 => bare.push(letter),
                _ => {}
            }
        }
        // The words in parentheses after `by` and `on`, and the second argument of `label_values`,
        // are labels.
        for word in ["by (", "on ("] {
            while let Some(at) = bare.find(word) {
                let end = bare[at..].find(')').expect("closed") + at;
                bare.replace_range(at..=end, " ");
            }
        }
        if let Some((metric, _)) = bare.clone().split_once(',')
            && metric.starts_with("label_values(")
        {
            bare = metric.to_owned();
        }
        bare.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
            .filter(|word| word.starts_with(|letter: char| letter.is_ascii_lowercase()))
            .filter(|word| !WORDS.contains(word))
            .map(str::to_owned)
            .collect()
    }

    fn expressions(value: &serde_json::Value, found: &mut Vec<String>) {
        match value {
            serde_json::Value::Object(fields) => {
                for (name, value) in fields {
                    match value.as_str() {
                        Some(text) if name == "expr" || name == "query" => {
                            found.push(text.to_owned());
                        }
                        _ => expressions(value, found),
                    }
                }
            }
            serde_json::Value::Array(items) => {
                items.iter().for_each(|item| expressions(item, found));
            }
            _ => {}
        }
    }

    #[test]
    fn the_dashboard_and_the_alerts_ask_for_metrics_that_there_are() {
        let dashboard = serde_json::from_str(DASHBOARD).expect("the dashboard is JSON");
        let mut asked = Vec::new();
        expressions(&dashboard, &mut asked);
        asked.retain(|query| query != "prometheus");
        assert!(asked.len() > 30, "{asked:?}");
        let rules = ALERTS.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
        let rules: Vec<String> =
            rules.map(|rule| serde_json::from_str(rule).expect("quoted as JSON is")).collect();
        assert_eq!(rules.len(), ALERTS.matches("- alert: ").count());
        let known = on_the_page();
        for expr in asked.iter().chain(&rules) {
            let names = metrics(expr);
            assert!(!names.is_empty(), "{expr}");
            for name in names {
                let there = known.contains(&name) || PROMETHEUS.contains(&name.as_str());
                assert!(there, "{name} of `{expr}` is not on the page of metrics");
            }
        }
    }

    #[test]
    fn every_metric_has_its_name_alone() {
        let names: BTreeSet<_> = ALL.iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), ALL.len());
    }
}
