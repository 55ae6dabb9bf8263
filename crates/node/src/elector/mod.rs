//! The two ways in which brokers find out who is master without an operator.

pub(crate) mod controller;
pub(crate) mod raft;
