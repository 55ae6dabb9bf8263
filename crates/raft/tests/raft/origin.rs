//! Two installations have the same names, and frames of one reach the other for a while.

use skua_raft::{Peer, RaftNodeStatus};
use skua_store::disk::CrashKind;

use crate::cluster::{Cluster, peer};
use crate::elected;

const THEIRS: &str = "theirs";

fn status(cluster: &Cluster, id: u64) -> RaftNodeStatus {
    cluster.nodes[&id].incarnation.as_ref().expect("it lives").group.status()
}

fn stop(cluster: &mut Cluster, id: u64) {
    cluster.crash(id, CrashKind::Process);
    cluster.nodes.get_mut(&id).expect("a member").up_at = i64::MAX;
}

/// A group with some messages. One that is started `later_ms` later has other addresses.
fn group(seed: u64, later_ms: i64) -> Cluster {
    let mut cluster = Cluster::new(seed, 3, true);
    cluster.now += later_ms;
    if later_ms > 0 {
        let list = [1, 2, 3].map(|id| Peer { address: format!("{THEIRS}:{id}"), ..peer(id) });
        cluster.lists = (1..=3).map(|id| (id, list.to_vec())).collect();
    }
    cluster.start_all();
    let leader = elected(&mut cluster);
    for _ in 0..10 {
        cluster.send(leader);
        cluster.run(20);
    }
    cluster.run(500);
    cluster
}

/// A younger group that has seen more elections, and one of its followers.
fn strangers(seed: u64) -> (Cluster, u64) {
    let mut theirs = group(seed + 100, 3_600_000);
    for _ in 0..4 {
        let leader = elected(&mut theirs);
        stop(&mut theirs, leader);
        elected(&mut theirs);
        theirs.start(leader);
        theirs.run(2000);
    }
    let follower = elected(&mut theirs) % 3 + 1;
    (theirs, follower)
}

/// For three seconds, the frames of `theirs` for the member `id` reach this member of `ours`.
fn misdirect(theirs: &mut Cluster, ours: &mut Cluster, id: u64) {
    let their_origin = status(theirs, id % 3 + 1).origin;
    for _ in 0..600 {
        theirs.seen = Some(Vec::new());
        theirs.step();
        for (from, _, frame) in theirs.seen.take().into_iter().flatten().filter(|seen| seen.1 == id)
        {
            ours.nodes.get_mut(&id).expect("a member").hear(from, &frame);
            let status = status(ours, id);
            assert!(their_origin == 0 || status.origin != their_origin, "{status:?}");
            assert!(status.peers.iter().all(|peer| !peer.address.contains(THEIRS)), "{status:?}");
        }
        ours.step();
    }
}

#[test]
fn a_member_ignores_the_leader_of_another_installation() {
    for (is_emptied, is_alone) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut ours, (mut theirs, id)) = (group(1, 0), strangers(1));
        let (own, their_term) = (status(&ours, id).origin, status(&theirs, id).term);
        assert_ne!(own, status(&theirs, id).origin);
        let others = [id % 3 + 1, (id + 1) % 3 + 1];
        if is_alone {
            others.into_iter().for_each(|other| stop(&mut ours, other));
        }
        if is_emptied {
            ours.lose_store(id, false);
            ours.start(id);
        }
        misdirect(&mut theirs, &mut ours, id);
        assert!(status(&ours, id).term < their_term);
        if is_alone {
            assert_eq!(status(&ours, id).leader, None);
            others.into_iter().for_each(|other| ours.start(other));
        }
        ours.heal_and_check(&[1, 2, 3]);
        assert_eq!(status(&ours, id).origin, own);
    }
}

#[test]
fn a_group_that_is_being_started_ignores_the_leader_of_another_installation() {
    let (mut ours, (mut theirs, id)) = (Cluster::new(4, 3, true), strangers(4));
    ours.start_all();
    // This member is late, so the others know each other but have no leader yet.
    let late = id % 3 + 1;
    stop(&mut ours, late);
    ours.run(500);
    misdirect(&mut theirs, &mut ours, id);
    stop(&mut ours, (id + 1) % 3 + 1);
    ours.start(late);
    ours.run(500);
    misdirect(&mut theirs, &mut ours, id);
    ours.heal_and_check(&[1, 2, 3]);
}

#[test]
fn members_of_a_new_installation_do_not_silence_those_with_their_ids() {
    for id in 1..=3 {
        let mut ours = group(2, 0);
        let mut theirs = Cluster::new(3, 3, true);
        theirs.now += 3_600_000;
        theirs.start_all();
        stop(&mut theirs, id);
        misdirect(&mut theirs, &mut ours, id);
        ours.run(3000);
        let mut others = status(&ours, id).peers.into_iter().filter(|peer| peer.id.0 != id);
        assert!(others.all(|peer| peer.heard_ms < Some(1100)), "{:?}", status(&ours, id));
        ours.heal_and_check(&[1, 2, 3]);
    }
}

#[test]
fn a_first_leader_that_reached_nobody_joins_the_group_of_the_second() {
    for seed in 0..10 {
        let mut cluster = Cluster::new(seed, 3, true);
        cluster.start_all();
        let drew = |cluster: &Cluster| (1..=3).find(|id| status(cluster, *id).origin != 0);
        cluster.run_until(20_000, "an origin", |cluster| drew(cluster).is_some());
        let first = drew(&cluster).expect("just seen");
        cluster.cut.extend((1..=3).flat_map(|other| [(first, other), (other, first)]));
        let second = elected(&mut cluster);
        assert_ne!(status(&cluster, first).origin, status(&cluster, second).origin);
        cluster.heal_and_check(&[1, 2, 3]);
        assert_eq!(status(&cluster, first).origin, status(&cluster, second).origin);
    }
}
