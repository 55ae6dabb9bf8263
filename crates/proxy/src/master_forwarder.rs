//! Serves the gRPC clients of a broker that may be a slave, or a member of a group that does not lead.
//!
//! These clients stay at the endpoint that they dialled. So a broker that is not the master works as a
//! proxy for its master. The master then knows the clients, and can ask them about transactions.

use std::sync::Arc;

use skua_acl::forwarded;
use skua_broker::{Broker, Role, inner_credentials};
use skua_config::Settings;
use skua_grpc::{BrokerBackend, Destination};
use skua_node::Runtime;
use skua_node::runtime::Task;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, Prefetch, Service, ServiceOutcome};
use skua_protocol::{Command, Millis};
use skua_remoting::ServerCheck;

use crate::cluster::ClusterBackend;
use crate::port::scheduler;

pub(crate) struct MasterForwarder {
    broker: Arc<Broker>,
    name: String,
    cluster: ClusterBackend,
    _following: Task,
}

impl MasterForwarder {
    pub(crate) fn new(
        runtime: &Runtime,
        broker: Arc<Broker>,
        settings: &Settings,
        master_check: Option<Arc<dyn ServerCheck>>,
    ) -> anyhow::Result<Arc<Self>> {
        let account = inner_credentials(&settings.auth)?;
        let cluster =
            ClusterBackend::new(runtime, None, String::new(), account, None, master_check);
        cluster.directory().use_master_of(&broker);
        let _following = runtime.spawn(cluster.clone().follow());
        Ok(Arc::new(Self {
            broker,
            name: settings.broker.broker_name.clone(),
            cluster,
            _following,
        }))
    }

    pub(crate) fn forwards(&self) -> bool {
        self.broker.role() != Role::Master
    }
}

impl Service for MasterForwarder {
    fn serve(
        self: Arc<Self>,
        peer: &Arc<dyn Peer>,
        request: Command,
        now: Millis,
    ) -> ServiceOutcome {
        // With access control, the remark of each request names its client already.
        if !self.forwards() {
            return self.broker.clone().serve(peer, Command { remark: None, ..request }, now);
        }
        let request = if forwarded::is_forwarded(&request) {
            request
        } else {
            forwarded::mark(request, peer.remote_addr())
        };
        self.cluster.serve(Destination::Named(&self.name), peer, request, now)
    }

    fn prefetch(self: Arc<Self>, request: &Command) -> Option<Prefetch> {
        self.broker.clone().prefetch(request)
    }

    fn backpressure(&self, peer: &dyn Peer, request: &Command) -> Option<BoxFuture<()>> {
        self.broker.backpressure(peer, request)
    }

    fn round_ended(&self) {
        if !scheduler::is_open() {
            self.broker.round_ended();
        }
    }

    fn closed(&self, peer: ConnectionId, now: Millis) {
        self.cluster.closed(peer, now);
        self.broker.closed(peer, now);
    }
}
