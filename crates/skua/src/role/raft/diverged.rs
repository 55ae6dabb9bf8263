//! Gives a member a new store if the rest of its group has lost messages that it still has.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use skua_config::{Settings, SlaveRefill};
use skua_store::Store;
use tokio::sync::Notify;

use super::member::Handle;
use crate::role::refill;

const LOOK_EVERY: Duration = Duration::from_millis(500);
const CAUSE: &str = "the other members went on without acknowledged messages that this member has";

/// Waits until the member has diverged. Then requests a new store and a `restart`.
pub fn replace_store(
    member: Handle,
    store: Arc<Store>,
    settings: &Settings,
    syncs: bool,
    restart: Arc<Notify>,
) -> impl Future<Output = ()> + use<> {
    let root = PathBuf::from(&settings.store.store_path_root_dir);
    let is_allowed = settings.store.slave_refill != SlaveRefill::Never;
    let request = move || {
        ensure!(is_allowed, "slaveRefill is NEVER");
        ensure!(!syncs, "a power failure cannot be the cause with SYNC_FLUSH");
        let needed = store.appended().0 - store.min_physical_offset().0;
        let free = store.space()?.available;
        // Twice the log, because a nearly full disk makes the store delete messages early.
        ensure!(free / 2 > needed, "{free} free bytes are too few for a second log of {needed}");
        Ok(refill::request_new_store(&root, CAUSE)?)
    };
    async move {
        while !member.status().diverged {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        match tokio::task::block_in_place(request) {
            Ok(()) => {
                tracing::error!("{CAUSE}; it moves its store to a folder and starts again");
                restart.notify_one();
            }
            Err(why) => tracing::error!(
                "{CAUSE}. It keeps its store and cannot follow, because {why}. If the others are \
                 right, stop it, run `skua store set-aside -c broker.conf`, and start it"
            ),
        }
    }
}
