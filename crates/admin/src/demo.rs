//! The traffic of `skua playground --demo`: a small shop, with some trouble to look at.
//!
//! Servers of a playground can be killed at any time. So a failure ends only the current round.

use std::sync::mpsc;
use std::time::Duration;

use serde_json::json;
use skua_cluster::client::consumer::Consumer;
use skua_cluster::client::producer::{NewMessage, Producer};
use skua_cluster::client::route::{self, RoutedQueue};
use skua_cluster::client::{self, RawClient};
use skua_cluster::failure::AdminError;
use skua_cluster::{time, topics};
use skua_protocol::body::{PERM_READ, PERM_WRITE, SubscriptionGroupConfig, TopicConfig};
use skua_protocol::names::{MESSAGE_TYPE, retry_topic};
use skua_protocol::properties::{KEYS, SHARDING_KEY};
use skua_protocol::record::Message;
use skua_protocol::request::{ConsumerSendMsgBack, HeartBeat, LockBatchMq};
use tokio::sync::oneshot;
use tokio::time::MissedTickBehavior;

const TRAFFIC_INTERVAL: Duration = Duration::from_secs(1);
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for the start, which may need an election.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
const QUEUES_PER_TOPIC: i32 = 2;
/// Messages that wait for the slow group at the start. The doctor warns above 10,000.
const INITIAL_BACKLOG: i64 = 12_000;
const BATCH_SIZE: i64 = 500;

struct DemoTopic {
    name: &'static str,
    kind: &'static str,
    /// The keys of its messages begin with this.
    noun: &'static str,
    tags: &'static [&'static str],
    per_round: f64,
}

const ORDERS_TOPIC: DemoTopic = DemoTopic {
    name: "orders",
    kind: "NORMAL",
    noun: "order",
    tags: &["web", "app"],
    per_round: 4.0,
};
const MAILS_TOPIC: DemoTopic = DemoTopic {
    name: "mails",
    kind: "NORMAL",
    noun: "mail",
    tags: &["receipt", "newsletter"],
    per_round: 2.0,
};
const PARCELS_TOPIC: DemoTopic = DemoTopic {
    name: "parcels",
    kind: "FIFO",
    noun: "parcel",
    tags: &["packed", "shipped", "delivered"],
    per_round: 1.5,
};
const CLICKS_TOPIC: DemoTopic = DemoTopic {
    name: "clicks",
    kind: "NORMAL",
    noun: "click",
    tags: &["product", "search"],
    per_round: 12.0,
};
const DEMO_TOPICS: [DemoTopic; 4] = [ORDERS_TOPIC, MAILS_TOPIC, PARCELS_TOPIC, CLICKS_TOPIC];

#[derive(Clone, Copy, PartialEq)]
enum ConsumerFault {
    None,
    /// It reads one message of each queue in a round.
    Slow,
    /// It gives up a few messages, but accepts them when they are sent again.
    DeadLetters,
    /// It consumes in order, and never finishes one message.
    Stuck,
}

const DEMO_GROUPS: [(&str, DemoTopic, ConsumerFault); 5] = [
    ("billing", ORDERS_TOPIC, ConsumerFault::None),
    ("search-index", ORDERS_TOPIC, ConsumerFault::None),
    ("mailer", MAILS_TOPIC, ConsumerFault::DeadLetters),
    ("shipping", PARCELS_TOPIC, ConsumerFault::Stuck),
    ("analytics", CLICKS_TOPIC, ConsumerFault::Slow),
];

/// The traffic ends when this is dropped.
pub struct DemoTraffic {
    _running: oneshot::Sender<()>,
}

impl DemoTraffic {
    /// Waits until the backlog is sent, so that it is no peak in the charts of the console.
    pub fn start(name_servers: Vec<String>) -> std::io::Result<Self> {
        let (running, stopped) = oneshot::channel();
        let (preparing, prepared) = mpsc::channel();
        std::thread::Builder::new().name("demo".into()).spawn(move || {
            crate::block_on(async {
                tokio::select! {
                    () = run(&name_servers, preparing) => {}
                    _ = stopped => {}
                }
                Ok::<_, AdminError>(())
            })
        })?;
        let _ = prepared.recv_timeout(STARTUP_TIMEOUT);
        Ok(Self { _running: running })
    }
}

async fn run(name_servers: &[String], preparing: mpsc::Sender<()>) {
    let connect = || RawClient::new(name_servers.to_vec(), RPC_TIMEOUT);
    let (shop, mut rounds) = (connect(), tokio::time::interval(TRAFFIC_INTERVAL));
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while prepare(&shop).await.is_err() {
        rounds.tick().await;
    }
    drop(preparing);
    // Each client has its own connections, as in a real shop.
    let clients = DEMO_GROUPS.map(|(group, topic, fault)| DemoConsumer {
        cluster: connect(),
        group,
        topic,
        fault,
    });
    let mut sent = [0, 0, 0, INITIAL_BACKLOG];
    for round in 0_u32.. {
        rounds.tick().await;
        let sends =
            DEMO_TOPICS.iter().zip(&mut sent).map(|(topic, sent)| topic.send(&shop, round, sent));
        client::all(sends).await;
        client::all(clients.iter().map(DemoConsumer::consume)).await;
    }
}

/// Creates the topics and groups that are missing. A second start keeps what the user has changed.
async fn prepare(cluster: &RawClient) -> Result<(), AdminError> {
    let brokers = Vec::from_iter(cluster.info().await?.broker_addr_table.into_values());
    brokers.first().ok_or_else(AdminError::no_broker)?;
    route::require_masters(&brokers)?;
    for addr in brokers.iter().filter_map(route::master_addr) {
        let known = cluster.topics(addr).await?.topic_config_table;
        for topic in DEMO_TOPICS.iter().filter(|topic| !known.contains_key(topic.name)) {
            let mut config = TopicConfig::new(topic.name, QUEUES_PER_TOPIC, PERM_READ | PERM_WRITE);
            config.attributes.insert(format!("+{MESSAGE_TYPE}"), topic.kind.to_owned());
            cluster.put_topic(addr, &config).await?;
        }
        let known = cluster.groups(addr).await?.subscription_group_table;
        for (name, ..) in DEMO_GROUPS.iter().filter(|(name, ..)| !known.contains_key(*name)) {
            cluster.put_group(addr, &SubscriptionGroupConfig::new(*name)).await?;
        }
    }
    topics::wait_for_route(cluster, CLICKS_TOPIC.name, brokers.len()).await;
    cluster.route(CLICKS_TOPIC.name).await?;
    let producer = Producer::new(cluster, CLICKS_TOPIC.name, "shop").await?;
    if Consumer::new(cluster, CLICKS_TOPIC.name, "*").max_offset(&producer.queues()[0]).await? == 0
    {
        for first in (0..INITIAL_BACKLOG).step_by(BATCH_SIZE as usize) {
            let batch =
                Vec::from_iter((first..first + BATCH_SIZE).map(|nth| CLICKS_TOPIC.message(nth)));
            producer.send_batch(&batch, None).await?;
        }
    }
    Ok(())
}

impl DemoTopic {
    fn message(&self, nth: i64) -> NewMessage {
        let steps = self.tags.len() as i64;
        let (tag, is_ordered) = (self.tags[(nth % steps) as usize], self.kind == "FIFO");
        let key = format!("{}-{}", self.noun, 1000 + if is_ordered { nth / steps } else { nth });
        let body =
            json!({"id": key, "event": tag, "customer": nth * 37 % 900, "at": time::now().0});
        let properties = is_ordered.then(|| (SHARDING_KEY.to_owned(), key.clone()));
        NewMessage {
            body: body.to_string().into(),
            tag: Some(tag.to_owned()),
            keys: Some(key),
            properties: properties.into_iter().collect(),
        }
    }

    async fn send(
        &self,
        cluster: &RawClient,
        round: u32,
        sent: &mut i64,
    ) -> Result<(), AdminError> {
        // A topic that the user has deleted stays deleted.
        cluster.route(self.name).await?;
        let producer = Producer::new(cluster, self.name, "shop").await?;
        let wave = 1.0 + 0.4 * (f64::from(round) / 20.0 + self.per_round).sin();
        for _ in 0..(self.per_round * wave).round() as u32 {
            let message = self.message(*sent);
            let queue = match message.properties.get(SHARDING_KEY) {
                Some(group) => Some(producer.queue_of(group).await?),
                None => None,
            };
            producer.send(&message, queue).await?;
            *sent += 1;
        }
        Ok(())
    }
}

struct DemoConsumer {
    cluster: RawClient,
    group: &'static str,
    topic: DemoTopic,
    fault: ConsumerFault,
}

impl DemoConsumer {
    async fn consume(&self) -> Result<(), AdminError> {
        let Self { cluster, group, .. } = self;
        let (id, topics) =
            (format!("{group}@demo"), [self.topic.name.to_owned(), retry_topic(group)]);
        let filters = topics.each_ref().map(|topic| json!({"topic": topic, "subString": "*"}));
        let beat = json!({"clientID": id, "consumerDataSet": [{"groupName": group,
            "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "subscriptionDataSet": filters}]});
        for addr in route::broker_addrs(&cluster.route(self.topic.name).await?) {
            // The other brokers may still work.
            let _ = cluster.broker_with(&addr, &HeartBeat {}, beat.to_string()).await;
        }
        for topic in &topics {
            let queues = route::readable(&cluster.route(topic).await?);
            client::all(queues.iter().map(|queue| self.read(&id, topic, queue))).await;
        }
        Ok(())
    }

    /// Starts at the group's offset each time, so that a reset or a skip has its effect.
    async fn read(&self, id: &str, topic: &str, queue: &RoutedQueue) -> Result<(), AdminError> {
        let Self { cluster, group, fault, .. } = self;
        if *fault == ConsumerFault::Stuck {
            let queues =
                [json!({"topic": topic, "brokerName": queue.broker_name, "queueId": queue.id})];
            let lock = json!({"consumerGroup": group, "clientId": id, "mqSet": queues});
            cluster.broker_with(&queue.addr, &LockBatchMq {}, lock.to_string()).await?;
        }
        let consumer = Consumer::new(cluster, topic, "*").in_group(Some(group));
        let count = if *fault == ConsumerFault::Slow { 1 } else { 32 };
        let pulled = consumer.pull(queue, consumer.committed(queue).await?, count, None).await?;
        let mut next = pulled.next_offset;
        for message in
            pulled.messages.iter().filter(|it| topic == self.topic.name && self.fails(it))
        {
            if *fault == ConsumerFault::Stuck {
                next = message.queue_offset;
                break;
            }
            let (offset, group) = (message.physical_offset, (*group).into());
            let back = ConsumerSendMsgBack { offset, group, delay_level: -1, ..<_>::default() };
            cluster.broker(&queue.addr, &back).await?;
        }
        consumer.commit(queue, next).await
    }

    fn fails(&self, message: &Message) -> bool {
        let key = message.property(KEYS).unwrap_or_default();
        match self.fault {
            ConsumerFault::DeadLetters => {
                key.ends_with("003") || key.ends_with("007") || key.ends_with("11")
            }
            ConsumerFault::Stuck => key == "parcel-1001" && message.tags() == Some("shipped"),
            ConsumerFault::None | ConsumerFault::Slow => false,
        }
    }
}
