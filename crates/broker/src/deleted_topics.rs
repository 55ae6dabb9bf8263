//! Topics that were deleted, and where the log ended then.
//!
//! The log still has their messages. Without this table, a broker that rebuilds its queues would
//! deliver these messages from a new topic of the same name. The table is filled from the log.

use std::collections::BTreeMap;
use std::sync::Mutex;

use skua_protocol::sync::lock;
use skua_protocol::{PhysicalOffset, json};

use crate::files::{ConfigFile, LoadError, SaveError};

/// Name of the file under `config/`.
pub const FILE: &str = "deletedTopics.json";

/// By topic, the end of the log at its last deletion.
pub type Deletions = BTreeMap<String, u64>;

pub(crate) struct DeletedTopics {
    file: ConfigFile,
    deletions: Mutex<Deletions>,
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
        Ok(Self { file, deletions: Mutex::new(deletions) })
    }

    /// Adds deletions and saves the table. Forgets those before `log_begin`, because the log has
    /// none of their messages.
    pub fn add(&self, new: Deletions, log_begin: PhysicalOffset) -> Result<(), SaveError> {
        {
            let mut deletions = lock(&self.deletions);
            deletions.extend(new);
            deletions.retain(|_, end| *end > log_begin.0);
        }
        self.file.save(|| json::to_vec(&*lock(&self.deletions)))
    }
}
