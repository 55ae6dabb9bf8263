//! Configuration: Java's properties files, and one table of all keys.
//!
//! This crate reads no files and no environment variables; the caller passes them in. The keys are
//! in [`table`]. [`Settings::load`] has the rules that turn a file into a configuration.

pub mod addresses;
mod check;
pub mod docs;
mod environment;
pub mod members;
mod nearest;
pub mod properties;
mod settings;
pub mod table;
mod value;

use std::sync::Arc;

use arc_swap::ArcSwap;

pub use environment::{EnvVariableError, Environment};
pub use nearest::nearest;
pub use properties::Properties;
pub use settings::{
    AuthChecks, ConfigError, ConfigRequester, ConfigWarning, REDACTED_TEXT, ServerRole, Settings,
    is_secret,
};
pub use table::{
    AuthConfig, BrokerConfig, ClientConfig, ClientLibraryConfig, ConfigKey, ControllerConfig,
    KeyEffect, NamesrvConfig, NoEffectReason, ProxyConfig, ServerConfig, StoreConfig, TlsConfig,
    UpdatePermission,
};
pub use value::{BrokerRole, ConfigValue, FlushDiskType, MetricsExporterType, SlaveRefill};

/// A value that can be replaced as a whole while others read it without a lock.
pub struct Reloadable<T>(ArcSwap<T>);

impl<T> Reloadable<T> {
    pub fn new(value: T) -> Self {
        Self(ArcSwap::from_pointee(value))
    }

    pub fn load(&self) -> Arc<T> {
        self.0.load_full()
    }

    pub fn store(&self, value: T) {
        self.0.store(Arc::new(value));
    }
}

/// The newest value of `formatVersion` that this release knows. A field that older releases may ignore
/// needs no new format.
pub const FORMAT_VERSION_MAX: u32 = 1;
