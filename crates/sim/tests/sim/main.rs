//! The tests of this crate: histories of whole brokers.

mod directed;
mod drain;
mod identity;
mod marks;
mod planted;
mod regressions;
mod same_seed;
mod seeds;
