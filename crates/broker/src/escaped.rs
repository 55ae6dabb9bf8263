//! The waiting messages that a slave has settled while it acted for its master. All brokers of a
//! broker name copy this list from each other, and deliver none of these messages again.
//!
//! The list names single messages, not offsets up to which all is done. So a message that no other
//! master takes does not hold up later ones, and the master skips no message that the slave lacked.
//!
//! The file and the answer to request 770020 have a line for each entry: the end of the log when
//! the entry was made, a blank, and the [`EscapeKey`] as 32 hexadecimal digits.

use std::collections::HashSet;
use std::io::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use skua_protocol::record::Record;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, PhysicalOffset};
use skua_store::{ConfigFiles, DiskError, DueAction};

use crate::fingerprint::fingerprint;
use crate::group_queue::GroupQueue;
use crate::transaction::half_queue::HalfMessageHash;

/// Name of the file under `config/`.
const ESCAPED_MESSAGES_FILE: &str = "escaped";
/// With this many entries, a slave leaves further messages to its master.
pub(crate) const ESCAPED_MESSAGES_MAX: usize = 1_000_000;
/// Maximum number of entries in one answer.
const PAGE_SIZE: usize = if cfg!(test) { 2 } else { 50_000 };

/// Names a waiting message on all brokers that have its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct EscapeKey(u128);

impl EscapeKey {
    /// A delayed or timer message is delivered. The time is a part of the key, because another
    /// record can get the same offset after a power cut.
    pub(crate) fn delivered(record: &Record<'_>) -> Self {
        let numbers = [record.physical_offset(), record.store_timestamp().0].map(i64::to_be_bytes);
        Self(fingerprint(&[b"delivered", numbers.as_flattened()]))
    }

    /// A transaction is committed. Its message may not be delivered yet.
    pub(crate) fn committed(half: HalfMessageHash) -> Self {
        Self(fingerprint(&[b"committed", &half.0.to_be_bytes()]))
    }

    /// A transaction is rolled back, or its message is delivered.
    pub(crate) fn ended(half: HalfMessageHash) -> Self {
        Self(fingerprint(&[b"ended", &half.0.to_be_bytes()]))
    }

    /// A message that was popped from a queue is acknowledged or delivered again.
    pub(crate) fn popped(
        GroupQueue { topic, group, queue }: GroupQueue<&str>,
        offset: i64,
        pop_time: i64,
    ) -> Self {
        let numbers = [queue.into(), offset, pop_time].map(i64::to_be_bytes);
        Self(fingerprint(&[b"popped", topic.as_bytes(), group.as_bytes(), numbers.as_flattened()]))
    }
}

/// A position in the list of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EscapeCursor {
    /// Changes whenever entries may have moved.
    pub version: i64,
    pub next: i64,
}

/// A key, and an offset after the record of its message.
type EscapeEntry = (EscapeKey, PhysicalOffset);

#[derive(Default)]
struct EscapeList {
    version: i64,
    entries: Vec<EscapeEntry>,
    keys: HashSet<EscapeKey>,
    /// The number of entries that are in the file.
    saved: usize,
    log_begin: u64,
}

pub(crate) struct EscapedMessages {
    files: ConfigFiles,
    list: Mutex<EscapeList>,
    /// Held during a write, and locked before `list`.
    writing: Mutex<()>,
    len: AtomicUsize,
    /// No slave acts before this time of the monotonic clock.
    complete_until: AtomicI64,
}

impl EscapedMessages {
    pub(crate) fn open(files: ConfigFiles, is_complete: bool, now: Millis) -> Self {
        let lines = files.read(ESCAPED_MESSAGES_FILE).unwrap_or_else(|error| {
            skua_coverage::error!(%error, "messages that a slave has delivered may be delivered again");
            None
        });
        let escaped = Self {
            files,
            list: Mutex::new(EscapeList { version: now.0, ..EscapeList::default() }),
            writing: Mutex::default(),
            len: AtomicUsize::new(0),
            complete_until: AtomicI64::new(if is_complete { i64::MAX } else { i64::MIN }),
        };
        escaped.add_lines(&lines.unwrap_or_default());
        lock(&escaped.list).saved = escaped.count();
        escaped
    }

    pub(crate) fn count(&self) -> usize {
        self.len.load(Ordering::SeqCst)
    }

    /// Calls `key` only if the list has entries, so that other brokers pay nothing.
    pub(crate) fn has(&self, key: impl FnOnce() -> EscapeKey) -> bool {
        self.count() > 0 && lock(&self.list).keys.contains(&key())
    }

    /// False if a slave may have entries that this list lacks. A master then delivers nothing.
    pub(crate) fn is_complete(&self, monotonic: Millis) -> bool {
        monotonic.0 < self.complete_until.load(Ordering::SeqCst)
    }

    pub(crate) fn set_complete(&self, until: Millis) {
        self.complete_until.store(until.0, Ordering::SeqCst);
    }

    pub(crate) fn due_action(&self, record: &Record<'_>, monotonic: Millis) -> DueAction {
        match self.is_complete(monotonic) {
            false => DueAction::Wait,
            true if self.has(|| EscapeKey::delivered(record)) => DueAction::Skip,
            true => DueAction::Deliver,
        }
    }

    /// Adds an entry in memory. It is kept until the log begins at `log_end` or later.
    pub(crate) fn add(&self, key: EscapeKey, log_end: PhysicalOffset) {
        let mut list = lock(&self.list);
        // The lists of several slaves together can be longer than the limit of each.
        let has_room = list.entries.len() < 2 * ESCAPED_MESSAGES_MAX;
        if has_room && log_end.0 > list.log_begin && list.keys.insert(key) {
            list.entries.push((key, log_end));
            self.len.store(list.entries.len(), Ordering::SeqCst);
        }
    }

    /// Skips broken lines, because a crash can leave half a line.
    pub(crate) fn add_lines(&self, lines: &[u8]) {
        for line in String::from_utf8_lossy(lines).lines() {
            if let Some((end, key)) = line.split_once(' ').filter(|(_, key)| key.len() == 32)
                && let (Ok(end), Ok(key)) = (end.parse(), u128::from_str_radix(key, 16))
            {
                self.add(EscapeKey(key), PhysicalOffset(end));
            }
        }
    }

    /// The next lines after `from`, and the position after them.
    pub(crate) fn page(&self, from: EscapeCursor) -> (Vec<u8>, EscapeCursor) {
        let list = lock(&self.list);
        let first = usize::try_from(from.next).ok().filter(|_| from.version == list.version);
        let first = first.unwrap_or(0).min(list.entries.len());
        let end = (first + PAGE_SIZE).min(list.entries.len());
        (lines(&list.entries[first..end]), EscapeCursor { version: list.version, next: end as i64 })
    }

    /// Makes all entries durable. Removes those whose messages were before `log_begin`.
    pub(crate) fn save(&self, log_begin: PhysicalOffset) -> Result<(), DiskError> {
        let _writing = lock(&self.writing);
        let mut list = lock(&self.list);
        let before = list.entries.len();
        if std::mem::replace(&mut list.log_begin, log_begin.0) < log_begin.0 {
            list.entries.retain(|(_, end)| *end > log_begin);
        }
        let len = list.entries.len();
        if len < before {
            list.keys = list.entries.iter().map(|(key, _)| *key).collect();
            (list.version, list.saved) = (list.version + 1, 0);
            self.len.store(len, Ordering::SeqCst);
        }
        let new = lines(&list.entries[list.saved..]);
        drop(list);
        if len < before {
            // The backup would be read instead of an empty file.
            self.files.write(ESCAPED_MESSAGES_FILE, &[b"\n", &new[..]].concat())?;
        } else if !new.is_empty() {
            self.files.append_lines(ESCAPED_MESSAGES_FILE, &new, u64::MAX)?;
        }
        lock(&self.list).saved = len;
        Ok(())
    }
}

fn lines(entries: &[EscapeEntry]) -> Vec<u8> {
    let mut lines = Vec::new();
    for (key, end) in entries {
        let _ = writeln!(lines, "{} {:032x}", end.0, key.0);
    }
    lines
}
