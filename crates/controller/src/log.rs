//! The table in a store, whose commit log is the Raft log of the controllers.
//!
//! Each record is one whole row, so the last record of a broker name counts. From time to time the
//! leader writes all rows again. Every record names the start of the last complete copy, and each
//! controller deletes its files before that start.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skua_protocol::names::CONTROLLER_TOPIC;
use skua_protocol::record::{NewRecord, Record};
use skua_protocol::{Millis, PhysicalOffset, QueueId, json};
use skua_store::{
    AppendError, DiskError, FileSize, ReadLimits, RetentionPolicy, Store, StoreOptions,
};

use crate::{BrokerSet, BrokerSetChange, BrokerSetTable};

const QUEUE_ID: QueueId = QueueId(0);
/// Bytes of a file. The longest row has less than a tenth of that.
const LOG_FILE_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("record {0} of the controller's log is missing or damaged")]
    Damaged(u64),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// The body of a record.
#[derive(Serialize, Deserialize)]
struct BrokerSetRecord {
    /// The records from this queue offset on contain the whole table.
    start: u64,
    name: String,
    set: Option<BrokerSet>,
}

/// The leader's access to the log.
pub struct ControllerLog {
    store: Arc<Store>,
    start: u64,
    /// The queue offset of the next record.
    next: u64,
    /// The physical offset of the record `start`.
    start_at: PhysicalOffset,
}

impl ControllerLog {
    /// The options of a controller's store in the folder `root`.
    pub fn store_options(root: &Path) -> StoreOptions {
        StoreOptions {
            commit_log_file_size: FileSize::Exactly(LOG_FILE_BYTES),
            consume_queue_file_size: FileSize::Exactly(20 * 4096),
            window_bytes: LOG_FILE_BYTES,
            open_files: 32,
            // No file expires before `delete_old_files`, and a full disk deletes no needed file.
            retention: RetentionPolicy { delete_hours: Vec::new(), ..retention() },
            ..StoreOptions::new(root)
        }
    }

    /// Lets the store delete its files as soon as the table does not need them.
    pub fn delete_old_files(store: &Arc<Store>) {
        let weak = Arc::downgrade(store);
        store.keep_needed(Box::new(move || {
            let log = weak.upgrade().and_then(|store| Self::at_end(store).ok());
            Some(log.map_or(PhysicalOffset(0), |log| log.start_at))
        }));
        store.set_retention(retention());
    }

    /// Reads the table. All records must be confirmed and dispatched. May wait for the disk.
    pub fn open(store: Arc<Store>) -> Result<(Self, BrokerSetTable), LogError> {
        let log = Self::at_end(store)?;
        let mut table = BrokerSetTable::new();
        for offset in log.start..log.next {
            match read(&log.store, offset)?.0 {
                BrokerSetRecord { name, set: Some(set), .. } => table.insert(name, set),
                BrokerSetRecord { name, set: None, .. } => table.remove(&name),
            };
        }
        Ok((log, table))
    }

    fn at_end(store: Arc<Store>) -> Result<Self, LogError> {
        let next = store.end_of_queue(CONTROLLER_TOPIC, QUEUE_ID)?.0;
        let Some(last) = next.checked_sub(1) else {
            return Ok(Self { store, start: 0, next, start_at: PhysicalOffset(0) });
        };
        let start = read(&store, last)?.0.start;
        let start_at = read(&store, start)?.1;
        Ok(Self { store, start, next, start_at })
    }

    /// Appends the changes that have led to `table`. The caller must dispatch them. After an error
    /// the log may lack some of them, so the table must be read again.
    pub fn append(
        &mut self,
        changes: &[BrokerSetChange],
        table: &BrokerSetTable,
        now: Millis,
    ) -> Result<(), LogError> {
        for change in changes {
            self.write(&change.name, change.set.as_ref(), now)?;
        }
        let end = self.store.appended();
        let is_mostly_old = self.next - self.start > 2 * table.len() as u64;
        if is_mostly_old && end.0 - self.start_at.0 > LOG_FILE_BYTES {
            let start = self.next;
            for (name, set) in table {
                self.write(name, Some(set), now)?;
            }
            // Only later records name the new start, because this copy may be cut off in the middle.
            (self.start, self.start_at) = (start, end);
        }
        Ok(())
    }

    fn write(&mut self, name: &str, set: Option<&BrokerSet>, now: Millis) -> Result<(), LogError> {
        let body = json::to_vec(&BrokerSetRecord {
            start: self.start,
            name: name.into(),
            set: set.cloned(),
        });
        let empty = NewRecord::own(CONTROLLER_TOPIC, QUEUE_ID, SocketAddr::from(([0; 4], 0)), now);
        let receipt = self.store.append_only(&NewRecord { body: &body, ..empty }, now)?;
        self.next = receipt.queue_offset.0 + 1;
        Ok(())
    }
}

fn retention() -> RetentionPolicy {
    RetentionPolicy {
        delete_hours: (0..24).collect(),
        reserved_ms: 0,
        max_used_percent: 100,
        forcible_percent: 100,
        refuse_percent: 100,
        forcible: false,
        protect_unconsumed: true,
        ..RetentionPolicy::default()
    }
}

fn read(store: &Store, offset: u64) -> Result<(BrokerSetRecord, PhysicalOffset), LogError> {
    let one = ReadLimits { max_messages: 1 };
    let read = store.read(CONTROLLER_TOPIC, QUEUE_ID, offset as i64, one, &mut |_| true);
    // The store skips damaged records, but a table without one of them would be wrong.
    let record = Record::parse_with(&read.body, true).ok();
    let record = record.filter(|record| record.queue_offset() == offset as i64);
    let record = record.ok_or(LogError::Damaged(offset))?;
    let row = json::from_trusted(record.body()).map_err(|_| LogError::Damaged(offset))?;
    Ok((row, PhysicalOffset(record.physical_offset() as u64)))
}
