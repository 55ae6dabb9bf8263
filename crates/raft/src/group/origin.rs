//! The origin: the identity of a group. Two installations can have the same names and, for a while,
//! the same addresses. Members with different origins ignore each other.
//!
//! The first leader of a new group draws the origin at random. A member takes it over with that
//! leader's first frame. The origin is *settled* when the member knows of a committed entry, because
//! every later leader has this entry, and so the origin. Until then another leader may draw another
//! origin, only a leader names one in its frames, and entries are synced also with `ASYNC_FLUSH`.
//!
//! A member without a settled origin cannot tell its own leader from a stranger by comparing. But its
//! questions go only to its own addresses. So it trusts the origins in the answers.

use raft::eraftpb::MessageType::{MsgAppend, MsgHeartbeat};

use super::RaftNode;
use crate::error::{FrameError, GroupError};
use crate::frame::{FrameBody, FrameHeader, NO_ORIGIN};
use crate::options::hash;

impl RaftNode {
    pub(super) fn settled_origin(&self) -> Option<u64> {
        let log = self.log.lock();
        (log.applied > 0).then_some(log.state.origin)
    }

    /// The origin for the head of a frame with this body.
    pub(super) fn origin_for(&self, body: &FrameBody) -> u64 {
        let is_of_leader = match body {
            FrameBody::Raft(message) => matches!(message.get_msg_type(), MsgAppend | MsgHeartbeat),
            _ => self.leading.is_some(),
        };
        if is_of_leader {
            self.log.lock().state.origin
        } else {
            self.settled_origin().unwrap_or(NO_ORIGIN)
        }
    }

    /// Draws the origin if this new leader is the first to write an entry.
    pub(super) fn generate_origin(&mut self) -> Result<(), GroupError> {
        let mut log = self.log.lock();
        if log.index.last() == 0 {
            let dice =
                [self.options.seed, self.options.id.0, log.state.incarnation, self.node.raft.term];
            log.state.origin =
                hash(&[&dice.map(u64::to_be_bytes).concat()]).clamp(1, NO_ORIGIN - 1);
            log.save(true)?;
        }
        Ok(())
    }

    /// Returns an error for a frame of another group with the same name.
    pub(super) fn check_origin(&self, head: &FrameHeader) -> Result<(), FrameError> {
        match self.settled_origin() {
            Some(own) if head.origin != NO_ORIGIN && head.origin != own => {
                Err(FrameError::OtherOrigin)
            }
            _ => Ok(()),
        }
    }

    /// True if this member may take a term, entries or addresses from a frame that has passed
    /// [`check_origin`](Self::check_origin). Otherwise asks the sender, so that a later frame may.
    pub(super) fn trusts_origin(&mut self, head: &FrameHeader) -> bool {
        if head.origin == NO_ORIGIN || self.settled_origin().is_some() {
            return true;
        }
        let answer_of = |id: u64| self.answered_origins.get(&id).filter(|it| **it != NO_ORIGIN);
        let mut answers =
            self.options.peers.iter().filter_map(|peer| answer_of(peer.id.0)).peekable();
        // A leader that the configuration does not list is asked at the address that it names itself.
        let is_trusted = match answers.peek() {
            Some(_) => answers.any(|origin| *origin == head.origin),
            None => answer_of(head.from) == Some(&head.origin),
        };
        if !is_trusted {
            self.send(head.from, &FrameBody::AskLastIncarnation);
        }
        is_trusted
    }

    /// Takes over the origin of a leader.
    pub(super) fn adopt_origin(&mut self, head: &FrameHeader) -> Result<(), GroupError> {
        let mut log = self.log.lock();
        if log.applied > 0 || head.origin == NO_ORIGIN || head.origin == log.state.origin {
            return Ok(());
        }
        // Entries of another origin could have the same index and term as this leader's.
        let has_entries = log.index.last() > 0;
        if has_entries {
            skua_protocol::blocking::block_in_place(|| log.index.truncate(1))?;
        }
        log.state.origin = head.origin;
        log.save(true)?;
        drop(log);
        if has_entries { self.rebuild() } else { Ok(()) }
    }
}
