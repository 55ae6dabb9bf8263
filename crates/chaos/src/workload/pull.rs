//! A pull consumer for each queue. It keeps its offset in memory while brokers fail, as official
//! clients do. Sometimes it restarts, and goes on at the committed offset.

use skua_checker::{Delivery, EventKind};
use skua_protocol::{RequestCode, ResponseCode};
use skua_seeds::Random;

use super::{
    LONG_POLL_MS, PULL_GROUP, Queue, TENANT, TOPIC, begin_group, decode_messages, pull_request,
};
use crate::client::{Client, number, request};
use crate::cluster::{Cluster, PAUSE_MS};
use crate::machine::Machine;

struct PullConsumer {
    cluster: &'static Cluster,
    client: Client,
    queue: Queue,
    offset: Option<i64>,
    /// The start of the last pause in which the offset was checked, or after which it was dropped.
    handled_pause: Option<i64>,
}

pub(super) fn start(cluster: &'static Cluster, replica_set: usize) {
    begin_group(cluster, PULL_GROUP);
    for queue in Queue::all(replica_set) {
        let client = cluster.client(TENANT);
        let mut consumer =
            PullConsumer { cluster, client, queue, offset: None, handled_pause: None };
        cluster.repeat(150, move |random| _ = consumer.step(random));
    }
}

impl PullConsumer {
    /// Returns `None` after an error.
    fn step(&mut self, random: &mut Random) -> Option<()> {
        let (history, master) = (self.cluster.history, self.cluster.master(self.queue.replica_set));
        let pause_of_master = master.pause_began();
        let from = self.offset.or_else(|| self.read_offset(master))?;
        let pull = pull_request(PULL_GROUP, TOPIC, self.queue.id, from, LONG_POLL_MS);
        let answer = self.client.call(master.addr(), pull).ok()?;
        let next = number(&answer, "nextBeginOffset")?;
        if self.has_missed_pause() {
            self.offset = None;
            return None;
        }
        self.handled_pause = self.handled_pause.max(pause_of_master);
        if next < from {
            let (group, queue) = self.names();
            history.record(EventKind::OffsetMoved { group, queue, from, to: next });
        }
        for (message, record) in decode_messages(self.cluster, &answer) {
            let (group, position) =
                (PULL_GROUP.to_owned(), Some(self.queue.at(record.queue_offset)));
            let delivery = Delivery {
                message,
                group: group.clone(),
                client: 0,
                position,
                retry_offset: None,
                invisible: None,
            };
            history.record(EventKind::Delivered(delivery));
            history.record(EventKind::Consumed { message, group });
        }
        self.offset = (!random.one_in(12)).then_some(next);
        if next != from && random.one_in(2) {
            self.commit(master, next)?;
        }
        Some(())
    }

    /// The guarantees exclude a consumer that keeps an offset from before a loss until after the pause.
    fn has_missed_pause(&mut self) -> bool {
        let replicas = self.cluster.replicas(self.queue.replica_set);
        let now = self.cluster.history.now();
        let ended = replicas
            .iter()
            .filter_map(|it| it.pause_began())
            .filter(|began| now >= began + PAUSE_MS)
            .max();
        let has_missed = ended > self.handled_pause;
        self.handled_pause = self.handled_pause.max(ended);
        has_missed
    }

    fn names(&self) -> (String, skua_checker::Queue) {
        (PULL_GROUP.to_owned(), (TOPIC.to_owned(), self.queue.key()))
    }

    fn fields(&self) -> String {
        format!("consumerGroup={PULL_GROUP}&topic={TOPIC}&queueId={}", self.queue.id)
    }

    fn read_offset(&mut self, master: &Machine) -> Option<i64> {
        let ((group, queue), sent) = (self.names(), self.cluster.history.now());
        let asked = request(RequestCode::QueryConsumerOffset, &self.fields());
        let answer = self.client.call(master.addr(), asked).ok()?;
        let is_unknown = answer.code == ResponseCode::QueryNotFound as i32;
        let offset = if is_unknown { 0 } else { number(&answer, "offset")? };
        self.cluster.history.record(EventKind::OffsetRead {
            group,
            queue,
            offset,
            sent,
            at_slave: false,
        });
        Some(offset)
    }

    fn commit(&mut self, master: &Machine, offset: i64) -> Option<()> {
        let ((group, queue), history) = (self.names(), self.cluster.history);
        let (sent, fields) = (history.now(), format!("{}&commitOffset={offset}", self.fields()));
        history.record(EventKind::Commits { group: group.clone(), queue: queue.clone(), offset });
        self.client
            .call_ok(master.addr(), request(RequestCode::UpdateConsumerOffset, &fields))
            .ok()?;
        history.record(EventKind::CommitConfirmed { group, queue, offset, sent });
        Some(())
    }
}
