//! The errors of all commands. Each prints as one line with the cause and the server's address.

use skua_protocol::ResponseCode;

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error("{0}")]
    Usage(#[from] UsageError),
    #[error("option -{option}: `{given}` is not {accepted}")]
    BadValue { option: &'static str, given: String, accepted: &'static str },
    #[error(
        "no name server address: give -n HOST:PORT[;HOST:PORT] or set the environment variable NAMESRV_ADDR"
    )]
    NoNameServer,
    /// No answer. `cause` contains the address.
    #[error("{cause}")]
    Call { addr: String, cause: String },
    #[error("CODE: {code}  DESC: {} {}: {addr}", one_line(.remark), .role.label())]
    Refused { code: i32, remark: String, role: ServerRole, addr: String },
    #[error("cannot read the answer of {addr} to {request}: {cause}")]
    Unreadable { addr: String, request: &'static str, cause: String },
    #[error("{0}")]
    Other(String),
    #[error("nothing was changed: {0}")]
    Unchanged(String),
    #[error("{path}: {cause}")]
    File { path: String, cause: std::io::Error },
    #[error("{path}:{line}: {cause}")]
    Setting { path: String, line: usize, cause: String },
    #[error("not available: {reason}")]
    NotServed { reason: &'static str },
    #[error("cannot write the answer: {0}")]
    Output(std::io::Error),
}

/// A mistake in a command line of mqadmin, in the words of Java's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    #[error("Unrecognized option: {0}")]
    Unknown(String),
    #[error("Ambiguous option: '{given}'  (could be: {})", .could_be.join(", "))]
    Ambiguous { given: String, could_be: Vec<&'static str> },
    #[error("Missing argument for option: {0}")]
    MissingValue(&'static str),
    #[error("Missing required option{}: {}", if .0.len() == 1 { "" } else { "s" }, .0.join(", "))]
    MissingRequired(Vec<String>),
    #[error(
        "The option '{given}' was specified but an option from this group has already been selected: '{before}'"
    )]
    AlreadySelected { given: &'static str, before: &'static str },
}

/// The kind of server that refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerRole {
    Broker,
    NameServer,
    Controller,
}

impl ServerRole {
    fn label(self) -> &'static str {
        match self {
            Self::Broker => "BROKER",
            Self::NameServer => "NAMESRV",
            Self::Controller => "CONTROLLER",
        }
    }
}

impl AdminError {
    pub fn other(text: impl Into<String>) -> Self {
        Self::Other(text.into())
    }

    pub fn bad_value(
        option: &'static str,
        given: impl Into<String>,
        accepted: &'static str,
    ) -> Self {
        Self::BadValue { option, given: given.into(), accepted }
    }

    pub fn missing(option: &str) -> Self {
        Self::Usage(UsageError::MissingRequired(vec![option.to_owned()]))
    }

    pub fn no_broker() -> Self {
        Self::other("no broker is registered with the name server")
    }

    /// The text without the form that mqadmin has to copy from Java.
    pub fn plain(&self) -> String {
        match self {
            Self::Refused { code, remark, addr, .. } => {
                format!("{addr} refuses: {} (code {code})", one_line(remark))
            }
            other => other.to_string(),
        }
    }

    /// Says that this failure came before the first change.
    pub fn unchanged(self) -> Self {
        match self {
            Self::Unchanged(_) | Self::Setting { .. } => self,
            other => Self::Unchanged(other.plain()),
        }
    }

    /// Adds the servers that have got a change before this failure stopped it.
    pub fn after(self, done: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let done = Vec::from_iter(done.into_iter().map(|name| name.as_ref().to_owned()));
        if done.is_empty() {
            return self;
        }
        Self::Other(format!("done only on {}: {}", done.join(","), self.plain()))
    }

    /// Whether a broker refused an account or a right. ACL 1.0 has no response code for this, only
    /// the text of an exception.
    pub fn is_denied(&self) -> bool {
        const ACL_EXCEPTION: &str = "org.apache.rocketmq.acl.common.AclException";
        self.is_code(ResponseCode::NoPermission)
            || matches!(self, Self::Refused { remark, .. } if remark.starts_with(ACL_EXCEPTION))
    }

    /// True if a server answered with `wanted`.
    pub fn is_code(&self, wanted: ResponseCode) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == wanted as i32)
    }

    /// 2 if the command line is wrong or asks for something that Skua does not have, else 1.
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Usage(_)
            | Self::BadValue { .. }
            | Self::NoNameServer
            | Self::Setting { .. }
            | Self::NotServed { .. } => 2,
            _ => 1,
        }
    }
}

pub const ACCOUNT_ADVICE: &str =
    "set SKUA_ACCESS_KEY and SKUA_SECRET_KEY to a user with enough rights, or use `skua context`";

/// The first line of a remark. Java adds links and stack traces in further lines.
fn one_line(remark: &str) -> &str {
    remark.lines().next().unwrap_or("").trim_end()
}
