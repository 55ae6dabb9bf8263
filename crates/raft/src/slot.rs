//! The index's data about one entry, and its layout.
//!
//! ```text
//! | 8 term | 8 physical offset | 4 length | 1 kind | 1 flags | 2 messages | 4 CRC of the entry |
//! | 4 CRC of the entry's index and of all fields before |
//! ```
//! The CRC includes the entry's index, so that an old slot is never taken for another entry's slot.

pub(crate) const SLOT_LEN: usize = 32;

/// The kind of an entry. Files and frames have its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// Consecutive records of the commit log.
    Data = 1,
    /// The empty entry that a new leader adds first.
    Empty = 2,
    /// A change of the members. Its bytes are in `raft/conf`.
    Change = 3,
}

impl EntryKind {
    pub(crate) fn of(code: u8) -> Option<Self> {
        [Self::Data, Self::Empty, Self::Change].into_iter().find(|kind| *kind as u8 == code)
    }
}

/// Flag of an entry that is the end of a commit log file. Only the head of the filler is sent.
pub(crate) const FLAG_FILE_END: u8 = 1;
/// Bytes of a filler's head.
pub(crate) const FILLER_HEADER_LEN: usize = 8;

/// The index's data about one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexSlot {
    pub term: u64,
    pub at: u64,
    /// Bytes in the commit log; 0 unless the entry is of the kind `Data`.
    pub len: u32,
    pub kind: EntryKind,
    pub flags: u8,
    pub messages: u16,
    /// CRC of the bytes that are sent.
    pub crc: u32,
}

impl IndexSlot {
    pub(crate) fn end(&self) -> u64 {
        self.at + u64::from(self.len)
    }

    /// The number of bytes that are sent.
    pub(crate) fn data_len(&self) -> usize {
        if self.flags & FLAG_FILE_END != 0 { FILLER_HEADER_LEN } else { self.len as usize }
    }

    pub(crate) fn encode(&self, index: u64) -> [u8; SLOT_LEN] {
        let mut out = [0; SLOT_LEN];
        out[..8].copy_from_slice(&self.term.to_be_bytes());
        out[8..16].copy_from_slice(&self.at.to_be_bytes());
        out[16..20].copy_from_slice(&self.len.to_be_bytes());
        out[20] = self.kind as u8;
        out[21] = self.flags;
        out[22..24].copy_from_slice(&self.messages.to_be_bytes());
        out[24..28].copy_from_slice(&self.crc.to_be_bytes());
        let crc = slot_crc(index, &out[..28]);
        out[28..].copy_from_slice(&crc.to_be_bytes());
        out
    }

    /// `None` if the bytes are not the slot of the entry `index`.
    pub(crate) fn decode(index: u64, bytes: &[u8; SLOT_LEN]) -> Option<Self> {
        let (content, crc) = bytes.split_at(28);
        if slot_crc(index, content).to_be_bytes() != crc {
            return None;
        }
        let u64_at = |at: usize| content[at..at + 8].try_into().map(u64::from_be_bytes).ok();
        let u32_at = |at: usize| content[at..at + 4].try_into().map(u32::from_be_bytes).ok();
        Some(Self {
            term: u64_at(0)?,
            at: u64_at(8)?,
            len: u32_at(16)?,
            kind: EntryKind::of(content[20])?,
            flags: content[21],
            messages: u16::from_be_bytes([content[22], content[23]]),
            crc: u32_at(24)?,
        })
    }
}

fn slot_crc(index: u64, content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&index.to_be_bytes());
    hasher.update(content);
    hasher.finalize()
}
