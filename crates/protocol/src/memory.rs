//! The memory of a process, and all limits that follow from it.
//!
//! Buffers and caches get at most two thirds of the memory. Each limit has a maximum, because more would
//! not make a server faster.
//!
//! The limits of all tables add up to more than the memory, because no cluster fills them all. So the
//! tables also share one limit, which is measured: see [`is_under_pressure`].

use std::sync::OnceLock;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// An answer with messages of several queues reads no further queue once it has this many bytes. So
/// it is never much longer than one message, and it fits into a frame.
pub const RESPONSE_LEN_SOFT_MAX: usize = 1 << 20;

static PRESSURE_PROBE: OnceLock<fn() -> bool> = OnceLock::new();

static DECODED_BODY_MAX: OnceLock<usize> = OnceLock::new();

/// A server gives its budget at its start. Tools and simulations give none.
pub fn limit_decoded_bodies(budget: MemoryBudget) {
    DECODED_BODY_MAX.get_or_init(|| budget.part(16, 8 * MIB, 256 * MIB));
}

/// The memory for the lists and maps of one JSON body. Each worker may decode one, outside the pools.
pub(crate) fn decoded_body_max() -> usize {
    DECODED_BODY_MAX.get().copied().unwrap_or(usize::MAX)
}

/// A server gives the function behind [`is_under_pressure`] at its start. Tools and simulations give none.
pub fn set_pressure_probe(probe: fn() -> bool) {
    PRESSURE_PROBE.get_or_init(|| probe);
}

/// True while this process uses more than [`MemoryBudget::outside_pools`].
pub fn is_under_pressure() -> bool {
    PRESSURE_PROBE.get().is_some_and(|probe| probe())
}

/// The bytes that a process may use. Limits of bytes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget(pub u64);

impl MemoryBudget {
    /// So much that every limit has its maximum. Tools and simulations use it.
    pub const UNLIMITED: Self = Self(1 << 40);

    /// The `nth` part, but at least `min` and at most `max`.
    fn part(self, nth: u64, min: u64, max: u64) -> usize {
        (self.0 / nth).clamp(min, max) as usize
    }

    /// True if memory that the kernel or the allocator keeps for speed could exhaust the budget.
    pub fn is_small(self) -> bool {
        self.0 < 1024 * MIB
    }

    /// All tables, caches and threads together. The pools of requests and answers have the other half.
    pub fn outside_pools(self) -> u64 {
        self.0 / 2
    }

    /// Long requests of all clients, from their first bytes to their answers. A message of the usual
    /// maximum size always fits.
    pub fn long_requests(self) -> usize {
        self.part(8, 5 * MIB, 256 * MIB)
    }

    /// Short requests of all clients that wait for their answers, such as long polls.
    pub fn short_requests(self) -> usize {
        self.part(8, MIB, 512 * MIB)
    }

    /// Answers that clients have not read.
    pub fn answers(self) -> usize {
        self.part(8, MIB, 256 * MIB)
    }

    /// Bytes that a server sends to its clients without their request.
    pub fn pushes(self) -> usize {
        self.part(16, 5 * MIB, 128 * MIB)
    }

    /// The messages in one answer to a query by key. Clients refuse frames of 16 MiB.
    pub fn key_query_answer(self) -> usize {
        self.part(64, MIB, 12 * MIB)
    }

    /// The cache for old parts of the commit log.
    pub fn block_cache(self) -> usize {
        self.part(32, MIB, 16 * MIB)
    }

    /// The number of entries that consume queues collect for one checkpoint. Each needs about 32 bytes.
    pub fn queue_entries(self) -> usize {
        self.part(512, 64 * KIB, 8 * MIB)
    }

    /// Entries that are on their way to one member of a Raft group.
    pub fn raft_in_flight(self) -> usize {
        self.part(64, 2 * MIB, 16 * MIB)
    }

    /// Received frames that wait for a member of a Raft group.
    pub fn raft_received(self) -> usize {
        self.part(8, 5 * MIB, 128 * MIB)
    }

    /// The number of connections of a port.
    pub fn connections(self) -> usize {
        self.part(16 * KIB, 1024, 65_536)
    }

    /// More room in a pool, while one client holds most of it. A message of the usual maximum
    /// size fits.
    pub fn pool_headroom(self) -> usize {
        self.part(32, 5 * MIB, 64 * MIB)
    }

    /// Connections stay open if all their buffers fit into this, whatever the process uses.
    pub fn guaranteed_connections(self) -> u64 {
        self.0 / 8
    }

    /// Further connections are closed if the process uses more than this, and is under pressure.
    pub fn critical(self) -> u64 {
        self.0 / 4 * 3
    }

    /// The number of unfinished TLS handshakes of a port. Each may hold 64 KiB.
    pub fn tls_handshakes(self) -> usize {
        self.part(512 * KIB, 64, 4096)
    }

    /// The most threads for work that blocks. Each keeps about 300 KiB in its stack and in the allocator's
    /// cache, and steady work keeps all of them alive.
    pub fn all_blocking_threads(self) -> usize {
        self.part(4 * MIB, 24, 512)
    }

    /// The most threads that serve connections. Each may make an answer before it is counted.
    pub fn workers(self) -> usize {
        self.part(32 * MIB, 2, 1024)
    }

    /// The number of threads of a port that read the disk, which also make answers.
    pub fn disk_threads(self) -> usize {
        self.part(32 * MIB, 4, 16)
    }

    /// The size of each buffer of a socket; `None` leaves it to the kernel. The kernel would give
    /// each connection several MiB, and a cgroup counts them.
    pub fn socket_buffer(self) -> Option<usize> {
        self.is_small().then(|| self.part(1024, 64 * KIB, MIB))
    }

    /// The topics, groups and users of a broker, with the queues of the topics.
    pub fn definitions(self) -> usize {
        self.part(4, 8 * MIB, 1 << 38)
    }

    /// The locks of queues, and the state of ordered pops.
    pub fn queue_locks(self) -> usize {
        self.part(16, 4 * MIB, 512 * MIB)
    }

    /// The offsets of all groups as JSON. They need several times as much in memory.
    pub fn offsets_text(self) -> usize {
        self.part(64, MIB, 32 * MIB)
    }

    /// The members and the subscriptions of all consumer groups.
    pub fn consumers(self) -> usize {
        self.part(10, 4 * MIB, 384 * MIB)
    }

    /// The statistics of all groups, for each topic and queue that they read.
    pub fn group_statistics(self) -> usize {
        self.part(8, 4 * MIB, 1 << 38)
    }

    /// The members of all producer groups.
    pub fn producers(self) -> usize {
        self.part(32, 2 * MIB, 256 * MIB)
    }

    /// The SQL filters of all groups. The subscriptions that come with pulls get half as much.
    pub fn filters(self) -> usize {
        self.part(64, 2 * MIB, 64 * MIB)
    }

    /// The number of subscriptions to lite topics. Each needs up to 1 KiB.
    pub fn lite_subscriptions(self) -> usize {
        self.part(8 * KIB, 4 * KIB, 1 << 30)
    }

    /// The number of clients with such subscriptions. Each needs up to 2 KiB.
    pub fn lite_clients(self) -> usize {
        self.part(32 * KIB, KIB, 128 * KIB)
    }

    /// The number of pops that are not acknowledged. Each needs about 300 bytes.
    pub fn pending_pops(self) -> usize {
        self.part(4 * KIB, 16 * KIB, 1_000_000)
    }

    /// The number of open transactions. Each needs about 250 bytes.
    pub fn open_transactions(self) -> usize {
        self.part(4 * KIB, 16 * KIB, 1 << 30)
    }

    /// The reports that a broker keeps for proxies. One needs at most about 400 KiB.
    pub fn proxy_reports(self) -> usize {
        self.part(64, 2 * MIB, 16 * MIB)
    }

    /// The brokers and topics that a name server keeps.
    pub fn routes(self) -> usize {
        self.part(4, 8 * MIB, 1 << 38)
    }

    /// The encoded routes that a name server keeps for further queries.
    pub fn route_cache(self) -> usize {
        self.part(16, MIB, 1024 * MIB)
    }

    /// The key-value configuration of a name server, and a change of its settings.
    pub fn name_server_config(self) -> usize {
        self.part(32, 2 * MIB, 32 * MIB)
    }

    /// The one long body that a name server decodes at a time.
    pub fn name_server_body(self) -> usize {
        self.part(4, 16 * MIB, 512 * MIB)
    }

    /// One answer of a name server. Each worker may make one before it is counted.
    pub fn name_server_answer(self) -> usize {
        self.part(32, 8 * MIB, 64 * MIB)
    }

    /// The settings of gRPC clients, and the receipts of the messages that they work on.
    pub fn grpc_clients(self) -> usize {
        self.part(16, 4 * MIB, 256 * MIB)
    }

    /// Bytes that a gRPC client may send ahead in one call.
    pub fn grpc_call_window(self) -> usize {
        self.part(2048, 64 * KIB, MIB)
    }

    /// Bytes that a gRPC client may send ahead on one connection.
    pub fn grpc_connection_window(self) -> usize {
        self.part(256, 256 * KIB, 2 * MIB)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_and_caches_leave_about_a_third_of_any_budget_free() {
        for mib in [64, 128, 500, 1024, 4096, 1 << 20] {
            let budget = MemoryBudget(mib * MIB);
            let requests = budget.long_requests() + budget.short_requests();
            let raft = 2 * budget.raft_in_flight() + budget.raft_received();
            let all = requests + budget.answers() + budget.pushes() + budget.block_cache() + raft;
            assert!(all as u64 <= budget.0 / 100 * 68, "{all} of {mib} MiB");
            assert!(budget.grpc_connection_window() >= 2 * budget.grpc_call_window(), "{mib} MiB");
        }
    }
}
