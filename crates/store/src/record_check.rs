//! Checks bytes of the log that may be a torn record, or no record.

use skua_protocol::record::{self, Record, RecordError};

use crate::file_names::is_storable_topic;
use crate::torn;

/// A size above this is damage: it is more than any useful maximum message size.
pub(crate) const RECORD_LEN_MAX: usize = 256 << 20;

/// How much a record must be checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValidationLevel {
    /// The store wrote the record since it was opened, so its checksums need no check.
    Trusted,
    /// The bytes may be a torn record, or no record.
    Check(CrcChecks),
}

/// Which checksums must be right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CrcChecks {
    /// Check the checksum of the body (`checkCRCOnRecover`).
    pub crc: bool,
    /// Check the checksum of the whole record, if it has one.
    pub seal: bool,
    /// Every record must have that checksum (`forceVerifyPropCRC`).
    pub seal_is_there: bool,
}

impl CrcChecks {
    pub(crate) fn check(self, record: &Record<'_>) -> Result<(), RecordError> {
        if !self.crc {
            return Ok(());
        }
        record.check_crc()?;
        match record::check_seal(record.bytes()) {
            Some(checked) if self.seal => checked,
            None if self.seal_is_there => Err(RecordError::NoPropertyCrc),
            _ => Ok(()),
        }
    }
}

/// Parses the record that was stored at `position`, and checks it as `trust` demands.
pub(crate) fn check(
    bytes: &[u8],
    position: u64,
    trust: ValidationLevel,
) -> Result<Record<'_>, RecordError> {
    let record = Record::parse(bytes)?;
    let ValidationLevel::Check(checks) = trust else { return Ok(record) };
    checks.check(&record)?;
    // The CRC may cover only the body. These checks detect most torn records.
    let in_place = u64::try_from(record.physical_offset()) == Ok(position);
    if !in_place
        || record.store_timestamp().0 <= 0
        || !is_storable_topic(record.topic())
        || torn::has_lost_sector(&record, position)
    {
        let size = record.size();
        return Err(RecordError::BadLength { part: "the fixed part", length: 0, size });
    }
    Ok(record)
}
