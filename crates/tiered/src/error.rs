//! The errors of this crate.

use skua_store::{DiskError, OpenError, ReadError, ReplicateError};

/// Why the object store cannot be used. Objects are named by their paths below the URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TieredError {
    #[error("the object {0} is missing")]
    Missing(String),
    #[error("the object {0} is damaged")]
    Damaged(String),
    #[error("the object {0} is archived, and cannot be read")]
    Archived(String),
    #[error(
        "the object {path} has format {format}, which this version of Skua cannot read. Use \
         the version that has written it, or give tieredStoreUrl a new prefix"
    )]
    Format { path: String, format: u8 },
    #[error("the objects that end at physical offset {0} are missing")]
    Gap(u64),
    /// The server has answered, and another attempt would get the same answer.
    #[error("the object store refuses to {0}")]
    Refused(String),
    #[error("the object store fails to {0}")]
    Failed(String),
    /// This store may serve nobody, because its folder belongs to another one.
    #[error("{0}")]
    Fenced(String),
    #[error("{0}")]
    Other(String),
}

impl TieredError {
    /// Whether the server works, but an object is missing, damaged or archived.
    pub(crate) fn is_of_object(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged(_) | Self::Archived(_) | Self::Gap(_))
    }
}

macro_rules! from_store {
    ($($error:ty),+) => {$(
        impl From<$error> for TieredError {
            fn from(error: $error) -> Self {
                Self::Other(error.to_string())
            }
        }
    )+};
}

from_store!(DiskError, OpenError, ReadError, ReplicateError);

/// Turns a missing, damaged or archived object into `None`.
pub(crate) fn intact<T>(fetched: Result<T>) -> Result<Option<T>> {
    match fetched {
        Err(error) if error.is_of_object() => Ok(None),
        fetched => fetched.map(Some),
    }
}

pub(crate) type Result<T> = std::result::Result<T, TieredError>;
