//! `skua cluster switch`: makes a slave the master while clients send.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use serde::Serialize;
use skua_cluster::client::route::MASTER_ID;
use skua_cluster::client::{CALL_TIMEOUT, ClusterClient, NameServerArgs, RouteRefreshArgs};
use skua_cluster::failure::AdminError;
use skua_cluster::switch::MasterSwitch;
use skua_protocol::ResponseCode;

/// Make a slave the master. No send fails meanwhile.
#[derive(Debug, Parser)]
pub struct SwitchArgs {
    #[command(flatten)]
    namesrv: NameServerArgs,
    /// The broker name that master and slave share.
    #[arg(short, long)]
    broker: String,
    /// Broker id or address of the slave that becomes master; required if there are several slaves.
    #[arg(long, value_name = "ID|ADDRESS")]
    to: Option<String>,
    /// Seconds for the slave to catch up; requests do not wait for that.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    catch_up: u16,
    #[command(flatten)]
    client_refresh: RouteRefreshArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct SwitchResult {
    broker: String,
    from: String,
    to: String,
    /// The new broker id of the old master.
    slave_id: i64,
    /// The end of the old master's log.
    offset: i64,
    /// The time that requests had to wait.
    waited_millis: i64,
}

pub fn run(args: &SwitchArgs) -> ExitCode {
    match crate::block_on(switch(args)) {
        Ok(moved) if args.json => {
            crate::say(&(skua_protocol::json::to_string(&moved) + "\n"));
            ExitCode::SUCCESS
        }
        Ok(SwitchResult { broker, from, to, slave_id, waited_millis, .. }) => {
            crate::say(&format!(
                "{broker}: {to} is the master now, {from} its slave with broker id {slave_id}; \
                 requests waited {waited_millis} ms\n"
            ));
            ExitCode::SUCCESS
        }
        Err(failure) => crate::fail("cluster switch", &failure.to_string(), failure.exit_status()),
    }
}

async fn switch(args: &SwitchArgs) -> Result<SwitchResult, AdminError> {
    let cluster = ClusterClient::new(args.namesrv.list(), CALL_TIMEOUT);
    let info = cluster.info().await?;
    let broker = &args.broker;
    let data = info.broker_addr_table.get(broker.as_str()).ok_or_else(|| {
        let known: Vec<&str> = info.broker_addr_table.keys().map(|name| &**name).collect();
        AdminError::other(format!(
            "broker {broker} is not registered (known: {})",
            known.join(", ")
        ))
    })?;
    let mut slaves = data.broker_addrs.iter().filter(|(id, _)| **id != MASTER_ID);
    let slave = match &args.to {
        Some(to) if data.broker_addrs.get(&MASTER_ID) == Some(to) => {
            return Err(AdminError::other(format!(
                "{to} is the master of {broker} already, or takes that role over just now"
            )));
        }
        Some(to) => {
            let by = if to.parse::<i64>().is_ok() { "id" } else { "address" };
            let missing = format!("broker {broker} has no slave with {by} {to}");
            let found = slaves.find(|(id, addr)| id.to_string() == *to || *addr == to);
            found.ok_or_else(|| AdminError::other(missing))?
        }
        None => match (slaves.next(), slaves.next()) {
            (Some(slave), None) => slave,
            (None, _) => return Err(AdminError::other(format!("broker {broker} has no slave"))),
            (Some(_), Some(_)) => {
                let text = format!("broker {broker} has several slaves: choose one with --to ID");
                return Err(AdminError::other(text));
            }
        },
    };
    let master = data.broker_addrs.get(&MASTER_ID).ok_or_else(|| {
        AdminError::other(format!(
            "broker {broker} has no master; to make a slave the master, change its configuration"
        ))
    })?;
    let catch_up = Duration::from_secs(args.catch_up.into());
    let refresh = args.client_refresh;
    let switch = MasterSwitch {
        cluster: &cluster,
        master,
        slave: (*slave.0, slave.1),
        catch_up,
        client_refresh: Some(refresh.duration()),
    };
    let done = match switch.hand_over().await {
        Err(java) if java.is_code(ResponseCode::RequestCodeNotSupported) => {
            let announce = || {
                eprintln!(
                    "{master} runs RocketMQ. Clients move to {} first, which takes {} s",
                    slave.1, refresh.seconds
                );
            };
            switch.take_over(data, announce).await?
        }
        done => done?,
    };
    Ok(SwitchResult {
        broker: broker.clone(),
        from: master.to_string(),
        to: done.master_address.to_string(),
        slave_id: *slave.0,
        offset: done.offset,
        waited_millis: done.waited_millis,
    })
}
