//! Lite topics: subscriptions (200071), pops (200070) and information (200074 to 200079).

mod info;
mod pop;

use std::sync::Arc;

use skua_protocol::body::{
    LiteSubscription, LiteSubscriptionAction as Action, LiteSubscriptions, OffsetOption,
    OffsetOptionType,
};
use skua_protocol::service::Peer;
use skua_protocol::{Command, Millis, json, names};

use super::context::{HandlerResult, RequestContext, check_kept};
use crate::broker::Broker;
use crate::error::RequestError;
use crate::lite::clients::{BrokerView, StartPosition, Subscriber};
use crate::lite::{fits, queue_name};

pub(crate) use info::{
    broker_info, client_info, group_info, parent_info, topic_info, trigger_dispatch,
};
pub(crate) use pop::pop;
pub(crate) use pop::{ack, change_invisible_time};

/// Changes the subscriptions of clients. Skips entries without a client, group or topic.
pub(crate) fn subscribe(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    if request.body.is_empty() {
        return Err(RequestError::LiteRequest("Request body is null."));
    }
    let body: LiteSubscriptions = json::from_slice(&request.body)?;
    let entries = body.subscription_set.unwrap_or_default();
    if entries.is_empty() {
        return Err(RequestError::LiteRequest("LiteSubscriptionCtlRequestBody is empty."));
    }
    for entry in &entries {
        subscribe_one(broker, peer, entry, now)?;
    }
    Ok(Command::success())
}

fn subscribe_one(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    entry: &LiteSubscription,
    now: Millis,
) -> Result<(), RequestError> {
    let named = |name: &'_ Option<String>| {
        name.as_deref().filter(|name| !name.trim().is_empty()).map(str::to_owned)
    };
    let names = (named(&entry.client_id), named(&entry.group), named(&entry.topic));
    let (Some(client), Some(group), Some(parent)) = names else {
        tracing::debug!(?entry, "a lite subscription without client, group or topic");
        return Ok(());
    };
    check_kept("clientId", &client)?;
    check_kept("group", &group)?;
    check_kept("topic", &parent)?;
    let queues = entry.lite_topic_set.iter().flatten();
    if let Some(long) = queues.clone().find(|lite| !fits(&parent, lite)) {
        return Err(RequestError::LiteName(names::shown(long)));
    }
    let queues: Vec<Arc<str>> =
        queues.filter_map(|lite| queue_name(&parent, lite)).map(Into::into).collect();
    let adds = matches!(entry.action, Action::PartialAdd | Action::CompleteAdd);
    let may_consume = || broker.tables.groups.get(&group).is_some_and(|group| group.consume_enable);
    if adds && !may_consume() {
        return Err(RequestError::LiteGroupForbidden);
    }
    let of = Subscriber { client: &client, group: &group, parent: &parent, holder: &peer.holder() };
    let topics = broker.lite_topics();
    // This loads the queues, so that nobody waits for the disk under the lock.
    for queue in queues.iter().filter(|_| adds) {
        topics.max_offset(queue);
    }
    topics.with_lite_for(of.holder, now, |clients, at| {
        match entry.action {
            Action::PartialAdd => clients.add(of, queues, start(entry.offset_option), at)?,
            Action::PartialRemove => clients.remove(of, &queues, at),
            Action::CompleteAdd => clients.replace(of, queues, at)?,
            Action::CompleteRemove => clients.remove_client(&client, &group, at),
        }
        if adds {
            clients.connect(&client, &group, peer.clone());
        }
        Ok(())
    })?
}

/// Java ignores times, and policies that it does not know.
fn start(option: Option<OffsetOption>) -> StartPosition {
    let Some(OffsetOption { kind, value }) = option else { return StartPosition::Stay };
    match (kind, value) {
        (OffsetOptionType::Policy, OffsetOption::POLICY_MIN) => StartPosition::Min,
        (OffsetOptionType::Policy, OffsetOption::POLICY_MAX) => StartPosition::Max,
        (OffsetOptionType::Offset, offset) => StartPosition::At(offset),
        (OffsetOptionType::TailN, messages) => StartPosition::Back(messages),
        _ => StartPosition::Stay,
    }
}
