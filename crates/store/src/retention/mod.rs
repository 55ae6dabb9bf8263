//! Deletes old files: expired ones at configured hours or when the disk fills up, and any old file
//! when the disk is nearly full (Java: `CleanCommitLogService`).
//!
//! `decide.rs` decides and has no side effects. `store/retention.rs` deletes on the files thread, one file at a
//! time, and checks the disk before each. The oldest file is deleted first, and only if all its
//! records have durable queue entries, so never the active file. A reader that has a file open can
//! continue to read it; the space is free afterwards. Java's settings for files in use
//! (`redeleteHangedFileInterval`, `destroyMapedFileIntervalForcibly`) are therefore not needed.
//!
//! A file stays while it has a message that waits for its delivery. The timer stores its messages
//! again (`timer/relocate.rs`). The broker says whether others wait (`ExpiryWatcher`).

pub(crate) mod decide;
pub(crate) mod forecast;

pub use decide::RetentionPolicy;

#[cfg(test)]
mod tests;
