//! Topic lists (206, 224, 304, 311–313), single topics (216, 217), write permission (205, 327).

use std::sync::Arc;

use skua_protocol::body::{RouteData, TopicList};
use skua_protocol::request::{
    AddWritePermOfBroker, AddWritePermOfBrokerResponse, DeleteTopicInNamesrv, GetTopicsByCluster,
    RegisterTopicInNamesrv, WipeWritePermOfBroker, WipeWritePermOfBrokerResponse,
};
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, Millis, json};

use super::{HandlerResult, INLINE_BODY_LEN_MAX, one_at_a_time, reply};
use crate::Namesrv;
use crate::error::RequestError;
use crate::namesrv::NamesrvState;
use crate::route::{ClientNetwork, RegisterError, UnitTopics, WritePerm};

pub(crate) fn all(namesrv: &Namesrv) -> HandlerResult {
    if !namesrv.settings().namesrv.enable_all_topic_list {
        return Err(RequestError::ListDisabled);
    }
    let names = namesrv.state().routes.all_topics();
    list(names.sorted()?)
}

pub(crate) fn by_cluster(namesrv: &Namesrv, request: &Command) -> HandlerResult {
    require_lists(namesrv)?;
    let GetTopicsByCluster { cluster } = request.header()?;
    let names = namesrv.state().routes.topics_by_cluster(&cluster);
    list(names.sorted()?)
}

pub(crate) fn system(network: ClientNetwork, namesrv: &Namesrv) -> HandlerResult {
    let topics = namesrv.state().routes.system_topics(network)?;
    list(topics)
}

pub(crate) fn unit(namesrv: &Namesrv, which: UnitTopics) -> HandlerResult {
    require_lists(namesrv)?;
    let names = namesrv.state().routes.unit_topics(which);
    list(names.sorted()?)
}

fn require_lists(namesrv: &Namesrv) -> Result<(), RequestError> {
    if namesrv.settings().namesrv.enable_topic_list {
        Ok(())
    } else {
        Err(RequestError::ListDisabled)
    }
}

fn list(topics: TopicList) -> HandlerResult {
    Ok(Command::success().with_body(json::to_vec(&topics)))
}

pub(crate) fn register(namesrv: Arc<Namesrv>, request: Command, now: Millis) -> ServiceOutcome {
    if request.body.len() <= INLINE_BODY_LEN_MAX {
        return reply(register_now(&namesrv, &request, now));
    }
    one_at_a_time(namesrv, move |namesrv| register_now(namesrv, &request, now))
}

/// Java answers with success even if the topic names an unknown broker, and then changes nothing.
fn register_now(namesrv: &Namesrv, request: &Command, now: Millis) -> HandlerResult {
    let RegisterTopicInNamesrv { topic, .. } = request.header()?;
    if request.body.is_empty() {
        return Ok(Command::success());
    }
    let memory = namesrv.body_memory;
    let route: RouteData = json::from_slice_within(&request.body, memory)
        .map_err(|error| RequestError::of_body("TopicRouteData", error, memory))?;
    let registered = namesrv.state().routes.register_topic(&topic, &route.queue_datas, now);
    match registered {
        Ok(()) => {}
        Err(RegisterError::Full(full)) => return Err(full.into()),
        Err(error) => skua_coverage::warn!(%error, "topic not registered"),
    }
    Ok(Command::success())
}

pub(crate) fn delete(namesrv: &Namesrv, request: &Command, now: Millis) -> HandlerResult {
    let DeleteTopicInNamesrv { topic, cluster_name } = request.header()?;
    let cluster = cluster_name.as_deref().filter(|cluster| !cluster.is_empty());
    let mut state = namesrv.state();
    let NamesrvState { routes, message_groups, .. } = &mut *state;
    routes.delete_topic(&topic, cluster);
    message_groups.remove_topic(&topic, routes, now);
    drop(state);
    tracing::info!(%topic, cluster, "topic deleted");
    Ok(Command::success())
}

pub(crate) fn wipe_write_perm(namesrv: &Namesrv, request: &Command) -> HandlerResult {
    let WipeWritePermOfBroker { broker_name } = request.header()?;
    let mut state = namesrv.state();
    let in_routes = state.routes.set_write_perm(&broker_name, WritePerm::Wipe);
    // A broker that is down has no routes.
    let count = in_routes.max(state.message_groups.remove_broker(&broker_name));
    drop(state);
    tracing::info!(%broker_name, count, "write permission wiped");
    Ok(Command::success()
        .with_header(&WipeWritePermOfBrokerResponse { wipe_topic_count: saturate(count) }))
}

pub(crate) fn add_write_perm(namesrv: &Namesrv, request: &Command) -> HandlerResult {
    let AddWritePermOfBroker { broker_name } = request.header()?;
    let count = namesrv.state().routes.set_write_perm(&broker_name, WritePerm::Add);
    tracing::info!(%broker_name, count, "write permission added");
    Ok(Command::success()
        .with_header(&AddWritePermOfBrokerResponse { add_topic_count: saturate(count) }))
}

fn saturate(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
