//! When the log of each member last grew, so that operators see a member that answers but takes no
//! entries.

use std::collections::BTreeMap;

use skua_protocol::Millis;

#[derive(Clone, Copy)]
pub(super) struct PeerProgress {
    /// The last entry of the member.
    index: u64,
    pub grew_at: Millis,
    /// The last time at which the member got entries or lacked none.
    pub kept_up_at: Millis,
}

#[derive(Default)]
pub(super) struct PeerProgressTable(BTreeMap<u64, PeerProgress>);

impl PeerProgressTable {
    /// Notes the id and the last entry of each member whose log is known, and forgets the others.
    pub(crate) fn note(&mut self, known: impl Iterator<Item = (u64, u64)>, last: u64, now: Millis) {
        let advance = |(id, index)| {
            let advance = match self.0.get(&id) {
                Some(old) if old.index == index && index < last => *old,
                Some(old) if old.index == index => PeerProgress { kept_up_at: now, ..*old },
                _ => PeerProgress { index, grew_at: now, kept_up_at: now },
            };
            (id, advance)
        };
        self.0 = known.map(advance).collect();
    }

    pub(crate) fn get(&self, id: u64) -> Option<PeerProgress> {
        self.0.get(&id).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_stalls_only_while_it_lacks_entries() {
        let mut advances = PeerProgressTable::default();
        let mut note = |index, last, now| {
            advances.note([(2, index)].into_iter(), last, Millis(now));
            advances.get(2).map(|it| (it.grew_at.0, it.kept_up_at.0))
        };
        assert_eq!(note(5, 5, 10), Some((10, 10)));
        assert_eq!(note(5, 5, 20), Some((10, 20)), "an idle group");
        assert_eq!(note(5, 9, 30), Some((10, 20)));
        assert_eq!(note(6, 9, 40), Some((40, 40)));
    }
}
