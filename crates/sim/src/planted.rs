//! Mistakes that are added to the broker on purpose. The simulation must find each of them.
//!
//! The mistakes are outside the broker: in its disk, its clock, and its requests and answers. So
//! the product's code needs no switches for them. Each one makes a correct broker behave as if it
//! had the mistake.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skua_protocol::body::{LockBatchResponse, MessageQueue};
use skua_protocol::{Command, RequestCode, json};
use skua_store::disk::{
    DirectoryEntry, DiskFile, DiskLock, DiskResult, DiskSpace, FileAllocation, FileSystem, SimDisk,
    WindowWriter,
};
use skua_store::{Disk, WriteMethod};

/// One mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// The commit log counts as flushed without a sync.
    LogNotSynced,
    /// Consume queues count as flushed without a sync.
    QueuesNotSynced,
    /// Sends are answered before the log is flushed.
    AnswersBeforeFlush,
    /// Each start takes the tables from the files in `config/`, which may be older than the log.
    FilesOverruleLog,
    /// The answer to a pull makes the consumer skip one message.
    PullSkipsOne,
    /// The broker commits one more than the consumer has sent.
    CommitsOneMore,
    /// The clock for timed work is ahead.
    DeliversTooEarly,
    /// Timed work stops a few seconds after a start.
    TimedWorkStops,
    /// A message that a consumer returns is not stored.
    SendBackDoesNothing,
    /// Popped messages count as acknowledged.
    PopsCountAsAcknowledged,
    /// The broker registers only at its start, and does not wait for later registrations.
    RegistersOnce,
    /// A connection between servers has no limit for silence.
    SilentConnectionsStay,
    /// A master without a lease refuses sends, but grants locks.
    FenceCoversOnlySends,
    /// A master that hands its role over takes a refusal for the fate of all its attempts.
    RefusalUndoesEarlierAttempt,
    /// A proxy keeps its connection to a silent broker, and does not probe that broker.
    SilentBrokersStayInUse,
    /// A drain takes this topic for empty.
    DrainOverlooks(&'static str),
}

impl InjectedBug {
    /// The mistakes that histories of a single broker can show.
    pub const SINGLE_BROKER_BUGS: [Self; 11] = [
        Self::LogNotSynced,
        Self::QueuesNotSynced,
        Self::AnswersBeforeFlush,
        Self::FilesOverruleLog,
        Self::PullSkipsOne,
        Self::CommitsOneMore,
        Self::DeliversTooEarly,
        Self::TimedWorkStops,
        Self::SendBackDoesNothing,
        Self::PopsCountAsAcknowledged,
        Self::RegistersOnce,
    ];

    fn skips_sync_of(self, path: &Path) -> bool {
        let is_below = |dir: &str| path.components().any(|part| part.as_os_str() == dir);
        match self {
            Self::LogNotSynced => is_below("commitlog"),
            Self::QueuesNotSynced => is_below("consumequeue"),
            _ => false,
        }
    }

    /// Changes a request as the mistake requires. Returns an answer if the broker must not see the
    /// request.
    pub fn receive(self, request: &mut Command) -> Option<Command> {
        match self {
            Self::CommitsOneMore if request.code == RequestCode::UpdateConsumerOffset as i32 => {
                add_one(request, "commitOffset");
            }
            Self::SendBackDoesNothing
                if request.code == RequestCode::ConsumerSendMsgBack as i32 =>
            {
                return Some(Command::success());
            }
            _ => {}
        }
        None
    }

    /// Changes the answer to a request with this code.
    pub(crate) fn answer(self, request: i32, answer: &mut Command) {
        let is_pull = request == RequestCode::PullMessage as i32 && answer.code == 0;
        if self == Self::PullSkipsOne && is_pull {
            add_one(answer, "nextBeginOffset");
        }
        let lacks_lease =
            || answer.remark.as_ref().is_some_and(|why| why.contains("no controller"));
        let is_lock = request == RequestCode::LockBatchMq as i32;
        if self == Self::FenceCoversOnlySends && is_lock && lacks_lease() {
            let granted = LockBatchResponse { locked: [MessageQueue::default()].into() };
            *answer = Command::success().with_body(json::to_vec(&granted));
        }
    }
}

fn add_one(command: &mut Command, field: &str) {
    if let Some(number) = command.fields.get(field).and_then(|text| text.parse::<i64>().ok()) {
        command.fields.set(field, number.saturating_add(1).to_string());
    }
}

/// The disk of a store with a planted mistake.
#[derive(Debug)]
pub(crate) struct BuggyDisk {
    pub disk: SimDisk,
    pub planted: Option<InjectedBug>,
}

impl BuggyDisk {
    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        match self.planted.filter(|planted| planted.skips_sync_of(file.path())) {
            Some(_) => Arc::new(UnsyncedFile(file)),
            None => file,
        }
    }
}

impl Disk for BuggyDisk {
    fn open(&self, path: &Path) -> DiskResult<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.disk.open(path)?))
    }

    fn create(&self, path: &Path, len: u64, how: FileAllocation) -> DiskResult<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.disk.create(path, len, how)?))
    }

    fn write_whole(&self, path: &Path, content: &[u8]) -> DiskResult<()> {
        self.disk.write_whole(path, content)
    }

    fn read_whole(&self, path: &Path) -> DiskResult<Option<Vec<u8>>> {
        self.disk.read_whole(path)
    }

    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        let overrules = self.planted == Some(InjectedBug::FilesOverruleLog);
        if overrules && path.ends_with(skua_store::USE_FILES_MARKER) {
            return Some(path.to_owned());
        }
        self.disk.resolve(path)
    }

    fn identity(&self, path: &Path) -> Option<u128> {
        self.disk.identity(path)
    }

    fn create_dir(&self, dir: &Path) -> DiskResult<()> {
        self.disk.create_dir(dir)
    }

    fn list(&self, dir: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        self.disk.list(dir)
    }

    fn remove(&self, path: &Path) -> DiskResult<()> {
        self.disk.remove(path)
    }

    fn remove_dir(&self, dir: &Path) -> DiskResult<()> {
        self.disk.remove_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        self.disk.rename(from, to)
    }

    fn sync_dir(&self, dir: &Path) -> DiskResult<()> {
        self.disk.sync_dir(dir)
    }

    fn space(&self, path: &Path) -> DiskResult<DiskSpace> {
        self.disk.space(path)
    }

    fn file_system(&self, dir: &Path) -> DiskResult<Option<Arc<dyn FileSystem>>> {
        self.disk.file_system(dir)
    }

    fn lock(&self, path: &Path) -> DiskResult<Option<Box<dyn DiskLock>>> {
        self.disk.lock(path)
    }
}

/// A file whose syncs do nothing.
#[derive(Debug)]
struct UnsyncedFile(Arc<dyn DiskFile>);

impl DiskFile for UnsyncedFile {
    fn path(&self) -> &Path {
        self.0.path()
    }

    fn len(&self) -> u64 {
        self.0.len()
    }

    fn set_len(&self, len: u64) -> DiskResult<()> {
        self.0.set_len(len)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> DiskResult<()> {
        self.0.read_at(into, offset)
    }

    fn read_cached(&self, into: &mut [u8], offset: u64) -> DiskResult<()> {
        self.0.read_cached(into, offset)
    }

    fn will_need(&self, range: Range<u64>) {
        self.0.will_need(range);
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> DiskResult<()> {
        self.0.write_at(bytes, offset)
    }

    fn data(&self, from: u64) -> DiskResult<Vec<Range<u64>>> {
        self.0.data(from)
    }

    fn zero(&self, range: Range<u64>, how: FileAllocation) -> DiskResult<()> {
        self.0.zero(range, how)
    }

    fn window(
        &self,
        range: Range<u64>,
        published: usize,
        by: WriteMethod,
    ) -> DiskResult<WindowWriter> {
        self.0.window(range, published, by)
    }

    fn sync(&self) -> DiskResult<()> {
        Ok(())
    }
}
