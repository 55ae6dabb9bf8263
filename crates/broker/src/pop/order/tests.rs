use super::*;
use crate::files::tests::memory_files;
use crate::group_queue::GroupQueue;

const NOW: Millis = Millis(1_700_000_000_000);

fn pop<'a>(offsets: &'a [i64], attempt_id: Option<&'a str>) -> OrderedPop<'a> {
    OrderedPop {
        attempt_id,
        pop_time: NOW,
        invisible_time: 1000,
        offsets,
        refused_until: Millis(0),
    }
}

#[test]
fn javas_file_is_read_and_written() {
    let files = memory_files();
    let text = br#"{"table":{"T@g":{3:{"a":"one","cm":1,"i":1000,"l":1700000000000,"o":[5,1],"oc":{6:2},"popTime":1700000000000}}}}"#;
    files.write(ORDER_INFO_FILE, text).expect("in memory");
    let open = || {
        ConsumerOrderInfos::open(ConfigFile::new(files.clone(), ORDER_INFO_FILE)).expect("whole")
    };
    let orders = open();
    assert!(orders.blocks(GroupQueue { topic: "T", group: "g", queue: 3 }, None, 0, NOW.plus(999)));
    assert!(!orders.blocks(GroupQueue { topic: "T", group: "g", queue: 3 }, Some("one"), 0, NOW));
    assert!(!orders.blocks(
        GroupQueue { topic: "T", group: "g", queue: 3 },
        None,
        0,
        NOW.plus(1000)
    ));
    assert_eq!(
        orders.ack(GroupQueue { topic: "T", group: "g", queue: 3 }, 6, NOW.0, || Some(Millis(0))),
        OrderedAckResult::Commit(7)
    );
    orders.save().expect("in memory");
    let orders = open();
    assert!(!orders.blocks(GroupQueue { topic: "T", group: "g", queue: 3 }, None, 0, NOW));
    // It was delivered twice before, and is delivered again now.
    let counts = orders.popped(GroupQueue { topic: "T", group: "g", queue: 3 }, &pop(&[6], None));
    assert_eq!(counts, DeliveryCounts { each: vec![(6, 3)], least: 3 });
}

#[test]
fn a_removed_entry_leaves_no_release_behind() {
    let key = GroupQueue { topic: "T", group: "g", queue: 3 };
    let removals: [&dyn Fn(&ConsumerOrderInfos); 3] =
        [&|orders| orders.clear(key), &|orders| orders.remove_topic("T"), &|orders| {
            orders.remove_stale(|_, _| false, NOW)
        }];
    for remove in removals {
        let orders = ConsumerOrderInfos::in_memory();
        orders.popped(key, &pop(&[6], None));
        remove(&orders);
        assert_eq!(orders.run_due(NOW), (Vec::new(), None));
        assert!(lock(&orders.table).planned.is_empty());
    }
}

#[test]
fn acknowledgements_count_for_their_own_pop() {
    let orders = ConsumerOrderInfos::open(ConfigFile::new(memory_files(), ORDER_INFO_FILE))
        .expect("nothing");
    assert_eq!(
        orders.ack(GroupQueue { topic: "T", group: "g", queue: 0 }, 4, 1, || Some(Millis(0))),
        OrderedAckResult::Commit(5),
        "nothing is known of the queue"
    );
    orders.popped(GroupQueue { topic: "T", group: "g", queue: 0 }, &pop(&[4, 5, 7], None));
    assert_eq!(
        orders.ack(GroupQueue { topic: "T", group: "g", queue: 0 }, 4, 1, || Some(Millis(0))),
        OrderedAckResult::Stale
    );
    assert_eq!(
        orders.ack(GroupQueue { topic: "T", group: "g", queue: 0 }, 6, NOW.0, || Some(Millis(0))),
        OrderedAckResult::Unknown
    );
    assert_eq!(
        orders.ack(GroupQueue { topic: "T", group: "g", queue: 0 }, 5, NOW.0, || Some(Millis(0))),
        OrderedAckResult::Commit(4)
    );
    assert_eq!(
        orders.ack(GroupQueue { topic: "T", group: "g", queue: 0 }, 4, NOW.0, || Some(Millis(0))),
        OrderedAckResult::Commit(7)
    );
    assert_eq!(
        orders.ack(GroupQueue { topic: "T", group: "g", queue: 0 }, 7, NOW.0, || Some(Millis(0))),
        OrderedAckResult::Commit(8)
    );
    assert!(!orders.blocks(GroupQueue { topic: "T", group: "g", queue: 0 }, None, 0, NOW));
}

#[test]
fn queues_are_announced_when_they_may_be_free() {
    let orders = ConsumerOrderInfos::open(ConfigFile::new(memory_files(), ORDER_INFO_FILE))
        .expect("nothing");
    orders.popped(GroupQueue { topic: "T", group: "g", queue: 0 }, &pop(&[4], None));
    assert_eq!(orders.run_due(NOW), (vec![], Some(NOW.plus(1000))));
    orders.change(GroupQueue { topic: "T", group: "g", queue: 0 }, 4, NOW.0, NOW.plus(5000));
    let (free, next) = orders.run_due(NOW.plus(1000));
    assert_eq!((free.len(), next), (0, Some(NOW.plus(5000))));
    assert!(orders.blocks(
        GroupQueue { topic: "T", group: "g", queue: 0 },
        None,
        0,
        NOW.plus(4999)
    ));
    assert_eq!(orders.run_due(NOW.plus(5000)).0.len(), 1);
}
