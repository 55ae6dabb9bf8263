//! The log lines of the servers. A scenario keeps them, and a random run adds them to its history.

use std::cell::RefCell;
use std::fmt::{self, Write};
use std::net::IpAddr;
use std::sync::{LazyLock, Once};

use skua_checker::{DamagedData, EventKind};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};

use crate::history::History;
use crate::process::RUNNING_HOST;
use crate::servers::broker_at;

/// The number of lines that a failed scenario prints.
const TAIL_LINES: usize = 60;
/// Only this line of the log shows the pause after a possible loss.
const PAUSE_LINE: &str = "get newer messages only after a pause";
const PROMOTION_LINE: &str = "this broker is the master now";
/// The next start lacks the facts about this run.
const LAST_RUN_LINE: &str = "the next start may not notice a loss of messages";

/// This module logs the end of a pause.
const PAUSE_TARGET: &str = "skua_broker::tables::pause";
/// This module logs each promotion.
const ROLE_TARGET: &str = "skua_broker::broker::role_change";
/// This module logs each decision of a controller.
const CONTROLLER_TARGET: &str = "skua_node::controller::service";

/// The lines that a history gets.
static HISTORY_FILTER: LazyLock<Targets> = LazyLock::new(|| {
    let filter = std::env::var("LOG").unwrap_or_else(|_| "warn".to_owned());
    let filter: Targets = filter.parse().expect("LOG is a filter, such as info,skua_raft=debug");
    let level = filter.default_level().unwrap_or(LevelFilter::WARN).max(LevelFilter::WARN);
    let targets =
        [PAUSE_TARGET, ROLE_TARGET, CONTROLLER_TARGET].map(|it| (it, level.max(LevelFilter::INFO)));
    filter.with_default(level).with_targets(targets)
});

/// The host that has written a line, and the text. The start and the end of a process have no host.
type LogLine = (Option<IpAddr>, String);

thread_local! {
    /// `Some` while this thread runs a scenario.
    static CAPTURED_LINES: RefCell<Option<Vec<LogLine>>> = const { RefCell::new(None) };
    /// `Some` while this thread runs a plan.
    static HISTORY: RefCell<Option<History>> = const { RefCell::new(None) };
}

/// Keeps the lines of this thread until it is dropped.
pub(crate) struct LogCapture;

fn install_subscriber() {
    // One subscriber for all threads, because `tracing` remembers for the whole process whether a line
    // is wanted.
    static INSTALL_SUBSCRIBER: Once = Once::new();
    INSTALL_SUBSCRIBER.call_once(|| {
        tracing::subscriber::set_global_default(LogRecorder).expect("there is no other one");
        tracing::callsite::rebuild_interest_cache();
    });
}

pub(crate) fn record() -> LogCapture {
    install_subscriber();
    CAPTURED_LINES.set(Some(Vec::new()));
    LogCapture
}

pub(crate) fn record_in(history: &History) -> LogCapture {
    install_subscriber();
    HISTORY.set(Some(history.clone()));
    LogCapture
}

/// Adds an event to the lines of a scenario.
pub(crate) fn record_event(event: &skua_checker::Event) {
    CAPTURED_LINES
        .with_borrow_mut(|lines| lines.as_mut().map(|it| it.push((None, event.to_string()))));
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
        HISTORY.take();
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
    metadata.is_event()
        && (*metadata.level() <= Level::INFO
            || HISTORY_FILTER.would_enable(metadata.target(), metadata.level()))
}

struct LogRecorder;

impl Subscriber for LogRecorder {
    fn register_callsite(&self, metadata: &Metadata<'_>) -> Interest {
        if is_wanted(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_for_history = HISTORY_FILTER.would_enable(metadata.target(), metadata.level())
            && HISTORY.with_borrow(Option::is_some);
        is_wanted(metadata) && (is_for_history || CAPTURED_LINES.with_borrow(Option::is_some))
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        let source = RUNNING_HOST.get();
        if let Some((history, host)) = HISTORY.with_borrow(Clone::clone).zip(source) {
            let (level, target) = (*event.metadata().level(), event.metadata().target());
            if target == CONTROLLER_TARGET && level <= Level::INFO {
                history.controller_decided.notify_one();
            }
            let machine = broker_at(host).unwrap_or(host.to_string());
            if line.contains(LAST_RUN_LINE) {
                history.note(EventKind::Damaged {
                    machine: machine.clone(),
                    data: DamagedData::LastRun,
                });
            }
            return history.note(if line.contains(PAUSE_LINE) {
                EventKind::PauseBegins { machine }
            } else if target == PAUSE_TARGET {
                EventKind::PauseEnds { machine }
            } else if line.contains(PROMOTION_LINE) {
                EventKind::Promoted { machine }
            } else if level <= Level::WARN {
                EventKind::Logged { machine, text: line }
            } else {
                // Faults react to `Logged`, and `LOG` must not change a history.
                EventKind::Note(format!("{machine}:{line}"))
            });
        }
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
