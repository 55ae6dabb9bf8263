//! The servers of a run, and their configuration files.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;

use skua_config::ServerRole;

use crate::history::History;
use crate::machine::{Machine, SimEnvironment, ip, port_of};
use crate::plan::{BrokerTopology, Feature, SimulationPlan};

/// The smallest possible file sizes, so that a short history fills several files.
const SMALL_FILES_CONF: &str = "\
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
const FIRST_BROKER_HOST: u8 = 1;
const SPARE_HOST: u8 = 49;
pub(crate) const SUCCESSOR_HOST: u8 = 50;
const FIRST_CONTROLLER_HOST: u8 = 51;
const FIRST_NAME_SERVER_HOST: u8 = 101;
const PROXY_HOST: u8 = 151;

/// The port on which the members of a Raft group talk to each other.
pub(crate) const RAFT_PORT: u16 = 40_911;

pub(crate) struct Servers {
    site: SimEnvironment,
    /// The lines of the configuration file that all brokers have.
    shared_conf: String,
    /// The first broker is the master at the start, unless the master is elected.
    brokers: RefCell<Vec<Rc<Machine>>>,
    /// Former members of a group.
    removed: RefCell<Vec<Rc<Machine>>>,
    outside: RefCell<Vec<Rc<Machine>>>,
    pub controllers: Vec<Rc<Machine>>,
    pub name_servers: Vec<Rc<Machine>>,
    pub proxy: Option<Rc<Machine>>,
}

impl Servers {
    pub(crate) fn new(site: &SimEnvironment, plan: &SimulationPlan) -> Self {
        let (brokers, controllers) = match plan.brokers {
            BrokerTopology::Single => (1, 0),
            BrokerTopology::Pair
            | BrokerTopology::AsyncPair
            | BrokerTopology::ActingPair
            | BrokerTopology::Proxied => (2, 0),
            BrokerTopology::Group => (3, 0),
            BrokerTopology::Controlled => site.world.pick(&[(2, 1), (2, 1), (3, 1), (2, 3)]),
        };
        let name_servers = brokers.min(2);
        let addrs = |first, count, role| {
            list(count, |nth| format!("{}:{}", ip(first + nth), port_of(role)))
        };
        let peers =
            |first, count, port| list(count, |nth| format!("n{nth}-{}:{port}", ip(first + nth)));
        let namesrv = format!(
            "namesrvAddr={}\n",
            addrs(FIRST_NAME_SERVER_HOST, name_servers, ServerRole::NameServer)
        );
        let mode = |nth: u8| match (plan.brokers, nth) {
            (BrokerTopology::Single, _) | (BrokerTopology::Proxied, 0) => String::new(),
            (BrokerTopology::Proxied, _) => "brokerName=broker-b".to_owned(),
            (BrokerTopology::Pair, 0) => "brokerRole=SYNC_MASTER\nbrokerId=0".to_owned(),
            (BrokerTopology::AsyncPair | BrokerTopology::ActingPair, 0) => {
                "brokerRole=ASYNC_MASTER\nbrokerId=0".to_owned()
            }
            (BrokerTopology::Pair | BrokerTopology::AsyncPair | BrokerTopology::ActingPair, _) => {
                "brokerRole=SLAVE\nbrokerId=1".to_owned()
            }
            (BrokerTopology::Group, _) => {
                member_conf(nth, &peers(FIRST_BROKER_HOST, brokers, RAFT_PORT))
            }
            (BrokerTopology::Controlled, _) => format!(
                "enableControllerMode=true\nallAckInSyncStateSet={}\ncontrollerAddr={}",
                !plan.has(Feature::AsyncReplicas),
                addrs(FIRST_CONTROLLER_HOST, controllers, ServerRole::Controller)
            ),
        };
        let proxy = || {
            let conf = format!("{namesrv}enableTopicMessageTypeCheck=false\n");
            Machine::new(site, ServerRole::Proxy, "the proxy", PROXY_HOST, conf)
        };
        let controller = |nth: u8| {
            let conf = format!(
                "controllerDLegerGroup=controllers\ncontrollerStorePath=/controller\n\
                 controllerDLegerSelfId=n{nth}\ncontrollerDLegerPeers={}\n",
                peers(FIRST_CONTROLLER_HOST, controllers, port_of(ServerRole::Controller))
            );
            Machine::new(
                site,
                ServerRole::Controller,
                &format!("controller {nth}"),
                FIRST_CONTROLLER_HOST + nth,
                conf,
            )
        };
        let name_server = |nth: u8| {
            let name = format!("name server {nth}");
            let conf = if plan.brokers == BrokerTopology::ActingPair {
                "supportActingMaster=true"
            } else if plan.has(Feature::NeedlessKeys) {
                "externalListenPort=9877"
            } else {
                ""
            };
            Machine::new(
                site,
                ServerRole::NameServer,
                &name,
                FIRST_NAME_SERVER_HOST + nth,
                conf.to_owned(),
            )
        };
        let servers = Self {
            site: site.clone(),
            shared_conf: format!("{SMALL_FILES_CONF}{namesrv}{}", plan.broker_conf()),
            brokers: RefCell::default(),
            removed: RefCell::default(),
            outside: RefCell::default(),
            controllers: (0..controllers).map(controller).collect(),
            name_servers: (0..name_servers).map(name_server).collect(),
            proxy: (plan.brokers == BrokerTopology::Proxied).then(proxy),
        };
        (0..brokers).for_each(|nth| drop(servers.add_broker(nth, &mode(nth))));
        servers
    }

    fn add_broker(&self, nth: u8, mode: &str) -> Rc<Machine> {
        let own = ip(FIRST_BROKER_HOST + nth);
        let name = if mode.contains("brokerName") { "" } else { "brokerName=broker-a\n" };
        let conf = format!("{name}brokerIP1={own}\nbrokerIP2={own}\n{}{mode}\n", self.shared_conf);
        let machine = Machine::new(
            &self.site,
            ServerRole::Broker,
            &format!("n{nth}"),
            FIRST_BROKER_HOST + nth,
            conf,
        );
        self.brokers.borrow_mut().push(machine.clone());
        machine
    }

    /// A broker outside of the cluster under test. It gets no faults, and the checker does not see it.
    fn outside_broker(&self, name: &str, host: u8) -> Rc<Machine> {
        let (own, shared) = (ip(host), &self.shared_conf);
        let conf = format!("brokerName={name}\nbrokerIP1={own}\nbrokerIP2={own}\n{shared}");
        let site = SimEnvironment { history: History::new(&self.site.world), ..self.site.clone() };
        let machine = Machine::new(&site, ServerRole::Broker, name, host, conf);
        self.outside.borrow_mut().push(machine.clone());
        machine
    }

    /// Starts a second master that takes over from a drained one, unless it runs already.
    pub(crate) fn start_successor(&self) {
        if self.outside.borrow().iter().all(|machine| machine.host.ip != ip(SUCCESSOR_HOST)) {
            self.outside_broker("broker-b", SUCCESSOR_HOST).start();
        }
    }

    /// An empty machine with the name and the keys of `broker-a`. It knows no other server.
    pub(crate) fn spare(&self) -> Rc<Machine> {
        let is_spare = |it: &&Rc<Machine>| it.host.ip != ip(SUCCESSOR_HOST);
        let earlier = self.outside.borrow().iter().filter(is_spare).count() as u8;
        let machine = self.outside_broker("broker-a", SPARE_HOST - earlier);
        machine.set_keys(&[("namesrvAddr", ""), ("fetchNamesrvAddrByAddressServer", "false")]);
        machine
    }

    /// A new machine for a Raft group. Its file lists itself and the other members.
    pub(crate) fn add_member(&self) -> Rc<Machine> {
        let nth = (self.brokers.borrow().len() + self.removed.borrow().len()) as u8;
        let peers = format!("{};n{nth}-{}:{RAFT_PORT}", self.peers(), ip(FIRST_BROKER_HOST + nth));
        self.add_broker(nth, &member_conf(nth, &peers))
    }

    /// Switches off a member that has left its group, and corrects the files of the others.
    pub(crate) fn remove_member(&self, old: &Rc<Machine>) {
        self.brokers.borrow_mut().retain(|machine| !Rc::ptr_eq(machine, old));
        self.removed.borrow_mut().push(old.clone());
        old.retire();
        let peers = self.peers();
        self.brokers().iter().for_each(|machine| machine.set_keys(&[("dLegerPeers", &peers)]));
    }

    fn peers(&self) -> String {
        let peer =
            |machine: &Rc<Machine>| format!("{}-{}:{RAFT_PORT}", machine.name, machine.host.ip);
        self.brokers().iter().map(peer).collect::<Vec<_>>().join(";")
    }

    pub(crate) fn brokers(&self) -> Vec<Rc<Machine>> {
        self.brokers.borrow().clone()
    }

    pub(crate) fn all(&self) -> Vec<Rc<Machine>> {
        let others = self.name_servers.iter().chain(&self.controllers).chain(&self.proxy);
        others.cloned().chain(self.brokers()).collect()
    }

    /// Frees the memory at the end of a run.
    pub(crate) fn end(&self) {
        self.all().iter().chain(&*self.outside.borrow()).for_each(|machine| machine.remove());
    }
}

/// The name of the broker at this address, if it belongs to the cluster under test.
pub(crate) fn broker_at(host: IpAddr) -> Option<String> {
    let number = (FIRST_BROKER_HOST..SPARE_HOST).find(|number| ip(*number) == host)?;
    Some(format!("n{}", number - FIRST_BROKER_HOST))
}

pub(crate) fn member_conf(nth: u8, peers: &str) -> String {
    format!("enableDLegerCommitLog=true\ndLegerSelfId=n{nth}\ndLegerPeers={peers}")
}

fn list(count: u8, item: impl Fn(u8) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(";")
}
