//! Access to the files of the name server: `kvConfig.json`, `messageGroupQueues.json` and its stored
//! properties.

use std::io;

/// Files by path. The binary uses a file system, tests use memory.
pub trait FileStorage: Send + Sync + 'static {
    /// Reads the whole file; `None` if there is no file.
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>>;
    /// Replaces the whole file and creates its folder if necessary. After a crash, the file has the
    /// old or the new content. After this returns, it has the new content.
    fn write(&self, path: &str, content: &[u8]) -> io::Result<()>;
}
