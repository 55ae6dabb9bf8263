//! Shares the console between its visitors, so that slow requests of one do not stop the others.

use std::net::IpAddr;
use std::sync::Mutex;

use skua_admin::console::Account;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::sync::lock;
use skua_remoting::{FairPermit, FairSemaphore};

/// Maximum number of requests that call the cluster at the same time, in all and of one visitor. Others wait.
const CONCURRENT_CALLS_MAX: usize = 12;
const CALLS_PER_USER_MAX: usize = 4;
const KNOWN_USERS_MAX: usize = 256;

pub(crate) struct CallPermits {
    calls: FairSemaphore,
    /// The accounts that a broker accepted last. All other visitors count by their address,
    /// because anybody can claim a name.
    known: Mutex<Vec<Account>>,
}

impl Default for CallPermits {
    fn default() -> Self {
        let calls = FairSemaphore::new(CONCURRENT_CALLS_MAX, CALLS_PER_USER_MAX);
        Self { calls, known: Mutex::default() }
    }
}

impl CallPermits {
    /// Waits for a place. `is_proved` means that the login proxy has named the account.
    pub(crate) async fn take(
        &self,
        account: Option<&Account>,
        is_proved: bool,
        ip: IpAddr,
    ) -> FairPermit {
        let holder = match account {
            Some(of) if is_proved || lock(&self.known).contains(of) => {
                QuotaOwner::User(of.user.as_str().into())
            }
            _ => QuotaOwner::at(ip),
        };
        self.calls.acquire(holder).await
    }

    /// Notes whether a broker accepted an account.
    pub(crate) fn note(&self, account: &Account, accepted: bool) {
        let mut known = lock(&self.known);
        known.retain(|other| other != account);
        if accepted {
            known.insert(0, account.clone());
            known.truncate(KNOWN_USERS_MAX);
        }
    }
}
