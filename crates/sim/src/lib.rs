//! Simulates whole clusters with their clients, network, disks and faults, in one thread. A seed
//! decides everything that happens.
//!
//! [`plan`] makes the configuration, the clients and the faults of a run from its seed. [`run`]
//! carries the plan out in a [`world`]. Each [`machine`] runs the product's own broker, controller,
//! proxy or name server on a simulated `runtime`. Models of the official clients ([`client`]) use them,
//! while `faults` happen and an `operator` works. [`skua_checker`] judges the [`history`]. The same seed
//! gives the same history, byte by byte. `tests/sim/seeds.rs` has the commands.
//!
//! [`planted`] lists mistakes that the simulation must find. When you add a new kind of check, add such
//! a mistake, too. [`drain`] runs `skua cluster drain` to its end, and [`tiered`] checks the backup.
//!
//! A [`scenario`] is a history that is written by hand. The tests in `tests/sim/directed/` use it.

pub mod bucket;
pub mod client;
mod cluster;
mod damage;
mod disk;
pub mod drain;
mod faults;
pub mod grpc;
pub mod history;
mod last_copy;
mod logs;
pub mod machine;
pub mod network;
mod operator;
pub mod plan;
pub mod planted;
mod process;
mod retention;
pub mod run;
mod runtime;
pub mod scenario;
mod servers;
pub mod shrink;
mod threads;
pub mod tiered;
pub mod wire;
pub mod world;
