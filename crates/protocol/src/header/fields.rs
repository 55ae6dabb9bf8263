//! The named fields of a header. They share one or two pieces of memory.

use bytestring::ByteString;

/// The `extFields` of a frame, in the order in which they came.
///
/// Names and values are borrowed from the header that was read, or are stored together in one
/// string.
#[derive(Clone, Default)]
pub struct ExtFields {
    /// The header that the fields were read from, if they share its memory.
    pub(crate) read: ByteString,
    /// Fields that were added later, and texts whose escapes were decoded.
    pub(crate) own: String,
    pub(crate) spans: Vec<(TextSpan, TextSpan)>,
}

/// The position of a name or value.
#[derive(Clone, Copy)]
pub(crate) enum TextSpan {
    Read { at: u32, len: u32 },
    Own { at: u32, len: u32 },
}

impl TextSpan {
    /// The text of `len` bytes from `at` on, in the header that was read.
    #[inline]
    pub(crate) fn read(at: usize, len: usize) -> Self {
        // A header's length has only three bytes.
        Self::Read { at: at as u32, len: len as u32 }
    }

    #[inline]
    pub(crate) fn text<'a>(self, read: &'a str, own: &'a str) -> &'a str {
        let (text, at, len) = match self {
            Self::Read { at, len } => (read, at as usize, len as usize),
            Self::Own { at, len } => (own, at as usize, len as usize),
        };
        &text[at..at + len]
    }

    /// The text from `at` to the end of `own`.
    #[inline]
    pub(crate) fn own_from(at: usize, own: &str) -> Self {
        Self::Own { at: to_u32(at), len: to_u32(own.len() - at) }
    }
}

/// Converts a position. The text of a frame is much shorter than 4 GiB.
#[inline]
fn to_u32(at: usize) -> u32 {
    u32::try_from(at).expect("fields are shorter than four gigabytes")
}

impl ExtFields {
    pub const fn new() -> Self {
        Self { read: ByteString::new(), own: String::new(), spans: Vec::new() }
    }

    /// Reserves memory for this many fields and for this many bytes of names and values.
    pub(crate) fn with_room(fields: usize, bytes: usize) -> Self {
        Self {
            read: ByteString::new(),
            own: String::with_capacity(bytes),
            spans: Vec::with_capacity(fields),
        }
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    /// Adds a field at the end. If the name exists already, [`get`](Self::get) still returns the
    /// older value.
    #[inline]
    pub fn push(&mut self, name: impl AsRef<str>, value: impl AsRef<str>) {
        let (name, value) = (self.keep(name.as_ref()), self.keep(value.as_ref()));
        self.spans.push((name, value));
    }

    /// Replaces the value of `name`, or adds the field.
    pub fn set(&mut self, name: impl AsRef<str>, value: impl AsRef<str>) {
        match self.position(name.as_ref()) {
            Some(at) => self.spans[at].1 = self.keep(value.as_ref()),
            None => self.push(name, value),
        }
    }

    /// Removes the field `name` and returns its value.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        let at = self.position(name)?;
        let (_, value) = self.spans.remove(at);
        Some(value.text(&self.read, &self.own).to_owned())
    }

    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        let (read, own) = (&*self.read, &*self.own);
        self.spans.iter().map(move |(name, value)| (name.text(read, own), value.text(read, own)))
    }

    pub fn len(&self) -> usize {
        self.spans.len()
    }

    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.iter().position(|(key, _)| key == name)
    }

    pub(crate) fn keep(&mut self, text: &str) -> TextSpan {
        let at = self.own.len();
        self.own.push_str(text);
        TextSpan::own_from(at, &self.own)
    }
}

impl PartialEq for ExtFields {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for ExtFields {}

impl std::fmt::Debug for ExtFields {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for ExtFields {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(fields: I) -> Self {
        let mut all = Self::new();
        fields.into_iter().for_each(|(name, value)| all.push(name, value));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_read_and_fields_written_are_alike() {
        let header = br#"{"extFields":{"a":"1","b":"x\ny","a":"2"}}"#;
        let mut read = crate::frame::json::decode(header.as_slice().into()).unwrap().fields;
        let written = ExtFields::from_iter([("a", "1"), ("b", "x\ny"), ("a", "2")]);
        assert_eq!(read, written);
        assert_eq!(read.get("a"), Some("1"), "the first of a name");
        read.set("a", "three");
        read.set("c", "4");
        assert_eq!(read.remove("b").as_deref(), Some("x\ny"));
        assert_eq!(read.remove("b"), None);
        let expected = ExtFields::from_iter([("a", "three"), ("a", "2"), ("c", "4")]);
        assert_eq!(read, expected);
        assert_ne!(read, written);
        assert_eq!(format!("{expected:?}"), r#"{"a": "three", "a": "2", "c": "4"}"#);
    }
}
