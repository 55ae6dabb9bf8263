//! Writes the tables as Markdown.

use std::fmt::Write;

use crate::metrics::Competitor::{self, Floor, Java, Skua};
use crate::metrics::{Metrics, Row, Run};
use crate::numbers::{number, precise};

const COLUMNS: [Competitor; 3] = [Java, Skua, Floor];
/// From this share of a core on, the load generator limits the rate as much as the server does.
const GENERATOR_CPU_LIMIT: f64 = 0.9;
/// Consumers kept up if they got this share of the sent messages. It is below 1 because both are
/// not counted over exactly the same seconds.
const CONSUMED_RATIO_MIN: f64 = 0.97;

pub(crate) fn markdown(metrics: &Metrics) -> String {
    let machine = &metrics.machine;
    let mut text = format!("{}\n\n{}\n\n", machine.line(), machine.versions());
    comparison(metrics, &mut text);
    times(metrics, &mut text);
    costs(metrics, &mut text);
    failures(metrics, &mut text);
    text
}

/// Lists the workloads that failed.
pub(crate) fn failures(metrics: &Metrics, text: &mut String) {
    if !metrics.failed.is_empty() {
        say(text, "\n## Came to no end\n");
    }
    for failed in &metrics.failed {
        let by = failed.competitor.map_or_else(String::new, |by| format!(" ({})", by.name()));
        say(text, &format!("- {}{by}", failed.what));
    }
}

/// The table of all workloads. The rule is that Skua is behind Java in no row.
fn comparison(metrics: &Metrics, text: &mut String) {
    head(text, &["workload", "Java 5.5.0", "Skua", "floor", "ratio"]);
    for name in names(metrics) {
        let cell = |competitor| match metrics.once_of(name, competitor) {
            Some(once) => format!("{} {}", number(once.value), once.unit),
            None => metrics.of(name, competitor).map_or_else(none, figure),
        };
        let [java, skua, floor] = COLUMNS.map(cell);
        let ratio = ratio(metrics, name).map_or_else(none, precise);
        line(text, &[name.to_owned(), java, skua, floor, ratio]);
    }
    let rule = match behind(metrics).as_slice() {
        [] if metrics.rows.iter().all(|row| row.competitor != Java) => {
            "Java did not run.".to_owned()
        }
        [] => "In no row is Skua behind Java.".to_owned(),
        rows => format!("**Skua is behind Java in: {}.**", rows.join("; ")),
    };
    say(text, &format!("\nThe ratio says how many times better Skua is than Java. {rule}"));
    // Only with real servers, because with the floor the generator should be busy.
    let is_limited = |work: &&str| {
        let rows = [Java, Skua].into_iter().filter_map(|server| metrics.of(work, server));
        rows.filter_map(|row| row.median_of(|run| run.generator_busy))
            .any(|share| share > GENERATOR_CPU_LIMIT)
    };
    let limited: Vec<&str> = metrics.works().into_iter().filter(is_limited).collect();
    say(text, &format!("\n{}", bottleneck(&limited)));
}

/// The workloads, and the figures that are measured once.
fn names(metrics: &Metrics) -> Vec<&str> {
    let once = metrics.once.iter().filter(|once| once.competitor == Skua);
    metrics.works().into_iter().chain(once.map(|once| once.name.as_str())).collect()
}

/// How many times better Skua is than Java, or `None` without figures of both.
pub(crate) fn ratio(metrics: &Metrics, name: &str) -> Option<f64> {
    if let (Some(java), Some(skua)) = (metrics.once_of(name, Java), metrics.once_of(name, Skua)) {
        return Some(java.value / skua.value);
    }
    let (java, skua) = (metrics.of(name, Java)?, metrics.of(name, Skua)?);
    if by_time(name) {
        return Some(java.median(|run| run.p50_ms) / skua.median(|run| run.p50_ms));
    }
    let rate = skua.median(|run| run.per_second) / java.median(|run| run.per_second);
    if rate.is_nan() { Some(java.value()? / skua.value()?) } else { Some(rate) }
}

/// The rows in which Java is better.
pub(crate) fn behind(metrics: &Metrics) -> Vec<&str> {
    let is_behind = |name: &&str| ratio(metrics, name).is_some_and(|ratio| ratio < 1.0);
    names(metrics).into_iter().filter(is_behind).collect()
}

fn bottleneck(limiting: &[&str]) -> String {
    let most = format!("{:.0} %", GENERATOR_CPU_LIMIT * 100.0);
    match limiting {
        [] => format!("The generator took less than {most} of a core beside every server."),
        works => format!(
            "The generator took more than {most} of a core, so that the rate is its own as much as the server's: {}.",
            works.join("; ")
        ),
    }
}

fn times(metrics: &Metrics, text: &mut String) {
    let title = "\n## Times in milliseconds: p50 / p99 / p99.9 / longest\n";
    of_each(metrics, text, title, percentiles);
}

/// The medians of p50, p99, p99.9 and the longest time, or `None` if the row has no times.
pub(crate) fn percentiles(row: &Row) -> Option<String> {
    let times: [fn(&Run) -> f64; 4] =
        [|run| run.p50_ms, |run| run.p99_ms, |run| run.p999_ms, |run| run.longest_ms];
    (row.median(times[0]) > 0.0).then(|| times.map(|of| precise(row.median(of))).join(" / "))
}

fn costs(metrics: &Metrics, text: &mut String) {
    let cell = |row: &Row| {
        let mut parts = Vec::new();
        if let Some(cpu) = row.median_of(|run| run.cpu_per_million) {
            parts.push(format!("{} s a million", precise(cpu)));
        }
        if let Some(cpu) = row.median_of(|run| run.cpu_seconds) {
            parts.push(format!("{} s", precise(cpu)));
        }
        let memory =
            (row.median_of(|run| run.resident_mib), row.median_of(|run| run.anonymous_mib));
        if let (Some(all), Some(own)) = memory {
            parts.push(format!("{} MiB ({})", number(all), number(own)));
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    };
    let title = "\n## CPU seconds of the servers, and their resident memory after the work (without files)\n";
    of_each(metrics, text, title, cell);
}

/// A table of the workloads for which at least one server has a cell.
fn of_each(
    metrics: &Metrics,
    text: &mut String,
    title: &str,
    tell: impl Fn(&Row) -> Option<String>,
) {
    say(text, title);
    head(text, &["workload", "Java 5.5.0", "Skua", "floor"]);
    for work in metrics.works() {
        let cells = COLUMNS.map(|competitor| metrics.of(work, competitor).and_then(&tell));
        if cells.iter().any(Option::is_some) {
            let mut all = vec![work.to_owned()];
            all.extend(cells.map(|cell| cell.unwrap_or_else(none)));
            line(text, &all);
        }
    }
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

pub(crate) fn none() -> String {
    "–".to_owned()
}

pub(crate) fn say(text: &mut String, what: &str) {
    writeln!(text, "{what}").expect("into a string");
}

pub(crate) fn head(text: &mut String, names: &[&str]) {
    say(text, &format!("| {} |", names.join(" | ")));
    say(text, &format!("|{}", "---|".repeat(names.len())));
}

pub(crate) fn line(text: &mut String, cells: &[String]) {
    say(text, &format!("| {} |", cells.join(" | ")));
}

/// True for workloads with a fixed rate, whose result is a time.
pub(crate) fn by_time(work: &str) -> bool {
    work.starts_with("end to end") || work.ends_with("at 10,000/s")
}

/// The median and the range of a row's rate or value, and its refused messages.
pub(crate) fn figure(row: &Row) -> String {
    let rate = |run: &Run| run.per_second;
    let (least, most) = row.range(rate);
    let mut parts = Vec::new();
    if most > 0.0 {
        let mut text = format!("{}/s", number(row.median(rate)));
        if row.runs.len() > 1 {
            write!(text, " ({}–{})", number(least), number(most)).expect("into a string");
        }
        parts.push(text);
    }
    if by_time(&row.work) {
        parts.push(format!("p50 {} ms", precise(row.median(|run| run.p50_ms))));
    }
    if let Some(value) = row.value() {
        let unit = row.unit.as_deref().unwrap_or_default();
        let mut text = format!("{} {unit}", number(value));
        let (least, most) = row.range(|run| run.value.unwrap_or(0.0));
        if row.runs.len() > 1 {
            write!(text, " ({}–{})", number(least), number(most)).expect("into a string");
        }
        parts.push(text);
    }
    if let Some(share) = row.median_of(|run| run.kept_up) {
        parts.push(match share {
            kept if kept > CONSUMED_RATIO_MIN => "kept up".to_owned(),
            share => format!("{} of what was sent", percent(share)),
        });
    }
    let refused: u64 = row.runs.iter().map(|run| run.refused).sum();
    if refused > 0 {
        parts.push(format!("{refused} refused"));
    }
    parts.join(", ")
}

/// One run in a line for the log.
pub(crate) fn brief(run: &Run, unit: Option<&str>) -> String {
    let mut text = match run.value {
        Some(value) if run.per_second == 0.0 => {
            format!("{} {}", number(value), unit.unwrap_or_default())
        }
        Some(value) => {
            format!("{}/s, {} {}", number(run.per_second), number(value), unit.unwrap_or_default())
        }
        None => format!("{}/s", number(run.per_second)),
    };
    if let Some(busy) = run.generator_busy {
        write!(text, ", generator {}", percent(busy)).expect("into a string");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_medians_ranges_and_ratios() {
        let mut metrics = Metrics::default();
        let run = |per_second| Run {
            per_second,
            p50_ms: 1.0,
            cpu_per_million: Some(4.0),
            generator_busy: Some(0.25),
            resident_mib: Some(54.0),
            anonymous_mib: Some(11.0),
            ..Run::default()
        };
        for rate in [300.0, 100.0, 200.0] {
            metrics.add(("send", None), Skua, run(rate));
        }
        metrics.add(("send", None), Java, run(50.0));
        let text = markdown(&metrics);
        assert!(text.contains("| 50.0/s | 200/s (100–300) | – | 4 |"), "{text}");
        assert!(text.contains("| send | 1 / 0 / 0 / 0 |"), "{text}");
        assert!(text.contains("| 4 s a million, 54.0 MiB (11.0) |"), "{text}");
        assert!(text.contains("In no row is Skua behind Java."), "{text}");
        assert!(text.contains("less than 90 % of a core beside every server"), "{text}");
        metrics.add(("send", None), Floor, Run { generator_busy: None, ..run(400.0) });
        for (competitor, ms) in [(Java, 5.0), (Skua, 50.0)] {
            let started = Run { value: Some(ms), generator_busy: Some(0.99), ..Run::default() };
            metrics.add(("start", Some("ms")), competitor, started);
        }
        let text = markdown(&metrics);
        assert!(text.contains("| 5.0 ms | 50.0 ms | – | 0.1 |"), "{text}");
        assert_eq!(behind(&metrics), ["start"]);
        assert!(text.contains("as the server's: start."), "{text}");
    }
}
