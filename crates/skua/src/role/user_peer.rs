//! A connection as one of its users has it. A replica or a proxy brings the requests of many users.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};

use skua_acl::{Authorizer, PasswordId};
use skua_protocol::Command;
use skua_protocol::quota::QuotaOwner;
use skua_protocol::service::{BoxFuture, ConnectionId, Peer, PeerError};
use skua_protocol::sync::lock;

type ConnectionUser = (ConnectionId, Arc<str>);

/// The password of the last heartbeat, by connection and user. A client can change it without a new
/// connection.
pub(super) struct HeartbeatPasswords {
    authorizer: Arc<Authorizer>,
    in_use: Mutex<HashMap<ConnectionUser, Weak<HeartbeatPassword>>>,
}

pub(super) struct HeartbeatPassword {
    all: Arc<HeartbeatPasswords>,
    key: ConnectionUser,
    id: Mutex<Option<PasswordId>>,
}

impl HeartbeatPasswords {
    pub(super) fn new(authorizer: Arc<Authorizer>) -> Arc<Self> {
        Arc::new(Self { authorizer, in_use: Mutex::default() })
    }

    pub(super) fn record(
        self: &Arc<Self>,
        connection: ConnectionId,
        (user, id): (&str, Option<PasswordId>),
    ) -> Arc<HeartbeatPassword> {
        let (key, mut in_use) = ((connection, Arc::from(user)), lock(&self.in_use));
        if let Some(known) = in_use.get(&key).and_then(Weak::upgrade) {
            *lock(&known.id) = id;
            return known;
        }
        let new = HeartbeatPassword { all: self.clone(), key: key.clone(), id: id.into() };
        let new = Arc::new(new);
        in_use.insert(key, Arc::downgrade(&new));
        new
    }
}

impl Drop for HeartbeatPassword {
    fn drop(&mut self) {
        let mut in_use = lock(&self.all.in_use);
        // A later heartbeat may have taken the place.
        if in_use.get(&self.key).is_some_and(|it| it.strong_count() == 0) {
            in_use.remove(&self.key);
        }
    }
}

pub(super) struct UserPeer {
    pub connection: Arc<dyn Peer>,
    pub holder: QuotaOwner,
    /// The broker keeps the peer of a heartbeat, and sends it messages: checks of transactions, and
    /// replies. That must end with the password or the user.
    pub password: Option<Arc<HeartbeatPassword>>,
}

impl UserPeer {
    fn is_authenticated(&self) -> bool {
        self.password.as_ref().is_none_or(|it| {
            let id = *lock(&it.id);
            it.all.authorizer.is_authenticated(&it.key.1, id)
        })
    }
}

impl Peer for UserPeer {
    fn holder(&self) -> QuotaOwner {
        self.holder.clone()
    }

    fn id(&self) -> ConnectionId {
        self.connection.id()
    }

    fn remote_addr(&self) -> SocketAddr {
        self.connection.remote_addr()
    }

    fn local_addr(&self) -> SocketAddr {
        self.connection.local_addr()
    }

    fn count_in(&self, counter: &Arc<()>) {
        self.connection.count_in(counter);
    }

    fn notify(&self, request: Command) -> bool {
        self.is_authenticated() && self.connection.notify(request)
    }

    fn call(&self, request: Command, timeout_ms: u64) -> BoxFuture<Result<Command, PeerError>> {
        if !self.is_authenticated() {
            return Box::pin(std::future::ready(Err(PeerError::Closed)));
        }
        self.connection.call(request, timeout_ms)
    }

    fn close(&self) {
        self.connection.close();
    }
}
