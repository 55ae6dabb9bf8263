//! Creates and changes consumer groups, for the command line and the console.

use std::collections::BTreeSet;

use skua_protocol::ResponseCode;
use skua_protocol::attributes::Attributes;
use skua_protocol::body::{BrokerData, ConsumeStats, ConsumeTimeSpans, SubscriptionGroupConfig};
use skua_protocol::request::{QueryConsumeTimeSpan, SkipMessage};

use crate::client::route::{self, RoutedQueue};
use crate::client::{ClusterClient, several};
use crate::failure::AdminError;
use crate::offsets::between;
use crate::table::TIME_UNITS;
use crate::{time, topics};

/// Turns a duration such as `25h` into the seconds of an attribute. `none` becomes an empty text.
pub fn parse_time_attribute(text: &str) -> Result<String, &'static str> {
    match time::parse_duration(text).map(|ms| i32::try_from(ms / 1000)) {
        Some(Ok(seconds @ 1..)) => Ok(seconds.to_string()),
        _ if text == "none" => Ok(String::new()),
        _ => Err("not a duration such as 90s, 15m, 25h or 7d, or `none`"),
    }
}

/// The seconds of an attribute as an exact duration, such as `25h`.
pub fn time_attribute(config: &SubscriptionGroupConfig, name: &str) -> Option<String> {
    let ms = config.attribute_ms(name)?;
    let (unit, size) = TIME_UNITS.into_iter().find(|(_, size)| ms % size == 0)?;
    Some(format!("{}{unit}", ms / size))
}

/// The settings at each broker that has the group.
pub async fn configs(
    cluster: &ClusterClient,
    addrs: &[String],
    name: &str,
) -> Result<Vec<(String, SubscriptionGroupConfig)>, AdminError> {
    let mut found = Vec::new();
    for addr in addrs {
        found.extend(cluster.group(addr, name).await?.map(|config| (addr.clone(), config)));
    }
    Ok(found)
}

/// The harm that new settings can do.
pub fn warnings(old: &SubscriptionGroupConfig, new: &SubscriptionGroupConfig) -> Vec<&'static str> {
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

/// The age of the oldest message that waits for a group, in milliseconds.
pub async fn oldest_waiting(
    cluster: &ClusterClient,
    addrs: &[String],
    group: &str,
    stats: &ConsumeStats,
) -> Option<i64> {
    let waiting = stats.offset_table.iter().filter(|(_, at)| at.consumer_offset < at.broker_offset);
    let topics: BTreeSet<&str> = waiting.map(|(queue, _)| &*queue.topic).collect();
    let asked = topics.into_iter().flat_map(|topic| {
        addrs.iter().map(move |addr| async move {
            let header = QueryConsumeTimeSpan { topic: topic.into(), group: group.into() };
            cluster.broker(addr, &header).await.ok()?.json::<ConsumeTimeSpans>().ok()
        })
    });
    let spans = several(asked).await.into_iter().flatten().flat_map(|of| of.consume_time_span_set);
    // If the group's next message is deleted, brokers count from 1970.
    let spans = spans.filter(|span| span.min_time_stamp > 0);
    spans.map(|span| span.delay_time.min(between(span.min_time_stamp, cluster.now().0))).max()
}

/// The creation or the change of a group at brokers whose masters all answer.
pub struct GroupChange<'a> {
    cluster: &'a ClusterClient,
    /// The name of each broker, the address of its master, and its settings if it has the group.
    brokers: Vec<(&'a str, &'a str, Option<SubscriptionGroupConfig>)>,
}

impl<'a> GroupChange<'a> {
    /// Changes nothing.
    pub async fn prepare(
        cluster: &'a ClusterClient,
        brokers: &'a [BrokerData],
        name: &str,
    ) -> Result<Self, AdminError> {
        let mut found = Vec::new();
        for (broker, addr) in route::require_masters(brokers)? {
            found.push((broker, addr, cluster.group(addr, name).await?));
        }
        Ok(Self { cluster, brokers: found })
    }

    /// The names of the brokers that have the group, with its settings there.
    pub fn configs(&self) -> impl Iterator<Item = (&str, &SubscriptionGroupConfig)> {
        self.brokers.iter().filter_map(|(broker, _, config)| Some((*broker, config.as_ref()?)))
    }

    /// Creates the group where it is missing, and returns the names of these brokers.
    pub async fn create(
        &self,
        config: &SubscriptionGroupConfig,
    ) -> Result<Vec<&'a str>, AdminError> {
        self.write(|old| old.is_none().then(|| config.clone())).await
    }

    /// Changes the group where it exists.
    pub async fn alter(
        &self,
        change: impl Fn(&SubscriptionGroupConfig) -> SubscriptionGroupConfig,
    ) -> Result<(), AdminError> {
        self.write(|old| old.map(&change)).await.map(drop)
    }

    async fn write(
        &self,
        new: impl Fn(Option<&SubscriptionGroupConfig>) -> Option<SubscriptionGroupConfig>,
    ) -> Result<Vec<&'a str>, AdminError> {
        let (none, mut requests, mut done) = (Attributes::new(), Vec::new(), Vec::new());
        let of_others = self.configs().next().map_or(&none, |(_, config)| &config.attributes);
        for &(broker, addr, ref old) in &self.brokers {
            let Some(new) = new(old.as_ref()) else { continue };
            let (old, copied) =
                old.as_ref().map_or((&none, of_others), |it| (&it.attributes, &none));
            let (at, both) = ((broker, addr), (old, &new.attributes));
            let attributes =
                topics::checked_attribute_changes(self.cluster, at, both, copied).await?;
            requests.push((broker, addr, SubscriptionGroupConfig { attributes, ..new }));
        }
        for (broker, addr, config) in requests {
            self.cluster.put_group(addr, &config).await.map_err(|it| it.after(&done))?;
            done.push(broker);
        }
        Ok(done)
    }
}

/// Moves a group past one message, and keeps a copy as a dead letter. The broker refuses unless the message is
/// still the group's next one.
pub async fn skip(
    cluster: &ClusterClient,
    group: &str,
    (topic, queue, offset): (&str, &RoutedQueue, i64),
) -> Result<(), AdminError> {
    let RoutedQueue { broker_name, id: queue_id, addr } = queue;
    let header =
        SkipMessage { group: group.into(), topic: topic.into(), queue_id: *queue_id, offset };
    match cluster.broker(addr, &header).await {
        Err(java) if java.is_code(ResponseCode::RequestCodeNotSupported) => {
            Err(AdminError::other(format!(
                "{broker_name} cannot skip a message. This moves the group without a copy: `skua \
                 mqadmin resetOffsetByTime -g {group} -t {topic} -b {addr} -q {queue_id} -o {} -s now`",
                offset.saturating_add(1)
            )))
        }
        answer => answer.map(drop),
    }
}
