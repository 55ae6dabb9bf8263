//! Configures and starts the brokers of a setup.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use skua_interop::{
    Broker, Host, Kind, Relay, S3Server, Scene, Tuning, free_port, grpc_of, wait_until, wire,
};

use crate::metrics::{Competitor, Metrics, STARTUP_TIME};
use crate::peers::{secured, sick};
use crate::workload::{Extras, Link, Setup};

/// Longest wait for servers to be ready.
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(300);
pub(crate) const JAVA_OPTIONS: &str = "-server -Xms4g -Xmx4g -XX:+UseG1GC -XX:G1HeapRegionSize=16m";
/// A name server that knows tens of thousands of topics.
pub(crate) const JAVA_OPTIONS_OF_NAMESRV: &str = "-server -Xmx1g -XX:+UseG1GC";
/// Three brokers with few topics on one machine.
pub(crate) const JAVA_OPTIONS_OF_THREE: &str =
    "-server -Xms2g -Xmx2g -XX:+UseG1GC -XX:G1HeapRegionSize=16m";
pub(crate) const RAFT_NODES: usize = 3;
const RAFT_GROUP: &str = "raft";
const SLOW_LINK: Duration = Duration::from_millis(2);

/// Further settings of brokers, and the content of their stores before the first start.
pub(crate) struct Preset<'a> {
    pub settings: Vec<&'static str>,
    pub prepare: &'a dyn Fn(&Path),
}

/// The folder, the kind and the name server of a group of brokers.
pub(crate) struct BrokerLauncher<'a> {
    pub scene: &'a Scene,
    pub kind: Kind,
    pub namesrv: &'a str,
    pub preset: Option<Preset<'a>>,
    /// The links between the brokers that are slow, or can be made slow.
    pub relays: Vec<Relay>,
    pub bucket: Option<&'a S3Server>,
}

impl BrokerLauncher<'_> {
    fn broker(
        &self,
        setup: Setup,
        folder: &str,
        mut settings: Vec<&'static str>,
        mut java: &'static str,
    ) -> Broker {
        if let Some(preset) = &self.preset {
            (preset.prepare)(&self.scene.folder(folder).join("store"));
            settings.extend(&preset.settings);
            // Otherwise Java logs several lines a minute for each queue.
            java = kept(format!("{java} -Dinterop.level=WARN"));
        }
        let tuning = Tuning { settings, java_options: Some(java) };
        let host = match setup {
            Setup::SyncRaft(Extras::Faults) => sick::host(&self.scene.folder(folder)),
            _ => Host::default(),
        };
        Broker::start_at(self.scene, self.kind, folder, self.namesrv, tuning, host)
    }

    /// Returns the address at which other brokers reach `port` of a broker.
    fn address(&mut self, port: u16, setup: Setup) -> SocketAddr {
        let direct = SocketAddr::from(([127, 0, 0, 1], port));
        if !setup.has_relays() {
            return direct;
        }
        // The port stays, because a member of a Raft group listens on the port that the others call.
        let relay = Relay::start_at(([127, 0, 0, 2], port).into(), direct);
        if setup.link() == Link::Slow {
            relay.delay(SLOW_LINK);
        }
        let addr = relay.addr;
        self.relays.push(relay);
        addr
    }

    pub(crate) fn start(&mut self, setup: Setup, metrics: &mut Metrics) -> Vec<Broker> {
        match setup {
            Setup::Raft(_) | Setup::SyncRaft(_) => self.raft(setup),
            Setup::NameServer => Vec::new(),
            Setup::AsyncReplication(_) | Setup::DoubleWrite(_) => self.pair(setup),
            _ => vec![self.single(setup, metrics)],
        }
    }

    fn single(&self, setup: Setup, metrics: &mut Metrics) -> Broker {
        let mut settings = common(setup);
        if setup == Setup::Grpc && self.kind == Kind::Java {
            settings.push("proxyMode=LOCAL");
        }
        let started = Instant::now();
        let mut broker = self.broker(setup, "broker-a", settings, JAVA_OPTIONS);
        if setup == Setup::Plain {
            let ms = first_acknowledgement(&broker.addr, "first", started).as_secs_f64() * 1e3;
            let competitor = Competitor::of(self.kind);
            metrics.set_once(STARTUP_TIME, competitor, ms, "ms");
        }
        broker.wait_registered();
        if setup == Setup::Grpc {
            wait_until("the gRPC port", READY_TIMEOUT, || {
                TcpStream::connect(grpc_of(&broker.addr)).ok()
            });
        }
        broker
    }

    /// Master and slave.
    fn pair(&mut self, setup: Setup) -> Vec<Broker> {
        let mut settings = common(setup);
        match (setup, self.kind) {
            (Setup::DoubleWrite(_), Kind::Java) => {
                // RocketMQ 5 needs this setting for two copies.
                settings.extend(["brokerRole=SYNC_MASTER", "inSyncReplicas=2"]);
            }
            (Setup::DoubleWrite(_), Kind::Skua) => settings.push("brokerRole=SYNC_MASTER"),
            _ => {}
        }
        let mut master = self.broker(setup, "broker-a", settings.clone(), JAVA_OPTIONS);
        master.wait_registered();
        settings.retain(|setting| !setting.contains("Replicas"));
        settings.extend(["brokerRole=SLAVE", "brokerId=1", "brokerName=broker-a"]);
        if setup.link() == Link::Slow {
            let port = master.addr.parse::<SocketAddr>().expect("ip:port").port() + 1;
            settings.push(kept(format!("haMasterAddress={}", self.address(port, setup))));
        }
        let mut slave = self.broker(setup, "slave", settings, JAVA_OPTIONS);
        slave.wait_registered();
        // The first sends must not wait for the slave to connect.
        wait_until("the slave with its master's log", READY_TIMEOUT, || {
            wire::send(&master.addr, "first").then_some(())?;
            let holds = fs::read_dir(slave.commit_log()).ok()?.next().is_some();
            holds.then_some(())
        });
        vec![master, slave]
    }

    /// Three nodes that elect their master (`enableDLegerCommitLog`).
    fn raft(&mut self, setup: Setup) -> Vec<Broker> {
        let peers: Vec<String> = (0..RAFT_NODES)
            .map(|nth| format!("n{nth}-{}", self.address(free_port(), setup)))
            .collect();
        let peers = kept(format!("dLegerPeers={}", peers.join(";")));
        // Each member has all tables of a preset, so it needs the heap of a single broker.
        let options = if self.preset.is_some() { JAVA_OPTIONS } else { JAVA_OPTIONS_OF_THREE };
        let mut brokers: Vec<Broker> = (0..RAFT_NODES)
            .map(|nth| {
                let mut settings = common(setup);
                settings.extend([
                    kept(format!("brokerName={RAFT_GROUP}")),
                    "enableDLegerCommitLog=true",
                    kept(format!("dLegerGroup={RAFT_GROUP}")),
                    peers,
                    kept(format!("dLegerSelfId=n{nth}")),
                ]);
                settings.extend(self.bucket.map(secured::settings));
                self.broker(setup, &format!("node-{nth}"), settings, options)
            })
            .collect();
        for broker in &mut brokers {
            broker.wait_registered();
        }
        brokers
    }
}

/// The settings of all brokers.
fn common(setup: Setup) -> Vec<&'static str> {
    let log_file = match setup {
        // Small files, so that a start does not read the messages that a workload reads.
        Setup::Cold => "mappedFileSizeCommitLog=67108864",
        _ => "mappedFileSizeCommitLog=1073741824",
    };
    let mut settings = vec![
        log_file,
        "sendThreadPoolQueueCapacity=100000",
        "brokerIP2=127.0.0.1",
        "enablePropertyFilter=true",
    ];
    if setup.syncs() {
        settings.push("flushDiskType=SYNC_FLUSH");
    }
    if setup.has_relays() {
        // The relays listen on the same ports of another address.
        settings.push("bindAddress=127.0.0.1");
    }
    settings
}

/// Leaks a few dozen bytes for each group, because settings must live as long as the program.
pub(crate) fn kept(text: String) -> &'static str {
    text.leak()
}

/// The time from `started` until the broker at `addr` has accepted a message. The pauses between
/// two tries are shorter than those of `wait_until`, which would be most of the result.
pub(crate) fn first_acknowledgement(addr: &str, topic: &str, started: Instant) -> Duration {
    while !wire::send(addr, topic) {
        assert!(started.elapsed() < READY_TIMEOUT, "no first send");
        thread::sleep(Duration::from_micros(200));
    }
    started.elapsed()
}
