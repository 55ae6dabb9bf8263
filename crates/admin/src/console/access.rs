//! The page of users and their rules.

use serde::Deserialize;
use serde_json::{Value, json};
use skua_cluster::access::{self, AclRule, ClusterAcl};
use skua_cluster::client::ClusterClient;
use skua_cluster::failure::AdminError;
use skua_protocol::body::UserInfo;

use super::DeleteRequest;

pub(crate) async fn show(cluster: &ClusterClient, name: &str) -> Result<Value, AdminError> {
    Ok(json!(ClusterAcl::read(cluster, name).await?))
}

#[derive(Deserialize)]
pub(crate) struct AclChangeRequest {
    cluster: String,
    #[serde(flatten)]
    what: AclAction,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum AclAction {
    CreateUser(UserInfo),
    ChangeUser(UserInfo),
    DeleteUser(DeleteRequest),
    PutRule(AclRule),
    DeleteRule(AclRule),
}

pub(crate) async fn change(
    cluster: &ClusterClient,
    change: AclChangeRequest,
) -> Result<Value, AdminError> {
    let what = match change.what {
        AclAction::CreateUser(user) => access::AclChange::CreateUser(user),
        AclAction::ChangeUser(user) => access::AclChange::AlterUser(user),
        AclAction::DeleteUser(user) => access::AclChange::DeleteUser(user.confirmed()?.to_owned()),
        AclAction::PutRule(rule) => access::AclChange::PutRule(rule),
        AclAction::DeleteRule(rule) => access::AclChange::DeleteRule(rule),
    };
    what.apply(cluster, &change.cluster).await?;
    Ok(json!({}))
}
