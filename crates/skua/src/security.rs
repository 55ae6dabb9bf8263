//! The accounts and the TLS settings of this process, for calls to others and from others. TLS
//! settings come from RocketMQ's system properties, `tls.properties` and the role's own file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ring::rand::{SecureRandom, SystemRandom};
use skua_acl::{ClusterKeys, Credentials};
use skua_config::{Properties, ServerRole, Settings, TlsConfig};
use skua_node::PeerAuth;
use skua_protocol::tolerated::AccessReport;
use skua_remoting::tls::{
    ClientAuth, ClientTls, ClientTlsOptions, KeyFiles, ServerTls, ServerTlsOptions, TlsError,
    TlsMode,
};
use skua_remoting::{ClientOptions, RpcHook};

use crate::{clock, context};

/// How often certificates are checked for changes.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Signs every request with these credentials, for the server that gets the request.
pub(crate) fn signing(credentials: Option<Credentials>) -> Option<RpcHook> {
    credentials.map(|credentials| {
        RpcHook(Arc::new(move |request, to| credentials.sign_for(request, to, clock::now())))
    })
}

/// Random bytes that nobody can predict.
pub(crate) fn nonce() -> anyhow::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| anyhow::anyhow!("the system returns no random bytes"))?;
    Ok(bytes)
}

pub(crate) fn read_cluster_keys(path: &str) -> anyhow::Result<ClusterKeys> {
    let read = || anyhow::Ok(ClusterKeys::parse(&std::fs::read_to_string(path)?)?);
    read().with_context(|| format!("cannot use {path} (clusterKeyFile)"))
}

/// The options with which mqadmin and the small clients call others. The account is in
/// the context, in `SKUA_ACCESS_KEY` and `SKUA_SECRET_KEY`, or in RocketMQ's `conf/tools.yml` under
/// `ROCKETMQ_HOME`.
pub(crate) fn tool_options() -> anyhow::Result<ClientOptions> {
    let tls = tool_tls()?;
    Ok(ClientOptions { hook: signing(tool_credentials()?), tls, ..ClientOptions::default() })
}

/// The TLS of the context, or else that of `tls.properties` and `JAVA_OPT`.
pub(crate) fn tool_tls() -> anyhow::Result<Option<Arc<ClientTls>>> {
    let wanted = TlsSettings::of(None)?;
    if let Some(options) = context::active().and_then(|(_, context)| context.tls()) {
        return Ok(Some(ClientTls::new(options).context("cannot use the context's TLS")?));
    }
    ensure!(
        wanted.is_set("tls.enable") || !wanted.config.client_auth_server,
        "{} would have no effect, because this tool would call in plain text: set tls.enable=true, \
         or tls.enable=false if you want this",
        wanted.named("tls.client.authServer")
    );
    wanted.client(wanted.config.enable)
}

/// The TLS of one role, for calls from others and to others, and its account among brokers.
#[derive(Clone)]
pub(crate) struct TlsContext {
    pub server: Arc<ServerTls>,
    /// Set if the role uses TLS for its calls.
    pub client: Option<Arc<ClientTls>>,
    /// Set if the role follows its master by TLS.
    pub replication: Option<Arc<ClientTls>>,
    pub brokers: PeerAuth,
}

impl TlsContext {
    pub(crate) fn of(settings: &Settings) -> anyhow::Result<Self> {
        let wanted = TlsSettings::of(Some(settings))?;
        let server = wanted.server()?;
        // Java: `useTLS` decides, else `tls.enable`, else the mode of the role's own port.
        let by_tls = match (settings.given("useTLS"), wanted.is_set("tls.enable")) {
            (Some(_), _) if wanted.config.enable && !settings.client.use_tls => bail!(
                "{} would have no effect, because useTLS=false: remove one of them",
                wanted.named("tls.enable")
            ),
            (Some(_), _) => settings.client.use_tls,
            (None, true) => wanted.config.enable,
            (None, false) => server.mode() == TlsMode::Enforcing,
        };
        let replicates = settings.store.ha_tls_enable;
        if replicates && server.mode() == TlsMode::Disabled {
            bail!("haTlsEnable=true, and TLS is disabled");
        }
        let client = wanted.client(by_tls || replicates)?;
        let brokers = PeerAuth::of(settings)?;
        if brokers.account.as_ref().is_some_and(Credentials::is_by_certificate) {
            wanted.check_certified_account(settings.role, by_tls, replicates)?;
        }
        Ok(Self {
            server,
            replication: client.clone().filter(|_| replicates),
            client: client.filter(|_| by_tls),
            brokers,
        })
    }

    /// The options for calls to other servers, signed with the account of brokers.
    pub(crate) fn signed_calls(&self) -> ClientOptions {
        let hook = signing(self.brokers.account.clone());
        ClientOptions {
            hook,
            tls: self.client.clone(),
            limits_silence: true,
            ..ClientOptions::default()
        }
    }

    /// Adds the state of TLS, and the peers that the next step of a change would refuse.
    pub(crate) fn add_to(&self, report: &mut AccessReport) {
        self.server.add_to(report);
        self.client.as_ref().or(self.replication.as_ref()).inspect(|tls| tls.add_to(report));
    }

    /// Reads renewed certificates until the process ends.
    pub(crate) fn follow(&self) {
        let server = self.server.clone();
        reload_periodically("server", move || server.refresh());
        if let Some(client) = self.client.as_ref().or(self.replication.as_ref()).cloned() {
            reload_periodically("client", move || client.refresh());
        }
    }
}

/// Calls `refresh` until the process ends, and logs its results.
pub(crate) fn reload_periodically(
    side: &'static str,
    refresh: impl Fn() -> Option<Result<(), TlsError>> + Send + 'static,
) {
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            match refresh() {
                None => {}
                Some(Ok(())) => tracing::info!(side, "renewed certificates are active"),
                Some(Err(error)) => {
                    tracing::error!(side, %error, "the certificates cannot be read, so the old ones stay active");
                }
            }
        }
    });
}

/// The values that ask for protection. A later place must not take them back.
const SECURE_TLS_VALUES: [(&str, &str); 6] = [
    ("tls.enable", "true"),
    ("tls.test.mode.enable", "false"),
    ("tls.server.mode", "enforcing"),
    ("tls.server.need.client.auth", "require"),
    ("tls.server.authClient", "true"),
    ("tls.client.authServer", "true"),
];

/// The TLS keys from all places. Later places replace the values of earlier ones.
#[derive(Default)]
struct TlsSettings {
    config: TlsConfig,
    /// The value and the place of each key that is set.
    set: BTreeMap<String, (String, String)>,
}

impl TlsSettings {
    fn of(settings: Option<&Settings>) -> anyhow::Result<Self> {
        let mut wanted = Self::default();
        for property in crate::java_options::properties() {
            wanted.take(&property.name, &property.value, property.variable, settings)?;
        }
        for row in TlsConfig::KEYS {
            if let Some(own) = settings
                && let Some(value) = own.given(row.name)
            {
                wanted.take(row.name, value, &own.source, settings)?;
            }
        }
        let path = wanted.config.config_file.clone();
        let is_optional = path.is_empty() || path == TlsConfig::default().config_file;
        match std::fs::read(&path) {
            Ok(bytes) => {
                for entry in Properties::parse(&bytes, &path).iter() {
                    wanted.take(&entry.key, &entry.value, &path, settings)?;
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && is_optional => {}
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {path} (tls.config.file)"));
            }
        }
        Ok(wanted)
    }

    fn take(
        &mut self,
        key: &str,
        value: &str,
        place: &str,
        server: Option<&Settings>,
    ) -> anyhow::Result<()> {
        if TlsConfig::KEYS.iter().all(|row| row.name != key) {
            let Some(server) = server else {
                // A tool also reads the files of Java's programs, so it refuses only a wrong case.
                let meant = TlsConfig::KEYS.iter().find(|row| row.name.eq_ignore_ascii_case(key));
                return meant.map_or(Ok(()), |row| {
                    bail!("{place}: {key} would have no effect: write {}", row.name)
                });
            };
            return Ok(server.check_line(place, key, value)?);
        }
        self.config.take(key, value).map_err(|accepted| {
            anyhow::anyhow!("{place}: {key}={value} is wrong, accepted: {accepted}")
        })?;
        let protects =
            |value: &str| SECURE_TLS_VALUES.contains(&(key, &value.to_ascii_lowercase()));
        if let Some((old, old_place)) = self.set.insert(key.into(), (value.into(), place.into())) {
            ensure!(
                old_place == place || !protects(&old) || protects(value),
                "{place}: {key}={value} would replace {key}={old} of {old_place}: remove one of them"
            );
        }
        Ok(())
    }

    fn is_set(&self, key: &str) -> bool {
        self.set.contains_key(key)
    }

    /// A key with its value and its place, for messages.
    fn named(&self, key: &str) -> String {
        self.set.get(key).map_or(key.into(), |(value, place)| format!("{place}: {key}={value}"))
    }

    /// Fails if one of these keys is in use, because the test mode would ignore it.
    fn check_test_mode(&self, keys: &[(&str, bool)]) -> anyhow::Result<()> {
        match keys.iter().find(|(_, is_used)| *is_used && self.config.test_mode) {
            Some((key, _)) => bail!(
                "{} would have no effect, because the test mode makes its own certificate and checks \
                 no other: set tls.test.mode.enable=false",
                self.named(key)
            ),
            None => Ok(()),
        }
    }

    /// Fails if clients would get in without the certificate that the keys ask for. An operator can
    /// choose this, but a default must not.
    fn check_client_auth(&self, mode: TlsMode, client_auth: ClientAuth) -> anyhow::Result<()> {
        const NEED_CLIENT_AUTH_KEY: &str = "tls.server.need.client.auth";
        ensure!(
            !self.config.server_auth_client || client_auth != ClientAuth::None,
            "{} would have no effect, because no client is asked for a certificate: set {NEED_CLIENT_AUTH_KEY}=require",
            self.named("tls.server.authClient")
        );
        if client_auth != ClientAuth::Require {
            return Ok(());
        }
        ensure!(
            self.is_set("tls.server.authClient"),
            "{} would accept every certificate: set tls.server.authClient=true and \
             tls.server.trustCertPath, or tls.server.authClient=false if you want this",
            self.named(NEED_CLIENT_AUTH_KEY)
        );
        ensure!(
            mode == TlsMode::Enforcing
                || mode == TlsMode::Permissive && self.is_set("tls.server.mode"),
            "{} would not stop clients without TLS: set tls.server.mode=enforcing, or \
             tls.server.mode=permissive if you want this",
            self.named(NEED_CLIENT_AUTH_KEY)
        );
        Ok(())
    }

    /// Fails unless servers can prove themselves to each other without a password, in both directions.
    fn check_certified_account(
        &self,
        role: ServerRole,
        by_tls: bool,
        replicates: bool,
    ) -> anyhow::Result<()> {
        let config = &self.config;
        for (key, is_set) in [
            ("tls.enable=true", by_tls),
            ("tls.client.certPath", path(&config.client_cert_path).is_some()),
            ("tls.client.authServer=true", config.client_auth_server),
            (
                "tls.server.userFromCertificate=true",
                config.server_user_from_certificate || role == ServerRole::Proxy,
            ),
            ("haTlsEnable=true", replicates || role != ServerRole::Broker),
        ] {
            ensure!(
                is_set,
                "\"certificate\":true in innerClientAuthenticationCredentials needs {key}"
            );
        }
        Ok(())
    }

    fn server(&self) -> anyhow::Result<Arc<ServerTls>> {
        let config = &self.config;
        let mut mode = match config.server_mode.to_ascii_lowercase().as_str() {
            "disabled" => TlsMode::Disabled,
            "enforcing" => TlsMode::Enforcing,
            _ => TlsMode::Permissive,
        };
        let own = key_files(
            &config.server_key_path,
            &config.server_key_password,
            &config.server_cert_path,
        );
        let client_auth = match config.need_client_auth.to_ascii_lowercase().as_str() {
            "require" => ClientAuth::Require,
            "optional" => ClientAuth::Optional,
            _ => ClientAuth::None,
        };
        if mode != TlsMode::Disabled {
            self.check_test_mode(&[
                ("tls.server.certPath", own.cert.is_some()),
                ("tls.server.keyPath", own.key.is_some()),
                ("tls.server.need.client.auth", client_auth == ClientAuth::Require),
                ("tls.server.authClient", config.server_auth_client),
            ])?;
        }
        self.check_client_auth(mode, client_auth)?;
        ensure!(
            !config.server_user_from_certificate || config.server_auth_client,
            "{} needs tls.server.authClient=true, because everybody can make a certificate with any name",
            self.named("tls.server.userFromCertificate")
        );
        if mode != TlsMode::Disabled && !config.test_mode && own.key.is_none() && own.cert.is_none()
        {
            for (key, is_used) in [
                ("tls.server.mode", mode == TlsMode::Enforcing),
                ("tls.server.need.client.auth", client_auth == ClientAuth::Require),
            ] {
                ensure!(
                    !is_used,
                    "{} needs tls.server.keyPath and tls.server.certPath",
                    self.named(key)
                );
            }
            tracing::warn!("no tls.server.keyPath and tls.server.certPath: TLS is refused");
            mode = TlsMode::Disabled;
        }
        ServerTls::new(ServerTlsOptions {
            mode,
            test: config.test_mode,
            own,
            client_auth,
            check_clients: config.server_auth_client,
            trust: path(&config.server_trust_cert_path),
            names_users: config.server_user_from_certificate,
            is_http1: false,
        })
        .context("TLS cannot be served")
    }

    fn client(&self, by_tls: bool) -> anyhow::Result<Option<Arc<ClientTls>>> {
        if !by_tls {
            return Ok(None);
        }
        let config = &self.config;
        self.check_test_mode(&[("tls.client.authServer", config.client_auth_server)])?;
        let server_name = config.client_server_name.clone().filter(|name| !name.is_empty());
        ensure!(
            server_name.is_none() || config.client_auth_server,
            "{} would have no effect, because no server is checked: set tls.client.authServer=true",
            self.named("tls.client.serverName")
        );
        let options = ClientTlsOptions {
            test: config.test_mode,
            own: key_files(
                &config.client_key_path,
                &config.client_key_password,
                &config.client_cert_path,
            ),
            check_servers: config.client_auth_server,
            trust: path(&config.client_trust_cert_path),
            server_name,
        };
        Ok(Some(ClientTls::new(options).context("cannot use TLS for calls to others")?))
    }
}

fn path(given: &Option<String>) -> Option<PathBuf> {
    given.as_ref().filter(|path| !path.is_empty()).map(PathBuf::from)
}

fn key_files(key: &Option<String>, password: &Option<String>, cert: &Option<String>) -> KeyFiles {
    let password = password.clone().filter(|password| !password.is_empty());
    KeyFiles { key: path(key), password, cert: path(cert) }
}

pub(crate) fn tool_credentials() -> anyhow::Result<Option<Credentials>> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some((name, context)) = context::active()
        && let Some(user) = &context.user
    {
        let Some(password) = context.password.clone().or(variable("SKUA_SECRET_KEY")) else {
            bail!("context {name} has no password for {user}: set SKUA_SECRET_KEY");
        };
        return Ok(Some(Credentials::new(user, &password)));
    }
    match (variable("SKUA_ACCESS_KEY"), variable("SKUA_SECRET_KEY")) {
        (Some(access_key), Some(secret)) => {
            return Ok(Some(Credentials::new(&access_key, &secret)));
        }
        (None, None) => {}
        _ => anyhow::bail!("SKUA_ACCESS_KEY and SKUA_SECRET_KEY are needed together"),
    }
    let Some(home) = variable("ROCKETMQ_HOME") else { return Ok(None) };
    let path = Path::new(&home).join("conf/tools.yml");
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
    };
    let credentials = Credentials::from_yaml(&text).with_context(|| path.display().to_string())?;
    Ok(Some(credentials))
}
