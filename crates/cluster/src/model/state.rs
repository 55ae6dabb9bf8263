//! The state of one broker, as it tells it.

use std::collections::{BTreeMap, BTreeSet};

use skua_protocol::Millis;
use skua_protocol::body::{
    AbandonedTransactions, HaRuntimeInfo, PERM_READ, PERM_WRITE, RaftStatus, RetentionState,
    TieredState,
};
use skua_protocol::names::{self, MASTER_ID};

use super::Software;
use crate::client::ClusterClient;
use crate::failure::AdminError;
use crate::survey::BrokerKey;

pub(crate) const PERM_READ_WRITE: i32 = PERM_READ | PERM_WRITE;

/// A server's clock, compared with the clock of this machine.
#[derive(Clone, Copy, Debug)]
pub struct ClockSkew {
    pub ahead_ms: i64,
    /// The error of `ahead_ms` is at most this large.
    pub error_ms: i64,
}

/// The state of a broker. Only a survey fills more than `runtime` and `config`. It leaves a field empty if
/// the answer is missing.
#[derive(Clone, Debug, Default)]
pub struct BrokerState {
    /// The time of this machine at half of the wait for `runtime`.
    pub asked_at: Millis,
    pub clock: Option<ClockSkew>,
    pub runtime: BTreeMap<String, String>,
    pub config: BTreeMap<String, String>,
    pub ha: Option<HaRuntimeInfo>,
    /// The group that elects its master, as this member sees it. Only Skua tells this.
    pub raft: Option<RaftStatus>,
    /// Users and access rules, each as a text. `None` if there are none, or without the right.
    pub access: Option<BTreeSet<String>>,
    /// Bytes per second by which the log grows, if the broker does not tell its retention.
    pub growth: Option<f64>,
    /// The few metrics that are not in `runtime`.
    pub metrics: BTreeMap<String, f64>,
    /// The reasons if the broker is not ready, from `runtime` or from `/ready`.
    pub not_ready: Vec<String>,
}

impl BrokerState {
    pub async fn read(cluster: &ClusterClient, addr: &str) -> Result<Self, AdminError> {
        let runtime = cluster.runtime(addr).await?;
        Ok(Self { runtime, config: cluster.broker_config(addr).await?, ..Self::default() })
    }

    pub(crate) fn software(&self) -> Software {
        Software::of(&self.runtime)
    }

    pub fn number(&self, key: &str) -> Option<f64> {
        self.runtime.get(key)?.trim().parse().ok()
    }

    pub fn setting(&self, key: &str) -> Option<&str> {
        self.config.get(key).map(String::as_str)
    }

    pub(crate) fn is_set(&self, key: &str, value: &str) -> bool {
        self.setting(key).is_some_and(|given| given.eq_ignore_ascii_case(value))
    }

    pub fn is_on(&self, key: &str) -> bool {
        self.is_set(key, "true")
    }

    /// Whether the broker says that it is a master. RocketMQ 4 tells that only in its configuration.
    pub fn is_master(&self) -> bool {
        match self.runtime.get("brokerActive") {
            Some(active) => active == "true",
            None => self.setting("brokerRole").is_some_and(|role| role != "SLAVE"),
        }
    }

    /// The start time of the broker's process, as a text.
    pub(crate) fn boot_time(&self) -> Option<&String> {
        self.runtime.get("bootTimestamp")
    }

    /// True if the broker says that it has this name and id now.
    pub(crate) fn claims(&self, key: &BrokerKey) -> bool {
        let is_configured = self.setting("brokerId") == Some(&key.id.to_string());
        // An elected master may have another id in its settings.
        let has_id = match &self.ha {
            Some(ha) if ha.master => key.id == MASTER_ID,
            Some(_) => key.id != MASTER_ID && is_configured,
            None => is_configured,
        };
        has_id && self.setting("brokerName") == Some(&key.name)
    }

    /// True if the broker is in a Raft group.
    pub fn elects(&self) -> bool {
        self.is_on("enableDLegerCommitLog")
    }

    pub fn has_controller(&self) -> bool {
        self.is_on("enableControllerMode")
    }

    pub(crate) fn is_skua(&self) -> bool {
        self.software().is_skua()
    }

    /// `Skua 0.3.0` or `RocketMQ 5.5.0`.
    pub fn version(&self) -> Option<String> {
        match self.runtime.get(names::SKUA_VERSION) {
            Some(version) => Some(format!("Skua {version}")),
            None => self.runtime.get("brokerVersionDesc").map(|version| {
                format!("RocketMQ {}", version.trim_start_matches('V').replace('_', "."))
            }),
        }
    }

    /// The value of `brokerPermission`. An unknown value counts as reading and writing.
    pub(crate) fn configured_permission(&self) -> i32 {
        self.setting("brokerPermission").and_then(|it| it.parse().ok()).unwrap_or(PERM_READ_WRITE)
    }

    /// The bits of `brokerPermission` that a drain leaves.
    pub fn permission(&self) -> i32 {
        let effective = self.runtime.get(names::PERMISSION_KEY).and_then(|it| it.parse().ok());
        effective.unwrap_or_else(|| self.configured_permission())
    }

    /// Whether the marker of a drain closes this broker. RocketMQ and Skua 0.3.0 need keys in their files.
    pub(crate) fn obeys_drain_marker(&self) -> bool {
        self.runtime.contains_key(names::PERMISSION_KEY)
    }

    /// The milliseconds since a send last failed, by reason.
    pub(crate) fn failed_sends(&self) -> BTreeMap<String, i64> {
        let told = self.runtime.get(names::FAILED_SENDS_KEY);
        told.and_then(|told| serde_json::from_str(told).ok()).unwrap_or_default()
    }

    pub fn given_up(&self) -> Option<AbandonedTransactions> {
        serde_json::from_str(self.runtime.get(names::ABANDONED_TRANSACTIONS_KEY)?).ok()
    }

    /// `tieredStoreUrl` without its options, because each broker may have its own way to the bucket. It is
    /// empty without an object store, and `None` if the settings are unknown.
    pub fn object_store(&self) -> Option<&str> {
        let url = self.setting("tieredStoreUrl").unwrap_or_default();
        let (bucket, _) = url.split_once('?').unwrap_or((url, ""));
        (!self.config.is_empty()).then(|| bucket.trim_end_matches('/'))
    }

    /// `None` if the broker has no object store.
    pub(crate) fn tiered(&self) -> Option<TieredState> {
        serde_json::from_str(self.runtime.get(names::TIERED_STATE_KEY)?).ok()
    }

    /// The use of the disk with its limits. If the broker does not tell them, they come from its
    /// settings and from `growth`.
    pub fn retention(&self) -> Option<RetentionState> {
        if let Some(told) = self.runtime.get(names::RETENTION_STATE_KEY) {
            return serde_json::from_str(told).ok();
        }
        let used = self.number("commitLogDiskRatio").filter(|ratio| *ratio >= 0.0)? * 100.0;
        let limit = |key, usual| self.setting(key).and_then(|it| it.parse().ok()).unwrap_or(usual);
        let refused: u8 = limit("diskSpaceWarningLevelRatio", 90).min(90);
        let early = Some(limit("diskSpaceCleanForciblyRatio", 85).min(85))
            .filter(|_| !self.is_set("cleanFileForciblyEnable", "false"));
        let seconds_until = |percent: u8| {
            let total = total_bytes(self.runtime.get("commitLogDirCapacity")?)?;
            let left = total * (f64::from(percent) - used).max(0.0) / 100.0;
            self.growth.filter(|rate| *rate > 0.0).map(|rate| (left / rate) as u64)
        };
        Some(RetentionState {
            used_percent: Some(used.round() as u8),
            expired_above_percent: limit("diskMaxUsedSpaceRatio", 75),
            early_above_percent: early,
            refused_above_percent: refused,
            deletes_early: early.is_some_and(|early| used > early.into()),
            refuses_sends: used > refused.into(),
            bytes_per_second: self.growth.unwrap_or(0.0) as u64,
            early_in_seconds: early.and_then(seconds_until),
            refused_in_seconds: seconds_until(refused),
            ..RetentionState::default()
        })
    }
}

/// Reads `Total : 252.0 GiB, Free : 236.4 GiB.`
fn total_bytes(text: &str) -> Option<f64> {
    let text = text.strip_prefix("Total : ")?.split(',').next()?;
    let (number, unit) = text.split_once(' ')?;
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = units.iter().position(|known| *known == unit)?;
    Some(number.parse::<f64>().ok()? * 1024_f64.powi(i32::try_from(power).ok()?))
}
