//! The step `cold-start`: each queue gets its first send after a start, on a slow disk whose files are
//! not in the page cache.

use std::collections::HashSet;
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
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

pub(super) fn cold_start(site: &mut Installation, _: &Args) -> Measurements {
    let (broker, queues) = (&mut site.group.brokers[0], site.shape.topics * WorkloadShape::QUEUES);
    broker.stop();
    drop_pages(&broker.store()).expect("the files of the store");
    broker.launch_again();
    broker.wait_registered();
    let connect = || Connection::open(&broker.addr, LIMIT).expect("a connection");
    // The states of threads do not show a worker that waits for a lock, so a client measures too.
    let mut probe = connect();
    send(&mut probe, 0);
    let pid = broker.process.id();
    let _slow = ThrottledDisk::start(&broker.store(), pid).expect("root, and a cgroup for disks");

    let (started, mut delayed, mut longest) = (Instant::now(), Duration::ZERO, Duration::ZERO);
    let mut states = ThreadStates::default();
    thread::scope(|scope| {
        let produce = |first| {
            let mut connection = connect();
            let own = (first..queues).step_by(PRODUCERS as usize);
            scope.spawn(move || own.for_each(|queue| send(&mut connection, queue)))
        };
        let producers = Vec::from_iter((1..=PRODUCERS).map(produce));
        let is_running = || producers.iter().any(|producer| !producer.is_finished());
        thread::scope(|scope| {
            scope.spawn(|| {
                while is_running() {
                    states.sample(pid);
                    thread::sleep(SAMPLE_INTERVAL);
                }
            });
            while is_running() {
                let sent = Instant::now();
                send(&mut probe, 0);
                let time = sent.elapsed();
                longest = longest.max(time);
                delayed += if time > PROMPT { time } else { Duration::ZERO };
                thread::sleep(PROMPT / 2);
            }
        });
    });
    assert!(!states.workers.is_empty(), "/proc/{pid}/task/*/wchan shows no thread in epoll");
    let any_waiting = states.percent_waiting(|_| true);
    assert!(
        any_waiting >= 50.0,
        "threads waited for the disk in only {any_waiting:.0} % of the time, so it was not cold and slow"
    );
    vec![
        ("waiting", states.percent_waiting(|thread| states.workers.contains(&thread))),
        ("any thread waiting", any_waiting),
        ("workers", states.workers.len() as f64),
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

/// Samples of the threads of a broker's runtime, which are its workers and its blocking threads.
#[derive(Default)]
struct ThreadStates {
    /// The threads that waited for the disk (state `D`), for each sample.
    samples: Vec<Vec<u32>>,
    /// Both kinds have the same name, but only a worker waits for sockets. A thread that was a worker
    /// once counts for the whole time, so a change of roles cannot hide a wait.
    workers: HashSet<u32>,
}

impl ThreadStates {
    fn sample(&mut self, pid: u32) {
        let mut waiting = Vec::new();
        for task in fs::read_dir(format!("/proc/{pid}/task")).expect("the broker runs").flatten() {
            // A thread can end at any time.
            let read = |file| fs::read_to_string(task.path().join(file)).unwrap_or_default();
            let stat = read("stat");
            let Some((thread, rest)) = stat.split_once(" (tokio-") else { continue };
            let thread = thread.parse().expect("the id of a thread");
            if rest.contains(") D ") {
                waiting.push(thread);
            } else if ["ep_poll", "do_epoll_wait"].contains(&read("wchan").as_str()) {
                self.workers.insert(thread);
            }
        }
        self.samples.push(waiting);
    }

    /// The share of the samples in which at least one of the chosen threads waited.
    fn percent_waiting(&self, is_chosen: impl Fn(u32) -> bool) -> f64 {
        let waited = self.samples.iter().filter(|it| it.iter().copied().any(&is_chosen));
        100.0 * waited.count() as f64 / self.samples.len() as f64
    }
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
