//! Serves the gRPC clients of a broker that may be a slave, or a member of a group that does not lead.
//!
//! These clients stay at the endpoint that they dialled. So a broker that is not the master works as a
//! proxy for its master. The master then knows the clients, and can ask them about transactions.

use std::sync::Arc;

use skua_acl::forwarded;
use skua_broker::{Broker, Role, inner_credentials};
use skua_config::Settings;
use skua_grpc::{Brokers, To};
use skua_protocol::service::{ConnectionId, Outcome, Peer, Service};
use skua_protocol::{Command, Millis};
use skua_remoting::ClientOptions;
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::port::round;

pub struct ToMaster {
    broker: Arc<Broker>,
    name: String,
    cluster: Cluster,
    following: JoinHandle<()>,
}

impl ToMaster {
    pub fn new(
        broker: Arc<Broker>,
        settings: &Settings,
        calls: ClientOptions,
    ) -> anyhow::Result<Arc<Self>> {
        let account = inner_credentials(&settings.auth)?;
        let cluster = Cluster::new(None, String::new(), account, None, calls);
        cluster.directory().use_master_of(&broker);
        let following = tokio::spawn(cluster.clone().follow());
        Ok(Arc::new(Self { broker, name: settings.broker.broker_name.clone(), cluster, following }))
    }

    pub fn forwards(&self) -> bool {
        self.broker.role() != Role::Master
    }
}

impl Drop for ToMaster {
    fn drop(&mut self) {
        self.following.abort();
    }
}

impl Service for ToMaster {
    fn serve(self: Arc<Self>, peer: &Arc<dyn Peer>, request: Command, now: Millis) -> Outcome {
        // With access control, the remark of each request names its client already.
        if !self.forwards() {
            return self.broker.clone().serve(peer, Command { remark: None, ..request }, now);
        }
        let request = match forwarded::is_forwarded(&request) {
            true => request,
            false => forwarded::mark(request, peer.remote_addr()),
        };
        self.cluster.serve(To::Named(&self.name), peer, request, now)
    }

    fn round_ended(&self) {
        if !round::is_open() {
            self.broker.round_ended();
        }
    }

    fn closed(&self, peer: ConnectionId, now: Millis) {
        self.cluster.closed(peer, now);
        self.broker.closed(peer, now);
    }
}
