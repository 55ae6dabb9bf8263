//! Requests of brokers to the name server (103, 104, 205, 322, 327, 904), and notices about brokers
//! (905).

use bytestring::ByteString;

use super::headers;

/// Skua only; RocketMQ ignores it. In [`RegisterBroker`] and [`QueryDataVersion`], it has the bytes of memory
/// that the broker's topics need at most. Their answers then have it with the bytes that they may grow to.
pub const REGISTRATION_MEMORY_FIELD: &str = "registrationMemory";
/// Skua only; RocketMQ ignores it. In [`RegisterBroker`] and [`QueryDataVersion`], it has the version of the
/// broker's users. A replica with a lower number than another of its name has missed a change.
pub const USERS_VERSION_FIELD: &str = "usersVersion";

headers! {
    /// Skua only. The answer's body is [`crate::body::KnownBrokers`].
    request GetKnownBrokers => () {}

    /// Skua only.
    request ForgetBroker => () {
        broker_name: ByteString,
        /// `None`: all lost brokers of the name.
        address: Option<ByteString>,
    }

    /// Java: `RegisterBrokerRequestHeader`; the body is [`crate::body::RegisterBrokerBody`],
    /// the answer's [`crate::body::KvTable`] of the order topics.
    request RegisterBroker => RegisterBrokerResponse {
        broker_name: ByteString,
        broker_addr: ByteString,
        cluster_name: ByteString,
        ha_server_addr: ByteString,
        broker_id: i64,
        heartbeat_timeout_millis: Option<i64>,
        enable_acting_master: Option<bool>,
        /// Java 5 sends false even if the body is compressed.
        compressed: Option<bool>,
        /// CRC-32 of the body without its highest bit. 0 or absent: the body is not checked.
        body_crc32: Option<i32>,
        #[serde(rename = "__ZONE_NAME")]
        zone_name: Option<ByteString>,
        /// Only Skua has this: the address for clients in another network.
        external_addr: Option<ByteString>,
        /// Skua only. True if a master lists all its topics, so that the others are deleted.
        is_complete: Option<bool>,
    }

    /// Java: `RegisterBrokerResponseHeader`.
    response RegisterBrokerResponse {
        ha_server_addr: Option<ByteString>,
        master_addr: Option<ByteString>,
    }

    /// Java: `UnRegisterBrokerRequestHeader`.
    request UnregisterBroker => () {
        broker_name: ByteString,
        broker_addr: ByteString,
        cluster_name: ByteString,
        broker_id: i64,
    }

    /// Java: `QueryDataVersionRequestHeader`; the body is [`crate::body::DataVersion`], the
    /// answer's too.
    request QueryDataVersion => QueryDataVersionResponse {
        broker_name: ByteString,
        broker_addr: ByteString,
        cluster_name: ByteString,
        broker_id: i64,
    }

    response QueryDataVersionResponse {
        changed: bool,
    }

    /// Java: `BrokerHeartbeatRequestHeader`, to name server or controller.
    request BrokerHeartbeat => () {
        cluster_name: ByteString,
        broker_addr: ByteString,
        broker_name: ByteString,
        broker_id: Option<i64>,
        epoch: Option<i32>,
        max_offset: Option<i64>,
        confirm_offset: Option<i64>,
        /// Java's spelling.
        #[serde(rename = "heartbeatTimeoutMills")]
        heartbeat_timeout_millis: Option<i64>,
        election_priority: Option<i32>,
        /// Skua only: the text of a [`crate::ReplicaSetId`].
        replica_set_id: Option<ByteString>,
    }

    /// Java: `WipeWritePermOfBrokerRequestHeader`.
    request WipeWritePermOfBroker => WipeWritePermOfBrokerResponse {
        broker_name: ByteString,
    }

    response WipeWritePermOfBrokerResponse {
        wipe_topic_count: i32,
    }

    /// Java: `AddWritePermOfBrokerRequestHeader`.
    request AddWritePermOfBroker => AddWritePermOfBrokerResponse {
        broker_name: ByteString,
    }

    response AddWritePermOfBrokerResponse {
        add_topic_count: i32,
    }

    /// Java: `NotifyMinBrokerIdChangeRequestHeader`, from name server to broker, one-way.
    request NotifyMinBrokerIdChange => () {
        min_broker_id: Option<i64>,
        broker_name: Option<ByteString>,
        min_broker_addr: Option<ByteString>,
        offline_broker_addr: Option<ByteString>,
        ha_broker_addr: Option<ByteString>,
    }
}
