//! A map from names to shared values. Readers take no lock.
//!
//! Each shard is an immutable map in an `ArcSwap`, and a change replaces one shard. The number of
//! shards grows with the map, so the cost of a change does not. The map is for tables that every
//! request reads and that seldom change.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use skua_protocol::by_name;
use skua_protocol::sync::lock;

/// The number of shards of a small map. It is a power of two, and doubles.
const SHARDS_MIN: usize = 32;
/// The most entries of an average shard.
const SHARD_LEN_MAX: usize = 16;

type Shard<V> = HashMap<Arc<str>, Arc<V>>;
type Sorted<V> = BTreeMap<Arc<str>, Arc<V>>;

pub struct SwapMap<V> {
    shards: ArcSwap<Vec<ArcSwap<Shard<V>>>>,
    /// The same entries. Each change holds this lock.
    sorted: Mutex<Sorted<V>>,
    len: AtomicUsize,
    changes: AtomicU64,
    /// Random, so that other processes choose other shards.
    seed: u64,
}

impl<V> Default for SwapMap<V> {
    fn default() -> Self {
        Self {
            shards: ArcSwap::from_pointee((0..SHARDS_MIN).map(|_| ArcSwap::default()).collect()),
            sorted: Mutex::default(),
            len: AtomicUsize::new(0),
            changes: AtomicU64::new(0),
            seed: RandomState::new().hash_one(0),
        }
    }
}

impl<V> SwapMap<V> {
    fn index(&self, name: &str, shards: usize) -> usize {
        by_name::mix(self.seed, name) as usize & (shards - 1)
    }

    fn with<T>(&self, name: &str, look: impl FnOnce(Option<&Arc<V>>) -> T) -> T {
        let shards = self.shards.load();
        look(by_name::find(&shards[self.index(name, shards.len())].load(), name))
    }

    pub fn get(&self, name: &str) -> Option<Arc<V>> {
        self.with(name, |value| value.cloned())
    }

    pub fn contains(&self, name: &str) -> bool {
        self.with(name, |value| value.is_some())
    }

    /// Sets the value of `name`, and returns the old one.
    pub fn insert(&self, name: &str, value: Arc<V>) -> Option<Arc<V>> {
        self.set(&mut lock(&self.sorted), name, Some(value))
    }

    /// The value of `name`. Creates it with `make` if there is none, and then returns true.
    pub fn get_or_insert_with(&self, name: &str, make: impl FnOnce() -> V) -> (Arc<V>, bool) {
        if let Some(there) = self.get(name) {
            return (there, false);
        }
        let mut sorted = lock(&self.sorted);
        if let Some(there) = sorted.get(name) {
            return (there.clone(), false);
        }
        let made = Arc::new(make());
        self.set(&mut sorted, name, Some(made.clone()));
        (made, true)
    }

    pub fn remove(&self, name: &str) -> Option<Arc<V>> {
        let mut sorted = lock(&self.sorted);
        sorted.contains_key(name).then(|| self.set(&mut sorted, name, None))?
    }

    fn set(&self, sorted: &mut Sorted<V>, name: &str, value: Option<Arc<V>>) -> Option<Arc<V>> {
        let shards = self.shards.load();
        let shard = &shards[self.index(name, shards.len())];
        let mut map = Shard::clone(&shard.load());
        let old = match value {
            Some(value) => {
                let name = Arc::<str>::from(name);
                map.insert(name.clone(), value.clone());
                sorted.insert(name, value)
            }
            None => {
                map.remove(name);
                sorted.remove(name)
            }
        };
        shard.store(Arc::new(map));
        if sorted.len() > shards.len() * SHARD_LEN_MAX {
            self.spread(sorted, shards.len() * 2);
        }
        self.len.store(sorted.len(), Ordering::SeqCst);
        self.changes.fetch_add(1, Ordering::SeqCst);
        old
    }

    fn spread(&self, sorted: &Sorted<V>, count: usize) {
        let mut shards = vec![Shard::new(); count];
        for (name, value) in sorted {
            shards[self.index(name, count)].insert(name.clone(), value.clone());
        }
        self.shards.store(Arc::new(shards.into_iter().map(ArcSwap::from_pointee).collect()));
    }

    /// Visits all values, in any order.
    pub fn for_each(&self, mut visit: impl FnMut(&Arc<V>)) {
        for shard in self.shards.load_full().iter() {
            shard.load().values().for_each(&mut visit);
        }
    }

    pub fn len(&self) -> usize {
        self.len.load(Ordering::SeqCst)
    }

    /// The number of changes so far. It counts a change after readers can see it.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// All names, sorted.
    pub fn names(&self) -> Vec<String> {
        self.entries().into_iter().map(|(name, _)| name.to_string()).collect()
    }

    /// All entries, sorted by name.
    pub fn entries(&self) -> Vec<(Arc<str>, Arc<V>)> {
        self.page(0..usize::MAX)
    }

    /// The entries at these positions in the order of the names.
    pub fn page(&self, range: Range<usize>) -> Vec<(Arc<str>, Arc<V>)> {
        let sorted = lock(&self.sorted);
        let page = sorted.iter().skip(range.start).take(range.len());
        page.map(|(name, value)| (name.clone(), value.clone())).collect()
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
    fn a_growing_map_keeps_its_entries() {
        let map = SwapMap::default();
        let count = 5 * SHARDS_MIN * SHARD_LEN_MAX;
        for number in 0..count {
            map.insert(&format!("{number:05}"), Arc::new(number));
        }
        assert!((0..count).all(|number| map.get(&format!("{number:05}")) == Some(number.into())));
        let mut visited = 0;
        map.for_each(|_| visited += 1);
        assert_eq!((visited, map.len()), (count, count));
        assert_eq!(map.page(7..9).iter().map(|(_, value)| **value).collect::<Vec<_>>(), [7, 8]);
    }

    #[test]
    fn a_value_is_made_once() {
        let map = SwapMap::default();
        assert!(map.get_or_insert_with("x", || 1).1);
        let (value, made) = map.get_or_insert_with("x", || 2);
        assert_eq!((*value, made), (1, false));
    }
}
