//! How many calls of each method were answered with each code, and how long they took.

use std::collections::BTreeMap;
use std::sync::Mutex;

use skua_protocol::sync::lock;
use skua_protocol::times::Times;

use crate::proto::Code;

#[derive(Default)]
pub struct Calls(Mutex<BTreeMap<(&'static str, i32), Times>>);

impl Calls {
    pub(crate) fn count(&self, method: &'static str, code: i32, took_ms: i64) {
        lock(&self.0).entry((method, code)).or_default().add(1, took_ms);
    }

    /// Each method with a code and the times of these calls.
    pub fn all(&self) -> Vec<(&'static str, &'static str, Times)> {
        let calls = lock(&self.0);
        let name = |code| Code::try_from(code).unwrap_or(Code::Unspecified).as_str_name();
        calls.iter().map(|((method, code), times)| (*method, name(*code), *times)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_by_method_code_and_time() {
        let calls = Calls::default();
        for (code, took_ms) in [(Code::Ok, 1), (Code::Ok, 4), (Code::TopicNotFound, 9_000)] {
            calls.count("SendMessage", code as i32, took_ms);
        }
        let sent = Times { ranges: [1, 0, 1, 0, 0, 0, 0, 0, 0, 0], sum_ms: 5 };
        let refused = Times { ranges: [0, 0, 0, 0, 0, 0, 0, 0, 0, 1], sum_ms: 9_000 };
        let expected =
            vec![("SendMessage", "OK", sent), ("SendMessage", "TOPIC_NOT_FOUND", refused)];
        assert_eq!(calls.all(), expected);
    }
}
