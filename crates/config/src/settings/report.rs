//! Errors and warnings about a configuration.

use crate::{EnvVariableError, NoEffectReason};

/// Why a role does not start, or why a change is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{place}: {key}={given} is not accepted; {key} takes {accepted}{}", syntax_hint(.given))]
    BadValue { place: String, key: String, given: String, accepted: String },
    #[error("{key} is not a configuration key{}", suggestion(.nearest.as_deref()))]
    UnknownKey { key: String, nearest: Option<String> },
    #[error(
        "{key} cannot be changed by request, because a wrong value could give somebody control of the \
         machine; change it in the configuration file and restart the server"
    )]
    FileOnly { key: String },
    #[error(
        "only a Super user can change {key} by request, because it changes the server's addresses, \
         ports or names; change it in the configuration file and restart the server, or set \
         guardedKeysByRequest=true there"
    )]
    Guarded { key: String },
    /// The text is Java's.
    #[error("Can not update config in black list.")]
    BlackListed,
    #[error(
        "{place}: {key} is not a configuration key; did you mean {meant}? Correct or remove the line, \
         because without {meant} this broker could start in the wrong role"
    )]
    MisspeltRole { place: String, key: String, meant: String },
    #[error(
        "{place}: {key} belongs to RocketMQ's tiered store, whose files Skua does not read. Consumers \
         would miss the messages that are only there. If nobody needs them, remove messageStorePlugIn \
         and the keys that begin with `tiered`. Skua's own object store needs one key, for example \
         tieredStoreUrl=s3://BUCKET/PREFIX or tieredStoreUrl=file:///FOLDER"
    )]
    TieredStore { place: String, key: String },
    #[error("{place}: {key} names {variable}")]
    Variable { place: String, key: String, variable: EnvVariableError },
    #[error("{place}: {key} asks for protection that this server would not give. {advice}")]
    Unprotected { place: String, key: String, advice: String },
    /// Values that are valid alone but not together.
    #[error("{0}")]
    Inconsistent(String),
}

impl ConfigError {
    /// True if the sender may not change the key, whatever the value is.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::FileOnly { .. } | Self::Guarded { .. } | Self::BlackListed)
    }
}

/// A warning for the author of a file. `place` is `file:line`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigWarning {
    #[error("{place}: {key} is not a configuration key{}", suggestion(.nearest.as_deref()))]
    Unknown { place: String, key: String, nearest: Option<String> },
    #[error("{place}: {key} has no effect here: it belongs to RocketMQ's {class}")]
    OtherComponent { place: String, key: String, class: &'static str },
    #[error(
        "{place}: {key} is read as {right}. RocketMQ ignores this spelling, so add the line {right}={value} before RocketMQ opens a store that Skua began"
    )]
    Misspelt { place: String, key: String, right: String, value: String },
    #[error("{place}: {key} is ignored, because {right} is given, too")]
    Shadowed { place: String, key: String, right: String },
    #[error("{place}: {key} is ignored, because it is given again further down")]
    Repeated { place: String, key: String },
    #[error("{place}: {key} has no effect: {reason}")]
    NoEffect { place: String, key: String, reason: NoEffectReason },
    #[error(
        "{place}: the value of {key} includes `{rest}` and the rest of the line; each key and each comment needs a line of its own"
    )]
    MissingLineBreak { place: String, key: String, rest: String },
    #[error("{place}: this looks like JSON, but the file must have key=value lines")]
    Json { place: String },
    #[error("{place}: {key} cannot be set, as in RocketMQ")]
    NotSettable { place: String, key: String },
    #[error("{key}={given} is read as {taken}: {reason}")]
    Overruled { key: &'static str, given: String, taken: String, reason: &'static str },
}

impl ConfigWarning {
    /// The key, if the warning only says that Skua does not need it. Nothing is wrong then.
    pub fn needless_key(&self) -> Option<&str> {
        match self {
            Self::NoEffect { key, reason: NoEffectReason::NotNeeded, .. } => Some(key),
            _ => None,
        }
    }
}

fn syntax_hint(value: &str) -> &'static str {
    if value.starts_with(['"', '\'']) {
        ". Write the value without quotes"
    } else if value.contains('#') {
        ". A comment needs a line of its own"
    } else {
        ""
    }
}

fn suggestion(nearest: Option<&str>) -> String {
    nearest.map_or_else(String::new, |nearest| format!("; did you mean {nearest}?"))
}
