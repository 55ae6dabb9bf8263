//! The bytes between a master and its slave (Java: `DefaultHAService`), and the extensions that two
//! Skua brokers use.
//!
//! ```text
//! slave to master, words of 8 bytes, big-endian:
//!   >= 0   the offset up to which the slave has the log; the first one asks where to start
//!   -1     no meaning; Java ignores it
//! master to slave, frames:
//!   | 8 physical offset | 4 size | size bytes of the log |        size 0 is a heartbeat
//! ```
//! A Skua slave starts with three words of -1, the *knock*, which a Java master ignores. A Skua
//! master answers with a frame at the offset `CONTROL_FRAME_OFFSET`, which no log has. Then both use
//! the extensions:
//!
//! ```text
//! slave, once, words: INTRODUCTION | broker id | broker group | file size | first offset | end
//!                     | start of the checked tail | CRC of the tail | where to start
//! master, frames at CONTROL_OFFSET: | 1 kind | ... |   7 hello, 2 refusal, 3 acceptance
//! ```
//! A hello begins with the newest `PROTOCOL_VERSION` that the master knows. Both sides use format 1 unless the
//! slave asks for a later one, which it may do only if the hello offers it.
//!
//! If a master accepts only brokers that have its account, its hello ends with a nonce. The slave
//! answers the nonce before it introduces itself (see [`crate::auth`]):
//!
//! ```text
//! slave, words: PROOF | 4 words of the answer
//! ```
//! A master with a replica set id appends it to its hello. The slave then sends its own id, or 0.
//! If the ids differ, the master sends no log. It refuses the slave, or tells it to adopt the id
//! (a frame of kind 6).
//!
//! ```text
//! slave, words: REPLICA_SET | id
//! ```
//! In controller mode the slave then sends the word `EPOCH_REQUEST_MAGIC`. The master sends two more kinds of
//! frames: 4 its epochs, 5 its confirm offset. Java's brokers use other frames in this mode; those
//! are in `auto_switch.rs`.

pub(crate) mod auto_switch;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use skua_protocol::ReplicaSetId;

use crate::auth::Nonce;
use crate::{EpochStart, Epochs, LogRange};

/// Bytes of one report from a slave.
pub(crate) const OFFSET_REPORT_LEN: usize = 8;
/// Bytes before a frame's content.
pub(crate) const HEADER_LEN: usize = 12;
/// The most bytes of a frame's content. Java sends `haTransferBatchSize` bytes, 32 KiB by default.
pub(crate) const FRAME_LEN_MAX: usize = 64 << 20;
/// The number of words of -1 that a Skua slave starts with.
pub(crate) const PREAMBLE_WORDS: usize = 3;
/// The offset of frames that are not about the log. Its last bytes are the text "SKUA" and a 1.
pub(crate) const CONTROL_FRAME_OFFSET: i64 = i64::MIN + 0x53_4b55_4101;
/// The word that starts the introduction of a Skua slave.
pub(crate) const HANDSHAKE_MAGIC: i64 = i64::MIN + 0x53_4b55_4102;
/// The number of words after [`HANDSHAKE_MAGIC`].
pub(crate) const HANDSHAKE_WORDS: usize = 8;
/// The word that starts a slave's answer to the master's nonce. Four words follow.
pub(crate) const AUTH_PROOF_MAGIC: i64 = i64::MIN + 0x53_4b55_4103;
/// The word before the replica set id of a slave.
pub(crate) const REPLICA_SET_MAGIC: i64 = i64::MIN + 0x53_4b55_4104;
/// The word by which a slave in controller mode asks for the master's epochs.
pub(crate) const EPOCH_REQUEST_MAGIC: i64 = i64::MIN + 0x53_4b55_4110;
/// Like [`EPOCH_REQUEST_MAGIC`], from a slave that must not join the sync-state set.
pub(crate) const LEARNER_EPOCH_REQUEST_MAGIC: i64 = EPOCH_REQUEST_MAGIC + 1;
/// Bytes of an epoch and its start.
const EPOCH_ENTRY_LEN: usize = 12;
/// The most bytes of a frame at [`CONTROL_FRAME_OFFSET`].
pub(crate) const CONTROL_FRAME_LEN_MAX: usize = 16 << 10;

/// The newest format of the link that this release knows.
const PROTOCOL_VERSION: u64 = 1;

/// The hello of Skua 0.2.0, whose log does not have the tables.
const FRAME_KIND_OLD_HELLO: u8 = 1;
const FRAME_KIND_REFUSAL: u8 = 2;
const FRAME_KIND_ACCEPTED: u8 = 3;
const FRAME_KIND_EPOCHS: u8 = 4;
const FRAME_KIND_CONFIRMED: u8 = 5;
const FRAME_KIND_ADOPT: u8 = 6;
const FRAME_KIND_HELLO: u8 = 7;

/// The first frame of a master to a Skua slave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MasterHello {
    pub group: u64,
    pub file_size: u64,
    pub log: LogRange,
    pub nonce: Option<Nonce>,
    pub replica_set_id: Option<ReplicaSetId>,
}

/// The introduction of a Skua slave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlaveHandshake {
    pub broker_id: i64,
    pub group: u64,
    pub file_size: u64,
    pub log: LogRange,
    pub tail_from: u64,
    pub tail_crc: u32,
    pub begin: u64,
}

/// The content of a frame at [`CONTROL_FRAME_OFFSET`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ControlFrame {
    Hello(MasterHello),
    Refusal(String),
    /// The master has compared the logs, and goes on at the end of the slave's.
    Accepted,
    Epochs(Epochs),
    Confirmed(u64),
    Adopt(ReplicaSetId),
    /// A kind from a later version of Skua.
    Unknown,
}

pub(crate) fn report(offset: u64) -> [u8; OFFSET_REPORT_LEN] {
    (offset as i64).to_be_bytes()
}

pub(crate) fn knock() -> Bytes {
    Bytes::from_static(&[0xff; PREAMBLE_WORDS * OFFSET_REPORT_LEN])
}

pub(crate) fn header(offset: u64, size: usize) -> [u8; HEADER_LEN] {
    let mut header = [0; HEADER_LEN];
    header[..8].copy_from_slice(&(offset as i64).to_be_bytes());
    header[8..].copy_from_slice(&(size as i32).to_be_bytes());
    header
}

fn control_frame(content: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(HEADER_LEN + content.len());
    frame.put_i64(CONTROL_FRAME_OFFSET);
    frame.put_i32(content.len() as i32);
    frame.put_slice(content);
    frame.freeze()
}

fn numbers(kind: u8, numbers: &[u64]) -> Bytes {
    let mut content = vec![kind];
    content.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    control_frame(&content)
}

pub(crate) fn hello(hello: &MasterHello) -> Bytes {
    let own = [PROTOCOL_VERSION, hello.group, hello.file_size, hello.log.min, hello.log.end];
    let nonce = hello.nonce.iter().flatten().copied();
    let id = hello.replica_set_id.map(|id| ReplicaSetId::to_word(Some(id)));
    numbers(FRAME_KIND_HELLO, &own.into_iter().chain(nonce).chain(id).collect::<Vec<_>>())
}

pub(crate) fn adopt(id: ReplicaSetId) -> Bytes {
    numbers(FRAME_KIND_ADOPT, &[ReplicaSetId::to_word(Some(id))])
}

/// A message of a Skua slave.
fn words(magic: i64, rest: &[u64]) -> Bytes {
    [magic as u64].iter().chain(rest).flat_map(|word| word.to_be_bytes()).collect()
}

pub(crate) fn replica_set(id: Option<ReplicaSetId>) -> Bytes {
    words(REPLICA_SET_MAGIC, &[ReplicaSetId::to_word(id)])
}

pub(crate) fn accepted() -> Bytes {
    numbers(FRAME_KIND_ACCEPTED, &[])
}

pub(crate) fn confirmed(offset: u64) -> Bytes {
    numbers(FRAME_KIND_CONFIRMED, &[offset])
}

pub(crate) fn epochs(epochs: &Epochs) -> Bytes {
    let mut content = vec![FRAME_KIND_EPOCHS];
    put_epochs(&mut content, epochs.entries());
    control_frame(&content)
}

fn put_epochs(frame: &mut Vec<u8>, entries: &[EpochStart]) {
    for entry in entries {
        frame.put_i32(entry.epoch);
        frame.put_u64(entry.start);
    }
}

fn read_epochs(bytes: &[u8]) -> Epochs {
    let entry = |mut entry: &[u8]| EpochStart { epoch: entry.get_i32(), start: entry.get_u64() };
    bytes.chunks_exact(EPOCH_ENTRY_LEN).map(entry).collect()
}

pub(crate) fn refusal(text: &str) -> Bytes {
    let mut content = vec![FRAME_KIND_REFUSAL];
    content.extend(text.bytes().take(CONTROL_FRAME_LEN_MAX - 1));
    control_frame(&content)
}

pub(crate) fn read_control(content: &[u8]) -> ControlFrame {
    let Some((kind, rest)) = content.split_first() else { return ControlFrame::Unknown };
    let (words, _) = rest.as_chunks::<8>();
    let word = |nth: usize| words.get(nth).map(|word| u64::from_be_bytes(*word));
    let hello = || {
        let words = words.get(1..)?;
        let word = |nth: usize| word(nth + 1);
        let (group, file_size, log) =
            (word(0)?, word(1)?, LogRange { min: word(2)?, end: word(3)? });
        let nonce = words.get(4..8).map(|_| [4, 5, 6, 7].map(|nth| word(nth).unwrap_or(0)));
        let replica_set_id =
            word(if nonce.is_some() { 8 } else { 4 }).and_then(ReplicaSetId::from_word);
        Some(ControlFrame::Hello(MasterHello { group, file_size, log, nonce, replica_set_id }))
    };
    match *kind {
        FRAME_KIND_HELLO => hello().unwrap_or(ControlFrame::Unknown),
        FRAME_KIND_OLD_HELLO => {
            ControlFrame::Refusal("it runs Skua 0.2.0; upgrade it, too".to_owned())
        }
        FRAME_KIND_ACCEPTED => ControlFrame::Accepted,
        FRAME_KIND_EPOCHS => ControlFrame::Epochs(read_epochs(rest)),
        FRAME_KIND_CONFIRMED => word(0).map_or(ControlFrame::Unknown, ControlFrame::Confirmed),
        FRAME_KIND_ADOPT => word(0)
            .and_then(ReplicaSetId::from_word)
            .map_or(ControlFrame::Unknown, ControlFrame::Adopt),
        FRAME_KIND_REFUSAL => ControlFrame::Refusal(String::from_utf8_lossy(rest).into_owned()),
        _ => ControlFrame::Unknown,
    }
}

pub(crate) fn proof(answer: &[u64; 4]) -> Bytes {
    words(AUTH_PROOF_MAGIC, answer)
}

pub(crate) fn introduction(handshake: &SlaveHandshake) -> Bytes {
    let SlaveHandshake { broker_id, group, file_size, log, tail_from, tail_crc, begin } =
        *handshake;
    let (id, crc) = (broker_id as u64, tail_crc.into());
    words(HANDSHAKE_MAGIC, &[id, group, file_size, log.min, log.end, tail_from, crc, begin])
}

pub(crate) fn read_introduction(words: &[u64; HANDSHAKE_WORDS]) -> SlaveHandshake {
    let [id, group, file_size, min, end, tail_from, crc, begin] = *words;
    let (broker_id, log, tail_crc) = (id as i64, LogRange { min, end }, crc as u32);
    SlaveHandshake { broker_id, group, file_size, log, tail_from, tail_crc, begin }
}

/// Identifies a broker name within its cluster. A master and its slaves have the same number.
pub fn group_number(cluster: &str, broker_name: &str) -> u64 {
    let text = cluster.bytes().chain([0]).chain(broker_name.bytes());
    text.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
