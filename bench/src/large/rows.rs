//! The table of `--large`: its rows, their limits, and whether Skua meets them.

use super::results::{Results, text};
use super::steps::{LARGE, RAFT, SMALL_TRAFFIC};
use crate::args::{Args, LargeOptions};
use crate::metrics::Competitor::{Java, Skua};
use crate::numbers::precise;
use crate::table::{head, line, none, say};
use Limit::{AtMost, BelowJava, ShareOfJava, TimesFloor, TimesJava, Under};

#[derive(Clone, Copy)]
enum Limit {
    AtMost(f64),
    Under(f64),
    BelowJava,
    /// At most this share of Java's figure.
    ShareOfJava(f64),
    /// At least this many times Java's figure.
    TimesJava(f64),
    /// At most this many times the floor's figure.
    TimesFloor(f64),
}

/// Title, step, figure, unit and limit. The floor of a row is the figure `floor FIGURE`.
type Row = (&'static str, &'static str, &'static str, &'static str, Limit);

const ROWS: &[Row] = &[
    ("CPU of a send, large installation : one topic", "send", "ratio", "×", AtMost(1.5)),
    ("CPU of a send, large installation", "send", "large", "µs", BelowJava),
    ("`kill -9` to the first send", "restart", "CPU", "CPU s", Under(2.0)),
    ("failover with open pops, until sends succeed", "failover", "seconds", "s", Under(2.0)),
    ("request 300, the groups of a topic", "requests", "300", "ms", Under(0.5)),
    ("request 208, the progress of a group", "requests", "208", "ms", Under(0.5)),
    ("`/metrics`", "tools", "metrics", "CPU s", Under(0.3)),
    ("`skua group list`", "tools", "group list", "s", Under(2.0)),
    ("console, first page after its start", "tools", "first page", "s", Under(2.0)),
    ("console, slowest page", "tools", "slowest page", "s", Under(2.0)),
    ("consumers join one group: notices to one", "join", "in a second", "a second", AtMost(3.0)),
    ("producer to consumer, small: 99.9 %", SMALL_TRAFFIC, "p99.9", "ms", BelowJava),
    ("producer to consumer, small: longest", SMALL_TRAFFIC, "longest", "ms", BelowJava),
    ("producer to consumer, large: 99.9 %", LARGE, "p99.9", "ms", BelowJava),
    ("producer to consumer, large: longest", LARGE, "longest", "ms", BelowJava),
    ("producer to consumer, large Raft group: 99.9 %", RAFT, "p99.9", "ms", BelowJava),
    ("the same beside the floor", RAFT, "p99.9", "ms", TimesFloor(5.0)),
    ("producer to consumer, large Raft group: longest", RAFT, "longest", "ms", BelowJava),
    ("memory, large installation", LARGE, "memory", "MiB", ShareOfJava(0.2)),
    ("memory of a member, large Raft group", RAFT, "memory", "MiB", ShareOfJava(0.2)),
    ("SQL filter on old messages", "sql", "rate", "a second", TimesJava(2.0)),
    ("largest part of a send that one thread does", "serial", "percent", "%", AtMost(15.0)),
    ("cold start: time that a worker waits", "cold-start", "waiting", "%", Under(5.0)),
    ("cold start: time that a loaded queue waits", "cold-start", "delayed", "%", Under(5.0)),
];

/// The figures that show whether the traffic ran as planned.
const TRAFFIC_METRICS: [(&str, &str); 9] = [
    ("median", "median, ms"),
    ("brokers' cores", "cores of the brokers"),
    ("generator's cores", "cores of the generator"),
    ("other cores", "cores of other programs and of the kernel's threads"),
    ("exporter's share", "share of the exporter's work done"),
    ("visits", "consumers that came and went"),
    ("refused", "refused sends"),
    ("missing", "missing messages"),
    ("reconnections", "lost connections"),
];

impl Limit {
    /// Returns `None` if that depends on a figure that is missing.
    fn is_met(self, figure: f64, java: Option<f64>, floor: Option<f64>) -> Option<bool> {
        Some(match self {
            AtMost(limit) => figure <= limit,
            Under(limit) => figure < limit,
            BelowJava => figure < java?,
            ShareOfJava(share) => figure <= share * java?,
            TimesJava(times) => figure >= times * java?,
            TimesFloor(times) => figure <= times * floor?,
        })
    }

    fn text(self, unit: &str) -> String {
        match self {
            AtMost(limit) => format!("at most {limit} {unit}"),
            Under(limit) => format!("under {limit} {unit}"),
            BelowJava => "below Java's".to_owned(),
            ShareOfJava(share) => format!("at most {share} × Java's"),
            TimesJava(times) => format!("at least {times} × Java's"),
            TimesFloor(times) => format!("at most {times} × the floor's"),
        }
    }
}

/// Returns the tables, and true if no step failed and Skua misses no limit that the floor meets.
pub(crate) fn markdown(results: &Results, args: &Args) -> (String, bool) {
    let LargeOptions { shape, rate, traffic_seconds, send_rate, pops } = &results.sizes;
    let mut out = format!("{}\n\n{}\n\n", results.machine.line(), results.machine.programs());
    let sizes = format!(
        "{} topics, {} groups, {} queues with offsets, {} connections, {rate} messages a second \
         for {traffic_seconds} s, {send_rate} a second for the CPU of a send, {pops} open pops\n",
        shape.topics,
        shape.groups,
        shape.offsets(),
        shape.connections
    );
    say(&mut out, &sizes);
    head(&mut out, &["workload", "Java", "Skua", "floor", "ratio", "must be", "rounds", "result"]);
    let mut passed = results.failed.is_empty();
    for (title, step, figure, unit, limit) in ROWS.iter().copied() {
        let [java, skua] = [Java, Skua].map(|server| results.median(step, server, figure));
        if skua.is_none() && !args.wants(step) {
            continue;
        }
        let floor = results.median(step, Skua, &format!("floor {figure}"));
        let result = match skua.map(|skua| limit.is_met(skua, java, floor)) {
            None => "**not measured**",
            Some(None) => "needs Java's figure",
            Some(Some(true)) => "met",
            Some(Some(false))
                if floor.and_then(|it| limit.is_met(it, java, floor)) == Some(false) =>
            {
                "missed, by the floor too"
            }
            Some(Some(false)) => {
                passed = false;
                "**missed**"
            }
        };
        let ratio = java.zip(skua).map(|(java, skua)| match limit {
            TimesJava(_) => skua / java,
            _ => java / skua,
        });
        let cell = |value: Option<f64>| match value.map(text) {
            Some(value) if value == "failed" => value,
            Some(value) => format!("{value} {unit}"),
            None => none(),
        };
        let cells = [
            title.to_owned(),
            cell(java),
            cell(skua),
            cell(floor),
            // A ratio of two ratios does not say which server is better.
            ratio.filter(|ratio| ratio.is_finite() && unit != "×").map_or_else(none, precise),
            limit.text(unit),
            results.rounds(step, Skua).to_string(),
            result.to_owned(),
        ];
        line(&mut out, &cells);
    }
    say(&mut out, "\nThe ratio says how many times better Skua is than Java.\n");
    head(&mut out, &["traffic: Java / Skua", "small", "large", "large Raft group"]);
    for (figure, title) in TRAFFIC_METRICS {
        let both = |step| {
            let of = |server| results.median(step, server, figure).map_or_else(none, text);
            format!("{} / {}", of(Java), of(Skua))
        };
        line(&mut out, &[title.to_owned(), both(SMALL_TRAFFIC), both(LARGE), both(RAFT)]);
    }
    if !results.failed.is_empty() {
        say(&mut out, &format!("\nCame to no end: {}.", results.failed.join(", ")));
    }
    (out, passed)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::large::steps::STEPS;
    use crate::machine::Machine;

    #[test]
    fn each_row_has_a_step() {
        for (title, step, ..) in ROWS {
            assert!(STEPS.iter().any(|known| known.name == *step), "{title}");
        }
    }

    #[test]
    fn a_missed_row_fails_unless_the_floor_misses_it_too() {
        let args = Args::parse_from(["skua-bench", "--large", "--only", LARGE]);
        let outcome = |skua: [f64; 3], floor| {
            let mut results = Results::new(Machine::default(), args.sizes.clone());
            results.add(LARGE, Java, &vec![("longest", 10.0)]);
            for longest in skua {
                results.add(LARGE, Skua, &vec![("longest", longest), ("floor longest", floor)]);
            }
            markdown(&results, &args)
        };
        let (text, passed) = outcome([1.0, 90.0, 5.0], 1.0);
        assert!(passed && text.contains("| 10 ms | 5 ms | 1 ms | 2 | below Java's | 3 | met |"));
        assert!(!outcome([1.0, 90.0, 20.0], 9.0).1);
        assert!(outcome([1.0, 90.0, 20.0], 11.0).1);
    }

    #[test]
    fn a_large_group_may_need_five_times_as_long_as_the_floor() {
        let args = Args::parse_from(["skua-bench", "--large", "--only", RAFT]);
        let passes = |time| {
            let mut results = Results::new(Machine::default(), args.sizes.clone());
            results.add(RAFT, Skua, &vec![("p99.9", time), ("floor p99.9", 10.0)]);
            markdown(&results, &args).1
        };
        assert!(passes(50.0) && !passes(51.0));
    }
}
