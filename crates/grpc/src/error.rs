//! Errors of calls. Clients get the code and the text in the `Status` of the answer. The gRPC call itself
//! succeeds.

use skua_protocol::{Command, ResponseCode};

use crate::brokers::DENIED_FIELD;
use crate::proto::{Code, Status};

/// The reason why a call was not served, for the `Status` of its answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct GrpcError {
    pub code: Code,
    pub message: String,
}

impl GrpcError {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The error for an answer of a broker that cannot be read or used.
    pub(crate) fn internal(cause: impl ToString) -> Self {
        Self::new(Code::InternalServerError, cause.to_string())
    }

    /// Returns the client's error for the broker's answer, or `Ok` if the request was served.
    pub fn check(answer: &Command) -> Result<(), Self> {
        match code_of(answer.code) {
            Code::Ok => Ok(()),
            _ if answer.fields.get(DENIED_FIELD).is_some() => {
                Err(Self::new(Code::Unauthorized, remark(answer)))
            }
            code => Err(Self::new(code, remark(answer))),
        }
    }
}

fn remark(answer: &Command) -> String {
    match &answer.remark {
        Some(remark) if !remark.is_empty() => remark.to_string(),
        _ => ResponseCode::from_i32(answer.code)
            .map_or_else(|| format!("response code {}", answer.code), |code| code.to_string()),
    }
}

/// The gRPC code of a response code.
pub(crate) fn code_of(code: i32) -> Code {
    use ResponseCode as R;
    let Some(code) = ResponseCode::from_i32(code) else { return Code::InternalServerError };
    match code {
        R::Success => Code::Ok,
        R::SystemBusy | R::PollingFull | R::FlowControl => Code::TooManyRequests,
        R::RequestCodeNotSupported => Code::NotImplemented,
        R::FlushDiskTimeout => Code::MasterPersistenceTimeout,
        R::SlaveNotAvailable => Code::HaNotAvailable,
        R::FlushSlaveTimeout => Code::SlavePersistenceTimeout,
        R::InvalidParameter | R::MessageIllegal | R::IllegalOperation => Code::BadRequest,
        R::NoPermission => Code::Forbidden,
        R::TopicNotExist => Code::TopicNotFound,
        R::SubscriptionGroupNotExist => Code::ConsumerGroupNotFound,
        R::SubscriptionParseFailed => Code::IllegalFilterExpression,
        R::PullNotFound | R::PullRetryImmediately | R::PollingTimeout | R::NoMessage => {
            Code::MessageNotFound
        }
        R::PullOffsetMoved => Code::IllegalOffset,
        R::QueryNotFound => Code::OffsetNotFound,
        R::ConsumeMsgTimeout => Code::ProxyTimeout,
        R::LmqQuotaExceeded => Code::LiteTopicQuotaExceeded,
        R::LiteSubscriptionQuotaExceeded => Code::LiteSubscriptionQuotaExceeded,
        _ => Code::InternalServerError,
    }
}

impl From<GrpcError> for Status {
    fn from(refusal: GrpcError) -> Self {
        Self { code: refusal.code as i32, message: refusal.message }
    }
}

/// The `Status` of a call that was served.
pub(crate) fn ok() -> Status {
    Status { code: Code::Ok as i32, message: "OK".to_owned() }
}

/// The status of a call with these entries. It has the reason, too, because clients show only this text.
pub(crate) fn of_all<'a>(mut entries: impl Iterator<Item = &'a Status>) -> Status {
    let Some(first) = entries.next() else { return ok() };
    let several = Code::MultipleResults;
    match entries.all(|entry| entry.code == first.code) {
        true if first.code() == Code::Ok => ok(),
        // Java: the text is the name of the code, and programs look for it.
        true => Status {
            code: first.code,
            message: format!("{}: {}", first.code().as_str_name(), first.message),
        },
        false => Status { code: several as i32, message: several.as_str_name().to_owned() },
    }
}
