//! Java's properties syntax (`java.util.Properties.load`), with line numbers.

use std::collections::BTreeMap;
use std::ops::Range;

/// One `key=value` of a file. The value has no blanks around it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    pub key: String,
    pub value: String,
    /// The line in the file, starting with 1; 0 if the entry did not come from a file.
    pub line: usize,
}

impl Property {
    pub fn key(&self) -> &str {
        &self.key
    }

    pub fn value(&self) -> &str {
        &self.value
    }
}

/// The entries of a configuration file.
#[derive(Clone, Debug, Default)]
pub struct Properties {
    /// The name of the file, for messages.
    pub source: String,
    entries: Vec<Property>,
}

impl Properties {
    /// Reads UTF-8, or ISO-8859-1 if the bytes are not valid UTF-8. No input is an error. A `\u`
    /// without four hexadecimal digits after it stays as text.
    pub fn parse(bytes: &[u8], source: &str) -> Self {
        let text = decode(bytes);
        let mut entries = Vec::new();
        let mut lines = LogicalLines::of(&text);
        while let Some(line) = lines.next_logical() {
            let (key, value) = split(&line.text);
            entries.push(Property {
                key: unescape(key),
                value: unescape(value).trim().to_owned(),
                line: line.number,
            });
        }
        Self { source: source.to_owned(), entries }
    }

    /// Reads a JSON object, as rmq-proxy.json is one. Values that are objects stay JSON text.
    ///
    /// # Errors
    /// If the text is not a JSON object.
    pub fn parse_json(bytes: &[u8], source: &str) -> Result<Self, serde_json::Error> {
        let text = decode(bytes);
        let values: BTreeMap<String, serde_json::Value> = serde_json::from_str(&text)?;
        let line_of = |key: &str| {
            let at = text.find(&format!("\"{key}\"")).unwrap_or(0);
            text[..at].matches('\n').count() + 1
        };
        let given = values.into_iter().filter(|(_, value)| !value.is_null());
        let entries = given.map(|(key, value)| Property {
            line: line_of(&key),
            value: match value {
                serde_json::Value::String(text) => text.trim().to_owned(),
                other => other.to_string(),
            },
            key,
        });
        Ok(Self { source: source.to_owned(), entries: entries.collect() })
    }

    /// The entries in the order of the file. If a key occurs twice, the last entry counts.
    pub fn iter(&self) -> impl Iterator<Item = &Property> {
        self.entries.iter()
    }

    pub fn push(&mut self, key: &str, value: &str) {
        self.entries.push(Property { key: key.to_owned(), value: value.to_owned(), line: 0 });
    }

    /// The position of an entry, for messages.
    pub(crate) fn position(&self, entry: &Property) -> String {
        format!("{}:{}", self.source, entry.line)
    }

    /// The value of the last entry with this key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.entries.iter().rev().find(|entry| entry.key == key).map(|entry| entry.value.as_str())
    }
}

/// Writes `key=value` lines that [`Properties::parse`] and Java can read again.
pub fn write<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut out = String::new();
    for (key, value) in pairs {
        write_pair(key, value, &mut out);
        out.push('\n');
    }
    out
}

fn write_pair(key: &str, value: &str, out: &mut String) {
    escape(key, true, out);
    out.push('=');
    escape(value, false, out);
}

/// Changes some keys of a file. A known key changes in the line that counts, and new keys are added
/// at the end. Comments, the order and all other lines stay the same. The result is UTF-8.
pub fn edit<'a>(file: &[u8], changes: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let text = decode(file);
    let mut last_lines = BTreeMap::new();
    let mut dangling = false;
    let mut lines = LogicalLines::of(&text);
    while let Some(line) = lines.next_logical() {
        dangling = line.dangling;
        last_lines.insert(unescape(split(&line.text).0), line.span);
    }
    let (mut replaced, mut added) = (BTreeMap::new(), BTreeMap::new());
    for (key, value) in changes {
        if let Some(span) = last_lines.get(key) {
            replaced.insert(span.start, (span.end, key, value));
        } else {
            added.insert(key, value);
        }
    }
    let mut out = String::with_capacity(text.len());
    let mut at = 0;
    for (start, (end, key, value)) in replaced {
        out.push_str(&text[at..start]);
        write_pair(key, value, &mut out);
        at = end;
    }
    out.push_str(&text[at..]);
    if !added.is_empty() && !out.is_empty() && !out.ends_with(['\n', '\r']) {
        out.push('\n');
    }
    if dangling && !added.is_empty() {
        // Without this, the first new line would continue the last old one. A line feed after a
        // carriage return would only be a part of that line's end.
        out.push(if out.ends_with('\r') { '\r' } else { '\n' });
    }
    for (key, value) in added {
        write_pair(key, value, &mut out);
        out.push('\n');
    }
    out
}

/// Reads UTF-8, or ISO-8859-1 if the bytes are not valid UTF-8.
fn decode(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.strip_prefix('\u{feff}').unwrap_or(text).to_owned(),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}

/// A line with content. Continued lines are joined.
struct LogicalLine {
    text: String,
    /// The number of its first line in the file, starting with 1.
    number: usize,
    /// Its position in the text, without the last line end.
    span: Range<usize>,
    /// True if the line should continue, but the file ends.
    dangling: bool,
}

struct LogicalLines<'a> {
    text: &'a str,
    at: usize,
    number: usize,
}

impl<'a> LogicalLines<'a> {
    fn of(text: &'a str) -> Self {
        Self { text, at: 0, number: 0 }
    }

    fn next_natural(&mut self) -> Option<(&'a str, Range<usize>)> {
        let rest = &self.text[self.at..];
        if rest.is_empty() {
            return None;
        }
        self.number += 1;
        let len = rest.find(['\n', '\r']).unwrap_or(rest.len());
        let span = self.at..self.at + len;
        let end = if rest[len..].starts_with("\r\n") { 2 } else { 1 };
        self.at = (span.end + end).min(self.text.len());
        Some((&rest[..len], span))
    }

    fn next_logical(&mut self) -> Option<LogicalLine> {
        let (first, mut span) = loop {
            let (line, span) = self.next_natural()?;
            let line = line.trim_start_matches(is_blank);
            if !line.is_empty() && !line.starts_with(['#', '!']) {
                break (line, span);
            }
        };
        let (mut text, number) = (first.to_owned(), self.number);
        let mut dangling = false;
        while ends_in_odd_backslashes(&text) {
            text.pop();
            let Some((next, next_span)) = self.next_natural() else {
                dangling = true;
                break;
            };
            text.push_str(next.trim_start_matches(is_blank));
            span.end = next_span.end;
        }
        Some(LogicalLine { text, number, span, dangling })
    }
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

fn ends_in_odd_backslashes(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Splits a line at the first unescaped `=`, `:` or blank. Blanks around the separator are removed.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line
        .find(|c: char| {
            if escaped {
                escaped = false;
                return false;
            }
            escaped = c == '\\';
            c == '=' || c == ':' || is_blank(c)
        })
        .unwrap_or(line.len());
    let rest = line[end..].trim_start_matches(is_blank);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (&line[..end], value.trim_start_matches(is_blank))
}

fn unescape(text: &str) -> String {
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    let push = |c: char, units: &mut Vec<u16>| {
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    };
    while let Some(c) = chars.next() {
        if c != '\\' {
            push(c, &mut units);
            continue;
        }
        match chars.next() {
            Some('t') => push('\t', &mut units),
            Some('n') => push('\n', &mut units),
            Some('r') => push('\r', &mut units),
            Some('f') => push('\u{c}', &mut units),
            Some('u') => {
                let digits =
                    chars.as_str().get(..4).filter(|d| d.bytes().all(|b| b.is_ascii_hexdigit()));
                match digits.and_then(|digits| u16::from_str_radix(digits, 16).ok()) {
                    Some(unit) => {
                        units.push(unit);
                        chars = chars.as_str()[4..].chars();
                    }
                    None => push('u', &mut units),
                }
            }
            Some(other) => push(other, &mut units),
            None => {}
        }
    }
    String::from_utf16_lossy(&units)
}

fn escape(text: &str, is_key: bool, out: &mut String) {
    for (index, c) in text.char_indices() {
        match c {
            '\\' => out.push_str("\\\\"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\u{c}' => out.push_str("\\f"),
            ' ' if is_key || index == 0 => out.push_str("\\ "),
            '=' | ':' if is_key => {
                out.push('\\');
                out.push(c);
            }
            '#' | '!' if is_key && index == 0 => {
                out.push('\\');
                out.push(c);
            }
            ' '..='~' => out.push(c),
            _ => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    out.push_str(&format!("\\u{unit:04X}"));
                }
            }
        }
    }
}
