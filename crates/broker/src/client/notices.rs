//! Decides when the consumers of a group are told that the group has changed.
//!
//! Each notice makes each consumer ask for all members. So a group gets its first notice at once,
//! and one more notice for all changes during the pause after it. Times are of the monotonic clock.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use skua_protocol::Millis;

/// The shortest time between two notices to a group. So a consumer gets at most three in a second.
pub const PAUSE_MS: i64 = 400;

#[derive(Default)]
pub struct Notices {
    /// Changed groups that are in no pause.
    ready: BTreeSet<Arc<str>>,
    /// The groups in a pause. True if the group has changed during it.
    paused: HashMap<Arc<str>, bool>,
    /// When the pauses end, the earliest first.
    ends: VecDeque<(Millis, Arc<str>)>,
}

impl Notices {
    pub fn note_change(&mut self, group: &Arc<str>) {
        match self.paused.get_mut(group) {
            Some(has_changed) => *has_changed = true,
            None => drop(self.ready.insert(group.clone())),
        }
    }

    /// Returns the groups that get a notice now, and when to call this again.
    pub fn take_due(&mut self, now: Millis) -> (BTreeSet<Arc<str>>, Option<Millis>) {
        while self.ends.front().is_some_and(|(end, _)| *end <= now)
            && let Some((_, group)) = self.ends.pop_front()
        {
            if self.paused.remove(&group) == Some(true) {
                self.ready.insert(group);
            }
        }
        for group in &self.ready {
            self.paused.insert(group.clone(), false);
            self.ends.push_back((now.plus(PAUSE_MS), group.clone()));
        }
        (std::mem::take(&mut self.ready), self.ends.front().map(|(end, _)| *end))
    }
}
