//! The names of objects. A listing alone shows how the objects form chains.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use skua_protocol::Millis;

/// No object is longer, because a record has at most 256 MiB.
pub(crate) const OBJECT_LEN_MAX: u64 = 512 << 20;
/// No object covers more of the log, because no log file is longer.
pub(crate) const COVERED_BYTES_MAX: u64 = i32::MAX as u64;

/// A position in one log. Logs that differ before it have different checksums there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogPosition {
    /// A physical offset.
    pub offset: u64,
    /// CRC-32 of the log from the root of the chain up to here.
    pub checksum: u32,
}

impl LogPosition {
    /// The start of a chain.
    pub(crate) fn root(offset: u64) -> Self {
        Self { offset, checksum: 0 }
    }

    pub(crate) fn is_root(self) -> bool {
        self.checksum == 0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ObjectKind {
    /// A part of the log, sorted by queue.
    Segment,
    /// A short segment at the open end of the log. A segment replaces it later.
    Tail,
    /// Says which of some segments have which messages.
    Index,
    /// An empty object which says that the chain before it has expired.
    Start,
    /// An empty object which says that an operator has accepted the loss of the objects in its range.
    Lost,
}

impl ObjectKind {
    const ALL: [Self; 5] = [Self::Segment, Self::Tail, Self::Index, Self::Start, Self::Lost];

    fn extension(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::Tail => "tail",
            Self::Index => "index",
            Self::Start => "start",
            Self::Lost => "lost",
        }
    }

    pub(crate) fn folder(self) -> &'static str {
        match self {
            Self::Segment | Self::Tail => "log",
            Self::Index => "index",
            Self::Start | Self::Lost => "start",
        }
    }
}

/// The name has the checksum of the head, and the head has those of all pages. So objects with the same
/// name have the same content, and a put never destroys anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectName {
    pub from: LogPosition,
    pub to: LogPosition,
    pub kind: ObjectKind,
    /// The store time of the last record; 0 if there is none. An index without records repeats the time of
    /// the index before it.
    pub time: Millis,
    /// The bytes of the whole object.
    pub len: u64,
    pub head_len: u32,
    pub head_crc: u32,
}

impl ObjectName {
    /// The name of an object without content.
    pub(crate) fn new(kind: ObjectKind, from: LogPosition, to: LogPosition, time: Millis) -> Self {
        Self { from, to, kind, time: time.max(Millis(0)), len: 0, head_len: 0, head_crc: 0 }
    }

    /// Returns `None` for the name of any other object.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (numbers, extension) = text.split_once('.')?;
        let parts: Vec<&str> = numbers.split('-').collect();
        let [from, to, before, after, time, len, head_len, head_crc] = parts[..] else {
            return None;
        };
        let hex = |text| u32::from_str_radix(text, 16).ok();
        let name = Self {
            from: LogPosition { offset: from.parse().ok()?, checksum: hex(before)? },
            to: LogPosition { offset: to.parse().ok()?, checksum: hex(after)? },
            kind: ObjectKind::ALL.into_iter().find(|kind| kind.extension() == extension)?,
            time: Millis(time.parse().ok()?),
            len: len.parse().ok()?,
            head_len: head_len.parse().ok()?,
            head_crc: hex(head_crc)?,
        };
        let covered = name.to.offset.checked_sub(name.from.offset)?;
        let is_valid = (covered > 0) != (name.kind == ObjectKind::Start)
            && (covered <= COVERED_BYTES_MAX || name.kind == ObjectKind::Lost)
            && name.to.offset <= i64::MAX as u64
            && (u64::from(name.head_len)..=OBJECT_LEN_MAX).contains(&name.len);
        (is_valid && name.to_string() == text).then_some(name)
    }

    pub(crate) fn has_records(self) -> bool {
        self.time.0 > 0
    }

    /// The physical offsets that the object covers.
    pub(crate) fn offsets(self) -> Range<u64> {
        self.from.offset..self.to.offset
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, kind, time: Millis(time), len, head_len, head_crc } = self;
        write!(
            f,
            "{:020}-{}-{:08x}-{:08x}-{time}-{len}-{head_len}-{head_crc:08x}.{}",
            from.offset,
            to.offset,
            from.checksum,
            to.checksum,
            kind.extension()
        )
    }
}

/// The objects on all chains that lead to one of `ends`, oldest first. `names` must be sorted.
pub(crate) fn leading_to(
    ends: impl IntoIterator<Item = LogPosition>,
    mut names: Vec<ObjectName>,
) -> Vec<ObjectName> {
    let mut points = BTreeSet::from_iter(ends);
    names.reverse();
    names.retain(|name| {
        let leads = points.contains(&name.to);
        points.extend(leads.then_some(name.from));
        leads
    });
    names.reverse();
    names
}

/// Objects by the point at which they end.
#[derive(Default)]
pub(crate) struct ObjectsByEnd {
    by_end: BTreeMap<LogPosition, ObjectName>,
}

impl ObjectsByEnd {
    pub(crate) fn of(names: impl IntoIterator<Item = ObjectName>) -> Self {
        let mut links = Self::default();
        names.into_iter().for_each(|name| links.add(name));
        links
    }

    /// If two objects have the same end, a segment counts, or else the first one.
    pub(crate) fn add(&mut self, name: ObjectName) {
        let known = self.by_end.entry(name.to).or_insert(name);
        if name.kind < known.kind {
            *known = name;
        }
    }

    pub(crate) fn ends(&self) -> impl Iterator<Item = LogPosition> {
        self.by_end.keys().copied()
    }

    /// The object before a point; `None` at the start of a chain.
    pub(crate) fn before(&self, point: LogPosition) -> Option<ObjectName> {
        self.by_end.get(&point).copied()
    }

    /// The longest chain that ends at a point, oldest first.
    pub(crate) fn chain_to(&self, end: LogPosition) -> Vec<ObjectName> {
        let back = std::iter::successors(self.before(end), |name| self.before(name.from));
        let mut chain: Vec<_> = back.collect();
        chain.reverse();
        chain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_text_of_a_valid_name_is_read() {
        let to = LogPosition { offset: 300, checksum: 0xabc };
        let name = ObjectName::new(ObjectKind::Tail, LogPosition::root(100), to, Millis(7));
        let text = name.to_string();
        assert_eq!(text, "00000000000000000100-300-00000000-00000abc-7-0-0-00000000.tail");
        assert_eq!(ObjectName::parse(&text), Some(name));
        for (right, wrong) in [
            ("-300-", "-100-"),
            ("-300-", "-+300-"),
            ("-300-", "-99999999999-"),
            ("-7-0-", "-7-99999999999-"),
            ("-0-0-", "-0-1-"),
            (".tail", ".tail#1"),
        ] {
            assert_eq!(ObjectName::parse(&text.replace(right, wrong)), None, "{wrong}");
        }
    }
}
