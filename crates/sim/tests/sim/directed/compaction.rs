//! Compacted topics at replicas that never had the first files of the log.

use skua_protocol::RequestCode::{DeleteTopicInBroker, UpdateAndCreateTopic};
use skua_protocol::record::Message;
use skua_sim::scenario::{
    LOG_FILE_BYTES, Scenario, Server, body_of, message, pull, request, scenario,
};
use skua_sim::tiered::ZERO_RETENTION_CONF;

use super::{TOPIC, promote_by_hand};

fn create_topic(master: &Server) {
    let fields = format!(
        "topic={TOPIC} defaultTopic=TBW102 readQueueNums=1 writeQueueNums=1 perm=6 order=false \
         topicFilterType=SINGLE_TAG attributes=+cleanup.policy=COMPACTION"
    );
    master.must(request(UpdateAndCreateTopic, &fields));
}

/// Sends a message for each key, and waits until these brokers have deleted its log file.
fn put(sim: &Scenario, brokers: &[&Server], keys: &[&str], version: u32) {
    for key in keys {
        brokers[0].must(message(TOPIC, 0, format!("{key}{version}"), &format!("KEYS={key}")));
    }
    let end = brokers[0].inside().store.appended();
    brokers[0].send_many("filler", 14, LOG_FILE_BYTES as usize / 4);
    sim.until("deleted files", || {
        brokers.iter().all(|it| it.inside().store.min_physical_offset() >= end)
    });
}

/// The bodies that a consumer gets before the end of the queue. It may have to wait for them.
fn consume(sim: &Scenario, broker: &Server, end: usize) -> Vec<String> {
    let (mut offset, mut bodies) = (0, Vec::new());
    sim.until("the end of the queue", || {
        let answer = broker.call(pull(TOPIC, 0, offset));
        offset = answer.fields.get("nextBeginOffset").map_or(offset, |it| it.parse().unwrap());
        bodies.extend(Message::decode_all(&answer.body).unwrap().iter().map(body_of));
        offset == end
    });
    bodies
}

#[test]
fn a_new_slave_gets_the_compacted_messages() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", ZERO_RETENTION_CONF);
        create_topic(&master);
        put(sim, &[&master], &["a", "b", "a"], 1);
        slave.lose_store();
        slave.start();
        sim.until("the compacted file", || slave.exists("/store/compaction/orders/0"));
        sim.sleep(1000);
        master.kill();
        promote_by_hand(&slave);
        assert_eq!(consume(sim, &slave, 3), ["b1", "a1"]);
    });
}

#[test]
fn a_member_that_was_away_gets_the_compacted_messages() {
    scenario(|sim| {
        let group = sim.raft_group(3, ZERO_RETENTION_CONF);
        let leader = group.leader();
        let [away, other] = group.others(&leader);
        create_topic(&leader);
        put(sim, &[&leader, &away, &other], &["a", "b"], 1);
        away.stop();
        put(sim, &[&leader, &other], &["a", "c"], 2);
        away.start();
        sim.until("the end of the queue", || away.max_offset(TOPIC) == Some(4));
        // A consumer may still get `a1` from the old file.
        let bodies = consume(sim, &away, 4);
        assert!(bodies.ends_with(&["b1", "a2", "c2"].map(String::from)), "{bodies:?}");
    });
}

#[test]
fn a_slave_deletes_the_compacted_messages_of_a_deleted_topic() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", ZERO_RETENTION_CONF);
        create_topic(&master);
        put(sim, &[&master, &slave], &["old"], 1);
        master.must(request(DeleteTopicInBroker, &format!("topic={TOPIC}")));
        create_topic(&master);
        put(sim, &[&master, &slave], &["a", "b"], 1);
        master.kill();
        promote_by_hand(&slave);
        assert_eq!(consume(sim, &slave, 2), ["a1", "b1"]);
    });
}
