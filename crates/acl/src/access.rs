//! The topics, groups and clusters that a request needs a right on.
//! [`RequestCode::right`](skua_protocol::RequestCode::right) says which right each request needs. This
//! module reads the names of topics and groups from the request.
//!
//! Java: the annotations of request headers and `DefaultAuthorizationContextBuilder`. Some requests
//! need a right here that Java does not ask for. `docs/reference/rights.md` has the right of each
//! request.
//!
//! An offset, an id or a key in a request can lead to a record of another topic. `of_record`
//! returns the rights for such a record.

use std::collections::HashSet;

use serde::de::DeserializeOwned;
use skua_protocol::body::{
    BatchAckBody, GroupsToDelete, HeartbeatData, LiteSubscription, LiteSubscriptions, LockBatch,
    MessageRequestModeConfig, QueryAssignmentBody, SubscriptionGroupConfig,
    SubscriptionGroupConfigList, TopicConfigList, TopicList,
};
use skua_protocol::names::{
    CHECK_MAX_TIME_TOPIC, CHECKPOINT_TOPIC, DLQ_PREFIX, DRAIN_GROUP_PREFIX, HALF_TOPIC,
    LITE_PREFIX, LMQ_PREFIX, NAME_LEN_MAX, OFFSET_MOVED_TOPIC, PREFIXED_TOPIC_LEN_MAX,
    REPLY_SUFFIX, RETRY_PREFIX, SCHEDULE_TOPIC, SELF_TEST_TOPIC, SYSTEM_TOPIC_PREFIX,
    SYSTEM_TOPIC_PREFIX_UPPER, TRACE_DATA_PREFIX, TRACE_TOPIC,
};
use skua_protocol::permission::{BodyResources, RequiredPermission, ResourceField};
use skua_protocol::properties::{ORIGIN_GROUP, REAL_TOPIC, RETRY_TOPIC};
use skua_protocol::record::Record;
use skua_protocol::{Command, RequestCode, json};

use crate::resource::{Action, ResourceType};
use Action::{Create, Delete, Get, Pub, Sub, Update};

/// The attribute in which a group that consumes lite topics names their parent topic.
const LITE_BIND_TOPIC_ATTRIBUTE: &str = "lite.bind.topic";

/// Prefixes of topics in which the broker keeps messages of all users.
const SYSTEM_PREFIXES: [&str; 2] = [SYSTEM_TOPIC_PREFIX, SYSTEM_TOPIC_PREFIX_UPPER];
const SYSTEM_TOPICS: [&str; 5] =
    [SCHEDULE_TOPIC, CHECK_MAX_TIME_TOPIC, OFFSET_MOVED_TOPIC, CHECKPOINT_TOPIC, SELF_TEST_TOPIC];
/// Topics for the traces of clients. Each client writes them with its own user.
const TRACE_TOPICS: [&str; 2] = [TRACE_TOPIC, TRACE_DATA_PREFIX];

/// A resource that a request needs a right on. The right to one of the actions is enough.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceAccess {
    pub kind: ResourceType,
    pub name: String,
    pub actions: &'static [Action],
}

impl ResourceAccess {
    /// A topic. For a lite topic, its parent.
    fn topic(name: &str, actions: &'static [Action]) -> Self {
        let parent = name.strip_prefix(LITE_PREFIX).and_then(|rest| rest.split('$').next());
        let parent = parent.filter(|parent| !parent.is_empty() && name.len() <= NAME_LEN_MAX);
        Self { kind: ResourceType::Topic, name: parent.unwrap_or(name).to_owned(), actions }
    }

    /// A group, with the name from the request.
    pub(crate) fn own_group(name: &str, actions: &'static [Action]) -> Self {
        Self { kind: ResourceType::Group, name: name.to_owned(), actions }
    }

    /// A group. For a retry topic, the group of this topic.
    fn group(name: &str, actions: &'static [Action]) -> Self {
        let name = match name.strip_prefix(RETRY_PREFIX) {
            Some(rest) => rest.strip_prefix(DLQ_PREFIX).unwrap_or(rest),
            None => name,
        };
        Self { kind: ResourceType::Group, name: name.to_owned(), actions }
    }

    /// A topic. For a retry topic, its group.
    pub(crate) fn topic_or_group(name: &str, actions: &'static [Action]) -> Self {
        if is_retry(name) { Self::group(name, actions) } else { Self::topic(name, actions) }
    }

    /// Returns true if the resource is a system topic with messages of all users. Rules for all
    /// topics do not allow access to such a topic; a rule must name it.
    pub(crate) fn is_of_system(&self) -> bool {
        if self.kind != ResourceType::Topic {
            return false;
        }
        let begins = |with: &[&str]| with.iter().any(|prefix| self.name.starts_with(prefix));
        let is_reply = self.name.ends_with(REPLY_SUFFIX);
        let is_system =
            is_reply || begins(&SYSTEM_PREFIXES) || SYSTEM_TOPICS.contains(&self.name.as_str());
        let is_open_to_senders = self.actions.contains(&Pub) && (is_reply || begins(&TRACE_TOPICS));
        is_system && !is_open_to_senders
    }

    /// The group in the name of a retry topic of the second form, `%RETRY%group+topic`. Java takes both names
    /// together as the name of a group, so a rule that denies the real group would not apply.
    fn popping_group(&self) -> Option<Self> {
        let is_group = self.kind == ResourceType::Group && !self.name.starts_with(LMQ_PREFIX);
        let (group, _) = self.name.split_once('+').filter(|_| is_group)?;
        Some(Self::own_group(group, self.actions))
    }

    /// Returns true for a change of the group that marks a drain. Such a group closes the broker.
    fn changes_drain_marker(&self) -> bool {
        self.kind == ResourceType::Group
            && self.name.starts_with(DRAIN_GROUP_PREFIX)
            && self.actions.iter().any(|action| matches!(action, Create | Update | Delete))
    }

    fn cluster(name: &str, actions: &'static [Action]) -> Self {
        Self { kind: ResourceType::Cluster, name: name.to_owned(), actions }
    }

    /// Returns the resource in the form of rules, for example `Topic:orders`.
    pub(crate) fn resource(&self) -> String {
        format!("{}:{}", self.kind.name(), self.name)
    }
}

/// The request does not say which resources it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnparsableRequest {
    #[error("parse authorization context error.")]
    Body,
    #[error("the field {0} is missing, so the server cannot check the rights")]
    Missing(&'static str),
    #[error("the name of a topic or a group has {0} bytes: accepted are {NAME_LEN_MAX}")]
    LongName(usize),
}

fn is_retry(topic: &str) -> bool {
    topic.starts_with(RETRY_PREFIX)
}

/// Returns the rights that `request` needs on a broker of `cluster`. The list is empty if every
/// known user may send the request.
///
/// # Errors
/// If the body contains the names of resources and cannot be read, or if a name is missing or too long.
pub(crate) fn accesses(
    request: &Command,
    cluster: &str,
) -> Result<Vec<ResourceAccess>, UnparsableRequest> {
    let Some(code) = RequestCode::from_i32(request.code) else { return Ok(Vec::new()) };
    let field = |name: &str| request.fields.get(name);
    // Java uses this text for a missing name. The handler then refuses the request.
    let named = |name: &str| field(name).unwrap_or("null");
    let mut wanted = match code.right() {
        RequiredPermission::Known => Vec::new(),
        RequiredPermission::Cluster(actions) | RequiredPermission::Users(actions) => {
            vec![ResourceAccess::cluster(cluster, actions)]
        }
        RequiredPermission::On(actions, names) => {
            let mut wanted = Vec::with_capacity(names.len());
            for name in names {
                on(request, actions, *name, &mut wanted)?;
            }
            wanted
        }
        // For retry topics, Java checks the producer group, which the sender can choose freely.
        RequiredPermission::Send(topic) => vec![send(named(topic))],
        RequiredPermission::Reply(topic) => match named(topic).strip_suffix(REPLY_SUFFIX) {
            Some(of) if of == cluster => Vec::new(),
            _ => vec![send(named(topic))],
        },
        RequiredPermission::Consume(actions) => {
            consume(named("topic"), named("consumerGroup"), actions)
        }
        RequiredPermission::Acknowledge => acknowledge(named("topic"), named("consumerGroup")),
        RequiredPermission::Route(topic) => vec![if is_retry(named(topic)) {
            ResourceAccess::group(named(topic), &[Sub, Get])
        } else {
            ResourceAccess::topic(named(topic), &[Pub, Sub, Get])
        }],
        RequiredPermission::Body(body) => in_body(body, &request.body)?,
    };
    // A rule with a prefix would allow such a name, and a handler might keep it.
    if let Some(long) = wanted.iter().find(|it| it.name.len() > NAME_LEN_MAX) {
        return Err(UnparsableRequest::LongName(long.name.len()));
    }
    for at in 0..wanted.len() {
        wanted.extend(wanted[at].popping_group());
    }
    if wanted.iter().any(ResourceAccess::changes_drain_marker) {
        wanted.push(ResourceAccess::cluster(cluster, &[Update]));
    }
    Ok(wanted)
}

fn on(
    request: &Command,
    actions: &'static [Action],
    named: ResourceField,
    wanted: &mut Vec<ResourceAccess>,
) -> Result<(), UnparsableRequest> {
    let value = |field| request.fields.get(field).ok_or(UnparsableRequest::Missing(field));
    match named {
        ResourceField::Topic(field) => {
            wanted.push(ResourceAccess::topic_or_group(value(field)?, actions))
        }
        ResourceField::Group(field) => {
            wanted.push(ResourceAccess::own_group(value(field)?, actions))
        }
        ResourceField::TopicList(field, separator) => {
            let names = value(field)?.split(separator).filter(|name| !name.is_empty());
            wanted.extend(names.map(|name| ResourceAccess::topic_or_group(name, actions)));
        }
        ResourceField::GroupList(field, separator) => {
            let names = value(field)?.split(separator).filter(|name| !name.is_empty());
            wanted.extend(names.map(|name| ResourceAccess::own_group(name, actions)));
        }
        ResourceField::Maybe(named) => {
            let (ResourceField::Topic(field)
            | ResourceField::Group(field)
            | ResourceField::TopicList(field, _)
            | ResourceField::GroupList(field, _)) = *named
            else {
                return on(request, actions, *named, wanted);
            };
            // A producer answers a broker's question with the topic of half messages. The handler
            // checks the real topic of the message.
            let ends_half = request.code == RequestCode::EndTransaction as i32;
            let names_one =
                |name: &str| !(name.trim().is_empty() || ends_half && name == HALF_TOPIC);
            if request.fields.get(field).is_some_and(names_one) {
                on(request, actions, *named, wanted)?;
            }
        }
    }
    Ok(())
}

/// Returns the rights that the sender of request `code` needs for a record that the handler found by an
/// offset, an id or a key. They are the rights of the request's row, on the record's real topic.
///
/// The real topic of a half message, a delayed message or a timer message is the topic that gets the
/// message later. A message in a retry topic needs rights on its group and on its first topic.
pub(crate) fn of_record(code: i32, record: &Record<'_>) -> Vec<ResourceAccess> {
    let actions = match RequestCode::from_i32(code).map(RequestCode::right) {
        Some(RequiredPermission::On(actions, _)) => actions,
        // Other requests do not find records in this way.
        _ => &[Get],
    };
    let [real, origin, group] =
        record.properties().get_each([REAL_TOPIC, RETRY_TOPIC, ORIGIN_GROUP]);
    let stored = ResourceAccess::topic_or_group(record.topic(), actions);
    // In other topics, the sender can set this property freely.
    let topic = real.filter(|_| stored.is_of_system()).unwrap_or(record.topic());
    if let Some(group) = group
        && let Some(first) = popped_from(topic, group)
    {
        // A shortened name does not tell its first topic.
        let first = (topic.len() < PREFIXED_TOPIC_LEN_MAX).then_some(first);
        let first = first.map(|first| ResourceAccess::topic_or_group(first, actions));
        return first.into_iter().chain([ResourceAccess::own_group(group, actions)]).collect();
    }
    let mut wanted = vec![ResourceAccess::topic_or_group(topic, actions)];
    if is_retry(topic) {
        wanted.extend(group.map(|group| ResourceAccess::own_group(group, actions)));
        wanted.extend(origin.map(|origin| ResourceAccess::topic_or_group(origin, actions)));
    }
    wanted
}

/// The first topic of the messages in `topic`, if this is the retry topic for pops of `group`:
/// `%RETRY%group_first` or `%RETRY%group+first`. Java takes both names together as the name of a group.
fn popped_from<'a>(topic: &'a str, group: &str) -> Option<&'a str> {
    topic.strip_prefix(RETRY_PREFIX)?.strip_prefix(group)?.strip_prefix(['_', '+'])
}

fn acknowledge(topic: &str, group: &str) -> Vec<ResourceAccess> {
    let own = ResourceAccess::own_group(group, &[Sub]);
    // A group may always acknowledge its own messages.
    if topic.strip_prefix(RETRY_PREFIX) == Some(group) || popped_from(topic, group).is_some() {
        vec![own]
    } else {
        vec![own, ResourceAccess::topic_or_group(topic, &[Sub])]
    }
}

/// Reads names from a body. This uses the same type as the handler, so that both see the same
/// names.
fn in_body(body: BodyResources, bytes: &[u8]) -> Result<Vec<ResourceAccess>, UnparsableRequest> {
    fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, UnparsableRequest> {
        json::from_slice(bytes).map_err(|_| UnparsableRequest::Body)
    }
    Ok(match body {
        BodyResources::Heartbeat => {
            heartbeat(&HeartbeatData::decode(bytes).map_err(|_| UnparsableRequest::Body)?)
        }
        BodyResources::Assignment => {
            let asked: QueryAssignmentBody = read(bytes)?;
            consume(&asked.topic, &asked.consumer_group, &[Sub])
        }
        BodyResources::QueueLocks => lock(&read(bytes)?),
        BodyResources::Acknowledgements => batch_ack(&read(bytes)?),
        BodyResources::LiteSubscriptions => lite(read(bytes)?),
        BodyResources::Topics => topics(&read(bytes)?),
        BodyResources::OneGroup => group(&read(bytes)?).collect(),
        BodyResources::Groups => groups(&read(bytes)?),
        BodyResources::DeletedTopics => {
            let names = read::<TopicList>(bytes)?.topic_list;
            names.iter().map(|name| ResourceAccess::topic_or_group(name, &[Delete])).collect()
        }
        BodyResources::DeletedGroups => {
            let names = read::<GroupsToDelete>(bytes)?.group_name_list;
            names.iter().map(|name| ResourceAccess::own_group(name, &[Delete])).collect()
        }
        BodyResources::RequestMode => mode(&read(bytes)?),
    })
}

fn send(topic: &str) -> ResourceAccess {
    if is_retry(topic) {
        ResourceAccess::group(topic, &[Sub])
    } else {
        ResourceAccess::topic(topic, &[Pub])
    }
}

fn consume(topic: &str, group: &str, actions: &'static [Action]) -> Vec<ResourceAccess> {
    let topic = if is_retry(topic) {
        // Java checks only the named group, but the topic may belong to another group.
        ResourceAccess::group(topic, actions)
    } else {
        ResourceAccess::topic(topic, actions)
    };
    let group = ResourceAccess::own_group(group, actions);
    if topic == group { vec![group] } else { vec![topic, group] }
}

fn heartbeat(heartbeat: &HeartbeatData) -> Vec<ResourceAccess> {
    let mut wanted = Vec::new();
    for consumer in &heartbeat.consumer_data_set {
        wanted.push(ResourceAccess::own_group(&consumer.group_name, &[Sub]));
        let topics = consumer.subscription_data_set.iter().map(|of| of.topic.as_str());
        wanted.extend(
            topics.filter(|topic| !is_retry(topic)).map(|t| ResourceAccess::topic(t, &[Sub])),
        );
    }
    wanted
}

fn lock(lock: &LockBatch) -> Vec<ResourceAccess> {
    // The queues are sorted by topic.
    let mut topics: Vec<&str> = lock.mq_set.iter().map(|queue| queue.topic.as_str()).collect();
    topics.dedup();
    let topics = topics.into_iter().filter(|topic| !is_retry(topic));
    let group = ResourceAccess::group(&lock.consumer_group, &[Sub]);
    std::iter::once(group).chain(topics.map(|topic| ResourceAccess::topic(topic, &[Sub]))).collect()
}

fn batch_ack(batch: &BatchAckBody) -> Vec<ResourceAccess> {
    let (mut groups, mut topics) = (HashSet::new(), HashSet::new());
    let mut wanted = Vec::new();
    for ack in &batch.acks {
        if groups.insert(&ack.consumer_group) {
            wanted.push(ResourceAccess::group(&ack.consumer_group, &[Sub]));
        }
        if topics.insert(&ack.topic) {
            wanted.push(ResourceAccess::topic(&ack.topic, &[Sub]));
        }
    }
    wanted
}

fn topics(list: &TopicConfigList) -> Vec<ResourceAccess> {
    let topics = list.topic_config_list.iter();
    topics.map(|topic| ResourceAccess::topic_or_group(&topic.topic_name, &[Create])).collect()
}

/// A group that consumes lite topics gets notices about them, so binding it needs a right on their
/// parent.
fn group(config: &SubscriptionGroupConfig) -> impl Iterator<Item = ResourceAccess> {
    let own = ResourceAccess::own_group(&config.group_name, &[Create, Update]);
    let is_bound = |name: &str| name.trim_start_matches(['+', '-']) == LITE_BIND_TOPIC_ATTRIBUTE;
    let parent = config.attributes.iter().find(|(name, _)| is_bound(name));
    let parent = parent.filter(|(_, topic)| !topic.is_empty());
    [own].into_iter().chain(parent.map(|(_, topic)| ResourceAccess::topic(topic, &[Sub])))
}

fn groups(list: &SubscriptionGroupConfigList) -> Vec<ResourceAccess> {
    list.group_config_list.iter().flat_map(group).collect()
}

fn lite(body: LiteSubscriptions) -> Vec<ResourceAccess> {
    let entries = body.subscription_set.into_iter().flatten();
    let of_one = |entry: LiteSubscription| {
        let group = entry.group.map(|group| ResourceAccess::group(&group, &[Sub]));
        let topic = entry.topic.map(|topic| ResourceAccess::topic(&topic, &[Sub]));
        [group, topic].into_iter().flatten()
    };
    entries.flat_map(of_one).collect()
}

fn mode(body: &MessageRequestModeConfig) -> Vec<ResourceAccess> {
    vec![ResourceAccess::group(&body.consumer_group, &[Update])]
}

#[cfg(test)]
mod tests;
