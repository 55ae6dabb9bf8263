//! Damages the files of stores. One replica always keeps a right copy of each block of the commit log.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use skua_checker::{DamagedData, EventKind};
use skua_protocol::names::SCHEDULE_TOPIC;
use skua_store::disk::{CrashKind, SimDisk};
use skua_store::{CopyRequest, Disk, LAST_RUN_FILE, RepairSource, ReplicaFetchResult};

use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::plan::Fault;
use crate::scenario::LOG_FILE_BYTES;
use crate::world::SimExecutor;

pub(crate) const COMMIT_LOG: &str = "/store/commitlog";
/// The bytes of the commit log that share a checksum.
const BLOCK_BYTES: usize = 4096;
const SECTOR_BYTES: usize = 512;
/// New bytes of the commit log have their checksums after this time.
const CHECKSUM_DELAY_MS: i64 = 3000;

/// One change of a file.
pub(crate) struct FileDamage {
    pub path: PathBuf,
    offset: usize,
    right: Vec<u8>,
    /// `None` if the file is cut.
    wrong: Option<Vec<u8>>,
}

impl FileDamage {
    /// Damage that begins in the first `used` bytes.
    fn draw(world: &SimExecutor, path: PathBuf, content: &[u8], used: usize) -> Self {
        let sector = || world.below((used / SECTOR_BYTES) as u64) as usize * SECTOR_BYTES;
        let byte = world.below(used as u64) as usize;
        let (offset, wrong) = match world.below(4) {
            0 => (byte, None),
            1 if used >= 2 * SECTOR_BYTES => {
                (sector(), Some(content[sector()..][..SECTOR_BYTES].to_vec()))
            }
            _ => (byte, Some(vec![content[byte] ^ 1 << world.below(8)])),
        };
        let end = wrong.as_ref().map_or(content.len(), |wrong| offset + wrong.len());
        Self { path, offset, right: content[offset..end].to_vec(), wrong }
    }

    /// `None` if the file has only zeros.
    pub(crate) fn anywhere(world: &SimExecutor, disk: &SimDisk, path: &Path) -> Option<Self> {
        let content = disk.read_whole(path).ok()??;
        let used = content.iter().rposition(|byte| *byte != 0)? + 1;
        Some(Self::draw(world, path.to_owned(), &content, used))
    }

    pub(crate) fn cuts(&self) -> bool {
        self.wrong.is_none()
    }

    fn range(&self) -> Range<usize> {
        self.offset..self.offset + self.right.len()
    }

    pub(crate) fn data(&self) -> DamagedData {
        let path = self.path.to_string_lossy();
        if path.starts_with(COMMIT_LOG) {
            DamagedData::CommitLog
        } else if path.ends_with(LAST_RUN_FILE) {
            DamagedData::LastRun
        } else if path.contains("/timer") {
            DamagedData::TimerFiles
        } else if path.contains(SCHEDULE_TOPIC)
            && self.wrong.is_some()
            && self.range().any(|at| at % 20 >= 12)
        {
            DamagedData::DeliveryTimes
        } else {
            DamagedData::Other
        }
    }

    pub(crate) fn apply(&self, disk: &SimDisk) {
        match &self.wrong {
            Some(wrong) => disk.damage(&self.path, self.offset as u64, wrong),
            None => {
                let file = disk.open(&self.path).expect("it was just read");
                file.set_len(self.offset as u64)
                    .and_then(|()| file.sync())
                    .expect("a new mount works");
            }
        }
    }

    /// True if the file still has the wrong bytes.
    pub(crate) fn remains(&self, disk: &SimDisk) -> bool {
        let Ok(Some(content)) = disk.read_whole(&self.path) else { return false };
        match &self.wrong {
            Some(wrong) => *wrong != self.right && content.get(self.range()) == Some(wrong),
            None => content.len() == self.offset,
        }
    }

    /// Like an operator who takes the file from a backup.
    pub(crate) fn undo(&self, disk: &SimDisk) {
        if self.remains(disk) {
            disk.damage(&self.path, self.offset as u64, &self.right);
        }
    }
}

impl fmt::Display for FileDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let how = if self.cuts() { "cut" } else { "changed" };
        write!(f, "{how}: {:?} of {}", self.range(), self.path.display())
    }
}

#[derive(Default)]
pub(crate) struct DamageInjector {
    /// The machines at which each block of the commit log has been damaged.
    blocks: RefCell<BTreeMap<usize, BTreeSet<String>>>,
}

impl DamageInjector {
    pub(crate) async fn damage(&self, cluster: &Cluster, machine: &Rc<Machine>) -> Option<()> {
        let (world, disk) = (cluster.world(), &machine.host.disk);
        let copied = copied_and_summed(cluster, machine).await?;

        let root = if copied > 0 && world.one_in(2) { COMMIT_LOG } else { "/store" };
        let path = any_file(world, disk, root.into())?;
        let content = disk.read_whole(&path).ok()??;
        let mut used = content.iter().rposition(|byte| *byte != 0)? + 1;
        let log_offset = path.strip_prefix(COMMIT_LOG).ok().and_then(Path::to_str);
        let log_offset = log_offset.map(str::parse::<usize>).transpose().ok()?;
        if let Some(start) = log_offset {
            // The others may have deleted this file.
            let has_file = |it: &Rc<Machine>| it.host.disk.exists(&path);
            cluster.replicas().iter().all(has_file).then_some(())?;
            used = used.min(copied.checked_sub(start + 1)? + 1);
        }
        let damage = FileDamage::draw(world, path, &content, used);
        if let Some(start) = log_offset {
            let is_copied = damage.wrong.is_some() || cluster.has_one_log();
            let range = start + damage.offset..start + damage.range().end;
            (is_copied && self.reserve(cluster, machine, range)).then_some(())?;
        }

        cluster.note(EventKind::Damaged { machine: machine.name.clone(), data: damage.data() });
        cluster.note(EventKind::Note(damage.to_string()));
        // A process gets SIGBUS if a mapped file is cut.
        if damage.wrong.is_none() || world.one_in(3) {
            machine.crash(CrashKind::Process);
        }
        machine.fail_disk(None);
        damage.apply(disk);
        machine.record_damage(damage);
        machine.start();
        Some(())
    }

    /// Removes something that "Automatic repair" in `damaged-log.md` lists.
    pub(crate) async fn lose_file(&self, cluster: &Cluster, machine: &Rc<Machine>) -> Option<()> {
        let (world, disk) = (cluster.world(), &machine.host.disk);
        let file_len = LOG_FILE_BYTES as usize;
        let whole_files = copied_and_summed(cluster, machine).await? / file_len;
        let path = if whole_files > 1 && world.one_in(2) {
            // The first file could count as expired.
            let start = world.between(1, whole_files as i64 - 1) as usize * file_len;
            self.reserve(cluster, machine, start..start + file_len).then_some(())?;
            Path::new(COMMIT_LOG).join(format!("{start:020}"))
        } else if world.one_in(2) {
            let file = any_file(world, disk, "/store/consumequeue".into())?;
            file.ancestors().nth(world.below(4) as usize)?.to_owned()
        } else {
            Path::new("/store").join(world.pick(&["checkpoint", "timerwheel", "timerlog"]))
        };
        let damage = FileDamage { path, offset: 0, right: Vec::new(), wrong: None };
        cluster.note(EventKind::Damaged { machine: machine.name.clone(), data: damage.data() });
        cluster.note(EventKind::Note(format!("the path {} is gone", damage.path.display())));
        machine.crash(CrashKind::Process);
        remove(disk, &damage.path);
        machine.record_damage(damage);
        machine.start();
        Some(())
    }

    /// Returns false if damage to these bytes of the log could hit the last right copy.
    fn reserve(&self, cluster: &Cluster, machine: &Machine, bytes: Range<usize>) -> bool {
        let may_leave = cluster.plan.faults.contains(&Fault::MemberReplaced);
        let damaged_max = if may_leave { 1 } else { cluster.replicas().len() - 1 };
        let mut blocks = self.blocks.borrow().clone();
        let is_safe = (bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES)).all(|block| {
            let machines = blocks.entry(block).or_default();
            machines.insert(machine.name.clone());
            machines.len() <= damaged_max
        });
        if is_safe {
            self.blocks.replace(blocks);
        }
        is_safe
    }
}

/// Copies of the commit logs of some machines.
#[derive(Debug)]
pub(crate) struct LogFolders(BTreeMap<String, BTreeMap<u64, Bytes>>);

impl LogFolders {
    pub(crate) fn of(machines: &[Rc<Machine>]) -> Self {
        let files = |disk: &SimDisk| {
            let listed = disk.list(COMMIT_LOG.as_ref()).unwrap_or_default();
            BTreeMap::from_iter(listed.into_iter().filter_map(|file| {
                let content = disk.read_whole(&Path::new(COMMIT_LOG).join(&file.name)).ok()??;
                Some((file.name.parse().ok()?, content.into()))
            }))
        };
        Self(machines.iter().map(|it| (it.name.clone(), files(&it.host.disk))).collect())
    }
}

impl RepairSource for LogFolders {
    fn members(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    fn read(&self, member: &str, CopyRequest { at, len, .. }: CopyRequest) -> ReplicaFetchResult {
        let file = self.0[member].range(..=at.0).next_back();
        match file.map(|(base, file)| ((at.0 - base) as usize, file)) {
            Some((at, file)) if at < file.len() => {
                ReplicaFetchResult::Bytes(file.slice(at..file.len().min(at + len)))
            }
            _ => ReplicaFetchResult::Missing,
        }
    }
}

/// Waits for new checksums. Returns the offset up to which the log has them, and is flushed at all replicas.
async fn copied_and_summed(cluster: &Cluster, machine: &Machine) -> Option<usize> {
    let flushed =
        cluster.replicas().into_iter().map(|it| Some(it.running()?.store.flushed_offset().0));
    let copied = flushed.min().flatten().unwrap_or(0) as usize;
    let store = Arc::downgrade(&machine.running()?.store);
    cluster.world().sleep(CHECKSUM_DELAY_MS).await;
    machine.running().filter(|now| store.ptr_eq(&Arc::downgrade(&now.store)))?;
    Some(copied)
}

/// Removes a file or a folder for good. The machine's process must have just ended.
pub(crate) fn remove(disk: &SimDisk, path: &Path) {
    let removed = disk.remove_dir(path).and_then(|()| disk.file_system(path));
    let synced = removed.and_then(|files| files.map_or(Ok(()), |files| files.sync()));
    synced.expect("nothing fails on a disk that has just started");
}

/// A file that is `path` or lies below it.
pub(crate) fn any_file(world: &SimExecutor, disk: &SimDisk, path: PathBuf) -> Option<PathBuf> {
    if disk.open(&path).is_ok() {
        return Some(path);
    }
    let listed = disk.list(&path).ok().filter(|listed| !listed.is_empty())?;
    any_file(world, disk, path.join(world.pick(&listed).name))
}
