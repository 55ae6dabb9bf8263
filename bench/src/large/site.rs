//! The servers of the steps, with their topics, groups, messages and offsets.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, io, thread};

use serde_json::{Map, Value, json};
use skua_interop::{Kind, wait_until};
use skua_load::installation::WorkloadShape;
use skua_load::usage::cpu_seconds;

use crate::args::Args;
use crate::cleanup::remove_queues;
use crate::generator::{self, SendOptions, number};
use crate::metrics::Metrics;
use crate::servers::{Cluster, EchoServer};
use crate::setup::{Preset, kept};
use crate::workload::{Link, Setup};

pub(crate) const SMALL: WorkloadShape = WorkloadShape { topics: 1, groups: 1, connections: 2 };
/// Java's settings for a large installation.
const JAVA_LARGE: &[&str] = &[
    // With files, Java needs a mapping and an open file for each queue. RocksDB is what RocketMQ
    // offers for this size, and it needs no higher limits of the machine.
    "storeType=defaultRocksDB",
    // A request that has waited 200 ms is served instead of refused, so no retry delays it further.
    "brokerFastFailureEnable=false",
    "enableBatchPush=true",
];
/// Topics of [`Stage::Queues`].
const BUSY_TOPICS: u32 = 4000;
/// Topics of [`Stage::Cold`].
const COLD_TOPICS: u32 = 500;
/// Messages of other load before the small installation is measured, for each second of traffic.
const PREFILL_RATE: u32 = 7000;
/// An election can interrupt the filling.
const FILL_TRIES: usize = 3;
/// Servers are quiet when they use less than this share of a core for half a second.
const IDLE_CPU_MAX: f64 = 0.1;
const IDLE_POLLS_MAX: usize = 120;
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(600);

/// The servers that several steps share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// One broker with one topic. It runs beside the other competitor's broker.
    Pair,
    /// One broker with the large installation.
    Large,
    /// One broker with one topic, after some GB of other load.
    Small,
    /// One broker with 16,000 queues.
    Queues,
    /// One broker with 2,000 queues.
    Cold,
    /// A Raft group with the large installation.
    Raft,
}

impl Stage {
    pub(crate) const ALL: [Self; 6] =
        [Self::Pair, Self::Large, Self::Small, Self::Queues, Self::Cold, Self::Raft];

    /// The number of competitors whose rounds take turns. The others run later, because the memory
    /// does not hold two large installations.
    pub(crate) fn competitors_at_once(self) -> usize {
        if self == Self::Pair { 2 } else { 1 }
    }
}

pub(crate) struct Installation {
    pub group: Cluster,
    pub shape: WorkloadShape,
    pub floor: EchoServer,
    /// True when the open pops exist.
    pub has_pops: bool,
}

impl Drop for Installation {
    fn drop(&mut self) {
        for broker in &mut self.group.brokers {
            broker.process.kill();
            remove_queues(&broker.store());
            // The folder of a failed step stays, but the later steps need the space.
            let _ = fs::remove_dir_all(broker.store());
        }
    }
}

impl Installation {
    pub(crate) fn start(stage: Stage, kind: Kind, args: &Args) -> Self {
        let large = args.sizes.shape;
        match stage {
            Stage::Pair => {
                let site = Self::of(SMALL, Setup::Plain, kind, args);
                site.group.warm_up(args.java_warm_up);
                site
            }
            Stage::Large => Self::of(large, Setup::Plain, kind, args),
            Stage::Raft => Self::of(large, Setup::Raft(Link::Fast), kind, args),
            Stage::Queues => {
                let shape = WorkloadShape { topics: large.topics.min(BUSY_TOPICS), ..SMALL };
                Self::of(shape, Setup::Plain, kind, args)
            }
            Stage::Cold => {
                let shape = WorkloadShape { topics: large.topics.min(COLD_TOPICS), ..SMALL };
                let site = Self::of(shape, Setup::Plain, kind, args);
                // The first pages of a log are holes, which need no disk. Later ones have zeros.
                site.group.fill("other", SendOptions::plain(64), "6000", &[]);
                site
            }
            Stage::Small => {
                let site = Self::of(SMALL, Setup::Plain, kind, args);
                let count = (PREFILL_RATE * args.sizes.traffic_seconds).to_string();
                site.group.fill(
                    "other",
                    SendOptions { batch: 8, ..SendOptions::plain(64) },
                    &count,
                    &[],
                );
                site.group.warm_up(args.java_warm_up);
                site
            }
        }
    }

    pub(crate) fn of(shape: WorkloadShape, setup: Setup, kind: Kind, args: &Args) -> Self {
        let (own, given) = match kind {
            Kind::Java if shape != SMALL => (JAVA_LARGE, &args.java_set),
            Kind::Java | Kind::Java4 => (&[][..], &args.java_set),
            Kind::Skua => (&[][..], &args.set),
        };
        let settings = own.iter().copied().chain(given.iter().cloned().map(kept)).collect();
        let prepare = &|store: &Path| write_tables(store, shape).expect("space on the disk");
        let preset = Preset { settings, prepare };
        let group = Cluster::start(kind, setup, Some(preset), &mut Metrics::default());
        let site = Self { group, shape, floor: EchoServer::start(), has_pops: false };
        site.fill();
        if kind == Kind::Skua && shape.topics > BUSY_TOPICS {
            // An installation of this size has its files already. Skua makes them at a checkpoint.
            site.wait_for_checkpoint();
        }
        site
    }

    /// Sends a message to each queue, and commits the first message for the queue's group.
    pub(crate) fn fill(&self) {
        let fill = |_: &usize| {
            self.group.wait_ready();
            let reports = self.report(&["fill"]);
            let done = [0, 1].map(|at| number(&reports[at]["messages"]) as u32);
            let is_whole =
                done == [self.shape.topics * WorkloadShape::QUEUES, self.shape.offsets()];
            if !is_whole {
                eprintln!("  not all queues were filled: {reports}");
            }
            is_whole
        };
        (0..FILL_TRIES).find(fill).expect("a message in each queue");
    }

    /// Waits until each broker has a file for the last queue, and has ended that checkpoint.
    fn wait_for_checkpoint(&self) {
        for store in self.group.brokers.iter().map(|broker| broker.store()) {
            let modified = |path: &str| fs::metadata(store.join(path)).ok()?.modified().ok();
            let last = format!("consumequeue/{}", WorkloadShape::topic(self.shape.topics - 1));
            wait_until("a checkpoint of all queues", CHECKPOINT_TIMEOUT, || {
                (modified("checkpoint")? > modified(&last)?).then_some(())
            });
        }
    }

    /// `skua bench installation` with these words.
    pub(crate) fn load(&self, words: &[&str]) -> Command {
        let WorkloadShape { topics, groups, connections } = self.shape;
        let mut command = generator::command();
        command.args(["installation", "-n", &self.group.namesrv.addr]);
        command.args(["--topics", &topics.to_string(), "--groups", &groups.to_string()]);
        command.args(["--connections", &connections.to_string()]).args(words);
        command
    }

    pub(crate) fn report(&self, words: &[&str]) -> Value {
        generator::report(self.load(words))
    }

    /// The process ids of the brokers.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.group.brokers.iter().map(|broker| broker.process.id()).collect()
    }

    pub(crate) fn cpu_seconds(&self) -> f64 {
        cpu_seconds(&self.pids())
    }

    /// Waits until the brokers have done the workload that earlier load has left, at most a minute.
    pub(crate) fn settle(&self) {
        let look = Duration::from_millis(500);
        for _ in 0..IDLE_POLLS_MAX {
            let before = self.cpu_seconds();
            thread::sleep(look);
            if self.cpu_seconds() - before < IDLE_CPU_MAX * look.as_secs_f64() {
                return;
            }
        }
    }
}

/// Writes topics and groups into an empty store, because requests for them would take minutes.
fn write_tables(store: &Path, shape: WorkloadShape) -> io::Result<()> {
    let topic = |name: String, queues: u32| {
        let config = json!({
            "topicName": name, "readQueueNums": queues, "writeQueueNums": queues, "perm": 6,
            "topicFilterType": "SINGLE_TAG", "topicSysFlag": 0, "order": false, "attributes": {},
        });
        (name, config)
    };
    let topics =
        (0..shape.topics).map(|number| topic(WorkloadShape::topic(number), WorkloadShape::QUEUES));
    let retries = (0..shape.groups).map(|number| topic(WorkloadShape::retry_topic(number), 1));
    let group = |name: String| (name.clone(), json!({ "groupName": name }));
    let groups = (0..shape.groups).map(WorkloadShape::group).map(group);
    let folder = store.join("config");
    fs::create_dir_all(&folder)?;
    let write = |file: &str, key: &str, table: Map<String, Value>| {
        let mut all = json!({ "dataVersion": { "counter": 1, "stateVersion": 0, "timestamp": 1 } });
        all[key] = table.into();
        fs::write(folder.join(file), all.to_string())
    };
    write("topics.json", "topicConfigTable", topics.chain(retries).collect())?;
    write("subscriptionGroup.json", "subscriptionGroupTable", groups.collect())
}
