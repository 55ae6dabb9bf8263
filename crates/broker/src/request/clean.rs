//! Deletes unused files and queues (306, 316 and 329).

use skua_protocol::Command;
use skua_protocol::names::LMQ_PREFIX;

use super::call::{Answer, Call};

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
pub fn unused_topics(call: &Call<'_>, _: Command) -> Answer {
    let broker = call.broker;
    let mut topics: Vec<String> =
        broker.store.queue_list()?.into_iter().map(|(topic, _)| topic).collect();
    topics.dedup();
    for topic in topics {
        let is_kept = broker.tables.topics.contains(&topic)
            || broker.system_topics.contains(&topic)
            || topic.starts_with(LMQ_PREFIX);
        if !is_kept {
            tracing::info!(topic, "queues of an unused topic are deleted by request");
            broker.delete_queues(&topic)?;
        }
    }
    Ok(Command::success())
}
