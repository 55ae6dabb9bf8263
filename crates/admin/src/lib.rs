//! The parts of `skua` that call a cluster from outside: mqadmin, the [`verbs`], `doctor` and the
//! pages of the console.
//!
//! [`mqadmin`] finds and runs a command of `commands`. All parts use the small RocketMQ client in
//! [`client`], and all work with Java's name server and broker too. Lists, the doctor and the console
//! read the snapshots of one `survey`, and show the same `findings`.

mod access;
mod changes;
pub mod client;
mod command;
mod commands;
pub mod completion;
pub mod console;
mod dead_letters;
mod deletion;
pub mod demo;
pub mod doctor;
pub mod drain;
pub mod failure;
mod findings;
mod groups;
mod manifest;
mod message;
pub mod migrate;
mod model;
pub mod mqadmin;
mod offsets;
mod options;
pub mod raft;
mod static_topic;
mod stored;
mod survey;
pub mod switch;
pub mod table;
mod terminal;
pub mod text;
pub mod time;
pub mod topic_copy;
mod topics;
pub mod verbs;

use std::future::Future;
use std::io::{ErrorKind, IsTerminal, Write};
use std::process::ExitCode;

use failure::AdminError;
pub use findings::example_commands;
pub use survey::http_get;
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
        eprintln!("skua {what}: {cause}; {}", failure::ACCOUNT_ADVICE)
    } else {
        eprintln!("skua {what}: {cause}")
    }
    ExitCode::from(status)
}
