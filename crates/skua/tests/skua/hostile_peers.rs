//! Edited Raft frames, replication links and objects of the bucket, made from a seed.

#[allow(unreachable_pub, reason = "the crate in `fuzz/` exports this module")]
mod targets;

use std::cell::RefCell;
use std::panic::{self, catch_unwind};
use std::sync::Once;

use skua_seeds::Random;

use crate::counting::peak_of;

/// The most bytes that edits may add to the memory of a run.
const EXTRA_MEMORY_MAX: usize = 32 << 20;

fn edits(seed: u64) -> Vec<u8> {
    let (mut random, mut edits) = (Random(seed), Vec::new());
    for _ in 0..=random.below(4) {
        // Most lengths and offsets are near the start of a message.
        let bound = *random.pick(&[160, 1 << 16]);
        let values = [0, u64::MAX, u64::MAX >> 1, 1 << 63, random.below(16) << 56, random.number()];
        edits.extend([random.number() as u8, random.number() as u8]);
        edits.extend((random.below(bound) as u16).to_be_bytes());
        edits.extend(random.pick(&values).to_be_bytes());
    }
    edits
}

thread_local! {
    /// The file and the message of this thread's last panic.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

fn record_panics() {
    static HOOK: Once = Once::new();
    // The harness sets a hook with its first scene. Two changes at once could lose one hook.
    drop(crate::common::scene());
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let (file, text) = (info.location().map_or("", |it| it.file()), info.to_string());
            PANIC.set(format!("{file}: {}", text.lines().nth(1).unwrap_or_default()));
            before(info);
        }));
    });
}

/// `known` has the faults that are not mended yet: a seed that must show each, and its panic.
fn search(target: fn(&[u8]) -> bool, seeds: u64, known: &[(u64, &str)]) {
    record_panics();
    let usual = peak_of(|| assert!(target(&[]), "the data must arrive without edits"));
    let failure = |seed| {
        let run = || {
            let peak = peak_of(|| _ = target(&edits(seed)));
            assert!(peak <= usual + EXTRA_MEMORY_MAX, "too much memory: {peak} bytes");
        };
        catch_unwind(run).is_err().then(|| PANIC.take())
    };
    for (seed, fault) in known {
        let is_there = failure(*seed).is_some_and(|text| text.contains(fault));
        assert!(is_there, "remove this fault from the list if it is mended: {fault}");
    }
    skua_seeds::each(seeds, |seed| {
        if let Some(text) = failure(seed) {
            assert!(known.iter().any(|(_, fault)| text.contains(fault)), "seed {seed}: {text}");
        }
    });
}

#[test]
fn edited_raft_frames_cause_no_panic_and_use_little_memory() {
    search(targets::raft_frames, 100, &[]);
    // An append after a gap, a huge queue offset, and two requests for bytes at a huge offset.
    for seed in [199, 931, 270, 2512] {
        targets::raft_frames(&edits(seed));
    }
}

#[test]
fn an_edited_replication_link_causes_no_panic_and_uses_little_memory() {
    search(targets::replication_link, 2000, &[]);
}

#[test]
fn edited_objects_cause_no_panic_and_use_little_memory() {
    search(targets::bucket_objects, 100, &[]);
}
