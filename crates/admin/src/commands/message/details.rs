//! Prints one message: its fields, the file that got its body, and which groups have consumed it.

use std::fmt;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use serde::Serialize;
use skua_cluster::client::consumer::Consumer;
use skua_cluster::client::route;
use skua_cluster::failure::AdminError;
use skua_cluster::message::{MessageFields, plain_body};
use skua_cluster::time;
use skua_protocol::body::{ConsumeType, MessageModel, RouteData};
use skua_protocol::names::retry_topic;
use skua_protocol::record::Message;
use skua_protocol::{Millis, ResponseCode};

use crate::command::CommandContext;
use crate::commands::consumer::{connections, consume_stats};
use crate::commands::topic::groups_of;
use crate::text;

/// The JSON fields of a printed message, in addition to [`MessageFields`].
pub(super) const MESSAGE_JSON_FIELDS: &str = "offsetID tags keys commitLogOffset systemFlag bodyPath body \
                                tracks[].{consumerGroup exceptionDesc trackType}";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MessageDetails {
    #[serde(flatten)]
    fields: MessageFields,
    #[serde(rename = "offsetID")]
    offset_id: String,
    tags: Option<String>,
    keys: Option<String>,
    commit_log_offset: i64,
    system_flag: i32,
    body_path: String,
    /// Only with option `-f`.
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    tracks: Vec<MessageTrack>,
    #[serde(skip)]
    with_offset_id: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MessageTrack {
    consumer_group: String,
    track_type: &'static str,
    exception_desc: Option<String>,
}

impl fmt::Display for MessageDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = &self.fields;
        let mut line = |name: &str, value: &dyn fmt::Display| writeln!(f, "{name:<20} {value}");
        if self.with_offset_id {
            line("OffsetID:", &self.offset_id)?;
        }
        line("Topic:", &fields.topic)?;
        line("Tags:", &format!("[{}]", text::or_null(&self.tags)))?;
        line("Keys:", &format!("[{}]", text::or_null(&self.keys)))?;
        line("Queue ID:", &fields.queue_id)?;
        line("Queue Offset:", &fields.queue_offset)?;
        line("CommitLog Offset:", &self.commit_log_offset)?;
        line("Reconsume Times:", &fields.reconsume_times)?;
        line("Born Timestamp:", &time::with_millis(Millis(fields.born_timestamp)))?;
        line("Store Timestamp:", &time::with_millis(Millis(fields.store_timestamp)))?;
        line("Born Host:", &fields.born_host)?;
        line("Store Host:", &fields.store_host)?;
        line("System Flag:", &self.system_flag)?;
        line("Properties:", &text::java_map(&fields.properties))?;
        line("Message Body Path:", &self.body_path)?;
        if let Some(body) = &self.body {
            line("Message Body:", body)?;
        }
        if self.tracks.is_empty() {
            return writeln!(f, "\n\nWARN: No Consumer");
        }
        write!(f, "\n\n")?;
        self.tracks.iter().try_for_each(|track| {
            writeln!(
                f,
                "MessageTrack [consumerGroup={}, trackType={}, exceptionDesc={}]",
                track.consumer_group,
                track.track_type,
                track.exception_desc.as_deref().unwrap_or("null")
            )
        })
    }
}

pub(super) async fn show(
    context: &CommandContext<'_>,
    message: &Message,
    with_offset_id: bool,
) -> Result<(), AdminError> {
    let body = plain_body(message).unwrap_or_else(|cause| {
        context.complain(&AdminError::other(format!("message {}: {cause}", message.offset_id())));
        message.body.clone()
    });
    let tracks = tracks(context, message).await.unwrap_or_else(|failure| {
        context.complain(&failure);
        Vec::new()
    });
    context.print(&MessageDetails {
        fields: MessageFields::of(message),
        offset_id: message.offset_id(),
        tags: message.tags().map(str::to_owned),
        keys: message.keys().map(str::to_owned),
        commit_log_offset: message.physical_offset,
        system_flag: message.sys_flag,
        body_path: save_body(message, &body)?.display().to_string(),
        body: context.get("f").map(|_| String::from_utf8_lossy(&body).into_owned()),
        tracks,
        with_offset_id,
    })
}

/// Writes the body to the file that Java's tool would write.
fn save_body(message: &Message, body: &[u8]) -> Result<PathBuf, AdminError> {
    let folder = std::env::temp_dir().join("rocketmq").join("msgbodys");
    // The unique id comes from a producer, so only letters and digits may become a file name.
    let id = message
        .unique_id()
        .filter(|id| id.len() <= 64 && id.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        .map_or_else(|| message.offset_id(), str::to_owned);
    let path = folder.join(id);
    let write = || {
        fs::create_dir_all(&folder)?;
        match fs::remove_file(&path) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
            _ => {}
        }
        // A new file, because anybody may have put a link into this shared folder.
        fs::OpenOptions::new().write(true).create_new(true).open(&path)?.write_all(body)
    };
    match write() {
        Ok(()) => Ok(path),
        Err(cause) => Err(AdminError::File { path: path.display().to_string(), cause }),
    }
}

/// The result of each consumer group for the message (Java: `messageTrackDetail`).
async fn tracks(
    context: &CommandContext<'_>,
    message: &Message,
) -> Result<Vec<MessageTrack>, AdminError> {
    let route = context.cluster.route(&message.topic).await?;
    let broker = broker_of(context, &route, message).await;
    let mut tracks = Vec::new();
    for group in groups_of(context, &route, &message.topic).await? {
        let (track_type, exception_desc) = match track(context, message, broker, &group).await {
            Ok(kind) => (kind, None),
            Err(failure) if failure.is_code(ResponseCode::ConsumerNotOnline) => {
                let desc = format!("CODE:206 DESC:the consumer group[{group}] not online");
                ("NOT_ONLINE", Some(desc))
            }
            Err(failure) => ("UNKNOWN", Some(failure.to_string())),
        };
        tracks.push(MessageTrack { consumer_group: group, track_type, exception_desc });
    }
    Ok(tracks)
}

/// The name of the broker that has the message. Queues of different brokers have the same ids.
async fn broker_of<'a>(
    context: &CommandContext<'_>,
    route: &'a RouteData,
    message: &Message,
) -> Option<&'a str> {
    let (brokers, host) = (&route.broker_datas, message.store_host.to_string());
    let is_host = |addr: &String| brokers.len() == 1 || *addr == host;
    if let Some(broker) = brokers.iter().find(|of| of.broker_addrs.values().any(is_host)) {
        return Some(&broker.broker_name);
    }
    // The broker has a host name, or it has had another address.
    let (consumer, offset) =
        (Consumer::new(&context.cluster, &message.topic, "*"), message.queue_offset);
    for queue in route::read_queues(route).iter().filter(|queue| queue.id == message.queue_id) {
        let found = consumer.pull(queue, offset, 1, None).await.map(|pulled| pulled.messages);
        if found.is_ok_and(|found| found.iter().any(|it| it.offset_id() == message.offset_id())) {
            return brokers.iter().map(|of| &*of.broker_name).find(|of| *of == queue.broker_name);
        }
    }
    None
}

async fn track(
    context: &CommandContext<'_>,
    message: &Message,
    broker: Option<&str>,
    group: &str,
) -> Result<&'static str, AdminError> {
    let retry = retry_topic(group);
    let clients = connections(context, group, None).await?;
    if clients.consume_type == ConsumeType::Actively {
        return Ok("PULL");
    }
    if clients.message_model == MessageModel::Broadcasting {
        return Ok("CONSUME_BROADCASTING");
    }
    let broker =
        broker.ok_or_else(|| AdminError::other("no broker of the route has this message"))?;
    let stats = consume_stats(context, &retry, group, None).await?;
    let consumed = stats.offset_table.iter().any(|(queue, offsets)| {
        *queue.topic == *message.topic
            && queue.broker_name == broker
            && queue.queue_id == message.queue_id
            && offsets.consumer_offset > message.queue_offset
    });
    if !consumed {
        return Ok("NOT_CONSUME_YET");
    }
    let subscribed = clients.subscription_table.get(&*message.topic).is_none_or(|data| {
        data.tags_set.is_empty()
            || data.sub_string == "*"
            || message.tags().is_some_and(|tag| data.tags_set.contains(tag))
    });
    Ok(if subscribed { "CONSUMED" } else { "CONSUMED_BUT_FILTERED" })
}
