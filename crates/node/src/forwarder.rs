//! The connections on which a replica forwards the requests of clients to its master.
//!
//! A master serves each connection in order, and stops reading one that is at its limits. So each user
//! has its own connection, and cannot delay the others. Clients without a user share one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use skua_protocol::Command;
use skua_protocol::quota::{FairQuota, QuotaOwner, keeping};
use skua_protocol::sync::lock;

use crate::runtime::{RpcClient, RpcOptions, Runtime};

/// Further users share a connection, because each one needs a file descriptor.
const USER_CONNECTIONS_MAX: usize = 256;
/// The memory of a queued request besides its fields and its body.
const REQUEST_OVERHEAD_BYTES: usize = 256;

pub(crate) struct Forwarder {
    runtime: Runtime,
    options: RpcOptions,
    shared: RpcClient,
    master: Mutex<MasterConnections>,
}

/// Each master gets new ones, so that the requests for a silent master take no room from its successor.
#[derive(Default)]
struct MasterConnections {
    addr: String,
    /// Each running call has a clone.
    by_user: BTreeMap<Arc<str>, RpcClient>,
    /// The bytes that are not written yet. A client that hangs up leaves them behind.
    queued: FairQuota,
}

impl Forwarder {
    /// `shared` is for clients without a connection of their own.
    pub(crate) fn new(runtime: Runtime, options: RpcOptions, shared: RpcClient) -> Self {
        Self { runtime, options, shared, master: Mutex::default() }
    }

    /// Returns the client that must send this request of `owner` to the master at `addr`. The request
    /// counts until it is written. Returns `None` if `owner` has queued its share of the memory.
    pub(crate) fn admit(
        &self,
        addr: &str,
        owner: &QuotaOwner,
        request: &mut Command,
    ) -> Option<RpcClient> {
        let master = &mut *lock(&self.master);
        if master.addr != addr {
            *master = MasterConnections { addr: addr.to_owned(), ..MasterConnections::default() };
        }
        let fields = request.fields.iter().map(|(name, value)| name.len() + value.len());
        let bytes = (REQUEST_OVERHEAD_BYTES + fields.sum::<usize>() + request.body.len()) as u64;
        let limit = self.runtime.system().memory().long_requests() as u64;
        // One request always fits, also a large one while others have used up the memory.
        let (_, own) = master.queued.taken_and_own(owner);
        if own > 0 && !master.queued.has_room(limit, owner, bytes) {
            return None;
        }
        let permit = master.queued.take(owner.clone(), bytes);
        request.body = keeping(std::mem::take(&mut request.body), permit);
        let own = match owner {
            QuotaOwner::User(user) => self.client_of(user, &mut master.by_user),
            QuotaOwner::Address(_) => None,
        };
        Some(own.unwrap_or_else(|| self.shared.clone()))
    }

    fn client_of(
        &self,
        user: &Arc<str>,
        clients: &mut BTreeMap<Arc<str>, RpcClient>,
    ) -> Option<RpcClient> {
        if !clients.contains_key(user) && clients.len() >= USER_CONNECTIONS_MAX {
            let unused = clients.iter().find(|(_, client)| !client.has_clones())?.0.clone();
            clients.remove(&unused);
        }
        let new = || self.runtime.client_with(self.options.clone());
        Some(clients.entry(user.clone()).or_insert_with(new).clone())
    }
}
