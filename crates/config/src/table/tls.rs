//! Keys of TLS.

use super::config_table;
use crate::check::{client_auth, tls_mode};

config_table! {
    |env|
    /// TLS (Java: `TlsSystemConfig`). In RocketMQ these keys are system properties, and most of them can also be in tls.properties. Skua reads them from the role's own file, too.
    pub struct TlsConfig("TlsSystemConfig");

    /// Servers must have a certificate that tls.client.trustCertPath trusts, with their own name or with tls.client.serverName.
    restart file @protects client_auth_server "tls.client.authServer": bool = false;
    /// PEM file with the certificate for servers that ask for one.
    restart file client_cert_path "tls.client.certPath": Option<String> = None;
    /// Password of the key in tls.client.keyPath.
    restart file client_key_password "tls.client.keyPassword": Option<String> = None;
    /// PEM file with the key of tls.client.certPath, in PKCS #8.
    restart file client_key_path "tls.client.keyPath": Option<String> = None;
    /// Not a key of RocketMQ: a name that a server's certificate may have instead of the address by which the server is reached.
    restart file client_server_name "tls.client.serverName": Option<String> = None;
    /// PEM file with the trusted certificates for servers.
    restart file client_trust_cert_path "tls.client.trustCertPath": Option<String> = None;
    /// File with TLS keys. Its values replace those from elsewhere.
    restart file @protects config_file "tls.config.file": String = "/etc/rocketmq/tls.properties".into();
    /// Uses TLS for outgoing connections. The default is true if tls.server.mode=enforcing.
    restart file @protects enable "tls.enable": bool = false;
    /// Clients must have a certificate that tls.server.trustCertPath trusts.
    restart file @protects server_auth_client "tls.server.authClient": bool = false;
    /// PEM file with the certificate, followed by the certificates between it and the authority.
    restart file @protects server_cert_path "tls.server.certPath": Option<String> = None;
    /// Password of the key in tls.server.keyPath.
    restart file server_key_password "tls.server.keyPassword": Option<String> = None;
    /// PEM file with the key of tls.server.certPath, in PKCS #8.
    restart file @protects server_key_path "tls.server.keyPath": Option<String> = None;
    /// disabled refuses TLS; permissive accepts plain connections and TLS on one port; enforcing accepts only TLS.
    restart file @protects server_mode "tls.server.mode": String = "permissive".into(), checked tls_mode;
    /// Asks clients for a certificate: none, optional or require.
    restart file @protects need_client_auth "tls.server.need.client.auth": String = "none".into(), checked client_auth;
    /// PEM file with the trusted certificates for clients.
    restart file @protects server_trust_cert_path "tls.server.trustCertPath": Option<String> = None;
    /// Not a key of RocketMQ: the common name in a client's certificate is its user, so the client needs no password. It needs tls.server.authClient.
    restart file server_user_from_certificate "tls.server.userFromCertificate": bool = false;
    /// Uses a certificate that is made at the start, and checks no certificate of others. Only for tests, and against passive listeners.
    restart file @protects test_mode "tls.test.mode.enable": bool = true;
}

impl TlsConfig {
    /// Sets one key from a source other than a role's own file.
    ///
    /// # Errors
    /// Says what is accepted.
    pub fn take(&mut self, key: &str, value: &str) -> Result<(), String> {
        use super::ConfigSection;
        let value = value.trim();
        if let Some(row) = Self::KEYS.iter().find(|row| row.name == key) {
            row.check(value)?;
            self.set(key, value)?;
        }
        Ok(())
    }
}
