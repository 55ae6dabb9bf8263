//! Push consumers: they join a group, keep a pull waiting for each queue, and leave.

use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use serde::Serialize;
use skua_protocol::record::{PeekedRecord, Record, next};
use skua_protocol::request::{PULL_COMMIT_OFFSET, PULL_SUSPEND, PullMessage};
use skua_protocol::{Command, RequestCode, ResponseCode};
use tokio::time::{Interval, sleep, timeout};

use super::client::{Client, IGNORED_RESPONSE_SLOT, consumer_id, heartbeat, request};
use super::shape::WorkloadShape;
use crate::frames::ResponseFrame;
use crate::timestamp;

/// The time for which official clients let a pull wait.
const SUSPEND_TIMEOUT_MS: i64 = 15_000;
/// The pause after a refused pull.
const PULL_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The time between two consumers that join one group.
const JOIN_INTERVAL: Duration = Duration::from_millis(5);
/// The last notice has come when no further one comes for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(5);

pub(crate) struct Consumer {
    shape: WorkloadShape,
    group: u32,
    queues: Vec<Queue>,
}

struct Queue {
    topic: String,
    id: u32,
    offset: Option<i64>,
}

impl Consumer {
    pub(crate) fn new(shape: WorkloadShape, group: u32) -> Self {
        let queue = |topic, id| Queue { topic, id, offset: None };
        let of_topic = |topic| {
            (0..WorkloadShape::QUEUES).map(move |id| queue(WorkloadShape::topic(topic), id))
        };
        let retry = queue(WorkloadShape::retry_topic(group), 0);
        let queues = shape.topics_of(group).flat_map(of_topic).chain([retry]).collect();
        Self { shape, group, queues }
    }

    pub(crate) fn heartbeat(&self) -> Command {
        heartbeat(self.shape, consumer_id(self.group), Some(self.group))
    }

    fn members(&self) -> Command {
        let group = WorkloadShape::group(self.group);
        request(RequestCode::GetConsumerListByGroup, &[("consumerGroup", &group)])
    }

    /// Joins the group. The request `start` gives the offset of each queue that has none yet.
    pub(crate) async fn join(&mut self, addr: &str, start: RequestCode) -> io::Result<Client> {
        let mut client = Client::open(addr).await?;
        client.require(self.heartbeat()).await?;
        client.require(self.members()).await?;
        let group = WorkloadShape::group(self.group);
        for Queue { topic, id, offset } in self.queues.iter_mut().filter(|it| it.offset.is_none()) {
            let ask =
                request(start, &[("consumerGroup", &group), ("topic", topic), ("queueId", id)]);
            *offset = Some(client.call(ask, |answer| answer.number("offset")).await?.unwrap_or(0));
        }
        Ok(client)
    }

    /// Pulls until the connection fails. `arrived` gets the time at which each message was due.
    pub(crate) async fn follow(
        &mut self,
        client: &mut Client,
        heartbeats: &mut Interval,
        arrived: impl Fn(i128),
    ) -> io::Result<Infallible> {
        // The first pulls end at different times, as those of clients that started independently.
        let mut suspend_ms = 1 + i64::from(self.group) * 7919 % SUSPEND_TIMEOUT_MS;
        let mut idle: Vec<usize> = (0..self.queues.len()).collect();
        loop {
            for slot in idle.drain(..) {
                client.push(slot as u32, self.pull(&self.queues[slot], suspend_ms));
            }
            suspend_ms = SUSPEND_TIMEOUT_MS;
            client.flush().await?;
            let mut refused = false;
            let take = |answer: &ResponseFrame<'_>| {
                let Some(queue) = self.queues.get_mut(answer.slot()) else { return };
                let next = answer.number("nextBeginOffset");
                refused |= next.is_none();
                queue.offset = next.or(queue.offset);
                idle.push(answer.slot());
                if answer.code == ResponseCode::Success as i32 {
                    due_times(answer.body).for_each(&arrived);
                }
            };
            tokio::select! {
                received = client.receive(take) => received?,
                _ = heartbeats.tick() => {
                    client.push(IGNORED_RESPONSE_SLOT, self.heartbeat());
                    client.push(IGNORED_RESPONSE_SLOT, self.members());
                }
            }
            if refused {
                sleep(PULL_RETRY_DELAY).await;
            }
        }
    }

    fn pull(&self, queue: &Queue, suspend_timeout_millis: i64) -> Command {
        let offset = queue.offset.unwrap_or(0);
        Command::request(&PullMessage {
            consumer_group: WorkloadShape::group(self.group).into(),
            topic: queue.topic.as_str().into(),
            queue_id: queue.id as i32,
            queue_offset: offset,
            max_msg_nums: 32,
            sys_flag: PULL_SUSPEND | if offset > 0 { PULL_COMMIT_OFFSET } else { 0 },
            commit_offset: offset,
            suspend_timeout_millis,
            sub_version: 1,
            expression_type: Some("TAG".into()),
            ..Default::default()
        })
    }

    pub(crate) async fn leave(&self, mut client: Client) -> io::Result<()> {
        let (id, group) = (consumer_id(self.group), WorkloadShape::group(self.group));
        let leave =
            request(RequestCode::UnregisterClient, &[("clientID", &id), ("consumerGroup", &group)]);
        client.require(leave).await
    }
}

fn due_times(mut body: &[u8]) -> impl Iterator<Item = i128> {
    let records = std::iter::from_fn(move || {
        let Ok(PeekedRecord::Message { size }) = next(body) else { return None };
        let (record, rest) = body.split_at_checked(size)?;
        body = rest;
        Record::parse(record).ok()
    });
    records.filter_map(|record| timestamp::read(record.body()))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NotificationCounts {
    all: usize,
    /// The most that one consumer got within one second.
    most_in_a_second: usize,
}

/// Lets `consumers` consumers join the first group, one after the other.
pub(crate) async fn join(
    addr: &str,
    shape: WorkloadShape,
    consumers: u32,
) -> io::Result<NotificationCounts> {
    let last_joins = Instant::now() + JOIN_INTERVAL * consumers;
    let member = async |number: u32| {
        sleep(JOIN_INTERVAL * number).await;
        let mut client = Client::open(addr).await?;
        client.require(heartbeat(shape, format!("127.0.0.1@member-{number}"), Some(0))).await?;
        let limit = || last_joins.saturating_duration_since(Instant::now()) + QUIET_PERIOD;
        while let Ok(received) = timeout(limit(), client.receive(|_| {})).await {
            received?;
        }
        // The connection stays open, because a member that leaves causes notices too.
        io::Result::Ok(client)
    };
    let members = try_join_all((0..consumers).map(member)).await?;
    let most = |times: &[Instant]| {
        let within = |(first, from): (usize, &Instant)| {
            times.partition_point(|time| *time < *from + Duration::from_secs(1)) - first
        };
        times.iter().enumerate().map(within).max()
    };
    Ok(NotificationCounts {
        all: members.iter().map(|member| member.notices.len()).sum(),
        most_in_a_second: members.iter().filter_map(|it| most(&it.notices)).max().unwrap_or(0),
    })
}
