//! Creates, changes, lists and deletes topics.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::json;
use skua_cluster::client::route;
use skua_cluster::failure::AdminError;
use skua_cluster::topics::merge_order;
use skua_protocol::body::{
    ClusterInfo, PERM_READ, PERM_WRITE, RouteData, TopicConfig, TopicConfigList, TopicFilterType,
};
use skua_protocol::json;
use skua_protocol::names::ORDER_TOPIC_CONFIG;
use skua_protocol::names::is_of_group;
use skua_protocol::request::UpdateAndCreateTopicList;

use crate::command::{CommandContext, ErrorPolicy, SubCommand, SuccessMessage};
use crate::options::{OptionSpec, alternative, flag, required, value};
use crate::text;

pub(crate) const UPDATE_TOPIC: SubCommand = SubCommand {
    name: "updateTopic",
    about: "Update or create topic.",
    example: "-c DefaultCluster -t TopicTest -r 8 -w 8",
    answer: &[
        "done brokerAddr order perm readQueueNums topicFilterType topicName topicSysFlag",
        "writeQueueNums attributes.* orderConf",
    ],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "create topic to which broker"),
            alternative("c", "clusterName", "create topic to which cluster"),
        ]),
        value("a", "attributes", "attribute(+a=b,+c=d,-e)"),
        required("t", "topic", "topic name"),
        value("r", "readQueueNums", "set read queue nums"),
        value("w", "writeQueueNums", "set write queue nums"),
        value("p", "perm", "set topic's permission(2|4|6), intro[2:W 4:R; 6:RW]"),
        value("o", "order", "set topic's order(true|false)"),
        value("u", "unit", "is unit topic (true|false)"),
        value("s", "hasUnitSub", "has unit sub (true|false)"),
    ],
    run: |context| Box::pin(update_topic(context)),
};

pub(crate) const UPDATE_TOPIC_LIST: SubCommand = SubCommand {
    name: "updateTopicList",
    about: "create or update topic in batch",
    example: "-c DefaultCluster -f topics.json",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "create topic to which broker"),
            alternative("c", "clusterName", "create topic to which cluster"),
        ]),
        required("f", "filename", "Path to a file with list of topic configs in json format"),
    ],
    run: |context| Box::pin(update_topic_list(context)),
};

pub(crate) const UPDATE_TOPIC_PERM: SubCommand = SubCommand {
    name: "updateTopicPerm",
    about: "Update topic perm.",
    example: "-c DefaultCluster -t TopicTest -p 4",
    answer: &[
        "done brokerAddr from to order perm readQueueNums topicFilterType topicName",
        "topicSysFlag writeQueueNums attributes.*",
    ],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "create topic to which broker"),
            alternative("c", "clusterName", "create topic to which cluster"),
        ]),
        required("t", "topic", "topic name"),
        required("p", "perm", "set topic's permission(2|4|6), intro[2:W; 4:R; 6:RW]"),
    ],
    run: |context| Box::pin(update_topic_perm(context)),
};

pub(crate) const DELETE_TOPIC: SubCommand = SubCommand {
    name: "deleteTopic",
    about: "Delete topic from broker and NameServer.",
    example: "-c DefaultCluster -t TopicTest --dry-run",
    answer: &["done cluster topic"],
    options: &[
        required("t", "topic", "topic name"),
        required("c", "clusterName", "delete topic from which cluster"),
    ],
    run: |context| Box::pin(delete_topic(context)),
};

pub(crate) const TOPIC_LIST: SubCommand = SubCommand {
    name: "topicList",
    about: "Fetch all topic list from name server.",
    example: "",
    answer: &["topics[] [].{cluster topic group}"],
    options: &[flag("c", "clusterModel", "clusterModel")],
    run: |context| Box::pin(topic_list(context)),
};

pub(crate) const TOPIC_CLUSTER_LIST: SubCommand = SubCommand {
    name: "topicClusterList",
    about: "Get cluster info for topic.",
    example: "-t TopicTest",
    answer: &["clusters[]"],
    options: &[required("t", "topic", "topic name")],
    run: |context| Box::pin(topic_cluster_list(context)),
};

/// A topic's configuration as Java prints it.
#[derive(Serialize)]
struct TopicConfigOutput<'a> {
    #[serde(flatten)]
    config: &'a TopicConfig,
    #[serde(skip)]
    end: &'static str,
}

impl fmt::Display for TopicConfigOutput<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { config, end } = self;
        writeln!(
            f,
            "TopicConfig [topicName={}, readQueueNums={}, writeQueueNums={}, perm={}, topicFilterType={}, topicSysFlag={}, order={}, attributes={}]{end}",
            config.topic_name,
            config.read_queue_nums,
            config.write_queue_nums,
            route::perm_text(config.perm),
            config.topic_filter_type,
            config.topic_sys_flag,
            config.order,
            text::java_map(&config.attributes),
        )
    }
}

/// Reads `+a=b,+c=d,-e`.
pub(crate) fn attributes(text: &str) -> Result<BTreeMap<String, String>, AdminError> {
    let mut attributes = BTreeMap::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (name, value, sign) = match part.split_once('=') {
            Some((name, value)) => (name, value, '+'),
            None => (part, "", '-'),
        };
        let well_formed =
            name.len() > 1 && name.starts_with(sign) && (sign == '-' || !value.is_empty());
        if !well_formed || attributes.insert(name.to_owned(), value.to_owned()).is_some() {
            let accepted = "+name=value or -name, each name once";
            return Err(AdminError::bad_value("a", part, accepted));
        }
    }
    Ok(attributes)
}

/// The permission of option `-p`: the sum of 4 (read), 2 (write) and 1 (inherit).
fn perm(context: &CommandContext<'_>) -> Result<Option<i32>, AdminError> {
    context.parsed("p", "a permission: 2 (W), 4 (R) or 6 (RW)", |text| {
        text.parse().ok().filter(|perm| (0..8).contains(perm))
    })
}

async fn update_topic(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let order = context.truth("o")?.unwrap_or(false);
    let unit = context.truth("u")?.unwrap_or(false);
    let has_unit_sub = context.truth("s")?.unwrap_or(false);
    let topic = TopicConfig {
        topic_name: context.required("t")?.to_owned(),
        read_queue_nums: context.number("r")?.unwrap_or(8).into(),
        write_queue_nums: context.number("w")?.unwrap_or(8).into(),
        perm: perm(context)?.unwrap_or(PERM_READ | PERM_WRITE),
        topic_filter_type: TopicFilterType::SingleTag,
        topic_sys_flag: i32::from(unit) | i32::from(has_unit_sub) << 1,
        order,
        attributes: attributes(context.get("a").unwrap_or_default())?,
    };
    for addr in context.masters().await? {
        context.cluster.put_topic(&addr, &topic).await?;
        let sentence = format!("create topic to {addr} success.");
        context.print(&SuccessMessage::new(sentence).with("brokerAddr", addr))?;
    }
    if order {
        set_order(context, &topic).await?;
    }
    traps(&topic).for_each(|trap| context.warn(trap));
    context.print(&TopicConfigOutput { config: &topic, end: "" })
}

/// Warnings about settings that brokers accept, but that seldom do what people want.
fn traps(topic: &TopicConfig) -> impl Iterator<Item = &'static str> {
    let (read, write) = (topic.read_queue_nums.get(), topic.write_queue_nums.get());
    let is_closed = topic.perm & (PERM_READ | PERM_WRITE) == 0;
    let traps = [
        (read < write, "-r is less than -w, so consumers miss the messages of some queues"),
        (write == 0, "-w is 0, so producers cannot send to this topic"),
        (is_closed, "-p allows neither sending nor consuming"),
        (read.max(write) > 1024, "more than 1024 queues make clients and tools slow"),
    ];
    traps.into_iter().filter_map(|(applies, text)| applies.then_some(text))
}

async fn update_topic_list(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topics: Vec<TopicConfig> = context.json_file("f")?;
    let body = json::to_vec(&TopicConfigList { topic_config_list: topics });
    let (addrs, header) = (context.masters().await?, UpdateAndCreateTopicList::default());
    let sentence = |addr: &str| {
        format!("submit batch of topic config to {addr} success, please check the result later.")
    };
    context.change(addrs, ErrorPolicy::Stop, &header, body, sentence).await
}

/// Tells the name servers how many queues of an ordered topic each broker has.
async fn set_order(context: &CommandContext<'_>, topic: &TopicConfig) -> Result<(), AdminError> {
    let info = context.cluster.info().await?;
    let queues = topic.write_queue_nums;
    let (what, order_conf) = match (context.get("b"), context.get("c")) {
        (Some(addr), _) => {
            let name = route::broker_name_of(&info, addr)?;
            let conf = format!("{name}:{queues}");
            let before = context.cluster.value(ORDER_TOPIC_CONFIG, &topic.topic_name).await?;
            let merged = merge_order(before.as_deref().unwrap_or_default(), &name, &conf);
            context.cluster.put_value(ORDER_TOPIC_CONFIG, &topic.topic_name, &merged).await?;
            ("broker", conf)
        }
        (None, cluster) => {
            let brokers = route::brokers_of(&info, cluster.unwrap_or_default())?;
            let conf: Vec<String> =
                brokers.iter().map(|broker| format!("{}:{queues}", broker.broker_name)).collect();
            let conf = conf.join(";");
            context.cluster.put_value(ORDER_TOPIC_CONFIG, &topic.topic_name, &conf).await?;
            ("cluster", conf)
        }
    };
    let sentence = format!("set {what} orderConf. isOrder=true, orderConf=[{order_conf}]");
    context.print(&SuccessMessage::new(sentence).with("orderConf", order_conf))
}

async fn update_topic_perm(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let name = context.required("t")?;
    let perm = perm(context)?.unwrap_or_default();
    let route = context.cluster.route(name).await?;
    let topic_of = |broker_name: Option<&str>| {
        let data = route
            .queue_datas
            .iter()
            .find(|data| broker_name.is_none_or(|name| data.broker_name == name))
            .ok_or_else(|| AdminError::other(format!("the route of {name} names no queues")))?;
        let topic = TopicConfig {
            topic_name: name.to_owned(),
            read_queue_nums: data.read_queue_nums,
            write_queue_nums: data.write_queue_nums,
            perm,
            topic_sys_flag: data.topic_sys_flag,
            ..Default::default()
        };
        Ok::<_, AdminError>((topic, data.perm))
    };
    let changed = |old: i32, addr: &str| {
        SuccessMessage::new(format!("update topic perm from {old} to {perm} in {addr} success."))
            .with("brokerAddr", addr)
            .with("from", old)
            .with("to", perm)
    };
    if let Some(addr) = context.get("b") {
        let broker = route
            .broker_datas
            .iter()
            .find(|broker| route::master_addr(broker) == Some(addr))
            .ok_or_else(|| {
                AdminError::other(format!("{addr} is not the master of a broker with topic {name}"))
            })?;
        let (topic, old) = topic_of(Some(&broker.broker_name))?;
        if old == perm {
            return context.print(&SuccessMessage::new("new perm equals to the old one!"));
        }
        context.cluster.put_topic(addr, &topic).await?;
        context.print(&changed(old, addr))?;
        return context.print(&TopicConfigOutput { config: &topic, end: "." });
    }
    let (topic, old) = topic_of(None)?;
    for addr in context.masters().await? {
        context.cluster.put_topic(&addr, &topic).await?;
        context.print(&changed(old, &addr))?;
    }
    Ok(())
}

async fn delete_topic(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    let cluster = context.required("c")?;
    context.deletion(cluster).await?.topic_without_order_list(topic).await?;
    let sentence = format!("delete topic [{topic}] from cluster [{cluster}] success.");
    context.print(&SuccessMessage::new(sentence).with("topic", topic).with("cluster", cluster))?;
    let sentence = format!("delete topic [{topic}] from NameServer success.");
    context.print(&SuccessMessage::new(sentence).with("topic", topic))
}

/// One line for each topic and each of its consumer groups.
#[derive(Serialize)]
#[serde(transparent)]
struct TopicGroupTable(Vec<TopicGroupRow>);

#[derive(Serialize)]
struct TopicGroupRow {
    cluster: String,
    topic: String,
    group: Option<String>,
}

impl fmt::Display for TopicGroupTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<20}  {:<48}  {:<48}", "#Cluster Name", "#Topic", "#Consumer Group")?;
        self.0.iter().try_for_each(|TopicGroupRow { cluster, topic, group }| {
            writeln!(
                f,
                "{:<20}  {:<64}  {:<64}",
                text::front(cluster, 20),
                text::front(topic, 64),
                text::front(group.as_deref().unwrap_or_default(), 64)
            )
        })
    }
}

async fn topic_list(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topics = context.cluster.topic_names().await?;
    if !context.has("c") {
        return context.show(json!({"topics": topics}), text::lines(&topics));
    }
    let info = context.cluster.info().await?;
    let mut rows = Vec::new();
    for topic in topics {
        if is_of_group(&topic) {
            continue;
        }
        let (cluster, groups) = match readers(context, &info, &topic).await {
            Ok(found) => found,
            Err(failure) => {
                context.complain(&failure);
                (String::new(), Vec::new())
            }
        };
        if groups.is_empty() {
            rows.push(TopicGroupRow { cluster, topic, group: None });
        } else {
            rows.extend(groups.into_iter().map(|group| TopicGroupRow {
                cluster: cluster.clone(),
                topic: topic.clone(),
                group: Some(group),
            }));
        }
    }
    context.print(&TopicGroupTable(rows))
}

/// The cluster of a topic, and its consumer groups.
async fn readers(
    context: &CommandContext<'_>,
    info: &ClusterInfo,
    topic: &str,
) -> Result<(String, Vec<String>), AdminError> {
    let route = context.cluster.route(topic).await?;
    let cluster = route
        .broker_datas
        .first()
        .and_then(|broker| {
            info.cluster_addr_table
                .iter()
                .find(|(_, brokers)| brokers.contains(&broker.broker_name))
        })
        .map(|(cluster, _)| cluster.to_string())
        .unwrap_or_default();
    Ok((cluster, groups_of(context, &route, topic).await?))
}

/// The consumer groups of `topic`, from all brokers of its route.
pub(crate) async fn groups_of(
    context: &CommandContext<'_>,
    route: &RouteData,
    topic: &str,
) -> Result<Vec<String>, AdminError> {
    let mut groups = Vec::new();
    for addr in route::broker_addrs(route) {
        for group in context.cluster.readers(&addr, topic).await? {
            if !groups.contains(&group) {
                groups.push(group);
            }
        }
    }
    Ok(groups)
}

async fn topic_cluster_list(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    let route = context.cluster.route(topic).await?;
    let info = context.cluster.info().await?;
    let clusters: Vec<_> = info
        .cluster_addr_table
        .iter()
        .filter(|(_, names)| {
            route.broker_datas.iter().any(|broker| names.contains(&broker.broker_name))
        })
        .map(|(cluster, _)| cluster.to_string())
        .collect();
    context.show(json!({"clusters": clusters}), text::lines(&clusters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_signed_and_unique() {
        let read = attributes("+message.type=DELAY,-old").expect("valid");
        assert_eq!(text::java_map(&read), "{+message.type=DELAY, -old=}");
        for wrong in ["a=b", "+a", "+=b", "-", "+a=b,+a=c", "+a="] {
            assert!(attributes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_order_entry_replaces_only_its_brokers() {
        assert_eq!(merge_order("b:4;a:2", "a", "a:8"), "a:8;b:4");
        assert_eq!(merge_order("", "a", "a:8"), "a:8");
    }
}
