//! The facts of a proxy for the tools. No name server lists proxies, so a broker keeps their reports.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::AuditEntry;
use crate::refusals::Refusal;
use crate::tolerated::AccessReport;

/// The body of [`ReportProxy`](crate::request::ReportProxy).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProxyReport {
    pub access: AccessReport,
    /// The new entries for the audit log of the broker.
    pub audited: Vec<AuditEntry>,
    /// The value of `proxyName`.
    pub name: String,
    /// The port for clients.
    pub port: u16,
    pub refusals: Vec<Refusal>,
}

impl ProxyReport {
    /// The time between two reports.
    pub const INTERVAL_MS: i64 = 5000;
    /// The most items in each list of a report.
    pub const ITEMS_MAX: usize = 256;
    /// The most bytes of its JSON.
    pub const LEN_MAX: usize = 256 << 10;
}

/// The last [`AccessReport`] of a proxy, as a broker passes it on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProxyAccess {
    pub address: SocketAddr,
    /// The time since the report came.
    pub age_millis: i64,
    pub name: String,
    pub report: AccessReport,
}
