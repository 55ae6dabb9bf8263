//! Recalls timer messages (370, Java: `RecallMessageProcessor`).

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use skua_config::Settings;
use skua_protocol::Command;
use skua_protocol::names::RETRY_PREFIX;
use skua_protocol::properties::{self, Properties, append};
use skua_protocol::record::NewRecord;
use skua_protocol::request::{RecallMessage, RecallMessageResponse};
use skua_protocol::service::ServiceOutcome;

use super::context::{HandlerResult, RequestContext};
use crate::broker::Broker;
use crate::error::RequestError;
use crate::topic_table::queue_id;

const HANDLE_VERSION: &str = "v1";
const RECALL_TAG: &str = "_RECALL_TAG_";

/// Java's encoder adds padding. Its decoder accepts texts with and without padding.
pub(super) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// The handle of a waiting message (Java: `RecallMessageHandle`): `v1 topic broker time id` in
/// base64.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecallHandle<'a> {
    pub topic: &'a str,
    pub broker: &'a str,
    /// A time in the message's slot, in milliseconds.
    pub time: &'a str,
    pub unique_id: &'a str,
}

impl RecallHandle<'_> {
    pub(crate) fn encode(&self) -> String {
        let Self { topic, broker, time, unique_id } = self;
        BASE64.encode(format!("{HANDLE_VERSION} {topic} {broker} {time} {unique_id}"))
    }
}

/// The handle in the answer to a send; `None` for retries.
pub(crate) fn handle(broker: &Broker, topic: &str, slot: i64, unique_id: &str) -> Option<String> {
    // Java adds one, because rounding subtracts one.
    let time = slot.saturating_add(1).to_string();
    let handle =
        RecallHandle { topic, broker: broker.identity.name.as_str(), time: &time, unique_id };
    (!topic.starts_with(RETRY_PREFIX)).then(|| handle.encode())
}

fn decode(text: &str) -> Option<String> {
    String::from_utf8(BASE64.decode(text).ok()?).ok()
}

fn parse(text: &str) -> Option<RecallHandle<'_>> {
    let mut parts = text.split(' ');
    if parts.next() != Some(HANDLE_VERSION) {
        return None;
    }
    let mut part = || parts.next();
    let handle =
        RecallHandle { topic: part()?, broker: part()?, time: part()?, unique_id: part()? };
    (!handle.unique_id.is_empty()).then_some(handle)
}

pub(crate) fn recall(call: &RequestContext<'_>, request: Command) -> ServiceOutcome {
    let broker = call.broker;
    let mut answer = store(call, &request).unwrap_or_else(|error| error.answer());
    answer.fields.push(properties::MSG_REGION, broker.identity.region.as_str());
    ServiceOutcome::Reply(answer)
}

fn check(call: &RequestContext<'_>, settings: &Settings) -> Result<(), RequestError> {
    let RequestContext { broker, now, .. } = *call;
    if !settings.broker.recall_message_enable {
        return Err(RequestError::RecallForbidden);
    }
    if broker.role.is_slave() && !call.is_in_flight {
        return Err(RequestError::RecallOnSlave);
    }
    if now.0 < settings.broker.start_accept_send_request_time_stamp
        || broker.is_closed_by_drain()
        || !(broker.may_write() || settings.broker.allow_recall_when_broker_not_writeable)
        || broker.store.failure().is_some()
    {
        return Err(RequestError::RecallUnavailable);
    }
    Ok(())
}

/// Stores a request to delete in the slot of the message.
fn store(call: &RequestContext<'_>, request: &Command) -> HandlerResult {
    let RequestContext { broker, peer, now, .. } = *call;
    let header: RecallMessage = request.header()?;
    let settings = broker.settings();
    check(call, &settings)?;
    if broker.tables.topics.get(&header.topic).is_none() {
        return Err(RequestError::RecallNoTopic(header.topic.to_string()));
    }
    let text = decode(&header.recall_handle).ok_or(RequestError::RecallHandle)?;
    let handle = parse(&text).ok_or(RequestError::RecallHandle)?;
    if handle.topic != &*header.topic {
        return Err(RequestError::RecallOtherTopic);
    }
    if handle.broker != broker.identity.name.as_str() {
        return Err(RequestError::RecallOtherBroker);
    }
    let left = handle.time.parse::<i64>().unwrap_or(-1).saturating_sub(now.0);
    if left <= 0 || left >= i64::from(settings.store.timer_max_delay_sec).saturating_mul(1000) {
        return Err(RequestError::RecallTime);
    }

    let key = if settings.store.append_topic_for_timer_delete_key {
        format!("{}+{}", handle.topic, handle.unique_id)
    } else {
        handle.unique_id.to_owned()
    };
    let born = now.0.to_string();
    let mut encoded = Vec::new();
    for (name, value) in [
        (properties::TAGS, RECALL_TAG),
        (properties::TIMER_DEL_UNIQKEY, &*key),
        (properties::UNIQ_KEY, handle.unique_id),
        (properties::TIMER_DELIVER_MS, handle.time),
        (properties::BORN_TIMESTAMP, &born),
        (properties::PGROUP, header.producer_group.as_deref().unwrap_or_default()),
    ] {
        append(&mut encoded, name, value);
    }
    let given = Properties::new(&encoded);
    let waits = broker.delays().by_timer(&settings, given, handle.topic, 0, now);
    let waits = waits.ok().flatten().ok_or(RequestError::RecallFailed)?;
    for (name, value) in &waits.added {
        append(&mut encoded, name, value);
    }
    let record = NewRecord {
        born_host: peer.remote_addr(),
        body: b"0",
        properties: &encoded,
        ..NewRecord::own(waits.topic, queue_id(waits.queue), broker.identity.store_host, now)
    };
    let receipt = broker.store.append(&record, now).map_err(|cause| {
        skua_coverage::warn!(%cause, "a request to recall was not stored");
        RequestError::RecallFailed
    })?;
    broker.stats().count_stored(waits.topic, record.queue_id, receipt.size, now);
    let answer = RecallMessageResponse { msg_id: handle.unique_id.into() };
    Ok(Command::success().with_header(&answer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_equals_javas() {
        // `RecallMessageHandle.HandleV1.buildHandle("topic", "broker-0", "1707111111111", "01C3")`
        let java = "djEgdG9waWMgYnJva2VyLTAgMTcwNzExMTExMTExMSAwMUMz";
        let handle = RecallHandle {
            topic: "topic",
            broker: "broker-0",
            time: "1707111111111",
            unique_id: "01C3",
        };
        assert_eq!(handle.encode(), java);
        let text = decode(java).expect("base 64");
        assert_eq!(parse(&text), Some(handle));
    }

    #[test]
    fn what_is_no_handle_is_refused() {
        for bad in ["", "v1 a b", "v2 topic broker 1 id", "v1 topic broker 1 "] {
            let encoded = BASE64.encode(bad);
            assert_eq!(decode(&encoded).as_deref().and_then(parse), None, "{bad}");
        }
        assert_eq!(decode("%%%"), None);
    }
}
