//! Objects that are gone for good, and logs that have lost their ends.

use std::ops::Range;

use super::*;

/// The physical offsets in the name of an object.
fn offsets_of(path: &str) -> Option<Range<u64>> {
    let mut numbers = path.rsplit('/').next()?.split('-').map(|it| it.parse().ok());
    let is_of_log = path.ends_with(".segment") || path.ends_with(".index");
    Some(numbers.next()??..numbers.next()??).filter(|_| is_of_log)
}

/// Does what `skua backup accept-loss --yes` does.
fn accept_losses(broker: &Server) -> Vec<Range<u64>> {
    broker.with_backup(async |backup| {
        let all = Millis(i64::MIN)..=Millis(i64::MAX);
        let losses = backup.find_losses(all, |_, _| {}).await.expect("a search");
        for loss in &losses {
            backup.accept_loss(loss).await.expect("stored");
        }
        losses.iter().map(|it| it.offsets()).collect()
    })
}

/// The physical offsets of all messages that a consumer gets from the first offset on.
fn positions(broker: &Server) -> Vec<u64> {
    let (mut offset, mut all) = (broker.min_offset(TOPIC).expect("a queue") as usize, Vec::new());
    loop {
        let answer = broker.call(pull(TOPIC, 0, offset));
        match ResponseCode::from_i32(answer.code) {
            Some(ResponseCode::Success | ResponseCode::PullRetryImmediately) => {}
            Some(ResponseCode::PullNotFound) => return all,
            code => panic!("at {offset}: {code:?} {:?}", answer.remark),
        }
        let found = Message::decode_all(&answer.body).expect("records");
        all.extend(found.iter().map(|it| it.physical_offset as u64));
        offset =
            answer.fields.get("nextBeginOffset").expect("an offset").parse().expect("a number");
    }
}

fn search(broker: &Server, time: Millis) -> usize {
    let fields = format!("topic={TOPIC} queueId=0 timestamp={}", time.0);
    let answer = broker.must(request(Code::SearchOffsetByTimestamp, &fields));
    answer.fields.get("offset").expect("an offset").parse().expect("a number")
}

/// The physical offset of the first message that a pull gets.
fn first_from(broker: &Server, offset: usize) -> u64 {
    let found = Message::decode_all(&broker.must(pull(TOPIC, 0, offset)).body).expect("records");
    found[0].physical_offset as u64
}

#[test]
fn after_an_accepted_loss_consumers_get_all_messages_that_exist() {
    scenario(|sim| {
        let (world, bucket) = (sim.world(), sim.object_stores().at(URL));
        let (segment, segments) = world.pick(&[(40_000, 1), (40_000, 256), (1 << 20, 1)]);
        sim.object_stores().sizes.set(Some(ObjectSizes { segment, segments, ..<_>::default() }));
        let (broker, mut moments) = (sim.broker(&keys("")), Vec::new());
        for nth in 0..200 {
            moments.push(moment(sim));
            broker.must(message(TOPIC, 0, "body", &format!("KEYS=key UNIQ_KEY={nth:032X}")));
            broker.send_many("filler", world.pick(&[0, 1, 4]), 30_000);
        }
        (0..2).for_each(|_| move_out(sim, &broker, &[]));
        let mut expected = Vec::from_iter(positions(&broker).into_iter().zip(moments));
        let (end, mut gone) = (expected[199].0, Vec::new());
        // A second round shows that losses add up, and that a lifecycle rule may go on deleting.
        for _ in 0..2 {
            broker.stop();
            for _ in 0..world.between(1, 3) {
                let from = world.below(end) * world.pick(&[0, 1, 1]);
                let offsets = from..end.min(from + world.pick(&[1, 3, 20]) * LOG_FILE_BYTES);
                let kind = world.pick(&["", "", ".index", ".segment"]);
                bucket.objects.borrow_mut().retain(|path, _| {
                    let own = offsets_of(path).filter(|it| offsets.contains(&it.start));
                    let own = own.filter(|_| path.ends_with(kind));
                    gone.extend(own.clone());
                    own.is_none()
                });
            }
            broker.start();
            let lost = accept_losses(&broker);
            let is_in = |ranges: &[Range<u64>], at: u64| ranges.iter().any(|it| it.contains(&at));
            let mut given_up = lost.iter().flat_map(|it| it.clone().step_by(1000));
            assert!(given_up.all(|at| is_in(&gone, at)), "{lost:?} for {gone:?}");
            assert!(expected.iter().all(|(at, _)| is_in(&lost, *at) || !is_in(&gone, *at)));
            expected.retain(|(at, _)| !is_in(&lost, *at));
            // The links of new indexes lead to fewer old ones.
            (0..world.pick(&[1, 6])).for_each(|_| move_out(sim, &broker, &[]));
            sim.sleep(3000);
            assert_eq!(positions(&broker), Vec::from_iter(expected.iter().map(|it| it.0)));
            for &(at, time) in expected.iter().step_by(7) {
                assert_eq!(first_from(&broker, search(&broker, time)), at);
            }
            let query = format!(
                "topic={TOPIC} key=key maxNum=64 beginTimestamp=0 endTimestamp={}",
                i64::MAX
            );
            let found = Message::decode_all(&broker.call(request(Code::QueryMessage, &query)).body);
            assert_eq!(found.expect("records").len(), expected.len().min(64));
            assert_eq!((state(&broker).damaged, accept_losses(&broker)), (vec![], vec![]));
            assert_eq!(broker.verify_backup(), (1, vec![]));
        }
        broker.stop();
        broker.restore_backup(None).expect("restored");
        broker.set("tieredStoreFileReservedTime=1");
        broker.start();
        assert_eq!(positions(&broker).len(), expected.len());
        // Expiry passes the losses.
        move_out(sim, &broker, &[]);
        (1..=3).for_each(|nth| set_clocks(sim, &[&broker], nth * 5 * DAY));
        let starts = bucket.paths(".start");
        let last = starts.last().and_then(|it| it.rsplit('/').next()?[..20].parse::<u64>().ok());
        assert!(last > Some(end), "{starts:?}");
    });
}

#[test]
fn intact_indexes_before_a_long_loss_stay_readable_and_objects_can_come_back() {
    scenario(|sim| {
        let ((broker, _), bucket) = (with_long_history(sim), sim.object_stores().at(URL));
        let (all, objects) = (positions(&broker), bucket.objects.borrow().clone());
        broker.stop();
        let indexes = bucket.paths(".index");
        let gone = offsets_of(&indexes[45]).expect("a name").start
            ..offsets_of(&indexes[100]).expect("a name").end;
        bucket.objects.borrow_mut().retain(|path, _| !indexes[45..=100].contains(path));
        assert_eq!(accept_losses(&broker), std::slice::from_ref(&gone));
        broker.start();
        let kept = Vec::from_iter(all.iter().copied().filter(|at| !gone.contains(at)));
        assert_eq!(positions(&broker), kept);
        bucket.objects.borrow_mut().extend(objects);
        sim.sleep(2000);
        assert_eq!(positions(&broker), all);
    });
}

#[test]
fn a_search_by_time_finds_the_first_message_that_exists_but_a_pull_skips_nothing() {
    for hours in [0, 1000] {
        scenario(|sim| {
            let broker = sim.broker(&keys(&format!("tieredStoreFileReservedTime={hours}")));
            broker.send_many(TOPIC, 100, 30_000);
            move_out(sim, &broker, &[]);
            let (all, bucket) = (positions(&broker), sim.object_stores().at(URL));
            broker.stop();
            let (objects, start) = (bucket.objects.borrow().clone(), 19 * LOG_FILE_BYTES);
            let is_kept = |path: &String| offsets_of(path).is_none_or(|it| it.start >= start);
            bucket.objects.borrow_mut().retain(|path, _| is_kept(path));
            broker.start();
            assert_eq!(search(&broker, Millis(0)), all.partition_point(|at| *at < start));
            assert_eq!(broker.code(pull(TOPIC, 0, 0)), ResponseCode::SystemError);
            assert!(!state(&broker).damaged.is_empty());
            bucket.objects.borrow_mut().extend(objects);
            sim.sleep(31_000);
            assert_eq!(search(&broker, Millis(0)), 0);
        });
    }
}

#[test]
fn a_recent_moment_of_a_quiet_broker_keeps_the_old_objects_that_it_needs() {
    scenario(|sim| {
        let broker = sim.broker(&format!("{COPIES} tieredStoreFileReservedTime=24"));
        broker.create_topic(TOPIC, 1);
        broker.send_many("filler", 14, LOG_FILE_BYTES as usize / 4);
        wait_copied(sim, &broker);
        set_clocks(sim, &[&broker], 2 * DAY);
        let quiet = moment(sim).plus(2 * DAY);

        broker.stop();
        broker.set(ZERO_RETENTION_CONF);
        broker.start();
        move_out(sim, &broker, &[]);
        set_clocks(sim, &[&broker], 2 * DAY);
        broker.stop();
        broker.restore_backup(Some(quiet)).expect("the moment is within the retention time");
        broker.start();
        assert!(broker.has_topic(TOPIC));
    });
}
