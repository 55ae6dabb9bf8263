//! Access control of a proxy: the brokers decide.
//!
//! A proxy knows no passwords. It sends the client's signature with each request, and the broker checks
//! the signature and the client's rights. The proxy's own rights never count for a client's request.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skua_acl::forwarded::{GrpcCaller, SignatureAge, mark_call, signature_question};
use skua_grpc::{BrokerBackend, Destination, GrpcAuthorizer, GrpcError, SignedUser};
use skua_node::runtime::Instant;
use skua_protocol::Command;
use skua_protocol::service::{BoxFuture, ServiceOutcome};
use skua_protocol::sync::lock;

use crate::cluster::ClusterBackend;

/// How long a signature is not checked again. The brokers check each request anyway.
const SIGNATURE_CACHE_TTL: Duration = Duration::from_secs(60);
/// How long the signature of a new call is not checked again. This time is short, because clients make a new
/// signature each second, and a replaced password must soon be refused.
const NEW_CALL_CACHE_TTL: Duration = Duration::from_secs(2);
/// Signatures that are kept; then all are forgotten.
const CACHED_SIGNATURES_MAX: usize = 10_000;

/// The key has the address, because a white list of ACL 1.0 accepts any signature from there.
type SignatureCache = HashMap<(Option<Arc<SignedUser>>, IpAddr), Instant>;

pub(crate) struct RemoteAuthorizer {
    cluster: ClusterBackend,
    checked: Arc<Mutex<SignatureCache>>,
}

impl RemoteAuthorizer {
    pub(crate) fn new(cluster: ClusterBackend) -> Self {
        Self { cluster, checked: Arc::default() }
    }

    fn ask_brokers(
        &self,
        signed: Option<&Arc<SignedUser>>,
        age: SignatureAge,
        from: SocketAddr,
    ) -> BoxFuture<Result<(), GrpcError>> {
        let (signed, runtime) = (signed.cloned(), self.cluster.runtime().clone());
        let is_new_call = signed.is_some() && age == SignatureAge::Recent;
        let ttl = if is_new_call { NEW_CALL_CACHE_TTL } else { SIGNATURE_CACHE_TTL };
        let is_checked = lock(&self.checked)
            .get(&(signed.clone(), from.ip()))
            .is_some_and(|at| runtime.elapsed(*at) < ttl);
        if is_checked && self.cluster.why_unchecked().is_none() {
            return Box::pin(std::future::ready(Ok(())));
        }
        let question = identify(signed.as_deref(), from, signature_question(age));
        let outcome = self.cluster.ask(Destination::Any, question, runtime.now());
        let checked = self.checked.clone();
        Box::pin(async move {
            if let ServiceOutcome::Later(answer) = outcome {
                GrpcError::check(&answer.await)?;
            }
            let mut checked = lock(&checked);
            if checked.len() >= CACHED_SIGNATURES_MAX {
                checked.clear();
            }
            checked.insert((signed, from.ip()), runtime.instant());
            Ok(())
        })
    }
}

impl GrpcAuthorizer for RemoteAuthorizer {
    fn authenticate(
        &self,
        signed: Option<&Arc<SignedUser>>,
        from: SocketAddr,
    ) -> BoxFuture<Result<(), GrpcError>> {
        self.ask_brokers(signed, SignatureAge::Recent, from)
    }

    fn authenticate_again(
        &self,
        signed: Option<&Arc<SignedUser>>,
        from: SocketAddr,
    ) -> BoxFuture<Result<(), GrpcError>> {
        self.ask_brokers(signed, SignatureAge::Any, from)
    }

    fn authorize(&self, _: Option<&SignedUser>, _: &Command, _: IpAddr) -> Result<(), GrpcError> {
        Ok(())
    }

    fn identify(
        &self,
        signed: Option<&SignedUser>,
        client: SocketAddr,
        request: Command,
    ) -> Command {
        identify(signed, client, request)
    }
}

/// Writes the client and its signature into a request, so that another broker can check them.
pub(crate) fn identify(
    signed: Option<&SignedUser>,
    client: SocketAddr,
    request: Command,
) -> Command {
    let caller = signed.map(|signed| GrpcCaller {
        user: &signed.user,
        text: &signed.text,
        signature: &signed.signature,
    });
    mark_call(request, client, caller)
}
