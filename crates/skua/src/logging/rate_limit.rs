//! Limits the lines of each place in the code. A client can cause many lines with allowed requests.
//! They would fill the disk, or push all other lines out of the rotated files.

use std::collections::HashMap;
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use skua_broker::AuditLog;
use skua_protocol::sync::lock;
use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

const LINES_MAX: u64 = 1000;
const WINDOW: Duration = Duration::from_secs(600);

/// Has the start of the present window and its number of lines, for each place.
#[derive(Default)]
pub(super) struct LogRateLimit(Mutex<HashMap<Identifier, (Instant, u64)>>);

impl<S: Subscriber> Layer<S> for LogRateLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        // Whoever asks for details wants all lines, and a company collects all entries of the audit log.
        let is_audit = event.metadata().target() == AuditLog::TRACING_TARGET;
        if is_audit || LevelFilter::current() > LevelFilter::INFO {
            return true;
        }
        let now = Instant::now();
        let (start, count) = {
            let mut windows = lock(&self.0);
            let window = windows.entry(event.metadata().callsite()).or_insert((now, 0));
            *window = if now - window.0 < WINDOW { (window.0, window.1 + 1) } else { (now, 1) };
            *window
        };
        if count == LINES_MAX + 1 {
            let mut line = String::new();
            event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
                if field.name() == "message" {
                    line = format!("{value:?}");
                }
            });
            tracing::warn!(
                line,
                seconds = (start + WINDOW - now).as_secs(),
                "the log leaves out a line for some time, because it came too often: logLevel=debug shows all"
            );
        }
        count <= LINES_MAX
    }
}
