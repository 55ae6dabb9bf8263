//! A map from names to shared values. Readers take no lock.
//!
//! Each shard is a short immutable list in an `ArcSwap`, and a change replaces one shard. The number of
//! shards grows with the map, so the cost of a change does not. The map is for tables that every
//! request reads and that seldom change.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::{Bound, Range};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use skua_protocol::sync::lock;
use smallvec::SmallVec;
use smol_str::SmolStr;

/// The number of shards of a small map. It is a power of two, and doubles.
const SHARDS_MIN: usize = 32;
/// The most entries of an average shard.
const SHARD_LEN_MAX: usize = 4;
/// Entries that a walk in the order of the names takes at a time.
const ITERATION_BATCH_SIZE: usize = if cfg!(test) { 4 } else { 256 };

/// The entries and short names are in the shard itself, because in a large map each pointer misses the
/// CPU's cache.
type Shard<V> = SmallVec<[ShardEntry<V>; SHARD_LEN_MAX]>;
/// The hash of the name, the name and the value.
type ShardEntry<V> = (u64, SmolStr, Arc<V>);
type SortedMap<V> = BTreeMap<Arc<str>, Arc<V>>;

pub(crate) struct CopyOnWriteMap<V> {
    shards: ArcSwap<Vec<ArcSwap<Shard<V>>>>,
    /// The same entries. Each change holds this lock.
    sorted: Mutex<SortedMap<V>>,
    len: AtomicUsize,
    changes: AtomicU64,
    hasher: RandomState,
}

impl<V> Default for CopyOnWriteMap<V> {
    fn default() -> Self {
        Self {
            shards: ArcSwap::from_pointee((0..SHARDS_MIN).map(|_| ArcSwap::default()).collect()),
            sorted: Mutex::default(),
            len: AtomicUsize::new(0),
            changes: AtomicU64::new(0),
            hasher: RandomState::new(),
        }
    }
}

impl<V> CopyOnWriteMap<V> {
    fn with<T>(&self, name: &str, look: impl FnOnce(Option<&Arc<V>>) -> T) -> T {
        let (hash, shards) = (self.hasher.hash_one(name), self.shards.load());
        let shard = shards[hash as usize & (shards.len() - 1)].load();
        let found = shard.iter().find(|entry| entry.0 == hash && *entry.1 == *name);
        look(found.map(|(.., value)| value))
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<V>> {
        self.with(name, |value| value.cloned())
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.with(name, |value| value.is_some())
    }

    /// Sets the value of `name`, and returns the old one.
    pub(crate) fn insert(&self, name: &str, value: Arc<V>) -> Option<Arc<V>> {
        self.set(&mut lock(&self.sorted), name, Some(value))
    }

    /// The value of `name`. Creates it with `make` if there is none, and then returns true.
    pub(crate) fn get_or_insert_with(
        &self,
        name: &str,
        make: impl FnOnce() -> V,
    ) -> (Arc<V>, bool) {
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

    pub(crate) fn remove(&self, name: &str) -> Option<Arc<V>> {
        let mut sorted = lock(&self.sorted);
        sorted.contains_key(name).then(|| self.set(&mut sorted, name, None))?
    }

    fn set(&self, sorted: &mut SortedMap<V>, name: &str, value: Option<Arc<V>>) -> Option<Arc<V>> {
        let (hash, shards) = (self.hasher.hash_one(name), self.shards.load());
        let shard = &shards[hash as usize & (shards.len() - 1)];
        let mut entries = Shard::clone(&shard.load());
        entries.retain(|entry| entry.0 != hash || *entry.1 != *name);
        let old = match value {
            Some(value) => {
                entries.push((hash, name.into(), value.clone()));
                sorted.insert(name.into(), value)
            }
            None => sorted.remove(name),
        };
        shard.store(Arc::new(entries));
        if sorted.len() > shards.len() * SHARD_LEN_MAX {
            self.double(&shards);
        }
        self.len.store(sorted.len(), Ordering::SeqCst);
        self.changes.fetch_add(1, Ordering::SeqCst);
        old
    }

    fn double(&self, old: &[ArcSwap<Shard<V>>]) {
        let mut shards = vec![Shard::new(); 2 * old.len()];
        for shard in old {
            for entry in shard.load().iter() {
                shards[entry.0 as usize & (2 * old.len() - 1)].push(entry.clone());
            }
        }
        self.shards.store(Arc::new(shards.into_iter().map(ArcSwap::from_pointee).collect()));
    }

    /// Visits all values, in any order.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&Arc<V>)) {
        for shard in self.shards.load_full().iter() {
            shard.load().iter().for_each(|(.., value)| visit(value));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len.load(Ordering::SeqCst)
    }

    /// The number of changes so far. It counts a change after readers can see it.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// All names, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        self.entries().into_iter().map(|(name, _)| name.to_string()).collect()
    }

    /// All entries, sorted by name.
    pub(crate) fn entries(&self) -> Vec<(Arc<str>, Arc<V>)> {
        self.page(0..usize::MAX)
    }

    /// All values, sorted by name.
    pub(crate) fn values(&self) -> Vec<Arc<V>> {
        lock(&self.sorted).values().cloned().collect()
    }

    /// The values whose names are greater than `after`, sorted by name.
    pub(crate) fn values_after(&self, after: Option<&str>) -> impl Iterator<Item = Arc<V>> {
        let mut after = after.map(Arc::<str>::from);
        let next = move || {
            let sorted = lock(&self.sorted);
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let next = sorted.range::<str, _>((from, Bound::Unbounded)).take(ITERATION_BATCH_SIZE);
            after = Some(next.clone().last()?.0.clone());
            Some(next.map(|(_, value)| value.clone()).collect::<Vec<_>>())
        };
        std::iter::from_fn(next).flatten()
    }

    /// The entries at these positions in the order of the names.
    pub(crate) fn page(&self, range: Range<usize>) -> Vec<(Arc<str>, Arc<V>)> {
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
        let map = CopyOnWriteMap::default();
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
        let map = CopyOnWriteMap::default();
        let count = 5 * SHARDS_MIN * SHARD_LEN_MAX;
        for number in 0..count {
            map.insert(&format!("{number:05}"), Arc::new(number));
        }
        assert!((0..count).all(|number| map.get(&format!("{number:05}")) == Some(number.into())));
        let mut visited = 0;
        map.for_each(|_| visited += 1);
        assert_eq!((visited, map.len()), (count, count));
        assert_eq!(map.page(7..9).iter().map(|(_, value)| **value).collect::<Vec<_>>(), [7, 8]);
        assert!(map.values_after(Some("00006")).map(|value| *value).eq(7..count));
    }

    #[test]
    fn a_value_is_made_once() {
        let map = CopyOnWriteMap::default();
        assert!(map.get_or_insert_with("x", || 1).1);
        let (value, made) = map.get_or_insert_with("x", || 2);
        assert_eq!((*value, made), (1, false));
    }
}
