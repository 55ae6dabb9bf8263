//! Controller mode. In the recordings `c1` to `c4` an empty slave joins and follows. In `c5` it
//! comes back to a master that has started epoch 5.

use skua_ha::{EpochLinkOptions, Epochs, LinkError, checksum};

use super::*;

const FIRST: [&str; 4] = ["c1", "c2", "c3", "c4"];
/// The epoch file of both Java brokers after `c5`.
const EPOCH_FILE: &str = "2\n641268085\n1-0\n5-1829\n";

fn stream(names: &[&str], direction: &str) -> Vec<u8> {
    names.iter().flat_map(|name| fixture(&format!("{name}.{direction}"))).collect()
}

fn epochs_until(end: u64) -> Epochs {
    let mut epochs = Epochs::from_text(EPOCH_FILE).expect("Java's file");
    epochs.truncate(end);
    epochs
}

fn epoch_rules(own: Epochs, master_is_java: bool) -> EpochLinkOptions {
    EpochLinkOptions {
        own,
        master_epoch: 1,
        master_is_java,
        is_learner: false,
        from_last_file: false,
    }
}

fn slave_link(log: &[u8], rules: EpochLinkOptions) -> SlaveLink {
    let own = LogRange { min: 0, end: log.len() as u64 };
    SlaveLink::new(SlaveLinkOptions { broker_id: 2, ..SLAVE }, own, NOW).with_epochs(rules)
}

fn master_link(log: &[u8], admits: AdmissionPolicy) -> MasterLink {
    let link = MasterLink::new(MasterLinkOptions { admits, ..MASTER }, 0, NOW);
    let mut link = link.with_epochs(epochs_until(log.len() as u64));
    link.confirm(log.len() as u64);
    link
}

/// Gives bytes to a slave one by one, and returns its answer.
fn to_slave(link: &mut SlaveLink, log: &mut Vec<u8>, bytes: &[u8]) -> Result<Vec<u8>, LinkError> {
    bytes.iter().for_each(|byte| link.received(&[*byte], NOW));
    log.extend(std::iter::from_fn(|| link.take()).flat_map(|piece| piece.bytes));
    let mut said = Vec::new();
    loop {
        match link.act(log.len() as u64, NOW) {
            SlaveAction::Write(bytes) => said.extend(bytes),
            SlaveAction::Tail { from } => link.tail(from, checksum(&log[from as usize..])),
            SlaveAction::Wait(_) => return Ok(said),
            SlaveAction::Close(error) => return Err(error),
        }
    }
}

/// Gives bytes to a master one by one, and returns its answer.
fn to_master(link: &mut MasterLink, log: &[u8], bytes: &[u8]) -> Result<Vec<u8>, LinkError> {
    let span = LogRange { min: 0, end: log.len() as u64 };
    bytes.iter().for_each(|byte| link.received(&[*byte], span, NOW));
    let mut sent = Vec::new();
    loop {
        match link.act(span, NOW) {
            MasterAction::Write(bytes) => sent.extend(bytes),
            MasterAction::Transfer { header, offset, len } => {
                sent.extend(header.iter().chain(&log[offset as usize..][..len]));
            }
            MasterAction::Tail { from, to } => {
                link.tail(Some(checksum(&log[from as usize..to as usize])));
            }
            MasterAction::Wait(_) => return Ok(sent),
            MasterAction::Close(error, _) => return Err(error),
        }
    }
}

/// Plays the recordings to a slave, checks its answers against Java's, and returns its log.
fn recorded_log() -> Vec<u8> {
    let (mut log, mut own) = (Vec::new(), Epochs::default());
    for (names, handshake_len) in [(&FIRST[..], 32), (&["c5"], 44)] {
        let (frames, java) = (stream(names, "m2s"), stream(names, "s2m"));
        let mut link = slave_link(&log, epoch_rules(own, true));
        let mut said = |bytes| to_slave(&mut link, &mut log, bytes).expect("no error");
        assert_eq!(said(&[]), java[..16]);
        assert_eq!(said(&frames[..handshake_len]), java[16..28]);
        assert_eq!(said(&frames[handshake_len..]), java[java.len() - 12..]);
        assert_eq!(link.confirmed(), Some(log.len() as u64));
        own = link.master_epochs().expect("accepted").clone();
    }
    assert_eq!(own.to_text(), EPOCH_FILE);
    log
}

#[test]
fn a_slave_answers_a_java_master_as_javas_slave_does() {
    assert_eq!(recorded_log().len(), 2290);
}

#[test]
fn a_master_sends_a_java_slave_the_same_frames() {
    let log = recorded_log();
    for (name, end, len) in [("c1", 681, 785), ("c5", 2290, 1071)] {
        let (mut java, asks) = (stream(&[name], "m2s"), stream(&[name], "s2m"));
        if name == "c5" {
            // Java names the next epoch in the last frame of an epoch. Skua names the frame's own.
            java.copy_within(60..72, 96);
        }
        let mut link = master_link(&log[..end], AdmissionPolicy::Anyone);
        assert_eq!(to_master(&mut link, &log[..end], &asks[..28]).unwrap(), java[..len]);
        to_master(&mut link, &log[..end], &asks[28..]).unwrap();
        assert_eq!((link.broker_id(), link.acked()), (Some(2), Some(end as u64)));
        let mut guarded = master_link(&log, AdmissionPolicy::Nobody);
        assert_eq!(to_master(&mut guarded, &log, &asks), Err(LinkError::Unauthenticated));
    }
}

#[test]
fn both_dialects_copy_the_log_and_find_where_logs_part() {
    let log = recorded_log();
    let run = |own: usize, rules| {
        let mut own = log[..own].to_vec();
        let (mut slave, mut master) =
            (slave_link(&own, rules), master_link(&log, AdmissionPolicy::Anyone));
        let mut frames = Vec::new();
        for _ in 0..5 {
            frames = to_master(&mut master, &log, &to_slave(&mut slave, &mut own, &frames)?)?;
        }
        assert_eq!((&own, slave.confirmed(), master.acked()), (&log, Some(2290), Some(2290)));
        assert_eq!(slave.master_epochs(), Some(&epochs_until(2290)));
        Ok(master.counts_as_copy())
    };
    for is_java in [false, true] {
        let rules = || epoch_rules(epochs_until(0), is_java);
        assert_eq!(run(1371, rules()), Ok(true));
        assert_eq!(run(0, EpochLinkOptions { is_learner: true, ..rules() }), Ok(false));
        assert_eq!(
            run(2290, rules()),
            Err(LinkError::EpochsDiverged { at: 1829, has_followed: !is_java })
        );
    }
    let newer = EpochLinkOptions { master_epoch: 6, ..epoch_rules(epochs_until(0), false) };
    assert_eq!(run(2290, newer), Err(LinkError::StaleMasterEpoch { master: 5, known: 6 }));
}

#[test]
fn an_empty_slave_of_java_gets_the_log_from_its_first_kept_file() {
    let log = LogRange { min: MASTER.file_size, end: 3 * MASTER.file_size + 100 };
    let mut link = MasterLink::new(MASTER, 0, NOW).with_epochs(epochs_until(log.end));
    link.received(&stream(&FIRST, "s2m")[..28], log, NOW);
    assert_eq!(link.requested(), Some(log.min));
}
