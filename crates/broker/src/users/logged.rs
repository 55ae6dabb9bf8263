//! Users and rules in the log. Each entry is encrypted, because it has a password.
//!
//! A leader writes all users again if the log has them with other keys than its own. If it cannot read
//! them, it does so only if its own table has their names and their version. Otherwise it passes them on unread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skua_acl::AclTable;
use skua_protocol::body::DataVersion;
use skua_protocol::sync::lock;
use skua_protocol::tolerated::UsersInLog;

use super::cipher::{self, LEGACY_KEY, UserCipher};
use super::{UserChangeError, UserTable};
use crate::table_change::{
    CONFIGS_PER_RECORD_MAX, DirtyKeys, MetadataRecord, ReplicatedTable, TableChanges,
};

#[derive(Default)]
pub(super) struct UserChangeState {
    pub journal: DirtyKeys,
    pub cipher: UserCipher,
    /// The numbers of the keys that each entry of the log has.
    logged_keys: BTreeMap<String, Vec<u32>>,
    /// The newest entry of the log. It shows whether a key of this broker is the master's.
    newest: String,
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

impl UserChangeState {
    /// The keys for new entries. Empty if the users stay out of the log.
    pub(super) fn keys(&self) -> Vec<u32> {
        let own = self.cipher.cluster_keys();
        let is_legacy = || self.logged_keys.values().next().is_some_and(|it| *it == [LEGACY_KEY]);
        if own.is_empty() && self.cipher.has(LEGACY_KEY) && is_legacy() {
            vec![LEGACY_KEY]
        } else {
            own
        }
    }

    /// Whether `own` may replace the unreadable entries.
    fn is_covered_by(&self, own: &AclTable) -> bool {
        let DataVersion { counter: version, timestamp: origin, .. } = self.version;
        // The version alone is no proof, because an import of users does not change it.
        (version == 0 || own.origin == origin && own.version >= version)
            && self.unreadable.keys().all(|name| own.user(name).is_some())
    }

    fn note_keys(&mut self, changes: &TableChanges<String>) {
        if changes.is_whole {
            self.logged_keys.clear();
        }
        for (name, entry) in &changes.entries {
            match entry.as_deref().map(|it| cipher::parts(it).map(|(key, _)| key).collect()) {
                Some(keys) => self.logged_keys.insert(name.clone(), keys),
                None => self.logged_keys.remove(name),
            };
        }
        if let Some(entry) = changes.entries.values().flatten().next() {
            self.newest.clone_from(entry);
        }
    }
}

impl UserTable {
    /// Whether the users of this broker follow those of its master.
    pub(crate) fn are_shared(&self) -> bool {
        let state = lock(&self.logged);
        !state.keys().is_empty() && !state.is_apart && state.unreadable.is_empty()
    }

    /// Grows with each change at the master. It is 0 without a key, because each replica then has its own users.
    pub(crate) fn version(&self) -> i64 {
        let has_keys = !lock(&self.logged).keys().is_empty();
        if has_keys { self.acl_table.load().version } else { 0 }
    }

    /// The numbers of the keys of the cluster that this broker has.
    pub(crate) fn cluster_keys(&self) -> Vec<u32> {
        lock(&self.logged).cipher.cluster_keys()
    }

    pub(crate) fn in_log(&self) -> UsersInLog {
        let state = lock(&self.logged);
        if let Some(entry) = state.unreadable.values().next() {
            return UsersInLog::Unreadable(cipher::parts(entry).map(|(key, _)| key).collect());
        }
        let mut all = state.logged_keys.values();
        let Some(mut common) = all.next().cloned() else { return UsersInLog::Missing };
        let mut is_legacy = common == [LEGACY_KEY];
        for keys in all {
            is_legacy |= *keys == [LEGACY_KEY];
            common.retain(|key| keys.contains(key));
        }
        common.retain(|key| !state.cipher.differs(*key, &state.newest));
        if is_legacy { UsersInLog::ByPasswords } else { UsersInLog::ByKeys(common) }
    }

    /// Takes new keys, and reads the entries that the old keys could not open. A leader must call
    /// [`lead`](Self::lead) afterwards. The caller holds the lock of the log.
    pub(crate) fn set_cipher(&self, cipher: UserCipher) {
        let mut state = lock(&self.logged);
        (state.cipher, state.has_warned) = (cipher, false);
        let entries = state.unreadable.iter().map(|(name, it)| (name.clone(), Some(it.clone())));
        let users =
            TableChanges { version: state.version, entries: entries.collect(), is_whole: false };
        drop(state);
        if !users.entries.is_empty() {
            self.apply_logged(&mut MetadataRecord { users: Some(users), ..<_>::default() });
        }
    }

    /// This broker leads. Returns true if the log needs a new snapshot with its users.
    pub(crate) fn lead(&self) -> bool {
        // The log may have the passwords of an earlier leader's configuration.
        if let Err(error) =
            self.take_configured(|it| self.acl_table.load().user(&it.name).is_some())
        {
            skua_coverage::error!(%error, "the passwords in the configuration are not in use");
        }
        let mut state = lock(&self.logged);
        let keys = state.keys();
        if keys.is_empty() {
            return false;
        }
        if !state.unreadable.is_empty() && !state.is_covered_by(&self.acl_table.load()) {
            skua_coverage::error!("{}", UserChangeError::OtherKey);
            return false;
        }
        let has_new_keys = !state.unreadable.is_empty()
            || state.logged_keys.values().any(|it| *it != keys)
            || keys.iter().any(|key| state.cipher.differs(*key, &state.newest));
        let unread = std::mem::take(&mut state.unreadable).into_keys();
        for name in std::mem::take(&mut state.configured).into_iter().chain(unread) {
            state.journal.note(&name);
        }
        std::mem::take(&mut state.is_apart) || has_new_keys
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
        let state = lock(&self.logged);
        let own = if state.keys().is_empty() { Vec::new() } else { self.names() };
        own.into_iter().chain(state.unreadable.keys().cloned()).collect()
    }

    fn take_changes(&self, change: &mut MetadataRecord) {
        let state = &mut *lock(&self.logged);
        if state.journal.is_empty() {
            return;
        }
        let keys = state.keys();
        let UserChangeState { journal, cipher, unreadable, version, .. } = state;
        let acl_table = self.acl_table.load();
        if unreadable.is_empty() {
            (version.counter, version.timestamp) = (acl_table.version, acl_table.origin);
        }
        change.users = journal.take(*version, CONFIGS_PER_RECORD_MAX, |name| {
            unreadable.get(name).cloned().or_else(|| cipher.encrypt(&keys, &acl_table.only(name)?))
        });
        change.users.iter().for_each(|changes| state.note_keys(changes));
    }

    fn put_back(&self, change: &mut MetadataRecord) {
        lock(&self.logged).journal.put_back(change.users.take());
    }

    fn apply_logged(&self, change: &mut MetadataRecord) {
        let Some(logged) = change.users.take() else { return };
        let mut len = lock(&self.changing);
        let mut state = lock(&self.logged);
        state.journal.replaced_by(&logged);
        state.note_keys(&logged);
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
            match sealed.as_ref().map_or(Some(AclTable::default()), |it| state.cipher.decrypt(it)) {
                Some(user) => {
                    new_len += user.json_len_of(&name);
                    new_len = new_len.saturating_sub(acl_table.json_len_of(&name));
                    acl_table.copy_user(&name, &user);
                }
                None => state.unreadable.extend(sealed.map(|sealed| (name, sealed))),
            }
        }
        if state.is_apart || state.keys().is_empty() {
            return;
        }
        if state.unreadable.is_empty() && state.is_restored {
            (acl_table.version, acl_table.origin) =
                (logged.version.counter, logged.version.timestamp);
        } else if state.is_restored && !std::mem::replace(&mut state.has_warned, true) {
            skua_coverage::warn!(
                "users and rules are not copied, because this broker has none of their keys: give it \
                 the master's clusterKeyFile"
            );
        }
        self.acl_table.store(Arc::new(acl_table));
        *len = new_len;
        self.file.note_change();
    }
}
