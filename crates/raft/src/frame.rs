//! The frames that the members of a group send to each other.
//!
//! ```text
//! | 4 "SKRF" | 1 version | 1 kind | 2 zeros | 8 group | 8 origin | 8 life | 8 from | 8 to |
//! | 4 length of the body | 4 CRC of everything else | body |
//! ```
//! Readers ignore the two zeros, so a later release can name the newest version that it knows there.
//! The origin is `u64::MAX` while it is not settled. On a stream, [`frame_len`] reads the
//! length of a frame from its head.

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use skua_store::ExpiredQueue;

use crate::error::{FRAME_LEN_MAX, FrameError};
use crate::log::{DataHeader, kind_of};
use crate::members::{Membership, MembershipChange};
use crate::slot::{EntryKind, FILLER_HEADER_LEN, FLAG_FILE_END};
use crate::wire::{WireReader, put_short, put_words};

pub const FRAME_HEADER_LEN: usize = 56;
const MAGIC: &[u8; 4] = b"SKRF";
const FORMAT_VERSION: u8 = 1;
const KIND_RAFT: u8 = 2;
const ENTRIES_MAX: usize = 1 << 16;
const CONTEXT_LEN_MAX: usize = 64;
/// A frame refers to the data of an entry from this length on. Shorter data is faster to copy.
const SHARED_LEN_MIN: usize = 16 << 10;
/// The origin in the frames of a member that has no settled one.
pub(crate) const NO_ORIGIN: u64 = u64::MAX;

/// A frame to send. The frames for all followers share the data of long entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingFrame {
    /// All bytes but those of `shared`.
    own: Vec<u8>,
    shared: Vec<SharedData>,
}

/// The data of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SharedData {
    /// The number of the frame's own bytes before it.
    at: usize,
    bytes: Bytes,
    crc: u32,
}

impl From<Vec<u8>> for OutgoingFrame {
    fn from(own: Vec<u8>) -> Self {
        Self { own, shared: Vec::new() }
    }
}

impl OutgoingFrame {
    /// The length on the wire, in bytes.
    pub fn encoded_len(&self) -> usize {
        self.own.len() + self.shared.iter().map(|data| data.bytes.len()).sum::<usize>()
    }

    /// The bytes on the wire, in their order. A slice may be empty.
    pub fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let mut from = 0;
        let pairs = self.shared.iter().flat_map(move |data| {
            [&self.own[std::mem::replace(&mut from, data.at)..data.at], &data.bytes[..]]
        });
        pairs.chain([&self.own[self.shared.last().map_or(0, |data| data.at)..]])
    }

    /// A copy of the bytes on the wire.
    pub fn to_vec(&self) -> Vec<u8> {
        Vec::from_iter(self.slices()).concat()
    }

    /// Fills in the length and the [`checksum`]. Shared data is not read again for that, so
    /// damage to it also makes the checksum of the frame wrong.
    fn finish(&mut self) {
        let len = (self.encoded_len() - FRAME_HEADER_LEN) as u32;
        self.own[48..52].copy_from_slice(&len.to_be_bytes());
        let (mut hasher, mut from) = (crc32fast::Hasher::new(), FRAME_HEADER_LEN);
        hasher.update(&self.own[..FRAME_HEADER_LEN - 4]);
        for SharedData { at, bytes, crc } in &self.shared {
            hasher.update(&self.own[std::mem::replace(&mut from, *at)..*at]);
            hasher.combine(&crc32fast::Hasher::new_with_initial_len(*crc, bytes.len() as u64));
        }
        hasher.update(&self.own[from..]);
        self.own[52..56].copy_from_slice(&hasher.finalize().to_be_bytes());
    }
}

/// The sender, the receiver, and the log that the sender has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub group: u64,
    pub origin: u64,
    pub incarnation: u64,
    pub from: u64,
    pub to: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FrameBody {
    Hello(PeerHello),
    Raft(Message),
    /// The leader's last committed entry and the members. The receiver is to copy the log up to
    /// there.
    Offer(SnapshotOffer),
    /// The sender's log ends at `last`. Later entries that the sender acknowledged are lost.
    EntriesLost {
        term: u64,
        last: u64,
    },
    /// Asks the leader for its last entry. A member that has the log up to there misses no
    /// acknowledged entry.
    AskLastEntry,
    LastEntry {
        term: u64,
        last: u64,
    },
    /// Asks for bytes of the commit log between these offsets.
    WantBytes {
        at: u64,
        until: u64,
    },
    Chunk(SnapshotChunk),
    /// The sender no longer has the bytes that were asked for. The receiver's log must start at
    /// `min`. `ended` lists the queues whose messages are all before that offset.
    StartAt {
        min: u64,
        ended: Vec<ExpiredQueue>,
    },
    /// The receiver is not a member since the committed entry `at`.
    Removed {
        at: u64,
    },
    /// Asks in which life the receiver heard the sender before this one.
    AskLastIncarnation,
    LastIncarnation(LastIncarnation),
    /// The sender's disk is full, fails or is slow.
    Degraded,
    /// The sender has been told to stop, so it should not lead again.
    Leaves,
}

/// The answer to [`FrameBody::AskLastIncarnation`], with the end of the answering member's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastIncarnation {
    /// The life of the member that asked.
    pub asked: u64,
    /// The newest earlier life in which that member was heard; 0 if there was none.
    pub known: u64,
    /// The term of the member that answers.
    pub term: u64,
    /// Term and index of the last entry of the member that answers.
    pub log_end: (u64, u64),
    /// True if no leader has ever added an entry to that log.
    pub is_new: bool,
}

/// The greeting that every member sends to all others every second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerHello {
    /// A hash of the list of peers that the sender was started with.
    pub peers: u64,
    pub term: u64,
    /// The first and the last entry of the sender's log.
    pub first: u64,
    pub last: u64,
    pub first_members: Membership,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SnapshotOffer {
    /// The library's message, without the addresses of the members.
    pub message: Message,
    pub members: Membership,
    pub first_members: Membership,
    /// The offset in the commit log at which the last committed entry ends.
    pub end: u64,
}

/// Whole records of the commit log, or the filler at the end of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotChunk {
    pub at: u64,
    pub len: u32,
    pub flags: u8,
    pub data: Vec<u8>,
}

/// The length of the frame that starts with `head`, which has [`FRAME_HEADER_LEN`] bytes.
pub fn frame_len(head: &[u8]) -> Result<usize, FrameError> {
    let mut reader = WireReader(head);
    if reader.take(4)? != MAGIC {
        return Err(FrameError::Malformed("not a frame"));
    }
    let version = reader.u8()?;
    if version != FORMAT_VERSION {
        return Err(FrameError::Version(version));
    }
    reader.take(43)?;
    let len = FRAME_HEADER_LEN + reader.u32()? as usize;
    if len > FRAME_LEN_MAX { Err(FrameError::TooLong(len)) } else { Ok(len) }
}

/// True if a frame has entries or a heartbeat of `term`, or the answer to them. The receiver of
/// such a frame need not save a term or a vote, so it does not wait for a disk. The frame itself is
/// not checked.
pub fn is_append_or_heartbeat(frame: &[u8], term: u64) -> bool {
    let kinds = [
        MessageType::MsgAppend,
        MessageType::MsgAppendResponse,
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
    ];
    let message =
        frame.get(FRAME_HEADER_LEN..FRAME_HEADER_LEN + 10).filter(|_| frame[5] == KIND_RAFT);
    message.is_some_and(|message| {
        kinds.iter().any(|kind| *kind as u8 == message[0]) && message[2..] == term.to_be_bytes()
    })
}

pub(crate) fn encode(head: &FrameHeader, body: &FrameBody) -> OutgoingFrame {
    let (mut out, mut shared) = (Vec::with_capacity(FRAME_HEADER_LEN + 128), Vec::new());
    out.extend(MAGIC);
    out.extend([FORMAT_VERSION, kind(body), 0, 0]);
    put_words(&mut out, &[head.group, head.origin, head.incarnation, head.from, head.to]);
    out.extend([0; 8]);
    match body {
        FrameBody::Hello(hello) => {
            put_words(&mut out, &[hello.peers, hello.term, hello.first, hello.last]);
            hello.first_members.encode(&mut out);
        }
        FrameBody::Raft(message) => encode_message(message, &mut out, &mut shared),
        FrameBody::Offer(offer) => {
            encode_message(&offer.message, &mut out, &mut shared);
            let metadata = offer.message.get_snapshot().get_metadata();
            put_words(&mut out, &[metadata.index, metadata.term, offer.end]);
            offer.members.encode(&mut out);
            offer.first_members.encode(&mut out);
        }
        FrameBody::EntriesLost { term, last } | FrameBody::LastEntry { term, last } => {
            put_words(&mut out, &[*term, *last]);
        }
        FrameBody::AskLastEntry
        | FrameBody::AskLastIncarnation
        | FrameBody::Degraded
        | FrameBody::Leaves => {}
        FrameBody::LastIncarnation(answer) => {
            let LastIncarnation { asked, known, term, log_end, is_new } = *answer;
            put_words(&mut out, &[asked, known, term, log_end.0, log_end.1]);
            out.push(u8::from(is_new));
        }
        FrameBody::Removed { at } => out.extend(at.to_be_bytes()),
        FrameBody::WantBytes { at, until } => put_words(&mut out, &[*at, *until]),
        FrameBody::Chunk(chunk) => {
            out.extend(chunk.at.to_be_bytes());
            out.extend(chunk.len.to_be_bytes());
            out.push(chunk.flags);
            out.extend(&chunk.data);
        }
        FrameBody::StartAt { min, ended } => {
            out.extend(min.to_be_bytes());
            for (topic, queue_id, next) in ended.iter().flat_map(ExpiredQueue::to_rows) {
                put_short(&mut out, topic.as_bytes());
                out.extend(queue_id.to_be_bytes());
                out.extend(next.to_be_bytes());
            }
        }
    }
    let mut frame = OutgoingFrame { own: out, shared };
    frame.finish();
    frame
}

/// CRC of the whole frame except the CRC itself. The head is included, because a wrong head does as
/// much harm as a wrong body.
fn checksum(frame: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&frame[..FRAME_HEADER_LEN - 4]);
    hasher.update(&frame[FRAME_HEADER_LEN..]);
    hasher.finalize()
}

fn kind(body: &FrameBody) -> u8 {
    match body {
        FrameBody::Hello(_) => 1,
        FrameBody::Raft(_) => KIND_RAFT,
        FrameBody::Offer(_) => 3,
        FrameBody::EntriesLost { .. } => 4,
        FrameBody::AskLastEntry => 5,
        FrameBody::LastEntry { .. } => 6,
        FrameBody::WantBytes { .. } => 7,
        FrameBody::Chunk(_) => 8,
        FrameBody::StartAt { .. } => 9,
        FrameBody::Removed { .. } => 10,
        FrameBody::AskLastIncarnation => 11,
        FrameBody::LastIncarnation(_) => 12,
        FrameBody::Degraded => 13,
        FrameBody::Leaves => 14,
    }
}

/// The data of entries is not copied, but refers to `frame`.
pub(crate) fn decode(frame: &Bytes) -> Result<(FrameHeader, FrameBody), FrameError> {
    if frame_len(frame)? != frame.len() {
        return Err(FrameError::Malformed("length"));
    }
    let mut reader = WireReader(frame);
    reader.take(5)?;
    let kind = reader.u8()?;
    reader.take(2)?;
    let head = FrameHeader {
        group: reader.u64()?,
        origin: reader.u64()?,
        incarnation: reader.u64()?,
        from: reader.u64()?,
        to: reader.u64()?,
    };
    reader.u32()?;
    let crc = reader.u32()?;
    if crc != checksum(frame) {
        return Err(FrameError::Checksum);
    }
    let body = match kind {
        1 => FrameBody::Hello(PeerHello {
            peers: reader.u64()?,
            term: reader.u64()?,
            first: reader.u64()?,
            last: reader.u64()?,
            first_members: Membership::decode(&mut reader)?,
        }),
        KIND_RAFT => FrameBody::Raft(decode_message(frame, &mut reader, &head)?),
        3 => FrameBody::Offer(decode_offer(frame, &mut reader, &head)?),
        4 => FrameBody::EntriesLost { term: reader.u64()?, last: reader.u64()? },
        5 => FrameBody::AskLastEntry,
        6 => FrameBody::LastEntry { term: reader.u64()?, last: reader.u64()? },
        7 => FrameBody::WantBytes { at: reader.u64()?, until: reader.u64()? },
        8 => {
            let chunk = SnapshotChunk {
                at: reader.u64()?,
                len: reader.u32()?,
                flags: reader.u8()?,
                data: std::mem::take(&mut reader.0).to_vec(),
            };
            check_length(chunk.at, chunk.len, chunk.flags, chunk.data.len())?;
            FrameBody::Chunk(chunk)
        }
        9 => {
            let min = reader.u64()?;
            let mut ended = Vec::new();
            while !reader.0.is_empty() {
                let topic = reader.string(usize::from(u16::MAX))?;
                let (queue_id, next) = (reader.u32()?, reader.u64()?);
                if next > u64::MAX / 64 {
                    return Err(FrameError::Malformed("queue offset"));
                }
                ended.push((topic, queue_id, next));
            }
            FrameBody::StartAt { min, ended: ExpiredQueue::from_rows(ended) }
        }
        10 => FrameBody::Removed { at: reader.u64()? },
        11 => FrameBody::AskLastIncarnation,
        12 => FrameBody::LastIncarnation(LastIncarnation {
            asked: reader.u64()?,
            known: reader.u64()?,
            term: reader.u64()?,
            log_end: (reader.u64()?, reader.u64()?),
            is_new: reader.bool()?,
        }),
        13 => FrameBody::Degraded,
        14 => FrameBody::Leaves,
        kind => return Err(FrameError::UnknownKind(kind)),
    };
    reader.end()?;
    Ok((head, body))
}

fn encode_message(message: &Message, out: &mut Vec<u8>, shared: &mut Vec<SharedData>) {
    out.push(message.get_msg_type() as u8);
    out.push(u8::from(message.reject));
    let words = [
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.request_snapshot,
        message.reject_hint,
        message.priority as u64,
    ];
    put_words(out, &words);
    put_short(out, &message.context);
    out.extend((message.entries.len() as u32).to_be_bytes());
    let lens = message.entries.iter().map(|entry| entry.data.len());
    out.reserve(lens.map(|len| if len < SHARED_LEN_MIN { len + 64 } else { 64 }).sum());
    for entry in message.entries.iter() {
        let kind = kind_of(entry);
        out.push(kind as u8);
        out.extend(entry.term.to_be_bytes());
        put_short(out, &entry.context);
        let data: &[u8] = if kind == EntryKind::Data { &entry.data } else { &[] };
        out.extend((data.len() as u32).to_be_bytes());
        if data.len() >= SHARED_LEN_MIN
            && let Ok(DataHeader { crc, .. }) = DataHeader::decode(&entry.context)
        {
            shared.push(SharedData { at: out.len(), bytes: entry.data.clone(), crc });
        } else {
            out.extend(data);
        }
    }
}

/// The kinds of message that a peer may send. The library uses the other kinds only within a
/// member.
fn message_type(code: u8) -> Option<MessageType> {
    use MessageType::*;
    let allowed = [
        MsgAppend,
        MsgAppendResponse,
        MsgRequestVote,
        MsgRequestVoteResponse,
        MsgSnapshot,
        MsgHeartbeat,
        MsgHeartbeatResponse,
        MsgTimeoutNow,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
    ];
    allowed.into_iter().find(|allowed| *allowed as u8 == code)
}

fn decode_message(
    frame: &Bytes,
    reader: &mut WireReader<'_>,
    head: &FrameHeader,
) -> Result<Message, FrameError> {
    let kind = message_type(reader.u8()?).ok_or(FrameError::Malformed("kind of message"))?;
    let mut message = Message { from: head.from, to: head.to, ..Message::default() };
    message.set_msg_type(kind);
    message.reject = reader.bool()?;
    message.term = reader.u64()?;
    message.log_term = reader.u64()?;
    message.index = reader.u64()?;
    message.commit = reader.u64()?;
    message.commit_term = reader.u64()?;
    message.request_snapshot = reader.u64()?;
    message.reject_hint = reader.u64()?;
    message.priority = reader.u64()? as i64;
    message.context = reader.short(CONTEXT_LEN_MAX)?.to_vec().into();
    let count = reader.u32()? as usize;
    let wrong = |cause| Err(FrameError::Malformed(cause));
    if count > ENTRIES_MAX || (count > 0 && kind != MessageType::MsgAppend) {
        return wrong("entries in a message that cannot have any");
    }
    if message.term == 0 || message.index > u64::MAX / 2 || message.commit > u64::MAX / 2 {
        return wrong("impossible term or index");
    }
    let mut entries = Vec::with_capacity(count.min(1024));
    let (mut term, mut end) = (message.log_term, None);
    for nth in 0..count as u64 {
        let entry = decode_entry(frame, reader, message.index + 1 + nth, &mut end)?;
        if entry.term < term || entry.term > message.term {
            return wrong("terms are out of order");
        }
        term = entry.term;
        entries.push(entry);
    }
    message.set_entries(entries.into());
    Ok(message)
}

fn decode_entry(
    frame: &Bytes,
    reader: &mut WireReader<'_>,
    index: u64,
    end: &mut Option<u64>,
) -> Result<Entry, FrameError> {
    let wrong = |cause| Err(FrameError::Malformed(cause));
    let Some(kind) = EntryKind::of(reader.u8()?) else { return wrong("kind of entry") };
    let mut entry = Entry { index, term: reader.u64()?, ..Entry::default() };
    let context = reader.short(MembershipChange::ENCODED_LEN_MAX)?;
    let len = reader.u32()? as usize;
    let data = reader.take(len)?;
    match kind {
        EntryKind::Empty if context.is_empty() && data.is_empty() => {}
        EntryKind::Change if data.is_empty() => {
            MembershipChange::decode(context)?;
            entry.set_entry_type(EntryType::EntryConfChange);
        }
        EntryKind::Data => {
            let header = DataHeader::decode(context)?;
            check_length(header.at, header.len, header.flags, data.len())?;
            if header.len == 0 || end.is_some_and(|end| end != header.at) {
                return wrong("entries are not consecutive");
            }
            if header.crc != crc32fast::hash(data) {
                return Err(FrameError::Checksum);
            }
            *end = Some(header.at + u64::from(header.len));
        }
        EntryKind::Empty | EntryKind::Change => {
            return wrong("an entry of this kind cannot have bytes");
        }
    }
    entry.context = context.to_vec().into();
    entry.data = frame.slice_ref(data);
    Ok(entry)
}

/// Checks that `data` bytes are what is sent for a range of `len` bytes in the log.
fn check_length(at: u64, len: u32, flags: u8, data: usize) -> Result<(), FrameError> {
    let fits = match flags {
        0 => data == len as usize,
        FLAG_FILE_END => data == FILLER_HEADER_LEN && len as usize >= FILLER_HEADER_LEN,
        _ => false,
    };
    if fits && at <= u64::MAX / 2 { Ok(()) } else { Err(FrameError::Malformed("length of bytes")) }
}

fn decode_offer(
    frame: &Bytes,
    reader: &mut WireReader<'_>,
    head: &FrameHeader,
) -> Result<SnapshotOffer, FrameError> {
    let mut message = decode_message(frame, reader, head)?;
    if message.get_msg_type() != MessageType::MsgSnapshot {
        return Err(FrameError::Malformed("an offer with another kind of message"));
    }
    let (index, term, end) = (reader.u64()?, reader.u64()?, reader.u64()?);
    let members = Membership::decode(reader)?;
    let first_members = Membership::decode(reader)?;
    let metadata = message.mut_snapshot().mut_metadata();
    metadata.index = index;
    metadata.term = term;
    metadata.set_conf_state(members.conf_state());
    if index == 0 || term == 0 || members.is_empty() || end > u64::MAX / 2 {
        return Err(FrameError::Malformed("an offer without an entry or members"));
    }
    Ok(SnapshotOffer { message, members, first_members, end })
}

#[cfg(test)]
mod tests;
