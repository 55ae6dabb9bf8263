//! Records whether the log may lack records that consumers have seen.
//!
//! That is so after a power failure with `ASYNC_FLUSH`, in a restored copy of a store, at a slave that
//! nobody elects, and after a forced election. The end of a process alone loses nothing. The doubt
//! stays until the broker has caught up with an elected master, or has put a pause into its log.
//!
//! The file has one line: its format, the machine's boot id, the file's own
//! [identity](skua_store::Disk::identity), and two words. Any other content means doubt.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use skua_broker::LogCompleteness;
use skua_config::{FlushDiskType, Settings};
use skua_protocol::sync::lock;
use skua_store::LAST_RUN_FILE;
use skua_store::disk::{DiskResult, FileAllocation};

use crate::runtime::Runtime;

const FORMAT_VERSION: &str = "1";
/// Whether consumers could see records that were not on the disk.
const VISIBILITY_LABELS: [&str; 2] = ["flushed", "unflushed"];
/// Whether the log may lack records.
const LOG_COMPLETENESS_LABELS: [&str; 2] = ["whole", "doubtful"];

pub(crate) struct LastRun {
    runtime: Runtime,
    path: PathBuf,
    shows_unflushed: bool,
    has_all_writes: bool,
    may_lack_records: AtomicBool,
    writing: Mutex<()>,
}

impl LastRun {
    /// Judges the last run, and records this one. `was_killed`: the last run did not end in order.
    /// `is_copy`: this broker starts as a slave that only an operator can promote.
    pub(crate) fn open(
        runtime: &Runtime,
        settings: &Settings,
        was_killed: bool,
        is_copy: bool,
    ) -> Arc<Self> {
        let keys = &settings.store;
        let mut run = Self {
            runtime: runtime.clone(),
            path: Path::new(&keys.store_path_root_dir).join(LAST_RUN_FILE),
            shows_unflushed: keys.flush_disk_type == FlushDiskType::AsyncFlush
                || keys.read_un_committed,
            has_all_writes: false,
            may_lack_records: AtomicBool::new(false),
            writing: Mutex::default(),
        };
        let doubt;
        (doubt, run.has_all_writes) = run.judge(was_killed);
        if let Some(cause) = doubt.filter(|_| !is_copy) {
            skua_coverage::warn!(
                cause,
                "the commit log may lack messages that consumers have seen"
            );
        }
        run.save(doubt.is_some() || is_copy);
        Arc::new(run)
    }

    /// Returns why the log may lack records, and [`has_all_writes`](Self::has_all_writes).
    fn judge(&self, was_killed: bool) -> (Option<&'static str>, bool) {
        let disk = self.runtime.disk();
        let has_lost_cache = self.has_lost_cache();
        let text = match disk.read_text(&self.path) {
            // The store is new, or is from RocketMQ or Skua 0.2.0.
            Ok(None) => return ((was_killed && self.shows_unflushed).then_some("a crash"), false),
            text => text.ok().flatten().unwrap_or_default(),
        };
        let words: Vec<_> = text.split_whitespace().collect();
        let [FORMAT_VERSION, boot, identity, shown, log] = words[..] else {
            return (Some("the file lastRun was changed"), false);
        };
        let has_failed = disk.exists(&self.path.with_file_name("disk-failed"));
        let is_cut_off = was_killed && (boot != self.boot() || has_lost_cache || has_failed);
        let is_copy = identity != self.identity(&self.path);
        let doubt = if log != LOG_COMPLETENESS_LABELS[0] {
            Some("this broker was a slave, or has not made up for an earlier loss")
        } else if is_copy {
            Some("the store is a copy")
        } else if is_cut_off && shown != VISIBILITY_LABELS[0] {
            Some("the machine or its disk has failed")
        } else {
            None
        };
        (doubt, !is_cut_off && !is_copy)
    }

    /// Whether the store has everything that the last run has written, also without a sync.
    pub(crate) fn has_all_writes(&self) -> bool {
        self.has_all_writes
    }

    /// Whether the page cache does not have the file any more, as after a new mount of its disk.
    fn has_lost_cache(&self) -> bool {
        let Ok(file) = self.runtime.disk().open_read(&self.path) else { return false };
        let is_cached = || file.read_cached(&mut [0], 0).is_ok();
        // Some file systems never say that they have a page.
        !is_cached() && file.read_at(&mut [0], 0).is_ok() && is_cached()
    }

    fn boot(&self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.runtime.system().boot_id()))
    }

    fn identity(&self, path: &Path) -> String {
        format!("{:x}", self.runtime.disk().identity(path).unwrap_or(0))
    }

    pub(crate) fn may_lack_records(&self) -> bool {
        self.may_lack_records.load(Ordering::SeqCst)
    }

    /// What this broker knows if it becomes master without a handover.
    pub(crate) fn succession(&self) -> LogCompleteness {
        if self.may_lack_records() {
            LogCompleteness::MayLackRecords
        } else {
            LogCompleteness::Clean
        }
    }

    /// Writes to the disk if the doubt begins or ends.
    pub(crate) fn set(&self, may_lack_records: bool) {
        if self.may_lack_records() != may_lack_records {
            self.save(may_lack_records);
        }
    }

    /// The broker goes on after a failure, because consumers must be served from a full disk, too.
    fn save(&self, may_lack_records: bool) {
        let _writing = lock(&self.writing);
        self.may_lack_records.store(may_lack_records, Ordering::SeqCst);
        if let Err(error) = self.write(may_lack_records) {
            skua_coverage::warn!(%error, "the next start may not notice a loss of messages");
        }
    }

    /// Each write makes a new file, so that a copy of an earlier one cannot have its identity.
    fn write(&self, may_lack_records: bool) -> DiskResult<()> {
        let (disk, new) = (self.runtime.disk(), self.path.with_extension("tmp"));
        disk.remove(&new)?;
        disk.create(&new, 0, FileAllocation::Sparse)?;
        let (boot, identity) = (self.boot(), self.identity(&new));
        let shown = VISIBILITY_LABELS[usize::from(self.shows_unflushed)];
        let log = LOG_COMPLETENESS_LABELS[usize::from(may_lack_records)];
        disk.write_whole(
            &new,
            format!("{FORMAT_VERSION} {boot} {identity} {shown} {log}\n").as_bytes(),
        )?;
        disk.rename(&new, &self.path)?;
        disk.sync_dir(self.path.parent().unwrap_or(Path::new(".")))
    }
}
