//! The software around RocketMQ: the starter for Spring Boot, the calls of the exporter and the
//! dashboard, and the metrics that dashboards for Grafana expect afterwards.

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use skua_interop::{Cluster, Kind, Process, Scene, wait_until, wire};

/// Each line has the name of a metric, some of its labels, and its value. `+` is any value above 0.
const METRICS: &str = r#"processor_watermark processor="disk" 0
rpc_latency_count protocol_type="remoting" request_code="send_batch_message" response_code="success" 1
rpc_latency_milliseconds_count request_code="send_message_v2" result="oneway" 1
rpc_latency_sum request_code="pull_message" is_long_polling="true" +
topic_create_execution_time_count invocation_status="success" 9
consumer_group_create_execution_time_milliseconds_count invocation_status="success" 1
producer_connections language="java" version="v5_3_2" +
consumer_connections consumer_group="Pulled" consume_mode="pull" language="java" 1
delay_message_latency_seconds_bucket topic="Orders" le="3600.0" 1
timer_enqueue_total topic="Orders" 2
timer_dequeue_total topic="Orders" 1
timer_enqueue_latency 0
timer_dequeue_lag 0
timer_message_snapshot timer_bound_s="3600" 0
timer_message_snapshot timer_bound_s="14400" 1
commit_messages_total topic="Orders" 1
rollback_messages_total topic="Orders" 1
pop_revive_in_message_total consumer_group="Popped" revive_message_type="CK" 1
pop_revive_out_message_total consumer_group="Popped" revive_message_type="ACK" 1"#;

fn has_metric(page: &str, wanted: &str) -> bool {
    let words: Vec<_> = wanted.split(' ').collect();
    let [name, labels @ .., value] = &words[..] else { panic!("{wanted}") };
    let start = format!("rocketmq_{name}{{");
    page.lines()
        .filter(|line| line.starts_with(&start) && labels.iter().all(|label| line.contains(label)))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .any(|found| value.parse().map_or(found > 0.0, |value: f64| found == value))
}

#[test]
fn spring_the_exporter_and_dashboards_get_what_they_need() {
    let scene = Scene::new();
    let cluster = Cluster::start_of(&scene, Kind::Skua);
    let broker = cluster.broker();
    for topic in ["Orders", "Steps", "Prices", "Pulled"] {
        wire::make_topic(&broker, topic, 2);
        wire::make_topic(&broker, &format!("%RETRY%{topic}"), 1);
    }
    let _programs = ["Shop", "Tools"].map(|name| {
        let mut run = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/spring/run"));
        run.args([name, cluster.namesrv()]).arg(scene.folder(name));
        let mut program = Process::start(&mut run, scene.path().join(format!("{name}.log")));
        wait_until(name, Duration::from_secs(600), || {
            program.assert_alive();
            program.output().contains("everything works").then_some(())
        });
        program
    });

    // Nobody acknowledges this message, so it comes back.
    let pop = json!({
        "consumerGroup": "Popped", "topic": "Pulled", "queueId": "-1", "maxMsgNums": "1",
        "invisibleTime": "100", "pollTime": "0", "bornTime": "0", "initMode": "0",
    });
    assert_eq!(wire::call(&broker, 200_050, pop, b"").expect("an answer").0["code"], 0);
    for wanted in METRICS.lines() {
        wait_until(wanted, Duration::from_secs(60), || {
            has_metric(&wire::http(&broker, "/metrics")?.1, wanted).then_some(())
        });
    }
}
