//! Writes the fields of a log line. Many fields contain texts from clients. So control characters are
//! escaped and long values are cut, for every log line.

use std::fmt::{self, Write as _};
use std::io::{self, Write};

use tracing::field::{Field, Visit};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::Writer;

/// Longest message, and longest value of another field, in characters.
const MESSAGE_CHARS_MAX: usize = 2_000;
const VALUE_CHARS_MAX: usize = 500;
/// Shorter lines of JSON cannot have texts that are much too long.
const JSON_LEN_MAX: usize = 8 * 1024;

/// Fields as text: `message name=value name=value`.
pub(crate) struct PlainFieldFormatter;

impl<'w> FormatFields<'w> for PlainFieldFormatter {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut line = LineVisitor { writer, is_empty: true, result: Ok(()) };
        fields.record(&mut line);
        line.result
    }
}

struct LineVisitor<'w> {
    writer: Writer<'w>,
    is_empty: bool,
    result: fmt::Result,
}

impl LineVisitor<'_> {
    fn add(&mut self, name: &str, value: &dyn fmt::Debug) -> fmt::Result {
        if !std::mem::replace(&mut self.is_empty, false) {
            self.writer.write_char(' ')?;
        }
        let is_message = name == "message";
        match (is_message, self.writer.has_ansi_escapes()) {
            (true, _) => {}
            (false, true) => write!(self.writer, "\x1b[3m{name}\x1b[0m\x1b[2m=\x1b[0m")?,
            (false, false) => write!(self.writer, "{name}=")?,
        }
        let left = if is_message { MESSAGE_CHARS_MAX } else { VALUE_CHARS_MAX };
        let mut shown = TruncatingWriter { writer: &mut self.writer, left, is_cut: false };
        match write!(shown, "{value:?}") {
            Err(_) if shown.is_cut => self.writer.write_char('…'),
            written => written,
        }
    }
}

impl Visit for LineVisitor<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if self.result.is_ok() {
            self.result = self.add(field.name(), value);
        }
    }
}

/// Fails when a value is too long, which ends its output.
struct TruncatingWriter<'a, 'w> {
    writer: &'a mut Writer<'w>,
    left: usize,
    is_cut: bool,
}

impl fmt::Write for TruncatingWriter<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if text.len() <= self.left && !text.chars().any(is_command) {
            self.left -= text.len();
            return self.writer.write_str(text);
        }
        for char in text.chars() {
            if self.left == 0 {
                self.is_cut = true;
                return Err(fmt::Error);
            }
            self.left -= 1;
            if is_command(char) {
                write!(self.writer, "{}", char.escape_default())?
            } else {
                self.writer.write_char(char)?
            }
        }
        Ok(())
    }
}

/// Whether the character ends a line, controls a terminal, or changes the direction of the text.
fn is_command(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{2028}' | '\u{2029}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes lines of JSON, and cuts long texts. JSON escapes control characters itself.
pub(crate) struct TruncatingJsonWriter<W>(pub W);

impl<W: Write> Write for TruncatingJsonWriter<W> {
    /// Each call has one whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if line.len() > JSON_LEN_MAX
            && let Ok(mut value) = serde_json::from_slice(line)
        {
            cut(&mut value);
            let mut short = serde_json::to_vec(&value)?;
            short.push(b'\n');
            self.0.write_all(&short)?;
        } else {
            self.0.write_all(line)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn cut(value: &mut serde_json::Value) {
    match value {
        serde_json::Value::String(text) => {
            if let Some((end, _)) = text.char_indices().nth(VALUE_CHARS_MAX) {
                text.truncate(end);
                text.push('…');
            }
        }
        serde_json::Value::Array(values) => values.iter_mut().for_each(cut),
        serde_json::Value::Object(members) => members.values_mut().for_each(cut),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Memory(Arc<Mutex<Vec<u8>>>);

    impl Write for Memory {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no panic").extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(is_json: bool, log: impl FnOnce()) -> String {
        let memory = Memory::default();
        let out = memory.clone();
        let lines = tracing_subscriber::fmt().with_ansi(false).with_target(false).without_time();
        if is_json {
            let out = move || TruncatingJsonWriter(out.clone());
            tracing::subscriber::with_default(lines.json().with_writer(out).finish(), log);
        } else {
            let lines = lines.with_writer(move || out.clone()).fmt_fields(PlainFieldFormatter);
            tracing::subscriber::with_default(lines.finish(), log);
        }
        let bytes = memory.0.lock().expect("no panic").clone();
        String::from_utf8(bytes).expect("text")
    }

    #[test]
    fn texts_of_strangers_stay_on_their_line_and_command_no_terminal() {
        let evil = "x\n2030-01-01 INFO forged\x1b[2J\u{202e}";
        let text = logged(false, || tracing::info!(topic = %evil, other = 1, "made {evil}"));
        let shown = "x\\n2030-01-01 INFO forged\\u{1b}[2J\\u{202e}";
        assert_eq!(text, format!(" INFO made {shown} topic={shown} other=1\n"));
    }

    #[test]
    fn long_texts_are_cut_in_both_forms() {
        let long = "é".repeat(1 << 20);
        for is_json in [false, true] {
            let text = logged(is_json, || tracing::info!(topic = %long, ?long, end = 7, "made"));
            assert!(text.len() < 4 * VALUE_CHARS_MAX + 200, "{} bytes", text.len());
            assert!(text.contains('…') && text.contains('7') && text.ends_with('\n'), "{text}");
        }
    }
}
