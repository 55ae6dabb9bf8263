//! The state of a broker as its replication needs it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use skua_config::Settings;
use skua_protocol::{Millis, PhysicalOffset};

use super::Broker;
use super::slave::SlaveLinkStatus;
use crate::clock::Sleep;
use crate::error::RequestError;
use crate::lite;
use crate::replication::{Admission, Wait};
use crate::runtime::SlaveProgress;

impl Broker {
    /// True if this master refuses changes, because another broker may be the master by now.
    pub(crate) fn lacks_lease(&self) -> bool {
        self.check_lease().is_err() && self.is_master()
    }

    /// The fence: fails if an election or a restore may have replaced this master.
    #[inline]
    pub(crate) fn check_lease(&self) -> Result<(), RequestError> {
        self.replication.admit(self, Admission::Change)?;
        self.tiered
            .as_ref()
            .map_or(Ok(()), |it| it.check_lease().map_err(RequestError::BackupBehind))
    }

    /// Whether no newer master exists. The wait has no time limit.
    pub(crate) fn confirm_master(&self) -> Wait<bool> {
        let epoch = self.metadata_log().led_epoch();
        epoch.map_or(Wait::Ready(false), |epoch| self.replication.confirm(epoch))
    }

    /// The time limit of an answer, `ms` milliseconds from now.
    pub fn deadline(&self, ms: i64) -> Sleep {
        self.clock.sleep(ms)
    }

    /// Wakes the consumers, because they may now get the withheld messages of these topics.
    pub fn messages_released(&self, topics: &BTreeSet<String>) {
        for queue in topics.iter().filter(|topic| lite::is_queue(topic)) {
            self.lite_topics().lite_arrived(queue, self.clock.now());
        }
        if !topics.is_empty() {
            self.waiting.wake_all();
        }
    }

    /// The names of all topics, including the system's.
    pub fn topic_names(&self) -> Vec<String> {
        self.tables.topics.all().iter().map(|topic| topic.name.to_string()).collect()
    }

    /// Whether this is a slave without a live master.
    pub fn lacks_master(&self) -> bool {
        self.slave().lacks_master()
    }

    /// Notes a change of the link to the master.
    pub fn set_slave_view(&self, view: SlaveLinkStatus) {
        self.slave().set_view(view, &*self.runtime);
    }

    /// A slave that is being filled asks its master for the offsets of groups, until it has applied the
    /// records that it has at the end of that time.
    pub fn set_filling(&self, is_filling: bool) {
        use std::sync::atomic::Ordering::SeqCst;
        if self.slave_state.is_filling.load(SeqCst) != is_filling {
            self.metadata_log().follow_up_to(crate::tables::records_in(&self.store));
            self.slave_state.is_filling.store(is_filling, SeqCst);
        }
    }

    /// Handles new progress of a slave, or the end of its link.
    pub fn slaves_changed(&self) {
        if self.replication.update_high_watermark(self) {
            self.store.dispatch_inline();
        }
    }

    /// A slave that was empty gets the log from `start` on.
    pub fn slave_begins_at(&self, start: PhysicalOffset) {
        self.metadata_log().want_snapshot_from(start);
    }

    /// This broker took over from another master. Its slaves will connect by `until`, a monotonic time.
    pub fn await_slaves(&self, until: Millis) {
        self.slave_state.grace_until.store(until.0, Ordering::Relaxed);
    }

    /// True while the slaves of a new master have time to connect.
    pub fn awaits_slaves(&self) -> bool {
        self.clock.monotonic(self.clock.now()).0
            < self.slave_state.grace_until.load(Ordering::Relaxed)
    }

    /// The slaves of this master, and the slaves that were refused because their log differs.
    pub fn slaves(&self) -> (Vec<SlaveProgress>, Vec<(IpAddr, String)>) {
        self.runtime.slaves(self.store.appended())
    }

    /// The link to the master, if this broker is a slave.
    pub fn link_to_master(&self) -> Option<SlaveLinkStatus> {
        self.role.is_slave().then(|| self.slave_state.view())
    }

    /// The settings as they are now.
    pub fn current_settings(&self) -> Arc<Settings> {
        self.settings().clone()
    }
}

#[cfg(test)]
mod tests;
