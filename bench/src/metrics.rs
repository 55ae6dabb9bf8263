//! The measured figures and their file.

use std::path::Path;
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skua_interop::Kind;

use crate::machine::Machine;
use crate::warm_up::WarmUp;
use crate::workload::Setup;

/// Names of figures that are measured once, at the start of a server.
pub(crate) const IDLE_MEMORY: &str = "memory without files, idle";
pub(crate) const STARTUP_TIME: &str = "start to first acknowledgement, empty";

/// The server that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Competitor {
    /// A server that answers at once and stores nothing, or a bare loop.
    Floor,
    Java,
    Skua,
    Nats,
    Kafka,
}

impl Competitor {
    /// The servers that the load generator of Skua can call.
    pub(crate) const ALL: [Self; 3] = [Self::Floor, Self::Java, Self::Skua];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Floor => "floor",
            Self::Java => "Java",
            Self::Skua => "Skua",
            Self::Nats => "NATS",
            Self::Kafka => "Kafka",
        }
    }

    pub(crate) fn of(kind: Kind) -> Self {
        match kind {
            Kind::Java | Kind::Java4 => Self::Java,
            Kind::Skua => Self::Skua,
        }
    }
}

/// One run of one workload by one server.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Run {
    pub per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub longest_ms: f64,
    /// Messages that the server refused.
    pub refused: u64,
    /// CPU seconds of the servers for a million messages.
    pub cpu_per_million: Option<f64>,
    /// CPU seconds of the servers, for workloads that do not count messages.
    pub cpu_seconds: Option<f64>,
    /// Memory of the servers at the end of the run: all of it, and without pages of files.
    pub resident_mib: Option<f64>,
    pub anonymous_mib: Option<f64>,
    /// The share of a core that the load generator used; with several processes that of the
    /// busiest. Near 1 the generator limits the rate as much as the server does.
    pub generator_busy: Option<f64>,
    /// The share of the sent messages that consumers got in the same time.
    pub kept_up: Option<f64>,
    /// The figure of workloads that do not measure a rate, in the unit of the workload.
    pub value: Option<f64>,
    /// Seconds of the run with its preparations.
    pub took_seconds: f64,
}

/// A figure that is measured once for each server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StartupMetric {
    pub name: String,
    pub competitor: Competitor,
    pub value: f64,
    pub unit: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Row {
    pub work: String,
    pub competitor: Competitor,
    /// The unit of the runs' `value`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    pub runs: Vec<Run>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Metrics {
    pub machine: Machine,
    pub rows: Vec<Row>,
    pub once: Vec<StartupMetric>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<Failure>,
    /// A line for the warm-up of each setup on a JVM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warm_ups: Vec<String>,
}

/// A workload of a server, or the start of a setup, that failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub what: String,
    pub competitor: Option<Competitor>,
}

pub(crate) fn read_json<T: DeserializeOwned>(file: &Path) -> io::Result<T> {
    let named = |cause: String| io::Error::other(format!("{}: {cause}", file.display()));
    let text = fs::read(file).map_err(|cause| named(cause.to_string()))?;
    serde_json::from_slice(&text).map_err(|cause| named(cause.to_string()))
}

/// Replaces the file in one step, because the program may be stopped at any time.
pub(crate) fn write_json(figures: &impl Serialize, file: &Path) -> io::Result<()> {
    let new = file.with_extension("json.new");
    fs::write(&new, serde_json::to_string_pretty(figures)?)?;
    fs::rename(new, file)
}

/// Returns `None` if there are no values.
pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let lower = values.len().checked_sub(1)? / 2;
    Some(f64::midpoint(values[lower], values[values.len() / 2]))
}

impl Metrics {
    pub(crate) fn add(
        &mut self,
        (work, unit): (&str, Option<&str>),
        competitor: Competitor,
        run: Run,
    ) {
        let same = |row: &&mut Row| row.work == work && row.competitor == competitor;
        match self.rows.iter_mut().find(same) {
            Some(row) => row.runs.push(run),
            None => self.rows.push(Row {
                work: work.to_owned(),
                competitor,
                unit: unit.map(str::to_owned),
                runs: vec![run],
            }),
        }
    }

    /// Replaces the figure of an earlier start.
    pub(crate) fn set_once(&mut self, name: &str, competitor: Competitor, value: f64, unit: &str) {
        self.once.retain(|once| once.name != name || once.competitor != competitor);
        let (name, unit) = (name.to_owned(), unit.to_owned());
        self.once.push(StartupMetric { name, competitor, value, unit });
    }

    pub(crate) fn add_warm_up(&mut self, setup: Setup, competitor: Competitor, warm_up: &WarmUp) {
        self.warm_ups.push(format!(
            "{}, {}: {}",
            competitor.name(),
            setup.name(),
            warm_up.summary()
        ));
    }

    pub(crate) fn fail(&mut self, what: &str, competitor: Option<Competitor>) {
        self.failed.push(Failure { what: what.to_owned(), competitor });
    }

    pub(crate) fn has_failed(&self, what: &str, competitor: Competitor) -> bool {
        self.failed
            .iter()
            .any(|failed| failed.what == what && failed.competitor == Some(competitor))
    }

    pub(crate) fn of(&self, work: &str, competitor: Competitor) -> Option<&Row> {
        self.rows.iter().find(|row| row.work == work && row.competitor == competitor)
    }

    pub(crate) fn once_of(&self, name: &str, competitor: Competitor) -> Option<&StartupMetric> {
        self.once.iter().find(|once| once.name == name && once.competitor == competitor)
    }

    /// The number of finished runs.
    pub(crate) fn runs(&self, work: &str, competitor: Competitor) -> usize {
        self.of(work, competitor).map_or(0, |row| row.runs.len())
    }

    /// The workloads in the order of their first runs.
    pub(crate) fn works(&self) -> Vec<&str> {
        let mut works: Vec<&str> = Vec::new();
        for row in &self.rows {
            if !works.contains(&row.work.as_str()) {
                works.push(&row.work);
            }
        }
        works
    }
}

impl Row {
    pub(crate) fn median(&self, of: impl Fn(&Run) -> f64) -> f64 {
        median(self.runs.iter().map(of).collect()).expect("a row has a run")
    }

    /// The smallest and the largest value.
    pub(crate) fn range(&self, of: impl Fn(&Run) -> f64) -> (f64, f64) {
        let values = || self.runs.iter().map(&of);
        (values().fold(f64::MAX, f64::min), values().fold(f64::MIN, f64::max))
    }

    /// The median, or `None` if a run lacks the value.
    pub(crate) fn median_of(&self, of: impl Fn(&Run) -> Option<f64>) -> Option<f64> {
        let has = self.runs.iter().all(|run| of(run).is_some());
        has.then(|| self.median(|run| of(run).unwrap_or(0.0)))
    }

    /// The median of the runs' `value`.
    pub(crate) fn value(&self) -> Option<f64> {
        self.median_of(|run| run.value)
    }
}
