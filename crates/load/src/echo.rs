//! `skua bench echo`: a server that answers every frame as a broker answers a send, and does
//! nothing else. Its rate is the upper limit for every server on this machine.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::thread;

use skua_protocol::command::{FLAG_RESPONSE, HeaderCodec};
use skua_protocol::header::Fields;
use skua_protocol::service::{ConnectionId, Outcome, Peer, Service};
use skua_protocol::{Command, Millis, RequestCode};
use skua_remoting::{BindOptions, Listener, Server, ServerOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::args::Echo;
use crate::frames::{Input, Template, TemplateError};

const READ_LEN: usize = 256 * 1024;

/// Runs until the process ends.
pub fn run(args: &Echo) -> io::Result<Infallible> {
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
fn fields() -> Fields {
    let mut fields = Fields::new();
    fields.push("msgId", "7F00000100002A9F0000000000000000");
    fields.push("queueId", "0");
    fields.push("queueOffset", "1000000");
    fields
}

fn template(codec: HeaderCodec) -> Result<Template, TemplateError> {
    let mut answer = Command::raw_request(RequestCode::SendMessageV2, fields());
    answer.code = 0;
    answer.flag |= FLAG_RESPONSE;
    answer.codec = codec;
    Template::new(answer, &[])
}

fn serve(listener: std::net::TcpListener, json: &Template, binary: &Template) -> io::Result<()> {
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

async fn echo(mut stream: TcpStream, json: &Template, binary: &Template) -> io::Result<()> {
    let (mut input, mut output) = (Input::new(READ_LEN), Vec::new());
    loop {
        let count = stream.read(input.room()).await?;
        if count == 0 {
            return Ok(());
        }
        input.received(count);
        let answer = |request: &crate::frames::Answer<'_>| {
            let template = if request.codec == HeaderCodec::Json { json } else { binary };
            template.write_opaque(request.opaque, &[], &mut output);
        };
        input.frames(answer).map_err(io::Error::other)?;
        stream.write_all(&output).await?;
        output.clear();
    }
}

/// Answers through the connections of Skua's own servers.
struct Remoting;

impl Service for Remoting {
    fn serve(self: Arc<Self>, _: &Arc<dyn Peer>, _: Command, _: Millis) -> Outcome {
        Outcome::Reply(Command { fields: fields(), ..Command::success() })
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
        let server = Server::start(listener, Arc::new(Remoting), ServerOptions::default())?;
        skua_admin::say(&format!("{}\n", server.local_addr()));
        std::future::pending().await
    })
}
