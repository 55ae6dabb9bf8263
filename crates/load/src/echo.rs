//! `skua bench echo`: a server that answers every frame as a broker answers a send, and does
//! nothing else. Its rate is the upper limit for every server on this machine. For gRPC it is the upper
//! limit of the libraries for HTTP/2 and protobuf.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use futures_util::FutureExt;
use prost::Message as _;
use skua_grpc::proto;
use skua_protocol::command::{FLAG_RESPONSE, HeaderCodec};
use skua_protocol::header::ExtFields;
use skua_protocol::service::{ConnectionId, Peer, Service, ServiceOutcome};
use skua_protocol::{Command, Millis, RequestCode};
use skua_remoting::{BindOptions, Listener, Server, ServerOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::args::EchoArgs;
use crate::frames::{ReadBuffer, RequestTemplate, TemplateError};
use crate::grpc::{MESSAGE_PREFIX_LEN, framed};

const READ_CHUNK_BYTES: usize = 256 * 1024;

/// Runs until the process ends.
pub(crate) fn run(args: &EchoArgs) -> io::Result<Infallible> {
    let threads = args.threads as usize;
    if args.remoting {
        return run_remoting(&args.listen, threads);
    }
    let listener = std::net::TcpListener::bind(&args.listen)?;
    listener.set_nonblocking(true)?;
    skua_admin::say(&format!("{}\n", listener.local_addr()?));
    let answers = [HeaderCodec::Json, HeaderCodec::Binary].map(template);
    let [Ok(json), Ok(binary)] = answers else {
        return Err(io::Error::other("cannot encode the answer"));
    };
    // One runtime for each thread, so that a connection stays on its thread.
    let workers: Vec<_> = (0..threads)
        .map(|_| {
            let (listener, json, binary) = (listener.try_clone(), json.clone(), binary.clone());
            thread::spawn(move || serve(listener?, &json, &binary))
        })
        .collect();
    for worker in workers {
        worker.join().map_err(|_| io::Error::other("a thread panicked"))??;
    }
    Err(io::Error::other("all threads have ended"))
}

/// The fields of a broker's answer to a send.
fn fields() -> ExtFields {
    let mut fields = ExtFields::new();
    fields.push("msgId", "7F00000100002A9F0000000000000000");
    fields.push("queueId", "0");
    fields.push("queueOffset", "1000000");
    fields
}

fn template(codec: HeaderCodec) -> Result<RequestTemplate, TemplateError> {
    let mut answer = Command::raw_request(RequestCode::SendMessageV2, fields());
    answer.code = 0;
    answer.flag |= FLAG_RESPONSE;
    answer.codec = codec;
    RequestTemplate::new(answer, &[])
}

fn serve(
    listener: std::net::TcpListener,
    json: &RequestTemplate,
    binary: &RequestTemplate,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let tasks = tokio::task::LocalSet::new();
    tasks.block_on(&runtime, async {
        let listener = TcpListener::from_std(listener)?;
        loop {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            let (json, binary) = (json.clone(), binary.clone());
            // An error ends only this connection.
            tokio::task::spawn_local(async move { echo(stream, &json, &binary).await.ok() });
        }
    })
}

async fn echo(
    mut stream: TcpStream,
    json: &RequestTemplate,
    binary: &RequestTemplate,
) -> io::Result<()> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    // HTTP/2 starts with `PRI`. As a length this would be too long for a frame.
    if first == *b"P" {
        return echo_grpc(stream).await.map_err(io::Error::other);
    }
    let (mut input, mut output) = (ReadBuffer::new(READ_CHUNK_BYTES), Vec::new());
    loop {
        let count = stream.read(input.room()).await?;
        if count == 0 {
            return Ok(());
        }
        input.received(count);
        let answer = |request: &crate::frames::ResponseFrame<'_>| {
            let template = if request.codec == HeaderCodec::Json { json } else { binary };
            template.write_opaque(request.opaque, &[], &mut output);
        };
        input.frames(answer).map_err(io::Error::other)?;
        stream.write_all(&output).await?;
        output.clear();
    }
}

/// Answers the calls that have arrived together, and then writes all answers at once.
async fn echo_grpc(stream: TcpStream) -> Result<(), h2::Error> {
    let mut http = h2::server::Builder::new();
    http.initial_window_size(1 << 20).initial_connection_window_size(2 << 20);
    let (mut connection, mut calls) = (http.handshake(stream).await?, Vec::new());
    while let Some(first) = connection.accept().await {
        calls.push(first?);
        while let Some(Some(next)) = connection.accept().now_or_never() {
            calls.push(next?);
        }
        for (request, respond) in calls.drain(..) {
            let mut answer = Box::pin(answer_grpc(request, respond));
            if answer.as_mut().now_or_never().is_none() {
                tokio::task::spawn_local(answer);
            }
        }
    }
    Ok(())
}

async fn answer_grpc(
    request: http::Request<h2::RecvStream>,
    mut respond: h2::server::SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let is_send = request.uri().path().ends_with("/SendMessage");
    let (mut body, mut all) = (request.into_body(), Bytes::new());
    while is_send && let Some(data) = body.data().await.transpose()? {
        body.flow_control().release_capacity(data.len())?;
        all = if all.is_empty() { data } else { [all, data].concat().into() };
    }
    let sent = proto::SendMessageRequest::decode(all.slice(MESSAGE_PREFIX_LEN.min(all.len())..));
    let status = || Some(proto::Status { code: proto::Code::Ok as i32, message: "OK".to_owned() });
    let entry = |message: proto::Message| {
        let message_id = message.system_properties.unwrap_or_default().message_id;
        let transaction_id = message_id.clone();
        proto::SendResultEntry { status: status(), message_id, transaction_id, ..<_>::default() }
    };
    let entries = sent.unwrap_or_default().messages.into_iter().map(entry).collect();
    let header = |name: &'static str, value| {
        let mut headers = http::HeaderMap::new();
        headers.insert(name, http::HeaderValue::from_static(value));
        headers
    };
    let mut head = http::Response::new(());
    *head.headers_mut() = header("content-type", "application/grpc");
    let mut answer = respond.send_response(head, false)?;
    answer.send_data(framed(&proto::SendMessageResponse { status: status(), entries }), false)?;
    // A telemetry stream ends with its client.
    while body.data().await.transpose()?.is_some() {}
    answer.send_trailers(header("grpc-status", "0"))
}

/// Answers through the connections of Skua's own servers.
struct EchoService;

impl Service for EchoService {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, _: Command, _: Millis) -> ServiceOutcome {
        ServiceOutcome::Reply(Command { fields: fields(), ..Command::success() })
    }

    fn closed(&self, _: ConnectionId, _: Millis) {}
}

fn run_remoting(listen: &str, threads: usize) -> io::Result<Infallible> {
    let (host, port) = listen.rsplit_once(':').unwrap_or((listen, "0"));
    let port = port.parse().map_err(io::Error::other)?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    runtime.block_on(async {
        let listener =
            Listener::bind(host, port, &BindOptions::default()).map_err(io::Error::other)?;
        let server = Server::start(listener, Arc::new(EchoService), ServerOptions::default())?;
        skua_admin::say(&format!("{}\n", server.local_addr()));
        std::future::pending().await
    })
}
