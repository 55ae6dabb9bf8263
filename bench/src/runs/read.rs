//! Reads topics from the page cache, with and without a filter.

use serde_json::json;
use skua_interop::wire;

use super::{RECORD_OVERHEAD_BYTES, counted};
use crate::generator::{SendOptions, number};
use crate::metrics::Run;
use crate::servers::Cluster;
use crate::workload::FilterBy;

/// Bytes to read. They fit into the page cache.
const CATCH_UP_BYTES: u64 = 400 * 1024 * 1024;
/// Filters accept one of this many messages.
const FILTER_ONE_IN: &str = "100";
/// More messages than there are, so that a run ends with the last queue.
const UNLIMITED_COUNT: &str = "1000000000";

impl Cluster {
    pub(crate) fn catch_up(&self, size: u32, pulls: u32, queues: u32) -> Run {
        let topic = format!("catch-up-{size}-{queues}");
        let count = (CATCH_UP_BYTES / u64::from(size + RECORD_OVERHEAD_BYTES)).to_string();
        let all = ["--count", &count, "--warm-up", "0"];
        if self.fill(&topic, SendOptions { size, queues, ..SendOptions::plain(64) }, &count, &[]) {
            // The first run is for Java's compiler.
            self.consume(&topic, pulls, &all);
        }
        let report = self.consume(&topic, pulls, &all);
        counted(&report, number(&report["messages"]))
    }

    /// Measures the rate of all messages that the filter checks, not only of those that it accepts.
    pub(crate) fn filter(&self, by: FilterBy) -> Run {
        let topic = "filter";
        let plain = SendOptions::plain(64);
        let count = (CATCH_UP_BYTES / u64::from(plain.size + RECORD_OVERHEAD_BYTES)).to_string();
        let marks = ["--tag", "wanted", "--property", "kind=7", "--one-in", FILTER_ONE_IN];
        let wanted = match by {
            FilterBy::Tag => ["--tag", "wanted"],
            FilterBy::Sql => ["--sql", "kind = 7"],
        };
        let pace = [&wanted[..], &["--count", UNLIMITED_COUNT, "--warm-up", "0"]].concat();
        if self.fill(topic, plain, &count, &marks) {
            self.consume(topic, 8, &pace);
        }
        let report = self.consume(topic, 8, &pace);
        let run = counted(&report, number(&report["goneOver"]));
        Run { per_second: number(&report["goneOverPerSecond"]), ..run }
    }

    /// Sends `count` messages to `topic` unless it has all messages of an earlier call. Returns
    /// true if messages were sent.
    pub(crate) fn fill(&self, topic: &str, sends: SendOptions, count: &str, more: &[&str]) -> bool {
        self.fill_as(topic, topic, sends, count, more)
    }

    /// As [`Cluster::fill`] for several topics, of which only `first` is checked.
    pub(crate) fn fill_as(
        &self,
        topic: &str,
        first: &str,
        sends: SendOptions,
        count: &str,
        more: &[&str],
    ) -> bool {
        let missing = !is_whole(&self.brokers[0].addr, first);
        if missing {
            let pace = [&["--count", count, "--warm-up", "0"], more].concat();
            self.produce(topic, sends, &pace);
        }
        missing
    }
}

/// True if the first queue of `topic` has messages and none was deleted. Servers delete old
/// messages if the disk is full.
fn is_whole(broker: &str, topic: &str) -> bool {
    const GET_MAX_OFFSET: i32 = 30;
    const GET_MIN_OFFSET: i32 = 31;
    let ask = |code| {
        let fields = json!({ "topic": topic, "queueId": "0" });
        let (header, _) = wire::call(broker, code, fields, &[])?;
        header["extFields"]["offset"].as_str()?.parse::<i64>().ok()
    };
    ask(GET_MAX_OFFSET).is_some_and(|max| max > 0) && ask(GET_MIN_OFFSET) == Some(0)
}
