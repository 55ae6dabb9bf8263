//! `skua bench echo`: a server that answers every frame as a broker answers a send, and does
//! nothing else. Its rate is the upper limit for every server on this machine. With `--store`
//! it also writes the messages to a file, which is the limit for every server that stores them.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::BytesMut;
use rustix::fs::{FallocateFlags, fallocate};
use skua_protocol::command::{FLAG_RESPONSE, HeaderCodec};
use skua_protocol::header::Fields;
use skua_protocol::request::SendHeader;
use skua_protocol::service::{ConnectionId, Outcome, Peer, Service};
use skua_protocol::{Command, Millis, RequestCode, frame};
use skua_remoting::{BindOptions, Listener, Server, ServerOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::args::Echo;
use crate::frames::{Input, Template, TemplateError};

const READ_LEN: usize = 256 * 1024;
/// The defaults of `mappedFileSizeCommitLog` and `flushIntervalCommitLog`.
const RESERVED_LEN: u64 = 1 << 30;
const SYNC_EVERY: Duration = Duration::from_millis(500);
/// As many bytes as the fixed part of a record has.
const RECORD_HEAD: [u8; 91] = [1; 91];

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
            let args = args.clone();
            thread::spawn(move || serve(listener?, &args, &json, &binary))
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

fn serve(
    listener: std::net::TcpListener,
    args: &Echo,
    json: &Template,
    binary: &Template,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let tasks = tokio::task::LocalSet::new();
    tasks.block_on(&runtime, async {
        let listener = TcpListener::from_std(listener)?;
        loop {
            let (stream, from) = listener.accept().await?;
            stream.set_nodelay(true)?;
            let (json, binary, sync) = (json.clone(), binary.clone(), args.sync);
            let file = args.store.as_ref().map(|dir| log_file(&dir.join(from.port().to_string())));
            let file = file.transpose()?;
            // An error ends only this connection.
            tokio::task::spawn_local(async move {
                match file {
                    Some(file) => store(stream, &file, sync, &json, &binary).await.ok(),
                    None => echo(stream, &json, &binary).await.ok(),
                }
            });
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

/// Creates a file without a name. A thread syncs it until it is dropped.
fn log_file(path: &Path) -> io::Result<Arc<File>> {
    let file = Arc::new(File::create_new(path)?);
    fs::remove_file(path)?;
    fallocate(&file, FallocateFlags::empty(), 0, RESERVED_LEN)?;
    let weak = Arc::downgrade(&file);
    thread::spawn(move || {
        while weak.upgrade().is_some_and(|file| file.sync_data().is_ok()) {
            thread::sleep(SYNC_EVERY);
        }
    });
    Ok(file)
}

/// Writes the messages of each read with one call, then answers them.
async fn store(
    mut stream: TcpStream,
    mut file: &File,
    sync: bool,
    json: &Template,
    binary: &Template,
) -> io::Result<()> {
    let (mut input, mut records, mut output) = (BytesMut::new(), Vec::new(), Vec::new());
    loop {
        input.reserve(READ_LEN);
        if stream.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
        while let Some(request) = frame::decode(&mut input).map_err(io::Error::other)? {
            // The load also creates its topic, and that request has no such header.
            if let Ok(header) = SendHeader::read(RequestCode::SendMessageV2, &request.fields) {
                let properties = header.properties.unwrap_or_default().as_bytes();
                for part in [&RECORD_HEAD, &*request.body, header.topic.as_bytes(), properties] {
                    records.extend_from_slice(part);
                }
            }
            let template = if request.codec == HeaderCodec::Json { json } else { binary };
            template.write_opaque(request.opaque, &[], &mut output);
        }
        file.write_all(&records)?;
        if sync && !records.is_empty() {
            file.sync_data()?;
        }
        stream.write_all(&output).await?;
        records.clear();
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
