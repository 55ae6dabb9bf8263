//! A Raft group in memory whose frames are edited on their way.

use std::collections::BTreeMap;
use std::sync::Arc;

use skua_raft::{
    FRAME_HEADER_LEN, GroupError, Peer, PeerId, RaftEffect, RaftNode, RaftOptions, frame_len,
    is_append_or_heartbeat, prepare_store,
};
use skua_store::disk::SimDisk;
use skua_store::{Store, StoreControl};

use super::{START, edit, record, store_options};

const KIND_AT: usize = 5;
const CRC_AT: usize = FRAME_HEADER_LEN - 4;

/// Starts a member whose store has this many records from before the group.
fn member(id: u64, records: u32, ms: i64) -> (RaftNode, StoreControl) {
    let (disk, now) = (Arc::new(SimDisk::new(id)), START.plus(ms));
    if records > 0 {
        let store = Store::open(store_options(), disk.clone(), now).expect("an empty disk");
        for nth in 0..records {
            store.append(&record(nth), now).expect("a valid record");
        }
        store.close().expect("a healthy disk");
    }
    let peers = (1..=3).map(|id| Peer { id: PeerId(id), address: format!("n{id}:1") }).collect();
    let options = RaftOptions::new("/store", "group", PeerId(id), peers);
    let options = RaftOptions { index_file_slots: 64, tick_ms: 100, ..options };
    let mut own = store_options();
    prepare_store(disk.clone(), &options, &mut own).expect("a healthy disk");
    let store = StoreControl::new(Store::open(own, disk.clone(), now).expect("a store"));
    (RaftNode::open(options, disk, store.clone(), now).expect("a member"), store)
}

/// Corrects the length and the checksum.
fn seal(frame: &mut [u8]) {
    let Some(len) = frame.len().checked_sub(FRAME_HEADER_LEN) else { return };
    frame[CRC_AT - 4..CRC_AT].copy_from_slice(&(len as u32).to_be_bytes());
    let crc = crc32fast::hash(&[&frame[..CRC_AT], &frame[FRAME_HEADER_LEN..]].concat());
    frame[CRC_AT..FRAME_HEADER_LEN].copy_from_slice(&crc.to_be_bytes());
}

/// The group elects a leader, copies its log, appends, and fills a member that has lost its store.
/// A member may end with an error, because Raft trusts its peers.
pub fn raft_frames(edits: &[u8]) -> bool {
    run(edits).unwrap_or(false)
}

fn run(edits: &[u8]) -> Result<bool, GroupError> {
    let mut members = [member(1, 25, 0), member(2, 0, 0), member(3, 0, 0)];
    let mut counts = BTreeMap::<u8, usize>::new();
    for round in 0..150 {
        if round == 80 {
            members[2] = member(3, 0, 8000);
        }
        for from in 0..members.len() {
            let (node, store) = &mut members[from];
            node.tick()?;
            if round < 120 && round % 4 == 0 && store.append_only(&record(0), START).is_ok() {
                node.log_grew()?;
            }
            for effect in node.effects() {
                let (node, store) = &mut members[from];
                match effect {
                    RaftEffect::Send { to, frame } => {
                        let mut frame = frame.to_vec();
                        // Each kind has its own numbers, so that heartbeats do not get most edits.
                        let count = counts.entry(frame[KIND_AT]).or_default();
                        edit(&mut frame, *count, 16, edits);
                        *count += 1;
                        let _ = (frame_len(&frame), is_append_or_heartbeat(&frame, 1));
                        seal(&mut frame);
                        if let Some((node, _)) = members.get_mut(to.0.wrapping_sub(1) as usize) {
                            node.receive(PeerId(from as u64 + 1), &frame.into())?;
                        }
                    }
                    RaftEffect::Sync { number } => {
                        store.flush_now().expect("a healthy disk");
                        node.synced(number)?;
                    }
                    RaftEffect::Read(read) => {
                        read.run(store);
                        node.read_done(read)?;
                    }
                    RaftEffect::Committed(_) => _ = store.dispatch(),
                    RaftEffect::Role(_) => {}
                }
            }
        }
    }
    let end = members[0].1.appended();
    Ok(members.iter().all(|(node, _)| node.status().confirmed == end))
}
