//! The bodies of calls and answers: each message is `| 1 flag | 4 length | protobuf |`.
//!
//! The gRPC library reads and writes streams of messages. Single messages do without it, because it
//! would copy each request and allocate a dozen times.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;

use bytes::{Buf, BufMut, Bytes};
use futures_util::Stream;
use prost::Message;
use tonic::body::Body;
use tonic::codec::EncodeBody;
use tonic::codegen::StdError;
use tonic::codegen::http::Response;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Status, Streaming};
use tonic_prost::ProstEncoder;

use crate::codec::{BudgetedDecoder, DecodedRequest, GrpcRequest, buffers, decode};
use crate::memory::CallMemoryHandle;

const MESSAGE_PREFIX_LEN: usize = 5;

/// The body of a call. It must fail when a message begins that is longer than
/// [`request_max`](crate::request_max).
pub trait RequestBody:
    http_body::Body<Data = Bytes, Error = StdError> + Send + Unpin + 'static
{
}

impl<B> RequestBody for B where
    B: http_body::Body<Data = Bytes, Error = StdError> + Send + Unpin + 'static
{
}

/// The length of the first message with its prefix, if the prefix is complete.
fn framed_len(bytes: &[u8]) -> Option<usize> {
    let [_, len @ ..] = *bytes.first_chunk::<MESSAGE_PREFIX_LEN>()?;
    Some(MESSAGE_PREFIX_LEN.saturating_add(u32::from_be_bytes(len) as usize))
}

/// Reads a body that has exactly one message.
pub(crate) async fn read_one<T: GrpcRequest>(
    mut body: impl RequestBody,
    memory: &CallMemoryHandle,
) -> Result<DecodedRequest<T>, Status> {
    let mut joined = Vec::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let Ok(data) = frame.map_err(Status::from_error)?.into_data() else { continue };
        if joined.is_empty() && body.is_end_stream() {
            return unframe(data, memory);
        }
        joined.extend_from_slice(&data);
        if let Some(len) = framed_len(&joined) {
            let Some(missing) = len.checked_sub(joined.len()) else { break };
            joined.reserve_exact(missing);
        }
    }
    unframe(joined.into(), memory)
}

fn unframe<T: GrpcRequest>(
    mut body: Bytes,
    memory: &CallMemoryHandle,
) -> Result<DecodedRequest<T>, Status> {
    if framed_len(&body) != Some(body.len()) {
        let (len, name) = (body.len(), T::NAME);
        return Err(Status::internal(format!("a body of {len} bytes is not exactly one {name}")));
    }
    if body[0] != 0 {
        return Err(Status::unimplemented("the call is compressed; use grpc-encoding identity"));
    }
    body.advance(MESSAGE_PREFIX_LEN);
    decode(body, memory)
}

/// Reads a body that has any number of messages.
pub(crate) fn read_many<T: GrpcRequest>(
    body: impl RequestBody,
    memory: CallMemoryHandle,
) -> Streaming<DecodedRequest<T>> {
    Streaming::new_request(BudgetedDecoder(memory, PhantomData), body, None, None)
}

/// The answer to a call.
pub enum Reply {
    /// One message with its prefix. The port adds the headers, and the trailer for success.
    One(Bytes),
    /// Any number of messages, or only a gRPC status.
    Stream(Box<Response<Body>>),
}

impl From<Response<Body>> for Reply {
    fn from(answer: Response<Body>) -> Self {
        Self::Stream(Box::new(answer))
    }
}

impl From<Status> for Reply {
    fn from(status: Status) -> Self {
        status.into_http().into()
    }
}

/// An answer with one message.
pub(crate) fn write_one(message: &impl Message) -> Reply {
    let len = message.encoded_len();
    let mut framed = Vec::with_capacity(MESSAGE_PREFIX_LEN + len);
    framed.put_u8(0);
    framed.put_u32(len as u32);
    message.encode(&mut framed).expect("a vector grows");
    Reply::One(framed.into())
}

/// An answer with any number of messages.
pub(crate) fn write_many<T: Message + 'static>(
    messages: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> Response<Body> {
    let encoder = ProstEncoder::new(buffers());
    let body = EncodeBody::new_server(encoder, messages, None, <_>::default(), None);
    let mut answer = Response::new(Body::new(body));
    answer.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    answer
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::task::{Context, Poll};

    use futures_util::FutureExt;
    use http_body::Frame;
    use tonic::Code;

    use super::*;
    use crate::proto::HeartbeatRequest;

    struct Parts(VecDeque<Bytes>);

    impl http_body::Body for Parts {
        type Data = Bytes;
        type Error = StdError;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
            Poll::Ready(self.0.pop_front().map(Frame::data).map(Ok))
        }

        fn is_end_stream(&self) -> bool {
            self.0.is_empty()
        }
    }

    #[test]
    fn exactly_one_message_is_read_from_any_parts() {
        let good = [0, 0, 0, 0, 2, 0x10, 3];
        for (body, expected) in [
            (&good[..], Ok(3)),
            (&[0; 5], Ok(0)),
            (&[], Err(Code::Internal)),
            (&good[..3], Err(Code::Internal)),
            (&good[..6], Err(Code::Internal)),
            (&good.repeat(2), Err(Code::Internal)),
            (&[0, 0, 0, 0, 1, 0x10], Err(Code::Internal)),
            (&[1, 0, 0, 0, 2, 0x10, 3], Err(Code::Unimplemented)),
        ] {
            for len in 1..=body.len().max(1) {
                let parts = Parts(body.chunks(len).map(Bytes::copy_from_slice).collect());
                let read = read_one::<HeartbeatRequest>(parts, &CallMemoryHandle::default())
                    .now_or_never();
                let read = read
                    .expect("at once")
                    .map(|(beat, _)| beat.client_type)
                    .map_err(|status| status.code());
                assert_eq!(read, expected, "{body:?} in parts of {len}");
            }
        }
    }
}
