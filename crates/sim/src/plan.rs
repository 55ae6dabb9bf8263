//! The plan of a run: the broker's configuration, its clients, and the faults.

use skua_seeds::Random;

use crate::checker::{AckedCopies, Guarantees};
use crate::history::{MessageKind, MetadataTable};
use crate::planted::InjectedBug;

/// The value of `flushDiskType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushMode {
    Async,
    Sync,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The broker is stopped in order and started again.
    Restart,
    KillProcess,
    PowerCut,
    /// A broker is killed, and stays away for up to 30 s.
    LongOutage,
    /// The process or the machine stops during a call to the disk.
    CutInCall,
    /// Syncs of some or all files wait inside their calls: once for seconds, or often for moments.
    DiskStalls,
    /// Syncs of the commit log wait, and then the power fails.
    StallThenCut,
    /// One thread does not get the processor.
    WorkHangs,
    /// The disk is full for some time.
    DiskFull,
    SyncFails,
    /// A consumer's process is killed or stops in order, and starts again.
    ConsumerRestarts,
    /// An administrator resets the offsets of a group.
    OffsetsReset,
    /// A slave or a group member loses its directory, so it must copy the whole log again.
    CopyLost,
    /// A broker and the other servers cannot reach each other. Clients still reach it.
    CutOff,
    /// Packets from one server to another are dropped, but not those in the other direction.
    OneWay,
    /// No server reaches another one, for up to 70 s.
    Partition,
    /// A broker's process stands still.
    Freeze,
    /// A broker's clock is wrong for some time.
    ClockJumps,
    /// An operator moves the role of master to another broker.
    LeadMoves,
    /// The same, and one of the two brokers crashes meanwhile.
    CrashInMove,
    /// The leader of a group is cut off, and its successor dies before it has become master.
    LeadReturns,
    /// A controller stops, is killed or loses power, and starts again.
    ControllerRestarts,
    /// An offset in the file of a stopped slave or follower becomes larger.
    OffsetFlips,
    /// One bit of any file of a store changes.
    BitFlips,
    /// The master of a pair fails, and an operator makes its slave master by the file.
    PromotedByHand,
    /// An operator copies a store, and later puts the copy back.
    CopyRestored,
    /// An operator adds a new member to a group, and removes an old one.
    MemberReplaced,
    /// One of the masters behind a proxy has no power for 20 s.
    MasterGoesDark,
    ProxyRestarts,
    /// All machines lose power at the same time.
    AllLosePower,
    /// A name server is killed, and starts again without its routes.
    NameServerRestarts,
}

impl Fault {
    /// True if the operator needs many seconds for the fault, and must not be interrupted.
    pub(crate) fn is_long(self) -> bool {
        use Fault::*;
        matches!(self, Partition | MasterGoesDark | CopyRestored | PromotedByHand | LeadReturns)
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
    pub const ALL: [Self; 7] = [
        Self::Single,
        Self::Pair,
        Self::AsyncPair,
        Self::ActingPair,
        Self::Group,
        Self::Controlled,
        Self::Proxied,
    ];
}

/// The way in which a group consumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumeMode {
    Push,
    /// Like `DefaultLitePullConsumer`.
    Pull,
    /// A pull consumer that keeps its offsets itself, as broadcast consumers do.
    OwnOffsets,
    Pop,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPlan {
    pub name: String,
    pub mode: ConsumeMode,
    pub members: u32,
    pub fails_one_in: u64,
    /// When the group's first consumer starts, in milliseconds since the start.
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
    /// True if there is a client that sends invalid requests.
    pub has_nasty_client: bool,
    /// True if there is a topic that is created, used and deleted again and again.
    pub has_short_lived_topic: bool,
    /// The tables that an administrator changes and watches.
    pub tables: Vec<MetadataTable>,
    pub faults: Vec<Fault>,
    /// Milliseconds during which faults happen.
    pub faulty_ms: i64,
    /// The average number of milliseconds between two faults.
    pub fault_every_ms: i64,
    /// Clients and operators act this many times as fast as real ones.
    pub pace: i64,
    pub promises: Guarantees,
    /// A mistake that the broker has on purpose.
    pub planted: Option<InjectedBug>,
}

/// The delay levels of all simulated brokers in milliseconds. They are shorter than the default
/// ones.
pub(crate) const DELAY_LEVELS: [i64; 6] = [1000, 5000, 10_000, 15_000, 20_000, 30_000];
const DELAY_LEVELS_KEY: &str = "messageDelayLevel=1s 5s 10s 15s 20s 30s\n";

/// With these keys, brokers keep users and copy them from each other.
const AUTH_CONF: &str = r#"authenticationEnabled=true
initAuthenticationUser={"username":"admin","password":"the first one"}
innerClientAuthenticationCredentials={"accessKey":"brokers","secretKey":"their own"}
"#;

/// With these intervals, progress is saved more often than the commit log is flushed.
const SHORT_INTERVALS_CONF: &str = "\
messageDelayLevel=1s 1s 1s 1s 1s 1s
flushConsumerOffsetInterval=400
flushDelayOffsetInterval=400
transactionTimeOut=600
transactionCheckInterval=1000
transactionCheckMax=200
registerNameServerPeriod=10000
";

const FAULTS: [Fault; 13] = [
    Fault::Restart,
    Fault::KillProcess,
    Fault::PowerCut,
    Fault::CutInCall,
    Fault::DiskStalls,
    Fault::StallThenCut,
    Fault::WorkHangs,
    Fault::DiskFull,
    Fault::SyncFails,
    Fault::ConsumerRestarts,
    Fault::OffsetsReset,
    Fault::NameServerRestarts,
    Fault::ClockJumps,
];

impl SimulationPlan {
    /// Makes the plan for a seed. Most plans have one or two kinds of faults, because many kinds at
    /// once hide each other.
    pub fn of(seed: u64) -> Self {
        let mut dice = Random(seed ^ 0x5EED);
        let flush = *dice.pick(&[FlushMode::Async, FlushMode::Sync]);
        let topics = 1 + dice.below(2);
        let topics = (1..=topics).map(|topic| (format!("T{topic}"), 1 + dice.below(3) as i32));
        let topics: Vec<_> = topics.collect();
        let mut kinds = vec![MessageKind::Plain; 1 + dice.below(4) as usize];
        if dice.one_in(2) {
            kinds.push(MessageKind::Delayed(*dice.pick(&DELAY_LEVELS)));
        }
        if dice.one_in(3) {
            kinds.push(MessageKind::Timer(1000 + dice.below(20_000) as i64));
        }
        if dice.one_in(3) {
            kinds.push(MessageKind::Transaction);
        }
        let groups = (0..1 + dice.below(3)).map(|group| {
            use ConsumeMode::{OwnOffsets, Pop, Pull, Push};
            let mode = *dice.pick(&[Pop, Push, Push, Pop, Push, Pull, OwnOffsets]);
            GroupPlan {
                name: format!("G{group}"),
                mode,
                members: if mode == OwnOffsets { 1 } else { 1 + dice.below(2) as u32 },
                fails_one_in: *dice.pick(&[0, 0, 10, 3]),
                begins_ms: if dice.one_in(4) { dice.below(20_000) as i64 } else { 0 },
                waits_ms: *dice.pick(&[0, 0, 0, 8000]),
            }
        });
        let groups: Vec<_> = groups.collect();
        let faults = match dice.below(16) {
            0 => 0,
            1 => FAULTS.len() as u64,
            2..=8 => 1,
            _ => 2,
        };
        let faults = match faults {
            0..=2 => (0..faults).map(|_| *dice.pick(&FAULTS)).collect(),
            _ => FAULTS.to_vec(),
        };
        Self {
            seed,
            flush,
            conf: String::new(),
            brokers: BrokerTopology::Single,
            topics,
            producers: 1 + dice.below(2) as u32,
            pause_ms: *dice.pick(&[300, 1000, 3000]),
            kinds,
            groups,
            has_nasty_client: dice.one_in(4),
            has_short_lived_topic: dice.one_in(4),
            tables: [MetadataTable::Topics, MetadataTable::Groups, MetadataTable::Users]
                [..*dice.pick(&[0, 0, 2, 3])]
                .to_vec(),
            faults,
            faulty_ms: 10_000 + dice.below(30_000) as i64,
            fault_every_ms: *dice.pick(&[2000, 10_000]),
            pace: 1,
            promises: Guarantees::async_flush(),
            planted: None,
        }
        .with_flush(flush)
    }

    /// Like [`of`](Self::of), for these brokers and with their faults.
    pub fn of_brokers(brokers: BrokerTopology, seed: u64) -> Self {
        use Fault::*;
        let mut plan = Self { brokers, ..Self::of(seed) };
        let mut dice = Random(seed ^ 0xB0B);
        let mut own = vec![CutOff, OneWay, Partition, Freeze, LeadMoves, CrashInMove];
        match brokers {
            BrokerTopology::Single => own = vec![Freeze, CopyRestored],
            BrokerTopology::Proxied => {
                own = vec![CutOff, OneWay, Freeze, MasterGoesDark, ProxyRestarts];
                plan.use_grpc();
            }
            BrokerTopology::Pair | BrokerTopology::AsyncPair => {
                own.extend([CopyLost, PromotedByHand, CopyRestored])
            }
            BrokerTopology::ActingPair => own.push(LongOutage),
            // With `ASYNC_FLUSH` another member may lose the only other copy before it is flushed.
            BrokerTopology::Group if plan.flush == FlushMode::Sync => {
                own.extend([AllLosePower, MemberReplaced, LeadReturns, CopyLost])
            }
            BrokerTopology::Group => own.extend([AllLosePower, MemberReplaced, LeadReturns]),
            BrokerTopology::Controlled => {
                own.extend([AllLosePower, ControllerRestarts, CopyRestored])
            }
        }
        own.push(BitFlips);
        plan.faults.extend((0..dice.below(3)).map(|_| *dice.pick(&own)));
        if plan.faults.contains(&BitFlips) {
            // These faults could remove the only right copy.
            let removes = [CopyLost, PromotedByHand, CopyRestored, MemberReplaced];
            plan.faults.retain(|fault| !removes.contains(fault));
        }
        // These faults may remove the records of a deletion.
        let removes_records = |fault: &Fault| matches!(fault, PromotedByHand | CopyRestored);
        plan.has_short_lived_topic &= !plan.faults.iter().any(removes_records);
        plan
    }

    /// Leaves out what the models of gRPC clients cannot do.
    fn use_grpc(&mut self) {
        self.has_short_lived_topic = false;
        self.faults.retain(|fault| *fault != Fault::OffsetsReset);
        self.groups.iter_mut().for_each(|group| group.mode = ConsumeMode::Pop);
        for kind in &mut self.kinds {
            *kind = match *kind {
                MessageKind::Delayed(ms) | MessageKind::Timer(ms) => MessageKind::Timer(ms),
                MessageKind::Plain | MessageKind::Transaction => MessageKind::Plain,
            };
        }
    }

    /// Makes the history last a few seconds, in which faults follow each other closely. So they meet
    /// stores that are almost empty, and brokers that have not yet recovered from the last fault.
    pub fn shortened(self) -> Self {
        let (seed, mut plan) = (self.seed, self);
        plan.faults.retain(|fault| !fault.is_long());
        plan.pace = 10;
        plan.conf = SHORT_INTERVALS_CONF.to_owned();
        plan.faulty_ms /= 15;
        plan.fault_every_ms = plan.faulty_ms / 2;
        plan.pause_ms = 500 * i64::from(plan.producers);
        plan.topics.truncate(1);
        plan.groups.truncate(2);
        plan.has_short_lived_topic &= seed.is_multiple_of(3);
        plan.groups.iter_mut().for_each(|group| group.begins_ms /= 15);
        for kind in &mut plan.kinds {
            if let MessageKind::Delayed(ms) | MessageKind::Timer(ms) = kind {
                *ms = 1000;
            }
        }
        plan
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
            has_nasty_client: false,
            has_short_lived_topic: false,
            tables: Vec::new(),
            faults: Vec::new(),
            faulty_ms: 30_000,
            fault_every_ms: 5000,
            pace: 1,
            promises: Guarantees::async_flush(),
            planted: None,
        }
        .with_flush(flush)
    }

    pub(crate) fn with_flush(mut self, flush: FlushMode) -> Self {
        self.flush = flush;
        self.promises = match flush {
            FlushMode::Async => Guarantees::async_flush(),
            FlushMode::Sync => Guarantees::sync_flush(),
        };
        self
    }

    /// The promises for this plan. Pops do not get messages in order.
    pub(crate) fn promises(&self) -> Guarantees {
        let ordered = self.groups.iter().filter(|group| group.mode != ConsumeMode::Pop);
        let ordered_groups = ordered.map(|group| group.name.clone()).collect();
        let copies = match self.brokers {
            // The master may be the only member of its sync-state set.
            BrokerTopology::Single | BrokerTopology::Proxied | BrokerTopology::Controlled => {
                AckedCopies::One
            }
            BrokerTopology::Pair => AckedCopies::Pair { is_sync: true },
            BrokerTopology::AsyncPair | BrokerTopology::ActingPair => {
                AckedCopies::Pair { is_sync: false }
            }
            BrokerTopology::Group => AckedCopies::Majority,
        };
        Guarantees { ordered_groups, copies, ..self.promises.clone() }
    }

    /// The lines of the configuration file that all brokers have.
    pub(crate) fn broker_conf(&self) -> String {
        let flush = match self.flush {
            FlushMode::Sync if self.planted == Some(InjectedBug::AnswersBeforeFlush) => {
                "ASYNC_FLUSH"
            }
            FlushMode::Async => "ASYNC_FLUSH",
            FlushMode::Sync => "SYNC_FLUSH",
        };
        let acts = self.brokers == BrokerTopology::ActingPair;
        let users = if self.tables.contains(&MetadataTable::Users) { AUTH_CONF } else { "" };
        // The modelled clients ask for routes every 3 s.
        let refresh_ms = 3500 / self.pace;
        format!(
            "flushDiskType={flush}\nenableSlaveActingMaster={acts}\nclientRefreshMillis={refresh_ms}\n\
             {users}{DELAY_LEVELS_KEY}{}",
            self.conf
        )
    }
}
