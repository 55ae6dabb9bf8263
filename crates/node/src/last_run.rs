//! The one verdict about lost writes, for all modes.
//!
//! The end of a process loses nothing, because the kernel keeps its writes. They can be lost only
//! together with the page cache: in a boot, in a new mount, in a failed sync, or in a copy of a running
//! store. So each run records which page cache it writes to, and the next start compares.
//!
//! The file `lastRun` has one line: its format, the [id of the page cache](crate::runtime::OperatingSystem::page_cache_id),
//! the file's own [identity](skua_store::Disk::identity), whether the run relies on unflushed
//! records, and the [`Verdict`]. Any other content means that writes may be lost.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use skua_broker::LogCompleteness;
use skua_config::{FlushDiskType, Settings};
use skua_protocol::sync::lock;
use skua_raft::LostWrites;
use skua_store::disk::{DiskResult, FileAllocation};
use skua_store::{LAST_RUN_FILE, StoreOptions};

use crate::runtime::Runtime;

const FORMAT_VERSION: &str = "1";
const FLUSHED: &str = "flushed";

/// Says whether the log has all records that clients know of. It stays on the disk until the broker has
/// caught up with an elected master, or is master and has put the pause into its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Complete,
    /// The store is a copy of one that was stopped in order. Only a replica can show that it is old.
    Copied,
    /// This disk has lost nothing, but another broker may have served more records.
    Behind,
    /// The broker has run as the slave of a pair, which never knows whether its master has more.
    Slave,
    /// The broker was the master of a pair, and has heard of a later one.
    Replaced,
    /// This disk may have lost records.
    MayHaveLost,
}

impl Verdict {
    const ALL: [Self; 6] = [
        Self::Complete,
        Self::Copied,
        Self::Behind,
        Self::Slave,
        Self::Replaced,
        Self::MayHaveLost,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Complete => "whole",
            Self::Copied => "copied",
            Self::Behind => "behind",
            Self::Slave => "slave",
            Self::Replaced => "replaced",
            Self::MayHaveLost => "doubtful",
        }
    }

    /// Whether a master with this log begins with a pause.
    pub(crate) fn needs_pause(self) -> bool {
        !matches!(self, Self::Complete | Self::Copied)
    }

    /// Whether silent replicas are worth `maxWaitForReplicasMillis`, because they may have more.
    pub(crate) fn waits_for_replicas(self) -> bool {
        matches!(self, Self::Copied | Self::MayHaveLost)
    }
}

/// The facts about the run that has ended. Read them before the store is opened, because that changes them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunFacts {
    /// The content of `lastRun`; `None` for a new store, and for one of RocketMQ or Skua 0.2.0.
    pub record: Option<String>,
    /// The present identity of that file.
    pub identity: u128,
    /// The present page cache of the store's folders; `None` if the system cannot tell.
    pub page_cache: Option<String>,
    pub was_killed: bool,
    pub has_sync_failed: bool,
    /// The length of the shortest file of the commit log that is not empty.
    pub shortest_log_file: Option<u64>,
}

/// The result of [`RunFacts::judge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Judgement {
    /// The writes of the last run alone that may be missing.
    pub lost: LostWrites,
    /// This includes the unresolved verdicts of earlier runs.
    pub verdict: Verdict,
    /// How the last run has ended, for the log.
    pub cause: &'static str,
}

impl RunFacts {
    pub(crate) fn read(runtime: &Runtime, store: &StoreOptions) -> DiskResult<Self> {
        let (disk, path) = (runtime.disk(), store.root.join(LAST_RUN_FILE));
        let folders = [&store.root, &store.commit_log].into_iter().chain(&store.commit_log_more);
        let caches: Option<BTreeSet<_>> =
            folders.clone().map(|folder| runtime.system().page_cache_id(folder)).collect();
        let files = folders.skip(1).flat_map(|folder| disk.list(folder).unwrap_or_default());
        let log_files = files.filter(|file| file.len > 0 && file.name.parse::<u64>().is_ok());
        Ok(Self {
            shortest_log_file: log_files.map(|file| file.len).min(),
            record: disk.read_text(&path)?,
            identity: disk.identity(&path).unwrap_or(0),
            page_cache: caches.map(|ids| Vec::from_iter(ids).join("+")),
            was_killed: disk.exists(&store.root.join("abort")),
            has_sync_failed: skua_store::has_failed_sync(&**disk, &store.root)?,
        })
    }

    pub(crate) fn judge(&self) -> Judgement {
        let loss = |cause| Judgement {
            lost: LostWrites::Acknowledged,
            verdict: Verdict::MayHaveLost,
            cause,
        };
        let no_loss = |verdict, cause| Judgement { lost: LostWrites::None, verdict, cause };
        let was_stopped = !self.was_killed && !self.has_sync_failed;
        let words = match &self.record {
            None if was_stopped => return no_loss(Verdict::Complete, "none is recorded"),
            None => return loss("a crash, and the file lastRun is missing"),
            Some(text) => Vec::from_iter(text.split_whitespace()),
        };
        let earlier = Verdict::ALL.into_iter().find(|it| words.last() == Some(&it.label()));
        let (&[FORMAT_VERSION, page_cache, _, flush, _], Some(earlier)) = (&words[..], earlier)
        else {
            return loss("the store was restored, or the file lastRun is damaged");
        };
        let is_copy = self.is_copy();
        if was_stopped && is_copy {
            let verdict = if earlier == Verdict::Complete { Verdict::Copied } else { earlier };
            return no_loss(verdict, "a stop, and the store is a copy");
        } else if was_stopped {
            return no_loss(earlier, "a stop");
        }
        let cause = match &self.page_cache {
            _ if is_copy => "the store is a copy of one that was not stopped",
            _ if self.has_sync_failed => "a failed sync",
            Some(now) if now == page_cache => return no_loss(earlier, "a crash of the process"),
            Some(_) => "a crash, and then a boot or a new mount",
            None => "a crash, and this system does not show whether the mount is new",
        };
        if flush == FLUSHED && !is_copy {
            return Judgement { lost: LostWrites::Unacknowledged, verdict: earlier, cause };
        }
        // These two also decide the epoch of a master.
        let stays = matches!(earlier, Verdict::Slave | Verdict::Replaced);
        Judgement { verdict: if stays { earlier } else { Verdict::MayHaveLost }, ..loss(cause) }
    }

    /// Makes the copy of a stopped store this broker's own. Call this before the store is opened, because
    /// a crash in the start would otherwise leave what looks like the copy of a running store.
    pub(crate) fn adopt_copy(&self, runtime: &Runtime, settings: &Settings) {
        let judged = self.judge();
        if self.is_copy() && judged.lost == LostWrites::None {
            let run = LastRun::new(runtime, settings, self.page_cache.clone(), judged.verdict);
            LastRun { shows_unflushed: false, ..run }.record();
        }
    }

    /// True if `lastRun` exists, but no broker has written it in this folder.
    pub(crate) fn is_copy(&self) -> bool {
        let own = format!("{:x}", self.identity);
        self.record.as_ref().is_some_and(|text| text.split_whitespace().nth(2) != Some(&own))
    }
}

/// The file `lastRun` of the running broker.
pub(crate) struct LastRun {
    runtime: Runtime,
    path: PathBuf,
    page_cache: Option<String>,
    shows_unflushed: bool,
    verdict: Mutex<Verdict>,
    /// Locked during a write.
    file: Mutex<FileState>,
}

/// The result of this run's last write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileState {
    Unwritten,
    Failed,
    Written(Verdict),
}

impl LastRun {
    /// Writes nothing yet.
    pub(crate) fn new(
        runtime: &Runtime,
        settings: &Settings,
        page_cache: Option<String>,
        verdict: Verdict,
    ) -> Self {
        let keys = &settings.store;
        Self {
            runtime: runtime.clone(),
            path: Path::new(&keys.store_path_root_dir).join(LAST_RUN_FILE),
            page_cache,
            shows_unflushed: keys.flush_disk_type == FlushDiskType::AsyncFlush
                || keys.read_un_committed,
            verdict: Mutex::new(verdict),
            file: Mutex::new(FileState::Unwritten),
        }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        *lock(&self.verdict)
    }

    /// The state of the log if this broker becomes master without a handover.
    pub(crate) fn succession(&self) -> LogCompleteness {
        if self.verdict().needs_pause() {
            LogCompleteness::MayLackRecords
        } else {
            LogCompleteness::Clean
        }
    }

    /// Replaces the facts of the last run. Call this when all that follows from them is on the disk.
    pub(crate) fn record(&self) {
        self.set(self.verdict());
    }

    /// Like [`set`](Self::set), for a log that lacks records which consumers may have seen elsewhere.
    pub(crate) fn note_behind(&self) -> bool {
        self.set(Some(self.verdict()).filter(|it| it.needs_pause()).unwrap_or(Verdict::Behind))
    }

    /// Waits for the disk, and returns false if that fails. The verdict then counts only for this run until
    /// a [`retry`](Self::retry) succeeds, because consumers must be served from a full disk, too.
    pub(crate) fn set(&self, verdict: Verdict) -> bool {
        let mut file = lock(&self.file);
        *lock(&self.verdict) = verdict;
        if *file != FileState::Written(verdict) {
            let result = self.write(verdict).inspect_err(|error| {
                skua_coverage::warn!(%error, "the next start may not notice a loss of messages");
            });
            *file = result.map_or(FileState::Failed, |()| FileState::Written(verdict));
        }
        *file != FileState::Failed
    }

    /// Writes the verdict again if that has failed. Waits for the disk.
    pub(crate) fn retry(&self) {
        let mut file = lock(&self.file);
        let verdict = self.verdict();
        if *file == FileState::Failed && self.write(verdict).is_ok() {
            *file = FileState::Written(verdict);
        }
    }

    /// Each write makes a new file, so that a copy of an earlier one cannot have its identity.
    fn write(&self, verdict: Verdict) -> DiskResult<()> {
        let (disk, new) = (self.runtime.disk(), self.path.with_extension("tmp"));
        disk.remove(&new)?;
        disk.create(&new, 0, FileAllocation::Sparse)?;
        let identity = disk.identity(&new).unwrap_or(0);
        let page_cache = self.page_cache.as_deref().unwrap_or("unknown");
        let flush = if self.shows_unflushed { "unflushed" } else { FLUSHED };
        let line =
            format!("{FORMAT_VERSION} {page_cache} {identity:x} {flush} {}\n", verdict.label());
        disk.write_whole(&new, line.as_bytes())?;
        disk.rename(&new, &self.path)?;
        disk.sync_dir(self.path.parent().unwrap_or(Path::new(".")))
    }
}

#[cfg(test)]
mod tests {
    use skua_raft::LostWrites::{self, Acknowledged, Unacknowledged};

    use super::RunFacts;
    use super::Verdict::*;

    #[test]
    fn each_end_of_a_run_has_its_verdict() {
        let nothing = LostWrites::None;
        let cases = [
            ("", "", nothing, Complete),
            ("", "killed", Acknowledged, MayHaveLost),
            ("restored", "", Acknowledged, MayHaveLost),
            ("1 cache 7 unflushed other", "", Acknowledged, MayHaveLost),
            ("1 cache 7 unflushed whole", "", nothing, Complete),
            ("1 older 7 unflushed whole", "", nothing, Complete),
            ("1 cache 7 unflushed whole", "killed", nothing, Complete),
            ("1 older 7 unflushed whole", "killed", Acknowledged, MayHaveLost),
            ("1 older 7 flushed whole", "killed", Unacknowledged, Complete),
            ("1 cache 7 unflushed whole", "failed", Acknowledged, MayHaveLost),
            ("1 unknown 7 unflushed whole", "killed blind", Acknowledged, MayHaveLost),
            ("1 unknown 7 unflushed whole", "blind", nothing, Complete),
            ("1 cache 8 unflushed whole", "", nothing, Copied),
            ("1 cache 8 flushed whole", "killed", Acknowledged, MayHaveLost),
            ("1 cache 8 flushed doubtful", "", nothing, MayHaveLost),
            ("1 cache 7 flushed doubtful", "", nothing, MayHaveLost),
            ("1 cache 7 flushed copied", "killed", nothing, Copied),
            ("1 older 7 unflushed copied", "killed", Acknowledged, MayHaveLost),
            ("1 older 7 unflushed behind", "killed", Acknowledged, MayHaveLost),
            ("1 older 7 unflushed slave", "killed", Acknowledged, Slave),
        ];
        for (record, end, lost, verdict) in cases {
            let facts = RunFacts {
                record: Some(record.to_owned()).filter(|text| !text.is_empty()),
                identity: 7,
                page_cache: (!end.contains("blind")).then(|| "cache".to_owned()),
                was_killed: end.contains("killed"),
                has_sync_failed: end.contains("failed"),
                shortest_log_file: None,
            };
            let judged = facts.judge();
            assert_eq!((judged.lost, judged.verdict), (lost, verdict), "{record}, {end}");
        }
    }
}
