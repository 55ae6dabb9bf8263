//! Makes [`Settings`] from a file, the command line and facts about the machine.

use std::collections::{BTreeMap, BTreeSet};

use super::{ConfigError, ConfigWarning, ServerRole, Settings, bad_value};
use crate::nearest::nearest;
use crate::properties::{Properties, Property};
use crate::table::{
    AuthConfig, BrokerConfig, ClientConfig, ConfigKey, ControllerConfig, KeyEffect, NamesrvConfig,
    ProxyConfig, ServerConfig, StoreConfig, TlsConfig,
};
use crate::value::{BrokerRole, ConfigValue, MetricsExporterType};
use crate::{EnvVariableError, Environment, UpdatePermission};

const COMMAND_LINE: &str = "command line";
/// Without one of these keys, a slave or a member of a group could start as a second master.
const ROLE_KEYS: [&str; 7] = [
    "enableControllerMode",
    "brokerRole",
    "brokerId",
    "enableDLegerCommitLog",
    "dLegerGroup",
    "dLegerPeers",
    "dLegerSelfId",
];

impl Settings {
    /// Loads the configuration of `role` from a file. Values in `overrides` replace those of the
    /// file.
    pub fn load(
        role: ServerRole,
        file: &Properties,
        overrides: &[(&str, &str)],
        env: &Environment,
    ) -> Result<(Self, Vec<ConfigWarning>), ConfigError> {
        let mut settings = Self::defaults(role, env);
        if !file.source.is_empty() {
            settings.source.clone_from(&file.source);
        }
        let mut warnings = Vec::new();
        for (index, entry) in file.iter().enumerate() {
            if file.iter().skip(index + 1).any(|later| later.key == entry.key) {
                let (place, key) = (file.position(entry), entry.key.clone());
                warnings.push(ConfigWarning::Repeated { place, key });
            } else {
                settings.take(file, entry, &mut warnings)?;
            }
        }
        for (key, value) in overrides {
            settings.check(key, value, COMMAND_LINE)?;
            settings.give(key, value, COMMAND_LINE)?;
        }
        match role {
            ServerRole::Broker => settings.derive_broker(&file.source, &mut warnings)?,
            // As in Java, changes are written to the file that was read.
            ServerRole::NameServer if !file.source.is_empty() => {
                settings.namesrv.config_store_path = file.source.clone();
            }
            ServerRole::NameServer | ServerRole::Controller => {}
            ServerRole::Proxy => settings.derive_proxy(&file.source)?,
        }
        if settings.has_controller() {
            settings.derive_controller(&file.source)?;
        }
        settings.check_protection(file)?;
        let mut overrule = |key, taken: String, reason| {
            if let Some(given) = settings.given(key).filter(|given| *given != taken) {
                warnings.push(ConfigWarning::Overruled {
                    key,
                    given: given.to_owned(),
                    taken,
                    reason,
                });
            }
        };
        if matches!(role, ServerRole::NameServer | ServerRole::Controller)
            && !file.source.is_empty()
        {
            let reason = "changes are written to the file of -c, as in RocketMQ";
            overrule("configStorePath", file.source.clone(), reason);
        }
        if role == ServerRole::Controller {
            let reason = "a controller has the port of its entry among the peers, as in RocketMQ";
            overrule("listenPort", settings.server.listen_port.to_string(), reason);
        }
        for exporter in [
            settings.broker.metrics_exporter_type,
            settings.proxy.metrics_exporter_type,
            settings.controller.metrics_exporter_type,
        ] {
            if matches!(exporter, MetricsExporterType::OtlpGrpc | MetricsExporterType::Log) {
                warnings.push(ConfigWarning::Overruled {
                    key: "metricsExporterType",
                    given: exporter.show().unwrap_or_default(),
                    taken: "DISABLE".into(),
                    reason: "this exporter is not built yet; /metrics on httpPort has the metrics",
                });
            }
        }
        Ok((settings, warnings))
    }

    /// The configuration of `role` before any key is read.
    pub fn defaults(role: ServerRole, env: &Environment) -> Self {
        let mut broker = BrokerConfig::new(env);
        let mut server = ServerConfig::new(env);
        let mut store = StoreConfig::new(env);
        match role {
            ServerRole::Broker => {
                (broker.listen_port, server.listen_port) = (10911, 10911);
                store.ha_listen_port = 0;
            }
            ServerRole::NameServer => server.listen_port = 9876,
            ServerRole::Proxy | ServerRole::Controller => {}
        }
        Self {
            role,
            source: "the configuration".into(),
            broker,
            server,
            client: ClientConfig::new(env),
            store,
            auth: AuthConfig::new(env),
            tls: TlsConfig::new(env),
            namesrv: NamesrvConfig::new(env),
            controller: ControllerConfig::new(env),
            proxy: ProxyConfig::new(env),
            local_proxy: None,
            format_version_max: crate::FORMAT_VERSION_MAX,
            env: env.clone(),
            given: BTreeMap::new(),
            misspelt: BTreeSet::new(),
            changed: BTreeMap::new(),
        }
    }

    /// Takes one line of the file.
    fn take(
        &mut self,
        file: &Properties,
        entry: &Property,
        warnings: &mut Vec<ConfigWarning>,
    ) -> Result<(), ConfigError> {
        let (place, key) = (file.position(entry), entry.key.clone());
        let mut name = entry.key.as_str();
        let is_tiered = name.starts_with("tiered") && self.rows(name).next().is_none()
            || entry.value.contains(".TieredMessageStore");
        if self.role == ServerRole::Broker && is_tiered {
            return Err(ConfigError::TieredStore { place, key });
        }
        if name.starts_with('{') {
            warnings.push(ConfigWarning::Json { place });
            return Ok(());
        }
        let alias = self.right_spelling(name);
        if let Some(right) = alias {
            let (place, key, right_key) = (place.clone(), key.clone(), right.to_owned());
            if file.get(right).is_some() {
                warnings.push(ConfigWarning::Shadowed { place, key, right: right_key });
                return Ok(());
            }
            if self.rows(right).any(|row| !matches!(row.effect, KeyEffect::Inert(_))) {
                let value = entry.value.clone();
                warnings.push(ConfigWarning::Misspelt { place, key, right: right_key, value });
            }
            name = right;
        }
        let mut variables = Vec::new();
        let value = self.env.expand_noting(&entry.value, |variable| variables.push(variable));
        let effects = || self.rows(name).map(|row| row.effect);
        if effects().next().is_none() {
            warnings.push(match self.class_elsewhere(name) {
                Some(class) => ConfigWarning::OtherComponent { place, key, class },
                None => self.unknown(file, entry, &value)?,
            });
            self.given.insert(name.to_owned(), value);
            return Ok(());
        }
        if is_of_brokers(self.role, name) && !self.is_default(name, &value) {
            warnings.push(ConfigWarning::OtherComponent {
                place,
                key,
                class: "broker configuration",
            });
            return Ok(());
        }
        if effects().all(|effect| effect == KeyEffect::Unset) {
            if !self.is_default(name, &value) {
                warnings.push(ConfigWarning::NotSettable { place, key });
            }
            return Ok(());
        }
        // An empty text is harmless in a key that tunes, but not in a path, a name or an account.
        let may_be_empty = self.rows(name).all(|row| row.by_request == UpdatePermission::Open);
        variables
            .retain(|variable| !(may_be_empty && matches!(variable, EnvVariableError::Empty(_))));
        if effects().any(|effect| matches!(effect, KeyEffect::Live | KeyEffect::Restart))
            && let Some(variable) = variables.into_iter().next()
        {
            return Err(ConfigError::Variable { place, key, variable });
        }
        self.check(name, &value, &place)?;
        if effects().all(|effect| matches!(effect, KeyEffect::Inert(_) | KeyEffect::Unset))
            && let Some(KeyEffect::Inert(reason)) =
                effects().find(|effect| *effect != KeyEffect::Unset)
            && !self.is_default(name, &value)
        {
            warnings.push(ConfigWarning::NoEffect {
                place: place.clone(),
                key: key.clone(),
                reason,
            });
        }
        let is_of_controllers = self.rows(name).all(|row| row.class == "ControllerConfig");
        let has_controller = self.role == ServerRole::Controller
            || file.iter().any(|of| {
                of.key == "enableControllerInNamesrv" && !self.is_default(&of.key, &of.value)
            });
        if is_of_controllers && !has_controller && !self.is_default(name, &value) {
            let class = "controller, which needs enableControllerInNamesrv=true";
            warnings.push(ConfigWarning::OtherComponent {
                place: place.clone(),
                key: key.clone(),
                class,
            });
        }
        if let Some(rest) = self.run_on(&value) {
            warnings.push(ConfigWarning::MissingLineBreak {
                place: place.clone(),
                key,
                rest: rest.to_owned(),
            });
        }
        self.give(name, &value, &place)?;
        if alias.is_some() {
            self.misspelt.insert(name.to_owned());
        }
        Ok(())
    }

    pub(super) fn rows(&self, key: &str) -> impl Iterator<Item = &'static ConfigKey> {
        self.keys().filter(move |row| row.name == key)
    }

    fn is_default(&self, key: &str, value: &str) -> bool {
        self.rows(key)
            .any(|row| row.default(&self.env).unwrap_or_default().eq_ignore_ascii_case(value))
    }

    /// The warning for an unknown key, or an error if the line was meant to set the broker's role.
    fn unknown(
        &self,
        file: &Properties,
        entry: &Property,
        value: &str,
    ) -> Result<ConfigWarning, ConfigError> {
        let (place, key) = (file.position(entry), entry.key.clone());
        let sets_role = |meant: &str| {
            ROLE_KEYS.contains(&meant)
                && file.get(meant).is_none()
                && self.check(meant, value, &place).is_ok()
                && !self.is_default(meant, value)
        };
        match nearest(&key, self.keys().map(|row| row.name)).map(str::to_owned) {
            Some(meant) if sets_role(&meant) => {
                Err(ConfigError::MisspeltRole { place, key, meant })
            }
            nearest => Ok(ConfigWarning::Unknown { place, key, nearest }),
        }
    }

    /// The start of a comment or of another key within a value.
    fn run_on<'a>(&self, value: &'a str) -> Option<&'a str> {
        value.split_whitespace().skip(1).find_map(|word| match word.split_once('=') {
            Some((key, _)) if self.rows(key).next().is_some() => Some(key),
            _ => word.starts_with('#').then_some("#"),
        })
    }

    fn give(&mut self, key: &str, value: &str, place: &str) -> Result<(), ConfigError> {
        self.assign(key, value, place)?;
        self.given.insert(key.to_owned(), value.to_owned());
        Ok(())
    }

    /// Sets values that follow from other keys, and refuses impossible combinations.
    fn derive_proxy(&mut self, file: &str) -> Result<(), ConfigError> {
        let file = if file.is_empty() { "configuration" } else { file };
        let wrong = |text: &str| Err(ConfigError::Inconsistent(format!("{file}: {text}")));
        if self.is_given("listenPort") {
            return wrong("the port of a proxy is grpcServerPort, not listenPort");
        }
        // The default of httpPort depends on it.
        self.server.listen_port = self.proxy.grpc_server_port;
        let proxy = self.proxy.clone();
        if proxy.tls_test_mode {
            let mut paths = ["tlsCertPath", "tlsKeyPath"].into_iter();
            let is_set = |key: &&str| {
                self.given(key).is_some_and(|path| !path.is_empty() && !self.is_default(key, path))
            };
            return paths.find(is_set).map_or(Ok(()), |key| {
                wrong(&format!(
                    "{key} would not be used, because tlsTestModeEnable is true: set \
                     tlsTestModeEnable to false, or remove tlsCertPath and tlsKeyPath"
                ))
            });
        }
        self.give("tls.test.mode.enable", "false", file)?;
        for (own, key, value) in [
            ("tlsCertPath", "tls.server.certPath", proxy.tls_cert_path),
            ("tlsKeyPath", "tls.server.keyPath", proxy.tls_key_path),
            ("tlsKeyPassword", "tls.server.keyPassword", Some(proxy.tls_key_password)),
        ] {
            if self.is_given(own) || !self.is_given(key) {
                self.give(key, &value.unwrap_or_default(), file)?;
            }
        }
        if self.given("tls.server.certPath").is_none_or(str::is_empty) {
            return wrong("tlsTestModeEnable=false needs tlsCertPath and tlsKeyPath");
        }
        Ok(())
    }

    /// Sets values that follow from other keys, and refuses impossible combinations, as Java does
    /// (`BrokerStartup`).
    fn derive_broker(
        &mut self,
        file: &str,
        warnings: &mut Vec<ConfigWarning>,
    ) -> Result<(), ConfigError> {
        let file = if file.is_empty() { "configuration" } else { file };
        let wrong = |text: String| Err(ConfigError::Inconsistent(format!("{file}: {text}")));

        if !self.is_given("namesrvAddr") {
            self.check("namesrvAddr", &self.env.namesrv_addr, "environment variable NAMESRV_ADDR")?;
        }
        if self.broker.enable_controller_mode {
            if self.store.enable_dleger_commit_log {
                return wrong(
                    "enableControllerMode and enableDLegerCommitLog exclude each other".into(),
                );
            }
            if crate::addresses::split(&self.broker.controller_addr).next().is_none() {
                return wrong("enableControllerMode=true needs controllerAddr".into());
            }
            // The broker takes no messages until the controller has given it an id and a role.
            (self.store.broker_role, self.broker.broker_id) = (BrokerRole::Slave, 1);
            self.store.all_ack_in_sync_state_set |= self.given("allAckInSyncStateSet").is_none();
            if self.given("maxWaitForReplicasMillis").is_none() {
                self.broker.max_wait_for_replicas_ms = 600_000;
            }
        }
        match (self.store.broker_role, self.broker.broker_id) {
            // A group elects its master. As in RocketMQ, both keys have no effect then.
            _ if self.store.enable_dleger_commit_log => {}
            (_, ..0) => return wrong("brokerId=-1 needs enableControllerMode=true".into()),
            (BrokerRole::Slave, 0) => {
                return wrong("brokerRole=SLAVE needs a brokerId above 0".into());
            }
            (BrokerRole::Slave, _) | (_, 0) => {}
            (BrokerRole::AsyncMaster | BrokerRole::SyncMaster, given) => {
                self.broker.broker_id = 0;
                warnings.push(ConfigWarning::Overruled {
                    key: "brokerId",
                    given: given.to_string(),
                    taken: "0".into(),
                    reason: "a master's id is 0; a slave has brokerRole=SLAVE",
                });
            }
        }
        self.derive_acting(warnings).or_else(wrong)?;
        let store = &mut self.store;
        if store.ha_listen_port == 0 && self.server.listen_port != 0 {
            let Some(port) = self.server.listen_port.checked_add(1) else {
                let given = self.server.listen_port.to_string();
                let accepted = "a port below 65535, or a value for haListenPort".into();
                return Err(bad_value(file, "listenPort", &given, accepted));
            };
            store.ha_listen_port = port;
        }
        let root = store.store_path_root_dir.trim_end_matches('/');
        if store.store_path_commit_log.is_empty() {
            store.store_path_commit_log = format!("{root}/commitlog");
        }
        Ok(())
    }

    /// Checks the keys of `enableSlaveActingMaster`.
    fn derive_acting(&mut self, warnings: &mut Vec<ConfigWarning>) -> Result<(), String> {
        let keys = &mut self.broker;
        let mut switch_off = |key, value: &mut bool, reason| {
            if std::mem::take(value) {
                let (given, taken) = ("true".into(), "false".into());
                warnings.push(ConfigWarning::Overruled { key, given, taken, reason });
            }
        };
        if self.store.enable_dleger_commit_log || keys.enable_controller_mode {
            let reason = "a new master is elected, and goes on with all waiting messages";
            switch_off("enableSlaveActingMaster", &mut keys.enable_slave_acting_master, reason);
        }
        if !keys.enable_slave_acting_master {
            let reason = "only a slave with enableSlaveActingMaster=true sends to other masters";
            switch_off("enableRemoteEscape", &mut keys.enable_remote_escape, reason);
            return Ok(());
        }
        let timeout = keys.broker_not_active_timeout_millis;
        for (key, period) in [
            ("brokerHeartbeatInterval", keys.broker_heartbeat_interval),
            ("syncBrokerMemberGroupPeriod", keys.sync_broker_member_group_period),
        ] {
            if !(1..=timeout / 2).contains(&i64::from(period)) {
                return Err(format!(
                    "{key}={period} must be from 1 to half of brokerNotActiveTimeoutMillis={timeout}"
                ));
            }
        }
        Ok(())
    }
}

/// Returns true if the key is about users and rights, and `role` leaves it to the brokers.
fn is_of_brokers(role: ServerRole, key: &str) -> bool {
    let is_own = match key {
        "authenticationEnabled" | "innerClientAuthenticationCredentials" => true,
        "authorizationEnabled" => role == ServerRole::Proxy,
        "initAuthenticationUser" => role != ServerRole::Proxy,
        _ => false,
    };
    let mut rows = AuthConfig::KEYS.iter().filter(|row| row.effect == KeyEffect::Restart);
    role != ServerRole::Broker && !is_own && rows.any(|row| row.name == key)
}
