//! The rows of the README's table, and the raw results of one run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::machine::Machine;
use crate::metrics::Run;
use crate::warm_up::WarmUp;

/// Each producer has its own connection and waits for each acknowledgement, like an application
/// that calls `send`. Many requests on few connections would share system calls.
pub(super) const PRODUCERS: u32 = 32;

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Metric {
    Send,
    ReplicatedSend,
    GrpcSend,
    Consume,
    Latency,
    Memory,
    Startup,
    Failover,
}

impl Metric {
    pub(super) const ALL: [Self; 8] = [
        Self::Send,
        Self::ReplicatedSend,
        Self::GrpcSend,
        Self::Consume,
        Self::Latency,
        Self::Memory,
        Self::Startup,
        Self::Failover,
    ];

    pub(super) fn is_rate(self) -> bool {
        matches!(self, Self::Send | Self::ReplicatedSend | Self::GrpcSend | Self::Consume)
    }

    /// Messages per second, MiB or milliseconds.
    pub(super) fn value(self, run: &Run) -> f64 {
        match self {
            _ if self.is_rate() => run.per_second,
            Self::Latency => run.p50_ms,
            _ => run.value.unwrap_or_default(),
        }
    }
}

/// All rounds of one row.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Comparison {
    pub java: Vec<Run>,
    pub skua: Vec<Run>,
    pub java_warm_up: Option<WarmUp>,
}

/// The content of `readme.json`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Results {
    pub machine: Machine,
    pub rows: BTreeMap<Metric, Comparison>,
}
