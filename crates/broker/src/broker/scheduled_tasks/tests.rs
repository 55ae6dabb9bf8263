//! Timed work after the clock was wrong.

use skua_protocol::body::TopicConfig;

use crate::group_queue::GroupQueue;
use crate::test_broker::TestBroker;

const HOUR_MS: i64 = 3_600_000;

fn with_topic() -> TestBroker {
    let test = TestBroker::with("messageDelayLevel=5s 2m");
    test.create_topic(TopicConfig::new("T", 1, 6));
    test
}

fn send(test: &TestBroker, properties: &str, body: &str) {
    assert_eq!(test.send("T", 0, properties, body).code, 0);
    test.dispatch();
}

fn delay(test: &TestBroker, level: i32, body: &str) {
    send(test, &format!("DELAY\u{1}{level}\u{2}"), body);
}

fn delivered(test: &TestBroker) -> Vec<String> {
    test.dispatch();
    let messages = test.stored("T", 0);
    messages.iter().map(|message| String::from_utf8_lossy(&message.body).into_owned()).collect()
}

#[test]
fn a_new_message_has_the_right_store_time() {
    let mut test = with_topic();
    for jump_ms in [8 * HOUR_MS, -8 * HOUR_MS] {
        test.pass(jump_ms);
        send(&test, "", "x");
    }
    assert_eq!(test.stored("T", 0)[1].store_timestamp, test.now);
}

#[test]
fn delayed_messages_from_the_future_do_not_block_their_level() {
    for (level, delay_ms) in [(1, 5_000), (2, 120_000)] {
        for (error_ms, restarts) in [(90_000, false), (8 * HOUR_MS, false), (8 * HOUR_MS, true)] {
            let mut test = with_topic();
            test.run_after(error_ms);
            (0..100).for_each(|_| delay(&test, level, "ahead"));
            test.run_after(-error_ms);
            delay(&test, level, "new");
            if restarts {
                test = test.restart();
            }
            test.run_after(delay_ms - 1);
            assert_eq!(delivered(&test).len(), 0);
            test.run_after(1);
            assert_eq!(delivered(&test).len(), 101);
            delay(&test, level, "next");
            test.run_after(delay_ms - 1);
            assert_eq!(delivered(&test).len(), 101);
        }
    }
}

#[test]
fn a_delayed_message_from_the_past_does_not_release_its_level() {
    let mut test = with_topic();
    delay(&test, 2, "right");
    test.run_after(-8 * HOUR_MS);
    delay(&test, 2, "behind");
    test.run_after(0);
    test.run_after(8 * HOUR_MS + 119_999);
    assert_eq!(delivered(&test), [""; 0]);
    test.run_after(1);
    assert_eq!(delivered(&test), ["right", "behind"]);
}

#[test]
fn a_timer_is_on_time_after_a_start_in_the_future() {
    let mut test = with_topic();
    test.pass(200_000 * HOUR_MS);
    let mut test = test.restart();
    test.run_timer();
    test.pass(-200_000 * HOUR_MS);
    let mut test = test.restart();
    send(&test, "TIMER_DELAY_SEC\u{1}5\u{2}", "soon");
    send(&test, "TIMER_DELAY_SEC\u{1}3600\u{2}", "later");
    test.run_timer();
    test.pass(5_000);
    test.run_timer();
    assert_eq!(delivered(&test), ["soon"]);
}

/// The next master would repeat a delivery that is not confirmed when the log closes.
#[test]
fn no_timer_is_delivered_during_a_handover() {
    for is_in_wheel in [true, false] {
        let mut test = with_topic();
        send(&test, "TIMER_DELAY_SEC\u{1}1\u{2}", "soon");
        if is_in_wheel {
            test.run_timer();
        }
        test.broker.stop_accepting();
        test.pass(5_000);
        assert!(test.run_timer().is_none_or(|next| next > test.now), "the thread can sleep");
        assert_eq!(delivered(&test), [""; 0]);
        test.broker.resume_accepting(test.now);
        test.run_timer();
        assert_eq!(delivered(&test), ["soon"]);
    }
}

#[test]
fn offsets_and_the_progress_of_levels_are_saved() {
    let mut test = with_topic();
    test.run_after(8 * HOUR_MS);
    delay(&test, 1, "once");
    test.run_after(5_000);
    test.broker.tables.offsets.commit_own(
        GroupQueue { topic: "T", group: "g", queue: 0 },
        1,
        test.now,
    );
    test.broker.scheduler().wake_to_save_offsets(test.now);
    test.dispatch();
    test.run_after(-8 * HOUR_MS);
    test.run_after(10_000);
    let mut test = test.crash();
    assert_eq!(
        test.broker.tables.offsets.committed(GroupQueue { topic: "T", group: "g", queue: 0 }),
        Some(1)
    );
    test.run_after(9 * HOUR_MS);
    assert_eq!(delivered(&test), ["once"]);
}

#[test]
fn silent_clients_are_removed() {
    let mut test = with_topic();
    test.pass(8 * HOUR_MS);
    test.beat(&test.peer, "g", Vec::new());
    test.pass(-8 * HOUR_MS);
    test.beat(&test.peer, "g", Vec::new());
    test.run_after(200_000);
    assert!(test.broker.consumers.get("g").is_none());
}

#[test]
fn counters_are_sampled() {
    let mut test = with_topic();
    test.pass(8 * HOUR_MS);
    send(&test, "", "x");
    test.broker.counters.tick_due(test.now);
    test.pass(-8 * HOUR_MS);
    let next = test.broker.counters.tick_due(test.now).expect("something was counted");
    assert!(next <= test.now.plus(60_000));
}
