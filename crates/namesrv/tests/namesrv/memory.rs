//! Peers cannot make a name server use more than its memory.

use std::sync::Arc;

use proptest::prelude::*;
use skua_protocol::body::{QueueData, RouteData, TopicQueueMappingInfo};
use skua_protocol::header::ExtFields;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::request::{DeleteKvConfig, DeleteTopicInNamesrv, PutKvConfig};
use skua_protocol::service::ServiceOutcome;
use skua_protocol::{Command, RequestCode, ResponseCode, json};

use crate::common::*;

const SMALL: MemoryBudget = MemoryBudget(32 << 20);

fn small(keys: &[(&str, &str)]) -> World {
    World::with_budget(keys, Arc::default(), SMALL)
}

fn used(world: &World) -> usize {
    world.namesrv.accounts()[0].used()
}

fn assert_names_the_way_out(answer: &Command) {
    assert_eq!(answer.code, ResponseCode::SystemError as i32);
    let remark = answer.remark.as_deref().unwrap();
    assert!(remark.contains("memoryLimitMiB"), "{remark}");
}

fn with_topics(name: &str, topics: impl Iterator<Item = String>) -> TestBroker {
    let mut broker = TestBroker::new(name, 0, name);
    let topics: Vec<_> = topics.map(|name| topic(&name, 1)).collect();
    broker.set_topics(version(1), &topics);
    broker
}

fn mapping(topic: &str, broker: &str, scope: String) -> TopicQueueMappingInfo {
    let scope = Some(scope);
    TopicQueueMappingInfo { topic: topic.into(), bname: broker.into(), scope, ..Default::default() }
}

fn register_topic(world: &World, name: &str, broker: &str) -> Command {
    let queue = QueueData { broker_name: broker.into(), ..QueueData::default() };
    let route = RouteData { queue_datas: vec![queue], ..RouteData::default() };
    let mut request = Command::raw_request(RequestCode::RegisterTopicInNamesrv, ExtFields::new());
    request.fields.push("topic", name);
    world.send(request.with_body(json::to_vec(&route)))
}

/// A text that counts with about this many bytes, because it is escaped in answers.
fn heavy(bytes: usize) -> String {
    "\"".repeat(bytes / 6)
}

/// Registers brokers until not even a short topic fits. Returns their connection.
fn fill(world: &World) -> Arc<TestPeer> {
    let peer = TestPeer::new();
    for (nth, shift) in (0..23).rev().flat_map(|shift| [shift; 2]).enumerate() {
        let mut broker = TestBroker::new(&format!("flood-{nth}"), 0, "a");
        broker.header.ha_server_addr = heavy(1 << shift).into();
        world.send_over(&peer, broker.request());
    }
    for nth in 0..20 {
        register_topic(world, &format!("f{nth}"), "flood-0");
    }
    peer
}

#[test]
fn a_flood_of_any_part_is_refused_and_its_memory_comes_back() {
    let floods: [fn(&mut TestBroker, usize, String); 8] = [
        |broker, _, long| broker.header.broker_name = long.into(),
        |broker, _, long| broker.header.cluster_name = long.into(),
        |broker, _, long| broker.header.zone_name = Some(long.into()),
        |broker, _, long| broker.body.filter_server_list = vec![long],
        |broker, _, long| broker.set_topics(version(1), &[topic(&long, 1), topic("T", 1)]),
        |broker, nth, long| {
            broker.header.broker_name = "one".into();
            broker.header.broker_id = nth as i64;
            broker.header.broker_addr = long.into();
        },
        // These are displaced.
        |broker, _, long| {
            broker.header.broker_name = "one".into();
            broker.header.broker_addr = long.into();
        },
        |broker, _, long| {
            let mapping = mapping("TopicA", &broker.header.broker_name, long);
            broker.table().topic_queue_mapping_info_map.insert("TopicA".into(), mapping);
        },
    ];
    for (kind, flood) in floods.iter().enumerate() {
        let world = small(&[]);
        let mut peers = Vec::new();
        let refusal = (0..9).find_map(|nth| {
            let mut broker = TestBroker::new(&format!("b{nth}"), 0, "a");
            flood(&mut broker, nth, format!("{nth}{}", heavy(1 << 20)));
            peers.push(broker.peer.clone());
            let before = used(&world);
            let answer = broker.register(&world);
            (answer.code != 0).then_some((answer, before))
        });
        let (answer, before) = refusal.unwrap_or_else(|| panic!("flood {kind} is accepted"));
        assert_names_the_way_out(&answer);
        assert!(answer.remark.unwrap().contains(&SMALL.routes().to_string()), "{kind}");
        assert_eq!(used(&world), before, "{kind}");
        peers.iter().for_each(|peer| world.close(peer));
        assert_eq!(used(&world), 0, "{kind}");
    }
}

#[test]
fn a_full_table_keeps_its_brokers_and_their_changes_of_role() {
    let mut world = small(&[("deleteTopicWithBrokerRegistration", "true")]);
    let mut master = TestBroker::new("broker-a", 0, "10.0.0.1:1");
    let mut slave = TestBroker::new("broker-a", 1, "10.0.0.2:1");
    assert_success(&master.register(&world));
    assert_success(&slave.register(&world));
    let flood = fill(&world);
    assert_names_the_way_out(&register_topic(&world, "TopicC", "broker-a"));

    master.set_topics(version(2), &[topic("TopicA", 8), topic("TopicC", 4)]);
    assert_success(&master.register(&world));
    assert!(world.route("TopicC").is_some(), "it has taken the place of TopicB");
    (master.header.broker_id, slave.header.broker_id) = (1, 0);
    slave.body = master.body.clone();
    assert_success(&slave.register(&world));
    assert_success(&master.register(&world));
    assert_eq!(world.members("broker-a")[&0], "10.0.0.2:1");

    slave.set_topics(version(3), &[topic("TopicA", 8), topic("TopicC", 4), topic("TopicD", 4)]);
    world.pass(100_000);
    assert_names_the_way_out(&slave.register(&world));
    assert!(world.route("TopicD").is_none());
    world.run(100_000);
    assert!(flood.is_closed());
    assert!(world.route("TopicA").is_some(), "a refused registration is a sign of life");
    assert_success(&slave.register(&world));
    assert!(world.route("TopicD").is_some());
}

#[test]
fn a_body_that_expands_waits_for_its_turn_and_has_a_limit() {
    let world = small(&[]);
    let mut broker =
        with_topics("b", (0..20_000).map(|nth| format!("a-topic-with-a-usual-name-{nth}")));
    for config in broker.table().topic_config_table.values_mut() {
        config.attributes.insert(String::new(), String::new());
    }
    let mut request = Command::request(&broker.header);
    request.body = broker.body.encode_compressed(request.version).into();
    let answer = world.send_over(&broker.peer, request.clone());
    assert_names_the_way_out(&answer);
    assert!(answer.remark.unwrap().contains(&SMALL.name_server_body().to_string()));
    assert_eq!(used(&world), 0);

    request.body = TestBroker::new("b", 0, "b").body.encode_compressed(request.version).into();
    let outcome = world.start_over(&broker.peer, request);
    assert!(matches!(outcome, ServiceOutcome::Blocking(_)), "its length says nothing");
    assert_success(&finish(outcome));
}

#[test]
fn cached_routes_have_a_limit_and_queries_are_still_answered() {
    let world = small(&[]);
    let mut broker = with_topics("b", (0..12).map(|nth| format!("T{nth}")));
    broker.header.zone_name = Some("z".repeat(256 << 10).into());
    assert_success(&broker.register(&world));
    for nth in 0..12 {
        assert!(world.route(&format!("T{nth}")).is_some());
        let cached = world.namesrv.accounts()[1].used();
        assert!((1..=SMALL.route_cache()).contains(&cached), "{cached}");
    }
}

#[test]
fn an_answer_that_needs_too_much_memory_is_not_made() {
    let world = World::with_budget(&[], Arc::default(), MemoryBudget(128 << 20));
    let mut broker = with_topics("b", ["T".to_owned(), "U".to_owned()].into_iter());
    // Each of these characters has six bytes in JSON.
    let long = "\u{1}".repeat(3 << 19);
    broker.header.cluster_name = long.clone().into();
    assert_success(&broker.register(&world));
    assert_success(&register_topic(&world, &long, "b"));
    for code in [
        RequestCode::GetRouteInfoByTopic,
        RequestCode::GetBrokerClusterInfo,
        RequestCode::GetSystemTopicListFromNs,
        RequestCode::GetAllTopicListFromNameServer,
    ] {
        let mut request = Command::raw_request(code, ExtFields::new());
        request.fields.push("topic", "T");
        assert_names_the_way_out(&world.send(request));
    }
}

#[test]
fn the_configuration_has_a_limit_and_deletions_make_room() {
    let world = small(&[("kvConfigPath", KV_PATH), ("configStorePath", CONFIG_PATH)]);
    let namespace = |nth: usize| format!("{nth}{}", heavy(800 << 10)).into();
    let put = |nth| {
        world.ask(&PutKvConfig { namespace: namespace(nth), key: "k".into(), value: "v".into() })
    };
    assert_success(&put(0));
    assert_success(&put(1));
    let file = world.files.text(KV_PATH);
    assert_names_the_way_out(&put(2));
    assert!(world.files.text(KV_PATH) == file);
    assert_success(&put(1));
    assert_success(&world.ask(&DeleteKvConfig { namespace: namespace(0), key: "k".into() }));
    assert_success(&put(2));

    let update = Command::raw_request(RequestCode::UpdateNamesrvConfig, ExtFields::new());
    assert_names_the_way_out(&world.send(update.with_body("a\n".repeat(100_000))));
}

#[test]
fn twenty_brokers_with_100_000_topics_each_fit_into_1_gib() {
    let world = World::new(&[]);
    for nth in 0..20 {
        let topics = (0..200).map(|nth| format!("a-topic-with-a-usual-name-{nth:06}"));
        assert_success(&with_topics(&format!("b{nth}"), topics).register(&world));
    }
    assert!(used(&world) * 500 < MemoryBudget(1 << 30).routes());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    /// The table itself asserts that no registration takes more than was admitted.
    #[test]
    fn every_counted_byte_comes_back(
        deletes in any::<bool>(),
        steps in proptest::collection::vec(any::<[u8; 10]>(), 1..30),
    ) {
        let world = small(&[("deleteTopicWithBrokerRegistration", &deletes.to_string())]);
        let peers = [TestPeer::new(), TestPeer::new()];
        for [what, name, id, addr, peer, counter, state, topics, renamed, mapped] in steps {
            let name = "b".repeat(1 + usize::from(name % 2));
            let addr = "a".repeat(1 + usize::from(addr % 3));
            let mut broker = TestBroker::new(&name, i64::from(id % 3), &addr);
            broker.peer = peers[usize::from(peer % 2)].clone();
            let names = (0..4).filter(|nth| topics >> nth & 1 == 1).map(|nth| format!("T{nth}"));
            let topics: Vec<_> = names.map(|name| topic(&name, 1)).collect();
            broker.set_topics(version(i64::from(counter % 2)), &topics);
            let table = broker.table();
            table.data_version.state_version = i64::from(state % 2);
            if let Some(config) = table.topic_config_table.get_mut("T0") {
                config.topic_name = format!("T{}", renamed % 4);
            }
            if mapped % 2 == 0 {
                let mapping = mapping("T1", &name, "s".repeat(mapped.into()));
                table.topic_queue_mapping_info_map.insert("T1".into(), mapping);
            }
            let delete = DeleteTopicInNamesrv { topic: "T1".into(), cluster_name: None };
            match what % 8 {
                0 => broker.unregister(&world),
                1 => world.ask(&delete),
                2 => register_topic(&world, "T2", &name),
                _ => broker.register(&world),
            };
            world.route("T1");
        }
        peers.iter().for_each(|peer| world.close(peer));
        prop_assert_eq!(world.namesrv.accounts().map(|account| account.used()), [0; 4]);
    }
}
