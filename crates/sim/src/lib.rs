//! Simulates whole clusters with their clients, network, disks and faults, in one thread. A seed
//! decides everything that happens.
//!
//! [`plan`] makes the configuration, the clients and the faults of a run from its seed. [`run`]
//! carries the plan out in a [`world`]. Each [`machine`] runs the product's own broker, controller,
//! proxy or name server on a simulated `runtime`. Models of the official clients ([`client`]) use them, and
//! an `operator` causes faults. [`checker`] compares the [`history`] with what RocketMQ
//! promises. The same seed gives the same history, byte by byte.
//!
//! ```text
//! cargo test -p skua-sim                                    # some histories of each mode, and all other tests
//! SEED=7 cargo test -p skua-sim --test sim seeds::every -- --nocapture        # one history in full
//! SEED=7 LOG=debug cargo test -p skua-sim --test sim seeds::every -- --nocapture  # with the brokers' logs
//! SEEDS=1000000 FAILURES=20 cargo test --profile seeds -p skua-sim --test sim seeds:: # a long run
//! ```
//!
//! `every` runs single brokers. `tests/sim/seeds.rs` has the names of the other modes. Without such a
//! word, all modes run. If a seed fails, the test
//! searches for a smaller plan that still fails ([`shrink`]). With `FAILURES` greater than 1 it
//! only reports the failure. [`planted`] lists mistakes that the simulation must find. When you add
//! a new kind of check, add such a mistake, too.
//!
//! [`drain`] runs `skua cluster drain` under the same faults, and [`tiered`] adds an object store.
//!
//! A [`scenario`] is a history that is written by hand. The tests in `tests/sim/directed/` use it.

pub mod bucket;
pub mod checker;
pub mod client;
mod cluster;
pub mod drain;
pub mod grpc;
pub mod history;
pub mod machine;
pub mod network;
mod operator;
pub mod plan;
pub mod planted;
mod process;
pub mod run;
mod runtime;
pub mod scenario;
mod servers;
pub mod shrink;
mod threads;
pub mod tiered;
pub mod wire;
pub mod world;
