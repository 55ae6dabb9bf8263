//! All members lose their power at once.

use crate::cluster::Cluster;
use crate::{elected, elected_within};

/// Gives a member up at the others, as an operator does, and returns their leader.
fn elected_without(cluster: &mut Cluster, lost: u64) -> u64 {
    cluster.run(15_000);
    assert_eq!(cluster.leader(), None, "the others wait for that member");
    for incarnation in cluster.nodes.values_mut().filter_map(|node| node.incarnation.as_mut()) {
        incarnation.group.give_up(skua_raft::PeerId(lost)).expect("a silent voter");
    }
    elected_within(cluster, 150_000)
}

/// In practice, checkpoints are rare, so nothing may depend on them.
#[test]
fn a_group_keeps_what_was_flushed_before_all_members_lost_their_power() {
    for seed in 1100..1120 {
        let mut cluster = Cluster::new(seed, 3, seed.is_multiple_of(2));
        cluster.checkpoints = false;
        cluster.start_all();
        for _ in 0..3 {
            let leader = elected(&mut cluster);
            for _ in 0..150 {
                cluster.send(leader);
                cluster.run(10);
            }
            cluster.crash_all();
        }
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

#[test]
fn a_member_with_messages_that_the_majority_has_lost_joins_again() {
    let mut new_stores = 0;
    for seed in 1200..1206 {
        let mut cluster = Cluster::new(seed, 3, false);
        cluster.checkpoints = false;
        cluster.start_all();
        let old = elected(&mut cluster);
        for _ in 0..40 {
            cluster.send(old);
            cluster.run(10);
        }
        // Only the leader gets its last messages to the disk, and it stays away.
        let node = cluster.nodes.get_mut(&old).expect("a member");
        node.run(|incarnation| incarnation.group.close());
        node.is_wanted = false;
        cluster.crash_all();
        let new = elected_without(&mut cluster, old);
        // The new log is shorter than the old one in some runs, and longer in others.
        for _ in 0..seed % 2 * 60 {
            cluster.send(new);
            cluster.run(10);
        }
        cluster.heal_and_check(&[1, 2, 3]);
        new_stores += cluster.new_stores;
    }
    assert!(new_stores >= 2, "only {new_stores} majorities lost a message");
}

/// A majority without any entry would found another group, and the third member would be a stranger.
#[test]
fn a_group_keeps_its_origin_if_the_power_fails_just_after_its_first_election() {
    for seed in 1300..1320 {
        let mut cluster = Cluster::new(seed, 3, false);
        cluster.checkpoints = false;
        cluster.start_all();
        let old = elected(&mut cluster);
        let origin_at = |cluster: &Cluster, id| {
            cluster.nodes[&id].incarnation.as_ref().expect("it lives").group.status().origin
        };
        let origin = origin_at(&cluster, old);
        let node = cluster.nodes.get_mut(&old).expect("a member");
        node.run(|incarnation| incarnation.group.close());
        node.is_wanted = false;
        cluster.crash_all();
        let new = elected_without(&mut cluster, old);
        assert_eq!(origin_at(&cluster, new), origin, "seed {seed}");
        cluster.heal_and_check(&[1, 2, 3]);
    }
}
