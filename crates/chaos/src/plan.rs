//! The cluster, the clients and the faults of a history. They follow from its seed.

use std::fmt;

use skua_checker::Mode;
use skua_seeds::Random;

/// The most faults that happen at the same time.
const OVERLAP_MAX: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    /// For a busy machine: short faults, and no check of the time that a failover takes.
    Short,
    Long,
    /// Cuts the power of a broker with `ASYNC_FLUSH`. By the guarantees of `SYNC_FLUSH`, the checker
    /// must then find a loss.
    Planted,
}

impl Profile {
    pub(crate) const ALL: [Self; 3] = [Self::Short, Self::Long, Self::Planted];
}

/// The mode, and the number of broker names. The count is odd, so each meets both flush types.
pub(crate) const TOPOLOGIES: [(Mode, usize); 7] = [
    (Mode::Single, 1),
    (Mode::Single, 2),
    (Mode::AsyncPair, 1),
    (Mode::SyncPair, 1),
    (Mode::Raft, 1),
    (Mode::Controller, 1),
    (Mode::AsyncController, 1),
];

/// Each history switches a random subset on. All have plain sends, a pull consumer and replica reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    /// Clients are a tenant with few rights, and an intruder tries each broker.
    AccessControl,
    /// The smallest memory limit, and bodies of up to a megabyte.
    SmallMemory,
    /// The disks have xfs instead of ext4.
    Xfs,
    /// Delay levels and timers.
    Delays,
    Transactions,
    Pops,
    OrderedPops,
    /// Topics, groups and users are created and deleted.
    MetadataChanges,
    /// The official producer and orderly push consumer for Java.
    JavaClient,
    /// Servers wait for each other as long as they do by default.
    DefaultTimeouts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    Kill,
    KillAll,
    Stop,
    Freeze,
    PowerCut,
    PowerCutOfAll,
    /// The disk loses its unsynced writes, but the machine does not boot.
    VolumeFailure,
    CacheEviction,
    DiskFull,
    /// Packets between this server and all other servers are dropped.
    Partition,
    /// Packets between this server and one other server are dropped in one direction.
    OneWayPartition,
    /// Like `Partition`, but the router answers with errors.
    Unreachable,
    /// Like `Partition`, but clients are cut off too.
    Isolation,
    SlowLink,
    ConnectionResets,
    /// Clients read no answers, and do not finish long requests.
    SlowClients,
    Handover,
    /// A replica gets an empty disk.
    DiskLoss,
    /// The master of a pair is lost with its disk, and an operator promotes the slave.
    ManualFailover,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// The master at the moment of the fault.
    Master,
    Broker,
    /// A name server or a controller.
    Coordinator,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub kind: FaultKind,
    pub target: Target,
    /// From the start of the incident.
    pub delay_ms: u64,
    pub duration_ms: u64,
    /// For the choices that are left, such as the machine.
    pub seed: u64,
}

pub(crate) struct Plan {
    pub profile: Profile,
    pub seed: u64,
    pub mode: Mode,
    pub replica_sets: usize,
    /// The number of brokers in each replica set.
    pub replicas: usize,
    pub controllers: usize,
    pub is_sync_flush: bool,
    features: Vec<Feature>,
    /// No incident begins later than this after the first one.
    pub faulty_ms: u64,
    /// The faults of one incident overlap.
    pub incidents: Vec<Vec<Fault>>,
}

impl Plan {
    pub(crate) fn new(profile: Profile, seed: u64) -> Self {
        let random = &mut Random(seed);
        let (mode, replica_sets) = TOPOLOGIES[seed as usize % TOPOLOGIES.len()];
        let (replicas, controllers) = match mode {
            Mode::Single => (1, 0),
            Mode::AsyncPair | Mode::SyncPair => (2, 0),
            Mode::Raft => (3, 0),
            Mode::Controller | Mode::AsyncController => *random.pick(&[(2, 1), (3, 1), (2, 3)]),
        };
        let mut plan = Self {
            profile,
            seed,
            mode,
            replica_sets,
            replicas,
            controllers,
            is_sync_flush: seed % 2 == 1,
            features: Vec::new(),
            faulty_ms: if profile == Profile::Short { 20_000 } else { 120_000 },
            incidents: Vec::new(),
        };
        if profile == Profile::Planted {
            // A full log file is flushed at once, so one cut may lose nothing.
            let (kind, target) = (FaultKind::PowerCut, Target::Master);
            plan.incidents =
                vec![vec![Fault { kind, target, delay_ms: 0, duration_ms: 0, seed }]; 3];
        } else {
            plan.draw_features(random);
            plan.draw_incidents(random);
        }
        plan
    }

    fn draw_features(&mut self, random: &mut Random) {
        use Feature::*;
        let usual = [
            AccessControl,
            SmallMemory,
            Xfs,
            Delays,
            Transactions,
            Pops,
            OrderedPops,
            MetadataChanges,
        ];
        self.features.extend(usual.into_iter().filter(|_| random.one_in(2)));
        if random.one_in(6) && self.mode != Mode::AsyncController {
            self.features.push(JavaClient);
        }
        if random.one_in(3) && self.profile == Profile::Long {
            self.features.push(DefaultTimeouts);
        }
    }

    fn draw_incidents(&mut self, random: &mut Random) {
        use FaultKind::*;
        #[rustfmt::skip]
        let mut kinds = vec![
            Kill, KillAll, Stop, Freeze, PowerCut, PowerCutOfAll, VolumeFailure, CacheEviction, DiskFull,
            Partition, OneWayPartition, Unreachable, Isolation, SlowLink, ConnectionResets, Handover,
            Handover, DiskLoss, ManualFailover,
        ];
        kinds.retain(|_| random.one_in(2));
        kinds.extend([Kill, PowerCut, SlowClients]);
        kinds.retain(|kind| self.allows(*kind));
        let longest_ms =
            if self.profile == Profile::Long { *random.pick(&[2000, 8000, 25_000]) } else { 4500 };
        let mut planned_ms = 0;
        while planned_ms < self.faulty_ms {
            let (count, calm_ms) = (1 + random.below(OVERLAP_MAX), random.below(longest_ms / 3));
            let mut faults = Vec::from_iter((0..count).map(|_| {
                let mut draw_ms = |most| {
                    let bound = *random.pick(&[most / 20, most, most]);
                    random.below(bound)
                };
                Fault {
                    delay_ms: calm_ms + draw_ms(longest_ms / 4),
                    duration_ms: draw_ms(longest_ms),
                    kind: *random.pick(&kinds),
                    target: *random.pick(&[
                        Target::Master,
                        Target::Master,
                        Target::Broker,
                        Target::Broker,
                        Target::Coordinator,
                    ]),
                    seed: random.number(),
                }
            }));
            if let Some(&fault) = faults.iter().find(|it| self.needs_healthy_cluster(it.kind)) {
                faults = vec![fault];
            }
            planned_ms += faults.iter().map(|it| it.delay_ms + it.duration_ms).max().unwrap_or(0);
            self.incidents.push(faults);
        }
    }

    fn allows(&self, kind: FaultKind) -> bool {
        use FaultKind::*;
        // Java's consumer needs 30 s to give up a silent connection. That is too long for a short run.
        // It is also longer than the pause after a loss is here.
        let has_java = self.has(Feature::JavaClient);
        let is_long = self.profile == Profile::Long;
        match kind {
            PowerCut | PowerCutOfAll => !has_java || self.is_sync_flush && is_long,
            VolumeFailure => !has_java || self.is_sync_flush,
            Isolation => !has_java || is_long,
            ManualFailover => !has_java && self.is_pair(),
            Handover | DiskLoss => self.replicas > 1,
            SlowClients => self.has(Feature::SmallMemory),
            _ => true,
        }
    }

    /// True if a second fault at the same time could destroy the last copy, or would need an operator.
    pub(crate) fn needs_healthy_cluster(&self, kind: FaultKind) -> bool {
        matches!(kind, FaultKind::DiskLoss | FaultKind::ManualFailover)
            || kind == FaultKind::Handover && self.is_pair()
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(crate) fn is_pair(&self) -> bool {
        matches!(self.mode, Mode::AsyncPair | Mode::SyncPair)
    }

    pub(crate) fn flush_type(&self) -> &'static str {
        if self.is_sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" }
    }

    pub(crate) fn name(&self) -> String {
        if self.profile == Profile::Planted {
            return "chaos::planted".to_owned();
        }
        let mode =
            if self.replica_sets > 1 { "Masters".to_owned() } else { format!("{:?}", self.mode) };
        format!("chaos::{}-{mode}-{}", self.seed, self.flush_type())
    }

    /// The command line that runs this plan.
    pub(crate) fn command(&self) -> String {
        match self.profile {
            Profile::Short => format!("SEED={} ./test chaos", self.seed),
            Profile::Long => format!("SEED={} ./test chaos_soak", self.seed),
            Profile::Planted => "./test chaos".to_owned(),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, replicas, controllers, features, .. } = self;
        writeln!(f, "  seed {seed}: {replicas} replicas, {controllers} controllers, {features:?}")?;
        self.incidents.iter().try_for_each(|faults| {
            let faults =
                faults.iter().map(|Fault { kind, target, delay_ms, duration_ms, .. }| {
                    format!("{kind:?} ({target:?}) after {delay_ms} for {duration_ms} ms")
                });
            writeln!(f, "    {}", Vec::from_iter(faults).join(" + "))
        })
    }
}
