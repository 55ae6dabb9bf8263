//! Clients that speak another protocol than the port that they have called. They get a sentence that
//! names the right port, in their own protocol, and the log gets the same sentence.

use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use skua_protocol::command::{Command, FLAG_RESPONSE};
use skua_protocol::sync::lock;
use skua_protocol::{ResponseCode, frame};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// Such clients try again all the time, so each protocol gets one line of log in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The longest time for the answer, and the most bytes that are read for it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const READ_BYTES_MAX: u64 = 64 * 1024;

/// The protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Grpc,
    Http,
    Remoting,
}

impl Protocol {
    /// The protocol that begins with these bytes.
    pub fn of(start: &[u8]) -> Option<Self> {
        match start {
            // The length of a frame is less than 16 MiB.
            [0, ..] => Some(Self::Remoting),
            _ => match start.first_chunk()? {
                b"PRI " => Some(Self::Grpc),
                b"GET " | b"HEAD" | b"POST" | b"PUT " => Some(Self::Http),
                _ => None,
            },
        }
    }

    pub fn advice(self) -> &'static str {
        match self {
            Self::Grpc => {
                "a gRPC client has called a port of the remoting protocol. Give it the gRPC port of a \
                 broker or proxy (grpcServerPort, usually 8081)"
            }
            Self::Http => {
                "an HTTP client has called a port of the remoting protocol. /health, /ready and \
                 /metrics are on httpPort (usually 9879 at a name server, 10914 at a broker)"
            }
            Self::Remoting => {
                "a client of the remoting protocol has called a port for gRPC or HTTP. Give it the \
                 address of a name server (usually port 9876)"
            }
        }
    }

    /// Logs the mistake and answers the client. The caller closes the connection after this.
    pub async fn refuse(self, socket: impl AsyncRead + AsyncWrite + Unpin, client: SocketAddr) {
        static LAST_LOGGED_AT: Mutex<[Option<Instant>; 3]> = Mutex::new([None; 3]);
        let is_due = {
            let logged = &mut lock(&LAST_LOGGED_AT)[self as usize];
            logged.take_if(|at| at.elapsed() >= LOG_INTERVAL);
            logged.is_none() && logged.replace(Instant::now()).is_none()
        };
        if is_due {
            skua_coverage::warn!(%client, "{}", self.advice());
        }
        // An error means that the client is gone.
        let _ = timeout(RESPONSE_TIMEOUT, self.answer(socket)).await;
    }

    async fn answer(self, socket: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let (text, mut out, mut socket) =
            (self.advice(), BytesMut::new(), socket.take(READ_BYTES_MAX));
        match self {
            Self::Grpc => {
                // Empty SETTINGS, then GOAWAY with PROTOCOL_ERROR and the text as its debug data.
                out.put_slice(&[0, 0, 0, 4, 0, 0, 0, 0, 0]);
                out.put_uint(8 + text.len() as u64, 3);
                out.put_slice(&[7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
                out.put_slice(text.as_bytes());
            }
            Self::Http => {
                let head =
                    "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain";
                let len = text.len() + 1;
                out.put_slice(
                    format!("{head}\r\nContent-Length: {len}\r\n\r\n{text}\n").as_bytes(),
                );
            }
            Self::Remoting => {
                let mut read = BytesMut::new();
                let Command { opaque, codec, .. } = loop {
                    match frame::decode(&mut read).map_err(io::Error::other)? {
                        Some(request) => break request,
                        None if socket.read_buf(&mut read).await? == 0 => return Ok(()),
                        None => {}
                    }
                };
                let answer = Command::error(ResponseCode::SystemError, text);
                frame::encode(&Command { opaque, codec, flag: FLAG_RESPONSE, ..answer }, &mut out);
            }
        }
        socket.get_mut().write_all(&out).await?;
        socket.get_mut().shutdown().await?;
        // A socket that closes with unread bytes resets the connection, and the answer may be lost.
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await.map(drop)
    }
}
