#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    skua_fuzz::peers::raft_frames(data);
});
