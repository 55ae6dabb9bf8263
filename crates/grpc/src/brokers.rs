//! The brokers behind the endpoint: the broker of this process, or all brokers of a cluster.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use skua_protocol::body::{PERM_READ, PERM_WRITE, TopicConfig};
use skua_protocol::refusals::{RefusalRecorder, RefusedRequest};
use skua_protocol::service::{
    BoxFuture, ConnectionId, Peer, PeerError, Prefetch, Service, ServiceOutcome,
};
use skua_protocol::{Command, Millis, ResponseCode, json};

use crate::runtime::{GrpcRuntime, finish};

/// The field of an answer that names the broker that has stored a message. Only answers to requests for
/// [`Destination::WriterOf`] have it.
pub const BROKER_NAME_FIELD: &str = "bname";

/// The field of an answer that says that access control has refused the request.
pub const DENIED_FIELD: &str = "denied";

/// The receiver of a request.
#[derive(Clone, Copy, Debug)]
pub enum Destination<'a> {
    /// The broker with this name. In a group of several brokers this is the master.
    Named(&'a str),
    /// One of the brokers that store messages of a topic, each in turn. If a broker cannot be reached,
    /// the next one gets the request.
    WriterOf(&'a [BrokerQueues]),
    /// Any broker.
    Any,
}

/// The queues of a topic at one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerQueues {
    pub broker: Arc<str>,
    pub read: i32,
    pub write: i32,
    pub may_read: bool,
    pub may_write: bool,
}

impl BrokerQueues {
    /// `perm` has the bits `PERM_READ` and `PERM_WRITE`.
    pub fn new(broker: Arc<str>, (read, write): (i32, i32), perm: i32) -> Self {
        let (may_read, may_write) = (perm & PERM_READ != 0, perm & PERM_WRITE != 0);
        Self { broker, read, write, may_read, may_write }
    }

    /// The number of queues that consumers can read.
    pub(crate) fn readable(&self) -> i32 {
        if self.may_read { self.read.max(0) } else { 0 }
    }

    /// The number of queues that producers can write.
    pub fn writable(&self) -> i32 {
        if self.may_write { self.write.max(0) } else { 0 }
    }
}

/// The facts about a topic that a call cannot do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredTopicInfo {
    /// The name servers know them, so the call does not wait for brokers that are silent.
    Queues,
    /// Only the topic's brokers know it.
    Type,
}

/// A topic as the brokers have it.
#[derive(Clone, Debug)]
pub struct TopicRoute {
    /// Sorted by the name of the broker.
    pub queues: Vec<BrokerQueues>,
    /// `None` if the topic does not exist yet and its first message creates it. With
    /// [`RequiredTopicInfo::Queues`], also if all its brokers are silent.
    pub attributes: Option<BTreeMap<String, String>>,
    /// The number of queues that its message groups are spread over, by broker name. This includes brokers
    /// that are down.
    pub group_queues: BTreeMap<Arc<str>, i32>,
}

impl TopicRoute {
    /// A topic whose message groups are spread over its writable queues.
    pub fn new(queues: Vec<BrokerQueues>, attributes: Option<BTreeMap<String, String>>) -> Self {
        let writable = queues.iter().map(|queues| (queues.broker.clone(), queues.writable()));
        Self { group_queues: writable.collect(), queues, attributes }
    }
}

pub trait BrokerBackend: Send + Sync + 'static {
    /// Sends a client's request.
    fn serve(
        &self,
        to: Destination<'_>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome;

    /// Sends a request that the endpoint makes for a client, who may be gone. The request names the client,
    /// whose rights count.
    fn ask(&self, to: Destination<'_>, request: Command, now: Millis) -> ServiceOutcome;

    /// Finds a topic. `question` asks a broker about it for a client. With `of_any_type` it may have message
    /// groups, whatever its type is. `Ok(None)` means that no broker has it and that messages do not create
    /// it. An error is the answer of the server that could not tell.
    fn topic(
        &self,
        name: &str,
        question: Command,
        needs: RequiredTopicInfo,
        of_any_type: bool,
    ) -> BoxFuture<Result<Option<TopicRoute>, Command>>;

    /// The name of the broker if there is only one.
    fn only(&self) -> Option<&Arc<str>>;

    /// Whether requests go to another process now. They go on there if their caller gives up.
    fn is_remote(&self) -> bool {
        self.only().is_none()
    }

    /// True if this broker has stopped answering. Calls that can do without it leave it out.
    fn is_silent(&self, _broker: &str) -> bool {
        false
    }

    /// Calls [`Service::prefetch`] of the broker in this process, if there is one.
    fn prefetch(&self, _request: &Command) -> Option<Prefetch> {
        None
    }

    /// Calls [`Service::backpressure`] of the broker in this process, if there is one.
    fn backpressure(&self, _peer: &dyn Peer, _request: &Command) -> Option<BoxFuture<()>> {
        None
    }

    /// Calls [`Service::round_ended`] of the broker in this process, if there is one.
    fn round_ended(&self) {}

    /// The endpoint has refused a call. Only a broker in this process keeps that for the tools.
    fn record_refusal(&self, _request: RefusedRequest<'_>) {}

    /// A client is gone.
    fn closed(&self, peer: ConnectionId, now: Millis);
}

/// The broker of this process.
pub struct LocalBroker {
    name: Arc<str>,
    service: Arc<dyn Service>,
    runtime: Arc<dyn GrpcRuntime>,
    /// Queues of a topic that its first message creates; `None` if messages create no topics.
    queues_of_new_topics: Option<i32>,
    own: Arc<dyn Peer>,
    is_remote: Box<dyn Fn() -> bool + Send + Sync>,
    refusals: RefusalRecorder,
}

impl LocalBroker {
    /// `service` is the broker itself, without its access control, because the endpoint checks every
    /// call.
    pub fn new(
        name: &str,
        service: Arc<dyn Service>,
        runtime: Arc<dyn GrpcRuntime>,
        queues_of_new_topics: Option<i32>,
    ) -> Self {
        let own = Arc::new(InternalPeer(ConnectionId::next()));
        Self {
            name: name.into(),
            service,
            runtime,
            queues_of_new_topics,
            own,
            is_remote: Box::new(|| false),
            refusals: RefusalRecorder::default(),
        }
    }

    /// `forwards` tells whether the service sends requests to another broker, its master.
    pub fn remote_while(self, forwards: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { is_remote: Box::new(forwards), ..self }
    }

    pub fn with_refusals(self, refusals: RefusalRecorder) -> Self {
        Self { refusals, ..self }
    }
}

/// The endpoint, as the sender of its own requests.
struct InternalPeer(ConnectionId);

impl Peer for InternalPeer {
    fn id(&self) -> ConnectionId {
        self.0
    }

    fn remote_addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, 0).into()
    }

    fn local_addr(&self) -> SocketAddr {
        self.remote_addr()
    }

    fn notify(&self, _: Command) -> bool {
        false
    }

    fn call(&self, _: Command, _: u64) -> BoxFuture<Result<Command, PeerError>> {
        Box::pin(std::future::ready(Err(PeerError::Closed)))
    }

    fn close(&self) {}
}

impl BrokerBackend for LocalBroker {
    fn serve(
        &self,
        _: Destination<'_>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        let outcome = self.service.clone().serve(peer, request, now);
        // The broker hands on what was stored: to queues, slaves and members.
        self.service.round_ended();
        outcome
    }

    fn ask(&self, to: Destination<'_>, request: Command, now: Millis) -> ServiceOutcome {
        self.serve(to, &self.own, request, now)
    }

    fn topic(
        &self,
        _: &str,
        question: Command,
        _: RequiredTopicInfo,
        _: bool,
    ) -> BoxFuture<Result<Option<TopicRoute>, Command>> {
        let outcome = self.ask(Destination::Any, question, self.runtime.now());
        let (runtime, broker) = (self.runtime.clone(), self.name.clone());
        let (own, new) = (self.own.clone(), self.queues_of_new_topics);
        Box::pin(async move {
            let answer = finish(&*runtime, &*own, outcome).await;
            if answer.code == ResponseCode::TopicNotExist as i32 {
                let queues =
                    |count| BrokerQueues::new(broker, (count, count), PERM_READ | PERM_WRITE);
                return Ok(new.map(queues).map(|queues| TopicRoute::new(vec![queues], None)));
            }
            if answer.code != ResponseCode::Success as i32 {
                return Err(answer);
            }
            let config: TopicConfig = json::from_slice(&answer.body)
                .map_err(|error| Command::error(ResponseCode::SystemError, error.to_string()))?;
            let queues = (config.read_queue_nums.get(), config.write_queue_nums.get());
            let queues = vec![BrokerQueues::new(broker, queues, config.perm)];
            Ok(Some(TopicRoute::new(queues, Some(config.attributes))))
        })
    }

    fn only(&self) -> Option<&Arc<str>> {
        Some(&self.name)
    }

    fn is_remote(&self) -> bool {
        (self.is_remote)()
    }

    fn prefetch(&self, request: &Command) -> Option<Prefetch> {
        self.service.clone().prefetch(request)
    }

    fn backpressure(&self, peer: &dyn Peer, request: &Command) -> Option<BoxFuture<()>> {
        self.service.backpressure(peer, request)
    }

    fn round_ended(&self) {
        self.service.round_ended();
    }

    fn record_refusal(&self, request: RefusedRequest<'_>) {
        self.refusals.record(request);
    }

    fn closed(&self, peer: ConnectionId, now: Millis) {
        self.service.closed(peer, now);
    }
}
