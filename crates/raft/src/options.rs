//! Options of a group.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::error::OpenError;

/// A member's id: the number in `dLegerSelfId` plus one. 0 means no member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId(pub u64);

/// The name that operators use, such as `n0`.
impl std::fmt::Display for PeerId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.checked_sub(1) {
            Some(number) => write!(f, "n{number}"),
            None => f.write_str("nobody"),
        }
    }
}

/// One member in `dLegerPeers`, written there as `n0-host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: PeerId,
    pub address: String,
}

/// The most members that a group can have.
pub(crate) const PEERS_MAX: usize = 9;
/// The most bytes that a member's address can have.
pub(crate) const ADDRESS_LEN_MAX: usize = 255;

/// The most bytes of entries in one message, unless a single record is longer.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The most messages with entries that may be on their way to one peer.
const IN_FLIGHT_MESSAGES_MAX: usize = 16;
/// The most bytes that may be on their way to one peer. A peer that comes back after a lag is sent
/// all of them in one go, and heartbeats to the other members wait for that. With 256 MiB the
/// others elected another leader.
pub const IN_FLIGHT_BYTES_MAX: usize = IN_FLIGHT_MESSAGES_MAX * MESSAGE_BYTES_MAX;

/// Options of a member. All times are in milliseconds.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// The store's root directory. The group's files are in `raft/` below it.
    pub root: PathBuf,
    /// `dLegerGroup`.
    pub group: String,
    /// `dLegerSelfId`.
    pub id: PeerId,
    /// `dLegerPeers`: the members when the group starts. Later changes are in the group's files.
    pub peers: Vec<Peer>,
    /// `SYNC_FLUSH`: this member acknowledges only what is on its disk.
    pub sync: bool,
    /// With `ASYNC_FLUSH`, the time between two syncs (`flushIntervalCommitLog`). If all members
    /// lose power at once, the group loses at most the messages of this time.
    pub flush_ms: u64,
    /// The owner's verdict about the last run.
    pub lost_writes: LostWrites,
    /// A random number: the seed of the election timeouts, and of the origin of a new group.
    pub seed: u64,
    /// The time between two calls of [`RaftNode::tick`](crate::RaftNode::tick).
    pub tick_ms: u64,
    pub heartbeat_ticks: usize,
    /// The fewest ticks without a leader before an election. The most is twice this number.
    pub election_ticks: usize,
    /// The time for which a new group waits for members that have never started.
    pub bootstrap_wait_ms: u64,
    /// `dLegerWaitForAllPeers`: a new group does not begin without one of its members.
    pub waits_for_all: bool,
    /// The most bytes of the commit log in one entry, unless a single record is longer.
    pub entry_bytes: usize,
    /// The most bytes of entries in one message.
    pub message_bytes: usize,
    /// The most messages with entries that may be on their way to one peer.
    pub window: usize,
    /// The leader proposes no entry that is not full while this many entries are uncommitted. What
    /// is appended in the meantime becomes one entry, which costs less than many small entries.
    pub rounds: u64,
    /// The leader proposes nothing more while this many bytes are uncommitted.
    pub uncommitted_bytes: u64,
    /// Entries in one file of the index.
    pub index_file_slots: u64,
}

/// The writes of the last run that the disk may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostWrites {
    None,
    /// Files may be torn, but each acknowledgement had waited for a sync.
    Unacknowledged,
    /// Acknowledged entries may be missing, too.
    Acknowledged,
}

impl RaftOptions {
    pub fn new(root: impl Into<PathBuf>, group: &str, id: PeerId, peers: Vec<Peer>) -> Self {
        Self {
            root: root.into(),
            group: group.to_owned(),
            id,
            peers,
            sync: false,
            flush_ms: 500,
            lost_writes: LostWrites::None,
            seed: id.0,
            tick_ms: 25,
            heartbeat_ticks: 2,
            election_ticks: 12,
            bootstrap_wait_ms: 10_000,
            waits_for_all: false,
            entry_bytes: 1 << 20,
            message_bytes: MESSAGE_BYTES_MAX,
            window: IN_FLIGHT_MESSAGES_MAX,
            rounds: 4,
            uncommitted_bytes: 128 << 20,
            index_file_slots: 1 << 20,
        }
    }

    pub(crate) fn check(&self) -> Result<(), OpenError> {
        let wrong = |cause: String| Err(OpenError::Options(cause));
        if self.peers.len() > PEERS_MAX {
            return wrong(format!("{} peers, at most {PEERS_MAX} are allowed", self.peers.len()));
        }
        let mut ids = BTreeSet::new();
        for Peer { id, address } in &self.peers {
            if id.0 == 0 || address.is_empty() || address.len() > ADDRESS_LEN_MAX {
                return wrong(format!("peer {id} has the address {address:?}"));
            }
            if !ids.insert(*id) {
                return wrong(format!("two peers have the id {id}"));
            }
        }
        if !ids.contains(&self.id) {
            return wrong(format!("{} is not among the peers", self.id));
        }
        if self.index_file_slots == 0 || self.tick_ms == 0 || self.entry_bytes == 0 {
            return wrong("a length or time is 0".to_owned());
        }
        if self.heartbeat_ticks == 0 || self.election_ticks <= self.heartbeat_ticks {
            return wrong("an election must take longer than a heartbeat".to_owned());
        }
        Ok(())
    }

    /// A hash of the group's name. Frames carry it so that members of two groups do not mix.
    pub fn group_hash(&self) -> u64 {
        hash(&[self.group.as_bytes()])
    }

    /// A hash of the list of peers. Members compare it before they start a group.
    pub(crate) fn peers_hash(&self) -> u64 {
        let mut peers: Vec<_> = self.peers.iter().collect();
        peers.sort_by_key(|peer| peer.id);
        let ids: Vec<_> = peers.iter().map(|peer| peer.id.0.to_be_bytes()).collect();
        let both = ids.iter().zip(&peers);
        let parts: Vec<&[u8]> =
            both.flat_map(|(id, peer)| [&id[..], peer.address.as_bytes()]).collect();
        hash(&parts)
    }
}

/// FNV-1a hash of the parts and their lengths.
pub(crate) fn hash(parts: &[&[u8]]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |byte: u8| hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    for part in parts {
        (part.len() as u64).to_be_bytes().into_iter().for_each(&mut add);
        part.iter().copied().for_each(&mut add);
    }
    hash
}
