//! The log lines of the servers of a scenario.

use std::cell::RefCell;
use std::fmt::{self, Write};
use std::net::IpAddr;
use std::sync::Once;

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};

use crate::process::RUNNING_HOST;

/// The number of lines that a failed scenario prints.
const TAIL_LINES: usize = 60;

/// The host that has written a line, and the text. The start and the end of a process have no host.
type LogLine = (Option<IpAddr>, String);

thread_local! {
    /// `Some` while this thread runs a scenario.
    static CAPTURED_LINES: RefCell<Option<Vec<LogLine>>> = const { RefCell::new(None) };
}

/// Keeps the lines of this thread until it is dropped.
pub(crate) struct LogCapture;

pub(crate) fn record() -> LogCapture {
    // One subscriber for all threads, because `tracing` remembers for the whole process whether a line
    // is wanted.
    static INSTALL_SUBSCRIBER: Once = Once::new();
    INSTALL_SUBSCRIBER.call_once(|| {
        tracing::subscriber::set_global_default(LogRecorder).expect("there is no other one");
        tracing::callsite::rebuild_interest_cache();
    });
    CAPTURED_LINES.set(Some(Vec::new()));
    LogCapture
}

/// The number of lines of this host that contain the text.
pub(crate) fn count(host: IpAddr, text: &str) -> usize {
    CAPTURED_LINES.with_borrow(|lines| {
        let lines = lines.iter().flatten();
        lines.filter(|(source, line)| *source == Some(host) && line.contains(text)).count()
    })
}

impl Drop for LogCapture {
    fn drop(&mut self) {
        let lines = CAPTURED_LINES.take().unwrap_or_default();
        let count = match skua_seeds::number("SEED") {
            Some(_) => lines.len(),
            None if std::thread::panicking() => TAIL_LINES,
            None => return,
        };
        let mut text = String::new();
        for (source, line) in &lines[lines.len().saturating_sub(count)..] {
            let source = source.map_or(String::new(), |ip| ip.to_string());
            let _ = writeln!(text, "{source:9}{line}");
        }
        eprint!("{text}");
    }
}

fn is_wanted(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && *metadata.level() <= Level::INFO
}

struct LogRecorder;

impl Subscriber for LogRecorder {
    fn register_callsite(&self, metadata: &Metadata<'_>) -> Interest {
        if is_wanted(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        is_wanted(metadata) && CAPTURED_LINES.with_borrow(Option::is_some)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        let source = RUNNING_HOST.get().filter(|_| event.metadata().target() != "history");
        CAPTURED_LINES
            .with_borrow_mut(|lines| lines.as_mut().map(|lines| lines.push((source, line))));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
