//! How many calls of each method were answered with each code, and how long they took.

use std::collections::BTreeMap;
use std::sync::Mutex;

use skua_protocol::latency::LatencyHistogram;
use skua_protocol::sync::lock;

use crate::proto::Code;

/// The reasons of `skua_sends_failed` that the endpoint can have.
const SEND_FAILURE_REASONS: [&str; 6] =
    ["no_topic", "no_permission", "access_denied", "rate_limit", "illegal_message", "other"];

#[derive(Default)]
pub struct CallMetrics {
    answered: Mutex<BTreeMap<(&'static str, i32), LatencyHistogram>>,
    /// By the index in [`SEND_FAILURE_REASONS`].
    unsent: Mutex<[u64; SEND_FAILURE_REASONS.len()]>,
}

impl CallMetrics {
    pub(crate) fn count(&self, method: &'static str, code: i32, took_ms: i64) {
        lock(&self.answered).entry((method, code)).or_default().add(1, took_ms);
    }

    /// Counts a send that the endpoint has refused, because no broker knows of it.
    pub(crate) fn count_unsent(&self, code: Code) {
        // The first three digits of a code are a status of HTTP.
        let reason = match code as i32 / 100 {
            404 => 0,
            403 => 1,
            401 => 2,
            429 => 3,
            400 | 413 | 431 => 4,
            _ => 5,
        };
        lock(&self.unsent)[reason] += 1;
    }

    /// The sends that the endpoint has refused, by reason.
    pub fn unsent(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let counts = *lock(&self.unsent);
        SEND_FAILURE_REASONS.into_iter().zip(counts)
    }

    /// Each method with a code and the times of these calls.
    pub fn all(&self) -> Vec<(&'static str, &'static str, LatencyHistogram)> {
        let calls = lock(&self.answered);
        let name = |code| Code::try_from(code).unwrap_or(Code::Unspecified).as_str_name();
        calls.iter().map(|((method, code), times)| (*method, name(*code), *times)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_by_method_code_and_time() {
        let calls = CallMetrics::default();
        for (code, took_ms) in [(Code::Ok, 1), (Code::Ok, 4), (Code::TopicNotFound, 9_000)] {
            calls.count("SendMessage", code as i32, took_ms);
        }
        let sent = LatencyHistogram { ranges: [1, 0, 1, 0, 0, 0, 0, 0, 0, 0], sum_ms: 5 };
        let refused = LatencyHistogram { ranges: [0, 0, 0, 0, 0, 0, 0, 0, 0, 1], sum_ms: 9_000 };
        let expected =
            vec![("SendMessage", "OK", sent), ("SendMessage", "TOPIC_NOT_FOUND", refused)];
        assert_eq!(calls.all(), expected);
    }

    #[test]
    fn refused_sends_are_counted_by_reason() {
        use Code::*;
        let codes = [
            TopicNotFound,
            Forbidden,
            Unauthorized,
            TooManyRequests,
            MessageBodyTooLarge,
            InternalError,
        ];
        for (code, reason) in codes.into_iter().zip(SEND_FAILURE_REASONS) {
            let calls = CallMetrics::default();
            calls.count_unsent(code);
            assert_eq!(calls.unsent().find(|(_, count)| *count > 0), Some((reason, 1)));
        }
    }
}
