//! Encrypts users and rules for the log, because they contain passwords.
//!
//! An entry is encrypted once with each key of the cluster: `1:BASE64 2:BASE64`. So brokers can get a
//! new key, and lose an old one, in any order.
//!
//! Skua 0.3.0 wrote only `BASE64`, with a key from the two passwords in the configuration. Such a log keeps
//! that form until it gets a key of the cluster, so that the replicas can be upgraded one by one.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use skua_acl::{AclTable, ClusterKeys};
use skua_config::Settings;

use super::{configured_users, given};

/// The number of the key of Skua 0.3.0. No key of a cluster has it.
pub(super) const LEGACY_KEY: u32 = 0;

struct EntryKey {
    cipher: LessSafeKey,
    nonces: hmac::Key,
}

impl EntryKey {
    fn new(secret: &[u8], broker_name: &str) -> Option<Self> {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let key =
            |purpose| hmac::sign(&secret, format!("skua users {purpose} {broker_name}").as_bytes());
        let cipher = UnboundKey::new(&CHACHA20_POLY1305, key("cipher").as_ref()).ok()?;
        let nonces = hmac::Key::new(hmac::HMAC_SHA256, key("nonces").as_ref());
        Some(Self { cipher: LessSafeKey::new(cipher), nonces })
    }

    /// The nonce follows from the content, so two different contents never share one.
    fn encrypt(&self, mut content: Vec<u8>) -> Option<String> {
        let nonce = *hmac::sign(&self.nonces, &content).as_ref().first_chunk::<NONCE_LEN>()?;
        let unique = Nonce::assume_unique_for_key(nonce);
        self.cipher.seal_in_place_append_tag(unique, Aad::empty(), &mut content).ok()?;
        Some(STANDARD.encode([&nonce[..], &content].concat()))
    }

    fn decrypt(&self, text: &str) -> Option<AclTable> {
        let mut bytes = STANDARD.decode(text).ok()?;
        let (nonce, content) = bytes.split_first_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        AclTable::from_json(self.cipher.open_in_place(nonce, Aad::empty(), content).ok()?).ok()
    }
}

/// The parts of an entry, with the numbers of their keys.
pub(super) fn parts(entry: &str) -> impl Iterator<Item = (u32, &str)> {
    entry.split(' ').filter_map(|part| match part.split_once(':') {
        Some((number, text)) => Some((number.parse().ok()?, text)),
        None => Some((LEGACY_KEY, part)),
    })
}

/// The keys for the brokers of one name, in the order of their numbers. There are none if the broker
/// checks no users, because then everybody can change them.
#[derive(Default)]
pub(crate) struct UserCipher(Vec<(u32, EntryKey)>);

impl UserCipher {
    pub(crate) fn new(settings: &Settings, keys: &ClusterKeys) -> Self {
        let auth = &settings.auth;
        let legacy = || {
            given(auth.inner_client_authentication_credentials.as_deref())?;
            given(auth.init_authentication_user.as_deref())?;
            let users = configured_users(auth).ok()?;
            let passwords = users.users(None).filter_map(|it| it.info_with_password().password);
            Some((LEGACY_KEY, Vec::from_iter(passwords).join("\n").into_bytes()))
        };
        let secrets = legacy().into_iter().chain(keys.iter().map(|(at, key)| (at, key.to_vec())));
        let key = |(number, secret): (u32, Vec<u8>)| {
            Some((number, EntryKey::new(&secret, &settings.broker.broker_name)?))
        };
        Self(secrets.filter(|_| auth.authentication_enabled).filter_map(key).collect())
    }

    /// The numbers of the keys of the cluster.
    pub(super) fn cluster_keys(&self) -> Vec<u32> {
        self.0.iter().map(|(number, _)| *number).filter(|number| *number != LEGACY_KEY).collect()
    }

    pub(super) fn has(&self, number: u32) -> bool {
        self.key(number).is_some()
    }

    fn key(&self, number: u32) -> Option<&EntryKey> {
        self.0.iter().find(|(own, _)| *own == number).map(|(_, key)| key)
    }

    pub(crate) fn encrypt(&self, numbers: &[u32], user: &AclTable) -> Option<String> {
        let part = |number: &u32| {
            let text = self.key(*number)?.encrypt(user.to_json())?;
            Some(if *number == LEGACY_KEY { text } else { format!("{number}:{text}") })
        };
        let parts: Vec<String> = numbers.iter().map(part).collect::<Option<_>>()?;
        (!parts.is_empty()).then(|| parts.join(" "))
    }

    /// Returns true if this broker's key with this number is not the one that has encrypted the entry.
    pub(super) fn differs(&self, number: u32, entry: &str) -> bool {
        let part = parts(entry).find(|(key, _)| *key == number);
        self.key(number).zip(part).is_some_and(|(key, (_, text))| key.decrypt(text).is_none())
    }

    pub(super) fn decrypt(&self, entry: &str) -> Option<AclTable> {
        parts(entry).find_map(|(number, text)| self.key(number)?.decrypt(text))
    }
}
