//! Calls of the gRPC protocol on the simulated network. A call travels as a [`Command`], because
//! HTTP/2 is the work of a library.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http_body::{Body, Frame};
use prost::Message;
use skua_grpc::proto::SERVICE_NAME;
use skua_grpc::{ConnectionAddrs, Endpoint, Reply};
use skua_protocol::header::ExtFields;
use skua_protocol::service::{ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::{Command, Millis, RequestCode, ResponseCode};

/// The field with the name of the method. All other fields are headers.
const METHOD_FIELD: &str = "method";

/// A client's call.
pub(crate) fn call(
    method: &str,
    message: &impl Message,
    client_id: &str,
    timeout_ms: i64,
) -> Command {
    let mut fields = ExtFields::new();
    fields.push(METHOD_FIELD, method);
    fields.push("x-mq-client-id", client_id);
    fields.push("grpc-timeout", format!("{timeout_ms}m"));
    let message = message.encode_to_vec();
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    Command::raw_request(RequestCode::HeartBeat, fields).with_body(body)
}

/// The messages in the answer to a [`call`].
pub(crate) fn messages<M: Message + Default>(answer: &Command) -> Vec<M> {
    let (mut body, mut messages) = (answer.body.clone(), Vec::new());
    while body.has_remaining() {
        let (_is_compressed, len) = (body.get_u8(), body.get_u32());
        messages.push(M::decode(body.split_to(len as usize)).expect("the proxy sends protobuf"));
    }
    messages
}

/// Gives calls to the product's endpoint.
pub(crate) struct GrpcPort(pub Arc<Endpoint>);

impl Service for GrpcPort {
    fn serve(self: Arc<Self>, peer: &Arc<dyn Peer>, call: Command, _: Millis) -> ServiceOutcome {
        let field = |name| call.fields.get(name).unwrap_or_default();
        let mut request = http::Request::post(format!("/{SERVICE_NAME}/{}", field(METHOD_FIELD)));
        for name in ["x-mq-client-id", "grpc-timeout"] {
            request = request.header(name, field(name));
        }
        let (stays_open, peer) = (field(METHOD_FIELD) == "Telemetry", peer.clone());
        let body = BufferedBody { bytes: Some(call.body.clone()), stays_open };
        let request = request.body(body).expect("it is well-formed");
        let (mut head, body) = request.into_parts();
        let ends = ConnectionAddrs { remote: peer.remote_addr(), local: peer.local_addr() };
        ServiceOutcome::Later(Box::pin(async move {
            let admitted = self.0.admit(&head, ends).await.expect("there is no access control");
            let mut answer = match self.0.answer(&mut head, body, admitted).await {
                Ok(Reply::One(message)) => return Command::success().with_body(message),
                Ok(Reply::Stream(answer)) => answer.into_body(),
                Err(status) => {
                    return Command::error(ResponseCode::SystemError, status.to_string());
                }
            };
            let mut body = Vec::new();
            while let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut answer).poll_frame(cx)).await {
                body.extend(frame.into_data().unwrap_or_default());
                // Each message of an endless stream travels as a request to the client.
                if stays_open {
                    let notice = Command::raw_request(RequestCode::HeartBeat, ExtFields::new());
                    peer.notify(notice.with_body(std::mem::take(&mut body)));
                }
            }
            Command::success().with_body(body)
        }))
    }

    fn closed(&self, _: ConnectionId, _: Millis) {}
}

/// The body of a call that has arrived in one piece.
struct BufferedBody {
    bytes: Option<Bytes>,
    stays_open: bool,
}

impl Body for BufferedBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.bytes.take() {
            None if self.stays_open => Poll::Pending,
            bytes => Poll::Ready(bytes.map(|bytes| Ok(Frame::data(bytes)))),
        }
    }
}
