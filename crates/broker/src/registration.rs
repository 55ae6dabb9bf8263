//! Writes the broker's registrations at name servers (Java: `BrokerController.registerBrokerAll`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use skua_protocol::body::{
    DataVersion, KvTable, PERM_READ, PERM_WRITE, RegisterBrokerBody, TopicConfig,
    TopicConfigSerializeWrapper,
};
use skua_protocol::command::VERSION;
use skua_protocol::json;
use skua_protocol::record::body_crc;
use skua_protocol::request::{RegisterBroker, UnregisterBroker};
use skua_protocol::sync::lock;

use crate::identity::BrokerIdentity;
use crate::static_topics::StaticTopics;
use crate::tables::MetadataTables;
use crate::topic_table::Topic;

/// A longer registration is compressed, whatever the configuration says. The plain form needs much more
/// memory, and the smallest name server can read this length.
const UNCOMPRESSED_LEN_MAX: usize = 1 << 20;
/// No topic has fewer bytes in a plain registration.
const ENCODED_TOPIC_LEN_MIN: usize = 140;

/// Request 103, for every name server.
#[derive(Clone, Debug)]
pub struct Registration {
    pub header: RegisterBroker,
    pub body: Bytes,
    /// The version of the topics, for request 322.
    pub version: DataVersion,
}

/// The values that a registration's body needs in addition to the tables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RegisterBodySource {
    pub version: DataVersion,
    /// The permission of the whole broker.
    pub permission: i32,
    pub compressed: bool,
}

/// The encoded topics of a registration.
#[derive(Clone)]
pub(crate) struct EncodedRegisterBody {
    bytes: Bytes,
    compressed: bool,
    crc: i32,
}

/// Keeps the body with all topics until they change, because each period registers it again.
#[derive(Default)]
pub(crate) struct RegisterBodyCache(Mutex<Option<(RegisterBodyKey, EncodedRegisterBody)>>);

/// With the numbers of changes of the topics and of the mappings, and the version of the mappings.
type RegisterBodyKey = (RegisterBodySource, u64, u64, DataVersion);

impl RegisterBodyCache {
    pub(crate) fn get(
        &self,
        source: RegisterBodySource,
        tables: &MetadataTables,
    ) -> EncodedRegisterBody {
        let MetadataTables { topics, static_topics, .. } = tables;
        let key = (
            source,
            topics.entry_changes(),
            static_topics.entry_changes(),
            static_topics.version(),
        );
        let mut kept = lock(&self.0);
        kept.take_if(|(of, _)| *of != key);
        let encode = || (key, EncodedRegisterBody::encode(source, &topics.all(), static_topics));
        kept.get_or_insert_with(encode).1.clone()
    }
}

impl EncodedRegisterBody {
    pub(crate) fn encode(
        source: RegisterBodySource,
        topics: &[Arc<Topic>],
        static_topics: &StaticTopics,
    ) -> Self {
        let RegisterBodySource { version, permission: broker_permission, compressed } = source;
        // If the broker does not permit reading or writing, no topic shows that permission.
        let both = PERM_READ | PERM_WRITE;
        let mask = if broker_permission & both == both { !0 } else { broker_permission };
        let mappings = topics.iter().filter_map(|topic| {
            let mapping = static_topics.get(&topic.config.topic_name)?;
            Some((topic.config.topic_name.clone(), mapping.info()))
        });
        let mappings: BTreeMap<_, _> = mappings.collect();
        let mapping_version = if static_topics.is_empty() {
            DataVersion { timestamp: version.timestamp, ..DataVersion::default() }
        } else {
            static_topics.version()
        };
        let may_be_plain =
            !compressed && topics.len() <= UNCOMPRESSED_LEN_MAX / ENCODED_TOPIC_LEN_MIN;
        // A name with a blank would make the whole compressed form unreadable. No client can use it.
        let topics = topics.iter().filter(|topic| !topic.name.contains(' ')).map(|topic| {
            let config = &topic.config;
            let config = TopicConfig { perm: config.perm & mask, ..config.clone() };
            (config.topic_name.clone(), config)
        });
        let body = RegisterBrokerBody {
            filter_server_list: Vec::new(),
            topic_config_serialize_wrapper: TopicConfigSerializeWrapper {
                data_version: version,
                mapping_data_version: mapping_version,
                topic_config_table: topics.collect(),
                topic_queue_mapping_info_map: mappings,
                ..TopicConfigSerializeWrapper::default()
            },
        };
        let plain = may_be_plain.then(|| json::to_vec(&body));
        let plain = plain.filter(|plain| plain.len() <= UNCOMPRESSED_LEN_MAX);
        let compressed = plain.is_none();
        let body = plain.unwrap_or_else(|| body.encode_compressed(VERSION));
        Self { crc: body_crc(&body) as i32, bytes: body.into(), compressed }
    }
}

impl BrokerIdentity {
    pub(crate) fn registration(
        &self,
        broker_id: i64,
        version: DataVersion,
        body: EncodedRegisterBody,
    ) -> Registration {
        let header = RegisterBroker {
            broker_name: self.name.as_str().into(),
            broker_addr: self.address.as_str().into(),
            cluster_name: self.cluster_name.as_str().into(),
            ha_server_addr: self.ha_server_addr.as_str().into(),
            broker_id,
            heartbeat_timeout_millis: None,
            enable_acting_master: Some(false),
            compressed: Some(body.compressed),
            body_crc32: Some(body.crc),
            zone_name: None,
            external_addr: None,
            is_complete: None,
        };
        Registration { header, body: body.bytes, version }
    }

    /// Request 104, for every name server.
    pub(crate) fn unregistration(&self, broker_id: i64) -> UnregisterBroker {
        UnregisterBroker {
            broker_name: self.name.as_str().into(),
            broker_addr: self.address.as_str().into(),
            cluster_name: self.cluster_name.as_str().into(),
            broker_id,
        }
    }
}

/// The ordered topics in a name server's answer to a registration.
pub(crate) fn ordered_topics(body: &[u8]) -> Vec<String> {
    if body.is_empty() {
        return Vec::new();
    }
    match json::from_slice::<KvTable>(body) {
        Ok(table) => table.table.into_keys().collect(),
        Err(error) => {
            skua_coverage::warn!(%error, "a name server's list of ordered topics cannot be read");
            Vec::new()
        }
    }
}
