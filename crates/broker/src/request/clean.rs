//! Deletes unused files and queues (306, 316 and 329).

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use skua_protocol::names::LMQ_PREFIX;
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, PhysicalOffset};

use super::context::{HandlerOutcome, HandlerResult, RequestContext};
use super::deletion;
use crate::broker::deletion::DeletionBatch;

/// Deletes expired files of the commit log soon, at any hour.
pub(crate) fn expired_commit_log(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let store = &call.broker.store;
    tracing::info!("expired files of the commit log are deleted by request");
    store.delete_expired();
    Ok(Command::success())
}

/// Soon deletes files of consume queues whose messages are all gone.
pub(crate) fn expired_consume_queues(call: &RequestContext<'_>, _: Command) -> HandlerResult {
    let store = &call.broker.store;
    tracing::info!("expired files of consume queues are deleted by request");
    store.delete_expired_queue_files();
    Ok(Command::success())
}

/// Deletes the queues of topics that do not exist.
pub(crate) fn unused_topics(call: &RequestContext<'_>, _: Command) -> HandlerOutcome {
    let broker = call.broker;
    let mut topics: BTreeSet<_> =
        broker.store.topics("")?.iter().map(|topic| topic.to_string()).collect();
    let is_master = broker.is_master();
    // A slave gets the messages of a new topic before the topic. A Skua master's log has deletions.
    let may_be_new = |topic: &str| {
        let known_until = broker.slave_state.topics_known_until.load(Ordering::SeqCst);
        !broker.slave().follows_java()
            || broker.queues().has_messages_from(topic, PhysicalOffset(known_until))
    };
    topics.retain(|topic| {
        !broker.tables.topics.contains(topic)
            && !broker.system_topics.contains(topic)
            && !topic.starts_with(LMQ_PREFIX)
            && (is_master || !may_be_new(topic))
    });
    if is_master && !topics.is_empty() {
        return deletion::serve(call, DeletionBatch { topics, ..DeletionBatch::default() });
    }
    for topic in topics {
        tracing::info!(topic, "queues of an unused topic are deleted by request");
        broker.store.delete_topic(&topic)?;
    }
    Ok(ServiceOutcome::Reply(Command::success()))
}
