//! The log, as text or JSON. It goes to standard error or to a file that is rotated. Its levels can
//! change while the process runs.
//!
//! `RUST_LOG` sets the levels at the start, else the key `logLevel`. A request that changes
//! `logLevel` has an immediate effect. SIGHUP reads the key from the configuration file again.

mod errors;
mod fields;
mod file;
mod rate_limit;

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::Context;
use clap::{Args, ValueEnum};
use skua_broker::AuditLog;
use skua_protocol::sync::lock;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

pub(crate) use errors::recent_errors;
use file::RotatedFile;
use rate_limit::LogRateLimit;

const MIB: u64 = 1024 * 1024;
const DEFAULT_LOG_LEVELS: &str = "info";

/// The target and the format of the log.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct LogArgs {
    /// One line of text, or one JSON object, for each event
    #[arg(
        long,
        value_enum,
        value_name = "FORMAT",
        env = "SKUA_LOG_FORMAT",
        default_value = "text"
    )]
    pub log_format: LogFormat,
    /// File for the log instead of standard error
    #[arg(long, value_name = "FILE", env = "SKUA_LOG_FILE")]
    pub log_file: Option<PathBuf>,
    /// Size in MiB at which the log file is rotated
    #[arg(long, value_name = "MIB", env = "SKUA_LOG_MAX_SIZE", default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..=65_536))]
    pub log_max_size: u64,
    /// Number of log files, including the current one
    #[arg(long, value_name = "COUNT", env = "SKUA_LOG_FILES", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub log_files: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

/// The parts that can change while the process runs.
struct LoggerHandles {
    filter: reload::Handle<EnvFilter, Registry>,
    levels: Mutex<String>,
    file: Option<Arc<RotatedFile>>,
}

static LOGGER_HANDLES: OnceLock<LoggerHandles> = OnceLock::new();

/// The levels in `RUST_LOG`. If it is set, the configuration at the start is ignored.
fn levels_of_environment() -> Option<String> {
    std::env::var("RUST_LOG").ok().filter(|levels| !levels.is_empty())
}

/// The lines of the audit log always pass, so that nobody can hide a change by a change of the levels.
fn filter_of(levels: &str) -> Result<EnvFilter, ParseError> {
    let audit = AuditLog::TRACING_TARGET;
    let others = levels.split(',').filter(|it| !it.trim_start().starts_with(audit));
    EnvFilter::try_new(Vec::from_iter(others.chain([&*format!("{audit}=info")])).join(","))
}

/// Starts the log, before anything is logged.
pub(crate) fn start(args: &LogArgs) -> anyhow::Result<()> {
    let levels = levels_of_environment().unwrap_or_else(|| DEFAULT_LOG_LEVELS.to_owned());
    let filter = filter_of(&levels)
        .with_context(|| format!("RUST_LOG={levels} is not a list of log levels"))?;
    let (filter, handle) = reload::Layer::new(filter);
    let file = match &args.log_file {
        Some(path) => {
            let file = RotatedFile::open(path, args.log_max_size * MIB, args.log_files)
                .with_context(|| format!("cannot write the log file {}", path.display()))?;
            Some(Arc::new(file))
        }
        None => None,
    };
    let ansi = file.is_none() && args.log_format == LogFormat::Text && io::stderr().is_terminal();
    let out = LogWriterFactory { file: file.clone(), is_json: args.log_format == LogFormat::Json };
    let lines = fmt::layer().with_writer(out).with_ansi(ansi).with_target(false);
    let lines: Box<dyn Layer<_> + Send + Sync> = match args.log_format {
        LogFormat::Text => lines.fmt_fields(fields::PlainFieldFormatter).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).with_target(true).boxed(),
    };
    // A tool may call this for each of its stores. The first log stays.
    let layers = tracing_subscriber::registry().with(filter).with(LogRateLimit::default());
    if layers.with(lines).with(errors::ErrorRecorder).try_init().is_ok() {
        let _ =
            LOGGER_HANDLES.set(LoggerHandles { filter: handle, levels: Mutex::new(levels), file });
    }
    Ok(())
}

/// Applies the levels of the configuration at the start, unless `RUST_LOG` is set.
pub(crate) fn configured(levels: &str) {
    if levels_of_environment().is_none() {
        set_levels(levels);
    }
}

/// Changes the levels. Logs the change.
pub(crate) fn set_levels(levels: &str) {
    let Some(running) = LOGGER_HANDLES.get() else { return };
    let mut held = lock(&running.levels);
    if *held == levels {
        return;
    }
    let changed = filter_of(levels)
        .map_err(|cause| cause.to_string())
        .and_then(|filter| running.filter.reload(filter).map_err(|cause| cause.to_string()));
    match changed {
        Ok(()) => {
            tracing::info!(from = %held, to = levels, "log levels changed");
            levels.clone_into(&mut held);
        }
        Err(cause) => tracing::error!(levels, cause, "invalid log levels, so nothing has changed"),
    }
}

/// Logs why the process ends, whatever the levels are. Standard error gets the text in any case.
pub(crate) fn last_error(text: &str) {
    let running = LOGGER_HANDLES.get();
    if let Some(running) = running {
        let _ = running.filter.reload(EnvFilter::new("error"));
        tracing::error!("{text}");
    }
    if running.is_none_or(|running| running.file.is_some()) {
        let _ = writeln!(io::stderr(), "skua: {text}");
    }
}

/// Opens the log file again, because another program may have moved it.
pub(crate) fn reopen() {
    let Some(file) = LOGGER_HANDLES.get().and_then(|running| running.file.as_ref()) else { return };
    if let Err(cause) = file.reopen() {
        tracing::error!(%cause, "cannot open the log file again, so the old one stays in use");
    }
}

/// Creates the writer for each line.
struct LogWriterFactory {
    file: Option<Arc<RotatedFile>>,
    is_json: bool,
}

impl<'a> MakeWriter<'a> for LogWriterFactory {
    type Writer = Box<dyn Write + 'a>;

    fn make_writer(&'a self) -> Self::Writer {
        match (&self.file, self.is_json) {
            (Some(file), true) => Box::new(fields::TruncatingJsonWriter(&**file)),
            (Some(file), false) => Box::new(&**file),
            (None, true) => Box::new(fields::TruncatingJsonWriter(io::stderr())),
            (None, false) => Box::new(io::stderr()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_levels_hide_the_lines_of_the_audit_log() {
        const AUDIT: &str = AuditLog::TRACING_TARGET;
        for levels in ["off", "skua_broker=off", &format!("{AUDIT}=off,{AUDIT}[{{action}}]=off")] {
            let filter = filter_of(levels).expect("valid levels");
            let is_logged = || tracing::event_enabled!(target: AUDIT, tracing::Level::INFO, action);
            let logger = tracing_subscriber::registry().with(filter);
            assert!(tracing::subscriber::with_default(logger, is_logged), "{levels}");
        }
    }
}
