//! The settings of a running broker. Operators may change them at any time.

use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, Guard};
use skua_config::{ConfigRequester, Properties, Settings};
use skua_protocol::Millis;
use skua_protocol::body::DataVersion;
use skua_protocol::sync::lock;
use skua_store::Store;

use crate::cold_data;
use crate::error::SettingsError;
use crate::group_table::AutoCreateGroups;
use crate::retention::retention_rules;

pub(crate) struct LiveSettings {
    current: ArcSwap<Settings>,
    version: Mutex<DataVersion>,
}

impl LiveSettings {
    pub(crate) fn new(settings: Arc<Settings>, now: Millis) -> Self {
        Self { current: ArcSwap::from(settings), version: Mutex::new(DataVersion::new(now)) }
    }

    #[inline]
    pub(crate) fn load(&self) -> Guard<Arc<Settings>> {
        self.current.load()
    }

    /// Whether all connections with one client id are one consumer. That holds behind a balancer,
    /// because a consumer reaches a new master through it, and still at the address of the former slave.
    pub(crate) fn merges_connections(&self) -> bool {
        self.load().broker.external_master_addr.as_ref().is_some_and(|addr| !addr.is_empty())
    }

    /// Replaces the settings without saving them. `change` may run more than once.
    pub(crate) fn replace_with(&self, change: impl FnMut(&Arc<Settings>) -> Settings) {
        self.current.rcu(change);
    }

    pub(crate) fn version(&self) -> DataVersion {
        *lock(&self.version)
    }

    /// Sets new values of configuration keys after `save` has succeeded. If one is wrong, none changes.
    pub(crate) fn update(
        &self,
        changes: &Properties,
        by: ConfigRequester,
        store: &Store,
        save: impl FnOnce(&Settings) -> std::io::Result<()>,
        now: Millis,
    ) -> Result<(), SettingsError> {
        let mut version = lock(&self.version);
        let settings = self.current.load().updated(changes, by)?;
        save(&settings)?;
        store.set_retention(retention_rules(&settings.store));
        store.set_read_ahead(settings.store.data_read_ahead_enable);
        self.current.store(Arc::new(settings));
        version.bump(now);
        Ok(())
    }

    pub(crate) fn set(&self, settings: Settings) {
        self.current.store(Arc::new(settings));
    }

    pub(crate) fn auto_create_groups(&self) -> AutoCreateGroups {
        let settings = self.load();
        AutoCreateGroups {
            users: settings.broker.auto_create_subscription_group,
            systems: settings.broker.enable_create_sys_group,
        }
    }

    pub(crate) fn cold_rules(&self) -> cold_data::ColdDataOptions {
        let settings = self.load();
        cold_data::ColdDataOptions {
            enabled: settings.store.cold_data_flow_control_enable,
            group_bytes: settings.broker.cg_cold_read_threshold,
            all_bytes: settings.broker.global_cold_read_threshold,
            adaptive: settings.broker.cold_ctr_strategy_enable,
            by_control_loop: settings.broker.use_pid_cold_ctr_strategy,
        }
    }

    /// Whether clients are notified when the members of their group change.
    pub(crate) fn notifies_clients(&self) -> bool {
        self.load().broker.notify_consumer_ids_changed_enable
    }

    /// How long the filters of a group are kept after the group has ended. Only bit maps need
    /// them then.
    pub(crate) fn dead_filters_ms(&self) -> i64 {
        let settings = &self.load().broker;
        if settings.enable_calc_filter_bit_map { settings.filter_data_clean_time_span } else { 0 }
    }
}
