//! Tells a name server which brokers have the newest users.
//!
//! A replica that does not copy the log still has the old passwords and rules. So each broker reports the
//! version of its users, and a name server believes only the highest version of each broker name.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use skua_protocol::Command;
use skua_protocol::request::USERS_VERSION_FIELD;
use skua_protocol::service::ConnectionId;

/// The last report of each connected broker. Names are kept as hashes, because the sender chooses their length.
#[derive(Default)]
pub(super) struct UserVersions {
    reports: HashMap<ConnectionId, VersionReport>,
    hasher: RandomState,
}

struct VersionReport {
    addr: u64,
    /// The cluster and the broker name.
    name: u64,
    version: i64,
}

impl UserVersions {
    /// Keeps the version in a broker's request. The caller has checked that the brokers' account has signed it.
    pub(super) fn record(&mut self, connection: ConnectionId, request: &Command) {
        let field = |name| request.fields.get(name).unwrap_or_default();
        let Ok(version) = field(USERS_VERSION_FIELD).parse() else { return };
        let report = VersionReport {
            addr: self.hasher.hash_one(field("brokerAddr")),
            name: self.hasher.hash_one((field("clusterName"), field("brokerName"))),
            version,
        };
        // A broker that has come back can have a lower version, and its old connection may still be open.
        self.reports.retain(|_, old| old.addr != report.addr);
        self.reports.insert(connection, report);
    }

    pub(super) fn closed(&mut self, connection: ConnectionId) {
        self.reports.remove(&connection);
    }

    /// Whether the broker at `addr` may decide about the signature of a user.
    pub(super) fn is_believed(&self, addr: &str) -> bool {
        let addr = self.hasher.hash_one(addr);
        let all = || self.reports.values();
        let is_newest = |own: &VersionReport| {
            all().all(|other| other.name != own.name || other.version <= own.version)
        };
        // Brokers of Skua 0.3.0 report nothing.
        self.reports.is_empty() || all().any(|report| report.addr == addr && is_newest(report))
    }
}

#[cfg(test)]
mod tests {
    use skua_protocol::RequestCode;

    use super::*;

    #[test]
    fn only_the_newest_users_of_a_name_are_believed() {
        let mut versions = UserVersions::default();
        assert!(versions.is_believed("old"));
        let reports = [("new", "a", "9"), ("old", "a", "8"), ("other", "b", "1")];
        for (id, (addr, name, version)) in (0..).zip(reports) {
            let fields =
                [("brokerAddr", addr), ("brokerName", name), (USERS_VERSION_FIELD, version)];
            let fields = fields.into_iter().collect();
            let request = Command::raw_request(RequestCode::QueryDataVersion, fields);
            versions.record(ConnectionId(id), &request);
        }
        let believed = ["new", "old", "other", "alias"].map(|it| versions.is_believed(it));
        assert_eq!(believed, [true, false, true, false]);
        versions.closed(ConnectionId(0));
        assert!(versions.is_believed("old"));
    }
}
