//! Asks and changes a group of brokers that elects its master.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::Value;
use skua_protocol::Command;
use skua_protocol::request::RaftControl;

use crate::client::{CALL_TIMEOUT, ClusterClient};
use crate::failure::{AdminError, ServerRole};

/// The additional time that the leader gets for its answer, compared with the first member.
const LEADER_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Tells each member that answers, because there is no leader. Succeeds when they have elected one.
pub async fn give_up(
    cluster: &ClusterClient,
    addrs: &[String],
    member: i64,
) -> Result<Value, AdminError> {
    let ask = |addr, action: &str| {
        let header = RaftControl { action: action.into(), id: Some(member), address: None };
        control(cluster, addr, header, CALL_TIMEOUT)
    };
    let answers = join_all(addrs.iter().map(|addr| ask(addr.as_str(), "status"))).await;
    let name = format!("n{member}");
    if answers.iter().flatten().any(|status| status["id"] == *name) {
        return Err(AdminError::other(format!(
            "{name} runs, so check its peer port; nothing was changed"
        )));
    }
    for (addr, _) in addrs.iter().zip(&answers).filter(|(_, answer)| answer.is_ok()) {
        ask(addr.as_str(), "give-up").await?;
    }
    let began = Instant::now();
    loop {
        let (_, status) = query_status(cluster, addrs).await?;
        if !status["leader"].is_null() {
            return Ok(status);
        }
        if began.elapsed() > CALL_TIMEOUT * 3 {
            return Err(AdminError::other(
                "there is still no leader. A majority must run, and each member that waits must be told",
            ));
        }
        tokio::time::sleep(LEADER_GRACE_PERIOD).await;
    }
}

pub async fn control(
    cluster: &ClusterClient,
    addr: &str,
    header: RaftControl,
    limit: Duration,
) -> Result<Value, AdminError> {
    let answer = cluster.call_within(addr, Command::request(&header), limit).await?;
    answer.accepted(ServerRole::Broker)?.json()
}

pub fn leads(status: &Value) -> bool {
    status["role"] == "leader"
}

/// Asks all members at the same time and returns the address and the status of the leader. If the
/// leader does not answer, the member with the latest term counts.
pub async fn query_status(
    cluster: &ClusterClient,
    addrs: &[String],
) -> Result<(String, Value), AdminError> {
    let mut asked: FuturesUnordered<_> = addrs
        .iter()
        .map(|addr| async move {
            let header = RaftControl { action: "status".into(), id: None, address: None };
            (addr, control(cluster, addr, header, CALL_TIMEOUT).await)
        })
        .collect();
    let (mut best, mut failed) = (None::<(String, Value)>, None);
    let mut until = Instant::now() + CALL_TIMEOUT;
    while let Ok(Some((addr, answer))) = tokio::time::timeout_at(until.into(), asked.next()).await {
        match answer {
            Ok(status) => {
                // Without a leader, a suspect member shows for whom the group waits.
                let rank = |it: &Value| (it["term"].as_u64(), leads(it), it["suspect"] == true);
                if best.as_ref().is_none_or(|(_, known)| rank(known) < rank(&status)) {
                    best = Some((addr.clone(), status));
                }
                until = until.min(Instant::now() + LEADER_GRACE_PERIOD);
            }
            Err(failure) => failed = Some(failure),
        }
        if best.as_ref().is_some_and(|(_, status)| leads(status)) {
            break;
        }
    }
    let nobody = || AdminError::other(format!("no answer from {}", addrs.join(" or ")));
    best.ok_or_else(|| failed.unwrap_or_else(nobody))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::Arc;

    use serde_json::json;
    use skua_protocol::service::{ConnectionId, Peer, Service, ServiceOutcome};
    use skua_protocol::{Millis, RequestCode};
    use skua_remoting::{BindOptions, Listener, Server, ServerOptions};

    use super::*;

    /// A member that gives the same answer to every request.
    struct Member(Value);

    impl Service for Member {
        fn serve(
            self: Arc<Self>,
            _: &Arc<dyn Peer>,
            request: Command,
            _: Millis,
        ) -> ServiceOutcome {
            assert_eq!(request.code, RequestCode::RaftControl as i32);
            ServiceOutcome::Reply(Command::success().with_body(self.0.to_string()))
        }

        fn closed(&self, _: ConnectionId, _: Millis) {}
    }

    fn member(status: Value) -> (Server, String) {
        let listener = Listener::bind("127.0.0.1", 0, &BindOptions::default()).expect("a port");
        let server = Server::start(listener, Arc::new(Member(status)), ServerOptions::default());
        let server = server.expect("a bound socket");
        let addr = server.local_addr().to_string();
        (server, addr)
    }

    #[tokio::test]
    async fn a_frozen_leader_is_not_waited_for_when_another_member_answers() {
        // The kernel accepts the connection, but nobody reads from it.
        let frozen = TcpListener::bind("127.0.0.1:0").expect("a port");
        let frozen = (frozen.local_addr().expect("bound").to_string(), frozen);
        let (_old, old) = member(json!({"role": "follower", "term": 3, "id": "n2"}));
        let (_one, one) = member(json!({"role": "follower", "term": 4, "id": "n1"}));
        let cluster = ClusterClient::new(Vec::new(), CALL_TIMEOUT);
        let begun = Instant::now();
        let addrs = [frozen.0.clone(), old.clone(), one.clone()];
        let (addr, status) = query_status(&cluster, &addrs).await.expect("an answer");
        assert_eq!((addr, &status["id"]), (one.clone(), &json!("n1")), "the latest term counts");
        assert!(begun.elapsed() < CALL_TIMEOUT, "{:?}", begun.elapsed());

        let (_leader, leader) = member(json!({"role": "leader", "term": 4, "id": "n3"}));
        let addrs = [frozen.0.clone(), one, leader.clone()];
        assert_eq!(query_status(&cluster, &addrs).await.expect("an answer").0, leader);

        let failure =
            query_status(&cluster, &["127.0.0.1:1".to_owned()]).await.expect_err("nobody");
        assert!(failure.to_string().contains("cannot connect to 127.0.0.1:1"), "{failure}");
    }
}
