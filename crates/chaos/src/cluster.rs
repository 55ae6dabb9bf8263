//! The servers of a history, their configuration, and the threads that watch them.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{env, thread};

use serde_json::json;
use skua_checker::{Anomaly, ClusterConfig, EventKind, Impairment, Mode};
use skua_protocol::RequestCode;
use skua_seeds::Random;

use crate::client::{Account, Client, request};
use crate::history::History;
use crate::machine::{Machine, Role};
use crate::plan::{Feature, Plan, Profile};
use crate::system::{lock, sleep_ms};
use crate::workload::ORDERED_GROUPS;
use crate::{disk, network};

pub(crate) const ADMIN: Account = ("admin", "admin-secret");
pub(crate) const PAUSE_MS: i64 = 5000;
pub(crate) const SLAVE_KEYS: &str = "brokerRole=SLAVE brokerId=1";
const REPLICA_WAIT_MS: i64 = 600_000;
const MEMORY_LIMIT_MIB: u64 = 64;
const RAFT_PORT: u16 = 40_911;
/// If a thread of the test wakes up this late, the servers have had no processor either.
const STALL_MS_MIN: i64 = 400;

/// Small files and short periods, so that a history has many of both. No message may be given up.
const BROKER_KEYS: &str = "
    mappedFileSizeCommitLog=131072 maxMessageSize=65536 mappedFileSizeConsumeQueue=2000
    mappedFileSizeTimerLog=5216 maxHashSlotNum=100 maxIndexNum=1000
    cleanResourceInterval=1000 cleanFileForciblyEnable=false flushConsumeQueueThoroughInterval=7000
    transactionTimeOut=1000 transactionCheckInterval=1000 transactionCheckMax=1000
    registerNameServerPeriod=10000 clientRefreshMillis=1500
    slaveReadEnable=true autoCreateTopicEnable=false";
/// Faults of a few seconds cross these limits.
const SHORT_TIMEOUT_KEYS: &str = "
    controllerHeartBeatTimeoutMills=4000 haMaxTimeSlaveNotCatchup=4000 haHousekeepingInterval=4000
    haSendHeartbeatInterval=500 slaveTimeout=1500";

pub(crate) struct Cluster {
    pub plan: Plan,
    pub history: &'static History,
    pub machines: Vec<Machine>,
    /// The master of each replica set, as clients know it from a name server.
    routes: Mutex<Vec<&'static Machine>>,
    sync_state_set: Mutex<Vec<String>>,
    threads: AtomicU64,
}

pub(crate) fn broker_name(replica_set: usize) -> String {
    format!("broker-{replica_set}")
}

impl Cluster {
    /// Starts all servers. The cluster and its threads live as long as the process.
    pub(crate) fn start(plan: Plan) -> &'static Self {
        disk::prepare();
        network::start_router();
        let history: &History = Box::leak(Box::new(History::new()));
        let brokers = plan.replica_sets * plan.replicas;
        let broker = |nth| (format!("n{nth}"), Role::Broker { replica_set: nth / plan.replicas });
        let machines = (0..brokers)
            .map(broker)
            .chain((0..plan.replicas.min(2)).map(|nth| (format!("namesrv{nth}"), Role::NameServer)))
            .chain((0..plan.controllers).map(|nth| (format!("controller{nth}"), Role::Controller)))
            .zip(0..)
            .map(|((name, role), nth)| {
                Machine::new(history, name, role, nth, plan.has(Feature::Xfs))
            })
            .collect();
        let (routes, sync_state_set, threads) = Default::default();
        let cluster: &Self =
            Box::leak(Box::new(Self { plan, history, machines, routes, sync_state_set, threads }));
        *lock(&cluster.routes) =
            cluster.replica_sets().map(|set| cluster.replicas(set)[0]).collect();
        cluster.machines.iter().for_each(|machine| cluster.configure(machine));
        for machine in &cluster.machines {
            cluster.supervise(machine);
        }
        cluster.watch_routes();
        cluster.watch_stalls();
        if cluster.plan.is_pair() {
            cluster.watch_role_files();
        }
        if cluster.plan.controllers > 0 {
            cluster.watch_sync_state_set();
        }
        cluster
    }

    fn configure(&self, machine: &Machine) {
        let store = env::current_dir().expect("a folder").join(&machine.name).join("disk/store");
        let (store, peers) = (store.display(), self.with_role(machine.role));
        let nth = peers.iter().position(|it| it.ip == machine.ip).expect("a member");
        let members = |port| {
            let members =
                peers.iter().enumerate().map(|(nth, it)| format!("n{nth}-{}:{port}", it.ip));
            Vec::from_iter(members).join(";")
        };
        let mut keys = match machine.role {
            Role::NameServer => String::new(),
            Role::Controller => format!(
                "controllerStorePath={store} controllerDLegerGroup=controllers
                 controllerDLegerSelfId=n{nth} controllerDLegerPeers={}",
                members(machine.addr().port())
            ),
            Role::Broker { replica_set } => format!(
                "storePathRootDir={store} brokerName={} brokerIP1={ip} brokerIP2={ip} {}",
                broker_name(replica_set),
                self.broker_keys(nth, &members(RAFT_PORT)),
                ip = machine.ip
            ),
        };
        // A name server learns of access control from its brokers.
        if self.plan.has(Feature::AccessControl) && machine.role != Role::NameServer {
            keys += &format!(
                " authenticationEnabled=true authorizationEnabled=true
                 initAuthenticationUser={} innerClientAuthenticationCredentials={}",
                json!({ "username": ADMIN.0, "password": ADMIN.1 }),
                json!({ "accessKey": "inner", "secretKey": "inner-secret" })
            );
            if matches!(machine.role, Role::Broker { .. }) {
                let file = env::current_dir().expect("a folder").join("cluster.key");
                std::fs::write(&file, format!("1 {:A<43}=", "")).expect("a file");
                keys += &format!(" clusterKeyFile={}", file.display());
            }
        }
        machine.configure(&keys);
    }

    fn broker_keys(&self, nth: usize, members: &str) -> String {
        let plan = &self.plan;
        let mut keys = match plan.mode {
            Mode::AsyncPair | Mode::SyncPair if nth > 0 => SLAVE_KEYS.to_owned(),
            Mode::Single | Mode::AsyncPair | Mode::SyncPair => self.master_keys().to_owned(),
            Mode::Raft => {
                format!("enableDLegerCommitLog=true dLegerSelfId=n{nth} dLegerPeers={members}")
            }
            Mode::Controller | Mode::AsyncController => format!(
                "enableControllerMode=true allAckInSyncStateSet={} controllerAddr={}",
                plan.mode == Mode::Controller,
                self.addrs(Role::Controller)
            ),
        };
        keys += &format!(
            "{BROKER_KEYS} namesrvAddr={} flushDiskType={} flushIntervalCommitLog={}
             pauseAfterLossMillis={PAUSE_MS} maxWaitForReplicasMillis={REPLICA_WAIT_MS}",
            self.addrs(Role::NameServer),
            plan.flush_type(),
            self.flush_interval_ms()
        );
        if plan.profile == Profile::Planted {
            // A checkpoint would flush the log too.
            keys +=
                " flushConsumeQueueThoroughInterval=600000 flushCommitLogThoroughInterval=600000";
        }
        if !plan.has(Feature::DefaultTimeouts) {
            keys += SHORT_TIMEOUT_KEYS;
        }
        if plan.has(Feature::SmallMemory) {
            keys += &format!(
                " memoryLimitMiB={MEMORY_LIMIT_MIB} mappedFileSizeCommitLog=4194304 maxMessageSize=2097152"
            );
        }
        keys
    }

    fn flush_interval_ms(&self) -> i64 {
        if self.plan.profile == Profile::Planted { 60_000 } else { 500 }
    }

    pub(crate) fn master_keys(&self) -> &'static str {
        if self.plan.mode == Mode::SyncPair {
            "brokerRole=SYNC_MASTER brokerId=0"
        } else {
            "brokerRole=ASYNC_MASTER brokerId=0"
        }
    }

    pub(crate) fn checker_config(&self) -> ClusterConfig {
        let names = |role| self.with_role(role).iter().map(|it| it.name.clone()).collect();
        // The guarantee of `ASYNC_FLUSH` is its interval "plus the time for writing to the disk".
        let write_ms = if self.plan.profile == Profile::Long { 250 } else { 2500 };
        ClusterConfig {
            mode: self.plan.mode,
            is_sync_flush: self.plan.is_sync_flush,
            name_servers: names(Role::NameServer),
            controllers: names(Role::Controller),
            proxies: Vec::new(),
            ordered_groups: ORDERED_GROUPS.map(String::from).into(),
            flush_interval_ms: self.flush_interval_ms() + write_ms,
            pause_ms: PAUSE_MS,
            replica_wait_ms: REPLICA_WAIT_MS,
            bucket_wait_ms: 0,
        }
    }

    fn with_role(&self, role: Role) -> Vec<&Machine> {
        self.machines.iter().filter(|machine| machine.role == role).collect()
    }

    pub(crate) fn addrs(&self, role: Role) -> String {
        Vec::from_iter(self.with_role(role).iter().map(|it| it.addr().to_string())).join(";")
    }

    pub(crate) fn replica_sets(&self) -> std::ops::Range<usize> {
        0..self.plan.replica_sets
    }

    pub(crate) fn replicas(&self, replica_set: usize) -> Vec<&Machine> {
        self.with_role(Role::Broker { replica_set })
    }

    pub(crate) fn brokers(&self) -> &[Machine] {
        &self.machines[..self.plan.replica_sets * self.plan.replicas]
    }

    pub(crate) fn coordinators(&self) -> &[Machine] {
        &self.machines[self.brokers().len()..]
    }

    /// The master in the route of the clients, which may be out of date.
    pub(crate) fn master(&self, replica_set: usize) -> &'static Machine {
        lock(&self.routes)[replica_set]
    }

    /// A client that signs with this account if the history has access control.
    pub(crate) fn client(&self, account: Account) -> Client {
        Client::new(self.plan.has(Feature::AccessControl).then_some(account))
    }

    /// Repeats `step` in a new thread, with random pauses of about `pause_ms`.
    pub(crate) fn repeat(&self, pause_ms: u64, mut step: impl FnMut(&mut Random) + Send + 'static) {
        let mut random =
            Random(Random(self.plan.seed).number() ^ self.threads.fetch_add(1, Ordering::Relaxed));
        thread::spawn(move || {
            loop {
                step(&mut random);
                sleep_ms(pause_ms / 2 + random.below(pause_ms));
            }
        });
    }

    fn supervise(&'static self, machine: &'static Machine) {
        let mut checks_memory = self.plan.has(Feature::SmallMemory);
        self.repeat(100, move |_| {
            machine.supervise();
            if checks_memory
                && let Some(mib) = machine.private_memory_mib()
                && mib > MEMORY_LIMIT_MIB
            {
                checks_memory = false;
                self.history
                    .report(Anomaly::MemoryOveruse, format!("{} uses {mib} MiB", machine.name));
            }
        });
    }

    /// The master of each replica set at one name server.
    fn masters_at(&self, client: &mut Client, name_server: &Machine) -> Vec<Option<&Machine>> {
        let asked = request(RequestCode::GetBrokerClusterInfo, "");
        let table = client.call_json(name_server.addr(), asked).unwrap_or_default();
        let master = |set| {
            let addr = &table["brokerAddrTable"][broker_name(set)]["brokerAddrs"]["0"];
            let addr = addr.as_str()?.parse().ok()?;
            self.brokers().iter().find(|it| it.addr() == addr)
        };
        self.replica_sets().map(master).collect()
    }

    /// Clients keep an old route if they get no new one.
    fn watch_routes(&'static self) {
        let mut client = self.client(ADMIN);
        client.timeout = Duration::from_secs(1);
        let name_servers = self.with_role(Role::NameServer);
        self.repeat(400, move |random| {
            let masters = self.masters_at(&mut client, random.pick::<&Machine>(&name_servers));
            for (route, master) in lock(&self.routes).iter_mut().zip(masters) {
                if let Some(master) = master.filter(|it| it.ip != route.ip) {
                    self.history
                        .record(EventKind::Note(format!("the route leads to {}", master.name)));
                    *route = master;
                }
            }
        });
    }

    /// An overloaded host freezes all servers. That is a fault too, so the checker must know it.
    fn watch_stalls(&'static self) {
        let mut last = self.history.now();
        self.repeat(50, move |_| {
            if self.history.now() - last > STALL_MS_MIN {
                self.history.record(EventKind::Note("the host has stalled".to_owned()));
                for machine in self.brokers() {
                    self.history.record_impairment(&machine.name, Impairment::FlushStall, last);
                }
            }
            last = self.history.now();
        });
    }

    fn watch_role_files(&'static self) {
        let read = || {
            let roles = self.brokers().iter().map(|it| (!it.has_slave_file(), it.name.clone()));
            // The slave comes first, because the old master changes its file first.
            BTreeSet::from_iter(roles)
        };
        let mut last = BTreeSet::new();
        self.repeat(100, move |_| {
            let roles = read();
            // A handover can happen between the reads of the two files.
            if roles != last && roles == read() {
                for (is_master, machine) in roles.difference(&last).cloned() {
                    self.history.record(EventKind::RoleSaved { machine, is_master });
                }
                last = roles;
            }
        });
    }

    /// Records each change of the sync-state set, because the guarantees depend on it.
    fn watch_sync_state_set(&'static self) {
        let (controllers, mut client, mut nth) =
            (self.with_role(Role::Controller), self.client(ADMIN), 0);
        client.timeout = Duration::from_millis(500);
        self.repeat(250, move |_| {
            let names = json!([broker_name(0)]).to_string();
            let asked = request(RequestCode::ControllerGetSyncStateData, "").with_body(names);
            let table = client.call_json(controllers[nth].addr(), asked);
            nth = (nth + usize::from(table.is_err())) % controllers.len();
            // Without an answer the set counts as empty, so the checker relies on no replica.
            let in_sync =
                table.unwrap_or_default()["replicasInfoTable"][broker_name(0)]["inSyncReplicas"]
                    .to_string();
            let members =
                self.brokers().iter().filter(|it| in_sync.contains(&it.addr().to_string()));
            let machines = Vec::from_iter(members.map(|machine| machine.name.clone()));
            if std::mem::replace(&mut *lock(&self.sync_state_set), machines.clone()) != machines {
                self.history.record(EventKind::SyncStateSet { machines });
            }
        });
    }

    /// Succeeds if all name servers know the masters, and all replicas follow them.
    pub(crate) fn check_health(&self) -> Result<(), String> {
        let mut client = self.client(ADMIN);
        for name_server in self.with_role(Role::NameServer) {
            let mut masters = self.masters_at(&mut client, name_server).into_iter().enumerate();
            if !masters.all(|(set, master)| master.is_some_and(|it| it.ip == self.master(set).ip)) {
                return Err(format!("{} lacks a master", name_server.name));
            }
        }
        let in_sync = lock(&self.sync_state_set).clone();
        if self.plan.controllers > 0 && in_sync.len() < self.plan.replicas {
            return Err(format!("the sync-state set is {in_sync:?}"));
        }
        let mut log_end = |machine: &Machine| {
            let info =
                client.call_json(machine.addr(), request(RequestCode::GetBrokerRuntimeInfo, ""))?;
            let end =
                info["table"]["commitLogMaxOffset"].as_str().and_then(|it| it.parse::<u64>().ok());
            end.ok_or_else(|| format!("{} does not say where its log ends", machine.name))
        };
        for set in self.replica_sets() {
            let master = self.master(set);
            for replica in self.replicas(set) {
                let ends = [log_end(master)?, log_end(replica)?, log_end(master)?];
                if !ends.is_sorted() {
                    return Err(format!(
                        "the log of {} ends at {}, not {}",
                        replica.name, ends[1], ends[0]
                    ));
                }
            }
        }
        Ok(())
    }
}
