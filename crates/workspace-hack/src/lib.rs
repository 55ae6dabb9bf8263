//! This crate has no code. It only turns on features of libraries, as `cargo hakari` would.
//!
//! Cargo gives a library the features that the selected crates ask for. Without this crate,
//! `cargo test -p skua-broker` would ask for fewer features than `cargo test`, and so it would
//! compile the libraries and Skua's crates a second time. Only tests depend on this crate, through
//! `skua-seeds`.
