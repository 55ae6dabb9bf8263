//! Users and their rules (RocketMQ's ACL 2.0).

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skua_protocol::Command;
use skua_protocol::body::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use skua_protocol::json::to_vec;
use skua_protocol::names::AUTHORIZATION_ENABLED;
use skua_protocol::request::{
    AuthCreateAcl, AuthCreateUser, AuthDeleteAcl, AuthDeleteUser, AuthListAcl, AuthListUser,
    AuthUpdateUser,
};

use super::{Deletion, topics};
use crate::client::{self, Answer, Cluster, route};
use crate::failure::{Failure, Role};

/// Brokers answer an empty list without a body.
fn list<T: DeserializeOwned>(answer: &Answer) -> Result<Vec<T>, Failure> {
    if answer.command.body.is_empty() { Ok(Vec::new()) } else { answer.json() }
}

pub async fn show(cluster: &Cluster, name: &str) -> Result<Value, Failure> {
    let masters = topics::masters(cluster, name).await?;
    let answer = cluster.first_broker(&masters, &AuthListUser { filter: None }).await?;
    let users =
        list::<UserInfo>(&answer)?.into_iter().map(|user| UserInfo { password: None, ..user });
    let all = AuthListAcl { subject_filter: None, resource_filter: None };
    let mut rules = Vec::new();
    for acl in list::<AclInfo>(&cluster.broker(&answer.addr, &all).await?)? {
        for policy in &acl.policies {
            rules.extend(policy.entries.iter().map(
                |rule| json!({ "subject": acl.subject, "policy": policy.policy_type, "rule": rule }),
            ));
        }
    }
    // The result is null if a master does not tell, as RocketMQ's brokers do.
    let told = client::several(masters.iter().map(|addr| cluster.broker(addr, &all))).await;
    let checks = |answer: &Result<Answer, Failure>| {
        answer.as_ref().ok()?.command.fields.get(AUTHORIZATION_ENABLED)?.parse::<bool>().ok()
    };
    let told: Vec<_> = told.iter().map(checks).collect();
    let checked =
        [Some(false), None].into_iter().find(|it| told.contains(it)).unwrap_or(Some(true));
    Ok(json!({ "users": users.collect::<Vec<_>>(), "rules": rules, "checked": checked }))
}

#[derive(Deserialize)]
pub struct Change {
    cluster: String,
    #[serde(flatten)]
    what: What,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum What {
    CreateUser(UserInfo),
    ChangeUser(UserInfo),
    DeleteUser(Deletion),
    PutRule(Rule),
    DeleteRule(Rule),
}

#[derive(Deserialize)]
struct Rule {
    subject: String,
    policy: Option<String>,
    rule: PolicyEntryInfo,
}

/// Makes one change at every broker, slaves included, because RocketMQ's slaves copy no rules.
pub async fn change(cluster: &Cluster, change: Change) -> Result<Value, Failure> {
    let name = |user: &UserInfo| user.username.as_deref().map(Into::into);
    let request = match change.what {
        What::CreateUser(user) => {
            Command::request(&AuthCreateUser { username: name(&user) }).with_body(to_vec(&user))
        }
        What::ChangeUser(user) => {
            Command::request(&AuthUpdateUser { username: name(&user) }).with_body(to_vec(&user))
        }
        What::DeleteUser(user) => {
            Command::request(&AuthDeleteUser { username: Some(user.confirmed()?.into()) })
        }
        What::PutRule(Rule { subject, policy, rule }) => {
            let header = AuthCreateAcl { subject: Some(subject.as_str().into()) };
            let policies = vec![PolicyInfo { entries: vec![rule], policy_type: policy }];
            Command::request(&header)
                .with_body(to_vec(&AclInfo { policies, subject: Some(subject) }))
        }
        What::DeleteRule(Rule { subject, policy, rule }) => {
            // Without a resource, a broker deletes all rules of the user.
            let resource = rule.resource.filter(|resource| !resource.trim().is_empty());
            let resource = resource.ok_or_else(|| Failure::other("the rule has no resource"))?;
            Command::request(&AuthDeleteAcl {
                subject: Some(subject.into()),
                policy_type: policy.map(Into::into),
                resource: Some(resource.into()),
            })
        }
    };
    let masters = topics::masters(cluster, &change.cluster).await?;
    for addr in route::members_of(&cluster.info().await?, &change.cluster)? {
        match cluster.call(&addr, request.clone()).await?.accepted(Role::Broker) {
            // A slave may have copied the change from its master already.
            Err(Failure::Refused { remark, .. })
                if !masters.contains(&addr) && remark.contains(" exist") => {}
            answer => drop(answer?),
        }
    }
    Ok(json!({}))
}
