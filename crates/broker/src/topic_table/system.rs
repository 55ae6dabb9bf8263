//! The topics of every broker, from its first start on.

use skua_config::Settings;
use skua_protocol::body::{PERM_INHERIT, PERM_READ, PERM_WRITE, TopicConfig};
use skua_protocol::names;

const BENCHMARK_QUEUES: i32 = 1024;
const SCHEDULE_QUEUES: i32 = 18;
const PERM_READ_WRITE: i32 = PERM_READ | PERM_WRITE;

/// The system's topics for this configuration.
pub(super) fn system_topics(settings: &Settings, trace_topic: Option<&str>) -> Vec<TopicConfig> {
    let keys = &settings.broker;
    let (cluster, broker_name) = (keys.broker_cluster_name.as_str(), keys.broker_name.as_str());
    let inherited = |enabled: bool| PERM_INHERIT | if enabled { PERM_READ_WRITE } else { 0 };
    let mut topics = vec![
        TopicConfig::new(names::SELF_TEST_TOPIC, 1, PERM_READ_WRITE),
        TopicConfig::new(names::BENCHMARK_TOPIC, BENCHMARK_QUEUES, PERM_READ_WRITE),
        TopicConfig {
            topic_name: cluster.to_owned(),
            perm: inherited(keys.cluster_topic_enable),
            ..TopicConfig::default()
        },
        TopicConfig::new(broker_name, 1, inherited(keys.broker_topic_enable)),
        TopicConfig::new(names::OFFSET_MOVED_TOPIC, 1, PERM_READ_WRITE),
        TopicConfig::new(names::SCHEDULE_TOPIC, SCHEDULE_QUEUES, PERM_READ_WRITE),
        TopicConfig::new(names::reply_topic(cluster), 1, PERM_READ_WRITE),
        TopicConfig::new(names::revive_topic(cluster), keys.revive_queue_num, PERM_READ_WRITE),
        TopicConfig::new(names::sync_broker_member_topic(broker_name), 1, PERM_INHERIT),
        TopicConfig::new(names::HALF_TOPIC, 1, PERM_READ_WRITE),
        TopicConfig::new(names::OP_HALF_TOPIC, 1, PERM_READ_WRITE),
        TopicConfig::new(names::ROCKSDB_HALF_TOPIC, 1, PERM_READ_WRITE),
        TopicConfig::new(names::ROCKSDB_OP_HALF_TOPIC, 1, PERM_READ_WRITE),
    ];
    if keys.auto_create_topic_enable {
        topics.push(TopicConfig::new(
            names::AUTO_CREATE_TOPIC,
            keys.default_topic_queue_nums,
            PERM_INHERIT | PERM_READ_WRITE,
        ));
    }
    if let Some(trace_topic) = trace_topic {
        topics.push(TopicConfig::new(trace_topic, 1, PERM_READ_WRITE));
    }
    if settings.store.timer_wheel_enable {
        topics.push(TopicConfig::new(names::TIMER_TOPIC, 1, PERM_READ_WRITE));
    }
    topics
}
