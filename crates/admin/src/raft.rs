//! `skua raft`: shows and changes a group of brokers that elects its master.

use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use serde_json::Value;
use skua_cluster::client::{CALL_TIMEOUT, ClusterClient, NameServerArgs};
use skua_cluster::failure::AdminError;
use skua_cluster::raft::{control, give_up, leads, query_status};
use skua_protocol::request::RaftControl;

/// Longest wait for a new member, because it must receive the whole log first.
const ADD_MEMBER_TIMEOUT: Duration = Duration::from_secs(620);

#[derive(Debug, Subcommand)]
pub enum RaftCommand {
    /// Show the term, the leader and the progress of each member
    Status(GroupArgs),
    /// Make another member the leader; no send fails
    Transfer {
        #[command(flatten)]
        group_args: GroupArgs,
        /// The member, as n1
        #[arg(value_parser = number)]
        member: i64,
    },
    /// Add a member; it votes after it has received the log
    Add {
        #[command(flatten)]
        group_args: GroupArgs,
        /// The member, as n3
        #[arg(value_parser = number)]
        member: i64,
        /// host:port of its peer port
        address: String,
    },
    /// Remove a member from the group
    Remove {
        #[command(flatten)]
        group_args: GroupArgs,
        /// The member, as n2
        #[arg(value_parser = number)]
        member: i64,
    },
    /// Stop waiting for a member that does not come back after a power failure
    GiveUp {
        #[command(flatten)]
        group_args: GroupArgs,
        /// The member, as n2
        #[arg(value_parser = number)]
        member: i64,
        /// Accept the loss of the acknowledged messages that only this member has
        #[arg(long, required = true)]
        accept_loss: bool,
    },
}

#[derive(Debug, clap::Args)]
pub struct GroupArgs {
    #[command(flatten)]
    namesrv: NameServerArgs,
    /// Name of the brokers.
    #[arg(short, long)]
    broker: Option<String>,
    /// Address of one of them, in place of its name; or the address of a controller.
    #[arg(short, long)]
    address_of_broker: Option<String>,
    /// Print what the broker answers as JSON.
    #[arg(long)]
    json: bool,
}

fn number(text: &str) -> Result<i64, String> {
    let digits = text.strip_prefix('n').unwrap_or(text);
    digits.parse().map_err(|_| "not a member as n1".to_owned())
}

pub fn run(what: &RaftCommand) -> ExitCode {
    let group_args = match what {
        RaftCommand::Status(group_args)
        | RaftCommand::Transfer { group_args, .. }
        | RaftCommand::Add { group_args, .. }
        | RaftCommand::GiveUp { group_args, .. }
        | RaftCommand::Remove { group_args, .. } => group_args,
    };
    match crate::block_on(ask(what, group_args)) {
        Ok(status) if group_args.json => {
            crate::say(&format!("{status}\n"));
            ExitCode::SUCCESS
        }
        Ok(status) => {
            crate::say(&text(&status));
            ExitCode::SUCCESS
        }
        Err(failure) => crate::fail("raft", &failure.to_string(), failure.exit_status()),
    }
}

async fn ask(what: &RaftCommand, group_args: &GroupArgs) -> Result<Value, AdminError> {
    let cluster = ClusterClient::new(group_args.namesrv.list(), CALL_TIMEOUT);
    let addrs: Vec<String> = match (&group_args.address_of_broker, &group_args.broker) {
        (Some(addr), _) => vec![addr.clone()],
        (None, Some(name)) => {
            let info = cluster.info().await?;
            let data = info.broker_addr_table.get(name.as_str());
            let addrs = data.map(|data| data.broker_addrs.values().map(|a| a.to_string()));
            addrs
                .ok_or_else(|| AdminError::other(format!("broker {name} is not registered")))?
                .collect()
        }
        (None, None) => {
            return Err(AdminError::other("no broker given: use -b NAME or -a HOST:PORT"));
        }
    };
    let (action, id, address, limit) = match what {
        RaftCommand::Status(_) => return Ok(query_status(&cluster, &addrs).await?.1),
        RaftCommand::GiveUp { member, .. } => return give_up(&cluster, &addrs, *member).await,
        RaftCommand::Transfer { member, .. } => ("transfer", Some(*member), None, CALL_TIMEOUT * 3),
        RaftCommand::Add { member, address, .. } => {
            ("add", Some(*member), Some(address), ADD_MEMBER_TIMEOUT)
        }
        RaftCommand::Remove { member, .. } => ("remove", Some(*member), None, CALL_TIMEOUT * 3),
    };
    let (addr, status) = query_status(&cluster, &addrs).await?;
    if !leads(&status) && group_args.address_of_broker.is_none() {
        let member = |id: &Value| id.as_str().unwrap_or("nobody").to_owned();
        return Err(AdminError::other(format!(
            "no member that leads has answered: {} at {addr} says that {} leads; nothing was changed",
            member(&status["id"]),
            member(&status["leader"])
        )));
    }
    let address = address.map(|address| address.as_str().into());
    control(&cluster, &addr, RaftControl { action: action.into(), id, address }, limit).await
}

fn text(status: &Value) -> String {
    let of = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    };
    let mut out = format!(
        "group {}  term {}  leader {}  confirmed offset {}  (as {} sees it, {})\n",
        of(&status["group"]),
        of(&status["term"]),
        of(&status["leader"]),
        of(&status["confirmedOffset"]),
        of(&status["id"]),
        of(&status["role"]),
    );
    out.push_str(&format!(
        "{:<8} {:<24} {:>6} {:>12} {:>12}  trouble\n",
        "member", "address", "votes", "heard ms", "lag bytes"
    ));
    for member in status["members"].as_array().into_iter().flatten() {
        out.push_str(&format!(
            "{:<8} {:<24} {:>6} {:>12} {:>12}  {}\n",
            of(&member["id"]),
            of(&member["address"]),
            of(&member["votes"]),
            of(&member["heardMillis"]),
            of(&member["lagBytes"]),
            of(&member["trouble"]),
        ));
    }
    if let Some(warning) = status["warning"].as_str() {
        out.push_str(&format!("warning: {warning}\n"));
    }
    out
}
