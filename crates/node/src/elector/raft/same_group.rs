//! A follower forwards commits and other requests of clients to its leader. The leader's
//! address can be a name that leads to a broker of another installation for a while. So the follower
//! asks for the group's origin first, on each new connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skua_broker::GROUP_ORIGIN_FIELD;
use skua_protocol::{Command, ResponseCode};
use skua_remoting::ServerCheck;

use super::net::PeerNetwork;
use crate::peer_auth::PeerAuth;
use crate::replica_set::origin_check;
use crate::runtime::Runtime;

/// The check for connections to the leader's port for clients.
pub(crate) fn leader_check(
    runtime: &Runtime,
    net: &Arc<PeerNetwork>,
    auth: &PeerAuth,
) -> Option<Arc<dyn ServerCheck>> {
    let (net, has_warned) = (net.clone(), AtomicBool::new(false));
    origin_check(runtime, auth, move |answer| {
        let verdict = judge(&net.origin(), answer);
        if !has_warned.swap(verdict.is_err(), Ordering::Relaxed)
            && let Err(cause) = &verdict
        {
            skua_coverage::warn!(cause, "no request is forwarded to the leader's address");
        }
        verdict
    })
}

fn judge(own: &str, answer: &Command) -> Result<(), String> {
    let remark = answer.remark.as_deref().unwrap_or_default();
    // Such a broker checks each client itself. ACL 1.0 has no code for this.
    if answer.code == ResponseCode::NoPermission as i32 || remark.contains("AclException") {
        return Ok(());
    }
    if answer.code != ResponseCode::Success as i32 {
        return Err(format!("this broker does not name its group: {remark}"));
    }
    // A leader of version 0.2.0 names no origin.
    match answer.fields.get(GROUP_ORIGIN_FIELD) {
        Some(origin) if origin != own => Err(format!(
            "this broker is in another group with the same name (origin {origin}, not {own}); \
             check brokerIP1 of the leader, and DNS"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broker_of_the_same_origin_passes() {
        let passes = |origin: &'static str| {
            let mut answer = Command::success();
            answer.fields.push(GROUP_ORIGIN_FIELD, origin);
            judge("0a", &answer).is_ok()
        };
        assert!(passes("0a") && !passes("0b") && !passes("none"));
        assert!(judge("0a", &Command::success()).is_ok(), "a leader that is not upgraded yet");
        assert!(judge("0a", &Command::error(ResponseCode::NoPermission, "who?")).is_ok());
        assert!(judge("0a", &Command::error(ResponseCode::SystemBusy, "later")).is_err());
    }
}
