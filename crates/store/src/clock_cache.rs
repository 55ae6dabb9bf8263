//! A table with a limited number of entries, for open files and for blocks of the log.

use std::collections::HashMap;
use std::hash::Hash;

/// Evicts by the clock algorithm: the hand evicts an entry that was not used since its last round.
#[derive(Debug)]
pub(crate) struct ClockCache<K, V> {
    capacity: usize,
    slots: Vec<CacheSlot<K, V>>,
    /// The position of each key in `slots`.
    index: HashMap<K, usize>,
    hand: usize,
}

#[derive(Debug)]
struct CacheSlot<K, V> {
    key: K,
    value: V,
    used: bool,
}

impl<K: Copy + Eq + Hash, V> ClockCache<K, V> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { capacity: capacity.max(1), slots: Vec::new(), index: HashMap::new(), hand: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Unlike [`get`](Self::get), this does not count as a use.
    pub(crate) fn contains(&self, key: K) -> bool {
        self.index.contains_key(&key)
    }

    pub(crate) fn get(&mut self, key: K) -> Option<&V> {
        let slot = &mut self.slots[*self.index.get(&key)?];
        slot.used = true;
        Some(&slot.value)
    }

    /// Returns the value that is replaced or evicted.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let slot = CacheSlot { key, value, used: true };
        let at = match self.index.get(&key).copied() {
            Some(at) => at,
            None if self.slots.len() < self.capacity => {
                self.index.insert(key, self.slots.len());
                self.slots.push(slot);
                return None;
            }
            None => {
                let at = self.next_unused();
                self.index.remove(&self.slots[at].key);
                self.index.insert(key, at);
                at
            }
        };
        Some(std::mem::replace(&mut self.slots[at], slot).value)
    }

    pub(crate) fn remove(&mut self, key: K) {
        if let Some(at) = self.index.remove(&key) {
            self.slots.swap_remove(at);
            if let Some(moved) = self.slots.get(at) {
                self.index.insert(moved.key, at);
            }
        }
    }

    pub(crate) fn remove_if(&mut self, is_gone: impl Fn(&K) -> bool) {
        let keys: Vec<_> = self.index.keys().copied().filter(is_gone).collect();
        for key in keys {
            self.remove(key);
        }
    }

    pub(crate) fn evict_half(&mut self) {
        let kept = self.slots.len() / 2;
        while self.slots.len() > kept {
            let at = self.next_unused();
            self.remove(self.slots[at].key);
        }
    }

    fn next_unused(&mut self) -> usize {
        loop {
            let at = self.hand % self.slots.len();
            self.hand = at + 1;
            if !std::mem::replace(&mut self.slots[at].used, false) {
                return at;
            }
        }
    }
}
