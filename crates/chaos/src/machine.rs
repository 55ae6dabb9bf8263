//! One server with its own network namespace, boot id and disk, and the service manager that starts it.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;

use rustix::process::{Pid, Signal, kill_process};
use skua_checker::{Anomaly, EventKind, Impairment, ShutdownKind};
use skua_interop::skua_binary;

use crate::disk::Disk;
use crate::history::History;
use crate::network;
use crate::system::{lock, retry};

/// Only this line of the log shows the pause after a possible loss.
const PAUSE_LINE: &str = "get newer messages only after a pause";
/// A broker starts itself again after it has cut its log.
const RESTART_LINE: &str = r#"stopping signal="starts again""#;
/// Longer than an orderly stop takes, also if the process is frozen meanwhile.
const STOP_TIMEOUT_MS: u64 = 90_000;
const RESTART_DELAY_MS: i64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    NameServer,
    Controller,
    Broker { replica_set: usize },
}

impl Role {
    /// The subcommand of `skua`, and its port.
    fn command_and_port(self) -> (&'static str, u16) {
        match self {
            Self::NameServer => ("namesrv", 9876),
            Self::Controller => ("controller", 9878),
            Self::Broker { .. } => ("broker", 10_911),
        }
    }
}

pub(crate) struct Machine {
    /// Also the name of its folder and of its network namespace.
    pub name: String,
    pub role: Role,
    pub ip: Ipv4Addr,
    history: &'static History,
    state: Mutex<State>,
    /// Its last pause started at this time or later.
    pause_began: Mutex<Option<i64>>,
}

#[derive(Default)]
struct State {
    /// A name server has none.
    disk: Option<Disk>,
    process: Option<Child>,
    /// The number of faults that keep the server down.
    outages: u32,
    next_start: i64,
    is_disk_full: bool,
    log_offset: u64,
    log_read_at: i64,
    run: Run,
}

/// The facts about one start of the server.
#[derive(Default)]
struct Run {
    has_booted: bool,
    is_restarting: bool,
    is_stopping: bool,
    had_full_disk: bool,
    last_line: String,
}

impl Machine {
    pub(crate) fn new(
        history: &'static History,
        name: String,
        role: Role,
        number: u8,
        is_xfs: bool,
    ) -> Self {
        fs::create_dir(&name).expect("a folder");
        File::create(format!("{name}/server.log")).expect("a log file");
        let disk = (role != Role::NameServer).then(|| Disk::new(&name, is_xfs));
        let (ip, state) = (network::add_machine(&name, number), State { disk, ..State::default() });
        let machine =
            Self { name, role, ip, history, state: state.into(), pause_began: None.into() };
        machine.change_boot_id();
        machine
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        (self.ip, self.role.command_and_port().1).into()
    }

    pub(crate) fn has_slave_file(&self) -> bool {
        self.conf().contains("brokerRole=SLAVE")
    }

    fn conf(&self) -> String {
        fs::read_to_string(format!("{}/server.conf", self.name)).unwrap_or_default()
    }

    /// Adds or replaces keys of the configuration file. White space separates them.
    pub(crate) fn configure(&self, keys: &str) {
        let old = self.conf();
        let mut lines = Vec::from_iter(old.lines());
        for line in keys.split_whitespace() {
            lines.retain(|other| other.split('=').next() != line.split('=').next());
            lines.push(line);
        }
        let [new, path] = ["new", "server"].map(|it| format!("{}/{it}.conf", self.name));
        fs::write(&new, lines.join("\n") + "\n")
            .and_then(|()| fs::rename(new, path))
            .expect("a file");
    }

    fn change_boot_id(&self) {
        let id = fs::read("/proc/sys/kernel/random/uuid").expect("a random id");
        fs::write(format!("{}/boot_id", self.name), id).expect("a file");
    }

    /// Reads new lines of the log, notices an exit, and starts the server unless a fault keeps it down.
    pub(crate) fn supervise(&self) {
        let state = &mut *lock(&self.state);
        let exit = state.process.as_mut().and_then(|it| it.try_wait().expect("a child"));
        self.read_log(state);
        if let Some(status) = exit {
            self.record_exit(state, status);
        }
        if state.process.is_none() && state.outages == 0 && self.history.now() >= state.next_start {
            state.run = Run { had_full_disk: state.is_disk_full, ..Run::default() };
            state.process = Some(self.spawn());
        }
    }

    fn spawn(&self) -> Child {
        let log = || File::options().append(true).open(format!("{}/server.log", self.name));
        // `ip netns exec` also makes a mount namespace, so only this server sees the boot id.
        let script = r#"mount --bind boot_id /proc/sys/kernel/random/boot_id; HOME=$PWD exec "$@""#;
        Command::new("ip")
            .args(["netns", "exec", &self.name, "sh", "-ec", script, "sh"])
            .arg(skua_binary())
            .args([self.role.command_and_port().0, "-c", "server.conf"])
            .current_dir(&self.name)
            .stdin(Stdio::null())
            .stdout(log().expect("the log"))
            .stderr(log().expect("the log"))
            .spawn()
            .expect("ip runs")
    }

    fn read_log(&self, state: &mut State) {
        let previous_read = std::mem::replace(&mut state.log_read_at, self.history.now());
        let mut log = File::open(format!("{}/server.log", self.name)).expect("the log");
        let mut bytes = Vec::new();
        log.seek(SeekFrom::Start(state.log_offset))
            .and_then(|_| log.read_to_end(&mut bytes))
            .expect("the log");
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
        state.log_offset += bytes.len() as u64;
        for line in String::from_utf8_lossy(&bytes).lines() {
            let machine = self.name.clone();
            if line.contains("boot success") {
                (state.run.has_booted, state.run.is_restarting) = (true, false);
                self.history.record(EventKind::Started { machine });
            } else if line.contains(RESTART_LINE) {
                (state.run.has_booted, state.run.is_restarting) = (false, true);
                self.history.record(EventKind::WentDown { machine, how: ShutdownKind::Stopped });
            } else if line.contains(PAUSE_LINE) {
                *lock(&self.pause_began) = Some(previous_read);
                self.history.record(EventKind::PauseBegins { machine });
            } else if line.contains("the pause after a possible loss is over") {
                self.history.record(EventKind::PauseEnds { machine });
            } else if line.contains("this broker is the master now") {
                self.history.record(EventKind::Promoted { machine });
            } else if line.contains("panicked at") {
                self.history.report(Anomaly::Panic, format!("{machine}: {line}"));
            } else if !line.contains(" INFO ") {
                line.clone_into(&mut state.run.last_line);
                self.history.record(EventKind::Logged { machine, text: line.to_owned() });
            }
        }
    }

    fn record_exit(&self, state: &mut State, status: ExitStatus) {
        let Run { has_booted, is_stopping, had_full_disk, ref last_line, .. } = state.run;
        // During a start or a restart, the signal can end a server at once.
        let has_stopped = is_stopping && (status.success() || !has_booted);
        if !has_stopped {
            state.next_start = self.history.now() + RESTART_DELAY_MS;
        }
        // A full disk is a reason to give up, but not to die of a signal.
        if !(has_stopped || had_full_disk && status.code().is_some()) {
            let anomaly = if has_booted { Anomaly::Panic } else { Anomaly::RefusedStart };
            self.history.report(anomaly, format!("{} ends with {status}: {last_line}", self.name));
        }
        let how = if status.success() { ShutdownKind::Stopped } else { ShutdownKind::Killed };
        self.history.record(EventKind::WentDown { machine: self.name.clone(), how });
        state.process = None;
    }

    pub(crate) fn pause_began(&self) -> Option<i64> {
        *lock(&self.pause_began)
    }

    /// The memory of the process without the page cache.
    pub(crate) fn private_memory_mib(&self) -> Option<u64> {
        let id = lock(&self.state).process.as_ref()?.id();
        let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
        let kib: u64 = status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()?;
        Some(kib >> 10)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(process) = &lock(&self.state).process {
            kill_process(Pid::from_child(process), signal).expect("a child");
        }
    }

    /// Ends the server. It starts again when the result is dropped, unless another fault keeps it down.
    pub(crate) fn take_down(&self, how: ShutdownKind) -> Outage<'_> {
        lock(&self.state).outages += 1;
        if how == ShutdownKind::Stopped {
            self.stop();
        } else {
            self.crash(how);
        }
        Outage(self)
    }

    fn stop(&self) {
        let has_ended = || {
            let state = &mut *lock(&self.state);
            let Some(process) = &state.process else { return Ok(()) };
            // A second signal ends the process at once. But a restart can lose the first one.
            if !state.run.is_stopping || state.run.is_restarting {
                state.run.is_stopping = true;
                self.history.record(EventKind::Stops { machine: self.name.clone() });
                kill_process(Pid::from_child(process), Signal::TERM).expect("a child");
            }
            Err(())
        };
        if retry(STOP_TIMEOUT_MS, has_ended).is_err() {
            self.history.report(Anomaly::FailedCommand, format!("{} does not stop", self.name));
            self.crash(ShutdownKind::Killed);
        }
    }

    fn crash(&self, how: ShutdownKind) {
        let state = &mut *lock(&self.state);
        if let Some(mut process) = state.process.take() {
            let since = self.history.now();
            process.kill().and_then(|()| process.wait()).expect("a child");
            // The process has stopped working at some moment of this time.
            self.history.record_impairment(&self.name, Impairment::FlushStall, since);
        }
        self.read_log(state);
        self.history.record(EventKind::WentDown { machine: self.name.clone(), how });
        if how != ShutdownKind::Killed {
            state.disk.iter().for_each(Disk::lose_unsynced_writes);
        }
        if how == ShutdownKind::PowerCut {
            network::reset_connections(&self.name);
            self.change_boot_id();
        }
    }

    /// Uses the disk while no other fault does.
    pub(crate) fn with_disk(&self, action: fn(&Disk)) {
        lock(&self.state).disk.iter().for_each(action);
    }

    pub(crate) fn set_disk_full(&self, is_full: bool) {
        let state = &mut *lock(&self.state);
        state.is_disk_full = is_full;
        state.run.had_full_disk |= is_full;
        state.disk.iter().for_each(if is_full { Disk::fill } else { Disk::free });
    }
}

/// Keeps a server down.
#[must_use]
pub(crate) struct Outage<'a>(&'a Machine);

impl Drop for Outage<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).outages -= 1;
    }
}
