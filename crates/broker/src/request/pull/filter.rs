//! The filter of a pull: from the request itself, or from the subscription of its group.

use std::sync::Arc;

use skua_protocol::body::{EXPRESSION_TAG, MessageModel, SubscriptionData};
use skua_protocol::quota::QuotaPermit;
use skua_protocol::request::PullMessage;
use skua_protocol::service::Peer;
use skua_protocol::{Millis, names};

use crate::broker::Broker;
use crate::error::RequestError;
use crate::filter::MessageFilter;
use crate::request::waiting::PullGroup;
use crate::sql92::bloom::GroupBitMapFilter;
use crate::sql92::{CompiledFilter, consumer_filters};

/// Compiles the filter in the request, so that the group needs no heartbeat. Java: an expression
/// that does not compile matches every message. This broker refuses it.
pub(crate) fn filter_of_request(
    broker: &Broker,
    header: &PullMessage,
) -> Result<MessageFilter, RequestError> {
    let kind = header.expression_type.as_deref().unwrap_or(EXPRESSION_TAG);
    let expression = header.subscription.as_deref().unwrap_or_default();
    if kind.is_empty() || kind == EXPRESSION_TAG {
        return filter_of_tags(expression);
    }
    if expression.is_empty() {
        return Err(RequestError::BadSubscription);
    }
    let compiled = may_filter_by(broker, kind).and_then(|()| {
        consumer_filters::compile(kind, expression).map_err(RequestError::FilterSyntax)
    })?;
    Ok(sql_filter(broker, header, Some(Arc::new(compiled)), None))
}

/// Counts the SQL filter that came with a request, because it needs many times the memory of its text.
pub(crate) fn admit_filter(
    broker: &Broker,
    peer: &dyn Peer,
    filter: &MessageFilter,
) -> Result<Option<QuotaPermit>, RequestError> {
    let MessageFilter::Sql(compiled, _) = filter else { return Ok(None) };
    let (all, user, bytes) = (&broker.request_filters, peer.holder(), compiled.memory() as u64);
    let limit = broker.runtime.memory().short_requests() as u64 / 2;
    if !all.has_room(limit, &user, bytes) {
        return Err(RequestError::TooManyRequestFilters { user, limit });
    }
    Ok(Some(all.take(user, bytes)))
}

pub(crate) fn filter_of_tags(expression: &str) -> Result<MessageFilter, RequestError> {
    // Java: an expression that has only separators is an error.
    if !expression.is_empty() && expression.split("||").all(str::is_empty) {
        return Err(RequestError::BadSubscription);
    }
    Ok(MessageFilter::of(&SubscriptionData::by_tags("", expression, Millis(0))))
}

pub(crate) fn may_filter_by(broker: &Broker, kind: &str) -> Result<(), RequestError> {
    if broker.settings().broker.enable_property_filter {
        Ok(())
    } else {
        Err(RequestError::FilterType(names::shown(kind)))
    }
}

fn sql_filter(
    broker: &Broker,
    header: &PullMessage,
    compiled: Option<Arc<CompiledFilter>>,
    bits: Option<Arc<GroupBitMapFilter>>,
) -> MessageFilter {
    if broker.settings().broker.filter_support_retry
        && let Some(group) = header.topic.strip_prefix(names::RETRY_PREFIX)
    {
        return MessageFilter::Retried { filters: broker.filters.clone(), group: group.into() };
    }
    compiled.map_or(MessageFilter::All, |compiled| MessageFilter::Sql(compiled, bits))
}

/// Returns the filter, and the permit that counts its memory.
pub(crate) fn filter_of_group(
    broker: &Broker,
    peer: &Arc<dyn Peer>,
    config: &PullGroup,
    header: &PullMessage,
    now: Millis,
) -> Result<(MessageFilter, Option<Arc<QuotaPermit>>), RequestError> {
    let name = &*header.consumer_group;
    let Some(group) = broker.consumers.get(name) else {
        return Err(RequestError::GroupNotConnected);
    };
    if !config.consume_broadcast_enable && group.message_model == MessageModel::Broadcasting {
        return Err(RequestError::BroadcastForbidden(name.to_owned()));
    }
    if !broker.tables.groups.may_read(name, &header.topic) {
        return Err(RequestError::SubscriptionForbidden {
            group: name.to_owned(),
            topic: header.topic.to_string(),
        });
    }
    let Some(subscription) = group.subscriptions.get(&*header.topic) else {
        return Err(RequestError::NoSubscription);
    };
    if subscription.data.sub_version < header.sub_version {
        return Err(RequestError::OldSubscription);
    }
    if subscription.data.is_by_tags() {
        let has_tags = !matches!(subscription.filter, MessageFilter::All);
        return Ok((subscription.filter.clone(), has_tags.then(|| subscription.share.clone())));
    }
    let found = match broker.filters.find(&header.topic, name) {
        Some(found) => found,
        // The topic is newer than the heartbeat with the subscription, or there was no room.
        None => {
            let holder = peer.holder();
            broker.filters.register_one((name, &holder), &subscription.data, now)?;
            broker.filters.find(&header.topic, name).ok_or(RequestError::NoFilter)?
        }
    };
    if found.client_version < header.sub_version {
        return Err(RequestError::OldFilter);
    }
    may_filter_by(broker, &subscription.data.expression_type)?;
    Ok((sql_filter(broker, header, found.compiled, found.bits), found.permit))
}
