//! What all tools know of a broker: its software, its state, and the tables of a master.

mod master;
mod software;
mod state;

pub(crate) use master::{BrokerMetadata, BrokerTables, RegisteredBrokers};
pub(crate) use software::{Software, Version, parse_version};
pub(crate) use state::{BrokerState, ClockSkew, PERM_READ_WRITE};
