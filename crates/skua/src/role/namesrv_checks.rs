//! Shares a name server's questions to brokers between those who send changes: who signed this?
//!
//! Each question takes time at a broker. Accounts that were right lately have places of their own, so that
//! wrong signatures do not keep them from their work. All others wait in line, each address with a part of the
//! bytes that may wait.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};

use skua_protocol::Millis;
use skua_protocol::memory::MemoryBudget;
use skua_protocol::quota::{QuotaOwner, may_take};
use skua_protocol::sync::lock;
use skua_remoting::{FairPermit, FairSemaphore};

/// Questions at the same time: for accounts that were right lately, and as many for all others.
const CONCURRENT_CHECKS_MAX: usize = 16;
const CHECKS_PER_ADDRESS_MAX: usize = 12;
/// Bytes of the changes that wait for a question or its answer, if the process has much memory.
const WAITING_BYTES_MAX: u64 = 64 << 20;
/// The memory that a change needs besides its frame.
const REQUEST_OVERHEAD_BYTES: u64 = 64 << 10;
/// How long an account counts as right. Brokers register at least once in a minute.
const VERIFIED_ACCOUNT_TTL_MS: i64 = 3_600_000;
/// Accounts that are remembered.
const VERIFIED_ACCOUNTS_MAX: usize = 10_000;

/// The account that a change names, and the address that the change came from.
pub(crate) type SenderKey = (IpAddr, String);

pub(crate) struct AuthCheckLimiter {
    bytes_max: u64,
    of_known: FairSemaphore,
    of_others: FairSemaphore,
    state: Mutex<LimiterState>,
}

#[derive(Default)]
struct LimiterState {
    waiting: HashMap<QuotaOwner, u64>,
    waiting_bytes: u64,
    right: HashMap<SenderKey, Millis>,
}

impl AuthCheckLimiter {
    pub(crate) fn new(budget: MemoryBudget) -> Self {
        let bytes_max = WAITING_BYTES_MAX.min(budget.long_requests() as u64);
        let [of_known, of_others] =
            [(); 2].map(|()| FairSemaphore::new(CONCURRENT_CHECKS_MAX, CHECKS_PER_ADDRESS_MAX));
        Self { bytes_max, of_known, of_others, state: Mutex::default() }
    }
}

/// The turn of a change.
pub(crate) struct AuthCheckPermit<'a> {
    _asks: FairPermit,
    _waits: WaitingBytesGuard<'a>,
}

/// The bytes of a change that waits.
struct WaitingBytesGuard<'a> {
    checks: &'a AuthCheckLimiter,
    holder: QuotaOwner,
    bytes: u64,
}

impl Drop for WaitingBytesGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.checks.state();
        state.waiting_bytes -= self.bytes;
        if let Some(own) = state.waiting.get_mut(&self.holder) {
            *own -= self.bytes;
            if *own == 0 {
                state.waiting.remove(&self.holder);
            }
        }
    }
}

impl AuthCheckLimiter {
    fn state(&self) -> MutexGuard<'_, LimiterState> {
        lock(&self.state)
    }

    fn wait(&self, from: IpAddr, len: usize) -> Result<WaitingBytesGuard<'_>, String> {
        let (holder, bytes) = (QuotaOwner::at(from), len as u64 + REQUEST_OVERHEAD_BYTES);
        let mut state = self.state();
        let (all, own) = (state.waiting_bytes, state.waiting.get(&holder).copied().unwrap_or(0));
        if !may_take(self.bytes_max, all, own) {
            return Err(format!(
                "changes with {all} bytes wait for a check, {own} of them from this address, and the limit is \
                 {}",
                self.bytes_max
            ));
        }
        state.waiting_bytes += bytes;
        *state.waiting.entry(holder.clone()).or_default() += bytes;
        Ok(WaitingBytesGuard { checks: self, holder, bytes })
    }

    /// Waits until brokers may be asked about a change of `len` bytes.
    ///
    /// # Errors
    /// If too many bytes wait already.
    pub(crate) async fn turn(
        &self,
        sender: &SenderKey,
        len: usize,
        now: Millis,
    ) -> Result<AuthCheckPermit<'_>, String> {
        let waits = self.wait(sender.0, len)?;
        let is_known = {
            let state = self.state();
            state.right.get(sender).is_some_and(|at| now.since(*at).abs() < VERIFIED_ACCOUNT_TTL_MS)
        };
        let places = if is_known { &self.of_known } else { &self.of_others };
        let asks = places.acquire(QuotaOwner::at(sender.0)).await;
        Ok(AuthCheckPermit { _asks: asks, _waits: waits })
    }

    /// A broker has answered about the sender's signature.
    pub(crate) fn answered(&self, sender: SenderKey, is_right: bool, now: Millis) {
        let mut state = self.state();
        if !is_right {
            state.right.remove(&sender);
            return;
        }
        if state.right.len() >= VERIFIED_ACCOUNTS_MAX {
            state.right.retain(|_, at| now.since(*at).abs() < VERIFIED_ACCOUNT_TTL_MS);
        }
        if state.right.len() < VERIFIED_ACCOUNTS_MAX || state.right.contains_key(&sender) {
            state.right.insert(sender, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const NOW: Millis = Millis(1_700_000_000_000);

    fn sender(last: u8, user: &str) -> SenderKey {
        ([10, 0, 0, last].into(), user.to_owned())
    }

    #[test]
    fn accounts_that_were_right_do_not_wait_for_strangers() {
        let checks = AuthCheckLimiter::new(MemoryBudget::UNLIMITED);
        let turn = |sender| checks.turn(sender, 100, NOW).now_or_never();
        let (admin, stranger, elsewhere) =
            (sender(1, "admin"), sender(1, "other"), sender(2, "other"));
        checks.answered(admin.clone(), true, NOW);
        let turns: Vec<_> = (0..CHECKS_PER_ADDRESS_MAX).map(|_| turn(&stranger)).collect();
        assert!(turns.iter().all(|turn| matches!(turn, Some(Ok(_)))));
        assert!(turn(&stranger).is_none(), "it waits");
        assert!(matches!(turn(&elsewhere), Some(Ok(_))));
        assert!(matches!(turn(&admin), Some(Ok(_))));
        checks.answered(admin.clone(), false, NOW);
        assert!(turn(&admin).is_none());
        drop(turns);
        assert!(matches!(turn(&admin), Some(Ok(_))));
        assert_eq!(checks.state().waiting_bytes, 0);
    }

    #[test]
    fn an_address_leaves_room_for_changes_of_others() {
        let checks = AuthCheckLimiter::new(MemoryBudget::UNLIMITED);
        let mut waiting = Vec::new();
        while let Ok(one) = checks.wait(sender(1, "").0, 1 << 20) {
            waiting.push(one);
        }
        assert!((40..64).contains(&waiting.len()), "{}", waiting.len());
        assert!(checks.wait(sender(2, "").0, 1 << 20).is_ok());
    }
}
