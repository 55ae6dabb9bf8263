//! The table of all configuration keys.
//!
//! ```text
//! /// The meaning of the key, with its unit.
//! restart file @important store_root "storeRoot" | "misspeltRoot": String = "x".into(), in 1..=255;
//! /// The meaning that the key has in RocketMQ.
//! inert open "otherKey": bool = true;
//! ```
//!
//! The first word of a row is its [`KeyEffect`]. The second word says who can change the key by
//! request ([`UpdatePermission`]): `open`, `guarded` or `file`. If a row has a field, code reads that
//! field. A row without a field is known, checked and listed, but has no effect. To give such a key
//! an effect, add a field and change the first word. The structs, the reading of files, listings, changes at
//! run time, warnings and `docs/reference/configuration.md` are made from these rows.

mod auth;
mod broker;
mod client;
mod client_library;
mod controller;
mod macros;
mod namesrv;
mod proxy;
mod server;
mod store;
mod tls;

pub use auth::AuthConfig;
pub use broker::BrokerConfig;
pub use client::ClientConfig;
pub use client_library::ClientLibraryConfig;
pub use controller::ControllerConfig;
pub use namesrv::NamesrvConfig;
pub use proxy::ProxyConfig;
pub use server::ServerConfig;
pub use store::StoreConfig;
pub use tls::TlsConfig;

use crate::Environment;
use macros::config_table;

/// The reason why a key that Skua does not serve yet accepts only one value.
const UNSUPPORTED_KEY_REASON: &str =
    "Skua does not have this feature yet, and to ignore the key would be dangerous";

/// The effect of setting a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyEffect {
    /// The key has an effect. A change at run time counts at once.
    Live,
    /// The key has an effect. A change at run time counts from the next start.
    Restart,
    /// The key is known and listed, but has no effect.
    Inert(NoEffectReason),
    /// Only the default is accepted yet. Other values prevent the start, because ignoring them
    /// would be dangerous: it could open what its author wanted closed, or make several masters of
    /// one group.
    NotServed,
    /// RocketMQ has the field, but no file can set it.
    Unset,
}

/// The reason why a key has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoEffectReason {
    /// The key changes what RocketMQ does. Its row begins with `inert`.
    #[error("not built yet")]
    NotBuilt,
    /// The key tunes a part of the Java server, such as a thread pool. Its row begins with `needless`.
    #[error("not needed in Skua")]
    NotNeeded,
    /// No code of RocketMQ 5.5.0 reads the key. Its row begins with `ignored`.
    #[error("RocketMQ ignores it too")]
    AsInRocketMq,
    /// The key chooses RocksDB. Its row begins with `rocksdb`. The store's files decide whether a
    /// broker starts.
    #[error(
        "Skua keeps everything in files, not in RocksDB. Remove the key before you go back to RocketMQ"
    )]
    RocksDb,
}

/// The users who may change a key with `updateBrokerConfig` or `updateNamesrvConfig`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdatePermission {
    /// Every user who may change the configuration. Without access control, everybody.
    Open,
    /// Only a Super user, because the key changes the addresses, ports or names of the server.
    Guarded,
    /// Nobody, because with paths, TLS files or accounts an attacker could control the machine.
    Never,
}

/// A row of the table.
#[derive(Debug)]
pub struct ConfigKey {
    /// RocketMQ's configuration class.
    pub class: &'static str,
    pub name: &'static str,
    /// Misspelled and former names. They are read as this key, with a warning.
    pub aliases: &'static [&'static str],
    pub effect: KeyEffect,
    pub by_request: UpdatePermission,
    /// True if the option `-m` lists the key.
    pub important: bool,
    /// True if the key asks for protection (`@protects`). A server that would not give it does not start.
    pub protects: bool,
    /// RocketMQ's type.
    pub type_name: &'static str,
    /// The meaning of the key, in one sentence or phrase.
    pub doc: &'static str,
    shown: Option<&'static str>,
    default: fn(&Environment) -> Option<String>,
    check: fn(&str) -> Result<(), String>,
}

impl ConfigKey {
    /// The default on a machine. `None` is Java's `null`.
    pub fn default(&self, env: &Environment) -> Option<String> {
        (self.default)(env)
    }

    /// True if RocketMQ 5.5.0 does not have the key yet.
    pub fn is_newer(&self) -> bool {
        self.doc.starts_with("Since RocketMQ 5.5.1")
    }

    /// A text for the default that is valid for every machine.
    pub fn default_text(&self) -> String {
        match self.shown {
            Some(shown) => shown.to_owned(),
            None => self.default(&Environment::default()).unwrap_or_else(|| "null".into()),
        }
    }

    /// Checks a trimmed value. The error says what is accepted.
    pub fn check(&self, value: &str) -> Result<(), String> {
        (self.check)(value)?;
        let default = self.default_text();
        if self.effect != KeyEffect::NotServed || value.eq_ignore_ascii_case(&default) {
            return Ok(());
        }
        let default = if default.is_empty() { "an empty value" } else { &default };
        Err(format!("{default} only: {UNSUPPORTED_KEY_REASON}"))
    }
}

/// One class of the table with the values of its fields.
pub(crate) trait ConfigSection {
    fn keys(&self) -> &'static [ConfigKey];

    /// Sets the field of `key`. The row has accepted the value already. Nothing happens if the key
    /// has no field in this class.
    fn set(&mut self, key: &str, value: &str) -> Result<(), String>;

    /// The value of the field of `key`. The outer `None` means that the key has no field in this
    /// class.
    fn get(&self, key: &str) -> Option<Option<String>>;
}

/// All classes, in the order of the documentation.
pub fn classes() -> [(&'static str, &'static [ConfigKey]); 10] {
    [
        ("Broker", BrokerConfig::KEYS),
        ("Store", StoreConfig::KEYS),
        ("Name server", NamesrvConfig::KEYS),
        ("Listening sockets", ServerConfig::KEYS),
        ("Outgoing connections", ClientConfig::KEYS),
        ("Authentication and authorization", AuthConfig::KEYS),
        ("TLS", TlsConfig::KEYS),
        ("Controller", ControllerConfig::KEYS),
        ("Client library", ClientLibraryConfig::KEYS),
        ("Proxy", ProxyConfig::KEYS),
    ]
}
