//! A deleted topic is erased in the object store.

use skua_broker::topic_changes;

use super::*;

const SECRET: &str = "the-secret";

/// Does what `skua backup erase-topic --yes` does, and returns the number of erased records.
fn erase(broker: &Server) -> Result<u64, String> {
    broker.with_backup(async |backup| {
        let deletion = backup.last_deletion(TOPIC, topic_changes, |_, _| {}).await;
        let report = backup.erase(&deletion.map_err(|it| it.to_string())?, |_, _| {}).await;
        let report = report.expect("the object store works");
        assert_eq!(report.faults, []);
        Ok(report.records)
    })
}

fn has_secret(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|it| it == SECRET.as_bytes())
}

#[test]
fn an_erased_topic_leaves_nothing_readable_and_the_backup_stays_intact() {
    for compressed_from in [256, usize::MAX] {
        scenario(|sim| {
            let (world, bucket) = (sim.world(), sim.object_stores().at(URL));
            let (page, tails) = (world.pick(&[2000, 1 << 18]), world.pick(&[2, 64]));
            let sizes = ObjectSizes { page, tails, compressed_from, ..ObjectSizes::default() };
            sim.object_stores().sizes.set(Some(sizes));
            let broker = sim.broker(&format!("{COPIES} messageDelayLevel=1s 1s 1s"));
            let send = |count| {
                for nth in 0..count {
                    let more = world.pick(&["", "", "", "", "DELAY=1", "TIMER_DELAY_MS=3000"]);
                    let body = SECRET.repeat(world.pick(&[1, 1, 10, 500]));
                    let properties = format!("KEYS={SECRET}{nth} name={SECRET} {more}");
                    broker.must(message(TOPIC, world.between(0, 1) as i32, body, &properties));
                    broker.send_many("neighbour", 1, world.pick(&[10, 3000]));
                    sim.sleep(world.pick(&[0, 0, 300]));
                }
            };
            send(60);
            // The messages of a replaced generation count, too.
            let fork = moment(sim);
            send(60);
            broker.stop();
            broker.restore_backup(Some(fork)).expect("restored");
            broker.start();
            sim.sleep(5000);
            let offset = broker.consume(TOPIC, 0)[0].physical_offset;
            for level in [1, -1] {
                let fields =
                    format!("offset={offset} group=readers delayLevel={level} maxReconsumeTimes=5");
                broker.must(request(Code::ConsumerSendMsgBack, &fields));
            }
            broker.pop("poppers", TOPIC, "maxMsgNums=2 invisibleTime=5000");
            sim.sleep(10_000);
            let retry = broker.consume("%RETRY%poppers_orders", 0)[0].physical_offset;
            let fields = format!("offset={retry} group=poppers delayLevel=-1 maxReconsumeTimes=5");
            broker.must(request(Code::ConsumerSendMsgBack, &fields));
            // An application can forward a message with its properties.
            broker.must(message(
                "forwarded",
                0,
                "stays",
                "RETRY_TOPIC=orders TIMER_DELAY_MS=86400000",
            ));
            wait_copied(sim, &broker);
            assert!(erase(&broker).expect_err("it is not deleted").contains("has no deletion"));

            let (count, before) = (broker.consume(TOPIC, 0).len(), moment(sim));
            broker.must(request(Code::DeleteTopicInBroker, &format!("topic={TOPIC}")));
            broker.send_many(TOPIC, 3, 10);
            broker.send_many("filler", world.pick(&[0, 12]), 30_000);
            wait_copied(sim, &broker);
            assert!(erase(&broker).expect("erased") >= 120);
            assert_eq!(erase(&broker), Ok(0));
            // The master makes new segments from its disk, which still has the messages.
            for _ in 0..4 {
                broker.send_many("filler", 1, 10);
                wait_copied(sim, &broker);
            }
            broker.crash();
            broker.send_many("filler", 6, 30_000);
            let neighbours = broker.bodies("neighbour");
            broker.stop();
            assert!(bucket.objects.borrow().values().all(|(content, _)| !has_secret(content)));
            assert_eq!(broker.verify_backup(), (2, vec![]));

            broker.restore_backup(None).expect("restored");
            broker.start();
            assert_eq!((broker.bodies("neighbour"), broker.bodies(TOPIC).len()), (neighbours, 3));
            broker.set_clock_error(2 * DAY);
            sim.until("the timer of the other topic", || broker.max_offset("forwarded") == Some(1));
            broker.kill();
            broker.set_clock_error(0);
            let plan =
                broker.with_backup(async move |it| it.plan(Some(1), Some(before), false).await);
            assert_eq!(plan.expect("a plan").erased_topics, [TOPIC]);
            for (generation, time) in [(1, Some(before)), (0, None)] {
                broker.restore_generation(Some(generation), time).expect("restored");
                assert!(!broker.log().values().any(|file| has_secret(file)));
            }
            broker.start();
            let blank = broker.consume(TOPIC, 0);
            assert!(
                blank.len() >= count && blank.iter().all(|it| it.body.iter().all(|it| *it == 0))
            );
        });
    }
}
