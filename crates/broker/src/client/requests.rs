//! The users of the latest messages that ask for a reply. A reply names only a client id, and any user can
//! connect with any id.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};

use skua_protocol::properties::{CORRELATION_ID, Properties, REPLY_TO_CLIENT};
use skua_protocol::sync::lock;

/// Requests that are kept for each user.
const REQUESTS_PER_USER_MAX: usize = 16_384;

#[derive(Default)]
pub(crate) struct RequestOwners {
    hasher: RandomState,
    table: Mutex<RequestOwnerTable>,
}

#[derive(Default)]
struct RequestOwnerTable {
    users: HashMap<u64, Arc<str>>,
    /// The oldest request comes first.
    by_user: HashMap<Arc<str>, VecDeque<u64>>,
}

impl RequestOwners {
    /// A request and its reply have the same key.
    fn key(&self, message: Properties<'_>) -> u64 {
        self.hasher.hash_one(message.get_each([REPLY_TO_CLIENT, CORRELATION_ID]))
    }

    /// The first sender counts, because each consumer of the request could send a copy.
    pub(crate) fn note(&self, request: Properties<'_>, user: &str) {
        let key = self.key(request);
        let RequestOwnerTable { users, by_user } = &mut *lock(&self.table);
        let Entry::Vacant(entry) = users.entry(key) else { return };
        let own = by_user.entry(user.into());
        entry.insert(own.key().clone());
        let own = own.or_default();
        if own.len() >= REQUESTS_PER_USER_MAX
            && let Some(oldest) = own.pop_front()
        {
            users.remove(&oldest);
        }
        own.push_back(key);
    }

    /// The user who has asked for this reply at this broker.
    pub(crate) fn user_of(&self, reply: Properties<'_>) -> Option<Arc<str>> {
        let key = self.key(reply);
        lock(&self.table).users.get(&key).cloned()
    }
}
