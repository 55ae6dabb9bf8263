//! The official client for Java: a producer, and an orderly push consumer.

use std::sync::atomic::Ordering;

use skua_checker::{Delivery, EventKind, MessageKind, SendOutcome};
use skua_interop::{Client, Driver, Encoding, Scene};

use super::{JAVA_GROUP, Queue, TENANT, TOPIC, Workload, begin_group, parse_word};
use crate::cluster::{Cluster, broker_name};
use crate::machine::Role;
use crate::plan::Feature;
use crate::run::RECOVERY_TIMEOUT_MS;
use crate::system::retry;

pub(super) fn start_driver(cluster: &Cluster) -> Driver {
    // The folder lies in that of the history, and must stay as long.
    let scene = Box::leak(Box::new(Scene::new()));
    // By default, the client divides and locks queues every 20 s, and asks for routes every 30 s.
    let properties =
        ["waitInterval", "lockInterval"].map(|key| format!("rocketmq.client.rebalance.{key}=1000"));
    let name_servers = cluster.addrs(Role::NameServer);

    Driver::start_configured(scene, Client::Java5, Encoding::Json, &name_servers, &properties)
}

pub(super) fn start(workload: &'static Workload, mut driver: Driver) -> Result<(), String> {
    let cluster = workload.cluster;
    let mut options = "poll=1000".to_owned();
    if cluster.plan.has(Feature::AccessControl) {
        options += &format!(" ak={} sk={}", TENANT.0, TENANT.1);
    }
    for command in [
        format!("consumer c group={JAVA_GROUP} topic={TOPIC} kind=orderly beat=1000 {options}"),
        format!("producer p group=app-java-producers timeout=3000 retries=0 {options}"),
    ] {
        retry(RECOVERY_TIMEOUT_MS, || driver.try_run(&command))?;
    }
    begin_group(cluster, JAVA_GROUP);
    let mut recorded = 0;
    cluster.repeat(200, move |_| {
        if !workload.has_stopped_writing.load(Ordering::Relaxed) {
            send(workload, &mut driver);
        }
        for event in driver.events("got").iter().skip(recorded) {
            record_delivery(cluster, event.get("body"));
            recorded += 1;
        }
    });
    Ok(())
}

fn send(workload: &Workload, driver: &mut Driver) {
    let (cluster, message) = (workload.cluster, workload.begin_send(None, MessageKind::Plain));
    let result =
        driver.try_run(&format!("send p topic={TOPIC} mode=sync count=1 prefix={message}-1"));
    cluster.history.record(match result {
        Ok(()) => {
            let sent = driver.events("sent").pop().expect("the driver reports each send");
            let replica_set =
                cluster.replica_sets().find(|set| broker_name(*set) == sent.get("broker"));
            let queue = Queue {
                replica_set: replica_set.expect("a broker name"),
                id: sent.number("queue") as i32,
            };
            EventKind::Acknowledged { message, position: Some(queue.at(sent.number("offset"))) }
        }
        Err(why) => EventKind::NotAcknowledged { message, outcome: SendOutcome::Unknown, why },
    });
}

fn record_delivery(cluster: &Cluster, word: &str) {
    let (message, _) = parse_word(word).unwrap_or_else(|| panic!("nobody has sent {word}"));
    let group = JAVA_GROUP.to_owned();
    // The driver does not report the broker name, so the position is unknown.
    let delivery = Delivery {
        message,
        group: group.clone(),
        client: 0,
        position: None,
        retry_offset: None,
        invisible: None,
    };
    cluster.history.record(EventKind::Delivered(delivery));
    cluster.history.record(EventKind::Consumed { message, group });
}
