//! A broker with a real S3 server. Official consumers and mqadmin read messages that are gone from
//! the disk, and no consumer skips one while the broker or the server is away.
//!
//! The messages are sent by single requests, because the test needs their offsets in the log.
//! `crates/skua/tests/skua/backup.rs` has the tests of `skua backup`.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use skua_interop::{
    Admin, Client, Driver, Encoding, Kind, Namesrv, RawClient, S3Server, Scene, Stored, grpc_of,
    tiered, wait_until,
};

const LIMIT: Duration = Duration::from_secs(120);
const TOPICS: [&str; 2] = ["orders", "payments"];
const QUEUES: i32 = 2;
/// The messages of each topic, and the bytes of each. Together they fill about 60 files.
const COUNT: usize = 500;
const SIZE: usize = 3500;
/// The messages of each topic that must be gone from the disk.
const OLD: usize = COUNT * 9 / 10;
/// The Go client comes first, because it needs longest to go on after a restart of the broker.
const CONSUMERS: [(Client, &str); 3] = [
    (Client::Go, "kind=concurrent"),
    (Client::Java5, "kind=concurrent poll=1000 beat=1000"),
    (Client::GrpcJava, "kind=simple invisible=10"),
];
const SYSTEM_ERROR: i64 = 1;

/// Sends `count` more messages to each topic, so that each file of the log has both topics.
fn send(client: &RawClient, sent: &mut [Vec<Stored>; 2], count: usize) {
    for _ in 0..count {
        for (topic, sent) in TOPICS.into_iter().zip(sent.iter_mut()) {
            let nth = sent.len();
            sent.push(client.send(topic, nth as i32 % QUEUES, &format!("{topic}-{nth}"), SIZE));
        }
    }
}

/// The name of a consumer, and of its group.
fn group(client: Client, topic: &str) -> String {
    format!("{client:?}-{topic}")
}

/// Name and checksum of each message that a consumer has received.
fn received(driver: &Driver, topic: &str) -> BTreeSet<(String, u32)> {
    let got = driver.got(&group(driver.client, topic));
    // Records have the checksum without its highest bit.
    got.iter()
        .map(|it| (it.get("body").to_owned(), it.number("crc") as u32 & 0x7fff_ffff))
        .collect()
}

/// Checks the commands of mqadmin that look for old messages. `sent` are those of the first topic.
fn mqadmin_finds_old_messages(
    mut admin: Admin,
    namesrv: &str,
    client: &RawClient,
    sent: &[Stored],
) {
    let topic = TOPICS[0];
    // Runs a command, and checks that a line of its output begins with the words of `row`.
    let mut prints = |command: String, row: String| {
        let command = format!("{command} -t {topic} -n {namesrv}");
        let output = admin.run(&command.split(' ').collect::<Vec<_>>());
        let row: Vec<_> = row.split(' ').collect();
        let is_row = |line: &str| line.split_whitespace().collect::<Vec<_>>().starts_with(&row);
        assert!(output.out.lines().any(is_row), "{command}: no {row:?} in {output:?}");
    };
    let offset_line = |message: &Stored| format!("CommitLog Offset: {}", message.physical_offset);

    let per_queue = COUNT / QUEUES as usize;
    prints("topicStatus".to_owned(), format!("broker-a 0 0 {per_queue}"));
    let [by_id, by_unique_id, by_key, by_offset] = [&sent[0], &sent[101], &sent[202], &sent[303]];
    prints(format!("queryMsgById -i {}", by_id.offset_id), offset_line(by_id));
    prints(format!("queryMsgByUniqueKey -i {}", by_unique_id.unique_id), offset_line(by_unique_id));
    prints(
        format!("queryMsgByKey -k {}", by_key.name),
        format!("{} {} {}", by_key.unique_id, by_key.queue, by_key.queue_offset),
    );
    prints(
        format!(
            "queryMsgByOffset -b broker-a -i {} -o {}",
            by_offset.queue, by_offset.queue_offset
        ),
        offset_line(by_offset),
    );

    let messages = client.read(topic, 0, per_queue);
    let time = messages[per_queue / 3].store_timestamp;
    let first = messages.iter().position(|it| it.store_timestamp >= time).expect("that message");
    client.put_group("rewound", true);
    prints(format!("resetOffsetByTime -g rewound -s {time}"), format!("broker-a 0 {first}"));
}

/// Starts a consumer for each client and topic, and disables its group after its first messages.
/// So the faults come while all consumers have most of the old messages left.
fn start_consumers(scene: &Scene, namesrv: &str, broker: &str) -> [Driver; 3] {
    let raw = RawClient::new(broker);
    // With this limit, a group gets one answer in a second.
    raw.call(25, json!({}), b"maxMessagesPerSecondOfGroup=1");
    let drivers = CONSUMERS.map(|(client, options)| {
        let is_grpc = client == Client::GrpcJava;
        let server = if is_grpc { grpc_of(broker) } else { namesrv.to_owned() };
        let quick = ["rocketmq.client.rebalance.waitInterval=1000".to_owned()];
        let mut driver = Driver::start_configured(scene, client, Encoding::Json, &server, &quick);
        for topic in TOPICS {
            let group = group(client, topic);
            raw.put_group(&group, true);
            if is_grpc {
                // A gRPC client cannot ask for the beginning.
                (0..QUEUES).for_each(|queue| raw.commit(&group, topic, queue, 0));
            }
            driver.run(&format!("consumer {group} group={group} topic={topic} {options}"));
            driver.wait_got(&group, 1);
            raw.put_group(&group, false);
        }
        driver
    });
    raw.call(25, json!({}), b"maxMessagesPerSecondOfGroup=0");
    drivers
}

/// `outage` is the time for which the restarted broker has no S3 server.
fn old_messages_are_read_through_faults(admin: Admin, scheme: &str, outage: Duration) {
    let scene = Scene::new();
    let s3 = S3Server::start(&scene, scheme);
    let namesrv = Namesrv::start(&scene, Kind::Skua);
    let mut broker = tiered::start_broker(&scene, &namesrv.addr, &s3.url(S3Server::BUCKET), &[]);
    let client = RawClient::new(&broker.addr);
    TOPICS.into_iter().for_each(|topic| client.make_topic(topic, QUEUES));
    let mut sent = [Vec::new(), Vec::new()];
    send(&client, &mut sent, COUNT);
    for sent in &sent {
        tiered::wait_gone_from_disk(&broker, sent[OLD - 1].physical_offset);
    }
    mqadmin_finds_old_messages(admin, &namesrv.addr, &client, &sent[0]);
    let drivers = start_consumers(&scene, &namesrv.addr, &broker.addr);

    // The restart empties the cache, so from now on only the frozen server has the old messages.
    s3.process.freeze();
    broker.crash();
    let restarted = Instant::now();
    for driver in &drivers {
        TOPICS.into_iter().for_each(|topic| client.put_group(&group(driver.client, topic), true));
    }
    send(&client, &mut sent, 20);
    let answer = client.pull(TOPICS[0], 0, 0);
    assert_eq!(answer.code, SYSTEM_ERROR, "a pull without the server: {}", answer.remark);
    // The Go client pulls again only after its next heartbeat, which takes up to 30 s. So only a
    // long outage gives it the error.
    thread::sleep(outage.saturating_sub(restarted.elapsed()));
    for driver in &drivers {
        for topic in TOPICS {
            let (client, count) = (driver.client, received(driver, topic).len());
            assert!(count < OLD, "{client:?} has {count} messages of {topic} before the thaw");
        }
    }
    s3.process.thaw();

    for driver in drivers {
        for (topic, sent) in TOPICS.into_iter().zip(&sent) {
            let group = group(driver.client, topic);
            let all: BTreeSet<_> = sent.iter().map(|it| (it.name.clone(), it.crc)).collect();
            driver.wait_got(&group, all.len());
            // Messages may come twice, so the count is not enough.
            let got = wait_until(&format!("all messages at {group}"), LIMIT, || {
                Some(received(&driver, topic)).filter(|got| got.len() >= all.len())
            });
            let different: Vec<_> = got.symmetric_difference(&all).take(5).collect();
            assert!(different.is_empty(), "{group}: {different:?}");
        }
    }

    // The copy has gone on after the outage, and the bucket alone is enough for a broker.
    tiered::wait_copied(&client);
    tiered::lose_and_restore(&mut broker, &[]);
    for (topic, sent) in TOPICS.into_iter().zip(&sent) {
        client.assert_has(topic, sent);
    }
    broker.stop();
    tiered::backup_ok(&broker, &["verify"]);
}

#[test]
fn consumers_skip_no_old_message_through_a_crash_and_seconds_without_the_server() {
    old_messages_are_read_through_faults(Admin::Skua, "https", Duration::from_secs(10));
}

#[test]
#[ignore = "takes more than a minute; `./test slow` runs it"]
fn consumers_skip_no_old_message_through_a_crash_and_a_minute_without_the_server() {
    old_messages_are_read_through_faults(Admin::java(), "http", Duration::from_secs(60));
}

#[test]
fn wrong_credentials_and_a_missing_bucket_stop_the_start_and_are_named() {
    let scene = Scene::new();
    let s3 = S3Server::start(&scene, "http");
    let wrong = "not-the-secret";
    let variables = [("AWS_SECRET_ACCESS_KEY", wrong)];
    let output = tiered::refused_start(&scene, &s3.url(S3Server::BUCKET), &variables);
    assert!(output.contains("SignatureDoesNotMatch") && !output.contains(wrong), "{output}");
    let output = tiered::refused_start(&scene, &s3.url("missing"), &[]);
    assert!(output.contains("NoSuchBucket"), "{output}");
}

#[test]
fn an_unknown_certificate_stops_the_start_and_is_named() {
    // A broker trusts only the server of its own scene.
    let (scene, other) = (Scene::new(), Scene::new());
    let s3 = S3Server::start(&other, "https");
    let output = tiered::refused_start(&scene, &s3.url(S3Server::BUCKET), &[]);
    assert!(output.contains("invalid peer certificate"), "{output}");
}
