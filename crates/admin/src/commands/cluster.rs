//! `clusterList`: all brokers of all clusters, with their load.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use skua_cluster::client::{self, route};
use skua_cluster::failure::AdminError;
use skua_cluster::time;
use skua_protocol::body::ClusterInfo;

use crate::command::{CommandContext, SubCommand};
use crate::options::{flag, value};
use crate::text::Columns;

pub(crate) const CLUSTER_LIST: SubCommand = SubCommand {
    name: "clusterList",
    about: "List cluster infos.",
    example: "",
    answer: &[
        "[].{ackQueueSize ackQueueWaitMs active addr brokerId brokerName cluster diskRatio",
        "hours inTps outTps pageCacheLockMs pullQueueSize pullQueueWaitMs sendQueueSize",
        "sendQueueWaitMs timerCongestion timerDequeueTps timerEnqueueTps timerOffsetBehind",
        "timerReadBehind version inYesterday outYesterday inToday outToday}",
    ],
    options: &[
        flag("m", "moreStats", "Print more stats"),
        value("i", "interval", "specify intervals numbers, it is in seconds"),
        value("c", "clusterName", "which cluster"),
    ],
    run: |context| Box::pin(cluster_list(context)),
};

async fn cluster_list(context: &CommandContext<'_>) -> Result<(), AdminError> {
    loop {
        let info = context.cluster.info().await?;
        if let Some(cluster) = context.get("c") {
            route::brokers_of(&info, cluster)?;
        }
        let members = members(&info, context.get("c"));
        let tables =
            client::all(members.iter().map(|member| context.cluster.runtime(&member.addr))).await;
        let rows: Vec<BrokerStatsRow> = members
            .into_iter()
            .zip(tables)
            .map(|(member, table)| {
                let table = table.unwrap_or_else(|failure| {
                    context.complain(&failure);
                    BTreeMap::new()
                });
                BrokerStatsRow { member, table }
            })
            .collect();
        if context.has("m") {
            context.print(&MessageTotalsTable(rows.iter().map(MessageTotals::of).collect()))?;
        } else {
            let now = time::now().0;
            context.print(&BrokerLoadTable(
                rows.iter().map(|row| BrokerLoad::of(row, now)).collect(),
            ))?;
        }
        if !context.again("i").await? {
            return Ok(());
        }
    }
}

#[derive(Clone)]
struct ClusterMember {
    cluster: String,
    broker_name: String,
    id: i64,
    addr: String,
}

struct BrokerStatsRow {
    member: ClusterMember,
    table: BTreeMap<String, String>,
}

impl BrokerStatsRow {
    fn text(&self, key: &str) -> String {
        self.table.get(key).cloned().unwrap_or_default()
    }

    fn number(&self, key: &str) -> f64 {
        let text = self.table.get(key).map_or("", |text| text.as_str());
        // Rates are three averages: over 10 s, a minute and ten minutes.
        text.split(' ').next().and_then(|first| first.parse().ok()).unwrap_or(0.0)
    }

    fn count(&self, key: &str) -> i64 {
        self.table.get(key).and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

/// All brokers, or those of cluster `only`, sorted by cluster, broker name and broker id.
fn members(info: &ClusterInfo, only: Option<&str>) -> Vec<ClusterMember> {
    let mut list = Vec::new();
    for (cluster, names) in &info.cluster_addr_table {
        if only.is_some_and(|only| only != &**cluster) {
            continue;
        }
        let mut names: Vec<_> = names.iter().collect();
        names.sort();
        for broker in names.into_iter().filter_map(|name| info.broker_addr_table.get(name)) {
            list.extend(broker.broker_addrs.iter().map(|(id, addr)| ClusterMember {
                cluster: cluster.to_string(),
                broker_name: broker.broker_name.to_string(),
                id: *id,
                addr: addr.to_string(),
            }));
        }
    }
    list
}

#[derive(Serialize)]
#[serde(transparent)]
struct BrokerLoadTable(Vec<BrokerLoad>);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BrokerLoad {
    cluster: String,
    broker_name: String,
    broker_id: i64,
    addr: String,
    version: String,
    in_tps: f64,
    out_tps: f64,
    send_queue_size: String,
    send_queue_wait_ms: String,
    pull_queue_size: String,
    pull_queue_wait_ms: String,
    ack_queue_size: String,
    ack_queue_wait_ms: String,
    timer_read_behind: i64,
    timer_offset_behind: i64,
    timer_congestion: i64,
    timer_enqueue_tps: f64,
    timer_dequeue_tps: f64,
    page_cache_lock_ms: String,
    /// Hours since the oldest message.
    hours: f64,
    disk_ratio: f64,
    active: bool,
}

impl BrokerLoad {
    fn of(row: &BrokerStatsRow, now: i64) -> Self {
        let missing = if row.table.is_empty() { "" } else { "N" };
        let ack = |key| row.table.get(key).map_or(missing, String::as_str).to_owned();
        let hours = row
            .table
            .get("earliestMessageTimeStamp")
            .and_then(|text| text.parse::<i64>().ok())
            .map_or(0.0, |earliest| (now - earliest) as f64 / 3_600_000.0);
        Self {
            cluster: row.member.cluster.clone(),
            broker_name: row.member.broker_name.clone(),
            broker_id: row.member.id,
            addr: row.member.addr.clone(),
            version: row.text("brokerVersionDesc"),
            in_tps: row.number("putTps"),
            out_tps: row.number("getTransferredTps"),
            send_queue_size: row.text("sendThreadPoolQueueSize"),
            send_queue_wait_ms: row.text("sendThreadPoolQueueHeadWaitTimeMills"),
            pull_queue_size: row.text("pullThreadPoolQueueSize"),
            pull_queue_wait_ms: row.text("pullThreadPoolQueueHeadWaitTimeMills"),
            ack_queue_size: ack("ackThreadPoolQueueSize"),
            ack_queue_wait_ms: ack("ackThreadPoolQueueHeadWaitTimeMills"),
            timer_read_behind: row.count("timerReadBehind"),
            timer_offset_behind: row.count("timerOffsetBehind"),
            timer_congestion: row.count("timerCongestNum"),
            timer_enqueue_tps: row.number("timerEnqueueTps"),
            timer_dequeue_tps: row.number("timerDequeueTps"),
            page_cache_lock_ms: row.text("pageCacheLockTimeMills"),
            hours,
            disk_ratio: row.number("commitLogDiskRatio"),
            active: row.table.get("brokerActive").is_some_and(|active| active == "true"),
        }
    }
}

impl fmt::Display for BrokerLoadTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#Cluster Name:<22}  {#Broker Name:<22}  {#BID:<4}  {#Addr:<22} {#Version:<16}  {#InTPS(LOAD):>16}  {#OutTPS(LOAD):>30}  {#Timer(Progress):<22}  {#PCWait(ms):>11}  {#Hour:<12}  {#SPACE:<8}  {#ACTIVATED:>10}",
        );
        TABLE_COLUMNS.head(f)?;
        for load in &self.0 {
            let input = format!(
                "{:9.2}({},{}ms)",
                load.in_tps, load.send_queue_size, load.send_queue_wait_ms
            );
            let output = format!(
                "{:9.2}({},{}ms|{},{}ms)",
                load.out_tps,
                load.pull_queue_size,
                load.pull_queue_wait_ms,
                load.ack_queue_size,
                load.ack_queue_wait_ms
            );
            let timer = format!(
                "{}-{}({:.1}w, {:.1}, {:.1})",
                load.timer_read_behind,
                load.timer_offset_behind,
                load.timer_congestion as f64 / 10_000.0,
                load.timer_enqueue_tps,
                load.timer_dequeue_tps
            );
            TABLE_COLUMNS.row(
                f,
                &[
                    &load.cluster,
                    &load.broker_name,
                    &load.broker_id,
                    &load.addr,
                    &load.version,
                    &input,
                    &output,
                    &timer,
                    &load.page_cache_lock_ms,
                    &format!("{:.2}", load.hours),
                    &format!("{:.4}", load.disk_ratio),
                    &load.active,
                ],
            )?;
        }
        Ok(())
    }
}

#[derive(Serialize)]
#[serde(transparent)]
struct MessageTotalsTable(Vec<MessageTotals>);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MessageTotals {
    cluster: String,
    broker_name: String,
    in_yesterday: i64,
    out_yesterday: i64,
    in_today: i64,
    out_today: i64,
}

impl MessageTotals {
    fn of(row: &BrokerStatsRow) -> Self {
        let between = |to, from| row.count(to) - row.count(from);
        Self {
            cluster: row.member.cluster.clone(),
            broker_name: row.member.broker_name.clone(),
            in_yesterday: between("msgPutTotalTodayMorning", "msgPutTotalYesterdayMorning"),
            out_yesterday: between("msgGetTotalTodayMorning", "msgGetTotalYesterdayMorning"),
            in_today: between("msgPutTotalTodayNow", "msgPutTotalTodayMorning"),
            out_today: between("msgGetTotalTodayNow", "msgGetTotalTodayMorning"),
        }
    }
}

impl fmt::Display for MessageTotalsTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#Cluster Name:<16}  {#Broker Name:<32} {#InTotalYest:>14} {#OutTotalYest:>14} {#InTotalToday:>14} {#OutTotalToday:>14}",
        );
        TABLE_COLUMNS.head(f)?;
        self.0.iter().try_for_each(|total| {
            let MessageTotals {
                cluster,
                broker_name,
                in_yesterday,
                out_yesterday,
                in_today,
                out_today,
            } = total;
            TABLE_COLUMNS
                .row(f, &[cluster, broker_name, in_yesterday, out_yesterday, in_today, out_today])
        })
    }
}
