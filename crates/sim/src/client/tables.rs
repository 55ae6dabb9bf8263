//! An administrator who creates and deletes topics, groups and users, and looks whether the master
//! still knows each change that was acknowledged.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use skua_checker::{EventKind, Interval};
use skua_protocol::body::SubscriptionGroupConfig;
use skua_protocol::header::ExtFields;
use skua_protocol::request::{
    AuthCreateUser, AuthDeleteUser, AuthGetUser, DeleteSubscriptionGroup, DeleteTopicInBroker,
    GetTopicConfig, UpdateAndCreateSubscriptionGroup,
};
use skua_protocol::{Command, RequestCode, ResponseCode, json};

use super::admin::topic_creation;
use super::{Client, TIMEOUT_MS};
use crate::plan::MetadataTable;

/// The number of acknowledged changes that are watched.
const WATCHED_CHANGES_MAX: usize = 4;

/// The last change of a name. Names are not used again, so a change without an answer does no harm.
struct MetadataChange {
    table: MetadataTable,
    name: String,
    exists: bool,
    made: Interval,
}

/// Changes `tables` until `stops` is true. `master` names a broker that thinks it is master.
pub(crate) async fn change(
    client: Rc<Client>,
    tables: Vec<MetadataTable>,
    master: impl Fn() -> Option<SocketAddr>,
    stops: Rc<Cell<bool>>,
) {
    let (world, mut watched) = (&client.world, Vec::<MetadataChange>::new());
    for number in (0..).take_while(|_| !stops.get()) {
        world.pause(world.between(100, 4000)).await;
        let Some(at) = master() else { continue };
        let old = watched.iter().position(|change| change.exists).filter(|_| world.one_in(2));
        let (table, name) = match old.map(|old| watched.remove(old)) {
            Some(MetadataChange { table, name, .. }) => (table, name),
            None => (world.pick(&tables), format!("watched{number}")),
        };
        let request = if old.is_some() { deletion(table, &name) } else { creation(table, &name) };
        let sent = client.history.now();
        if !client.link.call_at(at, request, TIMEOUT_MS).await.is_ok_and(|answer| answer.code == 0)
        {
            continue;
        }
        let made = Interval(sent, client.history.now());
        // A master that has acknowledged a change must know all earlier ones.
        for earlier in std::mem::take(&mut watched) {
            let found =
                if master() == Some(at) { exists(&client, at, &earlier).await } else { None };
            if found != Some(!earlier.exists) || master() != Some(at) {
                watched.push(earlier);
                continue;
            }
            let MetadataChange { table, name, exists, made } = earlier;
            let change = format!(
                "{} of {name} in {table:?}",
                if exists { "the creation" } else { "the deletion" }
            );
            client.history.note(EventKind::ChangeUndone { change, made });
        }
        watched.push(MetadataChange { table, name, exists: old.is_none(), made });
        if watched.len() > WATCHED_CHANGES_MAX {
            watched.remove(0);
        }
    }
}

fn creation(table: MetadataTable, name: &str) -> Command {
    match table {
        MetadataTable::Topics => topic_creation(name, 1),
        MetadataTable::Groups => {
            let group = SubscriptionGroupConfig { group_name: name.into(), ..<_>::default() };
            Command::request(&UpdateAndCreateSubscriptionGroup {}).with_body(json::to_vec(&group))
        }
        MetadataTable::Users => Command::request(&AuthCreateUser { username: Some(name.into()) })
            .with_body(r#"{"password":"secret","userType":"Normal"}"#),
    }
}

fn deletion(table: MetadataTable, name: &str) -> Command {
    match table {
        MetadataTable::Topics => Command::request(&DeleteTopicInBroker { topic: name.into() }),
        MetadataTable::Groups => Command::request(&DeleteSubscriptionGroup {
            group_name: name.into(),
            clean_offset: None,
        }),
        MetadataTable::Users => Command::request(&AuthDeleteUser { username: Some(name.into()) }),
    }
}

/// `None` if the broker does not say it.
async fn exists(
    client: &Client,
    at: SocketAddr,
    MetadataChange { table, name, .. }: &MetadataChange,
) -> Option<bool> {
    let question = match table {
        MetadataTable::Topics => Command::request(&GetTopicConfig { topic: name.as_str().into() }),
        // The question for one group would create it.
        MetadataTable::Groups => {
            Command::raw_request(RequestCode::GetAllSubscriptionGroupConfig, ExtFields::new())
        }
        MetadataTable::Users => {
            Command::request(&AuthGetUser { username: Some(name.as_str().into()) })
        }
    };
    let answer = client.link.call_at(at, question, TIMEOUT_MS).await.ok()?;
    let is_known = answer.code == 0 || answer.code == ResponseCode::TopicNotExist as i32;
    is_known.then(|| String::from_utf8_lossy(&answer.body).contains(&format!("\"{name}\"")))
}
