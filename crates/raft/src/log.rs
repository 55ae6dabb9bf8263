//! The Raft log as the library sees it. Its entries are ranges of the commit log.

use std::sync::{Arc, Mutex, MutexGuard};

use raft::eraftpb::{Entry, EntryType, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use skua_protocol::PhysicalOffset;
use skua_protocol::sync::lock;
use skua_store::disk::DiskResult;
use skua_store::{DiskError, Store};

use crate::cold_read::{ColdReads, ReadPurpose};
use crate::conf_change::ConfChangeLog;
use crate::error::{FrameError, GroupError};
use crate::index::RaftIndex;
use crate::members::MembershipChange;
use crate::slot::{EntryKind, IndexSlot};
use crate::state::{Loss, PersistentState, StateFile};
use crate::wire::WireReader;

/// The header that is sent with the bytes of a data entry: their offset in the commit log, and
/// their checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DataHeader {
    pub at: u64,
    pub len: u32,
    pub flags: u8,
    pub messages: u16,
    pub crc: u32,
}

pub(crate) const DATA_HEADER_LEN: usize = 19;

impl DataHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(DATA_HEADER_LEN);
        out.extend(self.at.to_be_bytes());
        out.extend(self.len.to_be_bytes());
        out.push(self.flags);
        out.extend(self.messages.to_be_bytes());
        out.extend(self.crc.to_be_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FrameError> {
        let mut reader = WireReader(bytes);
        let header = Self {
            at: reader.u64()?,
            len: reader.u32()?,
            flags: reader.u8()?,
            messages: reader.u16()?,
            crc: reader.u32()?,
        };
        reader.end()?;
        Ok(header)
    }
}

/// The kind of an entry.
pub(crate) fn kind_of(entry: &Entry) -> EntryKind {
    match entry.get_entry_type() {
        EntryType::EntryNormal if entry.context.is_empty() => EntryKind::Empty,
        EntryType::EntryNormal => EntryKind::Data,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => EntryKind::Change,
    }
}

/// All files of the group, and the store.
#[derive(Debug)]
pub(crate) struct RaftLogStorage {
    pub store: Arc<Store>,
    pub index: RaftIndex,
    pub changes: ConfChangeLog,
    pub state: PersistentState,
    pub state_file: StateFile,
    /// The newest entry that was applied. The members in `state` include its change.
    pub applied: u64,
    pub cold: ColdReads,
    /// The last read of entries for a peer has failed.
    pub has_failed_read: bool,
}

impl RaftLogStorage {
    /// Writes the state. `durably` syncs it, which is needed for votes and everything else that
    /// others rely on.
    pub(crate) fn save(&mut self, durably: bool) -> DiskResult<()> {
        self.state_file.write(&self.state, durably)
    }

    /// Saves the last applied entry as committed, as a hint for the next start.
    pub(crate) fn save_applied(&mut self, durably: bool) -> DiskResult<()> {
        self.state.committed_end = self.index.end_of(self.applied)?.unwrap_or(0);
        self.state.committed = self.applied;
        self.save(durably)
    }

    /// True if this member has all entries that it ever acknowledged.
    pub(crate) fn is_whole(&self) -> bool {
        !self.state.copying && self.state.loss == Loss::None && self.applied >= self.state.floor.0
    }

    /// True if no leader has ever added an entry.
    pub(crate) fn is_new(&self) -> bool {
        let last = self.index.last();
        last <= 1 && last == self.index.base().index
    }

    /// Makes the slot for the entry that follows the last one.
    pub(crate) fn slot_for(&self, entry: &Entry) -> Result<IndexSlot, GroupError> {
        let (term, end) = (entry.term, self.index.end());
        let kind = kind_of(entry);
        let (mut len, mut flags, mut messages, mut crc) = (0, 0, 0, crc32fast::hash(&[]));
        match kind {
            EntryKind::Data => {
                let header = DataHeader::decode(&entry.context).map_err(broken)?;
                if header.at != end {
                    return Err(GroupError::Broken(format!(
                        "entry {} starts at {} of the commit log, but the entry before ends at {end}",
                        entry.index, header.at
                    )));
                }
                (len, flags, messages, crc) =
                    (header.len, header.flags, header.messages, header.crc);
            }
            EntryKind::Change => crc = crc32fast::hash(&entry.context),
            EntryKind::Empty => {}
        }
        Ok(IndexSlot { term, at: end, len, kind, flags, messages, crc })
    }

    /// The entry at `index`, with its bytes if `with_data`. `None` if the bytes must first be read
    /// from the disk, or repaired from another member.
    fn entry(
        &self,
        index: u64,
        slot: &IndexSlot,
        with_data: bool,
    ) -> Result<Option<Entry>, GroupError> {
        let mut entry = Entry { index, term: slot.term, ..Entry::default() };
        match slot.kind {
            EntryKind::Empty => {}
            EntryKind::Data => {
                let IndexSlot { at, len, flags, messages, crc, .. } = *slot;
                entry.context = DataHeader { at, len, flags, messages, crc }.encode().into();
                if with_data {
                    let Some(bytes) = self.bytes_now(at, slot.data_len())? else {
                        return Ok(None);
                    };
                    // Uncommitted entries were written just now, so only committed ones are checked
                    // for damage.
                    if index <= self.applied
                        && crc32fast::hash(&bytes) != crc
                        && !self.cold.repair_was_tried(at)
                    {
                        return Ok(None);
                    }
                    // The bytes are copied because the log may be truncated while they are being
                    // sent.
                    entry.data = bytes.to_vec().into();
                }
            }
            EntryKind::Change => {
                entry.set_entry_type(EntryType::EntryConfChange);
                let change = self.changes.get(index, slot.term);
                let change = change.ok_or_else(|| {
                    GroupError::Broken(format!("the change of entry {index} is not in raft/conf"))
                })?;
                entry.context = change.to_vec().into();
            }
        }
        Ok(Some(entry))
    }

    /// Returns bytes of the log. `None` if they are only on the disk and were not read recently.
    pub(crate) fn bytes_now(
        &self,
        at: u64,
        len: usize,
    ) -> Result<Option<bytes::Bytes>, GroupError> {
        let from = PhysicalOffset(at);
        if let Some(bytes) = self.store.log_bytes_now(from, len)? {
            return Ok(Some(bytes));
        }
        if self.cold.is_warm(&(at..at + len as u64)) {
            Ok(self.store.log_bytes_here(from, len)?)
        } else {
            Ok(None)
        }
    }

    fn entries(
        &mut self,
        low: u64,
        high: u64,
        max: u64,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        // Callers that do not send the entries only look at kinds and terms.
        let with_data = context.can_async();
        if low < self.index.first() {
            return Err(StorageError::Compacted.into());
        }
        if high > self.index.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let mut entries = Vec::new();
        let mut bytes = 0_u64;
        for index in low..high {
            let slot = match self.index.slot(index) {
                Err(cause) if with_data => return Err(self.note_failed_read(&cause)),
                slot => slot.map_err(other)?,
            };
            let slot = slot.ok_or(StorageError::Unavailable)?;
            bytes += crate::log::DATA_HEADER_LEN as u64 + slot.data_len() as u64;
            if bytes > max && !entries.is_empty() {
                break;
            }
            match self.entry(index, &slot, with_data) {
                Ok(Some(entry)) => entries.push(entry),
                Ok(None) if !entries.is_empty() => break,
                Ok(None) => {
                    let least = slot.at + slot.data_len() as u64;
                    let most = slot.at.saturating_add(max).min(self.index.end());
                    // If the bytes are in memory and still no entry came, they are damaged.
                    match self.bytes_now(slot.at, slot.data_len()) {
                        Ok(Some(_)) => {
                            self.cold.request_repair(slot.at..least, ReadPurpose::Entries(context));
                        }
                        _ => self
                            .cold
                            .request(slot.at..most.max(least), ReadPurpose::Entries(context)),
                    }
                    return Err(StorageError::LogTemporarilyUnavailable.into());
                }
                // The bytes expired a moment ago.
                Err(GroupError::Read(skua_store::ReadError::NotThere { from, min, .. }))
                    if from < min =>
                {
                    return Err(StorageError::Compacted.into());
                }
                Err(GroupError::Read(skua_store::ReadError::Disk(cause))) if with_data => {
                    return Err(self.note_failed_read(&cause));
                }
                Err(cause) => return Err(other(cause)),
            }
        }
        self.has_failed_read &= !with_data;
        Ok(entries)
    }

    /// The library panics at all other errors. After this one, it tries again with the next heartbeat.
    fn note_failed_read(&mut self, cause: &DiskError) -> raft::Error {
        if !std::mem::replace(&mut self.has_failed_read, true) {
            skua_coverage::warn!(%cause, "entries for a member that lags cannot be read now");
        }
        StorageError::LogTemporarilyUnavailable.into()
    }

    /// The change of the members in an entry.
    pub(crate) fn change(&self, entry: &Entry) -> Result<MembershipChange, GroupError> {
        MembershipChange::decode(&entry.context).map_err(broken)
    }
}

pub(crate) fn broken(cause: FrameError) -> GroupError {
    GroupError::Broken(cause.to_string())
}

fn other(cause: impl std::error::Error + Send + Sync + 'static) -> raft::Error {
    StorageError::Other(Box::new(cause)).into()
}

/// The library's handle to the log.
#[derive(Clone, Debug)]
pub(crate) struct SharedLog(pub Arc<Mutex<RaftLogStorage>>);

impl SharedLog {
    pub(crate) fn lock(&self) -> MutexGuard<'_, RaftLogStorage> {
        lock(&self.0)
    }
}

impl Storage for SharedLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let log = self.lock();
        let hard_state = raft::eraftpb::HardState {
            term: log.state.term,
            vote: log.state.vote,
            commit: log.applied,
            ..Default::default()
        };
        Ok(RaftState { hard_state, conf_state: log.state.members.conf_state() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let max = max_size.into().unwrap_or(u64::MAX);
        self.lock().entries(low, high, max, context)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let log = self.lock();
        if index < log.index.base().index {
            return Err(StorageError::Compacted.into());
        }
        log.index.term(index).map_err(other)?.ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.lock().index.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.lock().index.last())
    }

    /// Returns only the last applied entry and the members. The bytes of the log are copied
    /// separately.
    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        let log = self.lock();
        let mut snapshot = Snapshot::default();
        let index = log.applied;
        let term = log.index.term(index).map_err(other)?.ok_or(StorageError::Unavailable)?;
        let metadata = snapshot.mut_metadata();
        metadata.index = index;
        metadata.term = term;
        metadata.set_conf_state(log.state.members.conf_state());
        Ok(snapshot)
    }
}
