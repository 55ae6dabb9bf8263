//! Sends the requests of a family to a new name server and a new broker.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{str, thread};

use bytes::{BufMut, BytesMut};
use serde_json::{Value, json};
use skua_protocol::command::{FLAG_ONE_WAY, FLAG_RESPONSE, HeaderCodec, Language};
use skua_protocol::header::ExtFields;
use skua_protocol::{Command, RequestCode, frame};

use super::Answers;
use super::connection::{Connection, Received};
use super::corpus::{Action, Body, Family, Pairs, Request};
use super::normal::Normal;
use super::text;
use crate::{Broker, Kind, Namesrv, Scene, Tuning};

/// The time for which `until` repeats a request.
const UNTIL: Duration = Duration::from_secs(8);

/// The answers of this kind of server to the requests of a family, sent with this header encoding.
pub fn play(family: &Family, kind: Kind, codec: HeaderCodec) -> Answers {
    let scene = Scene::new();
    let namesrv = Namesrv::start(&scene, kind);
    let tuning = Tuning { settings: family.settings.clone(), java_options: None };
    let mut broker = Broker::start_tuned(&scene, kind, "broker-a", &namesrv.addr, tuning);
    broker.wait_registered();
    let mut player = Player {
        codec,
        normal: Normal::new(&broker.addr, &namesrv.addr, scene.path()),
        addresses: HashMap::from([
            ("broker", broker.addr.clone()),
            ("namesrv", namesrv.addr.clone()),
        ]),
        saved: HashMap::new(),
        connections: HashMap::new(),
        opaque: 0,
        pending: HashMap::new(),
        received: HashMap::new(),
        answers: Answers::new(),
    };
    for step in &family.steps {
        player.step(&step.name, &step.action);
    }
    broker.process.assert_alive();
    player.answers
}

struct Player {
    codec: HeaderCodec,
    normal: Normal,
    addresses: HashMap<&'static str, String>,
    saved: HashMap<String, String>,
    connections: HashMap<String, Connection>,
    opaque: i32,
    /// Requests whose answers are read by a later step.
    pending: HashMap<String, (i32, Request)>,
    /// The opaque of the last request that the server sent on each connection.
    received: HashMap<String, i32>,
    answers: Answers,
}

impl Player {
    fn step(&mut self, name: &str, action: &Action) {
        match action {
            Action::Pause(millis) => thread::sleep(Duration::from_millis(*millis)),
            Action::Close { server } => drop(self.connections.remove(server)),
            Action::Ask(request) => {
                let opaque = self.send(request, 0);
                if request.later {
                    self.pending.insert(name.to_owned(), (opaque, request.clone()));
                } else if !request.one_way {
                    let answer = self.ask_until(request, opaque);
                    self.answers.insert(name.to_owned(), answer);
                }
            }
            Action::Answer { server } => {
                let (opaque, request) = self.pending.remove(name).expect("a step asked later");
                let received = self.connection(server).answer(opaque);
                let answer = self.comparable(received, &request);
                self.answers.insert(name.to_owned(), answer);
            }
            Action::Hear { server, code } => {
                let received = self.connection(server).request(*code);
                if let Received::Frame(command) = &received {
                    self.received.insert(server.clone(), command.opaque);
                }
                let request = Request { code: *code, ..Request::default() };
                let comparable = self.comparable(received, &request);
                self.answers.insert(name.to_owned(), comparable);
            }
            Action::Reply(request) => {
                let opaque = self.received.remove(&request.server);
                // Without a request there is nothing to answer. `answers` already shows that the
                // request is missing.
                if let Some(opaque) = opaque {
                    let bytes = self.encode(request, opaque, FLAG_RESPONSE);
                    self.connection(&request.server).send(&bytes);
                }
            }
        }
    }

    /// Returns the answer. With `until`, repeats the request until the answer has that code. A pull
    /// is also repeated until two answers have the same `maxOffset`, because messages get into
    /// their queue one by one.
    fn ask_until(&mut self, request: &Request, mut opaque: i32) -> Value {
        let deadline = Instant::now() + UNTIL;
        let is_pull = request.code == RequestCode::PullMessage as i32;
        let mut last_end = None;
        loop {
            let received = self.connection(&request.server).answer(opaque);
            let enough = match (&received, request.until) {
                (Received::Frame(command), Some(code)) => {
                    let end = command.fields.get("maxOffset").map(str::to_owned);
                    let before = last_end.replace(end.clone());
                    command.code == code && (!is_pull || before == Some(end))
                }
                _ => true,
            };
            if enough || Instant::now() > deadline {
                return self.comparable(received, request);
            }
            thread::sleep(Duration::from_millis(20));
            opaque = self.send(request, 0);
        }
    }

    fn send(&mut self, request: &Request, flag: i32) -> i32 {
        self.opaque += 1;
        let flag = if request.one_way { flag | FLAG_ONE_WAY } else { flag };
        let bytes = self.encode(request, self.opaque, flag);
        self.connection(&request.server).send(&bytes);
        self.opaque
    }

    fn connection(&mut self, server: &str) -> &mut Connection {
        let kind = server.split(':').next().expect("a split gives at least one part");
        let addr = &self.addresses[kind];
        self.connections.entry(server.to_owned()).or_insert_with(|| Connection::open(addr))
    }

    fn encode(&self, request: &Request, opaque: i32, flag: i32) -> BytesMut {
        let fill = |text: &str| text::substitute(text, |name| self.variable(name));
        let fields: ExtFields = request.fields.iter().map(|(k, v)| (k.clone(), fill(v))).collect();
        let mut command = Command {
            code: request.code,
            language: Language::JAVA,
            version: 513,
            opaque,
            flag,
            remark: None,
            fields,
            body: self.body(&request.body).into(),
            codec: self.codec,
        };
        for (name, value) in &request.frame {
            match name.as_str() {
                "version" => command.version = value.parse().expect("a version"),
                "language" => command.language = Language::from_name(value),
                other => panic!("unknown part of a frame: {other}"),
            }
        }
        let mut bytes = BytesMut::new();
        match &request.header {
            None => frame::encode(&command, &mut bytes),
            Some(header) => {
                let header = fill(&header.replace("${opaque}", &opaque.to_string()));
                bytes.put_u32((4 + header.len() + command.body.len()) as u32);
                bytes.put_u32(header.len() as u32);
                bytes.put(header.as_bytes());
                bytes.put(command.body);
            }
        }
        bytes
    }

    fn body(&self, body: &Body) -> Vec<u8> {
        let fill = |text: &str| text::substitute(text, |name| self.variable(name));
        match body {
            Body::None => Vec::new(),
            Body::Text(text) => fill(text).into_bytes(),
            Body::Hex(digits) => text::hex(digits),
            Body::Size(size) => vec![b'x'; *size],
            Body::Batch(items) => items.iter().flat_map(|(b, p)| batch_item(&fill(b), p)).collect(),
        }
    }

    fn variable(&self, name: &str) -> String {
        if let Some(shift) = name.strip_prefix("now") {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
            let shift: i64 = if shift.is_empty() { 0 } else { shift.parse().expect("${now+MS}") };
            return (now as i64 + shift).to_string();
        }
        if let Some(size) = name.strip_prefix("x*") {
            return "x".repeat(size.parse().expect("${x*COUNT}"));
        }
        let address = self.addresses.get(name).cloned();
        // A value that the server's answer did not contain. The comparison of that answer shows
        // this.
        address.or_else(|| self.saved.get(name).cloned()).unwrap_or_else(|| "0".into())
    }

    /// The comparable form of the answer. Also saves the fields that the request names.
    fn comparable(&mut self, received: Received, request: &Request) -> Value {
        let command = match received {
            Received::Frame(command) => command,
            Received::Nothing => return json!("no answer"),
            Received::Closed => {
                self.connections.remove(&request.server);
                return json!("connection closed");
            }
        };
        save(&mut self.saved, &request.saves, &command);
        self.normal.comparable(&command, request.code, request.read.as_deref())
    }
}

fn save(saved: &mut HashMap<String, String>, saves: &Pairs, command: &Command) {
    for (name, field) in saves {
        let value = match field.strip_prefix('@') {
            None => command.fields.get(field).map(str::to_owned),
            // The last 16 digits of a message id are the physical offset.
            Some(field) => command.fields.get(field).and_then(|id| {
                let digits = id.get(id.len().checked_sub(16)?..)?;
                Some(i64::from_str_radix(digits, 16).ok()?.to_string())
            }),
        };
        if let Some(value) = value {
            saved.insert(name.clone(), value);
        }
    }
}

fn batch_item(body: &str, properties: &Pairs) -> Vec<u8> {
    let properties: String = properties.iter().map(|(k, v)| format!("{k}\x01{v}\x02")).collect();
    let mut item = Vec::new();
    item.put_i32((4 * 5 + body.len() + 2 + properties.len()) as i32);
    item.put_bytes(0, 12);
    item.put_i32(body.len() as i32);
    item.put(body.as_bytes());
    item.put_i16(properties.len() as i16);
    item.put(properties.as_bytes());
    item
}
