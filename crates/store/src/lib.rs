//! Stores messages on disk in RocketMQ's file formats: commit log, consume queues, index, timer.
//!
//! [`Store`] is the entry point: append, read, wait until bytes are durable, find messages by
//! offset or time. The store starts no threads. The process gives it one for each
//! [`Worker`].
//!
//! Where to read on: `append.rs` and `commit_log.rs` store a message, `dispatch.rs` adds it to its
//! queue, `read.rs` serves consumers, `start_check.rs` and `recovery.rs` are what a start does,
//! `disk/` is the only access to files.

mod append;
mod checkpoint;
mod commit_log;
mod compaction;
mod config_files;
mod consume_queue;
mod damage;
pub mod disk;
mod dispatch;
mod error;
mod flush;
mod handles;
mod index;
pub mod inspect;
mod log_end;
mod multi_dispatch;
mod options;
mod read;
mod recovery;
mod replica;
mod retention;
mod scrub;
mod set_aside;
mod signal;
mod start_check;
mod store;
mod time;
mod timer;
mod torn;
mod unchecked;
mod walk;
mod watermark;

pub use append::{Receipt, note_appends};
pub use commit_log::{CHECKSUMS_FOLDER, Fetched, Healed, LOG_EXTENT_FILE, OtherCopies};
pub use config_files::ConfigFiles;
pub use consume_queue::{Entry, is_storable_topic};
pub use disk::{Disk, DiskError, RealDisk, WriteBy};
pub use dispatch::{Arrival, BitMap, SCHEDULE_TOPIC};
pub use error::{
    AppendError, Damage, DiskFull, Failure, FlushError, OpenError, ReadError, ReplicateError,
    Unconfirmed,
};
pub use flush::Flushed;
pub use index::{Found, KeyKind, KeyQuery};
pub use multi_dispatch::{MultiDispatch, is_lmq};
pub use options::{FileSize, FlushRules, IndexOptions, OnDamage, StoreOptions, TransferRules};
pub use read::{BitMapFilter, MoreFilters, Read, ReadLimits, ReadStatus, RecordFilter};
pub use recovery::Recovered;
pub use replica::{OnFlush, OnRound};
pub use retention::{DiskUse, NeededFrom, RetentionRules};
pub use scrub::{LogHealth, heal_log};
pub use set_aside::{REFILL_MARK, SetAsideError, aside_name, is_of_member, move_aside};
pub use signal::{Step, run_steps};
pub use start_check::{Obstacle, check_start, check_tables};
pub use store::{IMPORT_MARK, OnArrival, OnTimerDelivery, Store, Worker};
pub use time::Boundary;
pub use timer::{DueAction, TIMER_TOPIC, TimerCheckpoint, TimerOptions, TimerState, copy_timer};
pub use unchecked::UncheckedRecord;
pub use watermark::{Confirmed, EndedQueue, Epoch, LeadershipCheck};
