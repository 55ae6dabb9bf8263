//! A proxy in front of servers that are dead, or that accept connections and do not answer.

use serde_json::json;
use skua_grpc::proto::receive_message_response::Content;
use skua_grpc::proto::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, Code, HeartbeatRequest,
    HeartbeatResponse, Message, MessageQueue, NotifyClientTerminationRequest,
    NotifyClientTerminationResponse, ReceiveMessageRequest, ReceiveMessageResponse,
    SendMessageRequest, SendMessageResponse, Status, SyncLiteSubscriptionRequest,
    SyncLiteSubscriptionResponse, SystemProperties,
};
use skua_protocol::RequestCode;
use skua_sim::client::grpc::named;
use skua_sim::scenario::{Proxy, Scenario, Server, request, scenario};

use super::TOPIC;

/// The time that clients wait unless told otherwise.
const CLIENT_MS: i64 = 3000;
/// Shorter than every time limit of the proxy.
const QUICK_MS: i64 = 900;

/// Returns the proxy, and the first of its two masters.
fn two_masters(sim: &Scenario) -> (Proxy, Server) {
    let masters = ["broker-a", "broker-b"].map(|name| sim.broker(&format!("brokerName={name}")));
    masters.iter().for_each(|master| master.create_topic(TOPIC, 1));
    let proxy = sim.proxy(TOPIC);
    assert_eq!(proxy.route(TOPIC).len(), 2);
    assert!(proxy.send(TOPIC, QUICK_MS));
    (proxy, masters[0].clone())
}

/// The number of sends that fail, out of `count` with half a second between them.
fn failures(sim: &Scenario, proxy: &Proxy, count: usize, ms: i64) -> usize {
    let fails = |_: &usize| {
        sim.sleep(500);
        !proxy.send(TOPIC, ms)
    };
    (0..count).filter(fails).count()
}

#[test]
fn a_silent_broker_costs_one_slow_send_and_is_used_again_when_it_answers() {
    scenario(|sim| {
        let (proxy, silent) = two_masters(sim);
        silent.freeze(20_000, || assert_eq!(failures(sim, &proxy, 24, CLIENT_MS), 1));
        sim.sleep(100);
        let before = silent.max_offset(TOPIC);
        sim.within(6000, "a message at the broker", || {
            proxy.send(TOPIC, QUICK_MS) && silent.max_offset(TOPIC) > before
        });
    });
}

#[test]
fn a_send_to_a_silent_leader_is_repeated_at_the_new_one_before_its_client_gives_up() {
    scenario(|sim| {
        let leader = sim.raft_group(3, "").leader();
        leader.create_topic(TOPIC, 1);
        let proxy = sim.proxy(TOPIC);
        sim.until("a send", || proxy.send(TOPIC, QUICK_MS));
        leader.freeze(20_000, || assert!(proxy.send(TOPIC, CLIENT_MS)));
    });
}

#[test]
fn clients_that_give_up_early_also_find_a_silent_broker() {
    scenario(|sim| {
        let (proxy, silent) = two_masters(sim);
        silent.freeze(20_000, || {
            sim.until("a send that waits", || !proxy.send(TOPIC, 300));
            sim.sleep(2000);
            assert_eq!(failures(sim, &proxy, 4, QUICK_MS), 0);
        });
    });
}

#[test]
fn a_simple_consumer_does_not_wait_for_a_broker_that_is_known_to_be_silent() {
    scenario(|sim| {
        let (proxy, silent) = two_masters(sim);
        let queue = &proxy.route(TOPIC)[0];
        silent.freeze(20_000, || {
            sim.until("a send that waits", || !proxy.send(TOPIC, CLIENT_MS));
            let began = sim.now();
            assert!(proxy.receive(queue, 0).is_some());
            assert!(sim.now().since(began) < QUICK_MS);
        });
    });
}

#[test]
fn a_silent_name_server_costs_one_slow_call() {
    scenario(|sim| {
        let [first, _] = [sim.name_server(), sim.name_server()];
        let master = sim.broker("");
        let topics = [TOPIC, "one", "two", "three"];
        topics.iter().for_each(|topic| master.create_topic(topic, 1));
        let proxy = sim.proxy(TOPIC);
        first.freeze(20_000, || {
            let is_slow = |topic: &&&str| {
                let began = sim.now();
                assert_eq!(proxy.route(topic).len(), 1);
                sim.now().since(began) >= QUICK_MS
            };
            assert_eq!(topics[1..].iter().filter(is_slow).count(), 1);
        });
    });
}

#[test]
fn a_long_poll_is_no_failure() {
    scenario(|sim| {
        let (proxy, first) = two_masters(sim);
        let queue = &proxy.route(TOPIC)[0];
        sim.until("a poll that waits", || {
            proxy.receive(queue, 5).is_some_and(|got| got.is_empty())
        });
        let before = first.max_offset(TOPIC);
        assert_eq!(failures(sim, &proxy, 2, QUICK_MS), 0);
        assert!(first.max_offset(TOPIC) > before);
    });
}

const GROUP: &str = "workers";

fn is_ok(status: Option<Status>) -> bool {
    status.is_some_and(|status| status.code == Code::Ok as i32)
}

/// Two masters with a group whose first invisible time is one minute. The proxy renews it after 30 s.
fn masters_with_group(sim: &Scenario) -> (Proxy, [Server; 2]) {
    let masters = ["broker-a", "broker-b"].map(|name| sim.broker(&format!("brokerName={name}")));
    let group = json!({ "groupName": GROUP, "consumeEnable": true, "consumeTimeoutMinute": 1 });
    for master in &masters {
        master.create_topic(TOPIC, 1);
        let update = request(RequestCode::UpdateAndCreateSubscriptionGroup, "");
        master.must(update.with_body(group.to_string()));
    }
    (sim.proxy(TOPIC), masters)
}

/// A push consumer's long poll of so many seconds.
fn push_receive(queue: &MessageQueue, seconds: i64) -> ReceiveMessageRequest {
    let mut receive = ReceiveMessageRequest {
        group: named(GROUP),
        message_queue: Some(queue.clone()),
        batch_size: 32,
        auto_renew: true,
        ..ReceiveMessageRequest::default()
    };
    receive.long_polling_timeout.get_or_insert_default().seconds = seconds;
    receive
}

/// The receipts that a push consumer gets from a queue.
fn push(consumer: &Proxy, queue: &MessageQueue) -> Vec<String> {
    let receive = push_receive(queue, 0);
    let parts: Vec<ReceiveMessageResponse> = consumer.call("ReceiveMessage", receive, CLIENT_MS);
    let receipt = |part: ReceiveMessageResponse| match part.content? {
        Content::Message(message) => message.system_properties?.receipt_handle,
        _ => None,
    };
    parts.into_iter().filter_map(receipt).collect()
}

/// A push consumer gets `count` new messages of a master. Returns their receipts.
fn hold(consumer: &Proxy, master: &Server, queue: &MessageQueue, count: usize) -> Vec<String> {
    assert!(push(consumer, queue).is_empty());
    master.send_many(TOPIC, count, 10);
    let receipts = push(consumer, queue);
    assert_eq!(receipts.len(), count);
    assert!(push(consumer, queue).is_empty());
    receipts
}

fn acknowledge(consumer: &Proxy, receipt: &str) {
    let entries = vec![AckMessageEntry { receipt_handle: receipt.to_owned(), ..<_>::default() }];
    let ack = AckMessageRequest { group: named(GROUP), topic: named(TOPIC), entries };
    let answer = consumer.call::<AckMessageResponse>("AckMessage", ack, CLIENT_MS).pop();
    assert!(is_ok(answer.and_then(|answer| answer.status)));
}

/// Nobody gets a message of the queue for so many seconds.
fn stays_empty(sim: &Scenario, proxy: &Proxy, queue: &MessageQueue, seconds: i64) {
    let other = proxy.new_client();
    for _ in 0..seconds / 10 {
        sim.sleep(10_000);
        assert_eq!(push(&other, queue), [""; 0]);
    }
}

#[test]
fn a_dead_broker_delays_no_renewal_at_another_broker() {
    scenario(|sim| {
        let (worker, [a, b]) = masters_with_group(sim);
        let queues = worker.route(TOPIC);
        hold(&worker.new_client(), &b, &queues[1], 32);
        sim.sleep(5000);
        let receipts = hold(&worker, &a, &queues[0], 1);
        b.kill();
        stays_empty(sim, &worker, &queues[0], 80);
        acknowledge(&worker, &receipts[0]);
    });
}

#[test]
fn a_long_receipt_or_lite_topic_is_refused_with_its_limit() {
    scenario(|sim| {
        let (worker, [a, _]) = masters_with_group(sim);
        let receipt = hold(&worker, &a, &worker.route(TOPIC)[0], 1).remove(0);
        let long = "x".repeat(2049);
        for (receipt_handle, lite_topic, code) in [
            (long.clone(), None, Code::InvalidReceiptHandle),
            (receipt.clone(), Some(long), Code::IllegalLiteTopic),
        ] {
            let entries = vec![AckMessageEntry { receipt_handle, lite_topic, ..<_>::default() }];
            let ack = AckMessageRequest { group: named(GROUP), topic: named(TOPIC), entries };
            let answer = worker.call::<AckMessageResponse>("AckMessage", ack, CLIENT_MS).remove(0);
            let status = answer.entries[0].status.as_ref().expect("a status");
            assert_eq!(status.code, code as i32, "{status:?}");
            assert!(status.message.contains("2049 bytes: accepted are 2048"), "{status:?}");
        }
        acknowledge(&worker, &receipt);
    });
}

#[test]
fn a_renewal_without_an_answer_is_repeated_and_keeps_the_receipt() {
    scenario(|sim| {
        let (worker, [a, _]) = masters_with_group(sim);
        let queue = &worker.route(TOPIC)[0];
        let receipts = hold(&worker, &a, queue, 1);
        sim.sleep(26_000);
        a.freeze(20_000, || ());
        stays_empty(sim, &worker, queue, 60);
        acknowledge(&worker, &receipts[0]);
        stays_empty(sim, &worker, queue, 70);
    });
}

#[test]
fn another_proxy_acknowledges_a_message_whose_time_was_renewed() {
    scenario(|sim| {
        let (worker, [a, _]) = masters_with_group(sim);
        let (other, queue) = (sim.proxy(TOPIC), &worker.route(TOPIC)[0]);
        let receipts = hold(&worker, &a, queue, 3);
        sim.sleep(40_000);
        acknowledge(&other, &receipts[1]);
        stays_empty(sim, &worker, queue, 60);
        acknowledge(&other, &receipts[0]);
        acknowledge(&worker, &receipts[2]);
        stays_empty(sim, &worker, queue, 200);
    });
}

fn beats(client: &Proxy, ms: i64) -> bool {
    let answer = client.call::<HeartbeatResponse>("Heartbeat", HeartbeatRequest::default(), ms);
    answer.into_iter().any(|answer| is_ok(answer.status))
}

#[test]
fn a_consumer_that_ends_frees_its_messages_although_another_broker_is_dead() {
    scenario(|sim| {
        let (worker, [a, b]) = masters_with_group(sim);
        let queues = worker.route(TOPIC);
        hold(&worker, &a, &queues[0], 10);
        hold(&worker, &b, &queues[1], 10);
        assert!(beats(&worker, CLIENT_MS));
        // This receive must not take the messages again.
        worker.start("ReceiveMessage", push_receive(&queues[0], 20), 25_000);
        b.kill();
        sim.sleep(100);
        let end = NotifyClientTerminationRequest { group: named(GROUP) };
        worker.call::<NotifyClientTerminationResponse>("NotifyClientTermination", end, CLIENT_MS);
        sim.sleep(2000);
        let (next, mut count) = (worker.new_client(), 0);
        sim.within(1000, "the messages of the living broker", || {
            count += push(&next, &queues[0]).len();
            count == 10
        });
    });
}

#[test]
fn a_client_starts_although_the_only_broker_of_its_topic_is_silent() {
    scenario(|sim| {
        let (proxy, silent) = two_masters(sim);
        silent.create_topic("alone", 1);
        silent.freeze(20_000, || {
            sim.until("a send that waits", || !proxy.send(TOPIC, CLIENT_MS));
            let began = sim.now();
            assert_eq!(proxy.route("alone").len(), 1);
            let lite = SyncLiteSubscriptionRequest {
                topic: named(TOPIC),
                group: named(GROUP),
                ..SyncLiteSubscriptionRequest::default()
            };
            proxy.call::<SyncLiteSubscriptionResponse>("SyncLiteSubscription", lite, CLIENT_MS);
            assert!(sim.now().since(began) < QUICK_MS);
            assert!(!proxy.send("alone", CLIENT_MS));
        });
    });
}

#[test]
fn the_first_message_sets_the_type_of_its_topic_although_its_call_has_ended() {
    scenario(|sim| {
        let (proxy, silent) = two_masters(sim);
        let sends = |topic: &str| {
            let system_properties = Some(SystemProperties {
                message_id: "01".repeat(16),
                message_group: Some("order-1".to_owned()),
                ..SystemProperties::default()
            });
            let (topic, body) = (named(topic), "x".into());
            let messages = vec![Message { topic, body, system_properties, ..Message::default() }];
            let send = SendMessageRequest { messages };
            let sent = proxy.call::<SendMessageResponse>("SendMessage", send, QUICK_MS).pop();
            is_ok(sent.and_then(|sent| sent.status))
        };
        let topics = ["one", "two", "three", "four"];
        silent.freeze(10_000, || topics.iter().for_each(|topic| _ = sends(topic)));
        sim.sleep(10_000);
        assert_eq!(topics.map(sends), [true; 4]);
    });
}
