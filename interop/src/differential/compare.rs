//! Compares answers, and reads the list of expected differences.

use std::fmt;
use std::fs;

use serde_json::Value;

use super::normal::mask_fields;
use super::{Answers, HeaderCodec};

/// The remark of Java's answers if no code set the answer.
const UNSET: &str = "not set any response code";

/// Words that show that a remark is the text of a Java exception.
const EXCEPTION: [&str; 4] = ["Exception", "java.", "Error", "Cannot invoke"];

/// One value that differs between the answers.
#[derive(Debug)]
pub struct Difference {
    /// `family/scene/step:path`
    pub place: String,
    java: Option<Value>,
    skua: Option<Value>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |v: &Option<Value>| match v {
            None => "(absent)".to_owned(),
            Some(value) => {
                let text = value.to_string();
                match text.char_indices().nth(400) {
                    Some((at, _)) => format!("{}…", &text[..at]),
                    None => text,
                }
            }
        };
        writeln!(f, "{}", self.place)?;
        writeln!(f, "    Java: {}", show(&self.java))?;
        write!(f, "    Skua: {}", show(&self.skua))
    }
}

/// All differences between the answers of Java and Skua.
pub fn compare(family: &str, java: &Answers, skua: &Answers) -> Vec<Difference> {
    let mut differences = Vec::new();
    let steps: std::collections::BTreeSet<_> = java.keys().chain(skua.keys()).collect();
    for step in steps {
        let [java, skua] = [java, skua].map(|answers| answers.get(step).map(mask_fields));
        let (java, skua) = (java.as_ref(), skua.as_ref());
        if !(java.is_some_and(is_exception) && skua.is_some_and(is_refusal)) {
            values(&format!("{family}/{step}:"), java, skua, &mut differences);
        }
    }
    differences
}

/// Returns true if Java failed with an exception. It answers with the general error code and the
/// text of the exception.
fn is_exception(answer: &Value) -> bool {
    let remark = answer["remark"].as_str().unwrap_or_default();
    answer["code"] == 1 && EXCEPTION.iter().any(|word| remark.contains(word))
}

/// Returns true if the answer is an error with a remark. Skua must answer like this if Java throws
/// an exception.
fn is_refusal(answer: &Value) -> bool {
    answer["code"] != 0 && answer["remark"].as_str().is_some_and(|remark| !remark.is_empty())
}

fn values(place: &str, java: Option<&Value>, skua: Option<&Value>, out: &mut Vec<Difference>) {
    let below = |name: &str| {
        if place.ends_with(':') { format!("{place}{name}") } else { format!("{place}.{name}") }
    };
    match (java, skua) {
        (Some(Value::Object(j)), Some(Value::Object(s))) => {
            let names: std::collections::BTreeSet<_> = j.keys().chain(s.keys()).collect();
            for name in names {
                values(&below(name), j.get(name), s.get(name), out);
            }
        }
        (Some(Value::Array(j)), Some(Value::Array(s))) if j.len() == s.len() => {
            for (at, (j, s)) in j.iter().zip(s).enumerate() {
                values(&below(&at.to_string()), Some(j), Some(s), out);
            }
        }
        _ if java == skua => {}
        _ if place.ends_with(":remark") && same_remark(java, skua) => {}
        _ => out.push(Difference {
            place: place.to_owned(),
            java: java.cloned(),
            skua: skua.cloned(),
        }),
    }
}

/// Returns true if the remarks mean the same. Skua's remark may be longer than Java's. If Java's
/// remark shows an exception, Skua may use any text. If Java sets no answer, Skua's remark is empty.
fn same_remark(java: Option<&Value>, skua: Option<&Value>) -> bool {
    let said = |v: Option<&Value>| v.and_then(Value::as_str).unwrap_or_default().to_owned();
    let (java, skua) = (said(java), said(skua));
    match java.as_str() {
        "" | UNSET => skua.is_empty(),
        java if EXCEPTION.iter().any(|word| java.contains(word)) => !skua.is_empty(),
        java => skua.starts_with(java.trim_end()),
    }
}

/// A line of `differences.txt`: `PATTERN reason…`, where `*` in the pattern matches any text.
#[derive(Debug)]
pub struct Expected {
    pub pattern: String,
    pub reason: String,
}

/// Prefix of a pattern that holds only for binary headers.
const BINARY: &str = "binary:";

impl Expected {
    pub fn load() -> Vec<Self> {
        let path = super::folder().join("differences.txt");
        let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        let lines = text.lines().filter(|l| !l.trim().is_empty() && !l.starts_with('#'));
        lines
            .map(|line| {
                let (pattern, reason) = line.split_once(' ').unwrap_or((line, ""));
                let reason = reason.trim().to_owned();
                assert!(
                    ["missing: ", "docs: ", "run: "].iter().any(|kind| reason.starts_with(kind)),
                    "differences.txt: {pattern}: the reason must begin with missing:, docs: or run:"
                );
                Self { pattern: pattern.to_owned(), reason }
            })
            .collect()
    }

    /// Returns true if this difference appears only in some runs.
    pub fn is_optional(&self) -> bool {
        self.reason.starts_with("run: ")
    }

    pub fn family(&self) -> &str {
        let place = self.pattern.strip_prefix(BINARY).unwrap_or(&self.pattern);
        place.split('/').next().expect("a split gives at least one part")
    }

    pub fn covers(&self, codec: HeaderCodec, difference: &Difference) -> bool {
        match self.pattern.strip_prefix(BINARY) {
            Some(place) => codec == HeaderCodec::Binary && matches(place, &difference.place),
            None => matches(&self.pattern, &difference.place),
        }
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((start, rest)) => text.strip_prefix(start).is_some_and(|text| {
            (0..=text.len()).any(|at| text.is_char_boundary(at) && matches(rest, &text[at..]))
        }),
    }
}
