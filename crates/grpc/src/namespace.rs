//! The namespace of a call. Node's consumers name it only in the header `x-mq-namespace`. So it is
//! written into each topic and group of a request that has none, before a method sees the request.

use crate::proto::{self, Resource, Settings, TelemetryCommand, settings, telemetry_command};

/// A request, or a part of one, that names topics or groups.
pub(crate) trait Namespaced {
    /// Sets the namespace of each topic and group that has none.
    fn default_to(&mut self, namespace: &str);
}

impl Namespaced for Resource {
    fn default_to(&mut self, namespace: &str) {
        if self.resource_namespace.is_empty() {
            self.resource_namespace.push_str(namespace);
        }
    }
}

impl<T: Namespaced> Namespaced for Option<T> {
    fn default_to(&mut self, namespace: &str) {
        self.iter_mut().for_each(|part| part.default_to(namespace));
    }
}

impl<T: Namespaced> Namespaced for Vec<T> {
    fn default_to(&mut self, namespace: &str) {
        self.iter_mut().for_each(|part| part.default_to(namespace));
    }
}

impl Namespaced for TelemetryCommand {
    fn default_to(&mut self, namespace: &str) {
        let Some(telemetry_command::Command::Settings(Settings { pub_sub, .. })) =
            &mut self.command
        else {
            return;
        };
        match pub_sub {
            Some(settings::PubSub::Publishing(publishing)) => publishing.default_to(namespace),
            Some(settings::PubSub::Subscription(subscription)) => {
                subscription.default_to(namespace);
            }
            None => {}
        }
    }
}

macro_rules! namespaced {
    ($($name:ident: $($field:ident),+;)+) => {$(
        impl Namespaced for proto::$name {
            fn default_to(&mut self, namespace: &str) {
                $(self.$field.default_to(namespace);)+
            }
        }
    )+};
}

namespaced! {
    Message: topic;
    MessageQueue: topic;
    Publishing: topics;
    Subscription: group, subscriptions;
    SubscriptionEntry: topic;

    AckMessageRequest: group, topic;
    ChangeInvisibleDurationRequest: group, topic;
    EndTransactionRequest: topic;
    ForwardMessageToDeadLetterQueueRequest: group, topic;
    GetOffsetRequest: group, message_queue;
    HeartbeatRequest: group;
    NotifyClientTerminationRequest: group;
    PullMessageRequest: group, message_queue;
    QueryAssignmentRequest: group, topic;
    QueryOffsetRequest: message_queue;
    QueryRouteRequest: topic;
    RecallMessageRequest: topic;
    ReceiveMessageRequest: group, message_queue;
    SendMessageRequest: messages;
    SyncLiteSubscriptionRequest: group, topic;
    UpdateOffsetRequest: group, message_queue;
}
