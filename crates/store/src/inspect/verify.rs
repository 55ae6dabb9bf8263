//! Checks every record, queue entry and index entry against the others.

mod checksums;
mod log;
mod queues;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::ControlFlow;
use std::path::PathBuf;

use serde_json::Value;
use skua_protocol::TopicQueue;
use skua_protocol::body::TopicConfigSerializeWrapper;

use super::{IndexFile, LogReader, QueueFiles, StoreDirectory};
use crate::checkpoint::Checkpoint;
use crate::disk::DiskResult;
use crate::error::OpenError;
use crate::index::key_hashes;
use crate::start_check::check_start;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// Something is wrong.
    Damage,
    /// Information; the next start handles it.
    Note,
}

/// A result of the check, with its position in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub path: PathBuf,
    pub position: u64,
    pub what: String,
}

/// The numbers of checked things and of findings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifySummary {
    pub records: u64,
    pub queue_entries: u64,
    pub index_entries: u64,
    pub tables: u64,
    pub damage: u64,
    pub notes: u64,
}

struct StoreVerifier<'a> {
    directory: &'a StoreDirectory,
    /// Topics in `topics.json`.
    topics: HashSet<String>,
    /// Queues that have no entries for existing records, with the queue offset and the physical
    /// offset of the first such record.
    lacking: BTreeMap<TopicQueue<String>, (u64, u64)>,
    tell: &'a mut dyn FnMut(Finding),
    done: VerifySummary,
    queues: BTreeMap<TopicQueue<String>, QueueScanState>,
    blocks: HashMap<(PathBuf, u64), Vec<u8>>,
    checkpoint: Checkpoint,
    was_closed: bool,
    /// Offset after the last whole record.
    log_end: u64,
}

/// State of a queue while the log is read.
struct QueueScanState {
    files: QueueFiles,
    /// Number of records that have a correct entry.
    matched: u64,
    /// For a batch queue: index of the next entry to compare with a record.
    next: u64,
}

impl StoreDirectory {
    fn known_topics(&self) -> DiskResult<HashSet<String>> {
        let table = self.table("topics.json")?.unwrap_or_default();
        let table = skua_protocol::json::from_trusted::<TopicConfigSerializeWrapper>(&table);
        Ok(table.unwrap_or_default().topic_config_table.into_keys().collect())
    }

    /// Checks everything, and passes each finding to `tell` at once.
    pub fn verify(&self, tell: &mut dyn FnMut(Finding)) -> DiskResult<VerifySummary> {
        let mut queues = BTreeMap::new();
        for files in self.queues()? {
            let key = TopicQueue { topic: files.topic.clone(), queue: files.queue_id };
            queues.insert(key, QueueScanState { next: files.first(), files, matched: 0 });
        }
        let mut verify = StoreVerifier {
            directory: self,
            topics: self.known_topics()?,
            lacking: BTreeMap::new(),
            tell,
            done: VerifySummary::default(),
            queues,
            blocks: HashMap::new(),
            checkpoint: self.checkpoint()?,
            was_closed: !self.is_in_use_or_killed()?,
            log_end: self.log_start(),
        };
        verify.checkpoint()?;
        verify.log_files();
        verify.log()?;
        verify.checksums()?;
        verify.lacking();
        verify.queues()?;
        for file in self.index_files()? {
            verify.index(&file)?;
        }
        verify.tables()?;
        verify.start()?;
        Ok(verify.done)
    }
}

impl StoreVerifier<'_> {
    fn find(&mut self, severity: Severity, path: PathBuf, position: u64, what: String) {
        match severity {
            Severity::Damage => self.done.damage += 1,
            Severity::Note => self.done.notes += 1,
        }
        (self.tell)(Finding { severity, path, position, what });
    }

    fn damage(&mut self, path: PathBuf, position: u64, what: impl Into<String>) {
        self.find(Severity::Damage, path, position, what.into());
    }

    fn note(&mut self, path: PathBuf, position: u64, what: impl Into<String>) {
        self.find(Severity::Note, path, position, what.into());
    }

    /// Reports what would prevent a start.
    fn start(&mut self) -> DiskResult<()> {
        let StoreDirectory { options, disk, .. } = self.directory;
        match check_start(options, &**disk) {
            Err(OpenError::Disk(cause)) => return Err(cause),
            Err(OpenError::Refused(obstacles)) => {
                obstacles.into_iter().for_each(|it| self.damage(it.path, 0, it.what));
            }
            // A missing file or a wrong length is usually reported already.
            Err(other) if self.done.damage == 0 => {
                self.damage(options.root.clone(), 0, other.to_string());
            }
            Err(_) | Ok(()) => {}
        }
        Ok(())
    }

    fn checkpoint(&mut self) -> DiskResult<()> {
        let path = self.directory.options.root.join("checkpoint");
        let content = self.directory.disk.read_whole(&path)?;
        match content {
            None if self.directory.log.is_empty() => {}
            None => self.note(path, 0, "there is no checkpoint; a start reads the whole log"),
            Some(content) if content.len() < 40 => {
                let what = format!("{} bytes are too few for a checkpoint", content.len());
                self.damage(path, content.len() as u64, what);
            }
            Some(content) => {
                if let Some(at) = Checkpoint::broken_marks(&content) {
                    self.damage(path, at, "Skua's marks do not have their checksum");
                }
            }
        }
        Ok(())
    }

    fn index(&mut self, file: &IndexFile) -> DiskResult<()> {
        let Some(header) = file.header else {
            self.damage(file.path.clone(), file.len, "too short for a header");
            return Ok(());
        };
        if !file.fits {
            let what = format!(
                "{} bytes do not fit maxHashSlotNum and maxIndexNum; its entries are not checked",
                file.len
            );
            self.note(file.path.clone(), file.len, what);
            return Ok(());
        }
        let directory = self.directory;
        let (start, end) = (directory.log_start(), self.log_end);
        let mut findings = Vec::new();
        let mut failed = Ok(());
        let mut reader = LogReader::new(directory);
        let mut entries = 0;
        directory.walk_index(file, &mut |at, entry, leads_back| {
            entries += 1;
            if !leads_back {
                findings.push((at + 16, "its chain does not lead to an older entry".to_owned()));
            }
            if entry.offset < start {
                return ControlFlow::Continue(());
            }
            let checked = reader.record_at(entry.offset, |record| {
                key_hashes(record).any(|hash| hash == entry.hash)
            });
            match checked {
                Ok(Some(true)) => {}
                Ok(Some(false)) => findings
                    .push((at, format!("the record at {} has no key of this hash", entry.offset))),
                Ok(None) => findings
                    .push((at, format!("no whole record is at physical offset {}", entry.offset))),
                Err(cause) => {
                    failed = Err(cause);
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        })?;
        failed?;
        self.done.index_entries += entries;
        if header.last_offset >= end.max(1) && header.count > 1 && self.was_closed {
            let what =
                format!("its last record, {}, is after the end of the log", header.last_offset);
            findings.push((24, what));
        }
        for (position, what) in findings {
            // The next start after a crash repairs entries that were not saved.
            let severity = if self.was_closed { Severity::Damage } else { Severity::Note };
            self.find(severity, file.path.clone(), position, what);
        }
        Ok(())
    }

    fn tables(&mut self) -> DiskResult<()> {
        for table in self.directory.tables()? {
            let name = table.name.strip_suffix(".bak").unwrap_or(&table.name);
            if !name.ends_with(".json") {
                continue;
            }
            self.done.tables += 1;
            let Some(content) = self.directory.disk.read_whole(&table.path)? else { continue };
            let backup = self.directory.table(&format!("{name}.bak"))?;
            let has_backup =
                name == table.name && backup.is_some_and(|backup| wrong_table(&backup).is_none());
            if let Some((position, what)) = wrong_table(&content) {
                if has_backup || name != table.name {
                    let what = if has_backup { format!("{what}; its .bak is good") } else { what };
                    self.note(table.path, position, what);
                } else {
                    self.damage(table.path, position, what);
                }
            }
        }
        Ok(())
    }
}

/// Returns why the content is not a table, and the position of the error.
fn wrong_table(content: &[u8]) -> Option<(u64, String)> {
    if content.is_empty() {
        return Some((0, "the file is empty".to_owned()));
    }
    let cause = skua_protocol::json::from_trusted::<Value>(content).err()?;
    let position = match &cause {
        skua_protocol::json::JsonError::Broken { at, .. } => *at,
        _ => 0,
    };
    Some((position as u64, cause.to_string()))
}
