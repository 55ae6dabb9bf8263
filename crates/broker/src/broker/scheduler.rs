//! Plans the work that follows a change of the tables: saving, logging and registering.

use skua_protocol::Millis;
use skua_protocol::service::BoxFuture;
use skua_store::Store;

use crate::clock::BrokerClock;
use crate::role::RoleState;
use crate::runtime::{BrokerRuntime, ScheduledTaskKind};
use crate::settings::LiveSettings;
use crate::tables::MetadataTables;

/// How long changes are collected if no answer waits for them.
pub(crate) const LINGER_MS: i64 = 50;
/// The files of topics, groups and users wait for one millisecond per this many entries.
const SAVED_ENTRIES_PER_MS: usize = 10;
/// The files of offsets and ordered pops wait for one millisecond per this many bytes.
const SAVED_BYTES_PER_MS: u64 = 100;
/// About the length of an ordered pop in its file.
const ORDER_INFO_BYTES: u64 = 100;

/// Sets the times at which changed tables are saved, logged and registered.
#[derive(Clone, Copy)]
pub(crate) struct MetadataScheduler<'a> {
    pub(super) tables: &'a MetadataTables,
    pub(super) store: &'a Store,
    pub(super) settings: &'a LiveSettings,
    pub(super) clock: &'a BrokerClock,
    pub(super) runtime: &'a dyn BrokerRuntime,
}

impl MetadataScheduler<'_> {
    pub(crate) fn wake_for_clients(&self, now: Millis) {
        let in_ms = match self.settings.load().broker.queue_stuck_millis {
            0 => crate::client::SCAN_INTERVAL_MS,
            limit_ms => super::stuck::scan_every_ms(limit_ms),
        };
        self.clock.wake_at(ScheduledTaskKind::Upkeep, now.plus(in_ms));
    }

    /// Offsets have changed. The log gets them soon, and the file after a pause.
    #[inline]
    pub(crate) fn wake_to_save_offsets(&self, now: Millis) {
        self.wake_to_log_tables(now);
        if self.clock.save_offsets.at().is_none() {
            let at = now.plus(self.save_pause_ms());
            self.clock.save_offsets.set(at);
            self.clock.wake_at(ScheduledTaskKind::Upkeep, at);
        }
    }

    /// `flushConsumerOffsetInterval`, or longer for large tables, because the log has each change.
    fn save_pause_ms(&self) -> i64 {
        let bytes =
            self.tables.offsets.text_len() + self.tables.orders.count() as u64 * ORDER_INFO_BYTES;
        let interval_ms = self.settings.load().broker.flush_consumer_offset_interval;
        i64::from(interval_ms).max((bytes / SAVED_BYTES_PER_MS) as i64)
    }

    /// Writes table changes to the log soon, even if no answer waits for them.
    #[inline]
    pub(crate) fn wake_to_log_tables(&self, now: Millis) {
        if self.clock.log_tables.at().is_none() {
            let at = now.plus(LINGER_MS);
            self.clock.log_tables.set(at);
            self.clock.wake_at(ScheduledTaskKind::Tables, at);
        }
    }

    /// Writes the files of changed topics and groups soon, because RocketMQ would have written them.
    pub(crate) fn wake_to_export(&self, now: Millis) {
        if self.clock.export_tables.at().is_none() {
            let at = now.plus(self.export_pause_ms());
            self.clock.export_tables.set(at);
            self.clock.wake_at(ScheduledTaskKind::Upkeep, at);
        }
    }

    /// Large tables are written less often, so that the cost of a change does not grow with them.
    fn export_pause_ms(&self) -> i64 {
        let entries =
            self.tables.topics.count() + self.tables.groups.count() + self.tables.users.count();
        (entries / SAVED_ENTRIES_PER_MS) as i64
    }

    /// Writes those files if that is due. Returns when to call this again.
    pub(super) fn export_due(&self, now: Millis) -> Option<Millis> {
        self.clock.export_tables.at()?;
        self.clock.export_tables.run_due(self.export_pause_ms(), now, || {
            if let Err(error) = self.tables.export_definitions(self.store) {
                skua_coverage::error!(%error, "topics and groups are only in the commit log for now");
                self.wake_to_save_offsets(now);
            }
        })
    }

    /// Registers the changed topics soon. The future ends when that is done; callers need not wait
    /// for it.
    pub(crate) fn register_topics(&self) -> BoxFuture<()> {
        self.wake_to_log_tables(self.clock.now());
        self.runtime.register()
    }

    /// Tells the name servers soon if the users have a new version.
    pub(crate) fn register_users(&self) {
        if self.tables.users.take_new_version() {
            drop(self.runtime.register());
        }
    }

    /// Registers all topics again, because something about the whole broker has changed.
    pub(crate) fn register_all(&self) -> BoxFuture<()> {
        self.tables.topics.mark_all_unregistered();
        self.runtime.register()
    }

    /// Writes the offsets if that is due. Returns when to call this again.
    pub(super) fn save_offsets_due(&self, role: &RoleState, now: Millis) -> Option<Millis> {
        self.clock.save_offsets.run_due(self.save_pause_ms(), now, || {
            if let Err(error) = self.tables.save_consumed(self.store, role, now) {
                skua_coverage::error!(%error, "consumer offsets not saved");
                self.wake_to_save_offsets(now);
            }
        })
    }
}
