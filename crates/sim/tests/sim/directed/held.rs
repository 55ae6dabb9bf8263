//! Messages that a broker cannot deliver yet must not look absent.

use serde_json::json;
use skua_broker::HoldReason;
use skua_protocol::RequestCode as Code;
use skua_protocol::ResponseCode::{
    FlushSlaveTimeout, PollingTimeout, PullNotFound, PullRetryImmediately, ServiceNotAvailable,
    SlaveNotAvailable, Success,
};
use skua_sim::scenario::{Server, message, pull, request, scenario};

use super::TOPIC;

fn ask(broker: &Server, code: Code, more: &str) -> skua_protocol::Command {
    broker.call(request(code, &format!("consumerGroup=readers topic={TOPIC} queueId=0 {more}")))
}

/// The queue ends at `end`, and its messages from `first` on cannot be pulled.
#[track_caller]
fn assert_not_absent(broker: &Server, first: usize, end: usize) {
    assert!(
        [PullRetryImmediately, ServiceNotAvailable].contains(&broker.code(pull(TOPIC, 0, first)))
    );
    let mut long_poll = pull(TOPIC, 0, first);
    long_poll.fields.set("sysFlag", "6");
    long_poll.fields.set("suspendTimeoutMillis", "300");
    let answer = broker.call(long_poll);
    assert_eq!(answer.code, PullRetryImmediately as i32);
    assert_eq!(answer.fields.get("nextBeginOffset"), Some(&*first.to_string()));
    assert_eq!(answer.fields.get("maxOffset"), Some(&*end.to_string()));
    for (code, field) in
        [(Code::GetTopicStatsInfo, "maxOffset"), (Code::GetConsumeStats, "brokerOffset")]
    {
        let body = String::from_utf8_lossy(&ask(broker, code, "").body).into_owned();
        assert!(body.contains(&format!("\"{field}\":{end},")), "{body}");
    }
}

#[track_caller]
fn assert_no_offset_by_time(broker: &Server) {
    let by_time = ask(broker, Code::SearchOffsetByTimestamp, "timestamp=9000000000000");
    assert_eq!(by_time.code, ServiceNotAvailable as i32);
}

/// The code of a pop that waits for a second.
fn pop_code(broker: &Server, now: i64) -> i32 {
    let fields =
        format!("maxMsgNums=1 invisibleTime=60000 pollTime=1000 bornTime={now} initMode=0");
    ask(broker, Code::PopMessage, &fields).code
}

#[test]
fn messages_that_wait_for_a_missing_or_silent_slave_count() {
    for status in [SlaveNotAvailable, FlushSlaveTimeout] {
        scenario(|sim| {
            let [master, slave] = sim.pair("SYNC_MASTER", "slaveTimeout=500");
            master.create_group("readers");
            master.send_many(TOPIC, 3, 10);
            master.commit("readers", TOPIC, 3);
            sim.sleep(100);
            if status == SlaveNotAvailable {
                slave.stop();
                sim.until("the slave gone", || !master.is_followed());
            } else {
                sim.cut(&master, &slave);
            }
            (0..2).for_each(|_| assert_eq!(master.send(TOPIC), status));
            assert_not_absent(&master, 3, 5);
            assert_eq!(master.code(pull(TOPIC, 0, 3)), PullRetryImmediately);
            assert_no_offset_by_time(&master);
            assert_eq!(master.max_offset(TOPIC), Some(5));
            assert_eq!(master.code(pull(TOPIC, 0, 5)), PullNotFound);
            assert_eq!(pop_code(&master, sim.now().0), ServiceNotAvailable as i32);
            for wait_ms in [0, 1000] {
                let fields = format!("pollTime={wait_ms} bornTime={}", sim.now().0);
                assert_eq!(
                    ask(&master, Code::Notification, &fields).code,
                    ServiceNotAvailable as i32
                );
            }
            assert_eq!(
                ask(&master, Code::PeekMessage, "maxMsgNums=1").code,
                ServiceNotAvailable as i32
            );
            assert_eq!(
                master.table(Code::GetBrokerRuntimeInfo)["table"]["messagesHeldForSlave"],
                "2"
            );
            master.wait_logged(&HoldReason::Slave.to_string());
            if status == SlaveNotAvailable {
                slave.start()
            } else {
                sim.heal_network()
            }
            sim.until("the messages", || master.bodies(TOPIC).len() == 5);
            assert!(
                master.table(Code::GetBrokerRuntimeInfo)["table"]["messagesHeldForSlave"].is_null()
            );
        });
    }
}

#[test]
fn messages_of_lite_topics_that_wait_for_a_slave_count() {
    for (by_events, is_wildcard) in [(true, false), (false, false), (true, true)] {
        scenario(|sim| {
            let settings =
                format!("enableLmq=true enableMultiDispatch=true enableLiteEventMode={by_events}");
            let [master, slave] = sim.pair("SYNC_MASTER", &settings);
            let topic = "topic=parent defaultTopic=TBW102 readQueueNums=1 writeQueueNums=1 perm=6 \
                         topicFilterType=SINGLE_TAG order=false attributes=+message.type=LITE";
            master.must(request(Code::UpdateAndCreateTopic, topic));
            let mut group =
                json!({ "groupName": "lite", "attributes": { "+lite.bind.topic": "parent" } });
            if is_wildcard {
                group["attributes"]["+lite.sub.wildcard"] = "true".into();
            }
            master.must(
                request(Code::UpdateAndCreateSubscriptionGroup, "").with_body(group.to_string()),
            );
            let entry = json!({ "action": "COMPLETE_ADD", "clientId": "c", "group": "lite",
                "topic": "parent", "liteTopicSet": ["own"], "version": 1 });
            let body = json!({ "subscriptionSet": [entry] }).to_string();
            master.must(request(Code::LiteSubscriptionCtl, "").with_body(body));
            let codes = |wait_ms: i64| {
                let fields = format!(
                    "clientId=c consumerGroup=lite topic=parent queueId=-1 isLiteConsumer=true \
                     maxMsgNum=9 invisibleTime=60000 pollTime={wait_ms} bornTime=0"
                );
                [Code::Notification, Code::PopLiteMessage]
                    .map(|code| master.code(request(code, &fields)))
            };
            slave.stop();
            sim.until("the slave gone", || !master.is_followed());
            if !is_wildcard {
                master.call(message("parent", 0, "held", "__LITE_TOPIC=other"));
            }
            assert_eq!(codes(0), [Success, PollingTimeout]);
            assert_eq!(
                master.code(message("parent", 0, "held", "__LITE_TOPIC=own")),
                SlaveNotAvailable
            );
            for wait_ms in [0, 1000] {
                assert_eq!(codes(wait_ms), [ServiceNotAvailable; 2]);
            }
            slave.start();
            sim.until("the message", || codes(0) == [Success; 2]);
        });
    }
}

#[test]
fn messages_that_wait_for_the_end_of_a_pause_count() {
    scenario(|sim| {
        let broker = sim.broker("");
        broker.send_many(TOPIC, 3, 10);
        broker.stop();
        broker.write("/store/lastRun", "restored\n");
        broker.start();
        assert_eq!(broker.max_offset(TOPIC), Some(3));
        broker.send_many(TOPIC, 2, 10);
        assert_not_absent(&broker, 3, 5);
        assert_no_offset_by_time(&broker);
        assert_eq!(broker.max_offset(TOPIC), None);
        assert_eq!(broker.table(Code::GetBrokerRuntimeInfo)["table"]["messagesHeldForPause"], "2");
        assert!(broker.is_ready());
        broker.wait_logged("holds messages back");
        sim.until("the end of the pause", || broker.bodies(TOPIC).len() == 5);
    });
}

#[test]
fn a_failed_read_is_not_the_end_of_a_queue() {
    scenario(|sim| {
        let broker = sim.broker("");
        broker.create_group("readers");
        // The store caches no records of this size.
        broker.send_many(TOPIC, 3, 20_000);
        broker.send_many("filler", 14, 30_000);
        broker.stop();
        broker.start();
        broker.fail_reads("/store/commitlog", 1000);
        assert_eq!(broker.max_offset(TOPIC), None, "the queue cannot be loaded");
        sim.sleep(1100);
        assert_eq!(broker.max_offset(TOPIC), Some(3));
        broker.fail_reads("/store/commitlog", 5000);
        assert_not_absent(&broker, 0, 3);
        let lines = broker.logged("");
        assert_eq!(pop_code(&broker, sim.now().0), ServiceNotAvailable as i32);
        assert!(broker.logged("") < lines + 40, "the pop is repeated without a pause");
        sim.until("the messages", || broker.bodies(TOPIC).len() == 3);
    });
}

#[test]
fn a_member_without_a_leader_gives_no_old_offset_and_no_early_error() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let leader = group.leader();
        let [away, _] = group.others(&leader);
        leader.create_group("readers");
        leader.send_many(TOPIC, 3, 10);
        leader.commit("readers", TOPIC, 1);
        sim.sleep(1000);
        group.others(&away).iter().for_each(|other| sim.cut(&away, other));
        leader.commit("readers", TOPIC, 2);
        sim.sleep(10_000);
        let fields = format!("consumerGroup=readers topic={TOPIC} queueId=0");
        assert!(away.call_within(5000, request(Code::QueryConsumerOffset, &fields)).is_none());
        sim.heal_network();
        assert_eq!(sim.wait_for("the offset", || away.committed("readers", TOPIC)), 2);
    });
}
