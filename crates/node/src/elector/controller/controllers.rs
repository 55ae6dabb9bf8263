//! Finds the controllers and their leader, and sends them requests and heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use skua_config::addresses;
use skua_protocol::request::{BrokerHeartbeat, ControllerGetMetadataInfo, Request};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, ReplicaSetId, ResponseCode};
use skua_remoting::{CallError, read_answer};
use skua_store::Store;

use crate::name_servers::resolve;
use crate::parts::NodeParts;
use crate::replica_set::ReplicaSet;
use crate::runtime::{RpcClient, Runtime, Task};

/// The time limit for the answer of a controller or of another replica.
pub(super) const RPC_TIMEOUT_MS: u64 = 2_000;
/// How often the controllers' names are looked up.
const DNS_REFRESH_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct ControllerClient {
    runtime: Runtime,
    client: RpcClient,
    addrs: Mutex<BTreeSet<String>>,
    leader: Mutex<Option<String>>,
    /// For each controller, when the last heartbeat was sent that it has answered, on the monotonic clock.
    heartbeats: Mutex<BTreeMap<String, Millis>>,
    replica_set: Arc<ReplicaSet>,
    store: Arc<Store>,
}

impl ControllerClient {
    pub(crate) fn new(parts: &NodeParts, set: Arc<ReplicaSet>, client: RpcClient) -> Arc<Self> {
        let NodeParts { runtime, settings, store, .. } = parts;
        let addrs = addresses::split(&settings.broker.controller_addr).map(str::to_owned).collect();
        Arc::new(Self {
            runtime: runtime.clone(),
            client,
            addrs: Mutex::new(addrs),
            leader: Mutex::default(),
            heartbeats: Mutex::default(),
            replica_set: set,
            store: store.clone(),
        })
    }

    fn addrs(&self) -> BTreeSet<String> {
        lock(&self.addrs).clone()
    }

    /// Takes every address of the configured names for a controller, for as long as this runs.
    pub(crate) async fn follow_dns(self: Arc<Self>) {
        let runtime = &self.runtime;
        let names = std::mem::take(&mut *lock(&self.addrs));
        loop {
            let mut found = BTreeSet::new();
            for name in &names {
                found.extend(resolve(runtime, name).await);
            }
            if !found.is_empty() {
                *lock(&self.addrs) = found;
            }
            runtime.sleep(DNS_REFRESH_INTERVAL).await;
        }
    }

    /// The address of the leader. It is looked for again after a call has failed.
    pub(crate) async fn leader(&self) -> anyhow::Result<String> {
        if let Some(leader) = &*lock(&self.leader) {
            return Ok(leader.clone());
        }
        let ask = |addr: String| async {
            (self.client.request(&addr, &ControllerGetMetadataInfo {}, RPC_TIMEOUT_MS).await, addr)
        };
        let mut asking: FuturesUnordered<_> = self.addrs().into_iter().map(ask).collect();
        let (mut leader, mut cause) = (None, "none is the leader".to_owned());
        while let Some((answer, addr)) = asking.next().await {
            match answer {
                Ok(answer) if answer.is_leader == Some(true) => {
                    leader = Some(addr);
                    break;
                }
                Ok(answer) => {
                    leader = answer.controller_leader_address.map(String::from).or(leader)
                }
                Err(error) => cause = error.to_string(),
            }
        }
        lock(&self.leader).clone_from(&leader);
        leader
            .with_context(|| format!("no leader among the controllers {:?}: {cause}", self.addrs()))
    }

    /// The leader has had a heartbeat at this time or later, so its time limit counts from there.
    pub(crate) fn last_heartbeat(&self) -> Option<Millis> {
        let leader = lock(&self.leader).clone()?;
        lock(&self.heartbeats).get(&leader).copied()
    }

    async fn send_heartbeat(
        &self,
        client: &RpcClient,
        addr: String,
        heartbeat: BrokerHeartbeat,
    ) -> Result<(), CallError> {
        let sent = self.runtime.monotonic();
        client.request(&addr, &heartbeat, RPC_TIMEOUT_MS).await?;
        lock(&self.heartbeats).entry(addr).and_modify(|at| *at = sent.max(*at)).or_insert(sent);
        Ok(())
    }

    /// Sends a request to the leader, exactly once.
    pub(crate) async fn call<H: Request>(
        &self,
        header: &H,
        body: Vec<u8>,
    ) -> anyhow::Result<(H::Response, Bytes)> {
        Ok(self.call_with_fields(header, body).await?.0)
    }

    /// Like [`call`](Self::call). Also returns the fields of the answer, because Skua's have more.
    pub(crate) async fn call_with_fields<H: Request>(
        &self,
        header: &H,
        body: Vec<u8>,
    ) -> anyhow::Result<((H::Response, Bytes), skua_protocol::header::ExtFields)> {
        let leader = self.leader().await?;
        let mut request = Command::request(header).with_body(body);
        if let Some(id) = self.replica_set.settled_id(&self.store) {
            request.fields.push(ReplicaSetId::FIELD, id.to_string());
        }
        let answer = self.client.call(&leader, request, RPC_TIMEOUT_MS).await.and_then(|answer| {
            let fields = answer.fields.clone();
            Ok((read_answer::<H>(&leader, answer)?, fields))
        });
        answer.map_err(anyhow::Error::from).inspect_err(|error| {
            if refusal(error).is_none_or(|code| code == ResponseCode::ControllerNotLeader) {
                *lock(&self.leader) = None;
            }
        })
    }
}

/// The response code, if the error is an answer.
pub(super) fn refusal(error: &anyhow::Error) -> Option<ResponseCode> {
    match error.downcast_ref()? {
        CallError::Refused { code, .. } => ResponseCode::from_i32(*code),
        _ => None,
    }
}

/// True if a failed request 1001 surely changes nothing. A controller that loses its leadership
/// refuses requests that may be in its log already.
pub(super) fn has_no_effect(error: &anyhow::Error) -> bool {
    use ResponseCode as C;
    let checks = [
        C::ControllerFencedMasterEpoch,
        C::ControllerFencedSyncStateSetEpoch,
        C::ControllerInvalidMaster,
        C::ControllerInvalidReplicas,
        C::ControllerBrokerNotAlive,
        C::ControllerAlterSyncStateSetFailed,
    ];
    error.downcast_ref().is_none_or(CallError::is_not_sent)
        || refusal(error).is_some_and(|code| checks.contains(&code))
}

/// Starts a task that sends heartbeats to all controllers. When it is dropped, its connections end, and
/// the controllers take the broker for dead at once.
///
/// Returns when the leader has answered a heartbeat, so that it can elect this broker.
pub(super) async fn start_heartbeats(
    controllers: Arc<ControllerClient>,
    interval: Duration,
    heartbeat: impl Fn() -> BrokerHeartbeat + Send + Sync + 'static,
) -> anyhow::Result<Task> {
    let client = controllers.runtime.client();
    controllers.send_heartbeat(&client, controllers.leader().await?, heartbeat()).await?;
    let spawner = controllers.runtime.clone();
    Ok(spawner.spawn(async move {
        let (runtime, mut calls) = (&controllers.runtime, Vec::new());
        loop {
            calls.retain_mut(Task::is_running);
            let mut addrs = controllers.addrs();
            addrs.extend(lock(&controllers.leader).clone());
            lock(&controllers.heartbeats).retain(|addr, _| addrs.contains(addr));
            for addr in addrs {
                let (own, client, heartbeat) = (controllers.clone(), client.clone(), heartbeat());
                calls.push(runtime.spawn(async move {
                    let _ = own.send_heartbeat(&client, addr, heartbeat).await;
                }));
            }
            runtime.sleep(interval).await;
        }
    }))
}
