//! Deletes unused files and queues (306, 316 and 329).

use std::collections::BTreeSet;

use skua_protocol::Command;
use skua_protocol::names::LMQ_PREFIX;
use skua_protocol::service::Outcome;

use super::call::{Answer, Call, Served};
use super::deletion;
use crate::broker::deletion::Deletion;

/// Deletes expired files of the commit log soon, at any hour.
pub fn expired_commit_log(call: &Call<'_>, _: Command) -> Answer {
    let store = &call.broker.store;
    tracing::info!("expired files of the commit log are deleted by request");
    store.delete_expired();
    Ok(Command::success())
}

/// Soon deletes files of consume queues whose messages are all gone.
pub fn expired_consume_queues(call: &Call<'_>, _: Command) -> Answer {
    let store = &call.broker.store;
    tracing::info!("expired files of consume queues are deleted by request");
    store.delete_expired_queue_files();
    Ok(Command::success())
}

/// Deletes the queues of topics that do not exist.
pub fn unused_topics(call: &Call<'_>, _: Command) -> Served {
    let broker = call.broker;
    let mut topics: BTreeSet<_> =
        broker.store.queue_list()?.into_iter().map(|queue| queue.topic).collect();
    let (is_master, known_until) = (broker.is_master(), broker.controlled.topics_known_until());
    // A slave gets the messages of a new topic before the topic. Followers obey their leader alone.
    let may_be_new = |topic: &str| {
        broker.tables.are_logged() || broker.queues().has_messages_from(topic, known_until)
    };
    topics.retain(|topic| {
        !broker.tables.topics.contains(topic)
            && !broker.system_topics.contains(topic)
            && !topic.starts_with(LMQ_PREFIX)
            && (is_master || !may_be_new(topic))
    });
    if is_master && broker.deleter().has_elections() && !topics.is_empty() {
        return deletion::serve(broker, Deletion { topics, ..Deletion::default() }, call.now);
    }
    for topic in topics {
        tracing::info!(topic, "queues of an unused topic are deleted by request");
        broker.queues().delete_queues(&topic)?;
    }
    Ok(Outcome::Reply(Command::success()))
}
