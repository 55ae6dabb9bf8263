//! A broker name in controller mode. Each controller and each broker can be Skua's or Java's.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::{
    Broker, Client, Controllers, Driver, Event, Kind, Namesrv, Relay, Scene, Tuning, check,
    wait_until, wire,
};

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "survives";
/// The settings of all brokers. Times are shorter than by default.
const SETTINGS: [&str; 12] = [
    "brokerName=broker-a",
    "brokerId=-1",
    "brokerRole=SLAVE",
    "brokerIP2=127.0.0.1",
    "enableControllerMode=true",
    "allAckInSyncStateSet=true",
    "mappedFileSizeCommitLog=1048576",
    "controllerHeartBeatTimeoutMills=5000",
    "haSendHeartbeatInterval=500",
    "syncBrokerMetadataPeriod=1000",
    "checkSyncStateSetPeriod=1000",
    "registerNameServerPeriod=10000",
];

/// The ways in which a master goes away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill,
    Freeze,
    /// The master loses its controllers. Clients and slaves still reach it.
    Cut,
    Stop,
}

/// A name server, controllers, and the replicas of `broker-a`.
pub struct ControlledCluster {
    pub brokers: Vec<Broker>,
    /// For each broker, its connections to the controllers.
    pub relays: Vec<Vec<Relay>>,
    pub controllers: Controllers,
    pub namesrv: Namesrv,
    pub scene: Scene,
}

impl ControlledCluster {
    /// Starts `count` controllers and these brokers, and waits until all brokers are in sync. The
    /// first broker is the master.
    pub fn start(
        (kind, count): (Kind, usize),
        brokers: &[Kind],
        settings: &[&'static str],
    ) -> Self {
        let scene = Scene::new();
        let controllers =
            Controllers::start(&scene, kind, count, &["scanNotActiveBrokerInterval=500"]);
        let namesrv = Namesrv::start(&scene, Kind::Skua);
        let mut cluster =
            Self { brokers: Vec::new(), relays: Vec::new(), controllers, namesrv, scene };
        for kind in brokers {
            cluster.add(*kind, settings);
            wait_until("a master", LIMIT, || {
                cluster.brokers[0].process.assert_alive();
                cluster.state()
            });
        }
        cluster.wait_in_sync(brokers.len());
        cluster
    }

    /// Starts another replica, without waiting.
    pub fn add(&mut self, kind: Kind, settings: &[&'static str]) {
        let relay = |to: &String| Relay::start(to.parse().expect("an address"));
        let relays: Vec<_> = self.controllers.addrs.iter().map(relay).collect();
        let addrs: Vec<_> = relays.iter().map(|relay| relay.addr.to_string()).collect();
        let addrs: &str = format!("controllerAddr={}", addrs.join(";")).leak();
        let settings = [&SETTINGS[..], &[addrs], settings].concat();
        let tuning = Tuning { settings, java_options: None };
        let name = format!("replica-{}", self.brokers.len());
        self.brokers.push(Broker::start_tuned(
            &self.scene,
            kind,
            &name,
            &self.namesrv.addr,
            tuning,
        ));
        self.relays.push(relays);
    }

    /// The master and the living members of the sync-state set, as positions in `brokers`. `None` if
    /// there is no master.
    pub fn state(&self) -> Option<(usize, BTreeSet<usize>)> {
        let info = self.controllers.replicas("broker-a");
        let position = |addr: &Value| self.brokers.iter().position(|broker| *addr == broker.addr);
        let members = info["inSyncReplicas"].as_array()?.iter().filter(|one| one["alive"] == true);
        let members = members.filter_map(|member| position(&member["brokerAddress"])).collect();
        Some((position(&info["masterAddress"])?, members))
    }

    /// Waits until `count` brokers are in sync and the name server knows their master. Returns the
    /// master.
    pub fn wait_in_sync(&self, count: usize) -> usize {
        wait_until(&format!("{count} brokers in sync"), LIMIT, || {
            let (master, members) = self.state()?;
            let list = wire::cluster_list(&self.namesrv.addr)?.replace('"', "");
            let is_known = list.contains(&format!("{{0:{}", self.brokers[master].addr));
            (is_known && members.len() == count && members.contains(&master)).then_some(master)
        })
    }

    pub fn wait_same_logs(&self) {
        wait_until("the same log at all brokers", LIMIT, || {
            let first = self.brokers[0].log();
            self.brokers[1..].iter().all(|broker| broker.log() == first).then_some(())
        });
    }

    /// Applies each fault to the master of that time, while Java clients send and consume. Prints the
    /// times until the new master takes a message.
    ///
    /// # Panics
    /// If an acknowledged message is lost or skipped, or if a consumer got a message that was then
    /// rolled back. Also if a send fails while a Skua master stops in order.
    pub fn survive(&mut self, faults: &[Fault]) {
        let all = self.brokers.len();
        let master = self.wait_in_sync(all);
        // Java's slaves copy topics only every ten seconds.
        let javas = self.brokers.iter().filter(|broker| broker.kind() == Kind::Java);
        for broker in [&self.brokers[master]].into_iter().chain(javas) {
            wire::make_topic(&broker.addr, "codes", 1);
            wire::make_topic(&broker.addr, TOPIC, 2);
        }
        let mut driver = Driver::start(&self.scene, Client::Java5, &self.namesrv.addr);
        let producer = "producer p group=producers timeout=3000 retries=0 poll=200";
        driver.run(producer);
        driver.run(&format!("consumer c group=readers topic={TOPIC} kind=concurrent poll=200"));
        for broker in &self.brokers {
            wait_until("the topic at every broker", LIMIT, || {
                let (_, topics) = wire::call(&broker.addr, 21, json!({}), &[])?;
                String::from_utf8_lossy(&topics).contains(TOPIC).then_some(())
            });
        }
        for (round, fault) in faults.iter().enumerate() {
            let master = self.wait_in_sync(all);
            let is_skua = self.brokers[master].kind() == Kind::Skua;
            let flood =
                |part| format!("flood p topic={TOPIC} prefix={part}{round} threads=2 pause=20");
            driver.run(&flood("a"));
            wait_sent(&driver);
            let failed_before = driver.event_count("lost");
            let avoids_old = matches!(fault, Fault::Cut | Fault::Freeze) && !is_skua;
            if avoids_old {
                // A Java master that was replaced still takes and shows messages that are lost later.
                driver.run("halt p");
            }
            self.fail_over(master, *fault);
            driver.run("halt p");
            if avoids_old {
                self.wait_in_sync(all - 1);
                driver.run("stop p");
                driver.run(producer);
            }
            driver.run(&flood("b"));
            wait_sent(&driver);
            let broker = &mut self.brokers[master];
            match fault {
                Fault::Freeze => broker.process.thaw(),
                Fault::Cut => self.relays[master].iter().for_each(Relay::pass),
                Fault::Kill | Fault::Stop => {
                    broker.process.wait(LIMIT);
                    broker.launch_again();
                }
            }
            let failed = &driver.events("lost")[failed_before..];
            assert!(*fault != Fault::Stop || !is_skua || failed.is_empty(), "{failed:?}");
            self.wait_in_sync(all);
            driver.run("halt p");
        }
        let sent = driver.sent(TOPIC);
        driver.wait_got_all(&sent);
        self.wait_same_logs();
        let consumed = driver.got("c");
        driver.run(&format!("scan s topic={TOPIC}"));
        let stored = driver.got("s");
        check::dense(&stored);
        check::contains_all(&sent, &stored);
        check::at_their_offsets(&sent, &stored);
        check::contains_all(&consumed, &stored);
    }

    /// Applies the fault, and waits until another broker takes a message as master.
    fn fail_over(&mut self, old: usize, fault: Fault) {
        let began = Instant::now();
        let process = &mut self.brokers[old].process;
        match fault {
            Fault::Kill => process.kill(),
            Fault::Freeze => process.freeze(),
            Fault::Cut => self.relays[old].iter().for_each(Relay::stall),
            Fault::Stop => process.terminate(),
        }
        let new = wait_until("a send at the next master", LIMIT, || {
            let (new, _) = self.state().filter(|(new, _)| *new != old)?;
            let addr = &self.brokers[new].addr;
            // A broker that does not know of its election would forward the send.
            let (answer, _) = wire::call(addr, 906, json!({}), &[])?;
            (answer["extFields"]["masterAddress"] == *addr && wire::send(addr, "codes"))
                .then_some(new)
        });
        let (from, to) = (self.brokers[old].kind(), self.brokers[new].kind());
        println!("{fault:?} of a {from:?} master: {to:?} takes sends after {:?}", began.elapsed());
    }
}

fn wait_sent(driver: &Driver) {
    let wanted = driver.event_count("sent") + 20;
    let is_sent = |event: &&Event| event.word == "sent";
    driver.wait("more sends", |events| events.iter().filter(is_sent).count() >= wanted);
}
