//! Users and access rules of brokers (RocketMQ's ACL 2.0).

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use skua_cluster::failure::AdminError;
use skua_protocol::body::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use skua_protocol::json;
use skua_protocol::request::{
    AuthCreateAcl, AuthCreateUser, AuthDeleteAcl, AuthDeleteUser, AuthGetAcl, AuthGetUser,
    AuthListAcl, AuthListUser, AuthUpdateAcl, AuthUpdateUser, Request,
};

use crate::command::{CommandContext, ErrorPolicy, SubCommand, SuccessMessage};
use crate::options::{OptionSpec, alternative, required, value};
use crate::text::{self, Columns};

/// Fields of printed users and of printed access rules.
const USER_JSON_FIELDS: &str = "brokerAddr users[].{password userStatus userType username}";
const ACL_JSON_FIELDS: &str = "[].policies[].entries[].{actions[] decision resource sourceIps[]} \
                    [].policies[].policyType [].subject";

pub(crate) const CREATE_USER: SubCommand = SubCommand {
    name: "createUser",
    about: "Create user to cluster.",
    example: "-c DefaultCluster -u alice -p secret12",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("c", "clusterName", "create user to which cluster"),
            alternative("b", "brokerAddr", "create user to which broker"),
        ]),
        required("u", "username", "the username of user to create."),
        required("p", "password", "the password of user to create"),
        value("t", "userType", "the userType of user to create"),
    ],
    run: |context| Box::pin(create_user(context)),
};

pub(crate) const UPDATE_USER: SubCommand = SubCommand {
    name: "updateUser",
    about: "Update user to cluster.",
    example: "-c DefaultCluster -u alice -s disable",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("c", "clusterName", "update user to which cluster"),
            alternative("b", "brokerAddr", "update user to which broker"),
        ]),
        required("u", "username", "the username of user to update."),
        OptionSpec::OneOf(&[
            alternative("p", "password", "the password of user to update"),
            alternative("t", "userType", "the userType of user to update"),
            alternative("s", "userStatus", "the userStatus of user to update"),
        ]),
    ],
    run: |context| Box::pin(update_user(context)),
};

pub(crate) const DELETE_USER: SubCommand = SubCommand {
    name: "deleteUser",
    about: "Delete user from cluster.",
    example: "-c DefaultCluster -u alice",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("c", "clusterName", "delete acl from which cluster"),
            alternative("b", "brokerAddr", "delete user from which broker"),
        ]),
        required("u", "username", "the username of user to delete."),
    ],
    run: |context| Box::pin(delete_user(context)),
};

pub(crate) const GET_USER: SubCommand = SubCommand {
    name: "getUser",
    about: "Get user from cluster.",
    example: "-b 192.168.0.1:10911 -u alice",
    answer: &[USER_JSON_FIELDS],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "get user for which broker"),
            alternative("c", "clusterName", "get user for specified cluster"),
        ]),
        value("u", "username", "the username of user to get"),
    ],
    run: |context| Box::pin(get_user(context)),
};

pub(crate) const LIST_USER: SubCommand = SubCommand {
    name: "listUser",
    about: "List user from cluster.",
    example: "-b 192.168.0.1:10911",
    answer: &[USER_JSON_FIELDS],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "list user for which broker"),
            alternative("c", "clusterName", "list user for specified cluster"),
        ]),
        value("f", "filter", "the filter to list users"),
    ],
    run: |context| Box::pin(list_users(context)),
};

pub(crate) const COPY_USER: SubCommand = SubCommand {
    name: "copyUser",
    about: "Copy user to cluster.",
    example: "-f 192.168.0.1:10911 -t 192.168.0.2:10911",
    answer: &["done username"],
    options: &[
        required("f", "fromBroker", "the source broker that the users copy from"),
        required("t", "toBroker", "the target broker that the users copy to"),
        value("u", "usernames", "the username list of user to copy."),
    ],
    run: |context| Box::pin(copy::<UserInfo>(context, "u")),
};

pub(crate) const CREATE_ACL: SubCommand = SubCommand {
    name: "createAcl",
    about: "Create acl to cluster.",
    example: "-c DefaultCluster -s User:alice -r Topic:TopicTest -a Pub,Sub -d Allow",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("c", "clusterName", "create acl to which cluster"),
            alternative("b", "brokerAddr", "create acl to which broker"),
        ]),
        required("s", "subject", "the subject of acl to create."),
        required("r", "resources", "the resources of acl to create"),
        required("a", "actions", "the actions of acl to create"),
        value("i", "sourceIp", "the sourceIps of acl to create"),
        required("d", "decision", "the decision of acl to create"),
    ],
    run: |context| Box::pin(create_acl(context)),
};

pub(crate) const UPDATE_ACL: SubCommand = SubCommand {
    name: "updateAcl",
    about: "Update acl to cluster.",
    example: "-c DefaultCluster -s User:alice -r Topic:TopicTest -a Pub -d Deny",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("c", "clusterName", "update acl to which cluster"),
            alternative("b", "brokerAddr", "update acl to which broker"),
        ]),
        required("s", "subject", "the subject of acl to update."),
        required("r", "resources", "the resources of acl to update"),
        required("a", "actions", "the actions of acl to update"),
        required("d", "decision", "the decision of acl to update"),
        value("i", "sourceIp", "the sourceIps of acl to update"),
    ],
    run: |context| Box::pin(update_acl(context)),
};

pub(crate) const DELETE_ACL: SubCommand = SubCommand {
    name: "deleteAcl",
    about: "Delete acl from cluster.",
    example: "-c DefaultCluster -s User:alice",
    answer: &["done brokerAddr"],
    options: &[
        OptionSpec::OneOf(&[
            alternative("c", "clusterName", "delete acl from which cluster"),
            alternative("b", "brokerAddr", "delete acl from which broker"),
        ]),
        required("s", "subject", "the subject of acl to delete."),
        value("r", "resources", "the resources of acl to delete"),
    ],
    run: |context| Box::pin(delete_acl(context)),
};

pub(crate) const GET_ACL: SubCommand = SubCommand {
    name: "getAcl",
    about: "Get acl from cluster.",
    example: "-b 192.168.0.1:10911 -s User:alice",
    answer: &[ACL_JSON_FIELDS],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "get acl for which broker"),
            alternative("c", "clusterName", "get acl for specified cluster"),
        ]),
        value("s", "subject", "the subject of acl to get"),
    ],
    run: |context| Box::pin(get_acl(context)),
};

pub(crate) const LIST_ACL: SubCommand = SubCommand {
    name: "listAcl",
    about: "List acl from cluster.",
    example: "-b 192.168.0.1:10911",
    answer: &[ACL_JSON_FIELDS],
    options: &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "list acl for which broker."),
            alternative("c", "clusterName", "list acl for specified cluster."),
        ]),
        value("s", "subject", "the subject of acl to filter."),
        value("r", "resource", "the resource of acl to filter."),
    ],
    run: |context| Box::pin(list_acls(context)),
};

pub(crate) const COPY_ACL: SubCommand = SubCommand {
    name: "copyAcl",
    about: "Copy acl to cluster.",
    example: "-f 192.168.0.1:10911 -t 192.168.0.2:10911",
    answer: &["done subject"],
    options: &[
        required("f", "fromBroker", "the source broker that the acls copy from"),
        required("t", "toBroker", "the target broker that the acls copy to"),
        value("s", "subjects", "the subject list of acl to copy."),
    ],
    run: |context| Box::pin(copy::<AclInfo>(context, "s")),
};

/// Users or access rules. The commands handle both in the same way.
trait AuthEntity: Serialize + DeserializeOwned {
    /// The word for it in printed sentences, and the JSON field of its name.
    const KIND: &'static str;
    const NAME: &'static str;

    fn name(&self) -> Option<&str>;
    /// Returns true if the broker has sent all data that a copy needs.
    fn is_whole(&self) -> bool;
    fn create(name: Option<&str>) -> impl Request;
    fn update(name: Option<&str>) -> impl Request;
    fn get(name: Option<&str>) -> impl Request;
    fn list_all() -> impl Request;
}

impl AuthEntity for UserInfo {
    const KIND: &'static str = "user";
    const NAME: &'static str = "username";

    fn name(&self) -> Option<&str> {
        self.username.as_deref()
    }

    fn is_whole(&self) -> bool {
        self.password.is_some()
    }

    fn create(name: Option<&str>) -> impl Request {
        AuthCreateUser { username: name.map(Into::into) }
    }

    fn update(name: Option<&str>) -> impl Request {
        AuthUpdateUser { username: name.map(Into::into) }
    }

    fn get(name: Option<&str>) -> impl Request {
        AuthGetUser { username: name.map(Into::into) }
    }

    fn list_all() -> impl Request {
        AuthListUser { filter: None }
    }
}

impl AuthEntity for AclInfo {
    const KIND: &'static str = "acl";
    const NAME: &'static str = "subject";

    fn name(&self) -> Option<&str> {
        self.subject.as_deref()
    }

    fn is_whole(&self) -> bool {
        true
    }

    fn create(name: Option<&str>) -> impl Request {
        AuthCreateAcl { subject: name.map(Into::into) }
    }

    fn update(name: Option<&str>) -> impl Request {
        AuthUpdateAcl { subject: name.map(Into::into) }
    }

    fn get(name: Option<&str>) -> impl Request {
        AuthGetAcl { subject: name.map(Into::into) }
    }

    fn list_all() -> impl Request {
        AuthListAcl { subject_filter: None, resource_filter: None }
    }
}

/// Makes one change at every broker, slaves included, because RocketMQ's slaves copy no rules.
async fn change(
    context: &CommandContext<'_>,
    what: &str,
    header: &impl Request,
    body: Vec<u8>,
) -> Result<(), AdminError> {
    let sentence = |addr: &str| format!("{what} to {addr} success.");
    context.change(context.members().await?, ErrorPolicy::Stop, header, body, sentence).await
}

/// The answer of a broker, or `None` if its body is empty: the broker found nothing.
async fn ask<T: DeserializeOwned>(
    context: &CommandContext<'_>,
    addr: &str,
    header: &impl Request,
) -> Result<Option<T>, AdminError> {
    let answer = context.cluster.broker(addr, header).await?;
    if answer.command.body.is_empty() { Ok(None) } else { answer.json() }
}

/// Copies users or access rules from the broker of `-f` to that of `-t`: those that the option
/// `names` lists, or all of them.
async fn copy<T: AuthEntity>(
    context: &CommandContext<'_>,
    names: &'static str,
) -> Result<(), AdminError> {
    let (from, to) = (context.required("f")?, context.required("t")?);
    let found: Vec<T> = match context.get(names) {
        None => ask(context, from, &T::list_all()).await?.unwrap_or_default(),
        Some(list) => {
            let mut found = Vec::new();
            for name in text::list(list) {
                found.extend(ask(context, from, &T::get(Some(&name))).await?);
            }
            found
        }
    };
    if let Some(hidden) = found.iter().find(|item| !item.is_whole()) {
        let name = hidden.name().unwrap_or_default();
        return Err(AdminError::Other(format!(
            "nothing was copied, because {from} does not tell the password of {name}: set \
             showPasswords=true there while you copy users, and use the account of a super user"
        )));
    }
    for item in found {
        let (name, body) = (item.name(), json::to_vec(&item));
        match ask::<T>(context, to, &T::get(name)).await? {
            None => context.cluster.broker_with(to, &T::create(name), body).await?,
            Some(_) => context.cluster.broker_with(to, &T::update(name), body).await?,
        };
        let (kind, name) = (T::KIND, name.unwrap_or_default());
        let sentence = format!("copy {kind} of {name} from {from} to {to} success.");
        context.print(&SuccessMessage::new(sentence).with(T::NAME, name))?;
    }
    Ok(())
}

/// The user that the options describe.
fn user(context: &CommandContext<'_>) -> Result<UserInfo, AdminError> {
    let text = |key: &str| context.get(key).map(str::to_owned);
    Ok(UserInfo {
        username: Some(context.required("u")?.to_owned()),
        password: text("p"),
        user_type: text("t"),
        user_status: text("s"),
        ..UserInfo::default()
    })
}

async fn create_user(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let user = user(context)?;
    change(context, "create user", &UserInfo::create(user.name()), json::to_vec(&user)).await
}

async fn update_user(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let user = user(context)?;
    change(context, "update user", &UserInfo::update(user.name()), json::to_vec(&user)).await
}

async fn delete_user(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let header = AuthDeleteUser { username: Some(context.required("u")?.into()) };
    change(context, "delete user", &header, Vec::new()).await
}

#[derive(Serialize)]
struct UserList {
    users: Vec<UserInfo>,
    /// The broker that answered, if the options named a cluster.
    #[serde(rename = "brokerAddr", skip_serializing_if = "Option::is_none")]
    from: Option<String>,
}

impl fmt::Display for UserList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns =
            Columns("{#UserName:<16}  {#Password:<22}  {#UserType:<22}  {#UserStatus:<22}");
        TABLE_COLUMNS.head(f)?;
        for user in &self.users {
            let UserInfo { username, password, user_type, user_status, .. } = user;
            let cells = [username, password, user_type, user_status].map(text::or_null);
            TABLE_COLUMNS.row(f, &[&cells[0], &cells[1], &cells[2], &cells[3]])?;
        }
        match &self.from {
            Some(addr) => writeln!(f, "get user from {addr} success."),
            None => Ok(()),
        }
    }
}

async fn get_user(context: &CommandContext<'_>) -> Result<(), AdminError> {
    for addr in context.masters().await? {
        if let Some(user) = ask(context, &addr, &UserInfo::get(context.get("u"))).await? {
            return context.print(&UserList { users: vec![user], from: None });
        }
    }
    Ok(())
}

async fn list_users(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let header = AuthListUser { filter: context.get("f").map(Into::into) };
    for addr in context.masters().await? {
        let users: Vec<UserInfo> = ask(context, &addr, &header).await?.unwrap_or_default();
        if !users.is_empty() {
            let from = context.has("c").then_some(addr);
            return context.print(&UserList { users, from });
        }
    }
    Ok(())
}

/// The access rule that the options describe: one entry for each resource.
fn acl(context: &CommandContext<'_>) -> Result<AclInfo, AdminError> {
    let entry = |resource| {
        Ok(PolicyEntryInfo {
            actions: text::list(context.required("a")?),
            decision: Some(context.required("d")?.to_owned()),
            resource: Some(resource),
            source_ips: context.get("i").map(text::list).unwrap_or_default(),
        })
    };
    let entries = text::list(context.required("r")?).into_iter().map(entry);
    Ok(AclInfo {
        policies: vec![PolicyInfo {
            entries: entries.collect::<Result<_, AdminError>>()?,
            policy_type: None,
        }],
        subject: Some(context.required("s")?.to_owned()),
    })
}

async fn create_acl(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let acl = acl(context)?;
    change(context, "create acl", &AclInfo::create(acl.name()), json::to_vec(&acl)).await
}

async fn update_acl(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let acl = acl(context)?;
    change(context, "update acl", &AclInfo::update(acl.name()), json::to_vec(&acl)).await
}

async fn delete_acl(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let header = AuthDeleteAcl {
        subject: Some(context.required("s")?.into()),
        policy_type: None,
        resource: context.get("r").map(Into::into),
    };
    change(context, "delete acl", &header, Vec::new()).await
}

#[derive(Serialize)]
#[serde(transparent)]
struct AclList(Vec<AclInfo>);

impl fmt::Display for AclList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const TABLE_COLUMNS: Columns = Columns(
            "{#Subject:<16}  {#PolicyType:<10}  {#Resource:<22}  {#Actions:<20}  {#SourceIp:<24}  {#Decision:<10}",
        );
        TABLE_COLUMNS.head(f)?;
        for acl in &self.0 {
            let subject = text::or_null(&acl.subject);
            if acl.policies.is_empty() {
                TABLE_COLUMNS.row(f, &[&subject])?;
            }
            for policy in &acl.policies {
                for entry in &policy.entries {
                    let ips = match &entry.source_ips {
                        none if none.is_empty() => "null".to_owned(),
                        ips => text::java_list(ips),
                    };
                    TABLE_COLUMNS.row(
                        f,
                        &[
                            &subject,
                            &text::or_null(&policy.policy_type),
                            &text::or_null(&entry.resource),
                            &text::java_list(&entry.actions),
                            &ips,
                            &text::or_null(&entry.decision),
                        ],
                    )?;
                }
            }
        }
        Ok(())
    }
}

async fn get_acl(context: &CommandContext<'_>) -> Result<(), AdminError> {
    for addr in context.masters().await? {
        if let Some(acl) = ask(context, &addr, &AclInfo::get(context.get("s"))).await? {
            context.print(&AclList(vec![acl]))?;
        }
    }
    Ok(())
}

async fn list_acls(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let header = AuthListAcl {
        subject_filter: context.get("s").map(Into::into),
        resource_filter: context.get("r").map(Into::into),
    };
    for addr in context.masters().await? {
        let acls: Vec<AclInfo> = ask(context, &addr, &header).await?.unwrap_or_default();
        if !acls.is_empty() {
            return context.print(&AclList(acls));
        }
    }
    Ok(())
}
