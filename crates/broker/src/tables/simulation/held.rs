//! Clients that lock queues and pop in order, with the members of the simulation.
//!
//! - No two clients hold a queue at the same time, and a client gets a free queue.
//! - A message that was popped in order is hidden from other pops until its time is over. If it was
//!   acknowledged in time, it does not come again. No message is skipped.

use std::collections::{BTreeMap, BTreeSet};

use skua_config::{ConfigRequester, Properties};
use skua_protocol::body::{LockBatch, LockBatchResponse, MessageQueue};
use skua_protocol::header::ExtFields;
use skua_protocol::record::Message;
use skua_protocol::request::{AckMessage, ChangeMessageInvisibleTime, PopMessage};
use skua_protocol::{Command, Millis, RequestCode, json};

use super::world::{ExpectedEntries, Key, MetadataSimulation};
use super::{GROUP, TOPIC, is_success, make_group, make_topic};
use crate::group_queue::GroupQueue;

const POP_TOPIC: &str = "popped";
const POP_GROUP: &str = "poppers";
const MESSAGE_COUNT: i64 = 6;
const CLIENT_COUNT: usize = 3;
/// Only one client at a time asks for the first queue.
const LOCK_COUNT: usize = 2;
pub(crate) const LOCK: i32 = 0;
/// How long a client relies on a lock, and how long it waits for the answer.
const CLIENT_LOCK_TTL_MS: i64 = 30_000;
const RESPONSE_TIMEOUT_MS: i64 = 3_000;
const LOCK_TTL_MS: i64 = 60_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    /// `is_free`: the queue was known to be free.
    Lock {
        queue: i32,
        client: usize,
        is_free: bool,
        given_back: u32,
    },
    /// `is_own`: the queue was known to be the client's.
    GiveBack {
        queue: i32,
        client: usize,
        is_own: bool,
    },
    /// Messages before this were acknowledged when the request began.
    Pop {
        floor: i64,
    },
    Ack {
        pop: usize,
        offset: i64,
    },
    Change {
        pop: usize,
        offset: i64,
    },
}

#[derive(Debug)]
struct Pop {
    time: i64,
    receipt: String,
    /// The end of the time in which other pops do not get the message, by offset.
    until: BTreeMap<i64, i64>,
    /// Offsets that a client has asked to acknowledge, and offsets whose acknowledgement was
    /// answered.
    asked: BTreeSet<i64>,
    acknowledged: BTreeSet<i64>,
    /// How many changes of the invisible time were requested, and how many answered.
    changes: (u32, u32),
}

#[derive(Debug)]
pub(crate) struct LocksAndPops {
    believes: [[Millis; CLIENT_COUNT]; LOCK_COUNT],
    /// How often each client has given a queue back. Answers to earlier lock requests are then
    /// void.
    given_back: [[u32; CLIENT_COUNT]; LOCK_COUNT],
    /// When the first queue was last granted.
    granted: Millis,
    pops: Vec<Pop>,
    /// All messages before this are acknowledged.
    floor: i64,
    /// Offsets that any client has asked to acknowledge.
    asked: BTreeSet<i64>,
}

impl Default for LocksAndPops {
    fn default() -> Self {
        Self {
            believes: [[Millis(0); CLIENT_COUNT]; LOCK_COUNT],
            given_back: [[0; CLIENT_COUNT]; LOCK_COUNT],
            granted: Millis(0),
            pops: Vec::new(),
            floor: 0,
            asked: BTreeSet::new(),
        }
    }
}

pub(crate) fn client_name(client: usize) -> String {
    format!("client-{client}")
}

fn queue(queue_id: i32) -> MessageQueue {
    MessageQueue { topic: TOPIC.into(), broker_name: "broker-a".into(), queue_id }
}

fn lock(code: RequestCode, client: usize, queue_id: i32) -> Command {
    let body = LockBatch {
        client_id: client_name(client),
        consumer_group: GROUP.into(),
        mq_set: [queue(queue_id)].into(),
        only_this_broker: false,
    };
    Command::raw_request(code, ExtFields::new()).with_body(json::to_vec(&body))
}

fn pop(invisible_time: i64) -> Command {
    Command::request(&PopMessage {
        consumer_group: POP_GROUP.into(),
        topic: POP_TOPIC.into(),
        max_msg_nums: 2,
        invisible_time,
        order: Some(true),
        ..PopMessage::default()
    })
}

fn field(answer: &Command, name: &str) -> i64 {
    answer.fields.get(name).and_then(|text| text.parse().ok()).unwrap_or_default()
}

impl MetadataSimulation {
    /// Starts a member. Pops need the key of the timer, which these stores do not have.
    pub(crate) fn start(&mut self, nth: usize, in_order: bool) {
        self.group.start(nth, in_order);
        self.allow_pops(nth);
    }

    fn allow_pops(&self, nth: usize) {
        let changes = Properties::parse(b"timerWheelEnable=true", "test");
        let broker = &self.group.at(nth).broker;
        let broker = &broker;
        broker
            .settings
            .update(
                &changes,
                ConfigRequester::Operator,
                &broker.store,
                |it| broker.runtime.save_settings(it),
                self.group.now,
            )
            .expect("a key that may be changed");
    }

    pub(crate) fn begin_to_hold(&mut self) {
        (0..self.group.len()).for_each(|nth| self.allow_pops(nth));
        self.begin(0, make_topic(POP_TOPIC, 1), ExpectedEntries::Nothing);
        self.begin(0, make_group(POP_GROUP, 1), ExpectedEntries::Nothing);
        self.settle_all(0);
        for _ in 0..MESSAGE_COUNT {
            let message = self.group.at(0).message(POP_TOPIC, 0, "");
            let request = Command::request(&message).with_body(b"x".to_vec());
            self.begin(0, request, ExpectedEntries::Nothing);
        }
        self.settle_all(0);
    }

    fn begin_held(&mut self, at: usize, request: Command, asked: Request) {
        self.begin(at, request, ExpectedEntries::Held(asked));
    }

    /// A client sends a request about locks or pops.
    pub(crate) fn hold(&mut self, at: usize) {
        let client = self.dice.below(CLIENT_COUNT as u64) as usize;
        let queue = self.dice.below(LOCK_COUNT as u64) as i32;
        let is_of_first = |asked: &ExpectedEntries| {
            matches!(
                asked,
                ExpectedEntries::Held(
                    Request::Lock { queue: LOCK, .. } | Request::GiveBack { queue: LOCK, .. }
                )
            )
        };
        match self.dice.below(9) {
            0..=3 => {
                // A client waits until a queue is given back before it asks for the queue again.
                let is_back = |asked: &ExpectedEntries| {
                    matches!(asked, ExpectedEntries::Held(Request::GiveBack { queue: of, client: by, .. })
                        if (*of, *by) == (queue, client))
                };
                if self.calls.iter().any(|call| is_back(&call.asked)) {
                    return;
                }
                let given_back = self.held.given_back[queue as usize][client];
                let mut known = None;
                if queue == LOCK {
                    if self.calls.iter().any(|call| is_of_first(&call.asked)) {
                        return;
                    }
                    known = self.known.remove(&Key::Lock).map(|(holder, _)| holder);
                }
                let gives_back = self.dice.one_in(4);
                if !gives_back {
                    let request = lock(RequestCode::LockBatchMq, client, queue);
                    let is_free = known == Some(None);
                    return self.begin_held(
                        at,
                        request,
                        Request::Lock { queue, client, is_free, given_back },
                    );
                }
                self.held.believes[queue as usize][client] = Millis(0);
                self.held.given_back[queue as usize][client] += 1;
                let request = lock(RequestCode::UnlockBatchMq, client, queue);
                let is_own = known == Some(Some(client as i32));
                self.begin_held(at, request, Request::GiveBack { queue, client, is_own });
            }
            4..=5 => {
                let invisible_time = 1_000 + self.dice.below(15_000) as i64;
                let floor = self.held.floor;
                self.begin_held(at, pop(invisible_time), Request::Pop { floor });
            }
            6..=7 => {
                let Some((pop, offset)) = self.any_popped() else { return };
                self.ack(at, pop, offset);
            }
            _ => {
                let Some((pop, offset)) = self.any_popped() else { return };
                let is_of_pop = |asked: &ExpectedEntries| matches!(asked, ExpectedEntries::Held(Request::Change { pop: of, .. }) if *of == pop);
                if self.calls.iter().any(|call| is_of_pop(&call.asked)) {
                    return;
                }
                let invisible_time = 500 + self.dice.below(15_000) as i64;
                let popped = &mut self.held.pops[pop];
                popped.changes.0 += 1;
                let until = popped.until.get_mut(&offset).expect("it was popped");
                *until = (*until).min(self.group.now.0 + invisible_time);
                let request = Command::request(&ChangeMessageInvisibleTime {
                    consumer_group: POP_GROUP.into(),
                    topic: POP_TOPIC.into(),
                    queue_id: 0,
                    extra_info: popped.receipt.as_str().into(),
                    offset,
                    invisible_time,
                    ..ChangeMessageInvisibleTime::default()
                });
                self.begin_held(at, request, Request::Change { pop, offset });
            }
        }
    }

    /// A message that was popped, usually by the last pop.
    fn any_popped(&mut self) -> Option<(usize, i64)> {
        let last = self.held.pops.len().checked_sub(1)?;
        let pop =
            if self.dice.one_in(6) { self.dice.below(last as u64 + 1) as usize } else { last };
        let offsets: Vec<i64> = self.held.pops[pop].until.keys().copied().collect();
        Some((pop, *self.dice.pick(&offsets)))
    }

    fn ack(&mut self, at: usize, pop: usize, offset: i64) {
        let popped = &mut self.held.pops[pop];
        let extra_info = popped.receipt.as_str().into();
        popped.asked.insert(offset);
        self.held.asked.insert(offset);
        let request = Command::request(&AckMessage {
            consumer_group: POP_GROUP.into(),
            topic: POP_TOPIC.into(),
            queue_id: 0,
            extra_info,
            offset,
            lite_topic: None,
        });
        self.begin_held(at, request, Request::Ack { pop, offset });
    }

    pub(crate) fn held_answered(&mut self, began: Millis, asked: Request, answer: &Command) {
        if !is_success(answer) {
            return;
        }
        let now = self.group.now;
        match asked {
            Request::Lock { queue: queue_id, client, is_free, given_back } => {
                let granted = json::from_slice::<LockBatchResponse>(&answer.body);
                let granted = granted.expect("an answer").locked.contains(&queue(queue_id));
                assert!(granted || !is_free, "{client} does not get {queue_id}, which is free");
                let is_over = given_back != self.held.given_back[queue_id as usize][client];
                let is_late = is_over || now.since(began) > RESPONSE_TIMEOUT_MS;
                let until =
                    if granted && !is_late { now.plus(CLIENT_LOCK_TTL_MS) } else { Millis(0) };
                let believes = &mut self.held.believes[queue_id as usize];
                believes[client] = until;
                let believers = believes.iter().filter(|until| **until > now).count();
                assert!(
                    believers <= 1,
                    "{believers} clients hold {queue_id}: {believes:?} at {now}"
                );
                if granted && queue_id == LOCK {
                    self.held.granted = now;
                    let records = self.records_known();
                    self.known.insert(Key::Lock, (Some(client as i32), records));
                }
            }
            Request::GiveBack { is_own, .. } => {
                if is_own {
                    let records = self.records_known();
                    self.known.insert(Key::Lock, (None, records));
                }
            }
            Request::Pop { floor } => self.popped(floor, answer),
            Request::Ack { pop, offset } => {
                let LocksAndPops { pops, floor, .. } = &mut self.held;
                // The acknowledgement was in time, because the message was hidden until then.
                if now.0 < pops[pop].until[&offset] {
                    pops[pop].acknowledged.insert(offset);
                    while pops[pop].acknowledged.contains(floor) {
                        *floor += 1;
                    }
                }
            }
            Request::Change { pop, offset } => {
                let popped = &mut self.held.pops[pop];
                popped.changes.1 += 1;
                let until = popped.until.get_mut(&offset).expect("it was popped");
                if now.0 < *until && popped.changes.0 == popped.changes.1 {
                    let (time, invisible) =
                        (field(answer, "popTime"), field(answer, "invisibleTime"));
                    *until = (*until).max(time + invisible);
                }
            }
        }
    }

    fn popped(&mut self, floor: i64, answer: &Command) {
        let messages = Message::decode_all(&answer.body).expect("whole records");
        let offsets: Vec<i64> = messages.iter().map(|message| message.queue_offset).collect();
        let (time, invisible) = (field(answer, "popTime"), field(answer, "invisibleTime"));
        let Some(&first) = offsets.first() else { return };
        assert!(first >= floor, "{offsets:?} are popped, all before {floor} are acknowledged");
        let passed = (floor..first).find(|offset| !self.held.asked.contains(offset));
        assert_eq!(passed, None, "{offsets:?} are popped, and not what is before");
        for offset in &offsets {
            for other in self.held.pops.iter().filter(|pop| !pop.asked.contains(offset)) {
                let Some(until) = other.until.get(offset) else { continue };
                let is_apart = time >= *until || other.time >= time + invisible;
                let (from, to) = (other.time, until);
                assert!(is_apart, "{offset} is popped at {time}, hidden from {from} to {to}");
            }
        }
        let revive = field(answer, "reviveQid");
        self.held.pops.push(Pop {
            time,
            receipt: format!("{first} {time} {invisible} {revive} 0 broker-a 0 {first}"),
            until: offsets.iter().map(|offset| (*offset, time + invisible)).collect(),
            asked: BTreeSet::new(),
            acknowledged: BTreeSet::new(),
            changes: (0, 0),
        });
    }

    /// Whether the first queue has the known holder, or its lock has expired.
    pub(crate) fn is_lock_as_known(&self, nth: usize, known: Option<i32>) -> bool {
        let name = format!("{GROUP}\n{TOPIC}\nbroker-a\n{LOCK}");
        let there = self.group.at(nth).broker.tables.locks.snapshot().remove(&name);
        there == known.map(|client| client_name(client as usize))
            || there.is_none() && self.group.now.since(self.held.granted) > LOCK_TTL_MS
    }

    /// All members work. A client gets each lock after its time, and pops reach every message.
    pub(crate) fn heal_held(&mut self, leader: usize) {
        self.group.pass(LOCK_TTL_MS + 1_000);
        self.settle_all(leader);
        for queue_id in 0..LOCK_COUNT as i32 {
            let asked = Request::Lock {
                queue: queue_id,
                client: 0,
                is_free: false,
                given_back: self.held.given_back[queue_id as usize][0],
            };
            self.begin_held(leader, lock(RequestCode::LockBatchMq, 0, queue_id), asked);
            self.settle_all(leader);
            let until = self.held.believes[queue_id as usize][0];
            assert!(until > self.group.now, "nobody gets {queue_id}");
        }
        for _ in 0..=MESSAGE_COUNT {
            let floor = self.held.floor;
            self.begin_held(leader, pop(40_000), Request::Pop { floor });
            self.settle_all(leader);
            let last = self.held.pops.len().checked_sub(1).expect("there is something to pop");
            let offsets: Vec<i64> = self.held.pops[last].until.keys().copied().collect();
            for offset in offsets {
                self.ack(leader, last, offset);
                self.settle_all(leader);
            }
        }
        let committed = self.group.at(leader).broker.tables.offsets.committed(GroupQueue {
            topic: POP_TOPIC,
            group: POP_GROUP,
            queue: 0,
        });
        assert_eq!(committed, Some(MESSAGE_COUNT), "all is popped and acknowledged");
        let passed = (0..MESSAGE_COUNT).find(|offset| !self.held.asked.contains(offset));
        assert_eq!(passed, None, "all was popped");
    }
}
