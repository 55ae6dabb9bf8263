//! The values that a broker is created with.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use skua_config::Settings;
use skua_ha::Replicas;
use skua_store::{ConfigFiles, DiskError, Store};

use crate::delay::DelayLevelError;
use crate::files::{ConfigFile, Files, LoadError, SaveError};
use crate::pop::modes;
use crate::replica_set::ReplicaSetOptions;
use crate::runtime::BrokerRuntime;
use crate::sql92::bloom::BloomError;
use crate::sql92::consumer_filters;
use crate::tables::{GROUPS_FILE, TOPICS_FILE};
use crate::users::{self, UsersError};

pub struct BrokerOptions {
    pub settings: Arc<Settings>,
    pub store: Arc<Store>,
    pub runtime: Arc<dyn BrokerRuntime>,
    /// The address for clients, as in message ids.
    pub address: SocketAddr,
    /// The address for clients, as name servers give it: `host:port`.
    pub broker_addr: String,
    pub replica_set: ReplicaSetOptions,
    /// The slaves of this broker.
    pub replicas: Arc<Replicas>,
    /// The address for slaves: `brokerIP2:haListenPort`.
    pub ha_address: String,
    /// For the ids of messages whose sender gave none.
    pub process_id: u16,
    pub salt: u32,
}

/// Why a broker cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    File(#[from] LoadError),
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error(transparent)]
    DelayLevels(#[from] DelayLevelError),
    #[error(transparent)]
    Bloom(#[from] BloomError),
    #[error(transparent)]
    Users(#[from] UsersError),
    #[error(transparent)]
    Queues(#[from] DiskError),
}

/// Files that say what exists, and nothing about progress in the log.
const DEFINITIONS: [&str; 5] =
    [TOPICS_FILE, GROUPS_FILE, users::FILE, modes::FILE, consumer_filters::FILE];

/// A file in `config/`. Each write flushes the log first, so that the file is never ahead of it.
///
/// Definitions do not wait, because a slow flush would stop every new consumer and topic. They do
/// wait if tables are logged, because then they follow from the log.
pub(super) fn config_file(
    store: &Store,
    tables_are_logged: bool,
    name: &'static str,
) -> ConfigFile {
    let files = if DEFINITIONS.contains(&name) && !tables_are_logged {
        store.config_files().without_log_flush()
    } else {
        store.config_files()
    };
    ConfigFile::new(Arc::new(StoreFiles(files)), name)
}

/// The folder of the store that has the configuration files.
struct StoreFiles(ConfigFiles);

impl Files for StoreFiles {
    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.0.read(name).map_err(io::Error::other)
    }

    fn read_backup(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.0.read_backup(name).map_err(io::Error::other)
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.0.write(name, content).map_err(io::Error::other)
    }

    fn write_private(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.0.write_private(name, content).map_err(io::Error::other)
    }
}
