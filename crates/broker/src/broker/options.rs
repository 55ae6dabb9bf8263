//! The values that a broker is created with.

use std::net::SocketAddr;
use std::sync::Arc;

use skua_acl::ClusterKeys;
use skua_config::Settings;
use skua_store::{DiskError, Store};
use skua_tiered::TieredStore;

use crate::delay::DelayLevelError;
use crate::files::{ConfigFile, LoadError, SaveError};
use crate::pop::modes;
use crate::replica_set::ReplicaSetOptions;
use crate::replication::Replication;
use crate::role::PromotionError;
use crate::runtime::BrokerRuntime;
use crate::sql92::bloom::BloomError;
use crate::sql92::consumer_filters;
use crate::static_topics;
use crate::tables::{GROUPS_FILE, TOPICS_FILE};
use crate::users::{self, UsersError};

pub struct BrokerOptions {
    pub settings: Arc<Settings>,
    pub store: Arc<Store>,
    /// The object store, which has the older part of the log.
    pub tiered: Option<Arc<TieredStore>>,
    pub runtime: Arc<dyn BrokerRuntime>,
    /// The address for clients, as in message ids.
    pub address: SocketAddr,
    /// The address for clients, as name servers give it: `host:port`.
    pub broker_addr: String,
    pub replica_set: ReplicaSetOptions,
    /// The files in `config/` count, and not the tables in the log, because another server or an
    /// operator has changed them.
    pub takes_files: bool,
    pub cluster_keys: ClusterKeys,
    pub replication: Arc<dyn Replication>,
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
    /// The store's recovery reads the topics with batch queues from the file.
    #[error(
        "config/topics.json was broken, and is now restored from the commit log. Start the broker \
         again, because it has topics with batch queues"
    )]
    BatchTopicsRestored,
    #[error(transparent)]
    Lead(#[from] PromotionError),
    #[error("the tables in config/ must be written to the commit log before the group starts: {0}")]
    TablesNotLogged(String),
}

/// The files whose tables every log with a snapshot has. That is not true of the users.
pub(super) const REPLICATED_TABLE_FILES: [&str; 9] = [
    crate::deleted_topics::DELETED_TOPICS_FILE,
    TOPICS_FILE,
    GROUPS_FILE,
    modes::REQUEST_MODE_FILE,
    static_topics::QUEUE_MAPPING_FILE,
    crate::consumer_offsets::CONSUMER_OFFSET_FILE,
    crate::consumer_offsets::LMQ_OFFSET_FILE,
    crate::pop::order::ORDER_INFO_FILE,
    crate::delay::DELAY_OFFSET_FILE,
];

/// Files that say what exists, and nothing about progress in the log.
const DEFINITION_FILES: [&str; 6] = [
    TOPICS_FILE,
    GROUPS_FILE,
    users::USERS_FILE,
    modes::REQUEST_MODE_FILE,
    static_topics::QUEUE_MAPPING_FILE,
    consumer_filters::CONSUMER_FILTER_FILE,
];

/// A file in `config/`. A write of progress flushes the log first, so that the file is never ahead of it.
pub(super) fn config_file(store: &Store, name: &'static str) -> ConfigFile {
    let files = if DEFINITION_FILES.contains(&name) {
        store.config_files().without_log_flush()
    } else {
        store.config_files()
    };
    ConfigFile::new(files, name)
}
