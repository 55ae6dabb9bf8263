//! Bytes in a member's log that its disk has changed.

use std::path::Path;

use skua_protocol::PhysicalOffset;
use skua_protocol::record::{MAGIC_END_OF_FILE, Record};
use skua_store::Store;
use skua_store::disk::CrashKind;

use crate::cluster::{Cluster, FILE};
use crate::elected;

/// The position of a record and of its body.
struct RecordPosition {
    at: u64,
    body: u64,
    properties: u64,
}

/// All records that have a body.
fn records(store: &Store) -> Vec<RecordPosition> {
    let (mut at, end) = (store.min_physical_offset().0, store.confirmed().0);
    let mut records = Vec::new();
    while at < end {
        let file_end = (at / FILE + 1) * FILE;
        let len = (file_end.min(end) - at) as usize;
        let bytes = store.log_bytes(PhysicalOffset(at), len).expect("reads");
        if bytes[4..8] == MAGIC_END_OF_FILE.to_be_bytes() {
            at = file_end;
            continue;
        }
        let record = Record::parse(&bytes).expect("a record");
        let of = |part: &[u8]| at + (part.as_ptr() as usize - bytes.as_ptr() as usize) as u64;
        let (body, properties) = (of(record.body()), of(record.properties().encoded()));
        records.push(RecordPosition { at, body, properties });
        at += record.size() as u64;
    }
    records
}

fn damage(cluster: &Cluster, id: u64, at: u64) {
    let path = format!("/store/commitlog/{:020}", at / FILE * FILE);
    cluster.nodes[&id].disk.damage(Path::new(&path), at % FILE, &[0xa5, 0x5a]);
}

/// A cluster whose members all have the same messages.
fn filled(seed: u64) -> (Cluster, u64) {
    let mut cluster = Cluster::new(seed, 3, seed.is_multiple_of(2));
    cluster.start_all();
    let leader = elected(&mut cluster);
    for _ in 0..150 {
        cluster.send(leader);
        cluster.run(10);
    }
    cluster.run_until(5000, "all are answered", |cluster| cluster.awaited() == 0);
    cluster.run(500);
    (cluster, leader)
}

fn store(cluster: &Cluster, id: u64) -> std::sync::Arc<Store> {
    cluster.nodes[&id].incarnation.as_ref().expect("it lives").store.shared()
}

#[test]
fn a_member_that_reads_damage_takes_the_bytes_from_another_one() {
    for seed in 1000..1006 {
        let (mut cluster, leader) = filled(seed);
        let id = if seed % 3 == 0 { leader } else { leader % 3 + 1 };
        let records = records(&store(&cluster, id));
        // The newest records are in memory, so only the older half is damaged.
        for record in records[..records.len() / 2].iter().step_by(5) {
            let at = if record.at % 3 == 0 { record.at } else { record.body + 1 };
            damage(&cluster, id, at);
        }
        // No message is missing or damaged.
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

#[test]
fn a_member_whose_log_is_damaged_starts_after_a_kill() {
    for seed in 1010..1022 {
        let (mut cluster, leader) = filled(seed);
        let id = if seed % 3 == 0 { leader } else { leader % 3 + 1 };
        let records = records(&store(&cluster, id));
        cluster.crash(id, CrashKind::Process);
        for record in records.iter().skip(seed as usize % 7).step_by(9) {
            let at = match record.at % 3 {
                0 => record.at,
                1 => record.body + 1,
                _ => record.body,
            };
            damage(&cluster, id, at);
        }
        cluster.start(id);
        assert!(cluster.nodes[&id].incarnation.is_some(), "{:?}", cluster.nodes[&id].refusal);
        cluster.run(3000);
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// A record's own checksum covers only its body. The checksum of the group's entry covers
/// everything.
#[test]
fn a_start_finds_damaged_properties_in_what_it_reads_again() {
    let mut found = 0;
    for seed in 1022..1030 {
        let (mut cluster, leader) = filled(seed);
        let id = leader % 3 + 1;
        assert!(cluster.send(leader));
        cluster.run(60);
        let records = records(&store(&cluster, id));
        let last = records.last().expect("there are some");
        let sound = store(&cluster, leader).log_bytes(PhysicalOffset(last.at), 60).expect("reads");
        cluster.crash(id, CrashKind::Process);
        damage(&cluster, id, last.properties + 2);
        cluster.start(id);
        let store = store(&cluster, id);
        if store.recovered().from > last.at {
            // The record was before the checkpoint, so the start did not read it.
            continue;
        }
        found += 1;
        let bytes = store.log_bytes(PhysicalOffset(last.at), 60).expect("it was not cut");
        assert_eq!(bytes, sound);
        cluster.heal_and_check(&[1, 2, 3]);
    }
    assert!(found > 3, "{found}");
}

/// A leader does not send damaged bytes.
#[test]
fn a_leader_heals_its_log_before_it_sends_it() {
    for (seed, is_emptied) in [(1030, false), (1031, false), (1032, true), (1033, true)] {
        let (mut cluster, leader) = filled(seed);
        let behind = leader % 3 + 1;
        let end = store(&cluster, behind).confirmed();
        cluster.nodes.get_mut(&behind).expect("there").up_at = i64::MAX;
        cluster.crash(behind, CrashKind::Process);
        for _ in 0..150 {
            cluster.send(leader);
            cluster.run(10);
        }
        let records = records(&store(&cluster, leader));
        let from = if is_emptied { 0 } else { end.0 };
        let old = records.iter().filter(|record| record.at >= from && record.at < end.0 + 8000);
        for record in old.step_by(4) {
            damage(
                &cluster,
                leader,
                if record.at % 2 == 0 { record.body } else { record.properties + 2 },
            );
        }
        if is_emptied {
            cluster.lose_store(behind, false);
        }
        cluster.start(behind);
        cluster.run_until(20_000, "it has everything", |cluster| {
            store(cluster, behind).confirmed() == store(cluster, leader).confirmed()
        });
        assert_eq!(cluster.leader(), Some(leader));
        cluster.heal_and_check(&[1, 2, 3]);
    }
}

/// The checksums of the blocks cover every byte. A member that is filled again gets no damage.
#[test]
fn any_damaged_bytes_of_one_member_are_healed() {
    skua_seeds::each(100, |seed| {
        let (mut cluster, leader) = filled(seed);
        let mut random = skua_seeds::Random(seed);
        let id = 1 + random.below(3);
        let damaged = store(&cluster, id);
        damaged.flush_now().expect("flushed");
        damaged.scrub(0).expect("summed");
        (0..5).for_each(|_| damage(&cluster, id, random.below(damaged.confirmed().0 - 2) & !1));
        drop(damaged);
        if random.one_in(2) {
            cluster.crash(id, CrashKind::Process);
            cluster.start(id);
        } else if id == leader {
            cluster.lose_store(id % 3 + 1, false);
        }
        cluster.heal_and_check(&[1, 2, 3]);
    });
}

#[test]
fn an_intact_log_is_copied_without_repairs_and_a_kill_keeps_its_start() {
    let mut cluster = Cluster::new(1040, 3, true);
    cluster.move_in(1);
    cluster.start_all();
    let leader = elected(&mut cluster);
    for _ in 0..150 {
        cluster.send(leader);
        cluster.run(20);
    }
    assert_eq!(cluster.cold_reads, 0, "a repair counts as a read");

    let empty = leader % 3 + 1;
    cluster.crash(empty, CrashKind::Process);
    cluster.lose_store(empty, false);
    cluster.start(empty);
    cluster.run_until(10_000, "the first piece", |cluster| store(cluster, empty).appended().0 > 0);
    cluster.crash(empty, CrashKind::Process);
    cluster.start(empty);
    assert_eq!(store(&cluster, empty).min_physical_offset(), PhysicalOffset(0));
    cluster.heal_and_check(&[1, 2, 3]);
}
