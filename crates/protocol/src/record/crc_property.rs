//! The checksum of a whole record, which is the last of its properties.
//!
//! ```text
//! | "__CRC32#" | 0x01 | 10 decimal digits in reverse order | 0x02 |
//! ```
//! The checksum covers all bytes before this property (Java: `MessageDecoder.createCrc32`,
//! `enabledAppendPropCRC`).

use super::{RecordError, body_crc};
use crate::properties::{CRC32, NAME_VALUE_SEPARATOR, PROPERTY_SEPARATOR, append};

const CRC_DIGITS: usize = 10;
const CRC_DIGITS_POSITION: usize = CRC32.len() + 1;
/// The length of the property in bytes.
pub(crate) const CRC_PROPERTY_LEN: usize = CRC_DIGITS_POSITION + CRC_DIGITS + 1;

/// Appends the property, without its value yet, to encoded properties.
pub fn reserve_seal(properties: &mut Vec<u8>) {
    append(properties, CRC32, "0000000000");
}

/// Computes the value of the property, which [`reserve_seal`] has appended last.
///
/// # Panics
///
/// If `record` is shorter than the property.
pub fn seal(record: &mut [u8]) {
    let (content, property) = record.split_at_mut(record.len() - CRC_PROPERTY_LEN);
    let mut crc = body_crc(content);
    for digit in &mut property[CRC_DIGITS_POSITION..CRC_DIGITS_POSITION + CRC_DIGITS] {
        *digit = b'0' + (crc % 10) as u8;
        crc /= 10;
    }
}

/// Compares the record with its checksum. `None` if it has no checksum.
pub fn check_seal(record: &[u8]) -> Option<Result<(), RecordError>> {
    let (content, property) =
        record.split_at_checked(record.len().checked_sub(CRC_PROPERTY_LEN)?)?;
    let (name, digits) = property.split_at(CRC_DIGITS_POSITION);
    let (digits, end) = digits.split_at(CRC_DIGITS);
    let is_seal = name.strip_prefix(CRC32.as_bytes()) == Some(&[NAME_VALUE_SEPARATOR])
        && end == [PROPERTY_SEPARATOR];
    if !is_seal || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let value = |sum: u64, digit: &u8| sum * 10 + u64::from(digit - b'0');
    let stored = digits.iter().rev().fold(0, value) as u32;
    let computed = body_crc(content);
    Some(if stored == computed {
        Ok(())
    } else {
        Err(RecordError::PropertyCrc { stored, computed })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_record_checks_and_every_flipped_bit_shows() {
        let mut record = b"something like a record".to_vec();
        let plain = record.clone();
        reserve_seal(&mut record);
        assert_eq!(record.len() - plain.len(), CRC_PROPERTY_LEN + 1, "and the separator before");
        seal(&mut record);
        assert_eq!(check_seal(&record), Some(Ok(())));
        for at in 0..plain.len() {
            let mut flipped = record.clone();
            flipped[at] ^= 1;
            assert!(matches!(check_seal(&flipped), Some(Err(RecordError::PropertyCrc { .. }))));
        }
        assert_eq!(check_seal(&plain), None);
        assert_eq!(check_seal(b""), None);
    }
}
