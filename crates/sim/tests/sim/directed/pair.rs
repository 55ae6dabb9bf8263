//! A master and its slave. Their logs must be equal byte for byte.

use serde_json::{Value, json};
use skua_protocol::RequestCode as Code;
use skua_protocol::ResponseCode::{FlushSlaveTimeout, SlaveNotAvailable, Success};
use skua_sim::scenario::{SLAVE_CONF, Server, message, pull, request, scenario};

use super::{TOPIC, log_file, promote_by_hand};

#[test]
fn a_slave_catches_up_after_restarts_of_both_and_then_writes_twice() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "");
        master.send_many(TOPIC, 20, 3000);
        sim.wait_same_logs([&master, &slave]);

        slave.stop();
        master.send_many(TOPIC, 50, 3000);
        slave.start();
        sim.wait_same_logs([&master, &slave]);

        master.kill();
        master.set("brokerRole=SYNC_MASTER");
        master.start();
        master.wait_followed();
        slave.crash();
        master.wait_followed();
        master.send_many(TOPIC, 10, 3000);
        assert!(slave.log() == master.log(), "each answer came after the second copy");
        assert!(master.log().len() > 1, "the log crossed the end of a file");
        let sent = [20, 50, 10].into_iter().flat_map(|count| 0..count);
        assert!(master.bodies(TOPIC).into_iter().eq(sent.map(|nth| format!("{nth:x<3000}"))));
    });
}

#[test]
fn double_write_says_what_it_could_not_do() {
    scenario(|sim| {
        let master = sim.broker("brokerRole=SYNC_MASTER slaveTimeout=4000");
        assert_eq!(master.send(TOPIC), SlaveNotAvailable);
        let slave = sim.broker(SLAVE_CONF);
        master.wait_followed();
        assert_eq!(master.send(TOPIC), Success);
        slave.freeze(5000, || {
            assert_eq!(master.send(TOPIC), FlushSlaveTimeout);
            assert_eq!(master.code(message(TOPIC, 0, "body", "WAIT=false")), Success);
        });
        master.wait_followed();
        assert_eq!(master.send(TOPIC), Success);
        slave.stop();
        sim.until("the slave gone", || !master.is_followed());
        assert_eq!(master.send(TOPIC), SlaveNotAvailable);
    });
}

#[test]
fn offsets_committed_at_the_slave_come_back_and_never_go_back() {
    scenario(|sim| {
        const GROUP: &str = "TOOLS_CONSUMER";
        let [master, slave] = sim.pair("ASYNC_MASTER", "slaveReadEnable=true");
        // The broker does not keep offsets after the end of a queue.
        master.send_many(TOPIC, 10, 10);
        master.commit(GROUP, TOPIC, 7);
        sim.within(5000, "the offset at the slave", || slave.committed(GROUP, TOPIC) == Some(7));
        master.stop();
        slave.commit(GROUP, TOPIC, 9);
        master.start();
        sim.until("the offset at the master", || master.committed(GROUP, TOPIC) == Some(9));
        // Only a commit at the master can move an offset back. The slave then copies it.
        master.commit(GROUP, TOPIC, 3);
        sim.until("the slave to follow", || slave.committed(GROUP, TOPIC) == Some(3));
        assert_eq!(master.committed(GROUP, TOPIC), Some(3));
    });
}

#[test]
fn a_slave_with_another_log_is_named_and_left_as_it_is() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "");
        master.send_many(TOPIC, 1, 10);
        sim.wait_same_logs([&master, &slave]);
        slave.stop();
        master.stop();
        master.remove("/store");
        super::forget_slaves(sim);
        master.start();
        master.send_many(TOPIC, 5, 10);
        let before = slave.log();
        slave.launch();
        slave.wait_logged("belongs to replica set");
        assert!(!master.is_followed());
        assert!(slave.log() == before);
    });
}

#[test]
fn an_empty_slave_gets_the_first_file_too() {
    scenario(|sim| {
        let master = sim.broker("");
        master.send_many(TOPIC, 100, 3000);
        assert!(master.log().len() > 2);
        let slave = sim.broker(SLAVE_CONF);
        sim.wait_same_logs([&master, &slave]);
        assert!(slave.exists(&log_file(0)));
    });
}

#[test]
fn a_name_server_that_was_frozen_while_the_pair_changed_catches_up() {
    scenario(|sim| {
        let (sees, stale) = (sim.name_server(), sim.name_server());
        let [master, slave] = sim.pair("ASYNC_MASTER", "");
        sim.until("the slave at both", || stale.id_of(&slave).is_some());
        stale.freeze(10_000, || {
            slave.kill();
            assert_eq!(master.send("MadeMeanwhile"), Success);
            sim.until("the slave gone at the other", || sees.id_of(&slave).is_none());
        });
        sim.until("the slave gone at the stale one", || stale.id_of(&slave).is_none());
        let route = request(Code::GetRouteInfoByTopic, "topic=MadeMeanwhile");
        sim.until("the new topic at the stale one", || stale.try_call(route.clone()).is_some());
    });
}

/// The clocks of a master and its slave are hours apart, and the slave replaces the master.
fn clocks_are_apart(ahead_ms: i64) {
    scenario(|sim| {
        let master = sim.broker("brokerRole=SYNC_MASTER haSendHeartbeatInterval=500");
        let slave = sim.launch_broker(&format!("{SLAVE_CONF} haSendHeartbeatInterval=500"));
        slave.set_clock_error(ahead_ms);
        master.wait_followed();
        master.send_many(TOPIC, 100, 2000);
        // The master delivers delayed messages by its own clock.
        master.must(message("later", 0, "level", "DELAY=1"));
        master.must(message("later", 0, "timer", "TIMER_DELAY_SEC=1"));
        sim.until("what has waited", || master.max_offset("later") == Some(2));
        slave.crash();
        master.wait_followed();
        master.send_many(TOPIC, 20, 2000);
        let lag_ms = master.inside().broker.slaves().0[0].lag_ms;
        assert!((0..60_000).contains(&lag_ms), "the lag depends on the clocks: {lag_ms}");
        assert_eq!(master.table(Code::GetBrokerHaStatus)["inSyncSlaveNums"], 1);

        master.kill();
        slave.set("pauseAfterLossMillis=0");
        promote_by_hand(&slave);
        assert_eq!(slave.max_offset(TOPIC), Some(120));
        // The slave may deliver a message again that the master has delivered just before its end.
        let later = slave.max_offset("later").expect("they are there");
        assert!((2..=4).contains(&later), "{later}");
        // The slave now uses its own clock, even if that is behind the old master's.
        slave.send_many(TOPIC, 30, 2000);
        sim.until("the last message", || slave.max_offset(TOPIC) == Some(150));
        let stored = slave.consume(TOPIC, 0);
        let apart = stored[149].store_timestamp.since(stored[119].store_timestamp);
        assert!((apart - ahead_ms).abs() < 600_000, "{apart}");
        for round in 1..=2 {
            slave.crash();
            assert_eq!(slave.consume(TOPIC, 0).len(), 120 + 30 * round, "all of it after a kill");
            assert!(slave.max_offset("later") >= Some(later));
            slave.send_many(TOPIC, 30, 2000);
        }
    });
}

#[test]
fn a_slave_whose_clock_is_ahead_loses_nothing() {
    clocks_are_apart(2 * 3_600_000);
}

#[test]
fn a_slave_whose_clock_is_behind_loses_nothing() {
    clocks_are_apart(-2 * 3_600_000);
}

/// The master treats none of its messages as cached, and the slave this percentage of its memory.
/// Checks to which broker the master and the slave send a consumer that lags.
fn slow_master(ratio_of_slave: u8, suggested: [&str; 2]) {
    scenario(|sim| {
        let keys = "slaveReadEnable=true accessMessageInMemoryMaxRatio";
        let master = sim.broker(&format!("{keys}=0"));
        let slave = sim.broker(&format!("{SLAVE_CONF} {keys}={ratio_of_slave}"));
        master.send_many(TOPIC, 100, 10);
        sim.until("all of it at the slave", || slave.bodies(TOPIC).len() == 100);
        assert_eq!(slave.bodies(TOPIC), master.bodies(TOPIC));
        let suggests = |broker: &Server, offset| {
            let answer = broker.call(pull(TOPIC, 0, offset));
            answer.fields.get("suggestWhichBrokerId").expect("an id").to_owned()
        };
        assert_eq!([suggests(&master, 0), suggests(&slave, 0)], suggested);
        assert_eq!(suggests(&slave, 100), "0", "a consumer that has caught up goes back");
    });
}

#[test]
fn a_slow_master_sends_to_its_slave() {
    slow_master(0, ["1", "1"]);
}

#[test]
fn a_slave_that_has_all_in_memory_sends_back_to_the_master() {
    slow_master(100, ["1", "0"]);
}

#[test]
fn a_slave_gets_each_table_of_its_master_and_most_within_a_second() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", "");
        let mut took = Vec::new();
        // Waits until both have the same part of a table, and it contains the text.
        let mut follows = |code, part: &str, text: &str| {
            let began = sim.now();
            sim.within(5000, &format!("{text} in {code} of both"), || {
                let [ours, theirs] = [&master, &slave].map(|broker| broker.table(code));
                let part = |table: &Value| table.pointer(part).cloned().unwrap_or_default();
                part(&ours).to_string().contains(text) && part(&ours) == part(&theirs)
            });
            took.push(sim.now().since(began));
        };
        for round in 0..3 {
            let (topic, group) = (format!("Topic{round}"), format!("Group{round}"));
            master.create_topic(&topic, 3);
            follows(Code::GetAllTopicConfig, "/topicConfigTable", &topic);
            master.create_group(&group);
            follows(Code::GetAllSubscriptionGroupConfig, "/subscriptionGroupTable", &group);
            master.commit(&group, &topic, 0);
            follows(Code::GetAllConsumerOffset, "/offsetTable", &format!("{topic}@{group}"));
            let mode = json!({ "topic": topic, "consumerGroup": group, "mode": "POP" });
            master.must(request(Code::SetMessageRequestMode, "").with_body(mode.to_string()));
            follows(Code::GetAllMessageRequestMode, "", &group);
            master.must(message(&topic, 0, "later", "DELAY=1"));
            sim.until("the delivery of the delayed message", || {
                master.table(Code::GetAllDelayOffset)["offsetTable"]["1"] == round + 1
            });
            follows(Code::GetAllDelayOffset, "/offsetTable", "1");
            master.must(message(&topic, 0, "later", "TIMER_DELAY_SEC=3600"));
            follows(Code::GetTimerMetrics, &format!("/timingCount/{topic}/count"), "1");
        }
        took.sort_unstable();
        assert!(took[took.len() / 2] < 1000, "{took:?}");
    });
}

#[test]
fn a_slave_with_async_flush_acknowledges_without_its_disk() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", "");
        master.wait_send(TOPIC);
        slave.stall_disk("/store/commitlog", 20_000);
        assert_eq!(master.send(TOPIC), Success);
    });
}

#[test]
fn a_broker_registers_again_when_its_connection_to_a_name_server_ends() {
    scenario(|sim| {
        let (broker, name_server) = (sim.broker(""), sim.first_name_server());
        sim.sleep(3000);
        name_server.kill();
        name_server.launch();
        sim.sleep(10);
        sim.within(3000, "the registration", || name_server.id_of(&broker).is_some());
    });
}

#[test]
fn a_slave_that_is_being_filled_gives_no_offset_of_its_own() {
    scenario(|sim| {
        let master = sim.broker("");
        master.send_many(TOPIC, 10, 10);
        master.create_group("G");
        master.commit("G", TOPIC, 7);
        // Nobody listens there, so the slave stays empty.
        let slave = sim.broker(&format!("{SLAVE_CONF} haMasterAddress={}:1", master.addr().ip()));
        assert_eq!(slave.committed("G", TOPIC), Some(7));
    });
}

#[test]
fn a_refilled_slave_keeps_the_ends_of_expired_queues_in_a_power_cut() {
    scenario(|sim| {
        let keys = "flushDiskType=SYNC_FLUSH fileReservedTime=0 maxWaitForReplicasMillis=0";
        let [master, slave] = sim.pair("SYNC_MASTER", keys);
        master.send_many(TOPIC, 5, 10);
        master.send_many("filler", 50, 10_000);
        slave.lose_store();
        master.must(request(Code::DeleteExpiredCommitLog, ""));
        sim.until("the expiry", || !master.exists(&log_file(2)));
        slave.start();
        master.wait_send("filler");
        [&master, &slave].into_iter().for_each(Server::cut_power);
        slave.set("brokerRole=ASYNC_MASTER brokerId=0");
        slave.start();
        assert_eq!(slave.max_offset(TOPIC), Some(5));
    });
}

#[test]
fn a_returning_master_does_not_wait_for_a_commit_that_a_consumer_only_repeats() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "enableSlaveActingMaster=true");
        master.send_many(TOPIC, 3, 10);
        master.create_group("readers");
        sim.wait_same_logs([&master, &slave]);
        master.kill();
        slave.wait_logged("this slave acts for its master");
        slave.commit("readers", TOPIC, 2);
        let fields = format!("consumerGroup=readers topic={TOPIC} queueId=0 commitOffset=2");
        let commit = request(Code::UpdateConsumerOffset, &fields);
        for _ in 0..8 {
            let (own, addr, commit) = (sim.clone(), slave.addr(), commit.clone());
            sim.spawn(async move {
                loop {
                    drop(own.call(addr, commit.clone(), 1000).await);
                    own.world().sleep(5).await;
                }
            });
        }
        master.launch();
        let name_server = sim.first_name_server();
        sim.within(3000, "the master in the routes", || name_server.id_of(&master) == Some(0));
        assert_eq!(master.committed("readers", TOPIC), Some(2));
    });
}
