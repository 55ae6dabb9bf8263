//! Message properties: `name \x01 value \x02 name \x01 value \x02 …`, in UTF-8.
//!
//! Java 5.5 writes a `\x02` at the end, and 4.9 does not. Pairs with an empty name or value are
//! ignored. The order has no meaning. If a name occurs twice, the last value counts (Java:
//! `MessageDecoder.string2messageProperties`).

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::Range;

use memchr::memmem;

use crate::search::first_of;

/// Separates a name from its value.
pub(crate) const NAME_VALUE_SEPARATOR: u8 = 1;
/// Ends a value.
pub(crate) const PROPERTY_SEPARATOR: u8 = 2;
/// The most bytes of encoded properties. Their length is a signed 16-bit number in the record.
pub const PROPERTIES_LEN_MAX: usize = i16::MAX as usize;

/// The most bytes of properties in a message that a client sends. The broker adds properties when it stores
/// the message again, for example for a retry or when it asks about a transaction.
pub const SENT_PROPERTIES_LEN_MAX: usize = PROPERTIES_LEN_MAX - 1024;

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)+) => {
        $($(#[$doc])* pub const $name: &str = $text;)+

        /// The names of all properties that have a meaning for servers or clients.
        pub const ALL: &[&str] = &[$($name),+];
    };
}

names! {
    /// Index keys, separated by blanks.
    KEYS = "KEYS";
    TAGS = "TAGS";
    /// `false` if the sender does not wait until the message is stored.
    WAIT = "WAIT";
    /// Delay level, from 1.
    DELAY = "DELAY";
    RETRY_TOPIC = "RETRY_TOPIC";
    ORIGIN_GROUP = "ORIGIN_GROUP";
    REAL_TOPIC = "REAL_TOPIC";
    REAL_QID = "REAL_QID";
    TRAN_MSG = "TRAN_MSG";
    /// Producer group of a transaction.
    PGROUP = "PGROUP";
    MIN_OFFSET = "MIN_OFFSET";
    MAX_OFFSET = "MAX_OFFSET";
    BUYER_ID = "BUYER_ID";
    ORIGIN_MESSAGE_ID = "ORIGIN_MESSAGE_ID";
    TRANSFER_FLAG = "TRANSFER_FLAG";
    CORRECTION_FLAG = "CORRECTION_FLAG";
    MQ2_FLAG = "MQ2_FLAG";
    RECONSUME_TIME = "RECONSUME_TIME";
    MSG_REGION = "MSG_REGION";
    TRACE_ON = "TRACE_ON";
    /// The client's message id, also the transaction id.
    UNIQ_KEY = "UNIQ_KEY";
    EXTEND_UNIQ_INFO = "EXTEND_UNIQ_INFO";
    MAX_RECONSUME_TIMES = "MAX_RECONSUME_TIMES";
    CONSUME_START_TIME = "CONSUME_START_TIME";
    INNER_NUM = "INNER_NUM";
    INNER_BASE = "INNER_BASE";
    DUP_INFO = "DUP_INFO";
    CHECK_IMMUNITY_TIME_IN_SECONDS = "CHECK_IMMUNITY_TIME_IN_SECONDS";
    TRAN_PREPARED_QUEUE_OFFSET = "TRAN_PREPARED_QUEUE_OFFSET";
    TRANSACTION_ID = "__transactionId__";
    TRANSACTION_CHECK_TIMES = "TRANSACTION_CHECK_TIMES";
    INSTANCE_ID = "INSTANCE_ID";
    CORRELATION_ID = "CORRELATION_ID";
    REPLY_TO_CLIENT = "REPLY_TO_CLIENT";
    TTL = "TTL";
    ARRIVE_TIME = "ARRIVE_TIME";
    PUSH_REPLY_TIME = "PUSH_REPLY_TIME";
    CLUSTER = "CLUSTER";
    MSG_TYPE = "MSG_TYPE";
    POP_CK = "POP_CK";
    POP_CK_OFFSET = "POP_CK_OFFSET";
    FIRST_POP_TIME = "1ST_POP_TIME";
    SHARDING_KEY = "__SHARDINGKEY";
    LITE_TOPIC = "__LITE_TOPIC";
    PRIORITY = "_SYS_MSG_PRIORITY_";
    FORWARD_QUEUE_ID = "PROPERTY_FORWARD_QUEUE_ID";
    REDIRECT = "REDIRECT";
    INNER_MULTI_DISPATCH = "INNER_MULTI_DISPATCH";
    INNER_MULTI_QUEUE_OFFSET = "INNER_MULTI_QUEUE_OFFSET";
    TRACE_CONTEXT = "TRACE_CONTEXT";
    TIMER_DELAY_SEC = "TIMER_DELAY_SEC";
    TIMER_DELAY_MS = "TIMER_DELAY_MS";
    TIMER_DELIVER_MS = "TIMER_DELIVER_MS";
    TIMER_ENQUEUE_MS = "TIMER_ENQUEUE_MS";
    TIMER_DEQUEUE_MS = "TIMER_DEQUEUE_MS";
    TIMER_ROLL_TIMES = "TIMER_ROLL_TIMES";
    TIMER_ROLL_LABEL = "TIMER_ROLL_LABEL";
    TIMER_OUT_MS = "TIMER_OUT_MS";
    TIMER_DEL_UNIQKEY = "TIMER_DEL_UNIQKEY";
    TIMER_DELAY_LEVEL = "TIMER_DELAY_LEVEL";
    BORN_HOST = "__BORNHOST";
    BORN_TIMESTAMP = "BORN_TIMESTAMP";
    DLQ_ORIGIN_TOPIC = "DLQ_ORIGIN_TOPIC";
    DLQ_ORIGIN_MESSAGE_ID = "DLQ_ORIGIN_MESSAGE_ID";
    /// Checksum of the record, with its decimal digits in reverse order.
    CRC32 = "__CRC32#";
    /// Properties whose names start with this prefix are never stored.
    TRANSIENT_PREFIX = "__RMQ.TRANSIENT.";
}

/// Encoded properties. Names and values are borrowed from them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Properties<'a>(&'a [u8]);

impl<'a> Properties<'a> {
    pub fn new(encoded: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self(encoded.as_ref())
    }

    pub fn encoded(self) -> &'a [u8] {
        self.0
    }

    /// Names and values in their stored order. Invalid pairs are skipped.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        pairs(self.0).filter_map(|(name, value)| {
            Some((std::str::from_utf8(name).ok()?, std::str::from_utf8(value).ok()?))
        })
    }

    /// Like [`iter`](Self::iter), but does not check that names and values are UTF-8.
    #[inline]
    pub fn iter_bytes(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        pairs(self.0)
    }

    pub fn get(self, name: &str) -> Option<&'a str> {
        pairs(self.0)
            .filter(|(key, _)| *key == name.as_bytes())
            .filter_map(|(_, value)| std::str::from_utf8(value).ok())
            .last()
    }

    /// Like [`get`](Self::get) for several names, but reads the properties only once.
    #[inline]
    pub fn get_each<const N: usize>(self, names: [&str; N]) -> [Option<&'a str>; N] {
        let mut values = [None; N];
        for (name, value) in pairs(self.0) {
            if let Some(nth) = names.iter().position(|wanted| wanted.as_bytes() == name)
                && let Ok(value) = std::str::from_utf8(value)
            {
                values[nth] = Some(value);
            }
        }
        values
    }

    /// The encoded properties without those that have one of `names`. More can be added with
    /// [`append`].
    pub fn without(self, names: &[&str]) -> Vec<u8> {
        let mut kept = Vec::with_capacity(self.0.len() + 1);
        for (name, value) in pair_ranges(self.0) {
            if names.iter().all(|gone| gone.as_bytes() != &self.0[name.clone()]) {
                kept.extend_from_slice(&self.0[name.start..value.end]);
                kept.push(PROPERTY_SEPARATOR);
            }
        }
        kept
    }

    /// The index keys of [`KEYS`].
    pub fn keys(self) -> impl Iterator<Item = &'a str> {
        index_keys(self.get(KEYS).unwrap_or_default())
    }
}

/// Finds one property in many messages. It is several times as fast as [`Properties::get`], but
/// must be built first.
#[derive(Clone, Debug)]
pub struct PropertyFinder(memmem::Finder<'static>);

impl PropertyFinder {
    /// `name` must not be empty, and must not contain a separator.
    pub fn new(name: &str) -> Self {
        Self(memmem::Finder::new(&[name.as_bytes(), &[NAME_VALUE_SEPARATOR]].concat()).into_owned())
    }

    /// Returns the same as [`Properties::get`].
    #[inline]
    pub fn get<'a>(&self, properties: Properties<'a>) -> Option<&'a str> {
        let (bytes, mut at, mut last) = (properties.0, 0, None);
        while let Some(found) = self.0.find(&bytes[at..]) {
            let (name, value) = (at + found, at + found + self.0.needle().len());
            at = first_of([PROPERTY_SEPARATOR], &bytes[value..])
                .map_or(bytes.len(), |len| value + len);
            // The name may be the end of a longer one, or a part of a value.
            if value < at && bytes[..name].last().is_none_or(|before| *before == PROPERTY_SEPARATOR)
            {
                last = std::str::from_utf8(&bytes[value..at]).ok().or(last);
            }
        }
        last
    }
}

impl PartialEq for PropertyFinder {
    fn eq(&self, other: &Self) -> bool {
        self.0.needle() == other.0.needle()
    }
}

/// The index keys in a value of [`KEYS`].
pub fn index_keys(value: &str) -> impl Iterator<Item = &str> {
    value.split(' ').filter(|key| !key.is_empty())
}

/// Like [`Properties::iter`], for properties that are known to be UTF-8.
#[inline]
pub fn pairs_of_text(text: &str) -> impl Iterator<Item = (&str, &str)> {
    // The separators are ASCII, so each range starts and ends between two characters.
    pair_ranges(text.as_bytes()).map(|(name, value)| (&text[name], &text[value]))
}

#[inline]
fn pairs(bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    pair_ranges(bytes).map(|(name, value)| (&bytes[name], &bytes[value]))
}

/// The positions of the name and the value of each valid pair.
#[inline]
fn pair_ranges(bytes: &[u8]) -> impl Iterator<Item = (Range<usize>, Range<usize>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let name =
                at..at + first_of([NAME_VALUE_SEPARATOR, PROPERTY_SEPARATOR], bytes.get(at..)?)?;
            at = name.end + 1;
            if bytes[name.end] == PROPERTY_SEPARATOR {
                continue;
            }
            let rest = &bytes[at..];
            let value = at..at + first_of([PROPERTY_SEPARATOR], rest).unwrap_or(rest.len());
            at = value.end + 1;
            if !name.is_empty() && !value.is_empty() {
                return Some((name, value));
            }
        }
    })
}

/// Appends a pair to encoded properties, which may or may not end with `\x02`.
///
/// A pair that could not be read again is not added: its name or value is empty or contains a
/// separator.
#[inline]
pub fn append(encoded: &mut Vec<u8>, name: &str, value: &str) {
    let is_readable = !name.is_empty()
        && !value.is_empty()
        && first_of([NAME_VALUE_SEPARATOR, PROPERTY_SEPARATOR], name.as_bytes()).is_none()
        && first_of([PROPERTY_SEPARATOR], value.as_bytes()).is_none();
    if !is_readable {
        return;
    }
    if encoded.last().is_some_and(|&last| last != PROPERTY_SEPARATOR) {
        encoded.push(PROPERTY_SEPARATOR);
    }
    encoded.extend_from_slice(name.as_bytes());
    encoded.push(NAME_VALUE_SEPARATOR);
    encoded.extend_from_slice(value.as_bytes());
    encoded.push(PROPERTY_SEPARATOR);
}

/// Properties that can be changed. Unchanged pairs keep their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PropertiesEditor(Vec<(String, String)>);

impl PropertiesEditor {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Replaces the value of `name`, or adds the pair. Pairs that [`append`] would not write are
    /// left out later.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        match self.0.iter_mut().find(|(key, _)| key == name) {
            Some((_, old)) => *old = value.into(),
            None => self.0.push((name.to_owned(), value.into())),
        }
    }

    pub fn remove(&mut self, name: &str) -> Option<String> {
        let at = self.0.iter().position(|(key, _)| key == name)?;
        Some(self.0.remove(at).1)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub fn encode(&self) -> String {
        let len = self.0.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
        let mut out = Vec::with_capacity(len);
        for (name, value) in &self.0 {
            append(&mut out, name, value);
        }
        String::from_utf8(out).expect("names, values and separators are UTF-8")
    }
}

impl From<Properties<'_>> for PropertiesEditor {
    fn from(properties: Properties<'_>) -> Self {
        // Finds pairs by name with a map, because there may be thousands.
        let mut positions = HashMap::new();
        let mut pairs = Vec::new();
        for (name, value) in properties.iter() {
            match positions.entry(name) {
                Entry::Vacant(position) => {
                    position.insert(pairs.len());
                    pairs.push((name.to_owned(), value.to_owned()));
                }
                Entry::Occupied(position) => pairs[*position.get()].1 = value.to_owned(),
            }
        }
        Self(pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finder_returns_the_same_as_get() {
        skua_seeds::each(20, |seed| {
            let mut random = skua_seeds::Random(seed);
            for len in (0..60).cycle().take(1000) {
                let alphabet = [
                    NAME_VALUE_SEPARATOR,
                    NAME_VALUE_SEPARATOR,
                    PROPERTY_SEPARATOR,
                    PROPERTY_SEPARATOR,
                    b'a',
                    b'a',
                    b'b',
                    0xff,
                ];
                let bytes: Vec<u8> = (0..len).map(|_| *random.pick(&alphabet)).collect();
                let properties = Properties::new(&bytes);
                for name in ["a", "ab", "aa"] {
                    let found = PropertyFinder::new(name).get(properties);
                    assert_eq!(found, properties.get(name), "{name} in {bytes:?}");
                }
            }
        });
    }

    #[test]
    fn both_endings_read_alike_and_broken_pairs_are_dropped() {
        let text =
            "TAGS\u{1}TagA\u{2}KEYS\u{1}a  b\u{2}\u{1}x\u{2}n\u{1}\u{2}junk\u{2}a\u{1}b\u{1}c\u{2}";
        for text in [text, text.trim_end_matches('\u{2}')] {
            let properties = Properties::new(text);
            assert_eq!(properties.iter().count(), 3);
            assert_eq!(properties.get("a"), Some("b\u{1}c"));
            assert_eq!(properties.get(TAGS), Some("TagA"));
            assert_eq!(properties.get(UNIQ_KEY), None);
            assert_eq!(properties.get_each([UNIQ_KEY, TAGS]), [None, Some("TagA")]);
            assert_eq!(properties.keys().collect::<Vec<_>>(), ["a", "b"]);
        }
    }

    #[test]
    fn pairs_are_those_that_splitting_finds() {
        skua_seeds::each(20, |seed| {
            let mut random = skua_seeds::Random(seed);
            for len in (0..20).cycle().take(1000) {
                let pieces = ["\u{1}", "\u{2}", "a", "é", "UNIQ_KEY"];
                let text: String = (0..len).map(|_| *random.pick(&pieces)).collect();
                let split = text.split('\u{2}').filter_map(|pair| pair.split_once('\u{1}'));
                let split = split.filter(|(name, value)| !name.is_empty() && !value.is_empty());
                assert!(pairs_of_text(&text).eq(split.clone()), "{text:?}");
                assert!(Properties::new(&text).iter().eq(split), "{text:?}");
            }
        });
    }

    #[test]
    fn a_name_that_comes_twice_has_its_last_value() {
        let properties = Properties::new("a\u{1}1\u{2}a\u{1}2");
        assert_eq!(properties.get("a"), Some("2"));
        assert_eq!(properties.get_each(["a"]), [Some("2")]);
        assert_eq!(PropertiesEditor::from(properties).encode(), "a\u{1}2\u{2}");
    }

    /// This would take hours if each pair were compared with all pairs before it.
    #[test]
    fn hundreds_of_thousands_of_pairs_are_edited_at_once() {
        let text: String = (0..500_000).map(|n| format!("{n:x}\u{1}v\u{2}")).collect();
        let editor = PropertiesEditor::from(Properties::new(&text));
        assert_eq!(editor.encode(), text);
    }

    #[test]
    fn a_removed_name_is_gone_however_often_it_came() {
        let properties = Properties::new("a\u{1}1\u{2}b\u{1}2\u{2}junk\u{2}a\u{1}3\u{2}c\u{1}4");
        assert_eq!(properties.without(&["a", "x"]), b"b\x012\x02c\x014\x02");
    }

    #[test]
    fn appending_closes_an_open_pair_first() {
        let mut encoded = b"a\x01b".to_vec();
        append(&mut encoded, "c", "d");
        append(&mut encoded, "e", "bad\u{2}value");
        append(&mut encoded, "", "x");
        assert_eq!(encoded, b"a\x01b\x02c\x01d\x02");
    }

    #[test]
    fn editing_keeps_the_order_of_the_rest() {
        let mut editor = PropertiesEditor::from(Properties::new("a\u{1}1\u{2}b\u{1}2\u{2}c\u{1}3"));
        editor.set("b", "two");
        editor.set("d", "4");
        assert_eq!(editor.remove("a").as_deref(), Some("1"));
        assert_eq!(editor.get("a"), None);
        assert_eq!(editor.encode(), "b\u{1}two\u{2}c\u{1}3\u{2}d\u{1}4\u{2}");
    }
}
