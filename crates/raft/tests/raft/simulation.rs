//! Random faults of every kind, by seed, with checks after each step. `SEED=n` runs one seed;
//! `SEEDS=n` runs that many, starting with `FROM=n`, on `THREADS=n`; `TRACE=1` prints what happens.
//! A long run: `SEEDS=200000 cargo test --profile seeds -p skua-raft --test raft simulation:: -- --nocapture`.

use crate::cluster;
use crate::cluster::{Cluster, Wire};
use skua_raft::{ChangeError, MembershipChange, PeerId};
use skua_store::disk::{CrashKind, DiskFaults};

const SEEDS: u64 = 300;

/// The results of a run. Two runs of one seed must have equal results.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    trace: u64,
    acknowledged: usize,
    led: u64,
    elections: u64,
    changes: u64,
    copies: u64,
    lost: u64,
}

struct Run {
    cluster: Cluster,
    /// The members that should exist at the end.
    wanted: Vec<u64>,
    changes: u64,
    copies: u64,
    /// The number of lost stores.
    lost: u64,
    moves: bool,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(seed, 3, seed.is_multiple_of(2));
        cluster.expires = seed.is_multiple_of(3);
        cluster.checkpoints = seed % 4 < 2;
        let moves = seed.is_multiple_of(5);
        if seed.is_multiple_of(7) {
            cluster.move_in(1);
        }
        Self { cluster, wanted: vec![1, 2, 3], changes: 0, copies: 0, lost: 0, moves }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.cluster.random.below(bound)
    }

    /// True if a power cut of this machine may not lose acknowledged messages.
    fn may_cut_power(&self, id: u64) -> bool {
        // With `ASYNC_FLUSH` only one machine may fail at a time, while the others have the
        // messages in memory.
        self.cluster.sync
            || self.cluster.nodes.values().filter(|node| node.id != id).all(|node| {
                node.incarnation.as_ref().is_some_and(|incarnation| {
                    let status = incarnation.group.status();
                    !status.suspect && !status.copying && status.last > 0
                })
            })
    }

    fn crash(&mut self) {
        let id = 1 + self.below(self.cluster.nodes.len() as u64);
        let down = 20 + self.below(1500) as i64;
        let power = self.below(2) == 0 && self.may_cut_power(id);
        let now = self.cluster.now;
        let Some(node) = self.cluster.nodes.get_mut(&id).filter(|node| node.incarnation.is_some())
        else {
            return;
        };
        node.up_at = now + down;
        self.cluster.crash(id, if power { CrashKind::Power } else { CrashKind::Process });
        // The next start may be interrupted, too.
        if power && self.cluster.sync && self.below(2) == 0 {
            let calls = self.below(40);
            if let Some(node) = self.cluster.nodes.get_mut(&id) {
                node.faults.crash_in = Some(calls);
            }
        }
    }

    /// Cuts the power of all machines at once. With `ASYNC_FLUSH` that loses what was not synced.
    /// All machines must have run for some time, so that the loss is small. Runs where messages
    /// expire are left out, because nobody could tell which messages expired and which were lost.
    fn crash_all(&mut self) {
        let since = self.cluster.now - cluster::UNSYNCED_MS;
        let is_well = |node: &cluster::Node| {
            let status = node.incarnation.as_ref().map(|incarnation| incarnation.group.status());
            let is_idle = status.is_some_and(|status| !status.suspect && !status.copying);
            is_idle && node.paused_until < since && node.started < since && !node.faults.no_space
        };
        let can_tell = !self.cluster.expires && self.cluster.nodes.values().all(is_well);
        if self.cluster.sync || can_tell {
            self.cluster.crash_all();
        }
    }

    /// Removes a member's store, or puts an old copy in its place, while all others have their
    /// stores.
    fn lose_store(&mut self, id: u64) {
        let down = 20 + self.below(1500) as i64;
        let is_safe = self.cluster.nodes.values().filter(|node| node.id != id).all(|node| {
            // With `ASYNC_FLUSH` the others have the messages only in memory.
            node.is_whole && (self.cluster.sync || node.incarnation.is_some())
        });
        if !is_safe {
            return;
        }
        let puts_back = self.cluster.nodes[&id].backup.is_some() && self.below(2) == 0;
        if let Some(node) = self.cluster.nodes.get_mut(&id) {
            node.up_at = self.cluster.now + down;
            node.skew = -(self.cluster.random.below(3) as i64) * 3_600_000;
        }
        self.cluster.lose_store(id, puts_back);
        self.lost += 1;
    }

    fn cut_wire(&mut self) {
        let ids: Vec<u64> = self.cluster.nodes.keys().copied().collect();
        match self.below(3) {
            0 => self.cluster.cut.clear(),
            1 => {
                let alone = ids[self.below(ids.len() as u64) as usize];
                for other in ids.into_iter().filter(|id| *id != alone) {
                    self.cluster.cut.extend([(alone, other), (other, alone)]);
                }
            }
            _ => {
                let (from, to) = (self.below(ids.len() as u64), self.below(ids.len() as u64));
                self.cluster.cut.insert((ids[from as usize], ids[to as usize]));
            }
        }
    }

    fn fault(&mut self) {
        let id = 1 + self.below(self.cluster.nodes.len() as u64);
        let now = self.cluster.now;
        match self.below(21) {
            0..3 => self.crash(),
            3 => {
                // The crash happens during any call to the disk.
                let calls = self.below(60);
                if self.cluster.sync
                    && let Some(node) = self.cluster.nodes.get_mut(&id)
                    && node.incarnation.is_some()
                {
                    node.faults.crash_in = Some(calls);
                    node.disk.set_faults(node.faults.clone());
                    node.up_at = now + 500;
                }
            }
            4..7 => self.cut_wire(),
            7 => {
                let wire = Wire {
                    lost: self.below(60),
                    doubled: self.below(30),
                    late: self.below(50),
                    most_ms: 1 + self.below(40),
                };
                self.cluster.wire = wire;
            }
            8 | 9 => {
                let pause = 100 + self.below(2500) as i64;
                if let Some(node) = self.cluster.nodes.get_mut(&id) {
                    node.paused_until = now + pause;
                }
            }
            10 => {
                let is_full = self.below(2) == 0;
                if let Some(node) = self.cluster.nodes.get_mut(&id) {
                    node.faults.no_space = is_full;
                    node.disk.set_faults(node.faults.clone());
                }
            }
            11 => {
                if let Some(leader) = self.cluster.leader() {
                    let to = 1 + self.below(self.cluster.nodes.len() as u64);
                    if let Some(incarnation) = self
                        .cluster
                        .nodes
                        .get_mut(&leader)
                        .and_then(|node| node.incarnation.as_mut())
                    {
                        let _ = incarnation.group.transfer(PeerId(to));
                    }
                }
            }
            12 => self.change_members(),
            13 => {
                // A sync or a write fails, and the process ends.
                let (sync, calls) = (self.below(2) == 0, self.below(12));
                if self.cluster.sync
                    && let Some(node) = self.cluster.nodes.get_mut(&id)
                    && node.incarnation.is_some()
                {
                    node.faults.sync_fails_in = sync.then_some(calls);
                    node.faults.write_fails_in = (!sync).then_some(calls);
                    node.disk.set_faults(node.faults.clone());
                    node.up_at = now + 300;
                }
            }
            14 | 15 => {
                // Connections end while all processes run on.
                let ids: Vec<u64> = self.cluster.nodes.keys().copied().collect();
                for from in ids.iter().filter(|from| **from == id || id.is_multiple_of(2)) {
                    for to in ids.iter().filter(|to| *to != from) {
                        if self.below(2) == 0 {
                            self.cluster.end_connection(*from, *to);
                        }
                    }
                }
            }
            16 => self.lose_store(id),
            17 => {
                // Only a stopped member is copied, because nobody can recognise a copy that was
                // made of a running member.
                if let Some(node) =
                    self.cluster.nodes.get_mut(&id).filter(|n| n.incarnation.is_none())
                {
                    node.backup = Some(node.disk.copy());
                }
            }
            18 => self.crash_all(),
            _ => {
                // The clock of a member that ended because of its disk has moved when it starts
                // again.
                self.heal_some();
            }
        }
    }

    fn heal_some(&mut self) {
        self.cluster.cut.clear();
        let now = self.cluster.now;
        for node in self.cluster.nodes.values_mut() {
            node.faults = DiskFaults::default();
            node.disk.set_faults(DiskFaults::default());
            node.up_at = node.up_at.min(now);
        }
    }

    /// Adds, promotes or removes one member at a time.
    fn change_members(&mut self) {
        if !self.moves {
            return;
        }
        let Some(leader) = self.cluster.leader() else { return };
        let Some(incarnation) = self.cluster.nodes[&leader].incarnation.as_ref() else { return };
        let status = incarnation.group.status();
        let learner = status.peers.iter().find(|peer| !peer.votes).map(|peer| peer.id);
        let next = self.cluster.nodes.len() as u64 + 1;
        let change = match learner {
            Some(id) => MembershipChange::Promote(id),
            None if status.peers.len() > 3 => {
                let others: Vec<_> =
                    status.peers.iter().filter(|peer| peer.id.0 != leader).collect();
                let nth = self.below(others.len() as u64) as usize;
                MembershipChange::Remove(others[nth].id)
            }
            None if next <= 6 => MembershipChange::AddLearner(cluster::peer(next)),
            None => return,
        };
        let is_new = matches!(change, MembershipChange::AddLearner(_));
        let Some(incarnation) =
            self.cluster.nodes.get_mut(&leader).and_then(|node| node.incarnation.as_mut())
        else {
            return;
        };
        match incarnation.group.propose_change(&change) {
            Ok(()) | Err(ChangeError::LeaderFails(_)) => {}
            Err(_) => return,
        }
        self.changes += 1;
        if is_new {
            self.cluster.add(next);
        }
    }

    fn run(mut self) -> Outcome {
        self.cluster.start_all();
        let steps = 500 + self.below(800);
        for _ in 0..steps {
            if self.below(25) == 0 {
                self.fault();
            }
            for _ in 0..self.below(3) {
                // Clients ask any member that seems to lead.
                let leads = |id: &u64| {
                    let incarnation = self.cluster.nodes[id].incarnation.as_ref();
                    incarnation.is_some_and(|incarnation| {
                        matches!(incarnation.role, skua_raft::RaftRole::Leader { .. })
                    })
                };
                let leaders: Vec<u64> = self.cluster.nodes.keys().copied().filter(leads).collect();
                if !leaders.is_empty() {
                    let nth = self.below(leaders.len() as u64) as usize;
                    self.cluster.send(leaders[nth]);
                    for _ in 0..self.below(3) {
                        self.cluster.ask(leaders[nth]);
                    }
                }
            }
            self.cluster.step();
        }
        self.cluster.quiet();
        if self.changes > 0 {
            // The last change may still be in progress.
            self.cluster.run(3000);
            self.cluster.quiet();
        }
        if self.changes > 0 {
            self.wanted = self.cluster.members();
        }
        for id in &self.wanted {
            let incarnation = self.cluster.nodes[id].incarnation.as_ref();
            self.copies += u64::from(
                incarnation.is_some_and(|incarnation| incarnation.group.status().first > 1),
            );
        }
        let wanted = self.wanted.clone();
        self.cluster.heal_and_check(&wanted);
        Outcome {
            trace: self.cluster.trace,
            acknowledged: self.cluster.truth.acknowledged(),
            led: self.cluster.led,
            elections: self.cluster.elections,
            changes: self.changes,
            copies: self.copies,
            lost: self.lost,
        }
    }
}

/// Runs `SEED=n` alone, or `SEEDS=n` seeds that start with `FROM=n`.
#[test]
fn whatever_happens_nothing_acknowledged_is_lost() {
    let outcomes = skua_seeds::each(SEEDS, |seed| Run::new(seed).run());
    let total = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>();
    println!(
        "{} messages acknowledged, {} questions answered, {} elections, {} changes of members, {} logs that do not begin \
         at the first entry, {} stores lost",
        total(|outcome| outcome.acknowledged as u64),
        total(|outcome| outcome.led),
        total(|outcome| outcome.elections),
        total(|outcome| outcome.changes),
        total(|outcome| outcome.copies),
        total(|outcome| outcome.lost)
    );
}

#[test]
fn the_same_seed_is_the_same_run() {
    for seed in [5, 8, 30] {
        assert_eq!(Run::new(seed).run(), Run::new(seed).run(), "seed {seed}");
    }
}
