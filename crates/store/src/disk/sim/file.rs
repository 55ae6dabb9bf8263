//! An open file of the simulated disk.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use skua_protocol::sync::lock;

use super::{SimDisk, SimDiskState};
use crate::disk::{
    DiskError, DiskFile, DiskResult, FileAllocation, WindowWriter, WindowsInUse, WriteMethod,
};

#[derive(Debug)]
pub(super) struct SimFile {
    pub disk: SimDisk,
    pub boot: u64,
    pub path: PathBuf,
    pub inode: usize,
    pub windows: WindowsInUse,
}

impl SimFile {
    fn run<T>(
        &self,
        call: &'static str,
        run: impl FnOnce(&mut SimDiskState) -> io::Result<T>,
    ) -> DiskResult<T> {
        let mut state = lock(&self.disk.state);
        state.work.calls += 1;
        let result = state.alive(self.boot).and_then(|()| run(&mut state));
        result.map_err(|e| DiskError::new(call, &self.path, e))
    }
}

impl DiskFile for SimFile {
    fn path(&self) -> &Path {
        &self.path
    }

    fn len(&self) -> u64 {
        lock(&self.disk.state).inodes[self.inode].content.len() as u64
    }

    fn set_len(&self, len: u64) -> DiskResult<()> {
        self.run("set the length of", |state| {
            state.may_crash()?;
            state.inodes[self.inode].content.resize(len as usize, 0);
            Ok(())
        })
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> DiskResult<()> {
        self.run("read", |state| {
            let content = &state.inodes[self.inode].content;
            let from = content.get(offset as usize..offset as usize + into.len());
            into.copy_from_slice(from.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }

    /// Every second page of 4 KiB counts as cached.
    fn read_cached(&self, into: &mut [u8], offset: u64) -> DiskResult<()> {
        if self.run("read", |state| Ok(state.cold))? {
            return Err(DiskError::new("read", &self.path, io::ErrorKind::WouldBlock));
        }
        let last = offset + into.len().saturating_sub(1) as u64;
        if (offset / 4096..=last / 4096).any(|page| page % 2 == 1) {
            return Err(DiskError::new("read", &self.path, io::ErrorKind::WouldBlock));
        }
        self.read_at(into, offset)
    }

    fn will_need(&self, _: Range<u64>) {}

    fn write_at(&self, bytes: &[u8], offset: u64) -> DiskResult<()> {
        self.run("write", |state| state.write(self.inode, bytes, offset))
    }

    fn data(&self, from: u64) -> DiskResult<Vec<Range<u64>>> {
        self.run("read", |state| {
            let rest = state.inodes[self.inode].content.get(from as usize..).unwrap_or_default();
            // Comparing whole blocks is many times as fast.
            let zeros = rest.chunks(512).take_while(|block| *block == [0; 512]).count() * 512;
            let first = (zeros..rest.len()).find(|&at| rest[at] != 0);
            let data = first.map(|first| {
                let zeros = rest.rchunks(512).take_while(|block| *block == [0; 512]).count() * 512;
                from + first as u64..from + (rest.len() - zeros) as u64
            });
            Ok(data.into_iter().collect())
        })
    }

    fn zero(&self, range: Range<u64>, _: FileAllocation) -> DiskResult<()> {
        let zeros = vec![0; (range.end.saturating_sub(range.start)) as usize];
        self.run("zero", |state| state.write(self.inode, &zeros, range.start))
    }

    fn window(
        &self,
        range: Range<u64>,
        published: usize,
        by: WriteMethod,
    ) -> DiskResult<WindowWriter> {
        self.windows.add(&self.path, range.clone(), || {
            let content = self.run("map a window of", |state| {
                let content = &state.inodes[self.inode].content;
                let part = content.get(range.start as usize..range.end as usize);
                Ok(part.ok_or(io::ErrorKind::UnexpectedEof)?.to_vec())
            })?;
            let (disk, boot, inode) = (self.disk.clone(), self.boot, self.inode);
            let path = self.path.clone();
            let hook = Box::new(move |at: usize, bytes: &[u8]| {
                let mut state = lock(&disk.state);
                let (alive, at) = (state.alive(boot), range.start + at as u64);
                match by {
                    WriteMethod::Mapping => {
                        // Writes through a mapping cannot return errors. After a crash, nobody is
                        // left to see one.
                        if alive.is_ok() {
                            let _ = state.store(inode, bytes, at);
                        }
                        Ok(())
                    }
                    WriteMethod::Call => {
                        let written = alive.and_then(|()| state.write(inode, bytes, at));
                        written.map_err(|e| DiskError::new("write", &path, e))
                    }
                }
            });
            Ok(WindowWriter::on_heap(content.into(), published, hook))
        })
    }

    fn sync(&self) -> DiskResult<()> {
        self.sync_before(u64::MAX)
    }

    fn sync_before(&self, end: u64) -> DiskResult<()> {
        let sync = |state: &mut SimDiskState| state.sync_before(self.inode, end);
        self.disk.stalling(&self.path, || self.run("sync", sync))
    }
}
