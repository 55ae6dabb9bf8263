//! Keeps the last report of each proxy, so that tools get the facts of proxies from the brokers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;

use skua_protocol::body::{AuditEntry, ProxyAccess, ProxyReport};
use skua_protocol::refusals::Refusal;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, json, names};

use crate::error::RequestError;

/// A proxy that has sent no report for this time has stopped, or reports to another broker.
const REPORT_TTL_MS: i64 = 4 * ProxyReport::INTERVAL_MS;
/// Bytes of a report, or of an item in its lists, without its texts.
const ITEM_BYTES: usize = 256;

/// By the address and the name of the proxy.
#[derive(Default)]
pub(crate) struct ProxyReports(Mutex<BTreeMap<(SocketAddr, String), KeptReport>>);

struct KeptReport {
    report: ProxyReport,
    bytes: usize,
    received: Millis,
}

impl ProxyReports {
    /// Replaces the report of the proxy at `from`, if all reports then fit into `bytes_max`. Returns
    /// its entries for the audit log. `now` is monotonic, as in the other methods.
    pub(crate) fn put(
        &self,
        from: IpAddr,
        body: &[u8],
        bytes_max: usize,
        now: Millis,
    ) -> Result<Vec<AuditEntry>, RequestError> {
        let no_room = |bytes: usize| {
            RequestError::Other(format!(
                "the reports of proxies would need {bytes} bytes, and this broker has {bytes_max} for them"
            ))
        };
        if body.len() > bytes_max {
            return Err(no_room(body.len()));
        }
        let ProxyReport { access, audited, name, port, refusals } = json::from_slice(body)?;
        // A proxy has no users and no keys, so it sends none of the other lists.
        let access = access.of_proxy();
        let bytes = body.len() + ITEM_BYTES * (1 + refusals.capacity() + access.uses.capacity());
        let key = (SocketAddr::new(from.to_canonical(), port), names::shown(&name));
        let mut all = lock(&self.0);
        all.retain(|other, it| *other != key && now.since(it.received) <= REPORT_TTL_MS);
        let total = bytes + all.values().map(|it| it.bytes).sum::<usize>();
        if total > bytes_max {
            return Err(no_room(total));
        }
        let report =
            ProxyReport { access, audited: Vec::new(), name: key.1.clone(), port, refusals };
        all.insert(key, KeptReport { report, bytes, received: now });
        Ok(audited)
    }

    /// The refusals of all proxies.
    pub(crate) fn refusals(&self, now: Millis) -> Vec<Refusal> {
        let all = self.map(now, |address, report, age_ms| {
            Vec::from_iter(report.refusals.iter().map(|it| Refusal {
                last_millis: it.last_millis.saturating_add(age_ms),
                proxy: Some(address.to_string()),
                ..it.clone()
            }))
        });
        all.concat()
    }

    pub(crate) fn access(&self, now: Millis) -> Vec<ProxyAccess> {
        self.map(now, |address, report, age_millis| {
            let (name, report) = (report.name.clone(), report.access.clone());
            ProxyAccess { address, age_millis, name, report }
        })
    }

    /// Calls `each` with the address, the report and its age.
    fn map<T>(&self, now: Millis, each: impl Fn(SocketAddr, &ProxyReport, i64) -> T) -> Vec<T> {
        let mut all = lock(&self.0);
        all.retain(|_, it| now.since(it.received) <= REPORT_TTL_MS);
        all.iter().map(|((at, _), it)| each(*at, &it.report, now.since(it.received))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(reports: &ProxyReports, port: u16, ms: i64) -> Result<(), RequestError> {
        let refusals = [0, 60_000].map(|last_millis| Refusal { last_millis, ..<_>::default() });
        let report = ProxyReport { port, refusals: refusals.into(), ..<_>::default() };
        reports.put([10, 0, 0, 1].into(), &json::to_vec(&report), 16 << 10, Millis(ms)).map(drop)
    }

    #[test]
    fn a_report_replaces_the_last_one_and_ends_with_its_proxy() {
        let reports = ProxyReports::default();
        for ms in [0, 5000] {
            put(&reports, 8081, ms).expect("there is room");
        }
        let ages = reports.refusals(Millis(6000)).into_iter().map(|it| it.last_millis);
        assert!(ages.eq([1000, 61_000]));
        assert_eq!(reports.access(Millis(5001 + REPORT_TTL_MS)), []);
    }

    #[test]
    fn reports_have_a_bound_and_known_proxies_keep_their_places() {
        let reports = ProxyReports::default();
        let kept = (0..1000).filter(|port| put(&reports, *port, 0).is_ok()).count();
        assert!((2..20).contains(&kept), "{kept}");
        assert!(put(&reports, 0, 1000).is_ok() && put(&reports, 999, 1000).is_err());
        assert!(put(&reports, 999, 1 + REPORT_TTL_MS).is_ok());
    }
}
