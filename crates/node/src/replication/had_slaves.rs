//! Records at the name servers that a master has had a slave.
//!
//! A master with an empty store cannot tell a new installation from a lost disk, and a name server
//! that has just started lists no slaves.
//!
//! The value is the master's `storePathRootDir`, so that another installation with the same names
//! does not count.

use std::path::Path;

use skua_config::Settings;

use crate::name_server_entry::NameServerEntry;
use crate::name_servers::NameServers;
use crate::runtime::{RpcClient, Runtime};

#[derive(Clone)]
pub(crate) struct HadSlavesMarker {
    pub entry: NameServerEntry,
    root: String,
}

impl HadSlavesMarker {
    pub(crate) fn new(client: RpcClient, namesrvs: NameServers, settings: &Settings) -> Self {
        let entry = NameServerEntry::new("hadSlaves", client, namesrvs, &settings.broker);
        Self { entry, root: settings.store.store_path_root_dir.clone() }
    }

    /// Whether any name server has the entry. `None` if that is unknown, because none answers.
    pub(crate) async fn is_recorded(&self) -> Option<bool> {
        let found = self.entry.read().await;
        let is_own = found.values.iter().any(|root| Path::new(root) == Path::new(&self.root));
        (is_own || !found.is_silent).then_some(is_own)
    }

    /// Keeps the entry at all name servers. Never ends.
    pub(crate) async fn keep(self, runtime: Runtime) {
        self.entry.keep(&runtime, &self.root).await;
    }
}
