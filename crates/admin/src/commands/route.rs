//! The route of a topic, and the offsets of its queues.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use skua_cluster::client::route;
use skua_cluster::failure::AdminError;
use skua_cluster::time;
use skua_protocol::Millis;
use skua_protocol::body::RouteData;

use crate::command::{CommandContext, SubCommand};
use crate::options::{flag, required, value};
use crate::text::{self, Columns};

pub(crate) const TOPIC_ROUTE: SubCommand = SubCommand {
    name: "topicRoute",
    about: "Examine topic route info.",
    example: "-t TopicTest",
    answer: &[
        "brokerDatas[].brokerAddrs.* brokerDatas[].{brokerName cluster enableActingMaster}",
        "queueDatas[].{brokerName perm readQueueNums topicSysFlag writeQueueNums}",
        "filterServerTable.* orderTopicConf topicQueueMappingByBroker.* rows[].*",
    ],
    options: &[
        required("t", "topic", "topic name"),
        flag("l", "list", "Use list format to print data"),
    ],
    run: |context| Box::pin(topic_route(context)),
};

pub(crate) const TOPIC_STATUS: SubCommand = SubCommand {
    name: "topicStatus",
    about: "Examine topic Status info.",
    example: "-t TopicTest",
    answer: &["queues[].{brokerName lastUpdateTimestamp maxOffset minOffset queueId} topicPutTps"],
    options: &[
        required("t", "topic", "topic name"),
        value("c", "cluster", "cluster name or lmq parent topic, lmq is used to find the route."),
    ],
    run: |context| Box::pin(topic_status(context)),
};

#[derive(Serialize)]
#[serde(transparent)]
struct TopicRouteOutput {
    data: RouteData,
    #[serde(skip)]
    as_list: bool,
}

async fn topic_route(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let data = context.cluster.route(context.required("t")?).await?;
    context.print(&TopicRouteOutput { data, as_list: context.has("l") })
}

impl fmt::Display for TopicRouteOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.as_list {
            return self.list(f);
        }
        let value = serde_json::to_value(&self.data).map_err(|_| fmt::Error)?;
        writeln!(f, "{}", text::pretty_json(&value))
    }
}

impl TopicRouteOutput {
    fn list(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#ClusterName:<45} {#BrokerName:<32} {#BrokerAddrs:<50} {#ReadQueue:<10} {#WriteQueue:<11} {#Perm:<5}",
        );
        TABLE_COLUMNS.head(f)?;
        let queues: BTreeMap<&str, _> =
            self.data.queue_datas.iter().map(|data| (&*data.broker_name, data)).collect();
        let mut brokers: Vec<_> = self.data.broker_datas.iter().collect();
        brokers.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
        let (mut read, mut write) = (0, 0);
        for broker in brokers {
            let Some(data) = queues.get(&*broker.broker_name) else { continue };
            read += data.read_queue_nums.get();
            write += data.write_queue_nums.get();
            TABLE_COLUMNS.row(
                f,
                &[
                    &broker.cluster,
                    &broker.broker_name,
                    &text::java_map(&broker.broker_addrs),
                    &data.read_queue_nums.get(),
                    &data.write_queue_nums.get(),
                    &data.perm,
                ],
            )?;
        }
        writeln!(f, "{}", "-".repeat(158))?;
        TABLE_COLUMNS.row(f, &[&"Total:", &queues.len(), &"", &read, &write])
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TopicStatusOutput {
    queues: Vec<QueueStatus>,
    topic_put_tps: f64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct QueueStatus {
    broker_name: String,
    queue_id: i32,
    min_offset: i64,
    max_offset: i64,
    last_update_timestamp: i64,
}

impl fmt::Display for TopicStatusOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#Broker Name:<32}  {#QID:<4}  {#Min Offset:<20}  {#Max Offset:<20}    {#Last Updated}",
        );
        TABLE_COLUMNS.head(f)?;
        for queue in &self.queues {
            let updated = match queue.last_update_timestamp {
                none if none <= 0 => String::new(),
                at => time::with_millis(Millis(at)),
            };
            let name = text::front(&queue.broker_name, 32);
            let QueueStatus { queue_id, min_offset, max_offset, .. } = queue;
            TABLE_COLUMNS.row(f, &[&name, queue_id, min_offset, max_offset, &updated])?;
        }
        writeln!(f, "\nTopic Put TPS: {}", text::double(self.topic_put_tps))
    }
}

async fn topic_status(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    let route_topic = context.get("c").unwrap_or(topic);
    let route = context.cluster.route(route_topic).await?;
    let mut status = TopicStatusOutput { queues: Vec::new(), topic_put_tps: 0.0 };
    for addr in route::broker_addrs(&route) {
        let stats = context.cluster.topic_stats(&addr, topic).await?;
        status.topic_put_tps += stats.topic_put_tps;
        status.queues.extend(stats.offset_table.iter().map(|(queue, offsets)| QueueStatus {
            broker_name: queue.broker_name.to_string(),
            queue_id: queue.queue_id,
            min_offset: offsets.min_offset,
            max_offset: offsets.max_offset,
            last_update_timestamp: offsets.last_update_timestamp,
        }));
    }
    if status.queues.is_empty() && !context.has("c") {
        return Err(AdminError::other(format!("Not found the topic stats info of {topic}")));
    }
    status.queues.sort_by(|a, b| (&a.broker_name, a.queue_id).cmp(&(&b.broker_name, b.queue_id)));
    context.print(&status)
}
