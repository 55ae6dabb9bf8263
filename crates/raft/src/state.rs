//! `raft/state`: the member's term and vote, the start of its log, and its members.
//!
//! The file has two slots of 8 KiB. A synced slot is not overwritten before the other slot is
//! synced, so a power cut cannot destroy the last vote.
//!
//! ```text
//! | 4 "SKRS" | 4 version | 4 length | 8 number | 8 group | 8 self | 8 life | 16 unused | 1 flags |
//! | 8 term | 8 vote | 8 committed | 8 its end in the commit log | 24 base: index, term, end |
//! | 16 floor: index, term | 8 origin | 8 index of the members | members | first members |
//! | for each known peer: 8 id, 8 life, 8 life before | 4 CRC |
//! ```
//!
//! `raft/origin` has a copy of the origin (`| 8 origin | 4 CRC |`), so that a member with a damaged
//! state still knows its group.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skua_protocol::blocking::block_in_place;
use skua_store::Disk;
use skua_store::disk::{DiskFile, DiskResult, FileAllocation};

use crate::error::{FrameError, OpenError};
use crate::index::CompactedEntry;
use crate::members::Membership;
use crate::wire::{WireReader, put_words};

const MAGIC: &[u8; 4] = b"SKRS";
const FORMAT_VERSION: u32 = 1;
const SLOT_LEN: u64 = 8192;
const SLOT_COUNT: u64 = 2;

/// The content of `raft/state`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PersistentState {
    pub group: u64,
    pub id: u64,
    /// Identifies one run of the process ("life"): the time of its start, or the life before plus a
    /// small number if the clock went back. Members drop frames from an earlier life of a peer.
    pub incarnation: u64,
    /// The log is being copied from the leader. The commit log is longer than the entries say.
    pub copying: bool,
    pub loss: Loss,
    pub term: u64,
    pub vote: u64,
    /// A committed entry, and where it ends in the commit log.
    pub committed: u64,
    pub committed_end: u64,
    pub base: CompactedEntry,
    /// Index and term of a committed entry that this member does not have yet. Set when the member
    /// removes entries for a copy of the log, because it may have acknowledged some of them. A
    /// candidate whose log ends before the floor gets no vote.
    pub floor: (u64, u64),
    /// The group's identity (`group/origin.rs`); 0 before the first leader, and in groups that Skua
    /// 0.2.0 started empty.
    pub origin: u64,
    /// The entry that `members` is as of.
    pub members_at: u64,
    pub members: Membership,
    /// The members when the group started.
    pub first_members: Membership,
    /// The lives in which other members were heard.
    pub incarnations: BTreeMap<u64, Incarnations>,
}

/// The promises that a member may have forgotten. It does not vote until it has its entries again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Loss {
    #[default]
    None,
    /// Acknowledged entries.
    Entries,
    /// Entries and votes, because the store is new or an old copy.
    Store,
}

/// The newest life in which another member was heard, and the one before. 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Incarnations {
    pub last: u64,
    pub before: u64,
}

/// The most members whose lives are kept.
pub(crate) const INCARNATIONS_MAX: usize = 64;

impl PersistentState {
    fn encode(&self, number: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(512);
        out.extend(MAGIC);
        out.extend(FORMAT_VERSION.to_be_bytes());
        out.extend([0; 4]);
        put_words(&mut out, &[number, self.group, self.id, self.incarnation]);
        // Skua 0.3.0 reads these zeros and the first flag as a power cut, which is the safe side.
        out.extend([0; 16]);
        let flags = [false, self.copying, self.loss != Loss::None, self.loss == Loss::Store];
        out.push(flags.iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(*flag)));
        let CompactedEntry { index, term, end } = self.base;
        put_words(&mut out, &[self.term, self.vote, self.committed, self.committed_end]);
        put_words(&mut out, &[index, term, end]);
        put_words(&mut out, &[self.floor.0, self.floor.1, self.origin, self.members_at]);
        self.members.encode(&mut out);
        self.first_members.encode(&mut out);
        for (id, incarnations) in self.incarnations.iter().take(INCARNATIONS_MAX) {
            put_words(&mut out, &[*id, incarnations.last, incarnations.before]);
        }
        let len = out.len() as u32 + 4;
        out[8..12].copy_from_slice(&len.to_be_bytes());
        let crc = crc32fast::hash(&out);
        out.extend(crc.to_be_bytes());
        out
    }

    fn decode(bytes: &[u8]) -> Result<(u64, Self), FrameError> {
        let mut reader = WireReader(bytes);
        if reader.take(4)? != MAGIC || reader.u32()? != FORMAT_VERSION {
            return Err(FrameError::Malformed("not a state"));
        }
        let len = reader.u32()? as usize;
        let content = bytes.get(..len).filter(|content| content.len() > 16);
        let content = content.ok_or(FrameError::Malformed("length"))?;
        let (checked, crc) = content.split_at(content.len() - 4);
        if crc != crc32fast::hash(checked).to_be_bytes() {
            return Err(FrameError::Checksum);
        }
        let mut reader = WireReader(&checked[12..]);
        let number = reader.u64()?;
        let (group, id, incarnation) = (reader.u64()?, reader.u64()?, reader.u64()?);
        reader.take(16)?;
        let flags = reader.u8()?;
        let mut state = Self {
            group,
            id,
            incarnation,
            copying: flags & 2 != 0,
            loss: match flags & (4 | 8) {
                0 => Loss::None,
                4 => Loss::Entries,
                _ => Loss::Store,
            },
            term: reader.u64()?,
            vote: reader.u64()?,
            committed: reader.u64()?,
            committed_end: reader.u64()?,
            base: CompactedEntry { index: reader.u64()?, term: reader.u64()?, end: reader.u64()? },
            floor: (reader.u64()?, reader.u64()?),
            origin: reader.u64()?,
            members_at: reader.u64()?,
            members: Membership::decode(&mut reader)?,
            first_members: Membership::decode(&mut reader)?,
            incarnations: BTreeMap::new(),
        };
        while !reader.0.is_empty() && state.incarnations.len() < INCARNATIONS_MAX {
            let (id, last, before) = (reader.u64()?, reader.u64()?, reader.u64()?);
            state.incarnations.insert(id, Incarnations { last, before });
        }
        reader.end()?;
        Ok((number, state))
    }
}

/// The number, the place and the content of the newest valid slot.
fn newest_slot(bytes: &[u8]) -> Option<(u64, u64, PersistentState)> {
    let slots = bytes.chunks(SLOT_LEN as usize).zip(0..).filter_map(|(slot, nth)| {
        let (number, state) = PersistentState::decode(slot).ok()?;
        Some((number, nth, state))
    });
    slots.max_by_key(|(number, _, _)| *number)
}

/// The origin of the member with this store; `None` if no intact file has it.
pub fn saved_origin(disk: &dyn Disk, root: &Path) -> Option<u64> {
    let bytes = disk.read_whole(&StateFile::path(root)).ok().flatten().unwrap_or_default();
    newest_slot(&bytes).map(|(_, _, state)| state.origin).or_else(|| copied_origin(disk, root))
}

fn origin_path(root: &Path) -> PathBuf {
    root.join("raft").join("origin")
}

fn encode_origin(origin: u64) -> Vec<u8> {
    let origin = origin.to_be_bytes();
    [&origin[..], &crc32fast::hash(&origin).to_be_bytes()].concat()
}

fn copied_origin(disk: &dyn Disk, root: &Path) -> Option<u64> {
    let bytes = disk.read_whole(&origin_path(root)).ok()??;
    WireReader(&bytes).u64().ok().filter(|origin| encode_origin(*origin) == bytes)
}

/// The open file `raft/state`.
#[derive(Debug)]
pub(crate) struct StateFile {
    file: Arc<dyn DiskFile>,
    number: u64,
    /// The number of the slot that is synced.
    durable: u64,
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// The origin of the last write in this run.
    origin: Option<u64>,
}

impl StateFile {
    pub(crate) fn path(root: &Path) -> PathBuf {
        root.join("raft").join("state")
    }

    /// Reads the newest valid slot. `None` if there is no file.
    pub(crate) fn read(
        disk: &Arc<dyn Disk>,
        root: &Path,
    ) -> Result<Option<(Self, PersistentState)>, OpenError> {
        let path = Self::path(root);
        let Some(bytes) = disk.read_whole(&path)? else { return Ok(None) };
        let Some((number, durable, state)) = newest_slot(&bytes) else {
            return Err(OpenError::Broken {
                path,
                cause: "both slots have a wrong checksum".to_owned(),
            });
        };
        let file = disk.open(&path)?;
        // The state may be only in the page cache. Sync it before anything relies on it.
        file.sync()?;
        let (disk, root) = (disk.clone(), root.to_owned());
        Ok(Some((Self { file, number, durable, disk, root, origin: None }, state)))
    }

    /// Creates the file with `state` in it, and syncs it.
    pub(crate) fn create(
        disk: &Arc<dyn Disk>,
        root: &Path,
        state: &PersistentState,
    ) -> DiskResult<Self> {
        let (path, new) = (Self::path(root), root.join("raft").join("state.new"));
        disk.remove(&new)?;
        let file = disk.create(&new, SLOT_LEN * SLOT_COUNT, FileAllocation::Reserved)?;
        let mut made = Self {
            file,
            number: 0,
            durable: 1,
            disk: disk.clone(),
            root: root.to_owned(),
            origin: None,
        };
        made.write(state, true)?;
        // The rename makes the file appear complete or not at all.
        disk.rename(&new, &path)?;
        disk.sync_dir(&root.join("raft"))?;
        disk.sync_dir(root)?;
        made.file = disk.open(&path)?;
        Ok(made)
    }

    /// Writes the state. `durably` syncs it, which is needed for votes and everything else that
    /// others rely on.
    pub(crate) fn write(&mut self, state: &PersistentState, durably: bool) -> DiskResult<()> {
        let slot = 1 - self.durable;
        self.file.write_at(&state.encode(self.number + 1), slot * SLOT_LEN)?;
        self.number += 1;
        if durably {
            // Raft must have saved a term or a vote before it goes on (section 5.1 of the paper).
            block_in_place(|| self.file.sync())?;
            self.durable = slot;
        }
        // A failure is no error, because a member must start on a full disk, too.
        if self.origin.replace(state.origin) != Some(state.origin)
            && block_in_place(|| copied_origin(&*self.disk, &self.root)) != Some(state.origin)
            && let Err(error) = block_in_place(|| {
                self.disk.replace(&origin_path(&self.root), &encode_origin(state.origin))
            })
        {
            skua_coverage::warn!(%error, "the group's origin has no copy until the next start");
        }
        Ok(())
    }
}
