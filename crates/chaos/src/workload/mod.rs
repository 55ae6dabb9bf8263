//! The clients of a history. Each one is a thread that records its requests and their answers.

pub(crate) mod admin;
pub(crate) mod auditor;
pub(crate) mod hostile;
mod java;
mod pop;
mod producer;
mod pull;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use skua_checker::{Anomaly, EventKind, MessageId, MessageKind, Position};
use skua_protocol::record::Message;
use skua_protocol::request::{PULL_SUBSCRIPTION, PULL_SUSPEND, PullMessage};
use skua_protocol::{Command, RequestCode};
use skua_seeds::Random;

use crate::client::{Account, request};
use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::plan::{Feature, Profile};
use crate::run::RECOVERY_TIMEOUT_MS;
use crate::system::{retry, unix_ms};

/// The user of producers and consumers. It has rights only for names that begin with `app-`.
const TENANT: Account = ("app", "app-secret");
/// A user without any rights.
const STRANGER: Account = ("stranger", "stranger-secret");
const TOPIC: &str = "app-orders";
/// The history does not have the messages of this topic.
const PROBE_TOPIC: &str = "app-probes";
/// The number of queues of a topic in each replica set.
const QUEUES: i32 = 2;
const LARGE_BODY_LEN: usize = 1 << 20;
const PRODUCER_GROUP: &str = "app-producers";
const READER_GROUP: &str = "app-readers";
const PULL_GROUP: &str = "app-pull";
const POP_GROUP: &str = "app-pop";
const ORDERED_POP_GROUP: &str = "app-ordered";
const JAVA_GROUP: &str = "app-java";
pub(crate) const ORDERED_GROUPS: [&str; 3] = [PULL_GROUP, ORDERED_POP_GROUP, JAVA_GROUP];
const LONG_POLL_MS: i64 = 1000;

pub(crate) struct Workload {
    pub cluster: &'static Cluster,
    last_message: AtomicU32,
    has_stopped_writing: AtomicBool,
    /// For each transaction that is decided: true if it is committed.
    decisions: Mutex<BTreeMap<MessageId, bool>>,
    changes: Mutex<Vec<admin::Change>>,
}

impl Workload {
    /// Waits for the cluster, creates topics, groups and users, and starts the clients of the plan.
    pub(crate) fn start(cluster: &'static Cluster) -> Result<&'static Self, String> {
        let has = |feature| cluster.plan.has(feature);
        let driver = has(Feature::JavaClient).then(|| java::start_driver(cluster));
        retry(RECOVERY_TIMEOUT_MS, || cluster.check_health())?;
        cluster.replica_sets().try_for_each(|set| admin::set_up(cluster, set))?;
        // No fault may undo the setup, because nobody would repeat it.
        retry(RECOVERY_TIMEOUT_MS, || cluster.check_health())?;
        cluster.brokers().iter().for_each(|machine| machine.with_disk(Disk::sync));

        let (last_message, has_stopped_writing, decisions, changes) = Default::default();
        let workload: &Self = Box::leak(Box::new(Self {
            cluster,
            last_message,
            has_stopped_writing,
            decisions,
            changes,
        }));
        if let Some(driver) = driver {
            java::start(workload, driver)?;
        }
        for set in cluster.replica_sets() {
            pull::start(cluster, set);
            if has(Feature::Pops) {
                pop::start(cluster, set, POP_GROUP);
            }
            if has(Feature::OrderedPops) {
                pop::start(cluster, set, ORDERED_POP_GROUP);
            }
            auditor::start(cluster, set);
            producer::start(workload, set);
        }
        if has(Feature::MetadataChanges) {
            admin::start(workload);
        }
        if has(Feature::AccessControl) {
            hostile::start_intruder(workload);
        }
        if cluster.plan.profile == Profile::Long {
            auditor::measure_outages(workload);
        }
        Ok(workload)
    }

    pub(crate) fn stop_writing(&self) {
        self.has_stopped_writing.store(true, Ordering::Relaxed);
    }

    /// Like [`Cluster::repeat`], until [`stop_writing`](Self::stop_writing).
    fn repeat_writing(
        &'static self,
        pause_ms: u64,
        mut step: impl FnMut(&mut Random) + Send + 'static,
    ) {
        self.cluster.repeat(pause_ms, move |random| {
            if !self.has_stopped_writing.load(Ordering::Relaxed) {
                step(random);
            }
        });
    }

    /// Records that a new message is about to be sent.
    fn begin_send(&self, order_key: Option<i32>, kind: MessageKind) -> MessageId {
        let message = MessageId(self.last_message.fetch_add(1, Ordering::Relaxed) + 1);
        self.cluster.history.record(EventKind::Sends {
            message,
            topic: TOPIC.to_owned(),
            order_key,
            kind,
        });
        message
    }
}

#[derive(Clone, Copy)]
struct Queue {
    replica_set: usize,
    id: i32,
}

impl Queue {
    fn all(replica_set: usize) -> impl Iterator<Item = Self> {
        (0..QUEUES).map(move |id| Self { replica_set, id })
    }

    fn random(replica_set: usize, random: &mut Random) -> Self {
        Self { replica_set, id: random.below(QUEUES as u64) as i32 }
    }

    /// The queue id in the history. It is unique, because commits there have no broker name.
    fn key(self) -> i32 {
        self.replica_set as i32 * QUEUES + self.id
    }

    fn at(self, offset: i64) -> Position {
        Position { replica_set: self.replica_set as u8, queue: self.key(), offset }
    }
}

fn begin_group(cluster: &Cluster, group: &str) {
    cluster
        .history
        .record(EventKind::GroupBegins { group: group.to_owned(), topic: TOPIC.to_owned() });
}

/// A body is one word, `repeats` times. The word has the form that the Java driver can send too.
fn body_of(message: MessageId, repeats: usize) -> String {
    format!("{message}-{repeats}-0 ").repeat(repeats)
}

/// The message and the number of repeats that the start of a body names.
fn parse_word(body: &str) -> Option<(MessageId, usize)> {
    let mut parts = body.strip_prefix('m')?.split('-');
    Some((MessageId(parts.next()?.parse().ok()?), parts.next()?.parse().ok()?))
}

/// The messages in the answer to a pull or a pop. Reports all bytes that nobody has sent.
fn decode_messages(cluster: &Cluster, answer: &Command) -> Vec<(MessageId, Message)> {
    let report = |details| cluster.history.report(Anomaly::CorruptMessage, details);
    let messages = Message::decode_all(&answer.body).inspect_err(|error| report(error.to_string()));
    let identify = |message: Message| {
        let body = String::from_utf8_lossy(&message.body);
        let word = parse_word(&body).filter(|&(id, repeats)| body == body_of(id, repeats));
        if word.is_none() {
            report(format!("{body:.60}"));
        }
        Some((word?.0, message))
    };
    messages.into_iter().flatten().filter_map(identify).collect()
}

/// `properties` has the form `name:value name:value`.
fn send_request(topic: &str, queue: i32, sys_flag: i32, properties: &str, body: String) -> Command {
    let (now, properties) = (unix_ms(), properties.replace(':', "\u{1}").replace(' ', "\u{2}"));
    let fields = format!(
        "a={PRODUCER_GROUP}&b={topic}&c=TBW102&d=1&e={queue}&f={sys_flag}&g={now}&h=0&i={properties}"
    );
    request(RequestCode::SendMessageV2, &fields).with_body(body)
}

fn pull_request(group: &str, topic: &str, queue: i32, offset: i64, wait_ms: i64) -> Command {
    Command::request(&PullMessage {
        consumer_group: group.into(),
        topic: topic.into(),
        queue_id: queue,
        queue_offset: offset,
        max_msg_nums: 32,
        sys_flag: PULL_SUBSCRIPTION | if wait_ms > 0 { PULL_SUSPEND } else { 0 },
        subscription: Some("*".into()),
        suspend_timeout_millis: wait_ms,
        ..PullMessage::default()
    })
}
