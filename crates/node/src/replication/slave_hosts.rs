//! Records which slaves may have messages that are not on this master's disk yet. A file in the
//! store's root lists them. After a power cut, the next start then knows how many slaves to ask for
//! the end of the log.
//!
//! With `SYNC_FLUSH` the file is empty, because slaves get only what is on the disk. A master that
//! never had a slave has no such file and asks nobody.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use skua_config::FlushDiskType;
use skua_protocol::blocking::block_in_place;
use skua_protocol::sync::lock;
use skua_store::Disk;

use super::ReplicationState;
use crate::runtime::Runtime;

const SLAVES_FILE: &str = "slaves";

/// The hosts of the slaves in the file, with the number of connections from each.
pub(super) struct SlaveHosts {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    hosts: Mutex<BTreeMap<IpAddr, usize>>,
}

impl SlaveHosts {
    pub(crate) fn new(disk: Arc<dyn Disk>, root: &Path) -> Self {
        Self { disk, path: root.join(SLAVES_FILE), hosts: Mutex::default() }
    }

    /// Creates the file if it does not exist, which notes that this broker has slaves.
    fn note_any(&self) -> io::Result<()> {
        let _hosts = lock(&self.hosts);
        if self.disk.exists(&self.path) {
            return Ok(());
        }
        self.disk.write_whole(&self.path, b"").map_err(io::Error::other)
    }

    /// Changes the count of a host. Writes the file if the host's first connection has come or its
    /// last one has ended.
    fn change(&self, host: IpAddr, change: impl FnOnce(usize) -> usize) -> io::Result<()> {
        let mut hosts = lock(&self.hosts);
        let before = hosts.get(&host).copied().unwrap_or(0);
        let now = change(before);
        match now {
            0 => hosts.remove(&host),
            _ => hosts.insert(host, now),
        };
        if (before == 0) == (now == 0) {
            return Ok(());
        }
        let lines: String = hosts.keys().map(|host| format!("{host}\n")).collect();
        self.disk.replace(&self.path, lines.as_bytes()).map_err(io::Error::other)
    }
}

/// The number of slaves in the file; `None` if this broker never had one.
pub(crate) fn noted(runtime: &Runtime, root: &Path) -> Option<usize> {
    let hosts = block_in_place(|| runtime.disk().read_whole(&root.join(SLAVES_FILE))).ok()??;
    Some(hosts.split(|byte| *byte == b'\n').filter(|host| !host.is_empty()).count())
}

/// Empties the file after the slaves were asked.
pub(crate) fn forget(runtime: &Runtime, root: &Path) {
    let path = root.join(SLAVES_FILE);
    if let Err(error) = runtime.disk().write_whole(&path, b"") {
        skua_coverage::warn!(path = %path.display(), %error, "the file cannot be emptied");
    }
}

/// A slave that gets records before they are on the disk.
pub(super) struct SlaveHostGuard {
    shared: Arc<ReplicationState>,
    host: Option<IpAddr>,
}

impl SlaveHostGuard {
    /// Writes the slave into the file and syncs it. Must be called before the slave gets any
    /// record.
    pub(crate) async fn note(shared: &Arc<ReplicationState>, host: IpAddr) -> io::Result<Self> {
        let syncs = shared.settings.store.flush_disk_type == FlushDiskType::SyncFlush;
        let host = (!syncs).then_some(host);
        let holder = Self { shared: shared.clone(), host };
        let shared = shared.clone();
        let noting = holder.shared.runtime.spawn_blocking(move |_| match host {
            Some(host) => shared.holders.change(host, |count| count + 1),
            None => shared.holders.note_any(),
        });
        noting.await.map_err(io::Error::other)??;
        Ok(holder)
    }
}

impl Drop for SlaveHostGuard {
    /// The slave has disconnected. It stays in the file until everything that it has is on the
    /// disk.
    fn drop(&mut self) {
        let Some(host) = self.host else { return };
        let shared = self.shared.clone();
        self.shared.runtime.detach(async move {
            if shared.store.flushed(shared.store.appended()).await.is_err() {
                return;
            }
            let runtime = shared.runtime.clone();
            let leaving =
                move |_: &Runtime| shared.holders.change(host, |count| count.saturating_sub(1));
            if let Ok(Err(error)) = runtime.spawn_blocking(leaving).await {
                skua_coverage::warn!(%error, "the file with the names of slaves cannot be written");
            }
        });
    }
}
