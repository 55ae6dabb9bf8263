//! Finds messages by a key: searches the index, and compares each hit with its message.

use std::collections::BTreeMap;

use bytes::Bytes;
use skua_protocol::record::Record;
use skua_protocol::{Millis, PhysicalOffset};

use super::Store;
use crate::error::ReadError;
use crate::index::{KeyQuery, KeyQueryResult, key_hash};

/// Maximum number of messages read for one search, because messages with other keys can have the same
/// hash.
const SCANNED_MESSAGES_MAX: usize = 4_096;
/// Maximum number of indexing rounds that a search runs first.
const CATCH_UP_ROUNDS: usize = 64;

impl Store {
    /// Searches the index, newest files first, and compares every hit with its message. Reads the
    /// disk. Finds nothing in a store without an index.
    pub fn find_by_key(
        &self,
        query: &KeyQuery<'_>,
        now: Millis,
    ) -> Result<KeyQueryResult, ReadError> {
        let Some(index) = &self.index else { return Ok(KeyQueryResult::default()) };
        // Index the newest messages first, so that the search finds them, unless indexing is far
        // behind.
        for _ in 0..CATCH_UP_ROUNDS {
            // After an error, the search still finds what is indexed.
            if self.index_round(now).unwrap_or(0) == 0 {
                break;
            }
        }
        let mut found = BTreeMap::new();
        let mut bytes = 0;
        let (begin, end) = (query.begin.0.max(0) as u64, query.end.0.max(0) as u64);
        let hash = key_hash(query.topic, query.kind, query.key);
        let mut scanned = 0;
        index.search(hash, begin, end, &mut |offset| {
            scanned += 1;
            if found.len() >= query.count || scanned > SCANNED_MESSAGES_MAX {
                return Ok(false);
            }
            if let Some(message) = self.matching(query, offset)? {
                if !found.is_empty() && bytes + message.len() > query.len_max {
                    return Ok(false);
                }
                bytes += message.len();
                found.insert(offset, message);
            }
            Ok(found.len() < query.count)
        })?;
        if found.is_empty() {
            return Ok(KeyQueryResult::default());
        }
        let (last_time, last_offset) = index.last();
        Ok(KeyQueryResult { messages: found.into_values().collect(), last_time, last_offset })
    }

    /// Returns the message at `offset` if it matches the search.
    fn matching(&self, query: &KeyQuery<'_>, offset: u64) -> Result<Option<Bytes>, ReadError> {
        let Some(found) = self.record_at(PhysicalOffset(offset), None)? else { return Ok(None) };
        let bytes = found.for_broker();
        let is_one = Record::parse_with(&bytes, true).is_ok_and(|record| query.matches(&record));
        Ok(is_one.then_some(bytes))
    }
}
