//! A semaphore that one user cannot keep for itself.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use skua_protocol::quota::QuotaOwner;
use skua_protocol::sync::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;

/// Each owner first waits for one of its own permits, and only then for one of the shared ones. So
/// the shared queue has few requests of each owner, however many it makes.
pub struct FairSemaphore {
    shared: Arc<Semaphore>,
    permits_per_owner: usize,
    by_owner: Mutex<HashMap<QuotaOwner, Weak<Semaphore>>>,
}

/// The permit is free again when this is dropped.
pub struct FairPermit {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl FairSemaphore {
    pub fn new(permits: usize, permits_per_owner: usize) -> Self {
        assert!((1..=permits).contains(&permits_per_owner));
        let shared = Arc::new(Semaphore::new(permits));
        Self { shared, permits_per_owner, by_owner: Mutex::default() }
    }

    pub fn acquire(&self, owner: QuotaOwner) -> impl Future<Output = FairPermit> + Send + use<> {
        let (own, shared) = (self.semaphore_of(owner), self.shared.clone());
        // The semaphores are never closed.
        async {
            FairPermit {
                _permits: [own.acquire_owned().await.ok(), shared.acquire_owned().await.ok()],
            }
        }
    }

    /// Runs `work` on a blocking thread, with a permit. A caller that is no longer polled, because its
    /// client does not read, keeps only a permit of its owner.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        owner: QuotaOwner,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let (own, shared) = (self.semaphore_of(owner).acquire_owned().await, self.shared.clone());
        let task = async move {
            let _permits = (own, shared.acquire_owned().await);
            tokio::task::spawn_blocking(work).await
        };
        tokio::spawn(task).await?
    }

    fn semaphore_of(&self, owner: QuotaOwner) -> Arc<Semaphore> {
        let mut by_owner = lock(&self.by_owner);
        if let Some(own) = by_owner.get(&owner).and_then(Weak::upgrade) {
            return own;
        }
        // Only a full table is searched, so a new owner costs little on average.
        if by_owner.len() == by_owner.capacity() {
            by_owner.retain(|_, own| own.strong_count() > 0);
            let active = by_owner.len();
            by_owner.reserve(active);
        }
        let own = Arc::new(Semaphore::new(self.permits_per_owner));
        by_owner.insert(owner, Arc::downgrade(&own));
        own
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn owner(number: u32) -> QuotaOwner {
        QuotaOwner::at(number.to_be_bytes().into())
    }

    #[test]
    fn an_owner_with_many_requests_leaves_a_permit_for_others() {
        let semaphore = FairSemaphore::new(3, 2);
        let mut many = Vec::from_iter((0..100).map(|_| semaphore.acquire(owner(1)).boxed()));
        let held = Vec::from_iter(many.iter_mut().filter_map(|it| it.now_or_never()));
        assert_eq!(held.len(), 2);

        let second = semaphore.acquire(owner(2)).now_or_never();
        assert!(second.is_some());
        let mut third = semaphore.acquire(owner(3)).boxed();
        assert!((&mut third).now_or_never().is_none());
        drop(held);
        assert!(third.now_or_never().is_some(), "it comes before the 98 older requests");
    }

    #[tokio::test]
    async fn callers_that_are_not_polled_stop_no_other_owner() {
        let semaphore = FairSemaphore::new(1, 1);
        let mut frozen = [1, 1, 2, 2].map(|it| semaphore.run_blocking(owner(it), || ()).boxed());
        assert!(frozen.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(semaphore.run_blocking(owner(3), || ()).await.is_ok());
    }

    #[test]
    fn owners_without_requests_are_forgotten() {
        let semaphore = FairSemaphore::new(1, 1);
        for number in 0..10_000 {
            assert!(semaphore.acquire(owner(number)).now_or_never().is_some());
        }
        assert!(lock(&semaphore.by_owner).capacity() < 100);
    }
}
