//! A client gets the addresses of the network through which it asks.

use skua_protocol::Command;
use skua_protocol::request::{
    GetBrokerClusterInfo, GetBrokerMemberGroup, GetRouteInfoByTopic, GetSystemTopicListFromNs,
};

use crate::common::{CLUSTER, TestBroker, TestPeer, World};

#[test]
fn each_answer_with_addresses_has_those_of_the_port_that_was_asked() {
    let world = World::new(&[("externalListenPort", "9877")]);
    let mut master = TestBroker::new("a", 0, "inside:1");
    master.header.external_addr = Some("outside:1".into());
    master.register(&world);
    let slave = TestBroker::new("a", 1, "only:1");
    slave.register(&world);
    let route = Command::request(&GetRouteInfoByTopic { topic: "TopicA".into(), ..<_>::default() });
    let members = GetBrokerMemberGroup { cluster_name: CLUSTER.into(), broker_name: "a".into() };
    let ask = |port, request: &Command| {
        let answer = world.send_over(&TestPeer::at(port), request.clone());
        String::from_utf8_lossy(&answer.body).into_owned()
    };
    for request in [
        route.clone(),
        Command::request(&GetBrokerClusterInfo {}),
        Command::request(&members),
        Command::request(&GetSystemTopicListFromNs {}),
    ] {
        // The first answer fills the cache of routes.
        let [inside, outside] = [9876, 9877].map(|port| ask(port, &request));
        assert!(inside.contains("inside:1"), "{inside}");
        assert_eq!(outside, inside.replace("inside:1", "outside:1"));
        assert_eq!(ask(9876, &request), inside);
    }

    master.header.external_addr = Some("moved:1".into());
    master.register(&world);
    let moved = ask(9877, &route);
    assert!(moved.contains("moved:1") && moved.contains("only:1"), "{moved}");
}
