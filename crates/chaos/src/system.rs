//! Commands, clocks and locks.

use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Runs a shell script. The error has the script and its error output.
pub(crate) fn try_shell(script: &str) -> Result<(), String> {
    let output = Command::new("sh").args(["-ec", script]).output().expect("sh runs");
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{script}: {}", String::from_utf8_lossy(&output.stderr)))
}

pub(crate) fn shell(script: &str) {
    try_shell(script).unwrap_or_else(|why| panic!("{why}"));
}

pub(crate) fn unix_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64
}

pub(crate) fn sleep_ms(ms: u64) {
    std::thread::sleep(Duration::from_millis(ms));
}

/// Repeats `attempt` with growing pauses until it succeeds. Returns its last error after `limit_ms`.
pub(crate) fn retry<T, E>(
    limit_ms: u64,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let began = Instant::now();
    loop {
        let waited_ms = began.elapsed().as_millis() as u64;
        match attempt() {
            Err(_) if waited_ms < limit_ms => sleep_ms(50 + waited_ms / 10),
            result => return result,
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the process")
}
