//! The brokers of a cluster, as the gRPC endpoint of a proxy uses them.
//!
//! Each client has its own connections to the brokers. So the brokers know the client as they know clients
//! of the remoting protocol, and a proxy keeps nothing that another proxy would need.
//! Each user, else each address, gets a share of the connections that a proxy can open.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use skua_acl::{Credentials, DenialCounts, forwarded};
use skua_broker::{NOT_ACCEPTED_FIELD, REFUSED_BY_SLAVE_FIELD};
use skua_grpc::{
    BROKER_NAME_FIELD, BrokerBackend, BrokerQueues, DENIED_FIELD, Destination, RequiredTopicInfo,
    TopicRoute,
};
use skua_node::runtime::{ProxiedOptions, RpcClient, RpcOptions};
use skua_node::{NameServers, Runtime};
use skua_protocol::body::{AuditEntry, PERM_READ, PERM_WRITE, RouteData, TopicConfig};
use skua_protocol::header::ExtFields;
use skua_protocol::names::AUTO_CREATE_TOPIC;
use skua_protocol::quota::{FairQuota, QuotaOwner, QuotaPermit};
use skua_protocol::refusals::{LASTING_MS, Refusal, RefusalLog, RefusedRequest};
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::sync::lock;
use skua_protocol::{Command, Millis, RequestCode, ResponseCode, json};
use skua_remoting::{CallError, FairPermit, FairSemaphore, RpcHook, ServerCheck, descriptors};

use crate::auth_requirement::AuthRequirement;
use crate::call_timeout::CallTimeout;
use crate::directory::{BrokerDirectory, RouteLookup};

/// How often the name servers are asked for the brokers, and while there are none.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const NO_BROKERS_REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// How long a broker is looked for that cannot be reached. Clients wait for 3 s unless told otherwise.
const BROKER_LOOKUP_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Time for an answer, besides the time that the request itself says. The port ends a client's call
/// earlier if the client waits for less.
const RESPONSE_TIMEOUT_MS: u64 = 10_000;
/// Time for a connection. A master that is gone must not hold requests up.
const CONNECT_TIMEOUT_MS: u64 = 1_000;
/// Time for a client's answer to a broker's question.
const CLIENT_RESPONSE_TIMEOUT_MS: u64 = 9_000;
/// Queues that a topic gets from its first message, as with clients of the remoting protocol.
const AUTO_CREATED_QUEUES_MAX: i32 = 4;
/// Connections to one broker. Linux has about 28,000 ports for them.
const CONNECTIONS_PER_BROKER_MAX: u64 = 27_000;
/// Requests that clients may have under way on the proxy's own connection to one server, and the share of one
/// address. The probes of that server wait behind them.
const SHARED_CALLS_MAX: usize = 512;
const SHARED_CALLS_PER_ADDRESS_MAX: usize = 64;

#[derive(Clone)]
pub(crate) struct ClusterBackend(Arc<ClusterState>);

/// Clients with their connections.
type ConnectionsByClient = BTreeMap<ConnectionId, (Weak<dyn Peer>, Arc<ClientConnections>)>;

/// The connections of one client. They close when the client is gone and its last request has ended.
struct ClientConnections {
    client: RpcClient,
    holder: QuotaOwner,
    /// By the address of the broker: a place among all connections, and among those to this broker.
    connection_shares: Mutex<Vec<(String, [QuotaPermit; 2])>>,
}

/// Counts the connections of all clients.
#[derive(Default)]
struct ConnectionCounts {
    all: FairQuota,
    by_broker: HashMap<String, FairQuota>,
}

struct ClusterState {
    runtime: Runtime,
    directory: BrokerDirectory,
    /// Set if the proxy is told to check its clients.
    demanded: Option<AuthRequirement>,
    /// For questions to name servers, and for requests that may come after the client's end.
    own: RpcClient,
    /// The turns of clients on `own`, by the address of the broker. `None` stands for the name servers.
    turns_on_own: Mutex<HashMap<Option<Arc<str>>, FairSemaphore>>,
    /// The connections of each client.
    clients: Mutex<ConnectionsByClient>,
    connection_shares: Mutex<ConnectionCounts>,
    /// Signs the requests of clients, if the brokers have access control.
    hook: Option<RpcHook>,
    to_brokers: RpcOptions,
    /// The broker whose turn it is to store a message.
    turn: AtomicUsize,
    refusals: RefusalLog,
    denials: DenialCounts,
}

impl ClusterBackend {
    /// `account` is the brokers' account, if the brokers have access control.
    pub(crate) fn new(
        runtime: &Runtime,
        name_servers: Option<NameServers>,
        cluster: String,
        account: Option<Credentials>,
        demanded: Option<AuthRequirement>,
        check: Option<Arc<dyn ServerCheck>>,
    ) -> Self {
        // Requests of clients never get the proxy's own signature, only the proof that a proxy sends them.
        let hook = account.map(|account| {
            let runtime = runtime.clone();
            RpcHook(Arc::new(move |request: &mut Command, to| {
                if forwarded::is_forwarded(request) {
                    account.sign_for(request, to, runtime.now());
                }
            }))
        });
        let to_brokers = RpcOptions {
            check,
            connect_timeout_ms: Some(CONNECT_TIMEOUT_MS),
            ..RpcOptions::default()
        };
        let own = runtime.client_with(to_brokers.clone());
        Self(Arc::new(ClusterState {
            runtime: runtime.clone(),
            directory: BrokerDirectory::new(runtime, own.clone(), name_servers, cluster),
            demanded,
            own,
            turns_on_own: Mutex::default(),
            clients: Mutex::default(),
            connection_shares: Mutex::default(),
            hook,
            to_brokers,
            turn: AtomicUsize::new(0),
            refusals: RefusalLog::default(),
            denials: DenialCounts::default(),
        }))
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    pub(crate) fn directory(&self) -> &BrokerDirectory {
        &self.0.directory
    }

    /// For the proxy's own requests.
    pub(crate) fn own_client(&self) -> &RpcClient {
        &self.0.own
    }

    pub(crate) fn recent_refusals(&self) -> Vec<Refusal> {
        self.0.refusals.recent(LASTING_MS, self.runtime().monotonic())
    }

    /// The new entries for an audit log.
    pub(crate) fn take_audited(&self) -> Vec<AuditEntry> {
        self.0.denials.take_audited(self.runtime().now())
    }

    /// Keeps the list of brokers up to date, and tells why there is none.
    pub(crate) async fn follow(self) {
        let mut told = None;
        loop {
            self.directory().refresh().await;
            self.forget_gone();
            self.ask_for_checks().await;
            let last_error = self.directory().last_error();
            if last_error != told {
                match &last_error {
                    Some(why) => skua_coverage::warn!("clients get errors: {why}"),
                    None => tracing::info!(
                        brokers = self.directory().members().join(","),
                        "brokers found"
                    ),
                }
                told.clone_from(&last_error);
            }
            self.runtime()
                .sleep(if last_error.is_some() {
                    NO_BROKERS_REFRESH_INTERVAL
                } else {
                    REFRESH_INTERVAL
                })
                .await;
        }
    }

    /// Asks the brokers whether they make the demanded checks, so that the log says it before a
    /// client comes.
    async fn ask_for_checks(&self) {
        let ClusterState { directory, demanded: Some(demanded), own, .. } = &*self.0 else {
            return;
        };
        let ask = |name: Arc<str>| async move {
            let Some(addr) = directory.masters(&name).into_iter().next() else { return };
            let question = Command::raw_request(RequestCode::CheckClientConfig, ExtFields::new());
            if let Ok(answer) = own.call(&addr, demanded.wrap(question), CONNECT_TIMEOUT_MS).await {
                demanded.refusal(&name, &answer);
            }
        };
        join_all(directory.members().into_iter().map(ask)).await;
    }

    /// Why no client can be served, if no broker makes the demanded checks.
    pub(crate) fn why_unchecked(&self) -> Option<String> {
        self.0.demanded.as_ref()?.why_unchecked(&self.0.directory.members())
    }

    /// Closes connections of clients that are gone. Requests that were late may have opened them again.
    fn forget_gone(&self) {
        self.0.clients().retain(|_, (client, _)| client.strong_count() > 0);
    }
}

impl ClusterState {
    fn clients(&self) -> MutexGuard<'_, ConnectionsByClient> {
        lock(&self.clients)
    }

    /// The connections of a client.
    fn connections(&self, peer: &Arc<dyn Peer>) -> Arc<ClientConnections> {
        let mut clients = self.clients();
        let (_, client) = clients.entry(peer.id()).or_insert_with(|| {
            let (holder, peer) = (peer.holder(), Arc::downgrade(peer));
            let proxied = Some(ProxiedOptions {
                holder: holder.clone(),
                hook: self.hook.clone(),
                handler: Some(Arc::new(BrokerRequestRelay(peer.clone()))),
            });
            let client =
                self.runtime.client_with(RpcOptions { proxied, ..self.to_brokers.clone() });
            (
                peer,
                Arc::new(ClientConnections { client, holder, connection_shares: Mutex::default() }),
            )
        });
        client.clone()
    }

    /// Returns true if the client has a place for a connection to the broker at `addr`, or gets one.
    fn may_connect(&self, of: &ClientConnections, addr: &str) -> bool {
        let mut own = lock(&of.connection_shares);
        if own.iter().any(|(known, _)| known == addr) {
            return true;
        }
        let mut connection_shares = lock(&self.connection_shares);
        let ConnectionCounts { all, by_broker } = &mut *connection_shares;
        let to_one = by_broker.entry(addr.to_owned()).or_default();
        // The other descriptors are for the connections from clients.
        let has_room = all.has_room(descriptors::max() / 2, &of.holder, 1)
            && to_one.has_room(CONNECTIONS_PER_BROKER_MAX, &of.holder, 1);
        if has_room {
            own.push((
                addr.to_owned(),
                [all, to_one].map(|shares| shares.take(of.holder.clone(), 1)),
            ));
        }
        has_room
    }

    /// Waits until the client of `request` may use the connection that all clients share. A signature is not
    /// checked yet, so the client is known by its address.
    fn turn_on_own(
        &self,
        broker: Option<&Arc<str>>,
        request: &Command,
    ) -> impl Future<Output = FairPermit> + use<> {
        let client = forwarded::client(request).map_or([0; 4].into(), |it| it.ip());
        let new = || FairSemaphore::new(SHARED_CALLS_MAX, SHARED_CALLS_PER_ADDRESS_MAX);
        let mut all = lock(&self.turns_on_own);
        all.entry(broker.cloned()).or_insert_with(new).acquire(QuotaOwner::at(client))
    }

    /// The brokers that may get a request, in the order in which they are tried.
    fn receivers(&self, to: Destination<'_>) -> TargetBrokers {
        match to {
            Destination::Named(name) => TargetBrokers::These(vec![name.into()]),
            Destination::WriterOf(queues) => {
                let writers = queues.iter().filter(|queues| queues.writable() > 0);
                let mut names: Vec<_> = writers.map(|queues| queues.broker.clone()).collect();
                let first = self.turn.fetch_add(1, Relaxed) % names.len().max(1);
                names.rotate_left(first);
                TargetBrokers::These(self.directory.reachable_first(names))
            }
            Destination::Any => TargetBrokers::Members,
        }
    }

    /// Sends a request to one of its receivers. If none can be reached, or none is master, asks the name
    /// servers again for a while: a group of brokers elects a new master within a second.
    async fn call(
        &self,
        of: Option<&ClientConnections>,
        receivers: TargetBrokers,
        request: Command,
    ) -> Command {
        let client = of.map_or(&self.own, |of| &of.client);
        let mut give_up = None;
        let wait = CallTimeout { poll_ms: polls(&request), answer_ms: RESPONSE_TIMEOUT_MS };
        let silence = self.directory.silent_brokers();
        // A broker would take a request without this mark for one of the user in the proxy's certificate.
        let is_marked = self.hook.is_some() || forwarded::is_forwarded(&request);
        let mut request =
            if is_marked { request } else { forwarded::mark(request, ([0; 4], 0).into()) };
        if of.is_none() {
            forwarded::mark_shared(&mut request);
        }
        let request = match &self.demanded {
            Some(demanded) => demanded.wrap(request),
            None => request,
        };
        loop {
            let names = match &receivers {
                TargetBrokers::These(names) => names.clone(),
                TargetBrokers::Members => self.directory.members(),
            };
            let (mut busy, mut refused) = (None, None);
            let mut why = self.directory.last_error();
            for name in &names {
                let masters = self.directory.masters(name);
                if masters.is_empty() {
                    why = Some(no_master(name));
                }
                for addr in &masters {
                    let mut _turn = None;
                    if of.is_none() && !silence.is_silent(addr) {
                        _turn = Some(self.turn_on_own(Some(addr), &request).await);
                    }
                    if silence.is_silent(addr) {
                        why = Some(format!("broker {name} at {addr} does not answer"));
                        continue;
                    }
                    if of.is_some_and(|of| !self.may_connect(of, addr)) {
                        let why = "this user has too many clients at this proxy; start more proxies, \
                                   or raise the proxy's limit of open files (ulimit -n)";
                        return Command::error(ResponseCode::SystemBusy, why);
                    }
                    let when_late = || self.directory.has_failed(name);
                    let is_replaced = || self.directory.is_replaced(name, addr);
                    let request = request.clone();
                    let answer = silence.call(client, addr, request, wait, when_late, is_replaced);
                    let answer = answer.await;
                    if let (Some(demanded), Ok(answer)) = (&self.demanded, &answer)
                        && let Some(refusal) = demanded.refusal(name, answer)
                    {
                        // Another broker may check the client.
                        refused = Some(told_by(refusal, name));
                        continue;
                    }
                    // Without a master, the directory names a slave, and that slave's refusal is final.
                    let is_former_master = |answer: &Command| {
                        answer.fields.get(NOT_ACCEPTED_FIELD).is_some()
                            || answer.fields.get(REFUSED_BY_SLAVE_FIELD).is_some()
                                && self.directory.is_registered_master(addr)
                    };
                    match answer {
                        Ok(answer) if is_former_master(&answer) => {
                            why = Some(format!("broker {name} has no master now"));
                        }
                        // Another broker may store the message.
                        Ok(answer) if names.len() > 1 && is_unable(&answer) => busy = Some(answer),
                        Ok(answer) => return told_by(answer, name),
                        Err(error @ CallError::Timeout { .. }) => {
                            return unavailable(&error.to_string());
                        }
                        Err(error) => {
                            self.directory.has_failed(name);
                            why = Some(error.to_string());
                        }
                    }
                }
            }
            if let Some(answer) = busy.or(refused) {
                return answer;
            }
            // The time counts from the first failure, because a receive may have waited before it.
            let now = self.runtime.instant();
            if now >= *give_up.get_or_insert(now + BROKER_LOOKUP_TIMEOUT) {
                skua_coverage::mark!("a proxy gives up its search for a broker");
                return unavailable(&why.unwrap_or_else(|| "there is no broker".into()));
            }
            self.directory.refresh().await;
        }
    }

    /// Asks the name servers for the client of `question`.
    async fn route(
        &self,
        topic: &str,
        of_any_type: bool,
        question: &Command,
    ) -> Result<RouteLookup, Command> {
        let _turn = self.turn_on_own(None, question).await;
        self.directory.route(topic, of_any_type).await
    }

    async fn topic(
        &self,
        name: &str,
        question: Command,
        needs: RequiredTopicInfo,
        of_any_type: bool,
    ) -> Result<Option<TopicRoute>, Command> {
        let RouteLookup { data, group_queues } = self.route(name, of_any_type, &question).await?;
        let Some(route) = data else {
            // A message would create the topic on another broker, and so move its group.
            if let Some(broker) = group_queues.keys().next() {
                return Err(unavailable(&format!(
                    "topic {name} has no route: {}",
                    no_master(broker)
                )));
            }
            // Brokers whose `autoCreateTopicEnable` is true have this topic.
            let Some(route) = self.route(AUTO_CREATE_TOPIC, false, &question).await?.data else {
                return Ok(None);
            };
            let mut queues = queues_of(route);
            for at in &mut queues {
                (at.read, at.write) =
                    (at.read.min(AUTO_CREATED_QUEUES_MAX), at.write.min(AUTO_CREATED_QUEUES_MAX));
                (at.may_read, at.may_write) = (true, true);
            }
            queues.retain(|queues| queues.writable() > 0);
            return Ok((!queues.is_empty()).then(|| TopicRoute::new(queues, None)));
        };
        let queues = queues_of(route);
        if needs == RequiredTopicInfo::Queues
            && queues.iter().all(|at| self.directory.is_silent(&at.broker))
        {
            // Each broker checks the client's right, also if it does not have the topic.
            let answer = self.call(None, TargetBrokers::Members, question).await;
            let codes = [ResponseCode::Success, ResponseCode::TopicNotExist];
            let has_right = codes.iter().any(|code| answer.code == *code as i32);
            return if has_right { Ok(Some(TopicRoute::new(queues, None))) } else { Err(answer) };
        }
        let brokers = queues.iter().map(|queues| queues.broker.clone()).collect();
        let receivers = TargetBrokers::These(self.directory.reachable_first(brokers));
        let answer = self.call(None, receivers, question).await;
        if answer.code == ResponseCode::TopicNotExist as i32 {
            return Ok(None);
        }
        if answer.code != ResponseCode::Success as i32 {
            return Err(answer);
        }
        let config: TopicConfig = json::from_slice(&answer.body)
            .map_err(|error| Command::error(ResponseCode::SystemError, error.to_string()))?;
        let mut found = TopicRoute::new(queues, Some(config.attributes));
        let kept =
            group_queues.into_iter().map(|(broker, count)| (broker.into(), count.get().max(0)));
        found.group_queues.extend(kept);
        Ok(Some(found))
    }
}

enum TargetBrokers {
    These(Vec<Arc<str>>),
    /// All brokers of the cluster.
    Members,
}

/// Milliseconds that a request may wait at the broker for messages.
fn polls(request: &Command) -> u64 {
    let field = |name| request.fields.get(name)?.parse::<i64>().ok();
    let polls = field("pollTime").or_else(|| field("suspendTimeoutMillis"));
    polls.unwrap_or(0).clamp(0, 60_000).unsigned_abs()
}

/// Whether the broker cannot serve the request now, as clients of the remoting protocol judge it.
fn is_unable(answer: &Command) -> bool {
    [ResponseCode::ServiceNotAvailable, ResponseCode::SystemBusy]
        .iter()
        .any(|code| answer.code == *code as i32)
}

fn no_master(broker: &str) -> String {
    format!(
        "no master of broker {broker} is known. If this broker is gone for ever, `mqadmin \
         wipeWritePerm -b {broker}` moves its message groups to other brokers"
    )
}

fn unavailable(why: &str) -> Command {
    Command::error(ResponseCode::ServiceNotAvailable, why)
}

/// Adds to an answer what the endpoint reads there.
fn told_by(mut answer: Command, broker: &str) -> Command {
    if forwarded::is_denied(&answer) && answer.fields.get(DENIED_FIELD).is_none() {
        answer.fields.push(DENIED_FIELD, "true");
    }
    answer.fields.push(BROKER_NAME_FIELD, broker);
    answer
}

fn queues_of(route: RouteData) -> Vec<BrokerQueues> {
    let queues = route.queue_datas.into_iter().map(|at| {
        let counts = (at.read_queue_nums.get(), at.write_queue_nums.get());
        BrokerQueues::new(at.broker_name.into(), counts, at.perm & (PERM_READ | PERM_WRITE))
    });
    let mut queues: Vec<_> = queues.collect();
    queues.sort_by(|a, b| a.broker.cmp(&b.broker));
    queues
}

impl BrokerBackend for ClusterBackend {
    fn serve(
        &self,
        to: Destination<'_>,
        peer: &Arc<dyn Peer>,
        request: Command,
        _: Millis,
    ) -> ServiceOutcome {
        let (shared, client) = (self.0.clone(), self.0.connections(peer));
        let receivers = shared.receivers(to);
        ServiceOutcome::Later(Box::pin(async move {
            shared.call(Some(&client), receivers, request).await
        }))
    }

    fn ask(&self, to: Destination<'_>, request: Command, _: Millis) -> ServiceOutcome {
        let shared = self.0.clone();
        let receivers = shared.receivers(to);
        ServiceOutcome::Later(Box::pin(async move { shared.call(None, receivers, request).await }))
    }

    fn topic(
        &self,
        name: &str,
        question: Command,
        needs: RequiredTopicInfo,
        of_any_type: bool,
    ) -> BoxFuture<Result<Option<TopicRoute>, Command>> {
        let (shared, name) = (self.0.clone(), name.to_owned());
        Box::pin(async move { shared.topic(&name, question, needs, of_any_type).await })
    }

    fn only(&self) -> Option<&Arc<str>> {
        None
    }

    fn is_silent(&self, broker: &str) -> bool {
        self.0.directory.is_silent(broker)
    }

    fn record_refusal(&self, request: RefusedRequest<'_>) {
        let RefusedRequest { client, code, remark, .. } = request;
        self.0.denials.audit_connection(client, code, remark, self.runtime().now());
        self.0.refusals.record(request, self.runtime().monotonic());
    }

    fn closed(&self, peer: ConnectionId, _: Millis) {
        self.0.clients().remove(&peer);
    }
}

/// Hands the requests of brokers to the client that they are for.
struct BrokerRequestRelay(Weak<dyn Peer>);

impl Service for BrokerRequestRelay {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, request: Command, _: Millis) -> ServiceOutcome {
        let gone = || Command::error(ResponseCode::SystemError, "the client is gone");
        let Some(client) = self.0.upgrade() else { return ServiceOutcome::Reply(gone()) };
        if request.is_one_way() {
            // The broker asks again if the client does not read its stream.
            client.notify(request);
            return ServiceOutcome::Reply(Command::success());
        }
        let answer = client.call(request, CLIENT_RESPONSE_TIMEOUT_MS);
        ServiceOutcome::Later(Box::pin(async move {
            answer.await.unwrap_or_else(|error| {
                Command::error(ResponseCode::SystemError, error.to_string())
            })
        }))
    }

    fn closed(&self, _: ConnectionId, _: Millis) {}
}
