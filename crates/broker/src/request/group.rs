//! Subscription groups (200, 201, 207, 225, 345, 352 and 353).

use skua_protocol::body::{
    GroupForbidden, GroupSubscription, GroupsToDelete, SubscriptionGroupConfig,
    SubscriptionGroupConfigList,
};
use skua_protocol::header::DecodeFieldsError;
use skua_protocol::request::{
    DeleteSubscriptionGroup, GetAllSubscriptionGroupConfig, GetAllSubscriptionGroupConfigResponse,
    GetSubscriptionGroupConfig, QuerySubscriptionByConsumer, UpdateAndGetGroupForbidden,
};
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, json, names};

use super::context::{HandlerOutcome, HandlerResult, RequestContext, check_kept};
use super::deletion;
use super::topic::{PageRequest, page};
use crate::broker::deletion::DeletionBatch;
use crate::consumer_offsets::RESPONSE_LEN_MAX;
use crate::error::RequestError;
use crate::lite::bound_topic;

pub(crate) fn update(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    update_all(call, vec![json::from_slice(&request.body)?])
}

pub(crate) fn update_list(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let list: SubscriptionGroupConfigList = json::from_slice(&request.body)?;
    update_all(call, list.group_config_list)
}

fn update_all(call: &RequestContext<'_>, configs: Vec<SubscriptionGroupConfig>) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    for config in &configs {
        broker.deletions.check_group_stays(&config.group_name)?;
    }
    let has_marker = configs.iter().any(|it| it.group_name.starts_with(names::DRAIN_GROUP_PREFIX));
    broker.tables.change_groups(now, |groups| groups.update(configs, &call.table_writer(), now))?;
    // A power cut must not open a broker that its operator takes for drained.
    if has_marker && broker.metadata_log().log_tables(now) {
        broker.store.flush_now()?;
    }
    Ok(Command::success())
}

/// Java: an unknown group is created and returned, if groups may be created by their first use.
pub(crate) fn get(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let header: GetSubscriptionGroupConfig = request.header()?;
    match broker.find_group(&header.group, &**call.peer, now)? {
        Some(config) => Ok(Command::success().with_body(json::to_vec(&*config))),
        None => Err(RequestError::NoGroupConfig(header.group.to_string())),
    }
}

/// Returns all groups, or one page if the client asks for it.
pub(crate) fn get_all(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let groups = &call.broker.tables.groups;
    let settings = &call.broker.settings();
    let header: GetAllSubscriptionGroupConfig = request.header()?;
    let (version, total) = (groups.version(), groups.count());
    let asked = PageRequest {
        first: header.group_seq,
        version: header.data_version.as_deref(),
        max: header.max_group_num,
    };
    let mut range = page(&asked, total, version, settings);
    let body = loop {
        let body = json::to_vec(&groups.page(version, range.clone()));
        match &mut range {
            // The client asks for the rest of a page that does not fit into a frame.
            Some(range) if body.len() > RESPONSE_LEN_MAX && range.len() > 1 => {
                range.end = range.start + range.len() / 2;
            }
            _ => break body,
        }
    };
    let header =
        GetAllSubscriptionGroupConfigResponse { total_group_num: i32::try_from(total).ok() };
    Ok(Command::success().with_header(&header).with_body(body))
}

pub(crate) fn delete(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let header: DeleteSubscriptionGroup = request.header()?;
    delete_all(call, &[&*header.group_name], header.clean_offset == Some(true))
}

/// Deletes nothing if one name is blank.
pub(crate) fn delete_list(call: &RequestContext<'_>, request: Command) -> HandlerOutcome {
    let GroupsToDelete { group_name_list: groups, clean_offset } = json::from_slice(&request.body)?;
    let name = "groupNameList";
    super::topic::check_deletions(name, groups.len())?;
    if groups.iter().any(|group| group.trim().is_empty()) {
        let value = "a blank name".to_owned();
        return Err(RequestError::Parameter { name, value, accepted: "names of groups" });
    }
    delete_all(call, &groups, clean_offset)
}

fn delete_all(
    call: &RequestContext<'_>,
    groups: &[impl AsRef<str>],
    clean_offset: bool,
) -> HandlerOutcome {
    let broker = call.broker;
    let mut deletion = DeletionBatch::default();
    for group in groups.iter().map(AsRef::as_ref) {
        check_kept("groupName", group)?;
        // Otherwise a tenant could fill the rest of the disk with deletions.
        let is_unknown = || {
            !broker.tables.groups.contains(group)
                && broker.tables.offsets.topics_of(group).is_empty()
        };
        if broker.store.lacks_space() && is_unknown() {
            continue;
        }
        let is_lite = broker.tables.groups.get(group).is_some_and(|g| bound_topic(&g).is_some());
        deletion.groups.insert(group.to_owned(), is_lite || clean_offset);
    }
    if deletion.groups.is_empty() && !groups.is_empty() && broker.is_master() {
        return Ok(ServiceOutcome::Reply(Command::success()));
    }
    deletion::serve(call, deletion)
}

/// Java answers with an empty remark.
pub(crate) fn forbidden(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let now = call.now;
    let groups = &call.broker.tables.groups;
    let UpdateAndGetGroupForbidden { group, topic, readable } = request.header()?;
    if let Some(readable) = readable {
        names::check_group(&group)?;
        names::check_topic(&topic)?;
        call.broker.deletions.check_group_stays(&group)?;
        groups.set_readable(&group, &topic, readable, &call.table_writer(), now)?;
    }
    let body = GroupForbidden {
        group: group.to_string(),
        readable: Some(groups.may_read(&group, &topic)),
        topic: topic.to_string(),
    };
    Ok(Command::success().with_remark("").with_body(json::to_vec(&body)))
}

/// The subscription of a group that is connected or pulls. The answer has none if there is none.
pub(crate) fn subscription(call: &RequestContext<'_>, request: Command) -> HandlerResult {
    let RequestContext { broker, now, .. } = *call;
    let header: QuerySubscriptionByConsumer = request.header()?;
    let topic = header.topic.ok_or(DecodeFieldsError::Missing("topic"))?;
    let body = GroupSubscription {
        group: header.group.to_string(),
        subscription_data: broker.clients().subscription_data(&header.group, &topic, now),
        topic: topic.to_string(),
    };
    Ok(Command::success().with_body(json::to_vec(&body)))
}
