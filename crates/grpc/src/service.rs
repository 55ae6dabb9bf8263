//! The methods of `MessagingService`: headers in, `Status` out.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::select;
use futures_util::{Stream, stream};
use skua_protocol::Millis;
use skua_protocol::command::{Language, VERSION};
use skua_protocol::names;
use skua_protocol::refusals::{ClientOperation, RefusedRequest};
use skua_protocol::service::PeerError;
use tonic::Streaming;
use tonic::body::Body;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{HeaderMap, Response};

use crate::admission::AdmittedCall;
use crate::bodies::{Reply, RequestBody, read_many, read_one, write_many, write_one};
use crate::client::{Caller, Client, TelemetryBuffer, TelemetryItem, TelemetrySender as ToClient};
use crate::codec::DecodedRequest;
use crate::endpoint::Endpoint;
use crate::error::GrpcError;
use crate::message::timestamp;
use crate::namespace::{CallNames, Namespaced};
use crate::proto::telemetry_command::Command as TelemetryPayload;
use crate::proto::{
    self, Code, PullMessageResponse, ReceiveMessageResponse, SERVICE_NAME, TelemetryCommand,
    pull_message_response, receive_message_response,
};
use crate::services::{CallResult, RetainedBytes, not_served};

const TIMEOUT_HEADER: &str = "grpc-timeout";
/// The signature of a call is checked again if its request takes longer to arrive.
const SIGNATURE_CHECK_TTL_MS: i64 = 100;

/// The caller, or what is wrong with its headers.
type CallerResult = Result<Caller, GrpcError>;

impl Endpoint {
    /// Serves a call of `MessagingService`.
    pub async fn answer(
        self: &Arc<Self>,
        head: &mut Parts,
        body: impl RequestBody,
        admitted: AdmittedCall,
    ) -> CallResult {
        let Parts { uri, headers, .. } = head;
        let method = uri.path().get(SERVICE_NAME.len() + 2..).unwrap_or_default();

        /// Returns if the call is for one of these methods, which have one answer. A box keeps the
        /// state of a rare method out of the state of all calls.
        macro_rules! unary {
            ($($name:literal -> $response:ident by $served:ident $(in $boxed:ident)?;)+) => {$(
                #[allow(clippy::needless_update, reason = "some answers have a status alone")]
                if method == $name {
                    return $($boxed::pin)?(async {
                        let (mut request, _lists) = read_one(body, &admitted.memory).await?;
                        let (caller, started) = self.begin(&mut request, headers, admitted).await;
                        let names = CallNames::of(&request);
                        let answer = match &caller {
                            Ok(caller) => self.$served(caller, request).await,
                            Err(refusal) => Err(refusal.clone()),
                        };
                        let answer = answer.unwrap_or_else(|refusal| {
                            self.record_refusal($name, &caller, &names, &refusal);
                            proto::$response { status: Some(refusal.into()), ..<_>::default() }
                        });
                        let code = answer.status.as_ref().map_or(0, |status| status.code);
                        self.count($name, code, started);
                        Ok(write_one(&answer))
                    })
                    .await;
                }
            )+};
        }
        unary! {
            "SendMessage" -> SendMessageResponse by send;
            "AckMessage" -> AckMessageResponse by acknowledge;
            "QueryRoute" -> QueryRouteResponse by query_route in Box;
            "Heartbeat" -> HeartbeatResponse by heartbeat in Box;
            "QueryAssignment" -> QueryAssignmentResponse by query_assignment in Box;
            "ForwardMessageToDeadLetterQueue"
                -> ForwardMessageToDeadLetterQueueResponse by forward_to_dead_letters in Box;
            "UpdateOffset" -> UpdateOffsetResponse by update_offset in Box;
            "GetOffset" -> GetOffsetResponse by get_offset in Box;
            "QueryOffset" -> QueryOffsetResponse by query_offset in Box;
            "EndTransaction" -> EndTransactionResponse by end_transaction in Box;
            "NotifyClientTermination" -> NotifyClientTerminationResponse by terminate in Box;
            "ChangeInvisibleDuration" -> ChangeInvisibleDurationResponse by change_invisible in Box;
            "RecallMessage" -> RecallMessageResponse by recall in Box;
            "SyncLiteSubscription" -> SyncLiteSubscriptionResponse by sync_lite in Box;
        }
        match method {
            "ReceiveMessage" => Box::pin(self.receive_message(headers, body, admitted)).await,
            "PullMessage" => Box::pin(self.pull_message(headers, body, admitted)).await,
            "Telemetry" => {
                Ok(self.telemetry(self.caller(headers, admitted, self.runtime.now()), body))
            }
            _ => Err(not_served("method", method)),
        }
    }

    /// How long the client waits for this call, if the call may wait for other servers.
    pub fn time_limit(&self, headers: &HeaderMap) -> Option<Duration> {
        if !self.brokers.is_remote() {
            return None;
        }
        let [timeout] = texts(headers, [TIMEOUT_HEADER]);
        let ms = timeout_ms(timeout)?;
        u64::try_from(ms).ok().map(Duration::from_millis)
    }

    /// Counts a call that is answered now.
    fn count(&self, method: &'static str, code: i32, started: Millis) {
        self.calls.count(method, code, self.runtime.now().since(started));
    }

    #[cold]
    fn record_refusal(
        &self,
        method: &str,
        caller: &CallerResult,
        names: &CallNames,
        error: &GrpcError,
    ) {
        tracing::debug!(method, refusal = %error, "call refused");
        let operation = match method {
            _ if matches!(error.code, Code::MessageNotFound | Code::OffsetNotFound) => return,
            "QueryRoute" => ClientOperation::Route,
            "Heartbeat" | "NotifyClientTermination" => ClientOperation::Heartbeat,
            "SendMessage" | "EndTransaction" | "RecallMessage" => ClientOperation::Send,
            _ => ClientOperation::Consume,
        };
        // A refusal without a client would count as a fault of the broker.
        let Ok(caller) = caller else { return };
        self.brokers.record_refusal(RefusedRequest {
            operation,
            client: Some(caller.addr.ip()),
            user: caller.signed.as_ref().map(|it| &*it.user),
            group: names.group.as_deref(),
            topic: names.topic.as_deref(),
            code: error.code.as_str_name(),
            remark: &error.message,
        });
    }

    /// Returns the caller of a request that has come in full, and the time. Removes the headers, so that
    /// a call that waits does not keep them.
    pub(crate) async fn begin(
        &self,
        request: &mut impl Namespaced,
        headers: &mut HeaderMap,
        admitted: AdmittedCall,
    ) -> (CallerResult, Millis) {
        let now = self.runtime.now();
        // A client can send the end of its request long after the headers.
        if admitted.checked_at.is_some_and(|at| now.since(at).abs() > SIGNATURE_CHECK_TTL_MS)
            && let Some(refusal) =
                self.late_refusal(admitted.signed.as_ref(), admitted.ends.remote).await
        {
            return (Err(refusal), now);
        }
        let caller = self.caller(headers, admitted, now);
        *headers = HeaderMap::new();
        if let Ok(caller) = &caller {
            request.default_to(&caller.namespace);
        }
        (caller, now)
    }

    /// Reads the caller from the headers.
    fn caller(&self, headers: &HeaderMap, admitted: AdmittedCall, now: Millis) -> CallerResult {
        let AdmittedCall { ends, signed, memory, .. } = admitted;
        let [client_id, namespace, timeout, language, client_version] = texts(
            headers,
            [
                "x-mq-client-id",
                "x-mq-namespace",
                TIMEOUT_HEADER,
                "x-mq-language",
                "x-mq-client-version",
            ],
        );
        if client_id.trim().is_empty() {
            let message = "client id cannot be empty: the header x-mq-client-id is needed";
            return Err(GrpcError::new(Code::ClientIdRequired, message));
        }
        // The namespace is copied into each topic of the request.
        if !namespace.is_empty() {
            names::check_topic(namespace).map_err(|error| {
                let message =
                    format!("the header x-mq-namespace cannot be part of a name: {error}");
                GrpcError::new(Code::BadRequest, message)
            })?;
        }
        Ok(Caller {
            client_id: client_id.into(),
            namespace: namespace.into(),
            language: Language::from_name(language),
            version: version(client_version).unwrap_or(VERSION),
            addr: ends.remote,
            local_addr: ends.local,
            called_at: now,
            deadline: timeout_ms(timeout).map(|ms| now.plus(ms)),
            signed,
            memory,
        })
    }
}

/// The values of these headers; empty if a header is missing or is no text. One pass over a dozen
/// headers is cheaper than a hash of each name.
fn texts<'a, const N: usize>(headers: &'a HeaderMap, names: [&str; N]) -> [&'a str; N] {
    let mut values = [""; N];
    for (name, value) in headers {
        if let Some(nth) = names.iter().position(|wanted| *wanted == name.as_str()) {
            values[nth] = value.to_str().unwrap_or_default();
        }
    }
    values
}

/// `grpc-timeout`: a number and its unit.
fn timeout_ms(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number = number.parse::<i64>().ok().filter(|number| *number >= 0)?;
    Some(match unit {
        "H" => number.saturating_mul(3_600_000),
        "M" => number.saturating_mul(60_000),
        "S" => number.saturating_mul(1000),
        "m" => number,
        "u" => number / 1000,
        "n" => number / 1_000_000,
        _ => return None,
    })
}

/// The number that remoting clients of the same version send (Java: the ordinals of `MQVersion`).
fn version(text: &str) -> Option<i32> {
    const VERSION_V5_0_0: i32 = 413;
    let [b'5', b'.', minor @ b'0'..=b'9', b'.', patch @ b'0'..=b'9'] = *text.as_bytes() else {
        return None;
    };
    Some(VERSION_V5_0_0 + 20 * i32::from(minor - b'0') + 2 * i32::from(patch - b'0'))
}

/// The methods whose answers are streams.
impl Endpoint {
    async fn receive_message(
        self: &Arc<Self>,
        headers: &mut HeaderMap,
        body: impl RequestBody,
        admitted: AdmittedCall,
    ) -> CallResult {
        let (mut request, _lists) = read_one(body, &admitted.memory).await?;
        let (caller, started) = self.begin(&mut request, headers, admitted).await;
        let names = CallNames::of(&request);
        let received = match &caller {
            Ok(caller) => self.receive(caller, request).await,
            Err(refusal) => Err(refusal.clone()),
        };
        let received =
            received.inspect_err(|it| self.record_refusal("ReceiveMessage", &caller, &names, it));
        let code = received.as_ref().map_or_else(|refusal| refusal.code, |answer| answer.code);
        self.count("ReceiveMessage", code as i32, started);
        Ok(match received {
            Ok(delivery) => keeping(RetainedBytes(delivery.len), write_many(delivery)),
            Err(refusal) => {
                use receive_message_response::Content;
                let now = Content::DeliveryTimestamp(timestamp(self.runtime.now()));
                let answer = |content| Ok(ReceiveMessageResponse { content: Some(content) });
                write_many(stream::iter([Content::Status(refusal.into()), now].map(answer))).into()
            }
        })
    }

    async fn pull_message(
        self: &Arc<Self>,
        headers: &mut HeaderMap,
        body: impl RequestBody,
        admitted: AdmittedCall,
    ) -> CallResult {
        let (mut request, _lists) = read_one(body, &admitted.memory).await?;
        let (caller, started) = self.begin(&mut request, headers, admitted).await;
        let names = CallNames::of(&request);
        let pulled = match &caller {
            Ok(caller) => self.pull(caller, request).await,
            Err(refusal) => Err(refusal.clone()),
        };
        let pulled =
            pulled.inspect_err(|it| self.record_refusal("PullMessage", &caller, &names, it));
        let code = pulled.as_ref().map_or_else(|refusal| refusal.code as i32, |(.., code)| *code);
        self.count("PullMessage", code, started);
        Ok(match pulled {
            Ok((contents, len, _)) => keeping(RetainedBytes(len), write_many(contents)),
            Err(refusal) => {
                let content = Some(pull_message_response::Content::Status(refusal.into()));
                write_one(&PullMessageResponse { content })
            }
        })
    }

    fn telemetry(self: &Arc<Self>, caller: CallerResult, body: impl RequestBody) -> Reply {
        let (client, caller) = match caller.and_then(|caller| Ok((self.client(&caller)?, caller))) {
            Ok(known) => known,
            Err(refusal) => {
                return write_one(&TelemetryCommand {
                    status: Some(refusal.into()),
                    command: None,
                });
            }
        };
        let room = TelemetryBuffer::new(&self.options.pushes, &client);
        let number = client.opened(ToClient(room.clone()), &caller);
        let told =
            TelemetrySession { endpoint: self.clone(), client, number, caller, room: room.clone() };
        // The answer's headers go out at once: some clients say nothing before they come.
        let memory = told.caller.memory.clone();
        let mut incoming = read_many(body, memory.clone());
        self.runtime.spawn(memory.with_time_of(Box::pin(async move {
            // The work must end with the call, because nothing counts its memory afterwards.
            select(pin!(told.listen(&mut incoming)), pin!(told.room.closed())).await;
            told.client.stream_ended(told.number, told.endpoint.runtime.now());
        })));
        write_many(CommandStream(room)).into()
    }
}

/// One telemetry stream.
struct TelemetrySession {
    endpoint: Arc<Endpoint>,
    client: Arc<Client>,
    number: u64,
    caller: Caller,
    room: Arc<TelemetryBuffer>,
}

impl TelemetrySession {
    async fn listen(&self, incoming: &mut Streaming<DecodedRequest<TelemetryCommand>>) {
        // An error is the end of the connection.
        loop {
            // The work is boxed, so that an idle client does not keep its memory.
            let work = match incoming.message().await {
                Ok(Some(told)) => Ok(Box::pin(self.take(told))),
                Ok(None) => break,
                Err(status) => Err(status),
            };
            let taken = match work {
                Ok(work) => {
                    self.client.see(self.endpoint.runtime.now());
                    work.await
                }
                Err(status) => Err(status),
            };
            if let Err(status) = taken {
                let _ = Box::pin(self.say(Err(status))).await;
                break;
            }
        }
    }

    async fn say(&self, said: TelemetryItem) -> Result<(), tonic::Status> {
        self.room.has_capacity().await;
        let full = |error: PeerError| tonic::Status::resource_exhausted(error.to_string());
        self.room.push(&self.client, said).map_err(full)
    }

    async fn take(
        &self,
        (mut told, _lists): DecodedRequest<TelemetryCommand>,
    ) -> Result<(), tonic::Status> {
        let Caller { signed, addr, .. } = &self.caller;
        if let Some(refusal) = self.endpoint.late_refusal(signed.as_ref(), *addr).await {
            return Err(tonic::Status::unauthenticated(refusal.message));
        }
        // Nothing would check or end a client that brokers know, and this endpoint does not.
        if !self.endpoint.knows(&self.client) {
            return Err(tonic::Status::unavailable("this client has ended: open a new stream"));
        }
        told.default_to(&self.caller.namespace);
        let has_settings = matches!(told.command, Some(TelemetryPayload::Settings(_)));
        let answer = match self.endpoint.told(&self.client, &told).await {
            Err(refusal) if refusal.code == Code::Unauthorized => {
                let refused = TelemetryCommand { status: Some(refusal.into()), command: None };
                return self.say(Ok(refused)).await;
            }
            answer => answer.map_err(status_of)?,
        };
        if let Some(answer) = answer {
            // The client waits for its settings, so nothing that takes time comes before them.
            self.say(Ok(answer)).await?;
        }
        // The signature of the stream can be too old for a request.
        let caller = Caller { signed: self.client.signed(), ..self.caller.clone() };
        if has_settings && let Err(refusal) = self.endpoint.register(&caller, &self.client).await {
            skua_coverage::warn!(client_id = %self.client.client_id, %refusal, "client not registered");
            if refusal.code == Code::Unauthorized {
                let refused = TelemetryCommand { status: Some(refusal.into()), command: None };
                self.say(Ok(refused)).await?;
            }
        }
        Ok(())
    }
}

/// On the telemetry stream what is wrong with the settings ends the stream, as with Java's proxy.
fn status_of(refusal: GrpcError) -> tonic::Status {
    match refusal.code {
        Code::InternalServerError => tonic::Status::internal(refusal.message),
        Code::TooManyRequests => tonic::Status::resource_exhausted(refusal.message),
        _ => tonic::Status::invalid_argument(refusal.message),
    }
}

/// An answer that keeps more memory than its first part until the client reads it.
fn keeping(kept: RetainedBytes, mut answer: Response<Body>) -> Reply {
    answer.extensions_mut().insert(kept);
    answer.into()
}

/// A stream of commands for a client.
struct CommandStream(Arc<TelemetryBuffer>);

impl Drop for CommandStream {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Stream for CommandStream {
    type Item = Result<TelemetryCommand, tonic::Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_as_clients_write_them() {
        assert_eq!(timeout_ms("2453871u"), Some(2453));
        assert_eq!(timeout_ms("31535999M"), Some(31_535_999 * 60_000));
        assert_eq!(timeout_ms("3S"), Some(3000));
        assert_eq!([timeout_ms(""), timeout_ms("3"), timeout_ms("é")], [None; 3]);
        assert_eq!(timeout_ms("-9223372036854775808m"), None);
        assert_eq!(version("5.5.0"), Some(VERSION));
        assert_eq!(version("5.3.1"), Some(475));
        assert_eq!([version("1.0.8"), version("5"), version("5.x.1")], [None; 3]);
    }
}
