//! Requests that come while another thread writes or restores the tables.

use std::any::Any;
use std::cell::Cell;
use std::sync::Arc;
use std::task::{Context, Wake};

use skua_protocol::blocking::has_deadlines;
use skua_protocol::sync::simulate_threads;

use super::*;

thread_local! {
    /// The guard of a simulated other thread.
    static GUARD: Cell<Option<Box<dyn Any>>> = const { Cell::new(None) };
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
fn an_answer_of_a_group_waits_for_a_snapshot_without_its_worker() {
    let leader = leader();
    leader.create_topic(TopicConfig::new("T", 1, 6));
    simulate_threads(|| panic!("the worker blocks on a lock"));
    for request in [commit(5), query()] {
        let writing_snapshot = leader.broker.tables.log.lock();
        let mut waiting = leader.start(&leader.peer, request).expect_err("it needs the lock");
        let flag = Arc::<WakeFlag>::default();
        let waker = flag.clone().into();
        assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        drop(writing_snapshot);
        assert!(flag.0.load(Ordering::SeqCst), "the release of the lock wakes the request");
        assert!(poll(&mut waiting).is_pending(), "not agreed on yet");
        agree(&leader.store);
        assert_eq!(ready(waiting).code, 0);
    }
}

#[test]
fn a_worker_of_a_single_master_gives_its_tasks_away_while_it_waits_for_a_snapshot() {
    let master: &TestBroker = Box::leak(Box::new(TestBroker::new()));
    master.create_topic(TopicConfig::new("T", 1, 6));
    let snapshot = crate::table_change::MetadataSnapshot { from: 0, position: 0 };
    let log = &master.broker.tables.log;
    log.lock().draft = Some(log::PartialSnapshot { snapshot, len: 0, left: Vec::new() });
    GUARD.set(Some(Box::new(log.lock())));
    simulate_threads(|| {
        assert!(!has_deadlines(), "the worker blocks on a lock");
        GUARD.take();
    });
    assert_eq!(master.call(commit(0)).code, 0);
    assert!(GUARD.take().is_none(), "the commit has needed the lock");
}

#[test]
fn a_send_to_a_new_topic_waits_while_another_thread_writes_the_record_of_that_topic() {
    let leader = leader();
    let tables = &leader.broker.tables;
    let send = || {
        let request = Command::request(&leader.message("new", 0, "")).with_body(b"x".to_vec());
        leader.start(&leader.peer, request).expect_err("not agreed on yet")
    };
    leader.asked.hang_name_servers();
    let writing = tables.log.lock();
    let _first = send();
    let record = tables.take_changes(writing.next(), 0);
    assert!(record.topics.is_some() && !tables.has_config_changes());
    let mut second = send();
    leader.asked.revive_name_servers();
    agree(&leader.store);
    assert!(poll(&mut second).is_pending(), "the next leader would lack the topic");
    tables.put_back(record);
    drop(writing);
    assert!(poll(&mut second).is_pending(), "not agreed on yet");
    agree(&leader.store);
    assert_eq!(ready(second).code, 0);
}
