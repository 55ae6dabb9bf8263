//! Sends one message, or several to measure how long each takes.

use std::fmt;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::Serialize;
use serde_json::json;
use skua_cluster::client::producer::{NewMessage, Producer, SendReceipt};
use skua_cluster::client::route::{self, RoutedQueue};
use skua_cluster::failure::AdminError;
use skua_cluster::time;

use crate::command::{CommandContext, SubCommand};
use crate::options::{required, value};
use crate::text::{self, Columns};

const PRODUCER_GROUP: &str = "TOOLS_PRODUCER";

pub(crate) const SEND_MESSAGE: SubCommand = SubCommand {
    name: "sendMessage",
    about: "Send a message.",
    example: "-t TopicTest -p hello -k order-1 -c TagA",
    answer: &["brokerName msgId offsetMsgId queueId queueOffset sendResult"],
    options: &[
        required("t", "topic", "Topic name"),
        required("p", "body", "UTF-8 string format of the message body"),
        value("k", "key", "Message keys"),
        value("c", "tags", "Message tags"),
        value("b", "broker", "Send message to target broker"),
        value("i", "qid", "Send message to target queue"),
        value("m", "msgTraceEnable", "Message Trace Enable, Default: false"),
    ],
    run: |context| Box::pin(send_message(context)),
};

pub(crate) const CHECK_MSG_SEND_RT: SubCommand = SubCommand {
    name: "checkMsgSendRT",
    about: "Check message send response time.",
    example: "-t TopicTest -a 10 -s 128",
    answer: &["averageRt sends[].{brokerName queueId rt sent}"],
    options: &[
        required("t", "topic", "topic name"),
        value("a", "amount", "message amount | default 100"),
        value("s", "size", "message size | default 128 Byte"),
    ],
    run: |context| Box::pin(check_send(context)),
};

pub(crate) const SEND_MSG_STATUS: SubCommand = SubCommand {
    name: "sendMsgStatus",
    about: "Send msg to broker.",
    example: "-b broker-a -s 128 -c 3",
    answer: &["brokerName msgId offsetMsgId queueId queueOffset rt sendResult topic"],
    options: &[
        required(
            "b",
            "brokerName",
            "Broker Name e.g. clusterName_brokerName as DefaultCluster_broker-a",
        ),
        value("s", "messageSize", "Message Size, Default: 128"),
        value("c", "count", "send message count, Default: 50"),
    ],
    run: |context| Box::pin(send_status(context)),
};

pub(crate) const CLUSTER_RT: SubCommand = SubCommand {
    name: "clusterRT",
    about: "List All clusters Message Send RT.",
    example: "-c DefaultCluster -a 10 -s 128",
    answer: &["cluster brokerName rt successCount failCount"],
    options: &[
        value("a", "amount", "message amount | default 100"),
        value("s", "size", "message size | default 128 Byte"),
        value("c", "cluster", "cluster name | default display all cluster"),
        value("p", "print log", "print as tlog | default false"),
        value("m", "machine room", "machine room name | default noname"),
        value("i", "interval", "print interval | default 10 seconds"),
    ],
    run: |context| Box::pin(cluster_times(context)),
};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SendResult {
    broker_name: String,
    queue_id: i32,
    send_result: &'static str,
    msg_id: String,
    offset_msg_id: String,
    queue_offset: i64,
}

impl From<SendReceipt> for SendResult {
    fn from(sent: SendReceipt) -> Self {
        Self {
            broker_name: sent.queue.broker_name,
            queue_id: sent.queue.id,
            send_result: sent.status.name(),
            msg_id: sent.unique_ids.into_iter().next().unwrap_or_default(),
            offset_msg_id: sent.offset_id,
            queue_offset: sent.queue_offset,
        }
    }
}

impl fmt::Display for SendResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns =
            Columns("{#Broker Name:<32}  {#QID:<4}  {#Send Result:<20}    {#MsgId}");
        TABLE_COLUMNS.head(f)?;
        TABLE_COLUMNS.row(f, &[&self.broker_name, &self.queue_id, &self.send_result, &self.msg_id])
    }
}

async fn send_message(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("t")?;
    let message = NewMessage {
        body: Bytes::copy_from_slice(context.required("p")?.as_bytes()),
        tag: context.get("c").map(str::to_owned),
        keys: context.get("k").map(str::to_owned),
        ..NewMessage::default()
    };
    if context.truth("m")? == Some(true) {
        return Err(AdminError::bad_value("m", "true", "false: this tool sends no traces"));
    }
    let producer = Producer::new(&context.cluster, topic, PRODUCER_GROUP).await?;
    let sent = match (context.get("b"), context.number::<i32>("i")?) {
        (None, Some(_)) => return Err(AdminError::missing("b")),
        (Some(broker), queue_id) => {
            let queue = pick(&producer, broker, queue_id)?;
            producer.send(&message, Some(&queue)).await?
        }
        (None, None) => producer.send(&message, None).await?,
    };
    context.print(&SendResult::from(sent))
}

/// The queue with this id at `broker`, or its first queue.
fn pick(producer: &Producer<'_>, broker: &str, id: Option<i32>) -> Result<RoutedQueue, AdminError> {
    let own: Vec<&RoutedQueue> =
        producer.queues().iter().filter(|queue| queue.broker_name == broker).collect();
    let Some(first) = own.first() else {
        return Err(AdminError::other(format!("The broker[{broker}] not exist")));
    };
    // The broker refuses an id out of range.
    let id = id.unwrap_or(first.id);
    Ok(RoutedQueue { id, ..(*first).clone() })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SendLatencyTable {
    sends: Vec<SendLatency>,
    /// Milliseconds, without the first send because that also connects.
    average_rt: f64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SendLatency {
    broker_name: String,
    queue_id: i32,
    sent: bool,
    rt: u64,
}

impl fmt::Display for SendLatencyTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns =
            Columns("{#Broker Name:<32}  {#QID:<4}  {#Send Result:<20}    {#RT}");
        TABLE_COLUMNS.head(f)?;
        for SendLatency { broker_name, queue_id, sent, rt } in &self.sends {
            TABLE_COLUMNS.row(f, &[&text::front(broker_name, 32), queue_id, sent, rt])?;
        }
        writeln!(f, "Avg RT: {:.2}", self.average_rt)
    }
}

async fn check_send(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let amount = context.number::<u32>("a")?.unwrap_or(100);
    let message = message_of(context.number("s")?.unwrap_or(128));
    let producer = Producer::new(&context.cluster, context.required("t")?, PRODUCER_GROUP).await?;
    let mut queues: Vec<&RoutedQueue> = producer.queues().iter().collect();
    queues.sort();
    let mut sends = Vec::new();
    for turn in 0..amount as usize {
        let queue = queues[turn % queues.len()];
        let start = Instant::now();
        let result = producer.send(&message, Some(queue)).await;
        let rt = start.elapsed().as_millis() as u64;
        if let Err(failure) = &result {
            context.complain(failure);
        }
        sends.push(SendLatency {
            broker_name: queue.broker_name.clone(),
            queue_id: queue.id,
            sent: result.is_ok(),
            rt,
        });
    }
    let later = sends.iter().skip(1).map(|send| send.rt).sum::<u64>();
    let average_rt = later as f64 / sends.len().saturating_sub(1).max(1) as f64;
    context.print(&SendLatencyTable { sends, average_rt })
}

fn message_of(size: u32) -> NewMessage {
    NewMessage { body: Bytes::from(vec![b'a'; size as usize]), ..NewMessage::default() }
}

/// Sends to the topic that has the name of the broker; every broker has one.
async fn send_status(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let topic = context.required("b")?;
    let message = message_of(context.number("s")?.unwrap_or(128));
    let count = context.number::<u32>("c")?.unwrap_or(50);
    let producer = Producer::new(&context.cluster, topic, PRODUCER_GROUP).await?;
    // The first send also connects, so it is not printed.
    producer.send(&message_of(16), None).await?;
    for _ in 0..count {
        let start = Instant::now();
        let sent = producer.send(&message, None).await?;
        let rt = start.elapsed().as_millis() as u64;
        let text = format!("rt={rt}ms, SendResult={}\n", sent.java_text(topic));
        let mut answer = json!(SendResult::from(sent));
        (answer["rt"], answer["topic"]) = (rt.into(), topic.into());
        context.show(answer, text)?;
    }
    Ok(())
}

/// Measures every broker of the clusters, again and again until the process is stopped.
async fn cluster_times(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let amount = context.number::<u32>("a")?.unwrap_or(100);
    let message = message_of(context.number("s")?.unwrap_or(128));
    let pause = Duration::from_secs(context.number("i")?.unwrap_or(10));
    let as_log = context.truth("p")?.unwrap_or(false);
    let room = context.get("m").unwrap_or("noname");
    let info = context.cluster.info().await?;
    let clusters: Vec<String> = match context.get("c") {
        Some(name) => vec![name.to_owned()],
        None => info.cluster_addr_table.keys().map(|name| name.to_string()).collect(),
    };
    if !as_log && !context.json() {
        let names = format!("{:<24}  {:<24}", "#Cluster Name", "#Broker Name");
        context.show((), format!("{names}  #RT   #successCount  #failCount\n"))?;
    }
    loop {
        for cluster in &clusters {
            for broker in route::brokers_of(&info, cluster)? {
                let name = broker.broker_name.to_string();
                let producer = Producer::new(&context.cluster, &name, PRODUCER_GROUP).await?;
                let (mut sent, mut failed, mut later) = (0, 0, 0);
                for turn in 0..amount {
                    let start = Instant::now();
                    match producer.send(&message, None).await {
                        Ok(_) => sent += 1,
                        Err(_) => failed += 1,
                    }
                    later += if turn > 0 { start.elapsed().as_millis() } else { 0 };
                }
                // Milliseconds, without the first send because that also connects.
                let rt = later as f64 / f64::from(amount.saturating_sub(1).max(1));
                let now = time::to_second(time::now());
                let text = if as_log {
                    format!("{now}|{room}|{cluster}|{name}|{}\n", rt.round())
                } else {
                    format!("{cluster:<24}  {name:<24}  {rt:<8.2}  {sent:<16}  {failed:<16}\n")
                };
                let answer = json!({"cluster": cluster, "brokerName": name, "rt": rt,
                    "successCount": sent, "failCount": failed});
                context.show(answer, text)?;
            }
        }
        tokio::time::sleep(pause).await;
    }
}
