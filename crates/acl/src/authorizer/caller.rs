//! Access control for gRPC clients. A client signs the time of its call, and the gRPC endpoint makes the
//! broker's requests for it. The endpoint checks the signature once, and then the rights for each
//! request. No field of a request says that this was done, so no connection can pretend it.
//!
//! A proxy has no users. It sends the client's signature on, and the broker checks both here.

use std::net::IpAddr;

use skua_protocol::{Command, Millis};

use super::{AuthError, Authorizer, Principal};
use crate::acl_table::UserType;
use crate::forwarded::{self, RequiredAuth, SignatureAge};
use crate::plain;
use crate::sign::{ACCESS_KEY, PasswordId, SIGNATURE_FIELD, SigningKey};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// Clients write the time as `20261223T061500Z`. Some write their local time, so it may be most of a day
/// away.
const CLOCK_SKEW_SECONDS_MAX: i64 = 15 * 3600;

fn is_time_of_call(text: &str, now: Millis) -> bool {
    let seconds = time_of_call(text).map(|time| time.as_second() - now.0.div_euclid(1000));
    seconds.is_some_and(|apart| apart.abs() <= CLOCK_SKEW_SECONDS_MAX)
}

fn time_of_call(text: &str) -> Option<Timestamp> {
    // The Rust client writes RFC 3339. The parser would also accept any text in brackets after it.
    if text.as_bytes().get(4) == Some(&b'-') && !text.contains('[') {
        return text.parse().ok();
    }
    let text = text.strip_suffix('Z').unwrap_or(text);
    let is_digit =
        |(at, byte): (usize, u8)| if at == 8 { byte == b'T' } else { byte.is_ascii_digit() };
    if text.len() != 15 || !text.bytes().enumerate().all(is_digit) {
        return None;
    }
    let time = DateTime::strptime("%Y%m%dT%H%M%S", text);
    time.and_then(|time| TimeZone::UTC.to_timestamp(time)).ok()
}

impl Authorizer {
    /// Checks that the user has signed `text`, the time of a call from `from`. If some requests need no
    /// user, [`admit_caller`](Self::admit_caller) decides about callers without a name.
    pub fn check_caller(
        &self,
        name: Option<&str>,
        text: &str,
        signature: &str,
        age: SignatureAge,
        from: IpAddr,
        now: Millis,
    ) -> Result<(), AuthError> {
        self.note_time(now);
        let checked = self.authenticate_caller(name, text, signature, age, from, now);
        self.tolerate(checked.map(drop), name, from)
    }

    /// Returns the password that has signed.
    fn authenticate_caller(
        &self,
        name: Option<&str>,
        text: &str,
        signature: &str,
        age: SignatureAge,
        from: IpAddr,
        now: Millis,
    ) -> Result<Option<PasswordId>, AuthError> {
        let Some(name) = name else {
            let is_known = || self.plain.load().white.iter().any(|white| white.contain(from));
            if self.rules.plain && !is_known() {
                return Err(plain::PlainAclError::NoAccessKey.into());
            }
            let needs_name =
                self.rules.authentication && self.rules.authentication_white.0.is_empty();
            return if needs_name { Err(AuthError::Unnamed) } else { Ok(None) };
        };
        // The same key signs requests of the remoting protocol, which must not count here.
        let is_valid = match age {
            SignatureAge::Recent => is_time_of_call(text, now),
            SignatureAge::Any => time_of_call(text).is_some(),
        };
        if !is_valid {
            return Err(AuthError::CallTime(text.chars().take(32).collect()));
        }
        // Unknown names get the same answer as known ones, after the same time.
        if self.rules.plain {
            let lists = self.plain.load();
            let account = lists.accounts.get(name);
            let key = account.map_or(&self.nobody, |account| account.key());
            if !key.verify_text(text, signature) || account.is_none() {
                return Err(plain::PlainAclError::Signature(name.to_owned()).into());
            }
            let is_admin = account.is_some_and(|account| account.admin);
            if self.rules.bound_only && is_admin {
                return Err(AuthError::NotBound(name.to_owned()));
            }
        }
        if !self.rules.authentication {
            return Ok(self.plain.load().accounts.get(name).map(|account| account.key().id));
        }
        let acl_table = self.acl_table.load();
        let verify = |key: &SigningKey| key.verify_text(text, signature).then_some(());
        let (user, key, ()) = self.verify(&acl_table, (name, from, now), verify)?;
        self.signer(user)?;
        // The signature covers only the time, not the request or the server.
        if self.rules.bound_only && user.kind == UserType::Super {
            return Err(AuthError::NotBound(name.to_owned()));
        }
        Ok(Some(key.id))
    }

    /// Accepts or refuses a request that a proxy makes for a gRPC client. The proxy has proved that it has
    /// the brokers' account. `text` is what the client has signed.
    pub(super) fn admit_proxied(
        &self,
        request: &mut Command,
        text: &str,
        from: IpAddr,
        now: Millis,
    ) -> Result<Principal, AuthError> {
        let demand = forwarded::unwrap(request);
        let signature = request.fields.remove(SIGNATURE_FIELD).unwrap_or_default();
        let name = request.fields.get(ACCESS_KEY);
        let age = forwarded::signature_age(request);
        let password = self.authenticate_caller(name, text, &signature, age, from, now)?;
        self.authorize_caller(name, request, from)?;
        // The white lists of this broker make no exception from a proxy's demand.
        let rules = &self.rules;
        if demand.is_some() && rules.authentication && name.is_none() {
            return Err(AuthError::Unnamed);
        }
        let is_white = rules.authorization && rules.authorization_white.0.contains(&request.code);
        if demand == Some(RequiredAuth::Authorization) && is_white {
            self.authorize(request, from)?;
        }
        Ok(Principal { password, ..Principal::OTHER })
    }

    /// Returns true if this broker makes the checks that a proxy demands.
    pub fn meets(&self, demand: RequiredAuth) -> bool {
        let rules = &self.rules;
        let has_rights = rules.authorization || demand == RequiredAuth::Authentication;
        !rules.report_only && (rules.plain || rules.authentication && has_rights)
    }

    /// Checks that an authenticated gRPC client may send `request`.
    pub fn admit_caller(
        &self,
        name: Option<&str>,
        request: &Command,
        from: IpAddr,
    ) -> Result<(), AuthError> {
        self.tolerate(self.authorize_caller(name, request, from), name, from)
    }

    fn authorize_caller(
        &self,
        name: Option<&str>,
        request: &Command,
        from: IpAddr,
    ) -> Result<(), AuthError> {
        let rules = &self.rules;
        let mut request = request.clone();
        request.fields.remove(ACCESS_KEY);
        if let Some(name) = name {
            request.fields.set(ACCESS_KEY, name);
        }
        if rules.plain {
            let lists = self.plain.load();
            if let Some(account) = name.and_then(|name| lists.accounts.get(name)) {
                let signature = account.key().sign(&request);
                request.fields.set(SIGNATURE_FIELD, signature);
            }
            lists.check(&request, from, &rules.cluster)?;
        }
        let asks_who = !rules.authentication_white.0.contains(&request.code);
        if rules.authentication && asks_who && name.is_none() {
            return Err(AuthError::Unnamed);
        }
        self.check_brokers_account(&request)?;
        if rules.authorization && !rules.authorization_white.0.contains(&request.code) {
            self.authorize(&request, from)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_of_today_is_the_time_of_a_call() {
        // 2026-12-23 06:15:00 UTC
        let now = Millis(1_798_006_500_000);
        let time = |text| is_time_of_call(text, now);
        assert!(time("20261223T061500Z") && time("20261223T061500"), "as clients write it");
        assert!(time("20261223T201500Z") && time("20261222T181500Z"), "other time zones");
        assert!(
            time("2026-12-23T06:15:00.084854251Z") && time("2026-12-23T14:15:00+08:00"),
            "Rust"
        );
        assert!(!time("2026-12-22T06:15:00Z") && !time("2026-12-23T06:15:00Z[a=b]"));
        assert!(!time("20261222T061500Z"), "yesterday");
        for text in ["", "skua1 1 2 3", "20261223T0615001", "20261323T061500Z", "+0261223T061500Z"]
        {
            assert!(!time(text), "{text}");
        }
    }
}
