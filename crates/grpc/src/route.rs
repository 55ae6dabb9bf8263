//! QueryRoute and QueryAssignment.
//!
//! Every answer names the endpoints that the client dialled. They are right behind port maps and load
//! balancers, because the client has just used them.

use prost::Message as _;
use skua_protocol::Command;
use skua_protocol::request::GetRouteInfoByTopic;

use crate::brokers::{BrokerQueues, RequiredTopicInfo};
use crate::client::Caller;
use crate::endpoint::Endpoint;
use crate::error::{GrpcError, ok};
use crate::metadata_cache::TopicMetadata;
use crate::proto::{
    Address, AddressScheme, Assignment, Broker, Code, Endpoints, MessageQueue, MessageType,
    Permission, QueryAssignmentRequest, QueryAssignmentResponse, QueryRouteRequest,
    QueryRouteResponse, Resource,
};

/// The most bytes of the endpoints that a client names, and the bytes of an address without its host.
const ENDPOINTS_LEN_MAX: usize = 1024;
const ADDRESS_OVERHEAD_BYTES: usize = 16;
/// A pop of any queue.
pub(crate) const ANY_QUEUE_ID: i32 = -1;

impl Endpoint {
    pub(crate) async fn query_route(
        &self,
        caller: &Caller,
        request: QueryRouteRequest,
    ) -> Result<QueryRouteResponse, GrpcError> {
        let client = self.client(caller)?;
        let name = self.topic_name(request.topic.as_ref())?;
        let route = GetRouteInfoByTopic { topic: name.as_str().into(), ..Default::default() };
        self.check_right(caller, &Command::request(&route))?;
        let topic = self.topic(&client, &name, RequiredTopicInfo::Queues, caller.called_at).await?;
        let endpoints = self.endpoints(caller, request.endpoints)?;
        let resource = request.topic.unwrap_or_default();
        let _answer = caller.memory.reserve(answer_len(&topic, &resource, &endpoints))?;
        let mut types: Vec<_> = topic.kinds.iter().map(|kind| *kind as i32).collect();
        // The topic may also be one whose brokers are silent. Its type is checked at each send.
        types.extend(topic.is_to_come.then_some(MessageType::Lite as i32));
        let message_queues = topic.queues.iter().flat_map(|queues| {
            let broker = broker(queues, &endpoints);
            let (types, resource) = (&types, &resource);
            (0..queues.read.max(queues.write)).map(move |id| MessageQueue {
                topic: Some(resource.clone()),
                id,
                permission: permission(queues, id) as i32,
                broker: Some(broker.clone()),
                accept_message_types: types.clone(),
            })
        });
        Ok(QueryRouteResponse { status: Some(ok()), message_queues: message_queues.collect() })
    }

    pub(crate) async fn query_assignment(
        &self,
        caller: &Caller,
        request: QueryAssignmentRequest,
    ) -> Result<QueryAssignmentResponse, GrpcError> {
        let client = self.client(caller)?;
        let name = self.topic_name(request.topic.as_ref())?;
        let group = self.group_name(request.group.as_ref())?;
        self.check_consumer(caller, &name, &group)?;
        let topic = self.topic(&client, &name, RequiredTopicInfo::Queues, caller.called_at).await?;
        if topic.readable() == 0 {
            let text = format!("no readable queue: topic {name} is closed to consumers");
            return Err(GrpcError::new(Code::Forbidden, text));
        }
        let endpoints = self.endpoints(caller, request.endpoints)?;
        let fifo = self.group(&client, &group).await.is_ok_and(|group| group.fifo);
        let resource: Resource = request.topic.unwrap_or_default();
        let _answer = caller.memory.reserve(answer_len(&topic, &resource, &endpoints))?;
        let readable = topic.queues.iter().filter(|queues| queues.readable() > 0);
        let assignments = readable.flat_map(|queues| {
            let broker = broker(queues, &endpoints);
            let resource = &resource;
            let ids = if fifo { 0..queues.read } else { ANY_QUEUE_ID..0 };
            ids.map(move |id| Assignment {
                message_queue: Some(MessageQueue {
                    topic: Some(resource.clone()),
                    id,
                    permission: permission(queues, id) as i32,
                    broker: Some(broker.clone()),
                    accept_message_types: Vec::new(),
                }),
            })
        });
        Ok(QueryAssignmentResponse { status: Some(ok()), assignments: assignments.collect() })
    }

    /// The endpoints that the client dialled, unless the configuration names others.
    fn endpoints(
        &self,
        caller: &Caller,
        dialled: Option<Endpoints>,
    ) -> Result<Endpoints, GrpcError> {
        // The answer has them once for each queue.
        let addresses = dialled.iter().flat_map(|endpoints| &endpoints.addresses);
        let len: usize = addresses.map(|address| address.host.len() + ADDRESS_OVERHEAD_BYTES).sum();
        if len > ENDPOINTS_LEN_MAX {
            let text = format!("endpoints of {len} bytes: accepted are {ENDPOINTS_LEN_MAX}");
            return Err(GrpcError::new(Code::IllegalAccessPoint, text));
        }
        let dialled = dialled.filter(|endpoints| !endpoints.addresses.is_empty());
        let endpoints = self.options.endpoints.clone().or(dialled);
        // A client that does not say what it dialled has reached this address.
        let reached = || {
            let addr = caller.local_addr;
            let scheme = if addr.is_ipv6() { AddressScheme::IPv6 } else { AddressScheme::IPv4 };
            let address = Address { host: addr.ip().to_string(), port: addr.port().into() };
            Endpoints { scheme: scheme as i32, addresses: vec![address] }
        };
        Ok(endpoints.unwrap_or_else(reached))
    }
}

/// The most bytes that an answer with all queues of a topic needs while it is built and encoded.
fn answer_len(topic: &TopicMetadata, resource: &Resource, endpoints: &Endpoints) -> usize {
    let shared = resource.encoded_len() + endpoints.encoded_len();
    let addresses = endpoints.addresses.len() * 2 * size_of::<Address>();
    let of_broker = |queues: &BrokerQueues| {
        let each = size_of::<MessageQueue>() + addresses + 2 * (shared + queues.broker.len());
        each * queues.read.max(queues.write).unsigned_abs() as usize
    };
    topic.queues.iter().map(of_broker).sum()
}

fn broker(queues: &BrokerQueues, endpoints: &Endpoints) -> Broker {
    // Clients send to id 0 alone. A broker that is not the master forwards what it gets.
    Broker { name: queues.broker.to_string(), id: 0, endpoints: Some(endpoints.clone()) }
}

fn permission(queues: &BrokerQueues, queue: i32) -> Permission {
    let reads = queue < queues.readable();
    let writes = queue < queues.writable();
    match (reads, writes) {
        (true, true) => Permission::ReadWrite,
        (true, false) => Permission::Read,
        (false, true) => Permission::Write,
        (false, false) => Permission::None,
    }
}
