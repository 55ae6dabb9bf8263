//! The two ways in which brokers find out who is master without an operator.

pub mod controller;
pub mod raft;
