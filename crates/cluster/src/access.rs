//! Users and their rules (RocketMQ's ACL 2.0), for the command line and the console.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skua_acl::{PASSWORD_PROOF_FIELD, SigningKey};
use skua_protocol::Command;
use skua_protocol::ResponseCode;
use skua_protocol::body::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use skua_protocol::json::to_vec;
use skua_protocol::names::AUTHORIZATION_ENABLED_FIELD;
use skua_protocol::request::GetAccessReport;
use skua_protocol::request::{
    AuthCreateAcl, AuthCreateUser, AuthDeleteAcl, AuthDeleteUser, AuthGetUser, AuthListAcl,
    AuthListUser, AuthUpdateUser,
};
use skua_protocol::tolerated::AccessReport;

use crate::client::{self, ClusterClient, ServerResponse, route};
use crate::failure::{AdminError, ServerRole};

/// The users and rules of a cluster, without passwords.
#[derive(Serialize)]
pub struct ClusterAcl {
    pub users: Vec<UserInfo>,
    pub rules: Vec<AclRule>,
    /// Whether all masters enforce the rules. `None` if a master does not tell, as RocketMQ's do.
    pub checked: Option<bool>,
    /// The users that only some masters have.
    #[serde(skip)]
    pub incomplete: BTreeSet<String>,
    /// Why the users and rules of some masters are missing.
    #[serde(skip)]
    pub gaps: Vec<String>,
}

#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub struct AclRule {
    pub subject: String,
    pub policy: Option<String>,
    pub rule: PolicyEntryInfo,
}

/// Brokers answer an empty list without a body.
fn list<T: DeserializeOwned>(answer: &ServerResponse) -> Result<Vec<T>, AdminError> {
    if answer.command.body.is_empty() { Ok(Vec::new()) } else { answer.json() }
}

impl ClusterAcl {
    /// Unites the answers of all masters, so that a change that has stopped halfway can be
    /// repeated. `name` is the name of the cluster.
    pub async fn read(cluster: &ClusterClient, name: &str) -> Result<Self, AdminError> {
        let masters = route::some_masters_of(&cluster.info().await?, name)?;
        let mut answers = client::several(masters.iter().map(|addr| Self::at(cluster, addr))).await;
        if answers.iter().all(Result::is_err) {
            return answers.swap_remove(0);
        }
        let told = Vec::from_iter(answers.iter().map(|it| it.as_ref().ok()?.checked));
        let checked =
            [Some(false), None].into_iter().find(|it| told.contains(it)).unwrap_or(Some(true));
        let gaps = Vec::from_iter(masters.iter().zip(&answers).filter_map(|(addr, answer)| {
            let cause = answer.as_ref().err()?.plain();
            Some(format!("the users of {addr} are missing, because {cause}"))
        }));
        let answered = answers.iter().flatten().count();
        let (mut users, mut rules) = (Vec::new(), Vec::new());
        let (mut holders, mut known) = (BTreeMap::<String, usize>::new(), BTreeSet::new());
        for access in answers.into_iter().flatten() {
            for user in access.users {
                let count = holders.entry(user.username.clone().unwrap_or_default()).or_default();
                *count += 1;
                users.extend((*count == 1).then_some(user));
            }
            rules.extend(access.rules.into_iter().filter(|it| {
                known.insert((it.subject.clone(), it.policy.clone(), it.rule.resource.clone()))
            }));
        }
        holders.retain(|_, count| *count < answered);
        Ok(Self { users, rules, checked, incomplete: holders.into_keys().collect(), gaps })
    }

    pub async fn at(cluster: &ClusterClient, addr: &str) -> Result<Self, AdminError> {
        let users = users_at(cluster, addr).await?;
        let users = users
            .into_iter()
            .map(|user| UserInfo { password: None, secondary_password: None, ..user })
            .collect();
        let (rules, checked) = rules_at(cluster, addr).await?;
        Ok(Self { users, rules, checked, incomplete: BTreeSet::new(), gaps: Vec::new() })
    }
}

/// The users of one broker, with their passwords if the broker shows them.
pub async fn users_at(cluster: &ClusterClient, addr: &str) -> Result<Vec<UserInfo>, AdminError> {
    list(&cluster.broker(addr, &AuthListUser { filter: None }).await?)
}

/// The rules of one broker, and whether it enforces them, if it tells that.
pub(crate) async fn rules_at(
    cluster: &ClusterClient,
    addr: &str,
) -> Result<(Vec<AclRule>, Option<bool>), AdminError> {
    let ((acls, checked), mut rules) = (acls_at(cluster, addr).await?, Vec::new());
    for acl in acls {
        let subject = acl.subject.unwrap_or_default();
        for PolicyInfo { entries, policy_type } in acl.policies {
            let rule =
                |rule| AclRule { subject: subject.clone(), policy: policy_type.clone(), rule };
            rules.extend(entries.into_iter().map(rule));
        }
    }
    Ok((rules, checked))
}

/// Like [`rules_at`], with the rules of each user together.
pub(crate) async fn acls_at(
    cluster: &ClusterClient,
    addr: &str,
) -> Result<(Vec<AclInfo>, Option<bool>), AdminError> {
    let all = AuthListAcl { subject_filter: None, resource_filter: None };
    let answer = cluster.broker(addr, &all).await?;
    let checked = answer.command.fields.get(AUTHORIZATION_ENABLED_FIELD);
    Ok((list(&answer)?, checked.and_then(|text| text.parse().ok())))
}

/// Asks a Skua broker whether a user has this password. `None` if the broker does not tell.
pub(crate) async fn has_password(
    cluster: &ClusterClient,
    addr: &str,
    user: &str,
    password: &str,
) -> Result<Option<bool>, AdminError> {
    let mut request = Command::request(&AuthGetUser { username: Some(user.into()) });
    request.fields.push(PASSWORD_PROOF_FIELD, SigningKey::new(password).password_proof(user));
    let answer = cluster.call(addr, request).await?.accepted(ServerRole::Broker)?;
    Ok(answer.command.fields.get(PASSWORD_PROOF_FIELD).and_then(|text| text.parse().ok()))
}

pub fn is_super(user: &UserInfo) -> bool {
    user.user_type.as_ref().is_some_and(|kind| kind.eq_ignore_ascii_case("super"))
}

pub fn is_enabled(user: &UserInfo) -> bool {
    user.user_status.as_ref().is_none_or(|status| !status.eq_ignore_ascii_case("disable"))
}

/// The body that creates or changes a user. A change keeps the settings that are `None`.
pub fn user_info(
    name: &str,
    password: Option<String>,
    is_super: Option<bool>,
    is_enabled: Option<bool>,
) -> UserInfo {
    UserInfo {
        username: Some(name.to_owned()),
        password,
        user_type: is_super.map(|is| if is { "Super" } else { "Normal" }.to_owned()),
        user_status: is_enabled.map(|is| if is { "enable" } else { "disable" }.to_owned()),
        ..UserInfo::default()
    }
}

/// The state of TLS and access control at a broker or a name server, and the clients that the next step of
/// a change would refuse.
pub async fn report(cluster: &ClusterClient, addr: &str) -> Result<AccessReport, AdminError> {
    match cluster.broker(addr, &GetAccessReport {}).await {
        Err(failure) if failure.is_code(ResponseCode::RequestCodeNotSupported) => {
            Err(AdminError::other(format!(
                "the server at {addr} knows neither two passwords nor reports: it must be Skua, newer than 0.3.0"
            )))
        }
        answer => answer?.json(),
    }
}

pub fn subject(user: &str) -> String {
    format!("User:{user}")
}

pub enum AclChange {
    CreateUser(UserInfo),
    AlterUser(UserInfo),
    DeleteUser(String),
    PutRule(AclRule),
    DeleteRule(AclRule),
}

/// Refuses if the brokers only report, and a name server may still list brokers of strangers. A stranger
/// would get each password that is sent to `brokers`.
pub(crate) async fn check_name_servers(
    cluster: &ClusterClient,
    brokers: &[String],
) -> Result<(), AdminError> {
    let reports = client::several(brokers.iter().map(|addr| report(cluster, addr))).await;
    if !reports.iter().flatten().any(|it| it.access_control == "reports") {
        return Ok(());
    }
    for addr in cluster.name_servers()? {
        if report(cluster, addr).await?.access_control != "on" {
            return Err(AdminError::other(format!(
                "no password was sent, because the name server {addr} may list a stranger as a broker. \
                 Give it innerClientAuthenticationCredentials and restart it; see docs/run/switch-on.md"
            )));
        }
    }
    Ok(())
}

impl AclChange {
    pub(crate) fn has_password(&self) -> bool {
        matches!(self, Self::CreateUser(user) | Self::AlterUser(user) if user.password.is_some())
    }

    fn request(self) -> Result<Command, AdminError> {
        let name = |user: &UserInfo| user.username.as_deref().map(Into::into);
        Ok(match self {
            Self::CreateUser(user) => {
                Command::request(&AuthCreateUser { username: name(&user) }).with_body(to_vec(&user))
            }
            Self::AlterUser(user) => {
                Command::request(&AuthUpdateUser { username: name(&user) }).with_body(to_vec(&user))
            }
            Self::DeleteUser(name) => {
                Command::request(&AuthDeleteUser { username: Some(name.into()) })
            }
            Self::PutRule(AclRule { subject, policy, rule }) => {
                let header = AuthCreateAcl { subject: Some(subject.as_str().into()) };
                let policies = vec![PolicyInfo { entries: vec![rule], policy_type: policy }];
                Command::request(&header)
                    .with_body(to_vec(&AclInfo { policies, subject: Some(subject) }))
            }
            Self::DeleteRule(AclRule { subject, policy, rule }) => {
                // Without a resource, a broker deletes all rules of the user.
                let resource = rule.resource.filter(|resource| !resource.trim().is_empty());
                let resource =
                    resource.ok_or_else(|| AdminError::other("the rule has no resource"))?;
                Command::request(&AuthDeleteAcl {
                    subject: Some(subject.into()),
                    policy_type: policy.map(Into::into),
                    resource: Some(resource.into()),
                })
            }
        })
    }

    /// Makes the change at one broker. It succeeds if a slave has it from its master already.
    pub(crate) async fn apply_at(
        self,
        cluster: &ClusterClient,
        addr: &str,
        is_slave: bool,
    ) -> Result<(), AdminError> {
        match cluster.call(addr, self.request()?).await?.accepted(ServerRole::Broker) {
            Err(failure) if is_slave && is_about_existence(&failure) => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Makes the change at every broker of the cluster `name`, slaves included, because RocketMQ's
    /// slaves copy no rules. A failure at one broker does not stop the change at the others.
    pub async fn apply(self, cluster: &ClusterClient, name: &str) -> Result<(), AdminError> {
        let needs_user = matches!(self, Self::AlterUser(_) | Self::PutRule(_));
        let keeps_old = matches!(&self, Self::AlterUser(it) if it.keep_old_password == Some(true));
        let has_password = self.has_password();
        let (request, info) = (self.request()?, cluster.info().await?);
        if has_password {
            check_name_servers(cluster, &route::members_of(&info, name)?).await?;
        }
        // Other brokers would ignore the wish, and refuse the old password at once.
        for addr in route::members_of(&info, name)?.iter().filter(|_| keeps_old) {
            report(cluster, addr).await?;
        }
        let masters = route::some_masters_of(&info, name)?;
        let mut slaves = route::members_of(&info, name)?;
        slaves.retain(|addr| !masters.contains(addr));
        let call = async |addr: &str| {
            cluster.call(addr, request.clone()).await?.accepted(ServerRole::Broker).map(drop)
        };
        let mut answers = Vec::new();
        for addr in &masters {
            answers.push(call(addr).await);
        }
        if answers.iter().all(Result::is_err) {
            // Report a master that may still need the change before one that has it.
            answers.sort_by_key(|answer| answer.as_ref().is_err_and(is_about_existence));
            return answers.swap_remove(0);
        }
        for addr in &slaves {
            answers.push(call(addr).await);
        }
        let (mut done, mut failed) = (Vec::new(), Vec::new());
        for (addr, answer) in masters.iter().chain(&slaves).zip(answers) {
            // A master may have the change from an earlier try, and a slave from its master.
            let may_have_it = !needs_user || slaves.contains(addr);
            match answer {
                Err(failure) if !(may_have_it && is_about_existence(&failure)) => {
                    failed.push(format!("not on {addr}, because {}", failure.plain()));
                }
                _ => done.push(addr),
            }
        }
        if failed.is_empty() {
            Ok(())
        } else {
            Err(AdminError::other(failed.join("; ")).after(done))
        }
    }
}

/// Brokers have no response code for a user or a rule that exists already, or that is missing. Only the
/// refusal of an unknown sender advises `skua user create`.
fn is_about_existence(failure: &AdminError) -> bool {
    let AdminError::Refused { remark, .. } = failure else { return false };
    remark.contains(" exist") && !remark.contains("`skua user create`")
}
