//! Gives a member a new store if the rest of its group has lost messages that it still has,
//! or if its own files in `raft/` are damaged.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use skua_config::{Settings, SlaveRefill};
use skua_protocol::blocking::block_in_place;
use skua_store::{OpenError, Store};
use tokio::sync::Notify;

use super::member::RaftHandle;
use crate::refill;
use crate::repair_peers::RepairPeers;
use crate::runtime::Runtime;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DIVERGENCE_REASON: &str =
    "the other members went on without acknowledged messages that this member has";

/// Waits until the member has diverged. Then requests a new store and a `restart`.
pub(crate) fn replace_store(
    runtime: Runtime,
    member: RaftHandle,
    store: Arc<Store>,
    settings: &Settings,
    syncs: bool,
    restart: Arc<Notify>,
) -> impl Future<Output = ()> + use<> {
    let root = PathBuf::from(&settings.store.store_path_root_dir);
    let is_allowed = settings.store.slave_refill != SlaveRefill::Never;
    let request = move |runtime: &Runtime| {
        ensure!(is_allowed, "slaveRefill is NEVER");
        ensure!(!syncs, "a power failure cannot be the cause with SYNC_FLUSH");
        let needed = store.appended().0 - store.min_physical_offset().0;
        check_space(store.space()?.available, needed)?;
        Ok(refill::request_new_store(&**runtime.disk(), &root, DIVERGENCE_REASON, runtime.now())?)
    };
    async move {
        while !member.status().diverged {
            runtime.sleep(POLL_INTERVAL).await;
        }
        match block_in_place(|| request(&runtime)) {
            Ok(()) => {
                skua_coverage::error!(
                    "{DIVERGENCE_REASON}; it moves its store to a folder and starts again"
                );
                restart.notify_one();
            }
            Err(why) => skua_coverage::error!(
                "{DIVERGENCE_REASON}. It keeps its store and cannot follow, because {why}. If the others are \
                 right, stop it, run `skua store set-aside -c broker.conf`, and start it"
            ),
        }
    }
}

/// The error of a start that succeeds if the process is started again.
#[derive(Debug, thiserror::Error)]
#[error("this member must start again with a new store")]
pub struct RestartRequired;

/// If `error` says that the member's files are damaged, requests a new store and returns
/// [`RestartRequired`], because they cannot be healed in place. Returns the error if that is not safe.
pub(crate) async fn replace_if_broken(
    runtime: &Runtime,
    error: anyhow::Error,
    settings: &Settings,
    copies: &RepairPeers,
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
    let replace = async {
        ensure!(settings.store.slave_refill != SlaveRefill::Never, "slaveRefill is NEVER");
        let (options, disk) = (runtime.store_options(settings)?, &**runtime.disk());
        let needed: u64 = disk.list(&options.commit_log)?.iter().map(|file| file.len).sum();
        let space = disk.space(&options.commit_log).or_else(|_| disk.space(&options.root));
        check_space(space?.available, needed)?;
        // A master that was elected without this member has all acknowledged messages.
        copies.wait_for_master().await?;
        refill::request_new_store(disk, &options.root, &cause, runtime.now())?;
        skua_coverage::error!("{cause}; this member moves its store to a folder and starts again");
        anyhow::Ok(())
    };
    match replace.await {
        Ok(()) => RestartRequired.into(),
        Err(why) => error.context(format!("the store is not replaced, because {why}")),
    }
}

/// Asks for twice the log, because a nearly full disk makes the store delete messages early.
fn check_space(free: u64, log: u64) -> anyhow::Result<()> {
    ensure!(free / 2 > log, "{free} free bytes are too few for a second log of {log}");
    Ok(())
}
