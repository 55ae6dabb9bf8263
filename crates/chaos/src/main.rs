//! Random faults on real processes.

fn main() {}
