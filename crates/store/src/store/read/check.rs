//! Checks that bytes from the log are the records that their queue entries name.

use skua_protocol::properties::INNER_NUM;
use skua_protocol::record::Record;

use super::len_of;
use crate::consume_queue::{ConsumeQueue, ConsumeQueueEntry, inner_messages};
use crate::multi_dispatch::is_lmq;

/// Returns true if `bytes` are exactly the records of the entries.
pub(super) fn are_records(
    queue: &ConsumeQueue,
    run: &[ConsumeQueueEntry],
    mut bytes: &[u8],
) -> bool {
    run.iter().all(|entry| {
        let Some((record, rest)) = bytes.split_at_checked(entry.size as usize) else {
            return false;
        };
        bytes = rest;
        is_record(queue, entry, record, false)
    })
}

/// Checks the records of `run`, which are at the end of `body`, and removes those that do not match
/// their entries, because damaged messages are never served. Returns how many messages remain.
pub(super) fn keep_records(
    queue: &ConsumeQueue,
    run: &[ConsumeQueueEntry],
    body: &mut Vec<u8>,
    wrong: &mut Vec<ConsumeQueueEntry>,
) -> u32 {
    let mut from = body.len() - len_of(run);
    let (mut to, mut count) = (from, 0);
    for entry in run {
        let end = from + entry.size as usize;
        if is_record(queue, entry, &body[from..end], true) {
            body.copy_within(from..end, to);
            to += end - from;
            count += u32::from(entry.messages);
        } else {
            wrong.push(*entry);
        }
        from = end;
    }
    body.truncate(to);
    count
}

fn messages_of(record: &Record<'_>) -> u16 {
    inner_messages(record.sys_flag(), record.properties().get(INNER_NUM))
}

/// Returns true if `bytes` are the record of this queue entry. With `crc`, the body's checksum is
/// checked as well.
pub(super) fn is_record(
    queue: &ConsumeQueue,
    entry: &ConsumeQueueEntry,
    bytes: &[u8],
    crc: bool,
) -> bool {
    Record::parse_with(bytes, crc).is_ok_and(|record| {
        record.size() == entry.size as usize
            && record.physical_offset() as u64 == entry.physical_offset.0
            && (is_lmq(queue.topic())
                || (record.topic() == queue.topic()
                    && record.queue_id() as u32 == queue.id().0
                    && record.queue_offset() as u64 == entry.queue_offset.0
                    && (!queue.is_batch() || entry.messages == messages_of(&record))))
    })
}
