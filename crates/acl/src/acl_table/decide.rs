//! Decides by the rules whether a user may do something (Java: `UserAuthorizationHandler`,
//! `AclAuthorizationHandler`).

use std::cmp::Ordering;
use std::net::IpAddr;

use super::{AclTable, Decision, PolicyEntry, PolicyType, UserStatus, UserType};
use crate::access::ResourceAccess;
use crate::resource::{Action, ResourcePattern, ResourceType};

/// The reason for a refusal. The texts are those of Java.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unauthorized {
    #[error("User:{user} has no permission to access {resource} from {from}, no matched policies.")]
    NoPolicy { user: String, resource: String, from: IpAddr },
    #[error(
        "User:{user} has no permission to access {resource} from {from}, the decision is deny."
    )]
    Denied { user: String, resource: String, from: IpAddr },
}

impl PolicyEntry {
    fn is_about(&self, access: &ResourceAccess, from: IpAddr) -> bool {
        let acts = access.actions.contains(&Action::Any)
            || self.actions.contains(&Action::All)
            || access.actions.iter().any(|action| self.actions.contains(action));
        acts && self.resource.covers(access.kind, &access.name)
            && (self.sources.is_empty() || self.sources.iter().any(|of| of.contains(from)))
    }

    /// Returns true if the rule may decide about this resource. A rule for all topics does not
    /// allow access to system topics.
    fn is_meant(&self, access: &ResourceAccess) -> bool {
        /// `rmq_sys_*` means system topics. Shorter prefixes such as `r*` mean topics of users.
        const SYSTEM_PREFIX_LEN_MIN: usize = skua_protocol::names::SYSTEM_TOPIC_PREFIX.len();
        let name_len = self.resource.name.as_ref().map_or(0, String::len);
        self.decision == Decision::Deny
            || !access.is_of_system()
            || match self.resource.pattern {
                ResourcePattern::Literal => true,
                ResourcePattern::Prefixed => name_len >= SYSTEM_PREFIX_LEN_MIN,
                ResourcePattern::Any => false,
            }
    }

    /// Puts the more specific rule first: a named kind before any kind, then exact names, then
    /// longer prefixes. If both are equally specific, the one that denies comes first.
    fn before(&self, other: &Self) -> Ordering {
        let rank = |entry: &Self| {
            let pattern = match entry.resource.pattern {
                ResourcePattern::Literal => 0,
                ResourcePattern::Prefixed => 1,
                ResourcePattern::Any => 2,
            };
            (entry.resource.kind == ResourceType::Any, pattern)
        };
        let len = |entry: &Self| entry.resource.name.as_ref().map_or(0, String::len);
        let denies = |entry: &Self| entry.decision != Decision::Deny;
        rank(self)
            .cmp(&rank(other))
            .then(len(other).cmp(&len(self)))
            .then(denies(self).cmp(&denies(other)))
    }
}

impl AclTable {
    /// Checks that `user` may have `access` from the address `from`.
    pub(crate) fn authorize(
        &self,
        user: &str,
        access: &ResourceAccess,
        from: IpAddr,
    ) -> Result<(), Unauthorized> {
        let found = self.users.get(user).filter(|found| found.status == UserStatus::Enable);
        let kind = found.map(|found| found.kind);
        if kind == Some(UserType::Super) {
            return Ok(());
        }
        // Unknown users get the same answer as users without rules.
        let nearest = kind.and_then(|_| self.nearest(user, access, from));
        let (user, resource) = (user.to_owned(), access.resource());
        match nearest {
            None => Err(Unauthorized::NoPolicy { user, resource, from }),
            Some(entry) if entry.decision == Decision::Deny => {
                Err(Unauthorized::Denied { user, resource, from })
            }
            Some(_) => Ok(()),
        }
    }

    fn nearest(&self, user: &str, access: &ResourceAccess, from: IpAddr) -> Option<&PolicyEntry> {
        let policies = self.policies.get(user)?;
        [PolicyType::Custom, PolicyType::Default].into_iter().find_map(|kind| {
            let of_kind = policies.iter().filter(|policy| policy.kind == kind);
            let entries = of_kind.flat_map(|policy| &policy.entries);
            let about =
                |entry: &&PolicyEntry| entry.is_about(access, from) && entry.is_meant(access);
            entries.filter(about).min_by(|a, b| a.before(b))
        })
    }
}
