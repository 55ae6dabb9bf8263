//! Masters and slaves whose logs are damaged. Nobody helps them.

use skua_protocol::RequestCode::DeleteTopicInBroker;
use skua_sim::scenario::{LOG_FILE_BYTES, Scenario, Server, message, request, scenario};

use super::{TOPIC, log_file};

/// Fills three and a half files of the log. Returns what a consumer gets.
fn fill(sim: &Scenario, master: &Server) -> Vec<String> {
    master.send_many(TOPIC, 70, 6200);
    sim.until("the last message", || master.max_offset(TOPIC) == Some(70));
    records(master)
}

/// All fields of the messages that a consumer gets now.
fn records(broker: &Server) -> Vec<String> {
    broker.consume(TOPIC, 0).iter().map(|message| format!("{message:?}")).collect()
}

/// Changes the flag of the first record, which no checksum of RocketMQ covers.
fn damage_header(broker: &Server) {
    broker.damage(&log_file(0), 17, b"!");
}

/// Damages each of the first three log files in another way.
fn damage_files(broker: &Server) {
    damage_header(broker);
    broker.damage(&log_file(0), 25_000, &[0; 70_000]);
    broker.remove(&log_file(1));
    broker.write(log_file(2), &broker.read(&log_file(2))[..12_345]);
}

/// Waits until the first three log files have their checksums, and another broker is known.
#[track_caller]
fn wait_summed(sim: &Scenario, broker: &Server) {
    let fourth = format!("/store/checksums/{:020}-{:020}", 3 * LOG_FILE_BYTES, 4 * LOG_FILE_BYTES);
    let files = [&fourth, "/store/checksums/queues", "/store/members"];
    sim.until("the checksums", || files.iter().all(|file| broker.exists(file)));
}

#[test]
fn master_and_slave_heal_each_other() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", "");
        let (right, whole) = (fill(sim, &master), master.log());
        wait_summed(sim, &master);
        wait_summed(sim, &slave);

        // Consumers wait while the only intact copy is away.
        slave.stop();
        damage_header(&master);
        assert!(records(&master).is_empty());
        assert!(master.inside().store.log_health().damaged > 0);
        slave.start();
        sim.until("all messages", || records(&master) == right);
        let health = master.inside().store.log_health();
        assert!(health.healed_bytes > 0 && health.damaged == 0);

        master.kill();
        damage_files(&master);
        master.remove(&format!("/store/consumequeue/{TOPIC}/0"));
        master.start();
        master.wait_followed();
        assert!(records(&master) == right);
        sim.wait_same_logs([&master, &slave]);

        // Nobody reads at the slave.
        slave.stop();
        damage_files(&slave);
        slave.start();
        sim.wait_same_logs([&master, &slave]);
        let log = slave.log();
        assert!(whole.iter().all(|(path, bytes)| log[path].starts_with(bytes)));

        // Without checksums the master cannot notice this. Its slave must keep the intact copy.
        slave.stop();
        master.stop();
        let log = slave.log();
        master.remove("/store/checksums");
        let last = log.last_key_value().expect("a file").1.len() as u64;
        master.damage(&log_file(3), last - 2, b"!");
        master.launch();
        slave.launch();
        slave.wait_logged("one copy is damaged");
        assert!(slave.log() == log);
    });
}

#[test]
fn a_master_whose_last_file_is_cut_gets_all_records_back() {
    for case in ["a recent checkpoint", "a damaged checkpoint", "a late slave"] {
        scenario(|sim| {
            let [master, slave] = sim.pair("SYNC_MASTER", "flushDiskType=SYNC_FLUSH");
            master.wait_send("doomed");
            sim.sleep(3000);
            let checked = master.inside().store.appended().0 as usize;
            master.create_group("late");
            master.send_many(TOPIC, 5, 10);
            match case {
                "a late slave" => slave.stop(),
                "a damaged checkpoint" => master.damage("/store/checkpoint", 134, b"!"),
                // A deletion writes a checkpoint.
                _ => drop(master.must(request(DeleteTopicInBroker, "topic=doomed"))),
            }
            master.kill();
            master.write(log_file(0), &master.read(&log_file(0))[..checked]);
            master.launch();
            sim.sleep(2000);
            slave.launch();
            master.wait_send("other");
            master.wait_followed();
            assert!(master.has_group("late"), "{case}");
            assert_eq!(master.bodies(TOPIC).len(), 5, "{case}");
        });
    }
}

#[test]
fn replicas_in_controller_mode_heal_each_other() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let first = cluster.wait_in_sync(2);
        let right = fill(sim, &first);
        wait_summed(sim, &first);
        damage_header(&first);
        sim.until("all messages", || records(&first) == right);

        first.kill();
        damage_files(&first);
        first.write("/store/epochFileCheckpoint", "damaged");
        assert_ne!(cluster.wait_in_sync(1), first);
        first.launch();
        let master = cluster.wait_in_sync(2);
        master.wait_send(TOPIC);
        sim.wait_same_logs(&cluster.brokers);
        assert!(first.inside().store.log_health().healed_bytes > LOG_FILE_BYTES);
        assert!(records(&master).starts_with(&right));
    });
}

#[test]
fn a_wrong_queue_entry_costs_no_delayed_message_and_no_transaction() {
    scenario(|sim| {
        let broker = sim.broker("scrubBytesPerSecond=0");
        let transactor = sim.transactor();
        broker.create_topic(TOPIC, 1);
        // The start checks the last entries of a queue.
        for _ in 0..5 {
            broker.must(message(TOPIC, 0, "delayed", "DELAY=3"));
            transactor.prepare(&broker, TOPIC, "half");
        }
        broker.stop();
        for queue in ["SCHEDULE_TOPIC_XXXX/2", "RMQ_SYS_TRANS_HALF_TOPIC/0"] {
            // This is the size in the second entry.
            broker.damage(&format!("/store/consumequeue/{queue}/{:020}", 0), 31, &[1]);
        }
        broker.start();
        let transactor = sim.transactor();
        transactor.commit_all();
        sim.within(120_000, "all messages", || broker.max_offset(TOPIC) == Some(10));
    });
}

/// A restarted slave learns the confirmed offset only from a master, and there is no master here.
#[test]
fn the_only_replica_in_sync_heals_from_a_slave_that_has_just_restarted() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "");
        let master = cluster.wait_in_sync(2);
        let slave = cluster.brokers.iter().find(|it| **it != master).expect("two brokers");
        let right = fill(sim, &master);
        sim.sleep(3000);
        slave.kill();
        cluster.wait_in_sync(1);
        master.kill();
        master.damage(&log_file(2), 25_000, &[7; 100]);
        [slave, &master].into_iter().for_each(|it| it.remove("/store/consumequeue"));
        slave.launch();
        master.launch();
        let master = cluster.wait_in_sync(2);
        sim.until("all messages", || records(&master) == right);
    });
}

/// Only a lost page cache loses sectors between whole records.
#[test]
fn zeros_in_the_log_are_damage_after_the_crash_of_a_process() {
    scenario(|sim| {
        let broker = sim.broker("");
        broker.send_many(TOPIC, 10, 6200);
        broker.kill();
        broker.damage(&log_file(0), 32_768, &[0; 512]);
        broker.launch();
        let refusal = broker.refusal();
        assert!(refusal.contains("skua store"), "{refusal}");
    });
}

/// The zeros look like an interrupted append, but a later file shows that the append had ended.
#[test]
fn zeros_at_the_end_of_an_earlier_file_are_no_torn_tail() {
    scenario(|sim| {
        let broker = sim.broker("");
        broker.send_many(TOPIC, 30, 6200);
        let hole = broker.consume(TOPIC, 0)[10].physical_offset as u64;
        broker.kill();
        broker.damage(&log_file(0), hole, &vec![0; (LOG_FILE_BYTES - hole) as usize]);
        broker.launch();
        let refusal = broker.refusal();
        assert!(refusal.contains("skua store"), "{refusal}");
    });
}

#[test]
fn checksums_outlive_a_power_cut() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", "");
        let right = fill(sim, &master);
        sim.sleep(3000);
        master.cut_power();
        damage_header(&master);
        master.start();
        sim.until("the right messages", || records(&master) == right);
        sim.wait_same_logs([&master, &slave]);
    });
}

#[test]
fn a_lost_queue_is_rebuilt_although_its_saved_bounds_are_damaged_or_lost() {
    scenario(|sim| {
        let broker = sim.broker("");
        let right = fill(sim, &broker);
        broker.stop();
        broker.remove(&format!("/store/consumequeue/{TOPIC}/0"));
        broker.damage("/store/checksums/queues", 12, b"!");
        broker.start();
        assert!(records(&broker) == right);

        broker.stop();
        broker.remove(&format!("/store/consumequeue/{TOPIC}/0"));
        broker.remove("/store/checksums");
        broker.start();
        assert!(records(&broker) == right);
    });
}
