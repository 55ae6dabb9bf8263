//! Cuts the commit log into pieces of whole records.

use bytes::Bytes;
use skua_protocol::PhysicalOffset;
use skua_protocol::record::MAGIC_END_OF_FILE;
use skua_store::Store;

use crate::error::GroupError;
use crate::log::DataHeader;
use crate::slot::{FILLER_HEADER_LEN, FLAG_FILE_END};

/// Consecutive records, or the filler at the end of a file.
#[derive(Debug)]
pub(crate) struct LogChunk {
    pub header: DataHeader,
    /// The bytes that are sent. For a filler they are only its head.
    pub data: Bytes,
}

/// Reads the piece at `from`: as many records before `until` as fit into `most` bytes, but at least
/// one. `None` if there is no record.
pub(crate) fn next_piece(
    store: &Store,
    from: u64,
    until: u64,
    most: usize,
) -> Result<Option<LogChunk>, GroupError> {
    let file = store.commit_log_file_size();
    let file_end = (from / file + 1) * file;
    let until = until.min(file_end);
    if from + FILLER_HEADER_LEN as u64 > until {
        return Ok(None);
    }
    let broken = |at: usize, size: i32| {
        let offset = from + at as u64;
        GroupError::Broken(format!("a record of {size} bytes at {offset} of the commit log"))
    };
    let mut wanted = ((until - from) as usize).min(most.max(FILLER_HEADER_LEN));
    loop {
        let bytes = store.log_bytes(PhysicalOffset(from), wanted)?;
        let (mut at, mut messages) = (0, 0_u16);
        while let Some(head) = bytes.get(at..at + FILLER_HEADER_LEN) {
            let size = i32::from_be_bytes([head[0], head[1], head[2], head[3]]);
            if head[4..] == MAGIC_END_OF_FILE.to_be_bytes() {
                if at > 0 {
                    break;
                }
                let data = bytes.slice(..FILLER_HEADER_LEN);
                let (len, crc) = ((file_end - from) as u32, crc32fast::hash(&data));
                let header = DataHeader { at: from, len, flags: FLAG_FILE_END, messages: 0, crc };
                return Ok(Some(LogChunk { header, data }));
            }
            let len = usize::try_from(size).ok().filter(|len| *len > FILLER_HEADER_LEN);
            let len = len.ok_or_else(|| broken(at, size))?;
            if at + len > bytes.len() || messages == u16::MAX {
                if at == 0 {
                    if from + len as u64 > until {
                        return Err(broken(at, size));
                    }
                    wanted = len;
                }
                break;
            }
            at += len;
            messages += 1;
        }
        if at == 0 {
            continue;
        }
        let data = bytes.slice(..at);
        let crc = crc32fast::hash(&data);
        let header = DataHeader { at: from, len: at as u32, flags: 0, messages, crc };
        return Ok(Some(LogChunk { header, data }));
    }
}

/// The bytes of a piece as they stand in the commit log. A filler gets its zeros back.
pub(crate) fn with_filler(len: u32, flags: u8, data: &[u8]) -> std::borrow::Cow<'_, [u8]> {
    if flags & FLAG_FILE_END == 0 {
        return data.into();
    }
    let mut bytes = data.to_vec();
    bytes.resize(len as usize, 0);
    bytes.into()
}
