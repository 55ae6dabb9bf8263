//! A controller and its brokers.

use serde_json::Value;
use skua_config::ServerRole;
use skua_protocol::{RequestCode as Code, json};

use super::{Scenario, Server, request};
use crate::machine::port_of;

/// The keys of all brokers. Times are shorter than by default.
const BROKER_CONF: &str = "enableControllerMode=true allAckInSyncStateSet=true \
    controllerHeartBeatTimeoutMills=5000 haSendHeartbeatInterval=500 syncBrokerMetadataPeriod=1000 \
    checkSyncStateSetPeriod=1000";

pub struct ControllerCluster {
    sim: Scenario,
    /// The first one of `controllers`.
    pub controller: Server,
    pub controllers: Vec<Server>,
    /// In the order of their starts.
    pub brokers: Vec<Server>,
}

impl Scenario {
    /// Starts a controller, and brokers with these keys. Waits until they are in sync. The first one
    /// is the master.
    #[track_caller]
    pub fn controlled(&self, brokers: usize, keys: &str) -> ControllerCluster {
        self.controlled_by(1, brokers, keys)
    }

    /// Like [`controlled`](Self::controlled), with a group of controllers.
    #[track_caller]
    pub fn controlled_by(
        &self,
        controllers: usize,
        brokers: usize,
        keys: &str,
    ) -> ControllerCluster {
        let peers = self.next_peers(controllers, port_of(ServerRole::Controller));
        let launch = |nth| {
            let conf = format!(
                "controllerDLegerGroup=controllers\ncontrollerStorePath=/controller\n\
                 controllerDLegerSelfId=n{nth}\ncontrollerDLegerPeers={peers}\n\
                 scanNotActiveBrokerInterval=500\n"
            );
            self.launch(ServerRole::Controller, conf, "")
        };
        let controllers = Vec::from_iter((0..controllers).map(launch));
        let (sim, controller) = (self.clone(), controllers[0].clone());
        let mut cluster = ControllerCluster { sim, controller, controllers, brokers: Vec::new() };
        for count in 1..=brokers {
            cluster.add(keys);
            cluster.wait_in_sync(count);
        }
        cluster
    }
}

impl ControllerCluster {
    /// Starts another broker, and does not wait for it.
    pub fn add(&mut self, keys: &str) -> Server {
        let addrs =
            Vec::from_iter(self.controllers.iter().map(|it| it.addr().to_string())).join(";");
        let keys = format!("{BROKER_CONF} controllerAddr={addrs} {keys}");
        let broker = self.sim.launch_broker(&keys);
        self.brokers.push(broker.clone());
        broker
    }

    /// The controller's row for the brokers; null if it has none or does not answer.
    pub fn replicas(&self) -> Value {
        let asked = request(Code::ControllerGetSyncStateData, "").with_body(r#"["broker-a"]"#);
        let answer = self.controllers.iter().find_map(|it| it.try_call(asked.clone()));
        let table = answer.and_then(|answer| json::from_trusted::<Value>(&answer.body).ok());
        table.unwrap_or_default()["replicasInfoTable"]["broker-a"].clone()
    }

    /// The master, as the controller knows it.
    pub fn master(&self) -> Option<Server> {
        let row = self.replicas();
        self.brokers.iter().find(|one| row["masterAddress"] == one.addr().to_string()).cloned()
    }

    /// Waits until `count` living brokers are in sync and the name server knows their master. Returns
    /// the master.
    #[track_caller]
    pub fn wait_in_sync(&self, count: usize) -> Server {
        self.sim.wait_for(&format!("{count} brokers in sync"), || {
            let (master, row) = (self.master()?, self.replicas());
            let alive = row["inSyncReplicas"].as_array()?.iter().filter(|one| one["alive"] == true);
            let alive: Vec<_> = alive.map(|one| &one["brokerAddress"]).collect();
            let is_whole =
                alive.len() == count && alive.contains(&&master.addr().to_string().into());
            (is_whole && self.sim.first_name_server().id_of(&master) == Some(0)).then_some(master)
        })
    }

    /// Waits until the controller knows `count` living brokers.
    #[track_caller]
    pub fn wait_alive(&self, count: usize) {
        self.sim.until("the brokers at the controller", || {
            self.replicas().to_string().matches("\"alive\":true").count() == count
        });
    }

    /// Does what `mqadmin electMaster` does, until the broker with this id is elected.
    #[track_caller]
    pub fn elect(&self, id: i64) {
        let fields = format!(
            "clusterName=DefaultCluster brokerName=broker-a brokerId={id} designateElect=true"
        );
        let asked = request(Code::ControllerElectMaster, &fields);
        self.sim.until("the election", || self.controller.try_call(asked.clone()).is_some());
    }
}
