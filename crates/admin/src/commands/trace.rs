//! Message traces: which clients sent and consumed a message, and how long that took.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use skua_cluster::failure::AdminError;
use skua_cluster::message::plain_body;
use skua_cluster::time;
use skua_protocol::Millis;
use skua_protocol::names::TRACE_TOPIC;
use skua_protocol::record::Message;
use skua_protocol::request::QueryMessage;

use super::message;
use crate::command::{CommandContext, SubCommand};
use crate::options::{required, value};
use crate::text::Columns;

/// The separators of records and of their fields (Java: `TraceConstants`).
const RECORD_SEPARATOR: char = '\u{2}';
const FIELD_SEPARATOR: char = '\u{1}';

pub(crate) const QUERY_MSG_TRACE_BY_ID: SubCommand = SubCommand {
    name: "queryMsgTraceById",
    about: "Query a message trace.",
    example: "-i 7F000001ABCD1B28BC0400000001",
    answer: &["[].{sent group clientHost time cost success}"],
    options: &[
        required("i", "msgId", "Message Id"),
        value("t", "traceTopic", "The name value of message trace topic"),
        value("b", "beginTimestamp", "Begin timestamp(ms). default:0, eg:1676730526212"),
        value("e", "endTimestamp", "End timestamp(ms). default:Long.MAX_VALUE, eg:1676730526212"),
        value("c", "maxNum", "The maximum number of messages returned by the query, default:64"),
    ],
    run: |context| Box::pin(query_trace(context)),
};

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageTrace {
    sent: bool,
    group: String,
    client_host: String,
    time: i64,
    /// Milliseconds.
    cost: i64,
    success: bool,
}

/// The records about message `id` in one trace message, without broken ones.
pub(crate) fn traces(text: &str, id: &str, host: &str) -> Vec<MessageTrace> {
    text.split(RECORD_SEPARATOR).filter_map(|record| trace(record, id, host)).collect()
}

fn trace(record: &str, id: &str, host: &str) -> Option<MessageTrace> {
    let fields: Vec<&str> = record.split(FIELD_SEPARATOR).collect();
    let number = |index: usize| fields.get(index).and_then(|field| field.parse::<i64>().ok());
    let text = |index: usize| fields.get(index).copied().unwrap_or_default().to_owned();
    let client_host = host.to_owned();
    match *fields.first()? {
        // Clients of 4.x leave out the field before the result.
        "Pub" if fields.get(5) == Some(&id) => Some(MessageTrace {
            sent: true,
            group: text(3),
            client_host,
            time: number(1)?,
            cost: number(10)?,
            success: text(if fields.len() == 13 { 12 } else { 13 }) == "true",
        }),
        "SubAfter" if fields.get(2) == Some(&id) => Some(MessageTrace {
            sent: false,
            group: text(8),
            client_host,
            time: number(7).unwrap_or(0),
            cost: number(3)?,
            success: text(4) == "true",
        }),
        _ => None,
    }
}

#[derive(Serialize)]
#[serde(transparent)]
struct MessageTraces(Vec<MessageTrace>);

impl fmt::Display for MessageTraces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Java has other titles for producers and for consumers.
        const SENT_COLUMNS: Columns = Columns(
            "{#Type:<10} {#ProducerGroup:<20} {#ClientHost:<20} {#SendTime:<20} {#CostTimes:<10} {#Status:<10}",
        );
        const CONSUMED_COLUMNS: Columns = Columns(
            "{#Type:<10} {#ConsumerGroup:<20} {#ClientHost:<20} {#ConsumerTime:<20} {#CostTimes:<10} {#Status:<10}",
        );
        let line = |f: &mut fmt::Formatter<'_>, kind: &str, trace: &MessageTrace| {
            let (time, cost) = (time::to_second(Millis(trace.time)), format!("{}ms", trace.cost));
            let status = if trace.success { "success" } else { "failed" };
            SENT_COLUMNS.row(f, &[&kind, &trace.group, &trace.client_host, &time, &cost, &status])
        };
        let mut groups: BTreeMap<&str, Vec<&MessageTrace>> = BTreeMap::new();
        for trace in &self.0 {
            if trace.sent {
                SENT_COLUMNS.head(f)?;
                line(f, "Pub", trace)?;
                writeln!(f)?;
            } else {
                groups.entry(&trace.group).or_default().push(trace);
            }
        }
        for traces in groups.values() {
            CONSUMED_COLUMNS.head(f)?;
            traces.iter().try_for_each(|trace| line(f, "Sub", trace))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

async fn query_trace(context: &CommandContext<'_>) -> Result<(), AdminError> {
    let id = context.required("i")?;
    let topic = context.get("t").unwrap_or(TRACE_TOPIC);
    let header = QueryMessage {
        topic: topic.into(),
        key: id.into(),
        max_num: context.number("c")?.unwrap_or(64),
        begin_timestamp: context.number("b")?.unwrap_or(0),
        end_timestamp: context.number("e")?.unwrap_or(i64::MAX),
        ..QueryMessage::default()
    };
    let messages = message::query(&context.cluster, topic, &header).await?;
    let found = messages.iter().flat_map(|message: &Message| {
        let body = plain_body(message).unwrap_or_else(|_| message.body.clone());
        traces(&String::from_utf8_lossy(&body), id, &message.born_host.ip().to_string())
    });
    context.print(&MessageTraces(found.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_senders_and_consumers_are_read() {
        let sent =
            "Pub|1700000000000|region|PG|T|ID|tag|key|127.0.0.1:10911|5|12|0|OFFSET|true|10.0.0.1";
        let consumed = "SubAfter|REQ|ID|7|false|key|0|1700000001000|CG";
        let other = "SubAfter|REQ|OTHER|7|true|key|0|1700000001000|CG";
        let text = format!("{sent};{consumed};{other};Pub|broken;");
        let text = text.replace('|', "\u{1}").replace(';', "\u{2}");
        let found = traces(&text, "ID", "10.0.0.9");
        assert_eq!(found.len(), 2);
        assert_eq!((found[0].group.as_str(), found[0].cost, found[0].success), ("PG", 12, true));
        assert_eq!((found[1].group.as_str(), found[1].cost, found[1].success), ("CG", 7, false));
        let printed = MessageTraces(found).to_string();
        let rows: Vec<&str> = printed.lines().collect();
        assert_eq!(rows.len(), 6, "{printed}");
        assert!(
            rows[0].starts_with("#Type      #ProducerGroup       #ClientHost          #SendTime")
        );
        assert!(rows[1].starts_with("Pub        PG                   10.0.0.9             "));
        assert!(rows[4].starts_with("Sub        CG                   10.0.0.9             "));
        assert!(rows[4].ends_with("7ms        failed    "));
    }
}
