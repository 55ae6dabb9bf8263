//! The topics of every broker, from its first start on.

use skua_protocol::body::{PERM_INHERIT, PERM_READ, PERM_WRITE, TopicConfig};
use skua_protocol::names;

const BENCHMARK_QUEUES: i32 = 1024;
const SCHEDULE_QUEUES: i32 = 18;
const PERM_READ_WRITE: i32 = PERM_READ | PERM_WRITE;

/// The configuration for the system's topics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SystemTopicOptions<'a> {
    pub cluster: &'a str,
    pub broker_name: &'a str,
    pub auto_create_topics: bool,
    /// Queues of the template for automatically created topics.
    pub default_queues: i32,
    pub cluster_topic: bool,
    pub broker_topic: bool,
    pub trace_topic: Option<&'a str>,
    pub revive_queues: i32,
    pub timer_wheel: bool,
    /// Topics of light queues exist without being created (`enableLmq`).
    pub light_queues: bool,
}

impl SystemTopicOptions<'_> {
    pub(crate) fn topics(&self) -> Vec<TopicConfig> {
        let inherited = |enabled: bool| PERM_INHERIT | if enabled { PERM_READ_WRITE } else { 0 };
        let mut topics = vec![
            TopicConfig::new(names::SELF_TEST_TOPIC, 1, PERM_READ_WRITE),
            TopicConfig::new(names::BENCHMARK_TOPIC, BENCHMARK_QUEUES, PERM_READ_WRITE),
            TopicConfig {
                topic_name: self.cluster.to_owned(),
                perm: inherited(self.cluster_topic),
                ..TopicConfig::default()
            },
            TopicConfig::new(self.broker_name, 1, inherited(self.broker_topic)),
            TopicConfig::new(names::OFFSET_MOVED_TOPIC, 1, PERM_READ_WRITE),
            TopicConfig::new(names::SCHEDULE_TOPIC, SCHEDULE_QUEUES, PERM_READ_WRITE),
            TopicConfig::new(names::reply_topic(self.cluster), 1, PERM_READ_WRITE),
            TopicConfig::new(
                names::revive_topic(self.cluster),
                self.revive_queues,
                PERM_READ_WRITE,
            ),
            TopicConfig::new(names::sync_broker_member_topic(self.broker_name), 1, PERM_INHERIT),
            TopicConfig::new(names::HALF_TOPIC, 1, PERM_READ_WRITE),
            TopicConfig::new(names::OP_HALF_TOPIC, 1, PERM_READ_WRITE),
            TopicConfig::new(names::ROCKSDB_HALF_TOPIC, 1, PERM_READ_WRITE),
            TopicConfig::new(names::ROCKSDB_OP_HALF_TOPIC, 1, PERM_READ_WRITE),
        ];
        if self.auto_create_topics {
            topics.push(TopicConfig::new(
                names::AUTO_CREATE_TOPIC,
                self.default_queues,
                PERM_INHERIT | PERM_READ_WRITE,
            ));
        }
        if let Some(trace_topic) = self.trace_topic {
            topics.push(TopicConfig::new(trace_topic, 1, PERM_READ_WRITE));
        }
        if self.timer_wheel {
            topics.push(TopicConfig::new(names::TIMER_TOPIC, 1, PERM_READ_WRITE));
        }
        topics
    }
}
