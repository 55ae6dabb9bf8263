//! All tools use this model of a broker. It has the software, the state, and the tables of a master.

mod master;
mod software;
mod state;

pub(crate) use master::{BrokerMetadata, BrokerTables, RegisteredBrokers};
pub(crate) use software::parse_version;
pub use software::{Software, Version, version_name};
pub(crate) use state::PERM_READ_WRITE;
pub use state::{BrokerState, ClockSkew};
