//! Limits the time for which the requests of one user hold the lock of the lite clients. Dispatch and the
//! threads of all connections need that lock, too.

use std::collections::HashMap;

use skua_protocol::Millis;
use skua_protocol::quota::QuotaOwner;

/// A user may hold the lock for one part in this many.
const DUTY_CYCLE_DIVISOR: i64 = 10;
/// A user saves the time of this period, so all its clients can subscribe at once after a failover.
const BURST_WINDOW_MS: i64 = 20_000;

/// A token bucket for each user. All times are monotonic.
#[derive(Default)]
pub(crate) struct LockTimeLimiter {
    /// When the bucket of each user is full again.
    full_at: HashMap<QuotaOwner, Millis>,
}

impl LockTimeLimiter {
    /// The milliseconds for which the user must still wait, if any.
    pub(crate) fn wait_ms(&self, user: &QuotaOwner, now: Millis) -> Option<i64> {
        Some(self.full_at.get(user)?.since(now) - BURST_WINDOW_MS).filter(|ms| *ms > 0)
    }

    /// The user has held the lock from `start` until `now`.
    pub(crate) fn record(&mut self, user: &QuotaOwner, start: Millis, now: Millis) {
        if now > start {
            self.full_at.retain(|_, at| *at > start);
            let full_at = self.full_at.entry(user.clone()).or_insert(start);
            *full_at = full_at.plus(now.since(start) * DUTY_CYCLE_DIVISOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_gets_a_burst_and_then_a_tenth_of_the_time() {
        let [eve, bob] = ["eve", "bob"].map(|name| QuotaOwner::User(name.into()));
        let (mut limiter, mut held) = (LockTimeLimiter::default(), 0);
        for now in (0..100_000).step_by(100).map(Millis) {
            if limiter.wait_ms(&eve, now).is_none() {
                limiter.record(&eve, now, now.plus(100));
                held += 100;
            }
            assert_eq!(limiter.wait_ms(&bob, now), None);
        }
        assert_eq!(held, 12_000);
    }
}
