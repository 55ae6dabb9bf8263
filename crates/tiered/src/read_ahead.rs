//! Decides how far ahead of each consumer its queue is fetched. A consumer that has to wait gets twice as
//! much. So a slow one takes little of the cache, and a single read downloads little.

use std::collections::BTreeMap;

use skua_protocol::Millis;
use smol_str::SmolStr;

use crate::catalog::TieredQueue;
use crate::options::ObjectSizes;

/// The window of a new reader, in pages.
const FIRST_WINDOW_PAGES: usize = 4;
/// A reader that is idle for this long loses its share of the cache.
const IDLE_MS_MAX: i64 = 10_000;
/// The most readers that are remembered.
const READERS_MAX: usize = 16_384;

#[derive(Clone, Copy)]
struct QueueReader {
    /// The queue offset after the page of its last read.
    page_end: u64,
    /// The bytes that are fetched ahead.
    window: usize,
    /// The monotonic time of its last read.
    used: Millis,
}

#[derive(Default)]
pub(crate) struct ReadAhead {
    /// By topic, queue id, and the queue offset of the last read.
    readers: BTreeMap<(SmolStr, u32, u64), QueueReader>,
    next_cleanup: Millis,
}

impl ReadAhead {
    /// Notes a read from the queue offset `from` on. `page_end` is `None` if the read must wait. Returns the
    /// bytes to fetch from there on, once for each page.
    pub(crate) fn on_read(
        &mut self,
        queue: &TieredQueue,
        (from, page_end): (u64, Option<u64>),
        sizes: ObjectSizes,
        now: Millis,
    ) -> Option<usize> {
        if now >= self.next_cleanup {
            self.readers.retain(|_, reader| now.since(reader.used) < IDLE_MS_MAX);
            self.next_cleanup = now.plus(IDLE_MS_MAX / 4);
        }
        let key = |offset| (queue.topic.clone(), queue.queue, offset);
        let before = self.readers.range(key(0)..=key(from)).next_back();
        let before = before.map(|(key, it)| (key.2, *it)).filter(|(_, it)| from <= it.page_end);
        let (mut window, mut is_new_page) = (FIRST_WINDOW_PAGES * sizes.page, true);
        if let Some((offset, reader)) = before {
            self.readers.remove(&key(offset));
            is_new_page = from == reader.page_end && from != offset;
            window = reader.window << u8::from(is_new_page && page_end.is_none());
        }
        // The other half is for heads, and for the pages that are being read.
        let share = sizes.cache / 2 / (self.readers.len() + 1);
        let window = window.min(share.max(sizes.page));
        if self.readers.len() < READERS_MAX {
            let page_end = page_end.unwrap_or(from);
            self.readers.insert(key(from), QueueReader { page_end, window, used: now });
        }
        is_new_page.then_some(window)
    }
}
