//! State that all calls share, and the way of a call to the broker.

mod clients;

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, RwLock, Weak};

use futures_util::future::join_all;
use skua_protocol::names::{self, SystemTopics};
use skua_protocol::pushes::PushBudget;
use skua_protocol::quota::keeping;
use skua_protocol::refusals::{ConnectionFault, RefusedRequest};
use skua_protocol::request::{
    ChangeMessageInvisibleTime, ChangeMessageInvisibleTimeResponse, GetSubscriptionGroupConfig,
    GetTopicConfig, PopMessage, Request,
};
use skua_protocol::service::{BoxFuture, FORWARD_OVERHEAD_BYTES, Peer, ServiceOutcome};
use skua_protocol::{Command, Millis, json};
use smallvec::SmallVec;

use crate::brokers::{BrokerBackend, Destination, RequiredTopicInfo};
use crate::call_metrics::CallMetrics;
use crate::client::{Caller, Client, ClientMemory, InFlightMessage, SignedUser};
use crate::error::GrpcError;
use crate::handle::ReceiptHandle;
use crate::message::{MessageLimits, full_name};
use crate::metadata_cache::{
    GROUP_CACHE_TTL_MS, GroupMetadata, MetadataCache, TOPIC_CACHE_TTL_MS, TopicMetadata,
};
use crate::proto::{Code, Endpoints, MessageQueue, Resource};
use crate::runtime::{GrpcRuntime, finish};

/// Bytes of the longest name of a broker in a call. A receive keeps it.
const BROKER_NAME_LEN_MAX: usize = 1024;

/// One item for each message of a call. Most calls have one message, and then this needs no allocation.
pub(crate) type InlineVec<T> = SmallVec<[T; 1]>;

/// Access control: who calls, and what they may do.
pub trait GrpcAuthorizer: Send + Sync + 'static {
    /// Checks the signature of a caller at the address `from`. Refuses callers without one, if they need it.
    fn authenticate(
        &self,
        signed: Option<&Arc<SignedUser>>,
        from: SocketAddr,
    ) -> BoxFuture<Result<(), GrpcError>>;

    /// Checks a signature that was right earlier, because its user may be gone. A proxy leaves this to the
    /// brokers.
    fn check_signature(
        &self,
        _signed: Option<&SignedUser>,
        _from: IpAddr,
    ) -> Result<(), GrpcError> {
        Ok(())
    }

    /// Checks the signature of a call that is still open, whatever its age. A proxy asks a broker.
    fn authenticate_again(
        &self,
        signed: Option<&Arc<SignedUser>>,
        from: SocketAddr,
    ) -> BoxFuture<Result<(), GrpcError>> {
        Box::pin(std::future::ready(self.check_signature(signed.map(|it| &**it), from.ip())))
    }

    /// Whether the user may send this request to a broker.
    fn authorize(
        &self,
        signed: Option<&SignedUser>,
        request: &Command,
        from: IpAddr,
    ) -> Result<(), GrpcError>;

    /// Writes the client into a request, so that the broker knows whose rights count.
    fn identify(
        &self,
        signed: Option<&SignedUser>,
        client: SocketAddr,
        request: Command,
    ) -> Command;
}

/// Settings from the configuration.
#[derive(Clone, Debug)]
pub struct EndpointOptions {
    pub cluster: String,
    /// Endpoints that every route names. Without them a route names those that the client dialled.
    pub endpoints: Option<Endpoints>,
    pub message: MessageLimits,
    /// Bounds what clients are sent by themselves. Ports of the same server share it.
    pub pushes: Arc<PushBudget>,
    /// Bytes for the settings and the messages in flight of all clients.
    pub client_bytes_max: u64,
}

pub struct Endpoint {
    pub(crate) brokers: Arc<dyn BrokerBackend>,
    pub(crate) runtime: Arc<dyn GrpcRuntime>,
    pub(crate) gate: Option<Arc<dyn GrpcAuthorizer>>,
    pub(crate) options: EndpointOptions,
    system_topics: SystemTopics,
    topics: MetadataCache<TopicMetadata>,
    groups: MetadataCache<GroupMetadata>,
    clients: RwLock<HashMap<ClientKey, Arc<Client>>>,
    client_memory: ClientMemory,
    /// Clients that made room for others, and have to be ended.
    forgotten: Mutex<Vec<Arc<Client>>>,
    /// The renewals at each broker. An entry is dead when its task has ended.
    renewals: Mutex<HashMap<String, Weak<ReceiptRenewals>>>,
    /// Calls that were answered.
    pub calls: CallMetrics,
}

/// A client id counts within its user only: nobody takes another's client over by its id.
type ClientKey = (Option<Arc<str>>, Arc<str>);

/// Messages whose invisible time ends soon, each by its client and the receipt that the client knows.
type ReceiptRenewals = Vec<(Arc<Client>, Box<str>)>;

impl Endpoint {
    /// `gate` decides about every call.
    pub fn new(
        brokers: Arc<dyn BrokerBackend>,
        runtime: Arc<dyn GrpcRuntime>,
        gate: Option<Arc<dyn GrpcAuthorizer>>,
        options: EndpointOptions,
    ) -> Arc<Self> {
        let broker_name = brokers.only().map_or("", |name| &**name);
        Arc::new(Self {
            system_topics: SystemTopics::new(&options.cluster, broker_name, None),
            client_memory: ClientMemory::new(options.client_bytes_max),
            brokers,
            runtime,
            gate,
            options,
            topics: MetadataCache::new(TOPIC_CACHE_TTL_MS),
            groups: MetadataCache::new(GROUP_CACHE_TTL_MS),
            clients: RwLock::default(),
            forgotten: Mutex::default(),
            renewals: Mutex::default(),
            calls: CallMetrics::default(),
        })
    }

    /// The listener has served the calls that arrived together.
    pub fn round_ended(&self) {
        self.brokers.round_ended();
    }

    /// The listener does not serve a connection of `client`.
    pub fn record_refused_connection(&self, client: IpAddr, fault: ConnectionFault, remark: &str) {
        self.brokers.record_refusal(RefusedRequest::connection(client, fault, remark));
    }

    /// Whether the caller may send this request to the broker.
    pub(crate) fn check_right(&self, caller: &Caller, request: &Command) -> Result<(), GrpcError> {
        let Some(gate) = &self.gate else { return Ok(()) };
        gate.authorize(caller.signed.as_deref(), request, caller.addr.ip())
    }

    /// Whether the caller may consume the topic with this group.
    pub(crate) fn check_consumer(
        &self,
        caller: &Caller,
        topic: &str,
        group: &str,
    ) -> Result<(), GrpcError> {
        if self.gate.is_none() {
            return Ok(());
        }
        let pop = PopMessage {
            topic: topic.into(),
            consumer_group: group.into(),
            ..PopMessage::default()
        };
        self.check_right(caller, &Command::request(&pop))
    }

    /// Whether the caller may still have the messages that it has waited for.
    pub(crate) fn check_after_wait(
        &self,
        caller: &Caller,
        topic: &str,
        group: &str,
    ) -> Result<(), GrpcError> {
        let Some(gate) = &self.gate else { return Ok(()) };
        gate.check_signature(caller.signed.as_deref(), caller.addr.ip())?;
        self.check_consumer(caller, topic, group)
    }

    /// The refusal, if the password that has opened a call is no longer valid. A broker that
    /// is away refuses nothing.
    pub(crate) async fn late_refusal(
        &self,
        signed: Option<&Arc<SignedUser>>,
        from: SocketAddr,
    ) -> Option<GrpcError> {
        let checked = self.gate.as_ref()?.authenticate_again(signed, from).await;
        checked.err().filter(|refusal| refusal.code == Code::Unauthorized)
    }

    /// Whether the client has the right to a request that the endpoint makes for it.
    pub(crate) fn check_client(&self, client: &Client, request: &Command) -> Result<(), GrpcError> {
        let Some(gate) = &self.gate else { return Ok(()) };
        gate.authorize(client.signed().as_deref(), request, client.remote_addr().ip())
    }

    fn identify(&self, client: &Client, request: Command) -> Command {
        match &self.gate {
            Some(gate) => gate.identify(client.signed().as_deref(), client.remote_addr(), request),
            None => request,
        }
    }

    /// Starts a request of a client; its answer is to be awaited by [`finish`](Self::finish).
    pub(crate) fn start(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
        to: Destination<'_>,
        request: Command,
    ) -> Result<ServiceOutcome, GrpcError> {
        self.check_right(caller, &request)?;
        let mut request = Command { language: client.language, ..request };
        if self.brokers.is_remote() {
            let fields: usize = request.fields.iter().map(|(_, value)| value.len()).sum();
            // The request, its copy in the connection's queue and a receive may outlive the call.
            let reservation =
                caller.memory.reserve(FORWARD_OVERHEAD_BYTES as usize + 3 * fields)?;
            let body = (!request.body.is_empty()).then(|| caller.memory.of_request());
            request.body = keeping(request.body, (reservation, body));
        }
        // The client's signature and address could be those of another caller with the same id.
        if let Some(gate) = &self.gate {
            request = gate.identify(caller.signed.as_deref(), caller.addr, request);
        }
        let peer: Arc<dyn Peer> = client.clone();
        Ok(self.brokers.serve(to, &peer, request, self.runtime.now()))
    }

    /// Whether requests go to another server now.
    pub fn forwards(&self) -> bool {
        self.brokers.is_remote()
    }

    fn serve(&self, to: Destination<'_>, client: &Arc<Client>, request: Command) -> ServiceOutcome {
        let request = self.identify(client, request);
        let peer: Arc<dyn Peer> = client.clone();
        self.brokers.serve(to, &peer, request, self.runtime.now())
    }

    pub(crate) fn finish<'a>(
        &'a self,
        client: &'a Client,
        outcome: ServiceOutcome,
    ) -> impl Future<Output = Command> {
        finish(&*self.runtime, client, outcome)
    }

    /// Waits for all answers at the same time.
    pub(crate) async fn finish_all(
        &self,
        client: &Client,
        outcomes: InlineVec<ServiceOutcome>,
    ) -> InlineVec<Command> {
        match outcomes.into_inner() {
            Ok([ServiceOutcome::Reply(answer)]) => SmallVec::from_buf([answer]),
            Ok([only]) => SmallVec::from_buf([self.finish(client, only).await]),
            Err(all) => {
                join_all(all.into_iter().map(|outcome| self.finish(client, outcome))).await.into()
            }
        }
    }

    pub(crate) async fn call(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
        to: Destination<'_>,
        request: Command,
    ) -> Result<Command, GrpcError> {
        let outcome = self.start(caller, client, to, request)?;
        Ok(self.finish(client, outcome).await)
    }

    /// Like [`call`](Self::call), with typed headers. Any response code except SUCCESS is an error.
    pub(crate) async fn answer_to<R: Request>(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
        to: Destination<'_>,
        request: &R,
    ) -> Result<R::Response, GrpcError> {
        let answer = self.call(caller, client, to, Command::request(request)).await?;
        GrpcError::check(&answer)?;
        answer.header().map_err(GrpcError::internal)
    }

    /// Sends a request to each of these brokers at the same time. Counts its body, which the endpoint has built.
    pub(crate) async fn call_each(
        &self,
        caller: &Caller,
        client: &Arc<Client>,
        brokers: &[Arc<str>],
        mut request: Command,
    ) -> Result<InlineVec<Command>, GrpcError> {
        let reservation = caller.memory.reserve(request.body.len())?;
        request.body = keeping(request.body, reservation);
        let start =
            |name: &Arc<str>| self.start(caller, client, Destination::Named(name), request.clone());
        let started = brokers.iter().map(start).collect::<Result<_, _>>()?;
        Ok(self.finish_all(client, started).await)
    }

    /// A request that the client has not sent, but that the endpoint needs to serve it. It may come after
    /// the client's end. There are no requests for which the rights of the endpoint count.
    pub(crate) async fn ask_for(
        &self,
        client: &Client,
        to: Destination<'_>,
        request: Command,
    ) -> Command {
        let request = self.identify(client, request);
        self.finish(client, self.brokers.ask(to, request, self.runtime.now())).await
    }

    /// The name of the broker that a client has chosen a queue of.
    pub(crate) fn broker_of<'a>(
        &'a self,
        queue: Option<&'a MessageQueue>,
    ) -> Result<&'a str, GrpcError> {
        if let Some(only) = self.brokers.only() {
            return Ok(only);
        }
        let named = queue.and_then(|queue| queue.broker.as_ref()).map(|broker| &*broker.name);
        named.filter(|name| (1..=BROKER_NAME_LEN_MAX).contains(&name.len())).ok_or_else(|| {
            let text = "the message queue does not name its broker; accepted: a queue of \
                        QueryRoute or QueryAssignment";
            GrpcError::new(Code::BadRequest, text)
        })
    }

    /// The names of the brokers that have queues of these topics, [`without_silent`](Self::without_silent)
    /// ones.
    pub(crate) async fn brokers_with(
        &self,
        client: &Client,
        topics: &[String],
    ) -> Result<Vec<Arc<str>>, GrpcError> {
        if let Some(only) = self.brokers.only() {
            return Ok(vec![only.clone()]);
        }
        let mut names = BTreeSet::new();
        for topic in topics {
            match self.topic(client, topic, RequiredTopicInfo::Queues, self.runtime.now()).await {
                Ok(topic) => names.extend(topic.queues.iter().map(|queues| queues.broker.clone())),
                Err(refusal) if refusal.code == Code::Unauthorized => return Err(refusal),
                // A client may subscribe to a topic before the topic exists.
                Err(_) => {}
            }
        }
        Ok(self.without_silent(names.into_iter().collect()))
    }

    /// Leaves out the brokers that have stopped answering, unless no other broker is left.
    pub(crate) fn without_silent(&self, mut brokers: Vec<Arc<str>>) -> Vec<Arc<str>> {
        if brokers.iter().any(|broker| !self.brokers.is_silent(broker)) {
            brokers.retain(|broker| !self.brokers.is_silent(broker));
        }
        brokers
    }

    /// The name of a topic that clients may use.
    pub(crate) fn topic_name(&self, resource: Option<&Resource>) -> Result<String, GrpcError> {
        let name = full_name(resource);
        names::check_topic(&name)
            .map_err(|error| GrpcError::new(Code::IllegalTopic, error.to_string()))?;
        if self.system_topics.contains(&name) {
            let message = format!("cannot access system topic {name}");
            return Err(GrpcError::new(Code::IllegalTopic, message));
        }
        Ok(name)
    }

    pub(crate) fn group_name(&self, resource: Option<&Resource>) -> Result<String, GrpcError> {
        let name = full_name(resource);
        let refuse = |message| GrpcError::new(Code::IllegalConsumerGroup, message);
        names::check_group(&name).map_err(|error| refuse(error.to_string()))?;
        if names::is_system_group(&name) {
            Err(refuse(format!("cannot use system consumer group {name}")))
        } else {
            Ok(name)
        }
    }

    /// The topic, or one that its first message will make.
    pub(crate) async fn topic(
        &self,
        client: &Client,
        name: &str,
        needs: RequiredTopicInfo,
        now: Millis,
    ) -> Result<Arc<TopicMetadata>, GrpcError> {
        match self.topics.get(&client.user(), name, now) {
            Some((topic, false)) => Ok(topic),
            // The box keeps the state of a usual call small.
            old => Box::pin(self.find_topic(client, name, needs, old.map(|(it, _)| it))).await,
        }
    }

    /// Asks the brokers. `known` is their last answer.
    async fn find_topic(
        &self,
        client: &Client,
        name: &str,
        needs: RequiredTopicInfo,
        known: Option<Arc<TopicMetadata>>,
    ) -> Result<Arc<TopicMetadata>, GrpcError> {
        let (now, user) = (self.runtime.now(), client.user());
        let question = Command::request(&GetTopicConfig { topic: name.into() });
        let of_any_type = self.options.message.allows_any_type;
        match self.brokers.topic(name, self.identify(client, question), needs, of_any_type).await {
            Ok(Some(found)) if found.attributes.is_none() => Ok(Arc::new(TopicMetadata::of(found))),
            Ok(Some(found)) => Ok(self.topics.keep(user, name, TopicMetadata::of(found), now)),
            Ok(None) => Err(self.no_topic(name)),
            Err(answer) => {
                let refusal =
                    GrpcError::check(&answer).err().unwrap_or_else(|| self.no_topic(name));
                match known {
                    // The server that knows more is away.
                    Some(topic) if refusal.code != Code::Unauthorized => Ok(topic),
                    _ => Err(refusal),
                }
            }
        }
    }

    pub(crate) fn no_topic(&self, name: &str) -> GrpcError {
        let who = match self.brokers.only() {
            Some(broker) => format!("Broker {broker} does not have it"),
            None => format!("No broker of cluster {} has it", self.options.cluster),
        };
        // People search for the beginning of this text.
        let message = format!(
            "CODE: 17  DESC: No topic route info in name server for the topic: {name}\n{who}: make it \
             with `mqadmin updateTopic -n ADDRESS -c CLUSTER -t {name}`"
        );
        GrpcError::new(Code::TopicNotFound, message)
    }

    /// The group. This can create it, so the client's right is checked first.
    pub(crate) async fn group(
        &self,
        client: &Client,
        name: &str,
    ) -> Result<Arc<GroupMetadata>, GrpcError> {
        let (now, user) = (self.runtime.now(), client.user());
        let known = match self.groups.get(&user, name, now) {
            Some((group, false)) => return Ok(group),
            old => old,
        };
        let request = Command::request(&GetSubscriptionGroupConfig { group: name.into() });
        self.check_client(client, &request)?;
        let answer = self.ask_for(client, Destination::Any, request).await;
        if let Err(refusal) = GrpcError::check(&answer) {
            return match known {
                Some((group, _)) if refusal.code == Code::InternalServerError => Ok(group),
                _ => Err(refusal),
            };
        }
        let config = json::from_slice(&answer.body).map_err(GrpcError::internal)?;
        Ok(self.groups.keep(user, name, GroupMetadata::of(&config), now))
    }
}

/// The request that changes when a message is visible again.
pub(crate) fn change(
    in_flight: &InFlightMessage,
    invisible_time: i64,
    is_uncounted: bool,
) -> ChangeMessageInvisibleTime {
    let InFlightMessage { group, topic, handle, lite_topic, .. } = in_flight;
    ChangeMessageInvisibleTime {
        consumer_group: group.as_str().into(),
        topic: handle.stored_topic(topic, group).into(),
        queue_id: handle.queue,
        extra_info: handle.receipt().into(),
        offset: handle.offset,
        invisible_time,
        lite_topic: lite_topic.as_deref().map(Into::into),
        suspend: is_uncounted.then_some(true),
        only_in_flight: None,
        keep_receipt: None,
    }
}

/// A change that the client has not asked for. It may have acknowledged the message through another proxy.
fn own_change(
    in_flight: &InFlightMessage,
    invisible_time: i64,
    is_uncounted: bool,
) -> ChangeMessageInvisibleTime {
    let change = change(in_flight, invisible_time, is_uncounted);
    ChangeMessageInvisibleTime { only_in_flight: Some(true), ..change }
}

/// The receipt after such a change.
pub(crate) fn changed_handle(
    before: &ReceiptHandle,
    answer: &Command,
) -> Result<ReceiptHandle, GrpcError> {
    GrpcError::check(answer)?;
    let header: ChangeMessageInvisibleTimeResponse =
        answer.header().map_err(GrpcError::internal)?;
    Ok(ReceiptHandle {
        start: before.offset,
        pop_time: header.pop_time,
        invisible_ms: header.invisible_time,
        revive_queue: header.revive_qid,
        ..before.clone()
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use futures_util::FutureExt;
    use skua_protocol::Millis;
    use skua_protocol::command::Language;
    use skua_protocol::quota::QuotaOwner;
    use skua_protocol::service::{ConnectionId, Service};

    use super::*;
    use crate::brokers::LocalBroker;

    /// A runtime whose clock stands still.
    pub(crate) struct Still;

    impl GrpcRuntime for Still {
        fn now(&self) -> Millis {
            Millis(1_800_000_000_000)
        }

        fn spawn(&self, _: BoxFuture<()>) {}

        fn blocking(
            &self,
            _: QuotaOwner,
            work: Box<dyn FnOnce() -> ServiceOutcome + Send>,
        ) -> BoxFuture<Option<ServiceOutcome>> {
            Box::pin(std::future::ready(Some(work())))
        }
    }

    pub(crate) fn options() -> EndpointOptions {
        let (message, pushes) = <_>::default();
        EndpointOptions {
            cluster: "C".into(),
            endpoints: None,
            message,
            pushes,
            client_bytes_max: 256 << 20,
        }
    }

    pub(crate) fn caller(user: Option<&str>) -> Caller {
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let signed = |user: &str| {
            Arc::new(SignedUser { user: user.into(), text: "now".into(), signature: "s".into() })
        };
        Caller {
            client_id: "client".into(),
            namespace: "".into(),
            language: Language::JAVA,
            version: 0,
            addr: anywhere,
            local_addr: anywhere,
            called_at: Still.now(),
            deadline: Some(Still.now().plus(20_000)),
            signed: user.map(signed),
            memory: <_>::default(),
        }
    }

    /// Brokers that know the sender of each request, and count requests without one.
    #[derive(Default)]
    struct Asked {
        of_ann: AtomicUsize,
        others: AtomicUsize,
    }

    impl Service for Asked {
        fn serve(
            self: Arc<Self>,
            _: &Arc<dyn Peer>,
            request: Command,
            _: Millis,
        ) -> ServiceOutcome {
            let is_ann = request.fields.get("user") == Some("ann");
            if is_ann { &self.of_ann } else { &self.others }.fetch_add(1, Relaxed);
            ServiceOutcome::Reply(
                Command { fields: request.fields, ..Command::success() }.with_body("{}"),
            )
        }

        fn closed(&self, _: ConnectionId, _: Millis) {}
    }

    /// The gate of a proxy, which leaves all decisions to the brokers.
    struct AtBrokers;

    impl GrpcAuthorizer for AtBrokers {
        fn authenticate(
            &self,
            _: Option<&Arc<SignedUser>>,
            _: SocketAddr,
        ) -> BoxFuture<Result<(), GrpcError>> {
            Box::pin(std::future::ready(Ok(())))
        }

        fn check_signature(&self, signed: Option<&SignedUser>, _: IpAddr) -> Result<(), GrpcError> {
            let is_old = signed.is_some_and(|it| &*it.signature == "dropped");
            if is_old { Err(GrpcError::new(Code::Unauthorized, "wrong")) } else { Ok(()) }
        }

        fn authorize(
            &self,
            _: Option<&SignedUser>,
            _: &Command,
            _: IpAddr,
        ) -> Result<(), GrpcError> {
            Ok(())
        }

        fn identify(
            &self,
            signed: Option<&SignedUser>,
            from: SocketAddr,
            request: Command,
        ) -> Command {
            let mut request = request;
            request.fields.set("from", from.to_string());
            request.fields.set("user", signed.map_or("", |signed| &signed.user));
            request
        }
    }

    #[test]
    fn a_dropped_password_ends_the_calls_and_the_streams_that_it_has_opened() {
        use crate::client::{TelemetryBuffer, TelemetrySender};
        let one = LocalBroker::new("broker-a", Arc::new(Asked::default()), Arc::new(Still), None);
        let gate = Some(Arc::new(AtBrokers) as Arc<dyn GrpcAuthorizer>);
        let endpoint = Endpoint::new(Arc::new(one), Arc::new(Still), gate, options());
        let with = |signature: &str| {
            let signed =
                SignedUser { user: "ann".into(), text: "now".into(), signature: signature.into() };
            Caller { signed: Some(Arc::new(signed)), ..caller(None) }
        };
        let client = endpoint.client(&with("new")).expect("there is room");
        for (password, stays) in [("secondary", true), ("dropped", false)] {
            let stream = TelemetrySender(TelemetryBuffer::new(&Arc::default(), &client));
            client.opened(stream, &with(password));
            endpoint.check_stream(&with("new"), &client).now_or_never().expect("at once");
            assert_eq!(client.has_stream(), stays, "{password}: the client has the new one");

            let Caller { addr, signed, memory, .. } = with(password);
            let ends = crate::ConnectionAddrs { remote: addr, local: addr };
            let mut headers = tonic::codegen::http::HeaderMap::new();
            headers.insert("x-mq-client-id", "client".parse().expect("a value"));
            let (mut request, admitted) = (
                crate::proto::HeartbeatRequest::default(),
                crate::AdmittedCall {
                    ends,
                    signed,
                    memory,
                    checked_at: Some(Still.now().plus(-60_000)),
                },
            );
            assert_eq!(
                endpoint
                    .begin(&mut request, &mut headers, admitted)
                    .now_or_never()
                    .expect("at once")
                    .0
                    .is_ok(),
                stays
            );
        }
    }

    #[test]
    fn a_caller_with_the_id_of_another_client_keeps_its_own_address() {
        let one = LocalBroker::new("broker-a", Arc::new(Asked::default()), Arc::new(Still), None);
        let gate = Some(Arc::new(AtBrokers) as Arc<dyn GrpcAuthorizer>);
        let endpoint = Endpoint::new(Arc::new(one), Arc::new(Still), gate, options());
        endpoint.client(&caller(Some("ann"))).expect("there is room");
        let outsider = Caller { addr: ([10, 9, 8, 7], 1).into(), ..caller(Some("ann")) };
        let client = endpoint.client(&outsider).expect("it is known");
        let call = endpoint.call(&outsider, &client, Destination::Any, Command::success());
        let echo = call.now_or_never().expect("at once").expect("an answer");
        assert_eq!(echo.fields.get("from"), Some("10.9.8.7:1"));
    }

    #[test]
    fn the_endpoint_asks_about_topics_and_groups_as_the_client() {
        let brokers = Arc::new(Asked::default());
        let one = LocalBroker::new("broker-a", brokers.clone(), Arc::new(Still), None);
        let gate = Some(Arc::new(AtBrokers) as Arc<dyn GrpcAuthorizer>);
        let endpoint = Endpoint::new(Arc::new(one), Arc::new(Still), gate, options());
        let client = |user| endpoint.client(&caller(Some(user))).expect("there is room");
        let look = |client: &Arc<Client>| {
            let topic = endpoint.topic(client, "T", RequiredTopicInfo::Type, Still.now());
            let topic = topic.now_or_never().expect("at once");
            let group = endpoint.group(client, "G").now_or_never().expect("at once");
            assert!(topic.is_ok() && group.is_ok());
        };
        let counts = || (brokers.of_ann.load(Relaxed), brokers.others.load(Relaxed));
        look(&client("ann"));
        look(&client("ann"));
        assert_eq!(counts(), (2, 0), "kept for ann");
        look(&client("eve"));
        assert_eq!(counts(), (2, 2), "eve's own rights count");
    }
}
