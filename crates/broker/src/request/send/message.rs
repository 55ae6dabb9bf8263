//! Properties of a message that change how the broker stores it.

use skua_protocol::names;
use skua_protocol::properties::{self, Properties, PropertiesEditor};

use super::waits;
use crate::error::RequestError;

/// A message's properties, and what they ask for.
#[derive(Default)]
pub(super) struct IncomingMessage<'a> {
    pub properties: Vec<u8>,
    pub unique_id: Option<&'a str>,
    pub delay_level: i32,
    pub waits: bool,
    pub half: bool,
    pub timer: bool,
    pub inner_num: bool,
    pub has_keys: bool,
    pub wants_reply: bool,
    /// The lite topic that the message goes to.
    pub lite_topic: Option<&'a str>,
    /// Chooses the queue, because each priority has its own.
    pub priority: Option<i32>,
}

/// Properties of half messages that only the broker may set.
const HALF_MESSAGE_PROPERTIES: [&str; 5] = [
    properties::TRANSACTION_ID,
    properties::TRANSACTION_CHECK_TIMES,
    properties::TRAN_PREPARED_QUEUE_OFFSET,
    properties::REAL_TOPIC,
    properties::REAL_QID,
];

/// Bytes reserved for the properties that the broker appends.
const RESERVED_PROPERTY_BYTES: usize = 128;

impl<'a> IncomingMessage<'a> {
    pub(crate) fn read(given: &'a str, dead_letter: bool) -> Result<Self, RequestError> {
        let mut message = Self {
            properties: Vec::with_capacity(given.len() + RESERVED_PROPERTY_BYTES),
            waits: true,
            ..Self::default()
        };
        let (mut reserved, mut has_level_or_group) = (false, false);
        for (name, value) in properties::pairs_of_text(given) {
            match name {
                properties::UNIQ_KEY => message.unique_id = Some(value),
                properties::KEYS => message.has_keys = !value.trim().is_empty(),
                properties::WAIT => message.waits = waits(Some(value)),
                properties::TRAN_MSG => message.half = value.eq_ignore_ascii_case("true"),
                properties::REPLY_TO_CLIENT => message.wants_reply = true,
                properties::INNER_NUM => message.inner_num = true,
                properties::LITE_TOPIC => message.lite_topic = Some(value),
                properties::PRIORITY => message.priority = value.parse().ok().filter(|n| *n >= 0),
                properties::SHARDING_KEY => has_level_or_group = true,
                properties::DELAY => {
                    has_level_or_group = true;
                    message.delay_level = value.parse().map_err(|_| RequestError::BadProperty {
                        name: "DELAY",
                        value: names::shown(value),
                    })?;
                }
                properties::TIMER_DELAY_SEC
                | properties::TIMER_DELAY_MS
                | properties::TIMER_DELIVER_MS => message.timer = true,
                properties::POP_CK
                | properties::TRANSACTION_ID
                | properties::TRANSACTION_CHECK_TIMES
                | properties::TRAN_PREPARED_QUEUE_OFFSET
                | properties::MSG_REGION
                | properties::TRACE_ON
                | properties::CLUSTER
                | properties::REAL_TOPIC
                | properties::REAL_QID => reserved = true,
                _ => {}
            }
        }
        let delayed_by_timer = message.timer && message.delay_level > 0;
        // Java: transactions, delayed and ordered messages have no priority.
        let is_other_type = message.half || message.timer || has_level_or_group || dead_letter;
        let loses_priority = message.priority.take_if(|_| is_other_type).is_some();
        if reserved || dead_letter || delayed_by_timer || loses_priority {
            message.rewrite(given, dead_letter);
        } else {
            message.properties.extend_from_slice(given.as_bytes());
        }
        Ok(message)
    }

    /// Removes properties that only the broker may set, and those that a delay level overrides.
    fn rewrite(&mut self, given: &str, dead_letter: bool) {
        let mut editor = PropertiesEditor::from(Properties::new(given));
        for name in
            [properties::POP_CK, properties::MSG_REGION, properties::TRACE_ON, properties::CLUSTER]
        {
            editor.remove(name);
        }
        if self.priority.is_none() {
            editor.remove(properties::PRIORITY);
        }
        if self.half {
            for name in HALF_MESSAGE_PROPERTIES {
                editor.remove(name);
            }
        }
        if dead_letter {
            // Java: -1 says that no delay follows.
            editor.set(properties::DELAY, "-1");
            self.delay_level = -1;
        }
        if self.delay_level > 0 {
            for name in [
                properties::TIMER_DELAY_SEC,
                properties::TIMER_DELAY_MS,
                properties::TIMER_DELIVER_MS,
                properties::REAL_TOPIC,
                properties::REAL_QID,
            ] {
                editor.remove(name);
            }
        }
        self.properties.extend_from_slice(editor.encode().as_bytes());
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        let text = String::from_utf8_lossy(&self.properties).into_owned();
        let mut editor = PropertiesEditor::from(Properties::new(&text));
        editor.set(name, value);
        self.properties = editor.encode().into_bytes();
    }

    #[inline]
    pub(crate) fn append(&mut self, name: &str, value: &str) {
        properties::append(&mut self.properties, name, value);
    }
}
