//! Counts the work of the disk in a small and in a large store. The cost of one operation must not
//! grow with the number of queues.

use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Waker};

use crate::common::{NOW, dispatch_all, message, messages, small_options};
use skua_protocol::blocking::as_deadline_thread;
use skua_protocol::properties::{REAL_QID, REAL_TOPIC, TIMER_OUT_MS, append};
use skua_protocol::record::{NewRecord, Record};
use skua_protocol::{Millis, QueueId, QueueOffset};
use skua_store::disk::{CrashKind, DiskCallCounts, SimDisk};
use skua_store::{
    Disk, ExtraFilters, FileSize, ReadLimits, RetentionPolicy, Store, StoreOptions, TIMER_TOPIC,
    TimerOptions, WorkerKind,
};

/// Both sizes count as many queues, and have more topics than a start looks at.
const SIZES: [usize; 2] = [100, 400];
const FEW: usize = 4;
const LOG_FILE: u64 = 1 << 18;

struct Large {
    disk: SimDisk,
    store: Store,
    topics: Vec<String>,
    now: Millis,
}

fn options() -> StoreOptions {
    let mut options = small_options();
    options.commit_log_file_size = FileSize::Exactly(LOG_FILE);
    options.consume_queue_file_size = FileSize::Exactly(2000);
    options.flush.few_queues = FEW;
    options.sync_at_once_from = FEW;
    options.retention = RetentionPolicy { reserved_ms: 0, ..RetentionPolicy::default() };
    options
}

impl Large {
    fn empty(size: usize) -> Self {
        let disk = SimDisk::new(1);
        let store = Store::open(options(), Arc::new(disk.clone()), NOW).expect("the store opens");
        Self { disk, store, topics: (0..size).map(|nth| format!("T{nth:04}")).collect(), now: NOW }
    }

    /// Each topic has one message.
    fn new(size: usize) -> Self {
        let mut it = Self::empty(size);
        it.send_to_all();
        it.checkpoint();
        it.disk.take_work();
        it
    }

    fn send(&self, topic: &str, bytes: usize) -> QueueOffset {
        let receipt = self.store.append(&message(topic, 0, &vec![b'x'; bytes]), self.now);
        dispatch_all(&self.store);
        receipt.expect("nothing fails").queue_offset
    }

    fn send_to_all(&self) {
        for topic in &self.topics {
            self.send(topic, 1);
        }
    }

    fn checkpoint(&mut self) {
        self.now = self.now.plus(60_000);
        self.store.checkpoint_due(self.now);
    }

    fn restart(self, crash: CrashKind) -> Self {
        drop(self.store);
        self.disk.reboot(crash);
        self.disk.take_work();
        let store = Store::open(options(), Arc::new(self.disk.clone()), self.now);
        Self { store: store.expect("the store opens"), ..self }
    }

    /// Lets the oldest log file expire, and the queues follow.
    fn expire_one_file(&mut self) {
        let min = self.store.min_physical_offset();
        self.store.delete_expired();
        for _ in 0..100 {
            self.now = self.now.plus(1);
            self.store.files_due(self.now);
        }
        assert_eq!(self.store.min_physical_offset().0, min.0 + LOG_FILE);
    }
}

/// Returns the work at the smaller size.
#[track_caller]
fn assert_same_work(work: impl Fn(usize) -> DiskCallCounts) -> DiskCallCounts {
    let [small, large] = SIZES.map(work);
    let counts = |work: DiskCallCounts| (work.calls, work.syncs, work.listed);
    assert_eq!(counts(small), counts(large));
    // Larger offsets have more digits.
    assert!(large.written_bytes <= small.written_bytes + 32, "{small:?}, {large:?}");
    small
}

#[test]
fn sends_to_many_queues_use_no_queue_file_between_checkpoints() {
    for size in SIZES {
        let it = Large::new(size);
        for second in 1..4 {
            it.send_to_all();
            it.disk.take_work();
            it.store.checkpoint_due(it.now.plus(second * 1000));
            assert_eq!(it.disk.take_work(), DiskCallCounts::default());
        }
    }
}

#[test]
fn a_checkpoint_syncs_as_often_for_many_queues_as_for_some() {
    let [small, large] = SIZES.map(|size| {
        let mut it = Large::new(size);
        it.send_to_all();
        it.disk.take_work();
        it.checkpoint();
        let work = it.disk.take_work();
        assert!(work.calls <= 2 * size as u64 + 20, "one open and one write for each: {work:?}");
        work.syncs
    });
    assert_eq!(small, large);
}

#[test]
fn a_checkpoint_writes_only_the_queues_that_have_changed() {
    assert_same_work(|size| {
        let mut it = Large::new(size);
        it.send("T0000", 1);
        it.disk.take_work();
        it.checkpoint();
        it.disk.take_work()
    });
}

#[test]
fn the_saved_bounds_stay_small_and_still_show_a_lost_queue() {
    let mut it = Large::new(SIZES[0]);
    let path = Path::new("/store/checksums/queues");
    let len = |it: &Large| it.disk.read_whole(path).expect("readable").expect("it exists").len();
    let first = len(&it);
    for _ in 0..7 {
        it.send_to_all();
        it.checkpoint();
        assert!(len(&it) < 4 * first);
    }
    it.store.delete_topic("T0051").expect("nothing fails");
    it.disk.remove_dir(Path::new("/store/consumequeue/T0050")).expect("nothing fails");
    let it = it.restart(CrashKind::Process);
    assert_eq!(messages(&it.store, "T0050", 0).len(), 8);
    assert_eq!(it.store.max_offset("T0051", QueueId(0)), None);
}

#[test]
fn a_start_does_the_same_for_any_number_of_queues() {
    for is_killed in [false, true] {
        assert_same_work(|size| {
            let it = Large::new(size);
            it.send_to_all();
            if !is_killed {
                it.store.close().expect("nothing fails");
            }
            let it = it.restart(CrashKind::Process);
            assert_eq!(it.send("T0050", 1), QueueOffset(2));
            let work = it.disk.take_work();
            assert_eq!(it.store.topics("").expect("readable").len(), size);
            assert!(it.topics.iter().all(|topic| messages(&it.store, topic, 0).len() >= 2));
            work
        });
    }
}

#[test]
fn a_lost_queue_that_recovery_has_not_loaded_is_rebuilt_at_its_first_use() {
    // Recovery sees the loss of a whole topic at once.
    for (lost, is_loaded) in [("T0050/0", false), ("T0050", true)] {
        let mut it = Large::empty(SIZES[0]);
        it.store.append(&message("T0050", 1, b"x"), it.now).expect("nothing fails");
        it.send_to_all();
        it.checkpoint();
        it.send_to_all();
        it.disk.remove_dir(&Path::new("/store/consumequeue").join(lost)).expect("nothing fails");
        let it = it.restart(CrashKind::Process);
        assert_eq!(it.store.is_queue_loaded("T0050", QueueId(0)), is_loaded);
        assert_eq!(messages(&it.store, "T0050", 0).len(), 2);
    }
}

#[test]
fn a_new_light_queue_that_recovery_has_not_loaded_has_its_messages() {
    let mut it = Large::empty(SIZES[0]);
    it.send_to_all();
    it.checkpoint();
    it.send_to_all();
    it.send("%LMQ%new", 1);
    let it = it.restart(CrashKind::Process);
    assert!(!it.store.is_queue_loaded("%LMQ%new", QueueId(0)));
    assert_eq!(it.store.max_offset("%LMQ%new", QueueId(0)), Some(QueueOffset(1)));
}

#[test]
fn the_time_of_the_newest_message_is_read_at_most_once() {
    let it = Large::new(SIZES[0]);
    let calls = |it: &Large| {
        assert_eq!(it.store.store_time("T0001", QueueId(0), QueueOffset(0)), Some(NOW));
        it.disk.take_work().calls
    };
    assert_eq!(calls(&it), 0);
    let it = it.restart(CrashKind::Process);
    assert!(calls(&it) > 0);
    assert_eq!(calls(&it), 0);
}

#[test]
fn a_damaged_last_entry_is_rebuilt_although_the_log_has_no_copy() {
    let it = Large::new(SIZES[0]);
    it.disk.damage(Path::new("/store/consumequeue/T0001/0/00000000000000000000"), 4, &[1]);
    let it = it.restart(CrashKind::Process);
    assert_eq!(messages(&it.store, "T0001", 0).len(), 1);
}

#[test]
fn loading_a_queue_takes_few_calls() {
    let it = Large::new(SIZES[0]).restart(CrashKind::Power);
    it.disk.take_work();
    assert_eq!(it.store.max_offset("T0050", QueueId(0)), Some(QueueOffset(1)));
    let work = it.disk.take_work();
    assert!(work.calls <= 8 && work.syncs == 0, "{work:?}");
    assert!(it.store.is_queue_loaded("T0050", QueueId(0)));
}

#[test]
fn an_expired_file_costs_nothing_for_queues_without_records_in_it() {
    assert_same_work(|size| {
        let mut it = Large::empty(size);
        for _ in 0..2 {
            it.send("Old", LOG_FILE as usize - 300);
        }
        it.send_to_all();
        it.checkpoint();
        // Only the first expiry of a run searches all folders.
        it.store.keep_from(skua_protocol::PhysicalOffset(LOG_FILE));
        it.expire_one_file();
        it.store.keep_from(skua_protocol::PhysicalOffset(2 * LOG_FILE));
        it.store.flush_now().expect("nothing fails");
        it.disk.take_work();
        it.expire_one_file();
        assert_eq!(it.store.min_offset("Old", QueueId(0)), Some(QueueOffset(2)));
        it.disk.take_work()
    });
}

#[test]
fn deleting_an_idle_topic_writes_no_other_queue() {
    assert_same_work(|size| {
        let it = Large::new(size);
        it.topics[1..].iter().for_each(|topic| _ = it.send(topic, 1));
        it.disk.take_work();
        it.store.delete_topic("T0000").expect("nothing fails");
        it.disk.take_work()
    });
}

#[test]
fn deleting_many_busy_topics_writes_one_checkpoint_and_they_stay_deleted() {
    let it = Large::new(SIZES[0]);
    it.send_to_all();
    it.store.delete_topic("T0000").expect("nothing fails");
    it.send("Other", 1);
    for topic in &it.topics[1..20] {
        it.store.delete_topic(topic).expect("nothing fails");
    }
    let it = it.restart(CrashKind::Process);
    assert_eq!(it.store.recovered().records, 1, "the later deletions wrote no checkpoint");
    assert_eq!(it.store.topics("T").expect("readable").len(), SIZES[0] - 20);
}

#[test]
fn only_the_first_search_for_topics_lists_a_folder() {
    let it = Large::new(SIZES[0]).restart(CrashKind::Power);
    assert_eq!(it.store.topics("T001").expect("readable").len(), 10);
    it.send("T001new", 1);
    it.store.delete_topic("T0010").expect("nothing fails");
    it.disk.take_work();
    let found = it.store.topics("T001").expect("readable");
    assert_eq!((found.len(), &*found[0], &*found[9]), (10, "T0011", "T001new"));
    assert_eq!(it.disk.take_work(), DiskCallCounts::default());
}

#[test]
fn a_connection_leaves_the_files_of_a_queue_to_the_dispatch_thread() {
    let it = Large::new(SIZES[0]);
    let step = || it.store.step(WorkerKind::Dispatch, &Context::from_waker(Waker::noop()), &|| NOW);
    // The thread has not run yet, as just after a start.
    it.store.expect_workers();
    let mut left = 0;
    for _ in 0..20 {
        it.store.append_only(&message("New", 0, b"x"), it.now).expect("nothing fails");
        it.store.dispatch_inline();
        if it.store.dispatched() < it.store.appended() {
            assert!(!it.disk.exists(Path::new("/store/consumequeue/New")));
            left += 1;
            step();
        }
    }
    assert_eq!((left, messages(&it.store, "New", 0).len()), (1, 20));
}

#[test]
fn filters_of_several_queues_read_old_records_in_few_calls() {
    let it = Large::empty(0);
    for nth in 0..800 {
        let properties = format!("n\x01{nth}\x02");
        let record = message("T", nth % 8, &[b'x'; 1000]);
        let record = NewRecord { properties: properties.as_bytes(), ..record };
        it.store.append(&record, NOW).expect("nothing fails");
    }
    it.send("Last", LOG_FILE as usize - 300);
    it.store.close().expect("nothing fails");
    let it = it.restart(CrashKind::Power);
    it.disk.take_work();
    for queue in (0..8).rev() {
        let mut seen = Vec::new();
        let mut record = |it: skua_protocol::properties::Properties<'_>| {
            seen.push(it.get("n").and_then(|nth| nth.parse().ok()));
            false
        };
        let more = ExtraFilters { bits: None, record: Some(&mut record) };
        let limits = ReadLimits { max_messages: 32 };
        it.store.read_filtered("T", QueueId(queue), 0, limits, &mut |_| true, more);
        assert_eq!(seen, (queue..800).step_by(8).map(Some).collect::<Vec<_>>());
    }
    let work = it.disk.take_work();
    assert!(work.calls < 200, "{work:?}");
}

fn with_timer(disk: &SimDisk) -> Store {
    let log_file_size = FileSize::Exactly(1 << 16);
    let timer = TimerOptions { slots: 160, roll_window: 90, log_file_size, ..<_>::default() };
    let options = StoreOptions { timer: Some(timer), queue_tail_entries: 2000, ..options() };
    Store::open(options, Arc::new(disk.clone()), NOW).expect("the store opens")
}

fn send_timer(store: &Store, topic: &str, due: Millis) {
    let mut properties = Vec::new();
    append(&mut properties, TIMER_OUT_MS, &(due.0 - 1000).to_string());
    append(&mut properties, REAL_TOPIC, topic);
    append(&mut properties, REAL_QID, "0");
    let record = NewRecord { properties: &properties, ..message(TIMER_TOPIC, 0, b"x") };
    store.append(&record, NOW).expect("nothing fails");
    dispatch_all(store);
}

#[test]
fn a_timer_costs_the_same_however_many_topics_have_timers() {
    assert_same_work(|size| {
        let disk = SimDisk::new(1);
        let store = with_timer(&disk);
        (0..300 + size).for_each(|nth| send_timer(&store, &format!("T{nth}"), NOW.plus(60_000)));
        for second in 0..3 {
            store.timer_due(NOW.plus(second * 1000));
        }
        store.take_changed_timer_counts();
        store.flush_now().expect("nothing fails");
        disk.take_work();
        send_timer(&store, "T0", NOW.plus(60_000));
        for second in 3..6 {
            store.timer_due(NOW.plus(second * 1000));
        }
        assert_eq!(store.take_changed_timer_counts(), [("T0".to_owned(), 2)]);
        disk.take_work()
    });
}

#[test]
fn a_timer_waits_neither_for_a_burst_of_its_second_nor_for_a_sync() {
    let (disk, due) = (SimDisk::new(1), NOW.plus(2000));
    let store = with_timer(&disk);
    (0..1100).for_each(|_| send_timer(&store, "Burst", due));
    send_timer(&store, "Small", due);
    store.timer_due(NOW);
    // This makes the next flush due together with the slot.
    store.timer_due(NOW.plus(1000));
    send_timer(&store, "Small", due);
    store.timer_due(NOW.plus(1000));
    disk.take_work();
    while store.max_offset("Small", QueueId(0)) != Some(QueueOffset(2)) {
        store.step(WorkerKind::Timer, &Context::from_waker(Waker::noop()), &|| due);
    }
    assert_eq!((store.max_offset("Burst", QueueId(0)), disk.take_work().syncs), (None, 0));
    store.timer_due(due);
    assert_eq!(store.max_offset("Burst", QueueId(0)), Some(QueueOffset(1100)));
}

#[test]
fn later_slots_pass_a_burst_and_each_topic_keeps_its_order() {
    let (disk, due) = (SimDisk::new(1), NOW.plus(2000));
    let store = with_timer(&disk);
    (0..1900).for_each(|_| send_timer(&store, "Burst", due));
    for topic in ["Burst", "Small"] {
        send_timer(&store, topic, due.plus(1000));
    }
    store.timer_due(NOW);
    let end = |topic| store.max_offset(topic, QueueId(0)).map_or(0, |end| end.0);
    let step_until = |topic, now: Millis| {
        while end(topic) == 0 {
            let step =
                || store.step(WorkerKind::Timer, &Context::from_waker(Waker::noop()), &|| now);
            as_deadline_thread(Some("timer"), step);
        }
    };
    step_until("Burst", due);
    let before = end("Burst");
    step_until("Small", due.plus(1000));
    assert_eq!(end("Burst"), before);

    store.timer_due(due.plus(1000));
    let limits = ReadLimits { max_messages: 2 };
    let last = store.read("Burst", QueueId(0), 1900, limits, &mut |_| true);
    let last = Record::parse(&last.body).expect("one record");
    assert_eq!(last.properties().get(TIMER_OUT_MS), Some(&*due.0.to_string()));
    assert_eq!((end("Burst"), end("Small")), (1901, 1));
}

#[test]
fn sums_of_unused_queues_load_none() {
    let Large { disk, store, topics, now } = Large::new(SIZES[0]);
    store.close().expect("it closes");
    drop(store);
    let store = Store::open(options(), Arc::new(disk), now).expect("the store opens");
    let loaded = || topics.iter().filter(|topic| store.is_queue_loaded(topic, QueueId(0))).count();
    let before = loaded();
    for topic in &topics {
        assert_eq!(store.start_for_statistics(topic, QueueId(0)), 0);
        assert!(store.ends_for_statistics(topic, [QueueId(0)].into_iter()).eq([1]));
    }
    assert!(before < topics.len() && loaded() == before);
}
