//! A collection keeps its capacity when entries leave, but quotas count only the entries. So a tenant
//! could fill and empty one inner collection after the other, and keep each with a single entry.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::Hash;

/// Small collections keep their room, because they often grow again.
const SPARE_ENTRIES: usize = 8;

pub trait Shrink {
    /// Frees memory if less than a quarter is in use. Call it after each removal.
    fn shrink_if_sparse(&mut self);
}

macro_rules! shrink {
    ($([$($generics:tt)*] $collection:ty),*) => {$(
        impl<$($generics)*> Shrink for $collection {
            fn shrink_if_sparse(&mut self) {
                if self.capacity() > 4 * self.len() + SPARE_ENTRIES {
                    self.shrink_to(self.len());
                }
            }
        }
    )*};
}

shrink!([T] Vec<T>, [T] VecDeque<T>, [T: Eq + Hash] HashSet<T>, [K: Eq + Hash, V] HashMap<K, V>);
