//! One member: its disk, and its process while the process runs.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use super::FILE;
use skua_protocol::record::NewRecord;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, QueueId};
use skua_raft::{GroupError, LogRead, PeerId, RaftNode, RaftOptions, RaftRole, prepare_store};
use skua_store::disk::{CrashKind, DiskFaults, SimDisk};
use skua_store::{
    AppendReceipt, ConfirmFuture, CopyRequest, FileSize, RepairSource, ReplicaFetchResult,
    RetentionPolicy, Store, StoreControl, StoreOptions,
};

pub(crate) const TOPICS: [&str; 2] = ["TopicA", "TopicB"];

pub(crate) struct Incarnation {
    pub store: StoreControl,
    pub group: RaftNode,
    pub role: RaftRole,
    /// The number of each requested sync, and when it will be done.
    pub syncs: VecDeque<(u64, i64)>,
    /// Each requested read, and when it will be done.
    pub reads: VecDeque<(LogRead, i64)>,
}

pub(crate) struct Node {
    pub id: u64,
    pub disk: SimDisk,
    pub incarnation: Option<Incarnation>,
    /// The number of times that the machine was started.
    pub has_lost_power: bool,
    pub up_at: i64,
    pub is_wanted: bool,
    /// True if the member last said that it has everything that it ever acknowledged.
    pub is_whole: bool,
    pub started: i64,
    /// Milliseconds by which the member's clock is ahead.
    pub skew: i64,
    /// An earlier copy of the disk.
    pub backup: Option<SimDisk>,
    pub paused_until: i64,
    /// Frames that came while the member was frozen.
    pub waiting: Vec<(u64, Vec<u8>)>,
    pub faults: DiskFaults,
    /// Why the last start failed.
    pub refusal: Option<String>,
    /// The error or panic of a call.
    failed: Option<String>,
}

/// A message that a member has taken.
pub(crate) struct Sent {
    pub node: u64,
    pub topic: usize,
    pub queue: u32,
    pub body: Vec<u8>,
    pub receipt: AppendReceipt,
    pub term: u64,
    safe: Pin<Box<ConfirmFuture>>,
}

impl Sent {
    /// `Some(true)` if the message is safe, `None` while that is unknown.
    pub(crate) fn poll(&mut self) -> Option<bool> {
        let mut context = Context::from_waker(Waker::noop());
        match self.safe.as_mut().poll(&mut context) {
            Poll::Ready(Ok(())) => Some(true),
            Poll::Ready(Err(_)) => Some(false),
            Poll::Pending => None,
        }
    }
}

/// A question whether a member still leads.
pub(crate) struct LeadershipQuestion {
    pub node: u64,
    /// The greatest committed offset of any member before the question.
    pub floor: u64,
    answer: Pin<Box<ConfirmFuture>>,
}

impl LeadershipQuestion {
    /// `Some(true)` if the member led, `None` while that is unknown.
    pub(crate) fn poll(&mut self) -> Option<bool> {
        let mut context = Context::from_waker(Waker::noop());
        match self.answer.as_mut().poll(&mut context) {
            Poll::Ready(answer) => Some(answer.is_ok()),
            Poll::Pending => None,
        }
    }
}

/// The stores of all running members.
pub(crate) type Copies = Arc<Mutex<BTreeMap<u64, Weak<Store>>>>;

/// The stores of all members but one.
#[derive(Debug)]
struct Others(u64, Copies);

impl RepairSource for Others {
    fn members(&self) -> Vec<String> {
        lock(&self.1).keys().filter(|id| **id != self.0).map(u64::to_string).collect()
    }

    fn read(&self, member: &str, request: CopyRequest) -> ReplicaFetchResult {
        let store = lock(&self.1)[&member.parse().expect("an id")].upgrade();
        store.map_or(ReplicaFetchResult::Unavailable, |store| store.bytes_for_copy(request))
    }
}

pub(crate) fn store_options(expires: bool) -> StoreOptions {
    let mut options = StoreOptions::new("/store");
    options.commit_log_file_size = FileSize::Exactly(FILE);
    options.consume_queue_file_size = FileSize::Exactly(200);
    options.window_bytes = 64 * 1024;
    options.queue_tail_entries = 7;
    options.open_files = 3;
    if expires {
        options.retention = RetentionPolicy {
            delete_hours: (0..24).collect(),
            reserved_ms: 2500,
            round_files: 3,
            round_ms: 400,
            ..RetentionPolicy::default()
        };
    }
    options
}

impl Node {
    pub(crate) fn new(id: u64, seed: u64) -> Self {
        let disk = SimDisk::new(seed.wrapping_mul(31).wrapping_add(id));
        disk.set_cold(seed % 4 >= 2);
        Self {
            id,
            disk,
            incarnation: None,
            has_lost_power: false,
            up_at: 0,
            is_wanted: true,
            is_whole: false,
            started: 0,
            skew: 0,
            backup: None,
            paused_until: 0,
            waiting: Vec::new(),
            faults: DiskFaults::default(),
            refusal: None,
            failed: None,
        }
    }

    pub(crate) fn start(&mut self, options: RaftOptions, now: i64, expires: bool, copies: &Copies) {
        let other_copies = Some(Arc::new(Others(self.id, Arc::clone(copies))) as _);
        self.started = now;
        self.disk.set_faults(self.faults.clone());
        self.disk.set_time(Millis(now));
        let disk = Arc::new(self.disk.clone());
        let clock = Millis(now + self.skew);
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let mut store = StoreOptions { other_copies, ..store_options(expires) };
            prepare_store(disk.clone(), &options, &mut store).map_err(|e| e.to_string())?;
            let store = Store::open(store, disk.clone(), Millis(now)).map_err(|e| e.to_string())?;
            let store = StoreControl::new(store);
            let group = RaftNode::open(options, disk.clone(), store.clone(), clock);
            Ok::<_, String>((store, group.map_err(|e| e.to_string())?))
        }));
        self.refusal = None;
        match opened {
            Ok(Ok((store, group))) => {
                self.has_lost_power = false;
                let role = RaftRole::Follower { leader: None };
                self.incarnation = Some(Incarnation {
                    store,
                    group,
                    role,
                    syncs: VecDeque::new(),
                    reads: VecDeque::new(),
                });
            }
            Ok(Err(cause)) => {
                let excused = self.disk.is_down() || self.faults.no_space;
                assert!(excused, "n{} does not start: {cause}", self.id);
                self.refusal = Some(cause.clone());
                self.failed = Some(cause);
            }
            Err(panic) => {
                assert!(self.disk.is_down(), "n{} panics at its start: {panic:?}", self.id);
                self.failed = Some("panic".to_owned());
            }
        }
    }

    /// Records what the member says of itself. Right after its start it may not know yet that its
    /// store is old.
    pub(crate) fn says_whole(&mut self, whole: bool, now: i64) {
        self.is_whole = whole && now - self.started >= 1500;
    }

    /// The crash of the disk in the last call, if there was one.
    pub(crate) fn died(&mut self) -> Option<CrashKind> {
        let failed = self.failed.take();
        if self.disk.is_down() {
            return Some(CrashKind::Power);
        }
        failed.map(|_| CrashKind::Process)
    }

    pub(crate) fn crash(&mut self, how: CrashKind) {
        self.incarnation = None;
        self.waiting.clear();
        self.paused_until = 0;
        self.disk.reboot(how);
        self.faults.crash_in = None;
        self.faults.sync_fails_in = None;
        self.faults.write_fails_in = None;
        if how == CrashKind::Power {
            self.has_lost_power = true;
        }
        self.disk.set_faults(self.faults.clone());
    }

    /// Removes everything from the disk.
    pub(crate) fn wipe(&mut self) {
        self.crash(CrashKind::Process);
        self.disk.set_faults(DiskFaults::default());
        self.disk.remove_dir_all();
        self.is_whole = false;
    }

    /// Puts the earlier copy of the disk back.
    pub(crate) fn put_back(&mut self) {
        self.crash(CrashKind::Process);
        self.disk = self.backup.as_ref().expect("a copy was made").copy();
        self.is_whole = false;
    }

    pub(crate) fn heal(&mut self, is_wanted: bool, now: i64) {
        self.faults = DiskFaults::default();
        self.disk.set_faults(DiskFaults::default());
        self.is_wanted = is_wanted;
        self.up_at = self.up_at.min(now);
        self.paused_until = 0;
        if !is_wanted {
            self.crash(CrashKind::Process);
        }
    }

    pub(crate) fn run(&mut self, call: impl FnOnce(&mut Incarnation) -> Result<(), GroupError>) {
        let Some(incarnation) = &mut self.incarnation else { return };
        if self.failed.is_some() || self.disk.is_down() {
            return;
        }
        match catch_unwind(AssertUnwindSafe(|| call(incarnation))) {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => {
                let is_full = ["no storage space", "medium error"]
                    .iter()
                    .any(|what| cause.to_string().contains(what));
                let excused = self.disk.is_down() || self.has_faults() || is_full;
                assert!(excused, "n{}: {cause}", self.id);
                self.failed = Some(cause.to_string());
            }
            Err(panic) => {
                if !self.disk.is_down() && !self.has_faults() {
                    std::panic::resume_unwind(panic);
                }
                self.failed = Some("panic".to_owned());
            }
        }
    }

    /// Gives the group a frame. An empty frame means that the connection has ended.
    pub(crate) fn hear(&mut self, from: u64, frame: &[u8]) {
        self.run(|incarnation| {
            if frame.is_empty() {
                incarnation.group.peer_disconnected(PeerId(from));
                Ok(())
            } else {
                incarnation.group.receive(PeerId(from), &frame.to_vec().into()).map(drop)
            }
        });
    }

    fn has_faults(&self) -> bool {
        let DiskFaults { write_fails_in, sync_fails_in, .. } = self.faults;
        write_fails_in.is_some() || sync_fails_in.is_some()
    }

    /// Does the work of the store's threads.
    pub(crate) fn work(&mut self, now: i64, dice: u64) {
        self.disk.set_time(Millis(now));
        self.run(|incarnation| {
            let store = &incarnation.store;
            match dice {
                0..16 => {
                    store.dispatch();
                }
                16 => {
                    store.flush_due(Millis(now));
                    store.checkpoint_due(Millis(now));
                }
                17 => {
                    store.flush_due(Millis(now + 60_000));
                    store.checkpoint_due(Millis(now + 60_000));
                }
                18..21 => {
                    store.files_due(Millis(now));
                }
                // The disk may fail here. Crashes and truncations must leave no wrong checksum.
                21 if store.appended().0.is_multiple_of(4) => drop(store.scrub(0)),
                _ => {}
            }
            Ok(())
        });
    }

    /// Runs a broker without a group on this disk.
    pub(crate) fn was_alone(
        &mut self,
        count: u64,
        closes: bool,
        now: i64,
    ) -> (StoreControl, Vec<Sent>) {
        let disk = Arc::new(self.disk.clone());
        let store = Store::open(store_options(false), disk, Millis(now)).expect("opens");
        let store = StoreControl::new(store);
        let sent = (0..count).map(|number| {
            let len = (number * 37 % 300) as usize;
            let (topic, queue) = ((number % 2) as usize, (number / 2 % 2) as u32);
            put(&store, self.id, (1 << 40) + number, topic, queue, len, 0, now).expect("stored")
        });
        let sent = sent.collect();
        while store.dispatch() > 0 {}
        if closes {
            store.close().expect("closes");
        }
        (store, sent)
    }

    /// Asks whether the member still leads. `None` if it does not take appends.
    pub(crate) fn ask(&mut self, floor: u64) -> Option<LeadershipQuestion> {
        let store = &self.incarnation.as_ref()?.store;
        let answer = Box::pin(store.confirm_leadership(store.epoch()?));
        Some(LeadershipQuestion { node: self.id, floor, answer })
    }

    pub(crate) fn send(
        &mut self,
        number: u64,
        topic: usize,
        queue: u32,
        len: usize,
        now: i64,
    ) -> Option<Sent> {
        let incarnation = self.incarnation.as_mut()?;
        let term = incarnation.group.status().term;
        let sent = put(&incarnation.store, self.id, number, topic, queue, len, term, now);
        sent.filter(|_| !self.disk.is_down())
    }
}

#[allow(clippy::too_many_arguments, reason = "one message")]
fn put(
    store: &Store,
    node: u64,
    number: u64,
    topic: usize,
    queue: u32,
    len: usize,
    term: u64,
    now: i64,
) -> Option<Sent> {
    let mut body = format!("{number}:").into_bytes();
    body.resize(body.len() + len, b'x');
    let host = ([127, 0, 0, 1], 10911).into();
    let record = NewRecord {
        topic: TOPICS[topic],
        queue_id: QueueId(queue),
        flag: 0,
        sys_flag: 0,
        born_timestamp: Millis(now),
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: &body,
        properties: b"TAGS\x01TagA\x02",
    };
    let receipt = store.append_only(&record, Millis(now)).ok()?;
    let safe = Box::pin(store.confirmed_when(receipt.end, receipt.epoch));
    Some(Sent { node, topic, queue, body, receipt, term, safe })
}

/// Removing all files of the simulated disk.
trait RemoveAll {
    fn remove_dir_all(&self);
}

impl RemoveAll for SimDisk {
    fn remove_dir_all(&self) {
        use skua_store::Disk;
        self.remove_dir(Path::new("/store")).expect("nothing fails");
        self.sync_dir(Path::new("/")).expect("nothing fails");
        // Without this, a later power cut would bring the removed files back.
        self.reboot(CrashKind::Process);
    }
}
