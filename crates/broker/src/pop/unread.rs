//! Check points that are in the log, but that the reviver has not read yet.
//!
//! They count against the limit from their write on. Otherwise a client could write any number of them while
//! the reviver is behind, and the reviver would have to take them all into its memory.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use skua_protocol::PhysicalOffset;

#[derive(Default)]
pub(crate) struct UnreadCheckPoints {
    /// Each with the end of its record, its group and its [weight](super::revive::weight).
    all: VecDeque<(PhysicalOffset, Arc<str>, usize)>,
    by_group: HashMap<Arc<str>, usize>,
    weight: usize,
}

impl UnreadCheckPoints {
    pub(crate) fn add(&mut self, end: PhysicalOffset, group: &str, weight: usize) {
        let known = self.by_group.get_key_value(group);
        let group = known.map_or_else(|| group.into(), |(name, _)| name.clone());
        *self.by_group.entry(group.clone()).or_default() += weight;
        self.weight += weight;
        self.all.push_back((end, group, weight));
    }

    /// Call this when the reviver has read and counted all entries up to the physical offset `end`.
    pub(crate) fn remove_until(&mut self, end: PhysicalOffset) {
        let read = self.all.iter().take_while(|it| it.0 <= end).count();
        for (_, group, weight) in self.all.drain(..read) {
            self.weight -= weight;
            let of_group = self.by_group.get_mut(&group).expect("each entry is counted");
            *of_group -= weight;
            if *of_group == 0 {
                self.by_group.remove(&group);
            }
        }
        if self.all.is_empty() {
            *self = Self::default();
        }
    }

    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    pub(crate) fn weight_of(&self, group: &str) -> usize {
        self.by_group.get(group).copied().unwrap_or(0)
    }
}
