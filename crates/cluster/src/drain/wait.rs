//! The things that a drain waits for, and those that an operator lets it leave behind.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use crate::failure::AdminError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BlockerKind {
    /// A server has not told a fact, or has not made a change.
    Unknown,
    /// A topic cannot be closed yet, or its successor cannot be read yet.
    Topic,
    Users,
    /// Clients of the broker's own gRPC port, which know no other broker.
    GrpcClients,
    Lag,
    Pops,
    Delayed,
    Timers,
    Transactions,
    /// Messages of a topic that no group reads.
    Unread,
    DeadLetters,
    /// Messages of a compacted topic, or older parts of a static topic.
    Kept,
    /// Clients can still have an old route.
    Clients,
}

/// The kinds that `--leave` accepts.
const LEAVE_OPTION_VALUES: [(&str, BlockerKind); 8] = [
    ("dead-letters", BlockerKind::DeadLetters),
    ("unread", BlockerKind::Unread),
    ("delayed", BlockerKind::Delayed),
    ("timers", BlockerKind::Timers),
    ("transactions", BlockerKind::Transactions),
    ("pops", BlockerKind::Pops),
    ("users", BlockerKind::Users),
    ("grpc-clients", BlockerKind::GrpcClients),
];

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainBlocker {
    pub kind: BlockerKind,
    pub text: String,
    /// The number of messages. For pops and transactions there may be fewer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// When the last of these messages is due, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_due: Option<i64>,
    /// The wait does not end unless somebody acts.
    pub needs_action: bool,
    /// Producers can still send to the topic, because only `brokerPermission` closes it.
    #[serde(skip)]
    pub(super) is_of_system_topic: bool,
}

impl DrainBlocker {
    pub(super) fn new(kind: BlockerKind, text: impl Into<String>) -> Self {
        Self {
            kind,
            text: text.into(),
            count: None,
            topic: None,
            group: None,
            last_due: None,
            needs_action: matches!(
                kind,
                BlockerKind::Unread | BlockerKind::DeadLetters | BlockerKind::Kept
            ),
            is_of_system_topic: false,
        }
    }

    pub(super) fn counted(kind: BlockerKind, count: i64, text: impl Into<String>) -> Self {
        Self { count: Some(count), ..Self::new(kind, text) }
    }

    pub(super) fn unknown(failure: &AdminError) -> Self {
        Self::new(BlockerKind::Unknown, failure.plain())
    }

    pub(super) fn in_topic(self, topic: &str) -> Self {
        Self { topic: Some(topic.to_owned()), ..self }
    }

    /// Whether messages are known to wait.
    pub(super) fn has_messages(&self) -> bool {
        use BlockerKind::{Clients, GrpcClients, Topic, Unknown, Users};
        !matches!(self.kind, Unknown | Topic | Users | GrpcClients | Clients)
    }

    /// The value of `--leave` that ends this wait.
    pub fn way_out(&self) -> Option<IgnoredBacklog> {
        let of_kind = LEAVE_OPTION_VALUES.iter().any(|(_, kind)| *kind == self.kind);
        let of_topic =
            self.topic.clone().filter(|_| self.has_messages()).map(IgnoredBacklog::Topic);
        let of_group = self.group.clone().map(IgnoredBacklog::Group);
        of_kind.then_some(IgnoredBacklog::Kind(self.kind)).or(of_group).or(of_topic)
    }

    pub(super) fn is_left(&self, leave: &[IgnoredBacklog]) -> bool {
        leave.iter().any(|leave| match leave {
            IgnoredBacklog::Kind(kind) => self.kind == *kind,
            IgnoredBacklog::Group(name) => self.group.as_ref() == Some(name),
            IgnoredBacklog::Topic(name) => self.has_messages() && self.topic.as_ref() == Some(name),
        })
    }
}

/// Messages that stay behind when the broker is switched off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IgnoredBacklog {
    Kind(BlockerKind),
    Group(String),
    Topic(String),
}

impl FromStr for IgnoredBacklog {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let kind = LEAVE_OPTION_VALUES.iter().find(|(name, _)| *name == text);
        match (text.split_once(':'), kind) {
            (Some(("group", name)), _) => Ok(Self::Group(name.to_owned())),
            (Some(("topic", name)), _) => Ok(Self::Topic(name.to_owned())),
            (_, Some((_, kind))) => Ok(Self::Kind(*kind)),
            _ => Err(format!(
                "not group:NAME, topic:NAME or one of {}",
                LEAVE_OPTION_VALUES.map(|(name, _)| name).join(", ")
            )),
        }
    }
}

impl fmt::Display for IgnoredBacklog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(f, "group:{name}"),
            Self::Topic(name) => write!(f, "topic:{name}"),
            Self::Kind(own) => {
                let found = LEAVE_OPTION_VALUES.iter().find(|(_, kind)| kind == own);
                f.write_str(found.map_or("", |(name, _)| name))
            }
        }
    }
}
