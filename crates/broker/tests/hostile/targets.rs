//! Tests for texts that anybody may send. Each function takes any bytes, and panics only if the
//! tested code is wrong. `cargo test` runs them with random tokens, and cargo-fuzz runs them from
//! `/fuzz`.

#[path = "grpc_calls.rs"]
mod grpc_calls;
#[path = "grpc_requests.rs"]
mod grpc_requests;
#[path = "requests.rs"]
mod requests;
#[path = "server.rs"]
mod server;

use std::collections::BTreeSet;

use skua_broker::sql92::CompiledFilter;
use skua_broker::sql92::bloom::BloomFilter;
use skua_broker::sql92::consumer_filters::ConsumerFilters;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::properties::Properties;
use skua_protocol::{Millis, json};

/// Maximum number of bytes that a broker may use for a sequence of requests, including its disk, and most
/// allocations in that time. A loop over billions of queues would allocate billions of times.
const MEMORY_MAX: u64 = 64 << 20;
const STEPS_MAX: u64 = 3_000_000;

/// Panics if `work` takes more memory or more allocations than a sequence of requests may take.
fn bounded(work: impl FnOnce()) {
    let info = allocation_counter::measure(work);
    assert!(info.bytes_max <= MEMORY_MAX, "{} bytes", info.bytes_max);
    assert!(info.count_total <= STEPS_MAX, "{} steps", info.count_total);
}

/// A sequence of remoting requests with extreme values.
pub fn requests(data: &[u8]) {
    bounded(|| requests::run(data));
}

/// A sequence of gRPC calls with extreme values. Returns the names of the methods that succeeded,
/// and of events such as `retry`.
pub fn grpc_requests(data: &[u8]) -> BTreeSet<&'static str> {
    let mut reached = BTreeSet::new();
    bounded(|| reached = grpc_requests::run(data));
    reached
}

/// An expression, a zero byte, and the encoded properties of a message.
pub fn sql92(data: &[u8]) {
    let (expression, properties) = match data.iter().position(|&byte| byte == 0) {
        Some(end) => (&data[..end], &data[end + 1..]),
        None => (data, &b"a\x011\x02b\x01x\x02"[..]),
    };
    let expression = String::from_utf8_lossy(expression);
    match CompiledFilter::compile(&expression) {
        Ok(filter) => {
            let properties = Properties::new(properties);
            let result = filter.evaluate(properties);
            assert_eq!(filter.matches(properties), result == Ok(Some(true)));
            assert_eq!(filter.expression(), expression);
            // The text after a complete expression is ignored.
            let longer = CompiledFilter::compile(&format!("{expression} ) \u{1}"));
            assert_eq!(
                longer.map(|longer| longer.matches(properties)),
                Ok(filter.matches(properties))
            );
        }
        Err(error) => {
            let line = expression.split('\n').nth(error.line - 1).expect("a line of the text");
            assert!((1..=line.chars().count() + 1).contains(&error.column), "{error}");
        }
    }
}

/// `consumerFilter.json`.
pub fn consumer_filters(data: &[u8]) {
    let bloom = BloomFilter::new(20, 4).expect("measures in range");
    let mut filters = ConsumerFilters::new(bloom, MemoryBudget::UNLIMITED);
    let encode = |filters: &mut ConsumerFilters| {
        filters.mark_changed();
        json::to_vec(&filters.copy_if_changed())
    };
    if let Ok(file) = json::from_slice(data) {
        filters.load(file, Millis(1_000_000));
        let written = encode(&mut filters);
        let mut again = ConsumerFilters::new(bloom, MemoryBudget::UNLIMITED);
        again.load(json::from_trusted(&written).expect("what was written"), Millis(1_000_000));
        assert_eq!(encode(&mut again), written);
    }
}
