//! State of the simulated disk: names and sectors, both as a program sees them and as they would be
//! after a power cut.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};

use skua_protocol::Millis;

use super::{CrashKind, DiskCallCounts, DiskFaults, SyncStall};

/// A disk writes a sector as a whole or not at all.
const SECTOR_SIZE: u64 = 512;

#[derive(Clone, Debug)]
pub(super) struct SimDiskState {
    random: u64,
    pub faults: DiskFaults,
    pub stall: Option<SyncStall>,
    /// The machine has crashed: every call fails until the next boot.
    pub down: bool,
    /// Counts boots. Files that were opened before the last one cannot be used.
    pub boot: u64,
    /// How often this content has been copied to another disk.
    pub copies: u64,
    pub names: BTreeMap<PathBuf, usize>,
    pub durable_names: BTreeMap<PathBuf, usize>,
    /// Directories exist from the first file in them until they are deleted.
    pub dirs: BTreeSet<PathBuf>,
    pub journal: Vec<DirectoryChange>,
    pub inodes: Vec<Inode>,
    pub now: Millis,
    pub locks: HashSet<PathBuf>,
    /// No data counts as cached for reads that must not wait.
    pub cold: bool,
    pub work: DiskCallCounts,
}

#[derive(Clone, Debug)]
pub(super) enum DirectoryChange {
    Create(PathBuf, usize),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
}

impl DirectoryChange {
    pub(super) fn is_under(&self, dir: &Path) -> bool {
        match self {
            Self::Create(path, _) | Self::Remove(path) => path.parent() == Some(dir),
            Self::Rename(from, to) => from.parent() == Some(dir) || to.parent() == Some(dir),
        }
    }

    pub(super) fn apply(self, names: &mut BTreeMap<PathBuf, usize>) {
        match self {
            Self::Create(path, inode) => {
                names.insert(path, inode);
            }
            Self::Remove(path) => {
                names.remove(&path);
            }
            Self::Rename(from, to) => {
                // Most renames are of one file, and the search below is slow.
                if let Some(inode) = names.remove(&from) {
                    names.insert(to, inode);
                    return;
                }
                let below = names_below(names, &from).map(|(path, inode)| (path.clone(), *inode));
                for (path, inode) in below.collect::<Vec<_>>() {
                    names.remove(&path);
                    names.insert(moved(&path, &from, &to), inode);
                }
            }
        }
    }
}

/// The new name of `path` after `from` was renamed.
fn moved(path: &Path, from: &Path, to: &Path) -> PathBuf {
    path.strip_prefix(from).map_or_else(|_| path.to_owned(), |rest| to.iter().chain(rest).collect())
}

/// The entries of `names` that are `dir` or lie below it. Paths are sorted by their parts, so these
/// entries stand together.
pub(super) fn names_below<'a>(
    names: &'a BTreeMap<PathBuf, usize>,
    dir: &'a Path,
) -> impl Iterator<Item = (&'a PathBuf, &'a usize)> {
    let from = names.range::<Path, _>((Bound::Included(dir), Bound::Unbounded));
    from.take_while(move |(name, _)| name.starts_with(dir))
}

#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    pub content: Vec<u8>,
    pub durable: Vec<u8>,
    pub unsynced: BTreeSet<u64>,
    pub modified: Millis,
    /// Its blocks are allocated when they are written.
    pub sparse: bool,
}

impl Inode {
    pub(super) fn write(&mut self, bytes: &[u8], offset: u64) {
        let end = offset as usize + bytes.len();
        if self.content.len() < end {
            self.content.resize(end, 0);
        }
        self.content[offset as usize..end].copy_from_slice(bytes);
        self.touch(offset..end as u64);
    }

    fn touch(&mut self, range: Range<u64>) {
        if !range.is_empty() {
            self.unsynced.extend(range.start / SECTOR_SIZE..=(range.end - 1) / SECTOR_SIZE);
        }
    }

    /// Writes the sector's present content to the disk.
    fn save(&mut self, sector: u64) {
        let start = (sector * SECTOR_SIZE) as usize;
        let end = (start + SECTOR_SIZE as usize).min(self.content.len());
        if start < end {
            if self.durable.len() < end {
                self.durable.resize(end, 0);
            }
            self.durable[start..end].copy_from_slice(&self.content[start..end]);
        }
    }
}

/// Counts a call before a planned fault. Returns true if no calls were left.
fn is_due(calls_left: &mut Option<u64>) -> bool {
    let is_due = *calls_left == Some(0);
    *calls_left = calls_left.map(|left| left.saturating_sub(1));
    is_due
}

impl SimDiskState {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1,
            faults: DiskFaults::default(),
            stall: None,
            down: false,
            boot: 0,
            copies: 0,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            dirs: BTreeSet::new(),
            journal: Vec::new(),
            inodes: Vec::new(),
            now: Millis(0),
            locks: HashSet::new(),
            cold: false,
            work: DiskCallCounts::default(),
        }
    }

    /// Xorshift64*: a small random number generator, good enough to choose faults.
    fn next_random(&mut self) -> u64 {
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        self.random.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { (self.next_random() >> 11) % bound }
    }

    pub(super) fn alive(&self, boot: u64) -> io::Result<()> {
        if self.down || self.boot != boot {
            Err(io::Error::other("machine is down"))
        } else {
            Ok(())
        }
    }

    /// Counts a modifying call. Returns true if the machine crashes in the middle of it.
    fn crashes_now(&mut self) -> bool {
        let crashes = is_due(&mut self.faults.crash_in);
        self.down |= crashes;
        crashes
    }

    /// Like [`crashes_now`](Self::crashes_now), for a call that has no effect in a crash.
    pub(super) fn may_crash(&mut self) -> io::Result<()> {
        if self.crashes_now() { Err(io::Error::other("machine is down")) } else { Ok(()) }
    }

    pub(super) fn write(&mut self, inode: usize, bytes: &[u8], offset: u64) -> io::Result<()> {
        if is_due(&mut self.faults.write_fails_in) {
            return Err(io::Error::other("medium error"));
        }
        if self.faults.no_space && self.inodes[inode].sparse && self.below(2) == 0 {
            let taken = self.below(bytes.len() as u64 + 1) as usize;
            self.store(inode, &bytes[..taken], offset)?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.store(inode, bytes, offset)
    }

    /// Writes bytes to the page cache. In a crash, only the first ones.
    pub(super) fn store(&mut self, inode: usize, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.work.written_bytes += bytes.len() as u64;
        if self.crashes_now() {
            let kept = self.below(bytes.len() as u64 + 1) as usize;
            self.inodes[inode].write(&bytes[..kept], offset);
            self.inodes[inode].modified = self.now;
            return Err(io::Error::other("machine is down"));
        }
        self.inodes[inode].write(bytes, offset);
        self.inodes[inode].modified = self.now;
        // From time to time, the kernel writes a sector back in its present state.
        if self.below(16) == 0 {
            let nth = self.below(self.inodes[inode].unsynced.len() as u64) as usize;
            if let Some(sector) = self.inodes[inode].unsynced.iter().nth(nth).copied() {
                self.inodes[inode].save(sector);
            }
        }
        Ok(())
    }

    pub(super) fn change_names(&mut self, change: DirectoryChange) {
        if let DirectoryChange::Create(path, _) | DirectoryChange::Rename(_, path) = &change
            && path.parent().is_some_and(|dir| !self.dirs.contains(dir))
        {
            self.dirs.extend(path.ancestors().skip(1).map(Path::to_owned));
        }
        change.clone().apply(&mut self.names);
        self.journal.push(change);
    }

    /// Prepares the rename of a directory. Earlier changes of names become durable, because the
    /// journal has them under their old paths.
    pub(super) fn rename_dirs(&mut self, from: &Path, to: &Path) {
        for change in std::mem::take(&mut self.journal) {
            change.apply(&mut self.durable_names);
        }
        self.dirs = self.dirs.iter().map(|dir| moved(dir, from, to)).collect();
    }

    pub(super) fn sync(&mut self, inode: usize) -> io::Result<()> {
        self.sync_before(inode, u64::MAX)
    }

    /// Saves the sectors that have a byte before `end`.
    pub(super) fn sync_before(&mut self, inode: usize, end: u64) -> io::Result<()> {
        if self.crashes_now() {
            let sectors: Vec<u64> = self.inodes[inode].unsynced.iter().copied().collect();
            for sector in sectors {
                if self.below(2) == 0 {
                    self.inodes[inode].save(sector);
                }
            }
            return Err(io::Error::other("machine is down"));
        }
        if is_due(&mut self.faults.sync_fails_in) {
            self.faults.sync_fails_in = None;
            // Like Linux: the pages count as clean, and later syncs report no error.
            self.inodes[inode].unsynced.clear();
            return Err(io::Error::other("medium error"));
        }
        let file = &mut self.inodes[inode];
        file.durable.resize(file.content.len(), 0);
        let later = file.unsynced.split_off(&end.div_ceil(SECTOR_SIZE));
        for sector in std::mem::replace(&mut file.unsynced, later) {
            file.save(sector);
        }
        Ok(())
    }

    /// Makes everything durable. In a crash or after an error, only some sectors and the first name
    /// changes are.
    pub(super) fn sync_all(&mut self) -> io::Result<()> {
        let crashes = self.crashes_now();
        let fails = is_due(&mut self.faults.sync_fails_in);
        let is_whole = !crashes && !fails;
        let kept = if is_whole {
            self.journal.len()
        } else {
            self.below(self.journal.len() as u64 + 1) as usize
        };
        for change in self.journal.drain(..kept) {
            change.apply(&mut self.durable_names);
        }
        for inode in 0..self.inodes.len() {
            let file = &mut self.inodes[inode];
            if is_whole {
                file.durable.resize(file.content.len(), 0);
            }
            let sectors: Vec<u64> = file.unsynced.iter().copied().collect();
            for sector in sectors {
                if is_whole || self.below(2) == 0 {
                    self.inodes[inode].save(sector);
                }
            }
            if !crashes {
                // Sectors that could not be written count as clean as well.
                self.inodes[inode].unsynced.clear();
            }
        }
        if crashes {
            return Err(io::Error::other("machine is down"));
        }
        if fails {
            self.faults.sync_fails_in = None;
            return Err(io::Error::other("medium error"));
        }
        Ok(())
    }

    /// A copy in which everything is durable in its present state. Deleted files are not copied.
    pub(super) fn copy(&mut self) -> Self {
        let mut inodes = vec![Inode::default(); self.inodes.len()];
        for &number in self.names.values() {
            let Inode { ref content, modified, sparse, .. } = self.inodes[number];
            let (content, durable) = (content.clone(), content.clone());
            inodes[number] = Inode { content, durable, modified, sparse, ..Inode::default() };
        }
        let own = std::mem::take(&mut self.inodes);
        let copy = self.clone();
        self.inodes = own;
        let (copies, durable_names) = (self.copies + 1, self.names.clone());
        Self { copies, durable_names, journal: Vec::new(), inodes, ..copy }
    }

    pub(super) fn reboot(&mut self, crash: CrashKind) {
        self.boot += 1;
        self.down = false;
        self.faults = DiskFaults::default();
        self.stall = None;
        self.locks.clear();
        if crash == CrashKind::Process {
            return;
        }
        let kept = self.below(self.journal.len() as u64 + 1) as usize;
        let journal = std::mem::take(&mut self.journal);
        for change in journal.into_iter().take(kept) {
            change.apply(&mut self.durable_names);
        }
        // Some power cuts keep most sectors, others almost none.
        let keep_of_16 = self.below(17);
        for inode in 0..self.inodes.len() {
            for sector in std::mem::take(&mut self.inodes[inode].unsynced) {
                if self.below(16) < keep_of_16 {
                    self.inodes[inode].save(sector);
                }
            }
            let file = &mut self.inodes[inode];
            file.content = file.durable.clone();
        }
        self.names = self.durable_names.clone();
        // If the deletion of a file was lost, its directory exists again as well.
        let dirs = self.names.keys().flat_map(|path| path.ancestors().skip(1));
        self.dirs.extend(dirs.map(Path::to_owned));
    }
}
