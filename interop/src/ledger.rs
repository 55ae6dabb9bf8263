//! Official producers and consumers that send and receive every kind of message, and the account of
//! what happened to these messages.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::{Client, Driver, Encoding, Event, Scene, check, wait_until};

/// A popped message that was not acknowledged comes again after a minute.
const LIMIT: Duration = Duration::from_secs(200);
/// The number of keys of ordered messages.
const KEYS: u32 = 8;

/// The number of ledgers that this process has started.
static RUNS: AtomicU32 = AtomicU32::new(0);

/// A kind of message. Each has its own topic, producer and consumer group, named like the kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    Plain,
    /// Sent with a selector, so that the client does not repeat a failed send.
    Ordered,
    /// With a delay level.
    Delayed,
    /// Half of them are committed only when the broker asks.
    Transactional,
    /// With a delivery time. Needs RocketMQ 5.
    Timed,
    /// Needs RocketMQ 5, and `mqadmin setConsumeMode` for its group.
    Popped,
    /// Plain messages. This is the only kind for the gRPC client.
    Grpc,
}

impl Traffic {
    pub const ALL: [Self; 6] =
        [Self::Plain, Self::Ordered, Self::Delayed, Self::Transactional, Self::Timed, Self::Popped];
    pub const OF_VERSION_4: [Self; 4] =
        [Self::Plain, Self::Ordered, Self::Delayed, Self::Transactional];

    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// How the clients are set up.
#[derive(Clone, Copy, Debug)]
pub struct Clients {
    pub client: Client,
    /// The clients keep RocketMQ's defaults. Otherwise they ask for routes every second, pop with
    /// an invisible time of 5 s, and wait 10 s for an answer, because tests share the machine.
    pub has_defaults: bool,
    pub account: Option<(&'static str, &'static str)>,
}

#[derive(Debug)]
pub struct Ledger {
    driver: Driver,
    kinds: Vec<Traffic>,
    /// Failed sends and pauses count from this time on. Lost messages always count.
    since: Instant,
}

impl Ledger {
    /// Starts the clients, and waits until messages of all kinds arrive. The topics must exist.
    pub fn start(scene: &Scene, namesrv: &str, clients: Clients, kinds: &[Traffic]) -> Self {
        let driver = |properties: &[String]| {
            Driver::start_configured(scene, clients.client, Encoding::Json, namesrv, properties)
        };
        Self::start_by(driver, clients, kinds)
    }

    /// Like [`start`](Self::start). `driver` starts the client with these system properties.
    pub fn start_by(
        driver: impl FnOnce(&[String]) -> Driver,
        clients: Clients,
        kinds: &[Traffic],
    ) -> Self {
        let (mut options, mut properties) = ("timeout=3000".to_owned(), Vec::new());
        if !clients.has_defaults {
            options = "timeout=10000 poll=1000 beat=1000 invisible=5000".to_owned();
            let keys = ["waitInterval=1000", "lockInterval=2000"];
            properties.extend(keys.map(|key| format!("rocketmq.client.rebalance.{key}")));
        }
        if let Some((user, secret)) = clients.account {
            options += &format!(" ak={user} sk={secret}");
        }
        let since = Instant::now();
        let mut driver = driver(&properties);
        // Messages of an earlier ledger must not count for this one.
        let run = RUNS.fetch_add(1, Ordering::Relaxed);
        for kind in kinds {
            let name = kind.name();
            let (producer, consumer, sends) = match kind {
                Traffic::Plain => ("producer", "concurrent", "size=500".to_owned()),
                Traffic::Ordered => ("producer", "orderly", format!("keys={KEYS}")),
                Traffic::Delayed => ("producer", "concurrent", "delay=2".to_owned()),
                Traffic::Transactional => ("transactor", "concurrent", String::new()),
                Traffic::Timed => ("producer", "concurrent", "timer=delay:4000".to_owned()),
                Traffic::Popped => ("producer", "pop", String::new()),
                Traffic::Grpc => ("producer", "push", String::new()),
            };
            driver.run(&format!(
                "{producer} {name} group={name}-p topic={name} answer=commit {options}"
            ));
            driver.run(&format!(
                "consumer {name}-c group={name} topic={name} kind={consumer} {options}"
            ));
            driver.run(&format!(
                "flood {name} topic={name} prefix={name}{run} threads=1 pause=50 {sends}"
            ));
        }
        let ledger = Self { driver, kinds: kinds.to_vec(), since };
        ledger.wait_for_new_messages();
        ledger
    }

    /// Starts the count again until messages of all kinds arrive without a failed send. A JVM that
    /// has just started can be too slow for a default client.
    pub fn warm_up(&mut self) {
        wait_until("a cluster that fails no send", LIMIT, || {
            if self.failed_sends().is_empty() {
                return Some(());
            }
            self.since = Instant::now();
            self.wait_for_new_messages();
            None
        });
    }

    /// Waits until a message of each kind has arrived that was sent after this call.
    fn wait_for_new_messages(&self) {
        let old = BTreeSet::from_iter(self.driver.events("sent").iter().map(body));
        for kind in &self.kinds {
            let consumer = format!("{}-c", kind.name());
            self.driver.wait(&format!("new messages at {consumer}"), |events| {
                let is_mine = |it: &&Event| it.word == "got" && it.get("by") == consumer;
                events.iter().rev().filter(is_mine).any(|got| !old.contains(got.get("body")))
            });
        }
    }

    /// The sends that have failed so far.
    pub fn failed_sends(&self) -> Vec<Event> {
        self.counted("lost")
    }

    fn counted(&self, word: &str) -> Vec<Event> {
        self.driver.events(word).into_iter().filter(|event| event.at >= self.since).collect()
    }

    /// Ends the sends, and waits for all acknowledged messages.
    ///
    /// # Panics
    /// If a message is lost, or if an ordered message has passed an earlier one of its key.
    pub fn close(mut self) -> Account {
        self.wait_for_new_messages();
        for kind in &self.kinds {
            self.driver.run(&format!("halt {}", kind.name()));
        }
        let sent = self.driver.events("sent");
        let missing = || {
            let got = BTreeSet::from_iter(self.driver.events("got").iter().map(body));
            Vec::from_iter(sent.iter().map(body).filter(|body| !got.contains(body)))
        };
        let began = Instant::now();
        let lost = wait_until("the end of the wait", LIMIT * 2, || {
            Some(missing()).filter(|missing| missing.is_empty() || began.elapsed() > LIMIT)
        });
        assert!(lost.is_empty(), "{} of {} messages are lost: {lost:?}", lost.len(), sent.len());

        let mut last = BTreeMap::new();
        for got in check::first_deliveries(&self.driver.got("ordered-c")) {
            let number = got.get("body").rsplit('-').next().and_then(|it| it.parse::<u32>().ok());
            let number = number.expect("the driver numbers its messages");
            let before = last.insert(number % KEYS, number);
            assert!(before < Some(number), "ordered message {number} came after {before:?}");
        }
        let got = self.driver.events("got");
        Account {
            sent: sent.len(),
            failed_sends: self.failed_sends(),
            duplicates: got.len() - check::first_deliveries(&got).len(),
            send_pause: longest_pause(&self.counted("sent")),
            receive_pause: longest_pause(&self.counted("got")),
        }
    }
}

fn body(event: &Event) -> String {
    event.get("body").to_owned()
}

/// The longest time between two events of one client, and that client.
fn longest_pause(events: &[Event]) -> (Duration, String) {
    let mut last = BTreeMap::new();
    let pauses = events.iter().filter_map(|event| {
        let by = event.get("by");
        Some((event.at - last.insert(by, event.at)?, by.to_owned()))
    });
    pauses.max().unwrap_or_default()
}

/// The result of a [`Ledger`] that has lost no message.
#[derive(Debug)]
pub struct Account {
    pub sent: usize,
    pub failed_sends: Vec<Event>,
    pub duplicates: usize,
    pub send_pause: (Duration, String),
    pub receive_pause: (Duration, String),
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent, duplicates, send_pause, receive_pause, .. } = self;
        write!(
            f,
            "{sent} acknowledged, 0 lost, {} failed sends, {duplicates} duplicates; the longest \
             pause of a producer {:.1?} ({}), of a consumer {:.1?} ({})",
            self.failed_sends.len(),
            send_pause.0,
            send_pause.1,
            receive_pause.0,
            receive_pause.1
        )
    }
}
