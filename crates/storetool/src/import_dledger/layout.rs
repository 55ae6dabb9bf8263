//! Decides where records are in the files of a commit log.

use skua_protocol::record::MAGIC_END_OF_FILE;

/// Bytes of a filler's size and magic number.
const FILLER_LEN: u64 = 8;

/// The end of the new log while it is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogLayout {
    pub file_size: u64,
    pub at: u64,
}

impl LogLayout {
    /// The bytes that are left in the current file.
    pub(crate) fn room(&self) -> u64 {
        self.file_size - self.at % self.file_size
    }

    /// The offset for a record of `size` bytes, and the bytes to fill before it. `None` if the
    /// record is too long for any file.
    pub(crate) fn next(&mut self, size: u64) -> Option<(u64, u64)> {
        if size + FILLER_LEN > self.file_size {
            return None;
        }
        let room = self.room();
        let filled = if size + FILLER_LEN > room { room } else { 0 };
        let at = self.at + filled;
        self.at = at + size;
        Some((at, filled))
    }
}

/// The filler for the last `len` bytes of a file.
pub(crate) fn filler(len: u64) -> Vec<u8> {
    let mut bytes = vec![0; len as usize];
    if let Some(head) = bytes.first_chunk_mut::<8>() {
        head[..4].copy_from_slice(&(len as u32).to_be_bytes());
        head[4..].copy_from_slice(&MAGIC_END_OF_FILE.to_be_bytes());
    }
    bytes
}
