//! `skua cluster switch`: makes a slave the master while clients send.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use serde::Serialize;
use skua_protocol::body::BrokerData;
use skua_protocol::request::{GetBrokerClusterInfo, HandOver, HandOverResponse};
use skua_protocol::{Command, ResponseCode};

use crate::access::ClusterAcl;
use crate::client::route::MASTER_ID;
use crate::client::{CALL_TIMEOUT, ClusterClient, NameServerArgs, RouteRefreshArgs, all};
use crate::failure::{AdminError, ServerRole};
use crate::model::BrokerState;

/// Longest time for the change itself, after the slave has caught up.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The same for a master of RocketMQ. After a failure, it needs up to a minute to register again.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// The first version whose name server prefers the master with the higher state version.
const VERSION_V5_0_0: i32 = 413;
/// Keys with which a RocketMQ master keeps waiting messages outside its log.
const UNREPLICATED_STATE_KEYS: [(&str, &str, &str); 3] = [
    ("popConsumerKVServiceEnable", "true", "popped messages"),
    ("timerRocksDBEnable", "true", "the progress of timers"),
    ("transWriteOriginTransHalfEnable", "false", "open transactions"),
];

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

/// A change of the master in a pair or in controller mode.
pub(crate) struct MasterSwitch<'a> {
    pub cluster: &'a ClusterClient,
    pub master: &'a str,
    /// The broker id and the address of the next master.
    pub slave: (i64, &'a str),
    /// The longest wait for the slave to catch up.
    pub catch_up: Duration,
    /// How long a client can keep an old route. Without it, the broker takes its default.
    pub client_refresh: Option<Duration>,
}

impl MasterSwitch<'_> {
    /// Asks the master to give its role up. RocketMQ refuses that as an unknown request.
    pub(crate) async fn hand_over(&self) -> Result<HandOverResponse, AdminError> {
        self.ask(self.master, self.catch_up + SWITCH_TIMEOUT).await
    }

    /// Asks the slave to take the role from a master of RocketMQ. Calls `announce` after the checks.
    pub(crate) async fn take_over(
        &self,
        broker: &BrokerData,
        announce: impl FnOnce(),
    ) -> Result<HandOverResponse, AdminError> {
        let Self { cluster, master, slave: (_, slave), catch_up, client_refresh } = *self;
        let others = broker.broker_addrs.values().filter(|it| *it != master && *it != slave);
        check_takeover(cluster, master, slave, &Vec::from_iter(others)).await?;
        announce();
        self.ask(slave, 2 * catch_up + client_refresh.unwrap_or_default() + TAKEOVER_TIMEOUT).await
    }

    async fn ask(&self, addr: &str, limit: Duration) -> Result<HandOverResponse, AdminError> {
        let millis = |time: Duration| i64::try_from(time.as_millis()).ok();
        let request = Command::request(&HandOver {
            broker_id: self.slave.0,
            slave_address: self.slave.1.into(),
            timeout_millis: millis(self.catch_up),
            client_refresh_millis: self.client_refresh.and_then(millis),
        });
        self.cluster.call_within(addr, request, limit).await?.accepted(ServerRole::Broker)?.header()
    }
}

/// Fails if the slave cannot take over from a RocketMQ master without a loss or a failed request.
async fn check_takeover(
    cluster: &ClusterClient,
    master: &str,
    slave: &str,
    other_slaves: &[&String],
) -> Result<(), AdminError> {
    let refuse = |why: String| Err(AdminError::Unchanged(why));
    let (old, new) =
        (BrokerState::read(cluster, master).await?, BrokerState::read(cluster, slave).await?);
    if !new.is_skua() {
        return refuse(format!("{master} and {slave} both run RocketMQ. Replace the slave first"));
    }
    for answer in cluster.every_namesrv(&GetBrokerClusterInfo {}).await? {
        if answer.command.version < VERSION_V5_0_0 {
            return refuse(format!(
                "the name server {} runs RocketMQ 4, and would send clients back to {master}. \
                 Replace the name servers first",
                answer.addr
            ));
        }
    }
    if let Some((key, value, state)) =
        UNREPLICATED_STATE_KEYS.iter().find(|(key, value, _)| old.is_set(key, value))
    {
        return refuse(format!(
            "{master} keeps {state} in RocksDB ({key}={value}), so the slave lacks them. \
             `skua migrate check` prints the steps for this broker"
        ));
    }
    // A slave of RocketMQ stays with the old master, and so does one with a fixed address.
    let follows = |other: &BrokerState| {
        other.is_skua() && other.setting("haMasterAddress").is_none_or(str::is_empty)
    };
    let others = all(other_slaves.iter().map(|addr| BrokerState::read(cluster, addr))).await;
    let can_go_on = new.is_on("enableAutoInSyncReplicas") || others.iter().flatten().any(follows);
    if old.is_set("brokerRole", "SYNC_MASTER") && !old.has_controller() && !can_go_on {
        return refuse(format!(
            "the new master would be a SYNC_MASTER without a slave until {master} runs Skua, so \
             its sends would fail. Start another Skua slave, or run `skua mqadmin \
             updateBrokerConfig -b {slave} -k enableAutoInSyncReplicas -v true` for that time"
        ));
    }
    for key in ["aclEnable", "authenticationEnabled", "authorizationEnabled"] {
        let is_obeyed = key != "aclEnable" || old.software().is_rocketmq_with_plain_acl();
        if old.is_on(key) && is_obeyed && !new.is_on(key) {
            return refuse(format!(
                "{master} has {key}=true, but {slave} would let every client in. Give the slave the \
                 master's keys for access control"
            ));
        }
    }
    if old.is_on("authenticationEnabled") {
        let (wanted, held) =
            (ClusterAcl::at(cluster, master).await?, ClusterAcl::at(cluster, slave).await?);
        let has_user = |name: &_| held.users.iter().any(|user| user.username == *name);
        let users = wanted.users.iter().map(|user| &user.username).filter(|name| !has_user(name));
        let rules = wanted.rules.iter().filter(|rule| !held.rules.contains(rule));
        let mut lacking = users.flatten().chain(rules.map(|rule| &rule.subject));
        if let Some(name) = lacking.next() {
            return refuse(format!(
                "{slave} lacks the user or a rule of {name}, so it would refuse clients. Run `skua \
                 mqadmin copyUser -f {master} -t {slave}`, and the same with copyAcl"
            ));
        }
    }
    Ok(())
}
