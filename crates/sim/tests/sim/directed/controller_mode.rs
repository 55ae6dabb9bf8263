//! Brokers whose master a controller elects.

use std::collections::BTreeSet;

use serde_json::Value;
use skua_protocol::RequestCode as Code;
use skua_protocol::ResponseCode::{ServiceNotAvailable, Success};
use skua_sim::scenario::{Scenario, Server, message, request, scenario};

use super::{TOPIC, count_in, log_file};

const EPOCHS: &str = "/store/epochFileCheckpoint";

/// Waits until consumers can see this many messages.
#[track_caller]
fn wait_visible(sim: &Scenario, broker: &Server, count: i64) {
    let what = format!("{count} messages at {broker:?}");
    sim.until(&what, || broker.max_offset(TOPIC) == Some(count));
}

/// The master does its work without its slave and its controller. Nobody sees that work, and the next
/// master does it again.
#[test]
fn the_work_of_a_master_that_is_cut_off_is_neither_seen_nor_skipped() {
    scenario(|sim| {
        let keys = "maxWaitForReplicasMillis=0 messageDelayLevel=4s transactionTimeOut=1000 \
                    transactionCheckInterval=1000";
        let cluster = sim.controlled(2, keys);
        let [old, new] = &cluster.brokers[..] else { unreachable!() };
        let pop = |master: &Server, most: u32, invisible_ms: i64| -> Vec<String> {
            let fields = format!("maxMsgNums={most} invisibleTime={invisible_ms}");
            master.pop("popping", "popped", &fields).0.into_iter().map(|one| one.body).collect()
        };
        ["popped", "later"].into_iter().for_each(|topic| old.create_topic(topic, 1));
        for body in ["revived", "undone"] {
            old.must(message("popped", 0, body, ""));
        }
        let transactor = sim.transactor();
        transactor.prepare(old, "later", "half");
        old.must(message("later", 0, "by-level", "DELAY=1"));
        old.must(message("later", 0, "by-timer", "TIMER_DELAY_MS=4000"));
        assert_eq!(pop(old, 1, 4000), ["revived"]);
        // The slave has no time to copy this topic.
        assert_eq!(old.send(TOPIC), Success);
        sim.cut(old, &cluster.controller);
        new.kill();

        transactor.commit_all();
        let (own, addr) = (sim.clone(), old.addr());
        sim.spawn(async move {
            let answer = own.call(addr, message(TOPIC, 0, "unconfirmed", ""), 10_000).await;
            assert_ne!(answer.expect("an answer").code, 0);
        });
        assert_eq!(pop(old, 1, 600_000), [""; 0]);
        sim.until("the end of the epoch", || cluster.master().is_none());
        assert_eq!(old.send(TOPIC), ServiceNotAvailable, "its lease has ended");
        assert_eq!(old.max_offset(TOPIC), Some(1));
        assert_eq!(count_in(old, "/store/commitlog", "unconfirmed"), 1);

        new.launch();
        assert_eq!(cluster.wait_in_sync(1), *new);
        sim.heal_network();
        cluster.wait_in_sync(2);
        assert_eq!(count_in(old, "/store/commitlog", "unconfirmed"), 0);
        assert!(new.has_topic(TOPIC));
        assert!(new.read_text("/store/config/subscriptionGroup.json").contains("popping"));
        // The old master leads again, with everything that it remembers.
        new.stop();
        assert_eq!(cluster.wait_in_sync(1), *old);
        let mut popped = BTreeSet::new();
        sim.until("both popped messages", || {
            popped.extend(pop(old, 2, 600_000));
            popped.iter().eq(["revived", "undone"])
        });
        sim.until("the three later messages", || {
            BTreeSet::from_iter(old.bodies("later")).iter().eq(["by-level", "by-timer", "half"])
        });
    });
}

#[test]
fn a_replica_that_has_lost_records_does_not_wipe_the_others() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        for (round, loses_all) in [(1, false), (2, true)] {
            let master = cluster.wait_in_sync(2);
            let slave = cluster.brokers.iter().find(|one| **one != master).expect("two brokers");
            assert_eq!(master.send(TOPIC), Success);
            let older = master.read(&log_file(0));
            assert_eq!(master.send(TOPIC), Success);
            // The master becomes the only member, so the controller can elect no other broker.
            slave.stop();
            assert_eq!(master.send("alone"), Success);
            master.kill();
            // With its checksums, the broker would know of the loss and would heal its log.
            for known in ["/store/checkpoint", "/store/checksums"] {
                if master.exists(known) {
                    master.remove(known);
                }
            }
            // A power cut keeps the file, because its name is synced before it gets a record.
            master.write(log_file(0), if loses_all { vec![0; older.len()] } else { older });
            master.write("/store/lastRun", "of an earlier boot");
            // The master comes back first. It still waits for the slave after an orderly restart.
            for restarts in [true, false] {
                let before = master.logged("waits up to 600000");
                master.launch();
                sim.until("a master that waits", || master.logged("waits up to 600000") > before);
                if restarts {
                    master.stop();
                }
            }
            let pauses = slave.logged("only after a pause");
            slave.launch();
            assert_eq!(cluster.wait_in_sync(2), *slave);
            assert!(
                slave.logged("only after a pause") > pauses,
                "a consumer may have the lost message"
            );
            cluster.brokers.iter().for_each(|broker| wait_visible(sim, broker, 2 * round));
        }

        // A replica without its folder gets a new id.
        let emptied = cluster.wait_in_sync(2);
        emptied.kill();
        emptied.remove("/store");
        emptied.launch();
        wait_visible(sim, &emptied, 4);
        assert_eq!(emptied.read_text("/store/brokerIdentity"), "DefaultCluster#broker-a#3");

        // All brokers restart, and the controller does not see it.
        cluster.wait_in_sync(2);
        cluster.controller.kill();
        let epochs = cluster.brokers[0].read(EPOCHS);
        cluster.brokers.iter().for_each(Server::kill);
        cluster.brokers.iter().for_each(Server::launch);
        cluster.controller.launch();
        cluster.brokers[0].wait_send("again");
        let master = cluster.wait_in_sync(2);
        assert_ne!(master.read(EPOCHS), epochs);
        wait_visible(sim, &master, 4);

        // The controller loses its data, and an operator names the master.
        cluster.controller.kill();
        cluster.controller.remove("/controller");
        cluster.controller.launch();
        cluster.wait_alive(2);
        cluster.elect(3);
        cluster.wait_in_sync(2);

        // Logs without epochs are compared by their bytes, as after a move from fixed roles.
        for broker in &cluster.brokers {
            broker.kill();
            broker.write(EPOCHS, "damaged");
        }
        cluster.brokers.iter().for_each(Server::start);
        assert_eq!(cluster.wait_in_sync(2).send(TOPIC), Success);
        cluster.brokers.iter().for_each(|broker| wait_visible(sim, broker, 5));
    });
}

#[test]
fn a_slave_that_comes_late_keeps_its_log_if_the_master_has_lost_all() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "maxWaitForReplicasMillis=1000");
        let master = cluster.wait_in_sync(2);
        let slave = cluster.brokers.iter().find(|one| **one != master).expect("two brokers");
        assert_eq!(master.send(TOPIC), Success);
        slave.stop();
        assert_eq!(master.send("alone"), Success);
        master.kill();
        ["/store/checkpoint", "/store/checksums"]
            .iter()
            .filter(|known| master.exists(known))
            .for_each(|known| master.remove(known));
        master.write(log_file(0), vec![0; master.read(&log_file(0)).len()]);
        master.write("/store/lastRun", "of an earlier boot");
        master.launch();
        master.wait_send("later");

        slave.launch();
        slave.wait_logged("diverged");
        assert!(count_in(slave, "/store/commitlog", TOPIC) > 0);
        assert_eq!(count_in(slave, "/store/commitlog", "later"), 0);
    });
}

#[test]
fn without_waiting_for_slaves_a_returning_master_sets_its_last_messages_aside() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "allAckInSyncStateSet=false enableMasterLease=false");
        let [old, new] = &cluster.brokers[..] else { unreachable!() };
        assert_eq!(old.send(TOPIC), Success);
        sim.wait_same_logs([old, new]);
        sim.cut(old, &cluster.controller);
        assert_eq!(cluster.wait_in_sync(1), *new);
        assert_eq!(old.send(TOPIC), Success);
        wait_visible(sim, old, 2);
        sim.heal_network();
        cluster.wait_in_sync(2);
        wait_visible(sim, old, 1);
    });
}

#[test]
fn offsets_reach_a_new_replica_and_an_old_master_does_not_raise_them() {
    scenario(|sim| {
        let mut cluster = sim.controlled(1, "");
        let old = cluster.wait_in_sync(1);
        old.send_many(TOPIC, 3, 10);
        old.create_group("G");
        old.commit("G", TOPIC, 3);
        let new = cluster.add("");
        cluster.wait_in_sync(2);
        old.freeze(10_000, || {
            assert_eq!(cluster.wait_in_sync(1), new);
            assert_eq!(new.committed("G", TOPIC), Some(3));
            new.commit("G", TOPIC, 1);
        });
        cluster.wait_in_sync(2);
        new.stop();
        assert_eq!(old.committed("G", TOPIC), Some(1));

        // The log has a later epoch than the controller, as after a restore of the controller.
        old.stop();
        old.set("maxWaitForReplicasMillis=0");
        old.write(EPOCHS, "1\n0\n12-0\n");
        old.launch();
        cluster.controller.wait_logged("choose the master with");
        cluster.elect(1);
        old.wait_send(TOPIC);
        assert!(old.read_text(EPOCHS).contains("\n12-0\n"));
    });
}

#[test]
fn a_master_whose_disk_is_full_hands_over_with_its_users() {
    scenario(|sim| {
        let keys = r#"authenticationEnabled=true clusterKeyFile=firstKey
            initAuthenticationUser={"username":"admin","password":"admin-secret"}
            innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"inner-secret"}"#;
        let ann = |code| request(code, "username=ann").with_body(r#"{"password":"secret"}"#);
        let has_ann = |broker: &Server| !broker.call(ann(Code::AuthGetUser)).body.is_empty();
        let mut cluster = sim.controlled(1, keys);
        let large = cluster.wait_in_sync(1);
        large.must(ann(Code::AuthCreateUser));
        let small = cluster.add(keys);
        cluster.wait_in_sync(2);
        cluster.elect(2);
        assert_eq!(cluster.wait_in_sync(2), small);
        assert!(has_ann(&small), "a new broker copies the users");
        small.send_many(TOPIC, 1, 50_000);
        small.must(ann(Code::AuthDeleteUser));

        small.fill_disk();
        sim.until("another master", || cluster.master().as_ref() == Some(&large));
        // These messages need more files than the full slave has.
        for _ in 0..8 {
            let send = message(TOPIC, 0, "x".repeat(50_000), "");
            sim.until("a send", || large.try_call(send.clone()).is_some());
        }
        assert!(!has_ann(&large), "a deleted user stays deleted");
        small.free_disk();
        assert_eq!(cluster.wait_in_sync(2), large);
    });
}

#[test]
fn new_controllers_adopt_the_brokers() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let [master, slave] = &cluster.brokers[..] else { unreachable!() };
        master.wait_send(TOPIC);
        let id = cluster.replicas()["masterBrokerId"].as_i64().expect("a master");
        cluster.controller.kill();
        cluster.controller.remove("/controller");
        // One broker restarts meanwhile, and the other goes on running.
        slave.kill();
        slave.launch();
        cluster.controller.launch();
        cluster.wait_alive(2);
        assert_eq!(cluster.replicas()["masterBrokerId"], Value::Null);
        cluster.elect(id);
        cluster.wait_in_sync(2).wait_send(TOPIC);
        sim.wait_same_logs([master, slave]);
    });
}

#[test]
fn a_negative_epoch_from_the_controller_is_refused() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let slave = &cluster.brokers[1];
        slave.stop();
        sim.forge_answers(|answer| {
            if answer.fields.remove("masterEpoch").is_some() {
                answer.fields.push("masterEpoch", "-1");
            }
        });
        slave.launch();
        slave.wait_logged("the controller names no master epoch");
        sim.forge_answers(|_| ());
        cluster.wait_in_sync(2);
    });
}

#[test]
fn a_killed_master_is_replaced_before_its_heartbeat_times_out() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let [master, slave] = &cluster.brokers[..] else { unreachable!() };
        assert_eq!(cluster.controller.logged("master elected"), 1);
        master.kill();
        sim.within(1000, "the election", || cluster.master().as_ref() == Some(slave));
    });
}

#[test]
fn a_stopping_master_stays_in_the_route_until_its_successor_registers() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let [master, slave] = &cluster.brokers[..] else { unreachable!() };
        let name_server = sim.first_name_server();
        sim.until("the route", || name_server.id_of(master) == Some(0));
        let producer = sim.producer(master, TOPIC, 30_000);
        producer.wait_sent(2);
        sim.cut(slave, &name_server);
        let broker = master.inside().broker;
        master.begin_stop();
        sim.within(5000, "the successor's address", || {
            !broker.is_master() && broker.master_address().is_some()
        });
        sim.sleep(500);
        assert_eq!(name_server.id_of(master), Some(0));
    });
}

#[test]
fn a_stopping_master_without_clients_waits_for_a_slow_successor() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let [master, slave] = &cluster.brokers[..] else { unreachable!() };
        let (name_server, broker) = (sim.first_name_server(), master.inside().broker);
        sim.until("the route", || name_server.id_of(master) == Some(0));
        // The promotion needs a sync.
        slave.stall_disk("/", 2000);
        master.stop();
        assert_eq!(broker.master_address(), Some(slave.addr().to_string()));
    });
}
