//! Makes sure that a measurement need not wait for memory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

const CHUNK_BYTES: usize = 1 << 20;

/// Fills `mib` MiB of the page cache and frees them again.
///
/// A virtual machine that returns free memory to its host gets it back page by page at about 0.4 GB
/// a second, while writing to pages that are there runs at 5 GB a second. After this call the
/// kernel has the pages, and uses those that were freed last first.
pub fn touch(folder: &Path, mib: u64) -> io::Result<()> {
    let path = folder.join(format!("skua-bench-touched-{}", std::process::id()));
    let mut file = File::create(&path)?;
    let chunk = vec![0; CHUNK_BYTES];
    (0..mib).try_for_each(|_| file.write_all(&chunk))?;
    fs::remove_file(path)
}
