//! Lets months pass for a broker with an object store, while an operator changes its retention times.
//!
//! After each step, the backup must catch up. At the end, a restore to a recent moment must have all
//! messages that were to be kept at that moment.

use std::rc::Rc;

use anyhow::{Context, ensure};
use skua_checker::EventKind;
use skua_protocol::record::Message;
use skua_protocol::{Command, Millis, RequestCode};

use crate::bucket::{BucketHealth, ObjectStore};
use crate::client::admin::topic_creation;
use crate::client::{Client, producer};
use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::scenario::{message, pull, request};
use crate::tiered::{WAIT_TIMEOUT_MS, until_copied};

const TOPIC: &str = "Kept";
const HOUR_MS: i64 = 3_600_000;
/// `object-store.md` gives an operator this long to notice a mistake.
const GRACE_MS: i64 = 4 * 24 * HOUR_MS;
/// The hours of a key or an attribute. 0 means that it is not set.
const RETENTION_HOURS: [i64; 5] = [0, 1, 1, 48, 8760];

#[derive(Clone, Copy, Debug)]
enum Step {
    Traffic,
    TimePasses,
    BrokerRetention,
    TopicRetention,
    TopicDeletion,
    /// Traffic, while the bucket takes new objects but has this fault.
    Degraded(BucketHealth),
    /// A restore makes a new broker, while the old one runs and cannot reach the bucket. It reaches the bucket
    /// again when the clocks have gone on.
    Replacement,
}

#[derive(Clone)]
struct KeptMessage {
    body: String,
    stored: Millis,
    /// The shortest retention time that it has ever had.
    keep_ms: i64,
}

/// The settings and the messages of the topic at one moment.
#[derive(Clone, Default)]
struct Expectation {
    time: Millis,
    broker_hours: i64,
    topic_hours: i64,
    messages: Vec<KeptMessage>,
}

pub(crate) struct RetentionCheck {
    cluster: Rc<Cluster>,
    broker: Rc<Machine>,
    bucket: Rc<ObjectStore>,
    client: Rc<Client>,
    /// The brokers that restores have replaced. They keep running.
    replaced: Vec<Rc<Machine>>,
    now: Expectation,
}

impl RetentionCheck {
    pub(crate) fn new(cluster: &Rc<Cluster>, broker: Rc<Machine>, bucket: Rc<ObjectStore>) -> Self {
        let client = Client::new(&cluster.route.to(broker.addr()));
        let (replaced, now) = Default::default();
        Self { cluster: cluster.clone(), broker, bucket, client, replaced, now }
    }

    pub(crate) async fn run(mut self) -> anyhow::Result<()> {
        use {BucketHealth::*, Step::*};
        let world = self.cluster.world().clone();
        let mut kinds = vec![
            BrokerRetention,
            TopicRetention,
            TopicDeletion,
            Degraded(Slow),
            Degraded(Archived),
            Replacement,
        ];
        kinds.retain(|step| world.one_in(if matches!(step, Degraded(_)) { 4 } else { 2 }));
        kinds.extend([Traffic, TimePasses, TimePasses, BrokerRetention]);
        let mut moments = Vec::new();
        for step in [Traffic].into_iter().chain((0..8).map(|_| world.pick(&kinds))) {
            world.fork(self.take(step)).await.with_context(|| format!("at the step {step:?}"))?;
            moments.push(self.now.clone());
            let deleters = self.bucket.deleters.borrow();
            let old = self.replaced.iter().find(|it| deleters.contains(&it.host.ip));
            ensure!(old.is_none(), "a replaced broker has deleted objects at the step {step:?}");
        }
        moments.retain(|moment| self.now.time.since(moment.time) < GRACE_MS);
        self.restore(world.pick(&moments)).await.context("after months")
    }

    async fn call(&self, request: Command) -> anyhow::Result<()> {
        let answer = self.client.link.call(request, 30_000).await.ok().context("no answer")?;
        ensure!(answer.code == 0, "a request is refused: {:?}", answer.remark);
        Ok(())
    }

    async fn start_with(&self, hours: i64) -> anyhow::Result<()> {
        let keys =
            [("tieredStoreFileReservedTime", &*hours.to_string()), ("pauseAfterLossMillis", "0")];
        self.broker.set_keys(&keys);
        self.broker.start();
        let runs = async {
            while self.broker.running().is_none() {
                self.client.world.sleep(100).await;
            }
        };
        self.client.world.within(WAIT_TIMEOUT_MS, runs).await.context("the broker does not start")
    }

    async fn take(&mut self, step: Step) -> anyhow::Result<()> {
        let world = self.cluster.world().clone();
        let hours = world.pick(&RETENTION_HOURS);
        match step {
            Step::Traffic | Step::Degraded(_) => {
                if let Step::Degraded(health) = step {
                    self.bucket.health.set(health);
                }
                let stored = self.broker.host.now();
                let body = stored.0.to_string();
                self.call(message(TOPIC, 0, body.clone(), "")).await?;
                self.now.messages.push(KeptMessage { body, stored, keep_ms: i64::MAX });
                producer::send_bulk(&self.client, 16, world.pick(&[100, 5000])).await;
            }
            Step::TimePasses => {
                self.bucket
                    .clock_error_ms
                    .update(|ms| ms + world.pick(&[2, 70, 120, 2400]) * HOUR_MS);
                for broker in self.replaced.iter().chain([&self.broker]) {
                    broker.set_clock_error(self.bucket.clock_error_ms.get());
                }
                self.bucket.cut_off.take();
            }
            Step::Replacement => {
                let new = self.cluster.servers.spare();
                new.set_keys(&[(
                    "tieredStoreUrl",
                    &self.broker.key("tieredStoreUrl").unwrap_or_default(),
                )]);
                new.set_clock_error(self.bucket.clock_error_ms.get());
                self.bucket.cut_off.borrow_mut().insert(self.broker.host.ip);
                new.restore_backup(None, None).await?;
                self.bucket.deleters.take();
                self.client = Client::new(&self.cluster.route.to(new.addr()));
                self.replaced.push(std::mem::replace(&mut self.broker, new));
                self.start_with(self.now.broker_hours).await?;
            }
            Step::BrokerRetention => {
                self.broker.stop_or_kill().await;
                self.now.broker_hours = hours;
                self.start_with(hours).await?;
            }
            Step::TopicRetention => {
                let mut change = topic_creation(TOPIC, 1);
                self.now.topic_hours = hours.max(1);
                change.fields.set("attributes", format!("+reserve.time={}", hours.max(1)));
                self.call(change).await?;
            }
            Step::TopicDeletion => {
                self.call(request(RequestCode::DeleteTopicInBroker, &format!("topic={TOPIC}")))
                    .await?;
                (self.now.topic_hours, self.now.messages) = (0, Vec::new());
            }
        }
        let Expectation { broker_hours, topic_hours, .. } = self.now;
        let ahead = self.bucket.clock_error_ms.get() / HOUR_MS;
        self.cluster.note(EventKind::Note(format!(
            "the step {step:?} at hour {ahead}: the broker keeps {broker_hours} h, the topic {topic_hours} h"
        )));
        if let Some(hours) = [topic_hours, broker_hours].into_iter().find(|hours| *hours > 0) {
            self.now
                .messages
                .iter_mut()
                .for_each(|it| it.keep_ms = it.keep_ms.min(hours * HOUR_MS));
        }
        // The cleaner needs some rounds.
        world.sleep(4000).await;
        self.now.time = self.broker.host.now();
        until_copied(&self.broker).await?;
        self.bucket.health.set(BucketHealth::Good);
        world.sleep(10).await;
        Ok(())
    }

    async fn restore(&self, mut moment: Expectation) -> anyhow::Result<()> {
        let end_of_check = self.now.time.plus(WAIT_TIMEOUT_MS);
        moment.messages.retain(|it| end_of_check.since(it.stored) < it.keep_ms);
        let is_newest = moment.time == self.now.time;
        if moment.messages.is_empty() && !is_newest {
            return Ok(());
        }
        self.broker.lose_store();
        let (generations, faults) = self.broker.verify_backup().await;
        ensure!(faults.is_empty(), "{faults:?}");
        // The operator would have to choose.
        if generations > 1 {
            return Ok(());
        }
        if let Ok(oldest) = self.broker.backup().await?.oldest_moment(0).await? {
            let restored = self.broker.restore_backup(None, Some(oldest)).await;
            // After the days of grace, a restore names the messages of a topic whose time became shorter.
            if !restored.as_ref().is_err_and(|it| it.to_string().contains("have expired since")) {
                restored.with_context(|| format!("`list` offers {oldest:?}"))?;
            }
            self.broker.lose_store();
        }
        self.broker.restore_backup(None, (!is_newest).then_some(moment.time)).await?;
        self.start_with(moment.broker_hours).await?;
        let mut offset = 0;
        // A broker that may act for its master asks the others for 10 s first.
        for _ in 0..40 {
            let answer = self.client.link.call(pull(TOPIC, 0, offset), 30_000).await;
            let answer = answer.ok().context("no answer")?;
            let found = Message::decode_all(&answer.body).unwrap_or_default();
            moment.messages.retain(|kept| found.iter().all(|it| it.body != kept.body));
            if moment.messages.is_empty() {
                return Ok(());
            }
            offset = answer.fields.get("nextBeginOffset").map_or(Ok(offset), str::parse)?;
            self.client.world.sleep(500).await;
        }
        anyhow::bail!("the restore succeeds, but lacks {} kept messages", moment.messages.len())
    }
}
