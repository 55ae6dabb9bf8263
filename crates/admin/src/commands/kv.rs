//! The key-value configuration of the name servers, and the queues of ordered topics in it.

use serde_json::json;
use skua_cluster::failure::AdminError;
use skua_protocol::names::ORDER_TOPIC_CONFIG;
use skua_protocol::request::{GetKvConfig, GetKvConfigResponse};

use crate::command::{CommandContext, SubCommand, SuccessMessage};
use crate::options::{required, value};

pub(crate) const UPDATE_KV_CONFIG: SubCommand = SubCommand {
    name: "updateKvConfig",
    about: "Create or update KV config.",
    example: "-s NAMESPACE -k key -v value",
    answer: &["done"],
    options: &[
        required("s", "namespace", "set the namespace"),
        required("k", "key", "set the key name"),
        required("v", "value", "set the key value"),
    ],
    run: |context| Box::pin(update(context)),
};

pub(crate) const DELETE_KV_CONFIG: SubCommand = SubCommand {
    name: "deleteKvConfig",
    about: "Delete KV config.",
    example: "-s NAMESPACE -k key",
    answer: &["done"],
    options: &[
        required("s", "namespace", "set the namespace"),
        required("k", "key", "set the key name"),
    ],
    run: |context| Box::pin(delete(context)),
};

pub(crate) const UPDATE_ORDER_CONF: SubCommand = SubCommand {
    name: "updateOrderConf",
    about: "Create or update or delete order conf.",
    example: "-t TopicTest -m get",
    answer: &["done topic orderConf"],
    options: &[
        required("t", "topic", "topic name"),
        value("v", "orderConf", "set order conf [eg. brokerName1:num;brokerName2:num]"),
        required("m", "method", "option type [eg. put|get|delete"),
    ],
    run: |context| Box::pin(order_conf(context)),
};

async fn update(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (namespace, key) = (context.required("s")?, context.required("k")?);
    context.cluster.put_value(namespace, key, context.required("v")?).await?;
    context.print(&SuccessMessage::new("create or update kv config to namespace success."))
}

async fn delete(context: &CommandContext<'_>) -> Result<(), AdminError> {
    context.cluster.remove_value(context.required("s")?, context.required("k")?).await?;
    context.print(&SuccessMessage::new("delete kv config from namespace success."))
}

/// Prints a line end after each sentence, which Java leaves out.
async fn order_conf(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    match context.required("m")? {
        "get" => {
            let header = GetKvConfig { namespace: ORDER_TOPIC_CONFIG.into(), key: topic.into() };
            let answer: GetKvConfigResponse = context.cluster.namesrv(&header).await?.header()?;
            let conf = answer.value.map(|value| value.to_string()).unwrap_or_default();
            let text = format!("get orderConf success. topic=[{topic}], orderConf=[{conf}] \n");
            context.show(json!({"topic": topic, "orderConf": conf}), text)
        }
        "put" => {
            let conf = context.required("v")?;
            context.cluster.put_value(ORDER_TOPIC_CONFIG, topic, conf).await?;
            let sentence = format!("update orderConf success. topic=[{topic}], orderConf=[{conf}]");
            context
                .print(&SuccessMessage::new(sentence).with("topic", topic).with("orderConf", conf))
        }
        "delete" => {
            context.cluster.remove_value(ORDER_TOPIC_CONFIG, topic).await?;
            let sentence = format!("delete orderConf success. topic=[{topic}]");
            context.print(&SuccessMessage::new(sentence).with("topic", topic))
        }
        other => Err(AdminError::bad_value("m", other, "put, get or delete")),
    }
}
