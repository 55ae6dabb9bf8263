//! The step `cold-start`: each queue gets its first send after a start, on a slow disk whose files are
//! not in the page cache.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::fs::{major, minor};
use serde_json::json;
use skua_interop::wire::Connection;
use skua_load::installation::WorkloadShape;

use super::results::Measurements;
use super::site::Installation;
use crate::args::Args;
use crate::runs::drop_pages;

const DISK_OPERATIONS_PER_SECOND: u32 = 150;
const PRODUCERS: u32 = 200;
const LIMIT: Duration = Duration::from_secs(120);
/// A send to a loaded queue has waited for a worker if it takes longer.
const PROMPT: Duration = Duration::from_millis(10);

pub(super) fn cold_start(site: &mut Installation, _: &Args) -> Measurements {
    let (broker, queues) = (&mut site.group.brokers[0], site.shape.topics * WorkloadShape::QUEUES);
    broker.stop();
    drop_pages(&broker.store()).expect("the files of the store");
    broker.launch_again();
    broker.wait_registered();
    let connect = || Connection::open(&broker.addr, LIMIT).expect("a connection");
    // The states of threads would not show a worker that waits for a lock, so a client measures.
    let mut probe = connect();
    send(&mut probe, 0);
    let pid = broker.process.id();
    let _slow = ThrottledDisk::start(&broker.store(), pid).expect("root, and a cgroup for disks");

    let (started, mut delayed, mut longest) = (Instant::now(), Duration::ZERO, Duration::ZERO);
    thread::scope(|scope| {
        let produce = |first| {
            let mut connection = connect();
            let own = (first..queues).step_by(PRODUCERS as usize);
            scope.spawn(move || own.for_each(|queue| send(&mut connection, queue)))
        };
        let producers = Vec::from_iter((1..=PRODUCERS).map(produce));
        while producers.iter().any(|producer| !producer.is_finished()) {
            let sent = Instant::now();
            send(&mut probe, 0);
            let time = sent.elapsed();
            longest = longest.max(time);
            delayed += if time > PROMPT { time } else { Duration::ZERO };
            thread::sleep(PROMPT / 2);
        }
    });
    vec![
        ("delayed", delayed.div_duration_f64(started.elapsed()) * 100.0),
        ("longest", longest.as_secs_f64() * 1e3),
        ("seconds", started.elapsed().as_secs_f64()),
    ]
}

fn send(connection: &mut Connection, queue: u32) {
    let fields = json!({
        "a": "bench", "b": WorkloadShape::topic(queue / WorkloadShape::QUEUES), "c": "TBW102",
        "d": "4", "e": (queue % WorkloadShape::QUEUES).to_string(), "f": "0",
        "g": "1700000000000", "h": "0", "i": format!("UNIQ_KEY\u{1}{queue:032X}\u{2}"),
    });
    let (answer, _) = connection.call(310, fields, &[b'x'; 1024]).expect("an answer");
    assert_eq!(answer["code"], 0, "{answer}");
}

/// Limits the reads and writes of a process, with a cgroup of version 1 or 2.
struct ThrottledDisk {
    cgroup: PathBuf,
    pid: u32,
}

impl ThrottledDisk {
    fn start(folder: &Path, pid: u32) -> io::Result<Self> {
        let device = fs::metadata(folder)?.dev();
        let mut disk = PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
        if disk.join("partition").exists() {
            disk.push("..");
        }
        let device = fs::read_to_string(disk.join("dev"))?;
        let (device, limit) = (device.trim(), DISK_OPERATIONS_PER_SECOND);
        let of_version_1 = Path::new("/sys/fs/cgroup/blkio");
        let root = if of_version_1.exists() { of_version_1 } else { Path::new("/sys/fs/cgroup") };
        let throttled = Self { cgroup: root.join(format!("skua-bench-{pid}")), pid };
        fs::create_dir(&throttled.cgroup)?;
        let write = |file: &str, text: String| fs::write(throttled.cgroup.join(file), text);
        if root == of_version_1 {
            write("blkio.throttle.read_iops_device", format!("{device} {limit}"))?;
            write("blkio.throttle.write_iops_device", format!("{device} {limit}"))?;
        } else {
            write("io.max", format!("{device} riops={limit} wiops={limit}"))?;
        }
        write("cgroup.procs", pid.to_string())?;
        Ok(throttled)
    }
}

impl Drop for ThrottledDisk {
    fn drop(&mut self) {
        let _ = fs::write(self.cgroup.with_file_name("cgroup.procs"), self.pid.to_string());
        let _ = fs::remove_dir(&self.cgroup);
    }
}
