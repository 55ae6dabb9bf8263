//! Masks the values of answers that change with each run: times, addresses, ids, folders and
//! physical offsets.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde_json::{Map, Value, json};
use skua_protocol::record::Message;
use skua_protocol::{Command, json as tolerant};

/// A time that is at most this far from the present is masked as `<now>`.
const NEAR_MS: i64 = 3_600_000;
/// Longer message bodies are compared by their length only.
const BODY_SHOWN: usize = 300;
/// Codes of requests whose answers contain stored messages.
const MESSAGES: [i32; 9] = [11, 361, 12, 33, 39, 309, 200_050, 200_052, 200_070];
/// Codes of requests whose answers are lines `key=value`.
const LINES: [i32; 3] = [26, 319, 1010];
/// Fields whose values change with each run: rates, physical offsets and version counters.
const VARIABLE_FIELDS: &[&str] = &[
    "counter",
    "delayTime",
    "stateVersion",
    "topicPutTps",
    "consumeTps",
    "physicOffset",
    "bornTime",
    "indexLastUpdatePhyoffset",
    "commitLogOffset",
    "preparedTransactionOffset",
    "pid",
    "runtime",
];

/// Parts of names of such fields: measurements in the answer to code 28.
const VARIABLE_PARTS: &[&str] = &[
    "Tps",
    "DiskRatio",
    "DirCapacity",
    "Latency",
    "EntireTimeMax",
    "MessageTimesTotal",
    "AverageSize",
    "DistributeTime",
];

/// Masks the fields of both lists. This is done at the comparison, so that a new name in the lists
/// needs no new recording.
pub(crate) fn mask_fields(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let of_the_run = |name: &str| {
                VARIABLE_FIELDS.contains(&name)
                    || VARIABLE_PARTS.iter().any(|part| name.contains(part))
            };
            members
                .iter()
                .map(|(name, value)| {
                    let value = if of_the_run(name) && !value.is_object() {
                        "<of the run>".into()
                    } else {
                        mask_fields(value)
                    };
                    (name.clone(), value)
                })
                .collect()
        }
        Value::Array(items) => items.iter().map(mask_fields).collect(),
        Value::String(text) => dates_replaced(text).into(),
        other => other.clone(),
    }
}

/// Masks dates such as `2026-11-26#14:48:07:477`.
fn dates_replaced(text: &str) -> String {
    let like = |s: &str| {
        let mut rest = s.bytes();
        "dddd-dd-dd?dd:dd:dd".bytes().all(|wanted| {
            rest.next().is_some_and(|b| match wanted {
                b'd' => b.is_ascii_digit(),
                b'?' => matches!(b, b'#' | b' ' | b'T'),
                wanted => b == wanted,
            })
        })
    };
    let mut out = String::new();
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        if like(rest) {
            out += "<date>";
            rest = rest[19..]
                .trim_start_matches([':', '.', '0', '1', '2', '3', '4', '5', '6', '7', '8', '9']);
        } else {
            out.push(c);
            rest = &rest[c.len_utf8()..];
        }
    }
    out
}

pub(crate) struct Normal {
    replaced: Vec<(String, &'static str)>,
}

impl Normal {
    pub(crate) fn new(broker: &str, namesrv: &str, folder: &Path) -> Self {
        let (host, port) = broker.rsplit_once(':').expect("host:port");
        let port: u16 = port.parse().expect("a port");
        let replaced = vec![
            (broker.to_owned(), "<broker>"),
            (namesrv.to_owned(), "<namesrv>"),
            (format!("{host}:{}", port + 1), "<ha>"),
            (format!("{host}:{}", port - 2), "<fast>"),
            (folder.display().to_string(), "<folder>"),
        ];
        Self { replaced }
    }

    /// The comparable form of an answer to a request with this code, or of a request that the
    /// server sent.
    pub(crate) fn comparable(&self, command: &Command, code: i32, read: Option<&str>) -> Value {
        let mut comparable = Map::new();
        comparable.insert("code".into(), command.code.into());
        if let Some(remark) = &command.remark {
            comparable.insert("remark".into(), self.text(remark).into());
        }
        if command.is_one_way() {
            comparable.insert("oneway".into(), true.into());
        }
        let fields: Map<_, _> =
            command.fields.iter().map(|(k, v)| (k.to_owned(), self.field(k, v))).collect();
        if !fields.is_empty() {
            comparable.insert("fields".into(), fields.into());
        }
        if !command.body.is_empty() {
            comparable.insert("body".into(), self.body(&command.body, code, read));
        }
        comparable.into()
    }

    fn field(&self, name: &str, value: &str) -> Value {
        if name == "properties" {
            return self.properties(skua_protocol::properties::Properties::new(value));
        }
        if value.starts_with('{') {
            return self.body(value.as_bytes(), 0, Some("json"));
        }
        if name == "recallHandle" {
            return self.text(&String::from_utf8_lossy(&base64(value))).into();
        }
        self.text(value).into()
    }

    fn body(&self, body: &[u8], code: i32, read: Option<&str>) -> Value {
        let text = || String::from_utf8_lossy(body).into_owned();
        let hex = || body.iter().map(|b| format!("{b:02x}")).collect::<String>().into();
        match read {
            Some("hex") => return hex(),
            Some("text") => return self.text(&text()).into(),
            _ => {}
        }
        if read == Some("messages") || read.is_none() && MESSAGES.contains(&code) {
            match Message::decode_all(&Bytes::copy_from_slice(body)) {
                Ok(messages) if !messages.is_empty() => {
                    return messages.iter().map(|m| self.message(m)).collect();
                }
                _ => {}
            }
        }
        if read == Some("lines") || LINES.contains(&code) {
            let text = text();
            let pairs = text.lines().map(|line| {
                let (key, value) = line.split_once('=').unwrap_or((line, ""));
                (key.to_owned(), Value::from(self.text(value)))
            });
            return Value::Object(pairs.collect());
        }
        match tolerant::from_slice::<Value>(body) {
            Ok(value @ (Value::Object(_) | Value::Array(_))) => self.json(value),
            _ if std::str::from_utf8(body).is_ok() => self.text(&text()).into(),
            _ => hex(),
        }
    }

    fn message(&self, message: &Message) -> Value {
        let body = match std::str::from_utf8(&message.body) {
            Ok(text) if text.len() <= BODY_SHOWN => self.text(text),
            _ => format!("<{} bytes>", message.body.len()),
        };
        json!({
            "topic": &*message.topic,
            "queueId": message.queue_id,
            "queueOffset": message.queue_offset,
            "flag": message.flag,
            "sysFlag": message.sys_flag,
            "born": self.number(message.born_timestamp.0),
            "bornHost": message.born_host.ip().to_string(),
            "stored": self.number(message.store_timestamp.0),
            "storeHost": self.text(&message.store_host.to_string()),
            "reconsumeTimes": message.reconsume_times,
            "prepared": message.prepared_transaction_offset != 0,
            "body": body,
            "properties": self.properties(message.properties()),
        })
    }

    fn properties(&self, properties: skua_protocol::properties::Properties<'_>) -> Value {
        let pairs = properties.iter().map(|(k, v)| (k.to_owned(), self.field(k, v)));
        Value::Object(pairs.collect())
    }

    fn json(&self, value: Value) -> Value {
        match value {
            Value::Object(members) => {
                let members = members.into_iter().filter(|(_, v)| !v.is_null());
                members.map(|(key, value)| (self.key(key), self.json(value))).collect()
            }
            // Lists are sorted, because most of them are Java sets, written in the order of hash
            // codes.
            Value::Array(items) => {
                let mut items: Vec<_> = items.into_iter().map(|v| self.json(v)).collect();
                items.sort_by_cached_key(Value::to_string);
                items.into()
            }
            Value::String(text) => {
                if text.starts_with('{') {
                    self.body(text.as_bytes(), 0, Some("json"))
                } else {
                    self.text(&text).into()
                }
            }
            Value::Number(n) => match (n.as_i64(), n.as_f64()) {
                (Some(n), _) => self.number(n),
                (None, Some(n)) if n.fract() == 0.0 => self.number(n as i64),
                _ => Value::Number(n),
            },
            other => other,
        }
    }

    /// Sorts the members of a key that is itself an object, as fastjson writes queues.
    fn key(&self, key: String) -> String {
        match tolerant::from_slice::<Value>(key.as_bytes()) {
            Ok(value @ Value::Object(_)) => self.json(value).to_string(),
            _ => self.text(&key),
        }
    }

    fn number(&self, number: i64) -> Value {
        if near(number) { "<now>".into() } else { number.into() }
    }

    fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (from, to) in &self.replaced {
            text = text.replace(from, to);
        }
        words_replaced(&text)
    }
}

fn near(number: i64) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64;
    (number - now).abs() < NEAR_MS
}

/// Masks times, ids and client ports in a text.
fn words_replaced(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let len = rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(rest.len());
        if len == 0 {
            let c = rest.chars().next().expect("not empty");
            out.push(c);
            rest = &rest[c.len_utf8()..];
            continue;
        }
        let (word, after) = rest.split_at(len);
        rest = after;
        let time = word.len() == 13 && word.parse().is_ok_and(near);
        let id = word.len() >= 32
            && word.bytes().all(|b| b.is_ascii_digit() || (b'A'..=b'F').contains(&b));
        if time {
            out += "<now>";
        } else if id {
            out += "<id>";
        } else {
            out += word;
            if out.ends_with("127.0.0.1")
                && let Some(port) = rest.strip_prefix(':')
            {
                let digits = port.bytes().take_while(u8::is_ascii_digit).count();
                out += ":<port>";
                rest = &port[digits..];
            }
        }
    }
    out
}

fn base64(text: &str) -> Vec<u8> {
    let digit = |b| {
        let alphabet = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
        match b {
            b'+' | b'-' => Some(62),
            b'/' | b'_' => Some(63),
            b => alphabet.iter().position(|&a| a == b).map(|at| at as u32),
        }
    };
    let digits: Vec<_> = text.bytes().map_while(digit).collect();
    let mut out = Vec::new();
    for group in digits.chunks(4) {
        let bits = group.iter().fold(0u32, |bits, d| bits << 6 | d) << (6 * (4 - group.len()));
        out.extend(&bits.to_be_bytes()[1..group.len()]);
    }
    out
}
