//! The errors of requests, with their response codes. No other file has response codes for errors.
//!
//! Where Java has a text, this has the same one, because clients and tools show the texts and some
//! compare them.

use skua_config::ConfigError;
use skua_protocol::body::RegisterBodyError;
use skua_protocol::header::DecodeFieldsError;
use skua_protocol::json::JsonError;
use skua_protocol::{Command, ResponseCode};

use crate::memory::{QuotaExceeded, ResponseTooLong};

#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{}", skua_protocol::request_code::ServerKind::NameServer.refusal_of(*.0))]
    NotSupported(i32),
    #[error(transparent)]
    Header(#[from] DecodeFieldsError),
    #[error("Failed to decode {what}: {error}")]
    Body { what: &'static str, error: JsonError },
    #[error("Failed to decode RegisterBrokerBody: {0}")]
    RegisterBody(#[from] RegisterBodyError),
    #[error(
        "the body is too large ({cause}); the name server has {limit} bytes of memory for a body; \
         send fewer topics, or give the name server more memory (memoryLimitMiB)"
    )]
    BodyTooLarge { cause: String, limit: usize },
    #[error(transparent)]
    Full(#[from] QuotaExceeded),
    #[error(transparent)]
    AnswerTooLong(#[from] ResponseTooLong),
    #[error("crc32 not match")]
    BodyChecksum,
    #[error("register broker failed")]
    Unregistrable,
    #[error("name server not ready")]
    NotReady,
    #[error(
        "No topic route info in name server for the topic: {0}\nSee https://rocketmq.apache.org/docs/bestPractice/06FAQ for further details."
    )]
    TopicNotExist(String),
    #[error("No config item, Namespace: {namespace} Key: {key}")]
    NoKvKey { namespace: String, key: String },
    #[error("No config item, Namespace: {0}")]
    NoKvNamespace(String),
    #[error("disable")]
    ListDisabled,
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot write {path}: {error}")]
    Write { path: String, error: std::io::Error },
}

impl RequestError {
    /// The error for a body that could not be read with `limit` bytes of memory.
    pub(crate) fn of_body(what: &'static str, error: JsonError, limit: usize) -> Self {
        match error {
            JsonError::TooLarge { .. } => Self::BodyTooLarge { cause: error.to_string(), limit },
            error => Self::Body { what, error },
        }
    }

    fn code(&self) -> ResponseCode {
        match self {
            Self::NotSupported(_) => ResponseCode::RequestCodeNotSupported,
            Self::TopicNotExist(_) => ResponseCode::TopicNotExist,
            Self::NoKvKey { .. } | Self::NoKvNamespace(_) => ResponseCode::QueryNotFound,
            Self::Config(error) if error.is_forbidden() => ResponseCode::NoPermission,
            Self::Header(_)
            | Self::Body { .. }
            | Self::RegisterBody(_)
            | Self::BodyTooLarge { .. }
            | Self::Full(_)
            | Self::AnswerTooLong(_)
            | Self::BodyChecksum
            | Self::Unregistrable
            | Self::NotReady
            | Self::ListDisabled
            | Self::Config(_)
            | Self::Write { .. } => ResponseCode::SystemError,
        }
    }

    pub(crate) fn answer(&self) -> Command {
        Command::error(self.code(), self.to_string())
    }
}
