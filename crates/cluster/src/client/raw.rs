//! The only way to send an arbitrary request from outside of this crate.

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use skua_protocol::Command;
use skua_protocol::request::Request;

use super::{ClusterClient, ServerResponse};
use crate::failure::AdminError;

/// A client whose requests have none of the checks of the operations. It is for mqadmin's plain commands, and for
/// programs that play a client. It must own its [`ClusterClient`], so a tool cannot make one from the reference
/// that it gets.
pub struct RawClient(ClusterClient);

type Answer = Result<ServerResponse, AdminError>;

impl From<ClusterClient> for RawClient {
    fn from(cluster: ClusterClient) -> Self {
        Self(cluster)
    }
}

impl Deref for RawClient {
    type Target = ClusterClient;

    fn deref(&self) -> &ClusterClient {
        &self.0
    }
}

impl RawClient {
    pub fn new(name_servers: Vec<String>, timeout: Duration) -> Self {
        Self(ClusterClient::new(name_servers, timeout))
    }

    /// The answer may be a refusal.
    pub async fn call(&self, addr: &str, request: Command) -> Answer {
        self.0.call(addr, request).await
    }

    /// Like [`call`](Self::call), with its own time limit.
    pub async fn call_within(&self, addr: &str, request: Command, timeout: Duration) -> Answer {
        self.0.call_within(addr, request, timeout).await
    }

    /// A refusal is an error here, and in all further methods.
    pub async fn broker(&self, addr: &str, header: &impl Request) -> Answer {
        self.0.broker(addr, header).await
    }

    pub async fn broker_with(
        &self,
        addr: &str,
        header: &impl Request,
        body: impl Into<Bytes>,
    ) -> Answer {
        self.0.broker_with(addr, header, body).await
    }

    /// The answer of the first of `addrs` that accepts the request, else the last failure.
    pub async fn first_broker(&self, addrs: &[String], header: &impl Request) -> Answer {
        self.0.first_broker(addrs, header).await
    }

    /// Asks the first name server that can be reached.
    pub async fn namesrv(&self, header: &impl Request) -> Answer {
        self.0.namesrv(header).await
    }

    pub async fn namesrv_at(
        &self,
        addr: &str,
        header: &impl Request,
        body: impl Into<Bytes>,
    ) -> Answer {
        self.0.namesrv_at(addr, header, body).await
    }
}
