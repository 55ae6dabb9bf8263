//! Memory for whole segments, which is used again.

use bytes::BytesMut;

/// The most blocks that are remembered. So many objects are on their way at a time.
const BLOCKS_MAX: usize = 4;

/// New memory costs a page fault for each 4 KiB, and that is more than all other work on these bytes.
#[derive(Default)]
pub(crate) struct BufferPool(Vec<BytesMut>);

impl BufferPool {
    /// Returns empty room for `len` bytes. This is earlier memory, if nothing refers to that any more.
    pub(crate) fn take(&mut self, len: u64) -> BytesMut {
        let mut block = match self.0.iter_mut().position(|it| it.try_reclaim(len as usize)) {
            Some(free) => self.0.remove(free),
            None => BytesMut::with_capacity(len as usize),
        };
        let room = block.split_off(0);
        self.0.truncate(BLOCKS_MAX - 1);
        self.0.insert(0, block);
        room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_used_again_only_when_it_is_free() {
        let mut buffer = BufferPool::default();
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
