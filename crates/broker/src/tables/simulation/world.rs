//! The state of the simulation: members, running requests, and the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use skua_protocol::names::METADATA_TOPIC;
use skua_protocol::record::Message;
use skua_protocol::service::{BoxFuture, ServiceOutcome};
use skua_protocol::{Command, Millis, ResponseCode, json};
use skua_seeds::Random;
use skua_store::ReadLimits;

use super::held::{self, LocksAndPops};
use super::snapshot::Tables;
use super::{DELETABLE_GROUP, GROUP, TOPIC, is_success, make_group, make_topic};
use crate::consumer_offsets::LocalCommit;
use crate::group_queue::GroupQueue;
use crate::role::Role;
use crate::table_change::MetadataRecord;
use crate::tables::METADATA_QUEUE_ID;
use crate::tables::log::MetadataSource;
use crate::test_broker::poll;
use crate::test_group::TestGroup;

pub(crate) const QUEUE_COUNT: usize = 3;
/// A member that finds no leader answers from its own table after this time.
const LEADER_LOOKUP_TIMEOUT_MS: i64 = 2_500;
/// The stores of this test have files of 256 KiB. The simulation ends before a file is full.
const LOG_BYTES_MAX: u64 = 200 << 10;

/// Something that one client at a time sets to a new number; `None`: deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Topic(&'static str),
    Group(&'static str),
    /// A group, and a topic that it may read.
    Readable(&'static str, &'static str),
    /// A group's offset in the first queue of [`TOPIC`]. It may grow or shrink.
    Offset(&'static str),
    /// The holder of a queue. [`LocksAndPops`] has the details.
    Lock,
}

/// The entries that a request should change, or return.
#[derive(Clone, Debug)]
pub(crate) enum ExpectedEntries {
    Nothing,
    Commit {
        queue: i32,
        offset: i64,
    },
    /// `floor`: the offset that was known before the request.
    Offset {
        queue: i32,
        floor: i64,
    },
    Set(Key, Option<i32>),
    /// A message that creates its topic.
    Sent(String),
    Held(held::Request),
    /// A member forwards a commit from its own table.
    HandedOn {
        of: usize,
        commit: LocalCommit,
    },
}

pub(crate) struct Call {
    at: usize,
    began: Millis,
    pub asked: ExpectedEntries,
    state: CallState,
}

enum CallState {
    Work(Box<dyn FnOnce() -> ServiceOutcome + Send>),
    Waits(BoxFuture<Command>),
    Answered(Command),
}

pub(crate) struct MetadataSimulation {
    pub dice: Random,
    pub group: TestGroup,
    pub calls: Vec<Call>,
    /// The tables after each record that was agreed on.
    tables: Vec<Tables>,
    /// By member: the number of records after which its tables were last compared.
    compared: Vec<Option<u64>>,
    /// By queue: the offset that the consumer has reached, and the largest offset that was
    /// answered.
    pub done: [i64; QUEUE_COUNT],
    pub told: [i64; QUEUE_COUNT],
    /// The last answered value, and the most records at that time. Removed while a new change is
    /// under way.
    pub known: BTreeMap<Key, (Option<i32>, u64)>,
    /// Offsets that may have been committed, because members forward larger offsets to the leader.
    perhaps: BTreeSet<i32>,
    sent: Vec<(String, u64)>,
    pub held: LocksAndPops,
    newest: u64,
    number: i32,
    pub answers: u64,
}

impl MetadataSimulation {
    pub(crate) fn new(seed: u64) -> Self {
        let mut dice = Random(seed);
        let group = TestGroup::new(if dice.one_in(4) { 5 } else { 3 }, "timerWheelEnable=false\n");
        group.connect();
        let compared = vec![None; group.len()];
        let mut world = Self {
            dice,
            group,
            calls: Vec::new(),
            tables: vec![Tables::default()],
            compared,
            done: [0; QUEUE_COUNT],
            told: [-1; QUEUE_COUNT],
            known: BTreeMap::new(),
            perhaps: BTreeSet::new(),
            sent: Vec::new(),
            held: LocksAndPops::default(),
            newest: 0,
            number: 0,
            answers: 0,
        };
        world.elect(0);
        world.settle(0, 8);
        world.begin(0, make_topic(TOPIC, QUEUE_COUNT as i32), ExpectedEntries::Nothing);
        world.begin(0, make_group(GROUP, 1), ExpectedEntries::Nothing);
        world.begin(0, make_group(DELETABLE_GROUP, 1), ExpectedEntries::Nothing);
        world.settle_all(0);
        world.begin_to_hold();
        world
    }

    pub(crate) fn any(&mut self) -> usize {
        self.dice.below(self.group.len() as u64) as usize
    }

    pub(crate) fn next_number(&mut self) -> i32 {
        self.number += 1;
        self.number
    }

    pub(crate) fn is_near_the_files_end(&self) -> bool {
        (0..self.group.len()).any(|nth| self.group.at(nth).store.appended().0 > LOG_BYTES_MAX)
    }

    /// The member that a client asks: usually one that takes itself for the master.
    pub(crate) fn client_of(&mut self) -> usize {
        let masters: Vec<usize> =
            (0..self.group.len()).filter(|nth| self.group.is_master(*nth)).collect();
        if masters.is_empty() || self.dice.one_in(4) {
            self.any()
        } else {
            *self.dice.pick(&masters)
        }
    }

    pub(crate) fn elect(&mut self, nth: usize) {
        let mut voters = self.group.voters(nth);
        // Keep the smallest majority at times, so that the other members do not hear of the
        // election.
        while voters.len() > self.group.len() / 2 + 1 && self.dice.one_in(2) {
            let out = self.dice.below(voters.len() as u64) as usize;
            if voters[out] != nth {
                voters.remove(out);
            }
        }
        self.group.elect(nth, &voters);
    }

    pub(crate) fn begin(&mut self, at: usize, request: Command, asked: ExpectedEntries) {
        if !self.group.is_up(at) {
            return;
        }
        let began = self.group.now;
        let state = CallState::from(self.group.start_request(at, request));
        self.calls.push(Call { at, began, asked, state });
    }

    pub(crate) fn begin_one_way(&mut self, at: usize, request: Command) {
        self.begin(at, request.one_way(), ExpectedEntries::Nothing);
    }

    /// Looks at all running requests.
    pub(crate) fn answers(&mut self) {
        for nth in (0..self.calls.len()).rev() {
            self.look(nth);
        }
    }

    fn look(&mut self, nth: usize) {
        let Call { at, began, asked, state } = self.calls.swap_remove(nth);
        let state = match state {
            // Work that waits for the disk takes some time.
            CallState::Work(work) if self.dice.one_in(3) => CallState::Work(work),
            CallState::Work(work) => CallState::from(work()),
            CallState::Waits(mut waiting) => match poll(&mut waiting) {
                std::task::Poll::Ready(answer) => CallState::Answered(answer),
                std::task::Poll::Pending => CallState::Waits(waiting),
            },
            answered => answered,
        };
        match state {
            CallState::Answered(answer) => self.answered(at, began, asked, &answer),
            state => self.calls.push(Call { at, began, asked, state }),
        }
    }

    fn answered(&mut self, at: usize, began: Millis, asked: ExpectedEntries, answer: &Command) {
        self.answers += 1;
        let success = is_success(answer);
        match asked {
            ExpectedEntries::Nothing => {}
            ExpectedEntries::Commit { queue, offset } if success => {
                let told = &mut self.told[queue as usize];
                *told = offset.max(*told);
            }
            // A member that found no leader may answer with an old offset.
            ExpectedEntries::Offset { .. }
                if self.group.now.since(began) >= LEADER_LOOKUP_TIMEOUT_MS => {}
            ExpectedEntries::Offset { queue, floor } => {
                let told = match success {
                    true => answer.fields.get("offset").and_then(|text| text.parse().ok()),
                    false if answer.code == ResponseCode::QueryNotFound as i32 => Some(-1),
                    false => None,
                };
                if let Some(offset) = told {
                    assert!(offset >= floor, "{queue}: {offset} is told after {floor} at {at}");
                    assert!(offset <= self.done[queue as usize], "{queue}: {offset} is told");
                    let told = &mut self.told[queue as usize];
                    *told = offset.max(*told);
                }
            }
            ExpectedEntries::Set(key, value) if success => {
                let records = self.records_known();
                self.known.insert(key, (value, records));
            }
            ExpectedEntries::Set(Key::Offset(_), Some(offset)) => drop(self.perhaps.insert(offset)),
            ExpectedEntries::Sent(topic) if success => {
                let records = self.records_known();
                self.sent.push((topic, records));
            }
            ExpectedEntries::HandedOn { of, commit } if self.group.is_up(of) => {
                crate::master_client::commit_answered(&self.group.at(of).broker, &commit, answer);
            }
            ExpectedEntries::Held(asked) => self.held_answered(began, asked, answer),
            _ => {}
        }
    }

    /// The most records that any member has ever read or written.
    pub(crate) fn records_known(&mut self) -> u64 {
        for nth in 0..self.group.len() {
            self.newest = self.newest.max(self.next_of(nth));
        }
        self.newest
    }

    fn next_of(&self, nth: usize) -> u64 {
        self.group.at(nth).broker.tables.log.lock().next()
    }

    /// A follower forwards its commits.
    pub(crate) fn forward_commits(&mut self, to: usize) {
        let Some(from) = self.group.leader().filter(|from| *from != to) else { return };
        if !self.group.is_up(to) || self.group.is_master(to) {
            return;
        }
        for commit in self.group.at(to).broker.tables.offsets.local_commits() {
            let read = self.group.at(to).broker.tables.records_read();
            let request = crate::master_client::commit_request(&commit, read);
            self.begin(from, request, ExpectedEntries::HandedOn { of: to, commit });
        }
    }

    pub(crate) fn end_or_start(&mut self, nth: usize) {
        let in_order = self.group.is_up(nth) && self.dice.one_in(4);
        if self.group.is_up(nth) {
            // Clients of this member get no answer.
            for call in self.calls.extract_if(.., |call| call.at == nth) {
                if let ExpectedEntries::Set(Key::Offset(_), Some(offset)) = call.asked {
                    self.perhaps.insert(offset);
                }
            }
            self.group.kill(nth);
            // Requests of other members that wait for this one end.
            self.answers();
        }
        if in_order || !self.dice.one_in(3) {
            self.start(nth, in_order);
            self.compared[nth] = None;
        }
    }

    /// Reads the agreed records from this member.
    fn read_records(&mut self, nth: usize) {
        let store = &self.group.at(nth).store;
        let from = self.tables.len() as i64 - 1;
        let read = store.read(
            METADATA_TOPIC,
            METADATA_QUEUE_ID,
            from,
            ReadLimits { max_messages: 32 },
            &mut |_| true,
        );
        for message in Message::decode_all(&read.body).expect("own records") {
            let mut tables = self.tables.last().expect("the first").clone();
            let change = json::from_slice::<MetadataRecord>(&message.body).expect("own records");
            if change.at == message.queue_offset as u64 {
                tables.take(change);
            }
            self.tables.push(tables);
        }
    }

    /// Checks a member.
    pub(crate) fn check(&mut self, nth: usize) {
        if !self.group.is_up(nth) {
            return;
        }
        self.read_records(nth);
        self.records_known();
        let broker = &self.group.at(nth).broker;
        let next = self.next_of(nth);
        let behind = |records: u64| {
            next < records || (broker.is_master() && !broker.metadata_log().leads_tables())
        };
        for (key, (value, records)) in self.known.iter().filter(|(_, (_, at))| !behind(*at)) {
            let there = match *key {
                Key::Topic(name) => {
                    broker.tables.topics.get(name).map(|topic| topic.config.read_queue_nums.get())
                }
                Key::Group(name) => {
                    broker.tables.groups.get(name).map(|group| group.retry_max_times)
                }
                Key::Readable(group, topic) => {
                    Some(i32::from(broker.tables.groups.may_read(group, topic)))
                }
                // A follower may have a larger offset from clients until the leader has it.
                Key::Offset(_) if !broker.is_master() => *value,
                Key::Offset(group) => broker
                    .tables
                    .offsets
                    .committed(GroupQueue { topic: TOPIC, group, queue: 0 })
                    .map(|at| at as i32),
                Key::Lock if self.is_lock_as_known(nth, *value) => *value,
                Key::Lock => Some(-1),
            };
            if there > *value && there.is_some_and(|there| self.perhaps.contains(&there)) {
                continue;
            }
            assert_eq!(there, *value, "{key:?} at {nth}, answered with {records} records");
        }
        for (topic, _) in self.sent.iter().filter(|(_, records)| !behind(*records)) {
            assert!(broker.tables.topics.contains(topic), "{topic} is not at {nth}");
        }
        let follows = matches!(broker.role(), Role::Slave(_))
            && broker.tables.log.lock().source == MetadataSource::Log
            && !broker.tables.has_changes();
        if follows && self.compared[nth].replace(next) != Some(next) {
            let mut tables = Tables::of(&self.group, nth);
            let mut said = self.tables[next as usize].clone();
            for commit in broker.tables.offsets.local_commits() {
                let key = (format!("{}@{}", commit.topic, commit.group), commit.queue);
                tables.offsets.remove(&key);
                said.offsets.remove(&key);
            }
            tables.assert_are(&said, &format!("member {nth} after {next} records"));
        }
    }

    /// Lets a leader talk to all members until there is no work left.
    fn settle(&mut self, leader: usize, rounds: usize) {
        for _ in 0..rounds {
            for nth in 0..self.group.len() {
                self.group.propose(leader, false);
                self.group.talk(leader, nth, usize::MAX >> 1);
                self.group.dispatch(nth);
                self.group.hear(nth);
                self.group.due(nth);
            }
            self.answers();
            self.group.pass(60);
        }
    }

    pub(crate) fn settle_all(&mut self, leader: usize) {
        self.settle(leader, 2);
        let begun = self.group.now;
        while !self.calls.is_empty() {
            self.settle(leader, 1);
            assert!(self.group.now.since(begun) < 60_000, "some requests get no answer");
        }
    }

    /// Restarts all members. Then every answered change is there, and all tables are equal.
    pub(crate) fn heal(&mut self) {
        for nth in 0..self.group.len() {
            if !self.group.is_up(nth) {
                self.start(nth, false);
            }
        }
        let leader = (0..self.group.len())
            .find(|nth| self.group.voters(*nth).len() == self.group.len())
            .expect("one has the newest log");
        self.group.elect(leader, &(0..self.group.len()).collect::<Vec<_>>());
        self.settle(leader, 4);
        // Requests that wait in vain get their answer.
        self.group.pass(3_000);
        self.settle_all(leader);
        self.heal_held(leader);
        for queue in 0..QUEUE_COUNT as i32 {
            let floor = self.told[queue as usize];
            self.begin(leader, super::query(queue), ExpectedEntries::Offset { queue, floor });
        }
        self.settle_all(leader);
        for _ in 0..2 {
            (0..self.group.len()).for_each(|nth| self.forward_commits(nth));
            self.settle_all(leader);
        }
        let all = Tables::of(&self.group, leader);
        for nth in 0..self.group.len() {
            self.check(nth);
            let what = format!("at {nth} and at the leader {leader}");
            Tables::of(&self.group, nth).assert_are(&all, &what);
            assert!(
                self.group.at(nth).broker.tables.offsets.local_commits().is_empty()
                    || nth == leader,
                "{nth} has handed on all"
            );
        }
    }
}

impl From<ServiceOutcome> for CallState {
    fn from(outcome: ServiceOutcome) -> Self {
        match outcome {
            ServiceOutcome::Reply(answer) => Self::Answered(answer),
            ServiceOutcome::Blocking(work) => Self::Work(work),
            ServiceOutcome::Later(waiting) => Self::Waits(waiting),
        }
    }
}
