//! The audit log: `config/changes.log`, with one line of JSON for each administrative change.
//! `request/audit.rs` makes the entries. Name servers have such a log, too.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Condvar, Mutex};

use skua_acl::DenialCounts;
use skua_protocol::body::AuditEntry;
use skua_protocol::sync::{lock, lock_when};
use skua_protocol::{Millis, json};
use skua_store::ConfigFiles;
use skua_store::disk::DiskResult;

pub(crate) const AUDIT_LOG_FILE: &str = "changes.log";
/// Has the changes that need a right on the cluster once more, so that other users cannot push them out.
const CLUSTER_AUDIT_LOG_FILE: &str = "cluster-changes.log";
/// Has the refusals of access control, so that strangers cannot push changes out.
const REFUSALS_FILE: &str = "refusals.log";
/// At this length the file becomes the backup, and the older backup is deleted.
pub(crate) const FILE_LEN_MAX: u64 = 2 << 20;
/// Longer texts of an entry are cut.
const TEXT_LEN_MAX: usize = 2048;
/// Maximum number of entries of one write. They must fit into one file.
const ENTRIES_PER_WRITE_MAX: usize = 64;

pub struct AuditLog {
    files: ConfigFiles,
    /// Each entry with whether it belongs into [`CLUSTER_AUDIT_LOG_FILE`].
    unsaved: Mutex<Vec<(AuditEntry, bool)>>,
    /// Held while the files are written or read.
    saving: Mutex<()>,
    /// Hashes of the targets that are being changed.
    targets: Mutex<HashSet<u64>>,
    freed: Condvar,
}

/// Frees its targets when it is dropped.
pub(crate) struct AuditTargetGuard<'a>(&'a AuditLog, HashSet<u64>);

impl Drop for AuditTargetGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.targets).retain(|target| !self.1.contains(target));
        self.0.freed.notify_all();
    }
}

impl AuditLog {
    /// The target of the lines that repeat the entries in the server's log.
    pub const TRACING_TARGET: &str = module_path!();

    pub fn new(files: ConfigFiles) -> Self {
        let (unsaved, saving, targets, freed) = Default::default();
        Self { files, unsaved, saving, targets, freed }
    }

    /// Makes other changes of these targets wait, so that no user is named for another's change.
    pub(crate) fn lock_targets(&self, targets: &[impl Hash]) -> AuditTargetGuard<'_> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let wanted: HashSet<u64> = targets.iter().map(|target| hasher.hash_one(target)).collect();
        lock_when(&self.targets, &self.freed, |busy| busy.is_disjoint(&wanted)).extend(&wanted);
        AuditTargetGuard(self, wanted)
    }

    /// Adds an entry for the next [`save`](Self::save). Does not wait for the disk.
    pub fn add(&self, mut change: AuditEntry, is_of_cluster: bool) {
        escape(&mut change);
        let AuditEntry { user, address, action, target: name, old, new, .. } = &change;
        tracing::info!(action, name, user, address, old, new, "changed by request");
        lock(&self.unsaved).push((change, is_of_cluster));
    }

    pub(crate) fn has_unsaved(&self) -> bool {
        !lock(&self.unsaved).is_empty()
    }

    /// Writes the new entries. A failure is only logged, because the changes are made already and
    /// because operators must be able to delete topics on a full disk.
    pub fn save(&self) {
        let _saving = lock(&self.saving);
        let changes = std::mem::take(&mut *lock(&self.unsaved));
        for changes in changes.chunks(ENTRIES_PER_WRITE_MAX) {
            self.append(AUDIT_LOG_FILE, changes.iter().map(|(one, _)| one));
            let of_cluster = changes.iter().filter(|(_, is_of_cluster)| *is_of_cluster);
            self.append(CLUSTER_AUDIT_LOG_FILE, of_cluster.map(|(one, _)| one));
        }
    }

    /// Writes the new refusals.
    pub fn save_refusals(&self, denials: &DenialCounts, now: Millis) {
        let _saving = lock(&self.saving);
        let mut entries = denials.take_audited(now);
        entries.iter_mut().for_each(escape);
        entries.chunks(ENTRIES_PER_WRITE_MAX).for_each(|some| self.append(REFUSALS_FILE, some));
    }

    fn append<'a>(&self, file: &str, entries: impl IntoIterator<Item = &'a AuditEntry>) {
        let lines: String = entries.into_iter().map(|one| json::to_string(one) + "\n").collect();
        if !lines.is_empty()
            && let Err(error) = self.files.append_lines(file, lines.as_bytes(), FILE_LEN_MAX)
        {
            skua_coverage::error!(%error, "changes are missing in the audit log");
        }
    }

    /// The newest changes or refusals, the newest first. Leaves out lines that a crash has damaged.
    pub fn newest(&self, count: usize, refused: bool) -> DiskResult<Vec<AuditEntry>> {
        self.save();
        let _saving = lock(&self.saving);
        let (all, of_cluster) = if refused {
            (self.files.read_lines(REFUSALS_FILE)?, Vec::new())
        } else {
            (self.files.read_lines(AUDIT_LOG_FILE)?, self.files.read_lines(CLUSTER_AUDIT_LOG_FILE)?)
        };
        let is_end = |byte: &u8| *byte == b'\n';
        let known: HashSet<&[u8]> = all.rsplit(is_end).collect();
        let lines = all
            .rsplit(is_end)
            .chain(of_cluster.rsplit(is_end).filter(|line| !known.contains(line)));
        Ok(lines.filter_map(|line| json::from_slice(line).ok()).take(count).collect())
    }
}

fn escape(entry: &mut AuditEntry) {
    for text in [
        &mut entry.user,
        &mut entry.address,
        &mut entry.action,
        &mut entry.target,
        &mut entry.old,
        &mut entry.new,
    ] {
        *text = escaped(text);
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
