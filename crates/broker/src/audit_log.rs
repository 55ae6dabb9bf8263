//! The audit log: `config/changes.log`, with one line of JSON for each administrative change.
//! `request/audit.rs` makes the entries.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Mutex, MutexGuard};

use skua_protocol::body::Change;
use skua_protocol::json;
use skua_protocol::sync::lock;
use skua_store::ConfigFiles;
use skua_store::disk::DiskResult;

pub const FILE: &str = "changes.log";
/// At this length the file becomes the backup, and the older backup is deleted.
pub const FILE_LEN_MAX: u64 = 2 << 20;
/// Longer texts of an entry are cut.
const TEXT_LEN_MAX: usize = 2048;
/// Most entries of one write. They must fit into one file.
const WRITTEN_MAX: usize = 64;

pub struct AuditLog {
    files: ConfigFiles,
    unsaved: Mutex<Vec<Change>>,
    /// Held while the files are written or read.
    saving: Mutex<()>,
    targets: [Mutex<()>; 32],
}

impl AuditLog {
    pub fn new(files: ConfigFiles) -> Self {
        let (unsaved, saving, targets) = Default::default();
        Self { files, unsaved, saving, targets }
    }

    /// Makes other changes of these targets wait, so that no user is named for another's change.
    pub fn lock_targets(&self, targets: &[impl Hash]) -> Vec<MutexGuard<'_, ()>> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let place = |target| hasher.hash_one(target) as usize % self.targets.len();
        // Everybody takes the locks in the same order.
        let places: BTreeSet<usize> = targets.iter().map(place).collect();
        places.into_iter().map(|place| lock(&self.targets[place])).collect()
    }

    /// Adds an entry for the next [`save`](Self::save). Does not wait for the disk.
    pub fn add(&self, mut change: Change) {
        for text in [&mut change.user, &mut change.target, &mut change.old, &mut change.new] {
            *text = escaped(text);
        }
        let Change { user, address, action, target: name, old, new, .. } = &change;
        tracing::info!(action, name, user, address, old, new, "changed by request");
        lock(&self.unsaved).push(change);
    }

    pub fn has_unsaved(&self) -> bool {
        !lock(&self.unsaved).is_empty()
    }

    /// Writes the new entries. A failure is only logged, because the changes are made already and
    /// because operators must be able to delete topics on a full disk.
    pub fn save(&self) {
        let _saving = lock(&self.saving);
        let changes = std::mem::take(&mut *lock(&self.unsaved));
        for changes in changes.chunks(WRITTEN_MAX) {
            let lines: String = changes.iter().map(|one| json::to_string(one) + "\n").collect();
            if let Err(error) = self.files.append_lines(FILE, lines.as_bytes(), FILE_LEN_MAX) {
                tracing::error!(%error, "changes are missing in the audit log");
            }
        }
    }

    /// The newest entries, the newest first. Leaves out lines that a crash has damaged.
    pub fn newest(&self, count: usize) -> DiskResult<Vec<Change>> {
        self.save();
        let _saving = lock(&self.saving);
        let content = self.files.read_lines(FILE)?;
        let lines = content.rsplit(|byte| *byte == b'\n');
        Ok(lines.filter_map(|line| json::from_slice(line).ok()).take(count).collect())
    }
}

/// `text` with a limited length and without characters that command a terminal or hide text.
fn escaped(text: &str) -> String {
    let mut shown = String::new();
    for letter in text.chars() {
        if shown.len() >= TEXT_LEN_MAX {
            shown.push('…');
            break;
        }
        match letter {
            '"' | '\'' => shown.push(letter),
            _ => shown.extend(letter.escape_debug()),
        }
    }
    shown
}
