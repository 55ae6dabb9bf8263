//! The things that administrative requests change, and their values as text.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skua_protocol::body::{
    AclInfo, GroupsToDelete, MessageRequestModeConfig, SubscriptionGroupConfig,
    SubscriptionGroupConfigList, TopicConfigList, TopicList,
};
use skua_protocol::sync::lock;
use skua_protocol::{Command, json};

use super::RequestContext;
use crate::broker::Broker;
use crate::group_queue::GroupQueue;
use crate::topic_table::attributes::{HANDLED_OFFSET_ATTRIBUTE, HANDLED_RESENT_ATTRIBUTE};

/// The values of a target by name. Empty if the target does not exist.
pub(crate) type AuditValues = BTreeMap<String, String>;

/// The kind of thing that a request changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditTargetKind {
    Topic,
    TopicList,
    Group,
    GroupList,
    NamedGroup,
    DeletedTopics,
    DeletedGroups,
    Offsets,
    ClonedOffsets,
    Skipped,
    DeadLetters,
    Readable,
    RequestMode,
    User,
    Rules,
    Configuration,
    ColdData,
    FailedDeletions,
    /// The store's files, with the action's name.
    Files(&'static str),
    /// The broker's role, with the action's name.
    Role(&'static str),
    /// The leader and the members of the broker's group.
    Members,
}

/// One thing that a request may change. Pairs of names are a group and a topic.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum AuditTarget {
    Topic(String),
    Group(String),
    Offsets(String, String),
    /// The offset in the queue with this id.
    Skipped(String, String, i32),
    /// The mark in the dead letters of a group.
    DeadLetters(String),
    Subscription(String, String),
    User(String),
    Rules(String),
    Configuration,
    ColdData,
    FailedDeletions,
    /// Work on the store's files, with the action's name.
    Files(&'static str),
}

/// The handler refuses a body that cannot be read, so nothing changes then.
fn body<T: DeserializeOwned + Default>(request: &Command) -> T {
    json::from_slice(&request.body).unwrap_or_default()
}

impl AuditTargetKind {
    pub(crate) fn targets(self, call: &RequestContext<'_>, request: &Command) -> Vec<AuditTarget> {
        let field = |name| request.fields.get(name).unwrap_or_default().to_owned();
        let mut targets = match self {
            Self::Topic => vec![AuditTarget::Topic(field("topic"))],
            Self::TopicList => {
                let topics = body::<TopicConfigList>(request).topic_config_list.into_iter();
                topics.map(|topic| AuditTarget::Topic(topic.topic_name)).collect()
            }
            Self::Group => {
                vec![AuditTarget::Group(body::<SubscriptionGroupConfig>(request).group_name)]
            }
            Self::GroupList => {
                let groups = body::<SubscriptionGroupConfigList>(request).group_config_list;
                groups.into_iter().map(|group| AuditTarget::Group(group.group_name)).collect()
            }
            Self::DeletedTopics => {
                body::<TopicList>(request).topic_list.into_iter().map(AuditTarget::Topic).collect()
            }
            Self::DeletedGroups => body::<GroupsToDelete>(request)
                .group_name_list
                .into_iter()
                .map(AuditTarget::Group)
                .collect(),
            Self::NamedGroup => vec![AuditTarget::Group(field("groupName"))],
            Self::Offsets => vec![AuditTarget::Offsets(field("group"), field("topic"))],
            Self::Skipped => {
                let queue = field("queueId").parse().unwrap_or(-1);
                vec![AuditTarget::Skipped(field("group"), field("topic"), queue)]
            }
            Self::DeadLetters => vec![AuditTarget::DeadLetters(field("group"))],
            Self::ClonedOffsets => {
                let (only, to) = (field("topic"), skua_protocol::names::shown(&field("destGroup")));
                let mut topics = call.broker.tables.offsets.topics_of(&field("srcGroup"));
                topics.retain(|topic| only.is_empty() || *topic == only);
                topics.into_iter().map(|topic| AuditTarget::Offsets(to.clone(), topic)).collect()
            }
            Self::Readable => vec![AuditTarget::Subscription(field("group"), field("topic"))],
            Self::RequestMode => {
                let mode: MessageRequestModeConfig = body(request);
                vec![AuditTarget::Subscription(mode.consumer_group, mode.topic)]
            }
            Self::User => vec![AuditTarget::User(field("username"))],
            Self::Rules => {
                let subjects = [Some(field("subject")), body::<AclInfo>(request).subject];
                subjects.into_iter().flatten().map(AuditTarget::Rules).collect()
            }
            Self::Configuration => vec![AuditTarget::Configuration],
            Self::ColdData => vec![AuditTarget::ColdData],
            Self::FailedDeletions => vec![AuditTarget::FailedDeletions],
            Self::Files(action) => vec![AuditTarget::Files(action)],
            Self::Role(_) | Self::Members => Vec::new(),
        };
        targets.sort();
        targets.dedup();
        targets
    }
}

impl AuditTarget {
    pub(crate) fn values(&self, broker: &Broker) -> AuditValues {
        let mut values = AuditValues::new();
        match self {
            // A deletion that has started counts as done.
            Self::Topic(name) if broker.deletions.check_topic_stays(name).is_err() => {}
            Self::Group(name) if broker.deletions.check_group_stays(name).is_err() => {}
            Self::Topic(name) => {
                add(
                    &mut values,
                    "",
                    broker.tables.topics.get(name).as_ref().map(|topic| &topic.config),
                );
                if let Some(mapping) = broker.tables.static_topics.get(name) {
                    // As one tree of values, the queues would need thirty times their text.
                    let mut rest = (*mapping).clone();
                    for (queue, items) in std::mem::take(&mut rest.hosted_queues) {
                        let items = skua_protocol::json::to_string(&items);
                        values.insert(format!("mapping.hostedQueues.{queue}"), items);
                    }
                    add(&mut values, "mapping", rest);
                }
                values.remove("topicName");
            }
            Self::Group(name) => {
                add(&mut values, "", broker.tables.groups.get(name).as_deref());
                values.remove("groupName");
            }
            Self::Offsets(group, topic) => {
                for (queue, offset) in broker.tables.offsets.committed_queues(group, topic) {
                    add(&mut values, &format!("queue {queue}"), offset);
                }
            }
            Self::Skipped(group, topic, queue) => {
                let key = GroupQueue { topic: topic.as_str(), group, queue: *queue };
                add(&mut values, &format!("queue {queue}"), broker.tables.offsets.committed(key));
            }
            Self::DeadLetters(group) => {
                let topic = broker.tables.topics.get(&skua_protocol::names::dlq_topic(group));
                for name in [HANDLED_OFFSET_ATTRIBUTE, HANDLED_RESENT_ATTRIBUTE] {
                    add(&mut values, name, topic.as_ref().and_then(|it| it.number::<i64>(name)));
                }
            }
            Self::Subscription(group, topic) => {
                add(&mut values, "readable", broker.tables.groups.may_read(group, topic));
                add(&mut values, "", broker.tables.modes.get(topic, group));
            }
            Self::User(name) => {
                let acl_table = broker.acl_table().load();
                add(&mut values, "", acl_table.user(name).map(|user| user.info_with_password()));
                values.remove("username");
            }
            Self::Rules(subject) => {
                let acl = broker.acl_table().load().acl(Some(subject)).ok().flatten();
                for policy in acl.unwrap_or_default().policies {
                    let kind = policy.policy_type.filter(|kind| kind != "Custom");
                    let kind = kind.map(|kind| format!(" ({kind})")).unwrap_or_default();
                    for entry in policy.entries {
                        let decision = entry.decision.unwrap_or_default();
                        let mut rule = format!("{decision} {}", entry.actions.join("+"));
                        if !entry.source_ips.is_empty() {
                            rule += &format!(" from {}", entry.source_ips.join("+"));
                        }
                        // The resource of a custom rule can end like `kind`, and must not hide a rule.
                        let key = entry.resource.unwrap_or_default() + &kind;
                        values
                            .entry(key)
                            .and_modify(|it| *it += &format!("; {rule}"))
                            .or_insert(rule);
                    }
                }
            }
            Self::Configuration => {
                let settings = broker.settings();
                values = settings.pairs();
                // `pairs` leaves out the keys of access control and TLS.
                values.extend(settings.changes().map(|(key, value)| (key.into(), value.into())));
            }
            Self::ColdData => add(&mut values, "", lock(&broker.cold_data).configured()),
            Self::FailedDeletions => {
                values.extend(
                    broker.deletions.failed_names().into_iter().map(|it| (it, "failed".into())),
                );
            }
            Self::Files(_) => {}
        }
        values
    }

    pub(crate) fn is_secret(&self, key: &str) -> bool {
        matches!(self, Self::User(_) | Self::Configuration) && skua_config::is_secret(key)
    }

    /// The action and the target of an entry.
    pub(crate) fn title(
        &self,
        broker: &Broker,
        old: &AuditValues,
        new: &AuditValues,
    ) -> (String, String) {
        let verb = match (old.is_empty(), new.is_empty()) {
            (true, _) => "create",
            (_, true) => "delete",
            _ => "change",
        };
        match self {
            Self::Topic(name) => (format!("{verb} topic"), name.clone()),
            Self::Group(name) => (format!("{verb} group"), name.clone()),
            Self::User(name) => (format!("{verb} user"), name.clone()),
            Self::Rules(subject) => (format!("{verb} rules"), subject.clone()),
            Self::Offsets(group, topic) => ("reset offsets".into(), format!("{group}@{topic}")),
            Self::Skipped(group, topic, _) => ("skip message".into(), format!("{group}@{topic}")),
            Self::DeadLetters(group) => {
                let is_resent = new.get(HANDLED_RESENT_ATTRIBUTE).is_some_and(|count| count != "0");
                let verb = if is_resent { "resend" } else { "dismiss" };
                (format!("{verb} dead letters"), group.clone())
            }
            Self::Subscription(group, topic) => {
                ("change subscription".into(), format!("{group}@{topic}"))
            }
            Self::Configuration => ("change configuration".into(), broker.identity.name.clone()),
            Self::ColdData => ("change cold data limits".into(), broker.identity.name.clone()),
            Self::FailedDeletions => ("drop failed deletions".into(), broker.identity.name.clone()),
            Self::Files(action) => ((*action).into(), broker.identity.name.clone()),
        }
    }
}

/// Adds a value. The members of an object are added one by one, as `name.member`.
fn add(values: &mut AuditValues, name: &str, value: impl Serialize) {
    let text = match serde_json::to_value(value).unwrap_or_default() {
        Value::Null => return,
        Value::Object(members) => {
            let dot = if name.is_empty() { "" } else { "." };
            for (member, value) in members {
                add(values, &format!("{name}{dot}{member}"), value);
            }
            return;
        }
        Value::String(text) => text,
        other => other.to_string(),
    };
    values.insert(name.to_owned(), text);
}
