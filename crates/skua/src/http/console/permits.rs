//! Shares the console between its visitors, so that slow requests of one do not stop the others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};

use skua_admin::console::Account;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::sync::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of requests that call the cluster at the same time, in all and of one visitor. Others wait.
const CONCURRENT_CALLS_MAX: usize = 12;
const CALLS_PER_USER_MAX: usize = 4;
const KNOWN_USERS_MAX: usize = 256;

pub(crate) struct CallPermits {
    all: Arc<Semaphore>,
    own: Mutex<HashMap<QuotaOwner, Weak<Semaphore>>>,
    /// The accounts that a broker accepted last. All other visitors count by their address,
    /// because anybody can claim a name.
    known: Mutex<Vec<Account>>,
}

impl Default for CallPermits {
    fn default() -> Self {
        let all = Arc::new(Semaphore::new(CONCURRENT_CALLS_MAX));
        Self { all, own: Mutex::default(), known: Mutex::default() }
    }
}

impl CallPermits {
    /// Waits for a place. It is free again when the result is dropped.
    pub(crate) async fn take(
        &self,
        account: Option<&Account>,
        ip: IpAddr,
    ) -> [Option<OwnedSemaphorePermit>; 2] {
        let own = self.of(account, ip);
        // The semaphores are never closed.
        [own.acquire_owned().await.ok(), self.all.clone().acquire_owned().await.ok()]
    }

    fn of(&self, account: Option<&Account>, ip: IpAddr) -> Arc<Semaphore> {
        let holder = match account {
            Some(of) if lock(&self.known).contains(of) => QuotaOwner::User(of.user.as_str().into()),
            _ => QuotaOwner::at(ip),
        };
        let mut own = lock(&self.own);
        own.retain(|_, permits| permits.strong_count() > 0);
        let permits = own.get(&holder).and_then(Weak::upgrade);
        let permits = permits.unwrap_or_else(|| Arc::new(Semaphore::new(CALLS_PER_USER_MAX)));
        own.insert(holder, Arc::downgrade(&permits));
        permits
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
