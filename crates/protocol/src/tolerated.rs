//! The clients that a server accepts now, and will refuse after the next step of a change: an old
//! password, no TLS, or a missing right. An operator looks at them before that step.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use crate::Millis;
use crate::body::ProxyAccess;
use crate::sync::lock;

/// Each address has its own share, so that one client cannot hide the others.
const CLIENTS_MAX: usize = 1024;
const USES_PER_CLIENT_MAX: usize = 16;
/// A use without a connection is forgotten after this time.
const USE_TTL_MS: i64 = 24 * 3_600_000;
/// Without room, a use makes way for a new one after this time.
const IDLE_MS_MIN: i64 = 120_000;
/// Longer texts are cut.
const TEXT_LEN_MAX: usize = 200;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Tolerance {
    SecondaryPassword,
    /// A connection without TLS to a server that has a certificate.
    PlainText,
    /// A connection without a certificate to a server that checks certificates.
    NoCertificate,
    /// The certificate of a client or of a called server, while several authorities are trusted. The detail names its authority.
    Authority,
    /// Access control only reports. The detail is its refusal.
    #[default]
    #[serde(other)]
    WouldBeRefused,
}

/// The uses of one kind by one user and address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ToleratedUse {
    pub client: String,
    /// The connections that are still open.
    pub connections: usize,
    pub count: u64,
    pub detail: String,
    pub kind: Tolerance,
    /// The time since the last use began.
    pub last_millis: i64,
    /// Empty if there is none. The signature may be wrong.
    pub user: String,
}

/// The answer to [`GetAccessReport`](crate::request::GetAccessReport).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AccessReport {
    /// `off`, `reports` or `on`. A name server says `learned` if it has no account in its file, and
    /// believes the first broker that has shown one. A proxy says `as brokers` if it demands no checks.
    pub access_control: String,
    /// The authority of the server's own certificate.
    pub authority: Option<String>,
    /// The numbers in `clusterKeyFile`.
    pub cluster_keys: Vec<u32>,
    /// The uses that were left out since the start, because the table was full.
    pub left_out: u64,
    /// The proxies that report to this broker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxies: Vec<ProxyAccess>,
    /// The users that have two passwords.
    pub secondary_passwords: Vec<String>,
    /// The value of `tls.server.mode`.
    pub tls: String,
    /// How a broker's log has the users.
    pub users_in_log: Option<UsersInLog>,
    /// See [`USERS_VERSION_FIELD`](crate::request::USERS_VERSION_FIELD).
    pub users_version: i64,
    pub uses: Vec<ToleratedUse>,
}

impl AccessReport {
    /// Keeps only the facts that a proxy has.
    #[must_use]
    pub fn of_proxy(self) -> Self {
        let Self { access_control, authority, left_out, tls, uses, .. } = self;
        Self { access_control, authority, left_out, tls, uses, ..Self::default() }
    }
}

/// How the users are protected in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UsersInLog {
    /// The log does not have them, because there is no key.
    Missing,
    /// Skua 0.3.0 has encrypted them with the passwords in the configuration.
    ByPasswords,
    /// Each of these keys opens all users.
    ByKeys(Vec<u32>),
    /// This broker has none of these keys.
    Unreadable(Vec<u32>),
}

struct UseSeries {
    used: ToleratedUse,
    last: Millis,
    /// Each open connection has a clone.
    open: Arc<()>,
}

impl UseSeries {
    fn is_idle(&self, ms: i64, now: Millis) -> bool {
        Arc::strong_count(&self.open) == 1 && now.since(self.last).saturating_abs() > ms
    }
}

#[derive(Default)]
struct UsesByClient {
    clients: HashMap<IpAddr, Vec<UseSeries>>,
    left_out: u64,
    /// When idle clients were last removed to make room.
    cleaned_at: Millis,
}

/// The tolerated uses of one part of a server. It needs at most about 10 MB.
#[derive(Default)]
pub struct ToleratedUses(Mutex<UsesByClient>);

impl ToleratedUses {
    /// Notes a use. A connection keeps the result while it is open. The result is `None` without room.
    #[cold]
    pub fn record(
        &self,
        kind: Tolerance,
        client: IpAddr,
        (user, detail): (&str, &str),
        now: Millis,
    ) -> Option<Arc<()>> {
        let [user, detail] = [user, detail].map(|it| {
            &it[..(0..=TEXT_LEN_MAX).rfind(|end| it.is_char_boundary(*end)).unwrap_or(0)]
        });
        let client = client.to_canonical();
        let UsesByClient { clients, left_out, cleaned_at } = &mut *lock(&self.0);
        if clients.len() >= CLIENTS_MAX && now.since(*cleaned_at).saturating_abs() >= 1000 {
            *cleaned_at = now;
            clients.retain(|_, all| all.iter().any(|it| !it.is_idle(IDLE_MS_MIN, now)));
        }
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(&client) {
            *left_out += 1;
            return None;
        }
        let all = clients.entry(client).or_default();
        let is_same = |it: &&mut UseSeries| {
            (it.used.kind, &*it.used.user, &*it.used.detail) == (kind, user, detail)
        };
        if let Some(series) = all.iter_mut().find(is_same) {
            (series.last, series.used.count) = (now, series.used.count + 1);
            return Some(series.open.clone());
        }
        if all.len() >= USES_PER_CLIENT_MAX {
            all.retain(|it| !it.is_idle(IDLE_MS_MIN, now));
        }
        if all.len() >= USES_PER_CLIENT_MAX {
            *left_out += 1;
            return None;
        }
        let (client, user, detail) = (client.to_string(), user.to_owned(), detail.to_owned());
        let used = ToleratedUse { client, count: 1, detail, kind, user, ..<_>::default() };
        let open = Arc::new(());
        all.push(UseSeries { used, last: now, open: open.clone() });
        Some(open)
    }

    /// Adds the uses of the last day to a report.
    pub fn add_to(&self, report: &mut AccessReport, now: Millis) {
        let UsesByClient { clients, left_out, .. } = &mut *lock(&self.0);
        report.left_out += *left_out;
        clients.retain(|_, all| {
            all.retain(|it| !it.is_idle(USE_TTL_MS, now));
            report.uses.extend(all.iter().map(|it| ToleratedUse {
                connections: Arc::strong_count(&it.open) - 1,
                last_millis: now.since(it.last).max(0),
                ..it.used.clone()
            }));
            !all.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(uses: &ToleratedUses, ms: i64) -> AccessReport {
        let mut report = AccessReport::default();
        uses.add_to(&mut report, Millis(ms));
        report
    }

    #[test]
    fn an_open_connection_is_never_forgotten() {
        let uses = ToleratedUses::default();
        let open = uses.record(Tolerance::PlainText, [10, 0, 0, 1].into(), ("", ""), Millis(0));
        assert_eq!(report(&uses, 2 * USE_TTL_MS).uses[0].connections, 1);
        drop(open);
        assert_eq!(report(&uses, 2 * USE_TTL_MS).uses, []);
    }

    #[test]
    fn a_flood_hides_no_other_address_and_is_counted() {
        let (uses, kind) = (ToleratedUses::default(), Tolerance::WouldBeRefused);
        for nth in 0..100 {
            let user = format!("{nth}{}", "é".repeat(1000));
            uses.record(kind, [10, 0, 0, 1].into(), (&user, ""), Millis(0));
        }
        uses.record(kind, [10, 0, 0, 2].into(), ("ann", ""), Millis(0));
        let report = report(&uses, 0);
        assert!(report.uses.iter().any(|it| it.user == "ann"));
        assert_eq!((report.uses.len(), report.left_out), (17, 84));
    }
}
