//! Every service of the port, by the path of the call: `MessagingService`, health and reflection.
//!
//! The listener bounds what requests and answers hold, with what this module tells of each method.

use std::convert::Infallible;
use std::sync::Arc;

use skua_protocol::names::shown;
use skua_protocol::service::BoxFuture;
use tonic::body::Body;
use tonic::codegen::http::request::Parts;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic_health::ServingStatus;

use crate::admission::{AdmittedCall, service_of};
use crate::bodies::{Reply, RequestBody};
use crate::endpoint::Endpoint;
use crate::proto::{DESCRIPTORS, SERVICE_NAME};

/// Longest request: 32 messages with the longest body, and their properties.
const REQUEST_LEN_MAX: usize = 130 << 20;
/// Longest request of all methods that do not send messages.
const SHORT_REQUEST_LEN_MAX: usize = 4 << 20;
/// An answer about the protocol itself.
const REFLECTION_RESPONSE_BYTES: usize = 64 << 10;

/// The longest message that the method of this path accepts.
pub fn request_max(path: &str) -> usize {
    if path.ends_with("/SendMessage") { REQUEST_LEN_MAX } else { SHORT_REQUEST_LEN_MAX }
}

/// Whether a request of this path goes on for as long as its client lives.
pub fn is_long_lived(path: &str) -> bool {
    path.ends_with("/Telemetry")
}

/// Whether the work for a request of this path grows only with its length. It then needs no turn
/// on a thread besides that of its connection.
pub fn is_cheap(path: &str) -> bool {
    path.ends_with("/SendMessage") || path.ends_with("/AckMessage")
}

/// Whether the answer to a request of this path may contain messages.
pub fn delivers_messages(path: &str) -> bool {
    path.ends_with("/ReceiveMessage") || path.ends_with("/PullMessage")
}

/// Bytes that an answer keeps until the client reads it, besides its next part. Answers with more than one
/// part have it as an extension.
#[derive(Clone, Copy, Debug)]
pub struct RetainedBytes(pub usize);

/// An error ends the call with a gRPC status.
pub(crate) type CallResult = Result<Reply, tonic::Status>;
type ExtraService = Box<dyn Fn(http::Request<Body>) -> BoxFuture<CallResult> + Send + Sync>;

pub struct ServiceRouter {
    endpoint: Arc<Endpoint>,
    /// By the name of the service.
    others: Vec<(&'static str, ExtraService)>,
}

impl ServiceRouter {
    pub async fn new(endpoint: Arc<Endpoint>) -> Self {
        let (health, health_service) = tonic_health::server::health_reporter();
        health.set_service_status(SERVICE_NAME, ServingStatus::Serving).await;
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(DESCRIPTORS)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        let mut others = vec![other(health_service)];
        // The descriptors are generated, so that they are always well-formed.
        others.extend(reflection().build_v1().ok().map(other));
        others.extend(reflection().build_v1alpha().ok().map(other));
        Self { endpoint, others }
    }

    /// Serves one call.
    pub async fn call(
        &self,
        head: &mut Parts,
        body: impl RequestBody,
        admitted: AdmittedCall,
    ) -> CallResult {
        let service = service_of(head);
        if service == SERVICE_NAME {
            return self.endpoint.answer(head, body, admitted).await;
        }
        let found = self.others.iter().find(|(name, _)| *name == service);
        let (_, other) = found.ok_or_else(|| not_served("service", service))?;
        other(http::Request::from_parts(head.clone(), Body::new(body))).await
    }
}

pub(crate) fn not_served(what: &str, name: &str) -> tonic::Status {
    tonic::Status::unimplemented(format!("{what} `{}` is not served here", shown(name)))
}

fn other<S>(service: S) -> (&'static str, ExtraService)
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S: NamedService + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
{
    let call = move |request| {
        let answer = service.clone().call(request);
        let keeping = async move {
            let Ok(mut answer) = answer.await;
            answer.extensions_mut().insert(RetainedBytes(REFLECTION_RESPONSE_BYTES));
            Ok(answer.into())
        };
        Box::pin(keeping) as BoxFuture<CallResult>
    };
    (S::NAME, Box::new(call))
}
