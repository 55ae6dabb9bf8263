//! Several members on simulated disks, with a simulated network and clock. The store and the group
//! are the real code.

mod check;
mod members;
mod node;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use skua_raft::{Peer, PeerId, RaftEffect, RaftOptions, RaftRole};
use skua_seeds::Random;
use skua_store::disk::CrashKind;

pub(crate) use check::Truth;
use node::Copies;
pub(crate) use node::{LeadershipQuestion, Node, Sent};

pub(crate) const NOW: i64 = 1_700_000_000_000;
pub(crate) const TICK_MS: i64 = 25;
/// Milliseconds of one step of the simulation.
pub(crate) const STEP_MS: i64 = 5;

/// Bytes of one commit log file.
pub(crate) const FILE: u64 = 4096;
/// With `ASYNC_FLUSH`, entries that were committed longer ago than this survive a power cut of all
/// members. It is the sum of `flush_ms` and the longest sync.
pub(crate) const UNSYNCED_MS: i64 = 500 + 400 + 2 * TICK_MS;

/// The quality of the network.
#[derive(Clone, Debug)]
pub(crate) struct Wire {
    /// The number of lost frames out of a thousand.
    pub lost: u64,
    pub doubled: u64,
    pub late: u64,
    pub most_ms: u64,
}

pub(crate) struct Cluster {
    pub now: i64,
    pub random: Random,
    pub nodes: BTreeMap<u64, Node>,
    pub wire: Wire,
    /// Pairs of sender and receiver between which all frames are lost.
    pub cut: BTreeSet<(u64, u64)>,
    frames: BTreeMap<(i64, u64), (u64, u64, Vec<u8>)>,
    /// Recorded frames, if a test asks for them.
    pub seen: Option<Vec<(u64, u64, Vec<u8>)>>,
    next_frame: u64,
    pub truth: Truth,
    /// FNV-1a hash of everything that happened.
    pub trace: u64,
    pub sync: bool,
    /// `dLegerPeers` of members that got another list than the others.
    pub lists: BTreeMap<u64, Vec<Peer>>,
    pub elections: u64,
    number: u64,
    /// All sends that wait for an answer.
    sent: Vec<Sent>,
    questions: Vec<LeadershipQuestion>,
    /// Questions that were answered with "this member still leads".
    pub led: u64,
    pub refused: u64,
    /// Sends that ended without a definite answer.
    pub unknown: u64,
    /// True if messages expire.
    pub expires: bool,
    /// True if checkpoints are written much more often than in practice.
    pub checkpoints: bool,
    /// The length of the committed log at earlier times.
    agreed: VecDeque<(i64, u64)>,
    /// True if a majority may have lost committed entries.
    may_diverge: bool,
    /// The number of stores that were replaced for this reason.
    pub new_stores: u64,
    /// Reads of bytes that were only on the disk.
    pub cold_reads: u64,
    /// The members' stores, as sources for the repair of damaged logs.
    copies: Copies,
}

impl Cluster {
    pub(crate) fn new(seed: u64, members: u64, sync: bool) -> Self {
        Self {
            now: NOW,
            random: Random(seed),
            nodes: (1..=members).map(|id| (id, Node::new(id, seed))).collect(),
            wire: Wire { lost: 0, doubled: 0, late: 0, most_ms: 4 },
            cut: BTreeSet::new(),
            frames: BTreeMap::new(),
            seen: None,
            next_frame: 0,
            truth: Truth::default(),
            trace: 0xcbf2_9ce4_8422_2325,
            sync,
            lists: BTreeMap::new(),
            elections: 0,
            number: 0,
            sent: Vec::new(),
            questions: Vec::new(),
            led: 0,
            refused: 0,
            unknown: 0,
            expires: false,
            checkpoints: true,
            agreed: VecDeque::new(),
            may_diverge: false,
            new_stores: 0,
            cold_reads: 0,
            copies: Copies::default(),
        }
    }

    pub(crate) fn options(&self, id: u64) -> RaftOptions {
        let all = || (1..=3.min(self.nodes.len() as u64)).map(peer).collect();
        let mut peers: Vec<_> = self.lists.get(&id).cloned().unwrap_or_else(all);
        if !peers.iter().any(|peer| peer.id.0 == id) {
            peers.push(peer(id));
        }
        let mut options = RaftOptions::new("/store", "group", PeerId(id), peers);
        options.sync = self.sync;
        if self.nodes[&id].has_lost_power {
            use skua_raft::LostWrites::{Acknowledged, Unacknowledged};
            options.lost_writes = if self.sync { Unacknowledged } else { Acknowledged };
        }
        options.tick_ms = TICK_MS as u64;
        options.seed = 7;
        options.bootstrap_wait_ms = 120_000;
        options.entry_bytes = 900;
        options.message_bytes = 2000;
        options.window = 8;
        options.uncommitted_bytes = 6000;
        options.index_file_slots = 16;
        options
    }

    pub(crate) fn note(&mut self, what: &[u8]) {
        if std::env::var_os("TRACE").is_some() {
            eprintln!("{}", String::from_utf8_lossy(what));
        }
        for byte in what {
            self.trace = (self.trace ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    pub(crate) fn start(&mut self, id: u64) {
        let options = self.options(id);
        let (now, expires) = (self.now, self.expires);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.start(options, now, expires, &self.copies);
        if let Some(incarnation) = &node.incarnation {
            let mut copies = self.copies.lock().expect("nobody panics with it");
            copies.insert(id, Arc::downgrade(&incarnation.store));
        }
        self.after(id);
    }

    pub(crate) fn start_all(&mut self) {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            self.start(id);
        }
    }

    /// Ends a member's process, or cuts its machine's power.
    pub(crate) fn crash(&mut self, id: u64, how: CrashKind) {
        self.note(format!("{} {id} {how:?}", self.now).as_bytes());
        if let Some(node) = self.nodes.get_mut(&id) {
            node.crash(how);
        }
        self.sent.retain(|sent| sent.node != id);
        self.questions.retain(|asked| asked.node != id);
        if how == CrashKind::Process {
            // The kernel closes the connections of the process.
            let others: Vec<u64> =
                self.nodes.keys().copied().filter(|other| *other != id).collect();
            others.into_iter().for_each(|other| self.end_connection(id, other));
        }
    }

    /// Cuts the power of all machines at once. They start again later.
    pub(crate) fn crash_all(&mut self) {
        let until = self.now - UNSYNCED_MS;
        let durable = self.agreed.iter().take_while(|(at, _)| *at <= until).last();
        let durable = durable.map_or(0, |(_, end)| *end);
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            self.crash(id, CrashKind::Power);
        }
        // All connections are gone.
        self.frames.clear();
        if !self.sync {
            self.truth.forget_after(durable);
            self.agreed.clear();
            self.may_diverge = true;
        }
    }

    /// Removes the store of a stopped member, or puts an old copy in its place.
    pub(crate) fn lose_store(&mut self, id: u64, keeps_copy: bool) {
        self.crash(id, CrashKind::Process);
        let node = self.nodes.get_mut(&id).expect("a member");
        if keeps_copy {
            node.put_back();
        } else {
            node.wipe();
        }
        self.truth.forget(id);
    }

    /// Tells `to` that the connection that brought frames from `from` has ended.
    pub(crate) fn end_connection(&mut self, from: u64, to: u64) {
        if self.cut.contains(&(from, to)) {
            return;
        }
        self.next_frame += 1;
        let at = self.now + 1 + self.random.below(self.wire.most_ms) as i64;
        self.frames.insert((at, self.next_frame), (from, to, Vec::new()));
    }

    /// Checks whether the node is still running, and carries out its group's effects.
    fn after(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if let Some(how) = node.died() {
            self.crash(id, how);
            return;
        }
        let Some(incarnation) = &mut node.incarnation else { return };
        let effects = incarnation.group.effects();
        let status = incarnation.group.status();
        if status.diverged {
            assert!(self.may_diverge, "n{id} has diverged, but no majority has lost entries");
            self.new_stores += 1;
            return self.lose_store(id, false);
        }
        self.truth.vote(id, status.term, status.vote);
        node.says_whole(status.whole, self.now);
        for effect in effects {
            match effect {
                RaftEffect::Send { to, frame } => self.post(id, to.0, frame.to_vec()),
                RaftEffect::Sync { number } => {
                    let slow = self.random.one_in(200);
                    let takes = 1 + self.random.below(if slow { 400 } else { 6 }) as i64;
                    if let Some(incarnation) =
                        self.nodes.get_mut(&id).and_then(|n| n.incarnation.as_mut())
                    {
                        let after = incarnation.syncs.back().map_or(self.now, |(_, at)| *at);
                        incarnation.syncs.push_back((number, after.max(self.now + takes)));
                    }
                }
                RaftEffect::Read(read) => {
                    let takes = 1 + self.random.below(40) as i64;
                    if let Some(incarnation) =
                        self.nodes.get_mut(&id).and_then(|n| n.incarnation.as_mut())
                    {
                        let after = incarnation.reads.back().map_or(self.now, |(.., at)| *at);
                        incarnation.reads.push_back((read, after.max(self.now + takes)));
                    }
                }
                RaftEffect::Role(role) => self.role(id, role),
                RaftEffect::Committed(end) => {
                    self.note(format!("{} {id} {}", self.now, end.0).as_bytes());
                    if let Some(incarnation) =
                        self.nodes.get(&id).and_then(|n| n.incarnation.as_ref())
                    {
                        self.truth.committed(id, &incarnation.store, end.0);
                    }
                }
            }
        }
    }

    fn role(&mut self, id: u64, role: RaftRole) {
        self.note(format!("{} {id} {role:?}", self.now).as_bytes());
        let Some(incarnation) = self.nodes.get_mut(&id).and_then(|n| n.incarnation.as_mut()) else {
            return;
        };
        incarnation.role = role;
        if let RaftRole::Leader { term } = role {
            self.elections += 1;
            self.truth.leads(id, term);
            self.truth.check_acknowledged(id, term, &incarnation.store);
        }
    }

    fn post(&mut self, from: u64, to: u64, frame: Vec<u8>) {
        if let Some(seen) = &mut self.seen {
            seen.push((from, to, frame.clone()));
        }
        let Wire { lost, doubled, late, most_ms } = self.wire.clone();
        if self.cut.contains(&(from, to)) || self.random.below(1000) < lost {
            return;
        }
        let copies = 1 + u64::from(self.random.below(1000) < doubled);
        for _ in 0..copies {
            let most = if self.random.below(1000) < late { 300 } else { most_ms };
            let at = self.now + 1 + self.random.below(most) as i64;
            self.next_frame += 1;
            self.frames.insert((at, self.next_frame), (from, to, frame.clone()));
        }
    }

    /// Advances the time of all members by one step.
    pub(crate) fn step(&mut self) {
        self.now += STEP_MS;
        while let Some(entry) = self.frames.first_entry()
            && entry.key().0 <= self.now
        {
            let (from, to, frame) = entry.remove();
            if self.cut.contains(&(from, to)) {
                continue;
            }
            let now = self.now;
            let Some(node) = self.nodes.get_mut(&to) else { continue };
            if node.paused_until > now {
                node.waiting.push((from, frame));
                continue;
            }
            node.hear(from, &frame);
            self.after(to);
        }
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            self.step_node(id);
        }
        self.answer();
        self.agreed.push_back((self.now, self.truth.agreed()));
        if self.agreed.len() as i64 > 2 * UNSYNCED_MS / STEP_MS {
            self.agreed.pop_front();
        }
    }

    fn step_node(&mut self, id: u64) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.incarnation.is_none() {
            if node.up_at <= now && node.is_wanted {
                self.start(id);
            }
            return;
        }
        if node.paused_until > now {
            return;
        }
        for (from, frame) in std::mem::take(&mut node.waiting) {
            let Some(node) = self.nodes.get_mut(&id) else { return };
            node.hear(from, &frame);
            self.after(id);
        }
        loop {
            let Some(incarnation) = self.nodes.get_mut(&id).and_then(|n| n.incarnation.as_mut())
            else {
                return;
            };
            let Some((number, _)) = incarnation.syncs.front().filter(|(_, at)| *at <= now).copied()
            else {
                break;
            };
            incarnation.syncs.pop_front();
            let Some(node) = self.nodes.get_mut(&id) else { return };
            node.run(|incarnation| {
                incarnation.store.flush_now()?;
                incarnation.group.synced(number)
            });
            self.after(id);
        }
        loop {
            let Some(incarnation) = self.nodes.get_mut(&id).and_then(|n| n.incarnation.as_mut())
            else {
                return;
            };
            let due = incarnation.reads.front().filter(|(.., at)| *at <= now).copied();
            let Some((read, _)) = due else { break };
            incarnation.reads.pop_front();
            self.cold_reads += 1;
            let Some(node) = self.nodes.get_mut(&id) else { return };
            node.run(|incarnation| {
                read.run(&incarnation.store);
                incarnation.group.read_done(read)
            });
            self.after(id);
        }
        let ticks = (now / STEP_MS + id as i64) % (TICK_MS / STEP_MS) == 0;
        let dice = match self.random.below(64) {
            17 if !self.checkpoints => 63,
            dice => dice,
        };
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.work(now, dice);
        if ticks {
            node.run(|incarnation| incarnation.group.tick());
            node.run(|incarnation| {
                if let Some(to) = incarnation.group.status().successor {
                    let _ = incarnation.group.transfer(to);
                }
                Ok(())
            });
        }
        self.after(id);
    }

    pub(crate) fn run(&mut self, ms: i64) {
        let until = self.now + ms;
        while self.now < until {
            self.step();
        }
    }

    /// Runs until `done` returns true. Panics after `ms` milliseconds.
    pub(crate) fn run_until(&mut self, ms: i64, what: &str, mut done: impl FnMut(&Self) -> bool) {
        let until = self.now + ms;
        while !done(self) {
            assert!(self.now < until, "{what} within {ms} ms; {}", self.describe());
            self.step();
        }
    }

    /// The member that takes appends in the newest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leads = |(id, node): (&u64, &Node)| match node.incarnation.as_ref()?.role {
            RaftRole::Leader { term } => Some((term, *id)),
            _ => None,
        };
        self.nodes.iter().filter_map(leads).max().map(|(_, id)| id)
    }

    /// Sends a message to the member. Returns true if the member took it.
    pub(crate) fn send(&mut self, id: u64) -> bool {
        self.number += 1;
        let (number, now) = (self.number, self.now);
        let (topic, queue) = (self.random.below(2) as usize, self.random.below(2) as u32);
        let len = match self.random.below(8) {
            0 => self.random.below(1500),
            _ => self.random.below(200),
        };
        let Some(node) = self.nodes.get_mut(&id) else { return false };
        if node.paused_until > now {
            return false;
        }
        match node.send(number, topic, queue, len as usize, now) {
            Some(sent) => self.sent.push(sent),
            None => {
                self.refused += 1;
                self.after(id);
                return false;
            }
        }
        if let Some(node) = self.nodes.get_mut(&id) {
            node.run(|incarnation| incarnation.group.log_grew());
        }
        self.after(id);
        true
    }

    /// Asks the member whether it still leads. Returns true if the member takes appends.
    pub(crate) fn ask(&mut self, id: u64) -> bool {
        let (now, floor) = (self.now, self.truth.agreed());
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.paused_until <= now) else {
            return false;
        };
        let Some(question) = node.ask(floor) else { return false };
        self.questions.push(question);
        node.run(|incarnation| incarnation.group.log_grew());
        self.after(id);
        true
    }

    /// Checks that a member that still leads has everything that any member called committed before
    /// the question.
    fn hear_answers(&mut self) {
        let mut questions = std::mem::take(&mut self.questions);
        questions.retain_mut(|question| {
            let node = self.nodes.get(&question.node).filter(|node| node.paused_until <= self.now);
            let Some(incarnation) = node.and_then(|node| node.incarnation.as_ref()) else {
                return true;
            };
            let Some(led) = question.poll() else { return true };
            let (has, floor) = (incarnation.store.confirmed().0, question.floor);
            assert!(!led || has >= floor, "n{} led, and has {has} of {floor}", question.node);
            self.led += u64::from(led);
            false
        });
        self.questions = questions;
    }

    /// Collects the answers to sends.
    fn answer(&mut self) {
        self.hear_answers();
        let mut sent = std::mem::take(&mut self.sent);
        let now = self.now;
        sent.retain_mut(|sent| {
            // A frozen process answers nobody.
            if self.nodes.get(&sent.node).is_some_and(|node| node.paused_until > now) {
                return true;
            }
            match sent.poll() {
                None => true,
                Some(is_safe) => {
                    if is_safe {
                        self.truth.acknowledge(sent);
                    } else {
                        self.unknown += 1;
                    }
                    false
                }
            }
        });
        self.sent = sent;
    }

    pub(crate) fn awaited(&self) -> usize {
        self.sent.len()
    }

    /// The number of questions without an answer.
    pub(crate) fn open_questions(&self) -> usize {
        self.questions.len()
    }

    /// Starts and connects all members. Checks that all soon have the same log and that sends
    /// succeed.
    pub(crate) fn heal_and_check(&mut self, wanted: &[u64]) {
        self.cut.clear();
        self.wire = Wire { lost: 0, doubled: 0, late: 0, most_ms: 4 };
        for (id, node) in &mut self.nodes {
            node.heal(wanted.contains(id), self.now);
        }
        // Removed members end here, so their sends get no answer.
        self.sent.retain(|sent| wanted.contains(&sent.node));
        self.questions.retain(|asked| wanted.contains(&asked.node));
        self.run(10);
        let before = self.truth.acknowledged();
        let until = self.now + 40_000;
        while self.truth.acknowledged() == before {
            assert!(self.now < until, "no send is answered; {}", self.describe());
            if self.now % 100 == 0
                && let Some(leader) = self.leader()
            {
                self.send(leader);
            }
            self.step();
        }
        let led = self.led;
        self.run_until(20_000, "who leads says so", |cluster| cluster.leader().is_some());
        let leader = self.leader().expect("just seen");
        assert!(self.ask(leader));
        self.run_until(20_000, "a question is answered", |cluster| cluster.questions.is_empty());
        assert!(self.led > led || self.leader() != Some(leader), "all is well, and it led");
        let wanted = wanted.to_vec();
        self.run_until(60_000, "all have all", |cluster| {
            let ends: BTreeSet<_> = wanted
                .iter()
                .map(|id| {
                    cluster.nodes[id].incarnation.as_ref().map(|incarnation| {
                        let status = incarnation.group.status();
                        let idle = !status.suspect && !status.copying;
                        (
                            idle,
                            incarnation.store.confirmed(),
                            incarnation.store.appended(),
                            status.last,
                            status.committed,
                        )
                    })
                })
                .collect();
            cluster.sent.is_empty()
                && ends.len() == 1
                && ends
                    .first()
                    .copied()
                    .flatten()
                    .is_some_and(|(idle, a, b, last, done)| idle && a == b && last == done)
        });
        let stores: Vec<_> = wanted
            .iter()
            .map(|id| self.nodes[id].incarnation.as_ref().expect("it lives").store.clone())
            .collect();
        for (id, store) in wanted.iter().zip(&stores) {
            while store.dispatch() > 0 {}
            self.truth.check_acknowledged(*id, u64::MAX, store);
            self.truth.check_all(*id, store);
        }
    }

    pub(crate) fn describe(&self) -> String {
        let each = self.nodes.values().map(|node| match &node.incarnation {
            Some(incarnation) => {
                let status = incarnation.group.status();
                format!("{status:?} log {:?}", incarnation.store.appended())
            }
            None => format!("n{} is down until {}: {:?}", node.id, node.up_at - NOW, node.refusal),
        });
        let all: Vec<_> = each.collect();
        format!("at {} ms: {}", self.now - NOW, all.join("\n"))
    }
}

pub(crate) fn peer(id: u64) -> Peer {
    Peer { id: PeerId(id), address: format!("host{id}:40911") }
}
