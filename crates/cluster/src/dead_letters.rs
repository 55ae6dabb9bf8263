//! The dead letters of a group, and how far they are handled. For the command line and the console.

use std::ops::Range;

use skua_protocol::ResponseCode;
use skua_protocol::body::{BrokerData, GroupSummary};
use skua_protocol::names::dlq_topic;
use skua_protocol::request::{GetSumsOfGroup, MarkDeadLetters};

use crate::client::route::{self, RoutedQueue};
use crate::client::{ClusterClient, several};
use crate::failure::AdminError;

/// The dead letters in one queue.
pub struct DeadLetterRange {
    pub queue: RoutedQueue,
    pub kept: Range<i64>,
    /// The offset of the first letter that is not handled. `None` if the broker does not remember it.
    pub first_new: Option<i64>,
}

impl DeadLetterRange {
    /// The letters at all brokers. This asks the brokers, because the first letter of a group has no
    /// route for a moment.
    pub async fn of(cluster: &ClusterClient, group: &str) -> Result<Vec<Self>, AdminError> {
        let brokers = cluster.info().await?.broker_addr_table;
        let found = several(brokers.values().map(|broker| Self::at(cluster, broker, group))).await;
        Ok(found.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
    }

    async fn at(
        cluster: &ClusterClient,
        broker: &BrokerData,
        group: &str,
    ) -> Result<Vec<Self>, AdminError> {
        let addr = route::any_addr(broker).unwrap_or_default();
        let queues = match cluster.topic_stats(addr, &dlq_topic(group)).await {
            Err(none) if none.is_code(ResponseCode::TopicNotExist) => return Ok(Vec::new()),
            stats => stats?.offset_table,
        };
        let mark = match cluster.broker(addr, &GetSumsOfGroup { group: group.into() }).await {
            Err(java) if java.is_code(ResponseCode::RequestCodeNotSupported) => None,
            Err(none) if none.is_code(ResponseCode::SubscriptionGroupNotExist) => None,
            summary => summary?
                .json::<GroupSummary>()?
                .dead_letters
                .map(|it| it.end.saturating_sub(it.new)),
        };
        let letters = queues.into_iter().filter(|(_, it)| it.min_offset < it.max_offset);
        let letters = letters.map(|(at, it)| Self {
            queue: RoutedQueue {
                broker_name: broker.broker_name.clone(),
                id: at.queue_id,
                addr: addr.into(),
            },
            kept: it.min_offset..it.max_offset,
            // Brokers put all dead letters into the first queue.
            first_new: mark
                .filter(|_| at.queue_id == 0)
                .map(|at| at.clamp(it.min_offset, it.max_offset)),
        });
        Ok(letters.collect())
    }

    /// The letters that are not known to be handled.
    pub fn unhandled(&self) -> Range<i64> {
        self.first_new.unwrap_or(self.kept.start)..self.kept.end
    }
}

/// Tells the broker at `addr` that the letters before `offset` are handled, and that `resent` of
/// them were sent again.
pub async fn mark(
    cluster: &ClusterClient,
    addr: &str,
    group: &str,
    offset: i64,
    resent: i64,
) -> Result<(), AdminError> {
    cluster.broker(addr, &MarkDeadLetters { group: group.into(), offset, resent }).await.map(drop)
}
