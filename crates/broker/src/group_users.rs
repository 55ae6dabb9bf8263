//! Adds up the parts of a resource that the groups of one user hold. Otherwise a user with a right
//! to many groups would get a share for each of them.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;

use skua_protocol::quota::{QuotaOwner, room};
use skua_protocol::sync::lock;

/// A user with this many groups counts as the holder of everything.
const GROUPS_PER_USER_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct GroupUsers(Mutex<HashMap<QuotaOwner, HashSet<Box<str>>>>);

impl GroupUsers {
    /// Notes that `holder` asks for a part for `group`. Nobody is noted while little is taken.
    pub(crate) fn note(&self, holder: &QuotaOwner, group: &str, whole: u64, taken: u64) {
        let mut users = lock(&self.0);
        if taken < room(whole) {
            return users.clear();
        }
        let groups = users.entry(holder.clone()).or_default();
        if groups.len() < GROUPS_PER_USER_MAX && !groups.contains(group) {
            groups.insert(group.into());
        }
    }

    /// The number of parts that the groups of `holder` have, out of the `taken` ones.
    pub(crate) fn used_by(
        &self,
        holder: &QuotaOwner,
        taken: u64,
        of_group: impl Fn(&str) -> usize,
    ) -> u64 {
        match lock(&self.0).get(holder) {
            Some(groups) if groups.len() < GROUPS_PER_USER_MAX => {
                groups.iter().map(|group| of_group(group) as u64).sum()
            }
            _ => taken,
        }
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::quota::may_take;

    use super::*;

    #[test]
    fn a_user_with_many_groups_leaves_room_for_others() {
        let (users, whole) = (GroupUsers::default(), 10_000);
        let mut parts = HashMap::<String, usize>::new();
        let mut take = |user: &str, group: String| {
            let (holder, taken) =
                (QuotaOwner::User(user.into()), parts.values().sum::<usize>() as u64);
            users.note(&holder, &group, whole, taken);
            let own = users.used_by(&holder, taken, |group| parts.get(group).copied().unwrap_or(0));
            may_take(whole, taken, own).then(|| parts.insert(group, 100)).is_some()
        };
        assert!((0..200).filter(|n| take("eve", format!("eve-{n}"))).count() < 95);
        assert!(take("ann", "billing".to_owned()));
    }
}
