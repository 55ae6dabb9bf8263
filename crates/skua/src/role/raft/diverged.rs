//! Gives a member a new store if the rest of its group has lost messages that it still has,
//! or if its own files in `raft/` are damaged.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use skua_config::{Settings, SlaveRefill};
use skua_store::{Disk, OpenError, RealDisk, Store};
use tokio::sync::Notify;

use super::member::Handle;
use crate::role::healing::Copies;
use crate::role::refill;
use crate::role::store_options::store_options;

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
        check_space(store.space()?.available, needed)?;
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

/// If `error` says that the member's files are damaged, starts the process again with a new store,
/// because they cannot be healed in place. Returns the error if that is not safe.
pub fn replace_if_broken(
    error: anyhow::Error,
    settings: &Settings,
    copies: &Copies,
) -> anyhow::Error {
    let cause = match (error.downcast_ref(), error.downcast_ref()) {
        (Some(skua_raft::OpenError::Broken { path, cause }), _) => {
            format!("{}: {cause}", path.display())
        }
        (_, Some(cause @ (OpenError::MissingFile { .. } | OpenError::Damaged(_)))) => {
            cause.to_string()
        }
        _ => return error,
    };
    let replace = || {
        ensure!(settings.store.slave_refill != SlaveRefill::Never, "slaveRefill is NEVER");
        let options = store_options(settings)?;
        let needed: u64 = RealDisk.list(&options.commit_log)?.iter().map(|file| file.len).sum();
        let space = RealDisk.space(&options.commit_log).or_else(|_| RealDisk.space(&options.root));
        check_space(space?.available, needed)?;
        // A master that was elected without this member has all acknowledged messages.
        copies.wait_for_master()?;
        refill::request_new_store(&options.root, &cause)?;
        tracing::error!("{cause}; this member moves its store to a folder and starts again");
        crate::signals::start_again_if(true)
    };
    match tokio::task::block_in_place(replace) {
        Ok(()) => error,
        Err(why) => error.context(format!("the store is not replaced, because {why}")),
    }
}

/// Asks for twice the log, because a nearly full disk makes the store delete messages early.
fn check_space(free: u64, log: u64) -> anyhow::Result<()> {
    ensure!(free / 2 > log, "{free} free bytes are too few for a second log of {log}");
    Ok(())
}
