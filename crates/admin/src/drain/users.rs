//! Gives other brokers the users and rules of the drained broker (RocketMQ's ACL 2.0).

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use skua_protocol::body::{AclInfo, UserInfo};
use skua_protocol::json;
use skua_protocol::request::{
    AuthCreateAcl, AuthCreateUser, AuthDeleteAcl, AuthDeleteUser, AuthListAcl, AuthListUser,
    Request,
};

use super::servers::BrokerMetadata;
use crate::client::ClusterClient;
use crate::failure::AdminError;

/// Users with their passwords, if the broker shows those. Never print this.
#[derive(Default)]
pub(crate) struct BrokerUsers {
    users: Vec<UserInfo>,
    rules: Vec<AclInfo>,
}

async fn list<T: DeserializeOwned>(
    servers: &ClusterClient,
    addr: &str,
    header: &impl Request,
) -> Result<Vec<T>, AdminError> {
    let answer = servers.broker(addr, header).await?;
    if answer.command.body.is_empty() { Ok(Vec::new()) } else { answer.json() }
}

impl BrokerUsers {
    /// `None` if the broker has no table of users.
    pub(crate) async fn read(
        servers: &ClusterClient,
        broker: &BrokerMetadata,
        addr: &str,
    ) -> Result<Option<Self>, AdminError> {
        if broker.is_version_4() {
            return Ok(None);
        }
        // RocketMQ refuses these requests if it has no such table.
        let is_off = |failure: &AdminError| {
            !broker.is_skua()
                && matches!(failure, AdminError::Refused { .. })
                && !failure.is_denied()
        };
        let users = match list(servers, addr, &AuthListUser { filter: None }).await {
            Err(failure) if is_off(&failure) || broker.is_on("aclEnable") => return Ok(None),
            users => users?,
        };
        let all = AuthListAcl { subject_filter: None, resource_filter: None };
        let rules = match list(servers, addr, &all).await {
            Err(failure) if is_off(&failure) => Vec::new(),
            rules => rules?,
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
            let username = user.username.as_deref().map(Into::into);
            servers.broker(addr, &AuthDeleteUser { username }).await?;
        }
        Ok(())
    }

    pub(crate) async fn create(
        &self,
        servers: &ClusterClient,
        addr: &str,
    ) -> Result<(), AdminError> {
        for user in &self.users {
            let header = AuthCreateUser { username: user.username.as_deref().map(Into::into) };
            servers.broker_with(addr, &header, json::to_vec(user)).await?;
        }
        for acl in &self.rules {
            let header = AuthCreateAcl { subject: acl.subject.as_deref().map(Into::into) };
            servers.broker_with(addr, &header, json::to_vec(acl)).await?;
        }
        Ok(())
    }
}
