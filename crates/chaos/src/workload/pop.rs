//! Consumers that pop messages, with or without order. They forget some acknowledgements.

use skua_checker::{Delivery, EventKind, Interval};
use skua_protocol::RequestCode;
use skua_protocol::properties::POP_CK;
use skua_protocol::record::Message;
use skua_protocol::request::PopMessageResponse;
use skua_seeds::Random;

use super::{LONG_POLL_MS, ORDERED_POP_GROUP, Queue, TENANT, TOPIC, begin_group, decode_messages};
use crate::client::{Client, request};
use crate::cluster::{Cluster, broker_name};
use crate::system::unix_ms;

/// Two consumers compete, so that both could get the same message.
const CONSUMERS: u64 = 2;
const INVISIBLE_MS: i64 = 2500;

struct PopConsumer {
    cluster: &'static Cluster,
    client: Client,
    number: u64,
    replica_set: usize,
    group: &'static str,
}

pub(super) fn start(cluster: &'static Cluster, replica_set: usize, group: &'static str) {
    begin_group(cluster, group);
    for number in 0..CONSUMERS {
        let mut consumer =
            PopConsumer { cluster, client: cluster.client(TENANT), number, replica_set, group };
        cluster.repeat(300, move |random| _ = consumer.step(random));
    }
}

impl PopConsumer {
    /// Returns `None` after an error, or if there is no message.
    fn step(&mut self, random: &mut Random) -> Option<()> {
        let Self { cluster, replica_set, group, .. } = *self;
        let (history, master) = (cluster.history, cluster.master(replica_set).addr());
        let fields = format!(
            "consumerGroup={group}&topic={TOPIC}&queueId=-1&maxMsgNums={}&invisibleTime={INVISIBLE_MS}&\
             pollTime={LONG_POLL_MS}&bornTime={}&initMode=0&expType=TAG&exp=*&order={}",
            1 + random.below(32),
            unix_ms(),
            group == ORDERED_POP_GROUP
        );
        let answer = self.client.call_ok(master, request(RequestCode::PopMessage, &fields)).ok()?;
        let header = answer.header::<PopMessageResponse>().expect("the header of a pop");
        let popped = header.pop_time - history.start_unix_ms;
        let invisible = Interval(popped, popped + INVISIBLE_MS);
        let mut acknowledgements = Vec::new();
        for (message, record) in decode_messages(cluster, &answer) {
            let (id, offset) = (record.queue_id, record.queue_offset);
            let receipt = receipt(&record, &header).expect("a receipt for each message");
            let topic = match receipt.split(' ').nth(4) {
                Some("1") => format!("%RETRY%{group}_{TOPIC}"),
                Some("2") => format!("%RETRY%{group}+{TOPIC}"),
                _ => TOPIC.to_owned(),
            };
            history.record(EventKind::Delivered(Delivery {
                message,
                group: group.to_owned(),
                client: self.number,
                position: (topic == TOPIC).then(|| Queue { replica_set, id }.at(offset)),
                retry_offset: None,
                invisible: Some(invisible),
            }));
            let fields = format!(
                "consumerGroup={group}&topic={topic}&queueId={id}&offset={offset}&\
                 extraInfo={receipt} {} {id} {offset}",
                broker_name(replica_set)
            );
            acknowledgements.push((message, request(RequestCode::AckMessage, &fields)));
        }
        if random.one_in(20) {
            acknowledgements.truncate(random.below(acknowledgements.len() as u64) as usize);
        }
        for (message, acknowledgement) in acknowledgements {
            history.record(EventKind::Consumed { message, group: group.to_owned() });
            self.client.call_ok(master, acknowledgement).ok()?;
            // A late acknowledgement guarantees nothing.
            if history.now() < invisible.1 {
                history.record(EventKind::AckConfirmed { message, group: group.to_owned() });
            }
        }
        Some(())
    }
}

/// The first five words of a receipt. The last of them says whether the message is from a retry topic.
fn receipt(record: &Message, header: &PopMessageResponse) -> Option<String> {
    if let Some(given) = record.property(POP_CK) {
        return Some(Vec::from_iter(given.split(' ').take(5)).join(" "));
    }
    let prefix = format!("0 {} ", record.queue_id);
    let start =
        header.start_offset_info.as_deref()?.split(';').find_map(|it| it.strip_prefix(&prefix))?;
    Some(format!("{start} {} {} {} 0", header.pop_time, header.invisible_time, header.revive_qid))
}
