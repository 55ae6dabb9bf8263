//! Encrypts users and rules for the log, because they contain passwords.
//!
//! The key needs the passwords of both accounts in the configuration, so that the brokers' account
//! alone can neither read nor forge an entry.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use skua_acl::AclTable;
use skua_config::Settings;

use super::{configured_users, given};

/// Encrypts users for the brokers of one name.
pub(crate) struct UserCipher {
    cipher: LessSafeKey,
    nonces: hmac::Key,
    /// The ACL table of a new broker, as JSON.
    pub(super) configured: Vec<u8>,
}

impl UserCipher {
    /// `None` if one of the two accounts is missing, or if the broker checks no users.
    pub(crate) fn of(settings: &Settings) -> Option<Self> {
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
    pub(crate) fn close(&self, acl_table: &AclTable) -> Option<Vec<u8>> {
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
