//! Counts the allocations of a request, from its bytes to the bytes of its answer.

use bytes::BytesMut;
use skua_protocol::command::HeaderCodec;
use skua_protocol::request::PullMessage;
use skua_protocol::{Command, frame};

use crate::test_broker::TestBroker;

const ITERATIONS: u64 = 200;

/// The average number of allocations for one request, after some requests to warm up.
fn each(broker: &TestBroker, codec: HeaderCodec, request: Command) -> u64 {
    let mut request = request;
    request.codec = codec;
    let mut bytes = BytesMut::new();
    frame::encode(&request, &mut bytes);
    let bytes = bytes.freeze();
    let mut input = BytesMut::with_capacity(1 << 20);
    let mut output = BytesMut::with_capacity(1 << 20);
    let mut count = |times| {
        // The buffers of the connection are reused, so they do not count.
        let mut allocations = 0;
        for _ in 0..times {
            input.reserve(1 << 16);
            input.extend_from_slice(&bytes);
            output.clear();
            output.reserve(1 << 16);
            allocations += allocation_counter::measure(|| {
                let request = frame::decode(&mut input).expect("well-formed").expect("whole");
                let answer = broker.call(request);
                assert_eq!(answer.code, 0, "{:?}", answer.remark);
                frame::encode(&answer, &mut output);
            })
            .count_total;
        }
        allocations
    };
    count(20);
    count(ITERATIONS).div_ceil(ITERATIONS)
}

#[test]
fn a_send_and_a_pull_take_few_allocations() {
    let broker = TestBroker::new();
    broker.send("T", 0, "", "first");
    let mut found = Vec::new();
    for codec in [HeaderCodec::Json, HeaderCodec::Binary] {
        let send = Command::request(&broker.message("T", 0, "KEYS\u{1}k\u{2}WAIT\u{1}true\u{2}"));
        found.push(each(&broker, codec, send.with_body(vec![b'x'; 1024])));
        broker.dispatch();
        let pull = PullMessage {
            consumer_group: "G".into(),
            topic: "T".into(),
            max_msg_nums: 32,
            sys_flag: 4,
            subscription: Some("*".into()),
            ..PullMessage::default()
        };
        found.push(each(&broker, codec, Command::request(&pull)));
    }
    // Send and pull with JSON headers, then with binary headers. If a number grows, find out why.
    assert!(found.iter().zip([6, 15, 6, 18]).all(|(found, most)| *found <= most), "{found:?}");
}
