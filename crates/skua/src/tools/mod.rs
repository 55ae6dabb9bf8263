//! The commands that work on this machine's files or on the command line itself.

pub mod backup;
pub mod bundle;
pub mod completion;
pub mod generate;
pub mod load_balancer;
pub mod prepare;
