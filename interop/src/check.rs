//! Compares sent messages with received messages.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::Event;

/// Checks that every sent message was received exactly once, and nothing else.
pub fn each_once(sent: &[Event], got: &[Event]) {
    let count = |events: &[Event]| {
        let mut counts = BTreeMap::<Vec<String>, usize>::new();
        for event in events {
            *counts.entry(event.message().map(str::to_owned).to_vec()).or_default() += 1;
        }
        counts
    };
    let (sent, got) = (count(sent), count(got));
    let missing: Vec<_> = sent.keys().filter(|m| !got.contains_key(*m)).take(5).collect();
    let strange: Vec<_> = got.keys().filter(|m| !sent.contains_key(*m)).take(5).collect();
    let twice: Vec<_> = got.iter().filter(|(_, n)| **n > 1).take(5).collect();
    assert!(
        missing.is_empty() && strange.is_empty() && twice.is_empty(),
        "{} sent, {} got; missing {missing:?}, never sent {strange:?}, repeated {twice:?}",
        sent.len(),
        got.len()
    );
}

/// Checks that every sent message was received at least once, and nothing else.
pub fn same_set(sent: &[Event], got: &[Event]) {
    each_once(sent, &first_deliveries(got));
}

/// Checks that every sent message was received. Other messages may be received, too.
pub fn contains_all(sent: &[Event], got: &[Event]) {
    let got: BTreeSet<_> = got.iter().map(Event::message).collect();
    let missing: Vec<_> = sent.iter().filter(|event| !got.contains(&event.message())).collect();
    let few = &missing[..missing.len().min(5)];
    assert!(missing.is_empty(), "{} of {} sent are missing: {few:?}", missing.len(), sent.len());
}

/// Returns true if every sent message was received. Use this to wait if other messages may be
/// received, too, because then a count is not enough.
#[must_use]
pub fn has_all(sent: &[Event], got: &[Event]) -> bool {
    let have: BTreeSet<_> = got.iter().map(Event::message).collect();
    sent.iter().all(|event| have.contains(&event.message()))
}

/// For a failed test: the missing messages, and the queue offsets that each consumer received, in
/// order.
#[must_use]
pub(crate) fn who_got_what(sent: &[Event], got: &[Event]) -> String {
    let have: BTreeSet<_> = got.iter().map(Event::message).collect();
    let missing = sent.iter().filter(|event| !have.contains(&event.message()));
    let missing: Vec<_> = missing.map(|event| event.get("body")).collect();
    let mut offsets = BTreeMap::<_, Vec<_>>::new();
    for event in got {
        let at = (event.number("queue"), event.get("by"));
        offsets.entry(at).or_default().push(event.number("offset"));
    }
    let lines =
        offsets.iter().map(|((queue, by), seen)| format!("queue {queue} at {by}: {seen:?}"));
    format!("missing {missing:?}\n{}", lines.collect::<Vec<_>>().join("\n"))
}

/// The events without repeated messages.
pub fn first_deliveries(got: &[Event]) -> Vec<Event> {
    let mut seen = BTreeSet::new();
    got.iter().filter(|e| seen.insert(e.message())).cloned().collect()
}

/// Checks that the queue offsets of each queue only grow.
pub fn in_order(got: &[Event]) {
    let mut last = BTreeMap::new();
    for event in got {
        let (queue, offset) = (event.number("queue"), event.number("offset"));
        if let Some(before) = last.insert(queue, offset) {
            assert!(before < offset, "queue {queue}: {offset} came after {before}");
        }
    }
}

/// Checks that the queue offsets of each queue are 0, 1, 2 … in this order.
pub fn dense(got: &[Event]) {
    let mut next = BTreeMap::new();
    for event in got {
        let expected: &mut i64 = next.entry(event.number("queue")).or_default();
        assert_eq!(event.number("offset"), *expected, "queue {}", event.get("queue"));
        *expected += 1;
    }
}

/// Checks that every acknowledged message is stored at the queue and offset of its answer.
pub fn at_their_offsets(sent: &[Event], got: &[Event]) {
    let place = |e: &Event| (e.number("queue"), e.number("offset"));
    let stored: BTreeMap<_, _> = got.iter().map(|e| (place(e), e)).collect();
    for event in sent {
        let at = place(event);
        let found = stored.get(&at).unwrap_or_else(|| panic!("nothing at {at:?}: {event:?}"));
        assert_eq!(found.message(), event.message(), "at {at:?}");
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    /// Events of one queue, from queue offsets and bodies.
    fn events(of: &[(i64, &str)]) -> Vec<Event> {
        of.iter()
            .map(|(offset, body)| {
                Event::parse(&format!("got queue=0 offset={offset} body={body} size=1 crc=1 tag=A"))
            })
            .collect()
    }

    fn fails(check: impl FnOnce() + std::panic::UnwindSafe) -> bool {
        catch_unwind(check).is_err()
    }

    #[test]
    fn missing_unknown_and_repeated_messages_are_found() {
        let sent = events(&[(0, "a"), (1, "b")]);
        each_once(&sent, &events(&[(1, "b"), (0, "a")]));
        same_set(&sent, &events(&[(1, "b"), (0, "a"), (1, "b")]));
        assert!(fails(|| each_once(&sent, &events(&[(0, "a")]))));
        assert!(fails(|| each_once(&sent, &events(&[(0, "a"), (1, "b"), (2, "c")]))));
        assert!(fails(|| each_once(&sent, &events(&[(0, "a"), (1, "b"), (1, "b")]))));
    }

    #[test]
    fn wrong_order_gaps_and_wrong_offsets_are_found() {
        in_order(&events(&[(0, "a"), (2, "c")]));
        assert!(fails(|| in_order(&events(&[(2, "c"), (0, "a")]))));
        dense(&events(&[(0, "a"), (1, "b")]));
        assert!(fails(|| dense(&events(&[(0, "a"), (2, "c")]))));
        let sent = events(&[(1, "b")]);
        at_their_offsets(&sent, &events(&[(0, "a"), (1, "b")]));
        assert!(fails(|| at_their_offsets(&sent, &events(&[(0, "b"), (1, "a")]))));
        assert!(fails(|| at_their_offsets(&sent, &events(&[(0, "b")]))));
    }
}
