//! How brokers recognise each other.

use anyhow::Context;
use skua_acl::Credentials;
use skua_broker::inner_credentials;
use skua_config::Settings;

/// Credentials by which brokers recognise each other at the ports for replication and for groups that elect
/// their master.
#[derive(Clone, Default)]
pub struct PeerAuth {
    /// The account of `innerClientAuthenticationCredentials`.
    pub account: Option<Credentials>,
    /// This broker has access control, so these ports refuse strangers, too.
    pub guarded: bool,
}

impl PeerAuth {
    pub fn of(settings: &Settings) -> anyhow::Result<Self> {
        let account =
            inner_credentials(&settings.auth).context("innerClientAuthenticationCredentials")?;
        let auth = &settings.auth;
        let guarded =
            auth.authentication_enabled || auth.authorization_enabled || settings.broker.acl_enable;
        // Replicas forward new passwords, so a stranger must not become one while refusals are only reported.
        Ok(Self {
            guarded: guarded && (account.is_some() || !auth.access_control_report_only),
            account,
        })
    }

    /// False if the other brokers would refuse a question, because this broker has no account.
    pub(crate) fn may_ask(&self) -> bool {
        !self.guarded || self.account.is_some()
    }
}
