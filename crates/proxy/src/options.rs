//! The keys that set up the port for gRPC clients, at a proxy and at a broker.

use std::sync::Arc;

use skua_config::{ProxyConfig, Settings};
use skua_grpc::{EndpointOptions, MessageLimits};
use skua_protocol::memory::MemoryBudget;
use skua_protocol::pushes::PushBudget;

use crate::port::endpoints;

/// The keys of `rmq-proxy.json` that this module reads. They count in both modes.
pub const PORT_KEYS: [&str; 10] = [
    "enableMessageBodyEmptyCheck",
    "enableTopicMessageTypeCheck",
    "grpcClientIdleTimeMills",
    "grpcEndpoints",
    "maxDelayTimeMills",
    "maxLiteTopicSize",
    "maxMessageGroupSize",
    "maxMessageSize",
    "maxUserPropertySize",
    "userPropertyMaxNum",
];

/// The keys for a broker's own port: those of the proxy's file, else the broker's with the same meaning.
pub(crate) fn of_broker(broker: &Settings) -> ProxyConfig {
    let file = broker.local_proxy.as_deref();
    let is_missing = |key: &str| file.is_none_or(|file| !file.is_given(key));
    let mut config = file.unwrap_or(broker).proxy.clone();
    config.cluster_name.clone_from(&broker.broker.broker_cluster_name);
    if is_missing("grpcEndpoints") {
        config.grpc_endpoints.clone_from(&broker.broker.grpc_endpoints);
    }
    if is_missing("maxMessageSize") {
        config.max_message_size = broker.store.max_message_size;
    }
    // The default of Java's proxy is shorter than the broker's.
    if is_missing("maxDelayTimeMills") && broker.is_given("timerMaxDelaySec") {
        config.max_delay_ms = i64::from(broker.store.timer_max_delay_sec) * 1000;
    }
    if is_missing("grpcClientIdleTimeMills") {
        config.idle_ms_max = i64::from(broker.server.server_channel_max_idle_time_seconds) * 1000;
    }
    config
}

/// The time after which a connection without calls is closed.
pub(crate) fn idle_ms_max(config: &ProxyConfig) -> u64 {
    config.idle_ms_max.max(1000).unsigned_abs()
}

pub(crate) fn of_endpoint(
    config: &ProxyConfig,
    pushes: Arc<PushBudget>,
    budget: MemoryBudget,
) -> anyhow::Result<EndpointOptions> {
    let given = config.grpc_endpoints.trim();
    // Java: 0 and less mean no limit.
    let limit = |given: i32| usize::try_from(given).ok().filter(|given| *given > 0);
    let limit = |given| limit(given).unwrap_or(usize::MAX);
    Ok(EndpointOptions {
        cluster: config.cluster_name.clone(),
        endpoints: if given.is_empty() { None } else { Some(endpoints(given)?) },
        message: MessageLimits {
            body_max: limit(config.max_message_size),
            user_properties_max: limit(config.user_property_max_num),
            properties_bytes_max: limit(config.max_user_property_size),
            group_bytes_max: limit(config.max_message_group_size),
            lite_topic_bytes_max: limit(config.max_lite_topic_size),
            allows_empty_bodies: !config.refuse_empty_bodies,
            allows_any_type: !config.check_message_types,
            delay_ms_max: config.max_delay_ms,
        },
        pushes,
        client_bytes_max: budget.grpc_clients() as u64,
    })
}
