//! Stores messages on disk in RocketMQ's file formats: commit log, consume queues, index, timer.
//!
//! [`Store`] is the entry point: append, read, wait until bytes are durable, find messages by
//! offset or time. The store starts no threads. The process gives it one for each
//! [`Worker`].
//!
//! `store/` has the methods of [`Store`]. The other modules are its parts, and do not know it.
//!
//! Where to read on: `store/append.rs` and `commit_log.rs` store a message, `dispatch.rs` adds it to
//! its queue, `store/read.rs` serves consumers, `start_check.rs` and `recovery.rs` are what a start
//! does, `disk/` is the only access to files.

mod checkpoint;
mod commit_log;
mod config_files;
mod consume_queue;
mod damage;
pub mod disk;
mod dispatch;
mod error;
mod file_names;
mod file_walk;
mod flush;
mod handles;
mod index;
pub mod inspect;
mod log_end;
mod multi_dispatch;
mod next_start;
mod options;
mod other_copies;
mod preparation;
mod record_check;
mod recovery;
mod retention;
mod rocksdb;
mod set_aside;
mod signal;
mod start_check;
mod store;
mod timer;
mod torn;
mod watermark;

pub use commit_log::{Healed, LogHealth};
pub use config_files::ConfigFiles;
pub use consume_queue::{Entry, OnLoad};
pub use disk::{Disk, DiskError, RealDisk, WriteBy};
pub use dispatch::{Arrival, BitMap};
pub use error::{
    AppendError, Damage, DiskFull, Failure, FlushError, Obstacle, OpenError, ReadError,
    ReplicateError, Unconfirmed,
};
pub(crate) use file_names::is_storable_topic;
pub use file_names::{IMPORT_MARKER_FILE, can_have_queues};
pub use flush::Flushed;
pub use index::{Found, KeyKind, KeyQuery};
pub use log_end::{OnFlush, OnRound};
pub use multi_dispatch::{MultiDispatch, is_lmq};
pub use next_start::{LAST_RUN_FILE, USE_FILES_MARKER, has_noted_loss, note_possible_loss};
pub use options::{
    FileSize, FlushRules, IndexOptions, OnDamage, StoreOptions, TimerOptions, TransferRules,
};
pub use other_copies::{Fetched, OtherCopies};
pub use preparation::{InRocksDb, OpenPop, PREPARED_FILE, Preparation, TableLayout, TableVersions};
pub use recovery::Recovered;
pub use retention::RetentionRules;
pub use set_aside::{REFILL_MARKER_FILE, SetAsideError, aside_name, is_of_member, move_aside};
pub use signal::{Step, run_steps};
pub use skua_protocol::names::SCHEDULE_TOPIC;
pub use start_check::{check_start, check_tables};
pub use store::append::{Receipt, note_appends};
pub use store::read::{BitMapFilter, MoreFilters, Read, ReadLimits, ReadStatus, RecordFilter};
pub use store::retention::{DiskUse, ExpiryWatcher, NeededFrom};
pub use store::scrub::heal_log;
pub use store::time::Boundary;
pub use store::unchecked::UncheckedRecord;
pub use store::watermark::EndedQueue;
pub use store::{OnArrival, OnTimerDelivery, QueueEntries, Store, Worker};
pub use timer::{DueAction, TIMER_TOPIC, TimerCheckpoint, TimerState, copy_timer};
pub use watermark::{Confirmed, Epoch, LeadershipCheck};
