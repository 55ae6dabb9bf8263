//! The limits of the machine: for reading, a copy over the loopback interface; for synchronous
//! flush, write and `fdatasync` in a loop.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate};
use skua_load::meter::ThroughputMeter;

use crate::metrics::Run;

const CHUNK: usize = 256 * 1024;
/// Length of the file that is written. Its blocks are reserved, like those of a commit log.
const FILE_LEN: u64 = 256 * 1024 * 1024;

/// Bytes a second over the loopback interface, in chunks as large as a pull's answer.
pub(crate) fn loopback_copy(measured: Duration) -> io::Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let addr = listener.local_addr()?;
    let writer = thread::spawn(move || -> io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        let bytes = vec![7; CHUNK];
        // Ends when the reader closes the connection.
        while stream.write_all(&bytes).is_ok() {}
        Ok(())
    });
    let mut stream = TcpStream::connect(addr)?;
    let mut bytes = vec![0; CHUNK];
    let mut meter = ThroughputMeter::start();
    while meter.is_within(measured) {
        meter.add(1, stream.read(&mut bytes)? as u64);
    }
    let rate = meter.speed().bytes_per_second;
    drop(stream);
    writer.join().map_err(|_| io::Error::other("the writer panicked"))??;
    Ok(rate)
}

/// Measures how many times per second this many bytes can be written and synced, and how long each
/// time takes.
pub(crate) fn write_and_sync(folder: &Path, bytes: usize, measured: Duration) -> io::Result<Run> {
    let path = folder.join("floor");
    let file = File::create(&path)?;
    fallocate(&file, FallocateFlags::empty(), 0, FILE_LEN)?;
    file.sync_all()?;
    let bytes = vec![7; bytes];
    let (mut at, mut times) = (0, Vec::new());
    let mut meter = ThroughputMeter::start();
    while meter.is_within(measured) {
        let started = Instant::now();
        file.write_all_at(&bytes, at)?;
        file.sync_data()?;
        times.push(started.elapsed());
        meter.add(1, bytes.len() as u64);
        at += bytes.len() as u64;
        if at + bytes.len() as u64 > FILE_LEN {
            at = 0;
        }
    }
    let per_second = meter.speed().per_second;
    fs::remove_file(path)?;
    times.sort();
    let [p50_ms, p99_ms, p999_ms, longest_ms] = [500, 990, 999, 1000]
        .map(|per_mille| times[(times.len() - 1) * per_mille / 1000].as_secs_f64() * 1e3);
    Ok(Run { per_second, p50_ms, p99_ms, p999_ms, longest_ms, ..Run::default() })
}
