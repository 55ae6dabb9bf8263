//! A tenant who uses the rarer features on topics of its own, and who makes mistakes.
//!
//! The checker judges the messages of [`CHECKED_TOPICS`]. All other requests must only do no harm.

use std::net::SocketAddr;
use std::rc::Rc;

use serde_json::json;
use skua_checker::{Anomaly, EventKind, MessageId, MessageKind, SendOutcome};
use skua_grpc::proto::{FilterExpression, FilterType, ReceiveMessageRequest};
use skua_protocol::body::ConsumeType;
use skua_protocol::record::{
    FLAG_COMPRESSED, FLAG_COMPRESSION_ZSTD, FLAG_INNER_BATCH, FLAG_TRANSACTION_PREPARED, Message,
};
use skua_protocol::{Command, RequestCode as Code, ResponseCode};

use super::admin::topic_creation;
use super::producer::MessageIdGenerator;
use super::{Client, TIMEOUT_MS, body_of, grpc};
use crate::scenario::{message, pull, request};
use crate::wire::{IGNORED_REPLY, REFUSED_REPLY};

/// The keys that switch the tenant's features on.
pub(crate) const TENANT_CONF: &str = "\
enableLmq=true
enableMultiDispatch=true
enablePropertyFilter=true
recallMessageEnable=true
compactionScheduleInternal=1500
minLiteTTl=1000
liteTtlCheckInterval=1000
";

const COMPACTED_TOPIC: &str = "Compacted";
const BATCH_TOPIC: &str = "Batches";
const LITE_PARENT_TOPIC: &str = "Lites";
const FILTERED_TOPIC: &str = "Filtered";
pub(crate) const CHECKED_TOPICS: [&str; 4] =
    [COMPACTED_TOPIC, BATCH_TOPIC, LITE_PARENT_TOPIC, FILTERED_TOPIC];
/// The messages of this topic may be lost or repeated.
pub(crate) const SCRATCH_TOPIC: &str = "Scratch";
const GROUP: &str = "GTenant";
const LITE_GROUP: &str = "GLite";

#[derive(Clone, Copy)]
enum Activity {
    Compaction,
    Batches,
    LiteTopics,
    Filters,
    Timers,
    Transactions,
    Retries,
    Pops,
    Replies,
    Administration,
}

pub(crate) struct Tenant {
    pub client: Rc<Client>,
    pub numbers: MessageIdGenerator,
    pub name_servers: Vec<SocketAddr>,
    /// A client of the proxy, if there is one.
    pub grpc: Option<Rc<Client>>,
}

impl Tenant {
    /// Repeats a random subset of all activities while `goes_on` returns true.
    pub(crate) async fn run(self, pause_ms_max: i64, goes_on: impl Fn() -> bool) {
        use Activity::*;
        let world = &self.client.world;
        let mut activities = vec![
            Compaction,
            Batches,
            LiteTopics,
            Filters,
            Transactions,
            Retries,
            Pops,
            Replies,
            Administration,
        ];
        activities.retain(|_| world.one_in(2));
        activities.push(Timers);
        while goes_on() {
            match world.pick(&activities) {
                Compaction => self.use_compaction().await,
                Batches => self.use_batches().await,
                LiteTopics => self.use_lite_topics().await,
                Filters => self.use_filters().await,
                Timers => self.use_timers().await,
                Transactions => self.leave_transaction_open().await,
                Retries => self.send_back().await,
                Pops => self.pop_and_forget().await,
                Replies => self.reply_in_vain().await,
                Administration => self.administer().await,
            };
            world.sleep(world.between(1, pause_ms_max)).await;
        }
    }

    /// The answer to a request, if it is a success.
    async fn call(&self, request: Command) -> Option<Command> {
        self.client.link.call(request, TIMEOUT_MS).await.ok().filter(|answer| answer.code == 0)
    }

    /// Sends a message that the checker follows. Creates its topic for the next one, if that is missing.
    async fn send(&self, topic: &str, id: MessageId, properties: &str) -> Option<()> {
        let Client { history, link, .. } = &*self.client;
        let mut send = message(topic, 0, body_of(id), properties);
        // Without a default topic, no send creates this one without its attributes.
        send.fields.set("c", topic);
        if topic == BATCH_TOPIC {
            send = with_flag(send, FLAG_INNER_BATCH);
        }
        let kind = MessageKind::Plain;
        history.note(EventKind::Sends {
            message: id,
            topic: topic.to_owned(),
            order_key: None,
            kind,
        });
        let answer = link.call(send, TIMEOUT_MS).await.ok()?;
        if answer.code == 0 {
            history.note(EventKind::Acknowledged { message: id, position: None });
            return Some(());
        }
        let (outcome, why) =
            (SendOutcome::of_code(answer.code), answer.remark.unwrap_or_default().to_string());
        history.note(EventKind::NotAcknowledged { message: id, outcome, why });
        if answer.code == ResponseCode::TopicNotExist as i32 {
            let attributes = match topic {
                COMPACTED_TOPIC => "+cleanup.policy=COMPACTION",
                BATCH_TOPIC => "+queue.type=BatchCQ",
                LITE_PARENT_TOPIC => "+message.type=LITE,+lite.topic.expiration=1",
                _ => "",
            };
            let mut creation = topic_creation(topic, 1);
            creation.fields.set("attributes", attributes);
            self.call(creation).await;
        }
        None
    }

    async fn read(&self, topic: &str) -> Option<Vec<Message>> {
        let offset = self.client.world.below(4) as usize;
        Message::decode_all(&self.call(pull(topic, 0, offset)).await?.body).ok()
    }

    /// Both sends have the same key and body, so the compaction must keep one of them.
    async fn use_compaction(&self) -> Option<()> {
        let id = self.numbers.next();
        for _ in 0..2 {
            self.send(COMPACTED_TOPIC, id, &format!("KEYS={id}")).await;
        }
        self.read(COMPACTED_TOPIC).await.map(drop)
    }

    async fn use_batches(&self) -> Option<()> {
        let count = self.client.world.between(1, 5);
        self.send(BATCH_TOPIC, self.numbers.next(), &format!("INNER_NUM={count}")).await;
        self.read(BATCH_TOPIC).await.map(drop)
    }

    async fn use_lite_topics(&self) -> Option<()> {
        let (world, client_id) = (&self.client.world, self.client.id());
        let name = format!("lite{}", world.below(4));
        self.send(LITE_PARENT_TOPIC, self.numbers.next(), &format!("__LITE_TOPIC={name}")).await;
        let subscriptions = json!({ "subscriptionSet": [{
            "action": "PARTIAL_ADD", "clientId": client_id, "group": LITE_GROUP,
            "topic": LITE_PARENT_TOPIC, "liteTopicSet": [name],
            "offsetOption": { "type": "OFFSET", "value": world.pick(&[0, 0, 1000]) },
        }] });
        self.call(request(Code::LiteSubscriptionCtl, "").with_body(subscriptions.to_string()))
            .await;
        let fields = format!(
            "clientId={client_id} consumerGroup={LITE_GROUP} topic={LITE_PARENT_TOPIC} maxMsgNum=4 \
             invisibleTime=1000 pollTime=0 bornTime=0"
        );
        if self.call(request(Code::PopLiteMessage, &fields)).await.is_none() {
            let group = json!({ "groupName": LITE_GROUP, "attributes": { "+lite.bind.topic": LITE_PARENT_TOPIC } });
            self.call(
                request(Code::UpdateAndCreateSubscriptionGroup, "").with_body(group.to_string()),
            )
            .await;
        }
        self.call(request(Code::GetParentTopicInfo, &fields)).await.map(drop)
    }

    async fn use_filters(&self) -> Option<()> {
        const FILTER: &str = "color = 'red'";
        let (client, world) = (&self.client, &self.client.world);
        let color = world.pick(&["color=red", "color=blue"]);
        self.send(FILTERED_TOPIC, self.numbers.next(), color).await;
        let topics = [FILTERED_TOPIC.to_owned()];
        let mut heartbeat =
            client.heartbeat_of_consumer(GROUP, ConsumeType::Passively, &topics, world.now());
        for subscription in &mut heartbeat.consumer_data_set[0].subscription_data_set {
            (subscription.expression_type, subscription.sub_string) =
                ("SQL92".into(), FILTER.into());
        }
        // Two instances in one process can share a connection.
        heartbeat.client_id += world.pick(&["", "", "-second"]);
        client.beat(&heartbeat).await;
        let mut asked = pull(FILTERED_TOPIC, 0, 0);
        asked.fields.set("expressionType", "SQL92");
        asked.fields.set("subscription", FILTER);
        let messages = Message::decode_all(&self.call(asked).await?.body).ok()?;
        if messages.iter().any(|message| message.property("color") != Some("red")) {
            client
                .history
                .report(Anomaly::AbortedRead, "a message has passed a filter that excludes it");
        }
        Some(())
    }

    async fn use_timers(&self) -> Option<()> {
        let world = &self.client.world;
        let ms = world.pick(&[1500, 3000, 5000, 20_000, 86_400_000]);
        let properties = format!("TIMER_DELAY_MS={ms} UNIQ_KEY={:032X}", self.numbers.next().0);
        let answer = self.call(message(SCRATCH_TOPIC, 0, "timer", &properties)).await?;
        let handle = answer.fields.get("recallHandle").filter(|_| world.one_in(3))?;
        world.pause(world.between(0, 500)).await;
        let fields = format!("topic={SCRATCH_TOPIC} recallHandle={handle}");
        self.call(request(Code::RecallMessage, &fields)).await.map(drop)
    }

    async fn leave_transaction_open(&self) -> Option<()> {
        let properties = self.client.world.pick(&["TRAN_MSG=true", "TRAN_MSG=true PGROUP=gone"]);
        let half = message(SCRATCH_TOPIC, 0, "half", properties);
        self.call(with_flag(half, FLAG_TRANSACTION_PREPARED)).await.map(drop)
    }

    /// Gives a message back for a retry, or as a dead letter.
    async fn send_back(&self) -> Option<()> {
        let answer = self.call(message(SCRATCH_TOPIC, 0, "failing", "")).await?;
        let offset = i64::from_str_radix(answer.fields.get("msgId")?.get(16..)?, 16).ok()?;
        let level = self.client.world.between(-1, 2);
        let fields = format!("group={GROUP} offset={offset} delayLevel={level}");
        self.call(request(Code::ConsumerSendMsgBack, &fields)).await.map(drop)
    }

    /// The messages have tags with the same hash, a wrong compression or too many attempts.
    async fn pop_and_forget(&self) -> Option<()> {
        let world = &self.client.world;
        let mut send = message(SCRATCH_TOPIC, 0, "popped", world.pick(&["TAGS=Aa", "TAGS=BB"]));
        send.fields.set("j", world.pick(&["0", "20"]));
        self.call(with_flag(
            send,
            world.pick(&[0, FLAG_COMPRESSED, FLAG_COMPRESSED | FLAG_COMPRESSION_ZSTD]),
        ))
        .await;
        let Some(client) = &self.grpc else {
            let fields = format!(
                "consumerGroup={GROUP} topic={SCRATCH_TOPIC} queueId=-1 maxMsgNums=4 invisibleTime=3000 \
                 pollTime=0 bornTime=0 initMode=0"
            );
            return self.call(request(Code::PopMessage, &fields)).await.map(drop);
        };
        let filter = FilterExpression { r#type: FilterType::Tag as i32, expression: "Aa".into() };
        let mut receive = ReceiveMessageRequest {
            group: grpc::named(GROUP),
            message_queue: Some(grpc::route(client, SCRATCH_TOPIC).await.pop()?),
            filter_expression: Some(filter),
            batch_size: 4,
            ..<_>::default()
        };
        receive.invisible_duration.get_or_insert_default().seconds = 10;
        grpc::poll(client, receive, 0).await.map(drop)
    }

    async fn reply_in_vain(&self) -> Option<()> {
        let client = &self.client;
        client.beat(&client.heartbeat_of_producer("tenants")).await;
        let properties = format!("REPLY_TO_CLIENT={} CORRELATION_ID=2", client.id());
        let body = client.world.pick(&[IGNORED_REPLY, REFUSED_REPLY]);
        let mut reply = message("DefaultCluster_REPLY_TOPIC", 0, body, &properties);
        reply.code = Code::SendReplyMessageV2 as i32;
        self.call(reply).await.map(drop)
    }

    async fn administer(&self) -> Option<()> {
        let Client { world, link, .. } = &*self.client;
        let fields = format!(
            "topic={SCRATCH_TOPIC} group={GROUP} groupName={GROUP} namespace=ORDER_TOPIC_CONFIG \
             key={SCRATCH_TOPIC} value=broker-a:1"
        );
        let broker = link.route.master.get();
        let name_server = world.pick(&self.name_servers);
        let (server, code, body) = world.pick(&[
            (broker, Code::DeleteSubscriptionGroup, ""),
            (broker, Code::InvokeBrokerToGetConsumerStatus, ""),
            (broker, Code::UpdateBrokerConfig, "compactionThreadNum=2"),
            (broker, Code::UpdateColdDataFlowCtrConfig, "GTenant=much"),
            (name_server, Code::PutKvConfig, ""),
            (name_server, Code::UpdateNamesrvConfig, "defaultThreadPoolNums=2"),
            (
                name_server,
                Code::RegisterTopicInNamesrv,
                r#"{"queueDatas":[{"brokerName":"typo"}]}"#,
            ),
        ]);
        // The administrator's own consumer joins the group, and it may be of another kind.
        let (tool, topics) = (Client::new(&link.route), [SCRATCH_TOPIC.to_owned()]);
        tool.beat(&tool.heartbeat_of_consumer(GROUP, ConsumeType::Pop, &topics, world.now())).await;
        link.call_at(server, request(code, &fields).with_body(body), TIMEOUT_MS)
            .await
            .ok()
            .map(drop)
    }
}

fn with_flag(mut send: Command, sys_flag: i32) -> Command {
    send.fields.set("f", sys_flag.to_string());
    send
}
