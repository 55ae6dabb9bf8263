//! The state of a member, for operators.

use skua_protocol::PhysicalOffset;

use crate::options::PeerId;

/// A member as this member sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: PeerId,
    pub address: String,
    pub votes: bool,
    /// Milliseconds since its last frame. `None` if no frame has come, and for this member itself.
    pub heard_ms: Option<u64>,
    /// Like `heard_ms`, but counts from the start of this member if no frame has come.
    pub silent_ms: Option<u64>,
    /// Milliseconds since its log last grew. A member knows this of itself, and the leader of all.
    pub advanced_ms: Option<u64>,
    /// Milliseconds in which it has lacked entries and got none. Only the leader knows this.
    pub stalled_ms: Option<u64>,
    /// Only the leader knows these: the last entry that the member surely has, and the bytes of log
    /// that it still lacks.
    pub matched: Option<u64>,
    pub lag: Option<u64>,
    /// The leader is filling the member with a copy of the log.
    pub copies: bool,
    /// The member's disk is full, fails or is slow.
    pub is_degraded: bool,
    /// This other member has been told to stop.
    pub is_leaving: bool,
}

/// The state of this member and what it knows of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftNodeStatus {
    pub group: String,
    /// Tells this group from others with the same name.
    pub origin: u64,
    pub id: PeerId,
    pub role: RaftRole,
    pub term: u64,
    pub leader: Option<PeerId>,
    /// The member that got this member's vote in the current term.
    pub vote: Option<PeerId>,
    /// The first entry that is kept, the last entry, and the last committed entry.
    pub first: u64,
    pub last: u64,
    pub committed: u64,
    pub confirmed: PhysicalOffset,
    pub peers: Vec<PeerStatus>,
    /// The group has its members. False while this member waits to hear from the others.
    pub begun: bool,
    /// The member may have forgotten entries that it acknowledged. It does not vote until it has
    /// them again.
    pub suspect: bool,
    /// The member has everything that it ever acknowledged, and votes.
    pub whole: bool,
    /// Since its start, the member has led, or has had all entries of a leader. This stays true.
    pub has_caught_up: bool,
    /// The member is being filled with a copy of the log.
    pub copying: bool,
    /// The last term in which this member got the vote of a member [in doubt](crate::RaftNode::set_may_lack_entries).
    /// The group may have lost committed entries before that term.
    pub doubtful_term: u64,
    /// The disk is full, and entries wait for space.
    pub stalled: bool,
    /// The member that the leadership is being handed to.
    pub transferring: Option<PeerId>,
    /// The member that should lead, because this member leads and is degraded. The owner hands the
    /// leadership over.
    pub successor: Option<PeerId>,
    /// The member that said that this member was removed from the group. This member no longer
    /// takes part.
    pub removed_by: Option<PeerId>,
    /// The leader lacks entries that this member has committed. The member can follow only with an
    /// empty store.
    pub diverged: bool,
    /// Problems with other members, by member.
    pub peer_errors: Vec<(PeerId, String)>,
}

/// The role of this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RaftRole {
    /// This member takes appends. All earlier entries are committed and dispatched.
    Leader {
        term: u64,
    },
    Follower {
        leader: Option<PeerId>,
    },
    /// This member seeks to be elected, or was elected and does not take appends yet.
    #[default]
    Candidate,
}

impl std::fmt::Display for RaftRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Leader { .. } => f.write_str("leader"),
            Self::Follower { leader: Some(leader) } => write!(f, "follower of {leader}"),
            Self::Follower { leader: None } => f.write_str("follower without a leader"),
            Self::Candidate => f.write_str("candidate"),
        }
    }
}
