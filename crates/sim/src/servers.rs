//! The servers of a run, and their configuration files.

use std::rc::Rc;

use skua_config::Role;

use crate::machine::{Machine, Site, ip, port_of};
use crate::plan::{Brokers, Plan};

/// The smallest possible file sizes, so that a short history fills several files.
const SMALL_FILES: &str = "\
brokerName=broker-a
storePathRootDir=/store
storePathCommitLog=/store/commitlog
mappedFileSizeCommitLog=131072
mappedFileSizeConsumeQueue=4000
mappedFileSizeTimerLog=5216
maxHashSlotNum=100
maxIndexNum=1000
maxMessageSize=65536
cleanFileForciblyEnable=false
";

/// The number of the first host of each kind.
const BROKERS: u8 = 1;
const CONTROLLERS: u8 = 51;
const NAME_SERVERS: u8 = 101;

pub struct Servers {
    /// The first broker is the master at the start, unless the master is elected.
    pub brokers: Vec<Rc<Machine>>,
    pub controllers: Vec<Rc<Machine>>,
    pub name_servers: Vec<Rc<Machine>>,
}

impl Servers {
    pub fn new(site: &Site, plan: &Plan) -> Self {
        let (brokers, controllers) = match plan.brokers {
            Brokers::Single => (1, 0),
            Brokers::Pair | Brokers::AsyncPair | Brokers::ActingPair => (2, 0),
            Brokers::Group => (3, 0),
            Brokers::Controlled => site.world.pick(&[(2, 1), (2, 1), (3, 1), (2, 3)]),
        };
        let name_servers = brokers.min(2);
        let addrs = |first, count, role| {
            list(count, |nth| format!("{}:{}", ip(first + nth), port_of(role)))
        };
        let peers =
            |first, count, port| list(count, |nth| format!("n{nth}-{}:{port}", ip(first + nth)));
        let broker = |nth: u8| {
            let mode = match (plan.brokers, nth) {
                (Brokers::Single, _) => String::new(),
                (Brokers::Pair, 0) => "brokerRole=SYNC_MASTER\nbrokerId=0".to_owned(),
                (Brokers::AsyncPair | Brokers::ActingPair, 0) => {
                    "brokerRole=ASYNC_MASTER\nbrokerId=0".to_owned()
                }
                (Brokers::Pair | Brokers::AsyncPair | Brokers::ActingPair, _) => {
                    "brokerRole=SLAVE\nbrokerId=1".to_owned()
                }
                (Brokers::Group, _) => format!(
                    "enableDLegerCommitLog=true\ndLegerSelfId=n{nth}\ndLegerPeers={}",
                    peers(BROKERS, brokers, 40_911)
                ),
                (Brokers::Controlled, _) => format!(
                    "enableControllerMode=true\nallAckInSyncStateSet=true\ncontrollerAddr={}",
                    addrs(CONTROLLERS, controllers, Role::Controller)
                ),
            };
            let (own, namesrv) =
                (ip(BROKERS + nth), addrs(NAME_SERVERS, name_servers, Role::NameServer));
            let conf = format!(
                "{SMALL_FILES}brokerIP1={own}\nbrokerIP2={own}\nnamesrvAddr={namesrv}\n{}{mode}\n",
                plan.broker_conf()
            );
            Machine::new(site, Role::Broker, &format!("n{nth}"), BROKERS + nth, conf)
        };
        let controller = |nth: u8| {
            let conf = format!(
                "controllerDLegerGroup=controllers\ncontrollerStorePath=/controller\n\
                 controllerDLegerSelfId=n{nth}\ncontrollerDLegerPeers={}\n",
                peers(CONTROLLERS, controllers, port_of(Role::Controller))
            );
            Machine::new(
                site,
                Role::Controller,
                &format!("controller {nth}"),
                CONTROLLERS + nth,
                conf,
            )
        };
        let name_server = |nth: u8| {
            let name = format!("name server {nth}");
            let conf =
                if plan.brokers == Brokers::ActingPair { "supportActingMaster=true" } else { "" };
            Machine::new(site, Role::NameServer, &name, NAME_SERVERS + nth, conf.to_owned())
        };
        Self {
            brokers: (0..brokers).map(broker).collect(),
            controllers: (0..controllers).map(controller).collect(),
            name_servers: (0..name_servers).map(name_server).collect(),
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &Rc<Machine>> {
        self.name_servers.iter().chain(&self.controllers).chain(&self.brokers)
    }
}

fn list(count: u8, item: impl Fn(u8) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(";")
}
