//! Topics (17, 18, 21, 215, 300, 305, 343 and 351).

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::ops::Range;

use serde::Serialize;
use skua_config::Settings;
use skua_protocol::body::{
    DataVersion, GroupList, TopicConfig, TopicConfigList, TopicFilterType, TopicList,
};
use skua_protocol::permission::Action;
use skua_protocol::request::{
    DeleteTopicInBroker, GetAllTopicConfig, GetAllTopicConfigResponse, GetTopicConfig,
    QueryTopicConsumeByWho, QueryTopicsByConsumer, UpdateAndCreateTopic,
};
use skua_protocol::{Command, json, names};

use super::context::{HandlerOutcome, HandlerResult, RequestContext};
use super::deletion;
use super::retries::RetryUser;
use crate::broker::Broker;
use crate::broker::deletion::{DELETED_NAMES_MAX, DeletionBatch};
use crate::client::sender;
use crate::error::RequestError;
use crate::static_topics::Mapping;
use crate::tables::quota::{Table, TableEntry};
use crate::topic_table::attributes::{
    self, MESSAGE_TYPE, MESSAGE_TYPE_MIXED, RESERVE_TIME_ATTRIBUTE,
};

/// Creates or changes a topic.
pub(crate) fn update(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let header: UpdateAndCreateTopic = request.header()?;
    let filter_type = TopicFilterType::from_name(&header.topic_filter_type);
    let text = header.attributes.as_deref().unwrap_or_default();
    let config = TopicConfig {
        attributes: attributes::parse(text)
            .map_err(|error| RequestError::UpdateTopic(error.into()))?,
        order: header.order,
        perm: header.perm,
        read_queue_nums: header.read_queue_nums.into(),
        topic_filter_type: filter_type.ok_or_else(|| RequestError::Parameter {
            name: "topicFilterType",
            value: header.topic_filter_type.to_string(),
            accepted: "SINGLE_TAG, MULTI_TAG",
        })?,
        topic_name: header.topic.to_string(),
        topic_sys_flag: header.topic_sys_flag.unwrap_or(0),
        write_queue_nums: header.write_queue_nums.into(),
    };
    change(call, &request, vec![config], false)
}

pub(crate) fn update_list(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let list: TopicConfigList = json::from_slice(&request.body)?;
    let skua_protocol::request::UpdateAndCreateTopicList { only_existing } = request.header()?;
    change(call, &request, list.topic_config_list, only_existing == Some(true))
}

/// Checks the sender's right to all groups that share a retry topic.
fn check_shared(
    call: &RequestContext<'_>,
    request: &Command,
    topic: &str,
    actions: &'static [Action],
) -> Result<(), RequestError> {
    let (broker, from) = (call.broker, sender(&**call.peer, request));
    let Some(user) = RetryUser::of(broker, request, topic, || from) else { return Ok(()) };
    user.check_change(broker, actions).map_err(|refusal| broker.deny(request, from, refusal))
}

fn change(
    call: &RequestContext<'_>,
    request: &Command,
    configs: Vec<TopicConfig>,
    only_existing: bool,
) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let settings = broker.settings();
    for config in &configs {
        check_name(broker, &config.topic_name)?;
        check_shared(call, request, &config.topic_name, &[Action::Create])?;
        let message_type = config.attributes.get(&format!("+{MESSAGE_TYPE}"));
        if !settings.broker.enable_mixed_message_type
            && message_type.is_some_and(|value| value == MESSAGE_TYPE_MIXED)
        {
            return Err(RequestError::MixedType);
        }
        let hours = config
            .attributes
            .get(&format!("+{RESERVE_TIME_ATTRIBUTE}"))
            .and_then(|it| it.parse().ok());
        let limit = settings.store.file_reserved_time;
        if let Some(hours) =
            hours.filter(|hours| *hours > i64::from(limit) && broker.tiered.is_none())
        {
            return Err(RequestError::ReserveTime { hours, limit });
        }
        for (name, queues) in [
            ("readQueueNums", config.read_queue_nums.get()),
            ("writeQueueNums", config.write_queue_nums.get()),
        ] {
            if queues < 0 {
                let value = queues.to_string();
                return Err(RequestError::Parameter { name, value, accepted: "a number from 0" });
            }
        }
    }
    let same = |config: &TopicConfig| {
        let there =
            broker.tables.topics.get(&config.topic_name).filter(|there| there.config == *config);
        there.inspect(|there| broker.tables.topics.note_use(there)).is_some()
    };
    if configs.iter().all(same) {
        return Ok(Command::success());
    }
    broker.tables.topics.update_some(configs, only_existing, &call.table_writer(), now)?;
    broker.queues().tell_store_topic_kinds();
    Ok(Command::success())
}

fn check_name(broker: &Broker, topic: &str) -> Result<(), RequestError> {
    names::check_topic(topic)?;
    broker.deletions.check_topic_stays(topic)?;
    check_not_system(broker, topic)
}

fn check_not_system(broker: &Broker, topic: &str) -> Result<(), RequestError> {
    let checked = broker.settings().broker.validate_system_topic_when_update_topic;
    if checked && broker.system_topics.contains(topic) || topic == names::METADATA_TOPIC {
        return Err(RequestError::SystemTopic(topic.to_owned()));
    }
    Ok(())
}

/// Deletes a topic with its messages and offsets. Also deletes the retry topics of pop, if
/// configured.
pub(crate) fn delete(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let header: DeleteTopicInBroker = request.header()?;
    delete_all(call, &request, &[&header.topic])
}

pub(crate) fn delete_list(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let list: TopicList = json::from_slice(&request.body)?;
    let topics: Vec<&str> = list.topic_list.iter().map(|topic| &**topic).collect();
    check_deletions("topicList", topics.len())?;
    delete_all(call, &request, &topics)
}

/// Limits the names in a list, because each deletion waits for the disk.
pub(super) fn check_deletions(name: &'static str, count: usize) -> Result<(), RequestError> {
    if (1..=DELETED_NAMES_MAX).contains(&count) {
        return Ok(());
    }
    let value = format!("{count} names");
    Err(RequestError::Parameter { name, value, accepted: "1 to 1000 names" })
}

/// Deletes nothing if one name is refused.
fn delete_all(call: &RequestContext<'_>, request: &Command, names: &[&str]) -> HandlerOutcome {
    for topic in names {
        if topic.trim().is_empty() {
            return Err(RequestError::BlankTopic);
        }
        if !call.broker.deleter().can_exist(topic) {
            let accepted = "the name of a topic, with at most 255 bytes";
            let value = names::shown(topic);
            return Err(RequestError::Parameter { name: "topic", value, accepted });
        }
        check_not_system(call.broker, topic)?;
        check_shared(call, request, topic, &[Action::Delete])?;
    }
    let mut topics: BTreeSet<_> = names.iter().map(|topic| (*topic).to_owned()).collect();
    // The log keeps each deletion. Only that of an unknown name takes more room than it frees.
    let unknown = names.iter().filter(|topic| !call.broker.tables.topics.has_entry(topic));
    let entries = unknown.map(|topic| TableEntry::new(Table::Deletions, topic, 0));
    call.table_writer().admit(&Vec::from_iter(entries))?;
    topics.extend(call.broker.deleter().pop_retry_topics(&topics, &[].into()));
    deletion::serve(call, DeletionBatch { topics, ..DeletionBatch::default() })
}

/// Java: `TopicConfigAndQueueMapping`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ConfigAndMapping<'a> {
    #[serde(flatten)]
    config: &'a TopicConfig,
    #[serde(skip_serializing_if = "Option::is_none")]
    mapping_detail: Option<&'a Mapping>,
}

/// A topic's configuration. Has the mapping of a static topic, unless another broker asks.
pub(crate) fn get(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: GetTopicConfig = request.header()?;
    let Some(topic) = broker.tables.topics.get(&header.topic) else {
        return Err(RequestError::NoTopicConfig(names::shown(&header.topic)));
    };
    let logical = request.fields.get("lo") != Some("false");
    let mapping = broker.tables.static_topics.get(&header.topic).filter(|_| logical);
    let body = ConfigAndMapping { config: &topic.config, mapping_detail: mapping.as_deref() };
    Ok(Command::success().with_body(json::to_vec(&body)))
}

/// Returns all topics, or one page if the client asks for it.
pub(crate) fn get_all(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let broker = call.broker;
    let header: GetAllTopicConfig = request.header()?;
    let settings = &broker.settings();
    let (version, total) = (broker.tables.topics.version(), broker.tables.topics.count());
    let asked = PageRequest {
        first: header.topic_seq,
        version: header.data_version.as_deref(),
        max: header.max_topic_num,
    };
    let range = page(&asked, total, version, settings);
    let topics = broker.tables.topics.page(version, range.unwrap_or(0..usize::MAX));
    let mappings = broker.tables.static_topics.shared();
    let table = TopicTableBody {
        data_version: version,
        mapping_data_version: broker.tables.static_topics.version(),
        topic_config_table: topics.topic_config_table,
        topic_queue_mapping_detail_map: mappings.iter().map(|(of, it)| (&**of, &**it)).collect(),
        topic_queue_mapping_info_map: BTreeMap::new(),
    };
    let header = GetAllTopicConfigResponse { total_topic_num: i32::try_from(total).ok() };
    Ok(Command::success().with_header(&header).with_body(json::to_vec(&table)))
}

/// A [`TopicConfigSerializeWrapper`](skua_protocol::body::TopicConfigSerializeWrapper) that borrows the
/// mappings, because a tree of their values would need thirty times their text.
#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct TopicTableBody<'a> {
    data_version: DataVersion,
    mapping_data_version: DataVersion,
    topic_config_table: BTreeMap<String, TopicConfig>,
    topic_queue_mapping_detail_map: BTreeMap<&'a str, &'a Mapping>,
    topic_queue_mapping_info_map: BTreeMap<String, ()>,
}

/// The part of a table that a client asks for.
pub(crate) struct PageRequest<'a> {
    pub first: Option<i32>,
    /// The version of the client's earlier pages, as JSON.
    pub version: Option<&'a str>,
    pub max: Option<i32>,
}

/// The entries to return; `None`: all. If the table has changed since the last page, the client
/// gets the first page again.
pub(crate) fn page(
    asked: &PageRequest<'_>,
    total: usize,
    version: DataVersion,
    settings: &Settings,
) -> Option<Range<usize>> {
    let unpaged = asked.first.is_none() && asked.version.is_none() && asked.max.is_none();
    if unpaged || !settings.broker.enable_split_metadata {
        return None;
    }
    let same = asked
        .version
        .and_then(|text| json::from_slice::<DataVersion>(text.as_bytes()).ok())
        .is_some_and(|theirs| theirs == version);
    let first = if same { asked.first.unwrap_or(0) } else { 0 };
    let first = usize::try_from(first).unwrap_or(0).min(total);
    let limit = usize::try_from(settings.broker.split_metadata_size).unwrap_or(usize::MAX);
    let max = asked.max.map_or(limit, |max| usize::try_from(max).unwrap_or(0).min(limit));
    Some(first..first.saturating_add(max).min(total))
}

pub(crate) fn system_list(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let system = &call.broker.system_topics;
    let topic_list = system.iter().map(str::to_owned).collect();
    let body = TopicList { broker_addr: None, topic_list };
    Ok(Command::success().with_body(json::to_vec(&body)))
}

/// Groups that subscribe to a topic or have consumed it.
pub(crate) fn consumed_by(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let consumers = &call.broker.consumers;
    let offsets = &call.broker.tables.offsets;
    let header: QueryTopicConsumeByWho = request.header()?;
    let mut groups = consumers.groups_of_topic(&header.topic);
    groups.extend(offsets.groups_of(&header.topic));
    let body = GroupList { group_list: groups.into_iter().collect() };
    Ok(Command::success().with_body(json::to_vec(&body)))
}

/// Topics in which a group has committed offsets.
pub(crate) fn of_consumer(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let offsets = &call.broker.tables.offsets;
    let broker_addr = call.broker.identity.address.clone();
    let header: QueryTopicsByConsumer = request.header()?;
    let topic_list = offsets.topics_of(&header.group).into_iter().collect();
    let body = TopicList { broker_addr: Some(broker_addr), topic_list };
    Ok(Command::success().with_body(json::to_vec(&body)))
}
