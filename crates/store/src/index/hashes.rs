//! The keys under which a record is indexed, as hashes.

use skua_protocol::properties::{KEYS, TAGS, UNIQ_KEY, index_keys};
use skua_protocol::record::{FLAG_TRANSACTION_MASK, FLAG_TRANSACTION_ROLLBACK, Record};

use super::layout::{entry_hash, hash_on};

/// The properties that a record is indexed by.
#[derive(Clone, Copy)]
pub(crate) struct KeyProperties<'a> {
    unique: Option<&'a str>,
    keys: Option<&'a str>,
    pub tag: Option<&'a str>,
}

impl<'a> KeyProperties<'a> {
    pub(crate) fn of(record: &Record<'a>) -> Self {
        let [unique, keys, tag] = record.properties().get_each([UNIQ_KEY, KEYS, TAGS]);
        Self { unique, keys, tag }
    }

    /// Returns the hashes of all keys in this order: unique id, keys, tag (Java:
    /// `IndexService.buildIndex`).
    fn hashes(self, topic: &str) -> impl Iterator<Item = u32> + use<'a> {
        let topic = hash_on(hash_on(0, topic), "#");
        let keys = self.unique.into_iter().chain(self.keys.into_iter().flat_map(index_keys));
        let keys = keys.map(move |key| hash_on(topic, key));
        let tag = self.tag.map(|tag| hash_on(hash_on(topic, "T#"), tag));
        keys.chain(tag).map(entry_hash)
    }
}

/// Returns the hashes of all keys under which a record is indexed. Rolled back messages have none.
pub(super) fn hashes_to_index<'a>(
    record: &Record<'a>,
    properties: KeyProperties<'a>,
) -> impl Iterator<Item = u32> + use<'a> {
    let is_rollback = record.sys_flag() & FLAG_TRANSACTION_MASK == FLAG_TRANSACTION_ROLLBACK;
    let none = KeyProperties { unique: None, keys: None, tag: None };
    if is_rollback { none } else { properties }.hashes(record.topic())
}

/// Returns the hashes of all keys of a record, also of a rolled back one.
pub(crate) fn key_hashes<'a>(record: &Record<'a>) -> impl Iterator<Item = u32> + use<'a> {
    KeyProperties::of(record).hashes(record.topic())
}
