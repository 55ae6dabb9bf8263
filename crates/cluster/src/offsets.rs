//! Lag and offset resets, for the command line, the console and the doctor.

use serde::Serialize;
use skua_protocol::body::{ConsumeOffset, ConsumeStats, RouteData, TopicConfigSerializeWrapper};
use skua_protocol::request::{GetConsumeStats, InvokeBrokerToResetOffset, UpdateConsumerOffset};
use skua_protocol::{Millis, ResponseCode};

use crate::client::consumer::Consumer;
use crate::client::route::{self, RoutedQueue};
use crate::client::{ClusterClient, several};
use crate::failure::AdminError;

/// The times by which a reset names the ends of a queue.
pub const EARLIEST_TIMESTAMP: Millis = Millis(0);
pub const LATEST_TIMESTAMP: Millis = Millis(-1);

/// The number of messages from one offset to another.
pub fn between(from: i64, to: i64) -> i64 {
    to.saturating_sub(from).max(0)
}

/// The number of messages that wait for a group in one queue.
pub fn lag(of: &ConsumeOffset) -> i64 {
    between(of.consumer_offset, of.broker_offset)
}

/// Whether a group's part of the answer to `GetBrokerConsumeStats` has the queues that the group
/// reads. That answer lists the write queues; [`ClusterClient::progress`] lists the read queues.
pub(crate) fn has_read_queues(
    stats: &[ConsumeStats],
    topics: &TopicConfigSerializeWrapper,
) -> bool {
    let queues = stats.iter().flat_map(|stats| stats.offset_table.keys());
    let mut topics = queues.filter_map(|queue| topics.topic_config_table.get(&queue.topic));
    topics.all(|topic| topic.read_queue_nums == topic.write_queue_nums)
}

/// The request that moves a group in all queues of a topic.
pub fn reset_request(group: &str, topic: &str, to: Millis) -> InvokeBrokerToResetOffset {
    InvokeBrokerToResetOffset {
        group: group.into(),
        topic: topic.into(),
        timestamp: to.0,
        is_force: true,
        queue_id: Some(-1),
        offset: Some(-1),
    }
}

/// A reset of a group's offsets to the first messages that were stored at `to` or later.
pub struct OffsetReset<'a> {
    pub cluster: &'a ClusterClient,
    pub group: &'a str,
    pub to: Millis,
}

/// The effect of a reset on one topic at one broker, in messages.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OffsetResetEffect {
    pub topic: String,
    pub broker: String,
    pub skipped: i64,
    pub delivered_again: i64,
    pub old_lag: i64,
    pub new_lag: i64,
    #[serde(skip)]
    addr: String,
    /// The new offset of each queue.
    #[serde(skip)]
    offsets: Vec<(i32, i64)>,
}

impl OffsetReset<'_> {
    /// The effect at each broker of a topic. Changes nothing, and fails if a master is missing.
    pub async fn plan(
        &self,
        topic: &str,
        route: &RouteData,
    ) -> Result<Vec<OffsetResetEffect>, AdminError> {
        route::require_masters(&route.broker_datas)?;
        let consumer = Consumer::new(self.cluster, topic, "*");
        let header = GetConsumeStats {
            consumer_group: self.group.into(),
            topic: Some(topic.into()),
            topic_list: Some(topic.into()),
        };
        let mut moves = Vec::new();
        for queues in route::read_queues(route).chunk_by(|a, b| a.broker_name == b.broker_name) {
            let RoutedQueue { broker_name: broker, addr, .. } = queues[0].clone();
            let committed: ConsumeStats = self.cluster.broker(&addr, &header).await?.json()?;
            let targets = several(queues.iter().map(async |queue| match self.to {
                LATEST_TIMESTAMP => consumer.max_offset(queue).await,
                time => consumer.offset_at(queue, time).await,
            }));
            let targets = targets.await.into_iter().collect::<Result<Vec<_>, _>>()?;
            let ends = self.cluster.topic_stats(&addr, topic).await?.offset_table;
            let mut plan = OffsetResetEffect {
                topic: topic.to_owned(),
                broker,
                addr,
                ..OffsetResetEffect::default()
            };
            for (queue, ends) in &ends {
                let Some(&new) = targets.get(queue.queue_id as usize) else { continue };
                let old = committed.offset_table.get(queue).map_or(0, |of| of.consumer_offset);
                // Messages that have expired are neither skipped nor delivered.
                let [old, new] = [old.min(ends.max_offset), new].map(|at| at.max(ends.min_offset));
                plan.skipped += between(old, new);
                plan.delivered_again += between(new, old);
                plan.old_lag += between(old, ends.max_offset);
                plan.new_lag += between(new, ends.max_offset);
                plan.offsets.push((queue.queue_id, new));
            }
            moves.push(plan);
        }
        Ok(moves)
    }

    pub async fn apply(&self, plan: &OffsetResetEffect) -> Result<(), AdminError> {
        let header = reset_request(self.group, &plan.topic, self.to);
        match self.cluster.broker(&plan.addr, &header).await {
            // Without `useServerSideResetOffset`, a broker only passes a reset on to consumers.
            Err(failure) if failure.is_code(ResponseCode::ConsumerNotOnline) => {}
            // Such a broker says this if the group lacks an offset for a queue.
            Err(AdminError::Refused { remark, .. }) if remark.starts_with("THe consumer group") => {
            }
            answer => return answer.map(drop),
        }
        for &(queue_id, commit_offset) in &plan.offsets {
            let (consumer_group, topic) = (header.group.clone(), header.topic.clone());
            let commit = UpdateConsumerOffset { consumer_group, topic, queue_id, commit_offset };
            self.cluster.broker(&plan.addr, &commit).await?;
        }
        Ok(())
    }
}
