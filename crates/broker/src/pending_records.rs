//! Counts records of the log by their owners, until a reader or a replica has passed them.

use std::borrow::Borrow;
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

use skua_protocol::PhysicalOffset;

pub(crate) struct PendingRecords<Owner> {
    /// Each with its end and its weight, in about the order of the log.
    all: VecDeque<(PhysicalOffset, Owner, usize)>,
    by_owner: HashMap<Owner, usize>,
    weight: usize,
}

impl<Owner> Default for PendingRecords<Owner> {
    fn default() -> Self {
        Self { all: VecDeque::new(), by_owner: HashMap::new(), weight: 0 }
    }
}

impl<Owner: Clone + Eq + Hash> PendingRecords<Owner> {
    pub(crate) fn add(&mut self, end: PhysicalOffset, owner: Owner, weight: usize) {
        assert!(weight > 0, "an owner is known for as long as it has weight");
        *self.by_owner.entry(owner.clone()).or_default() += weight;
        self.weight += weight;
        self.all.push_back((end, owner, weight));
    }

    pub(crate) fn remove_until(&mut self, end: PhysicalOffset) {
        let passed = self.all.iter().take_while(|it| it.0 <= end).count();
        for (_, owner, weight) in self.all.drain(..passed) {
            self.weight -= weight;
            let own = self.by_owner.get_mut(&owner).expect("each record is counted");
            *own -= weight;
            if *own == 0 {
                self.by_owner.remove(&owner);
            }
        }
        if self.all.is_empty() {
            *self = Self::default();
        }
    }

    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    pub(crate) fn weight_of<Key: Eq + Hash + ?Sized>(&self, owner: &Key) -> usize
    where
        Owner: Borrow<Key>,
    {
        self.by_owner.get(owner).copied().unwrap_or(0)
    }
}
