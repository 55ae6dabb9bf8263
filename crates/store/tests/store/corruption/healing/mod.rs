//! Damages the files of one store among several copies. Every read must be right, also while the
//! other copies are away. In the end all logs must be equal.
//!
//! The stores and their healing are real. This test does the replication itself, and leaves the
//! stores in the states that each mode can produce.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use skua_protocol::record::{Record, tags_code};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset, QueueId};
use skua_seeds::Random;
use skua_store::disk::{CrashKind, SimDisk};
use skua_store::{
    ConsumeQueueEntry, CopyRequest, Disk, FileSize, IndexOptions, OpenError, ReadLimits,
    RepairSource, ReplicaFetchResult, Store, StoreControl, StoreOptions, heal_log,
};

use crate::common::{NOW, entries, message, small_options};

/// Not a multiple of the 4096 bytes that have one checksum.
const FILE: u64 = 10_000;
const QUEUES: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Pair,
    /// The third member has entries that were never committed.
    Group,
    /// The third member is a former master, which has diverged and shows its records.
    Controller,
}

#[derive(Default)]
struct Network {
    stores: Mutex<[Weak<Store>; 3]>,
    is_down: AtomicBool,
    /// Each runs during one fetch, the last one first, and returns the answer to it.
    during_fetch: Mutex<Vec<Box<dyn FnOnce() -> ReplicaFetchResult + Send>>>,
}

struct Others(Vec<usize>, Arc<Network>);

impl fmt::Debug for Others {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl RepairSource for Others {
    fn members(&self) -> Vec<String> {
        self.0.iter().map(usize::to_string).collect()
    }

    fn read(&self, member: &str, request: CopyRequest) -> ReplicaFetchResult {
        let during_fetch = lock(&self.1.during_fetch).pop();
        if let Some(answer) = during_fetch {
            return answer();
        }
        let store = lock(&self.1.stores)[member.parse::<usize>().expect("a number")].upgrade();
        let store = store.filter(|_| !self.1.is_down.load(Ordering::Relaxed));
        store.map_or(ReplicaFetchResult::Unavailable, |store| store.bytes_for_copy(request))
    }
}

fn plain_options() -> StoreOptions {
    StoreOptions { commit_log_file_size: FileSize::Exactly(FILE), ..small_options() }
}

struct Brokers {
    mode: Mode,
    disks: Vec<SimDisk>,
    network: Arc<Network>,
}

impl Brokers {
    fn options(&self, nth: usize, confirmed: u64) -> StoreOptions {
        // The member with the wrong records is asked first.
        let others = (0..self.disks.len()).rev().filter(|other| *other != nth).collect();
        StoreOptions {
            other_copies: Some(Arc::new(Others(others, self.network.clone()))),
            confirmed: (self.mode == Mode::Group).then_some(confirmed),
            is_copy: true,
            index: Some(IndexOptions { hash_slots: 7, entries: 100 }),
            ..plain_options()
        }
    }

    fn open(&self, nth: usize, options: StoreOptions) -> Result<StoreControl, OpenError> {
        let store =
            StoreControl::new(Store::open(options, Arc::new(self.disks[nth].clone()), NOW)?);
        lock(&self.network.stores)[nth] = Arc::downgrade(&store);
        Ok(store)
    }
}

/// Stores messages. Another `term` gives other records of the same sizes.
fn write(store: &Store, mut random: Random, count: u64, term: u8) {
    for _ in 0..count {
        let most = if random.one_in(20) { 6000 } else { 300 };
        let body = vec![b'a' + term; 1 + random.below(most) as usize];
        let record = message("Topic", random.below(QUEUES.into()) as u32, &body);
        store.append(&record, Millis(NOW.0 + i64::from(term))).expect("stored");
    }
    while store.dispatch() > 0 {}
}

fn replicate(from: &Store, to: &StoreControl, commits: bool) {
    while to.appended() < from.appended() {
        let at = to.appended();
        let len = from.appended().0.min((at.0 / FILE + 1) * FILE) - at.0;
        to.append_copy(at, &from.log_bytes(at, len as usize).expect("read")).expect("copied");
    }
    if commits && to.is_raft() {
        to.confirm(to.appended());
    }
    while to.dispatch() > 0 || to.index(NOW) > 0 {}
    to.flush_now().expect("flushed");
    to.scrub(0).expect("summed");
}

/// Returns the records that a consumer gets until it has to wait.
fn consume(store: &Store, queue: u32, filters: bool) -> Vec<u8> {
    let (mut all, mut from) = (Vec::new(), 0);
    let keep = &mut |entry: &ConsumeQueueEntry| !filters || entry.tags_code == tags_code("TagA");
    loop {
        let read = store.read("Topic", QueueId(queue), from, ReadLimits { max_messages: 8 }, keep);
        assert_eq!(read.next_offset, from + i64::from(read.count), "{:?} skips", read.status);
        if read.count == 0 {
            return all;
        }
        all.extend_from_slice(&read.body);
        from = read.next_offset;
    }
}

fn files_in(disk: &SimDisk, dir: &Path) -> Vec<PathBuf> {
    let listed = disk.list(dir).expect("listed").into_iter();
    listed
        .flat_map(|entry| {
            if entry.is_dir {
                files_in(disk, &dir.join(entry.name))
            } else {
                vec![dir.join(entry.name)]
            }
        })
        .collect()
}

fn log_file(at: u64) -> PathBuf {
    format!("/store/commitlog/{:020}", at / FILE * FILE).into()
}

/// Damages a file within its first `used` bytes.
fn damage(disk: &SimDisk, path: &Path, used: u64, may_delete: bool, random: &mut Random) {
    let Ok(file) = disk.open(path) else { return };
    let used = used.min(file.len());
    let (at, most) = (random.below(used), *random.pick(&[8, 512, 4096, used]));
    let mut bytes = vec![0; (1 + random.below(most)).min(used - at) as usize];
    let kind = *random.pick(&["flip", "flip", "zeros", "noise", "moved", "shorten", "delete"]);
    println!("{kind} {} {at}+{}", path.display(), bytes.len());
    match kind {
        "delete" if may_delete => return disk.remove(path).expect("deleted"),
        "shorten" => return file.set_len(at).expect("shortened"),
        "noise" => bytes.fill_with(|| random.number() as u8),
        "moved" => file.read_at(&mut bytes, 0).expect("read"),
        "flip" if used > 0 => {
            file.read_at(&mut bytes, at).expect("read");
            bytes[0] ^= 1 << random.below(8);
        }
        _ => {}
    }
    file.write_at(&bytes, at).expect("written");
}

/// Returns the healed bytes.
fn run(seed: u64) -> u64 {
    let mut random = Random(seed);
    let mode = [Mode::Pair, Mode::Group, Mode::Controller][(seed % 3) as usize];
    let count = if mode == Mode::Pair { 2 } else { 3 };
    let disks = (0..count).map(|_| SimDisk::new(seed)).collect();
    let brokers = Brokers { mode, disks, network: Arc::default() };
    let open = |nth, confirmed| brokers.open(nth, brokers.options(nth, confirmed));
    let mut stores: Vec<_> = (0..count).map(|nth| open(nth, 0).expect("it opens")).collect();
    let plain = || Store::open(plain_options(), Arc::new(SimDisk::new(0)), NOW).expect("it opens");
    let (truth, former) = (plain(), plain());

    let (sizes, messages) = (Random(random.number()), 30 + random.below(30));
    write(&truth, sizes.clone(), messages, 0);
    write(&former, sizes, messages, 0);
    let common = truth.appended();
    stores.iter().for_each(|store| replicate(&truth, store, true));
    let sizes = Random(random.number());
    write(&truth, sizes.clone(), 25, 2);
    write(&former, sizes, 1 + random.below(40), 1);
    for (nth, store) in stores.iter().enumerate() {
        replicate(if nth < 2 { &truth } else { &former }, store, nth < 2);
    }
    let end = truth.appended().0;

    // The first store is damaged: while it runs, after a stop, or after a kill.
    let when = *random.pick(&["running", "stopped", "killed"]);
    let is_alone = random.one_in(3);
    println!("seed {seed}: {mode:?}, {when}, alone: {is_alone}, the log ends at {end}");
    match when {
        "stopped" => stores[0].close().expect("closed"),
        "running" => stores[0].flush().expect("flushed"),
        _ => {}
    }
    let disk = &brokers.disks[0];
    if when != "running" {
        disk.reboot(CrashKind::Process);
    }
    let mut damage_in = |folder: &str| {
        let mut files = files_in(disk, Path::new("/store"));
        files.retain(|path| path.starts_with(Path::new("/store").join(folder)));
        let path = random.pick(&files);
        damage(disk, path, u64::MAX, true, &mut random);
    };
    let also = ["", "", "consumequeue", "consumequeue", "index", "checksums", "checkpoint"];
    let also = also[(seed / 3 % 7) as usize];
    if !also.is_empty() {
        damage_in(also);
    }
    if also.starts_with("check") {
        // Without checksums, only the checks of a record itself are left.
        let records = consume(&truth, 0, false);
        let (mut rest, step) = (&records[..], 2 + random.below(4) as i64);
        while let Ok(record) = Record::parse(rest) {
            rest = &rest[record.size()..];
            let (at, magic, body) = (record.physical_offset() as u64, 4, 88);
            if record.queue_offset() % step == 1 && !rest.is_empty() {
                disk.damage(&log_file(at), at % FILE + random.pick(&[magic, body]), b"!");
            }
        }
    } else {
        if when != "running" && also.is_empty() && seed.is_multiple_of(5) {
            disk.remove(Path::new("/store/checkpoint")).expect("deleted");
        }
        if when != "running" && seed % 20 == 1 {
            disk.remove_dir(Path::new("/store/commitlog")).expect("deleted");
        }
        for _ in 0..=random.below(3) {
            let base = random.below(end) / FILE * FILE;
            // Missing oldest files count as expired unless another broker has them at the start.
            let may_delete =
                if when == "running" { base + FILE < end } else { base > 0 || !is_alone };
            damage(disk, &log_file(base), end - base, may_delete, &mut random);
        }
    }

    let network = &brokers.network;
    let mut healed = 0;
    // A start does not heal a log without any file, because its disk may only be unmounted.
    let left = disk.list(Path::new("/store/commitlog")).expect("listed");
    let is_away = when != "running" && left.iter().all(|file| file.len == 0);
    if is_away {
        assert!(matches!(open(0, end), Err(skua_store::OpenError::Refused(_))));
    }
    if is_away || when != "running" && !is_alone && random.one_in(5) {
        let by_hand = heal_log(&brokers.options(0, end), Arc::new(disk.clone())).expect("healed");
        assert_eq!(by_hand.damaged, 0);
        assert_log(disk, &truth);
        healed = by_hand.healed_bytes;
    }
    network.is_down.store(is_alone, Ordering::Relaxed);
    if when != "running" {
        stores[0] = open(0, end).unwrap_or_else(|error| {
            assert!(is_alone && error.waits_for_copy(), "{error}");
            network.is_down.store(false, Ordering::Relaxed);
            open(0, end).expect("it opens with the others")
        });
    }
    let store = stores[0].clone();
    if when == "killed" && also.starts_with("check") && store.appended().0 < end {
        // Nothing says that these bytes were durable, so they count as a torn end.
        network.is_down.store(false, Ordering::Relaxed);
        replicate(&stores[1], &store, true);
    }
    assert_eq!(store.appended().0, end, "nothing is cut");
    for queue in (0..QUEUES).filter(|_| is_alone) {
        assert!(consume(&truth, queue, false).starts_with(&consume(&store, queue, false)));
    }
    network.is_down.store(false, Ordering::Relaxed);
    // The scrub has to find the damage in queues that nobody reads.
    for queue in 0..QUEUES {
        let id = QueueId(queue);
        assert_eq!(store.max_offset("Topic", id), truth.max_offset("Topic", id));
        let is_right = || consume(&store, queue, false) == consume(&truth, queue, false);
        assert!(random.one_in(2) || is_right());
    }
    if also.starts_with("check") {
        store.scrub(u64::MAX).expect("checked");
    }
    if count == 3 {
        // The third member cuts its log, and copies the rest from the damaged one.
        if mode == Mode::Group {
            stores[2].truncate_to(common).expect("truncated");
        } else {
            stores[2].close().expect("closed");
            let options = StoreOptions { ends_at: Some(common.0), ..brokers.options(2, 0) };
            stores[2] = brokers.open(2, options).expect("it opens");
        }
        replicate(&store, &stores[2], true);
    }
    store.scrub(u64::MAX).expect("checked");
    assert_log(disk, &truth);
    for queue in 0..QUEUES {
        assert!(consume(&store, queue, true) == consume(&truth, queue, true));
    }

    // The healed store goes on as a master or as a slave.
    let sizes = Random(random.number());
    write(&truth, sizes.clone(), 10, 3);
    if mode != Mode::Group && random.one_in(2) {
        store.become_primary();
        write(&store, sizes, 10, 3);
    }
    for (store, disk) in stores.iter().zip(&brokers.disks) {
        replicate(&truth, store, true);
        store.scrub(u64::MAX).expect("checked");
        assert_log(disk, &truth);
        assert_eq!(store.log_health().damaged, 0);
        assert!(store.failure().is_none(), "{:?}", store.failure());
    }
    assert!(stores[1..].iter().all(|store| store.log_health().healed_bytes == 0));
    healed + store.log_health().healed_bytes
}

/// Compares the files themselves, because a read through the store would heal them.
fn assert_log(disk: &SimDisk, truth: &Store) {
    let end = truth.appended().0;
    for base in (0..end).step_by(FILE as usize) {
        let right = truth.log_bytes(PhysicalOffset(base), FILE.min(end - base) as usize);
        let found = disk.read_whole(&log_file(base)).expect("read").unwrap_or_default();
        assert!(found.starts_with(&right.expect("read")), "the file at {base} differs");
    }
}

#[test]
fn damage_in_one_copy_heals_and_is_never_served() {
    let runs = skua_seeds::each(3000, run);
    let healed = runs.iter().filter(|bytes| **bytes > 0).count();
    assert!(runs.len() < 100 || healed > runs.len() * 3 / 4, "only {healed} runs healed something");
}

/// Damages the first record in the second file of a store, and calls `read`. Its first fetches get the
/// `answers`, and `change` runs during the last of them. Returns how much counts as damaged afterwards.
fn damaged_after(read: fn(&Store), answers: &[ReplicaFetchResult], change: fn(&Store)) -> usize {
    let disks = vec![SimDisk::new(0), SimDisk::new(1)];
    disks[0].set_time(NOW);
    let brokers = Brokers { mode: Mode::Pair, disks, network: Arc::default() };
    let stores = [0, 1].map(|nth| brokers.open(nth, brokers.options(nth, 0)).expect("it opens"));
    let truth = Store::open(plain_options(), Arc::new(SimDisk::new(0)), NOW).expect("it opens");
    write(&truth, Random(0), 200, 0);
    stores.iter().for_each(|store| replicate(&truth, store, true));
    brokers.disks[0].damage(&log_file(FILE), 4, b"!");

    for (before_last, answer) in answers.iter().rev().cloned().enumerate() {
        let store = stores[0].clone();
        lock(&brokers.network.during_fetch).push(Box::new(move || {
            if before_last == 0 {
                change(&store);
            }
            answer
        }));
    }
    read(&stores[0]);
    assert!(lock(&brokers.network.during_fetch).is_empty(), "the reader has found the damage");
    stores[0].log_health().damaged
}

/// Deletes the first two files.
fn expire(store: &Store) {
    const DAY: i64 = 24 * 3_600_000;
    let mut now = NOW.plus(365 * DAY);
    store.delete_expired();
    while store.min_physical_offset().0 <= FILE {
        now = now.max(store.files_due(now));
        assert!(now.since(NOW) < 366 * DAY, "the file expires");
    }
}

#[test]
fn a_block_that_is_healed_or_expires_during_a_fetch_does_not_count_as_damaged() {
    let read = |store: &Store| drop(store.log_bytes(PhysicalOffset(FILE), 200));
    let changes: [fn(&Store); 3] = [|_| {}, read, expire];
    let damaged = [[ReplicaFetchResult::Unavailable], [ReplicaFetchResult::Missing]]
        .map(|answers| changes.map(|change| damaged_after(read, &answers, change)));
    assert_eq!(damaged, [[1, 0, 0]; 2]);
}

#[test]
fn a_record_that_expires_while_the_scrub_fetches_it_does_not_count_as_damaged() {
    // Each round makes at most one step, so that no later step corrects the count.
    let scrub = |store: &Store| {
        let is_before =
            |_: &u32| store.min_physical_offset().0 == 0 && store.log_health().damaged == 0;
        (0..1_000_000).take_while(is_before).for_each(|_| store.scrub(1).expect("checked"));
    };
    // The first fetch is for the block, and the second one for the record.
    let answers = [ReplicaFetchResult::Missing, ReplicaFetchResult::Missing];
    let changes: [fn(&Store); 2] = [|_| {}, expire];
    assert_eq!(changes.map(|change| damaged_after(scrub, &answers, change)), [1, 0]);
}

#[test]
fn the_scrub_of_many_queues_has_few_disk_calls_and_finds_a_wrong_tags_code() {
    const MANY_QUEUES: u32 = 200;
    const ENTRIES: u32 = 20;
    let disk = SimDisk::new(0);
    let options = StoreOptions {
        commit_log_file_size: FileSize::Exactly(1 << 20),
        consume_queue_file_size: FileSize::Exactly(2000),
        ..small_options()
    };
    let store = Store::open(options, Arc::new(disk.clone()), NOW).expect("it opens");
    for nth in 0..MANY_QUEUES * ENTRIES {
        store.append(&message("Topic", nth % MANY_QUEUES, b"x"), NOW).expect("stored");
    }
    while store.dispatch() > 0 {}
    store.flush_now().expect("flushed");
    store.scrub(0).expect("summed");
    let (last, whole) = (MANY_QUEUES - 1, consume(&store, MANY_QUEUES - 1, false));
    let file = PathBuf::from(format!("/store/consumequeue/Topic/{last}/{:020}", 0));
    disk.damage(&file, 3 * 20 + 19, &[0xff]);

    let mut calls = Vec::new();
    for _ in 0..20 {
        disk.take_work();
        store.scrub(1 << 20).expect("checked");
        calls.push(disk.take_work().calls);
    }
    // A slow disk has 150 operations a second.
    assert!(calls.iter().all(|calls| *calls < 150), "{calls:?}");
    assert!(consume(&store, last, true) == whole);
}

#[test]
fn the_scrub_finds_a_wrong_tags_code_of_a_quiet_queue_before_its_pass_ends() {
    let disk = SimDisk::new(0);
    let store = Store::open(plain_options(), Arc::new(disk.clone()), NOW).expect("it opens");
    for nth in 0..500 {
        store.append(&message("Topic", nth.min(1), &[b'x'; 2000]), NOW).expect("stored");
    }
    while store.dispatch() > 0 {}
    store.flush().expect("flushed");
    disk.damage(Path::new("/store/consumequeue/Topic/0/00000000000000000000"), 19, &[0xff]);
    let tags = || entries(&store, "Topic", 0)[0].tags_code;
    assert_ne!(tags(), tags_code("TagA"));
    store.scrub(FILE).expect("checked");
    assert_eq!(tags(), tags_code("TagA"));
}

#[test]
fn a_short_file_without_checksums_does_not_stop_the_start() {
    let disk = SimDisk::new(0);
    let brokers = Brokers { mode: Mode::Pair, disks: vec![disk.clone()], network: Arc::default() };
    let open = || brokers.open(0, brokers.options(0, 0)).expect("it opens");
    let truth = Store::open(plain_options(), Arc::new(SimDisk::new(0)), NOW).expect("it opens");
    truth.append(&message("Topic", 0, &[b'x'; 6000]), NOW).expect("stored");
    replicate(&truth, &open(), true);
    disk.reboot(CrashKind::Process);
    disk.write_whole(&log_file(FILE), &[0; 100]).expect("written");
    assert_eq!(open().appended(), truth.appended());
}
