//! Fuzz targets for the bytes from other brokers and from the object store.
//!
//! Random bytes would fail at the first checksum or handshake. So each target runs the real writer,
//! and the input is a list of edits to its messages. A target returns true if all data has arrived.

#[path = "bucket.rs"]
mod bucket;
#[path = "raft.rs"]
mod raft;
#[path = "replication.rs"]
mod replication;

use skua_protocol::record::NewRecord;
use skua_protocol::{Millis, QueueId};
use skua_store::{FileSize, StoreOptions};

pub use bucket::bucket_objects;
pub use raft::raft_frames;
pub use replication::replication_link;

/// `| 1 number of the message | 1 operation | 2 position | 8 value |`
const EDIT_LEN: usize = 12;
const FILE_SIZE: u64 = 4096;
const START: Millis = Millis(1_700_000_000_000);

/// Applies the edits for message `nth`. The numbers of messages repeat after `period`.
fn edit(message: &mut Vec<u8>, nth: usize, period: usize, edits: &[u8]) {
    for &[number, operation, high, low, value @ ..] in edits.as_chunks::<EDIT_LEN>().0 {
        if usize::from(number) % period != nth % period || message.is_empty() {
            continue;
        }
        let at = usize::from(u16::from_be_bytes([high, low])) % message.len();
        match operation % 8 {
            0 => message.truncate(at),
            1 => drop(message.splice(at..at, value)),
            2 => message[at] = message[at].wrapping_add(1),
            3 => message[at] = message[at].wrapping_sub(1),
            wide => {
                let len = (message.len() - at).min(1 << (wide - 4));
                message[at..at + len].copy_from_slice(&value[..len]);
            }
        }
    }
}

fn record(nth: u32) -> NewRecord<'static> {
    let empty = NewRecord::own("T", QueueId(nth % 2), ([127, 0, 0, 1], 10911).into(), START);
    NewRecord { body: &[b'x'; 100], properties: b"KEYS\x01k\x02", ..empty }
}

fn store_options() -> StoreOptions {
    let mut options = StoreOptions::new("/store");
    options.commit_log_file_size = FileSize::Exactly(FILE_SIZE);
    options.consume_queue_file_size = FileSize::Exactly(2000);
    options.window_bytes = 64 << 10;
    options
}
