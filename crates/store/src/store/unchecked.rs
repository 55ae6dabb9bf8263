//! Records that were found by their physical offset or by a key.

use bytes::Bytes;
use skua_protocol::QueueId;
use skua_protocol::record::Record;

use super::Store;
use crate::disk::BlockingMode;
use crate::error::ReadError;

/// A record whose topic access control has not checked yet.
///
/// Access control checks the topics that a request names. But an offset, an id or a key can lead to a
/// record of another topic. So the reader must say who gets the record before it gets the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UncheckedRecord(Bytes);

impl UncheckedRecord {
    pub fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Returns the bytes for the broker's own work. Clients must not get them.
    pub fn for_broker(self) -> Bytes {
        self.0
    }

    /// Returns the bytes for the sender of a request if `check` accepts the record. `None` if the bytes
    /// are not a record.
    pub fn for_sender<E>(
        self,
        check: impl FnOnce(&Record<'_>) -> Result<(), E>,
    ) -> Result<Option<Bytes>, E> {
        let Ok(record) = Record::parse(&self.0) else { return Ok(None) };
        check(&record)?;
        Ok(Some(self.0))
    }
}

impl Store {
    /// Returns true if the store itself wrote this record, and its topic was not deleted since.
    /// A client can send a body that looks like a record, and then name its offset.
    pub fn has_written(&self, found: &UncheckedRecord) -> Result<bool, ReadError> {
        self.is_in_place(found, BlockingMode::ForDisk)
    }

    /// With [`BlockingMode::Never`], false may also mean that the answer needs the disk.
    pub(crate) fn is_in_place(
        &self,
        found: &UncheckedRecord,
        wait: BlockingMode,
    ) -> Result<bool, ReadError> {
        let Ok(record) = Record::parse(&found.0) else { return Ok(false) };
        let (offset, dispatched) = (record.physical_offset() as u64, self.dispatched().0);
        if offset >= dispatched {
            // There is no queue entry yet, so the sizes of the records before it must lead here.
            let Some(file) = self.log.file_of(offset) else { return Ok(false) };
            let (mut at, mut size) = (dispatched.max(file), Vec::new());
            while at < offset {
                size.clear();
                self.log.read_into(at, 4, wait, &mut size)?;
                match size.first_chunk().map_or(0, |size| u32::from_be_bytes(*size)) {
                    0 => return Ok(false),
                    size => at += u64::from(size),
                }
            }
            return Ok(at == offset);
        }
        let (id, index) = (QueueId(record.queue_id() as u32), record.queue_offset() as u64);
        let queue = if wait == BlockingMode::Never {
            self.queues.get_loaded(record.topic(), id)
        } else {
            self.queues.existing(record.topic(), id)?
        };
        let Some(queue) = queue.filter(|queue| index >= queue.min()) else { return Ok(false) };
        let entry = self.queues.entry(&queue, index, wait)?;
        Ok(entry.is_some_and(|entry| entry.physical_offset.0 == offset))
    }
}
