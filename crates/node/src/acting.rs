//! The tasks of `enableSlaveActingMaster`: heartbeats to name servers, rounds among the brokers of
//! one name, and the work of a slave whose master is dead.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use skua_broker::{Broker, PeerReplicas, Role};
use skua_protocol::body::BrokerMemberGroupResponse;
use skua_protocol::names::MASTER_ID;
use skua_protocol::request::{BrokerHeartbeat, GetBrokerMemberGroup};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, json};
use tokio::sync::{oneshot, watch};

use crate::parts::NodeParts;
use crate::repair_peers::saved_members;
use crate::runtime::{Runtime, Task};

/// The pause when no message is due, and between the rounds of a starting master.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Longest wait for a list of members.
const RPC_TIMEOUT_MS: u64 = 1_000;
/// The field of a heartbeat that asks for the list of members. RocketMQ's name servers ignore it.
const WITH_MEMBERS_FIELD: &str = "withMembers";

/// The addresses of the brokers of one name, by broker id.
type Members = BTreeMap<i64, String>;

pub(crate) struct ActingMasterTasks {
    talk: Task,
    work: Task,
    stop: oneshot::Sender<()>,
}

impl ActingMasterTasks {
    /// Returns `None` if the mode is off. Otherwise replaces `serves` with a signal that also waits
    /// until a master has the progress of its slaves.
    pub(crate) fn start(
        parts: &Arc<NodeParts>,
        serves: &mut watch::Receiver<bool>,
    ) -> Option<Self> {
        let NodeParts { runtime, broker, settings, .. } = &**parts;
        if !settings.broker.enable_slave_acting_master {
            return None;
        }
        let online = watch::Sender::new(false);
        let has_log = std::mem::replace(serves, online.subscribe());
        let calls =
            ActingMasterClient { parts: parts.clone(), heartbeat_answers: Mutex::default() };
        let talk = runtime.spawn(async move {
            tokio::join!(calls.heartbeats(), calls.rounds(has_log, online));
        });
        let (stop, stopped) = oneshot::channel();
        Some(Self {
            talk,
            work: runtime.spawn(work(runtime.clone(), broker.clone(), stopped)),
            stop,
        })
    }

    /// Waits for the messages that are on their way, so that nobody sends them again.
    pub(crate) async fn stop(self) {
        let _ = self.stop.send(());
        self.work.join().await;
        drop(self.talk);
    }
}

async fn work(runtime: Runtime, broker: Arc<Broker>, mut stopped: oneshot::Receiver<()>) {
    let (mut sent, mut was_well) = (Vec::new(), true);
    while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
        let acting = broker.clone();
        let act = move |runtime: &Runtime| acting.acting_slave().act(sent, runtime.now());
        let Ok(due) = runtime.spawn_blocking(act).await else { return };
        if let (true, Err(error)) = (std::mem::replace(&mut was_well, due.is_ok()), &due) {
            skua_coverage::error!(%error, "this broker cannot act for its master");
        }
        sent = broker.acting_slave().escape(due.unwrap_or_default()).await;
        if sent.is_empty() {
            runtime.sleep(POLL_INTERVAL).await;
        }
    }
    let saved = runtime.spawn_blocking(move |_| broker.acting_slave().save_escaped());
    if let Ok(Err(error)) = saved.await {
        skua_coverage::error!(%error, "messages that a slave has delivered may be delivered again");
    }
}

struct ActingMasterClient {
    parts: Arc<NodeParts>,
    /// The list in each name server's answer to the last heartbeat, and the time of that heartbeat.
    heartbeat_answers: Mutex<BTreeMap<String, (Millis, Members)>>,
}

impl ActingMasterClient {
    async fn heartbeats(&self) {
        let NodeParts { runtime, broker, name_servers, .. } = &*self.parts;
        let own = broker.unregistration();
        let mut beat = Command::request(&BrokerHeartbeat {
            cluster_name: own.cluster_name,
            broker_name: own.broker_name,
            broker_addr: own.broker_addr,
            ..BrokerHeartbeat::default()
        });
        beat.fields.set(WITH_MEMBERS_FIELD, "true");
        let settings = broker.current_settings();
        let limit_ms = settings.broker.send_heartbeat_timeout_millis.unsigned_abs().into();
        loop {
            let addrs = name_servers.now();
            let beats = addrs.iter().map(|addr| self.heartbeat(addr, beat.clone(), limit_ms));
            tokio::join!(
                join_all(beats),
                runtime.sleep(millis(settings.broker.broker_heartbeat_interval))
            );
        }
    }

    async fn heartbeat(&self, addr: &str, beat: Command, limit_ms: u64) {
        let sent_at = self.parts.runtime.monotonic();
        let answer = self.parts.client.call(addr, beat, limit_ms).await;
        let mut answers = lock(&self.heartbeat_answers);
        match answer.ok().and_then(|answer| members_in(&answer.body)) {
            Some(members) => answers.insert(addr.to_owned(), (sent_at, members)),
            None => answers.remove(addr),
        };
    }

    /// The list from a recent heartbeat, while this broker and its master are alive. The decision to act
    /// for a master needs a new list.
    fn members_from_heartbeat(&self, addr: &str, own_id: i64) -> Option<Members> {
        let NodeParts { runtime, broker, .. } = &*self.parts;
        let period_ms = i64::from(broker.current_settings().broker.sync_broker_member_group_period);
        let (sent_at, members) = lock(&self.heartbeat_answers).get(addr)?.clone();
        let is_recent = runtime.monotonic().since(sent_at) <= 2 * period_ms;
        let has_master = members.contains_key(&MASTER_ID) && !broker.lacks_master();
        (is_recent && has_master && members.contains_key(&own_id)).then_some(members)
    }

    async fn rounds(&self, has_log: watch::Receiver<bool>, online: watch::Sender<bool>) {
        let NodeParts { runtime, broker, .. } = &*self.parts;
        let settings = broker.current_settings();
        let keys = &settings.broker;
        let saved = saved_members(runtime, &settings);
        let mut members = PeerReplicas::new(broker.clone(), saved.lines());
        let mut has_log_since = None;
        loop {
            let (began, is_online) = (runtime.monotonic(), *online.borrow());
            let listed = self.members(is_online).await;
            let has_progress = members.round(listed.as_ref(), began).await;
            if !is_online && *has_log.borrow() {
                let waited = began.since(*has_log_since.get_or_insert(began));
                let waits = broker.role() == Role::Master
                    && !keys.skip_pre_online
                    && waited < keys.broker_not_active_timeout_millis;
                if waits && !has_progress {
                    self.invite(&listed.unwrap_or_default()).await
                } else {
                    online.send_replace(true);
                }
            }
            runtime
                .sleep(if is_online {
                    millis(keys.sync_broker_member_group_period)
                } else {
                    POLL_INTERVAL
                })
                .await;
        }
    }

    /// The brokers of this name that any name server knows; `None` if no name server answers.
    async fn members(&self, is_online: bool) -> Option<Members> {
        let NodeParts { broker, client, name_servers, .. } = &*self.parts;
        let (own, addrs) = (&broker.unregistration(), name_servers.now());
        let calls = addrs.iter().map(|addr| async move {
            if is_online && let Some(members) = self.members_from_heartbeat(addr, own.broker_id) {
                return Some(members);
            }
            let asked = GetBrokerMemberGroup {
                cluster_name: own.cluster_name.clone(),
                broker_name: own.broker_name.clone(),
            };
            members_in(&client.request_with_body(addr, &asked, "", RPC_TIMEOUT_MS).await.ok()?.1)
        });
        let mut all: Option<BTreeMap<_, _>> = None;
        for listed in join_all(calls).await.into_iter().flatten() {
            if is_online && !listed.contains_key(&own.broker_id) {
                broker.register_again();
            }
            all.get_or_insert_default().extend(listed);
        }
        all
    }

    /// Tells the slaves where this master is. They then follow it and send their consumer offsets.
    async fn invite(&self, listed: &Members) {
        let (here, client) = (self.parts.invitation(), &self.parts.client);
        join_all(listed.values().map(|addr| client.request(addr, &here, RPC_TIMEOUT_MS))).await;
    }
}

fn members_in(body: &[u8]) -> Option<Members> {
    Some(json::from_slice::<BrokerMemberGroupResponse>(body).ok()?.broker_member_group.broker_addrs)
}

fn millis(value: i32) -> Duration {
    Duration::from_millis(value.unsigned_abs().into())
}
