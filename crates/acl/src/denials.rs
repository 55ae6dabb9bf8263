//! Counts the refusals of access control, and collects them for the audit log.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use skua_protocol::body::AuditEntry;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::refusals::ConnectionFault;
use skua_protocol::sync::lock;
use skua_protocol::{Millis, names};

use crate::AuthCheckKind;

/// The most log lines about refusals per second. Further refusals are only counted.
const DENIAL_LOGS_PER_SECOND: u64 = 5;
/// The audit log gets this many different refusals in a minute. Each address has its own share, so that
/// a flood from one address hides no other.
const AUDITED_CLIENTS_MAX: usize = 128;
const AUDITED_PER_CLIENT_MAX: usize = 16;
const AUDITED_PER_PROXY_MAX: usize = 256;
const LEFT_OUT_ACTION: &str = "refuse further requests";

/// Refusals since the start, and how many of them were not logged.
#[derive(Debug, Default)]
pub struct DenialCounts {
    pub authentication: AtomicU64,
    pub authorization: AtomicU64,
    /// The refusals of both checks that were about sends.
    pub sends: AtomicU64,
    second: AtomicI64,
    in_second: AtomicU64,
    unlogged: AtomicU64,
    audited: Mutex<AuditedRefusals>,
}

/// The refusals of one minute.
#[derive(Debug, Default)]
struct AuditedRefusals {
    minute: i64,
    /// The user, the request and the reason, by client.
    seen: HashMap<QuotaOwner, HashSet<[String; 3]>>,
    /// The refusals that have no entry, because they were repeated or had no room.
    left_out: u64,
    unsaved: Vec<AuditEntry>,
}

impl AuditedRefusals {
    fn begin_minute(&mut self, now: Millis) {
        if std::mem::replace(&mut self.minute, now.0 / 60_000) == self.minute {
            return;
        }
        self.seen.clear();
        // The disk may be stalled.
        if self.left_out > 0 && self.has_room() {
            let new = format!("count={}", std::mem::take(&mut self.left_out));
            let action = LEFT_OUT_ACTION.to_owned();
            self.unsaved.push(AuditEntry { time: now.0, action, new, ..<_>::default() });
        }
    }

    /// Returns true if the refusal is new, and `client` has had fewer than `own_max`. Else counts it.
    fn admit(&mut self, client: QuotaOwner, own_max: usize, texts: &[String; 3]) -> bool {
        let has_place = self.seen.len() < AUDITED_CLIENTS_MAX;
        let has_room =
            self.has_room() && self.seen.get(&client).map_or(has_place, |own| own.len() < own_max);
        let is_admitted = has_room && self.seen.entry(client).or_default().insert(texts.clone());
        self.left_out += u64::from(!is_admitted);
        is_admitted
    }

    fn has_room(&self) -> bool {
        self.unsaved.len() < AUDITED_CLIENTS_MAX * AUDITED_PER_CLIENT_MAX
    }
}

impl DenialCounts {
    /// Notes for the audit log that `user` was refused a `request`. The user is not proved.
    pub fn audit(
        &self,
        from: SocketAddr,
        user: Option<&str>,
        request: &str,
        why: &str,
        now: Millis,
    ) {
        let audited = &mut *lock(&self.audited);
        audited.begin_minute(now);
        let texts = [user.unwrap_or_default(), request, why].map(names::shown);
        if !audited.admit(QuotaOwner::at(from.ip()), AUDITED_PER_CLIENT_MAX, &texts) {
            return;
        }
        let ([user, target, why], action) = (texts, "refuse".to_owned());
        let (time, address, new) = (now.0, from.to_string(), format!("reason={why}"));
        audited.unsaved.push(AuditEntry {
            time,
            user,
            address,
            action,
            target,
            new,
            old: <_>::default(),
        });
    }

    /// Notes a refused connection for the audit log, if its peer has failed to prove itself. `code` and
    /// `why` are those of its [`RefusedRequest`](skua_protocol::refusals::RefusedRequest).
    pub fn audit_connection(&self, from: Option<IpAddr>, code: &str, why: &str, now: Millis) {
        let is_unproved =
            [ConnectionFault::Tls, ConnectionFault::Account].iter().any(|it| it.name() == code);
        if let Some(from) = from.filter(|_| is_unproved) {
            self.audit((from, 0).into(), None, "connection", why, now);
        }
    }

    /// Takes over the entries that the proxy at `proxy` has made. That proxy has given each client its share.
    pub fn audit_for_proxy(&self, proxy: IpAddr, entries: Vec<AuditEntry>, now: Millis) {
        let audited = &mut *lock(&self.audited);
        audited.begin_minute(now);
        for AuditEntry { time, address, action, new, .. } in entries {
            let action =
                if action == LEFT_OUT_ACTION { LEFT_OUT_ACTION } else { "refuse" }.to_owned();
            let texts = [time.to_string(), address, new].map(|it| names::shown(&it));
            if audited.admit(QuotaOwner::at(proxy), AUDITED_PER_PROXY_MAX, &texts) {
                let ([_, address, new], time) = (texts, time.min(now.0));
                let target = format!("connection to the proxy at {proxy}");
                audited.unsaved.push(AuditEntry {
                    time,
                    address,
                    action,
                    target,
                    new,
                    ..<_>::default()
                });
            }
        }
    }

    /// Whether [`take_audited`](Self::take_audited) would return an entry of a new refusal.
    pub fn has_audited(&self) -> bool {
        !lock(&self.audited).unsaved.is_empty()
    }

    /// The new entries for the audit log.
    pub fn take_audited(&self, now: Millis) -> Vec<AuditEntry> {
        let audited = &mut *lock(&self.audited);
        audited.begin_minute(now);
        std::mem::take(&mut audited.unsaved)
    }

    /// Counts a refusal. Returns `None` if it must not be logged, otherwise the number of refusals
    /// since the last logged one.
    pub fn count(&self, check: AuthCheckKind, now: Millis) -> Option<u64> {
        match check {
            AuthCheckKind::Authentication => &self.authentication,
            AuthCheckKind::Authorization => &self.authorization,
        }
        .fetch_add(1, Relaxed);
        let second = now.0.div_euclid(1000);
        if self.second.swap(second, Relaxed) != second {
            self.in_second.store(0, Relaxed);
        }
        if self.in_second.fetch_add(1, Relaxed) < DENIAL_LOGS_PER_SECOND {
            return Some(self.unlogged.swap(0, Relaxed));
        }
        self.unlogged.fetch_add(1, Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_is_counted_and_hides_no_other_address() {
        let denials = DenialCounts::default();
        let refuse = |host, user: &str| {
            denials.audit(([10, 0, 0, host], 1).into(), Some(user), "SEND", "no", Millis(0));
        };
        (0..1000).for_each(|nth| refuse(1, &nth.to_string()));
        (0..2).for_each(|_| refuse(2, "ann"));
        let entries = denials.take_audited(Millis(0));
        assert_eq!((entries.len(), &*entries[16].user), (17, "ann"));
        assert_eq!(denials.take_audited(Millis(60_000))[0].new, "count=985");

        let reported = (0..1000).map(|time| AuditEntry { time, ..<_>::default() });
        denials.audit_for_proxy([10, 0, 0, 3].into(), reported.collect(), Millis(60_000));
        assert_eq!(denials.take_audited(Millis(60_000)).len(), AUDITED_PER_PROXY_MAX);
    }
}
