//! Users and their rules: those in `config/auth.json`, and those in the configuration.
//!
//! Java keeps both in RocksDB under `config/`. Decisions use the copy in memory. If the users are shared,
//! a change is in the log before its answer, and the file follows later. Otherwise a change becomes
//! valid when the whole file is written.

pub(crate) mod cipher;
mod logged;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use serde::Deserialize;
use skua_acl::plain::PlainAcl;
use skua_acl::{
    AclTable, AclTableError, AuthorizerOptions, BrokerAccountIsAdmin, Credentials,
    CredentialsError, User, UserType, WhiteList, is_placeholder,
};
use skua_config::{AuthConfig, Settings};
use skua_protocol::sync::lock;
use skua_protocol::{Millis, json};

use crate::files::{ConfigFile, LoadError, SaveError};
use crate::tables::quota::{Table, TableEntry, TableQuotaError, TableWriter};

pub(crate) const USERS_FILE: &str = "auth.json";
/// Longest content of the file. It is read and written as a whole.
const FILE_LEN_MAX: usize = 32 << 20;

/// Why the users cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Save(#[from] UserChangeError),
    /// The parser's own text is left out, because it may quote the password.
    #[error("initAuthenticationUser takes a JSON object with the strings username and password")]
    InitialUser,
    #[error(
        "the password in initAuthenticationUser is the name of a variable that nothing has replaced: \
         write ${{NAME}}, and set the variable NAME"
    )]
    Placeholder,
    #[error("initAuthenticationUser needs username and password")]
    InitialUserIncomplete,
    #[error(
        "innerClientAuthenticationCredentials proves {0} by a certificate, but initAuthenticationUser \
         gives this user a password: name another administrator in initAuthenticationUser"
    )]
    CertifiedAdministrator(String),
    #[error("innerClientAuthenticationCredentials: {0}")]
    InnerCredentials(#[from] CredentialsError),
    #[error(
        "config/{USERS_FILE} has users from the time without access control, when everybody could create \
         or change them. With accessControlReportOnly=true, a super user among them could take the \
         cluster over. Remove that file and {USERS_FILE}.bak, and create the users again \
         later. If access control has always been on, start once without accessControlReportOnly"
    )]
    Unprotected,
}

/// Why a change was refused.
#[derive(Debug, thiserror::Error)]
pub enum UserChangeError {
    #[error(transparent)]
    AclTable(#[from] AclTableError),
    #[error(transparent)]
    Save(#[from] SaveError),
    #[error(transparent)]
    Table(#[from] TableQuotaError),
    #[error("users and rules would take {len} bytes, the limit is {FILE_LEN_MAX}")]
    TooLong { len: usize },
    #[error(
        "this broker cannot read the newest users in its log. It needs authenticationEnabled=true, \
         and one of their keys in clusterKeyFile. A log of Skua 0.3.0 needs the earlier passwords in \
         initAuthenticationUser and innerClientAuthenticationCredentials instead. Give it these, or let a \
         broker lead that has the newest users"
    )]
    OtherKey,
    #[error(
        "the next start would create {0} again, with the password in initAuthenticationUser. Remove that \
         user from the files of all brokers and restart them first, or disable the user"
    )]
    Configured(String),
    #[error(
        "the next start would copy {0} from the lists of RocketMQ 4 again. Remove migrateAuthFromV1Enabled \
         from the files of all brokers and restart them first, or disable the user"
    )]
    Migrated(String),
}

pub(crate) struct UserTable {
    acl_table: Arc<ArcSwap<AclTable>>,
    file: ConfigFile,
    /// Held during a change. Has the length of the users in the file.
    changing: Mutex<usize>,
    /// The users in the configuration.
    configured: AclTable,
    /// The accounts that each start copies from the lists of ACL 1.0.
    migrated: Mutex<BTreeSet<String>>,
    /// The name of the brokers' account.
    brokers: Option<String>,
    /// Locked after `changing`, and never during a write.
    logged: Mutex<logged::UserChangeState>,
    /// The version for which a registration was last requested.
    registered_version: AtomicI64,
}

impl UserTable {
    pub(crate) fn open(
        file: ConfigFile,
        config: &AuthConfig,
        cipher: cipher::UserCipher,
    ) -> Result<Self, UsersError> {
        let mut acl_table = file.load(AclTable::from_json)?.unwrap_or_default();
        let was_protected =
            std::mem::replace(&mut acl_table.is_protected, config.authentication_enabled);
        let mut configured = configured_users(config)?;
        configured.is_protected = acl_table.is_protected;
        let becomes_protected = acl_table.is_protected && !was_protected && acl_table.count() > 0;
        let is_configured = |user: &User| {
            let [stored, own] =
                [&acl_table, &configured].map(|it| Some(it.only(&user.name)?.to_json()));
            stored == own
        };
        if becomes_protected
            && config.access_control_report_only
            && !acl_table.users(None).all(is_configured)
        {
            return Err(UsersError::Unprotected);
        }
        let users = Self {
            changing: Mutex::new(json_len(&acl_table)),
            acl_table: Arc::new(ArcSwap::from_pointee(acl_table)),
            file,
            configured,
            brokers: inner_credentials(config)?.map(|it| it.access_key().to_owned()),
            logged: Mutex::default(),
            migrated: Mutex::default(),
            registered_version: AtomicI64::new(0),
        };
        lock(&users.logged).cipher = cipher;
        if becomes_protected {
            // The next export writes the mark, so a full disk does not stop the start.
            users.file.note_change();
        }
        warn_of_passwords(&users.acl_table.load(), &users.configured);
        Ok(users)
    }

    /// Adds the users in the configuration, or gives them their configured passwords.
    pub(crate) fn add_configured(&self) -> Result<(), UserChangeError> {
        self.take_configured(|_| true)
    }

    /// Whether the configuration decides the passwords of a stored user. Only the brokers' account changes
    /// in this way. An administrator changes by a command, which an old file must not undo.
    fn overrules(&self, own: &User, stored: &User) -> bool {
        stored.has_placeholder()
            || self.brokers.as_ref() == Some(&own.name) && own.overrules(stored)
    }

    fn take_configured(&self, is_wanted: impl Fn(&&User) -> bool) -> Result<(), UserChangeError> {
        let with_own = |stored: &AclTable| {
            self.configured
                .users(None)
                .filter(&is_wanted)
                .filter(|own| stored.user(&own.name).is_none_or(|it| self.overrules(own, it)))
                .cloned()
                .fold(stored.clone(), AclTable::with_user)
        };
        let stored = self.acl_table.load_full();
        let new = with_own(&stored);
        if self.configured.users(None).any(|it| new.user(&it.name) != stored.user(&it.name)) {
            self.change(|stored| Ok(with_own(stored)))?;
        }
        Ok(())
    }

    /// Whether the log would get no other users than those in the configuration.
    pub(crate) fn are_only_configured(&self) -> bool {
        lock(&self.logged).keys().is_empty()
            || self.acl_table.load().to_json() == self.configured.to_json()
    }

    /// Makes the change of a request, which may only be about the user `name`. Only a change at the
    /// master gets a new version.
    pub(crate) fn change_by_request(
        &self,
        name: &str,
        is_master: bool,
        by: &TableWriter<'_>,
        now: Millis,
        change: impl Fn(&AclTable) -> Result<AclTable, AclTableError>,
    ) -> Result<(), UserChangeError> {
        let mut len = lock(&self.changing);
        // The users in the log would undo the change later.
        if !lock(&self.logged).unreadable.is_empty() {
            return Err(UserChangeError::OtherKey);
        }
        let current = self.acl_table.load_full();
        let mut acl_table = change(&current)?;
        let is_deleted = current.user(name).is_some() && acl_table.user(name).is_none();
        if is_deleted
            && self.configured.user(name).is_some()
            && self.brokers.as_deref() != Some(name)
        {
            return Err(UserChangeError::Configured(name.to_owned()));
        }
        if is_deleted && lock(&self.migrated).contains(name) {
            return Err(UserChangeError::Migrated(name.to_owned()));
        }
        if is_master {
            acl_table.version = now.0.max(acl_table.version.saturating_add(1));
            if acl_table.origin == 0 {
                acl_table.origin = acl_table.version;
            }
        }
        let new_len =
            (*len + acl_table.json_len_of(name)).saturating_sub(current.json_len_of(name));
        if new_len > FILE_LEN_MAX.max(*len) {
            return Err(UserChangeError::TooLong { len: new_len });
        }
        // An entry in the log is in Base64, and it is there twice while the cluster's key changes.
        if new_len > *len {
            by.admit(&[TableEntry::new(Table::Users, name, 3 * acl_table.json_len_of(name))])?;
        }
        if is_master && self.are_shared() {
            self.acl_table.store(Arc::new(acl_table));
            self.file.note_change();
        } else {
            self.save(acl_table)?;
        }
        *len = new_len;
        let mut logged = lock(&self.logged);
        let (has_keys, journal) = (!logged.keys().is_empty(), &mut logged.journal);
        // An answer needs the group's agreement even if nothing has changed.
        journal.touch();
        if has_keys && (current.user(name), self.acl_table.load().user(name)) != (None, None) {
            journal.note(name);
        }
        Ok(())
    }

    /// Adds the accounts of ACL 1.0 that are no users yet. Returns their number.
    pub(crate) fn migrate(&self, lists: &PlainAcl) -> Result<usize, UserChangeError> {
        *lock(&self.migrated) = lists.accounts.keys().cloned().collect();
        let before = self.count();
        self.change(|stored| lists.migrate(stored))?;
        Ok(self.count() - before)
    }

    /// Returns true once after each change of the [version](Self::version).
    pub(crate) fn take_new_version(&self) -> bool {
        let version = self.version();
        self.registered_version.swap(version, Ordering::Relaxed) != version
    }

    pub(crate) fn count(&self) -> usize {
        self.acl_table.load().count()
    }

    /// The users and rules as they are now.
    pub(crate) fn acl_table(&self) -> &Arc<ArcSwap<AclTable>> {
        &self.acl_table
    }

    /// Makes a change that follows from the configuration.
    pub(crate) fn change(
        &self,
        change: impl FnOnce(&AclTable) -> Result<AclTable, AclTableError>,
    ) -> Result<(), UserChangeError> {
        let mut len = lock(&self.changing);
        let acl_table = change(&self.acl_table.load())?;
        let new_len = json_len(&acl_table);
        if new_len > FILE_LEN_MAX {
            return Err(UserChangeError::TooLong { len: new_len });
        }
        lock(&self.logged)
            .configured
            .extend(acl_table.differences(&self.acl_table.load()).cloned());
        self.save(acl_table).map(|()| *len = new_len)
    }

    /// See [`ConfigFile::export`].
    pub(crate) fn export(&self) -> Result<(), SaveError> {
        let _turn = self.file.take_turn();
        self.file.export(|| self.acl_table.load().to_json())
    }

    /// Makes the table valid if it can be written.
    fn save(&self, acl_table: AclTable) -> Result<(), UserChangeError> {
        let _turn = self.file.take_turn();
        self.file.save(|| acl_table.to_json())?;
        self.acl_table.store(Arc::new(acl_table));
        Ok(())
    }
}

fn json_len(acl_table: &AclTable) -> usize {
    acl_table.users(None).map(|user| acl_table.json_len_of(&user.name)).sum()
}

/// Logs the stored passwords that are placeholders, or differ from those in the configuration.
fn warn_of_passwords(stored: &AclTable, configured: &AclTable) {
    for user in stored.users(None) {
        let name = &user.name;
        match (configured.user(name), user.has_placeholder()) {
            // A certificate proves this account.
            (Some(own), _) if own.has_placeholder() => {}
            (Some(_), true) => skua_coverage::warn!(
                "the stored password of {name} was the name of a variable, so the configured password \
                 replaces it. Strangers may have used it: check mqadmin listUser and listAcl"
            ),
            (None, true) => skua_coverage::warn!(
                "nobody can log in as {name}, because the stored password is the name of a variable: \
                 set another one with mqadmin updateUser"
            ),
            (Some(own), false) if !own.overrules(user) => skua_coverage::warn!(
                "the configured password of {name} differs from the one in config/{USERS_FILE}. The stored \
                 password counts, except for the brokers' own account: docs/run/secrets.md says how to change it"
            ),
            _ => {}
        }
    }
}

/// The users in the configuration.
pub fn configured_users(config: &AuthConfig) -> Result<AclTable, UsersError> {
    #[derive(Deserialize, Default)]
    #[serde(default, rename_all = "camelCase")]
    struct InitialUser {
        username: String,
        password: String,
        secondary_password: Option<String>,
    }
    let mut acl_table = AclTable::default();
    if let Some(text) = given(config.init_authentication_user.as_deref()) {
        let first: InitialUser =
            json::from_slice(text.as_bytes()).map_err(|_| UsersError::InitialUser)?;
        if first.username.trim().is_empty() || first.password.trim().is_empty() {
            return Err(UsersError::InitialUserIncomplete);
        }
        if first.secondary_password.iter().chain([&first.password]).any(|it| is_placeholder(it)) {
            return Err(UsersError::Placeholder);
        }
        let user = User::new(&first.username, &first.password, UserType::Super);
        acl_table = acl_table.with_user(user.with_secondary(first.secondary_password.as_deref()));
    }
    if let Some(inner) = inner_credentials(config)? {
        // If both keys name one user, the steps that change this account must drop its old password.
        let account = inner.user();
        if acl_table.user(&account.name).is_some() {
            if inner.is_by_certificate() {
                return Err(UsersError::CertifiedAdministrator(account.name));
            }
            acl_table = AclTable::default();
        }
        acl_table = acl_table.with_user(account);
    }
    Ok(acl_table)
}

/// When the account that brokers use is also an administrator's.
pub fn broker_account_is_admin(config: &AuthConfig) -> Result<BrokerAccountIsAdmin, UsersError> {
    let Some(inner) = inner_credentials(config)? else { return Ok(BrokerAccountIsAdmin::Never) };
    let first = AuthConfig { inner_client_authentication_credentials: None, ..config.clone() };
    Ok(match configured_users(&first)?.user(inner.access_key()) {
        Some(_) => BrokerAccountIsAdmin::Always,
        None => BrokerAccountIsAdmin::WhileOnlySuperUser,
    })
}

fn given(text: Option<&str>) -> Option<&str> {
    text.filter(|text| !text.trim().is_empty())
}

/// Returns the broker's access control settings. Others reach the broker at `address`.
pub(crate) fn authorizer_rules(
    settings: &Settings,
    address: SocketAddr,
) -> Result<AuthorizerOptions, UsersError> {
    let auth = &settings.auth;
    let white = |text: &Option<String>| WhiteList::parse(text.as_deref().unwrap_or_default());
    Ok(AuthorizerOptions {
        cluster: settings.broker.broker_cluster_name.clone(),
        plain: settings.broker.acl_enable,
        authentication: auth.authentication_enabled,
        authentication_white: white(&auth.authentication_whitelist),
        authorization: auth.authorization_enabled,
        authorization_white: white(&auth.authorization_whitelist),
        brokers: inner_credentials(auth)?,
        broker_account_is_admin: broker_account_is_admin(auth)?,
        addresses: own_addresses(auth, address),
        bound_only: auth.bound_signatures_only,
        report_only: auth.access_control_report_only,
    })
}

fn own_addresses(auth: &AuthConfig, address: SocketAddr) -> Vec<SocketAddr> {
    let further = auth.own_addresses.as_deref().unwrap_or_default();
    // The table of keys has checked the addresses.
    let further = further.split(',').filter_map(|addr| addr.trim().parse().ok());
    let second = address.port().checked_sub(2).map(|port| SocketAddr::new(address.ip(), port));
    further.chain([address]).chain(second).collect()
}

/// The account that the broker uses for its own requests.
pub fn inner_credentials(config: &AuthConfig) -> Result<Option<Credentials>, CredentialsError> {
    given(config.inner_client_authentication_credentials.as_deref())
        .map(Credentials::from_json)
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::tests::memory_files;

    fn open(files: &skua_store::ConfigFiles, config: &AuthConfig) -> Result<UserTable, UsersError> {
        let users =
            UserTable::open(ConfigFile::new(files.clone(), USERS_FILE), config, <_>::default())?;
        users.add_configured()?;
        Ok(users)
    }

    fn with_first(text: &str) -> AuthConfig {
        AuthConfig { init_authentication_user: Some(text.to_owned()), ..AuthConfig::default() }
    }

    #[test]
    fn the_first_user_is_made_once_and_kept() {
        let files = memory_files();
        let config = with_first(r#"{"username":"admin","password":"one"}"#);
        let users = open(&files, &config).expect("right");
        let user = users.acl_table().load_full().user("admin").expect("made").clone();
        assert_eq!(user.kind, UserType::Super);
        drop(users);
        let again = with_first(r#"{"username":"admin","password":"two"}"#);
        let users = open(&files, &again).expect("right");
        let info = users.acl_table().load().user("admin").expect("kept").info_with_password();
        assert_eq!(info.password.as_deref(), Some("one"), "an existing user stays");
        drop(users);
        for (first, second) in [("one", "dropped"), ("dropped", "one")] {
            let text = format!(
                r#"{{"username":"admin","password":"{first}","secondaryPassword":"{second}"}}"#
            );
            let users = open(&files, &with_first(&text)).expect("right");
            assert!(users.acl_table().load().user("admin") == Some(&user), "{text}");
        }
    }

    #[test]
    fn a_brokers_account_that_is_also_the_administrator_loses_its_old_password() {
        let files = memory_files();
        let stored_after = |secrets: &str| {
            let account = format!(r#"{{"accessKey":"admin",{secrets}}}"#);
            let config = AuthConfig {
                inner_client_authentication_credentials: Some(account),
                ..with_first(r#"{"username":"admin","password":"old"}"#)
            };
            let users = open(&files, &config).expect("right");
            let info = users.acl_table().load().user("admin").expect("made").info_with_password();
            (info.password.expect("asked for"), info.secondary_password)
        };
        stored_after(r#""secretKey":"old","secondarySecretKey":"new""#);
        stored_after(r#""secretKey":"new","secondarySecretKey":"old""#);
        assert_eq!(stored_after(r#""secretKey":"new""#), ("new".to_owned(), None));
    }

    #[test]
    fn a_certificate_does_not_bring_the_first_password_of_the_brokers_account_back() {
        let account = r#"{"accessKey":"admin","certificate":true,"secondarySecretKey":"new"}"#;
        let config = AuthConfig {
            inner_client_authentication_credentials: Some(account.to_owned()),
            ..with_first(r#"{"username":"admin","password":"stolen"}"#)
        };
        assert!(matches!(configured_users(&config), Err(UsersError::CertifiedAdministrator(_))));
    }

    #[test]
    fn users_from_the_time_without_access_control_get_no_rights_during_the_reports() {
        let config = |authentication_enabled, access_control_report_only| AuthConfig {
            authentication_enabled,
            access_control_report_only,
            ..with_first(r#"{"username":"admin","password":"one"}"#)
        };
        let files = memory_files();
        let add = |it: &AclTable| Ok(it.clone().with_user(User::new("eve", "x", UserType::Super)));
        open(&files, &config(false, false)).expect("right").change(add).expect("memory");
        let refusal = open(&files, &config(true, true)).err().expect("a refusal").to_string();
        assert!(refusal.contains("auth.json.bak"), "the start would fall back to that file");
        open(&files, &config(true, false)).expect("as in RocketMQ").export().expect("memory");
        assert!(open(&files, &config(true, true)).is_ok());

        let files = memory_files();
        open(&files, &config(false, false)).expect("right");
        let users =
            open(&files, &config(true, true)).expect("only the configuration has made users");
        users.change(add).expect("memory");
        assert!(open(&files, &config(true, true)).is_ok());
    }

    #[test]
    fn nothing_is_written_where_nobody_is_made() {
        let files = memory_files();
        open(&files, &AuthConfig::default()).expect("empty");
        assert_eq!(files.read(USERS_FILE).expect("memory"), None);
    }

    #[test]
    fn a_first_user_that_is_none_stops_the_start() {
        let files = memory_files();
        for text in ["{", "{}", r#"{"username":"x"}"#, r#"{"username":" ","password":"p"}"#] {
            assert!(open(&files, &with_first(text)).is_err(), "{text}");
        }
    }
}
