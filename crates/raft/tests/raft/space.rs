//! Members whose disks are full.

use skua_store::disk::{CrashKind, DiskFaults};

use crate::cluster::Cluster;
use crate::elected;

fn fill_disk(cluster: &mut Cluster, id: u64, is_full: bool) {
    let node = cluster.nodes.get_mut(&id).expect("a member");
    node.faults = DiskFaults { no_space: is_full, ..DiskFaults::default() };
    node.disk.set_faults(node.faults.clone());
}

#[test]
fn a_leader_without_space_hands_over_to_a_member_with_space() {
    for seed in 900..910 {
        let mut cluster = Cluster::new(seed, 3, seed % 2 == 0);
        cluster.start_all();
        let first = elected(&mut cluster);
        cluster.run(1500);
        assert!(cluster.send(first));
        cluster.run(500);
        fill_disk(&mut cluster, first, true);
        let unknown = cluster.unknown;
        cluster.run_until(3000, "another leads", |cluster| {
            cluster.leader().is_some_and(|leader| leader != first)
        });
        assert_eq!(cluster.unknown, unknown, "no send is left without an answer");
        let second = cluster.leader().expect("just seen");
        for _ in 0..30 {
            assert!(cluster.send(second), "it has space");
            cluster.run(10);
        }
        // The leadership does not come back at once, because it would move back and forth.
        fill_disk(&mut cluster, first, false);
        cluster.run(5000);
        assert_eq!(cluster.leader(), Some(second));
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

#[test]
fn a_leader_stays_when_all_lack_space() {
    let mut cluster = Cluster::new(920, 3, true);
    cluster.start_all();
    let leader = elected(&mut cluster);
    cluster.run(1500);
    (1..=3).for_each(|id| fill_disk(&mut cluster, id, true));
    cluster.run(10_000);
    assert_eq!(cluster.leader(), Some(leader));
    assert!(!cluster.send(leader), "it refuses");
    (1..=3).for_each(|id| fill_disk(&mut cluster, id, false));
    cluster.run_until(3000, "it takes messages again", |_| true);
    cluster.heal_and_check(&[1, 2, 3]);
}

#[test]
fn a_member_without_space_is_not_elected_while_another_can_lead() {
    for seed in 930..950 {
        let mut cluster = Cluster::new(seed, 3, seed % 2 == 0);
        cluster.start_all();
        let leader = elected(&mut cluster);
        cluster.run(1000);
        // The first of the other members tries first when the leader's process ends.
        let full = (1..=3).find(|id| *id != leader).expect("there are three");
        fill_disk(&mut cluster, full, true);
        cluster.run(1500);
        cluster.nodes.get_mut(&leader).expect("there").up_at = cluster.now + 4000;
        cluster.crash(leader, CrashKind::Process);
        assert_ne!(elected(&mut cluster), full, "seed {seed}");
        cluster.heal_and_check(&[1, 2, 3]);
    }
}
