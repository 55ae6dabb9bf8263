//! The layout that segments and indexes share: a head, and then pages. A reader fetches the head and
//! the one page that it needs. All numbers are big-endian.

use std::cell::RefCell;
use std::ops::{Range, RangeInclusive};

use bytes::{BufMut, Bytes, BytesMut};
use skua_protocol::Millis;
use smol_str::SmolStr;
use zstd::bulk::{Compressor, Decompressor};

use crate::name::{COVERED_BYTES_MAX, OBJECT_LEN_MAX, ObjectKind, ObjectName};
use crate::options::ObjectSizes;

/// The first byte of a head. A release reads only objects of its own format.
pub(crate) const FORMAT_VERSION: u8 = 2;
/// The fastest level of Zstandard that also codes the frequency of letters.
const COMPRESSION_LEVEL: i32 = 1;
/// The best level that needs no large window.
const COMPRESSION_LEVEL_MAX: i32 = 19;

thread_local! {
    /// A new one asks the processor for its features, and a virtual machine is slow to answer that.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// The pages of an object are in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PageKind {
    /// The records of a segment, sorted by queue.
    Records,
    /// The rows of an index, sorted by queue.
    Queues,
    /// [`KeySlot`]s that lead from a position in a segment to its page.
    Positions,
    /// [`KeySlot`]s that lead from the hash of a key to a page or a segment.
    Keys,
}

/// The last entry of a page. A page of slots uses only `position`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PageKey {
    pub topic: SmolStr,
    pub queue: u32,
    pub position: u64,
    /// The queue offset after the entry.
    pub end: u64,
    pub time: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectPage {
    pub kind: PageKind,
    pub last: PageKey,
    pub location: PageLocation,
}

/// All that a reader needs to fetch and check a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageLocation {
    /// Counted from the end of the head.
    at: u32,
    len: u32,
    /// The length of the content. The page is compressed if this is not `len`.
    pub content_len: u32,
    crc: u32,
}

impl PageLocation {
    pub(crate) const ENCODED_LEN: usize = 16;

    pub(crate) fn put(self, out: &mut impl BufMut) {
        [self.at, self.len, self.content_len, self.crc].into_iter().for_each(|it| out.put_u32(it));
    }

    pub(crate) fn read(input: &mut ByteReader<'_>) -> Option<Self> {
        let (at, len) = (input.u32()?, input.u32()?);
        Some(Self { at, len, content_len: input.u32()?, crc: input.u32()? })
    }

    /// Counted from the end of the head.
    fn end(self) -> u64 {
        u64::from(self.at) + u64::from(self.len)
    }

    /// The position of the page in its object.
    pub(crate) fn range_in(self, name: ObjectName) -> Range<u64> {
        let head = u64::from(name.head_len);
        head + u64::from(self.at)..head + self.end()
    }

    /// The content of the page. `bytes` are a part of the object, from the position `from` on. Returns
    /// `None` if they do not have this page.
    pub(crate) fn content(self, name: ObjectName, from: u64, bytes: &Bytes) -> Option<Bytes> {
        let Range { start, end } = self.range_in(name);
        let page = bytes.get(start.checked_sub(from)? as usize..(end - from) as usize)?;
        if crc32fast::hash(page) != self.crc {
            return None;
        }
        if self.content_len == self.len {
            return Some(bytes.slice_ref(page));
        }
        // A page with erased records has padding after its frame.
        let page = page.get(..zstd::zstd_safe::find_frame_compressed_size(page).ok()?)?;
        let len = Decompressor::upper_bound(page)
            .filter(|len| *len == self.content_len as usize && *len as u64 <= OBJECT_LEN_MAX)?;
        DECOMPRESSOR.with_borrow_mut(|it| it.decompress(page, len)).ok().map(Bytes::from)
    }

    /// The stored bytes of this page for other content with the same length and CRC. They have the length
    /// and the CRC of the old ones. Returns `None` if the content does not fit.
    pub(crate) fn replacement(self, content: Vec<u8>) -> Option<Vec<u8>> {
        if self.content_len == self.len {
            return Some(content);
        }
        let room = (self.len as usize).checked_sub(4)?;
        let compress = |level| zstd::bulk::compress(&content, level).ok();
        let levels = [COMPRESSION_LEVEL, COMPRESSION_LEVEL_MAX].into_iter();
        let mut page = levels.filter_map(compress).find(|it| it.len() <= room)?;
        page.resize(room + 4, 0);
        force_crc(&mut page, room, self.crc);
        Some(page)
    }
}

/// Sets the four bytes at `at` so that the CRC-32 of `bytes` is `crc`. Runs the CRC backwards from the end
/// (Stigge and others, "Reversing CRC: Theory and Practice", 2006).
pub(crate) fn force_crc(bytes: &mut [u8], at: usize, crc: u32) {
    const POLYNOMIAL: u32 = 0xEDB8_8320;
    bytes[at..at + 4].fill(0);
    let mut state = !crc;
    for byte in bytes[at..].iter().rev() {
        for _ in 0..8 {
            state = if state >> 31 == 1 { (state ^ POLYNOMIAL) << 1 | 1 } else { state << 1 };
        }
        state ^= u32::from(*byte);
    }
    let patch = state ^ !crc32fast::hash(&bytes[..at]);
    bytes[at..at + 4].copy_from_slice(&patch.to_le_bytes());
}

/// A log that ends at `as_of` or later makes a working broker from `from` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestoreRequirement {
    pub as_of: u64,
    pub from: u64,
}

/// An index, and the number of indexes before it in its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexLink {
    pub number: u32,
    pub name: ObjectName,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObjectHeader {
    /// The address of the broker that wrote the object.
    pub writer: String,
    /// The writer's `mappedFileSizeCommitLog`.
    pub file_size: u64,
    /// The writer's epoch of the folder, and the physical offset at which that epoch starts.
    pub epoch: u16,
    pub epoch_from: u64,
    pub needs: Option<RestoreRequirement>,
    /// The object store had the log up to this physical offset when the object was made. Several puts run at
    /// a time, so only a hole before this offset is a loss.
    pub copied: u64,
    /// The longest `reserve.time` of the writer's topics in milliseconds. Only an index has this.
    pub reserve_ms: i64,
    /// The segments of an index.
    pub segments: Vec<ObjectName>,
    /// The links of an index to earlier ones, oldest first.
    pub links: Vec<IndexLink>,
    pub pages: Vec<ObjectPage>,
}

impl ObjectHeader {
    /// The numbers of the pages of one kind.
    pub(crate) fn pages_of(&self, kind: PageKind) -> Range<usize> {
        let pages = &self.pages;
        pages.partition_point(|it| it.kind < kind)..pages.partition_point(|it| it.kind <= kind)
    }

    /// The pages of one kind, from the first whose last entry is not before what is searched.
    pub(crate) fn pages_from(
        &self,
        kind: PageKind,
        is_before: impl Fn(&PageKey) -> bool,
    ) -> Range<usize> {
        let all = self.pages_of(kind);
        all.start + self.pages[all.clone()].partition_point(|it| is_before(&it.last))..all.end
    }

    /// The pages that may have records of the topics in a range of names.
    pub(crate) fn pages_of_topics(&self, topics: RangeInclusive<&str>) -> Vec<PageLocation> {
        let from = self.pages_from(PageKind::Records, |it| it.topic.as_str() < *topics.start());
        let pages = &self.pages[from];
        let count = pages.partition_point(|it| it.last.topic.as_str() <= *topics.end()) + 1;
        pages.iter().take(count).map(|it| it.location).collect()
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT_VERSION];
        put_text(&mut out, &self.writer);
        out.put_u64(self.file_size);
        out.put_u16(self.epoch);
        out.put_u64(self.epoch_from);
        let RestoreRequirement { as_of, from } =
            self.needs.unwrap_or(RestoreRequirement { as_of: u64::MAX, from: 0 });
        out.put_u64(as_of);
        out.put_u64(from);
        out.put_u64(self.copied);
        out.put_i64(self.reserve_ms);
        out.put_u32(self.segments.len() as u32);
        self.segments.iter().for_each(|name| put_text(&mut out, &name.to_string()));
        out.put_u32(self.links.len() as u32);
        for IndexLink { number, name } in &self.links {
            out.put_u32(*number);
            put_text(&mut out, &name.to_string());
        }
        for ObjectPage { kind, last, location } in &self.pages {
            out.put_u8(*kind as u8);
            location.put(&mut out);
            put_text(&mut out, &last.topic);
            out.put_u32(last.queue);
            out.put_u64(last.position);
            out.put_u64(last.end);
            out.put_i64(last.time.0);
        }
        out
    }

    /// The format of an object, if `bytes` begin with its head.
    pub(crate) fn format(name: ObjectName, bytes: &[u8]) -> Option<u8> {
        let head = bytes.get(..name.head_len as usize)?;
        head.first().copied().filter(|_| crc32fast::hash(head) == name.head_crc)
    }

    /// Returns `None` if the bytes do not begin with the head of this object.
    pub(crate) fn decode(name: ObjectName, bytes: &[u8]) -> Option<Self> {
        use PageKind::{Keys, Positions, Queues, Records};
        Self::format(name, bytes).filter(|format| *format == FORMAT_VERSION)?;
        let mut input = ByteReader(&bytes[1..name.head_len as usize]);
        let (writer, file_size) = (input.text()?.to_owned(), input.u64()?);
        let (epoch, epoch_from) = (input.u16()?, input.u64()?);
        let needs = RestoreRequirement { as_of: input.u64()?, from: input.u64()? };
        let needs = (needs.as_of != u64::MAX).then_some(needs);
        let (copied, reserve_ms) = (input.u64()?, i64::from_be_bytes(input.array()?));
        let mut head = Self {
            writer,
            file_size,
            epoch,
            epoch_from,
            needs,
            copied,
            reserve_ms,
            ..Self::default()
        };
        for _ in 0..input.u32()? {
            head.segments.push(ObjectName::parse(input.text()?)?);
        }
        for _ in 0..input.u32()? {
            let (number, name) = (input.u32()?, ObjectName::parse(input.text()?)?);
            head.links.push(IndexLink { number, name });
        }
        let (mut end, mut content_len) = (0, 0);
        while let Some([kind]) = input.array() {
            let kind = *[Records, Queues, Positions, Keys].get(usize::from(kind))?;
            let location = PageLocation::read(&mut input).filter(|it| u64::from(it.at) == end)?;
            let (topic, queue) = (input.text()?.into(), input.u32()?);
            let (position, last_end, time) = (input.u64()?, input.u64()?, input.time()?);
            let last = PageKey { topic, queue, position, end: last_end, time };
            (end, content_len) = (location.end(), content_len + u64::from(location.content_len));
            head.pages.push(ObjectPage { kind, last, location });
        }
        let is_valid = u64::from(name.head_len) + end == name.len
            && (1..=COVERED_BYTES_MAX).contains(&file_size)
            && content_len <= OBJECT_LEN_MAX
            && head.pages.is_sorted_by_key(|page| page.kind)
            && (name.kind != ObjectKind::Index || head.is_head_of_index(name));
        is_valid.then_some(head)
    }

    /// A search that follows such names always ends.
    fn is_head_of_index(&self, name: ObjectName) -> bool {
        let (links, segments) = (self.links.iter().map(|it| it.name), self.segments.iter());
        let starts = segments.clone().map(|it| it.from).chain([name.to]);
        starts.eq([name.from].into_iter().chain(segments.map(|it| it.to)))
            && self.segments.iter().all(|it| it.kind == ObjectKind::Segment)
            && self.links.is_sorted_by(|a, b| a.number < b.number)
            && links
                .chain([name])
                .is_sorted_by(|a, b| a.kind == ObjectKind::Index && a.to.offset <= b.from.offset)
    }
}

/// A whole object whose checksums are right.
pub(crate) struct VerifiedObject {
    pub name: ObjectName,
    pub head: ObjectHeader,
    /// The content of each page.
    contents: Vec<Bytes>,
}

impl VerifiedObject {
    pub(crate) fn decode(name: ObjectName, bytes: &Bytes) -> Option<Self> {
        let head = ObjectHeader::decode(name, bytes).filter(|_| bytes.len() as u64 == name.len)?;
        let contents = head.pages.iter().map(|page| page.location.content(name, 0, bytes));
        Some(Self { name, contents: contents.collect::<Option<_>>()?, head })
    }

    pub(crate) fn pages(&self, kind: PageKind) -> impl Iterator<Item = (PageLocation, &[u8])> {
        self.head.pages_of(kind).map(|nth| (self.head.pages[nth].location, &*self.contents[nth]))
    }
}

/// An object that is ready for a put. Clones are cheap.
#[derive(Clone)]
pub(crate) struct EncodedObject {
    pub name: ObjectName,
    pub content: Vec<Bytes>,
}

/// Writes the pages of an object.
pub(crate) struct PageWriter {
    /// The page that is being written, and its last entry.
    pub open: BytesMut,
    pub last: PageKey,
    pages: Vec<ObjectPage>,
    content: Vec<Bytes>,
    compressed_from: usize,
    /// `None` if there was no memory for it.
    compressor: Option<Compressor<'static>>,
    compressed: Vec<u8>,
}

impl PageWriter {
    pub(crate) fn new(room: BytesMut, sizes: ObjectSizes) -> Self {
        let (last, pages, content, compressed) = Default::default();
        let (compressed_from, compressor) =
            (sizes.compressed_from, Compressor::new(COMPRESSION_LEVEL).ok());
        Self { open: room, last, pages, content, compressed_from, compressor, compressed }
    }

    /// The number of the open page.
    pub(crate) fn number(&self) -> u16 {
        u16::try_from(self.pages.len()).expect("the sizes allow only some thousand pages")
    }

    /// Ends the open page, unless it is empty.
    pub(crate) fn close(&mut self, kind: PageKind) {
        let content_len = self.open.len();
        if content_len == 0 {
            return;
        }
        self.compress();
        let (bytes, last) = (self.open.split().freeze(), std::mem::take(&mut self.last));
        let (at, len, crc) = (self.len() as u32, bytes.len() as u32, crc32fast::hash(&bytes));
        let location = PageLocation { at, len, content_len: content_len as u32, crc };
        self.pages.push(ObjectPage { kind, last, location });
        self.content.push(bytes);
    }

    /// Leaves a page that would hardly shrink as it is, because a reader then needs no copy of it.
    fn compress(&mut self) {
        let Self { open, compressor: Some(compressor), compressed, .. } = self else { return };
        if open.len() < self.compressed_from {
            return;
        }
        compressed.clear();
        compressed.reserve(zstd::zstd_safe::compress_bound(open.len()));
        if compressor.compress_to_buffer(open, compressed).is_ok_and(|it| it < open.len() / 8 * 7) {
            open.clear();
            open.put_slice(compressed);
        }
    }

    /// The bytes of all closed pages.
    fn len(&self) -> u64 {
        self.pages.last().map_or(0, |page| page.location.end())
    }

    /// Sorts the slots, and adds them as pages of about `page_len` bytes.
    pub(crate) fn add_slots(&mut self, kind: PageKind, mut slots: Vec<KeySlot>, page_len: usize) {
        slots.sort_unstable_by_key(|it| read_slot(*it));
        slots.dedup();
        for page in slots.chunks(page_len.div_ceil(SLOT_LEN)) {
            self.open.put_slice(page.as_flattened());
            self.last.position = page.last().map_or(0, |last| read_slot(*last).0.into());
            self.close(kind);
        }
    }

    /// Adds the pages to `head`, and the lengths and the checksum to `name`.
    pub(crate) fn finish(self, name: ObjectName, head: ObjectHeader) -> EncodedObject {
        assert!(self.open.is_empty(), "the last page is not closed");
        let pages_len = self.len();
        let head = ObjectHeader { pages: self.pages, ..head }.encode();
        let (head_len, head_crc) = (head.len() as u32, crc32fast::hash(&head));
        let name = ObjectName { len: u64::from(head_len) + pages_len, head_len, head_crc, ..name };
        EncodedObject { name, content: std::iter::once(head.into()).chain(self.content).collect() }
    }
}

const SLOT_LEN: usize = 6;

/// `| 4 key | 2 number of a page or a segment |`
pub(crate) type KeySlot = [u8; SLOT_LEN];

pub(crate) fn slot(key: u32, number: u16) -> KeySlot {
    let ([a, b, c, d], [e, f]) = (key.to_be_bytes(), number.to_be_bytes());
    [a, b, c, d, e, f]
}

fn read_slot([a, b, c, d, e, f]: KeySlot) -> (u32, u16) {
    (u32::from_be_bytes([a, b, c, d]), u16::from_be_bytes([e, f]))
}

/// The keys and numbers in a page of slots, from the key `from` on.
pub(crate) fn slots(page: &[u8], from: u32) -> impl Iterator<Item = (u32, u16)> {
    let (slots, _) = page.as_chunks::<SLOT_LEN>();
    let first = slots.partition_point(|it| read_slot(*it).0 < from);
    slots[first..].iter().map(|it| read_slot(*it))
}

/// Writes `| 2 length | text |`.
pub(crate) fn put_text(out: &mut impl BufMut, text: &str) {
    out.put_u16(u16::try_from(text.len()).expect("topics and addresses are short"));
    out.put_slice(text.as_bytes());
}

/// Bytes that are being read. Each method returns `None` if too few are left.
pub(crate) struct ByteReader<'a>(pub &'a [u8]);

impl<'a> ByteReader<'a> {
    pub(crate) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn time(&mut self) -> Option<Millis> {
        self.array().map(i64::from_be_bytes).map(Millis)
    }

    pub(crate) fn text(&mut self) -> Option<&'a str> {
        let len = self.u16()?;
        std::str::from_utf8(self.take(len.into())?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::LogPosition;

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let mut pages = PageWriter::new(BytesMut::new(), ObjectSizes::default());
        pages.open.put_slice(&b"some records".repeat(100));
        pages.close(PageKind::Records);
        pages.add_slots(PageKind::Keys, (0..9).map(|key| slot(key, 1)).collect(), 12);
        let name = ObjectName::new(
            ObjectKind::Segment,
            LogPosition::root(0),
            LogPosition::root(9),
            Millis(1),
        );
        let EncodedObject { name, content } =
            pages.finish(name, ObjectHeader { file_size: 9, ..ObjectHeader::default() });
        let right = content.concat();
        assert!(right.len() < 1000, "the records are not compressed");
        let object = VerifiedObject::decode(name, &right.clone().into()).expect("intact");
        assert_eq!(object.pages(PageKind::Keys).flat_map(|(_, page)| slots(page, 4)).count(), 5);
        for bit in 0..right.len() * 8 {
            let mut bytes = right.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(VerifiedObject::decode(name, &bytes.into()).is_none(), "bit {bit}");
            assert!(VerifiedObject::decode(name, &right[..bit / 8].to_vec().into()).is_none());
        }
    }
}
