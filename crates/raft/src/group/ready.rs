//! Carries out what the library asks for, in the safe order: a term or vote is synced before any
//! message tells it, the bytes of an entry are written before its slot, and both before the
//! acknowledgement.

use std::collections::VecDeque;

use raft::Ready;
use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use skua_protocol::PhysicalOffset;
use skua_protocol::blocking::block_in_place;
use skua_store::ReplicateError;

use super::{MessagesAfterSync, RaftEffect, RaftNode};
use crate::error::GroupError;
use crate::index::CompactedEntry;
use crate::log::kind_of;
use crate::log_chunk;
use crate::slot::EntryKind;

/// A `Ready` of the library whose entries are not all written yet.
#[derive(Debug)]
pub(super) struct PendingReady {
    ready: Ready,
    entries: VecDeque<Entry>,
    /// The last entry of a copied log, or 0.
    installed: u64,
    wrote: bool,
    /// The log has the warning already. Each tick tries the write again.
    has_warned: bool,
}

impl RaftNode {
    /// Takes the library's next `Ready`. Returns false if its entries wait for space.
    pub(super) fn handle_ready(&mut self) -> Result<bool, GroupError> {
        assert!(self.pending.is_none(), "the entries of the last `Ready` would be dropped");
        let mut ready = self.node.ready();
        if let Some(hard) = ready.hs() {
            let mut log = self.log.lock();
            if (hard.term, hard.vote) != (log.state.term, log.state.vote) {
                assert!(
                    hard.term != log.state.term || log.state.vote == raft::INVALID_ID,
                    "this member changes its vote in term {}",
                    hard.term
                );
                (log.state.term, log.state.vote) = (hard.term, hard.vote);
                log.save(true)?;
            }
        }
        let messages = ready.take_messages();
        self.send_all(messages);
        let snapshot = ready.snapshot().clone();
        if !snapshot.is_empty() {
            self.install(&snapshot)?;
            // The log is synced. Syncs in progress are for entries that no longer exist.
            self.awaited_syncs.clear();
        }
        let installed = snapshot.get_metadata().index;
        let entries = VecDeque::from(ready.take_entries());
        self.pending =
            Some(PendingReady { ready, entries, installed, wrote: false, has_warned: false });
        self.finish_pending()
    }

    /// Continues with the current `Ready`. Returns false if its entries wait for space.
    pub(super) fn finish_pending(&mut self) -> Result<bool, GroupError> {
        let Some(mut pending) = self.pending.take() else { return Ok(true) };
        while let Some(entry) = pending.entries.front() {
            match self.write_entry(entry) {
                Ok(()) => {}
                Err(cause) if is_temporary(&cause) => {
                    if !std::mem::replace(&mut pending.has_warned, true) {
                        skua_coverage::warn!(%cause, "entries of the group wait for space");
                    }
                    self.pending = Some(pending);
                    return Ok(false);
                }
                Err(cause) => return Err(cause),
            }
            pending.wrote = true;
            pending.entries.pop_front();
        }
        let PendingReady { mut ready, wrote, installed, .. } = pending;
        // The first entry settles the origin, so no power cut may take it from a majority.
        let must_sync = self.options.sync || self.settled_origin().is_none();
        let committed = ready.take_committed_entries();
        let answers = ready.take_read_states();
        // Answers to heartbeats acknowledge nothing, so they do not wait for a slow disk.
        let is_sign =
            |message: &Message| message.get_msg_type() == MessageType::MsgHeartbeatResponse;
        let (heartbeat_answers, persisted) =
            ready.take_persisted_messages().into_iter().partition::<Vec<_>, _>(is_sign);
        self.send_all(heartbeat_answers);
        let number = ready.number();
        self.node.advance_append_async(ready);
        self.apply(&committed)?;
        self.take_answers(&answers);
        // An acknowledgement or vote must not overtake a sync in progress.
        if (wrote && must_sync) || !self.awaited_syncs.is_empty() {
            let write = MessagesAfterSync {
                number: self.next_sync,
                ready: number,
                messages: persisted,
                since: self.now,
                last_index: self.node.raft.raft_log.last_index(),
                late_ms: 0,
            };
            self.effects.push_back(RaftEffect::Sync { number: self.next_sync });
            self.next_sync += 1;
            self.awaited_syncs.push_back(write);
        } else {
            self.node.on_persist_ready(number);
            if installed > 0 {
                self.node.advance_apply_to(installed);
            }
            self.send_all(persisted);
        }
        Ok(true)
    }

    fn write_entry(&mut self, entry: &Entry) -> Result<(), GroupError> {
        let leads = self.leading.is_some();
        let mut log = self.log.lock();
        if entry.index <= log.index.last() {
            if entry.index <= log.applied {
                return Err(GroupError::Broken(format!(
                    "entry {} of the leader differs from the committed one; applied {}",
                    entry.index, log.applied
                )));
            }
            block_in_place(|| log.index.truncate(entry.index))?;
        }
        log.index.make_room()?;
        let slot = log.slot_for(entry)?;
        if !leads {
            self.end_log_at(slot.at)?;
        }
        if log.state.copying {
            // The leader still has the entries, so the copy is no longer needed.
            log.state.copying = false;
            log.save(true)?;
        }
        match kind_of(entry) {
            EntryKind::Empty => {}
            EntryKind::Change => {
                let change = log.change(entry)?;
                let first = log.index.first();
                block_in_place(|| log.changes.put(entry.index, entry.term, &change, first))?;
            }
            EntryKind::Data if leads => {
                let end = self.store.appended().0;
                if slot.end() > end {
                    return Err(GroupError::Broken(format!(
                        "entry {} ends at {}, but the commit log ends at {end}",
                        entry.index,
                        slot.end()
                    )));
                }
            }
            EntryKind::Data => {
                let file = self.store.commit_log_file_size();
                let fits = u64::from(slot.len) <= file - slot.at % file;
                if !fits || entry.data.len() != slot.data_len() {
                    let cause = format!("entry {} reaches into the next file", entry.index);
                    return Err(GroupError::Broken(cause));
                }
                let bytes = log_chunk::with_filler(slot.len, slot.flags, &entry.data);
                self.store.append_copy(PhysicalOffset(slot.at), &bytes)?;
            }
        }
        log.index.push(slot)?;
        Ok(())
    }

    /// Makes the commit log end at `at`, where the next entry starts. Bytes after it conflict with
    /// that entry, or belong to an unfinished copy.
    fn end_log_at(&self, at: u64) -> Result<(), GroupError> {
        let at = PhysicalOffset(at);
        if self.store.appended() == at {
            return Ok(());
        }
        if at < self.store.appended() && at >= self.store.confirmed() {
            block_in_place(|| self.store.truncate_to(at))?;
        } else {
            block_in_place(|| self.store.restart_log(at, &[]))?;
        }
        Ok(())
    }

    /// Applies committed entries.
    fn apply(&mut self, entries: &[Entry]) -> Result<(), GroupError> {
        for entry in entries.iter().filter(|entry| kind_of(entry) == EntryKind::Change) {
            let (change, is_known) = {
                let log = self.log.lock();
                (log.change(entry)?, entry.index <= log.state.members_at)
            };
            if is_known {
                continue;
            }
            let conf_state = self.node.apply_conf_change(&change.to_raft())?;
            let mut log = self.log.lock();
            log.state.members.set(&conf_state, &change);
            log.state.members_at = entry.index;
            // The members must be saved before any later entry counts as committed.
            log.save(true)?;
            tracing::info!(%change, "the group's members have changed");
        }
        let Some(last) = entries.last() else { return Ok(()) };
        let end = {
            let mut log = self.log.lock();
            assert!(last.index > log.applied, "entry {} is applied twice", last.index);
            assert!(
                last.index <= log.index.last(),
                "entry {} is applied, but not written",
                last.index
            );
            log.applied = last.index;
            log.index.end_of(last.index)?.unwrap_or(0)
        };
        self.node.advance_apply_to(last.index);
        self.confirm(end);
        Ok(())
    }

    fn confirm(&mut self, end: u64) {
        if end > self.store.confirmed().0 {
            self.store.confirm(PhysicalOffset(end));
            self.effects.push_back(RaftEffect::Committed(PhysicalOffset(end)));
        }
    }

    /// Takes over a complete copy of the log. The next entries follow it.
    fn install(&mut self, snapshot: &Snapshot) -> Result<(), GroupError> {
        let metadata = snapshot.get_metadata();
        let copying = self.copying.take();
        let offer = copying.map(|copying| copying.offer);
        let fits = |offer: &crate::frame::SnapshotOffer| {
            offer.message.get_snapshot().get_metadata() == metadata
                && offer.end == self.store.appended().0
        };
        let Some(offer) = offer.filter(fits) else {
            let cause = format!("a snapshot up to entry {} without its bytes", metadata.index);
            return Err(GroupError::Broken(cause));
        };
        block_in_place(|| self.store.flush_now())?;
        let base = CompactedEntry { index: metadata.index, term: metadata.term, end: offer.end };
        {
            let mut log = self.log.lock();
            block_in_place(|| log.index.clear(base))?;
            let state = &mut log.state;
            state.base = base;
            state.members = offer.members;
            state.members_at = base.index;
            state.first_members = offer.first_members;
            state.copying = false;
            (state.committed, state.committed_end) = (base.index, base.end);
            log.applied = base.index;
            log.save(true)?;
        }
        tracing::info!(index = base.index, end = base.end, "the copy of the log is complete");
        self.confirm(base.end);
        Ok(())
    }
}

fn is_temporary(cause: &GroupError) -> bool {
    match cause {
        GroupError::Disk(cause) | GroupError::Log(ReplicateError::NoSpace(cause)) => {
            cause.is_temporary()
        }
        _ => false,
    }
}
