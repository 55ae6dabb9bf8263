//! One member of the group.

mod degraded;
mod diverged;
mod leader;
mod lost_leader;
mod lost_store;
mod open;
mod origin;
mod peer_progress;
mod read_index;
mod ready;
mod receive;
mod snapshot;
mod suspect;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};
use skua_protocol::blocking::block_in_place;
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::StoreControl;

use crate::cold_read::{LogRead, ReadPurpose};
use crate::error::GroupError;
use crate::frame::{self, FrameBody, FrameHeader, PeerHello};
use crate::log::SharedLog;
use crate::options::{PeerId, RaftOptions, hash};
use crate::state::Loss;
use crate::status::{PeerStatus, RaftNodeStatus, RaftRole};
use leader::LeaderState;
use lost_leader::LostLeader;
use lost_store::LostStoreCheck;
use ready::PendingReady;
use receive::PeerContact;
use snapshot::{IncomingSnapshot, OutgoingSnapshot};
use suspect::CatchUpTarget;

pub(crate) use open::check_owner;
pub use open::prepare_store;
pub use receive::SenderKind;

/// Milliseconds between two greetings to all members, and between two checks for expired entries.
const HELLO_INTERVAL_MS: u64 = 1000;

/// The context of a vote from a member in doubt. The library gives votes no context.
const IN_DOUBT_VOTE_CONTEXT: &[u8] = b"?";

/// A task for the owner of a [`RaftNode`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RaftEffect {
    Send {
        to: PeerId,
        frame: frame::OutgoingFrame,
    },
    /// Sync everything with `Store::flush_now`, then call [`RaftNode::synced`].
    Sync {
        number: u64,
    },
    /// Call [`LogRead::run`] on another thread, then [`RaftNode::read_done`].
    Read(LogRead),
    Role(RaftRole),
    /// The log is committed up to this offset. Call `Store::dispatch_inline`.
    Committed(PhysicalOffset),
}

/// Messages that are sent after a sync.
#[derive(Debug)]
struct MessagesAfterSync {
    number: u64,
    /// The number of the library's `Ready`.
    ready: u64,
    messages: Vec<Message>,
    since: Millis,
    /// The last entry that the sync covers.
    last_index: u64,
    /// See [`RaftNode::tick_late_syncs`].
    late_ms: u64,
}

/// One member of the group. The documentation of the crate shows how to use it.
pub struct RaftNode {
    options: RaftOptions,
    store: StoreControl,
    log: SharedLog,
    node: RawNode<SharedLog>,
    effects: VecDeque<RaftEffect>,
    /// The role that the owner was told last.
    role: RaftRole,
    leading: Option<LeaderState>,
    awaited_syncs: VecDeque<MessagesAfterSync>,
    slow_disk: degraded::SlowDiskDetector,
    next_sync: u64,
    /// This sync, and all before it, have finished.
    done_sync: u64,
    /// When the last sync was started that no message waits for.
    flush_asked: Millis,
    /// A `Ready` of the library whose entries wait for space on the disk.
    pending: Option<PendingReady>,
    heard: BTreeMap<u64, PeerContact>,
    advances: peer_progress::PeerProgressTable,
    peer_errors: BTreeMap<u64, String>,
    copying: Option<IncomingSnapshot>,
    outgoing: BTreeMap<u64, OutgoingSnapshot>,
    target: Option<CatchUpTarget>,
    /// See [`RaftNodeStatus::has_caught_up`].
    has_caught_up: bool,
    is_leaving: bool,
    lost_store_check: LostStoreCheck,
    /// See [`RaftNode::set_may_lack_entries`].
    may_lack_entries: bool,
    /// The last term in which this member got the vote of a member in doubt.
    doubtful_term: u64,
    /// The origin in each member's last answer to a question of this member.
    answered_origins: BTreeMap<u64, u64>,
    lost_leader: Option<LostLeader>,
    /// Until this tick, further lost connections are ignored.
    ignore_disconnects_until: u64,
    /// The period that the election timeout was chosen for, and the timeout in ticks.
    timeout: (u64, usize),
    /// All times of this group are counted in ticks since its start, so that changes of the system
    /// clock have no effect.
    now: Millis,
    ticks: u64,
    /// The member that said that this member was removed from the group. While set, this member
    /// does not try to become the leader.
    removed_by: Option<PeerId>,
    /// A leader lacks entries that this member has committed.
    diverged: bool,
    /// An error of a method that could not return it. The next tick returns it.
    failed: Option<GroupError>,
}

impl RaftNode {
    /// Takes the effects that came up since the last call.
    pub fn effects(&mut self) -> Vec<RaftEffect> {
        self.effects.drain(..).collect()
    }

    /// Tells the group that a read has finished.
    pub fn read_done(&mut self, read: LogRead) -> Result<(), GroupError> {
        let purpose = self.log.lock().cold.done(read);
        // While a `Ready` waits for space, nothing is sent. The peer's next answer starts the read
        // again.
        match purpose.filter(|_| self.pending.is_none()) {
            Some(ReadPurpose::Entries(context)) => self.node.on_entries_fetched(context),
            Some(ReadPurpose::Snapshot { to, at, until }) => self.send_chunk(to, at, until)?,
            None => return Ok(()),
        }
        self.advance()
    }

    /// Must be called every `tick_ms`.
    pub fn tick(&mut self) -> Result<(), GroupError> {
        if let Some(cause) = self.failed.take() {
            return Err(cause);
        }
        if let Some(failure) = self.store.failure() {
            // A member that cannot write must not lead.
            return Err(skua_store::ReplicateError::Failed(failure).into());
        }
        self.ticks += 1;
        self.now = Millis((self.ticks * self.options.tick_ms) as i64);
        self.note_advances();
        self.tick_flush();
        self.tick_late_syncs();
        let every = |ms: u64| self.ticks % (ms / self.options.tick_ms).max(1) == 1;
        let is_second = every(HELLO_INTERVAL_MS) || self.options.tick_ms >= HELLO_INTERVAL_MS;
        if self.pending.is_some() && !self.finish_pending()? {
            // The member sends nothing else meanwhile, so the leader would report it as away.
            if is_second {
                self.tell_limits();
            }
            return Ok(());
        }
        if is_second {
            self.greet();
            self.tell_limits();
            self.purge()?;
        }
        self.ask_last_incarnations();
        self.try_start()?;
        self.resume_voting()?;
        self.note_caught_up();
        self.set_priority();
        if self.may_campaign() {
            self.node.tick();
        } else if self.node.raft.election_elapsed < self.options.election_ticks {
            // The library gives no vote before the election timeout has passed since the last sign
            // of a leader. So the ticks are counted up to there.
            self.node.raft.election_elapsed += 1;
        }
        self.tick_lost_leader()?;
        self.tick_commit();
        self.tick_copies()?;
        self.advance()?;
        self.tick_transfer()?;
        self.save_committed()
    }

    /// Starts a sync every `flush_ms` with `ASYNC_FLUSH`, where no answer waits for one. The store
    /// flushes when bytes are appended, but the index grows after that, so the last entry needs a
    /// sync of its own.
    fn tick_flush(&mut self) {
        let is_due = self.now.since(self.flush_asked) >= self.options.flush_ms as i64;
        let is_idle = self.done_sync + 1 == self.next_sync;
        if !self.options.sync && is_due && is_idle {
            self.flush_asked = self.now;
            self.effects.push_back(RaftEffect::Sync { number: self.next_sync });
            self.next_sync += 1;
        }
    }

    /// Tells the group that the store has grown.
    pub fn log_grew(&mut self) -> Result<(), GroupError> {
        self.advance()
    }

    /// Tells the group that the sync with this number, and all before it, have finished.
    pub fn synced(&mut self, number: u64) -> Result<(), GroupError> {
        self.done_sync = self.done_sync.max(number);
        if self.pending.is_some() { Ok(()) } else { self.advance() }
    }

    /// Tells the library which syncs have finished. Must not be called while a `Ready` waits for
    /// space.
    fn take_synced(&mut self) {
        let number = self.done_sync;
        let mut ready = None;
        let mut messages = Vec::new();
        while self.awaited_syncs.front().is_some_and(|write| write.number <= number)
            && let Some(write) = self.awaited_syncs.pop_front()
        {
            self.slow_disk.record(write.since, write.late_ms, self.now);
            ready = Some(write.ready);
            messages.extend(write.messages);
        }
        if let Some(ready) = ready {
            self.node.on_persist_ready(ready);
            self.send_all(messages);
        }
    }

    /// Syncs everything. Call this before the store is closed, and call no other method after it.
    pub fn close(&mut self) -> Result<(), GroupError> {
        self.store.close_appends();
        if self.pending.is_some() {
            // Some entries could not be written. The store syncs the others when it closes.
            return Ok(());
        }
        block_in_place(|| self.store.flush_now())?;
        Ok(self.log.lock().save_applied(true)?)
    }

    fn note_advances(&mut self) {
        let (raft, own) = (&self.node.raft, self.options.id.0);
        let leads = raft.state == StateRole::Leader;
        let others = raft.prs().iter().filter(|(id, _)| leads && **id != own);
        let last = self.log.lock().index.last();
        let known = others.map(|(id, progress)| (*id, progress.matched)).chain([(own, last)]);
        self.advances.note(known, last, self.now);
    }

    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// The state of this member and what it knows of the others.
    pub fn status(&self) -> RaftNodeStatus {
        let awaited = self.awaited_voters();
        let successor = self.successor();
        let log = self.log.lock();
        let leads = self.node.raft.state == StateRole::Leader;
        let own = self.options.id;
        let listed = if log.state.members.is_empty() {
            crate::members::Membership::of(&self.options.peers)
        } else {
            log.state.members.clone()
        };
        let end = log.index.end();
        let peers = listed.ids().map(|id| {
            let progress = self.node.raft.prs().get(id).filter(|_| leads);
            let matched = progress.map(|progress| progress.matched);
            let at = matched.map(|index| log.index.end_of(index).ok().flatten().unwrap_or(0));
            let ago = |at: Millis| self.now.since(at).max(0) as u64;
            let (heard, advance) = (self.heard.get(&id).map(|it| it.at), self.advances.get(id));
            // A member that gets a copy of the log advances without new entries.
            let stalled = |at| if self.outgoing.contains_key(&id) { 0 } else { ago(at) };
            PeerStatus {
                id: PeerId(id),
                address: listed.addresses.get(&id).cloned().unwrap_or_default(),
                votes: listed.voters.contains(&id),
                heard_ms: heard.map(ago),
                silent_ms: (PeerId(id) != own).then(|| ago(heard.unwrap_or_default())),
                advanced_ms: advance.map(|it| ago(it.grew_at)),
                stalled_ms: advance.filter(|_| leads).map(|it| stalled(it.kept_up_at)),
                matched,
                lag: at.map(|at| end.saturating_sub(at)),
                copies: self.outgoing.contains_key(&id),
                is_leaving: self.is_leaving(id),
                is_degraded: if PeerId(id) == own {
                    self.is_degraded()
                } else {
                    self.is_peer_degraded(id)
                },
            }
        });
        RaftNodeStatus {
            group: self.options.group.clone(),
            origin: log.state.origin,
            id: own,
            role: self.role,
            term: self.node.raft.term,
            leader: Some(PeerId(self.node.raft.leader_id)).filter(|id| id.0 != 0),
            vote: Some(PeerId(self.node.raft.vote)).filter(|id| id.0 != 0),
            first: log.index.first(),
            last: log.index.last(),
            committed: log.applied,
            confirmed: self.store.confirmed(),
            peers: peers.collect(),
            begun: !log.state.members.is_empty(),
            suspect: log.state.loss != Loss::None,
            whole: !log.state.members.is_empty() && log.is_whole(),
            has_caught_up: self.has_caught_up,
            copying: log.state.copying,
            doubtful_term: self.doubtful_term,
            stalled: self.pending.is_some(),
            transferring: self.transferring(),
            successor,
            removed_by: self.removed_by,
            diverged: self.diverged,
            peer_errors: self
                .peer_errors
                .iter()
                .map(|(id, what)| (PeerId(*id), what.clone()))
                .chain(awaited)
                .collect(),
        }
    }

    /// True if this member may try to become the leader.
    fn may_campaign(&self) -> bool {
        self.has_begun() && self.log.lock().is_whole() && self.removed_by.is_none()
    }

    /// True if this member knows the members of its group.
    fn has_begun(&self) -> bool {
        !self.log.lock().state.members.is_empty()
    }

    /// Carries out everything that the library asks for, and the steps that follow.
    fn advance(&mut self) -> Result<(), GroupError> {
        loop {
            self.set_timeout();
            self.check_leading()?;
            if self.pending.is_some() {
                break;
            }
            self.take_synced();
            self.ask_members();
            if self.node.has_ready() {
                if !self.handle_ready()? {
                    break;
                }
                continue;
            }
            self.try_open();
            if !self.propose_next()? {
                break;
            }
        }
        self.effects.extend(self.log.lock().cold.effects.drain(..));
        self.tell_role();
        Ok(())
    }

    /// Sets the election timeout. The library would choose its own random numbers, but a simulation
    /// needs numbers that follow from the seed. The timeout changes from time to time, so that two
    /// members do not start their elections together again and again.
    fn set_timeout(&mut self) {
        let least = self.options.election_ticks;
        let turn = self.ticks / (2 * least as u64);
        if self.timeout.0 != turn {
            let incarnation = self.log.lock().state.incarnation;
            let parts =
                [self.options.seed, self.options.id.0, incarnation, turn].map(u64::to_be_bytes);
            let dice = hash(&[&parts.concat()]) >> 16;
            self.timeout = (turn, least + (dice % least as u64) as usize);
        }
        self.node.raft.set_randomized_election_timeout(self.timeout.1);
    }

    fn tell_role(&mut self) {
        let raft = &self.node.raft;
        let role = match raft.state {
            StateRole::Leader => match &self.leading {
                Some(leading) if leading.takes_appends() => RaftRole::Leader { term: leading.term },
                _ => RaftRole::Candidate,
            },
            StateRole::Candidate | StateRole::PreCandidate => RaftRole::Candidate,
            StateRole::Follower => {
                RaftRole::Follower { leader: Some(PeerId(raft.leader_id)).filter(|id| id.0 != 0) }
            }
        };
        if role != self.role {
            tracing::info!(term = raft.term, %role, "role in the group");
            self.role = role;
            self.effects.push_back(RaftEffect::Role(role));
        }
    }

    /// Saves the last committed entry as a hint for the next start. Only the first one is synced,
    /// because it settles the origin.
    fn save_committed(&mut self) -> Result<(), GroupError> {
        let mut log = self.log.lock();
        if log.applied > log.state.committed {
            let is_first = log.state.committed == 0;
            log.save_applied(is_first)?;
        }
        Ok(())
    }

    fn send(&mut self, to: u64, body: &FrameBody) {
        let incarnation = self.log.lock().state.incarnation;
        let (group, from) = (self.options.group_hash(), self.options.id.0);
        let head = FrameHeader { group, origin: self.origin_for(body), incarnation, from, to };
        self.effects
            .push_back(RaftEffect::Send { to: PeerId(to), frame: frame::encode(&head, body) });
    }

    fn send_all(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            let to = message.to;
            if self.may_lack_entries
                && message.get_msg_type() == MessageType::MsgRequestVoteResponse
            {
                message.context = IN_DOUBT_VOTE_CONTEXT.into();
            }
            if let Some(body) = self.offer(message) {
                self.send(to, &body);
            }
        }
    }

    /// Sends a hello to all members and to all configured peers.
    fn greet(&mut self) {
        let (hello, others) = {
            let log = self.log.lock();
            let hello = PeerHello {
                peers: self.options.peers_hash(),
                term: self.node.raft.term,
                first: log.index.first(),
                last: log.index.last(),
                first_members: log.state.first_members.clone(),
            };
            let listed = self.options.peers.iter().map(|peer| peer.id.0);
            (hello, BTreeSet::from_iter(listed.chain(log.state.members.ids())))
        };
        for to in others {
            if to != self.options.id.0 {
                self.send(to, &FrameBody::Hello(hello.clone()));
            }
        }
    }

    /// Removes from the index the entries whose bytes have expired.
    fn purge(&mut self) -> Result<(), GroupError> {
        let mut log = self.log.lock();
        let min = self.store.min_physical_offset().0;
        if log.state.copying || min <= log.index.base().end {
            return Ok(());
        }
        let index = log.index.last_before(min)?.min(log.applied);
        if index <= log.index.base().index {
            return Ok(());
        }
        let (term, end) = (log.index.term(index)?, log.index.end_of(index)?);
        let base =
            crate::index::CompactedEntry { index, term: term.unwrap_or(0), end: end.unwrap_or(0) };
        log.state.base = base;
        // An older base is right as long as the index has its files.
        let deletes = log.index.has_file_before(base);
        log.save(deletes)?;
        block_in_place(|| log.index.purge(base))?;
        Ok(())
    }
}
