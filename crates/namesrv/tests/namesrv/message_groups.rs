//! The queues of message groups stay while a broker is down.

use skua_protocol::Command;
use skua_protocol::body::{KnownBrokers, LossCause};
use skua_protocol::names::{ANY_TOPIC_TYPE, MESSAGE_GROUP_QUEUES_FIELD, MESSAGE_TYPE};
use skua_protocol::request::{
    DeleteTopicInNamesrv, ForgetBroker, GetKnownBrokers, GetRouteInfoByTopic, WipeWritePermOfBroker,
};

use crate::common::{TestBroker, World, assert_success, body, topic, version};

const BOTH: &str = r#"{"a":4,"b":4}"#;

/// A broker with the ordered topic `Orders` and the topic `Plain`.
fn broker(name: &str, id: i64, queues: i32) -> TestBroker {
    let mut orders = topic("Orders", queues);
    orders.attributes.insert(MESSAGE_TYPE.to_owned(), "FIFO".to_owned());
    let mut broker = TestBroker::new(name, id, &format!("{name}:{id}")).acting();
    broker.set_topics(version(queues.into()), &[orders, topic("Plain", queues)]);
    broker
}

fn two_brokers() -> (World, TestBroker) {
    let (world, second) = (World::new(&[]), broker("b", 0, 4));
    assert_success(&broker("a", 0, 4).register(&world));
    assert_success(&second.register(&world));
    (world, second)
}

/// Asks as a proxy does.
fn queues(world: &World, topic: &str, wanted: &str) -> String {
    let header = GetRouteInfoByTopic { topic: topic.into(), ..GetRouteInfoByTopic::default() };
    let mut request = Command::request(&header);
    request.fields.push(MESSAGE_GROUP_QUEUES_FIELD, wanted);
    world.send(request).fields.get(MESSAGE_GROUP_QUEUES_FIELD).unwrap_or_default().to_owned()
}

#[test]
fn only_a_master_or_an_operator_changes_the_queues_of_a_broker() {
    let (world, second) = two_brokers();
    world.close(&second.peer);
    assert!(world.files.files.lock().unwrap().is_empty(), "no proxy has asked");
    assert_eq!(world.route("Orders").unwrap().queue_datas.len(), 1);
    assert_eq!(queues(&world, "Orders", ""), BOTH);
    broker("b", 1, 4).register(&world);
    assert_eq!((world.perm("Orders", "b"), &*queues(&world, "Orders", "")), (4, BOTH), "a slave");

    let world = World::with_files(&[], world.files.clone());
    assert_eq!(queues(&world, "Orders", ""), BOTH, "after a restart");
    let larger = broker("b", 0, 8);
    larger.register(&world);
    larger.unregister(&world);
    assert_eq!(queues(&world, "Orders", ""), r#"{"a":4,"b":8}"#);
    world.ask(&WipeWritePermOfBroker { broker_name: "b".into() });
    let world = World::with_files(&[], world.files.clone());
    assert_eq!(queues(&world, "Orders", ""), r#"{"a":4}"#);
    TestBroker::new("a", 0, "a:0").register(&world);
    assert_eq!(queues(&world, "Orders", ""), "", "its master does not have the topic");
    assert_eq!(world.namesrv.accounts()[3].used(), 0);
}

#[test]
fn other_topics_are_kept_on_request_and_until_their_deletion() {
    let (world, second) = two_brokers();
    assert_eq!(queues(&world, "Plain", ""), "");
    assert_eq!(queues(&world, "Missing", ANY_TOPIC_TYPE), "");
    assert_eq!(queues(&world, "Plain", ANY_TOPIC_TYPE), BOTH);
    world.close(&second.peer);
    assert_eq!(queues(&world, "Plain", ""), BOTH);
    world.ask(&DeleteTopicInNamesrv { topic: "Plain".into(), cluster_name: None });
    assert_eq!(queues(&world, "Plain", ANY_TOPIC_TYPE), "");
}

#[test]
fn a_lost_broker_is_listed_until_it_returns_or_is_forgotten() {
    let lost = |world: &World| -> Vec<_> {
        let known: KnownBrokers = body(&world.ask(&GetKnownBrokers {}));
        known.lost.into_iter().map(|it| (it.address, it.cause, it.message_group_topics)).collect()
    };
    let (world, second) = two_brokers();
    assert_eq!(queues(&world, "Orders", ""), BOTH);
    world.close(&second.peer);
    assert_eq!(lost(&world), [("b:0".to_owned(), LossCause::Disconnected, 1)]);
    broker("b", 0, 4).register(&world);
    assert_eq!(lost(&world), []);

    let world = World::with_files(&[], world.files.clone());
    broker("a", 0, 4).register(&world);
    assert_eq!(lost(&world), [(String::new(), LossCause::Unknown, 1)], "after a restart");
    for name in ["a", "b"] {
        assert_success(&world.ask(&ForgetBroker { broker_name: name.into(), address: None }));
    }
    assert_eq!((lost(&world), &*queues(&world, "Orders", "")), (vec![], r#"{"a":4}"#));
}

#[test]
fn a_broker_without_a_route_for_producers_is_listed() {
    let closed = |world: &World| body::<KnownBrokers>(&world.ask(&GetKnownBrokers {})).closed;
    let (world, _second) = two_brokers();
    assert_eq!(closed(&world), [""; 0]);
    world.ask(&WipeWritePermOfBroker { broker_name: "b".into() });
    assert_eq!(closed(&world), ["b"]);
}
