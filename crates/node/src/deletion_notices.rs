//! Tells replicas of deleted topics through the name servers.
//!
//! A replica without a link to its master still serves consumers. If it lacks the deletion of a
//! topic, it gives them offsets of the old topic, and they skip messages of a new one with that name.
//! So the master records its [`RecentDeletions`] at the name servers, and the other brokers read them.
//!
//! An idle replica that sees its master does not ask. Its next read waits for one answer instead.

use std::sync::Arc;
use std::time::Duration;

use skua_broker::RecentDeletions;
use skua_protocol::names::DELETED_TOPICS_KEY;

use crate::name_server_entry::NameServerEntry;
use crate::parts::NodeParts;

/// How often a broker that is not the master asks for deletions.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A replica stops asking after this time without a read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a master waits for its group to confirm that it still leads.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct DeletionNotices {
    parts: Arc<NodeParts>,
    entry: NameServerEntry,
}

impl DeletionNotices {
    pub(crate) fn new(parts: Arc<NodeParts>) -> Self {
        let (client, namesrvs) = (parts.client.clone(), parts.name_servers.clone());
        let entry =
            NameServerEntry::new(DELETED_TOPICS_KEY, client, namesrvs, &parts.settings.broker);
        Self { parts, entry }
    }

    /// Records the master's deletions at one name server. Each registration does this after a deletion,
    /// so the name server has the deletion before the creation of a new topic is answered.
    /// Returns true if the name server has the deletions.
    pub(crate) async fn announce(&self, namesrv: &str, mut own: RecentDeletions) -> bool {
        let NodeParts { runtime, broker, store, .. } = &*self.parts;
        let Some(old) = self.entry.value_at(namesrv).await else { return false };
        // A refilled broker does not know the oldest deletions, so those stay. All others that it lacks
        // were lost with an earlier master, or belong to another installation.
        own.merge(old.as_deref().unwrap_or_default(), store.min_physical_offset().0);
        let new = own.encode();
        own.merge(old.as_deref().unwrap_or_default(), u64::MAX);
        let only_adds = own.encode() == new;
        if new == old.unwrap_or_else(|| RecentDeletions::default().encode()) {
            return true;
        }
        // A master that was replaced must not remove the deletions of its successor.
        // An addition removes none, so it must not fail while the controllers elect their leader.
        let confirmed = runtime.timeout(CONFIRM_TIMEOUT, broker.confirm_lead()).await;
        confirmed.unwrap_or_else(|_| only_adds && broker.leads())
            && self.entry.put(namesrv, &new).await
    }

    /// Reads what the master has announced.
    pub(crate) async fn ask(&self) {
        let mut announced = RecentDeletions::default();
        if !self.parts.broker.leads() {
            let values = self.entry.read().await.values;
            values.iter().for_each(|value| announced.merge(value, u64::MAX));
        }
        self.parts.broker.note_announced_deletions(announced);
    }

    /// Asks again and again, while clients read here or the master is away. Never ends.
    pub(crate) async fn poll_forever(self) {
        let NodeParts { runtime, broker, .. } = &*self.parts;
        let (reads, mut last, mut logged) = (broker.replica_reads(), None, None);
        let mut needed_at = runtime.instant();
        loop {
            if runtime.elapsed(needed_at) < IDLE_TIMEOUT {
                runtime.sleep(POLL_INTERVAL).await;
            } else {
                // The name servers may be gone, too, when the consumers of a lost master come.
                while runtime.timeout(POLL_INTERVAL, reads.suspend()).await.is_err()
                    && !broker.lacks_master()
                {}
            }
            // A new master takes a lost deletion back, and the doctor must not go on reporting it.
            if reads.take() || broker.lacks_master() || broker.missed_deletions().is_some() {
                needed_at = runtime.instant();
            }
            self.ask().await;
            let missed = broker.missed_deletions();
            // A healthy replica can hear of a deletion a moment before its record arrives.
            if std::mem::replace(&mut last, missed.clone()) != missed || missed == logged {
                continue;
            }
            logged = missed;
            let Some(topics) = &logged else { continue };
            skua_coverage::warn!(
                topics,
                "the master has deleted these topics, but this broker has not copied that yet. So it \
                 does not serve their consumers. If that master is gone for good, make another broker \
                 the master. Or run `{}` and restart this broker",
                self.entry.how_to_remove()
            );
        }
    }
}
