//! The page of users and their rules.

use serde::Deserialize;
use serde_json::{Value, json};
use skua_protocol::body::UserInfo;

use super::Deletion;
use crate::access::{self, Access, Rule};
use crate::client::Cluster;
use crate::failure::Failure;

pub(crate) async fn show(cluster: &Cluster, name: &str) -> Result<Value, Failure> {
    Ok(json!(Access::read(cluster, name).await?))
}

#[derive(Deserialize)]
pub(crate) struct Change {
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

pub(crate) async fn change(cluster: &Cluster, change: Change) -> Result<Value, Failure> {
    let what = match change.what {
        What::CreateUser(user) => access::Change::CreateUser(user),
        What::ChangeUser(user) => access::Change::AlterUser(user),
        What::DeleteUser(user) => access::Change::DeleteUser(user.confirmed()?.to_owned()),
        What::PutRule(rule) => access::Change::PutRule(rule),
        What::DeleteRule(rule) => access::Change::DeleteRule(rule),
    };
    what.apply(cluster, &change.cluster).await?;
    Ok(json!({}))
}
