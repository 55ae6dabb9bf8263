//! The JSON files in the store's `config/` folder.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use skua_protocol::json::JsonError;
use skua_protocol::sync::lock;
use skua_store::{ConfigFiles, DiskError};

/// A file could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write config/{name}: {source}")]
pub struct SaveError {
    name: &'static str,
    source: DiskError,
}

impl SaveError {
    pub(crate) fn new(name: &'static str, source: DiskError) -> Self {
        Self { name, source }
    }
}

/// A file and its backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot read config/{name}: {source}")]
    Io { name: &'static str, source: DiskError },
    #[error("config/{name} is broken, and so is its backup: {source}")]
    Json { name: &'static str, source: JsonError },
}

/// Files that are broken at a start, but whose tables the log may have.
#[derive(Clone, Default)]
pub(crate) struct CorruptConfigFiles(Arc<Mutex<Vec<(&'static str, JsonError)>>>);

impl CorruptConfigFiles {
    /// Empties the files if the tables are from the log, so that they are written again, and returns
    /// their names. Otherwise returns the first error.
    pub(crate) fn settle(
        self,
        is_from_log: bool,
        file: impl Fn(&'static str) -> ConfigFile,
    ) -> Result<Vec<&'static str>, LoadError> {
        let broken = std::mem::take(&mut *lock(&self.0));
        let names = broken.iter().map(|(name, _)| *name).collect();
        for (name, source) in broken {
            if !is_from_log {
                return Err(LoadError::Json { name, source });
            }
            // On a full disk the next start finds the same.
            let is_emptied = file(name).save(|| b"{}".to_vec()).is_ok();
            skua_coverage::warn!(name, is_emptied, error = %source, "broken file, the commit log is used");
        }
        Ok(names)
    }
}

/// The file of one table. It is always written as a whole.
pub(crate) struct ConfigFile {
    files: ConfigFiles,
    name: &'static str,
    private: bool,
    broken: Option<CorruptConfigFiles>,
    asked: AtomicU64,
    /// How many calls of [`save`](ConfigFile::save) the file on disk includes.
    written: Mutex<u64>,
    turn: Mutex<()>,
}

impl ConfigFile {
    pub(crate) fn new(files: ConfigFiles, name: &'static str) -> Self {
        Self {
            files,
            name,
            private: false,
            broken: None,
            asked: AtomicU64::new(0),
            written: Mutex::new(0),
            turn: Mutex::default(),
        }
    }

    /// Makes the file readable only for its owner, because it has secrets.
    pub(crate) fn private(self) -> Self {
        Self { private: true, ..self }
    }

    /// If the file and its backup are broken, they count as missing, and `broken` is told.
    pub(crate) fn tolerating(self, broken: Option<&CorruptConfigFiles>) -> Self {
        Self { broken: broken.cloned(), ..self }
    }

    /// Makes the next [`export`](Self::export) write the file.
    pub(crate) fn note_change(&self) {
        self.asked.fetch_add(1, Ordering::SeqCst);
    }

    /// Saves the table if the file lacks a change.
    pub(crate) fn export(&self, content: impl FnOnce() -> Vec<u8>) -> Result<(), SaveError> {
        let is_current = *lock(&self.written) >= self.asked.load(Ordering::SeqCst);
        if is_current { Ok(()) } else { self.save(content) }
    }

    /// The file's content, or the backup's content if the file is broken (Java:
    /// `ConfigManager.load`). `None` if neither exists.
    pub(crate) fn load<T>(
        &self,
        parse: impl Fn(&[u8]) -> Result<T, JsonError>,
    ) -> Result<Option<T>, LoadError> {
        let name = self.name;
        let io = |source| LoadError::Io { name, source };
        let Some(content) = self.files.read(name).map_err(io)? else { return Ok(None) };
        let source = match parse(&content) {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let backup = self.files.read_backup(name).map_err(io)?;
        match backup.and_then(|content| parse(&content).ok()) {
            Some(value) => {
                skua_coverage::warn!(name, error = %source, "broken file, its backup is used");
                Ok(Some(value))
            }
            None => {
                let Some(broken) = &self.broken else {
                    return Err(LoadError::Json { name, source });
                };
                lock(&broken.0).push((name, source));
                self.note_change();
                Ok(None)
            }
        }
    }

    /// A caller that makes its content before [`save`](Self::save) must hold this from then on.
    /// Otherwise the older content of another caller could count as its own.
    pub(crate) fn take_turn(&self) -> MutexGuard<'_, ()> {
        lock(&self.turn)
    }

    /// Returns when the file has content that was created after this call began. If several threads
    /// call this at the same time, one write serves them all.
    pub(crate) fn save(&self, content: impl FnOnce() -> Vec<u8>) -> Result<(), SaveError> {
        let mine = self.asked.fetch_add(1, Ordering::SeqCst) + 1;
        let mut written = lock(&self.written);
        if *written >= mine {
            return Ok(());
        }
        let with = self.asked.load(Ordering::SeqCst);
        let write = if self.private { ConfigFiles::write_private } else { ConfigFiles::write };
        write(&self.files, self.name, &content())
            .map_err(|source| SaveError { name: self.name, source })?;
        *written = with;
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {

    use skua_protocol::json;

    use super::*;

    /// A folder on a simulated disk.
    pub(crate) fn memory_files() -> ConfigFiles {
        let disk = Arc::new(skua_store::disk::SimDisk::new(1));
        ConfigFiles::new(disk, "/config".into(), Arc::new(|| Ok(())))
    }

    fn number(content: &[u8]) -> Result<u32, JsonError> {
        json::from_trusted(content)
    }

    #[test]
    fn a_saved_file_reads_back() {
        let file = ConfigFile::new(memory_files(), "a.json");
        assert_eq!(file.load(number).expect("nothing there"), None);
        file.save(|| b"1".to_vec()).expect("memory");
        file.save(|| b"2".to_vec()).expect("memory");
        assert_eq!(file.load(number).expect("a number"), Some(2));
    }

    #[test]
    fn a_broken_file_gives_way_to_its_backup() {
        let file = ConfigFile::new(memory_files(), "a.json");
        file.save(|| b"broken".to_vec()).expect("memory");
        assert!(file.load(number).is_err());
        file.save(|| b"2".to_vec()).expect("memory");
        file.save(|| b"broken".to_vec()).expect("memory");
        assert_eq!(file.load(number).expect("the backup"), Some(2));
    }
}
