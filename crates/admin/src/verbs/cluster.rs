//! `skua cluster status`, `forget` and `drop-deletions`.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::json;
use skua_cluster::deletion;
use skua_cluster::failure::AdminError;
use skua_cluster::findings::{self, Severity, Thresholds};
use skua_cluster::language::Language;
use skua_cluster::survey::{BrokerSnapshot, ClusterSnapshot, SnapshotCollector, SnapshotScope};
use skua_cluster::table::{bytes, counted, joined, one_line, span, table};

use super::lookup::unknown;
use super::{CliContext, CommonArgs, ConfirmArgs, ConfirmationKind, LeafCommand};

#[derive(Debug, clap::Args)]
pub struct ClusterStatusArgs {
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, clap::Args)]
pub struct ForgetBrokerArgs {
    /// The name of the broker
    broker: String,
    /// Only the broker of that name that had this address
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    #[command(flatten)]
    consent: ConfirmArgs,
}

#[derive(Debug, clap::Args)]
pub struct DropDeletionsArgs {
    /// The name of the broker
    broker: String,
    #[command(flatten)]
    consent: ConfirmArgs,
}

/// A master or a slave. Its metrics are missing if it does not answer.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BrokerRow {
    pub cluster: String,
    pub broker: String,
    pub id: i64,
    pub address: String,
    pub role: &'static str,
    version: Option<String>,
    pub disk_percent: Option<u8>,
    pub behind_bytes: Option<i64>,
}

impl BrokerRow {
    pub(crate) fn of(snapshot: &ClusterSnapshot, broker: &BrokerSnapshot) -> Self {
        let (key, answer) = (&broker.key, broker.answer.as_ref().ok());
        Self {
            cluster: key.cluster.clone(),
            broker: key.name.clone(),
            id: key.id,
            address: broker.addr.clone(),
            role: match answer {
                None => "no answer",
                Some(_) if broker.is_master() => "master",
                Some(_) => "slave",
            },
            version: answer.and_then(|answer| answer.version()),
            disk_percent: answer.and_then(|answer| answer.retention()?.used_percent),
            behind_bytes: snapshot.behind(broker),
        }
    }
}

/// The exit status is 1 only if no name server answers. `skua doctor` has a status for problems.
pub fn status(ClusterStatusArgs { common }: &ClusterStatusArgs) -> ExitCode {
    common.run("cluster status", async |tool| {
        let snapshot =
            SnapshotCollector::default().take(&tool.cluster, SnapshotScope::Findings).await?;
        if let Some(cause) = snapshot.failure() {
            return Err(AdminError::other(cause));
        }
        let members =
            Vec::from_iter(snapshot.brokers.iter().map(|it| BrokerRow::of(&snapshot, it)));
        let mut findings = findings::examine(&snapshot, &Thresholds::default());
        let value = json!({ "brokers": members, "findings": findings });
        let rows = members.into_iter().map(|of| {
            let disk = joined(of.disk_percent.map(|percent| format!("{percent}%")));
            let behind = joined(of.behind_bytes.map(|behind| bytes(behind as f64)));
            let (id, role) = (of.id.to_string(), of.role.to_owned());
            [of.cluster, of.broker, id, of.address, role, joined(of.version), disk, behind]
        });
        let titles = ["CLUSTER", "BROKER", ">ID", "ADDRESS", "ROLE", "VERSION", ">DISK", ">BEHIND"];
        let verdict = findings::verdict(&findings, Language::English);
        findings.retain(|it| {
            it.level != Severity::Note || it.code() == findings::catalogue::DRAIN.code
        });
        let text = table(titles, rows) + &findings::text(&findings, Language::English);
        tool.print(&value, &format!("{text}\nskua doctor: {verdict}.\n"));
        Ok(())
    })
}

pub fn drop_deletions(given: &LeafCommand<DropDeletionsArgs>) -> ExitCode {
    given.run("cluster drop-deletions", async |tool, DropDeletionsArgs { broker: name, consent }| {
        let brokers = tool.brokers().await?;
        let broker = brokers.iter().find(|it| it.broker_name == *name);
        let broker =
            broker.ok_or_else(|| unknown("broker", name, brokers.iter().map(|it| &it.broker_name)))?;
        let effect = "A topic whose deletion is given up can still have its messages. Consumers of a new \
                      topic with that name would get them.\n";
        let goes = consent.ask(tool, effect, ConfirmationKind::Yes)?;
        let dropped =
            if goes { deletion::drop_failed(&tool.cluster, broker).await? } else { Vec::new() };
        let done = match &dropped[..] {
            [] => format!("No deletion fails at {name}."),
            names => format!("Gave up the deletion of {}.", one_line(&names.join(", "))),
        };
        tool.print_change(json!({"broker": name, "dropped": dropped}), goes, &done);
        Ok(())
    })
}

pub fn forget(given: &LeafCommand<ForgetBrokerArgs>) -> ExitCode {
    given.run("cluster forget", forget_everywhere)
}

async fn forget_everywhere(tool: &CliContext, args: &ForgetBrokerArgs) -> Result<(), AdminError> {
    let (cluster, name) = (&tool.cluster, &args.broker);
    let at = args.address.as_ref().map(|addr| format!(" at {addr}")).unwrap_or_default();
    let (mut addrs, mut lost) = (Vec::new(), Vec::new());
    for addr in cluster.name_servers()? {
        if let Some(known) = tool.or_gap(cluster.known_brokers(addr).await).flatten() {
            lost.extend(known.lost);
            addrs.push(addr);
        }
    }
    tool.require_complete()?;
    let names = Vec::from_iter(lost.iter().map(|it| it.broker_name.clone()));
    lost.retain(|it| {
        it.broker_name == *name && args.address.as_ref().is_none_or(|addr| *addr == it.address)
    });
    if lost.is_empty() {
        let is_known =
            names.contains(name) || cluster.info().await?.broker_addr_table.contains_key(name);
        if !is_known {
            return Err(unknown("lost broker", name, names.iter()));
        }
        return Err(AdminError::other(format!("no name server has lost a broker {name}{at}")));
    }
    let topics = lost.iter().map(|it| it.message_group_topics).max().unwrap_or(0);
    lost.sort_by_key(|it| it.address.clone());
    lost.dedup_by_key(|it| it.address.clone());
    let rows = lost.iter().map(|it| [name.clone(), it.address.clone(), span(it.millis)]);
    let mut effect = table(["BROKER", "ADDRESS", "GONE FOR"], rows);
    if topics > 0 {
        effect += &format!(
            "Message groups of {} wait for it. If no broker of this name is left, all message \
             groups there can move to other queues, and new messages can pass old ones.\n",
            counted(topics as i64, "topic")
        );
    }
    let goes = args.consent.ask(
        tool,
        &effect,
        if topics > 0 { ConfirmationKind::Yes } else { ConfirmationKind::Nothing },
    )?;
    for (nth, addr) in addrs.iter().enumerate().filter(|_| goes) {
        let forgotten = cluster.forget_broker(addr, name, args.address.as_deref()).await;
        forgotten.map_err(|it| it.after(&addrs[..nth]))?;
    }
    let done = format!("The name servers have forgotten {name}{at}. It can still register again.");
    tool.print_change(json!({"broker": name, "lost": lost}), goes, &done);
    Ok(())
}
