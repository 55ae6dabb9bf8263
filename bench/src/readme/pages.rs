//! Writes the results into the pages, in English and in Chinese.

use std::{fs, io};

use super::results::{Comparison, Metric, PRODUCERS, Results};
use crate::machine::JAVA_ROCKETMQ;
use crate::metrics::{Run, median};
use crate::numbers::precise;
use crate::table::{none, say};
use crate::warm_up::WarmUp;

const BEGIN_MARKER: &str = "<!-- begin of the table that `skua-bench --readme` writes -->";
const END_MARKER: &str = "<!-- end of the table -->";
const BAR_LEFT: f64 = 112.0;
const BAR_WIDTH_MAX: f64 = 600.0;
const ROW_HEIGHT: usize = 92;

#[derive(Clone, Copy)]
enum Language {
    English,
    Chinese,
}

impl Language {
    fn choose(self, english: &str, chinese: &str) -> String {
        match self {
            Self::English => english.to_owned(),
            Self::Chinese => chinese.to_owned(),
        }
    }
}

pub(super) fn write(results: &Results) -> io::Result<()> {
    for language in [Language::English, Language::Chinese] {
        update(&language.choose("README.md", "README.zh.md"), &readme_table(results, language))?;
        let file = language.choose("docs/start/speed.svg", "docs/zh/start/speed.svg");
        fs::write(file, chart(results, language))?;
    }
    update("docs/inside/benchmarks.md", &detailed_table(results))
}

fn update(file: &str, table: &str) -> io::Result<()> {
    let error = |cause: String| io::Error::other(format!("{file}: {cause}"));
    let page = fs::read_to_string(file).map_err(|cause| error(cause.to_string()))?;
    let page = replace_table(&page, table)
        .ok_or_else(|| error(format!("needs the lines {BEGIN_MARKER} and {END_MARKER}")))?;
    fs::write(file, page)
}

fn replace_table(page: &str, table: &str) -> Option<String> {
    let (before, rest) = page.split_once(BEGIN_MARKER)?;
    let (_, after) = rest.split_once(END_MARKER)?;
    Some(format!("{before}{BEGIN_MARKER}\n\n{table}\n{END_MARKER}{after}"))
}

fn label(metric: Metric, language: Language) -> String {
    match metric {
        Metric::Send => language.choose(
            &format!("{PRODUCERS} producers send messages of 1 KiB"),
            &format!("{PRODUCERS} 个生产者发送 1 KiB 消息"),
        ),
        Metric::ReplicatedSend => {
            language.choose("… with synchronous replication to a slave", "……同步复制到一个 Slave")
        }
        Metric::GrpcSend => language.choose("… by gRPC, without a slave", "……使用 gRPC，无 Slave"),
        Metric::Consume => {
            language.choose("a consumer reads a cached backlog", "一个消费者读取页缓存中的堆积消息")
        }
        Metric::Latency => language.choose(
            "median time from producer to consumer, at 1,000/s",
            "每秒 1,000 条时的端到端延迟（中位数）",
        ),
        Metric::Memory => language.choose(
            "idle memory of broker and name server, without mapped files",
            "Broker 和 NameServer 空闲时的内存（不含映射文件）",
        ),
        Metric::Startup => language.choose(
            "start of an empty broker, until the first message",
            "空 Broker 从启动到接收第一条消息",
        ),
        Metric::Failover => language.choose(
            "a Raft group (DLedger) replaces a master that stops answering",
            "Master 失联后，Raft 组（DLedger）选出新 Master",
        ),
    }
}

/// The medians of Java and Skua.
fn medians(metric: Metric, row: &Comparison) -> [f64; 2] {
    let values = |runs: &Vec<Run>| runs.iter().map(|run| metric.value(run)).collect();
    [&row.java, &row.skua].map(|runs| median(values(runs)).unwrap_or_default())
}

/// Two significant digits, because the rounds differ by more than the third.
fn rounded(value: f64) -> String {
    precise(format!("{value:.1e}").parse().expect("a formatted number"))
}

fn with_unit(metric: Metric, value: f64) -> String {
    let unit = match metric {
        _ if metric.is_rate() => "/s",
        Metric::Memory => " MiB",
        _ => " ms",
    };
    rounded(value) + unit
}

/// How many times better Skua is.
fn ratio(metric: Metric, row: &Comparison) -> f64 {
    let [java, skua] = medians(metric, row);
    if metric.is_rate() { skua / java } else { java / skua }
}

/// The names and versions of Java and Skua.
fn servers(results: &Results) -> [String; 2] {
    let version = results.machine.skua.split_whitespace().nth(1).unwrap_or_default();
    [format!("RocketMQ {JAVA_ROCKETMQ}"), format!("Skua {version}")]
}

fn readme_table(results: &Results, language: Language) -> String {
    let cores = results.machine.cores;
    let title = language.choose(
        &format!("measured side by side, on {cores} cores"),
        &format!("在 {cores} 个 CPU 核心上对比测量"),
    );
    let mut text = format!("| {title} | {} |\n|---|---:|---:|\n", servers(results).join(" | "));
    for (&metric, row) in &results.rows {
        let mut cells = medians(metric, row).map(|value| with_unit(metric, value));
        let better = &mut cells[usize::from(ratio(metric, row) > 1.0)];
        *better = format!("**{better}**");
        say(&mut text, &format!("| {} | {} |", label(metric, language), cells.join(" | ")));
    }
    text
}

fn detailed_table(results: &Results) -> String {
    let machine = &results.machine;
    let mut text = format!(
        "- Machine: {}.\n- Versions: {}.\n\n\
         | workload | RocketMQ | Skua | ratio | RocketMQ's range | Skua's range | Java's warm-up |\n\
         |---|---:|---:|---:|---:|---:|---|\n",
        machine.line(),
        machine.versions()
    );
    for (&metric, row) in &results.rows {
        say(&mut text, &detailed_row(metric, row));
    }
    text
}

pub(super) fn detailed_row(metric: Metric, row: &Comparison) -> String {
    let range = |runs: &Vec<Run>| {
        let values = || runs.iter().map(|run| metric.value(run));
        let ends = [values().fold(f64::MAX, f64::min), values().fold(0.0, f64::max)];
        let range = ends.map(rounded).join("–");
        match runs.iter().map(|run| run.refused).sum::<u64>() {
            0 => range,
            refused => format!("{range}, {refused} refused"),
        }
    };
    let cells = [
        label(metric, Language::English),
        medians(metric, row).map(|value| with_unit(metric, value)).join(" | "),
        rounded(ratio(metric, row)),
        [&row.java, &row.skua].map(range).join(" | "),
        row.java_warm_up.as_ref().map_or_else(none, WarmUp::summary),
    ];
    format!("| {} |", cells.join(" | "))
}

/// A pair of bars for each rate. Each pair has its own scale, because reads are much faster than
/// sends.
fn chart(results: &Results, language: Language) -> String {
    let rates: Vec<_> = results.rows.iter().filter(|(metric, _)| metric.is_rate()).collect();
    let height = 96 + ROW_HEIGHT * rates.len();
    let title =
        language.choose("Messages per second. Longer is better.", "每秒处理的消息数，越长越好");
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="820" height="{height}" viewBox="0 0 820 {height}" role="img" lang="{}">
<title>{title}</title>
<style>
{}</style>
<rect class="paper" x="0.5" y="0.5" width="819" height="{}" rx="12"/>
"#,
        language.choose("en", "zh"),
        include_str!("chart.css"),
        height - 1
    );
    let text = |class: &str, x: f64, y: usize, content: &str| {
        format!("<text class=\"{class}\" x=\"{x:.0}\" y=\"{y}\">{content}</text>\n")
    };
    svg += &text("title", 24.0, 40, &title);
    for (index, (&metric, row)) in rates.into_iter().enumerate() {
        let (top, [java, skua]) = (76 + ROW_HEIGHT * index, medians(metric, row));
        svg += &text("strong", 24.0, top, &label(metric, language));
        for (name, class, rate, y) in
            [("Skua", "solid", skua, top + 10), ("RocketMQ", "grey", java, top + 37)]
        {
            let width = BAR_WIDTH_MAX * rate / java.max(skua);
            svg += &text("", 24.0, y + 16, name);
            let size = format!(r#"width="{width:.0}" height="22" rx="3""#);
            say(&mut svg, &format!(r#"<rect class="{class}" x="{BAR_LEFT}" y="{y}" {size}/>"#));
            svg += &text("", BAR_LEFT + width + 8.0, y + 16, &rounded(rate));
        }
    }
    let ([java, skua], cores) = (servers(results), results.machine.cores);
    let note = language.choose(
        &format!("{skua} and {java} on the same {cores} cores. Each pair has its own scale."),
        &format!("{skua} 与 {java} 使用相同的 {cores} 个 CPU 核心。每组的比例尺不同。"),
    );
    svg + &text("note", 24.0, height - 22, &note) + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Machine;

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let page = |table| format!("before\n{BEGIN_MARKER}\n\n{table}\n\n{END_MARKER}\nafter\n");
        assert_eq!(replace_table(&page("old"), "new\n"), Some(page("new")));
        assert_eq!(replace_table(BEGIN_MARKER, "new\n"), None);
    }

    #[test]
    fn tables_and_chart_have_the_same_medians() {
        let run = |per_second| Run { per_second, p50_ms: per_second / 1e5, ..Run::default() };
        let skua = [90_000.0, 30_000.0, 61_234.0].map(run).to_vec();
        let row = Comparison { java: vec![run(20_000.0)], skua, java_warm_up: None };
        let rows = [(Metric::Send, row.clone()), (Metric::Latency, row)].into();
        let results = Results { machine: Machine::default(), rows };
        for language in [Language::English, Language::Chinese] {
            let table = readme_table(&results, language);
            assert!(table.contains("| 20,000/s | **61,000/s** |"), "{table}");
            assert!(table.contains("| **0.2 ms** | 0.61 ms |"), "{table}");
            assert!(chart(&results, language).contains(">61,000<"));
        }
        let table = detailed_table(&results);
        assert!(table.contains("| 61,000/s | 3.1 | 20,000–20,000 | 30,000–90,000 |"), "{table}");
    }
}
