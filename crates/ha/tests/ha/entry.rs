//! A master with access control gives its log only to brokers that show their account.

use skua_ha::{
    AdmissionPolicy, LinkError, LogRange, MasterAction, MasterLink, MasterLinkOptions,
    ReplicationKey, SlaveAction, SlaveLink, SlaveLinkOptions,
};
use skua_protocol::{Millis, ReplicaSetId};

const NOW: Millis = Millis(1_000_000);
const FILE: u64 = 1 << 20;
const LOG: LogRange = LogRange { min: 0, end: 5000 };
const KEY: ReplicationKey = ReplicationKey([7; 32]);

fn master(admits: AdmissionPolicy) -> MasterLink {
    let rules = MasterLinkOptions {
        batch: 32 << 10,
        heartbeat_ms: 5000,
        housekeeping_ms: 20_000,
        bytes_per_second: None,
        group: 1,
        file_size: FILE,
        admits,
    };
    MasterLink::new(rules, 0, NOW)
}

fn slave(key: Option<ReplicationKey>) -> SlaveLink {
    let rules = SlaveLinkOptions {
        heartbeat_ms: 5000,
        housekeeping_ms: 20_000,
        knock_ms: 500,
        group: 1,
        broker_id: 1,
        file_size: FILE,
        check_crc: true,
        record_max: FILE as usize,
        key,
    };
    SlaveLink::new(rules, LogRange::default(), NOW)
}

/// Passes messages between the two until the master sends its log, or one of them closes.
fn meet(mut master: MasterLink, mut slave: SlaveLink) -> Result<(), LinkError> {
    for _ in 0..20 {
        match slave.act(0, NOW) {
            SlaveAction::Write(bytes) => master.received(&bytes, LOG, NOW),
            SlaveAction::Tail { from } => slave.tail(from, 0),
            SlaveAction::Wait(_) => {}
            SlaveAction::Close(error) => return Err(error),
        }
        match master.act(LOG, NOW) {
            MasterAction::Write(bytes) => slave.received(&bytes, NOW),
            MasterAction::Transfer { .. } => return Ok(()),
            MasterAction::Tail { .. } => master.tail(Some(0)),
            MasterAction::Wait(_) => {}
            MasterAction::Close(error, _) => return Err(error),
        }
    }
    panic!("they have nothing to say to each other");
}

#[test]
fn a_slave_gets_the_log_if_it_has_the_masters_account() {
    let proven = || master(AdmissionPolicy::Authenticated(vec![KEY], [1, 2, 3, 4]));
    assert_eq!(meet(proven(), slave(Some(KEY))), Ok(()));
    for key in [None, Some(ReplicationKey([8; 32]))] {
        assert_eq!(meet(proven(), slave(key)), Err(LinkError::Unauthenticated));
    }
    assert_eq!(
        meet(master(AdmissionPolicy::Nobody), slave(Some(KEY))),
        Err(LinkError::Unauthenticated)
    );
    assert_eq!(meet(master(AdmissionPolicy::Anyone), slave(None)), Ok(()));
}

#[test]
fn an_answer_counts_for_its_own_nonce() {
    let listen = |nonce| {
        let mut master = master(AdmissionPolicy::Authenticated(vec![KEY], nonce));
        let mut slave = slave(Some(KEY));
        let SlaveAction::Write(knock) = slave.act(0, NOW) else { panic!("no knock") };
        master.received(&knock, LOG, NOW);
        let MasterAction::Write(hello) = master.act(LOG, NOW) else { panic!("no hello") };
        slave.received(&hello, NOW);
        let SlaveAction::Write(answer) = slave.act(0, NOW) else { panic!("no answer") };
        (master, answer)
    };
    let (_, old) = listen([1, 2, 3, 4]);
    let (mut master, _) = listen([1, 2, 3, 5]);
    master.received(&old, LOG, NOW);
    assert!(matches!(master.act(LOG, NOW), MasterAction::Close(LinkError::Unauthenticated, _)));
}

#[test]
fn who_asks_as_a_slave_of_rocketmq_gets_nothing() {
    for request in [0_i64, 1, 5000] {
        for admits in
            [AdmissionPolicy::Nobody, AdmissionPolicy::Authenticated(vec![KEY], [1, 2, 3, 4])]
        {
            let mut master = master(admits);
            master.received(&request.to_be_bytes(), LOG, NOW);
            assert!(matches!(
                master.act(LOG, NOW),
                MasterAction::Close(LinkError::Unauthenticated, _)
            ));
        }
    }
}

#[test]
fn the_replica_set_id_is_checked_with_and_without_an_account() {
    let [ours, theirs] = [1, 2].map(|byte| ReplicaSetId::from_random([byte; 32]));
    for admits in [AdmissionPolicy::Anyone, AdmissionPolicy::Authenticated(vec![KEY], [1, 2, 3, 4])]
    {
        let master = |id| master(admits.clone()).in_replica_set(id);
        let with = |id| slave(Some(KEY)).in_replica_set(id);
        let refusal = LinkError::OtherReplicaSet { slave: theirs, master: ours };
        assert_eq!(meet(master(Some(ours)), with(Some(ours))), Ok(()));
        assert_eq!(meet(master(Some(ours)), with(None)), Err(LinkError::MustAdopt(ours)));
        assert_eq!(meet(master(Some(ours)), with(Some(theirs))), Err(refusal));
        // Brokers of version 0.2.0 know of no id.
        assert_eq!(meet(master(Some(ours)), slave(Some(KEY))), Ok(()));
        assert_eq!(meet(master(None), with(Some(ours))), Ok(()));
    }
}
