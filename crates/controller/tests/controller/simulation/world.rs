//! The network, the faults and the checks.

use skua_controller::{BrokerSet, BrokerSetTable, Controller, ElectionTrigger};
use skua_protocol::Millis;
use skua_protocol::body::SyncStateSet;
use skua_protocol::service::ConnectionId;
use skua_seeds::Random;

use super::broker::{Broker, Memory, Request, View};
use crate::{CLUSTER, NAME, address};

const STEP_MS: i64 = 250;
const FAULTS_FROM: Millis = Millis(1500);
const FAULTS_UNTIL: Millis = Millis(20_000);
/// By this time all brokers must be in sync again, and the master must acknowledge messages.
const HEALED_BY: Millis = Millis(60_000);
const ANSWER_MS: i64 = 750;

/// A planted fault that the checks must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    UncleanElections,
    AnswersBeforeAgreement,
    AcceptsOldProposals,
    NewLeaderIsImpatient,
    MasterAcknowledgesAlone,
    MasterShrinksAlone,
    TimeoutCountsAsRefusal,
    SlaveKeepsItsTail,
    BrokersOnlyWaitForNotices,
}

/// A message between a broker and a controller. Requests are identified by their time.
#[derive(Clone)]
enum Message {
    Heartbeat {
        to: usize,
        on: u64,
        epoch: Option<i32>,
        end: u64,
    },
    Closed(u64),
    Request(Millis, Request),
    /// `None` is a refusal.
    Answer(Millis, Option<View>),
    Notice(View),
}

type Checked<T = ()> = Result<T, &'static str>;

fn check(holds: bool, otherwise: &'static str) -> Checked {
    holds.then_some(()).ok_or(otherwise)
}

fn view(set: &BrokerSet) -> View {
    View { master: set.master, epoch: set.master_epoch, set: set.sync_state_set() }
}

pub(crate) struct World {
    random: Random,
    flaw: Option<Flaw>,
    /// Only controllers fail in this run, so the first master must stay.
    is_gentle: bool,
    now: Millis,
    controllers: [Controller; 2],
    leader: usize,
    /// The follower hears nothing until then.
    follower_hears_from: Millis,
    /// The row that the controllers have agreed on.
    agreed: BrokerSet,
    brokers: [Broker; 3],
    /// Arrival, index of the broker, and message.
    network: Vec<(Millis, usize, Message)>,
    sent: u32,
    /// The log up to the last acknowledged message.
    acknowledged: Vec<u32>,
    acknowledged_at: Millis,
}

impl World {
    pub(crate) fn new(seed: u64, flaw: Option<Flaw>) -> Self {
        let (mut controllers, now) = (<[Controller; 2]>::default(), Millis(0));
        controllers[0].lead(BrokerSetTable::new(), now);
        for id in 1..=3 {
            controllers[0].apply_id(CLUSTER, NAME, id, &address(id), now).expect("a free id");
        }
        Self {
            random: Random(seed),
            flaw,
            is_gentle: seed % 8 == 7,
            now,
            controllers,
            leader: 0,
            follower_hears_from: now,
            agreed: BrokerSet::default(),
            brokers: [1, 2, 3].map(Broker::new),
            network: Vec::new(),
            sent: 0,
            acknowledged: Vec::new(),
            acknowledged_at: now,
        }
    }

    /// Returns the last master epoch and the number of acknowledged messages.
    pub(crate) fn run(mut self) -> Checked<(i32, usize)> {
        while self.acknowledged_at <= FAULTS_UNTIL || self.agreed.in_sync.len() < 3 {
            self.now = self.now.plus(STEP_MS);
            check(self.now < HEALED_BY, "the brokers do not recover")?;
            self.break_something();
            for nth in 0..3 {
                if self.brokers[nth].runs_from <= self.now {
                    self.talk_to_controllers(nth);
                    self.replicate(nth);
                    self.take_messages(nth)?;
                }
            }
            while let Some(at) = self.network.iter().position(|(at, ..)| *at <= self.now) {
                let (_, nth, message) = self.network.swap_remove(at);
                self.deliver(nth, message)?;
            }
            self.controllers[self.leader].allows_unclean = self.has(Flaw::UncleanElections);
            self.controllers[self.leader].run_due(self.now);
            self.agree()?;
            let has_all =
                |id: &i64| self.brokers[*id as usize - 1].log.starts_with(&self.acknowledged);
            check(self.agreed.in_sync.iter().all(has_all), "a possible master lacks a message")?;
        }
        check(!self.is_gentle || self.agreed.master_epoch == 1, "a needless election")?;
        Ok((self.agreed.master_epoch, self.acknowledged.len()))
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn fails(&mut self, one_in: u64) -> bool {
        (FAULTS_FROM..FAULTS_UNTIL).contains(&self.now) && self.random.one_in(one_in)
    }

    fn break_something(&mut self) {
        if !self.fails(6) {
            return;
        }
        let until = self.now.plus(self.random.below(4000) as i64);
        let nth = match self.agreed.master {
            Some(master) if self.random.one_in(3) => master as usize - 1,
            _ => self.random.below(3) as usize,
        };
        match self.random.below(if self.is_gentle { 2 } else { 9 }) {
            0 => self.change_leader(),
            1 => self.follower_hears_from = until,
            2 => self.brokers[nth].runs_from = until,
            3 => self.brokers[nth].reaches_controllers_from = until,
            4 => self.brokers[nth].reaches_brokers_from = until,
            5 => {
                self.brokers[nth].reaches_brokers_from = until;
                self.leave_masters(nth);
            }
            6 => self.reconnect(nth),
            7 => {
                let ballot = ElectionTrigger::Designated(nth as i64 + 1);
                let _ = self.controllers[self.leader].elect(NAME, ballot, self.now);
            }
            _ => {
                self.reconnect(nth);
                self.leave_masters(nth);
                (self.brokers[nth].memory, self.brokers[nth].runs_from) =
                    (Memory::default(), until);
            }
        }
    }

    fn reconnect(&mut self, nth: usize) {
        self.send(nth, Message::Closed(self.brokers[nth].connection));
        self.brokers[nth].connection += 3;
    }

    fn leave_masters(&mut self, nth: usize) {
        for set in self.brokers.iter_mut().filter_map(|broker| broker.memory.leads.as_mut()) {
            set.disconnected(nth as i64 + 1);
        }
    }

    fn change_leader(&mut self) {
        self.controllers[self.leader].follow();
        if self.random.one_in(2) {
            self.controllers[self.leader] = Controller::default();
        }
        self.leader = 1 - self.leader;
        let head_start = if self.has(Flaw::NewLeaderIsImpatient) { 10 } else { 0 };
        let leader = &mut self.controllers[self.leader];
        leader.lead([(NAME.into(), self.agreed.clone())].into(), self.now.plus(-1000 * head_start));
        (0..head_start).rev().for_each(|seconds| leader.run_due(self.now.plus(-1000 * seconds)));
    }

    /// Takes the leader's changes. Returns false if the leader is lost before it can answer.
    fn agree(&mut self) -> Checked<bool> {
        for change in self.controllers[self.leader].changes() {
            let set = change.set.expect("nothing is cleaned");
            let is_lost = self.fails(10);
            if !is_lost || self.has(Flaw::AnswersBeforeAgreement) {
                for id in change.notify {
                    self.send(id as usize - 1, Message::Notice(view(&set)));
                }
            }
            if !is_lost || self.random.one_in(2) {
                let is_later = set.master_epoch > self.agreed.master_epoch;
                check(is_later || set.master == self.agreed.master, "two masters in one epoch")?;
                self.agreed = set;
            }
            if is_lost {
                self.change_leader();
                return Ok(self.has(Flaw::AnswersBeforeAgreement));
            }
        }
        Ok(true)
    }

    fn send(&mut self, nth: usize, message: Message) {
        let mut at = self.now;
        if !self.is_gentle && self.fails(5) {
            at = at.plus(self.random.below(4000) as i64);
            match self.random.below(3) {
                0 => return,
                // A connection carries a request once. Brokers repeat requests by themselves.
                1 if !matches!(message, Message::Request(..)) => {
                    self.network.push((self.now, nth, message.clone()));
                }
                _ => {}
            }
        }
        if self.brokers[nth].reaches_controllers_from <= self.now {
            self.network.push((at, nth, message));
        }
    }

    fn talk_to_controllers(&mut self, nth: usize) {
        let (now, broker) = (self.now, &mut self.brokers[nth]);
        let memory = &mut broker.memory;
        if memory.asked_at.take_if(|at| now.since(*at) >= ANSWER_MS).is_some() {
            match &mut memory.leads {
                Some(set) if self.flaw == Some(Flaw::TimeoutCountsAsRefusal) => set.refused(now),
                Some(set) => set.unanswered(),
                None => {}
            }
        }
        let request = match (broker.next_request(now), self.flaw, &mut broker.memory.leads) {
            (Some(Request::Look), Some(Flaw::BrokersOnlyWaitForNotices), None) => None,
            (Some(Request::Alter(epoch, wanted)), Some(Flaw::MasterShrinksAlone), Some(set)) => {
                let sync_state_set_epoch = wanted.sync_state_set_epoch + 1;
                set.heard(SyncStateSet { sync_state_set_epoch, ..wanted.clone() }, now);
                Some(Request::Alter(epoch, wanted))
            }
            (request, ..) => request,
        };
        let (on, epoch, end) = (broker.connection, broker.epochs.last(), broker.end());
        let beats = broker.memory.is_registered && (now.0 / STEP_MS + nth as i64) % 3 == 0;
        if let Some(request) = request {
            broker.memory.asked_at = Some(now);
            self.send(nth, Message::Request(now, request));
        }
        if beats {
            (0..2).for_each(|to| self.send(nth, Message::Heartbeat { to, on, epoch, end }));
        }
    }

    fn replicate(&mut self, nth: usize) {
        let Some(master) = self.brokers[nth].memory.master else { return };
        let (now, truncates) = (self.now, !self.has(Flaw::SlaveKeepsItsTail));
        let (most, reports) = (if self.fails(4) { 1 } else { 20 }, !self.fails(6));
        let Ok([slave, master]) = self.brokers.get_disjoint_mut([nth, master as usize - 1]) else {
            return;
        };
        let from =
            slave.reaches_brokers_from.max(master.reaches_brokers_from).max(master.runs_from);
        if from <= now && slave.copy_from(master, most, truncates) && reports {
            let end = master.end();
            let set = master.memory.leads.as_mut().expect("a master");
            set.acked(slave.id, slave.end(), end, now);
        }
    }

    fn take_messages(&mut self, nth: usize) -> Checked {
        let Broker { log, memory, .. } = &mut self.brokers[nth];
        let Some(set) = &mut memory.leads else { return Ok(()) };
        if set.has_lease(self.now) {
            let first = self.sent;
            self.sent += self.random.below(3) as u32;
            log.extend(first..self.sent);
        }
        let confirmed = set.confirm(log.len() as u64, self.now) as usize;
        if confirmed > memory.answered {
            (memory.answered, self.acknowledged_at) = (confirmed, self.now);
            let both = confirmed.min(self.acknowledged.len());
            check(log[..both] == self.acknowledged[..both], "two messages at one offset")?;
            self.acknowledged.extend(&log[both..confirmed]);
        }
        Ok(())
    }

    fn deliver(&mut self, nth: usize, message: Message) -> Checked {
        let (now, all_ack) = (self.now, !self.has(Flaw::MasterAcknowledgesAlone));
        let broker = &mut self.brokers[nth];
        match message {
            Message::Heartbeat { to, .. }
                if to != self.leader && now < self.follower_hears_from => {}
            Message::Heartbeat { to, on, epoch, end } => {
                (broker.heartbeat.epoch, broker.heartbeat.max_offset) = (epoch, Some(end as i64));
                self.controllers[to]
                    .heartbeat(ConnectionId(on), &broker.heartbeat, now)
                    .expect("room");
            }
            Message::Closed(on) => {
                self.controllers.iter_mut().for_each(|one| one.closed(ConnectionId(on), now));
            }
            Message::Request(at, request) => {
                let answer = self.serve(nth, request);
                if self.agree()? {
                    self.send(nth, Message::Answer(at, answer));
                }
            }
            message if now < broker.runs_from => {
                self.network.push((broker.runs_from, nth, message))
            }
            Message::Notice(view) if broker.memory.is_registered => {
                broker.learn(view, all_ack, now)
            }
            Message::Answer(at, answer) if broker.memory.asked_at == Some(at) => {
                broker.memory.asked_at = None;
                if let Some(view) = answer {
                    broker.learn(view, all_ack, at);
                    // A master gets an election by registering again.
                    let is_stuck =
                        broker.memory.leads.as_ref().is_some_and(|set| set.needs_election(now));
                    broker.memory.is_registered = !is_stuck || self.is_gentle;
                } else if let Some(set) = &mut broker.memory.leads {
                    set.refused(now);
                }
            }
            Message::Notice(_) | Message::Answer(..) => {}
        }
        Ok(())
    }

    fn serve(&mut self, nth: usize, request: Request) -> Option<View> {
        let (Broker { id, heartbeat, .. }, now) = (&self.brokers[nth], self.now);
        let leader = &mut self.controllers[self.leader];
        let done = match request {
            Request::Register => leader.register(CLUSTER, NAME, *id, &heartbeat.broker_addr, now),
            Request::Elect => leader.elect(NAME, ElectionTrigger::AskedBy(*id), now).map(drop),
            Request::Look => Ok(()),
            Request::Alter(epoch, mut wanted) => {
                if self.flaw == Some(Flaw::AcceptsOldProposals) {
                    wanted.sync_state_set_epoch = self.agreed.in_sync_epoch;
                }
                leader.alter(NAME, *id, epoch, wanted, now)
            }
        };
        done.and_then(|()| leader.get(NAME)).ok().map(view)
    }
}
