//! How brokers recognise each other.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use skua_acl::Credentials;
use skua_broker::inner_credentials;
use skua_config::Settings;
use skua_protocol::refusals::{ConnectionFault, RefusalRecorder, RefusedRequest};

/// Credentials by which brokers recognise each other at the ports for replication and for groups that elect
/// their master.
#[derive(Clone, Default)]
pub struct PeerAuth {
    /// The account of `innerClientAuthenticationCredentials`.
    pub account: Option<Credentials>,
    /// This broker has access control, so these ports refuse strangers, too.
    pub guarded: bool,
    /// It is set later, because the ports are made before their server.
    pub(crate) refusals: Arc<OnceLock<RefusalRecorder>>,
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
            refusals: Arc::default(),
        })
    }

    /// Passes the connections that these ports refuse to `recorder`.
    pub fn record_refusals_in(&self, recorder: RefusalRecorder) {
        self.refusals.get_or_init(|| recorder);
    }

    pub(crate) fn record_refusal(&self, from: IpAddr, fault: ConnectionFault, why: &dyn Display) {
        if let Some(recorder) = self.refusals.get() {
            recorder.record(RefusedRequest::connection(from, fault, &why.to_string()));
        }
    }

    /// False if the other brokers would refuse a question, because this broker has no account.
    pub(crate) fn may_ask(&self) -> bool {
        !self.guarded || self.account.is_some()
    }
}
