//! Route of a topic (105) and list of all brokers (106).

use std::sync::Arc;

use bytes::Bytes;
use skua_protocol::names::{
    self, ANY_TOPIC_TYPE, MESSAGE_GROUP_QUEUES_FIELD, ONLY_KNOWN_QUEUES, PROBE_FIELD,
};
use skua_protocol::refusals::{ClientOperation, RefusedRequest};
use skua_protocol::request::GetRouteInfoByTopic;
use skua_protocol::service::{Peer, ServiceOutcome};
use skua_protocol::{Command, Millis, ResponseCode, json};

use super::{HandlerResult, command, when_saved};
use crate::Namesrv;
use crate::error::RequestError;
use crate::kv::ORDER_TOPIC_CONFIG;
use crate::namesrv::NamesrvState;
use crate::route::{ClientNetwork, ZoneFilter};

/// Fields that a client in zone mode adds (Java: `MixAll.ZONE_MODE`, `MixAll.ZONE_NAME`).
const ZONE_MODE: &str = "__ZONE_MODE";
const ZONE_NAME: &str = "__ZONE_NAME";
/// `skua doctor` adds this field to request 106. The answer then lists the displaced brokers in it.
const DISPLACED_BROKERS_FIELD: &str = "displacedBrokers";

pub(crate) fn query(
    network: ClientNetwork,
    namesrv: Arc<Namesrv>,
    peer: &dyn Peer,
    request: &Command,
    now: Millis,
) -> ServiceOutcome {
    let mut answer = command(route(network, &namesrv, request, now));
    if answer.code == ResponseCode::TopicNotExist as i32
        && request.fields.get(PROBE_FIELD).is_none()
    {
        // Clients ask for these topics by themselves, also in a healthy cluster.
        let is_chosen = |it: &&str| {
            !names::is_of_group(it)
                && !it.starts_with(names::LMQ_PREFIX)
                && *it != names::AUTO_CREATE_TOPIC
        };
        if let topic @ Some(_) = request.fields.get("topic").filter(is_chosen) {
            let (operation, client) = (ClientOperation::Route, Some(peer.remote_addr().ip()));
            let refused = RefusedRequest { operation, client, topic, ..RefusedRequest::default() };
            namesrv.record_refusal(refused.with_answer(&answer), now);
        }
    }
    let Some(wanted) = request.fields.get(MESSAGE_GROUP_QUEUES_FIELD) else {
        return ServiceOutcome::Reply(answer);
    };
    let topic = request.fields.get("topic").unwrap_or_default();
    let mut state = namesrv.state();
    let NamesrvState { routes, message_groups, .. } = &mut *state;
    if wanted != ONLY_KNOWN_QUEUES {
        message_groups.is_in_use = true;
        let is_added = wanted == ANY_TOPIC_TYPE && message_groups.has_room_for_any_type();
        if is_added || message_groups.get(topic).is_some() {
            message_groups.update(topic, routes, now);
        }
    }
    if let Some(queues) = message_groups.get(topic) {
        answer.fields.push(MESSAGE_GROUP_QUEUES_FIELD, json::to_string(queues));
    }
    drop(state);
    when_saved(namesrv, Ok(answer))
}

/// Java answers with unquoted numeric keys unless the client is 4.9.4 or later, or asks for
/// standard JSON. All clients can read quoted keys, so Skua always sends them.
fn route(
    network: ClientNetwork,
    namesrv: &Namesrv,
    request: &Command,
    now: Millis,
) -> HandlerResult {
    let GetRouteInfoByTopic { topic, .. } = request.header()?;
    let mut state = namesrv.state();
    let state = &mut *state;
    // The settings are read under the lock, so that a cached route from before a change is not used
    // after it.
    let settings = namesrv.settings();
    let config = &settings.namesrv;
    if config.need_wait_for_service
        && now.since(namesrv.started) < i64::from(config.wait_seconds_for_service) * 1000
    {
        return Err(RequestError::NotReady);
    }
    let order_conf = |topic: &str| {
        let wanted = config.order_message_enable;
        wanted.then(|| state.kv.get(ORDER_TOPIC_CONFIG, topic)).flatten().map(str::to_owned)
    };
    let body = match (zone_filter(request), network) {
        (None, ClientNetwork::Internal) => {
            state.routes.encoded_route(&topic, config, || order_conf(&topic))?
        }
        (zone, _) => state.routes.route(&topic, config)?.map(|mut route| {
            route.order_topic_conf = order_conf(&topic);
            zone.iter().for_each(|zone| zone.apply(&mut route));
            for data in &mut route.broker_datas {
                state.routes.translate(network, &data.broker_name, &mut data.broker_addrs);
            }
            Bytes::from(json::to_vec(&route))
        }),
    };
    match body {
        Some(body) => Ok(Command::success().with_body(body)),
        None => Err(RequestError::TopicNotExist(topic.to_string())),
    }
}

fn zone_filter(request: &Command) -> Option<ZoneFilter> {
    let wanted = request.fields.get(ZONE_MODE)?.eq_ignore_ascii_case("true");
    let zone = request.fields.get(ZONE_NAME).filter(|zone| wanted && !zone.trim().is_empty())?;
    Some(ZoneFilter(zone.to_owned()))
}

pub(crate) fn cluster_info(
    network: ClientNetwork,
    namesrv: &Namesrv,
    request: &Command,
) -> HandlerResult {
    let mut answer = Command::success();
    let state = namesrv.state();
    let mut info = state.routes.cluster_info()?;
    for (name, data) in &mut info.broker_addr_table {
        state.routes.translate(network, name, &mut data.broker_addrs);
    }
    if request.fields.get(DISPLACED_BROKERS_FIELD).is_some() {
        answer.fields.push(DISPLACED_BROKERS_FIELD, json::to_string(&state.routes.displaced()));
    }
    drop(state);
    Ok(answer.with_body(json::to_vec(&info)))
}
