//! Users and rules in the log. Each entry is encrypted, because it has a password.
//!
//! The key follows from the configuration, so it can change. A leader encrypts the users with a new
//! key only if its own table has the version of the log. Otherwise it passes the entries on unread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use skua_acl::AclTable;
use skua_protocol::body::DataVersion;
use skua_protocol::sync::lock;

use super::{UserChangeError, UserTable};
use crate::table_change::{CONFIGS_PER_RECORD_MAX, DirtyKeys, MetadataRecord, ReplicatedTable};

#[derive(Default)]
pub(super) struct UserChangeState {
    pub journal: DirtyKeys,
    /// Users that the configuration has added at this start, and that the log does not know.
    pub configured: BTreeSet<String>,
    /// The entries of the log that have another key.
    pub unreadable: BTreeMap<String, String>,
    /// The version of the log's users. `counter` and `timestamp` are those of [`AclTable`]: its
    /// version and its origin.
    version: DataVersion,
    /// The log has no users, because its leaders had no key.
    is_apart: bool,
    /// All entries of the log have been seen, so `unreadable` is complete.
    is_restored: bool,
    has_warned: bool,
}

impl UserTable {
    /// Whether the users of this broker follow those of its master.
    pub(crate) fn are_shared(&self) -> bool {
        let state = lock(&self.logged);
        self.seal.is_some() && !state.is_apart && state.unreadable.is_empty()
    }

    /// This broker leads. Returns true if the log needs a new snapshot with its users.
    pub(crate) fn lead(&self) -> bool {
        let mut state = lock(&self.logged);
        if self.seal.is_none() {
            return false;
        }
        let has_new_key = !state.unreadable.is_empty();
        if has_new_key && self.acl_table.load().version < state.version.counter {
            skua_coverage::error!("{}", UserChangeError::OtherKey);
            return false;
        }
        state.unreadable.clear();
        for name in std::mem::take(&mut state.configured) {
            state.journal.note(&name);
        }
        std::mem::take(&mut state.is_apart) || has_new_key
    }

    fn names(&self) -> Vec<String> {
        self.acl_table.load().users(None).map(|user| user.name.clone()).collect()
    }
}

impl ReplicatedTable for UserTable {
    fn note_entry(&self, name: &str) {
        lock(&self.logged).journal.note(name);
    }

    fn has_changes(&self) -> bool {
        !lock(&self.logged).journal.is_empty()
    }

    fn entry_names(&self) -> Vec<String> {
        let own = self.names().into_iter().filter(|_| self.seal.is_some());
        own.chain(lock(&self.logged).unreadable.keys().cloned()).collect()
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let UserChangeState { journal, unreadable, version, .. } = &mut *lock(&self.logged);
        let acl_table = self.acl_table.load();
        if unreadable.is_empty() {
            (version.counter, version.timestamp) = (acl_table.version, acl_table.origin);
        }
        change.users = journal.take(*version, CONFIGS_PER_RECORD_MAX, |name| {
            let sealed =
                || Some(STANDARD.encode(self.seal.as_ref()?.close(&acl_table.only(name)?)?));
            unreadable.get(name).cloned().or_else(sealed)
        });
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.logged).journal.put_back(change.users.take());
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.users.take() else { return };
        let mut len = lock(&self.changing);
        let mut state = lock(&self.logged);
        state.journal.replaced_by(&logged);
        state.version = logged.version;
        if logged.is_whole {
            state.unreadable.clear();
            state.is_apart = logged.entries.is_empty();
        }
        state.is_restored |= logged.is_whole;
        let (mut acl_table, mut new_len) = (AclTable::clone(&self.acl_table.load()), *len);
        let mut gone = logged.unknown(|| self.names());
        gone.retain(|name| !state.configured.contains(name));
        for (name, sealed) in gone.into_iter().map(|name| (name, None)).chain(logged.entries) {
            state.configured.remove(&name);
            state.unreadable.remove(&name);
            let open = |sealed| self.seal.as_ref()?.open(&STANDARD.decode(sealed).ok()?);
            match sealed.as_ref().map_or(Some(AclTable::default()), open) {
                Some(user) => {
                    new_len += user.json_len_of(&name);
                    new_len = new_len.saturating_sub(acl_table.json_len_of(&name));
                    acl_table.copy_user(&name, &user);
                }
                None => state.unreadable.extend(sealed.map(|sealed| (name, sealed))),
            }
        }
        if self.seal.is_none() || state.is_apart {
            return;
        }
        if state.unreadable.is_empty() && state.is_restored {
            (acl_table.version, acl_table.origin) =
                (logged.version.counter, logged.version.timestamp);
        } else if state.is_restored && !std::mem::replace(&mut state.has_warned, true) {
            skua_coverage::warn!(
                "users and rules are not copied, because the master has another \
                 initAuthenticationUser or innerClientAuthenticationCredentials"
            );
        }
        self.acl_table.store(Arc::new(acl_table));
        *len = new_len;
        self.file.note_change();
    }
}
