//! A map from names to shared values. Readers take no lock.
//!
//! Each shard is an immutable map in an `ArcSwap`. Writers replace the whole shard, under its
//! mutex. The map is for tables that every request reads and that seldom change.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use skua_protocol::by_name;
use skua_protocol::sync::lock;

/// More shards make changes of a large table cheaper, and cost readers nothing.
const SHARDS: usize = 32;

type Shard<V> = HashMap<Arc<str>, Arc<V>>;

/// The entries of a shard, and the lock for its writers.
type Slot<V> = (ArcSwap<Shard<V>>, Mutex<()>);

pub struct SwapMap<V> {
    shards: Box<[Slot<V>]>,
    /// Random, so that other processes choose other shards.
    seed: u64,
}

impl<V> Default for SwapMap<V> {
    fn default() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| (ArcSwap::default(), Mutex::new(()))).collect(),
            seed: RandomState::new().hash_one(0),
        }
    }
}

impl<V> SwapMap<V> {
    fn shard(&self, name: &str) -> &Slot<V> {
        // The remainder is always less than the number of shards.
        &self.shards[by_name::mix(self.seed, name) as usize % SHARDS]
    }

    pub fn get(&self, name: &str) -> Option<Arc<V>> {
        by_name::find(&self.shard(name).0.load(), name).cloned()
    }

    pub fn contains(&self, name: &str) -> bool {
        by_name::find(&self.shard(name).0.load(), name).is_some()
    }

    /// Sets the value of `name`, and returns the old one.
    pub fn insert(&self, name: &str, value: Arc<V>) -> Option<Arc<V>> {
        let (shard, writers) = self.shard(name);
        let _writing = lock(writers);
        let mut map = Shard::clone(&shard.load());
        let old = map.insert(name.into(), value);
        shard.store(Arc::new(map));
        old
    }

    /// The value of `name`. Creates it with `make` if there is none, and then returns true.
    pub fn get_or_insert_with(&self, name: &str, make: impl FnOnce() -> V) -> (Arc<V>, bool) {
        if let Some(there) = self.get(name) {
            return (there, false);
        }
        let (shard, writers) = self.shard(name);
        let _writing = lock(writers);
        if let Some(there) = shard.load().get(name) {
            return (there.clone(), false);
        }
        let made = Arc::new(make());
        let mut map = Shard::clone(&shard.load());
        map.insert(name.into(), made.clone());
        shard.store(Arc::new(map));
        (made, true)
    }

    pub fn remove(&self, name: &str) -> Option<Arc<V>> {
        let (shard, writers) = self.shard(name);
        let _writing = lock(writers);
        if !shard.load().contains_key(name) {
            return None;
        }
        let mut map = Shard::clone(&shard.load());
        let old = map.remove(name);
        shard.store(Arc::new(map));
        old
    }

    /// Visits all values, in any order.
    pub fn for_each(&self, mut visit: impl FnMut(&Arc<V>)) {
        for (shard, _) in &self.shards {
            shard.load().values().for_each(&mut visit);
        }
    }

    pub fn len(&self) -> usize {
        self.shards.iter().map(|(shard, _)| shard.load().len()).sum()
    }

    /// All names, sorted.
    pub fn names(&self) -> Vec<String> {
        self.entries().into_iter().map(|(name, _)| name.to_string()).collect()
    }

    /// All entries, sorted by name.
    pub fn entries(&self) -> Vec<(Arc<str>, Arc<V>)> {
        let mut all: Vec<_> = self
            .shards
            .iter()
            .flat_map(|(shard, _)| {
                let map = shard.load();
                map.iter().map(|(name, value)| (name.clone(), value.clone())).collect::<Vec<_>>()
            })
            .collect();
        all.sort_by(|(a, _), (b, _)| a.cmp(b));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_come_sorted_and_survive_changes() {
        let map = SwapMap::default();
        for name in ["b", "c", "a"] {
            map.insert(name, Arc::new(name.len()));
        }
        map.remove("c");
        let names: Vec<_> = map.entries().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["a".into(), "b".into()] as [Arc<str>; 2]);
        assert_eq!(map.len(), 2);
        assert!(map.get("c").is_none());
    }

    #[test]
    fn a_value_is_made_once() {
        let map = SwapMap::default();
        assert!(map.get_or_insert_with("x", || 1).1);
        let (value, made) = map.get_or_insert_with("x", || 2);
        assert_eq!((*value, made), (1, false));
    }
}
