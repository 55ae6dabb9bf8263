//! No member shows the messages of a deleted topic to the consumers of a new topic with its name.

use skua_protocol::request::{
    DeleteSubscriptionGroup, GetMaxOffset, PULL_SUBSCRIPTION, PullMessage,
};
use skua_store::disk::DiskFaults;

use super::*;

fn send(leader: &TestBroker, queue: i32, body: &'static str) {
    let request = Command::request(&leader.message("T", queue, "")).with_body(body);
    assert_eq!(agreed(leader, request).code, 0);
}

fn create_again(leader: &TestBroker) {
    for request in
        [Command::request(&DeleteTopicInBroker { topic: "T".into() }), make_topic("T", 2)]
    {
        assert_eq!(agreed(leader, request).code, 0);
    }
}

fn pulled(member: &TestBroker) -> Vec<String> {
    let answer = member.request(&PullMessage {
        consumer_group: "TOOLS_CONSUMER".into(),
        topic: "T".into(),
        max_msg_nums: 32,
        sys_flag: PULL_SUBSCRIPTION,
        subscription: Some("*".into()),
        ..PullMessage::default()
    });
    let messages = Message::decode_all(&answer.body).expect("whole");
    messages.iter().map(|message| String::from_utf8_lossy(&message.body).into_owned()).collect()
}

/// A leader and a follower that both know the topic `T`.
fn members() -> (TestBroker, TestBroker) {
    let (leader, mut follower) = (leader(), TestBroker::with(MEMBER));
    follower.broker.forward_to_master();
    assert_eq!(agreed(&leader, make_topic("T", 2)).code, 0);
    replicate(&leader, &mut follower);
    (leader, follower)
}

/// The follower lacks the deletion, and `learn` tells it of the new topic in another way.
fn hides_old_messages_after(learn: impl FnOnce(&TestBroker, &TestBroker)) {
    let (leader, mut follower) = members();
    send(&leader, 0, "old");
    replicate(&leader, &mut follower);
    assert_eq!(pulled(&follower), ["old"]);

    create_again(&leader);
    learn(&leader, &follower);
    assert_eq!(pulled(&follower), [""; 0]);

    send(&leader, 0, "new");
    replicate(&leader, &mut follower);
    assert_eq!(pulled(&follower), ["new"]);
}

#[test]
fn a_follower_that_has_forwarded_an_offset_of_the_new_topic_hides_the_old_messages() {
    hides_old_messages_after(|leader, follower| {
        follower.broker.follow(1, follower.now);
        follower.reach("leader", leader);
        follower.broker.set_master(None, |master| master.address = Some("leader".to_owned()));
        let mut asked = follower.start(&follower.peer, query()).expect_err("the group must agree");
        assert!(poll(&mut asked).is_pending());
        agree(&leader.store);
        let answer = ready(asked);
        assert_eq!((answer.code, answer.fields.len()), (ResponseCode::QueryNotFound as i32, 0));
        // The client asks for the end of the queue next.
        let end = follower.request(&GetMaxOffset { topic: "T".into(), ..GetMaxOffset::default() });
        assert_eq!(end.fields.get("offset"), Some("0"));
    });
}

/// The follower reads the deletion before the old message is in its queue.
#[test]
fn old_messages_stay_away_from_a_follower_whose_disk_was_full() {
    let (leader, mut follower) = members();
    let at = follower.store.appended();
    for _ in 0..257 {
        send(&leader, 0, "old");
    }
    create_again(&leader);
    let bytes = leader.store.log_bytes(at, (leader.store.confirmed().0 - at.0) as usize);
    follower.store.append_copy(at, &bytes.expect("its log")).expect("the disk has space");
    // The topic's queue needs a file, because it has too many entries to keep them in memory.
    follower.disk.set_faults(DiskFaults { no_space: true, ..DiskFaults::default() });
    agree(&follower.store);
    follower.run_after(1);
    assert!(follower.broker.tables.records_read() > 1 && follower.store.dispatched() == at);

    follower.disk.set_faults(DiskFaults::default());
    replicate(&leader, &mut follower);
    assert_eq!(follower.store.dispatched(), leader.store.confirmed());
    assert_eq!(pulled(&follower), [""; 0]);
}

/// The next start does not read the record again.
#[test]
fn a_deletion_is_saved_later_if_the_disk_fails_at_first() {
    let (leader, mut follower) = members();
    let at = follower.store.appended();
    create_again(&leader);
    let bytes = leader.store.log_bytes(at, (leader.store.confirmed().0 - at.0) as usize);
    follower.store.append_copy(at, &bytes.expect("its log")).expect("the disk has space");
    agree(&follower.store);
    follower.disk.set_faults(DiskFaults { write_fails_in: Some(0), ..DiskFaults::default() });
    follower.run_after(1);
    follower.disk.set_faults(DiskFaults::default());
    let saved = |member: &TestBroker| {
        member
            .store
            .config_files()
            .read(crate::deleted_topics::DELETED_TOPICS_FILE)
            .expect("the disk works")
    };
    assert_eq!(saved(&follower), None);
    assert!(saved(&follower.restart()).is_some_and(|file| file.starts_with(br#"{"T":"#)));
}

#[test]
fn messages_of_a_deleted_topic_stay_away_when_members_rebuild_their_queues() {
    use skua_store::Disk;
    let mut leader = leader();
    let mut follower = TestBroker::with(MEMBER);
    let send = |queue| Command::request(&leader.message("T", queue, "")).with_body("body");
    let delete = Command::request(&DeleteTopicInBroker { topic: "T".into() });
    for request in [make_topic("T", 2), send(0), delete, make_topic("T", 2), send(1)] {
        assert_eq!(agreed(&leader, request).code, 0);
    }
    leader.run_after(LINGER_MS);
    replicate(&leader, &mut follower);
    for member in [leader, follower] {
        member.broker.shutdown(member.now);
        member.store.close().expect("the disk works");
        member.disk.remove_dir("/store/consumequeue".as_ref()).expect("the disk works");
        let member = member.crash();
        agree(&member.store);
        assert_eq!([0, 1].map(|queue| member.stored("T", queue).len()), [0, 1]);
    }
}

#[test]
fn a_retry_topic_that_is_created_during_the_deletion_is_deleted_too() {
    let (mut leader, _) = members();
    let pop = || Command::request(&crate::request::pop_tests::request(32));
    send(&leader, 0, "old");
    assert_eq!(agreed(&leader, pop()).code, 0);

    let delete = Command::request(&DeleteTopicInBroker { topic: "T".into() });
    let _deleted = leader.start(&leader.peer, delete).expect_err("the group must agree");
    leader.pass(20_000);
    for _ in 0..5 {
        agree(&leader.store);
        leader.run_after(10);
    }
    assert!(!leader.broker.tables.topics.contains("T"));
    assert_eq!(agreed(&leader, make_topic("T", 2)).code, 0);
    assert!(agreed(&leader, pop()).body.is_empty(), "the new topic has no message");
}

#[test]
fn a_retry_topic_goes_with_the_offsets_of_its_group() {
    let (mut leader, _) = members();
    let popping = crate::request::pop_tests::request(32);
    let retries = |leader: &TestBroker| {
        let retry = crate::pop::receipt::retry_topic_v1("T", &popping.consumer_group);
        leader.broker.tables.topics.contains(&retry)
    };
    send(&leader, 0, "old");
    assert_eq!(agreed(&leader, Command::request(&popping)).code, 0);
    leader.pass(20_000);
    for _ in 0..5 {
        agree(&leader.store);
        leader.run_after(10);
    }
    assert!(retries(&leader));
    let group_name = popping.consumer_group.clone();
    let group = DeleteSubscriptionGroup { group_name, clean_offset: Some(true) };
    assert_eq!(agreed(&leader, Command::request(&group)).code, 0);
    assert!(!retries(&leader));
}
