//! The layout that segments and indexes share: a head, and then pages. A reader fetches the head and
//! the one page that it needs. All numbers are big-endian.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use skua_protocol::Millis;
use smol_str::SmolStr;

use crate::name::ObjectName;

/// The first byte of a head. A release reads no object of a newer format.
const FORMAT_VERSION: u8 = 1;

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
    /// Counted from the end of the head.
    range: Range<u64>,
    crc: u32,
}

impl ObjectPage {
    pub(crate) fn has_content(&self, bytes: &[u8]) -> bool {
        bytes.len() as u64 == self.range.end - self.range.start
            && crc32fast::hash(bytes) == self.crc
    }

    /// The position of the page in its object.
    pub(crate) fn range_in(&self, name: ObjectName) -> Range<u64> {
        let head = u64::from(name.head_len);
        head + self.range.start..head + self.range.end
    }
}

/// A log that ends at `as_of` or later makes a working broker from `from` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestoreRequirement {
    pub as_of: u64,
    pub from: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObjectHeader {
    /// The address of the broker that wrote the object.
    pub writer: String,
    /// The writer's `mappedFileSizeCommitLog`.
    pub file_size: u64,
    pub needs: Option<RestoreRequirement>,
    /// The longest `reserve.time` of the writer's topics in milliseconds. Only an index has this.
    pub reserve_ms: i64,
    /// The segments of an index.
    pub segments: Vec<ObjectName>,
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

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT_VERSION];
        put_text(&mut out, &self.writer);
        out.put_u64(self.file_size);
        let RestoreRequirement { as_of, from } =
            self.needs.unwrap_or(RestoreRequirement { as_of: u64::MAX, from: 0 });
        out.put_u64(as_of);
        out.put_u64(from);
        out.put_i64(self.reserve_ms);
        out.put_u32(self.segments.len() as u32);
        self.segments.iter().for_each(|name| put_text(&mut out, &name.to_string()));
        for ObjectPage { kind, last, range, crc } in &self.pages {
            out.put_u8(*kind as u8);
            out.put_u32((range.end - range.start) as u32);
            out.put_u32(*crc);
            put_text(&mut out, &last.topic);
            out.put_u32(last.queue);
            out.put_u64(last.position);
            out.put_u64(last.end);
            out.put_i64(last.time.0);
        }
        out
    }

    /// Returns `None` if the bytes are not the head of this object.
    pub(crate) fn decode(name: ObjectName, bytes: &[u8]) -> Option<Self> {
        use PageKind::{Keys, Positions, Queues, Records};
        let mut input = ByteReader(bytes);
        if crc32fast::hash(bytes) != name.head_crc || input.array()? != [FORMAT_VERSION] {
            return None;
        }
        let (writer, file_size) = (input.text()?.to_owned(), input.u64()?);
        let needs = RestoreRequirement { as_of: input.u64()?, from: input.u64()? };
        let needs = (needs.as_of != u64::MAX).then_some(needs);
        let reserve_ms = i64::from_be_bytes(input.array()?);
        let mut head = Self { writer, file_size, needs, reserve_ms, ..Self::default() };
        for _ in 0..input.u32()? {
            head.segments.push(ObjectName::parse(input.text()?)?);
        }
        let mut end = 0;
        while let Some([kind]) = input.array() {
            let kind = *[Records, Queues, Positions, Keys].get(usize::from(kind))?;
            let range = end..end + u64::from(input.u32()?);
            let (crc, topic, queue) = (input.u32()?, input.text()?.into(), input.u32()?);
            let (position, last_end, time) = (input.u64()?, input.u64()?, input.time()?);
            let last = PageKey { topic, queue, position, end: last_end, time };
            end = range.end;
            head.pages.push(ObjectPage { kind, last, range, crc });
        }
        let is_whole = u64::from(name.head_len) + end == name.len && file_size > 0;
        (is_whole && head.pages.is_sorted_by_key(|page| page.kind)).then_some(head)
    }
}

/// A whole object whose checksums are right.
pub(crate) struct VerifiedObject {
    pub name: ObjectName,
    pub head: ObjectHeader,
    bytes: Bytes,
}

impl VerifiedObject {
    pub(crate) fn decode(name: ObjectName, bytes: Bytes) -> Option<Self> {
        let head = ObjectHeader::decode(name, bytes.get(..name.head_len as usize)?)?;
        let object = (bytes.len() as u64 == name.len).then_some(Self { name, head, bytes })?;
        let is_intact = object.head.pages.iter().all(|page| page.has_content(object.content(page)));
        is_intact.then_some(object)
    }

    fn content(&self, page: &ObjectPage) -> &[u8] {
        let Range { start, end } = page.range_in(self.name);
        &self.bytes[start as usize..end as usize]
    }

    pub(crate) fn pages(&self, kind: PageKind) -> impl Iterator<Item = &[u8]> {
        self.head.pages[self.head.pages_of(kind)].iter().map(|page| self.content(page))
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
}

impl PageWriter {
    pub(crate) fn new(room: BytesMut) -> Self {
        Self { open: room, last: PageKey::default(), pages: Vec::new(), content: Vec::new() }
    }

    /// The number of the open page.
    pub(crate) fn number(&self) -> u16 {
        u16::try_from(self.pages.len()).expect("the sizes allow only some thousand pages")
    }

    /// Ends the open page, unless it is empty.
    pub(crate) fn close(&mut self, kind: PageKind) {
        if !self.open.is_empty() {
            let (bytes, last) = (self.open.split().freeze(), std::mem::take(&mut self.last));
            self.push(kind, last, bytes);
        }
    }

    fn push(&mut self, kind: PageKind, last: PageKey, bytes: Bytes) {
        let start = self.pages.last().map_or(0, |page| page.range.end);
        let range = start..start + bytes.len() as u64;
        self.pages.push(ObjectPage { kind, last, range, crc: crc32fast::hash(&bytes) });
        self.content.push(bytes);
    }

    /// Sorts the slots, and adds them as pages of about `page_len` bytes.
    pub(crate) fn add_slots(&mut self, kind: PageKind, mut slots: Vec<KeySlot>, page_len: usize) {
        slots.sort_unstable_by_key(|it| read_slot(*it));
        slots.dedup();
        let mut rest = Bytes::from(slots.into_flattened());
        while !rest.is_empty() {
            let page = rest.split_to(rest.len().min(page_len.next_multiple_of(SLOT_LEN)));
            let key = page.last_chunk().map_or(0, |last| read_slot(*last).0);
            self.push(kind, PageKey { position: key.into(), ..PageKey::default() }, page);
        }
    }

    /// Adds the pages to `head`, and the lengths and the checksum to `name`.
    pub(crate) fn finish(self, name: ObjectName, head: ObjectHeader) -> EncodedObject {
        assert!(self.open.is_empty(), "the last page is not closed");
        let pages_len = self.pages.last().map_or(0, |page| page.range.end);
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
    use crate::name::{LogPosition, ObjectKind};

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let mut pages = PageWriter::new(BytesMut::new());
        pages.open.put_slice(b"some records");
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
        let object = VerifiedObject::decode(name, right.clone().into()).expect("intact");
        assert_eq!(object.pages(PageKind::Keys).flat_map(|page| slots(page, 4)).count(), 5);
        for bit in 0..right.len() * 8 {
            let mut bytes = right.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(VerifiedObject::decode(name, bytes.into()).is_none(), "bit {bit}");
            assert!(VerifiedObject::decode(name, right[..bit / 8].to_vec().into()).is_none());
        }
    }
}
