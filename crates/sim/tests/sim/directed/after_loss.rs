//! Consumers that have seen messages which a broker no longer has, and those that have not.

use skua_protocol::RequestCode as Code;
use skua_protocol::ResponseCode::{SlaveNotAvailable, SubscriptionNotExist, Success};
use skua_protocol::record::Message;
use skua_sim::scenario::{Scenario, Server, body_of, message, pull, request, scenario};

use super::{TOPIC, promote_by_hand};

const PAUSE: &str = "only after a pause";

fn send(broker: &Server, prefix: &str, count: usize) -> Vec<String> {
    let bodies: Vec<_> = (0..count).map(|nth| format!("{prefix}{nth}")).collect();
    bodies.iter().for_each(|body| drop(broker.must(message(TOPIC, 0, body.clone(), ""))));
    bodies
}

/// Pulls like a consumer that has its offset in memory, until it has `wanted`.
#[track_caller]
fn gets(sim: &Scenario, broker: &Server, mut offset: usize, wanted: &[String]) {
    let mut got = Vec::new();
    sim.until("the new messages", || {
        let answer = broker.call(pull(TOPIC, 0, offset));
        offset =
            answer.fields.get("nextBeginOffset").map_or(offset, |it| it.parse().expect("a number"));
        got.extend(Message::decode_all(&answer.body).expect("whole records").iter().map(body_of));
        got.len() >= wanted.len()
    });
    assert_eq!(got, wanted);
}

#[test]
fn a_sync_master_shows_a_message_only_when_its_slave_has_it() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", "");
        let both = send(&master, "both", 3);
        slave.stop();
        sim.until("the slave gone", || !master.is_followed());
        assert_eq!(master.send(TOPIC), SlaveNotAvailable);
        sim.sleep(2000);
        assert_eq!(master.bodies(TOPIC), both);
        assert!(master.pop("poppers", TOPIC, "").0.len() <= both.len());
        slave.start();
        sim.until("the message", || master.bodies(TOPIC).len() == 4);
    });
}

#[test]
fn a_sync_master_keeps_its_high_watermark_over_restarts() {
    for end in [Server::stop, Server::kill] {
        scenario(|sim| {
            let [master, slave] = sim.pair("SYNC_MASTER", "");
            let both = send(&master, "both", 3);
            slave.stop();
            sim.until("the slave gone", || !master.is_followed());
            let popped = || {
                let fields = "maxMsgNums=32 invisibleTime=60000";
                master.pop("poppers", TOPIC, fields).0.len()
            };
            for held in 1..=2 {
                assert_eq!(master.send(TOPIC), SlaveNotAvailable);
                end(&master);
                master.start();
                assert_eq!(master.bodies(TOPIC), both);
                assert_eq!(master.max_offset(TOPIC), Some(3 + held));
            }
            assert_eq!(popped(), 3);
            slave.start();
            sim.until("the messages", || master.bodies(TOPIC).len() == 5);
            assert_eq!(popped(), 2);
        });
    }
}

/// The saved watermark may be old then, and the slave may never come back.
#[test]
fn a_sync_master_hides_no_acknowledged_message_after_a_power_cut() {
    scenario(|sim| {
        let [master, slave] = sim.pair("SYNC_MASTER", "flushDiskType=SYNC_FLUSH");
        let mut both = send(&master, "early", 3);
        sim.sleep(120_000);
        both.extend(send(&master, "late", 3));
        [&slave, &master].into_iter().for_each(Server::cut_power);
        master.start();
        assert_eq!(master.bodies(TOPIC), both);
    });
}

#[test]
fn nobody_skips_messages_of_a_slave_that_was_promoted_by_hand() {
    for stops_in_order in [true, false] {
        scenario(|sim| {
            let [master, slave] = sim.pair("ASYNC_MASTER", "");
            send(&master, "both", 3);
            master.wait_followed();
            if stops_in_order {
                slave.stop()
            } else {
                slave.kill()
            }
            send(&master, "lost", 5);
            master.kill();
            slave.start();
            promote_by_hand(&slave);
            gets(sim, &slave, 8, &send(&slave, "new", 10));
        });
    }
}

#[test]
fn the_pause_after_a_restore_outlives_a_restart_and_refuses_old_commits() {
    scenario(|sim| {
        let broker = sim.broker("");
        broker.create_group("readers");
        let old = send(&broker, "old", 3);
        broker.stop();
        let copy = broker.files("/store");
        broker.start();
        send(&broker, "lost", 5);
        broker.stop();
        broker.restore(&copy);
        broker.write("/store/lastRun", "restored\n");
        broker.start();
        let new = send(&broker, "new", 10);
        broker.crash();
        assert_eq!(broker.bodies(TOPIC), old);
        let fields = format!("consumerGroup=readers topic={TOPIC} queueId=0 commitOffset=8");
        assert_ne!(broker.code(request(Code::UpdateConsumerOffset, &fields)), Success);
        gets(sim, &broker, 8, &new);
        let pauses = broker.logged(PAUSE);
        broker.crash();
        assert_eq!(broker.logged(PAUSE), pauses);
    });
}

#[test]
fn an_operator_can_begin_a_pause_and_end_it_early() {
    scenario(|sim| {
        let broker = sim.broker("");
        let old = send(&broker, "old", 3);
        broker.stop();
        broker.write("/store/lastRun", "restored\n");
        broker.start();
        send(&broker, "new", 1);
        assert_eq!(broker.bodies(TOPIC), old);
        broker.must(request(Code::UpdateBrokerConfig, "").with_body("pauseAfterLossMillis=0"));
        sim.within(2000, "the new message", || broker.bodies(TOPIC).len() == 4);
    });
}

#[test]
fn the_end_of_a_process_pauses_nobody_and_sends_nobody_back() {
    for flush in ["SYNC_FLUSH", "ASYNC_FLUSH"] {
        scenario(|sim| {
            let broker = sim.broker(&format!("flushDiskType={flush}"));
            broker.create_group("readers");
            send(&broker, "old", 3);
            broker.crash();
            let new = send(&broker, "new", 20);
            gets(sim, &broker, 13, &new[10..]);
            broker.commit("readers", TOPIC, 23);
            broker.crash();
            assert_eq!(broker.committed("readers", TOPIC), Some(23));
            assert_eq!(broker.logged(PAUSE), 0);
        });
    }
}

#[test]
fn the_copy_of_a_stopped_store_pauses_only_if_a_slave_has_more() {
    scenario(|sim| {
        let [master, _slave] = sim.pair("ASYNC_MASTER", "");
        send(&master, "old", 3);
        master.wait_followed();
        master.stop();
        let copy = master.files("/store");
        for pauses in [0, 1] {
            master.restore(&copy);
            master.start();
            master.wait_send(TOPIC);
            assert_eq!(master.logged(PAUSE), pauses);
            master.wait_followed();
            master.stop();
        }
    });
}

#[test]
fn a_copy_from_before_the_first_slave_is_completed_from_that_slave() {
    scenario(|sim| {
        let master = sim.broker("");
        let mut all = send(&master, "old", 3);
        master.stop();
        let copy = master.files("/store");
        master.start();
        let _slave = sim.broker("brokerRole=SLAVE brokerId=1");
        all.extend(send(&master, "new", 3));
        master.wait_followed();
        master.stop();
        master.restore(&copy);
        master.start();
        gets(sim, &master, 0, &all);
    });
}

#[test]
fn a_group_waits_for_a_silent_voter_until_an_operator_gives_it_up() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        group.leader().wait_send(TOPIC);
        group.members.iter().for_each(Server::cut_power);
        let running = &group.members[..2];
        running.iter().for_each(Server::launch);
        sim.sleep(700_000);
        assert!(running.iter().all(|it| !it.inside().broker.is_master()));
        for member in running {
            assert!(member.logged("does not vote until n2 answers") > 0);
            member.must(request(Code::RaftControl, "action=give-up id=2"));
        }
        group.leader().wait_send(TOPIC);
        assert!(group.leader().logged(PAUSE) > 0);
    });
}

#[test]
fn the_pause_counts_only_while_consumers_can_come() {
    for has_consumer in [false, true] {
        scenario(|sim| {
            let broker = sim.broker("");
            send(&broker, "old", 3);
            broker.cut_power();
            broker.start();
            send(&broker, "new", 1);
            sim.cut(&broker, &sim.first_name_server());
            sim.sleep(100_000);
            if !has_consumer {
                sim.heal_network();
                sim.sleep(30_000);
            }
            assert!(broker.inside().broker.is_paused());
            let mut offset = 0;
            sim.within(40_000, "the end of the pause", || {
                if has_consumer {
                    offset = (offset + 1) % 4;
                    broker.call(pull(TOPIC, 0, offset));
                }
                !broker.inside().broker.is_paused()
            });
        });
    }
}

#[test]
fn a_restart_in_a_pause_leaves_consumers_the_time_for_a_heartbeat() {
    scenario(|sim| {
        let [former, broker] = sim.pair("ASYNC_MASTER", "");
        send(&former, "old", 3);
        former.cut_power();
        former.start();
        former.wait_followed();
        sim.sleep(10_000);
        former.switch_to(&broker);
        sim.sleep(10_000);
        broker.stop();
        broker.start();
        sim.sleep(30_000);
        assert!(broker.inside().broker.is_paused());
    });
}

#[test]
fn a_handover_does_not_begin_the_pause_again() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "");
        send(&master, "old", 3);
        master.cut_power();
        master.start();
        master.wait_followed();
        sim.sleep(20_000);
        master.switch_to(&slave);
        assert!(slave.inside().broker.is_paused());
        sim.within(17_000, "the end of the pause", || !slave.inside().broker.is_paused());
    });
}

/// A push consumer sends its subscription only in heartbeats, and the next one may come after the pause.
#[test]
fn a_push_consumer_is_sent_back_before_its_next_heartbeat() {
    scenario(|sim| {
        let broker = sim.broker("");
        send(&broker, "old", 3);
        sim.sleep(1000);
        broker.cut_power();
        broker.start();
        let pull = |offset: usize| {
            let fields = format!(
                "consumerGroup=readers topic={TOPIC} queueId=0 queueOffset={offset} maxMsgNums=32 \
                 sysFlag=3 commitOffset=2 suspendTimeoutMillis=15000 subVersion=1"
            );
            broker.call(request(Code::PullMessage, &fields))
        };
        assert_eq!(pull(8).fields.get("nextBeginOffset"), Some("2"));
        assert_eq!(pull(2).code, SubscriptionNotExist as i32);
    });
}

/// Otherwise the pause could return, and would send consumers back to its beginning.
#[test]
fn a_pause_ends_only_when_its_end_is_on_the_disk() {
    scenario(|sim| {
        let broker = sim.broker("");
        let mut all = send(&broker, "old", 3);
        sim.sleep(1000);
        broker.cut_power();
        broker.start();
        let new = send(&broker, "new", 2);
        sim.sleep(30_000);
        broker.stall_disk("/store/commitlog", 20_000);
        sim.sleep(15_000);
        assert_eq!(broker.bodies(TOPIC), all);
        all.extend(new);
        gets(sim, &broker, 0, &all);
        broker.cut_power();
        broker.start();
        assert_eq!(broker.bodies(TOPIC), all);
    });
}

/// The group may have ended the pause without this member, or may still need it.
#[test]
fn a_member_without_a_leader_ends_no_pause_and_sends_nobody_back() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        group.leader().wait_send(TOPIC);
        group.members.iter().for_each(Server::cut_power);
        group.members.iter().for_each(Server::launch);
        let leader = group.leader();
        leader.wait_send(TOPIC);
        let [member, other] = group.others(&leader);
        sim.until("the pause at the member", || member.inside().broker.is_paused());
        let way_back = || {
            let answer = member.call(pull(TOPIC, 0, 8));
            answer.fields.get("nextBeginOffset").is_some_and(|offset| offset != "8")
        };
        sim.until("the way back", way_back);
        [&leader, &other].into_iter().for_each(Server::kill);
        sim.sleep(60_000);
        assert!(member.inside().broker.is_paused());
        assert!(!way_back());
    });
}

#[test]
fn a_crash_in_the_first_start_of_a_moved_store_pauses_nobody() {
    for calls in (0..120).step_by(7) {
        scenario(|sim| {
            let broker = sim.broker("flushDiskType=SYNC_FLUSH");
            let old = send(&broker, "old", 3);
            broker.stop();
            broker.restore(&broker.files("/store"));
            broker.cut_power_in(calls, 10);
            broker.launch();
            sim.sleep(5000);
            sim.until("the messages", || broker.is_ready() && broker.bodies(TOPIC) == old);
            assert_eq!(broker.logged(PAUSE), 0);
        });
    }
}

#[test]
fn a_moved_store_that_is_elected_beside_a_silent_replica_pauses_nobody() {
    scenario(|sim| {
        let cluster = sim.controlled(2, "maxWaitForReplicasMillis=5000");
        let master = cluster.wait_in_sync(2);
        master.wait_send(TOPIC);
        cluster.brokers.iter().filter(|it| **it != master).for_each(Server::kill);
        cluster.wait_in_sync(1);
        master.stop();
        master.restore(&master.files("/store"));
        master.launch();
        master.wait_send(TOPIC);
        assert_eq!(master.logged(PAUSE), 0);
    });
}

#[test]
fn a_slave_that_took_over_while_it_could_not_write_its_verdict_pauses_nobody_later() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "");
        send(&master, "old", 3);
        master.wait_followed();
        slave.fail_writes("/store/lastRun.tmp", 5000);
        master.switch_to(&slave);
        assert!(slave.logged("the next start may not notice a loss") > 0);
        sim.sleep(10_000);
        slave.crash();
        slave.wait_send(TOPIC);
        assert_eq!(slave.logged(PAUSE), 0);
    });
}

#[test]
fn a_replaced_master_serves_again_only_as_its_error_says() {
    for keeps_running in [false, true] {
        scenario(|sim| {
            let [old, new] = sim.pair("ASYNC_MASTER", "");
            send(&old, "old", 3);
            old.wait_followed();
            new.stop();
            // Restarts must not give the old master the later epoch.
            for _ in 0..3 {
                old.cut_power();
                old.start();
                old.wait_send(TOPIC);
            }
            if !keeps_running {
                old.cut_power();
            }
            new.set("brokerRole=ASYNC_MASTER brokerId=0");
            if keeps_running {
                new.launch();
                assert!(new.refusal().contains("its master still runs"));
                sim.cut(&old, &new);
            }
            new.start();
            sim.heal_network();
            old.launch();
            assert!(old.refusal().contains("this master was replaced"));
            assert_eq!(new.send(TOPIC), Success);
            // In this time, the service manager's restart after the refusal of `new` has passed.
            old.refusal();
            new.stop();
            assert!(old.refusal().contains("echo restored > /store/lastRun"));
            if keeps_running {
                old.write("/store/lastRun", "restored\n");
                old.wait_send(TOPIC);
            } else {
                new.start();
                old.set("brokerRole=SLAVE brokerId=1");
                new.wait_followed();
            }
        });
    }
}

#[test]
fn a_replaced_master_hears_of_that_from_any_server_that_knows() {
    for witness in ["successor", "slave", "name server"] {
        for keeps_running in [false, true] {
            scenario(|sim| {
                let [old, new] = sim.pair("ASYNC_MASTER", "");
                let (slave, name_server) =
                    (sim.broker("brokerRole=SLAVE brokerId=2"), sim.first_name_server());
                send(&old, "old", 3);
                sim.until("both slaves in the file", || {
                    old.exists("/store/members")
                        && old.read_text("/store/members").lines().count() == 2
                });
                sim.wait_same_logs([&old, &new, &slave]);
                sim.until("the flush", || {
                    old.inside().store.flushed_offset() == old.inside().store.appended()
                });
                let others =
                    [("successor", &new), ("slave", &slave), ("name server", &name_server)];
                others.iter().for_each(|(_, other)| sim.cut(&old, other));
                if !keeps_running {
                    old.cut_power();
                }
                promote_by_hand(&new);
                slave.crash();
                sim.wait_same_logs([&new, &slave]);
                sim.heal_network();
                others.iter().filter(|it| it.0 != witness).for_each(|it| sim.cut(&old, it.1));
                if keeps_running && witness == "name server" {
                    // Anybody can register, so that alone stops no running master.
                    sim.sleep(40_000);
                    return assert!(old.inside().broker.is_master());
                }
                old.launch();
                assert!(old.refusal().contains("this master was replaced"), "{witness}");
                let is_final = old.read_text("/store/lastRun").contains("replaced");
                assert_eq!(is_final, witness != "name server");
                assert_eq!(
                    old.logged("this master stops"),
                    usize::from(keeps_running),
                    "{witness}"
                );
                assert_eq!(new.send(TOPIC), Success);
            });
        }
    }
}

#[test]
fn the_later_of_two_promotions_wins_without_replication_between_them() {
    scenario(|sim| {
        let [first, second] = sim.pair("ASYNC_MASTER", "");
        send(&first, "old", 3);
        first.wait_followed();
        first.stop();
        promote_by_hand(&second);
        second.stop();
        first.set("brokerRole=SLAVE brokerId=1");
        first.start();
        promote_by_hand(&first);
        second.launch();
        assert!(second.refusal().contains("this master was replaced"));
    });
}

#[test]
fn a_failed_write_pauses_nobody() {
    scenario(|sim| {
        let broker = sim.broker("");
        let sent = send(&broker, "old", 3);
        broker.fail_writes("/store/consumequeue", 70_000);
        broker.send("other");
        sim.within(80_000, "a restart", || broker.logged("the disk failed in the last run") > 0);
        broker.wait_send("other");
        assert_eq!((broker.bodies(TOPIC), broker.logged(PAUSE)), (sent, 0));
    });
}

#[test]
fn a_handover_pauses_nobody() {
    scenario(|sim| {
        let [master, slave] = sim.pair("ASYNC_MASTER", "");
        send(&master, "old", 3);
        master.switch_to(&slave);
        slave.wait_followed();
        slave.switch_to(&master);
        assert_eq!(master.logged(PAUSE) + slave.logged(PAUSE), 0);
    });
}

/// Only the votes tell the third member that the group has lost something.
#[test]
fn a_member_that_never_had_the_lost_messages_pauses_too() {
    scenario(|sim| {
        let group = sim.raft_group(3, "flushIntervalCommitLog=600000");
        let leader = group.leader();
        let [other, away] = group.others(&leader);
        leader.wait_send(TOPIC);
        sim.wait_same_logs(&group.members);
        away.stop();
        [&leader, &other].iter().for_each(|it| it.stall_disk("/store/commitlog", 5000));
        send(&leader, "lost", 5);
        [&leader, &other].iter().for_each(|it| it.cut_power());
        group.members.iter().for_each(Server::launch);
        let next = group.leader();
        let kept = next.bodies(TOPIC).len();
        let new = send(&next, "new", 10);
        if kept < 6 {
            gets(sim, &next, 6, &new);
        }
        assert!(next.logged(PAUSE) > 0);
    });
}

#[test]
fn a_slave_does_not_bring_back_the_offset_of_a_lost_message() {
    for is_late in [false, true] {
        scenario(|sim| {
            let [master, slave] = sim.pair("ASYNC_MASTER", "haHousekeepingInterval=600000");
            master.create_group("readers");
            send(&master, "both", 5);
            master.wait_followed();
            master.stop();
            let copy = master.files("/store");
            slave.stop();
            master.start();
            send(&master, "lost", 10);
            master.stop();
            master.restore(&copy);
            master.write("/store/lastRun", "restored\n");
            slave.start();
            slave.commit("readers", TOPIC, 15);
            if is_late {
                sim.cut(&master, &slave);
            }
            master.start();
            master.wait_send("other");
            send(&master, "new", 20);
            sim.until("the end of the pause", || master.max_offset(TOPIC) == Some(25));
            sim.heal_network();
            master.wait_followed();
            sim.sleep(5000);
            assert!(master.committed("readers", TOPIC) <= Some(5));
            master.switch_to(&slave);
            assert!(slave.committed("readers", TOPIC) <= Some(5));
        });
    }
}

/// A proxy repeats an acknowledgement until the broker is back.
#[test]
fn the_acknowledgement_of_a_lost_ordered_message_skips_no_new_one() {
    scenario(|sim| {
        let broker = sim.broker("");
        broker.create_topic(TOPIC, 1);
        broker.create_group("ordered");
        broker.stop();
        let copy = broker.files("/store");
        broker.start();
        let pop = || broker.pop("ordered", TOPIC, "maxMsgNums=1 invisibleTime=60000 order=true").0;
        send(&broker, "lost", 1);
        let lost = sim.wait_for("the first message", || pop().pop());

        broker.stop();
        broker.restore(&copy);
        broker.start();
        broker.must(lost.ack.clone());
        let new = send(&broker, "new", 1);
        broker.must(lost.ack);
        assert_eq!(sim.wait_for("the new message", || pop().pop()).body, new[0]);
    });
}
