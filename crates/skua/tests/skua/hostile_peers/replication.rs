//! A master and a slave whose bytes are edited on their way.

use std::sync::LazyLock;

use skua_ha::{
    AdmissionPolicy, EpochLinkOptions, EpochStart, Epochs, LogRange, MasterAction, MasterLink,
    MasterLinkOptions, ReplicationKey, SlaveAction, SlaveLink, SlaveLinkOptions, checksum,
};
use skua_protocol::ReplicaSetId;

use super::{FILE_SIZE, START, edit, record};

const PHYSICAL_OFFSET_AT: usize = 28;
const FILLER_MAGIC: u32 = 0xcbd4_3194;

/// A full file and a part of the next one.
static LOG: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut log = Vec::new();
    for nth in 0..22 {
        let free = FILE_SIZE as usize - log.len() % FILE_SIZE as usize;
        if free < record(nth).encoded_len() + 8 {
            log.extend([free as u32, FILLER_MAGIC].map(u32::to_be_bytes).concat());
            log.resize(FILE_SIZE as usize, 0);
        }
        let at = log.len();
        record(nth).encode(&mut log).expect("a valid record");
        log[at + PHYSICAL_OFFSET_AT..][..8].copy_from_slice(&(at as u64).to_be_bytes());
    }
    log
});

fn part(from: u64, to: u64) -> Option<&'static [u8]> {
    LOG.get(from as usize..to as usize)
}

/// Runs the link in each of its dialects.
pub fn replication_link(edits: &[u8]) -> bool {
    let mut is_complete = true;
    for (is_java, has_epochs) in [(false, false), (false, true), (true, false), (true, true)] {
        is_complete &= run(edits, is_java, has_epochs);
    }
    is_complete
}

fn run(edits: &[u8], is_java: bool, has_epochs: bool) -> bool {
    let (heartbeat_ms, housekeeping_ms, group, file_size) = (1000, 20_000, 1, FILE_SIZE);
    let key = (!is_java).then_some(ReplicationKey([7; 32]));
    let admits = key
        .map_or(AdmissionPolicy::Anyone, |key| AdmissionPolicy::Authenticated(vec![key], [1; 4]));
    let id = Some(ReplicaSetId::from_random([1; 32]));
    let (log, mut held) =
        (LogRange { min: 0, end: LOG.len() as u64 }, record(0).encoded_len() as u64);
    let options = MasterLinkOptions {
        batch: 1500,
        heartbeat_ms,
        housekeeping_ms,
        bytes_per_second: None,
        group,
        file_size,
        admits,
    };
    let mut master = MasterLink::new(options, log.end, START).in_replica_set(id);
    let options = SlaveLinkOptions {
        heartbeat_ms,
        housekeeping_ms,
        knock_ms: 500,
        group,
        broker_id: 1,
        file_size,
        check_crc: false,
        record_max: FILE_SIZE as usize,
        key,
    };
    let mut slave =
        SlaveLink::new(options, LogRange { min: 0, end: held }, START).in_replica_set(id);
    if has_epochs {
        let epochs = [EpochStart { epoch: 1, start: 0 }, EpochStart { epoch: 2, start: 2 * held }];
        let own = Epochs::from_iter([epochs[0]]);
        master = master.with_epochs(Epochs::from_iter(epochs));
        slave = slave.with_epochs(EpochLinkOptions {
            own,
            master_epoch: 2,
            master_is_java: is_java,
            is_learner: false,
            from_last_file: false,
        });
    }
    let mut count = 0;
    let mut edited = |mut bytes: Vec<u8>| {
        edit(&mut bytes, count, 16, edits);
        count += 1;
        bytes
    };
    for round in 0..40 {
        let now = START.plus(round * 100);
        match slave.act(held, now) {
            // Without the knock, each side takes the other for a broker of RocketMQ.
            SlaveAction::Write(bytes) if is_java && bytes.iter().all(|byte| *byte == 0xff) => {}
            SlaveAction::Write(bytes) => master.received(&edited(bytes.to_vec()), log, now),
            SlaveAction::Tail { from } => slave.tail(from, part(from, held).map_or(0, checksum)),
            SlaveAction::Wait(_) => {}
            SlaveAction::Close(_) => return false,
        }
        master.accept();
        master.confirm(master.acked().unwrap_or(0));
        assert!(master.acked() <= Some(log.end), "the master counts a copy of bytes that it lacks");
        match master.act(log, now) {
            MasterAction::Write(bytes) => slave.received(&edited(bytes.to_vec()), now),
            MasterAction::Transfer { header, offset, len } => {
                let content = part(offset, offset + len as u64).expect("a part of the log");
                slave.received(&edited(header.to_vec()), now);
                slave.received(&edited(content.to_vec()), now);
            }
            MasterAction::Tail { from, to } => master.tail(part(from, to).map(checksum)),
            MasterAction::Wait(_) => {}
            MasterAction::Close(..) => return false,
        }
        while let Some(chunk) = slave.take() {
            assert_eq!(chunk.offset, held, "the slave's log has a gap");
            held += chunk.bytes.len() as u64;
        }
    }
    held == log.end
}
