//! The workloads of the benchmark, and the setups of the servers for them.

use Link::{Fast, Slow};

/// The servers and settings that several workloads share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setup {
    /// One broker, asynchronous flush.
    Plain,
    /// One broker that answers a send after it is on the disk.
    SyncFlush,
    /// Master and slave; sends do not wait for the slave.
    AsyncReplication(Link),
    /// Master and slave; a send is answered when both have it.
    DoubleWrite(Link),
    /// Three nodes that elect their master; a send is answered when two have it.
    Raft(Link),
    /// The same, but a send is answered when two have it on their disks. Only `--peers` uses it.
    SyncRaft(Extras),
    /// One broker whose old messages are not in the page cache. It is restarted for each run.
    Cold,
    /// One broker with thousands of topics.
    ManyTopics,
    /// One broker that is used for nothing else.
    Fresh,
    /// One broker for gRPC clients. Java runs its proxy in local mode.
    Grpc,
    /// A name server alone.
    NameServer,
}

/// The connections between brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Fast,
    /// Each byte takes 2 ms in each direction.
    Slow,
}

/// The additions to a Raft group with synchronous flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extras {
    None,
    /// TLS, access control and a bucket.
    Everything,
    /// The link and the disk of each member can be made slow.
    Faults,
}

impl Setup {
    pub(crate) const ALL: [Self; 13] = [
        Self::Plain,
        Self::SyncFlush,
        Self::AsyncReplication(Fast),
        Self::DoubleWrite(Fast),
        Self::Raft(Fast),
        Self::AsyncReplication(Slow),
        Self::DoubleWrite(Slow),
        Self::Raft(Slow),
        Self::Cold,
        Self::ManyTopics,
        Self::Fresh,
        Self::Grpc,
        Self::NameServer,
    ];

    pub(crate) fn replicates(self) -> bool {
        self.is_raft() || matches!(self, Self::AsyncReplication(_) | Self::DoubleWrite(_))
    }

    pub(crate) fn is_raft(self) -> bool {
        matches!(self, Self::Raft(_) | Self::SyncRaft(_))
    }

    /// True if a send is answered only when it is on the disk.
    pub(crate) fn syncs(self) -> bool {
        matches!(self, Self::SyncFlush | Self::SyncRaft(_))
    }

    pub(crate) fn has_everything(self) -> bool {
        self == Self::SyncRaft(Extras::Everything)
    }

    /// True if the brokers reach each other through relays.
    pub(crate) fn has_relays(self) -> bool {
        self.link() == Slow || self == Self::SyncRaft(Extras::Faults)
    }

    pub(crate) fn link(self) -> Link {
        match self {
            Self::AsyncReplication(link) | Self::DoubleWrite(link) | Self::Raft(link) => link,
            _ => Fast,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "one broker, asynchronous flush",
            Self::SyncFlush => "one broker, synchronous flush",
            Self::AsyncReplication(Fast) => "master and slave, asynchronous",
            Self::DoubleWrite(Fast) => "master and slave, double write",
            Self::Raft(Fast) => "three nodes by Raft",
            Self::AsyncReplication(Slow) => "master and slave, asynchronous, 2 ms link",
            Self::DoubleWrite(Slow) => "master and slave, double write, 2 ms link",
            Self::Raft(Slow) => "three nodes by Raft, 2 ms links",
            Self::SyncRaft(Extras::None) => "three nodes by Raft, synchronous flush",
            Self::SyncRaft(Extras::Everything) => "three nodes by Raft, everything on",
            Self::SyncRaft(Extras::Faults) => "three nodes by Raft, with faults",
            Self::Cold => "one broker, old messages on the disk",
            Self::ManyTopics => "one broker, thousands of topics",
            Self::Fresh => "one broker, fresh",
            Self::Grpc => "one broker, gRPC",
            Self::NameServer => "name server",
        }
    }
}

impl Load {
    /// True if messages are sent as fast as the server accepts them.
    pub(crate) fn fills_memory(self) -> bool {
        match self {
            Self::Send { .. }
            | Self::BesideReader { .. }
            | Self::Transactions { .. }
            | Self::GrpcSend { .. } => true,
            Self::Tail { rate, .. } => rate.is_none(),
            _ => false,
        }
    }
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub name: &'static str,
    pub setup: Setup,
    pub load: Load,
    /// The share of the floor's rate that Skua must reach with `--gate`. It is far below the real
    /// share, so that a busy machine does not fail the check.
    pub gate: Option<f64>,
    /// The unit of workloads that do not measure a rate.
    pub unit: Option<&'static str>,
    /// Measure only in the first round, because servers do not return memory.
    pub once: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Load {
    /// Sends with a fixed number in flight.
    Send { size: u32, in_flight: u32, batch: u32, topics: u32 },
    /// Reads a whole topic with this many pulls in flight. The topic is filled once.
    CatchUp { size: u32, pulls: u32, queues: u32 },
    /// The same with a filter that accepts one message of a hundred.
    Filter { by: FilterBy },
    /// Sends at a fixed rate, and a consumer that follows: the time from when a message is due to
    /// its arrival.
    EndToEnd { rate: Rate },
    /// Consumers share 256 queues and follow them, while messages are sent at `rate` or as fast as
    /// possible.
    Tail { consumers: u32, rate: Option<u32> },
    /// As [`Load::CatchUp`], but 256 queues that are not in the page cache.
    Cold { pulls: u32 },
    /// 64 sends in flight, with or without a reader of such queues.
    BesideReader { reader: bool },
    /// Pops, each message acknowledged.
    Pop { in_flight: u32 },
    /// Sends of 1 KiB by gRPC.
    GrpcSend { in_flight: u32 },
    /// Transactions.
    Transactions { in_flight: u32 },
    /// Messages of delay level 1, and how late they arrive.
    Delayed,
    /// Messages with the same delivery time, and the time until all have arrived.
    Timers,
    /// Idle connections, and the memory for each.
    Connections { count: u32 },
    /// The time from a start after `kill -9` to the first accepted message.
    Recover { mib: u64 },
    /// Simulated brokers register with a name server.
    Register { brokers: u32, topics: u32 },
    /// Clients ask a name server for routes.
    Routes { brokers: u32, topics: u32 },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum FilterBy {
    Tag,
    Sql,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Rate {
    /// Messages a second.
    Fixed(u32),
    /// A share of the server's measured capacity.
    OfCapacity { percent: f64 },
}

pub(crate) const fn send(
    setup: Setup,
    name: &'static str,
    size: u32,
    in_flight: u32,
    batch: u32,
    topics: u32,
) -> Workload {
    of(setup, name, Load::Send { size, in_flight, batch, topics })
}

/// Sends over a slow link. With 64 in flight, the link alone would limit every server to 16,000 a
/// second.
const fn slow(setup: Setup, name: &'static str) -> Workload {
    send(setup, name, 1024, 1024, 1, 1)
}

const fn of(setup: Setup, name: &'static str, load: Load) -> Workload {
    Workload { name, setup, load, gate: None, unit: None, once: false }
}

const fn other(name: &'static str, load: Load) -> Workload {
    of(Setup::Plain, name, load)
}

const fn catch_up(size: u32, pulls: u32, queues: u32) -> Load {
    Load::CatchUp { size, pulls, queues }
}

const fn of_capacity(percent: f64) -> Load {
    Load::EndToEnd { rate: Rate::OfCapacity { percent } }
}

const fn tail(consumers: u32, rate: Option<u32>) -> Load {
    Load::Tail { consumers, rate }
}

const fn valued(unit: &'static str, work: Workload) -> Workload {
    Workload { unit: Some(unit), ..work }
}

const fn once(work: Workload) -> Workload {
    Workload { once: true, ..work }
}

const fn gated(least: f64, work: Workload) -> Workload {
    Workload { gate: Some(least), ..work }
}

/// All workloads. The names are used in the table and in `results.json`.
pub(crate) const WORKLOADS: &[Workload] = &[
    gated(0.35, send(Setup::Plain, "send 1 KiB, 1 in flight", 1024, 1, 1, 1)),
    gated(0.08, send(Setup::Plain, "send 1 KiB, 16 in flight", 1024, 16, 1, 1)),
    gated(0.05, send(Setup::Plain, "send 1 KiB, 256 in flight", 1024, 256, 1, 1)),
    send(Setup::Plain, "send 1 KiB, 4096 in flight", 1024, 4096, 1, 1),
    send(Setup::Plain, "send 100 B, 256 in flight", 100, 256, 1, 1),
    send(Setup::Plain, "send 4 KiB, 256 in flight", 4096, 256, 1, 1),
    send(Setup::Plain, "send 64 KiB, 64 in flight", 65_536, 64, 1, 1),
    send(Setup::Plain, "send 1 MiB, 16 in flight", 1_048_576, 16, 1, 1),
    send(Setup::Plain, "send batches of 32 × 100 B, 16 in flight", 100, 16, 32, 1),
    send(Setup::Plain, "send 1 KiB to 64 topics, 256 in flight", 1024, 256, 1, 64),
    send(Setup::ManyTopics, "send 1 KiB to 10,000 topics, 256 in flight", 1024, 256, 1, 10_000),
    other("catch up 1 KiB, 1 pull", catch_up(1024, 1, 8)),
    gated(0.1, other("catch up 1 KiB, 8 pulls", catch_up(1024, 8, 8))),
    other("catch up 100 B, 8 pulls", catch_up(100, 8, 8)),
    other("catch up 1 KiB, 256 queues, 1 pull", catch_up(1024, 1, 256)),
    other("catch up 1 KiB, 256 queues, 16 pulls", catch_up(1024, 16, 256)),
    other("catch up 1 KiB, 256 queues, 256 pulls", catch_up(1024, 256, 256)),
    other("tail, 1 consumer, 256 sends in flight", tail(1, None)),
    other("tail, 16 consumers, 256 sends in flight", tail(16, None)),
    other("tail, 256 consumers, 256 sends in flight", tail(256, None)),
    other("tail, 1 consumer, at 10,000/s", tail(1, Some(10_000))),
    other("tail, 16 consumers, at 10,000/s", tail(16, Some(10_000))),
    other("tail, 256 consumers, at 10,000/s", tail(256, Some(10_000))),
    other("filter 1 % by tag, gone over", Load::Filter { by: FilterBy::Tag }),
    other("filter 1 % by SQL, gone over", Load::Filter { by: FilterBy::Sql }),
    other("POP and acknowledge, 1 at once", Load::Pop { in_flight: 1 }),
    other("POP and acknowledge, 16 at once", Load::Pop { in_flight: 16 }),
    other("transactions, 16 in flight", Load::Transactions { in_flight: 16 }),
    other("transactions, 256 in flight", Load::Transactions { in_flight: 256 }),
    other("delay level 1, 64 in flight; how late", Load::Delayed),
    valued("ms", other("50,000 timers due at once, 64 in flight; all there after", Load::Timers)),
    other("end to end at 1,000/s", Load::EndToEnd { rate: Rate::Fixed(1_000) }),
    other("end to end at 10,000/s", Load::EndToEnd { rate: Rate::Fixed(10_000) }),
    other("end to end at 10 % of capacity", of_capacity(10.0)),
    other("end to end at 50 % of capacity", of_capacity(50.0)),
    other("end to end at 80 % of capacity", of_capacity(80.0)),
    send(Setup::SyncFlush, "synchronous flush, 1 in flight", 1024, 1, 1, 1),
    send(Setup::SyncFlush, "synchronous flush, 16 in flight", 1024, 16, 1, 1),
    send(Setup::SyncFlush, "synchronous flush, 256 in flight", 1024, 256, 1, 1),
    send(Setup::AsyncReplication(Fast), "asynchronous slave, 1 in flight", 1024, 1, 1, 1),
    send(Setup::AsyncReplication(Fast), "asynchronous slave, 16 in flight", 1024, 16, 1, 1),
    send(Setup::AsyncReplication(Fast), "asynchronous slave, 64 in flight", 1024, 64, 1, 1),
    send(Setup::DoubleWrite(Fast), "double write, 1 in flight", 1024, 1, 1, 1),
    send(Setup::DoubleWrite(Fast), "double write, 16 in flight", 1024, 16, 1, 1),
    send(Setup::DoubleWrite(Fast), "double write, 64 in flight", 1024, 64, 1, 1),
    send(Setup::Raft(Fast), "Raft, 1 in flight", 1024, 1, 1, 1),
    send(Setup::Raft(Fast), "Raft, 16 in flight", 1024, 16, 1, 1),
    send(Setup::Raft(Fast), "Raft, 64 in flight", 1024, 64, 1, 1),
    slow(Setup::AsyncReplication(Slow), "asynchronous slave, 2 ms link, 1024 in flight"),
    slow(Setup::DoubleWrite(Slow), "double write, 2 ms link, 1024 in flight"),
    slow(Setup::Raft(Slow), "Raft, 2 ms link, 1024 in flight"),
    of(Setup::Cold, "catch up cold, 256 queues, 1 pull", Load::Cold { pulls: 1 }),
    of(Setup::Cold, "catch up cold, 256 queues, 16 pulls", Load::Cold { pulls: 16 }),
    of(Setup::Cold, "catch up cold, 256 queues, 256 pulls", Load::Cold { pulls: 256 }),
    of(Setup::Cold, "send, 64 in flight, no reader", Load::BesideReader { reader: false }),
    valued(
        "read/s",
        of(Setup::Cold, "send, 64 in flight, cold reader", Load::BesideReader { reader: true }),
    ),
    once(valued(
        "kB",
        of(Setup::Fresh, "each of 10,000 idle connections", Load::Connections { count: 10_000 }),
    )),
    valued(
        "ms",
        of(Setup::Fresh, "first acknowledgement after kill -9, 2 GiB", Load::Recover { mib: 2048 }),
    ),
    once(valued(
        "kB",
        of(Setup::Grpc, "gRPC, each of 2,000 idle clients", Load::Connections { count: 2000 }),
    )),
    of(Setup::Grpc, "gRPC send, 1 in flight", Load::GrpcSend { in_flight: 1 }),
    of(Setup::Grpc, "gRPC send, 16 in flight", Load::GrpcSend { in_flight: 16 }),
    of(Setup::Grpc, "gRPC send, 256 in flight", Load::GrpcSend { in_flight: 256 }),
    send(Setup::Grpc, "remoting send beside gRPC, 256 in flight", 1024, 256, 1, 1),
    of(Setup::Grpc, "gRPC receive and acknowledge, 1 at once", Load::Pop { in_flight: 1 }),
    of(Setup::Grpc, "gRPC receive and acknowledge, 16 at once", Load::Pop { in_flight: 16 }),
    of(Setup::Grpc, "gRPC receive and acknowledge, 256 at once", Load::Pop { in_flight: 256 }),
    valued(
        "MiB",
        of(
            Setup::NameServer,
            "name server, 1,000 brokers register 60,000 topics",
            Load::Register { brokers: 1000, topics: 60_000 },
        ),
    ),
    valued(
        "MiB",
        of(
            Setup::NameServer,
            "name server, routes of 60,000 topics, 64 in flight",
            Load::Routes { brokers: 1000, topics: 60_000 },
        ),
    ),
];
