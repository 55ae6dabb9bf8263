//! The layout of a stored message. Pulls deliver messages in the same layout (Java:
//! `MessageDecoder`, `MessageExtEncoder`).
//!
//! ```text
//! | 4 size | 4 magic | 4 body CRC | 4 queue id | 4 flag | 8 queue offset | 8 physical offset |
//! | 4 sysFlag | 8 born time | 8/20 born host | 8 store time | 8/20 store host |
//! | 4 reconsume times | 8 prepared transaction offset | 4 n | n body |
//! | 1 or 2 n | n topic | 2 n | n properties |
//! ```
//! All numbers are big-endian. A host is its IP (4 or 16 bytes, depending on sysFlag) and a 4-byte
//! port. The topic's length has one byte with the first magic number and two bytes with the second.
//! The CRC-32 covers the body as stored, without its highest bit. A commit log file ends with a
//! filler for its remaining bytes, which has a third magic number.

mod batch;
mod crc_property;
mod encode;
mod hash;
mod message;
mod view;

pub use batch::{BatchItem, BatchItems, encode_batch_item};
pub use crc_property::{check_seal, reserve_seal, seal};
pub use encode::{NewRecord, move_to, stamp};
pub use hash::{java_hash, tags_code};
pub(crate) use message::inflate;
pub use message::{BodyError, Message};
pub use view::{PeekedRecord, Record, next};

/// Magic number of a record whose topic length has one byte.
pub const MAGIC_V1: u32 = 0xDAA3_20A7;
/// Magic number of a record whose topic length has two bytes.
pub const MAGIC_V2: u32 = 0xDAA3_20AB;
/// Magic number of the filler at the end of a commit log file.
pub const MAGIC_END_OF_FILE: u32 = 0xCBD4_3194;

/// `sysFlag`: the body is compressed.
pub const FLAG_COMPRESSED: i32 = 0x1;
/// `sysFlag`: the message has several tags.
pub const FLAG_MULTI_TAGS: i32 = 0x2;
/// `sysFlag`: both bits of the transaction state.
pub const FLAG_TRANSACTION_MASK: i32 = 0xC;
/// `sysFlag`: a half message.
pub const FLAG_TRANSACTION_PREPARED: i32 = 0x4;
/// `sysFlag`: a committed transaction.
pub const FLAG_TRANSACTION_COMMIT: i32 = 0x8;
/// `sysFlag`: a transaction that was rolled back.
pub const FLAG_TRANSACTION_ROLLBACK: i32 = 0xC;
/// `sysFlag`: the born host is an IPv6 address.
pub(crate) const FLAG_BORN_HOST_V6: i32 = 0x10;
/// `sysFlag`: the store host is an IPv6 address.
pub(crate) const FLAG_STORE_HOST_V6: i32 = 0x20;
/// `sysFlag`: the body has several messages that the client separates.
pub const FLAG_NEED_UNWRAP: i32 = 0x40;
/// `sysFlag`: the body has several messages.
pub const FLAG_INNER_BATCH: i32 = 0x80;
/// `sysFlag`: the compression type. 0 is zlib, from old clients.
pub(crate) const FLAG_COMPRESSION_MASK: i32 = 0x700;
pub(crate) const FLAG_COMPRESSION_LZ4: i32 = 0x100;
pub const FLAG_COMPRESSION_ZSTD: i32 = 0x200;
pub(crate) const FLAG_COMPRESSION_ZLIB: i32 = 0x300;

/// The longest topic whose length fits into one signed byte.
pub(crate) const TOPIC_LEN_V1_MAX: usize = i8::MAX as usize;

const SIZE_POSITION: usize = 0;
const MAGIC_POSITION: usize = SIZE_POSITION + 4;
const BODY_CRC_POSITION: usize = MAGIC_POSITION + 4;
const QUEUE_ID_POSITION: usize = BODY_CRC_POSITION + 4;
/// The position of the flag that the user has set. It has four bytes.
pub const FLAG_POSITION: usize = QUEUE_ID_POSITION + 4;
const QUEUE_OFFSET_POSITION: usize = FLAG_POSITION + 4;
const PHYSICAL_OFFSET_POSITION: usize = QUEUE_OFFSET_POSITION + 8;
const SYS_FLAG_POSITION: usize = PHYSICAL_OFFSET_POSITION + 8;
const BORN_TIMESTAMP_POSITION: usize = SYS_FLAG_POSITION + 4;
const BORN_HOST_POSITION: usize = BORN_TIMESTAMP_POSITION + 8;

/// The positions of the parts after the born host. They depend on the lengths of the two hosts.
#[derive(Clone, Copy, Debug)]
struct FieldPositions {
    store_timestamp: usize,
    store_host: usize,
    reconsume_times: usize,
    prepared_transaction_offset: usize,
    body_len: usize,
    body: usize,
}

impl FieldPositions {
    fn of(sys_flag: i32) -> Self {
        let store_timestamp = BORN_HOST_POSITION + host_len(sys_flag & FLAG_BORN_HOST_V6 != 0);
        let store_host = store_timestamp + 8;
        let reconsume_times = store_host + host_len(sys_flag & FLAG_STORE_HOST_V6 != 0);
        let prepared_transaction_offset = reconsume_times + 4;
        let body_len = prepared_transaction_offset + 8;
        Self {
            store_timestamp,
            store_host,
            reconsume_times,
            prepared_transaction_offset,
            body_len,
            body: body_len + 4,
        }
    }
}

fn host_len(v6: bool) -> usize {
    if v6 { 16 + 4 } else { 4 + 4 }
}

/// CRC-32 with the highest bit cleared, as RocketMQ stores it.
pub fn body_crc(body: &[u8]) -> u32 {
    crc32fast::hash(body) & 0x7fff_ffff
}

/// Why bytes are not a valid record, or why a message cannot be stored as one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("record of {size} bytes, but only {have} are there")]
    Truncated { size: usize, have: usize },
    #[error("record size {0} is impossible")]
    BadSize(i32),
    #[error("magic {0:#010x} is not the magic of a record")]
    BadMagic(u32),
    #[error("length of {part} is {length}, which does not fit a record of {size} bytes")]
    BadLength { part: &'static str, length: i64, size: usize },
    #[error("topic is not UTF-8")]
    TopicNotUtf8,
    #[error("CRC of the body is {computed:#010x}, the record says {stored:#010x}")]
    Crc { stored: u32, computed: u32 },
    #[error("CRC of the record is {computed:#010x}, its property says {stored:#010x}")]
    PropertyCrc { stored: u32, computed: u32 },
    #[error("the record has no property with its CRC, which forceVerifyPropCRC demands")]
    NoPropertyCrc,
    #[error("topic of {0} bytes is longer than {max}", max = i16::MAX)]
    TopicTooLong(usize),
    #[error("properties of {0} bytes are longer than {max}", max = i16::MAX)]
    PropertiesTooLong(usize),
    #[error("body of {0} bytes makes the record longer than its size field can say")]
    BodyTooLong(usize),
}

#[cfg(test)]
mod tests;
