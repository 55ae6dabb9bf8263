//! Receipt handles and transaction ids. Clients keep these texts and send them back.
//!
//! Each text has everything that a later call needs. So another broker process can serve that call,
//! for example after a restart.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use skua_protocol::names::RETRY_PREFIX;

use crate::error::GrpcError;
use crate::proto::Code;

/// The receipt of a popped message, in the format of Java's proxy:
/// `start popTime invisibleTime reviveQueue kind broker queue offset commitLogOffset`.
///
/// The first eight parts are the receipt that the broker knows. Handles of Java's and of this proxy
/// are interchangeable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReceiptHandle {
    /// First offset of the check point.
    pub start: i64,
    pub pop_time: i64,
    pub invisible_ms: i64,
    pub revive_queue: i32,
    /// `0`: the message lies in its topic. `1`, `2`: in the retry topic of the first or second form.
    pub kind: char,
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
    /// Physical offset, with which a message goes to the dead letters.
    pub physical_offset: Option<i64>,
}

impl ReceiptHandle {
    pub(crate) fn parse(text: &str) -> Result<Self, GrpcError> {
        let refused = || {
            let shown: String = text.chars().take(200).collect();
            let accepted = "a receipt_handle of ReceiveMessage or ChangeInvisibleDuration";
            let message = format!("receipt handle `{shown}` cannot be read; accepted: {accepted}");
            GrpcError::new(Code::InvalidReceiptHandle, message)
        };
        let mut rest = text.split(' ');
        let parts = [(); 8].map(|()| rest.next().unwrap_or_default());
        let [start, pop_time, invisible, revive, kind, broker, queue, offset] = parts;
        let number = |part: &str| part.parse::<i64>().map_err(|_| refused());
        let queue_like = |part: &str| part.parse::<i32>().map_err(|_| refused());
        let kind = match kind {
            "0" => '0',
            "1" => '1',
            "2" => '2',
            _ => return Err(refused()),
        };
        Ok(Self {
            start: number(start)?,
            pop_time: number(pop_time)?,
            invisible_ms: number(invisible)?,
            revive_queue: queue_like(revive)?,
            kind,
            broker: broker.to_owned(),
            queue: queue_like(queue)?,
            offset: number(offset)?,
            // Java's local mode puts a zero before it after a change of the invisible time.
            physical_offset: rest.next_back().map(number).transpose()?,
        })
    }

    pub(crate) fn visible_at(&self) -> i64 {
        self.pop_time.saturating_add(self.invisible_ms)
    }

    /// The topic that the message was popped from: the one that clients name, or a retry topic.
    pub(crate) fn stored_topic(&self, topic: &str, group: &str) -> String {
        match self.kind {
            '1' => format!("{RETRY_PREFIX}{group}_{topic}"),
            '2' => format!("{RETRY_PREFIX}{group}+{topic}"),
            _ => topic.to_owned(),
        }
    }

    /// The receipt as the broker knows it.
    pub(crate) fn receipt(&self) -> String {
        let mut text = String::with_capacity(64 + self.broker.len());
        for number in [self.start, self.pop_time, self.invisible_ms, self.revive_queue.into()] {
            text.push_str(itoa::Buffer::new().format(number));
            text.push(' ');
        }
        text.extend([self.kind, ' ']);
        text.push_str(&self.broker);
        push_number(&mut text, self.queue.into());
        push_number(&mut text, self.offset);
        text
    }

    /// The handle as clients know it.
    pub(crate) fn text(&self) -> String {
        let mut text = self.receipt();
        if let Some(offset) = self.physical_offset {
            push_number(&mut text, offset);
        }
        text
    }
}

/// Each message and each acknowledgement has a handle, and `format!` would be several times slower.
fn push_number(text: &mut String, number: i64) {
    text.push(' ');
    text.push_str(itoa::Buffer::new().format(number));
}

impl fmt::Display for ReceiptHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}

/// The broker that a recall handle names (Java: `RecallMessageHandle`, `v1 topic broker time id` in base
/// 64).
pub(crate) fn broker_of_recall(handle: &str) -> Option<String> {
    let text = BASE64_URL_SAFE_NO_PAD.decode(handle.trim_end_matches('=')).ok()?;
    let text = String::from_utf8(text).ok()?;
    text.strip_prefix("v1 ")?.split(' ').nth(1).map(str::to_owned)
}

/// The id of a transaction: the message's id, and where the half message lies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionId {
    pub message_id: String,
    pub broker: String,
    pub queue_offset: i64,
    pub physical_offset: i64,
}

impl TransactionId {
    pub(crate) fn parse(text: &str) -> Result<Self, GrpcError> {
        // A message id may contain anything.
        let mut parts = text.rsplitn(4, ':');
        let mut found = || {
            let physical_offset = parts.next()?.parse().ok()?;
            let queue_offset = parts.next()?.parse().ok()?;
            let broker = parts.next()?.to_owned();
            let message_id = parts.next()?.to_owned();
            Some(Self { message_id, broker, queue_offset, physical_offset })
        };
        found().ok_or_else(|| {
            let shown: String = text.chars().take(200).collect();
            let message = if text.is_empty() {
                "transaction id cannot be empty".to_owned()
            } else {
                format!(
                    "transaction id `{shown}` is unknown; accepted: the transaction_id in the \
                     answer to SendMessage"
                )
            };
            GrpcError::new(Code::InvalidTransactionId, message)
        })
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { message_id, broker, queue_offset, physical_offset } = self;
        write!(f, "{message_id}:{broker}:{queue_offset}:{physical_offset}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handles_are_javas() {
        let text = "0 1797609063821 60000 6 1 broker-a 0 0 14213";
        let handle = ReceiptHandle::parse(text).expect("of Java's proxy");
        assert_eq!(handle.to_string(), text);
        assert_eq!(handle.stored_topic("T", "G"), "%RETRY%G_T");
        assert_eq!(handle.receipt(), "0 1797609063821 60000 6 1 broker-a 0 0");
        let changed =
            ReceiptHandle::parse("0 1797609060728 1000 4 0 broker-a 0 0 0 3024").expect("too");
        assert_eq!(changed.physical_offset, Some(3024));
        for wrong in ["abc", "", "0 x 1 2 0 b 0 0", "0 1 1 2 9 b 0 0"] {
            assert_eq!(ReceiptHandle::parse(wrong).unwrap_err().code, Code::InvalidReceiptHandle);
        }
    }

    #[test]
    fn a_transaction_id_says_where_the_half_message_is() {
        let (message_id, broker) = ("a:b".to_owned(), "broker-a".to_owned());
        let id = TransactionId { message_id, broker, queue_offset: 3, physical_offset: 4711 };
        assert_eq!(TransactionId::parse(&id.to_string()), Ok(id));
        for wrong in ["", "t", "a:b:c", "1:2", "a:1:2"] {
            assert!(TransactionId::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_recall_handle_names_its_broker() {
        // A Java broker adds padding.
        let handle = BASE64_URL_SAFE_NO_PAD.encode("v1 T broker-a 1797609063821 0100");
        assert_eq!(broker_of_recall(&format!("{handle}==")).as_deref(), Some("broker-a"));
        assert_eq!([broker_of_recall("x"), broker_of_recall("")], [None, None]);
    }
}
