//! Memory for whole segments, which is used again.

use bytes::BytesMut;

/// New memory costs a page fault for each 4 KiB, and that is more than all other work on these bytes.
#[derive(Default)]
pub(crate) struct ReusableBuffer(BytesMut);

impl ReusableBuffer {
    /// Returns empty room for `len` bytes. This is the same memory as last time, if nothing refers to that
    /// any more.
    pub(crate) fn take(&mut self, len: u64) -> BytesMut {
        self.0.reserve(len as usize);
        self.0.split_off(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_used_again_only_when_it_is_free() {
        let mut buffer = ReusableBuffer::default();
        let mut fill = || {
            let mut room = buffer.take(1 << 20);
            room.extend_from_slice(b"records");
            room.freeze()
        };
        let (first, second) = (fill(), fill());
        assert_ne!(first.as_ptr(), second.as_ptr());
        let address = second.as_ptr();
        drop(second);
        assert_eq!(fill().as_ptr(), address);
    }
}
