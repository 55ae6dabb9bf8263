//! The log and the members of a Raft group.

use skua_protocol::ResponseCode::Success;
use skua_sim::scenario::{RaftGroup, Scenario, Server, message, scenario};

use super::{TOPIC, log_file};

#[test]
fn a_group_takes_messages_and_its_logs_are_the_same() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let producer = sim.producer(&group.leader(), TOPIC, 30_000);
        producer.wait_sent(400);
        producer.check(&group.leader());
        assert_eq!(producer.failures(), [""; 0]);
        sim.wait_same_logs(&group.members);
        let name_server = sim.first_name_server();
        assert!(group.members.iter().all(|member| name_server.id_of(member).is_some()));
    });
}

#[test]
fn another_member_leads_at_a_word_and_no_send_fails() {
    scenario(|sim| {
        let group = sim.raft_group(3, "");
        let producer = sim.producer(&group.leader(), TOPIC, 30_000);
        for _ in 0..2 {
            let to = sim.world().pick(&group.others(&group.leader()));
            group.change("transfer", &to);
            producer.wait_sent(50);
            assert_eq!(group.leader(), to);
        }
        producer.check(&group.leader());
        assert_eq!(producer.failures(), [""; 0]);
        sim.wait_same_logs(&group.members);
    });
}

#[test]
fn members_come_and_go_while_clients_send() {
    scenario(|sim| {
        let mut group = sim.raft_group(3, "");
        let leader = group.leader();
        let producer = sim.producer(&leader, TOPIC, 30_000);
        // One member is down meanwhile. When it starts again, the leader is one that it does not know.
        let [away, gone] = group.others(&leader);
        away.kill();
        let newcomer = group.newcomer();
        assert_eq!(group.change("add", &newcomer), 4);
        producer.wait_sent(50);
        assert_eq!(group.change("remove", &gone), 3);
        gone.kill();
        producer.wait_sent(50);
        group.change("transfer", &newcomer);
        producer.wait_sent(50);
        away.launch();
        producer.wait_sent(50);
        producer.check(&group.leader());
        sim.wait_same_logs([&leader, &newcomer, &away]);
    });
}

#[test]
fn a_single_brokers_directory_becomes_a_groups_in_place() {
    scenario(|sim| {
        let group = sim.raft_group(1, "");
        let broker = group.leader();
        assert!(broker.raft_status()["warning"].is_string());
        broker.stop();
        broker.remove("/store");
        broker.set("enableDLegerCommitLog=false");
        broker.start();
        broker.send_many(TOPIC, 21, 10);
        broker.stop();
        broker.set("enableDLegerCommitLog=true");
        broker.launch();
        assert_eq!(group.leader().send(TOPIC), Success);
        sim.until("all messages", || broker.consume(TOPIC, 0).len() == 22);
    });
}

fn numbered(number: usize) -> String {
    format!("{:x<2000}", format!("<{number:05}>"))
}

fn send(group: &RaftGroup, numbers: std::ops::Range<usize>) {
    let leader = group.leader();
    numbers.for_each(|number| drop(leader.must(message(TOPIC, 0, numbered(number), ""))));
}

/// Reads all messages from a member. They must be complete and in order.
#[track_caller]
fn read_all(sim: &Scenario, member: &Server, count: usize) {
    sim.until("all messages", || {
        let bodies = member.bodies(TOPIC);
        let is_right = |(number, body): (usize, &String)| *body == numbered(number);
        assert!(bodies.iter().enumerate().all(is_right), "a damaged message at {member:?}");
        bodies.len() == count
    });
}

/// Changes a byte in the body of every fifth message in the member's first log file.
fn damage(member: &Server) {
    let bytes = member.read(&log_file(0));
    for number in (0..55).step_by(5) {
        let start = format!("<{number:05}>");
        let at = bytes.windows(7).position(|part| part == start.as_bytes()).expect("the message");
        member.damage(&log_file(0), at as u64 + 500, b"!");
    }
}

#[test]
fn a_member_that_lost_its_store_or_bytes_of_it_gets_them_from_the_others() {
    scenario(|sim| {
        let group = sim.raft_group(3, "flushDiskType=SYNC_FLUSH");
        let leader = group.leader();
        let [emptied, killed] = group.others(&leader);
        send(&group, 0..260);
        (0..2).for_each(|_| emptied.crash());
        emptied.kill();
        emptied.remove("/store");
        emptied.launch();
        sim.wait_same_logs(&group.members);
        send(&group, 260..270);

        // Damages the log of a running member and of a killed one.
        killed.kill();
        damage(&killed);
        damage(&leader);
        killed.start();
        group.members.iter().for_each(|member| read_all(sim, member, 270));
        sim.wait_same_logs(&group.members);

        // No other member has a copy of this file, so the member gets a new store.
        killed.kill();
        killed.write("/store/raft/state", "damaged");
        killed.start();
        killed.wait_logged("the store was set aside");
        send(&group, 270..271);
        sim.wait_same_logs(&group.members);
    });
}

/// Returns a dead member, whose name server lists only another group with the same names.
fn member_among_foreign_peers(sim: &Scenario) -> Server {
    let ours = sim.raft_group(3, "");
    send(&ours, 0..260);
    sim.wait_same_logs(&ours.members);
    sim.until("the checksums", || ours.members[0].inside().store.has_checksums());
    ours.members.iter().for_each(Server::kill);
    let theirs = sim.raft_group(3, "");
    send(&theirs, 0..260);
    ours.members[0].clone()
}

#[test]
fn a_damaged_member_keeps_its_store_if_the_master_is_a_stranger() {
    for files in [&["state"][..], &["state", "origin"]] {
        scenario(|sim| {
            let member = member_among_foreign_peers(sim);
            files.iter().for_each(|file| member.write(format!("/store/raft/{file}"), "damaged"));
            let log = member.log();
            member.launch();
            sim.sleep(40_000);
            assert!(member.log() == log && !member.exists("/store/refill"));
        });
    }
}

#[test]
fn a_damaged_member_does_not_fill_its_log_from_a_stranger() {
    scenario(|sim| {
        let member = member_among_foreign_peers(sim);
        // Checksums would refuse the stranger's bytes, too.
        member.remove("/store/checksums");
        member.remove(&log_file(1));
        let log = member.log();
        member.launch();
        sim.sleep(40_000);
        assert!(member.log() == log);
        assert!(member.logged("belongs to another replica set") > 0);
    });
}

#[test]
fn a_leader_whose_disk_is_full_hands_over() {
    scenario(|sim| {
        let group = sim.raft_group(3, "preferredLeaderId=n0");
        let preferred = &group.members[0];
        sim.until("the preferred member leads", || group.leader() == *preferred);
        send(&group, 0..20);
        preferred.fill_disk();
        sim.within(15_000, "another leads", || group.leader() != *preferred);
        // These messages need more files than the full member has.
        send(&group, 20..150);
        sim.sleep(15_000);
        assert_ne!(group.leader(), *preferred, "the preferred member has no space");
        read_all(sim, &group.leader(), 150);
        preferred.free_disk();
        sim.wait_same_logs(&group.members);
    });
}

#[test]
fn a_group_of_two_warns_of_its_size() {
    scenario(|sim| {
        sim.raft_group(2, "").leader().wait_logged("a group of two survives no failure")
    });
}
