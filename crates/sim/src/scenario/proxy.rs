//! A proxy in front of the brokers, and one client of the gRPC protocol.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use skua_checker::{MessageId, MessageKind};
use skua_config::ServerRole;
use skua_grpc::proto::{Message, MessageQueue};

use super::Scenario;
use crate::client::link::ClientRoute;
use crate::client::{Client, grpc};

pub struct Proxy {
    sim: Scenario,
    addr: SocketAddr,
    client: Rc<Client>,
}

impl Scenario {
    /// Starts a proxy, and waits until it has a route for `topic`.
    #[track_caller]
    pub fn proxy(&self, topic: &str) -> Proxy {
        let conf = format!("namesrvAddr={}\n", self.addrs(ServerRole::NameServer));
        let proxy = Proxy::at(self, self.launch(ServerRole::Proxy, conf, "").addr());
        self.until("the route at the proxy", || !proxy.route(topic).is_empty());
        proxy
    }
}

impl Proxy {
    fn at(sim: &Scenario, addr: SocketAddr) -> Self {
        let (site, host) = (sim.0.site.clone(), sim.0.client.host.clone());
        let client = Client::new(&Rc::new(ClientRoute { site, host, master: Cell::new(addr) }));
        Self { sim: sim.clone(), addr, client }
    }

    /// The same proxy with another client.
    pub fn new_client(&self) -> Self {
        Self::at(&self.sim, self.addr)
    }

    /// The messages of the answer. There are none if it does not come within `ms` milliseconds.
    pub fn call<A: prost::Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl prost::Message + 'static,
        ms: i64,
    ) -> Vec<A> {
        let client = self.client.clone();
        self.sim.block_on(async move { grpc::call(&client, method, &request, ms).await })
    }

    /// Starts a [`call`](Self::call), and does not wait for its answer.
    pub fn start(&self, method: &'static str, request: impl prost::Message + 'static, ms: i64) {
        let client = self.client.clone();
        self.sim.spawn(async move { _ = grpc::call::<()>(&client, method, &request, ms).await });
    }

    /// The first queue of each broker, in the order of their names. Empty if the call has failed.
    pub fn route(&self, topic: &str) -> Vec<MessageQueue> {
        let (client, topic) = (self.client.clone(), topic.to_owned());
        self.sim.block_on(async move { grpc::route(&client, &topic).await })
    }

    /// True if a message is acknowledged within `ms` milliseconds.
    pub fn send(&self, topic: &str, ms: i64) -> bool {
        let (client, topic) = (self.client.clone(), topic.to_owned());
        let sent = async move {
            grpc::send(&client, &topic, MessageId(1), MessageKind::Plain, None, ms).await
        };
        self.sim.block_on(sent).is_ok()
    }

    /// A long poll of a simple consumer; `None` if it has failed.
    pub fn receive(&self, queue: &MessageQueue, seconds: i64) -> Option<Vec<Message>> {
        let (client, queue) = (self.client.clone(), queue.clone());
        self.sim.block_on(async move { grpc::receive(&client, "readers", &queue, seconds).await })
    }
}
