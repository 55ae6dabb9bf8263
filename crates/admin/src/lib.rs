//! The front ends of the tools that call a cluster: mqadmin, the [`verbs`], `doctor` and the pages of the
//! console. They parse and print, and [`skua_cluster`] does the work.
//!
//! [`mqadmin`] finds and runs a command of `commands`. Only these and the [`demo`] send raw requests.

mod command;
mod commands;
pub mod completion;
pub mod console;
pub mod demo;
pub mod doctor;
pub mod migrate;
pub mod mqadmin;
mod options;
pub mod raft;
mod static_topic;
pub mod switch;
mod terminal;
mod text;
pub mod verbs;

use std::future::Future;
use std::io::{ErrorKind, IsTerminal, Write};
use std::process::ExitCode;

use skua_cluster::failure::{ACCOUNT_ADVICE, AdminError};
use terminal::EscapingWriter;

/// Runs `work` to its end on the current thread.
pub fn block_on<T, E: From<AdminError>>(work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|cause| AdminError::other(format!("cannot wait for the network: {cause}")))?
        .block_on(work)
}

/// Prints the answer of a command. If its reader has closed the pipe, as `head` does, the process
/// ends with status 0.
pub fn say(text: &str) {
    let mut out = std::io::stdout().lock();
    let written = if out.is_terminal() {
        EscapingWriter(&mut out).write_all(text.as_bytes())
    } else {
        out.write_all(text.as_bytes())
    };
    match written.and_then(|()| out.flush()) {
        Ok(()) => {}
        Err(cause) if cause.kind() == ErrorKind::BrokenPipe => std::process::exit(0),
        Err(cause) => {
            eprintln!("skua: cannot write the answer: {cause}");
            std::process::exit(1);
        }
    }
}

/// Prints one line on the error output and returns `status`.
pub fn fail(what: &str, cause: &str, status: u8) -> ExitCode {
    // Servers use RocketMQ's words for a request without a signature.
    if cause.contains("username cannot be null") {
        eprintln!("skua {what}: {cause}; {ACCOUNT_ADVICE}")
    } else {
        eprintln!("skua {what}: {cause}")
    }
    ExitCode::from(status)
}
