//! Lite topics: small queues that belong to a parent topic.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::json;
use skua_cluster::client::route;
use skua_cluster::failure::AdminError;
use skua_cluster::time;
use skua_protocol::Millis;
use skua_protocol::body::{ConsumeOffset, TopicOffset};
use skua_protocol::names::LITE_PREFIX;
use skua_protocol::request::{
    GetBrokerLiteInfo, GetLiteClientInfo, GetLiteGroupInfo, GetLiteTopicInfo, GetParentTopicInfo,
    Request, TriggerLiteDispatch,
};

use crate::command::{CommandContext, SubCommand};
use crate::options::{OptionSpec, alternative, flag, required, value};
use crate::text::{self, Columns};

/// Default number of lite topics that getLiteGroupInfo prints.
const DEFAULT_TOP_K: i32 = 20;

pub(crate) const GET_BROKER_LITE_INFO: SubCommand = SubCommand {
    name: "getBrokerLiteInfo",
    about: "Get broker lite info.",
    example: "-b 192.168.0.1:10911",
    answer: &[
        "brokers.*.{storeType maxLmqNum currentLmqNum liteSubscriptionCount orderInfoCount",
        "cqTableSize offsetTableSize eventMapSize} brokers.*.topicMeta.* brokers.*.groupMeta.*",
    ],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "Broker address"),
            alternative("c", "cluster", "Cluster name"),
        ]),
        flag("d", "showDetail", "Show topic and group detail info"),
    ],
    run: |context| Box::pin(broker_info(context)),
};

pub(crate) const GET_PARENT_TOPIC_INFO: SubCommand = SubCommand {
    name: "getParentTopicInfo",
    about: "Get parent topic info.",
    example: "-p LiteTest",
    answer: &["brokers.*.{topic ttl liteTopicCount lmqNum groups[]}"],
    options: &[required("p", "parentTopic", "Parent topic name")],
    run: |context| Box::pin(parent_info(context)),
};

pub(crate) const GET_LITE_TOPIC_INFO: SubCommand = SubCommand {
    name: "getLiteTopicInfo",
    about: "Get lite topic info.",
    example: "-p LiteTest -l lite-1",
    answer: &[
        "brokers.*.subscriber[].{clientId group} brokers.*.topicOffset.*",
        "brokers.*.{shardingToBroker parentTopic liteTopic}",
    ],
    options: &[
        required("p", "parentTopic", "Parent topic name"),
        required("l", "liteTopic", "Lite topic name"),
        flag("s", "showClientId", "Show all clientId"),
    ],
    run: |context| Box::pin(topic_info(context)),
};

pub(crate) const GET_LITE_CLIENT_INFO: SubCommand = SubCommand {
    name: "getLiteClientInfo",
    about: "Get lite client info.",
    example: "-p LiteTest -g GroupTest -c 192.168.0.11@1",
    answer: &[
        "brokers.*.{parentTopic group clientId liteTopicCount lastAccessTime lastConsumeTime",
        "liteTopicSet[]}",
    ],
    options: &[
        required("p", "parentTopic", "Parent topic name"),
        required("g", "group", "Consumer group"),
        required("c", "clientId", "Client id"),
        flag("s", "showDetail", "Show details"),
    ],
    run: |context| Box::pin(client_info(context)),
};

pub(crate) const GET_LITE_GROUP_INFO: SubCommand = SubCommand {
    name: "getLiteGroupInfo",
    about: "Get lite group info.",
    example: "-p LiteTest -g GroupTest",
    answer: &[
        "parentTopic group liteTopic now brokers.*.{totalLagCount earliestUnconsumedTimestamp}",
        "brokers.*.liteTopicOffsetWrapper.* brokers.*.lagCountTopK[].{liteTopic lagCount",
        "earliestUnconsumedTimestamp} brokers.*.lagTimestampTopK[].{liteTopic lagCount",
        "earliestUnconsumedTimestamp}",
    ],
    options: &[
        required("p", "parentTopic", "Parent topic name"),
        required("g", "group", "Consumer group"),
        value("l", "liteTopic", "query lite topic detail"),
        value("k", "topK", "topK value of each broker"),
    ],
    run: |context| Box::pin(group_info(context)),
};

pub(crate) const TRIGGER_LITE_DISPATCH: SubCommand = SubCommand {
    name: "triggerLiteDispatch",
    about: "Trigger Lite Dispatch.",
    example: "-p LiteTest -g GroupTest",
    answer: &["brokers.*"],
    options: &[
        required("p", "parentTopic", "Parent topic name"),
        required("g", "group", "Consumer group"),
        value("c", "clientId", "clientId (optional)"),
        value("b", "brokerName", "brokerName (optional)"),
    ],
    run: |context| Box::pin(trigger(context)),
};

/// The answers of the parent topic's brokers, by broker name. If a broker fails, the failure is
/// printed and its answer is missing.
async fn ask<H: Request, T: serde::de::DeserializeOwned>(
    context: &CommandContext<'_>,
    header: &H,
) -> Result<BTreeMap<String, T>, AdminError> {
    let route = context.cluster.route(context.required("p")?).await?;
    let mut answers = BTreeMap::new();
    for broker in &route.broker_datas {
        let Some(addr) = route::any_addr(broker) else { continue };
        let answer = context.cluster.broker(addr, header).await;
        match answer.and_then(|answer| answer.json()) {
            Ok(body) => answers.extend([(broker.broker_name.clone(), body)]),
            Err(failure) => context.complain(&failure),
        }
    }
    Ok(answers)
}

/// A time, or the text `none` for zero.
fn time_or(at: i64, none: &str) -> String {
    if at > 0 { time::with_millis(Millis(at)) } else { none.to_owned() }
}

/// Java: `GetBrokerLiteInfoResponseBody`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct BrokerInfo {
    store_type: Option<String>,
    max_lmq_num: i32,
    current_lmq_num: i32,
    lite_subscription_count: i32,
    order_info_count: i32,
    cq_table_size: i32,
    offset_table_size: i32,
    event_map_size: i32,
    topic_meta: BTreeMap<String, i32>,
    group_meta: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Serialize)]
struct BrokerLiteInfoTable {
    brokers: BTreeMap<String, BrokerInfo>,
    #[serde(skip)]
    detailed: bool,
}

impl fmt::Display for BrokerLiteInfoTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#Broker:<30} {#Store Type:<17} {#Max LMQ:<10} {#Current LMQ:<14} {#SubscriptionCount:<20} {#OrderInfoCount:<17} {#CQTableSize:<15} {#OffsetTableSize:<18} {#eventMapSize:<15}",
        );
        TABLE_COLUMNS.head(f)?;
        for (addr, info) in &self.brokers {
            TABLE_COLUMNS.row(
                f,
                &[
                    addr,
                    &text::or_null(&info.store_type),
                    &info.max_lmq_num,
                    &info.current_lmq_num,
                    &info.lite_subscription_count,
                    &info.order_info_count,
                    &info.cq_table_size,
                    &info.offset_table_size,
                    &info.event_map_size,
                ],
            )?;
            if self.detailed {
                writeln!(f, "Topic Meta: {}", text::java_map(&info.topic_meta))?;
                let groups =
                    info.group_meta.iter().map(|(topic, groups)| (topic, text::java_list(groups)));
                writeln!(f, "Group Meta: {}\n", text::java_map(groups))?;
            }
        }
        Ok(())
    }
}

async fn broker_info(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let mut brokers = BTreeMap::new();
    for addr in context.masters().await? {
        let answer = context.cluster.broker(&addr, &GetBrokerLiteInfo {}).await;
        match answer.and_then(|answer| answer.json()) {
            Ok(info) => {
                brokers.insert(addr, info);
            }
            Err(failure) if context.has("c") => context.complain(&failure),
            Err(failure) => return Err(failure),
        }
    }
    context.print(&BrokerLiteInfoTable { brokers, detailed: context.has("d") })
}

/// The answers of several brokers, with a heading.
#[derive(Serialize)]
struct ResponsesByBroker<T> {
    #[serde(skip)]
    heading: String,
    brokers: BTreeMap<String, T>,
    #[serde(skip)]
    detailed: bool,
}

/// Java: `GetParentTopicInfoResponseBody`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ParentTopicOutput {
    /// Minutes.
    ttl: i32,
    lite_topic_count: i32,
    lmq_num: i32,
    groups: BTreeSet<String>,
}

impl fmt::Display for ResponsesByBroker<ParentTopicOutput> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.heading)?;
        const TABLE_COLUMNS: Columns = Columns(
            "{#Broker Name:<50} {#TTL:<8} {#Lite Count:<14} {#LMQ NUM:<14} {#GROUPS:<100} ",
        );
        TABLE_COLUMNS.head(f)?;
        self.brokers.iter().try_for_each(|(name, info)| {
            let groups = text::java_list(&info.groups);
            TABLE_COLUMNS.row(f, &[name, &info.ttl, &info.lite_topic_count, &info.lmq_num, &groups])
        })
    }
}

async fn parent_info(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("p")?;
    let brokers = ask(context, &GetParentTopicInfo { topic: topic.into() }).await?;
    let heading = format!("Parent Topic Info: [{topic}]");
    context.print(&ResponsesByBroker::<ParentTopicOutput> { heading, brokers, detailed: false })
}

/// Java: `GetLiteTopicInfoResponseBody`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TopicInfo {
    subscriber: Vec<Subscriber>,
    topic_offset: TopicOffset,
    sharding_to_broker: bool,
}

/// Java: `ClientGroup`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Subscriber {
    client_id: String,
    group: String,
}

impl fmt::Display for ResponsesByBroker<TopicInfo> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.heading)?;
        const TABLE_COLUMNS: Columns = Columns(
            "{#Broker Name:<50} {#MinOffset:<14} {#MaxOffset:<14} {#LastUpdate:<30} {#Sharding:<12} {#SubClientCount:<18} ",
        );
        TABLE_COLUMNS.head(f)?;
        for (name, info) in &self.brokers {
            let TopicOffset { min_offset, max_offset, last_update_timestamp } = &info.topic_offset;
            let updated = time_or(*last_update_timestamp, "-");
            let (sharding, clients) = (&info.sharding_to_broker, info.subscriber.len());
            TABLE_COLUMNS.row(f, &[name, min_offset, max_offset, &updated, sharding, &clients])?;
            if self.detailed {
                let clients = info.subscriber.iter();
                let clients = clients.map(|one| format!("{}@{}", one.client_id, one.group));
                writeln!(f, "{}", text::java_list(clients))?;
            }
        }
        Ok(())
    }
}

async fn topic_info(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (parent, topic) = (context.required("p")?, context.required("l")?);
    let header =
        GetLiteTopicInfo { parent_topic: Some(parent.into()), lite_topic: Some(topic.into()) };
    let brokers = ask(context, &header).await?;
    // Brokers keep the lite topic in a queue of this name (Java: `LiteUtil.toLmqName`).
    let heading = format!("Lite Topic Info: [{parent}] [{topic}] [{LITE_PREFIX}{parent}${topic}]");
    context.print(&ResponsesByBroker::<TopicInfo> { heading, brokers, detailed: context.has("s") })
}

/// Java: `GetLiteClientInfoResponseBody`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClientInfo {
    lite_topic_count: i32,
    last_access_time: i64,
    last_consume_time: i64,
    lite_topic_set: BTreeSet<String>,
}

impl Default for ClientInfo {
    fn default() -> Self {
        Self {
            lite_topic_count: -1,
            last_access_time: 0,
            last_consume_time: 0,
            lite_topic_set: BTreeSet::new(),
        }
    }
}

impl fmt::Display for ResponsesByBroker<ClientInfo> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.heading)?;
        const TABLE_COLUMNS: Columns = Columns(
            "{#Broker:<30} {#LiteTopicCount:<20} {#LastAccessTime:<30} {#LastConsumeTime:<30} ",
        );
        TABLE_COLUMNS.head(f)?;
        for (name, info) in &self.brokers {
            let count = match info.lite_topic_count {
                count if count > 0 => count.to_string(),
                _ => "N/A".to_owned(),
            };
            let [access, consume] =
                [info.last_access_time, info.last_consume_time].map(|at| time_or(at, "N/A"));
            TABLE_COLUMNS.row(f, &[name, &count, &access, &consume])?;
            if self.detailed {
                writeln!(f, "Lite Topics: {}\n", text::java_list(&info.lite_topic_set))?;
            }
        }
        Ok(())
    }
}

async fn client_info(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (parent, group) = (context.required("p")?, context.required("g")?);
    let client = context.required("c")?;
    let header = GetLiteClientInfo {
        parent_topic: Some(parent.into()),
        group: Some(group.into()),
        client_id: Some(client.into()),
        max_count: None,
    };
    let brokers = ask(context, &header).await?;
    let heading = format!("Lite Client Info: [{parent}] [{group}] [{client}]");
    context.print(&ResponsesByBroker::<ClientInfo> { heading, brokers, detailed: context.has("s") })
}

/// Java: `GetLiteGroupInfoResponseBody`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GroupInfo {
    total_lag_count: i64,
    earliest_unconsumed_timestamp: i64,
    lite_topic_offset_wrapper: Option<ConsumeOffset>,
    lag_count_top_k: Vec<LiteLagInfo>,
    lag_timestamp_top_k: Vec<LiteLagInfo>,
}

/// Java: `LiteLagInfo`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LiteLagInfo {
    lite_topic: String,
    lag_count: i64,
    earliest_unconsumed_timestamp: i64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct GroupReport {
    parent_topic: String,
    group: String,
    lite_topic: Option<String>,
    now: i64,
    brokers: BTreeMap<String, GroupInfo>,
}

impl GroupReport {
    fn offsets(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#Broker Name:<50} {#BrokerOffset:<16} {#ConsumeOffset:<16} {#LagCount:<16} {#LastUpdate:<30}",
        );
        TABLE_COLUMNS.head(f)?;
        self.brokers.iter().try_for_each(|(name, info)| match &info.lite_topic_offset_wrapper {
            None => TABLE_COLUMNS.row(f, &[name, &"-", &"-", &"-", &"-"]),
            Some(offset) => {
                let (broker, consumer) = (offset.broker_offset, offset.consumer_offset);
                let updated = time_or(offset.last_timestamp, "-");
                TABLE_COLUMNS.row(f, &[name, &broker, &consumer, &(broker - consumer), &updated])
            }
        })
    }

    fn lags(f: &mut fmt::Formatter<'_>, lags: &[LiteLagInfo]) -> fmt::Result {
        const TABLE_COLUMNS: Columns =
            Columns("{NO:<6} {Lite Topic:<40} {Lag Count:<12} {UnconsumedTimestamp:<30}");
        TABLE_COLUMNS.head(f)?;
        lags.iter().enumerate().try_for_each(|(index, lag)| {
            let earliest = time_or(lag.earliest_unconsumed_timestamp, "-");
            TABLE_COLUMNS.row(f, &[&(index + 1), &lag.lite_topic, &lag.lag_count, &earliest])
        })
    }
}

impl fmt::Display for GroupReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Lite Group Info: [{}] [{}]", self.group, self.parent_topic)?;
        if self.lite_topic.is_some() {
            return self.offsets(f);
        }
        let total: i64 = self.brokers.values().map(|info| info.total_lag_count).sum();
        writeln!(f, "Total Lag Count: {total}")?;
        let times = self.brokers.values().map(|info| info.earliest_unconsumed_timestamp);
        if let Some(earliest) = times.filter(|at| *at > 0).min() {
            let ago = (self.now - earliest) / 1000;
            writeln!(f, "Min Unconsumed Timestamp: {earliest} ({ago} s ago)\n")?;
        }
        let every = |pick: fn(&GroupInfo) -> &Vec<LiteLagInfo>| -> Vec<LiteLagInfo> {
            self.brokers.values().flat_map(pick).cloned().collect()
        };
        let mut by_count = every(|info| &info.lag_count_top_k);
        by_count.sort_by_key(|lag| std::cmp::Reverse(lag.lag_count));
        writeln!(f, "------TopK by lag count-----")?;
        Self::lags(f, &by_count)?;
        let mut by_time = every(|info| &info.lag_timestamp_top_k);
        by_time.sort_by_key(|lag| lag.earliest_unconsumed_timestamp);
        writeln!(f, "\n------TopK by lag time------")?;
        Self::lags(f, &by_time)
    }
}

async fn group_info(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (parent, group) = (context.required("p")?, context.required("g")?);
    let lite_topic = context.get("l");
    let header = GetLiteGroupInfo {
        group: group.into(),
        lite_topic: lite_topic.map(Into::into),
        top_k: Some(context.number("k")?.unwrap_or(DEFAULT_TOP_K)),
    };
    let brokers = ask(context, &header).await?;
    context.print(&GroupReport {
        parent_topic: parent.to_owned(),
        group: group.to_owned(),
        lite_topic: lite_topic.map(str::to_owned),
        now: time::now().0,
        brokers,
    })
}

async fn trigger(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (parent, group) = (context.required("p")?, context.required("g")?);
    let header =
        TriggerLiteDispatch { group: group.into(), client_id: context.get("c").map(Into::into) };
    let route = context.cluster.route(parent).await?;
    let mut brokers = BTreeMap::new();
    for broker in &route.broker_datas {
        if context.get("b").is_some_and(|name| name != &*broker.broker_name) {
            continue;
        }
        let Some(addr) = route::any_addr(broker) else { continue };
        let done = context.cluster.broker(addr, &header).await;
        if let Err(failure) = &done {
            context.complain(failure);
        }
        brokers.insert(broker.broker_name.to_string(), done.is_ok());
    }
    let result = |done: bool| if done { "dispatched" } else { "error" };
    let lines = brokers.iter().map(|(name, done)| format!("{name:<30} {:<12}", result(*done)));
    let text = format!("Group And Topic Info: [{group}] [{parent}]\n\n{}", text::lines(lines));
    context.show(json!({"brokers": brokers}), text)
}
