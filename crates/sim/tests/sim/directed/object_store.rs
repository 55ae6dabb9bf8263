//! Brokers with an object store: old messages, times to keep, failures, and restores.

mod erasure;
mod losses;

use std::collections::BTreeSet;

use skua_protocol::body::TieredState;
use skua_protocol::record::{FLAG_INNER_BATCH, Message};
use skua_protocol::{Command, Millis, RequestCode as Code, ResponseCode};
use skua_sim::bucket::BucketHealth;
use skua_sim::scenario::{
    LOG_FILE_BYTES, SLAVE_CONF, Scenario, Server, message, pull, request, scenario,
};
use skua_sim::tiered::ZERO_RETENTION_CONF;
use skua_tiered::ObjectSizes;

use super::{TOPIC, promote_by_hand};

const URL: &str = "s3://bucket";
const COPIES: &str =
    "tieredStoreUrl=s3://bucket tieredStoreCopyMillis=2000 pauseAfterLossMillis=3000";
const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;

fn keys(more: &str) -> String {
    format!("{COPIES} {ZERO_RETENTION_CONF} {more}")
}

/// The messages of these tests have equal bytes, so their objects would shrink to nothing.
fn uncompressed() -> ObjectSizes {
    ObjectSizes { compressed_from: usize::MAX, ..ObjectSizes::default() }
}

fn state(broker: &Server) -> TieredState {
    broker.inside().broker.tiered_state().expect("it has an object store")
}

fn log_start(broker: &Server) -> u64 {
    broker.inside().store.min_physical_offset().0
}

#[track_caller]
fn wait_copied(sim: &Scenario, master: &Server) {
    // Changes of tables follow a request within a moment.
    sim.sleep(200);
    sim.until("the whole log in the object store", || state(master).behind_bytes == Some(0));
}

/// Fills files with another topic, until the brokers have deleted all that is in the log now.
#[track_caller]
fn move_out(sim: &Scenario, master: &Server, others: &[&Server]) {
    let end = master.inside().store.appended().0.max(1);
    master.send_many("filler", 14, LOG_FILE_BYTES as usize / 4);
    sim.until("deleted files", || [master].iter().chain(others).all(|it| log_start(it) >= end));
}

/// Like [`move_out`]. A further object then says that a restore does not need the deleted files.
#[track_caller]
fn release_objects(sim: &Scenario, master: &Server) {
    move_out(sim, master, &[]);
    for _ in 0..2 {
        master.wait_send("filler");
        wait_copied(sim, master);
    }
}

/// Sets the clocks of the bucket and of these brokers ahead, and lets the cleaner do some rounds.
fn set_clocks(sim: &Scenario, brokers: &[&Server], ahead_ms: i64) {
    brokers.iter().for_each(|broker| broker.set_clock_error(ahead_ms));
    sim.object_stores().at(URL).clock_error_ms.set(ahead_ms);
    sim.sleep(12_000);
}

fn has_objects(sim: &Scenario, paths: &[String]) -> bool {
    paths.iter().all(|path| sim.object_stores().at(URL).objects.borrow().contains_key(path))
}

/// A moment after all records so far, and before all later ones.
fn moment(sim: &Scenario) -> Millis {
    sim.sleep(200);
    let moment = sim.now();
    sim.sleep(10);
    moment
}

fn set_reserve_time(broker: &Server, topic: &str, hours: i64) -> Command {
    set_attribute(broker, topic, &format!("+reserve.time={hours}"))
}

fn set_attribute(broker: &Server, topic: &str, attribute: &str) -> Command {
    let fields = format!(
        "topic={topic} defaultTopic=TBW102 readQueueNums=4 writeQueueNums=4 perm=6 order=false \
         topicFilterType=SINGLE_TAG attributes={attribute}"
    );
    broker.call(request(Code::UpdateAndCreateTopic, &fields))
}

/// All records that a pull with this filter gives from an offset on.
fn pull_all(
    broker: &Server,
    (topic, queue): (&str, i32),
    mut from: usize,
    filter: (&str, &str),
) -> Vec<u8> {
    let mut records = Vec::new();
    loop {
        let mut asked = pull(topic, queue, from);
        asked.fields.set("expressionType", filter.0);
        asked.fields.set("subscription", filter.1);
        let answer = broker.call(asked);
        match ResponseCode::from_i32(answer.code) {
            Some(ResponseCode::Success | ResponseCode::PullRetryImmediately) => {}
            Some(ResponseCode::PullNotFound | ResponseCode::PullOffsetMoved) => return records,
            code => panic!("{topic}:{queue} at {from}: {code:?} {:?}", answer.remark),
        }
        assert_eq!(answer.fields.get("minOffset"), Some("0"));
        records.extend_from_slice(&answer.body);
        from =
            answer.fields.get("nextBeginOffset").and_then(|it| it.parse().ok()).expect("an offset");
    }
}

#[test]
fn each_read_has_the_same_answer_with_and_without_the_object_store() {
    scenario(|sim| {
        let world = sim.world();
        let broker = sim.broker(&format!(
            "{COPIES} enablePropertyFilter=true enableLmq=true enableMultiDispatch=true"
        ));
        let queues = [("a", 0), ("a", 1), ("a", 1), ("ab", 0), ("b", 3), ("b", 3), ("b", 3)];
        let (began, mut positions) = (sim.now().0, Vec::new());
        let deleted_at = world.between(0, 200);
        for nth in 0..world.between(250, 400) {
            if nth == deleted_at {
                broker.must(request(Code::DeleteTopicInBroker, "topic=a"));
            }
            let (topic, queue) = if world.one_in(60) { ("rare", 2) } else { world.pick(&queues) };
            let light =
                if topic == "b" && world.one_in(4) { "INNER_MULTI_DISPATCH=%LMQ%x" } else { "" };
            let (tag, key) = (world.below(3), world.below(40));
            let properties = format!("TAGS=t{tag} KEYS=k{key} UNIQ_KEY={nth:032X} n={nth} {light}");
            let body = vec![nth as u8; world.pick(&[1, 100, 1000, 1000, 9000])];
            positions.push(broker.inside().store.appended().0);
            broker.must(message(topic, queue, body, &properties));
            sim.sleep(world.pick(&[0, 0, 5, 300]));
        }
        let mut requests = Vec::new();
        let mut pulls = Vec::new();
        let all = BTreeSet::from_iter(queues.into_iter().chain([("rare", 2), ("%LMQ%x", 0)]));
        for (topic, queue) in
            all.into_iter().filter(|it| it.0.starts_with('%') || broker.has_topic(it.0))
        {
            let of_queue =
                |code, more: &str| request(code, &format!("topic={topic} queueId={queue} {more}"));
            requests.extend(
                [Code::GetMinOffset, Code::GetEarliestMsgStoreTime].map(|it| of_queue(it, "")),
            );
            for boundary in ["LOWER", "UPPER"].repeat(4) {
                let time = world.between(began - 2000, sim.now().0 + 2000);
                requests.push(of_queue(
                    Code::SearchOffsetByTimestamp,
                    &format!("timestamp={time} boundaryType={boundary}"),
                ));
            }
            // Local queries also find the messages of a deleted topic.
            for (kind, key) in [("K", format!("k{}", world.below(40))), ("T", "t1".to_owned())] {
                let from = world.between(began - 9000, sim.now().0);
                let more = format!(
                    "key={key} indexType={kind} maxNum=9 beginTimestamp={from} endTimestamp={}",
                    from + 9000
                );
                requests.extend((topic != "a").then(|| of_queue(Code::QueryMessage, &more)));
            }
            for filter in [("TAG", "*"), ("TAG", "t1||t2"), ("SQL92", "n > 100 AND n < 140")] {
                pulls.extend(
                    [0, world.below(30) as usize].map(|from| ((topic, queue), from, filter)),
                );
            }
        }
        for _ in 0..30 {
            let offset = world.pick(&positions) + world.pick(&[0, 0, 0, 4]);
            requests.push(request(Code::ViewMessageById, &format!("offset={offset}")));
        }
        let answers = || {
            let answer = |asked: &Command| {
                let answer = broker.call(asked.clone());
                let value =
                    ["offset", "timestamp"].map(|it| answer.fields.get(it).map(str::to_owned));
                (answer.code, value, answer.body)
            };
            let pulled =
                pulls.iter().map(|(queue, from, filter)| pull_all(&broker, *queue, *from, *filter));
            (Vec::from_iter(requests.iter().map(answer)), Vec::from_iter(pulled))
        };
        let local = answers();
        broker.stop();
        broker.set(ZERO_RETENTION_CONF);
        broker.start();
        let compare = || {
            let remote = answers();
            for (nth, asked) in requests.iter().enumerate() {
                assert!(
                    remote.0[nth] == local.0[nth],
                    "{asked:?}: {:?} is not {:?}",
                    remote.0[nth].1,
                    local.0[nth].1
                );
            }
            for (nth, asked) in pulls.iter().enumerate() {
                assert!(remote.1[nth] == local.1[nth], "{asked:?}");
            }
        };
        // While files are deleted, with a border inside the queues, and without any local message.
        compare();
        sim.until("deleted files", || log_start(&broker) > 0);
        compare();
        move_out(sim, &broker, &[]);
        compare();
    });
}

#[test]
fn a_rare_topic_is_read_without_the_others() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes { page: 8192, ..uncompressed() }));
        let broker = sim.broker(&keys(""));
        for _ in 0..8 {
            broker.send_many("busy", 99, 1000);
            broker.send_many(TOPIC, 1, 1000);
        }
        move_out(sim, &broker, &[]);
        wait_copied(sim, &broker);
        sim.sleep(2000);
        let before = state(&broker).requests.download_bytes;
        assert_eq!(broker.bodies(TOPIC).len(), 8);
        let fetched = state(&broker).requests.download_bytes - before;
        assert!((8000..40_000).contains(&fetched), "{fetched} bytes for 8 of 800 messages");
    });
}

#[test]
fn without_the_object_store_sends_go_on_and_consumers_skip_nothing() {
    for health in [BucketHealth::Down, BucketHealth::Silent] {
        scenario(|sim| {
            let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
            broker.send_many(TOPIC, 20, 500);
            move_out(sim, &broker, &[]);
            wait_copied(sim, &broker);
            bucket.health.set(health);
            for has_restarted in [false, true] {
                broker.send_many("filler", 12, 30_000);
                let start = log_start(&broker);
                assert_eq!(broker.code(pull(TOPIC, 0, 3)), ResponseCode::SystemError);
                let (popped, answer) =
                    broker.pop("poppers", TOPIC, "maxMsgNums=8 invisibleTime=5000");
                assert_eq!((popped.len(), answer.code), (0, ResponseCode::SystemError as i32));
                broker.must(request(Code::GetTopicStatsInfo, &format!("topic={TOPIC}")));
                sim.sleep(65_000);
                let state = state(&broker);
                assert!(state.error.is_some() && state.behind_millis > Some(60_000), "{state:?}");
                assert!(
                    log_start(&broker) <= start + LOG_FILE_BYTES,
                    "a file without a copy is deleted"
                );
                if !has_restarted {
                    broker.crash();
                }
            }
            bucket.health.set(BucketHealth::Good);
            sim.sleep(60_000);
            wait_copied(sim, &broker);
            assert_eq!((broker.bodies(TOPIC).len(), broker.bodies("filler").len()), (20, 38));
            assert_eq!(
                broker.pop("poppers", TOPIC, "maxMsgNums=1 invisibleTime=5000").0[0].body[..2],
                *"0x"
            );
        });
    }
}

#[test]
fn a_quiet_broker_is_copied_in_time_with_few_objects() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes { tails: 4, ..ObjectSizes::default() }));
        let (broker, bucket) =
            (sim.broker(&keys("tieredStoreCopyMillis=60000")), sim.object_stores().at(URL));
        for _ in 0..12 {
            broker.send_many(TOPIC, 1, 10);
            sim.within(60_000, "the copy", || state(&broker).behind_bytes == Some(0));
        }
        sim.sleep(61_000);
        assert!(bucket.paths(".tail").len() <= 4 && bucket.paths(".segment").len() == 2);
        broker.send_many(TOPIC, 1, 10);
        broker.stop();
        broker.restore_backup(None).expect("restored");
        broker.start();
        assert_eq!(broker.bodies(TOPIC).len(), 13, "a stop copies the rest");
    });
}

#[test]
fn old_messages_are_popped_again_and_sent_back() {
    scenario(|sim| {
        let broker = sim.broker(&keys("messageDelayLevel=1s 1s 1s"));
        broker.send_many(TOPIC, 3, 10);
        move_out(sim, &broker, &[]);
        let pop = || broker.pop("poppers", TOPIC, "maxMsgNums=8 invisibleTime=20000").0;
        let popped = pop();
        assert_eq!(popped.len(), 3);
        broker.must(popped[0].ack.clone());
        // The check point must outlive its file and a crash, although its messages are not local.
        broker.send_many("filler", 14, 30_000);
        sim.sleep(5000);
        broker.crash();
        let mut again = Vec::new();
        sim.until("the two others", || {
            again.extend(pop().into_iter().map(|it| it.body));
            again.len() >= 2
        });
        assert_eq!(again, [&*popped[1].body, &*popped[2].body]);

        let offset = broker.consume(TOPIC, 0)[1].physical_offset;
        broker.crash();
        let fields = format!("offset={offset} group=readers delayLevel=1 maxReconsumeTimes=5");
        broker.must(request(Code::ConsumerSendMsgBack, &fields));
        sim.until("the retry", || broker.max_offset("%RETRY%readers") == Some(1));
        let fields = format!("topic={TOPIC} group=readers timestamp=0 isForce=true");
        broker.commit("readers", TOPIC, 3);
        broker.must(request(Code::InvokeBrokerToResetOffset, &fields));
        assert_eq!(broker.committed("readers", TOPIC), Some(0));
    });
}

#[test]
fn without_an_object_store_a_shorter_time_hides_and_a_longer_one_is_refused() {
    scenario(|sim| {
        let broker = sim.broker("");
        let refusal = set_reserve_time(&broker, TOPIC, 73).remark.expect("a reason");
        assert!(refusal.contains("fileReservedTime=72") && refusal.contains("tieredStoreUrl"));
        assert_eq!(set_reserve_time(&broker, TOPIC, 1).code, 0);
        [TOPIC, "neighbour"].into_iter().for_each(|topic| broker.send_many(topic, 5, 10));
        let offset = broker.consume(TOPIC, 0)[0].physical_offset;
        broker.set_clock_error(HOUR + 60_000);
        broker.send_many(TOPIC, 1, 10);
        let moved = broker.call(pull(TOPIC, 0, 0));
        assert_eq!(moved.code, ResponseCode::PullOffsetMoved as i32);
        assert_eq!(moved.fields.get("nextBeginOffset"), Some("5"));
        assert_eq!((broker.min_offset(TOPIC), broker.bodies("neighbour").len()), (Some(5), 5));
        assert_eq!(broker.pop("poppers", TOPIC, "maxMsgNums=8 invisibleTime=5000").0.len(), 1);
        assert!(
            broker.try_call(request(Code::ViewMessageById, &format!("offset={offset}"))).is_none()
        );
    });
}

#[test]
fn objects_expire_by_the_longest_time_and_by_both_clocks() {
    scenario(|sim| {
        let broker = sim.broker(&keys("tieredStoreFileReservedTime=2"));
        let bucket = sim.object_stores().at(URL);
        assert_eq!(set_reserve_time(&broker, "long", 10).code, 0);
        [TOPIC, "long"].into_iter().for_each(|topic| broker.send_many(topic, 5, 10));
        release_objects(sim, &broker);
        let first = bucket.paths(".segment").remove(0);
        let is_kept_after = |of_broker: i64, of_bucket: i64| {
            broker.set_clock_error(of_broker * HOUR);
            bucket.clock_error_ms.set(of_bucket * HOUR);
            sim.sleep(20_000);
            bucket.objects.borrow().contains_key(&first)
        };
        assert!(is_kept_after(3, 3));
        assert_eq!((broker.min_offset(TOPIC), broker.bodies("long").len()), (Some(5), 5));
        assert!(is_kept_after(1000, 3), "one wrong clock deletes objects");
        assert!(!is_kept_after(11, 11));
        broker.send_many("long", 2, 10);
        move_out(sim, &broker, &[]);
        broker.crash();
        assert_eq!(broker.min_offset("long"), Some(5));
        assert_eq!(
            Message::decode_all(&broker.must(pull("long", 0, 5)).body).expect("records").len(),
            2
        );
        assert_eq!((state(&broker).damaged, broker.verify_backup()), (vec![], (1, vec![])));
    });
}

#[test]
fn a_missing_or_damaged_object_is_named_and_never_served() {
    for (kind, is_damaged) in
        [(".segment", false), (".segment", true), (".index", false), (".index", true)]
    {
        scenario(|sim| {
            sim.object_stores().sizes.set(Some(ObjectSizes::default()));
            let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
            broker.send_many(TOPIC, 20, 500);
            move_out(sim, &broker, &[]);
            broker.stop();
            let path = bucket.paths(kind).remove(0);
            let right = bucket.objects.borrow_mut().remove(&path).expect("it is listed");
            if is_damaged {
                let wrong = Vec::from_iter(right.0.iter().map(|byte| !byte));
                bucket.objects.borrow_mut().insert(path.clone(), (wrong.into(), right.1));
            }
            broker.start();
            let name = path.clone();
            let answer = broker.call(pull(TOPIC, 0, 0));
            assert!(
                answer.code == 1 && answer.remark.as_ref().is_some_and(|it| it.contains(&name)),
                "{answer:?}"
            );
            assert!(state(&broker).damaged.concat().contains(&name));
            assert!(broker.verify_backup().1.concat().contains(&name));
            bucket.objects.borrow_mut().insert(path, right);
            sim.until("no finding", || state(&broker).damaged.is_empty());
            assert_eq!(broker.bodies(TOPIC).len(), 20);
        });
    }
}

#[test]
fn a_local_file_stays_until_its_copy_is_intact() {
    scenario(|sim| {
        sim.object_stores()
            .sizes
            .set(Some(ObjectSizes { segment: 20_000, ..ObjectSizes::default() }));
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        broker.send_many(TOPIC, 50, 1000);
        wait_copied(sim, &broker);
        broker.kill();
        let paths = bucket.paths(".segment");
        bucket
            .objects
            .borrow_mut()
            .entry(paths[0].clone())
            .and_modify(|it| it.0 = vec![0; it.0.len()].into());
        broker.start();
        wait_copied(sim, &broker);
        bucket.objects.borrow_mut().remove(&paths[1]);
        broker.wait_logged("a lost object was stored again");
        sim.sleep(3000);
        move_out(sim, &broker, &[]);
        assert_eq!((broker.bodies(TOPIC).len(), broker.verify_backup()), (50, (1, vec![])));
    });
}

#[test]
fn a_start_without_the_right_object_store_skips_nothing() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        broker.send_many(TOPIC, 5, 10);
        move_out(sim, &broker, &[]);
        broker.stop();
        bucket.health.set(BucketHealth::Refuses);
        broker.start();
        broker.send_many(TOPIC, 1, 10);
        broker.must(pull(TOPIC, 0, 5));
        let remark = broker.call(pull(TOPIC, 0, 0)).remark.expect("a reason");
        assert!(remark.contains("SignatureDoesNotMatch") && state(&broker).error.is_some());
        broker.kill();
        bucket.health.set(BucketHealth::Good);
        broker.set("tieredStoreUrl=");
        broker.launch();
        assert!(broker.refusal().contains("delete the file /store/tieredStore"));
        broker.set("tieredStoreUrl=s3://empty");
        broker.start();
        let remark = broker.call(pull(TOPIC, 0, 0)).remark.expect("a reason");
        assert!(remark.contains("Correct tieredStoreUrl"), "{remark}");
        broker.remove("/store/tieredStore");
        wait_copied(sim, &broker);
        assert_eq!(broker.min_offset(TOPIC), Some(5));
    });
}

#[test]
fn keys_that_would_lose_old_messages_stop_the_start() {
    for (more, named) in [
        ("syncFromLastFile=true", "Remove syncFromLastFile"),
        ("protectUnconsumedData=true tieredStoreFileReservedTime=9", "Remove one of the two keys"),
    ] {
        scenario(|sim| {
            let broker = sim.broker(&keys(""));
            broker.stop();
            broker.set(more);
            broker.launch();
            assert!(broker.refusal().contains(named));
        });
    }
}

#[test]
fn a_new_slave_copies_only_the_local_part_and_goes_on_as_master() {
    scenario(|sim| {
        let keys = keys("slaveReadEnable=true");
        let master = sim.broker(&keys);
        master.send_many(TOPIC, 20, 500);
        move_out(sim, &master, &[]);
        let slave = sim.broker(&format!("{keys} {SLAVE_CONF}"));
        master.wait_followed();
        assert!(log_start(&slave) > 0);
        sim.until("old messages at the slave", || slave.try_call(pull(TOPIC, 0, 0)).is_some());
        assert_eq!(slave.bodies(TOPIC), master.bodies(TOPIC));
        master.switch_to(&slave);
        slave.send_many(TOPIC, 20, 500);
        move_out(sim, &slave, &[&master]);
        wait_copied(sim, &slave);
        assert_eq!((master.bodies(TOPIC).len(), slave.verify_backup()), (40, (1, vec![])));
        assert_eq!(state(&slave).other_writer, None);
    });
}

#[test]
fn a_new_replica_that_finds_no_index_skips_nothing_as_master() {
    for url in [URL, "s3://typo"] {
        scenario(|sim| {
            let (master, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
            master.send_many(TOPIC, 20, 500);
            move_out(sim, &master, &[]);
            sim.sleep(5000);
            let take = |path: String| bucket.objects.borrow_mut().remove_entry(&path);
            let indexes: Vec<_> = bucket.paths(".index").into_iter().filter_map(take).collect();
            let slave = sim.broker(&keys(&format!("{SLAVE_CONF} tieredStoreUrl={url}")));
            master.wait_followed();
            master.stop();
            promote_by_hand(&slave);
            let remark = slave.call(pull(TOPIC, 0, 0)).remark.expect("a reason");
            assert!(remark.contains("Correct tieredStoreUrl"), "{remark}");
            bucket.objects.borrow_mut().extend(indexes);
            slave.stop();
            slave.set(&format!("tieredStoreUrl={URL}"));
            slave.start();
            wait_copied(sim, &slave);
            assert_eq!((slave.bodies(TOPIC).len(), slave.verify_backup()), (20, (1, vec![])));
        });
    }
}

#[test]
fn a_running_slave_keeps_a_file_whose_index_is_lost() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes::default()));
        let (master, bucket) = (sim.broker(COPIES), sim.object_stores().at(URL));
        let slave = sim.broker(&format!("{COPIES} {SLAVE_CONF}"));
        master.wait_followed();
        master.send_many(TOPIC, 16, 30_000);
        sim.sleep(5000);
        delete_at_once(&master);
        move_out(sim, &master, &[]);
        let lost = bucket.paths(".index").remove(2);
        bucket.objects.borrow_mut().remove(&lost);
        sim.sleep(5000);
        delete_at_once(&slave);
        sim.sleep(20_000);
        assert!(log_start(&slave) <= 2 * LOG_FILE_BYTES);
    });
}

#[test]
fn another_generation_keeps_its_own_objects_and_the_shared_ones_for_its_reserve_time() {
    scenario(|sim| {
        let broker = sim.broker(&keys("tieredStoreFileReservedTime=1"));
        let bucket = sim.object_stores().at(URL);
        move_out(sim, &broker, &[]);
        let (shared, moment) = ([bucket.paths(".segment").remove(0)], moment(sim));
        let fork = broker.inside().store.appended().0;
        assert_eq!(set_reserve_time(&broker, "long", 10 * 24).code, 0);
        move_out(sim, &broker, &[]);
        broker.stop();
        let mut own = bucket.paths(".segment");
        own.retain(|path| *path > format!("DefaultCluster/broker-a/log/{fork:020}"));
        broker.restore_backup(Some(moment)).expect("restored");
        broker.start();
        (0..3).for_each(|_| move_out(sim, &broker, &[]));
        set_clocks(sim, &[&broker], 5 * DAY);
        assert!(has_objects(sim, &shared));
        set_clocks(sim, &[&broker], 11 * DAY);
        assert!(!has_objects(sim, &shared) && has_objects(sim, &own));
        // The rest of the old generation neither counts as damage nor competes with the new one.
        broker.send_many(TOPIC, 3, 10);
        broker.stop();
        assert_eq!(broker.verify_backup().1, [""; 0]);
        broker.restore_backup(None).expect("restored");
        broker.start();
        assert_eq!(broker.bodies(TOPIC).len(), 3);
    });
}

#[test]
fn a_shorter_time_deletes_objects_only_after_days() {
    let year = format!("tieredStoreFileReservedTime={}", 365 * 24);
    for change in
        ["deleted topic", "shorter reserve.time", "shorter key", "new key", "lost times and a key"]
    {
        scenario(|sim| {
            let broker = sim.broker(&keys(match change {
                "shorter key" => &year,
                "new key" | "lost times and a key" => "",
                _ => "tieredStoreFileReservedTime=1",
            }));
            let hours = if change.ends_with("key") { -1 } else { 365 * 24 };
            assert_eq!(set_reserve_time(&broker, TOPIC, hours).code, 0);
            broker.send_many(TOPIC, 5, 10);
            release_objects(sim, &broker);
            let first = [sim.object_stores().at(URL).paths(".segment").remove(0)];
            sim.sleep(5000);
            // The days without a broker do not count.
            broker.stop();
            if change.starts_with("lost") {
                let bucket = sim.object_stores().at(URL);
                bucket.objects.borrow_mut().retain(|path, _| !path.ends_with(".keep"));
            }
            set_clocks(sim, &[&broker], 100 * DAY);
            broker.set("tieredStoreFileReservedTime=1");
            broker.start();
            match change {
                "deleted topic" => {
                    broker.must(request(Code::DeleteTopicInBroker, &format!("topic={TOPIC}")));
                }
                "shorter reserve.time" => assert_eq!(set_reserve_time(&broker, TOPIC, 2).code, 0),
                _ => {}
            }
            broker.wait_logged("has become shorter");
            let shorter = sim.wait_for("the forecast", || state(&broker).shorter_retention);
            let days = (shorter.at - sim.now().0 + HOUR) / DAY;
            assert!(days == 104 && shorter.bytes >= LOG_FILE_BYTES, "{change}: {shorter:?}");
            broker.crash();
            set_clocks(sim, &[&broker], 103 * DAY);
            broker.set_clock_error(200 * DAY);
            sim.sleep(12_000);
            assert!(has_objects(sim, &first), "{change}");
            set_clocks(sim, &[&broker], 105 * DAY);
            assert!(!has_objects(sim, &first), "{change}");
            assert_eq!(state(&broker).shorter_retention, None);
            assert_eq!(broker.verify_backup(), (1, vec![]));
        });
    }
}

#[test]
fn a_restore_brings_the_old_messages_of_a_deleted_topic_back_or_names_their_loss() {
    for days_later in [3, 5] {
        scenario(|sim| {
            let broker = sim.broker(&keys("tieredStoreFileReservedTime=1"));
            assert_eq!(set_reserve_time(&broker, TOPIC, 365 * 24).code, 0);
            broker.send_many(TOPIC, 5, 10);
            (0..2).for_each(|_| move_out(sim, &broker, &[]));
            // The files that a restore to this moment fetches stay on the disk, and so in the bucket.
            broker.must(request(Code::UpdateBrokerConfig, "").with_body("fileReservedTime=9999"));
            set_clocks(sim, &[&broker], 100 * DAY);
            broker.send_many("filler", 14, 30_000);
            sim.sleep(5000);
            let before = moment(sim).plus(100 * DAY);
            broker.must(request(Code::DeleteTopicInBroker, &format!("topic={TOPIC}")));
            sim.sleep(5000);
            set_clocks(sim, &[&broker], (100 + days_later) * DAY);
            broker.stop();
            let restored = broker.restore_backup(Some(before));
            if days_later == 5 {
                let loss = restored.expect_err("too late");
                return assert!(loss.contains("have expired since"), "{loss}");
            }
            restored.expect("restored");
            broker.start();
            // The restored topic ends the wait for the shorter time.
            set_clocks(sim, &[&broker], 110 * DAY);
            assert_eq!(broker.bodies(TOPIC).len(), 5);
        });
    }
}

#[test]
fn a_copy_of_the_store_with_a_shorter_time_deletes_nothing() {
    scenario(|sim| {
        let production = sim.broker(&keys(""));
        production.send_many(TOPIC, 5, 10);
        move_out(sim, &production, &[]);
        production.stop();
        let own = sim.object_stores().at(URL).paths(".segment");
        let staging = sim.launch_broker(&keys("tieredStoreFileReservedTime=1"));
        staging.refusal();
        staging.restore(&production.files("/store"));
        staging.start();
        (0..2).for_each(|_| move_out(sim, &staging, &[]));
        production.launch();
        for days in [1, 6, 12] {
            set_clocks(sim, &[&production, &staging], days * DAY);
        }
        assert!(has_objects(sim, &own));
    });
}

#[test]
fn a_master_does_not_start_in_the_folder_of_another_log() {
    for earlier_url in ["", "s3://staging"] {
        scenario(|sim| {
            let production = sim.broker(&keys(""));
            production.send_many(TOPIC, 5, 10);
            production.stop();
            let before = sim.object_stores().at(URL).paths("");
            let staging = sim.broker(&keys(&format!("tieredStoreUrl={earlier_url}")));
            staging.send_many(TOPIC, 9, 10);
            staging.stop();
            staging.set(&format!("tieredStoreUrl={URL}"));
            for _ in 0..2 {
                staging.launch();
                assert!(staging.refusal().contains("the backup of another commit log"));
            }
            assert_eq!(sim.object_stores().at(URL).paths(""), before);
        });
    }
}

#[test]
fn a_raft_group_writes_nothing_to_the_folder_of_another_log() {
    scenario(|sim| {
        let production = sim.broker(&keys(""));
        move_out(sim, &production, &[]);
        production.stop();
        let before = sim.object_stores().at(URL).paths("");
        let staging = sim.raft_group(3, "");
        staging.leader().send_many(TOPIC, 9, 10);
        for member in &staging.members {
            member.stop();
            member.set(&keys("tieredStoreFileReservedTime=1"));
        }
        staging.members.iter().for_each(Server::launch);
        let leader = staging.leader();
        leader.wait_send(TOPIC);
        sim.sleep(5000);
        assert!(state(&leader).error.is_some_and(|it| it.contains("another commit log")));
        assert_eq!(sim.object_stores().at(URL).paths(""), before);
    });
}

#[test]
fn two_logs_that_have_begun_in_an_unused_folder_delete_only_their_own_objects() {
    scenario(|sim| {
        let keys = keys("tieredStoreFileReservedTime=1");
        let (bucket, [quiet, busy]) =
            (sim.object_stores().at(URL), [(); 2].map(|()| sim.broker(&keys)));
        move_out(sim, &quiet, &[]);
        quiet.stop();
        // A running master would notice the other one, and let nothing expire.
        busy.crash();
        let own = [bucket.paths(".segment"), bucket.paths(".index")].concat();
        (0..3).for_each(|_| move_out(sim, &busy, &[]));
        set_clocks(sim, &[&busy], DAY);
        assert!(!bucket.paths(".start").is_empty() && has_objects(sim, &own));
    });
}

/// Starts a broker whose first files have expired before it got an object store. Returns it with a moment
/// of that time.
fn with_late_object_store(sim: &Scenario) -> (Server, Millis) {
    sim.object_stores().sizes.set(Some(ObjectSizes::default()));
    let broker = sim.broker(ZERO_RETENTION_CONF);
    move_out(sim, &broker, &[]);
    broker.must(request(Code::UpdateBrokerConfig, "").with_body("fileReservedTime=72"));
    sim.sleep(1000);
    broker.send_many("filler", 6, 30_000);
    broker.send_many("early", 5, 10);
    let moment = moment(sim);
    broker.send_many("filler", 6, 30_000);
    broker.stop();
    broker.set(&keys(""));
    broker.start();
    (broker, moment)
}

#[test]
fn under_steady_traffic_each_moment_is_restored_from_the_last_files() {
    scenario(|sim| {
        let ((broker, _), bucket) = (with_late_object_store(sim), sim.object_stores().at(URL));
        let newest_is_segment = || {
            let segments = bucket.paths(".segment");
            let end = |path: &String| path.split('-').nth(2).and_then(|it| it.parse::<u64>().ok());
            segments.iter().map(end).max() >= bucket.paths(".tail").iter().map(end).max()
        };
        let mut moments = Vec::new();
        while moments.len() < 100 || !newest_is_segment() {
            broker.send_many(TOPIC, 1, 5000);
            moments.push(moment(sim));
        }
        broker.kill();
        assert_eq!(broker.verify_backup(), (1, vec![]));
        // Each restored broker would begin a generation.
        let objects = bucket.objects.borrow().clone();
        for count in [40, 63, 86, 0] {
            bucket.objects.replace(objects.clone());
            broker.restore_backup((count > 0).then(|| moments[count - 1])).expect("restored");
            broker.set("fileReservedTime=72");
            broker.start();
            let fetched = broker.inside().store.appended().0 - log_start(&broker);
            assert!(fetched < 3 * LOG_FILE_BYTES, "{fetched} bytes");
            assert!(count == 0 || broker.bodies(TOPIC).len() == count);
            broker.kill();
        }
    });
}

#[test]
fn a_moment_of_which_no_object_knows_the_needs_is_restored() {
    scenario(|sim| {
        let (broker, moment) = with_late_object_store(sim);
        wait_copied(sim, &broker);
        broker.restore_backup(Some(moment)).expect("restored");
        broker.start();
        assert_eq!(broker.bodies("early").len(), 5);
    });
}

#[test]
fn verify_names_a_backup_that_cannot_be_restored() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes { segment: 500, ..ObjectSizes::default() }));
        let (broker, bucket) = (sim.broker(ZERO_RETENTION_CONF), sim.object_stores().at(URL));
        move_out(sim, &broker, &[]);
        sim.sleep(5000);
        broker.stop();
        broker.set(COPIES);
        broker.start();
        broker.stop();
        // The first copy has ended before the tables.
        let first = bucket.paths(".segment").remove(0);
        bucket.objects.borrow_mut().retain(|path, _| *path == first);
        assert!(broker.verify_backup().1.concat().contains("cannot be restored"));
        broker.restore_backup(None).expect_err("it lacks the tables");
    });
}

#[test]
fn a_restore_names_the_old_objects_that_are_missing() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        (0..2).for_each(|_| move_out(sim, &broker, &[]));
        broker.stop();
        let lost = bucket.paths(".segment").remove(1);
        bucket.objects.borrow_mut().remove(&lost);
        assert!(broker.restore_backup(None).expect_err("it lacks messages").contains(&lost));
    });
}

#[test]
fn the_last_master_of_a_group_that_stops_copies_the_rest() {
    for order in ["leader first", "leader last", "at once"] {
        scenario(|sim| {
            let group = sim.raft_group(3, &keys("tieredStoreCopyMillis=600000"));
            let (leader, mut members) = (group.leader(), group.members.clone());
            sim.sleep(2000);
            leader.send_many(TOPIC, 5, 10);
            members.sort_by_key(|it| (it.addr() == leader.addr()) == (order == "leader last"));
            if order == "at once" {
                members.iter().for_each(Server::begin_stop);
            }
            for member in &members {
                member.stop();
                sim.sleep(3000);
            }
            members.iter().for_each(Server::lose_store);
            members[0].restore_backup(None).expect("restored");
            members.iter().for_each(Server::launch);
            assert_eq!(group.leader().bodies(TOPIC).len(), 5, "{order}");
        });
    }
}

#[test]
fn two_masters_destroy_nothing_and_are_reported() {
    scenario(|sim| {
        let [old, new] = sim.pair("ASYNC_MASTER", &keys(""));
        old.send_many(TOPIC, 5, 10);
        move_out(sim, &old, &[&new]);
        old.wait_followed();
        // The old master would stop if it heard of the new one.
        sim.cut(&old, &new);
        sim.cut(&old, &sim.first_name_server());
        promote_by_hand(&new);
        for _ in 0..3 {
            old.send_many(TOPIC, 1, 20);
            new.send_many(TOPIC, 2, 30);
            sim.sleep(1500);
        }
        let reports = |one: &Server, other: &Server| {
            state(one).other_writer == Some(other.addr().to_string())
        };
        sim.until("a report", || reports(&old, &new) || reports(&new, &old));
        for master in [&old, &new] {
            move_out(sim, master, &[]);
            wait_copied(sim, master);
        }
        // The other master is only quiet.
        sim.sleep(60_000);
        assert!(reports(&old, &new) || reports(&new, &old));
        old.send_many("filler", 1, 10);
        let expected = [&old, &new].map(|master| master.bodies(TOPIC));
        assert_eq!(expected.each_ref().map(Vec::len), [8, 11]);
        [&old, &new].into_iter().for_each(Server::stop);
        sim.heal_network();
        assert_eq!(old.verify_backup(), (2, vec![]));
        let refusal = old.restore_backup(None).expect_err("two logs");
        assert!(refusal.contains("--generation"), "{refusal}");
        let all = sim.object_stores().at(URL).objects.borrow().clone();
        let restored = [(&new, 0), (&old, 1)].map(|(broker, generation)| {
            sim.object_stores().at(URL).objects.replace(all.clone());
            broker.restore_generation(Some(generation), None).expect("restored");
            broker.start();
            let bodies = broker.bodies(TOPIC);
            broker.stop();
            bodies
        });
        assert_eq!(BTreeSet::from(restored), BTreeSet::from(expected));
    });
}

#[test]
fn a_restart_ends_the_report_of_another_master_that_has_stopped() {
    scenario(|sim| {
        let [old, new] = sim.pair("ASYNC_MASTER", &keys(""));
        move_out(sim, &old, &[&new]);
        old.wait_followed();
        sim.cut(&old, &new);
        sim.cut(&old, &sim.first_name_server());
        promote_by_hand(&new);
        sim.until("a report", || {
            new.send_many(TOPIC, 2, 30);
            old.send_many(TOPIC, 1, 20);
            state(&new).other_writer.is_some()
        });
        old.stop();
        sim.sleep(60_000);
        assert!(state(&new).other_writer.is_some());
        new.stop();
        new.start();
        move_out(sim, &new, &[]);
        assert_eq!(state(&new).other_writer, None);
    });
}

/// The calls to the bucket during some work, and the objects that they list.
fn cost(sim: &Scenario, work: impl FnOnce()) -> [usize; 2] {
    let bucket = sim.object_stores().at(URL);
    let before = [bucket.calls.get(), bucket.listed.get()];
    work();
    [bucket.calls.get() - before[0], bucket.listed.get() - before[1]]
}

/// Starts a broker with about 300 indexes, so that their links have three levels. Each second one has a
/// message of [`TOPIC`]. Returns the moments after these.
fn with_long_history(sim: &Scenario) -> (Server, Vec<Millis>) {
    sim.object_stores().sizes.set(Some(ObjectSizes { segments: 1, ..ObjectSizes::default() }));
    let broker = sim.broker(&keys(""));
    let send = |_| {
        broker.send_many(TOPIC, 1, 10);
        let moment = moment(sim);
        broker.send_many("filler", 6, LOG_FILE_BYTES as usize / 4);
        moment
    };
    let moments = (0..150).map(send).collect();
    move_out(sim, &broker, &[]);
    sim.sleep(10_000);
    (broker, moments)
}

#[test]
fn no_start_read_or_restore_lists_the_history() {
    scenario(|sim| {
        let ((broker, moments), bucket) = (with_long_history(sim), sim.object_stores().at(URL));
        assert!(bucket.paths(".index").len() > 256 && bucket.paths(".tip").len() == 1);
        let [calls, listed] = cost(sim, || {
            broker.crash();
            assert_eq!(broker.min_offset(TOPIC), Some(0));
            broker
                .must(request(Code::GetEarliestMsgStoreTime, &format!("topic={TOPIC} queueId=0")));
            sim.sleep(1000);
        });
        assert!(calls < 100 && listed < 50, "a start has made {calls} calls, for {listed} names");
        assert_eq!(broker.bodies(TOPIC).len(), 150);
        broker.stop();
        for count in [140, 3] {
            let restore = || broker.restore_backup(Some(moments[count - 1])).expect("restored");
            let [calls, _] = cost(sim, restore);
            assert!(calls < 200, "a restore has made {calls} calls");
            broker.start();
            assert_eq!(broker.bodies(TOPIC).len(), count);
            broker.kill();
        }
    });
}

#[test]
fn a_lost_index_hides_only_its_own_messages() {
    scenario(|sim| {
        let ((broker, _), bucket) = (with_long_history(sim), sim.object_stores().at(URL));
        broker.stop();
        let indexes = bucket.paths(".index");
        let lost = [0, 1, 2, 16, 100, 128, 256].map(|nth| indexes[nth].clone());
        bucket.objects.borrow_mut().retain(|path, _| !lost.contains(path));
        broker.start();
        let mut failures = 0;
        for offset in 0..150 {
            let answer = broker.call(pull(TOPIC, 0, offset));
            let found = Message::decode_all(&answer.body).expect("records");
            match answer.remark.filter(|_| found.is_empty()) {
                Some(remark) => assert!(lost.iter().any(|it| remark.contains(it)), "{remark}"),
                None => assert_eq!(found[0].queue_offset, offset as i64),
            }
            failures += usize::from(found.is_empty());
        }
        assert!((2..=lost.len()).contains(&failures), "{failures} reads have failed");
        let faults = broker.verify_backup().1.concat();
        assert!(lost.iter().all(|it| faults.contains(it)), "{faults}");
    });
}

#[test]
fn a_generation_that_has_branched_off_long_ago_is_still_found() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        move_out(sim, &broker, &[]);
        broker.send_many(TOPIC, 1, 10);
        let moment = moment(sim);
        broker.send_many(TOPIC, 2, 10);
        broker.stop();
        broker.restore_backup(Some(moment)).expect("restored");
        broker.start();
        (0..4).for_each(|_| move_out(sim, &broker, &[]));
        sim.sleep(20_000);
        broker.stop();
        assert_eq!(broker.verify_backup(), (2, vec![]));
        assert!(bucket.paths(".tip").len() <= 3);
        broker.restore_generation(Some(0), None).expect("restored");
        broker.start();
        assert_eq!(broker.bodies(TOPIC).len(), 3);
    });
}

#[test]
fn a_backup_is_restored_without_its_tips() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        broker.send_many(TOPIC, 5, 10);
        move_out(sim, &broker, &[]);
        broker.stop();
        bucket.objects.borrow_mut().retain(|path, _| !path.ends_with(".tip"));
        broker.restore_backup(None).expect("restored");
        broker.start();
        assert_eq!((broker.bodies(TOPIC).len(), broker.verify_backup()), (5, (1, vec![])));
    });
}

#[test]
fn the_copy_and_the_readers_do_not_wait_for_one_call_after_the_other() {
    scenario(|sim| {
        let sizes = ObjectSizes { segment: 10_000, page: 2000, ..uncompressed() };
        sim.object_stores().sizes.set(Some(sizes));
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        bucket.health.set(BucketHealth::Down);
        for _ in 0..12 {
            broker.send_many("rare", 1, 10);
            broker.send_many(TOPIC, 9, 1000);
        }
        bucket.health.set(BucketHealth::Good);
        bucket.latency_ms.set(1000);
        // Each check of the bucket would take some seconds.
        sim.until("a segment", || !bucket.paths(".segment").is_empty());
        sim.sleep(100);
        assert!(bucket.paths(".segment").len() >= 3);
        bucket.latency_ms.set(0);
        move_out(sim, &broker, &[]);
        for (topic, count, calls_in_turn) in [("rare", 12, 4), (TOPIC, 108, 12)] {
            broker.crash();
            assert_eq!(broker.min_offset(topic), Some(0));
            bucket.latency_ms.set(1000);
            let began = sim.now();
            assert_eq!(broker.bodies(topic).len(), count);
            assert!(sim.now().since(began) < calls_in_turn * 1000, "{}", sim.now().since(began));
            bucket.latency_ms.set(0);
        }
    });
}

#[test]
fn a_put_on_a_slow_link_takes_as_long_as_it_needs() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(uncompressed()));
        let broker = sim.broker(&keys(""));
        sim.object_stores().at(URL).health.set(BucketHealth::Slow);
        broker.send_many(TOPIC, 4, 30_000);
        broker.send_many(TOPIC, 1, 30_000);
        sim.within(40_000, "the copy", || {
            assert_eq!(state(&broker).error, None);
            state(&broker).behind_bytes == Some(0)
        });
    });
}

#[test]
fn the_copy_goes_on_although_all_older_objects_are_archived() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        broker.send_many(TOPIC, 5, 10);
        move_out(sim, &broker, &[]);
        broker.stop();
        set_clocks(sim, &[&broker], DAY);
        bucket.health.set(BucketHealth::Archived);
        broker.start();
        broker.send_many("filler", 14, 30_000);
        wait_copied(sim, &broker);
        let remark = broker.call(pull(TOPIC, 0, 0)).remark.expect("a reason");
        assert!(remark.contains("is archived"), "{remark}");
        bucket.health.set(BucketHealth::Good);
        sim.sleep(2000);
        assert_eq!((broker.bodies(TOPIC).len(), broker.verify_backup()), (5, (1, vec![])));
    });
}

/// Loses a broker whose restore needs all its files, because a delayed message waits in the first one.
fn lose_broker_with_delay(sim: &Scenario) -> Server {
    sim.object_stores().sizes.set(Some(ObjectSizes { segment: 40_000, ..uncompressed() }));
    let broker = sim.broker(COPIES);
    broker.must(message("delays", 0, "waits", "DELAY=18"));
    broker.send_many(TOPIC, 40, 30_000);
    sim.sleep(5000);
    wait_copied(sim, &broker);
    broker.lose_store();
    broker
}

#[test]
fn a_waiting_timer_does_not_make_a_restore_download_all_later_files() {
    scenario(|sim| {
        let broker = sim.broker(COPIES);
        for nth in 0..40 {
            broker.must(message("timers", 0, nth.to_string(), "TIMER_DELAY_MS=86400000"));
            broker.send_many(TOPIC, 4, 30_000);
            sim.sleep(sim.world().pick(&[0, 700]));
        }
        sim.sleep(5000);
        wait_copied(sim, &broker);
        let end = broker.inside().store.appended().0;
        broker.restore_backup(None).expect("restored");
        broker.start();
        assert!(end - log_start(&broker) < 8 * LOG_FILE_BYTES, "{}..{end}", log_start(&broker));
        broker.set_clock_error(DAY + HOUR);
        sim.until("the timers", || broker.max_offset("timers") >= Some(40));
        sim.sleep(5000);
        assert_eq!(BTreeSet::from_iter(broker.bodies("timers")).len(), 40);
        assert_eq!(broker.max_offset("timers"), Some(40));
    });
}

#[test]
fn many_old_messages_are_popped_again_with_a_small_cache() {
    scenario(|sim| {
        let sizes = ObjectSizes { page: 512, cache: 50_000, ..uncompressed() };
        sim.object_stores().sizes.set(Some(sizes));
        let broker = sim.broker(&keys(""));
        broker.send_many(TOPIC, 100, 5000);
        move_out(sim, &broker, &[]);
        let pop = |ms| broker.pop("poppers", TOPIC, &format!("maxMsgNums=1 invisibleTime={ms}")).0;
        (0..100).for_each(|_| assert_eq!(pop(60_000).len(), 1));
        broker.set_clock_error(60_000);
        sim.within(20_000, "all retries", || {
            broker.max_offset("%RETRY%poppers_orders") == Some(100)
        });
    });
}

#[test]
fn a_restore_outlasts_an_outage_and_a_second_run_goes_on() {
    scenario(|sim| {
        let (broker, bucket) = (lose_broker_with_delay(sim), sim.object_stores().at(URL));
        let bytes = |work: &dyn Fn()| {
            let before = bucket.downloaded.get();
            work();
            bucket.downloaded.get() - before
        };
        let restore = || assert_eq!(broker.restore_here(false), Ok(vec![]));
        let mut all = 0;
        let [calls, _] = cost(sim, || all = bytes(&restore));
        broker.lose_store();
        bucket.fails_at.set(Some((bucket.calls.get() + calls * 2 / 3, BucketHealth::Refuses)));
        broker.restore_here(false).expect_err("the credentials are revoked");
        bucket.health.set(BucketHealth::Down);
        let (world, own) = (sim.world().clone(), bucket.clone());
        sim.spawn(async move {
            world.sleep(45_000).await;
            own.health.set(BucketHealth::ReadOnly);
        });
        assert!(bytes(&restore) < all * 3 / 4);
        broker.start();
        assert_eq!(broker.bodies(TOPIC).len(), 40);
    });
}

#[test]
fn a_restore_goes_around_a_lost_object_only_if_it_is_told_to() {
    for (nth, is_damaged, loss) in
        [(5, true, "begins at"), (5, false, "begins at"), (37, true, "ends at")]
    {
        scenario(|sim| {
            let (broker, bucket) = (lose_broker_with_delay(sim), sim.object_stores().at(URL));
            let path = bucket.paths(".segment").remove(nth);
            let (content, time) = bucket.objects.borrow_mut().remove(&path).expect("it is listed");
            if is_damaged {
                let mut wrong = content.to_vec();
                wrong[content.len() / 2] ^= 1;
                bucket.objects.borrow_mut().insert(path.clone(), (wrong.into(), time));
            }
            assert!(broker.restore_here(false).expect_err("it needs that object").contains(&path));
            let losses = broker.restore_here(true).expect("restored").concat();
            assert!(losses.contains(&path) && losses.contains(loss), "{losses}");
            broker.start();
            let end = broker.max_offset(TOPIC).expect("a queue");
            assert!(end > 30 && (end == 40) == (loss == "begins at"), "{end}");
            broker.must(pull(TOPIC, 0, 0));
        });
    }
}

#[test]
fn a_restore_names_a_lost_object_after_the_last_index() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes::default()));
        let (broker, bucket) = (sim.broker(COPIES), sim.object_stores().at(URL));
        for _ in 0..3 {
            broker.send_many(TOPIC, 1, 10);
            wait_copied(sim, &broker);
        }
        broker.kill();
        let lost = bucket.paths(".tail").into_iter().rev().nth(1).expect("three tails");
        bucket.objects.borrow_mut().remove(&lost);
        assert!(
            broker.restore_backup(None).expect_err("it lacks messages").contains("are missing")
        );
    });
}

/// Leaves work of every kind unfinished, loses all brokers, and checks the restored `start()`.
fn restores_unfinished_work(
    sim: &Scenario,
    brokers: &[Server],
    master: &Server,
    start: impl Fn() -> Server,
) {
    let transactor = sim.transactor();
    master.send_many(TOPIC, 6, 10);
    master.create_group("readers");
    master.must(message("timers", 0, "delivered", "TIMER_DELAY_MS=1000"));
    sim.until("the first timer", || master.max_offset("timers") == Some(1));
    move_out(sim, master, &[]);
    master.commit("readers", TOPIC, 4);
    master.must(message("timers", 0, "waits", "TIMER_DELAY_MS=50000"));
    master.must(message("delays", 0, "waits", "DELAY=5"));
    transactor.prepare(master, "payments", "open");
    let popped = master.pop("poppers", TOPIC, "maxMsgNums=2 invisibleTime=50000").0;
    master.must(popped[0].ack.clone());
    master.must(message("timers", 0, "early", "TIMER_DELAY_MS=1000"));
    master.send_many("filler", 14, 30_000);
    sim.until("the second timer", || master.max_offset("timers") == Some(2));
    sim.sleep(3000);
    wait_copied(sim, master);
    brokers.iter().for_each(Server::lose_store);
    brokers[0].restore_backup(None).expect("restored");
    let master = start();
    assert!(log_start(&master) > 0, "the restore has fetched the old part");
    assert_eq!((master.bodies(TOPIC).len(), master.committed("readers", TOPIC)), (6, Some(4)));
    sim.until("a send", || master.send(TOPIC) == ResponseCode::Success);
    transactor.commit_all();
    sim.sleep(70_000);
    sim.until("the transaction", || master.bodies("payments") == ["open"]);
    assert_eq!(master.bodies("timers"), ["delivered", "early", "waits"]);
    assert_eq!(master.bodies("delays"), ["waits"]);
    let mut again = Vec::new();
    sim.until("all but the acknowledged message", || {
        again.extend(master.pop("poppers", TOPIC, "maxMsgNums=8 invisibleTime=90000").0);
        again.len() >= 6
    });
    assert!(again.len() == 6 && again.iter().all(|it| it.body != popped[0].body));
    wait_copied(sim, &master);
    assert_eq!(master.verify_backup().1, [""; 0]);
}

#[test]
fn a_pair_is_restored() {
    scenario(|sim| {
        let pair = sim.pair("SYNC_MASTER", &keys(""));
        restores_unfinished_work(sim, &pair, &pair[0], || {
            pair.iter().for_each(Server::start);
            pair[0].wait_followed();
            pair[0].clone()
        });
    });
}

#[test]
fn a_raft_group_is_restored() {
    scenario(|sim| {
        let group = sim.raft_group(3, &keys(""));
        restores_unfinished_work(sim, &group.members, &group.leader(), || {
            group.members.iter().for_each(Server::launch);
            group.leader()
        });
    });
}

#[test]
fn brokers_in_controller_mode_are_restored() {
    scenario(|sim| {
        let cluster = sim.controlled(2, &keys(""));
        restores_unfinished_work(sim, &cluster.brokers, &cluster.wait_in_sync(2), || {
            let fields = "clusterName=DefaultCluster brokerName=broker-a isCleanLivingBroker=true";
            cluster.controller.must(request(Code::CleanBrokerData, fields));
            cluster.brokers.iter().for_each(Server::start);
            cluster.wait_in_sync(2)
        });
    });
}

#[test]
fn a_restore_brings_a_deleted_topic_back_and_consumers_skip_nothing() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        broker.send_many(TOPIC, 5, 10);
        move_out(sim, &broker, &[]);
        let moment = sim.now();
        sim.sleep(10);
        broker.send_many(TOPIC, 3, 10);
        broker.must(request(Code::DeleteTopicInBroker, &format!("topic={TOPIC}")));
        move_out(sim, &broker, &[]);
        broker.stop();
        let mut before = bucket.objects.borrow().clone();
        before.retain(|path, _| !path.ends_with(".tail"));

        broker.restore_backup(Some(moment)).expect("restored");
        broker.start();
        broker.send_many(TOPIC, 5, 20);
        // A consumer that has read the 8 old messages must get the 5 new ones.
        assert_eq!(broker.call(pull(TOPIC, 0, 8)).fields.get("nextBeginOffset"), Some("5"));
        move_out(sim, &broker, &[]);
        broker.stop();
        // An index without records is stored again with the same bytes, because no log can prove it.
        for (path, (content, _)) in &before {
            assert!(bucket.objects.borrow().get(path).is_some_and(|it| it.0 == *content), "{path}");
        }
        assert_eq!(broker.verify_backup(), (2, vec![]));

        broker.restore_backup(None).expect("restored");
        broker.start();
        sim.until("the end of the pause", || broker.bodies(TOPIC).len() == 10);
        broker.stop();
        broker.restore_generation(Some(0), None).expect("restored");
        broker.start();
        broker.create_topic(TOPIC, 4);
        assert_eq!(broker.max_offset(TOPIC), Some(0), "a deleted topic has come back");
    });
}

#[test]
fn a_pause_protects_consumers_while_files_are_deleted() {
    scenario(|sim| {
        let broker = sim.broker(&keys("pauseAfterLossMillis=35000"));
        broker.send_many(TOPIC, 5, 10);
        broker.stop();
        broker.restore_backup(None).expect("restored");
        broker.start();
        broker.send_many(TOPIC, 5, 20);
        broker.send_many("filler", 14, 30_000);
        sim.sleep(15_000);
        assert_eq!(broker.call(pull(TOPIC, 0, 8)).fields.get("nextBeginOffset"), Some("5"));
        sim.until("deleted files", || log_start(&broker) > 0);
    });
}

#[test]
fn batch_queues_and_compacted_topics_are_restored() {
    scenario(|sim| {
        let broker = sim.broker(&keys("mapperFileSizeBatchConsumeQueue=4600"));
        let topics = [
            ("idle", "+queue.type=BatchCQ"),
            ("busy", "+queue.type=BatchCQ"),
            ("compacted", "+cleanup.policy=COMPACTION"),
        ];
        let send = |topic: &str, nth: usize| {
            let mut sent = message(topic, 0, "body", &format!("KEYS=k{nth} UNIQ_KEY={nth:032X}"));
            if topic == "idle" {
                sent = message(topic, 0, "two", "INNER_NUM=2");
                sent.fields.set("f", FLAG_INNER_BATCH.to_string());
            }
            broker.must(sent);
        };
        for (topic, attribute) in topics {
            assert_eq!(set_attribute(&broker, topic, attribute).code, 0);
            (0..3).for_each(|nth| send(topic, nth));
        }
        move_out(sim, &broker, &[]);
        send("busy", 3);
        let read = || topics.map(|(topic, _)| pull_all(&broker, (topic, 0), 0, ("TAG", "*")));
        let expected = read();
        assert!(expected.iter().all(|records| !records.is_empty()));
        broker.stop();
        broker.restore_backup(None).expect("restored");
        for _ in 0..2 {
            broker.crash();
            assert!(read() == expected);
        }
        sim.sleep(4000);
        topics.iter().for_each(|(topic, _)| send(topic, 4));
        assert_eq!(topics.map(|(topic, _)| broker.max_offset(topic)), [8, 5, 4].map(Some));
    });
}

/// Starts a broker that has four files, and whose object store has lost the `nth` object of a kind.
fn after_the_loss_of(sim: &Scenario, kind: &str, nth: usize) -> Server {
    sim.object_stores().sizes.set(Some(ObjectSizes::default()));
    let (broker, bucket) = (sim.broker(COPIES), sim.object_stores().at(URL));
    broker.send_many(TOPIC, 16, 30_000);
    sim.until("three indexes", || bucket.paths(".index").len() >= 3);
    broker.stop();
    let lost = bucket.paths(kind).remove(nth);
    bucket.objects.borrow_mut().remove(&lost);
    broker.start();
    broker
}

fn delete_at_once(broker: &Server) {
    broker.must(
        request(Code::UpdateBrokerConfig, "").with_body(ZERO_RETENTION_CONF.replace(' ', "\n")),
    );
}

#[test]
fn a_file_whose_copy_is_lost_stays_and_is_copied_again() {
    scenario(|sim| {
        let (broker, bucket) = (after_the_loss_of(sim, ".segment", 1), sim.object_stores().at(URL));
        sim.until("the finding", || !state(&broker).damaged.is_empty());
        delete_at_once(&broker);
        sim.sleep(20_000);
        broker.crash();
        sim.sleep(20_000);
        assert_eq!(log_start(&broker), 0, "the advice needs the file before the lost part");
        // The advice of the documents. The master may write its next index before it notices.
        for index in &bucket.paths(".index")[1..] {
            bucket.objects.borrow_mut().remove(index);
        }
        move_out(sim, &broker, &[]);
        assert_eq!((broker.bodies(TOPIC).len(), broker.verify_backup()), (16, (1, vec![])));
    });
}

#[test]
fn a_lost_index_of_a_local_file_is_made_again() {
    scenario(|sim| {
        let broker = after_the_loss_of(sim, ".index", 1);
        delete_at_once(&broker);
        move_out(sim, &broker, &[]);
        assert_eq!((broker.bodies(TOPIC).len(), broker.verify_backup()), (16, (1, vec![])));
    });
}

#[test]
fn a_file_whose_copy_is_lost_stays_after_many_other_losses() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes::default()));
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        (0..7).for_each(|_| move_out(sim, &broker, &[]));
        broker.must(request(Code::UpdateBrokerConfig, "").with_body("fileReservedTime=72"));
        sim.sleep(5000);
        let (start, lose) =
            (log_start(&broker), |path: &String| drop(bucket.objects.borrow_mut().remove(path)));
        bucket.paths(".segment")[..16].iter().for_each(lose);
        sim.within(200_000, "16 findings", || state(&broker).damaged.len() == 16);
        broker.send_many(TOPIC, 24, 30_000);
        sim.sleep(5000);
        let lost = start / LOG_FILE_BYTES + 3;
        lose(
            &bucket
                .paths(".segment")
                .into_iter()
                .find(|it| it.contains(&format!("/{:020}", lost * LOG_FILE_BYTES)))
                .expect("a segment"),
        );
        sim.sleep(5000);
        delete_at_once(&broker);
        sim.sleep(20_000);
        assert_eq!(log_start(&broker), (lost - 1) * LOG_FILE_BYTES);
    });
}

#[test]
fn the_expiry_of_another_log_does_not_hide_a_lost_index() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes::default()));
        let broker = sim.broker(&keys("tieredStoreFileReservedTime=1"));
        let second = sim.broker(&keys("tieredStoreFileReservedTime=1"));
        let bucket = sim.object_stores().at(URL);
        (0..3).for_each(|_| move_out(sim, &broker, &[]));
        second.set_clock_error(2 * HOUR);
        broker.set_clock_error(2 * HOUR);
        bucket.clock_error_ms.set(2 * HOUR);
        sim.sleep(20_000);
        assert_eq!(bucket.paths(".start").len(), 1);
        broker.stop();
        let broker = second;
        broker.send_many(TOPIC, 5, 10);
        move_out(sim, &broker, &[]);
        broker.stop();
        let first = bucket.paths(".index").remove(0);
        bucket.objects.borrow_mut().remove(&first);
        broker.start();
        let answer = broker.call(pull(TOPIC, 0, 0));
        assert!(answer.code == 1 && !state(&broker).damaged.is_empty(), "{answer:?}");
    });
}

#[test]
fn verify_names_a_last_object_of_the_wrong_length() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        broker.send_many(TOPIC, 5, 10);
        broker.stop();
        let last = bucket.paths(".tail").pop().expect("a tail");
        bucket.objects.borrow_mut().entry(last.clone()).and_modify(|it| it.0.truncate(9));
        assert!(broker.verify_backup().1.concat().contains(&last));
    });
}

#[test]
fn the_last_of_two_restores_to_a_moment_is_the_newest_generation() {
    scenario(|sim| {
        let broker = sim.broker(&keys(""));
        let send = |count| {
            broker.send_many(TOPIC, count, 10);
            sim.sleep(1000);
            let moment = sim.now();
            sim.sleep(10);
            moment
        };
        let moments = [send(1), send(2)];
        send(4);
        for (moment, count) in moments.into_iter().zip([8, 16]) {
            broker.stop();
            broker.restore_backup(Some(moment)).expect("restored");
            broker.start();
            send(count);
        }
        broker.stop();
        broker.restore_backup(None).expect("restored");
        broker.start();
        sim.until("the end of the pause", || broker.bodies(TOPIC).len() == 1 + 2 + 16);
    });
}

#[test]
fn the_oldest_file_stays_if_its_index_is_lost() {
    scenario(|sim| {
        let broker = after_the_loss_of(sim, ".index", 0);
        sim.until("the finding", || !state(&broker).damaged.is_empty());
        delete_at_once(&broker);
        sim.sleep(20_000);
        assert_eq!(log_start(&broker), 0);
    });
}

#[test]
fn the_newest_index_is_made_again() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        broker.send_many(TOPIC, 5, 10);
        move_out(sim, &broker, &[]);
        sim.sleep(5000);
        broker.stop();
        let newest = bucket.paths(".index").pop().expect("an index");
        bucket.objects.borrow_mut().remove(&newest);
        broker.start();
        move_out(sim, &broker, &[]);
        assert_eq!((broker.bodies(TOPIC).len(), broker.verify_backup()), (5, (1, vec![])));
    });
}

#[test]
fn an_empty_master_does_not_start_beside_its_backup() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        broker.send_many(TOPIC, 5, 10);
        wait_copied(sim, &broker);
        broker.lose_store();
        broker.launch();
        assert!(broker.refusal().contains("run `skua backup restore`"));
        bucket.health.set(BucketHealth::Down);
        broker.launch();
        sim.sleep(5000);
        assert!(!broker.is_ready());
        bucket.health.set(BucketHealth::Good);
        assert!(broker.refusal().contains("run `skua backup restore`"));
        broker.restore_backup(None).expect("restored");
        broker.start();
        assert_eq!(broker.bodies(TOPIC).len(), 5);
    });
}

#[test]
fn a_master_whose_log_was_removed_does_not_start_beside_its_backup() {
    scenario(|sim| {
        let broker = sim.broker(&keys(""));
        broker.send_many(TOPIC, 5, 10);
        broker.stop();
        let paths =
            ["/store/commitlog", "/store/consumequeue", "/store/index", "/store/checkpoint"];
        paths.iter().filter(|it| broker.exists(it)).for_each(|it| broker.remove(it));
        broker.launch();
        assert!(broker.refusal().contains("run `skua backup restore`"));
    });
}

#[test]
fn no_empty_replica_becomes_master_beside_its_backup() {
    for mode in ["pair", "raft", "controller"] {
        scenario(|sim| {
            let (brokers, master) = match mode {
                "pair" => {
                    let pair = sim.pair("ASYNC_MASTER", &keys(""));
                    (pair.to_vec(), pair[0].clone())
                }
                "raft" => {
                    let group = sim.raft_group(3, &keys(""));
                    (group.members.clone(), group.leader())
                }
                _ => {
                    let cluster = sim.controlled(2, &keys(""));
                    (cluster.brokers.clone(), cluster.wait_in_sync(2))
                }
            };
            master.send_many(TOPIC, 5, 10);
            wait_copied(sim, &master);
            brokers.iter().for_each(Server::lose_store);
            brokers.iter().for_each(Server::launch);
            sim.sleep(40_000);
            for broker in &brokers {
                assert!(broker.try_call(message(TOPIC, 0, "new", "")).is_none(), "{mode}");
            }
            let is_told = brokers.iter().any(|it| it.logged("backup") > 0);
            assert!(is_told, "{mode}");
            assert_eq!(master.verify_backup(), (1, vec![]));
        });
    }
}

#[test]
fn a_reset_of_many_queues_ends_with_a_small_cache_and_is_audited() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes {
            page: 4096,
            cache: 30_000,
            ..ObjectSizes::default()
        }));
        let broker = sim.broker(&keys(""));
        broker.create_topic(TOPIC, 64);
        broker.create_group("readers");
        (0..128).for_each(|nth| drop(broker.must(message(TOPIC, nth % 64, vec![0; 2000], ""))));
        move_out(sim, &broker, &[]);
        broker.commit("readers", TOPIC, 2);
        let fields = format!("topic={TOPIC} group=readers timestamp=0 isForce=true");
        broker.must(request(Code::InvokeBrokerToResetOffset, &fields));
        assert_eq!(broker.committed("readers", TOPIC), Some(0));
        assert!(broker.read_text("/store/config/changes.log").contains("reset"));
    });
}

#[test]
fn steady_small_messages_share_one_tail() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes::default()));
        let broker = sim.broker(&keys("tieredStoreCopyMillis=60000"));
        for _ in 0..10 {
            broker.send_many(TOPIC, 1, 10);
            sim.sleep(2000);
        }
        assert!(sim.object_stores().at(URL).paths(".tail").len() <= 1);
    });
}

#[test]
fn an_old_copy_of_a_store_does_not_continue_a_tail_that_its_log_lacks() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes::default()));
        let broker = sim.broker(&keys(""));
        broker.send_many(TOPIC, 1, 10);
        wait_copied(sim, &broker);
        broker.stop();
        let old = broker.files("/store");
        for count in [9, 2] {
            broker.restore(&old);
            broker.start();
            broker.send_many(TOPIC, count, 1000);
            wait_copied(sim, &broker);
            broker.stop();
        }
        assert_eq!(broker.verify_backup(), (2, vec![]));
    });
}

/// The long tail of the first run ends where the last tail of the second run ends, and passes the index.
#[test]
fn a_restore_finds_an_index_that_a_longer_tail_passes() {
    scenario(|sim| {
        sim.object_stores().sizes.set(Some(ObjectSizes::default()));
        let broker = sim.broker(&keys("tieredStoreFileReservedTime=1"));
        move_out(sim, &broker, &[]);
        sim.sleep(5000);
        broker.send_many(TOPIC, 15, 2000);
        wait_copied(sim, &broker);
        let end = broker.inside().store.appended().0;
        broker.stop();
        let sizes = ObjectSizes {
            segment: end % LOG_FILE_BYTES - 5000,
            segments: 1,
            ..ObjectSizes::default()
        };
        sim.object_stores().sizes.set(Some(sizes));
        broker.start();
        sim.until("one local file", || end - log_start(&broker) < LOG_FILE_BYTES);
        set_clocks(sim, &[&broker], 5 * DAY);
        broker.wait_logged("messages in the object store have expired");
        assert_eq!(broker.verify_backup(), (1, vec![]));
    });
}

#[test]
fn a_broker_that_a_restore_has_replaced_serves_nobody() {
    for is_running in [false, true] {
        scenario(|sim| {
            let (old, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
            old.send_many(TOPIC, 5, 10);
            wait_copied(sim, &old);
            if !is_running {
                old.kill();
            }
            let new = sim.launch_broker(&keys(""));
            new.restore_backup(None).expect("restored");
            new.start();
            new.send_many(TOPIC, 2, 10);
            if !is_running {
                old.launch();
            }
            assert!(old.refusal().contains("a restore has replaced this broker"));
            bucket.health.set(BucketHealth::Down);
            old.launch();
            assert!(old.refusal().contains("echo claim > /store/tieredStoreClaim"));
            bucket.health.set(BucketHealth::Good);
            wait_copied(sim, &new);

            // The advice of the error.
            old.write("/store/tieredStoreClaim", "claim\n");
            old.start();
            assert!(new.refusal().contains("a restore has replaced this broker"));
            old.send_many(TOPIC, 1, 10);
            old.stop();
            new.restore_backup(None).expect("restored");
            new.start();
            assert_eq!(new.max_offset(TOPIC), Some(6));
        });
    }
}

#[test]
fn all_old_members_of_a_group_are_fenced_and_the_new_ones_are_not() {
    scenario(|sim| {
        let group = sim.raft_group(3, &keys(""));
        group.leader().send_many(TOPIC, 5, 10);
        wait_copied(sim, &group.leader());
        sim.sleep(2000);
        group.members.iter().for_each(Server::kill);
        let [restored, empty, old] = &group.members[..] else { panic!("three members") };
        // This one waits for its master already during the restore.
        empty.lose_store();
        empty.launch();
        sim.sleep(3000);
        restored.restore_backup(None).expect("restored");
        old.launch();
        assert!(old.refusal().contains("move its store away"));
        old.lose_store();
        [restored, old].into_iter().for_each(Server::launch);
        group.leader().wait_send(TOPIC);
        sim.sleep(5000);
        restored.stop();
        group.leader().wait_send(TOPIC);
        assert!(empty.is_ready() && old.is_ready());
    });
}

#[test]
fn a_restore_to_a_seal_begins_without_a_pause() {
    scenario(|sim| {
        let (old, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        old.send_many(TOPIC, 5, 10);
        old.stop();
        bucket.health.set(BucketHealth::Down);
        old.start();
        old.send_many(TOPIC, 1, 10);
        old.kill();
        bucket.health.set(BucketHealth::Good);
        assert!(old.seal_backup().expect_err("it has more").contains("exits with 0"));
        old.start();
        old.seal_backup().expect_err("it runs");
        old.stop();
        old.seal_backup().expect("sealed");
        old.launch();
        assert!(old.refusal().contains("is sealed"));
        let new = sim.launch_broker(&keys(""));
        for is_paused in [false, true] {
            new.restore_backup(None).expect("restored");
            new.start();
            assert_eq!(
                (new.inside().broker.is_paused(), new.max_offset(TOPIC)),
                (is_paused, Some(6))
            );
        }
    });
}

#[test]
fn with_a_bound_two_sites_never_acknowledge_at_once() {
    scenario(|sim| {
        let keys = keys("siteMaxBehindMillis=5000");
        let (old, bucket) = (sim.broker(&keys), sim.object_stores().at(URL));
        old.wait_send(TOPIC);
        for _ in 0..50 {
            old.send_many(TOPIC, 1, 10);
            sim.sleep(300);
        }
        // The other site still reaches the bucket.
        sim.object_stores().at("s3://seen").objects.replace(bucket.objects.borrow().clone());
        bucket.health.set(BucketHealth::Silent);
        let new = sim.launch_broker(&format!("{keys} tieredStoreUrl=s3://seen"));
        new.restore_backup(None).expect("restored");
        let refusal = old.call(message(TOPIC, 0, "late", "")).remark.expect("a reason");
        assert!(refusal.contains("siteMaxBehindMillis"), "{refusal}");
        new.start();
        new.wait_send(TOPIC);
        // The name servers prefer the later epoch.
        for _ in 0..4 {
            sim.sleep(10_000);
            let route = sim
                .first_name_server()
                .must(request(Code::GetRouteInfoByTopic, &format!("topic={TOPIC}")));
            assert!(String::from_utf8_lossy(&route.body).contains(&new.addr().to_string()));
        }
    });
}

#[test]
fn a_restore_names_what_the_old_master_copies_meanwhile() {
    scenario(|sim| {
        let keys = keys("siteMaxBehindMillis=5000");
        let (old, new) = (sim.broker(&keys), sim.launch_broker(&keys));
        old.wait_send(TOPIC);
        new.lose_store();
        wait_copied(sim, &old);
        old.send_many(TOPIC, 1, 10);
        // The next tail comes while the restore still reads the bucket.
        let bucket = sim.object_stores().at(URL);
        let before = bucket.objects.borrow().clone();
        wait_copied(sim, &old);
        old.kill();
        let (after, world) = (bucket.objects.replace(before), sim.world().clone());
        sim.spawn(async move {
            world.sleep(3000).await;
            bucket.objects.borrow_mut().extend(after);
        });
        assert!(new.restore_backup(None).expect_err("it lacks one").contains("during the restore"));
    });
}

#[test]
fn a_second_restore_does_not_delete_a_log_that_the_first_one_has_not_written() {
    scenario(|sim| {
        let (broker, bucket) = (lose_broker_with_delay(sim), sim.object_stores().at(URL));
        let [calls, _] = cost(sim, || drop(broker.restore_here(false)));
        broker.lose_store();
        bucket.fails_at.set(Some((bucket.calls.get() + calls * 2 / 3, BucketHealth::Refuses)));
        broker.restore_here(false).expect_err("the credentials are revoked");
        bucket.health.set(BucketHealth::Good);
        broker.write(super::log_file(0), "an old log");
        assert!(broker.restore_here(false).expect_err("it is in use").contains("is not empty"));
        assert!(broker.exists(&super::log_file(0)));
    });
}

#[test]
fn no_file_is_deleted_while_no_index_can_be_read() {
    scenario(|sim| {
        let (broker, bucket) = (sim.broker(&keys("")), sim.object_stores().at(URL));
        move_out(sim, &broker, &[]);
        broker.stop();
        broker.set("fileReservedTime=72");
        broker.start();
        broker.send_many(TOPIC, 16, 30_000);
        sim.sleep(5000);
        let start = log_start(&broker);
        broker.stop();
        let last = bucket.paths(".index").pop().expect("an index");
        let mut objects = bucket.objects.borrow_mut();
        objects.retain(|path, _| !path.ends_with(".index") || *path == last);
        objects.entry(last).and_modify(|it| it.0 = vec![0; it.0.len()].into());
        drop(objects);
        broker.set(ZERO_RETENTION_CONF);
        broker.start();
        sim.sleep(20_000);
        assert_eq!(log_start(&broker), start);
    });
}
