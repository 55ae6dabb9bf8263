//! Queues: the entries of a consume queue, their shares among consumers, and the mode of
//! consumption.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::json;
use skua_cluster::client::route;
use skua_cluster::failure::AdminError;
use skua_protocol::body::{
    ConsumeQueueEntries, MessageQueue, MessageRequestMode, MessageRequestModeConfig,
};
use skua_protocol::json;
use skua_protocol::request::{QueryConsumeQueue, SetMessageRequestMode};

use crate::command::{CommandContext, ErrorPolicy, SubCommand, SuccessMessage};
use crate::options::{required, value};
use crate::text;

pub(crate) const QUERY_CQ: SubCommand = SubCommand {
    name: "queryCq",
    about: "Query cq command.",
    example: "-t TopicTest -q 0 -i 0 -c 5",
    answer: &[
        "maxQueueIndex minQueueIndex queueData[].{eval physicOffset physicSize tagsCode}",
        "subscriptionData.* filterData",
    ],
    options: &[
        required("t", "topic", "topic name"),
        required("q", "queue", "queue num, ie. 1"),
        required("i", "index", "start queue index."),
        value("c", "count", "how many."),
        value("b", "broker", "broker addr."),
        value("g", "consumer", "consumer group."),
    ],
    run: |context| Box::pin(query_cq(context)),
};

pub(crate) const SET_CONSUME_MODE: SubCommand = SubCommand {
    name: "setConsumeMode",
    about: "Set consume message mode. pull/pop etc.",
    example: "-c DefaultCluster -t TopicTest -g GroupTest -m POP -q 8",
    answer: &["done brokerAddr group topic"],
    options: &[
        value("b", "brokerAddr", "create subscription group to which broker"),
        value("c", "clusterName", "create subscription group to which cluster"),
        required("t", "topicName", "topic name"),
        required("g", "groupName", "consumer group name"),
        required("m", "mode", "consume mode. PULL/POP"),
        value("q", "popShareQueueNum", "num of queue which share in pop mode"),
    ],
    run: |context| Box::pin(set_consume_mode(context)),
};

pub(crate) const ALLOCATE_MQ: SubCommand = SubCommand {
    name: "allocateMQ",
    about: "Allocate MQ.",
    example: "-t TopicTest -i 192.168.0.11,192.168.0.12",
    answer: &["result.*[].{brokerName queueId topic}"],
    options: &[required("t", "topic", "topic name"), required("i", "ipList", "ipList")],
    run: |context| Box::pin(allocate(context)),
};

#[derive(Serialize)]
struct ConsumeQueueOutput {
    #[serde(skip)]
    first: i64,
    #[serde(flatten)]
    found: ConsumeQueueEntries,
}

impl fmt::Display for ConsumeQueueOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SEPARATOR_LINE: &str = "======================================";
        let found = &self.found;
        if let Some(subscription) = &found.subscription_data {
            let value = serde_json::to_value(subscription).map_err(|_| fmt::Error)?;
            writeln!(f, "Subscription data: \n{}\n{SEPARATOR_LINE}", text::pretty_json(&value))?;
            let filter = text::or_null(&found.filter_data);
            writeln!(f, "Filter data: \n{filter}\n{SEPARATOR_LINE}")?;
        }
        let (max, min) = (found.max_queue_index, found.min_queue_index);
        writeln!(f, "Queue data: \nmax: {max}, min: {min}\n{SEPARATOR_LINE}")?;
        found.queue_data.iter().zip(self.first..).try_for_each(|(entry, index)| {
            writeln!(
                f,
                "idx: {index}\nConsumeQueueData{{physicOffset={}, physicSize={}, tagsCode={}, extendDataJson='{}', bitMap='{}', eval={}, msg='{}'}}\n{SEPARATOR_LINE}",
                entry.physic_offset,
                entry.physic_size,
                entry.tags_code,
                text::or_null(&entry.extend_data_json),
                text::or_null(&entry.bit_map),
                entry.eval,
                text::or_null(&entry.msg)
            )
        })
    }
}

async fn query_cq(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    let first = context.number("i")?.unwrap_or_default();
    let header = QueryConsumeQueue {
        topic: Some(topic.into()),
        queue_id: context.number("q")?.unwrap_or_default(),
        index: first,
        count: context.number("c")?.unwrap_or(10),
        consumer_group: context.get("g").map(Into::into),
    };
    let addr = match context.get("b") {
        Some(addr) => addr.to_owned(),
        None => {
            let route = context.cluster.route(topic).await?;
            let addr = route.broker_datas.iter().find_map(route::any_addr);
            addr.ok_or_else(|| AdminError::other(format!("topic {topic} has no broker")))?
                .to_owned()
        }
    };
    let found = context.cluster.broker(&addr, &header).await?.json()?;
    context.print(&ConsumeQueueOutput { first, found })
}

async fn set_consume_mode(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let (topic, group) = (context.required("t")?, context.required("g")?);
    let given = context.required("m")?;
    let mode = MessageRequestMode::from_name(given)
        .ok_or_else(|| AdminError::bad_value("m", given, "PULL or POP"))?;
    let share = context.number("q")?.unwrap_or(0);
    let body = json::to_vec(&MessageRequestModeConfig {
        consumer_group: group.to_owned(),
        mode,
        pop_share_queue_num: share,
        topic: topic.to_owned(),
    });
    let (addrs, header) = (context.masters().await?, SetMessageRequestMode {});
    let sentence = |addr: &str| format!("set consume mode to {addr} success.");
    context.change(addrs, ErrorPolicy::Continue, &header, body, sentence).await?;
    let sentence =
        format!("topic[{topic}] group[{group}] consume mode[{mode}] popShareQueueNum[{share}]");
    context.print(&SuccessMessage::new(sentence).with("topic", topic).with("group", group))
}

async fn allocate(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    let clients = text::list(context.required("i")?);
    if clients.is_empty() {
        return Err(AdminError::bad_value("i", "", "a list of addresses joined by commas"));
    }
    let queues = route::readable(&context.cluster.route(topic).await?);
    let mut queues = queues.into_iter().map(|queue| MessageQueue {
        broker_name: queue.broker_name,
        queue_id: queue.id,
        topic: topic.to_owned(),
    });
    // Neighbouring queues go to one client, and the first clients get the queues that are left over
    // (Java: `AllocateMessageQueueAveragely`).
    let (count, rest) = (queues.len() / clients.len(), queues.len() % clients.len());
    let result: BTreeMap<_, Vec<_>> = clients
        .into_iter()
        .enumerate()
        .map(|(index, client)| {
            let share = count + usize::from(index < rest);
            (client, queues.by_ref().take(share).collect())
        })
        .collect();
    // Java prints this answer as JSON too.
    let shares = json!({"result": result});
    context.show(&shares, format!("{shares}\n"))
}
