use std::path::Path;
use std::sync::Arc;

use skua_protocol::QueueId;

use super::batch::BatchQueueEntry;
use super::extension::ExtensionUnit;
use super::{ConsumeQueueEntry, ConsumeQueues, RawQueueEntry};
use crate::StoreOptions;
use crate::commit_log::CommitLog;
use crate::disk::{BlockingMode, CrashKind, Disk, DiskFaults, SimDisk};
use crate::handles::FileHandleCache;
use crate::options::FileSize;

const QUEUE: QueueId = QueueId(0);
/// Five entries.
const FILE_SIZE: u64 = 100;

fn queues(disk: &SimDisk) -> ConsumeQueues {
    queues_of_log(disk, 0)
}

/// The queues of a log that begins at `min`.
fn queues_of_log(disk: &SimDisk, min: u64) -> ConsumeQueues {
    let mut options = StoreOptions::new("/store");
    options.consume_queue_file_size = FileSize::Exactly(FILE_SIZE);
    options.extension_file_size = FileSize::Exactly(100);
    options.batch_queue_file_size = FileSize::Exactly(2 * 46);
    options.batch_topics = vec!["Batch".to_owned()];
    options.queue_tail_entries = 3;
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let handles = Arc::new(FileHandleCache::new(Arc::clone(&disk), 4));
    let log = CommitLog::open(&options, Arc::clone(&disk), Arc::clone(&handles));
    let log = Arc::new(log.expect("there is nothing to fail"));
    log.start_at(min, 0);
    let queues =
        ConsumeQueues::open(&options, disk, log, handles).expect("there is nothing to fail");
    queues.recovered().expect("there is nothing to fail");
    queues
}

fn slot(physical_offset: u64) -> RawQueueEntry {
    RawQueueEntry { physical_offset, size: 10, tags_code: 7 }
}

fn entries(queues: &ConsumeQueues, from: u64, count: usize) -> Vec<ConsumeQueueEntry> {
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    let mut entries = Vec::new();
    queues.entries(&queue, from, count, BlockingMode::ForDisk, &mut entries).expect("readable");
    entries
}

#[test]
fn entries_are_found_in_memory_in_files_and_across_their_ends() {
    let queues = queues(&SimDisk::new(1));
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    let slots: Vec<_> = (0..12).map(|number| slot(number * 10)).collect();
    queues.put(&queue, 0, &slots[..7]).expect("nothing fails");
    queues.put(&queue, 7, &slots[7..]).expect("nothing fails");
    assert_eq!((queue.min(), queue.max()), (0, 12));
    for from in 0..12 {
        for count in 1..=12 {
            let found = entries(&queues, from, count);
            let expected = (from..12).take(count).map(|index| slots[index as usize].at(index));
            assert_eq!(found, expected.collect::<Vec<_>>());
        }
    }
    assert_eq!(entries(&queues, 12, 5), []);
}

/// The first message of a log has physical offset 0. Without a tag, its entry is only a size.
#[test]
fn a_cut_entry_that_had_only_a_size_stays_cut_after_a_power_cut() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let before = queues(&disk);
        let queue = before.get("TopicA", QUEUE).expect("readable");
        before.put(&queue, 0, &[RawQueueEntry { tags_code: 0, ..slot(0) }]).expect("nothing fails");
        before.flush(0).expect("nothing fails");
        // The log lacks the record, so loading the queue cuts the entry.
        assert_eq!(queues(&disk).get("TopicA", QUEUE).expect("readable").max(), 0);
        disk.reboot(CrashKind::Power);
        let expired = queues_of_log(&disk, 100);
        expired.trust_before(100);
        assert_eq!(expired.get("TopicA", QUEUE).expect("readable").max(), 0, "seed {seed}");
    }
}

#[test]
fn entries_that_are_there_are_passed_over() {
    let queues = queues(&SimDisk::new(1));
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    queues.put(&queue, 0, &[slot(0), slot(10), slot(20)]).expect("nothing fails");
    queues.put(&queue, 1, &[slot(10), slot(20), slot(30)]).expect("nothing fails");
    let found: Vec<_> = entries(&queues, 0, 9).iter().map(|e| e.physical_offset.0).collect();
    assert_eq!(found, [0, 10, 20, 30]);
}

#[test]
fn a_queue_that_begins_in_the_midst_has_blanks_before_as_java_writes_them() {
    let disk = SimDisk::new(1);
    let queues = queues(&disk);
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    queues.put(&queue, 7, &[slot(500)]).expect("nothing fails");
    assert_eq!((queue.min(), queue.max()), (7, 8));
    queues.flush(0).expect("nothing fails");
    let file = Path::new("/store/consumequeue/TopicA/0/00000000000000000100");
    let content = disk.read_whole(file).expect("readable").expect("it is there");
    let blank = [0, 0, 0, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(content[..40], [blank, blank].concat());
    assert_eq!(content[40..60], slot(500).encode());
    assert_eq!(content[60..], [0; 40]);
}

#[test]
fn a_topic_that_was_deleted_and_begun_anew_loses_the_entries_of_its_old_life() {
    let queues = queues(&SimDisk::new(1));
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    let old: Vec<_> = (0..12).map(|number| slot(number * 10)).collect();
    queues.put(&queue, 0, &old).expect("nothing fails");
    queues.put(&queue, 0, &[slot(1000), slot(1010)]).expect("nothing fails");
    assert_eq!((queue.min(), queue.max()), (0, 2));
    let found: Vec<_> = entries(&queues, 0, 9).iter().map(|e| e.physical_offset.0).collect();
    assert_eq!(found, [1000, 1010]);
}

#[test]
fn a_checkpoint_frees_the_written_entries_in_memory() {
    let queues = queues(&SimDisk::new(1));
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    queues.put(&queue, 0, &[slot(0), slot(10)]).expect("nothing fails");
    queues.flush_all().expect("nothing fails");
    queues.put(&queue, 2, &[slot(20)]).expect("nothing fails");
    queues.prepare_checkpoint().expect("nothing fails");
    assert_eq!(queue.state().tail, [slot(20)]);
    assert_eq!(entries(&queues, 0, 9).len(), 3);
}

#[test]
fn half_an_entry_that_a_cut_has_left_is_not_taken_for_that_of_an_expired_record() {
    let disk = SimDisk::new(1);
    {
        let queues = queues(&disk);
        let queue = queues.get("TopicA", QUEUE).expect("readable");
        let slots = [slot(60), slot(200), slot(210), slot(220), slot(230)];
        queues.put(&queue, 0, &slots).expect("nothing fails");
    }
    // Removes the second entry, and the third one up to its size.
    let file = Path::new("/store/consumequeue/TopicA/0/00000000000000000000");
    disk.open(file).and_then(|file| file.write_at(&[0; 28], 20)).expect("writable");
    let queues = queues_of_log(&disk, 100);
    queues.trust_before(100);
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    assert_eq!((queue.min(), queue.max()), (1, 1));
    queues.put(&queue, 1, &[slot(200), slot(210)]).expect("nothing fails");
    let found: Vec<_> = entries(&queues, 1, 9).iter().map(|e| e.physical_offset.0).collect();
    assert_eq!(found, [200, 210]);
}

/// Number of entries in the file on disk.
fn written(disk: &SimDisk, base: u64) -> usize {
    let path = format!("/store/consumequeue/TopicA/0/{base:020}");
    let content = disk.read_whole(Path::new(&path)).expect("readable").unwrap_or_default();
    content.as_chunks::<20>().0.iter().filter(|entry| entry[11] != 0).count()
}

#[test]
fn entries_wait_in_memory_for_the_flush_or_for_as_many_as_are_kept() {
    let disk = SimDisk::new(1);
    let queues = queues(&disk);
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    let put = |range: std::ops::Range<u64>| {
        let slots: Vec<_> = range.clone().map(|number| slot(number * 10)).collect();
        queues.put(&queue, range.start, &slots).expect("nothing fails");
    };
    put(0..1);
    assert_eq!(disk.list(Path::new("/store/consumequeue")).expect("readable"), []);
    queues.flush(9).expect("nothing fails");
    put(1..3);
    assert_eq!(written(&disk, 0), 1);
    assert_eq!(entries(&queues, 0, 9).len(), 3, "some in the file, some in memory");
    assert_eq!(entries(&queues, 0, 2).len(), 2);
    put(3..5);
    assert_eq!(written(&disk, 0), 3, "no more are kept than three");
    queues.flush(9).expect("nothing fails");
    assert_eq!(written(&disk, 0), 5, "too few pages to be synced are written all the same");
    put(5..6);
    assert_eq!((written(&disk, 0), written(&disk, 100)), (5, 0));
    put(6..7);
    queues.continue_queue_at(&queue, 8).expect("nothing fails");
    assert_eq!(written(&disk, 100), 3, "what came before the gap, and a blank");
}

#[test]
fn a_continued_queue_keeps_its_end_also_at_the_border_of_a_file() {
    for next in 1..=11 {
        let disk = SimDisk::new(1);
        let before = queues(&disk);
        let queue = before.get("TopicA", QUEUE).expect("readable");
        before.continue_queue_at(&queue, next).expect("nothing fails");
        before.flush(9).expect("nothing fails");
        let queue = queues(&disk).get("TopicA", QUEUE).expect("readable");
        assert_eq!((queue.min(), queue.max()), (next, next));
    }
}

#[test]
fn the_first_offset_follows_the_log_into_what_is_in_memory_alone() {
    let disk = SimDisk::new(1);
    let queues = queues_of_log(&disk, 0);
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    queues.put(&queue, 0, &[slot(0)]).expect("nothing fails");
    queues.flush(0).expect("nothing fails");
    queues.put(&queue, 1, &[slot(10), slot(20)]).expect("nothing fails");
    queues.log.start_at(20, 0);
    disk.set_faults(DiskFaults { no_space: true, ..DiskFaults::default() });
    queues.correct_min(&queue).expect("nothing is written");
    assert_eq!((queue.min(), queue.max()), (2, 3));
}

#[test]
fn each_unwritten_entry_is_found_in_memory() {
    let queues = queues(&SimDisk::new(1));
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    queues.put(&queue, 0, &[slot(0)]).expect("nothing fails");
    queues.flush(0).expect("nothing fails");
    queues.put(&queue, 1, &[slot(10), slot(20)]).expect("nothing fails");
    let found = [0, 1, 2, 3].map(|index| queue.state().in_memory_alone(index, 3));
    assert_eq!(found, [None, Some(slot(10)), Some(slot(20)), None]);
}

#[test]
fn an_entry_of_an_expired_record_is_not_trusted_after_a_read_error() {
    let disk = SimDisk::new(1);
    let queues = queues_of_log(&disk, 1000);
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    let slots: Vec<_> = (0..6).map(|number| slot(number * 10)).collect();
    queues.put(&queue, 0, &slots).expect("nothing fails");
    assert!(queues.matches_record(&queue, 5).expect("readable"));
    queues.handles.forget_owner(queue.owner());
    disk.set_faults(DiskFaults { refused_name: Some("0".repeat(20)), ..DiskFaults::default() });
    assert!(queues.matches_record(&queue, 5).is_err());
}

/// Adds an entry whose unit has `len` bytes. Returns the position of the unit, if it is stored.
fn put_unit(queues: &ConsumeQueues, len: usize) -> Option<i64> {
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    let index = queue.max();
    let units = [ExtensionUnit { tags_code: 7, store_time: 1, bits: vec![5; len - 20].into() }];
    queues.put_with(&queue, index, &[slot(index * 10)], &units).expect("nothing fails");
    queues.write_out(&queue, &mut queue.state()).expect("nothing fails");
    let address = queues.slot(&queue, index).expect("readable").tags_code;
    let found = queues.unit(&queue, address, BlockingMode::ForDisk).expect("readable")?;
    assert_eq!([found], units);
    Some(address.wrapping_sub(i64::MIN))
}

#[test]
fn extension_units_keep_their_bits_and_leave_room_for_the_end_mark() {
    let queues = queues(&SimDisk::new(1));
    let positions = [30, 30, 40, 97, 96].map(|len| put_unit(&queues, len));
    assert_eq!(positions, [Some(0), Some(30), Some(100), None, Some(200)]);
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    assert_eq!(queue.state().extension.as_ref().expect("it has units").dirty, Some(0..296));
}

#[test]
fn a_loaded_extension_continues_after_its_last_unit_even_if_that_is_lost() {
    let disk = SimDisk::new(1);
    let queues = queues(&disk);
    let queue = queues.get("TopicA", QUEUE).expect("readable");
    queues.continue_queue_at(&queue, 7).expect("nothing fails");
    assert_eq!(put_unit(&queues, 30), Some(0));
    queue.state().extension = None;
    assert_eq!(put_unit(&queues, 30), Some(30));

    queue.state().extension = None;
    queues.handles.forget_owner(ConsumeQueues::extension_owner(&queue));
    disk.remove_dir(&queues.extension_dir("TopicA")).expect("nothing fails");
    assert_eq!(put_unit(&queues, 30), Some(100));
}

/// An entry of three messages.
fn batch(physical_offset: u64, first: u64) -> BatchQueueEntry {
    BatchQueueEntry { physical_offset, size: 10, tags_code: 7, store_time: 1, first, messages: 3 }
}

#[test]
fn a_batch_queue_starts_again_when_its_topic_was_created_again() {
    let queues = queues(&SimDisk::new(1));
    let queue = queues.get("Batch", QUEUE).expect("readable");
    queues
        .put_batches(&queue, &[batch(0, 0), batch(10, 3), batch(1000, 0)])
        .expect("nothing fails");
    assert_eq!((queue.min(), queue.max()), (0, 3));
}

#[test]
fn a_gap_of_queue_offsets_between_two_batch_files_is_no_damage() {
    let disk = SimDisk::new(1);
    let before = queues(&disk);
    let queue = before.get("Batch", QUEUE).expect("readable");
    before.put_batches(&queue, &[batch(0, 0), batch(10, 3), batch(20, 9)]).expect("nothing fails");
    let expired = queues_of_log(&disk, 100);
    expired.trust_before(100);
    assert_eq!(expired.get("Batch", QUEUE).expect("readable").max(), 12);
}
