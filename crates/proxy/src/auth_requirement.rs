//! The checks that a proxy demands of its brokers, and the brokers that do not make them.
//!
//! Safety does not depend on this list, because such a broker cannot serve a wrapped request. The list
//! is for the log and for `/ready`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use skua_acl::forwarded::{self, RequiredAuth};
use skua_config::AuthChecks;
use skua_protocol::sync::lock;
use skua_protocol::{Command, ResponseCode};

pub(crate) struct AuthRequirement {
    demand: RequiredAuth,
    unmet: Mutex<BTreeSet<Arc<str>>>,
}

impl AuthRequirement {
    pub(crate) fn of(checks: AuthChecks) -> Option<Self> {
        let demand = match checks {
            AuthChecks::None => return None,
            AuthChecks::Authentication => RequiredAuth::Authentication,
            AuthChecks::Authorization => RequiredAuth::Authorization,
        };
        Some(Self { demand, unmet: Mutex::default() })
    }

    pub(crate) fn wrap(&self, request: Command) -> Command {
        forwarded::wrap(request, self.demand)
    }

    /// Notes a broker's answer to a wrapped request. Returns the refusal for the client if the
    /// broker does not make the checks.
    pub(crate) fn refusal(&self, broker: &Arc<str>, answer: &Command) -> Option<Command> {
        if !forwarded::is_unmet(answer) {
            if answer.code == ResponseCode::Success as i32 && lock(&self.unmet).remove(broker) {
                tracing::info!(%broker, "the broker checks clients now");
            }
            return None;
        }
        let why = self.why(broker);
        if lock(&self.unmet).insert(broker.clone()) {
            skua_coverage::error!("{why}");
        }
        Some(forwarded::mark_denied(Command::error(ResponseCode::NoPermission, why)))
    }

    /// Why no client can be served, if none of these brokers makes the checks.
    pub(crate) fn why_unchecked(&self, brokers: &[Arc<str>]) -> Option<String> {
        let unmet = lock(&self.unmet);
        let first = brokers.first()?;
        brokers.iter().all(|broker| unmet.contains(broker)).then(|| self.why(first))
    }

    fn why(&self, broker: &str) -> String {
        let (what, keys) = match self.demand {
            RequiredAuth::Authentication => ("users", "authenticationEnabled=true"),
            RequiredAuth::Authorization => {
                ("users and their rights", "authenticationEnabled=true, authorizationEnabled=true")
            }
        };
        format!(
            "the proxy serves nobody through broker {broker}, because the proxy's file asks to check \
             {what}, and this broker does not check them for it. Set {keys} and the proxy's \
             innerClientAuthenticationCredentials in the broker's file. The broker must be Skua, \
             newer than 0.2.0"
        )
    }
}
