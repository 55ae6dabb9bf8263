//! Copies the commit log to an object store, reads old messages there, and restores brokers.
//!
//! The objects form a chain: each name has the checksum of the whole log before and after the object.
//! So a broker finds its own objects by comparing them with its log, and two different logs never
//! write the same name. `docs/inside/object-store.md` has the design and the formats.
//!
//! [`TieredStore`] serves a broker's reads, [`UploadWorker`] keeps the bucket up to date, and [`Backup`] is
//! for tools. They reach the world only through [`Bucket`] and [`TieredRuntime`].

mod accepted_loss;
mod backup;
mod bucket;
mod buffer;
mod cache;
mod catalog;
mod chain;
mod claim;
mod cleaner;
mod deleted_topic;
mod deletion_guard;
mod error;
mod generation;
mod index;
mod lookup;
mod name;
mod object;
mod objects;
mod options;
mod ownership;
mod read_ahead;
mod restore;
mod restore_plan;
mod retention;
mod segment;
mod tiered_store;
mod uploader;

pub use accepted_loss::LostRange;
pub use backup::Backup;
pub use bucket::{Bucket, BucketError, ListedObject, ListedPage, TieredRuntime};
pub use cache::PinnedPages;
pub use catalog::TieredQueue;
pub use deleted_topic::{ErasureReport, TopicDeletion};
pub use error::TieredError;
pub use generation::BackupGeneration;
pub use lookup::Message;
pub use options::{
    ObjectSizes, SnapshotPosition, TieredOptions, ToolOptions, TopicChange, TopicChanges,
    UploadSource,
};
pub use restore::{RestoreStep, RestoreTarget};
pub use restore_plan::RestorePlan;
pub use tiered_store::{MissingStart, PendingRead, TieredStore, check_switched_off};
pub use uploader::UploadWorker;
