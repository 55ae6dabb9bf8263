//! Users and access rules (3001 to 3010). Access control has already checked who may send these
//! requests.

use serde::de::DeserializeOwned;
use skua_acl::{
    ACCESS_KEY, AclTable, AclTableError, PASSWORD_PROOF_FIELD, PolicyType, Resource, User, UserType,
};
use skua_protocol::body::{AclInfo, UserInfo};
use skua_protocol::names::AUTHORIZATION_ENABLED_FIELD;
use skua_protocol::request::{
    AuthCreateAcl, AuthCreateUser, AuthDeleteAcl, AuthDeleteUser, AuthGetAcl, AuthGetUser,
    AuthListAcl, AuthListUser, AuthUpdateUser,
};
use skua_protocol::tolerated::AccessReport;
use skua_protocol::{Command, json};

use super::context::{HandlerResult, RequestContext};
use crate::error::RequestError;

fn body<T: DeserializeOwned + Default>(request: &Command) -> Result<T, RequestError> {
    if request.body.is_empty() { Ok(T::default()) } else { Ok(json::from_slice(&request.body)?) }
}

fn named(name: Option<&str>) -> Result<&str, RequestError> {
    name.filter(|name| !name.is_empty()).ok_or(RequestError::BlankUser)
}

fn change(
    call: &RequestContext<'_>,
    request: &Command,
    user: &str,
    change: impl Fn(&AclTable) -> Result<AclTable, AclTableError>,
) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    let from = skua_acl::forwarded::client(request).unwrap_or(peer.remote_addr());
    broker.tables.users.change_by_request(
        user,
        broker.is_master(),
        &call.table_writer(),
        now,
        |table| {
            let is_allowed = broker.authorizer.is_still_allowed(request, from.ip());
            let changed =
                if is_allowed { change(table) } else { Err(AclTableError::SenderChanged) };
            if let Some(refusal) = changed.as_ref().err().filter(|it| it.is_forbidden()) {
                broker.audit_refusal(request, from, &refusal.to_string());
            }
            changed
        },
    )?;
    broker.scheduler().register_users();
    Ok(Command::success())
}

/// Tools send a change to each broker, so it may have come from another broker already. Then a
/// request succeeds if it asks for what is there.
fn may_come_twice(RequestContext { broker, .. }: &RequestContext<'_>) -> bool {
    let has_slaves = || broker.slaves().0.iter().any(|slave| slave.in_sync);
    broker.tables.users.are_shared()
        && (broker.replica_set.has_elections || !broker.is_master() || has_slaves())
}

pub(crate) fn create_user(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let header: AuthCreateUser = request.header()?;
    let name = named(header.username.as_deref())?;
    let info: UserInfo = body(&request)?;
    let wanted = AclTable::default().create_user(name, &info, None).unwrap_or_default();
    change(call, &request, name, |table| {
        match table.create_user(name, &info, request.fields.get(ACCESS_KEY)) {
            Err(AclTableError::UserExists)
                if may_come_twice(call) && table.user(name) == wanted.user(name) =>
            {
                Ok(table.clone())
            }
            created => created,
        }
    })
}

pub(crate) fn update_user(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let header: AuthUpdateUser = request.header()?;
    let name = named(header.username.as_deref())?;
    let info: UserInfo = body(&request)?;
    change(call, &request, name, |acl_table| {
        let changed = acl_table.update_user(name, &info, request.fields.get(ACCESS_KEY))?;
        let password = |of: &AclTable| of.user(name).map(|it| it.info_with_password().password);
        if call.broker.authorizer.is_of_brokers_alone(name)
            && password(&changed) != password(acl_table)
        {
            return Err(AclTableError::BrokersPassword(name.to_owned()));
        }
        Ok(changed)
    })
}

pub(crate) fn delete_user(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let header: AuthDeleteUser = request.header()?;
    let name = header.username.as_deref().unwrap_or_default();
    change(call, &request, name, |acl_table| {
        acl_table.delete_user(name, request.fields.get(ACCESS_KEY))
    })
}

/// Without authentication, an unknown sender counts as a super user. With authentication, an
/// unknown sender is a user who was just deleted.
fn is_from_super(call: &RequestContext<'_>, acl_table: &AclTable, request: &Command) -> bool {
    let by = request.fields.get(ACCESS_KEY).and_then(|name| acl_table.user(name));
    by.map_or(!call.broker.settings().auth.authentication_enabled, |user| {
        user.kind == UserType::Super
    })
}

/// Returns a user's data. Super users also see the password if `showPasswords` is set.
fn shown(
    call: &RequestContext<'_>,
    acl_table: &AclTable,
    request: &Command,
) -> impl Fn(&User) -> UserInfo {
    let shows =
        call.broker.settings().auth.show_passwords && is_from_super(call, acl_table, request);
    move |user| if shows { user.info_with_password() } else { user.info() }
}

/// Java: for an unknown user the answer is a success without a body.
pub(crate) fn get_user(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let users = &call.broker.tables.users;
    let header: AuthGetUser = request.header()?;
    let name = header.username.as_deref().filter(|name| !name.trim().is_empty());
    let acl_table = users.acl_table().load();
    Ok(match acl_table.user(name.ok_or(RequestError::BlankUser)?) {
        Some(user) => {
            let info = shown(call, &acl_table, &request)(user);
            let mut answer = Command::success().with_body(json::to_vec(&info));
            // Other users could try passwords in this way without being slowed down.
            let proof = request.fields.get(PASSWORD_PROOF_FIELD);
            if let Some(proof) = proof.filter(|_| is_from_super(call, &acl_table, &request)) {
                let is_right = user.key().verify_password_proof(&user.name, proof);
                answer.fields.push(PASSWORD_PROOF_FIELD, is_right.to_string());
            }
            answer
        }
        None => Command::success(),
    })
}

pub(crate) fn list_users(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let users = &call.broker.tables.users;
    let header: AuthListUser = request.header()?;
    let acl_table = users.acl_table().load();
    let found: Vec<UserInfo> =
        acl_table.users(header.filter.as_deref()).map(shown(call, &acl_table, &request)).collect();
    Ok(list(&found))
}

/// Creates or updates rules. Both requests have the same header and the same effect.
pub(crate) fn put_acl(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let header: AuthCreateAcl = request.header()?;
    let subject = header.subject.as_deref();
    let acl: AclInfo = body(&request)?;
    let user = AclTable::user_of_rules(subject, Some(&acl)).unwrap_or_default();
    change(call, &request, user, |acl_table| acl_table.put_acl(subject, &acl))
}

pub(crate) fn delete_acl(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let header: AuthDeleteAcl = request.header()?;
    let subject = header.subject.as_deref();
    let kind = header.policy_type.as_deref().and_then(PolicyType::from_name);
    let resource = header.resource.as_deref().and_then(Resource::parse);
    let user = AclTable::user_of_rules(subject, None).unwrap_or_default();
    change(call, &request, user, |table| match table.delete_acl(subject, kind, resource.as_ref()) {
        Err(AclTableError::AclNotThere) if may_come_twice(call) => Ok(table.clone()),
        deleted => deleted,
    })
}

pub(crate) fn get_acl(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let users = &call.broker.tables.users;
    let header: AuthGetAcl = request.header()?;
    Ok(match users.acl_table().load().acl(header.subject.as_deref())? {
        Some(acl) => Command::success().with_body(json::to_vec(&acl)),
        None => Command::success(),
    })
}

pub(crate) fn list_acls(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let users = &call.broker.tables.users;
    let header: AuthListAcl = request.header()?;
    let acl_table = users.acl_table().load();
    let (subject, resource) = (&header.subject_filter, &header.resource_filter);
    let mut answer = list(&acl_table.acls(subject.as_deref(), resource.as_deref()));
    let is_enabled = call.broker.settings().auth.authorization_enabled;
    answer.fields.push(AUTHORIZATION_ENABLED_FIELD, is_enabled.to_string());
    Ok(answer)
}

pub(crate) fn report(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let (cluster_keys, users_in_log) = (broker.tables.users.cluster_keys(), broker.users_in_log());
    let users_version = broker.users_version();
    let proxies = broker.proxy_reports.access(broker.clock.monotonic(now));
    let mut report =
        AccessReport { cluster_keys, proxies, users_in_log, users_version, ..<_>::default() };
    broker.authorizer.add_to(&mut report, now);
    broker.runtime.report_tls(&mut report);
    Ok(Command::success().with_body(json::to_vec(&report)))
}

/// Java: an empty list is a success without a body.
fn list<T: serde::Serialize>(found: &[T]) -> Command {
    match found {
        [] => Command::success(),
        found => Command::success().with_body(json::to_vec(found)),
    }
}

#[cfg(test)]
mod tests;
