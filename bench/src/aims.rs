//! The aims for Skua, as ratios to the floor or to Java or as plain figures, and how far they are
//! reached. If even the second floor misses an aim, an aim against the second floor replaces it.

use std::path::Path;
use std::{fs, io};

use serde::Serialize;

use crate::metrics::Competitor::{self, Floor, Java, SecondFloor, Skua};
use crate::metrics::{FIRST, IDLE_MEMORY, Metrics, Row};
use crate::numbers::{number, precise};
use crate::work::{Setup, WORKS};

/// The largest memory after any work of one broker. The table has no row for it.
const LOADED_MEMORY: &str = "memory without files, under load";
/// "As fast as with one topic", with room for the variation between runs.
const AS_GOOD: f64 = 0.9;
/// The share of the second floor's rate that Skua must reach.
const OF_SECOND_FLOOR: f64 = 0.6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Measure {
    Rate,
    P50,
    P999,
    Longest,
    Cpu,
    /// The figure of the row.
    Value,
    /// A figure that is measured once.
    Once,
    LoadedMemory,
}

#[derive(Clone, Copy, Debug)]
enum Need {
    /// At least this many times the figure of another competitor.
    Least(f64, Competitor),
    /// At least this share of Skua's rate in another work, given by name and short name.
    LeastOf(f64, &'static str, &'static str),
    /// At most this many times the figure of another competitor.
    Most(f64, Competitor),
    /// At most this many times Skua's figure in another work.
    MostOf(f64, &'static str, &'static str),
    /// At most this.
    Within(f64),
}

struct Aim {
    work: &'static str,
    measure: Measure,
    need: Need,
}

const fn aim(work: &'static str, measure: Measure, need: Need) -> Aim {
    Aim { work, measure, need }
}

const ONE_TOPIC: &str = "send 1 KiB, 256 in flight";
const MANY_TOPICS: &str = "send 1 KiB to 64 topics, 256 in flight";
const BATCHES: &str = "send batches of 32 × 100 B, 16 in flight";
const WITH_SLAVE: &str = "asynchronous slave, 64 in flight";
const WITH_FAR_SLAVE: &str = "asynchronous slave, 2 ms link, 1024 in flight";

const AIMS: &[Aim] = {
    use Measure::{Cpu, LoadedMemory, Longest, Once, P50, P999, Rate, Value};
    use Need::{Least, LeastOf, Most, MostOf, Within};
    &[
        aim("send 1 KiB, 1 in flight", Rate, Least(0.8, Floor)),
        aim("send 1 KiB, 1 in flight", P999, Most(2.0, Floor)),
        aim("send 1 KiB, 1 in flight", Longest, Most(3.0, Floor)),
        aim("send 1 KiB, 16 in flight", Rate, Least(0.95, Floor)),
        aim("send 1 KiB, 16 in flight", Longest, Most(3.0, Floor)),
        aim(ONE_TOPIC, Rate, Least(8.0, Java)),
        aim(ONE_TOPIC, Rate, Least(OF_SECOND_FLOOR, SecondFloor)),
        aim(ONE_TOPIC, Cpu, Within(2.5)),
        aim(ONE_TOPIC, Longest, Most(3.0, Floor)),
        aim("send 4 KiB, 256 in flight", Rate, Least(5.0, Java)),
        aim("send 4 KiB, 256 in flight", Longest, Most(3.0, Floor)),
        aim("send 64 KiB, 64 in flight", Rate, Least(5.0, Java)),
        aim("send 64 KiB, 64 in flight", Longest, Most(3.0, Floor)),
        aim(BATCHES, Rate, Least(5.0, Java)),
        aim(BATCHES, Cpu, Within(0.35)),
        aim(BATCHES, Longest, Most(3.0, Floor)),
        aim(MANY_TOPICS, Rate, LeastOf(AS_GOOD, ONE_TOPIC, "one topic")),
        aim(MANY_TOPICS, Longest, Most(3.0, Floor)),
        aim("synchronous flush, 16 in flight", Rate, Least(0.9, Floor)),
        aim("synchronous flush, 16 in flight", P999, Most(2.0, Floor)),
        aim("synchronous flush, 256 in flight", Rate, LeastOf(0.8, ONE_TOPIC, "asynchronous")),
        aim("synchronous flush, 256 in flight", P999, Most(2.0, Floor)),
        aim("catch up 1 KiB, 8 pulls", Rate, Least(3.0, Java)),
        aim("catch up 1 KiB, 8 pulls", Cpu, Most(0.2, Java)),
        aim("filter 1 % by SQL, gone over", Rate, Least(4.0, Java)),
        aim("POP and acknowledge, 16 at once", Rate, Least(4.0, Java)),
        aim("transactions, 256 in flight", Rate, Least(4.0, Java)),
        aim("end to end at 1,000/s", P50, Within(0.15)),
        aim("end to end at 1,000/s", P999, Within(1.0)),
        aim("end to end at 1,000/s", Cpu, Most(0.1, Java)),
        aim("end to end at 10,000/s", P50, Within(0.2)),
        aim("end to end at 10,000/s", P999, Within(2.0)),
        aim(IDLE_MEMORY, Once, Within(15.0)),
        aim(LOADED_MEMORY, LoadedMemory, Within(60.0)),
        aim("each of 10,000 idle connections", Value, Within(4.0)),
        aim(FIRST, Once, Within(50.0)),
        aim("first acknowledgement after kill -9, 2 GiB", Value, Within(200.0)),
        // 1.1 times the CPU time for each copy. A group has three copies, and a pair has two.
        aim("double write, 64 in flight", Cpu, MostOf(1.1, WITH_SLAVE, "asynchronous")),
        aim("Raft, 64 in flight", Cpu, MostOf(1.65, WITH_SLAVE, "asynchronous")),
        aim(
            "double write, 2 ms link, 1024 in flight",
            Rate,
            LeastOf(0.9, WITH_FAR_SLAVE, "asynchronous"),
        ),
        aim("Raft, 2 ms link, 1024 in flight", Rate, LeastOf(0.9, WITH_FAR_SLAVE, "asynchronous")),
    ]
};

/// The result for one aim.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    pub work: &'static str,
    pub measure: &'static str,
    pub unit: &'static str,
    pub floor: Option<f64>,
    pub second_floor: Option<f64>,
    pub java: Option<f64>,
    pub skua: f64,
    /// The aim as text, long and short.
    pub aim: String,
    pub brief: String,
    /// The ratio or figure that was reached, and the required one.
    pub reached: f64,
    pub needed: f64,
    /// True if `needed` is a minimum, false if it is a maximum.
    pub at_least: bool,
    pub met: bool,
    /// The reached part of the aim: 1 or more if it is met.
    pub way: f64,
}

/// Writes the figures together with the outcomes of the aims. The file is replaced in one step,
/// because the program may be stopped at any time.
pub fn write(metrics: &Metrics, file: &Path) -> io::Result<()> {
    #[derive(Serialize)]
    struct Written<'a> {
        #[serde(flatten)]
        metrics: &'a Metrics,
        aims: Vec<Outcome>,
    }
    let new = file.with_extension("json.new");
    let written = Written { metrics, aims: outcomes(metrics) };
    fs::write(&new, serde_json::to_string_pretty(&written)?)?;
    fs::rename(new, file)
}

/// Returns true if an aim needs the figures of this work.
pub fn needs(work: &str) -> bool {
    AIMS.iter().any(|aim| match aim.need {
        Need::LeastOf(_, other, _) | Need::MostOf(_, other, _) if other == work => true,
        _ => aim.work == work,
    })
}

/// The outcomes of all aims for which there are figures.
pub fn outcomes(metrics: &Metrics) -> Vec<Outcome> {
    let mut outcomes: Vec<Outcome> = AIMS.iter().filter_map(|aim| aim.result(metrics)).collect();
    outcomes.dedup_by(|a, b| (a.work, a.measure, &a.brief) == (b.work, b.measure, &b.brief));
    outcomes
}

impl Aim {
    /// Skua's outcome for this aim, or for the one that replaces it.
    fn result(&self, metrics: &Metrics) -> Option<Outcome> {
        let own = self.outcome(metrics, Skua)?;
        if own.met || self.outcome(metrics, SecondFloor).is_none_or(|of_floor| of_floor.met) {
            return Some(own);
        }
        let need = match self.need {
            Need::Least(times, Floor) => Need::Least(times, SecondFloor),
            Need::Most(times, Floor) => Need::Most(times, SecondFloor),
            Need::Least(..) => Need::Least(OF_SECOND_FLOOR, SecondFloor),
            // The reciprocal of that share.
            Need::Most(..) | Need::Within(_) => Need::Most(1.67, SecondFloor),
            // The second floor says nothing about the ratio of two works of Skua.
            Need::LeastOf(..) | Need::MostOf(..) => return Some(own),
        };
        let mut instead = Self { need, ..*self }.outcome(metrics, Skua)?;
        instead.aim = format!("{}, instead of {} ({})", instead.aim, own.aim, own.verdict());
        Some(instead)
    }

    /// The outcome for `server`. The field `skua` has its figure.
    fn outcome(&self, metrics: &Metrics, server: Competitor) -> Option<Outcome> {
        let of = |competitor| self.measure.of(metrics, self.work, competitor);
        let (floor, java, skua) = (of(Floor), of(Java), of(server)?);
        let unit = self.unit();
        let (compared, needed, at_least) = match self.need {
            Need::Least(times, other) => (of(other)?, times, true),
            Need::LeastOf(share, work, _) => (self.measure.of(metrics, work, Skua)?, share, true),
            Need::MostOf(times, work, _) => (self.measure.of(metrics, work, Skua)?, times, false),
            Need::Most(times, other) => (of(other)?, times, false),
            Need::Within(most) => (1.0, most, false),
        };
        let (limit, sign) = if at_least { ("at least", '≥') } else { ("at most", '≤') };
        let (whose, short) = match self.need {
            Need::Least(_, other) | Need::Most(_, other) => {
                (format!("× {}", other.name()), format!("× {}", other.name()))
            }
            Need::LeastOf(_, work, short) | Need::MostOf(_, work, short) => {
                (format!("× {work}"), format!("× {short}"))
            }
            Need::Within(_) => (unit.to_owned(), unit.trim_end_matches(" a million").to_owned()),
        };
        let aim = format!("{limit} {needed} {whose}");
        let brief = format!("{sign} {needed} {short}");
        let reached = skua / compared;
        let way = if at_least { reached / needed } else { needed / reached };
        // Zero is within every limit.
        let way = if way.is_finite() { way } else { 1.0 };
        Some(Outcome {
            work: self.work,
            measure: self.measure.name(),
            unit,
            floor,
            second_floor: of(SecondFloor),
            java,
            skua,
            aim,
            brief,
            reached,
            needed,
            at_least,
            met: way >= 1.0,
            way,
        })
    }

    fn unit(&self) -> &'static str {
        match self.measure {
            Measure::Rate => "/s",
            Measure::P50 | Measure::P999 | Measure::Longest => "ms",
            Measure::Cpu => "CPU s a million",
            Measure::LoadedMemory => "MiB",
            Measure::Once => {
                if self.work == FIRST {
                    "ms"
                } else {
                    "MiB"
                }
            }
            Measure::Value => WORKS
                .iter()
                .find(|work| work.name == self.work)
                .and_then(|work| work.unit)
                .unwrap_or(""),
        }
    }
}

impl Measure {
    fn name(self) -> &'static str {
        match self {
            Self::Rate => "rate",
            Self::P50 => "p50",
            Self::P999 => "p99.9",
            Self::Longest => "longest wait",
            Self::Cpu => "CPU",
            Self::Value | Self::Once | Self::LoadedMemory => "",
        }
    }

    fn of(self, metrics: &Metrics, work: &str, competitor: Competitor) -> Option<f64> {
        let row = metrics.of(work, competitor);
        let above_zero = |value: f64| (value > 0.0).then_some(value);
        match self {
            Self::Rate => above_zero(row?.median(|run| run.per_second)),
            Self::P50 => above_zero(row?.median(|run| run.p50_ms)),
            Self::P999 => above_zero(row?.median(|run| run.p999_ms)),
            Self::Longest => above_zero(row?.median(|run| run.longest_ms)),
            Self::Cpu => row?.median_of(|run| run.cpu_per_million),
            Self::Value => row?.value(),
            Self::Once => metrics.once_of(work, competitor).map(|once| once.value),
            Self::LoadedMemory => loaded(metrics, competitor),
        }
    }
}

/// The largest memory of a single broker after any work.
fn loaded(metrics: &Metrics, competitor: Competitor) -> Option<f64> {
    let plain = |row: &&Row| {
        let of = |work: &&crate::work::Work| work.name == row.work && work.setup == Setup::Plain;
        row.competitor == competitor && !competitor.is_floor() && WORKS.iter().any(|work| of(&work))
    };
    let rows = metrics.rows.iter().filter(plain);
    rows.filter_map(|row| row.median_of(|run| run.anonymous_mib)).max_by(f64::total_cmp)
}

impl Outcome {
    /// `met: 6.2 of 6`, `3.8 of 6`, `met: 0.14 of ≤ 0.15`.
    pub fn verdict(&self) -> String {
        let met = if self.met { "met: " } else { "" };
        let most = if self.at_least { "" } else { "≤ " };
        format!("{met}{} of {most}{}", precise(self.reached), precise(self.needed))
    }

    pub fn title(&self) -> String {
        match self.measure {
            "" => self.work.to_owned(),
            measure => format!("{}: {measure}", self.work),
        }
    }

    pub fn figure(&self, value: Option<f64>) -> String {
        value.map_or_else(
            || "–".to_owned(),
            |value| match self.unit {
                "/s" => format!("{}/s", number(value)),
                "CPU s a million" => format!("{} CPU s", precise(value)),
                unit => format!("{} {unit}", precise(value)),
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Run;

    #[test]
    fn every_aim_is_of_something_that_is_measured() {
        for aim in AIMS {
            let measured = match aim.measure {
                Measure::Once => [IDLE_MEMORY, FIRST].contains(&aim.work),
                Measure::LoadedMemory => aim.work == LOADED_MEMORY,
                _ => WORKS.iter().any(|work| work.name == aim.work),
            };
            assert!(measured, "{}", aim.work);
            if let Need::LeastOf(_, other, _) | Need::MostOf(_, other, _) = aim.need {
                assert!(WORKS.iter().any(|work| work.name == other), "{other}");
            }
        }
    }

    #[test]
    fn an_aim_is_met_or_says_how_far_it_is() {
        let mut metrics = Metrics::default();
        let run =
            |per_second, cpu| Run { per_second, cpu_per_million: Some(cpu), ..Run::default() };
        metrics.add((ONE_TOPIC, None), Java, run(100.0, 30.0));
        assert!(outcomes(&metrics).is_empty());
        metrics.add((ONE_TOPIC, None), Skua, run(380.0, 2.5));
        let found = outcomes(&metrics);
        let verdicts: Vec<String> = found.iter().map(Outcome::verdict).collect();
        assert_eq!(verdicts, ["3.8 of 8", "met: 2.5 of ≤ 2.5"]);
        assert_eq!([found[0].met, found[1].met], [false, true]);
        metrics.add((ONE_TOPIC, None), SecondFloor, run(950.0, 1.0));
        assert_eq!(outcomes(&metrics)[1].verdict(), "0.4 of 0.6");
    }

    #[test]
    fn an_aim_that_the_second_floor_misses_is_replaced() {
        let briefs = |second_floor| {
            let mut metrics = Metrics::default();
            for (competitor, per_second) in [(SecondFloor, second_floor), (Java, 1.0), (Skua, 3.0)]
            {
                let run = Run { per_second, ..Run::default() };
                metrics.add(("send 4 KiB, 256 in flight", None), competitor, run);
            }
            outcomes(&metrics).into_iter().map(|outcome| outcome.brief).collect::<Vec<_>>()
        };
        assert_eq!(briefs(5.0), ["≥ 5 × Java"]);
        assert_eq!(briefs(4.9), ["≥ 0.6 × second floor"]);
    }

    #[test]
    fn what_is_written_can_be_read() {
        let mut metrics = Metrics::default();
        let work = "send 4 KiB, 256 in flight";
        for (competitor, per_second) in [(Competitor::Java, 10.0), (Competitor::Skua, 60.0)] {
            let run = Run { per_second, generator_busy: Some(0.5), ..Run::default() };
            metrics.add((work, None), competitor, run);
        }
        metrics.set_once("first", Competitor::Skua, 12.0, "ms");
        metrics.fail("another", Some(Competitor::Java));
        let file = std::env::temp_dir().join(format!("skua-bench-{}.json", std::process::id()));
        write(&metrics, &file).expect("a file");
        let text = fs::read_to_string(&file).expect("a file");
        let read = Metrics::read(&file).expect("figures");
        fs::remove_file(&file).expect("a file");
        assert!(text.contains("\"met\": true") && text.contains("\"way\": 1.2"), "{text}");
        assert_eq!(read.runs(work, Competitor::Skua), 1);
        assert_eq!(
            read.of(work, Competitor::Skua).and_then(|row| row.median_of(|r| r.generator_busy)),
            Some(0.5)
        );
        assert!(read.has_failed("another", Competitor::Java));
        assert!(read.once_of("first", Competitor::Skua).is_some());
    }
}
