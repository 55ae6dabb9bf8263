//! CPU time, memory and priority of processes.

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use rustix::process::{Pid, setpriority_process};

/// Linux's USER_HZ, which is the same on all platforms that Skua supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// Lets a thread run before those of busy servers, as if it had a machine of its own. The id 0 means
/// the calling thread. Returns false without the right to do that.
pub fn prefer_thread(id: u32) -> bool {
    setpriority_process(Pid::from_raw(id as i32), -10).is_ok()
}

/// User and system time of these processes together, in seconds. Processes that have ended count
/// nothing.
pub fn cpu_seconds(pids: &[u32]) -> f64 {
    pids.iter().filter_map(|pid| stat(Path::new(&format!("/proc/{pid}")))).map(|it| it.1).sum()
}

/// The CPU seconds of the whole machine, without those of this process's children that have ended.
/// They include the time that the host of a virtual machine has taken.
pub fn cpu_seconds_of_others() -> f64 {
    let ticks = |text: &str, fields: &[usize]| {
        let words: Vec<&str> = text.split_whitespace().collect();
        fields.iter().filter_map(|at| words.get(*at)?.parse::<f64>().ok()).sum::<f64>()
    };
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    // See proc_stat(5): user, nice, system, irq, softirq and steal.
    let machine = ticks(&read("/proc/stat"), &[1, 2, 3, 6, 7, 8]);
    // See proc_pid_stat(5): cutime and cstime.
    let children = ticks(read("/proc/self/stat").rsplit(')').next().unwrap_or_default(), &[13, 14]);
    (machine - children) / TICKS_PER_SECOND
}

/// The name and the CPU seconds of each thread of a process, by the thread's id.
pub fn cpu_seconds_of_threads(pid: u32) -> HashMap<u32, (String, f64)> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let read =
        |task: fs::DirEntry| Some((task.file_name().to_str()?.parse().ok()?, stat(&task.path())?));
    tasks.filter_map(read).collect()
}

/// The name and the CPU seconds of the process or thread with this folder in `/proc`.
fn stat(folder: &Path) -> Option<(String, f64)> {
    let stat = fs::read_to_string(folder.join("stat")).ok()?;
    // The name in parentheses may contain blanks; utime and stime are fields 14 and 15.
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let field = |at: usize| fields.get(at - 3)?.parse::<f64>().ok();
    Some((name.to_owned(), (field(14)? + field(15)?) / TICKS_PER_SECOND))
}

/// A field of a process's status in KiB, such as `VmRSS:`; 0 if there is no such process.
pub fn status_kib(pid: u32, key: &str) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
    line.trim().trim_end_matches(" kB").parse().unwrap_or(0.0)
}
