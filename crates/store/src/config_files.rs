//! The JSON tables under `config/`. A write replaces the whole file and keeps the old content in
//! `.bak`.
//!
//! Many tables contain positions in the log: of consumers, delay levels, pops. After a crash, a
//! table must not point past the end of the log, so a write makes the log durable first.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use skua_protocol::sync::lock;

use crate::disk::{Disk, DiskResult};

/// Makes the whole log durable.
pub(crate) type FlushLogFn = Arc<dyn Fn() -> DiskResult<()> + Send + Sync>;

/// Reads and writes the files of `config/`. After a crash, a file has either the old content or the
/// new.
#[derive(Clone)]
pub struct ConfigFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    flush_log: FlushLogFn,
    /// Held during a write, because two writes would use the same temporary file.
    writing: Arc<Mutex<()>>,
}

impl std::fmt::Debug for ConfigFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConfigFiles").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl ConfigFiles {
    /// `flush_log` runs before each write.
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, flush_log: FlushLogFn) -> Self {
        Self { disk, dir, flush_log, writing: Arc::default() }
    }

    /// The same folder, for files that do not depend on the log. Their writes do not wait for it.
    pub fn without_log_flush(self) -> Self {
        Self { flush_log: Arc::new(|| Ok(())), ..self }
    }

    /// Returns the content of `name`, or of its backup if the file is missing or empty (Java:
    /// `ConfigManager.load`). `None` if neither has content.
    ///
    /// If the content cannot be parsed, try [`read_backup`](Self::read_backup).
    pub fn read(&self, name: &str) -> DiskResult<Option<Vec<u8>>> {
        match self.disk.read_whole(&self.dir.join(name))? {
            Some(content) if !content.is_empty() => Ok(Some(content)),
            _ => self.read_backup(name),
        }
    }

    /// Returns the content that `name` had before its last change.
    pub fn read_backup(&self, name: &str) -> DiskResult<Option<Vec<u8>>> {
        let content = self.disk.read_whole(&self.dir.join(format!("{name}.bak")))?;
        Ok(content.filter(|content| !content.is_empty()))
    }

    /// Replaces the content of `name`. The old content becomes the backup.
    pub fn write(&self, name: &str, content: &[u8]) -> DiskResult<()> {
        self.replace(name, |new| self.disk.write_whole(new, content))
    }

    /// Like [`write`](Self::write), for secrets: only the owner of the file can read it.
    pub fn write_private(&self, name: &str, content: &[u8]) -> DiskResult<()> {
        self.replace(name, |new| self.disk.write_private(new, content))
    }

    /// Appends lines to a file that only its owner can read, and makes them durable. A file that
    /// would get longer than `len_max` becomes the backup first. Calls for one file must not overlap.
    pub fn append_lines(&self, name: &str, lines: &[u8], len_max: u64) -> DiskResult<()> {
        let path = self.dir.join(name);
        match self.disk.open(&path) {
            Ok(file) if file.len() + (lines.len() as u64) < len_max => {
                // A crash may have left half a line.
                let (end, mut last) = (file.len(), [b'\n']);
                if end > 0 {
                    file.read_at(&mut last, end - 1)?;
                }
                let lines = [if last == [b'\n'] { &b""[..] } else { b"\n" }, lines].concat();
                file.set_len(end + lines.len() as u64)?;
                file.write_at(&lines, end)?;
                return file.sync();
            }
            Ok(_) => self.disk.rename(&path, &self.dir.join(format!("{name}.bak")))?,
            Err(cause) if cause.is_not_found() => {}
            Err(cause) => return Err(cause),
        }
        self.disk.write_private(&path, lines)?;
        self.disk.sync_dir(&self.dir)
    }

    /// The lines of [`append_lines`](Self::append_lines) that are still kept, the oldest first.
    pub fn read_lines(&self, name: &str) -> DiskResult<Vec<u8>> {
        let parts = [self.read_backup(name)?, self.disk.read_whole(&self.dir.join(name))?];
        Ok(parts.map(Option::unwrap_or_default).join(&b'\n'))
    }

    fn replace(&self, name: &str, write: impl FnOnce(&Path) -> DiskResult<()>) -> DiskResult<()> {
        // This comes first: `content` exists already, so it cannot depend on records that are
        // appended later.
        (self.flush_log)()?;
        let _writing = lock(&self.writing);
        let path = self.dir.join(name);
        let new = self.dir.join(format!("{name}.tmp"));
        write(&new)?;
        // A crash of Java leaves an empty file. Then keep the backup, which is more useful.
        if self.disk.read_whole(&path)?.is_some_and(|content| !content.is_empty()) {
            self.disk.rename(&path, &self.dir.join(format!("{name}.bak")))?;
        }
        self.disk.rename(&new, &path)?;
        self.disk.sync_dir(&self.dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{CrashKind, DiskFaults, SimDisk};

    fn files(disk: &SimDisk) -> ConfigFiles {
        ConfigFiles::new(
            Arc::new(disk.clone()),
            PathBuf::from("/store/config"),
            Arc::new(|| Ok(())),
        )
    }

    #[test]
    fn the_content_before_is_the_backup() {
        let disk = SimDisk::new(1);
        let files = files(&disk);
        assert_eq!(files.read("topics.json").expect("nothing fails"), None);
        files.write("topics.json", b"one").expect("nothing fails");
        files.write("topics.json", b"two").expect("nothing fails");
        assert_eq!(files.read("topics.json").expect("nothing fails"), Some(b"two".to_vec()));
        assert_eq!(files.read_backup("topics.json").expect("nothing fails"), Some(b"one".to_vec()));
    }

    #[test]
    fn a_missing_or_empty_file_is_read_from_its_backup_and_does_not_replace_it() {
        let disk = SimDisk::new(1);
        let files = files(&disk);
        let dir = Path::new("/store/config");
        disk.write_whole(&dir.join("a.json.bak"), b"good").expect("nothing fails");
        disk.write_whole(&dir.join("a.json"), b"").expect("nothing fails");
        assert_eq!(files.read("a.json").expect("nothing fails"), Some(b"good".to_vec()));
        files.write("a.json", b"new").expect("nothing fails");
        assert_eq!(files.read_backup("a.json").expect("nothing fails"), Some(b"good".to_vec()));
    }

    #[test]
    fn every_crash_leaves_the_old_content_or_the_new() {
        for seed in 0..400 {
            let disk = SimDisk::new(seed);
            files(&disk).write("a.json", b"zero").expect("nothing fails");
            files(&disk).write("a.json", b"old").expect("nothing fails");
            disk.set_faults(DiskFaults { crash_in: Some(seed % 8), ..DiskFaults::default() });
            let written = files(&disk).write("a.json", b"new").is_ok() && !disk.is_down();
            disk.reboot(if seed % 3 == 0 { CrashKind::Process } else { CrashKind::Power });
            let read = files(&disk).read("a.json").expect("nothing fails").expect("it is there");
            if written {
                assert_eq!(read, b"new", "seed {seed}");
            } else {
                assert!(read == b"old" || read == b"new", "seed {seed}: {read:?}");
            }
        }
    }
}
