//! Fills a member whose next entry the leader has already deleted. The member copies the commit log
//! from the leader's first offset on, piece by piece. After an interruption it continues where it
//! was. Only committed bytes are copied, so another leader can continue the copy.

use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, SnapshotStatus, StateRole};
use skua_protocol::blocking::block_in_place;
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::{ExpiredQueue, ReplicateError};

use super::RaftNode;
use crate::cold_read::ReadPurpose;
use crate::error::GroupError;
use crate::frame::{FrameBody, FrameHeader, SnapshotChunk, SnapshotOffer};
use crate::index::CompactedEntry;
use crate::log_chunk;

/// Milliseconds without an answer before the member asks for a piece again.
const REQUEST_RETRY_INTERVAL_MS: i64 = 500;
/// The most topics that one tick looks at in an [`ExpiredQueueScan`].
const TOPICS_PER_STEP: usize = 64;
/// Milliseconds without a request before the leader makes the member a new offer.
const SNAPSHOT_IDLE_TIMEOUT_MS: i64 = 3000;

/// The copy that this member receives.
#[derive(Debug)]
pub(super) struct IncomingSnapshot {
    pub offer: SnapshotOffer,
    asked: Millis,
    /// The leader has said in this run where the log starts and which queues ended before that.
    knows_start: bool,
}

/// The copy that this leader sends to a member.
#[derive(Debug)]
pub(super) struct OutgoingSnapshot {
    heard: Millis,
    scan: Option<ExpiredQueueScan>,
}

/// The search for queues whose messages are all before `min`, for a member whose log starts there.
#[derive(Debug)]
struct ExpiredQueueScan {
    min: u64,
    /// The topics that were not looked at yet.
    left: Vec<std::sync::Arc<str>>,
    ended: Vec<ExpiredQueue>,
}

impl RaftNode {
    /// The frame's body for a message of the library. A snapshot becomes an offer, which has no
    /// bytes of the log.
    pub(super) fn offer(&mut self, message: Message) -> Option<FrameBody> {
        if message.get_msg_type() != MessageType::MsgSnapshot {
            return Some(FrameBody::Raft(message));
        }
        let index = message.get_snapshot().get_metadata().index;
        let (end, members, first_members) = {
            let log = self.log.lock();
            let end = log.index.end_of(index).ok().flatten();
            (end, log.state.members.clone(), log.state.first_members.clone())
        };
        // If the entry has expired, no offer is sent. The member stays silent, and the leader then
        // makes a new offer.
        let end = end?;
        self.outgoing.insert(message.to, OutgoingSnapshot { heard: self.now, scan: None });
        Some(FrameBody::Offer(SnapshotOffer { message, members, first_members, end }))
    }

    pub(super) fn take_offer(
        &mut self,
        head: &FrameHeader,
        offer: SnapshotOffer,
    ) -> Result<(), GroupError> {
        if self.contradicts_committed(&offer.message)? {
            return Ok(());
        }
        let raft = &self.node.raft;
        let metadata = offer.message.get_snapshot().get_metadata();
        let is_member = offer.members.ids().any(|id| id == self.options.id.0);
        if offer.message.term < raft.term || !is_member || self.waits_for_answers() {
            return Ok(());
        }
        self.removed_by = None;
        let has_it = {
            let log = self.log.lock();
            metadata.index <= log.applied
                || (!log.state.copying && log.index.term(metadata.index)? == Some(metadata.term))
        };
        if has_it {
            let _ = self.node.step(offer.message);
            return Ok(());
        }
        let leader = offer.message.from;
        self.adopt_origin(head)?;
        self.ask_last_entry(leader, offer.message.term);
        let begins = {
            let mut log = self.log.lock();
            let begins = !log.state.copying;
            if begins {
                log.state.copying = true;
                log.state.floor = (metadata.index, metadata.term);
                log.save(true)?;
                // The copy has all later entries that were committed.
                let applied = log.applied;
                block_in_place(|| log.index.truncate(applied + 1))?;
                block_in_place(|| self.store.truncate_to(PhysicalOffset(log.index.end())))?;
            }
            begins
        };
        if begins {
            skua_coverage::info!(
                end = offer.end,
                "this member copies the commit log from the leader"
            );
            self.rebuild()?;
        }
        let knows_start = self.copying.as_ref().is_some_and(|copying| copying.knows_start);
        self.copying = Some(IncomingSnapshot { offer, asked: self.now, knows_start });
        self.request_next()
    }

    /// Asks for the next piece. If the copy is complete, the library takes it over.
    fn request_next(&mut self) -> Result<(), GroupError> {
        let Some(copying) = &mut self.copying else { return Ok(()) };
        copying.asked = self.now;
        let end = PhysicalOffset(copying.offer.end);
        if self.store.appended() > end {
            // An earlier leader offered a longer log.
            if end < self.store.min_physical_offset() {
                block_in_place(|| self.store.restart_log(PhysicalOffset(0), &[]))?;
            } else if end < self.store.confirmed().max(self.store.dispatched()) {
                skua_coverage::error!(%end, "a leader offers a log without committed records; it is ignored");
                self.copying = None;
                return Ok(());
            } else {
                block_in_place(|| self.store.truncate_to(end))?;
            }
        }
        let mut at = self.store.appended().0;
        if at == self.store.min_physical_offset().0 && !copying.knows_start {
            // In an earlier run, the leader may have said where the log starts and which queues
            // have ended. Offset 0 makes the leader say so again.
            at = 0;
        }
        if at == copying.offer.end {
            let message = copying.offer.message.clone();
            let _ = self.node.step(message);
            return self.advance();
        }
        let (leader, until) = (copying.offer.message.from, copying.offer.end);
        self.send(leader, &FrameBody::WantBytes { at, until });
        Ok(())
    }

    /// Starts the log at `min`, because the leader has nothing before that.
    pub(super) fn take_start(
        &mut self,
        from: u64,
        min: u64,
        ended: &[ExpiredQueue],
    ) -> Result<(), GroupError> {
        let Some(copying) = self.copying_from(from) else { return Ok(()) };
        let at = self.store.appended().0;
        let is_empty = at == self.store.min_physical_offset().0;
        let asked = is_empty && !copying.knows_start;
        if (min <= at && !asked) || min > copying.offer.end {
            return Ok(());
        }
        if !min.is_multiple_of(self.store.commit_log_file_size()) {
            let what = "its commit log starts in the middle of a file here; mappedFileSizeCommitLog must be equal on all members";
            self.error(from, what.to_owned());
            return Ok(());
        }
        // The bytes in between no longer exist, and the log is useless without them.
        self.clear_log()?;
        match self.store.restart_log(PhysicalOffset(min), ended) {
            Ok(()) => {
                if let Some(copying) = &mut self.copying {
                    copying.knows_start = true;
                }
                self.request_next()
            }
            // The member asks again later.
            Err(ReplicateError::NoSpace(_)) => Ok(()),
            Err(cause) => Err(cause.into()),
        }
    }

    fn copying_from(&self, leader: u64) -> Option<&IncomingSnapshot> {
        let copying = self.copying.as_ref()?;
        let is_copying = self.log.lock().state.copying;
        (is_copying && copying.offer.message.from == leader).then_some(copying)
    }

    pub(super) fn take_chunk(
        &mut self,
        from: u64,
        chunk: &SnapshotChunk,
    ) -> Result<(), GroupError> {
        let mut at = self.store.appended().0;
        let Some(copying) = self.copying_from(from) else { return Ok(()) };
        let (end, knows_start) = (copying.offer.end, copying.knows_start);
        if chunk.at == 0 && at > 0 && at == self.store.min_physical_offset().0 && !knows_start {
            // This leader still has the log from offset 0.
            self.clear_log()?;
            block_in_place(|| self.store.restart_log(PhysicalOffset(0), &[]))?;
            at = 0;
        }
        let file = self.store.commit_log_file_size();
        let fits = u64::from(chunk.len) <= file - at % file;
        if chunk.at != at || at + u64::from(chunk.len) > end || !fits {
            return Ok(());
        }
        let bytes = log_chunk::with_filler(chunk.len, chunk.flags, &chunk.data);
        match self.store.append_copy(PhysicalOffset(at), &bytes) {
            Ok(()) => self.request_next(),
            // The member asks again later.
            Err(ReplicateError::NoSpace(_)) => Ok(()),
            Err(cause @ (ReplicateError::Failed(_) | ReplicateError::Closed)) => Err(cause.into()),
            Err(cause) => {
                self.error(from, format!("a piece of its log was refused: {cause}"));
                Ok(())
            }
        }
    }

    /// Removes all entries before the log's bytes are removed. `PersistentState::floor` makes sure that the
    /// member then gives no vote that contradicts the removed entries.
    fn clear_log(&mut self) -> Result<(), GroupError> {
        {
            let mut log = self.log.lock();
            log.state.base = CompactedEntry::default();
            (log.state.committed, log.state.committed_end) = (0, 0);
            log.applied = 0;
            log.save(true)?;
            block_in_place(|| log.index.clear(CompactedEntry::default()))?;
        }
        self.rebuild()
    }

    pub(super) fn send_chunk(&mut self, to: u64, at: u64, until: u64) -> Result<(), GroupError> {
        if self.node.raft.state != StateRole::Leader {
            return Ok(());
        }
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return Ok(()) };
        outgoing.heard = self.now;
        let (min, confirmed) = (self.store.min_physical_offset().0, self.store.confirmed().0);
        if until < min {
            // The offered log has expired. The library makes a new offer.
            self.outgoing.remove(&to);
            self.node.report_snapshot(to, SnapshotStatus::Failure);
            return Ok(());
        }
        if at < min {
            if outgoing.scan.as_ref().is_none_or(|scan| scan.min != min) {
                let left = block_in_place(|| self.store.topics(""))?;
                outgoing.scan = Some(ExpiredQueueScan { min, left, ended: Vec::new() });
            }
            return Ok(());
        }
        let until = until.min(confirmed);
        // The peer chooses `at`, so it can be any number.
        if at >= until {
            return Ok(());
        }
        let file = self.store.commit_log_file_size();
        let end = until.min((at / file + 1) * file).min(at + self.options.entry_bytes as u64);
        let purpose = ReadPurpose::Snapshot { to, at, until };
        let mut log = self.log.lock();
        let piece = match log.bytes_now(at, (end - at) as usize) {
            Ok(Some(_)) => log_chunk::next_piece(&self.store, at, until, self.options.entry_bytes),
            Ok(None) => {
                log.cold.request(at..end, purpose);
                return Ok(());
            }
            Err(cause) => Err(cause),
        };
        let is_damaged = match &piece {
            Ok(Some(piece)) => !self.store.is_intact(PhysicalOffset(at), &piece.data),
            Err(GroupError::Broken(_)) => true,
            Ok(None) | Err(_) => false,
        };
        if is_damaged && !log.cold.repair_was_tried(at) {
            // A damaged piece is repaired from another member before it is sent.
            log.cold.request_repair(at..end.max(at + 1), purpose);
            return Ok(());
        }
        drop(log);
        let piece = match piece {
            Ok(Some(piece)) => piece,
            Ok(None) => return Ok(()),
            // The offset is not the start of a record, so the member has another log.
            Err(GroupError::Broken(cause)) => {
                self.error(to, format!("it asks for an offset where no record starts: {cause}"));
                return Ok(());
            }
            Err(GroupError::Read(cause)) => {
                skua_coverage::info!(%cause, "the piece to copy has just expired");
                return Ok(());
            }
            Err(cause) => return Err(cause),
        };
        let (len, flags) = (piece.header.len, piece.header.flags);
        let chunk = SnapshotChunk { at, len, flags, data: piece.data.to_vec() };
        self.send(to, &FrameBody::Chunk(chunk));
        Ok(())
    }

    fn tick_scans(&mut self) -> Result<(), GroupError> {
        let mut done = Vec::new();
        for (id, outgoing) in &mut self.outgoing {
            let Some(scan) = &mut outgoing.scan else { continue };
            for _ in 0..TOPICS_PER_STEP {
                let Some(topic) = scan.left.pop() else { break };
                let min = PhysicalOffset(scan.min);
                scan.ended.extend(block_in_place(|| self.store.ended_queues(&topic, min))?);
            }
            if scan.left.is_empty()
                && let Some(ExpiredQueueScan { min, ended, .. }) = outgoing.scan.take()
            {
                done.push((*id, min, ended));
            }
        }
        for (to, min, ended) in done {
            self.send(to, &FrameBody::StartAt { min, ended });
        }
        Ok(())
    }

    /// Asks again for a piece that did not come, and ends copies that nobody asks for.
    pub(super) fn tick_copies(&mut self) -> Result<(), GroupError> {
        let is_copying = self.log.lock().state.copying;
        if !is_copying {
            self.copying = None;
        } else if let Some(copying) = &self.copying
            && self.now.since(copying.asked) >= REQUEST_RETRY_INTERVAL_MS
        {
            self.request_next()?;
        }
        if self.outgoing.is_empty() {
            return Ok(());
        }
        self.tick_scans()?;
        let now = self.now;
        let prs = self.node.raft.prs();
        self.outgoing
            .retain(|id, _| prs.get(*id).is_some_and(|peer| peer.state == ProgressState::Snapshot));
        let silent: Vec<u64> = self
            .outgoing
            .iter()
            .filter(|(_, outgoing)| now.since(outgoing.heard) >= SNAPSHOT_IDLE_TIMEOUT_MS)
            .map(|(id, _)| *id)
            .collect();
        for id in silent {
            self.outgoing.remove(&id);
            self.node.report_snapshot(id, SnapshotStatus::Failure);
        }
        Ok(())
    }
}
