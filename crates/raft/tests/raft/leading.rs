//! Elections, and what the elected leader acknowledges and keeps.

use skua_store::disk::CrashKind;

use crate::cluster::Cluster;
use crate::elected;

#[test]
fn one_two_and_three_members_elect_and_agree() {
    for members in 1..=3 {
        for sync in [false, true] {
            let mut cluster = Cluster::new(members, members, sync);
            cluster.start_all();
            let leader = elected(&mut cluster);
            for _ in 0..100 {
                assert!(cluster.send(leader));
                cluster.run(10);
            }
            cluster.run_until(5000, "all are answered", |cluster| cluster.awaited() == 0);
            assert_eq!(cluster.truth.acknowledged(), 100);
            let all: Vec<u64> = (1..=members).collect();
            cluster.heal_and_check(&all);
        }
    }
}

#[test]
fn when_the_leader_dies_another_goes_on_with_everything() {
    for crash in [CrashKind::Process, CrashKind::Power] {
        let mut cluster = Cluster::new(11, 3, true);
        cluster.start_all();
        for _ in 0..5 {
            let leader = elected(&mut cluster);
            cluster.run(1000);
            for _ in 0..20 {
                cluster.send(leader);
                cluster.run(10);
            }
            cluster.nodes.get_mut(&leader).expect("there").up_at = cluster.now + 400;
            cluster.crash(leader, crash);
            let at = cluster.now;
            elected(&mut cluster);
            assert!(cluster.now - at < 1500, "elected after {} ms", cluster.now - at);
        }
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// The kernel closes the connections of a process that dies, so the others need not wait for the
/// election timeout.
#[test]
fn a_leader_whose_process_dies_is_followed_at_once() {
    let mut cluster = Cluster::new(12, 3, false);
    cluster.start_all();
    for _ in 0..5 {
        let leader = elected(&mut cluster);
        cluster.run(2000);
        assert_eq!(cluster.leader(), Some(leader));
        cluster.nodes.get_mut(&leader).expect("there").up_at = cluster.now + 1000;
        cluster.crash(leader, CrashKind::Process);
        let at = cluster.now;
        elected(&mut cluster);
        let took = cluster.now - at;
        assert!(took < 125, "elected after {took} ms, the least timeout is 300");
    }
    cluster.heal_and_check(&[1, 2, 3]);
}

#[test]
fn a_connection_that_flaps_deposes_no_leader_that_others_hear() {
    for seed in 0..10 {
        let mut cluster = Cluster::new(600 + seed, 3, seed % 2 == 0);
        cluster.start_all();
        let leader = elected(&mut cluster);
        cluster.run(1000);
        let term = |cluster: &Cluster| {
            cluster.nodes[&leader]
                .incarnation
                .as_ref()
                .map(|incarnation| incarnation.group.status().term)
        };
        let before = term(&cluster);
        let flaps = (1..=3).find(|id| *id != leader).expect("there are three");
        for nth in 0..100 {
            cluster.end_connection(leader, flaps);
            // Sometimes the connection stays away for a while.
            if nth % 10 == 0 {
                cluster.cut.insert((leader, flaps));
                cluster.run(700);
                cluster.cut.clear();
            }
            cluster.run(90);
            assert!(cluster.send(leader), "it leads still");
        }
        assert_eq!((cluster.leader(), term(&cluster)), (Some(leader), before), "seed {seed}");
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// RocketMQ users lost messages when a frozen master came back beside a new one (#6468). A frozen
/// leader continues as if nothing had happened, and its answers must not be trusted.
#[test]
fn what_a_frozen_leader_took_is_neither_acknowledged_nor_seen() {
    for sync in [false, true] {
        let mut cluster = Cluster::new(21, 3, sync);
        cluster.start_all();
        let old = elected(&mut cluster);
        cluster.run(500);
        // The members no longer hear the leader, but clients do.
        let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
        for other in &others {
            cluster.cut.extend([(old, *other), (*other, old)]);
        }
        for _ in 0..10 {
            assert!(cluster.send(old), "it does not know yet");
        }
        cluster.nodes.get_mut(&old).expect("there").paused_until = cluster.now + 3000;
        let new = others[0];
        cluster.run_until(2500, "another leader", |cluster| {
            cluster.leader().is_some_and(|leader| leader != old)
        });
        let new = cluster.leader().unwrap_or(new);
        for _ in 0..10 {
            assert!(cluster.send(new));
            cluster.run(20);
        }
        cluster.cut.clear();
        cluster.run(3000);
        assert_eq!(cluster.truth.acknowledged(), 10, "those of the new leader");
        assert_eq!(cluster.awaited(), 0, "the others were told that nobody knows");
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// A leader that was frozen answers all waiting heartbeats at once. The new leader must not send
/// entries for each answer, because the others would then get nothing else.
#[test]
fn a_leader_that_comes_back_is_sent_what_it_missed_once() {
    for seed in 0..6 {
        let mut cluster = Cluster::new(650 + seed, 3, seed % 2 == 0);
        cluster.start_all();
        let old = elected(&mut cluster);
        cluster.run(500);
        let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
        let cut: Vec<_> = others.iter().map(|other| (old, *other)).collect();
        cluster.cut.extend(cut);
        // These entries exist only here and conflict with the new leader's.
        for _ in 0..10 {
            cluster.send(old);
        }
        cluster.run(20);
        cluster.cut.clear();
        cluster.nodes.get_mut(&old).expect("there").paused_until = cluster.now + 10_000;
        cluster.run_until(2500, "another leader", |cluster| {
            cluster.leader().is_some_and(|leader| leader != old)
        });
        let new = cluster.leader().expect("just seen");
        let end = |cluster: &Cluster, id: u64| {
            cluster.nodes[&id]
                .incarnation
                .as_ref()
                .map_or(0, |incarnation| incarnation.store.confirmed().0)
        };
        let before = end(&cluster, old);
        for _ in 0..60 {
            cluster.send(new);
            cluster.run(100);
        }
        cluster.run_until(10_000, "it wakes", |c| c.nodes[&old].paused_until <= c.now + 5);
        cluster.seen = Some(Vec::new());
        cluster.run(2000);
        let seen = cluster.seen.take().expect("recorded");
        let sent = seen.iter().filter(|(from, to, _)| (*from, *to) == (new, old));
        let bytes: usize = sent.map(|(.., frame)| frame.len()).sum();
        let missed = (end(&cluster, new) - before) as usize;
        assert!(bytes < 8 * missed, "seed {seed}: {bytes} bytes for {missed}");
        assert_eq!(end(&cluster, old), end(&cluster, new));
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// A question writes no entry, and one round of frames answers everybody who waits.
#[test]
fn who_asks_whether_a_member_leads_still_writes_nothing() {
    for (members, sync) in [(1, false), (3, false), (3, true)] {
        let mut cluster = Cluster::new(700 + members, members, sync);
        cluster.start_all();
        let leader = elected(&mut cluster);
        cluster.run(1000);
        let entries = |cluster: &Cluster| {
            let incarnation = cluster.nodes[&leader].incarnation.as_ref().expect("it lives");
            (incarnation.group.status().last, incarnation.store.appended())
        };
        let before = entries(&cluster);
        cluster.seen = Some(Vec::new());
        for _ in 0..100 {
            assert!(cluster.ask(leader));
        }
        cluster.run_until(100, "all are answered", |cluster| cluster.open_questions() == 0);
        assert_eq!((cluster.led, entries(&cluster)), (100, before));
        let frames = cluster.seen.take().map_or(0, |seen| seen.len());
        assert!(frames < 40, "{frames} frames");
    }
}

/// A leader that was replaced or frozen must not confirm that it still leads.
#[test]
fn a_leader_that_is_cut_off_or_frozen_answers_no_question() {
    for freezes in [false, true] {
        let mut cluster = Cluster::new(710, 3, false);
        cluster.start_all();
        let old = elected(&mut cluster);
        cluster.run(500);
        // Lost frames are sent again.
        let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
        let cut: Vec<_> = others.iter().flat_map(|id| [(old, *id), (*id, old)]).collect();
        cluster.cut.extend(cut.clone());
        assert!(cluster.ask(old));
        cluster.run(100);
        assert_eq!((cluster.open_questions(), cluster.led), (1, 0));
        cluster.cut.clear();
        cluster.run(150);
        assert_eq!((cluster.open_questions(), cluster.led), (0, 1));

        cluster.cut.extend(cut);
        if freezes {
            cluster.nodes.get_mut(&old).expect("there").paused_until = cluster.now + 2500;
        }
        assert!(freezes || cluster.ask(old), "it does not know yet");
        cluster.run_until(2400, "another leader", |cluster| {
            cluster.leader().is_some_and(|leader| leader != old)
        });
        cluster.cut.clear();
        if freezes {
            // The frozen member wakes and hears a client before it hears the others.
            cluster.nodes.get_mut(&old).expect("there").paused_until = 0;
            assert!(cluster.ask(old), "it does not know yet");
        }
        cluster.run(1000);
        assert_eq!((cluster.open_questions(), cluster.led), (0, 1), "freezes: {freezes}");
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// In RocketMQ a slave that lagged could become master (#6316, #7689).
#[test]
fn a_member_that_lags_is_not_elected() {
    let mut cluster = Cluster::new(31, 3, true);
    cluster.start_all();
    let leader = elected(&mut cluster);
    let behind = if leader == 1 { 2 } else { 1 };
    for other in (1..=3).filter(|id| *id != behind) {
        cluster.cut.extend([(behind, other), (other, behind)]);
    }
    for _ in 0..30 {
        assert!(cluster.send(leader));
        cluster.run(10);
    }
    cluster.run(200);
    assert_eq!(cluster.truth.acknowledged(), 30);
    cluster.cut.clear();
    // The leader stops for good. The lagging member has waited long and tries first.
    cluster.nodes.get_mut(&leader).expect("there").is_wanted = false;
    cluster.crash(leader, CrashKind::Power);
    let new = elected(&mut cluster);
    assert_ne!(new, behind, "or it is so only after it has everything");
    let all: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    cluster.heal_and_check(&all);
}

/// All machines lose power at once (#9717). With `SYNC_FLUSH` no message is lost.
#[test]
fn everything_acknowledged_outlives_a_power_cut_of_all() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(100 + seed, 3, true);
        cluster.start_all();
        let leader = elected(&mut cluster);
        for _ in 0..40 {
            cluster.send(leader);
            cluster.run(5);
        }
        assert!(cluster.truth.acknowledged() > 0);
        for id in 1..=3 {
            cluster.crash(id, CrashKind::Power);
        }
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// With `ASYNC_FLUSH` a member may forget what it acknowledged. Then it must not help to elect a
/// member that lacks those messages (#6662).
#[test]
fn a_member_that_forgot_its_tail_does_not_vote_it_away() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(200 + seed, 3, false);
        cluster.start_all();
        let leader = elected(&mut cluster);
        let (forgets, behind) = match leader {
            1 => (2, 3),
            2 => (1, 3),
            _ => (1, 2),
        };
        cluster.run(200);
        // One follower is cut off, so that only two members have the acknowledged messages.
        for other in [leader, forgets] {
            cluster.cut.extend([(behind, other), (other, behind)]);
        }
        for _ in 0..30 {
            cluster.send(leader);
            cluster.run(5);
        }
        cluster.run(100);
        let before = cluster.truth.acknowledged();
        assert!(before >= 29);
        // One of the two loses its memory, and the other one is away. The remaining two members
        // would be enough for an election, but they lack the messages.
        cluster.cut.clear();
        cluster.crash(forgets, CrashKind::Power);
        cluster.nodes.get_mut(&leader).expect("there").up_at = cluster.now + 4000;
        cluster.crash(leader, CrashKind::Process);
        cluster.run(3500);
        cluster.heal_and_check(&[1, 2, 3]);
        assert!(cluster.truth.acknowledged() > before);
    }
}

/// An entry without bytes ends at the same offset as the entry before it. So a log that is durable
/// up to that offset may still lack the entry in the index.
#[test]
fn an_election_right_behind_a_checkpoint_outlives_two_crashes() {
    // A power cut loses a random part of the unsynced writes.
    (0..20).for_each(|seed| elect_and_crash_twice(2 * seed + 1));
}

fn elect_and_crash_twice(seed: u64) {
    let mut cluster = Cluster::new(seed, 3, false);
    cluster.start_all();
    let first = elected(&mut cluster);
    // The election's entry is the last in its index file, so no other write syncs it.
    let last = |cluster: &Cluster| {
        cluster.nodes[&first]
            .incarnation
            .as_ref()
            .map_or(0, |incarnation| incarnation.group.status().last)
    };
    while last(&cluster) % 16 != 15 {
        cluster.send(first);
        cluster.run(10);
    }
    cluster.run(500);
    for node in cluster.nodes.values_mut() {
        while node.incarnation.as_ref().is_some_and(|incarnation| incarnation.store.dispatch() > 0)
        {
        }
        node.work(cluster.now, 17);
    }
    cluster.nodes.get_mut(&first).expect("there").up_at = cluster.now + 400;
    cluster.crash(first, CrashKind::Process);
    cluster.run_until(5000, "another leader", |cluster| {
        cluster.leader().is_some_and(|leader| leader != first)
    });
    let second = cluster.leader().expect("just seen");
    for _ in 0..5 {
        cluster.send(second);
        cluster.run(10);
    }
    cluster.crash(second, CrashKind::Process);
    cluster.run(50);
    let leader = elected(&mut cluster);
    // A later entry must be committed and recorded in the checkpoint, too.
    cluster.send(leader);
    cluster.run(200);
    let node = cluster.nodes.get_mut(&second).expect("there");
    while node.incarnation.as_ref().is_some_and(|incarnation| incarnation.store.dispatch() > 0) {}
    node.work(cluster.now, 17);
    cluster.crash(second, CrashKind::Power);
    cluster.run(500);
    cluster.heal_and_check(&[1, 2, 3]);
}
