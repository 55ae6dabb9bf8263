//! The tables of `--peers`: the medians, the aims, and whether Skua meets them.

use super::sick::{HEALTHY, SLOW_DISK, SLOW_LEADER, SLOW_LINK};
use super::{EVERYTHING_ON, PROMISES, SYNCED_SENDS};
use crate::metrics::Competitor::{self, Java, Kafka, Nats, Skua};
use crate::metrics::{Metrics, Run};
use crate::numbers::precise;
use crate::table::{failures, figure, head, line, none, percentiles, say};
use Limit::{AtLeast, AtMost};

#[derive(Clone, Copy)]
enum Limit {
    AtLeast(f64),
    AtMost(f64),
}

/// The name of a figure, and its value in a run.
type Figure = (&'static str, fn(&Run) -> Option<f64>);

const RATE: Figure = ("rate", |run| Some(run.per_second));
const CPU: Figure = ("CPU time", |run| run.cpu_per_million);
const P99: Figure = ("p99", |run| Some(run.p99_ms));
const TRANSFER: Figure = ("seconds until another member leads", |run| run.value);

/// A limit for a figure of Skua in a workload. With a `base`, the limit is for the ratio to the same
/// figure of that workload and server.
struct Aim {
    work: &'static str,
    figure: Figure,
    base: Option<(&'static str, Competitor)>,
    limit: Limit,
}

fn aims() -> Vec<Aim> {
    let ratio = |work, figure, base, limit| Aim { work, figure, base: Some(base), limit };
    let beside = |work, figure, peer, limit| ratio(work, figure, (work, peer), limit);
    let mut aims = Vec::new();
    for [singles, batches] in PROMISES {
        aims.extend([
            beside(singles.name, RATE, Nats, AtLeast(1.5)),
            beside(singles.name, CPU, Nats, AtMost(0.7)),
            beside(singles.name, RATE, Java, AtLeast(1.0)),
            beside(batches.name, RATE, Kafka, AtLeast(1.0)),
        ]);
    }
    aims.extend([
        ratio(EVERYTHING_ON.name, RATE, (SYNCED_SENDS.name, Skua), AtLeast(0.5)),
        ratio(SLOW_LINK, P99, (HEALTHY, Skua), AtMost(2.0)),
        ratio(SLOW_DISK, P99, (HEALTHY, Skua), AtMost(2.0)),
        Aim { work: SLOW_LEADER, figure: TRANSFER, base: None, limit: AtMost(10.0) },
    ]);
    aims
}

impl Aim {
    /// Returns `None` if a row was not measured.
    fn value(&self, metrics: &Metrics) -> Option<f64> {
        let median = |(work, competitor)| metrics.of(work, competitor)?.median_of(self.figure.1);
        Some(median((self.work, Skua))? / self.base.map_or(Some(1.0), median)?)
    }

    fn title(&self) -> String {
        let name = self.figure.0;
        match self.base {
            None => name.to_owned(),
            Some((_, Skua)) => format!("{name} : that of the plain, healthy group"),
            Some((_, peer)) => format!("{name} : that of {}", peer.name()),
        }
    }
}

/// Returns the tables, and true if nothing failed and Skua meets each aim that was measured.
pub(super) fn markdown(metrics: &Metrics) -> (String, bool) {
    let mut out = format!("{}\n\n{}\n\n", metrics.machine.line(), metrics.machine.versions());
    let times = "p50 / p99 / p99.9 / longest, ms";
    head(&mut out, &["workload", "server", "median (range)", times, "CPU for a message, µs"]);
    for row in &metrics.rows {
        let cells = [
            row.work.clone(),
            row.competitor.name().to_owned(),
            figure(row),
            percentiles(row).unwrap_or_else(none),
            row.median_of(CPU.1).map_or_else(none, precise),
        ];
        line(&mut out, &cells);
    }
    say(&mut out, "");
    head(&mut out, &["workload", "aim", "Skua", "must be", "result"]);
    let mut passed = metrics.failed.is_empty();
    for aim in aims() {
        let Some(value) = aim.value(metrics) else { continue };
        let (is_within, limit) = match aim.limit {
            AtLeast(limit) => (value >= limit, format!("at least {limit}")),
            AtMost(limit) => (value <= limit, format!("at most {limit}")),
        };
        // The times leave out refused sends, so a group could meet an aim by refusing.
        let runs = metrics.of(aim.work, Skua).into_iter().flat_map(|row| &row.runs);
        let result = match (is_within, runs.map(|run| run.refused).sum::<u64>()) {
            (true, 0) => "met",
            (true, _) => "**missed**: sends were refused",
            (false, _) => "**missed**",
        };
        passed &= result == "met";
        line(&mut out, &[aim.work.into(), aim.title(), precise(value), limit, result.into()]);
    }
    if !metrics.warm_ups.is_empty() {
        say(&mut out, "\nWarm-ups. If the time limit ended one, that server can be faster.\n");
        metrics.warm_ups.iter().for_each(|warm_up| say(&mut out, &format!("- {warm_up}")));
    }
    failures(metrics, &mut out);
    (out, passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(per_second: f64, cpu: f64, refused: u64) -> (String, bool) {
        let run =
            |per_second, cpu| Run { per_second, cpu_per_million: Some(cpu), ..Run::default() };
        let mut metrics = Metrics::default();
        metrics.add((SYNCED_SENDS.name, None), Nats, run(100.0, 10.0));
        metrics.add((SYNCED_SENDS.name, None), Skua, Run { refused, ..run(per_second, cpu) });
        markdown(&metrics)
    }

    #[test]
    fn only_the_measured_aims_count() {
        let (text, passed) = outcome(200.0, 5.0, 0);
        assert!(passed && text.contains("| rate : that of NATS | 2 | at least 1.5 | met |"));
        assert!(!text.contains("Kafka"));
    }

    #[test]
    fn a_low_rate_much_cpu_time_or_a_refused_send_fails() {
        assert!(!outcome(140.0, 5.0, 0).1);
        assert!(!outcome(200.0, 8.0, 0).1);
        assert!(!outcome(200.0, 5.0, 1).1);
    }
}
