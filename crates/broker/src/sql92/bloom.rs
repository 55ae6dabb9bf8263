//! Bit maps in the entries of consume queues. They say which groups' filters match the message.
//! Each group has some bits of the map, chosen by a hash (Java: `BloomFilter`).
//!
//! ```text
//! k = ceil(log2(1 / error rate))                     bits of a group
//! m = n * log2(1 / error rate) * log2(e), up to 8s   bits of the map, for n groups
//! bit i of the map is bit i % 8 of byte i / 8, counted from the least
//! ```

use serde::{Deserialize, Serialize};
use skua_protocol::Millis;

/// The size of the bit maps. It must stay the same for the whole life of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BloomFilter {
    bits: i32,
    hashes: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BloomError {
    #[error("an error rate of {0} % is not between 1 and 99")]
    ErrorRate(i32),
    #[error("{0} consumers are not between 1 and {max}", max = CONSUMERS_MAX)]
    Consumers(i32),
}

/// Maximum number of consumers for which a map may be made. The map then has 960 KB for each entry, which is
/// more than anybody needs.
pub(crate) const CONSUMERS_MAX: i32 = 1 << 20;

/// The bits of a group (Java: `BloomFilterData`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BloomBits {
    /// The number of bits in the map for which these were computed.
    pub bit_num: i32,
    pub bit_pos: Vec<i32>,
}

/// Reads the result of a group's filter from a bit map.
#[derive(Clone, Debug)]
pub struct GroupBitMapFilter {
    pub bloom: BloomFilter,
    pub bits: BloomBits,
    /// Maps of older messages do not include this filter.
    pub born_time: Millis,
}

impl GroupBitMapFilter {
    /// Whether a message may match. Only then its properties must be read.
    pub(crate) fn may_match(&self, store_time: Millis, bit_map: &[u8]) -> bool {
        store_time <= self.born_time || self.bloom.may_have(bit_map, &self.bits)
    }
}

impl BloomFilter {
    /// From `maxErrorRateOfBloomFilter`, in percent, and `expectConsumerNumUseFilter`.
    pub fn new(error_rate: i32, consumers: i32) -> Result<Self, BloomError> {
        if !(1..100).contains(&error_rate) {
            return Err(BloomError::ErrorRate(error_rate));
        }
        if !(1..=CONSUMERS_MAX).contains(&consumers) {
            return Err(BloomError::Consumers(consumers));
        }
        // Compute in the same steps as Java, so that rounding has the same result.
        let log = |base: f64, value: f64| value.ln() / base.ln();
        let rate = f64::from(error_rate) / 100.0;
        let hashes = log(0.5, rate).ceil();
        let bits = f64::from(consumers) * log(2.0, 1.0 / rate) * log(2.0, std::f64::consts::E);
        let bits = 8.0 * (bits.ceil() / 8.0).ceil();
        Ok(Self { bits: bits as i32, hashes: hashes as i32 })
    }

    /// The bits of a group's subscription to a topic.
    pub(crate) fn bits_of(self, group: &str, topic: &str) -> BloomBits {
        let hash = murmur3(format!("{group}#{topic}").as_bytes());
        let (first, second) = (hash as i32, (hash >> 32) as i32);
        let bit = |i: i32| {
            let hash = first.wrapping_add(i.wrapping_mul(second));
            (if hash < 0 { !hash } else { hash }) % self.bits
        };
        BloomBits { bit_num: self.bits, bit_pos: (1..=self.hashes).map(bit).collect() }
    }

    /// Whether the bits were computed for maps of this size.
    pub(crate) fn fits(self, bits: &BloomBits) -> bool {
        bits.bit_num == self.bits
            && bits.bit_pos.len() as i32 == self.hashes
            && bits.bit_pos.iter().all(|bit| (0..self.bits).contains(bit))
    }

    pub(crate) fn empty_map(self) -> Vec<u8> {
        vec![0; self.bits as usize / 8]
    }

    /// Sets a group's bits. Does nothing if they were computed for another size.
    pub(crate) fn set(self, map: &mut [u8], bits: &BloomBits) {
        if self.is_for(map, bits) {
            for &bit in &bits.bit_pos {
                map[bit as usize / 8] |= 1 << (bit % 8);
            }
        }
    }

    /// Whether the group's filter may match. True if the sizes differ, because then the map says
    /// nothing.
    pub(crate) fn may_have(self, map: &[u8], bits: &BloomBits) -> bool {
        !self.is_for(map, bits)
            || bits.bit_pos.iter().all(|&bit| map[bit as usize / 8] & 1 << (bit % 8) != 0)
    }

    fn is_for(self, map: &[u8], bits: &BloomBits) -> bool {
        self.fits(bits) && map.len() * 8 == self.bits as usize
    }
}

/// The first half of MurmurHash3 in its 128-bit variant for x64, with seed 0 (Java: Guava's
/// `murmur3_128`).
fn murmur3(bytes: &[u8]) -> u64 {
    const MURMUR3_C1: u64 = 0x87c3_7b91_1142_53d5;
    const MURMUR3_C2: u64 = 0x4cf5_ad43_2745_937f;
    let mix1 = |k: u64| k.wrapping_mul(MURMUR3_C1).rotate_left(31).wrapping_mul(MURMUR3_C2);
    let mix2 = |k: u64| k.wrapping_mul(MURMUR3_C2).rotate_left(33).wrapping_mul(MURMUR3_C1);
    let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |k, &byte| k << 8 | u64::from(byte));

    let (mut h1, mut h2) = (0u64, 0u64);
    let blocks = bytes.chunks_exact(16);
    let tail = blocks.remainder();
    for block in blocks {
        h1 ^= mix1(word(&block[..8]));
        h1 = h1.rotate_left(27).wrapping_add(h2).wrapping_mul(5).wrapping_add(0x52dc_e729);
        h2 ^= mix2(word(&block[8..]));
        h2 = h2.rotate_left(31).wrapping_add(h1).wrapping_mul(5).wrapping_add(0x3849_5ab5);
    }
    h1 ^= mix1(word(&tail[..tail.len().min(8)]));
    h2 ^= mix2(word(&tail[tail.len().min(8)..]));
    h1 ^= bytes.len() as u64;
    h2 ^= bytes.len() as u64;
    h1 = h1.wrapping_add(h2);
    h2 = h2.wrapping_add(h1);
    finish(h1).wrapping_add(finish(h2))
}

fn finish(mut k: u64) -> u64 {
    k = (k ^ k >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
    k = (k ^ k >> 33).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    k ^ k >> 33
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computed with Java 5.5's `BloomFilter.createByFn(rate, consumers)` for `group#topic`.
    #[test]
    fn bits_are_those_of_java() {
        let cases = [
            (20, 32, 112, "CG_sql", "TopicA", vec![105, 88, 26]),
            (20, 4, 16, "CG_sql", "TopicA", vec![9, 8, 10]),
            (1, 1, 16, "CG_sql", "TopicA", vec![9, 8, 10, 12, 1, 15, 2]),
            (20, 32, 112, "组", "主题", vec![38, 9, 19]),
            (10, 128, 616, "CG", "T", vec![168, 17, 482, 331]),
            (
                3,
                1000,
                7304,
                "%RETRY%g",
                "t_0123456789abcdef_0123456789abcdef",
                vec![175, 677, 2300, 1798, 6007, 6509],
            ),
        ];
        for (rate, consumers, bits, group, topic, expected) in cases {
            let bloom = BloomFilter::new(rate, consumers).expect("measures in range");
            assert_eq!(bloom.bits, bits, "{rate} % {consumers}");
            let found = bloom.bits_of(group, topic);
            assert_eq!(found, BloomBits { bit_num: bits, bit_pos: expected });
        }
    }

    #[test]
    fn measures_out_of_range_are_refused() {
        assert_eq!(BloomFilter::new(0, 32), Err(BloomError::ErrorRate(0)));
        assert_eq!(BloomFilter::new(100, 32), Err(BloomError::ErrorRate(100)));
        assert_eq!(BloomFilter::new(20, 0), Err(BloomError::Consumers(0)));
        assert!(BloomFilter::new(1, CONSUMERS_MAX).is_ok_and(|bloom| bloom.bits > 0));
    }

    #[test]
    fn a_map_has_the_groups_that_were_set_and_says_nothing_of_other_measures() {
        let bloom = BloomFilter::new(20, 32).expect("measures in range");
        let (a, b) = (bloom.bits_of("CG_sql", "TopicA"), bloom.bits_of("CG", "T"));
        let mut map = bloom.empty_map();
        bloom.set(&mut map, &a);
        assert_eq!((map.len(), map[3], map[11], map[13]), (14, 4, 1, 2));
        assert!(bloom.may_have(&map, &a));
        assert!(!bloom.may_have(&map, &b));
        assert!(bloom.may_have(&map[1..], &b));
        let strange = BloomBits { bit_num: 112, bit_pos: vec![1, 2, 112] };
        bloom.set(&mut map, &strange);
        assert!(bloom.may_have(&map, &strange));
    }
}
