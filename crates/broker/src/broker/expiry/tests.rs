use skua_protocol::body::{
    ConsumeType, ExpiredUnread, GroupSummary, StrandedMessages, SummaryPage, TopicConfig,
    TopicSummary,
};
use skua_protocol::header::ExtFields;
use skua_protocol::request::{GetGroupSums, GetTopicSums, PopMessage};
use skua_protocol::{RequestCode, ResponseCode, json};
use skua_store::disk::DiskFaults;

use super::*;
use crate::request::pop_tests;
use crate::stats::SendFailure;
use crate::test_broker::TestBroker;

const HOUR: i64 = 3_600_000;
const DISK: u64 = 1 << 40;

fn broker(conf: &str) -> TestBroker {
    let test = TestBroker::with(conf);
    test.disk.set_time(test.now);
    test.create_topic(TopicConfig::new("T", 1, 6));
    test.create_topic(TopicConfig::new("Filler", 1, 6));
    test.beat(&test.peer, "g", Vec::new());
    test
}

/// Fills three files of the log.
fn fill(test: &TestBroker, topic: &str) {
    let body = "x".repeat(100_000);
    for _ in 0..7 {
        assert_eq!(test.send(topic, 0, "", &body).code, ResponseCode::Success as i32);
    }
    test.settle_tables();
}

fn use_disk(test: &TestBroker, percent: u64) {
    let available = Some(DISK / 100 * (100 - percent) + DISK / 200);
    test.disk.set_faults(DiskFaults { available, ..DiskFaults::default() });
}

/// All timed work of the given number of `seconds`.
fn work(test: &mut TestBroker, seconds: i64) {
    for _ in 0..seconds {
        test.run_after(1000);
        test.run_timer();
        test.store.files_due(test.now);
        test.run_timer();
    }
}

fn state(test: &TestBroker) -> RetentionState {
    ExpiryTracker::from(&*test.broker).state(test.now)
}

fn commit(test: &TestBroker, queue: i32, offset: i64) {
    test.broker.tables.offsets.commit_own(
        GroupQueue { topic: "T", group: "g", queue },
        offset,
        test.now,
    );
}

fn group_sums(test: &TestBroker) -> GroupSummary {
    let body = test.request(&GetGroupSums { after: Some("f".into()) }).body;
    json::from_slice::<SummaryPage<GroupSummary>>(&body).expect("a page").rows.remove(0)
}

fn topic_sums(test: &TestBroker) -> TopicSummary {
    let body = test.request(&GetTopicSums { after: Some("SZ".into()), only: None }).body;
    json::from_slice::<SummaryPage<TopicSummary>>(&body).expect("a page").rows.remove(0)
}

fn acknowledge(test: &TestBroker, at: i64) {
    configure(test, &format!("{}={at}", names::LOSSES_ACKNOWLEDGED_KEY));
}

fn configure(test: &TestBroker, change: &str) {
    let answer =
        test.raw(RequestCode::UpdateBrokerConfig as i32, ExtFields::new(), change.to_owned());
    assert_eq!(answer.code, ResponseCode::Success as i32, "{answer:?}");
}

#[test]
fn deleted_unread_messages_are_foreseen_and_reported_until_they_are_acknowledged() {
    let mut test = broker("");
    fill(&test, "T");
    commit(&test, 0, 1);
    work(&mut test, 1);
    let first = state(&test).first_loss.expect("the group has not read the first file");
    assert_eq!((&*first.group, &*first.topic, first.is_early), ("g", "T", false));
    assert!((71 * 3600..96 * 3600).contains(&first.in_seconds), "{first:?}");

    use_disk(&test, 87);
    work(&mut test, 1);
    assert!(state(&test).deletes_early);
    assert_eq!(state(&test).first_loss.map(|it| (it.in_seconds, it.is_early)), Some((0, true)));
    work(&mut test, 15);
    let min = test.store.min_offset("T", QueueId(0)).expect("messages").0;
    let sums = group_sums(&test);
    let [ExpiredUnread { at, messages, .. }] = sums.expired_unread[..] else { panic!("{sums:?}") };
    assert!(min > 2 && messages == min - 1 && sums.lag() == 7 - min as i64, "{min}: {sums:?}");
    assert_eq!(test.broker.expired_unread.total(), messages);

    use_disk(&test, 10);
    commit(&test, 0, 7);
    let test = test.restart();
    assert_eq!(group_sums(&test).expired_unread, sums.expired_unread);
    acknowledge(&test, at);
    assert_eq!((group_sums(&test).expired_unread, state(&test).expired_unread), (Vec::new(), 0));
}

#[test]
fn a_full_disk_deletes_a_topic_with_consumers_and_logs_no_deletion_of_nothing() {
    use skua_protocol::request::{DeleteSubscriptionGroup, DeleteTopicInBroker};
    let mut test = broker("cleanFileForciblyEnable=false");
    test.send("T", 0, "", "x");
    commit(&test, 0, 1);
    use_disk(&test, 95);
    work(&mut test, 15);
    assert!(test.store.check_space().is_err());
    let end = test.store.appended();
    let nobody = DeleteSubscriptionGroup { group_name: "nobody".into(), ..<_>::default() };
    assert_eq!((test.with_body(&nobody, "").code, test.store.appended()), (0, end));
    assert_eq!(test.with_body(&DeleteTopicInBroker { topic: "T".into() }, "").code, 0);
}

#[test]
fn timers_leave_a_full_disk_and_come_once_also_at_a_slave() {
    let mut test = broker("");
    for nth in 0..5 {
        test.send("T", 0, &format!("TIMER_DELAY_SEC\u{1}{}\u{2}", 100 + nth * 700), "timer");
    }
    fill(&test, "Filler");
    work(&mut test, 1);
    let slave = TestBroker::with("brokerId=1\nbrokerRole=SLAVE");
    let follow = |slave: &TestBroker, master: &TestBroker| {
        slave.copy_log(master);
        let progress = master.store.timer_checkpoint(master.now).expect("read").expect("a timer");
        slave.store.follow_timer(progress, master.now).expect("followed");
        slave.store.timer_due(master.now);
    };
    follow(&slave, &test);
    let mut slave = slave;
    use_disk(&slave, 95);
    work(&mut slave, 12);
    assert_eq!(state(&slave).kept_for, Some(RetentionReason::Timers));
    assert_eq!(slave.store.min_physical_offset().0, 0);

    // Both records of each message are in the log, and only the copies count.
    use_disk(&test, 95);
    work(&mut test, 2);
    assert_eq!(test.stored(names::TIMER_TOPIC, 0).len(), 10);
    assert_eq!(test.send("T", 0, "", "x").code, ResponseCode::ServiceNotAvailable as i32);
    assert_eq!(test.broker.counters.failed_sends.of(SendFailure::DiskFull), 1);
    follow(&slave, &test);
    work(&mut slave, 3);
    assert!(slave.store.min_physical_offset().0 > 0);
    use_disk(&test, 10);
    let mut test = test.restart();
    let timer = test.store.timer_state(test.now).expect("read").expect("a timer");
    assert_eq!((timer.waiting, test.store.min_physical_offset().0), (5, 0));
    test.pass(200_000);
    work(&mut test, 1);
    assert_eq!(test.stored("T", 0).len(), 1);

    use_disk(&test, 95);
    work(&mut test, 3);
    assert!(test.store.min_physical_offset().0 > 0);
    use_disk(&test, 10);
    for _ in 0..6 {
        test.pass(HOUR / 6);
        work(&mut test, 2);
    }
    assert_eq!(test.store.max_offset("T", QueueId(0)), Some(QueueOffset(5)));
    assert_eq!(test.store.timer_metrics().expect("a timer").timing_count["T"].count, 0);
}

#[test]
fn a_timer_message_outlives_its_file_after_the_timer_is_switched_off() {
    let mut test = broker("");
    assert_eq!(test.send("T", 0, "TIMER_DELAY_SEC\u{1}60\u{2}", "waits").code, 0);
    test.conf = "timerWheelEnable=false".into();
    let mut test = test.restart();
    assert_ne!(test.send("T", 0, "TIMER_DELAY_SEC\u{1}60\u{2}", "new").code, 0);
    fill(&test, "Filler");
    use_disk(&test, 87);
    work(&mut test, 20);
    assert!(test.store.min_physical_offset().0 > 0);
    use_disk(&test, 10);
    work(&mut test, 45);
    assert_eq!(test.stored("T", 0).len(), 1);
}

#[test]
fn a_file_stays_until_its_waiting_message_is_delivered_on_a_full_disk() {
    let half = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}PG\u{2}";
    for (kind, properties, delivered_to) in [
        (RetentionReason::DelayedMessages, "DELAY\u{1}4\u{2}", "T"),
        (RetentionReason::OpenTransactions, half, HALF_TOPIC),
    ] {
        let mut test = broker("timerWheelEnable=false");
        test.send("T", 0, properties, "waits");
        fill(&test, "Filler");
        use_disk(&test, 95);
        work(&mut test, 3);
        assert_eq!((state(&test).kept_for, test.store.min_physical_offset().0), (Some(kind), 0));
        assert_eq!(test.send("T", 0, "", "x").code, ResponseCode::ServiceNotAvailable as i32);
        let back = ExtFields::from_iter([("group", "g"), ("offset", "0"), ("delayLevel", "0")]);
        let back = test.raw(RequestCode::ConsumerSendMsgBack as i32, back, "");
        assert!(back.remark.is_some_and(|it| it.contains("95 % full")), "a retry is a send, too");
        work(&mut test, 40);
        assert!(test.store.min_physical_offset().0 > 0, "{kind:?}");
        let kept = test.store.physical_offset(delivered_to, QueueId(0), QueueOffset(0));
        assert!(kept >= Some(test.store.min_physical_offset()), "{kind:?}");
    }
}

#[test]
fn no_waiting_message_keeps_a_disk_from_deleting_early() {
    let immune =
        "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}PG\u{2}CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}86400\u{2}";
    // A producer can set the properties of the timer, too.
    let delayed = "DELAY\u{1}18\u{2}TIMER_OUT_MS\u{1}1\u{2}TIMER_DEL_UNIQKEY\u{1}K\u{2}";
    let mut test = broker("");
    let due = test.now.plus(2 * HOUR);
    for properties in [immune, delayed, "TIMER_DELAY_SEC\u{1}7200\u{2}"] {
        assert_eq!(test.send("T", 0, properties, "waits").code, ResponseCode::Success as i32);
    }
    fill(&test, "Filler");
    work(&mut test, 31);
    use_disk(&test, 87);
    work(&mut test, 4);
    assert!(test.store.min_physical_offset().0 > 0, "{:?}", state(&test).kept_for);

    use_disk(&test, 10);
    let mut test = test.restart();
    work(&mut test, 1);
    let open = test.broker.transaction_context().open(1);
    assert_eq!(Vec::from_iter(open.iter().map(|it| (it.messages, it.checks))), [(1, 0)]);
    test.pass(due.since(test.now) - 2000);
    work(&mut test, 1);
    assert_eq!(test.store.max_offset("T", QueueId(0)).unwrap_or_default(), QueueOffset(0));
    work(&mut test, 3);
    assert_eq!(test.store.max_offset("T", QueueId(0)), Some(QueueOffset(2)));
}

#[test]
fn a_popped_message_keeps_its_file_only_until_the_disk_needs_the_space() {
    for percent in [87, 95] {
        let mut test = broker("");
        configure(&test, "fileReservedTime=0");
        test.send("T", 0, "", "waits");
        let pop = PopMessage { invisible_time: HOUR, ..pop_tests::request(1) };
        assert_eq!(pop_tests::popped(&test.request(&pop)).len(), 1);
        fill(&test, "Filler");
        use_disk(&test, 80);
        work(&mut test, 12);
        assert_eq!(state(&test).kept_for, Some(RetentionReason::PoppedMessages));
        use_disk(&test, percent);
        work(&mut test, 12);
        assert!(test.store.min_physical_offset().0 > 0);
        let again = test.stored("%RETRY%g_T", 0);
        assert_eq!((again.len(), again[0].reconsume_times), (1, 0));
        assert_eq!(state(&test).expired_unread, 0);
    }
}

#[test]
fn a_pop_keeps_its_file_while_its_check_point_waits_for_a_slave() {
    let mut test = broker("");
    configure(&test, "fileReservedTime=0");
    test.send("T", 0, "", "waits");
    let key = GroupQueue { topic: "T", group: "g", queue: 0 };
    test.broker.tables.offsets.add_own(key);
    test.broker.tables.offsets.note_pop(key, 0, PhysicalOffset(DISK), PhysicalOffset(0));
    commit(&test, 0, 1);
    fill(&test, "Filler");
    use_disk(&test, 80);
    work(&mut test, 12);
    assert_eq!(state(&test).kept_for, Some(RetentionReason::PoppedMessages));
}

#[test]
fn an_operator_can_let_a_full_disk_delete_waiting_messages_and_gets_a_report() {
    let mut master = broker("");
    for properties in ["DELAY\u{1}18\u{2}", "TIMER_DELAY_SEC\u{1}9000\u{2}"] {
        master.send("T", 0, properties, "waits");
    }
    fill(&master, "Filler");
    work(&mut master, 1);
    let mut slave = TestBroker::with("brokerId=1\nbrokerRole=SLAVE");
    configure(&slave, "protectWaitingMessages=false");
    slave.copy_log(&master);
    use_disk(&slave, 87);
    work(&mut slave, 12);
    assert_eq!(slave.store.min_physical_offset().0, 0, "the slave still has space");
    use_disk(&slave, 95);
    work(&mut slave, 3);
    assert!(slave.store.min_physical_offset().0 > 0);
    assert_eq!((state(&slave).deleted_waiting, state(&slave).expired_unread), (2, 2));
}

#[test]
fn a_popped_message_that_was_deleted_is_reported_when_it_is_due() {
    let mut test = broker("");
    configure(&test, "protectWaitingMessages=false");
    test.send("T", 0, "DELAY\u{1}18\u{2}", "keeps the file until it is deleted by force");
    test.send("T", 0, "", "popped");
    fill(&test, "Filler");
    let pop = PopMessage { invisible_time: 10_000, ..pop_tests::request(1) };
    assert_eq!(pop_tests::popped(&test.request(&pop)).len(), 1);
    use_disk(&test, 95);
    work(&mut test, 2);
    use_disk(&test, 10);
    work(&mut test, 10);
    assert_eq!(Vec::from_iter(group_sums(&test).expired_unread.iter().map(|it| it.messages)), [1]);
}

#[test]
fn fewer_queues_and_levels_strand_no_waiting_message() {
    let test = broker("messageDelayLevel=1s 2s 20s");
    test.create_topic(TopicConfig::new("T", 8, 6));
    for properties in ["DELAY\u{1}3\u{2}", "TIMER_DELAY_SEC\u{1}20\u{2}", "", ""] {
        test.send("T", 7, properties, "x");
    }
    commit(&test, 7, 1);
    test.create_topic(TopicConfig::new("T", 4, 6));
    test.broker.shutdown(test.now);
    test.store.close().expect("closed");
    let (disk, now) = (test.disk.clone(), test.now);
    drop(test);
    let mut test = TestBroker::on(disk, "messageDelayLevel=1s", now);
    work(&mut test, 15);
    assert!(test.stored("T", 3).is_empty());
    work(&mut test, 7);
    assert_eq!(test.stored("T", 3).len(), 2);
    let sums = topic_sums(&test);
    let stranded = StrandedMessages { is_unreadable: false, messages: 1, read_queues_needed: 8 };
    assert_eq!(sums.stranded, Some(stranded));
    assert!(sums.kept_bytes_estimate > Some(200), "{sums:?}");
    test.create_topic(TopicConfig::new("T", 8, 6));
    assert_eq!(topic_sums(&test).stranded, None);
}

#[test]
fn given_up_transactions_are_reported_until_they_are_acknowledged() {
    let mut test = broker("transactionCheckMax=1");
    let given_up = |test: &TestBroker| ExpiryTracker::from(&*test.broker).given_up();
    for _ in 0..2 {
        assert_eq!(given_up(&test), None);
        test.send("T", 0, "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}PG\u{2}", "half");
        work(&mut test, 70);
        let found = given_up(&test).expect("given up");
        let (producer_groups, topics) = (vec!["PG".to_owned()], vec!["T".to_owned()]);
        assert_eq!(
            found,
            AbandonedTransactions { at: found.at, messages: 1, producer_groups, topics }
        );
        acknowledge(&test, found.at);
    }
    assert_eq!(test.broker.metrics(test.now, drop).transactions_given_up, 2);
}

#[test]
fn each_failed_send_is_counted_once_by_its_reason() {
    for (conf, topic, body, reason) in [
        ("autoCreateTopicEnable=false", "Unknown", "x", SendFailure::NoTopic),
        ("", "TBW102", "", SendFailure::IllegalMessage),
        ("", HALF_TOPIC, "x", SendFailure::NoPermission),
        ("brokerId=1\nbrokerRole=SLAVE", "TBW102", "x", SendFailure::NotMaster),
        ("", "TBW102", "x", SendFailure::SlaveNotAvailable),
    ] {
        let test = TestBroker::with(conf);
        *lock(&test.replication.copy_error) = Some(crate::CopyError::NoSlave);
        let answer = test.send(topic, 0, "", body);
        assert_eq!(answer.fields.get("failedBecause"), None);
        let mut counts = test.broker.metrics(test.now, drop).sends_failed;
        counts.retain(|(_, count)| *count > 0);
        assert_eq!(counts, [(reason.name(), 1)], "{answer:?}");
        let refusals = test.broker.refusals.recent(0, test.broker.clock.monotonic(test.now));
        assert_eq!(refusals.len(), 1, "{answer:?}");
    }
}

#[test]
fn a_consumer_that_pulls_itself_loses_nothing_in_the_queues_of_others() {
    let mut test = broker("");
    test.create_topic(TopicConfig::new("T", 2, 6));
    test.beat_as(ConsumeType::Actively, &test.peer, "g", Vec::new());
    commit(&test, 1, 0);
    fill(&test, "T");
    work(&mut test, 1);
    assert_eq!(state(&test).first_loss, None);
}
