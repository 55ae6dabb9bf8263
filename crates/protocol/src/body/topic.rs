//! Topics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{DataVersion, TopicQueueMappingInfo, text_enum};
use crate::QueueCount;

/// `perm`: consumers may read.
pub const PERM_READ: i32 = 4;
/// `perm`: producers may write.
pub const PERM_WRITE: i32 = 2;
/// `perm`: new topics can copy this topic's configuration.
pub const PERM_INHERIT: i32 = 1;

text_enum! {
    pub enum TopicFilterType {
        #[default]
        SingleTag = "SINGLE_TAG",
        MultiTag = "MULTI_TAG",
    }
}

/// Java: `TopicConfig`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfig {
    pub attributes: BTreeMap<String, String>,
    pub order: bool,
    pub perm: i32,
    pub read_queue_nums: QueueCount,
    pub topic_filter_type: TopicFilterType,
    pub topic_name: String,
    pub topic_sys_flag: i32,
    pub write_queue_nums: QueueCount,
}

impl Default for TopicConfig {
    fn default() -> Self {
        Self {
            attributes: BTreeMap::new(),
            order: false,
            perm: PERM_READ | PERM_WRITE,
            read_queue_nums: 16.into(),
            topic_filter_type: TopicFilterType::SingleTag,
            topic_name: String::new(),
            topic_sys_flag: 0,
            write_queue_nums: 16.into(),
        }
    }
}

impl TopicConfig {
    pub fn new(topic_name: impl Into<String>, queues: impl Into<QueueCount>, perm: i32) -> Self {
        let queues = queues.into();
        Self {
            topic_name: topic_name.into(),
            read_queue_nums: queues,
            write_queue_nums: queues,
            perm,
            ..Self::default()
        }
    }

    pub fn is_readable(&self) -> bool {
        self.perm & PERM_READ != 0
    }

    pub fn is_writable(&self) -> bool {
        self.perm & PERM_WRITE != 0
    }

    /// True if only the latest message of each key is kept.
    pub fn is_compacted(&self) -> bool {
        let policy = self.attributes.get(CLEANUP_POLICY);
        policy.is_some_and(|policy| policy == CLEANUP_POLICY_COMPACTION)
    }

    /// True if an entry in the topic's queues can stand for a record with several messages.
    pub fn has_batch_queues(&self) -> bool {
        self.attributes.get(QUEUE_TYPE).is_some_and(|kind| kind == QUEUE_TYPE_BATCH)
    }
}

/// Attribute: what happens to old messages.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
pub(crate) const CLEANUP_POLICY_COMPACTION: &str = "COMPACTION";
/// Attribute: the type of the topic's queues.
pub const QUEUE_TYPE: &str = "queue.type";
pub(crate) const QUEUE_TYPE_BATCH: &str = "BatchCQ";

/// Java: `TopicConfigSerializeWrapper` and its subclass with mappings. The body of 21, and a part
/// of 103.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfigSerializeWrapper {
    pub data_version: DataVersion,
    pub mapping_data_version: DataVersion,
    pub topic_config_table: BTreeMap<String, TopicConfig>,
    /// Static topics, which are forwarded unchanged.
    pub topic_queue_mapping_detail_map: BTreeMap<String, serde_json::Value>,
    pub topic_queue_mapping_info_map: BTreeMap<String, TopicQueueMappingInfo>,
}

/// Java: `CreateTopicListRequestBody`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicConfigList {
    pub topic_config_list: Vec<TopicConfig>,
}

/// Java: `TopicList`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicList {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_addr: Option<String>,
    pub topic_list: Vec<String>,
}

/// Java: `GroupList`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupList {
    pub group_list: Vec<String>,
}
