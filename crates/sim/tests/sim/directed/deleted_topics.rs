//! A replica that lacks the deletion of a topic must not give consumers offsets of the old topic,
//! because they would skip messages of a new topic with that name.

use skua_protocol::RequestCode as Code;
use skua_protocol::ResponseCode::Success;
use skua_sim::scenario::{Scenario, Server, message, request, scenario};

use super::{TOPIC, promote_by_hand};

const KEPT: &str = "kept";
/// In this time a replica asks the name servers.
const NOTICE_MS: i64 = 600;

/// Gives both topics 20 messages, and a group that has consumed half of them.
fn fill(sim: &Scenario, master: &Server, replica: &Server) {
    master.create_group("readers");
    for topic in [TOPIC, KEPT] {
        master.send_many(topic, 20, 10);
        master.commit("readers", topic, 10);
    }
    sim.wait_same_logs([master, replica]);
    sim.until("the messages at the replica", || replica.consume(KEPT, 0).len() == 20);
}

fn delete(sim: &Scenario, master: &Server, topic: &str) {
    let deletion = request(Code::DeleteTopicInBroker, &format!("topic={topic}"));
    sim.until("the deletion", || master.try_call(deletion.clone()).is_some());
}

fn create_again(sim: &Scenario, master: &Server) {
    delete(sim, master, TOPIC);
    master.create_topic(TOPIC, 1);
    master.send_many(TOPIC, 30, 12);
}

#[track_caller]
fn assert_hides_only_the_old_topic(replica: &Server) {
    assert_eq!(replica.bodies(TOPIC), [""; 0]);
    assert_eq!(replica.committed("readers", TOPIC), None);
    assert_ne!(replica.max_offset(TOPIC), Some(20));
    assert_eq!(replica.bodies(KEPT).len(), 20);
}

fn wait_new_messages(sim: &Scenario, replica: &Server) {
    sim.until("the new messages at the replica", || {
        let bodies = replica.bodies(TOPIC);
        assert!(bodies.iter().all(|body| body.len() == 12), "an old message: {bodies:?}");
        bodies.len() == 30
    });
}

#[test]
fn a_slave_that_is_cut_off_hides_a_deleted_topic() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true");
        fill(sim, &master, &slave);
        sim.cut(&master, &slave);
        create_again(sim, &master);
        sim.sleep(NOTICE_MS);
        assert_hides_only_the_old_topic(&slave);
        assert_eq!(slave.logged("-s skua -k deletedTopics/DefaultCluster/broker-a`"), 1);
        // The slave remembers what the name server has said.
        [&master, &sim.first_name_server()].into_iter().for_each(Server::kill);
        sim.sleep(5000);
        assert_hides_only_the_old_topic(&slave);
        sim.heal_network();
        sim.first_name_server().launch();
        master.start();
        wait_new_messages(sim, &slave);
    });
}

/// The slave has not noticed the cut, and has not asked the name server for a long time.
#[test]
fn an_idle_slave_hides_a_deleted_topic_from_its_first_reader() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true");
        fill(sim, &master, &slave);
        sim.sleep(20_000);
        sim.cut(&master, &slave);
        create_again(sim, &master);
        assert_hides_only_the_old_topic(&slave);
        assert_eq!((master.min_offset(TOPIC), master.max_offset(TOPIC)), (Some(0), Some(30)));
    });
}

/// A slave that was down during the deletion. Its master has died just after the new messages.
fn slave_alone(sim: &Scenario) -> Server {
    let [master, slave] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true");
    fill(sim, &master, &slave);
    slave.stop();
    create_again(sim, &master);
    let name_server = sim.first_name_server();
    [&master, &name_server].into_iter().for_each(Server::cut_power);
    name_server.launch();
    sim.sleep(100);
    slave.start();
    slave
}

#[test]
fn a_slave_that_starts_without_its_master_hides_a_deleted_topic_until_it_is_promoted() {
    scenario(|sim| {
        let slave = slave_alone(sim);
        assert_hides_only_the_old_topic(&slave);
        slave.set("pauseAfterLossMillis=0");
        promote_by_hand(&slave);
        assert_eq!(slave.bodies(TOPIC).len(), 20, "the deletion was lost with the master");
        // The lost deletion must not hide the topic at the next slave.
        let next = sim.broker("brokerRole=SLAVE brokerId=2 slaveReadEnable=true");
        sim.within(5000, "the topic at the new slave", || next.bodies(TOPIC).len() == 20);
    });
}

#[test]
fn an_operator_can_let_a_slave_serve_a_deleted_topic() {
    scenario(|sim| {
        let slave = slave_alone(sim);
        let entry = "namespace=skua key=deletedTopics/DefaultCluster/broker-a";
        sim.first_name_server().must(request(Code::DeleteKvConfig, entry));
        sim.within(NOTICE_MS, "the old messages", || slave.bodies(TOPIC).len() == 20);
    });
}

#[test]
fn a_slave_that_lacks_many_deletions_hides_the_oldest_one_too() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true");
        fill(sim, &master, &slave);
        sim.cut(&master, &slave);
        create_again(sim, &master);
        for topic in (0..70).map(|nth| format!("other{nth}")) {
            assert_eq!(master.send(&topic), Success);
            delete(sim, &master, &topic);
        }
        sim.sleep(NOTICE_MS);
        assert_eq!(slave.bodies(TOPIC), [""; 0]);
        sim.heal_network();
        wait_new_messages(sim, &slave);
    });
}

#[test]
fn a_member_that_is_cut_off_hides_a_deleted_topic() {
    for was_leader in [false, true] {
        scenario(|sim| {
            let group = sim.raft_group(3, "");
            let leader = group.leader();
            let [follower, _] = group.others(&leader);
            fill(sim, &leader, &follower);
            let away = if was_leader { leader } else { follower };
            group.others(&away).iter().for_each(|other| sim.cut(&away, other));
            sim.until("a leader among the others", || group.leader() != away);
            create_again(sim, &group.leader());
            sim.sleep(NOTICE_MS);
            assert_hides_only_the_old_topic(&away);
            sim.heal_network();
            wait_new_messages(sim, &away);
        });
    }
}

#[test]
fn a_replica_of_a_controller_that_is_cut_off_hides_a_deleted_topic() {
    for was_master in [false, true] {
        scenario(|sim| {
            let set = sim.controlled(2, "slaveReadEnable=true");
            let master = set.wait_in_sync(2);
            let slave = set.brokers.iter().find(|it| **it != master).expect("a slave").clone();
            fill(sim, &master, &slave);
            let (away, other) = if was_master { (master, slave) } else { (slave, master) };
            [&other, &set.controller].into_iter().for_each(|to| sim.cut(&away, to));
            other.wait_send("probe");
            create_again(sim, &other);
            sim.sleep(NOTICE_MS);
            assert_hides_only_the_old_topic(&away);
            sim.heal_network();
            wait_new_messages(sim, &away);
        });
    }
}

/// The former master's log is longer than the position of the deletion, but has other records.
#[test]
fn a_former_master_with_a_longer_log_hides_a_deleted_topic() {
    scenario(|sim| {
        let [old, new] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true");
        fill(sim, &old, &new);
        sim.cut(&old, &new);
        old.send_many("filler", 40, 1000);
        old.stop();
        promote_by_hand(&new);
        create_again(sim, &new);
        old.set(skua_sim::scenario::SLAVE_CONF);
        old.start();
        assert_hides_only_the_old_topic(&old);
    });
}

#[test]
fn a_leader_that_was_frozen_does_not_remove_the_deletions_of_its_successor() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let old = group.leader();
        let others = group.others(&old);
        fill(sim, &old, &others[0]);
        others.iter().for_each(|other| sim.cut(&old, other));
        // Its next registration is due when it wakes up.
        old.freeze(31_000, || create_again(sim, &group.leader()));
        sim.sleep(3000);
        assert_hides_only_the_old_topic(&old);
    });
}

/// The master saves a deletion a moment after its answer. By then its log is closed.
#[test]
fn a_master_that_hands_over_just_after_a_deletion_serves_the_new_topic() {
    scenario(|sim| {
        let set = sim.controlled(2, "slaveReadEnable=true");
        let old = set.wait_in_sync(2);
        let new = set.brokers.iter().find(|it| **it != old).expect("a slave").clone();
        fill(sim, &old, &new);
        delete(sim, &old, TOPIC);
        new.freeze(200, || old.begin_stop());
        new.wait_send("probe");
        new.create_topic(TOPIC, 1);
        new.send_many(TOPIC, 30, 12);
        old.wait_logged("stopped");
        sim.sleep(1);
        old.start();
        sim.sleep(NOTICE_MS);
        wait_new_messages(sim, &old);
    });
}

/// The topic lives on at the promoted slave, so the former master needs its queues again.
#[test]
fn a_former_master_gets_a_topic_back_whose_deletion_is_truncated() {
    for was_deleted_before in [false, true] {
        scenario(|sim| {
            let [old, new] =
                sim.pair("ASYNC_MASTER", "slaveReadEnable=true pauseAfterLossMillis=0");
            if was_deleted_before {
                old.must(message(TOPIC, 1, "of the first topic", ""));
                delete(sim, &old, TOPIC);
            }
            fill(sim, &old, &new);
            sim.cut(&old, &new);
            delete(sim, &old, TOPIC);
            old.kill();
            promote_by_hand(&new);
            new.send_many(TOPIC, 3, 10);
            sim.heal_network();
            old.set(skua_sim::scenario::SLAVE_CONF);
            old.launch();
            sim.wait_same_logs([&old, &new]);
            sim.sleep(NOTICE_MS);
            assert_eq!(old.bodies(TOPIC).len(), 23);
            assert_eq!(old.consume(TOPIC, 1).len(), 0);
        });
    }
}

#[test]
fn the_log_overrules_the_file_of_deleted_topics() {
    for content in ["broken", "{}", r#"{"orders":1}"#] {
        scenario(|sim| {
            let [master, slave] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true");
            fill(sim, &master, &slave);
            master.must(message(TOPIC, 1, "of the first topic", ""));
            create_again(sim, &master);
            master.create_topic(TOPIC, 2);
            // A snapshot follows in the next file of the log.
            master.send_many(KEPT, 200, 1000);
            sim.sleep(100);
            sim.wait_same_logs([&master, &slave]);
            slave.stop();
            slave.write("/store/config/deletedTopics.json", content);
            slave.remove("/store/consumequeue");
            slave.start();
            sim.sleep(NOTICE_MS);
            assert_eq!((slave.bodies(TOPIC).len(), slave.consume(TOPIC, 1).len()), (30, 0));
        });
    }
}

#[test]
fn the_backup_of_a_broken_file_keeps_deleted_messages_out_of_rebuilt_queues() {
    scenario(|sim| {
        let master = sim.broker("");
        master.send_many(TOPIC, 20, 10);
        delete(sim, &master, TOPIC);
        master.create_topic(TOPIC, 1);
        master.stop();
        let file = "/store/config/deletedTopics.json";
        master.write(format!("{file}.bak"), master.read(file));
        master.write(file, "broken");
        master.remove("/store/consumequeue");
        master.start();
        assert_eq!(master.bodies(TOPIC), [""; 0]);
    });
}

/// The snapshot still has the deletion, but all messages in that queue came after it.
#[test]
fn a_deletion_that_has_expired_does_not_empty_the_queue_of_a_refilled_slave() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "fileReservedTime=0");
        master.send_many(TOPIC, 1, 10);
        create_again(sim, &master);
        slave.stop();
        slave.remove("/store");
        master.send_many("filler", 50, 10_000);
        master.must(request(Code::DeleteExpiredCommitLog, ""));
        sim.until("the expiry", || master.min_offset(TOPIC) == Some(30));
        slave.start();
        sim.until("the end of the queue at the slave", || slave.max_offset(TOPIC) == Some(30));
        sim.sleep(NOTICE_MS);
        master.stop();
        promote_by_hand(&slave);
        assert_eq!(slave.max_offset(TOPIC), Some(30));
    });
}

#[test]
fn the_last_answer_of_a_dead_name_server_ends_with_the_next_announcement() {
    scenario(|sim| {
        let (_, second) = (sim.name_server(), sim.name_server());
        let [old, new] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true pauseAfterLossMillis=0");
        let other = sim.broker("brokerRole=SLAVE brokerId=2 slaveReadEnable=true");
        fill(sim, &old, &other);
        sim.wait_same_logs([&old, &new]);
        [&new, &other].into_iter().for_each(|slave| sim.cut(&old, slave));
        delete(sim, &old, TOPIC);
        sim.sleep(NOTICE_MS);
        [&old, &second].into_iter().for_each(Server::cut_power);
        promote_by_hand(&new);
        sim.within(5000, "the topic at the other slave", || other.bodies(TOPIC).len() == 20);
    });
}

#[test]
fn a_slave_repeats_a_deletion_that_its_disk_has_refused() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true");
        fill(sim, &master, &slave);
        sim.sleep(5000);
        // A name server would tell of the deletion, but only after a moment.
        sim.cut(&slave, &sim.first_name_server());
        slave.fail_writes("/store/consumequeue", 3000);
        delete(sim, &master, TOPIC);
        slave.wait_logged("the queues of a deleted topic are not empty");
        master.create_topic(TOPIC, 1);
        sim.until("the new topic", || slave.has_topic(TOPIC));
        assert_eq!(slave.bodies(TOPIC), [""; 0]);
        sim.heal_network();
        sim.sleep(5000);
        master.switch_to(&slave);
        assert_eq!(slave.bodies(TOPIC), [""; 0]);
    });
}
