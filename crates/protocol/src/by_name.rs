//! Fast look-ups by name, for tables that every message needs.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

/// A map with up to this many entries is searched without a hash.
const LINEAR_SEARCH_MAX: usize = 4;

/// Like `map.get(name)`. Tables have many shards, so most maps are small. In a small map,
/// comparing all names costs less than the safe hash of the standard library.
#[inline]
pub fn find<'a, K: Borrow<str> + Hash + Eq, V>(
    map: &'a HashMap<K, V>,
    name: &str,
) -> Option<&'a V> {
    if map.len() > LINEAR_SEARCH_MAX || map.capacity() > 4 * LINEAR_SEARCH_MAX {
        return map.get(name);
    }
    map.iter().find(|(key, _)| (*key).borrow() == name).map(|(_, value)| value)
}

/// A fast hash that chooses a shard or a place in a cache. Clients can construct names with equal
/// hashes, so it must not be the only hash of a table.
#[inline]
pub fn mix(seed: u64, name: &str) -> u64 {
    // 2^64 divided by the golden ratio (Knuth, The Art of Computer Programming 3, 6.4).
    const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let (words, rest) = name.as_bytes().as_chunks::<8>();
    let last = rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let words = words.iter().map(|word| u64::from_le_bytes(*word)).chain([last]);
    words.fold(seed ^ name.len() as u64, |mixed, word| {
        let mixed = (mixed ^ word).wrapping_mul(HASH_MULTIPLIER);
        mixed ^ (mixed >> 32)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_small_and_large_maps() {
        let mut map = HashMap::new();
        for last in 0..3 * LINEAR_SEARCH_MAX {
            assert_eq!(find(&map, &last.to_string()), None);
            map.insert(last.to_string(), last);
            assert!((0..=last).all(|number| find(&map, &number.to_string()) == Some(&number)));
        }
    }
}
