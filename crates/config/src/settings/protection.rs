//! Keys that ask for protection. A server obeys each of them, or it does not start.
//!
//! The rows of these keys have the mark `@protects`. A key also counts if it is misspelt, belongs to
//! another role, or stands in a place that no server reads.

use super::{ConfigError, ServerRole, Settings};
use crate::nearest::nearest;
use crate::table::{ConfigKey, classes};
use crate::{Properties, addresses};

const CREDENTIALS_KEY: &str = "innerClientAuthenticationCredentials";

/// The checks of a server's access control.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuthChecks {
    None,
    Authentication,
    /// Authorization includes authentication, because rights belong to a user.
    Authorization,
}

impl Settings {
    /// The checks that this server makes. For a proxy, the checks that it demands of brokers.
    pub fn checks(&self) -> AuthChecks {
        let (auth, proxy) = (&self.auth, &self.proxy);
        let (users, rights) = (auth.authentication_enabled, auth.authorization_enabled);
        let authorizes = match self.role {
            ServerRole::Broker => self.broker.acl_enable || users && rights,
            ServerRole::Proxy => rights || proxy.enable_acl || proxy.acl_enable,
            // With the account, only brokers and super users can change something there.
            ServerRole::NameServer | ServerRole::Controller => {
                let is_on =
                    self.has_account() && (users || !self.is_given("authenticationEnabled"));
                return if is_on { AuthChecks::Authorization } else { AuthChecks::None };
            }
        };
        match (authorizes, users) {
            (true, _) => AuthChecks::Authorization,
            (false, true) => AuthChecks::Authentication,
            (false, false) => AuthChecks::None,
        }
    }

    /// The value of `clusterKeyFile`, unless it is empty.
    pub fn cluster_key_file(&self) -> Option<&str> {
        self.auth.cluster_key_file.as_deref().filter(|path| !path.is_empty())
    }

    fn has_account(&self) -> bool {
        self.given(CREDENTIALS_KEY).is_some_and(|account| !account.is_empty())
    }

    /// Fails if a line of the server's own file asks for protection that it would not give.
    pub(super) fn check_protection(&self, file: &Properties) -> Result<(), ConfigError> {
        self.check_file(file)?;
        let is_local = self.proxy.proxy_mode.eq_ignore_ascii_case("LOCAL");
        let wrong = |text| Err(ConfigError::Inconsistent(format!("{}: {text}", self.source)));
        if self.role == ServerRole::Proxy
            && !is_local
            && self.checks() > AuthChecks::None
            && !self.has_account()
        {
            return wrong(format!(
                "access control at a proxy needs {CREDENTIALS_KEY}, because the brokers check the clients, \
                 and trust only a proxy with their own account. Set the same account here and on \
                 the brokers, and set authenticationEnabled=true and authorizationEnabled=true on \
                 the brokers (docs/run/proxy.md)"
            ));
        }
        for name in addresses::split(self.given("configBlackList").unwrap_or_default()) {
            if !is_known(name)
                && let Some(meant) = nearest(name, self.keys().map(|row| row.name))
            {
                return wrong(format!(
                    "configBlackList names {name}, which is not a key; did you mean {meant}?"
                ));
            }
        }
        Ok(())
    }

    /// Fails if a line of `file` asks for protection that these settings do not give.
    pub fn check_file(&self, file: &Properties) -> Result<(), ConfigError> {
        for entry in file.iter().filter(|entry| file.get(&entry.key) == Some(&entry.value)) {
            self.check_line(&file.position(entry), &entry.key, &self.env.expand(&entry.value))?;
        }
        Ok(())
    }

    /// Fails if `key=value` asks for protection that these settings do not give. `place` says
    /// where it stands.
    pub fn check_line(&self, place: &str, key: &str, value: &str) -> Result<(), ConfigError> {
        let refuse = |key: &str, advice| {
            Err(ConfigError::Unprotected { place: place.into(), key: key.into(), advice })
        };
        if let Some(name) = key_within(value) {
            return refuse(
                name,
                format!("Write it as a key of its own, not in the value of {key}"),
            );
        }
        let Some(name) = meant(key) else {
            // These are the versions that Skua accepts anyway.
            let is_met =
                key == "tls.protocols" && value.contains("TLSv1.2") && value.contains("TLSv1.3");
            if key.starts_with("tls.") && !is_known(key) && !value.is_empty() && !is_met {
                let advice = "Skua does not have this key: correct or remove it (docs/run/tls.md)";
                return refuse(key, advice.into());
            }
            return Ok(());
        };
        let is_default = |row: &ConfigKey| {
            row.default(&self.env).unwrap_or_default().eq_ignore_ascii_case(value)
        };
        if protecting().any(|row| row.name == name && is_default(row)) || self.gives(name, value) {
            return Ok(());
        }
        let advice = if name == key {
            self.advice(name)
        } else {
            format!("It is not a configuration key; did you mean {name}?")
        };
        refuse(key, advice)
    }

    fn gives(&self, key: &str, value: &str) -> bool {
        match key {
            "authenticationEnabled" => self.checks() > AuthChecks::None,
            "authorizationEnabled" | "aclEnable" | "enableACL" => {
                self.checks() == AuthChecks::Authorization
            }
            "boundSignaturesOnly" => {
                self.auth.bound_signatures_only && self.checks() > AuthChecks::None
            }
            // These roles have nothing that the key could protect.
            "configBlackList" if self.role == ServerRole::Proxy => true,
            "haTlsEnable" if self.role != ServerRole::Broker => true,
            _ => {
                self.rows(key).next().is_some()
                    && self.given(key).is_some_and(|given| given.eq_ignore_ascii_case(value))
            }
        }
    }

    fn advice(&self, key: &str) -> String {
        let is_switch = ["authenticationEnabled", "authorizationEnabled", "aclEnable", "enableACL"]
            .contains(&key);
        match self.role {
            ServerRole::Broker if is_switch => "Set authenticationEnabled=true and \
                authorizationEnabled=true in the broker's file, and name the file with -c"
                .into(),
            ServerRole::NameServer | ServerRole::Controller if is_switch => format!(
                "Access control here needs {CREDENTIALS_KEY}, the account of the brokers, in the file for \
                 -c, and no authenticationEnabled=false"
            ),
            ServerRole::Broker if key == "boundSignaturesOnly" => {
                format!("Set {key}=true and authenticationEnabled=true in the broker's file")
            }
            _ if key == "boundSignaturesOnly" => {
                "Only brokers obey it: move it to their files".into()
            }
            _ if self.rows(key).next().is_none() => "Only the file of a proxy has this key: use \
                tls.test.mode.enable, tls.server.certPath and tls.server.keyPath (docs/run/tls.md)"
                .into(),
            ServerRole::Proxy => format!("Set {key} in the file for -pc"),
            _ => format!("Set {key} in the server's file, and name the file with -c"),
        }
    }
}

fn all_rows() -> impl Iterator<Item = &'static ConfigKey> {
    classes().into_iter().flat_map(|(_, keys)| keys)
}

fn protecting() -> impl Iterator<Item = &'static ConfigKey> {
    all_rows().filter(|row| row.protects)
}

fn is_known(key: &str) -> bool {
    all_rows().any(|row| row.name == key || row.aliases.contains(&key))
}

/// The protecting key that `key` is, or probably means.
fn meant(key: &str) -> Option<&'static str> {
    if is_known(key) {
        return protecting().map(|row| row.name).find(|name| *name == key);
    }
    let letters = |key: &str| key.replace(|c: char| !c.is_ascii_alphanumeric(), "").to_lowercase();
    // With a separator that Java does not know, the value is a part of the key.
    let key = letters(key).replace("ssl", "tls");
    let key = key.trim_end_matches("true");
    match key.replace("enabled", "").replace("enable", "").as_str() {
        "acl" => return Some("aclEnable"),
        "auth" | "authentication" | "security" => return Some("authenticationEnabled"),
        "authorization" | "authorisation" => return Some("authorizationEnabled"),
        "tls" => return Some("tls.enable"),
        _ => {}
    }
    let names: Vec<_> = all_rows().map(|row| (letters(row.name), row)).collect();
    let found = nearest(key, names.iter().map(|(letters, _)| letters.as_str()))?;
    names.iter().find(|(letters, row)| letters == found && row.protects).map(|(_, row)| row.name)
}

/// A protecting key that has become a part of another key's value, because a line break is missing
/// or the file has another format.
pub(super) fn key_within(value: &str) -> Option<&'static str> {
    let is_assigned = |after: &str| after.trim_start_matches(['"', ' ']).starts_with(['=', ':']);
    protecting().map(|row| row.name).find(|name| value.split(name).skip(1).any(is_assigned))
}
