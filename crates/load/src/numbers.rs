//! Seconds of the command line, and random numbers.

use std::time::Duration;

/// Reads an option with seconds, such as `0.5` or `10s`.
pub(crate) fn parse_seconds(text: &str) -> Result<f64, String> {
    match text.trim_end_matches('s').parse::<f64>() {
        Ok(seconds) if (0.0..=86_400.0).contains(&seconds) => Ok(seconds),
        _ => Err("not a number of seconds from 0 to 86400".to_owned()),
    }
}

/// The options of the command line have seconds as numbers from 0 to 86,400.
pub(crate) fn seconds(given: f64) -> Duration {
    Duration::from_secs_f64(given)
}

/// The next number of a simple pseudorandom sequence (Knuth's constants). The upper bits are the
/// good ones.
pub(crate) fn random(state: &mut u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    *state
}
