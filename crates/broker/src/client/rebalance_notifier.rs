//! Decides when the consumers of a group are told that the group has changed.
//!
//! Each notice makes each consumer ask for all members. So a group gets its first notice at once,
//! and one more notice for all changes during the pause after it. But consumers read the same queues
//! until they are told. So the pause is short while notices are cheap: in a small group whose
//! changes come one by one. Times are of the monotonic clock.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use skua_protocol::Millis;

/// The time between two notices to a large group, or after two changes within one pause. So a consumer
/// then gets at most three notices in a second.
pub(crate) const NOTIFY_DEBOUNCE_MS: i64 = 400;
const SHORT_DEBOUNCE_MS: i64 = 25;
/// The most members of a small group.
const SMALL_GROUP_MEMBERS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct RebalanceNotifier {
    /// Changed groups that are in no pause, with their number of members.
    ready: BTreeMap<Arc<str>, usize>,
    paused: HashMap<Arc<str>, NotifyDebounce>,
    /// When the pauses may end.
    ends: BTreeSet<(Millis, Arc<str>)>,
}

struct NotifyDebounce {
    since: Millis,
    changes: usize,
    members: usize,
}

impl NotifyDebounce {
    fn end(&self) -> Millis {
        let is_short = self.members <= SMALL_GROUP_MEMBERS_MAX && self.changes <= 1;
        self.since.plus(if is_short { SHORT_DEBOUNCE_MS } else { NOTIFY_DEBOUNCE_MS })
    }
}

impl RebalanceNotifier {
    /// The group has changed, and has this number of members now.
    pub(crate) fn note_change(&mut self, group: &Arc<str>, members: usize) {
        match self.paused.get_mut(group) {
            Some(pause) => (pause.changes, pause.members) = (pause.changes + 1, members),
            None => _ = self.ready.insert(group.clone(), members),
        }
    }

    /// Returns the groups that get a notice now, and when to call this again.
    pub(crate) fn take_due(&mut self, now: Millis) -> (Vec<Arc<str>>, Option<Millis>) {
        while self.ends.first().is_some_and(|(end, _)| *end <= now)
            && let Some((_, group)) = self.ends.pop_first()
            && let Some(pause) = self.paused.remove(&group)
        {
            if pause.end() > now {
                self.pause(group, pause);
            } else if pause.changes > 0 {
                self.ready.insert(group, pause.members);
            }
        }
        let ready = std::mem::take(&mut self.ready);
        for (group, &members) in &ready {
            self.pause(group.clone(), NotifyDebounce { since: now, changes: 0, members });
        }
        (ready.into_keys().collect(), self.ends.first().map(|(end, _)| *end))
    }

    fn pause(&mut self, group: Arc<str>, pause: NotifyDebounce) {
        self.ends.insert((pause.end(), group.clone()));
        self.paused.insert(group, pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of the notices if `joins` consumers join a group of `members`, one every `every_ms`.
    fn told(members: usize, joins: usize, every_ms: usize) -> Vec<usize> {
        let (mut notices, group) = (RebalanceNotifier::default(), Arc::from("g"));
        let is_told = |&now: &usize| {
            if now % every_ms == 0 && now / every_ms < joins {
                notices.note_change(&group, members + now / every_ms + 1);
            }
            !notices.take_due(Millis(now as i64)).0.is_empty()
        };
        let told = (0..3_000).filter(is_told).collect();
        assert!(notices.paused.is_empty() && notices.ends.is_empty());
        told
    }

    #[test]
    fn a_few_consumers_are_told_at_once_and_many_at_most_three_times_in_a_second() {
        assert_eq!(told(0, 5, 30), [0, 30, 60, 90, 120]);
        assert_eq!(told(0, 2, 5), [0, 25]);
        assert_eq!(told(0, 200, 5), [0, 400, 800, 1200]);
        assert_eq!(told(SMALL_GROUP_MEMBERS_MAX, 20, 30), [0, 400, 800]);
    }
}
