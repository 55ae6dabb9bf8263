//! Loads a Java server until its rate stops rising.
//!
//! The rate alone can mislead, because it stays level while the JIT compiler works on a large
//! method. So the warm-up also waits until the compiler is almost idle.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use skua_load::usage::cpu_seconds_of_threads;

use crate::metrics::median;
use crate::numbers::precise;

/// The number of samples in each of the two windows that are compared.
const WINDOW_SAMPLES: usize = 4;
/// The largest rise from one window to the next that counts as a plateau.
const PLATEAU_RISE_MAX: f64 = 0.03;
/// The largest share of a core that an idle JIT compiler uses.
const IDLE_JIT_CPU_MAX: f64 = 0.05;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WarmUp {
    pub seconds: f64,
    /// The rate of each sample. For a latency, this is the inverse.
    pub rates: Vec<f64>,
    /// The share of a core that the JIT compiler used during each sample.
    pub jit_cpu: Vec<f64>,
}

impl WarmUp {
    /// Calls `sample`, which loads the processes `pids` for some seconds and returns the rate,
    /// until the warm-up is complete or `limit` has passed.
    pub(crate) fn run(pids: &[u32], limit: Duration, mut sample: impl FnMut() -> f64) -> Self {
        let (started, mut warm_up) = (Instant::now(), Self::default());
        while !warm_up.is_complete() && started.elapsed() < limit {
            let (since, jit_before) = (Instant::now(), jit_seconds(pids));
            let rate = sample();
            let jit_cpu = (jit_seconds(pids) - jit_before).max(0.0) / since.elapsed().as_secs_f64();
            warm_up.rates.push(rate);
            warm_up.jit_cpu.push(jit_cpu);
            warm_up.seconds = started.elapsed().as_secs_f64();
            let (seconds, percent) = (warm_up.seconds, jit_cpu * 100.0);
            eprintln!("  warm-up, {seconds:.0} s: {}, JIT compiler {percent:.0} %", precise(rate));
        }
        eprintln!("  the JVM's warm-up: {}", warm_up.summary());
        warm_up
    }

    fn is_complete(&self) -> bool {
        let jit_cpu = window_medians(&self.jit_cpu).next();
        has_plateau(&self.rates) && jit_cpu.is_some_and(|share| share <= IDLE_JIT_CPU_MAX)
    }

    /// The duration, with a remark if the time limit ended the warm-up.
    pub(crate) fn summary(&self) -> String {
        let remark = if self.is_complete() {
            ""
        } else if has_plateau(&self.rates) {
            " (time limit; plateau, but still compiling)"
        } else {
            " (time limit; no plateau)"
        };
        format!("{:.0} s{remark}", self.seconds)
    }
}

/// True if the last window of `rates` is hardly faster than the window before it.
pub(crate) fn has_plateau(rates: &[f64]) -> bool {
    let mut medians = window_medians(rates);
    let (Some(last), Some(previous)) = (medians.next(), medians.next()) else { return false };
    last > 0.0 && last <= previous * (1.0 + PLATEAU_RISE_MAX)
}

/// The median of each full window, the newest first. One outlier hardly changes a median.
fn window_medians(samples: &[f64]) -> impl Iterator<Item = f64> {
    samples.rchunks_exact(WINDOW_SAMPLES).filter_map(|window| median(window.to_vec()))
}

/// The CPU time of the JVMs' compiler threads. Linux cuts names such as `C2 CompilerThread0`.
fn jit_seconds(pids: &[u32]) -> f64 {
    let threads = pids.iter().flat_map(|pid| cpu_seconds_of_threads(*pid).into_values());
    threads.filter(|(name, _)| name.contains("CompilerThre")).map(|(_, seconds)| seconds).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_rate_is_a_plateau_in_spite_of_noise() {
        assert!(has_plateau(&[10.0, 50.0, 100.0, 94.0, 105.0, 99.0, 103.0, 96.0, 98.0, 150.0]));
    }

    #[test]
    fn a_slow_rise_is_no_plateau_even_after_a_pause() {
        assert!(!has_plateau(&[100.0, 102.0, 104.0, 106.0, 108.0, 110.0, 112.0, 20.0]));
    }

    #[test]
    fn a_plateau_needs_two_windows_with_messages() {
        assert!(!has_plateau(&[100.0; 7]));
        assert!(!has_plateau(&[0.0; 8]));
    }

    #[test]
    fn the_summary_says_if_the_time_limit_ended_the_warm_up() {
        let summary = |count, jit_cpu| {
            WarmUp { seconds: 40.0, rates: vec![1.0; count], jit_cpu: vec![jit_cpu; count] }
                .summary()
        };
        assert_eq!(summary(8, 0.01), "40 s");
        assert_eq!(summary(8, 0.4), "40 s (time limit; plateau, but still compiling)");
        assert_eq!(summary(4, 0.01), "40 s (time limit; no plateau)");
    }
}
