//! Warnings at the start of a server: options without effect, and missing protection.

use std::path::Path;

use anyhow::Context;
use skua_config::{AuthChecks, ConfigKey, KeyEffect, ServerRole, Settings};

use crate::cli::ServerArgs;

/// Logs a warning for each option that name servers and controllers accept, but do not use.
pub(crate) fn check_options(args: &ServerArgs, settings: &Settings) -> anyhow::Result<()> {
    if args.namesrv_addr.is_some() {
        tracing::warn!("-n has no effect here, as in RocketMQ: only brokers and proxies need it");
    }
    check_words(&args.words, settings)
}

/// Logs a warning for each word after the options, unless the configuration says the same. The words
/// are not obeyed, because a command line must do what it did with RocketMQ. Fails if a word
/// asks for protection.
pub(crate) fn check_words(words: &[String], settings: &Settings) -> anyhow::Result<()> {
    for (key, value) in words.iter().filter_map(|word| word.split_once('=')) {
        settings.check_line("the command line", key, value)?;
        if settings.pairs().get(key).is_none_or(|set| set != value) {
            tracing::warn!(
                "`{key}` on the command line has no effect, as in RocketMQ: write keys into a file, \
                 and name the file with -c"
            );
        }
    }
    Ok(())
}

/// Logs a warning if anybody can use the server.
pub(crate) fn warn_of_openness(settings: &Settings, file: &str) {
    let host = &settings.server.bind_address;
    let is_local = host == "localhost"
        || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
    let auth = &settings.auth;
    let (is_checked, remedy) = match settings.role {
        ServerRole::Broker => (
            auth.authentication_enabled || settings.broker.acl_enable,
            "set authenticationEnabled=true and authorizationEnabled=true",
        ),
        // A name server without accounts in its file asks its brokers who may change something.
        ServerRole::NameServer | ServerRole::Controller => (
            auth.inner_client_authentication_credentials.is_some(),
            "set innerClientAuthenticationCredentials as on your brokers",
        ),
        // The brokers check its clients.
        ServerRole::Proxy => return,
    };
    if is_local || is_checked {
        return;
    }
    tracing::warn!(
        "everybody who reaches {host}:{port} can use this server, because nobody is checked: {remedy}, or \
         set bindAddress=127.0.0.1 in {file} (docs/run/security.md)",
        port = settings.server.listen_port
    );
}

/// Logs a warning if other users of this machine can read passwords.
pub(crate) fn warn_of_readers(settings: &Settings, file: Option<&Path>) {
    use std::os::unix::fs::MetadataExt as _;
    let Some(path) = file.filter(|_| settings.has_secrets()) else { return };
    if std::fs::metadata(path).is_ok_and(|file| file.mode() & 0o004 != 0) {
        let path = path.display();
        tracing::warn!(
            "everybody on this machine can read the passwords in {path}: chmod o= {path}"
        );
    }
}

/// In the mode LOCAL, the broker's file sets up all but the port for gRPC clients. Warns of the proxy's
/// other keys, and fails if clients would not get the protection that the proxy's file asks for.
pub(crate) fn check_local_proxy(proxy: &Settings, broker: &Settings) -> anyhow::Result<()> {
    const USED_PROXY_KEYS: [&str; 4] =
        ["proxyMode", "brokerConfigPath", "grpcServerPort", "namesrvAddr"];
    let source = &proxy.source;
    let keys = match proxy.checks() {
        AuthChecks::Authorization => "authenticationEnabled=true and authorizationEnabled=true",
        _ => "authenticationEnabled=true",
    };
    anyhow::ensure!(
        proxy.checks() <= broker.checks(),
        "{source} asks for access control: {keys} must be in the broker's file, too, because the \
         broker checks the clients"
    );
    // The proxy's own keys of TLS have become keys of every server. Its account protects nothing here.
    let is_shared = |row: &&ConfigKey| {
        row.class != "ProxyConfig" && row.name != "innerClientAuthenticationCredentials"
    };
    for row in proxy.keys().filter(|row| row.protects).filter(is_shared) {
        if let Some(value) = proxy.given(row.name) {
            broker.check_line(source, row.name, value).context(
                "in the mode LOCAL, only the broker's file sets up TLS (docs/run/tls.md) and addresses",
            )?;
        }
    }
    let works = |row: &&ConfigKey| matches!(row.effect, KeyEffect::Live | KeyEffect::Restart);
    let is_read = |key| USED_PROXY_KEYS.contains(&key) || skua_proxy::PORT_KEYS.contains(&key);
    for row in proxy.keys().filter(works).filter(|row| !row.protects && !is_read(row.name)) {
        let (key, given) = (row.name, proxy.given(row.name));
        if given.is_some_and(|value| value != row.default_text()) && given != broker.given(key) {
            tracing::warn!(
                "{key} of the proxy has no effect in the mode LOCAL: the broker's file counts"
            );
        }
    }
    Ok(())
}
