//! Slaves copy the users and rules of their master, so that a slave that was away during a change
//! refuses no new user and accepts no deleted one. RocketMQ does not do this.
//!
//! A copy contains passwords, so it is encrypted. The key needs the passwords of both accounts in the
//! configuration, so that the brokers' account alone can neither read nor forge a copy. A slave takes
//! only later versions of its own ACL table, so a master that has lost its files takes no users away.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use skua_acl::{AclTable, AclTableError};
use skua_config::Settings;
use skua_protocol::Millis;
use skua_protocol::sync::lock;

use super::{ChangeError, Users, configured_users, given};

/// Tools send a change to each broker in turn. This is the usual time for that.
const TOOL_MS: i64 = 2_000;

/// The last changes at a slave.
#[derive(Default)]
pub(super) struct Recent {
    changed_at: Option<Millis>,
    has_warned: bool,
}

impl Recent {
    pub(super) fn warn(&mut self, master_has: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!("users and rules are not copied, because the master has {master_has}");
        }
    }
}

/// Encrypts copies for the brokers of one name.
pub struct Seal {
    cipher: LessSafeKey,
    nonces: hmac::Key,
    /// The ACL table of a new broker, as JSON.
    configured: Vec<u8>,
}

impl Seal {
    /// `None` if one of the two accounts is missing, or if the broker checks no users.
    pub fn of(settings: &Settings) -> Option<Self> {
        let auth = &settings.auth;
        given(auth.inner_client_authentication_credentials.as_deref())
            .filter(|_| auth.authentication_enabled)?;
        given(auth.init_authentication_user.as_deref())?;
        let acl_table = configured_users(auth).ok()?;
        let passwords: Vec<_> =
            acl_table.users(None).filter_map(|user| user.info_with_password().password).collect();
        let secret = hmac::Key::new(hmac::HMAC_SHA256, passwords.join("\n").as_bytes());
        let name = &settings.broker.broker_name;
        let key = |purpose| hmac::sign(&secret, format!("skua users {purpose} {name}").as_bytes());
        Some(Self {
            configured: acl_table.to_json(),
            cipher: LessSafeKey::new(
                UnboundKey::new(&CHACHA20_POLY1305, key("cipher").as_ref()).ok()?,
            ),
            nonces: hmac::Key::new(hmac::HMAC_SHA256, key("nonces").as_ref()),
        })
    }

    /// Returns the nonce and the encrypted ACL table. The nonce follows from the content, so two different
    /// ACL tables never share one.
    pub fn close(&self, acl_table: &AclTable) -> Option<Vec<u8>> {
        let mut content = acl_table.to_json();
        let nonce = *hmac::sign(&self.nonces, &content).as_ref().first_chunk::<NONCE_LEN>()?;
        let unique = Nonce::assume_unique_for_key(nonce);
        self.cipher.seal_in_place_append_tag(unique, Aad::empty(), &mut content).ok()?;
        Some([&nonce[..], &content].concat())
    }

    pub(super) fn open(&self, sealed: &[u8]) -> Option<AclTable> {
        let (nonce, content) = sealed.split_first_chunk()?;
        let (nonce, mut content) = (Nonce::assume_unique_for_key(*nonce), content.to_vec());
        AclTable::from_json(self.cipher.open_in_place(nonce, Aad::empty(), &mut content).ok()?).ok()
    }
}

impl Users {
    pub fn version(&self) -> i64 {
        self.acl_table.load().version
    }

    /// A copy must have a later version than this. A new broker also takes version 0, which is an ACL table
    /// that no master of Skua has changed.
    pub fn version_to_beat(&self, seal: &Seal) -> i64 {
        let acl_table = self.acl_table.load();
        if acl_table.version == 0 && acl_table.to_json() == seal.configured {
            -1
        } else {
            acl_table.version
        }
    }

    /// Makes the change of a request. Only a change at the master gets a new version.
    pub fn change_by_request(
        &self,
        is_master: bool,
        now: Millis,
        change: impl Fn(&AclTable) -> Result<AclTable, AclTableError>,
    ) -> Result<(), ChangeError> {
        let mut recent = lock(&self.changing);
        // The users in the log would undo the change later.
        if !lock(&self.logged).unreadable.is_empty() {
            return Err(ChangeError::OtherKey);
        }
        let current = self.acl_table.load_full();
        let mut acl_table = change(&current)?;
        if is_master {
            acl_table.version = now.0.max(acl_table.version.saturating_add(1));
        } else {
            recent.changed_at = Some(now);
        }
        if acl_table.origin == 0 && is_master {
            acl_table.origin = acl_table.version;
        }
        self.keep(acl_table)?;
        let journal = &mut lock(&self.logged).journal;
        // An answer needs the group's agreement even if nothing has changed.
        journal.touch();
        for name in current.differences(&self.acl_table.load()).filter(|_| self.seal.is_some()) {
            journal.note(name);
        }
        Ok(())
    }

    /// Takes the master's answer to request 770040. Writes to the disk.
    pub fn copy_from_master(
        &self,
        seal: &Seal,
        sealed: &[u8],
        now: Millis,
    ) -> Result<(), ChangeError> {
        let mut recent = lock(&self.changing);
        let own = self.acl_table.load_full();
        let Some(acl_table) = seal.open(sealed) else {
            recent.warn("another initAuthenticationUser or innerClientAuthenticationCredentials");
            return Ok(());
        };
        if own.version > 0 && acl_table.origin != own.origin {
            recent.warn("an unrelated config/auth.json; replace the wrong file with the right one");
            return Ok(());
        }
        // The copy may lack a change that a tool has made here first. A later copy will have it.
        let is_early = recent.changed_at.is_some_and(|at| (0..TOOL_MS).contains(&now.since(at)));
        if is_early
            || acl_table.version <= self.version_to_beat(seal)
            || acl_table.to_json() == own.to_json()
        {
            return Ok(());
        }
        self.keep(acl_table)?;
        tracing::info!("the master's users and rules are copied");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::body::UserInfo;

    use super::*;
    use crate::test_broker::TestBroker;

    #[test]
    fn a_slave_takes_only_later_copies_with_its_key_and_does_not_disturb_tools() {
        let brokers = [TestBroker::new(), TestBroker::new()];
        let [master, slave] = brokers.each_ref().map(|test| &test.broker.tables.users);
        let [seal, other] = ["right", "guessed"].map(|password| {
            let mut settings = Settings::clone(&brokers[0].broker.settings());
            let auth = &mut settings.auth;
            auth.authentication_enabled = true;
            auth.inner_client_authentication_credentials =
                Some(r#"{"accessKey":"i","secretKey":"s"}"#.into());
            auth.init_authentication_user =
                Some(format!(r#"{{"username":"a","password":"{password}"}}"#));
            Seal::of(&settings).expect("an account")
        });
        let info = UserInfo { password: Some("secret".into()), ..UserInfo::default() };
        let create = |users: &Users, name: &str| {
            let is_master = std::ptr::eq(users, master);
            users
                .change_by_request(is_master, Millis(0), |acl_table| {
                    acl_table.create_user(name, &info, None)
                })
                .is_ok()
        };
        let sealed = |seal: &Seal| seal.close(&master.acl_table.load()).expect("sealed");
        let users_after = |sealed: &[u8], now| {
            slave.copy_from_master(&seal, sealed, Millis(now)).expect("saved");
            slave.acl_table.load().users(None).map(|user| &*user.name).collect::<String>()
        };
        master
            .change(|acl_table| acl_table.create_user("A", &info, None))
            .expect("a book of version 0");
        slave
            .change(|_| Ok(AclTable::from_json(&seal.configured).expect("JSON")))
            .expect("a new broker");
        let old = sealed(&seal);
        assert!(!String::from_utf8_lossy(&old).contains("secret"));
        assert_eq!(users_after(&sealed(&other), 0), "ai");
        assert_eq!(users_after(&old, 0), "A");
        assert!(create(master, "B") && create(slave, "C"));
        assert_eq!(users_after(&sealed(&seal), 1), "AC");
        assert_eq!(users_after(&sealed(&seal), TOOL_MS), "AB");
        assert_eq!(users_after(&old, TOOL_MS), "AB");
        // The master loses its ACL table, and then gets a user.
        master.change(|_| Ok(AclTable::default())).expect("saved");
        master
            .change_by_request(true, Millis(9), |acl_table| acl_table.create_user("D", &info, None))
            .expect("saved");
        assert_eq!(users_after(&sealed(&seal), TOOL_MS), "AB");
    }
}
