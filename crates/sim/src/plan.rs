//! The plan of a run: the brokers' configuration, their clients, and the faults.
//!
//! Each plan has only a random subset of all features, clients and faults, because a run with all of
//! them goes deep in none (Groce and others, "Swarm Testing", 2012).

use skua_checker::{MessageKind, Mode};
use skua_seeds::Random;

use crate::client::tenant::TENANT_CONF;
use crate::planted::InjectedBug;
use crate::tiered::{BUCKET_URL, ZERO_RETENTION_CONF};

/// The value of `flushDiskType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushMode {
    Async,
    Sync,
}

/// A kind of fault. Its length is drawn when it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The broker is stopped in order and started again.
    Restart,
    KillProcess,
    /// The kernel drops all clean pages, and then perhaps kills the broker.
    MemoryPressure,
    PowerCut,
    /// The volume loses its page cache and is mounted again. The machine does not boot.
    VolumeFails,
    /// All brokers are killed, or lose power, at the same time.
    AllCrash,
    /// The process or the machine stops during a call to the disk.
    CutInCall,
    /// Syncs of some or all files wait inside their calls: once for long, or often for moments.
    DiskStalls,
    /// Syncs of the commit log wait, and then the power fails.
    StallThenCut,
    DiskFull,
    SyncFails,
    /// Some reads or writes fail, or the process has no free file descriptor.
    CallsFail,
    /// A bit of a file flips, a block is written to the wrong place, or a file is cut.
    FileDamage,
    /// A file or a folder is gone that the broker can rebuild or fetch.
    FileLost,
    /// An offset in the file of a stopped slave or follower becomes larger.
    OffsetFlips,
    /// A slave or a group member loses its directory, so it must copy the whole log again.
    CopyLost,
    /// One thread does not get the processor.
    WorkHangs,
    /// A broker's process stands still.
    Freeze,
    ClockJumps,

    /// A broker and the other servers cannot reach each other. Clients still reach it.
    CutOff,
    /// Nobody reaches a broker.
    Isolated,
    /// Packets from one server to another are dropped, but not those in the other direction.
    OneWay,
    /// No server reaches another one.
    Partition,

    /// A consumer's process is killed or stops in order, and starts again.
    ConsumerRestarts,
    NameServerRestarts,
    /// A controller stops, is killed or loses power.
    ControllerRestarts,
    /// No server reaches a controller.
    ControllersCutOff,
    /// The disk of a controller or a name server is full, or its calls fail.
    ServerDiskFails,
    ProxyRestarts,
    /// Some kinds of the proxy's requests never arrive.
    RequestsLost,
    /// One of the masters behind a proxy has no power for 20 s.
    MasterGoesDark,
    /// The object store fails, is silent, or refuses the credentials.
    BucketFails,
    /// The leader of a group is cut off, and its successor dies before it has become master.
    LeadReturns,

    /// An operator resets the offsets of a group.
    OffsetsReset,
    /// An operator moves the role of master to another broker.
    LeadMoves,
    /// The same, and one of the two brokers crashes meanwhile.
    CrashInMove,
    /// The master of a pair fails, and an operator makes its slave master by the file. Sometimes the old
    /// master starts before its file is changed.
    PromotedByHand,
    /// An operator copies a store, and later puts the copy back.
    CopyRestored,
    /// An operator adds a new member to a group, and removes an old one.
    MemberReplaced,
    /// An operator drains the brokers, and undoes that.
    DrainUndone,
    /// An operator changes a key in one broker's file, for its next start.
    KeyChanged,
    /// An operator starts another cluster with the same names and the same bucket.
    SecondCluster,
    /// An operator upgrades one broker, rolls it back, or raises its `formatVersion`.
    Upgrade,
    /// An operator moves a stopped store to another disk.
    StoreMoved,
    /// An operator gives the master of a pair an empty disk, while its slave has all messages.
    MasterDiskReplaced,
    /// A group loses power, and an operator gives up a member that comes back later.
    VoterGivenUp,
    /// An operator changes the first user's password in the file of only one broker.
    PasswordChanged,
}

impl Fault {
    /// True if the operator starts a command, which runs on after its incident.
    pub(crate) fn is_command(self) -> bool {
        matches!(
            self,
            Self::LeadMoves | Self::CrashInMove | Self::MemberReplaced | Self::DrainUndone
        )
    }

    /// True if the fault is a fixed series of steps, which another fault would break.
    pub(crate) fn is_scripted(self) -> bool {
        matches!(
            self,
            Self::MasterGoesDark | Self::LeadReturns | Self::OffsetFlips | Self::VoterGivenUp
        )
    }
}

/// The brokers of a simulated cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerTopology {
    Single,
    /// `SYNC_MASTER` and its slave.
    Pair,
    /// `ASYNC_MASTER` and its slave.
    AsyncPair,
    /// Like `AsyncPair`, with `enableSlaveActingMaster`. There is no other master to send messages to.
    ActingPair,
    /// Three brokers that elect their master by Raft.
    Group,
    /// Two or three brokers whose master one or three controllers elect.
    Controlled,
    /// Two masters behind a proxy, with clients of the gRPC protocol.
    Proxied,
}

impl BrokerTopology {
    /// The last digit of a seed chooses from this list. Modes with more states come more often.
    const BY_LAST_DIGIT: [Self; 10] = [
        Self::Single,
        Self::Pair,
        Self::AsyncPair,
        Self::ActingPair,
        Self::Group,
        Self::Controlled,
        Self::Proxied,
        Self::Group,
        Self::Controlled,
        Self::Single,
    ];

    /// The faults that only some clusters can have.
    fn own_faults(self) -> Vec<Fault> {
        use Fault::*;
        let own: &[Fault] = match self {
            Self::Single => return vec![CopyRestored, DrainUndone, OffsetsReset],
            Self::Proxied => return vec![OneWay, MasterGoesDark, ProxyRestarts],
            Self::Pair | Self::AsyncPair => &[CopyLost, PromotedByHand, CopyRestored],
            Self::ActingPair => &[],
            Self::Group => &[CopyLost, MemberReplaced, LeadReturns],
            Self::Controlled => &[ControllerRestarts, CopyRestored],
        };
        [own, &[OneWay, Partition, AllCrash, LeadMoves, CrashInMove, DrainUndone, OffsetsReset]]
            .concat()
    }
}

/// A part of the world that a plan can switch on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// A client sends invalid requests.
    InvalidRequests,
    /// A topic is created, used and deleted again and again.
    ShortLivedTopic,
    /// A client tries all brokers all the time, and measures outages.
    Prober,
    /// A client reads messages at all replicas, and the offsets of all groups.
    Auditor,
    /// A client replies to the requests of another one.
    Replies,
    /// A producer fills the files of the log with long messages.
    Bulk,
    /// Producers make no bursts and no long pauses.
    SteadyTraffic,
    /// Clients ask for routes every 30 s, and not every 3 s.
    SlowRoutes,
    /// Files are copied to an object store, and expire as soon as they are there.
    ObjectStore,
    /// The first files of the log have expired before the clients start.
    ExpiredStart,
    /// Faults do not wait for the end of the first start.
    FaultsFromStart,
    /// `allAckInSyncStateSet=false`.
    AsyncReplicas,
    /// Files expire as soon as all groups have consumed them.
    FilesExpire,
    /// After the restore from the object store, months pass and retention times change.
    Retention,
    /// Brokers also crash at the rare steps that follow a fault.
    CrashesInRecovery,
    /// The consumers behind a proxy are push consumers.
    GrpcPush,
    /// The commit log is flushed only after seconds, so that each power cut loses messages.
    RareFlushes,
    /// A client uses compaction, batch queues, lite topics, filters, recalls and dead letters.
    Tenant,
    /// After the history, the last copy of a store is damaged.
    LastCopy,
    /// Failing calls hit any one file or folder, and often a stop and a start.
    AnyPathFails,
    /// Some writes of brokers to their configuration files fail.
    ConfigWritesFail,
    /// A slave that acts for its master sends the tenant's due messages to a second master.
    RemoteEscape,
    /// A member misses its removal from the group, and runs on for a while.
    RemovedMemberRuns,
    /// Brokers and name servers have keys that are of no use.
    NeedlessKeys,
    /// One member of a group leads whenever it can.
    PreferredLeader,
    /// Beside all other faults, some kinds of calls to some kinds of files fail at each broker.
    FlakyDisks,
    /// A consumer asks the broker for its queues, so the broker needs routes.
    Assignments,
}

/// The way in which a group consumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumeMode {
    Push,
    /// Like `DefaultLitePullConsumer`.
    Pull,
    /// A pull consumer that keeps its offsets itself, as broadcast consumers do.
    OwnOffsets,
    /// A pull consumer that reads one light queue for each topic.
    LightQueue,
    Pop,
    /// Behind a proxy, this consumes message groups.
    OrderedPop,
}

/// A table of a broker that an administrator changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataTable {
    Topics,
    Groups,
    Users,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPlan {
    pub name: String,
    pub mode: ConsumeMode,
    pub members: u32,
    pub fails_one_in: u64,
    /// When the group's first consumer starts, in milliseconds after the producers.
    pub begins_ms: i64,
    /// The longest time for which pulled messages wait for a free thread of the application.
    pub waits_ms: i64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SimulationPlan {
    pub seed: u64,
    pub flush: FlushMode,
    /// Additional lines of `broker.conf`.
    pub conf: String,
    pub brokers: BrokerTopology,
    /// Topics and their numbers of queues.
    pub topics: Vec<(String, i32)>,
    pub producers: u32,
    pub pause_ms: i64,
    pub kinds: Vec<MessageKind>,
    pub groups: Vec<GroupPlan>,
    pub features: Vec<Feature>,
    /// The tables that an administrator changes and watches.
    pub tables: Vec<MetadataTable>,
    pub faults: Vec<Fault>,
    /// Milliseconds during which incidents begin. An incident is a set of faults that overlap.
    pub faulty_ms: i64,
    /// The average number of milliseconds between two incidents.
    pub fault_every_ms: i64,
    /// The longest fault, and the most faults in one incident.
    pub fault_ms_max: i64,
    pub overlap_max: i64,
    /// Clients act this many times as fast as real ones.
    pub pace: i64,
    /// A mistake that the broker has on purpose.
    pub planted: Option<InjectedBug>,
}

/// The delay levels of all simulated brokers in milliseconds. They are shorter than the default
/// ones.
pub(crate) const DELAY_LEVELS: [i64; 6] = [1000, 5000, 10_000, 15_000, 20_000, 30_000];
const DELAY_LEVELS_KEY: &str = "messageDelayLevel=1s 5s 10s 15s 20s 30s\n";

/// With these keys, brokers keep users and copy them from each other.
const AUTH_CONF: &str = r#"authenticationEnabled=true
clusterKeyFile=firstKey
initAuthenticationUser={"username":"admin","password":"the first one"}
innerClientAuthenticationCredentials={"accessKey":"brokers","secretKey":"their own"}
"#;

/// With these intervals, progress is saved more often than the commit log is flushed.
pub(crate) const SHORT_INTERVALS_CONF: &str = "\
messageDelayLevel=1s 1s 1s 1s 1s 1s
flushConsumerOffsetInterval=400
flushDelayOffsetInterval=400
transactionTimeOut=600
transactionCheckInterval=1000
transactionCheckMax=200
registerNameServerPeriod=10000
";

/// Time limits and counts of the product, each with a small value and its default. A plan draws some of
/// them from this range, so that short faults cross them too.
pub(crate) const LIMITS: [(&str, i64, i64); 16] = [
    ("brokerNotActiveTimeoutMillis", 4000, 10_000),
    ("channelExpiredTimeout", 40_000, 120_000),
    ("controllerHeartBeatTimeoutMills", 4000, 10_000),
    ("flushConsumeQueueThoroughInterval", 1000, 60_000),
    ("flushConsumerOffsetInterval", 100, 5000),
    ("flushDelayOffsetInterval", 100, 10_000),
    ("forwardTimeout", 300, 3000),
    ("haHousekeepingInterval", 8000, 20_000),
    ("haMaxTimeSlaveNotCatchup", 8000, 15_000),
    ("haSendHeartbeatInterval", 500, 5000),
    ("registerNameServerPeriod", 10_000, 30_000),
    ("slaveTimeout", 300, 3000),
    ("syncFlushTimeout", 300, 5000),
    ("transactionCheckInterval", 3000, 30_000),
    // Producers need up to a minute to find a new master, and the checks must last that long.
    ("transactionCheckMax", 20, 30),
    ("transactionOpBatchInterval", 100, 3000),
];

/// The everyday faults of machines. They have half of all chances.
const COMMON_FAULTS: [Fault; 8] = {
    use Fault::*;
    [Restart, KillProcess, MemoryPressure, PowerCut, PowerCut, VolumeFails, CutOff, Isolated]
};

const RARE_FAULTS: [Fault; 12] = {
    use Fault::*;
    [
        CutInCall,
        DiskStalls,
        StallThenCut,
        DiskFull,
        SyncFails,
        FileDamage,
        WorkHangs,
        Freeze,
        ClockJumps,
        ConsumerRestarts,
        NameServerRestarts,
        KeyChanged,
    ]
};

/// Each feature is on in one of this many plans.
const FEATURE_ODDS: [(Feature, u64); 12] = [
    (Feature::InvalidRequests, 5),
    (Feature::ShortLivedTopic, 5),
    (Feature::Prober, 3),
    (Feature::Auditor, 2),
    (Feature::Replies, 5),
    (Feature::Bulk, 6),
    (Feature::SteadyTraffic, 2),
    (Feature::SlowRoutes, 5),
    (Feature::ObjectStore, 7),
    (Feature::ExpiredStart, 7),
    (Feature::FaultsFromStart, 5),
    (Feature::AsyncReplicas, 5),
];

/// Further features and faults, each with its odds and the number of its own random stream. A new row
/// changes only the plans in which it is on. So you can choose a stream that keeps the recorded seeds.
const INDEPENDENT_FEATURES: [(Feature, u64, u64); 5] = [
    (Feature::RareFlushes, 3, 17_191_308),
    (Feature::FilesExpire, 8, 375),
    (Feature::CrashesInRecovery, 4, 125_213),
    (Feature::Retention, 2, 133_467),
    (Feature::GrpcPush, 2, 133_471),
];
const INDEPENDENT_FAULTS: [(Fault, u64, u64); 3] = [
    (Fault::CallsFail, 10, 125_231),
    (Fault::ControllersCutOff, 5, 133_466),
    (Fault::Upgrade, 8, 2_080),
];

/// One in this many plans has some of the extras, and the number of the stream that decides it.
const EXTRAS: (u64, u64) = (4, 239_192);
/// The same for the plans that aim at rare steps. These always have some of the extras, too.
const RARE_STEPS: (u64, u64) = (7, 302_891);

/// The same for the plans with another length of the pause after a possible loss.
const OTHER_PAUSE: (u64, u64) = (4, 13_977);

fn draw_independently<T: Copy>(seed: u64, rows: &[(T, u64, u64)]) -> impl Iterator<Item = T> {
    rows.iter().filter_map(move |&(item, odds, stream)| {
        Random(seed ^ Random(stream).number()).one_in(odds).then_some(item)
    })
}

/// A number from `least` to `most`. Each order of magnitude is equally likely.
pub(crate) fn log_uniform(dice: &mut Random, least: i64, most: i64) -> i64 {
    let from = least << dice.below(u64::from((most / least).max(1).ilog2()) + 1);
    from + dice.below((most.min(2 * from) - from + 1).max(1) as u64) as i64
}

/// The last 12 digits of a seed choose the plan, and the last 16 the times and targets of its faults. The
/// whole seed chooses the timing: the delays of the network, and the order of tasks.
const PLAN_COUNT: u64 = 10_u64.pow(12);
const FAULT_SEED_COUNT: u64 = 10_u64.pow(16);
/// The number of schedules that keep the faults of a seed.
const TIMINGS_PER_SEED: u64 = 6;

impl SimulationPlan {
    pub fn of(seed: u64) -> Self {
        let number = seed % PLAN_COUNT;
        let brokers = BrokerTopology::BY_LAST_DIGIT[(seed % 10) as usize];
        let mut plan = Self { seed, ..Self::of_brokers(brokers, number) };
        let mut is_short = Random(number).one_in(2);
        let dice = &mut Random(number ^ Random(RARE_STEPS.1).number());
        let has_rare_steps = dice.one_in(RARE_STEPS.0);
        if has_rare_steps {
            plan.draw_rare_steps(dice);
            // Rare steps cost time, so more of these plans are short. Two modes need long plans.
            let waits = matches!(brokers, BrokerTopology::ActingPair | BrokerTopology::Controlled);
            is_short |= !waits && dice.one_in(2);
        }
        let dice = &mut Random(number ^ Random(EXTRAS.1).number());
        if dice.one_in(EXTRAS.0) || has_rare_steps {
            plan.draw_extras(dice);
        }
        let dice = &mut Random(number ^ Random(OTHER_PAUSE.1).number());
        if dice.one_in(OTHER_PAUSE.0) {
            plan.draw_pause(dice);
        }
        if is_short { plan.shortened() } else { plan }
    }

    /// The plan of a seed, first with the same faults and several timings, and then with other faults.
    pub fn schedules_of(seed: u64) -> impl Iterator<Item = Self> {
        let timings = (0..TIMINGS_PER_SEED).map(|nth| nth * FAULT_SEED_COUNT);
        timings.chain((1..).map(|nth| nth * PLAN_COUNT)).map(move |step| Self::of(seed + step))
    }

    pub(crate) fn fault_seed(&self) -> u64 {
        Random(self.seed % FAULT_SEED_COUNT).number()
    }

    pub fn of_brokers(brokers: BrokerTopology, seed: u64) -> Self {
        let dice = &mut Random(seed ^ 0x5EED);
        let flush = *dice.pick(&[FlushMode::Async, FlushMode::Async, FlushMode::Sync]);
        let mut plan = Self { brokers, ..Self::plain(seed, flush) };
        plan.features.extend(FEATURE_ODDS.iter().filter(|it| dice.one_in(it.1)).map(|it| it.0));
        // The checker reads the last one from the plan, so no operator changes it.
        for (key, least, most) in
            LIMITS.into_iter().chain([("maxWaitForReplicasMillis", 5000, 600_000)])
        {
            if dice.one_in(3) {
                plan.conf += &format!("{key}={}\n", log_uniform(dice, least, most));
            }
        }
        plan.draw_faults(dice);
        plan.draw_clients(dice);
        plan.features.extend(draw_independently(seed, &INDEPENDENT_FEATURES));
        plan.faults.extend(draw_independently(seed, &INDEPENDENT_FAULTS));
        if plan.has(Feature::RareFlushes) {
            plan.conf +=
                &format!("flushIntervalCommitLog={}\n", dice.pick(&[3000, 10_000, 30_000]));
        }
        plan.remove_conflicts();
        plan
    }

    fn draw_faults(&mut self, dice: &mut Random) {
        let own = self.brokers.own_faults();
        for _ in 0..*dice.pick(&[1, 1, 2, 2, 3, 3, 4, 8]) {
            let list = *dice.pick(&[&COMMON_FAULTS[..], &COMMON_FAULTS, &RARE_FAULTS, &own]);
            self.faults.push(*dice.pick(list));
        }
        if self.has(Feature::ObjectStore) {
            self.features.push(Feature::Bulk);
            self.faults.extend((!dice.one_in(3)).then_some(Fault::BucketFails));
            self.faults.extend(dice.one_in(8).then_some(Fault::SecondCluster));
        }
        // A history costs as much as it is long, so hours are rare.
        self.fault_ms_max = match dice.below(2000) {
            0 => 7_200_000,
            1..10 => 900_000,
            10..300 => 90_000,
            300..1400 => 25_000,
            _ => 3000,
        };
        self.overlap_max = *dice.pick(&[1, 2, 3, 3]);
        self.faulty_ms = 10_000 + dice.below(30_000) as i64 + self.fault_ms_max / 2;
        self.fault_every_ms = *dice.pick(&[1000, 2000, 6000]);
    }

    fn draw_clients(&mut self, dice: &mut Random) {
        use {ConsumeMode::*, MetadataTable::*};
        let topic = |nth| (format!("T{nth}"), 1 + dice.below(3) as i32);
        self.topics = (1..=2).map(topic).collect();
        self.topics.truncate(1 + dice.below(2) as usize);
        self.kinds = vec![MessageKind::Plain; 1 + dice.below(4) as usize];
        let delayed = MessageKind::Delayed(*dice.pick(&DELAY_LEVELS));
        let timer = MessageKind::Timer(1000 + dice.below(20_000) as i64);
        self.kinds
            .extend([delayed, timer, MessageKind::Transaction].iter().filter(|_| dice.one_in(3)));
        self.groups = Vec::from_iter((0..1 + dice.below(3)).map(|nth| {
            let mode =
                *dice.pick(&[Pop, Pop, OrderedPop, Push, Push, Push, Pull, OwnOffsets, LightQueue]);
            GroupPlan {
                name: format!("G{nth}"),
                mode,
                members: if mode == OwnOffsets { 1 } else { 1 + dice.below(2) as u32 },
                // Each failure of an ordered pop stops its queue for the invisible time.
                fails_one_in: *dice.pick(if mode == OrderedPop {
                    &[0, 0, 100, 50]
                } else {
                    &[0, 0, 10, 3]
                }),
                begins_ms: if dice.one_in(4) { dice.below(20_000) as i64 } else { 0 },
                waits_ms: *dice.pick(&[0, 0, 0, 8000]),
            }
        }));
        self.tables = [Topics, Groups, Users][..*dice.pick(&[0, 0, 0, 2, 3])].to_vec();
        self.producers = 1 + dice.below(2) as u32;
        self.pause_ms = (self.fault_ms_max / 100).max(*dice.pick(&[300, 1000, 3000]));
        if self.fault_ms_max <= 3000 && dice.one_in(12) {
            (self.producers, self.pause_ms, self.faulty_ms) = (12, 100, 6000);
            self.groups.iter_mut().for_each(|group| group.fails_one_in = 0);
        }
    }

    /// Adds faults that are drawn by the kind of call, or faults that would seldom meet by chance.
    fn draw_rare_steps(&mut self, dice: &mut Random) {
        use {BrokerTopology::*, Fault::*, Feature::*};
        self.features.extend([Assignments, LastCopy]);
        let needs_good_disks =
            |fault: &Fault| fault.is_scripted() || matches!(fault, FileDamage | DrainUndone);
        match self.brokers {
            Proxied => self.faults.extend([RequestsLost; 2]),
            Group if dice.one_in(4) => self.faults.extend([DiskFull, CutOff]),
            Controlled if dice.one_in(4) => {
                self.faults.extend([AllCrash; 2]);
                self.conf += "maxWaitForReplicasMillis=5000\n";
            }
            _ if self.fault_ms_max > 25_000 || self.faults.iter().any(needs_good_disks) => {}
            _ => {
                self.features.push(FlakyDisks);
                self.features.extend(dice.one_in(2).then_some(FaultsFromStart));
                // Many rare calls are part of a stop or a start.
                self.faults.push(Restart);
            }
        }
        self.remove_conflicts();
    }

    /// Adds rare clients, faults and mistakes. Each has its odds, and a condition under which the guarantees hold.
    fn draw_extras(&mut self, dice: &mut Random) {
        use {BrokerTopology::*, Fault::*, Feature::*};
        let lacks = |faults: &[Fault]| !faults.iter().any(|it| self.faults.contains(it));
        let is_pair = matches!(self.brokers, Pair | AsyncPair);
        let keeps_copies =
            lacks(&[FileDamage, CopyLost, PromotedByHand, CopyRestored]) && !self.has(FlakyDisks);
        let keeps_files = ![ObjectStore, FilesExpire, ExpiredStart].iter().any(|it| self.has(*it));
        let features = [
            // A drain waits for the tenant's groups, and only an operator heals its queues. Hours of its
            // traffic would take minutes.
            (Tenant, 2, lacks(&[DrainUndone, FileDamage]) && self.faulty_ms < 600_000),
            (LastCopy, 3, true),
            (AnyPathFails, 3, true),
            (ConfigWritesFail, 4, is_pair),
            (RemoteEscape, 1, self.brokers == ActingPair && lacks(&[DrainUndone])),
            (RemovedMemberRuns, 1, !lacks(&[MemberReplaced])),
            (NeedlessKeys, 8, true),
        ];
        let faults = [
            (FileLost, 2, keeps_copies && keeps_files && !self.has_group(ConsumeMode::LightQueue)),
            (ServerDiskFails, 4, true),
            (StoreMoved, 6, true),
            (MasterDiskReplaced, 3, is_pair && keeps_copies && keeps_files),
            (VoterGivenUp, 4, self.brokers == Group && keeps_copies && lacks(&[MemberReplaced])),
            (PasswordChanged, 10, !self.tables.contains(&MetadataTable::Users)),
        ];
        self.features.extend(features.iter().filter(|it| dice.one_in(it.1) && it.2).map(|it| it.0));
        self.faults.extend(faults.iter().filter(|it| dice.one_in(it.1) && it.2).map(|it| it.0));
        if self.has(Tenant) || self.faults.contains(&MasterDiskReplaced) {
            self.faults.retain(|fault| *fault != FileLost);
        }
        // The checker does not learn of these handovers, which can repeat due messages.
        let has_due = self.kinds.iter().any(|kind| *kind != MessageKind::Plain)
            || self.groups.iter().any(|group| group.fails_one_in > 0);
        let needs_one_master = self.faults.contains(&MemberReplaced);
        if self.brokers == Group && !has_due && !needs_one_master {
            self.features.push(PreferredLeader);
        }
        self.features.extend(self.faults.contains(&FileLost).then_some(Bulk));
        self.faults.extend(self.has(AnyPathFails).then_some(CallsFail));
        self.faults.extend(self.has(ConfigWritesFail).then_some(LeadMoves));
        if self.faults.contains(&VoterGivenUp) {
            self.remove(CrashesInRecovery);
        }
    }

    fn draw_pause(&mut self, dice: &mut Random) {
        use ConsumeMode::*;
        // Consumers that pull may need the whole default, because a pull at a silent master lasts 30 s.
        let has_pulls = self.has(Feature::ShortLivedTopic)
            || self.groups.iter().any(|group| !matches!(group.mode, Pop | OrderedPop));
        let ms = log_uniform(dice, if has_pulls { 35_000 } else { 100 }, 60_000);
        self.conf += &format!("pauseAfterLossMillis={ms}\n");
    }

    /// Removes what the models of clients cannot do, and combinations that have no guarantees.
    fn remove_conflicts(&mut self) {
        use {ConsumeMode::*, Fault::*};
        if self.brokers != BrokerTopology::Controlled {
            self.faults.retain(|fault| *fault != ControllersCutOff);
        }
        if self.has(Feature::ObjectStore) || self.faults.contains(&MemberReplaced) {
            // A new machine has the current release.
            self.faults.retain(|fault| *fault != Upgrade);
        }
        if self.brokers == BrokerTopology::Proxied {
            self.remove(Feature::ShortLivedTopic);
            // A broker cannot tell that it is cut off from the proxy alone, so its checks must outlast that.
            self.conf += "transactionCheckMax=200\n";
            for group in &mut self.groups {
                group.mode = if group.mode == OrderedPop { OrderedPop } else { Pop };
            }
            for kind in &mut self.kinds {
                *kind = match *kind {
                    MessageKind::Delayed(ms) | MessageKind::Timer(ms) => MessageKind::Timer(ms),
                    MessageKind::Plain | MessageKind::Transaction => *kind,
                };
            }
        }
        if self.has(Feature::ObjectStore) {
            // The check of the backup compares bytes.
            self.faults.retain(|fault| *fault != FileDamage);
            self.groups.iter_mut().filter(|it| it.mode == LightQueue).for_each(|it| it.mode = Pull);
        }
        if self.has(Feature::ObjectStore) || self.has(Feature::ExpiredStart) {
            self.remove(Feature::FilesExpire);
        }
        if self.has(Feature::FilesExpire) {
            self.features.push(Feature::Bulk);
            // Only committed offsets protect a file, and only while the disk has space.
            self.faults.retain(|fault| *fault != DiskFull);
            self.remove(Feature::ShortLivedTopic);
            self.faults.retain(|fault| !matches!(fault, FileDamage | OffsetsReset));
            self.groups
                .iter_mut()
                .filter(|it| matches!(it.mode, OwnOffsets | LightQueue))
                .for_each(|it| it.mode = Pull);
        }
        if !self.has(Feature::ObjectStore) || self.faults.contains(&ClockJumps) {
            self.remove(Feature::Retention);
        }
        if self.faults.iter().any(|fault| fault.is_scripted()) {
            self.remove(Feature::CrashesInRecovery);
        }
        if self.has_group(LightQueue) {
            self.kinds = vec![MessageKind::Plain];
            // Only an operator heals light queues.
            self.faults.retain(|fault| *fault != FileDamage);
        }
        if self.faults.contains(&FileDamage) {
            // These faults could remove the only right copy.
            self.faults.retain(|fault| !matches!(fault, CopyLost | PromotedByHand | CopyRestored));
        }
        // A deletion could be lost, or arrive after its topic was created again.
        let hits_deletions =
            |it: &Fault| matches!(it, PromotedByHand | CopyRestored | Isolated | DrainUndone);
        if self.fault_ms_max > 25_000 || self.faults.iter().any(hits_deletions) {
            self.remove(Feature::ShortLivedTopic);
        }
        if self.tables.contains(&MetadataTable::Users) {
            // Brokers relay only signed replies, and the simulated transport signs nothing.
            self.remove(Feature::Replies);
        }
        if self.has(Feature::ExpiredStart) || self.has(Feature::FilesExpire) {
            self.remove(Feature::FaultsFromStart);
        }
    }

    /// Makes the history last a few seconds, in which faults follow each other closely. So they meet
    /// stores that are almost empty, and brokers that have not yet recovered from the last fault.
    fn shortened(mut self) -> Self {
        self.faults.retain(|fault| !fault.is_scripted() && *fault != Fault::DrainUndone);
        self.pace = 10;
        self.conf += SHORT_INTERVALS_CONF;
        self.faulty_ms = self.faulty_ms.min(45_000) / 8;
        self.fault_every_ms = self.faulty_ms / 6;
        self.fault_ms_max = self.fault_ms_max.min(40_000) / 10;
        self.pause_ms = 300 * i64::from(self.producers);
        self.topics.truncate(1);
        self.groups.truncate(2);
        self.groups.iter_mut().for_each(|group| group.begins_ms /= 15);
        for kind in &mut self.kinds {
            if let MessageKind::Delayed(ms) | MessageKind::Timer(ms) = kind {
                *ms = 1000;
            }
        }
        self
    }

    /// One producer, one push consumer and no faults. Tests change what they need.
    pub fn plain(seed: u64, flush: FlushMode) -> Self {
        let group = GroupPlan {
            name: "G0".to_owned(),
            mode: ConsumeMode::Push,
            members: 1,
            fails_one_in: 0,
            begins_ms: 0,
            waits_ms: 0,
        };
        Self {
            seed,
            flush,
            conf: String::new(),
            brokers: BrokerTopology::Single,
            topics: vec![("T1".to_owned(), 1)],
            producers: 1,
            pause_ms: 300,
            kinds: vec![MessageKind::Plain],
            groups: vec![group],
            features: Vec::new(),
            tables: Vec::new(),
            faults: Vec::new(),
            faulty_ms: 30_000,
            fault_every_ms: 5000,
            fault_ms_max: 5000,
            overlap_max: 1,
            pace: 1,
            planted: None,
        }
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(crate) fn remove(&mut self, feature: Feature) {
        self.features.retain(|own| *own != feature);
    }

    pub(crate) fn has_group(&self, mode: ConsumeMode) -> bool {
        self.groups.iter().any(|group| group.mode == mode)
    }

    pub fn mode(&self) -> Mode {
        match self.brokers {
            BrokerTopology::Single | BrokerTopology::Proxied => Mode::Single,
            BrokerTopology::Pair => Mode::SyncPair,
            BrokerTopology::AsyncPair | BrokerTopology::ActingPair => Mode::AsyncPair,
            BrokerTopology::Group => Mode::Raft,
            BrokerTopology::Controlled if self.has(Feature::AsyncReplicas) => Mode::AsyncController,
            BrokerTopology::Controlled => Mode::Controller,
        }
    }

    /// The most milliseconds between two questions of clients to a name server.
    pub(crate) fn route_refresh_ms(&self) -> i64 {
        (if self.has(Feature::SlowRoutes) { 30_000 } else { 3000 }) / self.pace
    }

    /// The lines of the configuration file that all brokers have.
    pub(crate) fn broker_conf(&self) -> String {
        let is_sync =
            self.flush == FlushMode::Sync && self.planted != Some(InjectedBug::AnswersBeforeFlush);
        let flush = if is_sync { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let acts = self.brokers == BrokerTopology::ActingPair;
        let has_users = self.tables.contains(&MetadataTable::Users)
            || self.faults.contains(&Fault::PasswordChanged);
        let users = if has_users { AUTH_CONF } else { "" };
        let (refresh_ms, light) =
            (self.route_refresh_ms() * 7 / 6, self.has_group(ConsumeMode::LightQueue));
        let mut keys = format!(
            "flushDiskType={flush} enableSlaveActingMaster={acts} clientRefreshMillis={refresh_ms} \
             enableLmq={light} enableMultiDispatch={light} "
        );
        if self.has(Feature::ObjectStore) {
            keys += &format!(
                "tieredStoreUrl={BUCKET_URL} tieredStoreCopyMillis=1000 {ZERO_RETENTION_CONF} "
            );
        }
        if self.has(Feature::FilesExpire) {
            keys += &format!("protectUnconsumedData=true {ZERO_RETENTION_CONF} ");
        }
        let extras = [
            (Feature::Tenant, TENANT_CONF),
            (Feature::PreferredLeader, "preferredLeaderId=n2 "),
            (Feature::RemoteEscape, "enableRemoteEscape=true "),
            (Feature::NeedlessKeys, "fetchNamesrvAddrByAddressServer=true "),
        ];
        keys.extend(extras.iter().filter(|it| self.has(it.0)).map(|it| it.1));
        format!("{}{users}{DELAY_LEVELS_KEY}{}", keys.replace(' ', "\n"), self.conf)
    }
}
