//! Finds servers that have gone silent, for example because their machine has lost its power.
//!
//! A call cannot find this out alone, because its client may give up first, and because long polls wait on
//! purpose. So a late call starts a probe: a request that every server answers at once. A server that does
//! not answer the probe is silent until it answers a later one.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::select;
use skua_node::Runtime;
use skua_node::runtime::{Instant, RpcClient, Task};
use skua_protocol::Command;
use skua_protocol::sync::lock;
use skua_remoting::CallError;

/// A call is late after this time. `SLOW_CALL_THRESHOLD` and [`PROBE_TIMEOUT_MS`] together are shorter than the 3 s that clients
/// wait, so that their next attempt avoids a silent server.
const SLOW_CALL_THRESHOLD: Duration = Duration::from_secs(1);
/// A call also starts a probe if its client gives up after at least this time.
const ABANDONED_CALL_THRESHOLD: Duration = Duration::from_millis(100);
/// Time for the answer to a probe.
const PROBE_TIMEOUT_MS: u64 = 1_000;
/// Time between two probes of a silent server.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The time that a call gets.
#[derive(Clone, Copy)]
pub(crate) struct CallTimeout {
    /// How long the server may hold the request on purpose. 0 unless the request is a long poll.
    pub poll_ms: u64,
    /// Time for the answer after that.
    pub answer_ms: u64,
}

/// Watches the servers of one kind.
pub(crate) struct FailureDetector {
    runtime: Runtime,
    client: RpcClient,
    probe: Command,
    suspects: Arc<SuspectServers>,
}

/// The servers that are probed now, by address.
type SuspectServers = Mutex<HashMap<String, SuspectServer>>;

struct SuspectServer {
    is_silent: bool,
    _probing: Task,
}

impl FailureDetector {
    /// `client` sends the probes. Any answer to `probe` counts, also a refusal.
    pub(crate) fn new(runtime: &Runtime, client: RpcClient, probe: Command) -> Self {
        Self { runtime: runtime.clone(), client, probe, suspects: Arc::default() }
    }

    pub(crate) fn is_silent(&self, addr: &str) -> bool {
        lock(&self.suspects).get(addr).is_some_and(|suspect| suspect.is_silent)
    }

    /// Stops the probes of servers that are no longer in use.
    pub(crate) fn retain(&self, is_in_use: impl Fn(&str) -> bool) {
        lock(&self.suspects).retain(|addr, _| is_in_use(addr));
    }

    /// Calls a server and watches the time. Runs `when_late` if the call is late and no long poll.
    /// A late call ends as if its connection had closed, when `is_replaced` says so.
    pub(crate) async fn call<IsReplaced: Future<Output = bool>>(
        &self,
        client: &RpcClient,
        addr: &str,
        request: Command,
        CallTimeout { poll_ms, answer_ms }: CallTimeout,
        when_late: impl FnOnce(),
        is_replaced: impl Fn() -> IsReplaced,
    ) -> Result<Command, CallError> {
        let poll = Duration::from_millis(poll_ms);
        let probe_from = Some(self.runtime.instant() + poll + ABANDONED_CALL_THRESHOLD);
        let mut unanswered = ProbeOnDrop { detector: self, addr, probe_from };
        let mut call = pin!(client.call(addr, request, poll_ms + answer_ms));
        let answer = match self.runtime.timeout(poll + SLOW_CALL_THRESHOLD, &mut call).await {
            Ok(answer) => answer,
            Err(_) => {
                self.suspect(addr, false);
                // RocketMQ's brokers end long polls up to 5 s late, so only the probe judges these.
                if poll_ms == 0 {
                    when_late();
                }
                let replaced = async {
                    while !is_replaced().await {
                        self.runtime.sleep(PROBE_INTERVAL).await;
                    }
                    let cause = "another broker has become master".into();
                    Err(CallError::Closed { addr: addr.to_owned(), cause })
                };
                select(call, pin!(replaced)).await.factor_first().0
            }
        };
        unanswered.probe_from = None;
        match answer {
            Err(CallError::ConnectTimeout { .. }) => self.suspect(addr, true),
            Err(CallError::Timeout { .. }) => self.suspect(addr, poll_ms == 0),
            _ => {}
        }
        answer
    }

    /// Starts to probe a server. With `is_silent`, the server is avoided until it has answered.
    fn suspect(&self, addr: &str, is_silent: bool) {
        let mut suspects = lock(&self.suspects);
        let suspect = suspects.entry(addr.to_owned()).or_insert_with(|| {
            let (client, request) = (self.client.clone(), self.probe.clone());
            let probes = probe(
                self.runtime.clone(),
                Arc::downgrade(&self.suspects),
                client,
                addr.to_owned(),
                request,
            );
            SuspectServer { is_silent: false, _probing: self.runtime.spawn(probes) }
        });
        suspect.is_silent |= is_silent;
    }
}

/// Starts a probe if a call is dropped before its answer, at `probe_from` or later.
struct ProbeOnDrop<'a> {
    detector: &'a FailureDetector,
    addr: &'a str,
    probe_from: Option<Instant>,
}

impl Drop for ProbeOnDrop<'_> {
    fn drop(&mut self) {
        if self.probe_from.is_some_and(|from| self.detector.runtime.instant() >= from) {
            self.detector.suspect(self.addr, false);
        }
    }
}

/// Probes a server until it answers.
async fn probe(
    runtime: Runtime,
    suspects: Weak<SuspectServers>,
    client: RpcClient,
    addr: String,
    request: Command,
) {
    let mut is_logged = false;
    loop {
        let answer = client.call(&addr, request.clone(), PROBE_TIMEOUT_MS).await;
        {
            let Some(suspects) = suspects.upgrade() else { return };
            let mut suspects = lock(&suspects);
            let Some(suspect) = suspects.get_mut(&addr) else { return };
            // Other errors cost a call no time. They do not end a silence, because the network reports
            // a machine without power as unreachable from time to time.
            suspect.is_silent |=
                matches!(answer, Err(CallError::Timeout { .. } | CallError::ConnectTimeout { .. }));
            if answer.is_ok() || !suspect.is_silent {
                suspects.remove(&addr);
                break;
            }
        }
        if !std::mem::replace(&mut is_logged, true) {
            skua_coverage::warn!(%addr, "a server gets no requests of gRPC clients until it answers again");
        }
        runtime.sleep(PROBE_INTERVAL).await;
    }
    if is_logged {
        tracing::info!(%addr, "the server answers again");
    }
}
