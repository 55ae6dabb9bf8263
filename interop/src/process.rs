use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::wait_until;

/// The time limit for the start of a Java server on a busy machine.
const JAVA_START: Duration = Duration::from_secs(120);

/// A command whose process the kernel kills when this process dies. `Drop` alone would leave
/// servers running if a test run is killed.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let setpriv = "/usr/bin/setpriv";
    if !Path::new(setpriv).exists() {
        return Command::new(program);
    }
    let mut command = Command::new(setpriv);
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

/// The state of the process or thread with this folder in `/proc`; `None` if it is gone.
fn state(folder: impl AsRef<Path>) -> Option<char> {
    let stat = fs::read_to_string(folder.as_ref().join("stat")).ok()?;
    // The state follows the name, which is in parentheses.
    stat.rsplit(')').next()?.trim_start().chars().next()
}

/// A child process that writes to a log file and is killed when the value is dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command` and appends both outputs to `log`.
    pub fn start(command: &mut Command, log: PathBuf) -> Self {
        let file = File::options().create(true).append(true).open(&log).expect("a log file");
        let other = file.try_clone().expect("a second handle of the log");
        command.stdin(Stdio::null()).stdout(file).stderr(other);
        let child = command.spawn().unwrap_or_else(|e| panic!("{command:?}: {e}"));
        Self { child, log }
    }

    /// Like [`start`](Self::start), but first waits until the previous Java server has started.
    ///
    /// A starting JVM keeps two threads busy for seconds. Beside several of them, the Java clients of
    /// other tests miss their fixed time limits of 3 s.
    pub(crate) fn start_java_server(command: &mut Command, log: PathBuf) -> Self {
        /// The process id of the previous server, its log, and the log's length before its start.
        static PREVIOUS: Mutex<Option<(u32, PathBuf, usize)>> = Mutex::new(None);
        let mut previous = PREVIOUS.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((id, log, from)) = previous.take() {
            wait_until(&format!("the start in {}", log.display()), JAVA_START, || {
                let output = fs::read(&log).unwrap_or_default();
                let output = String::from_utf8_lossy(output.get(from..).unwrap_or_default());
                let has_ended = state(format!("/proc/{id}")).is_none_or(|state| state == 'Z');
                (has_ended || output.contains("success")).then_some(())
            });
        }
        let from = fs::metadata(&log).map_or(0, |file| file.len() as usize);
        let process = Self::start(command, log.clone());
        *previous = Some((process.id(), log, from));
        process
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The output so far.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Like `kill -9`. Waits until the process is gone.
    pub fn kill(&mut self) {
        // An error means that the process has ended already; `wait` reports that.
        let _ = self.child.kill();
        self.child.wait().expect("a child of this process");
    }

    /// Like `kill -STOP`. Waits until every thread has stopped. Connections stay open.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        // The call returns before the threads stop. A thread that waits for a busy disk stops only
        // after that.
        wait_until("all threads to stand still", Duration::from_secs(120), || {
            let tasks = fs::read_dir(format!("/proc/{}/task", self.id())).ok()?;
            let stands = |task: fs::DirEntry| state(task.path()) == Some('T');
            tasks.flatten().all(stands).then_some(())
        });
    }

    /// Like `kill -CONT`.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let sent = kill_process(Pid::from_child(&self.child), signal);
        sent.unwrap_or_else(|e| panic!("{signal:?} to process {}: {e}", self.id()));
    }

    /// Like `kill`: asks the process to end.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Waits for the end of the process.
    pub fn wait(&mut self, limit: Duration) -> ExitStatus {
        let what = format!("end of process {} ({})", self.id(), self.log.display());
        wait_until(&what, limit, || self.child.try_wait().expect("a child of this process"))
    }

    /// Panics with the output if the process has ended.
    pub fn assert_alive(&mut self) {
        if let Some(status) = self.child.try_wait().expect("a child of this process") {
            panic!("{} ended with {status}:\n{}", self.log.display(), self.output());
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
