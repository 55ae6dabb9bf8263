//! The figures of `--large` and their file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::args::LargeOptions;
use crate::machine::Machine;
use crate::metrics::{Competitor, median, read_json, write_json};
use crate::numbers::precise;

/// The figure of something that did not succeed in time. JSON has no infinity.
pub(crate) const TIMED_OUT: f64 = f64::MAX;

/// The figures of one round, by name.
pub(crate) type Measurements = Vec<(&'static str, f64)>;
type Rounds = Vec<BTreeMap<String, f64>>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Results {
    pub machine: Machine,
    pub sizes: LargeOptions,
    steps: BTreeMap<String, BTreeMap<Competitor, Rounds>>,
    /// The steps that came to no end in this run.
    #[serde(skip)]
    pub failed: Vec<String>,
}

impl Results {
    pub(crate) fn new(machine: Machine, sizes: LargeOptions) -> Self {
        Self { machine, sizes, steps: BTreeMap::new(), failed: Vec::new() }
    }

    /// Takes the figures of an earlier run, if they can be combined with those of this run.
    pub(crate) fn take_over(&mut self, file: &Path) -> io::Result<()> {
        let mut earlier: Self = read_json(file)?;
        // A run without Java may follow one with Java, and the other way round.
        if self.machine.java.is_empty() {
            self.machine.java = earlier.machine.java.clone();
        } else if earlier.machine.java.is_empty() {
            earlier.machine.java = self.machine.java.clone();
        }
        let sizes = (earlier.sizes != self.sizes).then(|| format!("{:?}", earlier.sizes));
        if let Some(what) = self.machine.differs(&earlier.machine).or(sizes) {
            let text = format!("{} comes from a different kind of run: {what}", file.display());
            return Err(io::Error::other(text));
        }
        self.steps = earlier.steps;
        Ok(())
    }

    pub(crate) fn write(&self, file: &Path) -> io::Result<()> {
        write_json(self, file)
    }

    pub(crate) fn add(&mut self, step: &str, competitor: Competitor, figures: &Measurements) {
        let texts = figures.iter().map(|(name, value)| format!("{name} {}", text(*value)));
        eprintln!("  {}", texts.collect::<Vec<_>>().join(", "));
        let round = figures.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect();
        self.steps.entry(step.to_owned()).or_default().entry(competitor).or_default().push(round);
    }

    pub(crate) fn fail(&mut self, step: &str, competitor: Competitor) {
        self.failed.push(format!("{step} ({})", competitor.name()));
    }

    pub(crate) fn forget_skua(&mut self, step: &str) {
        self.steps.get_mut(step).and_then(|step| step.remove(&Competitor::Skua));
    }

    fn of(&self, step: &str, competitor: Competitor) -> &[BTreeMap<String, f64>] {
        self.steps.get(step).and_then(|step| step.get(&competitor)).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn rounds(&self, step: &str, competitor: Competitor) -> u32 {
        self.of(step, competitor).len() as u32
    }

    pub(crate) fn median(&self, step: &str, competitor: Competitor, figure: &str) -> Option<f64> {
        let rounds = self.of(step, competitor).iter();
        median(rounds.filter_map(|round| round.get(figure).copied()).collect())
    }
}

pub(crate) fn text(figure: f64) -> String {
    // The median of two rounds can be half of `NEVER`.
    if figure >= TIMED_OUT / 2.0 { "failed".to_owned() } else { precise(figure) }
}
