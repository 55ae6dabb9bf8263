//! Topics and groups of a client, as brokers and operators see them.

use prost::Message as _;
use skua_protocol::Millis;
use skua_protocol::body::{
    ConsumeType, ConsumerData, HeartbeatData, ProducerData, SubscriptionData,
};

use crate::message::full_name;
use crate::proto::{
    FilterExpression, FilterType, ReceiveMessageRequest, Settings, Subscription, SubscriptionEntry,
    settings,
};

/// Bytes of the longest receive that stands in for settings, because they are kept.
const IMPLICIT_SETTINGS_LEN_MAX: usize = 2048;

/// The settings of a consumer, as far as one receive shows them.
pub(crate) fn assumed(receive: &ReceiveMessageRequest) -> Option<Settings> {
    let queue = receive
        .message_queue
        .as_ref()
        .filter(|_| receive.encoded_len() <= IMPLICIT_SETTINGS_LEN_MAX)?;
    let entry = SubscriptionEntry {
        topic: queue.topic.clone(),
        expression: receive.filter_expression.clone(),
    };
    let subscription = Subscription {
        group: receive.group.clone(),
        subscriptions: vec![entry],
        ..Subscription::default()
    };
    Some(Settings {
        pub_sub: Some(settings::PubSub::Subscription(subscription)),
        ..Settings::default()
    })
}

/// A filter as the remoting protocol writes it: kind and expression.
pub(crate) fn filter(expression: Option<&FilterExpression>) -> (&'static str, &str) {
    let Some(FilterExpression { r#type, expression }) = expression else { return ("TAG", "*") };
    let kind = if *r#type == FilterType::Sql as i32 { "SQL92" } else { "TAG" };
    (kind, if expression.trim().is_empty() { "*" } else { expression })
}

/// The subscriptions of a client whose settings are as old as `since`.
pub(crate) fn subscriptions(subscription: &Subscription, since: Millis) -> Vec<SubscriptionData> {
    let entries = subscription.subscriptions.iter().map(|entry| {
        let topic = full_name(entry.topic.as_ref());
        let (kind, expression) = filter(entry.expression.as_ref());
        match kind {
            "TAG" => SubscriptionData::by_tags(topic, expression, since),
            _ => SubscriptionData {
                topic,
                expression_type: kind.to_owned(),
                sub_string: expression.to_owned(),
                sub_version: since.0,
                ..SubscriptionData::default()
            },
        }
    });
    entries.collect()
}

/// The heartbeat that a remoting client with these settings would send.
pub(crate) fn heartbeat(client_id: &str, settings: &Settings, since: Millis) -> HeartbeatData {
    let mut heartbeat =
        HeartbeatData { client_id: client_id.to_owned(), ..HeartbeatData::default() };
    match &settings.pub_sub {
        // Java: producers are in groups named after their topics, so that any producer of a topic can
        // be asked about its transactions.
        Some(settings::PubSub::Publishing(publishing)) => {
            let topics = publishing.topics.iter();
            let group = |topic| ProducerData { group_name: full_name(Some(topic)) };
            heartbeat.producer_data_set = topics.map(group).collect();
        }
        Some(settings::PubSub::Subscription(subscription)) => {
            heartbeat.consumer_data_set = vec![ConsumerData {
                group_name: full_name(subscription.group.as_ref()),
                consume_type: ConsumeType::Pop,
                subscription_data_set: subscriptions(subscription, since),
                ..ConsumerData::default()
            }];
        }
        None => {}
    }
    heartbeat
}
