//! Requests between the brokers of one broker name (906 to 908, 1007) and to broker containers
//! (902, 903), and Skua's own requests (770001 to 770005).

use bytestring::ByteString;

use super::headers;

headers! {
    /// Java: `AddBrokerRequestHeader`, to a broker container.
    request AddBroker => () {
        config_path: Option<ByteString>,
    }

    /// Java: `RemoveBrokerRequestHeader`, to a broker container.
    request RemoveBroker => () {
        broker_name: ByteString,
        broker_cluster_name: ByteString,
        broker_id: i64,
    }

    /// Java: `ExchangeHAInfoRequestHeader`.
    request ExchangeBrokerHaInfo => ExchangeBrokerHaInfoResponse {
        master_ha_address: Option<ByteString>,
        master_flush_offset: Option<i64>,
        master_address: Option<ByteString>,
    }

    /// Java: `ExchangeHAInfoResponseHeader`.
    response ExchangeBrokerHaInfoResponse {
        master_ha_address: Option<ByteString>,
        master_flush_offset: Option<i64>,
        master_address: Option<ByteString>,
    }

    /// The answer's body is [`crate::body::HaRuntimeInfo`].
    request GetBrokerHaStatus => () {}

    /// Java: `ResetMasterFlushOffsetHeader`.
    request ResetMasterFlushOffset => () {
        master_flush_offset: i64,
    }

    /// The answer's body is [`crate::body::EpochCache`].
    request GetBrokerEpochCache => () {}

    /// Skua only: an operator tells the master to hand its role over. If the master is RocketMQ, the
    /// slave gets this request instead.
    request HandOver => HandOverResponse {
        /// The id of the slave that becomes master.
        broker_id: i64,
        /// The slave's address for requests.
        slave_address: ByteString,
        /// Milliseconds that the slave may take to catch up before requests wait.
        timeout_millis: Option<i64>,
        /// Milliseconds until all clients have a new route. Only for a master of RocketMQ.
        client_refresh_millis: Option<i64>,
    }

    /// The answer names the new master, the end of the old master's log, and how long requests
    /// waited.
    response HandOverResponse {
        master_address: ByteString,
        offset: i64,
        waited_millis: i64,
    }

    /// Skua only: a master tells its slave to take its role over.
    request TakeOver => TakeOverResponse {
        /// The old master's address for requests.
        master_address: ByteString,
        /// The end of the old master's log.
        offset: i64,
        /// The role that the slave takes over: `ASYNC_MASTER` or `SYNC_MASTER`.
        broker_role: ByteString,
    }

    /// The address that the new master's slaves connect to.
    response TakeOverResponse {
        ha_address: ByteString,
    }

    /// Skua only: an operator asks a member of a group, or changes the group. The answer's body is
    /// JSON.
    request RaftControl => () {
        /// `status`, `transfer`, `add` or `remove`.
        action: ByteString,
        /// The number of a member; 0 is n0.
        id: Option<i64>,
        /// The `host:port` of a new member.
        address: Option<ByteString>,
    }

    /// Skua only: the queues whose messages have all expired, for a new slave. The answer's body is
    /// JSON.
    request GetEndedQueues => () {
        /// The first physical offset of the slave. Queues that end before it count, too.
        log_start: Option<i64>,
    }

    /// Skua only: bytes of the commit log. The answer's body has the first of them, at most 1 MiB.
    /// It is empty if the broker has no intact byte at that offset.
    request ReadLog => () {
        /// The physical offset of the first byte.
        offset: i64,
        length: i32,
        /// The sender has checksums of these bytes, so it also takes bytes that are not confirmed.
        has_checksums: Option<bool>,
    }

    /// Skua only: bytes of the compacted file of a queue, at most 1 MiB. The answer's body is empty if the
    /// broker has no such file.
    request ReadCompactedFile => () {
        topic: ByteString,
        queue_id: i32,
        /// The physical offset at which the sender's log begins. A broker whose log ends before it has no file
        /// for the sender.
        log_start: i64,
        /// The queue offset that names the file. Without it, the answer has the footer of the present file.
        until: Option<i64>,
        position: i64,
    }

    /// Skua only: a broker asks another one of its name which waiting messages a slave has settled.
    request GetEscaped => GetEscapedResponse {
        /// The id of the sender. A slave with a higher id stops acting for its master.
        broker_id: i64,
        /// `version` and `next` are those of the last answer, or 0.
        version: i64,
        next: i64,
    }

    /// The body has the next lines of the list, and is empty at its end.
    response GetEscapedResponse {
        version: i64,
        next: i64,
        /// Further messages are on their way to other masters.
        is_sending: bool,
        /// The slave has consumer offsets that its master lacks.
        has_offsets: bool,
    }

    /// Skua only: a broker asks another one of its name to call a producer that is connected there. The
    /// body is the frame of request 39 or 326.
    request RelayToProducer => () {
        /// The user who waits for the reply, if the sender knows it.
        user: Option<ByteString>,
    }

    /// Skua only: a name server asks a broker who signed a request. The body is the frame of that
    /// request.
    request Vouch => VouchResponse {
        /// The address of the client that sent the request to the name server.
        from: ByteString,
        /// Random text, so that no answer can be used again.
        challenge: ByteString,
        /// The address at which the name server asks the broker.
        to: ByteString,
        /// The public keys that the name server accepts, separated by commas. Without one of its own,
        /// the broker answers only about requests of brokers and administrators.
        key: Option<ByteString>,
    }

    /// The account that signed the request.
    response VouchResponse {
        /// `brokers`, `administrator`, `other`, or `nobody`.
        signer: ByteString,
        /// The reason for `nobody`.
        cause: Option<ByteString>,
        /// The public key of the brokers' account, in base64. All brokers with the account have the same.
        key: ByteString,
        /// Both public keys, separated by a comma, while the account has two passwords.
        keys: Option<ByteString>,
        /// The signature over the question, `signer` and `keys`, in base64.
        proof: ByteString,
    }
}
