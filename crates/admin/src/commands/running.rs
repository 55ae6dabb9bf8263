//! The state that consumers report about themselves, and the monitoring of all groups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use skua_cluster::client::route;
use skua_cluster::failure::AdminError;
use skua_cluster::time;
use skua_protocol::Millis;
use skua_protocol::body::{ConsumerRunningInfo, MessageQueue, ProcessQueueInfo};
use skua_protocol::names::retry_topic;
use skua_protocol::request::GetConsumerRunningInfo;

use super::consumer::{connections, progress_of_all};
use crate::command::{CommandContext, SubCommand};
use crate::options::{flag, required, value};
use crate::text;

/// Pause between two rounds of startMonitoring (Java: `MonitorConfig.roundInterval`).
const MONITOR_INTERVAL: Duration = Duration::from_secs(60);
/// A queue is blocked if the client has messages of it and has consumed none for this long.
const BLOCKED_AFTER_MS: i64 = 60_000;
/// Subscriptions are compared only if the first client has run for this long, because a change
/// needs time to reach all clients.
const CLIENT_UPTIME_MS_MIN: i64 = 120_000;

pub(crate) const CONSUMER_STATUS: SubCommand = SubCommand {
    name: "consumerStatus",
    about: "Query consumer's internal data structure.",
    example: "-g GroupTest",
    answer: &["clients[].{clientId version file} clients[].info.* sameSubscription warnings[]"],
    options: &[
        required("g", "consumerGroup", "consumer group name"),
        value("i", "clientId", "The consumer's client id"),
        value("b", "brokerAddr", "broker address"),
        flag("s", "jstack", "Run jstack command in the consumer progress"),
    ],
    run: |context| Box::pin(consumer_status(context)),
};

pub(crate) const START_MONITORING: SubCommand = SubCommand {
    name: "startMonitoring",
    about: "Start Monitoring.",
    example: "",
    answer: &["*"],
    options: &[],
    run: |context| Box::pin(monitor(context)),
};

/// The state of a client, from the first broker that can reach it.
pub(crate) async fn running_info(
    context: &CommandContext<'_>,
    group: &str,
    client_id: &str,
    jstack: bool,
) -> Result<ConsumerRunningInfo, AdminError> {
    let route = context.cluster.route(&retry_topic(group)).await?;
    let header = GetConsumerRunningInfo {
        consumer_group: group.into(),
        client_id: client_id.into(),
        jstack_enable: jstack,
    };
    context.cluster.first_broker(&route::broker_addrs(&route), &header).await?.json()
}

struct RunningInfoOutput(ConsumerRunningInfo);

impl Serialize for RunningInfoOutput {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let info = &self.0;
        let key = |of: &MessageQueue| format!("{}@{}@{}", of.topic, of.broker_name, of.queue_id);
        json!({
            "properties": info.properties,
            "subscriptionSet": info.subscription_set,
            "mqTable": BTreeMap::from_iter(info.mq_table.iter().map(|of| (key(of.0), of.1))),
            "mqPopTable": BTreeMap::from_iter(info.mq_pop_table.iter().map(|of| (key(of.0), of.1))),
            "statusTable": info.status_table,
            "userConsumerInfo": info.user_consumer_info,
            "jstack": info.jstack,
        })
        .serialize(serializer)
    }
}

impl fmt::Display for RunningInfoOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let info = &self.0;
        writeln!(f, "#Consumer Properties#")?;
        for (key, value) in &info.properties {
            writeln!(f, "{key:<40}: {value}")?;
        }
        writeln!(f, "\n\n#Consumer Subscription#")?;
        for (index, data) in info.subscription_set.iter().enumerate() {
            writeln!(
                f,
                "{:03} Topic: {:<40} ClassFilter: {:<8} SubExpression: {}",
                index + 1,
                data.topic,
                data.class_filter_mode,
                data.sub_string
            )?;
        }
        let head = |f: &mut fmt::Formatter<'_>, title: &str, width: usize, last: &str| {
            writeln!(
                f,
                "\n\n#{title}#\n{:<width$}  {:<32}  {:<4}  {last:<20}",
                "#Topic", "#Broker Name", "#QID"
            )
        };
        head(f, "Consumer Offset", 64, "#Consumer Offset")?;
        for (queue, state) in &info.mq_table {
            // Java prints this column narrower than its title.
            writeln!(
                f,
                "{:<32}  {:<32}  {:<4}  {:<20}",
                queue.topic, queue.broker_name, queue.queue_id, state.commit_offset
            )?;
        }
        head(f, "Consumer MQ Detail", 64, "#ProcessQueueInfo")?;
        for (queue, state) in &info.mq_table {
            writeln!(
                f,
                "{:<64}  {:<32}  {:<4}  {}",
                queue.topic,
                queue.broker_name,
                queue.queue_id,
                queue_text(state)
            )?;
        }
        head(f, "Consumer Pop Detail", 32, "#ProcessQueueInfo")?;
        for (queue, state) in &info.mq_pop_table {
            writeln!(
                f,
                "{:<32}  {:<32}  {:<4}  PopProcessQueueInfo [waitAckCount:{}, droped:{}, lastPopTimestamp:{}]",
                queue.topic,
                queue.broker_name,
                queue.queue_id,
                state.wait_ack_count,
                state.dropped,
                state.last_pop_timestamp
            )?;
        }
        writeln!(
            f,
            "\n\n#Consumer RT&TPS#\n{:<64}  {:>14} {:>14} {:>14} {:>14} {:>18} {:>25}",
            "#Topic",
            "#Pull RT",
            "#Pull TPS",
            "#Consume RT",
            "#ConsumeOK TPS",
            "#ConsumeFailed TPS",
            "#ConsumeFailedMsgsInHour"
        )?;
        for (topic, status) in &info.status_table {
            writeln!(
                f,
                "{topic:<32}  {:>14.2} {:>14.2} {:>14.2} {:>14.2} {:>18.2} {:>25}",
                status.pull_rt,
                status.pull_tps,
                status.consume_rt,
                status.consume_ok_tps,
                status.consume_failed_tps,
                status.consume_failed_msgs
            )?;
        }
        writeln!(f, "\n\n#User Consume Info#")?;
        for (key, value) in &info.user_consumer_info {
            writeln!(f, "{key:<40}: {value}")?;
        }
        match &info.jstack {
            Some(jstack) => writeln!(f, "\n\n#Consumer jstack#\n{}", jstack.trim_end()),
            None => Ok(()),
        }
    }
}

fn queue_text(state: &ProcessQueueInfo) -> String {
    let time = |at: i64| time::digits(Millis(at));
    format!(
        "ProcessQueueInfo [commitOffset={}, cachedMsgMinOffset={}, cachedMsgMaxOffset={}, cachedMsgCount={}, cachedMsgSizeInMiB={}, transactionMsgMinOffset={}, transactionMsgMaxOffset={}, transactionMsgCount={}, locked={}, tryUnlockTimes={}, lastLockTimestamp={}, droped={}, lastPullTimestamp={}, lastConsumeTimestamp={}]",
        state.commit_offset,
        state.cached_msg_min_offset,
        state.cached_msg_max_offset,
        state.cached_msg_count,
        state.cached_msg_size_in_mib,
        state.transaction_msg_min_offset,
        state.transaction_msg_max_offset,
        state.transaction_msg_count,
        state.locked,
        state.try_unlock_times,
        time(state.last_lock_timestamp),
        state.dropped,
        time(state.last_pull_timestamp),
        time(state.last_consume_timestamp)
    )
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ConsumerStatusOutput {
    clients: Vec<ClientRow>,
    same_subscription: bool,
    /// Possible problems, one line each.
    warnings: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClientRow {
    client_id: String,
    version: String,
    /// The file with the details.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    info: RunningInfoOutput,
}

impl fmt::Display for ConsumerStatusOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<10} {:<40} {:<20} #ConsumerRunningInfoFile",
            "#Index", "#ClientId", "#Version"
        )?;
        for (index, client) in self.clients.iter().enumerate() {
            let file = client.file.as_deref().unwrap_or_default();
            writeln!(
                f,
                "{:<10} {:<40} {:<20} {file}",
                index + 1,
                client.client_id,
                client.version
            )?;
        }
        match self {
            Self { clients, .. } if clients.is_empty() => Ok(()),
            Self { same_subscription: false, .. } => {
                writeln!(f, "\n\nWARN: Different subscription in the same group of consumer!!!")
            }
            Self { warnings, .. } => {
                writeln!(f, "\n\nSame subscription in the same group of consumer")?;
                writeln!(f, "\nRebalance OK")?;
                warnings.iter().try_for_each(|line| writeln!(f, "{line}"))
            }
        }
    }
}

async fn consumer_status(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let group = context.required("g")?;
    let jstack = context.has("s");
    if let Some(client_id) = context.get("i") {
        return context
            .print(&RunningInfoOutput(running_info(context, group, client_id, jstack).await?));
    }
    let now = time::now();
    let connected = connections(context, group, context.get("b")).await?;
    let mut clients = Vec::new();
    for connection in &connected.connection_set {
        let info = match running_info(context, group, &connection.client_id, jstack).await {
            Ok(info) => RunningInfoOutput(info),
            Err(failure) => {
                context.complain(&failure);
                continue;
            }
        };
        // JSON contains the details; as text they go to a file, as with Java's tool.
        let file =
            if context.json() { None } else { Some(save(now, &connection.client_id, &info)?) };
        clients.push(ClientRow {
            client_id: connection.client_id.clone(),
            version: text::version_name(connection.version),
            file,
            info,
        });
    }
    let same_subscription = same_subscription(&clients, now);
    let warnings = clients.iter().flat_map(|client| blocked(client, now)).collect();
    context.print(&ConsumerStatusOutput { clients, same_subscription, warnings })
}

/// Writes the details of a client to `NOW/CLIENT_ID` in the working directory.
fn save(now: Millis, client_id: &str, info: &RunningInfoOutput) -> Result<String, AdminError> {
    // The client chose its id, so the id must not name another folder.
    let path = format!("{}/{}", now.0, client_id.replace(['/', '\\'], "_"));
    let written = std::fs::create_dir_all(Path::new(&now.0.to_string()))
        .and_then(|()| std::fs::write(&path, info.to_string()));
    written.map_err(|cause| AdminError::File { path: path.clone(), cause })?;
    Ok(path)
}

fn is_push(info: &ConsumerRunningInfo) -> bool {
    info.properties.get("PROP_CONSUME_TYPE").is_some_and(|kind| kind == "CONSUME_PASSIVELY")
}

/// True if all clients have the same subscriptions, or if it is too early to compare them.
fn same_subscription(clients: &[ClientRow], now: Millis) -> bool {
    let Some(ClientRow { info: RunningInfoOutput(first), .. }) = clients.first() else {
        return true;
    };
    let started = first.properties.get("PROP_CONSUMER_START_TIMESTAMP");
    let started: i64 = started.and_then(|at| at.parse().ok()).unwrap_or(now.0);
    if !is_push(first) || now.0 - started <= CLIENT_UPTIME_MS_MIN {
        return true;
    }
    let subscribed = |client: &ClientRow| -> BTreeSet<(String, String)> {
        let set = client.info.0.subscription_set.iter();
        set.map(|data| (data.topic.to_string(), data.sub_string.to_string())).collect()
    };
    clients.iter().all(|client| subscribed(client) == subscribed(&clients[0]))
}

/// Warnings about queues of a push consumer that make no progress.
fn blocked(client: &ClientRow, now: Millis) -> Vec<String> {
    let ClientRow { client_id, info: RunningInfoOutput(info), .. } = client;
    if !is_push(info) {
        return Vec::new();
    }
    let orderly = info.properties.get("PROP_CONSUMEORDERLY").is_some_and(|text| text == "true");
    let told = info.mq_table.iter().filter_map(|(queue, state)| {
        let queue = text::java_queue(&queue.topic, &queue.broker_name, queue.queue_id);
        if orderly {
            if !state.locked {
                let since = now.0 - state.last_lock_timestamp;
                return Some(format!("{client_id} {queue} can't lock for a while, {since}ms"));
            }
            let times = state.try_unlock_times;
            return (state.dropped && times > 0)
                .then(|| format!("{client_id} {queue} unlock {times} times, still failed"));
        }
        let since = now.0 - state.last_consume_timestamp;
        (since > BLOCKED_AFTER_MS && state.cached_msg_count > 0).then(|| {
            format!("{client_id} {queue} can't consume for a while, maybe blocked, {since}ms")
        })
    });
    told.collect()
}

/// Prints the progress of all groups, again and again until the process is stopped.
async fn monitor(context: &CommandContext<'_>) -> Result<(), AdminError> {
    loop {
        progress_of_all(context).await?;
        tokio::time::sleep(MONITOR_INTERVAL).await;
    }
}
