//! The methods of `MessagingService`, as the gRPC library calls them: headers in, `Status` out.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::Stream;
use skua_protocol::Millis;
use skua_protocol::command::{Language, VERSION};
use skua_protocol::service::PeerError;
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Response, Streaming};

use crate::client::{COMMANDS_MAX, Caller, Client, Room, Said, Stream as ToClient};
use crate::codec::{Asked, method_of};
use crate::entry::Admitted;
use crate::front::Front;
use crate::message::timestamp;
use crate::proto::messaging_service_server::MessagingService;
use crate::proto::telemetry_command::Command as Told;
use crate::proto::{
    AckMessageRequest, AckMessageResponse, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, Code, EndTransactionRequest, EndTransactionResponse,
    ForwardMessageToDeadLetterQueueRequest, ForwardMessageToDeadLetterQueueResponse,
    GetOffsetRequest, GetOffsetResponse, HeartbeatRequest, HeartbeatResponse,
    NotifyClientTerminationRequest, NotifyClientTerminationResponse, PullMessageRequest,
    PullMessageResponse, QueryAssignmentRequest, QueryAssignmentResponse, QueryOffsetRequest,
    QueryOffsetResponse, QueryRouteRequest, QueryRouteResponse, RecallMessageRequest,
    RecallMessageResponse, ReceiveMessageRequest, ReceiveMessageResponse, SendMessageRequest,
    SendMessageResponse, SyncLiteSubscriptionRequest, SyncLiteSubscriptionResponse,
    TelemetryCommand, UpdateOffsetRequest, UpdateOffsetResponse, pull_message_response,
    receive_message_response,
};
use crate::refusal::Refusal;
use crate::services::Kept;

/// The two ends of the connection that a call came by. The listener puts them into the call's
/// extensions.
#[derive(Clone, Copy, Debug)]
pub struct Ends {
    /// The client's address; behind a proxy the one that the PROXY preamble named.
    pub remote: SocketAddr,
    pub local: SocketAddr,
}

/// Serves the calls of the protocol.
#[derive(Clone)]
pub struct Messaging(pub Arc<Front>);

impl Messaging {
    /// Counts a call that is answered now.
    fn count<R: Asked>(&self, code: i32, begun: Millis) {
        self.0.calls.count(method_of(R::NAME), code, self.0.shell.now().since(begun));
    }

    /// Reads the caller from the headers.
    fn caller(&self, headers: &MetadataMap, from: &Extensions) -> Result<Caller, Refusal> {
        let client_id = text(headers, "x-mq-client-id").unwrap_or_default();
        if client_id.trim().is_empty() {
            let message = "client id cannot be empty: the header x-mq-client-id is needed";
            return Err(Refusal::new(Code::ClientIdRequired, message));
        }
        let unspecified = || SocketAddr::from(([0, 0, 0, 0], 0));
        let ends = from.get::<Ends>().copied();
        let addr = ends.map_or_else(unspecified, |ends| ends.remote);
        // A call that nobody has admitted is a fault of the endpoint, and must not be served.
        let signed = match (&self.0.gate, from.get::<Admitted>()) {
            (_, Some(Admitted(signed))) => signed.clone(),
            (None, None) => None,
            (Some(_), None) => {
                return Err(Refusal::new(Code::Unauthorized, "the signature was not checked"));
            }
        };
        let timeout_ms = text(headers, "grpc-timeout").and_then(timeout_ms);
        Ok(Caller {
            client_id: client_id.to_owned(),
            language: Language::from_name(text(headers, "x-mq-language").unwrap_or_default()),
            version: text(headers, "x-mq-client-version").and_then(version).unwrap_or(VERSION),
            addr,
            local_addr: ends.map_or_else(unspecified, |ends| ends.local),
            deadline: timeout_ms.map(|ms| self.0.shell.now().plus(ms)),
            signed,
        })
    }
}

fn text<'a>(headers: &'a MetadataMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// `grpc-timeout`: a number and its unit.
fn timeout_ms(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: i64 = number.parse().ok()?;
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
    const V5_0_0: i32 = 413;
    let mut parts = text.split('.').map(|part| part.parse::<i32>().ok());
    let (major, minor, patch) = (parts.next()??, parts.next()??, parts.next()??);
    let is_known = major == 5 && (0..10).contains(&minor) && (0..10).contains(&patch);
    is_known.then_some(V5_0_0 + 20 * minor + 2 * patch)
}

/// Methods with one answer. They are written as `async_trait` would write them, because it does not look
/// into macros.
macro_rules! unary {
    ($($method:ident($request:ty) -> $response:ident by $served:ident;)+) => {
        $(
            #[allow(clippy::needless_update, reason = "some answers have a status alone")]
            fn $method<'a, 'b>(&'a self, request: Request<$request>) -> Unary<'b, $response>
            where
                'a: 'b,
                Self: 'b,
            {
                Box::pin(async move {
                    let begun = self.0.shell.now();
                    let answer = match self.caller(request.metadata(), request.extensions()) {
                        Ok(caller) => self.0.$served(&caller, request.into_inner()).await,
                        Err(refusal) => Err(refusal),
                    };
                    let answer = answer.unwrap_or_else(|refusal| {
                        tracing::debug!(method = stringify!($method), %refusal, "call refused");
                        $response { status: Some(refusal.into()), ..$response::default() }
                    });
                    let code = answer.status.as_ref().map_or(0, |status| status.code);
                    self.count::<$request>(code, begun);
                    Ok(Response::new(answer))
                })
            }
        )+
    };
}

type Unary<'a, T> = Pin<Box<dyn Future<Output = Result<Response<T>, tonic::Status>> + Send + 'a>>;
type Boxed<T> = Pin<Box<dyn Stream<Item = Result<T, tonic::Status>> + Send>>;

#[tonic::async_trait]
impl MessagingService for Messaging {
    unary! {
        query_route(QueryRouteRequest) -> QueryRouteResponse by query_route;
        heartbeat(HeartbeatRequest) -> HeartbeatResponse by heartbeat;
        send_message(SendMessageRequest) -> SendMessageResponse by send;
        query_assignment(QueryAssignmentRequest) -> QueryAssignmentResponse by query_assignment;
        ack_message(AckMessageRequest) -> AckMessageResponse by acknowledge;
        forward_message_to_dead_letter_queue(ForwardMessageToDeadLetterQueueRequest)
            -> ForwardMessageToDeadLetterQueueResponse by forward_to_dead_letters;
        update_offset(UpdateOffsetRequest) -> UpdateOffsetResponse by update_offset;
        get_offset(GetOffsetRequest) -> GetOffsetResponse by get_offset;
        query_offset(QueryOffsetRequest) -> QueryOffsetResponse by query_offset;
        end_transaction(EndTransactionRequest) -> EndTransactionResponse by end_transaction;
        notify_client_termination(NotifyClientTerminationRequest)
            -> NotifyClientTerminationResponse by terminate;
        change_invisible_duration(ChangeInvisibleDurationRequest)
            -> ChangeInvisibleDurationResponse by change_invisible;
        recall_message(RecallMessageRequest) -> RecallMessageResponse by recall;
        sync_lite_subscription(SyncLiteSubscriptionRequest)
            -> SyncLiteSubscriptionResponse by sync_lite;
    }

    type ReceiveMessageStream = Boxed<ReceiveMessageResponse>;

    async fn receive_message(
        &self,
        request: Request<ReceiveMessageRequest>,
    ) -> Result<Response<Self::ReceiveMessageStream>, tonic::Status> {
        let begun = self.0.shell.now();
        let received = match self.caller(request.metadata(), request.extensions()) {
            Ok(caller) => self.0.receive(&caller, request.into_inner()).await,
            Err(refusal) => Err(refusal),
        };
        let code = received.as_ref().map_or_else(|refusal| refusal.code, |answer| answer.code);
        self.count::<ReceiveMessageRequest>(code as i32, begun);
        Ok(match received {
            Ok(delivery) => {
                let kept = Kept(delivery.len);
                keeping(Box::pin(delivery) as Self::ReceiveMessageStream, kept)
            }
            Err(refusal) => {
                use receive_message_response::Content;
                let now = Content::DeliveryTimestamp(timestamp(self.0.shell.now()));
                let contents = [Content::Status(refusal.into()), now];
                let answer = |content| ReceiveMessageResponse { content: Some(content) };
                Response::new(Box::pin(Ready(contents.into_iter().map(answer).collect())))
            }
        })
    }

    type PullMessageStream = Boxed<PullMessageResponse>;

    async fn pull_message(
        &self,
        request: Request<PullMessageRequest>,
    ) -> Result<Response<Self::PullMessageStream>, tonic::Status> {
        let begun = self.0.shell.now();
        let pulled = match self.caller(request.metadata(), request.extensions()) {
            Ok(caller) => self.0.pull(&caller, request.into_inner()).await,
            Err(refusal) => Err(refusal),
        };
        let (contents, len, code) = pulled.unwrap_or_else(|refusal| {
            let code = refusal.code as i32;
            let content = Some(pull_message_response::Content::Status(refusal.into()));
            (Box::pin(Ready([PullMessageResponse { content }].into())), 0, code)
        });
        self.count::<PullMessageRequest>(code, begun);
        Ok(keeping(contents, Kept(len)))
    }

    type TelemetryStream = Boxed<TelemetryCommand>;

    async fn telemetry(
        &self,
        request: Request<Streaming<TelemetryCommand>>,
    ) -> Result<Response<Self::TelemetryStream>, tonic::Status> {
        let caller = self.caller(request.metadata(), request.extensions());
        let (client, caller) = match caller.and_then(|caller| Ok((self.0.client(&caller)?, caller)))
        {
            Ok(known) => known,
            Err(refusal) => {
                let refused = TelemetryCommand { status: Some(refusal.into()), command: None };
                return Ok(Response::new(Box::pin(Ready([refused].into()))));
            }
        };
        let (outgoing, commands) = mpsc::channel(COMMANDS_MAX);
        let room = Room::new(&self.0.options.pushes, &client, commands);
        let number = client.opened(ToClient::new(outgoing.clone(), room.clone()));
        let told = Conversation {
            front: self.0.clone(),
            client,
            number,
            caller,
            outgoing: outgoing.downgrade(),
            room: room.clone(),
        };
        // The answer's headers go out at once: some clients say nothing before they come.
        self.0.shell.spawn(Box::pin(told.listen(request.into_inner())));
        Ok(Response::new(Box::pin(Commands(room))))
    }
}

/// One telemetry stream.
struct Conversation {
    front: Arc<Front>,
    client: Arc<Client>,
    number: u64,
    caller: Caller,
    /// The stream ends when the client lets go of its end, so this one does not count.
    outgoing: mpsc::WeakSender<Said>,
    room: Arc<Room>,
}

impl Conversation {
    async fn listen(self, mut incoming: Streaming<TelemetryCommand>) {
        // An error is the end of the connection.
        loop {
            // The work is boxed, so that an idle client does not keep its memory.
            let work = match incoming.message().await {
                Ok(Some(told)) => Box::pin(self.take(told)),
                _ => break,
            };
            self.client.see(self.front.shell.now());
            if let Err(status) = work.await {
                let _ = Box::pin(self.say(Err(status))).await;
                break;
            }
        }
        self.client.stream_ended(self.number, self.front.shell.now());
    }

    async fn say(
        &self,
        said: Result<TelemetryCommand, tonic::Status>,
    ) -> Result<(), tonic::Status> {
        let gone = || tonic::Status::cancelled("the client does not read its stream");
        let outgoing = self.outgoing.upgrade().ok_or_else(gone)?;
        if let Ok(command) = &said {
            let full = |error: PeerError| tonic::Status::resource_exhausted(error.to_string());
            self.room.take(&self.client, command).map_err(full)?;
        }
        outgoing.send(said.map(Box::new)).await.map_err(|_| gone())
    }

    async fn take(&self, told: TelemetryCommand) -> Result<(), tonic::Status> {
        let has_settings = matches!(told.command, Some(Told::Settings(_)));
        let answer = match self.front.told(&self.client, told).await {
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
        if has_settings && let Err(refusal) = self.front.register(&self.caller, &self.client).await
        {
            tracing::warn!(client_id = %self.client.client_id, %refusal, "client not registered");
            if refusal.code == Code::Unauthorized {
                let refused = TelemetryCommand { status: Some(refusal.into()), command: None };
                self.say(Ok(refused)).await?;
            }
        }
        Ok(())
    }
}

/// On the telemetry stream what is wrong with the settings ends the stream, as with Java's proxy.
fn status_of(refusal: Refusal) -> tonic::Status {
    match refusal.code {
        Code::InternalServerError => tonic::Status::internal(refusal.message),
        _ => tonic::Status::invalid_argument(refusal.message),
    }
}

/// Answers that are all there.
struct Ready<T>(VecDeque<T>);

impl<T: Unpin> Stream for Ready<T> {
    type Item = Result<T, tonic::Status>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(self.0.pop_front().map(Ok))
    }
}

/// An answer that keeps more memory than its first part until the client reads it.
fn keeping<T>(contents: T, kept: Kept) -> Response<T> {
    let mut answer = Response::new(contents);
    answer.extensions_mut().insert(kept);
    answer
}

/// A stream of commands for a client.
struct Commands(Arc<Room>);

impl Drop for Commands {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Stream for Commands {
    type Item = Result<TelemetryCommand, tonic::Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next(context).map_ok(|command| *command)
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
        assert_eq!(version("5.5.0"), Some(VERSION));
        assert_eq!(version("5.3.1"), Some(475));
        assert_eq!([version("1.0.8"), version("5"), version("5.x.1")], [None; 3]);
    }
}
