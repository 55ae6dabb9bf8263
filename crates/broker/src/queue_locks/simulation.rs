//! Clients that consume a group's queues in order, like Java's. They renew their locks, give back
//! queues that another client should have, and rely on a lock for some time. They also lose
//! connections, die and come back, while the broker restarts or another one takes over.
//!
//! `SEED=n` runs one seed, `SEEDS=n` runs that many. See `skua_seeds`.

use skua_protocol::Millis;
use skua_protocol::body::MessageQueue;
use skua_seeds::Random;

use super::{LOCK_TTL_MS, QueueLocks, name as lock_name};

const SEED_COUNT: u64 = 3000;
const STEPS_PER_RUN: usize = 120;
const QUEUE_COUNT: usize = 4;
const CLIENT_COUNT: usize = 3;
const GROUPS: [&str; 2] = ["g", "h"];
/// How often clients renew their locks.
const RENEW_INTERVAL_MS: i64 = 20_000;
/// How long clients rely on a lock (Java: `ProcessQueue.REBALANCE_LOCK_MAX_LIVE_TIME`).
const CLIENT_LOCK_TTL_MS: i64 = 30_000;

#[derive(Clone, Copy, Default)]
struct Client {
    /// The client runs and reaches the broker.
    up: bool,
    renews_at: i64,
    /// The time until which the client relies on the lock of each queue.
    believes: [[i64; QUEUE_COUNT]; GROUPS.len()],
}

struct LockSimulation {
    dice: Random,
    now: i64,
    locks: QueueLocks,
    clients: [Client; CLIENT_COUNT],
    /// The client that should have each queue, by the last rebalance.
    assigned: [[usize; QUEUE_COUNT]; GROUPS.len()],
    /// The client that was last granted each queue since the broker's start, and when.
    granted: [[Option<(usize, i64)>; QUEUE_COUNT]; GROUPS.len()],
    /// The last restart. Until clients have renewed their locks, two may rely on the same one.
    restarted: i64,
}

fn queue(id: usize) -> MessageQueue {
    MessageQueue { topic: "T".into(), broker_name: "b".into(), queue_id: id as i32 }
}

fn name(client: usize) -> String {
    format!("client-{client}")
}

impl LockSimulation {
    fn new(seed: u64) -> Self {
        let up = Client { up: true, ..Client::default() };
        Self {
            dice: Random(seed),
            now: 1_700_000_000_000,
            locks: QueueLocks::default(),
            clients: [up; CLIENT_COUNT],
            assigned: [[0; QUEUE_COUNT]; GROUPS.len()],
            granted: [[None; QUEUE_COUNT]; GROUPS.len()],
            restarted: 0,
        }
    }

    /// A client asks for all queues that it should have. It stops consuming queues that are
    /// refused.
    fn renew(&mut self, client: usize) {
        for (at, group) in GROUPS.into_iter().enumerate() {
            let wanted: Vec<usize> =
                (0..QUEUE_COUNT).filter(|&id| self.assigned[at][id] == client).collect();
            let asked = wanted.iter().map(|&id| queue(id)).collect();
            let (got, _) = self.locks.take(
                &super::TableWriter::BROKER,
                group,
                asked,
                &name(client),
                Millis(self.now),
            );
            for id in wanted {
                let free = self.granted[at][id].is_none_or(|(holder, renewed)| {
                    holder == client || self.now - renewed > LOCK_TTL_MS
                });
                let granted = got.contains(&queue(id));
                assert_eq!(granted, free, "queue {id} of {group} for {client}");
                self.clients[client].believes[at][id] = 0;
                if granted {
                    self.granted[at][id] = Some((client, self.now));
                    self.clients[client].believes[at][id] = self.now + CLIENT_LOCK_TTL_MS;
                }
            }
        }
        self.clients[client].renews_at = self.now + RENEW_INTERVAL_MS;
    }

    /// A rebalance gives a queue to another client. The old one gives its lock back, if it can.
    fn assign(&mut self, at: usize, id: usize, to: usize) {
        let from = std::mem::replace(&mut self.assigned[at][id], to);
        if from == to || !self.clients[from].up {
            return;
        }
        self.clients[from].believes[at][id] = 0;
        // The request is one-way, so it may be lost.
        if self.dice.below(4) > 0 {
            self.locks.give_back(GROUPS[at], &[queue(id)], &name(from));
            if self.granted[at][id].is_some_and(|(holder, _)| holder == from) {
                self.granted[at][id] = None;
            }
        }
    }

    fn step(&mut self) {
        let client = self.dice.below(CLIENT_COUNT as u64) as usize;
        match self.dice.below(21) {
            0..=9 => {
                self.now += self.dice.below(15_000) as i64;
                self.locks.run_due(Millis(self.now));
                for client in 0..CLIENT_COUNT {
                    if self.clients[client].up && self.clients[client].renews_at <= self.now {
                        self.renew(client);
                    }
                }
            }
            10..=13 => {
                let at = self.dice.below(GROUPS.len() as u64) as usize;
                let id = self.dice.below(QUEUE_COUNT as u64) as usize;
                self.assign(at, id, client);
                if self.clients[client].up {
                    self.renew(client);
                }
            }
            // The client is dead or disconnected. Its locks end by themselves.
            14 => self.clients[client].up = false,
            15..=16 => {
                // The client connects again. Locks belong to the client, not to the connection.
                self.clients[client].up = true;
                self.renew(client);
            }
            17 => {
                // The locks are only in memory.
                self.locks = QueueLocks::default();
                self.granted = Default::default();
                self.restarted = self.now;
            }
            18 => {
                // Another broker of the group takes over. It knows the holders of the locks, but
                // not their times.
                let holders = self.locks.snapshot();
                self.locks = QueueLocks::default();
                for (name, client) in &holders {
                    skua_protocol::sync::lock(&self.locks.0).set(name, Some(client));
                }
                self.locks.lead(Millis(self.now));
                for (at, group) in GROUPS.into_iter().enumerate() {
                    for id in 0..QUEUE_COUNT {
                        if let Some((_, renewed)) = &mut self.granted[at][id]
                            && holders.contains_key(&lock_name(group, &queue(id)))
                        {
                            *renewed = self.now;
                        }
                    }
                }
            }
            _ => {
                // Any client may ask at any time, even for queues that it should not have.
                let at = self.dice.below(GROUPS.len() as u64) as usize;
                self.locks.give_back(GROUPS[at], &[queue(0)], "stranger");
            }
        }
    }

    fn check(&self) {
        for (at, group) in GROUPS.into_iter().enumerate() {
            for id in 0..QUEUE_COUNT {
                let believe = |client: &&Client| client.believes[at][id] > self.now;
                let believers = self.clients.iter().filter(believe).count();
                let after_restart = self.now - self.restarted <= CLIENT_LOCK_TTL_MS;
                assert!(believers <= 1 || after_restart, "{believers} consume {id} of {group}");
            }
            let live = self.granted[at].iter().flatten();
            let live = live.into_iter().any(|(_, at)| self.now - at <= LOCK_TTL_MS);
            assert_eq!(self.locks.any_live(group, Millis(self.now)), live);
        }
    }

    /// If all clients are up, each has its queues after one lifetime of a lock.
    fn settle(&mut self) {
        for client in &mut self.clients {
            client.up = true;
        }
        for _ in 0..5 {
            self.now += RENEW_INTERVAL_MS;
            for client in 0..CLIENT_COUNT {
                self.renew(client);
            }
        }
        for at in 0..GROUPS.len() {
            for id in 0..QUEUE_COUNT {
                let holder = self.granted[at][id].map(|(holder, _)| holder);
                assert_eq!(holder, Some(self.assigned[at][id]));
            }
        }
        // When all clients are gone, no lock stays.
        let mut due = self.locks.run_due(Millis(self.now));
        while let Some(at) = due {
            assert!(at.0 > self.now, "it comes again at once");
            self.now = at.0;
            due = self.locks.run_due(at);
        }
        assert!(!GROUPS.into_iter().any(|group| self.locks.any_live(group, Millis(self.now))));
    }
}

fn run(seed: u64) {
    let mut world = LockSimulation::new(seed);
    for _ in 0..STEPS_PER_RUN {
        world.step();
        world.check();
    }
    world.settle();
}

#[test]
fn only_one_client_at_a_time_consumes_an_ordered_queue() {
    skua_seeds::each(SEED_COUNT, run);
}
