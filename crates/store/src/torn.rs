//! Detects torn records where no checksum does.
//!
//! The CRC of a record covers only its body. A power cut may lose sectors that contain its
//! properties, and these bytes are then zero. Therefore the store refuses properties with many zero
//! bytes in a row or with any at the end, and recovery treats such records as torn.

use skua_protocol::record::Record;

/// A disk writes a sector as a whole or not at all.
const SECTOR_SIZE: u64 = 512;
/// Fewer zeros than this in a row are allowed in properties.
const TORN_WRITE_ZEROS_MIN: usize = 8;

/// Returns the length of the longest run of zero bytes in `properties` if it is not allowed.
pub(crate) fn forbidden_zeros(properties: &[u8]) -> Option<usize> {
    // The search does not stop at the first zero, so that the compiler checks many bytes at a time.
    if properties.iter().fold(u8::MAX, |least, byte| least.min(*byte)) > 0 {
        return None;
    }
    let last = properties.iter().rev().take_while(|byte| **byte == 0).count();
    if last > 0 {
        return Some(last);
    }
    let runs = properties.chunk_by(|a, b| *a == 0 && *b == 0);
    let longest = runs.filter(|run| run[0] == 0).map(<[u8]>::len).max()?;
    (longest >= TORN_WRITE_ZEROS_MIN).then_some(longest)
}

/// Returns true if the properties end with zeros, or if all their bytes in one sector are zero.
pub(crate) fn has_lost_sector(record: &Record<'_>, position: u64) -> bool {
    let mut properties = record.properties().encoded();
    if properties.len() >= TORN_WRITE_ZEROS_MIN && properties.ends_with(&[0; TORN_WRITE_ZEROS_MIN])
    {
        return true;
    }
    let mut at = position + (record.size() - properties.len()) as u64;
    while !properties.is_empty() {
        let here = properties.len().min((SECTOR_SIZE - at % SECTOR_SIZE) as usize);
        let (part, rest) = properties.split_at(here);
        // The last sector may contain only a few bytes of the properties.
        if (part.len() >= TORN_WRITE_ZEROS_MIN || rest.is_empty())
            && part.iter().all(|byte| *byte == 0)
        {
            return true;
        }
        at += here as u64;
        properties = rest;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::forbidden_zeros;

    #[test]
    fn a_few_zeros_are_nothing_and_eight_in_a_row_are_too_many() {
        assert_eq!(forbidden_zeros(b"TAGS\x01a\x02"), None);
        assert_eq!(forbidden_zeros(b"\0\0\0\0\0\0\0x\0\0\0\0\0\0\0x"), None);
        assert_eq!(
            forbidden_zeros(b"x\0\0"),
            Some(2),
            "what follows a cut sector cannot be told from it"
        );
        assert_eq!(forbidden_zeros(b"a\0\0\0\0\0\0\0\0b"), Some(8));
    }
}
