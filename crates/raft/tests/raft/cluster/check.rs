//! The checks that must hold in every run.

use std::collections::BTreeMap;

use skua_protocol::record::{MAGIC_END_OF_FILE, Message, Record};
use skua_protocol::{PhysicalOffset, QueueId};
use skua_raft::PeerId;
use skua_store::{ReadLimits, ReadStatus, Store};

use super::FILE;
use super::node::{Sent, TOPICS};

#[derive(Clone, Debug)]
struct Acknowledged {
    topic: usize,
    queue: u32,
    body: Vec<u8>,
    at: u64,
    queue_offset: u64,
    /// The term of the leader that took the message.
    term: u64,
}

/// Everything that the members of a cluster have promised so far.
#[derive(Default)]
pub(crate) struct Truth {
    /// The longest log that any member has called committed.
    log: Vec<u8>,
    /// Up to where the log's records were checked, and the next offset of each queue.
    read: usize,
    next: BTreeMap<(String, u32), u64>,
    /// Up to where each member's log was compared, in this or an earlier life.
    compared: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, u64>,
    votes: BTreeMap<(u64, u64), PeerId>,
    /// Acknowledged messages by physical offset.
    acknowledged: BTreeMap<u64, Acknowledged>,
}

impl Truth {
    /// Takes over the log that the group starts with.
    pub(crate) fn begins_with(&mut self, store: &Store) {
        self.committed(0, store, store.appended().0);
        self.compared.clear();
    }

    /// Notes that a member's directory is empty again.
    pub(crate) fn forget(&mut self, id: u64) {
        self.compared.remove(&id);
        self.votes.retain(|(node, _), _| *node != id);
    }

    /// Notes that all members lost power and may have lost what comes after `end`.
    pub(crate) fn forget_after(&mut self, end: u64) {
        self.log.truncate(end as usize);
        self.acknowledged.split_off(&end);
        for compared in self.compared.values_mut() {
            *compared = end.min(*compared);
        }
        self.next.clear();
        self.read = 0;
        self.read();
    }

    pub(crate) fn vote(&mut self, id: u64, term: u64, vote: Option<PeerId>) {
        if let Some(vote) = vote {
            let first = self.votes.entry((id, term)).or_insert(vote);
            assert_eq!(*first, vote, "n{id} votes twice in term {term}");
        }
    }

    pub(crate) fn leads(&mut self, id: u64, term: u64) {
        let first = self.leaders.entry(term).or_insert(id);
        assert_eq!(*first, id, "two leaders in term {term}");
    }

    /// Checks what a member calls committed: its log up to `end`.
    pub(crate) fn committed(&mut self, id: u64, store: &Store, end: u64) {
        assert!(store.appended().0 >= end, "n{id} has agreed on more than it has");
        let from = self.compared.get(&id).copied().unwrap_or(0);
        let mut at = from.max(store.min_physical_offset().0);
        while at < end {
            let to = end.min((at / FILE + 1) * FILE);
            let bytes = store.log_bytes(PhysicalOffset(at), (to - at) as usize).expect("reads");
            let known = (self.log.len() as u64).clamp(at, to);
            let (old, new) = bytes.split_at((known - at) as usize);
            if !old.is_empty() {
                let there = &self.log[at as usize..known as usize];
                let place = there.iter().zip(old).position(|(a, b)| a != b);
                assert_eq!(place, None, "n{id} differs from {at} on, in what was agreed on");
            }
            assert!(new.is_empty() || self.log.len() as u64 == known, "n{id} has a hole");
            self.log.extend(new);
            self.read();
            at = to;
        }
        self.compared.insert(id, end.max(from));
    }

    /// Checks that the queue offsets have no gaps, no matter which leaders gave them.
    fn read(&mut self) {
        while let Some(head) = self.log.get(self.read..self.read + 8) {
            let size = u32::from_be_bytes(head[..4].try_into().expect("four bytes")) as usize;
            if head[4..] != MAGIC_END_OF_FILE.to_be_bytes() {
                let record = Record::parse(&self.log[self.read..self.read + size]).expect("whole");
                let queue = (record.topic().to_owned(), record.queue_id() as u32);
                let next = self.next.entry(queue).or_default();
                assert_eq!(record.queue_offset() as u64, *next, "queue offset at {}", self.read);
                *next += 1;
            } else {
                assert_eq!((self.read + size) as u64 % FILE, 0, "a filler ends its file");
            }
            self.read += size;
        }
    }

    pub(crate) fn acknowledge(&mut self, sent: &Sent) {
        let acknowledged = Acknowledged {
            topic: sent.topic,
            queue: sent.queue,
            body: sent.body.clone(),
            at: sent.receipt.physical_offset.0,
            queue_offset: sent.receipt.queue_offset.0,
            term: sent.term,
        };
        let at = acknowledged.at;
        let before = self.acknowledged.insert(at, acknowledged);
        assert!(before.is_none(), "two messages acknowledged at {at}");
    }

    /// Up to where any member has called the log committed.
    pub(crate) fn agreed(&self) -> u64 {
        self.log.len() as u64
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    /// Checks that a leader has every message that was acknowledged before its term, at the same
    /// offset.
    pub(crate) fn check_acknowledged(&self, id: u64, term: u64, store: &Store) {
        let min = store.min_physical_offset().0;
        for (at, wanted) in self.acknowledged.range(min..).filter(|(_, sent)| sent.term < term) {
            let found = store.record_at(PhysicalOffset(*at), None).expect("reads");
            let found = found.unwrap_or_else(|| panic!("n{id} lacks what is acknowledged at {at}"));
            let found = &Message::decode_all(&found.for_broker()).expect("a record")[0];
            assert_eq!(found.body, wanted.body, "n{id} has another message at {at}");
            assert_eq!(found.queue_offset as u64, wanted.queue_offset);
            assert_eq!(
                (&*found.topic, found.queue_id as u32),
                (TOPICS[wanted.topic], wanted.queue)
            );
        }
    }

    /// Checks that the whole log is the committed one, and that the queues show every message once
    /// and in order.
    pub(crate) fn check_all(&mut self, id: u64, store: &Store) {
        self.compared.remove(&id);
        self.committed(id, store, store.confirmed().0);
        assert_eq!(store.confirmed(), store.appended());
        assert_eq!(store.dispatched(), store.appended());
        assert_eq!(store.log_health().damaged, 0, "n{id} has a wrong checksum");
        for topic in TOPICS {
            for queue in 0..2 {
                let all = messages(store, topic, queue);
                for pair in all.windows(2) {
                    assert_eq!(pair[0].queue_offset + 1, pair[1].queue_offset, "{topic}/{queue}");
                    assert!(pair[0].physical_offset < pair[1].physical_offset);
                }
                let shown: Vec<_> = all.iter().map(|m| m.physical_offset as u64).collect();
                for wanted in self.acknowledged.range(store.min_physical_offset().0..) {
                    let is_here = TOPICS[wanted.1.topic] == topic && wanted.1.queue == queue;
                    assert!(
                        !is_here || shown.contains(wanted.0),
                        "n{id} does not show {} at {} of {topic}/{queue}; the log begins at {}, {:?}..{:?} {shown:?}",
                        wanted.1.queue_offset,
                        wanted.0,
                        store.min_physical_offset().0,
                        store.min_offset(topic, QueueId(queue)),
                        store.max_offset(topic, QueueId(queue))
                    );
                }
            }
        }
    }
}

fn messages(store: &Store, topic: &str, queue: u32) -> Vec<Message> {
    let mut all = Vec::new();
    let mut from = store.min_offset(topic, QueueId(queue)).map_or(0, |min| min.0 as i64);
    loop {
        let limits = ReadLimits { max_messages: 32 };
        let read = store.read(topic, QueueId(queue), from, limits, &mut |_| true);
        match read.status {
            ReadStatus::Found => {}
            ReadStatus::OffsetOverflowOne
            | ReadStatus::NoMessageInQueue
            | ReadStatus::NoMatchedLogicQueue => return all,
            // These messages have expired in the meantime.
            ReadStatus::MessageWasRemoving | ReadStatus::OffsetTooSmall => {}
            other => panic!("{topic}/{queue} at {from}: {other:?}"),
        }
        all.extend(Message::decode_all(&read.body).expect("a read gives whole records"));
        from = read.next_offset;
    }
}
