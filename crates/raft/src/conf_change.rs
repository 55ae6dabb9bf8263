//! `raft/conf`: the entries that change the members.
//!
//! The file is a sequence of records `| 8 index | 8 term | change | 4 CRC |`. A change is `| 1 kind
//! | 8 id | 2 length | address |`. If two records have the same index, the later one counts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skua_store::Disk;
use skua_store::disk::{DiskFile, DiskResult, FileAllocation};

use crate::members::MembershipChange;

const FILE_LEN: u64 = 64 << 10;
const HEADER_LEN: usize = 16;
/// Kind, id and length of the address.
const FIXED_FIELDS_LEN: usize = 11;

/// The content of `raft/conf`, in memory and on disk.
#[derive(Debug)]
pub(crate) struct ConfChangeLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    end: u64,
    by_index: BTreeMap<u64, (u64, Vec<u8>)>,
}

impl ConfChangeLog {
    pub(crate) fn open(disk: Arc<dyn Disk>, root: &Path) -> DiskResult<Self> {
        let dir = root.join("raft");
        let mut changes = Self { disk, dir, file: None, end: 0, by_index: BTreeMap::new() };
        let path = changes.path();
        let Some(bytes) = changes.disk.read_whole(&path)? else { return Ok(changes) };
        let mut at = 0;
        while let Some((index, term, change, next)) = record(&bytes, at) {
            changes.by_index.insert(index, (term, change.to_vec()));
            at = next;
        }
        changes.end = at as u64;
        if bytes.len() as u64 == FILE_LEN {
            changes.file = Some(changes.disk.open(&path)?);
        }
        Ok(changes)
    }

    fn path(&self) -> PathBuf {
        self.dir.join("conf")
    }

    /// The encoded change in the entry at `index`, if that entry is of `term`.
    pub(crate) fn get(&self, index: u64, term: u64) -> Option<&[u8]> {
        self.by_index.get(&index).filter(|(of, _)| *of == term).map(|(_, change)| &change[..])
    }

    /// Adds a change and syncs the file. Changes of entries before `first` may be dropped.
    pub(crate) fn put(
        &mut self,
        index: u64,
        term: u64,
        change: &MembershipChange,
        first: u64,
    ) -> DiskResult<()> {
        let bytes = change.encode();
        let record = encode(index, term, &bytes);
        let fits = self.end + record.len() as u64 <= FILE_LEN;
        self.by_index.insert(index, (term, bytes));
        match &self.file {
            Some(file) if fits => {
                file.write_at(&record, self.end)?;
                file.sync()?;
                self.end += record.len() as u64;
                Ok(())
            }
            _ => self.rewrite(first),
        }
    }

    /// Writes a new file with the changes from the entry `first` on, syncs it and replaces the old
    /// file.
    pub(crate) fn rewrite(&mut self, first: u64) -> DiskResult<()> {
        self.by_index = self.by_index.split_off(&first);
        if self.by_index.is_empty() && self.file.is_none() {
            return Ok(());
        }
        let mut content = Vec::new();
        for (index, (term, change)) in &self.by_index {
            content.extend(encode(*index, *term, change));
        }
        let (path, new) = (self.path(), self.dir.join("conf.new"));
        self.disk.remove(&new)?;
        let file =
            self.disk.create(&new, FILE_LEN.max(content.len() as u64), FileAllocation::Reserved)?;
        file.write_at(&content, 0)?;
        file.sync()?;
        self.disk.rename(&new, &path)?;
        self.disk.sync_dir(&self.dir)?;
        self.file = Some(self.disk.open(&path)?);
        self.end = content.len() as u64;
        Ok(())
    }
}

fn encode(index: u64, term: u64, change: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_LEN + change.len() + 4);
    out.extend(index.to_be_bytes());
    out.extend(term.to_be_bytes());
    out.extend(change);
    let crc = crc32fast::hash(&out);
    out.extend(crc.to_be_bytes());
    out
}

/// Reads the record at `at`. Returns its index, term and change, and the position after it.
fn record(bytes: &[u8], at: usize) -> Option<(u64, u64, &[u8], usize)> {
    let rest = bytes.get(at..)?;
    let fixed = rest.get(..HEADER_LEN + FIXED_FIELDS_LEN)?;
    let len = u16::from_be_bytes([fixed[HEADER_LEN + 9], fixed[HEADER_LEN + 10]]);
    let end = HEADER_LEN + FIXED_FIELDS_LEN + usize::from(len);
    let content = rest.get(..end)?;
    let crc = rest.get(end..end + 4)?;
    if crc != crc32fast::hash(content).to_be_bytes() {
        return None;
    }
    let index = u64::from_be_bytes(content[..8].try_into().ok()?);
    let term = u64::from_be_bytes(content[8..16].try_into().ok()?);
    MembershipChange::decode(&content[HEADER_LEN..]).ok()?;
    Some((index, term, &content[HEADER_LEN..], at + end + 4))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_with_an_address_is_read_as_it_was_written() {
        let peer = crate::Peer { id: crate::PeerId(4), address: "broker-d:40911".into() };
        let change = MembershipChange::AddLearner(peer).encode();
        let bytes = encode(7, 3, &change);
        assert_eq!(record(&bytes, 0), Some((7, 3, &change[..], bytes.len())));
    }
}
