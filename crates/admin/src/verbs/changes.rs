//! `skua changes`.

use serde_json::{Value, json};
use skua_cluster::failure::AdminError;
use skua_cluster::table::{one_line, table};
use skua_cluster::{changes, client, time};
use skua_protocol::Millis;

use super::{CliContext, is_found, moment};

#[derive(Debug, clap::Args)]
pub struct AuditLogArgs {
    /// Only changes whose action, target or user contains this text
    search: Option<String>,
    /// Only changes since this time: 15m (ago), 10:00 (today), 2026-01-31T10:00
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<Millis>,
    /// Show the requests that access control has refused, and not the changes
    #[arg(long)]
    refused: bool,
    /// Show this many of the newest changes
    #[arg(short, long, value_name = "COUNT", default_value_t = 30)]
    limit: usize,
}

pub(super) async fn run(tool: &CliContext, args: &AuditLogArgs) -> Result<(), AdminError> {
    let brokers = tool.brokers().await?;
    let count = if args.search.is_some() { usize::MAX } else { args.limit };
    let members = brokers.iter().flat_map(|of| of.broker_addrs.values().map(move |at| (of, at)));
    let asked = members.map(|(broker, addr)| async move {
        let found = changes::entries(&tool.cluster, addr, count, args.refused).await;
        let none = || AdminError::other(format!("the broker at {addr} has no audit log"));
        let found = tool.or_gap(found.and_then(|found| found.ok_or_else(none)));
        found.into_iter().flatten().rev().map(move |change| (&broker.broker_name, change))
    });
    let mut all: Vec<_> = client::all(asked).await.into_iter().flatten().collect();
    let controllers = tool.controllers_of(&brokers).await;
    for addr in tool.cluster.name_servers()?.iter().chain(&controllers) {
        let found = match changes::entries(&tool.cluster, addr, count, args.refused).await {
            Err(failure) if failure.is_denied() && controllers.contains(addr) => {
                eprintln!(
                    "The controller {addr} answers only the user in its initAuthenticationUser."
                );
                continue;
            }
            Err(failure) if failure.is_denied() => {
                eprintln!("Only a super user can read the audit log of the name server {addr}.");
                continue;
            }
            found => tool.or_gap(found).flatten(),
        };
        all.extend(found.into_iter().flatten().rev().map(|change| (addr, change)));
    }
    all.retain(|(_, of)| {
        let is_wanted = |text: &String| is_found(text, args.search.as_deref());
        [&of.action, &of.target, &of.user].into_iter().any(is_wanted)
            && args.since.is_none_or(|since| of.time >= since.0)
    });
    all.sort_by_key(|(_, change)| change.time);
    let all = &all[all.len().saturating_sub(args.limit)..];

    let values = Value::from_iter(all.iter().map(|(broker, change)| {
        let mut value = json!(change);
        value["broker"] = json!(broker);
        value
    }));
    let rows = all.iter().map(|(broker, of)| {
        let time = time::to_second(Millis(of.time));
        [&time, broker, &of.user, &of.address, &of.action, &of.target].map(String::clone)
    });
    let rows = table(["TIME", "SERVER", "USER", "FROM", "ACTION", "TARGET"], rows);
    let mut lines = rows.split_inclusive('\n');
    let mut text = lines.next().unwrap_or_default().to_owned();
    for (line, (_, change)) in lines.zip(all) {
        text += line;
        for (sign, values) in [('-', &change.old), ('+', &change.new)] {
            if !values.is_empty() {
                text += &format!("  {sign} {}\n", one_line(values));
            }
        }
    }
    tool.print(&values, &text);
    Ok(())
}
