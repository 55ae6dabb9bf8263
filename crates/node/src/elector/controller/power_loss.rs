//! Remembers that a power loss may have shortened the log, until the log is known to be complete.

use std::path::{Path, PathBuf};

use skua_config::{FlushDiskType, Settings};

use crate::runtime::Runtime;

/// This file has the machine's boot id, or [`IN_DOUBT`].
const FILE: &str = "lastBoot";
const IN_DOUBT: &[u8] = b"the log may lack its end\n";

#[derive(Clone)]
pub(super) struct PowerLoss {
    runtime: Runtime,
    path: PathBuf,
    pub is_possible: bool,
}

impl PowerLoss {
    /// `was_killed`: the last run did not end in order.
    pub fn at_start(
        runtime: &Runtime,
        settings: &Settings,
        was_killed: bool,
    ) -> anyhow::Result<Self> {
        let path = Path::new(&settings.store.store_path_root_dir).join(FILE);
        let before = runtime.disk().read_whole(&path).ok().flatten().unwrap_or_default();
        let is_async = settings.store.flush_disk_type == FlushDiskType::AsyncFlush;
        let is_possible =
            before == IN_DOUBT || (was_killed && is_async && before != runtime.system().boot_id());
        let loss = Self { runtime: runtime.clone(), path, is_possible };
        loss.save()?;
        Ok(loss)
    }

    /// Notes that the log is complete.
    pub fn rule_out(&mut self) -> anyhow::Result<()> {
        if std::mem::take(&mut self.is_possible) { self.save() } else { Ok(()) }
    }

    fn save(&self) -> anyhow::Result<()> {
        let runtime = &self.runtime;
        let boot = runtime.system().boot_id();
        let content = if self.is_possible { IN_DOUBT } else { &boot };
        Ok(runtime.disk().replace(&self.path, content)?)
    }
}
