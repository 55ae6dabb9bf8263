//! The parts of a broker's node that its tasks share.

use std::sync::Arc;

use skua_broker::Broker;
use skua_config::Settings;
use skua_ha::Replicas;
use skua_protocol::request::ExchangeBrokerHaInfo;
use skua_store::Store;
use tokio::sync::{Notify, watch};

use crate::java_slaves::JavaSlaves;
use crate::name_servers::NameServers;
use crate::peer_auth::PeerAuth;
use crate::registration::RegistrationRequests;
use crate::repair_peers::RepairPeers;
use crate::replication::from_slaves::SlaveDiscovery;
use crate::role::RoleChanger;
use crate::runtime::{RpcClient, Runtime};

/// These parts exist in all modes. The broker and the store must not keep this, because it keeps them.
pub(crate) struct NodeParts {
    pub runtime: Runtime,
    /// The settings at the start.
    pub settings: Arc<Settings>,
    pub broker: Arc<Broker>,
    pub store: Arc<Store>,
    pub role: Arc<RoleChanger>,
    pub client: RpcClient,
    /// Notified when a connection of `client` ends.
    pub closed: Arc<Notify>,
    pub name_servers: NameServers,
    pub registrations: Arc<RegistrationRequests>,
    pub auth: PeerAuth,
    pub replicas: Arc<Replicas>,
    pub peers: Arc<RepairPeers>,
    pub slaves: SlaveDiscovery,
    pub java_slaves: Arc<JavaSlaves>,
    /// Set to true when the broker has its first role. Name servers do not know it before.
    pub serves: watch::Sender<bool>,
}

impl NodeParts {
    /// The request that tells slaves where this master is.
    pub(crate) fn invitation(&self) -> ExchangeBrokerHaInfo {
        ExchangeBrokerHaInfo {
            master_ha_address: Some(self.broker.ha_address().into()),
            master_address: Some(self.broker.unregistration().broker_addr),
            master_flush_offset: Some(0),
        }
    }
}
