//! Finds bytes in short texts, such as header fields and properties.
//!
//! The library `memchr` is faster for long texts. For a few bytes, its call costs more than the
//! search.

/// The position of the first byte that is one of `wanted`. Compares eight bytes at a time.
#[inline]
pub(crate) fn first_of<const N: usize>(wanted: [u8; N], bytes: &[u8]) -> Option<usize> {
    const BYTE_LOW_BITS: u64 = 0x0101_0101_0101_0101;
    const BYTE_HIGH_BITS: u64 = 0x8080_8080_8080_8080;
    // Sets the highest bit of each byte that is zero. Only the result for the first one is reliable.
    let zeros = |word: u64| word.wrapping_sub(BYTE_LOW_BITS) & !word & BYTE_HIGH_BITS;
    let mut rest = bytes;
    while let Some((chunk, after)) = rest.split_first_chunk::<8>() {
        let word = u64::from_le_bytes(*chunk);
        let found = wanted
            .iter()
            .fold(0, |all, byte| all | zeros(word ^ (BYTE_LOW_BITS * u64::from(*byte))));
        if found != 0 {
            return Some(bytes.len() - rest.len() + found.trailing_zeros() as usize / 8);
        }
        rest = after;
    }
    let at = rest.iter().position(|byte| wanted.iter().any(|wanted| wanted == byte))?;
    Some(bytes.len() - rest.len() + at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_wanted_byte_is_found_at_every_position() {
        skua_seeds::each(20, |seed| {
            let mut random = skua_seeds::Random(seed);
            for len in (0..40).cycle().take(1000) {
                let alphabet = [0, 0, 1, 2, 3, 3, 0x7f, 0x80, 0x81, 0x82, 0xff, b'a'];
                let bytes: Vec<u8> = (0..len).map(|_| *random.pick(&alphabet)).collect();
                let first = |wanted: &[u8]| bytes.iter().position(|byte| wanted.contains(byte));
                assert_eq!(first_of([2], &bytes), first(&[2]));
                assert_eq!(first_of([1, 2], &bytes), first(&[1, 2]));
            }
        });
    }
}
