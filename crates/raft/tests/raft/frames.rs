//! Random and damaged bytes on the connections between members.

use skua_raft::PeerId;
use skua_store::disk::CrashKind;

use crate::cluster::Cluster;
use crate::elected;

/// The position of a frame's body.
const BODY_AT: usize = 56;
const CRC_AT: usize = 52;

fn seal(frame: &mut [u8]) {
    let checked = [&frame[..CRC_AT], &frame[BODY_AT..]].concat();
    frame[CRC_AT..BODY_AT].copy_from_slice(&crc32fast::hash(&checked).to_be_bytes());
}

fn receive(cluster: &mut Cluster, from: u64, to: u64, frame: &[u8]) {
    let node = cluster.nodes.get_mut(&to).expect("a member");
    node.run(|incarnation| {
        incarnation.group.receive(PeerId(from), &frame.to_vec().into()).map(drop)
    });
    assert!(node.died().is_none());
}

/// A cluster of three members that has recorded the frames of fifty sends, and its leader.
fn recorded(seed: u64) -> (Cluster, u64) {
    let mut cluster = Cluster::new(seed, 3, true);
    cluster.seen = Some(Vec::new());
    cluster.start_all();
    let leader = elected(&mut cluster);
    for _ in 0..50 {
        cluster.send(leader);
        cluster.run(20);
    }
    (cluster, leader)
}

#[test]
fn bytes_that_are_no_frames_of_the_group_change_nothing() {
    let (mut cluster, leader) = recorded(51);
    let seen = cluster.seen.take().expect("recorded");
    let term = |cluster: &Cluster| {
        cluster.nodes[&leader]
            .incarnation
            .as_ref()
            .map(|incarnation| incarnation.group.status().term)
    };
    let before = term(&cluster);
    for nth in 0..3000 {
        let (from, to, mut frame) = seen[cluster.random.below(seen.len() as u64) as usize].clone();
        let at = cluster.random.below(frame.len() as u64) as usize;
        match nth % 4 {
            0 => frame.truncate(at),
            1 => frame[at] ^= 1 << (nth % 8),
            2 => frame.extend_from_slice(&[7; 9]),
            // A frame of another group.
            _ => {
                frame[8] ^= 1;
                seal(&mut frame);
            }
        }
        receive(&mut cluster, from, to, &frame);
        if nth % 100 == 0 {
            cluster.send(leader);
            cluster.run(20);
        }
    }
    assert_eq!((cluster.leader(), term(&cluster)), (Some(leader), before));
    cluster.heal_and_check(&[1, 2, 3]);
}

#[test]
fn an_offer_of_a_log_without_committed_records_is_ignored() {
    let (mut cluster, leader) = recorded(52);
    let follower = leader % 3 + 1;
    let status = |cluster: &Cluster| {
        cluster.nodes[&follower].incarnation.as_ref().expect("it lives").group.status()
    };
    let before = status(&cluster);
    let mut seen = cluster.seen.take().expect("recorded").into_iter();
    let (.., mut frame) =
        seen.rfind(|(from, to, _)| (*from, *to) == (leader, follower)).expect("a frame");
    frame.truncate(BODY_AT);
    // An offer, with a snapshot message that has only a term.
    frame[5] = 3;
    frame.extend([&[7, 0][..], &before.term.to_be_bytes(), &[0; 62]].concat());
    // A later entry ends before the committed records do.
    frame.extend(
        [before.last + 100, before.term, before.confirmed.0 - 1].map(u64::to_be_bytes).concat(),
    );
    // Both lists of members have only the follower.
    frame.extend([&[1, 0][..], &follower.to_be_bytes(), &[0, 0]].concat().repeat(2));
    let len = (frame.len() - BODY_AT) as u32;
    frame[CRC_AT - 4..CRC_AT].copy_from_slice(&len.to_be_bytes());
    seal(&mut frame);
    receive(&mut cluster, leader, follower, &frame);
    assert_eq!(status(&cluster).confirmed, before.confirmed);
    cluster.heal_and_check(&[1, 2, 3]);
}

#[test]
fn a_member_leaves_only_for_a_change_that_is_newer_than_its_own() {
    let (mut cluster, leader) = recorded(53);
    let follower = leader % 3 + 1;
    let mut seen = cluster.seen.take().expect("recorded").into_iter();
    let (.., mut frame) =
        seen.rfind(|(from, to, _)| (*from, *to) == (leader, follower)).expect("a frame");
    for (at, removed_by) in [(0_u64, None), (1000, Some(PeerId(leader)))] {
        // The frame `Removed`.
        frame[5] = 10;
        frame.splice(BODY_AT.., at.to_be_bytes());
        frame[CRC_AT - 4..CRC_AT].copy_from_slice(&8_u32.to_be_bytes());
        seal(&mut frame);
        receive(&mut cluster, leader, follower, &frame);
        let member = cluster.nodes[&follower].incarnation.as_ref().expect("it lives");
        assert_eq!(member.group.status().removed_by, removed_by);
    }
}

/// Only the answer can show that the store is an old copy.
#[test]
fn a_member_with_an_intact_store_asks_for_its_last_incarnation_at_once() {
    const ASK_LAST_INCARNATION: u8 = 11;
    let (mut cluster, leader) = recorded(54);
    let follower = leader % 3 + 1;
    cluster.crash(follower, CrashKind::Process);
    cluster.seen = Some(Vec::new());
    cluster.start(follower);
    cluster.run(300);
    let seen = cluster.seen.take().expect("recorded");
    assert!(
        seen.iter().any(
            |(from, _, frame)| *from == follower && frame.get(5) == Some(&ASK_LAST_INCARNATION)
        )
    );
}
