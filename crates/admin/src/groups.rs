//! Creates and changes consumer groups, for the command line and the console.

use std::collections::BTreeMap;

use skua_protocol::body::SubscriptionGroupConfig;

use crate::client::ClusterClient;
use crate::failure::AdminError;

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
