//! Topic and group names: prefixes, which names are legal, which topics belong to the system
//! (Java: `TopicValidator`, `MixAll`).

use std::collections::BTreeSet;

/// The broker id of masters.
pub const MASTER_ID: i64 = 0;
/// The part of the name servers' key-value configuration that Skua's brokers write.
pub const SKUA_NAMESPACE: &str = "skua";
/// The namespace for ordered topics: the keys are topics, the values contain each broker's queue
/// count. Brokers get it at registration, and clients get it with the route (Java: `NamesrvUtil`).
pub const ORDER_TOPIC_CONFIG: &str = "ORDER_TOPIC_CONFIG";
/// Only in Skua: a proxy adds this field to its question for a route. The answer then has it, too, with
/// the queues that the topic's message groups are spread over: `{"broker-a":4,"broker-b":4}`. They include
/// brokers that are down. The value [`ANY_TOPIC_TYPE`] asks for them whatever the topic's type is.
pub const MESSAGE_GROUP_QUEUES_FIELD: &str = "messageGroupQueues";
pub const ANY_TOPIC_TYPE: &str = "anyType";
/// The value of [`MESSAGE_GROUP_QUEUES_FIELD`] with which a name server changes nothing.
pub const ONLY_KNOWN_QUEUES: &str = "onlyKnown";
/// The kinds of keys that brokers write in [`SKUA_NAMESPACE`]. The names of the broker follow.
pub const DELETED_TOPICS_KEY: &str = "deletedTopics";
pub const HAD_SLAVES_KEY: &str = "hadSlaves";
/// Only in Skua: a field of a tool's question for a route. A name server does not record it as a refusal.
pub const PROBE_FIELD: &str = "probe";
/// The topic attribute that says which messages are allowed.
pub const MESSAGE_TYPE: &str = "message.type";
/// Only in Skua: the field of a send with the [`MESSAGE_TYPE`] that the topic gets if the send creates it.
pub const NEW_TOPIC_TYPE: &str = "newTopicType";
/// Only in Skua: the field of the answer to `AuthListAcl` that says whether the broker checks the rules.
pub const AUTHORIZATION_ENABLED_FIELD: &str = "authorizationEnabled";
/// The configuration key by which an operator acknowledges the losses up to a time.
pub const LOSSES_ACKNOWLEDGED_KEY: &str = "lossesAcknowledgedUntil";
/// Only in Skua: the topic attribute with the most messages per second that a broker accepts.
pub const SEND_LIMIT_ATTRIBUTE: &str = "max.messages.per.second";
/// A field of a send to a retry topic: an operator sends the message again, and no consumer has
/// given it up.
pub const RESENT_FIELD: &str = "resent";

/// Only in Skua 0.3.0: a field of `UpdateBrokerConfig`. The change also counts if the file cannot be written.
pub const MAY_STAY_UNSAVED_FIELD: &str = "mayStayUnsaved";
/// Only in Skua: with this field, `GetBrokerRuntimeInfo` also tells under this key how many clients use the
/// broker's own gRPC port.
pub const GRPC_CLIENTS: &str = "grpcClients";
/// A broker has a group with this prefix from the start of a drain until its undo. The group's
/// `brokerId` has the bits of `brokerPermission` that the drain takes away from each broker of Skua.
/// Skua uses `brokerId` because all versions of RocketMQ keep it, and copy it to their slaves.
pub const DRAIN_GROUP_PREFIX: &str = "CID_RMQ_SYS_DRAIN_";

/// The reason in `/ready` of a replica after its start.
pub const CATCHING_UP_REASON: &str =
    "this server has not caught up with a master or leader since its start";

pub const RETRY_PREFIX: &str = "%RETRY%";
pub const DLQ_PREFIX: &str = "%DLQ%";
/// Light queues: topics with one queue, which need no entry in the topic table.
pub const LMQ_PREFIX: &str = "%LMQ%";

/// Splits the key `TOPIC@GROUP` of a table. Light queues and their groups can have `@` in their names.
pub fn split_topic_and_group(key: &str) -> Option<(&str, &str)> {
    if !key.starts_with(LMQ_PREFIX) {
        return key.split_once('@');
    }
    let mut separators = key.match_indices('@').map(|(at, _)| (&key[..at], &key[at + 1..]));
    separators.find(|(_, group)| group.starts_with(LMQ_PREFIX) || !group.contains('@'))
}

/// The light queue of a lite topic is named `%LMQ%$PARENT$LITE` (Java: `LiteUtil`).
pub const LITE_PREFIX: &str = "%LMQ%$";
pub const SYSTEM_TOPIC_PREFIX: &str = "rmq_sys_";
/// The topics of traces and transactions have the prefix in capitals.
pub const SYSTEM_TOPIC_PREFIX_UPPER: &str = "RMQ_SYS_";
pub const SYSTEM_GROUP_PREFIX: &str = "CID_RMQ_SYS_";

/// Topic whose configuration topics created by their first send inherit.
pub const AUTO_CREATE_TOPIC: &str = "TBW102";
/// Holds delayed messages, one queue a delay level.
pub const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
/// Tools pull in this consumer group, because every broker has it.
pub const TOOLS_GROUP: &str = "TOOLS_CONSUMER";
pub const BENCHMARK_TOPIC: &str = "BenchmarkTest";
pub const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
pub const OP_HALF_TOPIC: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
pub const ROCKSDB_HALF_TOPIC: &str = "RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC";
pub const ROCKSDB_OP_HALF_TOPIC: &str = "RMQ_SYS_ROCKSDB_TRANS_OP_HALF_TOPIC";
pub const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
pub const TRACE_DATA_PREFIX: &str = "rmq_sys_TRACE_DATA_";
pub const CHECK_MAX_TIME_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
pub const SELF_TEST_TOPIC: &str = "SELF_TEST_TOPIC";
pub const OFFSET_MOVED_TOPIC: &str = "OFFSET_MOVED_EVENT";
pub const CHECKPOINT_TOPIC: &str = "CHECKPOINT_TOPIC";
pub const TIMER_TOPIC: &str = "rmq_sys_wheel_timer";
/// Holds the changes of tables that a group of brokers agrees on.
pub const METADATA_TOPIC: &str = "rmq_sys_GROUP_TABLES";
/// Holds the table of a controller, in the controller's own store.
pub const CONTROLLER_TOPIC: &str = "rmq_sys_CONTROLLER";
pub const SYNC_BROKER_MEMBER_PREFIX: &str = "rmq_sys_SYNC_BROKER_MEMBER_";
const REVIVE_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
pub const REPLY_SUFFIX: &str = "_REPLY_TOPIC";

pub const TRANSACTION_GROUP: &str = "CID_RMQ_SYS_TRANS";

/// Groups every broker has from its first start.
pub const SYSTEM_GROUPS: [&str; 8] = [
    TOOLS_GROUP,
    "FILTERSRV_CONSUMER",
    "SELF_TEST_C_GROUP",
    "CID_ONS-HTTP-PROXY",
    "CID_ONSAPI_PULL",
    "CID_ONSAPI_PERMISSION",
    "CID_ONSAPI_OWNER",
    TRANSACTION_GROUP,
];

const TOPIC_LEN_MAX: usize = 127;
/// Retry and dead letter topics are named after groups, with a prefix.
pub const PREFIXED_TOPIC_LEN_MAX: usize = 255;
const GROUP_LEN_MAX: usize = 120;
/// No topic or group has a longer name. Only the group of a light queue can reach it. Such a group exists
/// without being created, but its offsets must fit into a record of the log.
pub const NAME_LEN_MAX: usize = 1024;

/// The kind of a topic in the answers to pops and in receipts: 0 for a normal topic, 1 and 2 for the two
/// forms of retry topics (Java: `ExtraInfoUtil.getRetry`).
pub fn pop_topic_kind(topic: &str) -> char {
    match topic.strip_prefix(RETRY_PREFIX) {
        None => '0',
        Some(rest) if rest.contains('+') => '2',
        Some(_) => '1',
    }
}

/// The topic from which a message was first popped.
pub fn normal_topic<'a>(topic: &'a str, group: &str) -> &'a str {
    let of_group = topic.strip_prefix(RETRY_PREFIX).and_then(|rest| rest.strip_prefix(group));
    of_group.and_then(|rest| rest.strip_prefix(['+', '_'])).unwrap_or(topic)
}

pub fn retry_topic(group: &str) -> String {
    format!("{RETRY_PREFIX}{group}")
}

pub fn dlq_topic(group: &str) -> String {
    format!("{DLQ_PREFIX}{group}")
}

/// The failed attempts that count for a group that pops a record from `topic`. A dead letter has the
/// `reconsume_times` of the group that gave it up, so its readers count from zero.
pub fn attempts_before(topic: &str, reconsume_times: i32) -> i32 {
    if topic.starts_with(DLQ_PREFIX) { 0 } else { reconsume_times }
}

/// Returns true for the topics that hold the retries and dead letters of a group.
pub fn is_of_group(topic: &str) -> bool {
    topic.starts_with(RETRY_PREFIX) || topic.starts_with(DLQ_PREFIX)
}

pub fn reply_topic(cluster: &str) -> String {
    format!("{cluster}{REPLY_SUFFIX}")
}

pub fn revive_topic(cluster: &str) -> String {
    format!("{REVIVE_PREFIX}{cluster}")
}

pub fn sync_broker_member_topic(broker_name: &str) -> String {
    format!("{SYNC_BROKER_MEMBER_PREFIX}{broker_name}")
}

/// Topics that only the broker itself writes.
pub fn is_closed_to_senders(topic: &str) -> bool {
    [
        SCHEDULE_TOPIC,
        HALF_TOPIC,
        OP_HALF_TOPIC,
        CHECK_MAX_TIME_TOPIC,
        SELF_TEST_TOPIC,
        OFFSET_MOVED_TOPIC,
        ROCKSDB_HALF_TOPIC,
        ROCKSDB_OP_HALF_TOPIC,
        TIMER_TOPIC,
        METADATA_TOPIC,
    ]
    .contains(&topic)
        // The broker would deliver any message that a forged check point names.
        || topic.starts_with(REVIVE_PREFIX)
}

/// Why a name is refused; the text is Java's, clients show it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("The specified {0} is blank.")]
    Blank(NameKind),
    #[error(
        "The specified {0}: {1}, contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$"
    )]
    IllegalCharacters(NameKind, String),
    #[error("The specified {0}: {1}, is longer than {0} max length: {2}")]
    TooLong(NameKind, String, usize),
    #[error(
        "The specified topic is DLQ or Retry topic: {0}, and it's longer than topic max length: {1}"
    )]
    PrefixedTooLong(String, usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    Topic,
    Group,
}

impl std::fmt::Display for NameKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Topic => "topic",
            Self::Group => "group",
        })
    }
}

fn check_characters(kind: NameKind, name: &str) -> Result<(), NameError> {
    if name.chars().all(char::is_whitespace) {
        return Err(NameError::Blank(kind));
    }
    let legal = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'%' | b'|' | b'_' | b'-');
    if !name.bytes().all(legal) {
        return Err(NameError::IllegalCharacters(kind, shown(name)));
    }
    Ok(())
}

pub fn check_topic(topic: &str) -> Result<(), NameError> {
    check_characters(NameKind::Topic, topic)?;
    if is_of_group(topic) {
        if topic.len() > PREFIXED_TOPIC_LEN_MAX {
            return Err(NameError::PrefixedTooLong(shown(topic), PREFIXED_TOPIC_LEN_MAX));
        }
    } else if topic.len() > TOPIC_LEN_MAX {
        return Err(NameError::TooLong(NameKind::Topic, shown(topic), TOPIC_LEN_MAX));
    }
    Ok(())
}

pub fn check_group(group: &str) -> Result<(), NameError> {
    check_characters(NameKind::Group, group)?;
    if group.len() > GROUP_LEN_MAX {
        return Err(NameError::TooLong(NameKind::Group, shown(group), GROUP_LEN_MAX));
    }
    Ok(())
}

/// Keeps a hostile name from filling logs and remarks.
pub fn shown(name: &str) -> String {
    const ERROR_EXCERPT_LEN_MAX: usize = 300;
    match name.char_indices().nth(ERROR_EXCERPT_LEN_MAX) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name.to_owned(),
    }
}

/// The topics that belong to the system on this broker; users may neither change nor delete them.
#[derive(Clone, Debug)]
pub struct SystemTopics(Vec<String>);

impl SystemTopics {
    /// `trace_topic` is the configured name of the trace topic if the broker keeps one.
    pub fn new(cluster: &str, broker_name: &str, trace_topic: Option<&str>) -> Self {
        let fixed = [
            AUTO_CREATE_TOPIC,
            SCHEDULE_TOPIC,
            BENCHMARK_TOPIC,
            HALF_TOPIC,
            OP_HALF_TOPIC,
            ROCKSDB_HALF_TOPIC,
            ROCKSDB_OP_HALF_TOPIC,
            TRACE_TOPIC,
            CHECK_MAX_TIME_TOPIC,
            SELF_TEST_TOPIC,
            OFFSET_MOVED_TOPIC,
            CHECKPOINT_TOPIC,
            TIMER_TOPIC,
            cluster,
            broker_name,
        ];
        let made =
            [reply_topic(cluster), revive_topic(cluster), sync_broker_member_topic(broker_name)];
        let mut all: BTreeSet<String> = fixed.into_iter().map(str::to_owned).collect();
        all.extend(made);
        all.extend(trace_topic.map(str::to_owned));
        Self(all.into_iter().collect())
    }

    pub fn contains(&self, topic: &str) -> bool {
        // A list is faster than a tree here, because most names differ in length.
        topic.starts_with(SYSTEM_TOPIC_PREFIX) || self.iter().any(|name| name == topic)
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

/// Groups of the system itself may be created even where users' groups are not.
pub fn is_system_group(group: &str) -> bool {
    group.starts_with(SYSTEM_GROUP_PREFIX)
        || SYSTEM_GROUPS.contains(&group)
        || ["DEFAULT_CONSUMER", "SCHEDULE_CONSUMER", "__MONITOR_CONSUMER"].contains(&group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn illegal_names_are_refused_with_javas_texts() {
        assert_eq!(
            check_topic("bad name!").unwrap_err().to_string(),
            "The specified topic: bad name!, contains illegal characters, allowing only \
             ^[%|a-zA-Z0-9_-]+$"
        );
        assert_eq!(check_topic(" ").unwrap_err().to_string(), "The specified topic is blank.");
        assert_eq!(check_group("").unwrap_err().to_string(), "The specified group is blank.");
        let long = "g".repeat(121);
        assert_eq!(
            check_group(&long).unwrap_err().to_string(),
            format!("The specified group: {long}, is longer than group max length: 120")
        );
    }

    #[test]
    fn retry_topics_may_be_longer_than_others() {
        assert!(check_topic(&"t".repeat(127)).is_ok());
        assert!(check_topic(&"t".repeat(128)).is_err());
        assert!(check_topic(&retry_topic(&"g".repeat(248))).is_ok());
        assert!(check_topic(&retry_topic(&"g".repeat(249))).is_err());
    }

    #[test]
    fn system_topics_are_known_by_name_and_by_prefix() {
        let system = SystemTopics::new("DefaultCluster", "broker-a", None);
        for topic in ["TBW102", "broker-a", "DefaultCluster_REPLY_TOPIC", "rmq_sys_anything"] {
            assert!(system.contains(topic), "{topic}");
        }
        assert!(!system.contains("Orders"));
    }
}
