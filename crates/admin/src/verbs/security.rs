//! `skua security`.

use std::time::Duration;

use serde_json::{Value, json};
use skua_cluster::failure::AdminError;
use skua_cluster::table::{joined, one_line, span, table};
use skua_cluster::{access, client};
use skua_protocol::body::ProxyAccess;
use skua_protocol::tolerated::{AccessReport, Tolerance, ToleratedUse, UsersInLog};

use super::{CliContext, duration};

#[derive(Debug, clap::Args)]
pub struct SecurityArgs {
    /// Only the clients that are connected, or that were seen in this time: 90s, 15m, 1d
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = duration)]
    within: Duration,
}

fn users_in_log(state: &UsersInLog) -> String {
    match state {
        UsersInLog::Missing => "not in the log".to_owned(),
        UsersInLog::ByPasswords => "encrypted with passwords".to_owned(),
        UsersInLog::ByKeys(keys) => format!("encrypted with {}", joined(keys)),
        UsersInLog::Unreadable(keys) => format!("unreadable without {}", joined(keys)),
    }
}

fn use_text(ToleratedUse { kind, detail, .. }: &ToleratedUse) -> String {
    match kind {
        Tolerance::SecondaryPassword => "uses the secondary password".to_owned(),
        Tolerance::PlainText => "uses no TLS".to_owned(),
        Tolerance::NoCertificate => "shows no certificate".to_owned(),
        Tolerance::Authority => format!("has a certificate of {detail}"),
        Tolerance::WouldBeRefused => format!("would be refused: {detail}"),
    }
}

pub(super) async fn run(tool: &CliContext, args: &SecurityArgs) -> Result<(), AdminError> {
    let brokers = tool.brokers().await?;
    // The next step of a change would leave such a broker behind.
    for lost in tool.or_gap(tool.cluster.lost_brokers().await).unwrap_or_default() {
        let cause = format!(
            "the broker {} at {} is gone: start it, or use `skua cluster forget`",
            lost.broker_name, lost.address
        );
        tool.or_gap::<()>(Err(AdminError::other(cause)));
    }
    let members =
        brokers.iter().flat_map(|of| of.broker_addrs.values().map(|at| (&*of.broker_name, at)));
    let controllers = tool.controllers_of(&brokers).await;
    let name_servers = tool.cluster.name_servers()?.iter().map(|at| ("name server", at));
    let servers =
        name_servers.chain(controllers.iter().map(|at| ("controller", at))).chain(members);
    let asked = servers.map(async |(name, addr)| {
        let report = access::report(&tool.cluster, addr).await;
        if controllers.contains(addr) && report.as_ref().is_err_and(AdminError::is_denied) {
            eprintln!("The controller {addr} answers only the user in its initAuthenticationUser.");
            return None;
        }
        Some((name.to_owned(), addr.clone(), tool.or_gap(report)?))
    });
    let mut all = Vec::from_iter(client::all(asked).await.into_iter().flatten());
    // A proxy that has moved on to another broker is at both for a moment.
    let mut proxies =
        Vec::from_iter(all.iter_mut().flat_map(|it| std::mem::take(&mut it.2.proxies)));
    proxies.sort_by_key(|it| (it.address, it.name.clone(), it.age_millis));
    proxies.dedup_by_key(|it| (it.address, it.name.clone()));
    for ProxyAccess { address, name, report, .. } in proxies {
        all.push((format!("proxy {}", one_line(&name)), address.to_string(), report));
    }
    for (.., AccessReport { uses, .. }) in &mut all {
        uses.retain(|it| it.connections > 0 || it.last_millis as u128 <= args.within.as_millis());
        uses.sort_by(|a, b| (a.kind, &a.user, &a.client).cmp(&(b.kind, &b.user, &b.client)));
    }
    for (name, addr, of) in &all {
        let is_newer =
            |it: &&(_, _, AccessReport)| it.0 == *name && it.2.users_version > of.users_version;
        if let Some((_, newer, _)) = all.iter().find(is_newer) {
            let cause = format!(
                "the broker {name} at {addr} has older users than the one at {newer}, so it may accept \
                 old passwords: let it copy the log again, or stop it. `skua doctor` shows why it is behind"
            );
            tool.or_gap::<()>(Err(AdminError::other(cause)));
        }
    }

    let rows = all.iter().map(|(name, addr, of)| {
        [
            name.clone(),
            addr.clone(),
            one_line(&of.access_control),
            one_line(&of.tls),
            one_line(&joined(&of.authority)),
            joined(&of.cluster_keys),
            joined(of.users_in_log.as_ref().map(users_in_log)),
            joined(&of.secondary_passwords),
        ]
    });
    let titles = [
        "SERVER",
        "ADDRESS",
        "ACCESS CONTROL",
        "TLS",
        "AUTHORITY",
        "KEYS",
        "USERS",
        "TWO PASSWORDS",
    ];
    let mut text = table(titles, rows) + "\n";
    let uses = all.iter().flat_map(|(_, addr, of)| of.uses.iter().map(move |it| (addr, it)));
    let rows = Vec::from_iter(uses.map(|(addr, it)| {
        let last =
            if it.connections > 0 { "connected".to_owned() } else { span(it.last_millis) + " ago" };
        [addr.clone(), one_line(&it.client), one_line(&it.user), last, one_line(&use_text(it))]
    }));
    if rows.is_empty() {
        text += "These servers have seen no client that the next step of a change would refuse.\n";
    } else {
        text += &table(["AT", "CLIENT", "USER", "SEEN", "WHAT"], rows);
    }
    for (_, addr, of) in all.iter().filter(|(.., of)| of.left_out > 0) {
        text += &format!("The list of {addr} was full, so it lacks {} uses.\n", of.left_out);
    }
    let values = Value::from_iter(all.iter().map(|(name, addr, report)| {
        let mut value = json!(report);
        (value["server"], value["address"]) = (json!(name), json!(addr));
        value
    }));
    tool.print(&values, &text);
    Ok(())
}
