//! Runs random work with a crash in the middle of any disk call, recovers, and compares the result
//! with a model. `SEED=n` runs one seed; `SEEDS=n` runs n seeds, starting at `FROM=n`, on
//! `THREADS=n` threads.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::common::{NOW, dispatch_all, entries, message, messages, small_options};
use skua_protocol::record::{FLAG_INNER_BATCH, FLAG_NEED_UNWRAP, NewRecord, encode_batch_item};
use skua_protocol::{Millis, QueueId};
use skua_seeds::Random;
use skua_store::disk::{CrashKind, DiskFaults, SimDisk};
use skua_store::{
    AppendError, AppendReceipt, Disk, FileSize, RetentionPolicy, Store, StoreOptions, WriteMethod,
};

const SEEDS: u64 = 3000;
const TOPICS: [&str; 4] = ["TopicA", "TopicB", "%RETRY%group", BATCH_TOPIC];
/// A topic with batch queues.
const BATCH_TOPIC: &str = "Batch";
const TAG: i64 = 2_598_919; // "TagA" by Java's hash

/// A message that the store may or must contain.
struct Stored {
    body: Vec<u8>,
    end: u64,
}

#[derive(Default)]
struct Model {
    queues: BTreeMap<(usize, u32), Vec<Stored>>,
    /// Everything before this offset was durable while the disk still worked.
    flushed: u64,
    /// Everything before this offset was answered.
    answered: u64,
    number: u64,
    now: i64,
    /// Each sender waits until its message is durable.
    sync_flush: bool,
    body_len_max: u64,
}

fn inner_batch(bodies: &[Vec<u8>]) -> Vec<u8> {
    let mut batch = Vec::new();
    for body in bodies {
        encode_batch_item(&mut batch, 0, body, b"").expect("short enough");
    }
    batch
}

impl Model {
    fn bodies(&mut self, random: &mut Random, count: u64) -> Vec<Vec<u8>> {
        (0..count)
            .map(|_| {
                self.number += 1;
                let mut body = format!("{}:", self.number).into_bytes();
                body.resize(body.len() + random.below(self.body_len_max) as usize, b'x');
                body
            })
            .collect()
    }

    /// Stores messages as a connection does: some appends, and then the end of the round.
    fn round(&mut self, store: &Store, disk: &SimDisk, random: &mut Random) {
        for _ in 0..1 + random.below(3) {
            self.append(store, disk, random, true);
        }
        // Other threads work before the round ends, and a crash may come.
        if random.one_in(2) {
            store.dispatch_inline();
            if store.failure().is_none() && !disk.is_down() {
                self.answered = store.appended().0;
            }
        }
    }

    fn append(&mut self, store: &Store, disk: &SimDisk, random: &mut Random, in_round: bool) {
        let (topic, queue) = (random.below(4) as usize, random.below(3) as u32);
        let count = if random.below(4) == 0 { 1 + random.below(4) } else { 1 };
        let bodies = self.bodies(random, count);
        let properties = "TAGS\x01TagA\x02KEYS\x01some key\x02WAIT\x01true\x02";
        // All messages in one record, or each in its own.
        let is_inner = TOPICS[topic] == BATCH_TOPIC && random.below(3) > 0;
        let (inner_body, inner_properties) =
            (inner_batch(&bodies), format!("{properties}INNER_NUM\x01{count}\x02"));
        let record = |body, properties: &'static str| NewRecord {
            properties: properties.as_bytes(),
            ..message(TOPICS[topic], queue, body)
        };
        let records: Vec<_> = if is_inner {
            vec![NewRecord {
                sys_flag: FLAG_INNER_BATCH | FLAG_NEED_UNWRAP,
                properties: inner_properties.as_bytes(),
                ..record(&inner_body, properties)
            }]
        } else {
            bodies.iter().map(|body| record(body, properties)).collect()
        };
        let now = Millis(self.now);
        let was_down = disk.is_down();
        let receipts: Result<Vec<AppendReceipt>, AppendError> = match &records[..] {
            [one] if in_round => store.append_only(one, now).map(|receipt| vec![receipt]),
            all if in_round => store.append_batch_only(all, now),
            [one] => store.append(one, now).map(|receipt| vec![receipt]),
            all => store.append_batch(all, now),
        };
        let Ok(receipts) = receipts else {
            if disk.is_down() && !was_down {
                // The crash came during the write. The sender got no answer, and the message may
                // exist or not.
                let stored = self.queues.entry((topic, queue)).or_default();
                stored.extend(bodies.into_iter().map(|body| Stored { body, end: u64::MAX }));
            }
            return;
        };
        if self.sync_flush && !in_round {
            let end = receipts.last().expect("something was stored").end;
            let mut flushed = pin!(store.flushed(end));
            let mut context = Context::from_waker(Waker::noop());
            let is_flushed = |flushed: Poll<_>| matches!(flushed, Poll::Ready(Ok(())));
            if !is_flushed(flushed.as_mut().poll(&mut context)) {
                store.flush_due(now);
                let answer = flushed.as_mut().poll(&mut context);
                assert!(answer.is_ready(), "one look at who waits answers them");
                if is_flushed(answer) && !disk.is_down() {
                    self.flushed = self.flushed.max(end.0);
                }
            }
        }
        let stored = self.queues.entry((topic, queue)).or_default();
        for (body, nth) in bodies.into_iter().zip(0..) {
            let receipt = if is_inner { receipts[0] } else { receipts[nth] };
            let first = if is_inner { nth as u64 } else { 0 };
            let offset = receipt.queue_offset.0 + first;
            assert_eq!(offset, stored.len() as u64, "offsets are dense");
            stored.push(Stored { body, end: receipt.end.0 });
            // With `SYNC_FLUSH`, the answers of a round wait for the flush.
            let waits = self.sync_flush && in_round;
            if !disk.is_down() && !waits {
                self.answered = receipt.end.0;
            }
        }
    }

    fn work(&mut self, store: &Store, disk: &SimDisk, random: &mut Random) {
        self.now += random.below(300) as i64;
        disk.set_time(Millis(self.now));
        match random.below(21) {
            0..9 => self.append(store, disk, random, false),
            9..12 => self.round(store, disk, random),
            12..15 => {
                store.dispatch();
            }
            15..17 => {
                store.flush_due(Millis(self.now));
                store.checkpoint_due(Millis(self.now));
            }
            17 => {
                // After this time, everything is due.
                self.now += 60_000;
                store.flush_due(Millis(self.now));
                store.checkpoint_due(Millis(self.now));
            }
            18 => {
                store.files_due(Millis(self.now));
            }
            19 => {
                // Long enough for a round of deletions, and sometimes for files to expire.
                self.now += 1000 * random.below(120) as i64;
                for _ in 0..random.below(6) {
                    self.now += 10;
                    store.files_due(Millis(self.now));
                }
            }
            _ => {
                let topic = TOPICS[random.below(4) as usize];
                let limits = skua_store::ReadLimits { max_messages: 8 };
                store.read(topic, QueueId(random.below(3) as u32), 0, limits, &mut |_| true);
            }
        }
        let flushed = store.flushed_offset().0;
        if !disk.is_down() {
            self.flushed = self.flushed.max(flushed);
        }
    }

    /// Checks that the store contains a prefix of the stored messages after a crash, including all
    /// that it must contain.
    fn check(&mut self, store: &Store, crash: Option<CrashKind>) {
        let must = match crash {
            Some(CrashKind::Power) => self.flushed,
            Some(CrashKind::Process) | None => self.answered.max(self.flushed),
        };
        let end = store.appended().0;
        assert!(end >= must, "the log ends at {end}, {must} was promised");
        for (topic, name) in TOPICS.iter().enumerate() {
            for queue in 0..3 {
                let stored = self.queues.entry((topic, queue)).or_default();
                let found = messages(store, name, queue);
                let tags = entries(store, name, queue);
                assert!(tags.iter().all(|entry| entry.tags_code == TAG), "{name}/{queue} {tags:?}");
                let min = store.min_offset(name, QueueId(queue)).map_or(0, |min| min.0 as usize);
                // Messages are missing only if their log file was deleted.
                let log_min = store.min_physical_offset().0;
                let gone = stored.iter().filter(|stored| stored.end <= log_min).count();
                assert_eq!(min, gone, "{name}/{queue}");
                let count = min + found.len();
                let promised = stored.iter().filter(|stored| stored.end <= must).count();
                assert!(
                    count >= promised && count <= stored.len(),
                    "{name}/{queue}: up to {count} found, {promised} promised, {} stored",
                    stored.len()
                );
                for ((message, stored), offset) in
                    found.iter().zip(&stored[min..]).zip(min as i64..)
                {
                    assert_eq!(message.body, stored.body, "{name}/{queue} {offset}");
                    assert_eq!(message.queue_offset, offset);
                }
                stored.truncate(count);
                // A message whose write was interrupted by the crash is the last one in the log.
                stored.iter_mut().for_each(|stored| stored.end = stored.end.min(end));
                let next = store.max_offset(name, QueueId(queue)).map_or(0, |max| max.0);
                assert_eq!(next, count as u64, "{name}/{queue} {tags:?}");
            }
        }
        // After a crash of the process, messages may be in the page cache only, and the next power
        // cut may remove them.
        self.flushed = self.flushed.min(end);
        self.answered = end;
    }
}

/// Files expire soon, at any hour. Every second seed has extension files.
fn options(seed: u64) -> StoreOptions {
    let retention = RetentionPolicy {
        delete_hours: (0..24).collect(),
        reserved_ms: 90_000,
        round_files: 3,
        ..RetentionPolicy::default()
    };
    let batch_topics = vec![BATCH_TOPIC.to_owned()];
    let consume_queue_ext = seed % 2 == 1;
    // A checkpoint syncs either the queues' file system or their files.
    let sync_at_once_from =
        if seed.is_multiple_of(3) { usize::MAX } else { 1 + (seed % 5) as usize };
    let mut small = if has_windows(seed) {
        StoreOptions {
            commit_log_file_size: FileSize::Exactly(300_000),
            hot_windows: 1,
            ..small_options()
        }
    } else {
        small_options()
    };
    // With more queues than this, recovery leaves some to their first use.
    small.flush.few_queues = [0, 2, 6, 256, 256][(seed / 2 % 5) as usize];
    StoreOptions {
        retention,
        batch_topics,
        consume_queue_ext,
        sync_at_once_from,
        write_by: if seed.is_multiple_of(4) { WriteMethod::Call } else { WriteMethod::Mapping },
        ..small
    }
}

/// In these seeds a file has several windows, and many messages are large. They take more time.
fn has_windows(seed: u64) -> bool {
    seed % 64 < 2
}

fn open(disk: &SimDisk, seed: u64, now: i64) -> Store {
    let options = options(seed);
    let store = Store::open(options, Arc::new(disk.clone()), Millis(now)).expect("the store opens");
    // Bit maps of different lengths.
    store.calculate_bit_maps(Box::new(|_, properties| {
        Some(vec![7; properties.encoded().len() % 5])
    }));
    store
}

/// Returns the first offset of the log at the end.
fn run(seed: u64) -> u64 {
    let mut random = Random(seed);
    let disk = SimDisk::new(seed);
    let sync_flush = seed.is_multiple_of(4);
    let body_len_max = if has_windows(seed) { 6000 << random.below(4) } else { 700 };
    let mut model = Model { now: NOW.0, sync_flush, body_len_max, ..Model::default() };
    let mut deleted = 0;
    for _incarnation in 0..4 {
        let mut store = Some(open(&disk, seed, model.now));
        let live = store.as_ref().expect("just opened");
        let mut faults = DiskFaults { crash_in: Some(random.below(120)), ..DiskFaults::default() };
        match random.below(8) {
            0 => faults.sync_fails_in = Some(random.below(12)),
            1 => faults.write_fails_in = Some(random.below(30)),
            2 => faults.no_space = true,
            _ => {}
        }
        if faults.sync_fails_in.is_some() {
            // A second fault before the store could record the first one is not tested.
            faults.crash_in = None;
        }
        let closes = random.below(5) == 0;
        if closes {
            faults.crash_in = None;
        }
        disk.set_faults(faults.clone());
        for _ in 0..random.below(90) {
            model.work(live, &disk, &mut random);
            if faults.no_space && random.below(20) == 0 {
                // The disk has space again.
                faults.no_space = false;
                disk.set_faults(faults.clone());
            }
            if disk.is_down() {
                break;
            }
        }
        let crash = if closes && live.close().is_ok() {
            None
        } else if random.below(2) == 0 {
            Some(CrashKind::Process)
        } else {
            Some(CrashKind::Power)
        };
        store.take();
        // After a clean end, everything is durable, so a power cut changes nothing.
        let durable = crash.is_none() && random.below(2) == 0;
        disk.reboot(if durable { CrashKind::Power } else { crash.unwrap_or(CrashKind::Process) });

        // An operator may delete files that can be rebuilt: queues, if the log still has all their
        // messages.
        let first_log_file = Path::new("/store/commitlog/00000000000000000000");
        let has_all = disk.read_whole(first_log_file).expect("nothing fails").is_some();
        match random.below(24) {
            folder @ 0..3 if has_all || folder == 2 => {
                let folder =
                    ["consumequeue", "batchconsumequeue", "consumequeue_ext"][folder as usize];
                disk.remove_dir(&Path::new("/store").join(folder)).expect("nothing fails");
                disk.sync_dir(Path::new("/store")).expect("nothing fails");
            }
            3 => disk.remove(Path::new("/store/checkpoint")).expect("nothing fails"),
            _ => {}
        }

        // Recovery may crash as well, several times.
        while random.below(3) == 0 {
            disk.set_faults(DiskFaults {
                crash_in: Some(random.below(15)),
                ..DiskFaults::default()
            });
            let opened = Store::open(options(seed), Arc::new(disk.clone()), Millis(model.now));
            drop(opened);
            disk.reboot(crash.unwrap_or(CrashKind::Process));
        }
        let store = open(&disk, seed, model.now);
        if random.one_in(4) {
            // A checkpoint may come before the first use of the queues.
            store.checkpoint_due(Millis(model.now + 60_000));
        }
        dispatch_all(&store);
        model.check(&store, crash);
        deleted = store.min_physical_offset().0;
        drop(store);
        disk.reboot(CrashKind::Process);
    }
    deleted
}

#[test]
fn whatever_crashes_what_was_promised_is_there_and_nothing_else() {
    let deleted = skua_seeds::each(SEEDS, run);
    let with_deletions = deleted.iter().filter(|end| **end > 0).count();
    println!("{with_deletions} seeds had files of the log deleted");
    assert!(deleted.len() < 100 || with_deletions > 0, "nothing expired in any seed");
}
