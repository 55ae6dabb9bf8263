//! Whole brokers in memory that get requests with extreme values: numbers and names at the ends of
//! their ranges.

use skua_protocol::header::ExtFields;
use skua_protocol::{Command, RequestCode};

use super::server::{START, Server};

/// Maximum number of requests in one sequence.
const REQUESTS_MAX: usize = 40;

/// The values for `#`.
const NUMBERS: [&str; 10] = [
    "0",
    "1",
    "-1",
    "7",
    "4096",
    "65535",
    "2147483647",
    "-2147483648",
    "9223372036854775807",
    "-9223372036854775808",
];
/// The values for `?`.
const NAMES: [&str; 8] = ["T", "G", "Wide", "%RETRY%G", "%DLQ%G", "", "T;G;Wide", "%LMQ%x"];

/// The code, the fields and the body of each request.
const REQUESTS: &[(i32, &str, &str)] = &[
    (
        17,
        "topic=?&readQueueNums=#&writeQueueNums=#&perm=6&topicFilterType=SINGLE_TAG&order=false",
        "",
    ),
    (
        18,
        "",
        r#"{"topicConfigList":[{"topicName":"?","readQueueNums":#,"writeQueueNums":#,"perm":6}]}"#,
    ),
    (200, "", r#"{"groupName":"?","retryQueueNums":#,"retryMaxTimes":#}"#),
    (200, "", r#"{"groupName":"?","consumeTimeoutMinute":#,"retryMaxTimes":#}"#),
    (225, "", r#"{"groupConfigList":[{"groupName":"?","retryQueueNums":#}]}"#),
    (
        513,
        "topic=?&defaultTopic=TBW102&readQueueNums=#&writeQueueNums=#&perm=6&topicFilterType=SINGLE_TAG&order=false&force=true",
        r##"{"topic":"?","bname":"broker-a","totalQueues":#,"epoch":#,"hostedQueues":{"#":[{"bname":"broker-a","queueId":#,"gen":#,"logicOffset":#,"startOffset":0}]}}"##,
    ),
    (310, "a=P&b=?&c=TBW102&d=#&e=#&f=0&g=#&h=#&i=&j=#&l=#&m=false", "x"),
    (
        310,
        "a=P&b=T&c=TBW102&d=4&e=0&f=#&g=0&h=0&i=DELAY\u{1}#\u{2}TIMER_DELIVER_MS\u{1}#\u{2}&j=0&m=false",
        "x",
    ),
    (
        400,
        "",
        r#"{"topic":"?","consumerGroup":"G","clientId":"c","strategyName":"AVG","messageModel":"CLUSTERING"}"#,
    ),
    (401, "", r#"{"topic":"?","consumerGroup":"G","mode":"POP","popShareQueueNum":#}"#),
    (
        34,
        "",
        r#"{"clientID":"c","consumerDataSet":[{"groupName":"?","consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING","consumeFromWhere":"CONSUME_FROM_LAST_OFFSET","subscriptionDataSet":[{"topic":"?","subString":"*","subVersion":#}]}]}"#,
    ),
    (
        41,
        "",
        r#"{"consumerGroup":"?","clientId":"c","mqSet":[{"topic":"?","brokerName":"broker-a","queueId":#}]}"#,
    ),
    (
        11,
        "consumerGroup=?&topic=?&queueId=#&queueOffset=#&maxMsgNums=#&sysFlag=#&commitOffset=#&suspendTimeoutMillis=#&subscription=*&subVersion=#",
        "",
    ),
    (12, "topic=?&key=k&maxNum=#&beginTimestamp=#&endTimestamp=#", ""),
    (15, "consumerGroup=?&topic=?&queueId=#&commitOffset=#", ""),
    (29, "topic=?&queueId=#&timestamp=#", ""),
    (30, "topic=?&queueId=#", ""),
    (33, "topic=?&offset=#", ""),
    (36, "group=?&originMsgId=&originTopic=?&delayLevel=#&maxReconsumeTimes=#&offset=#", ""),
    (202, "topic=?", ""),
    (208, "consumerGroup=?&topic=?", ""),
    (222, "group=?&topic=?&isForce=true&queueId=#&timestamp=#&offset=#", ""),
    (222, "group=?&topic=?&isForce=true&timestamp=#", ""),
    (303, "topic=?&group=?", ""),
    (317, "isOrder=false", ""),
    (321, "topic=?&consumerGroup=?&queueId=#&count=#&index=#", ""),
    (354, "topic=?&checkStoreTime=#", ""),
    (
        200050,
        "consumerGroup=?&topic=?&queueId=#&maxMsgNums=#&invisibleTime=#&pollTime=#&bornTime=0&initMode=#",
        "",
    ),
    (200052, "consumerGroup=?&topic=?&queueId=#&maxMsgNums=#", ""),
    (
        200053,
        "consumerGroup=?&topic=?&extraInfo=# 0 # 0 0 broker-a 0 #&queueId=#&offset=#&invisibleTime=#",
        "",
    ),
    (200054, "consumerGroup=?&topic=?&queueId=#&bornTime=0&pollTime=#", ""),
    (
        200151,
        "",
        r#"{"brokerName":"broker-a","acks":[{"c":"?","t":"?","r":"0","so":#,"q":#,"rq":#,"pt":#,"it":#,"b":"/////w=="}]}"#,
    ),
];

/// Replaces `#` and `?` by the values that the next bytes choose.
fn filled(template: &str, bytes: &mut impl Iterator<Item = u8>) -> String {
    let mut text = String::new();
    for char in template.chars() {
        match char {
            '#' => text.push_str(NUMBERS[usize::from(bytes.next().unwrap_or(0)) % NUMBERS.len()]),
            '?' => text.push_str(NAMES[usize::from(bytes.next().unwrap_or(0)) % NAMES.len()]),
            other => text.push(other),
        }
    }
    text
}

/// A request with fields in the form `name=value&name=value`.
pub fn request(code: i32, fields: &str, body: String) -> Command {
    let fields: ExtFields = fields.split('&').filter_map(|field| field.split_once('=')).collect();
    Command { code, ..Command::raw_request(RequestCode::HeartBeat, fields).with_body(body) }
}

/// The first byte chooses the type of the request, and the next bytes its numbers and names.
pub fn next_request(bytes: &mut impl Iterator<Item = u8>) -> Option<Command> {
    let (code, fields, body) = REQUESTS[usize::from(bytes.next()?) % REQUESTS.len()];
    Some(request(code, &filled(fields, bytes), filled(body, bytes)))
}

/// Sends the requests that the bytes choose. After the last request the broker stops, and starts
/// again with its stored data.
pub fn run(data: &[u8]) {
    let server = Server::start("");
    let mut bytes = data.iter().copied();
    for request in std::iter::from_fn(|| next_request(&mut bytes)).take(REQUESTS_MAX) {
        server.ask(request, START);
    }
    let end = START.plus(1_000);
    server.run_due(end);
    server.restart(end);
}

#[test]
fn the_lag_of_all_groups_does_not_overflow_with_the_largest_offsets() {
    let server = Server::start("");
    let topic =
        "topic=T&readQueueNums=2&writeQueueNums=2&perm=6&topicFilterType=SINGLE_TAG&order=false";
    server.ask(request(17, topic, String::new()), START);
    server.ask(request(200, "", r#"{"groupName":"G"}"#.to_owned()), START);
    for queue in 0..2 {
        let commit = format!("consumerGroup=G&topic=T&queueId={queue}&commitOffset={}", i64::MAX);
        server.ask(request(15, &commit, String::new()), START);
    }
    let answer = server.ask(request(317, "isOrder=false", String::new()), START).expect("at once");
    let body = String::from_utf8_lossy(&answer.body);
    assert!(body.contains(&format!(r#""totalDiff":{}"#, i64::MIN)), "{body}");
}
