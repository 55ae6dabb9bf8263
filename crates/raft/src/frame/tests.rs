//! Encodes and decodes frames, and checks that damaged frames are refused.

use skua_protocol::{QueueId, QueueOffset};
use skua_seeds::{Random, number};

use super::*;
use crate::options::{Peer, PeerId};

const HEAD: FrameHeader = FrameHeader { group: 5, origin: 0, incarnation: 3, from: 2, to: 1 };

fn encode(head: &FrameHeader, body: &FrameBody) -> Vec<u8> {
    super::encode(head, body).to_vec()
}

fn decode(frame: &[u8]) -> Result<(FrameHeader, FrameBody), FrameError> {
    super::decode(&Bytes::copy_from_slice(frame))
}

fn members() -> Membership {
    let peer = |id| Peer { id: PeerId(id), address: format!("host{id}:40911") };
    Membership::of(&[peer(1), peer(2), peer(3)])
}

fn data(index: u64, at: u64, bytes: &[u8]) -> Entry {
    let (len, crc) = (bytes.len() as u32, crc32fast::hash(bytes));
    let header = DataHeader { at, len, flags: 0, messages: 1, crc };
    Entry {
        index,
        term: 4,
        data: bytes.to_vec().into(),
        context: header.encode().into(),
        ..Entry::default()
    }
}

fn change(index: u64) -> Entry {
    let change =
        MembershipChange::AddLearner(Peer { id: PeerId(4), address: "[::1]:40914".to_owned() });
    let mut entry = Entry { index, term: 4, context: change.encode().into(), ..Entry::default() };
    entry.set_entry_type(EntryType::EntryConfChange);
    entry
}

fn append() -> Message {
    let mut message =
        Message { from: 2, to: 1, term: 4, index: 9, log_term: 3, commit: 8, ..Message::default() };
    message.set_msg_type(MessageType::MsgAppend);
    let empty = Entry { index: 10, term: 4, ..Entry::default() };
    let entries = vec![empty, data(11, 4000, b"record"), change(12), data(13, 4006, b"another")];
    message.set_entries(entries.into());
    message
}

fn bodies() -> Vec<FrameBody> {
    let mut snapshot = Message { from: 2, to: 1, term: 4, ..Message::default() };
    snapshot.set_msg_type(MessageType::MsgSnapshot);
    let metadata = snapshot.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (17, 4);
    metadata.set_conf_state(members().conf_state());
    let mut vote = Message { from: 2, to: 1, term: 4, ..Message::default() };
    vote.set_msg_type(MessageType::MsgRequestVote);
    vote.context = b"CampaignTransfer".to_vec().into();
    vote.priority = -1;
    let ended = ExpiredQueue {
        topic: "T".to_owned(),
        queue_id: QueueId(1),
        next: QueueOffset(9),
        is_batch: true,
    };
    vec![
        FrameBody::Removed { at: 7 },
        FrameBody::AskLastIncarnation,
        FrameBody::Degraded,
        FrameBody::Leaves,
        FrameBody::LastIncarnation(LastIncarnation {
            asked: 5,
            known: 4,
            term: 3,
            log_end: (2, 9),
            is_new: true,
        }),
        FrameBody::Hello(PeerHello {
            peers: 1,
            term: 2,
            first: 1,
            last: 3,
            first_members: members(),
        }),
        FrameBody::Raft(append()),
        FrameBody::Raft(vote),
        FrameBody::Offer(SnapshotOffer {
            message: snapshot,
            members: members(),
            first_members: members(),
            end: 77,
        }),
        FrameBody::EntriesLost { term: 4, last: 5 },
        FrameBody::AskLastEntry,
        FrameBody::LastEntry { term: 4, last: 5 },
        FrameBody::WantBytes { at: 4096, until: 8192 },
        FrameBody::Chunk(SnapshotChunk { at: 4096, len: 3, flags: 0, data: b"abc".to_vec() }),
        FrameBody::Chunk(SnapshotChunk {
            at: 4096,
            len: 300,
            flags: FLAG_FILE_END,
            data: vec![1; FILLER_HEADER_LEN],
        }),
        FrameBody::StartAt { min: 4096, ended: vec![ended] },
    ]
}

#[test]
fn every_frame_comes_back_as_it_was() {
    for body in bodies() {
        let frame = encode(&HEAD, &body);
        assert_eq!(frame_len(&frame[..FRAME_HEADER_LEN]), Ok(frame.len()));
        assert_eq!(decode(&frame), Ok((HEAD, body)));
    }
}

#[test]
fn what_is_append_or_heartbeat_is_told_from_the_first_bytes() {
    let is_one = |body: &FrameBody, term| is_append_or_heartbeat(&encode(&HEAD, body), term);
    assert!(is_one(&FrameBody::Raft(append()), 4));
    assert!(
        !is_one(&FrameBody::Raft(append()), 3),
        "another term may have to be noted on the disk"
    );
    let found: Vec<_> = bodies().into_iter().filter(|body| is_one(body, 4)).collect();
    assert_eq!(found, [FrameBody::Raft(append())]);
    let frame = encode(&HEAD, &FrameBody::Raft(append()));
    assert!((0..FRAME_HEADER_LEN + 10).all(|len| !is_append_or_heartbeat(&frame[..len], 4)));
}

#[test]
fn bytes_that_are_no_frame_are_refused_whatever_they_are() {
    let seeds = number("SEEDS").unwrap_or(200_000);
    let frames: Vec<_> = bodies().iter().map(|body| encode(&HEAD, body)).collect();
    let mut random = Random(1);
    let mut taken = 0;
    for _ in 0..seeds {
        let mut frame = frames[random.below(frames.len() as u64) as usize].clone();
        for _ in 0..1 + random.below(4) {
            let at = random.below(frame.len() as u64) as usize;
            match random.below(4) {
                0 => frame[at] = random.below(256) as u8,
                1 => frame[at] = [0, 1, 0x7f, 0x80, 0xff][random.below(5) as usize],
                2 => frame.truncate(at.max(1)),
                _ => frame.insert(at, random.below(256) as u8),
            }
        }
        if frame.len() >= FRAME_HEADER_LEN && random.below(4) > 0 {
            // A sender that sets the right length and checksum.
            let len = (frame.len() - FRAME_HEADER_LEN) as u32;
            frame[48..52].copy_from_slice(&len.to_be_bytes());
            let crc = checksum(&frame);
            frame[52..56].copy_from_slice(&crc.to_be_bytes());
        }
        if let Ok((head, body)) = decode(&frame) {
            taken += 1;
            // A changed frame that is accepted must decode to what it says.
            assert_eq!(decode(&encode(&head, &body)), Ok((head, body)));
        }
    }
    assert!(taken > 0, "no changed frame was taken");
}

#[test]
fn entries_must_follow_each_other_and_be_what_they_say() {
    let refused = |message: Message| decode(&encode(&HEAD, &FrameBody::Raft(message))).is_err();
    let with = |entries: Vec<Entry>| {
        let mut message = append();
        message.set_entries(entries.into());
        message
    };
    assert!(!refused(with(vec![data(10, 4000, b"record")])));
    let mut torn = data(10, 4000, b"record");
    torn.data = b"recorD".to_vec().into();
    assert!(refused(with(vec![torn])), "another checksum");
    let apart = vec![data(10, 4000, b"record"), data(11, 4007, b"another")];
    assert!(refused(with(apart)), "a hole in the log");
    let mut late = data(10, 4000, b"record");
    late.term = 5;
    assert!(refused(with(vec![late])), "of a later term than the message");
    for kind in [MessageType::MsgPropose, MessageType::MsgHup, MessageType::MsgReadIndex] {
        let mut message = append();
        message.set_entries(Vec::new().into());
        message.set_msg_type(kind);
        assert!(refused(message), "no peer may send {kind:?}");
    }
}

#[test]
fn the_data_of_a_long_entry_is_copied_neither_into_a_frame_nor_out_of_it() {
    let (mut message, mut at) = (append(), 0);
    let lens = [SHARED_LEN_MIN, 100, 3 * SHARED_LEN_MIN + 1, SHARED_LEN_MIN];
    let entries = lens.into_iter().zip(message.index + 1..).map(|(len, index)| {
        let data = Bytes::from_iter((0..len).map(|nth| (nth as u64 * index % 251) as u8));
        let crc = crc32fast::hash(&data);
        let context =
            DataHeader { at, len: len as u32, flags: 0, messages: 1, crc }.encode().into();
        at += len as u64;
        Entry { index, term: message.term, context, data, ..Entry::default() }
    });
    message.entries = Vec::from_iter(entries).into();
    let sent = super::encode(&HEAD, &FrameBody::Raft(message.clone()));
    for entry in message.entries.iter() {
        let is_shared = sent.slices().any(|slice| slice.as_ptr() == entry.data.as_ptr());
        assert_eq!(is_shared, entry.data.len() >= SHARED_LEN_MIN);
    }
    let frame = Bytes::from(sent.to_vec());
    assert_eq!(frame.len(), sent.encoded_len());
    let Ok((HEAD, FrameBody::Raft(read))) = super::decode(&frame) else { panic!("not read") };
    assert_eq!(read, message);
    assert!(read.entries.iter().all(|entry| frame.as_ptr_range().contains(&entry.data.as_ptr())));
}
