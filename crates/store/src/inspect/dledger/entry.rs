//! The entries of DLedger's data files.
//!
//! ```text
//! | 4 magic, 1 | 4 size | 8 index | 8 term | 8 position | 4 channel | 4 CRC | 4 CRC | 4 n | n body |
//! ```
//! All numbers are big-endian. The size is that of the whole entry. The CRCs are zero. The position
//! is that of the entry, counted over all files as in a commit log. The body is a record of the
//! commit log, whose physical offset is the position of the body. Entries without a body contain no
//! message. The rest of a file is filled with `| 4 magic, -1 | 4 size |`.

/// Bytes before the body.
pub(crate) const HEADER_LEN: usize = 48;
const MAGIC: i32 = 1;
const MAGIC_BLANK: i32 = -1;

/// The header of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryHeader {
    /// Bytes of the whole entry.
    pub size: usize,
    pub index: u64,
    pub term: i64,
    pub position: u64,
}

/// The content at a position of a data file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DecodedEntry {
    Entry(EntryHeader),
    /// The file has no more entries.
    Blank,
    /// Zeros.
    Nothing,
    Wrong(String),
}

/// Decodes the beginning of `bytes`, which are at `position`. The file has `room` more bytes from
/// there.
pub(super) fn decode(bytes: &[u8], position: u64, room: u64) -> DecodedEntry {
    let wrong = |why: String| DecodedEntry::Wrong(why);
    let (Some(magic), Some(size)) = (int4(bytes, 0), int4(bytes, 4)) else {
        return wrong(format!("only {room} bytes are left of the file"));
    };
    match (magic, size) {
        (MAGIC_BLANK, size) if u64::try_from(size) == Ok(room) => return DecodedEntry::Blank,
        (0, 0) => return DecodedEntry::Nothing,
        (MAGIC, _) => {}
        _ => return wrong(format!("no entry has the magic {magic}")),
    }
    let Some(head) = bytes.first_chunk::<HEADER_LEN>() else {
        return wrong(format!("an entry's head does not fit the {room} bytes left of the file"));
    };
    let body = int4(head, 44).unwrap_or_default();
    let fits = |size: &usize| *size >= HEADER_LEN && *size as u64 <= room;
    let Some(whole) = usize::try_from(size).ok().filter(fits) else {
        return wrong(format!("an entry of {size} bytes where {room} are left of the file"));
    };
    if usize::try_from(body) != Ok(whole - HEADER_LEN) {
        return wrong(format!("an entry of {size} bytes with a body of {body}"));
    }
    let (Ok(index), term, Ok(own)) =
        (u64::try_from(int8(head, 8)), int8(head, 16), u64::try_from(int8(head, 24)))
    else {
        return wrong("an entry's index or position is negative".to_owned());
    };
    if own != position {
        return wrong(format!("the entry at {position} has position {own}"));
    }
    DecodedEntry::Entry(EntryHeader { size: whole, index, term, position })
}

fn int4(bytes: &[u8], at: usize) -> Option<i32> {
    Some(i32::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn int8(head: &[u8; HEADER_LEN], at: usize) -> i64 {
    i64::from_be_bytes(head[at..at + 8].try_into().expect("the range has eight bytes"))
}
