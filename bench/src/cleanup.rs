//! Removes stores with very many queues.

use std::path::{Path, PathBuf};
use std::{fs, thread};

/// A disk that is mounted with `discard` can take milliseconds for each file. Then one thread needs
/// half an hour for 200,000 queues.
const THREADS: usize = 64;

/// Removes the consume queues of all stores in `folder`. Errors are left to the removal of `folder`.
pub(crate) fn remove_queues(folder: &Path) {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let folders: Vec<PathBuf> = folders.map(|entry| entry.path()).collect();
    if !folder.ends_with("consumequeue") {
        return folders.iter().for_each(|folder| remove_queues(folder));
    }
    thread::scope(|scope| {
        for topics in folders.chunks(folders.len() / THREADS + 1) {
            scope.spawn(move || topics.iter().try_for_each(fs::remove_dir_all).ok());
        }
    });
}
