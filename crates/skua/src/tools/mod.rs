//! The commands that work on this machine's files or on the command line itself.

pub(crate) mod backup;
pub(crate) mod bundle;
pub(crate) mod completion;
pub(crate) mod generate;
pub(crate) mod load_balancer;
pub(crate) mod prepare;
