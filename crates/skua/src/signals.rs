//! Signals. The first SIGTERM or SIGINT stops the server in order, and the second stops it at once.
//! SIGHUP opens the log file again and reads `logLevel` again. A server can also start itself again.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use skua_config::Properties;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(crate) struct ShutdownSignals {
    term: Signal,
    interrupt: Signal,
}

impl ShutdownSignals {
    pub(crate) fn listen() -> std::io::Result<Self> {
        Ok(Self {
            term: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next SIGTERM or SIGINT, and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.term.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// From now on, the next signal ends the process at once.
    pub(crate) fn exit_on_next(mut self) {
        tokio::spawn(async move {
            let name = self.next().await;
            tracing::warn!(
                signal = name,
                "second signal: the process ends at once, without flushing"
            );
            std::process::exit(if name == "SIGINT" { 130 } else { 143 });
        });
    }
}

/// From now on, SIGHUP is for the log. Otherwise it would end the process.
pub(crate) fn on_hangup(config_file: Option<PathBuf>) -> std::io::Result<()> {
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            crate::logging::reopen();
            let Some(path) = &config_file else { continue };
            match std::fs::read(path) {
                Ok(bytes) => {
                    let properties = Properties::parse(&bytes, &path.to_string_lossy());
                    if let Some(levels) = properties.get("logLevel") {
                        crate::logging::set_levels(levels.trim());
                    }
                }
                Err(cause) => {
                    tracing::error!(%cause, file = %path.display(), "cannot read the configuration");
                }
            }
        }
    });
    Ok(())
}

/// Replaces this process by the same program with the same arguments. The process id stays, so that
/// process managers see no end.
pub(crate) fn start_again_if(again: bool) -> anyhow::Result<()> {
    if !again {
        return Ok(());
    }
    // This works even if the file was replaced meanwhile.
    let own = Path::new("/proc/self/exe");
    let program = if own.exists() { own.to_owned() } else { std::env::current_exe()? };
    let mut args = std::env::args_os();
    let mut command = std::process::Command::new(program);
    if let Some(name) = args.next() {
        command.arg0(name);
    }
    Err(command.args(args).exec()).context("cannot start again")
}
