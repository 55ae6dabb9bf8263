//! Simulates whole brokers with their clients, disks and faults, in one thread. A seed decides
//! everything that happens.
//!
//! [`plan`] makes the configuration, the clients and the faults of a run from its seed. [`run`]
//! carries the plan out in a [`world`]: the broker's own code runs on a simulated disk
//! ([`machine`]), sometimes with a slave ([`pair`]) or in a group of three ([`group`]). It
//! registers at name servers ([`name_server`]), and models of the official clients ([`client`]) use
//! it. [`checker`] compares the [`history`] with what RocketMQ promises. The same seed gives the
//! same history, byte by byte.
//!
//! ```text
//! cargo test -p skua-sim                                    # 1,620 histories and all other tests
//! SEED=7 cargo test -p skua-sim --test sim seeds::every -- --nocapture        # one history in full
//! SEED=7 LOG=debug cargo test -p skua-sim --test sim seeds::every -- --nocapture  # with the brokers' logs
//! SEEDS=1000000 FAILURES=20 cargo test --release -p skua-sim --test sim seeds:: # a long run
//! ```
//!
//! `every` runs single brokers, `pair` a master with its slave, and `group` three brokers that
//! elect their master. Without one of these words, all three run. If a seed fails, the test
//! searches for a smaller plan that still fails ([`shrink`]). With `FAILURES` greater than 1 it
//! only reports the failure. [`planted`] lists mistakes that the simulation must find. When you add
//! a new kind of check, add such a mistake, too.

pub mod checker;
pub mod client;
pub mod cluster;
pub mod group;
pub mod history;
pub mod machine;
pub mod name_server;
pub mod pair;
pub mod plan;
pub mod planted;
pub mod run;
pub mod shrink;
pub mod wire;
pub mod world;
