//! Counts the work for one item in a small and in a large broker. It must be about the same.
//!
//! The work is that of the request and of the timed work that follows it: allocations, allocated
//! bytes, calls of the disk, listed files and written bytes.

use std::sync::Arc;

use skua_protocol::body::{SubscriptionData, TopicConfig};
use skua_protocol::header::ExtFields;
use skua_protocol::request::SendMessageResponse;
use skua_protocol::service::{Peer, Service};
use skua_protocol::{Command, RequestCode as Code};

use crate::broker::scheduler::LINGER_MS;
use crate::tables::quota::TableWriter;
use crate::test_broker::{PendingResponse, TestBroker};
use crate::test_peer::TestPeer;

const SMALL_TOPIC_COUNT: usize = 32;
const LARGE_TOPIC_COUNT: usize = 512;
/// The median of this many operations counts. A few of them pay for a checkpoint, for a new window of the
/// log, or for a table that doubles.
const REPETITIONS: usize = 11;
const BROKER_CONF: &str = "enablePropertyFilter=true\nenableLmq=true\nenableMultiDispatch=true\n";
const HALF_MESSAGE_PROPERTIES: &str = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}PG\u{2}";

/// A broker, and the requests that wait in it. The item `nth` has the topic `T{nth}`, the group
/// `G{nth}` and a connection.
struct ScaleFixture {
    test: TestBroker,
    peers: Vec<Arc<TestPeer>>,
    waiting: Vec<PendingResponse>,
    halves: Vec<SendMessageResponse>,
}

type Operation = fn(&mut ScaleFixture, usize);

fn request(code: Code, fields: &str, body: &str, nth: usize) -> Command {
    let [fields, body] = [fields, body].map(|text| text.replace('#', &nth.to_string()));
    let fields: ExtFields = fields.split(' ').filter_map(|field| field.split_once('=')).collect();
    Command::raw_request(code, fields).with_body(body.into_bytes())
}

impl ScaleFixture {
    /// Calls each of `add` for `size` items.
    fn of(size: usize, add: &[Operation]) -> Self {
        Self::with(BROKER_CONF, size, add)
    }

    fn with(conf: &str, size: usize, add: &[Operation]) -> Self {
        let peers = (0..size as u64).map(|nth| TestPeer::new(nth + 2)).collect();
        let test = TestBroker::with(conf);
        let mut made = Self { test, peers, waiting: Vec::new(), halves: Vec::new() };
        let topics = (0..size).map(|nth| TopicConfig::new(format!("T{nth}"), 1, 6)).collect();
        made.test
            .broker
            .tables
            .topics
            .update(topics, &TableWriter::BROKER, made.test.now)
            .expect("valid");
        for nth in 0..size {
            made.test
                .broker
                .tables
                .groups
                .find(&format!("G{nth}"), AUTO_CREATE, &TableWriter::BROKER, made.test.now)
                .expect("room");
            add.iter().for_each(|add| add(&mut made, nth));
        }
        made.test.run_timer();
        // The snapshot of the tables takes several rounds.
        for _ in 0..8 {
            made.test.run_after(LINGER_MS);
            made.test.settle_tables();
        }
        made
    }

    /// Sends a request that must succeed. `#` in the fields and in the body stands for `nth`.
    fn ask(&mut self, nth: usize, code: Code, fields: &str, body: &str) {
        match self.test.start(&self.peers[nth], request(code, fields, body, nth)) {
            Ok(answer) => assert_eq!(answer.code, 0, "{code:?}: {:?}", answer.remark),
            Err(waiting) => self.waiting.push(waiting),
        }
        self.test.dispatch();
    }

    fn send(&mut self, topic: &str, properties: &str) -> Command {
        let answer = self.test.send(topic, 0, properties, "body");
        assert_eq!(answer.code, 0, "{:?}", answer.remark);
        answer
    }

    fn work_of(&mut self, operation: Operation, nth: usize) -> [u64; 5] {
        self.test.disk.take_work();
        let memory = allocation_counter::measure(|| {
            operation(self, nth);
            // The files of tables are left out, because they wait longer for larger tables.
            self.test.broker.clock.export_tables.clear();
            self.test.run_after(LINGER_MS);
            self.test.dispatch();
            self.test.broker.changes();
        });
        let disk = self.test.disk.take_work();
        [memory.count_total, memory.bytes_total, disk.calls, disk.listed, disk.written_bytes]
    }
}

const AUTO_CREATE: crate::group_table::AutoCreateGroups =
    crate::group_table::AutoCreateGroups { users: true, systems: true };

fn check(add: &[Operation], operations: &[(&str, Operation)]) {
    check_with(BROKER_CONF, add, operations);
}

fn check_with(conf: &str, add: &[Operation], operations: &[(&str, Operation)]) {
    let [small, large] = [SMALL_TOPIC_COUNT, LARGE_TOPIC_COUNT].map(|size| {
        let mut installation = ScaleFixture::with(conf, size, add);
        let median = |(_, operation): &(&str, Operation)| {
            let all: Vec<_> =
                (0..REPETITIONS).map(|nth| installation.work_of(*operation, nth)).collect();
            std::array::from_fn::<_, 5, _>(|kind| {
                let mut counts: Vec<u64> = all.iter().map(|work| work[kind]).collect();
                counts.sort_unstable();
                counts[REPETITIONS / 2]
            })
        };
        operations.iter().map(median).collect::<Vec<_>>()
    });
    // One allocation, or 16 bytes, for each item is more than this.
    let slack = [100, 6000, 4, 4, 1000];
    let mut grown = Vec::new();
    for (((name, _), small), large) in operations.iter().zip(small).zip(large) {
        if (0..slack.len()).any(|kind| large[kind] > small[kind] + slack[kind]) {
            grown.push(format!("{name}: {small:?} with {SMALL_TOPIC_COUNT} items, {large:?} with {LARGE_TOPIC_COUNT}"));
        }
    }
    assert!(grown.is_empty(), "{grown:#?}");
}

fn send(it: &mut ScaleFixture, nth: usize) {
    it.send(&format!("T{nth}"), "");
}

fn commit(it: &mut ScaleFixture, nth: usize) {
    it.ask(
        nth,
        Code::UpdateConsumerOffset,
        "consumerGroup=G# topic=T# queueId=0 commitOffset=0",
        "",
    );
}

fn subscribe(it: &mut ScaleFixture, nth: usize) {
    let subscription = SubscriptionData {
        topic: format!("T{nth}"),
        expression_type: "SQL92".to_owned(),
        sub_string: "a > 1".to_owned(),
        ..SubscriptionData::default()
    };
    it.test.beat(&it.peers[nth], &format!("G{nth}"), vec![subscription]);
}

fn close(it: &mut ScaleFixture, nth: usize) {
    it.test.broker.closed(it.peers[nth].id(), it.test.now);
}

fn pull(it: &mut ScaleFixture, nth: usize, offset: u64) {
    let fields = format!(
        "consumerGroup=G# topic=T# queueId=0 queueOffset={offset} maxMsgNums=1 sysFlag=6 \
         commitOffset=0 suspendTimeoutMillis=60000 subscription=* subVersion=0"
    );
    it.ask(nth, Code::PullMessage, &fields, "");
}

fn pop(it: &mut ScaleFixture, nth: usize, more: &str) {
    let fields = format!(
        "consumerGroup=G# topic=T# queueId=-1 maxMsgNums=1 invisibleTime=60000 pollTime=60000 \
         bornTime=0 initMode=0 {more}"
    );
    it.ask(nth, Code::PopMessage, &fields, "");
}

fn delete_topic(it: &mut ScaleFixture, nth: usize) {
    it.ask(nth, Code::DeleteTopicInBroker, "topic=T#", "");
}

fn delete_group(it: &mut ScaleFixture, nth: usize) {
    it.ask(nth, Code::DeleteSubscriptionGroup, "groupName=G# cleanOffset=true", "");
}

#[test]
fn topics_groups_queues_and_offsets() {
    let forbid: Operation = |it, nth| {
        it.ask(nth, Code::UpdateAndGetGroupForbidden, "group=G# topic=other readable=false", "");
    };
    let create_topic: Operation = |it, nth| {
        let fields = "topic=new# defaultTopic=TBW102 readQueueNums=4 writeQueueNums=4 perm=6 \
                      topicFilterType=SINGLE_TAG order=false";
        it.ask(nth, Code::UpdateAndCreateTopic, fields, "");
    };
    check(
        &[send, commit, subscribe, |it, nth| pull(it, nth, 0), forbid],
        &[
            ("send", send),
            ("first send", |it, nth| drop(it.send(&format!("first{nth}"), ""))),
            ("pull", |it, nth| pull(it, nth, 0)),
            ("commit", commit),
            ("new topic", create_topic),
            ("new group", |it, nth| it.test.beat(&it.peers[nth], &format!("new{nth}"), Vec::new())),
            ("forbid", forbid),
            ("300", |it, nth| it.ask(nth, Code::QueryTopicConsumeByWho, "topic=T#", "")),
            ("343", |it, nth| it.ask(nth, Code::QueryTopicsByConsumer, "group=G#", "")),
            ("208", |it, nth| it.ask(nth, Code::GetConsumeStats, "consumerGroup=G#", "")),
            ("202", |it, nth| it.ask(nth, Code::GetTopicStatsInfo, "topic=T#", "")),
            ("page of topics", |it, nth| {
                it.ask(nth, Code::GetAllTopicConfig, "topicSeq=0 maxTopicNum=8", "");
            }),
            ("page of groups", |it, nth| {
                it.ask(nth, Code::GetAllSubscriptionGroupConfig, "groupSeq=0 maxGroupNum=8", "");
            }),
            ("page of sums", |it, nth| it.ask(nth, Code::GetTopicSums, "after=T1", "")),
            ("page of group sums", |it, nth| it.ask(nth, Code::GetGroupSums, "after=G1", "")),
            ("whole registration", |it, _| drop(it.test.broker.registration())),
            ("delete group", delete_group),
            ("delete topic", delete_topic),
        ],
    );
}

#[test]
fn connections_and_waiting_requests() {
    let join: Operation = |it, nth| it.test.beat(&it.peers[nth], "large", Vec::new());
    let lock: Operation = |it, nth| {
        let body = r#"{"consumerGroup":"G#","clientId":"c",
            "mqSet":[{"topic":"T#","brokerName":"broker-a","queueId":0}]}"#;
        it.ask(nth, Code::LockBatchMq, "", body);
    };
    let (wait_in_pull, wait_in_pop): (Operation, Operation) =
        (|it, nth| pull(it, nth, 0), |it, nth| pop(it, nth, ""));
    check(
        &[subscribe, join, wait_in_pull, wait_in_pop, lock],
        &[
            ("heartbeat", subscribe),
            ("heartbeat in a large group", join),
            ("lock", lock),
            ("pull", wait_in_pull),
            ("pop", wait_in_pop),
            ("close", close),
            ("join a large group", join),
            ("send", send),
        ],
    );
}

#[test]
fn pops() {
    let (plain, ordered): (Operation, Operation) =
        (|it, nth| pop(it, nth, ""), |it, nth| pop(it, nth, "order=true"));
    let reset: Operation = |it, nth| {
        let fields = "group=G# topic=T# timestamp=0 isForce=true";
        it.ask(nth, Code::InvokeBrokerToResetOffset, fields, "");
    };
    check(
        &[send, plain, send, ordered],
        &[
            ("send", send),
            ("pop", plain),
            ("reset", reset),
            ("ordered pop", ordered),
            ("delete", delete_topic),
        ],
    );
}

#[test]
fn lite_topics() {
    let send: Operation = |it, nth| {
        if nth == 0 && !it.test.broker.tables.topics.contains("P") {
            let mut parent = TopicConfig::new("P", 1, 6);
            parent.attributes.insert("+message.type".to_owned(), "LITE".to_owned());
            it.test.create_topic(parent);
            let group = r#"{"groupName":"L","attributes":{"+lite.bind.topic":"P"}}"#;
            it.ask(nth, Code::UpdateAndCreateSubscriptionGroup, "", group);
        }
        it.send("P", &format!("__LITE_TOPIC\u{1}l{nth}\u{2}"));
    };
    let subscribe: Operation = |it, nth| {
        let body = r#"{"subscriptionSet":[{"action":"PARTIAL_ADD","clientId":"c#","group":"L",
            "topic":"P","liteTopicSet":["l#"]}]}"#;
        it.ask(nth, Code::LiteSubscriptionCtl, "", body);
    };
    let expire: Operation = |it, nth| {
        use crate::broker::deletion::DeletionBatch;
        let queue = crate::lite::queue_name("P", &format!("l{nth}")).expect("a valid name");
        let batch = DeletionBatch { expired: [(queue, 2)].into(), ..DeletionBatch::default() };
        it.test.broker.deleter().delete(batch, None, it.test.now).expect("deleted");
    };
    check(&[send, subscribe], &[("send", send), ("subscribe", subscribe), ("expire", expire)]);
}

#[test]
fn timers_and_transactions() {
    let timer: Operation = |it, nth| {
        it.send(&format!("T{nth}"), "TIMER_DELAY_SEC\u{1}600\u{2}");
        it.test.run_timer();
    };
    let delay: Operation = |it, nth| drop(it.send(&format!("T{nth}"), "DELAY\u{1}10\u{2}"));
    let half: Operation = |it, nth| {
        let sent = it.send(
            &format!("T{nth}"),
            &format!("{HALF_MESSAGE_PROPERTIES}UNIQ_KEY\u{1}{}\u{2}", it.halves.len()),
        );
        it.halves.push(sent.header().expect("an answer to a send"));
    };
    let end: Operation = |it, nth| {
        let SendMessageResponse { msg_id, queue_offset, .. } = &it.halves[nth];
        let (_, at) = skua_protocol::message_id::parse_offset_id(msg_id).expect("an id");
        let fields = format!(
            "producerGroup=PG tranStateTableOffset={queue_offset} commitLogOffset={} msgId=m \
             commitOrRollback=8",
            at.0
        );
        it.ask(nth, Code::EndTransaction, &fields, "");
    };
    check(
        &[timer, delay, half],
        &[("timer", timer), ("delay", delay), ("half", half), ("end", end)],
    );
}

#[test]
fn users_and_rules() {
    const AUTH_CONF: &str = r#"authenticationEnabled=true
        initAuthenticationUser={"username":"admin","password":"one"}
        clusterKeyFile=1
        innerClientAuthenticationCredentials={"accessKey":"brokers","secretKey":"two"}"#;
    let create: Operation =
        |it, nth| it.ask(nth, Code::AuthCreateUser, "username=U#", r#"{"password":"secret"}"#);
    let update: Operation =
        |it, nth| it.ask(nth, Code::AuthUpdateUser, "username=U#", r#"{"password":"other"}"#);
    let allow: Operation = |it, nth| {
        let body = r#"{"policies":[{"entries":[
            {"resource":"Topic:T#","actions":["Pub"],"decision":"Allow"}]}]}"#;
        it.ask(nth, Code::AuthCreateAcl, "subject=User:U#", body);
    };
    check_with(
        AUTH_CONF,
        &[create, allow],
        &[
            ("update", update),
            ("delete rules", |it, nth| it.ask(nth, Code::AuthDeleteAcl, "subject=User:U#", "")),
            ("add a rule", allow),
            ("delete", |it, nth| it.ask(nth, Code::AuthDeleteUser, "username=U#", "")),
            ("create", create),
        ],
    );
}

#[test]
fn compacted_topics() {
    let create: Operation = |it, nth| {
        let fields = "topic=C# defaultTopic=TBW102 readQueueNums=1 writeQueueNums=1 perm=6 \
                      topicFilterType=SINGLE_TAG order=false attributes=+cleanup.policy=COMPACTION";
        it.ask(nth, Code::UpdateAndCreateTopic, fields, "");
    };
    let delete: Operation = |it, nth| it.ask(nth, Code::DeleteTopicInBroker, "topic=C#", "");
    check(&[create], &[("delete", delete), ("create", create)]);
}

#[test]
fn consumers_that_join_get_at_most_three_notices_in_a_second() {
    let mut it = ScaleFixture::of(200, &[]);
    it.test.beat(&it.peers[0], "large", Vec::new());
    let mut times = Vec::new();
    for nth in 1..300 {
        times.extend(it.peers[0].take_notified().iter().map(|_| it.test.now));
        it.test.run_after(10);
        if let Some(peer) = it.peers.get(nth) {
            it.test.beat(peer, "large", Vec::new());
        }
    }
    assert!(times.windows(4).all(|four| four[3].since(four[0]) > 1000), "{times:?}");
    assert_eq!(it.peers[199].take_notified().len(), 1, "the last change is told, too");
}

#[test]
fn after_a_crash_only_pops_wait_for_the_open_pops() {
    let mut it = ScaleFixture::of(1, &[]);
    const OPEN: usize = 2000;
    it.test = TestBroker::with("reviveQueueNum=1\n");
    for _ in 0..OPEN {
        send(&mut it, 0);
        pop(&mut it, 0, "");
    }
    it.test = it.test.crash();
    assert!(!it.test.broker.pop.is_recovered(), "the start has read only a part");
    it.test.send("T0", 0, "", "new");
    pop(&mut it, 0, "");
    let mut waiting = it.waiting.pop().expect("the pop waits");
    while it.test.run_after(0) == Some(it.test.now) {}
    assert_eq!(it.test.broker.pop.pending(), OPEN);
    let std::task::Poll::Ready(answer) = crate::test_broker::poll(&mut waiting) else {
        panic!("the end of the recovery wakes the pop")
    };
    assert_eq!(super::pop_tests::popped(&answer)[0].body, "new");
}

#[test]
fn the_recovery_of_pops_does_not_undo_a_commit() {
    let mut it = ScaleFixture::of(1, &[]);
    it.test = TestBroker::with("reviveQueueNum=1\n");
    for _ in 0..600 {
        send(&mut it, 0);
        pop(&mut it, 0, "");
    }
    it.test = it.test.crash();
    assert!(!it.test.broker.pop.is_recovered());
    commit(&mut it, 0);
    it.test.broker.pops().finish_recovery(it.test.now);
    let key = crate::group_queue::GroupQueue { topic: "T0", group: "G0", queue: 0 };
    assert_eq!(it.test.broker.tables.offsets.committed(key), Some(0));
}

#[test]
fn a_start_loads_no_queue_and_still_corrects_the_offset_of_a_lost_queue() {
    let commit: Operation = |it, nth| {
        let fields = "consumerGroup=G# topic=T# queueId=0 commitOffset=1";
        it.ask(nth, Code::UpdateConsumerOffset, fields, "");
    };
    let start = |size| {
        let mut it = ScaleFixture::of(size, &[send, commit]);
        it.test.create_topic(TopicConfig::new("T0", 2, 6));
        it.ask(
            0,
            Code::UpdateConsumerOffset,
            "consumerGroup=G0 topic=T0 queueId=1 commitOffset=7",
            "",
        );
        let test = it.test.restart();
        test.disk.take_work();
        let test = test.crash();
        (test.disk.take_work().calls, test)
    };
    let ((small, _), (large, test)) = (start(SMALL_TOPIC_COUNT), start(LARGE_TOPIC_COUNT / 2));
    assert!(large < small + 100, "{small} and {large} calls of the disk");

    let key = |queue| crate::group_queue::GroupQueue { topic: "T0", group: "G0", queue };
    for queue in [0, 1] {
        test.store.max_offset("T0", skua_protocol::QueueId(queue));
    }
    assert_eq!(
        [0, 1].map(|queue| test.broker.tables.offsets.committed(key(queue))),
        [Some(1), Some(0)]
    );
}

#[test]
fn an_orderly_stop_finishes_the_recovery_of_pops() {
    let mut it = ScaleFixture::of(1, &[]);
    it.test = TestBroker::with("reviveQueueNum=1\n");
    for _ in 0..600 {
        send(&mut it, 0);
        pop(&mut it, 0, "");
    }
    let test = it.test.crash().restart();
    let key = crate::group_queue::GroupQueue { topic: "T0", group: "G0", queue: 0 };
    assert_eq!(test.broker.tables.offsets.committed(key), Some(600));
}

#[test]
fn a_burst_does_not_delay_the_retries_of_another_topic_or_another_level() {
    let mut it = ScaleFixture::of(2, &[]);
    it.test = TestBroker::with("reviveQueueNum=1\n");
    for (nth, count) in [(0, 1100), (1, 1)] {
        for _ in 0..count {
            it.send(&format!("T{nth}"), &format!("DELAY\u{1}{}\u{2}", nth + 1));
        }
        for _ in 0..count.min(100) {
            send(&mut it, nth);
            pop(&mut it, nth, "");
        }
    }
    it.test.run_after(0);
    it.test.pass(61_000);
    // The first round only finds that the log has all acknowledgements.
    let count = |test: &TestBroker, topic: &str| test.stored(topic, 0).len();
    it.test.run_after(0);
    it.test.dispatch();
    assert!(count(&it.test, "T0") < 100 + 1100);
    assert_eq!(count(&it.test, "T1"), 2);
    it.test.run_after(10);
    it.test.dispatch();
    assert!(count(&it.test, "%RETRY%G0_T0") < 100);
    assert_eq!(count(&it.test, "%RETRY%G1_T1"), 1);
}
