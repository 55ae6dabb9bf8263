//! Deletes old files: expired ones at configured hours or when the disk fills up, and any old file
//! when the disk is nearly full (Java: `CleanCommitLogService`).
//!
//! `decide.rs` decides and has no side effects. `run.rs` deletes on the files thread, one file at a
//! time, and checks the disk before each. The oldest file is deleted first, and only if all its
//! records have durable queue entries, so never the active file. A reader that has a file open can
//! continue to read it; the space is free afterwards. Java's settings for files in use
//! (`redeleteHangedFileInterval`, `destroyMapedFileIntervalForcibly`) are therefore not needed.

mod decide;
mod forecast;
mod run;

pub use decide::RetentionRules;
pub(crate) use run::Retention;
pub use run::{DiskUse, NeededFrom};

#[cfg(test)]
mod tests;
