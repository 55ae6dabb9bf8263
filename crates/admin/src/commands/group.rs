//! Creates, changes, prints and deletes subscription groups.

use bytestring::ByteString;
use serde_json::json;
use skua_cluster::client::route;
use skua_cluster::failure::AdminError;
use skua_protocol::body::{GroupRetryPolicy, SubscriptionGroupConfig, SubscriptionGroupConfigList};
use skua_protocol::names::{dlq_topic, retry_topic};
use skua_protocol::request::{
    DeleteSubscriptionGroup, UpdateAndCreateSubscriptionGroup, UpdateAndCreateSubscriptionGroupList,
};
use skua_protocol::{QueueCount, json};

use super::topic;
use crate::command::{CommandContext, ErrorPolicy, SubCommand, SuccessMessage};
use crate::options::{OptionSpec, alternative, required, value};
use crate::text;

pub(crate) const UPDATE_SUB_GROUP: SubCommand = SubCommand {
    name: "updateSubGroup",
    about: "Update or create subscription group.",
    example: "-c DefaultCluster -g GroupTest -r 16",
    answer: &[
        "done brokerAddr brokerId consumeBroadcastEnable consumeEnable consumeFromMinEnable",
        "consumeMessageOrderly consumeTimeoutMinute groupName groupSysFlag",
        "notifyConsumerIdsChangedEnable retryMaxTimes retryQueueNums",
        "whichBrokerWhenConsumeSlowly attributes.* groupRetryPolicy.* subscriptionDataSet[].*",
    ],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "create subscription group to which broker"),
            alternative("c", "clusterName", "create subscription group to which cluster"),
        ]),
        required("g", "groupName", "consumer group name"),
        value("s", "consumeEnable", "consume enable"),
        value("m", "consumeFromMinEnable", "from min offset"),
        value("d", "consumeBroadcastEnable", "broadcast"),
        value("o", "consumeMessageOrderly", "consume message orderly"),
        value("q", "retryQueueNums", "retry queue nums"),
        value("r", "retryMaxTimes", "retry max times"),
        value(
            "p",
            "groupRetryPolicy",
            "retry policy as JSON, {\"type\":\"EXPONENTIAL\",\"exponentialRetryPolicy\":{\"initial\":5000,\"max\":7200000,\"multiplier\":2}} or {\"type\":\"CUSTOMIZED\",\"customizedRetryPolicy\":{\"next\":[1000,5000,10000]}}",
        ),
        value("i", "brokerId", "consumer from which broker id"),
        value("w", "whichBrokerWhenConsumeSlowly", "which broker id when consume slowly"),
        value("a", "notifyConsumerIdsChanged", "notify consumerId changed"),
        value("", "attributes", "attribute(+a=b,+c=d,-e)"),
    ],
    run: |context| Box::pin(update_group(context)),
};

pub(crate) const UPDATE_SUB_GROUP_LIST: SubCommand = SubCommand {
    name: "updateSubGroupList",
    about: "Update or create subscription group in batch",
    example: "-c DefaultCluster -f groups.json",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "create groups to which broker"),
            alternative("c", "clusterName", "create groups to which cluster"),
        ]),
        required(
            "f",
            "filename",
            "Path to a file with list of SubscriptionGroupConfig in json format",
        ),
    ],
    run: |context| Box::pin(update_group_list(context)),
};

pub(crate) const DELETE_SUB_GROUP: SubCommand = SubCommand {
    name: "deleteSubGroup",
    about: "Delete subscription group from broker.",
    example: "-c DefaultCluster -g GroupTest --dry-run",
    answer: &["done brokerAddr group"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "delete subscription group from which broker"),
            alternative("c", "clusterName", "delete subscription group from which cluster"),
        ]),
        required("g", "groupName", "subscription group name"),
        value("r", "removeOffset", "remove offset"),
    ],
    run: |context| Box::pin(delete_group(context)),
};

pub(crate) const GET_CONSUMER_CONFIG: SubCommand = SubCommand {
    name: "getConsumerConfig",
    about: "Get consumer config by subscription group name.",
    example: "-g GroupTest",
    answer: &["brokerName cluster config.*"],
    options: &[required("g", "groupName", "subscription group name")],
    run: |context| Box::pin(get_config(context)),
};

/// Names and values in Java's order.
fn fields(config: &SubscriptionGroupConfig) -> impl Iterator<Item = (&'static str, String)> {
    let topics = config.subscription_data_set.as_ref().map_or_else(
        || "null".to_owned(),
        |set| text::java_list(set.iter().map(|data| &data.topic)),
    );
    [
        ("groupName", config.group_name.clone()),
        ("consumeEnable", config.consume_enable.to_string()),
        ("consumeFromMinEnable", config.consume_from_min_enable.to_string()),
        ("consumeBroadcastEnable", config.consume_broadcast_enable.to_string()),
        ("consumeMessageOrderly", config.consume_message_orderly.to_string()),
        ("retryQueueNums", config.retry_queue_nums.to_string()),
        ("retryMaxTimes", config.retry_max_times.to_string()),
        ("groupRetryPolicy", policy_text(&config.group_retry_policy)),
        ("brokerId", config.broker_id.to_string()),
        ("whichBrokerWhenConsumeSlowly", config.which_broker_when_consume_slowly.to_string()),
        ("notifyConsumerIdsChangedEnable", config.notify_consumer_ids_changed_enable.to_string()),
        ("groupSysFlag", config.group_sys_flag.to_string()),
        ("consumeTimeoutMinute", config.consume_timeout_minute.to_string()),
        ("subscriptionDataSet", topics),
        ("attributes", text::java_map(&config.attributes)),
    ]
    .into_iter()
}

fn policy_text(policy: &GroupRetryPolicy) -> String {
    let exponential = policy.exponential_retry_policy.as_ref().map_or_else(
        || "null".to_owned(),
        |policy| {
            format!(
                "ExponentialRetryPolicy{{initial={}, max={}, multiplier={}}}",
                policy.initial, policy.max, policy.multiplier
            )
        },
    );
    let customized = policy.customized_retry_policy.as_ref().map_or_else(
        || "null".to_owned(),
        |policy| format!("CustomizedRetryPolicy{{next={:?}}}", policy.next),
    );
    format!(
        "GroupRetryPolicy{{type={}, exponentialRetryPolicy={exponential}, customizedRetryPolicy={customized}}}",
        policy.kind
    )
}

async fn update_group(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let mut config = SubscriptionGroupConfig {
        consume_broadcast_enable: context.truth("d")?.unwrap_or(false),
        consume_from_min_enable: context.truth("m")?.unwrap_or(false),
        consume_message_orderly: context.truth("o")?.unwrap_or(false),
        consume_enable: context.truth("s")?.unwrap_or(true),
        notify_consumer_ids_changed_enable: context.truth("a")?.unwrap_or(true),
        attributes: topic::attributes(context.get("attributes").unwrap_or_default())?,
        ..SubscriptionGroupConfig::new(context.required("g")?)
    };
    let retry_queues = context.number("q")?;
    config.retry_queue_nums = retry_queues.map_or(config.retry_queue_nums, QueueCount::new);
    config.retry_max_times = context.number("r")?.unwrap_or(config.retry_max_times);
    config.broker_id = context.number("i")?.unwrap_or(config.broker_id);
    config.which_broker_when_consume_slowly =
        context.number("w")?.unwrap_or(config.which_broker_when_consume_slowly);
    if let Some(policy) = context.get("p") {
        config.group_retry_policy = json::from_slice(policy.as_bytes())
            .map_err(|_| AdminError::bad_value("p", policy, "a retry policy as JSON"))?;
    }
    let (addrs, header) = (context.masters().await?, UpdateAndCreateSubscriptionGroup {});
    let sentence = |addr: &str| format!("create subscription group to {addr} success.");
    context.change(addrs, ErrorPolicy::Continue, &header, json::to_vec(&config), sentence).await?;
    if context.has("m") {
        context.warn("-m is saved, but has no effect: RocketMQ ignores it too");
    }
    context.show(&config, format!("SubscriptionGroupConfig{}\n", text::java_map(fields(&config))))
}

async fn update_group_list(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let groups: Vec<SubscriptionGroupConfig> = context.json_file("f")?;
    let body = json::to_vec(&SubscriptionGroupConfigList { group_config_list: groups });
    let header = UpdateAndCreateSubscriptionGroupList {};
    // Java uses different words for a broker and for a cluster.
    let what = if context.has("b") { "group" } else { "subscription group" };
    let sentence = |addr: &str| {
        format!("submit batch of {what} config to {addr} success, please check the result later.")
    };
    context.change(context.masters().await?, ErrorPolicy::Stop, &header, body, sentence).await
}

async fn delete_group(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let group = context.required("g")?;
    let header = DeleteSubscriptionGroup {
        group_name: ByteString::from(group),
        clean_offset: Some(context.truth("r")?.unwrap_or(false)),
    };
    let cluster = context.get("c");
    let deletion = match cluster {
        Some(cluster) => Some(context.deletion(cluster).await?),
        None => None,
    };
    for addr in context.masters().await? {
        context.cluster.broker(&addr, &header).await?;
        let place = match cluster {
            Some(cluster) => format!("broker [{addr}] in cluster [{cluster}]"),
            None => format!("broker [{addr}]"),
        };
        let sentence = format!("delete subscription group [{group}] from {place} success.");
        context
            .print(&SuccessMessage::new(sentence).with("group", group).with("brokerAddr", addr))?;
    }
    if let Some(deletion) = deletion {
        for name in [retry_topic(group), dlq_topic(group)] {
            deletion.topic_without_order_list(&name).await?;
        }
    }
    Ok(())
}

async fn get_config(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let group = context.required("g")?;
    let info = context.cluster.info().await?;
    for (cluster, names) in &info.cluster_addr_table {
        for broker in names.iter().filter_map(|name| info.broker_addr_table.get(name)) {
            let Some(addr) = route::any_addr(broker) else { continue };
            let table = context.cluster.groups(addr).await?;
            if let Some(config) = table.subscription_group_table.get(group) {
                let (name, rule) = (&broker.broker_name, "=".repeat(29));
                let lines = fields(config).map(|(name, value)| {
                    format!("{name:<40}=  {}", if value == "null" { "" } else { &value })
                });
                context.show(
                    json!({"cluster": cluster, "brokerName": name, "config": config}),
                    format!("{rule}{cluster}:{name}{rule}\n{}", text::lines(lines)),
                )?;
            }
        }
    }
    Ok(())
}
