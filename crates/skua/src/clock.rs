//! The wall clock. In a server, this module, `remoting` and `proxy` read it. The other crates get
//! the time as an argument.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use skua_protocol::Millis;

pub(crate) fn now() -> Millis {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
}

/// The value of `TZ`, if it names no time zone that this machine knows.
pub(crate) fn unknown_zone() -> Option<String> {
    let zone = std::env::var("TZ").ok().filter(|zone| !zone.is_empty() && zone != "UTC")?;
    jiff::tz::TimeZone::try_system().is_err().then_some(zone)
}

/// The hour of the day in this machine's time zone.
pub(crate) fn local_hour(at: Millis) -> u8 {
    let zone = jiff::tz::TimeZone::system();
    // No clock shows a time out of range. If one did, the hour would be 0.
    jiff::Timestamp::from_millisecond(at.0).map_or(0, |at| at.to_zoned_datetime(zone).hour() as u8)
}

/// The time as `2026-11-23#20:30:27:123` in this machine's time zone.
pub(crate) fn local_text(at: Millis) -> String {
    let zone = jiff::tz::TimeZone::system();
    let Ok(moment) = jiff::Timestamp::from_millisecond(at.0) else { return at.to_string() };
    let local = moment.to_zoned_datetime(zone);
    format!("{}:{:03}", local.strftime("%Y-%m-%d#%H:%M:%S"), local.millisecond())
}

/// The time from now until `deadline`.
pub(crate) fn until(deadline: Millis) -> Duration {
    Duration::from_millis(u64::try_from(deadline.since(now())).unwrap_or(0))
}
