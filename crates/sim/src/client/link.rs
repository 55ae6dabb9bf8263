//! A client's connections, and its route to the master.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use skua_protocol::Command;

use crate::machine::SimEnvironment;
use crate::network::Endpoint;
use crate::process::{Host, Process};
use crate::wire::{ConnectionPool, SimCallError};
use crate::world::channel::{Receiver, channel};

/// The host of all clients, and the master as they know it.
pub struct ClientRoute {
    pub site: SimEnvironment,
    pub host: Rc<Host>,
    pub master: Cell<SocketAddr>,
}

impl ClientRoute {
    /// A route from the same host to one server.
    pub(crate) fn to(&self, server: SocketAddr) -> Rc<Self> {
        Rc::new(Self {
            site: self.site.clone(),
            host: self.host.clone(),
            master: Cell::new(server),
        })
    }
}

/// A client's end of its connections. It connects again if necessary.
pub struct ClientConnection {
    pub route: Rc<ClientRoute>,
    pub pool: ConnectionPool,
    notices: Receiver<Command>,
}

impl ClientConnection {
    pub fn new(route: &Rc<ClientRoute>, process: &Rc<Process>) -> Self {
        let latency_ms = if route.site.world.one_in(4) { 40 } else { 3 };
        let endpoint = Endpoint { latency_ms, ..process.endpoint(None) };
        let (sender, notices) = channel();
        let pool = ConnectionPool::new(&route.site.ports, process, endpoint, move |notice| {
            sender.send(notice)
        });
        Self { route: route.clone(), pool, notices }
    }

    /// Calls the master.
    pub async fn call(&self, request: Command, timeout_ms: i64) -> Result<Command, SimCallError> {
        self.call_at(self.route.master.get(), request, timeout_ms).await
    }

    pub async fn call_at(
        &self,
        to: SocketAddr,
        request: Command,
        timeout_ms: i64,
    ) -> Result<Command, SimCallError> {
        let connection = self.pool.connection(to, timeout_ms).await?;
        let answer = self.pool.call_on(&connection, request, timeout_ms).await;
        // Java: `clientCloseSocketIfTimeout`.
        answer.inspect_err(|_| self.pool.retire(&connection))
    }

    /// Sends a one-way request to the master.
    pub(crate) fn tell(&self, request: Command) {
        if let Ok(connection) = self.pool.connection_now(self.route.master.get()) {
            connection.tell(request);
        }
    }

    /// The next request from a broker to this client.
    pub(crate) async fn notice(&self) -> Command {
        self.notices.next().await.expect("the pool has the sender")
    }
}
