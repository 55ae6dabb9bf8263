//! An administrator who creates and deletes topics, groups and users.

use serde_json::json;
use skua_checker::{EventKind, Interval};
use skua_protocol::{Command, RequestCode};

use super::{
    LARGE_BODY_LEN, ORDERED_GROUPS, ORDERED_POP_GROUP, POP_GROUP, PROBE_TOPIC, QUEUES,
    READER_GROUP, STRANGER, TENANT, TOPIC, Workload, send_request,
};
use crate::client::request;
use crate::cluster::{ADMIN, Cluster};
use crate::plan::Feature;
use crate::run::RECOVERY_TIMEOUT_MS;
use crate::system::{lock, retry};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Table {
    Topics,
    Groups,
    Users,
}

impl Table {
    fn all(cluster: &Cluster) -> Vec<Self> {
        // Brokers share their users only if they have access control.
        let users = cluster.plan.has(Feature::AccessControl).then_some(Self::Users);
        [Self::Topics, Self::Groups].into_iter().chain(users).collect()
    }

    fn creation(self, name: &str) -> Command {
        match self {
            Self::Topics => {
                let queues = format!("readQueueNums={QUEUES}&writeQueueNums={QUEUES}");
                let fields = format!("topic={name}&{queues}&perm=6&topicFilterType=SINGLE_TAG");
                request(RequestCode::UpdateAndCreateTopic, &fields)
            }
            Self::Groups => {
                let group = json!({ "groupName": name, "consumeMessageOrderly": name == ORDERED_POP_GROUP });
                request(RequestCode::UpdateAndCreateSubscriptionGroup, "")
                    .with_body(group.to_string())
            }
            Self::Users => request(RequestCode::AuthCreateUser, &format!("username={name}"))
                .with_body(json!({ "password": format!("{name}-secret") }).to_string()),
        }
    }

    fn deletion(self, name: &str) -> Command {
        match self {
            Self::Topics => request(RequestCode::DeleteTopicInBroker, &format!("topic={name}")),
            Self::Groups => {
                request(RequestCode::DeleteSubscriptionGroup, &format!("groupName={name}"))
            }
            Self::Users => request(RequestCode::AuthDeleteUser, &format!("username={name}")),
        }
    }

    fn listing(self) -> Command {
        match self {
            Self::Topics => request(RequestCode::GetAllTopicConfig, ""),
            Self::Groups => request(RequestCode::GetAllSubscriptionGroupConfig, ""),
            Self::Users => request(RequestCode::AuthListUser, ""),
        }
    }
}

/// The last change of a name, which was acknowledged.
pub(super) struct Change {
    table: Table,
    name: String,
    exists: bool,
    made: Interval,
}

/// Creates all that the other clients need in one replica set.
pub(super) fn set_up(cluster: &Cluster, replica_set: usize) -> Result<(), String> {
    let mut requests = Vec::from([TOPIC, PROBE_TOPIC].map(|it| Table::Topics.creation(it)));
    let groups = ORDERED_GROUPS.into_iter().chain([POP_GROUP, READER_GROUP]);
    requests.extend(groups.map(|it| Table::Groups.creation(it)));
    if cluster.plan.has(Feature::AccessControl) {
        requests.extend([TENANT, STRANGER].map(|(name, _)| Table::Users.creation(name)));
        let entries = ["Topic:app-*", "Group:app-*"].map(
            |it| json!({ "resource": it, "actions": ["Pub", "Sub", "Get"], "decision": "Allow" }),
        );
        let subject = format!("User:{}", TENANT.0);
        let rules = json!({ "subject": subject, "policies": [{ "policyType": "Custom", "entries": entries }] });
        requests.push(
            request(RequestCode::AuthCreateAcl, &format!("subject={subject}"))
                .with_body(rules.to_string()),
        );
    }
    if cluster.plan.has(Feature::SmallMemory) {
        // Slow clients ask for this message.
        requests.push(send_request(PROBE_TOPIC, 0, 0, "", "x".repeat(LARGE_BODY_LEN)));
    }
    let mut client = cluster.client(ADMIN);
    requests.iter().try_for_each(|asked| {
        retry(RECOVERY_TIMEOUT_MS, || {
            match client.call_ok(cluster.master(replica_set).addr(), asked.clone()) {
                // An attempt without an answer may have created the user.
                Err(why)
                    if asked.code == RequestCode::AuthCreateUser as i32
                        && why.contains("exist") =>
                {
                    Ok(())
                }
                answer => answer.map(drop),
            }
        })
    })
}

/// Changes the tables of the first replica set. No name is used twice, so a late request does no harm.
pub(super) fn start(workload: &'static Workload) {
    let cluster = workload.cluster;
    let (mut client, tables) = (cluster.client(ADMIN), Table::all(cluster));
    workload.repeat_writing(800, move |random| {
        let mut changes = lock(&workload.changes);
        let sent = cluster.history.now();
        let old = changes.iter().position(|it| it.exists).filter(|_| random.one_in(3));
        let (table, name) = match old.map(|index| changes.remove(index)) {
            Some(Change { table, name, .. }) => (table, name),
            None => (*random.pick(&tables), format!("made-at-{sent}")),
        };
        let asked = if old.is_some() { table.deletion(&name) } else { table.creation(&name) };
        if client.call_ok(cluster.master(0).addr(), asked).is_ok() {
            let made = Interval(sent, cluster.history.now());
            changes.push(Change { table, name, exists: old.is_none(), made });
        }
    });
}

/// An event for each acknowledged change that the master lacks.
pub(crate) fn undone_changes(workload: &Workload) -> Result<Vec<EventKind>, String> {
    let (cluster, changes) = (workload.cluster, lock(&workload.changes));
    let (mut client, mut undone) = (cluster.client(ADMIN), Vec::new());
    for table in Table::all(cluster) {
        let list = client.call_ok(cluster.master(0).addr(), table.listing())?.body;
        let list = String::from_utf8_lossy(&list);
        for Change { name, exists, made, .. } in changes.iter().filter(|it| it.table == table) {
            if list.contains(&format!("\"{name}\"")) != *exists {
                let change = format!(
                    "the {} of {name} in {table:?}",
                    if *exists { "creation" } else { "deletion" }
                );
                undone.push(EventKind::ChangeUndone { change, made: *made });
            }
        }
    }
    Ok(undone)
}
