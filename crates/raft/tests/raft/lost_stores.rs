//! Members whose store was lost, emptied, or replaced by an old copy.

use skua_raft::{MembershipChange, PeerId};
use skua_store::disk::CrashKind;

use crate::cluster::{self, Cluster};
use crate::elected;

const DAY_MS: i64 = 24 * 3_600_000;

fn begun(seed: u64) -> (Cluster, u64) {
    let mut cluster = Cluster::new(seed, 3, seed.is_multiple_of(2));
    cluster.start_all();
    let leader = elected(&mut cluster);
    cluster.run(500);
    (cluster, leader)
}

fn send(cluster: &mut Cluster, count: usize) {
    let leader = elected(cluster);
    for _ in 0..count {
        cluster.send(leader);
        cluster.run(10);
    }
    cluster.run_until(5000, "all are answered", |cluster| cluster.awaited() == 0);
}

fn follower(cluster: &Cluster) -> u64 {
    (1..=3).find(|id| Some(*id) != cluster.leader()).expect("there are three")
}

/// Stops the member until a test starts it again.
fn stop(cluster: &mut Cluster, id: u64) {
    cluster.nodes.get_mut(&id).expect("there").up_at = i64::MAX;
    cluster.crash(id, CrashKind::Process);
}

fn restart(cluster: &mut Cluster, id: u64) {
    stop(cluster, id);
    cluster.start(id);
    cluster.run(300);
}

/// Waits until the member has everything that the leader has, and votes.
fn filled(cluster: &mut Cluster, id: u64) {
    cluster.run_until(5000, "it is filled again", |cluster| {
        let Some(leader) = cluster.leader() else { return false };
        let end = |id: &u64| {
            cluster.nodes[id].incarnation.as_ref().map(|incarnation| incarnation.store.confirmed())
        };
        cluster.nodes[&id].is_whole && end(&id) == end(&leader)
    });
}

#[test]
fn a_member_is_filled_however_often_it_was_started_and_emptied_before() {
    for seed in 800..806 {
        let (mut cluster, _) = begun(seed);
        send(&mut cluster, 30);
        let id = follower(&cluster);
        for restarts in 0..4 {
            (0..restarts).for_each(|_| restart(&mut cluster, id));
            cluster.lose_store(id, false);
            cluster.start(id);
            filled(&mut cluster, id);
            send(&mut cluster, 5);
        }
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

#[test]
fn one_member_after_the_other_is_emptied_under_load_while_its_peers_restart() {
    for seed in 810..816 {
        let (mut cluster, _) = begun(seed);
        for round in 0..6 {
            let id = 1 + round % 3;
            send(&mut cluster, 10);
            // Another member, which has all acknowledged messages, is away at the same time.
            let other = 1 + (round + 1) % 3;
            stop(&mut cluster, id);
            stop(&mut cluster, other);
            cluster.lose_store(id, false);
            cluster.start(id);
            cluster.run(700);
            cluster.start(other);
            filled(&mut cluster, id);
        }
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// The member's new life is older than the one that the others know.
#[test]
fn a_member_whose_clock_went_back_is_filled_all_the_same() {
    for seed in 820..824 {
        let (mut cluster, _) = begun(seed);
        send(&mut cluster, 20);
        let id = follower(&cluster);
        for day in 1..4 {
            cluster.nodes.get_mut(&id).expect("there").skew = -day * DAY_MS;
            cluster.lose_store(id, false);
            cluster.start(id);
            filled(&mut cluster, id);
            restart(&mut cluster, id);
            filled(&mut cluster, id);
        }
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

#[test]
fn a_member_with_an_old_copy_of_its_store_is_filled() {
    for seed in 830..836 {
        let (mut cluster, _) = begun(seed);
        send(&mut cluster, 20);
        let id = follower(&cluster);
        let node = cluster.nodes.get_mut(&id).expect("there");
        node.backup = Some(node.disk.copy());
        for restarts in 0..3 {
            send(&mut cluster, 20);
            (0..restarts).for_each(|_| restart(&mut cluster, id));
            cluster.lose_store(id, true);
            cluster.start(id);
            filled(&mut cluster, id);
        }
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// Two of three members have the acknowledged messages. One of them loses its store and the other
/// is away. The third must not be elected, however long that lasts.
#[test]
fn a_member_that_lost_its_store_does_not_elect_one_that_lacks_messages() {
    for (seed, copy, peers_restart) in [
        (840, false, false),
        (841, false, true),
        (842, true, false),
        (844, true, true),
        (846, false, true),
    ] {
        let (mut cluster, leader) = begun(seed);
        let loses = follower(&cluster);
        let behind = 6 - leader - loses;
        send(&mut cluster, 10);
        let node = cluster.nodes.get_mut(&loses).expect("there");
        node.backup = Some(node.disk.copy());
        restart(&mut cluster, loses);
        for other in [leader, loses] {
            cluster.cut.extend([(behind, other), (other, behind)]);
        }
        assert_eq!(elected(&mut cluster), leader);
        send(&mut cluster, 20);
        let before = cluster.truth.acknowledged();
        cluster.nodes.get_mut(&leader).expect("there").up_at = cluster.now + 200_000;
        cluster.crash(leader, CrashKind::Process);
        stop(&mut cluster, loses);
        cluster.lose_store(loses, copy);
        cluster.cut.clear();
        if peers_restart {
            restart(&mut cluster, behind);
        }
        cluster.start(loses);
        cluster.run(150_000);
        assert_eq!(cluster.leader(), None, "seed {seed}: {}", cluster.describe());
        cluster.heal_and_check(&[1, 2, 3]);
        assert!(cluster.truth.acknowledged() > before);
    }
}

/// Messages that only the two members had are lost. The third member has everything that is left,
/// and all of them know that.
#[test]
fn two_emptied_members_follow_the_one_that_has_something() {
    for seed in 850..856 {
        let (mut cluster, leader) = begun(seed);
        send(&mut cluster, 20);
        cluster.run(500);
        for id in (1..=3).filter(|id| *id != leader) {
            stop(&mut cluster, id);
            cluster.lose_store(id, false);
        }
        cluster.run(seed as i64 % 3 * 400);
        (1..=3).filter(|id| *id != leader).for_each(|id| cluster.start(id));
        assert_eq!(elected(&mut cluster), leader);
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

#[test]
fn a_member_that_was_removed_and_emptied_can_be_added_again() {
    let (mut cluster, leader) = begun(860);
    send(&mut cluster, 20);
    let id = follower(&cluster);
    let change = |cluster: &mut Cluster, change: MembershipChange| {
        let incarnation = cluster.nodes.get_mut(&leader).and_then(|node| node.incarnation.as_mut());
        incarnation.expect("it lives").group.propose_change(&change).expect("begins");
        cluster.run(1000);
    };
    for _ in 0..3 {
        change(&mut cluster, MembershipChange::Remove(PeerId(id)));
        cluster.lose_store(id, false);
        cluster.start(id);
        cluster.run(500);
        change(&mut cluster, MembershipChange::AddLearner(cluster::peer(id)));
        change(&mut cluster, MembershipChange::Promote(PeerId(id)));
        filled(&mut cluster, id);
        send(&mut cluster, 5);
    }
    cluster.heal_and_check(&[1, 2, 3]);
}
