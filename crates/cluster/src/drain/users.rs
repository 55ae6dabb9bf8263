//! Gives other brokers the users and rules of the drained broker (RocketMQ's ACL 2.0).

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::body::{AclInfo, UserInfo};
use skua_protocol::json;
use skua_protocol::request::{AuthCreateAcl, AuthDeleteAcl};

use crate::access::{self, AclChange};
use crate::client::ClusterClient;
use crate::failure::AdminError;
use crate::model::BrokerMetadata;

/// Users with their passwords, if the broker shows those. Never print this.
#[derive(Default)]
pub(crate) struct BrokerUsers {
    users: Vec<UserInfo>,
    rules: Vec<AclInfo>,
}

impl BrokerUsers {
    /// `None` if the broker has no table of users.
    pub(crate) async fn read(
        servers: &ClusterClient,
        broker: &BrokerMetadata,
        addr: &str,
    ) -> Result<Option<Self>, AdminError> {
        if broker.state.software().is_rocketmq_4() {
            return Ok(None);
        }
        // RocketMQ refuses these requests if it has no such table.
        let is_off = |failure: &AdminError| {
            !broker.state.is_skua()
                && matches!(failure, AdminError::Refused { .. })
                && !failure.is_denied()
        };
        let users = match access::users_at(servers, addr).await {
            Err(failure) if is_off(&failure) || broker.state.is_on("aclEnable") => return Ok(None),
            users => users?,
        };
        let rules = match access::acls_at(servers, addr).await {
            Err(failure) if is_off(&failure) => Vec::new(),
            rules => rules?.0,
        };
        Ok(Some(Self { users, rules }))
    }

    /// The users and rules that `other` lacks. Users whose password is not shown are returned by name.
    pub(crate) fn missing_in(&self, other: &Self) -> (Self, Vec<String>) {
        let known: BTreeSet<_> = other.users.iter().map(|user| &user.username).collect();
        let has_password = |user: &UserInfo| {
            user.password.as_ref().is_some_and(|it| it.chars().any(|letter| letter != '*'))
        };
        let missing = self.users.iter().filter(|user| !known.contains(&user.username));
        let (users, hidden): (Vec<_>, Vec<_>) = missing.cloned().partition(has_password);
        let hidden: Vec<_> = hidden.into_iter().filter_map(|user| user.username).collect();
        let mut resources = BTreeSet::new();
        for AclInfo { subject, policies } in &other.rules {
            for policy in policies {
                let key = |resource| (subject, &policy.policy_type, resource);
                resources.extend(policy.entries.iter().map(|entry| key(&entry.resource)));
            }
        }
        let mut rules = self.rules.clone();
        rules.retain_mut(|AclInfo { subject, policies }| {
            policies.retain_mut(|policy| {
                let kind = &policy.policy_type;
                policy.entries.retain(|it| !resources.contains(&(&*subject, kind, &it.resource)));
                !policy.entries.is_empty()
            });
            let user = subject.as_deref().and_then(|it| it.strip_prefix("User:"));
            !policies.is_empty() && !hidden.iter().any(|name| Some(&**name) == user)
        });
        (Self { users, rules }, hidden)
    }

    /// The numbers of users and of rules.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let policies = self.rules.iter().flat_map(|acl| &acl.policies);
        (self.users.len(), policies.map(|policy| policy.entries.len()).sum())
    }

    /// Deletes those users and rules at their broker that `other` lacks or has in another form.
    pub(crate) async fn delete_unless_in(
        &self,
        other: &Self,
        servers: &ClusterClient,
        addr: &str,
    ) -> Result<(), AdminError> {
        let rules = BTreeMap::from_iter(other.rules.iter().map(|acl| (&acl.subject, acl)));
        for acl in self.rules.iter().filter(|acl| rules.get(&acl.subject) != Some(acl)) {
            let subject = acl.subject.as_deref().map(Into::into);
            servers
                .broker(addr, &AuthDeleteAcl { subject, policy_type: None, resource: None })
                .await?;
        }
        let users = BTreeMap::from_iter(other.users.iter().map(|user| (&user.username, user)));
        for user in self.users.iter().filter(|user| users.get(&user.username) != Some(user)) {
            let name = user.username.clone().unwrap_or_default();
            AclChange::DeleteUser(name).apply_at(servers, addr, false).await?;
        }
        Ok(())
    }

    pub(crate) async fn create(
        &self,
        servers: &ClusterClient,
        addr: &str,
    ) -> Result<(), AdminError> {
        for user in &self.users {
            AclChange::CreateUser(user.clone()).apply_at(servers, addr, false).await?;
        }
        for acl in &self.rules {
            let header = AuthCreateAcl { subject: acl.subject.as_deref().map(Into::into) };
            servers.broker_with(addr, &header, json::to_vec(acl)).await?;
        }
        Ok(())
    }
}
