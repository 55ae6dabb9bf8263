//! Changes and deletes consumer groups, for the command line and the console.

use std::collections::BTreeMap;

use skua_protocol::ResponseCode;
use skua_protocol::body::{BrokerData, SubscriptionGroupConfig};
use skua_protocol::request::DeleteSubscriptionGroup;

use crate::client::{ClusterClient, route};
use crate::failure::AdminError;
use crate::{stored, topics};

/// The settings at each broker that has the group.
pub(crate) async fn configs(
    cluster: &ClusterClient,
    addrs: &[String],
    name: &str,
) -> Result<Vec<(String, SubscriptionGroupConfig)>, AdminError> {
    let mut found = Vec::new();
    for addr in addrs {
        let mut table = cluster.groups(addr).await?.subscription_group_table;
        found.extend(table.remove(name).map(|config| (addr.clone(), config)));
    }
    Ok(found)
}

/// Creates or changes a group at one broker. Its attributes stay as they are.
pub(crate) async fn put(
    cluster: &ClusterClient,
    addr: &str,
    config: SubscriptionGroupConfig,
) -> Result<(), AdminError> {
    // A request lists only the attributes that change.
    let config = SubscriptionGroupConfig { attributes: BTreeMap::new(), ..config };
    cluster.put_group(addr, &config).await
}

/// The harm that new settings can do.
pub(crate) fn warnings(
    old: &SubscriptionGroupConfig,
    new: &SubscriptionGroupConfig,
) -> Vec<&'static str> {
    let [was_ordered, is_ordered] = [old, new].map(|it| it.consume_message_orderly);
    let all = [
        (old.consume_enable && !new.consume_enable, "The consumers will get no more messages."),
        (was_ordered && !is_ordered, "gRPC consumers will get messages out of order."),
        (
            is_ordered && !was_ordered,
            "gRPC consumers will not get the retries that wait now. Restart them after the change.",
        ),
    ];
    all.into_iter().filter_map(|(is_true, text)| is_true.then_some(text)).collect()
}

/// Deletes a group at these brokers, with its offsets, its retries and its dead letters.
pub(crate) async fn remove(
    cluster: &ClusterClient,
    name: &str,
    brokers: &[BrokerData],
) -> Result<(), AdminError> {
    cluster.require_all_servers(brokers).await?;
    let addrs = Vec::from_iter(brokers.iter().filter_map(route::master_addr).map(str::to_owned));
    let own = stored::own_topics(cluster, &addrs, name).await?;
    let header = DeleteSubscriptionGroup { group_name: name.into(), clean_offset: Some(true) };
    let mut done = Vec::new();
    for (addr, _) in configs(cluster, &addrs, name).await? {
        cluster.broker(&addr, &header).await.map_err(|failure| failure.after(&done))?;
        done.push(addr);
    }
    for (at, topic) in own.iter().enumerate() {
        remove_topic(cluster, topic, brokers).await.map_err(|failure| {
            let (left, cause) = (own[at..].join(" and "), failure.plain());
            AdminError::other(format!("group {name} is deleted, but not {left}: {cause}"))
        })?;
    }
    Ok(())
}

/// Deletes a topic at those of the `brokers` that have it.
async fn remove_topic(
    cluster: &ClusterClient,
    topic: &str,
    brokers: &[BrokerData],
) -> Result<(), AdminError> {
    let mut holders = match cluster.route(topic).await {
        Err(none) if none.is_code(ResponseCode::TopicNotExist) => return Ok(()),
        route => route?.broker_datas,
    };
    holders.retain(|it| brokers.iter().any(|broker| broker.broker_name == it.broker_name));
    topics::remove(cluster, topic, &holders).await
}
