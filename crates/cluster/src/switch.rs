//! Makes a slave the master while clients send.

use std::time::Duration;

use skua_protocol::Command;
use skua_protocol::body::BrokerData;
use skua_protocol::request::{GetBrokerClusterInfo, HandOver, HandOverResponse};

use crate::access::ClusterAcl;
use crate::client::{ClusterClient, all};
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

/// A change of the master in a pair or in controller mode.
pub struct MasterSwitch<'a> {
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
    pub async fn hand_over(&self) -> Result<HandOverResponse, AdminError> {
        self.ask(self.master, self.catch_up + SWITCH_TIMEOUT).await
    }

    /// Asks the slave to take the role from a master of RocketMQ. Calls `announce` after the checks.
    pub async fn take_over(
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
