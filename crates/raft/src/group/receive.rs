//! Takes frames from other members, and starts a new group.

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use skua_protocol::Millis;

use super::{IN_DOUBT_VOTE_CONTEXT, RaftNode};
use crate::error::{FrameError, GroupError};
use crate::frame::{self, FrameBody, FrameHeader, NO_ORIGIN, PeerHello};
use crate::members::Membership;
use crate::options::PeerId;
use crate::state::{INCARNATIONS_MAX, Incarnations, Loss};

/// The most answers to heartbeats from one peer that the library gets in one tick. Heartbeats are
/// sent every second tick.
const HEARTBEAT_RESPONSES_MAX: u32 = 2;
const PEER_LIST_MISMATCH_ERROR: &str =
    "its dLegerPeers differs from ours, so the group does not start";

/// Facts that this member knows about another one.
#[derive(Debug, Default)]
pub(super) struct PeerContact {
    pub at: Millis,
    pub degraded_until: Millis,
    /// It has been told to stop in this life.
    pub is_leaving: bool,
    /// The last tick in which it answered a heartbeat, and the number of answers in that tick.
    heartbeat_answers: (u64, u32),
    /// True if the other member knows of no committed entry.
    is_blank: bool,
    /// A hash of the list of peers that it was started with; 0 if it has sent no hello.
    peers: u64,
}

/// The sender of a frame, as this member judges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenderKind {
    /// The frame is not of this group. The owner must not use anything that the sender has said.
    ForeignPeer,
    /// The sender has not shown the group's origin, for example because its store is empty.
    Peer,
    /// The sender has the group's origin.
    Member,
    /// The sender is the leader that this member follows.
    Leader,
}

impl RaftNode {
    /// Takes a frame from `from`. A frame that is not valid for this group is dropped and listed in
    /// `Status::troubles`.
    pub fn receive(&mut self, from: PeerId, frame: &Bytes) -> Result<SenderKind, GroupError> {
        let checked = frame::decode(frame).and_then(|(head, body)| {
            self.check_head(from, &head)?;
            Ok((head, body))
        });
        let (head, body) = match checked {
            Ok(frame) => frame,
            Err(cause) => {
                self.error(from.0, cause.to_string());
                // The connection to a later release must go on.
                let is_later = matches!(cause, FrameError::UnknownKind(_));
                return Ok(if is_later { SenderKind::Peer } else { SenderKind::ForeignPeer });
            }
        };
        let has_origin = self.settled_origin() == Some(head.origin);
        let sender = if has_origin { SenderKind::Member } else { SenderKind::Peer };
        let is_hello = matches!(body, FrameBody::Hello(_));
        let is_harmless = is_hello
            || matches!(body, FrameBody::AskLastIncarnation | FrameBody::LastIncarnation(_));
        if !is_harmless && !self.trusts_origin(&head) {
            return Ok(sender);
        }
        let is_heard = self.note_contact(&head, &body)?;
        // A stranger with an empty store may have used the sender's id and a later life.
        if body == FrameBody::AskLastIncarnation || (is_hello && !is_heard) {
            self.tell_last_incarnation(&head);
            return Ok(sender);
        }
        if !is_heard || self.pending.is_some() {
            return Ok(sender);
        }
        match body {
            FrameBody::Hello(hello) => self.take_hello(&head, &hello)?,
            FrameBody::Raft(message) => self.take_message(&head, message)?,
            FrameBody::Offer(offer) => self.take_offer(&head, offer)?,
            FrameBody::EntriesLost { term, last } => self.take_entries_lost(head.from, term, last),
            FrameBody::AskLastEntry => self.tell_last_entry(head.from),
            FrameBody::LastEntry { term, last } => self.take_target(head.from, term, last)?,
            FrameBody::WantBytes { at, until } => self.send_chunk(head.from, at, until)?,
            FrameBody::Chunk(chunk) => self.take_chunk(head.from, &chunk)?,
            FrameBody::StartAt { min, ended } => self.take_start(head.from, min, &ended)?,
            FrameBody::Removed { at } => self.take_removed(head.from, at),
            FrameBody::AskLastIncarnation => {}
            FrameBody::Degraded => self.take_degraded(head.from),
            FrameBody::Leaves => {}
            FrameBody::LastIncarnation(answer) => self.take_last_incarnation(&head, answer)?,
        }
        self.advance()?;
        let leads =
            self.node.raft.leader_id == from.0 && head.origin == self.log.lock().state.origin;
        Ok(if leads { SenderKind::Leader } else { sender })
    }

    pub(super) fn error(&mut self, of: u64, what: String) {
        if self.peer_errors.get(&of) != Some(&what) {
            skua_coverage::warn!(member = %PeerId(of), "peer of the group: {what}");
            // Only members and configured peers can connect. The limit is a precaution.
            if self.peer_errors.len() < 64 {
                self.peer_errors.insert(of, what);
            }
        }
    }

    fn check_head(&self, from: PeerId, head: &FrameHeader) -> Result<(), FrameError> {
        if head.group != self.options.group_hash() {
            return Err(FrameError::OtherGroup);
        }
        if head.from != from.0 || head.from == self.options.id.0 {
            return Err(FrameError::OtherSender(head.from));
        }
        if head.to != self.options.id.0 {
            return Err(FrameError::OtherReceiver(head.to));
        }
        self.check_origin(head)
    }

    /// Records the contact with a peer. Returns false if the frame is from an earlier life of that
    /// peer.
    fn note_contact(&mut self, head: &FrameHeader, body: &FrameBody) -> Result<bool, GroupError> {
        if !self.heard.contains_key(&head.from) && self.heard.len() >= INCARNATIONS_MAX {
            return Ok(false);
        }
        let known = self.log.lock().state.incarnations.get(&head.from).map_or(0, |it| it.last);
        let new = PeerContact { at: self.now, ..PeerContact::default() };
        let heard = self.heard.entry(head.from).or_insert(new);
        if head.incarnation < known {
            return Ok(false);
        }
        if head.incarnation > known {
            heard.is_leaving = false;
            // The peer may have lost entries since its answer, so it is asked again.
            self.lost_store_check.forget(head.from);
            // Saved because the peer asks for this after its next start, and this member may
            // restart before then.
            let mut log = self.log.lock();
            let incarnations = Incarnations { last: head.incarnation, before: known };
            log.state.incarnations.insert(head.from, incarnations);
            log.save(true)?;
        }
        heard.at = self.now;
        heard.is_leaving |= *body == FrameBody::Leaves;
        heard.is_blank = head.origin == NO_ORIGIN;
        if let FrameBody::Hello(hello) = body {
            heard.peers = hello.peers;
            let disagrees = self.disagrees(hello);
            let is_over = |what: &String| what != PEER_LIST_MISMATCH_ERROR || !disagrees;
            if self.peer_errors.get(&head.from).is_some_and(is_over) {
                self.peer_errors.remove(&head.from);
            }
        }
        Ok(true)
    }

    /// Tells a candidate that it is not a member, as far as this member knows. The candidate
    /// decides whether that is news.
    fn tell_removed(&mut self, to: u64) {
        let at = {
            let log = self.log.lock();
            let members = &log.state.members;
            if members.is_empty() || members.ids().any(|id| id == to) {
                return;
            }
            log.state.members_at
        };
        self.error(to, "it asks for votes, but it is not a member of the group".to_owned());
        self.send(to, &FrameBody::Removed { at });
    }

    /// Stops this member from taking part if the members changed after the last change that it
    /// knows. An entry from a leader ends that again.
    fn take_removed(&mut self, from: u64, at: u64) {
        if self.has_begun() && at > self.log.lock().state.members_at && self.removed_by.is_none() {
            skua_coverage::error!(
                member = %PeerId(from),
                "this member was removed from the group; it no longer takes part"
            );
            self.removed_by = Some(PeerId(from));
        }
    }

    /// True if the sender's list of peers prevents the start of the group.
    fn disagrees(&self, hello: &PeerHello) -> bool {
        !self.has_begun() && hello.peers != self.options.peers_hash()
    }

    /// Learns the group's members if this member does not know them yet.
    fn take_hello(&mut self, head: &FrameHeader, hello: &PeerHello) -> Result<(), GroupError> {
        if !self.has_begun() && !hello.first_members.is_empty() {
            // If the group started with a broker's log, the members come with a copy of that log.
            let has_own_list = hello.peers == self.options.peers_hash();
            let is_own = (head.origin != NO_ORIGIN || has_own_list) && self.trusts_origin(head);
            if hello.first == 1 && is_own {
                self.begin(hello.first_members.clone())?;
            }
        } else if self.disagrees(hello) {
            self.error(head.from, PEER_LIST_MISMATCH_ERROR.to_owned());
        }
        Ok(())
    }

    /// Starts the group when all other members have been heard and are new. After `bootstrap_wait_ms` a
    /// majority is enough. The wait gives a member with a log the time to be heard, because the
    /// whole group must start with that log.
    pub(super) fn try_start(&mut self) -> Result<(), GroupError> {
        if self.has_begun() {
            return Ok(());
        }
        let own = self.options.peers_hash();
        let others = self.options.peers.iter().filter(|peer| peer.id != self.options.id);
        let heard = others.filter_map(|peer| self.heard.get(&peer.id.0));
        // A peer that sends no hello does not have this member in its list. It counts only if it
        // has a log.
        let heard: Vec<_> = heard.filter(|heard| heard.peers != 0 || !heard.is_blank).collect();
        let all_new = heard.iter().all(|heard| heard.is_blank && heard.peers == own);
        let count = self.options.peers.len();
        let is_late = !self.options.waits_for_all && self.is_bootstrap_late();
        let enough = heard.len() + 1 == count || (is_late && heard.len() + 1 > count / 2);
        if all_new && enough {
            self.begin(Membership::of(&self.options.peers))?;
        }
        Ok(())
    }

    fn begin(&mut self, members: Membership) -> Result<(), GroupError> {
        {
            let mut log = self.log.lock();
            log.state.first_members = members.clone();
            log.state.members = members;
            log.save(true)?;
        }
        self.rebuild()?;
        self.greet();
        Ok(())
    }

    /// True if this answer to a heartbeat is one too many for this tick. The library sends entries
    /// after each answer from a member that lags. A member that was frozen sends hundreds of
    /// answers at once. It would get the same megabyte hundreds of times, and the others would get
    /// no heartbeat meanwhile.
    fn is_surplus_answer(&mut self, message: &Message) -> bool {
        let leading = self.leading.as_ref();
        if leading.is_some_and(|leading| leading.questions.is_asked(&message.context)) {
            return false;
        }
        let Some(heard) = self.heard.get_mut(&message.from) else { return false };
        let before =
            if heard.heartbeat_answers.0 == self.ticks { heard.heartbeat_answers.1 } else { 0 };
        heard.heartbeat_answers = (self.ticks, before + 1);
        before >= HEARTBEAT_RESPONSES_MAX
    }

    fn take_message(&mut self, head: &FrameHeader, mut message: Message) -> Result<(), GroupError> {
        use MessageType::*;
        let (has_begun, is_whole, suspect, floor) = {
            let log = self.log.lock();
            let state = &log.state;
            let floor = (state.floor.1, state.floor.0);
            (!state.members.is_empty(), log.is_whole(), state.loss != Loss::None, floor)
        };
        let kind = message.get_msg_type();
        let asks_for_vote = matches!(kind, MsgRequestVote | MsgRequestPreVote);
        if kind == MsgSnapshot || message.term > u64::MAX / 2 {
            return Ok(());
        }
        // The library uses term 0 for an entry that it lacks. It would take such an entry as
        // present, and panic at the gap.
        let follows_gap =
            message.log_term == 0 && message.index > self.node.raft.raft_log.last_index();
        if kind == MsgAppend
            && (follows_gap || message.entries.first().is_some_and(|entry| entry.term == 0))
        {
            return Ok(());
        }
        if asks_for_vote {
            self.tell_removed(message.from);
        }
        // This member may have acknowledged entries that it no longer has. It must not help a
        // candidate that lacks them, too.
        let log_end = (message.log_term, message.index);
        let is_behind = log_end < floor
            || (suspect && self.longest_log().is_none_or(|longest| log_end < longest));
        if !is_whole && ((asks_for_vote && is_behind) || kind == MsgTimeoutNow) {
            return Ok(());
        }
        if asks_for_vote && self.may_know_of_lost_store(message.from) {
            return Ok(());
        }
        if matches!(kind, MsgAppend | MsgHeartbeat) && self.waits_for_answers() {
            return Ok(());
        }
        // A member that does not know the first members cannot take the first entry. It learns them
        // from a hello or with a copy of the log.
        let is_first =
            matches!(kind, MsgAppend | MsgRequestVote | MsgRequestPreVote) && message.index == 0;
        if !has_begun && is_first {
            return Ok(());
        }
        if matches!(kind, MsgAppend | MsgHeartbeat) && message.term >= self.node.raft.term {
            if kind == MsgAppend && self.removed_by.take().is_some() {
                skua_coverage::info!("a leader sends entries again, so this member takes part");
            }
            self.adopt_origin(head)?;
            self.ask_last_entry(message.from, message.term);
        }
        if kind == MsgHeartbeat {
            let last = self.node.raft.raft_log.last_index();
            if message.commit > last {
                // The leader relies on entries that this member has lost. The member itself has removed
                // those up to the floor, to copy the log.
                let is_unexplained = message.commit > floor.1;
                message.commit = last;
                let term = message.term;
                self.send(message.from, &FrameBody::EntriesLost { term, last });
                if is_unexplained && !suspect && self.options.sync {
                    // A power cut cannot remove synced entries, so the store is an old copy.
                    self.distrust_store()?;
                }
            }
        }
        if self.contradicts_committed(&message)? {
            return Ok(());
        }
        if kind == MsgHeartbeatResponse && self.is_surplus_answer(&message) {
            return Ok(());
        }
        if kind == MsgAppendResponse && message.index > self.node.raft.raft_log.last_index() {
            // No peer can have entries that the leader does not have.
            return Ok(());
        }
        if kind == MsgRequestVoteResponse
            && !message.reject
            && message.context == IN_DOUBT_VOTE_CONTEXT
        {
            self.doubtful_term = self.doubtful_term.max(message.term);
        }
        match self.node.step(message) {
            Ok(()) | Err(raft::Error::StepPeerNotFound | raft::Error::ProposalDropped) => Ok(()),
            Err(cause) => Err(cause.into()),
        }
    }
}
