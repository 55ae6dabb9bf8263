//! A proxy in front of the brokers, and one client of the gRPC protocol.

use std::cell::Cell;
use std::rc::Rc;

use skua_config::Role;
use skua_grpc::proto::{Message, MessageQueue};

use super::Scenario;
use crate::client::link::Route;
use crate::client::{Client, grpc};
use crate::history::{Kind, MessageId};

pub struct Proxy {
    sim: Scenario,
    client: Rc<Client>,
}

impl Scenario {
    /// Starts a proxy, and waits until it has a route for `topic`.
    #[track_caller]
    pub fn proxy(&self, topic: &str) -> Proxy {
        let conf = format!("namesrvAddr={}\n", self.addrs(Role::NameServer));
        let master = Cell::new(self.launch(Role::Proxy, conf, "").addr());
        let (site, host) = (self.0.site.clone(), self.0.client.host.clone());
        let proxy = Proxy {
            sim: self.clone(),
            client: Client::new(&Rc::new(Route { site, host, master })),
        };
        self.until("the route at the proxy", || !proxy.route(topic).is_empty());
        proxy
    }
}

impl Proxy {
    /// The first queue of each broker, in the order of their names. Empty if the call has failed.
    pub fn route(&self, topic: &str) -> Vec<MessageQueue> {
        let (client, topic) = (self.client.clone(), topic.to_owned());
        self.sim.block_on(async move { grpc::route(&client, &topic).await })
    }

    /// True if a message is acknowledged within `ms` milliseconds.
    pub fn send(&self, topic: &str, ms: i64) -> bool {
        let (client, topic) = (self.client.clone(), topic.to_owned());
        let sent = async move { grpc::send(&client, &topic, MessageId(1), Kind::Plain, ms).await };
        self.sim.block_on(sent).is_ok()
    }

    /// A long poll of a simple consumer; `None` if it has failed.
    pub fn receive(&self, queue: &MessageQueue, seconds: i64) -> Option<Vec<Message>> {
        let (client, queue) = (self.client.clone(), queue.clone());
        self.sim.block_on(async move { grpc::receive(&client, "readers", &queue, seconds).await })
    }
}
