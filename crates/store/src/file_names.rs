//! Names of files and folders that several parts of the store know.

use skua_coverage::PastBug;

/// The folder in the store's root with the checksums of the commit log.
pub(crate) const CHECKSUMS_FOLDER: &str = "checksums";
/// Name of a file in the store's root that exists while another store's log is being imported.
pub const IMPORT_MARKER_FILE: &str = "import-unfinished";

/// Returns the offset that a file's name says; `None` if the name is not 20 digits.
pub(crate) fn base_of(name: &str) -> Option<u64> {
    if name.len() == 20 && name.bytes().all(|byte| byte.is_ascii_digit()) {
        name.parse().ok()
    } else {
        None
    }
}

/// Returns true if the topic can be the name of a directory.
pub(crate) fn is_storable_topic(topic: &str) -> bool {
    !matches!(topic, "" | "." | "..") && !topic.bytes().any(|byte| matches!(byte, b'/' | 0))
}

/// Returns true if the topic's queues can have a directory. File systems take names of up to 255
/// bytes, but a record of the log can have a longer topic.
pub fn can_have_queues(topic: &str) -> bool {
    let fits = topic.len() <= skua_protocol::names::PREFIXED_TOPIC_LEN_MAX;
    (fits || PastBug::DeletionBlocksOthers.is_planted()) && is_storable_topic(topic)
}
