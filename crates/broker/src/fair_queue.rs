//! A set of waiting tasks in which no owner delays another by more than one task.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// Owners take turns, and so do the tasks of an owner. Each task is there at most once, with a value.
pub(crate) struct FairQueue<O, T, V>(Cycle<O, Cycle<T, V>>);

impl<O, T, V> Default for FairQueue<O, T, V> {
    fn default() -> Self {
        Self(Cycle::default())
    }
}

impl<O: Ord + Clone, T: Ord + Clone, V> FairQueue<O, T, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.entries.is_empty()
    }

    /// Adds the task with `value` unless it is there, and returns its value.
    pub(crate) fn insert(&mut self, owner: O, task: T, value: V) -> &mut V {
        self.0.entries.entry(owner).or_default().entries.entry(task).or_insert(value)
    }

    pub(crate) fn remove(&mut self, owner: &O, task: &T) -> Option<V> {
        let tasks = &mut self.0.entries.get_mut(owner)?.entries;
        let value = tasks.remove(task);
        if tasks.is_empty() {
            self.0.entries.remove(owner);
        }
        value
    }

    /// Removes the next task.
    pub(crate) fn pop(&mut self) -> Option<(T, V)> {
        let owner = self.0.advance()?;
        let task = self.0.entries.get_mut(&owner)?.advance()?;
        let value = self.remove(&owner, &task)?;
        Some((task, value))
    }

    #[cfg(test)]
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &T> {
        self.0.entries.values().flat_map(|tasks| tasks.entries.keys())
    }
}

/// A map whose keys come one after the other, and then from the beginning.
struct Cycle<K, V> {
    entries: BTreeMap<K, V>,
    last: Option<K>,
}

impl<K, V> Default for Cycle<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), last: None }
    }
}

impl<K: Ord + Clone, V> Cycle<K, V> {
    fn advance(&mut self) -> Option<K> {
        let later = self.last.as_ref().map(|last| self.entries.range((Excluded(last), Unbounded)));
        let next = later.into_iter().flatten().chain(&self.entries).next();
        self.last = next.map(|(key, _)| key.clone());
        self.last.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_many_tasks_nor_a_repeated_task_make_others_wait() {
        let mut queue = FairQueue::default();
        for (owner, task) in [("a", 1), ("a", 2), ("a", 3), ("a", 1), ("b", 7)] {
            queue.insert(owner, task, ());
        }
        let mut order = Vec::new();
        for _ in 0..5 {
            order.extend(queue.pop().map(|(task, ())| task));
            queue.insert("a", 1, ());
        }
        assert_eq!(order, [1, 7, 2, 3, 1]);
        queue.remove(&"a", &1);
        assert!(queue.is_empty());
    }
}
