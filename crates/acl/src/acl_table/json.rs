//! Reading and writing the ACL table as JSON.

use serde::{Deserialize, Serialize};
use skua_protocol::body::{AclInfo, UserInfo};
use skua_protocol::json::{self, JsonError};

use super::{AclTable, User, UserStatus, UserType, acl_info, policies, subject_name};

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct StoredAclTable {
    version: i64,
    origin: i64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    protected: bool,
    users: Vec<UserInfo>,
    acls: Vec<AclInfo>,
}

impl AclTable {
    pub fn to_json(&self) -> Vec<u8> {
        json::to_vec(&StoredAclTable {
            version: self.version,
            origin: self.origin,
            protected: self.is_protected,
            users: self.users.values().map(User::info_with_password).collect(),
            acls: self.policies.iter().map(|(name, policies)| acl_info(name, policies)).collect(),
        })
    }

    /// About the bytes that a user and its rules add to [`to_json`](Self::to_json).
    pub fn json_len_of(&self, name: &str) -> usize {
        let user = self.user(name).map(|user| json::to_vec(&user.info_with_password()));
        let rules = self.policies.get(name).map(|rules| json::to_vec(&acl_info(name, rules)));
        user.into_iter().chain(rules).map(|json| json.len() + 1).sum()
    }

    /// # Errors
    /// If the JSON is invalid, or if a user or rule is. Loading only the valid part could
    /// allow or deny access against the administrator's intention.
    pub fn from_json(content: &[u8]) -> Result<Self, JsonError> {
        let stored: StoredAclTable = json::from_trusted(content)?;
        let StoredAclTable { version, origin, protected: is_protected, .. } = stored;
        let mut acl_table = Self { version, origin, is_protected, ..Self::default() };
        let broken =
            |what: String| JsonError::from(<serde_json::Error as serde::de::Error>::custom(what));
        for info in &stored.users {
            let (Some(name), Some(password)) = (&info.username, &info.password) else {
                return Err(broken("a user without name or password".into()));
            };
            let kind = info.user_type.as_deref().and_then(UserType::from_name);
            let status = info.user_status.as_deref().and_then(UserStatus::from_name);
            let (Some(kind), Some(status)) = (kind, status) else {
                return Err(broken(format!("user {name}: type or status is unknown")));
            };
            let user = User { status, ..User::new(name, password, kind) };
            let user = user.with_secondary(info.secondary_password.as_deref());
            acl_table.set_user(name, Some(user));
        }
        for info in &stored.acls {
            let name = info.subject.as_deref().and_then(subject_name);
            let name = name.ok_or_else(|| broken("rules without a subject".into()))?;
            let own = policies(&info.policies)
                .map_err(|error| broken(format!("rules of {name}: {error}")))?;
            acl_table.policies.insert_mut(name.to_owned(), own);
        }
        Ok(acl_table)
    }
}
