//! A panic in any thread or task of a server ends its process.
//!
//! The panic may have left shared state half changed, or have ended work that the server needs, such
//! as the flush. The process ends before the stack unwinds. So no lock is released, nothing marks the
//! stop as clean, and the next start recovers as after `kill -9`.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::{self, PanicHookInfo};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::logging;

/// Rust's usual exit code after a panic.
const PANIC_EXIT_CODE: i32 = 101;
/// The process ends after this time, also if its log is blocked.
const PANIC_LOG_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a server. Later panics do not change the exit code, because the server has saved its state,
/// and tokio's timers panic in tasks that still run when their runtime is dropped.
pub(crate) fn end_process_during<T>(serve: impl FnOnce() -> T) -> T {
    let usual = panic::take_hook();
    panic::set_hook(Box::new(end_process));
    let result = serve();
    // This waits for a hook that is running.
    panic::set_hook(usual);
    result
}

fn end_process(info: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let name = thread.name().unwrap_or("without a name");
    let mut text = format!("the process ends because of a fault in Skua: thread {name} {info}");
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text = format!("{text}\n{backtrace}");
    }
    let (done, logged) = mpsc::channel();
    let log = move || {
        logging::last_error(&text);
        let _ = done.send(());
    };
    // Another thread writes, because this one may hold a lock of the log, or the disk may stall.
    if thread::Builder::new().spawn(log.clone()).is_err() {
        log();
    }
    let _ = logged.recv_timeout(PANIC_LOG_TIMEOUT);
    std::process::exit(PANIC_EXIT_CODE);
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufRead, BufReader};
    use std::path::Path;
    use std::process::{Command, Stdio};
    use std::time::Instant;
    use std::{env, fs};

    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, CliCommand};
    use crate::server;

    /// If this is set, the test is the server. The lines are the place of the panic and the arguments.
    const CHILD: &str = "SKUA_TEST_PANIC";
    const TEST: &str =
        "panics::tests::a_panic_ends_a_server_with_its_cause_and_without_a_clean_stop";

    /// Runs a server, and panics when standard input ends.
    fn serve_and_panic(order: &str) {
        let place = order.lines().next().expect("a place").to_owned();
        thread::spawn(move || {
            let _ = io::stdin().read_line(&mut String::new());
            let fault = || panic!("a planted fault");
            let tasks = tokio::runtime::Runtime::new().expect("a runtime");
            match &*place {
                "thread" => drop(thread::spawn(fault).join()),
                "task" => drop(tasks.block_on(tasks.spawn(async move { fault() }))),
                _ => drop(tasks.block_on(tasks.spawn_blocking(fault))),
            }
        });
        let served = match Cli::parse_from(order.lines()).program {
            CliCommand::Broker(args) => server::broker(args),
            CliCommand::Namesrv(args) => server::namesrv(args),
            _ => unreachable!("the test starts no other role"),
        };
        served.expect("the server starts");
    }

    /// Starts a server in `dir` and lets it panic. Returns its standard error.
    fn errors_of(dir: &Path, place: &str, args: &str, levels: &str) -> String {
        let (port, root) = (skua_interop::free_port(), dir.display());
        let conf = format!(
            "listenPort={port}\nhaListenPort={}\nhttpPort=-1\ngrpcServerPort=-1\nbrokerIP1=127.0.0.1\n\
             storePathRootDir={root}/store\nmappedFileSizeCommitLog=1048576\n\
             kvConfigPath={root}/kv.json\n",
            port + 1
        );
        fs::write(dir.join("conf"), conf).expect("written");
        let errors = || fs::read_to_string(dir.join("errors")).expect("text");
        let mut child = Command::new(env::current_exe().expect("this program"))
            .args(["--exact", TEST, "--nocapture"])
            .env(CHILD, format!("{place} {args} -c conf").replace(' ', "\n"))
            .env("RUST_LOG", levels)
            .env_remove("NAMESRV_ADDR")
            .current_dir(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(dir.join("errors")).expect("created"))
            .spawn()
            .expect("started");
        let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let has_started = lines.any(|line| line.expect("text").contains("boot success"));
        drop(child.stdin.take());
        let limit = Instant::now() + Duration::from_secs(30);
        while child.try_wait().expect("a child").is_none() && Instant::now() < limit {
            thread::sleep(Duration::from_millis(10));
        }
        let _ = child.kill();
        let code = child.wait().expect("a child").code();
        assert_eq!((has_started, code), (true, Some(PANIC_EXIT_CODE)), "{place}: {}", errors());
        errors()
    }

    fn has_cause(line: &str) -> bool {
        line.contains("ERROR") && line.contains("panics.rs") && line.contains("a planted fault")
    }

    #[test]
    fn a_panic_ends_a_server_with_its_cause_and_without_a_clean_stop() {
        if let Ok(order) = env::var(CHILD) {
            return serve_and_panic(&order);
        }
        let folder = tempfile::tempdir().expect("a folder");
        let dir = folder.path();
        let is_json = |line: &str| serde_json::from_str::<serde_json::Value>(line).is_ok();

        let errors = errors_of(dir, "thread", "broker --log-format json --log-file log", "info");
        let log = fs::read_to_string(dir.join("log")).expect("text");
        assert!(log.lines().all(is_json) && log.lines().any(has_cause), "{log}");
        assert!(errors.contains("a planted fault"), "{errors}");
        assert!(dir.join("store/abort").exists(), "the stop counts as clean");

        let errors = errors_of(dir, "task", "namesrv --log-format json", "off");
        assert!(errors.lines().all(is_json) && errors.lines().any(has_cause), "{errors}");
        let errors = errors_of(dir, "pool", "namesrv", "info");
        assert!(errors.lines().any(has_cause), "{errors}");
    }
}
