//! Clients that subscribe, leave, fall silent and come back at random. Each subscriber must get the
//! messages that exist, and an exclusive lite topic must have one client.
//!
//! `SEED=n` runs one seed, `SEEDS=n` runs that many. See `skua_seeds`.

use std::cell::RefCell;

use skua_seeds::Random;

use super::*;
use crate::lite::queue_name;
use crate::test_peer::TestPeer;

const SEED_COUNT: u64 = 3000;
const STEPS: usize = 40;
const LITES: usize = 5;
/// A plain group, an exclusive group, and a wildcard group.
const GROUPS: [&str; 3] = ["plain", "exclusive", "wild"];
const PARENT: &str = "P";
static HOLDER: QuotaOwner =
    QuotaOwner::Address(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST));

#[derive(Default)]
struct Store {
    max: [i64; LITES],
    committed: RefCell<HashMap<(String, String), i64>>,
}

fn queue(id: usize) -> Name {
    queue_name(PARENT, &format!("lite-{id}")).expect("two names").into()
}

fn id_of(queue: &str) -> usize {
    queue.rsplit('-').next().and_then(|id| id.parse().ok()).expect("a number")
}

impl BrokerView for Store {
    fn group(&self, group: &str) -> GroupAttributes {
        GroupAttributes {
            bound: Some(PARENT.into()),
            wildcard: group == "wild",
            exclusive: group == "exclusive",
            reset_when_excluded: false,
            reset_on_leave: false,
            // A small limit, so that clients often reach it.
            events_max: 2,
        }
    }

    fn max_offset(&self, queue: &str) -> i64 {
        self.max[id_of(queue)]
    }

    fn committed(&self, group: &str, queue: &str) -> i64 {
        let committed = self.committed.borrow();
        committed.get(&(group.to_owned(), queue.to_owned())).copied().unwrap_or(-1)
    }

    fn queues_of(&self, _parent: &str) -> Vec<String> {
        (0..LITES).filter(|&id| self.max[id] > 0).map(|id| queue(id).to_string()).collect()
    }

    fn is_loaded(&self, _: &str) -> bool {
        true
    }

    fn now(&self) -> Millis {
        Millis(0)
    }
}

fn rules() -> LiteOptions {
    LiteOptions {
        by_events: true,
        subscriptions_max: 100,
        clients_max: 1000,
        // A small limit, so that some lite topics are deferred.
        inline_subscribers_max: 3,
        scan_every_ms: 10_000,
        again_after_ms: 10_000,
        wildcard_again_after_ms: 10_000,
        subscriptions_checked_every_ms: 120_000,
        subscription_ttl_ms: 600_000,
    }
}

struct World {
    dice: Random,
    store: Store,
    clients: LiteClients,
    now: i64,
}

/// Each group has two clients. Clients of different groups have the same ids.
fn client(at: usize) -> (String, &'static str) {
    (format!("client-{}", at / GROUPS.len()), GROUPS[at % GROUPS.len()])
}

const CLIENTS: usize = 2 * GROUPS.len();

impl World {
    fn with<T>(&mut self, change: impl FnOnce(&mut LiteClients, &mut ChangeContext<'_>) -> T) -> T {
        let rules = rules();
        let now = Millis(self.now);
        let mut at = ChangeContext { broker: &self.store, rules: &rules, effects: Vec::new(), now };
        change(&mut self.clients, &mut at)
    }

    fn some_queues(&mut self) -> Vec<Name> {
        (0..LITES).filter(|_| self.dice.below(2) == 0).map(queue).collect()
    }

    /// The client takes all its events, and reads all their messages.
    fn pop(&mut self, at: usize) {
        let (client, group) = client(at);
        let now = Millis(self.now);
        while let Some(queue) = self.clients.next_event(&client, group, now) {
            let max = self.store.max_offset(&queue);
            let key = (group.to_owned(), queue.to_string());
            self.store.committed.borrow_mut().insert(key, max);
        }
    }

    fn renew(&mut self, at: usize, queues: Vec<Name>) {
        let (client, group) = client(at);
        let of = Subscriber { client: &client, group, parent: PARENT, holder: &HOLDER };
        self.with(|clients, at| clients.replace(of, queues, at)).expect("few queues");
    }

    fn step(&mut self) {
        let at = self.dice.below(CLIENTS as u64) as usize;
        let (client, group) = client(at);
        let of = Subscriber { client: &client, group, parent: PARENT, holder: &HOLDER };
        match self.dice.below(12) {
            0..=3 => {
                let id = self.dice.below(LITES as u64) as usize;
                self.store.max[id] += 1;
                self.with(|clients, at| clients.dispatch(None, &queue(id), None, at));
            }
            4..=5 => self.pop(at),
            6 => {
                let queues = self.some_queues();
                let added =
                    self.with(|clients, at| clients.add(of, queues, StartPosition::Stay, at));
                assert_eq!(added.is_err(), group == "wild");
            }
            7 => {
                let queues = self.some_queues();
                // Replacing a whole subscription excludes nobody. Java does the same.
                if group != "exclusive" {
                    self.renew(at, queues);
                }
            }
            8 => {
                let queues = self.some_queues();
                self.with(|clients, at| clients.remove(of, &queues, at));
            }
            9 => self.with(|clients, at| clients.remove_client(&client, group, at)),
            _ => {
                self.now += self.dice.below(30_000) as i64;
                self.with(|clients, at| clients.run_due(Millis(0), at));
            }
        }
    }

    fn check(&self) {
        let by_client: usize = self.clients.subscriptions.values().map(|s| s.queues.len()).sum();
        let by_queue: usize = self.clients.members.values().map(BTreeSet::len).sum();
        assert_eq!((by_client, by_queue), (self.clients.pairs, self.clients.pairs));
        for (queue, members) in &self.clients.members {
            let exclusive = members.iter().filter(|(_, group)| &**group == "exclusive").count();
            assert!(exclusive <= 1, "{exclusive} clients have {queue}");
        }
        assert!(!self.clients.events.values().any(LiteEventQueue::are_too_many));
        // Nothing outlives what counts for it.
        let LiteClients { subscriptions, members, wildcards, events, unresponsive, .. } =
            &self.clients;
        let has_wildcard = members.contains_key(&wildcard_mark(PARENT, "wild"));
        assert_eq!(!wildcards.is_empty(), has_wildcard);
        let LiteClients { rounds, scheduled, deferred, clients, peers, .. } = &self.clients;
        assert!(scheduled.keys().all(|round| match round {
            DispatchTarget::Client(client) => subscriptions.contains_key(client),
            DispatchTarget::Wildcard { .. } => has_wildcard,
        }));
        let due = deferred.tasks().filter(|it| matches!(it, DeferredTask::Round(_))).count();
        assert_eq!(rounds.len() + due, scheduled.len());
        let known = subscriptions.keys().chain(events.keys()).chain(unresponsive.keys());
        let known = BTreeSet::from_iter(known.chain(peers.keys()));
        assert!(clients.taken_and_own(&HOLDER).0 >= known.len() as u64);
    }

    /// If all clients ask for their events, no message stays.
    fn settle(&mut self) {
        for _ in 0..60 {
            for at in 0..CLIENTS {
                self.pop(at);
            }
            self.now += 5_000;
            self.with(|clients, at| clients.run_due(Millis(0), at));
        }
        for (name, members) in &self.clients.members {
            for (_, group) in members {
                let queues: Vec<String> = if name.contains(WILDCARD_SEPARATOR) {
                    self.store.queues_of(PARENT)
                } else {
                    vec![name.to_string()]
                };
                for queue in queues {
                    let (max, committed) =
                        (self.store.max_offset(&queue), self.store.committed(group, &queue));
                    assert!(committed >= max || max == 0, "{group} lacks of {queue}");
                }
            }
        }
    }
}

fn run(seed: u64) {
    let mut world = World {
        dice: Random(seed),
        store: Store::default(),
        clients: LiteClients::default(),
        now: 1_700_000_000_000,
    };
    for _ in 0..STEPS {
        world.step();
        world.check();
    }
    world.settle();
}

#[test]
fn subscribers_get_all_messages_of_their_lite_topics() {
    skua_seeds::each(SEED_COUNT, run);
}

#[test]
fn the_events_of_wildcard_clients_count_for_their_user() {
    let store = Store { max: [1; LITES], ..Store::default() };
    let (rules, mut clients) =
        (LiteOptions { subscriptions_max: 3, ..rules() }, LiteClients::default());
    let mut at =
        ChangeContext { broker: &store, rules: &rules, effects: Vec::new(), now: Millis(0) };
    for client in ["a", "b"] {
        let of = Subscriber { client, group: "wild", parent: PARENT, holder: &HOLDER };
        clients.replace(of, Vec::new(), &mut at).expect("two pairs");
    }
    clients.round_of_group("wild", &mut at);
    let events =
        |client| std::iter::from_fn(|| clients.next_event(client, "wild", Millis(0))).count();
    assert_eq!(["a", "b"].map(events).iter().sum::<usize>(), 3);
}

#[test]
fn an_exclusive_lite_topic_goes_to_the_last_subscriber_and_the_former_is_notified() {
    let store = Store::default();
    let rules = rules();
    let mut at =
        ChangeContext { broker: &store, rules: &rules, effects: Vec::new(), now: Millis(1) };
    let mut clients = LiteClients::default();
    for client in ["one", "two"] {
        let of = Subscriber { client, group: "exclusive", parent: PARENT, holder: &HOLDER };
        clients.connect(client, "exclusive", TestPeer::new(1));
        clients.add(of, vec![queue(0)], StartPosition::Stay, &mut at).expect("few");
    }
    assert_eq!(clients.members(&queue(0)), [("two".into(), "exclusive".into())]);
    let told = at.effects.iter().filter_map(|effect| match effect {
        LiteEffect::NotifyExcluded { client, .. } => Some(&**client),
        _ => None,
    });
    assert_eq!(told.collect::<Vec<_>>(), ["one"]);
}

#[test]
fn events_of_an_expired_subscription_go_to_another_client() {
    let store = Store { max: [1; LITES], ..Store::default() };
    let rules = rules();
    let mut at =
        ChangeContext { broker: &store, rules: &rules, effects: Vec::new(), now: Millis(1) };
    let mut clients = LiteClients::default();
    let subscriber =
        |client| Subscriber { client, group: "plain", parent: PARENT, holder: &HOLDER };
    clients.replace(subscriber("gone"), vec![queue(0)], &mut at).expect("one queue");
    assert!(clients.has_event("gone", "plain"));
    for _ in 0..8 {
        at.now = at.now.plus(100_000);
        clients.replace(subscriber("here"), vec![queue(0)], &mut at).expect("one queue");
        clients.run_due(Millis(0), &mut at);
    }
    assert_eq!(clients.members(&queue(0)), [("here".into(), "plain".into())]);
    assert_eq!(clients.next_event("here", "plain", at.now), Some(queue(0)));
}
