//! Topics that were deleted, and where the log ended then. A slave copies this table.
//!
//! A slave has the same log as its master, but its queues still hold the messages of a deleted
//! topic. Without this table, a slave that becomes master would deliver these messages from a new
//! topic of the same name. Groups that elect their master have the deletions in their log.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use skua_protocol::sync::lock;
use skua_protocol::{PhysicalOffset, json};
use skua_store::DiskError;

use crate::files::{ConfigFile, LoadError, SaveError};

/// Name of the file under `config/`.
pub const FILE: &str = "deletedTopics.json";

/// By topic, the end of the log at its last deletion.
pub type Deletions = BTreeMap<String, u64>;

/// Why a slave did not empty the queues of deleted topics.
#[derive(Debug, thiserror::Error)]
pub enum EmptyError {
    #[error(transparent)]
    Queues(#[from] DiskError),
    #[error(transparent)]
    Save(#[from] SaveError),
}

pub(crate) struct DeletedTopics {
    file: ConfigFile,
    deletions: Mutex<Deletions>,
    changes: AtomicU64,
}

impl DeletedTopics {
    /// Reads the table for a log that ends at `log_end`. Drops deletions after that end, because
    /// the log was truncated since, and new records may come in the place of the old ones.
    pub fn open(file: ConfigFile, log_end: PhysicalOffset) -> Result<Self, LoadError> {
        let mut deletions = file.load(json::from_slice::<Deletions>)?.unwrap_or_default();
        let before = deletions.len();
        deletions.retain(|_, end| *end <= log_end.0);
        if deletions.len() < before
            && let Err(error) = file.save(|| json::to_vec(&deletions))
        {
            tracing::error!(%error, "deletions of topics that are not in the log any more stay");
        }
        Ok(Self { file, deletions: Mutex::new(deletions), changes: AtomicU64::new(0) })
    }

    /// A number that changes whenever the table does.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    pub fn all(&self) -> Deletions {
        lock(&self.deletions).clone()
    }

    /// Adds deletions and saves the table. Forgets those before `log_begin`, because the log has
    /// none of their messages.
    pub fn add(&self, new: Deletions, log_begin: PhysicalOffset) -> Result<(), SaveError> {
        let content = {
            let mut deletions = lock(&self.deletions);
            deletions.extend(new);
            deletions.retain(|_, end| *end > log_begin.0);
            json::to_vec(&*deletions)
        };
        self.changes.fetch_add(1, Ordering::SeqCst);
        self.file.save(|| content)
    }
}
