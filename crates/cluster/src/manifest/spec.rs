//! The settings of a topic, a group and a user, with their keys in the file.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use serde_json::{Value, json};
use skua_acl::yaml::{YamlError, YamlNode};
use skua_acl::{IpNetwork, Resource};
use skua_protocol::QueueCount;
use skua_protocol::attributes::{self, Attribute, Attributes, GROUP_ATTRIBUTES, TOPIC_ATTRIBUTES};
use skua_protocol::body::{
    CLEANUP_POLICY, CustomizedRetryPolicy, ExponentialRetryPolicy, GroupRetryPolicy,
    GroupRetryPolicyType, PERM_INHERIT, PolicyEntryInfo, QUEUE_TYPE, SimpleSubscriptionData,
    SubscriptionGroupConfig, TopicConfig, TopicFilterType,
};
use skua_protocol::names::{self, MESSAGE_TYPE, SEND_LIMIT_ATTRIBUTE, SystemTopics, shown};

use super::members::{self, YamlMapping};
use crate::access::{self, AclRule};
use crate::model::Software;
use crate::topics::{self, DEFAULT_QUEUE_COUNT, TopicPermission};

const INT_RANGE: std::ops::RangeInclusive<i32> = i32::MIN..=i32::MAX;
const LONG_RANGE: std::ops::RangeInclusive<i64> = i64::MIN..=i64::MAX;
const QUEUE_COUNT_RANGE: std::ops::RangeInclusive<i32> = 0..=QueueCount::MAX;

pub(crate) trait ResourceSpec: Clone + Default + PartialEq {
    const NOUN: &'static str;

    fn check_name(name: &str) -> Result<(), String>;

    fn read(members: &YamlMapping<'_>) -> Result<Self, YamlError>;

    /// All keys with their values. A value is null if it is not set.
    fn settings(&self) -> Vec<(&'static str, Value)>;

    /// These settings as a broker would keep them. `old` has its present settings.
    fn fitted(&self, _software: Software, _old: Option<&Self>) -> Self {
        self.clone()
    }

    /// The settings that a file need not name.
    fn implied(&self) -> Self {
        Self::default()
    }

    /// The settings that a file must name.
    fn own_settings(&self) -> Vec<(&'static str, Value)> {
        let changes = self.implied().differences(self);
        changes.into_iter().map(|(key, _, value)| (key, value)).collect()
    }

    /// The keys whose values differ, with the own value and that of `new`.
    fn differences(&self, new: &Self) -> Vec<(&'static str, Value, Value)> {
        let pairs = self.settings().into_iter().zip(new.settings());
        pairs
            .filter(|(old, new)| old != new)
            .map(|((key, old), (_, new))| (key, old, new))
            .collect()
    }
}

/// Checks an attribute with the table that Skua's brokers use.
fn check_attribute(
    known: &[Attribute],
    name: &str,
    value: &str,
    line: usize,
) -> Result<(), YamlError> {
    let names = Vec::from_iter(known.iter().map(|it| it.name));
    if !names.contains(&name) {
        return Err(members::unknown(line, "attribute", name, &names));
    }
    let asked = Attributes::from([(format!("+{name}"), shown(value))]);
    let checked = attributes::alter(known, None, &asked);
    checked.map(drop).map_err(|cause| YamlError::new(line, cause.to_string()))
}

fn read_attributes(
    members: &YamlMapping<'_>,
    known: &[Attribute],
) -> Result<Attributes, YamlError> {
    let mut all = Attributes::new();
    let Some(table) = members.get("attributes") else { return Ok(all) };
    for (name, node) in members::pairs(table)? {
        let value = members::text(name, node)?;
        check_attribute(known, name, &value, node.line)?;
        all.insert(name.to_owned(), value);
    }
    Ok(all)
}

/// The settings of a topic, without its name.
#[derive(Clone, PartialEq)]
pub struct TopicSpec(pub TopicConfig);

/// The bits of `perm` that the file has.
const PERM_BITS: i32 = TopicPermission::ReadWrite as i32 | PERM_INHERIT;
/// The values that these attributes have if they are not set.
const DEFAULT_ATTRIBUTES: [(&str, &str); 3] =
    [(MESSAGE_TYPE, "NORMAL"), (QUEUE_TYPE, "SimpleCQ"), (CLEANUP_POLICY, "DELETE")];

impl TopicSpec {
    pub(crate) fn of(config: TopicConfig) -> Self {
        Self(TopicConfig {
            topic_name: String::new(),
            read_queue_nums: config.read_queue_nums.get().max(0).into(),
            write_queue_nums: config.write_queue_nums.get().max(0).into(),
            ..config
        })
    }

    /// Whether brokers, proxies or groups own a topic of this name on every broker.
    pub(crate) fn is_system(name: &str) -> bool {
        static SYSTEM_TOPICS: std::sync::LazyLock<SystemTopics> =
            std::sync::LazyLock::new(|| SystemTopics::new("", "", None));
        SYSTEM_TOPICS.contains(name)
            || names::is_of_group(name)
            || name.starts_with(names::LMQ_PREFIX)
            || name.starts_with(names::SYSTEM_TOPIC_PREFIX_UPPER)
            // RocketMQ's proxy makes this topic.
            || name == "DefaultHeartBeatSyncerTopic"
    }
}

impl Default for TopicSpec {
    fn default() -> Self {
        Self(TopicConfig::new("", DEFAULT_QUEUE_COUNT, TopicPermission::ReadWrite as i32))
    }
}

impl ResourceSpec for TopicSpec {
    const NOUN: &'static str = "topic";

    fn check_name(name: &str) -> Result<(), String> {
        names::check_topic(name).map_err(|cause| cause.to_string())?;
        if Self::is_system(name) {
            return Err(format!("brokers manage the topic {name} themselves: remove the entry"));
        }
        Ok(())
    }

    fn read(members: &YamlMapping<'_>) -> Result<Self, YamlError> {
        let queues = members.number("queues", DEFAULT_QUEUE_COUNT, QUEUE_COUNT_RANGE)?;
        let access = members.word("access", &["read-write", "read", "write", "none"])?;
        let access = access.and_then(|word| TopicPermission::from_str(word, true).ok());
        let inherit = if members.flag("inherit", false)? { PERM_INHERIT } else { 0 };
        let filter = members.word("filterType", &["SINGLE_TAG", "MULTI_TAG"])?;
        let mut attributes = read_attributes(members, &TOPIC_ATTRIBUTES)?;
        if let Some(kind) = members.text("type")?.map(|kind| kind.to_uppercase()) {
            check_attribute(&TOPIC_ATTRIBUTES, MESSAGE_TYPE, &kind, members.line_of("type"))?;
            if attributes.insert(MESSAGE_TYPE.to_owned(), kind).is_some() {
                return Err(members.mistake("type", "give `type` or `message.type`, not both"));
            }
        }
        Ok(Self(TopicConfig {
            attributes,
            order: members.flag("order", false)?,
            perm: access.unwrap_or(TopicPermission::ReadWrite) as i32 | inherit,
            read_queue_nums: queues.into(),
            topic_filter_type: filter.and_then(TopicFilterType::from_name).unwrap_or_default(),
            topic_name: String::new(),
            topic_sys_flag: members.number("sysFlag", 0, INT_RANGE)?,
            write_queue_nums: members.number("writeQueues", queues, QUEUE_COUNT_RANGE)?.into(),
        }))
    }

    fn settings(&self) -> Vec<(&'static str, Value)> {
        let (config, mut attributes) = (&self.0, self.0.attributes.clone());
        let kind = attributes.remove(MESSAGE_TYPE).map(|kind| kind.to_lowercase());
        vec![
            ("queues", config.read_queue_nums.get().into()),
            ("writeQueues", config.write_queue_nums.get().into()),
            ("type", kind.into()),
            ("access", topics::access(config).into()),
            ("order", config.order.into()),
            ("attributes", json!(attributes)),
            ("inherit", (config.perm & PERM_INHERIT != 0).into()),
            ("filterType", config.topic_filter_type.name().into()),
            ("sysFlag", config.topic_sys_flag.into()),
        ]
    }

    fn fitted(&self, software: Software, old: Option<&Self>) -> Self {
        let mut new = self.0.clone();
        if let Some(Self(old)) = old {
            new.perm = new.perm & PERM_BITS | old.perm & !PERM_BITS;
            for (name, implied) in DEFAULT_ATTRIBUTES {
                let is_implied = |of: &Attributes| of.get(name).is_none_or(|it| it == implied);
                if is_implied(&old.attributes) && is_implied(&new.attributes) {
                    new.attributes.remove(name);
                    new.attributes
                        .extend(old.attributes.get(name).map(|it| (name.into(), it.clone())));
                }
            }
        }
        match software {
            Software::Skua => {}
            _ if software.is_rocketmq_4() => new.attributes.clear(),
            Software::RocketMq(_) => drop(new.attributes.remove(SEND_LIMIT_ATTRIBUTE)),
        }
        Self(new)
    }

    /// A file always names `queues`, because readers should not need to know its default.
    fn implied(&self) -> Self {
        let (read_queue_nums, write_queue_nums) = ((-1).into(), self.0.read_queue_nums);
        Self(TopicConfig { read_queue_nums, write_queue_nums, ..Self::default().0 })
    }
}

/// The settings of a group, without its name.
#[derive(Clone, Default, PartialEq)]
pub struct GroupSpec {
    pub config: SubscriptionGroupConfig,
    /// The topics that the group pops, with the number of queues that its consumers share.
    pub pop: BTreeMap<String, i32>,
    /// The topics that the group may not read.
    pub forbidden: BTreeSet<String>,
}

impl GroupSpec {
    /// Removes the parts of the retry policy that have no effect.
    pub(crate) fn of(config: SubscriptionGroupConfig) -> Self {
        let old = config.group_retry_policy;
        let mut policy = GroupRetryPolicy { kind: old.kind, ..GroupRetryPolicy::default() };
        match old.kind {
            GroupRetryPolicyType::Exponential => {
                policy.exponential_retry_policy =
                    Some(old.exponential_retry_policy.unwrap_or_default());
            }
            GroupRetryPolicyType::Customized => {
                policy.customized_retry_policy =
                    old.customized_retry_policy.filter(|it| !it.next.is_empty());
            }
        }
        let config = SubscriptionGroupConfig {
            group_name: String::new(),
            group_retry_policy: policy,
            retry_queue_nums: config.retry_queue_nums.get().max(0).into(),
            subscription_data_set: config.subscription_data_set.filter(|all| !all.is_empty()),
            ..config
        };
        Self { config, ..Self::default() }
    }

    pub(crate) fn is_system(name: &str) -> bool {
        // RocketMQ's proxy makes the second one.
        names::is_system_group(name) || name == "CID_DefaultHeartBeatSyncerTopic"
    }
}

fn read_retry_policy(node: &YamlNode) -> Result<GroupRetryPolicy, YamlError> {
    let keys = ["delaysMillis", "initialMillis", "maxMillis", "multiplier"];
    let (members, mut policy) = (YamlMapping::of(node, &keys)?, GroupRetryPolicy::default());
    let delays = members.list(keys[0], |node| members::number(keys[0], node, 0..=i64::MAX))?;
    match (delays, keys[1..].iter().find(|key| members.get(key).is_some())) {
        (Some(_), Some(key)) => {
            return Err(members.mistake(key, format!("give `delaysMillis` or `{key}`, not both")));
        }
        (None, Some(_)) => {
            let usual = ExponentialRetryPolicy::default();
            policy.kind = GroupRetryPolicyType::Exponential;
            policy.exponential_retry_policy = Some(ExponentialRetryPolicy {
                initial: members.number("initialMillis", usual.initial, 0..=i64::MAX)?,
                max: members.number("maxMillis", usual.max, 0..=i64::MAX)?,
                multiplier: members.number("multiplier", usual.multiplier, 0..=i64::MAX)?,
            });
        }
        (delays, None) => {
            policy.customized_retry_policy = delays.map(|next| CustomizedRetryPolicy { next });
        }
    }
    Ok(policy)
}

fn read_subscription(node: &YamlNode) -> Result<SimpleSubscriptionData, YamlError> {
    let members = YamlMapping::of(node, &["topic", "expression", "expressionType", "version"])?;
    Ok(SimpleSubscriptionData {
        topic: members.required("topic")?,
        expression: members.text("expression")?.unwrap_or("*".into()),
        expression_type: members.text("expressionType")?.unwrap_or("TAG".into()),
        version: members.number("version", 0, LONG_RANGE)?,
    })
}

fn read_topic_name(key: &str, node: &YamlNode) -> Result<String, YamlError> {
    let name = members::text(key, node)?;
    names::check_topic(&name).map_err(|cause| YamlError::new(node.line, cause.to_string()))?;
    Ok(name)
}

impl ResourceSpec for GroupSpec {
    const NOUN: &'static str = "group";

    fn check_name(name: &str) -> Result<(), String> {
        names::check_group(name).map_err(|cause| cause.to_string())?;
        if Self::is_system(name) {
            return Err(format!("brokers manage the group {name} themselves: remove the entry"));
        }
        Ok(())
    }

    fn read(members: &YamlMapping<'_>) -> Result<Self, YamlError> {
        let usual = SubscriptionGroupConfig::default();
        let policy = members.get("retryPolicy").map(read_retry_policy).transpose()?;
        let subscriptions = members.list("subscriptions", read_subscription)?;
        let (minutes, slow_id) =
            (usual.consume_timeout_minute, usual.which_broker_when_consume_slowly);
        let mut group = Self::of(SubscriptionGroupConfig {
            attributes: read_attributes(members, &GROUP_ATTRIBUTES)?,
            broker_id: members.number("brokerId", usual.broker_id, LONG_RANGE)?,
            consume_broadcast_enable: members.flag("broadcast", true)?,
            consume_enable: members.flag("enabled", true)?,
            consume_from_min_enable: members.flag("consumeFromMin", true)?,
            consume_message_orderly: members.flag("ordered", false)?,
            consume_timeout_minute: members.number("consumeTimeoutMinutes", minutes, INT_RANGE)?,
            group_name: String::new(),
            group_retry_policy: policy.unwrap_or_default(),
            group_sys_flag: members.number("sysFlag", 0, INT_RANGE)?,
            notify_consumer_ids_changed_enable: members.flag("notifyConsumers", true)?,
            retry_max_times: members.number("retries", usual.retry_max_times, -1..=i32::MAX)?,
            retry_queue_nums: members.number("retryQueues", 1, QUEUE_COUNT_RANGE)?.into(),
            subscription_data_set: subscriptions.map(BTreeSet::from_iter),
            which_broker_when_consume_slowly: members.number(
                "brokerIdWhenSlow",
                slow_id,
                LONG_RANGE,
            )?,
        });
        members.list("pop", |node| {
            let members = YamlMapping::of(node, &["topic", "shareQueues"])?;
            let topic = members.get("topic").ok_or_else(|| members.missing("topic"))?;
            let shared = members.number("shareQueues", 0, INT_RANGE)?;
            match group.pop.insert(read_topic_name("topic", topic)?, shared) {
                Some(_) => Err(members.mistake("topic", "`pop` has this topic already")),
                None => Ok(()),
            }
        })?;
        let forbidden =
            members.list("forbiddenTopics", |it| read_topic_name("forbiddenTopics", it))?;
        group.forbidden.extend(forbidden.into_iter().flatten());
        Ok(group)
    }

    fn settings(&self) -> Vec<(&'static str, Value)> {
        let (config, policy) = (&self.config, &self.config.group_retry_policy);
        let policy = match (&policy.exponential_retry_policy, &policy.customized_retry_policy) {
            (Some(it), _) => {
                json!({"initialMillis": it.initial, "maxMillis": it.max, "multiplier": it.multiplier})
            }
            (None, Some(it)) => json!({"delaysMillis": it.next}),
            (None, None) => Value::Null,
        };
        let pop =
            self.pop.iter().map(|(topic, count)| json!({"topic": topic, "shareQueues": count}));
        vec![
            ("enabled", config.consume_enable.into()),
            ("ordered", config.consume_message_orderly.into()),
            ("retries", config.retry_max_times.into()),
            ("retryQueues", config.retry_queue_nums.get().into()),
            ("retryPolicy", policy),
            ("broadcast", config.consume_broadcast_enable.into()),
            ("consumeFromMin", config.consume_from_min_enable.into()),
            ("consumeTimeoutMinutes", config.consume_timeout_minute.into()),
            ("brokerId", config.broker_id.into()),
            ("brokerIdWhenSlow", config.which_broker_when_consume_slowly.into()),
            ("notifyConsumers", config.notify_consumer_ids_changed_enable.into()),
            ("sysFlag", config.group_sys_flag.into()),
            ("attributes", json!(config.attributes)),
            ("subscriptions", json!(config.subscription_data_set)),
            ("pop", pop.collect()),
            ("forbiddenTopics", json!(self.forbidden)),
        ]
    }

    fn fitted(&self, software: Software, _: Option<&Self>) -> Self {
        if !software.is_rocketmq_4() {
            return self.clone();
        }
        let own = &self.config;
        Self::of(SubscriptionGroupConfig {
            broker_id: own.broker_id,
            consume_broadcast_enable: own.consume_broadcast_enable,
            consume_enable: own.consume_enable,
            consume_from_min_enable: own.consume_from_min_enable,
            notify_consumer_ids_changed_enable: own.notify_consumer_ids_changed_enable,
            retry_max_times: own.retry_max_times,
            retry_queue_nums: own.retry_queue_nums,
            which_broker_when_consume_slowly: own.which_broker_when_consume_slowly,
            ..SubscriptionGroupConfig::default()
        })
    }
}

/// The settings of a user. The type has no `Debug`, so that the password cannot be printed.
#[derive(Clone, Default, PartialEq)]
pub struct UserSpec {
    pub is_super: bool,
    pub is_disabled: bool,
    /// `None` if the file does not mention the rules of the user, or the broker does not show them.
    pub rules: Option<BTreeMap<RuleKey, RuleSpec>>,
    pub password_env: Option<String>,
    pub password_file: Option<String>,
    /// The content of that variable or file, or the password that a broker shows.
    pub password: Option<String>,
}

/// A user has one rule for each key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleKey {
    pub is_default: bool,
    pub resource: String,
}

#[derive(Clone, PartialEq)]
pub struct RuleSpec {
    pub denies: bool,
    /// In lower case.
    pub actions: BTreeSet<String>,
    pub from: BTreeSet<String>,
}

impl RuleSpec {
    pub(crate) fn of(AclRule { policy, rule, .. }: AclRule) -> (RuleKey, Self) {
        let is = |text: Option<String>, word| text.is_some_and(|it| it.eq_ignore_ascii_case(word));
        let resource = rule.resource.unwrap_or_default();
        let spec = Self {
            denies: is(rule.decision, "deny"),
            actions: rule.actions.iter().map(|action| action.to_lowercase()).collect(),
            from: rule.source_ips.into_iter().collect(),
        };
        (RuleKey { is_default: is(policy, "default"), resource }, spec)
    }

    pub(crate) fn to_rule(&self, user: &str, key: &RuleKey) -> AclRule {
        let actions = self.actions.iter().filter_map(|name| skua_acl::Action::from_name(name));
        AclRule {
            subject: access::subject(user),
            policy: Some(if key.is_default { "Default" } else { "Custom" }.to_owned()),
            rule: PolicyEntryInfo {
                actions: actions.map(|action| action.name().to_owned()).collect(),
                decision: Some(if self.denies { "Deny" } else { "Allow" }.to_owned()),
                resource: Some(key.resource.clone()),
                source_ips: self.from.iter().cloned().collect(),
            },
        }
    }

    /// This rule, with the actions and the addresses of `other` too.
    pub(crate) fn union(&self, other: &Self) -> Self {
        let is_for_all = self.from.is_empty() || other.from.is_empty();
        let from = if is_for_all { BTreeSet::new() } else { &self.from | &other.from };
        let mut actions = &self.actions | &other.actions;
        if actions.contains("all") {
            actions.retain(|action| action == "all");
        }
        Self { denies: self.denies, actions, from }
    }

    pub(crate) fn value(&self) -> Value {
        let mut value = json!({});
        value[if self.denies { "deny" } else { "allow" }] = json!(self.actions);
        if !self.from.is_empty() {
            value["from"] = json!(self.from);
        }
        value
    }

    fn read(node: &YamlNode) -> Result<(RuleKey, Self), YamlError> {
        const ACL_ACTIONS: [&str; 8] =
            ["pub", "sub", "create", "update", "delete", "get", "list", "all"];
        let members = YamlMapping::of(node, &["resource", "allow", "deny", "from", "default"])?;
        let given = members.required("resource")?;
        let resource = Resource::parse(&given).filter(|it| it.name.as_deref() != Some(""));
        let resource = resource.ok_or_else(|| {
            let forms = "Topic:NAME, Group:NAME, Cluster:NAME or *";
            members.mistake("resource", format!("`{}` is not {forms}", shown(&given)))
        })?;
        let actions =
            |key| members.list(key, |it| members::word(key, it, &ACL_ACTIONS).map(String::from));
        let (denies, actions) = match (actions("allow")?, actions("deny")?) {
            (Some(actions), None) if !actions.is_empty() => (false, actions),
            (None, Some(actions)) if !actions.is_empty() => (true, actions),
            _ => {
                return Err(
                    members.mistake("resource", "a rule needs actions in `allow` or in `deny`")
                );
            }
        };
        let from = members.list("from", |node| {
            let text = members::text("from", node)?;
            let cause =
                format!("`{}` is not an address, or a network such as 10.0.0.0/8", shown(&text));
            IpNetwork::parse(&text).map(|_| text).map_err(|_| YamlError::new(node.line, cause))
        })?;
        if from.as_ref().is_some_and(Vec::is_empty) {
            let cause = "`from` is empty. Name an address, or remove the key to mean all addresses";
            return Err(members.mistake("from", cause));
        }
        let key =
            RuleKey { is_default: members.flag("default", false)?, resource: resource.to_string() };
        let from = from.into_iter().flatten().collect();
        Ok((key, Self { denies, actions: actions.into_iter().collect(), from }))
    }
}

impl ResourceSpec for UserSpec {
    const NOUN: &'static str = "user";

    fn check_name(name: &str) -> Result<(), String> {
        if name.trim().is_empty() { Err("the name is blank".to_owned()) } else { Ok(()) }
    }

    fn read(members: &YamlMapping<'_>) -> Result<Self, YamlError> {
        let mut rules = BTreeMap::new();
        let has_rules = members.list("rules", |node| {
            let (key, rule) = RuleSpec::read(node)?;
            let cause = format!("the user has a rule for {} already", shown(&key.resource));
            rules.insert(key, rule).map_or(Ok(()), |_| Err(YamlError::new(node.line, cause)))
        })?;
        let (password_env, password_file) =
            (members.text("passwordEnv")?, members.text("passwordFile")?);
        if password_env.is_some() && password_file.is_some() {
            return Err(
                members.mistake("passwordFile", "give `passwordEnv` or `passwordFile`, not both")
            );
        }
        Ok(Self {
            is_super: members.flag("super", false)?,
            is_disabled: !members.flag("enabled", true)?,
            rules: has_rules.map(|_| rules),
            password_env,
            password_file,
            password: None,
        })
    }

    fn settings(&self) -> Vec<(&'static str, Value)> {
        let rule = |(key, rule): (&RuleKey, &RuleSpec)| {
            let mut value = rule.value();
            value["resource"] = key.resource.as_str().into();
            if key.is_default {
                value["default"] = true.into();
            }
            value
        };
        vec![
            ("super", self.is_super.into()),
            ("enabled", (!self.is_disabled).into()),
            ("passwordEnv", self.password_env.clone().into()),
            ("passwordFile", self.password_file.clone().into()),
            (
                "rules",
                self.rules.as_ref().map_or(Value::Null, |all| all.iter().map(rule).collect()),
            ),
        ]
    }
}
