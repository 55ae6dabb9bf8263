use skua_protocol::body::TopicConfig;
use skua_protocol::properties;
use skua_protocol::service::Peer;
use skua_protocol::service::{Service, ServiceOutcome};
use skua_protocol::{Command, ResponseCode};

use super::*;
use crate::group_queue::GroupQueue;
use crate::request::pop_tests;
use crate::test_broker::{TestBroker, poll, ready};

/// A master and its slave. Each has the other's address.
fn pair() -> (TestBroker, TestBroker) {
    let (a, b) = (TestBroker::new(), TestBroker::with("brokerRole=SLAVE\nbrokerId=1\n"));
    a.create_topic(TopicConfig::new("T", 1, 6));
    b.copy_log(&a);
    lock(&a.asked.others).insert("b".to_owned(), (b.broker.clone(), b.peer.clone()));
    lock(&b.asked.others).insert("a".to_owned(), (a.broker.clone(), a.peer.clone()));
    (a, b)
}

/// `a` hands the role of master to `b`.
fn switch(a: &TestBroker, b: &TestBroker, name_of_b: &str) {
    a.broker.forward_to_master();
    a.broker.stop_accepting();
    assert!(a.broker.is_idle());
    a.broker.close_log(a.now);
    b.copy_log(a);
    drop(
        b.broker
            .lead(b.broker.logged_epoch() + 1, crate::LogCompleteness::Clean, b.now)
            .expect("it has the whole log"),
    );
    a.broker.set_master(None, |master| master.address = Some(name_of_b.to_owned()));
    a.broker.follow(1, a.now);
}

fn message(test: &TestBroker, properties: &str) -> Command {
    Command::request(&test.message("T", 0, properties)).with_body(b"body".as_slice())
}

#[test]
fn a_job_that_waits_for_a_thread_does_not_hold_a_handover_and_goes_to_the_new_master() {
    let (a, b) = pair();
    let request = Command::request(&a.message("New", 0, "")).with_body(b"body".as_slice());
    let mut outcome = a.broker.clone().serve(&(a.peer.clone() as _), request, a.now);
    assert!(matches!(outcome, ServiceOutcome::Blocking(_)), "a new topic needs the disk");
    switch(&a, &b, "b");
    let end = a.broker.store.appended();
    while let ServiceOutcome::Blocking(work) = outcome {
        outcome = work();
    }
    let ServiceOutcome::Later(forwarded) = outcome else { panic!("it is not forwarded") };
    assert_eq!(ready(forwarded).code, 0);
    assert_eq!(a.broker.store.appended(), end);
    assert!(b.broker.tables.topics.get("New").is_some());
}

#[test]
fn a_send_during_a_change_of_roles_is_stored_once_by_the_new_master() {
    let (a, b) = pair();
    assert_eq!(a.send("T", 0, "", "first").code, 0);
    a.broker.forward_to_master();
    a.broker.stop_accepting();
    let Err(mut waiting) = a.start(&a.peer, message(&a, "")) else {
        panic!("no master serves it yet")
    };
    switch(&a, &b, "b");
    assert_eq!(
        ready(std::mem::replace(&mut waiting, Box::pin(async { Command::success() }))).code,
        0
    );
    let answer = a.call(message(&a, ""));
    assert_eq!(answer.fields.get("queueOffset"), Some("2"));
    b.dispatch();
    let stored = b.stored("T", 0);
    assert_eq!(stored.len(), 3);
    assert_eq!(stored[2].born_host, skua_protocol::service::Peer::remote_addr(&*a.peer));
    let old_state = a.broker.tables.topics.version().state_version;
    a.copy_log(&b);
    assert_eq!(a.stored("T", 0).len(), 3);
    assert_eq!((a.broker.role(), b.broker.role()), (Role::Slave(1), Role::Master));
    let (old, new) = (a.broker.registration(), b.broker.registration());
    assert_eq!((old.header.broker_id, new.header.broker_id), (1, 0));
    assert!(new.version.state_version > old_state);
}

#[test]
fn the_role_of_master_can_move_and_come_back() {
    let (a, b) = pair();
    for round in 0..3 {
        assert_eq!(a.call(message(&a, "")).code, 0, "round {round}");
        switch(&a, &b, "b");
        assert_eq!(a.call(message(&a, "")).code, 0, "round {round}");
        switch(&b, &a, "a");
        b.copy_log(&a);
    }
    a.dispatch();
    assert_eq!(a.stored("T", 0).len(), 6);
    assert_eq!(a.store.appended(), b.store.appended());
}

#[test]
fn a_master_that_resumes_serves_the_requests_that_waited() {
    let (a, _b) = pair();
    lock(&a.asked.others)
        .insert(a.broker.identity.address.clone(), (a.broker.clone(), a.peer.clone()));
    a.broker.forward_to_master();
    a.broker.stop_accepting();
    let Err(waiting) = a.start(&a.peer, message(&a, "")) else { panic!("no master serves it yet") };
    a.broker.close_log(a.now);
    a.broker.resume_accepting(a.now);
    assert_eq!(ready(waiting).code, 0);
    a.dispatch();
    assert_eq!(a.stored("T", 0).len(), 1);
}

#[test]
fn only_a_connected_slave_can_name_the_client_of_a_request() {
    let test = TestBroker::new();
    test.create_topic(TopicConfig::new("T", 1, 6));
    let own = skua_protocol::service::Peer::remote_addr(&*test.peer);
    let claimed = ([10, 1, 2, 3], 5555).into();
    let born_host = || {
        assert_eq!(test.call(skua_acl::forwarded::mark(message(&test, ""), claimed)).code, 0);
        test.dispatch();
        test.stored("T", 0).last().expect("it is stored").born_host
    };
    assert_eq!(born_host(), own, "anybody can write a remark");
    test.asked.has_replica.store(true, Ordering::SeqCst);
    assert_eq!(born_host(), claimed);
}

#[test]
fn a_forwarded_request_is_not_forwarded_again() {
    let (a, b) = pair();
    // Each takes the other for the master.
    for (test, other) in [(&a, "b"), (&b, "a")] {
        test.broker.forward_to_master();
        test.broker.set_master(None, |master| master.address = Some(other.to_owned()));
    }
    a.broker.follow(2, a.now);
    let end = a.store.appended();
    let Err(mut waiting) = a.start(&a.peer, message(&a, "")) else { panic!("there is no master") };
    let mut a = a;
    a.run_after(2_600);
    assert!(poll(&mut waiting).is_ready(), "it does not wait without end");
    assert_eq!((a.store.appended(), b.store.appended()), (end, end));
}

#[test]
fn without_a_master_sends_are_refused_as_javas_raft_log_does() {
    let test = TestBroker::new();
    test.create_topic(TopicConfig::new("T", 1, 6));
    test.broker.demote(2);
    let answer = test.call(message(&test, ""));
    assert_eq!(answer.code, ResponseCode::ServiceNotAvailable as i32);
    assert_eq!(test.broker.registration().header.broker_id, 2);
}

#[test]
fn a_delayed_message_is_delivered_once_by_the_master_of_that_time() {
    let (mut a, mut b) = pair();
    let delayed = format!("{}\u{1}1\u{2}", properties::DELAY);
    for _ in 0..2 {
        assert_eq!(a.call(message(&a, &delayed)).code, 0);
        a.dispatch();
        a.run_after(1_100);
        b.pass(1_100);
    }
    a.run_after(1_100);
    b.pass(1_100);
    a.dispatch();
    assert_eq!(a.stored("T", 0).len(), 2);
    assert_eq!(a.call(message(&a, &delayed)).code, 0);
    switch(&a, &b, "b");
    b.run_after(1_100);
    b.dispatch();
    a.run_after(1_100);
    assert_eq!(b.stored("T", 0).len(), 3);
    b.run_after(60_000);
    a.copy_log(&b);
    assert_eq!(a.stored("T", 0).len(), 3);
}

#[test]
fn offsets_do_not_go_back_when_the_new_master_has_older_ones() {
    let (a, b) = pair();
    (0..9).for_each(|_| drop(a.send("T", 0, "", "x")));
    a.broker.tables.offsets.commit_own(GroupQueue { topic: "T", group: "g", queue: 0 }, 7, a.now);
    b.copy_log(&a);
    a.broker.tables.offsets.commit_own(GroupQueue { topic: "T", group: "g", queue: 0 }, 9, a.now);
    a.broker.demote(1);
    a.broker.follow(1, a.now);
    drop(
        b.broker
            .lead(b.broker.logged_epoch() + 1, crate::LogCompleteness::Clean, b.now)
            .expect("it has the whole log"),
    );
    a.copy_log(&b);
    assert_eq!(
        a.broker.tables.offsets.committed(GroupQueue { topic: "T", group: "g", queue: 0 }),
        Some(9)
    );
    let told: Vec<_> =
        a.broker.tables.offsets.local_commits().iter().map(|commit| commit.offset).collect();
    assert_eq!(told, [9], "the new master is told");
}

#[test]
fn role_epoch_and_master_change_together() {
    let test = TestBroker::with("brokerRole=SLAVE\nbrokerId=1\n");
    let broker = &test.broker;
    broker.set_master(Some(3), |master| master.address = Some("old".to_owned()));
    broker.set_master(None, |_| {});
    let before = broker.leadership();
    drop(broker.lead(4, crate::LogCompleteness::Clean, test.now).expect("it has the whole log"));
    assert_eq!((before.role, before.epoch, before.led_epoch()), (Role::Slave(1), 3, None));
    broker.stop_accepting();
    assert_eq!(broker.leadership().led_epoch(), Some(4), "a handover does not end the epoch");
    broker.demote(1);
    assert_eq!((broker.leadership().epoch, broker.leadership().led_epoch()), (4, None));
    broker.restart_epochs();
    broker.set_master(Some(1), |_| {});
    assert_eq!(broker.leadership().epoch, 1);
}

#[test]
#[should_panic(expected = "epoch 2 follows epoch 3")]
fn epochs_only_grow() {
    let test = TestBroker::with("brokerRole=SLAVE\nbrokerId=1\n");
    test.broker.set_master(Some(3), |_| {});
    drop(test.broker.lead(2, crate::LogCompleteness::Clean, test.now));
}

#[test]
fn a_forwarded_poll_counts_while_it_waits_at_the_master_although_its_client_is_gone() {
    let (_a, b) = pair();
    b.broker.forward_to_master();
    b.broker.set_master(None, |master| master.address = Some("a".to_owned()));
    let counted = || b.broker.forwarded_polls.taken_and_own(&Peer::holder(&*b.peer)).1;
    let start = |poll_time| {
        let mut pop = pop_tests::request(1);
        (pop.poll_time, pop.born_time) = (poll_time, b.now.0);
        b.start(&b.peer, Command::request(&pop))
    };
    assert!(start(15_000).is_err(), "there is no message");
    assert!(counted() > 0);
    lock(&b.asked.detached).clear();
    assert_eq!(counted(), 0);

    let refusal = start(i64::MAX).ok().expect("a poll without an end is refused");
    assert_eq!((refusal.code, counted()), (ResponseCode::SystemBusy as i32, 0));
}

#[test]
fn a_forwarded_long_poll_begins_again_at_the_broker_that_takes_over() {
    let (a, b) = pair();
    lock(&b.asked.others)
        .insert(b.broker.identity.address.clone(), (b.broker.clone(), b.peer.clone()));
    b.broker.forward_to_master();
    b.broker.set_master(None, |master| master.address = Some("a".to_owned()));
    drop(b.broker.set_takeover(Some(TakeoverPhase::Forwarding)));
    let mut pop = pop_tests::request(1);
    (pop.poll_time, pop.born_time) = (15_000, b.now.0);
    let Err(waiting) = b.start(&b.peer, Command::request(&pop)) else {
        panic!("there is no message yet")
    };
    b.copy_log(&a);
    drop(
        b.broker
            .lead(b.broker.logged_epoch() + 1, crate::LogCompleteness::Clean, b.now)
            .expect("it has the whole log"),
    );
    assert_eq!(b.send("T", 0, "", "new").code, 0);
    b.dispatch();
    assert_eq!(pop_tests::bodies(&ready(waiting)), ["new"]);
}
