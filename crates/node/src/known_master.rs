//! Follows the address of this broker's master.

use std::sync::Arc;

use skua_broker::{Broker, MasterAddresses};

/// The master that a link copies from.
#[derive(Clone)]
pub(crate) struct KnownMaster {
    /// `None` if the master never changes.
    broker: Option<Arc<Broker>>,
    seen: MasterAddresses,
}

impl KnownMaster {
    /// The master in the broker's `Leadership`.
    pub(crate) fn of(broker: Arc<Broker>) -> Self {
        Self { broker: Some(broker), seen: MasterAddresses::default() }
    }

    pub(crate) fn fixed(addresses: MasterAddresses) -> Self {
        Self { broker: None, seen: addresses }
    }

    /// The present addresses.
    pub(crate) fn get(&self) -> MasterAddresses {
        let published = self.broker.as_ref().map(|broker| broker.leadership().master.clone());
        published.unwrap_or_else(|| self.seen.clone())
    }

    /// Like [`get`](Self::get), but [`changed`](Self::changed) then waits for other addresses.
    pub(crate) fn refresh(&mut self) -> &MasterAddresses {
        self.seen = self.get();
        &self.seen
    }

    /// Returns when the addresses differ from those of its last call, or of `refresh`.
    pub(crate) async fn changed(&mut self) {
        let Some(broker) = &self.broker else { return std::future::pending().await };
        loop {
            let changed = broker.role_changed();
            let leadership = broker.leadership();
            if leadership.master != self.seen {
                self.seen.clone_from(&leadership.master);
                return;
            }
            changed.await;
        }
    }
}
