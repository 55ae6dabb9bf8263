//! A blocking client of the remoting protocol. It never repeats a request, so the history has each one.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::BytesMut;
use serde_json::Value;
use skua_interop::wire;
use skua_protocol::{Command, RequestCode, frame, json};

/// A user name and a password.
pub(crate) type Account = (&'static str, &'static str);

/// A request whose fields have the form `name=value&name=value`.
pub(crate) fn request(code: RequestCode, fields: &str) -> Command {
    Command::raw_request(code, fields.split('&').filter_map(|it| it.split_once('=')).collect())
}

pub(crate) fn number(command: &Command, field: &str) -> Option<i64> {
    command.fields.get(field)?.parse().ok()
}

pub(crate) fn refusal(answer: &Command) -> String {
    format!("code {} {}", answer.code, answer.remark.as_deref().unwrap_or_default())
}

pub(crate) struct Client {
    account: Option<Account>,
    /// The limit for a connection, and for each read and write.
    pub timeout: Duration,
    connections: BTreeMap<SocketAddr, (TcpStream, BytesMut)>,
    last_opaque: i32,
    /// The requests that servers have sent during the last call.
    pub notices: Vec<Command>,
}

impl Client {
    pub(crate) fn new(account: Option<Account>) -> Self {
        let (connections, last_opaque, notices) = Default::default();
        Self { account, timeout: Duration::from_secs(3), connections, last_opaque, notices }
    }

    /// The signed frame of a request.
    pub(crate) fn encode(&mut self, mut request: Command) -> BytesMut {
        self.last_opaque += 1;
        request.opaque = self.last_opaque;
        if let Some(account) = self.account {
            let signed = wire::signed(request.fields.iter().collect(), &request.body, account);
            for name in ["AccessKey", "Signature"] {
                request.fields.set(name, signed[name].as_str().expect("a text"));
            }
        }
        let mut bytes = BytesMut::new();
        frame::encode(&request, &mut bytes);
        bytes
    }

    fn connect(&self, to: SocketAddr) -> io::Result<TcpStream> {
        let stream = TcpStream::connect_timeout(&to, self.timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.timeout))?;
        stream.set_write_timeout(Some(self.timeout))?;
        Ok(stream)
    }

    /// Returns the answer with any code. A one-way request succeeds when it is written.
    pub(crate) fn call(&mut self, to: SocketAddr, request: Command) -> Result<Command, String> {
        self.notices.clear();
        self.exchange(to, request).map_err(|error| format!("{to}: {error}"))
    }

    /// Closes the connection after an error.
    fn exchange(&mut self, to: SocketAddr, request: Command) -> io::Result<Command> {
        let (mut stream, mut received) = match self.connections.remove(&to) {
            Some(open) => open,
            None => (self.connect(to)?, BytesMut::new()),
        };
        let is_one_way = request.is_one_way();
        stream.write_all(&self.encode(request))?;
        let mut chunk = [0; 32 << 10];
        let answer = loop {
            if is_one_way {
                break Command::success();
            }
            match frame::decode(&mut received).expect("servers send valid frames") {
                Some(answer) if answer.is_response() => {
                    assert_eq!(answer.opaque, self.last_opaque, "{to} answers another request");
                    break answer;
                }
                Some(notice) => self.notices.push(notice),
                None => match stream.read(&mut chunk)? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    len => received.extend_from_slice(&chunk[..len]),
                },
            }
        };
        self.connections.insert(to, (stream, received));
        Ok(answer)
    }

    /// Like [`call`](Self::call), but each code other than success is an error.
    pub(crate) fn call_ok(&mut self, to: SocketAddr, request: Command) -> Result<Command, String> {
        let answer = self.call(to, request)?;
        if answer.code == 0 { Ok(answer) } else { Err(format!("{to}: {}", refusal(&answer))) }
    }

    /// Returns the body of a successful answer.
    pub(crate) fn call_json(&mut self, to: SocketAddr, request: Command) -> Result<Value, String> {
        json::from_trusted(&self.call_ok(to, request)?.body).map_err(|error| error.to_string())
    }
}
