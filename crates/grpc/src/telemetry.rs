//! Telemetry, Heartbeat and NotifyClientTermination: a client's settings and its life.

use std::collections::HashMap;
use std::sync::Arc;

use prost::Message as _;
use skua_protocol::body::HEARTBEAT_NAMES_MAX;

use crate::client::{Caller, Client};
use crate::endpoint::Endpoint;
use crate::error::{GrpcError, ok};
use crate::message::{duration, full_name, topics_of};
use crate::proto::retry_policy::Strategy;
use crate::proto::telemetry_command::Command as TelemetryPayload;
use crate::proto::{
    ClientType, Code, ExponentialBackoff, HeartbeatRequest, HeartbeatResponse, Metric,
    NotifyClientTerminationRequest, NotifyClientTerminationResponse, Publishing, RetryPolicy,
    Settings, Subscription, TelemetryCommand, settings,
};

/// How often a producer tries to send a message.
const PRODUCER_ATTEMPTS: i32 = 3;
const RECEIVE_BATCH_SIZE: i32 = 32;
const LONG_POLL_TIMEOUT_MS: i64 = 20_000;
/// Bytes of a client's settings: the names and filters of as many topics as a heartbeat may have.
const SETTINGS_BYTES_MAX: usize = 1 << 20;

/// Settings are kept for as long as their client lives.
fn check_size(settings: &Settings) -> Result<(), GrpcError> {
    let (topics, bytes) = (topics_of(settings).len(), settings.encoded_len());
    if topics > HEARTBEAT_NAMES_MAX || bytes > SETTINGS_BYTES_MAX {
        let text = format!(
            "settings with {topics} topics and {bytes} bytes: accepted are {HEARTBEAT_NAMES_MAX} topics \
             and {SETTINGS_BYTES_MAX} bytes"
        );
        return Err(GrpcError::new(Code::BadRequest, text));
    }
    Ok(())
}

impl Endpoint {
    /// Takes what a client sends on its telemetry stream; returns the answer, if there is one.
    pub(crate) async fn told(
        &self,
        client: &Arc<Client>,
        told: &TelemetryCommand,
    ) -> Result<Option<TelemetryCommand>, GrpcError> {
        let nonce = match &told.command {
            Some(TelemetryPayload::Settings(settings)) => {
                check_size(settings)?;
                let settings = self.settings(client, settings.clone()).await?;
                // Nobody asks for the rest later.
                let kept = Settings {
                    access_point: None,
                    user_agent: None,
                    client_properties: HashMap::new(),
                    ..settings.clone()
                };
                client.set(Arc::new(kept), self.runtime.now())?;
                let command = Some(TelemetryPayload::Settings(settings));
                return Ok(Some(TelemetryCommand { status: Some(ok()), command }));
            }
            Some(TelemetryPayload::ThreadStackTrace(trace)) => trace.nonce.clone(),
            Some(TelemetryPayload::VerifyMessageResult(result)) => result.nonce.clone(),
            _ => return Ok(None),
        };
        client.answered(&nonce, told.clone());
        Ok(None)
    }

    /// The settings that a client is to use, by those that it has sent.
    async fn settings(
        &self,
        client: &Client,
        mut settings: Settings,
    ) -> Result<Settings, GrpcError> {
        let bad = |text: &str| GrpcError::new(Code::BadRequest, text);
        let limits = &self.options.message;
        match &mut settings.pub_sub {
            None => return Err(bad("there is no publishing or subscription data in settings")),
            Some(settings::PubSub::Publishing(publishing)) => {
                for topic in &publishing.topics {
                    self.topic_name(Some(topic))?;
                }
                *publishing = Publishing {
                    max_body_size: i32::try_from(limits.body_max).unwrap_or(i32::MAX),
                    validate_message_type: !limits.allows_any_type,
                    ..std::mem::take(publishing)
                };
                settings.backoff_policy = Some(RetryPolicy {
                    max_attempts: PRODUCER_ATTEMPTS,
                    strategy: Some(Strategy::ExponentialBackoff(ExponentialBackoff {
                        initial: Some(duration(10)),
                        max: Some(duration(1000)),
                        multiplier: 2.0,
                    })),
                });
            }
            Some(settings::PubSub::Subscription(subscription)) => {
                let name = self.group_name(subscription.group.as_ref())?;
                for entry in &subscription.subscriptions {
                    self.topic_name(entry.topic.as_ref())?;
                }
                let group = self.group(client, &name).await?;
                let polls_itself = [ClientType::SimpleConsumer, ClientType::LiteSimpleConsumer]
                    .iter()
                    .any(|kind| settings.client_type == Some(*kind as i32));
                let own = subscription.long_polling_timeout.filter(|_| polls_itself);
                *subscription = Subscription {
                    fifo: Some(group.fifo),
                    receive_batch_size: Some(RECEIVE_BATCH_SIZE),
                    long_polling_timeout: Some(
                        own.unwrap_or_else(|| duration(LONG_POLL_TIMEOUT_MS)),
                    ),
                    lite_subscription_quota: Some(group.lite_quota),
                    max_lite_topic_size: i32::try_from(limits.lite_topic_bytes_max).ok(),
                    ..std::mem::take(subscription)
                };
                settings.backoff_policy = Some(RetryPolicy {
                    max_attempts: group.max_attempts,
                    strategy: Some(group.backoff.clone()),
                });
            }
        }
        settings.metric = Some(Metric { on: false, endpoints: None });
        Ok(settings)
    }

    pub(crate) async fn heartbeat(
        &self,
        caller: &Caller,
        _: HeartbeatRequest,
    ) -> Result<HeartbeatResponse, GrpcError> {
        let client = self.client(caller)?;
        client.use_assumed(self.runtime.now());
        self.register(caller, &client).await?;
        Ok(HeartbeatResponse { status: Some(ok()) })
    }

    pub(crate) async fn terminate(
        self: &Arc<Self>,
        caller: &Caller,
        request: NotifyClientTerminationRequest,
    ) -> Result<NotifyClientTerminationResponse, GrpcError> {
        let client = self.client(caller)?;
        if client.settings().is_none() {
            let message = "cannot find client settings for this client: it has no telemetry stream";
            return Err(GrpcError::new(Code::UnrecognizedClientType, message));
        }
        let group = request.group.as_ref().map(|group| full_name(Some(group)));
        let _names = caller.memory.reserve(client.settings_len())?;
        self.give_back_soon(&client, client.end(), false);
        self.unregister(&client, group.as_deref()).await;
        self.end(client);
        Ok(NotifyClientTerminationResponse { status: Some(ok()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Resource;

    #[test]
    fn settings_name_as_many_topics_as_heartbeats() {
        let with = |topics: usize, len: usize| {
            let topic = Resource { name: "t".repeat(len), ..Resource::default() };
            let publishing = Publishing { topics: vec![topic; topics], ..Publishing::default() };
            let pub_sub = Some(settings::PubSub::Publishing(publishing));
            check_size(&Settings { pub_sub, ..Settings::default() })
        };
        assert_eq!(with(4096, 127), Ok(()));
        assert!(with(4097, 1).is_err());
        assert!(with(1, SETTINGS_BYTES_MAX).is_err());
    }
}
