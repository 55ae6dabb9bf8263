//! Pop consumption (200050 to 200056, 200151), and request modes (400 to 402).

use bytestring::ByteString;

use super::headers;

headers! {
    /// Java: `PopMessageRequestHeader`; the answer's body is messages.
    request PopMessage => PopMessageResponse {
        consumer_group: ByteString,
        topic: ByteString,
        /// -1 means any queue. Missing numbers are 0 in this header only, as in Java.
        #[serde(default)]
        queue_id: i32,
        #[serde(default)]
        max_msg_nums: i32,
        /// Milliseconds for which the messages stay invisible.
        #[serde(default)]
        invisible_time: i64,
        /// Milliseconds for which the broker may wait for messages.
        #[serde(default)]
        poll_time: i64,
        #[serde(default)]
        born_time: i64,
        /// Where a new group starts: 0 at the first message, 1 after the last one.
        #[serde(default)]
        init_mode: i32,
        exp_type: Option<ByteString>,
        exp: Option<ByteString>,
        order: Option<bool>,
        attempt_id: Option<ByteString>,
    }

    /// Java: `PopMessageResponseHeader`. The three texts are items of the form `retry queue
    /// values`, separated by `;` (Java: `ExtraInfoUtil`).
    response PopMessageResponse {
        pop_time: i64,
        invisible_time: i64,
        revive_qid: i32,
        rest_num: i64,
        start_offset_info: Option<ByteString>,
        msg_offset_info: Option<ByteString>,
        order_count_info: Option<ByteString>,
    }

    /// Java: `AckMessageRequestHeader`.
    request AckMessage => () {
        consumer_group: ByteString,
        topic: ByteString,
        queue_id: i32,
        extra_info: ByteString,
        offset: i64,
        lite_topic: Option<ByteString>,
    }

    /// The body is [`crate::body::BatchAckBody`].
    request BatchAckMessage => () {}

    /// Java: `PeekMessageRequestHeader`.
    request PeekMessage => PopMessageResponse {
        topic: ByteString,
        queue_id: i32,
        max_msg_nums: i32,
        consumer_group: ByteString,
    }

    /// Java: `ChangeInvisibleTimeRequestHeader`.
    request ChangeMessageInvisibleTime => ChangeMessageInvisibleTimeResponse {
        consumer_group: ByteString,
        topic: ByteString,
        queue_id: i32,
        extra_info: ByteString,
        offset: i64,
        invisible_time: i64,
        lite_topic: Option<ByteString>,
        suspend: Option<bool>,
        /// Only in Skua: answer `NO_MESSAGE` if the message is acknowledged or stored again. Without
        /// this field, such a message is delivered once more, as in RocketMQ.
        only_in_flight: Option<bool>,
        /// Only in Skua, together with `only_in_flight`: the receipt stays valid, so the request can be
        /// repeated. The new time then counts for all open messages of the receipt's check point.
        keep_receipt: Option<bool>,
    }

    /// Java: `ChangeInvisibleTimeResponseHeader`.
    response ChangeMessageInvisibleTimeResponse {
        pop_time: i64,
        invisible_time: i64,
        revive_qid: i32,
    }

    /// Only in Skua. The answer is `NO_MESSAGE` unless the message is still invisible under this receipt.
    /// A message can stay invisible for longer than its receipt says, because renewals keep the receipt.
    request CheckReceipt => () {
        consumer_group: ByteString,
        topic: ByteString,
        queue_id: i32,
        extra_info: ByteString,
        offset: i64,
        lite_topic: Option<ByteString>,
    }

    /// Java: `NotificationRequestHeader`.
    request Notification => NotificationResponse {
        consumer_group: ByteString,
        topic: ByteString,
        queue_id: i32,
        poll_time: i64,
        born_time: i64,
        order: Option<bool>,
        attempt_id: Option<ByteString>,
        exp_type: Option<ByteString>,
        exp: Option<ByteString>,
        /// Since RocketMQ 5.5.1: asks about the lite topics of `client_id`.
        is_lite_consumer: Option<bool>,
        client_id: Option<ByteString>,
    }

    /// Java: `NotificationResponseHeader`.
    response NotificationResponse {
        has_msg: bool,
        polling_full: Option<bool>,
    }

    /// Java: `PollingInfoRequestHeader`.
    request PollingInfo => PollingInfoResponse {
        consumer_group: ByteString,
        topic: ByteString,
        queue_id: i32,
    }

    response PollingInfoResponse {
        polling_num: i32,
    }

    request PopRollback => () {}

    /// The body is [`crate::body::QueryAssignmentBody`], the answer's
    /// [`crate::body::Assignments`].
    request QueryAssignment => () {}

    /// The body is [`crate::body::MessageRequestModeConfig`].
    request SetMessageRequestMode => () {}

    /// The answer's body is [`crate::body::MessageRequestModes`].
    request GetAllMessageRequestMode => () {}
}
