//! The settings and callbacks that a broker gives to this crate.

use skua_protocol::record::Record;

use crate::error::TieredError;

/// Returns the topics in a record of table changes.
pub type TopicChanges = fn(&Record<'_>) -> Vec<(String, TopicChange)>;

/// Returns the physical offset of the snapshot of the tables that a record of table changes names.
pub type SnapshotPosition = fn(&Record<'_>) -> Option<u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicChange {
    /// The broker begins to remove the topic's pops and offsets. It logs `Deleted` after that.
    DeletionStarted,
    Deleted,
    Exists {
        has_batch_queues: bool,
    },
}

#[derive(Clone, Debug)]
pub struct TieredOptions {
    /// The value of `tieredStoreUrl`.
    pub url: String,
    /// The folder of this broker name below the URL: `CLUSTER/BROKER`.
    pub folder: String,
    /// This broker's address. Its objects name it, so that an operator can find a second master.
    pub writer: String,
    /// At most this many milliseconds of the log are missing in the bucket (`tieredStoreCopyMillis`).
    pub copy_ms: i64,
    /// A master refuses changes unless it has copied and listed within this many milliseconds
    /// (`siteMaxBehindMillis`).
    pub behind_ms_max: Option<i64>,
    /// Objects expire after this many milliseconds, unless a topic needs them longer. `None`: never.
    pub keep_ms: Option<i64>,
    pub sizes: ObjectSizes,
    pub topic_changes: TopicChanges,
}

/// How a tool uses the object store.
#[derive(Clone, Copy, Debug)]
pub struct ToolOptions {
    /// A call that fails is repeated for this many milliseconds.
    pub retry_ms: i64,
    /// Gets the error before each repetition.
    pub on_retry: fn(&TieredError),
    /// The most objects that are downloaded at a time.
    pub parallel: usize,
}

impl Default for ToolOptions {
    fn default() -> Self {
        Self { retry_ms: 600_000, on_retry: |_| {}, parallel: 4 }
    }
}

/// Sizes in bytes, and counts. Readers need not know the values of the writer.
#[derive(Clone, Copy, Debug)]
pub struct ObjectSizes {
    /// The bytes of the log in a segment.
    pub segment: u64,
    /// A page of records, which is the unit of a read.
    pub page: usize,
    /// Shorter pages are not compressed.
    pub compressed_from: usize,
    /// The pages in memory.
    pub cache: usize,
    /// This many tails are replaced by a segment, even if it is short.
    pub tails: usize,
    /// This many segments get an index, even if their log file is not full.
    pub segments: usize,
}

impl ObjectSizes {
    /// A page that several queues share, or a page of a table.
    pub(crate) fn small_page(self) -> usize {
        self.page / 8
    }
}

impl Default for ObjectSizes {
    fn default() -> Self {
        Self {
            segment: 16 << 20,
            page: 256 << 10,
            compressed_from: 256,
            cache: 32 << 20,
            tails: 64,
            segments: 256,
        }
    }
}

/// The broker whose log is copied.
pub trait UploadSource: Send + Sync {
    fn is_master(&self) -> bool;
    /// The broker's state needs no record before this physical offset: the tables, and all messages
    /// that wait. Reads the disk.
    fn needed_from(&self) -> u64;
    /// The longest `reserve.time` of all topics in milliseconds; 0 if there is none.
    fn longest_reserve_ms(&self) -> i64;
}
