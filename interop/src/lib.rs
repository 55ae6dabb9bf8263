//! Harness for the tests in `tests/`: starts servers (Skua, or the Java name server and broker) and
//! runs official clients against them.
//!
//! The servers are separate processes. Only the codecs of Skua's protocol are linked in, for the
//! differential test. With `SKUA_INTEROP_SERVER=java` the same tests run against the Java server,
//! which shows whether the tests themselves are right.
//!
//! - [`Scene`]: the folder of one test. If the test fails, its logs are printed and the folder is
//!   kept.
//! - [`Cluster`], [`Namesrv`], [`Broker`]: servers, which are killed when the value is dropped.
//! - [`ControlledCluster`]: controllers and their brokers, with faults of the master.
//! - [`Driver`]: an official client in its own process, which reads commands (`java/driver`, `go`).
//! - [`RawClient`]: a producer, consumer and operator without an official client.
//! - [`S3Server`]: a real S3 server. [`tiered`] has the steps that tests of object stores share.
//! - [`Relay`]: a connection that can be stalled, cut and delayed.
//! - [`Prometheus`]: a real Prometheus with the shipped alert rules.
//! - [`Net`], [`Node`]: a network namespace for each server.
//! - [`Admin`]: Java's mqadmin, with many commands in one JVM, or Skua's.
//! - [`golden`]: command lines for both mqadmins, and the comparison of their output.
//! - [`Ledger`]: clients that send and receive every kind of message, and count what is lost.
//! - [`lab`]: a real Kubernetes and a real Docker engine.
//! - [`check`]: compares sent messages with received messages.
//! - [`differential`]: compares the answers of both servers to one corpus of requests.

mod admin;
pub mod check;
mod controlled;
mod controllers;
pub mod differential;
mod driver;
mod event;
mod files;
pub mod golden;
pub mod lab;
mod ledger;
mod net;
mod ports;
mod process;
mod prometheus;
mod raw_client;
mod relay;
mod s3;
mod scene;
mod server;
pub mod tiered;
mod unavailable;
mod volume;
mod wait;
pub mod wire;

pub use admin::{Admin, CommandOutput};
pub use controlled::{ControlledCluster, Fault};
pub use controllers::Controllers;
pub use driver::{Client, Driver, Encoding};
pub use event::Event;
pub use files::{cargo, grpc_drivers, quickstart_classpath, skua_binary, use_binary};
pub use ledger::{Account, Clients, Ledger, Traffic};
pub use net::{Host, Net, Node};
pub use ports::free as free_port;
pub use process::{Process, command as child_command};
pub use prometheus::Prometheus;
pub use raw_client::{Answer, RawClient, Stored};
pub use relay::Relay;
pub use s3::S3Server;
pub use scene::{Scene, cluster_key_line};
pub use server::{
    Broker, Cluster, Kind, Namesrv, Proxy, Tuning, grpc_of, java_store_bench, log_files, mqadmin,
    mqadmin_writing, skua,
};
pub use unavailable::unavailable;
pub use volume::Volume;
pub use wait::wait_until;
