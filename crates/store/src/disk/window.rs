//! A writable part of a file in memory. One writer writes after the published position, and any
//! number of readers read before it. This module has the only `unsafe` code of the store.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use memmap2::MmapRaw;

use crate::disk::DiskResult;

/// The memory of a window.
enum WindowMemory {
    /// Mapped pages of the file.
    Mapped(MmapRaw),
    /// A buffer of the simulated disk, which this pointer owns.
    Heap { start: *mut u8, len: usize },
}

impl Drop for WindowMemory {
    fn drop(&mut self) {
        if let Self::Heap { start, len } = *self {
            // SAFETY: `start` and `len` came from `Box::into_raw` of a slice of this length in
            // `WindowWriter::on_heap` and are freed only here.
            drop(unsafe { Box::from_raw(std::ptr::slice_from_raw_parts_mut(start, len)) });
        }
    }
}

/// The shared part of a window, used by readers.
pub struct MappedWindow {
    memory: WindowMemory,
    start: *mut u8,
    len: usize,
    /// Bytes before this position are written and never change again.
    published: AtomicUsize,
    /// Nobody writes through this window any more. Another window may map the same bytes.
    retired: AtomicBool,
}

// SAFETY: the memory behind `start` is valid for `len` bytes as long as `memory` lives, which is
// as long as the `MappedWindow`. Bytes below `published` are never written again, bytes above are
// touched only by the one `WindowWriter`; `published` is stored with release after the bytes and
// loaded with acquire before them, so that no two threads race on a byte.
unsafe impl Send for MappedWindow {}
// SAFETY: as for `Send`.
unsafe impl Sync for MappedWindow {}

impl fmt::Debug for MappedWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MappedWindow")
            .field("len", &self.len)
            .field("published", &self.published.load(Ordering::Relaxed))
            .finish_non_exhaustive()
    }
}

/// Access to the published bytes.
pub type WindowReader = Arc<MappedWindow>;

impl MappedWindow {
    /// Returns the number of published bytes.
    pub(crate) fn published(&self) -> usize {
        self.published.load(Ordering::Acquire)
    }

    /// Returns published bytes; `None` if `range` is not fully published.
    pub(crate) fn bytes(&self, range: Range<usize>) -> Option<&[u8]> {
        if range.start > range.end || range.end > self.published() {
            return None;
        }
        // SAFETY: `range` lies below `published`, which never exceeds `len`: the bytes are valid
        // for reads, initialised, and no writer touches them again while `self` is borrowed.
        Some(unsafe { std::slice::from_raw_parts(self.start.add(range.start), range.len()) })
    }

    /// Marks the window as having no writer any more. Another window may then map the same bytes.
    /// Its writer changes only bytes that were never published here.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    /// Loads all pages for writing now, so that later writes cause no page faults. Best effort.
    pub(crate) fn populate(&self) {
        #[cfg(target_os = "linux")]
        if let WindowMemory::Mapped(map) = &self.memory {
            // Kernels before 5.14 do not support this. Then the writes cause page faults.
            let _ = map.advise(memmap2::Advice::PopulateWrite);
        }
    }
}

/// Published bytes that keep their window alive, so that they can be sent without a copy.
#[derive(Debug)]
pub(crate) struct WindowSlice {
    window: WindowReader,
    range: Range<usize>,
}

impl WindowSlice {
    /// `None` if `range` is not published.
    pub(crate) fn new(window: &WindowReader, range: Range<usize>) -> Option<Self> {
        window.bytes(range.clone())?;
        Some(Self { window: Arc::clone(window), range })
    }
}

impl AsRef<[u8]> for WindowSlice {
    fn as_ref(&self) -> &[u8] {
        // The range was published when this was created, and stays so.
        self.window.bytes(self.range.clone()).unwrap_or_default()
    }
}

/// Called for every write with the position in the window and the bytes.
pub(crate) type WriteHook = Box<dyn Fn(usize, &[u8]) -> DiskResult<()> + Send>;

/// The writer of a window. There is only one.
pub struct WindowWriter {
    window: WindowReader,
    hook: Option<WriteHook>,
    /// The hook writes to the file, and the mapping shows the bytes.
    beside: bool,
}

impl fmt::Debug for WindowWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WindowWriter").field("window", &self.window).finish_non_exhaustive()
    }
}

impl WindowWriter {
    /// Creates a window that writes through mapped pages of a file.
    ///
    /// The file must not become shorter, because the process would then die of SIGBUS. Nobody may
    /// write to the mapped bytes in another way, because readers would see them change.
    pub(crate) fn mapped(map: MmapRaw, published: usize) -> Self {
        let (start, len) = (map.as_mut_ptr(), map.len());
        Self::new(WindowMemory::Mapped(map), start, len, published, None)
    }

    /// Creates a window that reads through mapped pages of a file and writes to the file with
    /// `write`.
    ///
    /// The rules of [`mapped`](Self::mapped) apply, and `write` must write to the mapped part of
    /// the file.
    pub(crate) fn beside_map(map: MmapRaw, published: usize, write: WriteHook) -> Self {
        let (start, len) = (map.as_mut_ptr(), map.len());
        let writer = Self::new(WindowMemory::Mapped(map), start, len, published, Some(write));
        Self { beside: true, ..writer }
    }

    /// Creates a window on a buffer in memory. `hook` is called for every write.
    pub(crate) fn on_heap(content: Box<[u8]>, published: usize, hook: WriteHook) -> Self {
        let len = content.len();
        let start = Box::into_raw(content).cast::<u8>();
        Self::new(WindowMemory::Heap { start, len }, start, len, published, Some(hook))
    }

    fn new(
        memory: WindowMemory,
        start: *mut u8,
        len: usize,
        published: usize,
        hook: Option<WriteHook>,
    ) -> Self {
        assert!(published <= len, "{published} bytes published of a window of {len}");
        let published = AtomicUsize::new(published);
        let retired = AtomicBool::new(false);
        let window = Arc::new(MappedWindow { memory, start, len, published, retired });
        Self { window, hook, beside: false }
    }

    pub(crate) fn reader(&self) -> &WindowReader {
        &self.window
    }

    /// Writes `bytes` at position `at`. After a disk error, the content at that position is
    /// unknown.
    ///
    /// # Panics
    /// If the write would change published bytes or is outside of the window, because readers would
    /// see bytes change.
    pub(crate) fn write(&mut self, at: usize, bytes: &[u8]) -> DiskResult<()> {
        let end = at.checked_add(bytes.len()).expect("positions fit memory");
        assert!(
            at >= self.window.published.load(Ordering::Relaxed) && end <= self.window.len,
            "write of {at}..{end} into {:?}",
            self.window
        );
        if !self.beside {
            // SAFETY: the destination lies within the window and above `published`, where only
            // this writer, borrowed mutably, may touch; it cannot overlap `bytes`, since no
            // reference to bytes above `published` is ever given out. The pages may be written:
            // `beside` is set where they are mapped for reading alone, and never elsewhere.
            unsafe {
                let to = self.window.start.add(at);
                std::ptr::copy_nonoverlapping(bytes.as_ptr(), to, bytes.len());
            }
        }
        self.hook.as_ref().map_or(Ok(()), |hook| hook(at, bytes))
    }

    /// Makes everything before `upto` visible to readers.
    ///
    /// # Panics
    /// If `upto` is before the published position or after the end of the window.
    pub(crate) fn publish(&mut self, upto: usize) {
        let published = self.window.published.load(Ordering::Relaxed);
        assert!(upto >= published && upto <= self.window.len, "{upto} of {:?}", self.window);
        self.window.published.store(upto, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::sync::{Arc, Mutex};

    use super::*;

    fn window(published: usize) -> WindowWriter {
        WindowWriter::on_heap(vec![0; 16].into(), published, Box::new(|_, _| Ok(())))
    }

    #[test]
    fn readers_see_only_what_is_published() {
        let mut writer = window(0);
        let reader = Arc::clone(writer.reader());
        writer.write(0, b"abcd").expect("in memory");
        assert_eq!(reader.bytes(0..4), None);
        writer.publish(4);
        assert_eq!(reader.bytes(0..4), Some(&b"abcd"[..]));
        assert_eq!(reader.bytes(0..5), None);
    }

    #[test]
    #[cfg_attr(miri, ignore = "maps a file")]
    fn what_a_call_writes_shows_to_readers_once_it_is_published() {
        let file = tempfile::tempfile().expect("a file");
        file.set_len(65_536).expect("space");
        let map = memmap2::MmapOptions::new().map_raw_read_only(&file).expect("mapped");
        let writes = file.try_clone().expect("another handle");
        let hook = move |at: usize, bytes: &[u8]| {
            if at >= 100 {
                let cause = std::io::Error::other("full");
                return Err(crate::DiskError::new("write", std::path::Path::new("log"), cause));
            }
            writes.write_all_at(bytes, at as u64).expect("space");
            Ok(())
        };
        let mut writer = WindowWriter::beside_map(map, 2, Box::new(hook));
        writer.write(2, b"abc").expect("written");
        assert_eq!(writer.reader().bytes(2..5), None);
        writer.publish(5);
        assert_eq!(writer.reader().bytes(2..5), Some(&b"abc"[..]));
        assert!(writer.write(100, b"x").is_err());
        let mut head = [1; 6];
        file.read_exact_at(&mut head, 0).expect("readable");
        assert_eq!(&head, b"\0\0abc\0");
    }

    #[test]
    fn a_slice_outlives_its_writer() {
        let mut writer = window(0);
        writer.write(0, b"abcd").expect("in memory");
        writer.publish(4);
        let slice = WindowSlice::new(writer.reader(), 1..3).expect("published");
        drop(writer);
        assert_eq!(slice.as_ref(), b"bc");
    }

    #[test]
    #[should_panic(expected = "write of 3..5")]
    fn published_bytes_cannot_be_written_again() {
        let _ = window(4).write(3, b"xx");
    }

    #[test]
    #[should_panic(expected = "write of 15..17")]
    fn a_write_beyond_the_window_is_refused() {
        let _ = window(0).write(15, b"xx");
    }

    #[test]
    fn every_write_reaches_the_hook() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let hook = {
            let seen = Arc::clone(&seen);
            Box::new(move |at: usize, bytes: &[u8]| {
                seen.lock().expect("no panic").push((at, bytes.to_vec()));
                Ok(())
            })
        };
        let mut writer = WindowWriter::on_heap(vec![0; 16].into(), 2, hook);
        writer.write(5, b"abc").expect("the hook says so");
        assert_eq!(*seen.lock().expect("no panic"), [(5, b"abc".to_vec())]);
    }
}
