//! Cargo builds the `build-dependencies` of a crate only if it has this file.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
