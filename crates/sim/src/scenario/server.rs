//! A server of a scenario: its process, its configuration, its disk and its log lines.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use skua_protocol::Millis;
use skua_seeds::Random;
use skua_store::Disk;
use skua_store::disk::{CrashKind, DiskFaults, SimDisk, SyncStall};

use skua_tiered::Backup;

use super::{Scenario, logs};
use crate::disk::{CallFault, FailingCalls};
use crate::machine::{Machine, RunningBroker};

/// The contents of files, by their paths.
pub type FileContents = BTreeMap<PathBuf, Vec<u8>>;

/// All clones are the same server.
#[derive(Clone)]
pub struct Server {
    pub(super) sim: Scenario,
    machine: Rc<Machine>,
}

impl PartialEq for Server {
    fn eq(&self, other: &Self) -> bool {
        self.addr() == other.addr()
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.addr().fmt(f)
    }
}

impl Server {
    pub(super) fn new(sim: &Scenario, machine: &Rc<Machine>) -> Self {
        Self { sim: sim.clone(), machine: machine.clone() }
    }

    /// The address for requests.
    pub fn addr(&self) -> SocketAddr {
        self.machine.addr()
    }

    /// The broker and its store, for figures that only the HTTP port of the binary shows.
    #[track_caller]
    pub fn inside(&self) -> RunningBroker {
        self.machine.running().expect("the broker runs")
    }

    /// True if `/ready` would answer 200.
    pub fn is_ready(&self) -> bool {
        self.machine.running().is_some_and(|running| running.readiness.why_not_ready().is_empty())
    }

    /// Changes keys for the next start. They are written as `one=1 other=2`. A word without `=`
    /// belongs to the value before it.
    pub fn set(&self, keys: &str) {
        let mut pairs: Vec<(&str, String)> = Vec::new();
        for word in keys.split_whitespace() {
            match (word.split_once('='), pairs.last_mut()) {
                (Some((key, value)), _) => pairs.push((key, value.to_owned())),
                (None, Some((_, value))) => *value = format!("{value} {word}"),
                (None, None) => panic!("{word} is not key=value"),
            }
        }
        pairs.iter().for_each(|(key, value)| self.machine.set_keys(&[(key, value)]));
    }

    /// Starts the process, and does not wait for it.
    pub fn launch(&self) {
        self.machine.start();
    }

    /// Starts a broker, and waits until the name server knows it.
    #[track_caller]
    pub fn start(&self) {
        self.launch();
        let name_server = self.sim.first_name_server();
        self.sim.until("the broker at the name server", || {
            self.machine.running().is_some() && name_server.id_of(self).is_some()
        });
    }

    /// Sends SIGTERM, and waits for the end of the process.
    pub fn stop(&self) {
        let machine = self.machine.clone();
        self.sim.block_on(async move { machine.stop().await });
        // The machine cleans up after the process.
        self.sim.sleep(1);
    }

    /// Sends SIGTERM.
    pub fn begin_stop(&self) {
        let machine = self.machine.clone();
        self.sim.spawn(async move { machine.stop().await });
    }

    pub fn kill(&self) {
        self.machine.crash(CrashKind::Process);
    }

    pub fn cut_power(&self) {
        self.machine.crash(CrashKind::Power);
    }

    /// Waits until a start is refused, and returns the reason.
    #[track_caller]
    pub fn refusal(&self) -> String {
        self.sim.wait_for("a refused start", || self.machine.refusal.take())
    }

    /// Kills the process and empties the disk.
    pub fn lose_store(&self) {
        self.machine.lose_store();
    }

    /// Runs `skua backup verify`. Returns the number of generations, and the faults.
    pub fn verify_backup(&self) -> (usize, Vec<String>) {
        let machine = self.machine.clone();
        self.sim.block_on(async move { machine.verify_backup().await })
    }

    /// Empties the disk, and runs `skua backup restore`.
    pub fn restore_backup(&self, time: Option<Millis>) -> Result<(), String> {
        self.restore_generation(None, time)
    }

    pub fn restore_generation(
        &self,
        generation: Option<usize>,
        time: Option<Millis>,
    ) -> Result<(), String> {
        self.lose_store();
        let machine = self.machine.clone();
        let restored =
            self.sim.block_on(async move { machine.restore_backup(generation, time).await });
        restored.map_err(|error| format!("{error:#}"))
    }

    /// Runs `skua backup restore` on what the disk has. Returns what the store lacks.
    pub fn restore_here(&self, skips_damage: bool) -> Result<Vec<String>, String> {
        let machine = self.machine.clone();
        let restore = async move { machine.restore_with_losses(None, None, skips_damage).await };
        self.sim.block_on(restore).map_err(|error| format!("{error:#}"))
    }

    /// Runs a tool on the backup of this broker.
    pub fn with_backup<T: 'static>(&self, tool: impl AsyncFnOnce(Backup) -> T + 'static) -> T {
        let machine = self.machine.clone();
        self.sim.block_on(async move { tool(machine.backup().await.expect("a backup")).await })
    }

    /// Runs `skua backup seal`.
    pub fn seal_backup(&self) -> Result<(), String> {
        let machine = self.machine.clone();
        self.sim
            .block_on(async move { machine.seal_backup().await })
            .map_err(|it| format!("{it:#}"))
    }

    /// Cuts the power after this many calls of the disk, for `off_ms` milliseconds.
    pub fn cut_power_in(&self, calls: u64, off_ms: i64) {
        self.machine.crash_in(calls, CrashKind::Power, off_ms);
    }

    /// Kills a broker and starts it again.
    #[track_caller]
    pub fn crash(&self) {
        self.kill();
        self.start();
    }

    /// Stops all threads for `ms` milliseconds, as SIGSTOP does. The steps run in that time.
    #[track_caller]
    pub fn freeze<T>(&self, ms: i64, meanwhile: impl FnOnce() -> T) -> T {
        let end = self.sim.now().plus(ms);
        self.machine.freeze(ms);
        let result = meanwhile();
        let left = end.since(self.sim.now());
        assert!(left >= 0, "the steps took {} ms longer than the freeze", -left);
        self.sim.sleep(left);
        result
    }

    /// Sets the wall clock this many milliseconds ahead.
    pub fn set_clock_error(&self, ms: i64) {
        self.machine.set_clock_error(ms);
    }

    /// The number of the server's log lines with this text, from all of its starts.
    pub fn logged(&self, text: &str) -> usize {
        logs::count(self.addr().ip(), text)
    }

    #[track_caller]
    pub fn wait_logged(&self, text: &str) {
        self.sim.until(&format!("`{text}` in the log"), || self.logged(text) > 0);
    }

    fn disk(&self) -> &SimDisk {
        &self.machine.host.disk
    }

    /// Makes syncs below a path wait for `ms` milliseconds.
    pub fn stall_disk(&self, below: &str, ms: i64) {
        self.machine.stall_disk(SyncStall { below: below.into(), saves_first: false }, ms);
    }

    /// Makes syncs wait for up to `sync_ms` milliseconds, during the next `ms` milliseconds.
    pub fn slow_down_disk(&self, sync_ms: i64, ms: i64) {
        let (server, world) = (self.clone(), self.sim.world().clone());
        self.sim.spawn(async move {
            for _ in 0..ms / sync_ms {
                server.stall_disk("/store", sync_ms);
                world.sleep(sync_ms + 1).await;
            }
        });
    }

    /// Makes all reads below a path fail for `ms` milliseconds.
    pub fn fail_reads(&self, below: &'static str, ms: i64) {
        self.fail_calls(FailingCalls::Reads, below, ms);
    }

    /// Like [`fail_reads`](Self::fail_reads), for writes. A broker whose store stops is restarted then.
    pub fn fail_writes(&self, below: &'static str, ms: i64) {
        self.fail_calls(FailingCalls::Writes, below, ms);
    }

    fn fail_calls(&self, calls: FailingCalls, below: &'static str, ms: i64) {
        let fault =
            CallFault { calls, below: below.into(), files: None, one_in: 1, dice: Random(0) };
        let machine = self.machine.clone();
        self.sim.spawn(async move { machine.fail_calls(fault, ms).await });
        self.sim.sleep(1);
    }

    pub fn fill_disk(&self) {
        self.machine.fail_disk(Some(DiskFaults { no_space: true, ..DiskFaults::default() }));
    }

    /// Lets other files take 87 % of the disk. Writes still succeed.
    pub fn crowd_disk(&self) {
        let available = Some((1 << 40) / 100 * 13);
        self.machine.fail_disk(Some(DiskFaults { available, ..DiskFaults::default() }));
    }

    pub fn free_disk(&self) {
        self.machine.fail_disk(None);
    }

    pub fn exists(&self, path: &str) -> bool {
        self.disk().exists(path.as_ref())
    }

    #[track_caller]
    pub fn read(&self, path: &str) -> Vec<u8> {
        let content = self.disk().read_whole(path.as_ref()).expect("the disk works");
        content.unwrap_or_else(|| panic!("{path} is missing"))
    }

    #[track_caller]
    pub fn read_text(&self, path: &str) -> String {
        String::from_utf8_lossy(&self.read(path)).into_owned()
    }

    pub fn write(&self, path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
        self.disk().write_whole(path.as_ref(), content.as_ref()).expect("the disk works");
        self.sync();
    }

    /// Changes bytes of a file, as a bad disk does.
    pub fn damage(&self, path: &str, offset: u64, bytes: &[u8]) {
        self.disk().damage(path.as_ref(), offset, bytes);
    }

    /// Deletes a file or a folder.
    #[track_caller]
    pub fn remove(&self, path: &str) {
        assert!(self.exists(path), "{path} is missing");
        self.disk().remove_dir(path.as_ref()).expect("the disk works");
        self.sync();
    }

    fn sync(&self) {
        let files = self.disk().file_system("/".as_ref()).ok().flatten();
        files.and_then(|files| files.sync().ok()).expect("the disk works");
    }

    /// The names in a folder.
    pub fn list(&self, folder: &str) -> Vec<String> {
        let entries = self.disk().list(folder.as_ref()).expect("the disk works");
        entries.into_iter().map(|entry| entry.name).collect()
    }

    /// All files below a folder.
    pub fn files(&self, folder: &str) -> FileContents {
        let mut files = FileContents::new();
        for entry in self.disk().list(folder.as_ref()).expect("the disk works") {
            let path = format!("{folder}/{}", entry.name);
            if entry.is_dir {
                files.extend(self.files(&path));
            } else {
                files.insert(path.clone().into(), self.read(&path));
            }
        }
        files
    }

    /// Replaces the store of a stopped broker by an earlier result of `files("/store")`.
    pub fn restore(&self, copy: &FileContents) {
        self.remove("/store");
        copy.iter().for_each(|(path, content)| self.write(path, content));
    }

    /// The files of the commit log, without the zeros at their ends and without empty ones.
    pub fn log(&self) -> FileContents {
        let mut files = self.files("/store/commitlog");
        files.retain(|_, bytes| {
            let end = bytes.iter().rposition(|byte| *byte != 0);
            bytes.truncate(end.map_or(0, |last| last + 1));
            end.is_some()
        });
        files
    }
}
